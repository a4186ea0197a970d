//! Connections with TLS: a socket whose bytes are encrypted and decrypted on the way.
//!
//! Everything behind the socket treats such a connection like any other. Buffers belong to the thread, and a connection
//! keeps one only while its socket takes no more. A write counts as sent once all its ciphertext is, so after `WouldBlock`
//! the caller offers the same bytes again.

use larder_tls::session::{TlsError, TlsSession};
use socket2::SockRef;
use std::cell::RefCell;
use std::net::Shutdown;
use std::task::{Context, Poll, ready};
use std::{fmt, io};
use tokio::io::{Interest, ReadBuf};
use tokio::net::TcpStream;

/// Ciphertext that is read from a socket at a time, at least and at most.
const READ_BYTES_MIN: usize = 20 * 1024;
const READ_BYTES_MAX: usize = 80 * 1024;

/// Plaintext that is encrypted at a time.
pub const WRITE_BYTES: usize = 64 * 1024;

/// Bytes of a long value that are read at a time.
const VALUE_BYTES: usize = 128 * 1024;

thread_local! {
    /// What a thread has read from a socket, before and after it is decrypted.
    static CIPHERTEXT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// What a thread has encrypted, while no connection owns it.
    static OUTPUT: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
    /// Replies of several parts, which are encrypted together.
    static GATHERED: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

/// Learns how a client's connection fares. Its handshake is part of the first reads, so no caller awaits the result.
pub trait TlsObserver: Send + Sync {
    /// The handshake has succeeded.
    fn established(&mut self, session: &TlsSession);

    /// The connection has to be closed. `out` has the last bytes for the client.
    fn failed(&self, error: &TlsError, out: &mut Vec<u8>);
}

/// The state of a connection without its socket, so that it can move to another thread.
pub struct TlsConnection {
    session: TlsSession,
    /// Gets the errors. Those of links to other nodes go to the caller, which may try again and again.
    observer: Option<Box<dyn TlsObserver>>,
    is_in_handshake: bool,
    /// Ciphertext for the peer, and how much of it was sent.
    out: Vec<u8>,
    sent: usize,
    /// The length of the replies that `out` stands for.
    replies_len: usize,
    /// Whether the last read has taken everything that had arrived at the socket.
    is_drained: bool,
    /// Whether the connection has failed.
    is_over: bool,
}

impl fmt::Debug for TlsConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.session.fmt(f)
    }
}

impl TlsConnection {
    pub fn new(session: TlsSession, observer: Option<Box<dyn TlsObserver>>) -> TlsConnection {
        TlsConnection {
            session,
            observer,
            is_in_handshake: true,
            out: Vec::new(),
            sent: 0,
            replies_len: 0,
            is_drained: false,
            is_over: false,
        }
    }

    /// Records the end of the handshake.
    fn established(&mut self) {
        self.is_in_handshake = false;
        if let Some(observer) = &mut self.observer {
            observer.established(&self.session);
        }
    }

    /// Records why the connection has to be closed, and prepares the last message for the peer.
    fn fail(&mut self, error: &TlsError) {
        self.is_over = true;
        if let Some(observer) = &self.observer {
            observer.failed(error, &mut self.out);
        }
    }

    /// Sends all ciphertext. After an error, the rest is kept.
    fn flush(&mut self, mut write: impl FnMut(&[u8]) -> io::Result<usize>) -> io::Result<()> {
        while self.sent < self.out.len() {
            match write(&self.out[self.sent..])? {
                0 => return Err(io::ErrorKind::WriteZero.into()),
                len => self.sent += len,
            }
        }
        self.sent = 0;
        let mut out = std::mem::take(&mut self.out);
        out.clear();
        if out.capacity() > 0 {
            OUTPUT.set(out);
        }
        Ok(())
    }

    #[inline]
    fn borrow_output(&mut self) {
        if self.out.capacity() == 0 {
            self.out = OUTPUT.take();
        }
    }

    /// Encrypts a part of the replies.
    fn encrypt<'a>(&mut self, replies: impl Iterator<Item = &'a [u8]>) -> io::Result<()> {
        self.borrow_output();
        let mut replies = replies.filter(|part| !part.is_empty()).peekable();
        let Some(first) = replies.next() else { return Ok(()) };
        let (session, out) = (&mut self.session, &mut self.out);
        let encrypted = if replies.peek().is_none() || first.len() >= WRITE_BYTES {
            let part = &first[..first.len().min(WRITE_BYTES)];
            self.replies_len = part.len();
            session.encrypt(part, out)
        } else {
            GATHERED.with_borrow_mut(|gathered| {
                gathered.clear();
                for part in std::iter::once(first).chain(replies) {
                    let room = WRITE_BYTES - gathered.len();
                    gathered.extend_from_slice(&part[..part.len().min(room)]);
                }
                self.replies_len = gathered.len();
                session.encrypt(gathered, out)
            })
        };
        encrypted.map_err(io::Error::other)
    }
}

/// A socket with TLS on the runtime of the current thread.
#[derive(Debug)]
pub struct TlsStream {
    pub socket: TcpStream,
    connection: RefCell<TlsConnection>,
}

impl TlsStream {
    pub fn new(socket: TcpStream, connection: TlsConnection) -> TlsStream {
        TlsStream { socket, connection: RefCell::new(connection) }
    }

    pub fn into_parts(self) -> (TcpStream, TlsConnection) {
        (self.socket, self.connection.into_inner())
    }

    /// Performs the handshake with another node. That with a client is part of the first reads.
    ///
    /// # Errors
    ///
    /// That of the socket, or a [`TlsError`], for example if the certificate of the peer is not trusted.
    pub async fn establish(socket: TcpStream, session: TlsSession) -> io::Result<Box<TlsStream>> {
        let mut stream = Box::new(TlsStream::new(socket, TlsConnection::new(session, None)));
        stream.handshake().await?;
        Ok(stream)
    }

    async fn handshake(&mut self) -> io::Result<()> {
        self.process(&mut [], &mut self.connection.borrow_mut(), &mut [])?;
        loop {
            loop {
                let sent = self.connection.borrow_mut().flush(|bytes| self.socket.try_write(bytes));
                match sent {
                    Ok(()) => break,
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.socket.writable().await?,
                    Err(error) => return Err(error),
                }
            }
            if self.connection.borrow().session.is_established() {
                return Ok(());
            }
            if !self.connection.borrow().session.has_records() {
                self.socket.readable().await?;
            }
            match self.receive(&mut self.connection.borrow_mut(), &mut [], |socket, chunk| socket.try_read(chunk)) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ => {}
            }
        }
    }

    /// Reads ciphertext, if that is needed, and processes it. Returns the length of the plaintext in `room`.
    fn receive(
        &self,
        connection: &mut TlsConnection,
        room: &mut [u8],
        mut read: impl FnMut(&TcpStream, &mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        CIPHERTEXT.with_borrow_mut(|ciphertext| {
            let session = &connection.session;
            let start = session.pending().len();
            let read_max = room.len().clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            if ciphertext.len() < start + read_max {
                ciphertext.resize(start + read_max, 0);
            }
            let mut len = 0;
            if !session.has_records() {
                len = read(&self.socket, &mut ciphertext[start..start + read_max])?;
                if len == 0 {
                    return Err(io::ErrorKind::UnexpectedEof.into());
                }
                connection.is_drained = len < read_max;
            }
            ciphertext[..start].copy_from_slice(session.pending());
            self.process(&mut ciphertext[..start + len], connection, room)
        })
    }

    /// Processes ciphertext, and answers messages of the handshake.
    #[inline]
    fn process(&self, ciphertext: &mut [u8], connection: &mut TlsConnection, room: &mut [u8]) -> io::Result<usize> {
        connection.borrow_output();
        let received = connection.session.receive(ciphertext, room, &mut connection.out);
        match &received {
            Ok(_) if connection.is_in_handshake && connection.session.is_established() => connection.established(),
            Ok(_) => {}
            Err(error) => connection.fail(error),
        }
        // If the socket takes no more, a later call continues.
        let sent = connection.flush(|bytes| SockRef::from(&self.socket).send(bytes));
        match sent {
            Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
            _ => received.map_err(io::Error::other),
        }
    }

    #[inline]
    pub fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let connection = self.connection.borrow();
        match connection.is_over || connection.session.has_plaintext() {
            true => Poll::Ready(Ok(())),
            false => self.socket.poll_read_ready(cx),
        }
    }

    /// Whether the last read has taken everything that had arrived at the socket.
    #[inline]
    pub fn is_drained(&self) -> bool {
        self.connection.borrow().is_drained
    }

    /// After a read that has drained the socket, saves the system call by which the runtime would learn that.
    #[inline]
    fn clear_read_ready(&self) {
        if cfg!(unix) && self.is_drained() {
            let _ = self.socket.try_io(Interest::READABLE, || Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
    }

    /// The bytes of an incomplete write. The peer may have any part of them.
    pub fn bytes_in_flight(&self) -> usize {
        self.connection.borrow().replies_len
    }

    /// Reads plaintext. `read` reads from the socket.
    pub fn read_with(
        &self,
        room: &mut [u8],
        mut read: impl FnMut(&TcpStream, &mut [u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let connection = &mut *self.connection.borrow_mut();
        // Plaintext from an earlier read says nothing about what has arrived since.
        connection.is_drained = false;
        loop {
            let len = connection.session.take_plaintext(room);
            if len > 0 || connection.is_over || connection.session.is_closed() {
                return Ok(len);
            }
            match self.receive(connection, room, &mut read) {
                Ok(0) => {}
                // The log has the reason. For the worker, the connection has ended.
                Err(_) if connection.is_over && connection.observer.is_some() => return Ok(0),
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(0),
                result => return result,
            }
        }
    }

    /// Reads plaintext into the spare capacity of a buffer.
    #[inline]
    pub fn try_read_buf(&self, buffer: &mut Vec<u8>) -> io::Result<usize> {
        let from = buffer.len();
        buffer.resize(from + (buffer.capacity() - from).min(VALUE_BYTES), 0);
        let result = self.read_with(&mut buffer[from..], |socket, chunk| socket.try_read(chunk));
        self.clear_read_ready();
        buffer.truncate(from + result.as_ref().copied().unwrap_or(0));
        result
    }

    /// Sends replies. `write` writes to the socket. Returns how many of their bytes were sent, which is a part of them or,
    /// after an earlier attempt, that of the attempt.
    pub fn write_with<'a>(
        &self,
        replies: impl Iterator<Item = &'a [u8]>,
        mut write: impl FnMut(&TcpStream, &[u8]) -> io::Result<usize>,
    ) -> io::Result<usize> {
        let connection = &mut *self.connection.borrow_mut();
        if !connection.session.is_established() {
            // The end of the handshake wakes the connection.
            return Err(io::ErrorKind::WouldBlock.into());
        }
        if connection.replies_len == 0 {
            connection.encrypt(replies)?;
        }
        connection.flush(|bytes| write(&self.socket, bytes))?;
        Ok(std::mem::take(&mut connection.replies_len))
    }

    #[inline]
    pub fn poll_read(&self, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        loop {
            match self.read_with(buffer.initialize_unfilled(), |socket, chunk| socket.try_read(chunk)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if self.is_answering() && self.socket.poll_write_ready(cx)?.is_ready() {
                        let sent = self.connection.borrow_mut().flush(|bytes| self.socket.try_write(bytes));
                        match sent {
                            Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Poll::Ready(Err(error)),
                            _ => continue,
                        }
                    }
                    ready!(self.socket.poll_read_ready(cx))?;
                }
                result => {
                    self.clear_read_ready();
                    return Poll::Ready(result.map(|len| buffer.advance(len)));
                }
            }
        }
    }

    /// Whether a message of the handshake waits for room in the socket.
    #[inline]
    fn is_answering(&self) -> bool {
        let connection = self.connection.borrow();
        !connection.session.is_established() && !connection.out.is_empty()
    }

    pub fn poll_write<'a>(
        &self,
        cx: &mut Context<'_>,
        replies: impl Iterator<Item = &'a [u8]> + Clone,
    ) -> Poll<io::Result<usize>> {
        loop {
            match self.write_with(replies.clone(), |socket, bytes| socket.try_write(bytes)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    if !self.connection.borrow().session.is_established() {
                        return Poll::Pending;
                    }
                    ready!(self.socket.poll_write_ready(cx))?;
                }
                result => return Poll::Ready(result),
            }
        }
    }

    /// Tells the peer that the connection ends, if the socket takes that at once, and shuts both directions down.
    pub fn shut_down(&self) -> io::Result<()> {
        let socket = SockRef::from(&self.socket);
        let connection = &mut *self.connection.borrow_mut();
        connection.session.close(&mut connection.out);
        // The peer may be gone.
        let _ = connection.flush(|bytes| socket.send(bytes));
        socket.shutdown(Shutdown::Both)
    }
}
