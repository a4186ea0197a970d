//! Replication chains of Larder, Redis and Valkey.
//!
//! `LARDER_TEST_CHAIN` lists the servers from the first primary to the last replica. The default is
//! `redis,larder,larder,redis`.
//!
//! | Name | Server |
//! |---|---|
//! | `larder` | the server under test, so `LARDER_TEST_SERVER` applies |
//! | `redis` | the `redis-server` on the PATH |
//! | `redis8` | the server that `LARDER_TEST_REDIS8` names |
//! | `valkey` | the server that `LARDER_TEST_VALKEY` names, or the `valkey-server` on the PATH |
//!
//! A test with fewer servers runs once for each different sequence of neighbors. By default, one run therefore
//! covers Larder replicating from Redis, Larder from Larder, and Redis from Larder.

use crate::concurrency::{TestLoad, TestPermit};
use crate::digest::check_same_data;
use crate::node::Node;
use crate::process::is_other_server;
use crate::programs;
use crate::wait::{WAIT_MAX, wait_long, wait_until};
use larder_test_network::FaultProxy;
use std::env;
use std::net::SocketAddr;
use std::time::Duration;

/// The default chain.
const CHAIN: &str = "redis,larder,larder,redis";

/// The program at a position of the chain.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ServerKind {
    /// The server under test.
    Larder,
    /// The `redis-server` on the PATH.
    Redis,
    /// The configured `redis-server` of version 8.
    Redis8,
    /// The configured `valkey-server`, or the one on the PATH.
    Valkey,
}

impl ServerKind {
    /// Starts a server that saves nothing, and that starts a full resync without waiting for more replicas.
    /// Panics if the program is not installed.
    pub fn start(self, flags: &[(&str, &str)]) -> Node {
        let all_flags: Vec<_> = [("--repl-diskless-sync-delay", "0")].iter().chain(flags).copied().collect();
        match self {
            // Larder never waits.
            Self::Larder if !is_other_server() => Node::start_with(flags),
            Self::Larder => Node::start_with(&all_flags),
            Self::Redis => Node::reference(&all_flags),
            Self::Redis8 => Node::redis_8(&all_flags),
            Self::Valkey => Node::valkey(&all_flags),
        }
    }

    /// Whether this machine has the program.
    pub fn is_installed(self) -> bool {
        match self {
            Self::Larder => true,
            Self::Redis => programs::REDIS.find().is_some(),
            Self::Redis8 => programs::REDIS_8.find().is_some(),
            Self::Valkey => programs::VALKEY.find().is_some(),
        }
    }
}

/// The configured chain.
///
/// # Panics
///
/// If `LARDER_TEST_CHAIN` contains an unknown name.
pub fn makes() -> Vec<ServerKind> {
    let chain = env::var("LARDER_TEST_CHAIN").unwrap_or_else(|_| CHAIN.to_owned());
    let make = |name: &str| match name.trim() {
        "larder" => ServerKind::Larder,
        "redis" => ServerKind::Redis,
        "redis8" => ServerKind::Redis8,
        "valkey" => ServerKind::Valkey,
        other => {
            panic!(
                "LARDER_TEST_CHAIN has '{other}'; it is a list of 'larder', 'redis', 'redis8' and 'valkey', such as {CHAIN}"
            )
        }
    };
    chain.split(',').map(make).collect()
}

/// Runs a test with a primary and a replica, for each different pair of neighbors in the chain.
pub fn for_pairs(test: impl FnMut([ServerKind; 2])) {
    for_neighbours(test);
}

/// Runs a test with `N` servers, for each different sequence of neighbors in the chain.
pub fn for_neighbours<const N: usize>(mut test: impl FnMut([ServerKind; N])) {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let chain = makes();
    let mut rows: Vec<[ServerKind; N]> = Vec::new();
    for row in chain.windows(N) {
        let row: [ServerKind; N] = row.try_into().expect("a window has its width");
        if !rows.contains(&row) {
            rows.push(row);
        }
    }
    assert!(!rows.is_empty(), "LARDER_TEST_CHAIN is shorter than the {N} servers of this test");
    for row in rows {
        eprintln!("from the first primary to the last replica: {row:?}");
        test(row);
    }
}

/// A primary, its replica, and the proxy between them.
#[derive(Debug)]
pub struct ReplicationPair {
    pub primary: Node,
    pub replica: Node,
    pub link: FaultProxy,
}

impl ReplicationPair {
    /// Starts a primary and a replica, and waits until replication works.
    pub fn start([primary, replica]: [ServerKind; 2], flags: &[(&str, &str)]) -> Self {
        let primary = primary.start(flags);
        let mut replica = replica.start(flags);
        let link = FaultProxy::to(primary.address());
        follow(&mut replica, link.address());
        let mut pair = Self { primary, replica, link };
        pair.settle();
        // After a full resync, Redis sends no writes until it has noticed that its child process has ended.
        wait_until("the replica is online", || {
            pair.primary.info("slave0").is_some_and(|line| line.contains("state=online"))
        });
        pair
    }

    /// Waits until the replica has all writes of the primary.
    #[track_caller]
    pub fn settle(&mut self) {
        settle(&mut [&mut self.primary, &mut self.replica]);
    }

    /// Like [`ReplicationPair::settle`], and checks that both servers have the same data. Returns the number of
    /// keys.
    #[track_caller]
    pub fn settle_and_compare(&mut self) -> usize {
        self.settle();
        check_same_data(&[&self.primary, &self.replica])
    }
}

/// Makes a server a replica of the one at this address.
#[track_caller]
pub fn follow(replica: &mut Node, primary: SocketAddr) {
    replica.check(&format!("REPLICAOF {} {}", primary.ip(), primary.port()), "OK");
}

/// The value of `--replicaof` for the server at this address.
pub fn following(primary: SocketAddr) -> String {
    format!("{} {}", primary.ip(), primary.port())
}

/// Waits until all direct and indirect replicas of the first server are connected and have all its writes.
/// Nothing may write meanwhile.
#[track_caller]
pub fn settle(nodes: &mut [&mut Node]) {
    settle_within(WAIT_MAX, nodes);
}

/// Like [`settle`], with another time limit.
#[track_caller]
pub fn settle_within(time_limit: Duration, nodes: &mut [&mut Node]) {
    wait_long(time_limit, "all replicas have what the primary has", || {
        let (primary, replicas) = nodes.split_first_mut().expect("there is a primary");
        let before = ReplicationStatus::of(primary);
        let statuses: Vec<_> = replicas.iter_mut().map(|replica| ReplicationStatus::of(replica)).collect();
        // The primary's pings also advance the offset.
        let is_steady = ReplicationStatus::of(primary) == before;
        let has_caught_up = statuses.iter().all(|one| one.is_up && one.id == before.id && one.offset == before.offset);
        (has_caught_up && is_steady, format!("the primary is at {before:?}, its replicas at {statuses:?}"))
    });
}

/// The replication state of a server.
#[derive(PartialEq, Eq, Debug)]
struct ReplicationStatus {
    is_up: bool,
    id: String,
    offset: i64,
}

impl ReplicationStatus {
    #[track_caller]
    fn of(node: &mut Node) -> Self {
        // One call, so that the id and the offset are from the same moment.
        let info = node.call("INFO replication");
        let info = String::from_utf8_lossy(info.as_bytes().unwrap_or_default()).into_owned();
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let number = |name| field(name).and_then(|text| text.parse().ok());
        Self {
            is_up: field("role") == Some("master") || field("master_link_status") == Some("up"),
            id: field("master_replid").unwrap_or_default().to_owned(),
            // The offset that a replica has applied. It may have received more.
            offset: number("slave_repl_offset").or_else(|| number("master_repl_offset")).unwrap_or(-1),
        }
    }
}

/// Resyncs of a primary since it started.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Resyncs {
    pub full: i64,
    pub partial: i64,
    /// Requests for a partial resync that were answered by a full one.
    pub refused: i64,
}

impl Resyncs {
    #[track_caller]
    pub fn of(primary: &mut Node) -> Self {
        Self {
            full: primary.info_number("sync_full"),
            partial: primary.info_number("sync_partial_ok"),
            refused: primary.info_number("sync_partial_err"),
        }
    }
}
