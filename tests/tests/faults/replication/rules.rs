//! Replicas have the cache rules of their primary.

use larder_tests::chain::{ServerKind, follow, following, settle};
use larder_tests::{Launch, Node, wait_until};
use std::path::Path;

/// Starts a node in the folder of one that has stopped.
fn start_in(folder: &Path, args: &str) -> Node {
    let launch = Launch::new();
    let args = format!("--port {} --dir {} {args}", launch.port(), folder.display());
    let mut node = launch.args(&args).node();
    wait_until("it is loaded", || node.info_number("loading") == 0);
    node
}

#[test]
fn rules_arrive_with_a_full_resync_and_in_the_stream() {
    // A replica with keys stores the snapshot first, and one without loads it as it arrives.
    for has_keys in [false, true] {
        let mut primary = Node::start_with(&[("--rule", "jobs: evict off"), ("--rule", "both: warm off")]);
        let own = ["jobs: warm off", "both: warm off", "own: warm off"].map(|rule| ("--rule", rule));
        let (mut replica, mut last) = (Node::start_with(&own), Node::start());
        primary.check("CACHE.RULE DEL both:", "1");
        replica.check("CACHE.RULE SET old: warm off", "OK");
        if has_keys {
            replica.check("SET k v", "OK");
        }
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        replica.check("CACHE.RULE LIST", r#"["jobs:", ["evict", "off"], "own:", ["warm", "off"]]"#);
        follow(&mut last, replica.address());
        settle(&mut [&mut primary, &mut replica, &mut last]);

        primary.check("CACHE.RULE DEL jobs:", "1");
        primary.check("CACHE.RULE SET 'a b:' lease on", "OK");
        primary.check("WAIT 1 0", "1");
        let rules = r#"["a b:", ["lease", "on"], "own:", ["warm", "off"]]"#;
        replica.check("CACHE.RULE LIST", rules);
        settle(&mut [&mut primary, &mut replica, &mut last]);
        last.check("CACHE.RULE LIST", rules);

        last.check("REPLICAOF NO ONE", "OK");
        last.signal("KILL");
        last.wait_for_exit();
        start_in(last.folder(), "").check("CACHE.RULE LIST", rules);
    }
}

#[test]
fn a_replica_that_resumes_loses_a_rule_that_left_the_configuration() {
    let mut primary = Node::start_with(&[("--rule", "jobs: evict off")]);
    let mut replica = Node::start_with(&[("--replicaof", &following(primary.address()))]);
    primary.check("SET k v", "OK");
    settle(&mut [&mut primary, &mut replica]);
    replica.check("CACHE.RULE LIST", r#"["jobs:", ["evict", "off"]]"#);
    primary.send("SHUTDOWN SAVE");
    primary.wait_for_exit();
    let mut restarted = start_in(primary.folder(), "");
    follow(&mut replica, restarted.address());
    settle(&mut [&mut restarted, &mut replica]);
    assert_eq!(restarted.info_number("sync_full"), 0);
    replica.check("CACHE.RULE LIST", "[]");
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn redis_passes_over_rules_and_removes_none() {
    let (mut primary, mut redis, mut last) = (Node::start(), ServerKind::Redis.start(&[]), Node::start());
    primary.check_all(&["CACHE.RULE SET jobs: evict off", "SET before v"], "OK");
    last.check("CACHE.RULE SET own: warm off", "OK");
    follow(&mut redis, primary.address());
    settle(&mut [&mut primary, &mut redis]);
    follow(&mut last, redis.address());
    settle(&mut [&mut primary, &mut redis, &mut last]);
    primary.check_all(&["CACHE.RULE SET page: lease on", "SET after v"], "OK");
    settle(&mut [&mut primary, &mut redis, &mut last]);
    redis.check("MGET before after", r#"["v", "v"]"#);
    last.check("CACHE.RULE GET own:", r#"["warm", "off"]"#);
}
