//! Commands by their methods, and scripts, on Larder and on Redis.

use crate::client::connect;
use larder_client::commands::*;
use larder_client::{Json, Script};
use larder_tests::{Node, runtime};
use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

#[test]
fn methods_take_and_return_values() {
    check_methods(&Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn methods_take_and_return_values_on_redis() {
    check_methods(&Node::reference(&[]));
}

fn check_methods(node: &Node) {
    runtime::run(async {
        let client = connect(node).await;
        assert_eq!(client.set("a", 1).arg(("EX", 60, "NX")).await, Ok(true));
        assert_eq!(client.set("a", 2).arg("NX").await, Ok(false));
        assert_eq!(client.incrby("a", 4).await, Ok(5));
        assert_eq!(client.mget(["a", "b"]).await, Ok(vec![Some(5), None]));
        assert!((1..=60).contains(&client.ttl("a").await.unwrap()));
        client.mset([("b", "x"), ("c", "y")]).await.unwrap();
        assert_eq!(client.del(["b", "c", "d"]).await, Ok(2));
        let fields = BTreeMap::from([("name".to_owned(), "ada".to_owned()), ("town".to_owned(), "london".to_owned())]);
        assert_eq!(client.hset("h", &fields).await, Ok(2));
        assert_eq!(client.hgetall("h").await, Ok(fields));
        assert_eq!(client.zadd("z", ("NX", [(1.5, "ada"), (2.5, "bob")])).await, Ok(2));
        let best = client.zrange("z", 0, -1).arg(("REV", "WITHSCORES")).await;
        assert_eq!(best, Ok(vec![("bob".to_owned(), 2.5), ("ada".to_owned(), 1.5)]));
        assert_eq!(client.zscore("z", "nobody").await, Ok(None));
        assert_eq!(client.set("j", Json(vec![1, 2])).await, Ok(true));
        assert_eq!(client.get("j").await, Ok(Some(Json(vec![1, 2]))));
        let (length, taken): (u64, Option<String>) =
            client.pipeline().then(client.rpush("l", ["x", "y"])).then(client.lpop::<()>("l")).run().await.unwrap();
        assert_eq!((length, taken.as_deref()), (2, Some("x")));
        assert_eq!(client.lmpop(["none", "l"], "LEFT").await, Ok(Some(("l".to_owned(), vec!["y".to_owned()]))));
    });
}

#[test]
fn blocking_commands_do_not_delay_other_commands() {
    check_blocking_commands(&Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn blocking_commands_do_not_delay_other_commands_on_redis() {
    check_blocking_commands(&Node::reference(&[]));
}

fn check_blocking_commands(node: &Node) {
    runtime::run(async {
        let client = connect(node).await;
        let wait = Duration::from_secs(600);
        let jobs = tokio::spawn({
            let client = client.clone();
            async move { client.blpop::<String>("jobs", wait).await }
        });
        let entries = tokio::spawn({
            let client = client.clone();
            async move { client.xread::<(String, HashMap<String, String>)>((), "log", "0", wait).await }
        });
        // Both are blocked by now or will find an element. Either way, other commands are served.
        client.rpush("jobs", "first").await.unwrap();
        let id: Option<String> = client.xadd("log", "*", ("level", "info")).await.unwrap();
        assert_eq!(jobs.await.unwrap(), Ok(Some(("jobs".to_owned(), "first".to_owned()))));
        let entry = (id.unwrap(), HashMap::from([("level".to_owned(), "info".to_owned())]));
        assert_eq!(entries.await.unwrap(), Ok(Some(vec![("log".to_owned(), vec![entry])])));
        assert_eq!(client.blpop::<String>("jobs", Duration::ZERO).await, Ok(None));
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_script_is_sent_once_and_again_where_it_is_not_known() {
    static ADD: Script = Script::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
    let mut node = Node::reference(&[]);
    runtime::run(async {
        let client = connect(&node).await;
        assert_eq!(ADD.run(&client, "count", 2).await, Ok(2));
        assert_eq!(ADD.run(&client, "count", 3).await, Ok(5));
        client.run::<()>(larder_client::cmd("SCRIPT FLUSH")).await.unwrap();
        assert_eq!(ADD.run(&client, "count", 1).await, Ok(6));
    });
    // Loaded once, and once after the flush: EVAL is a call of its own.
    let stats = node.info("cmdstat_evalsha").unwrap_or_default();
    assert!(stats.starts_with("calls=3,"), "{stats}");
}
