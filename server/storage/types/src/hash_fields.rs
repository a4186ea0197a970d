//! The fields of a hash in memory: a packed list, or a hash table for many. This module does not check expiries.

use super::dict::{Dict, DictPosition, VacantKey};
use super::element::{Element, EncodedElement};
use super::packed::PackedList;
use super::relocation::Relocation;

/// Fields and values. The owner decides when a packed list becomes a hash table. There is no conversion back.
#[derive(Clone, Debug)]
pub enum HashFields {
    /// Fields and values alternate, in the order in which fields were added.
    Packed(PackedList),
    /// Unordered.
    Table(Box<Dict<true>>),
}

/// The position of a field. It is valid until the fields change.
#[derive(Clone, Copy, Debug)]
pub enum FieldPosition {
    /// The offset of the field.
    Packed(usize),
    Table(DictPosition),
}

/// A field that does not exist.
pub enum VacantField<'a> {
    Packed(EncodedElement<'a>),
    Table(VacantKey<'a>),
}

/// A field with its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FieldEntry<'a> {
    /// The field's name.
    pub field: Element<'a>,
    /// The field's value.
    pub value: Element<'a>,
    /// In milliseconds since 1970.
    pub expiry: Option<u64>,
}

impl Default for HashFields {
    fn default() -> Self {
        HashFields::Packed(PackedList::new())
    }
}

impl HashFields {
    /// A copy for iteration only: lookups may not work. It is cheap whatever the size.
    pub fn share(&self) -> HashFields {
        match self {
            HashFields::Packed(packed) => HashFields::Packed(packed.clone()),
            HashFields::Table(table) => HashFields::Table(Box::new(table.share())),
        }
    }

    pub fn len(&self) -> usize {
        match self {
            HashFields::Packed(packed) => packed.len() / 2,
            HashFields::Table(table) => table.len(),
        }
    }

    /// The address to prefetch before the fields are read.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        match self {
            HashFields::Packed(packed) => packed.prefetch_ptr(),
            HashFields::Table(table) => (&raw const **table).cast(),
        }
    }

    pub fn bytes(&self) -> usize {
        match self {
            HashFields::Packed(packed) => packed.bytes(),
            HashFields::Table(table) => size_of::<Dict<true>>() + table.bytes(),
        }
    }

    /// Converts a packed list to a hash table.
    pub fn make_table(&mut self) {
        if let HashFields::Packed(_) = self {
            let mut table = Dict::new();
            for entry in self.iter() {
                // The fields of a packed list are distinct.
                if let Err(absent) = table.find(PackedList::<false>::encode(entry.field)) {
                    table.insert(absent, PackedList::<false>::encode(entry.value), entry.expiry);
                }
            }
            *self = HashFields::Table(Box::new(table));
        }
    }

    #[inline]
    pub fn find<'a>(&self, field: &'a [u8]) -> Result<FieldPosition, VacantField<'a>> {
        let item = EncodedElement::of(field);
        match self {
            HashFields::Packed(packed) => {
                packed.find(&item, 2).map(FieldPosition::Packed).ok_or(VacantField::Packed(item))
            }
            HashFields::Table(table) => table.find(item).map(FieldPosition::Table).map_err(VacantField::Table),
        }
    }

    #[inline(always)]
    pub fn entry(&self, place: FieldPosition) -> FieldEntry<'_> {
        match (self, place) {
            (HashFields::Packed(packed), FieldPosition::Packed(at)) => {
                let value = packed.next(at);
                FieldEntry { field: packed.at(at), value: packed.at(value), expiry: packed.stamp(value) }
            }
            (HashFields::Table(table), FieldPosition::Table(at)) => {
                FieldEntry { field: table.key(at), value: table.value(at), expiry: table.stamp(at) }
            }
            _ => misplaced(),
        }
    }

    pub fn insert(&mut self, missing: VacantField<'_>, value: &[u8]) {
        match (self, missing) {
            (HashFields::Packed(packed), VacantField::Packed(field)) => {
                packed.push_pair(&field, &EncodedElement::of(value));
            }
            (HashFields::Table(table), VacantField::Table(absent)) => {
                table.insert(absent, EncodedElement::of(value), None)
            }
            _ => misplaced(),
        }
    }

    pub fn replace(&mut self, place: FieldPosition, value: &[u8], keep_expiry: bool) {
        match (self, place) {
            (HashFields::Packed(packed), FieldPosition::Packed(at)) => {
                packed.replace(packed.next(at), &EncodedElement::of(value), keep_expiry)
            }
            (HashFields::Table(table), FieldPosition::Table(at)) => {
                table.replace_value(at, EncodedElement::of(value), keep_expiry)
            }
            _ => misplaced(),
        }
    }

    pub fn set_expiry(&mut self, place: FieldPosition, expiry: Option<u64>) {
        match (self, place) {
            (HashFields::Packed(packed), FieldPosition::Packed(at)) => packed.set_stamp(packed.next(at), expiry),
            (HashFields::Table(table), FieldPosition::Table(at)) => table.set_stamp(at, expiry),
            _ => misplaced(),
        }
    }

    pub fn remove(&mut self, place: FieldPosition) {
        match (self, place) {
            (HashFields::Packed(packed), FieldPosition::Packed(at)) => packed.remove(at, 2),
            (HashFields::Table(table), FieldPosition::Table(at)) => table.remove(at),
            _ => misplaced(),
        }
    }

    /// All fields. Their order stays the same until the fields change.
    pub fn places(&self) -> impl Iterator<Item = FieldPosition> + '_ {
        let (packed, table) = match self {
            HashFields::Packed(packed) => (Some(offsets(packed)), None),
            HashFields::Table(table) => (None, Some(table.positions())),
        };
        packed
            .into_iter()
            .flatten()
            .map(FieldPosition::Packed)
            .chain(table.into_iter().flatten().map(FieldPosition::Table))
    }

    pub fn iter(&self) -> impl Iterator<Item = FieldEntry<'_>> {
        self.places().map(|place| self.entry(place))
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub(crate) fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        match self {
            HashFields::Packed(packed) => packed.relocate(relocation),
            HashFields::Table(table) => return relocation.boxed(table).relocate(part, relocation),
        }
        None
    }
}

/// The offset of each field.
fn offsets(packed: &PackedList) -> impl Iterator<Item = usize> + '_ {
    let exists = |at: &usize| *at < packed.end();
    std::iter::successors(Some(0).filter(exists), move |&at| Some(packed.next(packed.next(at))).filter(exists))
}

/// A position was used with fields that have changed their encoding since.
#[cold]
fn misplaced() -> ! {
    unreachable!("a field position was used after the fields changed their encoding")
}
