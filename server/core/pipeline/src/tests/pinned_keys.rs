//! On a full node, a transaction or script loses no key between two of its commands.

use crate::testing::TestClient;
use larder_store::StoreOptions;

const LIMIT: u64 = 5 << 20;
const VALUE_LEN: usize = 300_000;
const POLICIES: [&str; 4] = ["larder", "allkeys-larder", "allkeys-lru", "allkeys-random"];
const ROUNDS: usize = 60;

fn node(policy: &str) -> TestClient {
    let mut client = TestClient::with(StoreOptions { memory_max: LIMIT, ..StoreOptions::default() });
    client.check(&format!("CONFIG SET maxmemory-policy {policy} compress-values no"), "+OK");
    client
}

fn set_long(client: &mut TestClient, key: &str) {
    client.call(&[b"SET", key.as_bytes(), &[b'x'; VALUE_LEN]]);
}

fn evicted(client: &TestClient) -> u64 {
    client.node.store.totals().counters.evicted
}

/// The integers in a reply.
fn integers(reply: &[u8]) -> Vec<usize> {
    String::from_utf8_lossy(reply).lines().filter_map(|line| line.strip_prefix(':')?.parse().ok()).collect()
}

#[test]
fn a_transaction_appends_to_the_value_that_it_has_seen() {
    // `CONFIG GET` makes the transaction take the barrier.
    for first in ["PING", "CONFIG GET port"] {
        for policy in POLICIES {
            let mut client = node(policy);
            for round in 0..ROUNDS {
                let key = format!("k{round}");
                set_long(&mut client, &key);
                client.check("MULTI", "+OK");
                client.check(first, "+QUEUED");
                client.check(&format!("STRLEN {key}"), "+QUEUED");
                set_long(&mut client, &format!("other{round}"));
                client.call(&[b"APPEND", key.as_bytes(), &[b'y'; VALUE_LEN]]);
                let lengths = integers(&client.call(&[b"EXEC"]));
                assert_eq!(lengths[1], lengths[0] + VALUE_LEN, "{policy}, {first}");
            }
            assert!(evicted(&client) > 50);
        }
    }
}

#[test]
fn a_watched_key_stays_until_the_transaction_uses_it() {
    for policy in POLICIES {
        let mut client = node(policy);
        let mut committed = 0;
        for round in 0..ROUNDS {
            let key = format!("{{{round}}}watched");
            set_long(&mut client, &key);
            client.check(&format!("WATCH {key}"), "+OK");
            let seen = integers(&client.run_bytes(&format!("STRLEN {key}")));
            client.check("MULTI", "+OK");
            set_long(&mut client, &format!("{{{round}}}other"));
            client.check(&format!("STRLEN {key}"), "+QUEUED");
            let found = integers(&client.call(&[b"EXEC"]));
            assert!(found.is_empty() || found == seen, "{policy}: {found:?} after {seen:?}");
            committed += found.len();
        }
        assert!(committed > ROUNDS / 2 && evicted(&client) > 50, "{policy}: {committed}");
    }
}

#[test]
fn a_script_finds_the_keys_that_it_has_written_or_listed() {
    const WRITES: &str = "for i = 1, 4 do redis.call('SET', ARGV[1] .. i, string.rep('x', 300000)) end ";
    let written =
        format!("{WRITES} return 4 - redis.call('EXISTS', ARGV[1] .. 1, ARGV[1] .. 2, ARGV[1] .. 3, ARGV[1] .. 4)");
    let listed = format!(
        "local keys = redis.call('KEYS', '*') {WRITES} return #keys - redis.call('EXISTS', 'none', unpack(keys))"
    );
    for script in [written, listed] {
        for policy in POLICIES {
            let mut client = node(policy);
            for round in 0..ROUNDS {
                let missing = client.call(&[b"EVAL", script.as_bytes(), b"0", format!("{{{round}}}").as_bytes()]);
                assert_eq!(missing, b":0\r\n", "{policy}: {script}");
            }
            client.check("SET last v", "+OK");
            assert!(client.node.store.used_bytes() <= LIMIT, "{policy}");
        }
    }
}

#[test]
fn a_quota_spares_the_keys_of_a_transaction_until_its_end() {
    let mut client = TestClient::new();
    client.check("CACHE.RULE SET t: max-entries 2", "+OK");
    client.check("MULTI", "+OK");
    for command in ["SET t:1 v", "SET t:2 v", "SET t:3 v", "SET t:4 v", "EXISTS t:1 t:2 t:3 t:4"] {
        client.check(command, "+QUEUED");
    }
    client.check("EXEC", "*5 +OK +OK +OK +OK :4");
    let store = &client.node.store;
    for number in store.stripes() {
        store.sweep(number, store.context(1));
    }
    client.check("DBSIZE", ":2");
}

#[test]
fn a_script_that_writes_many_times_the_limit_keeps_its_keys_until_its_end() {
    let script = "for i = 1, 400 do redis.call('SET', 'k' .. i, string.rep('x', 100000)) end \
                  local found = 0 for i = 1, 400 do found = found + redis.call('EXISTS', 'k' .. i) end return found";
    for policy in POLICIES {
        let mut client = node(policy);
        assert_eq!(client.call(&[b"EVAL", script.as_bytes(), b"0"]), b":400\r\n", "{policy}");
        for _ in 0..400 {
            client.check("SET last v", "+OK");
        }
        assert!(client.node.store.used_bytes() <= LIMIT, "{policy}");
    }
}

#[test]
fn a_long_transaction_of_a_tenant_evicts_no_keys_of_others() {
    let mut client = node("allkeys-larder");
    client.check("CACHE.RULE SET t: max-memory 500kb", "+OK");
    let value = "v".repeat(1000);
    for number in 0..500 {
        client.check(&format!("SET other:{number} {value}"), "+OK");
    }
    client.check("CONFIG SET maxmemory 8mb", "+OK");
    client.check("MULTI", "+OK");
    for number in 0..20_000 {
        client.check(&format!("SET t:{number} {value}"), "+QUEUED");
    }
    client.call(&[b"EXEC"]);
    for number in 0..500 {
        client.check(&format!("EXISTS other:{number}"), ":1");
    }
}
