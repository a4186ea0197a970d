//! Access control for `admin-port`.

use super::{HttpResponse, text_reply};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use larder_engine::Engine;
use larder_engine::acl::User;
use larder_engine::clients::DEFAULT_USER;
use larder_engine::endpoint::Endpoint;
use larder_request::words::OwnedWords;
use std::net::IpAddr;

/// The commands whose data metrics and health checks show.
const PROGRAM_DATA: &[&[&str]] = &[&["INFO"]];

/// The commands whose data the dashboard shows.
const PAGE_DATA: &[&[&str]] = &[&["INFO"], &["SLOWLOG", "GET"], &["CACHE.RULE", "LIST"], &["CACHE.TOP"]];

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRefusal {
    /// The client is on another machine, and protected mode is on.
    Protected,
    /// The request names a host that could be anyone's, and protected mode is on.
    ForeignHost,
    /// The user or the password is missing or wrong.
    Login,
    /// The user may not run the commands that show the same data.
    Permission,
}

impl AccessRefusal {
    pub fn reply(self) -> HttpResponse {
        match self {
            AccessRefusal::Protected => text_reply(
                StatusCode::FORBIDDEN,
                "protected mode: without a password, this port is only for this machine. Set one with 'requirepass', or \
                 turn the protection off with 'protected-mode no' if nobody else can reach this port\n",
            ),
            AccessRefusal::ForeignHost => text_reply(
                StatusCode::FORBIDDEN,
                "protected mode: without a password, use localhost or an IP address in the URL, since any website \
                 could point its own name at this machine\n",
            ),
            AccessRefusal::Login => {
                let mut reply = text_reply(
                    StatusCode::UNAUTHORIZED,
                    "log in as a user of this node; with 'requirepass' alone, that is 'default'\n",
                );
                let challenge = HeaderValue::from_static("Basic realm=\"Larder\", charset=\"UTF-8\"");
                reply.headers_mut().insert(WWW_AUTHENTICATE, challenge);
                reply
            }
            AccessRefusal::Permission => text_reply(
                StatusCode::FORBIDDEN,
                "this user needs permission for INFO, and for the dashboard also for SLOWLOG GET, CACHE.RULE LIST and CACHE.TOP \
                 with all keys\n",
            ),
        }
    }
}

/// Checks the client's address, the host that it asks for, and the permissions of its user. `is_for_programs` is set for metrics and health
/// checks, which `metrics-without-password` opens.
///
/// # Errors
///
/// Why the request is refused.
pub fn check(
    engine: &Engine,
    peer: &Endpoint,
    headers: &HeaderMap,
    is_for_programs: bool,
) -> Result<(), AccessRefusal> {
    if engine.admission().is_protected {
        return match headers.get(HOST).map_or(Some(""), |host| host.to_str().ok()) {
            _ if !peer.is_local() => Err(AccessRefusal::Protected),
            Some(host) if is_own_host(host) => Ok(()),
            _ => Err(AccessRefusal::ForeignHost),
        };
    }
    if is_for_programs && engine.settings.metrics_without_password() {
        return Ok(());
    }
    let user = match headers.get(AUTHORIZATION).and_then(|value| login(value.as_bytes())) {
        Some((name, password)) => {
            let name = if name.is_empty() { DEFAULT_USER } else { &name };
            engine.users.log_in(name, &password).ok_or(AccessRefusal::Login)?
        }
        None if engine.users.need_login() => return Err(AccessRefusal::Login),
        None => engine.users.default_user(),
    };
    // The page shows the names of keys.
    let (data, shows_keys) = if is_for_programs { (PROGRAM_DATA, false) } else { (PAGE_DATA, true) };
    let is_permitted = user.is_unrestricted() || data.iter().all(|call| may_run(engine, &user, call, shows_keys));
    if is_permitted { Ok(()) } else { Err(AccessRefusal::Permission) }
}

/// Whether a user may run a command, and read all keys with it if `shows_keys` is set.
fn may_run(engine: &Engine, user: &User, call: &[&str], shows_keys: bool) -> bool {
    let Some(info) = engine.users.commands.find_by_full_name(call.join("|").as_bytes()) else { return false };
    let words = OwnedWords::of(call.iter().map(|word| word.as_bytes()));
    user.check(info, words.words(), 0).is_ok() && (!shows_keys || user.reads_all_keys(info, words.words()))
}

/// Whether a `Host` header names this machine without asking any name server. A website can let its own name lead to
/// 127.0.0.1, and its scripts could then read everything here.
fn is_own_host(host: &str) -> bool {
    let without_port = match host.rsplit_once(':') {
        Some((name, port)) if !name.ends_with(':') && port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => host,
    };
    let name = without_port.trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase();
    name.is_empty() || name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok()
}

/// The user and the password of HTTP's basic authentication.
fn login(value: &[u8]) -> Option<(Vec<u8>, Vec<u8>)> {
    let (scheme, encoded) = value.split_at_checked(6)?;
    let decoded = STANDARD.decode(encoded.trim_ascii()).ok().filter(|_| scheme.eq_ignore_ascii_case(b"basic "))?;
    let colon = decoded.iter().position(|byte| *byte == b':')?;
    Some((decoded[..colon].to_vec(), decoded[colon + 1..].to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_operations::settings;
    use larder_pipeline::testing::TestClient;

    fn headers(pairs: &[(&'static str, &str)]) -> HeaderMap {
        pairs.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn without_a_password_only_this_machine_is_served() {
        let client = TestClient::new();
        let [here, there] = ["127.0.0.1:1", "10.0.0.1:1"].map(|at| Endpoint::Tcp(at.parse().unwrap()));
        settings::apply(&client.node);
        let of = |peer, host| check(&client.node, peer, &headers(&[("host", host)]), true);
        for host in ["localhost:9121", "127.0.0.1", "[::1]:9121", "::1", "LOCALHOST", "node.localhost:1"] {
            assert_eq!(of(&here, host), Ok(()), "{host}");
        }
        for host in ["example.com", "127.0.0.1.example.com:9121", "localhost.example.com"] {
            assert_eq!(of(&here, host), Err(AccessRefusal::ForeignHost), "{host}");
        }
        assert_eq!(of(&there, "localhost"), Err(AccessRefusal::Protected));
        assert_eq!(check(&client.node, &here, &HeaderMap::new(), false), Ok(()));
    }

    #[test]
    fn users_need_permission_for_what_they_read() {
        let mut client = TestClient::new();
        client.check("ACL SETUSER scraper on >p +info", "+OK");
        client.check("ACL SETUSER operator on >p ~* +info +slowlog|get +cache.rule|list +cache.top", "+OK");
        client.check("ACL SETUSER default >p", "+OK");
        settings::apply(&client.node);
        let here = Endpoint::Tcp("127.0.0.1:1".parse().unwrap());
        for (login, programs, page) in [
            ("", Err(AccessRefusal::Login), Err(AccessRefusal::Login)),
            ("scraper:wrong", Err(AccessRefusal::Login), Err(AccessRefusal::Login)),
            ("scraper:p", Ok(()), Err(AccessRefusal::Permission)),
            ("operator:p", Ok(()), Ok(())),
            (":p", Ok(()), Ok(())),
        ] {
            let mut sent = headers(&[("host", "localhost")]);
            if !login.is_empty() {
                sent.insert(AUTHORIZATION, format!("Basic {}", STANDARD.encode(login)).parse().unwrap());
            }
            let results = [true, false].map(|is_for_programs| check(&client.node, &here, &sent, is_for_programs));
            assert_eq!(results, [programs, page], "{login}");
        }
    }

    #[test]
    fn logins_are_decoded() {
        let plain = |user: &str, password: &str| Some((user.as_bytes().to_vec(), password.as_bytes().to_vec()));
        assert_eq!(login(b"Basic ZGVmYXVsdDpwOncrZA=="), plain("default", "p:w+d"));
        assert_eq!(login(b"basic OnNlY3JldA=="), plain("", "secret"));
        for broken in [&b""[..], b"Basic", b"Basic !", b"Bearer ZGVmYXVsdDpwOncrZA==", b"Basic ZGVmYXVsdA=="] {
            assert_eq!(login(broken), None, "{}", broken.escape_ascii());
        }
    }
}
