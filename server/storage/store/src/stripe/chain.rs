//! Writes and frees the pieces of long values.
//!
//! A chain is built from the last piece to the first, before its record is written. So the caller can make room for one
//! piece at a time, and blocks may move in between.

use super::super::arena::NIL;
use super::super::pieces::{self, PIECE_BYTES, PIECE_LEN, PIECE_UNITS};
use super::*;

impl Stripe {
    /// Begins the chain of pieces for a new value of a key. `bytes` is the part of the value that goes into pieces.
    ///
    /// If the old value has as many pieces, they are overwritten, and the result is `true`: the chain is complete.
    /// Otherwise the old pieces are freed.
    ///
    /// The tail of the old value, which is inside the record, stays until [`Stripe::put`].
    pub fn begin_chain(&mut self, db: usize, key: Key<'_>, bytes: &[u8]) -> bool {
        // A command that panicked may have left a chain.
        let left = std::mem::replace(&mut self.chain, NIL);
        self.free_chain(left);
        let Some((_, found)) = self.find(db, key) else { return false };
        let at = self.arena.at(found);
        if record::header(at).kind() != BlockKind::Pieces {
            return false;
        }
        self.capture_before_change(found);
        let weight = self.tenant_bytes(found);
        let is_as_long = record::external_bytes(at) == bytes.len() / PIECE_LEN * PIECE_BYTES;
        if is_as_long {
            self.release_dictionary(found);
            self.chain = pieces::take_chain(at, &self.arena);
            self.rewrite_chain(bytes);
        } else {
            self.free_pieces(found);
        }
        self.update_tenant_bytes(key.place, found, weight);
        is_as_long
    }

    fn rewrite_chain(&mut self, bytes: &[u8]) {
        let mut piece = self.chain;
        for part in bytes.as_chunks::<PIECE_LEN>().0 {
            let at = self.arena.at(piece);
            piece = pieces::next_prefetched(at, &self.arena);
            pieces::rewrite(at, part);
        }
    }

    /// Adds a piece at the front of the chain. The caller has made room; see [`Stripe::bytes_needed_for_piece`].
    pub fn add_piece(&mut self, bytes: &[u8]) {
        let piece = self.arena.alloc_or_grow(PIECE_UNITS);
        pieces::write(self.arena.at(piece), self.chain, bytes);
        if self.chain != NIL {
            pieces::set_before(self.arena.at(self.chain), piece);
        }
        self.chain = piece;
    }

    /// The bytes by which memory grows when a piece is added: 0 if a hole fits.
    pub fn bytes_needed_for_piece(&self) -> usize {
        self.arena.growth_for(PIECE_UNITS)
    }

    /// Links the first piece back to its record, which completes the chain.
    pub(super) fn attach_chain(&mut self, record: BlockRef) {
        if record::header(self.arena.at(record)).kind() == BlockKind::Pieces {
            pieces::relink_record(&self.arena, record);
            self.chain = NIL;
        }
    }

    /// Frees the pieces of a record's value, if it has any.
    pub(super) fn free_pieces(&mut self, found: BlockRef) {
        let at = self.arena.at(found);
        if record::header(at).kind() == BlockKind::Pieces {
            self.release_dictionary(found);
            let first = pieces::take_chain(at, &self.arena);
            self.free_chain(first);
        }
    }

    fn free_chain(&mut self, first: BlockRef) {
        let mut piece = first;
        while piece != NIL {
            let next = pieces::next_prefetched(self.arena.at(piece), &self.arena);
            self.arena.free(piece, PIECE_UNITS);
            piece = next;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::super::record::NewValue;
    use super::super::super::store::{Store, StoreOptions};
    use super::*;

    fn store() -> Store {
        Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1))
    }

    fn set(store: &Store, name: &str, len: usize) {
        let key = store.key(name.as_bytes());
        store.lock_one(key.place.stripe(), 0, store.context(1)).set(key, NewValue::Set(&vec![b'x'; len]), None);
    }

    #[test]
    fn an_abandoned_chain_is_counted_and_freed_by_the_next_one() {
        let store = store();
        set(&store, "key", 10_000);
        let key = store.key(b"key");
        store.with_stripe(key.place.stripe(), |stripe| {
            let before = stripe.live_bytes();
            assert!(!stripe.begin_chain(0, store.key(b"{key}other"), &[b'y'; 3 * PIECE_LEN]));
            (0..3).for_each(|_| stripe.add_piece(&[b'y'; PIECE_LEN]));
            stripe.check();
            assert_eq!(stripe.live_bytes() - before, 3 * PIECE_UNITS * 8);
        });
        for len in [100, 10_000] {
            set(&store, "key", len);
            store.with_stripe(key.place.stripe(), |stripe| stripe.check());
        }
        store.with_stripe(key.place.stripe(), |stripe| assert!(stripe.live_bytes() < 10_500));
        store.flush_all();
        assert_eq!(store.used_bytes(), 0);
    }

    #[test]
    fn overwriting_a_value_reuses_its_memory() {
        let store = store();
        set(&store, "key", 60_000);
        let used = store.used_bytes();
        set(&store, "key", 60_000);
        assert_eq!(store.used_bytes(), used);
        set(&store, "key", 10);
        store.compact_all();
        assert!(store.used_bytes() < used - 50_000, "{} of {used}", store.used_bytes());
    }

    #[test]
    fn the_footprint_of_a_value_is_its_memory() {
        for len in [2_000, 2_001, 5_000, 65_536] {
            let store = store();
            set(&store, "key", len);
            let key = store.key(b"key");
            let mut keys = store.lock_one(key.place.stripe(), 0, store.context(1));
            let footprint = keys.peek(key).unwrap().footprint() as usize;
            drop(keys);
            assert_eq!(footprint, store.totals().live_bytes, "{len}");
            assert!((len..len + len / 50 + 64).contains(&footprint), "{footprint} for {len}");
        }
    }
}
