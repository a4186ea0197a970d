//! Finding the end of a frame incrementally, within limits.
//!
//! The scan checks only lengths and line ends. It remembers its position, so a frame that arrives in many pieces takes
//! a single pass. It rejects excessive lengths and depths as soon as they are announced, so a peer cannot make the
//! buffer grow for a frame that would be rejected anyway.

use std::fmt;

/// Limits for a frame. Each is inclusive.
///
/// ```
/// use larder_wire::resp::{Limits, Scan};
///
/// let mut scan = Scan::new(Limits { bulk_bytes_max: 1000, ..Limits::DEFAULT });
/// assert!(scan.advance(b"$1001\r\n").is_err(), "the limit applies before the rest arrives");
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The nesting depth of arrays, maps, sets, pushes and attributes.
    pub depth_max: usize,
    /// The number of values in a frame, at all depths.
    pub elements_max: u64,
    /// The length of a bulk string in bytes.
    pub bulk_bytes_max: u64,
    /// The length of a line in bytes: a status, an error, a number, or a length.
    pub line_bytes_max: usize,
    /// The total size of a frame in bytes.
    pub frame_bytes_max: usize,
}

impl Limits {
    /// The default limits: strings up to 512 MiB, like the maximum of Redis, and frames that can hold two of them. The
    /// depth suffices for every document and script reply of a Larder node.
    pub const DEFAULT: Self = Self {
        depth_max: 1024,
        elements_max: 1 << 26,
        bulk_bytes_max: 512 << 20,
        line_bytes_max: 512 << 20,
        frame_bytes_max: (1 << 30) + (1 << 20),
    };

    /// No limits, for passing on the replies of a trusted server without decoding them.
    pub const NONE: Self = Self {
        depth_max: usize::MAX,
        elements_max: u64::MAX,
        bulk_bytes_max: u64::MAX,
        line_bytes_max: usize::MAX,
        frame_bytes_max: isize::MAX as usize,
    };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

const _: () = assert!(Limits::DEFAULT.bulk_bytes_max < Limits::DEFAULT.frame_bytes_max as u64);

/// Invalid RESP, or a frame that exceeds the limits.
///
/// ```
/// use larder_wire::resp::{Limits, Malformed, Scan};
///
/// let result = Scan::new(Limits::DEFAULT).advance(b"HTTP/1.1 400 Bad Request\r\n");
/// assert_eq!(result, Err(Malformed::Type(b'H')));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The first byte of a value is not a known type.
    Type(u8),
    /// A length is not a decimal number, or is not valid for its type.
    Length(String),
    /// A line does not end with a carriage return and a line feed.
    LineEnd,
    /// A string is not followed by a carriage return and a line feed.
    BulkEnd,
    /// A value, such as a number, is invalid.
    Value(String),
    /// A request is not an array of strings.
    Request,
    /// One of the [`Limits`] is exceeded.
    TooLarge {
        /// The name of the limit.
        what: &'static str,
        /// The limit.
        max: u64,
    },
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Type(byte) => write!(f, "no RESP type starts with '{}'", byte.escape_ascii()),
            Self::Length(text) => write!(f, "'{text}' is not a length"),
            Self::LineEnd => f.write_str("a line does not end with CR LF"),
            Self::BulkEnd => f.write_str("a string is not followed by CR LF"),
            Self::Value(reason) => write!(f, "a value cannot be read: {reason}"),
            Self::Request => f.write_str("a request must be an array of strings"),
            Self::TooLarge { what, max } => write!(f, "more than {max} {what}"),
        }
    }
}

impl std::error::Error for Malformed {}

/// An incremental scan of a frame.
///
/// ```
/// use larder_wire::resp::{Limits, Scan};
///
/// let mut scan = Scan::new(Limits::DEFAULT);
/// assert_eq!(scan.advance(b"$5\r\nhel"), Ok(None));
/// assert_eq!(scan.advance(b"$5\r\nhello\r\n+OK"), Ok(Some(11)));
/// scan.restart();
/// assert_eq!(scan.advance(b"+OK\r\n"), Ok(Some(5)));
/// ```
#[derive(Debug)]
pub struct Scan {
    limits: Limits,
    /// The start of the next element.
    at: usize,
    /// The number of bytes from `at` on that contain no line end.
    searched: usize,
    /// For each open aggregate, the number of missing elements. Never empty while a frame is incomplete.
    open: Vec<u64>,
    /// The number of elements announced so far.
    elements: u64,
}

impl Scan {
    /// Starts at the beginning of a frame.
    pub fn new(limits: Limits) -> Self {
        Self { limits, at: 0, searched: 0, open: vec![1], elements: 0 }
    }

    /// Continues the scan. `bytes` must start with the frame, and may only grow between calls.
    ///
    /// Returns the length of the frame when it is complete. The next call starts a new frame.
    ///
    /// # Errors
    ///
    /// If the bytes are not valid RESP, or exceed the limits.
    pub fn advance(&mut self, bytes: &[u8]) -> Result<Option<usize>, Malformed> {
        while !self.open.is_empty() {
            if !self.element(bytes)? {
                return self.check_frame(bytes.len()).map(|()| None);
            }
            self.close_complete();
        }
        let len = self.at;
        self.check_frame(len)?;
        self.restart();
        Ok(Some(len))
    }

    /// Abandons the current frame. The next call starts a new one.
    pub fn restart(&mut self) {
        self.at = 0;
        self.searched = 0;
        self.elements = 0;
        self.open.clear();
        self.open.push(1);
    }

    /// Scans one element, or the first line of an aggregate. Returns `false` if it is incomplete.
    fn element(&mut self, bytes: &[u8]) -> Result<bool, Malformed> {
        let Some(line_len) = self.line_len(&bytes[self.at..])? else {
            return Ok(false);
        };
        let line = &bytes[self.at..self.at + line_len];
        let next = self.at + line_len + 2;
        let Some((&kind, rest)) = line.split_first() else {
            return Err(Malformed::Type(b'\r'));
        };
        match Shape::of(kind)? {
            Shape::Line => self.pass(next),
            Shape::Text => match length(rest)? {
                None if kind == b'$' => self.pass(next),
                None => return Err(not_a_length(rest)),
                Some(len) => return self.text(bytes, next, len),
            },
            Shape::Aggregate { per_item, extra } => match length(rest)? {
                None if kind == b'*' => self.pass(next),
                None => return Err(not_a_length(rest)),
                Some(items) => {
                    self.pass(next);
                    self.enter(items, per_item, extra)?;
                }
            },
        }
        Ok(true)
    }

    /// The length of the current line without its end, or `None` if the end is missing.
    fn line_len(&mut self, bytes: &[u8]) -> Result<Option<usize>, Malformed> {
        let found = bytes[self.searched..].iter().position(|&byte| byte == b'\r');
        let len = found.map_or(bytes.len(), |offset| self.searched + offset);
        if len > self.limits.line_bytes_max {
            return Err(Malformed::TooLarge { what: "bytes in a line", max: self.limits.line_bytes_max as u64 });
        }
        self.searched = len;
        match bytes.get(len + 1) {
            Some(b'\n') => Ok(Some(len)),
            Some(_) => Err(Malformed::LineEnd),
            None => Ok(None),
        }
    }

    /// Scans a string of `len` bytes at `start`. Returns `false` if it is incomplete.
    fn text(&mut self, bytes: &[u8], start: usize, len: u64) -> Result<bool, Malformed> {
        if len > self.limits.bulk_bytes_max {
            return Err(Malformed::TooLarge { what: "bytes in a string", max: self.limits.bulk_bytes_max });
        }
        let end = usize::try_from(len).ok().and_then(|len| start.checked_add(len)).ok_or(Malformed::BulkEnd)?;
        self.check_frame(end)?;
        match bytes.get(end..end + 2) {
            Some(b"\r\n") => self.pass(end + 2),
            Some(_) => return Err(Malformed::BulkEnd),
            None => return Ok(false),
        }
        Ok(true)
    }

    /// Records that an element ended before `next`.
    fn pass(&mut self, next: usize) {
        self.at = next;
        self.searched = 0;
        if let Some(remaining) = self.open.last_mut() {
            *remaining -= 1;
        }
    }

    /// Opens an aggregate.
    fn enter(&mut self, items: u64, per_item: u64, extra: u64) -> Result<(), Malformed> {
        let limits = self.limits;
        if self.open.len() > limits.depth_max {
            return Err(Malformed::TooLarge { what: "levels of nesting", max: limits.depth_max as u64 });
        }
        let elements = items.saturating_mul(per_item).saturating_add(extra);
        self.elements = self.elements.saturating_add(elements);
        if self.elements > limits.elements_max {
            return Err(Malformed::TooLarge { what: "elements in a frame", max: limits.elements_max });
        }
        self.open.push(elements);
        Ok(())
    }

    /// Closes all aggregates that are complete.
    fn close_complete(&mut self) {
        while self.open.last() == Some(&0) {
            self.open.pop();
        }
    }

    fn check_frame(&self, len: usize) -> Result<(), Malformed> {
        let max = self.limits.frame_bytes_max;
        if len > max { Err(Malformed::TooLarge { what: "bytes in a frame", max: max as u64 }) } else { Ok(()) }
    }
}

/// The layout of an element on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Shape {
    /// A single line.
    Line,
    /// A line with the length, then that many bytes and a line end.
    Text,
    /// A line with a count, then `count * per_item + extra` elements.
    Aggregate { per_item: u64, extra: u64 },
}

impl Shape {
    pub(super) fn of(kind: u8) -> Result<Self, Malformed> {
        Ok(match kind {
            b'+' | b'-' | b':' | b'_' | b',' | b'#' | b'(' => Self::Line,
            b'$' | b'!' | b'=' => Self::Text,
            b'*' | b'~' | b'>' => Self::Aggregate { per_item: 1, extra: 0 },
            b'%' => Self::Aggregate { per_item: 2, extra: 0 },
            // The reply that follows the attributes counts as one more element.
            b'|' => Self::Aggregate { per_item: 2, extra: 1 },
            _ => return Err(Malformed::Type(kind)),
        })
    }
}

/// Parses a length. Returns `None` for -1, which stands for null.
///
/// As strict as servers are: no other sign, no leading zeros, no spaces. Streamed RESP3 aggregates (`?`) are rejected,
/// since no server of this family sends them.
pub(super) fn length(text: &[u8]) -> Result<Option<u64>, Malformed> {
    if text == b"-1" {
        return Ok(None);
    }
    let plain = !text.is_empty() && text.iter().all(u8::is_ascii_digit) && (text[0] != b'0' || text.len() == 1);
    let number = plain.then(|| str::from_utf8(text).ok()?.parse().ok()).flatten();
    number.map(Some).ok_or_else(|| not_a_length(text))
}

fn not_a_length(text: &[u8]) -> Malformed {
    const QUOTED_BYTES_MAX: usize = 32;
    Malformed::Length(text[..text.len().min(QUOTED_BYTES_MAX)].escape_ascii().to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scan(bytes: &[u8]) -> Result<Option<usize>, Malformed> {
        Scan::new(Limits::DEFAULT).advance(bytes)
    }

    #[test]
    fn a_frame_ends_where_its_last_element_ends() {
        for frame in [
            "+OK\r\n",
            "$-1\r\n",
            "*-1\r\n",
            "*0\r\n",
            "$0\r\n\r\n",
            "*2\r\n$1\r\na\r\n:1\r\n",
            "*2\r\n*0\r\n%1\r\n+a\r\n~0\r\n",
            "|1\r\n+ttl\r\n:3\r\n*1\r\n_\r\n",
        ] {
            assert_eq!(scan(format!("{frame}+next\r\n").as_bytes()), Ok(Some(frame.len())), "{frame:?}");
        }
    }

    #[test]
    fn every_proper_prefix_of_a_frame_is_incomplete() {
        let frame = b"*3\r\n$3\r\nfoo\r\n%1\r\n+a\r\n,1.5\r\n=7\r\ntxt:abc\r\n";
        for len in 0..frame.len() {
            assert_eq!(scan(&frame[..len]), Ok(None), "first {len} bytes");
        }
    }

    #[test]
    fn nesting_is_rejected_at_the_first_excessive_level() {
        let mut frame = b"*1\r\n".repeat(1024);
        assert_eq!(scan(&frame), Ok(None));
        frame.extend_from_slice(b"*1\r\n");
        assert_eq!(scan(&frame), Err(Malformed::TooLarge { what: "levels of nesting", max: 1024 }));
    }

    #[test]
    fn excessive_lengths_are_rejected_when_announced() {
        let max = |what, max| Err(Malformed::TooLarge { what, max });
        assert_eq!(scan(b"$536870913\r\n"), max("bytes in a string", 512 << 20));
        assert_eq!(scan(b"*4611686018427387904\r\n"), max("elements in a frame", 1 << 26));
        assert_eq!(scan(b"%9223372036854775807\r\n"), max("elements in a frame", 1 << 26));
        let mut short_lines = Scan::new(Limits { line_bytes_max: 100, ..Limits::DEFAULT });
        assert_eq!(short_lines.advance(&[b'+'; 101]), max("bytes in a line", 100));
    }

    #[test]
    fn counts_of_nested_arrays_add_up() {
        let mut scan = Scan::new(Limits { elements_max: 10, ..Limits::DEFAULT });
        let refused = Err(Malformed::TooLarge { what: "elements in a frame", max: 10 });
        assert_eq!(scan.advance(b"*4\r\n*4\r\n+a\r\n+a\r\n+a\r\n+a\r\n*3\r\n"), refused);
    }

    #[test]
    fn an_excessive_frame_is_rejected_when_announced() {
        let mut scan = Scan::new(Limits { frame_bytes_max: 20, ..Limits::DEFAULT });
        assert_eq!(scan.advance(b"*2\r\n$20\r\n"), Err(Malformed::TooLarge { what: "bytes in a frame", max: 20 }));
    }

    #[test]
    fn malformed_lengths_are_rejected() {
        for text in ["", "-2", "+1", "01", " 1", "1 ", "1a", "?", "18446744073709551616", "--1"] {
            assert_eq!(length(text.as_bytes()), Err(Malformed::Length(text.to_owned())), "{text:?}");
        }
        assert_eq!(scan(b"%-1\r\n"), Err(Malformed::Length("-1".to_owned())));
        assert_eq!(scan(b"=-1\r\n"), Err(Malformed::Length("-1".to_owned())));
    }

    #[test]
    fn line_ends_are_checked() {
        assert_eq!(scan(b"+OK\rx"), Err(Malformed::LineEnd));
        assert_eq!(scan(b"$2\r\nabXY"), Err(Malformed::BulkEnd));
        assert_eq!(scan(b"hello\r\n"), Err(Malformed::Type(b'h')));
        assert_eq!(scan(b"\r\n"), Err(Malformed::Type(b'\r')));
    }
}
