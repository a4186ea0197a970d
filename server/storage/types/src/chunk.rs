//! A chunk of a long list: a packed list up to a limit, or one element that is too long for that.

use super::element::{Element, EncodedElement};
use super::packed::{self, PackedList};
use super::relocation::Relocation;
use super::shared_vec::SharedVec;

/// The size limits of a packed list, and of each chunk of a long list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListLimits {
    bytes_max: usize,
    entries_max: usize,
}

/// The most bytes of a packed list that is limited by its number of elements, as in Redis.
const BYTES_SAFE: usize = 8192;

/// The overhead of an element that Redis assumes when it checks whether a chunk has room. With the same value, lists
/// split into the same chunks and change their encoding at the same element.
const OVERHEAD: usize = 8;

impl ListLimits {
    /// Limits for a value of `list-max-listpack-size`: -1 to -5 mean 4, 8, 16, 32 and 64 KiB; a positive number limits
    /// the elements.
    pub fn new(size: i32) -> ListLimits {
        match size {
            ..0 => {
                ListLimits { bytes_max: 4096 << size.unsigned_abs().min(5).saturating_sub(1), entries_max: usize::MAX }
            }
            0.. => ListLimits { bytes_max: BYTES_SAFE, entries_max: (size as usize).max(1) },
        }
    }

    /// Whether an element is too long to share a packed list with others.
    pub fn is_long(&self, element: Element<'_>) -> bool {
        element.len() > self.bytes_max
    }

    /// Whether a packed list exceeds the limits. `bytes` is its size as a listpack.
    pub fn is_exceeded(&self, bytes: usize, entries: usize) -> bool {
        bytes > self.bytes_max || entries > self.entries_max
    }

    /// Half of the limits: a hysteresis that prevents frequent conversions. As in Redis, a limit on elements ignores
    /// bytes here.
    pub fn half(&self) -> ListLimits {
        match self.entries_max {
            usize::MAX => ListLimits { bytes_max: self.bytes_max / 2, ..*self },
            entries => ListLimits { bytes_max: BYTES_SAFE, entries_max: entries / 2 },
        }
    }
}

/// A chunk of a list. Clones share a long element.
#[derive(Clone, Debug)]
pub enum Chunk {
    Packed(PackedList<true>),
    Plain(SharedVec<u8>),
}

const _: () = assert!(size_of::<Chunk>() == 24);

impl Chunk {
    /// A chunk with one element.
    pub fn of(element: Element<'_>, limits: &ListLimits) -> Chunk {
        match element {
            Element::Text(text) if limits.is_long(element) => Chunk::Plain(SharedVec::from(text)),
            _ => Chunk::Packed(PackedList::collect([element])),
        }
    }

    pub fn len(&self) -> usize {
        match self {
            Chunk::Packed(packed) => packed.len(),
            Chunk::Plain(_) => 1,
        }
    }

    /// Heap memory in bytes, as requested from the allocator.
    pub fn bytes(&self) -> usize {
        match self {
            Chunk::Packed(packed) => packed.bytes(),
            Chunk::Plain(text) => text.bytes(),
        }
    }

    /// The packed list, if it has room for one more such element.
    pub fn packed_with_room(
        &mut self,
        item: &EncodedElement<'_>,
        limits: &ListLimits,
    ) -> Option<&mut PackedList<true>> {
        match self {
            Chunk::Packed(packed) => {
                let bytes = packed.listpack_bytes() + item.element().len() + OVERHEAD;
                (!limits.is_exceeded(bytes, packed.len() + 1)).then_some(packed)
            }
            Chunk::Plain(_) => None,
        }
    }

    pub fn get(&self, index: usize) -> Element<'_> {
        match self {
            Chunk::Packed(packed) => packed.at(packed.offset_of(index)),
            Chunk::Plain(text) => Element::Text(text),
        }
    }

    /// Replaces an element if this chunk can hold the new one. Returns whether it can.
    pub fn replace(&mut self, index: usize, element: Element<'_>, limits: &ListLimits) -> bool {
        match (self, element) {
            (Chunk::Plain(text), Element::Text(new)) if limits.is_long(element) => {
                *text = SharedVec::from(new);
                true
            }
            (Chunk::Packed(packed), _) if !limits.is_long(element) => {
                let item = PackedList::<true>::encode(element);
                let at = packed.offset_of(index);
                let (old, new) = (packed.next(at) - at, PackedList::<true>::stored_size(item.size()));
                let is_fit = !limits.is_exceeded(packed.listpack_bytes() - old + new, packed.len());
                if is_fit {
                    packed.replace(at, &item, false);
                }
                is_fit
            }
            _ => false,
        }
    }

    /// All elements in order.
    pub fn iter(&self) -> ChunkIter<'_> {
        match self {
            Chunk::Packed(packed) => ChunkIter::Packed(packed.iter()),
            Chunk::Plain(text) => ChunkIter::Plain(Some(text)),
        }
    }

    /// The elements from an index on.
    pub fn iter_from(&self, index: usize) -> ChunkIter<'_> {
        match self {
            Chunk::Packed(packed) => ChunkIter::Packed(packed.iter_in(packed.offset_of(index), packed.end())),
            Chunk::Plain(_) => self.iter(),
        }
    }

    /// The elements up to and including an index.
    pub fn iter_to(&self, index: usize) -> ChunkIter<'_> {
        match self {
            Chunk::Packed(packed) => ChunkIter::Packed(packed.iter_in(0, packed.offset_of(index + 1))),
            Chunk::Plain(_) => self.iter(),
        }
    }

    /// Moves blocks out of sparse pages.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation) {
        match self {
            Chunk::Packed(packed) => packed.relocate(relocation),
            Chunk::Plain(text) => {
                text.relocate(relocation);
            }
        }
    }
}

/// The elements of a chunk.
#[derive(Clone, Debug)]
pub enum ChunkIter<'a> {
    Packed(packed::Iter<'a, true>),
    Plain(Option<&'a [u8]>),
}

impl<'a> Iterator for ChunkIter<'a> {
    type Item = Element<'a>;

    #[inline]
    fn next(&mut self) -> Option<Element<'a>> {
        match self {
            ChunkIter::Packed(packed) => packed.next(),
            ChunkIter::Plain(text) => text.take().map(Element::Text),
        }
    }
}

impl<'a> DoubleEndedIterator for ChunkIter<'a> {
    #[inline]
    fn next_back(&mut self) -> Option<Element<'a>> {
        match self {
            ChunkIter::Packed(packed) => packed.next_back(),
            ChunkIter::Plain(text) => text.take().map(Element::Text),
        }
    }
}
