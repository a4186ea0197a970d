//! A cluster in front of a random schema, with random queries, rule fields, fills by clients, transactions, migrations and faults.
//!
//! * After each `CACHE.SYNC`, every key equals the database.
//! * No statement of the application fails or waits because of the cache.
//! * Keys that no change concerns stay cached, unless a part of the log is lost.
//!
//! Readers keep the cache full all the time. Each round changes the database, syncs, reads all keys at once, and only then
//! asks the database, so that a late invalidation counts as stale. More reads through the other nodes follow, which find an
//! old value that a slow load has stored. No audit can repair a key, and many rules have a TTL of a day.
//!
//! Each fault and each bulk change has a round, and calm rounds follow it. `LARDER_TEST_LONG=1` compares a million reads.
//! `LARDER_TEST_REPLAY` repeats the choices of a run, though not its timing.

mod pages;
mod queries;
mod schema;
mod surroundings;
mod writes;

use super::{capturing_origins, reader_of, start_cluster, wait_until_capturing};
use crate::origin::sql::rule;
use crate::origin::{WAIT_MAX, fail_over_to, stat};
use larder_client::connection::Connection;
use larder_client::resp::Reply;
use larder_testing::{Random, seed};
use larder_tests::cluster::{Cluster, ClusterClient};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::database::{Database, DatabaseKind, DatabaseSession, TextRow};
use larder_tests::{TestClient, poll, render, wait_long};
use queries::{Key, Queries, rows_of, value_of};
use schema::{BulkChange, Schema};
use std::net::SocketAddr;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::Duration;
use surroundings::{CALM_KEYS, CALM_QUERY, Surroundings, connect, migrate};
use writes::Writer;

const NODES: usize = 4;
/// The pause of a background reader between two pipelines, which leaves the cores to the nodes.
const READ_PACE: Duration = Duration::from_millis(5);
/// The pause of a writer during a fault. Writes are rare then, since later ones would hide a lost invalidation.
const WRITE_PACE: Duration = Duration::from_millis(100);
/// How many keys clients load themselves in a calm round.
const FILLS: usize = 24;
/// How often a fault may be refused.
const ATTEMPTS_MAX: usize = 5;
/// How many more calm rounds may pass without a selective one.
const EXTRA_ROUNDS_MAX: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    KillPrimary,
    KillReader,
    KillDatabase,
    CutStream,
    Failover,
    MoveSlots,
    RollingRestart,
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Fault(Fault),
    Change(BulkChange),
}

const EVENTS: [Event; 19] = [
    Event::Fault(Fault::RollingRestart),
    Event::Fault(Fault::KillPrimary),
    Event::Fault(Fault::KillReader),
    Event::Fault(Fault::KillDatabase),
    Event::Fault(Fault::CutStream),
    Event::Fault(Fault::Failover),
    Event::Fault(Fault::MoveSlots),
    Event::Change(BulkChange::Truncate),
    Event::Change(BulkChange::TruncatePartition),
    Event::Change(BulkChange::SwapPartition),
    Event::Change(BulkChange::SwapPartition),
    Event::Change(BulkChange::Rewrite),
    Event::Change(BulkChange::ReplaceColumn),
    Event::Change(BulkChange::ReplaceTable),
    Event::Change(BulkChange::ReplaceView),
    Event::Change(BulkChange::Identity),
    Event::Change(BulkChange::RenameAndBack),
    Event::Change(BulkChange::SwapSchemas),
    Event::Change(BulkChange::HugeTransaction),
];

/// Sets its flag when it is dropped, so that a panic ends the other threads, too.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Sends pipelines to one node after the other.
struct Clients {
    nodes: Vec<(SocketAddr, Option<Connection>)>,
    turn: usize,
}

impl Clients {
    fn new(cluster: &Cluster) -> Clients {
        Clients { nodes: (0..NODES).map(|node| (cluster.address(node), None)).collect(), turn: 0 }
    }

    /// Returns the replies, or why there are none. An error reply counts as none.
    fn attempt<const N: usize>(&mut self, requests: &[[&str; N]]) -> Result<Vec<Reply>, Reply> {
        self.turn += 1;
        let (address, kept) = &mut self.nodes[self.turn % NODES];
        let failure = |error| Reply::Error(format!("{address}: {error}").into());
        let mut connection = kept.take().map_or_else(|| Connection::open(*address), Ok).map_err(failure)?;
        let replies = connection.pipeline::<&str>(requests).map_err(failure)?;
        *kept = Some(connection);
        match replies.iter().find(|reply| reply.is_error()) {
            Some(error) => Err(error.clone()),
            None => Ok(replies),
        }
    }

    /// Repeats a pipeline until no reply is an error.
    fn call<const N: usize>(&mut self, what: &str, requests: &[[&str; N]]) -> Vec<Reply> {
        let mut replies = Vec::new();
        wait_long(2 * WAIT_MAX, what, || match self.attempt(requests) {
            Ok(all) => {
                replies = all;
                (true, String::new())
            }
            Err(error) => (false, render(&error)),
        });
        replies
    }
}

#[derive(Debug, Default)]
struct Totals {
    syncs: usize,
    /// Reads that were compared with the database.
    reads: usize,
    /// How often the value of a key differed from that of the round before.
    changed_values: usize,
    /// The values of clients that were accepted.
    fills: usize,
    calm_reads: usize,
    /// The loads in calm rounds, also those for background readers.
    calm_loads: usize,
    /// Calm rounds in which values changed, and most keys without a short TTL stayed cached.
    selective_rounds: usize,
}

struct Trial<'a> {
    seed: u64,
    random: Random,
    cluster: Cluster,
    shop: Database,
    session: DatabaseSession,
    schema: Schema,
    queries: &'a Queries,
    writers: [Writer; 2],
    clients: Clients,
    /// Whether the background readers pause.
    is_quiet: &'a AtomicBool,
    /// How often a round reads each key.
    passes: usize,
    /// The rows of each key at the last comparison.
    expected: Vec<Vec<TextRow>>,
    can_resume: bool,
    /// The values of the keys that no change concerns. Empty if they may have been lost.
    calm_values: Vec<Reply>,
    totals: Totals,
}

impl Trial<'_> {
    /// Asks the database for the rows of all keys, in one round trip.
    fn query_database(&mut self) -> Vec<Vec<TextRow>> {
        let script: Vec<String> = self.queries.keys.iter().map(|key| format!("{}; SELECT '#'", key.query)).collect();
        let rows = self.session.try_rows(&script.join("; ")).expect("the queries are valid");
        let mut results: Vec<Vec<TextRow>> =
            rows.split(|row| row[0].as_deref() == Some("#")).map(<[_]>::to_vec).collect();
        results.pop();
        assert_eq!(results.len(), self.queries.keys.len());
        results
    }

    /// Syncs, and compares all keys with the database.
    fn compare(&mut self, round: &str) {
        let queries = self.queries;
        let gets: Vec<[&str; 2]> = queries.keys.iter().map(|key| ["GET", key.name.as_str()]).collect();
        self.clients.call(&format!("CACHE.SYNC succeeds after {round}"), &[["CACHE.SYNC", "shop", "TIMEOUT", "4000"]]);
        let what = format!("all keys can be read after {round}");
        let first = self.clients.call(&what, &gets);
        let expected = self.query_database();
        self.totals.changed_values += expected.iter().zip(&self.expected).filter(|(new, old)| new != old).count();
        self.expected = expected;
        first.iter().enumerate().for_each(|(key, reply)| self.check(key, reply, round, 0));
        for pass in 1..self.passes {
            let again = self.clients.call(&what, &gets);
            for key in (0..gets.len()).filter(|key| again[*key] != first[*key]) {
                self.check(key, &again[key], round, pass);
            }
        }
        let calm_values = self.clients.call(&what, &CALM_KEYS.map(|key| ["GET", key]));
        assert!(
            self.calm_values.is_empty() || calm_values == self.calm_values,
            "keys were loaded again after {round}, with LARDER_TEST_REPLAY={}: {:?} became {calm_values:?}\n{}",
            self.seed,
            self.calm_values,
            Vec::from_iter((0..NODES).map(|node| self.cluster.log(node))).join("\n"),
        );
        self.calm_values = calm_values;
        self.totals.syncs += 1;
        self.totals.reads += self.passes * gets.len();
        self.writers.iter_mut().for_each(|writer| writer.recent.clear());
    }

    fn check(&self, key: usize, reply: &Reply, round: &str, pass: usize) {
        let expected = &self.expected[key];
        if rows_of(reply).as_ref() == Some(expected) {
            return;
        }
        let Key { name, query, section } = &self.queries.keys[key];
        let writes =
            self.writers.each_ref().map(|writer| writer.recent.join(";\n")).join("\n-- the other connection\n");
        panic!(
            "a stale read with LARDER_TEST_REPLAY={}, in pass {pass} after {round}\n     key: {name:?}\n   query: {query}\n   \
             cache: {}\ndatabase: {expected:?}\n\n{}\nthe writes of this round:\n{writes}\n\nthe schema:\n{};\n",
            self.seed,
            render(reply),
            self.queries.sections[*section],
            self.schema.history.join(";\n"),
        );
    }

    fn loads(&self) -> usize {
        (0..NODES).map(|node| stat(&mut self.cluster.client(node), "loads") as usize).sum()
    }

    /// The loads of keys that do not expire. Those of the others grow with the duration of a round.
    fn lasting_loads(&self) -> usize {
        let mut loads = 0;
        for node in 0..NODES {
            let mut client = self.cluster.client(node);
            for prefix in &self.queries.lasting_prefixes {
                let stats = render(&client.call_words(&["CACHE.STATS", prefix]));
                let count = stats.split(", ").skip_while(|field| *field != r#""origin_loads""#).nth(1);
                loads += count.and_then(|count| count.parse::<usize>().ok()).expect(&stats);
            }
        }
        loads
    }

    /// Takes the leases of some keys as a client's loader does, and reads their rows. Returns the commands that fill them,
    /// each with the connection that holds the lease.
    fn begin_fills(&mut self) -> Vec<(TestClient, [String; 6])> {
        let mut fills = Vec::new();
        let keys = &self.queries.keys;
        for key in (0..FILLS).map(|_| &keys[self.random.below(keys.len())]) {
            let mut client = self.cluster.client(self.cluster.primary_of(&key.name));
            let requests: [&[&str]; 2] = [&["DEL", &key.name], &["CACHE.GET", &key.name, "LEASE", "60000"]];
            let replies = client.connection().pipeline::<&str>(&requests).unwrap();
            let Some(Reply::Array(fields)) = replies.last() else { continue };
            let Some(token) = fields.iter().map(render).skip_while(|field| field != "token").nth(1) else { continue };
            let value = value_of(&self.session.rows(&key.query));
            fills.push((client, ["CACHE.FILL", &key.name, &token, &value, "EX", "86400"].map(str::to_owned)));
        }
        fills
    }

    fn calm_round(&mut self) {
        // A reader's load would take the place of a fill.
        self.is_quiet.store(self.random.percent(50), Relaxed);
        let fills = self.begin_fills();
        let loads_before = self.loads();
        let lasting_loads_before = self.lasting_loads();
        let changed_before = self.totals.changed_values;
        let count = 1 + self.random.below(2);
        thread::scope(|scope| {
            for writer in &mut self.writers[..count] {
                scope.spawn(move || writer.transact());
            }
            if self.random.percent(30) {
                migrate(&mut self.session, self.shop.product, &mut self.random);
            }
        });
        if self.random.percent(70) {
            self.clients.call("CACHE.SYNC succeeds before the fills", &[["CACHE.SYNC", "shop", "TIMEOUT", "4000"]]);
        }
        for (mut client, fill) in fills {
            let reply = client.call_words(&fill.each_ref().map(String::as_str));
            self.totals.fills += usize::from(!reply.is_error());
        }
        self.is_quiet.store(false, Relaxed);
        self.compare("a calm round");
        self.totals.calm_loads += self.loads() - loads_before;
        self.totals.calm_reads += self.passes * self.queries.keys.len();
        let has_kept_most = self.lasting_loads() - lasting_loads_before < self.queries.lasting_keys / 2;
        self.totals.selective_rounds += usize::from(self.totals.changed_values > changed_before && has_kept_most);
    }

    /// No other write is in this round, since it could hide a missed change.
    fn change_round(&mut self, change: BulkChange) {
        let statements = self.schema.change(change, &mut self.random);
        connect(&self.shop.login()).expect("the database runs").execute(&statements);
        self.compare(&format!("{change:?}"));
        if matches!(change, BulkChange::Truncate | BulkChange::TruncatePartition | BulkChange::ReplaceTable) {
            self.writers[0].fill();
            self.compare("new rows");
        }
    }

    /// Returns whether the fault has happened. A killed node stays down until the keys have been compared.
    fn fault_round(&mut self, fault: Fault) -> bool {
        self.cluster.wait_until_healthy();
        let is_outage = fault == Fault::KillDatabase;
        let ends_stream = matches!(fault, Fault::KillPrimary | Fault::KillReader | Fault::CutStream);
        if is_outage || ends_stream && !self.can_resume {
            self.calm_values.clear();
        }
        let is_over = AtomicBool::new(false);
        let has_happened = thread::scope(|scope| {
            let is_over = &is_over;
            let _stop = StopOnDrop(is_over);
            let (session, product, mut random) =
                (&mut self.session, self.shop.product, Random::new(self.random.next()));
            scope.spawn(move || {
                while !is_outage && !is_over.load(Relaxed) {
                    migrate(session, product, &mut random);
                    thread::sleep(3 * WRITE_PACE);
                }
            });
            for writer in &mut self.writers {
                writer.expects_outage = is_outage;
                scope.spawn(move || {
                    writer.transact();
                    while !is_over.load(Relaxed) {
                        thread::sleep(WRITE_PACE);
                        writer.transact();
                    }
                });
            }
            inject(fault, &mut self.cluster, &mut self.shop, &self.queries.keys, &mut self.random)
        });
        self.session = connect(&self.shop.login()).expect("the database runs");
        self.writers.iter_mut().for_each(Writer::disconnect);
        self.compare(&format!("{fault:?}"));
        self.cluster.run_all();
        self.writers[0].transact();
        self.cluster.wait_until_healthy();
        self.compare(&format!("the recovery from {fault:?}"));
        (0..NODES).for_each(|node| wait_until_capturing(&mut self.cluster.client(node)));
        has_happened
    }

    fn run(&mut self, calm_rounds: usize, reads_min: usize) {
        self.compare("the start");
        let mut events = EVENTS.to_vec();
        while !events.is_empty() {
            match events.swap_remove(self.random.below(events.len())) {
                Event::Change(change) => self.change_round(change),
                Event::Fault(fault) => {
                    assert!((0..ATTEMPTS_MAX).any(|_| self.fault_round(fault)), "{fault:?} never happened");
                }
            }
            (0..calm_rounds).for_each(|_| self.calm_round());
        }
        for _ in 0..EXTRA_ROUNDS_MAX {
            if self.totals.selective_rounds > 0 {
                break;
            }
            self.calm_round();
        }
        let totals = &self.totals;
        println!("no stale read of {} keys: {totals:?}", self.queries.keys.len());
        assert!(totals.reads >= reads_min && totals.fills > 0, "{totals:?}");
        assert!(totals.calm_loads < totals.calm_reads / 2, "most reads were misses: {totals:?}");
        assert!(totals.selective_rounds > 0, "each change made most keys load again: {totals:?}");
    }
}

/// Returns whether the fault has happened. On a busy machine, a node may refuse a move.
fn inject(fault: Fault, cluster: &mut Cluster, shop: &mut Database, keys: &[Key], random: &mut Random) -> bool {
    let primary = cluster.primary_of(&keys[random.below(keys.len())].name);
    match fault {
        Fault::KillPrimary => cluster.kill(primary),
        Fault::KillReader => {
            let reader = reader_of(cluster);
            cluster.kill(reader);
        }
        Fault::RollingRestart => {
            for node in 0..NODES {
                cluster.stop(node);
                cluster.run(node);
                cluster.wait_until_healthy();
                wait_until_capturing(&mut cluster.client(node));
            }
        }
        Fault::KillDatabase => {
            shop.kill();
            shop.run();
        }
        Fault::CutStream if shop.product == DatabaseKind::Postgres => {
            let cut = "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active";
            return !shop.connect().rows(cut).is_empty();
        }
        Fault::CutStream => {
            let mut session = shop.connect();
            let streams =
                session.rows("SELECT id FROM information_schema.processlist WHERE command LIKE 'Binlog Dump%'");
            let ids = streams.into_iter().flatten().flatten();
            return ids.filter(|id| session.try_execute(&format!("KILL {id}")).is_ok()).count() > 0;
        }
        Fault::Failover => {
            let Some(replica) = cluster.replicas_of(primary).pop() else { return false };
            fail_over_to(cluster, replica);
        }
        Fault::MoveSlots => {
            let seen = cluster.status();
            let Some(target) = seen.at(cluster.address(primary).port()) else { return false };
            let slots =
                (0..30).map(|_| larder_client::slot::of(keys[random.below(keys.len())].name.as_bytes()).number());
            let slots: Vec<u16> = slots.filter(|slot| !target.has_slot(*slot)).take(8).collect();
            let mut operator = ClusterClient::new(vec![cluster.address(primary)]);
            for slot in &slots {
                operator.attempt(&["CLUSTER", "SETSLOT", &slot.to_string(), "NODE", &target.id]);
            }
            let has_moved = || {
                let seen = cluster.status();
                seen.at(target.port).is_some_and(|line| slots.iter().any(|slot| line.has_slot(*slot))).then_some(())
            };
            return !slots.is_empty() && poll(has_moved).is_some();
        }
    }
    true
}

/// Reads runs of neighbouring keys, so that loads race with commits and invalidations.
fn keep_reading(mut clients: Clients, keys: &[Key], mut random: Random, is_quiet: &AtomicBool, is_over: &AtomicBool) {
    while !is_over.load(Relaxed) {
        let some = keys.iter().cycle().skip(random.below(keys.len())).take(32);
        let gets: Vec<[&str; 2]> = some.map(|key| ["GET", key.name.as_str()]).collect();
        // Faults make reads fail, and these replies are not compared.
        if !is_quiet.load(Relaxed) {
            let _ = clients.attempt(&gets);
        }
        thread::sleep(READ_PACE);
    }
}

fn run(product: DatabaseKind) {
    // Its nodes need two cores to follow several migrations a second.
    let _permit = TestPermit::acquire(TestLoad::Measurement);
    let (calm_rounds, reads_min): (usize, usize) = if larder_tests::is_long() { (5, 1_000_000) } else { (1, 50_000) };
    let seed = seed();
    let mut random = Random::new(seed);
    let schema = Schema::random(product, &mut random);
    let queries = Queries::random(&schema, &mut random);
    let surroundings = Surroundings::random(product, &mut random);
    let shop = surroundings.start_database();
    let mut session = connect(&shop.login()).expect("the database runs");
    schema.history.iter().for_each(|statements| session.execute(statements));
    let mut writers = [(); 2].map(|()| Writer::new(shop.login(), &schema, random.next()));
    writers[0].fill();
    let sections = [&queries.sections[..], &[rule("calm", CALM_QUERY, "")]].concat();
    let cluster = start_cluster(NODES, 1, &capturing_origins(&shop, &surroundings.prepare(&shop), &sections));
    let passes = reads_min.div_ceil(EVENTS.len() * (calm_rounds + 1) * queries.keys.len()).max(NODES);
    let is_over = AtomicBool::new(false);
    let is_quiet = &AtomicBool::new(false);
    thread::scope(|scope| {
        let (is_over, queries) = (&is_over, &queries);
        let _stop = StopOnDrop(is_over);
        for _ in 0..2 {
            let clients = Clients::new(&cluster);
            let choices = Random::new(random.next());
            scope.spawn(move || keep_reading(clients, &queries.keys, choices, is_quiet, is_over));
        }
        let mut trial = Trial {
            seed,
            random,
            clients: Clients::new(&cluster),
            is_quiet,
            cluster,
            shop,
            session,
            schema,
            queries,
            writers,
            passes,
            expected: Vec::new(),
            can_resume: surroundings.can_resume,
            calm_values: Vec::new(),
            totals: Totals::default(),
        };
        trial.run(calm_rounds, reads_min);
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn no_read_after_a_sync_differs_from_postgres() {
    run(DatabaseKind::Postgres);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn no_read_after_a_sync_differs_from_mariadb() {
    run(DatabaseKind::MariaDb);
}
