//! Walks over the values of a stripe that are on the heap, and moves their blocks out of sparse allocator pages.

use super::super::walk::{Stride, WalkCursor};
use super::{BlockKind, BlockRef, KeyPlace, Stripe, record};
use larder_base::allocator::RELOCATED_BYTES_MAX;
use larder_types::relocation::Relocation;

/// The work under one lock, in bytes of [`Relocation::work_bytes`]. It takes some tens of microseconds.
const STEP_BYTES: usize = 128 * 1024;

/// The progress of relocation in a stripe.
#[derive(Default)]
pub(crate) struct RelocationPass {
    cursor: WalkCursor,
    /// Keys with heap values that are left of the last leaf, with their database. The last one is next.
    keys: Vec<(usize, KeyPlace)>,
    /// The next part of that key's collection.
    part: usize,
}

impl Stripe {
    /// Relocates some values. Returns whether the stripe has more.
    pub(crate) fn relocate_some(&mut self, pass: &mut RelocationPass, relocation: &mut Relocation) -> bool {
        if self.heap_bytes == 0 {
            return false;
        }
        while relocation.work_bytes() < STEP_BYTES {
            let Some(&(db, place)) = pass.keys.last() else {
                let has_leaf = self.walk_step(&mut pass.cursor, Stride::Leaf, |found| {
                    relocation.count_lookups(1);
                    let at = self.arena.at(found);
                    if matches!(record::header(at).kind(), BlockKind::Heap | BlockKind::Object) {
                        pass.keys.push((record::db(at), self.key_place_of(found)));
                    }
                });
                if !has_leaf {
                    return false;
                }
                continue;
            };
            relocation.count_lookups(1);
            let found = self.find_place(db, place);
            let next = found.and_then(|found| self.relocate_part(db, place, found, pass.part, relocation));
            pass.part = next.unwrap_or(0);
            if next.is_none() {
                pass.keys.pop();
            }
        }
        true
    }

    /// The record with this slot and hash, even if it has expired.
    fn find_place(&self, db: usize, place: KeyPlace) -> Option<BlockRef> {
        let table = self.dbs.get(db)?.table(place.local());
        table.find(place.hash, |found| self.key_place_of(found) == place).map(|(_, found)| found)
    }

    /// Relocates one part of a value, and returns the next part. The contents stay the same, so neither snapshots nor
    /// listeners are told.
    fn relocate_part(
        &mut self,
        db: usize,
        place: KeyPlace,
        found: BlockRef,
        part: usize,
        relocation: &mut Relocation,
    ) -> Option<usize> {
        let at = self.arena.at(found);
        let before = record::heap_bytes(at);
        let next = match record::header(at).kind() {
            BlockKind::Heap if before <= RELOCATED_BYTES_MAX => record::with_heap(at, |buffer| {
                relocation.vec(buffer);
                None
            }),
            BlockKind::Object => {
                let mut object = record::take_object(at);
                relocation.boxed(&mut object);
                record::put_object(at, object);
                // SAFETY: the stripe is held mutably, so this is the only reference to the collection.
                unsafe { record::object(at).as_mut() }.relocate(part, relocation)
            }
            _ => None,
        };
        let after = record::heap_bytes(at);
        if after != before {
            self.count_heap(place, found, before, after);
            self.requeue(db, place, found);
        }
        next
    }
}
