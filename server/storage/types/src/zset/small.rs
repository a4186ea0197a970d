//! A small sorted set: one packed block, ordered by score and member.
//!
//! ```text
//! entry  = header, score, member
//! header = encoding of the score (high four bits), encoding of the member (low four bits)
//! score  = 0 to 7: an integer of that many bytes; 8: an f32; 9: an f64
//! member = 0 to 5: that many bytes; 6: a length of one byte, then the bytes; 7: a length of four bytes, then the bytes;
//!          8 to 15: an integer of 1 to 8 bytes that represents its decimal text
//! ```
//!
//! All numbers are little-endian. Integers have the fewest bytes that can represent their value and sign. An entry has
//! at most as many bytes as the member and its score in Redis's listpack.
//!
//! A score of -0.0 is stored as an integer and becomes 0.0, as in Redis.

use super::super::element::bytes_equal;
use super::InsertOutcome;
use super::member::Member;
use crate::relocation::Relocation;
use larder_base::number;
use std::ops::Range;

const SCORE_F32: u8 = 8;
const SCORE_F64: u8 = 9;

/// Bytes of a score by its encoding.
const SCORE_BYTES: [usize; 10] = [0, 1, 2, 3, 4, 5, 6, 7, 4, 8];

/// Integers with a smaller magnitude are exact doubles and have at most seven bytes.
const INTEGER_LIMIT: f64 = (1u64 << 53) as f64;

const TEXT_SHORT_MAX: usize = 5;
const TEXT_BYTE: u8 = 6;
const TEXT_WORD: u8 = 7;
const TEXT_BYTE_MAX: usize = u8::MAX as usize;

/// Bytes of the length prefix by the member's encoding.
const LENGTH_BYTES: [usize; 16] = [0, 0, 0, 0, 0, 0, 1, 4, 0, 0, 0, 0, 0, 0, 0, 0];

/// An integer of `n` bytes has the encoding `NUMBER + n`.
const NUMBER: u8 = 7;

/// Bytes of an entry by its header, or 0 if the entry has a length prefix.
const ENTRY_BYTES: [u8; 256] = {
    let mut table = [0; 256];
    let mut header = 0;
    while header < SCORE_BYTES.len() * 16 {
        let member = match header % 16 {
            short @ 0..=TEXT_SHORT_MAX => Some(short),
            number @ 8.. => Some(number - NUMBER as usize),
            _ => None,
        };
        if let Some(member) = member {
            table[header] = (1 + SCORE_BYTES[header / 16] + member) as u8;
        }
        header += 1;
    }
    table
};

/// The block grows by this many bytes. It shrinks when four times as many are unused.
const STEP: usize = 16;

/// A small sorted set. All operations search from its start.
#[derive(Default)]
pub(super) struct SmallZSet {
    bytes: Vec<u8>,
    /// 32 bits suffice, since the block has at most 1 GiB.
    len: u32,
    /// See [`crate::oversized`].
    pub(super) is_oversized: bool,
}

/// An entry in the block.
#[derive(Clone, Copy)]
struct SmallZSetEntry<'a> {
    bytes: &'a [u8],
    header: u8,
    start: usize,
    end: usize,
}

/// An encoded member.
enum PackedMember<'a> {
    Number { bytes: [u8; 8], length: usize },
    Text(&'a [u8]),
}

impl SmallZSet {
    pub(super) fn prefetch_ptr(&self) -> *const u8 {
        self.bytes.as_ptr()
    }

    pub(super) fn len(&self) -> usize {
        self.len as usize
    }

    /// Heap bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes.capacity()
    }

    pub(super) fn score(&self, member: &[u8]) -> Option<f64> {
        Some(self.find(&PackedMember::of(member))?.1.score())
    }

    /// `decide` receives the current score and returns the new one, or `None` to change nothing.
    pub(super) fn upsert(&mut self, member: &[u8], decide: impl FnOnce(Option<f64>) -> Option<f64>) -> InsertOutcome {
        let packed = PackedMember::of(member);
        let Some((_, entry)) = self.find(&packed) else {
            let Some(score) = decide(None) else { return InsertOutcome::Skipped };
            self.insert(0, member, &packed, score);
            return InsertOutcome::Added;
        };
        let old = entry.score();
        match decide(Some(old)) {
            None => InsertOutcome::Skipped,
            Some(score) if score == old => InsertOutcome::Unchanged,
            Some(score) => {
                let place = entry.start..entry.end;
                self.bytes.drain(place.clone());
                self.len -= 1;
                // If the score has increased, the entries before still precede the new one.
                self.insert(if score > old { place.start } else { 0 }, member, &packed, score);
                InsertOutcome::Updated
            }
        }
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let (rank, entry) = self.find(&PackedMember::of(member))?;
        let score = entry.score();
        self.remove_ranks(rank..rank + 1);
        Some(score)
    }

    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) {
        if ranks.is_empty() {
            return;
        }
        let start = self.offset(ranks.start);
        let end = self.entries_from(start).nth(ranks.len() - 1).map_or(self.bytes.len(), |entry| entry.end);
        self.bytes.drain(start..end);
        self.len -= ranks.len() as u32;
        if self.bytes.capacity() - self.bytes.len() >= 4 * STEP {
            self.bytes.shrink_to(self.bytes.len().next_multiple_of(STEP));
        }
    }

    /// The rank and the score of a member.
    pub(super) fn rank(&self, member: &[u8]) -> Option<(usize, f64)> {
        let (rank, entry) = self.find(&PackedMember::of(member))?;
        Some((rank, entry.score()))
    }

    /// The number of members for which `is_before` returns true. They must precede all others.
    pub(super) fn partition_point(&self, is_before: impl Fn(&[u8], f64) -> bool) -> usize {
        self.entries_from(0).take_while(|entry| is_before(&entry.member(), entry.score())).count()
    }

    /// The members with these ranks, which must exist.
    pub(super) fn range(&self, ranks: Range<usize>) -> SmallIter<'_> {
        SmallIter { at: self.offset(ranks.start), small: self, len: ranks.len(), starts: Vec::new() }
    }

    /// The rank and the entry of a member.
    fn find(&self, packed: &PackedMember) -> Option<(usize, SmallZSetEntry<'_>)> {
        let (encoding, sought) = (packed.encoding(), packed.bytes());
        self.entries_from(0).enumerate().find(|(_, entry)| {
            // Entries with another encoding are skipped without comparing the member.
            entry.encoding() == encoding && bytes_equal(&self.bytes[entry.member_start()..entry.end], sought)
        })
    }

    /// Adds an entry. The caller guarantees that all entries before `from` precede it.
    fn insert(&mut self, from: usize, member: &[u8], packed: &PackedMember, score: f64) {
        let behind = self.entries_from(from).find(|entry| !entry.is_before(score, member));
        let at = behind.map_or(self.bytes.len(), |entry| entry.start);
        let (score_bytes, score_encoding) = pack_score(score);
        let score_bytes = &score_bytes[..SCORE_BYTES[usize::from(score_encoding)]];
        let encoding = packed.encoding();
        let member = packed.bytes();
        let length_bytes = &member.len().to_le_bytes()[..LENGTH_BYTES[usize::from(encoding)]];
        self.splice(at, &[&[score_encoding << 4 | encoding], score_bytes, length_bytes, member]);
        self.len += 1;
    }

    fn splice(&mut self, at: usize, parts: &[&[u8]]) {
        let added: usize = parts.iter().map(|part| part.len()).sum();
        let old = self.bytes.len();
        if old + added > self.bytes.capacity() {
            self.bytes.reserve_exact((old + added).next_multiple_of(STEP) - old);
        }
        self.bytes.resize(old + added, 0);
        self.bytes.copy_within(at..old, at + added);
        let mut at = at;
        for part in parts {
            self.bytes[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
    }

    fn entries_from(&self, start: usize) -> impl Iterator<Item = SmallZSetEntry<'_>> {
        let mut at = start;
        std::iter::from_fn(move || {
            let entry = SmallZSetEntry::read(&self.bytes, at)?;
            at = entry.end;
            Some(entry)
        })
    }

    /// The offset of the entry with this rank, or the end of the block.
    fn offset(&self, rank: usize) -> usize {
        match rank {
            0 => 0,
            _ => self.entries_from(0).nth(rank - 1).map_or(self.bytes.len(), |entry| entry.end),
        }
    }

    /// Moves blocks out of sparse pages.
    pub(super) fn relocate(&mut self, relocation: &mut Relocation) {
        relocation.vec(&mut self.bytes);
    }
}

impl Clone for SmallZSet {
    fn clone(&self) -> SmallZSet {
        let mut bytes = Vec::new();
        bytes.reserve_exact(self.bytes.len());
        bytes.extend_from_slice(&self.bytes);
        SmallZSet { bytes, len: self.len, is_oversized: self.is_oversized }
    }
}

impl<'a> SmallZSetEntry<'a> {
    /// The entry at `start`, or `None` at the end of the block.
    #[inline]
    fn read(bytes: &'a [u8], start: usize) -> Option<SmallZSetEntry<'a>> {
        let header = *bytes.get(start)?;
        let end = match ENTRY_BYTES[usize::from(header)] {
            0 => long_end(bytes, start, header),
            known => start + usize::from(known),
        };
        Some(SmallZSetEntry { bytes, header, start, end })
    }

    #[inline]
    fn score(&self) -> f64 {
        let bits = unpack(self.bytes, self.start + 1, self.score_bytes());
        match self.header >> 4 {
            SCORE_F32 => f64::from(f32::from_bits(bits as u32)),
            SCORE_F64 => f64::from_bits(bits as u64),
            _ => bits as f64,
        }
    }

    fn score_bytes(&self) -> usize {
        SCORE_BYTES[usize::from(self.header >> 4)]
    }

    /// The encoding of the member.
    fn encoding(&self) -> u8 {
        self.header & 15
    }

    /// The offset of the member's bytes.
    fn member_start(&self) -> usize {
        self.start + 1 + self.score_bytes() + LENGTH_BYTES[usize::from(self.encoding())]
    }

    fn member(&self) -> Member<'a> {
        let start = self.member_start();
        match self.encoding() > NUMBER {
            true => Member::from(unpack(self.bytes, start, self.end - start)),
            false => Member::from(&self.bytes[start..self.end]),
        }
    }

    /// Whether the entry precedes this score and member.
    fn is_before(&self, score: f64, member: &[u8]) -> bool {
        let own = self.score();
        own < score || (own == score && *self.member() < *member)
    }
}

/// The end of an entry that has a length prefix.
fn long_end(bytes: &[u8], start: usize, header: u8) -> usize {
    let at = start + 1 + SCORE_BYTES[usize::from(header >> 4)];
    let length_bytes = LENGTH_BYTES[usize::from(header & 15)];
    let length = bytes[at..at + length_bytes].iter().rev().fold(0, |length, &byte| length << 8 | usize::from(byte));
    at + length_bytes + length
}

impl<'a> PackedMember<'a> {
    fn of(member: &'a [u8]) -> PackedMember<'a> {
        match number::parse_i64(member) {
            Some(number) => PackedMember::Number { bytes: number.to_le_bytes(), length: integer_bytes(number) },
            None => PackedMember::Text(member),
        }
    }

    /// The encoded bytes, without the length prefix.
    fn bytes(&self) -> &[u8] {
        match self {
            PackedMember::Number { bytes, length } => &bytes[..*length],
            PackedMember::Text(text) => text,
        }
    }

    fn encoding(&self) -> u8 {
        match self {
            PackedMember::Number { length, .. } => NUMBER + *length as u8,
            PackedMember::Text(text) => match text.len() {
                length @ ..=TEXT_SHORT_MAX => length as u8,
                ..=TEXT_BYTE_MAX => TEXT_BYTE,
                _ => TEXT_WORD,
            },
        }
    }
}

/// The bytes of a score and its encoding, which determines how many of them count.
fn pack_score(score: f64) -> ([u8; 8], u8) {
    let integer = score as i64;
    if score.abs() < INTEGER_LIMIT && integer as f64 == score {
        let encoding = if integer == 0 { 0 } else { integer_bytes(integer) as u8 };
        return (integer.to_le_bytes(), encoding);
    }
    let short = score as f32;
    if f64::from(short) == score {
        return (u64::from(short.to_bits()).to_le_bytes(), SCORE_F32);
    }
    (score.to_le_bytes(), SCORE_F64)
}

/// The number of bytes that can represent a signed integer, 1 to 8.
fn integer_bytes(integer: i64) -> usize {
    let magnitude = integer ^ (integer >> 63);
    (64 - magnitude.leading_zeros() as usize + 1).div_ceil(8)
}

/// Reads a signed integer of 0 to 8 bytes at `at`.
#[inline]
fn unpack(bytes: &[u8], at: usize, length: usize) -> i64 {
    // One read of eight bytes is faster than one of variable length. Near the end of the block there are too few bytes
    // for it.
    let wide = match bytes[at..].first_chunk() {
        Some(wide) => *wide,
        None => {
            let mut wide = [0; 8];
            wide[..length].copy_from_slice(&bytes[at..at + length]);
            wide
        }
    };
    let unused = 64 - 8 * length as u32;
    if unused == 64 { 0 } else { i64::from_le_bytes(wide) << unused >> unused }
}

/// Iterates over a range from both ends. The first call from the back lists the offsets of all remaining entries.
#[derive(Clone)]
pub(super) struct SmallIter<'a> {
    small: &'a SmallZSet,
    /// The offset of the next entry from the front.
    at: usize,
    /// The number of remaining entries.
    len: usize,
    /// The offsets of the remaining entries. Empty until the first call from the back.
    starts: Vec<usize>,
}

impl<'a> Iterator for SmallIter<'a> {
    type Item = (Member<'a>, f64);

    fn next(&mut self) -> Option<(Member<'a>, f64)> {
        self.len = self.len.checked_sub(1)?;
        let entry = SmallZSetEntry::read(&self.small.bytes, self.at)?;
        self.at = entry.end;
        Some((entry.member(), entry.score()))
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        (self.len, Some(self.len))
    }
}

impl<'a> DoubleEndedIterator for SmallIter<'a> {
    fn next_back(&mut self) -> Option<(Member<'a>, f64)> {
        if self.starts.is_empty() {
            self.starts = self.small.entries_from(self.at).take(self.len).map(|entry| entry.start).collect();
        }
        self.len = self.len.checked_sub(1)?;
        let entry = SmallZSetEntry::read(&self.small.bytes, self.starts.pop()?)?;
        Some((entry.member(), entry.score()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scores_round_trip_in_the_fewest_bytes() {
        let cases = [
            (0.0, 0),
            (1.0, 1),
            (-128.0, 1),
            (128.0, 2),
            (-8_388_608.0, 3),
            (1e12, 6),
            (9_007_199_254_740_991.0, 7),
            (-9_007_199_254_740_991.0, 7),
            (9_007_199_254_740_992.0, 4),
            (9_007_199_254_740_994.0, 8),
            (0.5, 4),
            (0.1, 8),
            (f64::INFINITY, 4),
            (f64::NEG_INFINITY, 4),
            (f64::MAX, 8),
            (5e-324, 8),
        ];
        for (score, bytes) in cases {
            let mut small = SmallZSet::default();
            small.upsert(b"m", |_| Some(score));
            assert_eq!(small.score(b"m"), Some(score));
            assert_eq!(small.bytes.len(), 1 + bytes + 1, "{score}");
        }
    }

    #[test]
    fn members_round_trip_in_the_fewest_bytes() {
        let long = vec![b'x'; 300];
        let cases: [(&[u8], usize); 14] = [
            (b"", 0),
            (b"abcde", 5),
            (b"abcdef", 7),
            (&long[..255], 256),
            (&long, 304),
            (b"0", 1),
            (b"-128", 1),
            (b"12345", 2),
            (b"9223372036854775807", 8),
            (b"-9223372036854775808", 8),
            (b"9223372036854775808", 20),
            (b"007", 3),
            (b"-0", 2),
            (b"1.5", 3),
        ];
        for (member, bytes) in cases {
            let mut small = SmallZSet::default();
            small.upsert(member, |_| Some(0.0));
            assert_eq!(small.bytes.len(), 1 + bytes, "{}", member.escape_ascii());
            let (shown, _) = small.range(0..1).next().expect("there is one");
            assert_eq!(&*shown, member);
            assert_eq!(small.remove(member), Some(0.0));
        }
    }
}
