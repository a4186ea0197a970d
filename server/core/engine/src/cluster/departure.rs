//! What a stopping node knows about the effect of its stop on the cluster. `operations::departure` waits for it.

use super::view::{Cluster, ClusterView};
use larder_cluster::orchestrator::StopImpact;
use larder_cluster::topology::TopologyChange;
use parking_lot::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

/// How long to wait for the cluster's leader to say what would be lost, if there is none and no majority to elect one.
/// Its answer is valid for as long.
pub const ANSWER_MAX: Duration = Duration::from_secs(3);

/// How long a former primary waits for its successor to serve, before it redirects clients anyway.
const SUCCESSOR_AWAITED_MAX_MS: u64 = 2000;

/// Whether the node is stopping, and the leader's answer with its time on [`Cluster::now`].
#[derive(Default)]
pub(super) struct DepartureState {
    is_on: AtomicBool,
    /// Whether there is a leader, or enough voters are reachable to elect one.
    is_answer_expected: AtomicBool,
    departure: Mutex<Option<(Duration, StopImpact)>>,
    /// Whether the node is about to disconnect from its primary.
    is_withdrawing: AtomicBool,
    /// Until when the node waits for its successor to serve, in `Clock::steady_ms`.
    successor_awaited_until_ms: AtomicU64,
    /// Whether the node's last time as a primary has ended with a hand-over.
    pub(super) has_handed_over: AtomicBool,
}

impl Cluster {
    /// Whether the node is stopping, and should hand its shard over.
    pub fn is_leaving(&self) -> bool {
        self.leaving.is_on.load(Relaxed)
    }

    /// Sets what the cluster would lose if the node stopped now.
    pub fn set_departure(&self, departure: StopImpact) {
        *self.leaving.departure.lock() = Some((self.now(), departure));
    }

    /// Sets whether the cluster has a leader, or can elect one, so that an answer will come.
    pub fn set_departure_expected(&self, is_expected: bool) {
        self.leaving.is_answer_expected.store(is_expected, Relaxed);
    }

    /// What the cluster would lose, if the leader has answered recently.
    pub fn departure(&self) -> Option<StopImpact> {
        let (at, departure) = (*self.leaving.departure.lock())?;
        (self.now().saturating_sub(at) <= ANSWER_MAX).then_some(departure)
    }

    /// Whether the node is a primary whose shard has another candidate for promotion.
    pub fn has_candidates(&self) -> bool {
        let view = self.view();
        let leads = view.is_primary && (self.holds_lease(&view) || self.is_between_leases());
        leads && view.own_shard().is_some_and(|shard| shard.in_sync.len() > 1)
    }

    /// Notes that the node is about to disconnect from its primary.
    pub fn set_withdrawing(&self) {
        self.leaving.is_withdrawing.store(true, Relaxed);
    }

    /// The change that takes this replica out of the in-sync set before it disconnects. There is none if the shard's other
    /// copies stop too, since this one may be the first to return.
    pub fn withdrawal(&self, view: &ClusterView) -> Option<TopologyChange> {
        if !self.leaving.is_withdrawing.load(Relaxed) || view.is_primary || self.departure()?.is_last_copy {
            return None;
        }
        let shard = view.own_shard().filter(|shard| shard.in_sync.contains(&view.me))?;
        Some(TopologyChange::SetInSync {
            shard: view.shard?,
            epoch: shard.epoch,
            node: view.me,
            data_epoch: view.topology.node(view.me)?.data_epoch,
            is_in: false,
        })
    }

    /// Notes that the node has handed its shard to a replica.
    pub fn set_handed_over(&self, steady_ms: u64) {
        self.leaving.successor_awaited_until_ms.store(steady_ms + SUCCESSOR_AWAITED_MAX_MS, Relaxed);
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

    /// Marks the node as stopping.
    pub fn set_leaving(&self) {
        self.leaving.is_on.store(true, Relaxed);
    }

    /// See [`Cluster::set_departure_expected`].
    pub fn is_departure_expected(&self) -> bool {
        self.leaving.is_answer_expected.load(Relaxed)
    }
}
