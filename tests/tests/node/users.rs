//! Users in configuration files and an aclfile, with real connections.

use larder_tests::{Launch, Node, render, wait_until};
use std::fs;

/// A launch on a free port of this machine, with these arguments.
fn launch(args: &str) -> Launch {
    let launch = Launch::new();
    let port = launch.port();
    launch.args(&format!("{args} --bind 127.0.0.1 --port {port}"))
}

#[test]
fn users_of_a_redis_conf_can_log_in() {
    let conf = "requirepass hush\nuser alice on >pw ~a* +@all -acl\nuser bob off nopass\n";
    let mut node = launch("redis.conf").file("redis.conf", conf).node();
    node.check("PING", "NOAUTH Authentication required.");
    node.check("AUTH alice pw", "OK");
    node.check("SET a1 x", "OK");
    node.check("SET b x", "NOPERM No permissions to access a key");
    node.check("AUTH bob x", "WRONGPASS invalid username-password pair or user is disabled.");
    node.check("AUTH hush", "OK");
    // Unchanged users keep their lines. The others are written with hashes.
    node.check("ACL SETUSER carl on >pw2 +get", "OK");
    node.check("CONFIG REWRITE", "OK");
    let written = fs::read_to_string(node.folder().join("redis.conf")).unwrap();
    assert!(written.contains("user alice on >pw ~a* +@all -acl\n"), "{written}");
    assert!(written.contains("\nuser carl on sanitize-payload \"#") && !written.contains("pw2"), "{written}");
    assert!(!written.contains("user default"), "{written}");
    node.check("CONFIG GET user", "[]");
    node.check("ACL SETUSER default on >other", "OK");
    node.check("ACL DELUSER bob", "1");
    node.check("CONFIG REWRITE", "OK");
    let written = fs::read_to_string(node.folder().join("redis.conf")).unwrap();
    assert!(written.contains("user default on ") && !written.contains("user bob"), "{written}");
}

#[test]
fn an_invalid_user_prevents_startup() {
    for (conf, expected) in [
        ("user a on +gett", "user a: '+gett': Unknown command or category name in ACL"),
        ("user a on\nuser a off", "there is already a user 'a'"),
        ("user a on\naclfile users.acl", "users must be defined in an aclfile or in 'user' lines"),
        ("aclfile missing.acl", "missing.acl: Error loading ACLs, opening file"),
        ("aclfile users.acl", "users.acl:2 should start with user keyword followed by the username."),
    ] {
        let launch = launch("redis.conf").file("redis.conf", conf).file("users.acl", "user b on\nnonsense\n");
        let output = launch.run();
        assert!(!output.status.success() && output.stderr.contains(expected), "{conf}: {}", output.stderr);
    }
}

#[test]
fn an_aclfile_is_loaded_and_saved() {
    let text = "# mine\nuser alice on nopass +@all ~*\nuser default on >x +@all ~*\n";
    let mut node = launch("--aclfile users.acl --requirepass unused").file("users.acl", text).node();
    node.check("AUTH unused", "WRONGPASS invalid username-password pair or user is disabled.");
    node.check("AUTH x", "OK");
    let mut alice = node.connect();
    alice.check("AUTH alice x", "OK");
    node.check("ACL SETUSER bob on nopass +ping", "OK");
    node.check("ACL SAVE", "OK");
    let mut bob = node.connect();
    bob.check("AUTH bob x", "OK");
    let path = node.folder().join("users.acl");
    let saved = fs::read_to_string(&path).unwrap();
    assert!(saved.contains("user bob on nopass sanitize-payload resetchannels -@all +ping\n"), "{saved}");
    fs::write(&path, "user alice on nopass +ping\nuser bob +nosuch\n").unwrap();
    node.check_matches("ACL LOAD", "ERR *users.acl:2: Error in applying operation '+nosuch': *");
    bob.check("PING", "PONG");
    fs::write(&path, "user alice on nopass +ping\nuser default on nopass +@all ~*\n").unwrap();
    node.check("ACL LOAD", "OK");
    bob.expect_closed();
    alice.check("GET a", "NOPERM User alice has no permissions to run the 'get' command");
    node.check("GET a", "nil");
    node.check("CONFIG REWRITE", "ERR The server is running without a config file");
}

#[test]
fn monitors_and_the_slow_log_see_no_passwords() {
    let mut node = Node::start_with(&[("--slowlog-log-slower-than", "0")]);
    let mut monitor = node.connect();
    monitor.check("MONITOR", "OK");
    node.check("ACL SETUSER a on >topsecret +@all", "OK");
    node.connect().check("AUTH a topsecret", "OK");
    node.check("ECHO end", "end");
    monitor.expect_matches("*\"AUTH\" \"(redacted)\" \"(redacted)\"");
    monitor.expect_matches("*\"ECHO\" \"end\"");
    let log = render(&node.call("SLOWLOG GET 10"));
    assert!(log.contains("(redacted)") && !log.contains("topsecret"), "{log}");
}

#[test]
fn replicas_log_in_as_a_user() {
    let mut primary = Node::start();
    // The permissions that Redis's documentation names for replicas.
    primary.check("ACL SETUSER replica on >pw +psync +replconf +ping", "OK");
    primary.check("ACL SETUSER default off", "OK");
    primary.check("SET k v", "OK");
    let following = format!("{} {}", primary.address().ip(), primary.address().port());
    let flags = [("--replicaof", &following[..]), ("--masteruser", "replica"), ("--masterauth", "pw")];
    let mut replica = Node::start_with(&flags);
    wait_until("the replica has the key", || replica.text("GET k") == "v");
}
