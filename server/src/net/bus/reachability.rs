//! Which nodes are reachable: what commands show about it, and what the log says while a node waits for others.

use super::link::{LinkCloseReason, LinkDirection};
use super::{Bus, DialTarget, MembershipState, WARN_INTERVAL};
use larder_cluster::bus::{Message, UPGRADE_ADVICE};
use larder_cluster::id::Id;
use larder_cluster::topology::{NodeEndpoint, Topology, TopologyChange};
use larder_engine::cluster::{ClusterRequest, ControlStatus, Health, Leadership, PeerStatus, PeerStatuses};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time outside a cluster, or without a leader, until the log explains why. It repeats that every
/// [`WARN_INTERVAL`].
const REPORT_AFTER: Duration = Duration::from_secs(3);

/// Nodes that are dialed at a time to test whether they are alive.
const PROBES_MAX: usize = 32;

/// After this time without a leader, a node relies on what it can reach itself. An election takes less.
const LEADERLESS_AFTER: Duration = Duration::from_millis(1500);

/// Measures how long the node has been waiting, and when it last logged that.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutageTimer {
    since: Option<Duration>,
    last_reported: Option<Duration>,
}

impl OutageTimer {
    /// How long the node has been waiting.
    fn elapsed(&mut self, now: Duration) -> Duration {
        now.saturating_sub(*self.since.get_or_insert(now))
    }

    /// Whether the log should mention the wait now. If so, it counts as logged.
    fn should_report(&mut self, now: Duration) -> bool {
        let should_report = match self.last_reported {
            None => self.elapsed(now) >= REPORT_AFTER,
            Some(last_reported) => now.saturating_sub(last_reported) >= WARN_INTERVAL,
        };
        if should_report {
            self.last_reported = Some(now);
        }
        should_report
    }
}

impl Bus {
    /// Records that a message came from a leader. Only these kinds show that the leader also hears this node.
    pub(super) fn note_leader_contact(&mut self, now: Duration, message: &Message) {
        if matches!(message, Message::Health(_) | Message::ReportReply { .. }) {
            self.leader_heard_at = now;
        }
    }

    /// Whether the node leads, or has heard from its leader recently. Raft alone does not tell: a node that does not vote
    /// starts no election, so it never forgets its leader.
    ///
    /// The silence and the [`LEADERLESS_AFTER`] that follows it add up to `cluster-node-timeout`.
    pub(super) fn knows_leader(&self, now: Duration) -> bool {
        let MembershipState::Joined(control) = &self.membership else { return false };
        let timeout = self.engine.settings.cluster_node_timeout();
        let silence_max = timeout.saturating_sub(LEADERLESS_AFTER).max(LEADERLESS_AFTER);
        let is_heard = now.saturating_sub(self.leader_heard_at) < silence_max;
        control.leader().is_some_and(|leader| leader == self.identity.node || is_heard)
    }

    /// Records why a dial attempt failed.
    pub(super) fn note_failure(&mut self, direction: LinkDirection, why: &LinkCloseReason) {
        let LinkDirection::To(target) = direction else { return };
        if let Some(dial) = self.dials.get_mut(&target) {
            dial.failure = Some(why.clone());
        }
    }

    /// Dials members without a link, different ones each time. This is only needed without a leader.
    /// A leader knows which nodes are alive.
    pub(super) fn probe_nodes(&mut self) {
        let MembershipState::Joined(control) = &self.membership else { return };
        let is_unlinked = |id: &Id| *id != self.identity.node && !self.links_by_node.contains_key(id);
        let unlinked: Vec<Id> = control.topology().nodes().keys().copied().filter(is_unlinked).collect();
        let turn = self.ticks as usize * PROBES_MAX % unlinked.len().max(1);
        let chosen = unlinked.iter().cycle().skip(turn).take(PROBES_MAX.min(unlinked.len()));
        chosen.for_each(|id| self.dial(DialTarget::Node(*id), None));
    }

    /// Logs why the node is not in a cluster yet, from time to time and when the reason changes.
    pub(super) fn warn_while_joining(&mut self, now: Duration) {
        let MembershipState::Joining(attempt) = &self.membership else { return };
        let awaited = attempt.waiting_for();
        if self.outage.elapsed(now) >= REPORT_AFTER {
            let seeds = (0..self.seeds.len()).map(DialTarget::Seed).collect::<Vec<_>>();
            let why = self.version_mismatch(&seeds).unwrap_or_else(|| awaited + &self.unreachable_peers(&seeds));
            self.warn(format!("this node has not joined a cluster yet: {why}"));
        }
    }

    /// Logs from time to time that the cluster has no leader, and once when it has one again.
    pub(super) fn watch_for_leader(&mut self, now: Duration, is_known: bool) {
        if is_known {
            if std::mem::take(&mut self.outage).last_reported.is_some() {
                tracing::info!("the cluster has a leader again");
            }
            return;
        }
        self.outage.elapsed(now);
        let MembershipState::Joined(control) = &self.membership else { return };
        let voters = control.members().voters;
        if !self.outage.should_report(now) {
            return;
        }
        if voters.is_empty() {
            tracing::warn!(
                "this node was admitted to a cluster, and waits for its leader. If all other nodes have lost their \
                 folders, stop this node and empty its folder too"
            );
        } else {
            let topology = control.topology();
            let others =
                voters.iter().filter_map(|voter| topology.node_by_number(voter.0)).map(|(id, _)| DialTarget::Node(id));
            let others: Vec<DialTarget> = others.collect();
            if let Some(mismatch) = self.version_mismatch(&others) {
                return tracing::warn!("the cluster has no leader: {mismatch}");
            }
            tracing::warn!(
                "the cluster has no leader and cannot fail over or change its topology until a majority of its {} voters is reachable. If they are \
                 lost for good, run `larder cluster recover`{}",
                voters.len(),
                self.unreachable_peers(&others)
            );
        }
    }

    /// Why a request must not run beside a member of another version: it would take that member for lost, or move data
    /// without it.
    pub(super) fn refusal_for_versions(&self, request: &ClusterRequest) -> Option<String> {
        let is_affected = match request {
            ClusterRequest::Change(change) => matches!(
                change,
                TopologyChange::Forget { .. }
                    | TopologyChange::SetLeaving { is_leaving: true, .. }
                    | TopologyChange::Replicate { .. }
                    | TopologyChange::ReleaseSlots { .. }
            ),
            ClusterRequest::Failover { .. } | ClusterRequest::PreviewRecovery | ClusterRequest::Recover => true,
            ClusterRequest::Meet { .. } | ClusterRequest::Reset { .. } => false,
        };
        if !is_affected {
            return None;
        }
        let MembershipState::Joined(control) = &self.membership else { return None };
        let other = self.engine.cluster.control_status().other_version.pop_first()?;
        let NodeEndpoint { host, port, .. } = &control.topology().node(other)?.facts.address;
        Some(format!("{host}:{port} runs with another protocol version, so nothing was changed. {UPGRADE_ADVICE}"))
    }

    /// Names a peer that has another protocol version. That explains a wait better than all other failures.
    fn version_mismatch(&self, targets: &[DialTarget]) -> Option<String> {
        targets.iter().find_map(|target| match &self.dials.get(target)?.failure {
            Some(LinkCloseReason::OtherVersion(why)) => Some(why.clone()),
            _ => None,
        })
    }

    /// Lists the peers that could not be reached and the reasons, as the end of a log line.
    fn unreachable_peers(&self, targets: &[DialTarget]) -> String {
        let line = |target: &DialTarget| {
            let why = match self.dials.get(target)?.failure.as_ref()? {
                LinkCloseReason::Closed => return None,
                LinkCloseReason::Refused => "nothing is listening there",
                LinkCloseReason::Silent => "accepts connections but does not answer",
                LinkCloseReason::Unreachable(why)
                | LinkCloseReason::Failed(why)
                | LinkCloseReason::OtherVersion(why) => why,
            };
            let (host, port) = self.address_of(*target)?;
            Some(format!("{host}:{port} ({why})"))
        };
        let lines: Vec<String> = targets.iter().filter_map(line).collect();
        if lines.is_empty() { String::new() } else { format!(". Unreachable: {}", lines.join(", ")) }
    }

    /// Publishes to commands who votes and leads, which nodes are unreachable, and the replication offsets of the
    /// others. Changes of health are logged.
    ///
    /// The data comes from the leader. Without a leader, it is what this node can reach itself.
    pub(super) fn publish_health(&mut self, now: Duration) {
        let is_leaderless = self.outage.since.is_some_and(|since| now.saturating_sub(since) >= LEADERLESS_AFTER);
        let MembershipState::Joined(control) = &self.membership else { return };
        let (topology, before) = (control.topology(), self.engine.cluster.peers());
        let mut silent = control.health().silent.clone();
        let mut other_version = control.health().other_version.clone();
        if is_leaderless {
            let is_unreachable =
                |id: &Id| !self.links_by_node.contains_key(id) && (silent.contains(id) || self.was_dialed(*id));
            silent = topology.nodes().keys().copied().filter(is_unreachable).collect();
            let has_other_version = |id: &Id| self.version_mismatch(&[DialTarget::Node(*id)]).is_some();
            other_version = silent.iter().copied().filter(has_other_version).collect();
        }
        silent.remove(&self.identity.node);
        let status = |id: &Id| {
            let offset = control.health().offsets.get(id).copied().unwrap_or(0);
            match silent.contains(id) {
                true => PeerStatus {
                    health: Health::Failed,
                    offset,
                    last_seen_ms: before.get(id).map_or(0, |it| it.last_seen_ms),
                },
                false => {
                    let is_waiting = is_leaderless && self.has_restarted(topology, *id);
                    let health = if is_waiting { Health::Loading } else { Health::Online };
                    PeerStatus { health, offset, last_seen_ms: self.engine.clock.now_ms() }
                }
            }
        };
        let status: PeerStatuses = topology.nodes().keys().map(|id| (*id, status(id))).collect();
        log_health_changes(topology, &before, &silent);
        let leadership = match control.leader() {
            _ if is_leaderless => Leadership::Lost,
            Some(leader) => Leadership::Led(leader),
            None => Leadership::Pending,
        };
        let voters = control.members().voters;
        let voters = voters.iter().filter_map(|voter| topology.node_by_number(voter.0)).map(|(id, _)| id).collect();
        self.engine.cluster.set_control_status(ControlStatus { leadership, voters, other_version });
        self.engine.cluster.set_peers(status);
    }

    /// Whether an attempt to dial a node has ended. It may have failed, or reached another node at that address.
    fn was_dialed(&self, id: Id) -> bool {
        self.dials.get(&DialTarget::Node(id)).is_some_and(|dial| !dial.not_before.is_zero())
    }

    /// Whether a linked node has restarted since it registered. It has no role until a leader registers it again.
    fn has_restarted(&self, topology: &Topology, id: Id) -> bool {
        let link = self.links_by_node.get(&id).and_then(|link| self.links.get(link));
        link.zip(topology.node(id)).is_some_and(|(link, node)| link.peer.incarnation != node.facts.incarnation)
    }
}

/// Logs which nodes stopped answering, and which answer again.
fn log_health_changes(topology: &Topology, before: &PeerStatuses, silent: &BTreeSet<Id>) {
    for (id, node) in topology.nodes() {
        let (host, port) = (&node.facts.address.host, node.facts.address.port);
        match (before.get(id).is_none_or(|status| status.health.is_up()), silent.contains(id)) {
            (true, true) => tracing::warn!("the node at {host}:{port} has stopped answering"),
            (false, false) => tracing::info!("the node at {host}:{port} is answering again"),
            _ => {}
        }
    }
}
