//! TLS over a stream whose reads and writes block, for tools and for threads with a single connection.

use crate::session::server_name;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, Read, Write};
use std::sync::Arc;

/// Reads and writes plaintext. Only `flush` reports that a write has failed.
pub type BlockingStream<S> = StreamOwned<ClientConnection, S>;

/// Performs the handshake of the side that has connected to a host.
///
/// # Errors
///
/// That of the stream or of the handshake. With TLS 1.3, only the first read shows that the peer has refused this
/// side's certificate.
pub fn connect<S: Read + Write>(config: Arc<ClientConfig>, host: &str, mut stream: S) -> io::Result<BlockingStream<S>> {
    let mut connection = ClientConnection::new(config, server_name(host)).map_err(io::Error::other)?;
    while connection.is_handshaking() {
        connection.complete_io(&mut stream)?;
    }
    Ok(StreamOwned::new(connection, stream))
}
