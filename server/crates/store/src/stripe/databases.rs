//! The databases of a stripe, by their physical numbers. Those without keys take no memory and no time.
//!
//! The usual ones have a place in an array. The others are in a sorted list for as long as they have keys.

use super::{DATABASES_MAX, DATABASES_USUAL, Db};
use std::ops::{Index, IndexMut};

/// Database 0 comes first; see [`super::LOOKUP_FIELDS`].
#[derive(Default)]
#[repr(C)]
pub(super) struct Databases {
    usual: [Option<Box<Db>>; DATABASES_USUAL],
    /// The usual ones from this number on never had keys.
    usual_len: usize,
    others: Vec<(usize, Option<Box<Db>>)>,
}

impl Databases {
    /// The places that may have tables, in the order of their numbers. Some are empty.
    pub fn iter(&self) -> impl Iterator<Item = &Option<Box<Db>>> {
        self.usual[..self.usual_len].iter().chain(self.others.iter().map(|(_, db)| db))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = &mut Option<Box<Db>>> {
        self.usual.iter_mut().chain(self.others.iter_mut().map(|(_, db)| db))
    }

    /// The databases that have tables, with their numbers, in ascending order.
    pub fn numbered(&self) -> impl Iterator<Item = (usize, &Db)> {
        let all =
            self.usual[..self.usual_len].iter().enumerate().chain(self.others.iter().map(|(number, db)| (*number, db)));
        all.filter_map(|(number, db)| Some((number, db.as_deref()?)))
    }

    /// The tables of a database, which `new` makes if there are none. This is the only way to add them.
    #[inline]
    pub fn get_or_insert_with(&mut self, number: usize, new: impl FnOnce() -> Box<Db>) -> &mut Db {
        if number < DATABASES_USUAL && self.usual[number].is_none() {
            self.usual_len = self.usual_len.max(number + 1);
        }
        self[number].get_or_insert_with(new)
    }

    /// The next number that may have keys, or [`DATABASES_MAX`].
    pub fn after(&self, number: usize) -> usize {
        if number + 1 < DATABASES_USUAL {
            return number + 1;
        }
        let at = self.others.partition_point(|(other, _)| *other <= number);
        self.others.get(at).map_or(DATABASES_MAX, |(next, _)| *next)
    }

    /// Frees the tables of a database without keys, unless it is a usual one. Returns their bytes.
    ///
    /// The empty tables of all databases would take 270 MB on a node, which no eviction could free.
    #[cold]
    pub fn release(&mut self, number: usize) -> usize {
        let Ok(at) = self.position(number) else { return 0 };
        self.others.remove(at).1.map_or(0, |_| size_of::<Db>())
    }

    fn position(&self, number: usize) -> Result<usize, usize> {
        self.others.binary_search_by_key(&number, |(other, _)| *other)
    }

    #[cold]
    fn other(&self, number: usize) -> &Option<Box<Db>> {
        match self.position(number) {
            Ok(at) => &self.others[at].1,
            Err(_) => &None,
        }
    }

    #[cold]
    fn other_mut(&mut self, number: usize) -> &mut Option<Box<Db>> {
        let at = self.position(number).unwrap_or_else(|at| {
            self.others.insert(at, (number, None));
            at
        });
        &mut self.others[at].1
    }
}

impl Index<usize> for Databases {
    type Output = Option<Box<Db>>;

    #[inline(always)]
    fn index(&self, number: usize) -> &Option<Box<Db>> {
        if number < DATABASES_USUAL { &self.usual[number] } else { self.other(number) }
    }
}

impl IndexMut<usize> for Databases {
    #[inline(always)]
    fn index_mut(&mut self, number: usize) -> &mut Option<Box<Db>> {
        if number < DATABASES_USUAL { &mut self.usual[number] } else { self.other_mut(number) }
    }
}
