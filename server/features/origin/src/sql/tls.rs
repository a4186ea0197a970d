//! TLS to databases: gives `sslmode` and `sslrootcert` the meaning that they have for `psql`, and likewise for MySQL.
//!
//! [`TlsSettings`] combines the URL, the `PG*` variables and `ca-file` into one [`DatabaseTls`], which all connections to
//! that address use.

mod demands;

use super::database_url::{DatabaseUrl, is_about_security, variable};
use super::failures::SqlError;
use crate::config::OriginFileProblem;
use demands::unsupported;
pub(super) use demands::{BindingMode, Demands};
use larder_tls::authorities::Authorities;
use larder_tls::pem::PemFile;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The names of options in URLs.
const MODE: &[&str] = &["sslmode", "ssl-mode"];
const POSTGRES_CA: &[&str] = &["sslrootcert", "ssl-root-cert", "ssl-ca"];
const MYSQL_CA: &[&str] = &["sslca", "ssl-ca"];
const CLIENT_CERTIFICATE: &[&str] = &["sslcert", "ssl-cert"];
const CLIENT_KEY: &[&str] = &["sslkey", "ssl-key"];

/// With `true` or `1`, these mean `sslmode=require` to `psql`.
const POSTGRES_SWITCHES: &[&str] = &["ssl", "requiressl"];

/// Options that the node does not follow, and that ask for no protection. In lower case.
const HARMLESS: &[&str] = &[
    "requiressl=0",
    "requiressl=false",
    "ssl=0",
    "ssl=false",
    "sslaccept=accept_invalid_certs",
    "sslcompression=1",
    "sslnegotiation=direct",
    "tls=false",
    "usessl=false",
    "verifyservercertificate=false",
];

fn is_harmless(name: &str, value: &str) -> bool {
    HARMLESS.contains(&format!("{name}={value}").to_ascii_lowercase().as_str())
}

/// PostgreSQL's `sslmode`, or MySQL's `ssl-mode`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum TlsMode {
    #[default]
    Disable,
    Allow,
    Prefer,
    Require,
    VerifyCa,
    VerifyFull,
}

/// Certificates or a key. A file is read for each connection, so that it can be renewed.
#[derive(Clone)]
enum PemSource {
    File(PathBuf),
    Text(Vec<u8>),
}

impl PemSource {
    /// An option or a variable may have the content of a file in place of its name.
    fn of(value: String) -> PemSource {
        if value.trim_start().starts_with("-----BEGIN") {
            PemSource::Text(value.into())
        } else {
            PemSource::File(value.into())
        }
    }

    /// Errors name `option`.
    fn read(&self, option: &'static str) -> Result<PemFile, SqlError> {
        let file = match self {
            PemSource::File(path) => PemFile::parse(path, &larder_base::text_file::read_raw(path)?),
            PemSource::Text(text) => PemFile::parse(Path::new("its value"), text),
        };
        file.map_err(|problem| SqlError::Tls(problem.of(option).to_string()))
    }
}

/// The only CAs to trust.
#[derive(Clone)]
enum CaSource {
    /// With the option that errors name.
    Given(PemSource, &'static str),
    System(Arc<Authorities>),
}

/// How the connections to a database are protected. The default is plaintext.
#[derive(Clone, Default)]
pub(super) struct DatabaseTls {
    pub(super) mode: TlsMode,
    /// For PostgreSQL's `allow` and `prefer`: what to try if the server does not accept `mode`.
    pub(super) fallback: Option<TlsMode>,
    pub(super) demands: Demands,
    ca: Option<CaSource>,
    certificate: Option<PemSource>,
    key: Option<PemSource>,
}

impl DatabaseTls {
    pub(super) fn authorities(&self) -> Result<Arc<Authorities>, SqlError> {
        match &self.ca {
            None => Ok(Arc::default()),
            Some(CaSource::System(authorities)) => Ok(authorities.clone()),
            Some(CaSource::Given(source, option)) => Authorities::of_file(&source.read(option)?)
                .map(Arc::new)
                .map_err(|problem| SqlError::Tls(problem.of(option).to_string())),
        }
    }

    /// The client's certificate and key.
    pub(super) fn identity(&self) -> Result<Option<(PemFile, PemFile)>, SqlError> {
        match (&self.certificate, &self.key) {
            (Some(chain), Some(key)) => Ok(Some((chain.read("sslcert")?, key.read("sslkey")?))),
            (None, None) => Ok(None),
            _ => Err(SqlError::Tls("sslcert and sslkey must be given together".to_owned())),
        }
    }
}

/// What an origin says about TLS, and the warnings that follow from it.
pub(super) struct TlsSettings<'a> {
    url: &'a DatabaseUrl,
    ca_file: Option<&'a Path>,
    pub(super) warnings: Vec<String>,
}

impl<'a> TlsSettings<'a> {
    pub(super) fn new(url: &'a DatabaseUrl, ca_file: Option<&'a Path>) -> TlsSettings<'a> {
        TlsSettings { url, ca_file, warnings: Vec::new() }
    }

    /// Reports missing files by their names, before a connection needs them.
    pub(super) fn check_files(&mut self) -> Result<(), OriginFileProblem> {
        if let Some(file) = self.ca_file {
            std::fs::read(file).map_err(|error| OriginFileProblem::Unreadable(file.to_owned(), error))?;
        }
        let names = [POSTGRES_CA, MYSQL_CA, CLIENT_CERTIFICATE, CLIENT_KEY].concat();
        for (name, file) in &self.url.options {
            let is_file = names.contains(&name.as_str()) && file != "system" && !file.contains("-----");
            if is_file && let Err(error) = std::fs::read(file) {
                self.warnings.push(format!("cannot read {file}, which the option {name} of the URL names: {error}"));
            }
        }
        Ok(())
    }

    /// `host` is the name or address that is connected to, or `None` for a Unix socket.
    pub(super) fn for_postgres(&mut self, host: Option<&str>) -> Result<DatabaseTls, OriginFileProblem> {
        self.check_options(POSTGRES_CA, &[POSTGRES_SWITCHES, &demands::OPTIONS.map(|(name, _)| name)].concat())?;
        let demands = self.demands()?;
        // PostgreSQL has no TLS on Unix sockets.
        let Some(host) = host else { return Ok(DatabaseTls { demands, ..DatabaseTls::default() }) };
        let named_ca = self.option(POSTGRES_CA).or_else(|| variable("PGSSLROOTCERT"));
        let wants_system = self.ca_file.is_none() && named_ca.as_deref() == Some("system");
        let named_mode = self.option(MODE).or_else(|| variable("PGSSLMODE"));
        let mode = match named_mode.map(|name| name.to_ascii_lowercase()).as_deref() {
            Some("disable") => TlsMode::Disable,
            Some("allow") => TlsMode::Allow,
            Some("prefer") => TlsMode::Prefer,
            Some("require") => TlsMode::Require,
            Some("verify-ca") => TlsMode::VerifyCa,
            Some("verify-full") => TlsMode::VerifyFull,
            Some(_) => {
                let rule = "sslmode must be disable, allow, prefer, require, verify-ca or verify-full";
                return Err(OriginFileProblem::Invalid(rule));
            }
            None if self.ca_file.is_some() || wants_system => TlsMode::VerifyFull,
            None => TlsMode::Prefer,
        };
        let mode = match (self.requires_tls()?, mode) {
            (true, TlsMode::Disable | TlsMode::Allow | TlsMode::Prefer) => TlsMode::Require,
            _ => mode,
        };
        if wants_system && !matches!(mode, TlsMode::VerifyFull) {
            return Err(OriginFileProblem::Invalid("sslrootcert=system needs sslmode=verify-full"));
        }
        let ca = match (self.ca_file, named_ca) {
            (Some(file), _) => Some(PemSource::File(file.to_owned())),
            (None, Some(_)) if wants_system => None,
            (None, Some(value)) => Some(PemSource::of(value)),
            (None, None) => default_file("root.crt").map(PemSource::File),
        };
        let has_ca = ca.is_some();
        if has_ca && !matches!(mode, TlsMode::Disable) && default_file("root.crl").is_some() {
            return Err(unsupported("~/.postgresql/root.crl"));
        }
        let (first, fallback) = match mode {
            TlsMode::Allow if has_ca => (TlsMode::Disable, Some(TlsMode::VerifyCa)),
            TlsMode::Allow => (TlsMode::Disable, Some(TlsMode::Prefer)),
            TlsMode::Prefer if has_ca => (TlsMode::VerifyCa, Some(TlsMode::Disable)),
            TlsMode::Prefer => (TlsMode::Prefer, Some(TlsMode::Disable)),
            TlsMode::Require if has_ca => (TlsMode::VerifyCa, None),
            mode => (mode, None),
        };
        let is_verified =
            matches!(first, TlsMode::VerifyFull) || has_ca && matches!((first, fallback), (TlsMode::VerifyCa, None));
        self.check_link(is_verified, has_ca, is_loopback(host), "sslmode=verify-full");
        let certificate = self.option(CLIENT_CERTIFICATE).or_else(|| variable("PGSSLCERT")).map(PemSource::of);
        let key = self.option(CLIENT_KEY).or_else(|| variable("PGSSLKEY")).map(PemSource::of);
        Ok(DatabaseTls { mode: first, fallback, demands, ca: ca_source(ca, "sslrootcert", mode)?, certificate, key })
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
        for (name, value) in &self.url.options {
            if MODE.contains(&name.as_str()) {
                is_on = false;
            } else if POSTGRES_SWITCHES.contains(&name.as_str()) && !is_harmless(name, value) {
                if value != "true" && value != "1" {
                    return Err(unsupported(name));
                }
                is_on = true;
            }
        }
        Ok(is_on)
    }

    /// `host` is `None` for a Unix socket.
    pub(super) fn for_mysql(&mut self, host: Option<&str>) -> Result<DatabaseTls, OriginFileProblem> {
        self.check_options(MYSQL_CA, &["tls-sni-servername"])?;
        let ca = self.ca_file.map(|file| PemSource::File(file.to_owned()));
        let ca = ca.or_else(|| self.option(MYSQL_CA).map(PemSource::of));
        let has_ca = ca.is_some();
        let mode = match self.option(MODE).map(|name| name.to_ascii_lowercase()).as_deref() {
            None if self.ca_file.is_some() => TlsMode::VerifyFull,
            None | Some("required" | "require") if has_ca => TlsMode::VerifyCa,
            None | Some("preferred" | "prefer") => TlsMode::Prefer,
            Some("disabled" | "disable") => TlsMode::Disable,
            Some("required" | "require") => TlsMode::Require,
            Some("verify_ca" | "verify-ca") => TlsMode::VerifyCa,
            Some("verify_identity" | "verify-full") => TlsMode::VerifyFull,
            Some(_) => {
                let rule = "ssl-mode must be DISABLED, PREFERRED, REQUIRED, VERIFY_CA or VERIFY_IDENTITY";
                return Err(OriginFileProblem::Invalid(rule));
            }
        };
        let is_verified = mode == TlsMode::VerifyFull || mode == TlsMode::VerifyCa && has_ca;
        self.check_link(is_verified, has_ca, host.is_none_or(is_loopback), "ssl-mode=VERIFY_IDENTITY");
        let certificate = self.option(CLIENT_CERTIFICATE).map(PemSource::of);
        let key = self.option(CLIENT_KEY).map(PemSource::of);
        Ok(DatabaseTls { mode, ca: ca_source(ca, "ssl-ca", mode)?, certificate, key, ..DatabaseTls::default() })
    }

    fn option(&self, names: &[&str]) -> Option<String> {
        self.url.option(names)
    }

    /// Refuses unknown options about security. `ca_names` and `other_names` are known for this database.
    fn check_options(&mut self, ca_names: &[&str], other_names: &[&str]) -> Result<(), OriginFileProblem> {
        let known = [MODE, CLIENT_CERTIFICATE, CLIENT_KEY, ca_names, other_names].concat();
        for (name, value) in &self.url.options {
            if is_harmless(name, value) {
                self.warnings.push(format!("the option {name} of the URL is not supported, and has no effect"));
            } else if is_about_security(name) && !known.contains(&name.as_str()) {
                return Err(unsupported(name));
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

fn is_loopback(host: &str) -> bool {
    let address = host.trim_matches(['[', ']']).parse::<IpAddr>();
    host.eq_ignore_ascii_case("localhost") || address.is_ok_and(|address| address.to_canonical().is_loopback())
}

/// Falls back on the CAs of the system, if the mode needs any.
fn ca_source(
    ca: Option<PemSource>,
    option: &'static str,
    mode: TlsMode,
) -> Result<Option<CaSource>, OriginFileProblem> {
    if ca.is_some() || !matches!(mode, TlsMode::VerifyCa | TlsMode::VerifyFull) {
        return Ok(ca.map(|source| CaSource::Given(source, option)));
    }
    let authorities = Authorities::for_servers(rustls_native_certs::load_native_certs().certs);
    if authorities.is_empty() {
        return Err(OriginFileProblem::Invalid("the system trusts no CA; set ca-file to a PEM file that has one"));
    }
    Ok(Some(CaSource::System(Arc::new(authorities))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn modes_of_mysql_follow_from_the_url_and_the_ca_file() {
        for (rest, ca_file, mode, warning) in [
            ("localhost/d", None, TlsMode::Prefer, None),
            ("[::1]/d?ssl-mode=DISABLED", None, TlsMode::Disable, None),
            ("db.invalid/d", None, TlsMode::Prefer, Some("not verified on another machine")),
            ("db.invalid/d?ssl-mode=REQUIRED", None, TlsMode::Require, Some("not verified on another machine")),
            ("db.invalid/d", Some("ca"), TlsMode::VerifyFull, None),
            ("db.invalid/d?ssl-ca=ca", None, TlsMode::VerifyCa, None),
            ("db.invalid/d?ssl-mode=REQUIRED", Some("ca"), TlsMode::VerifyCa, None),
            ("db.invalid/d?ssl-mode=VERIFY_CA", Some("ca"), TlsMode::VerifyCa, None),
            ("localhost/d?ssl-mode=PREFERRED", Some("ca"), TlsMode::Prefer, Some("despite the CA file")),
            ("localhost/d?useSSL=false", None, TlsMode::Prefer, Some("useSSL of the URL is not supported")),
        ] {
            let url = format!("mysql://user@{rest}");
            let options = DatabaseUrl::parse(&url, &[]).unwrap();
            let mut settings = TlsSettings::new(&options, ca_file.map(Path::new));
            assert_eq!(settings.for_mysql(rest.split('/').next()).unwrap().mode, mode, "{url}");
            let warnings = settings.warnings.concat();
            assert!(warning.map_or(warnings.is_empty(), |text| warnings.contains(text)), "{url}: {warnings}");
        }
    }
}
