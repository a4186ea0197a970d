//! The part of a snapshot that runs in a stripe. Each record is captured as of the start of the snapshot, either in its
//! turn or before a command changes it.
//!
//! A record is captured if its era is that of the stripe. A snapshot starts by flipping the stripe's era, so that all
//! present records must be captured, and later ones need not.

use super::super::edit::TouchedRanges;
use super::super::header::BlockKind;
use super::super::long_string::LongString;
use super::super::record::{self, ValueRef};
use super::super::snapshot::{
    BLOCK, BufferCopy, CopyProgress, LargeRecord, LargeValue, OriginalBuffer, RecordView, SnapshotEncoder,
    SnapshotStep, UncollectedBytes,
};
use super::super::walk::{Stride, WalkCursor};
use super::{BlockRef, Key, KeyPlace, Stripe};
use std::collections::HashMap;
use std::ptr::NonNull;
use std::sync::Arc;

/// Larger buffers are copied block by block, not captured under the lock.
const READ_MIN: usize = 64 * 1024;

/// Collections with more heap bytes are shared with the snapshot, not encoded under the lock. Encoding this much takes
/// about ten microseconds, sharing less than one.
const SHARED_MIN: usize = 4 * 1024;

/// Longer strings are captured as they are stored. For shorter ones, that would take more memory.
const DECOMPRESSED_MAX: usize = size_of::<LargeRecord>();

/// The state of a snapshot in a stripe.
pub(crate) struct StripeSnapshot {
    encoder: Box<dyn SnapshotEncoder>,
    uncollected: Arc<UncollectedBytes>,
    /// The share of this stripe in `uncollected`.
    held: usize,
    cursor: WalkCursor,
    /// Large values that commands were about to edit, delete or replace.
    large: Vec<LargeRecord>,
    /// The original content of buffers that were edited before they were copied, by database and key.
    originals: HashMap<(usize, Box<[u8]>), OriginalBuffer>,
}

impl StripeSnapshot {
    fn add_uncollected(&mut self, bytes: usize) {
        self.held += bytes;
        self.uncollected.add(bytes);
    }
}

impl Stripe {
    /// Begins a snapshot. There must be no other one in this stripe.
    pub(crate) fn begin_snapshot(&mut self, encoder: Box<dyn SnapshotEncoder>, uncollected: Arc<UncollectedBytes>) {
        debug_assert!(self.snapshot.is_none(), "one snapshot at a time");
        self.era = !self.era;
        let (held, cursor) = Default::default();
        let (large, originals) = Default::default();
        self.snapshot = Some(Box::new(StripeSnapshot { encoder, uncollected, held, cursor, large, originals }));
    }

    /// Whether a snapshot is in progress here.
    pub(crate) fn has_snapshot(&self) -> bool {
        self.snapshot.is_some()
    }

    /// Captures a record before a change, unless that was done.
    #[inline]
    pub(super) fn capture_before_change(&mut self, found: BlockRef) {
        if record::header(self.arena.at(found)).era() != self.era {
            self.capture_now(found);
        }
    }

    /// Captures a record before its deletion or replacement, unless that was done. Large values are moved to the
    /// snapshot.
    #[inline]
    pub(super) fn capture_before_removal(&mut self, found: BlockRef) {
        if record::header(self.arena.at(found)).era() != self.era {
            self.capture_removed(found);
        }
    }

    /// Captures a string before an edit in place, unless that was done. Of large buffers, only the blocks that the edit
    /// touches are saved.
    #[inline]
    pub(super) fn capture_before_edit(&mut self, found: BlockRef, touches: TouchedRanges<'_>) {
        if record::header(self.arena.at(found)).era() != self.era {
            self.capture_edited(found, touches);
        }
    }

    #[cold]
    fn capture_edited(&mut self, found: BlockRef, touches: TouchedRanges<'_>) {
        let at = self.arena.at(found);
        if record::header(at).kind() != BlockKind::Heap || !is_large(at) || self.has_failed() {
            return self.capture_now(found);
        }
        let key = (record::db(at), Box::from(record::key(at)));
        let (ValueRef::Bytes(bytes), Some(snapshot)) = (record::value(at, &self.arena), &mut self.snapshot) else {
            return;
        };
        let original =
            snapshot.originals.entry(key).or_insert_with(|| OriginalBuffer::new(record::expiry(at), bytes.len()));
        let mut kept = 0;
        touches(&mut |touched| kept += original.keep(touched, bytes));
        snapshot.add_uncollected(kept);
    }

    /// Moves an edited buffer to the snapshot, together with its original content.
    pub(super) fn hand_over_edited(&mut self, found: BlockRef, buffer: LongString, original: OriginalBuffer) {
        let at = self.arena.at(found);
        let (db, key, expiry) = (record::db(at), record::key(at).into(), original.expiry);
        let (date, labels, policy) = (record::date(at), self.labels_at(at), record::header(at).policy());
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.add_uncollected(buffer.capacity());
            snapshot.large.push(LargeRecord {
                db,
                key,
                expiry,
                date,
                labels,
                is_negative: false,
                policy,
                value: LargeValue::Edited(buffer, original),
            });
        }
    }

    /// Takes the original content of a buffer, if it was edited since the snapshot began.
    pub(super) fn take_original(&mut self, found: BlockRef) -> Option<OriginalBuffer> {
        let at = self.arena.at(found);
        let originals = &mut self.snapshot.as_mut()?.originals;
        if originals.is_empty() || record::header(at).kind() != BlockKind::Heap {
            return None;
        }
        originals.remove(&(record::db(at), Box::from(record::key(at))))
    }

    #[cold]
    fn capture_now(&mut self, found: BlockRef) {
        let at = self.arena.at(found);
        match record::header(at).kind() {
            BlockKind::Object if is_large(at) => self.share(found),
            _ => self.capture(found),
        }
    }

    /// Shares a collection with the snapshot in its present state.
    fn share(&mut self, found: BlockRef) {
        self.mark_captured(found);
        let at = self.arena.at(found);
        let (header, labels) = (record::header(at), self.labels_at(at));
        let Some(snapshot) = self.snapshot.as_mut().filter(|snapshot| !snapshot.uncollected.is_exceeded()) else {
            return;
        };
        // SAFETY: the stripe is held mutably, and nothing else reaches the collection now.
        let value = LargeValue::Object(Box::new(unsafe { record::object(at).as_mut() }.share()));
        let (db, key, expiry) = (record::db(at), record::key(at).into(), record::expiry(at));
        let (date, policy) = (record::date(at), header.policy());
        snapshot.large.push(LargeRecord { db, key, expiry, date, labels, is_negative: false, policy, value });
    }

    #[cold]
    fn capture_removed(&mut self, found: BlockRef) {
        let at = self.arena.at(found);
        let bytes = record::heap_bytes(at);
        if !is_large(at) || self.has_failed() {
            return self.capture(found);
        }
        let (header, labels) = (record::header(at), self.labels_at(at));
        let (db, key, expiry) = (record::db(at), record::key(at).into(), record::expiry(at));
        let (date, policy) = (record::date(at), header.policy());
        let is_negative = record::cache_meta(at).is_marker();
        let original = self.take_original(found);
        let expiry = original.as_ref().map_or(expiry, |original| original.expiry);
        let value = match (header.kind(), original) {
            (BlockKind::Heap, None) => LargeValue::Buffer(self.detach_heap(found)),
            (BlockKind::Heap, Some(original)) => LargeValue::Edited(self.detach_heap(found), original),
            _ => LargeValue::Object(self.detach_object(found)),
        };
        self.mark_captured(found);
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.add_uncollected(bytes);
            // If this exceeds the limit, the snapshot has failed and is dropped with all its values.
            snapshot.large.push(LargeRecord { db, key, expiry, date, labels, is_negative, policy, value });
        }
    }

    fn capture(&mut self, found: BlockRef) {
        self.mark_captured(found);
        let original = self.take_original(found);
        let at = self.arena.at(found);
        let labels = &self.labels_at(at);
        let Some(snapshot) = &mut self.snapshot else { return };
        let (db, key, value) = (record::db(at), record::key(at), record::value(at, &self.arena));
        let (date, policy) = (record::date(at), record::header(at).policy());
        if snapshot.uncollected.is_exceeded() {
            return;
        }
        let before = snapshot.encoder.buffered_bytes();
        match (original, value) {
            (Some(original), ValueRef::Bytes(bytes)) => {
                let mut bytes = bytes.to_vec();
                original.restore(&mut bytes);
                snapshot.encoder.encode(RecordView {
                    db,
                    key,
                    expiry: original.expiry,
                    date,
                    labels,
                    is_negative: false,
                    policy,
                    value: ValueRef::Bytes(&bytes),
                });
            }
            (_, ValueRef::Compressed(value)) if value.len() > DECOMPRESSED_MAX => {
                let frame = value.detach();
                snapshot.add_uncollected(size_of::<LargeRecord>() + key.len() + frame.bytes.len());
                snapshot.large.push(LargeRecord {
                    db,
                    key: key.into(),
                    expiry: record::expiry(at),
                    date,
                    labels: labels.clone(),
                    is_negative: record::cache_meta(at).is_marker(),
                    policy,
                    value: LargeValue::Compressed(frame),
                });
            }
            _ => {
                let (expiry, is_negative) = (record::expiry(at), record::cache_meta(at).is_marker());
                snapshot.encoder.encode(RecordView { db, key, expiry, date, labels, is_negative, policy, value })
            }
        }
        snapshot.add_uncollected(snapshot.encoder.buffered_bytes() - before);
    }

    /// Leaves a record out of the snapshot, unless it was captured already.
    pub(super) fn exclude_from_snapshot(&mut self, found: BlockRef) {
        if record::header(self.arena.at(found)).era() != self.era {
            drop(self.take_original(found));
            self.mark_captured(found);
        }
    }

    fn mark_captured(&mut self, found: BlockRef) {
        let at = self.arena.at(found);
        record::set_header(at, record::header(at).with_era(self.era));
    }

    /// Captures the next line of a table, and collects all records captured since the last step. `None` if no snapshot
    /// is in progress here.
    pub(crate) fn next_snapshot_step(&mut self) -> Option<SnapshotStep> {
        let mut line = Vec::new();
        let mut next = self.snapshot.as_ref()?.cursor;
        while line.is_empty() && self.walk_step(&mut next, Stride::Line, |found| line.push(found)) {}
        let is_over = line.is_empty();
        let mut unfinished = None;
        for found in line {
            if !self.capture_in_turn(found) && unfinished.is_none() {
                unfinished = self.start_copy(found);
            }
        }
        if unfinished.is_none() {
            // A line with large buffers is repeated until all of them are copied.
            self.snapshot.as_mut()?.cursor = next;
        }
        let step = self.collect(unfinished);
        if is_over {
            self.snapshot = None;
        }
        Some(step)
    }

    /// Captures one record before its turn, and collects all records captured since the last step. `None` if it does
    /// not exist or was captured already.
    pub(crate) fn capture_one(&mut self, db: usize, place: KeyPlace) -> Option<SnapshotStep> {
        let found = self.record_at(db, place)?;
        let is_due = self.has_snapshot() && record::header(self.arena.at(found)).era() != self.era;
        (is_due && self.capture_in_turn(found)).then(|| self.collect(None))
    }

    /// Captures a record in its turn, unless that was done. Returns `false` if it must be copied block by block.
    fn capture_in_turn(&mut self, found: BlockRef) -> bool {
        let at = self.arena.at(found);
        if record::header(at).era() == self.era {
            return true;
        }
        if self.is_invalidated(at) {
            // It will be deleted soon, and must not come back with the snapshot.
            self.exclude_from_snapshot(found);
            return true;
        }
        let is_short = record::header(at).kind() != BlockKind::Heap || !is_large(at) || self.has_failed();
        if is_short {
            self.capture_now(found);
        }
        is_short
    }

    /// Collects the records that commands captured since the last step.
    pub(crate) fn collect_snapshot(&mut self) -> Option<SnapshotStep> {
        self.snapshot.is_some().then(|| self.collect(None))
    }

    fn has_failed(&self) -> bool {
        self.snapshot.as_ref().is_none_or(|snapshot| snapshot.uncollected.is_exceeded())
    }

    fn collect(&mut self, unfinished: Option<BufferCopy>) -> SnapshotStep {
        match &mut self.snapshot {
            Some(snapshot) => {
                snapshot.uncollected.remove(std::mem::take(&mut snapshot.held));
                SnapshotStep {
                    captured: snapshot.encoder.drain(),
                    large: std::mem::take(&mut snapshot.large),
                    unfinished,
                }
            }
            None => SnapshotStep::default(),
        }
    }

    /// Starts a copy of a large buffer.
    fn start_copy(&self, found: BlockRef) -> Option<BufferCopy> {
        let at = self.arena.at(found);
        let (db, key) = (record::db(at), Box::from(record::key(at)));
        let ValueRef::Bytes(bytes) = record::value(at, &self.arena) else { return None };
        let original = self.snapshot.as_ref()?.originals.get(&(db, Box::from(record::key(at))));
        let len = original.map_or(bytes.len(), |original| original.len);
        Some(BufferCopy { db, key, bytes: Vec::with_capacity(len), read: 0 })
    }

    /// Copies the next block of a large buffer. The caller has made room for it. After the last block, the record
    /// counts as captured.
    pub(crate) fn copy_next_block(&mut self, copy: &mut BufferCopy) -> CopyProgress {
        let key = Key { bytes: &copy.key, place: self.hasher.place(&copy.key) };
        let Some((_, found)) = self.find(copy.db, key) else { return CopyProgress::RecordGone };
        let at = self.arena.at(found);
        let is_there = record::header(at).era() != self.era && record::header(at).kind() == BlockKind::Heap;
        let (ValueRef::Bytes(bytes), true, Some(snapshot)) = (record::value(at, &self.arena), is_there, &self.snapshot)
        else {
            return CopyProgress::RecordGone;
        };
        let original = snapshot.originals.get(&(copy.db, copy.key.clone()));
        let len = original.map_or(bytes.len(), |original| original.len);
        let range = copy.read..(copy.read + BLOCK).min(len);
        let kept = original.and_then(|original| original.kept(range.start / BLOCK));
        copy.bytes[range.clone()].copy_from_slice(kept.unwrap_or(&bytes[range.clone()]));
        copy.read = range.end;
        if range.end < len {
            return CopyProgress::More;
        }
        let expiry = original.map_or(record::expiry(at), |original| original.expiry);
        self.take_original(found);
        self.mark_captured(found);
        let (date, labels, policy) = (record::date(at), self.labels_at(at), record::header(at).policy());
        let BufferCopy { db, key, mut bytes, .. } = std::mem::take(copy);
        bytes.truncate(len);
        CopyProgress::Complete(LargeRecord {
            db,
            key,
            expiry,
            date,
            labels,
            is_negative: record::cache_meta(at).is_marker(),
            policy,
            value: LargeValue::Buffer(bytes.into()),
        })
    }
}

impl Stripe {
    /// Starts a copy of a large buffer that is about to move to another key, unless it was captured already.
    pub(crate) fn start_early_copy(&self, db: usize, key: Key<'_>) -> Option<BufferCopy> {
        let (_, found) = self.find(db, key)?;
        let at = self.arena.at(found);
        let is_due = record::header(at).era() != self.era && record::header(at).kind() == BlockKind::Heap;
        if is_due && is_large(at) && !self.has_failed() { self.start_copy(found) } else { None }
    }

    /// Copies the next block of such a buffer. Returns whether more are left. A complete copy goes to the snapshot.
    pub(crate) fn copy_early_block(&mut self, copy: &mut BufferCopy) -> bool {
        let bytes = copy.bytes.capacity();
        match self.copy_next_block(copy) {
            CopyProgress::More => return true,
            CopyProgress::RecordGone => {}
            CopyProgress::Complete(large) => {
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.add_uncollected(bytes);
                    snapshot.large.push(large);
                }
            }
        }
        false
    }
}

/// Whether a value is too large to be encoded under the lock.
fn is_large(at: NonNull<u8>) -> bool {
    match record::header(at).kind() {
        BlockKind::Object => record::heap_bytes(at) >= SHARED_MIN,
        _ => record::heap_bytes(at) >= READ_MIN,
    }
}
