//! Compression of cold strings: the interface between the store and the thread that compresses.
//!
//! The store knows no algorithm. A [`CompressionWalk`] copies cold values out in short lock holds. The caller compresses
//! them without a lock, and hands each result to [`Store::install_compressed`]. Only the stored form of a value
//! changes, so neither snapshots nor listeners are told.
//!
//! ```text
//!            decline               install
//! declined <--------- plain string -------> compressed
//!          --------->              <-------
//!             write                write, or frequent reads
//! ```
//! A stripe holds an [`Arc`] of each [`CompressionDictionary`] that its values need, so a dictionary is dropped with
//! its last value. That includes the values of a flushed stripe that a snapshot is still reading.

use super::arena::BlockRef;
use super::hash::STRIPES;
use super::locked_keys::LockedKeys;
use super::pieces::PIECES_MAX;
use super::store::Store;
use super::stripe::compression::CompressionPass;
use super::stripe::{AccessContext, Key, Stripe};
use super::walk::StoreWalk;
use std::iter::Sum;
use std::ops::Add;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The shortest value that is worth compressing, in bytes.
pub const COMPRESSIBLE_LEN_MIN: usize = 96;

/// The longest value that can be compressed, in bytes. Reading it holds its stripe's lock for some hundred microseconds.
pub const COMPRESSIBLE_LEN_MAX: usize = PIECES_MAX;

/// When the store awaits compression, hot values stay plain up to this part of the limit, as 1/n.
const HOT_PART: u64 = 16;

/// Restores the values that were compressed with one dictionary.
pub trait Decompressor: Send + Sync {
    /// Fills `plain`, which has the exact length of the value. Returns `false` if the bytes are corrupt, which makes the
    /// store panic.
    ///
    /// Any thread may call this while it holds a stripe's lock.
    fn decompress(&self, compressed: &[u8], plain: &mut [u8]) -> bool;
}

/// A [`Decompressor`], and the counts of the values that need it.
///
/// The store holds references to it for exactly as long as such values exist. The thread that removes the last one may
/// drop it under a stripe's lock.
pub struct CompressionDictionary {
    pub(super) decompressor: Box<dyn Decompressor>,
    values: AtomicU64,
    plain_bytes: AtomicU64,
    stored_bytes: AtomicU64,
}

impl CompressionDictionary {
    /// A dictionary without values.
    pub fn new(decompressor: Box<dyn Decompressor>) -> Arc<CompressionDictionary> {
        let zero = AtomicU64::default;
        Arc::new(CompressionDictionary { decompressor, values: zero(), plain_bytes: zero(), stored_bytes: zero() })
    }

    /// The values in the key space that are compressed with this dictionary. Takes no lock.
    ///
    /// Flushed values stop counting at once, though a snapshot may keep the dictionary alive.
    pub fn usage(&self) -> CompressionUsage {
        CompressionUsage {
            values: self.values.load(Relaxed),
            plain_bytes: self.plain_bytes.load(Relaxed),
            stored_bytes: self.stored_bytes.load(Relaxed),
        }
    }

    pub(super) fn count(&self, usage: CompressionUsage) {
        self.values.fetch_add(usage.values, Relaxed);
        self.plain_bytes.fetch_add(usage.plain_bytes, Relaxed);
        self.stored_bytes.fetch_add(usage.stored_bytes, Relaxed);
    }

    pub(super) fn uncount(&self, usage: CompressionUsage) {
        self.values.fetch_sub(usage.values, Relaxed);
        self.plain_bytes.fetch_sub(usage.plain_bytes, Relaxed);
        self.stored_bytes.fetch_sub(usage.stored_bytes, Relaxed);
    }
}

/// Sums over compressed values.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressionUsage {
    /// Their number.
    pub values: u64,
    /// Their lengths as clients see them.
    pub plain_bytes: u64,
    /// Their lengths as stored: the compressed bytes, and 12 more for each value.
    pub stored_bytes: u64,
}

impl CompressionUsage {
    /// The bytes that compression saves.
    pub fn saved_bytes(self) -> u64 {
        self.plain_bytes.saturating_sub(self.stored_bytes)
    }
}

impl Add for CompressionUsage {
    type Output = CompressionUsage;

    fn add(self, other: CompressionUsage) -> CompressionUsage {
        CompressionUsage {
            values: self.values + other.values,
            plain_bytes: self.plain_bytes + other.plain_bytes,
            stored_bytes: self.stored_bytes + other.stored_bytes,
        }
    }
}

impl Sum for CompressionUsage {
    fn sum<I: Iterator<Item = CompressionUsage>>(parts: I) -> CompressionUsage {
        parts.fold(CompressionUsage::default(), Add::add)
    }
}

/// Which plain strings a walk offers. Integers and strings in heap buffers are never among them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CompressionScope {
    /// Cold values that were neither declined nor edited in place.
    ///
    /// A stripe is only visited after enough writes, or after a pause if it has such values left. So a walk with
    /// nothing to do just locks each stripe once.
    Untried,
    /// All cold values of all stripes. For use after a new dictionary or a change of the exemptions.
    Cold,
    /// All values, even hot and short ones. They are installed even if they grow. For tests and debugging.
    All,
}

/// A value that a walk offers, before it is copied.
#[derive(Clone, Copy, Debug)]
pub struct CompressionCandidate<'a> {
    /// The number of the database, as clients know it.
    pub db: usize,
    /// The name of the key.
    pub key: &'a [u8],
    /// The length of the value in bytes.
    pub len: usize,
}

/// What a walk does with a [`CompressionCandidate`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CandidateChoice {
    /// Returns a copy of the value. Unless it is installed or declined, a later walk offers it again.
    Copy,
    /// Leaves the value for a later walk.
    Postpone,
    /// Acts like [`Store::decline_compression`], without the copy.
    Decline,
}

/// A copy of a value that is to be compressed.
#[derive(Debug)]
pub struct PlainValue {
    /// The physical number.
    pub(super) db: usize,
    pub(super) key: Box<[u8]>,
    pub(super) bytes: Vec<u8>,
    pub(super) scope: CompressionScope,
    /// Whether it is compressed even if it is hot.
    pub(super) is_urgent: bool,
}

impl PlainValue {
    /// The name of the key.
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// The value.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// One pass over all stripes in search of values to compress. It may be paused or dropped at any time.
///
/// While the store [awaits compression](Store::awaits_compression), the walk makes no pauses, and offers hot values, too.
pub struct CompressionWalk {
    scope: CompressionScope,
    /// The pass is `None` before the start of a stripe.
    walk: StoreWalk<Option<CompressionPass>>,
    /// The bytes of hot values that it may still leave plain although the store needs room.
    hot_bytes_left: usize,
}

impl CompressionWalk {
    /// A walk that starts at the first stripe.
    pub fn new(scope: CompressionScope) -> CompressionWalk {
        CompressionWalk { scope, walk: StoreWalk::all(), hot_bytes_left: 0 }
    }

    /// Visits some records under one lock, for some microseconds. Returns the copies, which may be none, or `None` if
    /// the walk is over. The caller holds no stripe.
    ///
    /// `choose` runs under the lock, so it must be quick and must not use the store.
    pub fn step(
        &mut self,
        store: &Store,
        context: AccessContext,
        mut choose: impl FnMut(CompressionCandidate<'_>) -> CandidateChoice,
    ) -> Option<Vec<PlainValue>> {
        if self.walk.is_over() {
            return None;
        }
        let mut copies = Vec::new();
        let mut choose =
            |db: usize, key: &[u8], len: usize| choose(CompressionCandidate { db: store.logical(db), key, len });
        let is_urgent = store.awaits_compression();
        self.walk.advance(store, |stripe, pass| {
            *pass = pass.take().or_else(|| {
                let pass = stripe.begin_compression(self.scope, is_urgent, context.now_ms)?;
                self.hot_bytes_left += usize::from(is_urgent) * (store.memory_max() / HOT_PART) as usize / STRIPES;
                Some(pass)
            });
            let Some(pass) = pass else { return false };
            let hot_bytes_left = is_urgent.then_some(&mut self.hot_bytes_left);
            stripe.offer_values(pass, hot_bytes_left, context, &mut choose, &mut copies)
        });
        Some(copies)
    }
}

impl Store {
    /// Replaces a value by its compressed form, and returns whether it did. The caller holds no stripe.
    ///
    /// Nothing happens if the value has changed or become hot since it was copied. A value that would not take less
    /// memory is declined. All else about the key stays as it is, and no key is evicted.
    pub fn install_compressed(
        &self,
        plain: &PlainValue,
        dictionary: &Arc<CompressionDictionary>,
        compressed: &[u8],
        context: AccessContext,
    ) -> bool {
        let key = self.key(&plain.key);
        self.with_stripe(key.place.stripe(), |stripe| {
            stripe.install_compressed(key, plain, dictionary, compressed, context)
        })
    }

    /// Marks a value that does not shrink or is exempt, so that [`CompressionScope::Untried`] skips it until it is
    /// overwritten. The caller holds no stripe.
    pub fn decline_compression(&self, plain: &PlainValue) {
        let key = self.key(&plain.key);
        self.with_stripe(key.place.stripe(), |stripe| stripe.decline_compression(key, plain));
    }

    /// Counts a read of a compressed value, and makes it plain if it is hot and fits into free room. Returns its record.
    #[cold]
    pub(super) fn read_compressed(
        &self,
        stripe: &mut Stripe,
        key: Key<'_>,
        found: BlockRef,
        context: AccessContext,
    ) -> BlockRef {
        let eviction = context.eviction;
        let is_counted = !context.no_touch || eviction.ignores_reads();
        if !is_counted || !stripe.count_compressed_read(found) {
            return found;
        }
        let len = stripe.entry(found).value().len();
        // Pieces take a little more than their bytes.
        if self.memory_limit.is_near_limit_for(len + len / 8 + self.memory_limit.turn.headroom()) {
            return found;
        }
        let block = stripe.make_plain(key, found, context);
        self.update_accounting(stripe);
        block
    }
}

impl LockedKeys<'_> {
    /// Compresses the value of a locked key at once, if it is a plain string that was not declined.
    ///
    /// `compress` returns the dictionary and the compressed bytes, or `None` to decline. It must not use the store.
    pub fn compress(
        &mut self,
        key: Key<'_>,
        compress: impl FnOnce(&PlainValue) -> Option<(Arc<CompressionDictionary>, Vec<u8>)>,
    ) {
        let scope = CompressionScope::Untried;
        let Some(entry) = self.entry(key).filter(|entry| entry.candidate_len(scope).is_some()) else { return };
        let plain = entry.plain_value(self.db, scope, true);
        self.wrote = true;
        let stripe = self.held.stripe_mut(key.place.stripe());
        match compress(&plain) {
            Some((dictionary, frame)) => _ = stripe.install_compressed(key, &plain, &dictionary, &frame, self.context),
            None => stripe.decline_compression(key, &plain),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests;
