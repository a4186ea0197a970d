//! Keeps the function libraries of all primaries equal through restarts, failovers and slot moves.
//!
//! A change reaches every primary that serves at the time. So libraries differ only if a node was away, or has started from
//! an older file or from none. A primary therefore compares them with those of the others whenever it begins to serve
//! slots, when another one is reachable again, and before it moves slots away. The later
//! [stamp](larder_engine::functions) wins.

use super::target_connection::TargetConnection;
use super::{MoveError, RETRY_DELAY, connect};
use larder_cluster::id::Id;
use larder_engine::Engine;
use larder_engine::cluster::{ClusterView, Health};
use larder_engine::functions::{STAMP_FIELD, stamp_record};
use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::time::Instant;

/// The most rounds with one node. A client's change may come between a comparison and its consequence.
const ROUNDS_MAX: usize = 3;

/// The comparisons that are left to do.
#[derive(Default)]
pub struct FunctionSync {
    /// The epoch in which this node serves slots, as of the last call.
    epoch: Option<u64>,
    is_due: bool,
    /// The primaries that were compared in this epoch.
    compared: BTreeSet<Id>,
    failed_at: Option<Instant>,
    /// The nodes that were unreachable at the last call.
    unreachable: BTreeSet<Id>,
}

impl FunctionSync {
    /// Takes a topology. Returns whether [`FunctionSync::run`] has work.
    pub fn is_due(&mut self, engine: &Engine, view: &ClusterView) -> bool {
        let has_slots = view.is_primary && view.slot_ranges().iter().any(|range| Some(range.shard) == view.shard);
        let epoch = view.own_shard().filter(|_| has_slots && engine.cluster.holds_lease(view)).map(|shard| shard.epoch);
        if epoch != self.epoch {
            *self = FunctionSync { epoch, is_due: epoch.is_some(), ..FunctionSync::default() };
            engine.functions.set_compared(false);
        }
        let peers = engine.cluster.peers();
        let unreachable = peers.iter().filter(|(_, peer)| peer.health == Health::Failed).map(|(id, _)| *id).collect();
        for id in &self.unreachable - &unreachable {
            self.compared.remove(&id);
            self.is_due = epoch.is_some();
        }
        self.unreachable = unreachable;
        self.is_due
    }

    /// Compares with the other primaries that are reachable.
    pub fn run(&mut self, engine: &Engine, view: &ClusterView) {
        if !self.is_due || self.failed_at.is_some_and(|at| at.elapsed() < RETRY_DELAY) {
            return;
        }
        let shards = view.slot_ranges().iter().filter_map(|range| view.topology.shard(range.shard));
        let mut others: BTreeSet<Id> = shards.map(|shard| shard.primary).collect();
        others.retain(|id| *id != view.me && !self.unreachable.contains(id));
        self.failed_at = None;
        for id in &others - &self.compared {
            match connect(engine, view, id).and_then(|mut other| compare(engine, view, &mut other, true)) {
                Ok(()) => drop(self.compared.insert(id)),
                Err(why) => {
                    tracing::debug!(node = %id, "cannot compare the function libraries, retrying: {why}");
                    self.failed_at = Some(Instant::now());
                }
            }
        }
        self.is_due = self.failed_at.is_some();
        engine.functions.set_compared(!self.is_due || !self.compared.is_empty());
    }
}

/// Makes the libraries of this node and of another primary equal. One without slots has missed changes, and never wins.
pub fn compare(
    engine: &Engine,
    view: &ClusterView,
    other: &mut TargetConnection,
    has_slots: bool,
) -> Result<(), MoveError> {
    for _ in 0..ROUNDS_MAX {
        let other_stamp = other.cluster_info(STAMP_FIELD)?;
        let other_dump = other.function_dump()?;
        let (stamp, libraries) = (engine.functions.stamp(), engine.functions.libraries());
        if libraries.equal_dump(&other_dump) {
            return Ok(());
        }
        // This node changes its own libraries like any others, so that its replicas get them.
        let itself = || connect(engine, view, view.me);
        match other_stamp.map(|other_stamp| (other_stamp, stamp.cmp(if has_slots { &other_stamp } else { &0 }))) {
            Some((_, Ordering::Greater)) => replace(other, &libraries.dump(), stamp)?,
            Some((other_stamp, Ordering::Less)) => {
                tracing::info!(from = other.peer(), "taking the cluster's function libraries");
                replace(&mut itself()?, &other_dump, other_stamp)?;
            }
            // Libraries of earlier versions have no stamp. Each side gets what it lacks.
            Some((_, Ordering::Equal)) | None => {
                other.share_functions(libraries.iter().map(|library| &*library.code))?;
                let codes = larder_engine::functions::read_dump(&other_dump).unwrap_or_default();
                return Ok(itself()?.share_functions(codes.iter().map(Vec::as_slice))?);
            }
        }
    }
    Ok(())
}

fn replace(node: &mut TargetConnection, dump: &[u8], stamp: u64) -> Result<(), MoveError> {
    node.send(&[b"FUNCTION", b"RESTORE", dump, b"FLUSH"])?;
    node.wait_for_replies(super::CONFIRM_MAX)?;
    node.send(&[b"REPLCONF", b"CAPA", stamp_record(stamp).as_bytes()])?;
    Ok(node.wait_for_replies(super::CONFIRM_MAX)?)
}
