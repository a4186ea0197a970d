//! Tracks which replicas are in sync, on the primary.
//!
//! A write is acknowledged at `quorum` once every in-sync member has it. The primary may see a change of the topology
//! late, so it always waits for a superset of the in-sync members ([`InSyncUpdate::required_acks`]):
//!
//! * Before it proposes a replica as in sync, it includes the replica in all acknowledgements and lets it reach the
//!   current end of the stream.
//! * After it proposes to remove a replica, it keeps waiting for it until the topology confirms the removal.

use super::id::{Id, ShardId};
use super::topology::{Topology, TopologyChange};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A replica is removed if it makes no progress for this long.
const LAG_MAX: Duration = Duration::from_millis(2500);

/// A replica is removed if it is disconnected for this long. A short reconnect does not matter.
const DISCONNECTED_MAX: Duration = Duration::from_millis(500);

/// The minimum time between two proposals about the same replica.
const PROPOSAL_INTERVAL: Duration = Duration::from_millis(500);

/// A replica can be added once it is at most this many bytes behind, or this much time. With many writes and a long
/// round trip, more bytes than that are always in flight.
const LAG_BYTES_MAX: u64 = 4 << 20;
const ADDED_LAG_MAX: Duration = Duration::from_secs(1);

/// At most this much of the time between two updates counts against a replica. During the rest, the primary was paused
/// or without its lease, and the replica could do nothing about that.
const UPDATE_GAP_MAX: Duration = Duration::from_millis(250);

/// A connected replica and the offset that it has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    pub node: Id,
    /// The data set that the replica has: see [`ClusterNode::data_epoch`](super::topology::ClusterNode::data_epoch).
    pub data_epoch: u64,
    pub acked: u64,
}

/// What the primary knows about its replicas.
#[derive(Debug, Default)]
pub struct InSyncTracker {
    /// The shard and the epoch that this state belongs to.
    shard_epoch: Option<(ShardId, u64)>,
    /// Replicas that are about to become in sync.
    candidates: BTreeMap<Id, SyncCandidate>,
    /// How far the in-sync replicas are behind, and since when.
    lag_watches: BTreeMap<Id, LagWatch>,
    /// The same for connected replicas that are too far behind to be added.
    catching_up: BTreeMap<Id, LagWatch>,
    /// The offsets at which replicas stopped. Writes wait for such a replica again only once it has moved on.
    stalled_at: BTreeMap<Id, u64>,
    last_proposals: BTreeMap<Id, Duration>,
    last_update: Option<Duration>,
    /// The clock of the lag watches. It advances by at most [`UPDATE_GAP_MAX`] at each update.
    watched: Duration,
}

#[derive(Clone, Copy, Debug)]
struct SyncCandidate {
    data_epoch: u64,
    /// The offset that the replica must reach before it is proposed: an end of the stream since the primary started
    /// to wait for it.
    min_offset: Option<u64>,
    is_proposed: bool,
    /// When the primary started to wait for it, by the clock of the lag watches.
    since: Duration,
}

#[derive(Clone, Copy, Debug)]
struct LagWatch {
    /// The offset that the replica should reach next.
    target_offset: u64,
    /// When the target was set.
    target_set_at: Duration,
    last_connected: Duration,
}

/// The result of [`InSyncTracker::update`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct InSyncUpdate {
    /// Replicas that must have a write before it is acknowledged at `quorum`. `None` if no write can be acknowledged.
    pub required_acks: Option<BTreeSet<Id>>,
    /// Replicas that may be promoted in place of the primary; `None` if that is unknown. A write that all of them
    /// have survives any promotion.
    pub promotable: Option<BTreeSet<Id>>,
    /// Replicas that are in sync or about to be.
    pub in_sync: BTreeSet<Id>,
    pub changes: Vec<TopologyChange>,
    /// Whether the primary should ask the replicas for their offsets.
    pub wants_acks: bool,
}

impl InSyncTracker {
    /// Updates the state of the replicas of a shard whose primary is this node. `end` is the end of its stream.
    pub fn update(
        &mut self,
        now: Duration,
        topology: &Topology,
        id: ShardId,
        end: u64,
        replicas: &[ReplicaProgress],
    ) -> InSyncUpdate {
        let Some(shard) = topology.shard(id) else { return InSyncUpdate::default() };
        if self.shard_epoch != Some((id, shard.epoch)) {
            *self = InSyncTracker { shard_epoch: Some((id, shard.epoch)), ..InSyncTracker::default() };
        }
        let gap = self.last_update.replace(now).map_or(Duration::ZERO, |last| now.saturating_sub(last));
        self.watched += gap.min(UPDATE_GAP_MAX);
        let members = &shard.replicas;
        self.catching_up.retain(|node, _| members.contains(node) && !shard.in_sync.contains(node));
        self.candidates.retain(|node, _| members.contains(node));
        self.lag_watches.retain(|node, _| members.contains(node));
        self.last_proposals.retain(|node, _| members.contains(node));
        self.stalled_at.retain(|node, acked| replicas.iter().any(|one| one.node == *node && one.acked == *acked));
        let mut update = InSyncUpdate::default();
        for node in members {
            let data_epoch = topology.node(*node).map_or(0, |node| node.data_epoch);
            let progress = replicas.iter().find(|one| one.node == *node && one.data_epoch == data_epoch);
            let change = match shard.in_sync.contains(node) {
                true => self.should_remove(*node, progress, end).then_some(false),
                false => self.should_add(*node, data_epoch, progress, end).then_some(true),
            };
            update.wants_acks |= self.candidates.contains_key(node) || self.catching_up.contains_key(node);
            if let Some(is_in) = change
                && self.may_propose(now, *node)
            {
                self.candidates.entry(*node).and_modify(|candidate| candidate.is_proposed = true);
                let (shard, epoch, node) = (id, shard.epoch, *node);
                update.changes.push(TopologyChange::SetInSync { shard, epoch, node, data_epoch, is_in });
            }
        }
        let in_sync = shard.in_sync.iter().filter(|node| **node != shard.primary);
        let required: BTreeSet<Id> = in_sync.chain(self.candidates.keys()).copied().collect();
        // Members that left while there was no quorum may be promoted, too. They lack the writes since then.
        update.promotable = Some(required.union(&shard.eligible).copied().collect());
        update.in_sync = required.clone();
        update.required_acks = topology.has_write_quorum(shard).then_some(required);
        update
    }

    fn may_propose(&mut self, now: Duration, node: Id) -> bool {
        let is_due = self.last_proposals.get(&node).is_none_or(|at| now.saturating_sub(*at) >= PROPOSAL_INTERVAL);
        if is_due {
            self.last_proposals.insert(node, now);
        }
        is_due
    }

    /// Whether an in-sync replica should be removed.
    fn should_remove(&mut self, node: Id, progress: Option<&ReplicaProgress>, end: u64) -> bool {
        let now = self.watched;
        // The topology has confirmed it.
        self.candidates.remove(&node);
        let watch = self.lag_watches.entry(node).or_insert(LagWatch {
            target_offset: end,
            target_set_at: now,
            last_connected: now,
        });
        let Some(progress) = progress else { return now.saturating_sub(watch.last_connected) > DISCONNECTED_MAX };
        watch.last_connected = now;
        if progress.acked >= watch.target_offset {
            (watch.target_offset, watch.target_set_at) = (end, now);
        }
        let is_stalled = now.saturating_sub(watch.target_set_at) > LAG_MAX;
        if is_stalled {
            self.stalled_at.insert(node, progress.acked);
        }
        is_stalled
    }

    /// Whether a replica should be added to the in-sync members.
    fn should_add(&mut self, node: Id, data_epoch: u64, progress: Option<&ReplicaProgress>, end: u64) -> bool {
        self.lag_watches.remove(&node);
        let candidate = self.candidates.get(&node).filter(|candidate| candidate.data_epoch == data_epoch).copied();
        let watch = self.catching_up.remove(&node);
        match (candidate, progress) {
            // Keep waiting for a proposed replica until the proposal is confirmed, so that it can be removed again,
            // or until it cannot succeed any more because the replica has restarted.
            (Some(SyncCandidate { is_proposed: true, .. }), _) => true,
            (Some(candidate), Some(progress)) if self.watched - candidate.since > LAG_MAX => {
                self.candidates.remove(&node);
                self.stalled_at.insert(node, progress.acked);
                false
            }
            (Some(SyncCandidate { min_offset: Some(min_offset), .. }), Some(progress)) => progress.acked >= min_offset,
            (Some(candidate), Some(_)) => {
                self.candidates.insert(node, SyncCandidate { min_offset: Some(end), ..candidate });
                false
            }
            (None, Some(progress)) => {
                let now = self.watched;
                let watch = watch.filter(|watch| now.saturating_sub(watch.target_set_at) <= ADDED_LAG_MAX);
                let keeps_up = watch.is_some_and(|watch| progress.acked >= watch.target_offset);
                let is_near = end.saturating_sub(progress.acked) <= LAG_BYTES_MAX;
                if keeps_up || is_near && !self.stalled_at.contains_key(&node) {
                    let candidate = SyncCandidate { data_epoch, min_offset: None, is_proposed: false, since: now };
                    self.candidates.insert(node, candidate);
                } else {
                    self.candidates.remove(&node);
                    let next = LagWatch { target_offset: end, target_set_at: now, last_connected: now };
                    self.catching_up.insert(node, watch.unwrap_or(next));
                }
                false
            }
            _ => {
                self.candidates.remove(&node);
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{NodeEndpoint, NodeFacts};

    const SHARD: ShardId = ShardId(1);

    fn id(number: u8) -> Id {
        Id::new([number; 20])
    }

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// A shard with a primary and two replicas, of which some are in sync.
    struct Log(Topology, u64);

    impl Log {
        fn new(in_sync: &[u8]) -> Log {
            let mut log = Log(Topology::default(), 0);
            log.make(TopologyChange::FoundCluster { cluster: id(9), first: 0, replicas_wanted: 2 });
            (1..=3).for_each(|node| log.start(node, 1));
            log.make(TopologyChange::NewShard { primary: id(1), replicas: vec![id(2), id(3)] });
            in_sync.iter().for_each(|node| log.make(log.change(*node, true)));
            log
        }

        fn make(&mut self, change: TopologyChange) {
            self.1 += 1;
            self.0.apply(self.1, &change).expect("it fits");
        }

        fn start(&mut self, node: u8, incarnation: u64) {
            let address = NodeEndpoint { host: "h".into(), port: node.into(), bus_port: 2 };
            let facts = NodeFacts {
                address,
                incarnation,
                is_witness: false,
                weight: 1,
                zone: String::new(),
                client_ports: None,
            };
            self.make(TopologyChange::Join { node: id(node), number: None, facts });
        }

        fn change(&self, node: u8, is_in: bool) -> TopologyChange {
            let epoch = self.0.shard(SHARD).map_or(0, |shard| shard.epoch);
            TopologyChange::SetInSync { shard: SHARD, epoch, node: id(node), data_epoch: u64::from(node) + 1, is_in }
        }
    }

    fn at(node: u8, acked: u64) -> ReplicaProgress {
        // The first log entry founds the cluster, and the nodes join with the replicas ones.
        ReplicaProgress { node: id(node), data_epoch: u64::from(node) + 1, acked }
    }

    fn required(nodes: &[u8]) -> Option<BTreeSet<Id>> {
        Some(nodes.iter().map(|node| id(*node)).collect())
    }

    #[test]
    fn a_replica_must_acknowledge_writes_before_it_is_proposed() {
        let (mut tracker, mut log) = (InSyncTracker::default(), Log::new(&[]));
        let mut update = |log: &Log, time, end, replicas: &[ReplicaProgress]| {
            let update = tracker.update(ms(time), &log.0, SHARD, end, replicas);
            (Some(update.in_sync), update.changes)
        };
        assert_eq!(update(&log, 0, 90, &[at(2, 90)]), (required(&[2]), vec![]));
        assert_eq!(update(&log, 50, 100, &[at(2, 99)]), (required(&[2]), vec![]));
        assert_eq!(update(&log, 100, 300, &[at(2, 99)]), (required(&[2]), vec![]));
        let proposed = (required(&[2]), vec![log.change(2, true)]);
        assert_eq!(update(&log, 200, 400, &[at(2, 100)]), proposed, "it has reached the former end of the stream");
        assert_eq!(update(&log, 300, 400, &[]), (required(&[2]), vec![]), "the proposal may still succeed");
        assert_eq!(update(&log, 900, 400, &[]), proposed, "it must succeed before the replica can be removed");
        log.make(log.change(2, true));
        assert_eq!(update(&log, 1000, 400, &[at(2, 400)]), (required(&[2]), vec![]));
    }

    #[test]
    fn a_restarted_replica_starts_over() {
        let (mut tracker, mut log) = (InSyncTracker::default(), Log::new(&[]));
        let mut update = |log: &Log, time, replicas: &[ReplicaProgress]| {
            let update = tracker.update(ms(time), &log.0, SHARD, 100, replicas);
            (Some(update.in_sync), update.changes.len())
        };
        update(&log, 0, &[at(2, 100)]);
        update(&log, 50, &[at(2, 100)]);
        assert_eq!(update(&log, 100, &[at(2, 100)]), (required(&[2]), 1));
        log.start(2, 2);
        assert_eq!(
            update(&log, 200, &[at(2, 100)]),
            (required(&[]), 0),
            "its acknowledgement is from before the restart"
        );
        let restarted = ReplicaProgress { data_epoch: log.1, ..at(2, 0) };
        assert_eq!(update(&log, 300, &[restarted]), (required(&[2]), 0));
    }

    #[test]
    fn a_replica_far_behind_delays_no_writes() {
        let far = [at(2, LAG_BYTES_MAX - 1)];
        let update = InSyncTracker::default().update(ms(0), &Log::new(&[]).0, SHARD, 2 * LAG_BYTES_MAX, &far);
        assert_eq!(update.in_sync, BTreeSet::new());
        assert_eq!(update.required_acks, None, "one copy is no quorum");
    }

    #[test]
    fn a_replica_that_keeps_up_is_added_however_many_bytes_are_in_flight() {
        for (lag_ms, is_expected) in [(300, true), (2000, false)] {
            let (mut tracker, log) = (InSyncTracker::default(), Log::new(&[]));
            let end_at = |time: u64| time * LAG_BYTES_MAX / 100;
            let is_proposed = (2000..10_000).step_by(100).any(|time| {
                let update = tracker.update(ms(time), &log.0, SHARD, end_at(time), &[at(2, end_at(time - lag_ms))]);
                update.changes.contains(&log.change(2, true))
            });
            assert_eq!(is_proposed, is_expected, "{lag_ms} ms behind");
        }
    }

    #[test]
    fn a_pause_of_the_primary_removes_no_replica() {
        let (mut tracker, log) = (InSyncTracker::default(), Log::new(&[2, 3]));
        tracker.update(ms(0), &log.0, SHARD, 200, &[at(2, 100), at(3, 100)]);
        assert_eq!(tracker.update(ms(5000), &log.0, SHARD, 200, &[at(2, 100)]).changes, []);
    }

    #[test]
    fn a_disconnected_or_stuck_replica_is_removed() {
        let (mut tracker, log) = (InSyncTracker::default(), Log::new(&[2, 3]));
        let mut end = 100;
        for time in (0..=3000).step_by(100) {
            end += 10;
            let update = tracker.update(ms(time), &log.0, SHARD, end, &[at(2, 100)]);
            let is_removed = |node: u8| update.changes.contains(&log.change(node, false));
            assert_eq!(is_removed(3), time > 500 && (time - 600).is_multiple_of(500), "after {time} ms");
            assert_eq!(is_removed(2), time > 2500 && (time - 2600).is_multiple_of(500), "after {time} ms");
            assert_eq!(update.required_acks, required(&[2, 3]), "until the topology confirms it");
        }
    }

    #[test]
    fn a_paused_replica_delays_writes_once_and_returns_when_it_resumes() {
        for in_sync in [&[2, 3][..], &[3]] {
            let mut tracker = InSyncTracker::default();
            let mut log = Log::new(in_sync);
            for time in (0..12_000).step_by(100) {
                let end = 200 + time;
                let acked = if time < 10_000 { 100 } else { end };
                let update = tracker.update(ms(time), &log.0, SHARD, end, &[at(2, acked), at(3, end)]);
                if (3000..10_000).contains(&time) {
                    assert_eq!(update.required_acks, required(&[3]), "after {time} ms");
                }
                update.changes.into_iter().for_each(|change| log.make(change));
            }
            assert!(log.0.shards()[&SHARD].in_sync.contains(&id(2)));
        }
    }

    #[test]
    fn without_a_majority_in_sync_no_write_is_acknowledged() {
        let mut log = Log::new(&[2]);
        log.make(log.change(2, false));
        let update = InSyncTracker::default().update(ms(0), &log.0, SHARD, 0, &[]);
        assert_eq!(update.required_acks, None);
        assert_eq!(update.promotable, required(&[2]), "it may still be promoted");
        log.start(2, 2);
        let update = InSyncTracker::default().update(ms(0), &log.0, SHARD, 0, &[]);
        assert_eq!((update.required_acks, update.promotable), (None, required(&[])), "its data is lost");
        let update = InSyncTracker::default().update(
            ms(0),
            &log.0,
            SHARD,
            0,
            &[ReplicaProgress { data_epoch: log.1, ..at(2, 0) }],
        );
        assert_eq!((update.required_acks, update.promotable), (None, required(&[2])), "it is about to be in sync");
    }
}
