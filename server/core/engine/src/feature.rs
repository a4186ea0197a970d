//! Where features plug into a node.
//!
//! A feature is a crate above the core with its own state, commands and threads. It calls the core freely. The core knows
//! it only as a [`Feature`], which it tells about the node's life, and asks for what travels with the keys and what
//! monitoring shows. A node has only the features that its settings turn on, so the others cost nothing.

mod discovery;
mod loader;

use crate::Engine;
use crate::cluster::ClusterView;
use crate::write::WriteSubscriber;
pub use discovery::{Discovery, HEARTBEAT_INTERVAL};
use larder_base::stamp::Version;
use larder_observe::exposition::Exposition;
use larder_observe::trouble::Trouble;
use larder_request::error_reply::ErrorReply;
pub use loader::{Loader, LookAhead, NamedCounts};
use std::any::Any;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::Arc;

/// What has happened to the node. The thread that reports it holds the barrier and no stripe, except where noted.
#[derive(Clone, Copy)]
pub enum NodeEvent<'a> {
    /// The engine exists, and no other thread uses it yet.
    Created,
    SettingsChanged,
    /// With the prefixes of these rules. The thread may be inside the barrier without holding it.
    RulesChanged(&'a BTreeSet<Box<[u8]>>),
    /// The thread is inside the barrier.
    GuardCreated,
    TopologyInstalled {
        before: &'a ClusterView,
        view: &'a ClusterView,
    },
    /// The health or the ports of the cluster's nodes may have changed. With `sentinel-port`, it is sent several times a
    /// second, by a thread outside the barrier.
    PeersUpdated,
    /// The node follows another primary.
    UpstreamChanged,
    /// The node may have become a primary, and has not run a command as one.
    RoleChanged,
    /// The node's role and its topology agree again, after a change of either.
    RoleSettled,
    /// A node that knows nothing yet will follow the stream from here: after a snapshot, or as the next primary.
    StreamJoined,
    /// The primary's snapshot will replace the keys. The thread is outside the barrier.
    FullResyncBegun,
    /// The node has loaded its files at the start, or has found none. The thread is outside the barrier.
    Started {
        has_files: bool,
    },
    /// The node has dropped its copy of the keys, which unlike a flush deletes nothing elsewhere.
    KeysDiscarded,
    /// Two databases have swapped their keys. The thread holds the barrier.
    DatabasesSwapped([usize; 2]),
    /// `DEBUG RELOAD` has replaced the keys.
    KeysReloaded,
    /// A key of this slot has arrived with this version. The thread holds its stripe.
    VersionSeen(u16, Version),
    /// A replica reports that a read has found no value. The thread is inside the barrier.
    MissedOnReplica {
        db: usize,
        key: &'a [u8],
    },
    /// This thread has run the last command of a transaction or script. It still holds its locks, and can add to its record.
    AtomicRunEnding,
    /// The node has stopped in an orderly way, and no other thread runs.
    Stopped,
    /// Sent once a second, by a thread outside the barrier that may wait for the disk.
    FilesDue,
}

/// A place for the records in which a feature's state travels with the keys.
///
/// In a stream, a record is the argument of a `REPLCONF CAPA`. In a snapshot, it is an auxiliary field, whose name is the
/// record's start up to a colon. Other servers pass over both.
#[derive(Clone, Copy)]
pub enum RecordPlace<'a> {
    /// The thread holds the barrier.
    SnapshotStart,
    SnapshotEnd,
    /// The snapshot without keys that follows a flush.
    EmptySnapshot,
    /// Behind the keys of moving slots, with the state from when their writes were held. The thread holds the barrier.
    FrozenSlots,
    /// Behind those, once all keys of the slots are copied.
    CopiedSlots(&'a [u16]),
}

/// A part of a node that the core does not know.
#[expect(unused_variables, reason = "the defaults do nothing")]
pub trait Feature: Any + Send + Sync {
    /// The title of its section in `INFO`.
    fn name(&self) -> &'static str;

    fn handle(&self, engine: &Engine, event: NodeEvent<'_>);

    /// Handles a `CONFIG SET` that is an order rather than a new value. Returns whether it was one.
    fn configure(&self, engine: &Engine, name: &[u8], value: &[u8]) -> Result<bool, ErrorReply> {
        Ok(false)
    }

    fn export(&self, engine: &Engine, place: RecordPlace<'_>, emit: &mut dyn FnMut(&[u8]));

    /// Takes a record of any feature. It comes with moving slots, or else from the primary or a file.
    fn import(&self, engine: &Engine, record: &[u8], is_of_slot_move: bool);

    fn info(&self, put: &mut dyn FnMut(&str, &dyn Display));

    /// Metrics that anyone may be allowed to read. No label names a key or a prefix.
    fn metrics(&self, engine: &Engine, out: &mut Exposition);

    /// Metrics whose labels name prefixes, for users who may read all keys.
    fn prefix_metrics(&self, engine: &Engine, out: &mut Exposition) {}

    /// Why the node should get no traffic yet: a name for programs, and a sentence for people.
    fn unready(&self) -> Option<(&'static str, &'static str)> {
        None
    }

    /// Whether a node that leaves its cluster still hands work over to another one.
    fn delays_stop(&self) -> bool {
        false
    }

    /// Adds to the data of the dashboard, and returns what its banner should show.
    fn dashboard(&self, engine: &Engine, details: &mut serde_json::Value) -> Vec<Trouble>;
}

/// The features of a node. They get events in this order.
#[derive(Default)]
pub struct Features {
    pub all: Vec<Arc<dyn Feature>>,
    /// The one that loads missing keys.
    pub loader: Option<Arc<dyn Loader>>,
    /// The one that serves `sentinel-port`.
    pub discovery: Option<Arc<dyn Discovery>>,
    pub write_subscribers: Vec<Arc<dyn WriteSubscriber>>,
}

impl Features {
    /// The state of a feature, for its commands and threads.
    #[inline]
    pub fn get<F: Feature>(&self) -> Option<&F> {
        self.all.iter().find_map(|feature| (&**feature as &dyn Any).downcast_ref())
    }

    pub(crate) fn position<F: Feature>(&self) -> usize {
        self.all.iter().position(|feature| (&**feature as &dyn Any).is::<F>()).expect("only the feature itself asks")
    }

    /// The subscribers that want to see writes now.
    #[inline]
    pub fn subscribers(&self) -> impl Iterator<Item = &dyn WriteSubscriber> {
        self.write_subscribers.iter().map(|subscriber| &**subscriber).filter(|subscriber| subscriber.is_active())
    }

    #[inline]
    pub fn has_subscribers(&self) -> bool {
        !self.write_subscribers.is_empty() && self.subscribers().next().is_some()
    }

    /// Whether the node loads a key itself.
    #[inline]
    pub fn loads(&self, db: usize, key: &[u8]) -> bool {
        self.loader.as_ref().is_some_and(|loader| loader.loads(db, key))
    }
}
