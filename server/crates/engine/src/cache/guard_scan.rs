//! The progress of a guard command that runs in steps.

use crate::cluster::ClusterView;
use larder_types::object::Object;
use std::sync::Arc;

/// The progress of a command that runs in steps, and what it has counted so far.
#[derive(Default)]
pub struct GuardScan {
    /// A digest of the command's arguments. Another command starts from the beginning.
    pub command_digest: u64,
    /// When the last step ended. A command that was refused for too long between two steps starts over.
    pub paused_ms: u64,
    /// Until when the command waits for the loader before its first step, once it has begun to.
    pub wait_until_ms: Option<u64>,
    /// The next stripe, index of a list, or cursor of a set.
    pub position: u64,
    /// The list or set being loaded, as it was at the start.
    pub list: Option<Object>,
    /// The topology when the load began, and whether all names are added.
    pub view: Option<Arc<ClusterView>>,
    pub is_loaded: bool,
    pub filters: u64,
    pub incomplete: u64,
    pub items: u64,
    pub capacity: u64,
    pub bytes: u64,
    pub error_rate: f64,
}
