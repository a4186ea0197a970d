//! Commands and their replies, on Larder and on Redis.

use crate::client::{connect, connect_with};
use larder_client::{Client, Error, Measured, Meter, Options, cmd};
use larder_tests::{Node, free_address, runtime};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;

#[test]
fn replies_convert_to_rust_values() {
    check_conversions(&Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn replies_convert_to_rust_values_on_redis() {
    check_conversions(&Node::reference(&[]));
}

fn check_conversions(node: &Node) {
    runtime::run(async {
        let client = connect(node).await;
        client.run::<()>(cmd("SET").key("greeting").arg("hello")).await.unwrap();
        assert_eq!(client.run(cmd("GET").key("greeting")).await, Ok(Some("hello".to_owned())));
        assert_eq!(client.run(cmd("GET").key("absent")).await, Ok(None::<String>));
        assert_eq!(client.run(cmd("INCRBY").key("count").arg(5)).await, Ok(5));
        let fields = BTreeMap::from([("a".to_owned(), 1), ("b".to_owned(), 2)]);
        assert_eq!(client.run(cmd("HSET").key("hash").arg(&fields)).await, Ok(2));
        assert_eq!(client.run(cmd("HGETALL").key("hash")).await, Ok(fields));
        assert_eq!(client.run(cmd("SET").key("greeting").arg(("x", "NX"))).await, Ok(false));
    });
}

#[test]
fn a_meter_records_each_command_and_its_outcome() {
    struct RecordingMeter(mpsc::Sender<String>);
    impl Meter for RecordingMeter {
        fn measured(&self, command: &Measured<'_>) {
            let code = command.error.and_then(Error::code).unwrap_or("well");
            self.0.send(format!("{} {code}", command.name)).unwrap();
        }
    }
    let node = Node::start();
    runtime::run(async {
        let (sender, received) = mpsc::channel();
        let client = connect_with(&node, |options| options.meter(RecordingMeter(sender))).await;
        client.run::<()>(cmd("SET").key("a").arg("x")).await.unwrap();
        client.run::<i64>(cmd("INCR").key("a")).await.unwrap_err();
        assert_eq!(received.try_iter().collect::<Vec<_>>(), ["SET well", "INCR ERR"]);
    });
}

#[test]
fn server_errors_have_codes_and_type_mismatches_are_reported() {
    check_errors(&Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn server_errors_have_codes_and_type_mismatches_are_reported_on_redis() {
    check_errors(&Node::reference(&[]));
}

fn check_errors(node: &Node) {
    runtime::run(async {
        let client = connect(node).await;
        client.run::<()>(cmd("RPUSH").key("list").arg(["a", "b"])).await.unwrap();
        let refused = client.run::<i64>(cmd("INCR").key("list")).await.unwrap_err();
        assert_eq!((refused.code(), refused.may_have_run()), (Some("WRONGTYPE"), false));
        let wrong = client.run::<i64>(cmd("LRANGE").key("list").arg((0, -1))).await.unwrap_err();
        assert_eq!(wrong.to_string(), "expected an integer of 64 bits, and the server answered an array of 2");
    });
}

#[test]
fn a_password_and_a_database_are_used_on_every_connection() {
    check_password_and_database(Node::start_with);
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_password_and_a_database_are_used_on_every_connection_on_redis() {
    check_password_and_database(Node::reference);
}

fn check_password_and_database(start: fn(&[(&str, &str)]) -> Node) {
    let mut node = start(&[("--requirepass", "se/c:r@t")]);
    node.check("AUTH se/c:r@t", "OK");
    runtime::run_on_threads(async {
        let url = |login: &str| {
            format!("redis://{login}{}/3?connections=3&name=web&timeout=60s&connect-timeout=60s", node.address())
        };
        let client = Client::connect(&url(":se/c:r@t@")).await.unwrap();
        let count = use_on_all_threads(&client, " name=web ", 3).await;
        assert_eq!(client.run(cmd("GET").key("count")).await, Ok(count));
        let refused = Client::connect(&url(":wrong@")).await.unwrap_err();
        assert_eq!(refused.code(), Some("WRONGPASS"), "{refused}");
        assert_eq!(Client::connect(&url("")).await.unwrap_err().code(), Some("NOAUTH"));
    });
    node.check("EXISTS count", "0");
    node.check("SELECT 3", "OK");
    node.check("EXISTS count", "1");
}

#[test]
fn a_thousand_tasks_get_their_own_replies() {
    check_many_tasks(&Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_thousand_tasks_get_their_own_replies_on_redis() {
    check_many_tasks(&Node::reference(&[]));
}

fn check_many_tasks(node: &Node) {
    for connections in [1, 3] {
        runtime::run_on_threads(async {
            let client = connect_with(node, |options| options.connections(connections)).await;
            let tasks: Vec<_> = (0..1000).map(|number| tokio::spawn(ask_for_own(client.clone(), number))).collect();
            for task in tasks {
                task.await.unwrap();
            }
        });
    }
}

/// Values differ in length and content, and some calls are cancelled.
async fn ask_for_own(client: Client, number: usize) {
    for round in 0..20 {
        let value = format!("{number}:{round}:").repeat(1 + number * 7 % 90);
        let key = format!("key:{number}");
        client.run::<()>(cmd("SET").key(&key).arg(&value)).await.unwrap();
        if (number + round).is_multiple_of(5) {
            let cancelled = client.run::<String>(cmd("GET").key(&key));
            let _ = tokio::time::timeout(Duration::from_micros(number as u64), cancelled).await;
        }
        assert_eq!(client.run(cmd("GET").key(&key)).await, Ok(value));
    }
}

#[test]
fn more_callers_than_may_be_in_flight_are_all_served() {
    let node = Node::start();
    runtime::run(async {
        let client = connect_with(&node, |options| options.in_flight(3).timeout(Duration::from_secs(60))).await;
        let tasks: Vec<_> = (0..200).map(|number| tokio::spawn(ask_for_own(client.clone(), number))).collect();
        for task in tasks {
            task.await.unwrap();
        }
    });
}

#[test]
fn a_connect_error_names_the_address() {
    runtime::run(async {
        let address = free_address();
        let options = Options::new(address.ip().to_string(), address.port());
        let error = Client::connect_with(options).await.unwrap_err();
        assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        assert!(error.to_string().starts_with(&format!("cannot connect to {address}: ")), "{error}");
    });
}

#[test]
fn threads_have_connections_of_their_own_until_the_last_clone_is_dropped() {
    let mut node = Node::start();
    // The test thread sends commands too, in addition to the four workers.
    for (allowed, expected) in [(1, 1), (2, 2), (9, 5)] {
        runtime::run_on_threads(async {
            let client = connect_with(&node, |options| options.name("short").connections(allowed)).await;
            use_on_all_threads(&client, " name=short ", expected).await;
            drop(client);
            while node.text("CLIENT LIST").contains(" name=short ") {
                tokio::task::yield_now().await;
            }
        });
    }
}

/// Increments a counter from many tasks until `connections` entries of CLIENT LIST contain `listed`. Returns the number
/// of increments.
async fn use_on_all_threads(client: &Client, listed: &str, connections: usize) -> usize {
    let (mut count, mut seen) = (0, String::new());
    // The runtime decides when all threads get work.
    for _ in 0..1000 {
        let add = |client: Client| async move { client.run::<i64>(cmd("INCR").key("count")).await };
        let tasks: Vec<_> = (0..100).map(|_| tokio::spawn(add(client.clone()))).collect();
        for task in tasks {
            task.await.unwrap().unwrap();
            count += 1;
        }
        seen = client.run(cmd("CLIENT LIST")).await.unwrap();
        if seen.matches(listed).count() == connections {
            return count;
        }
    }
    panic!("{connections} connections should be listed with '{listed}': {seen}");
}
