//! `sites invalidate` between two single nodes.

use super::*;

/// Loads a key as a cache-aside client does.
#[track_caller]
fn fill(client: &mut TestClient, key: &str, options: &str) {
    client.check(&format!("GET {key}"), "nil");
    client.check(&format!("CACHE.SET {key} loaded {options}"), "OK");
}

#[test]
fn fills_and_expiry_stay_in_their_site() {
    let sites = TwoSites::start(&[]);
    for mut client in sites.clients() {
        fill(&mut client, "product:1", "");
        client.check("MGET product:2 product:3", "[nil, nil]");
        client.check("SETEX product:2 900 v", "OK");
        client.check("SET product:3 v NX", "OK");
        client.check("HGETALL product:4", "[]");
        client.check_all(&["HSET product:4 f v", "EXPIRE product:4 900", "CACHE.TAG product:4 t"], "1");
        client.check("SETNX product:3 late", "0");
        sites.settle();
    }
    let [mut east, mut west] = sites.clients();
    west.check("PEXPIRE product:1 1", "1");
    wait_for(&mut west, "EXISTS product:1", "0");
    sites.settle();
    east.check("EXISTS product:1 product:2 product:3 product:4", "4");
    west.check("EXISTS product:2 product:3 product:4", "3");
}

/// Runs commands that are separated by commas, on the connections in turn. `#` stands for the key with this number.
#[track_caller]
fn run_on(pool: &mut [TestClient], commands: &str, number: usize) {
    let size = pool.len();
    for (at, command) in commands.split(", ").enumerate() {
        let reply = pool[at % size].text(&command.replace('#', &format!("product:{number}")));
        assert!(!reply.contains("ERR"), "{command}: {reply}");
    }
}

/// Runs each case in the east on a key that only the west has. Its first commands must stay, and the others must cross.
fn check_crossing(fields: &str, connections: usize, cases: &[(&str, &str)]) {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    for client in [&mut east, &mut west] {
        client.check(&format!("CACHE.RULE SET product: lease-time 1h {fields}"), "OK");
    }
    let mut pool = Vec::from_iter((0..connections).map(|_| sites.nodes.client(EAST)));
    for (number, (staying, _)) in cases.iter().enumerate() {
        fill(&mut west, &format!("product:{number}"), "");
        run_on(&mut pool, staying, number);
    }
    sites.settle();
    for (number, (staying, crossing)) in cases.iter().enumerate() {
        assert_eq!(west.int(&format!("EXISTS product:{number}")), 1, "{staying}");
        run_on(&mut pool, crossing, number);
    }
    wait_for(&mut west, "KEYS product:*", "[]");
}

#[test]
fn the_usual_fills_stay_and_the_next_change_crosses() {
    let cases = [
        ("EXISTS #, SET # v", "SET # w"),
        ("TTL #, SET # v", "SET # v"),
        ("TYPE #, SET # v", "MULTI, DEL #, SET # w, EXEC"),
        ("HGETALL #, MULTI, DEL #, HSET # f v, EXPIRE # 900, EXEC", "HSET # g v"),
        ("HGETALL #, HSET # f v, HSET # g v", "HSET # f w"),
        ("LRANGE # 0 -1, RPUSH # a, RPUSH # b, RPUSH # c, EXPIRE # 900", "RPUSH # d"),
        ("SMEMBERS #, SADD # a, SADD # b, SMEMBERS #", "SADD # c"),
        (r#"LLEN #, EVAL "redis.call('DEL',KEYS[1]) redis.call('RPUSH',KEYS[1],1)" 1 #"#, "RPUSH # 2"),
        ("GET #", "DEL #"),
        ("GET #", "MULTI, DEL #, EXEC"),
        ("GET #", "MULTI, DEL #, SET # v, DEL #, EXEC"),
        ("GET #", r#"EVAL "redis.call('DEL',KEYS[1])" 1 #"#),
        ("EXPIRE # 900", "SET # v"),
        ("PING", "MULTI, DEL #, HSET # f v, EXEC"),
    ];
    check_crossing("", 1, &cases);
}

#[test]
fn a_collection_may_be_deleted_just_before_its_fill() {
    let sites = TwoSites::start(&[]);
    let mut clients = sites.clients();
    let patterns = [["LRANGE # 0 -1", "DEL #", "RPUSH # a b"], ["EXISTS #", "UNLINK #", "HSET # f v"]];
    for (number, pattern) in patterns.iter().enumerate() {
        for client in &mut clients {
            pipeline(client, pattern, number);
            sites.settle();
        }
    }
    // Deletions that no fill follows, or that follow a change of the row. They cross after all that were held before.
    let changes: [&[&str]; 3] =
        [&["LLEN #", "DEL #"], &["LLEN #", "DEL #", "LLEN #", "RPUSH # a"], &["LLEN #", "DEL #", "SET # v"]];
    let [east, west] = &mut clients;
    for (number, change) in (2..).zip(changes) {
        fill(west, &format!("product:{number}"), "");
        pipeline(east, change, number);
    }
    // Another client has missed.
    fill(west, "product:5", "");
    sites.nodes.client(EAST).check("LLEN product:5", "0");
    pipeline(east, &["DEL #", "RPUSH # a"], 5);
    wait_for(west, "EXISTS product:2 product:3 product:4 product:5", "0");
    sites.settle();
    for client in &mut clients {
        client.check("EXISTS product:0 product:1", "2");
    }
}

fn pipeline(client: &mut TestClient, commands: &[&str], number: usize) {
    let commands = commands.iter().map(|command| command.replace('#', &format!("product:{number}")) + "\r\n");
    let commands = Vec::from_iter(commands);
    client.connection().send_raw(commands.concat().as_bytes()).unwrap();
    for command in commands {
        assert!(!client.connection().receive().unwrap().is_error(), "{command}");
    }
}

#[test]
fn a_lock_has_one_holder_in_each_site() {
    let mut sites = TwoSites::start(&[]);
    let mut replica = sites.run_replica(EAST);
    let [mut east, mut west] = sites.clients();
    for client in [&mut east, &mut west, &mut replica] {
        client.check("CACHE.RULE SET product:job: sites invalidate site-locks local", "OK");
    }
    east.check("SET product:lock east NX EX 600", "OK");
    east.check_all(&["SETNX product:endless east", "SETNX product:job:1 east", "EXPIRE product:job:1 600"], "1");
    let use_locks = |west: &mut TestClient| {
        west.check_all(&["SET product:lock west NX EX 600", "SET product:lock west XX EX 900"], "OK");
        west.check(
            r#"EVAL "if redis.call('GET',KEYS[1])=='west' then return redis.call('DEL',KEYS[1]) end" 1 product:lock"#,
            "1",
        );
        west.check_all(&["SETNX product:endless west", "DELEX product:endless IFEQ west"], "1");
        west.check_all(&["SETNX product:endless west", "DELIFEQ product:endless west"], "1");
        west.check_all(&["SETNX product:job:1 west", "EXPIRE product:job:1 600", "DEL product:job:1"], "1");
        west.check_all(&["DEL product:job:1", "DELEX product:endless IFEQ west"], "0");
    };
    use_locks(&mut west);
    sites.settle();
    east.check("MGET product:lock product:endless product:job:1", r#"["east", "east", "east"]"#);

    east.check("WAIT 1 0", "1");
    sites.nodes.kill(EAST);
    replica.check("REPLICAOF NO ONE", "OK");
    sites.proxies[EAST].set_target(sites.nodes.address(EAST + 2));
    use_locks(&mut west);
    settle([sites.nodes.client(EAST + 2), sites.nodes.client(WEST)]);
    replica.check("MGET product:lock product:endless product:job:1", r#"["east", "east", "east"]"#);
}

#[test]
fn values_that_nx_has_added_are_invalidated_like_others() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    for client in [&mut east, &mut west] {
        client.check("CACHE.RULE SET product:5 sites invalidate site-locks local", "OK");
    }
    sites.settle();
    for client in [&mut east, &mut west] {
        client.check("MGET product:0 product:5", "[nil, nil]");
        check_each(client, 6, "SET product:# v NX EX 300", "OK");
        sites.settle();
    }
    east.check("EXISTS product:0 product:1 product:2 product:3 product:4 product:5", "6");
    east.check("SET product:6 v NX EX 300", "OK");
    west.check(r#"EVAL "redis.call('GET',KEYS[1]) return redis.call('DEL',KEYS[1])" 1 product:0"#, "1");
    west.check("DEL product:1 product:5 product:6", "2");
    west.check(r#"EVAL "return redis.call('GET',KEYS[1])" 1 product:2"#, "v");
    west.check(r#"EVAL "return redis.call('DEL',KEYS[1])" 1 product:2"#, "1");
    west.check("SET product:3 changed", "OK");
    west.check("GETDEL product:4", "v");
    wait_for(&mut east, "KEYS product:*", "[]");
}

#[test]
fn a_pool_fills_on_any_of_its_connections() {
    check_crossing("", 3, &[("EXISTS #, SET # v", "SET # w"), ("LLEN #, RPUSH # a, RPUSH # b, RPUSH # c", "LPOP #")]);
}

#[test]
fn a_rule_lets_only_deletions_cross() {
    let cases = [
        ("SET # 1, SET # 2, INCR #", "DEL #"),
        ("SET # v", "EXPIRE # 0"),
        ("HDEL # f, HSET # f v", "HDEL # f"),
        ("GET #", "MULTI, UNLINK #, EXEC"),
        ("HGETALL #, MULTI, DEL #, HSET # f v, EXEC", "CACHE.CLEAR #"),
    ];
    check_crossing("site-invalidate-on deletions", 1, &cases);
}

#[test]
fn a_fill_may_answer_a_miss_on_a_replica() {
    let mut sites = TwoSites::start(&[]);
    let mut replica = sites.run_replica(EAST);
    let [mut east, mut west] = sites.clients();
    east.check("CACHE.RULE SET product: lease-time 1h", "OK");
    ["product:1", "product:2"].into_iter().for_each(|key| fill(&mut west, key, ""));
    replica.check("GET product:1", "nil");
    // The report of the miss arrives with this acknowledgement at the latest.
    east.check("SET local v", "OK");
    east.check("WAIT 1 0", "1");
    east.check_all(&["SET product:1 loaded", "SET product:2 changed"], "OK");
    sites.settle();
    west.check("MGET product:1 product:2", r#"["loaded", nil]"#);
}

#[test]
fn writes_and_deletions_cross_even_if_the_key_is_missing_here() {
    let mut sites = TwoSites::start(&[]);
    let mut replica = sites.run_replica(WEST);
    let [mut east, mut west] = sites.clients();
    (0..8).for_each(|number| fill(&mut west, &format!("product:{number}"), &format!("TAGS 1 tag{number}")));
    west.check("CACHE.SET local v TAGS 1 tag4", "OK");
    fill(&mut east, "product:0", "");
    sites.partition();
    east.check_all(&["SET product:0 changed", "SET product:1 new", "CACHE.CLEAR product:2"], "OK");
    east.check_all(&["DEL product:3", "CACHE.INVALIDATE tag4", "HDEL product:5 f"], "0");
    east.check("INCR product:6", "1");
    sites.heal();
    wait_for(&mut replica, "GET session:marker", &west.text("GET session:marker"));
    for client in [&mut west, &mut replica] {
        client.check_unordered("KEYS *", &["local", "product:7", "session:marker"]);
    }
    east.check("GET product:0", "changed");
}

#[test]
fn a_local_rule_inside_a_shared_one_is_spared() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    [&mut east, &mut west].into_iter().for_each(|client| client.check("CACHE.RULE SET product:own: sites local", "OK"));
    west.check("MSET product:1 v product:own:1 v", "OK");
    east.check("CACHE.CLEAR product:", "OK");
    wait_for(&mut west, "EXISTS product:1", "0");
    sites.settle();
    west.check("GET product:own:1", "v");
}

#[test]
fn a_value_that_was_loaded_before_an_invalidation_elsewhere_does_not_stay() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    west.check("CACHE.RULE SET product: lease on lease-time 5m", "OK");
    for (number, command) in
        ["DEL product:0", "CACHE.CLEAR product:1", "CACHE.INVALIDATE t", "FLUSHALL"].iter().enumerate()
    {
        west.check(&format!("GET product:{number}"), "nil");
        east.call(command);
        sites.settle();
        west.check(&format!("CACHE.SET product:{number} old EX 900 TAGS 1 t"), "OK");
        west.check_range(&format!("PTTL product:{number}"), -2..=1000);
    }
}

#[test]
fn a_soft_invalidation_leaves_a_stale_value() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    for client in [&mut east, &mut west] {
        client.check("CACHE.RULE SET product: lease on lease-time 5m stale-while-revalidate 1h", "OK");
    }
    fill(&mut west, "product:1", "EX 900 TAGS 1 t");
    east.check("CACHE.INVALIDATE t SOFT", "0");
    fill(&mut east, "product:1", "");
    sites.settle();
    west.check("GET product:1", "nil");
    sites.nodes.client(WEST).check("GET product:1", "loaded");
    west.check("SET product:1 reloaded", "OK");
    sites.settle();
    east.check("GET product:1", "loaded");
}

#[test]
fn a_key_that_another_site_creates_passes_the_guard() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    west.check_all(
        &[
            "CACHE.GUARD RESERVE known 1e-9 1000",
            "CACHE.RULE SET product: guard known absent-value none negative-ttl 1m",
        ],
        "OK",
    );
    west.check("GET product:new", "none");
    east.check("SET product:new v", "OK");
    wait_for(&mut west, "GET product:new", "nil");
}

#[test]
fn an_overflowing_queue_costs_only_the_keys_of_changed_slots() {
    let sites = TwoSites::start(&[("--site-memory", "64kb")]);
    let [mut east, mut west] = sites.clients();
    ["product:{a}0", "product:{b}"].into_iter().for_each(|key| fill(&mut west, key, ""));
    sites.partition();
    for_each(&mut east, 0..2000, "DEL product:{a}#");
    sites.heal();
    west.check("MGET product:{a}0 product:{b}", r#"[nil, "loaded"]"#);
}

/// Runs a deletion and a write in the west while the east loads their key.
fn check_outdated_load(is_partitioned: bool) {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    for prefix in ["product:", "session:"] {
        for client in [&mut east, &mut west] {
            client.check(&format!("CACHE.RULE SET {prefix} lease on lease-time 1h"), "OK");
        }
        east.check(&format!("GET {prefix}1"), "nil");
        if is_partitioned {
            sites.partition();
        }
        west.check(&format!("DEL {prefix}1"), "0");
        west.check(&format!("GET {prefix}1"), "nil");
        west.check(&format!("SET {prefix}1 new"), "OK");
        sites.heal();
        east.check(&format!("SET {prefix}1 old"), "OK");
        sites.settle();
        // Under `sites replicate`, the discarded write removes the value that it would have replaced.
        let seen = west.text(&format!("GET {prefix}1"));
        assert!(seen == "new" || seen == "nil" && prefix == "session:", "{prefix}: {seen}");
        east.check(&format!("GET {prefix}1"), "nil");
        east.check(&format!("SET {prefix}1 new"), "OK");
        sites.settle();
        east.check(&format!("GET {prefix}1"), "new");
    }
}

#[test]
fn a_deletion_in_another_site_outdates_a_load() {
    check_outdated_load(false);
}

#[test]
fn a_deletion_outdates_a_load_although_a_later_value_crosses_in_its_place() {
    check_outdated_load(true);
}

/// The other site would otherwise discard its own load, and so on without end.
#[test]
fn a_discarded_value_outdates_no_load_in_another_site() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    let mut later = sites.nodes.client(EAST);
    for client in [&mut east, &mut west] {
        client.check("CACHE.RULE SET product: lease on lease-time 1h", "OK");
    }
    for (key, option, reply) in [("product:1", "", "OK"), ("product:2", "EX 900", "OK"), ("product:3", "NX", "nil")] {
        east.check(&format!("GET {key}"), "nil");
        later.check(&format!("DEL {key}"), "0");
        later.check(&format!("GET {key}"), "nil");
        sites.settle();
        west.check(&format!("GET {key}"), "nil");
        east.check(&format!("SET {key} old {option}"), reply);
        east.check(&format!("EXISTS {key}"), "0");
        sites.settle();
        for client in [&mut west, &mut later] {
            client.check(&format!("SET {key} new"), "OK");
        }
        sites.settle();
        for client in [&mut west, &mut later] {
            client.check(&format!("GET {key}"), "new");
        }
    }
}

/// The connection may have changed the row since its nil.
#[test]
fn a_discarded_write_that_replaces_a_value_crosses() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    let mut later = sites.nodes.client(EAST);
    east.check("CACHE.RULE SET product: lease on lease-time 1h", "OK");
    let began = std::time::Instant::now();
    east.check("GET product:1", "nil");
    later.check("DEL product:1", "0");
    sites.settle();
    fill(&mut later, "product:1", "");
    // A load ends within twice the time from the first miss to the fill.
    std::thread::sleep(2 * began.elapsed() + std::time::Duration::from_millis(50));
    fill(&mut west, "product:1", "");
    east.check("SET product:1 changed", "OK");
    wait_for(&mut west, "EXISTS product:1", "0");
}

#[test]
fn a_replicated_value_that_a_discarded_write_removes_leaves_other_loads_valid() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule("lease on lease-time 1h lease-wait 1ms");
    let [mut east, mut west] = sites.clients();
    let mut slow = sites.nodes.client(EAST);
    west.check("GET session:1", "nil");
    east.check("DEL session:1", "0");
    east.check("GET session:1", "nil");
    slow.check("GET session:1", "nil");
    east.check("SET session:1 new", "OK");
    sites.settle();
    west.check("SET session:1 old", "OK");
    sites.settle();
    east.check("EXISTS session:1", "0");
    slow.check("SET session:1 newer", "OK");
    sites.settle();
    for client in [&mut east, &mut west] {
        client.check("GET session:1", "newer");
    }
}

#[test]
fn the_value_of_another_site_is_not_taken_for_that_of_a_load_here() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule("lease on lease-time 1h");
    let [mut east, mut west] = sites.clients();
    east.check("GET session:1", "nil");
    east.check("DEL session:1", "0");
    east.check("SET session:1 old", "OK");
    east.check("GET session:1", "nil");
    sites.settle();
    west.check("SET session:1 first", "OK");
    sites.settle();
    east.check("SET session:1 second", "OK");
    sites.settle();
    east.check("GET session:1", "second");
    west.check("GET session:1", "second");
}

/// A pool may lend a connection to several callers that miss a key, and to any of them for its write.
#[test]
fn each_nil_of_a_pool_may_have_its_fill() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    let mut other = sites.nodes.client(EAST);
    east.check("CACHE.RULE SET product: lease on lease-time 1h lease-wait 1ms", "OK");
    fill(&mut west, "product:1", "");
    east.check_all(&["GET product:1"; 3], "nil");
    east.check_all(&["SET product:1 v"; 3], "OK");
    east.check("GET product:2", "nil");
    other.check("GET product:2", "nil");
    west.check("DEL product:2", "0");
    fill(&mut west, "product:2", "");
    sites.settle();
    east.check_all(&["SET product:2 old"; 2], "OK");
    sites.settle();
    west.check("EXISTS product:1 product:2", "2");
    east.check("EXISTS product:2", "0");
}

#[test]
fn a_deletion_that_arrives_after_a_later_write_still_outdates_other_loads() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule("lease on lease-time 1h lease-wait 1ms");
    let [mut east, mut west] = sites.clients();
    let mut slow = sites.nodes.client(EAST);
    slow.check("GET session:1", "nil");
    sites.partition();
    west.check("DEL session:1", "0");
    let mut quick = sites.nodes.client(EAST);
    quick.check("GET session:1", "nil");
    // Stamps of one millisecond are in any order.
    std::thread::sleep(std::time::Duration::from_millis(5));
    quick.check("SET session:1 new", "OK");
    sites.heal();
    // Nothing tells it from the value of the slow load.
    east.check("EXISTS session:1", "0");
    slow.check("SET session:1 old", "OK");
    assert_ne!(east.text("GET session:1"), "old");
}

#[test]
fn a_fill_in_another_site_outdates_no_load() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule("lease on lease-time 1h");
    let [mut east, mut west] = sites.clients();
    east.check("GET session:1", "nil");
    west.check("GET session:1", "nil");
    west.check("SET session:1 first", "OK");
    sites.settle();
    east.check("SET session:1 second", "OK");
    sites.settle();
    east.check("GET session:1", "second");
    west.check("GET session:1", "second");
}
