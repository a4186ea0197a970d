//! Clusters of running nodes: they form, stay available when nodes die, hang or move, and lose no acknowledged write.
//!
//! * `LARDER_TEST_REPLAY=7` repeats the random choices, though not their timing. Every seed is printed.
//! * `LARDER_TEST_KILLS=50 cargo test --workspace --test faults many_kills -- --ignored --nocapture` measures how long
//!   a slot cannot be written to when its primary is killed.
//! * `LARDER_TEST_MINUTES=30 cargo test --workspace --test faults many_faults -- --ignored --nocapture` injects
//!   faults for that long. Tests of network faults create their own namespaces, so they need root or `unshare -Ur`.
//!   Otherwise they are ignored.
//! * `cargo test --workspace --test faults at_each_step -- --ignored --nocapture` interrupts slot migrations at
//!   each step, in each way.
//! * `LARDER_TEST_SEEDS=50 LARDER_TEST_EVENTS=9 cargo test --workspace --test faults life::` plays more and longer lives.
//!
//! The nodes of a cluster are many processes, so each test waits for a permit, see `larder_tests::concurrency`. Only with
//! `LARDER_TEST_LONG=1` do clients write at full speed, and do all nodes have the server's default timeouts.

mod abandonment;
mod admission;
mod append_only;
mod availability;
mod blocked;
mod commands;
mod databases;
mod departures;
mod disks;
mod emptied;
mod every_type;
mod exact_moves;
mod faces;
mod faults;
mod functions;
mod hand_over;
mod hot;
mod inheritance;
mod invalidation;
mod json;
mod kills;
mod large_keys;
mod life;
mod load;
mod lost;
mod manual;
pub mod moves;
mod operator_errors;
mod plain;
mod queues;
mod quorum;
mod recovery;
mod relays;
mod repairs;
mod reporting;
mod restarts;
mod returns;
mod rules;
mod sentinel;
mod shared_links;
mod start;
mod status;
mod steps;
mod successors;
mod tools;
mod transfers;
mod unequal_databases;
mod user_changes;
mod users;
mod voters;

use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::is_long;

/// For measurements: no other test runs meanwhile.
pub fn alone() -> TestPermit {
    TestPermit::acquire(TestLoad::Measurement)
}

/// For tests that mostly wait.
pub fn side_by_side() -> TestPermit {
    TestPermit::acquire(TestLoad::Waiting)
}

/// For tests whose clients write or read all the time.
pub fn under_load() -> TestPermit {
    TestPermit::acquire(TestLoad::UnderLoad)
}

/// For tests that call `check_duration`: they run alone if their times are judged.
pub fn alone_if_timed() -> TestPermit {
    if is_long() { alone() } else { side_by_side() }
}
