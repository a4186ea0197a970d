//! Pending changes that commands have requested from the cluster.
//!
//! Another thread submits a request to the cluster's leader. The command keeps the number of its request, and waits for
//! the result.

use crate::cluster::Cluster;
use larder_cluster::control_plane::RecoveryPreview;
use larder_cluster::id::Id;
use larder_cluster::topology::TopologyChange;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

/// A request to the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterRequest {
    Change(TopologyChange),
    /// Promotes a replica. With `forced`, even if it may lack writes or the primary does not respond.
    Failover {
        node: Id,
        forced: bool,
    },
    /// Joins the cluster of the node at this address, or lets that node join.
    Meet {
        host: String,
        bus_port: u16,
    },
    /// Leaves the cluster without its data, and waits for an operator again. With `is_hard`, under a new id.
    Reset {
        is_hard: bool,
    },
    /// Updates [`Cluster::recovery_preview`].
    PreviewRecovery,
    /// Makes this node the only voter, if a majority of the voters is lost.
    Recover,
}

/// The function that submits requests, and the results.
#[derive(Default)]
pub struct OpenRequests {
    pub submit: OnceLock<SubmitRequest>,
    pub open: Mutex<RequestTable>,
    recovery_preview: Mutex<Option<Arc<RecoveryPreview>>>,
}

pub type SubmitRequest = Box<dyn Fn(u64, ClusterRequest) + Send + Sync>;

/// The index of the log at which the change was applied, or why it was not.
pub type RequestResult = Result<u64, ClusterRequestError>;

/// Why the cluster did not make a requested change.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClusterRequestError {
    /// The cluster has no leader. The client may try again.
    #[error(
        "the cluster has no leader right now; try again. If most of its voters are lost for good, run: larder \
         cluster recover"
    )]
    NoLeader,
    /// This node is not a member of a cluster yet.
    #[error("this node has not joined a cluster yet")]
    NotMember,
    /// The leader has rejected the change, for this reason.
    #[error("{0}")]
    Refused(String),
    /// The leader was lost before the outcome was known.
    #[error("the result is unknown; check the cluster, and try again if needed")]
    Unknown,
}

#[derive(Default)]
pub struct RequestTable {
    pub last: u64,
    pub results: BTreeMap<u64, Option<RequestResult>>,
}

/// Requests that may be pending at a time.
const REQUESTS_MAX: usize = 256;

/// The pending request of a connection's command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestTicket {
    pub number: u64,
    pub until_ms: u64,
    /// The epoch of the granted change, while the command waits until this node has it.
    pub granted: Option<u64>,
}

impl Cluster {
    /// Sets the function that submits requests, given a number and the request. It must not block, and leads to one
    /// call of [`Cluster::complete_request`]. Called once.
    pub fn set_request_handler(&self, submit: SubmitRequest) {
        // A second call would come from the same node and change nothing.
        let _ = self.requests.submit.set(submit);
    }

    /// Stores the result of a request.
    pub fn complete_request(&self, ticket: u64, result: RequestResult) {
        // The client may have disconnected.
        if let Some(pending) = self.requests.open.lock().results.get_mut(&ticket) {
            *pending = Some(result);
        }
    }

    /// Submits a request. Returns its number, or `None` if it cannot be submitted.
    pub fn submit_request(&self, request: ClusterRequest) -> Option<u64> {
        let submit = self.requests.submit.get()?;
        let number = {
            let mut open = self.requests.open.lock();
            if open.results.len() >= REQUESTS_MAX {
                return None;
            }
            open.last += 1;
            let number = open.last;
            open.results.insert(number, None);
            number
        };
        submit(number, request);
        Some(number)
    }

    /// Takes the result of a request, if there is one yet.
    pub fn take_request_result(&self, ticket: u64) -> Option<RequestResult> {
        let mut open = self.requests.open.lock();
        let result = open.results.get_mut(&ticket)?.take();
        if result.is_some() {
            open.results.remove(&ticket);
        }
        result
    }

    /// Stores the result of [`ClusterRequest::PreviewRecovery`].
    pub fn set_recovery_preview(&self, preview: RecoveryPreview) {
        *self.requests.recovery_preview.lock() = Some(Arc::new(preview));
    }

    /// The result of the latest [`ClusterRequest::PreviewRecovery`].
    pub fn recovery_preview(&self) -> Option<Arc<RecoveryPreview>> {
        self.requests.recovery_preview.lock().clone()
    }

    /// Forgets a request that no client waits for any more.
    pub fn forget_request(&self, ticket: u64) {
        self.requests.open.lock().results.remove(&ticket);
    }
}
