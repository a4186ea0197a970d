//! Sessions on a node of a cluster, and on one outside.

use larder_cluster::bus::{ProofPurpose, peer_proof};
use larder_cluster::id::ShardId;
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::{NodeFacts, TopologyChange};
use larder_engine::session::{ForwardedClients, Pending, SessionKind};
use larder_operations::slot_keys;
use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::testing::{TestClient, id};
use larder_wire::slot;
use std::time::Duration;

mod cluster_requests;
mod maintenance;
mod queries;

const DISABLED: &str = "-ERR This instance has cluster support disabled";

#[test]
fn a_standalone_node_has_cluster_support_disabled() {
    let mut client = TestClient::new();
    for line in ["ASKING", "READONLY", "READWRITE", "CLUSTER HELP", "CLUSTER SLOTS", "cluster nodes"] {
        client.check(line, DISABLED);
    }
    client.check("CLUSTER SETSLOT 1 NODE x", DISABLED);
    client.check("CLUSTER", "-ERR wrong number of arguments for 'cluster' command");
    client.check("CLUSTER KEYSLOT", "-ERR wrong number of arguments for 'cluster|keyslot' command");
    client.check("CLUSTER nonsense", "-ERR unknown subcommand 'nonsense'. Try CLUSTER HELP.");
}

fn one(slot: u16) -> SlotRanges {
    SlotRanges::checked(&[(slot, slot)]).unwrap()
}

/// The push messages of a connection, with line breaks as spaces.
fn inbox(client: &TestClient) -> String {
    let bytes = client.session.client.take_inbox().unwrap_or_default();
    String::from_utf8_lossy(&bytes).trim_end().replace("\r\n", " ")
}

/// Promotes the second node of the first shard.
fn demoted(client: &TestClient) {
    let view = client.node.cluster.view();
    let (epoch, memory) = (view.own_shard().unwrap().epoch, view.topology.node(id(2)).unwrap().data_epoch);
    let shard = ShardId(1);
    client.change(&[
        TopologyChange::SetInSync { shard, epoch, node: id(2), data_epoch: memory, is_in: true },
        TopologyChange::Promote { shard, epoch, node: id(2), forced: false },
    ]);
}

const CROSSSLOT: &str = "-CROSSSLOT Keys in request don't hash to the same slot";
const DOWN: &str = "-CLUSTERDOWN The cluster is down";

// Slots: b 3300, f 3168, j 3564, foo 12182, h 11694.

#[test]
fn a_primary_serves_its_slots_and_redirects_for_others() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    client.check("GET b", "$1 1");
    client.check("MSET {b}1 1 {b}2 2", "+OK");
    for line in ["GET foo", "SET foo 1", "WATCH foo", "OBJECT ENCODING foo", "XREAD STREAMS foo 0", "MGET foo {foo}2"] {
        client.check(line, "-MOVED 12182 10.0.0.3:7003");
    }
    for line in ["MGET b foo", "MSET b 1 f 2", "XREAD STREAMS b f 0 0", "SINTERSTORE b b f", "WATCH b f", "RENAME b f"]
    {
        client.check(line, CROSSSLOT);
    }
    for line in ["DBSIZE", "KEYS *", "SCAN 0", "RANDOMKEY", "PING", "CLUSTER KEYSLOT foo", "FLUSHALL", "PUBLISH foo x"]
    {
        assert!(!client.run(line).starts_with('-'), "{line}");
    }
    client.check("INFO errorstats", "$68 # Errorstats errorstat_CROSSSLOT:count=6 errorstat_MOVED:count=6");
    client.check("NOSUCH foo", "-ERR unknown command 'NOSUCH', with args beginning with: 'foo'");
    client.check("GET", "-ERR wrong number of arguments for 'get' command");
}

#[test]
fn a_topology_from_before_the_start_gives_a_node_no_role() {
    let mut client = TestClient::in_cluster();
    let known = client.node.cluster.view().topology.node(id(1)).unwrap().facts.clone();
    let facts = |incarnation| NodeFacts { incarnation, ..known.clone() };
    let join = |incarnation| TopologyChange::Join { node: id(1), number: None, facts: facts(incarnation) };
    let (before, now) = (join(1), join(client.node.cluster.incarnation()));
    client.change(&[before]);
    assert_eq!(client.node.cluster.view().own_shard(), None);
    for line in ["GET b", "READONLY", "GET b"] {
        // Clients wait a little for the new topology.
        client.session.pending = Pending::Slot(0);
        client.check(line, if line == "READONLY" { "+OK" } else { "-CLUSTERDOWN Hash slot not served" });
    }
    let epoch = client.node.cluster.view().topology.epoch() + 1;
    client.change(&[now, TopologyChange::Promote { shard: ShardId(1), epoch, node: id(1), forced: false }]);
    client.grant_lease();
    client.check("GET b", "$-1");
}

#[test]
fn a_node_announces_that_it_will_discard_its_data() {
    let client = TestClient::in_cluster();
    demoted(&client);
    let cluster = &client.node.cluster;
    let memory = || cluster.view().topology.node(id(1)).unwrap().data_epoch;
    assert_eq!(cluster.renouncement(&cluster.view()), None);
    cluster.set_renouncing(true);
    let change = TopologyChange::DiscardData { node: id(1), data_epoch: memory() };
    assert_eq!(cluster.renouncement(&cluster.view()), Some(change.clone()));
    let before = memory();
    client.change(&[change]);
    assert!(cluster.renouncement(&cluster.view()).is_none() && !cluster.view().is_promotable());
    assert!(memory() > before && cluster.replica_identity() == Some((id(1).to_string(), memory())));
}

#[test]
fn an_unassigned_slot_is_not_served() {
    let mut client = TestClient::in_empty_cluster();
    for line in ["GET b", "MGET b foo", "SSUBSCRIBE b"] {
        client.check(line, "-CLUSTERDOWN Hash slot not served");
    }
    client.check("PING", "+PONG");
}

#[test]
fn a_primary_without_a_lease_serves_only_readonly_clients() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    client.node.cluster.set_lease(client.node.cluster.view().own_shard().unwrap().epoch, Duration::ZERO);
    for line in ["GET b", "SET b 2", "WATCH b"] {
        client.check(line, DOWN);
    }
    client.check("GET foo", "-MOVED 12182 10.0.0.3:7003");
    client.check("MGET b foo", CROSSSLOT);
    client.check("SSUBSCRIBE b", "*3 $10 ssubscribe $1 b :1");
    client.check("SUNSUBSCRIBE b", "*3 $12 sunsubscribe $1 b :0");
    client.check("SPUBLISH b x", DOWN);
    client.check("PING", "+PONG");
    client.check("READONLY", "+OK");
    client.check("GET b", "$1 1");
    client.check("SET b 2", DOWN);
    client.check("READWRITE", "+OK");
    client.check("GET b", DOWN);
    // The lease of an earlier epoch does not count.
    client.node.cluster.set_lease(1, client.node.cluster.now() + Duration::from_secs(60));
    client.check("GET b", DOWN);
    client.grant_lease();
    client.check("GET b", "$1 1");
}

#[test]
fn clients_wait_for_a_lease_that_was_not_renewed_in_time() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    let epoch = client.node.cluster.view().own_shard().unwrap().epoch;
    client.node.cluster.set_renewing(true);
    client.node.cluster.set_lease(epoch, Duration::ZERO);
    for line in ["GET b", "EVAL \"return redis.call('get', 'b')\" 0"] {
        assert!(client.run(line).is_empty() && matches!(client.ended, BatchEnd::Wait { .. }), "{line}");
    }
    client.grant_lease();
    client.check("GET b", "$1 1");
}

#[test]
fn reads_may_be_allowed_without_a_lease() {
    let mut client = TestClient::in_cluster();
    client.call_all(&["SET b 1", "CONFIG SET cluster-allow-reads-when-down yes routing redirect"]);
    client.node.cluster.set_lease(client.node.cluster.view().own_shard().unwrap().epoch, Duration::ZERO);
    client.check("GET b", "$1 1");
    client.check("GET foo", "-MOVED 12182 10.0.0.3:7003");
    for line in ["SET b 2", "EVAL 'return 1' 1 b"] {
        client.check(line, DOWN);
    }
    client.check("CLIENT DURABILITY quorum", "+OK");
    client.check("GET b", DOWN);
}

#[test]
fn a_replica_serves_readonly_clients() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    demoted(&client);
    let moved = "-MOVED 3300 10.0.0.2:7002";
    client.check("GET b", moved);
    client.check("READONLY", "+OK");
    assert!(client.run("CLIENT INFO").contains(" flags=r "));
    client.check("GET b", "$1 1");
    client.check("WATCH b", "+OK");
    client.check("SET b 2", moved);
    client.check("SORT b STORE {b}2", moved);
    client.check("GET foo", "-MOVED 12182 10.0.0.3:7003");
    client.check("MULTI", "+OK");
    client.check("GET b", "+QUEUED");
    client.check("EXEC", "*1 $1 1");
    client.check("MULTI", "+OK");
    client.check("SET b 2", moved);
    client.check("EXEC", "-EXECABORT Transaction discarded because of previous errors.");
    client.check("RESET", "+RESET");
    client.check("GET b", moved);
    client.check("SPUBLISH b x", moved);
    client.check("SSUBSCRIBE b", "*3 $10 ssubscribe $1 b :1");
}

#[test]
fn the_owner_serves_a_migrating_slot() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    client.change(&[
        TopologyChange::BeginMove { slots: one(3300), to: ShardId(2) },
        TopologyChange::BeginMove { slots: one(12182), to: ShardId(1) },
    ]);
    client.check("GET b", "$1 1");
    client.check("SET {b}new 1", "+OK");
    client.check("MGET b {b}none", "*2 $1 1 $-1");
    client.check("ASKING", "+OK");
    client.check("GET foo", "-MOVED 12182 10.0.0.3:7003");
    let nodes = client.run("CLUSTER NODES");
    assert!(nodes.contains(&format!(" 0-8191 [3300->-{}] [12182-<-{}]\n", id(3), id(3))), "{nodes}");
    (client.session.kind, client.session.cluster.import_source) = (SessionKind::SlotImport, Some(id(3)));
    client.check("SET foo 1", "+OK");
    client.session.kind = SessionKind::Client;
    client.change(&[TopologyChange::CancelMove { slots: one(12182) }]);
    client.move_slot(3301, 2);
    client.check("GET b", "$1 1");
}

#[test]
fn the_primarys_stream_and_slot_imports_pass() {
    let mut client = TestClient::in_cluster();
    client.session.kind = SessionKind::Primary;
    client.check("SET foo 1", "+OK");
    client.session.kind = SessionKind::Client;
    client.check("SET foo 1", "-MOVED 12182 10.0.0.3:7003");
    (client.session.kind, client.session.cluster.import_source) = (SessionKind::SlotImport, Some(id(3)));
    let refusal = "-ERR the slot is not being imported, or this node is not the primary of its shard";
    client.check("SET foo 1", refusal);
    client.change(&[TopologyChange::BeginMove { slots: one(12182), to: ShardId(1) }]);
    client.check("SET foo 2", "+OK");
    client.check("MULTI", "+OK");
    client.check("SET foo 3", "+QUEUED");
    client.check("EXEC", "*1 +OK");
    client.check("SET b 2", refusal);
}

#[test]
fn a_slot_that_has_moved_away_and_back_has_no_mark() {
    let mut client = TestClient::in_cluster();
    client.check(&format!("CLUSTER SETSLOT 3300 MIGRATING {}", id(3)), "+OK");
    assert!(client.run("CLUSTER NODES").contains("[3300->-"));
    client.move_slot(3300, 2);
    client.move_slot(3300, 1);
    assert!(!client.run("CLUSTER NODES").contains("[3300"));
}

fn import_proof(client: &TestClient, source: larder_cluster::id::Id) -> String {
    let (me, incarnation) = (client.node.cluster.me().unwrap(), client.node.cluster.incarnation());
    let proof = peer_proof(ProofPurpose::Import, b"secret", source, me, incarnation);
    proof.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn an_earlier_attempt_to_move_a_slot_changes_nothing_any_more() {
    let refusal = "-ERR the slot is not being imported, or this node is not the primary of its shard";
    let node = TestClient::in_cluster();
    node.node.cluster.set_secret(b"secret");
    node.begin_move(12182, 1);
    let import_from = |source: u8| {
        let mut client = node.connect();
        client.check(&format!("CLUSTER IMPORT {} {}", id(source), import_proof(&node, id(source))), "+OK");
        client
    };
    let mut first = import_from(3);
    first.check("INCR foo", ":1");
    let mut second = import_from(3);
    assert!(first.session.client.is_killed());
    second.check("CLUSTER CLEARSLOTS 12182", "+OK");
    second.check("INCR foo", ":1");
    let mut of_successor = import_from(4);
    of_successor.check("CLUSTER CLEARSLOTS 12182", refusal);
    let epoch = node.node.cluster.view().topology.shard(ShardId(2)).unwrap().epoch;
    node.change(&[TopologyChange::Promote { shard: ShardId(2), epoch, node: id(4), forced: true }]);
    of_successor.check("CLUSTER CLEARSLOTS 12182", "+OK");
    of_successor.check("INCR foo", ":1");
    second.check("INCR foo", refusal);
    second.check("CLUSTER CLEARSLOTS 12182", refusal);
    of_successor.check("INCR foo", ":2");
}

#[test]
fn slot_imports_require_proof() {
    let mut client = TestClient::in_cluster();
    let refusal = "-ERR only nodes of the cluster can migrate slots; use 'larder cluster rebalance'";
    let observer = client.connect();
    let proof = |source| import_proof(&observer, source);
    let import = |source, proof: &str| format!("CLUSTER IMPORT {source} {proof}");
    client.check(&import(id(3), &proof(id(3))), refusal);
    client.node.cluster.set_secret(b"secret");
    for wrong in [&proof(id(2)), "", &"z".repeat(64)] {
        client.check(&import(id(3), &format!("\"{wrong}\"")), refusal);
    }
    client.check("CLUSTER CLEARSLOTS 12182", "-ERR CLUSTER CLEARSLOTS requires CLUSTER IMPORT on the same connection");
    client.check(&import(id(3), &proof(id(3))), "+OK");
    client.check(
        "CLUSTER CLEARSLOTS 12182",
        "-ERR the slot is not being imported, or this node is not the primary of its shard",
    );
    client.change(&[TopologyChange::BeginMove { slots: one(12182), to: ShardId(1) }]);
    client.check("RPUSH foo 1 2", ":2");
    client.check("CLUSTER CLEARSLOTS 12182", "+OK");
    client.check("LLEN foo", ":0");
}

#[test]
fn writes_to_a_slot_that_is_being_handed_over_wait() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    let slot = slot::of(b"b");
    client.node.cluster.freeze([slot].into_iter(), true);
    client.check("SET b 2", "");
    assert!(matches!(client.ended, BatchEnd::Wait { .. }), "{:?}", client.ended);
    client.check("GET b", "$1 1");
    client.check("SET j 1", "+OK");
    for line in ["FLUSHALL", "GET b"] {
        client.node.cluster.set_reads_held(line == "GET b");
        client.check(line, "");
        assert!(matches!(client.ended, BatchEnd::Wait { .. }), "{line}: {:?}", client.ended);
    }
    client.check("GET j", "$1 1");
    // Commands from other nodes may have keys in several slots.
    client.node.cluster.set_reads_held(false);
    client.session.kind = SessionKind::Forwarder(ForwardedClients::default());
    client.check("MGET j b", "*2 $1 1 $1 1");
    for line in ["MSET j 2 b 2", "DEL j b"] {
        client.check(line, "");
        assert!(matches!(client.ended, BatchEnd::Wait { .. }), "{line}: {:?}", client.ended);
    }
    client.node.cluster.freeze([slot].into_iter(), false);
    client.check("SET b 2", "+OK");
}

#[test]
fn clients_are_redirected_once_the_new_owner_is_ready() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    let slot = slot::of(b"b");
    client.begin_move(slot.number(), 2);
    client.node.cluster.freeze([slot].into_iter(), true);
    client.check("GET b", "$1 1");
    client.end_move(slot.number());
    for line in ["GET b", "SET b 2"] {
        client.check(line, "");
        assert!(matches!(client.ended, BatchEnd::Wait { .. }), "{:?}", client.ended);
    }
    // Slots that have always been elsewhere are redirected at once.
    client.check("GET foo", "-MOVED 12182 10.0.0.3:7003");
    client.node.cluster.freeze([slot].into_iter(), false);
    client.check("GET b", &format!("-MOVED {slot} 10.0.0.3:7003"));
}

#[test]
fn clients_of_a_new_primary_wait_for_its_first_lease() {
    let mut client = TestClient::in_cluster();
    client.check("SET b 1", "+OK");
    let epoch = |client: &TestClient| client.node.cluster.view().own_shard().unwrap().epoch;
    let before = epoch(&client);
    let renewal = TopologyChange::Promote {
        shard: ShardId(1),
        epoch: before,
        node: client.node.cluster.me().unwrap(),
        forced: false,
    };
    client.change(&[renewal]);
    client.check("GET b", "");
    assert!(matches!(client.ended, BatchEnd::Wait { .. }), "{:?}", client.ended);
    // A late lease of the previous epoch does not count.
    client.node.cluster.set_lease(before, Duration::ZERO);
    client.check("GET b", "");
    client.node.cluster.set_lease(epoch(&client), client.node.cluster.now() + Duration::from_secs(60));
    client.check("GET b", "$1 1");
}

#[test]
fn a_transaction_has_one_slot() {
    let mut client = TestClient::in_cluster();
    let aborted = "-EXECABORT Transaction discarded because of previous errors.";
    let run = |client: &mut TestClient, lines: &[(&str, &str)]| {
        lines.iter().for_each(|(line, reply)| client.check(line, reply))
    };
    run(&mut client, &[("MULTI", "+OK"), ("SET b 1", "+QUEUED"), ("GET {b}2", "+QUEUED"), ("EXEC", "*2 +OK $-1")]);
    run(&mut client, &[("MULTI", "+OK"), ("SET b 2", "+QUEUED"), ("SET f 2", "+QUEUED"), ("EXEC", CROSSSLOT)]);
    // The transaction has ended, and none of it has run.
    run(&mut client, &[("EXEC", "-ERR EXEC without MULTI"), ("GET b", "$1 1")]);
    let moved = "-MOVED 12182 10.0.0.3:7003";
    run(&mut client, &[("MULTI", "+OK"), ("SET b 2", "+QUEUED"), ("GET foo", moved), ("EXEC", aborted)]);
    run(&mut client, &[("MULTI", "+OK"), ("MGET b foo", CROSSSLOT), ("EXEC", aborted)]);
    run(&mut client, &[("MULTI", "+OK"), ("PING", "+QUEUED"), ("EXEC", "*1 +PONG")]);
    run(&mut client, &[("MULTI", "+OK"), ("EXEC", "*0")]);
    run(&mut client, &[("MULTI", "+OK"), ("SPUBLISH b x", "+QUEUED"), ("GET f", "+QUEUED"), ("EXEC", CROSSSLOT)]);
    run(&mut client, &[("MULTI", "+OK"), ("SET b 3", "+QUEUED"), ("SET b 4", "+QUEUED")]);
    client.move_slot(3300, 2);
    run(&mut client, &[("EXEC", "-MOVED 3300 10.0.0.3:7003"), ("EXEC", "-ERR EXEC without MULTI")]);
    // With a command on the whole keyspace, the same check runs under the barrier.
    run(&mut client, &[("MULTI", "+OK"), ("SET j 3", "+QUEUED"), ("DBSIZE", "+QUEUED"), ("EXEC", "*2 +OK :2")]);
}

#[test]
fn only_the_cluster_assigns_replicas() {
    let mut client = TestClient::in_cluster();
    for line in ["REPLICAOF 127.0.0.1 7009", "SLAVEOF no one"] {
        client.check(line, "-ERR REPLICAOF not allowed in cluster mode.");
    }
    for line in ["FAILOVER", "FAILOVER ABORT", "FAILOVER TO 127.0.0.1 7009 FORCE TIMEOUT 10"] {
        client.check(line, "-ERR FAILOVER not allowed in cluster mode.");
    }
    client.check("PSYNC id 1 FAILOVER", "-ERR FAILOVER not allowed in cluster mode.");
}

#[test]
fn a_cluster_has_all_databases() {
    let mut client = TestClient::in_cluster();
    for (line, expected) in [
        ("SET b 0", "+OK"),
        ("SELECT 1", "+OK"),
        ("SET b 1", "+OK"),
        ("SET {b}2 1", "+OK"),
        ("CLUSTER COUNTKEYSINSLOT 3300", ":2"),
        ("SELECT 0", "+OK"),
        ("CLUSTER COUNTKEYSINSLOT 3300", ":1"),
        ("CLUSTER GETKEYSINSLOT 3300 10", "*1 $1 b"),
        ("CLUSTER SLOT-STATS SLOTSRANGE 3300 3300", "*1 *2 :3300 *2 $9 key-count :3"),
        ("MOVE b 1", ":0"),
        ("MOVE b 2", ":1"),
        ("MOVE b 0", "-ERR source and destination objects are the same"),
        ("MOVE foo 1", "-MOVED 12182 10.0.0.3:7003"),
        ("SELECT 1", "+OK"),
        ("COPY {b}2 {b}3 DB 3", ":1"),
        ("COPY b b DB 2", ":0"),
        ("COPY b b DB 2 REPLACE", ":1"),
        ("COPY b f DB 2", CROSSSLOT),
        ("COPY b {b}2 DB 99", "-ERR DB index is out of range"),
        ("COPY b b DB 1", "-ERR source and destination objects are the same"),
        ("SELECT 2", "+OK"),
        ("GET b", "$1 1"),
        ("SELECT 16", "-ERR DB index is out of range"),
        ("SWAPDB 0 0", "-ERR SWAPDB is not allowed in cluster mode"),
        ("FLUSHDB", "+OK"),
        ("CLUSTER SLOT-STATS SLOTSRANGE 3300 3300", "*1 *2 :3300 *2 $9 key-count :3"),
    ] {
        client.check(line, expected);
    }
    // Keys that are left behind after a move are deleted in all databases.
    while slot_keys::delete_some_in_slot(&client.node, 3300) {}
    assert_eq!(client.node.store.totals().keys, [0; larder_store::DATABASES_USUAL]);
}

#[test]
fn sort_patterns_stay_in_the_slot() {
    let mut client = TestClient::in_cluster();
    client.run("RPUSH b 2 1");
    let denied = |option: &str| {
        format!(
            "-ERR {option} option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots."
        )
    };
    for by in ["x*", "*", "x{*}", "a{b*}", "foo*->{b}", "{}{b}*"] {
        client.check(&format!("SORT b BY {by}"), &denied("BY"));
        client.check(&format!("SORT_RO b GET {by}"), &denied("GET"));
    }
    for get in ["#x", "x", "{foo}*"] {
        client.check(&format!("SORT b GET {get}"), &denied("GET"));
    }
    client.check("SORT b BY nosort", "*2 $1 2 $1 1");
    client.check("SORT b BY {b}* GET #", "*2 $1 1 $1 2");
    client.check("SORT b BY a{b}*->f GET {b}x GET {b}*", "*4 $-1 $-1 $-1 $-1");
    client.check("SORT b BY x* STORE foo", CROSSSLOT);
    client.check("SORT b STORE {b}2", ":2");
    client.check("SORT b STORE f GET STORE", CROSSSLOT);
}

#[test]
fn only_shard_channels_have_slots() {
    let mut client = TestClient::in_cluster();
    let moved = "-MOVED 12182 10.0.0.3:7003";
    for line in ["SSUBSCRIBE foo", "SPUBLISH foo x"] {
        client.check(line, moved);
    }
    client.check("SSUBSCRIBE b foo", CROSSSLOT);
    client.check("SSUBSCRIBE b {b}2", "*3 $10 ssubscribe $1 b :1 *3 $10 ssubscribe $4 {b}2 :2");
    client.check("SUNSUBSCRIBE foo x", "*3 $12 sunsubscribe $3 foo :2 *3 $12 sunsubscribe $1 x :2");
    client.check("SUBSCRIBE foo", "*3 $9 subscribe $3 foo :1");
    client.check("SUNSUBSCRIBE b", "*3 $12 sunsubscribe $1 b :1");
}

#[test]
fn blocked_clients_are_redirected_with_the_slot() {
    let mut client = TestClient::in_cluster();
    let (mut of_moved, mut of_kept) = (client.connect(), client.connect());
    of_moved.check("BLPOP b 0", "");
    of_kept.check("BLPOP f 0", "");
    client.move_slot(3300, 2);
    of_moved.check("BLPOP b 0", "-MOVED 3300 10.0.0.3:7003");
    assert!(!of_moved.session.client.is_blocked());
    of_kept.check("BLPOP f 0", "");
    client.check("RPUSH f 1", ":1");
    of_kept.check("BLPOP f 0", "*2 $1 f $1 1");
    of_kept.check("BLPOP f 0", "");
    demoted(&client);
    of_kept.check("BLPOP f 0", "-MOVED 3168 10.0.0.2:7002");
    assert_eq!(client.node.key_watchers.key_counts().blocking, 0);
}

#[test]
fn a_replica_lets_blocking_reads_wait() {
    let mut client = TestClient::in_cluster();
    demoted(&client);
    client.check("READONLY", "+OK");
    client.check("XREAD BLOCK 0 STREAMS b 0", "");
    client.change(&[TopologyChange::BeginMove { slots: one(1), to: ShardId(2) }]);
    client.check("XREAD BLOCK 0 STREAMS b 0", "");
    client.change(&[TopologyChange::Forget { node: id(1), forced: true }]);
    client.check("XREAD BLOCK 0 STREAMS b 0", "-MOVED 3300 10.0.0.2:7002");
}

#[test]
fn a_slot_that_moves_away_breaks_watches_and_client_side_caches() {
    let mut client = TestClient::in_cluster();
    let (mut watching, mut tracking, mut broadcast) = (client.connect(), client.connect(), client.connect());
    client.check("SET b 1", "+OK");
    watching.check("WATCH b", "+OK");
    for reader in [&mut tracking, &mut broadcast] {
        reader.run("HELLO 3");
    }
    tracking.check("CLIENT TRACKING ON", "+OK");
    tracking.check("GET b", "$1 1");
    tracking.check("GET f", "_");
    broadcast.check("CLIENT TRACKING ON BCAST", "+OK");
    client.move_slot(3301, 2);
    assert_eq!((inbox(&tracking), inbox(&broadcast)), (String::new(), String::new()));
    client.move_slot(3300, 2);
    for reader in [&tracking, &broadcast] {
        assert_eq!(inbox(reader), ">2 $10 invalidate *1 $1 b");
    }
    assert_eq!(client.node.key_watchers.tracked_keys(), 1);
    for (line, reply) in [("MULTI", "+OK"), ("GET f", "+QUEUED"), ("EXEC", "*-1")] {
        watching.check(line, reply);
    }
}

#[test]
fn a_slot_that_moves_away_ends_subscriptions_to_its_channels() {
    let mut client = TestClient::in_cluster();
    let mut listening = client.connect();
    listening.run("HELLO 3");
    listening.run("SSUBSCRIBE b {b}2");
    listening.run("SSUBSCRIBE f");
    client.move_slot(3300, 2);
    let mut messages: Vec<String> = inbox(&listening).split('>').skip(1).map(|one| one.trim().to_owned()).collect();
    messages.sort_by_key(|one| one.contains("{b}2"));
    let counts: Vec<bool> = [":1", ":2"].iter().map(|count| messages.iter().any(|one| one.ends_with(count))).collect();
    assert!(messages[0].starts_with("3 $12 sunsubscribe $1 b :") && counts == [true, true], "{messages:?}");
    assert!(listening.run("CLIENT INFO").contains(" ssub=1 "));
    client.check("PUBSUB SHARDCHANNELS", "*1 $1 f");
    client.check("SPUBLISH f x", ":1");
    listening.check("SUNSUBSCRIBE f", ">3 $8 smessage $1 f $1 x >3 $12 sunsubscribe $1 f :0");
    assert_eq!(client.node.pubsub.clients(), 0);
    // A client without other subscriptions is no longer a subscriber.
    let mut old = client.connect();
    old.run("SSUBSCRIBE j");
    client.move_slot(3564, 2);
    assert_eq!(inbox(&old), "*3 $12 sunsubscribe $1 j :0");
    old.check("GET f", "$-1");
    assert_eq!(client.node.pubsub.clients(), 0);
}
