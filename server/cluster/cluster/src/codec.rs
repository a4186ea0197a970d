//! The binary encoding of messages between nodes and of the topology. Numbers are LEB128; texts and lists are
//! preceded by their lengths. Decoding never panics and never allocates more memory than the input justifies.

use super::id::{ID_BYTES, Id};

/// Why bytes could not be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input ends too early.
    #[error("it ends too early")]
    Short,
    /// This many bytes follow the value.
    #[error("{0} bytes follow its end")]
    TrailingBytes(usize),
    /// The value has a version that this node does not know.
    #[error("it has format {found}, which this version of Larder cannot read (it writes format {known})")]
    Version { found: u8, known: u8 },
    /// A field has an impossible value.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Appends encoded values to a buffer.
#[derive(Default)]
pub struct ByteWriter(pub Vec<u8>);

impl ByteWriter {
    pub fn byte(&mut self, byte: u8) -> &mut ByteWriter {
        self.0.push(byte);
        self
    }

    pub fn flag(&mut self, flag: bool) -> &mut ByteWriter {
        self.byte(flag.into())
    }

    pub fn number(&mut self, mut number: u64) -> &mut ByteWriter {
        while number >= 0x80 {
            self.0.push(number as u8 | 0x80);
            number >>= 7;
        }
        self.byte(number as u8)
    }

    pub fn text(&mut self, text: &str) -> &mut ByteWriter {
        self.number(text.len() as u64);
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    pub fn id(&mut self, id: &Id) -> &mut ByteWriter {
        self.0.extend_from_slice(id.bytes());
        self
    }

    /// Appends the length of a list, then each item by `write`.
    pub fn list<T>(
        &mut self,
        items: impl ExactSizeIterator<Item = T>,
        mut write: impl FnMut(&mut ByteWriter, T),
    ) -> &mut ByteWriter {
        self.number(items.len() as u64);
        items.for_each(|item| write(self, item));
        self
    }
}

/// Decodes values that a [`ByteWriter`] has encoded.
pub struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    pub fn new(bytes: &'a [u8]) -> ByteReader<'a> {
        ByteReader(bytes)
    }

    fn take(&mut self, bytes: usize) -> Result<&'a [u8], DecodeError> {
        let (taken, rest) = self.0.split_at_checked(bytes).ok_or(DecodeError::Short)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn byte(&mut self) -> Result<u8, DecodeError> {
        Ok(self.take(1)?[0])
    }

    pub fn flag(&mut self) -> Result<bool, DecodeError> {
        match self.byte()? {
            0 => Ok(false),
            1 => Ok(true),
            _ => Err(DecodeError::Invalid("a flag is neither 0 nor 1")),
        }
    }

    pub fn number(&mut self) -> Result<u64, DecodeError> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if bits << shift >> shift != bits {
                break;
            }
            number |= bits << shift;
            if byte < 0x80 {
                return Ok(number);
            }
        }
        Err(DecodeError::Invalid("a number has more than 64 bits"))
    }

    /// Reads a number that must fit into a smaller type.
    pub fn small<T: TryFrom<u64>>(&mut self) -> Result<T, DecodeError> {
        T::try_from(self.number()?).map_err(|_| DecodeError::Invalid("a number is too large for its field"))
    }

    pub fn text(&mut self, bytes_max: usize) -> Result<String, DecodeError> {
        let bytes: usize = self.small()?;
        if bytes > bytes_max {
            return Err(DecodeError::Invalid("a string is too long"));
        }
        let text = std::str::from_utf8(self.take(bytes)?).map_err(|_| DecodeError::Invalid("a string is not UTF-8"))?;
        Ok(text.to_owned())
    }

    pub fn id(&mut self) -> Result<Id, DecodeError> {
        let bytes: [u8; ID_BYTES] = self.take(ID_BYTES)?.try_into().map_err(|_| DecodeError::Short)?;
        Ok(Id::new(bytes))
    }

    /// Reads a list of at most `items_max` items. Each item must take at least one byte.
    pub fn list<T>(
        &mut self,
        items_max: usize,
        mut read: impl FnMut(&mut ByteReader<'a>) -> Result<T, DecodeError>,
    ) -> Result<Vec<T>, DecodeError> {
        let items: usize = self.small()?;
        if items > items_max {
            return Err(DecodeError::Invalid("a list is too long"));
        }
        if items > self.0.len() {
            return Err(DecodeError::Short);
        }
        (0..items).map(|_| read(self)).collect()
    }

    /// The bytes that have not been read yet.
    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Checks that the whole input has been read.
    pub fn end(&self) -> Result<(), DecodeError> {
        if self.0.is_empty() { Ok(()) } else { Err(DecodeError::TrailingBytes(self.0.len())) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn numbers_have_64_bits() {
        for bytes in [&[0xff; 10][..], &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 2], &[0x80; 11]] {
            assert!(matches!(ByteReader::new(bytes).number(), Err(DecodeError::Invalid(_))), "{bytes:?}");
        }
        assert_eq!(ByteReader::new(&[0x80, 0x80]).number(), Err(DecodeError::Short));
        assert_eq!(ByteReader::new(&[0x80, 2]).small::<u8>().ok(), None);
    }

    #[test]
    fn a_list_allocates_no_more_than_the_input_justifies() {
        let mut writer = ByteWriter::default();
        writer.number(1 << 40);
        assert_eq!(ByteReader::new(&writer.0).list(usize::MAX, |reader| reader.byte()), Err(DecodeError::Short));
        assert_eq!(ByteReader::new(&[3, 1, 1, 1]).list(2, |reader| reader.byte()).ok(), None);
    }

    proptest! {
        #[test]
        fn values_survive_a_round_trip(number: u64, text in ".{0,40}", items: Vec<u64>, flag: bool) {
            let mut writer = ByteWriter::default();
            writer.number(number).text(&text).flag(flag);
            writer.list(items.iter(), |writer, item| { writer.number(*item); });
            let mut reader = ByteReader::new(&writer.0);
            prop_assert_eq!(reader.number(), Ok(number));
            prop_assert_eq!(reader.text(1000), Ok(text));
            prop_assert_eq!(reader.flag(), Ok(flag));
            prop_assert_eq!(reader.list(1000, ByteReader::number), Ok(items));
            prop_assert_eq!(reader.end(), Ok(()));
        }
    }
}
