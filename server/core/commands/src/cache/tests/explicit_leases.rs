//! Clients that request leases explicitly, for keys with and without a rule.

use super::*;

impl RuleTest {
    /// A node without rules.
    fn bare() -> RuleTest {
        RuleTest { client: TestClient::stopped_at(START), now: START }
    }
}

/// The status, value and token that `CACHE.GET` returns.
fn cache_get(client: &mut TestClient, line: &str) -> (String, Option<String>, u64) {
    let reply = client.run(line);
    let words: Vec<&str> = reply.split("\r\n").filter(|word| !word.starts_with(['*', '$']) || *word == "$-1").collect();
    let of = |name: &str| {
        let at = words.iter().position(|word| *word == name).unwrap_or_else(|| panic!("{line}: {reply}"));
        words[at + 1].to_owned()
    };
    let value = Some(of("value")).filter(|value| value != "$-1");
    (of("status"), value, of("token")[1..].parse().unwrap())
}

fn some(value: &str) -> Option<String> {
    Some(value.to_owned())
}

#[test]
fn a_lease_needs_no_rule() {
    let mut test = RuleTest::bare();
    let mut other = test.client.connect();
    assert_eq!(cache_get(&mut test.client, "CACHE.GET a").0, "miss");
    let (status, value, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 2000");
    assert_eq!((&*status, value), ("lease", None));
    // Callers may share a connection, so only the token matters.
    for client in [&mut test.client, &mut other] {
        assert_eq!(cache_get(client, "CACHE.GET a LEASE 2000").0, "wait");
    }
    test.client.check(&format!("CACHE.FILL a {token} v PX 1000"), "+OK");
    assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 2000"), ("hit".to_owned(), some("v"), 0));
    other.check("GET a", "$1 v");
    test.pass(1_001);
    // The lease lasts for the requested time.
    let (_, _, late_token) = cache_get(&mut test.client, "CACHE.GET a LEASE 500");
    test.pass(501);
    assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 500").0, "lease");
    assert!(test.client.run(&format!("CACHE.FILL a {late_token} v")).starts_with("-NOLEASE "));
    for (line, expected) in [
        ("CACHE.GET a LEASE", "-ERR syntax error"),
        ("CACHE.GET a LEASE 0", "-ERR a lease must last from 1 to 86400000 milliseconds"),
        ("CACHE.GET a LEASE x", "-ERR value is not an integer or out of range"),
        ("CACHE.GET a WISH 10", "-ERR syntax error"),
    ] {
        test.client.check(line, expected);
    }
}

#[test]
fn a_client_can_set_how_long_a_value_is_served_stale() {
    let mut test = RuleTest::bare();
    let mut other = test.client.connect();
    test.client.check("CACHE.SET a old PX 1000 STALE 5000", "+OK");
    test.client.check("GET a", "$3 old");
    test.pass(1_001);
    // For a plain GET the value has expired.
    test.client.check("GET a", "$-1");
    test.client.check("EXISTS a", ":0");
    let (status, value, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
    assert_eq!((&*status, value), ("lease", some("old")));
    assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 1000"), ("stale".to_owned(), some("old"), 0));
    // After the failed load the old value is served for a while, and no lease is granted.
    test.client.check(&format!("CACHE.FAIL a {token}"), ":1");
    test.client.check(&format!("CACHE.FAIL a {token}"), ":0");
    assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 1000").0, "stale");
    test.pass(1_001);
    assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 1000").0, "lease");
    test.pass(5_000);
    let (status, value, _) = cache_get(&mut other, "CACHE.GET a LEASE 1000");
    assert_eq!((&*status, value), ("lease", None));
    for (line, expected) in [
        ("CACHE.SET a v STALE 5000", "-ERR STALE and NEGATIVE require an expiry: EX, PX, EXAT or PXAT"),
        ("CACHE.SET a v PX 10 STALE 0", "-ERR STALE must be followed by a positive number of milliseconds"),
        ("CACHE.SET a v PX 10 STALE 5 NEGATIVE", "-ERR syntax error"),
    ] {
        test.client.check(line, expected);
    }
}

#[test]
fn one_client_can_refresh_an_existing_value() {
    let mut test = RuleTest::bare();
    let mut other = test.client.connect();
    test.client.check("CACHE.SET a v PX 1000", "+OK");
    let (status, value, token) = cache_get(&mut test.client, "CACHE.GET a REFRESH 1000");
    assert_eq!((&*status, value), ("lease", some("v")));
    assert_eq!(cache_get(&mut other, "CACHE.GET a REFRESH 1000"), ("hit".to_owned(), some("v"), 0));
    test.client.check(&format!("CACHE.FILL a {token} new PX 1000"), "+OK");
    other.check("GET a", "$3 new");
}

#[test]
fn negative_entries_need_no_rule() {
    let mut test = RuleTest::bare();
    let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
    test.client.check(&format!("CACHE.FILL a {token} (none) PX 1000 NEGATIVE"), "+OK");
    assert_eq!(cache_get(&mut test.client, "CACHE.GET a LEASE 1000"), ("negative".to_owned(), None, 0));
    test.client.check("GET a", "$6 (none)");
    test.client.check("DBSIZE", ":0");
    test.pass(1_001);
    assert_eq!(cache_get(&mut test.client, "CACHE.GET a LEASE 1000").0, "lease");
}

#[test]
fn a_rule_with_leases_overrides_the_client() {
    let mut test = RuleTest::new("lease on lease-wait 500ms absent-value (none) negative-ttl 5s");
    test.client.check("CACHE.SET hot:1 old PX 1000 STALE 5000", "+OK");
    test.pass(1_001);
    let (status, _, token) = cache_get(&mut test.client, "CACHE.GET hot:1 LEASE 1000");
    assert_eq!(status, "lease");
    assert_eq!(
        cache_get(&mut test.client, "CACHE.GET hot:1 LEASE 1000").0,
        "wait",
        "the rule serves nothing that is old"
    );
    test.client.check(&format!("CACHE.FILL hot:1 {token} (none) PX 9000 NEGATIVE"), "+OK");
    assert_eq!(cache_get(&mut test.client, "CACHE.GET hot:1 LEASE 1000").0, "negative");
    test.client.check("PTTL hot:1", ":5000");
}

#[test]
fn stale_values_are_served_as_the_rule_says() {
    for (rule, while_loading, after_failure) in [
        ("lease on stale-while-revalidate 5s", some("old"), None),
        ("lease on stale-if-error 5s", None, some("old")),
        ("lease on", None, None),
    ] {
        let mut test = RuleTest::new(rule);
        test.client.check("CACHE.SET hot:1 old PX 1000 STALE 5000", "+OK");
        test.pass(1_001);
        let (status, value, token) = cache_get(&mut test.client, "CACHE.GET hot:1 LEASE 1000");
        assert_eq!((&*status, value), ("lease", while_loading), "{rule}");
        let expected = after_failure.as_ref().map_or("$-1".to_owned(), |value| format!("${} {value}", value.len()));
        test.client.check(&format!("CACHE.FAIL hot:1 {token} GET"), &expected);
        // The next client gets the same answer, or the lease.
        let expected = if after_failure.is_some() { "stale" } else { "lease" };
        assert_eq!(cache_get(&mut test.client, "CACHE.GET hot:1 LEASE 1000").0, expected, "{rule}");
    }
}

#[test]
fn a_renewed_lease_outlasts_its_first_time_and_keeps_its_place_under_a_limit() {
    let mut test = RuleTest::new("lease on origin-concurrency 1");
    let mut other = test.client.connect();
    let (_, _, token) = cache_get(&mut test.client, "CACHE.GET hot:1 LEASE 1000");
    for _ in 0..5 {
        test.pass(900);
        other.check(&format!("CACHE.RENEW hot:1 {token} 1000"), ":1");
        assert_eq!(cache_get(&mut other, "CACHE.GET hot:1 LEASE 1000").0, "wait");
        assert_eq!(cache_get(&mut other, "CACHE.GET hot:2 LEASE 1000").0, "wait");
    }
    test.pass(1_001);
    assert_eq!(cache_get(&mut other, "CACHE.GET hot:1 LEASE 1000").0, "lease");
    other.check(&format!("CACHE.RENEW hot:1 {token} 1000"), ":0");
    other.check("CACHE.RENEW hot:1 1 -1", "-ERR a lease can be renewed for 0 to 86400000 milliseconds");
}

#[test]
fn a_released_lease_is_no_failure() {
    let mut test = RuleTest::bare();
    test.client.check("CACHE.SET a old PX 1000 STALE 5000", "+OK");
    test.pass(1_001);
    for _ in 0..5 {
        let (status, value, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
        assert_eq!((&*status, value), ("lease", some("old")));
        test.client.check(&format!("CACHE.RENEW a {token} 0"), ":1");
    }
}

#[test]
fn an_invalidated_lease_ends_whichever_connection_presents_it() {
    for (line, reply) in [("CACHE.RENEW a TOKEN 1000", ":0"), ("CACHE.FILL a TOKEN v", "-NOLEASE")] {
        let mut test = RuleTest::bare();
        let mut other = test.client.connect();
        let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
        other.check("CACHE.CLEAR a", "+OK");
        assert!(other.run(&line.replace("TOKEN", &token.to_string())).starts_with(reply), "{line}");
        assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 1000").0, "lease", "{line}");
    }
}

/// The commands that present a token, each with its reply if the lease is held, and if it is not.
const USES_OF_A_TOKEN: [(&str, &str, &str); 3] = [
    ("CACHE.RENEW a TOKEN 1000", ":1", ":0"),
    ("CACHE.FAIL a TOKEN", ":1", ":0"),
    ("CACHE.FILL a TOKEN v", "+OK", "-NOLEASE"),
];

#[test]
fn a_change_ends_the_lease_within_its_own_transaction_or_script() {
    let call = |line: &str| format!("redis.pcall('{}')", line.replace(' ', "', '"));
    for (line, if_held, if_ended) in USES_OF_A_TOKEN {
        for (change, expected) in [
            ("DEL b", if_held),
            ("DEL a", if_ended),
            ("SET a new", if_ended),
            ("RPUSH a new", if_ended),
            ("FLUSHDB", if_ended),
        ] {
            for is_script in [false, true] {
                let mut test = RuleTest::bare();
                let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
                let line = line.replace("TOKEN", &token.to_string());
                let script = format!(r#"EVAL "{} return {}" 2 a b"#, call(change), call(&line));
                let lines = if is_script { &[&*script][..] } else { &["MULTI", change, &line, "EXEC"] };
                let replies: Vec<String> = lines.iter().map(|line| test.client.run(line)).collect();
                let last = replies.last().unwrap().lines().last().unwrap();
                assert!(last.starts_with(expected), "{lines:?}: {last}");
            }
        }
    }
}

#[test]
fn a_token_is_valid_only_in_its_database() {
    for (line, if_held, if_ended) in USES_OF_A_TOKEN {
        let mut test = RuleTest::bare();
        let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
        let line = line.replace("TOKEN", &token.to_string());
        let mut other = test.client.connect();
        other.check("SELECT 1", "+OK");
        assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 1000").0, "lease");
        assert!(other.run(&line).starts_with(if_ended), "{line}");
        test.client.check(&line, if_held);
    }
}

#[test]
fn after_three_failures_nobody_waits_and_the_next_value_is_stored() {
    let mut test = RuleTest::bare();
    for of_others in ["wait", "wait", "wait", "miss", "miss"] {
        let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
        assert_eq!(cache_get(&mut test.client, "CACHE.GET a LEASE 1000").0, of_others);
        test.client.check(&format!("CACHE.FAIL a {token}"), ":1");
    }
    let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 1000");
    test.client.check(&format!("CACHE.FILL a {token} v"), "+OK");
}

#[test]
fn a_plain_read_holds_up_a_client_with_a_token_no_longer_than_others() {
    let mut test = RuleTest::new("lease on lease-wait 500ms");
    let mut other = test.client.connect();
    test.client.check("GET hot:1", "$-1");
    assert_eq!(cache_get(&mut other, "CACHE.GET hot:1 LEASE 1000").0, "wait");
    test.pass(501);
    assert_eq!(cache_get(&mut other, "CACHE.GET hot:1 LEASE 1000").0, "lease");
    test.client.check("GET hot:2", "$-1");
    assert_eq!(cache_get(&mut test.client, "CACHE.GET hot:2 LEASE 1000").0, "lease", "it does not wait for itself");
}

#[test]
fn nobody_waits_for_a_load_that_an_invalidation_has_outdated() {
    for invalidation in ["CACHE.INVALIDATE blue", "CACHE.CLEAR a"] {
        let mut test = RuleTest::bare();
        let mut other = test.client.connect();
        let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 2000");
        test.client.check(&format!("CACHE.RENEW a {token} 2000 TAGS 2 red blue"), ":1");
        // A later renewal keeps the tags, and one with another token changes nothing.
        test.client.check(&format!("CACHE.RENEW a {token} 2000"), ":1");
        other.check(&format!("CACHE.RENEW a {} 2000 TAGS 1 green", token + 1), ":0");
        other.run("CACHE.INVALIDATE green");
        other.run("CACHE.CLEAR b");
        assert_eq!(cache_get(&mut other, "CACHE.GET a LEASE 2000").0, "wait");
        other.run(invalidation);
        let (status, _, next) = cache_get(&mut other, "CACHE.GET a LEASE 2000");
        assert_eq!(status, "lease", "{invalidation}");
        test.client.check(&format!("CACHE.RENEW a {token} 2000"), ":0");
        // The next lease does not inherit the tags.
        other.run("CACHE.INVALIDATE red");
        other.check(&format!("CACHE.FILL a {next} new"), "+OK");
    }
}

#[test]
fn the_tags_of_a_lease_count_from_its_grant() {
    let mut test = RuleTest::bare();
    let (_, _, token) = cache_get(&mut test.client, "CACHE.GET a LEASE 2000");
    test.client.run("CACHE.INVALIDATE red");
    let renewal = format!("CACHE.RENEW a {token} 2000");
    test.client
        .check(&format!("{renewal} TAGS 2 red"), "-ERR TAGS must be followed by the number of tags and the tags");
    test.client.check(&format!("{renewal} TAGS 1 red blue"), "-ERR syntax error");
    test.client.check(&format!("{renewal} TAGS 1 red"), ":0");
    assert_eq!(cache_get(&mut test.client, "CACHE.GET a LEASE 2000").0, "lease");
}
