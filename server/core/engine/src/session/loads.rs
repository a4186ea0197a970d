//! The loads that the requests of a connection wait for, on a node with a loader.

use super::Awaited;
use larder_base::hash::ProcessHasher;
use std::collections::HashMap;
use std::sync::Arc;

/// The most keys whose waits are timed.
const POLLED_MAX: usize = 20_000;

/// The loads that the received requests of a connection have joined.
#[derive(Default)]
pub struct JoinedLoads {
    pub by_key: HashMap<Box<[u8]>, Arc<dyn Awaited>, ProcessHasher>,
    /// The one that the next request waits for.
    pub awaited: Option<Arc<dyn Awaited>>,
    /// Whether a request has waited. The connection then decides how long the loads apply.
    pub has_waited: bool,
    /// When the first one was joined, in `Clock::steady_ms`.
    pub since_ms: u64,
}

/// The keys for which another node was told to ask again, so that its last request counts as a miss. By the key's hash,
/// with the times of the first request and the latest one.
#[derive(Default)]
pub struct PolledReads(HashMap<u64, (u64, u64)>);

impl PolledReads {
    /// After this time without a request, the other node has given up.
    const IDLE_MS_MAX: u64 = 1000;

    pub fn note_poll(&mut self, hash: u64, now_ms: u64) {
        if self.0.len() < POLLED_MAX || self.0.contains_key(&hash) {
            self.0.entry(hash).or_insert((now_ms, now_ms)).1 = now_ms;
        }
    }

    /// Ends the wait for a key. Returns when it began.
    pub fn take(&mut self, hash: u64, now_ms: u64) -> Option<u64> {
        let is_awaited = |(_, last_ms): &(u64, u64)| now_ms < last_ms + PolledReads::IDLE_MS_MAX;
        let times = self.0.remove(&hash).filter(is_awaited);
        if self.0.values().next().is_some_and(|times| !is_awaited(times)) {
            self.0.retain(|_, times| is_awaited(times));
        }
        times.map(|(since_ms, _)| since_ms)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
