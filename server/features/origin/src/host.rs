//! What the origins ask of their node.

use crate::error::LoadError;
use crate::load::{FailedLoad, LoadRequest, Loaded};
use crate::origin::Origin;
use crate::source::Source;
use larder_capture::Exemption;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The interval of [`Host::tick`].
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// A change at an origin. Each one also keeps the loads that are under way for its keys from being stored or joined.
///
/// A value that is known to be wrong is *removed*, so that `stale-while-revalidate` cannot serve it. That is the effect of a
/// changed row, a truncated table and a changed schema. *Stale* is for values that may well be right, as after a gap: their
/// rule says whether they are still served.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    /// Remove the key.
    Invalidate(String),
    /// Load the key again if it has a fresh value, which is served meanwhile. A stale value or a negative entry is removed.
    /// A value that cannot be loaded in time becomes stale, or with `capture` is removed.
    Refresh(String),
    /// Remove the keys with this tag.
    InvalidateTag(String),
    /// Make the keys with this tag stale.
    RefreshTag(String),
    /// Like [`Change::Refresh`], for each key with this tag. If they are too many, they are removed.
    ReloadTag(String),
    /// Remove the keys with this prefix or [shape](larder_base::key_shape). It stops the workers for a moment.
    InvalidatePrefix(String),
    /// Remove the keys that have a tag with this prefix or shape. It examines all tags of the node.
    InvalidateTagPrefix(String),
    /// The database may have this key now, so its guard must let it pass. Another change follows for its value.
    Admit(String),
    /// The database may have further keys of the rule with this prefix, so its guard is deleted.
    AdmitPrefix(String),
    /// A change of a key or a tag, which leaves the values that have an exemption. It still outdates their loads.
    Unless(Box<Change>, Arc<Exemption>),
}

impl Change {
    /// The key, the tag or the prefix.
    pub fn name(&self) -> &str {
        match self {
            Change::Invalidate(name)
            | Change::Refresh(name)
            | Change::InvalidateTag(name)
            | Change::RefreshTag(name)
            | Change::ReloadTag(name)
            | Change::InvalidatePrefix(name)
            | Change::InvalidateTagPrefix(name)
            | Change::Admit(name)
            | Change::AdmitPrefix(name) => name,
            Change::Unless(inner, _) => inner.name(),
        }
    }

    /// The change without its exemption, and that.
    pub fn split(&self) -> (&Change, Option<&Arc<Exemption>>) {
        if let Change::Unless(inner, exemption) = self { (inner, Some(exemption)) } else { (self, None) }
    }

    /// About the memory that it takes, besides its own size.
    pub fn bytes(&self) -> usize {
        self.name().len() + self.split().1.map_or(0, |exemption| exemption.bytes())
    }

    /// The key, if the change is about one.
    pub fn key(&self) -> Option<&str> {
        matches!(self.split().0, Change::Invalidate(_) | Change::Refresh(_) | Change::Admit(_)).then(|| self.name())
    }
}

/// The end of a batch in the feed of an origin with `capture`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FeedPosition {
    pub session: u64,
    pub number: u64,
}

impl FeedPosition {
    /// The checkpoint that stands for it.
    ///
    /// Nodes that record no read sets write a hyphen. Their keys have other tags, so neither side may know the checkpoints
    /// of the other. A node that takes over such keys then has a gap.
    pub fn checkpoint(self) -> String {
        format!("{:016x}+{}", self.session, self.number)
    }

    /// The inverse of [`FeedPosition::checkpoint`].
    pub fn of_checkpoint(checkpoint: &str) -> Option<FeedPosition> {
        let (session, number) = checkpoint.split_once('+')?;
        Some(FeedPosition { session: u64::from_str_radix(session, 16).ok()?, number: number.parse().ok()? })
    }

    /// Whether it is the other position, or a later one of the same session.
    pub fn has_reached(self, other: FeedPosition) -> bool {
        self.session == other.session && self.number >= other.number
    }
}

/// What the listener or the feed of an origin reports. Changes and checkpoints come in an order that is the same on all nodes.
/// The checkpoints of a feed are those of [`FeedPosition::checkpoint`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListenerEvent {
    /// Changes are more than `capture-lag-max` late, and may yet arrive. The keys stay: see [`Origin::is_overdue`].
    Overdue,
    /// The next event answers a `CACHE.SYNC`.
    Synced,
    /// No changes arrive. The text says why and what to do, and is safe to show to clients.
    Lost(String),
    /// From this checkpoint on, all changes arrive. The origin fills these databases.
    Proven { checkpoint: String, databases: BTreeSet<usize> },
    /// The feed goes on where the node's keys were saved, and is overdue until it has caught up.
    Resumed { databases: BTreeSet<usize> },
    /// A position between two changes. `is_first` says that the listener of a node begins there.
    Checkpoint { checkpoint: String, is_first: bool },
    /// A change that concerns a database. That of a feed is applied with the next checkpoint or tick.
    Change(usize, Change),
    /// The changes of a batch, each with its database, and then its checkpoint. They are applied together, which is much cheaper
    /// than one by one. A feed reports each batch after [`ListenerEvent::Proven`] in this way, also an empty one.
    Batch { changes: Vec<(usize, Change)>, position: FeedPosition },
}

/// The tag of all keys of the origin with this name, if it announces its changes.
pub fn tag_of_origin(name: &str) -> String {
    format!("origin:{name}")
}

impl Origin {
    /// Whether the origin announces its changes, but the node may be missing them.
    pub fn is_in_doubt(&self) -> bool {
        (self.channel.is_some() || self.capture().is_some()) && !self.counts.is_listening.load(Relaxed)
    }

    /// Whether the node's values may be older than `capture-lag-max` allows.
    #[inline]
    pub fn is_overdue(&self) -> bool {
        self.counts.overdue_since_ms.load(Relaxed) != 0
    }

    /// Whether that is so, and the node has kept its keys.
    pub fn is_only_overdue(&self) -> bool {
        self.is_overdue() && self.counts.is_only_delayed.load(Relaxed)
    }

    /// For how long that has been so, and whether old values may still stand in for loads that fail.
    pub fn overdue(&self) -> (Duration, bool) {
        let time = Duration::from_millis(self.now_ms().saturating_sub(self.counts.overdue_since_ms.load(Relaxed)));
        (time, self.capture().is_some_and(|capture| time < capture.outage_max))
    }

    /// How long a value is kept after its TTL: until the node would have noticed an outage, or else until that is too long.
    pub fn time_to_keep(&self) -> Duration {
        match self.capture().filter(|capture| !capture.outage_max.is_zero()) {
            Some(capture) if self.is_overdue() => capture.lag_max() + capture.outage_max,
            Some(capture) => capture.lag_max() + 10 * TICK,
            None => Duration::ZERO,
        }
    }

    /// Whether a value whose TTL has ended this long ago was fresh when changes ceased to arrive, and may stand in for a load.
    pub fn has_expired_in_outage(&self, age: Duration) -> bool {
        let Some(capture) = self.capture() else { return false };
        let (time, is_within_outage) =
            if self.is_overdue() { self.overdue() } else { (Duration::ZERO, !capture.outage_max.is_zero()) };
        self.is_in_doubt()
            && self.counts.is_only_delayed.load(Relaxed)
            && is_within_outage
            && age <= time + capture.lag_max()
    }

    /// Whether a key that no reader waits for may be loaded, besides `running` others. Such loads leave half of the
    /// connections and of the queue to readers.
    pub fn has_room_for_reload(&self, running: usize) -> bool {
        let pending = self.counts.of_loads.pending.load(Relaxed);
        running == 0 || running < self.limits.connections / 2 && pending < self.limits.pending_max / 2
    }
}

/// The loads that the node has begun for some keys.
#[derive(Default)]
pub struct Preload {
    pub requests: Vec<LoadRequest>,
    /// The keys that the queue has refused, or whose load has just failed.
    pub failures: Vec<FailedLoad>,
}

/// The node, as the thread of the origins sees it.
pub trait Host {
    /// Takes the result of a load.
    fn finish(&self, request: &LoadRequest, result: Result<Loaded, LoadError>);
    /// Takes an event from the listener of an origin.
    fn follow(&self, origin: &Origin, event: ListenerEvent);
    /// Whether the node can store keys now.
    fn is_ready(&self) -> bool;
    /// Takes the keys of an origin that were in the list of a warm start, with their databases.
    fn take_listed_keys(&self, origin: &Origin) -> Vec<(usize, Vec<u8>)>;
    /// Whether the origins file that is in effect has the source.
    fn has_source(&self, source: &Arc<Source>) -> bool;
    /// Begins loads for those keys that the node serves and lacks. The caller runs them.
    fn begin_preload(&self, source: &Arc<Source>, keys: &[Vec<u8>]) -> Preload;
    /// Does periodic work. Returns whether the node keeps running.
    fn tick(&self) -> bool;
}
