//! The commands that wait for the feed of an origin with `capture`.
//!
//! `CACHE.SYNC` waits for a *cycle*: one request for a marker in the database's log, and one question to each shard.
//! An origin has one cycle at a time, which `sync_cycles.rs` runs. It answers all callers that came before it began.

use larder_engine::clients::Client;
use larder_engine::session::{Awaited, Session};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::sync::{Arc, Weak};
use tokio::sync::watch;

/// What a node can do for the feed of an origin. The numbers are the replies of `CLUSTER CAPTURE origin STATE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReaderState {
    /// It does not capture the origin, or may not read.
    Unable = 0,
    Able = 1,
    Reading = 2,
}

/// A command that waits for a feed. Dropping it ends the wait.
pub struct FeedWait {
    client: Arc<Client>,
    /// In `Clock::steady_ms`; `u64::MAX` for no limit.
    pub until_ms: u64,
    is_signalled: AtomicBool,
}

impl FeedWait {
    /// A wait that [`FeedWaiters`] ends.
    pub fn new(client: &Arc<Client>, until_ms: u64) -> Arc<FeedWait> {
        Arc::new(FeedWait { client: client.clone(), until_ms, is_signalled: AtomicBool::new(false) })
    }

    /// Whether [`FeedWaiters`] has ended the wait.
    pub fn is_signalled(&self) -> bool {
        self.is_signalled.load(Acquire)
    }

    /// The wait that an earlier run of the session's command has begun.
    pub fn of(session: &Session) -> Option<Arc<FeedWait>> {
        session.pending.feature()?.downcast()
    }
}

impl Awaited for FeedWait {
    fn is_pending(&self, now_ms: u64) -> bool {
        now_ms < self.until_ms && !self.is_signalled() && !self.client.is_unblocked()
    }
}

#[derive(Default)]
struct WaitList(Vec<Weak<FeedWait>>);

impl WaitList {
    fn add(&mut self, wait: &Arc<FeedWait>) {
        if self.0.len() == self.0.capacity() {
            self.remove_ended();
        }
        self.0.push(Arc::downgrade(wait));
    }

    fn remove_ended(&mut self) {
        self.0.retain(|wait| wait.strong_count() > 0);
    }

    fn signal(self) {
        for wait in self.0.iter().filter_map(Weak::upgrade) {
            wait.is_signalled.store(true, Release);
            wait.client.wake();
        }
    }
}

/// The waiting commands of one origin.
#[derive(Default)]
struct OriginWaiters {
    /// Other nodes, which wait for this one to read or apply a batch.
    polls: WaitList,
    /// The callers of `CACHE.SYNC` that the running cycle answers, and those that came too late for it.
    this_cycle: WaitList,
    next_cycle: WaitList,
    /// What keeps the cycle from ending.
    delay: Option<String>,
}

/// The commands that wait for feeds, by the name of their origin.
#[derive(Default)]
pub struct FeedWaiters {
    origins: Mutex<BTreeMap<String, OriginWaiters>>,
    /// Changes when a cycle is needed.
    pub sync_requests: watch::Sender<()>,
}

impl FeedWaiters {
    fn with<R>(&self, origin: &str, run: impl FnOnce(&mut OriginWaiters) -> R) -> R {
        let mut origins = self.origins.lock();
        match origins.get_mut(origin) {
            Some(waiters) => run(waiters),
            None => run(origins.entry(origin.to_owned()).or_default()),
        }
    }

    /// Adds a command that waits for this node to read or apply a batch.
    pub fn add_poll(&self, origin: &str, wait: &Arc<FeedWait>) {
        self.with(origin, |waiters| waiters.polls.add(wait));
    }

    /// Wakes these commands: the node has done either, or no longer reads.
    pub fn wake_polls(&self, origin: &str) {
        self.with(origin, |waiters| std::mem::take(&mut waiters.polls)).signal();
    }

    /// Adds a caller of `CACHE.SYNC`.
    pub fn add_sync(&self, origin: &str, wait: &Arc<FeedWait>) {
        self.with(origin, |waiters| waiters.next_cycle.add(wait));
        self.sync_requests.send_replace(());
    }

    /// Begins a cycle for all callers so far, including those of a cycle that has failed. Returns whether there are any.
    pub fn begin_cycle(&self, origin: &str) -> bool {
        self.with(origin, |waiters| waiters.this_cycle.0.append(&mut waiters.next_cycle.0));
        self.is_cycle_awaited(origin)
    }

    /// Whether a caller still waits for the running cycle.
    pub fn is_cycle_awaited(&self, origin: &str) -> bool {
        self.with(origin, |waiters| {
            waiters.this_cycle.remove_ended();
            !waiters.this_cycle.0.is_empty()
        })
    }

    /// Answers the callers of the running cycle.
    pub fn end_cycle(&self, origin: &str) {
        let callers = self.with(origin, |waiters| {
            waiters.delay = None;
            std::mem::take(&mut waiters.this_cycle)
        });
        callers.signal();
    }

    /// Notes what keeps the cycle from ending, for callers whose time runs out.
    pub fn set_delay(&self, origin: &str, cause: String) {
        self.with(origin, |waiters| waiters.delay = Some(cause));
    }

    /// See [`FeedWaiters::set_delay`].
    pub fn delay(&self, origin: &str) -> Option<String> {
        self.with(origin, |waiters| waiters.delay.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_engine::clock::SystemClock;
    use std::net::{Ipv4Addr, SocketAddr};

    fn call(waiters: &FeedWaiters) -> Arc<FeedWait> {
        let none = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let client = Arc::new(Client::new(1, none, none, -1, 0, Arc::new(SystemClock::default())));
        let wait = FeedWait::new(&client, u64::MAX);
        waiters.add_sync("shop", &wait);
        wait
    }

    #[test]
    fn a_cycle_answers_only_the_callers_that_came_before_it() {
        let waiters = FeedWaiters::default();
        let early = [call(&waiters), call(&waiters)];
        assert!(!waiters.begin_cycle("other"));
        assert!(waiters.begin_cycle("shop"));
        let late = call(&waiters);
        waiters.end_cycle("shop");
        assert!(early.iter().all(|wait| wait.is_signalled()) && !late.is_signalled());
        // This cycle fails, so the next one has its caller, too.
        assert!(waiters.begin_cycle("shop"));
        let last = call(&waiters);
        assert!(waiters.begin_cycle("shop"));
        waiters.end_cycle("shop");
        assert!(late.is_signalled() && last.is_signalled());
        assert!(!waiters.begin_cycle("shop"));
    }

    #[test]
    fn callers_that_have_left_need_no_cycle_and_no_memory() {
        let waiters = FeedWaiters::default();
        let caller = call(&waiters);
        assert!(waiters.begin_cycle("shop"));
        drop(caller);
        assert!(!waiters.is_cycle_awaited("shop"));
        (0..1000).for_each(|_| drop(call(&waiters)));
        assert!(waiters.with("shop", |it| it.next_cycle.0.len()) < 100);
        assert!(!waiters.begin_cycle("shop"));
    }
}
