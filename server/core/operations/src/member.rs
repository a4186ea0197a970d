//! What a member of a cluster does between its control plane and its data. The caller owns the sockets and the leases.

use crate::shard_role::{HandoverStep, ShardRole};
use crate::{notifications, roles, saving, slot_keys, topology};
use larder_cluster::consensus::journal::Disk;
use larder_cluster::control_plane::{ControlPlane, ControlRequest};
use larder_cluster::life::StopStage;
use larder_cluster::node_state::NodeState;
use larder_cluster::shard_lease::{ABANDON_DELAY_MIN, PrimaryContact, QuietShards};
use larder_cluster::topology::{Topology, TopologyChange};
use larder_engine::Engine;
use larder_engine::cluster::ClusterView;
use larder_engine::feature::NodeEvent;
use std::sync::Arc;
use std::time::Duration;

/// Ticks between two reviews of the node's role.
const REVIEW_TICKS: u64 = 2;

/// Ticks between two reports for `cluster-abandon-after`.
const ABANDONMENT_TICKS: u64 = 5;

/// The setting `cluster-abandon-after`, which does not change while the node is a member.
pub fn abandon_delay(engine: &Engine) -> Option<Duration> {
    engine.settings.cluster_abandon_after().map(|delay| delay.max(ABANDON_DELAY_MIN))
}

/// A node from its start in a cluster until it stops or leaves.
#[derive(Debug)]
pub struct Member {
    role: ShardRole,
    ticks: u64,
}

impl Member {
    /// `keeps_data` is set for a node that was a member before, and has its data from then.
    pub fn new(keeps_data: bool) -> Member {
        Member { role: ShardRole::new(keeps_data), ticks: 0 }
    }

    /// Makes a topology the node's view, and takes the role that it assigns. The caller does not hold the barrier.
    pub fn install(&mut self, engine: &Engine, topology: Topology) -> Arc<ClusterView> {
        let prepared = engine.cluster.prepare_view(topology);
        engine.barrier.run_exclusive(|| {
            topology::install(engine, prepared);
            let view = engine.cluster.view();
            self.role.apply(engine, &view);
            engine.announce(NodeEvent::RoleSettled);
            view
        })
    }

    /// Ticks the control plane, and requests the changes that are due.
    ///
    /// Returns the epoch whose lease the node gives up, if any. That must take effect before the control plane's next step.
    pub fn tick<D: Disk>(
        &mut self,
        engine: &Engine,
        control: &mut ControlPlane<D>,
        contact: PrimaryContact,
        quiet_shards: impl FnOnce() -> Option<QuietShards>,
    ) -> Option<u64> {
        self.ticks += 1;
        let (now, view) = (engine.cluster.now(), engine.cluster.view());
        control.tick(now, node_state(engine, &view), contact);
        let stage = {
            let mut state = engine.life.lock();
            state.answer = control.stop_answer(now);
            state.has_successor = view.is_primary && control.hand_over_to().is_some();
            state.life.stage()
        };
        let mut changes = Vec::new();
        let mut relinquished = None;
        if self.ticks.is_multiple_of(REVIEW_TICKS) {
            notifications::announce_slot_moves(engine, &view);
            changes = self.role.review_replicas(engine, &view);
            changes.extend(engine.cluster.renouncement(&view));
            if stage == Some(StopStage::Withdrawing) {
                changes.extend(withdrawal(&view));
            } else if !engine.cluster.is_leaving() && engine.replication.has_ended() {
                changes.extend(renewal(&view));
            }
            if let Some(HandoverStep { epoch, change }) = self.role.hand_over(engine, &view, control.hand_over_to()) {
                relinquished = Some(epoch);
                changes.push(change);
            }
        }
        if self.ticks.is_multiple_of(ABANDONMENT_TICKS) {
            if let Some(delay) = abandon_delay(engine) {
                control.register_abandon_delay(now, delay);
            }
            if let Some(quiet) = quiet_shards() {
                control.report_quiet_shards(now, quiet);
            }
            changes.extend(self.role.discard_abandoned_data(engine, &view));
        }
        for change in changes {
            control.submit(now, 0, ControlRequest::Change(change));
        }
        relinquished
    }
}

fn node_state(engine: &Engine, view: &ClusterView) -> NodeState {
    // The position is settled once loading has ended, and may depend on the node's role. So it is read second.
    let is_loading = engine.loading.is_on() || view.is_outdated;
    let position = roles::position(engine);
    let intent = engine.life.lock().life.intent();
    NodeState {
        position,
        is_loading,
        refuses_writes: saving::refuses_writes(engine),
        has_stray_keys: slot_keys::has_stray_keys(engine, view),
        intent,
    }
}

/// The change that takes this replica out of the in-sync set. Otherwise the writes that need all replicas in sync would stall
/// until the primary has noticed that it is gone.
fn withdrawal(view: &ClusterView) -> Option<TopologyChange> {
    let shard = view.own_shard().filter(|shard| !view.is_primary && shard.in_sync.contains(&view.me))?;
    Some(TopologyChange::SetInSync {
        shard: view.shard?,
        epoch: shard.epoch,
        node: view.me,
        data_epoch: view.topology.node(view.me)?.data_epoch,
        is_in: false,
    })
}

/// The change that gives this primary a new epoch, after a stop was cancelled that had ended its stream.
fn renewal(view: &ClusterView) -> Option<TopologyChange> {
    let shard = view.own_shard().filter(|shard| view.is_primary && shard.has_valid_primary())?;
    Some(TopologyChange::Promote { shard: view.shard?, epoch: shard.epoch, node: view.me, forced: false })
}
