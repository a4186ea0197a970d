//! TLS to databases: gives `sslmode` and `sslrootcert` the meaning that they have for `psql`, and likewise for MySQL.
//!
//! The drivers differ from that. They verify nothing with `require`, even if there is a CA file. They never try a second
//! way for `allow` and `prefer`. And they trust only the CAs that they are given, so those of the system are passed here.

mod demands;
mod login;
mod relay;
mod socket;

use super::failures::is_tls_failure;
use crate::config::OriginFileProblem;
use crate::error::describe;
use demands::{Demands, unsupported};
use larder_tls::authorities::Authorities;
use larder_tls::pem::PemFile;
use percent_encoding::percent_decode_str;
pub(super) use socket::Socket;
use sqlx::ConnectOptions;
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

/// The names of options in URLs, as the drivers know them.
const MODE: &[&str] = &["sslmode", "ssl-mode"];
const POSTGRES_CA: &[&str] = &["sslrootcert", "ssl-root-cert", "ssl-ca"];
const MYSQL_CA: &[&str] = &["sslca", "ssl-ca"];
const CLIENT_CERTIFICATE: &[&str] = &["sslcert", "ssl-cert"];
const CLIENT_KEY: &[&str] = &["sslkey", "ssl-key"];

/// With `true` or `1`, these mean `sslmode=require` to `psql`.
const POSTGRES_SWITCHES: &[&str] = &["ssl", "requiressl"];

/// An unknown option is about security if its name contains one of these.
const SECURITY_WORDS: &[&str] =
    &["auth", "binding", "cert", "cipher", "crl", "crypt", "gss", "krb", "require", "secur", "ssl", "tls", "verif"];

/// Options that the node does not follow, and that ask for no protection. In lower case.
const HARMLESS: &[&str] = &[
    "requiressl=0",
    "requiressl=false",
    "ssl=0",
    "ssl=false",
    "sslcompression=1",
    "sslnegotiation=direct",
    "tls=false",
    "usessl=false",
    "verifyservercertificate=false",
];

fn is_harmless(name: &str, value: &str) -> bool {
    HARMLESS.contains(&format!("{name}={value}").to_ascii_lowercase().as_str())
}

/// Passes the text of a PEM file to a driver that could not read it, such as a file with a byte order mark. Drivers read
/// the others themselves, at each connection.
fn with_converted<T>(options: T, file: Option<impl AsRef<Path>>, set: impl FnOnce(T, Vec<u8>) -> T) -> T {
    match file.and_then(|file| larder_tls::pem::standard_form(file.as_ref())) {
        Some(text) => set(options, text),
        None => options,
    }
}

/// How to connect to PostgreSQL.
#[derive(Clone)]
pub(super) struct PostgresAttempts {
    pub(super) first: PgConnectOptions,
    /// For `allow` and `prefer`: what to try if the server does not accept the first way.
    pub(super) fallback: Option<PgConnectOptions>,
    demands: Demands,
    plaintext_warning: Arc<Once>,
}

impl PostgresAttempts {
    fn new(first: PgConnectOptions, fallback: Option<PgConnectOptions>, demands: Demands) -> PostgresAttempts {
        PostgresAttempts { first, fallback, demands, plaintext_warning: Arc::new(Once::new()) }
    }

    /// Lets the driver `open` a connection in one of the two ways. It connects by itself if there is nothing to verify,
    /// and if it can read the certificates.
    pub(super) async fn attempt<T, F>(
        &self,
        options: &PgConnectOptions,
        open: &impl Fn(PgConnectOptions) -> F,
    ) -> sqlx::Result<T>
    where
        F: Future<Output = sqlx::Result<T>>,
    {
        let is_verifying = matches!(options.get_ssl_mode(), PgSslMode::VerifyCa | PgSslMode::VerifyFull);
        if !is_verifying && self.demands == Demands::default() {
            match open(options.clone()).await {
                Err(error) if is_tls_failure(&error) => {}
                result => return result,
            }
        }
        let result = Box::pin(relay::connect(options, &self.demands, open)).await;
        if let Err(error) = &result
            && is_tls_failure(error)
            && self.fallback.as_ref().is_some_and(|next| matches!(next.get_ssl_mode(), PgSslMode::Disable))
        {
            let error = describe(error);
            let text = "TLS to the database has failed, so the link is plaintext; sslmode=require prevents that";
            self.plaintext_warning.call_once(|| tracing::warn!(host = options.get_host(), error, "{text}"));
        }
        result
    }

    /// Connects without the driver, in one of the two ways. Returns the socket, and the message with which the server has
    /// accepted or refused the login.
    pub(super) async fn log_in(
        &self,
        options: &PgConnectOptions,
        startup: &[u8],
    ) -> sqlx::Result<(Box<dyn Socket>, Vec<u8>)> {
        let mut server = socket::open(options, &self.demands).await?;
        let verdict = login::log_in(&mut server, startup, &self.demands).await?;
        Ok((server.stream, verdict))
    }
}

/// What an origin says about TLS, and the warnings that follow from it.
pub(super) struct TlsSettings<'a> {
    url: &'a str,
    ca_file: Option<&'a Path>,
    pub(super) warnings: Vec<String>,
}

impl<'a> TlsSettings<'a> {
    pub(super) fn new(url: &'a str, ca_file: Option<&'a Path>) -> TlsSettings<'a> {
        TlsSettings { url, ca_file, warnings: Vec::new() }
    }

    /// The drivers read their files at each connection, and report one that is missing without its name.
    pub(super) fn check_files(&mut self) -> Result<(), OriginFileProblem> {
        if let Some(file) = self.ca_file {
            std::fs::read(file).map_err(|error| OriginFileProblem::Unreadable(file.to_owned(), error))?;
        }
        let names = [POSTGRES_CA, MYSQL_CA, CLIENT_CERTIFICATE, CLIENT_KEY].concat();
        for (name, file) in self.options() {
            // The drivers also take the content of a file in place of its name.
            let is_file = names.contains(&name.as_str()) && file != "system" && !file.contains("-----");
            if is_file && let Err(error) = std::fs::read(&file) {
                self.warnings.push(format!("cannot read {file}, which the option {name} of the URL names: {error}"));
            }
        }
        Ok(())
    }

    /// Completes the options that the driver has read from the URL and the `PG*` variables.
    pub(super) fn for_postgres(&mut self, options: PgConnectOptions) -> Result<PostgresAttempts, OriginFileProblem> {
        self.check_options(POSTGRES_CA, &[POSTGRES_SWITCHES, &demands::OPTIONS.map(|(name, _)| name)].concat())?;
        let demands = self.demands()?;
        if options.get_socket().is_some() || options.get_host().starts_with('/') {
            // PostgreSQL has no TLS on Unix sockets.
            return Ok(PostgresAttempts::new(options.ssl_mode(PgSslMode::Disable), None, demands));
        }
        let named_ca = self.option(POSTGRES_CA).or_else(|| variable("PGSSLROOTCERT"));
        let wants_system = self.ca_file.is_none() && named_ca.as_deref() == Some("system");
        let mode = match self.option(MODE).or_else(|| variable("PGSSLMODE")) {
            Some(mode) => mode.parse::<PgSslMode>().map_err(|_| {
                OriginFileProblem::Invalid("sslmode must be disable, allow, prefer, require, verify-ca or verify-full")
            })?,
            None if self.ca_file.is_some() || wants_system => PgSslMode::VerifyFull,
            None => PgSslMode::Prefer,
        };
        let mode = match (self.requires_tls()?, mode) {
            (true, PgSslMode::Disable | PgSslMode::Allow | PgSslMode::Prefer) => PgSslMode::Require,
            _ => mode,
        };
        if wants_system && !matches!(mode, PgSslMode::VerifyFull) {
            return Err(OriginFileProblem::Invalid("sslrootcert=system needs sslmode=verify-full"));
        }
        let default_ca = default_file("root.crt");
        let is_verifying = matches!(mode, PgSslMode::VerifyCa | PgSslMode::VerifyFull);
        let certificate = self.option(CLIENT_CERTIFICATE).or_else(|| variable("PGSSLCERT"));
        let options = with_converted(options, certificate, PgConnectOptions::ssl_client_cert_from_pem);
        let key = self.option(CLIENT_KEY).or_else(|| variable("PGSSLKEY"));
        let options = with_converted(options, key, PgConnectOptions::ssl_client_key_from_pem);
        let (options, has_ca) = match (self.ca_file, named_ca, default_ca) {
            (Some(file), ..) => (options.ssl_root_cert(file), true),
            (None, Some(_), _) if !wants_system => (options, true),
            (None, None, Some(file)) => (options.ssl_root_cert(file), true),
            _ if is_verifying => (options.ssl_root_cert_from_pem(system_authorities()?), false),
            _ => (options, false),
        };
        if has_ca && !matches!(mode, PgSslMode::Disable) && default_file("root.crl").is_some() {
            return Err(unsupported("~/.postgresql/root.crl"));
        }
        let (first, fallback) = match mode {
            PgSslMode::Allow if has_ca => (PgSslMode::Disable, Some(PgSslMode::VerifyCa)),
            PgSslMode::Allow => (PgSslMode::Disable, Some(PgSslMode::Prefer)),
            PgSslMode::Prefer if has_ca => (PgSslMode::VerifyCa, Some(PgSslMode::Disable)),
            PgSslMode::Prefer => (PgSslMode::Prefer, Some(PgSslMode::Disable)),
            PgSslMode::Require if has_ca => (PgSslMode::VerifyCa, None),
            mode => (mode, None),
        };
        let is_verified = matches!(first, PgSslMode::VerifyFull)
            || has_ca && matches!((first, fallback), (PgSslMode::VerifyCa, None));
        let host = self.option(&["hostaddr"]).or_else(|| variable("PGHOSTADDR"));
        let is_local = is_loopback(host.as_deref().unwrap_or(options.get_host()));
        self.check_link(is_verified, has_ca, is_local, "sslmode=verify-full");
        let fallback = fallback.map(|mode| options.clone().ssl_mode(mode));
        Ok(PostgresAttempts::new(options.ssl_mode(first), fallback, demands))
    }

    fn demands(&self) -> Result<Demands, OriginFileProblem> {
        let mut found = Demands::default();
        for (name, variable_name) in demands::OPTIONS {
            let in_url = self.option(&[name]).map(|value| (name, value));
            let given = in_url.or_else(|| variable_name.zip(variable_name.and_then(variable)));
            if let Some((source, value)) = given.filter(|(_, value)| !is_harmless(name, value)) {
                found.apply(name, &value).ok_or_else(|| unsupported(source))?;
            }
        }
        Ok(found)
    }

    /// Whether one of [`POSTGRES_SWITCHES`] is on, and no `sslmode` overrides it.
    fn requires_tls(&self) -> Result<bool, OriginFileProblem> {
        let mut is_on = variable("PGSSLMODE").is_none() && variable("PGREQUIRESSL").as_deref() == Some("1");
        for (name, value) in self.options() {
            if MODE.contains(&name.as_str()) {
                is_on = false;
            } else if POSTGRES_SWITCHES.contains(&name.as_str()) && !is_harmless(&name, &value) {
                if value != "true" && value != "1" {
                    return Err(unsupported(&name));
                }
                is_on = true;
            }
        }
        Ok(is_on)
    }

    /// Completes the options that the driver has read from the URL.
    pub(super) fn for_mysql(&mut self, options: MySqlConnectOptions) -> Result<MySqlConnectOptions, OriginFileProblem> {
        self.check_options(MYSQL_CA, &["tls-sni-servername"])?;
        let has_ca = self.ca_file.is_some() || self.option(MYSQL_CA).is_some();
        let mode = match self.option(MODE).map(|_| options.get_ssl_mode()) {
            None if self.ca_file.is_some() => MySqlSslMode::VerifyIdentity,
            None | Some(MySqlSslMode::Required) if has_ca => MySqlSslMode::VerifyCa,
            mode => mode.unwrap_or(MySqlSslMode::Preferred),
        };
        let is_verifying = matches!(mode, MySqlSslMode::VerifyCa | MySqlSslMode::VerifyIdentity);
        let is_verified = matches!(mode, MySqlSslMode::VerifyIdentity) || is_verifying && has_ca;
        let is_local = options.get_socket().is_some() || is_loopback(options.get_host());
        self.check_link(is_verified, has_ca, is_local, "ssl-mode=VERIFY_IDENTITY");
        // The workspace's patch of this crate does not reach programs that embed a node.
        if is_verified && !webpki_roots::TLS_SERVER_ROOTS.is_empty() {
            let text = "this program also trusts the CAs that are built into it; patch webpki-roots as Larder does";
            self.warnings.push(text.to_owned());
        }
        let options = options.ssl_mode(mode);
        let certificate = self.option(CLIENT_CERTIFICATE);
        let options = with_converted(options, certificate, MySqlConnectOptions::ssl_client_cert_from_pem);
        let options = with_converted(options, self.option(CLIENT_KEY), MySqlConnectOptions::ssl_client_key_from_pem);
        Ok(match self.ca_file {
            Some(file) => options.ssl_ca(file),
            None if is_verifying && !has_ca => options.ssl_ca_from_pem(system_authorities()?),
            None => options,
        })
    }

    /// The decoded names and values in the query of the URL.
    fn options(&self) -> Vec<(String, String)> {
        let query = self.url.split('#').next().and_then(|url| url.split_once('?')).map_or("", |(_, query)| query);
        let decoded = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
        let pairs = query.split('&').map(|option| option.split_once('=').unwrap_or((option, "")));
        pairs.map(|(name, value)| (decoded(name), decoded(value))).collect()
    }

    /// The last value of an option with several names.
    pub(super) fn option(&self, names: &[&str]) -> Option<String> {
        self.options().into_iter().rfind(|(name, _)| names.contains(&name.as_str())).map(|(_, value)| value)
    }

    /// Refuses unknown options about security. `ca_names` and `other_names` are known for this database.
    fn check_options(&mut self, ca_names: &[&str], other_names: &[&str]) -> Result<(), OriginFileProblem> {
        let known = [MODE, CLIENT_CERTIFICATE, CLIENT_KEY, ca_names, other_names].concat();
        // `options[NAME]` is a setting of the server.
        for (name, value) in self.options().into_iter().filter(|(name, _)| !name.starts_with("options[")) {
            let lower_case = name.to_ascii_lowercase();
            if is_harmless(&name, &value) {
                self.warnings.push(format!("the option {name} of the URL is not supported, and has no effect"));
            } else if SECURITY_WORDS.iter().any(|word| lower_case.contains(*word)) && !known.contains(&name.as_str()) {
                return Err(unsupported(&name));
            } else if self.ca_file.is_some() && ca_names.contains(&name.as_str()) {
                self.warnings.push(format!("the option {name} of the URL has no effect, since ca-file replaces it"));
            }
        }
        Ok(())
    }

    /// Warns if another server could pose as the database. `remedy` is the option that prevents it.
    fn check_link(&mut self, is_verified: bool, has_ca: bool, is_local: bool, remedy: &str) {
        if !is_verified && (has_ca || !is_local) {
            let setting = if has_ca { "despite the CA file; put" } else { "on another machine; set ca-file, or put" };
            self.warnings.push(format!("the link to the database is not verified {setting} {remedy} into the URL"));
        }
    }
}

/// A file that `psql` uses if it exists.
fn default_file(name: &str) -> Option<PathBuf> {
    std::env::home_dir().map(|home| home.join(".postgresql").join(name)).filter(|it| it.exists())
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// The valid CAs of the system in PEM format.
pub(super) fn system_authorities() -> Result<Vec<u8>, OriginFileProblem> {
    let text = Authorities::for_servers(rustls_native_certs::load_native_certs().certs).valid_as_pem();
    if text.is_empty() {
        return Err(OriginFileProblem::Invalid("the system trusts no CA; set ca-file to a PEM file that has one"));
    }
    Ok(text)
}

/// The CAs in the text of a file that are valid now. MySQL's drivers trust whatever they are given.
pub(super) fn valid_authorities(text: &[u8]) -> Vec<u8> {
    let all = PemFile::parse(Path::new(""), text).and_then(|file| Authorities::of_file(&file));
    all.unwrap_or_default().valid_as_pem()
}

/// The options for one connection to MySQL, with only those of their CAs that are valid now.
pub(super) fn with_valid_authorities(options: &MySqlConnectOptions) -> MySqlConnectOptions {
    // The driver panics if these two have characters that a URL reserves.
    let url = options.clone().username("user").host("host").to_url_lossy();
    let Some((_, value)) = url.query_pairs().find(|(name, _)| name == "ssl-ca") else { return options.clone() };
    let text = match value.strip_prefix("file: ") {
        Some(path) => larder_base::text_file::read_raw(path.as_ref()).unwrap_or_default(),
        None => value.as_bytes().to_vec(),
    };
    options.clone().ssl_ca_from_pem(valid_authorities(&text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_of_mysql_follow_from_the_url_and_the_ca_file() {
        for (rest, ca_file, mode, warning) in [
            ("localhost/d", None, "Preferred", None),
            ("[::1]/d?ssl-mode=DISABLED", None, "Disabled", None),
            ("db.invalid/d", None, "Preferred", Some("not verified on another machine")),
            ("db.invalid/d?ssl-mode=REQUIRED", None, "Required", Some("not verified on another machine")),
            ("db.invalid/d", Some("ca"), "VerifyIdentity", None),
            ("db.invalid/d?ssl-ca=ca", None, "VerifyCa", None),
            ("db.invalid/d?ssl-mode=REQUIRED", Some("ca"), "VerifyCa", None),
            ("db.invalid/d?ssl-mode=VERIFY_CA", Some("ca"), "VerifyCa", None),
            ("localhost/d?ssl-mode=PREFERRED", Some("ca"), "Preferred", Some("despite the CA file")),
            ("localhost/d?useSSL=false", None, "Preferred", Some("useSSL of the URL is not supported")),
        ] {
            let url = format!("mysql://user@{rest}");
            let mut settings = TlsSettings::new(&url, ca_file.map(Path::new));
            let options = settings.for_mysql(url.parse().unwrap()).unwrap();
            assert_eq!(format!("{:?}", options.get_ssl_mode()), mode, "{url}");
            let warnings = settings.warnings.concat();
            assert!(warning.map_or(warnings.is_empty(), |text| warnings.contains(text)), "{url}: {warnings}");
        }
    }
}
