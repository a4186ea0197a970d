//! `--check` and `--verify`, which only read.

use super::{Importer, eval, named, run, user_url};
use larder_tests::digest::Digest;
use larder_tests::{Launch, Node};

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_check_names_what_would_not_work() {
    let mut source = Node::redis_8(&[]);
    let mut target = Node::start_with(&[("--databases", "2"), ("--maxmemory", "8mb")]);
    let check =
        |target: &Node| Launch::new().args(&format!("import {} {} --check", source.address(), target.address())).run();
    let output = check(&target);
    assert!(output.status.success() && output.stdout.ends_with("No problem was found.\n"), "{output:?}");
    let mut writer = source.connect();
    for write in ["SETRANGE large 9000000 x", "ARSET array 5 a", "ACL SETUSER app on", "SELECT 4", "SET far 1"] {
        assert!(!writer.call(write).is_error());
    }
    run(&mut target, &["SET old 1"]);
    let output = check(&target);
    assert_eq!(output.status.code(), Some(1));
    for line in [
        "keys     3, ",
        "changes  reported by CLIENT TRACKING",
        "cutover  pauses writes by CLIENT PAUSE",
        ": the string \"large\" in database 0",
        "note     the source has maxmemory-policy noeviction, and the target larder. When it is full",
        "note     users are not copied: 1",
        "PROBLEM  the target is not empty",
        "PROBLEM  the source has keys in database 4",
        "PROBLEM  the target lacks commands that clients have used: ARSET\n",
        "PROBLEM  keys of the type array cannot be copied: 1, such as \"array\"",
        "and the target's maxmemory is 8",
    ] {
        assert!(output.stdout.contains(line), "{line} is not in:\n{}", output.stdout);
    }
    target.check("KEYS *", r#"["old"]"#);
    source.check("SET unpaused 1", "OK");
}

#[test]
fn a_check_compares_the_policies_without_config() {
    let start =
        |policy: &str| Node::start_with(&[("--maxmemory-policy", policy), ("--rename-command", "CONFIG HIDDEN")]);
    let (mut keeping, evicting) = (start("noeviction"), start("allkeys-lru"));
    let check = |source: &Node, target: &Node| Importer::between(source, target, "--check --replace").expect("checked");
    run(&mut keeping, &["SET page 1", "RPUSH recent a", "EXPIRE recent 1000"]);
    let checked = check(&keeping, &evicting);
    assert_eq!(checked["problems"], serde_json::json!([]));
    assert!(checked["notes"].to_string().contains("the target may evict any key, which the source keeps"), "{checked}");
    run(&mut keeping, &["RPUSH jobs a"]);
    let problems = check(&keeping, &evicting)["problems"].to_string();
    assert!(problems.contains("job queues: 1. To prevent that, set maxmemory-policy noeviction"), "{problems}");
    let notes = check(&evicting, &keeping)["notes"].to_string();
    assert!(notes.contains("the target may refuse writes where the source evicts any key"), "{notes}");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn every_kind_of_difference_is_found() {
    let (mut source, mut target) = (Node::redis_8(&[]), Node::start_with(&[("--hash-max-listpack-entries", "0")]));
    let writes =
        ["MSET equal 1 gone 1 text 1 ttl 1 type 1", "SET later 1 EX 1000", "HSET hash a 1 b 2", "RPUSH list a b"];
    run(&mut source, &writes);
    run(&mut source, &["ZADD zset 1 a", "SADD set a b", "XADD jobs 1-1 a b", "XGROUP CREATE jobs all 0"]);
    Importer::between(&source, &target, "").succeeds();
    assert_eq!(Importer::between(&source, &target, "--verify").succeeds()["compared"], 11);
    run(
        &mut target,
        &["DEL gone type", "SADD type 1", "SET text 2", "EXPIRE ttl 1000", "EXPIRE later 2000", "SET extra 1"],
    );
    run(&mut target, &["HSET hash a 2 b 1", "LMOVE list list LEFT RIGHT", "ZADD zset 1.5 a", "SADD set c"]);
    run(&mut target, &["XREADGROUP GROUP all ann STREAMS jobs >"]);
    let before = Digest::of(&mut target);
    let report = Importer::between(&source, &target, "--verify").fails("keys that differ: 11");
    let expected = [
        r#""extra" the source lacks it"#,
        r#""gone" the target lacks it"#,
        r#""hash" the values differ"#,
        r#""jobs" the values differ"#,
        r#""later" the TTLs differ"#,
        r#""list" the values differ"#,
        r#""set" the values differ"#,
        r#""text" the values differ"#,
        r#""ttl" the TTLs differ"#,
        r#""type" the values differ"#,
        r#""zset" the values differ"#,
    ];
    assert_eq!(named(&report, "different_keys"), expected);
    assert_eq!(Digest::of(&mut target), before);
}

#[test]
fn users_that_are_limited_to_a_pattern_can_import() {
    let (mut source, mut target) = (Node::start(), Node::start());
    let urls = [&mut source, &mut target].map(|node| user_url(node, "~user:*:name +@all"));
    Importer::start(&urls[0], &urls[1], "").succeeds();
    run(&mut source, &["SET user:1:name ann"]);
    for flags in ["", "--replace", "--follow --verify --replace"] {
        let mut importer = Importer::start(&urls[0], &urls[1], flags);
        if flags.contains("--follow") {
            importer.expect("verified");
            importer.signal("INT");
        }
        importer.succeeds();
        target.check("GET user:1:name", "ann");
    }
}

#[test]
fn mistakes_in_the_command_line_get_advice() {
    let node = Node::start_with(&[("--requirepass", "hush")]);
    let at = node.address();
    for (args, advice) in [
        (format!("{at} {at}"), "refuses the login: NOAUTH"),
        (format!("redis://:wrong@{at} {at}"), "refuses the login: WRONGPASS"),
        (format!("{at} {at} --requirepass hush"), "write the login and TLS in each address"),
        (format!("{at} {at} --source-load 0"), "from 1% to 100%"),
        (format!("{at} {at} --check --follow"), "cannot be used with"),
        (format!("{at} {at} --ttl-max 1h"), "only for a memcached"),
        (format!("redis://:hush@{at} memcached://{at}"), "flush it"),
    ] {
        let output = Launch::new().args(&format!("import {args}")).run();
        assert!(output.status.code() == Some(1) && output.stderr.contains(advice), "{args}: {output:?}");
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn differences_in_counters_times_fields_and_libraries_are_found() {
    let (mut source, mut target) = (Node::redis_8(&[]), Node::start());
    for key in ["added", "read", "delivered", "large-added", "large-read", "large-delivered", "large-equal"] {
        let entries = if key.starts_with("large") { 60 } else { 2 };
        eval(
            &mut source,
            &format!("for n = 1, {entries} do redis.call('XADD', '{key}', n, 'f', ('x'):rep(90000)) end"),
        );
        run(
            &mut source,
            &[&format!("XGROUP CREATE {key} g 0"), &format!("XREADGROUP GROUP g c COUNT 1 STREAMS {key} >")],
        );
    }
    eval(&mut source, "for n = 1, 6000 do redis.call('HSET', 'hash', n, ('x'):rep(800)) end");
    run(&mut source, &["HEXPIRE hash 3600 FIELDS 1 7"]);
    Importer::between(&source, &target, "--source-load 100").succeeds();
    for (prefix, last) in [("", 2), ("large-", 60)] {
        run(&mut target, &[&format!("XSETID {prefix}added {last} ENTRIESADDED 99")]);
        run(&mut target, &[&format!("XGROUP SETID {prefix}read g 1 ENTRIESREAD 2")]);
        run(&mut target, &[&format!("XCLAIM {prefix}delivered g c 0 1 TIME 1700000000000 JUSTID")]);
    }
    run(&mut target, &["HDEL hash 7"]);
    let report = Importer::between(&source, &target, "--verify --source-load 100").fails("keys that differ: 7");
    assert!(
        named(&report, "different_keys")
            .iter()
            .all(|line| line.ends_with("the values differ") && !line.contains("equal"))
    );

    let (source, mut target) = (Node::start(), Node::start());
    let library = "#!lua name=extra\nredis.register_function('f', function() end)";
    assert!(!target.call_words(&["FUNCTION", "LOAD", library]).is_error());
    Importer::between(&source, &target, "--verify").fails("the functions differ");
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn a_check_tries_both_directions_and_changes_nothing() {
    let (mut redis, mut larder) = (Node::redis_8(&[]), Node::start());
    run(&mut redis, &["SETRANGE large 9000000 x", "SET small 1"]);
    let reader = user_url(&mut redis, "%R~* +@all");
    let checked = Importer::start(&reader, larder.address(), "--check").expect("checked");
    assert_eq!(checked["problems"], serde_json::json!([]));
    assert!(checked["notes"].to_string().contains("an import back to the source would fail"), "{checked}");
    Importer::start(&reader, larder.address(), "").succeeds();
    assert!(redis.info("cmdstat_getrange").is_some(), "the large value has come in pieces");
    let changes = redis.info_number("rdb_changes_since_last_save");
    for _ in 0..2 {
        let checked = Importer::between(&larder, &redis, "--check --replace").expect("checked");
        assert_eq!(checked["problems"], serde_json::json!([]));
    }
    assert_eq!((redis.info_number("rdb_changes_since_last_save"), larder.int("DBSIZE")), (changes, 2));
}
