//! What arrives on the target.

use super::{Importer, named, run};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::digest::check_same_data;
use larder_tests::writes::WriteLoad;
use larder_tests::{Node, wait_until};

const LIBRARY: &str = "#!lua name=answers\nredis.register_function('answer', function() return 42 end)";

/// Follows and compares while all kinds of writes run, in three databases.
fn follows_all_writes(mut source: Node, mut target: Node) {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let load = WriteLoad { seed: 60, keys: 3000, writers: 2, commands: 60_000 };
    load.fill(&source);
    let mut importer = Importer::between(&source, &target, "--follow --verify");
    load.run(&source);
    assert_eq!(importer.expect("verified")["differences"], 0, "{:#?}", importer.events);
    WriteLoad { seed: 61, commands: 10_000, ..load }.run(&source);
    assert!(!source.call_words(&["FUNCTION", "LOAD", LIBRARY]).is_error());
    importer.signal("INT");
    importer.succeeds();
    assert!(check_same_data(&[&source, &target]) > 2000);
    target.check("FCALL answer 0", "42");
    Importer::between(&source, &target, "--verify").succeeds();
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn larder_follows_redis_8() {
    follows_all_writes(Node::redis_8(&[]), Node::start());
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn larder_follows_valkey() {
    follows_all_writes(Node::valkey(&[]), Node::start());
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn redis_follows_larder() {
    follows_all_writes(Node::with_workers(2), Node::reference(&[]));
}

#[test]
fn flushes_swaps_and_invalidations_are_followed() {
    let (mut source, mut target) = (Node::start(), Node::start());
    run(&mut source, &["SET flushed 1", "MEMCACHED.FLAGS flushed 7"]);
    let mut importer = Importer::between(&source, &target, "--follow");
    importer.expect("following");
    assert_eq!(target.call("MEMCACHED.GET flushed mg f").as_bytes(), Some(&b"HD f7\r\n"[..]));
    for (writes, read, expected) in [
        (&["FLUSHALL", "SET swapped 1"][..], "KEYS *", r#"["swapped"]"#),
        (&["SWAPDB 0 3", "MSET page:1 a"], "KEYS *", r#"["page:1"]"#),
        (&["CACHE.CLEAR page:", "CACHE.SET tagged v TAGS 1 red"], "KEYS *", r#"["tagged"]"#),
        (&["CACHE.TAG tagged blue"], "CACHE.TAGS tagged", r#"["blue", "red"]"#),
        (&["CACHE.INVALIDATE red", "XGROUP CREATE jobs workers 0 MKSTREAM"], "KEYS *", r#"["jobs"]"#),
        (
            &["XSETID jobs 5-5"],
            "XADD jobs 5-4 a b",
            "ERR The ID specified in XADD is equal or smaller than the target stream top item",
        ),
    ] {
        run(&mut source, writes);
        wait_until(&format!("the target has {writes:?}"), || target.text(read) == expected);
    }
    target.check("SELECT 3", "OK");
    target.check("EXISTS swapped", "1");
}

#[test]
#[cfg_attr(any(missing = "redis-8", missing = "valkey-server"), ignore = "needs redis-8 and valkey-server")]
fn a_refused_payload_is_written_in_another_way() {
    let (mut redis, larder, mut valkey) = (Node::redis_8(&[]), Node::start(), Node::valkey(&[]));
    run(&mut redis, &["HSET h a 1 b 2", "HPEXPIREAT h 4000000000000 FIELDS 1 a", "XADD s IDMP p m * f v"]);
    Importer::between(&redis, &larder, "").succeeds();
    Importer::between(&larder, &valkey, "").succeeds();
    valkey.check("HPEXPIRETIME h FIELDS 2 a b", "[4000000000000, -1]");
    valkey.check("XLEN s", "1");
    assert_eq!(Importer::between(&redis, &valkey, "--verify").succeeds()["compared"], 2);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_key_that_cannot_be_copied_is_named_and_not_deleted() {
    let (mut redis, mut larder) = (Node::redis_8(&[]), Node::start());
    run(&mut redis, &["SET plain 1", r#"ARSET "odd\x1b\xff" 5 a"#]);
    run(&mut larder, &[r#"SET "odd\x1b\xff" old"#, "JSON.SET document $ [1]"]);
    let report = Importer::between(&redis, &larder, "--replace").fails("keys that were not copied: 1");
    assert_eq!(
        named(&report, "not_copied_keys"),
        [r#""odd\x1b\xff" it is a value of the type array, which Larder does not have"#]
    );
    larder.check(r#"MGET plain "odd\x1b\xff" document"#, r#"["1", "old", nil]"#);
    larder.check("DBSIZE", "2");
    run(&mut larder, &[r#"DEL "odd\x1b\xff""#]);
    run(&mut larder, &["JSON.SET document $ [1]"]);
    let report = Importer::between(&larder, &redis, "--replace").fails("keys that were not copied: 1");
    assert_eq!(named(&report, "not_copied_keys"), [r#""document" the target refuses it: ERR Bad data format"#]);
}

#[test]
fn a_target_with_keys_needs_permission_and_then_loses_those_that_the_source_lacks() {
    let (mut source, mut target) = (Node::start(), Node::start());
    run(&mut source, &["SET both new"]);
    run(&mut target, &["SET both old", "SELECT 9", "SET other 1"]);
    Importer::between(&source, &target, "").fails("not empty (keys: 2)");
    Importer::start(source.address(), format!("localhost:{}", source.address().port()), "--replace")
        .fails("the same server");
    target.check("DBSIZE", "1");
    assert_eq!(Importer::between(&source, &target, "--replace").succeeds()["deleted"], 1);
    assert_eq!(check_same_data(&[&source, &target]), 1);
}

#[test]
fn a_target_that_lacks_a_database_or_memory_is_an_error() {
    let mut source = Node::start();
    run(&mut source, &["SELECT 5", "SET far 1"]);
    let mut target = Node::start_with(&[("--databases", "2"), ("--maxmemory", "8mb"), ("--compress-values", "no")]);
    Importer::between(&source, &target, "").fails("--databases 6 or more");
    target.check("DBSIZE", "0");
    run(&mut source, &["FLUSHALL", "SELECT 0"]);
    assert!(!source.call_words(&["EVAL", "for n = 1, 3000 do redis.call('SETRANGE', n, 5000, 1) end", "0"]).is_error());
    Importer::between(&source, &target, "--source-load 100").fails("the target has evicted");
    run(&mut target, &["FLUSHALL", "CONFIG SET maxmemory-policy noeviction"]);
    Importer::between(&source, &target, "--source-load 100").fails("the target is full: OOM");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn large_values_travel_in_pieces() {
    let (mut redis, mut larder) = (Node::redis_8(&[]), Node::start());
    let script = "for number = 1, 6000 do
        local text = number .. string.rep('x', 800)
        redis.call('RPUSH', 'list', text) redis.call('SADD', 'set', text) redis.call('ZADD', 'zset', number / 7, text)
        redis.call('HSET', 'hash', number, text) redis.call('APPEND', 'string', text)
    end";
    assert!(!redis.call_words(&["EVAL", script, "0"]).is_error());
    run(&mut redis, &["PEXPIREAT list 4000000000000", "HPEXPIREAT hash 4000000000000 FIELDS 1 77", "CONFIG RESETSTAT"]);
    Importer::between(&redis, &larder, "--source-load 100").succeeds();
    assert_eq!(redis.info("cmdstat_dump"), None);
    larder.check("HPEXPIRETIME hash FIELDS 2 77 78", "[4000000000000, -1]");
    larder.check("PEXPIRETIME list", "4000000000000");
    let back = Node::redis_8(&[]);
    Importer::between(&larder, &back, "--source-load 100").succeeds();
    assert_eq!(check_same_data(&[&redis, &back]), 5);
    Importer::between(&redis, &larder, "--verify --source-load 100").succeeds();
    run(&mut larder, &["LSET list 3000 other", "HPERSIST hash FIELDS 1 77"]);
    let report = Importer::between(&redis, &larder, "--verify --source-load 100").fails("keys that differ: 2");
    assert_eq!(named(&report, "different_keys"), [r#""hash" the values differ"#, r#""list" the values differ"#]);
}
