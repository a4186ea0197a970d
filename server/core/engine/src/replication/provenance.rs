//! Where the data of a cluster node comes from, and how its stream continues after a restart.
//!
//! When all members of a shard have restarted, the one with the most data becomes the primary. Offsets alone do not say
//! which that is: a replaced primary may be ahead in a history that its shard has left. So a primary states each of its
//! epochs in the stream, snapshots record the last one, and members compare the epoch first, as Raft compares terms.
//!
//! A restored node is **dormant** until it has a role. It expires and records nothing, so it keeps the replication id
//! and the offset of its files, which others can compare and continue.

use super::{HOLD_REPLIES, Replication, ReplicationState};
use crate::ids::random_id;
use larder_cluster::id::{Id, ShardId};
use larder_replication::buffer::ReplicationBuffer;
use larder_replication::command_encoding::push_command;
use larder_replication::history::ReplicationHistory;
use larder_store::Store;
use std::sync::atomic::Ordering::Relaxed;

/// The start of the argument of `REPLCONF CAPA` that states a [`Provenance`]. Other servers ignore it.
const STATEMENT_PREFIX: &str = "larder-shard:";

/// An epoch of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShardEpoch {
    pub cluster: Id,
    pub shard: ShardId,
    pub epoch: u64,
}

/// Where the node's data comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Provenance {
    /// From files that do not say, or from no shard.
    #[default]
    Unknown,
    /// The node has discarded the data of its former shard, so its offset says nothing.
    Discarded,
    /// The stream was last written in this epoch.
    Shard(ShardEpoch),
}

impl Provenance {
    /// The argument of `REPLCONF CAPA` that states it.
    pub fn statement(self) -> String {
        match self {
            Provenance::Unknown => format!("{STATEMENT_PREFIX}unknown"),
            Provenance::Discarded => format!("{STATEMENT_PREFIX}discarded"),
            Provenance::Shard(ShardEpoch { cluster, shard, epoch }) => {
                format!("{STATEMENT_PREFIX}{cluster}:{}:{epoch}", shard.0)
            }
        }
    }

    fn parse(word: &[u8]) -> Option<Provenance> {
        let parts: Vec<&str> = str::from_utf8(word).ok()?.strip_prefix(STATEMENT_PREFIX)?.split(':').collect();
        Some(match parts[..] {
            ["discarded"] => Provenance::Discarded,
            [cluster, shard, epoch] => Provenance::Shard(ShardEpoch {
                cluster: cluster.parse().ok()?,
                shard: ShardId(shard.parse().ok()?),
                epoch: epoch.parse().ok()?,
            }),
            _ => Provenance::Unknown,
        })
    }
}

/// Why a node without a primary does not act as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Dormancy {
    /// It loads a snapshot or append-only files.
    Replaying,
    /// It has loaded them, and waits for its role in the cluster.
    AwaitsRole,
}

/// The end of the stream, as append-only files have it.
#[derive(Debug)]
pub struct RestoredStream {
    pub history: ReplicationHistory,
    pub backlog: ReplicationBuffer,
    /// The database selected at its end.
    pub db: usize,
}

impl Replication {
    /// Where the node's data comes from.
    pub fn provenance(&self) -> Provenance {
        self.state.lock().provenance
    }

    /// Takes an argument of `REPLCONF CAPA` in the stream, if it states a provenance.
    pub fn follow_provenance(&self, word: &[u8]) {
        if let Some(provenance) = Provenance::parse(word) {
            self.state.lock().provenance = provenance;
        }
    }

    /// Repeats the primary's statement for a replica that starts with a snapshot. The caller holds the barrier.
    pub fn restate_provenance(&self) {
        if let provenance @ Provenance::Shard(_) = self.provenance() {
            self.append_capability(provenance.statement().as_bytes());
        }
    }

    /// Makes the node dormant before it loads its files. The caller holds the barrier.
    pub fn begin_replay(&self, store: &Store) {
        self.state.lock().dormancy = Some(Dormancy::Replaying);
        self.records_writes.store(false, Relaxed);
        store.set_replica(true);
    }

    /// Whether the node is loading its files.
    pub fn is_replaying(&self) -> bool {
        self.state.lock().dormancy == Some(Dormancy::Replaying)
    }

    /// Continues the stream of the replayed files. The caller holds the barrier.
    pub fn restore_stream(&self, RestoredStream { history, backlog, db }: RestoredStream) {
        let mut state = self.state.lock();
        (state.history, state.buffer) = (history, backlog);
        state.selected_db = Some(db);
        state.is_active = true;
    }

    /// Ends [`Replication::begin_replay`], if that was called. A cluster node stays dormant until it has a role. The caller
    /// holds the barrier.
    pub fn end_replay(&self, store: &Store, is_clustered: bool) {
        let mut state = self.state.lock();
        if state.dormancy != Some(Dormancy::Replaying) {
            return;
        }
        state.dormancy = is_clustered.then_some(Dormancy::AwaitsRole);
        if state.lead.is_some() || state.has_discarded {
            self.wake(&mut state);
        }
        self.update_refusals(&state);
        state.state_lead();
        drop(state);
        self.apply_role(store);
    }

    /// Sets the epoch in which the node is the valid primary of its shard. With `syncs_always`, replies then wait for the
    /// append-only file even if it still lacks its base. Returns whether the node was dormant until now. The caller holds
    /// the barrier.
    pub fn set_lead(&self, store: &Store, lead: Option<ShardEpoch>, syncs_always: bool) -> bool {
        let mut state = self.state.lock();
        if std::mem::replace(&mut state.lead, lead) == lead || lead.is_none() {
            return false;
        }
        let has_woken = self.wake(&mut state);
        state.final_epoch = None;
        state.has_ended = false;
        state.state_lead();
        if state.aof.is_some() && syncs_always {
            self.batch_duties.fetch_or(HOLD_REPLIES, Relaxed);
        }
        drop(state);
        if has_woken {
            self.apply_role(store);
        }
        self.wake_feed();
        has_woken
    }

    /// Records that the node has discarded its keys without a command. No replica can continue its stream, and the
    /// append-only file starts again. The caller holds the barrier.
    pub fn discard_stream(&self, store: &Store) {
        let mut state = self.state.lock();
        let has_woken = self.wake(&mut state);
        state.history = ReplicationHistory::new(random_id());
        state.provenance = Provenance::Discarded;
        state.lead = None;
        state.has_discarded = true;
        state.final_epoch = None;
        state.has_ended = false;
        state.disconnect_replicas();
        self.restart_aof(&mut state);
        drop(state);
        if has_woken {
            self.apply_role(store);
        }
        self.wake_feed();
    }

    /// Whether [`Replication::discard_stream`] was called since the node started.
    pub fn has_discarded(&self) -> bool {
        self.state.lock().has_discarded
    }

    /// Ends the wait for a role. Returns whether the node was waiting. If so, [`Replication::apply_role`] has to follow.
    fn wake(&self, state: &mut ReplicationState) -> bool {
        if !state.end_wait_for_role() {
            return false;
        }
        if state.upstream.is_none() {
            let end = state.buffer.end();
            state.fork_history();
            // Which replicas have this data is unknown until they acknowledge it.
            self.raise_floor(end);
        }
        self.update_refusals(state);
        true
    }

    /// Lets a node that is neither dormant nor a replica expire keys and record its writes.
    fn apply_role(&self, store: &Store) {
        let state = self.state.lock();
        let is_primary = state.upstream.is_none() && state.dormancy.is_none();
        let records_writes = is_primary && state.is_active;
        self.records_writes.store(records_writes, Relaxed);
        drop(state);
        store.set_replica(!is_primary);
        store.report_expiry_and_eviction(records_writes);
    }
}

impl ReplicationState {
    /// Makes the primary's epoch the provenance of what follows in the stream.
    fn state_lead(&mut self) {
        if self.dormancy.is_some() || self.upstream.is_some() {
            return;
        }
        let Some(lead) = self.lead else { return };
        let next = Provenance::Shard(lead);
        if std::mem::replace(&mut self.provenance, next) != next && self.is_active {
            let mut bytes = Vec::new();
            push_command(&mut bytes, [&b"REPLCONF"[..], b"CAPA", next.statement().as_bytes()].into_iter());
            self.buffer.push(&bytes);
        }
    }

    /// Returns whether the node was waiting for a role.
    pub(super) fn end_wait_for_role(&mut self) -> bool {
        self.dormancy.take_if(|dormancy| *dormancy == Dormancy::AwaitsRole).is_some()
    }

    /// Starts the history of a new primary. Nodes that have no more of the stream than this one can continue.
    pub(super) fn fork_history(&mut self) {
        let end = self.buffer.end();
        self.history.fork(random_id(), end);
        self.selected_db = None;
        self.note_new_id();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn statements_are_read_back() {
        let epoch = ShardEpoch { cluster: Id::new([7; 20]), shard: ShardId(3), epoch: 41 };
        for provenance in [Provenance::Unknown, Provenance::Discarded, Provenance::Shard(epoch)] {
            assert_eq!(Provenance::parse(provenance.statement().as_bytes()), Some(provenance));
        }
        assert_eq!(Provenance::parse(b"psync2"), None);
    }
}
