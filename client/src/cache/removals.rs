//! Removals that the server has not confirmed. They are repeated when it is back, since it may still have the old values.

use super::server::{CacheServer, join_in_batches, may_pass};
use crate::command::{Cmd, cmd};
use crate::error::Error;
use crate::io::{self, OwnedRwLockReadGuard, RwLock};
use crate::options::Address;
use crate::resp::Bytes;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// Further removals are not repeated. Their callers have got an error, like all others.
const PENDING_MAX: usize = 100_000;

/// How often a removal may fail while its nodes seem to be up. Each attempt may remove new values from some of them.
const ATTEMPTS_MAX: u32 = 10;

const RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// What a change makes outdated.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Removal {
    Key(Bytes),
    Tags(Vec<Vec<u8>>),
    Prefix(Box<[u8]>),
}

impl Removal {
    fn is_group(&self) -> bool {
        !matches!(self, Self::Key(_))
    }

    pub(super) fn command(&self) -> Cmd {
        // A removal may run twice.
        match self {
            Self::Key(key) => cmd("UNLINK").key(key).read_only(true),
            Self::Tags(tags) => {
                // In the last place, this tag would be an option. No key has an empty tag.
                let is_like_option = tags.last().is_some_and(|tag| tag.eq_ignore_ascii_case(b"SOFT"));
                cmd("CACHE.INVALIDATE").arg((tags, is_like_option.then_some(""))).read_only(true)
            }
            Self::Prefix(prefix) => cmd("CACHE.CLEAR").arg(prefix).read_only(true),
        }
    }
}

#[derive(Default)]
pub(super) struct PendingRemovals(Mutex<RemovalQueue>);

#[derive(Default)]
struct RemovalQueue {
    failures: HashMap<Removal, FailedRemoval>,
    /// Set while tags or the prefix are pending: the nodes that their removal has reached, and why not all.
    groups: Option<(Vec<Address>, Error)>,
    has_task: bool,
}

struct FailedRemoval {
    at: Instant,
    cause: Error,
    attempts: u32,
    /// Updates share this lock. A repetition has it alone, since it could otherwise arrive later and erase a new value.
    turns: Arc<RwLock<()>>,
}

/// Keeps a pending removal from being repeated.
pub(super) type Turn = OwnedRwLockReadGuard<()>;

impl PendingRemovals {
    fn lock(&self) -> MutexGuard<'_, RemovalQueue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn turns(&self, removal: &Removal) -> Option<Arc<RwLock<()>>> {
        self.lock().failures.get(removal).map(|failure| Arc::clone(&failure.turns))
    }

    /// The server has confirmed an update that was sent at this time.
    pub(super) fn confirm(&self, removal: &Removal, sent_at: Instant) {
        let failures = &mut self.lock().failures;
        if failures.get(removal).is_some_and(|failure| failure.at <= sent_at) {
            failures.remove(removal);
        }
    }
}

impl CacheServer {
    /// Fails if the server may still have a removed value of this key.
    pub(super) fn check_removals(&self, key: &[u8]) -> Result<(), Error> {
        let queue = self.pending_removals.lock();
        match &queue.groups {
            _ if queue.failures.is_empty() => Ok(()),
            Some((reached, cause)) if !reached.contains(self.breakers.route(Some(key)).node.address()) => {
                Err(cause.clone())
            }
            _ => queue
                .failures
                .get(&Removal::Key(key.to_vec().into()))
                .map_or(Ok(()), |failure| Err(failure.cause.clone())),
        }
    }

    /// If the removal is pending, waits until it is not being repeated, for as long as an update may wait.
    pub(super) async fn take_turn(&self, removal: &Removal) -> Result<Option<Turn>, Error> {
        let Some(turns) = self.pending_removals.turns(removal) else { return Ok(None) };
        let deadline = self.update_deadline(&removal.command())?;
        io::with_deadline(deadline, turns.read_owned()).await.map(Some).ok_or(Error::TimedOut { may_have_run: false })
    }

    /// The nodes that the removal of a group reaches even if it fails: a cluster's primaries that are up.
    fn live_shards(&self) -> Vec<Address> {
        let map = self.client().map();
        map.primaries()
            .filter(|(_, node)| map.is_cluster() && node.is_up())
            .map(|(address, _)| address.clone())
            .collect()
    }

    /// Repeats a removal in the background, if its error may pass.
    pub(super) fn repeat_later(self: &Arc<Self>, removal: Removal, cause: &Error) {
        // After a `set` on a full node, the old value is still there.
        let may_pass = may_pass(cause) || cause.code() == Some("OOM");
        let mut queue = self.pending_removals.lock();
        if may_pass && queue.failures.len() < PENDING_MAX {
            if removal.is_group() {
                let live = self.live_shards();
                queue.groups.get_or_insert((live.clone(), cause.clone())).0.retain(|address| live.contains(address));
            }
            let turns = queue.failures.remove(&removal).map(|earlier| earlier.turns).unwrap_or_default();
            queue
                .failures
                .insert(removal, FailedRemoval { at: Instant::now(), cause: cause.clone(), attempts: 0, turns });
            if !std::mem::replace(&mut queue.has_task, true) {
                self.client().dialer.spawn(repeat_all(Arc::downgrade(self)));
            }
        }
    }

    /// Repeats the removals that can get further than last time. Returns the pause until the next round.
    async fn repeat_round(&self, mut removals: Vec<Removal>) -> Duration {
        let started = Instant::now();
        let mut live = self.live_shards();
        let is_any_back = self
            .pending_removals
            .lock()
            .groups
            .as_ref()
            .is_some_and(|(reached, _)| live.iter().any(|address| !reached.contains(address)));
        let are_groups_due = is_any_back || self.client().map().primaries().all(|(_, node)| node.is_up());
        removals.retain(|removal| match removal {
            Removal::Key(key) => self.breakers.outage(key).is_none(),
            _ => are_groups_due,
        });
        // Looking through a long queue takes at most a twentieth of the time.
        let pause = RETRY_INTERVAL.max(started.elapsed() * 20);
        let attempts = removals.into_iter().map(|removal| self.repeat(removal)).collect();
        join_in_batches(attempts).await;
        let mut queue = self.pending_removals.lock();
        let still_live = self.live_shards();
        live.retain(|address| still_live.contains(address));
        let has_groups = queue.failures.keys().any(Removal::is_group);
        queue.groups = queue.groups.take().filter(|_| has_groups).map(|(_, cause)| (live, cause));
        pause
    }

    async fn repeat(&self, removal: Removal) {
        let Some(turns) = self.pending_removals.turns(&removal) else { return };
        let _alone = turns.write().await;
        let sent_at = Instant::now();
        let attempts = match self.pending_removals.lock().failures.get_mut(&removal) {
            Some(failure) if Arc::ptr_eq(&failure.turns, &turns) => {
                failure.attempts += 1;
                failure.attempts
            }
            // An update has ended it meanwhile.
            _ => return,
        };
        if self.run_in_background(removal.command()).await.is_ok() || attempts >= ATTEMPTS_MAX {
            self.pending_removals.confirm(&removal, sent_at);
        }
    }
}

async fn repeat_all(server: Weak<CacheServer>) {
    while let Some(server) = server.upgrade() {
        let removals: Vec<Removal> = {
            let mut queue = server.pending_removals.lock();
            if queue.failures.is_empty() {
                return *queue = RemovalQueue::default();
            }
            queue.failures.keys().cloned().collect()
        };
        let pause = server.repeat_round(removals).await;
        io::sleep_until(Instant::now() + pause).await;
    }
}
