//! Encodes commands for the replication stream, as clients send them: RESP arrays of bulk strings.

use larder_base::number::{Digits, push_integer};
use std::cell::Cell;

/// A thread reuses its buffers up to this size, so that encoding a command allocates nothing.
const KEPT_BYTES_MAX: usize = 32 * 1024;

/// After a word of this length, the buffer gets room for the options that may follow. Otherwise they would double it.
const LONG_WORD_BYTES: usize = 4096;
const OPTIONS_BYTES: usize = 128;

/// Appends a command.
pub fn push_command<'a>(out: &mut Vec<u8>, words: impl ExactSizeIterator<Item = &'a [u8]>) {
    push_header(out, b'*', words.len());
    words.for_each(|word| push_bulk(out, word));
}

/// Appends a bulk string.
#[inline]
pub fn push_bulk(out: &mut Vec<u8>, word: &[u8]) {
    push_header(out, b'$', word.len());
    if word.len() >= LONG_WORD_BYTES {
        out.reserve(word.len() + OPTIONS_BYTES);
    }
    out.extend_from_slice(word);
    out.extend_from_slice(b"\r\n");
}

/// Appends the line with a length. Short lengths take one copy of a fixed size.
#[inline]
fn push_header(out: &mut Vec<u8>, kind: u8, len: usize) {
    let digit = |unit: usize| b'0' + (len / unit % 10) as u8;
    match len {
        0..10 => out.extend_from_slice(&[kind, digit(1), b'\r', b'\n']),
        10..100 => out.extend_from_slice(&[kind, digit(10), digit(1), b'\r', b'\n']),
        100..1000 => out.extend_from_slice(&[kind, digit(100), digit(10), digit(1), b'\r', b'\n']),
        _ => {
            out.push(kind);
            push_integer(out, len);
            out.extend_from_slice(b"\r\n");
        }
    }
}

/// Appends a `SELECT` command.
pub fn push_select(out: &mut Vec<u8>, db: usize) {
    push_command(out, [&b"SELECT"[..], Digits::new().format(db).as_bytes()].into_iter());
}

thread_local! {
    static SCRATCH: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Empties a buffer for its next use.
#[inline]
pub fn reset(buffer: &mut Vec<u8>) {
    buffer.clear();
    if buffer.capacity() > KEPT_BYTES_MAX {
        *buffer = Vec::new();
    }
}

/// Lends an empty buffer to a function.
#[inline]
pub fn with_scratch<R>(run: impl FnOnce(&mut Vec<u8>) -> R) -> R {
    let mut bytes = SCRATCH.take();
    let result = run(&mut bytes);
    reset(&mut bytes);
    SCRATCH.set(bytes);
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_are_arrays_of_bulk_strings() {
        let mut out = Vec::new();
        push_command(&mut out, [&b"SET"[..], b"", b"a\r\nb"].into_iter());
        assert_eq!(out, b"*3\r\n$3\r\nSET\r\n$0\r\n\r\n$4\r\na\r\nb\r\n");
        out.clear();
        push_select(&mut out, 12);
        assert_eq!(out, b"*2\r\n$6\r\nSELECT\r\n$2\r\n12\r\n");
    }

    #[test]
    fn lengths_are_decimal() {
        for len in 0..1100 {
            let (word, mut out) = ("x".repeat(len), Vec::new());
            push_bulk(&mut out, word.as_bytes());
            assert_eq!(out, format!("${len}\r\n{word}\r\n").as_bytes());
        }
    }

    #[test]
    fn options_after_a_long_value_do_not_double_the_buffer() {
        let (value, mut out) = (vec![0; 100_000], Vec::new());
        push_command(&mut out, [&b"SET"[..], b"k", &value, b"PXAT", b"1800000000000"].into_iter());
        assert!(out.capacity() < 101_000, "{}", out.capacity());
    }
}
