//! The value of any key that is not a string.

use super::bloom::Bloom;
use super::hash::Hash;
use super::json::Json;
use super::list::List;
use super::relocation::Relocation;
use super::set::Set;
use super::stream::Stream;
use super::zset::ZSet;

/// A collection: the value of a key that is not a string.
///
/// A clone is independent of the original. Cloning a large collection is cheap, except for sorted sets, which copy
/// their members.
#[derive(Clone)]
pub enum Object {
    Hash(Hash),
    List(List),
    Set(Set),
    ZSet(ZSet),
    Stream(Box<Stream>),
    Bloom(Bloom),
    Json(Json),
}

const _: () = assert!(size_of::<Object>() <= 32, "the largest variant determines the size of all collections");

/// A type that an [`Object`] can have.
pub trait CollectionType: Sized {
    /// An empty collection.
    fn empty() -> Self;
    /// Converts the collection to an object.
    fn into_object(self) -> Object;
    /// The collection, if the object has this type.
    fn of(object: &Object) -> Option<&Self>;
    /// As [`CollectionType::of`], but mutable.
    fn of_mut(object: &mut Object) -> Option<&mut Self>;
}

macro_rules! kind {
    ($structure:ty, $variant:ident) => {
        impl CollectionType for $structure {
            fn empty() -> Self {
                <$structure>::new()
            }

            fn into_object(self) -> Object {
                Object::$variant(self.into())
            }

            fn of(object: &Object) -> Option<&Self> {
                if let Object::$variant(structure) = object { Some(structure) } else { None }
            }

            fn of_mut(object: &mut Object) -> Option<&mut Self> {
                if let Object::$variant(structure) = object { Some(structure) } else { None }
            }
        }
    };
}

kind!(Hash, Hash);
kind!(List, List);
kind!(Set, Set);
kind!(ZSet, ZSet);
kind!(Stream, Stream);
kind!(Bloom, Bloom);
kind!(Json, Json);

impl Object {
    /// A read-only copy of the current state, to iterate over on another thread. Lookups may not work on it.
    ///
    /// It takes microseconds whatever the size. Small collections are copied. A large one shares its memory with the
    /// copy, and the first change on either side copies the affected part, some 100 KB. Both count the shared memory as
    /// theirs.
    pub fn share(&mut self) -> Object {
        match self {
            Object::Hash(hash) => Object::Hash(hash.share()),
            Object::List(list) => Object::List(list.clone()),
            Object::Set(set) => Object::Set(set.share()),
            Object::ZSet(zset) => Object::ZSet(zset.share()),
            Object::Stream(stream) => Object::Stream(stream.clone()),
            Object::Bloom(bloom) => Object::Bloom(bloom.clone()),
            Object::Json(json) => Object::Json(json.share()),
        }
    }

    /// The reply of `TYPE`.
    pub fn type_name(&self) -> &'static str {
        match self {
            Object::Hash(_) => "hash",
            Object::List(_) => "list",
            Object::Set(_) => "set",
            Object::ZSet(_) => "zset",
            Object::Stream(_) => "stream",
            // The names that Redis's modules use.
            Object::Bloom(_) => "MBbloom--",
            Object::Json(_) => "ReJSON-RL",
        }
    }

    /// The reply of `OBJECT ENCODING`.
    pub fn encoding(&self) -> &'static str {
        match self {
            Object::Hash(hash) => hash.encoding(),
            Object::List(list) => list.encoding(),
            Object::Set(set) => set.encoding(),
            Object::ZSet(zset) => zset.encoding(),
            Object::Stream(_) => "stream",
            Object::Bloom(_) | Object::Json(_) => "raw",
        }
    }

    /// The number of elements: fields, members, entries or items. A document counts as one.
    pub fn len(&self) -> usize {
        match self {
            Object::Hash(hash) => hash.len(),
            Object::List(list) => list.len(),
            Object::Set(set) => set.len(),
            Object::ZSet(zset) => zset.len(),
            Object::Stream(stream) => stream.len() as usize,
            Object::Bloom(bloom) => bloom.len() as usize,
            Object::Json(_) => 1,
        }
    }

    /// Whether there are no elements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the key must be deleted because its last element is gone. Empty streams stay, since they have groups and
    /// a last ID. Empty Bloom filters stay, since they have a capacity.
    pub fn should_delete_key(&self) -> bool {
        !matches!(self, Object::Stream(_) | Object::Bloom(_)) && self.is_empty()
    }

    /// The address to prefetch before a command reads the collection.
    #[inline]
    pub fn prefetch_ptr(&self) -> *const u8 {
        match self {
            Object::Hash(hash) => hash.prefetch_ptr(),
            Object::List(list) => list.prefetch_ptr(),
            Object::Set(set) => set.prefetch_ptr(),
            Object::ZSet(zset) => zset.prefetch_ptr(),
            Object::Stream(stream) => (&raw const **stream).cast(),
            Object::Bloom(bloom) => bloom.prefetch_ptr(),
            Object::Json(json) => json.prefetch_ptr(),
        }
    }

    /// Heap memory in bytes, as requested from the allocator, without `self`.
    pub fn bytes(&self) -> usize {
        match self {
            Object::Hash(hash) => hash.bytes(),
            Object::List(list) => list.bytes(),
            Object::Set(set) => set.bytes(),
            Object::ZSet(zset) => zset.bytes(),
            Object::Stream(stream) => size_of::<Stream>() + stream.bytes(),
            Object::Bloom(bloom) => bloom.bytes(),
            Object::Json(json) => json.heap_bytes(),
        }
    }

    /// Relocates one part and returns the next; see [`crate::relocation`].
    pub fn relocate(&mut self, part: usize, relocation: &mut Relocation) -> Option<usize> {
        match self {
            Object::Hash(hash) => hash.relocate(part, relocation),
            Object::List(list) => list.relocate(part, relocation),
            Object::Set(set) => set.relocate(part, relocation),
            Object::ZSet(zset) => zset.relocate(part, relocation),
            Object::Stream(stream) => relocation.boxed(stream).relocate(part, relocation),
            Object::Bloom(bloom) => bloom.relocate(part, relocation),
            Object::Json(json) => json.relocate(relocation),
        }
    }
}

#[cfg(test)]
mod tests;
