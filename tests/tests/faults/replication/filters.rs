//! Guards on replicas: Larder gets their filters, and Redis gets everything else.

use larder_tests::chain::{ServerKind, follow, settle};
use larder_tests::{Node, wait_until};

/// Writes keys under the rule, also in a transaction.
fn write(primary: &mut Node, name: &str) {
    primary.check(&format!("SET p:{name} v"), "OK");
    primary.check("MULTI", "OK");
    primary.check(&format!("SET p:{name}:1 v"), "QUEUED");
    primary.check("INCR other", "QUEUED");
    primary.call("EXEC");
}

#[test]
fn a_guard_works_on_a_promoted_replica() {
    let (mut primary, mut replica) = (Node::start(), Node::start());
    primary.check("CACHE.GUARD RESERVE g 0.0005 20000", "OK");
    primary.check("CACHE.RULE SET p: guard g", "OK");
    write(&mut primary, "before");
    let address = primary.address();
    follow(&mut replica, address);
    write(&mut primary, "after");
    primary.check("CACHE.GUARD ADD g p:named", "1");
    settle(&mut [&mut primary, &mut replica]);
    primary.check("FAILOVER", "OK");
    wait_until("the replica is promoted", || replica.text("ROLE").contains("master"));
    replica.check("CACHE.RULE SET p: guard g absent-value (none) negative-ttl 1s", "OK");
    replica.check("GET p:nosuch", r#""(none)""#);
    for key in ["p:before", "p:before:1", "p:after", "p:after:1", "p:named"] {
        replica.check(&format!("DEL {key}"), if key == "p:named" { "0" } else { "1" });
        replica.check(&format!("GET {key}"), "nil");
    }
    // A replica that promotes itself may lack the latest keys of its primary.
    settle(&mut [&mut replica, &mut primary]);
    primary.check("REPLICAOF NO ONE", "OK");
    primary.check("CACHE.RULE SET p: absent-value (none) negative-ttl 1s", "OK");
    primary.check("GET p:nosuch", "nil");
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_redis_replica_gets_everything_but_filters() {
    let mut primary = Node::start();
    let mut replica = ServerKind::Redis.start(&[]);
    primary.check("CACHE.GUARD RESERVE g 0.01 1000", "OK");
    primary.check("CACHE.RULE SET p: guard g", "OK");
    write(&mut primary, "before");
    let address = primary.address();
    follow(&mut replica, address);
    write(&mut primary, "after");
    settle(&mut [&mut primary, &mut replica]);
    for key in ["p:before", "p:before:1", "p:after", "p:after:1"] {
        replica.check(&format!("GET {key}"), "v");
    }
    replica.check("GET other", r#""2""#);
    replica.check("DBSIZE", "5");
    replica.check_matches("ROLE", r#"["slave", "127.0.0.1", #, "connected", #]"#);
}
