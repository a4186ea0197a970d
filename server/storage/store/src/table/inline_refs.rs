//! The keys of a nearly empty slot: their references are stored in the table itself.
//!
//! On a small node, many slots have two or three keys. A line of 64 bytes for each of them would add a quarter to the
//! memory of the keys.

use super::BlockRef;

/// The most keys that need no line.
pub const INLINE_MAX: usize = 3;

/// Up to [`INLINE_MAX`] references, each with eight bits of its key's hash. All fields are bytes, so this takes fifteen
/// bytes without padding, and the table's mark is the sixteenth.
#[derive(Default)]
pub struct InlineRefs {
    /// The lower eight of the nine top hash bits, at least 1. 0 marks an empty place.
    fingerprints: [u8; INLINE_MAX],
    refs: [[u8; 4]; INLINE_MAX],
}

const _: () = assert!(size_of::<InlineRefs>() == 15 && align_of::<InlineRefs>() == 1);

impl InlineRefs {
    pub const EMPTY: InlineRefs = InlineRefs { fingerprints: [0; INLINE_MAX], refs: [[0; 4]; INLINE_MAX] };

    pub fn len(&self) -> usize {
        self.fingerprints.iter().filter(|&&fingerprint| fingerprint != 0).count()
    }

    /// Finds the key with this hash that `is_it` accepts.
    #[inline]
    pub fn find(&self, hash: u64, mut is_it: impl FnMut(BlockRef) -> bool) -> Option<(u8, BlockRef)> {
        let fingerprint = fingerprint_of(hash);
        let mut ways = (0..INLINE_MAX).filter(|&way| self.fingerprints[way] == fingerprint);
        ways.find(|&way| is_it(self.at(way))).map(|way| (way as u8, self.at(way)))
    }

    /// Visits every reference.
    pub fn each(&self, mut each: impl FnMut(BlockRef)) {
        (0..INLINE_MAX).filter(|&way| self.fingerprints[way] != 0).for_each(|way| each(self.at(way)));
    }

    /// Visits every reference whose key may have a hash with the same nine top bits.
    pub fn each_with_top_bits(&self, hash: u64, mut each: impl FnMut(BlockRef)) {
        let fingerprint = fingerprint_of(hash);
        (0..INLINE_MAX).filter(|&way| self.fingerprints[way] == fingerprint).for_each(|way| each(self.at(way)));
    }

    /// A reference chosen by a random number; `None` if that hits an empty place.
    pub fn sample(&self, random: u64) -> Option<BlockRef> {
        let way = (random >> 16) as usize % INLINE_MAX;
        (self.fingerprints[way] != 0).then(|| self.at(way))
    }

    /// Adds a reference. Returns whether there was room.
    pub fn insert(&mut self, hash: u64, new: BlockRef) -> bool {
        let Some(way) = self.fingerprints.iter().position(|&fingerprint| fingerprint == 0) else { return false };
        self.fingerprints[way] = fingerprint_of(hash);
        self.set(way as u8, new);
        true
    }

    pub fn remove(&mut self, way: u8) {
        self.fingerprints[way as usize] = 0;
    }

    pub fn set(&mut self, way: u8, to: BlockRef) {
        self.refs[way as usize] = to.to_ne_bytes();
    }

    fn at(&self, way: usize) -> BlockRef {
        BlockRef::from_ne_bytes(self.refs[way])
    }
}

#[inline]
fn fingerprint_of(hash: u64) -> u8 {
    ((hash >> 55) as u8).max(1)
}
