//! Sockets to databases, and their encryption. Each protocol asks for TLS in its own way first.

use super::failures::SqlError;
use super::tls::{DatabaseTls, TlsMode};
use larder_tls::certificate::channel_binding_hash;
use larder_tls::context::database_config;
use larder_tls::verifier::ServerCheck;
use rustls::pki_types::ServerName;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub(super) const NO_TLS: &str = "the server does not support TLS";

pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// An open socket, and what its login needs.
pub(super) struct ServerSocket {
    pub(super) stream: Box<dyn Socket>,
    /// For channel binding. `None` without TLS.
    pub(super) certificate_hash: Option<Vec<u8>>,
}

/// Where a server listens.
#[derive(Clone)]
pub(super) enum SocketAddress {
    Tcp(String, u16),
    Unix(PathBuf),
}

impl SocketAddress {
    /// The name or address that is connected to. `None` for a Unix socket.
    pub(super) fn host(&self) -> Option<&str> {
        if let SocketAddress::Tcp(host, _) = self { Some(host) } else { None }
    }

    /// Also returns the address that leads to the same server again. A name may stand for several.
    pub(super) async fn open(&self) -> io::Result<(Box<dyn Socket>, SocketAddress)> {
        match self {
            #[cfg(unix)]
            SocketAddress::Unix(path) => Ok((Box::new(tokio::net::UnixStream::connect(path).await?), self.clone())),
            #[cfg(not(unix))]
            SocketAddress::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
            SocketAddress::Tcp(host, port) => {
                let socket = TcpStream::connect((host.as_str(), *port)).await?;
                socket.set_nodelay(true)?;
                let peer = SocketAddress::Tcp(socket.peer_addr()?.ip().to_string(), *port);
                Ok((Box::new(socket), peer))
            }
        }
    }
}

/// Makes the TLS handshake with a server whose certificate should have `name`.
pub(super) async fn encrypt(
    socket: Box<dyn Socket>,
    name: &str,
    mode: TlsMode,
    tls: &DatabaseTls,
) -> Result<ServerSocket, SqlError> {
    let check = match mode {
        TlsMode::VerifyFull => ServerCheck::AuthorityAndDatabaseHost(tls.authorities()?),
        TlsMode::VerifyCa => ServerCheck::Authority(tls.authorities()?),
        _ => ServerCheck::Nothing,
    };
    let demands = &tls.demands;
    let mut config =
        database_config(check, tls.identity()?, &demands.key_password, demands.protocol).map_err(tls_error)?;
    config.enable_sni = !demands.omits_server_name;
    let name = ServerName::try_from(name.to_owned()).map_err(tls_error)?;
    let stream = TlsConnector::from(Arc::new(config)).connect(name, socket).await?;
    let certificate = stream.get_ref().1.peer_certificates().and_then(|chain| chain.first());
    let certificate_hash = certificate.and_then(channel_binding_hash);
    Ok(ServerSocket { stream: Box::new(stream), certificate_hash })
}

pub(super) fn tls_error(error: impl ToString) -> SqlError {
    SqlError::Tls(error.to_string())
}
