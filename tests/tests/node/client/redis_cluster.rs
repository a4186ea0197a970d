//! A Redis Cluster whose slots are moved by hand, so that clients get ASK and MOVED redirects.

use crate::client::connect;
use larder_client::{cmd, slot};
use larder_tests::cluster::found_by_commands;
use larder_tests::{Node, runtime};

fn id(node: &mut Node) -> String {
    node.text("CLUSTER MYID").trim_matches('"').to_owned()
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn an_unknown_endpoint_falls_back_to_the_seed_host() {
    // Without a hostname to announce, the second mode reports `?`.
    for (endpoint, host) in [("unknown-endpoint", ""), ("hostname", "?")] {
        let flags = [("--cluster-preferred-endpoint-type", endpoint)];
        let [mut one, mut other] = found_by_commands(Node::reference, &flags, ["0 8191", "8192 16383"]);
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
    let [mut node] = found_by_commands(Node::reference, &[], ["0 16383"]);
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
    let [mut source, mut target] = found_by_commands(Node::reference, &[], ["0 16383", ""]);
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
