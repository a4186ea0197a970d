//! Rules in combination with other features.

use super::*;
use larder_wire::slot;

/// Whether a counter of the rule has this value.
fn counts(test: &mut RuleTest, name: &str, count: u64) -> bool {
    test.client.run("CACHE.STATS hot:").contains(&format!("{name}\r\n:{count}\r\n"))
}

#[test]
fn a_soft_ttl_limits_how_long_stale_values_are_served() {
    let mut test = RuleTest::new("lease on lease-time 1s soft-ttl 10s stale-while-revalidate 5s stale-if-error 20s");
    let mut other = test.client.connect();
    test.client.check("SET hot:1 v EX 60", "+OK");
    test.pass(10_500);
    test.client.check("GET hot:1", "$-1");
    other.check("GET hot:1", "$1 v");
    test.pass(5_000);
    // The load took too long and failed. Then a lease is granted again, and no other client gets a value that old.
    other.check("GET hot:1", "$1 v");
    test.pass(1_000);
    other.check("GET hot:1", "$-1");
    test.client.connect().check("GET hot:1", "");
    test.pass(20_000);
    test.client.check("GET hot:1", "$-1");
    test.client.connect().check("GET hot:1", "");
    assert!(counts(&mut test, "stale_hits", 2));
}

#[test]
fn the_circuit_breaker_serves_stale_values_after_failed_loads() {
    let mut test = RuleTest::new("lease on lease-time 1s back-off 5s stale-while-revalidate 60s circuit-breaker 3");
    let mut other = test.client.connect();
    for number in 0..9 {
        test.client.check(&format!("SET hot:{number} old PX 100"), "+OK");
    }
    test.pass(101);
    for number in 0..3 {
        let reply = test.client.run(&format!("CACHE.GET hot:{number}"));
        let token = reply.split("token\r\n:").nth(1).and_then(|rest| rest.split("\r\n").next()).expect("it is sent");
        test.client.check(&format!("CACHE.FAIL hot:{number} {token}"), ":1");
    }
    // No client has requested these yet.
    other.check("GET hot:3", "$3 old");
    other.check("GET hot:4", "$3 old");
    other.check("GET hot:missing", "$-1");
    test.pass(5_000);
    other.check("GET hot:5", "$-1");
    test.client.check("GET hot:5", "$3 old");
    test.client.check("GET hot:6", "$3 old");
    other.check("SET hot:5 new", "+OK");
    // The origin answers again.
    test.client.check("GET hot:6", "$-1");
    other.check("GET hot:7", "$-1");
}

#[test]
fn subscribers_get_no_lease() {
    let mut test = RuleTest::new("lease on lease-wait 500ms");
    let mut listener = test.client.connect();
    listener.set_protocol(3);
    listener.run("HELLO 3");
    listener.run("SUBSCRIBE news");
    listener.check("GET hot:1", "_");
    assert!(counts(&mut test, "leases_granted", 0));
    test.client.check("GET hot:1", "$-1");
    assert!(counts(&mut test, "leases_granted", 1));
    // It does not wait either.
    listener.check("GET hot:1", "_");
}

#[test]
fn a_renamed_key_follows_its_new_rule_once_it_is_set() {
    let mut test = RuleTest::new("lease on stale-while-revalidate 30s");
    let mut other = test.client.connect();
    test.client.check("CACHE.RULE SET warm: lease on soft-ttl 10s", "+OK");
    for (line, expected) in [("RENAME hot:1 warm:1", "+OK"), ("COPY hot:1 warm:1 REPLACE", ":1")] {
        test.client.check("SET hot:1 v PX 1000", "+OK");
        test.client.check(line, expected);
        test.client.check("PTTL warm:1", ":1000");
        test.pass(1_001);
        // The stale value of the old name is not served under the new one.
        test.client.check("GET warm:1", "$-1");
        other.check("MGET warm:1", "*1 $-1");
        test.client.check("SET warm:1 w EX 60", "+OK");
        test.client.check("TTL warm:1", ":60");
        test.client.check("DEL warm:1 hot:1", ":1");
        // The nil of the MGET has had no write.
        test.pass(10_000);
    }
}

#[test]
fn expired_values_get_no_new_ttl() {
    let mut test = RuleTest::new("lease on stale-while-revalidate 30s");
    let mut other = test.client.connect();
    test.client.check("SET hot:1 v PX 100", "+OK");
    test.pass(101);
    for line in ["EXPIRE hot:1 100", "PEXPIRE hot:1 100 XX", "PERSIST hot:1"] {
        other.check(line, ":0");
    }
    other.check("GETEX hot:1 EX 100", "$-1");
    test.client.check("GET hot:1", "$1 v");
    other.check("GET hot:1", "$1 v");
    test.pass(30_000);
    other.check("GET hot:1", "$-1");
}

#[test]
fn changing_rules_leaves_values_alone() {
    let mut test = RuleTest::new("lease on soft-ttl 10s stale-while-revalidate 30s absent-value none negative-ttl 5s");
    test.client.check("MSET hot:1 a hot:2 b cold c", "+OK");
    test.client.check("CACHE.SET hot:3 d EX 60 TAGS 1 t", "+OK");
    for line in [
        "CACHE.RULE SET hot: ttl-jitter 50%",
        "CACHE.RULE SET hot: max-entries 100",
        "CACHE.RULE SET hot:1 guard nobody",
        "CACHE.RULE SET hot: lease on lease-wait 1s",
        "CACHE.RULE DEL hot:1",
        "CACHE.RULE DEL hot:",
    ] {
        test.client.run(line);
        test.client.check("MGET hot:1 hot:2 hot:3 cold", "*4 $1 a $1 b $1 d $1 c");
        test.client.check("TTL hot:1", ":-1");
        test.client.check("DBSIZE", ":4");
    }
}

#[test]
fn the_same_seed_gives_the_same_random_choices() {
    let ttls = || {
        let drawn = || {
            larder_store::seed_random(7);
            let mut test = RuleTest::new("ttl-jitter 50%");
            let ttls: Vec<String> = (0..20)
                .map(|number| {
                    test.client.check(&format!("SET hot:{number} v PX 100000"), "+OK");
                    test.client.run(&format!("PTTL hot:{number}"))
                })
                .collect();
            assert!(counts(&mut test, "ttls_shortened", 20));
            ttls
        };
        std::thread::spawn(drawn).join().expect("it ends")
    };
    let first = ttls();
    assert_eq!(first, ttls());
    assert!(first.iter().any(|ttl| *ttl != first[0]));
}

#[test]
fn leases_end_and_waiting_clients_are_redirected_when_the_slot_moves() {
    let mut holder = TestClient::in_cluster();
    holder.clock.stop_at(START);
    let (mut waits, mut later) = (holder.connect(), holder.connect());
    holder.node.rules.set_cluster_rules(&[("b".to_owned(), "lease on lease-wait 5s".to_owned())].into());
    let token = field(&mut holder, "b", "token");
    waits.check("GET b", "");
    let slot = slot::of(b"b").number();
    holder.move_slot(slot, 2);
    waits.check("GET b", "-MOVED 3300 10.0.0.3:7003");
    // The slot comes back, and other nodes may have changed the key meanwhile.
    holder.move_slot(slot, 1);
    let refused = holder.run(&format!("CACHE.FILL b {} late", &token[1..]));
    assert!(refused.starts_with("-NOLEASE "), "{refused}");
    later.check("GET b", "$-1");
    waits.check("GET b", "");
}

#[test]
fn a_value_that_a_client_has_waited_for_is_tracked() {
    let mut test = RuleTest::new("lease on");
    let mut reader = test.client.connect();
    reader.run("HELLO 3");
    assert!(reader.run("CLIENT TRACKING ON").starts_with("+OK"));
    test.client.check("GET hot:1", "$-1");
    reader.check("GET hot:1", "");
    test.client.check("SET hot:1 v", "+OK");
    assert!(reader.run("GET hot:1").starts_with("$1\r\nv\r\n"));
    reader.session.client.take_inbox();
    test.client.check("SET hot:1 w", "+OK");
    assert!(reader.session.client.take_inbox().is_some(), "it is notified of the change");
}
