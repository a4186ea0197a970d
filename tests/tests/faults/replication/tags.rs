//! Keys with tags on replicas: a Larder has the tags as well, and a Redis has the keys.

use larder_tests::Node;
use larder_tests::chain::{ServerKind, follow, settle};

/// Sets keys with tags in all ways, and returns them.
fn write(primary: &mut Node) -> [&'static str; 6] {
    primary.check("CACHE.SET plain v TAGS 1 t", "OK");
    primary.check("CACHE.SET timed v EX 100 TAGS 2 t u", "OK");
    for line in ["MULTI", "SET queued v", "CACHE.TAG queued t", "CACHE.SET both v PX 100000 TAGS 1 t", "EXEC"] {
        primary.call(line);
    }
    primary
        .check("EVAL \"redis.call('SET', KEYS[1], 'v') return redis.call('CACHE.TAG', KEYS[1], 't')\" 1 scripted", "1");
    primary.check("SET later v", "OK");
    primary.check("CACHE.TAG later t", "1");
    ["plain", "timed", "queued", "both", "scripted", "later"]
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_redis_gets_keys_with_tags() {
    check_gets_keys_with_tags(ServerKind::Redis);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_redis_8_gets_keys_with_tags() {
    check_gets_keys_with_tags(ServerKind::Redis8);
}

#[test]
#[cfg_attr(missing = "valkey-server", ignore = "needs valkey-server")]
fn a_valkey_gets_keys_with_tags() {
    check_gets_keys_with_tags(ServerKind::Valkey);
}

fn check_gets_keys_with_tags(kind: ServerKind) {
    let mut primary = Node::start();
    let mut replica = kind.start(&[]);
    follow(&mut replica, primary.address());
    let keys = write(&mut primary);
    settle(&mut [&mut primary, &mut replica]);
    for key in keys {
        replica.check(&format!("GET {key}"), "v");
        let has_ttl = ["timed", "both"].contains(&key);
        assert_eq!(replica.call(&format!("PTTL {key}")).as_int().is_some_and(|ttl| ttl > 0), has_ttl, "{kind:?} {key}");
    }
    assert!(!replica.log().contains("== CRITICAL =="), "{}", replica.log());
}

#[test]
fn a_promoted_replica_has_the_tags() {
    let (mut primary, mut replica) = (Node::start(), Node::start());
    follow(&mut replica, primary.address());
    let keys = write(&mut primary);
    settle(&mut [&mut primary, &mut replica]);
    replica.check("REPLICAOF NO ONE", "OK");
    replica.check("CACHE.TAGS timed", r#"["t", "u"]"#);
    replica.check("CACHE.INVALIDATE t", "6");
    for key in keys {
        replica.check(&format!("GET {key}"), "nil");
    }
}
