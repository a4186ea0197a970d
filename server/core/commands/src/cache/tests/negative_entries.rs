//! Negative entries: deletion by pattern, and the markers of frameworks.

use super::*;
use larder_store::StoreOptions;

const RULE: &str = "absent-value none negative-ttl 5s";

#[test]
fn scans_list_a_negative_entry_and_leave_it_alone() {
    for (line, cursor) in [
        ("KEYS *", ""),
        ("KEYS hot:*", ""),
        ("SCAN 0", "*2 $1 0 "),
        ("SCAN 0 MATCH hot:? TYPE string", "*2 $1 0 "),
        (r#"EVAL "return redis.call('KEYS', 'hot:*')" 0"#, ""),
    ] {
        let mut test = RuleTest::new(RULE);
        test.client.check("SET hot:1 none", "+OK");
        test.client.check(line, &format!("{cursor}*1 $5 hot:1"));
        test.client.check("GET hot:1", "$4 none");
        test.pass(5_001);
        test.client.check(line, &format!("{cursor}*0"));
    }
}

#[test]
fn a_negative_entry_is_listed_after_its_rule_is_gone() {
    let mut test = RuleTest::new(RULE);
    test.client.check("SET hot:1 none", "+OK");
    test.client.check("CACHE.RULE DEL hot:", ":1");
    test.client.check("KEYS hot:*", "*1 $5 hot:1");
}

#[test]
fn a_deletion_by_pattern_is_replicated() {
    let (mut client, replica) = TestClient::primary_with_replica(StoreOptions::default());
    client.check("CACHE.RULE SET hot: absent-value none negative-ttl 1h", "+OK");
    client.check("SET hot:1 none", "+OK");
    client.check(r#"EVAL "return redis.call('DEL', unpack(redis.call('KEYS', '*')))" 0"#, ":1");
    client.check("GET hot:1", "$-1");
    assert!(client.stream(replica).contains(&vec![b"DEL".to_vec(), b"hot:1".to_vec()]));
}

#[test]
fn a_replica_recognises_and_lists_negative_entries() {
    let mut primary = TestClient::replica();
    let mut client = primary.connect();
    client.check("CACHE.RULE SET hot: absent-marker django negative-ttl 5s", "+OK");
    primary.run("SET hot:1 N. PXAT 4000000000000");
    client.check("DBSIZE", ":0");
    client.check("KEYS hot:*", "*1 $5 hot:1");
}

#[test]
fn a_conditional_write_of_a_marker_is_no_lock() {
    for lease in ["on", "off"] {
        let mut test = RuleTest::new(&format!("lease {lease} absent-marker django negative-ttl 5s"));
        // Django's `get_or_set`.
        test.client.check("GET hot:1", "$-1");
        test.client.check(r#"SET hot:1 "\x80\x05N." NX EX 300"#, "+OK");
        assert_eq!(test.client.run_bytes("GET hot:1"), b"$4\r\n\x80\x05N.\r\n");
        test.client.check("TTL hot:1", ":5");
        test.client.check("DBSIZE", ":0");
        test.client.check("SET hot:lock token NX EX 300", "+OK");
        test.client.check("SET hot:lock N. NX EX 300", "$-1");
        test.client.check("TTL hot:lock", ":300");
    }
    let mut test = RuleTest::new("absent-marker json negative-ttl 5s");
    test.client.check("JSON.SET hot:1 $ null NX", "+OK");
    test.client.check("TTL hot:1", ":5");
    test.client.check("DBSIZE", ":0");
}
