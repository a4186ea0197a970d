//! A raw connection after its handshake, with simple requests and replies.

use super::socket::Socket;
use crate::command::Cmd;
use crate::error::Error;
use crate::handshake::{self, ServerRole};
use crate::options::{Address, Options, Protocol};
use crate::request_queue::Splitter;
use crate::resp::{Bytes, Reply, decode};
use crate::thread_connections::ThreadConnections;
use bytes::BytesMut;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// Opens connections with the same settings.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub(crate) options: Arc<Options>,
    /// The runtime on which the client was created. All its tasks run there.
    pub(crate) runtime: Handle,
    pub(crate) threads: Arc<ThreadConnections>,
    /// What [`Address::UNDISCOVERED`] stands for, or why no server was found yet. `None` until the first search ends.
    pub(crate) discovered: watch::Sender<Option<Result<Address, Error>>>,
    #[cfg(feature = "tls")]
    tls: Option<super::tls::Tls>,
}

impl Dialer {
    pub(crate) fn new(options: Options) -> Result<Self, Error> {
        Ok(Self {
            #[cfg(feature = "tls")]
            tls: if options.tls { Some(super::tls::Tls::new(&options)?) } else { None },
            threads: Arc::new(ThreadConnections::new(options.connections)),
            options: Arc::new(options),
            discovered: watch::Sender::new(None),
            runtime: Handle::current(),
        })
    }

    /// Starts a task on the client's runtime.
    pub(crate) fn spawn<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.runtime.spawn(work)
    }

    /// Connects to a server, and performs the handshake.
    pub(crate) async fn dial(&self, address: &Address) -> Result<(RawConnection, ServerRole), Error> {
        let dialing = async {
            let address = self.resolve(address).await?;
            let socket = self.socket(&address).await.map_err(|error| address.unreachable(&error.to_string()))?;
            let mut connection = RawConnection::new(socket, &self.options);
            let server = connection.handshake(&self.options).await.map_err(|error| match error {
                Error::Closed { reason, .. } => address.unreachable(&reason),
                other => other,
            })?;
            Ok((connection, server))
        };
        let deadline = Instant::now() + self.options.connect_timeout;
        super::with_deadline(deadline, dialing)
            .await
            .unwrap_or_else(|| Err(address.unreachable("the connection attempt timed out")))
    }

    /// Replaces [`Address::UNDISCOVERED`] with the result of the search for a server.
    async fn resolve(&self, address: &Address) -> Result<Address, Error> {
        if *address != Address::UNDISCOVERED {
            return Ok(address.clone());
        }
        let _ = self.discovered.subscribe().wait_for(Option::is_some).await;
        self.discovered.borrow().clone().unwrap_or(Err(Error::TimedOut { may_have_run: false }))
    }

    /// Sends a command that is part of finding a server. Without a reply, the server counts as unreachable.
    pub(crate) async fn query(
        &self,
        connection: &mut RawConnection,
        address: &Address,
        command: Cmd,
    ) -> Result<Reply, Error> {
        let deadline = Instant::now() + self.options.connect_timeout;
        match connection.exchange(&[command], deadline).await {
            Ok(mut frames) => Ok(decode(frames.remove(0))?),
            Err(Error::Closed { reason, .. }) => Err(address.unreachable(&reason)),
            Err(Error::TimedOut { .. }) => Err(address.unreachable("it stopped responding")),
            Err(other) => Err(other),
        }
    }

    async fn socket(&self, address: &Address) -> io::Result<Socket> {
        let stream = match &self.options.connect {
            Some(connect) => {
                let stream = connect(address)?;
                stream.set_nonblocking(true)?;
                TcpStream::from_std(stream)?
            }
            None => match address.socket_path() {
                Some(path) => connect_to_unix_socket(path).await?,
                None => {
                    let stream = TcpStream::connect((address.host.as_str(), address.port)).await?;
                    stream.set_nodelay(true)?;
                    stream
                }
            },
        };
        #[cfg(feature = "tls")]
        if let Some(tls) = &self.tls {
            return Ok(Socket::Tls(Box::new(tls.connect(&address.host, stream).await?)));
        }
        Ok(Socket::Plain(stream))
    }
}

/// Connects to a Unix socket. It is then used like a TCP stream.
#[cfg(unix)]
async fn connect_to_unix_socket(path: &str) -> io::Result<TcpStream> {
    let stream = tokio::net::UnixStream::connect(path).await?.into_std()?;
    TcpStream::from_std(std::os::fd::OwnedFd::from(stream).into())
}

#[cfg(not(unix))]
async fn connect_to_unix_socket(_: &str) -> io::Result<TcpStream> {
    Err(io::ErrorKind::Unsupported.into())
}

/// A socket and its read buffer.
#[derive(Debug)]
pub(crate) struct RawConnection {
    pub(super) socket: Socket,
    pub(super) buffer: BytesMut,
    pub(super) splitter: Splitter,
    /// The duration of the handshake.
    pub(super) round_trip: Duration,
}

impl RawConnection {
    fn new(socket: Socket, options: &Options) -> Self {
        Self { socket, buffer: BytesMut::new(), splitter: Splitter::new(options.limits), round_trip: Duration::MAX }
    }

    async fn handshake(&mut self, options: &Options) -> Result<ServerRole, Error> {
        let version = if options.protocol == Protocol::Resp3 { 3 } else { 2 };
        for hello in [Some(version), None] {
            let steps = handshake::steps(options, hello);
            let requests: Vec<u8> = steps.iter().flat_map(|step| step.request.wire()).copied().collect();
            let start = Instant::now();
            self.send(&requests).await?;
            let frames = self.replies(steps.len()).await?;
            let replies = frames.into_iter().map(decode).collect::<Result<_, _>>()?;
            self.round_trip = start.elapsed();
            if let Some(server) = handshake::check_replies(&steps, replies)? {
                return Ok(server);
            }
        }
        Err(Error::Unsendable("the server understands neither RESP3 nor RESP2"))
    }

    /// Sends all commands at once and waits for their replies. After an error, the connection is unusable.
    pub(crate) async fn exchange(&mut self, commands: &[Cmd], deadline: Instant) -> Result<Vec<Bytes>, Error> {
        let requests: Vec<u8> = commands.iter().flat_map(Cmd::wire).copied().collect();
        let exchange = async {
            self.send(&requests).await?;
            self.replies(commands.len()).await
        };
        super::with_deadline(deadline, exchange).await.unwrap_or(Err(Error::TimedOut { may_have_run: true }))
    }

    /// Writes encoded requests.
    pub(crate) async fn send(&mut self, bytes: &[u8]) -> Result<(), Error> {
        self.socket.write_all(bytes).await.map_err(|error| lost(&error.to_string()))?;
        self.socket.flush().await.map_err(|error| lost(&error.to_string()))
    }

    /// Waits for `count` replies, and skips push messages.
    pub(crate) async fn replies(&mut self, count: usize) -> Result<Vec<Bytes>, Error> {
        let mut replies = Vec::with_capacity(count);
        while replies.len() < count {
            let frame = self.frame().await?;
            if frame[0] != b'>' {
                replies.push(frame);
            }
        }
        Ok(replies)
    }

    /// Waits for the next reply or push message. No data is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Reply, Error> {
        Ok(decode(self.frame().await?)?)
    }

    async fn frame(&mut self) -> Result<Bytes, Error> {
        loop {
            if let Some(frame) = self.split()? {
                return Ok(frame);
            }
            self.reserve_read_space();
            match self.socket.read_buf(&mut self.buffer).await {
                Ok(0) => return Err(lost(CLOSED_BY_SERVER)),
                Ok(_) => {}
                Err(error) => return Err(lost(&error.to_string())),
            }
        }
    }

    /// The next complete reply in the buffer.
    pub(super) fn split(&mut self) -> Result<Option<Bytes>, Error> {
        if self.buffer.is_empty() {
            return Ok(None);
        }
        let len = self.splitter.next(&self.buffer)?;
        Ok(len.map(|len| self.buffer.split_to(len).freeze()))
    }

    /// Reserves space for the next read. The space grows with the buffered data, so that a long reply takes few reads.
    pub(super) fn reserve_read_space(&mut self) {
        const BYTES_MIN: usize = 16 * 1024;
        const BYTES_MAX: usize = 1024 * 1024;
        if self.buffer.capacity() - self.buffer.len() < BYTES_MIN / 4 {
            self.buffer.reserve(self.buffer.len().clamp(BYTES_MIN, BYTES_MAX));
        }
    }
}

pub(super) const CLOSED_BY_SERVER: &str = "the server closed it";

pub(super) fn lost(reason: &str) -> Error {
    Error::Closed { may_have_run: true, reason: reason.into() }
}
