//! What the current command of a connection waits for.

use crate::blocking::BlockedCommand;
use crate::cache::GuardScan;
use crate::cluster::RequestTicket;
use crate::migration::PendingMigration;
use crate::replication::{AwaitedAcks, AwaitedInflow};
use larder_store::snapshot::EarlyCapture;
use std::any::Any;
use std::sync::Arc;

/// Declares the variants with a method that looks at each, and one that takes it.
macro_rules! pending {
    ($($(#[$doc:meta])* $variant:ident($value:ty): $get:ident, $take:ident;)*) => {
        /// What the current command waits for. A command that waits runs again later, and finds its progress here.
        #[derive(Default)]
        pub enum Pending {
            #[default]
            None,
            $($(#[$doc])* $variant($value),)*
        }

        impl Pending {
            $(
                #[doc = concat!("The value of [`Pending::", stringify!($variant), "`].")]
                #[inline]
                pub fn $get(&self) -> Option<&$value> {
                    if let Pending::$variant(value) = self { Some(value) } else { None }
                }

                #[doc = concat!("Takes the value of [`Pending::", stringify!($variant), "`]. Other variants stay.")]
                pub fn $take(&mut self) -> Option<$value> {
                    self.$get()?;
                    if let Pending::$variant(value) = std::mem::take(self) { Some(value) } else { None }
                }
            )*
        }
    };
}

pending! {
    /// Data or a lease for one of its keys.
    Blocked(Arc<BlockedCommand>): blocked, take_blocked;
    /// Acknowledgements, for `WAIT` and `WAITAOF`.
    Acks(AwaitedAcks): acks, take_acks;
    /// The part of the primary's stream that had arrived before it, for a read on a replica.
    Inflow(AwaitedInflow): inflow, take_inflow;
    /// A node that serves its slot, until this time in `Clock::steady_ms`.
    Slot(u64): slot_deadline_ms, take_slot_deadline_ms;
    /// The change of the cluster that it has requested.
    ClusterRequest(RequestTicket): cluster_request, take_cluster_request;
    /// The server to which it sends keys.
    Migration(Box<PendingMigration>): migration, take_migration;
    /// Its next step over the filters of a guard.
    GuardScan(Box<GuardScan>): guard_scan, take_guard_scan;
    /// The list of hot keys with this number.
    HotList(u64): hot_list, take_hot_list;
    /// The survey of all keys that it has requested.
    Survey(AwaitedSurvey): survey, take_survey;
    /// The end of the node, for `SHUTDOWN`. It has failed once more stops than these were cancelled.
    Shutdown(u64): shutdown, take_shutdown;
    /// Something that a feature does.
    Feature(Arc<dyn Awaited>): feature, take_feature;
    /// A snapshot that captures a long string before the command changes its key.
    Capture(Box<EarlyCapture>): capture, take_capture;
}

/// Work of a feature that a command waits for. The feature wakes the connection.
pub trait Awaited: Any + Send + Sync {
    /// Whether the command must go on waiting at this time in `Clock::steady_ms`.
    fn is_pending(&self, now_ms: u64) -> bool;

    /// Notes that a connection which has joined this load is closed.
    fn note_departure(&self) {}
}

impl dyn Awaited {
    pub fn downcast<T: Awaited>(self: &Arc<Self>) -> Option<Arc<T>> {
        (self.clone() as Arc<dyn Any + Send + Sync>).downcast().ok()
    }
}

/// The survey that `CACHE.TOP` waits for.
#[derive(Clone, Copy, Debug)]
pub struct AwaitedSurvey {
    pub number: u64,
    /// Until when it is preferred to an older one, in `Clock::steady_ms`.
    pub until_ms: u64,
}

impl Pending {
    #[inline]
    pub fn is_none(&self) -> bool {
        matches!(self, Pending::None)
    }

    /// Whether the command has begun its work on this node, and must end here even if its slot has moved.
    pub fn is_bound_to_node(&self) -> bool {
        matches!(self, Pending::ClusterRequest(_) | Pending::Migration(_))
    }
}
