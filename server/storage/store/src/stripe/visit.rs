//! Iterates over the records of a stripe, in `SCAN` order or at random.

use super::super::walk::{Stride, WalkCursor};
use super::{AccessContext, BlockRef, CacheEntry, SLOTS_PER_STRIPE, SlotTable, Stripe, record};

impl CacheEntry<'_> {
    /// The physical number of its database.
    pub(crate) fn db(self) -> usize {
        record::db(self.at)
    }
}

impl Stripe {
    /// Like [`Stripe::walk_step`] over a line, for the entries that clients may list.
    pub(crate) fn scan_line(
        &self,
        cursor: &mut WalkCursor,
        context: AccessContext,
        mut each: impl FnMut(CacheEntry<'_>),
    ) -> bool {
        self.walk_step(cursor, Stride::Line, |found| {
            let at = self.arena.at(found);
            if !self.is_unlisted(at, context) {
                each(CacheEntry { at, arena: &self.arena });
            }
        })
    }

    /// Visits all entries of a database that have not expired.
    pub fn each(&self, db: usize, context: AccessContext, mut each: impl FnMut(CacheEntry<'_>)) {
        for (_, table) in self.dbs.get(db).into_iter().flat_map(super::Db::filled_tables) {
            table.each(|found| {
                let at = self.arena.at(found);
                if !self.is_unlisted(at, context) {
                    each(CacheEntry { at, arena: &self.arena });
                }
            });
        }
    }

    /// The first slot from `local` on that has keys in a database, with its table.
    pub(crate) fn next_filled(&self, db: usize, local: usize) -> Option<(usize, &SlotTable)> {
        let db = self.dbs.get(db)?;
        let local = local + (db.filled >> local).trailing_zeros() as usize;
        (local < SLOTS_PER_STRIPE).then(|| (local, db.table(local)))
    }

    /// The next database that may have keys, or `DATABASES_MAX`.
    pub(crate) fn database_after(&self, db: usize) -> usize {
        self.dbs.after(db)
    }

    /// A random record of a database, `None` if it has no keys.
    pub(crate) fn sample(&self, db: usize, mut random: impl FnMut() -> u64) -> Option<BlockRef> {
        loop {
            if let Some(found) = self.random_table(db, random())?.sample(random()) {
                return Some(found);
            }
        }
    }

    /// The table of the first slot with keys at or after a random one.
    #[inline]
    pub(crate) fn random_table(&self, db: usize, random: u64) -> Option<&SlotTable> {
        let db = self.dbs.get(db).filter(|db| db.keys > 0)?;
        let start = (random % SLOTS_PER_STRIPE as u64) as u32;
        Some(db.table((start + db.filled.rotate_right(start).trailing_zeros()) as usize % SLOTS_PER_STRIPE))
    }

    /// A random record of a slot, `None` if it has no keys.
    pub(crate) fn sample_slot(&self, db: usize, local: usize, mut random: impl FnMut() -> u64) -> Option<BlockRef> {
        let table = self.dbs.get(db).map(|db| db.table(local)).filter(|table| !table.is_empty())?;
        loop {
            if let Some(found) = table.sample(random()) {
                return Some(found);
            }
        }
    }
}
