//! Tells why the target has keys that the source lacks. Only those that the source's clients have deleted may go.

use super::batches::{Batch, KeyOrigin};
use super::{Mirror, Task};
use crate::feed::{Feed, SCAN_COUNT};
use crate::flags::ImportMode;
use crate::ownership::Ownership;
use crate::side::{Slots, slots_of};
use crate::watch::Watch;
use crate::{ImportError, large};
use std::collections::HashSet;
use std::time::Duration;

const COUNTER_DELAY: Duration = Duration::from_millis(50);

/// A source that shrinks by this share of its keys through eviction has lost its data.
const EVICTION_LOSS_DIVISOR: u64 = 10;

impl Mirror<'_> {
    /// Fails if a copy could destroy data, after either side has restarted.
    pub(super) fn audit_restarts(&mut self) -> Result<(), ImportError> {
        if self.needs_audit() {
            self.audit_source()?;
            self.audit_target()?;
            self.refresh()?;
        }
        Ok(())
    }

    pub(super) fn needs_audit(&self) -> bool {
        !self.pair.source.history.rewound.is_empty() || !self.pair.target.history.uncounted.is_empty()
    }

    /// After a restart or a lossy failover, the source must have every key of the target, with the same value.
    ///
    /// A difference may also come from a new write. But nothing tells that from a lost one, and the target may now have the
    /// only copy.
    fn audit_source(&mut self) -> Result<(), ImportError> {
        let slots = self.pair.source.history.rewound.clone();
        if self.report.has_written && !slots.is_empty() {
            self.pair.warn("the source has restarted or failed over. Nothing is copied until its keys are compared");
            if !self.has_only_copies(&slots, false)? || !self.functions.has_survived(&mut self.pair)? {
                return Err(ImportError::SourceLost);
            }
        }
        self.pair.source.history.rewound.clear();
        self.pair.source.doubtful.extend(slots);
        Ok(())
    }

    /// The writes of other clients just before a restart of the target are counted nowhere. So its keys must be copies.
    fn audit_target(&mut self) -> Result<(), ImportError> {
        let slots = self.pair.target.history.uncounted.clone();
        if self.pair.target.audit.is_some() && !slots.is_empty() && !self.has_only_copies(&slots, true)? {
            return Err(ImportError::TargetDiverged);
        }
        self.pair.target.history.uncounted.clear();
        Ok(())
    }

    /// Whether the source has the target's keys in some slots, with equal values. It names the first that differ. With
    /// `trusts_changes`, a key may differ if the source has changed it since its copy.
    fn has_only_copies(&mut self, slots: &Slots, trusts_changes: bool) -> Result<bool, ImportError> {
        let mut feed = Feed::default();
        for &database in &self.pair.target.databases {
            feed.sweep(database, slots);
        }
        let changed: HashSet<Vec<u8>> = self.to_copy.keys.iter().chain(&self.streams).cloned().collect();
        while let Some(mut found) = feed.next_batch(&mut self.pair)? {
            let database = found.database;
            found.keys.retain(|key| {
                self.pair.ownership.has(database, key)
                    && !large::is_temporary(key)
                    && self.report.not_copied.get(database, key).is_none()
            });
            self.run_batch(Batch { task: Task::Audit, database, origin: KeyOrigin::TargetScan }, &found.keys)?;
            let mut suspects = std::mem::take(&mut self.suspects);
            if trusts_changes && !suspects.is_empty() {
                let watch = self.source_watch.as_ref();
                watch.map(Watch::catch_up).transpose()?;
                suspects
                    .retain(|(_, key, _)| !changed.contains(key) && !watch.is_some_and(|watch| watch.contains(key)));
            }
            if !suspects.is_empty() {
                for (database, key, problem) in suspects {
                    self.report.differences.add(database, &key, problem);
                }
                return Ok(false);
            }
            feed.finish_batch(found);
        }
        Ok(true)
    }

    /// Where other clients may write, the import's list of its keys is void once the target has lost data. Others may have
    /// used the names since, and deleted keys may be back.
    pub(super) fn check_ownership(&self) -> Result<(), ImportError> {
        if self.pair.target.history.has_lost_data() && !matches!(self.pair.ownership, Ownership::All) {
            Err(ImportError::OwnershipLost)
        } else {
            Ok(())
        }
    }

    /// An evicted key is deleted on the target, since no client would invalidate it there. That must not empty the target.
    pub(super) fn check_evictions(&mut self) -> Result<(), ImportError> {
        let source = &self.pair.source;
        let loss = source.history.eviction_loss;
        if loss > (source.key_count() + loss) / EVICTION_LOSS_DIVISOR {
            return Err(ImportError::SourceEvicted(loss));
        }
        // The first evictions of its life are likely the import's doing, unless that only follows.
        let evicted = source.history.evicted;
        let only_follows = matches!(self.pair.job.mode, ImportMode::Follow { .. }) && !self.is_scanning();
        if evicted > 0 && !self.is_source_full {
            if !only_follows {
                return Err(ImportError::SourceEvicted(evicted));
            }
            self.is_source_full = true;
        }
        if evicted > 0 {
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
            // A node with several threads may send the message before it counts the command.
            if count > self.pair.source.history.flushes {
                std::thread::sleep(COUNTER_DELAY);
                self.refresh()?;
            }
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
