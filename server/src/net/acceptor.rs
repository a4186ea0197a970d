//! Accepting connections, even when the process has run out of descriptors.

mod tcp_options;

use super::descriptors;
use super::transport::{DetachedTransport, Transport};
#[cfg(unix)]
use super::unix_socket::{SocketFile, UnixSocket};
use larder_engine::endpoint::Endpoint;
use socket2::{SockAddr, SockRef, Socket};
use std::fs::File;
use std::future::poll_fn;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tcp_options::InheritedOptions;
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::time::Instant;

/// Delay before the next attempt after a connection could not be accepted.
const PAUSE: Duration = Duration::from_millis(100);

/// Minimum time between two log lines about that.
const WARN_EVERY: Duration = Duration::from_secs(10);

/// A listening socket that belongs to no runtime.
pub enum ListeningSocket {
    Tcp(std::net::TcpListener),
    /// A Unix socket, and its path in the configuration.
    #[cfg(unix)]
    Unix(UnixSocket, Arc<str>),
}

/// A listening socket on a runtime.
pub struct Listener {
    /// The file and the path of a Unix socket. Dropped before the socket: see [`UnixSocket`].
    #[cfg(unix)]
    unix: Option<(SocketFile, Arc<str>)>,
    /// The runtime watches it as a stream, which is readable while connections wait. The runtime's own listeners would
    /// register each new connection, though it may move to another thread at once.
    socket: TcpStream,
    /// The own address of all connections, unless the socket listens on several addresses or is a Unix socket.
    local: Option<SocketAddr>,
    options: Mutex<InheritedOptions>,
}

impl Listener {
    fn new(socket: ListeningSocket) -> io::Result<Listener> {
        match socket {
            ListeningSocket::Tcp(listener) => Listener::watch(listener.into()),
            #[cfg(unix)]
            ListeningSocket::Unix(UnixSocket { file, listener }, path) => {
                Ok(Listener { unix: Some((file, path)), ..Listener::watch(listener.into())? })
            }
        }
    }

    fn watch(socket: Socket) -> io::Result<Listener> {
        let local = socket.local_addr().ok().and_then(|address| address.as_socket());
        Ok(Listener {
            #[cfg(unix)]
            unix: None,
            socket: TcpStream::from_std(socket.into())?,
            local: local.filter(|address| !address.ip().to_canonical().is_unspecified()),
            options: Mutex::default(),
        })
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(DetachedTransport, Endpoint)>> {
        loop {
            ready!(self.socket.poll_read_ready(cx))?;
            match self.socket.try_io(Interest::READABLE, || self.accept_now()) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                accepted => return Poll::Ready(accepted),
            }
        }
    }

    /// Takes a waiting connection. This works on any thread, even while the runtime is blocked.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::WouldBlock`] if there is none, or the system's error.
    pub fn accept_now(&self) -> io::Result<(DetachedTransport, Endpoint)> {
        let (stream, peer) = accept_nonblocking(&SockRef::from(&self.socket))?;
        #[cfg(unix)]
        if let Some((_, path)) = &self.unix {
            return Ok((DetachedTransport::Unix(stream.into()), Endpoint::Unix(path.clone())));
        }
        // Some systems have no address for a peer that has already disconnected.
        let peer = peer.as_socket().ok_or(io::ErrorKind::ConnectionAborted)?;
        Ok((DetachedTransport::Tcp(stream.into()), peer.into()))
    }

    /// The TCP port.
    pub fn port(&self) -> Option<u16> {
        self.socket.local_addr().ok().map(|address| address.port())
    }

    /// Frees the port at once, where the system permits it. Elsewhere it is free when the last reference has gone.
    pub fn stop_listening(&self) {
        let _ = SockRef::from(&self.socket).shutdown(std::net::Shutdown::Both);
    }

    /// The own address of an accepted TCP connection. `None` if it is broken.
    pub fn local_addr(&self, stream: &DetachedTransport) -> Option<SocketAddr> {
        self.local.or_else(|| stream.local_addr())
    }

    /// Configures an accepted connection. Replies are sent without delay, and a dead peer is detected after `2 *
    /// keepalive_s` seconds of silence. Unix sockets need neither.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn configure(&self, stream: &DetachedTransport, keepalive_s: u64) -> io::Result<()> {
        let DetachedTransport::Tcp(stream) = stream else { return Ok(()) };
        let mut options = self.options.lock().unwrap_or_else(PoisonError::into_inner);
        options.apply(&SockRef::from(&self.socket), &SockRef::from(stream), keepalive_s)
    }
}

/// Takes a waiting connection as a non-blocking socket.
#[cfg(target_os = "linux")]
fn accept_nonblocking(listener: &Socket) -> io::Result<(Socket, SockAddr)> {
    listener.accept4(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK)
}

#[cfg(not(target_os = "linux"))]
fn accept_nonblocking(listener: &Socket) -> io::Result<(Socket, SockAddr)> {
    let (stream, peer) = listener.accept()?;
    stream.set_nonblocking(true)?;
    Ok((stream, peer))
}

/// A listening socket that survives the lack of descriptors.
pub struct Acceptor {
    listener: Arc<Listener>,
    /// The reply to a connection for which there is no descriptor. Without it, such connections wait until
    /// there is one.
    refusal: Option<&'static [u8]>,
    /// A reserved descriptor. It is closed to make room for the connection that is refused.
    spare: Option<File>,
    /// When to accept again.
    paused_until: Option<Instant>,
    warned: Option<Instant>,
}

impl Acceptor {
    /// # Errors
    ///
    /// If the runtime cannot watch the socket.
    pub fn new(socket: ListeningSocket, refusal: Option<&'static [u8]>) -> io::Result<Acceptor> {
        let listener = Arc::new(Listener::new(socket)?);
        let spare = refusal.and_then(|_| open_spare());
        Ok(Acceptor { listener, refusal, spare, paused_until: None, warned: None })
    }

    /// The socket. It closes with its last reference.
    pub fn listener(&self) -> &Arc<Listener> {
        &self.listener
    }

    /// Accepts the next connection. Returns `None` if it had to refuse one.
    ///
    /// Cancellation-safe: dropping the future loses no connection.
    pub async fn accept(&mut self) -> Option<(Transport, Endpoint)> {
        let (stream, peer) = self.accept_detached().await?;
        Some((Transport::attach(stream).inspect_err(|error| self.warn(error)).ok()?, peer))
    }

    /// Like [`Acceptor::accept`], for a connection that is not added to this runtime.
    pub async fn accept_detached(&mut self) -> Option<(DetachedTransport, Endpoint)> {
        loop {
            if let Some(until) = self.paused_until {
                tokio::time::sleep_until(until).await;
                self.paused_until = None;
            }
            match poll_fn(|cx| self.listener.poll_accept(cx)).await {
                Ok(accepted) => return Some(accepted),
                // The peer has already disconnected.
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    self.warn(&error);
                    if descriptors::are_used_up(&error) && self.refuse_one() {
                        return None;
                    }
                    self.paused_until = Some(Instant::now() + PAUSE);
                }
            }
        }
    }

    /// Refuses the connection that has waited longest, using the spare descriptor. Returns whether that
    /// succeeded.
    fn refuse_one(&mut self) -> bool {
        let Some(refusal) = self.refusal else { return false };
        self.spare = None;
        let accepted = self.listener.poll_accept(&mut Context::from_waker(Waker::noop()));
        let is_accepted = matches!(accepted, Poll::Ready(Ok(_)));
        if let Poll::Ready(Ok((stream, _))) = accepted {
            // The socket's buffer is empty, so the text fits. If the peer is gone, the text does not matter.
            let _ = stream.write_now(refusal);
        }
        self.spare = open_spare();
        is_accepted
    }

    fn warn(&mut self, error: &io::Error) {
        if self.warned.is_none_or(|warned| warned.elapsed() > WARN_EVERY) {
            self.warned = Some(Instant::now());
            tracing::warn!(%error, "cannot accept connections at the moment");
        }
    }
}

fn open_spare() -> Option<File> {
    File::open("/dev/null").ok()
}
