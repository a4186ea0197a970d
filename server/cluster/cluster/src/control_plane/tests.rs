//! Clusters of control planes and their leases in one process. They have real logs on simulated disks, clocks with
//! different speeds, and a network that delays and loses messages. Every test checks that no slot has two writers.

mod availability;
mod cluster;
mod host;
mod membership;
mod random_faults;
mod scale;

use std::time::Duration;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

const fn secs(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}
