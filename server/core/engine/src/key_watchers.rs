//! Clients that watch keys or wait for them: transactions, client-side caches, blocking commands and leases.
//!
//! Each stripe of the store has its own `StripeWatchers`. Clients are added under the stripe's lock, and may be
//! removed without it. While there are any, the stripe records its changes ([`larder_store::KeyChange`]) and reports
//! them to its listener (`operations::key_changes`) under its lock. So no change after a client's registration is missed.
//!
//! Each thread collects the keys that its commands have made ready for blocked commands. After the current command,
//! dispatch serves them (`blocking`).

mod leases;
mod pool_waits;

use super::blocking::{BlockedCommand, BlockedOn};
use super::clients::Client;
use larder_base::cache_line::OwnLine;
use larder_base::hash::ProcessHasher;
use larder_base::while_blocked;
use larder_rules::LoadLease;
use larder_rules::load_times::LoadTimes;
use larder_store::{ChangeKind, Store};
use parking_lot::Mutex;
pub use pool_waits::{PoolWaits, WaitCycle};
use std::cell::{Cell, RefCell};
use std::collections::hash_map::{Entry, HashMap};
use std::collections::{BTreeMap, HashSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

/// A key with the physical number of its database, which `SWAPDB` does not change.
type PhysicalKey = (usize, Box<[u8]>);

/// A key that is no longer tracked, and the clients that have read it.
pub type UntrackedKey = (Box<[u8]>, Readers);

/// The clients that watch or wait for keys, for all stripes.
pub struct KeyWatchers {
    parts: Box<[OwnLine<Mutex<StripeWatchers>>]>,
    /// The number of blocking commands so far. It defines the order in which they are served.
    arrivals: AtomicU64,
    /// The number of tracked keys, and the number of pairs of a tracked key and a client.
    tracked_keys: AtomicUsize,
    tracked_items: AtomicUsize,
    /// The fields of [`WatchedKeyCounts`]. They change under the lock of the key's part.
    watched_keys: AtomicUsize,
    blocking_keys: AtomicUsize,
    blocking_group_keys: AtomicUsize,
    /// Stripes with leases that have ended or may time out, and stripes that could not be checked when a client left.
    ended: AtomicStripeSet,
    /// Whether there ever was a lease.
    has_leases: AtomicBool,
    /// When ended leases were last removed, in `Clock::steady_ms`. It dates purges without a reading of the clock.
    swept_ms: AtomicU64,
    pub load_times: LoadTimes,
    pub pool_waits: PoolWaits,
}

/// The numbers of keys that clients watch or wait for.
#[derive(Clone, Copy, Debug, Default)]
pub struct WatchedKeyCounts {
    /// Keys that transactions watch.
    pub watched: usize,
    /// Keys that commands wait for.
    pub blocking: usize,
    /// Those of `blocking` with waiters that need a reply when the key is deleted.
    pub blocking_groups: usize,
}

/// An atomic set of stripes.
struct AtomicStripeSet(Box<[AtomicU64]>);

impl AtomicStripeSet {
    fn note(&self, stripe: usize) {
        let bit = 1 << (stripe % 64);
        if self.0[stripe / 64].load(Relaxed) & bit == 0 {
            self.0[stripe / 64].fetch_or(bit, Relaxed);
        }
    }

    /// Removes and returns all stripes.
    fn take(&self) -> Vec<usize> {
        let of = |(at, word): (usize, &AtomicU64)| {
            let bits = if word.load(Relaxed) == 0 { 0 } else { word.swap(0, Relaxed) };
            (0..64).filter(move |bit| bits >> bit & 1 == 1).map(move |bit| at * 64 + bit)
        };
        self.0.iter().enumerate().flat_map(of).collect()
    }
}

/// The clients that watch or wait for the keys of one stripe.
#[derive(Default)]
struct StripeWatchers {
    /// Clients by id.
    watchers: HashMap<PhysicalKey, BTreeMap<u64, KeyWatch>, ProcessHasher>,
    waiting: HashMap<PhysicalKey, WaitQueues, ProcessHasher>,
    /// The clients that have read a key, in any database.
    readers: HashMap<Box<[u8]>, Readers, ProcessHasher>,
    /// The leases of keys that are missing or stale.
    leases: HashMap<PhysicalKey, Box<LoadLease>, ProcessHasher>,
    /// How many leases were left when some were last dropped for room.
    leases_kept: usize,
}

/// A client's `WATCH` of a key.
struct KeyWatch {
    client: Arc<Client>,
    /// Whether the key existed then. If not, its record may still be there: on a replica, during a pause, or as a stale
    /// value. The deletion of that record changes nothing for the client.
    existed: bool,
}

/// The commands that wait for a key, by the type of value they need and in order of arrival.
#[derive(Default)]
struct WaitQueues {
    lists: VecDeque<Waiter>,
    zsets: VecDeque<Waiter>,
    streams: VecDeque<Waiter>,
    values: VecDeque<Waiter>,
    /// The number of commands in `streams` that also need a reply when the key is deleted.
    groups: usize,
}

#[derive(Clone)]
struct Waiter {
    arrival: u64,
    blocked: Arc<BlockedCommand>,
}

impl WaitQueues {
    fn of(&self, blocked_on: BlockedOn) -> &VecDeque<Waiter> {
        match blocked_on {
            BlockedOn::List => &self.lists,
            BlockedOn::ZSet => &self.zsets,
            BlockedOn::Stream | BlockedOn::Group => &self.streams,
            BlockedOn::Value => &self.values,
        }
    }

    fn of_mut(&mut self, blocked_on: BlockedOn) -> &mut VecDeque<Waiter> {
        match blocked_on {
            BlockedOn::List => &mut self.lists,
            BlockedOn::ZSet => &mut self.zsets,
            BlockedOn::Stream | BlockedOn::Group => &mut self.streams,
            BlockedOn::Value => &mut self.values,
        }
    }

    fn is_empty(&self) -> bool {
        [&self.lists, &self.zsets, &self.streams, &self.values].iter().all(|queue| queue.is_empty())
    }

    fn join(&mut self, blocked: &Arc<BlockedCommand>) {
        let queue = self.of_mut(blocked.blocked_on);
        // A command may name a key twice.
        if queue.back().is_none_or(|last| last.arrival != blocked.arrival) {
            queue.push_back(Waiter { arrival: blocked.arrival, blocked: blocked.clone() });
            self.groups += usize::from(blocked.blocked_on == BlockedOn::Group);
        }
    }

    fn leave(&mut self, blocked: &BlockedCommand) {
        let queue = self.of_mut(blocked.blocked_on);
        if let Ok(at) = queue.binary_search_by_key(&blocked.arrival, |waiter| waiter.arrival) {
            queue.remove(at);
            self.groups -= usize::from(blocked.blocked_on == BlockedOn::Group);
        }
    }
}

/// The ids of clients that have read a key, in ascending order.
type Readers = Vec<u64>;

/// The number of readers from which on disconnected ones are removed.
const READERS_UNCHECKED: usize = 16;

/// A key that has changed and that blocked commands wait for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ReadyKey {
    pub stripe: usize,
    pub db: usize,
    pub key: Box<[u8]>,
}

/// Keys in the order in which they became ready, each once.
#[derive(Default)]
struct ReadyKeys {
    queue: VecDeque<ReadyKey>,
    known: HashSet<ReadyKey, ProcessHasher>,
}

thread_local! {
    /// The keys that commands of this thread have made ready.
    static READY: RefCell<ReadyKeys> = RefCell::default();
    /// The number of these keys, or at least 1 after [`request_follow_up`]. It is checked after every command.
    static READY_LEN: Cell<usize> = const { Cell::new(0) };
}

/// Takes the next key that a command of this thread has made ready.
pub fn take_ready() -> Option<ReadyKey> {
    READY.with_borrow_mut(|ready| {
        let next = ready.queue.pop_front();
        READY_LEN.set(ready.queue.len());
        next.inspect(|next| _ = ready.known.remove(next))
    })
}

/// Makes [`has_ready_keys`] return true until [`take_ready`] is called, although no key is ready.
pub fn request_follow_up() {
    READY_LEN.set(READY_LEN.get().max(1));
}

/// Whether a command of this thread has made a key ready, or has other work to do after it.
#[inline]
pub fn has_ready_keys() -> bool {
    READY_LEN.get() > 0
}

/// Marks a key as ready, so that this thread serves its waiters after the current command.
pub fn mark_ready(stripe: usize, db: usize, key: &[u8]) {
    let key = ReadyKey { stripe, db, key: key.into() };
    READY.with_borrow_mut(|ready| {
        if ready.known.insert(key.clone()) {
            ready.queue.push_back(key);
            READY_LEN.set(ready.queue.len());
        }
    });
}

/// Updates a number of keys, given whether a key counted before a change, and whether it counts now.
fn count_change(keys: &AtomicUsize, counted: bool, counts: bool) {
    match (counted, counts) {
        (false, true) => _ = keys.fetch_add(1, Relaxed),
        (true, false) => _ = keys.fetch_sub(1, Relaxed),
        _ => {}
    }
}

impl StripeWatchers {
    fn is_empty(&self) -> bool {
        self.watchers.is_empty() && self.waiting.is_empty() && self.readers.is_empty() && self.leases.is_empty()
    }
}

impl KeyWatchers {
    pub fn new(stripes: usize) -> KeyWatchers {
        KeyWatchers {
            parts: (0..stripes).map(|_| OwnLine::default()).collect(),
            arrivals: AtomicU64::new(0),
            has_leases: AtomicBool::new(false),
            load_times: LoadTimes::default(),
            swept_ms: AtomicU64::new(0),
            pool_waits: PoolWaits::default(),
            tracked_keys: AtomicUsize::new(0),
            tracked_items: AtomicUsize::new(0),
            watched_keys: AtomicUsize::new(0),
            blocking_keys: AtomicUsize::new(0),
            blocking_group_keys: AtomicUsize::new(0),
            ended: AtomicStripeSet((0..stripes.div_ceil(64)).map(|_| AtomicU64::new(0)).collect()),
        }
    }

    /// The parts to visit for a change of whole databases: none if no key is watched, awaited or leased. The caller holds
    /// the barrier.
    fn used_parts(&self) -> &[OwnLine<Mutex<StripeWatchers>>] {
        let counts = self.key_counts();
        if counts.watched + counts.blocking > 0 || self.has_leases.load(Relaxed) { &self.parts } else { &[] }
    }

    /// The arrival number of the next blocking command.
    pub fn next_arrival(&self) -> u64 {
        self.arrivals.fetch_add(1, Relaxed)
    }

    /// Registers a client for the next change of a key. Returns whether it was not registered before. The caller holds
    /// the stripe and makes it report changes.
    pub fn watch(&self, stripe: usize, db: usize, key: &[u8], client: &Arc<Client>, existed: bool) -> bool {
        let mut part = self.parts[stripe].lock();
        let watchers = part.watchers.entry((db, key.into())).or_default();
        let before = watchers.len();
        count_change(&self.watched_keys, before > 0, true);
        watchers.entry(client.id).or_insert_with(|| KeyWatch { client: client.clone(), existed });
        watchers.len() > before
    }

    /// Ends [`KeyWatchers::watch`]. The caller holds no stripe.
    pub fn unwatch(&self, store: &Store, stripe: usize, db: usize, key: &[u8], client: &Client) {
        let is_empty = {
            let mut part = self.parts[stripe].lock();
            if let Entry::Occupied(mut entry) = part.watchers.entry((db, key.into())) {
                entry.get_mut().remove(&client.id);
                if entry.get().is_empty() {
                    entry.remove();
                    self.watched_keys.fetch_sub(1, Relaxed);
                }
            }
            part.is_empty()
        };
        self.stop_unused_reports(store, stripe, is_empty);
    }

    /// Adds a command to the queue of a key. The caller holds the stripe and makes it report changes.
    pub fn add_waiter(&self, stripe: usize, db: usize, key: &[u8], blocked: &Arc<BlockedCommand>) {
        let mut part = self.parts[stripe].lock();
        self.change_queues(part.waiting.entry((db, key.into())).or_default(), |queues| queues.join(blocked));
    }

    /// Changes the queues of a key, and updates the numbers of keys that commands wait for.
    fn change_queues(&self, queues: &mut WaitQueues, change: impl FnOnce(&mut WaitQueues)) {
        let had_waiters = !queues.is_empty();
        let had_groups = queues.groups > 0;
        change(queues);
        count_change(&self.blocking_keys, had_waiters, !queues.is_empty());
        count_change(&self.blocking_group_keys, had_groups, queues.groups > 0);
    }

    /// Whether a command waits for the key to hold such a value. Unless the caller holds the stripe, the answer may be
    /// outdated.
    pub fn has_waiters(&self, stripe: usize, db: usize, key: &[u8], blocked_on: BlockedOn) -> bool {
        let part = self.parts[stripe].lock();
        !part.waiting.is_empty()
            && part.waiting.get(&(db, key.into())).is_some_and(|queue| !queue.of(blocked_on).is_empty())
    }

    /// Whether a client other than this one waits for the value of a key.
    pub fn has_other_readers(&self, stripe: usize, db: usize, key: &[u8], client: u64) -> bool {
        let part = self.parts[stripe].lock();
        let queues = part.waiting.get(&(db, key.into()));
        queues.is_some_and(|queues| queues.values.iter().any(|waiter| waiter.blocked.client.id != client))
    }

    /// The numbers of keys that clients watch or wait for.
    pub fn key_counts(&self) -> WatchedKeyCounts {
        WatchedKeyCounts {
            watched: self.watched_keys.load(Relaxed),
            blocking: self.blocking_keys.load(Relaxed),
            blocking_groups: self.blocking_group_keys.load(Relaxed),
        }
    }

    /// Removes a command from the queue of a key. The caller holds no stripe.
    pub fn remove_waiter(&self, store: &Store, stripe: usize, db: usize, key: &[u8], blocked: &BlockedCommand) {
        let is_empty = {
            let mut part = self.parts[stripe].lock();
            if let Entry::Occupied(mut entry) = part.waiting.entry((db, key.into())) {
                self.change_queues(entry.get_mut(), |queues| queues.leave(blocked));
                if entry.get().is_empty() {
                    entry.remove();
                }
            }
            part.is_empty()
        };
        self.stop_unused_reports(store, stripe, is_empty);
    }

    /// Stops the change reports of a stripe if no client needs them.
    fn stop_unused_reports(&self, store: &Store, stripe: usize, is_empty: bool) {
        if is_empty && while_blocked::must_give_up() {
            // A long script may hold the stripe, so it is checked later.
            self.ended.note(stripe);
        } else if is_empty {
            // A client may have registered since. The check runs under the stripe's lock, which keeps others out.
            store.report_stripe_changes(stripe, || !self.parts[stripe].lock().is_empty());
        }
    }

    /// Tracks that a client has read a key. The caller holds the stripe and makes it report changes.
    ///
    /// Beyond `keys_max` keys, another key of the stripe is dropped. It is returned with its readers, which need an
    /// invalidation message. If the stripe has no other key, [`KeyWatchers::trim_tracked`] drops one later.
    ///
    /// A key may never change while clients come and go. So whenever its number of readers has doubled, those for which
    /// `is_there` returns false are removed.
    pub fn track_read(
        &self,
        stripe: usize,
        key: &[u8],
        client: u64,
        keys_max: usize,
        is_there: impl Fn(u64) -> bool,
    ) -> Option<UntrackedKey> {
        let mut part = self.parts[stripe].lock();
        if let Some(readers) = part.readers.get_mut(key) {
            let Err(mut at) = readers.binary_search(&client) else { return None };
            if readers.len() == readers.capacity() && readers.len() >= READERS_UNCHECKED {
                let before = readers.len();
                readers.retain(|reader| is_there(*reader));
                self.tracked_items.fetch_sub(before - readers.len(), Relaxed);
                at = readers.partition_point(|reader| *reader < client);
            }
            readers.insert(at, client);
            self.tracked_items.fetch_add(1, Relaxed);
            return None;
        }
        let is_full = keys_max > 0 && self.tracked_keys.load(Relaxed) >= keys_max;
        let untracked = if is_full { self.drop_one(&mut part) } else { None };
        part.readers.insert(key.into(), vec![client]);
        self.tracked_keys.fetch_add(1, Relaxed);
        self.tracked_items.fetch_add(1, Relaxed);
        untracked
    }

    /// Stops tracking one key of a stripe, whichever comes first.
    fn drop_one(&self, part: &mut StripeWatchers) -> Option<UntrackedKey> {
        let key = part.readers.keys().next()?.clone();
        let untracked = part.readers.remove_entry(&key);
        self.count_dropped(untracked.iter().map(|(_, readers)| readers));
        untracked
    }

    /// Stops tracking keys while there are more than `keys_max`, but drops at most `most` of them. Returns these with
    /// their readers, which need an invalidation message.
    pub fn trim_tracked(&self, keys_max: usize, most: usize) -> Vec<UntrackedKey> {
        let mut untracked = Vec::new();
        if keys_max == 0 || self.tracked_keys() <= keys_max {
            return untracked;
        }
        for part in &self.parts {
            let mut part = part.lock();
            while untracked.len() < most && self.tracked_keys() > keys_max {
                let Some(one) = self.drop_one(&mut part) else { break };
                untracked.push(one);
            }
        }
        untracked
    }

    fn count_dropped<'a>(&self, readers: impl Iterator<Item = &'a Readers>) {
        for readers in readers {
            self.tracked_keys.fetch_sub(1, Relaxed);
            self.tracked_items.fetch_sub(readers.len(), Relaxed);
        }
    }

    /// Stops tracking all keys.
    pub fn clear_tracked(&self) {
        for part in &self.parts {
            let readers = std::mem::take(&mut part.lock().readers);
            self.count_dropped(readers.values());
        }
    }

    /// The number of tracked keys.
    pub fn tracked_keys(&self) -> usize {
        self.tracked_keys.load(Relaxed)
    }

    /// The number of pairs of a tracked key and a client.
    pub fn tracked_items(&self) -> usize {
        self.tracked_items.load(Relaxed)
    }

    /// Handles a change to a key. Returns the clients that have read it, and the token of its lease if it was being
    /// loaded. The caller holds the stripe.
    pub fn changed(&self, stripe: usize, db: usize, key: &[u8], kind: ChangeKind) -> (Readers, Option<u64>) {
        let mut part = self.parts[stripe].lock();
        if part.is_empty() {
            return (Vec::new(), None);
        }
        let name = (db, key.into());
        let ends_lease = matches!(
            kind,
            ChangeKind::Written | ChangeKind::Removed | ChangeKind::RemovedMissing | ChangeKind::Invalidated
        );
        let lease = part.leases.get_mut(&name).filter(|_| ends_lease);
        let token = lease.as_ref().and_then(|lease| lease.token());
        let is_loaded =
            lease.is_some_and(|lease| lease.end((kind != ChangeKind::Written).then(|| self.swept_ms.load(Relaxed))));
        let token = token.filter(|_| is_loaded);
        if is_loaded && part.leases.get(&name).is_some_and(|lease| lease.is_obsolete(0)) {
            part.leases.remove(&name);
        }
        if !matches!(kind, ChangeKind::GroupDestroyed | ChangeKind::RemovedMissing)
            && let Some(watches) = part.watchers.get(&name)
        {
            let broken = watches.values().filter(|watch| watch.existed || kind == ChangeKind::Written);
            broken.for_each(|watch| watch.client.break_watch());
        }
        if let Some(queue) = part.waiting.get(&name)
            && (kind == ChangeKind::Written || queue.groups > 0 && kind != ChangeKind::RemovedMissing || is_loaded)
        {
            mark_ready(stripe, db, key);
        }
        if matches!(kind, ChangeKind::GroupDestroyed | ChangeKind::RemovedMissing) {
            return (Vec::new(), token);
        }
        let readers = part.readers.remove(key);
        self.count_dropped(readers.iter());
        (readers.unwrap_or_default(), token)
    }

    /// The first command that waits for such a value and arrived after `after`.
    pub fn next_waiter(
        &self,
        ready: &ReadyKey,
        blocked_on: BlockedOn,
        after: Option<u64>,
    ) -> Option<Arc<BlockedCommand>> {
        let part = self.parts[ready.stripe].lock();
        let queue = part.waiting.get(&(ready.db, ready.key.clone()))?.of(blocked_on);
        let from = after.map_or(0, |after| queue.partition_point(|waiter| waiter.arrival <= after));
        Some(queue.get(from)?.blocked.clone())
    }

    /// Breaks the watches on changed keys and marks these keys as ready, after databases were emptied or swapped. The
    /// caller holds the barrier.
    ///
    /// `changed` returns whether a key of a database may have changed.
    pub fn mark_changed(&self, changed: impl Fn(usize, &[u8]) -> bool) {
        for (stripe, part) in self.used_parts().iter().enumerate() {
            // `changed` may lock the stripe, and stripes are locked before their watchers.
            let names: Vec<PhysicalKey> = {
                let part = part.lock();
                part.watchers.keys().chain(part.waiting.keys()).cloned().collect()
            };
            for (db, key) in names.into_iter().filter(|(db, key)| changed(*db, key)) {
                mark_ready(stripe, db, &key);
                if let Some(watches) = part.lock().watchers.get(&(db, key)) {
                    watches.values().for_each(|watch| watch.client.break_watch());
                }
            }
        }
    }

    /// All blocked commands, each once.
    pub fn all_blocked(&self) -> Vec<Arc<BlockedCommand>> {
        let mut all = BTreeMap::new();
        for part in &self.parts {
            let part = part.lock();
            let queues =
                part.waiting.values().flat_map(|queue| [&queue.lists, &queue.zsets, &queue.streams, &queue.values]);
            all.extend(queues.flatten().map(|waiter| (waiter.arrival, waiter.blocked.clone())));
        }
        all.into_values().collect()
    }

    /// Breaks the watches on all keys for which `concerns` returns true. The caller holds the barrier.
    pub fn break_watches(&self, concerns: &impl Fn(&[u8]) -> bool) {
        for part in &self.parts {
            let part = part.lock();
            let watchers = part.watchers.iter().filter(|((_, key), _)| concerns(key));
            watchers.flat_map(|(_, watches)| watches.values()).for_each(|watch| watch.client.break_watch());
        }
    }

    /// Stops tracking a key. Returns it with its readers, which need an invalidation message.
    pub fn untrack(&self, stripe: usize, key: &[u8]) -> Option<UntrackedKey> {
        let untracked = self.parts[stripe].lock().readers.remove_entry(key);
        self.count_dropped(untracked.iter().map(|(_, readers)| readers));
        untracked
    }

    /// Stops tracking all keys for which `concerns` returns true. Returns them with their readers, which need an
    /// invalidation message.
    pub fn untrack_keys(&self, concerns: &impl Fn(&[u8]) -> bool) -> Vec<UntrackedKey> {
        let mut untracked = Vec::new();
        for part in &self.parts {
            untracked.extend(part.lock().readers.extract_if(|key, _| concerns(key)));
        }
        self.count_dropped(untracked.iter().map(|(_, readers)| readers));
        untracked
    }

    /// Swaps the watchers and waiters of two databases. `SWAPDB` swaps the data, but clients go on using the same
    /// database number. The caller holds the barrier.
    pub fn swap_databases(&self, one: usize, other: usize) {
        let swapped = |db: usize| match db {
            db if db == one => other,
            db if db == other => one,
            db => db,
        };
        for part in self.used_parts() {
            let mut part = part.lock();
            part.watchers = part.watchers.drain().map(|((db, key), clients)| ((swapped(db), key), clients)).collect();
            part.leases = part.leases.drain().map(|((db, key), lease)| ((swapped(db), key), lease)).collect();
            part.waiting = part.waiting.drain().map(|((db, key), queues)| ((swapped(db), key), queues)).collect();
        }
    }
}
