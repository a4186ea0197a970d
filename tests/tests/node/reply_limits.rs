//! Limits act while a reply is built, so a small request cannot make the node allocate much.

use larder_tests::load::Peak;
use larder_tests::memcached::MemcachedClient;
use larder_tests::{Node, TestClient, free_address, wait_until};

/// Far less than the replies below, which have hundreds of megabytes.
const GROWTH_MAX: u64 = 40 << 20;

/// A node with a value of a megabyte, and one below a kilobyte, in each type.
fn filled(flags: &[(&str, &str)]) -> Node {
    let mut node = Node::start_with(flags);
    for (name, value) in [("big", "x".repeat(1_000_000)), ("small", "x".repeat(900))] {
        for line in ["SET @ #", "HSET h:@ f #", "SADD s:@ #", "ZADD z:@ 1 #", "RPUSH l:@ #", "XADD x:@ 1 f #"] {
            let line = line.replace('@', name);
            node.call_words(&line.split(' ').map(|word| if word == "#" { &value } else { word }).collect::<Vec<_>>());
        }
    }
    node.check("XGROUP CREATE x:big g 0", "OK");
    node.call("XREADGROUP GROUP g c STREAMS x:big >");
    node.call(&format!("RPUSH rows {}", "1 ".repeat(10_000)));
    node.call(&format!(
        "FUNCTION LOAD \"#!lua name=big\\nredis.register_function('f', function() end) --{}\"",
        "x".repeat(50_000)
    ));
    node
}

/// Requests whose replies are far larger than they are, and than their data. Lines before the last start a transaction.
fn amplifying_requests() -> Vec<Vec<String>> {
    let many = |head: &str, word: &str, count: usize| format!("{head}{}", format!(" {word}").repeat(count));
    let single = [
        many("MGET", "big", 300),
        many("MGET", "small", 100_000),
        many("HMGET h:big", "f", 300),
        many("HGETEX h:big FIELDS 300", "f", 300),
        many("COMMAND DOCS", "cluster", 30_000),
        many("COMMAND INFO", "cluster", 30_000),
        many("SORT l:small BY nosort", "GET #", 100_000),
        many("SORT_RO rows BY nosort", "GET none*", 10_000),
        many("SORT_RO l:big ALPHA", "GET #", 300),
        many(&many("XREAD STREAMS", "x:big", 300), "0", 300),
        many(&many("XREADGROUP GROUP g c STREAMS", "x:big", 300), "0", 300),
        many("XCLAIM x:big g c 0", "1-0", 300),
        "SRANDMEMBER s:small -300000".to_owned(),
        "SRANDMEMBER s:big -9000000000000000000".to_owned(),
        "ZRANDMEMBER z:small -300000".to_owned(),
        "ZRANDMEMBER z:big -4000000000000000000 WITHSCORES".to_owned(),
        "HRANDFIELD h:big -300000 WITHVALUES".to_owned(),
        "EVAL 'local v, t = redis.call(\"get\", KEYS[1]), {} for i = 1, 200 do t[i] = v end return t' 1 big".to_owned(),
        "EVAL 'local v, t = redis.call(\"get\", KEYS[1]), {} for i = 1, 200 do t[i] = {ok = v} end return t' 1 big"
            .to_owned(),
    ];
    let repeated = [
        ("GETRANGE big 1 -1", 200),
        ("HGETALL h:big", 200),
        ("HSCAN h:big 0", 200),
        ("LRANGE l:big 0 -1", 200),
        ("LMOVE l:big l:big LEFT RIGHT", 200),
        ("SUNION s:big s:small", 200),
        ("ZRANGE z:big 0 -1 WITHSCORES", 200),
        ("XRANGE x:big - +", 200),
        ("XINFO STREAM x:big FULL", 200),
        ("FUNCTION LIST WITHCODE", 3000),
        ("CONFIG GET *", 1000),
    ];
    let transaction = |(line, count): (&str, usize)| {
        [vec!["MULTI".to_owned()], vec![line.to_owned(); count], vec!["EXEC".to_owned()]].concat()
    };
    single.into_iter().map(|line| vec![line]).chain(repeated.map(transaction)).collect()
}

fn check_refused(client: &mut TestClient, lines: &[String], setting: &str) {
    lines.iter().for_each(|line| client.send(line));
    lines[1..].iter().for_each(|_| client.expect_matches("*"));
    client.expect(&format!("ERR the command has run, but its reply exceeds {setting}; ask for less at once"));
    client.expect_closed();
}

#[test]
fn no_reply_grows_far_beyond_the_limit_of_its_user() {
    let mut node = filled(&[]);
    node.check("ACL SETUSER u on nopass ~* +@all max-reply-memory=2mb", "OK");
    let peak = Peak::of(node.process_id());
    for lines in amplifying_requests() {
        let shown = lines[lines.len() / 2].chars().take(50).collect::<String>();
        println!("{shown}");
        let mut client = node.connect();
        client.check("AUTH u x", "OK");
        check_refused(&mut client, &lines, "max-reply-memory");
        let growth = peak.growth();
        assert!(growth < GROWTH_MAX, "{shown}: the peak has grown by {growth} bytes");
    }
    // The element passes through the reply.
    assert_eq!(node.text("LPOP l:big").len(), 1_000_000);
}

#[test]
fn the_reply_to_a_blocked_command_is_limited() {
    let mut node = Node::start();
    node.check("ACL SETUSER u on nopass ~* +@all max-reply-memory=2mb", "OK");
    let mut client = node.connect();
    client.check("AUTH u x", "OK");
    client.send(&format!("XREAD BLOCK 0 STREAMS{}{}", " x".repeat(300), " 0".repeat(300)));
    wait_until("it waits", || node.info_number("blocked_clients") == 1);
    let peak = Peak::of(node.process_id());
    node.call_words(&["XADD", "x", "1", "f", "x".repeat(1_000_000).as_str()]);
    client.expect("ERR the command has run, but its reply exceeds max-reply-memory; ask for less at once");
    client.expect_closed();
    assert!(peak.growth() < GROWTH_MAX);
}

#[test]
fn the_limits_of_connections_act_in_the_same_way() {
    let request = [format!("MGET{}", " big".repeat(300))];
    for (setting, value, counter) in [
        ("client-output-buffer-limit", "normal 4mb 0 0", "larder_clients_cut_for_output"),
        ("maxmemory-clients", "8mb", "evicted_clients"),
    ] {
        let mut node = filled(&[]);
        node.check(&format!("CONFIG SET {setting} '{value}'"), "OK");
        let peak = Peak::of(node.process_id());
        check_refused(&mut node.connect(), &request, setting);
        assert!(peak.growth() < GROWTH_MAX);
        assert_eq!(node.info_number(counter), 1);
    }
}

#[test]
fn the_largest_clients_are_closed_when_all_together_take_too_much() {
    let mut node = Node::start_with(&[("--maxmemory-clients", "5mb")]);
    let unfinished = |bytes: usize| format!("*2\r\n$4\r\nECHO\r\n${bytes}\r\n{}", "x".repeat(bytes - 1));
    let [mut spared, mut small, mut large] = [(); 3].map(|()| node.connect());
    spared.check("CLIENT NO-EVICT ON", "OK");
    spared.send_raw(unfinished(8_000_000));
    small.send_raw(unfinished(2_000_000));
    // It may be closed before it has sent everything.
    let _ = large.connection().send_raw(unfinished(4_000_000).as_bytes());
    wait_until("a client is closed", || node.info_number("evicted_clients") == 1);
    large.expect_closed();
    for client in [&mut spared, &mut small] {
        client.send_raw("x\r\n");
        client.expect_matches("x*");
    }
}

#[test]
fn a_pipeline_that_is_not_read_stops_at_the_limit_of_all_clients() {
    let mut node = filled(&[]);
    node.check("CONFIG SET maxmemory-clients 5mb", "OK");
    let peak = Peak::of(node.process_id());
    let mut client = node.connect();
    client.send_raw("HGET h:big f\r\n".repeat(300));
    wait_until("it is closed", || node.info_number("evicted_clients") == 1);
    assert!(peak.growth() < GROWTH_MAX);
}

#[test]
fn unread_replies_share_their_long_strings() {
    let memcached = free_address();
    let mut node = Node::start_with(&[("--memcached-port", &memcached.port().to_string())]);
    node.check("CACHE.RULE SET ruled: lease on lease-time 1h stale-while-revalidate 1h", "OK");
    let value = "x".repeat(500_000);
    for key in ["plain", "ruled:fresh", "ruled:stale"] {
        node.call_words(&["SET", key, value.as_str(), "EX", "1000"]);
    }
    node.check("CACHE.CLEAR ruled:stale SOFT", "OK");
    // Others get the stale value while this connection has the lease.
    node.check("GET ruled:stale", "nil");
    node.check("RPUSH keys plain", "1");
    let peak = Peak::of(node.process_id());
    let check_growth = |node: &mut Node, line: &str| {
        wait_until("all have run", || node.int("EXISTS done") == 1);
        node.check("DEL done", "1");
        assert!(peak.growth() < GROWTH_MAX, "{line}");
    };
    let reads = [
        "GET plain",
        "GET ruled:fresh",
        "GET ruled:stale",
        "MGET plain ruled:fresh",
        "GETEX ruled:fresh",
        "SET plain other NX GET",
        "CACHE.FAIL ruled:fresh 1 GET",
        "CACHE.GET ruled:fresh",
        "SORT_RO keys BY nosort GET *",
    ];
    for line in reads {
        let mut client = node.connect();
        client.send_raw(format!("{line}\r\n").repeat(120) + "SET done 1\r\n");
        check_growth(&mut node, line);
        client.expect_matches("*xxxxx*");
    }
    for line in ["get plain", "gets ruled:fresh", "get ruled:stale", "gat 1000 plain", "mg plain v"] {
        let mut client = MemcachedClient::connect(memcached);
        client.send((format!("{line}\r\n").repeat(120) + "set done 0 0 1\r\n1\r\n").as_bytes());
        check_growth(&mut node, line);
    }
    let reply = MemcachedClient::connect(memcached).call(b"get ruled:fresh plain\r\n");
    let expected = format!("VALUE ruled:fresh 0 500000\r\n{value}\r\nVALUE plain 0 500000\r\n{value}\r\nEND\r\n");
    assert!(reply == expected.as_bytes(), "the reply has {} bytes", reply.len());
}

#[test]
fn a_result_that_is_stored_or_passed_to_a_script_is_limited_too() {
    let mut node = filled(&[("--maxmemory", "32mb")]);
    let peak = Peak::of(node.process_id());
    node.check_matches(&format!("SORT l:big ALPHA{} STORE sorted", " GET #".repeat(600)), "OOM *");
    node.check("EXISTS sorted big", "1");
    assert!(peak.growth() < 2 * GROWTH_MAX);
    let script = format!("EVAL 'return #redis.call(\"mget\", unpack(KEYS))' 2000{}", " big".repeat(2000));
    node.check_matches(&script, "ERR the command has run, but its reply exceeds the memory of a script*");
    assert!(peak.growth() < 500 << 20);
}

#[test]
fn sort_copies_a_long_weight_once() {
    let mut node = Node::start();
    node.call_words(&["MSET", "w1", &"b".repeat(1_000_000), "w2", &"a".repeat(1_000_000)]);
    node.call(&format!("RPUSH l{}", " 1 2".repeat(100)));
    let peak = Peak::of(node.process_id());
    node.check("SORT_RO l BY w* ALPHA LIMIT 99 2", r#"["2", "1"]"#);
    assert!(peak.growth() < GROWTH_MAX);
}
