//! A node's role in its shard: its primary, its data, and the replicas that form a quorum.

use crate::{databases, notifications, roles, saving};
use larder_base::files::FileIoError;
use larder_cluster::id::{Id, ShardId};
use larder_cluster::in_sync::InSyncTracker;
use larder_cluster::topology::TopologyChange;
use larder_config::{AppendSync, Durability};
use larder_engine::Engine;
use larder_engine::clients::WriteHold;
use larder_engine::cluster::ClusterView;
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
    /// The epoch in which the shard had stopped then.
    stopped_in: Option<u64>,
    in_sync_tracker: InSyncTracker,
    /// The epoch in which the node hands its shard over, and whether it has already given up that epoch.
    handing_over: Option<(u64, bool)>,
    /// The end of the stream after the hand-over's last request for acknowledgements.
    acks_requested_at: Option<u64>,
    /// The successor that has to catch up, and what it had acknowledged when it was named.
    first_ack: Option<(Id, u64)>,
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
        self.discard_if_moved(engine, view);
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
        self.stopped_in = view.own_shard().and_then(|shard| shard.stopped_in);
        self.was_in_sync = view.own_shard().is_some_and(|shard| shard.in_sync.contains(&view.me));
        if roles::switch_role(engine, target.clone()) {
            engine.announce(NodeEvent::RoleChanged);
            match (target, view.shard) {
                (Some((host, port)), _) => tracing::info!(%host, port, "now a replica of its shard's primary"),
                (None, Some(shard)) => tracing::info!(%shard, "now the primary of its shard"),
                (None, None) => tracing::info!("no longer a member of any shard"),
            }
        }
        apply_lead(engine, view);
        // The statement of the new epoch is no data, so it comes before this.
        if let Some(id) = former_primary {
            engine.replication.set_former_primary(id);
        }
        roles::settle_data(engine);
        if engine.clients.holds_writes_for(WriteHold::StreamEnd) && !engine.replication.has_ended() {
            engine.clients.hold_writes(WriteHold::StreamEnd, false);
        }
    }

    /// Discards the data if it belongs to slots that other shards have now.
    fn discard_if_moved(&mut self, engine: &Engine, view: &ClusterView) {
        let is_member = view.topology.node(view.me).is_some();
        let before = std::mem::replace(&mut self.shard, view.shard);
        if before.is_some() && before != view.shard {
            let was_removed_with_data = !is_member && self.primary_id.is_none();
            if was_removed_with_data || view.topology.has_abandoned_data(view.me) {
                return set_data_aside(engine);
            }
            discard_data(engine);
            // Other nodes have these keys, so a later start has nothing to set aside.
            if !engine.replication.is_replaying() {
                saving::flush::empty_snapshot(engine).unwrap_or_else(log_kept_snapshot);
            }
            return;
        }
        let is_free = is_member && !view.is_outdated && view.shard.is_none() && !view.topology.shards().is_empty();
        if before != view.shard && !std::mem::take(&mut self.keeps_data) {
            discard_data(engine);
        } else if is_free && std::mem::take(&mut self.keeps_data) || has_foreign_data(engine, view) {
            // The node has lost its slots while it was away, whatever its files say.
            set_data_aside(engine);
        }
    }

    /// Whether this replica has all writes that its primary has acknowledged, as that has stopped or handed over.
    fn has_all_writes(&self, engine: &Engine) -> bool {
        let Some(epoch) = self.epoch else { return false };
        let has_waited = engine.cluster.is_released(epoch) || engine.settings.durability() == Durability::Quorum;
        has_waited && self.was_in_sync || engine.replication.final_epoch() == self.stopped_in.or(self.epoch)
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
            engine.barrier.run_exclusive(|| set_data_aside(engine));
            tracing::warn!(
                "this node discarded its keys, as other shards have taken over its slots (cluster-abandon-after)"
            );
        }
        Some(TopologyChange::DiscardData { node: view.me, data_epoch })
    }

    /// Hands the shard over to a replica, if `to` names one.
    ///
    /// Writes are held until the replica has them all, and is in sync. Then the node gives up its epoch, and all commands wait for the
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
        let is_in_sync = |to: &Id| shard.in_sync.contains(to);
        let to = to.filter(|to| *to != view.me && (is_in_sync(to) || self.is_catching_up(engine, *to)));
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
                if !is_in_sync(&to) {
                    tracing::warn!("writes wait until a replica has caught up, before this node stops");
                }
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
            if !is_in_sync(&to) {
                return None;
            }
            self.handing_over = Some((epoch, true));
            engine.cluster.set_handing_over(true);
        }
        let node = to.filter(is_in_sync).unwrap_or(view.me);
        Some(HandoverStep { epoch, change: TopologyChange::Promote { shard: id, epoch, node, forced: false } })
    }

    /// Whether this node stops, and a replica that is out of sync has made progress since it was named as the successor. Under
    /// load it would stay behind unless writes are held. One that hangs delays no write.
    fn is_catching_up(&mut self, engine: &Engine, to: Id) -> bool {
        let replicas = engine.replication.cluster_replicas();
        let Some(replica) = replicas.iter().find(|one| one.node == to && engine.cluster.is_leaving()) else {
            self.first_ack = None;
            return false;
        };
        self.first_ack.take_if(|(named, _)| *named != to);
        replica.acked > self.first_ack.get_or_insert((to, replica.acked)).1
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

/// Like [`discard_data`], for keys that no other node may have. Their snapshot gets another name.
fn set_data_aside(engine: &Engine) {
    let has_unsaved_keys = engine.store.has_keys_beside(None) && engine.saves.status(engine.change_count()).changes > 0;
    if has_unsaved_keys && !engine.loading.is_on() && !engine.settings.save().is_empty() {
        // A failure is logged, and leaves the previous snapshot.
        let _ = saving::save(engine);
    }
    discard_data(engine);
    // A snapshot that is being loaded is set aside afterwards.
    if !engine.replication.is_replaying() {
        set_snapshot_aside(engine);
    }
}

fn set_snapshot_aside(engine: &Engine) {
    match saving::flush::set_snapshot_aside(engine) {
        Ok(None) => {}
        Ok(Some(path)) => tracing::warn!(
            "other nodes have this node's slots now, so its snapshot is set aside. If the cluster has lost these keys, \
             restore those that cannot be loaded again: larder restore --kept --at 127.0.0.1:{} {}",
            engine.ports.announced(),
            path.display()
        ),
        Err(failure) => log_kept_snapshot(failure),
    }
}

fn log_kept_snapshot(failure: FileIoError) {
    tracing::error!("the discarded keys may return at the next start; repair this, and run SAVE: {failure}");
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
            set_snapshot_aside(engine);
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
