//! Connected stream sockets. The rest of the server does not depend on the kind of socket that a peer uses.

use super::memcached::{MemcachedStream, Translation};
use larder_engine::replication::UnreadProbe;
use larder_link::Stream;
use larder_link::tls::{TlsConnection, TlsStream};
use larder_tls::context::ServerConfig;
use larder_tls::session::TlsSession;
use socket2::SockRef;
use std::io::{self, IoSlice, Read};
use std::mem::MaybeUninit;
use std::net::{Shutdown, SocketAddr};
#[cfg(unix)]
use std::os::fd::AsRawFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
#[cfg(unix)]
use tokio::net::UnixStream;

/// A connected socket on the runtime of the current thread.
///
/// The methods that start with `try_` only act if the runtime has seen that the socket is ready. Those that end
/// with `_now` always ask the system. Neither waits.
#[derive(Debug)]
pub enum Transport {
    Tcp(TcpStream),
    #[cfg(unix)]
    Unix(UnixStream),
    /// A TCP socket whose peer speaks memcached's protocol. Reads return requests of the Redis protocol, and writes take
    /// replies of it.
    Memcached(Box<MemcachedStream>),
    /// A TCP socket with TLS.
    Tls(Box<TlsStream>),
}

/// A connected, non-blocking socket that belongs to no runtime, so that it can move to another thread.
#[derive(Debug)]
pub enum DetachedTransport {
    Tcp(std::net::TcpStream),
    #[cfg(unix)]
    Unix(std::os::unix::net::UnixStream),
    Memcached(std::net::TcpStream, Box<Translation>),
    Tls(std::net::TcpStream, Box<TlsConnection>),
}

/// Evaluates an expression for the socket of either kind. For a stream that translates or encrypts its bytes, that is
/// `$special` with the stream, or the expression for its TCP socket.
macro_rules! with_socket {
    ($transport:expr, $socket:ident => $value:expr, stream $stream:ident => $special:expr) => {
        match $transport {
            Self::Tcp($socket) => $value,
            #[cfg(unix)]
            Self::Unix($socket) => $value,
            Self::Memcached($stream) => $special,
            Self::Tls($stream) => $special,
        }
    };
    ($transport:expr, $socket:ident => $value:expr) => {
        with_socket!($transport, $socket => $value, stream stream => {
            let $socket = &stream.socket;
            $value
        })
    };
}

impl From<Stream> for Transport {
    fn from(stream: Stream) -> Transport {
        match stream {
            Stream::Tcp(socket) => Transport::Tcp(socket),
            Stream::Tls(stream) => Transport::Tls(stream),
        }
    }
}

/// Asks a socket how many written bytes its peer has not acknowledged. It is of use while the socket is open.
#[derive(Clone, Copy)]
pub struct SendQueue {
    #[cfg(target_os = "linux")]
    descriptor: i32,
}

impl SendQueue {
    pub fn of(#[cfg_attr(not(target_os = "linux"), expect(unused_variables))] socket: &Transport) -> SendQueue {
        SendQueue {
            #[cfg(target_os = "linux")]
            descriptor: socket.as_raw_fd(),
        }
    }

    /// `None` if the system does not tell. See `SIOCOUTQ` in tcp(7).
    pub fn bytes(self) -> Option<i32> {
        #[cfg(target_os = "linux")]
        {
            let mut bytes: libc::c_int = 0;
            // SAFETY: the call writes one integer.
            let result = unsafe { libc::ioctl(self.descriptor, libc::TIOCOUTQ, &raw mut bytes) };
            (result == 0).then_some(bytes)
        }
        #[cfg(not(target_os = "linux"))]
        None
    }
}

impl Transport {
    /// Performs the TLS handshake on a TCP connection from another node.
    ///
    /// # Errors
    ///
    /// The system's error, or that of the handshake.
    pub async fn accept_tls(self, config: Arc<ServerConfig>) -> io::Result<Transport> {
        let Transport::Tcp(stream) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        TlsStream::establish(stream, TlsSession::accept(config).map_err(io::Error::other)?).await.map(Transport::Tls)
    }

    /// Adds a socket to the runtime of this thread.
    ///
    /// # Errors
    ///
    /// If the runtime cannot watch the socket.
    pub fn attach(detached: DetachedTransport) -> io::Result<Transport> {
        Ok(match detached {
            DetachedTransport::Tcp(stream) => Transport::Tcp(TcpStream::from_std(stream)?),
            #[cfg(unix)]
            DetachedTransport::Unix(stream) => Transport::Unix(UnixStream::from_std(stream)?),
            DetachedTransport::Memcached(stream, translation) => {
                Transport::Memcached(Box::new(MemcachedStream::new(TcpStream::from_std(stream)?, *translation)))
            }
            DetachedTransport::Tls(stream, connection) => {
                Transport::Tls(Box::new(TlsStream::new(TcpStream::from_std(stream)?, *connection)))
            }
        })
    }

    /// A function with which any thread can ask whether bytes have arrived. It keeps the socket open.
    ///
    /// # Errors
    ///
    /// If no file descriptor is free.
    pub fn unread_probe(&self) -> io::Result<UnreadProbe> {
        let socket = with_socket!(self, socket => SockRef::from(socket).try_clone()?);
        Ok(Box::new(move || socket.peek(&mut [MaybeUninit::uninit()]).is_ok_and(|len| len > 0)))
    }

    /// Removes the socket from its runtime.
    ///
    /// # Errors
    ///
    /// If the runtime cannot release the socket, which is then closed.
    pub fn detach(self) -> io::Result<DetachedTransport> {
        Ok(match self {
            Transport::Tcp(stream) => DetachedTransport::Tcp(stream.into_std()?),
            #[cfg(unix)]
            Transport::Unix(stream) => DetachedTransport::Unix(stream.into_std()?),
            Transport::Memcached(stream) => {
                let (socket, translation) = stream.into_parts();
                DetachedTransport::Memcached(socket.into_std()?, Box::new(translation))
            }
            Transport::Tls(stream) => {
                let (socket, connection) = stream.into_parts();
                DetachedTransport::Tls(socket.into_std()?, Box::new(connection))
            }
        })
    }

    /// Sends small writes without delay. Only TCP would delay them.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn set_nodelay(&self) -> io::Result<()> {
        match self {
            Transport::Tcp(stream) => stream.set_nodelay(true),
            #[cfg(unix)]
            Transport::Unix(_) => Ok(()),
            Transport::Memcached(stream) => stream.socket.set_nodelay(true),
            Transport::Tls(stream) => stream.socket.set_nodelay(true),
        }
    }

    /// Whether the socket has the same bytes as this. If not, only these methods may read and write.
    #[inline]
    pub fn is_plain(&self) -> bool {
        !matches!(self, Transport::Memcached(_) | Transport::Tls(_))
    }

    /// The peer's address. `None` for a Unix socket, or if the connection is broken.
    pub fn peer_addr(&self) -> Option<SocketAddr> {
        self.socket().peer_addr().ok()?.as_socket()
    }

    /// The own address. `None` for a Unix socket.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.socket().local_addr().ok()?.as_socket()
    }

    /// The bytes of a write that would block, of which the peer may have any part nevertheless. The next write has to
    /// begin with them.
    pub fn bytes_in_flight(&self) -> usize {
        match self {
            Transport::Tls(stream) => stream.bytes_in_flight(),
            _ => 0,
        }
    }

    /// Waits until there is something to read, or the socket is broken.
    pub async fn readable(&self) -> io::Result<()> {
        with_socket!(self, socket => socket.readable().await, stream stream => {
            std::future::poll_fn(|cx| stream.poll_read_ready(cx)).await
        })
    }

    /// Waits until the socket is writable or broken.
    pub async fn writable(&self) -> io::Result<()> {
        with_socket!(self, socket => socket.writable().await)
    }

    #[inline]
    pub fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_socket!(self, socket => socket.poll_read_ready(cx), stream stream => stream.poll_read_ready(cx))
    }

    /// Tells the runtime that all available bytes were read, if that happened without its knowledge.
    #[inline]
    pub fn clear_read_ready(&self) {
        let is_drained = match self {
            Transport::Memcached(stream) => stream.is_drained(),
            Transport::Tls(stream) => stream.is_drained(),
            _ => true,
        };
        if !is_drained {
            return;
        }
        // The runtime only learns that from an attempt that would block.
        let attempt = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        let _ = with_socket!(self, socket => socket.try_io(Interest::READABLE, attempt));
    }

    pub fn try_read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        with_socket!(self, socket => socket.try_read(buffer), stream stream => {
            stream.read_with(buffer, |socket, chunk| socket.try_read(chunk))
        })
    }

    /// Reads into the spare capacity of a buffer.
    pub fn try_read_buf(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        with_socket!(self, socket => socket.try_read_buf(buffer), stream stream => stream.try_read_buf(buffer))
    }

    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        with_socket!(self, socket => socket.try_write(bytes), stream stream => {
            stream.write_with([bytes].into_iter(), |socket, text| socket.try_write(text))
        })
    }

    pub fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        with_socket!(self, socket => socket.try_write_vectored(slices), stream stream => {
            stream.write_with(slices.iter().map(|slice| &slice[..]), |socket, text| socket.try_write(text))
        })
    }

    pub fn read_now(&self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = |socket: &TcpStream, chunk: &mut [u8]| (&*SockRef::from(socket)).read(chunk);
        match self {
            Transport::Memcached(stream) => stream.read_with(buffer, read),
            Transport::Tls(stream) => stream.read_with(buffer, read),
            _ => (&*self.socket()).read(buffer),
        }
    }

    pub fn write_now(&self, bytes: &[u8]) -> io::Result<usize> {
        let write = |socket: &TcpStream, bytes: &[u8]| SockRef::from(socket).send(bytes);
        match self {
            Transport::Memcached(stream) => stream.write_with([bytes].into_iter(), write),
            Transport::Tls(stream) => stream.write_with([bytes].into_iter(), write),
            _ => self.socket().send(bytes),
        }
    }

    /// Shuts down both directions, but keeps the socket open.
    pub fn shut_down(&self) -> io::Result<()> {
        match self {
            Transport::Tls(stream) => stream.shut_down(),
            _ => self.socket().shutdown(Shutdown::Both),
        }
    }

    fn socket(&self) -> SockRef<'_> {
        with_socket!(self, socket => SockRef::from(socket))
    }
}

impl AsyncRead for Transport {
    #[inline]
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        with_socket!(self.get_mut(), socket => Pin::new(socket).poll_read(cx, buffer), stream stream => {
            stream.poll_read(cx, buffer)
        })
    }
}

impl AsyncWrite for Transport {
    #[inline]
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        with_socket!(self.get_mut(), socket => Pin::new(socket).poll_write(cx, bytes), stream stream => {
            stream.poll_write(cx, [bytes].into_iter())
        })
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with_socket!(self.get_mut(), socket => Pin::new(socket).poll_write_vectored(cx, slices), stream stream => {
            stream.poll_write(cx, slices.iter().map(|slice| &slice[..]))
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_socket!(self.get_mut(), socket => Pin::new(socket).poll_flush(cx), stream stream => {
            Pin::new(&mut stream.socket).poll_flush(cx)
        })
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_socket!(self.get_mut(), socket => Pin::new(socket).poll_shutdown(cx), stream stream => {
            Pin::new(&mut stream.socket).poll_shutdown(cx)
        })
    }
}

/// The descriptor is for io_uring, which transfers bytes without the runtime.
#[cfg(unix)]
impl AsRawFd for Transport {
    #[inline]
    fn as_raw_fd(&self) -> i32 {
        with_socket!(self, socket => socket.as_raw_fd())
    }
}

impl DetachedTransport {
    /// The own address. `None` for a Unix socket, or if the connection is broken.
    pub fn local_addr(&self) -> Option<SocketAddr> {
        self.socket().local_addr().ok()?.as_socket()
    }

    /// The number of the descriptor, or -1 on systems without descriptors.
    pub fn descriptor(&self) -> i32 {
        #[cfg(unix)]
        return self.socket().as_raw_fd();
        #[cfg(not(unix))]
        return -1;
    }

    /// Sends as much as the system takes at once.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn write_now(&self, bytes: &[u8]) -> io::Result<usize> {
        self.socket().send(bytes)
    }

    fn socket(&self) -> SockRef<'_> {
        match self {
            DetachedTransport::Tcp(stream)
            | DetachedTransport::Memcached(stream, _)
            | DetachedTransport::Tls(stream, _) => SockRef::from(stream),
            #[cfg(unix)]
            DetachedTransport::Unix(stream) => SockRef::from(stream),
        }
    }
}

#[cfg(all(test, unix, not(miri)))]
mod tests {
    use super::*;
    use std::net::TcpListener;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    fn tcp_pair() -> (std::net::TcpStream, std::net::TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        (near, listener.accept().unwrap().0)
    }

    #[test]
    fn sockets_of_all_kinds_transfer_bytes_and_change_threads() {
        let (tcp, tcp_peer) = tcp_pair();
        let (unix, unix_peer) = std::os::unix::net::UnixStream::pair().unwrap();
        tcp.set_nonblocking(true).unwrap();
        tcp_peer.set_nonblocking(true).unwrap();
        unix.set_nonblocking(true).unwrap();
        unix_peer.set_nonblocking(true).unwrap();
        let pairs = [
            (DetachedTransport::Tcp(tcp), DetachedTransport::Tcp(tcp_peer)),
            (DetachedTransport::Unix(unix), DetachedTransport::Unix(unix_peer)),
        ];
        let runtime = || tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
        for (near, far) in pairs {
            let far = std::thread::spawn(move || {
                runtime().block_on(async {
                    let mut far = Transport::attach(far).unwrap();
                    far.write_all(b"ping").await.unwrap();
                    far.detach().unwrap()
                })
            });
            let far = far.join().unwrap();
            runtime().block_on(async {
                let (mut near, far) = (Transport::attach(near).unwrap(), Transport::attach(far).unwrap());
                let mut buffer = [0; 4];
                near.read_exact(&mut buffer).await.unwrap();
                assert_eq!(&buffer, b"ping");
                assert_eq!(near.write_now(b"pong").unwrap(), 4);
                far.readable().await.unwrap();
                assert_eq!(far.read_now(&mut buffer).unwrap(), 4);
                assert_eq!(&buffer, b"pong");
                near.shut_down().unwrap();
                assert_eq!(far.read_now(&mut buffer).unwrap(), 0);
            });
        }
    }
}
