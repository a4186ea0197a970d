//! Client tracking: invalidation messages for clients that cache what they read.
//!
//! The keys that such a client reads are registered in `key_watchers`, under the lock of the read. The next change to a
//! key sends the message and removes the entry. Broadcasting mode registers nothing. As in Redis, messages do not name
//! a database.

#[cfg(test)]
mod tests;

use larder_base::number::push_integer;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::key_watchers::UntrackedKey;
use larder_store::{Key, LockedKeys};
use std::cell::RefCell;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The channel for invalidation messages that are redirected to a RESP2 connection.
const CHANNEL: &[u8] = b"__redis__:invalidate";

/// The start of an invalidation message in RESP3, without its first byte. The keys follow.
pub(super) const INVALIDATE: &[u8] = b"2\r\n$10\r\ninvalidate\r\n";

/// The maximum number of keys to drop in a tick.
const TRIMMED_MAX: usize = 1024;

thread_local! {
    /// The client whose blocked command this thread runs, and the messages that follow the reply.
    static SERVED: RefCell<Option<(u64, Vec<u8>)>> = const { RefCell::new(None) };
}

/// Runs the blocked command of a client that belongs to another worker. Returns the invalidation messages that the
/// client gets for its own changes. They have to follow the reply.
pub fn run_for_blocked<R>(client: u64, run: impl FnOnce() -> R) -> (R, Vec<u8>) {
    SERVED.set(Some((client, Vec::new())));
    let result = run();
    (result, SERVED.take().map(|(_, messages)| messages).unwrap_or_default())
}

/// Tracks a key that a client is about to read. The caller has locked it, and reads it under the same lock, so that
/// no change is missed.
pub fn track_read(engine: &Engine, keys: &mut LockedKeys<'_>, key: Key<'_>, client: &Client) {
    keys.report_changes(key);
    let is_there = |id| engine.clients.get(id).is_some_and(|client| client.tracked.is_on());
    let (stripe, keys_max) = (key.place.stripe(), engine.limits.tracked_keys_max());
    let untracked = engine.key_watchers.track_read(stripe, key.bytes, client.id, keys_max, is_there);
    untracked.iter().for_each(|untracked| invalidate_untracked(engine, untracked));
}

/// Sends the invalidation of a key to a client that has read it. `by` is the client that changed it.
pub fn invalidate_read(engine: &Engine, id: u64, key: &[u8], by: u64) {
    let Some(client) = engine.clients.get(id) else { return };
    // The client may have switched to broadcasting mode since.
    let is_concerned = client.tracked.is_on() && !client.tracked.is_broadcast();
    if is_concerned && !(client.tracked.is_no_loop() && by == id) {
        send_keys(engine, &client, Some(&encode_keys(&[key])));
    }
}

/// Sends the invalidation of some keys to a connection with tracking, or of all keys if `keys` is `None`.
pub fn send_keys(engine: &Engine, client: &Arc<Client>, keys: Option<&[u8]>) {
    let redirect = client.tracked.redirect();
    if redirect == 0 {
        return send_change(engine, client, keys, false);
    }
    match engine.clients.get(redirect).filter(|target| !target.is_killed()) {
        Some(target) => send_change(engine, &target, keys, true),
        None => send_redirect_broken(engine, client, redirect),
    }
}

/// Sends invalidation messages for a key that is no longer tracked.
pub fn invalidate_untracked(engine: &Engine, (key, readers): &UntrackedKey) {
    readers.iter().for_each(|reader| invalidate_read(engine, *reader, key, 0));
}

/// Drops keys beyond `tracking-table-max-keys`, which may have been lowered.
pub fn trim(engine: &Engine) {
    let untracked = engine.key_watchers.trim_tracked(engine.limits.tracked_keys_max(), TRIMMED_MAX);
    untracked.iter().for_each(|untracked| invalidate_untracked(engine, untracked));
}

fn send_change(engine: &Engine, to: &Arc<Client>, keys: Option<&[u8]>, is_redirected: bool) {
    if to.is_forwarder.load(Relaxed) {
        // Another node tells pushes from replies in either protocol, and passes the message on in the form for its client.
        let message = [b">", INVALIDATE, keys.unwrap_or(b"_\r\n")].concat();
        return engine.enforce_output_limit(engine.tuning.pubsub_output().hard, to, to.send(&message));
    }
    let is_resp3 = to.protocol.load(Relaxed) == 3;
    let mut message = Vec::with_capacity(64 + keys.map_or(0, <[u8]>::len));
    if is_resp3 {
        message.extend_from_slice(INVALIDATE);
    } else if is_redirected && to.subscribed.is_any() {
        message.extend_from_slice(b"3\r\n$7\r\nmessage\r\n");
        push_bulk(&mut message, CHANNEL);
    } else {
        // In RESP2 the client could not tell the message from a reply.
        return;
    }
    message.extend_from_slice(keys.unwrap_or(if is_resp3 { b"_\r\n" } else { b"$-1\r\n" }));
    let is_own = SERVED.with_borrow_mut(|served| match served {
        Some((id, messages)) if *id == to.id => {
            messages.push(if is_resp3 { b'>' } else { b'*' });
            messages.extend_from_slice(&message);
            true
        }
        _ => false,
    });
    if !is_own {
        engine.enforce_output_limit(engine.tuning.pubsub_output().hard, to, to.push(&message));
    }
}

/// Notifies a connection that the target of its redirected messages is gone.
fn send_redirect_broken(engine: &Engine, client: &Arc<Client>, redirect: u64) {
    client.tracked.mark_broken();
    if client.protocol.load(Relaxed) == 3 {
        let mut message = b"2\r\n$21\r\ntracking-redir-broken\r\n:".to_vec();
        push_integer(&mut message, redirect);
        message.extend_from_slice(b"\r\n");
        engine.enforce_output_limit(engine.tuning.pubsub_output().hard, client, client.push(&message));
    }
}

/// Invalidates all keys for every connection with tracking, and stops tracking them. As in Redis, the client that
/// flushed the data gets the message as well.
pub fn invalidate_all(engine: &Engine) {
    let all = engine.clients.all();
    for client in all.iter().filter(|client| client.tracked.is_on()) {
        send_keys(engine, client, None);
    }
    engine.key_watchers.clear_tracked();
}

/// Ends a connection's tracking. The caller holds no stripe.
pub fn stop(engine: &Engine, client: &Client) {
    if client.tracked.is_on() {
        let was_broadcast = client.tracked.is_broadcast();
        client.tracked.turn_off();
        engine.relays.end_tracking(client);
        if was_broadcast {
            engine.tracking_prefixes.remove(client.id);
            engine.refresh_change_notes();
        }
    }
}

/// Encodes an array of keys.
pub(super) fn encode_keys(keys: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::with_capacity(16 + keys.iter().map(|key| key.len() + 16).sum::<usize>());
    out.push(b'*');
    push_integer(&mut out, keys.len());
    out.extend_from_slice(b"\r\n");
    keys.iter().for_each(|key| push_bulk(&mut out, key));
    out
}

fn push_bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    out.push(b'$');
    push_integer(out, bytes.len());
    out.extend_from_slice(b"\r\n");
    out.extend_from_slice(bytes);
    out.extend_from_slice(b"\r\n");
}
