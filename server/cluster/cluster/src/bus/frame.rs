//! Authenticated frames. The message authentication code (MAC) also covers the number of
//! the message on its connection.
//!
//! ```text
//! length of the message: 4 bytes, big-endian | message | MAC: 16 bytes
//! ```

use crate::consensus::limits::MESSAGE_BYTES_MAX;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

/// The maximum length of a message: a Raft message and its type.
pub const FRAME_BYTES_MAX: usize = MESSAGE_BYTES_MAX + 1;

/// The length of a MAC: the first bytes of an HMAC-SHA-256 (RFC 2104).
const MAC_BYTES: usize = 16;

const LENGTH_BYTES: usize = 4;

/// The key for one direction of one connection.
pub(super) type Key = [u8; 32];

/// HMAC-SHA-256 over the parts. Each part is preceded by its length.
pub(super) fn compute_hmac(key: &[u8], parts: &[&[u8]]) -> [u8; 32] {
    let mut mac = mac(key);
    for part in parts {
        mac.update(&(part.len() as u64).to_be_bytes());
        mac.update(part);
    }
    mac.finalize().into_bytes().into()
}

/// Verifies an HMAC in constant time.
pub(super) fn verify_hmac(key: &[u8], parts: &[&[u8]], proof: &[u8; 32]) -> bool {
    let expected = compute_hmac(key, parts);
    constant_time_eq(&expected, proof)
}

fn constant_time_eq(one: &[u8], other: &[u8]) -> bool {
    one.iter().zip(other).fold(one.len() ^ other.len(), |differing, (a, b)| differing | usize::from(a ^ b)) == 0
}

fn mac(key: &[u8]) -> Hmac<Sha256> {
    Hmac::new_from_slice(key).expect("HMAC takes keys of any length")
}

fn frame_mac(key: &Key, number: u64, message: &[u8]) -> [u8; MAC_BYTES] {
    let mut mac = mac(key);
    mac.update(&number.to_be_bytes());
    mac.update(message);
    let full = mac.finalize().into_bytes();
    std::array::from_fn(|at| full[at])
}

/// Writes frames in one direction of a connection.
#[derive(Debug)]
pub struct FrameWriter {
    key: Key,
    sent: u64,
}

impl FrameWriter {
    pub(super) fn new(key: Key) -> FrameWriter {
        FrameWriter { key, sent: 0 }
    }

    /// Appends a message as a frame.
    ///
    /// # Panics
    ///
    /// If it is longer than [`FRAME_BYTES_MAX`].
    pub fn push(&mut self, out: &mut Vec<u8>, message: &[u8]) {
        assert!(message.len() <= FRAME_BYTES_MAX, "the encoders limit the length of messages");
        out.extend_from_slice(&(message.len() as u32).to_be_bytes());
        out.extend_from_slice(message);
        out.extend_from_slice(&frame_mac(&self.key, self.sent, message));
        self.sent += 1;
    }
}

/// Why a received frame is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame announces a message of this many bytes.
    #[error("it announced a message of {0} bytes; the maximum is {FRAME_BYTES_MAX}")]
    TooLong(u32),
    /// The MAC does not match: a message was changed, added, removed or repeated in transit.
    #[error("a message was changed in transit")]
    BadMac,
}

/// Reads frames from one direction of a connection.
#[derive(Debug)]
pub struct FrameReader {
    key: Key,
    received: u64,
    buffer: Vec<u8>,
    /// The number of bytes in the buffer that have been consumed.
    consumed: usize,
}

impl FrameReader {
    pub(super) fn new(key: Key, rest: Vec<u8>) -> FrameReader {
        FrameReader { key, received: 0, buffer: rest, consumed: 0 }
    }

    /// Adds received bytes.
    pub fn feed(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.consumed));
        self.buffer.extend_from_slice(bytes);
    }

    /// Returns the next complete message; `None` if more bytes are needed.
    ///
    /// # Errors
    ///
    /// [`FrameError`]. The connection must be closed.
    pub fn next_message(&mut self) -> Result<Option<&[u8]>, FrameError> {
        let waiting = &self.buffer[self.consumed..];
        let Some((length, rest)) = waiting.split_first_chunk::<LENGTH_BYTES>() else { return Ok(None) };
        let announced = u32::from_be_bytes(*length);
        let length = announced as usize;
        if length > FRAME_BYTES_MAX {
            return Err(FrameError::TooLong(announced));
        }
        let Some((message, rest)) = rest.split_at_checked(length) else { return Ok(None) };
        let Some(found) = rest.first_chunk::<MAC_BYTES>() else { return Ok(None) };
        let expected = frame_mac(&self.key, self.received, message);
        if !constant_time_eq(&expected, found) {
            return Err(FrameError::BadMac);
        }
        self.received += 1;
        let start = self.consumed + LENGTH_BYTES;
        self.consumed = start + length + MAC_BYTES;
        Ok(Some(&self.buffer[start..start + length]))
    }
}
