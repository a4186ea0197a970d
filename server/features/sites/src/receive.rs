//! Applies the batches of other sites.
//!
//! Applying a change twice is harmless. What changes a key here is queued for the remaining sites, so they agree even if the
//! sender is lost. If the sender turns out to be behind, the key is queued for it.

mod invalidations;
mod merge;

use crate::codec::{Malformed, Wire};
use crate::keyspace::{Keyspace, LockedKey, SLOTS_PER_STRIPE};
use crate::messages::{Answer, BatchHeader, Change, KeyName, Progress, ValueContext};
use crate::metadata::{GroupTombstone, Metadata, Tombstone};
use crate::site::{OWN, Site, Tenures};
use larder_base::stamp::Stamp;
use larder_rules::SiteMode;
use merge::Content;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::atomic::Ordering::Relaxed;

/// The keys and slots that are examined before other commands get a turn.
const WORK_MAX: usize = 4096;

/// The most senders that are remembered. Each start of a node is a new one.
const SENDERS_MAX: usize = 4096;

/// The largest change that arrives in pieces.
const ASSEMBLED_BYTES_MAX: usize = 16 << 20;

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
    pub last_seen_ms: u64,
    paused: Option<BatchProgress>,
    /// The slots whose keys the sender wants to be offered.
    pub requested: BTreeSet<u16>,
    /// The last batch with such a request.
    pub last_request: u64,
    /// With the epochs of the sender and this node for which it holds, and the request that it follows.
    pub progress: (Progress, [u64; 2], u64),
    /// The id of a large change, and its pieces so far.
    pub assembly: (u64, Vec<u8>),
}

/// How far a batch is applied.
#[derive(Default)]
struct BatchProgress {
    number: u64,
    offset: usize,
    /// The next slot of the change at `offset`.
    slot: u16,
    /// The digest of the slots before it.
    digest: u64,
    answers: Vec<u8>,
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
            let is_counted = change.is_counted();
            if !receiver.apply(change)? {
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

    fn lock<'k>(&self, key: KeyName<'k>, mode: SiteMode) -> Option<K::Locked<'k>>
    where
        'a: 'k,
    {
        self.keys.rule(key).filter(|rule| rule.mode == mode)?;
        self.keys.lock(key, |slot| self.serves(slot))
    }

    fn sender(&self) -> u8 {
        1 << self.from
    }

    fn with_sender<R>(&self, change: impl FnOnce(&mut SenderState) -> R) -> R {
        change(self.site.senders.lock().entry(self.header.sender).or_default())
    }

    fn answer(&mut self, answer: Answer<'_>) {
        answer.put(&mut self.progress.answers);
    }

    /// Returns whether the change is complete.
    fn apply(&mut self, change: Change<'_>) -> Result<bool, Malformed> {
        match change {
            Change::Put { key, state, value } => self.merge(key, state, Content::Value(value, ValueContext::default())),
            Change::PutInContext { key, state, value, context } => {
                self.merge(key, state, Content::Value(value, context))
            }
            Change::Offer { key, state, digest } => {
                self.merge(key, state, Content::Offer { digest, is_optional: false })
            }
            Change::OptionalOffer { key, state, digest } => {
                self.merge(key, state, Content::Offer { digest: Some(digest), is_optional: true })
            }
            Change::Piece { id, offset, is_last, bytes } => self.add_piece(id, offset as usize, is_last, bytes)?,
            Change::History { metadata: Metadata::Tombstone { tombstone } } => self.delete(tombstone),
            Change::History { metadata: era @ Metadata::Era { .. } } => self.site.publish(self.keys, &era),
            Change::History { metadata: Metadata::Shrink { shrink } } => self.shrink(&shrink),
            Change::History { .. } => return Err(Malformed),
            Change::Group { tombstone, is_relayed } => self.delete_group(&tombstone, is_relayed),
            Change::Invalidate { key, slot, stamp } | Change::LockChanged { key, slot, stamp } => {
                self.invalidate(key, matches!(change, Change::LockChanged { .. }));
                self.raise_watermarks(slot..slot.saturating_add(1), stamp);
            }
            Change::InvalidateGroup { group, stale_ms, slots, stamp } => {
                return Ok(self.invalidate_group(group, stale_ms, slots, stamp));
            }
            Change::Resume { slots, base, inherited } => return Ok(self.resume(slots, base, inherited)),
            Change::Compare { slots, digest } => return Ok(self.compare(slots, digest)),
            Change::RequestSync { slots } => {
                self.work += slots.len() / usize::from(SLOTS_PER_STRIPE);
                self.with_sender(|sender| {
                    sender.requested.extend(slots.filter(|slot| self.serves(*slot)));
                    sender.last_request = sender.last_request.max(self.header.number);
                });
            }
            Change::Progress { progress, epoch, request } => {
                self.with_sender(|sender| sender.progress = (progress, [epoch, self.header.epoch], request))
            }
        }
        Ok(true)
    }

    /// A repeated piece is skipped.
    fn add_piece(&mut self, id: u64, offset: usize, is_last: bool, bytes: &[u8]) -> Result<(), Malformed> {
        let whole = self.with_sender(|SenderState { assembly, .. }| {
            if id > assembly.0 {
                *assembly = (id, Vec::new());
            }
            let is_next = (id, offset) == (assembly.0, assembly.1.len()) && offset < ASSEMBLED_BYTES_MAX;
            assembly.1.extend_from_slice(if is_next { bytes } else { &[] });
            (is_next && is_last).then(|| std::mem::take(&mut assembly.1))
        });
        match whole.as_deref().map(|mut whole| Change::take(&mut whole)).transpose()? {
            Some(change @ (Change::Put { .. } | Change::PutInContext { .. })) => self.apply(change).map(drop),
            Some(_) => Err(Malformed),
            None => Ok(()),
        }
    }

    fn invalidate(&self, key: KeyName<'_>, spares_lock: bool) {
        let Some(rule) = self.keys.rule(key) else { return };
        let Some(mut locked) = self.keys.lock(key, |slot| self.serves(slot)) else { return };
        if rule.mode == SiteMode::Replicate {
            locked.outdate_loads();
        } else if !(spares_lock && locked.state().is_some_and(|state| state.version.is_fragment())) {
            locked.remove();
        }
    }

    fn delete(&self, tombstone: Tombstone<'_>) {
        if let Some(mut locked) = self.lock(tombstone.key, SiteMode::Replicate) {
            self.site.apply_tombstone(self.keys, &mut locked, tombstone, self.from);
        }
    }

    fn delete_group(&mut self, tombstone: &GroupTombstone<'_>, is_relayed: bool) {
        let Receiver { site, keys, .. } = *self;
        keys.each_replicated_part(tombstone.group, |group| {
            let tombstone = GroupTombstone { group, ..tombstone.clone() };
            let mut arrived = Stamp::NONE;
            if site.bury_group(&tombstone, if is_relayed { 0 } else { !self.sender() }) {
                keys.end_leases_of(group);
                keys.record(&Metadata::Group { tombstone: tombstone.clone() });
                arrived = site.clock.highest.get();
            }
            site.sweep_group(keys, &tombstone, arrived, &mut self.work);
        });
        self.work += usize::from(SLOTS_PER_STRIPE);
    }

    /// Returns whether all slots are done.
    fn compare(&mut self, slots: Range<u16>, theirs: u64) -> bool {
        for slot in slots.start.max(self.progress.slot)..slots.end {
            if self.work >= WORK_MAX {
                self.progress.slot = slot;
                return false;
            }
            if self.serves(slot) {
                self.progress.digest =
                    self.progress.digest.wrapping_add(self.site.slot_digest(self.keys, slot, &mut self.work));
            }
        }
        let ours = std::mem::take(&mut self.progress.digest);
        if ours != theirs {
            self.answer(Answer::Differs { slots, is_empty: ours == 0 });
        }
        true
    }
}
