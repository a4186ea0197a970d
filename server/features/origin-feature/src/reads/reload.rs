//! Replaces a value that is known to be outdated. It is served during the load, and is not fresh after one that fails.

use super::*;
use larder_operations::key_events::EmitEvents;

/// Begins a load. Returns its token, or `None` if the origin cannot have the key.
pub(super) fn start(cx: &mut Ctx<'_>, key: Key<'_>, source: &Arc<Source>) -> Result<Option<u64>, LoadError> {
    // This reaches replicas and files, which would keep the value if the node died during the load.
    let until_ms = cx.now_ms() + source.origin.timeout().as_millis() as u64 + TIMEOUT_MARGIN_MS;
    expire_by(cx, key, until_ms);
    let token = with_requests(cx, |cx, requests| {
        let load = lookup::start(cx, key, source, requests)?;
        // Once the thread of the origins has the request, it may end the load at any time, and must know it as a reload.
        Ok(load.inspect(|load| load.is_reload.store(true, Relaxed)).map(|load| load.token))
    });
    if !matches!(token, Ok(Some(_))) {
        make_stale(cx, key);
    }
    token
}

/// Begins a load if the key has a value, and otherwise gives it up. Returns the token of the load.
pub fn reload_if_cached(cx: &mut Ctx<'_>, key: Key<'_>) -> Option<u64> {
    let token = match source_of(cx, key) {
        Some(source) if cx.store.peek(key).is_some() => start(cx, key, &source).ok().flatten(),
        _ => None,
    };
    if token.is_none() {
        give_up_reload(cx, key);
    }
    token
}

/// Ends a value that a change has outdated, and that no load replaces. With `capture`, a `CACHE.SYNC` vouches for the change
/// from now on, so the value must not be served stale either.
pub fn give_up_reload(cx: &mut Ctx<'_>, key: Key<'_>) {
    if source_of(cx, key).is_some_and(|source| source.origin.capture().is_some()) {
        if cx.store.remove(key) {
            cx.event(EventClass::Generic, "del", key.bytes);
        }
        // The replicas may have a stale value, too.
        cx.replicate(&[b"DEL", key.bytes]);
    } else {
        make_stale(cx, key);
    }
}

/// Prepares a later [`reload_if_cached`]: a load that is under way is neither stored nor joined. Returns whether the key has
/// a value and an origin.
pub fn prepare_reload(cx: &mut Ctx<'_>, key: Key<'_>) -> bool {
    let is_cached = source_of(cx, key).is_some() && cx.store.peek(key).is_some();
    if is_cached {
        larder_operations::loads::outdate_key(cx.engine, cx.store.db(), key);
    }
    is_cached
}

/// Ends the freshness of a value or a negative entry. The key's rule says for how long the value is still served.
pub fn make_stale(cx: &mut Ctx<'_>, key: Key<'_>) {
    if cx.store.is_absent(key) {
        cx.store.remove(key);
    }
    let now_ms = cx.now_ms();
    expire_by(cx, key, now_ms);
}

/// Shortens the TTL of a key, unless it ends by this Unix time in milliseconds anyway.
fn expire_by(cx: &mut Ctx<'_>, key: Key<'_>, until_ms: u64) {
    let entry = cx.store.entry(key).filter(|entry| entry.expiry().is_none_or(|expiry| expiry > until_ms));
    if let Some(meta) = entry.map(CacheEntry::cache_meta) {
        cx.store.set_expiry(key, Some(until_ms));
        // A new expiry clears the time for which the value may be served stale.
        cx.store.set_cache_meta(key, meta);
        cx.replicate_expiry(key, until_ms);
    }
}
