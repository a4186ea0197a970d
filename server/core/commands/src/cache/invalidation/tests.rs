//! Invalidation by tag and prefix, as the connections of one node see it.

use larder_pipeline::dispatch::BatchEnd;
use larder_pipeline::testing::TestClient;

#[test]
fn removal_on_access_updates_the_memory_use() {
    let mut client = TestClient::new();
    client.check(&format!("SET k {}", "v".repeat(4000)), "+OK");
    client.run("CACHE.CLEAR k");
    client.check("GET k", "$-1");
    let store = &client.node.store;
    assert_eq!(store.used_bytes(), store.totals().used_bytes as u64, "the memory use that the node reports");
}

#[test]
fn tags_survive_changes_in_place() {
    for (create, change) in [
        ("SET k 1", "INCRBYFLOAT k 1.5"),
        ("SET k 1", "INCREX k EX 100"),
        ("SET k 1", "APPEND k 1"),
        ("SET k 1", "SETRANGE k 9 1"),
        ("SET k 1", "SETBIT k 99 1"),
        ("SET k 1", "BITFIELD k SET u8 99 1"),
        ("PFADD k a", "PFADD k b"),
        ("PFADD k a", "PFMERGE k other"),
    ] {
        let mut client = TestClient::new();
        client.run(create);
        client.check("CACHE.TAG k t", ":1");
        client.run(change);
        assert_eq!(client.run("CACHE.INVALIDATE t"), ":1\r\n", "{change}");
    }
}

#[test]
fn a_negative_entry_keeps_its_ttl() {
    let mut client = TestClient::new().stopped();
    client.check("CACHE.RULE SET k absent-value none negative-ttl 10s", "+OK");
    client.check("SET k none", "+OK");
    client.check("PERSIST k", ":1");
    client.check("GETEX k PERSIST", "$4 none");
    client.check("TTL k", ":10");
    client.check("DBSIZE", ":0");
}

#[test]
fn invalidating_a_tag_removes_its_keys() {
    let mut client = TestClient::new().stopped();
    client.check("CACHE.SET page:1 one TAGS 2 product:7 shop", "+OK");
    client.check("CACHE.SET page:2 two EX 100 TAGS 1 product:7", "+OK");
    client.check("CACHE.SET page:3 three TAGS 1 shop EX 100", "+OK");
    client.check("CACHE.SET page:4 four", "+OK");
    client.check("CACHE.TAGS page:1", "*2 $9 product:7 $4 shop");
    client.check("TTL page:3", ":100");
    client.check("CACHE.TAG page:4 product:7 other product:7", ":2");
    client.check("CACHE.TAG page:4 product:7", ":0");
    client.check("CACHE.TAG page:5 product:7", ":0");
    client.check("CACHE.INVALIDATE product:7", ":3");
    client.check("MGET page:1 page:2 page:3 page:4", "*4 $-1 $-1 $5 three $-1");
    client.check("CACHE.INVALIDATE product:7", ":0");
    client.check("DBSIZE", ":1");
    client.check("SET page:1 new", "+OK");
    client.check("CACHE.INVALIDATE product:7 shop", ":1");
    client.check("GET page:1", "$3 new");
    client.check("KEYS *", "*1 $6 page:1");
}

#[test]
fn no_command_sees_invalidated_keys_before_they_are_swept() {
    for (line, expected) in [
        ("GET k", "$-1"),
        ("EXISTS k", ":0"),
        ("TTL k", ":-2"),
        ("TYPE k", "+none"),
        ("DEL k", ":0"),
        ("APPEND k x", ":1"),
        ("INCR k", ":1"),
        ("SET k v NX", "+OK"),
        ("SET k v XX", "$-1"),
        ("GETSET k v", "$-1"),
        ("RENAME k other", "-ERR no such key"),
        ("COPY k other", ":0"),
        ("EXPIRE k 10", ":0"),
        ("LPUSH k a", ":1"),
        ("SADD k a", ":1"),
        ("SETRANGE k 0 a", ":1"),
        ("SETBIT k 0 1", ":0"),
        ("PFADD k a", ":1"),
        ("DUMP k", "$-1"),
        ("OBJECT ENCODING k", "$-1"),
        ("KEYS *", "*0"),
        ("SCAN 0", "*2 $1 0 *0"),
        ("RANDOMKEY", "$-1"),
        ("CACHE.TAGS k", "*0"),
        ("CACHE.TAG k t", ":0"),
        ("DBSIZE", ":0"),
    ] {
        for wrong in ["CACHE.INVALIDATE t", "CACHE.CLEAR k"] {
            let mut client = TestClient::new();
            client.check("CACHE.SET k 5 TAGS 1 t", "+OK");
            client.run(wrong);
            // Neither a tick nor another command has removed it yet.
            client.check(line, expected);
        }
    }
}

#[test]
fn clearing_a_prefix_removes_its_keys_but_no_later_ones() {
    let mut client = TestClient::new();
    for key in ["page:1", "page:2", "pages", "other"] {
        client.check(&format!("SET {key} old"), "+OK");
    }
    client.check("CACHE.CLEAR page:", "+OK");
    client.check("SET page:2 new", "+OK");
    client.check("MGET page:1 page:2 pages other", "*4 $-1 $3 new $3 old $3 old");
    client.check("DBSIZE", ":3");
    client.check("CACHE.CLEAR page:", "+OK");
    client.check("CACHE.CLEAR pages", "+OK");
    client.check("MGET page:1 page:2 pages other", "*4 $-1 $-1 $-1 $3 old");
    // Many at once.
    client.check("SET last 1", "+OK");
    (0..100).for_each(|n| client.check(&format!("CACHE.CLEAR none:{n}"), "+OK"));
    client.check("CACHE.CLEAR las", "+OK");
    client.check("MGET last other", "*2 $-1 $3 old");
}

#[test]
fn tags_survive_a_rename_but_not_a_new_value() {
    let mut client = TestClient::new();
    client.check("CACHE.SET k 1 TAGS 1 t", "+OK");
    client.check("INCR k", ":2");
    client.check("APPEND k 00000000000000000000", ":21");
    client.check("INCRBYFLOAT k 1", "$21 200000000000000000000");
    client.check("EXPIRE k 100", ":1");
    client.check("PERSIST k", ":1");
    client.check("RENAME k renamed", "+OK");
    client.check("COPY renamed copied", ":1");
    client.check("CACHE.TAGS renamed", "*1 $1 t");
    client.check("CACHE.TAGS copied", "*1 $1 t");
    client.check("SET renamed other", "+OK");
    client.check("CACHE.TAGS renamed", "*0");
    client.check("CACHE.INVALIDATE t", ":1");
    client.check("MGET renamed copied", "*2 $5 other $-1");
    client.check("HSET h f v", ":1");
    client.check("CACHE.TAG h t", ":1");
    client.check("HSET h g v", ":1");
    client.check("CACHE.INVALIDATE t", ":1");
    client.check("HGETALL h", "*0");
}

#[test]
fn databases_are_invalidated_separately() {
    let mut client = TestClient::new();
    client.check("CACHE.SET k 0 TAGS 1 t", "+OK");
    client.check("SELECT 1", "+OK");
    client.check("CACHE.SET k 1 TAGS 1 t", "+OK");
    client.check("CACHE.INVALIDATE t", ":1");
    client.check("CACHE.CLEAR k", "+OK");
    client.check("GET k", "$-1");
    client.check("SELECT 0", "+OK");
    client.check("GET k", "$1 0");
    client.check("FLUSHALL", "+OK");
    client.check("SET k new", "+OK");
    client.check("CACHE.TAGS k", "*0");
    client.check("CACHE.INVALIDATE t", ":0");
}

/// When the tests start, in milliseconds since 1970.
const START: u64 = 1_700_000_000_000;

#[test]
fn soft_invalidation_makes_keys_stale() {
    let mut client = TestClient::stopped_at(START);
    client.check("CACHE.RULE SET page: lease on stale-while-revalidate 30s", "+OK");
    client.check("CACHE.SET page:1 old EX 1000 TAGS 1 t", "+OK");
    client.check("CACHE.SET page:2 old TAGS 1 t", "+OK");
    client.check("CACHE.SET free old TAGS 1 t", "+OK");
    client.check("CACHE.INVALIDATE t SOFT", ":3");
    let mut other = client.connect();
    for key in ["page:1", "page:2"] {
        other.check(&format!("EXISTS {key}"), ":0");
        client.check(&format!("GET {key}"), "$-1");
        other.check(&format!("GET {key}"), "$3 old");
        assert!(other.run(&format!("CACHE.GET {key}")).contains("stale"));
    }
    client.clock.stop_at(START + 9_000);
    other.check("GET page:1", "$3 old");
    client.check("SET page:1 new", "+OK");
    other.check("GET page:1", "$3 new");
    // A stale entry keeps its tag.
    client.check("CACHE.INVALIDATE t", ":1");
    client.check("GET page:2", "$-1");
    other.check("MGET page:2", "*1 $-1");
    client.check("CACHE.CLEAR page: SOFT", "+OK");
    client.check("GET page:1", "$-1");
    other.check("GET page:1", "$3 new");
    client.clock.stop_at(START + 60_000);
    client.check("GET page:1", "$-1");
    other.check("MGET page:1", "*1 $-1");
}

#[test]
fn soft_invalidation_removes_keys_that_no_rule_serves_stale() {
    let mut client = TestClient::new().stopped();
    client.check("CACHE.SET k old EX 1000 TAGS 1 t", "+OK");
    client.check("CACHE.INVALIDATE t SOFT", ":1");
    client.check("CACHE.RULE SET k lease on stale-while-revalidate 30s", "+OK");
    client.check("GET k", "$-1");
    client.connect().check("MGET k", "*1 $-1");
    // A single argument is a tag.
    client.check("CACHE.SET k old TAGS 1 soft", "+OK");
    client.check("CACHE.INVALIDATE soft", ":1");
}

#[test]
fn values_loaded_before_an_invalidation_are_refused() {
    let mut client = TestClient::new().stopped();
    client.check("CACHE.RULE SET page: lease on", "+OK");
    let token = |client: &mut TestClient, key: &str| {
        let reply = client.run(&format!("CACHE.GET {key}"));
        let number = reply.split_once("token\r\n:").and_then(|(_, rest)| rest.split('\r').next());
        number.unwrap_or_else(|| panic!("{reply}")).to_owned()
    };
    for (wrong, refused) in [
        ("CACHE.INVALIDATE t", true),
        ("CACHE.INVALIDATE other t", true),
        ("CACHE.CLEAR page:", true),
        ("CACHE.INVALIDATE other", false),
        ("CACHE.CLEAR pages", false),
    ] {
        let mut other = client.connect();
        let first = token(&mut client, "page:1");
        other.run(wrong);
        let reply = client.run(&format!("CACHE.FILL page:1 {first} value EX 100 TAGS 1 t"));
        if refused {
            assert!(reply.starts_with("-NOLEASE the value loaded under"), "{wrong}: {reply}");
            let second = token(&mut other, "page:1");
            other.check(&format!("CACHE.FILL page:1 {second} value TAGS 1 t"), "+OK");
        } else {
            assert_eq!(reply, "+OK\r\n", "{wrong}");
        }
        client.check("CACHE.TAGS page:1", "*1 $1 t");
        client.check("DEL page:1", ":1");
    }
}

#[test]
fn invalidation_notifies_watchers_and_client_side_caches() {
    let mut client = TestClient::new().stopped();
    let mut other = client.connect();
    client.check("CACHE.SET k v TAGS 1 t", "+OK");
    other.check("WATCH k", "+OK");
    other.check("MULTI", "+OK");
    other.check("PING", "+QUEUED");
    client.check("CACHE.INVALIDATE t", ":1");
    client.check("DBSIZE", ":0");
    other.check("EXEC", "*-1");
    // Clients with client-side caching get an invalidation for either form.
    let mut reader = client.connect();
    reader.run("HELLO 3");
    reader.check("CLIENT TRACKING ON", "+OK");
    client.check("CACHE.RULE SET page: lease on stale-while-revalidate 30s", "+OK");
    for line in ["CACHE.INVALIDATE t", "CACHE.CLEAR page:", "CACHE.INVALIDATE t SOFT", "CACHE.CLEAR page: SOFT"] {
        client.check("CACHE.SET page:1 v EX 100 TAGS 1 t", "+OK");
        reader.check("GET page:1", "$1 v");
        client.run(line);
        let moment = client.node.store.context(client.node.clock.now_ms());
        client.node.store.sweep_all(moment);
        let told = reader.session.client.take_inbox().unwrap_or_default();
        assert_eq!(told.escape_ascii().to_string(), r">2\r\n$10\r\ninvalidate\r\n*1\r\n$6\r\npage:1\r\n", "{line}");
    }
}

#[test]
fn invalid_arguments_are_refused() {
    let mut client = TestClient::new();
    let long = "x".repeat(513);
    let many = (0..65).map(|n| n.to_string()).collect::<Vec<_>>().join(" ");
    let count = "-ERR TAGS must be followed by the number of tags and the tags";
    for (line, expected) in [
        ("CACHE.SET k", "-ERR wrong number of arguments for 'cache.set' command"),
        ("CACHE.SET k v EX", "-ERR syntax error"),
        ("CACHE.SET k v EX 0", "-ERR invalid expire time in 'cache.set' command"),
        ("CACHE.SET k v EX 1 PX 1", "-ERR syntax error"),
        ("CACHE.SET k v NX", "-ERR syntax error"),
        ("CACHE.SET k v TAGS", "-ERR syntax error"),
        ("CACHE.SET k v TAGS 0", count),
        ("CACHE.SET k v TAGS 2 a", count),
        ("CACHE.SET k v TAGS x a", "-ERR value is not an integer or out of range"),
        ("CACHE.SET k v TAGS 1 a b", "-ERR syntax error"),
        (&format!("CACHE.SET k v TAGS 1 {long}"), "-ERR a tag must be 1 to 512 bytes long"),
        (&format!("CACHE.SET k v TAGS 65 {many}"), "-ERR a key can have at most 64 tags"),
        ("CACHE.TAG k", "-ERR wrong number of arguments for 'cache.tag' command"),
        ("CACHE.INVALIDATE", "-ERR wrong number of arguments for 'cache.invalidate' command"),
        ("CACHE.CLEAR", "-ERR wrong number of arguments for 'cache.clear' command"),
        ("CACHE.CLEAR a HARD", "-ERR syntax error"),
        ("EXISTS k", ":0"),
    ] {
        client.check(line, expected);
    }
    client.check("SET k v", "+OK");
    let few = (0..64).map(|n| n.to_string()).collect::<Vec<_>>().join(" ");
    client.check(&format!("CACHE.TAG k {few}"), ":64");
    client.check("CACHE.TAG k 64", "-ERR a key can have at most 64 tags, and this one has 64 already");
    client.check("CACHE.TAG k 63", ":0");
    client.check("MULTI", "+OK");
    assert!(client.run("CACHE.INVALIDATE t").starts_with("-ERR "));
}

#[test]
fn evicted_keys_lose_their_tags() {
    for policy in ["allkeys-larder", "allkeys-lru"] {
        let mut client = TestClient::new();
        client.check(&format!("CONFIG SET maxmemory 12mb maxmemory-policy {policy} compress-values no"), "+OK");
        let value = "x".repeat(1000);
        for n in 0..20_000 {
            client.check(&format!("CACHE.SET page:{n} {value} TAGS 2 t{} all", n % 10), "+OK");
        }
        let keys = client.run("DBSIZE");
        assert!(client.node.store.totals().counters.evicted > 5000, "{keys}");
        client.check("CACHE.INVALIDATE all", keys.trim_end());
        client.check("DBSIZE", ":0");
        // The memory for the tags is released with them.
        (0..10).for_each(|n| client.check(&format!("CACHE.INVALIDATE t{n}"), ":0"));
        client.node.store.each_stripe(|stripe| stripe.check());
    }
}

#[test]
fn keys_that_are_gone_already_are_not_counted() {
    for (before, line, expected) in [
        ("PING", "CACHE.INVALIDATE a b a", ":4"),
        ("CACHE.INVALIDATE a", "CACHE.INVALIDATE b", ":2"),
        ("CACHE.CLEAR both", "CACHE.INVALIDATE b", ":2"),
        ("CACHE.CLEAR both", "CACHE.INVALIDATE a b", ":3"),
        ("CACHE.INVALIDATE a SOFT", "CACHE.INVALIDATE b SOFT", ":2"),
        // Only `both` has a rule that serves it stale.
        ("CACHE.INVALIDATE a SOFT", "CACHE.INVALIDATE a", ":1"),
    ] {
        for is_swept in [false, true] {
            let mut client = TestClient::stopped_at(START);
            client.check("CACHE.RULE SET both lease on stale-while-revalidate 30s", "+OK");
            for key in ["first v TAGS 1 a", "both v TAGS 2 a b", "second v TAGS 1 b", "third v TAGS 1 b"] {
                client.check(&format!("CACHE.SET {key}"), "+OK");
            }
            client.check("CACHE.SET expired v PX 5 TAGS 2 a b", "+OK");
            client.clock.stop_at(START + 10);
            client.run(before);
            if is_swept {
                client.run("DBSIZE");
            }
            assert_eq!(client.run(line).trim_end(), expected, "{before}, {line}, swept: {is_swept}");
        }
    }
}

/// Runs a command until it no longer yields, and `between` after each step. Returns the reply and the number of steps.
fn run_in_steps(client: &mut TestClient, line: &str, mut between: impl FnMut()) -> (String, usize) {
    let mut steps = 0;
    loop {
        let reply = client.run(line);
        steps += 1;
        if !matches!(client.ended, BatchEnd::Wait { .. }) {
            return (reply.trim_end().to_owned(), steps);
        }
        assert!(steps < 100, "{line} does not end");
        between();
    }
}

#[test]
fn counting_many_keys_yields_to_other_commands() {
    let mut client = TestClient::stopped_at(START);
    let mut other = client.connect();
    for n in 0..60_000 {
        client.check(&format!("CACHE.SET {}:{n} v TAGS 1 t{}", n % 10, n % 2), "+OK");
    }
    client.check("CACHE.CLEAR 0:", "+OK");
    // Invalidations that arrive meanwhile do not prolong it.
    let (keys, steps) = run_in_steps(&mut client, "DBSIZE", || other.check("CACHE.CLEAR none", "+OK"));
    assert!(keys == ":54000" && steps > 1, "{keys} in {steps} steps");
    client.check("CACHE.CLEAR 1:", "+OK");
    let (keys, steps) = run_in_steps(&mut client, "CACHE.INVALIDATE t0 t1", || other.check("GET 2:2", "$1 v"));
    assert!(keys == ":48000" && steps > 1, "{keys} in {steps} steps");
    other.check("GET 2:2", "$-1");
}

#[test]
fn an_invalidation_is_a_change_that_the_last_snapshot_lacks() {
    for line in ["CACHE.INVALIDATE t", "CACHE.INVALIDATE t SOFT", "CACHE.CLEAR k", "CACHE.CLEAR k SOFT"] {
        let mut client = TestClient::new();
        client.check("CACHE.SET k old TAGS 1 t", "+OK");
        let saved = client.node.change_count();
        client.run(line);
        assert!(client.node.change_count() > saved, "{line}");
    }
}

#[test]
fn a_user_clears_only_prefixes_whose_keys_it_may_write() {
    let mut admin = TestClient::new();
    admin.check("MSET shop:1 a shopping b bank:1 c", "+OK");
    admin.check("ACL SETUSER app on nopass ~shop:* %R~bank:* ~one +@all -@dangerous +cache.clear", "+OK");
    let mut app = admin.connect();
    app.check("AUTH app x", "+OK");
    for prefix in ["bank:", "bank: SOFT", "shop", "\"\"", "one"] {
        app.check(&format!("CACHE.CLEAR {prefix}"), "-NOPERM No permissions to access a key");
    }
    app.check("CACHE.CLEAR shop:", "+OK");
    admin.check("MGET shop:1 shopping bank:1", "*3 $-1 $1 b $1 c");
}
