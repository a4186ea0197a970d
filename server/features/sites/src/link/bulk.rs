//! The low-priority lane for bulk transfers: all tombstones again, large values, wanted values and syncs, in this order.

use super::values::Occasion;
use super::{BATCH_BYTES, Batch, Checkpoint, Link};
use crate::codec::Wire;
use crate::keyspace::{Keyspace, OwnedKey, SLOTS_PER_STRIPE};
use crate::messages::{Change, KeyName};
use crate::metadata::Metadata;
use crate::site::Site;
use crate::sync::{SlotSync, SyncStep};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::Ordering::Relaxed;

/// Larger values travel in pieces of this size.
pub const LARGE_BYTES: usize = 16 << 10;

/// After a large value is sent, its changes merge for a millisecond for each KiB, up to this.
const PAUSE_MS_MAX: u64 = 2000;

/// The most questions without an answer. Twice as many keys may wait for their values to be sent.
const QUESTIONS_MAX: usize = 1 << 15;

/// The keys and slots that are examined for one batch, and what each takes of the window if the receiver does so too.
const WORK_MAX: usize = 1024;
const WORK_WEIGHT: usize = 8;

/// What is kept about a key whose value is still to be sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct WaitingValue {
    pub checkpoint: Checkpoint,
    pub is_confirmed: bool,
}

/// A large change on its way.
struct Pieces {
    key: OwnedKey,
    waiting: WaitingValue,
    id: u64,
    bytes: Vec<u8>,
    offset: usize,
}

#[derive(Default)]
pub struct BulkLane {
    /// The slots whose tombstones are to be sent again, those that were, and the encoded ones of the present stripe.
    pub to_repeat: BTreeSet<u16>,
    repeated: BTreeSet<u16>,
    tombstones: Vec<Vec<u8>>,
    pieces: Option<Pieces>,
    /// Large values that have changed. They take turns in the order of their keys, and `last_deferred` had the last.
    deferred: BTreeMap<OwnedKey, WaitingValue>,
    last_deferred: Option<OwnedKey>,
    /// The Unix times before which keys are not sent again.
    pauses: BTreeMap<OwnedKey, u64>,
    pub wanted: VecDeque<(OwnedKey, WaitingValue)>,
    pub to_sync: BTreeSet<u16>,
    pub sync: Option<SlotSync>,
    pub open_questions: usize,
}

impl BulkLane {
    pub fn repeats_tombstones(&self) -> bool {
        !self.to_repeat.is_empty() || !self.repeated.is_empty()
    }

    /// A lower bound for the changed values.
    pub fn pending_bytes(&self) -> usize {
        (self.deferred.len() + usize::from(self.pieces.is_some())) * LARGE_BYTES
    }

    pub fn checkpoints(&self) -> impl Iterator<Item = Checkpoint> {
        let waiting = self.wanted.iter().map(|(_, waiting)| waiting).chain(self.deferred.values());
        waiting.chain(self.pieces.iter().map(|pieces| &pieces.waiting)).map(|waiting| waiting.checkpoint)
    }

    pub fn is_paused(&self, key: KeyName<'_>) -> bool {
        self.pauses.contains_key(&OwnedKey::of(key))
    }

    pub fn end_pauses(&mut self, now_ms: u64) {
        self.pauses.retain(|_, end_ms| (now_ms + 1..=now_ms + PAUSE_MS_MAX).contains(end_ms));
    }

    pub fn defer(&mut self, key: KeyName<'_>, slot: u16, waiting: WaitingValue) {
        if self.deferred.len() >= 2 * QUESTIONS_MAX {
            self.to_sync.insert(slot);
            return;
        }
        let known = self.deferred.entry(OwnedKey::of(key)).or_insert(waiting);
        known.checkpoint = known.checkpoint.min(waiting.checkpoint);
        known.is_confirmed |= waiting.is_confirmed;
    }

    /// Returns `false` if too many wait.
    pub fn want(&mut self, key: KeyName<'_>, waiting: WaitingValue) -> bool {
        (self.wanted.len() < 2 * QUESTIONS_MAX).then(|| self.wanted.push_back((OwnedKey::of(key), waiting))).is_some()
    }

    /// Gives up the value that is on its way, and sends it again later.
    pub fn restart_pieces(&mut self) {
        self.wanted.extend(self.pieces.take().map(|pieces| (pieces.key, pieces.waiting)));
    }

    fn next_deferred(&mut self) -> Option<(OwnedKey, WaitingValue)> {
        let later = self.last_deferred.iter().flat_map(|last| self.deferred.range(last..));
        let (key, _) = later.chain(&self.deferred).find(|(key, _)| !self.pauses.contains_key(key))?;
        let key = key.clone();
        self.deferred.remove_entry(self.last_deferred.insert(key))
    }
}

impl Link {
    /// The keys that a sync has delivered, and all that differ. `None` without a sync.
    pub(crate) fn sync_progress(&self) -> Option<(u64, u64)> {
        let bulk = &self.bulk;
        let open = (bulk.open_questions + bulk.wanted.len()) as u64;
        let running = bulk.sync.as_ref().map(|sync| (sync.offered.saturating_sub(open), sync.keys));
        running.or((!bulk.to_sync.is_empty() || bulk.repeats_tombstones()).then_some((0, 0)))
    }

    /// Returns whether there is more that needs no reply first.
    pub(super) fn add_bulk(
        &mut self,
        site: &Site,
        keys: &impl Keyspace,
        batch: &mut Batch,
        allowance: &mut i64,
    ) -> bool {
        let room = self.window.room().min(BATCH_BYTES);
        let mut work = 0;
        let mut has_more = room > 0;
        while has_more && batch.changes.len() + batch.weight < room && work < WORK_MAX {
            work += 1;
            if self.bulk.repeats_tombstones() {
                self.repeat_tombstone(site, keys, batch);
            } else if let Some(pieces) = self.bulk.pieces.take() {
                self.add_piece(pieces, batch);
            } else if let Some((key, waiting)) = self.bulk.next_deferred() {
                self.add_waiting(site, keys, &key, waiting, batch);
            } else {
                let before = batch.changes.len();
                has_more = *allowance > 0 && self.step_sync(site, keys, batch, &mut work);
                *allowance -=
                    (batch.changes.len() - before + self.bulk.pieces.as_ref().map_or(0, |it| it.bytes.len())) as i64;
            }
        }
        batch.weight += batch.changes.len();
        has_more
    }

    fn repeat_tombstone(&mut self, site: &Site, keys: &impl Keyspace, batch: &mut Batch) {
        site.horizons.last_gap.raise(site.clock.sequence.get());
        let bulk = &mut self.bulk;
        if let Some(encoded) = bulk.tombstones.pop() {
            return Change::take(&mut &encoded[..])
                .iter()
                .for_each(|change| self.add_deletion(site, keys, change, batch));
        }
        let mut collect = |metadata: Metadata<'_>| match metadata {
            Metadata::Group { tombstone } => {
                bulk.tombstones.push(Change::Group { tombstone, is_relayed: false }.to_bytes())
            }
            Metadata::Tombstone { .. } | Metadata::Shrink { .. } => {
                bulk.tombstones.push(Change::History { metadata }.to_bytes())
            }
            _ => {}
        };
        let Some(first) = bulk.to_repeat.first() else {
            let of_keys = site.tombstones.last_forgotten();
            if of_keys.max(site.groups.lock().last_forgotten()) >= Some(site.horizons.delivered[self.peer].get()) {
                site.horizons.owed.fetch_or(1 << self.peer, Relaxed);
                // Only the receiver's offers show which of its keys the filters concern.
                self.to_request.append(&mut bulk.repeated);
            }
            return bulk.repeated.clear();
        };
        let later = bulk.to_repeat.split_off(&((first / SLOTS_PER_STRIPE + 1) * SLOTS_PER_STRIPE));
        let slots = Vec::from_iter(std::mem::replace(&mut bulk.to_repeat, later));
        site.tombstones.each_metadata(&slots, &mut collect);
        if bulk.to_repeat.is_empty() {
            site.each_shrink(|shrink| collect(Metadata::Shrink { shrink }));
            site.groups.lock().each_metadata(collect);
        }
        // The order of a hash table differs between runs, which would keep a simulation from repeating.
        bulk.tombstones.sort_unstable();
        bulk.repeated.extend(slots);
    }

    fn add_waiting(
        &mut self,
        site: &Site,
        keys: &impl Keyspace,
        key: &OwnedKey,
        waiting: WaitingValue,
        batch: &mut Batch,
    ) {
        batch.checkpoint = batch.checkpoint.min(waiting.checkpoint);
        self.add_key(site, keys, key.borrowed(), Occasion::Bulk(waiting), batch);
    }

    pub(super) fn add_large(&mut self, key: KeyName<'_>, waiting: WaitingValue, change: &Change<'_>, now_ms: u64) {
        let key = OwnedKey::of(key);
        let bytes = change.to_bytes();
        self.bulk.pauses.insert(key.clone(), now_ms + (bytes.len() as u64 / 1024).min(PAUSE_MS_MAX));
        self.last_pieces += 1;
        self.bulk.pieces = Some(Pieces { key, waiting, id: self.last_pieces, bytes, offset: 0 });
    }

    fn add_piece(&mut self, pieces: Pieces, batch: &mut Batch) {
        let Pieces { id, offset, .. } = pieces;
        let end = (offset + LARGE_BYTES).min(pieces.bytes.len());
        let is_last = end == pieces.bytes.len();
        batch.checkpoint = batch.checkpoint.min(pieces.waiting.checkpoint);
        batch.add(&Change::Piece { id, offset: offset as u32, is_last, bytes: &pieces.bytes[offset..end] });
        if is_last {
            batch.assembled.push((pieces.key, pieces.waiting));
        } else {
            self.bulk.pieces = Some(Pieces { offset: end, ..pieces });
        }
    }

    /// Adds a wanted value, or continues the sync. Returns `false` if there is nothing to do.
    fn step_sync(&mut self, site: &Site, keys: &impl Keyspace, batch: &mut Batch, work: &mut usize) -> bool {
        if let Some((key, waiting)) = self.bulk.wanted.pop_front() {
            self.add_waiting(site, keys, &key, waiting, batch);
            return true;
        }
        let bulk = &mut self.bulk;
        if bulk.sync.is_none() && !bulk.to_sync.is_empty() {
            bulk.sync = Some(SlotSync::new(std::mem::take(&mut bulk.to_sync)));
        }
        let may_ask = self.clocks_agree && bulk.open_questions < QUESTIONS_MAX;
        let Some(sync) = bulk.sync.as_mut().filter(|_| may_ask) else { return false };
        let work_before = *work;
        let bytes_before = batch.changes.len();
        match sync.step(site, keys, bulk.open_questions == 0, work) {
            SyncStep::Continue => {}
            SyncStep::Compare(change) => {
                batch.add(&change);
                batch.weight += (*work - work_before) * WORK_WEIGHT;
            }
            SyncStep::Offer(key) => self.add_key(site, keys, key.borrowed(), Occasion::Sync, batch),
            SyncStep::Wait => return false,
            SyncStep::Done => {
                site.counters[self.peer].syncs.fetch_add(1, Relaxed);
                bulk.sync = None;
            }
        }
        let questions = usize::from(batch.changes.len() > bytes_before);
        batch.questions += questions;
        self.bulk.open_questions += questions;
        true
    }
}
