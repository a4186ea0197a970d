//! The databases of a cluster: each spans all nodes, and moves, fails over and restarts with them.

use crate::cluster::moves::wait_until_even;
use crate::cluster::{side_by_side, under_load};
use larder_client::connection::Connection;
use larder_testing::{Random, seed};
use larder_tests::cluster::{Cluster, WAIT_MAX, found_by_commands};
use larder_tests::{Node, TestClient, free_address, render, wait_long};
use std::collections::{BTreeMap, BTreeSet};

const FORWARD: (&str, &str) = ("--routing", "forward");

/// Three shards that any client can use through one address.
fn three() -> Cluster {
    Cluster::start(3, &[("--cluster-replicas", "0"), FORWARD])
}

fn in_database(cluster: &Cluster, node: usize, db: usize) -> TestClient {
    let mut client = cluster.client(node);
    client.check(&format!("SELECT {db}"), "OK");
    client
}

/// A key for each node.
fn spread(cluster: &Cluster) -> Vec<String> {
    let key_of = |node| (0..).map(|number| format!("key{number}")).find(|key| cluster.primary_of(key) == node);
    (0..3).filter_map(key_of).collect()
}

/// What one connection writes to some databases of a cluster, and what they should contain.
struct DatabaseModel {
    random: Random,
    db: usize,
    values: BTreeMap<(usize, usize), i64>,
}

/// Databases and keys that the model uses.
const DATABASES: usize = 4;
const KEYS: usize = 60;

impl DatabaseModel {
    fn new(seed: u64) -> DatabaseModel {
        DatabaseModel { random: Random::new(seed), db: 0, values: BTreeMap::new() }
    }

    /// The next random command, and its reply.
    fn step(&mut self) -> (String, String) {
        let (key, db) = (self.random.below(KEYS), self.random.below(DATABASES));
        let here = (self.db, key);
        match self.random.below(8) {
            0 | 1 => {
                self.db = db;
                (format!("SELECT {db}"), "OK".to_owned())
            }
            2 => (format!("DEL key{key}"), i32::from(self.values.remove(&here).is_some()).to_string()),
            3 if db != self.db => {
                let may_move = self.values.contains_key(&here) && !self.values.contains_key(&(db, key));
                let moved = if may_move { self.values.remove(&here) } else { None };
                self.values.extend(moved.map(|value| ((db, key), value)));
                (format!("MOVE key{key} {db}"), i32::from(may_move).to_string())
            }
            4 if db != self.db => {
                let value = self.values.get(&here).copied();
                self.values.extend(value.map(|value| ((db, key), value)));
                (format!("COPY key{key} key{key} DB {db} REPLACE"), i32::from(value.is_some()).to_string())
            }
            _ => {
                let value = self.values.entry(here).or_default();
                *value += 1;
                (format!("INCR key{key}"), value.to_string())
            }
        }
    }

    /// Checks every key of every database through one node.
    fn check(&self, cluster: &Cluster, node: usize) {
        for db in 0..DATABASES {
            let mut client = in_database(cluster, node, db);
            let held = self.values.keys().filter(|(at, _)| *at == db).count();
            client.check("DBSIZE", &held.to_string());
            for key in 0..KEYS {
                let value = self.values.get(&(db, key)).map(i64::to_string);
                let reply = client.call(&format!("GET key{key}"));
                let seen = reply.as_bytes().map(|bytes| String::from_utf8_lossy(bytes).into_owned());
                assert_eq!(seen, value, "key{key} in database {db}");
            }
        }
    }
}

#[test]
fn each_database_spans_all_nodes() {
    let _permit = side_by_side();
    let cluster = three();
    let keys = spread(&cluster);
    for (node, db) in [0, 1, 15].into_iter().enumerate() {
        let mut client = in_database(&cluster, node, db);
        client.check("DBSIZE", "0");
        keys.iter().for_each(|key| client.check(&format!("SET {key} in-{db}"), "OK"));
        client.check(&format!("MSET {}:2 a {}:2 b", keys[0], keys[1]), "OK");
    }
    let mut client = cluster.client(1);
    for db in [0, 1, 15] {
        client.check(&format!("SELECT {db}"), "OK");
        client.check(&format!("MGET {}", keys.join(" ")), &format!("[{}]", vec![format!("\"in-{db}\""); 3].join(", ")));
        client.check("DBSIZE", "5");
        assert_eq!(client.call("KEYS *").as_slice().map(<[_]>::len), Some(5));
        let (mut cursor, mut seen) = ("0".to_owned(), BTreeSet::new());
        loop {
            let reply = client.call(&format!("SCAN {cursor} COUNT 1"));
            let parts = reply.as_slice().expect("it is an array");
            cursor = String::from_utf8_lossy(parts[0].as_bytes().expect("it is a cursor")).into_owned();
            seen.extend(parts[1].as_slice().expect("these are keys").iter().map(render));
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(seen.len(), 5, "{seen:?}");
    }
    client.check("FLUSHDB", "OK");
    for (db, size) in [(15, "0"), (1, "5"), (0, "5")] {
        in_database(&cluster, 2, db).check("DBSIZE", size);
    }
    client.check("FLUSHALL", "OK");
    in_database(&cluster, 0, 1).check("DBSIZE", "0");
    client.check("SWAPDB 0 1", "ERR SWAPDB is not allowed in cluster mode");
}

#[test]
fn transactions_scripts_and_waiting_clients_stay_in_their_database() {
    let _permit = side_by_side();
    let cluster = three();
    for key in spread(&cluster) {
        let (mut client, mut other) = (in_database(&cluster, 0, 1), cluster.client(0));
        client.check("MULTI", "OK");
        client.check_all(&["SELECT 2", &format!("SET {key} 2")], "QUEUED");
        // The next command does not wait for the reply.
        client.send("EXEC");
        client.send(&format!("GET {key}"));
        client.expect("[OK, OK]");
        client.expect("\"2\"");
        client.check("SELECT 1", "OK");
        client.check(&format!("GET {key}"), "nil");
        other.check(&format!("GET {key}"), "nil");

        // The keys of the transaction are in another database than the watched ones.
        for (change, result) in [(format!("SET {key} x"), "nil"), (format!("GET {key}"), "[OK]")] {
            client.check("SELECT 1", "OK");
            client.check(&format!("WATCH {key}"), "OK");
            in_database(&cluster, 1, 1).call(&change);
            in_database(&cluster, 1, 0).call(&format!("SET {key} x"));
            client.check_all(&["SELECT 3", "MULTI"], "OK");
            client.check(&format!("SET {key} 3"), "QUEUED");
            client.check("EXEC", result);
        }
        client.check(&format!("GET {key}"), "\"3\"");

        client.check(&format!("EVAL \"redis.call('SELECT', 4) return redis.call('SET', KEYS[1], 4)\" 1 {key}"), "OK");
        client.check(&format!("GET {key}"), "\"3\"");
        in_database(&cluster, 2, 4).check(&format!("GET {key}"), "\"4\"");

        let list = format!("{{{key}}}list");
        client.send(&format!("BLPOP {list} 0"));
        other.check(&format!("RPUSH {list} of-0"), "1");
        in_database(&cluster, 1, 3).check(&format!("RPUSH {list} of-3"), "1");
        client.expect(&format!("[\"{list}\", \"of-3\"]"));
        other.check(&format!("LLEN {list}"), "1");

        // Channels belong to no database.
        client.check(&format!("SUBSCRIBE {key}"), &format!("[\"subscribe\", \"{key}\", 1]"));
        in_database(&cluster, 1, 5).call(&format!("PUBLISH {key} hello"));
        client.expect(&format!("[\"message\", \"{key}\", \"hello\"]"));
    }
}

#[test]
fn a_pipeline_that_changes_databases_is_answered_in_its_order() {
    let _permit = under_load();
    let cluster = three();
    let mut model = DatabaseModel::new(seed());
    let mut connection = Connection::open(cluster.address(2)).expect("the node listens");
    for _ in 0..20 {
        let steps: Vec<(String, String)> = (0..300).map(|_| model.step()).collect();
        for (line, _) in &steps {
            connection.send(&line.split(' ').collect::<Vec<_>>()).expect("the node is there");
        }
        for (line, expected) in &steps {
            let reply = connection.receive().expect("the node answers");
            assert_eq!(render(&reply), *expected, "{line}");
        }
    }
    (0..3).for_each(|node| model.check(&cluster, node));
}

#[test]
fn slots_move_with_the_keys_of_all_databases() {
    let _permit = under_load();
    let mut cluster = Cluster::start(2, &[("--cluster-replicas", "0"), FORWARD]);
    let mut model = DatabaseModel::new(seed());
    let mut client = cluster.client(0);
    let mut write = |model: &mut DatabaseModel| {
        let (line, expected) = model.step();
        client.check(&line, &expected);
    };
    (0..1000).for_each(|_| write(&mut model));
    let mut tagged = in_database(&cluster, 0, 5);
    (0..20).for_each(|number| tagged.check(&format!("CACHE.SET page:{number} v TAGS 1 row"), "OK"));
    let new = cluster.add();
    cluster.run(new);
    let port = cluster.address(new).port();
    let has_its_share =
        |cluster: &Cluster| cluster.status().at(port).is_some_and(|line| line.slot_count() >= 16384 / 3);
    wait_long(WAIT_MAX, "the new node has its share", || {
        (0..200).for_each(|_| write(&mut model));
        (has_its_share(&cluster), format!("{:?}", cluster.status()))
    });
    wait_until_even(&cluster, 3);
    tagged.check("CACHE.INVALIDATE row", "20");
    (0..3).for_each(|node| model.check(&cluster, node));
    // Migrated keys are deleted from the source.
    let own = |node| -> i64 {
        let mut client = cluster.client(node);
        let sections = client.text("INFO keyspace");
        let counts = sections.split("keys=").skip(1).filter_map(|rest| rest.split(',').next()?.parse::<i64>().ok());
        counts.sum()
    };
    cluster.wait_until("no key is listed twice", |_| (0..3).map(own).sum::<i64>() == model.values.len() as i64);
}

#[test]
fn leases_tags_and_guards_belong_to_a_database() {
    let _permit = side_by_side();
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0"), FORWARD]);
    let mut client = in_database(&cluster, 0, 1);
    client.check(
        "CACHE.RULE SET item: lease on lease-wait 1m lease-time 1m guard g absent-value none negative-ttl 1m",
        "OK",
    );
    for node in 0..2 {
        in_database(&cluster, node, 1).check("CACHE.GUARD RESERVE g 0.000001 1000", "OK");
        cluster
            .wait_until("the node has the rule", |cluster| cluster.client(node).text("CACHE.RULE GET item:") != "nil");
    }
    let keys: Vec<String> = (0..20).map(|number| format!("item:{number}")).collect();
    for key in &keys {
        client.check(&format!("CACHE.SET {key} in-1 TAGS 1 row"), "OK");
    }
    // Database 0 has no guard, so a client gets the lease of a missing key, and the keys of database 1 do not count.
    let mut other = cluster.client(1);
    for key in &keys {
        client.check(&format!("GET {key}"), "in-1");
        other.check(&format!("GET {key}"), "nil");
        other.check(&format!("CACHE.SET {key} in-0 TAGS 1 row"), "OK");
    }
    client.check("GET item:unknown", "none");
    client.check("CACHE.INVALIDATE row", "20");
    for key in &keys {
        other.check(&format!("GET {key}"), "in-0");
        client.check(&format!("EXISTS {key}"), "0");
    }
    other.check("CACHE.CLEAR item:", "OK");
}

#[test]
fn all_databases_survive_a_failover_and_a_restart_of_all_nodes() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(4, &[("--cluster-replicas", "1"), ("--durability", "quorum"), FORWARD]);
    let mut model = DatabaseModel::new(seed());
    let mut client = cluster.client(0);
    for _ in 0..500 {
        let (line, expected) = model.step();
        client.check(&line, &expected);
    }
    let killed = cluster.primary_of("key0");
    cluster.kill(killed);
    cluster.wait_until("another node is the primary", |cluster| cluster.primary_of("key0") != killed);
    let left = cluster.running_nodes()[0];
    // What was read from the old primary counts only once the new one has confirmed it.
    cluster.wait_until("the shard reads at quorum", |cluster| {
        in_database(cluster, left, 0).call("DBSIZE").as_int().is_some()
    });
    model.check(&cluster, left);
    cluster.run(killed);
    cluster.wait_until_healthy();
    cluster.running_nodes().into_iter().for_each(|node| cluster.client(node).check("SAVE", "OK"));
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_until_healthy();
    (0..4).for_each(|node| model.check(&cluster, node));
}

#[test]
fn a_url_with_a_database_works_in_other_clients() {
    let _permit = side_by_side();
    let forward_port = free_address();
    let mut cluster = Cluster::prepare(3, &[("--cluster-replicas", "0"), ("--routing", "forward")]);
    cluster.set(0, "--forward-port", &forward_port.port().to_string());
    cluster.run_until_settled();
    for (db, address) in [(1, cluster.address(0)), (2, forward_port), (3, cluster.address(2))] {
        let client = redis::Client::open(format!("redis://{address}/{db}")).expect("the URL is valid");
        let mut connection = client.get_connection().expect("the node answers");
        for number in 0..50 {
            let key = format!("key{number}");
            redis::cmd("SET").arg(&key).arg(db).exec(&mut connection).expect("any node accepts any key");
            assert_eq!(redis::cmd("GET").arg(&key).query::<i32>(&mut connection), Ok(db), "{key}");
        }
        let mut pipeline = redis::pipe();
        pipeline.atomic().cmd("INCR").arg("key7").cmd("GET").arg("key7");
        assert_eq!(pipeline.query::<(i32, i32)>(&mut connection), Ok((db + 1, db + 1)));
    }
    let mut router = cluster.cluster_client();
    let (value, _) = router.call(WAIT_MAX, &["GET", "key7"]);
    assert_eq!(render(&value), "nil", "database 0 is empty");
    // A client that knows the nodes selects the database on each.
    larder_tests::runtime::run(async {
        let client = larder_client::Client::connect(&format!("larder://{}/2", cluster.address(0))).await;
        let client = client.expect("the cluster answers");
        for number in 0..50 {
            let key = format!("key{number}");
            let expected = if number == 7 { 3 } else { 2 };
            assert_eq!(client.run(larder_client::cmd("GET").key(&key)).await, Ok(expected), "{key}");
        }
    });
}

/// Commands that depend on databases, and `INFO keyspace`, in a cluster of one node.
const LINES: &[&str] = &[
    "SELECT 15",
    "SELECT 16",
    "SELECT -1",
    "SELECT abc",
    "SELECT 99999999999",
    "SELECT 1",
    "SET a v",
    "SET {a}b w EX 1000",
    "CLUSTER COUNTKEYSINSLOT 15495",
    "CLUSTER GETKEYSINSLOT 15495 1",
    "SELECT 0",
    "CLUSTER COUNTKEYSINSLOT 15495",
    "CLUSTER GETKEYSINSLOT 15495 10",
    "SET a zero",
    "CLUSTER SLOT-STATS SLOTSRANGE 15495 15495",
    "DBSIZE",
    "SWAPDB 0 1",
    "SWAPDB 0 0",
    "SWAPDB 0 99",
    "SWAPDB a b",
    "MOVE a 1",
    "MOVE a 2",
    "MOVE a 0",
    "MOVE a 16",
    "MOVE a abc",
    "MOVE nothing 0",
    "SELECT 1",
    "COPY {a}b {a}c DB 3",
    "COPY {a}b {a}c DB 3",
    "COPY {a}b {a}c DB 3 REPLACE",
    "COPY {a}b b DB 3",
    "COPY {a}b {a}b DB 1",
    "COPY {a}b {a}b DB 16",
    "COPY {a}b {a}b DB abc",
    "SELECT 3",
    "KEYS *",
    "RANDOMKEY",
    "SCAN 0",
    "FLUSHDB",
    "DBSIZE",
    "MULTI",
    "SELECT 2",
    "GET a",
    "EXEC",
    "GET a",
    "EVAL \"redis.call('SELECT', 4) redis.call('SET', KEYS[1], 'x') return 1\" 1 a",
    "GET a",
    "SELECT 4",
    "GET a",
    "RESET",
    "DBSIZE",
    "FLUSHALL",
    "SELECT 1",
    "DBSIZE",
];

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn replies_are_those_of_valkey() {
    let _permit = side_by_side();
    let [mut valkey] = found_by_commands(Node::valkey, &[("--cluster-databases", "16")], ["0 16383"]);
    let cluster = Cluster::start(1, &[("--cluster-replicas", "0")]);
    let mut client = cluster.client(0);
    for line in LINES {
        client.check(line, &valkey.text(line));
    }
}

#[test]
fn the_setting_of_valkey_adds_databases() {
    let _permit = side_by_side();
    let cluster = Cluster::start(1, &[("--cluster-replicas", "0"), ("--cluster-databases", "40")]);
    cluster.client(0).check("SELECT 39", "OK");
    cluster.client(0).check("SELECT 40", "ERR DB index is out of range");
}
