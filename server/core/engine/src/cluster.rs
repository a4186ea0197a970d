//! The node's view of its cluster: the topology, the health of the other nodes, and migrating slots.

mod bus_stats;
mod departure;
mod joining;
pub mod maintenance;
mod manual;
mod peer;
mod peer_status;
mod requests;
mod slot_access;
mod slot_import;
mod view;

pub use bus_stats::OpenLink;
pub use manual::SlotMark;
pub use peer_status::{Availability, ControlStatus, Health, Leadership, PeerStatus, PeerStatuses, ServingState};
pub use requests::{ClusterRequest, ClusterRequestError, RequestTicket};
pub use slot_access::{AccessNeeded, CachedView, KeySlots, SlotAccess};
pub use slot_import::NOT_IMPORTING;
pub use view::{Cluster, ClusterView, SlotRange, SlotState};
