//! A value that cannot fit is refused before anything is changed or evicted.

use crate::testing::TestClient;
use larder_store::StoreOptions;

const LIMIT: usize = 4 << 20;

const OUT_OF_MEMORY: &str = "-OOM command not allowed when used memory > 'maxmemory'.";

/// A node with 100 strings, of which `k` is one.
fn node() -> TestClient {
    let mut client = TestClient::with(StoreOptions { memory_max: LIMIT as u64, ..StoreOptions::default() });
    (1..100).for_each(|number| client.check(&format!("SET key:{number} v"), "+OK"));
    client.check("SET k old", "+OK");
    client
}

/// Runs a line in which each `VALUE` stands for `len` bytes.
fn run(client: &mut TestClient, line: &str, len: usize) -> String {
    let value = vec![b'x'; len];
    let words: Vec<&[u8]> =
        line.split(' ').map(|word| if word == "VALUE" { &value[..] } else { word.as_bytes() }).collect();
    String::from_utf8_lossy(&client.call(&words)).trim_end().to_owned()
}

#[test]
fn no_command_stores_a_value_above_the_limit() {
    let mut client = node();
    for line in [
        "SET k VALUE",
        "SET k VALUE EX 100",
        "GETSET k VALUE",
        "MSET new 1 k VALUE",
        "APPEND k VALUE",
        "CACHE.SET k VALUE",
        "SETRANGE k 5000000 x",
        "SETBIT k 40000000 1",
        "BITFIELD k SET u8 40000000 1",
        "HSET new f VALUE",
        "LPUSH new VALUE",
        "SADD new VALUE",
        "ZADD new 1 VALUE",
        "XADD new * f VALUE",
        "BF.RESERVE new 0.01 10000000",
    ] {
        assert_eq!(run(&mut client, line, LIMIT + 1), OUT_OF_MEMORY, "{line}");
        client.check("GET k", "$3 old");
        client.check("DBSIZE", ":100");
    }
    let mut unlimited = TestClient::new();
    unlimited.check("SETRANGE k 5000000 x", ":5000001");
    let dump = unlimited.run_bytes("DUMP k");
    let payload = &dump[dump.iter().position(|&byte| byte == b'\n').unwrap() + 1..dump.len() - 2];
    assert!(client.call(&[b"RESTORE", b"k", b"0", payload, b"REPLACE"]).starts_with(b"-OOM"));
    client.check("GET k", "$3 old");
}

#[test]
fn parts_that_fit_only_one_by_one_are_refused() {
    let mut client = node();
    let len = LIMIT / 2;
    assert_eq!(run(&mut client, "MSET a VALUE b VALUE", len), OUT_OF_MEMORY);
    assert_eq!(run(&mut client, "HSET h f VALUE", len), ":1");
    assert_eq!(run(&mut client, "HSET h g VALUE", len), OUT_OF_MEMORY);
    assert_eq!(run(&mut client, "HSET h f VALUE", len), ":0", "a field can be replaced");
    client.check("COPY h copy", OUT_OF_MEMORY);
    client.check("DBSIZE", ":101");
}

#[test]
fn transactions_and_scripts_are_refused_too() {
    let mut client = node();
    client.check("MULTI", "+OK");
    client.check("DEL k", "+QUEUED");
    assert_eq!(run(&mut client, "SET k VALUE", LIMIT), OUT_OF_MEMORY);
    assert!(client.run("EXEC").starts_with("-EXECABORT"));
    let refused = client.run("EVAL \"return redis.call('set', KEYS[1], string.rep('x', 5000000))\" 1 k");
    assert!(refused.starts_with(OUT_OF_MEMORY), "{refused}");
    client.check("GET k", "$3 old");
}

#[test]
fn a_value_above_the_limit_of_its_tenant_is_refused() {
    let mut client = node();
    client.check("CACHE.RULE SET acme: max-memory 100kb", "+OK");
    client.check("SET acme:k old", "+OK");
    assert_eq!(run(&mut client, "SET acme:k VALUE", 200_000), OUT_OF_MEMORY);
    assert_eq!(run(&mut client, "MSET acme:short v other VALUE", 200_000), "+OK");
    for line in ["RENAME other acme:k", "COPY other acme:k REPLACE", "BITOP OR acme:k other"] {
        client.check(line, OUT_OF_MEMORY);
    }
    client.check("MGET acme:k acme:short", "*2 $3 old $1 v");
}

#[test]
fn a_replica_stores_what_its_primary_has_accepted() {
    let mut replica = TestClient::replica();
    replica.node.store.set_memory_max(LIMIT as u64);
    run(&mut replica, "SET k VALUE", LIMIT + 1);
    replica.run("SETRANGE k 5000000 x");
    replica.connect().check("STRLEN k", ":5000001");
    replica.connect().check("GETRANGE k 0 0", "$1 x");
}
