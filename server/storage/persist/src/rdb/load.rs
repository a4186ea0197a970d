//! Reads collections in every encoding of Redis and Valkey.
//!
//! The current limits determine the encoding in memory, not the encoding in the file.
//!
//! All input is untrusted. Announced lengths reserve no memory, and everything that Redis validates only with
//! `sanitize-dump-payload` is always validated. Where Redis then accepts a value that contradicts itself, and its
//! meaning is clear, the value is loaded with a [`LoadNote`]. Scores that are NaN or not a number are rejected.

use super::hash_template;
use super::listpack::Listpack;
use super::read::{RdbReader, RdbResult, RdbValueError};
use super::save::{CONTAINER_PACKED, CONTAINER_PLAIN};
use super::ziplist::Ziplist;
use super::zipmap::Zipmap;
use super::{
    LoadNote, RdbLimits, RdbValue, UnsupportedType, VERSION_VALKEY, bitmap, bloom, intset, json, stream, value_type,
};
use larder_base::number::{Digits, parse_f64};
use larder_types::element::{Element, STAMP_MAX};
use larder_types::hash::{ExpiryUpdate, Hash};
use larder_types::list::{List, ListEnd};
use larder_types::object::{CollectionType, Object};
use larder_types::set::Set;
use larder_types::zset::{InsertOutcome, ZSet};

impl RdbReader<'_> {
    /// Reads the value after a type byte.
    ///
    /// # Errors
    ///
    /// [`RdbValueError`]
    pub fn value(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<RdbValue> {
        if kind == value_type::STRING {
            return Ok(RdbValue::String(self.string()?.into_owned()));
        }
        if kind == value_type::BITMAP && self.version() < VERSION_VALKEY {
            return bitmap::load(self, limits.bitmap_bytes_max).map(RdbValue::String);
        }
        self.object(kind, limits).map(RdbValue::Object)
    }

    fn object(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<Object> {
        if kind >= value_type::HASH_2 && self.version() >= VERSION_VALKEY {
            return match kind {
                value_type::HASH_2 => self.valkey_hash(limits).map(CollectionType::into_object),
                value_type::PATH_HASH => Err(RdbValueError::Unsupported(UnsupportedType::PathHash)),
                unknown => Err(RdbValueError::UnknownType(unknown)),
            };
        }
        match kind {
            value_type::LIST | value_type::LIST_ZIPLIST | value_type::LIST_QUICKLIST | value_type::LIST_QUICKLIST_2 => {
                self.list(kind, limits).map(CollectionType::into_object)
            }
            value_type::SET | value_type::SET_INTSET | value_type::SET_LISTPACK => {
                self.set(kind, limits).map(CollectionType::into_object)
            }
            value_type::ZSET | value_type::ZSET_2 | value_type::ZSET_ZIPLIST | value_type::ZSET_LISTPACK => {
                self.zset(kind, limits).map(CollectionType::into_object)
            }
            value_type::HASH | value_type::HASH_ZIPMAP | value_type::HASH_ZIPLIST | value_type::HASH_LISTPACK => {
                self.hash(kind, limits).map(CollectionType::into_object)
            }
            value_type::HASH_METADATA_EARLY | value_type::HASH_METADATA => {
                self.hash_with_distances(kind, limits).map(CollectionType::into_object)
            }
            value_type::HASH_LISTPACK_EX_EARLY | value_type::HASH_LISTPACK_EX => {
                self.hash_with_expiries(kind, limits).map(CollectionType::into_object)
            }
            value_type::HASH_TEMPLATE_LISTPACK..=value_type::HASH_TEMPLATE_ARRAY_REF => {
                hash_template::load(self, kind, limits).map(CollectionType::into_object)
            }
            value_type::STREAM_LISTPACKS
            | value_type::STREAM_LISTPACKS_2
            | value_type::STREAM_LISTPACKS_3
            | value_type::STREAM_LISTPACKS_4
            | value_type::STREAM_LISTPACKS_5 => {
                stream::load(self, kind, limits.producers).map(CollectionType::into_object)
            }
            value_type::ARRAY => Err(RdbValueError::Unsupported(UnsupportedType::Array)),
            value_type::SET_LISTPACK_EX | value_type::SET_METADATA => {
                Err(RdbValueError::Unsupported(UnsupportedType::ExpiringSet))
            }
            value_type::MODULE_2 if json::is_next(self) => json::load(self).map(CollectionType::into_object),
            value_type::MODULE_2 => bloom::load(self).map(CollectionType::into_object),
            unknown => Err(RdbValueError::UnknownType(unknown)),
        }
    }

    fn list(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<List> {
        let mut list = List::new();
        if kind == value_type::LIST_ZIPLIST {
            self.list_chunk(kind, &mut list, limits)?;
        } else {
            for _ in 0..self.count()? {
                self.list_chunk(kind, &mut list, limits)?;
            }
        }
        // Chunks without elements are ignored, as in Redis, but there must be at least one element.
        if list.is_empty() { Err(RdbValueError::Empty) } else { Ok(list) }
    }

    /// Adds one element or one chunk of elements to a list.
    fn list_chunk(&mut self, kind: u8, list: &mut List, limits: &RdbLimits) -> RdbResult<()> {
        let container = match kind {
            value_type::LIST => CONTAINER_PLAIN,
            value_type::LIST_QUICKLIST_2 => self.length()?,
            _ => CONTAINER_PACKED,
        };
        let text = self.string()?;
        match (container, kind) {
            (CONTAINER_PLAIN, _) => list.push(ListEnd::Tail, std::iter::once(&*text), &limits.list),
            (CONTAINER_PACKED, value_type::LIST_QUICKLIST_2) => {
                list.push_chunk(Listpack::open(&text)?.iter(), &limits.list)
            }
            (CONTAINER_PACKED, _) => list.push_chunk(Ziplist::open(&text)?.iter(), &limits.list),
            _ => return Err(RdbValueError::Corrupt),
        }
        Ok(())
    }

    fn set(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<Set> {
        if kind == value_type::SET {
            return self.plain_set(limits);
        }
        let text = self.string()?;
        if kind == value_type::SET_INTSET {
            let members = intset::open(&text)?;
            let mut set = Set::new();
            set.apply_size_hint(members.len(), &limits.set);
            members.map(Element::Int).try_for_each(|member| add(&mut set, member, limits))?;
            return Ok(set);
        }
        let listpack = Listpack::open(&text)?;
        if let Some(set) = Set::of_members(listpack.iter(), listpack.len(), &limits.set).filter(|set| !set.is_empty()) {
            return Ok(set);
        }
        // A listpack stays a packed list even if all members are integers. An empty text as the first member has this
        // effect.
        let mut set = Set::with_size_hint(b"", listpack.len(), &limits.set);
        let added = listpack.iter().filter(|&member| set.add_element(member, &limits.set)).count();
        if added < listpack.len() {
            self.note(LoadNote::Duplicates);
        }
        if set.is_empty() { Err(RdbValueError::Empty) } else { Ok(set) }
    }

    fn plain_set(&mut self, limits: &RdbLimits) -> RdbResult<Set> {
        let count = self.count()?;
        let mut set = Set::new();
        set.apply_size_hint(announced(count), &limits.set);
        for _ in 0..count {
            add(&mut set, Element::of(&self.string()?), limits)?;
        }
        Ok(set)
    }

    fn zset(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<ZSet> {
        let mut zset = ZSet::new();
        match kind {
            value_type::ZSET_ZIPLIST => {
                let text = self.string()?;
                let ziplist = Ziplist::open(&text)?;
                scored(&mut zset, ziplist.len(), ziplist.iter(), limits, insert)?;
            }
            value_type::ZSET_LISTPACK => {
                let text = self.string()?;
                let listpack = Listpack::open(&text)?;
                scored(&mut zset, listpack.len(), listpack.iter(), limits, insert_or_keep)?;
                if zset.len() < listpack.len() / 2 {
                    self.note(LoadNote::Duplicates);
                }
            }
            _ => {
                let count = self.count()?;
                zset.apply_size_hint(announced(count), &limits.zset);
                for _ in 0..count {
                    let member = self.string()?;
                    let score = if kind == value_type::ZSET { self.text_double()? } else { self.double()? };
                    insert(&mut zset, &member, score, limits)?;
                }
            }
        }
        if zset.is_empty() { Err(RdbValueError::Empty) } else { Ok(zset) }
    }

    fn hash(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<Hash> {
        let mut hash = Hash::new();
        if kind == value_type::HASH {
            let count = self.count()?;
            hash = Hash::with_size_hint(announced(count), &limits.hash);
            for _ in 0..count {
                let field = self.string()?;
                set(&mut hash, &field, &self.string()?, None, limits)?;
            }
            return Ok(hash);
        }
        let text = self.string()?;
        match kind {
            value_type::HASH_ZIPMAP => {
                let mut entries = Zipmap::open(&text)?.iter();
                entries.try_for_each(|(field, value)| set(&mut hash, field, value, None, limits))?;
            }
            value_type::HASH_ZIPLIST => {
                let ziplist = Ziplist::open(&text)?;
                fields(&mut hash, ziplist.len(), ziplist.iter(), limits)?;
            }
            _ => {
                let listpack = Listpack::open(&text)?;
                if let Some(packed) = Hash::of_pairs(listpack.iter(), listpack.len(), &limits.hash) {
                    hash = packed;
                } else if fields(&mut hash, listpack.len(), listpack.iter(), limits).is_err() {
                    hash = first_fields(&listpack, limits)?;
                    self.note(LoadNote::Duplicates);
                }
            }
        }
        if hash.is_empty() { Err(RdbValueError::Empty) } else { Ok(hash) }
    }

    /// Valkey's encoding: each field with its expiry as a time, where -1 means none.
    fn valkey_hash(&mut self, limits: &RdbLimits) -> RdbResult<Hash> {
        let mut hash = Hash::new();
        for _ in 0..self.count()? {
            let (field, value) = (self.string()?, self.string()?);
            let expiry = match self.millis()? {
                -1 => None,
                // The time 0 is an expiry in the past here, but means no expiry elsewhere.
                expiry => Some(u64::try_from(expiry).map_err(|_| RdbValueError::Corrupt)?.max(1)),
            };
            set(&mut hash, &field, &value, expiry, limits)?;
        }
        Ok(hash)
    }

    /// Each field after its expiry, where 0 means none. The expiry is a time in the early encoding, otherwise the
    /// difference from the first expiry plus one.
    fn hash_with_distances(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<Hash> {
        let first = if kind == value_type::HASH_METADATA { self.first_expiry()? } else { 1 };
        let mut hash = Hash::new();
        for _ in 0..self.count()? {
            let expiry = match self.length()? {
                0 => None,
                distance => Some((distance - 1).checked_add(first).ok_or(RdbValueError::Corrupt)?),
            };
            let expiry = expiry.filter(|&expiry| expiry > 0);
            let field = self.string()?;
            set(&mut hash, &field, &self.string()?, expiry, limits)?;
        }
        Ok(hash)
    }

    /// A listpack of fields, values and expiries, where 0 means no expiry.
    fn hash_with_expiries(&mut self, kind: u8, limits: &RdbLimits) -> RdbResult<Hash> {
        if kind == value_type::HASH_LISTPACK_EX {
            self.first_expiry()?;
        }
        let text = self.string()?;
        let listpack = Listpack::open(&text)?;
        let (mut hash, mut elements) = (Hash::new(), listpack.iter());
        while let Some(field) = elements.next() {
            let (Some(value), Some(Element::Int(expiry))) = (elements.next(), elements.next()) else {
                return Err(RdbValueError::Corrupt);
            };
            let expiry = u64::try_from(expiry).map_err(|_| RdbValueError::Corrupt)?;
            set_element(&mut hash, field, value, Some(expiry).filter(|&expiry| expiry > 0), limits)?;
        }
        if hash.is_empty() { Err(RdbValueError::Empty) } else { Ok(hash) }
    }

    /// The earliest expiry. If there is none, it is 0 or one more than the latest possible time.
    fn first_expiry(&mut self) -> RdbResult<u64> {
        let first = u64::try_from(self.millis()?).ok().filter(|&first| first <= STAMP_MAX + 1);
        first.ok_or(RdbValueError::Corrupt)
    }
}

/// The announced size as a hint for the encoding. It reserves no memory.
fn announced(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

/// Adds a member. Fails if it is a duplicate.
fn add(set: &mut Set, member: Element<'_>, limits: &RdbLimits) -> RdbResult<()> {
    set.add_element(member, &limits.set).then_some(()).ok_or(RdbValueError::Corrupt)
}

/// Adds a member. Fails if it is a duplicate or its score is NaN.
fn insert(zset: &mut ZSet, member: &[u8], score: f64, limits: &RdbLimits) -> RdbResult<()> {
    if score.is_nan() || zset.insert(member, score, &limits.zset) != InsertOutcome::Added {
        return Err(RdbValueError::Corrupt);
    }
    Ok(())
}

/// As [`insert`], but ignores a duplicate member. Redis finds the first one as well.
///
/// Earlier versions of Larder could write duplicates: a member could be added again if its last eight bytes were a
/// member, too.
fn insert_or_keep(zset: &mut ZSet, member: &[u8], score: f64, limits: &RdbLimits) -> RdbResult<()> {
    if !score.is_nan() && zset.score(member).is_some() {
        return Ok(());
    }
    insert(zset, member, score, limits)
}

/// Adds alternating members and scores.
fn scored<'a>(
    zset: &mut ZSet,
    len: usize,
    mut elements: impl Iterator<Item = Element<'a>>,
    limits: &RdbLimits,
    insert: impl Fn(&mut ZSet, &[u8], f64, &RdbLimits) -> RdbResult<()>,
) -> RdbResult<()> {
    zset.apply_size_hint(len / 2, &limits.zset);
    while let Some(member) = elements.next() {
        let score = match elements.next().ok_or(RdbValueError::Corrupt)? {
            Element::Int(score) => score as f64,
            Element::Text(text) => parse_f64(text).ok_or(RdbValueError::Corrupt)?,
        };
        insert(zset, member.text(&mut Digits::new()), score, limits)?;
    }
    Ok(())
}

/// Adds alternating fields and values.
fn fields<'a>(
    hash: &mut Hash,
    len: usize,
    mut elements: impl Iterator<Item = Element<'a>>,
    limits: &RdbLimits,
) -> RdbResult<()> {
    for _ in 0..len.div_ceil(2) {
        let (Some(field), Some(value)) = (elements.next(), elements.next()) else {
            return Err(RdbValueError::Corrupt);
        };
        set_element(hash, field, value, None, limits)?;
    }
    Ok(())
}

/// The first value of each field in a listpack that has some fields several times. Redis finds these as well.
fn first_fields(listpack: &Listpack<'_>, limits: &RdbLimits) -> RdbResult<Hash> {
    let (mut hash, mut elements) = (Hash::new(), listpack.iter());
    while let Some(field) = elements.next() {
        let value = elements.next().ok_or(RdbValueError::Corrupt)?;
        if hash.get(field.text(&mut Digits::new()), 0).is_none() {
            set_element(&mut hash, field, value, None, limits)?;
        }
    }
    Ok(hash)
}

fn set_element(
    hash: &mut Hash,
    field: Element<'_>,
    value: Element<'_>,
    expiry: Option<u64>,
    limits: &RdbLimits,
) -> RdbResult<()> {
    set(hash, field.text(&mut Digits::new()), value.text(&mut Digits::new()), expiry, limits)
}

/// Sets a field and its expiry. Fails if the field is a duplicate.
pub(super) fn set(
    hash: &mut Hash,
    field: &[u8],
    value: &[u8],
    expiry: Option<u64>,
    limits: &RdbLimits,
) -> RdbResult<()> {
    if expiry.is_some_and(|expiry| expiry > STAMP_MAX) || !hash.set(field, value, ExpiryUpdate::Clear, &limits.hash) {
        return Err(RdbValueError::Corrupt);
    }
    if expiry.is_some() {
        hash.set_expiry(field, expiry);
    }
    Ok(())
}
