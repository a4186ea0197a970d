//! The address of a side, with its login and TLS.

use crate::{ImportError, link};
use larder_remote::{Endpoint, EndpointTls, join_address};
use larder_tls::authorities::Authorities;
use larder_tls::context;
use larder_tls::pem::PemFile;
use larder_tls::verifier::ServerCheck;
use larder_wire::connection::Options;
use larder_wire::url::{EarlyQuestionMark, UrlParts, host_and_port};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may be silent.
pub const SILENCE_MAX: Duration = Duration::from_secs(15);

const TLS_OPTIONS: [&str; 6] = ["cacert", "cert", "key", "sni", "verify-host", "insecure"];

/// Parses `[redis[s]://][[USER]:PASSWORD@]HOST[:PORT][?OPTIONS]`, and reads its certificates.
pub fn parse(url: &str, side: &'static str) -> Result<Endpoint, ImportError> {
    let invalid = |problem: &str| ImportError::Address { side, problem: problem.to_owned() };
    let (is_tls, rest) = match url.split_once("://").unwrap_or(("redis", url)) {
        ("redis" | "valkey", rest) => (false, rest),
        ("rediss" | "valkeys", rest) => (true, rest),
        ("memcached", _) => return Err(invalid("to go back to memcached, flush it and let the clients fill it")),
        _ => return Err(invalid("it must start with redis://, or rediss:// for TLS")),
    };
    // Generated passwords often have `/`, `?` or `@` without an escape.
    let parts = UrlParts::split(rest, EarlyQuestionMark::IsInPassword);
    if !parts.path.is_empty() {
        return Err(invalid("all databases are copied, so remove what follows the port"));
    }
    let address = with_port(parts.hosts, 6379).ok_or_else(|| invalid("write it as redis://HOST:PORT"))?;
    let options: BTreeMap<&str, String> = parts
        .options()
        .map(|(name, value)| (name, percent_decode_str(value).decode_utf8_lossy().into_owned()))
        .collect();
    let is_valid = |(name, value): (&&str, &String)| {
        is_tls && TLS_OPTIONS.contains(name) && value.is_empty() == ["verify-host", "insecure"].contains(name)
    };
    if !options.iter().all(is_valid) || options.contains_key("cert") != options.contains_key("key") {
        let known = "cacert=FILE, cert=FILE with key=FILE, sni=HOST, verify-host and insecure";
        return Err(invalid(&format!("only rediss:// has options, namely {known}")));
    }
    let login = parts.login.unwrap_or_default();
    let words = match login.split_once(':') {
        _ if login.is_empty() => vec![],
        None => vec![login],
        Some(("", password)) => vec![password],
        Some((user, password)) => vec![user, password],
    };
    let tls = is_tls.then(|| tls_config(&options)).transpose()?;
    Ok(Endpoint {
        address,
        login: words.into_iter().map(|word| percent_decode_str(word).collect()).collect(),
        tls: tls.map(|config| EndpointTls::of_url(config, options.get("sni").cloned())),
        timeouts: Options { read_timeout: Some(SILENCE_MAX), write_timeout: Some(SILENCE_MAX), ..Options::default() },
        setup: link::prepare,
    })
}

/// `HOST:PORT`, if `authority` is that or a host.
pub fn with_port(authority: &str, default: u16) -> Option<String> {
    host_and_port(authority, default).ok().map(|(host, port)| join_address(host, port))
}

/// The system's authorities sign certificates for anybody, so with them the host is always checked.
fn tls_config(options: &BTreeMap<&str, String>) -> Result<Arc<ClientConfig>, ImportError> {
    let file = |name: &'static str| {
        options.get(name).map(|path| PemFile::read(path.as_ref()).map_err(|problem| problem.of(name))).transpose()
    };
    let own = file("cacert")?.map(|file| Authorities::of_file(&file).map_err(|problem| problem.of("cacert")));
    let check = match own.transpose()?.map(Arc::new) {
        _ if options.contains_key("insecure") => ServerCheck::Nothing,
        Some(own) if options.contains_key("verify-host") => ServerCheck::AuthorityAndHost(own),
        Some(own) => ServerCheck::Authority(own),
        None => ServerCheck::AuthorityAndHost(
            Authorities::for_servers(rustls_native_certs::load_native_certs().certs).into(),
        ),
    };
    Ok(Arc::new(context::database_config(check, file("cert")?.zip(file("key")?), "", "")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_have_an_address_and_a_login() {
        for (url, address, login) in [
            ("cache", "cache:6379", &[][..]),
            ("10.0.0.1:7000", "10.0.0.1:7000", &[]),
            ("redis://[::1]", "[::1]:6379", &[]),
            ("valkey://:hush@[::1]:7000/", "[::1]:7000", &["hush"]),
            ("redis://hush@cache", "cache:6379", &["hush"]),
            ("redis://app:a/b?c@d%25:e@cache:1", "cache:1", &["app", "a/b?c@d%:e"]),
        ] {
            let endpoint = parse(url, "source").unwrap();
            assert_eq!(endpoint.address, address);
            assert_eq!(endpoint.login, login.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
        }
    }

    #[test]
    fn errors_say_what_to_write_and_hide_the_password() {
        for (url, advice) in [
            ("http://:hush@cache", "must start with redis://"),
            ("redis://:hush@cache/3", "all databases"),
            ("redis://:hush@", "HOST:PORT"),
            ("redis://app:hush", "HOST:PORT"),
            ("::1", "HOST:PORT"),
            ("redis://:hush@cache?insecure", "only rediss://"),
            ("rediss://:hush@cache?insecure=no", "only rediss://"),
            ("rediss://:hush@cache?cert=client.pem", "cert=FILE with key=FILE"),
            ("rediss://:hush@cache?cacert=/no/such.pem", "/no/such.pem"),
        ] {
            let error = parse(url, "source").err().unwrap().to_string();
            assert!(error.contains(advice) && !error.contains("hush"), "{url}: {error}");
        }
    }
}
