//! Keeps the function libraries of all primaries equal through restarts, failovers and slot moves.
//!
//! A change reaches every primary that serves or imports slots at the time. So libraries differ only if a node was away, or
//! has started from an older file or from none. A primary therefore merges them with those of the others whenever it begins to
//! serve slots, when another one is reachable again, and when it moves slots away. For each library, the later
//! [stamp](larder_engine::functions) wins.

use super::host::MoveHost;
use super::target_connection::TargetConnection;
use super::{CONFIRM_MAX, MoveError, RETRY_DELAY, connect};
use larder_cluster::id::Id;
use larder_engine::Engine;
use larder_engine::cluster::{ClusterView, Health};
use larder_engine::functions::{StampedLibraries, Stamps, read_stamped};
use larder_persist::rdb;
use std::collections::BTreeSet;
use std::time::Duration;

/// The comparisons that are left to do.
#[derive(Default)]
pub struct FunctionSync {
    /// The epoch in which this node serves slots, as of the last call.
    epoch: Option<u64>,
    is_due: bool,
    /// The primaries that were compared in this epoch.
    compared: BTreeSet<Id>,
    /// The earliest time for the next comparison.
    retry_at: Option<Duration>,
    /// The number of merges that had changed this node's libraries at the last call.
    merges: u64,
    /// The nodes that were unreachable at the last call.
    unreachable: BTreeSet<Id>,
}

impl FunctionSync {
    /// Takes a topology. Returns whether [`FunctionSync::run`] has work.
    pub fn is_due(&mut self, engine: &Engine, view: &ClusterView) -> bool {
        let has_slots = view.is_primary && view.slot_ranges().iter().any(|range| Some(range.shard) == view.shard);
        let is_serving = has_slots && engine.cluster.holds_lease(view);
        let epoch = if is_serving { view.own_shard().map(|shard| shard.epoch) } else { None };
        let merges = engine.functions.merges();
        if epoch != self.epoch {
            *self = FunctionSync { epoch, is_due: is_serving, merges, ..FunctionSync::default() };
            engine.functions.set_compared(false);
        }
        if merges != self.merges && !self.is_due {
            // Others may lack the same change. The delay lets one that is under way arrive first.
            self.merges = merges;
            self.compared.clear();
            self.retry_at = Some(engine.cluster.now() + RETRY_DELAY);
            self.is_due = is_serving;
        }
        let peers = engine.cluster.peers();
        let unreachable = peers.iter().filter(|(_, peer)| peer.health == Health::Failed).map(|(id, _)| *id).collect();
        for id in &self.unreachable - &unreachable {
            self.compared.remove(&id);
            self.is_due = is_serving;
        }
        self.unreachable = unreachable;
        self.is_due
    }

    /// Compares with the other primaries that are reachable.
    pub fn run(&mut self, engine: &Engine, host: &dyn MoveHost, view: &ClusterView) {
        if !self.is_due || self.retry_at.is_some_and(|at| engine.cluster.now() < at) {
            return;
        }
        let shards = view.slot_ranges().iter().filter_map(|range| view.topology.shard(range.shard));
        let mut others: BTreeSet<Id> = shards.map(|shard| shard.primary).collect();
        others.retain(|id| *id != view.me && !self.unreachable.contains(id));
        self.retry_at = None;
        for id in &others - &self.compared {
            match connect(engine, host, view, id).and_then(|mut other| merge(engine, host, view, &mut other)) {
                Ok(()) => drop(self.compared.insert(id)),
                Err(why) => {
                    tracing::debug!(node = %id, "cannot compare the function libraries, retrying: {why}");
                    self.retry_at = Some(engine.cluster.now() + RETRY_DELAY);
                }
            }
        }
        self.is_due = self.retry_at.is_some();
        if !self.is_due || !self.compared.is_empty() {
            engine.functions.set_compared(true);
        }
    }
}

/// Gives this node and another primary the later state of each library.
pub fn merge(
    engine: &Engine,
    host: &dyn MoveHost,
    view: &ClusterView,
    other: &mut TargetConnection<'_>,
) -> Result<(), MoveError> {
    let (record, dump) = other.function_dump()?;
    let stamps = Stamps::from_record(&record).ok_or(MoveError::InvalidLibraries)?;
    let theirs = read_stamped(&dump, stamps).map_err(|_| MoveError::InvalidLibraries)?;
    let own = engine.functions.stamped();
    if !own.later_than(&theirs).is_empty() {
        send_libraries(other, &own)?;
    }
    if !theirs.later_than(&own).is_empty() {
        // This node changes its own libraries like any others, so that its replicas get them.
        send_libraries(&mut connect(engine, host, view, view.me)?, &theirs)?;
    }
    Ok(())
}

/// The receiver compares the stamps again, since a client may have changed a library meanwhile.
fn send_libraries(node: &mut TargetConnection<'_>, libraries: &StampedLibraries) -> Result<(), MoveError> {
    let dump = rdb::dump_libraries(libraries.codes.values().map(|code| &**code));
    node.send(&[b"FUNCTION", b"RESTORE", &dump, &libraries.stamps.to_record()])?;
    Ok(node.wait_for_replies(CONFIRM_MAX)?)
}
