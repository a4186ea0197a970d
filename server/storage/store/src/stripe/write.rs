//! Writes to the records of a stripe: set, edit, change the expiry, delete.

use super::super::compressed_value::is_compressed;
use super::super::compression::{COMPRESSIBLE_LEN_MAX, COMPRESSIBLE_LEN_MIN};
use super::super::edit::TouchedRanges;
use super::super::evict::load_cost::LoadCost;
use super::super::header::{BlockKind, Header};
use super::super::key_changes::ChangeKind;
use super::super::pieces;
use super::super::policy::PolicyFamily;
use super::super::record::{self, NewValue, PlacedValue, ValueRef, WriteTime};
use super::{
    AccessContext, BlockRef, DISCARD_MIN, DISCARD_OBJECT_MIN, DiscardedValue, Key, KeyPlace, MissCause, Stripe,
    TablePosition,
};
use larder_types::object::Object;

impl Stripe {
    /// Sets a key to a value and replaces whatever it held.
    ///
    /// The caller has made room; see [`Stripe::bytes_needed`]. For a value in pieces, it has also called
    /// [`Stripe::begin_chain`], and [`Stripe::add_piece`] from the last piece to the first.
    pub fn put(
        &mut self,
        db: usize,
        key: Key<'_>,
        mut placed: PlacedValue<'_>,
        expiry: Option<u64>,
        context: AccessContext,
    ) {
        placed.set_chain(self.chain);
        self.heap_bytes += placed.heap_bytes();
        if placed.shape == BlockKind::Object {
            self.collections += 1;
        }
        if let Some(len) = placed.compressible_len() {
            self.compression.count_written(len);
        }
        let units = placed.units(db, key.bytes.len(), expiry.is_some());
        match self.find(db, key) {
            Some((at, found)) => self.overwrite(db, key, at, found, units, placed, expiry, context),
            None => {
                let block = self.insert(db, key, units, placed, expiry, context);
                self.finish_insert(db, key.place, block, units, expiry, context);
            }
        }
    }

    /// The bytes by which memory grows when this value is [`Stripe::put`]: 0 if a hole fits.
    pub fn bytes_needed(&mut self, db: usize, key: Key<'_>, placed: &PlacedValue<'_>, expires: bool) -> usize {
        let units = placed.units(db, key.bytes.len(), expires);
        let growth = self.arena.growth_for(units);
        if growth > 0
            && let Some((_, found)) = self.find(db, key)
            && record::units(self.arena.at(found)) == units
        {
            return placed.heap_bytes();
        }
        placed.heap_bytes() + growth
    }

    #[expect(clippy::too_many_arguments, reason = "the parts of a record, for a private function")]
    fn overwrite(
        &mut self,
        db: usize,
        key: Key<'_>,
        at: TablePosition,
        found: BlockRef,
        units: usize,
        placed: PlacedValue<'_>,
        expiry: Option<u64>,
        context: AccessContext,
    ) {
        let old_at = self.arena.at(found);
        let old = record::header(old_at);
        let old_units = record::units(old_at);
        let old_expiry = record::expiry(old_at);
        let mut policy = old.policy();
        if context.is_authoritative()
            && old_expiry.is_some_and(|expiry| expiry <= context.now_ms)
            && !self.is_importing(key.place.local())
        {
            // The old value may still be served stale. It ends here.
            self.expired(found, context.now_ms);
            self.forget_labels(db, key.place);
            let cost = self.measure_load(db, key.place, found, expiry, context);
            policy = if cost == LoadCost::UNKNOWN { policy } else { policy.with_cost(cost) };
        } else if old.is_kind(BlockKind::Object) && self.has_only_expired_fields(key.place, found, context) {
            // The command has found no key. Replicas and files must have none either when they run it.
            self.all_fields_expired(found);
            self.forget_labels(db, key.place);
        } else if old_expiry.is_some() && expiry > old_expiry {
            self.watch_use(db, key.bytes, context.now_ms, |group| &mut group.counts.renewals);
        }
        self.capture_before_removal(found);
        self.unhide(found);
        let weight = self.tenant_bytes(found);
        self.drop_value(found);
        let block = if old_units == units { found } else { self.arena.alloc_or_grow(units) };
        let to = self.arena.at(block);
        let has_expiry_word = placed.has_expiry_word(expiry.is_some());
        let header = Header::record(placed.shape, db, key.bytes.len(), placed.len, has_expiry_word)
            .with_policy(policy)
            .with_clock(old.clock())
            .with_era(self.era)
            .with_prev_free(record::header(to).prev_free());
        record::write(to, header, db, expiry, key.bytes, placed);
        self.attach_chain(block);
        if block != found {
            let db = self.dbs.get_mut(db).expect("the database has the key");
            db.table_mut(key.place.local()).set(at, block);
            self.arena.free(found, old_units);
        }
        let keyspace = self.dbs.get_mut(db).expect("the database has the key");
        keyspace.expiring = keyspace.expiring + usize::from(expiry.is_some()) - usize::from(old_expiry.is_some());
        self.schedule_expiry(db, key.place, old_expiry, expiry, context);
        self.add_field_expiry(db, key.place, block, context);
        self.requeue(db, key.place, block);
        self.update_tenant_bytes(key.place, block, weight);
        self.touch(block, context);
    }

    /// Adds the record of a new key. [`Stripe::finish_insert`] has to follow before the stripe is used for another key.
    #[inline]
    pub(super) fn insert(
        &mut self,
        db: usize,
        key: Key<'_>,
        units: usize,
        placed: PlacedValue<'_>,
        expiry: Option<u64>,
        context: AccessContext,
    ) -> BlockRef {
        let block = self.arena.alloc_or_grow(units);
        let at = self.arena.at(block);
        let has_expiry_word = placed.has_expiry_word(expiry.is_some());
        let header = Header::record(placed.shape, db, key.bytes.len(), placed.len, has_expiry_word)
            .with_clock(context.clock())
            .with_era(self.era)
            .with_prev_free(record::header(at).prev_free());
        record::write(at, header, db, expiry, key.bytes, placed);
        self.attach_chain(block);
        let table = self.dbs.get(db).map(|db| db.table(key.place.local()));
        if let Some(lines) = table.and_then(|table| table.wants(key.place.hash, &self.lines)) {
            self.prefetch_leaf_records(db, key.place);
            if self.lines.wants_repack_for(lines) {
                self.repack();
            }
        }
        let (arena, hasher) = (&self.arena, &self.hasher);
        let keyspace = self.dbs.occupy(db, key.place.local(), &mut self.db_bytes);
        let hash_of = |found: BlockRef| hasher.hash(record::key(arena.at(found)));
        let table = keyspace.table_mut(key.place.local());
        let was_wide = table.is_wide();
        table.insert(key.place.hash, block, &mut self.lines, &hash_of);
        let has_split = table.is_wide() && !was_wide;
        keyspace.keys += 1;
        keyspace.expiring += usize::from(expiry.is_some());
        if has_split {
            // Look-ups by a short hash ignore 9-bit prefixes from now on, so this comes first.
            self.index_with_long_hashes(db, key.place.local(), block);
        }
        self.schedule_expiry(db, key.place, None, expiry, context);
        self.add_field_expiry(db, key.place, block, context);
        self.count_added(key.place, block);
        block
    }

    /// Queues a new record for eviction, once its size is known.
    #[inline]
    pub(super) fn finish_insert(
        &mut self,
        db: usize,
        place: KeyPlace,
        block: BlockRef,
        units: usize,
        expiry: Option<u64>,
        context: AccessContext,
    ) {
        let cost = self.measure_load(db, place, block, expiry, context);
        self.enqueue_new(db, place, block, cost, context);
        self.prepare_next_insert(block, units, expiry);
    }

    /// Indexes the records of a slot with 24 bits of their short hashes in queues and wheel, because the table has just
    /// split. `but` is the new record, which has 24 bits already.
    ///
    /// In a table that has split, 9 bits would match one record in 512, which is too many to search.
    #[cold]
    fn index_with_long_hashes(&mut self, db: usize, local: usize, but: BlockRef) {
        let mut all = Vec::new();
        self.dbs.get(db).expect("the table is there").table(local).each(|found| all.push(found));
        for found in all.into_iter().filter(|&found| found != but) {
            if self.family == PolicyFamily::Larder {
                self.requeue_at_end(db, self.key_place_of(found), found);
            }
            self.reschedule_all(found);
        }
    }

    /// Deletes a key. Returns whether it existed and had not expired.
    pub fn remove(&mut self, db: usize, key: Key<'_>, context: AccessContext) -> bool {
        let Some((at, found)) = self.find_live(db, key, context) else {
            self.remove_stale(db, key, context);
            self.watch_early_deletion(db, key.place, context);
            self.report_if_wanted(db, key, ChangeKind::RemovedMissing);
            return false;
        };
        self.changed(db, key, ChangeKind::Removed);
        self.watch_removal(db, key.place, MissCause::Deleted);
        self.capture_before_removal(found);
        self.remove_at(db, key.place, at, found);
        true
    }

    pub(super) fn remove_at(&mut self, db: usize, place: KeyPlace, at: TablePosition, found: BlockRef) {
        let policy = record::header(self.arena.at(found)).policy();
        self.remove_unqueued(db, place, at, found);
        self.unqueue(policy);
    }

    /// Deletes a record that is not in an eviction queue.
    pub(super) fn remove_unqueued(&mut self, db: usize, place: KeyPlace, at: TablePosition, found: BlockRef) {
        self.unhide(found);
        self.count_removed(place, found);
        let units = record::units(self.arena.at(found));
        let expires = record::expiry(self.arena.at(found)).is_some();
        let (arena, hasher) = (&self.arena, &self.hasher);
        let keyspace = self.dbs.get_mut(db).expect("the database has the key");
        let hash_of = |found: BlockRef| hasher.hash(record::key(arena.at(found)));
        let table = keyspace.table_mut(place.local());
        table.remove(at, place.hash, &mut self.lines, &hash_of);
        if table.is_empty() {
            keyspace.vacate(place.local());
        }
        keyspace.keys -= 1;
        keyspace.expiring -= usize::from(expires);
        if keyspace.keys == 0 {
            self.db_bytes -= self.dbs.release(db);
        }
        self.drop_value(found);
        self.arena.free(found, units);
        self.has_shrunk = true;
        self.forget_labels(db, place);
    }

    /// Deletes the record at a reference.
    pub(crate) fn remove_ref(&mut self, found: BlockRef) {
        let (db, place, at) = self.locate(found);
        self.remove_at(db, place, at, found);
    }

    /// The database, the slot and hash, and the table position of a record.
    pub(super) fn locate(&self, found: BlockRef) -> (usize, KeyPlace, TablePosition) {
        let key = record::key(self.arena.at(found));
        let db = record::db(self.arena.at(found));
        let place = self.hasher.place(key);
        (db, place, self.position_of(db, place, found))
    }

    /// The table position of a record.
    pub(super) fn position_of(&self, db: usize, place: KeyPlace, found: BlockRef) -> TablePosition {
        let table = self.dbs.get(db).expect("a record belongs to a database").table(place.local());
        table.find(place.hash, |other| other == found).expect("a record is in its table").0
    }

    /// Sets or removes the expiry of a key. Returns whether the key exists.
    pub fn set_expiry(&mut self, db: usize, key: Key<'_>, expiry: Option<u64>, context: AccessContext) -> bool {
        let Some((at, found)) = self.find_live(db, key, context) else {
            return false;
        };
        self.changed(db, key, ChangeKind::Written);
        self.capture_before_edit(found, &|_| ());
        let from = self.arena.at(found);
        let (old, meta) = (record::expiry(from), record::cache_meta(from));
        if old.is_none() && expiry.is_none() {
            return true;
        }
        if old.is_some() && expiry > old {
            self.watch_use(db, key.bytes, context.now_ms, |group| &mut group.counts.renewals);
        }
        self.unhide(found);
        self.change_expiry(db, key, at, found, expiry);
        if meta.is_expired() && expiry.is_some_and(|expiry| expiry <= context.now_ms) {
            // The primary invalidated the value, and this is its expiry. The value can still be served stale.
            self.set_cache_meta_of(found, meta);
        }
        self.schedule_expiry(db, key.place, old, expiry, context);
        true
    }

    /// Stores another expiry: in place if the record has an expiry word and still needs it, or else in a new block.
    pub(super) fn change_expiry(
        &mut self,
        db: usize,
        key: Key<'_>,
        at: TablePosition,
        found: BlockRef,
        expiry: Option<u64>,
    ) {
        let from = self.arena.at(found);
        let (old, date) = (record::expiry(from), record::date(from));
        if old.is_none() && self.is_parked(found) {
            // With an expiry, it may be evicted.
            self.requeue(db, key.place, found);
        }
        if record::header(from).has_expiry_word() && (expiry.is_some() || date.is_some()) {
            // An expiry also takes room in the wheel.
            let weight = self.tenant_bytes(found);
            record::set_expiry(from, expiry);
            self.update_tenant_bytes(key.place, found, weight);
        } else {
            self.reshape(db, key, at, found, expiry, date);
        }
        let keyspace = self.dbs.get_mut(db).expect("the database has the key");
        keyspace.expiring = keyspace.expiring + usize::from(expiry.is_some()) - usize::from(old.is_some());
    }

    /// Moves a record to a block with other room for an expiry word and a write time.
    fn reshape(
        &mut self,
        db: usize,
        key: Key<'_>,
        at: TablePosition,
        found: BlockRef,
        expiry: Option<u64>,
        date: Option<WriteTime>,
    ) {
        let weight = self.tenant_bytes(found);
        let from = self.arena.at(found);
        let header = record::header(from);
        let old_units = record::units(from);
        let has_expiry_word = expiry.is_some() || date.is_some();
        let len = header.value_len() + record::db_len(db) + record::date_len(date);
        let units = record::units_for(key.bytes.len(), len, has_expiry_word);
        let block = self.arena.alloc_or_grow(units);
        let to = self.arena.at(block);
        let header = header.with_expiry_word(has_expiry_word).with_prev_free(record::header(to).prev_free());
        record::copy_reshaped(self.arena.at(found), to, header, expiry, date);
        if header.kind() == BlockKind::Pieces {
            pieces::relink_record(&self.arena, block);
        }
        let keyspace = self.dbs.get_mut(db).expect("the database has the key");
        keyspace.table_mut(key.place.local()).set(at, block);
        self.arena.free(found, old_units);
        self.update_tenant_bytes(key.place, block, weight);
    }

    /// Stores when a value was written. Returns whether the key exists.
    pub fn set_write_time(&mut self, db: usize, key: Key<'_>, date: WriteTime, context: AccessContext) -> bool {
        self.replace_write_time(db, key, Some(date), context)
    }

    pub(crate) fn replace_write_time(
        &mut self,
        db: usize,
        key: Key<'_>,
        date: Option<WriteTime>,
        context: AccessContext,
    ) -> bool {
        let Some((at, found)) = self.find_live(db, key, context) else { return false };
        self.capture_before_edit(found, &|_| ());
        let from = self.arena.at(found);
        if let Some(date) = date.filter(|_| record::date_len(record::date(from)) == record::date_len(date)) {
            record::write_date(from, date);
            return true;
        }
        let (expiry, meta) = (record::expiry(from), record::cache_meta(from));
        self.unhide(found);
        self.reshape(db, key, at, found, expiry, date);
        if let Some((_, found)) = self.find(db, key) {
            self.set_cache_meta_of(found, meta);
        }
        true
    }

    /// Edits a string in place, after padding it with zeros to at least `len_min` bytes.
    ///
    /// The key must exist. An integer becomes text, and pieces become a buffer, which can grow. The caller has made
    /// room, and reports the change.
    pub fn edit(
        &mut self,
        db: usize,
        key: Key<'_>,
        len_min: usize,
        context: AccessContext,
        touches: TouchedRanges<'_>,
        change: impl FnOnce(&mut [u8]),
    ) {
        let (_, found) = self.find_live(db, key, context).expect("only existing keys are edited");
        let was_compressed = is_compressed(self.arena.at(found));
        self.capture_before_edit(found, touches);
        let at = self.arena.at(found);
        let header = record::header(at);
        if header.kind() == BlockKind::Heap {
            return self.edit_heap(db, key.place, found, len_min, context, change);
        }
        if matches!(header.kind(), BlockKind::Bytes | BlockKind::Raw) && header.value_len() >= len_min {
            record::set_header(at, header.with_kind(BlockKind::Raw));
            self.touch(found, context);
            return change(record::inline_mut(at));
        }
        let value = record::value(at, &self.arena);
        let mut text = Vec::with_capacity(len_min.max(value.len()));
        value.append_to(&mut text);
        if text.len() < len_min {
            text.resize(len_min, 0);
        }
        change(&mut text);
        let (expiry, date) = (record::expiry(at), record::date(at));
        // A buffer is never compressed, so a cold value gets one only with its second edit.
        let is_compressible = was_compressed && (COMPRESSIBLE_LEN_MIN..=COMPRESSIBLE_LEN_MAX).contains(&text.len());
        let placed = if is_compressible { NewValue::Verbatim(&text) } else { NewValue::built(&mut text) }.place();
        if placed.shape == BlockKind::Pieces && !self.begin_chain(db, key, placed.pieces()) {
            placed.pieces().rchunks_exact(pieces::PIECE_LEN).for_each(|piece| self.add_piece(piece));
        }
        self.put(db, key, placed.dated(date), expiry, context);
    }

    /// The bytes by which memory grows when a string is [edited](Stripe::edit) at a length of `len_min` bytes; 0 if it
    /// does not exist.
    pub fn bytes_needed_to_edit(&mut self, db: usize, key: Key<'_>, len_min: usize, context: AccessContext) -> usize {
        let Some((_, found)) = self.find_live(db, key, context) else { return 0 };
        let at = self.arena.at(found);
        let header = record::header(at);
        match header.kind() {
            BlockKind::Heap => {
                let capacity = record::heap_bytes(at);
                if capacity >= len_min { 0 } else { record::grown_capacity(len_min) - capacity }
            }
            BlockKind::Bytes | BlockKind::Raw if header.value_len() >= len_min => 0,
            _ => {
                let (inline, heap) = record::split(len_min.max(record::value(at, &self.arena).len()));
                let tail_len = record::db_len(db) + record::date_len(record::date(at));
                let units = record::units_for(key.bytes.len(), inline + tail_len, header.has_expiry_word());
                heap + self.arena.growth_for(units)
            }
        }
    }

    /// Updates an integer in place and returns the new one.
    ///
    /// Returns `None`, without effect, if the key does not exist or holds no integer, if `change` returns `None`, or if
    /// the new integer takes another number of bytes.
    #[inline]
    pub fn change_int(
        &mut self,
        db: usize,
        key: Key<'_>,
        context: AccessContext,
        change: impl FnOnce(i64) -> Option<i64>,
    ) -> Option<i64> {
        let (_, found) = self.find_live(db, key, context)?;
        let at = self.arena.at(found);
        let ValueRef::Int(old) = record::value(at, &self.arena) else { return None };
        self.capture_before_change(found);
        let new = change(old)?;
        if !record::set_int(at, new) {
            return None;
        }
        self.changed(db, key, ChangeKind::Written);
        self.touch(found, context);
        Some(new)
    }

    fn edit_heap(
        &mut self,
        db: usize,
        place: KeyPlace,
        found: BlockRef,
        len_min: usize,
        context: AccessContext,
        change: impl FnOnce(&mut [u8]),
    ) {
        let at = self.arena.at(found);
        let before = record::heap_bytes(at);
        record::with_heap(at, |buffer| {
            if buffer.capacity() < len_min {
                buffer.reserve_exact(record::grown_capacity(len_min) - buffer.len());
            }
            if buffer.len() < len_min {
                buffer.resize(len_min, 0);
            }
            change(buffer);
        });
        self.count_heap(place, found, before, record::heap_bytes(at));
        self.requeue(db, place, found);
        self.touch(found, context);
    }

    /// Frees the part of a value that is outside its record. The caller must overwrite or free the record next.
    fn drop_value(&mut self, found: BlockRef) {
        self.free_pieces(found);
        self.drop_heap(found);
    }

    pub(super) fn drop_heap(&mut self, found: BlockRef) {
        let at = self.arena.at(found);
        let bytes = record::heap_bytes(at);
        self.heap_bytes -= bytes;
        match record::header(at).kind() {
            BlockKind::Heap => {
                let buffer = record::take_heap(at);
                match self.take_original(found) {
                    // The record expired or is evicted after an edit. The snapshot needs the content before the edit.
                    Some(original) => self.hand_over_edited(found, buffer, original),
                    None => self.discard(DiscardedValue::Buffer(buffer), bytes >= DISCARD_MIN),
                }
            }
            BlockKind::Object => {
                self.collections -= 1;
                self.count_field_expiry(found, self.next_field_expiry(found).is_some(), false);
                let object = record::take_object(at);
                // The chunks of a list take 8 KiB each, so it has few blocks for its size.
                let bytes_min =
                    if matches!(*object, Object::List(_)) { 32 * DISCARD_OBJECT_MIN } else { DISCARD_OBJECT_MIN };
                self.discard(DiscardedValue::Object(object), bytes >= bytes_min)
            }
            _ => {}
        }
    }

    /// Drops a value here, or leaves it to the reaper if it is large.
    pub(super) fn discard(&mut self, discarded: DiscardedValue, is_large: bool) {
        if is_large {
            self.discarded.push(discarded);
        }
    }
}
