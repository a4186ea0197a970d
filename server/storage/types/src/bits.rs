//! Strings as arrays of bits. Bit 0 is the highest bit of the first byte. Bits after the end of the string are 0.
//!
//! The integers of BITFIELD are in `bits/field`.

mod field;

pub use field::{BitfieldType, Overflow, get, increment, set};
use larder_base::{number, vectors};
use std::ops::Range;

/// The unit of a range's bounds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitRangeUnit {
    Byte,
    Bit,
}

/// A range as in BITCOUNT and BITPOS: both bounds are inclusive, and negative ones count from the end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BitRange {
    pub start: i64,
    pub end: i64,
    pub unit: BitRangeUnit,
}

impl BitRange {
    /// The whole string.
    pub const ALL: BitRange = BitRange { start: 0, end: -1, unit: BitRangeUnit::Byte };

    /// Whether both bounds are negative and in the wrong order.
    ///
    /// If both are before the first byte, they are clamped to it and select that byte. Only BITCOUNT checks for this
    /// case first and returns 0.
    pub fn is_backwards(&self) -> bool {
        self.start < 0 && self.end < 0 && self.start > self.end
    }

    /// The bits of a string of `bytes` bytes that are in the range. Empty if it ends before it starts.
    fn bits(&self, bytes: usize) -> Range<u64> {
        let (length, width) = match self.unit {
            BitRangeUnit::Byte => (bytes as i64, 8),
            BitRangeUnit::Bit => (bytes as i64 * 8, 1),
        };
        let from_start = |end: i64| if end < 0 { (end + length).max(0) } else { end };
        let (start, end) = (from_start(self.start), from_start(self.end).min(length - 1));
        if start > end { 0..0 } else { start as u64 * width..(end as u64 + 1) * width }
    }
}

/// The number of 1 bits in a range. The string has `length` bytes and is passed in `parts`.
pub fn count<'a>(parts: impl IntoIterator<Item = &'a [u8]>, length: usize, span: &BitRange) -> u64 {
    if span.is_backwards() {
        return 0;
    }
    let wanted = span.bits(length);
    vectors::widest(
        #[inline(always)]
        || {
            let mut ones = 0;
            for (_, bytes, bits) in overlapping_parts(parts, wanted) {
                ones += count_in(bytes, &bits);
            }
            ones
        },
    )
}

/// The first bit in a range that equals `bit`, counted from the start of the string.
///
/// The string has `length` bytes and is passed in `parts`. BITPOS without an end treats the string as if zeros followed
/// it: with `is_open`, a search for 0 can match the first bit after the last byte. An empty range has no such match.
pub fn position<'a>(
    parts: impl IntoIterator<Item = &'a [u8]>,
    length: usize,
    bit: bool,
    span: &BitRange,
    is_open: bool,
) -> Option<u64> {
    let wanted = span.bits(length);
    let beyond = (!bit && is_open && !wanted.is_empty()).then_some(length as u64 * 8);
    let found =
        overlapping_parts(parts, wanted).find_map(|(start, bytes, bits)| Some(start + position_in(bytes, bit, &bits)?));
    found.or(beyond)
}

/// The parts that overlap the wanted bits. For each, the number of bits before it, and its own bits that are wanted.
fn overlapping_parts<'a>(
    parts: impl IntoIterator<Item = &'a [u8]>,
    wanted: Range<u64>,
) -> impl Iterator<Item = (u64, &'a [u8], Range<u64>)> {
    let mut end = 0;
    parts
        .into_iter()
        .map(move |bytes| {
            let start = end;
            end += bytes.len() as u64 * 8;
            (start, end, bytes)
        })
        .skip_while(move |&(_, end, _)| end <= wanted.start)
        .take_while(move |&(start, ..)| start < wanted.end)
        .map(move |(start, end, bytes)| (start, bytes, wanted.start.saturating_sub(start)..wanted.end.min(end) - start))
}

/// The number of 1 bits in a range that is not empty.
#[inline(always)]
fn count_in(bytes: &[u8], bits: &Range<u64>) -> u64 {
    let (first, last) = (bits.start as usize / 8, (bits.end - 1) as usize / 8);
    let before = bytes[first] & !after_start(bits.start);
    let after = bytes[last] & !before_end(bits.end);
    count_ones(&bytes[first..=last]) - u64::from(before.count_ones()) - u64::from(after.count_ones())
}

/// The first bit that equals `bit` in a range that is not empty.
fn position_in(bytes: &[u8], bit: bool, bits: &Range<u64>) -> Option<u64> {
    let (first, last) = (bits.start as usize / 8, (bits.end - 1) as usize / 8);
    let byte = first_byte(bytes, first..last + 1, bit, bits)?;
    let matching = candidates(bytes, byte, bit, bits);
    Some(byte as u64 * 8 + u64::from(matching.leading_zeros()))
}

/// The first of these bytes with a matching bit in the range.
fn first_byte(bytes: &[u8], range: Range<usize>, bit: bool, bits: &Range<u64>) -> Option<usize> {
    let has = |&byte: &usize| candidates(bytes, byte, bit, bits) != 0;
    let last = range.end - 1;
    if has(&range.start) {
        return Some(range.start);
    }
    // The bytes between the ends are completely in the range, so blocks without a match are skipped at once.
    let passed = if bit { 0 } else { u8::MAX };
    let middle = bytes.get(range.start + 1..last).unwrap_or_default();
    let words = middle.as_chunks::<32>().0;
    let skipped = words.iter().position(|word| word.iter().fold(false, |other, &byte| other | (byte != passed)));
    let start = range.start + 1 + 32 * skipped.unwrap_or(words.len());
    (start..=last).find(has)
}

/// The bits of a byte that are in the range and match, as ones.
fn candidates(bytes: &[u8], byte: usize, bit: bool, bits: &Range<u64>) -> u8 {
    let mut matching = if bit { bytes[byte] } else { !bytes[byte] };
    if bits.start as usize / 8 == byte {
        matching &= after_start(bits.start);
    }
    if (bits.end - 1) as usize / 8 == byte {
        matching &= before_end(bits.end);
    }
    matching
}

/// Selects the bits from `start` on, in the byte that contains `start`.
fn after_start(start: u64) -> u8 {
    u8::MAX >> (start % 8)
}

/// Selects the bits before `end`, in the byte that contains `end - 1`.
fn before_end(end: u64) -> u8 {
    u8::MAX << ((8 - end % 8) % 8)
}

#[inline(always)]
fn count_ones(bytes: &[u8]) -> u64 {
    /// What one round of the vectorized loop takes.
    const BLOCK: usize = 128;
    const MASKS: [[u8; BLOCK]; 2] = [[0; BLOCK], [u8::MAX; BLOCK]];
    let Some(last) = bytes.last_chunk::<BLOCK>() else {
        let (words, rest) = bytes.as_chunks();
        return count_in_words(words) + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>();
    };
    // A string in pieces has a rest for each, so that takes vectors too: the last block, without what was counted.
    let (blocks, rest) = bytes.split_at(bytes.len() / BLOCK * BLOCK);
    let mask = &MASKS.as_flattened()[rest.len()..][..BLOCK];
    let rest: [u8; BLOCK] = std::array::from_fn(|at| last[at] & mask[at]);
    count_in_words(blocks.as_chunks().0) + count_in_words(rest.as_chunks().0)
}

#[inline(always)]
fn count_in_words(words: &[[u8; 8]]) -> u64 {
    let mut ones = 0;
    for word in words {
        ones += u64::from(u64::from_ne_bytes(*word).count_ones());
    }
    ones
}

/// The operations of BITOP that combine strings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BitOp {
    And,
    Or,
    Xor,
    /// The bits of the first string that no other has.
    Diff,
    /// The bits that the first string lacks and any other has.
    Diff1,
    /// The bits of the first string that any other has.
    AndOr,
    /// The bits that exactly one string has.
    One,
}

impl BitOp {
    /// Whether the operation combines the first string with all others, so that it needs at least two.
    pub fn compares_first(self) -> bool {
        matches!(self, BitOp::Diff | BitOp::Diff1 | BitOp::AndOr)
    }
}

/// The combination of several strings. It is as long as the longest. Shorter strings are extended with zeros.
///
/// Strings are added one after the other, and each may consist of several parts.
pub struct BitOpResult {
    operation: BitOp,
    length: usize,
    result: Vec<u8>,
    /// The first string, if the operation compares it with the others. For [`BitOp::One`], the bits that several
    /// strings have. Otherwise empty.
    other: Vec<u8>,
    /// Whether no string was added yet.
    is_new: bool,
}

impl BitOpResult {
    /// An empty combination. `length` is the length of the longest string, in bytes.
    pub fn new(operation: BitOp, length: usize) -> BitOpResult {
        let other = vec![0; if operation == BitOp::One { length } else { 0 }];
        BitOpResult { operation, length, result: Vec::with_capacity(length), other, is_new: true }
    }

    /// Adds a string.
    pub fn add<'a>(&mut self, parts: impl IntoIterator<Item = &'a [u8]>) {
        let operation = self.operation;
        if std::mem::replace(&mut self.is_new, false) {
            let first = if operation.compares_first() { &mut self.other } else { &mut self.result };
            first.reserve_exact(self.length);
            parts.into_iter().for_each(|part| first.extend_from_slice(part));
            first.resize(self.length, 0);
            return self.result.resize(self.length, 0);
        }
        let mut at = 0;
        for part in parts {
            let range = at..at + part.len();
            if operation == BitOp::One {
                let bytes = self.other[range.clone()].iter_mut().zip(&self.result[range.clone()]).zip(part);
                bytes.for_each(|((repeated, byte), other)| *repeated |= byte & other);
            }
            let result = &mut self.result[range];
            vectors::widest(
                #[inline(always)]
                || fold(operation, result, part),
            );
            at += part.len();
        }
        if operation == BitOp::And {
            self.result[at..].fill(0);
        }
    }

    pub fn into_bytes(mut self) -> Vec<u8> {
        let pairs = self.result.iter_mut().zip(&self.other);
        match self.operation {
            BitOp::And | BitOp::Or | BitOp::Xor => {}
            BitOp::Diff => pairs.for_each(|(byte, first)| *byte = first & !*byte),
            BitOp::Diff1 | BitOp::One => pairs.for_each(|(byte, other)| *byte &= !other),
            BitOp::AndOr => pairs.for_each(|(byte, first)| *byte &= first),
        }
        self.result
    }
}

#[inline(always)]
fn fold(operation: BitOp, result: &mut [u8], other: &[u8]) {
    let pairs = result.iter_mut().zip(other);
    match operation {
        BitOp::And => pairs.for_each(|(byte, other)| *byte &= other),
        BitOp::Xor => pairs.for_each(|(byte, other)| *byte ^= other),
        BitOp::Or | BitOp::Diff | BitOp::Diff1 | BitOp::AndOr | BitOp::One => {
            pairs.for_each(|(byte, other)| *byte |= other);
        }
    }
}

/// Inverts all bits of a string.
pub fn invert(bytes: &mut [u8]) {
    vectors::widest(
        #[inline(always)]
        || bytes.iter_mut().for_each(|byte| *byte = !*byte),
    );
}

/// Reads one bit.
pub fn get_bit(bytes: &[u8], offset: u64) -> bool {
    usize::try_from(offset / 8).ok().and_then(|at| bytes.get(at)).is_some_and(|byte| byte & mask(offset) != 0)
}

/// Sets one bit and returns its old value.
///
/// # Panics
///
/// If the string is too short: see [`bytes_for`].
pub fn set_bit(bytes: &mut [u8], offset: u64, bit: bool) -> bool {
    let byte = &mut bytes[offset as usize / 8];
    let old = *byte & mask(offset) != 0;
    if bit {
        *byte |= mask(offset);
    } else {
        *byte &= !mask(offset);
    }
    old
}

fn mask(offset: u64) -> u8 {
    0x80 >> (offset % 8)
}

/// The length in bytes that a string needs for `width` bits at `offset`.
pub fn bytes_for(offset: u64, width: u32) -> usize {
    (offset + u64::from(width)).div_ceil(8) as usize
}

/// Parses a bit offset. It must be in a byte before `bytes_max` (the setting `proto-max-bulk-len`).
///
/// With a `width`, `#3` means three times that width, as in BITFIELD.
pub fn parse_offset(text: &[u8], width: Option<u32>, bytes_max: u64) -> Option<u64> {
    let offset = match (text.strip_prefix(b"#"), width) {
        (Some(number), Some(width)) => number::parse_i64(number)?.checked_mul(i64::from(width))?,
        _ => number::parse_i64(text)?,
    };
    u64::try_from(offset).ok().filter(|offset| offset / 8 < bytes_max)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const fn span(start: i64, end: i64, unit: BitRangeUnit) -> BitRange {
        BitRange { start, end, unit }
    }

    #[test]
    fn ones_are_counted_in_parts() {
        // The replies of redis-server for a string of ff f0 00.
        let cases = [
            (span(5, 30, BitRangeUnit::Bit), 7),
            (span(7, 7, BitRangeUnit::Bit), 1),
            (span(-1, -5, BitRangeUnit::Byte), 0),
            (span(-100, -50, BitRangeUnit::Byte), 8),
            (span(0, 100, BitRangeUnit::Byte), 12),
            (span(3, 100, BitRangeUnit::Byte), 0),
            (span(i64::MIN, i64::MAX, BitRangeUnit::Bit), 12),
            (BitRange::ALL, 12),
        ];
        for (span, ones) in cases {
            assert_eq!(count([&b"\xff\xf0\x00"[..]], 3, &span), ones, "{span:?}");
        }
        assert_eq!(count([&b""[..]], 0, &BitRange::ALL), 0);
    }

    #[test]
    fn the_first_bit_is_found_in_parts() {
        // The replies of redis-server for a string of ff f0 00.
        let cases = [
            (false, BitRange::ALL, true, Some(12)),
            (true, span(2, -1, BitRangeUnit::Byte), true, None),
            (false, span(0, 0, BitRangeUnit::Byte), false, None),
            (false, span(0, -1, BitRangeUnit::Byte), false, Some(12)),
            (true, span(-3, -2, BitRangeUnit::Bit), false, None),
            (false, span(7, 15, BitRangeUnit::Bit), false, Some(12)),
            (false, span(3, 1, BitRangeUnit::Byte), false, None),
            (false, span(100, -1, BitRangeUnit::Byte), true, None),
            (true, span(-5, -8, BitRangeUnit::Byte), false, Some(0)),
            (true, span(-1, -2, BitRangeUnit::Byte), false, None),
        ];
        for (bit, span, is_open, found) in cases {
            assert_eq!(position([&b"\xff\xf0\x00"[..]], 3, bit, &span, is_open), found, "{bit} {span:?}");
        }
    }

    #[test]
    fn a_zero_after_the_string_is_found_if_the_end_is_open() {
        let zero_in = |bytes: &[u8], span, is_open| position([bytes], bytes.len(), false, &span, is_open);
        assert_eq!(zero_in(b"\xff\xff", BitRange::ALL, true), Some(16));
        assert_eq!(zero_in(b"\xff\xff", BitRange::ALL, false), None);
        assert_eq!(zero_in(b"\xff\xff", span(2, -1, BitRangeUnit::Byte), true), None);
        assert_eq!(zero_in(b"", BitRange::ALL, true), None);
    }

    #[test]
    fn strings_of_any_length_are_combined() {
        let strings: [&[u8]; 3] = [b"\xf0\xff", b"\x3c", b"\xff\x0f\x01"];
        let combine = |operation| {
            let mut combined = BitOpResult::new(operation, 3);
            strings.iter().for_each(|string| combined.add(string.chunks(2)));
            combined.into_bytes()
        };
        assert_eq!(combine(BitOp::And), b"\x30\x00\x00");
        assert_eq!(combine(BitOp::Or), b"\xff\xff\x01");
        assert_eq!(combine(BitOp::Xor), b"\x33\xf0\x01");
        assert_eq!(combine(BitOp::Diff), b"\x00\xf0\x00");
        assert_eq!(combine(BitOp::Diff1), b"\x0f\x00\x01");
        assert_eq!(combine(BitOp::AndOr), b"\xf0\x0f\x00");
        assert_eq!(combine(BitOp::One), b"\x03\xf0\x01");
        assert_eq!(BitOpResult::new(BitOp::And, 0).into_bytes(), b"");
        let mut bytes = *b"\xf0\x00";
        invert(&mut bytes);
        assert_eq!(bytes, *b"\x0f\xff");
    }

    #[test]
    fn offsets_are_numbers_below_the_limit() {
        const MAX: u64 = 512 << 20;
        assert_eq!(parse_offset(b"4294967295", None, MAX), Some(4_294_967_295));
        assert_eq!(parse_offset(b"4294967296", None, MAX), None);
        assert_eq!(parse_offset(b"#3", Some(5), MAX), Some(15));
        for text in [&b"#3"[..], b"-1", b"", b"#", b"01", b"1.5"] {
            assert_eq!(parse_offset(text, None, MAX), None, "{}", text.escape_ascii());
        }
        assert_eq!(parse_offset(b"#9223372036854775807", Some(64), MAX), None);
        assert_eq!(parse_offset(b"#-1", Some(8), MAX), None);
    }

    #[test]
    fn bits_beyond_the_end_are_zero() {
        let mut bytes = vec![0; bytes_for(9, 1)];
        assert!(!set_bit(&mut bytes, 9, true));
        assert!(set_bit(&mut bytes, 9, true) && get_bit(&bytes, 9));
        assert!(set_bit(&mut bytes, 9, false) && !get_bit(&bytes, 9) && !get_bit(&bytes, u64::MAX));
    }

    proptest! {
        #[test]
        fn ranges_agree_with_a_bitwise_model(
            bytes in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..40),
                (0..200usize, any::<bool>(), 0..200usize, any::<u8>()).prop_map(|(length, ones, at, byte)| {
                    let mut bytes = vec![if ones { 255 } else { 0 }; length];
                    if let Some(place) = bytes.get_mut(at) {
                        *place = byte;
                    }
                    bytes
                }),
            ],
            start in -400..400i64,
            end in -400..1700i64,
            is_bits: bool,
            is_open: bool,
            part_length in 1..50usize,
        ) {
            let span = span(start, end, if is_bits { BitRangeUnit::Bit } else { BitRangeUnit::Byte });
            let part = span.bits(bytes.len());
            prop_assert!(part.end <= bytes.len() as u64 * 8);
            let ones = part.clone().filter(|&bit| get_bit(&bytes, bit) && !span.is_backwards()).count() as u64;
            prop_assert_eq!(count(bytes.chunks(part_length), bytes.len(), &span), ones);
            for bit in [true, false] {
                let beyond = (!bit && is_open && !part.is_empty()).then_some(bytes.len() as u64 * 8);
                let first = part.clone().find(|&at| get_bit(&bytes, at) == bit).or(beyond);
                let parts = bytes.chunks(part_length);
                prop_assert_eq!(position(parts, bytes.len(), bit, &span, is_open), first);
            }
        }
    }

    #[test]
    fn vectors_agree_with_the_portable_code() {
        let mut random = larder_testing::Random::new(1);
        for length in (1..200).chain([1012, 4099]) {
            let [one, other] = [0, 1].map(|_| (0..length).map(|_| random.next() as u8).collect::<Vec<u8>>());
            assert_eq!(count([&one[..]], length, &BitRange::ALL), count_ones(&one));
            assert_eq!(count_ones(&one), one.iter().map(|byte| u64::from(byte.count_ones())).sum());
            for operation in [BitOp::And, BitOp::Or, BitOp::Xor] {
                let mut combined = BitOpResult::new(operation, length);
                [&one, &other].into_iter().for_each(|bytes| combined.add([&bytes[..]]));
                let mut expected = one.clone();
                fold(operation, &mut expected, &other);
                assert_eq!(combined.into_bytes(), expected);
            }
        }
    }
}
