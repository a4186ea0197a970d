//! Kinds of client programs in a seeded simulation, under a lease and without a rule.
//!
//! A program has processes. Each has a way to use its connections and a way to load a key. A reply takes a millisecond.

use super::{START, SharedConnection, encode};
use larder_pipeline::testing::TestClient;
use larder_testing::Random;
use std::collections::VecDeque;

const LOAD_MS: u64 = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Connections {
    /// One for all callers, as in ioredis and Lettuce.
    Shared,
    /// A pool that lends the connection that came back last, as in redis-py and go-redis.
    Stack,
    /// A pool that lends its connections in turn, as in Redisson.
    Ring,
    /// One that serves a single caller at a time, as in PHP and in the workers of Gunicorn.
    Own,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loader {
    /// Each caller that gets nil loads.
    Plain,
    /// Callers that get nil during a load of their process share its result.
    Merged,
    /// A caller that gets nil takes a mutex, and reads again.
    Rechecked,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    Read,
    Reread,
    Load { until_ms: u64 },
    Write,
}

#[derive(Clone, Copy, Debug)]
struct Call {
    since_ms: u64,
    step: Step,
    /// The row's version when the call began, and the one that it has loaded.
    version_min: u64,
    loaded: u64,
}

struct Socket {
    connection: SharedConnection,
    calls: VecDeque<Call>,
    received: String,
}

struct Process {
    connections: Connections,
    loader: Loader,
    sockets: Vec<Socket>,
    /// The free sockets of a pool, and the calls that have a command to send.
    free: VecDeque<usize>,
    unsent: VecDeque<Call>,
    loading: Vec<Call>,
    /// The calls that wait for the process's load, if it has one.
    followers: Option<VecDeque<Call>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    loads: u64,
    /// Results from before an edit that preceded their call.
    old_results: u64,
    slowest_ms: u64,
}

/// The database and the clock.
struct World {
    now_ms: u64,
    key: String,
    version: u64,
    /// Whether each load has another value, as pages with a timestamp do.
    has_timestamps: bool,
    /// By how much a load may be quicker than [`LOAD_MS`].
    spread_ms: u64,
    /// Whether the next load ends without a write.
    fails_next_load: bool,
    running_calls: usize,
    tally: Tally,
}

impl World {
    fn finish(&mut self, call: Call, version: u64) {
        self.running_calls -= 1;
        self.tally.old_results += u64::from(version < call.version_min);
        self.tally.slowest_ms = self.tally.slowest_ms.max(self.now_ms - call.since_ms);
    }
}

fn version_of(value: &str) -> u64 {
    value.split('.').next().and_then(|version| version.parse().ok()).expect("the value begins with a version")
}

impl Process {
    fn new(node: &TestClient, connections: Connections, loader: Loader) -> Process {
        let (sockets, free, unsent, loading) = Default::default();
        let mut process = Process { connections, loader, sockets, free, unsent, loading, followers: None };
        process.add_sockets(node, if matches!(connections, Connections::Stack | Connections::Ring) { 12 } else { 1 });
        process
    }

    fn add_sockets(&mut self, node: &TestClient, count: usize) {
        for _ in 0..count {
            self.free.push_back(self.sockets.len());
            let connection = SharedConnection::beside(node.connect());
            self.sockets.push(Socket { connection, calls: VecDeque::new(), received: String::new() });
        }
    }

    fn is_busy(&self) -> bool {
        !self.unsent.is_empty() || !self.loading.is_empty() || self.sockets.iter().any(|it| !it.calls.is_empty())
    }

    fn tick(&mut self, world: &mut World) {
        for at in 0..self.sockets.len() {
            if !self.sockets[at].calls.is_empty() {
                self.take_replies(at, world);
            }
        }
        let is_loaded = |call: &mut Call| call.step == Step::Load { until_ms: world.now_ms };
        self.unsent.extend(self.loading.extract_if(.., is_loaded).map(|call| Call { step: Step::Write, ..call }));
        while let Some(&call) = self.unsent.front() {
            let at = match self.connections {
                Connections::Shared => Some(0),
                Connections::Stack | Connections::Own => self.free.pop_back(),
                Connections::Ring => self.free.pop_front(),
            };
            let Some(at) = at else { break };
            let line = match call.step {
                Step::Write => {
                    format!("SET {} {}.{}", world.key, call.loaded, if world.has_timestamps { world.now_ms } else { 0 })
                }
                _ => format!("GET {}", world.key),
            };
            let socket = &mut self.sockets[at];
            socket.calls.extend(self.unsent.pop_front());
            socket.received += &format!(" {}", socket.connection.receive(&encode(&[&line])));
        }
    }

    fn take_replies(&mut self, at: usize, world: &mut World) {
        let socket = &mut self.sockets[at];
        let received = std::mem::take(&mut socket.received) + " " + &socket.connection.sent();
        for reply in received.split_whitespace().filter(|word| *word == "$-1" || !word.starts_with('$')) {
            let call = self.sockets[at].calls.pop_front().expect("there was a request");
            if self.connections != Connections::Shared {
                self.free.push_back(at);
            }
            if reply == "$-1" {
                self.miss(call, world);
                continue;
            }
            let version = if call.step == Step::Write { call.loaded } else { version_of(reply) };
            world.finish(call, version);
            if call.step != Step::Read {
                self.release_followers(version, world);
            }
        }
    }

    fn miss(&mut self, call: Call, world: &mut World) {
        if call.step == Step::Read && self.loader != Loader::Plain {
            if let Some(followers) = &mut self.followers {
                return followers.push_back(call);
            }
            self.followers = Some(VecDeque::new());
            if self.loader == Loader::Rechecked {
                return self.unsent.push_back(Call { step: Step::Reread, ..call });
            }
        }
        world.tally.loads += 1;
        if std::mem::take(&mut world.fails_next_load) {
            return world.finish(call, world.version);
        }
        let step = Step::Load { until_ms: world.now_ms + LOAD_MS - world.now_ms * 7919 % (world.spread_ms + 1) };
        self.loading.push(Call { step, loaded: world.version, ..call });
    }

    fn release_followers(&mut self, version: u64, world: &mut World) {
        let Some(mut followers) = self.followers.take() else { return };
        if self.loader == Loader::Merged {
            for call in followers {
                world.finish(call, version);
            }
        } else if let Some(next) = followers.pop_front() {
            self.unsent.push_back(Call { step: Step::Reread, ..next });
            self.followers = Some(followers);
        }
    }
}

struct Simulation {
    node: TestClient,
    world: World,
    processes: Vec<Process>,
    random: Random,
}

impl Simulation {
    fn new(key: &str, seed: u64) -> Simulation {
        let key = key.to_owned();
        let world = World {
            now_ms: START,
            key,
            version: 1,
            has_timestamps: false,
            spread_ms: 0,
            fails_next_load: false,
            running_calls: 0,
            tally: Tally::default(),
        };
        let node = SharedConnection::new("lease on").other;
        Simulation { node, world, processes: Vec::new(), random: Random::new(seed) }
    }

    /// One program on a key without a rule, and on one with a lease.
    fn pair(processes: usize, connections: Connections, loader: Loader, seed: u64) -> [Simulation; 2] {
        ["plain", "hot:1"].map(|key| {
            let mut simulation = Simulation::new(key, seed);
            simulation.start(processes, connections, loader);
            simulation
        })
    }

    /// Replaces the program by another on the same host.
    fn start(&mut self, processes: usize, connections: Connections, loader: Loader) {
        self.processes = (0..processes).map(|_| Process::new(&self.node, connections, loader)).collect();
    }

    fn pass(&mut self, ms: u64) {
        for _ in 0..ms {
            for process in &mut self.processes {
                process.tick(&mut self.world);
            }
            self.world.now_ms += 1;
            self.node.clock.stop_at(self.world.now_ms);
            if self.world.now_ms.is_multiple_of(100) {
                let engine = &self.node.node;
                engine.key_watchers.remove_ended_leases(&engine.store, engine.clock.steady_ms());
            }
        }
    }

    fn call(&mut self) {
        let World { now_ms, version, .. } = self.world;
        let at = self.random.below(self.processes.len());
        if self.processes[at].connections == Connections::Own && self.processes[at].is_busy() {
            return;
        }
        self.processes[at].unsent.push_back(Call {
            since_ms: now_ms,
            step: Step::Read,
            version_min: version,
            loaded: 0,
        });
        self.world.running_calls += 1;
    }

    fn edit(&mut self) {
        self.world.version += 1;
        self.node.run(&format!("DEL {}", self.world.key));
    }

    /// Lets all calls end. Returns the figures since the last time.
    fn finish(&mut self) -> Tally {
        while self.world.running_calls > 0 {
            self.pass(1);
        }
        std::mem::take(&mut self.world.tally)
    }

    /// An edit while nothing runs, and then callers within a few milliseconds.
    fn herd(&mut self, callers: usize) -> Tally {
        self.edit();
        for _ in 0..callers {
            self.call();
            let gap_ms = self.random.below(2) as u64;
            self.pass(gap_ms);
        }
        self.finish()
    }

    /// Herds with pauses between them, for this long. Returns the worst of each figure.
    fn herds(&mut self, callers: usize, pause_ms: u64, ms: u64) -> Tally {
        let until_ms = self.world.now_ms + ms;
        let mut worst = Tally::default();
        while self.world.now_ms < until_ms {
            let herd = self.herd(callers);
            assert_eq!(herd.old_results, 0);
            worst.loads = worst.loads.max(herd.loads);
            worst.slowest_ms = worst.slowest_ms.max(herd.slowest_ms);
            self.pass(pause_ms);
        }
        worst
    }

    /// A caller every 10 ms on average. Every two seconds, an edit is followed by another during its load.
    fn stream(&mut self, ms: u64) -> Tally {
        self.call_steadily(ms, |elapsed_ms| [0, LOAD_MS / 2].contains(&(elapsed_ms % 2000)));
        self.finish()
    }

    /// A caller every 10 ms on average, and edits at some times.
    fn call_steadily(&mut self, ms: u64, has_edit: impl Fn(u64) -> bool) {
        for elapsed_ms in 0..ms {
            if has_edit(elapsed_ms) {
                self.edit();
            }
            if self.random.below(10) == 0 {
                self.call();
            }
            self.pass(1);
        }
    }
}

const CONNECTIONS: [Connections; 3] = [Connections::Shared, Connections::Stack, Connections::Ring];

/// How much later than without a rule a call may end. Replies that a write releases come together.
const SLACK_MS: u64 = 5;

/// Checks that herds cost a program no more with a lease than without, once some have passed.
#[track_caller]
fn check_herds(processes: usize, connections: Connections, loader: Loader, pause_ms: u64) {
    for seed in larder_testing::seeds(2) {
        for callers in [1, 3, 10] {
            let [control, leased] = Simulation::pair(processes, connections, loader, seed).map(|mut simulation| {
                simulation.herds(10, pause_ms, 8000 * processes as u64);
                simulation.random = Random::new(seed);
                simulation.herds(callers, pause_ms, 4000)
            });
            assert!(
                leased.loads <= control.loads && leased.slowest_ms <= control.slowest_ms + SLACK_MS,
                "seed {seed}, {processes} {connections:?} {loader:?}, {callers} callers: {leased:?}, {control:?}"
            );
        }
    }
}

#[test]
fn herds_cost_no_process_more_than_without_a_rule() {
    for connections in CONNECTIONS {
        for loader in [Loader::Plain, Loader::Merged, Loader::Rechecked] {
            for pause_ms in [20, 2000] {
                check_herds(1, connections, loader, pause_ms);
            }
        }
    }
}

#[test]
fn processes_of_one_host_that_read_twice_do_not_wait_for_themselves() {
    for connections in CONNECTIONS {
        check_herds(3, connections, Loader::Rechecked, 2000);
    }
}

/// The nils of one herd may still count as loads when the next edit comes.
#[test]
fn quick_edits_cost_processes_of_one_host_no_further_loads_once_each_has_callers() {
    for connections in CONNECTIONS {
        let [control, leased] = Simulation::pair(3, connections, Loader::Rechecked, 1).map(|mut simulation| {
            simulation.herds(24, 200, 24_000);
            simulation.herds(24, 200, 4000)
        });
        assert!(leased.loads <= control.loads && leased.slowest_ms < 2 * LOAD_MS, "{connections:?}: {leased:?}");
    }
}

#[test]
fn uncontended_misses_prepare_a_shared_connection_for_its_first_herd() {
    let [_, mut leased] = Simulation::pair(1, Connections::Shared, Loader::Rechecked, 1);
    leased.herds(1, 500, 3000);
    let herd = leased.herd(10);
    assert!(herd.loads == 1 && herd.slowest_ms < LOAD_MS + 20, "{herd:?}");
}

#[test]
fn shared_connections_that_read_twice_still_wait_for_each_other() {
    let [control, leased] = Simulation::pair(3, Connections::Shared, Loader::Rechecked, 1).map(|mut simulation| {
        simulation.herds(30, 2000, 30_000);
        simulation.herd(30).loads
    });
    assert_eq!([control, leased], [3, 1]);
}

#[test]
fn a_program_is_not_taken_for_the_one_before_it() {
    for before in CONNECTIONS {
        for after in CONNECTIONS {
            let [_, mut leased] = Simulation::pair(1, before, Loader::Rechecked, 1);
            leased.herds(10, 2000, 20_000);
            leased.start(1, after, Loader::Plain);
            let herd = leased.herd(10);
            assert!(herd.loads <= 3, "{before:?}, then {after:?}: {herd:?}");
            leased.herds(10, 2000, 4000);
            leased.start(1, before, Loader::Rechecked);
            leased.herds(1, 20, 5000);
            let alone = leased.herd(1);
            assert!(alone.loads == 1 && alone.slowest_ms < LOAD_MS + 20, "{after:?}, then {before:?}: {alone:?}");
            leased.node.check("EXISTS hot:1", ":1");
        }
    }
}

/// Without a rule, the outdated value stays.
#[test]
fn an_edit_during_a_load_costs_a_process_that_reads_twice_one_more_load() {
    for connections in CONNECTIONS {
        let [control, leased] = Simulation::pair(1, connections, Loader::Rechecked, 1).map(|mut simulation| {
            simulation.stream(8000);
            simulation.stream(10_000)
        });
        assert!(control.old_results > 0 && leased.old_results == 0, "{connections:?}: {leased:?}, {control:?}");
        assert!(leased.loads == 10 && leased.slowest_ms < 2 * LOAD_MS + 20, "{connections:?}: {leased:?}");
    }
}

#[test]
fn an_edit_during_a_load_costs_each_process_of_a_host_about_one_more_load() {
    for connections in [Connections::Stack, Connections::Ring] {
        for loader in [Loader::Merged, Loader::Rechecked] {
            let [control, leased] = Simulation::pair(3, connections, loader, 1).map(|mut simulation| {
                simulation.stream(12_000);
                simulation.stream(10_000)
            });
            assert!(
                leased.old_results < control.old_results / 4 && leased.loads <= 5 * 7,
                "{connections:?} {loader:?}: {leased:?}, {control:?}"
            );
        }
    }
}

/// A full pool makes its callers load side by side, and no two of their values are the same.
#[test]
fn a_value_soon_stays_after_an_edit_during_a_load() {
    for connections in CONNECTIONS {
        for seed in larder_testing::seeds(2) {
            let [control, leased] = Simulation::pair(1, connections, Loader::Plain, seed).map(|mut simulation| {
                simulation.stream(4000);
                simulation.world.has_timestamps = true;
                simulation.stream(10_000)
            });
            assert!(
                leased.old_results <= control.old_results && leased.loads <= 5 * 45,
                "seed {seed}, {connections:?}: {leased:?}, {control:?}"
            );
        }
    }
}

/// Each purge finds the load that is left over, and must not wait for it anew.
#[test]
fn a_key_recovers_from_a_burst_of_edits_and_from_a_load_that_never_writes() {
    let is_calm_edit = |elapsed_ms: u64| elapsed_ms.is_multiple_of(600);
    for connections in CONNECTIONS {
        for seed in larder_testing::seeds(4) {
            for (fails, edits) in [(false, 4), (true, 1), (true, 4)] {
                let [_, mut leased] = Simulation::pair(1, connections, Loader::Plain, seed);
                // The pool has room, so that no write waits for a connection.
                leased.processes[0].add_sockets(&leased.node, 200);
                leased.world.spread_ms = LOAD_MS / 2;
                leased.world.has_timestamps = seed.is_multiple_of(2);
                leased.call_steadily(1200, is_calm_edit);
                leased.world.fails_next_load = fails;
                leased.call_steadily(600, |elapsed_ms| elapsed_ms.is_multiple_of(40) && elapsed_ms < 40 * edits);
                leased.call_steadily(4200, is_calm_edit);
                let during = std::mem::take(&mut leased.world.tally);
                leased.call_steadily(3000, is_calm_edit);
                let after = leased.finish();
                // That is five edits. Without a rule, each costs about eight loads.
                assert!(
                    after.loads <= 5 * 4 && after.slowest_ms < 3 * LOAD_MS && after.old_results == 0,
                    "seed {seed}, {connections:?}, {fails} {edits}: {during:?}, then {after:?}"
                );
            }
        }
    }
}

/// Few processes load most keys, and now and then many do.
#[test]
fn no_old_value_stays_after_processes_have_read_twice_on_their_own_connections() {
    for seed in larder_testing::seeds(8) {
        let [_, mut leased] = Simulation::pair(5, Connections::Own, Loader::Rechecked, seed);
        leased.world.spread_ms = LOAD_MS * 4 / 5;
        for round in 0..80 {
            leased.world.key = format!("hot:{}", "x".repeat(round + 1));
            for _ in 0..2 + leased.random.below(7) {
                if leased.random.below(3) == 0 {
                    leased.edit();
                } else {
                    leased.call();
                }
                let gap_ms = leased.random.below(40) as u64;
                leased.pass(gap_ms);
            }
            leased.finish();
            let stored = leased.node.run(&format!("GETRANGE {} 0 -1", leased.world.key));
            if let Some(value) = stored.split_whitespace().find(|word| word.contains('.')) {
                assert_eq!(version_of(value), leased.world.version, "seed {seed}, round {round}");
            }
            let pause_ms = leased.random.below(800) as u64;
            leased.pass(pause_ms);
        }
    }
}
