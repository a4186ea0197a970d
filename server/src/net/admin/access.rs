//! Access control for `admin-port`.

use super::{HttpResponse, text_reply};
use crate::monitoring::KeyNames;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::StatusCode;
use hyper::header::{AUTHORIZATION, HOST, HeaderMap, HeaderValue, WWW_AUTHENTICATE};
use larder_commands::acl;
use larder_engine::Engine;
use larder_engine::acl::{DenialContext, DenialReason, DeniedCall, User};
use larder_engine::clients::{Client, DEFAULT_USER};
use larder_engine::endpoint::Endpoint;
use larder_request::words::OwnedWords;
use std::net::IpAddr;
use std::sync::Arc;

/// The commands whose data metrics and health checks show.
const PROGRAM_DATA: &[&[&str]] = &[&["INFO"]];

/// The commands whose data the dashboard shows.
const PAGE_DATA: &[&[&str]] = &[&["INFO"], &["SLOWLOG", "GET"], &["CACHE.RULE", "LIST"]];

/// Domains that nobody can register.
const PRIVATE_DOMAINS: &[&str] = &[".internal", ".local", ".localdomain", ".home.arpa", ".svc"];

/// Why a request is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessRefusal {
    /// The client is on another machine, and protected mode is on.
    Protected,
    /// The request names a host that could be anyone's, and needs no password.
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
                "without a password, use localhost or an IP address in the URL, since any website could point its own \
                 name at this machine\n",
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
                "this user needs permission for INFO, and for the dashboard also for SLOWLOG GET and CACHE.RULE LIST\n",
            ),
        }
    }
}

/// Checks the client's address, the host that it asks for, and the permissions of its user. `is_for_programs` is set for
/// metrics and health checks, which `metrics-without-password` opens. Returns whether the reply may name keys.
///
/// # Errors
///
/// Why the request is refused.
pub fn check(
    engine: &Engine,
    (peer, local): (&Endpoint, &Endpoint),
    headers: &HeaderMap,
    is_for_programs: bool,
) -> Result<KeyNames, AccessRefusal> {
    let host = host_name(headers);
    if engine.admission().is_protected && !peer.is_local() {
        return Err(AccessRefusal::Protected);
    }
    let names = user_of(engine, (peer, local), headers).and_then(|user| {
        let names = permitted_names(engine, &user, is_for_programs)?;
        if !user.needs_no_password || is_own_host(&host) || is_private_host(engine, &host) {
            Ok(names)
        } else if is_for_programs {
            // Prometheus and load balancers use any name.
            Ok(KeyNames::Hidden)
        } else {
            Err(AccessRefusal::ForeignHost)
        }
    });
    let is_open = is_for_programs && engine.settings.metrics_without_password();
    if is_open { Ok(names.unwrap_or(KeyNames::Hidden)) } else { names }
}

/// The user of a request. A wrong password is recorded like that of `AUTH`.
fn user_of(
    engine: &Engine,
    (peer, local): (&Endpoint, &Endpoint),
    headers: &HeaderMap,
) -> Result<Arc<User>, AccessRefusal> {
    let Some((name, password)) = headers.get(AUTHORIZATION).and_then(|value| login(value.as_bytes())) else {
        return if engine.users.need_login() { Err(AccessRefusal::Login) } else { Ok(engine.users.default_user()) };
    };
    let name = if name.is_empty() { DEFAULT_USER } else { &name };
    engine.users.log_in(name, &password).ok_or_else(|| {
        let client = Client::new(0, peer.clone(), local.clone(), -1, 0, engine.clock.clone());
        let call = DeniedCall {
            reason: DenialReason::Auth,
            context: DenialContext::TopLevel,
            object: b"AUTH".to_vec(),
            user: name.to_vec(),
        };
        acl::record(engine, &client, call);
        AccessRefusal::Login
    })
}

/// Checks the commands that show the same data. Names need a selector that reads all keys in all databases, and permits
/// a command that stands for the reply.
fn permitted_names(engine: &Engine, user: &User, is_for_programs: bool) -> Result<KeyNames, AccessRefusal> {
    if user.is_unrestricted() {
        return Ok(KeyNames::Shown);
    }
    let find = |call: &[&str]| {
        let info = engine.users.commands.find_by_full_name(call.join("|").as_bytes())?;
        Some((info, OwnedWords::of(call.iter().map(|word| word.as_bytes()))))
    };
    let may_run = |call: &[&str]| find(call).is_some_and(|(info, words)| user.check(info, words.words(), 0).is_ok());
    let reads_all = |call: &[&str]| {
        let mut of_all_databases = user.selectors.iter().filter(|selector| selector.databases_text().is_none());
        find(call).is_some_and(|(info, words)| of_all_databases.any(|it| it.reads_all_keys(info, words.words(), 0)))
    };
    let data = if is_for_programs { PROGRAM_DATA } else { PAGE_DATA };
    if !data.iter().copied().all(may_run) {
        return Err(AccessRefusal::Permission);
    }
    let is_shown = reads_all(&["CACHE.TOP"]) || is_for_programs && reads_all(&["INFO"]);
    Ok(if is_shown { KeyNames::Shown } else { KeyNames::Hidden })
}

/// The name in the `Host` header, in lower case.
fn host_name(headers: &HeaderMap) -> String {
    let host = String::from_utf8_lossy(headers.get(HOST).map(HeaderValue::as_bytes).unwrap_or_default());
    let without_port: &str = match host.rsplit_once(':') {
        Some((name, port)) if !name.ends_with(':') && port.bytes().all(|byte| byte.is_ascii_digit()) => name,
        _ => &host,
    };
    without_port.trim_start_matches('[').trim_end_matches(']').to_ascii_lowercase()
}

/// Whether a name leads to this machine without asking any name server. A website can let its own name lead to
/// 127.0.0.1, and its scripts could then read everything here.
fn is_own_host(name: &str) -> bool {
    name.is_empty() || name == "localhost" || name.ends_with(".localhost") || name.parse::<IpAddr>().is_ok()
}

/// Whether no website can have a name: that of a container, one in a private domain, or one that the node announces.
fn is_private_host(engine: &Engine, name: &str) -> bool {
    let announced = [engine.settings.cluster_announce_ip(), engine.settings.replica_announce_ip()];
    !name.contains('.')
        || PRIVATE_DOMAINS.iter().any(|domain| name.ends_with(*domain))
        || announced.iter().any(|own| own.eq_ignore_ascii_case(name))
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
        let of = |peer, host| check(&client.node, (peer, &here), &headers(&[("host", host)]), false).map(drop);
        for host in ["localhost:9121", "127.0.0.1", "[::1]:9121", "::1", "LOCALHOST", "node.localhost:1"] {
            assert_eq!(of(&here, host), Ok(()), "{host}");
        }
        for host in ["example.com", "127.0.0.1.example.com:9121", "localhost.example.com"] {
            assert_eq!(of(&here, host), Err(AccessRefusal::ForeignHost), "{host}");
        }
        assert_eq!(of(&there, "localhost"), Err(AccessRefusal::Protected));
        assert_eq!(check(&client.node, (&here, &here), &HeaderMap::new(), false), Ok(KeyNames::Shown));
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
            let results = [true, false]
                .map(|is_for_programs| check(&client.node, (&here, &here), &sent, is_for_programs).map(drop));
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
