//! Whether the node leaves its place in the cluster: it stops, or has handed its shard to a replica.

use super::view::Cluster;
use larder_cluster::life::LINGER_MAX;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

#[derive(Default)]
pub(super) struct DepartureState {
    is_on: AtomicBool,
    /// Until when the node waits for its successor to serve, in `Clock::steady_ms`. Then it redirects clients anyway.
    successor_awaited_until_ms: AtomicU64,
    /// Whether the node's last time as a primary has ended with a hand-over.
    pub(super) has_handed_over: AtomicBool,
}

impl Cluster {
    /// Whether the node has told its cluster that it is about to stop.
    pub fn is_leaving(&self) -> bool {
        self.leaving.is_on.load(Relaxed)
    }

    pub fn set_leaving(&self, is_on: bool) {
        self.leaving.is_on.store(is_on, Relaxed);
    }

    /// Notes that the node has handed its shard to a replica.
    pub fn set_handed_over(&self, steady_ms: u64) {
        self.leaving.successor_awaited_until_ms.store(steady_ms + LINGER_MAX.as_millis() as u64, Relaxed);
        self.leaving.has_handed_over.store(true, Relaxed);
    }

    /// Whether the node is a former primary whose successor got all its writes.
    pub fn has_handed_over(&self) -> bool {
        self.leaving.has_handed_over.load(Relaxed)
    }

    /// Notes that a primary has accepted this node as its replica, which it does only while it serves.
    pub fn note_primary_serves(&self) {
        self.leaving.successor_awaited_until_ms.store(0, Relaxed);
    }

    /// Whether the successor may still redirect clients back to this node.
    pub fn awaits_successor(&self, steady_ms: u64) -> bool {
        steady_ms < self.leaving.successor_awaited_until_ms.load(Relaxed)
    }
}
