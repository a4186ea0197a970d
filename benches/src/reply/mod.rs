//! Counts replies in a byte stream, split at any position, without storing or fully parsing them.

mod memcache;
mod resp;

pub use memcache::MemcacheScanner;
pub use resp::RespScanner;
use std::fmt;

/// A server's wire protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protocol {
    /// Redis's protocol, version 2.
    Resp,
    /// memcached's text protocol.
    Memcache,
}

/// The counts so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplyTally {
    /// Complete replies, including errors.
    pub replies: u64,
    /// Values that were found. A read of several keys may have many.
    pub hits: u64,
    /// Values that were not found.
    pub misses: u64,
    /// Error replies, including errors inside a reply.
    pub errors: u64,
    /// The text of the first error, truncated to [`ERROR_TEXT_MAX`] bytes.
    pub first_error: Option<String>,
}

/// Maximum length of the stored error text.
pub const ERROR_TEXT_MAX: usize = 200;

impl ReplyTally {
    fn error(&mut self, text: &[u8]) {
        self.errors += 1;
        if self.first_error.is_none() {
            let kept = &text[..text.len().min(ERROR_TEXT_MAX)];
            self.first_error = Some(String::from_utf8_lossy(kept).trim_end().to_owned());
        }
    }

    /// Adds other counts. The first error of `self` is kept.
    pub fn merge(&mut self, other: Self) {
        self.replies += other.replies;
        self.hits += other.hits;
        self.misses += other.misses;
        self.errors += other.errors;
        self.first_error = self.first_error.take().or(other.first_error);
    }
}

/// Bytes that violate the protocol.
#[derive(Debug, PartialEq, Eq)]
pub enum MalformedReply {
    /// No reply starts with this byte.
    Kind(u8),
    /// A length is not a number, or far too large.
    Length,
    /// A line that does not exist in memcached's protocol.
    Line(String),
}

impl fmt::Display for MalformedReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kind(byte) => write!(f, "a reply starts with {:?}, which is none of + - : $ *", char::from(*byte)),
            Self::Length => write!(f, "a reply has a length that is not a number of at most 2^40"),
            Self::Line(text) => write!(f, "the line {text:?} is not a reply in memcached's text protocol"),
        }
    }
}

/// The reply scanner of a connection.
pub enum Scanner {
    Resp(RespScanner),
    Memcache(MemcacheScanner),
}

impl Scanner {
    /// Creates a scanner. `keys_per_read` is the number of keys in a read command, because memcached omits
    /// missing keys. `replies_per_request` is the number of Redis replies that count as one.
    pub fn new(protocol: Protocol, keys_per_read: u64, replies_per_request: u64) -> Self {
        match protocol {
            Protocol::Resp => Self::Resp(RespScanner::new(replies_per_request)),
            Protocol::Memcache => Self::Memcache(MemcacheScanner::new(keys_per_read)),
        }
    }

    /// Counts the replies that `bytes` complete.
    ///
    /// # Errors
    ///
    /// [`MalformedReply`] if the bytes violate the protocol. The connection cannot be used afterwards.
    pub fn feed(&mut self, bytes: &[u8], tally: &mut ReplyTally) -> Result<(), MalformedReply> {
        match self {
            Self::Resp(scanner) => scanner.feed(bytes, tally),
            Self::Memcache(scanner) => scanner.feed(bytes, tally),
        }
    }
}

/// Larger lengths are treated as malformed.
const LENGTH_MAX: u64 = 1 << 40;

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that the counts do not depend on how the bytes are split: not at all, into single bytes, or once
    /// at each position.
    pub(super) fn check_every_split(protocol: Protocol, keys_per_read: u64, bytes: &[u8], expected: &ReplyTally) {
        for pieces in splits(bytes) {
            let mut scanner = Scanner::new(protocol, keys_per_read, 1);
            let mut tally = ReplyTally::default();
            for piece in &pieces {
                scanner.feed(piece, &mut tally).expect("the bytes are valid");
            }
            assert_eq!(&tally, expected, "split as {:?}", pieces.iter().map(|p| p.len()).collect::<Vec<_>>());
        }
    }

    fn splits(bytes: &[u8]) -> Vec<Vec<&[u8]>> {
        let mut all = vec![vec![bytes], bytes.chunks(1).collect(), bytes.chunks(3).collect()];
        all.extend((0..bytes.len()).map(|at| vec![&bytes[..at], &bytes[at..]]));
        all
    }

    #[test]
    fn the_first_error_text_is_kept_and_truncated() {
        let mut tally = ReplyTally::default();
        tally.error(&[b'x'; 1000]);
        tally.error(b"second");
        assert_eq!(tally.errors, 2);
        assert_eq!(tally.first_error.unwrap().len(), ERROR_TEXT_MAX);
    }
}
