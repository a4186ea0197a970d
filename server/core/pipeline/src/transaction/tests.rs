//! Transactions with several connections to one node.

use crate::testing::TestClient;

#[test]
fn a_transaction_runs_its_commands_together() {
    let mut client = TestClient::new();
    client.check("MULTI", "+OK");
    client.check("SET a 1", "+QUEUED");
    client.check("INCR a", "+QUEUED");
    client.check("HSET h f v", "+QUEUED");
    client.check("GET h", "+QUEUED");
    client.check("PING", "+QUEUED");
    client.connect().check("GET a", "$-1");
    client.check("EXEC", "*5 +OK :2 :1 -WRONGTYPE Operation against a key holding the wrong kind of value +PONG");
    client.check("GET a", "$1 2");
    client.check("EXEC", "-ERR EXEC without MULTI");
}

#[test]
fn exclusive_commands_work_in_a_transaction() {
    let mut client = TestClient::new();
    client.run("SET a 1");
    for line in ["MULTI", "DBSIZE", "FLUSHALL", "SET b 2", "KEYS *", "SELECT 1", "SET c 3", "DBSIZE"] {
        client.run(line);
    }
    client.check("EXEC", "*7 :1 +OK +OK *1 $1 b +OK +OK :1");
    client.check("GET c", "$1 3");
    client.check("MULTI", "+OK");
    client.check("SELECT 0", "+QUEUED");
    client.check("GET b", "+QUEUED");
    client.check("EXEC", "*2 +OK $1 2");
}

#[test]
fn a_refused_command_aborts_the_transaction() {
    let mut client = TestClient::new();
    for wrong in ["NOPE", "SET a"] {
        client.check("MULTI", "+OK");
        assert!(client.run(wrong).starts_with("-ERR"));
        client.check("SET a 1", "+QUEUED");
        client.check("EXEC", "-EXECABORT Transaction discarded because of previous errors.");
        client.check("GET a", "$-1");
    }
    client.check("MULTI", "+OK");
    client.check("MULTI", "-ERR MULTI calls can not be nested");
    client.check("WATCH a", "-ERR WATCH inside MULTI is not allowed");
    client.check("EXEC", "*0");
}

#[test]
fn subcommands_named_reset_are_queued() {
    let mut client = TestClient::new();
    client.check("MULTI", "+OK");
    client.check("LATENCY RESET", "+QUEUED");
    client.check("SLOWLOG RESET", "+QUEUED");
    client.check("EXEC", "*2 :0 +OK");
}

#[test]
fn a_refused_exec_ends_the_transaction() {
    let mut client = TestClient::new();
    let refused = "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command";
    client.check("EXEC x", refused);
    client.check("WATCH a", "+OK");
    client.check("MULTI", "+OK");
    client.check("SET a 1", "+QUEUED");
    client.check("EXEC x", refused);
    client.check("EXEC", "-ERR EXEC without MULTI");
    client.check("SET a 2", "+OK");
    client.check("MULTI", "+OK");
    client.check("GET a", "+QUEUED");
    client.check("EXEC", "*1 $1 2");
}

#[test]
fn discard_drops_the_queue_and_the_watches() {
    let mut client = TestClient::new();
    client.check("DISCARD", "-ERR DISCARD without MULTI");
    client.check("WATCH a", "+OK");
    client.check("MULTI", "+OK");
    client.check("SET a 1", "+QUEUED");
    client.check("DISCARD", "+OK");
    client.check("GET a", "$-1");
    client.check("SET a 2", "+OK");
    client.check("MULTI", "+OK");
    client.check("EXEC", "*0");
}

/// What another connection does before `WATCH a` and after it, and whether that breaks the transaction.
const CHANGES: &[(&str, &str, bool)] = &[
    ("", "SET a 1", true),
    ("SET a 1", "SET a 1", true),
    ("SET a 1", "GET a", false),
    ("SET a 1", "DEL a", true),
    ("", "DEL a", false),
    ("SET a 1", "APPEND a x", true),
    ("SET a 1", "INCR a", true),
    ("SET a 1", "EXPIRE a 100", true),
    ("SET a 1 EX 100", "PERSIST a", true),
    ("SET a 1", "RENAME a b", true),
    ("SET b 1", "RENAME b a", true),
    ("SET b 1", "COPY b a", true),
    ("SET a 1", "MOVE a 1", true),
    ("SET a 1", "FLUSHALL", true),
    ("", "FLUSHALL", false),
    ("SET a 1", "FLUSHDB", true),
    ("SET a 1", "SWAPDB 0 1", true),
    ("", "SWAPDB 0 1", false),
    ("SET a 1", "SWAPDB 0 0", false),
    ("HSET a f 1", "HSET a f 1", true),
    ("HSET a f 1", "HDEL a g", false),
    ("HSET a f 1", "HDEL a f", true),
    ("HSET a f 1", "HGET a f", false),
    ("", "SET b 1", false),
];

#[test]
fn a_change_to_a_watched_key_aborts_the_transaction() {
    for (before, change, breaks) in CHANGES {
        let mut client = TestClient::new();
        let mut other = client.connect();
        if !before.is_empty() {
            other.run(before);
        }
        client.check("WATCH a", "+OK");
        other.run(change);
        client.check("MULTI", "+OK");
        client.check("PING", "+QUEUED");
        let seen = client.run("EXEC");
        assert_eq!(seen, if *breaks { "*-1\r\n" } else { "*1\r\n+PONG\r\n" }, "{before}; WATCH a; {change}");
        // Nothing is watched any longer, so stripes no longer report changes.
        other.run("SET a 2");
        client.check("MULTI", "+OK");
        client.check("EXEC", "*0");
    }
}

#[test]
fn changes_before_watch_or_after_unwatch_do_not_count() {
    let mut client = TestClient::new();
    let mut other = client.connect();
    other.run("SET a 1");
    client.check("WATCH a", "+OK");
    client.check("UNWATCH", "+OK");
    other.run("SET a 2");
    client.check("MULTI", "+OK");
    client.check("EXEC", "*0");
    client.check("WATCH a b", "+OK");
    client.check("SET b 1", "+OK");
    client.check("MULTI", "+OK");
    client.check("EXEC", "*-1");
}

#[test]
fn expiry_of_a_watched_key_aborts_the_transaction() {
    let mut client = TestClient::stopped_at(1000);
    client.check("SET a 1 PX 1", "+OK");
    client.check("WATCH a b", "+OK");
    client.clock.stop_at(1002);
    client.connect().check("EXISTS a", ":0");
    client.check("MULTI", "+OK");
    client.check("EXEC", "*-1");
}

#[test]
fn exec_fails_without_memory() {
    let mut client = TestClient::new();
    client.check("CONFIG SET maxmemory-policy noeviction", "+OK");
    client.check("SET x 1", "+OK");
    client.check("MULTI", "+OK");
    client.check("SET a 1", "+QUEUED");
    client.connect().check("CONFIG SET maxmemory 1", "+OK");
    client.check("SET b 1", "-OOM command not allowed when used memory > 'maxmemory'.");
    client.check(
        "EXEC",
        "-EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.",
    );
}
