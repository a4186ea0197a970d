//! Finds the end of an item in a file while its bytes arrive.
//!
//! The first byte of an item determines its structure: lengths, strings, fixed numbers of bytes, and repetitions of
//! these. So the end is found by skipping from length to length, without reading the content of strings. Each part is
//! skipped once, however the bytes are split, and the value is parsed only once the item is complete.
//!
//! This is cheaper than parsing the value again with each new piece. It also distinguishes incomplete items from
//! invalid ones: after a length that is too large, the scanner waits for more bytes and reserves nothing.

use super::hash_template::{FIELDS_PACKED, FIELDS_PLAIN, HashTemplates};
use super::listpack::Listpack;
use super::read::{RdbReader, RdbResult, RdbValueError};
use super::write::{ENCODED_INT8, ENCODED_INT16, ENCODED_INT32, ENCODED_LZF};
use super::{VERSION_VALKEY, value_type};
use ItemPart::{Array, ArrayValue, Bytes, Double, Length, Module, Template, TemplateFields, Text, Times};

/// The parts of items.
#[derive(Clone, Copy, Debug)]
pub(super) enum ItemPart {
    /// A fixed number of bytes.
    Bytes(u64),
    /// A number that is encoded as a length.
    Length,
    /// A string in any encoding.
    Text,
    /// A double as text after a length of one byte.
    Double,
    /// A length, then these parts as many times. There is at least one part.
    Times(&'static [ItemPart]),
    /// Data of a module: numbers and strings, each after its type, up to an end marker.
    Module,
    /// A sparse array: the number of its elements, whether it has an insert position, and that position. Then the
    /// elements, each with its index.
    Array,
    /// An element of an array: its type, and a number or a string.
    ArrayValue,
    /// The ID of a hash template, then a string for each of its fields.
    Template,
    /// The field names of a hash, in a listpack or as strings. With `has_values`, a string for each follows.
    TemplateFields { has_values: bool },
}

/// Just a key.
const KEY: &[ItemPart] = &[Text];
const NOTHING: &[ItemPart] = &[];

const NODES: ItemPart = Times(&[Text, Text]);
const PENDING: ItemPart = Times(&[Bytes(16), Bytes(8), Length]);
const CONSUMERS: ItemPart = Times(&[Text, Bytes(8), Times(&[Bytes(16)])]);
const CONSUMERS_ACTIVE: ItemPart = Times(&[Text, Bytes(8), Bytes(8), Times(&[Bytes(16)])]);
const GROUPS_ACTIVE: ItemPart = Times(&[Text, Length, Length, Length, PENDING, CONSUMERS_ACTIVE]);
/// The IDs by which the messages of each producer are recognized.
const PRODUCERS: ItemPart = Times(&[Text, Times(&[Text, Length, Length])]);

/// The first byte of the metadata that modules attach to the next key.
pub(super) const KEY_METADATA: u8 = 243;

/// Whether a version has [`KEY_METADATA`]: since Redis 8.6. In Valkey the byte has another meaning.
pub(super) fn has_key_metadata(version: u16) -> bool {
    (13..VERSION_VALKEY).contains(&version)
}

/// The parts after [`KEY_METADATA`]: the kind of each metadata, and the data.
pub(super) const METADATA: &[ItemPart] = &[Times(&[Bytes(4), Module])];

/// The size of the metadata at the start of a payload, which is 0 if there is none.
///
/// # Errors
///
/// [`RdbValueError::Corrupt`]
pub(super) fn metadata_len(payload: &[u8], version: u16) -> RdbResult<usize> {
    if payload.first() != Some(&KEY_METADATA) || !has_key_metadata(version) {
        return Ok(0);
    }
    let mut scanner = ItemScanner::of(METADATA);
    if scanner.advance(payload, &HashTemplates::default())? { Ok(scanner.len()) } else { Err(RdbValueError::Corrupt) }
}

/// The parts of a value. `None` if the type does not exist.
pub(super) fn value(kind: u8, version: u16) -> Option<&'static [ItemPart]> {
    if kind >= value_type::HASH_2 && version >= VERSION_VALKEY {
        return match kind {
            value_type::HASH_2 => Some(&[Times(&[Text, Text, Bytes(8)])]),
            value_type::PATH_HASH => Some(&[Times(&[Text, Times(&[Text, Text])])]),
            _ => None,
        };
    }
    Some(match kind {
        value_type::STRING
        | value_type::HASH_ZIPMAP
        | value_type::LIST_ZIPLIST
        | value_type::SET_INTSET
        | value_type::ZSET_ZIPLIST
        | value_type::HASH_ZIPLIST
        | value_type::HASH_LISTPACK
        | value_type::ZSET_LISTPACK
        | value_type::SET_LISTPACK
        | value_type::HASH_TEMPLATE_LISTPACK_REF
        | value_type::HASH_LISTPACK_EX_EARLY => &[Text],
        value_type::LIST | value_type::SET | value_type::LIST_QUICKLIST => &[Times(&[Text])],
        value_type::LIST_QUICKLIST_2 => &[Times(&[Length, Text])],
        value_type::ZSET => &[Times(&[Text, Double])],
        value_type::ZSET_2 => &[Times(&[Text, Bytes(8)])],
        value_type::HASH => &[Times(&[Text, Text])],
        value_type::HASH_METADATA_EARLY => &[Times(&[Length, Text, Text])],
        value_type::HASH_METADATA => &[Bytes(8), Times(&[Length, Text, Text])],
        value_type::HASH_LISTPACK_EX | value_type::SET_LISTPACK_EX => &[Bytes(8), Text],
        value_type::SET_METADATA => &[Bytes(8), Times(&[Length, Text])],
        value_type::BITMAP => &[Length, Text],
        value_type::HASH_TEMPLATE_LISTPACK => &[TemplateFields { has_values: false }, Text],
        value_type::HASH_TEMPLATE_ARRAY => &[TemplateFields { has_values: true }],
        value_type::HASH_TEMPLATE_ARRAY_REF => &[Template],
        value_type::STREAM_LISTPACKS => {
            &[NODES, Length, Length, Length, Times(&[Text, Length, Length, PENDING, CONSUMERS])]
        }
        value_type::STREAM_LISTPACKS_2 => {
            const GROUPS: ItemPart = Times(&[Text, Length, Length, Length, PENDING, CONSUMERS]);
            &[NODES, Length, Length, Length, Length, Length, Length, Length, Length, GROUPS]
        }
        value_type::STREAM_LISTPACKS_3 => {
            &[NODES, Length, Length, Length, Length, Length, Length, Length, Length, GROUPS_ACTIVE]
        }
        value_type::STREAM_LISTPACKS_4 => &[
            NODES,
            Length,
            Length,
            Length,
            Length,
            Length,
            Length,
            Length,
            Length,
            GROUPS_ACTIVE,
            Length,
            Length,
            PRODUCERS,
            Length,
            Length,
        ],
        value_type::STREAM_LISTPACKS_5 => {
            const RELEASED: ItemPart = Times(&[Bytes(16)]);
            const GROUPS: ItemPart = Times(&[Text, Length, Length, Length, PENDING, CONSUMERS_ACTIVE, RELEASED]);
            &[
                NODES, Length, Length, Length, Length, Length, Length, Length, Length, GROUPS, Length, Length,
                PRODUCERS, Length, Length,
            ]
        }
        value_type::ARRAY => &[Array],
        value_type::MODULE_2 => &[Length, Module],
        _ => return None,
    })
}

/// The maximum depth of nested repetitions: a stream's groups, their consumers and the pending entries of these, plus
/// the value itself and the key.
const DEPTH: usize = 5;

/// A scanner for the end of one item.
#[derive(Debug)]
pub(super) struct ItemScanner {
    /// Bytes of the item that were skipped.
    len: usize,
    /// Bytes after these that belong to a part of known length.
    ahead: u64,
    /// The remaining repetitions, the innermost last.
    repetitions: [Repetition; DEPTH],
    depth: usize,
}

/// Parts that repeat. The current round is included.
#[derive(Clone, Copy, Debug)]
struct Repetition {
    parts: &'static [ItemPart],
    at: usize,
    rounds: u64,
}

/// The start of a part: its size, and what follows.
struct PartPrefix {
    len: usize,
    then: PartRest,
}

enum PartRest {
    /// This many bytes complete the part.
    Bytes(u64),
    /// These parts follow, this many times.
    Repeat(&'static [ItemPart], u64),
    /// This many bytes follow, then the same part again.
    Again(u64),
    /// A string follows, then the same part again.
    AgainBehindText,
}

impl ItemScanner {
    /// An item that consists of its first byte and these parts.
    pub(super) fn of(parts: &'static [ItemPart]) -> ItemScanner {
        let mut scanner = ItemScanner {
            len: 0,
            ahead: 1,
            repetitions: [Repetition { parts: NOTHING, at: 0, rounds: 1 }; DEPTH],
            depth: 0,
        };
        scanner.push(parts, 1);
        scanner
    }

    /// As [`ItemScanner::of`], with a key between the first byte and the parts.
    pub(super) fn of_entry(parts: &'static [ItemPart]) -> ItemScanner {
        let mut scanner = ItemScanner::of(parts);
        scanner.push(KEY, 1);
        scanner
    }

    /// Bytes of the item that were skipped. This is its size once it is complete.
    pub(super) fn len(&self) -> usize {
        self.len
    }

    /// Continues in a window that begins with the item. It must contain all bytes of the previous call. Returns true
    /// once the item is complete.
    ///
    /// # Errors
    ///
    /// [`RdbValueError::Corrupt`] if a length or a string is invalid, whatever follows.
    pub(super) fn advance(&mut self, window: &[u8], templates: &HashTemplates) -> RdbResult<bool> {
        loop {
            let skipped = self.ahead.min((window.len() - self.len) as u64);
            self.len += skipped as usize;
            self.ahead -= skipped;
            if self.ahead > 0 {
                return Ok(false);
            }
            let Some(repetition) = self.repetitions[..self.depth].last_mut() else { return Ok(true) };
            let Some(&part) = repetition.parts.get(repetition.at) else {
                repetition.at = 0;
                repetition.rounds -= 1;
                self.depth -= usize::from(repetition.rounds == 0);
                continue;
            };
            let Some(head) = part.head(&window[self.len..], templates)? else { return Ok(false) };
            self.len += head.len;
            repetition.at += 1;
            match head.then {
                PartRest::Bytes(bytes) => self.ahead = bytes,
                PartRest::Repeat(_, 0) => {}
                PartRest::Repeat(parts, rounds) => self.push(parts, rounds),
                PartRest::Again(bytes) => {
                    repetition.at -= 1;
                    self.ahead = bytes;
                }
                PartRest::AgainBehindText => {
                    repetition.at -= 1;
                    self.push(KEY, 1);
                }
            }
        }
    }

    fn push(&mut self, parts: &'static [ItemPart], rounds: u64) {
        self.repetitions[self.depth] = Repetition { parts, at: 0, rounds };
        self.depth += 1;
    }
}

impl ItemPart {
    /// Decodes the start of the part. `None` if more bytes are needed.
    fn head(self, bytes: &[u8], templates: &HashTemplates) -> RdbResult<Option<PartPrefix>> {
        let head = |len, then| Ok(Some(PartPrefix { len, then }));
        match self {
            Bytes(count) => head(0, PartRest::Bytes(count)),
            Length => Ok(length(bytes)?.map(|(_, len)| PartPrefix { len, then: PartRest::Bytes(0) })),
            Text => Ok(text(bytes)?.map(|(rest, len)| PartPrefix { len, then: PartRest::Bytes(rest) })),
            Double => match bytes.first() {
                None => Ok(None),
                // NaN and the two infinities.
                Some(253..) => head(1, PartRest::Bytes(0)),
                Some(&count) => head(1, PartRest::Bytes(count.into())),
            },
            Times(parts) => {
                Ok(length(bytes)?.map(|(count, len)| PartPrefix { len, then: PartRest::Repeat(parts, count) }))
            }
            Module => module(bytes),
            Array => array(bytes),
            ArrayValue => array_value(bytes),
            Template => match length(bytes)? {
                None => Ok(None),
                Some((id, len)) => head(len, PartRest::Repeat(&[Text], templates.fields_len(id)?)),
            },
            TemplateFields { has_values } => template_fields(bytes, has_values),
        }
    }
}

/// The field names of a hash with its own template. Names in a listpack are counted once all of it has arrived.
fn template_fields(bytes: &[u8], has_values: bool) -> RdbResult<Option<PartPrefix>> {
    let Some((encoding, start)) = length(bytes)? else { return Ok(None) };
    let names = &bytes[start..];
    match encoding {
        FIELDS_PLAIN => {
            let parts: &'static [ItemPart] = if has_values { &[Text, Text] } else { &[Text] };
            Ok(length(names)?.map(|(count, len)| PartPrefix { len: start + len, then: PartRest::Repeat(parts, count) }))
        }
        FIELDS_PACKED => {
            let complete = text(names)?.filter(|&(rest, len)| rest <= (names.len() - len) as u64);
            let Some((rest, len)) = complete else { return Ok(None) };
            let values = if has_values { Listpack::open(&RdbReader::new(names, 0).string()?)?.len() } else { 0 };
            Ok(Some(PartPrefix { len: start + len + rest as usize, then: PartRest::Repeat(&[Text], values as u64) }))
        }
        _ => Err(RdbValueError::Corrupt),
    }
}

/// A module's value after its type: a number, a float, a double or a string, or the end marker.
fn module(bytes: &[u8]) -> RdbResult<Option<PartPrefix>> {
    let Some((kind, len)) = length(bytes)? else { return Ok(None) };
    let then = match kind {
        0 => PartRest::Bytes(0),
        1 | 2 => match length(&bytes[len..])? {
            None => return Ok(None),
            Some((_, number)) => PartRest::Again(number as u64),
        },
        3 => PartRest::Again(4),
        4 => PartRest::Again(8),
        5 => PartRest::AgainBehindText,
        _ => return Err(RdbValueError::Corrupt),
    };
    Ok(Some(PartPrefix { len, then }))
}

/// The start of a sparse array, up to its first element.
fn array(bytes: &[u8]) -> RdbResult<Option<PartPrefix>> {
    let Some((count, mut len)) = length(bytes)? else { return Ok(None) };
    match bytes.get(len) {
        None => return Ok(None),
        Some(0) => len += 1,
        Some(1) => match length(&bytes[len + 1..])? {
            None => return Ok(None),
            Some((_, position)) => len += 1 + position,
        },
        Some(_) => return Err(RdbValueError::Corrupt),
    }
    Ok(Some(PartPrefix { len, then: PartRest::Repeat(&[Length, ArrayValue], count) }))
}

/// An array's element after its index: a long or short string, an integer or a double.
fn array_value(bytes: &[u8]) -> RdbResult<Option<PartPrefix>> {
    let (len, rest) = match bytes.first() {
        None => return Ok(None),
        Some(1 | 2) => (1, 8),
        Some(0 | 3) => match text(&bytes[1..])? {
            None => return Ok(None),
            Some((rest, len)) => (1 + len, rest),
        },
        Some(_) => return Err(RdbValueError::Corrupt),
    };
    Ok(Some(PartPrefix { len, then: PartRest::Bytes(rest) }))
}

/// A length and its encoded size.
fn length(bytes: &[u8]) -> RdbResult<Option<(u64, usize)>> {
    let Some(&first) = bytes.first() else { return Ok(None) };
    Ok(match first {
        0x00..0x40 => Some((first.into(), 1)),
        0x40..0x80 => bytes.get(1).map(|&low| (u64::from(first & 0x3f) << 8 | u64::from(low), 2)),
        0x80 => bytes[1..].first_chunk().map(|&bytes| (u32::from_be_bytes(bytes).into(), 5)),
        0x81 => bytes[1..].first_chunk().map(|&bytes| (u64::from_be_bytes(bytes), 9)),
        _ => return Err(RdbValueError::Corrupt),
    })
}

/// The size of a string's content and of the prefix before it.
fn text(bytes: &[u8]) -> RdbResult<Option<(u64, usize)>> {
    let Some(&first) = bytes.first() else { return Ok(None) };
    match first {
        ENCODED_INT8 => Ok(Some((1, 1))),
        ENCODED_INT16 => Ok(Some((2, 1))),
        ENCODED_INT32 => Ok(Some((4, 1))),
        ENCODED_LZF => {
            let Some((packed, one)) = length(&bytes[1..])? else { return Ok(None) };
            Ok(length(&bytes[1 + one..])?.map(|(_, two)| (packed, 1 + one + two)))
        }
        _ => length(bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{RdbLimits, push_length, push_string};
    use super::*;

    /// Scans an item of these parts at once and byte by byte, and returns its size without the first byte.
    fn len(parts: &'static [ItemPart], bytes: &[u8]) -> RdbResult<Option<usize>> {
        let item = [&[0], bytes].concat();
        let templates = HashTemplates::default();
        let mut scanner = ItemScanner::of(parts);
        let found = scanner.advance(&item, &templates).map(|is_whole| is_whole.then(|| scanner.len() - 1));
        let mut scanner = ItemScanner::of(parts);
        let mut piecewise = Ok(None);
        for end in 0..=item.len() {
            piecewise = scanner.advance(&item[..end], &templates).map(|is_whole| is_whole.then(|| scanner.len() - 1));
            if piecewise != Ok(None) {
                break;
            }
        }
        assert_eq!(piecewise, found, "{}", bytes.escape_ascii());
        found
    }

    #[test]
    fn parts_end_where_their_lengths_say() {
        let cases: [(&[ItemPart], &[u8], usize); 16] = [
            (&[], b"x", 0),
            (&[Bytes(3)], b"abcd", 3),
            (&[Length, Length], b"\x3f\x40\x40x", 3),
            (&[Length, Length], b"\x80\0\0\0\x01\x81\0\0\0\0\0\0\0\x01x", 14),
            (&[Text], b"\x03foox", 4),
            (&[Text, Text, Text], b"\xc0\x01\xc1\x01\x02\xc2\x01\x02\x03\x04x", 10),
            (&[Text], b"\xc3\x03\x40\x40abcx", 7),
            (&[Double, Double, Double], b"\x031.5\xfe\xfdx", 6),
            (&[Times(&[Text, Length])], b"\x02\x01a\x01\x01b\x02x", 7),
            (&[Times(&[Text]), Length], b"\x00\x05x", 2),
            (&[Times(&[Times(&[Length])])], b"\x03\x01\x09\x00\x02\x07\x08x", 7),
            (&[Module], b"\x01\x05\x02\x40\x40\x03abcd\x04abcdefgh\x05\x03foo\x00x", 25),
            (&[Module, Length], b"\x00\x00x", 2),
            (&[Module], b"\x05\xc0\x07\x00x", 4),
            (&[Array], b"\x02\x00\x00\x03\x01a\x40\x47\x01\x0c\0\0\0\0\0\0\0x", 17),
            (&[Array, Length], b"\x00\x01\x40\x40\x05x", 5),
        ];
        for (parts, bytes, expected) in cases {
            assert_eq!(len(parts, bytes), Ok(Some(expected)), "{}", bytes.escape_ascii());
            for cut in 0..expected {
                assert_eq!(len(parts, &bytes[..cut]), Ok(None), "{}", bytes[..cut].escape_ascii());
            }
        }
    }

    #[test]
    fn invalid_lengths_fail_immediately() {
        for bytes in [&b"\x82"[..], b"\xbf", b"\xc0", b"\xff"] {
            assert_eq!(len(&[Length], bytes), Err(RdbValueError::Corrupt));
            assert_eq!(len(&[Times(&[Text])], bytes), Err(RdbValueError::Corrupt));
        }
        for bytes in [&b"\x82"[..], b"\xc4", b"\xff", b"\xc3\xc0", b"\xc3\x01\xc0"] {
            assert_eq!(len(&[Text], bytes), Err(RdbValueError::Corrupt));
        }
        assert_eq!(len(&[Module], b"\x06"), Err(RdbValueError::Corrupt));
        assert_eq!(len(&[Array], b"\x01\x02"), Err(RdbValueError::Corrupt));
        assert_eq!(len(&[Array], b"\x01\x00\x05\x04"), Err(RdbValueError::Corrupt));
    }

    #[test]
    fn announced_lengths_reserve_no_memory() {
        let huge = b"\x81\xff\xff\xff\xff\xff\xff\xff\xff";
        for parts in [&[Text][..], &[Times(&[Text])], &[Times(&[Times(&[Bytes(16)])])]] {
            assert_eq!(len(parts, huge), Ok(None));
        }
        assert_eq!(len(&[Text], b"\xc3\x81\x10\0\0\0\0\0\0\0\x01abc"), Ok(None));
    }

    #[test]
    fn every_supported_type_has_parts() {
        for version in [11, 15, 80, 81] {
            for kind in 0..=u8::MAX {
                let loaded = RdbReader::new(b"", version).value(kind, &RdbLimits::default()).err();
                let is_unknown = matches!(loaded, Some(RdbValueError::UnknownType(_)));
                assert_eq!(value(kind, version).is_none(), is_unknown, "{kind}");
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn the_scanned_size_matches_the_written_size(text: Vec<u8>, count: u64, compress: bool) {
            let mut bytes = Vec::new();
            push_string(&mut bytes, &text, compress);
            push_length(&mut bytes, count);
            proptest::prop_assert_eq!(len(&[Text, Length], &bytes), Ok(Some(bytes.len())));
        }
    }
}
