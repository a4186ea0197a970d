//! Listpacks: the compact encoding of small collections since Redis 7, and of the chunks of lists.
//!
//! ```text
//! listpack = bytes:u32 elements:u16 element* 0xff         an element is followed by its length, to be read backwards
//! ```
//!
//! Source: antirez's listpack.md. The encoding of an element is in [`listpack_value`], which streams use as well.

use super::read::{RdbResult, RdbValueError};
use larder_types::element::Element;
use larder_types::stream::{ListpackValue, listpack_value};

const HEAD: usize = 6;
const END: u8 = 0xff;

/// The header's count if there are too many elements to count.
const COUNT_UNKNOWN: u16 = u16::MAX;

/// An encoder for a listpack.
pub(super) struct ListpackWriter {
    out: Vec<u8>,
    elements: usize,
}

impl ListpackWriter {
    pub(super) fn new() -> ListpackWriter {
        let mut out = Vec::with_capacity(256);
        out.resize(HEAD, 0);
        ListpackWriter { out, elements: 0 }
    }

    /// Appends an element.
    #[inline]
    pub(super) fn push(&mut self, element: Element<'_>) {
        let length = match element {
            Element::Int(value) => listpack_value::encode_integer(&mut self.out, value),
            Element::Text(text) => listpack_value::encode(&mut self.out, text),
        };
        listpack_value::push_backlen(&mut self.out, length);
        self.elements += 1;
    }

    /// The complete listpack.
    pub(super) fn finish(self) -> Vec<u8> {
        let ListpackWriter { mut out, elements } = self;
        out.push(END);
        let bytes = out.len() as u32;
        out[..4].copy_from_slice(&bytes.to_le_bytes());
        let elements = u16::try_from(elements).unwrap_or(COUNT_UNKNOWN);
        out[4..HEAD].copy_from_slice(&elements.to_le_bytes());
        out
    }
}

/// Encodes elements as a listpack.
pub(super) fn collect<'a>(elements: impl IntoIterator<Item = Element<'a>>) -> Vec<u8> {
    let mut writer = ListpackWriter::new();
    elements.into_iter().for_each(|element| writer.push(element));
    writer.finish()
}

/// A listpack that was validated completely.
pub(super) struct Listpack<'a> {
    elements: &'a [u8],
    len: usize,
}

impl<'a> Listpack<'a> {
    /// Validates the header, the end, the count, every element and its length.
    pub(super) fn open(bytes: &'a [u8]) -> RdbResult<Listpack<'a>> {
        Listpack::parse(bytes).ok_or(RdbValueError::Corrupt)
    }

    fn parse(bytes: &'a [u8]) -> Option<Listpack<'a>> {
        let (total, rest) = bytes.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        let (&end, elements) = rest.split_last()?;
        if u32::from_le_bytes(*total) as usize != bytes.len() || end != END {
            return None;
        }
        let (mut len, mut rest) = (0, elements);
        while !rest.is_empty() {
            (_, rest) = step(rest)?;
            len += 1;
        }
        let count = u16::from_le_bytes(*count);
        (count == COUNT_UNKNOWN || usize::from(count) == len).then_some(Listpack { elements, len })
    }

    /// The number of elements.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// The elements in order.
    pub(super) fn iter(&self) -> impl Iterator<Item = Element<'a>> + use<'a> {
        let mut rest = self.elements;
        std::iter::from_fn(move || {
            let (text, behind) = step(rest)?;
            rest = behind;
            Some(match text {
                ListpackValue::Integer(value) => Element::Int(value),
                // Other writers than Redis may store an integer as text. [`Element`] requires the canonical form.
                ListpackValue::Bytes(text) => Element::of(text),
            })
        })
    }
}

/// Splits off the first element and the length after it.
#[inline(always)]
fn step(bytes: &[u8]) -> Option<(ListpackValue<'_>, &[u8])> {
    let (text, rest) = listpack_value::split(bytes)?;
    let length = bytes.len() - rest.len();
    let (back, rest) = rest.split_at_checked(listpack_value::stored_backlen(length, rest))?;
    is_back_length(back, length).then_some((text, rest))
}

/// Whether these bytes encode `length` for reading backwards: only the first has a clear high bit.
#[inline]
fn is_back_length(bytes: &[u8], length: usize) -> bool {
    if let [only] = bytes {
        return length < 0x80 && usize::from(*only) == length;
    }
    let value = bytes.iter().fold(0, |value, &byte| value << 7 | usize::from(byte & 0x7f));
    value == length && bytes.iter().enumerate().all(|(at, &byte)| (byte & 0x80 != 0) == (at > 0))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
        let listpack = Listpack::open(bytes).ok()?;
        let texts: Vec<Vec<u8>> = listpack.iter().map(Element::to_vec).collect();
        assert_eq!(texts.len(), listpack.len());
        Some(texts)
    }

    #[test]
    fn elements_of_all_sizes_round_trip() {
        let mut all: Vec<Vec<u8>> =
            [0, 1, 63, 64, 127, 128, 4095, 4096, 20_000, 2_100_000].map(|n| vec![b'x'; n]).into();
        let ints = [0, 127, 128, -1, 4095, -4096, 4096, 32_767, -32_769, 8_388_607, 8_388_608, 1 << 40, i64::MIN];
        all.extend(ints.map(|value| value.to_string().into_bytes()));
        let bytes = collect(all.iter().map(|text| Element::of(text)));
        assert_eq!(texts(&bytes), Some(all));
        assert_eq!(texts(&collect([])), Some(vec![]));
        let many = collect((0..70_000).map(Element::Int));
        assert_eq!((&many[4..6], texts(&many).map(|texts| texts.len())), (&[0xff, 0xff][..], Some(70_000)));
    }

    #[test]
    fn a_damaged_listpack_is_rejected() {
        let good = collect([&b"hello"[..], b"1000", &[b'x'; 200]].map(Element::of));
        assert!(texts(&good).is_some());
        for at in 0..good.len() {
            let mut damaged = good.clone();
            damaged[at] ^= 0x80;
            let is_content = (7..12).contains(&at) || at == 14 || (18..218).contains(&at);
            assert_eq!(texts(&damaged).is_some(), is_content, "byte {at}");
            assert_eq!(texts(&good[..at]), None);
        }
        assert_eq!(texts(b"\x08\x00\x00\x00\x01\x00\xf5\xff"), None, "no element starts with this byte");
    }

    #[test]
    fn integers_left_as_text_become_integers() {
        let listpack = b"\x0b\x00\x00\x00\x01\x00\x8212\x03\xff";
        let elements: Vec<_> = Listpack::open(listpack).unwrap().iter().collect();
        assert_eq!(elements, [Element::Int(12)]);
    }
}
