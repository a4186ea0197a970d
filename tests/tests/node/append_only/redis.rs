//! Files of Redis in Larder, and the other way round.

use crate::append_only::{ALWAYS, copy_of, start_in};
use larder_testing::seed;
use larder_tests::digest::check_same_data;
use larder_tests::writes::WriteLoad;
use larder_tests::{Node, wait_until};

/// Writes data of all types, and rewrites the file in between.
fn write(node: &mut Node) {
    let load = WriteLoad { seed: seed(), keys: 2_000, writers: 2, commands: 3_000 };
    load.fill(node);
    let ((), tally) = load.run_during(node, || {
        let mut client = node.connect();
        client.check_matches("BGREWRITEAOF", "Background append only file rewriting *");
        wait_until("the file is rewritten", || {
            let info = client.text("INFO persistence");
            info.contains("aof_rewrite_in_progress:0") && info.contains("aof_rewrite_scheduled:0")
        });
    });
    assert!(!tally.is_broken);
    load.run(node);
}

fn read_each_other(start: impl Fn(&[(&str, &str)]) -> Node) {
    let mut redis = start(&ALWAYS);
    write(&mut redis);
    let place = copy_of(redis.folder());
    let mut larder = start_in(place.folder(), &ALWAYS);
    assert!(check_same_data(&[&redis, &larder]) > 1_000);
    // Larder continues these files, and then replaces them.
    write(&mut larder);
    let place = copy_of(place.folder());
    let folder = place.folder().to_str().expect("temporary folders have plain names");
    let mut redis = start(&[&ALWAYS[..], &[("--dir", folder)]].concat());
    assert!(check_same_data(&[&larder, &redis]) > 1_000);
    // And back again.
    redis.check("SET last write", "OK");
    let place = copy_of(place.folder());
    let mut larder = start_in(place.folder(), &ALWAYS);
    larder.check("GET last", "write");
    check_same_data(&[&redis, &larder]);
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn redis_7_and_larder_read_each_others_files() {
    read_each_other(Node::reference);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn redis_8_and_larder_read_each_others_files() {
    read_each_other(Node::redis_8);
}
