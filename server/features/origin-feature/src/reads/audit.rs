//! The entries that the audit compares with their origin. Looking at one is no read and no access.

use super::*;
use larder_origin::{EntryStamp, ValueDigest};

/// The stamp of a fresh value or negative entry that a source has loaded, and that no load is about to replace.
pub fn audited_entry(cx: &Ctx<'_>, key: Key<'_>, source: &Arc<Source>) -> Option<EntryStamp> {
    let (engine, now_ms) = (cx.engine, cx.now_ms());
    let lease = engine.key_watchers.lease_token(key.place.stripe(), cx.store.db(), key.bytes);
    let is_loading = lease.and_then(|token| engine.loads().find(token)).is_some_and(|it| it.result().is_none());
    if is_loading || !source_of(cx, key).is_some_and(|present| Arc::ptr_eq(&present, source)) {
        return None;
    }
    if let Some(entry) = cx.store.absent_entry(key) {
        return Some(EntryStamp { value: ValueDigest::of(None), expiry_ms: entry.expiry() });
    }
    let entry = cx.store.entry(key).filter(|entry| cache::fresh_until(&engine.rules, *entry, now_ms) > now_ms)?;
    // A value that a client has set lacks this tag.
    let tag = source.origin.tag()?;
    if !cx.store.tags(key).iter().any(|other| **other == *tag.as_bytes()) {
        return None;
    }
    let value = match entry.object() {
        None => Value::String(string::value_bytes(entry.value(), &mut Default::default()).to_vec()),
        Some(object) => {
            let fields = Hash::of(object)?.iter(now_ms);
            let fields = fields.map(|it| (String::from_utf8_lossy(&it.field.to_vec()).into_owned(), it.value.to_vec()));
            Value::Hash(fields.collect())
        }
    };
    Some(EntryStamp { value: ValueDigest::of(Some(&value)), expiry_ms: entry.expiry() })
}
