//! A node in the same process, without a network between it and its client.

use larder::{Node, NodeConfig};
use larder_client::commands::*;
use larder_client::{Cache, Client, Options};
use larder_tests::{WAIT_MAX, runtime};
use std::time::Duration;

async fn connect(node: &Node) -> Client {
    let connector = node.connector();
    let options =
        Options::new("embedded", 0).timeout(WAIT_MAX).connect_timeout(WAIT_MAX).through(move |_| connector.connect());
    Client::connect_with(options).await.expect("the node answers")
}

#[test]
fn a_program_has_its_own_node() {
    let node = Node::start(NodeConfig::embedded([("maxmemory", "64mb")]).unwrap()).unwrap();
    assert!(node.addresses().is_empty(), "no other client can connect: {:?}", node.addresses());
    runtime::run(async {
        let client = connect(&node).await;
        let value = "x".repeat(3_000_000);
        client.set::<()>("large", &value).await.unwrap();
        assert_eq!(client.get("large").await, Ok(Some(value)));
        let cache: Cache<u64> = client.cache("square:").near(1 << 20).server_timeout(WAIT_MAX).build().await.unwrap();
        for _ in 0..2 {
            let square = cache.get_or_load(7, || async { std::io::Result::Ok(49) }).await.unwrap();
            assert_eq!(square, Some(49));
        }
        assert_eq!(cache.stats().loads, 1);
    });
}

#[test]
fn a_client_of_a_stopped_node_gets_an_error() {
    let node = Node::start(NodeConfig::embedded([]).unwrap()).unwrap();
    runtime::run(async {
        let client = connect(&node).await;
        client.set::<()>("a", 1).await.unwrap();
        drop(node);
        let error = client.with_timeout(Duration::from_secs(3)).get::<i64>("a").await.unwrap_err();
        assert!(error.to_string().contains("the node has stopped"), "{error}");
    });
}

#[test]
fn invalid_settings_are_rejected() {
    let error_of = |settings: &[(&str, &str)]| NodeConfig::embedded(settings.iter().copied()).unwrap_err().to_string();
    assert!(error_of(&[("maxmemry", "64mb")]).contains("maxmemory"), "the closest valid name");
    assert!(error_of(&[("data-dir", "/tmp")]).contains("leave data-dir out"));
}
