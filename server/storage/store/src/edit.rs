//! Access of command handlers to collections: read in place, or opened for editing.

use super::arena::BlockRef;
use super::hash::KeyPlace;
use super::key_changes::ChangeKind;
use super::locked_keys::LockedKeys;
use super::record::{self, NewValue, ValueRef, WriteTime};
use super::stripe::{CacheEntry, Key, Stripe};
use super::table::TablePosition;
use larder_types::bloom::HashScheme;
use larder_types::object::{CollectionType, Object};
use larder_types::shared_vec::SharedBox;
use larder_types::stream::ConsumerGroup;
use std::ops::{Deref, DerefMut, Range};
use std::ptr::NonNull;

/// The key holds a value of another type than the command expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongType;

/// Lists the byte ranges that an edit of a string may change. It is only called if a snapshot needs the old bytes.
pub type TouchedRanges<'a> = &'a dyn Fn(&mut dyn FnMut(Range<usize>));

impl<'a> CacheEntry<'a> {
    /// The collection, if the entry holds one of type `K`.
    ///
    /// # Errors
    ///
    /// If it holds another type.
    pub fn collection<K: CollectionType>(self) -> Result<&'a K, WrongType> {
        self.object().and_then(K::of).ok_or(WrongType)
    }

    /// The collection, or `None` for a string.
    pub fn object(self) -> Option<&'a Object> {
        if let ValueRef::Object(object) = self.value() { Some(object) } else { None }
    }
}

impl LockedKeys<'_> {
    /// The collection of a key, for reading. Counts a hit or a miss, and an access.
    ///
    /// # Errors
    ///
    /// If the key holds another type.
    #[inline]
    pub fn read<K: CollectionType>(&mut self, key: Key<'_>) -> Result<Option<&K>, WrongType> {
        self.get_as(key, false).map(CacheEntry::collection).transpose()
    }

    /// Like [`LockedKeys::read`], without counting anything. As it takes `&self`, several collections can be read
    /// together.
    ///
    /// # Errors
    ///
    /// If the key holds another type.
    pub fn peek_collection<K: CollectionType>(&self, key: Key<'_>) -> Result<Option<&K>, WrongType> {
        self.entry(key).map(CacheEntry::collection).transpose()
    }

    /// The collection of a key, for editing; `None` if the key does not exist.
    ///
    /// # Errors
    ///
    /// If the key holds another type.
    pub fn open<K: CollectionType>(&mut self, key: Key<'_>) -> Result<Option<Edit<'_, K>>, WrongType> {
        Ok(self.reach(key)?.map(|(structure, opened)| Edit { keys: self, structure, opened, is_changed: false }))
    }

    /// A copy of a key's collection for another thread; see [`Object::share`]. Counts nothing and changes nothing.
    /// `None` if the key does not exist or is a string.
    pub fn share_object(&mut self, key: Key<'_>) -> Option<Object> {
        let at = self.entry(key).filter(|entry| entry.object().is_some())?.address();
        // SAFETY: the stripe is held mutably, and nothing else reaches the collection now.
        Some(unsafe { record::object(at).as_mut() }.share())
    }

    /// The collection of a key and its position.
    fn reach<K: CollectionType>(&mut self, key: Key<'_>) -> Result<Option<(NonNull<K>, OpenedCollection)>, WrongType> {
        let (db, context) = (self.db, self.context);
        let stripe = self.held.stripe_mut(key.place.stripe());
        stripe.open(db, key, context).map(|position| Self::collection_at(stripe, key.place, position)).transpose()
    }

    #[inline]
    fn collection_at<K: CollectionType>(
        stripe: &mut Stripe,
        place: KeyPlace,
        (at, found): (TablePosition, BlockRef),
    ) -> Result<(NonNull<K>, OpenedCollection), WrongType> {
        let block = stripe.arena.at(found);
        if record::header(block).kind() != super::header::BlockKind::Object {
            return Err(WrongType);
        }
        let bytes = record::heap_bytes(block);
        let mut object = record::object(block);
        // SAFETY: the stripe is held mutably for as long as the edit lives, and the collection does not move.
        let structure = NonNull::from(K::of_mut(unsafe { object.as_mut() }).ok_or(WrongType)?);
        let next_field_expiry = stripe.next_field_expiry(found);
        Ok((structure, OpenedCollection { place, at, found, bytes, next_field_expiry, is_new: false }))
    }

    /// The collection of a key, for editing. A missing key gets an empty one, and is deleted again if it is still empty
    /// in the end.
    ///
    /// # Errors
    ///
    /// If the key holds another type.
    pub fn open_or_new<K: CollectionType>(&mut self, key: Key<'_>) -> Result<Edit<'_, K>, WrongType> {
        if let Some((structure, opened)) = self.reach(key)? {
            return Ok(Edit { keys: self, structure, opened, is_changed: false });
        }
        let placed = NewValue::Object(Box::new(K::empty().into_object())).place();
        self.prepare_write(key, &placed, None);
        let stripe = self.held.stripe_mut(key.place.stripe());
        let (position, is_new) = stripe.create(self.db, key, placed, self.context);
        let (structure, opened) = Self::collection_at(stripe, key.place, position)?;
        Ok(Edit { keys: self, structure, opened: OpenedCollection { is_new, ..opened }, is_changed: false })
    }

    /// Sets a key to a collection and replaces whatever it held. An empty collection deletes the key.
    pub fn put_object(&mut self, key: Key<'_>, object: Object, expiry: Option<u64>) {
        if object.should_delete_key() {
            self.remove(key);
        } else {
            self.set_object(key, Box::new(object), expiry);
        }
    }

    /// Sets a key to a collection that is not empty.
    pub(super) fn set_object(&mut self, key: Key<'_>, object: Box<Object>, expiry: Option<u64>) {
        // Only filters of guards have this hash scheme, so those from files and other nodes are recognized, too.
        let is_of_guard = matches!(&*object, Object::Bloom(bloom) if bloom.hash_scheme() == HashScheme::Independent);
        self.set(key, NewValue::Object(object), expiry);
        if is_of_guard && expiry.is_none() {
            self.hide_guard_filter(key);
        }
    }

    /// Hides a filter of a guard from clients that list keys.
    fn hide_guard_filter(&mut self, key: Key<'_>) {
        // Records that never expire have room for the mark if they have a write time.
        self.set_write_time(key, WriteTime::at(self.context.now_ms));
        let db = self.db;
        self.held.stripe_mut(key.place.stripe()).hide_guard_filter(db, key);
    }
}

impl LockedKeys<'_> {
    /// Makes a filter of a guard an ordinary key.
    pub fn show_guard_filter(&mut self, key: Key<'_>) {
        let db = self.db;
        self.held.stripe_mut(key.place.stripe()).show_guard_filter(db, key);
    }

    /// Reports a missing key as removed, because what listeners know of it may be outdated.
    pub fn report_missing_as_removed(&mut self, key: Key<'_>) {
        let db = self.db;
        self.held.stripe_mut(key.place.stripe()).changed(db, key, ChangeKind::Removed);
    }

    /// Frees a consumer group that was removed from the stream of a key, and reports that. The reaper frees large
    /// groups.
    pub fn discard_group(&mut self, key: Key<'_>, group: SharedBox<ConsumerGroup>) {
        self.wrote = true;
        let db = self.db;
        let stripe = self.held.stripe_mut(key.place.stripe());
        stripe.discard_group(group);
        stripe.changed(db, key, ChangeKind::GroupDestroyed);
    }
}

/// The position of an opened collection, and its state before the edit.
#[derive(Clone, Copy)]
pub(super) struct OpenedCollection {
    pub(super) place: KeyPlace,
    /// Whether the record is not queued for eviction yet.
    pub(super) is_new: bool,
    pub(super) at: TablePosition,
    pub(super) found: BlockRef,
    pub(super) bytes: usize,
    /// When the next field of the hash expires.
    pub(super) next_field_expiry: Option<u64>,
}

/// A collection that is open for editing. On drop, the new size is counted and an empty collection is deleted with its
/// key.
///
/// Mutable access counts as a change, which is reported and aborts transactions that watch the key. A command that
/// changed nothing calls [`Edit::unchanged`].
pub struct Edit<'k, K: CollectionType> {
    keys: &'k mut dyn FinishEdit,
    structure: NonNull<K>,
    opened: OpenedCollection,
    is_changed: bool,
}

/// Completes an [`Edit`]. A trait object keeps the lifetime of the keys out of its type.
trait FinishEdit {
    fn close(&mut self, opened: OpenedCollection, is_changed: bool);
}

impl FinishEdit for LockedKeys<'_> {
    fn close(&mut self, opened: OpenedCollection, is_changed: bool) {
        self.wrote = true;
        let (db, context) = (self.db, self.context);
        self.held.stripe_mut(opened.place.stripe()).close(db, opened, is_changed, context);
    }
}

impl<K: CollectionType> Edit<'_, K> {
    /// Declares that the edit changed nothing.
    pub fn unchanged(&mut self) {
        self.is_changed = false;
    }
}

impl<K: CollectionType> Deref for Edit<'_, K> {
    type Target = K;

    fn deref(&self) -> &K {
        // SAFETY: the stripe is held mutably through `keys`, and nothing else reaches the collection meanwhile.
        unsafe { self.structure.as_ref() }
    }
}

impl<K: CollectionType> DerefMut for Edit<'_, K> {
    fn deref_mut(&mut self) -> &mut K {
        self.is_changed = true;
        // SAFETY: as for `deref`.
        unsafe { self.structure.as_mut() }
    }
}

impl<K: CollectionType> Drop for Edit<'_, K> {
    fn drop(&mut self) {
        self.keys.close(self.opened, self.is_changed);
    }
}
