//! Once a tag invalidation is acknowledged, no node serves the old values, even while slots move or a primary dies.

use crate::cluster::load::{StopOnDrop, pause};
use crate::cluster::moves::wait_until_even;
use crate::cluster::under_load;
use larder_client::connection::Connection;
use larder_client::resp::Reply;
use larder_testing::{Random, seed};
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::wait_long;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::{Duration, Instant};

const TAGS: usize = 8;
const KEYS: usize = 240;

/// The wait for more reads and invalidations is split into this many steps.
const PARTS: u64 = 10;

/// A database of versioned rows. Many keys derive from each row.
#[derive(Default)]
struct VersionedDatabase {
    rows: [AtomicU64; TAGS],
    /// The oldest version of each row that a read may return. Older ones are invalidated.
    floor: [AtomicU64; TAGS],
}

/// What the clients observed.
#[derive(Default, Debug)]
struct Counters {
    /// Hits of the replica readers and of the loaders.
    hits: [AtomicU64; 2],
    fills: AtomicU64,
    refused: AtomicU64,
    invalidations: AtomicU64,
    retries: AtomicU64,
    /// Stale reads: the key, the version read, and the oldest valid version.
    stale: Mutex<Vec<(String, u64, u64)>>,
}

fn number(reply: &Reply) -> Option<u64> {
    std::str::from_utf8(reply.as_bytes()?).ok()?.parse().ok()
}

/// A field of the map that `CACHE.GET` answers.
fn field<'a>(reply: &'a Reply, name: &str) -> Option<&'a Reply> {
    let mut pairs = reply.as_slice()?.as_chunks::<2>().0.iter();
    pairs.find(|pair| pair[0].as_bytes() == Some(name.as_bytes())).map(|pair| &pair[1])
}

/// A connection that reconnects. A node closes it if a forwarded write was in flight to a node that died.
struct ReconnectingClient {
    address: SocketAddr,
    is_reader: bool,
    connection: Option<Connection>,
}

impl ReconnectingClient {
    fn new(address: SocketAddr, is_reader: bool) -> ReconnectingClient {
        ReconnectingClient { address, is_reader, connection: None }
    }

    /// The reply to a command, if there is one.
    fn call(&mut self, command: &str) -> Option<Reply> {
        if self.connection.is_none() {
            let mut connection = Connection::open(self.address).ok()?;
            if self.is_reader {
                connection.call(&["READONLY"]).ok()?;
            }
            self.connection = Some(connection);
        }
        let reply = self.connection.as_mut()?.call(&command.split(' ').collect::<Vec<_>>()).ok();
        if reply.is_none() {
            self.connection = None;
        }
        reply
    }
}

struct InvalidationWorkload<'a> {
    origin: &'a VersionedDatabase,
    counters: &'a Counters,
    stop: &'a AtomicBool,
}

impl InvalidationWorkload<'_> {
    /// Reads keys on random nodes. With `loads`, it loads missing keys. Otherwise it reads a replica's local data.
    fn read(&self, mut links: Vec<ReconnectingClient>, mut random: Random, loads: bool) {
        while !self.stop.load(SeqCst) {
            pause();
            let number_of_key = random.below(KEYS);
            let (row, key) = (number_of_key % TAGS, format!("page:{number_of_key}"));
            let at = random.below(links.len());
            let floor = self.origin.floor[row].load(SeqCst);
            let (version, token) = if loads {
                let Some(reply) = links[at].call(&format!("CACHE.GET {key}")) else { continue };
                let token = field(&reply, "token").and_then(Reply::as_int).unwrap_or(0);
                (field(&reply, "value").and_then(number), token)
            } else {
                // MGET grants no lease.
                let Some(reply) = links[at].call(&format!("MGET {key}")) else { continue };
                (reply.as_slice().and_then(|values| number(&values[0])), 0)
            };
            if let Some(version) = version {
                self.counters.hits[usize::from(loads)].fetch_add(1, SeqCst);
                if version < floor {
                    self.counters.stale.lock().expect("the lock is not poisoned").push((key, version, floor));
                }
            } else if token > 0 {
                self.load(&mut links[at], &key, token, row);
            }
        }
    }

    /// Loads a key for a lease.
    fn load(&self, link: &mut ReconnectingClient, key: &str, token: i64, row: usize) {
        let version = self.origin.rows[row].load(SeqCst);
        let filled = link.call(&format!("CACHE.FILL {key} {token} {version} EX 100 TAGS 1 row:{row}"));
        let count =
            if filled.is_none_or(|reply| reply.is_error()) { &self.counters.refused } else { &self.counters.fills };
        count.fetch_add(1, SeqCst);
    }

    /// Updates rows and invalidates their tags.
    fn change(&self, mut links: Vec<ReconnectingClient>, mut random: Random) {
        while !self.stop.load(SeqCst) {
            pause();
            let row = random.below(TAGS);
            let version = self.origin.rows[row].fetch_add(1, SeqCst) + 1;
            let at = random.below(links.len());
            // Retry until the invalidation is acknowledged.
            while links[at].call(&format!("CACHE.INVALIDATE row:{row}")).and_then(|reply| reply.as_int()).is_none() {
                self.counters.retries.fetch_add(1, SeqCst);
                if self.stop.load(SeqCst) {
                    return;
                }
            }
            self.origin.floor[row].fetch_max(version, SeqCst);
            self.counters.invalidations.fetch_add(1, SeqCst);
        }
    }
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn nothing_stale_is_read_anywhere_once_a_tag_is_invalidated() {
    let _permit = under_load();
    let mut cluster = Cluster::start(6, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    wait_until_even(&cluster, 3);
    cluster.client(0).check("CACHE.RULE SET page: lease on lease-time 1s back-off 10ms", "OK");
    cluster.wait_until("all have the rule", |cluster| {
        (0..6).all(|node| cluster.client(node).text("CACHE.RULE LIST") != "[]")
    });
    let (origin, counters, stop) = (VersionedDatabase::default(), Counters::default(), AtomicBool::new(false));
    let workload = &InvalidationWorkload { origin: &origin, counters: &counters, stop: &stop };
    let seed = seed();
    let victim = cluster.primary_of("page:0");
    let survivors: Vec<usize> = (0..6).filter(|node| *node != victim).collect();
    let links = |is_reader: bool| -> Vec<ReconnectingClient> {
        survivors.iter().map(|node| ReconnectingClient::new(cluster.address(*node), is_reader)).collect()
    };
    let readers: Vec<_> = (0..4).map(|number| links(number % 2 == 0)).collect();
    let writers: Vec<_> = (0..2).map(|_| links(false)).collect();
    let count = |of: &AtomicU64| of.load(SeqCst);
    thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        for (number, links) in readers.into_iter().enumerate() {
            scope.spawn(move || workload.read(links, Random::new(seed + number as u64), number % 2 == 1));
        }
        for (number, links) in writers.into_iter().enumerate() {
            scope.spawn(move || workload.change(links, Random::new(seed + 100 + number as u64)));
        }
        let wait_for_more = |what: &str| {
            let (invalidations, fills) = (count(&counters.invalidations), count(&counters.fills));
            let hits: Vec<u64> = counters.hits.iter().map(count).collect();
            // Each step has its own timeout, so a slow machine only has to make progress.
            for part in 1..=PARTS {
                wait_long(WAIT_MAX, what, || {
                    let is_read = counters.hits.iter().zip(&hits).all(|(now, before)| count(now) > before + 15 * part);
                    let is_changed = count(&counters.invalidations) > invalidations + 30 * part;
                    let is_more = is_read && is_changed && count(&counters.fills) > fills + 100 * part;
                    (is_more, format!("part {part} of {PARTS}: {counters:?}"))
                });
            }
            eprintln!("{what}: {counters:?}");
        };
        wait_for_more("in a stable cluster");
        for _ in 0..2 {
            let node = cluster.add();
            cluster.run(node);
        }
        wait_until_even(&cluster, 4);
        wait_for_more("after slots have moved");
        cluster.kill(victim);
        wait_for_more("after a primary was killed");
        stop.store(true, SeqCst);
    });
    let stale = counters.stale.into_inner().expect("the lock is not poisoned");
    assert!(stale.is_empty(), "{} stale reads: {:?}", stale.len(), &stale[..stale.len().min(5)]);
    assert!(counters.hits.into_iter().all(|hits| hits.into_inner() > 450), "hardly anything was read");
}

/// Keys tagged per pipeline.
const TAGGED_AT_ONCE: usize = 1000;

/// `LARDER_TAGGED_KEYS=1000000` sets the number of keys. Prints the time to invalidate all of them, and a single key.
#[test]
fn one_command_invalidates_a_large_tag_on_all_nodes() {
    let _permit = under_load();
    let keys: usize = std::env::var("LARDER_TAGGED_KEYS").map_or(6_000, |keys| keys.parse().expect("a number"));
    let cluster = Cluster::start(6, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    wait_until_even(&cluster, 3);
    let mut client = cluster.client(0);
    for from in (0..keys).step_by(TAGGED_AT_ONCE) {
        let lines = (from..from + TAGGED_AT_ONCE).map(|key| format!("CACHE.SET page:{key} value TAGS 1 shop\r\n"));
        client.send_raw(lines.collect::<String>());
        (0..TAGGED_AT_ONCE).for_each(|_| client.expect("OK"));
    }
    let mut takes = |tag: &str, keys: usize| {
        let begin = Instant::now();
        client.check(&format!("CACHE.INVALIDATE {tag}"), &keys.to_string());
        begin.elapsed()
    };
    // The first one waits until the replicas have all earlier writes.
    let mut alone: Vec<Duration> = (0..21)
        .map(|_| {
            cluster.client(0).check("CACHE.SET page:alone value TAGS 1 one", "OK");
            takes("one", 1)
        })
        .collect();
    alone.sort_unstable();
    let took = takes("shop", keys);
    for node in 0..6 {
        let mut reader = cluster.client(node);
        let mut random = Random::new(seed());
        (0..100).for_each(|_| reader.check(&format!("GET page:{}", random.below(keys)), "nil"));
    }
    println!("{keys} keys were invalidated on six nodes in {took:.1?}; one key in {:.1?}, the median of 21", alone[10]);
}
