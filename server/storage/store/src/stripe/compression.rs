//! Finds the cold strings of a stripe, and changes them between their plain and their compressed form.
//!
//! A plain value is hot if the eviction policy has seen it used lately and often. A compressed value becomes hot when it
//! is read eight times in a **window**: about as many hits of the stripe as it has keys. So it takes a key that is read
//! more than the others, and reading all keys in turn leaves them compressed.
//!
//! The header has no bit to spare for declined values. Those inside a record become [`BlockKind::Raw`], which clients
//! cannot tell at their length. Those in pieces get a mark.

use super::super::compressed_value::{self, COMPRESSED, CompressedValue, DECLINED, EDITED, OVERHEAD_BYTES};
use super::super::compression::{
    COMPRESSIBLE_LEN_MIN, CandidateChoice, CompressionDictionary, CompressionScope, PlainValue,
};
use super::super::header::{BlockKind, CLOCK_STEP_MS, Header};
use super::super::pages::SEGMENT_BYTES;
use super::super::pieces::{self, PIECE_LEN};
use super::super::policy::{PolicyFamily, lfu};
use super::super::record::{self, NewValue, PlacedValue, ValueRef};
use super::super::table;
use super::super::walk::{Stride, WalkCursor};
use super::{AccessContext, BlockRef, CacheEntry, Key, NIL, Stripe};
use std::sync::Arc;

/// A value is cold after this long without an access.
const COLD_AFTER_MS: u64 = 2 * CLOCK_STEP_MS;

/// The same for policies that know nothing but the time of the last access.
const LRU_COLD_AFTER_MS: u64 = 1_000;

/// With the Larder policies, a value with fewer hits is cold however recent they are.
const HOT_HITS_MIN: u8 = 8;

/// The fewest hits in a window.
const WINDOW_HITS_MIN: usize = 32;

/// The most records that are visited under one lock.
const STEP_RECORDS: usize = 256;

/// A step ends once it has copied this many bytes.
const STEP_BYTES: usize = 32 * 1024;

/// The segments that may be released after a value has shrunk, beyond those that it took. Each takes some microseconds.
const RELEASED_SEGMENTS_MIN: usize = 4;

/// A pass is due when new values make up this part of the stripe, as 1/n. Each fruitless pass doubles the amount.
const WRITTEN_PART: usize = 16;
const FRUITLESS_PASSES_MAX: u32 = 6;

/// For a store that awaits compression, a pass is due when this part of the stripe is untried, as 1/n.
const URGENT_PART: usize = 64;

/// Otherwise passes are this far apart, for each key of the stripe and at least. That is below 1 % of a core for a node.
const PAUSE_MS_PER_KEY: u64 = 2;
const PAUSE_MS_MIN: u64 = 1_000;

/// Decides when a stripe is worth another pass.
#[derive(Default)]
pub(crate) struct CompressionSchedule {
    /// Bytes of compressible values that were written since the last pass began.
    written_bytes: usize,
    /// The same since the store last asked.
    pub unreported_bytes: usize,
    /// Bytes of values that are plain because they were hot while the store had room.
    hot_bytes: usize,
    /// The stripe's hits when the last pass began.
    hits: u64,
    /// Whether the last pass may have left values that were neither compressed nor declined.
    has_untried: bool,
    /// Passes that began since a value was compressed.
    fruitless_passes: u32,
    /// When the last pass began, as Unix time in milliseconds.
    began_ms: u64,
}

impl CompressionSchedule {
    #[inline]
    pub fn count_written(&mut self, bytes: usize) {
        self.written_bytes += bytes;
        self.unreported_bytes += bytes;
    }
}

/// The progress of a pass over a stripe.
pub(crate) struct CompressionPass {
    scope: CompressionScope,
    cursor: WalkCursor,
    /// The records of its leaf that were visited. If it changes, some may be left for the next pass.
    visited: usize,
    /// Whether the pass has met a value that it did not decline.
    has_untried: bool,
    /// Whether the stripe was read since the pass before. If not, its values only look hot because they are new.
    is_read: bool,
}

impl CacheEntry<'_> {
    /// The bytes that compression saves on this entry; 0 if it is plain.
    pub fn saved_bytes(self) -> usize {
        CompressedValue::of(self.at, self.arena).map_or(0, |value| value.usage().saved_bytes() as usize)
    }

    /// About the [footprint](CacheEntry::footprint) that the entry has when it is plain, as its copies are.
    pub fn plain_footprint(self) -> u32 {
        self.footprint().saturating_add(self.saved_bytes() as u32)
    }

    /// The kind of the record, or the kind that it would have if it were not compressed.
    pub fn plain_kind(self) -> BlockKind {
        CompressedValue::of(self.at, self.arena).map_or(self.block_kind(), CompressedValue::plain_kind)
    }

    fn is_cold(self, context: AccessContext) -> bool {
        let idle_ms = self.idle_ms(context);
        match context.eviction.family() {
            PolicyFamily::Larder => idle_ms >= COLD_AFTER_MS || self.policy().hits() < HOT_HITS_MIN,
            PolicyFamily::Lfu => idle_ms >= COLD_AFTER_MS || self.frequency(context) <= lfu::INITIAL + 1,
            PolicyFamily::Lru => idle_ms >= LRU_COLD_AFTER_MS,
        }
    }

    /// A copy of the value, which is a plain string in the physical database `db`.
    pub(crate) fn plain_value(self, db: usize, scope: CompressionScope, is_urgent: bool) -> PlainValue {
        let mut bytes = Vec::with_capacity(self.value().len());
        self.value().append_to(&mut bytes);
        PlainValue { db, key: self.key().into(), bytes, scope, is_urgent }
    }

    /// The length of the value, if it is a plain string within the scope, be it hot or cold.
    pub(crate) fn candidate_len(self, scope: CompressionScope) -> Option<usize> {
        let header = record::header(self.at);
        let (len, is_declined) = match header.kind() {
            BlockKind::Bytes => (header.value_len(), false),
            BlockKind::Raw => (header.value_len(), true),
            BlockKind::Pieces if pieces::marks(self.at) & COMPRESSED == 0 => {
                (pieces::len(self.at), pieces::marks(self.at) & DECLINED != 0)
            }
            _ => return None,
        };
        let is_in_scope = match scope {
            CompressionScope::Untried => len >= COMPRESSIBLE_LEN_MIN && !is_declined,
            CompressionScope::Cold => len >= COMPRESSIBLE_LEN_MIN,
            CompressionScope::All => len > 0,
        };
        // The sizes of negative entries are summed up elsewhere, and eviction must be able to recognize a counter.
        (is_in_scope && !record::cache_meta(self.at).is_negative() && !self.is_counter()).then_some(len)
    }

    /// Whether the value is a plain string with these bytes.
    fn holds_plain(self, bytes: &[u8]) -> bool {
        match self.value() {
            ValueRef::Bytes(own) => own == bytes,
            ValueRef::Pieces(own) => {
                own.len() == bytes.len() && own.slices().zip(bytes.chunks(PIECE_LEN)).all(|(own, other)| own == other)
            }
            ValueRef::Compressed(_) | ValueRef::Int(_) | ValueRef::Object(_) => false,
        }
    }
}

impl Stripe {
    /// Begins a pass, unless it would find too little.
    pub(crate) fn begin_compression(
        &mut self,
        scope: CompressionScope,
        is_urgent: bool,
        now_ms: u64,
    ) -> Option<CompressionPass> {
        if scope == CompressionScope::Untried && !self.is_compression_due(is_urgent, now_ms) {
            return None;
        }
        let is_read = self.compression.hits != self.counters.hits;
        self.compression = CompressionSchedule {
            hits: self.counters.hits,
            has_untried: true,
            fruitless_passes: (self.compression.fruitless_passes + 1).min(FRUITLESS_PASSES_MAX),
            began_ms: now_ms,
            ..CompressionSchedule::default()
        };
        Some(CompressionPass { scope, cursor: WalkCursor::default(), visited: 0, has_untried: false, is_read })
    }

    fn is_compression_due(&self, is_urgent: bool, now_ms: u64) -> bool {
        let CompressionSchedule { written_bytes, hot_bytes, has_untried, fruitless_passes, began_ms, .. } =
            self.compression;
        if is_urgent {
            return written_bytes + hot_bytes > self.live_bytes() / URGENT_PART;
        }
        if written_bytes == 0 && !has_untried {
            return false;
        }
        written_bytes > (self.live_bytes() / WRITTEN_PART) << fruitless_passes
            || now_ms.abs_diff(began_ms) >= PAUSE_MS_MIN.max(self.all_keys() as u64 * PAUSE_MS_PER_KEY)
    }

    /// Offers the next values to `choose`, with their database, key and length, and adds those that it wants to
    /// `copies`. Returns whether the stripe has more.
    ///
    /// With `hot_bytes_left`, only so many more bytes of hot values stay plain.
    pub(crate) fn offer_values(
        &mut self,
        pass: &mut CompressionPass,
        mut hot_bytes_left: Option<&mut usize>,
        context: AccessContext,
        choose: &mut impl FnMut(usize, &[u8], usize) -> CandidateChoice,
        copies: &mut Vec<PlainValue>,
    ) -> bool {
        let (mut records, mut bytes) = (0, 0);
        let mut leaf = Vec::new();
        let mut next = pass.cursor;
        while self.seek(&mut next).is_some() {
            if next != pass.cursor {
                pass.cursor = next;
                pass.visited = 0;
            }
            leaf.clear();
            self.walk_step(&mut next, Stride::Leaf, |found| leaf.push(found));
            let rest = leaf.get(pass.visited..).unwrap_or_default();
            for &found in rest.iter().take(STEP_RECORDS - records) {
                table::prefetch(self.arena.at(found).as_ptr());
            }
            for &found in rest {
                if records == STEP_RECORDS || bytes >= STEP_BYTES {
                    return true;
                }
                records += 1;
                pass.visited += 1;
                if let Some(copy) = self.offer_value(found, pass, hot_bytes_left.as_deref_mut(), context, choose) {
                    bytes += copy.bytes.len();
                    copies.push(copy);
                }
            }
        }
        self.compression.has_untried = pass.has_untried;
        false
    }

    fn offer_value(
        &mut self,
        found: BlockRef,
        pass: &mut CompressionPass,
        hot_bytes_left: Option<&mut usize>,
        context: AccessContext,
        choose: &mut impl FnMut(usize, &[u8], usize) -> CandidateChoice,
    ) -> Option<PlainValue> {
        let (entry, scope) = (self.entry(found), pass.scope);
        let len = entry.candidate_len(scope)?;
        let is_urgent = hot_bytes_left.is_some();
        let mut is_offered = scope == CompressionScope::All || entry.is_cold(context);
        match hot_bytes_left {
            Some(left) if !is_offered && pass.is_read && *left >= len => *left -= len,
            Some(_) => is_offered = true,
            None => {}
        }
        let choice = if is_offered { choose(entry.db(), entry.key(), len) } else { CandidateChoice::Postpone };
        pass.has_untried |= choice != CandidateChoice::Decline;
        match choice {
            CandidateChoice::Copy => return Some(entry.plain_value(entry.db(), scope, is_urgent)),
            CandidateChoice::Decline => self.set_declined(found, true),
            CandidateChoice::Postpone => {
                // The passes that will find it cold leave out declined values.
                self.set_declined(found, false);
                self.compression.hot_bytes += if is_urgent { 0 } else { len };
            }
        }
        None
    }

    /// The record from which a value was copied, if it still has that value.
    fn find_unchanged(&self, key: Key<'_>, plain: &PlainValue) -> Option<BlockRef> {
        let (_, found) = self.find(plain.db, key)?;
        let entry = self.entry(found);
        (entry.candidate_len(CompressionScope::All).is_some() && entry.holds_plain(&plain.bytes)).then_some(found)
    }

    /// See [`Store::decline_compression`](crate::Store::decline_compression).
    pub(crate) fn decline_compression(&mut self, key: Key<'_>, plain: &PlainValue) {
        if let Some(found) = self.find_unchanged(key, plain) {
            self.set_declined(found, true);
        }
    }

    /// Marks a plain string as declined or untried, unless it is too short to be offered.
    fn set_declined(&mut self, found: BlockRef, is_declined: bool) {
        let at = self.arena.at(found);
        let header = record::header(at);
        if header.is_kind(BlockKind::Pieces) {
            pieces::set_marks(at, if is_declined { DECLINED } else { 0 });
        } else if header.value_len() >= COMPRESSIBLE_LEN_MIN {
            record::set_header(at, header.with_kind(if is_declined { BlockKind::Raw } else { BlockKind::Bytes }));
        }
    }

    /// See [`Store::install_compressed`](crate::Store::install_compressed).
    pub(crate) fn install_compressed(
        &mut self,
        key: Key<'_>,
        plain: &PlainValue,
        dictionary: &Arc<CompressionDictionary>,
        compressed: &[u8],
        context: AccessContext,
    ) -> bool {
        let Some(found) = self.find_unchanged(key, plain) else { return false };
        let len = plain.bytes.len();
        if plain.scope != CompressionScope::All {
            if !plain.is_urgent && !self.entry(found).is_cold(context) {
                return false;
            }
            if compressed.len() + OVERHEAD_BYTES >= len {
                self.set_declined(found, true);
                return false;
            }
        }
        let is_edited = len < COMPRESSIBLE_LEN_MIN && self.entry(found).block_kind() == BlockKind::Raw;
        let Some(stored) = self.arena.dictionaries.add_value(dictionary, len, compressed) else { return false };
        let block = self.replace_stored_form(key, found, record::place_in_pieces(&stored));
        pieces::set_marks(self.arena.at(block), if is_edited { COMPRESSED | EDITED } else { COMPRESSED });
        self.compression.fruitless_passes = 0;
        for _ in 0..RELEASED_SEGMENTS_MIN + len / SEGMENT_BYTES {
            if !(self.arena.is_sparse() && self.release_segment()) {
                break;
            }
        }
        true
    }

    /// Counts a read of a compressed value, and returns whether it is hot now.
    pub(crate) fn count_compressed_read(&mut self, found: BlockRef) -> bool {
        let window_hits = self.all_keys().max(WINDOW_HITS_MIN).next_power_of_two();
        compressed_value::count_read(self.arena.at(found), self.counters.hits / window_hits as u64)
    }

    /// Decompresses a value for good, and returns its new record.
    pub(crate) fn make_plain(&mut self, key: Key<'_>, found: BlockRef, context: AccessContext) -> BlockRef {
        let Some(value) = CompressedValue::of(self.arena.at(found), &self.arena) else { return found };
        let (bytes, is_edited) = (value.to_vec(), value.plain_kind() == BlockKind::Raw);
        let plain = if is_edited { NewValue::Raw(&bytes) } else { NewValue::Verbatim(&bytes) };
        let block = self.replace_stored_form(key, found, plain.place());
        if context.eviction.ignores_reads() {
            // To this policy the value would look cold at once.
            self.set_declined(block, true);
        } else {
            self.compression.has_untried = true;
            self.compression.hot_bytes += bytes.len();
            self.compression.unreported_bytes += bytes.len();
        }
        block
    }

    /// Stores the same string in another form, and returns the new record. It keeps the era of the old one, since a
    /// snapshot reads the same bytes from either.
    fn replace_stored_form(&mut self, key: Key<'_>, found: BlockRef, placed: PlacedValue<'_>) -> BlockRef {
        let from = self.arena.at(found);
        let (db, old) = (record::db(from), record::header(from));
        let (expiry, meta) = (record::expiry(from), record::cache_meta(from));
        let (position, _) = self.find(db, key).expect("a record is in its table");
        let mut placed = placed.dated(record::date(from));
        let weight = self.tenant_bytes(found);
        // The old blocks are freed first, so that a value that shrinks can reuse them.
        self.free_pieces(found);
        self.arena.free(found, record::units(from));

        let abandoned = std::mem::replace(&mut self.chain, NIL);
        placed.pieces().rchunks_exact(PIECE_LEN).for_each(|piece| self.add_piece(piece));
        placed.set_chain(self.chain);
        let block = self.arena.alloc_or_grow(placed.units(db, key.bytes.len(), old.has_expiry_word()));
        let to = self.arena.at(block);
        let header = Header::record(placed.shape, db, key.bytes.len(), placed.len, old.has_expiry_word())
            .with_policy(old.policy())
            .with_clock(old.clock())
            .with_era(old.era())
            .with_prev_free(record::header(to).prev_free());
        record::write(to, header, db, expiry, key.bytes, placed);
        record::set_cache_meta(to, meta);
        self.attach_chain(block);
        self.chain = abandoned;

        self.dbs.get_mut(db).expect("the database has the key").table_mut(key.place.local()).set(position, block);
        self.requeue(db, key.place, block);
        self.update_tenant_bytes(key.place, block, weight);
        block
    }

    /// Stops counting a value for its dictionary, if it is compressed. The caller takes its pieces next, which also
    /// clears its marks.
    #[inline]
    pub(super) fn release_dictionary(&mut self, found: BlockRef) {
        if let Some(value) = CompressedValue::of(self.arena.at(found), &self.arena) {
            let (number, usage) = (value.dictionary(), value.usage());
            self.arena.dictionaries.remove_value(number, usage);
        }
    }
}
