//! Broadcasting mode: clients are notified of all changes to keys with their prefixes.
//!
//! As in Redis, a client gets one message for each prefix with all keys that a command has changed, in alphabetical
//! order. So workers collect the changes of a command. Other threads announce each change at once.

use crate::tracking::{self, encode_keys};
use larder_engine::access_args::KeyPermissions;
use larder_engine::{Engine, key_watchers};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

/// The most changes to collect. A message can have fewer keys than a command that changes more.
const CHANGES_MAX: usize = 1024;

/// A changed key, its database, and the client that has changed it.
type ChangedKey = (Box<[u8]>, usize, u64);

thread_local! {
    /// The changes that this thread has to announce. `None` if it does not collect them.
    static CHANGES: RefCell<Option<Vec<ChangedKey>>> = const { RefCell::new(None) };
}

/// Makes the current thread collect changes. It has to call [`send_collected`] while
/// [`key_watchers::has_ready_keys`] returns true.
pub fn collect_on_this_thread() {
    CHANGES.set(Some(Vec::new()));
}

/// The keys of sorted changes, each once.
fn unique_keys<'a>(changes: impl Iterator<Item = &'a ChangedKey>) -> Vec<&'a [u8]> {
    let mut keys: Vec<&[u8]> = changes.map(|(key, ..)| &**key).collect();
    keys.dedup();
    keys
}

/// Announces a changed key to connections in broadcasting mode, at once or after the command.
pub fn invalidate(engine: &Engine, db: usize, key: &[u8], by: u64) {
    if !engine.tracking_prefixes.matches(key) {
        return;
    }
    let is_full = CHANGES.with_borrow_mut(|changes| {
        let Some(changes) = changes else { return None };
        changes.push((key.into(), db, by));
        key_watchers::request_follow_up();
        Some(changes.len() >= CHANGES_MAX)
    });
    match is_full {
        None => announce(engine, vec![(key.into(), db, by)]),
        Some(true) => send_collected(engine),
        Some(false) => {}
    }
}

/// Announces the changes that this thread has collected.
pub fn send_collected(engine: &Engine) {
    let changes = CHANGES.with_borrow_mut(|changes| changes.as_mut().map(std::mem::take)).unwrap_or_default();
    if !changes.is_empty() {
        announce(engine, changes);
    }
}

fn announce(engine: &Engine, mut changes: Vec<ChangedKey>) {
    changes.sort_unstable();
    changes.dedup();
    let prefixes = engine.tracking_prefixes.all();
    let mut messages: BTreeMap<&[u8], Vec<u8>> = BTreeMap::new();
    for (prefix, id) in prefixes.iter() {
        let Some(client) = engine.clients.get(*id).filter(|client| client.tracked.is_on()) else { continue };
        if engine.store.is_replica() && client.tracked.relay() != 0 && !client.reads_replica.load(Relaxed) {
            // The primary relays these changes itself.
            continue;
        }
        let start = changes.partition_point(|(key, ..)| **key < **prefix);
        let matching = &changes[start..];
        let matching = &matching[..matching.partition_point(|(key, ..)| key.starts_with(prefix))];
        if matching.is_empty() {
            continue;
        }
        // A user learns only the names of keys that it may read.
        let user = engine.users.get(&client.names().user);
        let Some(user) = user.filter(|user| user.selectors.iter().any(|selector| selector.covers_any_read())) else {
            // It listens for the connections of other users. They must drop all that they have cached.
            tracking::send_keys(engine, &client, None);
            continue;
        };
        let is_told = |(key, db, by): &&ChangedKey| {
            !(client.tracked.is_no_loop() && by == id)
                && user.selectors.iter().any(|it| it.permits_database(*db) && it.covers_key(key, KeyPermissions::READ))
        };
        if !matching.iter().all(|change| is_told(&change)) {
            let keys = unique_keys(matching.iter().filter(is_told));
            if !keys.is_empty() {
                tracking::send_keys(engine, &client, Some(&encode_keys(&keys)));
            }
        } else {
            let keys = messages.entry(prefix).or_insert_with(|| encode_keys(&unique_keys(matching.iter())));
            tracking::send_keys(engine, &client, Some(keys));
        }
    }
}
