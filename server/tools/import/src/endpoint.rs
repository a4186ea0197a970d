//! The address of a side, with its login and TLS.

use crate::ImportError;
use larder_tls::authorities::Authorities;
use larder_tls::pem::PemFile;
use larder_tls::verifier::ServerCheck;
use larder_tls::{blocking, context};
use larder_wire::connection::{Connection, Options};
use percent_encoding::percent_decode_str;
use rustls::ClientConfig;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

/// How long a node may be silent.
pub const SILENCE_MAX: Duration = Duration::from_secs(15);

const TLS_OPTIONS: [&str; 6] = ["cacert", "cert", "key", "sni", "verify-host", "insecure"];

/// A parsed `redis://` or `rediss://` URL. It also applies to the other nodes of a cluster.
pub struct Endpoint {
    /// `HOST:PORT`.
    pub address: String,
    /// The arguments of `AUTH`, if there is a login.
    pub login: Vec<Vec<u8>>,
    tls: Option<Arc<ClientConfig>>,
    sni: Option<String>,
}

impl Endpoint {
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
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (place, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, path) = place.split_once('/').unwrap_or((place, ""));
        if !path.is_empty() {
            return Err(invalid("all databases are copied, so remove what follows the port"));
        }
        let address = with_port(authority, 6379).ok_or_else(|| invalid("write it as redis://HOST:PORT"))?;
        let options: BTreeMap<&str, String> = (query.split('&').filter(|option| !option.is_empty()))
            .map(|option| option.split_once('=').unwrap_or((option, "")))
            .map(|(name, value)| (name, percent_decode_str(value).decode_utf8_lossy().into_owned()))
            .collect();
        let is_valid = |(name, value): (&&str, &String)| {
            is_tls && TLS_OPTIONS.contains(name) && value.is_empty() == ["verify-host", "insecure"].contains(name)
        };
        if !options.iter().all(is_valid) || options.contains_key("cert") != options.contains_key("key") {
            let known = "cacert=FILE, cert=FILE with key=FILE, sni=HOST, verify-host and insecure";
            return Err(invalid(&format!("only rediss:// has options, namely {known}")));
        }
        let words = match login.split_once(':') {
            _ if login.is_empty() => vec![],
            None => vec![login],
            Some(("", password)) => vec![password],
            Some((user, password)) => vec![user, password],
        };
        Ok(Endpoint {
            address,
            login: words.into_iter().map(|word| percent_decode_str(word).collect()).collect(),
            tls: is_tls.then(|| tls_config(&options)).transpose()?,
            sni: options.get("sni").cloned(),
        })
    }

    /// Connects to a node of this side, without logging in.
    pub fn connect(&self, address: &str) -> Result<Connection, ImportError> {
        let wait = Some(SILENCE_MAX);
        let connection =
            Connection::open_with(address, Options { read_timeout: wait, write_timeout: wait, ..Options::default() })
                .map_err(|error| ImportError::Connection { address: address.to_owned(), error })?;
        let Some(tls) = self.tls.clone() else { return Ok(connection) };
        // A cluster announces its nodes by addresses that their certificates may lack.
        let own_name = Some(host_of(address)).filter(|host| host.parse::<IpAddr>().is_err());
        let name = self.sni.as_deref().or(own_name).unwrap_or(host_of(&self.address));
        let encrypted = connection.with_layer(|socket| blocking::connect(tls, name, socket));
        encrypted.map_err(|error| ImportError::Handshake { address: address.to_owned(), error })
    }
}

/// `HOST:PORT`, if `authority` is that or a host.
pub fn with_port(authority: &str, default: u16) -> Option<String> {
    let (host, port) = match authority.rsplit_once(':') {
        Some((host, port)) if !authority.ends_with(']') => (host, port.parse().ok()?),
        _ => (authority, default),
    };
    let is_host = !host.is_empty() && (!host.contains(':') || host.starts_with('['));
    is_host.then(|| format!("{host}:{port}"))
}

pub fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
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
            let endpoint = Endpoint::parse(url, "source").unwrap();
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
            let error = Endpoint::parse(url, "source").err().unwrap().to_string();
            assert!(error.contains(advice) && !error.contains("hush"), "{url}: {error}");
        }
    }
}
