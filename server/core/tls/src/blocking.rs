//! TLS over a stream whose reads and writes block, for tools and for threads with a single connection.

use crate::explain::{in_words, io_in_words};
use crate::session::server_name;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::sync::Arc;

/// Reads and writes plaintext. Only `flush` reports that a write has failed.
#[derive(Debug)]
pub struct BlockingStream<S: Read + Write>(StreamOwned<ClientConnection, S>);

#[cfg(feature = "https")]
impl<S: Read + Write> BlockingStream<S> {
    pub(crate) fn socket(&mut self) -> &mut S {
        &mut self.0.sock
    }
}

impl<S: Read + Write> Read for BlockingStream<S> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        self.0.read(room).map_err(explained)
    }
}

impl<S: Read + Write> Write for BlockingStream<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes).map_err(explained)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush().map_err(explained)
    }
}

/// Replaces the texts of rustls.
fn explained(error: io::Error) -> io::Error {
    match io_in_words(&error) {
        Some(text) => io::Error::new(error.kind(), text),
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            io::Error::new(error.kind(), "the peer has closed the connection")
        }
        None => error,
    }
}

/// Performs the handshake of the side that has connected to a host.
///
/// # Errors
///
/// That of the stream or of the handshake. With TLS 1.3, only the first read shows that the peer has refused this
/// side's certificate.
pub fn connect<S: Read + Write>(config: Arc<ClientConfig>, host: &str, mut stream: S) -> io::Result<BlockingStream<S>> {
    let connection = ClientConnection::new(config, server_name(host));
    let mut connection = connection.map_err(|error| io::Error::other(in_words(&error)))?;
    while connection.is_handshaking() {
        connection.complete_io(&mut stream).map_err(explained)?;
    }
    Ok(BlockingStream(StreamOwned::new(connection, stream)))
}
