//! Acknowledgements of replicas, and what waits for them: `WAIT` and held replies (`CLIENT DURABILITY`).
//!
//! At `quorum`, replies to reads are held as well. They wait until every candidate for promotion has the last write to
//! the stripes that were read. Each stripe keeps the offset of that write beside its lock.
//!
//! So a read never returns data that the next primary may lack. Leases keep two primaries from serving at once.
//! Together this makes commands at `quorum` linearizable. If there is no other candidate, the primary's own copy is
//! enough.

use super::{DiskWait, ReplicaPhase, Replication, ReplicationState};
use crate::clients::Client;
use larder_cluster::id::Id;
use larder_cluster::in_sync::ReplicaProgress;
use larder_config::{Durability, NamedVariants};
use larder_store::Store;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// Which replicas must acknowledge a write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum QuorumRule {
    /// Enough replicas to form a majority together with the primary.
    #[default]
    Majority,
    /// Each of these cluster nodes. If the set is empty, the primary's own copy is enough.
    All(BTreeSet<Id>),
    /// There are too few nodes for a quorum.
    Unreachable,
}

/// The acknowledgements that a connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcksNeeded {
    Replicas(usize),
    Quorum,
    /// Every node that may become the next primary.
    Candidates,
    /// All replicas in sync.
    Synced,
    /// The append-only file on this node.
    Disk,
    /// The append-only files of this node and of replicas, as many as `WAITAOF` asks for.
    AppendOnlyFiles {
        is_own: bool,
        replicas: usize,
    },
}

/// An offset in the stream that this node writes as a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StreamMark {
    pub offset: u64,
    /// The generation of the node's role. In a later one the offset is meaningless.
    generation: u64,
}

impl StreamMark {
    /// The same offset with a generation that never matches, so it will never be acknowledged.
    pub fn superseded(self) -> StreamMark {
        StreamMark { generation: u64::MAX, ..self }
    }

    /// The later of both, ignoring `other` if it is from another generation.
    pub fn max_with(self, other: Option<StreamMark>) -> StreamMark {
        let offset = other.filter(|other| other.generation == self.generation).map_or(0, |other| other.offset);
        StreamMark { offset: self.offset.max(offset), ..self }
    }
}

impl HeldReply {
    /// The acknowledgements that the reply waits for.
    pub fn needed(&self) -> AcksNeeded {
        match self.durability {
            _ if self.is_cluster_wide => AcksNeeded::Synced,
            _ if self.is_read => AcksNeeded::Candidates,
            Durability::Quorum => AcksNeeded::Quorum,
            Durability::Replica => AcksNeeded::Replicas(1),
            Durability::Async => AcksNeeded::Disk,
        }
    }

    /// The name of the requested durability.
    pub fn durability_name(&self) -> &'static str {
        self.durability.name()
    }
}

/// What a connection's `WAIT` or `WAITAOF` waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AwaitedAcks {
    pub offset: u64,
    pub needed: AcksNeeded,
    /// The deadline on the clock of `Clock::steady_ms`; `u64::MAX` for none.
    pub until_ms: u64,
}

/// A connection that waits until replicas have acknowledged an offset.
pub struct AckWaiter {
    pub client: Arc<Client>,
    pub offset: u64,
    pub needed: AcksNeeded,
}

/// A reply that is held until replicas have acknowledged its write, or the writes that it shows. All replies of a batch
/// are held together for the append-only file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldReply {
    /// The range of the reply in the output buffer.
    pub from: usize,
    pub to: usize,
    pub mark: StreamMark,
    pub durability: Durability,
    /// Whether its command has written nothing.
    pub is_read: bool,
    /// Whether its command concerns the whole cluster, so that all replicas in sync must have it.
    pub is_cluster_wide: bool,
    /// What the append-only file must have as well.
    pub disk: DiskWait,
    /// The offset up to which the stream must be sent to replicas with readers as well. 0 for none.
    pub sent: u64,
    /// When to send an error instead, on the clock of `Clock::steady_ms`.
    pub until_ms: u64,
}

impl ReplicationState {
    /// How many replicas have acknowledged an offset.
    pub(super) fn acked_by(&self, offset: u64) -> usize {
        let has = |replica: &&super::ConnectedReplica| replica.phase == ReplicaPhase::Online && replica.acked >= offset;
        self.replicas.values().filter(has).count()
    }

    /// How many replicas form a majority of all copies together with the primary.
    fn majority(&self) -> usize {
        let replicas = self.replicas.values().filter(|replica| !replica.info.never_acks).count();
        replicas.div_ceil(2).max(1)
    }

    /// `synced` is the offset up to which the node's own append-only file is synced.
    fn is_met(&self, offset: u64, needed: AcksNeeded, synced: u64) -> bool {
        match needed {
            AcksNeeded::Replicas(count) => self.acked_by(offset) >= count,
            AcksNeeded::Quorum => self.acked_by_quorum(&self.quorum_rule) >= offset,
            AcksNeeded::Candidates => self.acked_by_quorum(&self.candidates) >= offset,
            AcksNeeded::Synced => self.acked_by_quorum(&self.synced) >= offset,
            AcksNeeded::Disk => synced >= offset,
            AcksNeeded::AppendOnlyFiles { is_own, replicas } => {
                (!is_own || self.has_on_disk(offset, synced)) && self.synced_by(offset) >= replicas
            }
        }
    }

    /// How many replicas have an offset in their append-only files.
    fn synced_by(&self, offset: u64) -> usize {
        self.replicas.values().filter(|replica| replica.aof_synced.is_some_and(|synced| synced >= offset)).count()
    }

    /// The offset that satisfies a quorum rule.
    fn acked_by_quorum(&self, of: &QuorumRule) -> u64 {
        match of {
            QuorumRule::Majority => self.offset_acked_by(self.majority()),
            QuorumRule::Unreachable => 0,
            QuorumRule::All(nodes) => {
                nodes.iter().map(|node| self.acked_by_node(*node)).min().unwrap_or(self.buffer.end())
            }
        }
    }

    fn acked_by_node(&self, node: Id) -> u64 {
        // The topology would not list the previous primary if it had lost this data.
        let before = self.former_primary.filter(|(id, _)| *id == node).map_or(0, |(_, offset)| offset);
        let online = self.replicas.values().filter(|replica| replica.phase == ReplicaPhase::Online);
        online
            .filter(|replica| replica.info.node.is_some_and(|(id, _)| id == node))
            .map(|it| it.acked)
            .fold(before, u64::max)
    }

    /// The highest offset that at least `count` replicas have acknowledged.
    fn offset_acked_by(&self, count: usize) -> u64 {
        let online = self.replicas.values().filter(|replica| replica.phase == ReplicaPhase::Online);
        let mut acked: Vec<u64> = online.map(|replica| replica.acked).collect();
        acked.sort_unstable_by(|a, b| b.cmp(a));
        acked.get(count - 1).copied().unwrap_or(0)
    }
}

impl Replication {
    /// Records a replica's acknowledgement, and wakes the connections that it satisfies.
    pub fn record_ack(&self, number: u64, offset: u64) {
        let mut state = self.state.lock();
        let end = state.buffer.end();
        let Some(replica) = state.replicas.get_mut(&number) else { return };
        // Ignore offsets beyond the end of the stream.
        let offset = offset.min(end);
        replica.acked_at = Instant::now();
        if offset > replica.acked {
            replica.acked = offset;
            state.note_progress(number, Instant::now());
        }
        self.update_acked(&mut state);
        if state.failover.is_some() {
            drop(state);
            self.wake_follow();
        }
    }

    /// Records the offset up to which a replica's append-only file is synced, if it has one. An acknowledgement follows.
    pub fn record_replica_sync(&self, number: u64, offset: Option<u64>) {
        if let Some(replica) = self.state.lock().replicas.get_mut(&number) {
            replica.aof_synced = offset;
        }
    }

    /// Whether a cluster node that replicates from this one has append-only files that do not have its data yet.
    pub fn lacks_aof_base(&self, node: Id) -> bool {
        let state = self.state.lock();
        let mut links = state.replicas.values().filter(|one| one.info.node.is_some_and(|(id, _)| id == node));
        links.any(|one| !one.is_lost && one.aof_synced == Some(0))
    }

    pub(super) fn update_acked(&self, state: &mut ReplicationState) {
        // An acknowledged write stays acknowledged, even if the replica leaves.
        self.acked[0].fetch_max(state.offset_acked_by(1), Relaxed);
        self.acked[1].fetch_max(state.acked_by_quorum(&state.quorum_rule), Relaxed);
        self.acked[2].fetch_max(state.acked_by_quorum(&state.candidates), Relaxed);
        self.acked[3].fetch_max(state.acked_by_quorum(&state.synced), Relaxed);
        if state.ack_waiters.is_empty() {
            return;
        }
        let waiting = std::mem::take(&mut state.ack_waiters);
        let synced = self.aof_synced.load(Relaxed);
        let (satisfied, left): (Vec<_>, Vec<_>) =
            waiting.into_iter().partition(|one| state.is_met(one.offset, one.needed, synced));
        state.ack_waiters = left;
        satisfied.iter().for_each(|waiting| waiting.client.wake());
    }

    /// How many replicas have acknowledged an offset.
    pub fn acked_by(&self, offset: u64) -> usize {
        self.state.lock().acked_by(offset)
    }

    /// Whether the node's own append-only file has an offset on disk, and how many of its replicas have it in theirs.
    pub fn synced_by(&self, offset: u64) -> (bool, usize) {
        let state = self.state.lock();
        (state.has_on_disk(offset, self.aof_synced.load(Relaxed)), state.synced_by(offset))
    }

    /// Whether an offset has the required acknowledgements.
    pub fn is_acked(&self, offset: u64, needed: AcksNeeded) -> bool {
        self.state.lock().is_met(offset, needed, self.aof_synced.load(Relaxed))
    }

    /// Whether a write at this offset satisfies a durability.
    #[inline]
    pub fn is_durable(&self, offset: u64, durability: Durability) -> bool {
        match durability {
            Durability::Async => true,
            Durability::Replica => self.acked[0].load(Relaxed) >= offset,
            Durability::Quorum => self.is_own_quorum.load(Relaxed) || self.acked[1].load(Relaxed) >= offset,
        }
    }

    /// Whether all candidates for promotion have the stream up to this offset.
    #[inline]
    fn is_known_to_candidates(&self, offset: u64) -> bool {
        self.has_no_candidate.load(Relaxed) || self.acked[2].load(Relaxed) >= offset
    }

    /// Whether a held reply can be sent now.
    #[inline]
    pub fn may_send(&self, held: &HeldReply) -> bool {
        let offset = held.mark.offset;
        let is_met = match held.needed() {
            AcksNeeded::Candidates => self.is_known_to_candidates(offset),
            AcksNeeded::Synced => self.has_no_synced_replica.load(Relaxed) || self.acked[3].load(Relaxed) >= offset,
            _ => self.is_durable(offset, held.durability),
        };
        is_met && self.is_on_disk(held.disk) && self.is_sent_to_readers(held.sent) && !self.is_superseded(held)
    }

    /// Whether most in-sync members of a cluster's shard have what a reply depends on. It can then be sent once the others
    /// have caught up, or are out of sync.
    pub fn awaits_only_minority(&self, held: &HeldReply) -> bool {
        let state = self.state.lock();
        let QuorumRule::All(replicas) = &state.quorum_rule else { return false };
        let behind = replicas.iter().filter(|node| state.acked_by_node(**node) < held.mark.offset).count();
        matches!(held.needed(), AcksNeeded::Quorum | AcksNeeded::Candidates)
            && behind > 0
            && 2 * behind <= replicas.len()
    }

    /// Whether the node's role has changed since the reply was held. Then its offset will never be acknowledged.
    pub fn is_superseded(&self, held: &HeldReply) -> bool {
        held.mark.generation != self.generation.load(Relaxed) && held.needed() != AcksNeeded::Disk
    }

    /// An offset in the current generation. The caller has entered the barrier.
    pub fn mark(&self, offset: u64) -> StreamMark {
        StreamMark { offset, generation: self.generation.load(Relaxed) }
    }

    /// The offset of the last write to any of these stripes. `None` on a replica, as only the primary's stream says
    /// what has been acknowledged.
    pub fn last_write_mark(&self, store: &Store, stripes: impl Iterator<Item = usize>) -> Option<StreamMark> {
        self.records_writes()
            .then(|| self.mark(store.replication_offset(stripes).max(self.written_floor.load(Relaxed))))
    }

    /// The current end of the stream.
    pub fn stream_end_mark(&self) -> Option<StreamMark> {
        self.records_writes().then(|| self.mark(self.offset()))
    }

    /// Treats every stripe as written up to this offset. The caller holds the barrier, or all stripes.
    pub fn raise_floor(&self, offset: u64) {
        self.written_floor.fetch_max(offset, Relaxed);
    }

    /// Sets which replicas must acknowledge writes, reads, and commands that concern the whole cluster.
    pub fn set_quorum(&self, of: QuorumRule, candidates: QuorumRule, synced: QuorumRule) {
        let mut state = self.state.lock();
        if state.quorum_rule == of && state.candidates == candidates && state.synced == synced {
            return;
        }
        // Apply the acknowledgements so far under the old rules.
        self.update_acked(&mut state);
        let empty = QuorumRule::All(BTreeSet::new());
        self.is_own_quorum.store(of == empty, Relaxed);
        self.has_no_candidate.store(candidates == empty, Relaxed);
        self.has_no_synced_replica.store(synced == empty, Relaxed);
        (state.quorum_rule, state.candidates, state.synced) = (of, candidates, synced);
        self.update_acked(&mut state);
    }

    /// Whether all of the node's data is also on its upstream.
    pub fn is_synced_with_upstream(&self) -> bool {
        self.state.lock().upstream.as_ref().is_some_and(|upstream| upstream.is_synced)
    }

    /// Records that the previous primary has all of this node's data at its promotion. The caller holds the barrier.
    pub fn set_former_primary(&self, node: Id) {
        let mut state = self.state.lock();
        state.former_primary = Some((node, state.buffer.end()));
        self.update_acked(&mut state);
    }

    /// The cluster nodes that replicate from this one and receive the stream.
    pub fn cluster_replicas(&self) -> Vec<ReplicaProgress> {
        let state = self.state.lock();
        let online = state.replicas.values().filter(|one| one.phase == ReplicaPhase::Online && !one.is_lost);
        let named = online.filter_map(|replica| {
            let (node, memory) = replica.info.node?;
            Some(ReplicaProgress { node, data_epoch: memory, acked: replica.acked })
        });
        named.collect()
    }

    /// Registers a connection to be woken once an offset is acknowledged, and asks replicas for acknowledgements.
    /// Returns whether it is acknowledged already.
    pub fn wait_for_acks(&self, waiting: AckWaiter) -> bool {
        let mut state = self.state.lock();
        if state.is_met(waiting.offset, waiting.needed, self.aof_synced.load(Relaxed)) {
            return true;
        }
        // One request serves all connections that start to wait before it is sent.
        let is_first = state.ack_waiters.iter().all(|other| other.offset < waiting.offset);
        state.ack_waiters.retain(|other| other.client.id != waiting.client.id);
        let asks = is_first && !state.replicas.is_empty() && state.upstream.is_none();
        state.ack_waiters.push(waiting);
        drop(state);
        if asks {
            self.request_acks();
        }
        false
    }

    /// Asks all replicas to acknowledge their offset (`REPLCONF GETACK`).
    pub fn request_acks(&self) {
        self.append_without_db(&[b"REPLCONF", b"GETACK", b"*"]);
    }

    /// The durability of connections that have not set their own.
    #[inline]
    pub fn durability(&self) -> Durability {
        Durability::ALL[self.durability.load(Relaxed) as usize]
    }

    /// How long replies are held for acknowledgements, in milliseconds.
    pub fn durability_timeout_ms(&self) -> u64 {
        self.durability_timeout_ms.load(Relaxed)
    }

    /// Cancels [`Replication::wait_for_acks`] and [`Replication::wait_for_disk`].
    pub fn cancel_ack_wait(&self, client: u64) {
        self.disk_waiters.lock().remove(&client);
        self.state.lock().ack_waiters.retain(|waiting| waiting.client.id != client);
    }

    /// Records writes from now on even without replicas, as a connection waits for acknowledgements. The caller holds
    /// the barrier.
    pub fn enable_durability(&self, store: &Store) {
        self.wants_durability.store(true, Relaxed);
        self.start_recording(store);
    }
}
