//! Parsing `larder://...`, with helpful error messages.

use super::{Address, Options, Protocol, Reads};
use crate::error::Error;
use larder_wire::url::{AddressError, EarlyQuestionMark, UrlParts, host_and_port};
use std::time::Duration;

const PORT: u16 = 6379;
const SENTINEL_PORT: u16 = 26379;

/// The transport that a scheme selects.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Transport {
    Tcp,
    Tls,
    /// A Unix socket, whose path replaces the hosts.
    Unix,
}

const SCHEMES: &[(&str, Transport)] = &[
    ("larder", Transport::Tcp),
    ("redis", Transport::Tcp),
    ("valkey", Transport::Tcp),
    ("larders", Transport::Tls),
    ("rediss", Transport::Tls),
    ("valkeys", Transport::Tls),
    ("unix", Transport::Unix),
    ("redis+unix", Transport::Unix),
    ("valkey+unix", Transport::Unix),
];

/// An option after the `?`.
struct UrlOption {
    name: &'static str,
    allowed: &'static str,
    /// Returns `None` for an invalid value.
    set: fn(Options, &str) -> Option<Options>,
}

const URL_OPTIONS: &[UrlOption] = &[
    // Other Redis clients use different names for these options.
    UrlOption { name: "db", allowed: NUMBER, set: |options, text| Some(options.database(text.parse().ok()?)) },
    UrlOption { name: "user", allowed: "a name", set: set_user },
    UrlOption { name: "username", allowed: "a name", set: set_user },
    UrlOption { name: "pass", allowed: "a password", set: set_password },
    UrlOption { name: "password", allowed: "a password", set: set_password },
    UrlOption {
        name: "protocol",
        allowed: "resp2 or resp3",
        set: |options, text| Some(options.protocol(protocol(text)?)),
    },
    UrlOption { name: "timeout", allowed: TIME, set: |options, text| Some(options.timeout(duration(text)?)) },
    UrlOption {
        name: "connect-timeout",
        allowed: TIME,
        set: |options, text| Some(options.connect_timeout(duration(text)?)),
    },
    UrlOption {
        name: "connections",
        allowed: "a number from 1 to 1024",
        set: |options, text| Some(options.connections(number_up_to(text, 1024)?)),
    },
    UrlOption {
        name: "reads",
        allowed: "primary, replica or nearest",
        set: |options, text| Some(options.reads(reads(text)?)),
    },
    UrlOption {
        name: "name",
        allowed: "a name without spaces",
        set: |options, text| text.bytes().all(|byte| byte.is_ascii_graphic()).then(|| options.name(text)),
    },
    UrlOption {
        name: "in-flight",
        allowed: "a number from 1 to 1000000",
        set: |options, text| Some(options.in_flight(number_up_to(text, 1_000_000)?)),
    },
    UrlOption {
        name: "ca",
        allowed: "a file of certificates, with larders://, rediss:// or valkeys://",
        set: |mut options, text| {
            options.ca = Some(text.to_owned());
            options.tls.then_some(options)
        },
    },
    UrlOption {
        name: "cert",
        allowed: "the file of a certificate, with larders://, rediss:// or valkeys://",
        set: |options, text| options.tls.then(|| Options { cert: Some(text.to_owned()), ..options }),
    },
    UrlOption {
        name: "key",
        allowed: "the file of a private key, with larders://, rediss:// or valkeys://",
        set: |options, text| options.tls.then(|| Options { key: Some(text.to_owned()), ..options }),
    },
    UrlOption {
        name: "lazy",
        allowed: "true or false",
        set: |options, text| Some(options.lazy(text.is_empty() || text.parse::<bool>().ok()?)),
    },
    UrlOption { name: "sentinel", allowed: "a name", set: set_sentinel },
    UrlOption { name: "sentinel-user", allowed: "a name", set: set_sentinel_user },
    UrlOption { name: "sentinel-password", allowed: "a password", set: set_sentinel_password },
    // The names in the URLs of fred.
    UrlOption { name: "sentinelServiceName", allowed: "a name", set: set_sentinel },
    UrlOption { name: "sentinelUsername", allowed: "a name", set: set_sentinel_user },
    UrlOption { name: "sentinelPassword", allowed: "a password", set: set_sentinel_password },
    UrlOption {
        name: "node",
        allowed: "HOST:PORT",
        set: |options, text| {
            let node = address(text, 0).ok().filter(|node| node.port != 0)?;
            Some(options.server(node.host, node.port))
        },
    },
];

const TIME: &str = "a time such as 500ms or 5s";
const NUMBER: &str = "a number such as 0";

pub(super) fn parse(url: &str) -> Result<Options, Error> {
    let syntax = "larder://[[USER]:PASSWORD@]HOST[:PORT][,HOST[:PORT]][/DATABASE][?OPTION=VALUE]";
    let Some((scheme, rest)) = url.split_once("://") else {
        return Err(Error::Config(format!("the URL has no scheme; expected {syntax}")));
    };
    let base_scheme = scheme.strip_suffix("+sentinel").or(scheme.strip_suffix("-sentinel")).unwrap_or(scheme);
    let is_sentinel = base_scheme != scheme;
    let Some((_, transport)) = SCHEMES.iter().find(|(known, _)| *known == base_scheme) else {
        return Err(unknown("scheme", scheme, SCHEMES.iter().map(|(known, _)| *known)));
    };
    if *transport == Transport::Tls && !cfg!(feature = "tls") {
        return Err(Error::Config(format!("{scheme}:// needs the feature `tls` of the crate larder-client")));
    }
    if *transport == Transport::Unix && !cfg!(unix) {
        return Err(Error::Config(format!(
            "{scheme}:// needs a system with Unix sockets; use larder://HOST:PORT instead"
        )));
    }
    let parts = UrlParts::split(rest, EarlyQuestionMark::StartsQuery);
    let mut options = Options::new("", PORT);
    options.tls = *transport == Transport::Tls;
    let login = if *transport == Transport::Unix {
        let (login, path) = login_and_path(rest.split('?').next().unwrap_or(rest));
        options.servers = vec![socket(scheme, path)?];
        login
    } else {
        let mut database = parts.path;
        let port = if is_sentinel { SENTINEL_PORT } else { PORT };
        options.servers = parts.hosts.split(',').map(|host| address(host, port)).collect::<Result<_, _>>()?;
        if is_sentinel && !database.bytes().all(|byte| byte.is_ascii_digit()) {
            let (service, rest) = database.split_once('/').unwrap_or((database, ""));
            options.sentinel = Some(decoded(service)?);
            database = rest;
        }
        if !database.is_empty() {
            options.database =
                database.parse().map_err(|_| Error::Config(format!("the database '{database}' is not {NUMBER}")))?;
        }
        parts.login
    };
    if let Some(login) = login {
        (options.user, options.password) = user_and_password(login)?;
    }
    let options = parts.options().try_fold(options, apply)?;
    if options.user.is_some() && options.password.is_none() {
        return Err(Error::Config("the URL has a user but no password; write USER:PASSWORD@ or :PASSWORD@".to_owned()));
    }
    if is_sentinel && options.sentinel.is_none() {
        return Err(Error::Config(format!("the URL names no service; write {scheme}://HOST/SERVICE")));
    }
    if options.cert.is_some() != options.key.is_some() {
        return Err(Error::Config("cert and key must be given together; write cert=FILE&key=FILE".to_owned()));
    }
    Ok(options)
}

/// Splits login and socket path. The path starts with a slash.
fn login_and_path(text: &str) -> (Option<&str>, &str) {
    match text.find("@/") {
        Some(at) if !text.starts_with('/') => (Some(&text[..at]), &text[at + 1..]),
        _ => (None, text),
    }
}

fn socket(scheme: &str, path: &str) -> Result<Address, Error> {
    let path = decoded(path)?;
    if !path.starts_with('/') || path.len() == 1 {
        return Err(Error::Config(format!(
            "'{path}' is not a socket path; write {scheme}:///PATH, with three slashes"
        )));
    }
    Ok(Address { host: path, port: 0 })
}

fn user_and_password(login: &str) -> Result<(Option<String>, Option<String>), Error> {
    let (user, password) = match login.split_once(':') {
        Some((user, password)) => (user, Some(decoded(password)?)),
        None => (login, None),
    };
    let user = decoded(user)?;
    Ok(((!user.is_empty()).then_some(user), password))
}

fn set_user(mut options: Options, text: &str) -> Option<Options> {
    options.user = Some(text.to_owned());
    Some(options)
}

fn set_password(options: Options, text: &str) -> Option<Options> {
    Some(options.password(text))
}

fn set_sentinel(options: Options, text: &str) -> Option<Options> {
    (!text.is_empty()).then(|| options.sentinel(text))
}

fn set_sentinel_user(options: Options, text: &str) -> Option<Options> {
    Some(Options { sentinel_user: Some(text.to_owned()), ..options })
}

fn set_sentinel_password(options: Options, text: &str) -> Option<Options> {
    Some(Options { sentinel_password: Some(text.to_owned()), ..options })
}

fn address(text: &str, default_port: u16) -> Result<Address, Error> {
    let (host, port) = host_and_port(text, default_port).map_err(|error| {
        let problem = match error {
            AddressError::NoClosingBracket => "no closing bracket",
            AddressError::NoHost => "no host",
            AddressError::InvalidPort => "no port from 1 to 65535",
            AddressError::TextAfterBracket => "unexpected text after its closing bracket",
        };
        Error::Config(format!("the server '{text}' has {problem}; write HOST or HOST:PORT, and [::1]:6379 for IPv6"))
    })?;
    Ok(Address { host: host.to_owned(), port })
}

fn apply(options: Options, (name, value): (&str, &str)) -> Result<Options, Error> {
    let Some(setting) = URL_OPTIONS.iter().find(|setting| setting.name == name) else {
        return Err(unknown("option", name, URL_OPTIONS.iter().map(|setting| setting.name)));
    };
    let value = decoded(value)?;
    (setting.set)(options, &value)
        .ok_or_else(|| Error::Config(format!("{name} can't be '{value}'; expected {}", setting.allowed)))
}

fn duration(text: &str) -> Option<Duration> {
    let (number, millis) = match text.strip_suffix("ms") {
        Some(number) => (number, 1),
        None => (text.strip_suffix('s')?, 1000),
    };
    let millis = number.parse::<u32>().ok().filter(|number| *number > 0)?.checked_mul(millis)?;
    Some(Duration::from_millis(millis.into()))
}

fn number_up_to(text: &str, max: usize) -> Option<usize> {
    text.parse().ok().filter(|number| (1..=max).contains(number))
}

/// Other clients use the number alone.
fn protocol(text: &str) -> Option<Protocol> {
    Some(match text {
        "resp2" | "2" => Protocol::Resp2,
        "resp3" | "3" => Protocol::Resp3,
        _ => return None,
    })
}

fn reads(text: &str) -> Option<Reads> {
    Some(match text {
        "primary" => Reads::Primary,
        "replica" => Reads::Replica,
        "nearest" => Reads::Nearest,
        _ => return None,
    })
}

/// Decodes percent-encoding.
fn decoded(text: &str) -> Result<String, Error> {
    let invalid = |problem: &str| Error::Config(problem.to_owned());
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => {
                let mut digit = || (rest.next()? as char).to_digit(16);
                let code = digit().and_then(|high| Some(high * 16 + digit()?));
                let code = code.ok_or_else(|| {
                    invalid("a % must be followed by two hexadecimal digits; write %25 for a literal %")
                })?;
                code as u8
            }
            plain => plain,
        });
    }
    String::from_utf8(bytes).map_err(|_| invalid("the percent-encoded text is not valid UTF-8"))
}

/// An error that lists the valid names, and suggests the most similar one.
fn unknown(kind: &str, name: &str, known: impl Iterator<Item = &'static str>) -> Error {
    let known: Vec<&str> = known.collect();
    let nearest = known.iter().map(|known| (strsim::osa_distance(name, known), known)).min();
    let suggestion =
        nearest.filter(|(distance, _)| *distance <= 2).map(|(_, known)| format!("; did you mean '{known}'?"));
    let suggestion = suggestion.unwrap_or_else(|| ".".to_owned());
    Error::Config(format!("unknown {kind} '{name}'{suggestion} Valid {kind}s: {}", known.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_can_set_all_options() {
        let url = "redis://app:s%40crt@a,b:7000,[::1]:7001/3?timeout=250ms&connections=4&reads=nearest&name=web";
        let options = parse(url).unwrap();
        let servers: Vec<String> = options.servers.iter().map(Address::to_string).collect();
        assert_eq!(servers, ["a:6379", "b:7000", "[::1]:7001"]);
        assert_eq!((options.user.as_deref(), options.password.as_deref()), (Some("app"), Some("s@crt")));
        assert_eq!((options.database, options.connections, options.reads), (3, 4, Reads::Nearest));
        assert_eq!((options.timeout, options.name.as_deref()), (Duration::from_millis(250), Some("web")));
        assert_eq!(parse("larder://:only@a").unwrap().password.as_deref(), Some("only"));
    }

    #[test]
    fn urls_of_other_clients_are_accepted() {
        let tls = |url| parse(url).unwrap().tls;
        assert_eq!([tls("valkey://a"), tls("valkeys://a")], [false, true]);
        let database = |url| parse(url).unwrap().database;
        assert_eq!([database("redis://a?db=3"), database("redis://a/?db=4"), database("valkey://a/5")], [3, 4, 5]);
        let protocol = |url| parse(url).unwrap().protocol;
        for url in ["redis://a", "redis://a?protocol=resp3", "redis://a/?protocol=3"] {
            assert_eq!(protocol(url), Protocol::Resp3, "{url}");
        }
        assert_eq!(protocol("valkey://a?protocol=resp2"), Protocol::Resp2);
    }

    #[test]
    fn sentinels_have_their_own_port_and_login() {
        for url in [
            "redis+sentinel://:data@a,b:7/cache/2?sentinel-user=me&sentinel-password=pw",
            "redis-sentinel://:data@a/2?node=b:7&sentinelServiceName=cache&sentinelUsername=me&sentinelPassword=pw",
            "larder://:data@a:26379,b:7/2?sentinel=cache&sentinel-user=me&sentinel-password=pw",
        ] {
            let options = parse(url).unwrap();
            assert_eq!(options.servers, Options::new("a", 26379).server("b", 7).servers, "{url}");
            assert_eq!(options.database, 2, "{url}");
            let texts = [options.sentinel, options.sentinel_user, options.sentinel_password, options.password];
            assert_eq!(texts.map(Option::unwrap), ["cache", "me", "pw", "data"], "{url}");
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_socket_is_named_by_its_path() {
        for url in [
            "unix://app:s%40crt@/run/redis.sock?db=3",
            "redis+unix:///run/redis.sock?db=3&user=app&pass=s%40crt",
            "unix://app@/run/redis.sock?db=3&password=s@crt",
            "valkey+unix:///run/redis.sock?db=3&username=app&password=s@crt",
        ] {
            let options = parse(url).unwrap();
            assert_eq!(options.servers, [Address { host: "/run/redis.sock".to_owned(), port: 0 }], "{url}");
            assert_eq!(options.servers[0].to_string(), "/run/redis.sock");
            assert_eq!((options.user.as_deref(), options.password.as_deref()), (Some("app"), Some("s@crt")), "{url}");
            assert_eq!(options.database, 3, "{url}");
        }
        assert_eq!(parse("unix:///a/@/b%20c").unwrap().servers[0].host, "/a/@/b c");
    }

    #[test]
    fn errors_list_the_valid_values() {
        for (url, expected) in [
            ("localhost:6379", "the URL has no scheme; expected larder://"),
            ("lardr://a", "unknown scheme 'lardr'; did you mean 'larder'? Valid schemes: larder, redis, "),
            ("http://a", "unknown scheme 'http'. Valid schemes: larder, redis, "),
            ("larder://", "the server '' has no host"),
            ("larder://a:b", "the server 'a:b' has no port from 1 to 65535"),
            ("larder://[::1", "the server '[::1' has no closing bracket"),
            ("larder://me@a", "the URL has a user but no password; write USER:PASSWORD@"),
            ("larder://a?user=me", "the URL has a user but no password"),
            ("larder://a?protocol=4", "protocol can't be '4'; expected resp2 or resp3"),
            ("unix://run/redis.sock", "'run/redis.sock' is not a socket path; write unix:///PATH"),
            ("unix:///", "'/' is not a socket path"),
            ("redis+sentinel://a/0", "the URL names no service"),
            ("larder://a?lazy=maybe", "lazy can't be 'maybe'; expected true or false"),
            ("larder://a/x", "the database 'x' is not a number"),
            ("larder://a?time-out=1s", "unknown option 'time-out'; did you mean 'timeout'?"),
            ("larder://a?timeout=5", "timeout can't be '5'; expected a time such as 500ms or 5s"),
            ("larder://a?connections=0", "connections can't be '0'; expected a number from 1 to 1024"),
            ("larder://a?ca=x", "ca can't be 'x'; expected a file of certificates, with larders://"),
            ("larder://a?cert=x&key=y", "cert can't be 'x'; expected the file of a certificate, with larders://"),
            ("larders://a?cert=x", "cert and key must be given together"),
            ("larder://a?name=%zz", "a % must be followed by two hexadecimal digits"),
        ] {
            let error = parse(url).expect_err(url).to_string();
            assert!(error.starts_with(expected), "{url}: {error}");
        }
    }
}
