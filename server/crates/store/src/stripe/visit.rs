//! Iterates over the records of a stripe, in `SCAN` order or at random.

use super::super::table::SlotScanPosition;
use super::{AccessContext, BlockRef, CacheEntry, SLOTS_PER_STRIPE, Stripe, record};

impl Stripe {
    /// Visits the keys of a slot from a position on; see [`SlotTable::scan`](crate::table::SlotTable::scan). Skips expired keys.
    pub fn scan(
        &self,
        db: usize,
        local: usize,
        from: SlotScanPosition,
        context: AccessContext,
        mut each: impl FnMut(CacheEntry<'_>),
    ) -> Option<SlotScanPosition> {
        let table = &self.dbs[db].as_ref()?.tables[local];
        let hash_of = |found: BlockRef| self.hasher.hash(record::key(self.arena.at(found)));
        table.scan(from, &hash_of, |found| {
            let at = self.arena.at(found);
            if !self.is_unlisted(at, context) {
                each(CacheEntry { at, arena: &self.arena });
            }
        })
    }

    /// Visits all entries of a database that have not expired.
    pub fn each(&self, db: usize, context: AccessContext, mut each: impl FnMut(CacheEntry<'_>)) {
        for table in self.dbs[db].iter().flat_map(|db| &db.tables) {
            table.each(|found| {
                let at = self.arena.at(found);
                if !self.is_unlisted(at, context) {
                    each(CacheEntry { at, arena: &self.arena });
                }
            });
        }
    }

    /// The first slot from `local` on that has keys in a database.
    pub fn next_filled(&self, db: usize, local: usize) -> Option<usize> {
        let filled = self.dbs[db].as_ref()?.filled >> local;
        (filled != 0).then(|| local + filled.trailing_zeros() as usize)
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
    pub(crate) fn random_table(&self, db: usize, random: u64) -> Option<&super::SlotTable> {
        let db = self.dbs[db].as_ref().filter(|db| db.keys > 0)?;
        let start = (random % SLOTS_PER_STRIPE as u64) as u32;
        Some(&db.tables[(start + db.filled.rotate_right(start).trailing_zeros()) as usize % SLOTS_PER_STRIPE])
    }

    /// A random record of a slot, `None` if it has no keys.
    pub(crate) fn sample_slot(&self, db: usize, local: usize, mut random: impl FnMut() -> u64) -> Option<BlockRef> {
        let table = self.dbs[db].as_ref().map(|db| &db.tables[local]).filter(|table| !table.is_empty())?;
        loop {
            if let Some(found) = table.sample(random()) {
                return Some(found);
            }
        }
    }
}
