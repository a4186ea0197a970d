//! Whether anybody still wants the result of a load.
//!
//! Whatever needs a key joins its load. A client leaves by closing its connection, and another node by no longer asking.
//! Nothing else leaves: a refresh, or a read that has got a stale value or an error, wants the key for later reads.
//! A load without readers can be closed. Nobody can join it then, so no reader gets the error of a load that was given up.

use crate::load::LoadRequest;
use futures_util::future::select_all;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// Another node has given up if it does not ask again within this time, which is five of its intervals.
const POLL_GAP_MAX: Duration = Duration::from_millis(100);

/// The readers of a load. Whatever has started the load is the first.
pub struct Readers(watch::Sender<ReaderState>);

#[derive(Clone, Copy)]
struct ReaderState {
    count: u64,
    /// When one has last left or asked.
    last_seen: Instant,
    polled_until: Instant,
    is_closed: bool,
    is_sent: bool,
}

impl ReaderState {
    fn is_gone(&self) -> bool {
        self.count == 0 && self.polled_until <= Instant::now()
    }
}

impl Readers {
    pub(crate) fn new(now: Instant) -> Readers {
        Readers(watch::Sender::new(ReaderState {
            count: 1,
            last_seen: now,
            polled_until: now,
            is_closed: false,
            is_sent: false,
        }))
    }

    /// Adds a reader. Returns `false` if the load is closed.
    pub fn join(&self) -> bool {
        self.join_if(|state| !state.is_closed)
    }

    /// Like [`Readers::join`], but only if the origin has not been asked yet. The result then has every change up to now.
    pub fn join_if_unsent(&self) -> bool {
        self.join_if(|state| !state.is_closed && !state.is_sent)
    }

    /// It must precede the first request to the origin.
    pub(crate) fn note_sending(&self) {
        self.0.send_if_modified(|state| {
            state.is_sent = true;
            false
        });
    }

    fn join_if(&self, is_allowed: impl FnOnce(&ReaderState) -> bool) -> bool {
        let mut has_joined = false;
        self.0.send_if_modified(|state| {
            let was_gone = state.is_gone();
            has_joined = is_allowed(state);
            state.count += u64::from(has_joined);
            was_gone
        });
        has_joined
    }

    /// Removes a reader that has joined.
    pub fn leave(&self) {
        self.0.send_if_modified(|state| {
            state.count -= 1;
            state.last_seen = Instant::now();
            state.count == 0
        });
    }

    /// Removes a reader that has joined, and that will ask again in a moment if it still waits.
    pub fn expect_poll(&self) {
        self.0.send_if_modified(|state| {
            let now = Instant::now();
            let has_timer = state.polled_until > now;
            state.count -= 1;
            state.last_seen = now;
            state.polled_until = now + POLL_GAP_MAX;
            !has_timer
        });
    }

    /// Whether the load was given up for lack of readers.
    pub fn is_closed(&self) -> bool {
        self.0.borrow().is_closed
    }

    /// Closes the load unless it has a reader. Returns whether it is closed.
    pub(crate) fn close(&self) -> bool {
        self.0.send_if_modified(|state| {
            state.is_closed = state.is_gone();
            false
        });
        self.is_closed()
    }

    fn are_gone(&self) -> bool {
        self.0.borrow().is_gone()
    }

    /// Returns when the last reader was seen.
    async fn until_gone(&self) -> Instant {
        let mut changes = self.0.subscribe();
        loop {
            let state = *changes.borrow_and_update();
            if state.polled_until > Instant::now() {
                sleep_until(state.polled_until).await;
            } else if state.count > 0 {
                changes.changed().await.expect("self is the sender");
            } else if self.are_gone() {
                return state.last_seen;
            }
        }
    }

    async fn until_back(&self) {
        self.0.subscribe().wait_for(|state| !state.is_gone()).await.expect("self is the sender");
    }
}

/// Waits until no key of a request has a reader. Returns when the last one was seen.
pub(crate) async fn until_all_gone(loads: &[LoadRequest]) -> Instant {
    loop {
        let mut last_seen = loads[0].batch;
        for load in loads {
            last_seen = last_seen.max(load.readers.until_gone().await);
        }
        if are_all_gone(loads) {
            return last_seen;
        }
    }
}

/// Waits until some key of a request has a reader.
pub(crate) async fn until_any_back(loads: &[LoadRequest]) {
    select_all(loads.iter().map(|load| Box::pin(load.readers.until_back()))).await;
}

pub(crate) fn are_all_gone(loads: &[LoadRequest]) -> bool {
    loads.iter().all(|load| load.readers.are_gone())
}

/// Closes the loads of a request unless one has a reader. Returns whether all are closed.
pub(crate) fn close_all(loads: &[LoadRequest]) -> bool {
    are_all_gone(loads) && loads.iter().all(|load| load.readers.close())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn only_a_load_without_readers_is_closed_and_nobody_joins_it_then() {
        let readers = Readers::new(Instant::now());
        assert!(readers.join());
        readers.leave();
        assert!(!readers.close());
        readers.leave();
        assert!(readers.join() && !readers.close());
        readers.leave();
        assert!(readers.close() && !readers.join() && readers.close());
    }

    #[tokio::test]
    async fn another_node_is_a_reader_until_it_stops_asking() {
        let readers = Readers::new(Instant::now());
        let mut gone = Box::pin(readers.until_gone());
        assert!((&mut gone).now_or_never().is_none());
        let asked = Instant::now();
        readers.expect_poll();
        assert!(gone.await >= asked && asked.elapsed() >= POLL_GAP_MAX);
        let mut back = Box::pin(readers.until_back());
        assert!((&mut back).now_or_never().is_none());
        assert!(readers.join());
        back.await;
    }
}
