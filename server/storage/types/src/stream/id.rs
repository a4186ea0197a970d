//! Entry IDs: a time in milliseconds and a sequence number. They define the order of a stream.

use larder_base::number::{Digits, parse_i64};
use std::fmt;

/// The longest text of an ID that is parsed. Longer ones are rejected, as in Redis.
const TEXT_READ_MAX: usize = 127;

/// An entry ID. IDs increase along the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// Milliseconds since 1970, or any other number that the client chooses.
    pub ms: u64,
    pub seq: u64,
}

/// The text is not an ID, or not one of the forms that are allowed in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid stream ID specified as stream command argument")]
pub struct InvalidId;

impl StreamId {
    /// The ID `-`. No entry has it.
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };

    /// The ID `+`. Nothing can be added after it.
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };

    pub const fn new(ms: u64, seq: u64) -> Self {
        Self { ms, seq }
    }

    /// The next larger ID. `None` for [`StreamId::MAX`].
    pub fn next(self) -> Option<Self> {
        match self.seq.checked_add(1) {
            Some(seq) => Some(Self { ms: self.ms, seq }),
            None => Some(Self { ms: self.ms.checked_add(1)?, seq: 0 }),
        }
    }

    /// The next smaller ID. `None` for [`StreamId::MIN`].
    pub fn previous(self) -> Option<Self> {
        match self.seq.checked_sub(1) {
            Some(seq) => Some(Self { ms: self.ms, seq }),
            None => Some(Self { ms: self.ms.checked_sub(1)?, seq: u64::MAX }),
        }
    }

    /// Parses `ms-seq`, or `ms` alone, which means `ms-missing_seq`.
    ///
    /// # Errors
    ///
    /// [`InvalidId`], also for `-` and `+`.
    pub fn parse(text: &[u8], missing_seq: u64) -> Result<Self, InvalidId> {
        match IdParts::split(text)? {
            IdParts { ms, seq: None } => Ok(Self { ms, seq: missing_seq }),
            IdParts { ms, seq: Some(seq) } => Ok(Self { ms, seq: parse_u64(seq).ok_or(InvalidId)? }),
        }
    }

    /// As [`StreamId::parse`], but `-` and `+` are the smallest and the largest ID.
    ///
    /// # Errors
    ///
    /// [`InvalidId`]
    pub fn parse_or_edge(text: &[u8], missing_seq: u64) -> Result<Self, InvalidId> {
        match c_text(text) {
            b"-" => Ok(Self::MIN),
            b"+" => Ok(Self::MAX),
            _ => Self::parse(text, missing_seq),
        }
    }

    /// Appends `ms-seq`.
    pub fn push_to(self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.text().as_bytes());
    }

    /// The text `ms-seq` in a buffer on the stack.
    pub fn text(self) -> IdText {
        let mut text = IdText { bytes: [0; IdText::LENGTH_MAX], length: 0 };
        let mut digits = Digits::new();
        text.push(digits.format(self.ms).as_bytes());
        text.push(b"-");
        text.push(digits.format(self.seq).as_bytes());
        text
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}

/// The text of an ID.
pub struct IdText {
    bytes: [u8; Self::LENGTH_MAX],
    length: usize,
}

impl IdText {
    /// Two numbers of up to twenty digits and a `-`.
    pub const LENGTH_MAX: usize = 41;

    pub fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }

    fn push(&mut self, part: &[u8]) {
        self.bytes[self.length..self.length + part.len()].copy_from_slice(part);
        self.length += part.len();
    }
}

/// The ID that a client requests for a new entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewId {
    /// `*`: the current time, or the successor of the last ID if the time is not later.
    Auto,
    /// `ms-*`: the next free sequence number in this millisecond.
    AutoSeq(u64),
    /// `ms-seq`, or `ms`, which means `ms-0`.
    Given(StreamId),
}

impl NewId {
    /// Parses the ID of XADD.
    ///
    /// # Errors
    ///
    /// [`InvalidId`]
    pub fn parse(text: &[u8]) -> Result<Self, InvalidId> {
        if text == b"*" {
            return Ok(Self::Auto);
        }
        match IdParts::split(text)? {
            IdParts { ms, seq: Some(b"*") } => Ok(Self::AutoSeq(ms)),
            _ => StreamId::parse(text, 0).map(Self::Given),
        }
    }
}

/// A bound of a range: an ID, `-` or `+`. A `(` before an ID makes it exclusive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdBound {
    Included(StreamId),
    Excluded(StreamId),
}

impl IdBound {
    /// Parses a bound. `missing_seq` completes an ID without a sequence number: 0 for the start of a range, `u64::MAX`
    /// for its end.
    ///
    /// # Errors
    ///
    /// [`InvalidId`], also for `(-` and `(+`.
    pub fn parse(text: &[u8], missing_seq: u64) -> Result<Self, InvalidId> {
        match text {
            [b'(', id @ ..] if !id.is_empty() => StreamId::parse(id, missing_seq).map(Self::Excluded),
            _ => StreamId::parse_or_edge(text, missing_seq).map(Self::Included),
        }
    }

    /// The first ID in the range, if this is its start. `None` if it excludes the largest ID.
    pub fn first(self) -> Option<StreamId> {
        match self {
            Self::Included(id) => Some(id),
            Self::Excluded(id) => id.next(),
        }
    }

    /// The last ID in the range, if this is its end. `None` if it excludes the smallest ID.
    pub fn last(self) -> Option<StreamId> {
        match self {
            Self::Included(id) => Some(id),
            Self::Excluded(id) => id.previous(),
        }
    }
}

/// An ID, split at its first `-`.
struct IdParts<'a> {
    ms: u64,
    seq: Option<&'a [u8]>,
}

impl<'a> IdParts<'a> {
    fn split(text: &'a [u8]) -> Result<Self, InvalidId> {
        if text.len() > TEXT_READ_MAX {
            return Err(InvalidId);
        }
        let text = c_text(text);
        let (ms, seq) = match text.iter().position(|&byte| byte == b'-') {
            Some(dash) => (&text[..dash], Some(&text[dash + 1..])),
            None => (text, None),
        };
        Ok(Self { ms: parse_u64(ms).ok_or(InvalidId)?, seq })
    }
}

/// The text as a C string: everything before the first NUL.
fn c_text(text: &[u8]) -> &[u8] {
    text.split(|&byte| byte == 0).next().unwrap_or_default()
}

/// Parses half of an ID as Redis does.
///
/// Redis first tries a canonical integer that is not negative, then C's `strtoull`. The latter accepts leading blanks,
/// a sign and leading zeros, and wraps negative numbers such as `-07`.
fn parse_u64(text: &[u8]) -> Option<u64> {
    if let Some(value) = parse_i64(text) {
        return u64::try_from(value).ok();
    }
    let text = &text[text.iter().take_while(|byte| matches!(byte, b' ' | b'\t'..=b'\r')).count()..];
    let (negative, digits) = match text {
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    if digits.is_empty() {
        return None;
    }
    let mut value = 0u64;
    for &digit in digits {
        if !digit.is_ascii_digit() {
            return None;
        }
        value = value.checked_mul(10)?.checked_add(u64::from(digit - b'0'))?;
    }
    Some(if negative { value.wrapping_neg() } else { value })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_read_as_redis_reads_them() {
        let cases: &[(&str, Result<NewId, InvalidId>)] = &[
            ("*", Ok(NewId::Auto)),
            ("7-*", Ok(NewId::AutoSeq(7))),
            ("5", Ok(NewId::Given(StreamId::new(5, 0)))),
            ("5-3", Ok(NewId::Given(StreamId::new(5, 3)))),
            (" 5", Ok(NewId::Given(StreamId::new(5, 0)))),
            ("+5", Ok(NewId::Given(StreamId::new(5, 0)))),
            ("5-+3", Ok(NewId::Given(StreamId::new(5, 3)))),
            ("6- 3", Ok(NewId::Given(StreamId::new(6, 3)))),
            ("007", Ok(NewId::Given(StreamId::new(7, 0)))),
            ("5--07", Ok(NewId::Given(StreamId::new(5, 18_446_744_073_709_551_609)))),
            ("5-1\0x", Ok(NewId::Given(StreamId::new(5, 1)))),
            ("18446744073709551615-18446744073709551615", Ok(NewId::Given(StreamId::MAX))),
            ("18446744073709551616", Err(InvalidId)),
            ("5--7", Err(InvalidId)),
            ("5-", Err(InvalidId)),
            ("-5", Err(InvalidId)),
            ("-", Err(InvalidId)),
            ("+", Err(InvalidId)),
            ("", Err(InvalidId)),
            ("7-**", Err(InvalidId)),
            ("*-1", Err(InvalidId)),
            ("8-1-2", Err(InvalidId)),
            ("9\t", Err(InvalidId)),
            ("x", Err(InvalidId)),
        ];
        for &(text, expected) in cases {
            assert_eq!(NewId::parse(text.as_bytes()), expected, "{text:?}");
        }
        assert_eq!(StreamId::parse(&[b'1'; 128], 0), Err(InvalidId));
    }

    #[test]
    fn bounds_are_inclusive_exclusive_or_infinite() {
        assert_eq!(IdBound::parse(b"-", 0), Ok(IdBound::Included(StreamId::MIN)));
        assert_eq!(IdBound::parse(b"+", 0), Ok(IdBound::Included(StreamId::MAX)));
        assert_eq!(IdBound::parse(b"5", u64::MAX), Ok(IdBound::Included(StreamId::new(5, u64::MAX))));
        assert_eq!(IdBound::parse(b"(5-1", 0).map(IdBound::first), Ok(Some(StreamId::new(5, 2))));
        assert_eq!(IdBound::parse(b"(5-0", 0).map(IdBound::last), Ok(Some(StreamId::new(4, u64::MAX))));
        assert_eq!(IdBound::parse(b"(0-0", 0).map(IdBound::last), Ok(None));
        assert_eq!(IdBound::Excluded(StreamId::MAX).first(), None);
        for text in ["(-", "(+", "(", "((5"] {
            assert_eq!(IdBound::parse(text.as_bytes(), 0), Err(InvalidId), "{text}");
        }
    }

    #[test]
    fn next_and_previous_carry_over_and_stop_at_the_ends() {
        assert_eq!(StreamId::new(1, u64::MAX).next(), Some(StreamId::new(2, 0)));
        assert_eq!(StreamId::new(2, 0).previous(), Some(StreamId::new(1, u64::MAX)));
        assert_eq!(StreamId::MAX.next(), None);
        assert_eq!(StreamId::MIN.previous(), None);
    }

    #[test]
    fn the_text_of_an_id_round_trips() {
        for id in [StreamId::MIN, StreamId::MAX, StreamId::new(1_700_000_000_000, 12)] {
            assert_eq!(id.text().as_bytes(), id.to_string().as_bytes());
            assert_eq!(StreamId::parse(id.text().as_bytes(), 9), Ok(id));
        }
    }
}
