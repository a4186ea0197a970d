//! What one node sends to one node of another site, for the slots that both serve.
//!
//! A link outlives its connections: batches without a reply are sent again. Whenever the queues cannot tell what the receiver
//! lacks, both nodes sync. That is the case when either has taken a slot over, and when a queue has overflowed.

use crate::codec::{Malformed, Wire};
use crate::keyspace::{Keyspace, LockedKey, OwnedKey};
use crate::messages::{Answer, BatchHeader, Change, Greeting, GroupTarget, KeyName, ranges, runs};
use crate::site::{QueueReason, Site, Tenures};
use crate::sync::{SlotSync, SyncStep};
use larder_base::hash::ProcessHasher;
use larder_base::stamp::{Stamp, Version};
use larder_rules::SiteMode;
use std::collections::{BTreeSet, HashSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// A batch is closed once it has this many bytes.
const BATCH_BYTES: usize = 64 << 10;

/// The most bytes without a reply: 50 MB a second at a round trip of 150 ms. A sync may use half of them.
const WINDOW_BYTES: usize = 8 << 20;

/// The most keys that are offered by a sync or wanted, and whose values are still to be sent.
const OPEN_OFFERS_MAX: usize = 1 << 15;

/// The keys and slots that a sync examines for one batch.
const SYNC_WORK_MAX: usize = 1024;

/// Changes that travel in one request.
#[derive(Default)]
pub struct Batch {
    pub changes: Vec<u8>,
    /// Whether the receiver should stop other commands for it, which lets it invalidate a prefix in one step.
    pub is_exclusive: bool,
    number: u64,
    epoch: u64,
    /// The changes that count as sent.
    count: u64,
    sync_offers: usize,
    /// The inherited watermarks that it asks the receiver to check.
    checked: Vec<(Range<u16>, Stamp)>,
    /// The Unix time up to which it empties the queues.
    covers_ms: Option<u64>,
}

/// The sending side of a link.
#[derive(Default)]
pub struct Link {
    /// The index of the receiver's site.
    pub(crate) peer: usize,
    pub(crate) greeting: Greeting,
    pub(crate) is_connected: bool,
    /// Whether the last connection has left batches of which none has had a reply since.
    pub(crate) is_repeating: bool,
    pub(crate) round_trip_ms: u64,
    pub(crate) clock_difference_ms: i64,
    /// Whether stamps and expiries mean the same to both nodes. If not, a write only removes the receiver's older value.
    pub(crate) clocks_agree: bool,
    /// The Unix time up to which the receiver has all queued changes.
    pub(crate) delivered_ms: u64,
    tenures: Arc<Tenures>,
    /// The receiver's epoch from which `shared` was computed.
    shared_epoch: u64,
    /// For each slot that both serve, the sum of their tenures, which grows if either changes. Otherwise 0.
    shared: Vec<u64>,
    pub(crate) shared_count: usize,
    pub(crate) key_offset: u64,
    pub(crate) invalidation_offset: u64,
    /// For each slot, the offset before which its invalidations need not be sent.
    invalidations_from: Vec<u64>,
    to_resume: BTreeSet<u16>,
    to_request: BTreeSet<u16>,
    to_sync: BTreeSet<u16>,
    sync: Option<SlotSync>,
    wanted: VecDeque<OwnedKey>,
    /// Batches without a reply, of which the first `written` went over the present connection.
    unanswered: VecDeque<Batch>,
    written: usize,
    unanswered_bytes: usize,
    unanswered_offers: usize,
    last_number: u64,
}

impl Link {
    /// The numbers of its batches follow `last_number`.
    pub(crate) fn new(site: &Site, peer: usize, last_number: u64, now_ms: u64) -> Link {
        Link {
            peer,
            clocks_agree: true,
            delivered_ms: now_ms,
            shared: vec![0; site.slots.into()],
            invalidations_from: vec![0; site.slots.into()],
            last_number,
            ..Link::default()
        }
    }

    /// Takes the reply to a request for a greeting. `asked_ms` and `now_ms` are the Unix times of the request and the reply.
    pub fn greeted(&mut self, site: &Site, greeting: Greeting, asked_ms: u64, now_ms: u64) {
        self.round_trip_ms = now_ms.saturating_sub(asked_ms);
        self.clock_difference_ms = greeting.now_ms.wrapping_sub(asked_ms.midpoint(now_ms)) as i64;
        // The receiver has read its clock at some time during the round trip.
        let certain_ms = self.clock_difference_ms.unsigned_abs().saturating_sub(self.round_trip_ms / 2);
        let agree = certain_ms <= site.clock_difference_max_ms.load(Relaxed);
        if !std::mem::replace(&mut self.clocks_agree, agree) && agree {
            self.to_sync = self.shared_slots().collect();
        }
        self.greeting = greeting;
        self.follow_tenures(site);
        if !self.has_slots() && self.written == 0 {
            // A receiver that has become a replica would refuse them forever.
            self.unanswered.clear();
            self.unanswered_bytes = 0;
            self.unanswered_offers = 0;
            self.is_repeating = false;
        }
    }

    /// The connection has ended.
    pub fn disconnected(&mut self) {
        self.is_connected = false;
        self.is_repeating = !self.unanswered.is_empty();
        self.written = 0;
    }

    /// Whether both nodes serve any slot. If not, there is nothing to send.
    pub fn has_slots(&self) -> bool {
        self.shared_count > 0
    }

    fn shares(&self, slot: u16) -> bool {
        self.shared.get(usize::from(slot)).is_some_and(|tenures| *tenures > 0)
    }

    fn shared_slots(&self) -> impl Iterator<Item = u16> {
        (0..self.shared.len() as u16).filter(|slot| self.shares(*slot))
    }

    /// Starts over for the slots that either node has taken over.
    pub(crate) fn follow_tenures(&mut self, site: &Site) {
        let tenures = site.tenures();
        if tenures.epoch == self.tenures.epoch && self.greeting.epoch == self.shared_epoch {
            return;
        }
        let mut shared = vec![0; self.shared.len()];
        for (slots, theirs) in &self.greeting.tenures {
            for slot in (slots.start..slots.end.min(site.slots)).map(usize::from) {
                shared[slot] =
                    if tenures.by_slot[slot] > 0 { tenures.by_slot[slot].saturating_add(*theirs) } else { 0 };
            }
        }
        if !self.has_slots() {
            self.key_offset = site.queue.lock().end();
        }
        let before = std::mem::replace(&mut self.shared, shared);
        let is_new = |slot: &u16| self.shared[usize::from(*slot)] != before[usize::from(*slot)];
        let gained: Vec<u16> = self.shared_slots().filter(is_new).collect();
        for slots in [&mut self.to_resume, &mut self.to_sync] {
            slots.retain(|slot| self.shared[usize::from(*slot)] > 0);
            slots.extend(&gained);
        }
        self.shared_count = self.shared_slots().count();
        self.shared_epoch = self.greeting.epoch;
        self.tenures = tenures;
    }

    /// The bytes that are queued or await a reply.
    pub(crate) fn pending_bytes(&self, site: &Site) -> u64 {
        self.unanswered_bytes as u64 + self.queued_bytes(site)
    }

    fn queued_bytes(&self, site: &Site) -> u64 {
        let keys = site.queue.lock().end() - self.key_offset;
        keys + (site.watermarks.lock().queue.end() - self.invalidation_offset)
    }

    /// The keys that a sync has delivered, and all its keys. `None` without a sync.
    pub(crate) fn sync_progress(&self) -> Option<(u64, u64)> {
        let open = (self.unanswered_offers + self.wanted.len()) as u64;
        let running = self.sync.as_ref().map(|sync| (sync.offered.saturating_sub(open), sync.keys));
        running.or((!self.to_sync.is_empty()).then_some((0, 0)))
    }

    /// The next batch to send, with its header.
    pub fn next_to_send(&mut self, site: &Site) -> Option<(Vec<u8>, &Batch)> {
        let batch = self.unanswered.get(self.written)?;
        let header = BatchHeader {
            site: site.names[0].as_bytes(),
            sender: site.node,
            receiver: self.greeting.node,
            epoch: batch.epoch,
            number: batch.number,
            is_first: self.written == 0,
        };
        self.written += 1;
        site.counters[self.peer].sent_bytes.fetch_add(batch.changes.len() as u64, Relaxed);
        Some((header.to_bytes(), batch))
    }

    /// Prepares the next batch. A sync goes on while `allowance` is positive, and subtracts its bytes. Returns whether another
    /// call would have more to do at once.
    pub fn fill(&mut self, site: &Site, keys: &impl Keyspace, allowance: &mut i64) -> bool {
        self.follow_tenures(site);
        if !self.has_slots() || self.unanswered_bytes >= WINDOW_BYTES {
            return false;
        }
        let mut batch = Batch { number: self.last_number + 1, epoch: self.greeting.epoch, ..Batch::default() };
        let mut has_more = self.add_invalidations(site, &mut batch);
        has_more |= batch.is_exclusive || self.add_queued_keys(site, keys, &mut batch);
        batch.covers_ms = (!has_more).then_some(keys.now_ms());
        for slots in ranges(std::mem::take(&mut self.to_request)) {
            Change::RequestSync { slots }.put(&mut batch.changes);
        }
        if !batch.is_exclusive && self.unanswered_bytes < WINDOW_BYTES / 2 {
            let before = batch.changes.len();
            let bytes_max = before + (*allowance).clamp(0, BATCH_BYTES as i64) as usize;
            let is_unfinished = self.add_sync(site, keys, &mut batch, bytes_max);
            *allowance -= (batch.changes.len() - before) as i64;
            has_more |= is_unfinished && *allowance > 0;
        }
        if !batch.changes.is_empty() {
            site.counters[self.peer].sent.fetch_add(batch.count, Relaxed);
            self.last_number = batch.number;
            self.unanswered_bytes += batch.changes.len();
            self.unanswered.push_back(batch);
        }
        has_more
    }

    /// Returns whether more are queued.
    fn add_invalidations(&mut self, site: &Site, batch: &mut Batch) -> bool {
        let watermarks = site.watermarks.lock();
        if self.invalidation_offset < watermarks.queue.start() {
            self.to_resume = self.shared_slots().collect();
        }
        if !self.to_resume.is_empty() {
            // The queue is read again from its start, for these slots alone.
            let sent = std::mem::replace(&mut self.invalidation_offset, watermarks.queue.start());
            self.invalidations_from.iter_mut().for_each(|from| *from = sent.max(*from));
            let starts = self.to_resume.iter().map(|slot| {
                let queued = watermarks.slots[usize::from(*slot)];
                self.invalidations_from[usize::from(*slot)] = queued.since;
                (*slot, (queued.base, (queued.unchecked & 1 << self.peer != 0).then_some(queued.inherited)))
            });
            for (slots, (base, inherited)) in runs(starts) {
                batch.checked.extend(inherited.map(|inherited| (slots.clone(), inherited)));
                Change::Resume { slots, base, inherited }.put(&mut batch.changes);
            }
            // The receiver may hold keys whose deletion only a floor or a group remembers.
            self.to_request.append(&mut self.to_resume);
        }
        let block = watermarks.queue.read(self.invalidation_offset).unwrap_or_default().to_vec();
        let end = watermarks.queue.end();
        drop(watermarks);
        let mut rest = &block[..];
        let start = self.invalidation_offset;
        while batch.changes.len() < BATCH_BYTES
            && let Ok(mut change) = Change::take(&mut rest)
        {
            let offset = std::mem::replace(&mut self.invalidation_offset, start + (block.len() - rest.len()) as u64);
            let is_due = |slot: &u16| self.shares(*slot) && self.invalidations_from[usize::from(*slot)] <= offset;
            let is_sent = match &mut change {
                Change::Invalidate { slot, .. } => is_due(slot),
                Change::Resume { slots, .. } => is_due(&slots.start),
                Change::InvalidateGroup { group, slots, .. } => {
                    *slots = ranges(slots.drain(..).flatten().filter(is_due));
                    batch.is_exclusive |= matches!(group.target, GroupTarget::Prefix { prefix: [_, ..] });
                    !slots.is_empty()
                }
                _ => false,
            };
            if is_sent {
                change.put(&mut batch.changes);
                batch.count += 1;
            }
        }
        self.invalidation_offset < end
    }

    /// Returns whether more are queued.
    fn add_queued_keys(&mut self, site: &Site, keys: &impl Keyspace, batch: &mut Batch) -> bool {
        let queue = site.queue.lock();
        let end = queue.end();
        let block = queue.read(self.key_offset).map(<[u8]>::to_vec);
        drop(queue);
        let Some(block) = block else {
            self.key_offset = end;
            self.to_sync = self.shared_slots().collect();
            self.to_request = self.to_sync.clone();
            return true;
        };
        let mut rest = &block[..];
        batch.changes.reserve((16 * block.len()).min(BATCH_BYTES + BATCH_BYTES / 8));
        let mut sent_values = HashSet::with_capacity_and_hasher(block.len() / 16, ProcessHasher);
        while batch.changes.len() < BATCH_BYTES
            && let Ok((receivers, (reason, key))) = <(u8, (QueueReason, KeyName<'_>))>::take(&mut rest)
        {
            let is_repeated = match reason {
                QueueReason::Written => !sent_values.insert(key),
                QueueReason::Changed => sent_values.contains(&key),
                QueueReason::Deleted { .. } => false,
            };
            if receivers & 1 << self.peer != 0 && !is_repeated {
                self.add_key(site, keys, key, Some(reason), batch);
            }
        }
        self.key_offset += (block.len() - rest.len()) as u64;
        self.key_offset < end
    }

    /// Adds the present state of a key. Without a `reason`, the receiver has asked for its value.
    fn add_key(
        &self,
        site: &Site,
        keys: &impl Keyspace,
        key: KeyName<'_>,
        reason: Option<QueueReason>,
        batch: &mut Batch,
    ) {
        if keys.rule(key).is_none_or(|rule| rule.mode != SiteMode::Replicate) {
            return;
        }
        let Some(mut locked) = keys.lock(key, |slot| self.shares(slot)) else { return };
        let is_written = reason == Some(QueueReason::Written);
        let (state, mut bound) = match locked.state().filter(|_| is_written) {
            Some(state) => (Some(state), Version::default()),
            None => match site.examine(key, &mut locked) {
                (None, bounds) => (None, bounds.highest()),
                (state, _) => (state, Version::default()),
            },
        };
        let latest = state.map_or(bound, |state| state.version).stamp;
        let is_own = latest.site() == site.number;
        if is_written && !is_own && latest != Stamp::NONE {
            site.counters[self.peer].conflicts.fetch_add(1, Relaxed);
        }
        if let Some(QueueReason::Deleted { bound: deleted }) = reason {
            bound = deleted;
        }
        let out = &mut batch.changes;
        let before = out.len();
        let bytes_max = self.greeting.value_bytes_max as usize;
        if let Some(state) = state {
            if !self.clocks_agree || locked.size() > bytes_max {
                drop(locked);
            } else if reason.is_none_or(|reason| reason != QueueReason::Changed && is_own) {
                locked.read(|value| {
                    if value.bytes.len() <= bytes_max {
                        Change::Put { key, state, value }.put(out);
                    }
                });
            } else {
                Change::Offer { key, state, digest: locked.digest() }.put(out);
            }
            if out.len() == before {
                site.oversized.fetch_add(u64::from(self.clocks_agree), Relaxed);
                bound = state.version;
            }
        }
        // After the value, so that readers find no gap between a deletion and the next write.
        if bound != Version::default() {
            Change::Delete { key, bound }.put(out);
        }
        batch.count += u64::from(out.len() > before);
    }

    /// Adds wanted values, and continues the sync. Returns whether there is more that needs no reply first.
    fn add_sync(&mut self, site: &Site, keys: &impl Keyspace, batch: &mut Batch, bytes_max: usize) -> bool {
        let requested = site.senders.lock().get_mut(&self.greeting.node).map(|it| std::mem::take(&mut it.requested));
        for slot in requested.into_iter().flatten() {
            if self.shares(slot) && !self.sync.as_ref().is_some_and(|sync| sync.will_offer(slot)) {
                self.to_sync.insert(slot);
            }
        }
        let mut work = 0;
        // Two large values together may exceed the receiver's limit for a request.
        while batch.changes.len() < bytes_max.min(4 * BATCH_BYTES) && work < SYNC_WORK_MAX {
            if let Some(key) = self.wanted.pop_front() {
                self.add_key(site, keys, key.borrowed(), None, batch);
                work += 1;
                continue;
            }
            if self.sync.is_none() && !self.to_sync.is_empty() {
                self.sync = Some(SlotSync::new(std::mem::take(&mut self.to_sync).into_iter().collect()));
            }
            let may_offer = self.clocks_agree && self.unanswered_offers < OPEN_OFFERS_MAX;
            let Some(sync) = self.sync.as_mut().filter(|_| may_offer) else { return false };
            match sync.step(site, keys, self.unanswered_offers == 0, &mut work) {
                SyncStep::Continue => {}
                SyncStep::Offer(key) => {
                    let before = batch.count;
                    self.add_key(site, keys, key.borrowed(), Some(QueueReason::Changed), batch);
                    let added = (batch.count - before) as usize;
                    batch.sync_offers += added;
                    self.unanswered_offers += added;
                }
                SyncStep::Wait => return false,
                SyncStep::History(slot, change) => {
                    let has_all_keys = slot.is_none_or(|slot| self.shares(slot) && !self.to_sync.contains(&slot));
                    if has_all_keys && self.tenures.rules_digest == self.greeting.rules_digest {
                        batch.changes.extend(change);
                    }
                }
                SyncStep::Done => {
                    site.counters[self.peer].syncs.fetch_add(1, Relaxed);
                    self.sync = None;
                }
            }
        }
        true
    }

    /// Takes the reply to the oldest batch.
    ///
    /// # Errors
    ///
    /// If the reply is invalid.
    pub fn answered(&mut self, site: &Site, keys: &impl Keyspace, mut reply: &[u8]) -> Result<(), Malformed> {
        self.follow_tenures(site);
        let mut has_ended_leases = false;
        while !reply.is_empty() {
            match Answer::take(&mut reply)? {
                Answer::Want { key } if self.wanted.len() < 2 * OPEN_OFFERS_MAX => {
                    self.wanted.push_back(OwnedKey::of(key))
                }
                Answer::Want { key } => {
                    self.to_sync.extend(keys.lock(key, |slot| self.shares(slot)).map(|it| it.slot()))
                }
                Answer::Ahead { slot, watermark } if self.tenures.by_slot.get(usize::from(slot)) > Some(&0) => {
                    if !std::mem::replace(&mut has_ended_leases, true) {
                        keys.end_leases();
                    }
                    site.observe(watermark);
                    site.invalidate_slot(keys, slot);
                }
                Answer::Ahead { .. } => {}
            }
        }
        self.written = self.written.checked_sub(1).ok_or(Malformed)?;
        let batch = self.unanswered.pop_front().ok_or(Malformed)?;
        self.is_repeating = false;
        self.unanswered_bytes -= batch.changes.len();
        self.unanswered_offers -= batch.sync_offers;
        self.delivered_ms = batch.covers_ms.unwrap_or(self.delivered_ms);
        for (slots, inherited) in batch.checked {
            let mut watermarks = site.watermarks.lock();
            let queued = watermarks.slots[slots.start.into()..slots.end.into()].iter_mut();
            queued.filter(|slot| slot.inherited == inherited).for_each(|slot| slot.unchecked &= !(1 << self.peer));
        }
        Ok(())
    }
}
