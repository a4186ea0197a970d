//! A node's role in its shard: its primary, its data, and the replicas that form a quorum.

use crate::{databases, notifications, roles, saving};
use larder_cluster::id::{Id, ShardId};
use larder_cluster::in_sync::InSyncTracker;
use larder_cluster::topology::TopologyChange;
use larder_config::{AppendSync, Durability};
use larder_engine::Engine;
use larder_engine::clients::WriteHold;
use larder_engine::cluster::{ClusterView, Health};
use larder_engine::feature::NodeEvent;
use larder_engine::replication::{Completeness, Provenance, QuorumRule, ShardEpoch};

/// The role that the node has taken from the topologies so far.
#[derive(Debug, Default)]
pub struct ShardRole {
    /// The shard whose data the node holds.
    shard: Option<ShardId>,
    /// Whether the data that the node started with belongs to the shard it joins first.
    keeps_data: bool,
    /// The data epoch in which the node has discarded the data of an abandoned shard.
    discarded_epoch: Option<u64>,
    /// Whether the topology has ever listed the node.
    is_known: bool,
    /// The node's primary.
    primary_id: Option<Id>,
    /// The epoch of the shard in the last topology, and whether the node was in sync then.
    epoch: Option<u64>,
    was_in_sync: bool,
    in_sync_tracker: InSyncTracker,
    /// The epoch in which the node hands its shard over, and whether it has already given up that epoch.
    handing_over: Option<(u64, bool)>,
    /// The end of the stream after the hand-over's last request for acknowledgements.
    acks_requested_at: Option<u64>,
}

/// The next step of a handover.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandoverStep {
    /// The epoch in which the node accepts no more writes.
    pub epoch: u64,
    /// The change to request until it takes effect.
    pub change: TopologyChange,
}

impl ShardRole {
    /// `keeps_data` is set for a node that was a member before, and has its data from then.
    pub fn new(keeps_data: bool) -> ShardRole {
        ShardRole { keeps_data, ..ShardRole::default() }
    }

    /// Takes the role that the topology assigns. The caller holds the barrier.
    pub fn apply(&mut self, engine: &Engine, view: &ClusterView) {
        if view.shard != self.shard {
            let is_own = self.shard.is_none() && std::mem::take(&mut self.keeps_data);
            self.shard = view.shard;
            if !is_own {
                // The data belongs to slots that other shards have now.
                discard_data(engine);
            }
        }
        let is_registered = !view.is_outdated && view.topology.node(view.me).is_some();
        let is_free = is_registered && view.shard.is_none() && !view.topology.shards().is_empty();
        // A node that returns without a shard has given its slots away, whatever its files say.
        if is_free && std::mem::take(&mut self.keeps_data) || has_foreign_data(engine, view) {
            discard_data(engine);
        }
        if self.handing_over.is_some_and(|(epoch, _)| view.own_shard().map(|shard| shard.epoch) != Some(epoch)) {
            engine.cluster.set_handed_over(engine.clock.steady_ms());
            self.end_hand_over(engine);
        }
        let was_known = std::mem::replace(&mut self.is_known, view.topology.node(view.me).is_some());
        if was_known && !self.is_known {
            tracing::warn!(
                "this node was removed from its cluster: stop it. If it is started again with this folder, it rejoins \
                 without keys"
            );
        }
        let primary = view.own_shard().filter(|_| !view.is_primary).map(|shard| shard.primary);
        let target = primary.and_then(|id| view.address_of(id)).map(|(host, port)| (host.to_owned(), port));
        let previous = std::mem::replace(&mut self.primary_id, primary);
        let former_primary = previous.filter(|_| view.is_primary && engine.replication.is_synced_with_upstream());
        if view.is_primary && previous.is_some() && self.has_all_writes(engine) {
            engine.replication.set_completeness(Completeness::Complete);
        }
        self.epoch = view.own_shard().map(|shard| shard.epoch);
        self.was_in_sync = view.own_shard().is_some_and(|shard| shard.in_sync.contains(&view.me));
        if roles::switch_role(engine, target.clone()) {
            former_primary.into_iter().for_each(|id| engine.replication.set_former_primary(id));
            engine.announce(NodeEvent::RoleChanged);
            match (target, view.shard) {
                (Some((host, port)), _) => tracing::info!(%host, port, "now a replica of its shard's primary"),
                (None, Some(shard)) => tracing::info!(%shard, "now the primary of its shard"),
                (None, None) => tracing::info!("no longer a member of any shard"),
            }
        }
        apply_lead(engine, view);
        roles::settle_data(engine);
    }

    /// Whether this replica has all writes that its primary has acknowledged, as that has stopped or handed over.
    fn has_all_writes(&self, engine: &Engine) -> bool {
        let Some(epoch) = self.epoch else { return false };
        let has_waited = engine.cluster.is_released(epoch) || engine.settings.durability() == Durability::Quorum;
        has_waited && self.was_in_sync || engine.replication.final_epoch() == Some(epoch)
    }

    /// The change by which a restarted node takes its shard, if it has saved all writes and the members that the cluster
    /// counts on stay away.
    pub fn claim_shard(&self, engine: &Engine, view: &ClusterView) -> Option<TopologyChange> {
        let shard =
            view.own_shard().filter(|shard| !shard.has_complete_copy(view.me) && !shard.lacks_complete_copy())?;
        let has_all_writes = if view.is_primary {
            engine.replication.completeness() == Completeness::Complete
        } else {
            engine.replication.final_epoch() == Some(shard.epoch)
        };
        let peers = engine.cluster.peers();
        let is_away = |id: Id| peers.get(&id).is_some_and(|peer| peer.health == Health::Failed);
        let is_due = has_all_writes
            && !engine.loading.is_on()
            && !engine.cluster.is_leaving()
            && shard.members().filter(|id| shard.has_complete_copy(*id)).all(is_away);
        is_due.then_some(TopologyChange::Promote {
            shard: view.shard?,
            epoch: shard.epoch,
            node: view.me,
            forced: true,
        })
    }

    /// Discards the keys of a shard that the cluster has abandoned, in memory and on disk. Returns the change that lets the
    /// node get a role again. The caller does not hold the barrier.
    pub fn discard_abandoned_data(&mut self, engine: &Engine, view: &ClusterView) -> Option<TopologyChange> {
        // A snapshot that is being loaded would add keys afterwards.
        if !view.topology.has_abandoned_data(view.me) || view.is_outdated || engine.loading.is_on() {
            return None;
        }
        let data_epoch = view.topology.node(view.me)?.data_epoch;
        if self.discarded_epoch.replace(data_epoch) != Some(data_epoch) {
            self.keeps_data = false;
            let emptied = engine.barrier.run_exclusive(|| {
                discard_data(engine);
                saving::flush::empty_snapshot(engine)
            });
            tracing::warn!(
                "this node discarded its keys, as other shards have taken over its slots (cluster-abandon-after)"
            );
            if let Err(failure) = emptied {
                tracing::error!(
                    "the discarded keys may return at the next start; repair this, and run SAVE: {failure}"
                );
            }
        }
        Some(TopologyChange::DiscardData { node: view.me, data_epoch })
    }

    /// Hands the shard over to a replica, if `to` names one.
    ///
    /// Writes are held until the replica has them all. Then the node gives up its epoch, and all commands wait for the
    /// next one. That epoch promotes the replica, or this node again if the replica is no longer available.
    pub fn hand_over(&mut self, engine: &Engine, view: &ClusterView, to: Option<Id>) -> Option<HandoverStep> {
        let shard = view.own_shard().filter(|_| view.is_primary);
        let (Some(id), Some(shard)) = (view.shard, shard) else {
            self.end_hand_over(engine);
            return None;
        };
        let epoch = shard.epoch;
        if self.handing_over.is_some_and(|(of, _)| of != epoch) {
            self.end_hand_over(engine);
        }
        let to = to.filter(|to| shard.in_sync.contains(to) && *to != view.me);
        // This node may leave the shard next, and its files would be the only ones with the data.
        let to = to.filter(|to| self.handing_over.is_some() || !engine.replication.lacks_aof_base(*to));
        let has_given_up = self.handing_over.is_some_and(|(_, has_given_up)| has_given_up);
        if !has_given_up {
            let Some(to) = to else {
                if self.handing_over.is_some() {
                    tracing::warn!("the shard is not handed over: the replica is out of sync, or no longer takes it");
                }
                self.end_hand_over(engine);
                return None;
            };
            if self.handing_over.is_none() {
                self.handing_over = Some((epoch, false));
                engine.barrier.run_exclusive(|| {
                    engine.announce(NodeEvent::StreamJoined);
                    engine.clients.hold_writes(WriteHold::HandOver, true);
                });
                notifications::announce_handover(engine, epoch);
                tracing::info!(%to, "handing the shard over");
            }
            let end = engine.replication.offset();
            if !engine.replication.cluster_replicas().iter().any(|one| one.node == to && one.acked >= end) {
                // Each request moves the end, which a distant replica would never reach.
                if self.acks_requested_at != Some(end) {
                    engine.replication.request_acks();
                    self.acks_requested_at = Some(engine.replication.offset());
                }
                return None;
            }
            self.handing_over = Some((epoch, true));
            engine.cluster.set_handing_over(true);
        }
        let change = TopologyChange::Promote { shard: id, epoch, node: to.unwrap_or(view.me), forced: false };
        Some(HandoverStep { epoch, change })
    }

    /// The replica to promote if this node stops: of those in sync, the one with the highest offset.
    pub fn next_primary(&self, engine: &Engine, view: &ClusterView) -> Option<Id> {
        let shard = view.own_shard().filter(|_| view.is_primary)?;
        let following = engine.replication.cluster_replicas();
        let fit = following.iter().filter(|one| shard.in_sync.contains(&one.node));
        fit.max_by_key(|one| one.acked).map(|one| one.node)
    }

    fn end_hand_over(&mut self, engine: &Engine) {
        if self.handing_over.take().is_some() {
            engine.cluster.set_handing_over(false);
            engine.clients.hold_writes(WriteHold::HandOver, false);
        }
    }

    /// Reviews the replicas if the node is the primary of its shard. Returns the changes to request.
    pub fn review_replicas(&mut self, engine: &Engine, view: &ClusterView) -> Vec<TopologyChange> {
        let shard = view.shard.filter(|_| engine.cluster.holds_lease(view));
        let Some(shard) = shard else {
            engine.replication.set_quorum(QuorumRule::Unreachable, QuorumRule::Unreachable, QuorumRule::Unreachable);
            return Vec::new();
        };
        let (now, end) = (engine.cluster.now(), engine.replication.offset());
        let review =
            self.in_sync_tracker.update(now, &view.topology, shard, end, &engine.replication.cluster_replicas());
        let all_of = |nodes: Option<_>| nodes.map_or(QuorumRule::Unreachable, QuorumRule::All);
        let synced = QuorumRule::All(review.in_sync);
        engine.replication.set_quorum(all_of(review.required_acks), all_of(review.promotable), synced);
        // Each request moves the end of the stream, which the successor has to reach.
        if review.wants_acks && self.handing_over.is_none() {
            engine.replication.request_acks();
        }
        review.changes
    }
}

/// Discards the keys of a former shard, in memory and in the append-only file. The caller holds the barrier.
fn discard_data(engine: &Engine) {
    databases::discard(engine);
    engine.replication.discard_stream(&engine.store);
}

/// Whether the node's data belongs to a shard that it has left, as that of its files may.
fn has_foreign_data(engine: &Engine, view: &ClusterView) -> bool {
    let Provenance::Shard(written) = engine.replication.provenance() else { return false };
    let is_later = view.topology.cluster() == Some(written.cluster) && view.topology.epoch() >= written.epoch;
    is_later && !view.is_outdated && view.shard != Some(written.shard)
}

/// Tells the stream in which epoch the node is the valid primary, if in any. The caller holds the barrier.
fn apply_lead(engine: &Engine, view: &ClusterView) {
    let lead = || {
        let shard = view.own_shard().filter(|shard| view.is_primary && shard.has_valid_primary())?;
        Some(ShardEpoch { cluster: view.topology.cluster()?, shard: view.shard?, epoch: shard.epoch })
    };
    if engine.replication.set_lead(&engine.store, lead(), engine.settings.appendfsync() == AppendSync::Always) {
        engine.announce(NodeEvent::RoleChanged);
    }
}

/// Discards what the node has just loaded, if it has left the shard of that data before or meanwhile. The caller does not
/// hold the barrier.
pub fn discard_foreign_data(engine: &Engine) {
    if !engine.cluster.is_on() {
        return;
    }
    engine.barrier.run_exclusive(|| {
        let view = engine.cluster.view();
        if engine.replication.has_discarded() || has_foreign_data(engine, &view) {
            discard_data(engine);
            apply_lead(engine, &view);
        }
    });
}

/// Whether cluster replicas may sync from this node, which requires its lease.
///
/// A primary that returns from a crash without its data must not make its replicas drop theirs, too.
pub fn may_feed_cluster(engine: &Engine) -> bool {
    engine.cluster.is_on() && engine.cluster.holds_lease(&engine.cluster.view())
}
