//! A leaf of a [`Dict`](super::dict::Dict): some tens of entries in one heap block.
//!
//! ```text
//! tags: 1 byte for each slot | offsets: 2 bytes for each slot | elements: key, value, key, value, ...
//! ```
//!
//! A tag is eight bits of the key's hash. A lookup compares eight tags at once and rarely reads a wrong key. Offsets
//! count from the first element. The number of slots is a multiple of eight, and slightly larger than the number of
//! entries. Texts longer than [`HEAP_VALUE_MIN`] bytes are in their own heap blocks (`heap_values`), so a leaf stays
//! small enough to be copied.

use super::element::{self, Element, EncodedElement, STAMP_BYTES};
use super::heap_values::HeapValues;
use super::relocation::Relocation;
use super::splice;

/// Longer texts, in bytes, are stored in their own heap blocks.
pub const HEAP_VALUE_MIN: usize = 128;

/// A leaf with more entries should be split.
pub const ENTRIES_MAX: usize = 64;

/// A leaf with more bytes should be split. It has at least 15 entries then.
const BYTES_MAX: usize = 4096;

/// Two leaves are merged if together they have no more entries and bytes than this. It is half of the maximum, so that
/// a key that is repeatedly added and removed does not cause a split and a merge each time.
const MERGE_ENTRIES_MAX: usize = ENTRIES_MAX / 2;
const MERGE_BYTES_MAX: usize = BYTES_MAX / 2;

/// The number of slots grows by this much: as many as one comparison covers.
const SLOTS_STEP: usize = 8;

/// Bytes of a slot: tag and offset.
const SLOT_BYTES: usize = 3;

// Offsets have 16 bits. The largest entry consists of two elements with timestamps that are just short enough to stay
// in the leaf.
const _: () = assert!(BYTES_MAX + 2 * (HEAP_VALUE_MIN + STAMP_BYTES + 2) < u16::MAX as usize);

/// Entries whose hashes have the same `depth` low bits, which are `prefix`.
#[derive(Clone, Debug, Default)]
pub struct Leaf<const HAS_VALUES: bool> {
    bytes: Box<[u8]>,
    heap_values: Option<Box<HeapValues>>,
    pub prefix: u32,
    count: u16,
    slots: u16,
    pub depth: u8,
}

/// An entry to add.
#[derive(Clone, Copy)]
pub struct NewEntry<'a> {
    pub hash: u64,
    pub key: EncodedElement<'a>,
    /// Ignored by leaves without values.
    pub value: EncodedElement<'a>,
    pub stamp: Option<u64>,
}

/// The bits of a hash that a leaf stores. The low bits select the leaf, so these are the high bits.
#[inline]
fn tag_of(hash: u64) -> u8 {
    (hash >> 56) as u8
}

impl<const HAS_VALUES: bool> Leaf<HAS_VALUES> {
    /// An empty leaf. It does not allocate.
    pub fn new(prefix: u32, depth: u8) -> Self {
        Leaf { prefix, depth, ..Leaf::default() }
    }

    /// The number of entries.
    #[inline]
    pub fn len(&self) -> usize {
        self.count as usize
    }

    /// Heap memory in bytes, as requested from the allocator.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.len()
            + self.heap_values.as_ref().map_or(0, |heap_values| size_of::<HeapValues>() + heap_values.bytes())
    }

    /// Whether the leaf should be split.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.len() > ENTRIES_MAX || self.bytes.len() > BYTES_MAX && self.len() > 1
    }

    /// Whether the leaf has few enough entries to check [`Leaf::may_merge`].
    #[inline]
    pub fn is_sparse(&self) -> bool {
        self.len() <= MERGE_ENTRIES_MAX / 2
    }

    /// Whether two leaves that differ in the highest bit of their prefix are small enough to be merged.
    pub fn may_merge(&self, other: &Self) -> bool {
        self.depth == other.depth
            && self.len() + other.len() <= MERGE_ENTRIES_MAX
            && self.bytes.len() + other.bytes.len() <= MERGE_BYTES_MAX
    }

    /// The slot of a key.
    #[inline]
    pub fn find(&self, hash: u64, key: &EncodedElement<'_>) -> Option<usize> {
        self.find_tag(hash, |slot| self.key_is(slot, key))
    }

    /// The first slot with the tag of this hash for which `is_it` returns true.
    #[inline]
    pub fn find_tag(&self, hash: u64, mut is_it: impl FnMut(usize) -> bool) -> Option<usize> {
        const LOW: u64 = 0x0101_0101_0101_0101;
        let wanted = LOW * u64::from(tag_of(hash));
        for (number, tags) in self.bytes[..self.slots as usize].as_chunks::<SLOTS_STEP>().0.iter().enumerate() {
            let differing = u64::from_le_bytes(*tags) ^ wanted;
            // The high bit of each byte that is zero. The byte above a zero byte may be marked by mistake, but then its
            // key differs.
            let mut zeros = differing.wrapping_sub(LOW) & !differing & (LOW << 7);
            while zeros != 0 {
                let slot = number * SLOTS_STEP + zeros.trailing_zeros() as usize / 8;
                if slot < self.len() && is_it(slot) {
                    return Some(slot);
                }
                zeros &= zeros - 1;
            }
        }
        None
    }

    #[inline]
    fn key_is(&self, slot: usize, key: &EncodedElement<'_>) -> bool {
        let at = &self.bytes[self.offset(slot)..];
        match key.element() {
            Element::Text(text) if text.len() > HEAP_VALUE_MIN => {
                element::heap_reference_at(at).is_some_and(|number| self.heap_value(number) == text)
            }
            _ => key.is_prefix_of(at),
        }
    }

    /// The key in a slot.
    #[inline]
    pub fn key(&self, slot: usize) -> Element<'_> {
        self.element(self.offset(slot))
    }

    /// The value in a slot.
    #[inline]
    pub fn value(&self, slot: usize) -> Element<'_> {
        self.element(self.value_offset(slot))
    }

    /// The timestamp of the value in a slot.
    #[inline]
    pub fn stamp(&self, slot: usize) -> Option<u64> {
        if HAS_VALUES { element::stamp(&self.bytes[self.value_offset(slot)..]) } else { None }
    }

    /// The position of a slot's key in `bytes`.
    #[inline]
    fn offset(&self, slot: usize) -> usize {
        let at = self.slots as usize + 2 * slot;
        let offset = u16::from_le_bytes([self.bytes[at], self.bytes[at + 1]]);
        self.items_start() + offset as usize
    }

    #[inline]
    fn items_start(&self) -> usize {
        SLOT_BYTES * self.slots as usize
    }

    #[inline]
    fn value_offset(&self, slot: usize) -> usize {
        debug_assert!(HAS_VALUES, "this leaf has no values");
        let at = self.offset(slot);
        at + element::size(&self.bytes[at..])
    }

    /// The end of a slot's last element.
    fn entry_end(&self, slot: usize) -> usize {
        let at = if HAS_VALUES { self.value_offset(slot) } else { self.offset(slot) };
        at + element::size(&self.bytes[at..])
    }

    #[inline]
    fn element(&self, at: usize) -> Element<'_> {
        let bytes = &self.bytes[at..];
        match element::heap_reference_at(bytes) {
            Some(number) => Element::Text(self.heap_value(number)),
            None => element::read(bytes),
        }
    }

    fn heap_value(&self, number: u16) -> &[u8] {
        self.heap_values.as_ref().map_or(&[], |heap_values| heap_values.get(number))
    }

    /// Adds an entry whose key is not in the leaf.
    pub fn insert(&mut self, entry: &NewEntry<'_>) {
        let key = self.store_long_value(entry.key);
        let value = HAS_VALUES.then(|| self.store_long_value(entry.value));
        let stamp = entry.stamp.filter(|_| HAS_VALUES);
        let size = key.size() + value.map_or(0, |value| value.size()) + stamp.map_or(0, |_| STAMP_BYTES);
        self.reserve(1, size);
        let slot = self.len();
        self.count += 1;
        let mut at = self.bytes.len() - size;
        self.set_slot(slot, tag_of(entry.hash), at);
        key.write(&mut self.bytes[at..]);
        at += key.size();
        if let Some(stamp) = stamp {
            element::write_stamp(&mut self.bytes[at..], stamp);
            at += STAMP_BYTES;
        }
        if let Some(value) = value {
            value.write(&mut self.bytes[at..]);
        }
    }

    /// Makes room for `entries` more entries whose elements have `size` bytes in total.
    fn reserve(&mut self, entries: usize, size: usize) {
        let slots = (self.len() + entries).next_multiple_of(SLOTS_STEP);
        if slots <= self.slots as usize {
            let end = self.bytes.len();
            splice::resize(&mut self.bytes, end, 0, size);
            return;
        }
        // Tags, offsets and elements all move, so the block is rebuilt.
        let (old, items) = (self.slots as usize, self.items_start());
        let mut bytes = Vec::with_capacity(self.bytes.len() + (slots - old) * SLOT_BYTES + size);
        bytes.extend_from_slice(&self.bytes[..old]);
        bytes.resize(slots, 0);
        bytes.extend_from_slice(&self.bytes[old..items]);
        bytes.resize(slots * SLOT_BYTES, 0);
        bytes.extend_from_slice(&self.bytes[items..]);
        bytes.resize(bytes.len() + size, 0);
        self.bytes = bytes.into_boxed_slice();
        self.slots = slots as u16;
    }

    fn set_slot(&mut self, slot: usize, tag: u8, at: usize) {
        self.bytes[slot] = tag;
        self.set_offset(slot, at - self.items_start());
    }

    fn set_offset(&mut self, slot: usize, offset: usize) {
        let offset = u16::try_from(offset).expect("a leaf is split long before, unless hashes collide in 28 bits");
        let at = self.slots as usize + 2 * slot;
        self.bytes[at..at + 2].copy_from_slice(&offset.to_le_bytes());
    }

    /// The element itself, or a reference if its text is long. Stores the text in the latter case.
    fn store_long_value<'a>(&mut self, new: EncodedElement<'a>) -> EncodedElement<'a> {
        match new.element() {
            Element::Text(text) if text.len() > HEAP_VALUE_MIN => {
                EncodedElement::heap_reference(self.heap_values.get_or_insert_default().insert(text))
            }
            _ => new,
        }
    }

    /// Replaces the value in a slot. Its timestamp is kept only if `keep_stamp` is true.
    pub fn replace_value(&mut self, slot: usize, value: &EncodedElement<'_>, keep_stamp: bool) {
        self.free_heap_value(self.value_offset(slot));
        let value = self.store_long_value(*value);
        let (start, end) = (self.value_offset(slot), self.entry_end(slot));
        let from = if keep_stamp { start + element::stamp_size(&self.bytes[start..]) } else { start };
        self.resize_item(from, end - from, value.size());
        value.write(&mut self.bytes[from..]);
    }

    /// Sets or removes the timestamp of the value in a slot.
    pub fn set_stamp(&mut self, slot: usize, stamp: Option<u64>) {
        let at = self.value_offset(slot);
        let old = element::stamp_size(&self.bytes[at..]);
        self.resize_item(at, old, if stamp.is_some() { STAMP_BYTES } else { 0 });
        if let Some(stamp) = stamp {
            element::write_stamp(&mut self.bytes[at..], stamp);
        }
    }

    /// Resizes the `old` bytes at `at` to `new` bytes and adjusts the offsets of later entries.
    fn resize_item(&mut self, at: usize, old: usize, new: usize) {
        if old == new {
            return;
        }
        let offset = at - self.items_start();
        splice::resize(&mut self.bytes, at, old, new);
        self.shift_offsets(offset, new as isize - old as isize);
    }

    /// Adds `by` to all offsets larger than `behind`.
    fn shift_offsets(&mut self, behind: usize, by: isize) {
        let offsets = self.slots as usize..self.slots as usize + 2 * self.len();
        for bytes in self.bytes[offsets].as_chunks_mut::<2>().0 {
            let offset = u16::from_le_bytes(*bytes);
            if offset as usize > behind {
                *bytes = offset.wrapping_add(by as u16).to_le_bytes();
            }
        }
    }

    /// Removes the entry in a slot. The last entry takes its slot.
    pub fn remove(&mut self, slot: usize) {
        let (at, end) = (self.offset(slot), self.entry_end(slot));
        self.free_heap_value(at);
        if HAS_VALUES {
            self.free_heap_value(at + element::size(&self.bytes[at..]));
        }
        let last = self.len() - 1;
        if last == 0 {
            *self = Leaf::new(self.prefix, self.depth);
            return;
        }
        let offset = at - self.items_start();
        let (tag, moved) = (self.bytes[last], self.offset(last));
        self.set_slot(slot, tag, moved);
        self.count -= 1;
        self.shift_offsets(offset, at as isize - end as isize);
        splice::cut(&mut self.bytes, at, end - at);
        self.give_slots_back();
    }

    /// Frees eight slots if sixteen are unused, so that repeatedly adding and removing a key moves nothing.
    fn give_slots_back(&mut self) {
        let old = self.slots as usize;
        if self.len() + 2 * SLOTS_STEP > old {
            return;
        }
        let slots = old - SLOTS_STEP;
        splice::cut(&mut self.bytes, old + 2 * slots, 2 * SLOTS_STEP);
        splice::cut(&mut self.bytes, slots, SLOTS_STEP);
        self.slots = slots as u16;
    }

    /// Frees the heap block of the element at `at`, if it has one.
    fn free_heap_value(&mut self, at: usize) {
        let Some(number) = element::heap_reference_at(&self.bytes[at..]) else { return };
        if let Some(heap_values) = &mut self.heap_values {
            heap_values.remove(number);
            if heap_values.is_empty() {
                self.heap_values = None;
            }
        }
    }

    /// Splits the entries by one more bit of their hashes. The returned leaf has those whose bit is set.
    pub fn split(&mut self) -> Self {
        let bit = 1 << self.depth;
        let mut sides = [SplitSide::default(), SplitSide::default()];
        let mut hashes = Vec::with_capacity(self.len());
        for slot in 0..self.len() {
            let hash = self.key(slot).hash();
            hashes.push(hash);
            let side = &mut sides[usize::from(hash & bit != 0)];
            side.entries += 1;
            side.size += self.entry_end(slot) - self.offset(slot);
        }
        let mut old = std::mem::replace(self, Leaf::new(self.prefix, self.depth + 1));
        let mut other = Leaf::new(old.prefix | bit as u32, old.depth + 1);
        self.reserve(sides[0].entries, sides[0].size);
        other.reserve(sides[1].entries, sides[1].size);
        let mut ends = [self.items_start(), other.items_start()];
        for (slot, hash) in hashes.into_iter().enumerate() {
            let right = hash & bit != 0;
            let to = if right { &mut other } else { &mut *self };
            ends[usize::from(right)] = to.take(&mut old, slot, ends[usize::from(right)]);
        }
        other
    }

    /// Adds the entries of the leaf that differs in the highest bit of the prefix.
    pub fn absorb(&mut self, mut other: Self) {
        let size = other.bytes.len() - other.items_start();
        let mut end = self.bytes.len();
        let items = self.items_start();
        self.reserve(other.len(), size);
        end += self.items_start() - items;
        for slot in 0..other.len() {
            end = self.take(&mut other, slot, end);
        }
        self.depth -= 1;
        self.prefix &= (1 << self.depth) - 1;
    }

    /// Moves an entry from another leaf to `at`, where the caller has made room, and returns its end.
    fn take(&mut self, from: &mut Self, slot: usize, at: usize) -> usize {
        let (start, end) = (from.offset(slot), from.entry_end(slot));
        let entry_end = at + end - start;
        self.bytes[at..entry_end].copy_from_slice(&from.bytes[start..end]);
        let own = self.len();
        self.count += 1;
        self.set_slot(own, from.bytes[slot], at);
        self.move_heap_value(from, at);
        if HAS_VALUES {
            self.move_heap_value(from, at + element::size(&self.bytes[at..]));
        }
        entry_end
    }

    /// Moves the heap block of the element at `at`, if it has one, from the leaf that the element came from.
    fn move_heap_value(&mut self, from: &mut Self, at: usize) {
        let (Some(number), Some(texts)) = (element::heap_reference_at(&self.bytes[at..]), &mut from.heap_values) else {
            return;
        };
        let number = self.heap_values.get_or_insert_default().take(texts, number);
        let at = at + element::stamp_size(&self.bytes[at..]);
        EncodedElement::heap_reference(number).write(&mut self.bytes[at..]);
    }

    /// Moves blocks out of sparse pages.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation) {
        relocation.bytes(&mut self.bytes);
        if let Some(values) = &mut self.heap_values {
            relocation.boxed(values).relocate(relocation);
        }
    }
}

/// The size of one side of a split.
#[derive(Clone, Copy, Default)]
struct SplitSide {
    entries: usize,
    size: usize,
}
