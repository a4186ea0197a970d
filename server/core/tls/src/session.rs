//! The TLS protocol of one connection: ciphertext goes in, plaintext comes out, and the other way round.

use crate::certificate::CertificateFacts;
use crate::explain::in_words;
use crate::odd_server_names::{self, HANDSHAKE};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, EncryptError, UnbufferedStatus};
use rustls::{ClientConfig, ServerConfig};
use std::fmt;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Ciphertext that may wait for the rest of its record or message. A record has at most 16 KiB and a few bytes.
const PENDING_MAX: usize = 32 * 1024;

/// Bytes that encryption adds to a record, at most.
const RECORD_OVERHEAD: usize = 64;

/// Plaintext in a record, at most.
const RECORD_BYTES: usize = 16 * 1024;

/// Why a connection has to be closed.
#[derive(Debug)]
pub enum TlsError {
    /// The peer speaks another protocol.
    NotTls,
    /// A message is longer than any valid one.
    TooLong,
    /// There was an error before.
    Failed,
    Protocol(rustls::Error),
}

impl fmt::Display for TlsError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            TlsError::NotTls => f.write_str("it does not speak TLS"),
            TlsError::TooLong => f.write_str("its handshake is too long"),
            TlsError::Failed => f.write_str("the connection has failed"),
            TlsError::Protocol(error) => f.write_str(&in_words(error)),
        }
    }
}

impl std::error::Error for TlsError {}

impl From<rustls::Error> for TlsError {
    fn from(error: rustls::Error) -> TlsError {
        TlsError::Protocol(error)
    }
}

enum Role {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

/// One end of a connection. Between two messages, it owns no buffers.
pub struct TlsSession {
    role: Role,
    /// Ciphertext that was received and not decrypted.
    pending: Vec<u8>,
    /// Whether `pending` has complete records.
    has_records: bool,
    /// Plaintext that the caller has not taken, and how much of it was.
    plain: Vec<u8>,
    taken: usize,
    has_received: bool,
    is_established: bool,
    is_closed: bool,
    /// Whether there was an error. rustls must not be called again then.
    has_failed: bool,
}

impl fmt::Debug for TlsSession {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TlsSession").field("is_established", &self.is_established).finish_non_exhaustive()
    }
}

/// Where a session puts plaintext: into the caller's buffer, and what does not fit into its own.
struct Plaintext<'a> {
    room: &'a mut [u8],
    filled: usize,
    rest: &'a mut Vec<u8>,
}

impl Plaintext<'_> {
    fn push(&mut self, bytes: &[u8]) {
        let room = if self.rest.is_empty() { &mut self.room[self.filled..] } else { &mut [] };
        let fitting = room.len().min(bytes.len());
        room[..fitting].copy_from_slice(&bytes[..fitting]);
        self.filled += fitting;
        self.rest.extend_from_slice(&bytes[fitting..]);
    }

    fn is_full(&self) -> bool {
        !self.rest.is_empty() || self.filled == self.room.len() && self.filled > 0
    }
}

/// The data to send once the handshake allows it.
#[derive(Clone, Copy)]
enum Output<'a> {
    Nothing,
    Plaintext(&'a [u8]),
    /// The `close_notify` alert.
    Close,
}

/// The state after a step.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SessionState {
    /// There is more to process.
    Continue,
    /// The handshake needs more ciphertext.
    Handshaking,
    /// Everything is processed, and the output is written.
    Established,
    /// The peer has ended the connection.
    Closed,
}

impl Role {
    /// Processes ciphertext up to the next state. Returns the number of bytes consumed.
    fn step(
        &mut self,
        ciphertext: &mut [u8],
        plaintext: &mut Plaintext<'_>,
        out: &mut Vec<u8>,
        output: Output<'_>,
    ) -> Result<(usize, SessionState), rustls::Error> {
        match self {
            Role::Server(connection) => handle(connection.process_tls_records(ciphertext), plaintext, out, output),
            Role::Client(connection) => handle(connection.process_tls_records(ciphertext), plaintext, out, output),
        }
    }

    /// Adds the alert that explains the last error to the peer. rustls returns it before it looks at the ciphertext, which
    /// it must not process after an error.
    fn take_alert(&mut self, ciphertext: &mut [u8], out: &mut Vec<u8>) {
        let mut plaintext = Plaintext { room: &mut [], filled: 0, rest: &mut Vec::new() };
        // Without an alert, the peer only sees that the connection ends.
        let _ = self.step(ciphertext, &mut plaintext, out, Output::Nothing);
    }
}

fn handle<Data>(
    UnbufferedStatus { mut discard, state, .. }: UnbufferedStatus<'_, '_, Data>,
    plaintext: &mut Plaintext<'_>,
    out: &mut Vec<u8>,
    output: Output<'_>,
) -> Result<(usize, SessionState), rustls::Error> {
    let step = match state? {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                discard += record.discard;
                plaintext.push(record.payload);
            }
            SessionState::Continue
        }
        ConnectionState::EncodeTlsData(mut message) => {
            append(out, 0, |room| match message.encode(room) {
                Err(EncodeError::InsufficientSize(size)) => Err(Some(size.required_size)),
                Err(EncodeError::AlreadyEncoded) => Err(None),
                Ok(len) => Ok(len),
            })?;
            SessionState::Continue
        }
        // The caller sends `out` before anything else.
        ConnectionState::TransmitTlsData(message) => {
            message.done();
            SessionState::Continue
        }
        ConnectionState::WriteTraffic(mut traffic) => {
            match output {
                Output::Nothing => {}
                Output::Plaintext(bytes) => {
                    for part in bytes.chunks(RECORD_BYTES) {
                        append(out, part.len() + RECORD_OVERHEAD, |room| traffic.encrypt(part, room).map_err(missing))?;
                    }
                }
                Output::Close => {
                    append(out, RECORD_OVERHEAD, |room| traffic.queue_close_notify(room).map_err(missing))?
                }
            }
            SessionState::Established
        }
        ConnectionState::BlockedHandshake => SessionState::Handshaking,
        ConnectionState::PeerClosed | ConnectionState::Closed => SessionState::Closed,
        // The configuration allows no data before the handshake.
        _ => return Err(rustls::Error::General("the connection is in an unknown state".to_owned())),
    };
    Ok((discard, step))
}

fn missing(error: EncryptError) -> Option<usize> {
    match error {
        EncryptError::InsufficientSize(size) => Some(size.required_size),
        EncryptError::EncryptExhausted => None,
    }
}

/// Lets a function append to a buffer. It gets `len` bytes, or as many as it then asks for.
fn append(
    out: &mut Vec<u8>,
    len: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, Option<usize>>,
) -> Result<(), rustls::Error> {
    let start = out.len();
    out.resize(start + len, 0);
    let mut written = write(&mut out[start..]);
    if let Err(Some(needed)) = written {
        out.resize(start + needed, 0);
        written = write(&mut out[start..]);
    }
    out.truncate(start + written.unwrap_or(0));
    written.map(drop).map_err(|_| rustls::Error::EncryptError)
}

/// The name to ask a host for. The verifier of nodes ignores it, so a host that is not a valid name gets none.
pub(crate) fn server_name(host: &str) -> ServerName<'static> {
    ServerName::try_from(host.to_owned()).unwrap_or(ServerName::from(Ipv4Addr::UNSPECIFIED))
}

/// Whether a certificate can be checked against this text: a host name, or an IP address without brackets.
pub fn is_host(text: &str) -> bool {
    ServerName::try_from(text).is_ok()
}

impl TlsSession {
    /// The side that accepted the connection.
    ///
    /// # Errors
    ///
    /// [`TlsError::Protocol`] if the system has no randomness.
    pub fn accept(config: Arc<ServerConfig>) -> Result<TlsSession, TlsError> {
        Ok(TlsSession::new(Role::Server(UnbufferedServerConnection::new(config)?)))
    }

    /// The side that opened the connection to a host.
    ///
    /// # Errors
    ///
    /// [`TlsError::Protocol`] if the system has no randomness.
    pub fn connect(config: Arc<ClientConfig>, host: &str) -> Result<TlsSession, TlsError> {
        Ok(TlsSession::new(Role::Client(UnbufferedClientConnection::new(config, server_name(host))?)))
    }

    fn new(role: Role) -> TlsSession {
        TlsSession {
            role,
            pending: Vec::new(),
            has_records: false,
            plain: Vec::new(),
            taken: 0,
            has_received: false,
            is_established: false,
            is_closed: false,
            has_failed: false,
        }
    }

    /// Whether the handshake is complete.
    pub fn is_established(&self) -> bool {
        self.is_established
    }

    /// Whether the peer has ended the connection, and all its plaintext was taken.
    pub fn is_closed(&self) -> bool {
        self.is_closed && self.plain.is_empty()
    }

    /// Whether there is plaintext to take without new ciphertext.
    pub fn has_plaintext(&self) -> bool {
        !self.plain.is_empty() || self.has_records || self.is_closed
    }

    /// Whether ciphertext that was received earlier comes before new one.
    pub fn has_records(&self) -> bool {
        self.has_records
    }

    /// The certificate of the peer. `None` before the handshake, or if it has none.
    pub fn peer_certificate(&self) -> Option<CertificateFacts> {
        let certificates = match &self.role {
            Role::Server(connection) => connection.peer_certificates(),
            Role::Client(connection) => connection.peer_certificates(),
        };
        CertificateFacts::read(certificates?.first()?)
    }

    /// The ciphertext that has to precede the next one: see [`TlsSession::receive`].
    pub fn pending(&self) -> &[u8] {
        &self.pending
    }

    /// Moves plaintext that did not fit earlier into a buffer. Returns its length.
    pub fn take_plaintext(&mut self, room: &mut [u8]) -> usize {
        let rest = &self.plain[self.taken..];
        let len = rest.len().min(room.len());
        room[..len].copy_from_slice(&rest[..len]);
        self.taken += len;
        if self.taken == self.plain.len() {
            (self.plain, self.taken) = (Vec::new(), 0);
        }
        len
    }

    /// Processes ciphertext, which begins with [`TlsSession::pending`], and decrypts it in place. Returns how many bytes
    /// of plaintext are in `room`. Messages for the peer are added to `out`.
    ///
    /// # Errors
    ///
    /// [`TlsError`]. `out` then ends with an alert for the peer.
    pub fn receive(&mut self, ciphertext: &mut [u8], room: &mut [u8], out: &mut Vec<u8>) -> Result<usize, TlsError> {
        if self.has_failed {
            return Err(TlsError::Failed);
        }
        if !self.has_received && !ciphertext.is_empty() {
            self.has_received = true;
            if ciphertext[0] != HANDSHAKE && matches!(self.role, Role::Server(_)) {
                self.has_failed = true;
                return Err(TlsError::NotTls);
            }
        }
        if !self.is_established && matches!(self.role, Role::Server(_)) {
            odd_server_names::hide(ciphertext);
        }
        self.pending.clear();
        let mut plaintext = Plaintext { room, filled: 0, rest: &mut self.plain };
        let mut start = 0;
        loop {
            let step = match self.role.step(&mut ciphertext[start..], &mut plaintext, out, Output::Nothing) {
                Ok((done, step)) => {
                    start += done;
                    step
                }
                Err(error) => {
                    self.has_failed = true;
                    self.role.take_alert(&mut ciphertext[start..], out);
                    return Err(error.into());
                }
            };
            self.has_records = step == SessionState::Continue && start < ciphertext.len();
            match step {
                SessionState::Continue if !(plaintext.is_full() && self.has_records) => continue,
                SessionState::Established => self.is_established = true,
                SessionState::Closed => self.is_closed = true,
                SessionState::Continue | SessionState::Handshaking => {}
            }
            break;
        }
        let filled = plaintext.filled;
        // The loop ends early if the last message of the handshake comes with much plaintext.
        self.is_established |= filled > 0 || !self.plain.is_empty();
        if start < ciphertext.len() {
            self.pending.extend_from_slice(&ciphertext[start..]);
        } else if self.pending.capacity() > 0 {
            self.pending = Vec::new();
        }
        if self.pending.len() > PENDING_MAX && !self.has_records {
            self.has_failed = true;
            return Err(TlsError::TooLong);
        }
        Ok(filled)
    }

    /// Encrypts plaintext for the peer.
    ///
    /// # Errors
    ///
    /// [`TlsError::Protocol`], also before the handshake is complete.
    pub fn encrypt(&mut self, plaintext: &[u8], out: &mut Vec<u8>) -> Result<(), TlsError> {
        self.write(out, Output::Plaintext(plaintext))
    }

    /// Tells the peer that nothing more follows. Does nothing during the handshake.
    pub fn close(&mut self, out: &mut Vec<u8>) {
        if self.is_established {
            // The connection ends anyway.
            let _ = self.write(out, Output::Close);
        }
    }

    fn write(&mut self, out: &mut Vec<u8>, output: Output<'_>) -> Result<(), TlsError> {
        if self.has_failed {
            return Err(TlsError::Failed);
        }
        // rustls first processes what was received.
        let mut pending = std::mem::take(&mut self.pending);
        let mut plaintext = Plaintext { room: &mut [], filled: 0, rest: &mut self.plain };
        let mut start = 0;
        let written = loop {
            match self.role.step(&mut pending[start..], &mut plaintext, out, output) {
                Ok((done, step)) => {
                    start += done;
                    match step {
                        SessionState::Continue => {}
                        SessionState::Established => break Ok(()),
                        SessionState::Handshaking => break Err(rustls::Error::HandshakeNotComplete),
                        // The second report means that this side has closed as well.
                        SessionState::Closed if self.is_closed => break Err(rustls::Error::EncryptError),
                        SessionState::Closed => self.is_closed = true,
                    }
                }
                Err(error) => break Err(error),
            }
        };
        self.has_failed = written.as_ref().is_err_and(|error| *error != rustls::Error::HandshakeNotComplete);
        self.has_records = false;
        if start < pending.len() {
            pending.drain(..start);
            self.pending = pending;
        }
        Ok(written?)
    }
}

#[cfg(test)]
mod tests;
