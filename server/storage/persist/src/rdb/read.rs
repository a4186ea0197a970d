//! Reads the basic parts of payloads and files: lengths, strings, times and doubles.

use super::hash_template::HashTemplates;
use super::note::LoadNote;
use super::unsupported::UnsupportedType;
use super::write::{ENCODED_INT8, ENCODED_INT16, ENCODED_INT32, ENCODED_LZF};
use larder_base::lzf;
use larder_base::number::{Digits, parse_f64};
use std::borrow::Cow;

/// Why a value could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum RdbValueError {
    /// The bytes end too early or are inconsistent: wrong lengths, unknown encodings, or duplicate members.
    #[error("a truncated or inconsistent value")]
    Corrupt,
    /// A collection without elements, which no key can have. RESTORE rejects it, and files skip its key, as in Redis.
    #[error("a collection without elements")]
    Empty,
    /// A value of a type that Larder does not have. RESTORE rejects it, and files skip its key.
    #[error("a value of the {0}, which Larder does not have")]
    Unsupported(UnsupportedType),
    /// The type does not exist, or not yet. The length of such a value is unknown.
    #[error("a value of the unknown type {0}")]
    UnknownType(u8),
}

/// The result of reading from [`RdbReader`].
pub type RdbResult<T> = Result<T, RdbValueError>;

/// The remaining input. Every method consumes a part from the start. After an error the rest is unusable.
///
/// Allocates memory only for bytes that exist, or that LZF can expand them to, which is at most 88 for each.
pub struct RdbReader<'a> {
    rest: &'a [u8],
    version: u16,
    notes: Vec<LoadNote>,
    templates: Option<&'a HashTemplates>,
}

impl<'a> RdbReader<'a> {
    /// A reader for a format version: the one in the footer of a payload or in the header of a file.
    pub fn new(bytes: &'a [u8], version: u16) -> Self {
        Self { rest: bytes, version, notes: Vec::new(), templates: None }
    }

    /// Lets hashes refer to the templates of a file.
    pub(super) fn with_templates(self, templates: &'a HashTemplates) -> Self {
        Self { templates: Some(templates), ..self }
    }

    /// `None` in a payload.
    pub(super) fn templates(&self) -> Option<&'a HashTemplates> {
        self.templates
    }

    /// The format version. It determines the meaning of types from [`super::value_type::HASH_2`] on.
    pub fn version(&self) -> u16 {
        self.version
    }

    /// Notes a difference between the value that is being read and the bytes.
    pub(super) fn note(&mut self, note: LoadNote) {
        self.notes.push(note);
    }

    /// The differences so far.
    pub fn into_notes(self) -> Vec<LoadNote> {
        self.notes
    }

    /// The remaining input.
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// A string in any encoding. Plain ones are not copied.
    pub fn string(&mut self) -> RdbResult<Cow<'a, [u8]>> {
        match *self.rest.first().ok_or(RdbValueError::Corrupt)? {
            ENCODED_INT8 => self.encoded().map(|bytes| decimal(i8::from_le_bytes(bytes).into())),
            ENCODED_INT16 => self.encoded().map(|bytes| decimal(i16::from_le_bytes(bytes).into())),
            ENCODED_INT32 => self.encoded().map(|bytes| decimal(i32::from_le_bytes(bytes).into())),
            ENCODED_LZF => self.compressed().map(Cow::Owned),
            _ => {
                let length = self.length()?;
                self.bytes(length).map(Cow::Borrowed)
            }
        }
    }

    /// A length in any of its four sizes, even if a shorter one would suffice.
    pub fn length(&mut self) -> RdbResult<u64> {
        let first = self.byte()?;
        match first >> 6 {
            0 => Ok(first.into()),
            1 => Ok(u64::from(first & 0x3f) << 8 | u64::from(self.byte()?)),
            _ => match first {
                0x80 => self.chunk().map(|bytes| u32::from_be_bytes(bytes).into()),
                0x81 => self.chunk().map(u64::from_be_bytes),
                _ => Err(RdbValueError::Corrupt),
            },
        }
    }

    /// The number of elements of a collection. Fails if it is 0.
    pub(super) fn count(&mut self) -> RdbResult<u64> {
        match self.length()? {
            0 => Err(RdbValueError::Empty),
            count => Ok(count),
        }
    }

    /// A time in milliseconds since 1970, in eight bytes.
    pub fn millis(&mut self) -> RdbResult<i64> {
        self.chunk().map(i64::from_le_bytes)
    }

    /// A double in eight bytes. May be NaN.
    pub(super) fn double(&mut self) -> RdbResult<f64> {
        self.chunk().map(f64::from_le_bytes)
    }

    /// A double as text after a length of one byte. Three lengths represent NaN and the infinities.
    pub(super) fn text_double(&mut self) -> RdbResult<f64> {
        const NAN: u8 = 253;
        const INFINITY: u8 = 254;
        const NEGATIVE_INFINITY: u8 = 255;
        match self.byte()? {
            NAN => Ok(f64::NAN),
            INFINITY => Ok(f64::INFINITY),
            NEGATIVE_INFINITY => Ok(f64::NEG_INFINITY),
            length => parse_f64(self.bytes(length.into())?).ok_or(RdbValueError::Corrupt),
        }
    }

    fn compressed(&mut self) -> RdbResult<Vec<u8>> {
        self.byte()?;
        let packed_length = self.length()?;
        let length = usize::try_from(self.length()?).map_err(|_| RdbValueError::Corrupt)?;
        lzf::decompress(self.bytes(packed_length)?, length).map_err(|_| RdbValueError::Corrupt)
    }

    fn encoded<const N: usize>(&mut self) -> RdbResult<[u8; N]> {
        self.byte()?;
        self.chunk()
    }

    /// A single byte, such as a type.
    pub fn byte(&mut self) -> RdbResult<u8> {
        self.chunk().map(|[byte]| byte)
    }

    /// An array of bytes.
    pub fn chunk<const N: usize>(&mut self) -> RdbResult<[u8; N]> {
        let (chunk, rest) = self.rest.split_first_chunk().ok_or(RdbValueError::Corrupt)?;
        self.rest = rest;
        Ok(*chunk)
    }

    /// A slice of `length` bytes.
    pub fn bytes(&mut self, length: u64) -> RdbResult<&'a [u8]> {
        let length = usize::try_from(length).map_err(|_| RdbValueError::Corrupt)?;
        let (bytes, rest) = self.rest.split_at_checked(length).ok_or(RdbValueError::Corrupt)?;
        self.rest = rest;
        Ok(bytes)
    }
}

fn decimal(value: i64) -> Cow<'static, [u8]> {
    Cow::Owned(Digits::new().format(value).as_bytes().to_vec())
}

#[cfg(test)]
mod tests {
    use super::super::write::push_length;
    use super::*;

    #[test]
    fn lengths_have_four_sizes() {
        for (length, bytes) in [
            (0, &b"\x00"[..]),
            (63, b"\x3f"),
            (64, b"\x40\x40"),
            (16_383, b"\x7f\xff"),
            (16_384, b"\x80\x00\x00\x40\x00"),
            (0xffff_ffff, b"\x80\xff\xff\xff\xff"),
            (0x1_0000_0000, b"\x81\x00\x00\x00\x01\x00\x00\x00\x00"),
        ] {
            let mut out = Vec::new();
            push_length(&mut out, length);
            assert_eq!(out, bytes);
            assert_eq!(RdbReader::new(bytes, 11).length(), Ok(length));
        }
    }

    #[test]
    fn text_doubles_have_three_special_lengths() {
        let cases: [(&[u8], RdbResult<f64>); 7] = [
            (b"\x011", Ok(1.0)),
            (b"\x130.10000000000000001", Ok(0.1)),
            (b"\xfe", Ok(f64::INFINITY)),
            (b"\xff", Ok(f64::NEG_INFINITY)),
            (b"\x00", Err(RdbValueError::Corrupt)),
            (b"\x02x1", Err(RdbValueError::Corrupt)),
            (b"\x051", Err(RdbValueError::Corrupt)),
        ];
        for (bytes, expected) in cases {
            assert_eq!(RdbReader::new(bytes, 11).text_double(), expected, "{}", bytes.escape_ascii());
        }
        assert!(RdbReader::new(b"\xfd", 11).text_double().is_ok_and(f64::is_nan));
    }
}
