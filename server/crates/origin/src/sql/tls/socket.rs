//! A socket to PostgreSQL, with the checks of certificates that `psql` makes.
//!
//! It takes its settings from the driver's options, so that a URL means the same for both.

use super::demands::Demands;
use larder_tls::authorities::Authorities;
use larder_tls::certificate::channel_binding_hash;
use larder_tls::context::{ClientConfig, postgres_config};
use larder_tls::pem::PemFile;
use larder_tls::verifier::ServerCheck;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use sqlx::ConnectOptions;
use sqlx::postgres::{PgConnectOptions, PgSslMode};
use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The message that asks for TLS.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

pub(in crate::sql) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// An open socket, and what its login needs.
pub(super) struct ServerSocket {
    pub(super) stream: Box<dyn Socket>,
    pub(super) user: String,
    pub(super) password: Vec<u8>,
    /// For channel binding. `None` without TLS.
    pub(super) certificate_hash: Option<Vec<u8>>,
}

/// The options that the driver shows only as parts of a URL.
struct HiddenOptions {
    password: Vec<u8>,
    query: HashMap<String, String>,
}

impl HiddenOptions {
    fn of(options: &PgConnectOptions) -> HiddenOptions {
        // The driver panics if these two have characters that a URL reserves.
        let url = options.clone().username("user").host("host").to_url_lossy();
        let password = percent_decode_str(url.password().unwrap_or_default()).collect();
        HiddenOptions { password, query: url.query_pairs().into_owned().collect() }
    }

    /// The content of a file of certificates or keys.
    fn pem(&self, option: &str) -> sqlx::Result<Option<Vec<u8>>> {
        let Some(value) = self.query.get(option) else { return Ok(None) };
        Ok(Some(match value.strip_prefix("file: ") {
            Some(path) => larder_base::text_file::read_raw(path.as_ref())?,
            None => value.clone().into_bytes(),
        }))
    }
}

/// Connects, with TLS as the options demand. The errors are the driver's.
pub(super) async fn open(options: &PgConnectOptions, demands: &Demands) -> sqlx::Result<ServerSocket> {
    let hidden = HiddenOptions::of(options);
    let opened = |stream: Box<dyn Socket>| ServerSocket {
        stream,
        user: options.get_username().to_owned(),
        password: hidden.password.clone(),
        certificate_hash: None,
    };
    let host = options.get_host().trim_matches(['[', ']']);
    let folder = options.get_socket().map(|it| it.as_path()).or_else(|| host.starts_with('/').then(|| Path::new(host)));
    if let Some(folder) = folder {
        return open_local(&folder.join(format!(".s.PGSQL.{}", options.get_port()))).await.map(opened);
    }
    let address = hidden.query.get("hostaddr").map_or(host, String::as_str);
    let mut socket = TcpStream::connect((address, options.get_port())).await?;
    socket.set_nodelay(true)?;
    let mode = options.get_ssl_mode();
    if matches!(mode, PgSslMode::Disable | PgSslMode::Allow) {
        return Ok(opened(Box::new(socket)));
    }
    socket.write_all(&TLS_REQUEST).await?;
    match socket.read_u8().await? {
        b'S' => {
            let name = ServerName::try_from(host.to_owned()).map_err(tls_error)?;
            let connector = TlsConnector::from(Arc::new(tls_config(mode, &hidden, demands)?));
            let stream = connector.connect(name, socket).await?;
            let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let certificate_hash = certificate.and_then(channel_binding_hash);
            Ok(ServerSocket { certificate_hash, ..opened(Box::new(stream)) })
        }
        b'N' if matches!(mode, PgSslMode::Prefer) => Ok(opened(Box::new(socket))),
        _ => Err(tls_error("the server does not support TLS")),
    }
}

#[cfg(unix)]
async fn open_local(path: &Path) -> sqlx::Result<Box<dyn Socket>> {
    Ok(Box::new(tokio::net::UnixStream::connect(path).await?))
}

#[cfg(not(unix))]
async fn open_local(_path: &Path) -> sqlx::Result<Box<dyn Socket>> {
    Err(io::Error::from(io::ErrorKind::Unsupported).into())
}

fn tls_error(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> sqlx::Error {
    sqlx::Error::Tls(Box::new(io::Error::other(error)))
}

fn tls_config(mode: PgSslMode, hidden: &HiddenOptions, demands: &Demands) -> sqlx::Result<ClientConfig> {
    let file = |option: &'static str| -> sqlx::Result<Option<PemFile>> {
        let Some(text) = hidden.pem(option)? else { return Ok(None) };
        let path = hidden.query.get(option).and_then(|value| value.strip_prefix("file: ")).unwrap_or("its value");
        PemFile::parse(Path::new(path), &text).map(Some).map_err(|problem| tls_error(problem.of(option)))
    };
    let authorities = || -> sqlx::Result<Arc<Authorities>> {
        let found = file("sslrootcert")?.map_or_else(|| Ok(Authorities::default()), |file| Authorities::of_file(&file));
        found.map(Arc::new).map_err(|problem| tls_error(problem.of("sslrootcert")))
    };
    let check = match mode {
        PgSslMode::VerifyFull => ServerCheck::AuthorityAndPostgresHost(authorities()?),
        PgSslMode::VerifyCa => ServerCheck::Authority(authorities()?),
        _ => ServerCheck::Nothing,
    };
    let files = match (file("sslcert")?, file("sslkey")?) {
        (Some(chain), Some(key)) => Some((chain, key)),
        (None, None) => None,
        _ => return Err(tls_error("sslcert and sslkey must be given together")),
    };
    let mut config = postgres_config(check, files, &demands.key_password, demands.protocol).map_err(tls_error)?;
    config.enable_sni = !demands.omits_server_name;
    Ok(config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_driver_gives_away_its_password_and_certificates() {
        let options: PgConnectOptions = "postgres://a%2Fb@db.invalid/shop?hostaddr=127.0.0.1".parse().unwrap();
        let options = options.password("p@ss %41/\u{e9}").ssl_root_cert_from_pem(b"one\ntwo".to_vec());
        let hidden = HiddenOptions::of(&options.ssl_client_cert(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")));
        assert_eq!(hidden.password, "p@ss %41/\u{e9}".as_bytes());
        assert_eq!(hidden.query["hostaddr"], "127.0.0.1");
        assert_eq!(hidden.pem("sslrootcert").unwrap().unwrap(), b"one\ntwo");
        assert!(hidden.pem("sslcert").unwrap().unwrap().starts_with(b"[package]"));
    }
}
