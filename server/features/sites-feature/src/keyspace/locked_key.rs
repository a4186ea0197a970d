//! Reads a key for another site, and changes it as that site says. Changes are recorded and announced like those of commands.

use super::SiteKeys;
use crate::records;
use crate::state::Sites;
use larder_base::cache_meta::CacheMeta;
use larder_base::digest;
use larder_base::number::Digits;
use larder_base::stamp::Version;
use larder_commands::cache::miss_rule;
use larder_engine::dump::dump_payload;
use larder_engine::keyspace_events::EventClass;
use larder_engine::replication::record_also;
use larder_engine::row::KeyOperation;
use larder_engine::session::WriteCause;
use larder_engine::value_view::{ValueBuffer, value_bytes};
use larder_engine::write::Write;
use larder_operations::recording::{self, record_version};
use larder_operations::writes::OwnWrite;
use larder_operations::{key_events, loads};
use larder_persist::rdb::file_write::{TAG_LEN_MAX, TAGS_MAX};
use larder_persist::rdb::{self, RdbLimits, RdbValue, RdbVersion};
use larder_rules::LoadLease;
use larder_sites::{KeyState, LockedKey, Metadata, Value};
use larder_store::{CacheEntry, Eviction, Key, LockedKeys, MemcachedMeta, NewValue, ValueRef, WriteTime};
use larder_types::hash::ExpiryUpdate;
use larder_types::object::Object;
use std::sync::atomic::Ordering::Relaxed;

/// Larger collections are not read under their lock.
const LOCKED_BYTES_MAX: usize = 64 << 10;

/// Nothing is added to a larger collection or taken from it, since replicas would get all of it again.
const EXTENDED_BYTES_MAX: usize = 64 << 20;

/// What sites compare about an entry.
#[inline]
pub fn state_of(entry: CacheEntry<'_>) -> KeyState {
    let version = entry.write_time().and_then(WriteTime::version).unwrap_or(Version::UNSTAMPED);
    KeyState { version, expiry_ms: entry.expiry().unwrap_or(u64::MAX) }
}

fn with_text<R>(value: ValueRef<'_>, visit: impl FnOnce(&[u8]) -> R) -> R {
    visit(value_bytes(value, &mut ValueBuffer::default()))
}

/// Whether the value of an entry is this string.
pub fn holds_string(entry: CacheEntry<'_>, text: &[u8]) -> bool {
    let value = entry.value();
    value.len() == text.len() && entry.object().is_none() && with_text(value, |held| held == text)
}

/// Equal for equal values, whatever their encoding.
pub fn digest_of(entry: CacheEntry<'_>) -> u64 {
    let pair = |one: &[u8], other: &[u8]| digest::of(one).wrapping_mul(digest::of(other).rotate_left(1) | 1);
    let sum = |digests: &mut dyn Iterator<Item = u64>| digests.fold(0, u64::wrapping_add);
    match entry.object() {
        None => with_text(entry.value(), digest::of),
        Some(Object::Hash(hash)) => sum(&mut hash.iter(0).map(|field| {
            let digest = pair(field.field.text(&mut Digits::new()), field.value.text(&mut Digits::new()));
            digest.wrapping_mul(2 * field.expiry.unwrap_or(0) + 1)
        })),
        Some(Object::Set(set)) => sum(&mut set.iter().map(|member| pair(member.text(&mut Digits::new()), b"set"))),
        // Adding zero turns -0 into 0, as some encodings do.
        Some(Object::ZSet(zset)) => {
            sum(&mut zset.iter().map(|(member, score)| pair(&member, &(score + 0.0).to_le_bytes())))
        }
        Some(Object::List(list)) => {
            list.iter().fold(0, |all: u64, element| pair(&all.to_le_bytes(), element.text(&mut Digits::new())))
        }
        Some(Object::Json(_) | Object::Bloom(_)) => digest::of(&dump_payload(entry, RdbVersion::default(), false)),
        Some(object @ Object::Stream(_)) => object.len() as u64,
    }
}

/// Adds the members of one collection to another. Returns `false` if their types do not allow that.
fn unite(base: &mut Object, more: &Object, limits: &RdbLimits) -> bool {
    match (base, more) {
        (Object::Hash(base), Object::Hash(more)) => more.iter(0).for_each(|entry| {
            let mut digits = Digits::new();
            let field = entry.field.text(&mut digits);
            base.set(field, entry.value.text(&mut Digits::new()), ExpiryUpdate::Clear, &limits.hash);
            entry.expiry.into_iter().for_each(|expiry| _ = base.set_expiry(field, Some(expiry)));
        }),
        (Object::Set(base), Object::Set(more)) => {
            more.iter().for_each(|member| _ = base.add_element(member, &limits.set))
        }
        (Object::ZSet(base), Object::ZSet(more)) => {
            more.iter().for_each(|(member, score)| _ = base.insert(&member, score, &limits.zset))
        }
        _ => return false,
    }
    true
}

/// A locked key. One that is local counts as missing, and cannot be changed.
pub struct SiteKey<'a> {
    all: &'a SiteKeys<'a>,
    keys: LockedKeys<'a>,
    db: usize,
    key: Key<'a>,
    state: Option<KeyState>,
    is_local: bool,
    size: usize,
    write: Option<OwnWrite>,
}

impl<'a> SiteKey<'a> {
    pub fn lock(all: &'a SiteKeys<'a>, db: usize, key: Key<'a>) -> SiteKey<'a> {
        let mut keys = all.engine.store.lock_one(key.place.stripe(), db, all.context);
        let entry = keys.peek(key);
        let size = entry.map_or(0, |entry| entry.object().map_or(entry.value().len(), Object::bytes));
        let state = entry.map(state_of);
        if state.is_none() {
            // A key that has just been found expired may leave a tombstone.
            keys.notify_listener();
        }
        let is_local = state.is_some_and(|state| state.version.is_local());
        SiteKey { all, keys, db, key, state: state.filter(|_| !is_local), is_local, size, write: None }
    }

    /// Prepares a change. Returns whether it is recorded.
    fn begin_change(&mut self) -> bool {
        self.write.get_or_insert_with(|| OwnWrite::begin(self.all.engine, &self.keys)).is_recorded
    }

    fn emit(&self, class: EventClass, name: &'static str) {
        key_events::emit(self.all.engine, class, name, self.db, self.key.bytes);
    }

    fn has_room_for(&self, bytes: usize) -> bool {
        let store = &self.all.engine.store;
        let limit =
            self.all.engine.rules.with_rule(self.key.bytes, |rule| rule.policy.memory_max).filter(|max| *max > 0);
        // Under a policy that finds nothing to evict, the excess would grow without end.
        let excess_max = if self.all.context.eviction == Eviction::NoEviction { 0 } else { store.memory_max() / 16 };
        let is_full =
            store.is_over() && !store.awaits_compression() && store.used_bytes() >= store.memory_max() + excess_max;
        if is_full && bytes > self.size {
            Sites::of(self.all.engine).has_lacked_room.store(true, Relaxed);
            return false;
        }
        bytes <= store.value_bytes_max() && limit.is_none_or(|limit| bytes as u64 <= limit)
    }

    /// Gives a value with a TTL what its rule keeps beside it: the stale time, or the flag of a negative entry.
    fn apply_rule(&mut self, state: KeyState, text: Option<&[u8]>) {
        let meta = self.all.engine.rules.with_rule(self.key.bytes, |rule| {
            match text.is_some_and(|text| rule.policy.is_marker(text)) {
                true => CacheMeta::negative(),
                false => {
                    CacheMeta::new(rule.policy.grace_ms(state.expiry_ms.saturating_sub(self.all.context.now_ms)), 0)
                }
            }
        });
        if let Some(meta) = meta.filter(|meta| *meta != CacheMeta::default() && expiry_of(state).is_some()) {
            self.keys.set_cache_meta(self.key, meta);
        }
    }

    fn store_string(&mut self, state: KeyState, text: &[u8]) {
        let name = self.key.bytes;
        if self.begin_change() {
            match expiry_of(state) {
                Some(at_ms) => record_also(&[b"SET", name, text, b"PXAT", Digits::new().format(at_ms).as_bytes()]),
                None => record_also(&[b"SET", name, text]),
            }
        }
        self.keys.set(self.key, NewValue::SetAt(text, WriteTime::of(state.version)), expiry_of(state));
        self.apply_rule(state, Some(text));
        self.emit(EventClass::String, "set");
    }

    fn store_object(&mut self, state: KeyState, object: Object, payload: &[u8]) {
        if self.begin_change() {
            let mut portable = Vec::new();
            rdb::dump_object(&mut portable, &object, RdbVersion::Portable, false);
            let expiry = expiry_of(state).unwrap_or(0).to_string();
            let restore = |payload| [b"RESTORE", self.key.bytes, expiry.as_bytes(), payload, b"REPLACE", b"ABSTTL"];
            record_also(&restore(&portable));
            // The form that every replica reads lacks the expiries of fields.
            if matches!(&object, Object::Hash(hash) if hash.iter(0).any(|field| field.expiry.is_some())) {
                recording::record_also_for_larder(self.all.engine, self.key, &restore(payload));
            }
        }
        self.keys.put_object(self.key, object, expiry_of(state));
        self.keys.set_write_time(self.key, WriteTime::of(state.version));
        self.emit(EventClass::Generic, "restore");
    }

    fn store_labels(&mut self, value: &Value<'_>) {
        let SiteKey { key, all: &SiteKeys { engine, .. }, .. } = *self;
        if !value.tags.is_empty() {
            self.keys.tag(key, value.tags.iter().copied());
            recording::record_also_for_larder(
                engine,
                key,
                &[&[&b"CACHE.TAG"[..], key.bytes], &value.tags[..]].concat(),
            );
        }
        if value.flags != 0 {
            self.keys.set_memcached_meta(key, MemcachedMeta { flags: value.flags, cas: 0 });
            recording::record_also_for_larder(
                engine,
                key,
                &[b"MEMCACHED.FLAGS", key.bytes, value.flags.to_string().as_bytes()],
            );
        }
    }
}

fn expiry_of(state: KeyState) -> Option<u64> {
    (state.expiry_ms != u64::MAX).then_some(state.expiry_ms)
}

fn payload_of(object: &Object) -> Vec<u8> {
    let mut payload = Vec::new();
    rdb::dump_object(&mut payload, object, RdbVersion::V11, false);
    payload
}

impl SiteKey<'_> {
    /// A copy that can be changed, unless the key has no collection or too large a one.
    fn copy_of_collection(&self) -> Option<Object> {
        if self.size > EXTENDED_BYTES_MAX {
            return None;
        }
        self.keys.entry(self.key)?.object().cloned()
    }
}

impl LockedKey for SiteKey<'_> {
    fn slot(&self) -> u16 {
        self.key.place.slot
    }

    fn state(&self) -> Option<KeyState> {
        self.state
    }

    fn size(&self) -> usize {
        self.size
    }

    fn load_ms_max(&self) -> u64 {
        let of_rule = self.all.engine.rules.with_rule(self.key.bytes, |rule| {
            if rule.policy.lease && rule.policy.shorten_doubtful { miss_rule(rule).load_ms_max } else { 0 }
        });
        of_rule.unwrap_or(0)
    }

    fn digest(&self) -> u64 {
        self.keys.entry(self.key).map_or(0, digest_of)
    }

    fn with_labels<R>(&self, visit: impl FnOnce(&Value<'_>) -> R) -> R {
        let labels = self.keys.labels_of_existing(self.key);
        let is_string = self.keys.entry(self.key).is_some_and(|entry| entry.object().is_none());
        visit(&Value {
            is_string,
            flags: labels.flags,
            tags: labels.tags.iter().map(|tag| &tag[..]).collect(),
            bytes: &[],
        })
    }

    fn read(mut self, visit: impl FnOnce(Value<'_>)) {
        let Some(entry) = self.keys.entry(self.key) else { return };
        let labels = self.keys.labels_of_existing(self.key);
        let tags = labels.tags.iter().map(|tag| &tag[..]).collect();
        let is_string = entry.object().is_none();
        let visit = |bytes: &[u8]| visit(Value { is_string, flags: labels.flags, tags, bytes });
        match entry.object() {
            None => with_text(entry.value(), visit),
            Some(object) if self.size <= LOCKED_BYTES_MAX => visit(&payload_of(object)),
            Some(_) => {
                let Some(object) = self.keys.share_object(self.key) else { return };
                drop(self);
                visit(&payload_of(&object));
            }
        }
    }

    fn is_nearly_full(&self) -> bool {
        self.keys.is_nearly_full(self.key)
    }

    fn store(&mut self, state: KeyState, value: &Value<'_>) -> bool {
        let engine = self.all.engine;
        if self.is_local
            || value.tags.len() > TAGS_MAX
            || value.tags.iter().any(|tag| tag.is_empty() || tag.len() > TAG_LEN_MAX)
        {
            return false;
        }
        match (!value.is_string).then(|| rdb::restore(value.bytes, &engine.limits.of_loaded())) {
            None if self.has_room_for(value.bytes.len()) => self.store_string(state, value.bytes),
            Some(Ok(RdbValue::Object(object))) if self.has_room_for(object.bytes()) => {
                self.store_object(state, object, value.bytes)
            }
            _ => return false,
        }
        self.store_labels(value);
        record_version(engine, self.key, state.version);
        self.state = Some(state);
        true
    }

    fn extend(&mut self, state: KeyState, value: &Value<'_>, is_earlier: bool) -> bool {
        let limits = self.all.engine.limits.of_loaded();
        let more = (!value.is_string).then(|| rdb::restore(value.bytes, &limits));
        let Some(Ok(RdbValue::Object(mut more))) = more else { return false };
        let Some(mut united) = self.copy_of_collection() else { return false };
        if is_earlier {
            std::mem::swap(&mut united, &mut more);
        }
        let own_tags = self.keys.tags(self.key);
        let mut tags = Vec::from_iter(own_tags.iter().map(|tag| &tag[..]).filter(|tag| !value.tags.contains(tag)));
        tags.extend(&value.tags);
        unite(&mut united, &more, &limits) && self.store(state, &Value { tags, bytes: &payload_of(&united), ..*value })
    }

    fn remove_members(&mut self, state: KeyState, members: &[&[u8]]) -> bool {
        let Some(mut rest) = self.copy_of_collection() else { return false };
        let len = rest.len();
        for member in members {
            match &mut rest {
                Object::Hash(hash) => _ = hash.remove(member),
                Object::Set(set) => _ = set.remove(member),
                Object::ZSet(zset) => _ = zset.remove(member),
                _ => return false,
            }
        }
        if rest.len() == len {
            return false;
        }
        if rest.is_empty() {
            self.remove();
            return true;
        }
        let tags = self.keys.tags(self.key);
        let tags = tags.iter().map(|tag| &tag[..]).collect();
        self.store(state, &Value { tags, bytes: &payload_of(&rest), ..Value::default() })
    }

    fn set_state(&mut self, state: KeyState) {
        let key = self.key;
        if self.begin_change() {
            match expiry_of(state) {
                Some(at_ms) => record_also(&[b"PEXPIREAT", key.bytes, Digits::new().format(at_ms).as_bytes()]),
                None => record_also(&[b"PERSIST", key.bytes]),
            }
        }
        if self.state.replace(state).is_none_or(|old| old.version != state.version) {
            self.keys.set_write_time(key, WriteTime::of(state.version));
            record_version(self.all.engine, key, state.version);
        }
        // The key is in use in the other site, so eviction should spare it here.
        let is_string = self.keys.access(key).is_some_and(|entry| entry.object().is_none());
        self.keys.set_expiry(key, expiry_of(state));
        if is_string {
            self.apply_rule(state, None);
        }
        self.emit(EventClass::Generic, if expiry_of(state).is_some() { "expire" } else { "persist" });
    }

    fn remove(&mut self) {
        if self.is_local {
            return;
        }
        let is_recorded = self.begin_change();
        self.state = None;
        if self.keys.remove(self.key) {
            self.emit(EventClass::Generic, "del");
            if is_recorded {
                record_also(&[b"DEL", self.key.bytes]);
            }
        }
    }

    fn withdraw(&mut self) {
        let engine = self.all.engine;
        let db = self.keys.db();
        let key = self.key;
        self.keys.notify_listener();
        let earlier_purge_ms = engine.key_watchers.with_lease(key.place.stripe(), db, key.bytes, LoadLease::take_purge);
        self.remove();
        self.keys.notify_listener();
        engine.key_watchers.with_lease(key.place.stripe(), db, key.bytes, |lease| {
            lease.take_purge();
            lease.end(earlier_purge_ms.flatten())
        });
    }

    fn outdate_loads(&mut self) {
        if !self.is_local {
            loads::outdate_key(self.all.engine, self.keys.db(), self.key);
        }
    }

    fn make_stale(&mut self, stale_ms: u64) {
        if self.is_local {
            return;
        }
        let is_recorded = self.begin_change();
        self.state = None;
        self.keys.make_stale(self.key, stale_ms);
        if self.keys.stale_entry(self.key).is_none() {
            self.keys.remove(self.key);
            if is_recorded {
                record_also(&[b"DEL", self.key.bytes]);
            }
        }
    }

    fn record(&mut self, metadata: Option<Metadata<'_>>) {
        if let Some(metadata) = metadata {
            self.begin_change();
            records::with_command(self.all.engine, &metadata, record_also);
        }
    }
}

impl Drop for SiteKey<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(own) = self.write.take() {
            let operation = if self.state.is_some() { KeyOperation::Write } else { KeyOperation::Delete };
            let write = Write { db: self.db, key: self.key, operation, cause: WriteCause::Site, before: None };
            own.commit(self.all.engine, &mut self.keys, write);
        }
    }
}
