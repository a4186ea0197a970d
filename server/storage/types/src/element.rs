//! The binary encoding of one element of a collection.
//!
//! The first byte determines what follows. No encoded element is a prefix of another, and each text has exactly one
//! encoding. So two elements are equal exactly if their encoded bytes are.
//!
//! | First byte | Followed by | Element |
//! |---|---|---|
//! | `00..=7F` | | an integer from 0 to 127 |
//! | `80..=BF` | text | a text of 0 to 63 bytes |
//! | `C0..=DF` | 1 byte | an integer of 13 bits |
//! | `E0..=EF` | 1 byte, text | a text of 64 to 4095 bytes |
//! | `F0` | 4 bytes, text | a longer text |
//! | `F2..=F8` | 2 to 8 bytes | an integer of that many bytes |
//! | `FA` | 2 bytes | the index of a text that the owner stores elsewhere |
//! | `FB` | 6 bytes, element | an element with a timestamp of 48 bits: the expiry of a hash's field |

use larder_base::hash;
use larder_base::number::{Digits, parse_i64};

/// The longest text, in bytes.
pub const TEXT_MAX: usize = u32::MAX as usize;

/// The largest timestamp: the year 10889, in milliseconds since 1970.
pub const STAMP_MAX: u64 = (1 << 48) - 1;

/// Bytes that a timestamp adds to an encoded element.
pub const STAMP_BYTES: usize = 7;

const LONG: u8 = 0xF0;
const HEAP_REFERENCE: u8 = 0xFA;
const STAMPED: u8 = 0xFB;

/// An element: an integer if its text is the canonical decimal form of an `i64`, otherwise a text.
///
/// [`Element::of`] ensures this, so elements are equal exactly if their texts are.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Element<'a> {
    /// Represents its decimal text.
    Int(i64),
    /// Any other text.
    Text(&'a [u8]),
}

impl<'a> Element<'a> {
    /// Parses a text.
    #[inline]
    pub fn of(text: &'a [u8]) -> Element<'a> {
        let may_be_int = matches!(text.first(), Some(b'-' | b'0'..=b'9')) && text.len() <= 20;
        match may_be_int.then(|| parse_i64(text)).flatten() {
            Some(value) => Element::Int(value),
            None => Element::Text(text),
        }
    }

    /// The text. The text of an integer is written to `digits`.
    #[inline]
    pub fn text<'b>(self, digits: &'b mut Digits) -> &'b [u8]
    where
        'a: 'b,
    {
        match self {
            Element::Int(value) => digits.format(value).as_bytes(),
            Element::Text(text) => text,
        }
    }

    /// The length of the text in bytes.
    pub fn len(self) -> usize {
        match self {
            Element::Int(value) => {
                usize::from(value < 0) + value.unsigned_abs().checked_ilog10().unwrap_or(0) as usize + 1
            }
            Element::Text(text) => text.len(),
        }
    }

    /// Whether the text is empty.
    pub fn is_empty(self) -> bool {
        self.len() == 0
    }

    /// A copy of the text.
    pub fn to_vec(self) -> Vec<u8> {
        self.text(&mut Digits::new()).to_vec()
    }

    /// The hash, which is stable until the process ends.
    ///
    /// An integer and a text with the same eight bytes have different hashes. The index of field expiries relies on
    /// this, since it stores only hashes.
    #[inline]
    pub fn hash(self) -> u64 {
        match self {
            Element::Int(value) => !hash::of(&value.to_le_bytes()),
            Element::Text(text) => hash::of(text),
        }
    }
}

/// The widths in which integers are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IntWidths {
    /// The shortest possible.
    All,
    /// 2, 3, 4 and 8 bytes, so that every encoded element is as long as in Redis's listpack.
    Listpack,
}

/// An element that is ready to be written or searched for.
#[derive(Clone, Copy, Debug)]
pub struct EncodedElement<'a> {
    head: [u8; 9],
    head_len: u8,
    text: &'a [u8],
}

impl<'a> EncodedElement<'a> {
    /// Encodes an element.
    ///
    /// # Panics
    ///
    /// If a text has more than [`TEXT_MAX`] bytes, which no request can contain.
    #[inline]
    pub fn new(element: Element<'a>, widths: IntWidths) -> EncodedElement<'a> {
        match element {
            Element::Int(value) => EncodedElement::int(value, widths),
            Element::Text(text) => EncodedElement::text(text),
        }
    }

    /// Parses and encodes a text. Integers take the fewest bytes.
    #[inline]
    pub fn of(text: &'a [u8]) -> EncodedElement<'a> {
        EncodedElement::new(Element::of(text), IntWidths::All)
    }

    #[inline]
    fn int(value: i64, widths: IntWidths) -> EncodedElement<'a> {
        let mut head = [0; 9];
        let head_len = match value {
            0..=127 => {
                head[0] = value as u8;
                1
            }
            -4096..=4095 => {
                head[0] = 0xC0 | (value >> 8) as u8 & 0x1F;
                head[1] = value as u8;
                2
            }
            _ => {
                let width = width_of(value, widths);
                head[0] = 0xF0 | width;
                head[1..].copy_from_slice(&(value as u64 & (u64::MAX >> (64 - 8 * width))).to_le_bytes());
                1 + width
            }
        };
        EncodedElement { head, head_len, text: &[] }
    }

    #[inline]
    fn text(text: &'a [u8]) -> EncodedElement<'a> {
        let mut head = [0; 9];
        let head_len = match text.len() {
            len @ 0..=63 => {
                head[0] = 0x80 | len as u8;
                1
            }
            len @ 64..=4095 => {
                head[0] = 0xE0 | (len >> 8) as u8;
                head[1] = len as u8;
                2
            }
            len => {
                assert!(len <= TEXT_MAX, "an element has {len} bytes, but at most {TEXT_MAX} are allowed");
                head[0] = LONG;
                head[1..5].copy_from_slice(&(len as u32).to_le_bytes());
                5
            }
        };
        EncodedElement { head, head_len, text }
    }

    /// A reference to a text that is stored elsewhere.
    pub fn heap_reference(number: u16) -> EncodedElement<'static> {
        let [low, high] = number.to_le_bytes();
        EncodedElement { head: [HEAP_REFERENCE, low, high, 0, 0, 0, 0, 0, 0], head_len: 3, text: &[] }
    }

    /// The original element.
    #[inline]
    pub fn element(&self) -> Element<'_> {
        match self.head[0] {
            0x80..=0xBF | 0xE0..=LONG => Element::Text(self.text),
            _ => read(&self.head),
        }
    }

    /// The encoded size in bytes.
    #[inline]
    pub fn size(&self) -> usize {
        self.head_len as usize + self.text.len()
    }

    /// Writes the encoded element to the start of `out`, which must have at least [`EncodedElement::size`] bytes.
    #[inline]
    pub fn write(&self, out: &mut [u8]) {
        let head = self.head_len as usize;
        match head {
            1 => out[0] = self.head[0],
            _ => out[..head].copy_from_slice(&self.head[..head]),
        }
        out[head..head + self.text.len()].copy_from_slice(self.text);
    }

    /// The first offset at which `bytes` contain this encoded element, possibly inside another element.
    ///
    /// Checks `BLOCK` offsets at once. The element can only start where its first byte and its last two bytes match.
    /// The compiler turns this check into vector instructions.
    #[inline]
    pub fn find_in(&self, bytes: &[u8]) -> Option<usize> {
        let size = self.size();
        let byte = |index: usize| match index.checked_sub(self.head_len as usize) {
            Some(index) => self.text[index],
            None => self.head[index],
        };
        let (first, last, before) = (byte(0), byte(size - 1), byte(size.saturating_sub(2)));
        let ends = bytes.get(size - 1..)?;
        let befores = &bytes[size.saturating_sub(2)..];
        let mut at = 0;
        while let (Some(starts), Some(ends), Some(befores)) =
            (bytes[at..].first_chunk::<BLOCK>(), ends[at..].first_chunk(), befores[at..].first_chunk())
        {
            if may_begin(starts, first, ends, last, befores, before)
                && let Some(place) = (at..at + BLOCK).find(|&place| self.is_prefix_of(&bytes[place..]))
            {
                return Some(place);
            }
            at += BLOCK;
        }
        (at..ends.len()).find(|&place| self.is_prefix_of(&bytes[place..]))
    }

    /// Whether `bytes` begin with this encoded element.
    #[inline(always)]
    pub fn is_prefix_of(&self, bytes: &[u8]) -> bool {
        // Most elements differ in their first byte, which is a length or an integer.
        if bytes.first() != Some(&self.head[0]) {
            return false;
        }
        let head = self.head_len as usize;
        match bytes.get(head..self.size()) {
            Some(text) => bytes_equal(text, self.text) && (1..head).all(|at| bytes[at] == self.head[at]),
            None => false,
        }
    }
}

/// The number of offsets that [`EncodedElement::find_in`] checks at once.
const BLOCK: usize = 32;

/// Whether all three bytes match at any offset.
#[inline]
fn may_begin(starts: &[u8; BLOCK], first: u8, ends: &[u8; BLOCK], last: u8, befores: &[u8; BLOCK], before: u8) -> bool {
    let mut found = 0;
    for place in 0..BLOCK {
        found |= u8::from(starts[place] == first) & u8::from(ends[place] == last) & u8::from(befores[place] == before);
    }
    found != 0
}

/// Whether two texts are equal.
///
/// Compares the last bytes first, since members of a collection often share a prefix. It is inlined because a call
/// would dominate the search of a packed list.
#[inline]
pub fn bytes_equal(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() {
        return false;
    }
    match (one.split_last_chunk::<8>(), other.split_last_chunk::<8>()) {
        (Some((one, one_end)), Some((other, other_end))) => {
            u64::from_ne_bytes(*one_end) == u64::from_ne_bytes(*other_end) && (one.is_empty() || one == other)
        }
        _ => one.iter().eq(other),
    }
}

/// The fewest bytes that can represent a value, among those that `widths` allows.
fn width_of(value: i64, widths: IntWidths) -> u8 {
    let bits = 65 - (value ^ (value >> 63)).leading_zeros();
    match (bits.div_ceil(8) as u8, widths) {
        (5..=7, IntWidths::Listpack) => 8,
        (0..=1, _) => 2,
        (width, _) => width,
    }
}

/// The size of the encoded element at the start of `bytes`, including its timestamp.
#[inline(always)]
pub fn size(bytes: &[u8]) -> usize {
    match bytes[0] {
        0x00..=0x7F => 1,
        first @ 0x80..=0xBF => 1 + (first & 0x3F) as usize,
        0xC0..=0xDF => 2,
        _ => rare_size(bytes),
    }
}

/// The recursion would keep [`size`] from being inlined.
fn rare_size(bytes: &[u8]) -> usize {
    match bytes[0] {
        first @ 0xE0..=0xEF => 2 + medium_len(first, bytes[1]),
        LONG => 5 + long_len(bytes),
        HEAP_REFERENCE => 3,
        STAMPED => STAMP_BYTES + size(&bytes[STAMP_BYTES..]),
        first => 1 + (first & 0x0F) as usize,
    }
}

fn long_len(bytes: &[u8]) -> usize {
    u32::from_le_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize
}

/// Decodes the element at the start of `bytes` and skips its timestamp. It must not be a text that is stored elsewhere.
#[inline(always)]
pub fn read(bytes: &[u8]) -> Element<'_> {
    match bytes[0] {
        first @ 0x00..=0x7F => Element::Int(i64::from(first)),
        first @ 0x80..=0xBF => Element::Text(&bytes[1..1 + (first & 0x3F) as usize]),
        first @ 0xC0..=0xDF => Element::Int((i64::from(first) << 59 >> 51) | i64::from(bytes[1])),
        _ => read_rare(bytes),
    }
}

fn read_rare(bytes: &[u8]) -> Element<'_> {
    match bytes[0] {
        first @ 0xE0..=0xEF => Element::Text(&bytes[2..2 + medium_len(first, bytes[1])]),
        LONG => Element::Text(&bytes[5..5 + long_len(bytes)]),
        STAMPED => read(&bytes[STAMP_BYTES..]),
        first => Element::Int(wide_int(&bytes[1..1 + (first & 0x0F) as usize])),
    }
}

fn medium_len(first: u8, second: u8) -> usize {
    ((first & 0x0F) as usize) << 8 | second as usize
}

/// A signed little-endian integer of 2 to 8 bytes.
#[inline]
fn wide_int(bytes: &[u8]) -> i64 {
    let sign = i64::from(bytes[bytes.len() - 1] as i8) >> 7;
    bytes.iter().rev().fold(sign, |value, &byte| value << 8 | i64::from(byte))
}

/// The index of a text that is stored elsewhere, if `bytes` begin with such a reference. Skips a timestamp.
#[inline]
pub fn heap_reference_at(bytes: &[u8]) -> Option<u16> {
    match bytes[0] {
        HEAP_REFERENCE => Some(u16::from_le_bytes([bytes[1], bytes[2]])),
        STAMPED => heap_reference_at(&bytes[STAMP_BYTES..]),
        _ => None,
    }
}

/// The timestamp of the element at the start of `bytes`.
#[inline]
pub fn stamp(bytes: &[u8]) -> Option<u64> {
    (bytes[0] == STAMPED).then(|| {
        let mut wide = [0; 8];
        wide[..6].copy_from_slice(&bytes[1..STAMP_BYTES]);
        u64::from_le_bytes(wide)
    })
}

/// The size of the timestamp at the start of `bytes`: 0 or [`STAMP_BYTES`].
#[inline]
pub fn stamp_size(bytes: &[u8]) -> usize {
    if bytes[0] == STAMPED { STAMP_BYTES } else { 0 }
}

/// Writes the timestamp before an encoded element. Larger values become [`STAMP_MAX`].
pub fn write_stamp(out: &mut [u8], stamp: u64) {
    out[0] = STAMPED;
    out[1..STAMP_BYTES].copy_from_slice(&stamp.min(STAMP_MAX).to_le_bytes()[..6]);
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::{Random, lookalikes};
    use std::collections::BTreeSet;

    fn written(item: &EncodedElement<'_>) -> Vec<u8> {
        let mut out = vec![0; item.size()];
        item.write(&mut out);
        out
    }

    fn edges() -> Vec<i64> {
        let mut edges = vec![0, -1, 127, 128, 4095, 4096, -4096, -4097, i64::MAX, i64::MIN];
        for bits in 1..63 {
            let power = 1i64 << bits;
            edges.extend([power - 1, power, -power, -power - 1, -power + 1]);
        }
        edges
    }

    #[test]
    fn integers_round_trip_in_the_fewest_bytes() {
        for value in edges() {
            for widths in [IntWidths::All, IntWidths::Listpack] {
                let item = EncodedElement::new(Element::Int(value), widths);
                let bytes = written(&item);
                assert_eq!((read(&bytes), size(&bytes)), (Element::Int(value), bytes.len()), "{value}");
                assert_eq!(item.element(), Element::Int(value));
            }
            let text = value.to_string();
            assert_eq!(Element::of(text.as_bytes()), Element::Int(value));
            assert_eq!(Element::Int(value).len(), text.len());
            assert_eq!(Element::Int(value).to_vec(), text.as_bytes());
        }
        let size_of = |value: i64, widths| EncodedElement::new(Element::Int(value), widths).size();
        let sizes = [127, -1, 4096, 32768, 1 << 23, 1 << 31, 1 << 39, 1 << 47, 1 << 55, i64::MIN];
        assert_eq!(sizes.map(|value| size_of(value, IntWidths::All)), [1, 2, 3, 4, 5, 6, 7, 8, 9, 9]);
        assert_eq!(sizes.map(|value| size_of(value, IntWidths::Listpack)), [1, 2, 3, 4, 5, 9, 9, 9, 9, 9]);
    }

    #[test]
    fn texts_round_trip_at_every_length_boundary() {
        for len in [0, 1, 63, 64, 255, 256, 4095, 4096, 70_000] {
            let text = vec![b'x'; len];
            let item = EncodedElement::of(&text);
            let bytes = written(&item);
            assert_eq!((read(&bytes), size(&bytes)), (Element::Text(&text), bytes.len()));
            assert_eq!(item.element(), Element::Text(&text));
            assert!(item.is_prefix_of(&bytes) && !item.is_prefix_of(&bytes[..len]));
        }
    }

    #[test]
    fn only_canonical_integers_become_integers() {
        for text in ["", "-", "-0", "01", "+1", " 1", "1 ", "9223372036854775808", "1.0"] {
            assert_eq!(Element::of(text.as_bytes()), Element::Text(text.as_bytes()));
        }
    }

    #[test]
    fn equal_bytes_are_equal_elements() {
        let texts: Vec<Vec<u8>> =
            ["", "0", "127", "128", "a", "\u{80}", "-1", "00"].map(|t| t.as_bytes().to_vec()).into();
        for a in &texts {
            for b in &texts {
                assert_eq!(EncodedElement::of(a).is_prefix_of(&written(&EncodedElement::of(b))), a == b);
            }
        }
    }

    #[test]
    fn only_equal_texts_are_the_same() {
        let words: Vec<Vec<u8>> = (0..lookalikes::COUNT).map(lookalikes::word).collect();
        for one in &words {
            let item = EncodedElement::of(one);
            let bytes = written(&item);
            assert_eq!((item.element().to_vec(), read(&bytes).to_vec()), (one.clone(), one.clone()));
            for other in &words {
                assert_eq!(bytes_equal(one, other), one == other, "{} {}", one.escape_ascii(), other.escape_ascii());
                assert_eq!(EncodedElement::of(other).is_prefix_of(&bytes), one == other);
            }
        }
    }

    #[test]
    fn elements_that_differ_have_different_hashes() {
        let words: BTreeSet<Vec<u8>> = (0..lookalikes::COUNT).map(lookalikes::word).collect();
        let hashes: BTreeSet<u64> = words.iter().map(|word| Element::of(word).hash()).collect();
        assert_eq!(hashes.len(), words.len());
    }

    #[test]
    fn a_timestamp_precedes_the_element() {
        let item = EncodedElement::of(b"value");
        let mut bytes = vec![0; STAMP_BYTES];
        bytes.extend(written(&item));
        write_stamp(&mut bytes, 1_700_000_000_123);
        assert_eq!((stamp(&bytes), size(&bytes)), (Some(1_700_000_000_123), bytes.len()));
        assert_eq!(read(&bytes), Element::Text(b"value"));
        write_stamp(&mut bytes, u64::MAX);
        assert_eq!(stamp(&bytes), Some(STAMP_MAX));
        assert_eq!(stamp(&written(&item)), None);
        assert_eq!(heap_reference_at(&written(&EncodedElement::heap_reference(700))), Some(700));
    }

    #[test]
    fn find_in_returns_the_first_match() {
        let mut random = Random::new(7);
        for length in (0..40).chain([100, 1000]) {
            for size in [0, 1, 2, 7, 8, 9, 20] {
                // Few distinct letters, so that prefixes and suffixes of elements occur everywhere.
                let mut letters = |count| (0..count).map(|_| 0x80 + random.below(3) as u8).collect::<Vec<u8>>();
                let (mut bytes, text) = (letters(length), letters(size));
                for item in [
                    EncodedElement::text(&text),
                    EncodedElement::of(b"5"),
                    EncodedElement::of(b"-300"),
                    EncodedElement::of(b"123456789"),
                ] {
                    for planted in [false, true] {
                        let at = bytes.len() * 2 / 3;
                        if planted {
                            bytes.splice(at..at, written(&item));
                        }
                        let expected = (0..bytes.len()).find(|&at| bytes[at..].starts_with(&written(&item)));
                        assert_eq!(item.find_in(&bytes), expected, "{item:?} in {bytes:?}");
                    }
                }
            }
        }
    }
}
