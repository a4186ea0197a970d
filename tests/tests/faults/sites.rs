//! Several active sites. The protocol's own simulation is in the crate `sites`.

mod catching_up;
mod clusters;
mod conflicts;
mod files;
mod flushes;
mod healthy_site;
mod invalidation;
mod links;
mod loads;
mod partial_writes;
mod random;
mod replication;

use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::concurrency::TestPermit;
use larder_tests::{FaultProxy, Launch, ProgramOutput, TestClient, wait_long};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const EAST: usize = 0;
const WEST: usize = 1;
const NAMES: [&str; 3] = ["east", "west", "north"];
const RULES: [&str; 2] = ["CACHE.RULE SET session: sites replicate", "CACHE.RULE SET product: sites invalidate"];

/// Repeats a command until its reply contains a text.
#[track_caller]
fn wait_for(client: &mut TestClient, command: &str, expected: &str) {
    wait_long(WAIT_MAX, &format!("{command} has {expected}"), || {
        let reply = client.text(command);
        (reply.contains(expected), reply)
    });
}

/// The first number with this name in `INFO sites`.
#[track_caller]
fn figure(client: &mut TestClient, name: &str) -> u64 {
    let info = client.text("INFO sites");
    let rest = info.split_once(name).unwrap_or_else(|| panic!("no {name} in {info}")).1;
    rest[1..].split(|digit: char| !digit.is_ascii_digit()).next().unwrap().parse().unwrap()
}

/// Sends a command for each number, in pipelines. Returns the replies.
fn for_each(client: &mut TestClient, numbers: std::ops::Range<usize>, command: &str) -> Vec<String> {
    let pipeline = |numbers: &[usize]| {
        numbers.iter().for_each(|number| client.send(&command.replace('#', &number.to_string())));
        Vec::from_iter(numbers.iter().map(|_| larder_tests::render(&client.connection().receive().unwrap())))
    };
    Vec::from_iter(numbers).chunks(200).flat_map(pipeline).collect()
}

/// Checks that a command has the same reply for each number below `count`.
#[track_caller]
fn check_each(client: &mut TestClient, count: usize, command: &str, expected: &str) {
    assert_eq!(other_reply(client, count, command, expected), None, "{command} should be {expected}");
}

/// Waits until [`check_each`] would pass.
#[track_caller]
fn wait_for_each(client: &mut TestClient, count: usize, command: &str, expected: &str) {
    wait_long(WAIT_MAX, &format!("{command} is {expected}"), || {
        let other = other_reply(client, count, command, expected);
        (other.is_none(), format!("{other:?}"))
    });
}

fn other_reply(client: &mut TestClient, count: usize, command: &str, expected: &str) -> Option<(usize, String)> {
    for_each(client, 0..count, command).into_iter().enumerate().find(|(_, reply)| reply != expected)
}

/// The nodes 0 and 1 as the sites east and west, linked through proxies. The nodes 2 and 3 can be their replicas.
struct TwoSites {
    nodes: Cluster,
    proxies: [FaultProxy; 2],
    _permit: TestPermit,
}

impl TwoSites {
    fn prepare(flags: &[(&str, &str)]) -> TwoSites {
        let _permit = side_by_side();
        let mut nodes = Cluster::prepare_alone(4, &[&[("--enable-debug-command", "yes")], flags].concat());
        let proxies = [EAST, WEST].map(|site| FaultProxy::to(nodes.address(site)));
        for node in 0..4 {
            let other = 1 - node % 2;
            nodes.set(node, "--site", NAMES[node % 2]);
            nodes.set(node, "--site-peer", &format!("{} {}", NAMES[other], proxies[other].address()));
        }
        TwoSites { nodes, proxies, _permit }
    }

    fn start(flags: &[(&str, &str)]) -> TwoSites {
        TwoSites::prepare(flags).started()
    }

    #[cfg(target_os = "linux")]
    fn start_with_clocks(flags: &[(&str, &str)]) -> TwoSites {
        let mut sites = TwoSites::prepare(flags);
        sites.nodes.give_clocks();
        sites.started()
    }

    fn started(mut self) -> TwoSites {
        [EAST, WEST].into_iter().for_each(|site| drop(self.run(site)));
        self.settle();
        self
    }

    fn run(&mut self, node: usize) -> TestClient {
        self.nodes.run(node);
        let mut client = self.nodes.client(node);
        wait_for(&mut client, "PING", "PONG");
        client.check_all(&RULES, "OK");
        client
    }

    /// Cuts the sites apart, and restarts west without its files.
    fn empty_west(&mut self) -> TestClient {
        self.partition();
        self.nodes.kill(WEST);
        self.nodes.empty(WEST);
        self.run(WEST)
    }

    fn run_replica(&mut self, site: usize) -> TestClient {
        self.nodes.set(site + 2, "--replicaof", &format!("127.0.0.1 {}", self.nodes.address(site).port()));
        let mut client = self.run(site + 2);
        wait_for(&mut client, "INFO replication", "master_link_status:up");
        client
    }

    fn clients(&self) -> [TestClient; 2] {
        [EAST, WEST].map(|site| self.nodes.client(site))
    }

    fn subcommand(&self, node: usize, words: &str) -> ProgramOutput {
        Launch::new().args(&format!("{words} --at {}", self.nodes.address(node))).run()
    }

    /// Runs `backup` or `restore` in east, with a file in the folder of an unused node. Returns the output.
    #[track_caller]
    fn with_backup_file(&self, words: &str) -> String {
        let file = self.nodes.data(WEST + 2).join("backup.rdb");
        let output = self.subcommand(EAST, &format!("{words} {}", file.display()));
        assert!(output.status.success(), "{output:?}");
        format!("{}{}", output.stdout, output.stderr)
    }

    fn set_session_rule(&self, fields: &str) {
        self.clients().iter_mut().for_each(|client| client.check(&format!("CACHE.RULE SET session: {fields}"), "OK"));
        self.settle();
    }

    /// Takes several seconds after a deletion, which is too long for the gate.
    fn wait_until_tombstones_are_gone(&self) {
        self.settle();
        self.clients().iter_mut().for_each(|client| wait_for(client, "INFO sites", "site_tombstones:0"));
    }

    fn partition(&self) {
        self.proxies.iter().for_each(FaultProxy::refuse);
        self.clients().iter_mut().for_each(|client| wait_for(client, "INFO sites", "state=down"));
    }

    fn heal(&self) {
        self.proxies.iter().for_each(FaultProxy::heal);
        self.settle();
    }

    fn settle(&self) {
        settle(self.clients());
    }
}

/// Waits until two single primaries have got all that the other has done, and their answers to that. Large values
/// and prefix clears may take longer.
#[track_caller]
fn settle([mut one, mut other]: [TestClient; 2]) {
    static MARKERS: AtomicU64 = AtomicU64::new(1_000_000);
    for _ in 0..4 {
        wait_for(&mut one, "INFO sites", "state=up");
        let marker = MARKERS.fetch_add(1, Relaxed);
        one.check(&format!("SET session:marker {marker}"), "OK");
        wait_for(&mut other, "GET session:marker", &marker.to_string());
        std::mem::swap(&mut one, &mut other);
    }
}
