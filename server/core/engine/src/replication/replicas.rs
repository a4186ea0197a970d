//! The node's replicas: their offsets, and the backlog that is kept for them.

use super::{Replication, ReplicationState};
use crate::clients::Client;
use larder_cluster::id::Id;
use larder_config::OutputLimit;
use larder_replication::buffer::{ReplicationBuffer, StreamChunk};
use larder_replication::history::Ancestry;
use larder_replication::pace::ReplicaPace;
use larder_store::Store;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Bytes that may be in flight to a replica: about what the kernel buffers while it is unreachable.
const IN_FLIGHT_BYTES_MAX: u64 = 4 << 20;

/// For how long, and for how many bytes, the backlog of a disconnected cluster node is kept. It normally reconnects at
/// once.
const DEPARTED_TIME_MAX: Duration = Duration::from_secs(3);
const DEPARTED_BYTES_MAX: u64 = 16 << 20;

/// The state of a replica's synchronization.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaPhase {
    /// Waiting for a snapshot to start.
    Waiting,
    /// Receiving a snapshot.
    Sending,
    /// Receiving the stream.
    Online,
}

impl ReplicaPhase {
    /// The name that `INFO` shows.
    pub fn name(self) -> &'static str {
        match self {
            ReplicaPhase::Waiting => "wait_bgsave",
            ReplicaPhase::Sending => "send_bulk",
            ReplicaPhase::Online => "online",
        }
    }
}

/// What is known of a replica when it connects.
#[derive(Clone)]
pub struct ReplicaInfo {
    pub client: Arc<Client>,
    /// Its address, as it announced it.
    pub host: String,
    pub port: u16,
    /// Whether it receives the stream but never acknowledges it. Such a client is a tool, not a replica.
    pub never_acks: bool,
    /// Its id in the cluster, and the log index at which its data began.
    pub node: Option<(Id, u64)>,
}

pub(super) struct ConnectedReplica {
    pub info: ReplicaInfo,
    pub phase: ReplicaPhase,
    /// The offset of the next byte to send.
    pub position: u64,
    /// The offset at which it started.
    start: u64,
    pub acked: u64,
    /// The offset up to which its append-only file is synced, if it has one.
    pub aof_synced: Option<u64>,
    pub acked_at: Instant,
    /// Whether clients read from it.
    pub has_readers: bool,
    /// The offset up to which its socket has the stream, while replies wait for that.
    pub sent: Option<u64>,
    /// Since when it has exceeded the soft limit of `client-output-buffer-limit`.
    slow_since: Option<Instant>,
    pub pace: ReplicaPace,
    /// When the log last said that writes wait for it.
    pub warned_at: Option<Instant>,
    /// Whether it was cut off, so that nothing is kept for it.
    pub is_lost: bool,
}

impl ConnectedReplica {
    pub fn lag(&self) -> Duration {
        self.acked_at.elapsed()
    }

    /// The first offset to keep for it.
    ///
    /// A cluster node abandons a silent link soon, and requests the bytes in flight again over the next one.
    pub(super) fn oldest_needed(&self) -> u64 {
        match self.info.node {
            Some(_) => {
                self.position.saturating_sub(IN_FLIGHT_BYTES_MAX).max(self.start).max(self.acked).min(self.position)
            }
            None => self.position,
        }
    }
}

/// A cluster node that has disconnected, and the first offset that it needs when it reconnects.
pub(super) struct DepartedReplica {
    node: Id,
    needs: u64,
    until: Instant,
}

/// A replica that has been added, and where it starts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedReplica {
    /// Identifies the replica in later calls.
    pub number: u64,
    pub id: String,
    pub offset: u64,
}

/// The next bytes for a replica are gone: it has fallen too far behind, or the node's history has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaDropped;

impl ReplicationState {
    fn attach(&mut self, info: ReplicaInfo, phase: ReplicaPhase, position: u64) -> AttachedReplica {
        self.last_replica_number += 1;
        let number = self.last_replica_number;
        let now = Instant::now();
        self.drop_older_connections(&info);
        let replica = ConnectedReplica {
            info,
            phase,
            position,
            start: position,
            acked: 0,
            aof_synced: None,
            acked_at: now,
            has_readers: false,
            sent: None,
            slow_since: None,
            pace: ReplicaPace::default(),
            warned_at: None,
            is_lost: false,
        };
        self.replicas.insert(number, replica);
        AttachedReplica { number, id: self.history.id.clone(), offset: position }
    }

    /// Disconnects replicas that exceed `client-output-buffer-limit`, unless writers wait for them with effect. Returns
    /// their number.
    pub(super) fn disconnect_slow_replicas(&mut self, limit: OutputLimit) -> u64 {
        let end = self.buffer.end();
        let mut disconnected = 0;
        for replica in self.replicas.values_mut().filter(|replica| !replica.is_lost) {
            let behind = end.saturating_sub(replica.position);
            let is_spared = self.upstream.is_none() && replica.pace.is_under_control(behind, Instant::now());
            let is_above = |bytes: u64| bytes > 0 && behind > bytes && !is_spared;
            if !is_above(limit.soft) {
                replica.slow_since = None;
            } else {
                replica.slow_since.get_or_insert_with(Instant::now);
            }
            let soft_time = Duration::from_secs(limit.soft_seconds.into());
            let is_late = replica.slow_since.is_some_and(|since| since.elapsed() > soft_time);
            if is_above(limit.hard) || is_late {
                let (host, port) = (&replica.info.host, replica.info.port);
                tracing::warn!(
                    %host, port, behind,
                    "a replica was disconnected: it cannot keep up (client-output-buffer-limit)"
                );
                replica.is_lost = true;
                replica.info.client.kill();
                disconnected += 1;
            }
        }
        disconnected
    }

    /// The first offset to keep for nodes that have just disconnected.
    pub(super) fn oldest_needed_by_departed(&mut self) -> Option<u64> {
        if self.departed.is_empty() {
            return None;
        }
        let (now, end) = (Instant::now(), self.buffer.end());
        self.departed
            .retain(|departed| now < departed.until && end.saturating_sub(departed.needs) <= DEPARTED_BYTES_MAX);
        self.departed.iter().map(|departed| departed.needs).min()
    }

    /// Drops the earlier links of a node that connects again.
    fn drop_older_connections(&mut self, info: &ReplicaInfo) {
        let Some((id, _)) = info.node else { return };
        self.departed.retain(|departed| departed.node != id);
        let is_same = |other: &&mut ConnectedReplica| other.info.node.is_some_and(|(other, _)| other == id);
        for replica in self.replicas.values_mut().filter(is_same) {
            replica.is_lost = true;
            replica.info.client.kill();
        }
    }

    /// Disconnects all replicas, as the stream no longer continues what they have. They reconnect and resync.
    pub(super) fn disconnect_replicas(&mut self) {
        self.departed.clear();
        for replica in self.replicas.values_mut() {
            replica.is_lost = true;
            replica.info.client.kill();
        }
    }
}

impl Replication {
    /// Adds a replica that can continue from this offset of a history. Returns `None` if it needs a full resync.
    pub fn attach_partial(&self, info: ReplicaInfo, id: &str, offset: u64) -> Option<AttachedReplica> {
        let mut state = self.state.lock();
        if !state.is_active || !state.history.includes(id, offset) || !state.buffer.contains(offset) {
            if id != "?" {
                self.counts.partial_refused.fetch_add(1, Relaxed);
            }
            return None;
        }
        self.counts.partial.fetch_add(1, Relaxed);
        Some(state.attach(info, ReplicaPhase::Online, offset))
    }

    /// The related histories of the node's own, if that has this id.
    pub fn ancestry(&self, id: &str) -> Ancestry {
        let history = &self.state.lock().history;
        if history.id == id { history.ancestry.clone() } else { Ancestry::default() }
    }

    /// Sets the state of a replica's synchronization.
    pub fn set_phase(&self, number: u64, phase: ReplicaPhase) {
        let mut state = self.state.lock();
        let Some(replica) = state.replicas.get_mut(&number) else { return };
        replica.phase = phase;
        replica.acked_at = Instant::now();
        self.update_acked(&mut state);
        let asks = !state.ack_waiters.is_empty() && state.upstream.is_none();
        drop(state);
        if asks {
            // Connections that already wait need this replica's acknowledgement, too.
            self.request_acks();
        }
    }

    /// Records that a replica has discarded its data and starts over.
    pub fn set_memory(&self, number: u64, memory: u64) {
        if let Some(ConnectedReplica { info: ReplicaInfo { node: Some((_, known)), .. }, .. }) =
            self.state.lock().replicas.get_mut(&number)
        {
            *known = memory;
        }
    }

    /// Returns the next block for a replica, or `None` if it has received everything. With `sleeps`, the senders are
    /// then woken once there is more.
    ///
    /// # Errors
    ///
    /// [`ReplicaDropped`]
    pub fn next_chunk(&self, number: u64, sleeps: bool) -> Result<Option<StreamChunk>, ReplicaDropped> {
        self.next_chunks(number, 1, sleeps).map(|mut chunks| chunks.pop())
    }

    /// Like [`Replication::next_chunk`], but continues until it has `bytes_min` bytes or the stream ends.
    ///
    /// # Errors
    ///
    /// [`ReplicaDropped`]
    pub fn next_chunks(&self, number: u64, bytes_min: usize, sleeps: bool) -> Result<Vec<StreamChunk>, ReplicaDropped> {
        let mut state = self.state.lock();
        let ReplicationState { replicas, buffer, lag_limits, .. } = &mut *state;
        let replica = replicas.get_mut(&number).filter(|replica| !replica.is_lost).ok_or(ReplicaDropped)?;
        if !buffer.contains(replica.position) {
            return Err(ReplicaDropped);
        }
        let chunks = buffer.read_many(replica.position, bytes_min);
        let bytes = chunks.iter().map(|chunk| chunk.bytes().len() as u64).sum();
        replica.position += bytes;
        replica.pace.note_sent(bytes, *lag_limits);
        self.update_slow_replicas(&mut state);
        if chunks.is_empty() && sleeps {
            self.is_feed_asleep.store(true, Relaxed);
        }
        Ok(chunks)
    }

    /// How many bytes have not been sent to a replica yet.
    pub fn unsent_bytes(&self, number: u64) -> u64 {
        let state = self.state.lock();
        state.replicas.get(&number).map_or(0, |replica| state.buffer.end().saturating_sub(replica.position))
    }

    /// Whether a replica has yet to acknowledge an offset. A tool never does.
    pub fn awaits_ack(&self, number: u64, offset: u64) -> bool {
        self.state
            .lock()
            .replicas
            .get(&number)
            .is_some_and(|replica| !replica.info.never_acks && replica.acked < offset)
    }

    /// Removes a replica.
    pub fn detach(&self, number: u64) {
        let mut state = self.state.lock();
        let departed = state
            .replicas
            .remove(&number)
            .filter(|departed| departed.phase == ReplicaPhase::Online && !departed.is_lost);
        if let Some(replica) = departed
            && let Some((node, _)) = replica.info.node
        {
            let needs = replica.oldest_needed();
            state.departed.push(DepartedReplica { node, needs, until: Instant::now() + DEPARTED_TIME_MAX });
        }
        state.no_replicas_since = state.replicas.is_empty().then(Instant::now);
        state.trim_backlog();
        self.update_outflow(&state);
        self.update_slow_replicas(&mut state);
        self.update_acked(&mut state);
    }

    /// How many online replicas have acknowledged something within `lag_max`.
    pub fn healthy_replicas(&self, lag_max: Option<Duration>) -> usize {
        let state = self.state.lock();
        let is_good = |replica: &&ConnectedReplica| {
            replica.phase == ReplicaPhase::Online && !replica.is_lost && lag_max.is_none_or(|max| replica.lag() <= max)
        };
        state.replicas.values().filter(is_good).count()
    }

    /// Adds a replica that starts with a snapshot of this moment. The caller holds the barrier.
    pub fn attach_for_full_resync(&self, store: &Store, info: ReplicaInfo) -> AttachedReplica {
        self.start_recording(store);
        let mut state = self.state.lock();
        // The snapshot does not contain the selected database, so the stream selects it again.
        if state.upstream.is_none() && state.dormancy.is_none() {
            state.selected_db = None;
        }
        let end = state.buffer.end();
        if state.buffer.start() > end {
            state.buffer = ReplicationBuffer::at(end);
        }
        state.no_replicas_since = None;
        state.attach(info, ReplicaPhase::Sending, end)
    }
}
