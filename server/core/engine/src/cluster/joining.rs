//! Whether this node still waits to be admitted to its cluster, and which other nodes the cluster has refused.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::Duration;

/// How long a refusal is listed. A refused node asks again every second.
const LISTED_FOR: Duration = Duration::from_secs(10);

#[derive(Default)]
pub struct JoinStatus {
    is_waiting: AtomicBool,
    own_refusal: Mutex<Option<String>>,
    /// The reason and the time of each refusal, by the address of the node.
    refused: Mutex<BTreeMap<String, (String, Duration)>>,
}

impl JoinStatus {
    /// Whether the node lacks the users of its cluster. It takes no clients meanwhile.
    pub fn is_waiting(&self) -> bool {
        self.is_waiting.load(Acquire)
    }

    pub fn set_waiting(&self, is_waiting: bool) {
        self.is_waiting.store(is_waiting, Release);
    }

    /// Why the cluster has last refused this node.
    pub fn own_refusal(&self) -> Option<String> {
        self.own_refusal.lock().clone()
    }

    pub fn set_own_refusal(&self, reason: String) {
        *self.own_refusal.lock() = Some(reason);
    }

    /// Records that the node at an address may not join.
    pub fn note_refused(&self, now: Duration, address: String, reason: String) {
        let mut refused = self.refused.lock();
        refused.retain(|_, (_, at)| now < *at + LISTED_FOR);
        refused.insert(address, (reason, now));
    }

    /// The addresses of the nodes that were refused recently, each with the reason.
    pub fn refused(&self, now: Duration) -> Vec<(String, String)> {
        let refused = self.refused.lock();
        let recent = refused.iter().filter(|(_, (_, at))| now < *at + LISTED_FOR);
        recent.map(|(address, (reason, _))| (address.clone(), reason.clone())).collect()
    }
}
