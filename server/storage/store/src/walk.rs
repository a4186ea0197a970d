//! The walk over the records of a store in steps, with no lock held in between.
//!
//! A [`WalkCursor`] is a position in one stripe: a table, in the order of databases and slots, and a
//! [position](SlotScanPosition) among the hashes of that table. It refers to no memory, so any change may happen between
//! two steps. [`Stripe::walk_step`] visits the line or leaf at the cursor and moves past it. Each caller takes as many
//! steps under one lock as its own budget allows. A [`StoreWalk`] takes it from stripe to stripe.
//!
//! A walk visits every key that exists from its start to its end, and each just once if nothing changes.
//!
//! * **Growth.** A leaf that gets more lines keeps the order of its hashes. If the leaf at the cursor splits, the walk
//!   visits some of its keys again.
//! * **Shrinking.** Fewer lines keep the order, too. A table that gives up its last line is visited as a whole, which
//!   may repeat keys. Leaves merge only when their table is empty.
//! * **Removal.** The cursor skips tables and databases without keys. A key that is added or removed during the walk
//!   may or may not be visited.

use super::arena::BlockRef;
use super::hash::{KeyPlace, SLOTS_PER_STRIPE, STRIPES};
use super::record;
use super::store::Store;
use super::stripe::{DATABASES_MAX, Stripe};
use super::table::{SlotScanPosition, SlotTable};
use std::ops::Range;

/// Table lines that a reader visits under one lock, which takes some tens of microseconds.
pub const LINES_PER_LOCK: usize = 64;

/// How much of a table one step visits. All steps of a walk have the same stride.
#[derive(Clone, Copy, Debug)]
pub enum Stride {
    /// About ten records. Finding them takes the hashes of their keys.
    Line,
    /// Up to about 1,200 records. Finding them reads none of them.
    Leaf,
}

/// The position of a walk in a stripe. The default one starts a walk over all databases. Their numbers are physical.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WalkCursor {
    /// A [`table_number`].
    table: usize,
    pub at: SlotScanPosition,
    /// The first table that is not part of the walk.
    end: usize,
}

/// Numbers the tables of a stripe in the order of a walk.
fn table_number(db: usize, local: usize) -> usize {
    db * SLOTS_PER_STRIPE + local
}

impl Default for WalkCursor {
    fn default() -> WalkCursor {
        WalkCursor { table: 0, at: SlotScanPosition(0), end: table_number(DATABASES_MAX, 0) }
    }
}

impl WalkCursor {
    /// Starts a walk over some slots of one database, given by their numbers in the stripe.
    pub fn over(db: usize, locals: Range<usize>) -> WalkCursor {
        WalkCursor { table: table_number(db, locals.start), at: SlotScanPosition(0), end: table_number(db, locals.end) }
    }

    pub fn db(self) -> usize {
        self.table / SLOTS_PER_STRIPE
    }

    /// The number of the slot in its stripe.
    pub fn local(self) -> usize {
        self.table % SLOTS_PER_STRIPE
    }

    pub fn is_over(self) -> bool {
        self.table >= self.end
    }

    /// Whether a walk by [leaves](Stride::Leaf) has passed the place of a key.
    pub fn has_passed(self, db: usize, place: KeyPlace) -> bool {
        (table_number(db, place.local()), SlotScanPosition::of_leaf(place.hash)) < (self.table, self.at)
    }

    fn move_to(&mut self, table: usize) {
        self.table = table;
        self.at = SlotScanPosition(0);
    }
}

impl Stripe {
    /// Moves a cursor past tables without keys. Returns the table of the next step, or `None` if the walk is over.
    pub(crate) fn seek(&self, cursor: &mut WalkCursor) -> Option<&SlotTable> {
        while !cursor.is_over() {
            let db = cursor.db();
            match self.next_filled(db, cursor.local()) {
                Some((local, table)) if local == cursor.local() => return Some(table),
                Some((local, _)) => cursor.move_to(table_number(db, local)),
                None => cursor.move_to(table_number(self.database_after(db), 0)),
            }
        }
        None
    }

    /// Visits the records of the next line or leaf, including expired and hidden ones, and moves the cursor past them.
    /// Returns `false` if no line or leaf was left.
    pub(crate) fn walk_step(&self, cursor: &mut WalkCursor, stride: Stride, visit: impl FnMut(BlockRef)) -> bool {
        let Some(table) = self.seek(cursor) else { return false };
        let hash_of = |found: BlockRef| self.hasher.hash(record::key(self.arena.at(found)));
        let next = match stride {
            Stride::Line => table.scan(cursor.at, &hash_of, visit),
            Stride::Leaf => table.each_in_leaf(cursor.at, visit),
        };
        match next {
            Some(at) => cursor.at = at,
            None => cursor.move_to(cursor.table + 1),
        }
        true
    }
}

/// A walk from stripe to stripe, in ascending order.
pub struct StoreWalk<P> {
    /// The stripe in progress.
    pub stripe: usize,
    /// The caller's progress in that stripe, usually with a [`WalkCursor`]. Each stripe starts with the default.
    pub progress: P,
    distance: usize,
}

impl<P: Default> StoreWalk<P> {
    /// A walk over all stripes.
    pub fn all() -> StoreWalk<P> {
        StoreWalk::over(0, 1)
    }

    /// A walk over the stripes `first`, `first + distance` and so on.
    pub fn over(first: usize, distance: usize) -> StoreWalk<P> {
        StoreWalk { stripe: first, progress: P::default(), distance }
    }

    pub fn is_over(&self) -> bool {
        self.stripe >= STRIPES
    }

    /// Locks the stripe in progress for `visit`, which returns whether more is left there. Does nothing if the walk is
    /// over. The caller holds no stripe.
    pub fn advance(&mut self, store: &Store, visit: impl FnOnce(&mut Stripe, &mut P) -> bool) {
        if !self.is_over() && !store.with_stripe(self.stripe, |stripe| visit(stripe, &mut self.progress)) {
            self.stripe += self.distance;
            self.progress = P::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::KeyHasher;
    use crate::{NewValue, StoreOptions};
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    /// The database and the name of each key.
    type Model = BTreeSet<(usize, Vec<u8>)>;

    /// Adds or removes the keys with these numbers. Most share a slot, so that its table splits.
    fn change(store: &Store, model: &mut Model, db: usize, numbers: Range<usize>, adds: bool) {
        for number in numbers {
            let name = if number % 100 == 99 { format!("k{number}") } else { format!("{{tag}}{number}") };
            let key = store.key(name.as_bytes());
            let mut keys = store.lock_one(key.place.stripe(), db, store.context(1));
            if adds {
                keys.set(key, NewValue::Set(b"v"), None);
                model.insert((db, name.as_bytes().to_vec()));
            } else {
                keys.remove(key);
                model.remove(&(db, name.as_bytes().to_vec()));
            }
        }
    }

    fn step(store: &Store, walk: &mut StoreWalk<WalkCursor>, stride: Stride) -> Vec<(usize, Vec<u8>)> {
        let mut visited = Vec::new();
        walk.advance(store, |stripe, cursor| {
            stripe.walk_step(cursor, stride, |found| {
                let entry = stripe.entry(found);
                visited.push((entry.db(), entry.key().to_vec()));
            })
        });
        visited
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(24))]
        #[test]
        #[cfg_attr(miri, ignore = "too slow")]
        fn a_walk_visits_the_keys_that_stay_in_a_model(
            by_leaves in any::<bool>(),
            changes in prop::collection::vec((0usize..3, 0usize..1000, 1000usize..4000, any::<bool>()), 0..12),
        ) {
            let stride = if by_leaves { Stride::Leaf } else { Stride::Line };
            let dbs = [0, 3, DATABASES_MAX - 1];
            let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(3));
            let mut model = Model::new();
            for db in dbs {
                change(&store, &mut model, db, 0..1500, true);
            }
            let mut missing = model.clone();
            let mut changes = changes.into_iter();
            let mut walk = StoreWalk::<WalkCursor>::all();
            while !walk.is_over() {
                let visited = step(&store, &mut walk, stride);
                for key in &visited {
                    prop_assert!(model.contains(key));
                    missing.remove(key);
                }
                // Changes matter most while the cursor is in the large tables.
                if visited.len() > 3 && let Some((db, from, to, adds)) = changes.next() {
                    change(&store, &mut model, dbs[db], from.saturating_sub(200)..to, adds);
                    missing.retain(|key| model.contains(key));
                }
            }
            prop_assert_eq!(missing, Model::new());

            let mut visited = Vec::new();
            let mut walk = StoreWalk::<WalkCursor>::all();
            while !walk.is_over() {
                visited.extend(step(&store, &mut walk, stride));
            }
            visited.sort_unstable();
            prop_assert!(visited.iter().eq(&model), "without changes, each key is visited once");
        }
    }
}
