//! Tells why many keys are gone from the source. Only the deletions of its clients may reach the target.

use super::batches::{Batch, KeyOrigin};
use super::{Mirror, Task};
use crate::feed::{Feed, SCAN_COUNT};
use crate::side::slots_of;
use crate::{ImportError, large};
use std::collections::HashSet;

/// A source that shrinks by this share of its keys through eviction has lost its data.
const EVICTION_LOSS_DIVISOR: u64 = 10;

impl Mirror<'_> {
    /// After a restart or a lossy failover of the source, fails unless it has every key of the target, with the same value.
    ///
    /// A difference may also come from a new write. But nothing tells that from a lost one, and the target may now have the
    /// only copy.
    pub(super) fn audit_rewound_slots(&mut self) -> Result<(), ImportError> {
        let slots = self.pair.source.history.rewound.clone();
        if slots.is_empty() {
            return Ok(());
        }
        if self.report.has_written {
            self.pair.warn("the source has restarted or failed over. Nothing is copied until its keys are compared");
            let mut feed = Feed::default();
            for &database in &self.pair.target.databases {
                feed.sweep(database, &slots);
            }
            while let Some(mut found) = feed.next_batch(&mut self.pair)? {
                let database = found.database;
                found
                    .keys
                    .retain(|key| !large::is_temporary(key) && self.report.not_copied.get(database, key).is_none());
                self.run_batch(Batch { task: Task::Audit, database, origin: KeyOrigin::TargetScan }, &found.keys)?;
                if !self.suspects.is_empty() {
                    for (database, key, problem) in self.suspects.drain(..) {
                        self.report.differences.add(database, &key, problem);
                    }
                    return Err(ImportError::SourceLost);
                }
                feed.finish_batch(found);
            }
            if !self.functions.has_survived(&mut self.pair)? {
                return Err(ImportError::SourceLost);
            }
        }
        self.pair.source.history.rewound.clear();
        self.pair.source.doubtful.extend(slots);
        self.refresh()
    }

    /// An evicted key is deleted on the target, since no client would invalidate it there. That must not empty the target.
    pub(super) fn check_evictions(&mut self) -> Result<(), ImportError> {
        let source = &self.pair.source;
        let loss = source.history.eviction_loss;
        if loss > (source.key_count() + loss) / EVICTION_LOSS_DIVISOR {
            return Err(ImportError::SourceEvicted(loss));
        }
        if source.history.evicted > 0 {
            self.pair.warn("the source evicts keys for lack of memory, and the target loses them too");
        }
        Ok(())
    }

    /// Plans a sweep of each database that was flushed. Later writes were reported, so no value has to be read again.
    ///
    /// The message for a flush names no database. But one that has a key that was not written since cannot be it. So this
    /// must run before any key that was reported after the flush is copied.
    pub(super) fn follow_flushes(&mut self) -> Result<(), ImportError> {
        while let Some((address, count)) = self.flushes.first_key_value().map(|(node, count)| (node.clone(), *count)) {
            let source = &mut self.pair.source;
            // Without the command, the message has another reason, and any key may have changed.
            if count > source.history.flushes || !source.primaries.contains_key(&address) {
                source.doubt(&address);
                self.pair.warn("the source has invalidated all keys, so they are scanned again");
            } else {
                for database in self.pair.target.databases.clone() {
                    if !self.has_survivor(&address, database)? {
                        self.to_copy.sweep(database, &slots_of(&self.pair.source.map, &address));
                        self.pair.warn(&format!("database {database} of the source was flushed. The target follows"));
                    }
                }
            }
            self.pair.source.history.flushes = self.pair.source.history.flushes.saturating_sub(count);
            self.flushes.remove(&address);
            self.refresh()?;
        }
        Ok(())
    }

    /// Whether a database of a node has a key that was not written since the changes of this step were taken.
    fn has_survivor(&mut self, address: &str, database: u64) -> Result<bool, ImportError> {
        let Some(watch) = &self.source_watch else { return Ok(false) };
        if !self.pair.source.databases.contains(&database) {
            return Ok(false);
        }
        let found = self.pair.source.scan(address, database, b"0", SCAN_COUNT)?.keys;
        watch.catch_up()?;
        let written: HashSet<&Vec<u8>> = self.to_copy.keys.iter().collect();
        Ok(found.iter().any(|key| !written.contains(key) && !watch.contains(key)))
    }
}
