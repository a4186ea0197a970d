//! Accepting connections, even when the process has run out of descriptors.

use super::descriptors;
use super::transport::Transport;
#[cfg(unix)]
use super::unix_socket::{SocketFile, UnixSocket};
use larder_engine::endpoint::Endpoint;
use std::fs::File;
use std::future::poll_fn;
use std::io;
#[cfg(unix)]
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;
use tokio::net::TcpListener;
#[cfg(unix)]
use tokio::net::UnixListener;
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

/// A listening socket on the runtime of the current thread.
enum Listener {
    Tcp(TcpListener),
    #[cfg(unix)]
    Unix {
        /// Dropped before the socket: see [`UnixSocket`].
        _file: SocketFile,
        listener: UnixListener,
        path: Arc<str>,
    },
}

impl Listener {
    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Transport, Endpoint)>> {
        Poll::Ready(Ok(match self {
            Listener::Tcp(listener) => {
                let (stream, peer) = ready!(listener.poll_accept(cx))?;
                (Transport::Tcp(stream), peer.into())
            }
            #[cfg(unix)]
            Listener::Unix { listener, path, .. } => {
                let (stream, _) = ready!(listener.poll_accept(cx))?;
                (Transport::Unix(stream), Endpoint::Unix(path.clone()))
            }
        }))
    }
}

/// A listening socket that survives the lack of descriptors.
pub struct Acceptor {
    listener: Listener,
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
        let listener = match socket {
            ListeningSocket::Tcp(listener) => Listener::Tcp(TcpListener::from_std(listener)?),
            #[cfg(unix)]
            ListeningSocket::Unix(UnixSocket { file, listener }, path) => {
                Listener::Unix { _file: file, listener: UnixListener::from_std(listener)?, path }
            }
        };
        let spare = refusal.and_then(|_| open_spare());
        Ok(Acceptor { listener, refusal, spare, paused_until: None, warned: None })
    }

    /// Accepts the next connection. Returns `None` if it had to refuse one.
    ///
    /// Cancellation-safe: dropping the future loses no connection.
    pub async fn accept(&mut self) -> Option<(Transport, Endpoint)> {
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
            let _ = stream.try_write(refusal);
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
