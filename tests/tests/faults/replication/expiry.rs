//! The primary decides when a key expires. A replica only hides expired keys.

use larder_tests::chain::{ReplicationPair, follow, for_pairs, settle};
use larder_tests::{Node, wait_until};

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn the_primary_deletes_expired_keys_on_the_replica() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        pair.primary.check("SET short life PX 100", "OK");
        pair.primary.check("RPUSH list a b", "2");
        pair.primary.check("PEXPIRE list 150", "1");
        pair.primary.check("SET stays 'for ever'", "OK");
        wait_until("only one is left", || {
            pair.replica.text("GET stays") == "for ever" && pair.replica.int("DBSIZE") == 1
        });
        wait_until("the primary has no other", || pair.primary.int("DBSIZE") == 1);
        pair.settle_and_compare();
    });
}

/// Sets a key `k` with a short TTL, runs `put`, and stalls the link once the replica has the writes.
fn put_and_stall(pair: &mut ReplicationPair, put: impl Fn(&mut Node, u64)) {
    // The shorter times are not enough where the machine has much else to do.
    for millis in [1_000, 3_000, 8_000] {
        pair.primary.check(&format!("SET k v PX {millis}"), "OK");
        put(&mut pair.primary, millis);
        pair.settle();
        pair.link.stall();
        if pair.replica.int("PTTL k") > 300 {
            return;
        }
        pair.link.heal();
    }
    panic!("a key that lives for seconds does not reach the replica in time");
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_stalled_replica_hides_expired_keys_but_keeps_them() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        put_and_stall(&mut pair, |primary, millis| {
            primary.call("DEL set");
            primary.call("SADD set a b");
            primary.check(&format!("PEXPIRE set {millis}"), "1");
        });
        wait_until("the key has expired on the replica", || pair.replica.text("GET k") == "nil");
        wait_until("the set has expired too", || pair.replica.int("SCARD set") == 0);
        pair.replica.check("EXISTS k set", "0");
        pair.replica.check("TTL k", "-2");
        pair.replica.check("TYPE k", "none");
        pair.replica.check("STRLEN k", "0");
        pair.replica.check("SMEMBERS set", "[]");
        pair.replica.check("MGET k", "[nil]");
        // The replica must not delete them.
        pair.replica.check("DBSIZE", "2");
        wait_until("the primary deletes them", || pair.primary.int("DBSIZE") == 0);
        pair.replica.check("DBSIZE", "2");
        pair.link.heal();
        wait_until("the deletes are replicated", || pair.replica.int("DBSIZE") == 0);
        pair.settle_and_compare();
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_key_persisted_on_the_primary_reappears_on_the_replica() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        wait_until("the key is persisted before it expires", || {
            pair.link.heal();
            put_and_stall(&mut pair, |_, _| ());
            pair.primary.int("PERSIST k") == 1
        });
        wait_until("the key has expired on the stalled replica", || pair.replica.text("GET k") == "nil");
        pair.link.heal();
        wait_until("it is back", || pair.replica.text("GET k") == "v");
        pair.replica.check("TTL k", "-1");
        pair.settle_and_compare();
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_promoted_replica_expires_keys_itself() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        put_and_stall(&mut pair, |primary, _| primary.check("SET stays 1", "OK"));
        wait_until("the key has expired on the replica", || pair.replica.text("GET k") == "nil");
        pair.replica.check("DBSIZE", "2");
        pair.replica.check("REPLICAOF NO ONE", "OK");
        wait_until("it is deleted", || pair.replica.int("DBSIZE") == 1);
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_full_resync_omits_expired_keys() {
    for_pairs(|[first, second]| {
        let mut primary = first.start(&[]);
        let mut replica = second.start(&[]);
        primary.check("DEBUG SET-ACTIVE-EXPIRE 0", "OK");
        primary.check("SET k v PX 1", "OK");
        primary.check("SET later v EX 10000", "OK");
        // A read of the key would delete it.
        primary.check("DEBUG SLEEP 0.01", "OK");
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        replica.check("EXISTS k", "0");
        assert_eq!(replica.int("PEXPIRETIME later"), primary.int("PEXPIRETIME later"));
    });
}
