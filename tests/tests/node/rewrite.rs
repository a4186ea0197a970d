//! What `CONFIG REWRITE` writes starts Larder with the same settings, and starts Redis, too.
#![cfg(unix)]

use larder_config::table::{ChangePolicy, SETTINGS};
use larder_tests::database::TempFolder;
use larder_tests::{Launch, Node, free_address, programs, wait_long, wait_until};
use std::fs;
use std::process::Stdio;
use std::time::Duration;

/// Each is given to every setting that takes it.
const VALUES: &[&str] = &[
    "",
    "0",
    "1",
    "yes",
    "no",
    "65536",
    "2147483647",
    "9223372036854775807",
    "50%",
    "a \"b\" #{c}\\\n",
    "-5 0 5",
    "save nosave",
];

/// With the values above, these would close the connection of the test, take a port of the system, or
/// ask for more than the system has.
const LEFT_OUT: &[&str] =
    &["port", "tls-port", "timeout", "requirepass", "maxclients", "maxmemory-clients", "repl-backlog-size"];

fn start(text: &str) -> Node {
    let launch = Launch::new();
    let args = format!("node.conf --bind 127.0.0.1 --port {} --workers 1", launch.port());
    launch.file("node.conf", text).args(&args).node()
}

/// Rewrites the file, and checks that Larder gets the same values of these settings from it. Returns its text.
fn rewrite(node: &mut Node, names: &[&str]) -> String {
    node.check("CONFIG REWRITE", "OK");
    let text = fs::read_to_string(node.folder().join("node.conf")).unwrap();
    let get = format!("CONFIG GET {}", names.join(" "));
    assert_eq!(start(&text).text(&get), node.text(&get), "{text}");
    text
}

fn check_redis_starts(text: &str) {
    let folder = TempFolder::create();
    let (file, log) = (folder.write("redis.conf", text), folder.0.join("log"));
    let output = fs::File::create(&log).unwrap();
    let mut command = programs::REDIS_8.command();
    command.arg(file).args(["--port", &free_address().port().to_string(), "--loglevel", "notice"]);
    command.current_dir(&folder.0).stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output);
    let mut redis = command.spawn().unwrap();
    let read = || String::from_utf8_lossy(&fs::read(&log).unwrap()).into_owned();
    let is_ready = || read().contains("Ready to accept connections");
    wait_long(Duration::from_secs(60), "Redis starts or exits", || {
        (is_ready() || redis.try_wait().unwrap().is_some(), read())
    });
    let _ = redis.kill();
    redis.wait().unwrap();
    assert!(is_ready(), "{}\n{text}", read());
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn every_setting_is_written_so_that_both_servers_start() {
    for value in VALUES {
        let mut node = start("");
        let mut changed = Vec::new();
        for row in SETTINGS.iter().filter(|row| row.change == ChangePolicy::Live && !LEFT_OUT.contains(&row.name)) {
            if larder_tests::render(&node.call_words(&["CONFIG", "SET", row.name, *value])) == "OK" {
                changed.push(row.name);
            }
        }
        assert!(!changed.is_empty(), "{value}");
        check_redis_starts(&rewrite(&mut node, &changed));
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs Redis 8")]
fn redis_starts_from_the_file_of_a_promoted_replica() {
    let primary = Node::start();
    let mut node = start(&format!("replicaof 127.0.0.1 {}\nmaxmemory-policy noeviction\n", primary.address().port()));
    wait_until("the replica has loaded its data", || node.info("master_link_status").as_deref() == Some("up"));
    node.check("REPLICAOF NO ONE", "OK");
    node.check("CONFIG SET maxmemory-policy allkeys-larder repl-diskless-load flush-before-load", "OK");
    node.check("CONFIG SET client-output-buffer-limit 'normal 1gb 1gb 4294967295' timeout 600 maxclients 50", "OK");
    node.check_all(&["CACHE.RULE SET page: lease on", "ACL SETUSER app on >hush ~app:* +@read"], "OK");
    let text = rewrite(&mut node, &["replicaof", "maxmemory-policy", "client-output-buffer-limit", "rule"]);
    assert!(!text.contains("replicaof"), "{text}");
    check_redis_starts(&text);
}

#[test]
fn changes_to_what_an_included_file_sets_are_saved() {
    let folder = TempFolder::create();
    let lines =
        "user app on >one +get\nuser gone on >two\nuser same on >hush\nrule a: lease on\ntimeout 500\nsave 900 1\n";
    let included = folder.write("included.conf", lines);
    let mut node = start(&format!("timeout 400\nsave 800 1\nuser own on\ninclude {included}\n"));
    for (change, reply) in [
        ("ACL SETUSER new on", "OK"),
        ("ACL SETUSER app +set", "OK"),
        ("ACL DELUSER gone", "1"),
        ("CACHE.RULE SET a: ttl-jitter 5%", "OK"),
        ("CONFIG SET timeout 600 save '700 1'", "OK"),
    ] {
        node.check(change, reply);
        let text = rewrite(&mut node, &["rule", "timeout", "save"]);
        assert_eq!(start(&text).text("ACL LIST"), node.text("ACL LIST"), "{text}");
        assert!(!text.contains("user same"), "{text}");
    }
    assert_eq!(fs::read_to_string(included).unwrap(), lines);
}
