//! What one node sends to one node of another site, for the slots that both serve.
//!
//! A link outlives its connections: batches without a reply are sent again. Whenever the queues cannot tell what the receiver
//! lacks, both nodes sync. That is the case when either has taken a slot over, and when a queue has overflowed.
//!
//! | Lane | Carries | Waits for |
//! |---|---|---|
//! | `urgent` | deletions and invalidations | nothing |
//! | `values` | the queued keys | late replies |
//! | `bulk` | large values in pieces, wanted values, syncs | the `window` |
//!
//! The lanes overtake each other. So each piece of unfinished work remembers the [`Checkpoint`] that it holds back, and the
//! lowest of these is what the link has delivered.

mod answers;
mod bulk;
mod urgent;
mod values;
mod window;

use crate::codec::Wire;
use crate::horizons::{Horizon, metadata_of};
use crate::keyspace::{Keyspace, OwnedKey};
use crate::messages::{BatchHeader, Change, Greeting, Progress, ranges, runs};
use crate::metadata::Metadata;
use crate::settlement::Exchange;
use crate::site::{Site, Tenures};
use bulk::{BulkLane, WaitingValue};
use larder_base::stamp::Stamp;
use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use values::SentValues;
use window::Window;

/// A batch is closed once it has this many bytes.
const BATCH_BYTES: usize = 64 << 10;

/// The most bytes of values without a reply: 50 MB a second at a round trip of 150 ms. Deletions may take as much again.
const UNANSWERED_BYTES_MAX: usize = 8 << 20;

/// A moment in the sender's past. The default precedes all others.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Checkpoint {
    pub progress: Progress,
    pub unix_ms: u64,
}

/// Changes that travel in one request.
#[derive(Default)]
pub struct Batch {
    pub changes: Vec<u8>,
    /// Whether the receiver should stop other commands for it, which lets it invalidate a prefix in one step.
    pub is_exclusive: bool,
    number: u64,
    epoch: u64,
    applied: Stamp,
    checkpoint: Checkpoint,
    made_ms: u64,
    /// Whether next to nothing was under way before it.
    is_alone: bool,
    /// What it takes of the window.
    weight: usize,
    /// The changes that count as sent.
    count: u64,
    /// The digests and offers of a sync.
    questions: usize,
    /// Whether the receiver may combine one of its values with an older one, which must not be deleted by then.
    follows_deletions: bool,
    /// The values whose last pieces it has.
    assembled: Vec<(OwnedKey, WaitingValue)>,
    /// The slots whose inherited watermarks it asks the receiver to check, each with its entry in [`Link::shared`].
    checked: Vec<(u16, u64)>,
    /// The Unix time up to which it empties the queues.
    covers_ms: Option<u64>,
}

impl Batch {
    #[inline]
    fn add(&mut self, change: &Change<'_>) {
        change.put(&mut self.changes);
        self.count += u64::from(change.is_counted());
    }

    fn has_room(&self) -> bool {
        self.changes.len() < BATCH_BYTES
    }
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
    /// Whether stamps and expiries mean the same to both nodes. If not, syncs wait, and nothing counts as delivered.
    pub(crate) clocks_agree: bool,
    /// The Unix time up to which the receiver has all queued changes.
    pub(crate) delivered_ms: u64,
    is_greeted: bool,
    tenures: Arc<Tenures>,
    /// The receiver's epoch from which `shared` was computed.
    shared_epoch: u64,
    /// For each slot that both serve, the sum of their tenures, which grows if either changes. Otherwise 0.
    shared: Vec<u64>,
    pub(crate) shared_count: usize,
    pub(crate) key_offset: u64,
    pub(crate) deletion_offset: u64,
    sent_values: SentValues,
    pub(crate) invalidation_offset: u64,
    /// For each slot, the offset before which its invalidations need not be sent.
    invalidations_from: Vec<u64>,
    /// [`Batch::checked`] of the answered batches. The next greeting shows whether the receiver has skipped them.
    checked: Vec<(u16, u64)>,
    to_resume: BTreeSet<u16>,
    to_request: BTreeSet<u16>,
    bulk: BulkLane,
    window: Window,
    /// The next checkpoint with the ends of the queues at that time, and the last one up to which they are read.
    target: Option<(Checkpoint, [u64; 2])>,
    read: Checkpoint,
    /// `None` until a sync has arrived in full.
    pub(crate) delivered: Option<Checkpoint>,
    /// The last progress that was sent, with both epochs and the request.
    told: (Progress, [u64; 2], u64),
    /// The last batches in which each of the two nodes has asked for a sync.
    our_request: u64,
    their_request: u64,
    /// The receiver's settled horizons for the slots that are behind, while a sync checks their keys.
    behind: Vec<(Range<u16>, Stamp)>,
    /// Batches without a reply, of which the first `written` went over the present connection.
    unanswered: VecDeque<Batch>,
    written: usize,
    unanswered_bytes: usize,
    last_number: u64,
    last_pieces: u64,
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
            last_pieces: last_number,
            ..Link::default()
        }
    }

    /// Takes the reply to a request for a greeting. `asked_ms` and `now_ms` are the Unix times of the request and the reply.
    pub fn greeted(&mut self, site: &Site, keys: &impl Keyspace, greeting: Greeting, asked_ms: u64, now_ms: u64) {
        self.round_trip_ms = now_ms.saturating_sub(asked_ms);
        self.clock_difference_ms = greeting.now_ms.wrapping_sub(asked_ms.midpoint(now_ms)) as i64;
        // The receiver has read its clock at some time during the round trip.
        let certain_ms = self.clock_difference_ms.unsigned_abs().saturating_sub(self.round_trip_ms / 2);
        let agree = certain_ms <= site.clock.difference_max_ms.load(Relaxed);
        if !std::mem::replace(&mut self.clocks_agree, agree) && agree {
            self.start_over();
            self.request_sync();
        }
        self.greeting = greeting;
        self.follow_tenures(site);
        for (slot, tenures) in self.checked.drain(..) {
            if self.shared[usize::from(slot)] == tenures {
                site.watermarks.lock().slots[usize::from(slot)].unchecked &= !(1 << self.peer);
            }
        }
        if !self.has_slots() && self.written == 0 {
            // A receiver that has become a replica would refuse them forever.
            self.unanswered.clear();
            self.unanswered_bytes = 0;
            self.bulk = BulkLane::default();
            self.window = Window::default();
            self.our_request = 0;
            self.is_repeating = false;
        }
        if !self.has_slots() {
            return;
        }
        site.publish(keys, &site.watermark(self.peer, 0..0, Stamp::NONE));
        let history = &self.greeting.history;
        site.clock.sequence.raise(history.mark);
        for &(db, stamp) in &history.eras {
            site.publish(keys, &Metadata::Era { db, stamp });
        }
        // A new site stays new for this node, even once another of its shards has taken part in a release.
        let is_known = std::mem::replace(&mut self.is_greeted, true);
        site.publish(keys, &Metadata::Members { members: history.members & !(u32::from(is_known) << site.number) });
        self.find_slots_behind(site);
    }

    fn find_slots_behind(&mut self, site: &Site) {
        if self.behind.is_empty() {
            let settled =
                self.greeting.history.settled.iter().filter(|(_, stamp)| *stamp > site.horizons.applied.get());
            let settled = settled.flat_map(|(slots, stamp)| slots.clone().map(|slot| (slot, *stamp)));
            self.behind = runs(
                settled.filter(|&(slot, stamp)| self.shares(slot) && site.horizons.get(Horizon::Applied, slot) < stamp),
            );
            self.bulk.to_sync.extend(self.behind.iter().flat_map(|(slots, _)| slots.clone()));
        }
        self.hold_progress();
    }

    /// Whether all that the link sends takes effect.
    pub(crate) fn is_in_order(&self) -> bool {
        self.clocks_agree && self.tenures.rules_digest == self.greeting.rules_digest
    }

    /// The queues cannot tell what the receiver lacks.
    fn start_over(&mut self) {
        self.bulk.to_sync = self.shared_slots().collect();
        self.bulk.to_repeat = self.bulk.to_sync.clone();
    }

    /// Asks the receiver for what this node lacks.
    pub(crate) fn request_sync(&mut self) {
        self.to_request = self.shared_slots().collect();
    }

    /// The connection has ended.
    pub fn disconnected(&mut self) {
        self.is_connected = false;
        self.is_repeating = !self.unanswered.is_empty();
        self.written = 0;
        // The receiver skips repeated pieces, so its answers to these values are lost.
        self.bulk.wanted.extend(self.unanswered.iter_mut().flat_map(|batch| batch.assembled.drain(..)));
        self.bulk.restart_pieces();
    }

    /// Whether both nodes serve any slot. If not, there is nothing to send.
    pub fn has_slots(&self) -> bool {
        self.shared_count > 0
    }

    pub(crate) fn shares(&self, slot: u16) -> bool {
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
            [self.key_offset, self.deletion_offset] = site.queue_ends();
        }
        let before = std::mem::replace(&mut self.shared, shared);
        let is_new = |slot: &u16| self.shared[usize::from(*slot)] != before[usize::from(*slot)];
        let gained: Vec<u16> = self.shared_slots().filter(is_new).collect();
        for slots in [&mut self.to_resume, &mut self.bulk.to_sync, &mut self.bulk.to_repeat] {
            slots.retain(|slot| self.shared[usize::from(*slot)] > 0);
            slots.extend(&gained);
        }
        self.shared_count = self.shared_slots().count();
        self.shared_epoch = self.greeting.epoch;
        self.tenures = tenures;
        self.behind.clear();
        self.bulk.restart_pieces();
        self.find_slots_behind(site);
    }

    /// The bytes that are queued or await a reply.
    pub(crate) fn pending_bytes(&self, site: &Site) -> u64 {
        let [keys, deletions] = site.queue_ends();
        let invalidations = site.watermarks.lock().queue.end() - self.invalidation_offset;
        let queued = (keys - self.key_offset) + (deletions - self.deletion_offset) + invalidations;
        (self.unanswered_bytes + self.bulk.pending_bytes()) as u64 + queued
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
            applied: batch.applied,
        };
        self.written += 1;
        site.counters[self.peer].sent_bytes.fetch_add(batch.changes.len() as u64, Relaxed);
        Some((header.to_bytes(), batch))
    }

    /// Prepares the next batches. A sync goes on while `allowance` is positive, and subtracts its bytes. Returns whether another
    /// call would have more to do at once.
    pub fn fill(&mut self, site: &Site, keys: &impl Keyspace, allowance: &mut i64) -> bool {
        self.follow_tenures(site);
        if !self.has_slots() || self.unanswered_bytes >= 2 * UNANSWERED_BYTES_MAX {
            return false;
        }
        let now_ms = keys.now_ms();
        self.target.get_or_insert_with(|| {
            let progress = Progress { mark: site.horizons.mark.get(), applied: site.horizons.applied.get() };
            (Checkpoint { progress, unix_ms: now_ms }, site.queue_ends())
        });
        if self.send_urgent(site, keys) {
            return true;
        }
        let is_late =
            self.unanswered.front().is_some_and(|oldest| self.window.is_late(now_ms.abs_diff(oldest.made_ms)));
        if is_late || self.unanswered_bytes >= UNANSWERED_BYTES_MAX {
            return false;
        }
        let mut batch = self.new_batch(site, now_ms);
        let mut has_more = self.add_queued_keys(site, keys, &mut batch);
        batch.covers_ms = (!has_more).then_some(now_ms);
        self.send(site, keys, batch);
        self.take_requests(site);
        let mut batch = self.new_batch(site, now_ms);
        has_more |= self.add_bulk(site, keys, &mut batch, allowance);
        for slots in ranges(std::mem::take(&mut self.to_request)) {
            batch.add(&Change::RequestSync { slots });
            self.our_request = self.last_number + 1;
        }
        if let Some(Checkpoint { progress, .. }) = self.delivered {
            let told = (progress, [self.tenures.epoch, self.greeting.epoch], self.their_request);
            if std::mem::replace(&mut self.told, told) != told {
                batch.add(&Change::Progress { progress, epoch: self.tenures.epoch, request: self.their_request });
            }
        }
        self.send(site, keys, batch);
        let reached = self.target.take_if(|(_, ends)| self.key_offset >= ends[0] && self.deletion_offset >= ends[1]);
        self.read = reached.map_or(self.read, |(checkpoint, _)| checkpoint);
        has_more
    }

    fn new_batch(&self, site: &Site, made_ms: u64) -> Batch {
        Batch {
            epoch: self.greeting.epoch,
            applied: site.horizons.applied.get(),
            checkpoint: self.read,
            made_ms,
            ..Batch::default()
        }
    }

    fn send(&mut self, site: &Site, keys: &impl Keyspace, mut batch: Batch) {
        if batch.changes.is_empty() {
            return;
        }
        if batch.follows_deletions {
            let [_, deletions] = site.queue_ends();
            let invalidations = site.watermarks.lock().queue.end();
            while self.deletion_offset < deletions || self.invalidation_offset < invalidations {
                self.send_urgent(site, keys);
            }
        }
        site.counters[self.peer].sent.fetch_add(batch.count, Relaxed);
        self.last_number += 1;
        batch.number = self.last_number;
        batch.is_alone = self.unanswered_bytes + self.window.used < BATCH_BYTES / 2;
        self.unanswered_bytes += batch.changes.len();
        self.window.used += batch.weight;
        self.unanswered.push_back(batch);
    }

    /// Takes the receiver's requests for a sync. Returns its progress, if that holds for the present slots.
    fn take_requests(&mut self, site: &Site) -> Option<Progress> {
        let taken = site
            .senders
            .lock()
            .get_mut(&self.greeting.node)
            .map(|it| (std::mem::take(&mut it.requested), it.last_request, it.progress));
        let (mut requested, their_request, (progress, epochs, request)) = taken.unwrap_or_default();
        self.their_request = their_request;
        requested.retain(|slot| self.shares(*slot));
        self.bulk.to_sync.append(&mut requested);
        self.hold_progress();
        let is_answered = request >= self.our_request && self.to_request.is_empty();
        (is_answered && epochs == [self.greeting.epoch, self.tenures.epoch]).then_some(progress)
    }

    /// Nothing counts as delivered until a sync is over, and all that follows from it.
    fn hold_progress(&mut self) {
        if self.sync_progress().is_some() || !self.is_in_order() {
            self.target = None;
            self.read = Checkpoint::default();
            self.delivered = None;
        }
    }

    /// Updates what is delivered. Returns the progress of both nodes if they have all of each other's keys.
    pub(crate) fn update_progress(&mut self, site: &Site, keys: &impl Keyspace) -> Option<Exchange> {
        let theirs = self.take_requests(site);
        self.bulk.end_pauses(keys.now_ms());
        let held = self.unanswered.iter().map(|batch| batch.checkpoint).chain(self.bulk.checkpoints());
        self.delivered = Some(held.fold(self.read, Checkpoint::min)).filter(|lowest| *lowest != Checkpoint::default());
        let exchange = Exchange { ours: self.delivered?, theirs: theirs?, number: self.greeting.number };
        if !self.behind.is_empty() {
            for horizon in [Horizon::Applied, Horizon::Settled] {
                metadata_of(horizon, &self.behind).for_each(|metadata| site.publish(keys, &metadata));
            }
            self.behind.clear();
            site.update_applied();
        }
        Some(exchange)
    }
}
