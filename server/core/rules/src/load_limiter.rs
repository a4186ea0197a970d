//! Limits the concurrent loads of a rule, and queues the keys that have to wait.

use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// A key that waits to be loaded: its stripe, database and name.
pub type WaitingKey = (usize, usize, Box<[u8]>);

/// The loads of one rule that are in progress. Only used if the rule has a limit.
#[derive(Debug, Default)]
pub struct LoadLimiter(Mutex<LoadQueue>);

#[derive(Debug, Default)]
struct LoadQueue {
    /// The leases of the loads, with their deadlines.
    open: Vec<(u64, u64)>,
    waiting: VecDeque<WaitingKey>,
}

/// The maximum length of the queue. Keys beyond that are not notified.
const WAITING_MAX: usize = 10_000;

impl LoadLimiter {
    fn state(&self) -> MutexGuard<'_, LoadQueue> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts a load unless `loads_max` are in progress. Returns whether it was started.
    pub fn try_start(&self, token: u64, until_ms: u64, loads_max: usize, now_ms: u64) -> bool {
        let mut state = self.state();
        let has_room = state.has_room(loads_max, now_ms);
        if has_room {
            state.open.push((token, until_ms));
        }
        has_room
    }

    /// Moves the time at which a load stops counting.
    pub fn renew(&self, token: u64, until_ms: u64) {
        self.state().open.iter_mut().filter(|(open, _)| *open == token).for_each(|load| load.1 = until_ms);
    }

    /// Ends a load. Does nothing if the token is unknown.
    pub fn finish(&self, token: u64) {
        self.state().open.retain(|(open, _)| *open != token);
    }

    /// Queues a key until another load ends.
    pub fn enqueue(&self, next: WaitingKey) {
        let mut state = self.state();
        if state.waiting.len() < WAITING_MAX {
            state.waiting.push_back(next);
        }
    }

    /// Takes the first key from the queue, if another load may start.
    pub fn next_waiting(&self, loads_max: usize, now_ms: u64) -> Option<WaitingKey> {
        let mut state = self.state();
        if state.has_room(loads_max, now_ms) { state.waiting.pop_front() } else { None }
    }
}

impl LoadQueue {
    fn has_room(&mut self, loads_max: usize, now_ms: u64) -> bool {
        self.open.retain(|(_, until)| now_ms < *until);
        self.open.len() < loads_max
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_holds_and_the_first_waiting_key_is_next() {
        let loads = LoadLimiter::default();
        let next = |name: &[u8]| (1, 0, name.into());
        assert!(loads.try_start(1, 100, 2, 0) && loads.try_start(2, 50, 2, 0));
        assert!(!loads.try_start(3, 100, 2, 0));
        loads.enqueue(next(b"a"));
        loads.enqueue(next(b"b"));
        assert_eq!(loads.next_waiting(2, 0), None);
        loads.finish(7);
        assert_eq!(loads.next_waiting(2, 0), None, "the token belongs to another load");
        loads.finish(1);
        assert_eq!(loads.next_waiting(2, 0), Some(next(b"a")));
        assert!(loads.try_start(4, 100, 2, 0));
        assert_eq!(loads.next_waiting(2, 49), None);
        assert_eq!(loads.next_waiting(2, 50), Some(next(b"b")), "one load has timed out");
        assert_eq!(loads.next_waiting(2, 50), None);
    }
}
