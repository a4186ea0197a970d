//! The feed of an origin with `capture`: what the one node that reads the database's log tells all nodes.

use crate::host::Change;
use larder_base::key_shape::Hole;
use larder_capture::ReadSetQuery;
use std::collections::BTreeMap;

/// A place in the log of a database, which means the same to all readers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPlace {
    /// Differs between servers, and after a restart of one. Positions of different logs cannot be compared.
    pub log: u64,
    pub position: u128,
}

/// The part of a log whose commits a batch has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogSpan {
    /// `None` if the batch goes on with the commits of the one before it.
    pub since: Option<u128>,
    pub until: LogPlace,
}

impl LogSpan {
    /// Whether it has commits that a node at this place lacks, or tells that there are none.
    pub(crate) fn is_needed_at(self, place: LogPlace) -> bool {
        let is_empty = self.since.is_none_or(|since| since == self.until.position);
        self.until.position > place.position || self.until.position == place.position && is_empty
    }
}

/// The effects of some transactions, all of which loads can see. The reader also sends one several times a second while the
/// database is idle or cannot be followed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedBatch {
    /// Differs between readers.
    pub session: u64,
    /// Counts the batches of a session from 0.
    pub number: u64,
    /// A digest of the origin's rules and mappings. A node whose own differs cannot rely on the changes.
    pub definition: u64,
    /// Each with its database. All are applied before the next batch.
    pub changes: Vec<(usize, Change)>,
    /// `None` while the log is not followed.
    pub span: Option<LogSpan>,
    /// Whether the reader knows that it will never have some changes.
    pub has_lost_changes: bool,
    /// The last request for a sync that this batch and the earlier ones answer. See `Capture::request_sync`.
    pub synced: u64,
    /// How far the batch was behind the database when it was sent, in milliseconds.
    pub lag_ms: u64,
    /// Why the log is not followed, or lags too far, and what to do. It is safe to show to clients.
    pub problem: Option<String>,
    /// `None` if it is the same as in the previous batch. It is repeated about once a second.
    pub report: Option<CaptureReport>,
}

/// What the reader knows and people want to see on every node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CaptureReport {
    /// By the id of a rule or mapping.
    pub dependents: BTreeMap<String, DependentReport>,
    /// By table: changed rows, and the invalidations that they have caused, since the reader's node started.
    pub tables: BTreeMap<String, (u64, u64)>,
    /// The failures of the reader, by the name of their kind.
    pub errors: BTreeMap<String, u64>,
    /// By the id of a rule or mapping: how often all its keys were invalidated at once, and why that happened last.
    pub wide: BTreeMap<String, (u64, String)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DependentReport {
    /// A node invalidates all its keys when this changes: the schema has, or whether they are followed.
    pub version: u64,
    /// Sentences that say what its keys depend on, and why.
    pub explanation: Vec<String>,
    /// Sentences about what costs its keys their hits or their freshness, each with the remedy.
    pub advice: Vec<String>,
    /// What the loads of a rule have to run first.
    pub read_set: Option<ReadSetQuery>,
    /// What the placeholders of a mapping may hold, as far as the reader knows their columns.
    pub holes: Vec<Hole>,
    /// Why its changes cannot be followed, and what to do. Its values then last a second.
    pub problem: Option<String>,
}
