//! The release soak test: random faults for a configurable time, while clients write at `quorum`.
//!
//! ```sh
//! LARDER_TEST_SECONDS=1200 cargo test --workspace --test soak -- --nocapture
//! ```
//!
//! One half of the time belongs to a primary with two replicas outside a cluster, the other to a cluster of six nodes. In each round
//! some nodes are killed, stopped or slowed down, lose their files, have no room on their disks, or may open no more files. Or all
//! nodes are paused or throttled, or have slow disks or, in the cluster, slow links. Then all faults end, and
//!
//! * every write that was acknowledged is there, once and in its place;
//! * the cluster's reads at `quorum` were linearizable;
//! * every slot has an owner, and every shard its replicas;
//! * no client has waited longer than five seconds for a reply. An error counts as a reply.
//!
//! | Variable | |
//! |---|---|
//! | `LARDER_TEST_SECONDS` | how long it takes; 30 with `LARDER_TEST_LONG=1`, and otherwise one round of each half |
//! | `LARDER_TEST_REPLAY` | chooses the same faults again; every seed is printed. Timing still varies |
//! | `LARDER_TEST_EMPTIED` | 1 or 0: whether nodes of a cluster lose their files, too |
//!
//! A failure prints the seed, what was done to which node and when, and the end of each node's log.

mod faults;
mod load;
mod service;
mod soak;

use larder_testing::setting;
use larder_tests::cluster::on_a_network;
use larder_tests::runs;
use larder_tests::small_disk::with_small_disks_if_allowed;
use service::{ClusterService, NODES, ReplicatedService};
use soak::Soak;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

#[test]
#[cfg_attr(missing = "prlimit", ignore = "needs prlimit")]
fn a_primary_with_replicas_survives_faults() {
    run(|has_disks, time| Soak::new(ReplicatedService::start(has_disks)).run(time));
}

#[test]
#[cfg_attr(missing = "prlimit", ignore = "needs prlimit")]
fn a_cluster_survives_faults() {
    run(|has_disks, time| {
        if cfg!(any(missing = "namespaces", missing = "ip")) {
            eprintln!("no link is slowed down: that needs namespaces and ip");
            Soak::new(ClusterService::start(has_disks, None)).run(time);
        } else {
            on_a_network(NODES, |network| Soak::new(ClusterService::start(has_disks, Some(network))).run(time));
        }
    });
}

/// Runs one of the two tests, each of which has half of the time.
fn run(test: fn(has_disks: bool, time: Duration)) {
    static ALONE: Mutex<()> = Mutex::new(());
    let _alone = ALONE.lock().unwrap_or_else(PoisonError::into_inner);
    let time = Duration::from_secs(setting("LARDER_TEST_SECONDS").unwrap_or_else(|| runs(30))) / 2;
    with_small_disks_if_allowed(|has_disks| test(has_disks, time));
}
