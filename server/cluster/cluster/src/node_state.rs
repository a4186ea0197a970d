//! What a node says about itself in each report to the leader.

/// How far a copy of a shard reaches. Of two copies, the greater one has the later writes.
///
/// The offset alone does not tell: a replaced primary may be ahead in a history that its shard has left. So the epoch
/// comes first, as Raft's term does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CopyPosition {
    /// The epoch of the shard in which the copy was last written; 0 if that is unknown.
    pub epoch: u64,
    /// Whether the primary has stopped in order in that epoch, and the copy has its last write.
    pub is_final: bool,
    /// The offset in the replication stream.
    pub offset: u64,
}

/// Whether a node is about to stop.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum StopIntent {
    #[default]
    Stays,
    Stops,
    /// It stops, and wants other shards to take its slots if no replica can.
    Vacates,
}

/// The state of a node's data and of its [life](crate::life).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeState {
    /// While the node is loading, only a final position means anything.
    pub position: CopyPosition,
    pub is_loading: bool,
    /// Whether the node would refuse writes as a primary, because its disk fails.
    pub refuses_writes: bool,
    /// Whether it has keys in slots that were given up.
    pub has_stray_keys: bool,
    pub intent: StopIntent,
}

impl NodeState {
    /// The position, once the node has loaded its data.
    pub fn loaded_position(&self) -> Option<CopyPosition> {
        (!self.is_loading).then_some(self.position)
    }
}
