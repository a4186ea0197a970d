//! Other clients of the target, and clients that stay on the source.

use super::{Importer, eval, fill, named, run, user_url};
use larder_tests::digest::check_same_data;
use larder_tests::{FaultProxy, Node, wait_until};

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn writes_to_the_target_while_a_link_is_down_are_kept_and_stop_the_import() {
    for (mut target, flags) in [(Node::start(), "--follow"), (Node::redis_8(&[]), "--follow --replace")] {
        let mut source = Node::start();
        fill(&mut source, 1000);
        let proxies = [&source, &target].map(|node| FaultProxy::to(node.address()));
        let mut importer = Importer::start(proxies[0].address(), proxies[1].address(), flags);
        importer.expect("following");
        for proxy in &proxies {
            proxy.refuse();
        }
        eval(
            &mut target,
            "for n = 1, 100 do redis.call('SET', 'own:' .. n, n) end redis.call('SET', 'key:1', 'newer')",
        );
        for proxy in &proxies {
            proxy.heal();
        }
        importer.signal("INT");
        let error = importer.expect("done")["error"].to_string();
        assert_eq!((target.int("DBSIZE"), target.text("GET key:1")), (1100, "newer".to_owned()));
        assert!(error.contains("other clients write to the target (SET: 101)"), "{error}");
    }
}

#[test]
fn reads_rules_expiry_and_a_check_do_not_stop_an_import() {
    let (mut source, mut target) = (Node::start(), Node::start());
    run(&mut source, &["SET plain 1", "SET brief 1 PX 1500"]);
    let mut importer = Importer::between(&source, &target, "--follow");
    importer.expect("following");
    run(&mut target, &["GET plain", "CACHE.RULE SET page: lease on", "ACL SETUSER app on"]);
    Importer::between(&source, &target, "--check --replace").expect("checked");
    wait_until("the key has expired", || target.int("EXISTS brief") == 0);
    importer.signal("INT");
    importer.succeeds();
}

#[test]
fn a_target_without_statistics_loses_no_key_of_its_own() {
    let (mut source, mut target) = (Node::start(), Node::start());
    fill(&mut source, 10);
    let proxy = FaultProxy::to(source.address());
    let mut importer = Importer::start(proxy.address(), user_url(&mut target, "~* +@all -command"), "--follow");
    importer.expect("following");
    proxy.refuse();
    run(&mut target, &["SET own 1"]);
    run(&mut source, &["DEL key:1"]);
    proxy.heal();
    importer.signal("INT");
    importer.succeeds();
    importer.check_warning("other writers there go unnoticed");
    target.check("MGET own key:1 key:2", r#"["1", nil, "2"]"#);
}

#[test]
fn a_second_source_merges_into_a_target_that_is_in_use() {
    let (mut first, mut second, mut target) = (Node::start(), Node::start(), Node::start());
    fill(&mut first, 100);
    Importer::between(&first, &target, "").succeeds();
    run(&mut second, &["MSET key:1 1 key:2 other second:1 a second:2 b", "SETRANGE large 5000000 x"]);
    let report = Importer::between(&second, &target, "--merge").fails("not copied: 1");
    assert!(named(&report, "not_copied_keys")[0].starts_with(r#""key:2" the target has another value"#));
    run(&mut second, &["DEL key:2"]);
    // What the first attempt has written is the target's now.
    run(&mut target, &["DEL second:1 second:2"]);
    let proxy = FaultProxy::to(second.address());
    let mut importer = Importer::start(proxy.address(), target.address(), "--merge --cutover --pause-max 1m");
    importer.expect("ready");
    run(&mut target, &["SET key:3 live", "SET own 1"]);
    proxy.refuse();
    run(&mut second, &["DEL second:1", "SET second:2 c", "SET key:4 4"]);
    proxy.heal();
    importer.press_enter();
    importer.expect("switch");
    importer.press_enter();
    importer.succeeds();
    target.check("MGET key:2 key:3 own second:1 second:2", r#"["2", "live", "1", nil, "c"]"#);
    target.check("DBSIZE", "103");
    Importer::between(&second, &target, "--verify --merge").succeeds();
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn writers_and_subscribers_that_stay_behind_are_named() {
    for mut source in [Node::redis_8(&[]), Node::start()] {
        let target = Node::start();
        fill(&mut source, 10);
        let mut subscriber = source.connect();
        subscriber.call("SUBSCRIBE news");
        let mut importer = Importer::between(&source, &target, "--cutover --pause-max 1m");
        importer.pause();
        assert_eq!(check_same_data(&[&source, &target]), 10);
        source.connection().send(&["SET", "dropped", "1"]).unwrap();
        wait_until("a write waits", || source.connect().text("CLIENT LIST").contains("flags=b"));
        importer.press_enter();
        subscriber.expect_closed();
        source.expect_closed();
        let mut subscriber = source.connect();
        subscriber.call("SUBSCRIBE news");
        source.connect().check_all(&["SET late 1"], "OK");
        source.connect().check("DEL key:1", "1");
        let report = importer.fails("clients still write to the source (DEL: 1, SET: 1)");
        let reason = "it was written on the source after the pause";
        assert_eq!(named(&report, "different_keys"), [format!("\"key:1\" {reason}"), format!("\"late\" {reason}")]);
        importer.check_warning("subscribers are connected to the source");
    }
}

#[test]
fn a_merge_keeps_an_equal_key_of_the_target_and_stops_at_its_flush() {
    let (mut source, mut target) = (Node::start(), Node::start());
    run(&mut source, &["MSET both 1 copied 1"]);
    run(&mut target, &["SET both 1"]);
    let mut importer = Importer::between(&source, &target, "--merge --follow");
    importer.expect("following");
    run(&mut source, &["DEL both"]);
    assert!(importer.expect("not-copied")["reason"].to_string().contains("the target had it before"));
    target.check("EXISTS both copied", "2");
    eval(&mut target, "redis.call('FLUSHALL') redis.call('SET', 'copied', 'mine')");
    importer.fails("cannot tell its keys from those of others");
    target.check("GET copied", "mine");
}

#[test]
fn a_merge_checks_the_keys_that_it_shares_before_it_ends() {
    let (mut source, mut target) = (Node::start(), Node::start());
    run(&mut source, &["MSET changed 1 deleted 1"]);
    run(&mut target, &["MSET changed 1 deleted 1"]);
    let mut importer = Importer::between(&source, &target, "--merge --follow");
    importer.expect("following");
    run(&mut target, &["SET changed other", "DEL deleted"]);
    importer.signal("INT");
    importer.fails("not copied: 1");
    target.check("MGET changed deleted", r#"["other", "1"]"#);
}

#[test]
fn writes_that_a_restart_or_reset_of_the_target_hides_are_kept() {
    for (restarts, has_own_key) in [(true, true), (false, true), (true, false), (false, false)] {
        let (mut source, mut target, mut restarted) = (Node::start(), Node::start(), Node::start());
        fill(&mut source, 100);
        fill(&mut restarted, 100);
        let proxy = FaultProxy::to(target.address());
        let mut importer = Importer::start(source.address(), proxy.address(), "--follow");
        importer.expect("following");
        proxy.refuse();
        run(&mut source, &["DEL key:1", "SET key:2 changed"]);
        let current = if restarts { &mut restarted } else { &mut target };
        if has_own_key {
            run(current, &["SET own 1"]);
        }
        run(current, &["CONFIG RESETSTAT"]);
        proxy.set_target(current.address());
        proxy.heal();
        importer.signal("INT");
        if has_own_key {
            importer.fails("has keys or values that the source lacks");
            current.check("EXISTS own", "1");
        } else {
            importer.succeeds();
            assert_eq!(check_same_data(&[&source, current]), 99);
        }
    }
}
