//! JSON commands: their replies, and how they work with keys, rules, replicas and limits.

use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;
use std::sync::atomic::Ordering::Relaxed;

/// The first line of the file explains its format.
const REPLIES: &str = include_str!("tests/replies.txt");

const START_MS: u64 = 1_700_000_000_000;

#[test]
fn replies_are_those_of_redis() {
    for protocol in [2, 3] {
        let mut client = TestClient::new();
        client.set_protocol(protocol);
        let mut lines = REPLIES.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
        let mut wrong = Vec::new();
        while let Some(line) = lines.next() {
            let in_resp2 = lines.next().unwrap().trim_start();
            let in_resp3 = lines.next_if(|line| line.starts_with("  ")).and_then(|line| line.strip_prefix("  RESP3: "));
            let expected = in_resp3.filter(|_| protocol == 3).unwrap_or(in_resp2);
            let seen = client.run(line).replace("\r\n", " ").replace('\n', "\\n");
            if seen.trim_end() != expected {
                wrong.push(format!("{line}\n  expected {expected}\n  got      {seen}"));
            }
        }
        assert!(wrong.is_empty(), "RESP{protocol}:\n{}", wrong.join("\n"));
    }
}

#[test]
fn documents_are_keys_like_others() {
    let mut client = TestClient::stopped_at(START_MS);
    client.check("JSON.SET k $ [1,2]", "+OK");
    client.check("SCAN 0 TYPE ReJSON-RL COUNT 100000", "*2 $1 0 *1 $1 k");
    client.check("EXPIRE k 100", ":1");
    client.check("CACHE.TAG k t", ":1");
    client.check("COPY k copy", ":1");
    assert_eq!(client.run_bytes("DUMP k"), client.run_bytes("DUMP copy"));
    client.check("JSON.SET k $ [3]", "+OK");
    client.check("TTL k", ":100");
    client.check("RENAME copy moved", "+OK");
    client.check("JSON.MGET k moved copy .", "*3 $3 [3] $5 [1,2] $-1");
    client.run("CACHE.INVALIDATE t");
    client.check("EXISTS k", ":0");
}

#[test]
fn only_changes_abort_transactions_and_reach_replicas() {
    let (mut client, replica) = TestClient::primary_with_replica(StoreOptions::default());
    client.check("JSON.SET k $ [1,[]]", "+OK");
    let mut watcher = client.connect();
    for (line, is_change) in [
        ("JSON.TOGGLE k $[0]", false),
        ("JSON.SET k $ 1 NX", false),
        ("JSON.ARRPOP k $[1]", false),
        ("JSON.ARRINSERT k $ 9 1", false),
        ("JSON.DEL k $.nothing", false),
        ("JSON.NUMINCRBY k $[0] 1", true),
        ("JSON.DEL k", true),
    ] {
        client.stream(replica);
        watcher.check("WATCH k", "+OK");
        client.run(line);
        let sent: Vec<Vec<u8>> = client.stream(replica).iter().map(|words| words.join(&b' ')).collect();
        assert_eq!(sent, Vec::from_iter(is_change.then(|| line.as_bytes().to_vec())), "{line}");
        watcher.check("MULTI", "+OK");
        watcher.check("EXEC", if is_change { "*-1" } else { "*0" });
    }
}

#[test]
fn the_format_of_a_reply_does_not_reach_replicas() {
    let (mut client, replica) = TestClient::primary_with_replica(StoreOptions::default());
    client.set_protocol(3);
    client.check("JSON.SET k $ [1,2]", "+OK");
    client.stream(replica);
    client.check("JSON.ARRPOP k FORMAT EXPAND $ 0", "*1 :1");
    client.check("JSON.ARRPOP k FORMAT EXPAND $.nothing", "*0");
    let sent: Vec<Vec<u8>> = client.stream(replica).iter().map(|words| words.join(&b' ')).collect();
    assert_eq!(sent, [b"JSON.ARRPOP k $ 0".to_vec()]);
}

#[test]
fn the_last_word_of_mget_is_no_key() {
    let mut client = TestClient::new();
    client.check("COMMAND GETKEYS JSON.MGET a b $", "*2 $1 a $1 b");
    client.check("ACL SETUSER u on nopass ~a +@json", "+OK");
    client.check("AUTH u any", "+OK");
    client.check("JSON.MGET a $", "*1 $-1");
    assert!(client.run("JSON.MGET a b $").starts_with("-NOPERM"));
    assert!(client.run("GET a").starts_with("-NOPERM"));
}

#[test]
fn a_document_cannot_outgrow_the_memory_limit() {
    let mut client = TestClient::with(StoreOptions { memory_max: 4 << 20, ..StoreOptions::default() });
    client.check(&format!("JSON.SET k $ [{}[]]", "[],".repeat(999)), "+OK");
    let (value, huge) = (format!("'\"{}\"'", "x".repeat(5000)), format!("'\"{}\"'", "x".repeat(5 << 20)));
    for line in [
        format!("JSON.SET k $[*] {value}"),
        format!("JSON.ARRAPPEND k $[*] {value}"),
        format!("JSON.MSET other $ 1 k $ {huge}"),
    ] {
        assert!(client.run(&line).starts_with("-OOM"), "{}", &line[..20]);
    }
    client.check("DBSIZE", ":1");
    client.check(&format!("JSON.ARRAPPEND k $[0] {value}"), "*1 :1");
}

#[test]
fn mset_sets_nothing_if_a_value_exceeds_a_limit() {
    let mut client = TestClient::new();
    client.check("JSON.SET k $ [1]", "+OK");
    let deepest = "[".repeat(127) + &"]".repeat(127);
    client.check(&format!("JSON.MSET k $[0] {deepest} other $ 2"), "-ERR recursion limit exceeded");
    client.check("JSON.MGET k other .", "*2 $3 [1] $-1");
    client.check("JSON.MSET k $ [] k $[0] 3", "+OK");
}

fn with_rule(fields: &str) -> TestClient {
    let mut client = TestClient::stopped_at(START_MS);
    client.check(&format!("CACHE.RULE SET hot: {fields}"), "+OK");
    client
}

#[test]
fn one_client_loads_a_document_while_others_wait() {
    let mut loader = with_rule("lease on");
    let mut waiter = loader.connect();
    loader.check("JSON.GET hot:1 $[0]", "$-1");
    waiter.check("JSON.GET hot:1 $[1]", "");
    assert!(matches!(waiter.ended, BatchEnd::Wait { .. }));
    loader.check("JSON.SET hot:1 $ [5,6]", "+OK");
    waiter.check("JSON.GET hot:1 $[1]", "$3 [6]");
    loader.check("TTL hot:1", ":-1");
}

#[test]
fn a_stale_document_is_served_during_its_refresh() {
    let mut loader = with_rule("lease on soft-ttl 10s stale-while-revalidate 1m");
    let mut reader = loader.connect();
    loader.check("JSON.SET hot:1 $ [1]", "+OK");
    loader.clock.stop_at(START_MS + 11_000);
    loader.check("JSON.GET hot:1 $[0]", "$-1");
    reader.check("JSON.GET hot:1 $[0]", "$3 [1]");
    loader.check("JSON.SET hot:1 $ [2]", "+OK");
    reader.check("JSON.GET hot:1 $[0]", "$3 [2]");
}

#[test]
fn a_document_does_not_stay_after_a_deletion_during_its_load() {
    let mut loader = with_rule("lease on");
    loader.check("JSON.GET hot:1", "$-1");
    loader.connect().check("JSON.DEL hot:1", ":0");
    loader.check("JSON.SET hot:1 $ [1]", "+OK");
    loader.check("TTL hot:1", ":-2");
}

#[test]
fn strings_are_read_as_json_only_under_a_rule() {
    let mut client = with_rule("absent-value null negative-ttl 5s");
    client.check("MSET hot:row [1,2] hot:text abc cold [1,2]", "+OK");
    client.check("JSON.SET hot:none $ null", "+OK");
    client.check("TTL hot:none", ":5");
    client.check("JSON.MGET hot:row hot:text cold hot:none $[1]", "*4 $3 [2] $-1 $-1 $4 null");
    client.check("JSON.GET hot:row [0]", "$1 1");
    client.check("GET hot:row", "$5 [1,2]");
    for line in
        ["JSON.GET hot:text", "JSON.GET cold", "JSON.SET hot:text $ 1", "JSON.SET hot:row $[0] 1", "JSON.DEL cold"]
    {
        client.check(line, "-Existing key has wrong Redis type");
    }
    client.check("JSON.GET hot:row .nothing", "-ERR Path does not exist");
    client.check("JSON.SET hot:none $ [7]", "+OK");
    client.check("TTL hot:none", ":-1");
    client.check("JSON.DEL hot:row", ":1");
}

#[test]
fn a_replica_without_the_rule_follows_when_a_document_replaces_a_string() {
    let (mut client, number) = TestClient::primary_with_replica(StoreOptions::default());
    client.check("CACHE.RULE SET hot: lease on", "+OK");
    client.stream(number);
    client.check("SET hot:1 [1] PXAT 4000000000000", "+OK");
    client.check("JSON.MSET hot:1 $ [2] cold $ [3]", "+OK");
    let mut replica = TestClient::replica();
    for words in client.stream(number) {
        replica.call(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
    }
    let mut reader = replica.connect();
    reader.check("JSON.MGET hot:1 cold .", "*2 $3 [2] $3 [3]");
    reader.check("PEXPIRETIME hot:1", ":4000000000000");
}

fn replica_of_valkey() -> TestClient {
    let client = TestClient::replica();
    client.node.replication.follows_valkey.store(true, Relaxed);
    client
}

#[test]
fn the_writes_of_valkey_have_the_effect_that_they_have_there() {
    for line in include_str!("tests/valkey.txt").lines().filter(|line| !line.starts_with('#')) {
        let [before, write, after] = line.split(" | ").collect::<Vec<_>>()[..] else { panic!("{line}") };
        let (name, rest) = write.split_once(' ').unwrap();
        let mut client = replica_of_valkey();
        for command in [format!("JSON.SET k $ {before}"), format!("JSON.{name} k {rest}")] {
            client.run(&command.split(' ').map(|word| format!("{word:?}")).collect::<Vec<_>>().join(" "));
        }
        assert_eq!(client.run("JSON.GET k").split("\r\n").nth(1), Some(after), "{line}");
        assert_eq!(client.node.stats.unexpected_errors.load(Relaxed), 0, "{line}");
    }
}

#[test]
fn a_write_of_valkey_that_fails_or_may_differ_is_counted() {
    let mut client = replica_of_valkey();
    client.run(r#"JSON.SET k $ '{"l":[{"p":0},{}]}'"#);
    for (count, write) in [
        "JSON.SET k $.big 45232446983204764922041",
        "JSON.SET k $.l[*].p 9",
        "JSON.SET k $.a/b 9",
        "JSON.DEL k $.l[1:0:-1]",
        "MULTI; JSON.ARRINSERT k $.l 7 1; EXEC",
    ]
    .into_iter()
    .enumerate()
    {
        write.split("; ").for_each(|command| _ = client.run(command));
        assert_eq!(client.node.stats.unexpected_errors.load(Relaxed), count as u64 + 1, "{write}");
    }
}
