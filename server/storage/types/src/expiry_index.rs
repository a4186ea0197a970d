//! An index of the fields of a large hash by their expiry.
//!
//! It stores the hash of a field's name instead of the name, so a field with an expiry takes 16 bytes. The entries are
//! in sorted blocks, and the blocks are in a sorted list. So an insertion or removal moves a few kilobytes at most, and
//! the heap memory is known exactly.

/// The most entries of a block. A full block is split.
const BLOCK_MAX: usize = 128;

/// A field with an expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldExpiry {
    /// In milliseconds since 1970.
    pub expiry: u64,
    /// The hash of the field's name.
    pub hash: u64,
}

/// Field expiries in ascending order. See the module documentation.
#[derive(Clone, Debug, Default)]
pub struct ExpiryIndex {
    /// No block is empty.
    blocks: Vec<Box<[FieldExpiry]>>,
    len: usize,
}

impl ExpiryIndex {
    /// An empty index.
    pub fn new() -> ExpiryIndex {
        ExpiryIndex::default()
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        self.len * size_of::<FieldExpiry>() + self.blocks.capacity() * size_of::<Box<[FieldExpiry]>>()
    }

    /// The field that expires next.
    pub fn first(&self) -> Option<FieldExpiry> {
        self.blocks.first().map(|block| block[0])
    }

    /// How many fields expire at or before `expiry`.
    pub fn count_until(&self, expiry: u64) -> usize {
        let tail = self.blocks.partition_point(|block| block[0].expiry <= expiry);
        let Some(last) = tail.checked_sub(1) else { return 0 };
        let full: usize = self.blocks[..last].iter().map(|block| block.len()).sum();
        full + self.blocks[last].partition_point(|entry| entry.expiry <= expiry)
    }

    /// The block that contains an entry, or where it belongs.
    fn block_of(&self, entry: FieldExpiry) -> usize {
        self.blocks.partition_point(|block| block[0] <= entry).saturating_sub(1)
    }

    /// Adds an entry unless it is already present.
    pub fn insert(&mut self, entry: FieldExpiry) {
        let mut number = self.block_of(entry);
        let Some(block) = self.blocks.get(number) else {
            self.blocks.push(Box::from([entry]));
            self.len = 1;
            return;
        };
        let Err(mut at) = block.binary_search(&entry) else { return };
        self.len += 1;
        if block.len() == BLOCK_MAX {
            // Expiries mostly arrive in ascending order. Then full blocks stay full instead of being halved.
            let is_last = at == BLOCK_MAX && number + 1 == self.blocks.len();
            let cut = if is_last { BLOCK_MAX } else { BLOCK_MAX / 2 };
            self.cut(number, cut);
            if at > cut || is_last {
                number += 1;
                at -= cut;
            }
        }
        let mut block = std::mem::take(&mut self.blocks[number]).into_vec();
        block.reserve_exact(1);
        block.insert(at, entry);
        self.blocks[number] = block.into_boxed_slice();
    }

    /// Splits a block in two. The second may be empty until the caller fills it.
    fn cut(&mut self, number: usize, at: usize) {
        let tail = Box::from(&self.blocks[number][at..]);
        if at < BLOCK_MAX {
            self.blocks[number] = Box::from(&self.blocks[number][..at]);
        }
        if self.blocks.len() == self.blocks.capacity() {
            self.blocks.reserve_exact(1 + self.blocks.len() / 8);
        }
        self.blocks.insert(number + 1, tail);
    }

    /// Removes an entry and returns whether it was present.
    pub fn remove(&mut self, entry: FieldExpiry) -> bool {
        let number = self.block_of(entry);
        let Some(block) = self.blocks.get_mut(number) else { return false };
        let Ok(at) = block.binary_search(&entry) else { return false };
        self.len -= 1;
        if block.len() == 1 {
            self.blocks.remove(number);
            if self.blocks.len() < self.blocks.capacity() / 2 {
                self.blocks.shrink_to_fit();
            }
            return true;
        }
        let mut left = std::mem::take(block).into_vec();
        left.remove(at);
        *block = left.into_boxed_slice();
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;
    use std::collections::BTreeSet;

    #[test]
    fn random_changes_agree_with_a_tree() {
        let seed = 61;
        let mut random = Random::new(seed);
        let (mut index, mut model) = (ExpiryIndex::new(), BTreeSet::new());
        for step in 0..20_000 {
            let entry = FieldExpiry { expiry: random.below(3000) as u64, hash: random.below(3) as u64 };
            if random.below(10) < if step < 10_000 { 7 } else { 3 } {
                index.insert(entry);
                model.insert(entry);
            } else {
                assert_eq!(index.remove(entry), model.remove(&entry), "seed {seed}, step {step}");
            }
            assert_eq!(index.first(), model.first().copied(), "seed {seed}, step {step}");
            assert_eq!(index.len, model.len(), "seed {seed}, step {step}");
            let expiry = random.below(3000) as u64;
            if step % 50 == 0 {
                assert!(index.blocks.iter().flatten().copied().eq(model.iter().copied()), "seed {seed}, step {step}");
                let until = model.iter().filter(|entry| entry.expiry <= expiry).count();
                assert_eq!(index.count_until(expiry), until, "seed {seed}, step {step}");
            }
        }
    }

    #[test]
    fn ascending_expiries_fill_their_blocks() {
        let mut index = ExpiryIndex::new();
        (0..12_800).for_each(|expiry| index.insert(FieldExpiry { expiry, hash: 0 }));
        assert_eq!(index.blocks.len(), 100);
        assert!(index.bytes() < 12_800 * 17);
        while let Some(first) = index.first() {
            assert!(index.remove(first));
        }
        assert_eq!(index.bytes(), index.blocks.capacity() * size_of::<Box<[FieldExpiry]>>());
    }
}
