//! Writes values as JSON text, compact or with the white space that a client asks for.

use crate::budget::{COMPARISON, Meter, VISIT};
use crate::error::Error;
use crate::number::Number;
use crate::path::{Evaluator, Path};
use crate::value::{Value, View};
use larder_base::vectors;
use std::collections::BTreeSet;
use std::fmt;

/// Room for a number, or for the punctuation around a string.
const TOKEN_BYTES_MAX: usize = 32;

/// INDENT, NEWLINE and SPACE of JSON.GET. The default is compact.
#[derive(Clone, Copy, Debug, Default)]
pub struct Format<'a> {
    /// Follows `newline`, once for each level.
    pub indent: &'a [u8],
    /// Precedes each child, and the end of a container that has children.
    pub newline: &'a [u8],
    /// Follows the colon of a key.
    pub space: &'a [u8],
}

impl Format<'_> {
    /// Appends what JSON.GET answers. After an error, `out` may hold a part of it.
    ///
    /// One path gives an array of its matches, and several give an object of such arrays, without malformed paths. If
    /// all are legacy paths, each gives its first match instead of an array, and one without a match is
    /// [`Error::NoMatch`]. A text of more than about `bytes_max` bytes is [`Error::TextTooLarge`].
    pub fn write_paths(
        &self,
        root: Value<'_>,
        paths: &[Path<'_>],
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<(), Error> {
        let is_legacy = paths.iter().all(Path::is_legacy);
        let meter = paths.first().map(|path| path.meter(root));
        let mut writer = Writer::new(*self, out, bytes_max, meter);
        if let [path] = paths {
            return writer.matches(root, path, is_legacy);
        }
        let mut written = BTreeSet::new();
        writer.open(b'{');
        for path in paths.iter().filter(|path| !path.check().is_err_and(|error| error.is_bad_path())) {
            if written.insert(path.text()) {
                writer.child(written.len() == 1)?;
                writer.key(path.text())?;
                writer.matches(root, path, is_legacy)?;
            }
        }
        writer.close(b'}', written.is_empty())
    }
}

impl Value<'_> {
    /// Appends its text. Fails once `out` is longer than about `bytes_max`.
    pub fn write(
        self,
        format: &Format<'_>,
        out: &mut Vec<u8>,
        bytes_max: usize,
        meter: Option<Meter<'_>>,
    ) -> Result<(), Error> {
        Writer::new(*format, out, bytes_max, meter).value(self)
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&String::from_utf8_lossy(&compact_text(*self)))
    }
}

impl fmt::Debug for Value<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, out)
    }
}

pub(crate) fn compact_text(value: Value<'_>) -> Vec<u8> {
    let mut out = Vec::with_capacity(2 * value.encoded_bytes());
    let written =
        Writer { room_end: usize::MAX, ..Writer::new(Format::default(), &mut out, usize::MAX, None) }.value(value);
    debug_assert!(written.is_ok(), "only the limit makes a writer fail");
    out
}

/// The number of bytes before the first one that a JSON string must escape.
#[inline]
pub(crate) fn plain_prefix(bytes: &[u8]) -> usize {
    // Most strings end before vectors would pay for the call.
    const SHORT_BYTES: usize = 64;
    match plain_prefix_by_words(&bytes[..bytes.len().min(SHORT_BYTES)]) {
        SHORT_BYTES => SHORT_BYTES + long_plain_prefix(&bytes[SHORT_BYTES..]),
        length => length,
    }
}

#[inline(never)]
fn long_plain_prefix(bytes: &[u8]) -> usize {
    let start = vectors::widest(
        #[inline(always)]
        || {
            let mut start = 0;
            // Without a branch inside, a block is checked with vector instructions.
            while let Some(block) = bytes[start..].first_chunk::<32>()
                && block.iter().fold(0_u8, |found, &byte| found | u8::from(needs_escape(byte))) == 0
            {
                start += block.len();
            }
            start
        },
    );
    start + plain_prefix_by_words(&bytes[start..])
}

/// Checks eight bytes at once. A subtraction sets the high bit of the first byte that is below its subtrahend.
#[inline(always)]
pub(crate) fn plain_prefix_by_words(bytes: &[u8]) -> usize {
    const ONES: u64 = u64::MAX / 255;
    let mut start = 0;
    while let Some(&word) = bytes[start..].first_chunk() {
        let word = u64::from_le_bytes(word);
        let equal = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
        let found = (word.wrapping_sub(ONES * 0x20) | equal(b'"') | equal(b'\\')) & !word & (ONES * 0x80);
        if found != 0 {
            return start + found.trailing_zeros() as usize / 8;
        }
        start += 8;
    }
    bytes[start..].iter().position(|&byte| needs_escape(byte)).map_or(bytes.len(), |offset| start + offset)
}

#[inline(always)]
fn needs_escape(byte: u8) -> bool {
    (byte < 0x20) | (byte == b'"') | (byte == b'\\')
}

struct Writer<'a> {
    format: Format<'a>,
    has_lines: bool,
    out: &'a mut Vec<u8>,
    bytes_max: usize,
    meter: Option<Meter<'a>>,
    /// The length up to which `out` is allocated and paid for.
    room_end: usize,
    depth: usize,
}

impl<'a> Writer<'a> {
    fn new(format: Format<'a>, out: &'a mut Vec<u8>, bytes_max: usize, meter: Option<Meter<'a>>) -> Writer<'a> {
        let has_lines = !format.newline.is_empty() || !format.indent.is_empty();
        Writer { format, has_lines, room_end: out.len(), out, bytes_max, meter, depth: 0 }
    }

    #[inline]
    fn spend(&self, work: usize) -> Result<(), Error> {
        self.meter.as_ref().map_or(Ok(()), |meter| meter.spend(work))
    }

    /// Makes room for some bytes and a token.
    #[inline]
    fn make_room(&mut self, bytes: usize) -> Result<(), Error> {
        let length = self.out.len().saturating_add(bytes);
        if length.saturating_add(TOKEN_BYTES_MAX) <= self.room_end { Ok(()) } else { self.grow(length) }
    }

    fn grow(&mut self, length: usize) -> Result<(), Error> {
        if length > self.bytes_max {
            return Err(Error::TextTooLarge);
        }
        let room_end = length + TOKEN_BYTES_MAX + self.out.len().min(4096);
        if let Some(meter) = &self.meter {
            meter.allocate(room_end - self.room_end)?;
        }
        self.room_end = room_end;
        let more = room_end - self.out.len();
        self.out.try_reserve(more).map_err(|_| Error::OutOfMemory)
    }

    fn matches(&mut self, root: Value<'_>, path: &Path<'_>, is_legacy: bool) -> Result<(), Error> {
        if is_legacy {
            return self.value(root.first(path)?.ok_or(Error::NoMatch)?);
        }
        let mut is_empty = true;
        self.open(b'[');
        Evaluator::new(path.meter(root)).for_each(root, path.steps()?, |value, _| {
            self.child(is_empty)?;
            is_empty = false;
            self.value(value)
        })?;
        self.close(b']', is_empty)
    }

    fn value(&mut self, value: Value<'_>) -> Result<(), Error> {
        let view = value.view();
        self.spend(if matches!(view, View::Number(Number::Float(_))) { 2 * VISIT } else { VISIT })?;
        self.make_room(0)?;
        match view {
            View::Null => self.out.extend_from_slice(b"null"),
            View::Bool(true) => self.out.extend_from_slice(b"true"),
            View::Bool(false) => self.out.extend_from_slice(b"false"),
            View::Number(number) => number.write(self.out),
            View::String(text) => self.string(text)?,
            View::Array(array) => {
                self.open(b'[');
                for (index, element) in array.iter().enumerate() {
                    self.child(index == 0)?;
                    self.value(element)?;
                }
                self.close(b']', array.is_empty())?;
            }
            View::Object(object) => {
                self.open(b'{');
                for (index, (key, member)) in object.iter().enumerate() {
                    self.child(index == 0)?;
                    self.key(key)?;
                    self.value(member)?;
                }
                self.close(b'}', object.is_empty())?;
            }
        }
        Ok(())
    }

    fn open(&mut self, bracket: u8) {
        self.out.push(bracket);
        self.depth += 1;
    }

    #[inline]
    fn child(&mut self, is_first: bool) -> Result<(), Error> {
        if !is_first {
            self.out.push(b',');
        }
        if self.has_lines { self.new_line() } else { Ok(()) }
    }

    fn close(&mut self, bracket: u8, is_empty: bool) -> Result<(), Error> {
        self.depth -= 1;
        if self.has_lines && !is_empty {
            self.new_line()?;
        }
        self.out.push(bracket);
        Ok(())
    }

    fn new_line(&mut self) -> Result<(), Error> {
        let Format { indent, newline, .. } = self.format;
        self.make_room(indent.len().saturating_mul(self.depth).saturating_add(newline.len()))?;
        self.out.extend_from_slice(newline);
        if !indent.is_empty() {
            for _ in 0..self.depth {
                self.out.extend_from_slice(indent);
            }
        }
        Ok(())
    }

    fn key(&mut self, key: &[u8]) -> Result<(), Error> {
        self.spend(COMPARISON)?;
        self.string(key)?;
        self.out.push(b':');
        if !self.format.space.is_empty() {
            self.make_room(self.format.space.len())?;
            self.out.extend_from_slice(self.format.space);
        }
        Ok(())
    }

    fn string(&mut self, mut text: &[u8]) -> Result<(), Error> {
        self.out.push(b'"');
        loop {
            self.make_room(text.len())?;
            let (plain, rest) = text.split_at(plain_prefix(text));
            self.out.extend_from_slice(plain);
            let Some((&byte, rest)) = rest.split_first() else { break };
            self.escape(byte);
            text = rest;
        }
        self.out.push(b'"');
        Ok(())
    }

    fn escape(&mut self, byte: u8) {
        let letter = match byte {
            b'"' | b'\\' => byte,
            0x08 => b'b',
            0x0c => b'f',
            b'\n' => b'n',
            b'\r' => b'r',
            b'\t' => b't',
            _ => {
                self.out.extend_from_slice(b"\\u00");
                self.out.extend_from_slice(&[b'0' + (byte >> 4), b"0123456789abcdef"[usize::from(byte & 15)]]);
                return;
            }
        };
        self.out.extend_from_slice(&[b'\\', letter]);
    }
}
