//! The databases of a stripe, by their physical numbers. Those without keys take no memory and no time.
//!
//! The usual ones have a place in an array, and a table for each slot. The others are in a sorted list for as long as they have
//! keys. While few of their slots have keys, only those have tables.

use super::{DATABASES_MAX, DATABASES_USUAL, SLOTS_PER_STRIPE, SlotTable};
use crate::lock::ones;

/// The records of one database in a stripe.
#[repr(C)]
pub(super) struct Db<Tables: ?Sized = [SlotTable]> {
    /// A bit for each slot with keys.
    pub filled: u64,
    pub keys: usize,
    pub expiring: usize,
    /// Hashes in which a field has an expiry.
    pub with_expiring_fields: usize,
    /// Records that do not count as keys: stale values, negative entries and filters of guards.
    pub hidden: usize,
    /// The filters of guards among them.
    pub guard_filters: usize,
    /// The table of each slot. If there are fewer, those of the slots with keys in their order, and then empty ones.
    pub tables: Tables,
}

impl<const TABLES: usize> Db<[SlotTable; TABLES]> {
    fn boxed() -> Box<Self> {
        let tables = std::array::from_fn(|_| SlotTable::default());
        Box::new(Db { filled: 0, keys: 0, expiring: 0, with_expiring_fields: 0, hidden: 0, guard_filters: 0, tables })
    }
}

impl Db {
    #[inline(always)]
    pub fn table(&self, local: usize) -> &SlotTable {
        if self.has_all_tables() { &self.tables[local] } else { self.sparse_table(local) }
    }

    #[cold]
    fn sparse_table(&self, local: usize) -> &SlotTable {
        if self.is_filled(local) { &self.tables[self.index_of(local)] } else { SlotTable::EMPTY }
    }

    /// The table of a slot that has keys, or is about to get one.
    #[inline]
    pub fn table_mut(&mut self, local: usize) -> &mut SlotTable {
        &mut self.tables[self.index_of(local)]
    }

    /// The slots with keys, and their tables.
    pub fn filled_tables(&self) -> impl Iterator<Item = (usize, &SlotTable)> + Clone {
        ones([self.filled]).map(|local| (local, self.table(local)))
    }

    /// Notes that the table of a slot has lost its last key.
    pub fn vacate(&mut self, local: usize) {
        if !self.has_all_tables() {
            let index = self.index_of(local);
            self.tables[index..].rotate_left(1);
        }
        self.filled &= !(1 << local);
    }

    #[inline(always)]
    fn has_all_tables(&self) -> bool {
        self.tables.len() == SLOTS_PER_STRIPE
    }

    fn is_filled(&self, local: usize) -> bool {
        self.filled >> local & 1 == 1
    }

    #[inline]
    fn index_of(&self, local: usize) -> usize {
        if self.has_all_tables() { local } else { (self.filled & !(u64::MAX << local)).count_ones() as usize }
    }

    /// Moves the contents into a database with more tables.
    fn grown(&mut self) -> Box<Db> {
        let mut new: Box<Db> = match self.tables.len() {
            1 => Db::<[_; 3]>::boxed(),
            3 => Db::<[_; 11]>::boxed(),
            _ => Db::<[_; SLOTS_PER_STRIPE]>::boxed(),
        };
        new.filled = self.filled;
        new.keys = self.keys;
        new.expiring = self.expiring;
        new.with_expiring_fields = self.with_expiring_fields;
        new.hidden = self.hidden;
        new.guard_filters = self.guard_filters;
        for local in 0..SLOTS_PER_STRIPE {
            if self.is_filled(local) {
                *new.table_mut(local) = std::mem::take(self.table_mut(local));
            }
        }
        new
    }
}

/// Database 0 comes first; see [`super::LOOKUP_FIELDS`].
#[derive(Default)]
#[repr(C)]
pub(super) struct Databases {
    usual: [Option<Box<Db<[SlotTable; SLOTS_PER_STRIPE]>>>; DATABASES_USUAL],
    /// The usual ones from this number on never had keys.
    usual_len: usize,
    /// The numbers of the others, ascending. They are apart, so that a search reads few cache lines.
    numbers: Vec<u16>,
    others: Vec<Box<Db>>,
}

impl Databases {
    #[inline(always)]
    pub fn get(&self, number: usize) -> Option<&Db> {
        if number < DATABASES_USUAL { Some(self.usual[number].as_deref()?) } else { self.other(number) }
    }

    #[inline(always)]
    pub fn get_mut(&mut self, number: usize) -> Option<&mut Db> {
        if number < DATABASES_USUAL {
            return Some(self.usual[number].as_deref_mut()?);
        }
        self.position(number).ok().map(|at| &mut *self.others[at])
    }

    /// The databases that have tables, in the order of their numbers.
    #[inline]
    pub fn iter(&self) -> impl Iterator<Item = &Db> {
        let usual = self.usual[..self.usual_len].iter().flatten().map(|db| -> &Db { &**db });
        usual.chain(self.others.iter().map(|db| &**db))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Db> {
        let usual = self.usual.iter_mut().flatten().map(|db| -> &mut Db { &mut **db });
        usual.chain(self.others.iter_mut().map(|db| &mut **db))
    }

    /// Like [`Databases::iter`], with the numbers.
    #[inline]
    pub fn numbered(&self) -> impl Iterator<Item = (usize, &Db)> {
        let usual = (0..self.usual_len).filter_map(|number| Some((number, self.get(number)?)));
        usual.chain(self.numbers.iter().zip(&self.others).map(|(&number, db)| (number.into(), &**db)))
    }

    /// A database in which a slot is about to get a key. This is the only way to add tables. Their memory is added to `bytes`.
    #[inline]
    pub fn occupy(&mut self, number: usize, local: usize, bytes: &mut usize) -> &mut Db {
        if number >= DATABASES_USUAL {
            return self.occupy_other(number, local, bytes);
        }
        let db = self.usual[number].get_or_insert_with(|| {
            self.usual_len = self.usual_len.max(number + 1);
            *bytes += size_of::<Db<[SlotTable; SLOTS_PER_STRIPE]>>();
            Db::boxed()
        });
        db.filled |= 1 << local;
        &mut **db
    }

    #[cold]
    fn occupy_other(&mut self, number: usize, local: usize, bytes: &mut usize) -> &mut Db {
        let at = self.position(number).unwrap_or_else(|at| {
            if self.others.len() == self.others.capacity() {
                self.others.reserve_exact(1 + self.others.len() / 4);
            }
            self.numbers.insert(at, number as u16);
            self.others.insert(at, Db::<[_; 1]>::boxed());
            *bytes += size_of_val(&*self.others[at]);
            at
        });
        let db = &mut self.others[at];
        if !db.is_filled(local) && db.filled.count_ones() as usize == db.tables.len() {
            *bytes -= size_of_val(&**db);
            *db = db.grown();
            *bytes += size_of_val(&**db);
        }
        if !db.is_filled(local) && !db.has_all_tables() {
            let index = db.index_of(local);
            db.tables[index..].rotate_right(1);
        }
        db.filled |= 1 << local;
        db
    }

    /// The next number that may have keys, or [`DATABASES_MAX`].
    pub fn after(&self, number: usize) -> usize {
        if number + 1 < DATABASES_USUAL {
            return number + 1;
        }
        let at = self.numbers.partition_point(|&other| usize::from(other) <= number);
        self.numbers.get(at).map_or(DATABASES_MAX, |&next| next.into())
    }

    /// Frees the tables of a database without keys, unless it is a usual one. Returns their bytes.
    ///
    /// No eviction could free the tables of empty databases.
    #[cold]
    pub fn release(&mut self, number: usize) -> usize {
        let Ok(at) = self.position(number) else { return 0 };
        self.numbers.remove(at);
        size_of_val(&*self.others.remove(at))
    }

    fn position(&self, number: usize) -> Result<usize, usize> {
        self.numbers.binary_search(&(number as u16))
    }

    #[cold]
    fn other(&self, number: usize) -> Option<&Db> {
        self.position(number).ok().map(|at| &*self.others[at])
    }
}

#[cfg(test)]
mod tests {
    use crate::{NewValue, Store, StoreOptions};
    use larder_testing::Random;
    use std::collections::BTreeSet;

    fn set(store: &Store, db: usize, name: &str) {
        let key = store.key(name.as_bytes());
        store.lock_one(key.place.stripe(), db, store.context(1)).set(key, NewValue::Set(b"value"), None);
    }

    #[test]
    fn keys_stay_while_their_database_gains_and_loses_tables() {
        let store = Store::new(StoreOptions::default());
        let all = (0..).map(|number| format!("key:{number}"));
        let names: Vec<String> = all.filter(|name| store.place(name.as_bytes()).stripe() == 0).take(150).collect();
        let mut random = Random::new(1);
        let mut model = BTreeSet::new();
        for step in 0..6000 {
            // The databases fill and empty in turn, each up to another size.
            let (db, names_max) = [(16, 3), (17, 10), (1023, 150)][random.below(3)];
            let name = &names[random.below(names_max)];
            let key = store.key(name.as_bytes());
            if random.once_in(20) == (step / 1500 % 2 == 1) {
                set(&store, db, name);
                model.insert((db, name));
            } else {
                assert_eq!(store.lock_one(0, db, store.context(1)).remove(key), model.remove(&(db, name)));
            }
            let mut listed = 0;
            store.each_entry(db, store.context(1), |_| listed += 1);
            assert_eq!(listed, model.iter().filter(|(other, _)| *other == db).count());
            store.with_stripe(0, |stripe| stripe.check());
        }
    }

    #[test]
    fn a_key_of_a_small_database_takes_about_a_hundred_bytes() {
        let store = Store::new(StoreOptions::default());
        for db in 16..1016 {
            (0..100).for_each(|number| set(&store, db, &format!("key:{db}:{number}")));
        }
        assert!(store.used_bytes() / 100_000 < 130, "{} bytes", store.used_bytes());
    }
}
