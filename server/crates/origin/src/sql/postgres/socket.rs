//! A socket to PostgreSQL, with the checks of certificates that `psql` makes.

use super::address::PostgresAddress;
use crate::sql::failures::SqlError;
use crate::sql::tls::{DatabaseTls, TlsMode};
use larder_tls::certificate::channel_binding_hash;
use larder_tls::context::{ClientConfig, postgres_config};
use larder_tls::verifier::ServerCheck;
use rustls::pki_types::ServerName;
use std::io;
use std::path::Path;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// The message that asks for TLS.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// An open socket, and what its login needs.
pub(super) struct ServerSocket {
    pub(super) stream: Box<dyn Socket>,
    /// For channel binding. `None` without TLS.
    pub(super) certificate_hash: Option<Vec<u8>>,
}

pub(super) async fn open(address: &PostgresAddress, mode: TlsMode) -> Result<ServerSocket, SqlError> {
    let opened = |stream: Box<dyn Socket>| ServerSocket { stream, certificate_hash: None };
    if let Some(path) = &address.socket {
        return Ok(opened(open_local(path).await?));
    }
    let mut socket = TcpStream::connect((address.tcp_host.as_str(), address.port)).await?;
    socket.set_nodelay(true)?;
    if mode == TlsMode::Disable {
        return Ok(opened(Box::new(socket)));
    }
    socket.write_all(&TLS_REQUEST).await?;
    match socket.read_u8().await? {
        b'S' => {
            let name = ServerName::try_from(address.host.clone()).map_err(tls_error)?;
            let connector = TlsConnector::from(Arc::new(tls_config(mode, &address.tls)?));
            let stream = connector.connect(name, socket).await?;
            let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
            let certificate_hash = certificate.and_then(channel_binding_hash);
            Ok(ServerSocket { stream: Box::new(stream), certificate_hash })
        }
        b'N' if mode == TlsMode::Prefer => Ok(opened(Box::new(socket))),
        b'N' => Err(tls_error("the server does not support TLS")),
        _ => Err(SqlError::Unreadable("an unknown answer to the request for TLS".to_owned())),
    }
}

#[cfg(unix)]
async fn open_local(path: &Path) -> io::Result<Box<dyn Socket>> {
    Ok(Box::new(tokio::net::UnixStream::connect(path).await?))
}

#[cfg(not(unix))]
async fn open_local(_path: &Path) -> io::Result<Box<dyn Socket>> {
    Err(io::ErrorKind::Unsupported.into())
}

fn tls_error(error: impl ToString) -> SqlError {
    SqlError::Tls(error.to_string())
}

fn tls_config(mode: TlsMode, tls: &DatabaseTls) -> Result<ClientConfig, SqlError> {
    let authorities = || tls.authorities("sslrootcert").map(Arc::new);
    let check = match mode {
        TlsMode::VerifyFull => ServerCheck::AuthorityAndPostgresHost(authorities()?),
        TlsMode::VerifyCa => ServerCheck::Authority(authorities()?),
        _ => ServerCheck::Nothing,
    };
    let files = match tls.identity()? {
        Some((chain, key)) => Some((chain.read("sslcert")?, key.read("sslkey")?)),
        None => None,
    };
    let demands = &tls.demands;
    let mut config = postgres_config(check, files, &demands.key_password, demands.protocol).map_err(tls_error)?;
    config.enable_sni = !demands.omits_server_name;
    Ok(config)
}
