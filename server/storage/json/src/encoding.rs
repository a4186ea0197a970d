//! The layout of a document's buffer. It exists only in memory, and only this crate writes it, so readers trust it.
//!
//! ```text
//! document  size class (1 byte) | length of the key table (2 bytes) | key table | value
//! value     head | the rest, by kind
//! head      kind (3 bits) and argument (5 bits); 24 to 31 say that the argument follows in 1 to 8 bytes
//! key       varint 2 * length | bytes      or      varint 2 * offset in the key table + 1
//! ```
//!
//! | Kind | Argument | The rest |
//! |---|---|---|
//! | `SIMPLE` | null, false, true or double | the 8 bytes of a double |
//! | `POSITIVE`, `NEGATIVE` | the integer, or its complement | |
//! | `DECIMAL` | a power of ten | varint `2 * digits + sign`: a double that is exactly their quotient |
//! | `STRING` | the length | UTF-8 |
//! | `ARRAY`, `OBJECT` | the number of children | varint length of the children, then values, or keys and values |
//!
//! The children of a large container are in [pages](crate::pages).
//!
//! The key table holds keys that repeat, each after its length in one byte. The size class is the binary logarithm of the
//! document's size when the table was chosen.

use crate::number::Number;
use crate::pages::PAGED_MIN;
use std::ops::Range;

/// Where the key table starts.
pub(crate) const TABLE_AT: usize = 3;

pub(crate) const SIMPLE: u8 = 0;
pub(crate) const POSITIVE: u8 = 1;
pub(crate) const NEGATIVE: u8 = 2;
pub(crate) const DECIMAL: u8 = 3;
pub(crate) const STRING: u8 = 4;
pub(crate) const ARRAY: u8 = 5;
pub(crate) const OBJECT: u8 = 6;

// The arguments of `SIMPLE`, which are also the whole heads.
pub(crate) const NULL: u8 = 0;
pub(crate) const FALSE: u8 = 1;
pub(crate) const TRUE: u8 = 2;
pub(crate) const DOUBLE: u8 = 3;

/// Arguments below this are part of the head's first byte.
const INLINE_END: u8 = 24;

const POWERS_OF_TEN: [f64; 16] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15];

/// With more digits than this, a decimal would be no shorter than a double.
const DECIMAL_DIGITS_END: f64 = (1_u64 << 48) as f64;

/// Where the root value of a document starts.
#[inline]
pub(crate) fn root_at(bytes: &[u8]) -> usize {
    TABLE_AT + usize::from(u16::from_le_bytes([bytes[1], bytes[2]]))
}

/// The key table of a document.
#[inline]
pub(crate) fn table(bytes: &[u8]) -> &[u8] {
    &bytes[TABLE_AT..root_at(bytes)]
}

/// The key at `offset` in a key table.
#[inline]
pub(crate) fn table_key(table: &[u8], offset: usize) -> &[u8] {
    &table[offset + 1..][..usize::from(table[offset])]
}

/// The kind and the argument of the value at `at`, and the end of its head.
#[inline]
pub(crate) fn read_head(bytes: &[u8], at: usize) -> (u8, u64, usize) {
    let kind = bytes[at] >> 5;
    let low = bytes[at] & 31;
    if low < INLINE_END {
        return (kind, u64::from(low), at + 1);
    }
    let end = at + 2 + usize::from(low - INLINE_END);
    (kind, little_endian(&bytes[at + 1..end]), end)
}

/// The number in up to 8 bytes.
#[inline]
pub(crate) fn little_endian(bytes: &[u8]) -> u64 {
    bytes.iter().rev().fold(0, |number, &byte| (number << 8) | u64::from(byte))
}

/// The varint at `at`, and its end.
#[inline]
pub(crate) fn read_varint(bytes: &[u8], mut at: usize) -> (u64, usize) {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let byte = bytes[at];
        at += 1;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return (number, at);
        }
        shift += 7;
    }
}

/// Where the children of a container are, given the end of its head.
#[inline]
pub(crate) fn read_body(bytes: &[u8], at: usize) -> Range<usize> {
    let (length, start) = read_varint(bytes, at);
    start..start + length as usize
}

/// The key at `at`, and its end. The key table is passed separately for buffers that are still being built.
#[inline]
pub(crate) fn read_key<'a>(table: &'a [u8], bytes: &'a [u8], at: usize) -> (&'a [u8], usize) {
    let (code, start) = read_varint(bytes, at);
    let number = (code >> 1) as usize;
    if code & 1 == 1 { (table_key(table, number), start) } else { (&bytes[start..start + number], start + number) }
}

/// The double of a `DECIMAL`.
#[inline]
pub(crate) fn read_decimal(bytes: &[u8], at: usize, scale: u64) -> f64 {
    let (code, _) = read_varint(bytes, at);
    let magnitude = (code >> 1) as f64 / POWERS_OF_TEN[scale as usize];
    if code & 1 == 1 { -magnitude } else { magnitude }
}

/// The end of the value at `at`, in constant time.
#[inline]
pub(crate) fn skip(bytes: &[u8], at: usize) -> usize {
    let (kind, argument, next) = read_head(bytes, at);
    match kind {
        STRING => next + argument as usize,
        ARRAY | OBJECT => read_body(bytes, next).end,
        DECIMAL => read_varint(bytes, next).1,
        SIMPLE if argument == u64::from(DOUBLE) => next + 8,
        _ => next,
    }
}

/// A few encoded bytes on the stack: a head with what belongs to it, a number, or the start of a key.
#[derive(Clone, Copy, Default)]
pub(crate) struct Token {
    bytes: [u8; 20],
    length: usize,
}

impl Token {
    #[inline]
    pub(crate) fn head(kind: u8, argument: u64) -> Token {
        let mut token = Token::default();
        if argument < u64::from(INLINE_END) {
            token.bytes[0] = (kind << 5) | argument as u8;
            token.length = 1;
        } else {
            let extra_bytes = argument.ilog2() / 8;
            token.bytes[0] = (kind << 5) | (INLINE_END + extra_bytes as u8);
            token.bytes[1..9].copy_from_slice(&argument.to_le_bytes());
            token.length = 2 + extra_bytes as usize;
        }
        token
    }

    /// All that precedes the children of a container. With pages it has a fixed length, so that they never move for it.
    #[inline]
    pub(crate) fn container(kind: u8, count: usize, body_bytes: usize) -> Token {
        if count < PAGED_MIN {
            return Token::head(kind, count as u64).and_varint(body_bytes as u64);
        }
        let mut token = Token::head(kind, u32::MAX.into()).and_varint(u32::MAX.into());
        token.bytes[1..5].copy_from_slice(&(count as u32).to_le_bytes());
        for (position, byte) in token.bytes[5..10].iter_mut().enumerate() {
            *byte = *byte & 0x80 | (body_bytes >> (7 * position)) as u8 & 0x7f;
        }
        token
    }

    /// All that precedes the bytes of a key that is not in the key table.
    #[inline]
    pub(crate) fn inline_key(length: usize) -> Token {
        Token::default().and_varint(2 * length as u64)
    }

    #[inline]
    pub(crate) fn shared_key(offset: usize) -> Token {
        Token::default().and_varint(2 * offset as u64 + 1)
    }

    pub(crate) fn number(number: Number) -> Token {
        match number {
            Number::Integer(integer) if integer < 0 => Token::head(NEGATIVE, !integer as u64),
            Number::Integer(integer) => Token::head(POSITIVE, integer as u64),
            Number::Unsigned(integer) => Token::head(POSITIVE, integer),
            Number::Float(float) => Token::float(float),
        }
    }

    fn float(float: f64) -> Token {
        let magnitude = float.abs();
        for (scale, &power) in POWERS_OF_TEN.iter().enumerate() {
            let scaled = magnitude * power;
            if scaled >= DECIMAL_DIGITS_END {
                break;
            }
            let digits = (scaled + 0.5) as u64;
            if digits as f64 / power == magnitude {
                return Token::head(DECIMAL, scale as u64).and_varint(2 * digits + u64::from(float.is_sign_negative()));
            }
        }
        let mut token = Token::head(SIMPLE, u64::from(DOUBLE));
        token.bytes[1..9].copy_from_slice(&float.to_le_bytes());
        token.length = 9;
        token
    }

    #[inline]
    fn and_varint(mut self, mut number: u64) -> Token {
        while number >= 0x80 {
            self.bytes[self.length] = number as u8 | 0x80;
            self.length += 1;
            number >>= 7;
        }
        self.bytes[self.length] = number as u8;
        self.length += 1;
        self
    }

    #[inline]
    pub(crate) fn bytes(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

/// Replaces a range of a buffer with bytes of any length.
pub(crate) fn replace_range(buffer: &mut Vec<u8>, range: Range<usize>, bytes: &[u8]) {
    resize_range(buffer, range.clone(), bytes.len());
    buffer[range.start..][..bytes.len()].copy_from_slice(bytes);
}

/// Gives a range of a buffer another length, and undefined contents.
#[inline]
pub(crate) fn resize_range(buffer: &mut Vec<u8>, range: Range<usize>, length: usize) {
    if length != range.len() {
        let old_length = buffer.len();
        let new_length = old_length - range.len() + length;
        buffer.resize(old_length.max(new_length), 0);
        buffer.copy_within(range.end..old_length, range.start + length);
        buffer.truncate(new_length);
    }
}
