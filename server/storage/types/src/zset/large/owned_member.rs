//! A member of a large sorted set and its score, in one allocation. The hash table owns it, and the tree refers to it.
//!
//! **Invariant.** A [`MemberRef`] is made from an [`OwnedMember`] of the same set and leaves the tree before that
//! member is dropped. The folder `large` maintains this: both types are private to it, and [`super::LargeZSet`] has
//! private fields. A member leaves the table only in `LargeZSet::remove` and `LargeZSet::remove_ranks`, which remove it
//! from the tree first. If a shared copy of the set also has the reference, the member is not dropped but kept until
//! the copy is gone (`deferred_free`). The same applies to the table, which may be dropped before the copy.
//!
//! All `unsafe` code of sorted sets is here. It avoids a second copy of each member. The alternative, indices into a
//! shared vector, would make memory jump whenever that vector doubles. A member takes 8 bytes for a reference, 8 for
//! the score, and 1 or 5 for the length.

use crate::relocation::Relocation;
use std::alloc::{Layout, alloc, dealloc, handle_alloc_error};
use std::ptr::NonNull;
use std::slice;

/// The score comes first, then the length, then the bytes.
const SCORE_BYTES: usize = size_of::<f64>();

/// A length up to this takes one byte. A longer one takes this marker and four more bytes.
const SHORT_MAX: usize = 254;
const LONG_MARK: u8 = 255;
const LONG_BYTES: usize = 5;

/// The owner of one member and its score.
pub(super) struct OwnedMember(NonNull<u8>);

/// A reference to a member that an [`OwnedMember`] of the same set owns. See the invariant in the module documentation.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct MemberRef(NonNull<u8>);

// SAFETY: an owned member owns plain bytes, and writing requires `&mut`.
unsafe impl Send for OwnedMember {}
// SAFETY: as above. `&OwnedMember` only reads.
unsafe impl Sync for OwnedMember {}
// SAFETY: a reference moves together with the set that owns the member, or with a shared copy that keeps it alive. It
// only reads the member's bytes, which are never written. The set changes only the score next to them.
unsafe impl Send for MemberRef {}
// SAFETY: as above.
unsafe impl Sync for MemberRef {}

impl OwnedMember {
    /// Copies a member of at most `u32::MAX` bytes.
    pub(super) fn new(score: f64, member: &[u8]) -> OwnedMember {
        let length = u32::try_from(member.len()).expect("a member has at most 512 MiB");
        let layout = layout(member.len());
        // SAFETY: the layout has at least nine bytes, for score and length.
        let raw = unsafe { alloc(layout) };
        let Some(at) = NonNull::new(raw) else { handle_alloc_error(layout) };
        // SAFETY: `layout` has room for the score, the encoded length and the member after it. The score is aligned
        // because the layout is.
        unsafe {
            at.cast::<f64>().write(score);
            let prefix = at.add(SCORE_BYTES);
            if member.len() <= SHORT_MAX {
                prefix.write(length as u8);
            } else {
                prefix.write(LONG_MARK);
                prefix.add(1).cast::<[u8; 4]>().write(length.to_le_bytes());
            }
            let start = prefix.add(prefix_bytes(member.len()));
            start.copy_from_nonoverlapping(NonNull::from(member).cast(), member.len());
        }
        OwnedMember(at)
    }

    pub(super) fn address(&self) -> usize {
        self.0.as_ptr().addr()
    }

    pub(super) fn member_ref(&self) -> MemberRef {
        MemberRef(self.0)
    }

    pub(super) fn member(&self) -> &[u8] {
        // SAFETY: `self` owns the allocation and is borrowed for the lifetime of the slice.
        unsafe { member(self.0) }
    }

    pub(super) fn score(&self) -> f64 {
        // SAFETY: `new` wrote an aligned score here.
        unsafe { self.0.cast::<f64>().read() }
    }

    pub(super) fn set_score(&mut self, score: f64) {
        // SAFETY: as in `score`. Slices that references return cover only the member, not the score.
        unsafe { self.0.cast::<f64>().write(score) }
    }

    /// Heap bytes of the member, as requested from the allocator.
    pub(super) fn bytes(&self) -> usize {
        layout(self.member().len()).size()
    }

    /// Whether the member is in a sparse page.
    pub(super) fn should_move(&self, relocation: &mut Relocation) -> bool {
        // SAFETY: `self` owns the block, which `new` has allocated.
        unsafe { relocation.should_move(self.0, self.bytes()) }
    }
}

impl Drop for OwnedMember {
    fn drop(&mut self) {
        let layout = layout(self.member().len());
        // SAFETY: `new` allocated the block with the layout for this length, and no reference is used any more
        // (invariant).
        unsafe { dealloc(self.0.as_ptr(), layout) }
    }
}

impl MemberRef {
    pub(super) fn member(&self) -> &[u8] {
        // SAFETY: the member lives as long as the reference is in a tree (invariant), and `self` is borrowed from
        // there.
        unsafe { member(self.0) }
    }
}

/// The bytes of the member at `at`.
///
/// # Safety
///
/// [`OwnedMember::new`] made the allocation, and it is not freed during the lifetime of the slice.
unsafe fn member<'a>(at: NonNull<u8>) -> &'a [u8] {
    // SAFETY: `new` wrote the length in one of the two encodings, and that many bytes after it.
    unsafe {
        let prefix = at.add(SCORE_BYTES);
        let length = match prefix.read() {
            LONG_MARK => u32::from_le_bytes(prefix.add(1).cast::<[u8; 4]>().read()) as usize,
            short => usize::from(short),
        };
        slice::from_raw_parts(prefix.add(prefix_bytes(length)).as_ptr(), length)
    }
}

fn prefix_bytes(length: usize) -> usize {
    if length <= SHORT_MAX { 1 } else { LONG_BYTES }
}

fn layout(length: usize) -> Layout {
    let size = SCORE_BYTES + prefix_bytes(length) + length;
    Layout::from_size_align(size, align_of::<f64>()).expect("a member's length fits 32 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_round_trips() {
        for length in [0, 1, 13, 253, 254, 255, 256, 70_000] {
            let member: Vec<u8> = (0..length).map(|byte| byte as u8).collect();
            let mut element = OwnedMember::new(1.5, &member);
            let alias = element.member_ref();
            element.set_score(-2.0);
            assert_eq!((element.score(), element.member(), alias.member()), (-2.0, &member[..], &member[..]));
            assert_eq!(element.bytes(), 8 + length + if length < 255 { 1 } else { 5 });
        }
    }

    #[test]
    fn an_owner_has_a_niche() {
        assert_eq!(size_of::<Option<OwnedMember>>(), 8);
    }
}
