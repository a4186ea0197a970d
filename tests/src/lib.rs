//! Shared code for tests of running nodes: starts servers, sends commands and checks replies.
//!
//! ```no_run
//! use larder_tests::Node;
//!
//! let mut node = Node::start();
//! node.check("SET greeting hello EX 100", "OK");
//! node.check("GET greeting", "hello");
//! node.check_ttl("greeting", 100);
//! ```
//!
//! `cargo test` starts the server of this workspace. To check the tests against the reference, set
//! `LARDER_TEST_SERVER=/usr/bin/redis-server`. Tests of Larder's own features, and of features that the
//! reference lacks, are then skipped: see [`Node::larder`] and [`Node::since`].

pub mod chain;
mod client;
pub mod cluster;
pub mod concurrency;
#[cfg(unix)]
pub mod database;
pub mod digest;
pub mod http;
pub mod https;
mod launch;
pub mod load;
mod long;
#[cfg(target_os = "linux")]
pub mod manual;
pub mod memcached;
mod node;
mod pattern;
mod ports;
mod process;
pub mod programs;
mod render;
pub mod resource_limits;
pub mod runtime;
pub mod small_disk;
#[cfg(target_os = "linux")]
mod syscall_filter;
pub mod texts;
mod wait;
mod words;
pub mod writes;

pub use client::TestClient;
pub use larder_test_network::FaultProxy;
pub use launch::{Launch, ProgramOutput};
pub use long::{check_duration, is_long, runs};
pub use node::Node;
pub use pattern::matches;
pub use ports::free_address;
pub use process::{kill_with_test, own_binary as program, send_signal};
pub use render::render;
pub use wait::{WAIT_MAX, poll, wait_long, wait_until};
pub use words::split;
