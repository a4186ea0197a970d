//! Reports changes of keys to the rest of the node.
//!
//! Blocked clients, `WATCH`, client-side caching and others ask a stripe to record its changes. The
//! [`KeyChangeListener`] gets them before the stripe's lock is released. So it sees them in order, and misses none
//! after it asked. Without interest in changes, a write only tests one byte.

use larder_base::stamp::Version;
use std::cell::Cell;

/// How a key changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChangeKind {
    /// It has a new value or another expiry.
    Written,
    /// A command deleted it or its last element.
    Removed,
    /// A command tried to delete it, but it did not exist. The key is unchanged, but a value that a client is loading
    /// for it may be outdated.
    RemovedMissing,
    /// A consumer group of the stream was destroyed. For `WATCH` and client-side caching the key is unchanged.
    GroupDestroyed,
    /// It expired.
    Expired,
    /// It was evicted.
    Evicted,
    /// It was invalidated by a tag or a prefix.
    Invalidated,
    /// It was invalidated, and counts as expired since `at_ms` (Unix time). The old value may be served stale.
    MadeStale { at_ms: u64 },
    /// Some fields of a hash expired. The last one takes the key with it.
    FieldsExpired { is_last: bool },
}

/// A change to a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// The physical number of the database; see [`super::Store::logical`].
    pub db: usize,
    pub key: Box<[u8]>,
    pub kind: ChangeKind,
    /// The expired fields, if the stripe reports [`ReportedChanges::EXPIRY_AND_EVICTION`].
    pub fields: Vec<Box<[u8]>>,
    /// The version of a stamped value that the store has removed on its own. Such removals are always reported.
    pub version: Option<Version>,
    /// Whether its keyspace events are published. A command does that ahead of its own events, before the listener
    /// gets the change.
    pub is_published: Cell<bool>,
}

impl KeyChange {
    /// A change whose events are not published yet.
    pub fn new(db: usize, key: Box<[u8]>, kind: ChangeKind, fields: Vec<Box<[u8]>>) -> KeyChange {
        KeyChange { db, key, kind, fields, version: None, is_published: Cell::new(false) }
    }
}

/// Receives the changes of keys.
pub trait KeyChangeListener: Send + Sync {
    /// Handles the changes of a stripe and may drain them. `by` is the client that caused them, 0 for none. The caller
    /// holds the stripe's lock, so the listener must not lock any stripe.
    fn keys_changed(&self, stripe: usize, by: u64, news: &mut Vec<KeyChange>);
}

/// Which changes a stripe reports, as a set of bits.
#[derive(Clone, Copy, Default, Debug, PartialEq, Eq)]
pub struct ReportedChanges(u8);

impl ReportedChanges {
    /// Every key of the node is of interest.
    pub const ALL_KEYS: ReportedChanges = ReportedChanges(1);
    /// At least one key of this stripe is of interest.
    pub const SOME_KEYS: ReportedChanges = ReportedChanges(2);

    /// Some keys of the stripe have a CAS value, which ends with the next change. The listener does not need these
    /// changes.
    pub const CAS_VALUES: ReportedChanges = ReportedChanges(8);

    /// Deletions without a command are of interest: expiry and eviction.
    pub const EXPIRY_AND_EVICTION: ReportedChanges = ReportedChanges(4);

    /// Changed keys get [change marks](super::change_marks). The listener does not need these changes.
    pub const MARKS: ReportedChanges = ReportedChanges(16);

    /// The reasons for which a write needs more than a mark.
    pub const WRITE_LISTENERS: ReportedChanges =
        ReportedChanges(ReportedChanges::ALL_KEYS.0 | ReportedChanges::SOME_KEYS.0 | ReportedChanges::CAS_VALUES.0);

    /// Whether the listener needs any changes.
    pub fn is_any(self) -> bool {
        self.0 & !(ReportedChanges::CAS_VALUES.0 | ReportedChanges::MARKS.0) != 0
    }

    /// Whether changes by commands need attention.
    #[inline]
    pub fn includes_writes(self) -> bool {
        self.0 & (ReportedChanges::WRITE_LISTENERS.0 | ReportedChanges::MARKS.0) != 0
    }

    pub fn has(self, why: ReportedChanges) -> bool {
        self.0 & why.0 != 0
    }

    pub fn set(&mut self, why: ReportedChanges, on: bool) {
        self.0 = if on { self.0 | why.0 } else { self.0 & !why.0 };
    }
}
