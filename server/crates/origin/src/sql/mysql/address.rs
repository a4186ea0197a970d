//! Where MySQL or MariaDB is, and how loads, the catalog and the binary log connect to it.
//!
//! The driver takes lists of certificates, but no verifier, and has two of the TLS modes only by a second attempt:
//! `PREFERRED` falls back on plaintext, and `VERIFY_CA` on [`EXCUSED_NAME`]. The server logs the first attempt as aborted,
//! and blocks a host after `max_connect_errors` of those in a row. So a fallback is remembered, and few attempts overlap.

use crate::config::OriginFileProblem;
use crate::error::{describe, is_tls};
use crate::sql::database_url::{ServerUrl, option};
use crate::sql::failures::{Refusal, SqlError};
use crate::sql::tls::{DatabaseTls, PemSource, TlsMode, TlsSettings};
use futures_util::FutureExt;
use larder_tls::pem::standard_form;
use mysql_async::{ClientIdentity, Conn, DriverError, Error, IoError, OptsBuilder, SslOpts, Value};
use parking_lot::Mutex;
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// What each session adds to the server's `sql_mode`.
const SQL_MODES: &str = "IGNORE_SPACE,NO_ENGINE_SUBSTITUTION,PIPES_AS_CONCAT";
/// How long new connections go straight to a fallback that works.
const FALLBACK_AGE_MAX: Duration = Duration::from_secs(60);
const CONCURRENT_ATTEMPTS_MAX: usize = 32;
/// The error of a server with `require_secure_transport`.
const TLS_REQUIRED: u16 = 3159;

/// The driver needs a CA even when it verifies nothing. It is never trusted, and nobody has its key.
const PLACEHOLDER_CA: &str = "-----BEGIN CERTIFICATE-----
MIIBQDCB86ADAgECAhQnTqdg3xlyglsRoqOZ9AQ3zhlRWTAFBgMrZXAwFjEUMBIG
A1UEAwwLcGxhY2Vob2xkZXIwHhcNMjYxMjI2MjAzMDAyWhcNMjYxMjI3MjAzMDAy
WjAWMRQwEgYDVQQDDAtwbGFjZWhvbGRlcjAqMAUGAytlcAMhAO4SzyQA5Tfvgx5s
s91Ah37hPz0DpgOHlJNigaFnKNhVo1MwUTAdBgNVHQ4EFgQUACWYTWvHeAOpRi91
HO93K5Lz670wHwYDVR0jBBgwFoAUACWYTWvHeAOpRi91HO93K5Lz670wDwYDVR0T
AQH/BAUwAwEB/zAFBgMrZXADQQApOrF12Tq8JdPvwlJau4ucj1UKQcIAjay60BeE
/ajlsafiRdZGOGXH0yeVnDcXx6YYDyimU+Wg8i4p1DocI6MM
-----END CERTIFICATE-----
";

/// For `VERIFY_CA`, the driver excuses an error whose text has this word. The text of rustls has only the expected name, and
/// it checks that name after the chain. So expecting this name verifies the chain alone.
const EXCUSED_NAME: &str = "NotValidForName.invalid";

pub(in crate::sql) struct MySqlAddress {
    options: OptsBuilder,
    tls: DatabaseTls,
    /// The name that the certificate must have, if not that of the host.
    server_name: Option<String>,
    is_unix_socket: bool,
    pub(in crate::sql) database: Option<String>,
    pub(in crate::sql) charset: String,
    pub(super) time_zone: String,
    /// When a connection has last found that it needs the fallback.
    fallback_since: Mutex<Option<Instant>>,
    attempts: Semaphore,
}

impl MySqlAddress {
    /// `password` overrides that of the URL.
    pub(in crate::sql) fn parse(
        url: &str,
        password: Option<&str>,
        tls: &mut TlsSettings<'_>,
    ) -> Result<MySqlAddress, OriginFileProblem> {
        let parts = ServerUrl::parse(url).ok_or(OriginFileProblem::Url)?;
        let host = parts.host.as_deref().unwrap_or("localhost").trim_matches(['[', ']']);
        let socket = option(url, &["socket"]);
        let tls = tls.for_mysql(socket.is_none().then_some(host))?;
        let charset = option(url, &["charset"]).unwrap_or_else(|| "utf8mb4".to_owned());
        let time_zone = option(url, &["timezone", "time-zone"]).unwrap_or_else(|| "+00:00".to_owned());
        let literal = |text: &str| Value::from(text).as_sql(false);
        let settings = format!(
            "SET sql_mode = CONCAT(@@sql_mode, ',{SQL_MODES}'), time_zone = {}, NAMES {}{}",
            literal(&time_zone),
            literal(&charset),
            option(url, &["collation"]).map(|name| format!(" COLLATE {}", literal(&name))).unwrap_or_default()
        );
        let capacity = option(url, &["statement-cache-capacity"]).map_or(Ok(100), |it| it.parse::<usize>());
        let options = OptsBuilder::default()
            .ip_or_hostname(host)
            .tcp_port(parts.port.unwrap_or(3306))
            .socket(socket.as_deref())
            .prefer_socket(false)
            .user(Some(parts.user.as_deref().unwrap_or("root")))
            .pass(password.or(parts.password.as_deref()))
            .db_name(parts.database.as_deref())
            .init(vec![settings])
            // Only the cache closes statements.
            .stmt_cache_size(capacity.map_err(|_| OriginFileProblem::Url)?.max(1))
            // Without these two, the driver would query the server's.
            .max_allowed_packet(Some(1 << 30))
            .wait_timeout(Some(0));
        Ok(MySqlAddress {
            options,
            tls,
            server_name: option(url, &["tls-sni-servername"]),
            is_unix_socket: socket.is_some(),
            database: parts.database,
            charset,
            time_zone,
            fallback_since: Mutex::default(),
            attempts: Semaphore::new(CONCURRENT_ATTEMPTS_MAX),
        })
    }

    pub(in crate::sql) async fn connect(&self) -> Result<Conn, SqlError> {
        let _permit = self.attempts.acquire().await;
        let mode = self.tls.mode;
        let tls = if mode == TlsMode::Disable { None } else { Some(self.tls_options()?) };
        let needs_fallback = self.fallback_since.lock().is_some_and(|since| since.elapsed() < FALLBACK_AGE_MAX);
        if !needs_fallback {
            match self.attempt(tls.clone()).await {
                Err(Error::Driver(DriverError::NoClientSslFlagFromServer)) if mode == TlsMode::Prefer => {}
                Err(error) if mode == TlsMode::VerifyCa && is_tls(&error) => {}
                Err(Error::Server(mut refusal)) if self.is_unix_socket && refusal.state == "28000" => {
                    refusal.message.push_str("; if the user requires TLS, connect by TCP in place of the Unix socket");
                    return Err(Error::Server(refusal).into());
                }
                result => return Ok(result?),
            }
            *self.fallback_since.lock() = Some(Instant::now());
        }
        let tls = tls.filter(|_| mode != TlsMode::Prefer);
        let result = self.attempt(tls.map(|it| it.with_danger_tls_hostname_override(Some(EXCUSED_NAME)))).await;
        match &result {
            Ok(_) => {}
            // Otherwise, each login with a wrong password would add an aborted attempt.
            Err(Error::Server(refusal)) if refusal.code != TLS_REQUIRED => {}
            Err(_) => *self.fallback_since.lock() = None,
        }
        Ok(result?)
    }

    /// The driver panics on a malformed RSA key from the server, and on `parsec` without a password.
    async fn attempt(&self, tls: Option<SslOpts>) -> Result<Conn, Error> {
        let result = AssertUnwindSafe(Conn::new(self.options.clone().ssl_opts(tls))).catch_unwind().await;
        result.unwrap_or_else(|_| Err(Error::Other("the driver cannot answer the server's login request".into())))
    }

    fn tls_options(&self) -> Result<SslOpts, SqlError> {
        // The driver takes the process's provider. rustls picks none by itself in a program that links two.
        #[expect(deprecated, reason = "the default provider of rustls needs more than a C compiler to build")]
        let _ = rustls::crypto::ring::default_provider().install_default();
        let is_verifying = self.tls.mode.is_verifying();
        // The driver would also trust a CA that has expired.
        let authorities: Vec<u8> =
            if is_verifying { self.tls.authorities("ssl-ca")?.valid_as_pem() } else { PLACEHOLDER_CA.into() };
        let pem = |source: &PemSource| match source {
            PemSource::File(path) => standard_form(path).map_or_else(|| path.clone().into(), Into::into),
            PemSource::Text(text) => text.clone().into(),
        };
        Ok(SslOpts::default()
            .with_disable_built_in_roots(true)
            .with_root_certs(vec![authorities.into()])
            .with_client_identity(self.tls.identity()?.map(|(chain, key)| ClientIdentity::new(pem(chain), pem(key))))
            .with_danger_accept_invalid_certs(!is_verifying)
            .with_danger_skip_domain_validation(self.tls.mode == TlsMode::VerifyCa)
            .with_danger_tls_hostname_override(self.server_name.clone()))
    }
}

impl From<Error> for SqlError {
    fn from(error: Error) -> SqlError {
        match error {
            Error::Server(it) => SqlError::Refused(Refusal {
                code: it.state,
                message: it.message,
                number: Some(it.code),
                position: None,
            }),
            Error::Driver(DriverError::UnknownAuthPlugin { name }) => SqlError::Login(format!(
                "the login method {name} is not supported; use ALTER USER to switch to caching_sha2_password, \
                 or in MariaDB to mysql_native_password"
            )),
            // The driver takes `:name` for a placeholder, where the server would find a syntax error.
            Error::Driver(DriverError::MixedParams | DriverError::Params(_)) => SqlError::Refused(Refusal {
                code: "42000".to_owned(),
                message: error.to_string(),
                ..Refusal::default()
            }),
            Error::Driver(DriverError::NoClientSslFlagFromServer) | Error::Io(IoError::Tls(_)) => {
                SqlError::Tls(describe(&error))
            }
            _ => SqlError::of_link(&error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ca_file_excludes_the_authorities_that_are_built_into_the_driver() {
        let ca = PLACEHOLDER_CA.replace('+', "%2B");
        let url = format!("mysql://user@db.invalid/shop?ssl-mode=VERIFY_IDENTITY&ssl-ca={ca}");
        let address = MySqlAddress::parse(&url, None, &mut TlsSettings::new(&url, None)).unwrap();
        let tls = address.tls_options().unwrap();
        assert!(tls.disable_built_in_roots() && !tls.accept_invalid_certs() && !tls.skip_domain_validation());
    }

    #[test]
    fn a_demand_for_tls_on_a_unix_socket_is_refused() {
        for (option, is_refused) in [("", false), ("ssl-mode=REQUIRED", true), ("ssl-ca=ca", true)] {
            let url = format!("mysql://user@localhost/shop?socket=socket&{option}");
            let address = MySqlAddress::parse(&url, None, &mut TlsSettings::new(&url, None));
            assert_eq!(address.is_err(), is_refused, "{url}");
        }
    }
}
