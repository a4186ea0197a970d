//! Stores the keys that will expire, in batches over one connection.

use super::ExpireArgs;
use crate::error::BenchError;
use crate::os;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};

/// Keys per batch.
const BATCH: u64 = 1_000;

const REPLY: &[u8] = b"+OK\r\n";

/// Stores the keys. Their expiry times start at `first_ms` (since 1970) and are spread evenly, independent of
/// the order of the keys.
///
/// # Errors
///
/// [`BenchError::Server`] if a key is rejected. [`BenchError::Io`] if the connection breaks.
pub fn store(address: SocketAddr, options: &ExpireArgs, first_ms: u64) -> Result<(), BenchError> {
    let io_error = || BenchError::io("cannot store keys");
    let mut socket = TcpStream::connect(address).map_err(io_error())?;
    let value = "v".repeat(options.value_length);
    let spread_ms = (options.spread.as_millis() as u64).max(1);
    // A hash tag puts all keys into one slot.
    let prefix = if options.one_slot { "{k}" } else { "k00" };
    let mut replies = Vec::new();
    for from in (0..options.keys).step_by(BATCH as usize) {
        let numbers = from..(from + BATCH).min(options.keys);
        let mut requests = Vec::with_capacity(BATCH as usize * (options.value_length + 100));
        for number in numbers.clone() {
            let due = first_ms + number % spread_ms;
            // All servers support SET, unlike MSET with an expiry or scripts.
            let request = format!(
                "*5\r\n$3\r\nSET\r\n$16\r\n{prefix}{number:013}\r\n${}\r\n{value}\r\n$4\r\nPXAT\r\n$13\r\n{due:013}\r\n",
                value.len()
            );
            requests.extend_from_slice(request.as_bytes());
        }
        socket.write_all(&requests).map_err(io_error())?;
        replies.resize(REPLY.len() * (numbers.end - numbers.start) as usize, 0);
        socket.read_exact(&mut replies).map_err(io_error())?;
        if replies.chunks(REPLY.len()).any(|reply| reply != REPLY) {
            return Err(BenchError::Server(format!("a key was rejected: {}", String::from_utf8_lossy(&replies[..60]))));
        }
        if os::interrupted() {
            return Err(BenchError::Interrupted);
        }
    }
    Ok(())
}
