//! Whether the node's data has every write that a client was told of.
//!
//! A missing value only costs a load. But a guard that lacks a key denies it for ever, and a shard must not continue with
//! a copy that lacks deletions. So both depend on what is known here.
//!
//! A primary that stops ends its stream with a statement. A replica that has the statement has all writes of that epoch,
//! and may take the shard over if the primary stays away.

use super::{Dormancy, Replication};
use larder_base::number::parse_i64;

/// The start of the argument of `REPLCONF CAPA` that ends the stream of an epoch. Other servers ignore it.
const FINAL_PREFIX: &str = "larder-final:";

/// What is known about the writes that the node has acknowledged as a primary, or has taken over from one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Completeness {
    /// Some may be missing, as after a crash. That is also the state of every replica.
    #[default]
    Unknown,
    /// The files are of an earlier version, or were synced before each reply.
    Assumed,
    /// Some may be missing, but change marks have kept out all cached keys that they would have replaced.
    Corrected,
    Complete,
}

impl Replication {
    pub fn completeness(&self) -> Completeness {
        self.state.lock().completeness
    }

    /// Sets it for a replica that is about to be promoted, or for a primary.
    pub fn set_completeness(&self, completeness: Completeness) {
        self.state.lock().completeness = completeness;
    }

    /// Sets what is known about loaded files. The node may have become a replica meanwhile.
    pub fn restore_completeness(&self, completeness: Completeness) {
        let mut state = self.state.lock();
        state.completeness = if state.upstream.is_some() { Completeness::Unknown } else { completeness };
    }

    /// The latest epoch of its shard whose last write the node has: as a replica in memory, and as a primary in its files.
    pub fn final_epoch(&self) -> Option<u64> {
        self.state.lock().final_epoch
    }

    pub fn set_final_epoch(&self, epoch: u64) {
        self.state.lock().final_epoch = Some(epoch);
    }

    /// Whether the node is the valid primary of a shard.
    pub fn has_lead(&self) -> bool {
        self.state.lock().lead.is_some()
    }

    /// Tells the replicas of a shard that no write follows in this epoch. Returns whether the stream has grown.
    pub fn end_stream(&self) -> bool {
        let state = self.state.lock();
        if !state.is_active || state.has_ended {
            return false;
        }
        let Some(lead) = state.lead else { return false };
        drop(state);
        self.append_capability(format!("{FINAL_PREFIX}{}", lead.epoch).as_bytes());
        self.state.lock().has_ended = true;
        true
    }

    /// Whether [`Replication::end_stream`] was called, and the node has had no new epoch or role since.
    pub fn has_ended(&self) -> bool {
        self.state.lock().has_ended
    }

    /// Takes an argument of `REPLCONF CAPA` in the stream. Returns whether it is that of [`Replication::end_stream`].
    pub fn follow_stream_end(&self, word: &[u8]) -> bool {
        let epoch = word.strip_prefix(FINAL_PREFIX.as_bytes()).and_then(parse_i64);
        let Some(epoch) = epoch.and_then(|epoch| u64::try_from(epoch).ok()) else { return false };
        let mut state = self.state.lock();
        // For files, the record of the last stop decides.
        if state.dormancy != Some(Dormancy::Replaying) {
            state.final_epoch = Some(epoch);
        }
        true
    }
}
