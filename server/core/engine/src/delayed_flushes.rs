//! The times at which the strings of databases are to be flushed, after memcached's `flush_all` with a delay.

use parking_lot::Mutex;
use std::collections::BTreeMap;

/// For each database, at most one time in milliseconds since 1970.
#[derive(Default)]
pub struct DelayedFlushes(Mutex<BTreeMap<usize, u64>>);

impl DelayedFlushes {
    /// Schedules the flush of a database, in place of an earlier one.
    pub fn schedule(&self, db: usize, at_ms: u64) {
        self.0.lock().insert(db, at_ms);
    }

    /// Cancels the flush of one database, or of all.
    pub fn cancel(&self, db: Option<usize>) {
        self.0.lock().retain(|other, _| db.is_some_and(|db| db != *other));
    }

    /// The database and the time of the next flush.
    pub fn first(&self) -> Option<(usize, u64)> {
        self.0.lock().iter().map(|(db, at_ms)| (*db, *at_ms)).min_by_key(|(_, at_ms)| *at_ms)
    }
}
