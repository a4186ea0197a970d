//! An import deletes only what the clients of the source have deleted.

use super::{Importer, eval, fill, replicate, run, user_url};
use larder_tests::digest::{check_same_data, difference};
use larder_tests::{FaultProxy, Node, wait_until};

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_way_back_that_refuses_restore_deletes_nothing() {
    let (mut old, mut new) = (Node::redis_8(&[]), Node::start());
    fill(&mut old, 1000);
    Importer::between(&old, &new, "").succeeds();
    run(&mut new, &["DEL key:1"]);
    let url = user_url(&mut old, "~* +@all -@dangerous +info");
    let mut importer = Importer::start(new.address(), url, "--replace");
    let error = importer.expect("done")["error"].to_string();
    old.check("DBSIZE", "1000");
    assert!(error.contains("no key can be written to the target") && error.contains("RESTORE"), "{error}");
}

#[test]
fn a_permission_that_is_lost_later_stops_the_import() {
    for (is_source, rule, expected) in [(true, "-dump", "read from the source"), (false, "-restore", "written to")] {
        let (mut source, mut target) = (Node::start(), Node::start());
        fill(&mut source, 100);
        let urls = [&mut source, &mut target].map(|node| user_url(node, "~* +@all"));
        let mut importer = Importer::start(&urls[0], &urls[1], "--follow");
        importer.expect("following");
        run(if is_source { &mut source } else { &mut target }, &[&format!("ACL SETUSER mover {rule}")]);
        run(&mut source, &["MSET key:1 new key:2 new"]);
        importer.fails(expected);
        target.check("MGET key:1 key:2", r#"["1", "2"]"#);
    }
}

#[test]
fn a_source_that_restarts_empty_or_outdated_leaves_the_target_alone() {
    for kept in [0, 1000] {
        let (mut source, mut restarted, mut target) = (Node::start(), Node::start(), Node::start());
        fill(&mut source, 1000);
        fill(&mut restarted, kept);
        run(&mut source, &["SET key:5 newer"]);
        let proxy = FaultProxy::to(source.address());
        let mut importer = Importer::start(proxy.address(), target.address(), "--follow");
        importer.expect("following");
        proxy.set_target(restarted.address());
        proxy.cut();
        wait_until("the importer has noticed", || proxy.connections() > 3);
        importer.signal("INT");
        let error = importer.expect("done")["error"].to_string();
        assert_eq!((target.int("DBSIZE"), target.text("GET key:5")), (1000, "newer".to_owned()));
        assert!(error.contains("may have lost data"), "{error}");
    }
}

#[test]
fn a_source_that_restarts_with_its_data_is_followed_again() {
    let (mut source, mut restarted, mut target) = (Node::start(), Node::start(), Node::start());
    fill(&mut source, 1000);
    fill(&mut restarted, 1001);
    let proxy = FaultProxy::to(source.address());
    let mut importer = Importer::start(proxy.address(), target.address(), "--follow");
    importer.expect("following");
    proxy.set_target(restarted.address());
    proxy.cut();
    wait_until("the new key has arrived", || target.int("DBSIZE") == 1001);
    run(&mut restarted, &["DEL key:1"]);
    importer.signal("INT");
    importer.succeeds();
    assert_eq!(check_same_data(&[&restarted, &target]), 1000);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_source_that_evicts_most_keys_leaves_the_target_alone() {
    let (mut source, mut target) = (Node::redis_8(&[("--maxmemory-eviction-tenacity", "100")]), Node::start());
    fill(&mut source, 1000);
    let mut importer = Importer::between(&source, &target, "--follow");
    importer.expect("following");
    run(&mut source, &["CONFIG SET maxmemory-policy allkeys-lru maxmemory 1"]);
    importer.fails("keys by eviction, so the import stops");
    target.check("DBSIZE", "1000");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_failover_of_either_side_is_noticed_and_the_new_primary_is_named() {
    for (is_source, is_redis) in [(true, true), (true, false), (false, true)] {
        let start = || if is_redis { Node::redis_8(&[]) } else { Node::start() };
        let (mut primary, mut replica, other) = (start(), start(), Node::start());
        replicate(&mut replica, &mut primary);
        let (source, target) = if is_source { (&primary, &other) } else { (&other, &primary) };
        let mut importer = Importer::between(source, target, "--follow");
        importer.expect("following");
        run(&mut replica, &["REPLICAOF NO ONE"]);
        importer.fails(&format!("but {} does", replica.address()));
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_flush_reads_no_other_database_again() {
    for mut source in [Node::redis_8(&[]), Node::start()] {
        let mut target = Node::start();
        fill(&mut source, 20_000);
        let mut importer = Importer::between(&source, &target, "--follow --verify");
        let mut cache = source.connect();
        cache.check("SELECT 1", "OK");
        for round in 1..=6 {
            cache.check_all(&[&format!("SET page:{round} a"), "SET page b"], "OK");
            wait_until("the import goes on", || target.int("DBSIZE") >= round * 3000);
            wait_until("the pages have arrived", || target.info("db1").is_some());
            cache.check_all(&["FLUSHDB", "SET page c"], "OK");
        }
        wait_until("the target follows", || difference(&mut source, &mut target).is_none());
        importer.expect("verified");
        importer.signal("INT");
        let report = importer.succeeds();
        assert!(report["copied"].as_u64() < Some(21_000), "{report}");
        importer.check_warning("database 1 of the source was flushed");
        assert!(importer.events.iter().all(|event| !event.to_string().contains("database 0")));
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_cutover_carries_what_no_message_reports() {
    let (mut source, mut target) = (Node::redis_8(&[]), Node::start());
    let library = |name| format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)");
    assert!(!source.call_words(&["FUNCTION", "LOAD", &library("gone")]).is_error());
    assert!(!target.call_words(&["FUNCTION", "LOAD", &library("own")]).is_error());
    run(&mut source, &["XADD s 1-0 a b", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "XDEL s 1-0"]);
    run(&mut source, &["SET settings 1 EXAT 253402300799"]);
    eval(&mut source, "redis.call('RESTORE', 'cold', 0, redis.call('DUMP', 'settings'), 'IDLETIME', 8000)");
    let mut importer = Importer::between(&source, &target, "--cutover --pause-max 1m");
    importer.expect("ready");
    run(&mut source, &["FUNCTION DELETE gone", "XDELEX s DELREF IDS 1 1-0"]);
    importer.press_enter();
    importer.expect("switch");
    importer.press_enter();
    importer.succeeds();
    target.check_range("OBJECT IDLETIME cold", 7000..=9000);
    target.check("FCALL gone 0", "ERR Function not found");
    target.check("FCALL own 0", "1");
    target.check_matches("XPENDING s g", "[0, *");
    target.check("EXISTS settings", "1");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn functions_that_cannot_be_read_fail_the_check_and_the_import() {
    for mut source in [Node::redis_8(&[]), Node::start()] {
        let target = Node::start();
        let url = user_url(&mut source, "~* +@all -function");
        Importer::start(&url, target.address(), "").succeeds();
        let library = "#!lua name=answers\nredis.register_function('answer', function() return 42 end)";
        assert!(!source.call_words(&["FUNCTION", "LOAD", library]).is_error());
        let checked = Importer::start(&url, target.address(), "--check").expect("checked");
        assert!(checked["problems"].to_string().contains("refuses FUNCTION DUMP"), "{checked}");
        Importer::start(&url, target.address(), "").fails("the functions differ");
    }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_hash_arrives_with_the_ttls_of_its_fields_or_not_at_all() {
    let (mut source, mut target) = (Node::start(), Node::reference(&[]));
    run(&mut source, &["HSET hash a 1 b 2", "HEXPIRE hash 1000 FIELDS 1 a"]);
    run(&mut target, &["SET hash old"]);
    let mut importer = Importer::between(&source, &target, "--replace");
    if target.text("COMMAND INFO hexpire") == "[nil]" {
        importer.fails("not copied: 1");
        target.check("GET hash", "old");
    } else {
        importer.succeeds();
        assert_eq!(check_same_data(&[&source, &target]), 1);
    }
}
