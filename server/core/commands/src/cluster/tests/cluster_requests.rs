//! Changes that commands request from the cluster.

use super::*;
use larder_engine::cluster::{ClusterRequest, ClusterRequestError};
use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::maintenance;
use std::sync::{Arc, Mutex};

/// The submitted requests with their numbers.
type Submitted = Arc<Mutex<Vec<(u64, ClusterRequest)>>>;

fn submitted(client: &TestClient) -> Submitted {
    let submitted = Submitted::default();
    let handle = submitted.clone();
    client
        .node
        .cluster
        .set_request_handler(Box::new(move |ticket, request| handle.lock().unwrap().push((ticket, request))));
    submitted
}

const NO_LEADER: &str = "-TRYAGAIN the cluster has no leader right now; try again. If most of its voters are lost for good, run: larder cluster recover";

#[test]
fn a_command_waits_for_the_result_of_its_request() {
    let mut client = TestClient::in_cluster();
    let submitted = submitted(&client);
    let line = format!("CLUSTER CHANGE leave {}", id(3));
    client.check(&line, "");
    assert!(matches!(client.ended, BatchEnd::Wait { .. }));
    client.check(&line, "");
    let seen = std::mem::take(&mut *submitted.lock().unwrap());
    let [(ticket, request)] = &seen[..] else { panic!("{seen:?}") };
    assert_eq!(*request, ClusterRequest::Change(TopologyChange::SetLeaving { node: id(3), is_leaving: true }));
    client.node.cluster.complete_request(*ticket, Ok(42));
    client.check(&line, ":42");
    // The result is taken once, and a second one is ignored.
    client.node.cluster.complete_request(*ticket, Ok(43));
    client.check(&line, "");
    let (ticket, _) = submitted.lock().unwrap().pop().unwrap();
    client
        .node
        .cluster
        .complete_request(ticket, Err(ClusterRequestError::Refused("there is nothing to change".into())));
    client.check(&line, "-ERR there is nothing to change");
    client.check(&line, "");
    let (ticket, _) = submitted.lock().unwrap().pop().unwrap();
    client.node.cluster.complete_request(ticket, Err(ClusterRequestError::NoLeader));
    client.check(&line, NO_LEADER);
    assert!(client.session.pending.cluster_request().is_none());
}

#[test]
fn requests_time_out() {
    let mut client = TestClient::in_cluster();
    client.clock.stop_at(1_000_000);
    client.check("CLUSTER CHANGE replicas 2", NO_LEADER);
    let submitted = submitted(&client);
    client.check("CLUSTER CHANGE replicas 2", "");
    client.clock.stop_at(1_005_000);
    client.check("CLUSTER CHANGE replicas 2", NO_LEADER);
    // Connections that have ended leave no request behind, and the number of requests is limited.
    let mut left = client.connect();
    left.check("CLUSTER CHANGE replicas 2", "");
    maintenance::disconnect(&client.node, left.session);
    let mut waiting: Vec<TestClient> = (0..256).map(|_| client.connect()).collect();
    waiting.iter_mut().for_each(|client| client.check("CLUSTER CHANGE replicas 2", ""));
    client.check("CLUSTER CHANGE replicas 2", NO_LEADER);
    let (last, _) = submitted.lock().unwrap().pop().unwrap();
    client.node.cluster.complete_request(last, Ok(1));
    waiting[255].check("CLUSTER CHANGE replicas 2", ":1");
    client.check("CLUSTER CHANGE replicas 2", "");
}

#[test]
fn arguments_are_parsed_into_requests() {
    let mut client = TestClient::in_cluster();
    let submitted = submitted(&client);
    let node = id(4);
    let change = |change| ClusterRequest::Change(change);
    for (words, request) in [
        (format!("CHANGE LEAVE {node}"), change(TopologyChange::SetLeaving { node, is_leaving: true })),
        (format!("CHANGE stay {node}"), change(TopologyChange::SetLeaving { node, is_leaving: false })),
        (format!("CHANGE forget {node}"), change(TopologyChange::Forget { node, forced: false })),
        (format!("CHANGE forget {node} force"), change(TopologyChange::Forget { node, forced: true })),
        ("CHANGE replicas 2".to_owned(), change(TopologyChange::SetReplicaCount(2))),
        (format!("CHANGE failover {node}"), ClusterRequest::Failover { node, forced: false }),
        (format!("CHANGE failover {node} force"), ClusterRequest::Failover { node, forced: true }),
        (format!("FORGET {node}"), change(TopologyChange::Forget { node, forced: true })),
        (format!("FORGET {}", id(3)), change(TopologyChange::SetLeaving { node: id(3), is_leaving: true })),
        ("CHANGE rebalance".to_owned(), change(TopologyChange::PlaceAutomatically)),
        (format!("FORGET {}", id(5)), change(TopologyChange::Forget { node: id(5), forced: false })),
    ] {
        let line = format!("CLUSTER {words}");
        client.connect().check(&line, "");
        let (ticket, seen) = submitted.lock().unwrap().pop().unwrap();
        assert_eq!(seen, request, "{line}");
        client.node.cluster.complete_request(ticket, Ok(1));
    }
    let line = format!("CLUSTER FORGET {}", id(5));
    client.check(&line, "");
    client.node.cluster.complete_request(submitted.lock().unwrap().pop().unwrap().0, Ok(1));
    client.check(&line, "+OK");
    for (words, refusal) in [
        ("CHANGE leave x", "Unknown node x"),
        ("CHANGE nonsense 1", "syntax error"),
        ("CHANGE replicas 1 2", "syntax error"),
        ("CHANGE replicas 256", "a shard can have at most 255 replicas"),
        ("CHANGE replicas x", "value is not an integer or out of range"),
        ("CHANGE leave", "syntax error"),
        ("FORGET x", "Unknown node x"),
        ("FAILOVER", "You should send CLUSTER FAILOVER to a replica"),
        ("FAILOVER foo", "syntax error"),
        ("FAILOVER FORCE x", "unknown subcommand or wrong number of arguments for 'FAILOVER'. Try CLUSTER HELP."),
    ] {
        client.check(&format!("CLUSTER {words}"), &format!("-ERR {refusal}"));
    }
    client.check(&format!("CLUSTER FORGET {}", id(1)), "-ERR I tried hard but I can't forget myself...");
    assert!(submitted.lock().unwrap().is_empty());
    client.check("MULTI", "+OK");
    client.check(&line, "+QUEUED");
    client.check("CLUSTER CHANGE replicas 1", "-ERR Command not allowed inside a transaction");
    client.check("DISCARD", "+OK");
    client.check("MULTI", "+OK");
    client.check(&line, "+QUEUED");
    client.check("EXEC", "*1 +OK");
    submitted.lock().unwrap().clear();
}

#[test]
fn cluster_failover_promotes_the_replica() {
    let mut client = TestClient::in_cluster();
    demoted(&client);
    let submitted = submitted(&client);
    for (line, forced) in [("", false), (" FORCE", true), (" takeover", true)] {
        let line = format!("CLUSTER FAILOVER{line}");
        client.check(&line, "");
        let (ticket, request) = submitted.lock().unwrap().pop().unwrap();
        assert_eq!(request, ClusterRequest::Failover { node: id(1), forced });
        client.node.cluster.complete_request(ticket, Ok(9));
        client.check(&line, "+OK");
    }
}

/// Runs a command of an operator, and returns its request after granting it. `None` if it needs none.
#[track_caller]
fn granted(client: &mut TestClient, submitted: &Submitted, line: &str) -> Option<ClusterRequest> {
    let reply = client.run(line);
    let (ticket, request) = submitted.lock().unwrap().pop()?;
    assert_eq!(reply, "", "{line} waits");
    client.node.cluster.complete_request(ticket, Ok(0));
    client.check(line, "+OK");
    Some(request)
}

#[test]
fn commands_of_an_operator_become_requests() {
    let mut client = TestClient::in_cluster();
    client.change(&[TopologyChange::ReleaseSlots { slots: SlotRanges::checked(&[(5, 9)]).unwrap() }]);
    let submitted = submitted(&client);
    let slots = |first, last| SlotRanges::checked(&[(first, last)]).unwrap();
    let place = |slots, primary, may_move| TopologyChange::PlaceSlots { slots, primary: id(primary), may_move };
    for (words, change) in [
        ("ADDSLOTS 5 6".to_owned(), place(slots(5, 6), 1, false)),
        ("ADDSLOTSRANGE 5 7 8 9".to_owned(), place(slots(5, 9), 1, false)),
        ("DELSLOTS 1 2".to_owned(), TopologyChange::ReleaseSlots { slots: slots(1, 2) }),
        ("DELSLOTSRANGE 10 20".to_owned(), TopologyChange::ReleaseSlots { slots: slots(10, 20) }),
        (format!("SETSLOT 9000 NODE {}", id(1)), place(slots(9000, 9000), 1, true)),
        (format!("SETSLOT 1 NODE {}", id(3)), place(slots(1, 1), 3, true)),
    ] {
        let request = granted(&mut client, &submitted, &format!("CLUSTER {words}"));
        assert_eq!(request, Some(ClusterRequest::Change(change)), "{words}");
    }
    let meet = ClusterRequest::Meet { host: "10.0.0.9".to_owned(), bus_port: 17000 };
    assert_eq!(granted(&mut client, &submitted, "CLUSTER MEET 10.0.0.9 7000"), Some(meet));
    let reset = ClusterRequest::Reset { is_hard: true };
    assert_eq!(granted(&mut client, &submitted, "CLUSTER RESET HARD"), Some(reset));
    // The owner is alive, so it would claim its slot again.
    assert_eq!(granted(&mut client, &submitted, "CLUSTER DELSLOTS 9000"), None);
}

#[test]
fn commands_of_an_operator_have_the_errors_of_redis() {
    let mut client = TestClient::in_cluster();
    client.change(&[TopologyChange::ReleaseSlots { slots: SlotRanges::checked(&[(5, 9)]).unwrap() }]);
    client.check("SET b 1", "+OK");
    for (words, refusal) in [
        ("ADDSLOTS 5 5", "Slot 5 specified multiple times"),
        ("ADDSLOTS 16384", "Invalid or out of range slot"),
        ("ADDSLOTS abc", "Invalid or out of range slot"),
        ("ADDSLOTS 6 10", "Slot 10 is already busy"),
        ("ADDSLOTSRANGE 9 5", "start slot number 9 is greater than end slot number 5"),
        ("ADDSLOTSRANGE 5 6 7", "wrong number of arguments for 'cluster|addslotsrange' command"),
        ("ADDSLOTSRANGE 5 7 6 8", "Slot 6 specified multiple times"),
        ("DELSLOTS 5", "Slot 5 is already unassigned"),
        ("SET-CONFIG-EPOCH -1", "Invalid config epoch specified: -1"),
        ("SET-CONFIG-EPOCH 7", "The user can assign a config epoch only when the node does not know any other node."),
        ("MEET host 7000", "Invalid node address specified: host:7000"),
        ("MEET 127.0.0.1 0", "Invalid node address specified: 127.0.0.1:0"),
        ("MEET 127.0.0.1 99999", "Invalid node address specified: 127.0.0.1:99999"),
        ("MEET 127.0.0.1 x", "Invalid TCP base port specified: x"),
        ("MEET 127.0.0.1 7000 x", "Invalid TCP bus port specified: x"),
        ("REPLICATE 1234", "Unknown node 1234"),
        ("RESET x", "syntax error"),
        ("RESET", "CLUSTER RESET can't be called with master nodes containing keys"),
        ("FLUSHSLOTS", "DB must be empty to perform CLUSTER FLUSHSLOTS."),
        ("SETSLOT 5 IMPORTING", "Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"),
        ("SETSLOT 5 foo", "Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP"),
        ("SETSLOT 16384 STABLE", "Invalid or out of range slot"),
        ("SETSLOT 1 MIGRATING 1234", "I don't know about node 1234"),
        ("SETSLOT 9000 MIGRATING 1234", "I'm not the owner of hash slot 9000"),
        ("SETSLOT 1 IMPORTING 1234", "I'm already the owner of hash slot 1"),
        ("SETSLOT 1 NODE 1234", "Unknown node 1234"),
    ] {
        client.check(&format!("CLUSTER {words}"), &format!("-ERR {refusal}"));
        TestClient::new().check(&format!("CLUSTER {words}"), DISABLED);
    }
    for (words, refusal) in [
        (format!("REPLICATE {}", id(1)), "Can't replicate myself"),
        (format!("REPLICATE {}", id(4)), "I can only replicate a master, not a replica."),
        (format!("REPLICATE {}", id(3)), "To set a master the node must be empty and without assigned slots."),
        (format!("SETSLOT 1 MIGRATING {}", id(4)), "Target node is not a master"),
        (
            format!("SETSLOT 3300 NODE {}", id(3)),
            "Can't assign hashslot 3300 to a different node while I still hold keys for this hash slot.",
        ),
    ] {
        client.check(&format!("CLUSTER {words}"), &format!("-ERR {refusal}"));
    }
    let epoch = client.node.cluster.view().own_shard().unwrap().epoch;
    client.check("CLUSTER BUMPEPOCH", &format!("+STILL {epoch}"));
    client.check("CLUSTER SAVECONFIG", "+OK");
    for words in ["TOPOLOGY", "CHANGE replicas 1", "SLOT-STATS SLOTSRANGE 0 1", "SAVECONFIG", "BUMPEPOCH"] {
        TestClient::new().check(&format!("CLUSTER {words}"), DISABLED);
    }
}

#[test]
fn marks_say_where_a_slot_may_migrate() {
    let mut client = TestClient::in_cluster();
    let submitted = submitted(&client);
    client.check("SET b 1", "+OK");
    client.check("MIGRATE 10.0.0.3 7003 none 0 100", "+NOKEY");
    let moved = "-ERR Target instance replied with error: MOVED 3300 10.0.0.1:7001";
    client.check("MIGRATE 10.0.0.3 7003 b 0 100", moved);
    client.check(&format!("CLUSTER SETSLOT 3300 MIGRATING {}", id(3)), "+OK");
    client.check(&format!("CLUSTER SETSLOT 9000 IMPORTING {}", id(3)), "+OK");
    let nodes = client.run("CLUSTER NODES");
    for mark in [format!("[3300->-{}]", id(3)), format!("[9000-<-{}]", id(3))] {
        assert!(nodes.contains(&mark), "{nodes}");
    }
    let slots = one(3300);
    let change = TopologyChange::PlaceSlots { slots, primary: id(3), may_move: true };
    let request = granted(&mut client, &submitted, "MIGRATE 10.0.0.3 7003 b 0 100");
    assert_eq!(request, Some(ClusterRequest::Change(change.clone())));
    // The keys of a slot that the cluster is moving are no longer listed.
    client.check("CLUSTER COUNTKEYSINSLOT 3300", ":1");
    client.change(&[change]);
    client.check("CLUSTER COUNTKEYSINSLOT 3300", ":0");
    client.check("CLUSTER GETKEYSINSLOT 3300 9", "*0");
    client.check("GET b", "$1 1");
    client.check("CLUSTER SETSLOT 9000 STABLE", "+OK");
}
