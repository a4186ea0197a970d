//! `sites replicate` between two single nodes.

use super::*;
use larder_tests::digest::difference;
use larder_tests::memcached::MemcachedClient;
use larder_tests::writes::WriteLoad;
use larder_tests::{Node, free_address};
use std::time::{Duration, Instant};

#[test]
fn values_cross_with_their_ttls_and_tags_to_primary_and_replica() {
    let mut sites = TwoSites::start(&[]);
    let mut replica = sites.run_replica(WEST);
    let [mut east, mut west] = sites.clients();
    east.check_all(
        &["CACHE.SET session:s v EX 900 TAGS 1 ann", r#"JSON.SET session:j $ '{"a":[1]}'"#, "SET local v"],
        "OK",
    );
    east.check_all(&["HSET session:h f 1", "SADD session:m a", "ZADD session:z 1.5 a", "EXPIRE session:z 900"], "1");
    east.check_all(&["COPY session:h session:copy DB 5", "SETRANGE session:long 0 x"], "1");
    east.check("SETRANGE session:long 999999 x", "1000000");
    sites.settle();
    east.check("HEXPIRE session:h 900 FIELDS 1 f", "[1]");
    east.check("EXPIRE session:z 800", "1");
    sites.settle();
    for command in
        ["GET session:s", "CACHE.TAGS session:s", "PEXPIRETIME session:z", "HPEXPIRETIME session:h FIELDS 1 f"]
    {
        wait_for(&mut west, command, &east.text(command));
        wait_for(&mut replica, command, &east.text(command));
    }
    wait_for(&mut west, "STRLEN session:long", "1000000");
    west.check("EXISTS local", "0");
    east.check("DEL local", "1");
    assert_eq!(difference(&mut east, &mut west), None);
}

#[test]
fn random_commands_in_both_sites_leave_equal_data_on_all_nodes() {
    let _permit = crate::cluster::under_load();
    let proxies = [(); 2].map(|()| FaultProxy::to(free_address()));
    let start = |site: usize| {
        let peer = format!("{} {}", NAMES[1 - site], proxies[1 - site].address());
        let mut node = Node::start_with(&[("--site", NAMES[site]), ("--site-peer", &peer)]);
        // The load prepares its payloads in the key `dumped`.
        node.check_all(&["CACHE.RULE SET '' sites replicate", "CACHE.RULE SET dumped sites local"], "OK");
        proxies[site].set_target(node.address());
        node
    };
    let [east, west] = [EAST, WEST].map(start);
    let replica = Node::start_with(&[("--replicaof", &format!("127.0.0.1 {}", west.address().port()))]);
    wait_for(&mut replica.connect(), "INFO replication", "master_link_status:up");
    settle([east.connect(), west.connect()]);
    let seed = larder_testing::seed();
    let load = |seed| WriteLoad { seed, keys: 200, writers: 1, commands: 4000 };
    let (tally, _) = load(seed).run_during(&east, || load(seed + 1).run(&west));
    assert!(tally.commands - tally.refused > 1000, "seed {seed}");
    settle([east.connect(), west.connect()]);
    for other in [&east, &replica] {
        wait_long(WAIT_MAX, "the data is equal", || {
            let found = difference(&mut west.connect(), &mut other.connect());
            (found.is_none(), format!("seed {seed}: {found:?}"))
        });
    }
    assert!(!replica.log().contains("command failed"), "{}", replica.log());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn redis_follows_a_site() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    east.check_all(&["HSET session:before f 1", "HSET session:gone f 1", "DEL session:gone"], "1");
    let mut redis = Node::reference(&[]);
    redis.check(&format!("REPLICAOF 127.0.0.1 {}", sites.nodes.address(EAST).port()), "OK");
    wait_for(&mut redis, "INFO replication", "master_link_status:up");
    east.check_all(&["SET session:a 1 EX 900", "SET session:b 1", "SET product:1 v"], "OK");
    east.check("DEL session:b", "1");
    west.check("CACHE.SET session:c 1 TAGS 1 t", "OK");
    west.check("HSET session:d f 1", "1");
    sites.settle();
    wait_for(&mut redis, "GET session:marker", &east.text("GET session:marker"));
    assert_eq!(difference(&mut east, &mut redis), None);
}

#[test]
fn every_kind_of_logout_outlasts_a_partition_in_which_the_session_is_extended() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..10, "CACHE.SET session:# ann EX 900 TAGS 1 tag#");
    east.check("HSET session:h user ann", "1");
    sites.settle();
    sites.partition();
    west.check_all(&["SET session:new bob", "SET session:both west"], "OK");
    east.check_all(&["DEL session:0", "EXPIRE session:1 0", "PEXPIRE session:2 1", "CACHE.INVALIDATE tag3"], "1");
    east.check_all(&["CACHE.CLEAR session:4", "RENAME session:5 local", "SET session:6 nobody PX 1"], "OK");
    east.check_all(
        &["MOVE session:7 3", "EVAL \"return redis.call('UNLINK', KEYS[1])\" 1 session:8", "HDEL session:h user"],
        "1",
    );
    wait_for(&mut east, "EXISTS session:2 session:6", "0");
    east.check("DEBUG SLEEP 0.01", "OK");
    east.check("SET session:both east", "OK");
    assert_eq!(for_each(&mut west, 0..10, "EXPIRE session:# 5000"), ["1"; 10]);
    west.check("EXPIRE session:0 4000", "1");
    west.check("HEXPIRE session:h 5000 FIELDS 1 user", "[1]");
    sites.heal();
    for client in [&mut east, &mut west] {
        wait_for(client, "EXISTS session:4", "0");
        assert_eq!(for_each(client, 0..10, "EXISTS session:#").concat(), "0000000001");
        client.check_range("TTL session:9", 4000..=5000);
        client.check("MGET session:new session:both", r#"["bob", "east"]"#);
        client.check("EXISTS session:h", "0");
    }
    assert!(figure(&mut east, "conflicts") + figure(&mut west, "conflicts") >= 1);
}

#[test]
fn a_tombstone_rejects_an_older_write_that_arrives_later() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    east.check("SET session:known first", "OK");
    sites.settle();
    sites.partition();
    west.check_all(&["MSET session:known older session:unknown older", "DEBUG SLEEP 0.01"], "OK");
    east.check("DEL session:known session:unknown", "1");

    // Only the link from west to east returns, so west still has its values when it sends them.
    sites.proxies[EAST].heal();
    wait_for(&mut west, "INFO sites", "state=up");
    west.check("SET session:last sent", "OK");
    wait_for(&mut east, "GET session:last", "sent");
    east.check("MGET session:known session:unknown", "[nil, nil]");

    sites.heal();
    for client in [&mut east, &mut west] {
        client.check("MGET session:known session:unknown", "[nil, nil]");
    }
}

#[test]
fn setting_the_same_string_again_only_extends_the_session() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..5, "SET session:# ann EX 900");
    sites.settle();
    sites.partition();
    for_each(&mut east, 0..4, "DEL session:#");
    west.check_all(&["DEBUG SLEEP 0.01", "SET session:3 bob EX 5000", "SET session:4 ann EX 5000"], "OK");
    // Only a stream of requests takes the fast path, since single ones are all sampled.
    for command in ["SET session:0 ann EX 5000", "SETEX session:1 600 ann", "SET session:2 ann XX PX 5000000"] {
        for_each(&mut west, 0..2000, command);
    }
    sites.heal();
    for client in [&mut east, &mut west] {
        assert_eq!(for_each(client, 0..5, "GET session:#"), ["nil", "nil", "nil", "bob", "ann"]);
        client.check_range("TTL session:4", 4000..=5000);
    }
}

#[test]
fn deletions_beyond_the_budget_stay_deleted_and_are_counted_and_logged() {
    let sites = TwoSites::start(&[("--site-memory", "64kb")]);
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..6000, "SET session:# ann");
    wait_for(&mut west, "DBSIZE", "6001");
    sites.partition();
    for_each(&mut east, 0..5000, "DEL session:#");
    assert!(
        figure(&mut east, "site_tombstones_forgotten") > 4000 && figure(&mut east, "site_memory_bytes") <= 64 << 10
    );
    sites.heal();
    wait_for(&mut west, "DBSIZE", "1001");
    assert_eq!(difference(&mut east, &mut west), None);
    check_each(&mut west, 5000, "EXISTS session:#", "0");
    assert_eq!(figure(&mut east, "site_keys_dropped"), 0);
    assert!(figure(&mut west, "site_keys_dropped") > 0);
    larder_tests::wait_until("west warns of the dropped keys", || {
        sites.nodes.log(WEST).lines().any(|line| line.contains("WARN") && line.contains("site-memory"))
    });
}

#[test]
fn a_flush_removes_only_the_shared_keys_of_the_other_site() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    west.check_all(&["MSET session:a 1 product:a 1 local 1", "SELECT 1", "SET session:a 1"], "OK");
    sites.settle();
    east.check_all(&["FLUSHDB", "SET session:later 1"], "OK");
    sites.settle();
    wait_for(&mut sites.nodes.client(WEST), "EXISTS session:a product:a", "0");
    west.check("EXISTS session:a", "1");
    west.check("SELECT 0", "OK");
    west.check_unordered("KEYS *", &["local", "session:later", "session:marker"]);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_flush_spares_a_key_that_is_shared_later() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    west.check("SET local 1", "OK");
    east.check("FLUSHDB", "OK");
    sites.settle();
    // A change of rules repeats the invalidations of the last 10 s. A trickle of later ones does not keep the flush among them.
    let delivered = Instant::now();
    let mut queued = 0;
    wait_long(WAIT_MAX, "old invalidations leave the queue", || {
        let has_shrunk = figure(&mut east, "site_memory_bytes") < queued;
        east.check("DEL product:a", "0");
        queued = figure(&mut east, "site_memory_bytes");
        std::thread::sleep(Duration::from_millis(500));
        (has_shrunk && delivered.elapsed() > Duration::from_secs(12), format!("{queued} bytes"))
    });
    [&mut east, &mut west].into_iter().for_each(|client| client.check("CACHE.RULE SET local sites replicate", "OK"));
    wait_for(&mut east, "EXISTS local", "1");
}

#[test]
fn eviction_stays_in_its_site() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    for_each(&mut east, 0..500, "SET session:# ann");
    sites.settle();
    east.check("CACHE.RULE SET session: max-entries 100", "OK");
    wait_long(WAIT_MAX, "keys are evicted", || (east.int("DBSIZE") <= 100, String::new()));
    east.check("CACHE.RULE DEL session: max-entries", "1");
    sites.settle();
    west.check("DBSIZE", "501");
}

#[test]
fn a_value_that_cannot_cross_removes_the_older_one() {
    let sites = TwoSites::start(&[]);
    let [mut east, mut west] = sites.clients();
    east.check("MSET session:huge old session:large old", "OK");
    sites.settle();
    west.check("CACHE.RULE SET session: max-memory 1mb", "OK");
    east.check("SETRANGE session:huge 9999999 x", "10000000");
    east.check("SETRANGE session:large 1999999 x", "2000000");
    wait_for(&mut west, "EXISTS session:huge session:large", "0");
    sites.settle();
    east.check("EXISTS session:huge session:large", "2");
    assert!(figure(&mut east, "site_keys_oversized") >= 1);
}

#[test]
fn counters_and_queues_are_refused_and_locks_on_request() {
    let sites = TwoSites::start(&[]);
    sites.set_session_rule("site-locks refuse");
    let [mut east, _] = sites.clients();
    let counters = "INCR #;INCRBYFLOAT # 1;HINCRBY # f 1;ZINCRBY # 1 m;ZADD # INCR 1 m;PFADD # a;BITFIELD # INCRBY u8 0 1;BF.ADD # a";
    let locks = "SET # 4f1c NX PX 30000;SET # {} NX EX 1209600;SETNX # 1;MSETNX # 1;MSETEX 1 # 1 NX;SET # b IFEQ a;JSON.SET # $ 1 NX";
    let queues =
        "LPUSH # a;BRPOP other # 0.01;XADD # * f v;SPOP #;BZPOPMIN # 0.01;ZMPOP 1 # MIN;LMOVE other # LEFT LEFT";
    for (kind, commands) in [("counter", counters), ("lock", locks), ("queue", queues)] {
        for command in commands.split(';') {
            let reply = east.text(&command.replace('#', "session:k"));
            assert!(reply.contains(&format!("a {kind}")), "{command}: {reply}");
            assert!(!east.call(&command.replace('#', "product:k")).is_error(), "{command}");
            east.call("DEL product:k");
        }
    }
    assert!(east.text("EVAL \"return redis.call('INCR', KEYS[1])\" 1 session:k").contains("a counter"));
    assert!(east.text("SWAPDB 0 1").contains("other sites would not swap"));
    east.check("EXISTS session:k", "0");
    east.check_all(&["SET session:b {} EX 60", "SET session:b [] XX"], "OK");
}

#[test]
fn memcached_clients_share_values_flags_and_flushes() {
    let mut sites = TwoSites::prepare(&[]);
    let ports = [free_address(), free_address()];
    [EAST, WEST]
        .into_iter()
        .for_each(|site| sites.nodes.set(site, "--memcached-port", &ports[site].port().to_string()));
    let sites = sites.started();
    let [mut east, mut west] = ports.map(MemcachedClient::connect);
    assert_eq!(east.call(b"set session:a 7 900 2\r\n42\r\n"), b"STORED\r\n");
    assert!(String::from_utf8_lossy(&east.call(b"incr session:a 1\r\n")).contains("a counter"));
    assert_eq!(east.call(b"add session:held 0 900 1\r\n1\r\n"), b"STORED\r\n");
    assert_eq!(east.call(b"add session:held 0 900 1\r\n2\r\n"), b"NOT_STORED\r\n");
    sites.set_session_rule("site-locks refuse");
    assert!(String::from_utf8_lossy(&east.call(b"add session:lock 0 30 1\r\n1\r\n")).contains("a lock"));
    sites.nodes.client(EAST).check("HSET session:h f 1", "1");
    sites.settle();
    assert_eq!(west.call(b"get session:a\r\n"), b"VALUE session:a 7 2\r\n42\r\nEND\r\n");
    assert_eq!(west.call(b"flush_all\r\n"), b"OK\r\n");
    sites.settle();
    wait_for(&mut sites.nodes.client(EAST), "EXISTS session:a session:held", "0");
    sites.nodes.client(EAST).check_unordered("KEYS *", &["session:h", "session:marker"]);
}

#[test]
fn a_write_from_another_site_aborts_a_transaction_and_has_an_event() {
    let sites = TwoSites::start(&[("--notify-keyspace-events", "KA")]);
    let [mut east, mut west] = sites.clients();
    let mut subscriber = sites.nodes.client(WEST);
    subscriber.call("SUBSCRIBE __keyspace@0__:session:a");
    west.check_all(&["WATCH session:a", "MULTI"], "OK");
    east.check("SET session:a 1", "OK");
    subscriber.expect(r#"["message", "__keyspace@0__:session:a", "set"]"#);
    west.check("SET session:a 2", "QUEUED");
    west.check("EXEC", "nil");
}
