//! Moves the heap blocks of collections out of sparse allocator pages, so that these pages become free.
//!
//! Each type has a method `relocate` that handles one *part* of a collection, such as a leaf or a chunk, and returns
//! the number of the next part, or `None` after the last. The first part is 0. The collection may change between two
//! calls; then some blocks are missed or checked twice. Blocks that a snapshot or a copy shares stay where they are.

use larder_base::allocator::{LiveBlock, RELOCATED_BYTES_MAX};
use std::ptr::NonNull;

/// The work of checking one block, as the number of bytes that could be copied in that time.
const CHECK_BYTES: usize = 256;

/// Decides which blocks move, moves them, and counts the work.
pub struct Relocation {
    is_in_sparse_page: fn(&LiveBlock) -> bool,
    work_bytes: usize,
}

impl Relocation {
    /// Moves the blocks for which `is_in_sparse_page` returns true.
    pub fn new(is_in_sparse_page: fn(&LiveBlock) -> bool) -> Relocation {
        Relocation { is_in_sparse_page, work_bytes: 0 }
    }

    /// The work so far, as the number of bytes that could have been copied instead.
    pub fn work_bytes(&self) -> usize {
        self.work_bytes
    }

    /// Counts the work of finding this many values.
    pub fn count_lookups(&mut self, lookups: usize) {
        self.work_bytes += lookups * CHECK_BYTES;
    }

    /// Whether the caller should move a block.
    ///
    /// # Safety
    ///
    /// Unless `bytes` is 0, `at` is a block of the global allocator that is not freed during the call.
    pub(crate) unsafe fn should_move(&mut self, at: NonNull<u8>, bytes: usize) -> bool {
        self.work_bytes += CHECK_BYTES;
        if !(1..=RELOCATED_BYTES_MAX).contains(&bytes) {
            return false;
        }
        // SAFETY: the caller's guarantee, and `bytes` is not 0.
        let block = unsafe { LiveBlock::new(at) };
        let is_sparse = (self.is_in_sparse_page)(&block);
        if is_sparse {
            self.work_bytes += bytes;
        }
        is_sparse
    }

    /// Moves the block of a box if its page is sparse, and returns the value.
    pub fn boxed<'a, T>(&mut self, value: &'a mut Box<T>) -> &'a mut T {
        // SAFETY: a box owns a block of the global allocator, unless its value has no size.
        if unsafe { self.should_move(NonNull::from(&**value).cast(), size_of::<T>()) } {
            let new = Box::<T>::new_uninit();
            // SAFETY: the old box is read once and overwritten without being dropped again. Nothing in between panics.
            unsafe {
                let old: Box<T> = std::ptr::read(value);
                std::ptr::write(value, Box::write(new, *old));
            }
        }
        value
    }

    /// Moves the block of a byte string if its page is sparse.
    pub(crate) fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        // SAFETY: a box owns a block of the global allocator, unless it is empty.
        if unsafe { self.should_move(NonNull::from(&**bytes).cast(), bytes.len()) } {
            *bytes = Box::from(&**bytes);
        }
    }

    /// Moves the block of a vector if its page is sparse, and returns the items. The capacity stays the same.
    pub fn vec<'a, T>(&mut self, items: &'a mut Vec<T>) -> &'a mut [T] {
        // SAFETY: a vector owns a block of the global allocator, unless its capacity has no bytes.
        if unsafe { self.should_move(NonNull::from(items.as_slice()).cast(), items.capacity() * size_of::<T>()) } {
            let mut new = Vec::with_capacity(items.capacity());
            new.append(items);
            *items = new;
        }
        items
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bloom::{Bloom, ItemHashes};
    use crate::object::Object;
    use crate::zset::{ZSet, ZSetLimits};

    /// Moves every block, and returns the number of parts.
    fn relocate_all(object: &mut Object) -> usize {
        let mut relocation = Relocation::new(|_| true);
        std::iter::successors(Some(0), |&part| object.relocate(part, &mut relocation)).count()
    }

    #[test]
    fn boxes_and_vectors_move_with_their_contents() {
        let mut relocation = Relocation::new(|_| true);
        let mut items = Vec::with_capacity(10);
        items.push(Box::new(String::from("text")));
        let before = (items.as_ptr(), &raw const *items[0]);
        let moved = relocation.vec(&mut items);
        relocation.boxed(&mut moved[0]);
        assert!(items.as_ptr() != before.0 && !std::ptr::eq(&*items[0], before.1));
        assert_eq!((items[0].as_str(), items.capacity()), ("text", 10));
    }

    #[test]
    fn a_sorted_set_and_its_shared_copy_keep_their_members() {
        let member = |number: u32| format!("member:{number}").into_bytes();
        let mut set = ZSet::new();
        for number in 0..1000 {
            set.insert(&member(number), f64::from(number), &ZSetLimits { entries_max: 128, value_max: 64 });
        }
        let mut object = Object::ZSet(set);
        assert!(relocate_all(&mut object) > 30);
        let shared = object.share();
        relocate_all(&mut object);
        let (Object::ZSet(set), Object::ZSet(shared)) = (&object, &shared) else { unreachable!() };
        assert!((0..1000).all(|number| set.score(&member(number)) == Some(f64::from(number))));
        for set in [set, shared] {
            assert!(set.iter().map(|(_, score)| score).eq((0..1000).map(f64::from)));
        }
    }

    #[test]
    fn a_filter_keeps_its_items_and_its_size() {
        let item = |number: u32| ItemHashes::of(&number.to_le_bytes());
        let mut filter = Bloom::reserve(100, 0.01, Some(200)).unwrap();
        (0..1000).for_each(|number| {
            filter.add(item(number)).unwrap();
        });
        let mut object = Object::Bloom(filter);
        let bytes = object.bytes();
        assert!(relocate_all(&mut object) > 2);
        assert_eq!(object.bytes(), bytes);
        let Object::Bloom(filter) = &object else { unreachable!() };
        assert!((0..1000).all(|number| filter.contains(item(number))));
    }
}
