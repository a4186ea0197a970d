//! A copy-on-write vector: clones share one heap block until one of them changes.
//!
//! ```text
//! owners: 4 bytes | capacity: 4 | items
//! ```
//!
//! Large collections consist of such vectors. A copy for a snapshot increments one reference count for each vector. The
//! first change to a vector after that copies this vector only. Any other change checks the count.
//!
//! The handle and the header take 24 bytes, as much as a `Vec`. The length is in the handle, so reading items does not
//! touch the header. With the length in the header, looking up a rank in a large sorted set takes an eighth longer.
//!
//! All unsafe code for these vectors is in this module and relies on nothing from its users: a vector is written only
//! through `&mut` while it has a single owner.

use super::relocation::Relocation;
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error, realloc};
use std::marker::PhantomData;
use std::ops::{Deref, DerefMut};
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU32, Ordering};
use std::{fmt, slice};

/// A copy-on-write vector. See the module documentation. Mutable access to the items copies them first if they are
/// shared.
pub struct SharedVec<T> {
    /// A block of [`layout`](Self::layout), or [`EMPTY_BLOCK`] if the capacity is 0.
    at: NonNull<BlockHeader>,
    /// Equal in all clones that share a block.
    len: u32,
    _niche: SharedVecNiche,
    _items: PhantomData<T>,
}

/// A byte with 255 unused values. Enums that contain a vector store their variant in it.
#[derive(Clone, Copy)]
#[repr(u8)]
enum SharedVecNiche {
    Zero,
}

/// The header before the items.
#[repr(C, align(8))]
struct BlockHeader {
    owners: AtomicU32,
    capacity: u32,
}

/// The header of all vectors without a block. It is never written.
static EMPTY_BLOCK: BlockHeader = BlockHeader { owners: AtomicU32::new(1), capacity: 0 };

/// Heap bytes of a vector with capacity, in addition to its items.
pub const HEADER_BYTES: usize = size_of::<BlockHeader>();

const _: () = assert!(HEADER_BYTES == 8 && size_of::<Option<Option<SharedVec<u8>>>>() == 16);

// SAFETY: as for `Arc<[T]>`: the last handle drops the items, all others only read them.
unsafe impl<T: Send + Sync> Send for SharedVec<T> {}
// SAFETY: as above. `&SharedVec` gives access to `&T` and to clones.
unsafe impl<T: Send + Sync> Sync for SharedVec<T> {}

impl<T> SharedVec<T> {
    const FITS: () = assert!(size_of::<T>() > 0 && align_of::<T>() <= align_of::<BlockHeader>());

    /// An empty vector. It does not allocate.
    pub fn new() -> Self {
        SharedVec { at: NonNull::from(&EMPTY_BLOCK), len: 0, _niche: SharedVecNiche::Zero, _items: PhantomData }
    }

    /// An empty vector with its own block for exactly `capacity` items.
    pub fn with_capacity(capacity: usize) -> Self {
        if capacity == 0 {
            return Self::new();
        }
        let layout = Self::layout(capacity);
        // SAFETY: the layout has at least the size of the header.
        let raw = unsafe { alloc(layout) };
        let Some(at) = NonNull::new(raw.cast::<BlockHeader>()) else { handle_alloc_error(layout) };
        // SAFETY: the block has room for the header at its start and is aligned for it.
        unsafe { at.write(BlockHeader { owners: AtomicU32::new(1), capacity: capacity as u32 }) };
        SharedVec { at, len: 0, _niche: SharedVecNiche::Zero, _items: PhantomData }
    }

    fn layout(capacity: usize) -> Layout {
        const { Self::FITS };
        assert!(u32::try_from(capacity).is_ok(), "vectors are short, and a text has at most 512 MiB");
        let bytes = HEADER_BYTES + capacity * size_of::<T>();
        Layout::from_size_align(bytes, align_of::<BlockHeader>())
            .expect("a 32-bit number of items fits the address space")
    }

    #[inline]
    fn head(&self) -> &BlockHeader {
        // SAFETY: the block, or `EMPTY_BLOCK`, outlives `self`. The header is only written under `&mut` by its single
        // owner.
        unsafe { self.at.as_ref() }
    }

    /// The address of the first item. It is aligned even without a block.
    #[inline]
    fn items(&self) -> NonNull<T> {
        // SAFETY: a header is at this address, so its end is inside the block or one past it.
        unsafe { self.at.add(1).cast() }
    }

    #[inline]
    pub fn capacity(&self) -> usize {
        self.head().capacity as usize
    }

    /// Heap memory in bytes, as requested from the allocator. Each clone that shares a block counts all of it.
    #[inline]
    pub fn bytes(&self) -> usize {
        match self.capacity() {
            0 => 0,
            capacity => HEADER_BYTES + capacity * size_of::<T>(),
        }
    }

    /// Whether no other vector shares the block. Then only `self` can create a new owner.
    #[inline]
    fn is_unique(&self) -> bool {
        // `Acquire`: all accesses of former owners happen before this.
        self.head().owners.load(Ordering::Acquire) == 1
    }

    /// # Safety
    ///
    /// The vector has a single owner, and `len` items are initialized.
    #[inline]
    unsafe fn set_len(&mut self, len: usize) {
        self.len = len as u32;
    }

    /// Changes the capacity of a block with a single owner.
    fn set_capacity(&mut self, capacity: usize) {
        debug_assert!(self.is_unique() && capacity >= self.len());
        if capacity == self.capacity() {
            return;
        }
        if self.capacity() == 0 || capacity == 0 {
            *self = Self::with_capacity(capacity);
            return;
        }
        let (old, new) = (Self::layout(self.capacity()), Self::layout(capacity));
        // SAFETY: the block was allocated with the old layout and has a single owner. Both layouts have the same
        // alignment.
        let raw = unsafe { realloc(self.at.as_ptr().cast(), old, new.size()) };
        let Some(at) = NonNull::new(raw.cast::<BlockHeader>()) else { handle_alloc_error(new) };
        self.at = at;
        // SAFETY: there is a single owner and `&mut self`, so nothing else reads the header.
        unsafe { (*at.as_ptr()).capacity = capacity as u32 };
    }
}

impl<T: Clone> SharedVec<T> {
    /// Copies the items if they are shared.
    #[inline]
    fn make_unique(&mut self) {
        if !self.is_unique() {
            self.copy_block();
        }
    }

    /// Replaces a shared block with a copy of the same capacity.
    #[cold]
    fn copy_block(&mut self) {
        let mut own = Self::with_capacity(self.capacity());
        for (number, item) in self.iter().enumerate() {
            // SAFETY: the new block has room for as many items, and nothing else refers to it.
            unsafe { own.items().add(number).write(item.clone()) };
        }
        // SAFETY: the loop has initialized all of them.
        unsafe { own.set_len(self.len()) };
        *self = own;
    }

    /// Makes room for exactly `more` items, if there is less.
    pub fn reserve_exact(&mut self, more: usize) {
        self.make_unique();
        let needed = self.len() + more;
        if needed > self.capacity() {
            self.set_capacity(needed);
        }
    }

    /// Reduces the capacity to `capacity` or to the length, whichever is larger.
    pub fn shrink_to(&mut self, capacity: usize) {
        let capacity = capacity.max(self.len());
        if capacity < self.capacity() {
            self.make_unique();
            self.set_capacity(capacity);
        }
    }

    /// Appends an item. If there is no room, the capacity grows by one.
    pub fn push(&mut self, item: T) {
        self.reserve_exact(1);
        let len = self.len();
        // SAFETY: the block has room for one more item and no other owner.
        unsafe {
            self.items().add(len).write(item);
            self.set_len(len + 1);
        }
    }

    /// Inserts an item at an index.
    pub fn insert(&mut self, at: usize, item: T) {
        assert!(at <= self.len(), "index {at} is out of bounds for {} items", self.len());
        self.push(item);
        self[at..].rotate_right(1);
    }

    /// Removes the last item.
    pub fn pop(&mut self) -> Option<T> {
        self.make_unique();
        let last = self.len().checked_sub(1)?;
        // SAFETY: the vector is not empty, so it has a block, and it has no other owner. The item is read once, since
        // the length no longer includes it.
        unsafe {
            self.set_len(last);
            Some(self.items().add(last).read())
        }
    }

    /// Removes the item at an index.
    pub fn remove(&mut self, at: usize) -> T {
        self[at..].rotate_left(1);
        self.pop().expect("the slice would have panicked")
    }

    /// Splits off the items from `at` on into a vector without spare capacity. `self` keeps its capacity.
    pub fn split_off(&mut self, at: usize) -> Self {
        assert!(at <= self.len(), "split index {at} is out of bounds for {} items", self.len());
        self.make_unique();
        let count = self.len() - at;
        let mut rest = Self::with_capacity(count);
        if count > 0 {
            // SAFETY: neither block has another owner. The items are moved: each is counted in exactly one length
            // afterwards.
            unsafe {
                rest.items().copy_from_nonoverlapping(self.items().add(at), count);
                self.set_len(at);
                rest.set_len(count);
            }
        }
        rest
    }

    /// Appends all items of `other`.
    pub fn append(&mut self, mut other: Self) {
        other.make_unique();
        self.reserve_exact(other.len());
        let (len, count) = (self.len(), other.len());
        if count > 0 {
            // SAFETY: as in `split_off`, in the other direction.
            unsafe {
                self.items().add(len).copy_from_nonoverlapping(other.items(), count);
                other.set_len(0);
                self.set_len(len + count);
            }
        }
    }

    /// Drops the items from index `len` on.
    pub fn truncate(&mut self, len: usize) {
        while self.len() > len {
            drop(self.pop());
        }
    }

    /// Keeps the items for which `is_kept` returns true, in their order.
    pub fn retain(&mut self, mut is_kept: impl FnMut(&T) -> bool) {
        let mut kept = 0;
        for number in 0..self.len() {
            if is_kept(&self[number]) {
                if kept < number {
                    self.swap(kept, number);
                }
                kept += 1;
            }
        }
        self.truncate(kept);
    }

    /// Moves the block if its page is sparse, and returns the items. A shared block stays, and no items are returned.
    pub(crate) fn relocate(&mut self, relocation: &mut Relocation) -> &mut [T] {
        if !self.is_unique() {
            return &mut [];
        }
        // SAFETY: `self` owns the block. Without one, its size is 0.
        if unsafe { relocation.should_move(self.at.cast(), self.bytes()) } {
            let mut new = Self::with_capacity(self.capacity());
            new.append(std::mem::take(self));
            *self = new;
        }
        self
    }
}

impl<T> Clone for SharedVec<T> {
    #[inline]
    fn clone(&self) -> Self {
        if self.capacity() > 0 {
            // `Relaxed`: as for `Arc`, a new handle is made from an existing one, so nothing must be ordered.
            let owners = self.head().owners.fetch_add(1, Ordering::Relaxed);
            assert!(owners < u32::MAX / 2, "there is not enough memory for so many owners");
        }
        SharedVec { at: self.at, len: self.len, _niche: SharedVecNiche::Zero, _items: PhantomData }
    }
}

impl<T> Drop for SharedVec<T> {
    #[inline]
    fn drop(&mut self) {
        if self.capacity() == 0 {
            return;
        }
        // `AcqRel`: all accesses of the other owners happen before the items are dropped.
        if !self.is_unique() && self.head().owners.fetch_sub(1, Ordering::AcqRel) != 1 {
            return;
        }
        // SAFETY: this is the last handle, `len` items are initialized, and the block was allocated with this layout.
        unsafe {
            NonNull::slice_from_raw_parts(self.items(), self.len()).drop_in_place();
            dealloc(self.at.as_ptr().cast(), Self::layout(self.capacity()));
        }
    }
}

impl<T> Deref for SharedVec<T> {
    type Target = [T];

    #[inline]
    fn deref(&self) -> &[T] {
        // SAFETY: `len` items are initialized. Nothing changes them while `self` is borrowed, since `self` counts as an
        // owner.
        unsafe { slice::from_raw_parts(self.items().as_ptr(), self.len as usize) }
    }
}

impl<T: Clone> DerefMut for SharedVec<T> {
    #[inline]
    fn deref_mut(&mut self) -> &mut [T] {
        self.make_unique();
        // SAFETY: as for `deref`. There is no other owner, and none can appear while `self` is borrowed.
        unsafe { slice::from_raw_parts_mut(self.items().as_ptr(), self.len as usize) }
    }
}

impl<'a, T> IntoIterator for &'a SharedVec<T> {
    type Item = &'a T;
    type IntoIter = slice::Iter<'a, T>;

    fn into_iter(self) -> slice::Iter<'a, T> {
        self.iter()
    }
}

impl<T: Copy> From<&[T]> for SharedVec<T> {
    fn from(items: &[T]) -> Self {
        let mut new = Self::with_capacity(items.len());
        if !items.is_empty() {
            // SAFETY: the new block has room for the items, and nothing else refers to it.
            unsafe {
                new.items().copy_from_nonoverlapping(NonNull::from(items).cast(), items.len());
                new.set_len(items.len());
            }
        }
        new
    }
}

impl<T> Default for SharedVec<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T: fmt::Debug> fmt::Debug for SharedVec<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&**self, f)
    }
}

/// A copy-on-write value.
#[derive(Clone, Debug)]
pub struct SharedBox<T>(SharedVec<T>);

impl<T: Clone> SharedBox<T> {
    /// Heap bytes of the box, without what the value itself allocates.
    pub const BYTES: usize = HEADER_BYTES + size_of::<T>();

    pub fn new(value: T) -> Self {
        let mut one = SharedVec::new();
        one.push(value);
        SharedBox(one)
    }
}

impl<T> Deref for SharedBox<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0[0]
    }
}

impl<T: Clone> DerefMut for SharedBox<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.0[0]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::Random;
    use std::sync::Arc;

    /// Miri is slow, so it runs only one in this many changes.
    const FEWER: usize = if cfg!(miri) { 20 } else { 1 };

    type Item = (Box<str>, Arc<()>);

    fn change(random: &mut Random, vec: &mut SharedVec<Item>, model: &mut Vec<Item>, item: Item) {
        let at = random.below(model.len() + 1);
        match random.below(12) {
            0..5 => {
                vec.insert(at, item.clone());
                model.insert(at, item);
            }
            5 | 6 if at < model.len() => assert_eq!(vec.remove(at), model.remove(at)),
            7 => assert_eq!(vec.pop(), model.pop()),
            8 if at < model.len() => {
                vec[at] = item.clone();
                model[at] = item;
            }
            9 => {
                // Splits the vector and joins the parts in reverse order.
                let mut rest = vec.split_off(at);
                rest.append(std::mem::take(vec));
                *vec = rest;
                model.rotate_left(at);
            }
            10 => {
                let odd = random.below(2);
                vec.retain(|(text, _)| text.len() % 2 == odd || text.len() > 3);
                model.retain(|(text, _)| text.len() % 2 == odd || text.len() > 3);
            }
            _ if random.below(2) == 0 => vec.reserve_exact(random.below(9)),
            _ => vec.shrink_to(random.below(9)),
        }
        assert_eq!(**vec, **model);
        assert!(vec.capacity() >= vec.len());
    }

    #[test]
    fn clones_do_not_change_and_every_item_is_dropped_once() {
        for seed in 0..6 {
            let mut random = Random::new(seed);
            let owned = Arc::new(());
            let (mut vec, mut model) = (SharedVec::new(), Vec::new());
            let mut copies: Vec<(SharedVec<Item>, Vec<Item>)> = Vec::new();
            for step in 0..4000 / FEWER {
                let item = (step.to_string().into_boxed_str(), owned.clone());
                change(&mut random, &mut vec, &mut model, item);
                match random.below(20) {
                    0 => copies.push((vec.clone(), model.clone())),
                    1 if !copies.is_empty() => drop(copies.swap_remove(random.below(copies.len()))),
                    // Changing a clone must not change the original.
                    2 if !copies.is_empty() => {
                        let at = random.below(copies.len());
                        let (copy, expected) = &mut copies[at];
                        change(&mut random, copy, expected, ("copy".into(), owned.clone()));
                    }
                    _ => {}
                }
                assert!(copies.iter().all(|(copy, expected)| **copy == **expected), "seed {seed}, step {step}");
            }
            drop((vec, model, copies));
            assert_eq!(Arc::strong_count(&owned), 1, "seed {seed}");
        }
    }

    #[test]
    fn a_clone_can_be_read_and_dropped_on_another_thread() {
        let mut vec: SharedVec<Box<usize>> = SharedVec::new();
        for round in 0..200 / FEWER {
            vec.push(Box::new(round));
            let copy = vec.clone();
            let reader = std::thread::spawn(move || copy.iter().map(|item| **item).sum::<usize>());
            *vec[0] = round;
            vec.push(Box::new(0));
            // The previous value of the first item.
            let first = round.saturating_sub(1);
            assert_eq!(reader.join().expect("it reads"), first + (1..=round).sum::<usize>());
        }
    }

    #[test]
    fn bytes_match_the_block() {
        let mut vec: SharedVec<u16> = SharedVec::new();
        assert_eq!((vec.bytes(), size_of_val(&vec)), (0, 16));
        vec.reserve_exact(5);
        vec.push(1);
        assert_eq!((vec.capacity(), vec.bytes()), (5, 8 + 10));
        let mut copy = vec.clone();
        copy.push(2);
        assert_eq!((copy.capacity(), &*copy, &*vec), (5, &[1, 2][..], &[1][..]));
        vec.pop();
        vec.shrink_to(0);
        assert_eq!((vec.bytes(), SharedVec::from(&b"text"[..]).bytes()), (0, 8 + 4));
    }
}
