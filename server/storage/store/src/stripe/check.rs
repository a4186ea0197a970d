//! Checks the invariants of a stripe by visiting all of its records. Only built with debug assertions.

use super::super::arena::UNIT;
use super::super::compressed_value::CompressedValue;
use super::super::compression::CompressionUsage;
use super::super::pieces::PIECE_BYTES;
use super::*;
use crate::evict::{EvictionPass, SecondChances};
use crate::policy::Eviction;

/// Sums over the records of a stripe.
#[derive(Default, Debug, PartialEq, Eq)]
struct Sums {
    keys: usize,
    expiring: usize,
    with_expiring_fields: usize,
    hidden: usize,
    guard_filters: usize,
    record_bytes: usize,
    heap_bytes: usize,
    collections: usize,
}

impl Stripe {
    /// Panics if tables, arena, queues and counters contradict each other.
    pub fn check(&self) {
        let mut all = Sums::default();
        for (number, db) in self.dbs.numbered() {
            let sums = self.check_db(number, db);
            let counts = (db.keys, db.expiring, db.hidden, db.guard_filters);
            assert_eq!(
                counts,
                (sums.keys, sums.expiring, sums.hidden, sums.guard_filters),
                "counts of database {number}"
            );
            assert_eq!(db.with_expiring_fields, sums.with_expiring_fields, "hashes with expiring fields");
            all.keys += sums.keys;
            all.record_bytes += sums.record_bytes;
            all.heap_bytes += sums.heap_bytes;
            all.collections += sums.collections;
        }
        self.check_shares();
        self.check_dictionaries();
        let building = self.check_chain(NIL, self.chain);
        assert_eq!(self.arena.live_bytes(), all.record_bytes + building, "live bytes of the arena");
        assert_eq!(self.heap_bytes, all.heap_bytes, "bytes of buffers");
        assert_eq!(self.collections, all.collections, "records with collections");
        assert_eq!(self.db_bytes, self.dbs.iter().map(size_of_val).sum::<usize>(), "bytes of databases");
        let queued = if self.family == PolicyFamily::Larder { all.keys } else { 0 };
        assert_eq!(self.queues.len(), queued, "records in queues");
    }

    /// The usage of each tenant is the sum of its counted records.
    fn check_shares(&self) {
        let mut counted = std::collections::BTreeMap::new();
        for table in self.dbs.iter().flat_map(|db| &db.tables) {
            table.each(|found| {
                if let Some((tenant, bytes)) = self.counted_for(found) {
                    let (keys, sum) = counted.entry(tenant).or_insert((0, 0));
                    (*keys, *sum) = (*keys + 1, *sum + bytes);
                }
            });
        }
        let held: std::collections::BTreeMap<_, _> =
            self.all_tenant_shares().map(|(tenant, keys, bytes)| (tenant, (keys, bytes))).collect();
        assert_eq!(held, counted, "keys and bytes of tenants");
    }

    /// The counts of each dictionary are the sums of its values.
    fn check_dictionaries(&self) {
        let mut counted = std::collections::BTreeMap::<usize, CompressionUsage>::new();
        for table in self.dbs.iter().flat_map(|db| &db.tables) {
            table.each(|found| {
                if let Some(value) = CompressedValue::of(self.arena.at(found), &self.arena) {
                    let sum = counted.entry(value.dictionary()).or_default();
                    *sum = *sum + value.usage();
                }
            });
        }
        let held: std::collections::BTreeMap<_, _> = self.arena.dictionaries.usages().collect();
        assert_eq!(held, counted, "values and bytes of dictionaries");
    }

    fn check_db(&self, number: usize, db: &Db) -> Sums {
        let mut sums = Sums::default();
        assert_eq!(db.tables.iter().map(SlotTable::len).sum::<usize>(), db.keys, "keys in tables");
        for (local, table) in (0..SLOTS_PER_STRIPE).map(|local| (local, db.table(local))) {
            assert_eq!(table.is_empty(), db.filled >> local & 1 == 0, "the bit of slot {local}");
            let before = sums.keys;
            table.each(|found| {
                self.check_record(number, local, table, found);
                let at = self.arena.at(found);
                sums.keys += 1;
                sums.expiring += usize::from(record::expiry(at).is_some());
                sums.with_expiring_fields += usize::from(self.next_field_expiry(found).is_some());
                sums.hidden += usize::from(record::cache_meta(at).is_outside_keyspace());
                sums.guard_filters += usize::from(record::cache_meta(at).is_guard_filter());
                sums.record_bytes += record::units(at) * UNIT;
                if record::header(at).kind() == BlockKind::Pieces {
                    let pieces = self.check_chain(found, pieces::first(at));
                    assert_eq!(pieces, record::external_bytes(at), "the pieces of a value");
                    sums.record_bytes += pieces;
                }
                sums.heap_bytes += record::heap_bytes(at);
                sums.collections += usize::from(record::header(at).kind() == BlockKind::Object);
            });
            assert_eq!(table.len(), sums.keys - before, "the count of slot {local}");
        }
        sums
    }

    /// A record is in the table of its key's slot, and is found there once.
    fn check_record(&self, db: usize, local: usize, table: &SlotTable, found: BlockRef) {
        let at = self.arena.at(found);
        assert_eq!(record::db(at), db, "the database in the record");
        let place = self.hasher.place(record::key(at));
        assert_eq!(place.local(), local, "the slot of the key");
        let seen = table.find(place.hash, |other| record::key(self.arena.at(other)) == record::key(at));
        assert_eq!(seen.map(|(_, other)| other), Some(found), "a key is found, once");
    }

    /// Neighbouring pieces refer to each other, and the first one refers to `before`. Returns the size of the pieces.
    fn check_chain(&self, mut before: BlockRef, mut piece: BlockRef) -> usize {
        let mut bytes = 0;
        while piece != NIL {
            let at = self.arena.at(piece);
            assert_eq!(record::header(at).kind(), BlockKind::Piece, "the shape of a piece");
            assert_eq!(pieces::before(at), before, "the previous block of a piece");
            bytes += PIECE_BYTES;
            (before, piece) = (piece, pieces::next(at));
        }
        bytes
    }

    /// Evicts all keys that the queues lead to. Returns the number of remaining keys, which no eviction would ever
    /// reach.
    pub fn drain_by_queues(&mut self) -> usize {
        let pass = EvictionPass { first: 0.5, turnovers: 0.0, age_max: 0.0, chances: SecondChances::Denied };
        while self.evict_lowest(pass, Eviction::AllkeysLarder, Default::default()).is_some() {}
        self.all_keys()
    }
}
