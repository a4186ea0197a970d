//! Breaks one thing at a random moment of an import, and checks that no harm is done.

use super::{Importer, eval, replicate, run};
use larder_testing::{Random, seeds};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::digest::difference;
use larder_tests::load::SetOnDrop;
use larder_tests::{FaultProxy, Node, TestClient, send_signal, wait_until};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::thread;
use std::time::Duration;

/// The keys that no client changes, and those that one does.
const STILL_KEYS: usize = 3000;
const BUSY_KEYS: usize = 200;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Fault {
    Link,
    Signal,
    Terminal,
    Permission,
    Restart,
    Failover,
    Memory,
    ForeignWrite,
}

const FAULTS: [Fault; 8] = [
    Fault::Link,
    Fault::Signal,
    Fault::Terminal,
    Fault::Permission,
    Fault::Restart,
    Fault::Failover,
    Fault::Memory,
    Fault::ForeignWrite,
];

/// The part of the import in which the fault strikes.
#[derive(Clone, Copy, Debug, PartialEq, PartialOrd)]
enum Phase {
    Copying,
    Following,
    Ready,
    Pausing,
    Switching,
}

/// The source or the target. The importer reaches it through a proxy, as a user of its own.
struct Server {
    node: Node,
    proxy: FaultProxy,
    /// Takes over at a restart or a failover.
    successor: Option<Node>,
}

impl Server {
    fn start(is_redis: bool, fault: Option<Fault>) -> Server {
        let start = || {
            let mut node = if is_redis { Node::redis_8(&[]) } else { Node::start() };
            run(&mut node, &["ACL SETUSER mover on >hush ~* +@all"]);
            node
        };
        let mut node = start();
        let mut successor = matches!(fault, Some(Fault::Restart | Fault::Failover)).then(start);
        if let (Some(replica), Some(Fault::Failover)) = (&mut successor, fault) {
            replicate(replica, &mut node);
        }
        Server { proxy: FaultProxy::to(node.address()), node, successor }
    }

    fn url(&self) -> String {
        format!("redis://mover:hush@{}", self.proxy.address())
    }

    /// A connection to the server that takes the writes after the fault.
    fn current(&self) -> TestClient {
        self.successor.as_ref().unwrap_or(&self.node).connect()
    }
}

/// One import with its fault.
struct Trial {
    random: Random,
    fault: Fault,
    phase: Phase,
    is_cutover: bool,
    hits_source: bool,
    source: Server,
    target: Server,
    /// The unchanging keys that the target had before the fault.
    arrived: i64,
    /// The key that another client has written to the target.
    foreign_key: Option<String>,
}

impl Trial {
    fn new(seed: u64) -> Trial {
        let mut random = Random::new(seed);
        let fault = FAULTS[seed as usize % FAULTS.len()];
        let is_cutover = random.below(3) > 0;
        let phases = [Phase::Copying, Phase::Following, Phase::Ready, Phase::Pausing, Phase::Switching];
        let phase = phases[random.below(if is_cutover { 5 } else { 2 })];
        let hits_source = fault != Fault::ForeignWrite && random.below(2) == 0;
        let is_way_back = random.below(3) == 0;
        let mut source = Server::start(!is_way_back, hits_source.then_some(fault));
        let target = Server::start(is_way_back, (!hits_source).then_some(fault));
        let script = format!(
            "for n = 1, {STILL_KEYS} do redis.call('SET', 'still:' .. n, n, 'EX', 100000) end
             for n = 1, 300 do
                 local text = redis.sha1hex(n):rep(150)
                 redis.call('XADD', 'stream', n, 'text', text) redis.call('RPUSH', 'list', text)
             end"
        );
        eval(&mut source.node, &script);
        run(&mut source.node, &["XGROUP CREATE stream all 0", "XREADGROUP GROUP all ann COUNT 9 STREAMS stream >"]);
        // So little room makes both large values travel in pieces, and a larger reply would evict.
        if !is_way_back && source.successor.is_none() {
            let limit = source.node.info_number("used_memory") + 1_200_000;
            run(&mut source.node, &[&format!("CONFIG SET maxmemory-policy allkeys-lru maxmemory {limit}")]);
        }
        Trial { random, fault, phase, is_cutover, hits_source, source, target, arrived: 0, foreign_key: None }
    }

    /// Plays the operator, and breaks one thing on the way. Returns whether the import has succeeded.
    fn operate(&mut self, importer: &mut Importer, writer: &Writer) -> bool {
        wait_until("the importer has begun", || self.source.proxy.connections() > 1);
        let mut steps = vec![(Phase::Copying, None), (Phase::Following, Some("following"))];
        if self.is_cutover {
            steps.extend([(Phase::Ready, Some("ready")), (Phase::Pausing, None), (Phase::Switching, Some("switch"))]);
        }
        for (phase, event) in steps {
            if event.is_some_and(|event| importer.wait_for(event).is_none()) {
                break;
            }
            if phase == Phase::Pausing {
                importer.press_enter();
            }
            if phase == self.phase {
                let longest_ms = if matches!(phase, Phase::Copying | Phase::Pausing) { 150 } else { 600 };
                idle(Duration::from_millis(self.random.below(longest_ms) as u64));
                self.strike(importer, writer);
            }
        }
        if self.is_cutover {
            writer.is_stopped.store(true, Relaxed);
            importer.press_enter();
        } else {
            writer.stop();
            // A second signal would abort the last copies.
            if self.fault != Fault::Signal {
                send_signal(importer.child.id(), "INT");
            }
        }
        importer.wait_for("done");
        importer.child.wait().unwrap().success()
    }

    fn strike(&mut self, importer: &mut Importer, writer: &Writer) {
        self.arrived = still_keys(&mut self.target.node);
        let server = if self.hits_source { &mut self.source } else { &mut self.target };
        let choice = self.random.below(60);
        match self.fault {
            Fault::Link => {
                server.proxy.refuse();
                idle(Duration::from_millis([0, 30, 400][choice % 3]));
                server.proxy.heal();
            }
            Fault::Signal => {
                // A signal may end the import with success, and later writes would then differ.
                writer.is_stopped.store(true, Relaxed);
                if !self.is_cutover {
                    writer.stop();
                }
                importer.signal(["INT", "TERM", "INT", "TERM", "KILL"][choice % 5]);
            }
            Fault::Terminal => {
                if !choice.is_multiple_of(3) {
                    importer.signal("HUP");
                }
                if choice % 3 < 2 {
                    importer.close_input();
                }
            }
            Fault::Permission => {
                let rules = [
                    "-dump",
                    "-restore",
                    "-unlink",
                    "-scan",
                    "-info",
                    "-client",
                    "-xrange",
                    "-@write",
                    "-@all",
                    "resetkeys",
                ];
                run(&mut server.node, &[&format!("ACL SETUSER mover {}", rules[choice % rules.len()])]);
            }
            Fault::Restart => {
                server.proxy.set_target(server.successor.as_ref().unwrap().address());
                server.proxy.cut();
            }
            Fault::Failover => run(server.successor.as_mut().unwrap(), &["REPLICAOF NO ONE", "SET promoted 1"]),
            Fault::Memory => {
                let policy = if self.hits_source || choice.is_multiple_of(2) { "noeviction" } else { "allkeys-lru" };
                let limit = server.node.info_number("used_memory") + (choice as i64 - 30) * 10_000;
                run(&mut server.node, &[&format!("CONFIG SET maxmemory-policy {policy} maxmemory {limit}")]);
            }
            Fault::ForeignWrite => {
                let name = if choice.is_multiple_of(2) { "own" } else { "still" };
                let key = format!("{name}:{}", 1 + self.random.below(STILL_KEYS));
                run(&mut server.node, &[&format!("SET {key} foreign")]);
                self.foreign_key = Some(key);
            }
        }
    }

    fn check(&mut self, has_succeeded: bool) -> Result<(), String> {
        let ensure = |holds: bool, problem: &str| if holds { Ok(()) } else { Err(problem.to_owned()) };
        let mut source = self.source.node.connect();
        ensure(source.text("INFO stats").contains("evicted_keys:0"), "the source has evicted keys")?;
        source.check("CONFIG SET maxmemory 0", "OK");
        let has_all = still_keys(&mut source) == STILL_KEYS as i64 && source.int("EXISTS stream list") == 2;
        ensure(has_all, "the source has lost keys")?;
        // Nothing may renew the pause of a server that the importer can no longer resume.
        source.check("SET served 1", "OK");
        source.check("DEL served", "1");
        let mut target = self.target.node.connect();
        target.check("CONFIG SET maxmemory 0", "OK");
        let may_evict = self.fault == Fault::Memory && !self.hits_source;
        ensure(may_evict || still_keys(&mut target) >= self.arrived, "the target has lost keys")?;
        if let Some(key) = &self.foreign_key {
            ensure(target.text(&format!("GET {key}")) == "foreign", "the target has lost a write of its own")?;
            // Once the clients may switch, the target is theirs.
            if self.phase >= Phase::Pausing {
                source.int(&format!("DEL {key}"));
                target.int(&format!("DEL {key}"));
            }
        }
        // A side that cannot be reached during the first checks is an error at once.
        let has_begun = self.phase > Phase::Copying || target.int("DBSIZE") > 0;
        match difference(&mut self.source.current(), &mut self.target.current()) {
            Some(difference) if has_succeeded => Err(format!("the exit status is 0, but {difference}")),
            _ => ensure(has_succeeded || self.fault != Fault::Link || !has_begun, "a lost link has ended the import"),
        }
    }
}

/// A client of the source. It stops when its connection is closed.
#[derive(Default)]
struct Writer {
    is_stopped: AtomicBool,
    has_ended: AtomicBool,
}

impl Writer {
    fn run(&self, mut client: TestClient, mut random: Random) {
        let _ended = SetOnDrop(&self.has_ended);
        for _ in (0..100_000).take_while(|_| !self.is_stopped.load(Relaxed)) {
            let key = format!("busy:{}", random.below(BUSY_KEYS));
            let words = match random.below(50) {
                0 => vec!["XADD", "stream", "*", "a", "b"],
                1..=15 => vec!["DEL", &key],
                _ => vec!["INCR", &key],
            };
            if client.connection().call(&words).is_err() {
                return;
            }
            idle(Duration::from_millis(2));
        }
    }

    fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
        wait_until("the writer has stopped", || self.has_ended.load(Relaxed));
    }
}

/// Lets time pass. It chooses a moment, and no result depends on it.
fn idle(time: Duration) {
    thread::sleep(time);
}

fn still_keys(client: &mut TestClient) -> i64 {
    let keys: Vec<String> = (1..=STILL_KEYS).map(|number| format!("still:{number}")).collect();
    keys.chunks(200).map(|keys| client.int(&format!("EXISTS {}", keys.join(" ")))).sum()
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn one_fault_at_any_moment_does_no_harm() {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    for seed in seeds(FAULTS.len() as u64) {
        let mut trial = Trial::new(seed);
        let flags = if trial.is_cutover { "--cutover --pause-max 1m" } else { "--follow" };
        let mut importer = Importer::start(trial.source.url(), trial.target.url(), flags);
        let writer = Writer::default();
        let client = trial.source.node.connect();
        let has_succeeded = thread::scope(|scope| {
            scope.spawn(|| writer.run(client, Random::new(seed)));
            let _end = SetOnDrop(&writer.is_stopped);
            trial.operate(&mut importer, &writer)
        });
        let Trial { fault, phase, hits_source, .. } = trial;
        let side = if hits_source { "source" } else { "target" };
        let ending = importer.events.last().map(|event| &event["error"]);
        println!("seed {seed}: {flags}, {fault:?} of the {side} while {phase:?}: success {has_succeeded}, {ending:?}");
        if let Err(problem) = trial.check(has_succeeded) {
            panic!("seed {seed}: {problem}\n{:#?}", importer.events);
        }
    }
}
