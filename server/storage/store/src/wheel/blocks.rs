//! Bytes in a linked list of equal blocks.
//!
//! A bucket's packed entries are rewritten whenever they have grown by a sixteenth. A single buffer would have another
//! length each time, and the allocator keeps memory for each size class, which cost a byte for each key. Blocks have
//! one size, which is also that of the chunks for new entries.

use larder_base::allocator;

/// Payload of a block, which takes 128 bytes.
const BLOCK_LEN: usize = 120;

/// See the module documentation.
#[derive(Default)]
pub struct Blocks {
    first: Option<Box<Block>>,
    len: u32,
}

struct Block {
    next: Option<Box<Block>>,
    bytes: [u8; BLOCK_LEN],
}

const _: () = assert!(size_of::<Block>() == 128);

impl Blocks {
    /// Copies bytes into blocks.
    pub fn of(bytes: &[u8]) -> Blocks {
        let _pages = allocator::pinned();
        let mut first = None;
        for part in bytes.chunks(BLOCK_LEN).rev() {
            let mut block = Box::new(Block { next: first, bytes: [0; BLOCK_LEN] });
            block.bytes[..part.len()].copy_from_slice(part);
            first = Some(block);
        }
        Blocks { first, len: bytes.len() as u32 }
    }

    /// The memory that the blocks take.
    pub fn memory(&self) -> usize {
        (self.len as usize).div_ceil(BLOCK_LEN) * size_of::<Block>()
    }

    /// Copies the bytes into one buffer.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(self.len as usize);
        let mut next = &self.first;
        while let Some(block) = next {
            let left = self.len as usize - bytes.len();
            bytes.extend_from_slice(&block.bytes[..left.min(BLOCK_LEN)]);
            next = &block.next;
        }
        bytes
    }
}

impl Drop for Blocks {
    /// Iterative, because recursion over a long list would overflow the stack.
    fn drop(&mut self) {
        let mut next = self.first.take();
        while let Some(mut block) = next {
            next = block.next.take();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_round_trip_and_are_counted_by_the_block() {
        for (len, memory) in [(0, 0), (1, 128), (120, 128), (121, 256), (100_000, 834 * 128)] {
            let bytes: Vec<u8> = (0..len).map(|at| (at * 7 % 251) as u8).collect();
            let blocks = Blocks::of(&bytes);
            assert_eq!(blocks.memory(), memory);
            assert!(blocks.to_vec() == bytes, "{len}");
        }
    }
}
