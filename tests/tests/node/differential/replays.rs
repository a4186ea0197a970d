//! What Java's and Go's clients send, on `forward-port` and to one Redis server. `tests/clients` runs the clients themselves.

use crate::differential::compare::is_same;
use crate::differential::forwarded::Shards;
use larder_tests::{Node, render, split};
use std::fs;
use std::path::Path;

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn the_commands_of_java_and_go_clients_get_the_replies_of_one_server() {
    if Node::larder().is_none() {
        return;
    }
    let (_shards, node, address) = Shards::start(&[("--cross-slot", "refuse")], true);
    let (mut ours, mut theirs) = (node.connect_to(address), Node::redis_8(&[]));
    for name in ["go-redis", "jedis", "lettuce", "redisson", "rueidis", "spring"] {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("clients/replays/{name}.txt"));
        let text = fs::read_to_string(path).unwrap();
        for line in ["FLUSHALL", "SCRIPT FLUSH"].into_iter().chain(text.lines().filter(|line| !line.starts_with('#'))) {
            let words = split(line);
            let (reply, expected) = (ours.call_words(&words), theirs.call_words(&words));
            assert!(
                is_same(&words, &reply, &expected),
                "{name}: {line}: {}, not {}",
                render(&reply),
                render(&expected)
            );
        }
    }
}
