//! What this node remembers of the commands with which an operator assembles a cluster. All of it may be lost in a
//! restart; the topology has the rest.

use super::view::{Cluster, ClusterView};
use larder_cluster::id::Id;
use larder_wire::slot::Slot;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// How long a removed node is remembered, as in Redis.
const REMOVED_MAX: Duration = Duration::from_secs(60);

/// Removed nodes that are remembered at a time.
const REMOVED_NODES_MAX: usize = 1000;

/// The state of `CLUSTER SETSLOT MIGRATING` and `IMPORTING`. It says where `MIGRATE` may move a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotMark {
    Migrating(Id),
    Importing(Id),
}

#[derive(Default)]
pub(super) struct ManualState {
    marks: Mutex<BTreeMap<Slot, SlotMark>>,
    /// The nodes that were removed from the cluster, and when.
    removed: Mutex<BTreeMap<Id, Duration>>,
    /// `CLUSTER SET-CONFIG-EPOCH`; 0 if it was not used.
    config_epoch: AtomicU64,
}

impl Cluster {
    /// Marks a slot, or removes its mark.
    pub fn mark_slot(&self, slot: Slot, mark: Option<SlotMark>) {
        let mut marks = self.manual.marks.lock();
        match mark {
            Some(mark) => marks.insert(slot, mark),
            None => marks.remove(&slot),
        };
    }

    pub fn slot_marks(&self) -> BTreeMap<Slot, SlotMark> {
        self.manual.marks.lock().clone()
    }

    /// Keeps the marks that still apply: a slot can only leave its owner, and only arrive elsewhere.
    pub(super) fn drop_outdated_marks(&self, view: &ClusterView) {
        let mut marks = self.manual.marks.lock();
        marks.retain(|slot, mark| matches!(mark, SlotMark::Migrating(_)) == view.is_in_own_shard(slot.number()));
    }

    /// The node to which a slot may migrate.
    pub fn migration_target(&self, slot: Slot) -> Option<Id> {
        match self.manual.marks.lock().get(&slot) {
            Some(SlotMark::Migrating(target)) => Some(*target),
            Some(SlotMark::Importing(_)) | None => None,
        }
    }

    pub(super) fn note_removed_nodes(&self, before: &ClusterView, view: &ClusterView) {
        let (before, nodes) = (before.topology.nodes(), view.topology.nodes());
        if before.len() <= nodes.len() && before.keys().all(|id| nodes.contains_key(id)) {
            return;
        }
        let now = self.now();
        let mut removed = self.manual.removed.lock();
        removed.retain(|id, at| now.saturating_sub(*at) < REMOVED_MAX && !nodes.contains_key(id));
        let gone = before.keys().filter(|id| !nodes.contains_key(id));
        let free = REMOVED_NODES_MAX.saturating_sub(removed.len());
        removed.extend(gone.take(free).map(|id| (*id, now)));
    }

    /// Whether a node was removed from the cluster in the last minute.
    pub fn was_removed(&self, id: Id) -> bool {
        let removed = self.manual.removed.lock();
        removed.get(&id).is_some_and(|at| self.now().saturating_sub(*at) < REMOVED_MAX)
    }

    /// Sets the epoch that an operator has chosen. Returns whether there was none.
    pub fn set_config_epoch(&self, epoch: u64) -> bool {
        self.manual.config_epoch.compare_exchange(0, epoch, Relaxed, Relaxed).is_ok()
    }

    /// Forgets all of this when the node leaves its cluster.
    pub fn forget_manual_state(&self) {
        self.manual.marks.lock().clear();
        self.manual.removed.lock().clear();
        self.manual.config_epoch.store(0, Relaxed);
    }
}
