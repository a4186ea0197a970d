//! The life of a shipped cluster under an application: random joins, drains, stops and crashes.
//!
//! Nothing wrong is served: no read of a cached key returns a value or an absence that an acknowledged change has replaced.
//! And nothing right is lost: a planned event causes no error, and as few needless loads as the quiet time before the first
//! event, which is none. After a kill, the keys that a node had listed or saved are hits.

mod application;

use crate::cluster::load::StopOnDrop;
use crate::cluster::under_load;
use application::{ABSENT, GUARD, Incidents, ROW_PREFIX, Shared, WORKERS, Worker};
use larder_client::slot;
use larder_testing::{Random, seeds, setting};
use larder_tests::cluster::{Cluster, NodeLine, WAIT_MAX};
use larder_tests::{is_long, wait_until};
use std::sync::atomic::Ordering::Relaxed;

/// Keys that never change.
const CONSTANTS: usize = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Event {
    Join,
    Drain,
    Stop,
    RollingRestart,
    Failover,
    AllStopped,
    Kill,
    EmptyDisk,
    AllKilled,
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn three_nodes_without_replicas_protect_the_database_through_any_event() {
    let _permit = under_load();
    for seed in seeds(1) {
        live("three", seed);
    }
}

#[test]
fn six_nodes_with_replicas_protect_the_database_through_any_event() {
    let _permit = under_load();
    for seed in seeds(1) {
        // Other events than the first test's.
        live("six", !seed >> 1);
    }
}

fn live(configuration: &str, seed: u64) {
    let mut cluster = Cluster::from_configs(configuration);
    cluster.run_until_settled();
    let shared = Shared::default();
    let workers: Vec<Worker<'_>> = (0..WORKERS).map(|number| Worker::new(number, seed, &shared)).collect();
    let mut life = Life { cluster, shared: &shared, random: Random::new(seed), has_replicas: configuration == "six" };
    life.prepare();
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&shared.is_over);
        for worker in workers {
            scope.spawn(|| worker.run());
        }
        life.let_application_run(600);
        life.judge("the control", true);
        for event in life.draw_events() {
            eprintln!("{configuration}: {event:?}");
            life.play(event);
            life.let_application_run(400);
            let is_planned = !matches!(event, Event::AllStopped | Event::Kill | Event::EmptyDisk | Event::AllKilled);
            life.judge(&format!("{event:?}"), is_planned);
        }
    });
}

struct Life<'a> {
    cluster: Cluster,
    shared: &'a Shared,
    random: Random,
    has_replicas: bool,
}

impl Life<'_> {
    fn prepare(&mut self) {
        self.serve_with_all();
        // A fill that a crash cuts off makes later ones doubtful for `lease-time`, which must end before misses count again.
        let leases = "lease on lease-time 400ms lease-wait-max 100ms";
        let rule = format!("{ROW_PREFIX} {leases} ttl-jitter 10% absent-value {ABSENT} negative-ttl 1h guard {GUARD}");
        self.cluster.client(0).check(&format!("CACHE.RULE SET {rule}"), "OK");
        for node in self.cluster.running_nodes() {
            wait_until("each node has the rule", || {
                self.cluster.client(node).text("CACHE.RULE LIST").contains(ROW_PREFIX)
            });
        }
        self.rebuild_guard();
    }

    /// Distinct events in a random order.
    fn draw_events(&mut self) -> Vec<Event> {
        use Event::*;
        let mut deck = vec![Join, Drain, Stop, RollingRestart, AllStopped, Kill, EmptyDisk, AllKilled];
        deck.extend(self.has_replicas.then_some(Failover));
        let count =
            setting("LARDER_TEST_EVENTS").map_or(if is_long() { deck.len() } else { 4 }, |count| count as usize);
        (0..count.min(deck.len())).map(|_| deck.swap_remove(self.random.below(deck.len()))).collect()
    }

    fn play(&mut self, event: Event) {
        let nodes = self.cluster.running_nodes();
        let node = nodes[self.random.below(nodes.len())];
        match event {
            Event::Join => {
                let new = self.cluster.add();
                self.cluster.set(new, "--cluster-secret", "change this for more than one machine");
                self.cluster.set(new, "--forward-port", &larder_tests::free_address().port().to_string());
                self.cluster.set(new, "--save", "3600 1");
                self.cluster.set(new, "--shutdown-timeout", "30");
                self.cluster.run(new);
            }
            Event::Drain => self.drain(node),
            Event::Stop => self.restart(node, 1500),
            Event::RollingRestart => {
                for node in nodes {
                    self.restart(node, 0);
                }
            }
            Event::Failover => {
                let replica = self.cluster.replicas_of(self.cluster.primary_of(&node.to_string()))[0];
                self.cluster.client(replica).check("CLUSTER FAILOVER", "OK");
                wait_until("the replica is promoted", || self.line_of(replica).primary.is_none());
            }
            Event::AllStopped => {
                self.cluster.stop_together(&nodes);
                self.cluster.run_all();
            }
            Event::Kill | Event::EmptyDisk | Event::AllKilled => return self.crash(event, node),
        }
        self.cluster.wait_until_healthy();
        self.serve_with_all();
    }

    fn drain(&mut self, node: usize) {
        let id = self.cluster.id(node);
        self.cluster.client(node).call(&format!("CLUSTER CHANGE leave {id}"));
        self.cluster.wait_until("the node holds no data", |_| {
            let line = self.line_of(node);
            line.slots.is_empty() && line.primary.is_none()
        });
        self.cluster.client(node).call(&format!("CLUSTER CHANGE stay {id}"));
    }

    /// Stops a node, and starts it after some steps of the application.
    fn restart(&mut self, node: usize, steps: u64) {
        let address = self.cluster.address(node);
        let paused = self.shared.turn.write().unwrap();
        self.shared.in_service.lock().unwrap().retain(|other| *other != address);
        drop(paused);
        self.cluster.stop(node);
        self.let_application_run(steps + 10);
        self.cluster.run(node);
        self.cluster.wait_until_healthy();
        self.serve_with_all();
    }

    fn crash(&mut self, event: Event, node: usize) {
        self.settle();
        let mut client = self.cluster.cluster_client();
        for number in 0..CONSTANTS {
            client.call(WAIT_MAX, &["CACHE.SET", &format!("constant:{number}"), "kept", "TAGS", "1", "constants"]);
        }
        // The files get older while the application continues.
        let saves_snapshot = self.has_replicas || self.random.once_in(2);
        for node in self.cluster.running_nodes() {
            if saves_snapshot {
                wait_until("the node saves", || self.cluster.client(node).text("SAVE") == "OK");
            }
            if !self.has_replicas {
                self.cluster.client(node).check_matches("CACHE.WARM NOW", "*\"list-status\", \"ok\"*");
            }
        }
        self.let_application_run(300);
        self.judge("the time before a crash", true);
        self.shared.is_recovering.store(true, Relaxed);
        if event == Event::AllKilled {
            self.cluster.kill_all();
        } else {
            self.kill(node);
        }
        if event == Event::EmptyDisk {
            self.cluster.empty(node);
        }
        self.cluster.run_all();
        self.cluster.wait_until_healthy();
        if event != Event::EmptyDisk || self.has_replicas {
            self.check_constants();
        }
        // All rows are read while guards are incomplete, and then while they are rebuilt.
        self.let_application_run(500);
        self.settle();
        self.rebuild_guard();
        let _paused = self.shared.turn.write().unwrap();
        self.shared.crashes.fetch_add(1, Relaxed);
        self.shared.is_recovering.store(false, Relaxed);
    }

    /// Kills one node. A failover may lose `async` writes, so the replicas get all of them first.
    fn kill(&mut self, node: usize) {
        let _paused = self.has_replicas.then(|| self.shared.turn.write().unwrap());
        let offset = |node| {
            let info = self.cluster.client(node).text("INFO replication");
            info.split("master_repl_offset:")
                .nth(1)
                .and_then(|rest| rest.split('\\').next()?.parse::<u64>().ok())
                .unwrap()
        };
        for replica in self.cluster.replicas_of(node) {
            let written = offset(node);
            wait_until("the replica has all writes", || offset(replica) >= written);
        }
        self.cluster.kill(node);
    }

    fn check_constants(&self) {
        for node in self.cluster.running_nodes() {
            wait_until("the list is loaded", || self.cluster.client(node).text("INFO warm").contains("warm_state:on"));
        }
        let mut client = self.cluster.cluster_client();
        for number in 0..CONSTANTS {
            let (value, _) = client.call(WAIT_MAX, &["GET", &format!("constant:{number}")]);
            assert_eq!(value.as_bytes(), Some(&b"kept"[..]), "constant:{number} was listed or saved");
        }
    }

    /// Builds the guard anew on each primary while it serves.
    fn rebuild_guard(&self) {
        let status = self.cluster.status();
        for primary in status.primaries() {
            let mut client = self.cluster.client(self.cluster.at_port(primary.port));
            client.check(&format!("CACHE.GUARD RESERVE {GUARD} 1e-9 1000 REPLACE"), "OK");
            let mut lists = (0..).map(|number| format!("names:{number}"));
            let list = lists.find(|name| primary.has_slot(slot::of(name.as_bytes()).number())).unwrap();
            let names = Vec::from_iter(self.shared.existing.lock().unwrap().iter().cloned()).join(" ");
            client.int(&format!("SADD {list} {names}"));
            client.int(&format!("CACHE.GUARD LOAD {GUARD} {list}"));
            client.check(&format!("DEL {list}"), "1");
        }
    }

    fn settle(&mut self) {
        self.cluster.run_until_settled();
    }

    fn line_of(&self, node: usize) -> NodeLine {
        self.cluster.status().at(self.cluster.address(node).port()).expect("the node is a member").clone()
    }

    fn serve_with_all(&self) {
        let addresses = self.cluster.running_nodes().into_iter().map(|node| self.cluster.address(node));
        *self.shared.in_service.lock().unwrap() = addresses.collect();
    }

    fn let_application_run(&self, steps: u64) {
        let goals = self.shared.steps.each_ref().map(|done| done.load(Relaxed) + steps);
        for (done, goal) in self.shared.steps.iter().zip(goals) {
            self.cluster.wait_until("the application makes progress", |_| done.load(Relaxed) >= goal);
        }
    }

    /// Checks what users have noticed since the last call.
    fn judge(&self, period: &str, forbids_errors: bool) {
        let Incidents { errors, misses, stale_reads } = std::mem::take(&mut *self.shared.incidents.lock().unwrap());
        let first = |all: &[String]| format!("{}, such as {:?}", all.len(), &all[..all.len().min(5)]);
        assert!(stale_reads.is_empty(), "stale reads in {period}: {}", first(&stale_reads));
        assert!(misses.is_empty(), "needless loads in {period}: {}", first(&misses));
        assert!(errors.is_empty() || !forbids_errors, "errors in {period}: {}", first(&errors));
    }
}
