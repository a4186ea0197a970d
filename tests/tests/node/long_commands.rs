//! A kill reaches a long command on any worker, and the requests that have waited for it lose nothing.

use larder_tests::{Node, TestClient, render, wait_until};

const COPIES: usize = 100;

/// A node, and the arguments of a `JSON.MGET` that is within its budget and takes many seconds.
fn with_long_read(workers: &str) -> (Node, String) {
    let mut node = Node::start_with(&[("--workers", workers)]);
    let zeros = format!("[{}0]", "0,".repeat(250_000));
    assert_eq!(render(&node.call_words(&["JSON.SET", "w", "$", &zeros])), "OK");
    (0..COPIES).for_each(|number| node.check(&format!("COPY w {{w}}{number}"), "1"));
    let keys: String = (0..COPIES).map(|number| format!("{{w}}{number} ")).collect();
    (node, keys.repeat(4) + "$[?(@==1||@==2||@==3||@==4)]")
}

/// Sends a request, and returns its connection and that connection's id once it runs.
fn begin(node: &Node, request: &str, command: &str) -> (TestClient, i64) {
    let mut runs = node.connect();
    let id = runs.int("CLIENT ID");
    runs.send(request);
    let mut observer = node.connect();
    wait_until("it runs", || observer.text(&format!("CLIENT LIST ID {id}")).contains(&format!("cmd={command}")));
    (runs, id)
}

/// Blocks every worker with writes to the stripe of the long read, kills that, and checks that each write ran once.
fn kill_among_waiting_writes(node: &mut Node, kill: &str, killed: &str) {
    let mut writers: Vec<_> = (0..4).map(|_| node.connect()).collect();
    for (number, writer) in writers.iter_mut().enumerate() {
        let count = format!("INCR {{w}}count{number}");
        [&count, "CLIENT SETNAME writer", "MULTI", &count, "EXEC"].into_iter().for_each(|line| writer.send(line));
    }
    node.connect().send("SET {w}sender left");
    let mut killer = node.connect();
    killer.check_matches("HELLO 3", "*proto*");
    killer.check("CLIENT SETINFO LIB-NAME tool", "OK");
    wait_until("the kill is accepted", || killer.text(kill) == killed);
    for writer in &mut writers {
        ["1", "OK", "OK", "QUEUED", "[2]"].into_iter().for_each(|reply| writer.expect(reply));
    }
    wait_until("the write of a client that left has run", || node.int("EXISTS {w}sender") == 1);
}

fn has_read_failed(node: &mut Node) -> bool {
    node.info("cmdstat_json.mget").is_some_and(|stats| stats.contains("failed_calls=1"))
}

#[test]
fn client_kill_reaches_a_running_command() {
    for workers in ["1", "2"] {
        let (mut node, words) = with_long_read(workers);
        let (_runs, id) = begin(&node, &format!("JSON.MGET {words}"), "json.mget");
        kill_among_waiting_writes(&mut node, &format!("CLIENT KILL ID {id}"), "1");
        wait_until("the read has failed", || has_read_failed(&mut node));
    }
}

#[test]
fn script_kill_reaches_a_running_command() {
    let declared = format!("KEYS[#KEYS + 1] = ARGV[1] redis.pcall('JSON.MGET', unpack(KEYS))\" {}", 4 * COPIES);
    let whole_node = "redis.call('INFO', 'server') redis.pcall('JSON.MGET', unpack(ARGV)) redis.call('DEL', 'w')\" 0";
    for (workers, script) in [("1", &declared[..]), ("2", &declared), ("2", whole_node)] {
        let (mut node, words) = with_long_read(workers);
        let (mut runs, _) = begin(&node, &format!("EVAL \"{script} {words}"), "eval");
        kill_among_waiting_writes(&mut node, "SCRIPT KILL", "OK");
        runs.expect_matches("ERR Script killed by user*");
        assert!(has_read_failed(&mut node) || node.info("cmdstat_json.mget").is_none());
        node.check("EXISTS w", "1");
    }
}

#[test]
fn a_kill_on_a_blocked_worker_needs_a_login_and_the_permission() {
    let mut node = Node::start_with(&[("--workers", "1"), ("--busy-reply-threshold", "0")]);
    node.check("ACL SETUSER reader on nopass ~* +@read", "OK");
    let mut runs = node.connect();
    runs.check("CONFIG SET requirepass secret", "OK");
    runs.send("EVAL \"while true do end\" 0");
    wait_until("it runs", || node.text("CLIENT LIST").contains("cmd=eval"));
    let mut killer = node.connect();
    killer.check_matches("SCRIPT KILL", "NOAUTH*");
    killer.check("AUTH reader any", "OK");
    killer.check_matches("CLIENT KILL TYPE normal", "NOPERM*");
    killer.check("AUTH secret", "OK");
    killer.check("SCRIPT KILL", "OK");
    runs.expect_matches("ERR Script killed by user*");
}

#[test]
fn a_waiting_request_gets_busy_once_the_script_is_overdue() {
    let mut node = Node::start_with(&[("--workers", "1"), ("--busy-reply-threshold", "500")]);
    let mut runs = node.connect();
    runs.send("EVAL \"while true do end\" 0");
    wait_until("requests get BUSY", || node.text("GET k").starts_with("BUSY"));
    node.check("SCRIPT KILL", "OK");
    runs.expect_matches("ERR Script killed by user*");
}
