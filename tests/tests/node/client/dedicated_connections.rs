//! Transactions, blocking commands and pub/sub.

use crate::client::{connect, connect_with, options_for};
use larder_client::{Client, Error, Event, KeyEvent, cmd};
use larder_tests::{FaultProxy, Node, runtime};
use std::time::Duration;

#[test]
fn a_pipeline_returns_a_result_per_command() {
    let node = Node::start();
    runtime::run(async {
        let client = connect_with(&node, |options| options.connections(2)).await;
        let pipeline =
            client.pipeline().then(cmd("SET").key("a").arg("x")).then(cmd("INCR").key("a")).then(cmd("GET").key("a"));
        let (set, incr, get): (bool, Result<i64, Error>, String) = pipeline.clone().run().await.unwrap();
        assert_eq!((set, incr.unwrap_err().code(), get.as_str()), (true, Some("ERR"), "x"));
        assert_eq!(pipeline.run::<(bool, i64, String)>().await.unwrap_err().code(), Some("ERR"));
    });
}

#[test]
fn a_transaction_is_executed_whole_or_not_at_all() {
    let node = Node::start();
    runtime::run(async {
        let client = connect(&node).await;
        let both = client.transaction().then(cmd("INCR").key("a")).then(cmd("INCR").key("b"));
        assert_eq!(both.run().await, Ok((1, 1)));
        let misspelt = client.transaction().then(cmd("INCR").key("a")).then(cmd("INCRR").key("b"));
        let error = misspelt.run::<(i64, i64)>().await.unwrap_err();
        assert!(error.to_string().contains("unknown command"), "{error}");
        assert_eq!(client.run(cmd("GET").key("a")).await, Ok(1));
    });
}

#[test]
fn a_change_to_a_watched_key_aborts_the_transaction() {
    let node = Node::start();
    runtime::run(async {
        let client = connect(&node).await;
        let mut own = client.dedicated();
        for (is_disturbed, expected) in [(true, None), (false, Some((true,)))] {
            own.run::<()>(cmd("WATCH").key("stock")).await.unwrap();
            if is_disturbed {
                client.run::<()>(cmd("SET").key("stock").arg(7)).await.unwrap();
            }
            assert_eq!(own.transaction().then(cmd("SET").key("stock").arg(8)).run().await, Ok(expected));
        }
    });
}

#[test]
fn a_blocked_dedicated_connection_delays_no_other_command() {
    let node = Node::start();
    runtime::run(async {
        let client = connect(&node).await;
        let mut own = client.dedicated();
        let waiting = tokio::spawn(async move {
            own.wait::<(String, String)>(cmd("BLPOP").key("jobs").arg(600), Duration::from_secs(600)).await
        });
        while !client.run::<String>(cmd("CLIENT LIST")).await.unwrap().contains("cmd=blpop") {}
        client.run::<()>(cmd("RPUSH").key("jobs").arg("sweep")).await.unwrap();
        assert_eq!(waiting.await.unwrap(), Ok(("jobs".to_owned(), "sweep".to_owned())));
    });
}

fn message(channel: &str, payload: &str, pattern: Option<&str>) -> Event {
    let bytes = |text: &str| text.to_owned().into();
    Event::Message { channel: bytes(channel), payload: bytes(payload), pattern: pattern.map(bytes) }
}

#[test]
fn messages_arrive_in_order_and_a_gap_is_reported() {
    let node = Node::start();
    let link = FaultProxy::to(node.address());
    runtime::run(async {
        let options = options_for(link.address());
        let listener = Client::connect_with(options).await.unwrap();
        let client = connect(&node).await;
        let publish = async |channel: &str, payload: &str| {
            client.run::<i64>(cmd("PUBLISH").arg((channel, payload))).await.unwrap()
        };
        let mut news = listener.subscribe(["sport", "weather"]).await.unwrap();
        let mut all = client.subscribe_to_patterns("w*").await.unwrap();
        assert_eq!(publish("sport", "1:0").await, 1);
        assert_eq!(publish("weather", "rain").await, 2);
        assert_eq!(news.next().await, message("sport", "1:0", None));
        assert_eq!(news.next().await, message("weather", "rain", None));
        assert_eq!(all.next().await, message("weather", "rain", Some("w*")));
        link.cut();
        link.heal();
        assert_eq!(news.next().await, Event::Gap);
        assert_eq!(publish("weather", "sun").await, 2);
        assert_eq!(news.next().await, message("weather", "sun", None));
    });
}

#[test]
fn the_client_reconnects_when_the_server_is_back() {
    let node = Node::start();
    let link = FaultProxy::to(node.address());
    runtime::run(async {
        let options = options_for(link.address());
        let client = Client::connect_with(options).await.unwrap();
        assert_eq!(client.run(cmd("INCR").key("count")).await, Ok(1));
        link.refuse();
        let error = client.with_timeout(Duration::from_secs(3)).run::<i64>(cmd("GET").key("count")).await.unwrap_err();
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        let waiting = tokio::spawn(async move { client.run::<i64>(cmd("INCR").key("count")).await });
        tokio::task::yield_now().await;
        link.heal();
        assert_eq!(waiting.await.unwrap(), Ok(2), "it waited for the server to be back");
    });
}

#[test]
fn key_events_are_delivered() {
    check_key_events(&Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn key_events_are_delivered_on_redis() {
    check_key_events(&Node::reference(&[]));
}

fn check_key_events(node: &Node) {
    runtime::run(async {
        let client = connect(node).await;
        client.run::<()>(cmd("CONFIG SET").arg(("notify-keyspace-events", "E$gx"))).await.unwrap();
        let mut events = client.key_events(["del", "expired"]);
        assert_eq!(events.next().await, KeyEvent::Gap);
        client.run::<()>(cmd("SET").key("a").arg(("x", "PX", 20))).await.unwrap();
        client.run::<()>(cmd("SET").key("b").arg("x")).await.unwrap();
        let happened = |event: &str, key: &'static str| KeyEvent::Happened {
            event: event.to_owned(),
            key: key.into(),
            database: 0,
        };
        assert_eq!(events.next().await, happened("expired", "a"));
        client.run::<()>(cmd("DEL").key("b")).await.unwrap();
        assert_eq!(events.next().await, happened("del", "b"));
    });
}
