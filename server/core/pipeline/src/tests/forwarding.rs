//! Clients without cluster support on the first node of a cluster: which requests it sends to other nodes, and what it
//! replies.

mod blocking;
mod databases;
mod delivery;
mod ended_shards;
mod fan_out;
mod hot_reads;
mod leases;
mod messages;

use crate::dispatch::BatchEnd;
use crate::testing::{TestClient, id};
use larder_cluster::id::ShardId;
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::TopologyChange;
use larder_config::Routing;
use larder_engine::context::Wait;
use larder_engine::forwarding::ForwardOutcome;
use larder_engine::peer_reply::{OutgoingRequest, PeerResult, ResultInterest};
use larder_engine::session::{AfterInterruption, ForwardedClients, Pending, SessionKind};
use larder_request::error_reply::RETURNED;
use larder_wire::slot;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(5);
const CROSSSLOT: &str = "-CROSSSLOT Keys in request don't hash to the same slot, and other nodes may have some of them. \
                         To keep an application's keys together, set a key prefix with a hash tag in its client's \
                         options, such as {app}:";

// Slots of the first shard: b 3300, f 3168, j 3564. Slots of the second, with node 3 as its primary: foo 12182, h
// 11694.

fn client() -> TestClient {
    client_with(Routing::Forward)
}

fn client_with(routing: Routing) -> TestClient {
    let client = TestClient::in_cluster();
    client.node.cluster.set_routing(routing, TIMEOUT);
    client
}

/// The requests to send.
fn outgoing(client: &mut TestClient) -> Vec<OutgoingRequest> {
    client.session.forwarding.as_mut().map(|forwarding| forwarding.take_outgoing()).unwrap_or_default()
}

fn shown(outgoing: &[OutgoingRequest]) -> Vec<(u8, String)> {
    let text = |request: &[u8]| {
        let text = String::from_utf8_lossy(request).replace("\r\n", " ");
        text.split(' ').filter(|word| !word.starts_with(['*', '$'])).collect::<Vec<_>>().join(" ").trim_end().to_owned()
    };
    outgoing.iter().map(|one| (one.to.bytes()[0], text(&one.request))).collect()
}

/// Stores a reply, written with spaces as line ends.
fn answer(one: &OutgoingRequest, text: &str) {
    let result = PeerResult::Reply((text.replace(' ', "\r\n") + "\r\n").into_bytes());
    one.reply_handle.as_ref().expect("the request expects a reply").complete(result);
}

/// Replies that the client gets the lease.
fn grant(one: &OutgoingRequest) {
    one.reply_handle.as_ref().expect("it has one").complete(PeerResult::Reply(b"-GRANTED 7\r\n".to_vec()));
}

fn refuse(one: &OutgoingRequest, text: &str) {
    one.reply_handle
        .as_ref()
        .expect("the request expects a reply")
        .complete(PeerResult::NotRun((text.to_owned() + "\r\n").into_bytes()));
}

/// The result of the oldest command, if it is complete.
fn done(client: &mut TestClient, now_ms: u64) -> Option<String> {
    let (view, owner) = (client.node.cluster.view(), client.session.client.clone());
    let forwarding = client.session.forwarding.as_mut()?;
    forwarding.poll(&view, &owner, now_ms);
    Some(match forwarding.take_finished(&view, &owner, &Default::default(), 0, |_, _| ())?.1 {
        ForwardOutcome::Reply(reply) => String::from_utf8(reply).unwrap().trim_end().replace("\r\n", " "),
        ForwardOutcome::Lost => "lost".to_owned(),
        ForwardOutcome::Withdrawn => "withdrawn".to_owned(),
    })
}

/// Runs a command that must be forwarded, checks the requests for other nodes and returns them.
#[track_caller]
fn check_forwarded(client: &mut TestClient, line: &str, expected: &[(u8, &str)]) -> Vec<OutgoingRequest> {
    client.check(line, "");
    let sent = outgoing(client);
    let expected: Vec<(u8, String)> = expected.iter().map(|(to, text)| (*to, (*text).to_owned())).collect();
    assert_eq!(shown(&sent), expected, "{line}");
    sent
}

fn waits(client: &TestClient) -> bool {
    matches!(client.ended, BatchEnd::Wait { wait: Wait::Until(u64::MAX), .. })
}

#[test]
fn commands_go_to_the_node_that_has_the_keys() {
    let mut client = client();
    client.check("SET b 1", "+OK");
    let sent = check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")]);
    assert_eq!(done(&mut client, 0), None);
    answer(&sent[0], "+OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    let sent = check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
    client.check("GET b", "$1 1");
    answer(&sent[0], "$1 1");
    assert_eq!(done(&mut client, 0).as_deref(), Some("$1 1"));
    assert_eq!(client.node.stats.forwarded(), 2);
    // Invalid calls are not forwarded.
    client.check("GET", "-ERR wrong number of arguments for 'get' command");
    client.check("SINTERSTORE b foo", CROSSSLOT);
    client.check("SMOVE foo b x", CROSSSLOT);
}

#[test]
fn a_pipeline_mixes_local_and_forwarded_commands() {
    let mut client = client();
    let replies = client.call_all(&["SET foo 1", "SET b 2", "GET h", "GET b", "PING"]);
    assert_eq!(replies, b"+OK\r\n$1\r\n2\r\n");
    assert!(waits(&client), "a command without keys waits for the forwarded ones");
    assert_eq!(shown(&outgoing(&mut client)), [(3, "SET foo 1".to_owned()), (3, "GET h".to_owned())]);
}

#[test]
fn each_node_gets_its_own_keys() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "MGET foo b h j", &[(1, "MGET b j"), (3, "MGET foo h")]);
    answer(&sent[1], "*2 $1 F $-1");
    assert_eq!(done(&mut client, 0), None);
    answer(&sent[0], "*2 $1 B $1 J");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*4 $1 F $1 B $-1 $1 J"));
    let sent = check_forwarded(&mut client, "DEL foo b", &[(1, "DEL b"), (3, "DEL foo")]);
    sent.iter().for_each(|one| answer(one, ":1"));
    assert_eq!(done(&mut client, 0).as_deref(), Some(":2"));
    let sent = check_forwarded(&mut client, "MSET b 1 foo 2 j 3", &[(1, "MSET b 1 j 3"), (3, "MSET foo 2")]);
    answer(&sent[0], "+OK");
    answer(&sent[1], "-OOM command not allowed");
    assert_eq!(done(&mut client, 0).as_deref(), Some("-OOM command not allowed"));
    // A part of the command runs on this node, but through a connection.
    let sent = check_forwarded(&mut client, "MSET b 1 foo 2", &[(1, "MSET b 1"), (3, "MSET foo 2")]);
    for line in ["GET b", "MGET b j"] {
        client.check(line, "");
        assert!(waits(&client), "{line}");
    }
    sent.iter().for_each(|one| answer(one, "+OK"));
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    // If all keys are on this node, the command runs here, even with different slots.
    client.check("MSET b 1 j 2", "+OK");
    client.check("MGET j b f", "*3 $1 2 $1 1 $-1");
    client.check("MSET b 1 foo", "-ERR wrong number of arguments for 'mset' command");
    client.check("MSETNX b 1 foo 2", CROSSSLOT);
}

#[test]
fn commands_about_all_keys_go_to_all_shards() {
    let mut client = client_with(Routing::Forward);
    let sent = check_forwarded(&mut client, "DBSIZE", &[(1, "DBSIZE"), (3, "DBSIZE")]);
    answer(&sent[0], ":40");
    answer(&sent[1], ":2");
    assert_eq!(done(&mut client, 0).as_deref(), Some(":42"));
    let sent = check_forwarded(&mut client, "SCAN 0 COUNT 5", &[(1, "SCAN 0 COUNT 5")]);
    answer(&sent[0], "*2 $1 0 *1 $1 b");
    let cursor = 1;
    assert_eq!(done(&mut client, 0), Some(format!("*2 $1 {cursor} *1 $1 b")));
    let sent = check_forwarded(&mut client, &format!("SCAN {cursor}"), &[(3, "SCAN 0")]);
    answer(&sent[0], "*2 $1 0 *0");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $1 0 *0"));
    client.check("SCAN x", "-ERR invalid cursor");
    let sent = check_forwarded(&mut client, "WAIT 1 0", &[(1, "WAIT 1 0"), (3, "WAIT 1 0")]);
    assert!(sent[0].dedicated.is_some() && sent[0].dedicated != sent[1].dedicated, "each has a dedicated connection");
    answer(&sent[0], ":2");
    answer(&sent[1], ":1");
    assert_eq!(done(&mut client, 0).as_deref(), Some(":1"));
}

#[test]
fn keys_lists_a_key_once_while_two_shards_have_it() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "KEYS f*o", &[(1, "KEYS f*o"), (3, "KEYS f*o")]);
    answer(&sent[0], "*1 $3 foo");
    answer(&sent[1], "*2 $3 fro $3 foo");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $3 foo $3 fro"));
}

#[test]
fn a_client_that_is_redirected_has_all_its_keys_on_the_connected_node() {
    let mut client = client_with(Routing::Redirect);
    client.check("SET foo 1", "-MOVED 12182 10.0.0.3:7003");
    client.check("MSET b 1 {b}2 2", "+OK");
    client.check("DBSIZE", ":2");
    client.check("KEYS {*", "*1 $4 {b}2");
    assert!(client.run("SCAN 0").contains("\r\n*2\r\n"));
    assert!(client.run("RANDOMKEY").contains('b'));
    client.check("WAIT 0 0", ":0");
    client.check("FLUSHDB", "+OK");
    client.check("DBSIZE", ":0");
    client.check("SET b 1", "+OK");
    client.check("FLUSHALL", "+OK");
    client.check("RANDOMKEY", "$-1");
    assert!(outgoing(&mut client).is_empty());
}

#[test]
fn commands_on_the_forward_port_apply_to_the_whole_cluster() {
    for line in ["PING", "CLUSTER SLOTS", "READONLY", "CLIENT TRACKING ON"] {
        let mut client = client();
        client.node.cluster.set_forward_ports(client.session.client.local.port(), 0);
        client.node.cluster.set_routing(Routing::Redirect, TIMEOUT);
        client.set_protocol(3);
        client.run(line);
        for line in ["FLUSHALL", "FLUSHDB ASYNC", "DBSIZE", "KEYS b", "RANDOMKEY"] {
            let sent = check_forwarded(&mut client, line, &[(1, line), (3, line)]);
            sent.iter().for_each(|one| answer(one, "-ERR no"));
            assert_eq!(done(&mut client, 0).as_deref(), Some("-ERR no"));
        }
    }
}

#[test]
fn commands_on_all_keys_run_on_this_node_while_no_slot_has_an_owner() {
    for routing in [Routing::Redirect, Routing::Forward] {
        let mut client = client_with(routing);
        client.check("SET b 1", "+OK");
        client.change(&[TopologyChange::ReleaseSlots { slots: SlotRanges::all() }]);
        client.check("DBSIZE", ":1");
        client.check("FLUSHALL", "+OK");
        client.check("DBSIZE", ":0");
        assert!(outgoing(&mut client).is_empty(), "{routing:?}");
    }
}

#[test]
fn a_transaction_cannot_span_the_cluster() {
    let mut client = client_with(Routing::Forward);
    client.check("MULTI", "+OK");
    client.check("WAIT 0 0", "+QUEUED");
    client.check("SCRIPT LOAD \"return 1\"", "+QUEUED");
    for name in ["FLUSHALL", "DBSIZE", "SCAN 0"] {
        let error = client.run(name);
        assert!(error.contains("applies to all nodes of the cluster here"), "{error}");
    }
    client.check("CACHE.INVALIDATE t", "-ERR Command not allowed inside a transaction");
    client.check("EXEC", "-EXECABORT Transaction discarded because of previous errors.");
    assert!(outgoing(&mut client).is_empty());
    let mut client = client_with(Routing::Redirect);
    client.check("MULTI", "+OK");
    client.check("DBSIZE", "+QUEUED");
    client.check("EXEC", "*1 :0");
}

#[test]
fn wait_covers_writes_on_all_nodes() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
    answer(&sent[0], "$-1");
    done(&mut client, 0);
    // Without a write of the connection, all shards are asked.
    for request in check_forwarded(&mut client, "WAIT 0 0", &[(1, "WAIT 0 0"), (3, "WAIT 0 0")]) {
        answer(&request, ":0");
    }
    assert_eq!(done(&mut client, 0).as_deref(), Some(":0"));
    let mut client = self::client();
    let sent = check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")]);
    answer(&sent[0], "+OK");
    done(&mut client, 0);
    // This node keeps no offsets yet, so it cannot tell whether the client has written here.
    let sent = check_forwarded(&mut client, "WAIT 1 0", &[(3, "WAIT 1 0"), (1, "WAIT 1 0")]);
    answer(&sent[0], ":1");
    answer(&sent[1], ":0");
    assert_eq!(done(&mut client, 0).as_deref(), Some(":0"));
}

#[test]
fn refused_commands_are_sent_again_before_new_ones() {
    let mut client = client();
    let first = check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")]);
    let second = check_forwarded(&mut client, "APPEND foo 2", &[(3, "APPEND foo 2")]);
    client.move_slot(12182, 1);
    // The key now belongs to this node, but the earlier commands must run first.
    client.check("GET foo", "");
    assert!(waits(&client));
    refuse(&first[0], "-MOVED 12182 10.0.0.1:7001");
    assert_eq!(done(&mut client, 0), None);
    assert!(shown(&outgoing(&mut client)).is_empty(), "one command is still pending");
    refuse(&second[0], "-MOVED 12182 10.0.0.1:7001");
    assert_eq!(done(&mut client, 0), None);
    let again = outgoing(&mut client);
    assert_eq!(shown(&again), [(1, "SET foo 1".to_owned()), (1, "APPEND foo 2".to_owned())]);
    client.check("GET foo", "");
    assert!(waits(&client), "the resent commands come through a connection, and this one would run before them");
    answer(&again[0], "+OK");
    answer(&again[1], ":2");
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    assert_eq!(done(&mut client, 0).as_deref(), Some(":2"));
    client.check("GET foo", "$-1");
}

#[test]
fn keys_are_split_again_after_a_topology_change() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "MGET foo b h", &[(1, "MGET b"), (3, "MGET foo h")]);
    client.move_slot(12182, 1);
    answer(&sent[0], "*1 $1 B");
    refuse(&sent[1], "-MOVED 12182 10.0.0.1:7001");
    assert_eq!(done(&mut client, 0), None);
    let again = outgoing(&mut client);
    assert_eq!(shown(&again), [(1, "MGET foo".to_owned()), (3, "MGET h".to_owned())]);
    answer(&again[0], "*1 $1 F");
    answer(&again[1], "*1 $1 H");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*3 $1 F $1 B $1 H"));
}

#[test]
fn an_unreachable_node_is_retried_until_the_timeout() {
    let mut client = client().stopped();
    let sent = check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")]);
    let begin = client.node.clock.steady_ms();
    refuse(&sent[0], "-CLUSTERDOWN it is down");
    assert_eq!(done(&mut client, begin), None);
    let again = outgoing(&mut client);
    assert_eq!(shown(&again).len(), 1);
    refuse(&again[0], "-CLUSTERDOWN it is down");
    assert_eq!(done(&mut client, begin + 1), None);
    assert!(outgoing(&mut client).is_empty(), "the retry waits");
    assert_eq!(done(&mut client, begin + 6000).as_deref(), Some("-CLUSTERDOWN it is down"));
}

#[test]
fn a_node_without_its_lease_forwards_to_itself() {
    let mut client = client().stopped();
    let epoch = client.node.cluster.view().own_shard().unwrap().epoch;
    client.node.cluster.set_lease(epoch, Duration::ZERO);
    let sent = check_forwarded(&mut client, "SET b 1", &[(1, "SET b 1")]);
    refuse(&sent[0], "-CLUSTERDOWN The cluster is down");
    let now_ms = client.node.clock.steady_ms();
    assert_eq!(done(&mut client, now_ms), None);
    let again = outgoing(&mut client);
    assert_eq!(shown(&again), [(1, "SET b 1".to_owned())]);
    answer(&again[0], "+OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    client.check("MULTI", "+OK");
    client.check("SET b 2", "+QUEUED");
    let sent = check_forwarded(&mut client, "EXEC", &[(1, "MULTI SET b 2 EXEC")]);
    answer(&sent[0], "*1 +OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*1 +OK"));
    client.grant_lease();
    client.check("SET b 3", "+OK");
}

#[test]
fn after_a_restart_commands_wait_for_the_topology() {
    // After a restart, the topology still has the node's previous incarnation.
    let restarted = |routing| {
        let client = client_with(routing);
        client.register(1, 1);
        client
    };
    let waits = |client: &TestClient| matches!(client.ended, BatchEnd::Wait { wait: Wait::RetryAt(_), .. });
    for line in ["GET b", "MGET b foo", "WATCH b", "EXEC"] {
        let mut client = restarted(Routing::Forward);
        if line == "EXEC" {
            client.check("MULTI", "+OK");
            client.check("GET b", "+QUEUED");
        }
        client.check(line, "");
        assert!(waits(&client), "{line}");
        client.register(1, client.node.cluster.incarnation());
        client.grant_lease();
        client.run(line);
        assert!(!waits(&client), "{line}");
    }
    const UNSERVED: &str = "-CLUSTERDOWN Hash slot not served";
    let mut client = restarted(Routing::Forward);
    client.node.cluster.set_routing(Routing::Forward, Duration::ZERO);
    client.check("GET b", UNSERVED);
    // Other nodes redirect cluster clients back to this one, so they wait as well, but not for long.
    let mut client = restarted(Routing::Redirect);
    client.check("GET b", "");
    assert!(waits(&client));
    client.session.pending = Pending::Slot(0);
    client.check("GET b", UNSERVED);
    assert!(client.run("CLUSTER INFO").contains("cluster_state:fail"));
}

#[test]
fn a_write_that_may_have_run_is_not_repeated() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
    sent[0].reply_handle.as_ref().unwrap().complete(PeerResult::Unknown);
    assert_eq!(done(&mut client, 0), None);
    let again = outgoing(&mut client);
    answer(&again[0], "$1 1");
    assert_eq!(done(&mut client, 0).as_deref(), Some("$1 1"));
    let sent = check_forwarded(&mut client, "INCR foo", &[(3, "INCR foo")]);
    sent[0].reply_handle.as_ref().unwrap().complete(PeerResult::Unknown);
    assert_eq!(done(&mut client, 0).as_deref(), Some("lost"));
}

#[test]
fn commands_without_keys_wait_for_earlier_ones() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")]);
    for line in ["PUBLISH c m", "PING", "DBSIZE", "BLPOP foo 0", "WATCH foo"] {
        client.check(line, "");
        assert!(waits(&client), "{line}");
    }
    answer(&sent[0], "+OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    client.check("PING", "+PONG");
}

#[test]
fn a_transaction_runs_on_the_node_with_all_its_keys() {
    let mut client = client();
    client.check("MULTI", "+OK");
    client.check("SET foo 1", "+QUEUED");
    client.check("INCR h", "+QUEUED");
    let sent = check_forwarded(&mut client, "EXEC", &[(3, "MULTI SET foo 1 INCR h EXEC")]);
    assert_eq!(sent[0].commands, 4);
    answer(&sent[0], "*2 +OK :1");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 +OK :1"));
    assert!(client.session.queue.is_none());
    client.check("MULTI", "+OK");
    client.check("SET b 1", "+QUEUED");
    client.check("INCR j", "+QUEUED");
    client.check("EXEC", "*2 +OK :1");
    client.check("MULTI", "+OK");
    client.check("SET foo 1", "+QUEUED");
    client.check("SET b 1", "+QUEUED");
    client.check("EXEC", CROSSSLOT);
    client.check("MULTI", "+OK");
    client.check("MGET foo b", CROSSSLOT);
    client.check("EXEC", "-EXECABORT Transaction discarded because of previous errors.");
    client.check("MULTI", "+OK");
    client.check("SET foo 1", "+QUEUED");
    client.check("DISCARD", "+OK");
}

#[test]
fn watch_works_on_another_node() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "WATCH foo", &[(3, "WATCH foo")]);
    let line = sent[0].dedicated;
    assert!(line.is_some() && !sent[0].is_last);
    answer(&sent[0], "+OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    client.check("WATCH b", CROSSSLOT);
    client.check("MULTI", "+OK");
    client.check("GET h", "+QUEUED");
    let sent = check_forwarded(&mut client, "EXEC", &[(3, "MULTI GET h EXEC")]);
    assert!(sent[0].dedicated == line && sent[0].is_last && sent[0].must_exist);
    answer(&sent[0], "*-1");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*-1"));
    // If the dedicated connection is gone, the transaction fails as if the key had changed.
    let sent = check_forwarded(&mut client, "WATCH foo", &[(3, "WATCH foo")]);
    answer(&sent[0], "+OK");
    done(&mut client, 0);
    client.check("MULTI", "+OK");
    client.check("GET foo", "+QUEUED");
    let sent = check_forwarded(&mut client, "EXEC", &[(3, "MULTI GET foo EXEC")]);
    sent[0].reply_handle.as_ref().unwrap().complete(PeerResult::NotRun(Vec::new()));
    assert_eq!(done(&mut client, 0).as_deref(), Some("*-1"));
    // `UNWATCH` closes the dedicated connection.
    let sent = check_forwarded(&mut client, "WATCH foo", &[(3, "WATCH foo")]);
    answer(&sent[0], "+OK");
    done(&mut client, 0);
    client.check("UNWATCH", "+OK");
    let sent = outgoing(&mut client);
    assert_eq!(shown(&sent), [(3, "UNWATCH".to_owned())]);
    assert!(sent[0].is_last && sent[0].reply_handle.is_none());
    client.check("WATCH b", "+OK");
    client.check("WATCH foo", CROSSSLOT);
    client.check("MULTI", "+OK");
    client.check("GET foo", "+QUEUED");
    client.check("EXEC", CROSSSLOT);
}

#[test]
fn a_watched_key_that_gets_another_primary_counts_as_changed() {
    let fail_over = |client: &TestClient, shard: u32, number: u8| {
        client.set_in_sync(number);
        let epoch = client.node.cluster.view().topology.shard(ShardId(shard)).expect("it exists").epoch;
        client.change(&[TopologyChange::Promote { shard: ShardId(shard), epoch, node: id(number), forced: false }]);
    };
    for (key, slot, shard, replica, is_moved) in
        [("foo", 12182, 2, 4, false), ("foo", 12182, 2, 4, true), ("b", 3300, 1, 2, false), ("b", 3300, 1, 2, true)]
    {
        let other_shard = 3 - shard;
        let event = |client: &TestClient| {
            if is_moved { client.move_slot(slot, other_shard) } else { fail_over(client, shard, replica) }
        };
        for is_queued_before in [false, true] {
            let mut client = client();
            client.run(&format!("WATCH {key}"));
            for request in outgoing(&mut client) {
                answer(&request, "+OK");
                done(&mut client, 0);
            }
            if !is_queued_before {
                event(&client);
                client.check("WATCH h", "+OK");
            }
            client.check("MULTI", "+OK");
            client.check(&format!("SET {key} 1"), "+QUEUED");
            if is_queued_before {
                event(&client);
            }
            client.check("EXEC", "*-1");
            client.check("DISCARD", "-ERR DISCARD without MULTI");
            assert!(client.session.watched.is_empty() && !client.session.is_watching_elsewhere());
        }
    }
}

#[test]
fn a_further_forwarded_watch_that_is_refused_fails_the_transaction() {
    // The other node repeats a first `WATCH`, and answers a further one with OK.
    for (watches, result) in [(["WATCH foo", "WATCH b"], "*1 +OK"), (["WATCH b", "WATCH foo"], "*-1")] {
        let mut client = client();
        client.session.kind = SessionKind::Forwarder(ForwardedClients::default());
        let replies = watches.map(|line| client.run(line));
        assert!(replies.iter().any(|reply| reply.starts_with("-MOVED")), "{replies:?}");
        client.check("MULTI", "+OK");
        client.check("SET b 1", "+QUEUED");
        client.check("EXEC", result);
    }
}

#[test]
fn blocking_commands_get_a_dedicated_connection_and_can_be_unblocked() {
    use larder_engine::clients::UnblockReason;
    let mut client = client();
    for (how, command, expected) in [
        (UnblockReason::TimedOut, "BLPOP foo 0", "*-1"),
        (UnblockReason::TimedOut, "BLMOVE foo {foo}2 LEFT LEFT 0", "$-1"),
        (UnblockReason::Refused, "BLPOP foo 0", "-UNBLOCKED client unblocked via CLIENT UNBLOCK"),
    ] {
        let sent = check_forwarded(&mut client, command, &[(3, command)]);
        assert!(sent[0].dedicated.is_some() && sent[0].is_last);
        client.check("GET foo", "");
        assert!(waits(&client) && client.session.client.is_blocked());
        assert!(client.session.client.unblock(how));
        assert_eq!(done(&mut client, 0), None, "the other node may just have given up an element");
        let handle = sent[0].reply_handle.as_ref().unwrap();
        assert_eq!(handle.interest(), ResultInterest::WantedNow);
        handle.complete(PeerResult::NotRun(Vec::new()));
        assert_eq!(done(&mut client, 0).as_deref(), Some(expected), "{command}");
        assert!(outgoing(&mut client).is_empty() && !client.session.client.is_blocked());
    }
    let sent = check_forwarded(&mut client, "BLPOP foo 0", &[(3, "BLPOP foo 0")]);
    assert!(client.session.client.unblock(UnblockReason::TimedOut));
    assert_eq!(done(&mut client, 0), None);
    answer(&sent[0], "*2 $3 foo $1 x");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $3 foo $1 x"));
}

#[test]
fn nothing_is_sent_again_for_a_client_that_has_given_up() {
    let mut client = client();
    let sent = check_forwarded(&mut client, "SET foo old", &[(3, "SET foo old")]);
    client.session.forwarding().stop_retries(0);
    refuse(&sent[0], "-TRYAGAIN later");
    assert_eq!(done(&mut client, 0).as_deref(), Some("-TRYAGAIN later"));
    let sent = check_forwarded(&mut client, "BLPOP foo b 0", &[(3, "MULTI BLPOP foo 0 EXEC")]);
    client.session.forwarding().stop_retries(0);
    answer(&sent[0], "*1 *-1");
    assert_eq!(done(&mut client, 0).as_deref(), Some("withdrawn"));
    assert!(outgoing(&mut client).is_empty());
}

#[test]
fn no_request_leaves_between_a_refusal_and_its_repetition() {
    let mut client = client();
    let may_be_sent = |one: &OutgoingRequest| one.reply_handle.as_ref().unwrap().may_be_sent();
    let first = check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")]).remove(0);
    first.reply_handle.as_ref().unwrap().stop_later_requests();
    refuse(&first, "-MOVED 12182 10.0.0.4:7004");
    // The connection reads on before it has seen the refusal.
    let second = check_forwarded(&mut client, "SET foo 2", &[(3, "SET foo 2")]).remove(0);
    assert_eq!(done(&mut client, 0), None);
    assert!(!may_be_sent(&second));
    refuse(&second, "");
    assert_eq!(done(&mut client, 0), None);
    let again = outgoing(&mut client);
    assert_eq!(shown(&again), [(3, "SET foo 1".to_owned()), (3, "SET foo 2".to_owned())]);
    assert!(again.iter().all(may_be_sent));
}

#[test]
fn commands_behind_a_held_one_are_returned_to_a_node_that_can_send_them_again() {
    let returned = format!("-{RETURNED}");
    for (after_interruption, executed, read) in [
        (AfterInterruption::Run, "*1 +OK", "$3 old"),
        (AfterInterruption::Return, returned.as_str(), returned.as_str()),
    ] {
        let mut client = client();
        let kind = SessionKind::Forwarder(ForwardedClients { after_interruption, ..ForwardedClients::default() });
        client.session.kind = kind;
        client.check("MULTI", "+OK");
        client.check("SET b old", "+QUEUED");
        client.node.cluster.freeze([slot::of(b"b")].into_iter(), true);
        client.check("EXEC", "");
        client.node.cluster.freeze([slot::of(b"b")].into_iter(), false);
        client.check("EXEC", executed);
        client.check("GET b", read);
        client.check("PING", "+PONG");
        client.session.kind = kind;
        client.check("EXISTS b", if after_interruption == AfterInterruption::Run { ":1" } else { ":0" });
    }
}

#[test]
fn cluster_clients_are_redirected() {
    const MOVED: &str = "-MOVED 12182 10.0.0.3:7003";
    let mut client = client_with(Routing::Redirect);
    client.check("GET foo", MOVED);
    client.check("MGET foo b", "-CROSSSLOT Keys in request don't hash to the same slot");
    client.check("DBSIZE", ":0");
    client.check("SSUBSCRIBE foo", MOVED);
    // No command turns forwarding off.
    for line in ["CLUSTER SLOTS", "CLUSTER SHARDS", "CLUSTER NODES", "READONLY", "READWRITE", "ASKING"] {
        let mut client = self::client();
        assert!(!client.run(line).starts_with('-'), "{line}");
        check_forwarded(&mut client, "GET foo", &[(3, "GET foo")]);
    }
    // No other node tracks keys for this client.
    let mut client = client_with(Routing::Redirect);
    client.set_protocol(3);
    client.check("CLIENT TRACKING ON", "+OK");
    client.node.cluster.set_routing(Routing::Forward, TIMEOUT);
    client.check("GET foo", MOVED);
}

#[test]
fn a_former_primary_redirects_only_once_its_successor_serves_or_its_wait_ends() {
    let mut client = client_with(Routing::Redirect);
    client.set_in_sync(2);
    let epoch = client.node.cluster.view().own_shard().expect("it has a shard").epoch;
    client.change(&[TopologyChange::Promote { shard: ShardId(1), epoch, node: id(2), forced: false }]);
    client.clock.stop_at(1000);
    client.node.cluster.set_handed_over(1000);
    client.check("GET foo", "-MOVED 12182 10.0.0.3:7003");
    client.clock.stop_at(2999);
    client.check("GET b", "");
    assert!(matches!(client.ended, BatchEnd::Wait { wait: Wait::RetryAt(_), .. }));
    client.clock.stop_at(3000);
    client.check("GET b", "-MOVED 3300 10.0.0.2:7002");

    client.node.cluster.set_handed_over(3000);
    client.check("GET b", "");
    client.node.cluster.note_primary_serves();
    client.check("GET b", "-MOVED 3300 10.0.0.2:7002");
}

#[test]
fn forwarded_commands_run_here_or_are_refused() {
    let mut client = client();
    let me = id(1);
    let wrong = "-ERR only nodes of the cluster can forward commands";
    client.check(&format!("CLUSTER FORWARD {} {}", id(2), "0".repeat(64)), wrong);
    client.node.cluster.set_secret(b"secret");
    let proof = larder_cluster::bus::peer_proof(
        larder_cluster::bus::ProofPurpose::Forward,
        b"secret",
        id(3),
        me,
        client.node.cluster.incarnation(),
    );
    let proof: String = proof.iter().map(|byte| format!("{byte:02x}")).collect();
    client.check(&format!("CLUSTER FORWARD {} {proof}", id(2)), wrong);
    client.check(&format!("CLUSTER FORWARD {} {proof}", id(3)), "+OK");
    client.check("MSET b 1 j 2", "+OK");
    client.check("MGET b f j", "*3 $1 1 $-1 $1 2");
    client.check("GET foo", "-MOVED 12182 10.0.0.3:7003");
    client.check("MGET b foo", "-MOVED 12182 10.0.0.3:7003");
    client.check("DBSIZE", ":2");
    client.check("MULTI", "+OK");
    client.check("INCR b", "+QUEUED");
    client.check("INCR j", "+QUEUED");
    client.check("EXEC", "*2 :2 :3");
}

#[test]
fn cluster_wide_commands_repeat_until_all_epochs_match() {
    let mut client = client();
    let expected = [(1, "CACHE.INVALIDATE t"), (3, "CACHE.INVALIDATE t")];
    let epoch = client.node.cluster.view().topology.epoch();
    let reply_with_epochs = |sent: &[OutgoingRequest], epochs: [u64; 2]| {
        sent.iter().zip(epochs).for_each(|(one, epoch)| answer(one, &format!("*2 :{epoch} :1")));
    };
    reply_with_epochs(&check_forwarded(&mut client, "CACHE.INVALIDATE t", &expected), [epoch; 2]);
    assert_eq!(done(&mut client, 0).as_deref(), Some(":2"));
    // A slot may have moved between the shards meanwhile, or be about to.
    reply_with_epochs(&check_forwarded(&mut client, "CACHE.INVALIDATE t", &expected), [epoch, epoch + 1]);
    let mut now_ms = 1000;
    for epochs in [[epoch + 1; 2], [epoch, 0], [epoch; 2]] {
        assert_eq!(done(&mut client, now_ms), None);
        let again = outgoing(&mut client);
        assert_eq!(shown(&again).len(), 2, "{epochs:?}");
        reply_with_epochs(&again, epochs);
        now_ms += 20;
    }
    assert_eq!(done(&mut client, now_ms).as_deref(), Some(":8"), "the sum of all rounds");
    // A node that gets a forwarded command includes its epoch in the reply.
    client.session.kind = SessionKind::Forwarder(ForwardedClients::default());
    client.check("CACHE.INVALIDATE t", &format!("*2 :{epoch} :0"));
    client.check("CACHE.CLEAR p", &format!("*2 :{epoch} +OK"));
}

#[test]
fn a_flush_is_repeated_once_while_slots_move() {
    let mut client = client_with(Routing::Forward);
    let expected = [(1, "FLUSHDB"), (3, "FLUSHDB")];
    let confirm = |sent: &[OutgoingRequest]| {
        assert_eq!(sent.len(), 2);
        for request in sent {
            answer(request, "+OK");
        }
    };
    confirm(&check_forwarded(&mut client, "FLUSHDB", &expected));
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    client.begin_move(3300, 2);
    confirm(&check_forwarded(&mut client, "FLUSHDB", &expected));
    client.check("SET foo 1", "");
    assert!(waits(&client), "the repeat must not delete it");
    assert_eq!(done(&mut client, 1000), None);
    confirm(&outgoing(&mut client));
    assert_eq!(done(&mut client, 1020).as_deref(), Some("+OK"));
}

#[test]
fn commands_on_several_slots_run_on_the_node_that_has_all() {
    let mut client = client().stopped();
    client.check("MSETNX b 1 j 2", ":1");
    client.check("RENAME b f", "+OK");
    client.check("MGET f j", "*2 $1 1 $1 2");
    for line in ["MSETNX foo 1 h 2", "EVAL \"return 1\" 2 foo h", "BLMOVE foo h LEFT LEFT 0"] {
        let sent = check_forwarded(&mut client, line, &[(3, &line.replace('"', ""))]);
        answer(&sent[0], ":1");
        assert_eq!(done(&mut client, 0).as_deref(), Some(":1"));
    }
    client.check("MULTI", "+OK");
    client.check("RENAME foo h", "+QUEUED");
    let sent = check_forwarded(&mut client, "EXEC", &[(3, "MULTI RENAME foo h EXEC")]);
    // The slots were on one node when the command was sent. Now they are not.
    client.move_slot(11694, 1);
    refuse(&sent[0], "-MOVED 11694 10.0.0.1:7001");
    let now_ms = client.node.clock.steady_ms();
    assert_eq!(done(&mut client, now_ms).as_deref(), Some(CROSSSLOT));
    client.check("SMOVE foo h x", CROSSSLOT);
}

#[test]
fn a_command_that_blocked_for_long_continues_after_a_move() {
    let mut client = client().stopped();
    let sent = check_forwarded(&mut client, "BLPOP foo 0", &[(3, "BLPOP foo 0")]);
    let later = client.node.clock.steady_ms() + 3_600_000;
    refuse(&sent[0], "-MOVED 12182 10.0.0.1:7001");
    assert_eq!(done(&mut client, later), None);
    let sent = outgoing(&mut client);
    assert_eq!(shown(&sent), [(3, "BLPOP foo 0".to_owned())]);
    refuse(&sent[0], "-CLUSTERDOWN it is down");
    assert_eq!(done(&mut client, later + 1), None);
    assert_eq!(done(&mut client, later + 5000).as_deref(), Some("-CLUSTERDOWN it is down"));
}

#[test]
fn keys_that_have_not_routed_a_transaction_do_not_hold_it_at_the_barrier() {
    let mut client = client();
    client.call_all(&["MULTI", "ZINTERSTORE foo 99 h", "WAIT 0 0"]);
    client.check("EXEC", "*2 -ERR syntax error :0");
    client.call_all(&["WATCH b", "SET b 1", "MULTI", "SET foo 1", "WAIT 0 0"]);
    client.check("EXEC", "*-1");
}

#[test]
fn a_replica_lets_a_forwarded_wait_be_retried() {
    let mut node = TestClient::replica();
    node.session.log_in_node(SessionKind::Forwarder(Default::default()));
    assert!(node.run("WAIT 1 10").starts_with("-CLUSTERDOWN "));
}
