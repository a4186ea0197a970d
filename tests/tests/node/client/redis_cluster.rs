//! A Redis Cluster whose slots are moved by hand, so that clients get ASK and MOVED redirects.

use crate::client::connect;
use larder_client::{cmd, slot};
use larder_tests::{Node, free_address, runtime, wait_until};

/// A `redis-server` that is to be part of a cluster, and the port of its bus.
fn start() -> (Node, String) {
    start_with(&[])
}

fn start_with(flags: &[(&str, &str)]) -> (Node, String) {
    let bus = free_address().port().to_string();
    let common = [("--cluster-enabled", "yes"), ("--cluster-port", &bus)];
    let node = Node::reference(&[&common[..], flags].concat());
    (node, bus)
}

/// Lets two nodes become one cluster, which serves all slots.
fn meet(nodes: &mut [&mut Node; 2], bus: &str) {
    let port = nodes[1].address().port();
    nodes[0].check(&format!("CLUSTER MEET 127.0.0.1 {port} {bus}"), "OK");
    wait_until("both know each other", || {
        nodes.iter_mut().all(|node| {
            let info = node.text("CLUSTER INFO");
            info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:2")
        })
    });
}

fn id(node: &mut Node) -> String {
    node.text("CLUSTER MYID").trim_matches('"').to_owned()
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn an_unknown_endpoint_falls_back_to_the_seed_host() {
    // Without a hostname to announce, the second mode reports `?`.
    for (endpoint, host) in [("unknown-endpoint", ""), ("hostname", "?")] {
        let flags = [("--cluster-preferred-endpoint-type", endpoint)];
        let (mut one, _) = start_with(&flags);
        let (mut other, bus) = start_with(&flags);
        one.check("CLUSTER ADDSLOTSRANGE 0 8191", "OK");
        other.check("CLUSTER ADDSLOTSRANGE 8192 16383", "OK");
        meet(&mut [&mut one, &mut other], &bus);
        runtime::run(async {
            let client = connect(&one).await;
            for number in 0..50 {
                client.run::<()>(cmd("SET").key(format!("key {number}")).arg(number)).await.unwrap();
            }
            assert_eq!(one.int("DBSIZE") + other.int("DBSIZE"), 50);
            // Its slot is the first node's, and moves to the other.
            let slot = slot::of(b"moved").number();
            assert!(slot < 8192);
            let owner = id(&mut other);
            for node in [&mut other, &mut one] {
                node.check(&format!("CLUSTER SETSLOT {slot} NODE {owner}"), "OK");
            }
            one.check("GET moved", &format!("MOVED {slot} {host}:{}", other.address().port()));
            client.run::<()>(cmd("SET").key("moved").arg("here")).await.unwrap();
            other.check("GET moved", "here");
        });
    }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn an_empty_host_in_cluster_slots_falls_back_to_the_seed_host() {
    let (mut node, _) = start();
    node.check("CLUSTER ADDSLOTSRANGE 0 16383", "OK");
    wait_until("it serves its slots", || node.text("CLUSTER INFO").contains("cluster_state:ok"));
    node.check_matches("CLUSTER SLOTS", r#"[[0, 16383, ["", *]]]"#);
    runtime::run(async {
        let client = connect(&node).await;
        client.run::<()>(cmd("SET").key("key").arg("value")).await.unwrap();
        assert_eq!(client.run(cmd("GET").key("key")).await, Ok("value".to_owned()));
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_key_whose_slot_is_moving_is_found_on_either_side() {
    let (mut source, _) = start();
    let (mut target, bus) = start();
    source.check("CLUSTER ADDSLOTSRANGE 0 16383", "OK");
    meet(&mut [&mut source, &mut target], &bus);
    let (source_id, target_id) = (id(&mut source), id(&mut target));
    let slot = slot::of(b"{a}").number();
    runtime::run(async {
        let client = connect(&source).await;
        client.run::<()>(cmd("SET").key("{a}old").arg("there")).await.unwrap();
        target.check(&format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}"), "OK");
        source.check(&format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}"), "OK");
        client.run::<()>(cmd("SET").key("{a}new").arg("here")).await.unwrap();
        assert_eq!(client.run(cmd("GET").key("{a}old")).await, Ok("there".to_owned()));
        assert_eq!(client.run(cmd("GET").key("{a}new")).await, Ok("here".to_owned()));
        let counts = client.transaction().then(cmd("INCR").key("{a}count")).then(cmd("INCR").key("{a}count"));
        assert_eq!(counts.run().await, Ok((1, 2)));
        source.check("DBSIZE", "1");

        let port = target.address().port();
        source.check(&format!("MIGRATE 127.0.0.1 {port} {{a}}old 0 5000"), "OK");
        target.check(&format!("CLUSTER SETSLOT {slot} NODE {target_id}"), "OK");
        source.check(&format!("CLUSTER SETSLOT {slot} NODE {target_id}"), "OK");
        let values = client.run(cmd("MGET").key(["{a}old", "{a}new"])).await;
        assert_eq!(values, Ok(("there".to_owned(), "here".to_owned())));
    });
}
