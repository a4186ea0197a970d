//! The bytes to and from another node, and how its connection is opened.

use crate::tls::TlsStream;
use crate::{LinkError, outgoing, within};
use larder_engine::Engine;
use larder_tls::blocking;
use larder_tls::context::ClientConfig;
use larder_tls::session::TlsSession;
use larder_wire::connection::{self, Connection, Options};
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

/// How this node connects to others. Make one for each link, since settings and certificates change.
#[derive(Clone, Default)]
pub struct Dialer {
    /// The address to connect from; `None` lets the system choose.
    pub source: Option<IpAddr>,
    pub tls: Option<Arc<ClientConfig>>,
}

impl Dialer {
    /// Connects from `bind-source-addr`.
    pub fn new(engine: &Engine, tls: Option<Arc<ClientConfig>>) -> Dialer {
        Dialer { source: engine.settings.source_address(), tls }
    }

    /// For the nodes of the own cluster.
    pub fn for_cluster(engine: &Engine) -> Dialer {
        Dialer::new(engine, engine.tls.for_cluster())
    }

    /// Opens a stream that sends small writes without delay.
    ///
    /// # Errors
    ///
    /// [`LinkError::Io`] from the system or the TLS handshake, or [`LinkError::Silent`] after `limit`.
    pub async fn connect(&self, to: (&str, u16), limit: Duration) -> Result<Stream, LinkError> {
        within(limit, self.open(to)).await
    }

    /// Opens a connection for a thread that may block. The error is that of the socket or of the TLS handshake.
    pub fn connect_blocking(&self, to: (&str, u16), options: Options) -> Result<Connection, connection::Error> {
        let connection = match self.source {
            Some(ip) => Connection::from_stream(outgoing::connect_blocking(to, ip, options.connect_timeout)?, options)?,
            None => Connection::open_with(to, options)?,
        };
        let Some(config) = self.tls.clone() else { return Ok(connection) };
        connection.with_layer(|socket| blocking::connect(config, to.0, socket))
    }

    async fn open(&self, to: (&str, u16)) -> Result<Stream, LinkError> {
        let socket = outgoing::connect(to, self.source).await?;
        socket.set_nodelay(true)?;
        let Some(config) = &self.tls else { return Ok(Stream::Tcp(socket)) };
        let session = TlsSession::connect(config.clone(), to.0).map_err(io::Error::other)?;
        Ok(Stream::Tls(TlsStream::establish(socket, session).await?))
    }
}

/// A connection that this node has opened.
pub enum Stream {
    Tcp(TcpStream),
    Tls(Box<TlsStream>),
}

impl AsyncRead for Stream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Tcp(socket) => Pin::new(socket).poll_read(cx, buffer),
            Stream::Tls(stream) => stream.poll_read(cx, buffer),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Stream::Tcp(socket) => Pin::new(socket).poll_write(cx, bytes),
            Stream::Tls(stream) => stream.poll_write(cx, [bytes].into_iter()),
        }
    }

    /// A completed write has reached the system, also with TLS.
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Stream::Tcp(socket) => Pin::new(socket).poll_shutdown(cx),
            Stream::Tls(stream) => Pin::new(&mut stream.socket).poll_shutdown(cx),
        }
    }
}
