//! Applies the batches of other sites.
//!
//! Applying a change twice is harmless. What changes a key here is queued for the remaining sites, so they agree even if the
//! sender is lost. If the sender turns out to be behind, the key is queued for it.

use crate::codec::{Malformed, Wire};
use crate::keyspace::{Keyspace, LockedKey, SLOTS_PER_STRIPE, SiteRule};
use crate::messages::{Answer, BatchHeader, Change, Group, GroupTarget, KeyName, KeyState, Metadata, Value, ranges};
use crate::site::{ALL_SITES, OWN, QueueReason, Site, Tenures};
use crate::tombstones::Bounds;
use larder_base::stamp::{Stamp, Version};
use larder_rules::SiteMode;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The keys and slots that are examined before other commands get a turn.
const WORK_MAX: usize = 4096;

/// The most senders that are remembered. Each start of a node is a new one.
const SENDERS_MAX: usize = 4096;

/// Why a batch was refused. The sender connects again, and repeats it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReceiveError {
    #[error("{}", Malformed)]
    Malformed,
    #[error("the sender's site is not a site-peer of this node")]
    UnknownSite,
    /// An earlier batch was refused, or this one is for another process.
    #[error("the batch does not follow the last one")]
    OutOfOrder,
}

impl From<Malformed> for ReceiveError {
    fn from(_: Malformed) -> ReceiveError {
        ReceiveError::Malformed
    }
}

/// What a node remembers about a node that sends to it.
#[derive(Default)]
pub struct SenderState {
    last_batch: u64,
    last_seen_ms: u64,
    paused: Option<BatchProgress>,
    /// The slots whose keys the sender wants to be offered.
    pub requested: BTreeSet<u16>,
}

/// How far a batch is applied.
#[derive(Default)]
struct BatchProgress {
    number: u64,
    offset: usize,
    /// The next slot of the change at `offset`.
    slot: u16,
    answers: Vec<u8>,
}

/// What accompanies the state of a key.
enum Content<'a> {
    Value(Value<'a>),
    Digest(Option<u64>),
}

impl Site {
    /// Applies a batch, and returns the reply. `None` means that other commands should run, and the call be repeated.
    ///
    /// # Errors
    ///
    /// [`ReceiveError`]
    pub fn receive(
        &self,
        keys: &impl Keyspace,
        mut header: &[u8],
        changes: &[u8],
    ) -> Result<Option<Vec<u8>>, ReceiveError> {
        let header = BatchHeader::take(&mut header)?;
        let from = self.names.iter().position(|name| name.as_bytes() == header.site).filter(|from| *from != OWN);
        let from = from.ok_or(ReceiveError::UnknownSite)?;
        let progress = self.resume_batch(header, keys.now_ms())?;
        let tenures = &*self.tenures();
        let mut receiver =
            Receiver { site: self, keys, header, from, tenures, progress, work: 0, has_ended_leases: false };
        let mut rest = changes.get(receiver.progress.offset..).ok_or(Malformed)?;
        let mut received = 0;
        while !rest.is_empty() && receiver.work < WORK_MAX {
            let change = Change::take(&mut rest)?;
            let is_counted =
                !matches!(change, Change::Resume { .. } | Change::RequestSync { .. } | Change::History { .. });
            if !receiver.apply(change) {
                break;
            }
            received += u64::from(is_counted);
            receiver.work += 1;
            receiver.progress.offset = changes.len() - rest.len();
            receiver.progress.slot = 0;
        }
        self.counters[from].received.fetch_add(received, Relaxed);
        let mut senders = self.senders.lock();
        let sender = senders.entry(header.sender).or_default();
        if receiver.progress.offset < changes.len() {
            sender.paused = Some(receiver.progress);
            return Ok(None);
        }
        sender.last_batch = sender.last_batch.max(header.number);
        Ok(Some(receiver.progress.answers))
    }

    fn resume_batch(&self, header: BatchHeader<'_>, now_ms: u64) -> Result<BatchProgress, ReceiveError> {
        let mut senders = self.senders.lock();
        if senders.len() > SENDERS_MAX {
            let oldest = senders.iter().min_by_key(|(_, sender)| sender.last_seen_ms).map(|(node, _)| *node);
            senders.retain(|node, _| Some(*node) != oldest);
        }
        let sender = senders.entry(header.sender).or_default();
        sender.last_seen_ms = now_ms;
        if header.receiver != self.node || !header.is_first && header.number.saturating_sub(1) > sender.last_batch {
            return Err(ReceiveError::OutOfOrder);
        }
        let paused = sender.paused.take().filter(|paused| paused.number == header.number);
        Ok(paused.unwrap_or(BatchProgress { number: header.number, ..BatchProgress::default() }))
    }

    /// The state of a key and its bounds. A value below its tombstone is removed: a snapshot may have both.
    pub(crate) fn examine(&self, key: KeyName<'_>, locked: &mut impl LockedKey) -> (Option<KeyState>, Bounds) {
        let bounds = self.tombstones.bounds(key, locked.slot());
        let mut state = locked.state();
        if state.take_if(|state| state.version < bounds.tombstone).is_some() {
            locked.remove();
        }
        (state, bounds)
    }
}

struct Receiver<'a, K> {
    site: &'a Site,
    keys: &'a K,
    header: BatchHeader<'a>,
    from: usize,
    tenures: &'a Tenures,
    progress: BatchProgress,
    work: usize,
    has_ended_leases: bool,
}

impl<'a, K: Keyspace> Receiver<'a, K> {
    /// Whether the node has served a slot ever since the sender last asked. If not, the sender will start over for that slot.
    fn serves(&self, slot: u16) -> bool {
        self.tenures.by_slot.get(usize::from(slot)).is_some_and(|tenure| (1..=self.header.epoch).contains(tenure))
    }

    fn lock(&self, key: KeyName<'a>, mode: SiteMode) -> Option<(K::Locked<'a>, SiteRule)> {
        let rule = self.keys.rule(key).filter(|rule| rule.mode == mode)?;
        Some((self.keys.lock(key, |slot| self.serves(slot))?, rule))
    }

    fn sender(&self) -> u8 {
        1 << self.from
    }

    fn apply_metadata(&self, metadata: &Metadata<'_>) {
        if self.site.apply_metadata(metadata) {
            self.keys.record(metadata);
        }
    }

    /// Returns whether the change is complete.
    fn apply(&mut self, change: Change<'a>) -> bool {
        match change {
            Change::Put { key, state, value } => self.merge(key, state, Content::Value(value)),
            Change::Offer { key, state, digest } => self.merge(key, state, Content::Digest(digest)),
            Change::Delete { key, bound } => self.delete(key, bound, !self.sender()),
            Change::Invalidate { key, slot, stamp } if self.serves(slot) => {
                self.lock(key, SiteMode::Invalidate).into_iter().for_each(|(mut locked, _)| locked.remove());
                self.apply_metadata(&self.site.watermark(self.from, slot..slot + 1, stamp));
            }
            Change::Invalidate { .. } => {}
            Change::InvalidateGroup { group, stale_ms, slots, stamp } => {
                return self.invalidate_group(group, stale_ms, slots, stamp);
            }
            Change::Resume { slots, base, inherited } => return self.resume(slots, base, inherited),
            Change::RequestSync { slots } => {
                self.work += slots.len() / usize::from(SLOTS_PER_STRIPE);
                let slots = slots.filter(|slot| self.serves(*slot));
                self.site.senders.lock().entry(self.header.sender).or_default().requested.extend(slots);
            }
            Change::History { metadata } => self.add_history(&metadata),
        }
        true
    }

    fn merge(&mut self, key: KeyName<'a>, theirs: KeyState, content: Content<'_>) {
        let Some((mut locked, rule)) = self.lock(key, SiteMode::Replicate) else { return };
        let site = self.site;
        let stamp = theirs.version.stamp;
        site.observe(stamp);
        let (ours, bounds) = site.examine(key, &mut locked);
        let is_value = matches!(content, Content::Value(_));
        if ours.map_or(theirs.version < bounds.highest(), |ours| ours.version.stamp > stamp) {
            let is_doubtful = ours.is_none() && theirs.version >= bounds.tombstone;
            site.dropped.fetch_add(u64::from(is_doubtful), Relaxed);
            site.counters[self.from].conflicts.fetch_add(u64::from(is_value && !is_doubtful), Relaxed);
            return site.enqueue(self.sender(), QueueReason::Changed, key);
        }
        let ours_of_stamp = ours.filter(|ours| ours.version.stamp == stamp);
        let is_equal = match content {
            Content::Digest(Some(digest)) if ours_of_stamp.is_some() => locked.digest().map(|ours| ours == digest),
            _ => None,
        };
        // A revision may have changed when fields expire, which only the value tells.
        match (ours_of_stamp.filter(|ours| ours.version >= theirs.version || is_equal == Some(true)), content) {
            // The values precede the rule, or a failover has repeated a stamp. So nothing tells which is later.
            (Some(ours), _) if ours.version == theirs.version && is_equal == Some(false) => {
                site.dropped.fetch_add(1, Relaxed);
                self.bury(key, &mut locked, rule, theirs.version.end(), ALL_SITES);
            }
            (Some(ours), _) => {
                if theirs > ours {
                    locked.set_state(theirs);
                    site.enqueue(!self.sender(), QueueReason::Changed, key);
                }
                if theirs < ours || is_value {
                    site.enqueue(self.sender(), QueueReason::Changed, key);
                }
            }
            (None, Content::Digest(_)) => Answer::Want { key }.put(&mut self.progress.answers),
            (None, Content::Value(value)) => {
                if stamp.bits() < site.highest_group.load(Relaxed) && stamp < site.groups.lock().bound(key, &value) {
                    self.bury(key, &mut locked, rule, theirs.version.end(), ALL_SITES);
                } else if theirs.expiry_ms > self.keys.now_ms() && locked.store(theirs, &value) {
                    site.enqueue(!self.sender(), QueueReason::Changed, key);
                } else if ours.is_some() {
                    self.bury(key, &mut locked, rule, theirs.version, !self.sender());
                }
            }
        }
    }

    fn delete(&self, key: KeyName<'a>, bound: Version, receivers: u8) {
        if let Some((mut locked, rule)) = self.lock(key, SiteMode::Replicate) {
            self.bury(key, &mut locked, rule, bound, receivers);
        }
    }

    /// Removes the versions of a key below a bound, here and for some other sites.
    fn bury(&self, key: KeyName<'_>, locked: &mut impl LockedKey, rule: SiteRule, bound: Version, receivers: u8) {
        let metadata = self.site.bury(key, locked.slot(), rule, bound, receivers);
        if locked.state().map_or(metadata.is_some(), |ours| ours.version < bound) {
            locked.remove();
            if metadata.is_none() {
                // The floor stands for the tombstone here. Other sites may have a lower one.
                self.site.enqueue(receivers, QueueReason::Deleted { bound }, key);
            }
        }
        metadata.iter().for_each(|metadata| locked.record(metadata));
    }

    fn add_history(&self, metadata: &Metadata<'a>) {
        match *metadata {
            Metadata::Tombstone { key, bound, .. } => self.delete(key, bound, 0),
            Metadata::Floor { slot, .. } if self.serves(slot) => self.apply_metadata(metadata),
            // The floors of groups apply to all slots. They must not rise while other shards are still warming this node.
            Metadata::Group { .. } if self.site.groups.lock().bytes() < self.site.budget() / 32 => {
                self.apply_metadata(metadata)
            }
            _ => {}
        }
    }

    /// Clears the slots that lack an invalidation up to `base`. Returns whether all are done.
    fn resume(&mut self, slots: Range<u16>, base: Stamp, inherited: Option<Stamp>) -> bool {
        let first = slots.start.max(self.progress.slot);
        let mut slot = first;
        while slot < slots.end && self.work < WORK_MAX {
            if self.serves(slot) {
                let watermark = self.site.watermarks.lock().by_site[self.from][usize::from(slot)];
                let is_first_link = watermark == Stamp::NONE && base.site() == Stamp::NO_SITE;
                // The sender has lost invalidations, and this node may have got only some of them.
                let is_ahead = inherited.is_some_and(|inherited| watermark > inherited);
                if is_ahead || watermark < base && !is_first_link {
                    if !std::mem::replace(&mut self.has_ended_leases, true) {
                        self.keys.end_leases();
                    }
                    self.site.clear_slot(self.keys, slot, &mut self.work);
                }
                if is_ahead {
                    Answer::Ahead { slot, watermark }.put(&mut self.progress.answers);
                }
            }
            self.work += 1;
            slot += 1;
        }
        self.raise_watermarks(first..slot, base);
        self.progress.slot = slot;
        slot >= slots.end
    }

    fn raise_watermarks(&self, slots: Range<u16>, stamp: Stamp) {
        for slots in ranges(slots.filter(|slot| self.serves(*slot))) {
            self.apply_metadata(&self.site.watermark(self.from, slots, stamp));
        }
    }

    /// Returns whether all slots are done.
    fn invalidate_group(
        &mut self,
        group: Group<'_>,
        stale_ms: Option<u64>,
        slots: Vec<Range<u16>>,
        stamp: Stamp,
    ) -> bool {
        let is_done = self.progress.slot == 0 && self.keys.begin_invalidation(group, stale_ms);
        self.keys.each_replicated_part(group, |group| self.apply_metadata(&Metadata::Group { group, stamp }));
        // Tags have an index in each stripe. Other groups need a look at every key.
        let step = if matches!(group.target, GroupTarget::Tag { .. }) { SLOTS_PER_STRIPE } else { 1 };
        for slots in slots {
            let first = slots.start.max(self.progress.slot);
            let end = slots.end.min(self.site.slots).max(first);
            let mut slot = if is_done { end } else { first };
            while slot < end && self.work < WORK_MAX {
                let next = end.min((slot / step + 1) * step);
                for key in self.keys.keys_in_group(group, slot..next, &mut self.work) {
                    self.invalidate_member(key.borrowed(), stale_ms, stamp);
                }
                self.work += 1;
                slot = next;
            }
            self.raise_watermarks(first..slot, stamp);
            self.progress.slot = slot;
            if slot < end {
                return false;
            }
        }
        self.work += usize::from(SLOTS_PER_STRIPE);
        true
    }

    fn invalidate_member(&self, key: KeyName<'_>, stale_ms: Option<u64>, stamp: Stamp) {
        let Some(rule) = self.keys.rule(key) else { return };
        let Some(mut locked) = self.keys.lock(key, |slot| self.serves(slot)) else { return };
        match (rule.mode, locked.state(), stale_ms) {
            (SiteMode::Replicate, Some(ours), _) if ours.version.stamp > stamp => {}
            (SiteMode::Replicate, Some(ours), _) => {
                locked.remove();
                self.site
                    .lost(key, locked.slot(), rule, ours.version)
                    .iter()
                    .for_each(|metadata| locked.record(metadata));
            }
            (SiteMode::Invalidate, _, Some(stale_ms)) => locked.make_stale(stale_ms),
            _ => locked.remove(),
        }
    }
}
