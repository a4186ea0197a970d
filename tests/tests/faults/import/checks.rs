//! `--check` and `--verify`, which only read.

use super::{Importer, named, run};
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
        "note     the source has maxmemory-policy noeviction, and the target allkeys-larder",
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
