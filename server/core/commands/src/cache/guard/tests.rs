//! Guards, as the connections of one node see them.

use super::*;
use larder_engine::cache::SLOT_TAGS;
use larder_engine::session::SessionKind;
use larder_operations::guards::NAME_MAX;
use larder_pipeline::testing::TestClient;
use larder_store::{Eviction, StoreOptions};
use std::collections::HashSet;

/// Runs a command until it no longer yields.
fn run(client: &mut TestClient, line: &str) -> String {
    use larder_pipeline::dispatch::BatchEnd;
    loop {
        let reply = client.run(line);
        if !matches!(client.ended, BatchEnd::Wait { .. }) {
            return reply.trim_end().replace("\r\n", " ");
        }
        assert_eq!(reply, "");
    }
}

fn guarded(rule: &str) -> TestClient {
    let mut client = TestClient::new().stopped();
    assert_eq!(run(&mut client, "CACHE.GUARD RESERVE known 0.001 20000"), "+OK");
    client.check("CACHE.GUARD ADD known p:1 p:2 p:3", ":3");
    client.check(&format!("CACHE.RULE SET p: guard known {rule}"), "+OK");
    client
}

fn count(client: &mut TestClient, name: &str) -> u64 {
    let reply = client.run("CACHE.STATS p:");
    let (_, rest) = reply.split_once(&format!("{name}\r\n:")).expect("it is counted");
    rest.split('\r').next().unwrap().parse().unwrap()
}

#[test]
fn the_hash_tags_of_slots_never_change() {
    let tags: HashSet<&[u8]> = SLOT_TAGS.iter().map(|tag| tag.split(|letter| *letter == 0).next().unwrap()).collect();
    assert_eq!(tags.len(), usize::from(SLOTS));
    let mut name = FilterName::EMPTY;
    for slot in 0..SLOTS {
        assert_eq!(slot::of(name.write(b"guard", slot)).number(), slot);
    }
    // The names of saved filters depend on these tags.
    let shown = |slot: u16| String::from_utf8_lossy({ FilterName::EMPTY }.write(b"g", slot)).into_owned();
    assert_eq!([0, 1, 8191, 16383].map(shown), ["g:{1bz}", "g:{emj}", "g:{7ho}", "g:{hia}"]);
    let longest = [b'g'; larder_rules::GUARD_MAX];
    assert!((0..SLOTS).all(|slot| name.write(&longest, slot).len() <= NAME_MAX));
}

#[test]
fn unknown_keys_that_pass_an_unusable_guard_are_counted() {
    let mut client = guarded("");
    let bypasses_after_reads = |client: &mut TestClient| {
        client.check("GET p:1", "$-1");
        client.check("GET p:nosuch", "$-1");
        count(client, "guard_bypasses")
    };
    assert_eq!(bypasses_after_reads(&mut client), 0);
    assert_eq!(run(&mut client, "CACHE.GUARD RESERVE known 0.001 20000 REPLACE"), "+OK");
    client.check("CACHE.GUARD ADD known p:1", ":1");
    assert_eq!(bypasses_after_reads(&mut client), 1);
    client.check("SADD names p:1", ":1");
    assert_eq!(run(&mut client, "CACHE.GUARD LOAD known names"), ":0");
    assert_eq!(bypasses_after_reads(&mut client), 1);
    assert_eq!(run(&mut client, "CACHE.GUARD DEL known"), ":16384");
    assert_eq!(bypasses_after_reads(&mut client), 3);
}

#[test]
fn a_load_fails_if_its_guard_is_replaced_meanwhile() {
    let mut client = guarded("");
    let names: String = (0..100_000).map(|number| format!(" p:{number}")).collect();
    client.check(&format!("RPUSH names{names}"), ":100000");
    let mut other = client.connect();
    let mut load_during = |reserve: &str| {
        assert_eq!(client.run("CACHE.GUARD LOAD known names"), "", "it takes several steps");
        assert_eq!(run(&mut other, reserve), "+OK");
        run(&mut client, "CACHE.GUARD LOAD known names")
    };
    assert!(load_during("CACHE.GUARD RESERVE unrelated 0.001 1000").starts_with(':'));
    assert!(
        load_during("CACHE.GUARD RESERVE known 0.001 1000 REPLACE").starts_with("-TRYAGAIN the guard was reserved")
    );
    assert!(run(&mut client, "CACHE.GUARD INFO known").ends_with("incomplete :16384"));
    assert!(run(&mut client, "CACHE.GUARD LOAD known names").starts_with(':'));
    assert!(run(&mut client, "CACHE.GUARD INFO known").ends_with("incomplete :0"));
}

#[test]
fn unknown_keys_are_answered_at_once() {
    let mut client = guarded("lease on");
    let mut other = client.connect();
    client.check("GET p:nosuch", "$-1");
    other.check("GET p:nosuch", "$-1");
    assert_eq!((count(&mut client, "guarded"), count(&mut client, "leases_granted")), (2, 0));
    assert!(
        client.run("CACHE.GET p:nosuch").starts_with("*16\r\n$6\r\nstatus\r\n$8\r\nnegative\r\n$5\r\nvalue\r\n$-1")
    );
    // A known key is loaded.
    client.check("GET p:1", "$-1");
    assert!(client.run("CACHE.GET p:2").contains("lease"));
    assert_eq!((count(&mut client, "guarded"), count(&mut client, "leases_granted")), (3, 2));
    client.check("GET elsewhere", "$-1");
    assert!(
        client
            .run("CACHE.RULE EXPLAIN p:1")
            .contains("If the guard 'known' does not know it, a GET returns nil at once")
    );
}

#[test]
fn unknown_keys_return_the_rules_absent_value() {
    let mut client = guarded("absent-value (none) negative-ttl 10s");
    client.check("GET p:nosuch", "$6 (none)");
    client.check("EXISTS p:nosuch", ":0");
    client.check("GET p:1", "$-1");
    client.check("SET p:nosuch (none)", "+OK");
    client.check("CACHE.ABSENT p:nosuch", "+OK");
    client.check("DEL p:nosuch", ":1");
    client.check("GET p:nosuch", "$6 (none)");
    // In a transaction, too.
    client.check("MULTI", "+OK");
    client.check("GET p:nosuch", "+QUEUED");
    client.check("EXEC", "*1 $6 (none)");
}

#[test]
fn no_encoding_of_a_marker_makes_a_key_known() {
    let mut client = guarded("absent-marker django negative-ttl 10s");
    for line in [r#"SET p:nosuch "\x80\x05N.""#, "SET p:nosuch N. NX", "CACHE.ABSENT p:nosuch"] {
        client.check(line, "+OK");
        client.check("KEYS *", "*1 $8 p:nosuch");
        client.check("DEL p:nosuch", ":1");
        assert_eq!(client.run_bytes("GET p:nosuch"), b"$4\r\n\x80\x02N.\r\n", "{line}");
    }
}

#[test]
fn client_side_caches_are_told_of_added_keys() {
    let mut client = guarded("absent-value (none) negative-ttl 10s");
    let mut other = client.connect();
    other.run("HELLO 3");
    other.check("CLIENT TRACKING ON", "+OK");
    other.check("GET p:nosuch", "$6 (none)");
    client.check("CACHE.GUARD ADD known p:nosuch", ":1");
    other.check("PING", "+PONG >2 $10 invalidate *1 $8 p:nosuch");
    other.check("GET p:nosuch", "_");
}

#[test]
fn every_write_adds_its_keys() {
    let mut client = guarded("");
    client.check("SET x:k v", "+OK");
    for (line, key) in [
        ("SET p:a v", "p:a"),
        ("SETNX p:b v", "p:b"),
        ("SET p:c v NX EX 10", "p:c"),
        ("MSET p:d v x:d v p:e v", "p:e"),
        ("APPEND p:f v", "p:f"),
        ("INCR p:g", "p:g"),
        ("SETRANGE p:h 3 v", "p:h"),
        ("SETBIT p:i 3 1", "p:i"),
        ("RENAME x:d p:j", "p:j"),
        ("COPY x:k p:k", "p:k"),
        ("GETSET p:l v", "p:l"),
        ("BITOP NOT p:m x:k", "p:m"),
        ("SETEX p:n 10 v", "p:n"),
        ("PFADD p:o v", "p:o"),
    ] {
        client.check(&format!("GET {key}"), "$-1");
        let before = count(&mut client, "guarded");
        assert!(before > 0, "{key}");
        client.run(line);
        client.check(&format!("DEL {key}"), ":1");
        client.check(&format!("GET {key}"), "$-1");
        assert_eq!(count(&mut client, "guarded"), before, "{line}");
    }
    client.check("MULTI", "+OK");
    client.check("SET p:z v", "+QUEUED");
    client.check("DEL p:z", "+QUEUED");
    client.run("EXEC");
    let before = count(&mut client, "guarded");
    client.check("GET p:z", "$-1");
    assert_eq!(count(&mut client, "guarded"), before);
    // Keys that are no strings, or do not exist in the end, are not added.
    client.check("SADD p:set a", ":1");
    client.check("SET p:gone v PXAT 1", "+OK");
    client.check("DEL p:set", ":1");
    client.check("GET p:set", "$-1");
    client.check("GET p:gone", "$-1");
    assert_eq!(count(&mut client, "guarded"), before + 2);
}

#[test]
fn a_missing_filter_denies_nothing() {
    let mut client = guarded("lease on");
    let filter = format!("known:{{{}}}", tag_of(b"p:nosuch"));
    assert!(client.run(&format!("BF.EXISTS {filter} p:nosuch")).starts_with(":0"));
    client.check(&format!("DEL {filter}"), ":1");
    client.check("GET p:nosuch", "$-1");
    assert_eq!((count(&mut client, "guarded"), count(&mut client, "leases_granted")), (0, 1));
    client.check(&format!("SET {filter} text"), "+OK");
    assert!(client.connect().run("CACHE.GET p:nosuch").starts_with("*16\r\n$6\r\nstatus\r\n$4\r\nwait"));
    // A full filter does not know all keys.
    client.check(&format!("DEL {filter}"), ":1");
    client.check(&format!("BF.RESERVE {filter} 0.01 1 NONSCALING"), "+OK");
    client.check("DEL p:nosuch", ":0");
    client.check("GET p:nosuch", "$-1");
    assert_eq!(count(&mut client, "guarded"), 1);
    client.check(&format!("BF.ADD {filter} another"), ":1");
    client.check("GET p:nosuch", "$-1");
    assert_eq!(count(&mut client, "guarded"), 1);
    client.check("SET p:nosuch v", "+OK");
    client.check("CACHE.RULE SET p: guard nobody", "+OK");
    client.check("GET p:other", "$-1");
    assert_eq!(count(&mut client, "guarded"), 1);
}

fn tag_of(key: &[u8]) -> String {
    let tag = SLOT_TAGS[slot::of(key).index()];
    String::from_utf8_lossy(&tag).trim_end_matches('\0').to_owned()
}

#[test]
fn a_guard_can_be_created_inspected_and_deleted() {
    let mut client = TestClient::new();
    assert_eq!(
        run(&mut client, "CACHE.GUARD INFO g"),
        "-ERR there is no guard with this name: CACHE.GUARD RESERVE creates one"
    );
    assert_eq!(run(&mut client, "CACHE.GUARD RESERVE g 0.01 1000000"), "+OK");
    client.check("DBSIZE", ":0");
    let refused = run(&mut client, "CACHE.GUARD RESERVE g 0.01 1000000");
    assert!(refused.starts_with("-ERR a guard with this name exists, at least in part"), "{refused}");
    client.check("CACHE.GUARD ADD g a b c a", ":3");
    client.check("CACHE.GUARD ADD g a", ":0");
    let reply = run(&mut client, "CACHE.GUARD INFO g");
    let reply: Vec<&str> = reply.split(' ').collect();
    assert_eq!(reply[..7], ["*12", "$7", "filters", ":16384", "$5", "items", ":3"]);
    assert_eq!(reply[8..10], ["capacity", &*format!(":{}", 16384 * capacity_per_slot(1_000_000))]);
    assert_eq!(reply[13..], ["$10", "error-rate", "$4", "0.01", "$10", "incomplete", ":0"]);
    client.check("SADD some x y z", ":3");
    client.check("RPUSH more a x 7", ":3");
    assert_eq!(run(&mut client, "CACHE.GUARD LOAD g some"), ":3");
    assert_eq!(run(&mut client, "CACHE.GUARD LOAD g more"), ":1");
    assert_eq!(run(&mut client, "CACHE.GUARD LOAD g nosuch"), "-ERR no such key");
    client.check("SET text v", "+OK");
    assert!(run(&mut client, "CACHE.GUARD LOAD g text").starts_with("-WRONGTYPE"));
    assert_eq!(run(&mut client, "CACHE.GUARD DEL g"), ":16384");
    assert_eq!(run(&mut client, "CACHE.GUARD DEL g"), ":0");
    client.check("DBSIZE", ":3");
    client
        .check("CACHE.GUARD ADD g p:1", "-ERR the guard has no filter for slot 5156: CACHE.GUARD RESERVE creates them");
    assert!(run(&mut client, "CACHE.GUARD LOAD g some").starts_with("-ERR the guard has no filter for slot"));
    for (line, error) in [
        ("CACHE.GUARD RESERVE g{a} 0.01 1", "-ERR the name of a guard must be ASCII, without spaces or braces"),
        ("CACHE.GUARD RESERVE g 1 1", "-ERR the error rate of a guard must be at least 1e-12 and less than 1"),
        ("CACHE.GUARD RESERVE g 1e-13 1", "-ERR the error rate of a guard must be at least 1e-12 and less than 1"),
        ("CACHE.GUARD RESERVE g nan 1", "-ERR the error rate of a guard must be at least 1e-12 and less than 1"),
        ("CACHE.GUARD RESERVE g 0.1 0", "-ERR the capacity of a guard must be a number of keys"),
        ("CACHE.GUARD RESERVE g 0.1 9223372036854775807", "-ERR a filter of this capacity and error rate would take"),
    ] {
        let reply = run(&mut client, line);
        assert!(reply.starts_with(error), "{line}: {reply}");
    }
}

#[test]
fn people_see_a_guard_as_one_object() {
    let mut client = TestClient::new();
    assert_eq!(run(&mut client, "CACHE.GUARD RESERVE item 0.01 1000"), "+OK");
    client.check("CACHE.RULE SET item: guard item max-entries 5", "+OK");
    client.check("CACHE.GUARD ADD item item:1", ":1");
    client.check("RANDOMKEY", "$-1");
    for number in 0..5 {
        client.check(&format!("SET item:{number} v"), "+OK");
    }
    let see = |client: &mut TestClient, filters: u32| {
        client.check("DBSIZE", ":5");
        assert!(client.run("KEYS item:*").starts_with("*5\r\n"));
        assert!(client.run("SCAN 0 COUNT 100000").starts_with("*2\r\n$1\r\n0\r\n*5\r\n"));
        assert!(client.run("RANDOMKEY").contains("item:"));
        assert!(client.run("INFO keyspace").contains("db0:keys=5,expires=0,"));
        let stats = client.run("CACHE.STATS item:");
        assert!(stats.contains("entries\r\n:5\r\n") && stats.contains("evicted\r\n:0\r\n"), "{stats}");
        assert!(run(client, "CACHE.GUARD INFO item").contains(&format!("filters :{filters} ")));
        client.check("CACHE.GUARD LIST", "*1 $4 item");
        client.node.store.each_stripe(|stripe| stripe.check());
    };
    see(&mut client, 16384);
    // Filters stay hidden when they are changed, copied as a file, or counted again for another rule.
    let filter = format!("item:{{{}}}", tag_of(b"item:1"));
    let dumped = client.call(&[b"DUMP", filter.as_bytes()]);
    let payload = &dumped[dumped.iter().position(|byte| *byte == b'\n').unwrap() + 1..dumped.len() - 2];
    client.check(&format!("BF.ADD {filter} more"), ":1");
    client.check(&format!("PERSIST {filter}"), ":0");
    client.check("CACHE.RULE SET item:{ max-entries 1", "+OK");
    client.check("CACHE.RULE DEL item:{", ":1");
    see(&mut client, 16384);
    assert_eq!(client.call(&[b"RESTORE", filter.as_bytes(), b"0", payload, b"REPLACE"]), b"+OK\r\n");
    see(&mut client, 16384);
    client.check(&format!("RENAME {filter} {filter}:old"), "+OK");
    client.check(&format!("RENAME {filter}:old {filter}"), "+OK");
    see(&mut client, 16384);
    // The guard's filters begin with the prefix, but are none of its keys.
    client.check("CACHE.CLEAR item:", "+OK");
    client.check("KEYS *", "*0");
    assert!(run(&mut client, "CACHE.GUARD INFO item").contains("filters :16384 "));
    assert!(client.run("CACHE.RULE EXPLAIN item:1").contains("If the guard 'item' does not know it"));
    client.check("FLUSHDB", "+OK");
    client.check("CACHE.GUARD LIST", "*0");
    assert!(client.run("CACHE.RULE EXPLAIN item:1").contains("There is no guard 'item' for it on this node"));
    client.node.store.each_stripe(|stripe| stripe.check());
}

#[test]
fn guards_and_negative_entries_move_with_their_slots() {
    let mut client = TestClient::new();
    assert_eq!(run(&mut client, "CACHE.GUARD RESERVE g 0.01 1000"), "+OK");
    client.check("CACHE.RULE SET n: absent-value none negative-ttl 10s", "+OK");
    let (key, absent) = ("{1bz}key", "n:{1bz}");
    client.check(&format!("MSET {key} v {absent} none"), "+OK");
    let moved = client.node.store.heats_in_slot(0, 0, client.node.store.context(1));
    let mut moved: Vec<String> = moved.iter().map(|(_, key)| String::from_utf8_lossy(key).into_owned()).collect();
    moved.sort_unstable();
    assert_eq!(moved, ["g:{1bz}", absent, key]);
}

#[test]
fn a_long_list_is_loaded_in_steps() {
    for command in ["RPUSH", "SADD"] {
        let mut client = TestClient::new();
        assert_eq!(run(&mut client, "CACHE.GUARD RESERVE g 1e-9 20000"), "+OK");
        for part in 0..20 {
            let names: String = (0..1000).map(|number| format!("p:{} ", part * 1000 + number)).collect();
            client.run(&format!("{command} all {names}"));
        }
        assert_eq!(run(&mut client, "CACHE.GUARD LOAD g all"), ":20000", "none is taken for another");
        client.check("CACHE.RULE SET p: guard g", "+OK");
        for number in 0..20_000 {
            client.run(&format!("GET p:{number}"));
        }
        assert_eq!(count(&mut client, "guarded"), 0);
        for number in 0..20_000 {
            client.run(&format!("GET p:other:{number}"));
        }
        assert_eq!(count(&mut client, "guarded"), 20_000);
    }
}

#[test]
fn filters_are_replicated_by_name_and_before_keys() {
    let (mut client, number) = TestClient::primary_with_replica(StoreOptions::default());
    assert_eq!(run(&mut client, "CACHE.GUARD RESERVE g 0.01 1000"), "+OK");
    client.check("CACHE.GUARD ADD g p:1 p:2", ":2");
    client.check("RPUSH list p:3", ":1");
    assert_eq!(run(&mut client, "CACHE.GUARD LOAD g list"), ":1");
    client.check("CACHE.RULE SET p: guard g", "+OK");
    client.check("SET p:4 v", "+OK");
    client.check("SET p:4 w", "+OK");
    client.check("MULTI", "+OK");
    client.check("SET p:5 v", "+QUEUED");
    client.check("DEL p:5", "+QUEUED");
    client.run("EXEC");
    let mut stream = client.stream(number);
    // That record has the rule.
    stream.retain(|words| words[0] != b"REPLCONF");
    let shown = |words: &Vec<Vec<u8>>| String::from_utf8_lossy(&words.join(&b' ')).into_owned();
    let lines: Vec<String> = stream.iter().map(shown).collect();
    assert!(lines[..16385].iter().all(|line| line.starts_with("BF.LOADCHUNK g:{") || line == "SELECT 0"));
    let added = |key: &str| format!("BF.INSERT g:{{{}}} NOCREATE ITEMS {key}", tag_of(key.as_bytes()));
    let mut expected = [added("p:1"), added("p:2")];
    expected.sort_by_key(|line| slot::of(line.split(' ').next_back().unwrap().as_bytes()));
    assert_eq!(lines[16385..16387], expected);
    let rest: Vec<&str> = lines[16387..].iter().map(String::as_str).collect();
    let (three, four, five) = (added("p:3"), added("p:4"), added("p:5"));
    assert_eq!(
        rest,
        ["RPUSH list p:3", &three, &four, "SET p:4 v", "SET p:4 w", &five, "MULTI", "SET p:5 v", "DEL p:5", "EXEC"]
    );
    // A replica without the rule gets the whole filter.
    let mut other = TestClient::replica();
    for words in &stream {
        let reply = other.call(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        assert!(!reply.starts_with(b"-"), "{}: {}", shown(words), reply.escape_ascii());
    }
    other.session.kind = SessionKind::Client;
    other.check("CACHE.RULE SET p: guard g", "+OK");
    for key in ["p:1", "p:2", "p:3", "p:4", "p:5"] {
        other.check(&format!("BF.EXISTS g:{{{}}} {key}", tag_of(key.as_bytes())), ":1");
    }
    // A replica does not consult its guards.
    other.check("GET p:nosuch", "$-1");
    assert_eq!(count(&mut other, "guarded"), 0);
    assert!(other.run("CACHE.GUARD RESERVE h 0.1 1").starts_with("-READONLY"));
}

#[test]
fn filters_can_be_copied_with_dump() {
    let mut client = guarded("lease on");
    let filter = format!("known:{{{}}}", tag_of(b"p:1"));
    client.check(&format!("BF.ADD {filter} p:1"), ":0");
    client.check(
        &format!("BF.SCANDUMP {filter} 0"),
        "-ERR guard filters are incompatible with RedisBloom: use DUMP and RESTORE to copy one to another Larder",
    );
    let dumped = client.call(&[b"DUMP", filter.as_bytes()]);
    let payload = &dumped[dumped.iter().position(|byte| *byte == b'\n').unwrap() + 1..dumped.len() - 2];
    assert_eq!(client.call(&[b"RESTORE", filter.as_bytes(), b"0", payload, b"REPLACE"]), b"+OK\r\n");
    client.check("GET p:1", "$-1");
    assert_eq!((count(&mut client, "guarded"), count(&mut client, "leases_granted")), (0, 1));
}

#[test]
fn in_a_cluster_a_guard_covers_the_slots_of_the_node() {
    let mut client = TestClient::in_cluster();
    assert_eq!(run(&mut client, "CACHE.GUARD RESERVE g 0.01 1000"), "+OK");
    client.check("DBSIZE", ":0");
    client.check("CACHE.GUARD LIST", "*1 $1 g");
    assert!(run(&mut client, "CACHE.GUARD INFO g").contains("filters :8192"));
    let own = (0..).map(|number| format!("{number}")).find(|key| slot::of(key.as_bytes()).number() < 8192).unwrap();
    let other = (0..).map(|number| format!("{number}")).find(|key| slot::of(key.as_bytes()).number() >= 8192).unwrap();
    client.check(&format!("CACHE.GUARD ADD g {own}"), ":1");
    assert!(client.run(&format!("CACHE.GUARD ADD g {other}")).starts_with("-MOVED"));
    let list = format!("{{{own}}}list");
    client.check(&format!("RPUSH {list} {own} {other} {own}x{own}"), ":3");
    let reply = run(&mut client, &format!("CACHE.GUARD LOAD g {list}"));
    assert!([":0", ":1"].contains(&&*reply), "{reply}");
    assert_eq!(run(&mut client, "CACHE.GUARD DEL g"), ":8192");
}

#[test]
fn filters_are_not_evicted() {
    for eviction in [Eviction::AllkeysLarder, Eviction::AllkeysLru, Eviction::AllkeysRandom] {
        let mut client = TestClient::with(StoreOptions { memory_max: 24 << 20, eviction, ..StoreOptions::default() });
        assert_eq!(run(&mut client, "CACHE.GUARD RESERVE g 0.01 20000"), "+OK");
        for number in 0..40_000 {
            client.call(&[b"SET", format!("k:{number}").as_bytes(), &[b'v'; 1000]]);
        }
        assert!(client.node.store.totals().counters.evicted > 10_000);
        assert!(run(&mut client, "CACHE.GUARD INFO g").contains("filters :16384"), "{eviction:?}");
        // A filter with a TTL expires like any other key.
        client.check("BF.ADD short a", ":1");
        client.check("EXPIRE short 10000", ":1");
    }
}

#[test]
fn a_node_full_of_filters_refuses_writes() {
    let mut client = TestClient::with(StoreOptions { memory_max: 10 << 20, ..StoreOptions::default() });
    let mut refused = None;
    for number in 0..10 {
        let reply = run(&mut client, &format!("CACHE.GUARD RESERVE g{number} 0.01 20000"));
        if reply.starts_with("-OOM") {
            refused = Some(number);
            break;
        }
    }
    assert!(refused.is_some_and(|number| number > 0), "{refused:?}");
    assert_eq!(run(&mut client, "CACHE.GUARD DEL g0"), ":16384");
}

#[test]
fn a_key_from_another_database_reaches_the_guard_there() {
    let mut client = guarded("");
    client.call_all(&["SELECT 1", "SET p:moved v", "COPY p:moved p:copied DB 0", "MOVE p:moved 0", "SELECT 0"]);
    client.check("CACHE.GUARD ADD known p:moved p:copied", ":0");
    client.check("CACHE.GUARD ADD known p:other", ":1");
}
