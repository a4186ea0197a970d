//! Snapshots: all records as of one point in time, without `fork` and without long pauses.
//!
//! A snapshot begins while no command runs, which takes some microseconds. Then its owner visits the stripes line by
//! line and captures their records. A command that changes a record before its turn has it captured first. A
//! [`SnapshotEncoder`] decides on the format of captured records.
//!
//! Large values are not captured under the lock:
//!
//! * Collections are shared with the snapshot, which takes microseconds whatever their size. They are shared when their
//!   turn comes, or before a command edits them in place.
//! * Buffers are copied block by block, and the lock is released in between. A command that edits one in place saves
//!   the old content of the blocks that it changes (`OriginalBuffer`). If its record is deleted, the buffer itself
//!   goes to the snapshot.
//! * If a buffer is about to move to another key, the command copies it for the snapshot before.
//! * Compressed strings stay compressed until the owner writes them.
//!
//! The owner may ask for some keys first. So the receiver of a snapshot can get the hottest keys early.
//!
//! Records that commands captured wait for the owner to collect them. Their size is limited. From half of the limit,
//! the owner may have writers wait for it; beyond the limit, the snapshot fails. Shared collections do not count. They
//! take only as much memory as later edits copied, which is never more than the collections themselves.
//!
//! Keys that expire or are evicted before their turn are left out. The receiver would delete them at once anyway.

use super::compressed_value::DetachedFrame;
use super::header::PolicyBits;
use super::hot_keys::HotKey;
use super::key_labels::KeyLabels;
use super::long_string::LongString;
use super::record::{ValueRef, WriteTime};
use super::store::Store;
use super::stripe::{Key, Stripe};
use super::walk::StoreWalk;
use larder_types::object::Object;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Writers stop waiting for an owner that has not taken a step for this long.
const STALL_MAX: Duration = Duration::from_secs(1);

/// A record with its metadata, for reading.
#[derive(Clone, Copy)]
pub struct RecordView<'a> {
    /// The physical number of the database; see [`Store::logical`].
    pub db: usize,
    pub key: &'a [u8],
    /// Unix time in milliseconds.
    pub expiry: Option<u64>,
    /// When the value was written, if that is known.
    pub date: Option<WriteTime>,
    pub labels: &'a KeyLabels,
    /// Whether the value says that the database has no such key.
    pub is_negative: bool,
    /// The policy bits for [`AccessContext::access_history`](super::AccessContext::access_history).
    pub policy: PolicyBits,
    pub value: ValueRef<'a>,
}

/// Encodes captured records. Each stripe has one, which is used under the stripe's lock.
pub trait SnapshotEncoder: Send {
    /// Encodes a record.
    fn encode(&mut self, item: RecordView<'_>);

    /// Takes the records that were encoded since the last call.
    fn drain(&mut self) -> EncodedRecords;

    /// The size of the output that [`SnapshotEncoder::drain`] would return.
    fn buffered_bytes(&self) -> usize;
}

/// The size of all captured records that were not collected yet, in all stripes.
#[derive(Debug, Default)]
pub(super) struct UncollectedBytes {
    bytes: AtomicUsize,
    bytes_max: AtomicUsize,
    /// When the owner took its last step, if writers wait for it.
    stepped_at: Mutex<Option<Instant>>,
}

impl UncollectedBytes {
    fn reset(&self, bytes_max: usize) {
        self.bytes.store(0, Ordering::Relaxed);
        self.bytes_max.store(bytes_max, Ordering::Relaxed);
        *self.stepped_at.lock() = None;
    }

    fn bytes_max(&self) -> usize {
        self.bytes_max.load(Ordering::Relaxed)
    }

    /// Whether the owner must catch up for the snapshot to succeed.
    fn is_urgent(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.bytes_max() / 2 && !self.is_exceeded()
    }

    pub fn add(&self, bytes: usize) {
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    /// Subtracts what was collected, unless the limit was exceeded before.
    pub fn remove(&self, bytes: usize) {
        // Once exceeded, the limit stays exceeded, because records were left out.
        let down = |now: usize| (now <= self.bytes_max()).then(|| now.saturating_sub(bytes));
        let _ = self.bytes.try_update(Ordering::Relaxed, Ordering::Relaxed, down);
    }

    /// Whether the limit was exceeded. Then no more records are captured.
    pub fn is_exceeded(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) > self.bytes_max()
    }
}

/// Encoded records. Strings that take too long to encode under a lock are separate, each with its position in `bytes`.
#[derive(Default)]
pub struct EncodedRecords {
    pub bytes: Vec<u8>,
    pub strings: Vec<(usize, Vec<u8>)>,
}

/// A record that is too large to be captured under the lock.
pub struct LargeRecord {
    pub(super) db: usize,
    pub(super) key: Box<[u8]>,
    pub(super) expiry: Option<u64>,
    pub(super) date: Option<WriteTime>,
    pub(super) labels: KeyLabels,
    pub(super) is_negative: bool,
    pub(super) policy: PolicyBits,
    pub(super) value: LargeValue,
}

pub(super) enum LargeValue {
    Buffer(LongString),
    /// A buffer that was edited since, with its original content.
    Edited(LongString, OriginalBuffer),
    Compressed(DetachedFrame),
    /// A shared collection, or the collection itself after its record was deleted.
    Object(Box<Object>),
}

impl LargeRecord {
    /// Calls `visit` with the record as it was when the snapshot began.
    pub fn view<R>(self, visit: impl FnOnce(RecordView<'_>) -> R) -> R {
        let LargeRecord { db, key, expiry, date, labels, is_negative, policy, value } = self;
        let visit = |value: ValueRef<'_>| {
            visit(RecordView { db, key: &key, expiry, date, labels: &labels, is_negative, policy, value })
        };
        match value {
            LargeValue::Buffer(bytes) => visit(ValueRef::Bytes(&bytes)),
            LargeValue::Edited(mut bytes, original) => {
                bytes.change(|bytes| original.restore(bytes));
                visit(ValueRef::Bytes(&bytes))
            }
            LargeValue::Compressed(frame) => visit(ValueRef::Bytes(&frame.to_plain())),
            LargeValue::Object(object) => visit(ValueRef::Object(&object)),
        }
    }
}

/// The size of a block, in bytes. Copying one takes some microseconds.
pub(super) const BLOCK: usize = 64 * 1024;

/// The original content of a buffer that was edited since the snapshot began.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct OriginalBuffer {
    pub expiry: Option<u64>,
    pub len: usize,
    /// The original content of edited blocks, by number.
    blocks: BTreeMap<usize, Box<[u8]>>,
}

impl OriginalBuffer {
    pub fn new(expiry: Option<u64>, len: usize) -> OriginalBuffer {
        OriginalBuffer { expiry, len, blocks: BTreeMap::new() }
    }

    fn block(&self, number: usize) -> Range<usize> {
        number * BLOCK..((number + 1) * BLOCK).min(self.len)
    }

    /// Saves the blocks that are about to be edited. Returns their size.
    pub fn keep(&mut self, touched: Range<usize>, bytes: &[u8]) -> usize {
        let touched = touched.start..touched.end.min(self.len);
        if touched.is_empty() {
            return 0;
        }
        let mut kept = 0;
        for number in touched.start / BLOCK..=(touched.end - 1) / BLOCK {
            let range = self.block(number);
            self.blocks.entry(number).or_insert_with(|| {
                kept += range.len();
                bytes[range].into()
            });
        }
        kept
    }

    /// Restores the original content.
    pub fn restore(&self, bytes: &mut Vec<u8>) {
        bytes.truncate(self.len);
        self.blocks.iter().for_each(|(number, block)| bytes[self.block(*number)].copy_from_slice(block));
    }

    /// The original content of a block; `None` if it was not edited.
    pub fn kept(&self, number: usize) -> Option<&[u8]> {
        self.blocks.get(&number).map(|block| &block[..])
    }
}

/// A partial copy of a buffer that is copied block by block.
#[derive(Default)]
pub(super) struct BufferCopy {
    pub db: usize,
    pub key: Box<[u8]>,
    pub bytes: Vec<u8>,
    /// The number of bytes copied so far. `bytes` has room for one more block.
    pub read: usize,
}

/// A copy that a command makes before it moves a buffer to another key.
pub struct EarlyCapture {
    copy: BufferCopy,
    /// The number of the snapshot that the copy belongs to.
    snapshot: u32,
}

impl EarlyCapture {
    fn is_of(&self, db: usize, key: Key<'_>) -> bool {
        self.copy.db == db && *self.copy.key == *key.bytes
    }
}

impl BufferCopy {
    /// Makes room for the next block. This runs without the lock, because the first write to fresh memory is slow.
    fn make_room(&mut self) {
        let len = (self.read + BLOCK).min(self.bytes.capacity());
        self.bytes.resize(len, 0);
    }
}

/// The result of copying one block.
pub(super) enum CopyProgress {
    /// More blocks are left.
    More,
    Complete(LargeRecord),
    /// The record was deleted, and its buffer went to the snapshot.
    RecordGone,
}

/// The output of one step of a snapshot.
#[derive(Default)]
pub struct SnapshotStep {
    pub captured: EncodedRecords,
    /// The records that would take too long to encode under the lock.
    pub large: Vec<LargeRecord>,
    /// A buffer that must be copied block by block before the snapshot continues.
    pub(super) unfinished: Option<BufferCopy>,
}

/// A snapshot in progress. If it is dropped early, the remaining records are skipped.
pub struct Snapshot<'a> {
    store: &'a Store,
    /// Keys that are captured first.
    first: std::vec::IntoIter<HotKey>,
    /// Each stripe has its own cursor, which stays with the records if they are flushed.
    walk: StoreWalk<()>,
    /// Later stripes below this number were not asked yet for the records that commands captured there.
    uncollected_end: usize,
}

impl Store {
    /// Begins a snapshot; `None` if there is one already. The caller holds the barrier.
    ///
    /// `encoder` creates the encoder of each stripe. Up to `uncollected_max` bytes of records that commands captured
    /// may wait to be collected.
    pub fn begin_snapshot(
        &self,
        uncollected_max: usize,
        mut encoder: impl FnMut() -> Box<dyn SnapshotEncoder>,
    ) -> Option<Snapshot<'_>> {
        if self.snapshotting.swap(true, Ordering::Acquire) {
            return None;
        }
        self.uncollected.reset(uncollected_max);
        self.snapshots.fetch_add(1, Ordering::Relaxed);
        self.each_stripe(|stripe| stripe.begin_snapshot(encoder(), Arc::clone(&self.uncollected)));
        Some(Snapshot { store: self, first: Vec::new().into_iter(), walk: StoreWalk::all(), uncollected_end: 0 })
    }

    /// Whether a snapshot is in progress.
    #[inline]
    pub fn has_snapshot(&self) -> bool {
        self.snapshotting.load(Ordering::Relaxed)
    }

    /// Whether the snapshot in progress is about to fail, unless its owner goes faster.
    pub fn is_snapshot_pressed(&self) -> bool {
        self.uncollected.is_urgent()
    }

    /// Has writers wait instead of outrunning the snapshot. It holds for a second, so the owner repeats it at each step.
    pub fn pace_writes_by_snapshot(&self) {
        *self.uncollected.stepped_at.lock() = Some(Instant::now());
    }

    /// Whether writes must wait a moment, because they outrun a snapshot that [paces them](Store::pace_writes_by_snapshot).
    pub fn is_snapshot_behind(&self) -> bool {
        let uncollected = &self.uncollected;
        uncollected.is_urgent() && uncollected.stepped_at.lock().is_some_and(|at| at.elapsed() < STALL_MAX)
    }

    /// Copies a large buffer for the snapshot in progress before a command moves it to another key.
    ///
    /// The lock is released after each block. Returns whether more than `blocks` blocks are needed; then `partial` holds
    /// the partial copy. `db` is the logical number. The caller is inside the barrier and holds no stripe.
    pub fn capture_early(&self, partial: &mut Option<EarlyCapture>, db: usize, key: Key<'_>, blocks: usize) -> bool {
        let (db, stripe) = (self.database(db), key.place.stripe());
        let snapshot = self.snapshots.load(Ordering::Relaxed);
        // A partial copy for an earlier snapshot is useless for this one.
        let early = partial.take().filter(|early| early.snapshot == snapshot && early.is_of(db, key));
        let early = early.or_else(|| {
            let copy = self.with_stripe(stripe, |stripe| stripe.start_early_copy(db, key))?;
            Some(EarlyCapture { copy, snapshot })
        });
        let Some(mut early) = early else { return false };
        for _ in 0..blocks {
            early.copy.make_room();
            if !self.with_stripe(stripe, |stripe| stripe.copy_early_block(&mut early.copy)) {
                return false;
            }
        }
        *partial = Some(early);
        true
    }
}

impl Snapshot<'_> {
    /// Captures these keys first, in this order, if they exist.
    pub fn capture_first(&mut self, keys: Vec<HotKey>) {
        self.first = keys.into_iter();
    }

    /// The progress from 0 to 1.
    pub fn progress(&self) -> f64 {
        self.walk.stripe as f64 / self.store.stripes().len() as f64
    }

    /// Whether the snapshot failed, because too many captured records were waiting.
    pub fn has_overflowed(&self) -> bool {
        self.store.uncollected.is_exceeded()
    }

    /// Captures one line of a table under the lock of its stripe. `None` at the end.
    pub fn next_step(&mut self) -> Option<SnapshotStep> {
        let mut step = self.take_step()?;
        if let Some(copy) = step.unfinished.take() {
            step.large.extend(self.copy_buffer(copy));
        }
        Some(step)
    }

    /// Copies a buffer of the stripe in progress.
    fn copy_buffer(&self, mut copy: BufferCopy) -> Option<LargeRecord> {
        loop {
            copy.make_room();
            let reading = if !self.walk.is_over() {
                self.store.with_stripe(self.walk.stripe, |stripe| stripe.copy_next_block(&mut copy))
            } else {
                self.store.flushed.lock().last_mut()?.copy_next_block(&mut copy)
            };
            match reading {
                CopyProgress::More => {}
                CopyProgress::Complete(large) => return Some(large),
                CopyProgress::RecordGone => return None,
            }
        }
    }

    fn take_step(&mut self) -> Option<SnapshotStep> {
        for hot in &mut self.first {
            let (db, place) = (usize::from(hot.db), hot.place());
            if let Some(step) = self.store.with_stripe(place.stripe(), |stripe| stripe.capture_one(db, place)) {
                return Some(step);
            }
        }
        loop {
            if self.uncollected_end > self.walk.stripe {
                // After each stripe, collect what commands captured in the later ones, so that it does not pile up.
                self.uncollected_end -= 1;
                if let Some(step) = self.store.with_stripe(self.uncollected_end, Stripe::collect_snapshot) {
                    return Some(step);
                }
                continue;
            }
            if !self.walk.is_over() {
                let mut step = None;
                self.walk.advance(self.store, |stripe, _| {
                    step = stripe.next_snapshot_step();
                    step.is_some()
                });
                if step.is_none() || self.store.uncollected.is_urgent() {
                    self.uncollected_end = self.store.stripes().len();
                }
                if step.is_some() {
                    return step;
                }
                continue;
            }
            // Stripes that were flushed before their turn.
            let mut flushed = self.store.flushed.lock();
            let stripe = flushed.last_mut()?;
            match stripe.next_snapshot_step() {
                Some(step) => return Some(step),
                None => self.store.discard(flushed.pop().map(Box::new)),
            }
        }
    }
}

impl Drop for Snapshot<'_> {
    fn drop(&mut self) {
        while self.next_step().is_some() {}
        self.store.snapshotting.store(false, Ordering::Release);
    }
}
