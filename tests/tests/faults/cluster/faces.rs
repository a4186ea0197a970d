//! The two faces of a cluster: `port` is Redis Cluster, and `forward-port` is one Redis server.
//!
//! `node/differential` compares both with Redis, command by command.

use crate::cluster::side_by_side;
use larder_tests::cluster::Cluster;
use larder_tests::{TestClient, free_address, render, wait_until};
use std::net::SocketAddr;

/// The digest of `return 1`.
const DIGEST: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

/// A cluster whose nodes all have a `forward-port`.
pub struct Faces {
    pub cluster: Cluster,
    pub forward_addresses: Vec<SocketAddr>,
}

impl Faces {
    pub fn start(nodes: usize, flags: &[(&str, &str)]) -> Faces {
        let mut faces = Faces { cluster: Cluster::prepare(nodes, flags), forward_addresses: Vec::new() };
        for node in 0..nodes {
            faces.give_port(node);
        }
        faces.cluster.run_until_settled();
        faces
    }

    /// Starts a node that joins.
    pub fn join(&mut self) -> usize {
        let node = self.cluster.add();
        self.give_port(node);
        self.cluster.run(node);
        node
    }

    fn give_port(&mut self, node: usize) {
        self.forward_addresses.push(free_address());
        self.cluster.set(node, "--forward-port", &self.forward_addresses[node].port().to_string());
    }

    /// A client of a node's `forward-port`.
    pub fn plain(&self, node: usize) -> TestClient {
        self.cluster.client_at(node, self.forward_addresses[node])
    }

    /// A key that a primary has.
    pub fn key_of(&self, primary: usize, name: &str) -> String {
        let mut keys = (0..1000).map(|number| format!("{name}{number}"));
        keys.find(|key| self.cluster.primary_of(key) == primary).expect("the node has slots")
    }

    /// The primary and the replica of each of two shards.
    pub fn two_shards(&self) -> [(usize, usize); 2] {
        // The keys are in the slots 3300 and 15495.
        ["b", "a"]
            .map(|key| self.cluster.primary_of(key))
            .map(|primary| (primary, self.cluster.replicas_of(primary)[0]))
    }

    /// Lets a replica take over, and waits until all nodes know.
    pub fn fail_over_to(&self, replica: usize) {
        self.cluster.client(replica).check("CLUSTER FAILOVER", "OK");
        self.cluster.wait_until("the replica is a primary", |cluster| !cluster.replicas_of(replica).is_empty());
        self.cluster.wait_until_healthy();
    }
}

/// A number in `INFO` or `CLUSTER INFO`.
pub fn figure(client: &mut TestClient, command: &str, field: &str) -> i64 {
    let text = String::from_utf8_lossy(client.call(command).as_bytes().unwrap_or_default()).into_owned();
    let value = text.lines().find_map(|line| line.strip_prefix(field)?.strip_prefix(':')?.parse().ok());
    value.unwrap_or_else(|| panic!("no {field} in {text}"))
}

#[test]
fn every_forward_port_is_a_standalone_primary_and_every_port_a_cluster_node() {
    let _permit = side_by_side();
    let faces = Faces::start(4, &[("--cluster-replicas", "1")]);
    let [(primary, replica), _] = faces.two_shards();
    for node in [primary, replica] {
        let mut plain = faces.plain(node);
        let info = plain.text("INFO");
        for field in ["redis_mode:standalone", "role:master", "cluster_enabled:0", "connected_slaves:0"] {
            assert!(info.contains(field), "{field}: {info}");
        }
        assert!(!info.contains("master_host") && !info.contains("slave0:"), "{info}");
        plain.check("CONFIG GET cluster-enabled", r#"["cluster-enabled", "no"]"#);
        plain.check("CONFIG GET replicaof", r#"["replicaof", ""]"#);
        plain.check_matches("ROLE", r#"["master", #, []]"#);
        plain.check_matches("HELLO 3", r#"*"mode": "standalone", "role": "master"*"#);
        plain.check_matches("CLUSTER INFO", "*cluster_state:ok*");
        plain.check("MULTI", "OK");
        plain.check_all(&["EXISTS a", "ROLE", "INFO cluster"], "QUEUED");
        plain.check_matches("EXEC", r#"[0, ["master", #, []], *cluster_enabled:0*]"#);
        // A replica would refuse a script that may write.
        plain.check("EVAL \"#!lua\\nreturn 1\" 0", "1");

        let mut client = faces.cluster.client(node);
        client.check_matches("INFO", "*redis_mode:cluster*cluster_enabled:1*");
        client.check("CONFIG GET cluster-enabled", r#"["cluster-enabled", "yes"]"#);
        client.check_matches("GET a", "MOVED 15495 *");
        client.check_matches("EVAL \"return redis.call('spublish', 'a', 'text')\" 0", "ERR * non local key *");
        client.check_matches("CLUSTER LINKS", r#"*"create-time", 1#, *"#);
        for (command, field) in [
            ("CLUSTER INFO", "cluster_stats_messages_sent"),
            ("CLUSTER INFO", "cluster_stats_messages_received"),
            ("INFO", "cluster_connections"),
            ("INFO", "eventloop_cycles"),
            ("INFO", "eventloop_duration_sum"),
        ] {
            assert!(figure(&mut client, command, field) > 0, "{field}");
        }
    }
    faces.cluster.client(replica).check_matches("ROLE", r#"["slave", *"#);

    let (mut plain, mut other) = (faces.plain(primary), faces.plain(replica));
    plain.check("MSET a 1 b 2", "OK");
    for key in ["a", "b"] {
        wait_until("RANDOMKEY reaches each shard", || plain.text("RANDOMKEY") == key);
    }
    // With ids from 1, the other node would have a client with this id.
    assert!(plain.int("CLIENT ID").abs_diff(other.int("CLIENT ID")) > 100);
}

#[test]
fn what_cannot_span_shards_is_an_error() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0")]);
    let mut plain = faces.plain(0);
    plain.check_all(&["SADD a x", "SADD b x"], "1");
    for command in ["SUNIONSTORE a b", "SMOVE a b x", "EVAL \"return 1\" 2 a b", "MSETNX a 1 b 2"] {
        plain.check_matches(command, "CROSSSLOT *");
    }
    plain.check_matches("EVAL \"return redis.call('scard', 'b')\" 1 a", "ERR *");
    plain.check_matches("EVAL \"return redis.call('keys', '*')\" 0", "ERR *");
    plain.check_matches("SWAPDB 0 1", "ERR SWAPDB *");
    plain.check("MULTI", "OK");
    plain.check_all(&["DEL a", "DEL b"], "QUEUED");
    plain.check_matches("EXEC", "CROSSSLOT *");
    plain.check("EXISTS a b", "2");
}

#[test]
fn a_script_that_is_loaded_on_any_node_survives_a_failover() {
    let _permit = side_by_side();
    let faces = Faces::start(4, &[("--cluster-replicas", "1")]);
    let [(_, replica), (_, other_replica)] = faces.two_shards();
    let mut reader = faces.cluster.client(replica);
    reader.check("READONLY", "OK");
    reader.check("SCRIPT LOAD \"return 1\"", DIGEST);
    reader.check(&format!("EVALSHA_RO {DIGEST} 1 b"), "1");
    faces.fail_over_to(other_replica);
    faces.plain(replica).check(&format!("EVALSHA {DIGEST} 1 a"), "1");
}

#[test]
fn wait_counts_only_the_shards_with_unconfirmed_writes() {
    let _permit = side_by_side();
    let mut faces = Faces::start(6, &[("--cluster-replicas", "1"), ("--routing", "forward")]);
    let [own, far, bare] = ["b", "c", "a"].map(|key| faces.cluster.primary_of(key));
    assert!(own != far && far != bare && bare != own);
    let mut clients = [faces.cluster.client(own), faces.plain(own)];
    for client in &mut clients {
        client.check_all(&["SET a 1", "SET c 1"], "OK");
        client.check("WAIT 1 0", "1");
    }
    let replica = faces.cluster.replicas_of(bare)[0];
    faces.cluster.stop(replica);
    for client in &mut clients {
        client.check_all(&["SET b 2", "SET c 2"], "OK");
        client.check("WAIT 1 0", "1");
        client.check("SET a 2", "OK");
        client.check("WAIT 1 100", "0");
        client.check("MULTI", "OK");
        client.check_matches("WAIT 1 0", "ERR * send it outside of MULTI");
    }
}

#[test]
fn a_replica_with_readers_has_the_write_that_was_just_answered() {
    let _permit = side_by_side();
    let mut faces = Faces::start(3, &[("--cluster-replicas", "2")]);
    let primary = faces.cluster.primary_of("k");
    let replica = faces.cluster.replicas_of(primary)[0];
    let (mut writer, mut reader) = (faces.cluster.client(primary), faces.cluster.client(replica));
    reader.check("READONLY", "OK");
    // The primary learns of the readers with an acknowledgement. Without that, most reads are old.
    wait_until("500 reads in a row are new", || {
        (0..500).all(|_| {
            let count = writer.int("INCR k");
            render(&reader.call("GET k")) == format!("\"{count}\"")
        })
    });
    // A replica that hangs holds back no reply, even once its socket is full.
    faces.cluster.pause(replica);
    let value = "x".repeat(1 << 20);
    for _ in 0..16 {
        assert_eq!(render(&writer.call_words(&["SET", "k", &value])), "OK");
    }
    faces.cluster.resume(replica);
}

#[test]
fn one_shard_warns_of_commands_that_a_second_would_refuse() {
    let _permit = side_by_side();
    let mut faces = Faces::start(1, &[("--cluster-replicas", "0")]);
    let mut plain = faces.plain(0);
    plain.check("MSET a 1 b 2", "OK");
    plain.check("RENAME a c", "OK");
    plain.check("EVAL \"return 1\" 2 {a}1 {a}2", "1");
    assert_eq!(figure(&mut plain, "INFO", "larder_cross_slot_commands"), 0);
    plain.check("EVAL \"return 1\" 2 a b", "1");
    assert_eq!(figure(&mut plain, "INFO", "larder_cross_slot_commands"), 1);
    plain.check_matches("CACHE.ADVISE", "*cross-slot refuse*");

    plain.check("CONFIG SET cross-slot refuse", "OK");
    plain.check_matches("EVAL \"return 1\" 2 a b", "CROSSSLOT *");
    plain.check_matches("SUNIONSTORE x y", "CROSSSLOT *");
    plain.check_matches("EVAL \"return redis.call('get', 'b')\" 1 a", "CROSSSLOT *");
    plain.check("MULTI", "OK");
    plain.check("DEL b", "QUEUED");
    plain.check("DEL c", "QUEUED");
    plain.check_matches("EXEC", "CROSSSLOT *");
    plain.check("EXISTS b c", "2");
    plain.check("RENAME c a", "OK");
    plain.check("MGET a b", r#"["1", "2"]"#);

    faces.join();
    faces.cluster.wait_for_log(0, "the cluster gets a second shard");
}

#[test]
fn by_default_a_flush_removes_every_key_that_its_connection_could_write() {
    let _permit = side_by_side();
    let faces = Faces::start(3, &[("--cluster-replicas", "0")]);
    for (mut client, is_one_server) in [(faces.cluster.client(0), false), (faces.plain(0), true)] {
        let mut written = Vec::new();
        for key in (0..90).map(|number| format!("key{number}")) {
            let reply = client.text(&format!("SET {key} value"));
            if reply == "OK" {
                written.push(key);
            } else {
                assert!(reply.starts_with("MOVED "), "{reply}");
            }
        }
        assert!(!written.is_empty());
        assert_eq!(written.len() == 90, is_one_server);
        client.check("DBSIZE", &written.len().to_string());
        assert_eq!(client.call("KEYS *").as_slice().map(<[_]>::len), Some(written.len()));
        client.check("FLUSHDB", "OK");
        faces.plain(1).check("DBSIZE", "0");
    }
}

#[test]
fn clients_that_block_on_other_shards_do_not_delay_a_stop() {
    let _permit = side_by_side();
    let mut faces = Faces::start(3, &[("--cluster-replicas", "0"), ("--shutdown-timeout", "3600")]);
    let keys = [1, 2].map(|node| faces.key_of(node, "queue"));
    let mut clients = [faces.plain(0), faces.plain(0)];
    clients[0].send(&format!("BLPOP {} 0", keys[0]));
    clients[1].send(&format!("XREAD BLOCK 0 STREAMS {} {} $ $", keys[0], keys[1]));
    wait_until("both wait", || figure(&mut faces.cluster.client(1), "INFO", "blocked_clients") == 2);
    faces.cluster.stop(0);
    for client in &mut clients {
        client.expect_closed();
    }
}
