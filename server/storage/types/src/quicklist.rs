//! A long list: [chunks](super::chunk) in blocks that know their number of elements.
//!
//! Finding an element in the middle of a million skips some tens of adjacent blocks and chunks, and reads no other
//! element. Vectors have no spare capacity. The list grows by one chunk at a time, and no vector is long.
//!
//! Copies [share](super::shared_vec) their blocks. The first change to a block after a copy copies its chunks, 256 KiB
//! with the default settings.

use super::chunk::{self, Chunk, ListLimits};
use super::element::{Element, EncodedElement};
use super::packed::PackedList;
use super::relocation::Relocation;
use super::shared_vec::{self, SharedVec};

/// The most chunks of a block. A full block is split.
const BLOCK_MAX: usize = 32;

/// A long list. See the module documentation.
#[derive(Clone, Debug, Default)]
pub struct Quicklist {
    /// No block is empty.
    blocks: Vec<ChunkBlock>,
    /// The number of elements.
    len: usize,
    /// The number of chunks in all blocks.
    chunks: usize,
    /// Heap bytes of the chunks.
    chunk_bytes: usize,
}

#[derive(Clone, Debug, Default)]
struct ChunkBlock {
    /// No chunk is empty.
    chunks: SharedVec<Chunk>,
    /// The number of elements in all chunks.
    len: usize,
}

/// The position of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ChunkPosition {
    block: usize,
    chunk: usize,
}

impl Quicklist {
    /// A list of the elements of a packed list.
    pub fn of(packed: PackedList<true>) -> Quicklist {
        let mut list = Quicklist::default();
        if !packed.is_empty() {
            list.insert_chunk(ChunkPosition { block: 0, chunk: 0 }, Chunk::Packed(packed));
        }
        list
    }

    pub fn len(&self) -> usize {
        self.len
    }

    /// The number of chunks.
    pub fn chunks(&self) -> usize {
        self.chunks
    }

    /// Heap bytes of the chunks, without the blocks.
    pub fn chunk_bytes(&self) -> usize {
        self.chunk_bytes
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        let heads = self.blocks.len() * (size_of::<ChunkBlock>() + shared_vec::HEADER_BYTES);
        heads + self.chunks * size_of::<Chunk>() + self.chunk_bytes
    }

    /// Takes out the only chunk if it is a packed list and `is_fit` returns true for it.
    pub fn take_packed(&mut self, is_fit: impl FnOnce(&PackedList<true>) -> bool) -> Option<PackedList<true>> {
        if self.chunks > 1 {
            return None;
        }
        match self.blocks.first_mut().map(|block| &mut block.chunks[0]) {
            None => Some(PackedList::new()),
            Some(Chunk::Packed(packed)) => is_fit(packed).then(|| std::mem::take(packed)),
            Some(Chunk::Plain(_)) => None,
        }
    }

    /// The chunk of an existing element, and the element's index in it. Counts from the nearer end.
    fn locate(&self, index: usize) -> (ChunkPosition, usize) {
        let (block, index) = if index <= self.len / 2 {
            count_forward(self.blocks.iter().map(|block| block.len), index)
        } else {
            count_backward(self.blocks.iter().map(|block| block.len), self.blocks.len(), self.len - index)
        };
        let (chunk, index) = count_forward(self.blocks[block].chunks.iter().map(Chunk::len), index);
        (ChunkPosition { block, chunk }, index)
    }

    fn chunk(&self, position: ChunkPosition) -> &Chunk {
        &self.blocks[position.block].chunks[position.chunk]
    }

    /// The position of the previous chunk.
    fn before(&self, position: ChunkPosition) -> Option<ChunkPosition> {
        if let Some(chunk) = position.chunk.checked_sub(1) {
            return Some(ChunkPosition { chunk, ..position });
        }
        let block = position.block.checked_sub(1)?;
        Some(ChunkPosition { block, chunk: self.blocks[block].chunks.len() - 1 })
    }

    fn last(&self) -> Option<ChunkPosition> {
        self.before(ChunkPosition { block: self.blocks.len(), chunk: 0 })
    }

    pub fn get(&self, index: usize) -> Option<Element<'_>> {
        if index >= self.len {
            return None;
        }
        let (position, index) = self.locate(index);
        Some(self.chunk(position).get(index))
    }

    /// Changes a chunk and updates all counts.
    fn change<R>(&mut self, position: ChunkPosition, change: impl FnOnce(&mut Chunk) -> R) -> R {
        let block = &mut self.blocks[position.block];
        let chunk = &mut block.chunks[position.chunk];
        let (len, bytes) = (chunk.len(), chunk.bytes());
        let result = change(chunk);
        block.len = block.len - len + chunk.len();
        self.len = self.len - len + chunk.len();
        self.chunk_bytes = self.chunk_bytes - bytes + chunk.bytes();
        result
    }

    /// Inserts a chunk before the one at a position.
    fn insert_chunk(&mut self, mut position: ChunkPosition, chunk: Chunk) {
        if position.block == self.blocks.len() {
            self.insert_block(position.block, ChunkBlock::default());
        }
        if self.blocks[position.block].chunks.len() == BLOCK_MAX {
            position = self.split_block(position);
        }
        self.len += chunk.len();
        self.chunk_bytes += chunk.bytes();
        self.chunks += 1;
        let block = &mut self.blocks[position.block];
        block.len += chunk.len();
        block.chunks.reserve_exact(1);
        block.chunks.insert(position.chunk, chunk);
    }

    fn insert_block(&mut self, at: usize, block: ChunkBlock) {
        self.blocks.reserve_exact(1);
        self.blocks.insert(at, block);
    }

    /// Splits a full block and returns what `position` has become. At the ends of the list, the full block stays full.
    fn split_block(&mut self, position: ChunkPosition) -> ChunkPosition {
        let cut = match position {
            ChunkPosition { block, chunk: BLOCK_MAX } if block + 1 == self.blocks.len() => BLOCK_MAX,
            ChunkPosition { block: 0, chunk: 0 } => 0,
            _ => BLOCK_MAX / 2,
        };
        let block = &mut self.blocks[position.block];
        let chunks = block.chunks.split_off(cut);
        let len = chunks.iter().map(Chunk::len).sum();
        block.chunks.shrink_to(0);
        block.len -= len;
        self.insert_block(position.block + 1, ChunkBlock { chunks, len });
        if position.chunk > cut || cut == BLOCK_MAX {
            ChunkPosition { block: position.block + 1, chunk: position.chunk - cut }
        } else {
            position
        }
    }

    /// Removes a chunk, and its block if that is empty now.
    fn remove_chunk(&mut self, position: ChunkPosition) -> Chunk {
        let block = &mut self.blocks[position.block];
        let chunk = block.chunks.remove(position.chunk);
        block.chunks.shrink_to(0);
        block.len -= chunk.len();
        self.len -= chunk.len();
        self.chunk_bytes -= chunk.bytes();
        self.chunks -= 1;
        if block.chunks.is_empty() {
            self.blocks.remove(position.block);
            self.blocks.shrink_to_fit();
        }
        chunk
    }

    pub fn push_front(&mut self, element: Element<'_>, limits: &ListLimits) {
        let first = ChunkPosition { block: 0, chunk: 0 };
        if self.len == 0 || !self.add_to(first, element, limits, |_| 0) {
            self.insert_chunk(first, Chunk::of(element, limits));
        }
    }

    pub fn push_back(&mut self, element: Element<'_>, limits: &ListLimits) {
        let Some(last) = self.last() else { return self.push_front(element, limits) };
        if !self.add_to(last, element, limits, PackedList::end) {
            self.insert_chunk(ChunkPosition { chunk: last.chunk + 1, ..last }, Chunk::of(element, limits));
        }
    }

    /// Appends a chunk, which is not empty.
    pub fn push_chunk(&mut self, packed: PackedList<true>) {
        let after = |last: ChunkPosition| ChunkPosition { chunk: last.chunk + 1, ..last };
        self.insert_chunk(self.last().map_or(ChunkPosition { block: 0, chunk: 0 }, after), Chunk::Packed(packed));
    }

    /// Inserts an element into a chunk, at the offset that `at` returns. Returns false if the chunk has no room for it.
    fn add_to(
        &mut self,
        position: ChunkPosition,
        element: Element<'_>,
        limits: &ListLimits,
        at: impl FnOnce(&PackedList<true>) -> usize,
    ) -> bool {
        if limits.is_long(element) {
            return false;
        }
        let item = PackedList::<true>::encode(element);
        self.change(position, |chunk| {
            let Some(packed) = chunk.packed_with_room(&item, limits) else { return false };
            packed.insert(at(packed), &item);
            true
        })
    }

    /// Inserts an element before another, or appends it if `index` is the length.
    pub fn insert(&mut self, index: usize, element: Element<'_>, limits: &ListLimits) {
        if index == 0 {
            return self.push_front(element, limits);
        }
        if index == self.len {
            return self.push_back(element, limits);
        }
        let (position, inside) = self.locate(index);
        if self.add_to(position, element, limits, |packed| packed.offset_of(inside)) {
            return;
        }
        if inside > 0 {
            self.split_chunk(position, inside);
            return self.insert(index, element, limits);
        }
        let before = self.before(position);
        if before.is_none_or(|before| !self.add_to(before, element, limits, PackedList::end)) {
            self.insert_chunk(position, Chunk::of(element, limits));
        }
    }

    /// Splits a chunk before one of its elements.
    fn split_chunk(&mut self, position: ChunkPosition, inside: usize) {
        let tail = self.change(position, |chunk| match chunk {
            Chunk::Packed(packed) => packed.split_off(packed.offset_of(inside), inside),
            Chunk::Plain(_) => unreachable!("a single element cannot be split"),
        });
        self.insert_chunk(ChunkPosition { chunk: position.chunk + 1, ..position }, Chunk::Packed(tail));
    }

    /// Replaces an existing element.
    pub fn replace(&mut self, index: usize, element: Element<'_>, limits: &ListLimits) {
        let (position, inside) = self.locate(index);
        if !self.change(position, |chunk| chunk.replace(inside, element, limits)) {
            self.cut(index, 1);
            self.insert(index, element, limits);
        }
    }

    /// Removes elements, all of which must exist.
    pub fn remove(&mut self, start: usize, count: usize, limits: &ListLimits) {
        self.cut(start, count);
        // Only chunks around a gap in the middle are joined. After a removal at an end, the next one is likely to
        // follow there.
        if start > 0 && start < self.len {
            let (position, inside) = self.locate(start);
            let end = start - inside + self.chunk(position).len();
            self.join_at(end, limits);
            self.join_at(start - inside, limits);
        }
    }

    fn cut(&mut self, start: usize, mut count: usize) {
        while count > 0 {
            let (position, inside) = self.locate(start);
            let here = count.min(self.chunk(position).len() - inside);
            count -= here;
            if here == self.chunk(position).len() {
                self.remove_chunk(position);
                continue;
            }
            self.change(position, |chunk| {
                let Chunk::Packed(packed) = chunk else { unreachable!("a single element is removed as a whole") };
                let (from, to) = (packed.offset_of(inside), packed.offset_of(inside + here));
                packed.remove_in(from, to, here);
            });
        }
    }

    /// Joins the chunks before and after an index if it is on their boundary and both are small.
    fn join_at(&mut self, index: usize, limits: &ListLimits) {
        if index == 0 || index >= self.len {
            return;
        }
        let (position, inside) = self.locate(index);
        if inside == 0 {
            self.join(position, limits);
        }
    }

    /// Appends a chunk to the previous one in its block if both are small. Returns whether it did.
    fn join(&mut self, position: ChunkPosition, limits: &ListLimits) -> bool {
        let Some(before) = position.chunk.checked_sub(1).map(|chunk| ChunkPosition { chunk, ..position }) else {
            return false;
        };
        let (Chunk::Packed(one), Chunk::Packed(two)) = (self.chunk(before), self.chunk(position)) else { return false };
        if limits.half().is_exceeded(one.listpack_bytes() + two.bytes(), one.len() + two.len()) {
            return false;
        }
        let Chunk::Packed(two) = self.remove_chunk(position) else {
            unreachable!("the chunk is packed, as checked above")
        };
        self.change(before, |chunk| {
            if let Chunk::Packed(one) = chunk {
                one.append(&two);
            }
        });
        true
    }

    /// Removes the first `max` elements that equal `item` and returns how many.
    pub fn remove_equal_forward(&mut self, item: &EncodedElement<'_>, max: usize, limits: &ListLimits) -> usize {
        let mut removed = 0;
        let mut position = ChunkPosition { block: 0, chunk: 0 };
        while removed < max && position.block < self.blocks.len() {
            let blocks = self.blocks.len();
            removed += self.remove_equal_in(position, item, 0, max - removed);
            if self.is_emptied(position) {
                self.remove_chunk(position);
            } else if !self.join(position, limits) {
                position.chunk += 1;
            }
            if self.blocks.len() < blocks {
                position.chunk = 0;
            } else if position.chunk >= self.blocks[position.block].chunks.len() {
                position = ChunkPosition { block: position.block + 1, chunk: 0 };
            }
        }
        removed
    }

    /// Removes the last `max` elements that equal `item` and returns how many.
    pub fn remove_equal_backward(&mut self, item: &EncodedElement<'_>, max: usize, limits: &ListLimits) -> usize {
        let mut removed = 0;
        let mut next = self.last();
        while let Some(position) = next.filter(|_| removed < max) {
            next = self.before(position);
            let equal = self.chunk(position).iter().filter(|&element| element == item.element()).count();
            let skip = equal.saturating_sub(max - removed);
            removed += self.remove_equal_in(position, item, skip, equal);
            if self.is_emptied(position) {
                self.remove_chunk(position);
            } else if let Some(tail) = self.next_in_block(position) {
                self.join(tail, limits);
            }
        }
        removed
    }

    fn next_in_block(&self, position: ChunkPosition) -> Option<ChunkPosition> {
        let chunk = position.chunk + 1;
        (chunk < self.blocks[position.block].chunks.len()).then_some(ChunkPosition { chunk, ..position })
    }

    /// Removes elements that equal `item` from a chunk. A plain chunk becomes empty, and the caller removes it.
    fn remove_equal_in(
        &mut self,
        position: ChunkPosition,
        item: &EncodedElement<'_>,
        skip: usize,
        max: usize,
    ) -> usize {
        self.change(position, |chunk| match chunk {
            Chunk::Packed(packed) => packed.remove_equal(item, skip, max),
            Chunk::Plain(text) if skip < max && Element::Text(text) == item.element() => {
                *chunk = Chunk::Packed(PackedList::new());
                1
            }
            Chunk::Plain(_) => 0,
        })
    }

    fn is_emptied(&self, position: ChunkPosition) -> bool {
        self.chunk(position).len() == 0
    }

    /// The elements of each chunk.
    pub fn chunk_iters(&self) -> impl Iterator<Item = chunk::ChunkIter<'_>> + Clone {
        self.blocks.iter().flat_map(|block| &block.chunks).map(Chunk::iter)
    }

    /// The elements from an index on.
    pub fn iter_from(&self, index: usize) -> ListIter<'_, false> {
        if index >= self.len {
            return ListIter::of(chunk::ChunkIter::Plain(None));
        }
        let (ChunkPosition { block, chunk }, inside) = self.locate(index);
        let chunks = &self.blocks[block].chunks;
        ListIter {
            chunk: chunks[chunk].iter_from(inside),
            chunks: chunks[chunk + 1..].iter(),
            blocks: self.blocks[block + 1..].iter(),
        }
    }

    /// The elements from an index back to the first.
    pub fn rev_from(&self, index: usize) -> ListIter<'_, true> {
        if index >= self.len {
            return ListIter::of(chunk::ChunkIter::Plain(None));
        }
        let (ChunkPosition { block, chunk }, inside) = self.locate(index);
        let chunks = &self.blocks[block].chunks;
        ListIter {
            chunk: chunks[chunk].iter_to(inside),
            chunks: chunks[..chunk].iter(),
            blocks: self.blocks[..block].iter(),
        }
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        let block = relocation.vec(&mut self.blocks).get_mut(part)?;
        for chunk in block.chunks.relocate(relocation) {
            chunk.relocate(relocation);
        }
        (part + 1 < self.blocks.len()).then_some(part + 1)
    }
}

/// The index of the part that contains an element, and the element's index in that part.
fn count_forward(lens: impl Iterator<Item = usize>, mut index: usize) -> (usize, usize) {
    for (number, len) in lens.enumerate() {
        if index < len {
            return (number, index);
        }
        index -= len;
    }
    unreachable!("the index is out of bounds")
}

/// As [`count_forward`], but from the end. `left` is the number of elements from the wanted one to the last.
fn count_backward(lens: impl DoubleEndedIterator<Item = usize>, parts: usize, mut left: usize) -> (usize, usize) {
    for (passed, len) in lens.rev().enumerate() {
        if left <= len {
            return (parts - 1 - passed, len - left);
        }
        left -= len;
    }
    unreachable!("the index is out of bounds")
}

/// The elements of a list, in reverse order if `REVERSED` is true.
#[derive(Clone, Debug)]
pub struct ListIter<'a, const REVERSED: bool> {
    chunk: chunk::ChunkIter<'a>,
    chunks: std::slice::Iter<'a, Chunk>,
    blocks: std::slice::Iter<'a, ChunkBlock>,
}

impl<'a, const REVERSED: bool> ListIter<'a, REVERSED> {
    /// The elements of one chunk.
    pub fn of(chunk: chunk::ChunkIter<'a>) -> Self {
        ListIter { chunk, chunks: [].iter(), blocks: [].iter() }
    }
}

impl<'a, const REVERSED: bool> Iterator for ListIter<'a, REVERSED> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        loop {
            if let Some(element) = step::<_, REVERSED>(&mut self.chunk) {
                return Some(element);
            }
            match step::<_, REVERSED>(&mut self.chunks) {
                Some(chunk) => self.chunk = chunk.iter(),
                None => self.chunks = step::<_, REVERSED>(&mut self.blocks)?.chunks.iter(),
            }
        }
    }
}

#[inline]
fn step<I: DoubleEndedIterator, const REVERSED: bool>(iter: &mut I) -> Option<I::Item> {
    if REVERSED { iter.next_back() } else { iter.next() }
}

#[cfg(test)]
impl Quicklist {
    /// Checks the invariants of a list.
    pub fn check(&self, context: &str) {
        for block in &self.blocks {
            assert!(!block.chunks.is_empty() && block.chunks.len() <= BLOCK_MAX, "{context}");
            assert!(block.chunks.iter().all(|chunk| chunk.len() > 0), "{context}");
            assert_eq!(block.len, block.chunks.iter().map(Chunk::len).sum::<usize>(), "{context}");
            assert_eq!(block.chunks.len(), block.chunks.capacity(), "{context}");
        }
        let chunks = || self.blocks.iter().flat_map(|block| &block.chunks);
        assert_eq!((self.chunks, self.blocks.len()), (chunks().count(), self.blocks.capacity()), "{context}");
        assert_eq!(self.len, chunks().map(Chunk::len).sum::<usize>(), "{context}");
        assert_eq!(self.chunk_bytes, chunks().map(Chunk::bytes).sum::<usize>(), "{context}");
    }
}
