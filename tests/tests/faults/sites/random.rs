//! Random commands and faults on three sites that are a round trip of 150 ms apart. `LARDER_TEST_ROUNDS` makes it longer.
#![cfg(target_os = "linux")]

use super::*;
use crate::cluster::under_load;
use larder_testing::Random;
use larder_tests::cluster::{ClusterClient, Network, Route, on_a_network};
use larder_tests::render;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

/// A shard with two replicas, two shards, and a single node.
const NODES: [Range<usize>; 3] = [0..3, 3..5, 5..6];
const KEYS: usize = 60;
const DISTANT: Route = Route::slow(Duration::from_millis(75));

struct ThreeSites<'a> {
    network: &'a Network,
    nodes: Cluster,
    clients: [ClusterClient; 3],
    random: Random,
    last_value: usize,
    /// The database behind the products.
    rows: [usize; KEYS],
    deleted: BTreeSet<String>,
    /// The last values of the carts, which no site may lose. Each has one writing site, whose writes are durable, and none
    /// is deleted or evicted. Sessions cannot show this: any site may evict them, and wrong clocks reorder their writes.
    carts: Vec<String>,
}

impl ThreeSites<'_> {
    fn start(network: &Network, seed: u64) -> ThreeSites<'_> {
        let flags = [("--site-memory", "64kb"), ("--appendonly", "yes"), ("--appendfsync", "always")];
        let mut nodes = Cluster::prepare_on(network, &flags);
        for (site, members) in NODES.iter().enumerate() {
            let founders = Vec::from_iter(members.clone().map(|node| nodes.address(node).to_string())).join(",");
            let peers = [1, 2]
                .map(|step| (site + step) % 3)
                .map(|it| format!("{} {}", NAMES[it], nodes.address(NODES[it].start)));
            for node in members.clone() {
                nodes.set(node, "--cluster-nodes", &founders);
                nodes.set(node, "--cluster-replicas", if site == EAST { "2" } else { "0" });
                nodes.set(node, "--site", NAMES[site]);
                nodes.set(node, "--site-peer", &peers.join(", "));
            }
        }
        nodes.run_all();
        for members in NODES {
            wait_for(&mut nodes.client(members.start), "CACHE.RULE SET cart: sites replicate", "OK");
            RULES.iter().for_each(|rule| wait_for(&mut nodes.client(members.start), rule, "OK"));
        }
        let clients =
            NODES.map(|members| ClusterClient::new(members.map(|node| nodes.address(node)).collect()).at_quorum());
        ThreeSites {
            network,
            nodes,
            clients,
            random: Random::new(seed),
            last_value: 0,
            rows: [0; KEYS],
            deleted: BTreeSet::new(),
            carts: vec!["nil".to_owned(); KEYS],
        }
    }

    fn route(&self, one: usize, other: usize, route: Route) {
        for from in NODES[one].clone() {
            NODES[other].clone().for_each(|to| self.network.set_both(from, to, route));
        }
    }

    fn call(&mut self, site: usize, command: &str) -> String {
        render(&self.clients[site].call(WAIT_MAX, &Vec::from_iter(command.split(' '))).0).replace('"', "")
    }

    fn commands(&mut self) {
        for _ in 0..150 {
            self.last_value += 1;
            let value = self.last_value;
            let site = self.random.below(3);
            let key = self.random.below(KEYS);
            let seconds = 900 + self.random.below(900);
            match self.random.below(12) {
                0..4 => _ = self.call(site, &format!("SET session:{key} {value} EX {seconds}")),
                4 => _ = self.call(site, &format!("EXPIRE session:{key} {seconds}")),
                5 => {
                    let old = self.call(site, &format!("GETDEL session:{key}"));
                    self.deleted.insert(old);
                    // Long keys, so that tombstones and queues exceed their budget.
                    self.call(site, &format!("DEL session:{value:0>2000}"));
                }
                6 => {
                    self.rows[key] = value;
                    self.call(site, &format!("DEL product:{key}"));
                }
                7 | 8 => {
                    let held = self.call(key % 3, &format!("GET cart:{key}"));
                    assert_eq!(held, self.carts[key], "cart:{key} in the site that wrote it");
                    assert_eq!(self.call(key % 3, &format!("SET cart:{key} {value}")), "OK");
                    self.carts[key] = value.to_string();
                }
                _ if self.call(site, &format!("GET product:{key}")) != "nil" => {}
                _ => _ = self.call(site, &format!("SET product:{key} {}", self.rows[key])),
            }
        }
    }

    fn fault(&mut self, kind: usize) {
        let site = self.random.below(3);
        let restarted = match kind % 6 {
            0 | 3 => return self.route(site, (site + 1) % 3, Route::CUT),
            1 => NODES[EAST].clone().find(|node| self.nodes.client(*node).text("ROLE").contains("master")).unwrap_or(0),
            2 => return NODES[site].clone().for_each(|node| self.nodes.set_clock(node, [2000, -2000, 20_000][site])),
            4 => 3 + site,
            _ => {
                let limit = format!("CACHE.RULE SET session: max-entries {}", [15, 1000][self.random.below(2)]);
                return wait_for(&mut self.nodes.client(NODES[site].start), &limit, "OK");
            }
        };
        self.nodes.kill(restarted);
        self.nodes.run(restarted);
    }

    /// A key that breaks the promise, or the number of sessions that several sites have.
    fn check_promise(&mut self) -> Result<usize, (usize, Vec<String>)> {
        let mut shared = 0;
        for key in 0..KEYS {
            let [sessions, products] = ["session", "product"].map(|prefix| {
                Vec::from_iter(
                    (0..3).map(|site| self.call(site, &format!("GET {prefix}:{key}"))).filter(|value| value != "nil"),
                )
            });
            if sessions.iter().any(|value| *value != sessions[0] || self.deleted.contains(value)) {
                return Err((key, sessions));
            }
            if products.iter().any(|value| *value != self.rows[key].to_string()) {
                return Err((key, products));
            }
            let carts = Vec::from_iter((0..3).map(|site| self.call(site, &format!("GET cart:{key}"))));
            if carts.iter().any(|value| *value != self.carts[key]) {
                return Err((key, carts));
            }
            shared += usize::from(sessions.len() > 1);
        }
        Ok(shared)
    }

    fn heal(&mut self) -> usize {
        (0..3).for_each(|site| self.route(site, (site + 1) % 3, DISTANT));
        (0..6).for_each(|node| self.nodes.set_clock(node, 0));
        let mut shared = Ok(0);
        wait_long(WAIT_MAX, "the links are idle and the promise holds", || {
            let mut infos = (0..6).map(|node| self.nodes.client(node).text("INFO sites"));
            let is_idle =
                |info: &String| ["state=up,lag_ms=0,", "state=standby"].iter().any(|it| info.matches(it).count() == 2);
            if let Some(busy) = infos.find(|info| !is_idle(info)) {
                return (false, busy);
            }
            shared = self.check_promise();
            (shared.is_ok(), format!("{shared:?}"))
        });
        shared.unwrap()
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn three_distant_sites_keep_the_promise() {
    let _permit = under_load();
    let seed = larder_testing::seed();
    println!("seed {seed}");
    on_a_network(6, |network| {
        let mut sites = ThreeSites::start(network, seed);
        let mut shared = sites.heal();
        let rounds = larder_testing::setting("LARDER_TEST_ROUNDS").unwrap_or(2) as usize;
        for round in 0..rounds {
            for step in 0..3 {
                sites.commands();
                let kind = if round < 2 { 3 * round + step } else { sites.random.below(6) };
                sites.fault(kind);
            }
            sites.commands();
            shared += sites.heal();
        }
        println!("{rounds} rounds, {} deleted values, {shared} comparisons of shared sessions", sites.deleted.len());
        assert!(shared > 10, "hardly any session has crossed");
    });
}
