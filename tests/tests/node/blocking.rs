//! Blocking commands across several workers: which writes wake a client, in which order, and how a wait ends.

use larder_tests::{Node, TestClient, check_duration, wait_until};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;
use std::time::{Duration, Instant};

const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

fn start() -> Node {
    Node::with_workers(4)
}

/// Opens a connection, sends a command, and returns once it blocks.
#[track_caller]
fn waiter(node: &mut Node, command: &str) -> TestClient {
    let mut client = node.connect();
    wait_with(node, &mut client, command);
    client
}

/// Sends a command and returns once it blocks.
#[track_caller]
fn wait_with(node: &mut Node, client: &mut TestClient, command: &str) {
    let waiting = node.info_number("blocked_clients");
    client.send(command);
    wait_for_waiters(node, waiting + 1);
}

#[track_caller]
fn wait_for_waiters(node: &mut Node, count: i64) {
    wait_until("the expected number of clients is blocked", || node.info_number("blocked_clients") == count);
}

/// Runs commands that are divided by semicolons; `DUMPED` stands for the serialized value of the key `s`.
fn run(node: &mut Node, commands: &str) {
    for command in commands.split(';').map(str::trim).filter(|command| !command.is_empty()) {
        if command.contains("DUMPED") {
            let dumped = node.call("DUMP s").as_bytes().expect("there is a key s").to_vec();
            let words = command.split(' ').map(|word| if word == "DUMPED" { dumped.clone() } else { word.into() });
            node.call_words(&words.collect::<Vec<_>>());
        } else {
            node.call(command);
        }
    }
}

#[test]
fn a_key_that_has_expired_meanwhile_serves_no_one() {
    let mut node = start();
    let mut client = waiter(&mut node, "BLPOP k 0");
    run(&mut node, "MULTI; RPUSH k a; PEXPIRE k 1; DEBUG SLEEP 0.01; EXEC");
    node.check("RPUSH k b", "1");
    client.expect(r#"["k", "b"]"#);
}

/// Checks that every write in `feeds` wakes every blocking command, each time on an empty node.
fn check_feeds(waiters: &[(&str, &str)], feeds: &[(&str, &str)]) {
    let mut node = start();
    for (command, expected) in waiters {
        for (before, feed) in feeds {
            println!("{command} <- {feed}");
            run(&mut node, before);
            let mut client = waiter(&mut node, command);
            run(&mut node, feed);
            client.expect_matches(expected);
            run(&mut node, "FLUSHALL");
        }
    }
}

// --- which writes wake a client

#[test]
fn every_write_that_creates_a_list_wakes_blocked_clients() {
    check_feeds(
        &[
            ("BLPOP q 0", r#"["q", "a"]"#),
            ("BRPOP none q other 0", r#"["q", "a"]"#),
            ("BLMPOP 0 2 none q LEFT COUNT 3", r#"["q", ["a"]]"#),
            ("BLMOVE q d LEFT RIGHT 0", "a"),
            ("BRPOPLPUSH q d 0", "a"),
        ],
        &[
            ("", "LPUSH q a"),
            ("", "RPUSH q a"),
            ("RPUSH s a", "LMOVE s q LEFT LEFT"),
            ("RPUSH s a", "RPOPLPUSH s q"),
            ("RPUSH s a", "BLMOVE s q LEFT LEFT 0"),
            ("RPUSH s a", "RENAME s q"),
            ("RPUSH s a", "RENAMENX s q"),
            ("RPUSH s a", "COPY s q"),
            ("RPUSH s a", "SORT s ALPHA STORE q"),
            ("RPUSH s a", "RESTORE q 0 DUMPED"),
            ("SELECT 1; RPUSH q a", "MOVE q 0; SELECT 0"),
            ("SELECT 1; RPUSH q a; SELECT 0", "SWAPDB 0 1"),
            ("", "MULTI; RPUSH q a; EXEC"),
            ("", "MULTI; RPUSH q x; DEL q; RPUSH q a; EXEC"),
            ("RPUSH s a", "MULTI; SELECT 1; SELECT 0; RENAME s q; EXEC"),
        ],
    );
}

#[test]
fn every_write_that_creates_a_sorted_set_wakes_blocked_clients() {
    check_feeds(
        &[
            ("BZPOPMIN z 0", r#"["z", "a", "*"]"#),
            ("BZPOPMAX none z 0", r#"["z", "a", "*"]"#),
            ("BZMPOP 0 2 none z MIN COUNT 5", r#"["z", [["a", "*"]]]"#),
        ],
        &[
            ("", "ZADD z 1 a"),
            ("", "ZADD z INCR 1 a"),
            ("", "ZINCRBY z 1 a"),
            ("ZADD s 1 a", "ZUNIONSTORE z 1 s"),
            ("ZADD s 1 a", "ZINTERSTORE z 2 s s"),
            ("ZADD s 1 a", "ZDIFFSTORE z 2 s none"),
            ("ZADD s 1 a", "ZRANGESTORE z s 0 -1"),
            ("", "GEOADD z 1 1 a"),
            ("GEOADD s 1 1 a", "GEOSEARCHSTORE z s FROMLONLAT 1 1 BYRADIUS 5 km"),
            ("GEOADD s 1 1 a", "GEORADIUS s 1 1 5 km STORE z"),
            ("ZADD s 1 a", "RENAME s z"),
            ("ZADD s 1 a", "COPY s z"),
            ("ZADD s 1 a", "RESTORE z 0 DUMPED"),
            ("SELECT 1; ZADD z 1 a", "MOVE z 0; SELECT 0"),
            ("SELECT 1; ZADD z 1 a; SELECT 0", "SWAPDB 0 1"),
            ("", "MULTI; ZADD z 1 a; EXEC"),
        ],
    );
}

#[test]
fn every_write_that_adds_stream_entries_wakes_blocked_readers() {
    let entry = r#"[["x", [["7-1", ["f", "v"]]]]]"#;
    let add = "XADD s 7-1 f v";
    check_feeds(
        &[("XREAD BLOCK 0 STREAMS x 0", entry), ("XREAD COUNT 1 BLOCK 0 STREAMS none x 0 $", entry)],
        &[
            ("", "XADD x 7-1 f v"),
            ("", "MULTI; XADD x 7-1 f v; EXEC"),
            (add, "RENAME s x"),
            (add, "COPY s x"),
            (add, "RESTORE x 0 DUMPED"),
            ("SELECT 1; XADD x 7-1 f v", "MOVE x 0; SELECT 0"),
            ("SELECT 1; XADD x 7-1 f v; SELECT 0", "SWAPDB 0 1"),
        ],
    );
    check_feeds(
        &[("XREADGROUP GROUP g c BLOCK 0 STREAMS x >", entry)],
        &[
            ("XGROUP CREATE x g $ MKSTREAM", "XADD x 7-1 f v"),
            ("XGROUP CREATE x g $ MKSTREAM", "MULTI; XADD x 7-1 f v; EXEC"),
        ],
    );
}

#[test]
fn writes_that_add_no_element_wake_no_client() {
    let mut node = start();
    let mut list = waiter(&mut node, "BLPOP q 0");
    let mut zset = waiter(&mut node, "BZPOPMIN q 0");
    let mut stream = waiter(&mut node, "XREAD BLOCK 0 STREAMS q $");
    run(&mut node, "LINSERT q BEFORE a b; LPUSHX q a; SET q v; APPEND q w; EXPIRE q 100; DEL q; SADD q a; DEL q");
    run(&mut node, "MULTI; RPUSH q a; DEL q; EXEC; XGROUP CREATE q g $ MKSTREAM; DEL q");
    wait_for_waiters(&mut node, 3);
    run(&mut node, "ZADD q 1 a");
    zset.expect(r#"["q", "a", "1"]"#);
    run(&mut node, "RPUSH q b");
    list.expect(r#"["q", "b"]"#);
    run(&mut node, "XADD q 1-1 f v");
    stream.expect(r#"[["q", [["1-1", ["f", "v"]]]]]"#);
}

#[test]
fn a_key_of_another_type_leaves_the_client_blocked() {
    let mut node = start();
    let mut client = waiter(&mut node, "BLPOP q 0");
    run(&mut node, "ZADD q 1 a; DEL q; SET q v; RENAME q p; RPUSH q a");
    client.expect(r#"["q", "a"]"#);
}

// --- in which order

#[test]
fn blocked_clients_are_served_in_fifo_order_across_commands() {
    let mut node = start();
    let commands = ["BLPOP q 0", "BRPOP q 0", "BLMPOP 0 1 q LEFT", "BLMOVE q d LEFT LEFT 0", "BRPOPLPUSH q d 0"];
    let mut clients: Vec<_> = (0..20).map(|number| waiter(&mut node, commands[number % commands.len()])).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        node.check(&format!("RPUSH q {number}"), "1");
        client.expect_matches(&format!("*{number}*"));
    }
    let mut clients: Vec<_> = (0..20).map(|_| waiter(&mut node, "BZPOPMIN z 0")).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        node.connect().check(&format!("ZADD z {number} m"), "1");
        client.expect(&format!(r#"["z", "m", "{number}"]"#));
    }
    node.check("DBSIZE", "1");
}

#[test]
fn one_push_serves_several_clients_in_order_and_leaves_the_rest() {
    let mut node = start();
    let mut clients: Vec<_> = (0..8).map(|_| waiter(&mut node, "BLPOP q 0")).collect();
    node.check("RPUSH q 0 1 2 3 4 5 6 7 8 9", "10");
    node.check("LRANGE q 0 -1", r#"["8", "9"]"#);
    for (number, client) in clients.iter_mut().enumerate() {
        client.expect(&format!(r#"["q", "{number}"]"#));
    }
    let mut first = waiter(&mut node, "BZMPOP 0 1 z MAX COUNT 2");
    let mut second = waiter(&mut node, "BZPOPMIN z 0");
    node.check("ZADD z 1 a 2 b 3 c 4 d", "4");
    first.expect(r#"["z", [["d", "4"], ["c", "3"]]]"#);
    second.expect(r#"["z", "a", "1"]"#);
    node.check("ZRANGE z 0 -1", r#"["b"]"#);
}

#[test]
fn every_reader_of_a_stream_is_served_and_a_group_shares() {
    let mut node = start();
    run(&mut node, "XGROUP CREATE x g $ MKSTREAM");
    let mut readers: Vec<_> = (0..3).map(|_| waiter(&mut node, "XREAD BLOCK 0 STREAMS x $")).collect();
    let mut members: Vec<_> = (0..3)
        .map(|number| waiter(&mut node, &format!("XREADGROUP GROUP g c{number} COUNT 1 BLOCK 0 STREAMS x >")))
        .collect();
    for (number, member) in members.iter_mut().enumerate() {
        let entry = format!(r#"[["x", [["{}-1", ["f", "v"]]]]]"#, number + 1);
        run(&mut node, &format!("XADD x {}-1 f v", number + 1));
        member.expect(&entry);
        if number == 0 {
            readers.iter_mut().for_each(|reader| reader.expect(&entry));
        }
    }
}

#[test]
fn each_key_has_its_own_wait_queue() {
    let mut node = start();
    let mut first = waiter(&mut node, "BLPOP a b c 0");
    let mut second = waiter(&mut node, "BLPOP c b 0");
    let mut third = waiter(&mut node, "BLPOP a 0");
    node.check("RPUSH b 1", "1");
    first.expect(r#"["b", "1"]"#);
    node.check("RPUSH a 2", "1");
    third.expect(r#"["a", "2"]"#);
    node.check("MULTI", "OK");
    node.check_all(&["RPUSH b 3", "RPUSH c 4"], "QUEUED");
    node.check("EXEC", "[1, 1]");
    second.expect_matches("*");
    node.check("RPUSH a 5", "1");
    node.check("EXISTS a b c", "2");
}

#[test]
fn a_repeated_key_is_popped_once() {
    let mut node = start();
    let mut first = waiter(&mut node, "BLPOP a a a 0");
    let mut second = waiter(&mut node, "BLPOP a a 0");
    node.check("RPUSH a 1", "1");
    first.expect(r#"["a", "1"]"#);
    node.check("RPUSH a 2 3", "2");
    second.expect(r#"["a", "2"]"#);
    node.check("LRANGE a 0 -1", r#"["3"]"#);
}

#[test]
fn a_moved_element_wakes_clients_blocked_on_the_destination() {
    let mut node = start();
    let mut last = waiter(&mut node, "BLPOP d 0");
    let mut movers: Vec<_> = [("c", "d"), ("b", "c"), ("a", "b")]
        .map(|(from, to)| waiter(&mut node, &format!("BLMOVE {from} {to} LEFT LEFT 0")))
        .into();
    node.check("RPUSH a x", "1");
    last.expect(r#"["d", "x"]"#);
    movers.iter_mut().for_each(|client| client.expect("x"));
    node.check("DBSIZE", "0");
    // Rotating one list also serves the clients queued behind.
    let mut rounds: Vec<_> = (0..3).map(|_| waiter(&mut node, "BLMOVE r r LEFT RIGHT 0")).collect();
    let mut consumer = waiter(&mut node, "BLPOP r 0");
    node.check("RPUSH r x", "1");
    rounds.iter_mut().for_each(|client| client.expect("x"));
    consumer.expect(r#"["r", "x"]"#);
    node.check("DBSIZE", "0");
}

#[test]
fn a_move_to_a_wrong_type_fails_and_the_next_client_is_served() {
    let mut node = start();
    node.check("SET d v", "OK");
    let mut first = waiter(&mut node, "BLMOVE q d LEFT LEFT 0");
    let mut second = waiter(&mut node, "BRPOPLPUSH q d 0");
    let mut third = waiter(&mut node, "BLPOP q 0");
    node.check("RPUSH q a", "1");
    first.expect(WRONG_TYPE);
    second.expect(WRONG_TYPE);
    third.expect(r#"["q", "a"]"#);
}

#[test]
fn a_woken_command_is_executed_again_from_the_start() {
    let Some(mut node) = Node::since("7.2") else { return };
    let mut client = waiter(&mut node, "BLPOP s q 0");
    let mut other = waiter(&mut node, "BLPOP q 0");
    node.check("SET s v", "OK");
    node.check("RPUSH q a", "1");
    client.expect(WRONG_TYPE);
    other.expect(r#"["q", "a"]"#);
}

// --- how waits end

#[test]
fn a_timeout_never_fires_early() {
    let mut node = start();
    node.check("XGROUP CREATE x g $ MKSTREAM", "OK");
    let mut latest = Duration::ZERO;
    for (command, ms) in [
        ("BLPOP q 0.05", 50),
        ("BRPOP q r 0.0501", 50),
        ("BLMPOP 0.003 1 q LEFT", 3),
        ("BLMOVE q r LEFT LEFT 0.001", 1),
        ("BRPOPLPUSH q r 0.12", 120),
        ("BZPOPMIN q 0.02", 20),
        ("BZPOPMAX q 0.02", 20),
        ("BZMPOP 0.02 1 q MIN", 20),
        ("XREAD BLOCK 30 STREAMS x $", 30),
        ("XREADGROUP GROUP g c BLOCK 30 STREAMS x >", 30),
    ] {
        for _ in 0..5 {
            let asked = Instant::now();
            node.check(command, "nil");
            let took = asked.elapsed();
            assert!(took >= Duration::from_millis(ms), "{command} was answered after {took:?}");
            latest = latest.max(took - Duration::from_millis(ms));
        }
    }
    println!("late by {latest:?} at the most");
    check_duration("the reply after a timeout", latest, Duration::from_millis(500));
    node.check("DBSIZE", "1");
}

#[test]
fn invalid_timeouts_are_rejected() {
    let Some(mut node) = Node::since("7.2") else { return };
    for (time, fault) in [
        ("-1", "negative"),
        ("-inf", "negative"),
        ("-1e400", "negative"),
        ("inf", "out of range"),
        ("1e400", "out of range"),
        ("1e17", "out of range"),
        ("1e5000", "not a float or out of range"),
        ("x", "not a float or out of range"),
        ("nan", "not a float or out of range"),
    ] {
        node.check(&format!("BLPOP q {time}"), &format!("ERR timeout is {fault}"));
        node.check(&format!("BZMPOP {time} 1 q MIN"), &format!("ERR timeout is {fault}"));
    }
}

#[test]
fn a_wait_begins_when_its_command_does() {
    let mut node = start();
    let asked = Instant::now();
    node.send_raw("DEBUG SLEEP 0.1\r\nBLPOP q 0.1\r\n");
    node.expect("OK");
    node.expect("nil");
    assert!(asked.elapsed() >= Duration::from_millis(200), "both were over after {:?}", asked.elapsed());
}

#[test]
fn client_unblock_ends_a_wait() {
    let mut node = start();
    node.check("XGROUP CREATE x g $ MKSTREAM", "OK");
    for command in [
        "BLPOP q 0",
        "BLMOVE q d LEFT LEFT 100",
        "BZMPOP 0 1 q MIN",
        "XREAD BLOCK 0 STREAMS x $",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS x >",
    ] {
        let mut client = node.connect();
        let id = client.int("CLIENT ID");
        node.check(&format!("CLIENT UNBLOCK {id}"), "0");
        for (how, expected) in
            [("", "nil"), ("TIMEOUT", "nil"), ("ERROR", "UNBLOCKED client unblocked via CLIENT UNBLOCK")]
        {
            wait_with(&mut node, &mut client, command);
            node.check_matches(&format!("CLIENT LIST ID {id}"), "*flags=b *");
            node.check(&format!("CLIENT UNBLOCK {id} {how}"), "1");
            node.check(&format!("CLIENT UNBLOCK {id} {how}"), "0");
            client.expect(expected);
            client.check("PING", "PONG");
            node.check_matches(&format!("CLIENT LIST ID {id}"), "*flags=N *");
        }
    }
    node.check("RPUSH q a", "1");
    node.check("LLEN q", "1");
}

#[test]
fn a_served_client_no_longer_counts_as_blocked() {
    let mut node = start();
    let mut client = node.connect();
    let id = client.int("CLIENT ID");
    for _ in 0..100 {
        wait_with(&mut node, &mut client, "BLPOP q 0");
        node.send_raw(format!("RPUSH q a\r\nCLIENT UNBLOCK {id} ERROR\r\nINFO clients\r\n"));
        node.expect("1");
        node.expect("0");
        node.expect_matches("*blocked_clients:0*");
        client.expect(r#"["q", "a"]"#);
    }
}

#[test]
fn a_killed_or_unblocked_client_does_not_stall_the_queue() {
    let mut node = start();
    for end in ["CLIENT KILL ID", "CLIENT UNBLOCK"] {
        for _ in 0..30 {
            let mut first = node.connect();
            let id = first.int("CLIENT ID");
            wait_with(&mut node, &mut first, "BLPOP q 0");
            let mut second = waiter(&mut node, "BLPOP q 0");
            node.send_raw(format!("{end} {id}\r\nRPUSH q a\r\nEXISTS q\r\n"));
            node.expect("1");
            node.expect("1");
            node.expect("0");
            second.expect(r#"["q", "a"]"#);
            // A killed client counts as blocked until its worker drops it.
            wait_for_waiters(&mut node, 0);
        }
    }
}

#[test]
fn a_disconnected_client_pops_nothing() {
    let mut node = start();
    let leave = |node: &mut Node, client: TestClient| {
        drop(client);
        wait_for_waiters(node, 0);
    };
    let client = waiter(&mut node, "BLPOP q r 0");
    leave(&mut node, client);
    node.check("RPUSH q a", "1");
    let client = waiter(&mut node, "BZPOPMIN z 0");
    leave(&mut node, client);
    node.check("ZADD z 1 a", "1");
    let mut client = waiter(&mut node, "BLMOVE s d LEFT LEFT 0");
    node.check("CLIENT KILL TYPE normal SKIPME yes", "1");
    client.expect_closed();
    node.check("RPUSH s a", "1");
    node.check("EXISTS q z s d", "3");
    wait_for_waiters(&mut node, 0);
}

#[test]
fn group_readers_get_an_error_when_the_group_is_gone() {
    let Some(mut node) = Node::since("7.2") else { return };
    let gone = "NOGROUP No such key 'x' or consumer group 'g' in XREADGROUP with GROUP option";
    for (how, expected) in [
        ("XGROUP DESTROY x g", gone),
        ("DEL x", gone),
        ("UNLINK x", gone),
        ("RENAME x y", gone),
        ("MOVE x 1", gone),
        ("PEXPIRE x 20", gone),
        ("FLUSHDB", gone),
        ("FLUSHALL", gone),
        ("SWAPDB 0 2", gone),
        ("MULTI; DEL x; XADD x 1-1 f v; EXEC", gone),
        ("SET x v", WRONG_TYPE),
        ("RPUSH s a; RENAME s x", WRONG_TYPE),
    ] {
        println!("{how}");
        run(&mut node, "FLUSHALL; XGROUP CREATE x g $ MKSTREAM");
        let mut client = waiter(&mut node, "XREADGROUP GROUP g c BLOCK 0 STREAMS x >");
        let mut reader = waiter(&mut node, "XREAD BLOCK 0 STREAMS none $");
        run(&mut node, how);
        client.expect(expected);
        node.check("XADD none 1-1 f v", "1-1");
        reader.expect_matches("*1-1*");
    }
}

#[test]
fn expiry_of_a_stream_unblocks_group_readers_on_an_idle_node() {
    let Some(mut node) = Node::since("7.2") else { return };
    node.check("XGROUP CREATE x g $ MKSTREAM", "OK");
    node.check("PEXPIRE x 100", "1");
    let mut client = node.connect();
    // The node gets no other request until the reply arrives.
    client.check(
        "XREADGROUP GROUP g c BLOCK 0 STREAMS x >",
        "NOGROUP No such key 'x' or consumer group 'g' in XREADGROUP with GROUP option",
    );
}

#[test]
fn a_released_entry_goes_to_a_reader_that_waits_to_claim() {
    let Some(mut node) = Node::larder() else { return };
    node.check("XGROUP CREATE x g $ MKSTREAM", "OK");
    node.check("XADD x 1-1 f v", "1-1");
    node.call("XREADGROUP GROUP g first STREAMS x >");
    let mut client = node.connect();
    thread::scope(|scope| {
        scope.spawn(|| client.call("XREADGROUP GROUP g second CLAIM 86400000 BLOCK 0 STREAMS x >"));
        wait_until("the reader waits", || node.info_number("blocked_clients") == 1);
        node.check("XNACK x g FAIL IDS 1 1-1", "1");
    });
    node.check("XPENDING x g", r#"[1, "1-1", "1-1", [["second", "1"]]]"#);
}

// --- around a wait

#[test]
fn nothing_waits_inside_a_transaction() {
    let mut node = start();
    node.check("MULTI", "OK");
    let commands = ["BLPOP q 0", "BLMOVE q d LEFT LEFT 0", "BZPOPMIN z 0", "XREAD BLOCK 0 STREAMS x $"];
    node.check_all(&commands, "QUEUED");
    node.check("EXEC", "[nil, nil, nil, nil]");
}

#[test]
fn pipelined_commands_run_after_the_blocking_command() {
    let mut node = start();
    let mut client = node.connect();
    let behind = "BLPOP q 0\r\nPING\r\nRPUSH r 1\r\nBLPOP q 0\r\nLLEN r\r\nBLPOP none 0.01\r\nPING x\r\n";
    client.send_raw(behind);
    wait_for_waiters(&mut node, 1);
    client.send_raw("ECHO later\r\n");
    node.check("EXISTS r", "0");
    node.check("RPUSH q a", "1");
    for expected in [r#"["q", "a"]"#, "PONG", "1"] {
        client.expect(expected);
    }
    wait_for_waiters(&mut node, 1);
    node.check("RPUSH q b", "1");
    for expected in [r#"["q", "b"]"#, "1", "nil", "x", "later"] {
        client.expect(expected);
    }
}

#[test]
fn client_pause_delays_writers_but_not_timeouts() {
    let mut node = start();
    let mut waits = waiter(&mut node, "BLPOP q 0");
    let mut ends = node.connect();
    ends.send("BLPOP r 0.2");
    wait_until("both have blocked", || node.text("CLIENT LIST").matches("cmd=blpop").count() == 2);
    node.check("CLIENT PAUSE 100000 WRITE", "OK");
    let mut feeder = node.connect();
    feeder.send("RPUSH q a b");
    let mut later = node.connect();
    later.send("BLPOP q 0");
    ends.expect("nil");
    node.check("EXISTS q", "0");
    node.check("CLIENT UNPAUSE", "OK");
    feeder.expect("2");
    waits.expect(r#"["q", "a"]"#);
    later.expect(r#"["q", "b"]"#);
}

#[test]
fn shutdown_does_not_wait_for_blocked_clients() {
    let mut node = start();
    let mut clients: Vec<_> = (0..8).map(|_| waiter(&mut node, "BLPOP q 0")).collect();
    node.send("SHUTDOWN NOSAVE");
    clients.iter_mut().for_each(TestClient::expect_closed);
    assert!(node.wait_for_exit().success());
}

#[test]
fn a_blocked_client_is_exempt_from_the_idle_timeout_and_keeps_resp3() {
    let mut node = start();
    let mut client = node.resp3();
    wait_with(&mut node, &mut client, "BZPOPMIN z 0");
    node.check("CONFIG SET timeout 1", "OK");
    node.expect_closed();
    node.connect().check("ZADD z 1.5 a", "1");
    client.expect(r#"["z", "a", 1.5]"#);
}

#[test]
fn info_counts_blocked_clients_and_keys() {
    let Some(mut node) = Node::since("7.2") else { return };
    node.check("XGROUP CREATE x g $ MKSTREAM", "OK");
    let waits = ["BLPOP a b 0", "BLPOP b 100", "BZPOPMIN c 100", "XREADGROUP GROUP g c BLOCK 0 STREAMS x >"];
    let clients: Vec<_> = waits.iter().map(|command| waiter(&mut node, command)).collect();
    for (field, count) in [
        ("blocked_clients", 4),
        ("clients_in_timeout_table", 2),
        ("total_blocking_keys", 4),
        ("total_blocking_keys_on_nokey", 1),
    ] {
        assert_eq!(node.info_number(field), count, "{field}");
    }
    drop(clients);
    wait_for_waiters(&mut node, 0);
    assert_eq!(node.info_number("total_blocking_keys"), 0);
    assert_eq!(node.info_number("total_blocking_keys_on_nokey"), 0);
}

// --- many at once

#[test]
fn no_wake_up_is_lost_between_workers() {
    const PAIRS: usize = 6;
    const ROUNDS: usize = 400;
    let node = start();
    thread::scope(|scope| {
        for pair in 0..PAIRS {
            let (mut here, mut there) = (node.connect(), node.connect());
            scope.spawn(move || {
                for round in 0..ROUNDS {
                    here.send_raw(format!("RPUSH to:{pair} {round}\r\nBLPOP from:{pair} 0\r\n"));
                    here.expect("1");
                    here.expect(&format!(r#"["from:{pair}", "{round}"]"#));
                }
            });
            scope.spawn(move || {
                for round in 0..ROUNDS {
                    there.check(&format!("BLPOP to:{pair} 0"), &format!(r#"["to:{pair}", "{round}"]"#));
                    there.check(&format!("RPUSH from:{pair} {round}"), "1");
                }
            });
        }
    });
}

#[test]
fn every_element_is_taken_once_while_waits_end_all_the_time() {
    const ELEMENTS: usize = 2_000;
    const FEEDERS: usize = 3;
    let mut node = start();
    let taken = AtomicUsize::new(0);
    let lists: Vec<String> = (0..5).map(|number| format!("list:{number}")).collect();
    let names = lists.join(" ");
    thread::scope(|scope| {
        for number in 0..6 {
            let mut client = node.connect();
            let (taken, names) = (&taken, &names);
            scope.spawn(move || {
                while taken.load(Relaxed) < ELEMENTS * FEEDERS {
                    let reply = client.text(&format!("BLPOP {names} 0.00{}", number + 1));
                    if reply != "nil" {
                        assert!(reply.starts_with(r#"["list:"#), "{reply}");
                        taken.fetch_add(1, Relaxed);
                    }
                }
            });
        }
        for feeder in 0..FEEDERS {
            let mut client = node.connect();
            let lists = &lists;
            scope.spawn(move || {
                for element in 0..ELEMENTS {
                    client.check_matches(&format!("RPUSH {} {element}", lists[(feeder + element) % lists.len()]), "#");
                }
            });
        }
    });
    assert_eq!(taken.load(Relaxed), ELEMENTS * FEEDERS);
    node.check("DBSIZE", "0");
}

#[test]
fn a_new_client_cannot_overtake_a_blocked_one() {
    const ROUNDS: usize = 300;
    let mut node = start();
    let mut newcomer = node.connect();
    for round in 0..ROUNDS {
        let mut first = waiter(&mut node, "BLPOP q 0");
        let mut feeder = node.connect();
        // Both run at the same time, on two workers.
        feeder.send(&format!("RPUSH q {round}"));
        newcomer.send("BLPOP q 0.001");
        first.expect(&format!(r#"["q", "{round}"]"#));
        newcomer.expect("nil");
        feeder.expect("1");
    }
}

#[test]
fn a_reader_waits_until_it_can_claim_an_entry() {
    let Some(mut node) = Node::since("8.4") else { return };
    run(&mut node, "XADD s 1-1 f v; XGROUP CREATE s g 0; XREADGROUP GROUP g c STREAMS s >");
    let patient = waiter(&mut node, "XREADGROUP GROUP g p BLOCK 0 CLAIM 3600000 STREAMS s >");
    let mut readers = [node.connect(), node.connect()];
    readers[0].send("XREADGROUP GROUP g d BLOCK 0 CLAIM 300 STREAMS s >");
    readers[1].send("XREADGROUP GROUP g e BLOCK 0 CLAIM 100 STREAMS s >");
    let replies = readers.map(|mut reader| larder_tests::render(&reader.connection().receive().unwrap()));
    for pattern in [r#"[["s", [["1-1", ["f", "v"], #, 1]]]]"#, r#"[["s", [["1-1", ["f", "v"], #, 2]]]]"#] {
        assert!(replies.iter().any(|reply| larder_tests::matches(pattern, reply)), "{replies:?}");
    }
    drop(patient);
    wait_for_waiters(&mut node, 0);
    // Without a pending entry, it waits for a new one.
    run(&mut node, "XACK s g 1-1");
    let mut client = waiter(&mut node, "XREADGROUP GROUP g d BLOCK 600000 CLAIM 10 STREAMS s >");
    run(&mut node, "XADD s 2-1 f v");
    client.expect(r#"[["s", [["2-1", ["f", "v"], 0, 0]]]]"#);
}
