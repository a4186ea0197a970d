//! Subscriptions that change, reconnect, move and fall behind.

use crate::client::{alone, connect, connect_with, options_for};
use larder_client::{Client, Event, Protocol, Subscription, cmd};
use larder_tests::cluster::Cluster;
use larder_tests::{FaultProxy, Node, WAIT_MAX, runtime};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// The next payload, or `gap`. Cancels the call every millisecond, like a tick in `select!`.
async fn next(subscription: &mut Subscription) -> String {
    let deadline = Instant::now() + WAIT_MAX;
    loop {
        match timeout(Duration::from_millis(1), subscription.next()).await {
            Ok(Event::Message { payload, .. }) => return String::from_utf8(payload.to_vec()).unwrap(),
            Ok(Event::Gap) => return "gap".to_owned(),
            Err(_) => assert!(Instant::now() < deadline, "no event arrives"),
        }
    }
}

#[test]
fn changes_are_confirmed_and_survive_a_reconnect() {
    for protocol in [Protocol::Resp2, Protocol::Resp3] {
        let mut node = Node::start();
        runtime::run(async {
            let client = connect_with(&node, |options| options.protocol(protocol)).await;
            let mut news = client.subscribe("old").await.unwrap();
            news.subscribe("new").await.unwrap();
            news.subscribe_to_patterns(["old.*", "new.*"]).await.unwrap();
            news.subscribe_to_shard(["old", "new"]).await.unwrap();
            news.unsubscribe("old").await.unwrap();
            news.unsubscribe_from_patterns("old.*").await.unwrap();
            news.unsubscribe_from_shard("old").await.unwrap();
            news.unsubscribe(()).await.unwrap();
            for _ in 0..2 {
                node.check_all(&["PUBLISH old x", "PUBLISH old.1 x", "SPUBLISH old x"], "0");
                node.check_all(&["PUBLISH new a", "PUBLISH new.1 b", "SPUBLISH new c"], "1");
                for payload in ["a", "b", "c"] {
                    assert_eq!(next(&mut news).await, payload);
                }
                node.check("CLIENT KILL TYPE pubsub", "1");
                assert_eq!(next(&mut news).await, "gap");
            }
        });
    }
}

#[test]
fn changes_lose_no_unread_message_even_if_cancelled() {
    let mut node = Node::start();
    runtime::run(async {
        let mut news = connect(&node).await.subscribe("a").await.unwrap();
        for number in 0..500 {
            node.check(&format!("PUBLISH a {number}"), "1");
        }
        tokio::select! {
            biased;
            _ = news.subscribe("b") => panic!("the change returned without a confirmation"),
            () = std::future::ready(()) => {}
        }
        news.unsubscribe(["a", "b"]).await.unwrap();
        news.subscribe("c").await.unwrap();
        node.check_all(&["PUBLISH a x", "PUBLISH b x"], "0");
        node.check("PUBLISH c 500", "1");
        for number in 0..=500 {
            assert_eq!(next(&mut news).await, number.to_string());
        }
    });
}

#[test]
fn a_forbidden_channel_leaves_the_others_working() {
    let mut node = Node::start();
    node.check("ACL SETUSER reader on >secret +@all &a &b &c", "OK");
    runtime::run(async {
        let client = connect_with(&node, |options| options.login("reader", "secret")).await;
        let mut news = client.subscribe(["a", "b"]).await.unwrap();
        assert_eq!(news.subscribe(["c", "d"]).await.unwrap_err().code(), Some("NOPERM"));
        node.check("PUBLISH a first", "1");
        assert_eq!(next(&mut news).await, "first");

        // The server disconnects a subscriber whose permission is revoked.
        node.check("ACL SETUSER reader resetchannels &a &c", "OK");
        assert_eq!(next(&mut news).await, "gap");
        node.check("PUBLISH a second", "1");
        assert_eq!(next(&mut news).await, "second");

        node.check("ACL SETUSER reader allchannels", "OK");
        assert_eq!(next(&mut news).await, "gap");
        node.check_all(&["PUBLISH c x", "PUBLISH d x"], "0");
        node.check("PUBLISH b third", "1");
        assert_eq!(next(&mut news).await, "third");
    });
}

#[test]
fn a_silent_connection_is_replaced_beside_a_fast_tick() {
    let silent = Node::start();
    let mut successor = Node::start();
    let link = FaultProxy::to(silent.address());
    let front = FaultProxy::to(link.address());
    runtime::run(async {
        let client = Client::connect_with(options_for(front.address())).await.unwrap();
        let mut news = client.with_timeout(Duration::from_secs(10)).subscribe("a").await.unwrap();
        front.set_target(successor.address());
        link.stall();
        assert_eq!(next(&mut news).await, "gap");
        successor.check("PUBLISH a back", "1");
        assert_eq!(next(&mut news).await, "back");
    });
}

#[test]
fn a_subscription_follows_the_primary() {
    let mut old = Node::start();
    let mut new = Node::start();
    let address = new.address();
    runtime::run(async {
        let client = connect_with(&old, |options| options.server(address.ip().to_string(), address.port())).await;
        let mut news = client.subscribe("a").await.unwrap();
        old.check("PUBLISH a before", "1");
        old.check(&format!("REPLICAOF {} {}", address.ip(), address.port()), "OK");
        client.run::<()>(cmd("SET").key("key").arg("value")).await.unwrap();
        assert_eq!(next(&mut news).await, "before");
        assert_eq!(next(&mut news).await, "gap");
        new.check("PUBLISH a after", "1");
        assert_eq!(next(&mut news).await, "after");
    });
}

#[test]
fn shard_channels_of_all_nodes_share_a_subscription() {
    let _alone = alone();
    let cluster = Cluster::start(3, &[]);
    runtime::run(async {
        let client = Client::connect_with(options_for(cluster.address(0))).await.unwrap();
        let channels: Vec<String> = (0..12).map(|number| format!("orders:{number}")).collect();
        let mut orders = client.subscribe("news").await.unwrap();
        orders.subscribe_to_shard(&channels).await.unwrap();
        for channel in &channels {
            let publish = cmd("SPUBLISH").key(channel).arg(channel);
            assert_eq!(client.run(publish.clone()).await, Ok(1));
            assert_eq!(next(&mut orders).await, *channel);
            orders.unsubscribe_from_shard(channel).await.unwrap();
            assert_eq!(client.run(publish).await, Ok(0));
        }
    });
}

#[test]
fn a_consumer_that_never_reads_gets_a_gap_instead_of_a_growing_buffer() {
    const PUBLISHED: usize = 400;
    let mut node = Node::start();
    runtime::run(async {
        let client = connect(&node).await;
        let mut news = client.subscribe("a").await.unwrap();
        let payload = "x".repeat(256 << 10);
        for _ in 0..PUBLISHED {
            assert_eq!(client.run(cmd("PUBLISH").arg("a").arg(&payload)).await, Ok(1));
            news.subscribe("b").await.unwrap();
        }
        let mut kept = 0;
        while next(&mut news).await != "gap" {
            kept += 1;
        }
        assert_eq!(kept * payload.len(), 64 << 20);
        node.check("PUBLISH b last", "1");
        while next(&mut news).await != "last" {}
    });
}
