//! A seeded simulation of a cluster's data path.
//!
//! Each node is a real engine with its control plane, its leases and its [life](larder_cluster::life). Connections, the
//! replication stream, slot moves and snapshots carry the bytes that they carry in a process. The simulation supplies the
//! clock, the network and the disks, and runs one node at a time.
//!
//! [`clients`] checks every reply against the history of its key. `docs/internals/life.md` says what is left out.

mod clients;
mod disk;
mod mover;
mod network;
mod process;
mod replication;
mod scenarios;
mod world;

use std::time::Duration;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
