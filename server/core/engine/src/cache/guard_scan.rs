//! The progress of a guard command that runs in steps.

use crate::cluster::ClusterView;
use larder_types::object::Object;
use parking_lot::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Weak};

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
    pub load: Option<Arc<GuardLoad>>,
    pub filters: u64,
    pub incomplete: u64,
    pub items: u64,
    pub capacity: u64,
    pub bytes: u64,
    pub error_rate: f64,
}

/// A running load of a guard.
pub struct GuardLoad {
    db: usize,
    guard: Box<[u8]>,
    is_outdated: AtomicBool,
}

impl GuardLoad {
    /// Whether a filter was created since the load began, so that it may lack names that the load has added.
    pub fn is_outdated(&self) -> bool {
        self.is_outdated.load(Relaxed)
    }
}

/// The running loads of a node.
#[derive(Default)]
pub struct GuardLoads(Mutex<Vec<Weak<GuardLoad>>>);

impl GuardLoads {
    /// Registers a load until the result is dropped.
    pub fn begin(&self, db: usize, guard: &[u8]) -> Arc<GuardLoad> {
        let load = Arc::new(GuardLoad { db, guard: guard.into(), is_outdated: AtomicBool::new(false) });
        let mut loads = self.0.lock();
        loads.retain(|other| other.strong_count() > 0);
        loads.push(Arc::downgrade(&load));
        load
    }

    /// Tells the loads of a guard that one of its filters starts empty. The caller holds that filter's stripe.
    pub fn note_new_filter(&self, db: usize, guard: &[u8]) {
        for load in self.0.lock().iter().filter_map(Weak::upgrade) {
            if load.db == db && *load.guard == *guard {
                load.is_outdated.store(true, Relaxed);
            }
        }
    }
}
