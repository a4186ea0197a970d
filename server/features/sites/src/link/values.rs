//! Sends the present states of keys.

use super::bulk::{LARGE_BYTES, WaitingValue};
use super::{BATCH_BYTES, Batch, Link};
use crate::codec::Wire;
use crate::horizons::Horizon;
use crate::keyspace::{Keyspace, LockedKey};
use crate::messages::{Change, KeyName, ValueContext};
use crate::metadata::{Tombstone, TombstoneKind};
use crate::site::{QueueReason, Site};
use crate::sync::digest_of;
use crate::tombstones::Verdict;
use larder_base::hash::ProcessHasher;
use larder_base::stamp::{Stamp, Version};
use larder_rules::SiteMode;
use std::collections::HashSet;
use std::hash::BuildHasher;
use std::sync::atomic::Ordering::Relaxed;

/// A larger value is offered without a digest, outside syncs and ties.
const DIGESTED_BYTES_MAX: usize = 64 << 10;

const SENT_VALUES_MAX: usize = 1 << 14;

/// The hashes of the keys that were read since the queue ended at `end`. Their other entries before it say nothing new.
#[derive(Default)]
pub struct SentValues {
    hashes: HashSet<u64, ProcessHasher>,
    end: u64,
}

/// Why a key is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Occasion {
    Queued(QueueReason),
    /// Its slot differs.
    Sync,
    /// The bulk lane has room for its value.
    Bulk(WaitingValue),
}

impl Link {
    /// Returns whether more are queued.
    pub(super) fn add_queued_keys(&mut self, site: &Site, keys: &impl Keyspace, batch: &mut Batch) -> bool {
        let queue = site.queue.lock();
        let end = queue.end();
        let Some(mut block) = queue.read(self.key_offset).map(<[u8]>::to_vec) else {
            self.key_offset = end;
            self.start_over();
            return true;
        };
        drop(queue);
        if self.key_offset >= self.sent_values.end || self.sent_values.hashes.len() > SENT_VALUES_MAX {
            self.sent_values =
                SentValues { hashes: HashSet::with_capacity_and_hasher(block.len() / 16, ProcessHasher), end };
        }
        block.truncate((self.sent_values.end - self.key_offset) as usize);
        let mut rest = &block[..];
        batch.changes.reserve((16 * block.len()).min(BATCH_BYTES + BATCH_BYTES / 8));
        while batch.has_room()
            && let Ok((receivers, (reason, key))) = <(u8, (QueueReason, KeyName<'_>))>::take(&mut rest)
        {
            let hash = ProcessHasher.hash_one(key);
            let is_due = receivers & 1 << self.peer != 0
                && match reason {
                    QueueReason::Written => self.sent_values.hashes.insert(hash),
                    QueueReason::Changed => !self.sent_values.hashes.contains(&hash),
                    QueueReason::Tied => true,
                };
            if is_due {
                self.add_key(site, keys, key, Occasion::Queued(reason), batch);
            }
        }
        self.key_offset += (block.len() - rest.len()) as u64;
        self.key_offset < end
    }

    /// Adds the value of a key, an offer of it, or the tombstone that it has left.
    pub(super) fn add_key(
        &mut self,
        site: &Site,
        keys: &impl Keyspace,
        key: KeyName<'_>,
        occasion: Occasion,
        batch: &mut Batch,
    ) {
        let Some(rule) = keys.rule(key).filter(|rule| rule.mode == SiteMode::Replicate) else { return };
        let Some(mut locked) = keys.lock(key, |slot| self.shares(slot)) else { return };
        let slot = locked.slot();
        let is_written = occasion == Occasion::Queued(QueueReason::Written);
        let is_own = |version: Version| version.site() == site.number || version.is_fragment();
        let just_written = locked.state().filter(|state| is_written && state.version.revision == 0);
        let Some(state) = just_written.or_else(|| site.examine(key, &mut locked)) else {
            drop(locked);
            match site.tombstones.verdict(key, slot, Version::default()) {
                Some(Verdict::Deleted(tombstone)) => self.add_tombstone(site, tombstone, batch),
                Some(Verdict::Doubtful { .. }) if occasion != Occasion::Queued(QueueReason::Tied) => {
                    self.bulk.to_repeat.insert(slot);
                }
                _ => {}
            }
            return;
        };
        site.note_shared(state.version.stamp);
        if is_written && !is_own(state.version) {
            site.counters[self.peer].conflicts.fetch_add(1, Relaxed);
        }
        // A value that cannot cross still ends the one that it has replaced.
        let replaced = Tombstone { key, slot, kind: TombstoneKind::default(), bound: state.version };
        if !self.fits(site, key.name.len() + locked.size()) {
            return self.add_tombstone(site, replaced, batch);
        }
        let digest = || digest_of(&locked);
        let waiting = match occasion {
            Occasion::Bulk(waiting) => waiting,
            _ if is_written && is_own(state.version) => {
                WaitingValue { checkpoint: batch.checkpoint, is_confirmed: false }
            }
            Occasion::Queued(QueueReason::Written | QueueReason::Changed) => {
                return batch.add(&Change::Offer {
                    key,
                    state,
                    digest: (locked.size() <= DIGESTED_BYTES_MAX).then(digest),
                });
            }
            Occasion::Queued(QueueReason::Tied) | Occasion::Sync => {
                batch.weight += locked.size() / 64;
                if occasion == Occasion::Sync && state.version.unix_ms() < site.everywhere_ms(slot, batch.made_ms) {
                    return batch.add(&Change::OptionalOffer { key, state, digest: digest() });
                }
                return batch.add(&Change::Offer { key, state, digest: Some(digest()) });
            }
        };
        let is_large = locked.size() > LARGE_BYTES;
        // The receiver may add a fragment to an older value, or find that one was written later.
        let may_combine = state.version.is_fragment() || rule.deletion_wins;
        if is_large && (is_written || self.bulk.is_paused(key)) || may_combine && self.bulk.repeats_tombstones() {
            return self.bulk.defer(key, slot, waiting);
        }
        let settled =
            if may_combine { self.add_earlier_deletions(site, key, slot, state.version, batch) } else { Stamp::NONE };
        let context = ValueContext { is_confirmed: waiting.is_confirmed, settled };
        locked.read(|value| {
            let bytes = key.name.len() + value.bytes.len() + value.tags.iter().map(|tag| 4 + tag.len()).sum::<usize>();
            let change = if context == ValueContext::default() {
                Change::Put { key, state, value }
            } else {
                Change::PutInContext { key, state, value, context }
            };
            if !self.fits(site, bytes) {
                self.add_tombstone(site, replaced, batch);
            } else if is_large {
                self.add_large(key, waiting, &change, batch.made_ms);
            } else {
                batch.add(&change);
            }
        });
    }

    /// Makes deletions arrive before a value that the receiver may combine with its own. Returns the slot's settled
    /// horizon, or `Stamp::NONE` if a filter may hide a deletion and the value is complete.
    fn add_earlier_deletions(
        &self,
        site: &Site,
        key: KeyName<'_>,
        slot: u16,
        version: Version,
        batch: &mut Batch,
    ) -> Stamp {
        batch.follows_deletions = true;
        let verdict = site.tombstones.verdict(key, slot, Version::default());
        if let Some(Verdict::Deleted(tombstone)) = verdict
            && (version.is_fragment() || !tombstone.kind.is_of_write)
        {
            self.add_tombstone(site, tombstone, batch);
        }
        if !version.is_fragment()
            && (matches!(verdict, Some(Verdict::Doubtful { .. })) || site.groups.lock().has_forgotten())
        {
            return Stamp::NONE;
        }
        site.horizons.get(Horizon::Settled, slot).max(Version::UNSTAMPED.stamp)
    }
}
