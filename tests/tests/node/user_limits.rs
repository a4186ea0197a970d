//! Limits of users: connections, requests and bytes a second, and the memory of replies.

use larder_tests::{Node, TestClient, wait_until};
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

const REFUSED: &str = "CONNLIMIT max number of clients reached for this user";

/// A node with the user `app`, which has all permissions and these limits.
fn node_with(limits: &str) -> Node {
    let mut node = Node::with_workers(2);
    node.check(&format!("ACL SETUSER app on nopass ~* &* +@all {limits}"), "OK");
    node
}

fn log_in(node: &Node) -> TestClient {
    let mut client = node.connect();
    client.check("AUTH app x", "OK");
    client
}

fn usage(node: &mut Node, counter: &str) -> u64 {
    let text = node.text("ACL GETUSER app");
    let mut words = text.split([' ', ',', '"', '[', ']']).filter(|word| !word.is_empty());
    words.find(|word| *word == counter).and_then(|_| words.next()?.parse().ok()).expect(&text)
}

#[test]
fn limits_are_rules_of_a_user() {
    let mut node = node_with("MAX-RATE=100 max-bandwidth=2048KB/s max-connections=3 max-reply-memory=1000");
    node.check_matches("ACL LIST", "*max-connections=3 max-rate=100/s max-bandwidth=2mb/s max-reply-memory=1000 *");
    for rule in ["max-rate", "max-rate=", "max-rate=-1", "max-rate=1kb", "max-bandwidth=mb", "max-connections=1/s"] {
        node.check_matches(&format!("ACL SETUSER app {rule}"), "ERR Error in ACL SETUSER modifier *max-rate=1000/s*");
    }
    node.check("ACL SETUSER app max-rate=0", "OK");
    node.check_matches("ACL GETUSER app", "*max-connections=3 max-bandwidth=2mb/s *");
    for rule in ["resetlimits", "max-rate=1 reset"] {
        node.check(&format!("ACL SETUSER app {rule}"), "OK");
        assert!(!node.text("ACL GETUSER app").contains("limits"));
    }
}

#[test]
fn surplus_connections_are_closed() {
    let mut node = node_with("max-connections=2");
    let (mut first, second) = (log_in(&node), log_in(&node));
    // Neither a change of the user nor another login changes the count of connections.
    node.check("ACL SETUSER app max-rate=100000", "OK");
    first.check("AUTH app x", "OK");
    for login in ["AUTH app x", "HELLO 3 AUTH app x"] {
        let mut third = node.connect();
        third.check(login, REFUSED);
        third.expect_closed();
    }
    assert_eq!((usage(&mut node, "connections"), usage(&mut node, "refused-connections")), (2, 2));
    first.check("RESET", "RESET");
    drop(second);
    wait_until("both connections are closed", || usage(&mut node, "connections") == 0);
    let _both = (log_in(&node), log_in(&node));
}

#[test]
fn a_full_default_user_lets_other_users_log_in() {
    let mut node = node_with("");
    node.check("ACL SETUSER default max-connections=1", "OK");
    node.check("PING", "PONG");
    node.connect().check("GET k", REFUSED);
    log_in(&node).check("GET k", "nil");
}

#[test]
fn connections_share_a_rate_and_get_no_errors() {
    let mut node = node_with("max-rate=200/s");
    let mut clients: Vec<TestClient> = (0..4).map(|_| log_in(&node)).collect();
    let start = Instant::now();
    clients.iter_mut().for_each(|client| client.send_raw("MULTI\r\nINCR n\r\nDECR n\r\nEXEC\r\n".repeat(25)));
    for client in &mut clients {
        client.expect_raw("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:0\r\n".repeat(25));
    }
    assert!(start.elapsed() > Duration::from_millis(950), "the burst covers only 200 of 400 commands");
    assert!(usage(&mut node, "delayed-commands") <= 200, "each command counts once");
}

#[test]
fn a_long_reply_delays_its_user_until_the_limit_is_raised() {
    let mut node = node_with("max-bandwidth=1kb");
    node.check("SETRANGE long 999999 x", "1000000");
    let (mut reader, mut writer) = (log_in(&node), log_in(&node));
    reader.call("GET long");
    // Once this has its reply, the bytes of the one before it are counted.
    reader.check("QUIT", "OK");
    writer.send("SET k v");
    wait_until("the command is delayed", || usage(&mut node, "delayed-commands") == 1);
    node.check("GET k", "nil");
    node.check("ACL SETUSER app max-bandwidth=2kb", "OK");
    writer.expect("OK");
}

#[test]
fn an_abandoned_command_delays_no_other_client() {
    let mut node = node_with("max-bandwidth=100");
    let mut impatient = log_in(&node);
    impatient.send(&format!("SET k {}", "x".repeat(200_000)));
    wait_until("the command is delayed", || usage(&mut node, "delayed-commands") == 1);
    drop(impatient);
    wait_until("the connection is gone", || usage(&mut node, "connections") == 0);
    log_in(&node).check("GET k", "nil");
}

#[test]
fn delayed_requests_stay_with_their_sender() {
    let node = node_with("max-rate=1");
    let mut socket = TcpStream::connect(node.address()).unwrap();
    socket.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
    socket.write_all(b"AUTH app x\r\n").unwrap();
    let megabyte = "GET abc\n".repeat(1 << 17);
    let sent = (0..128).take_while(|_| socket.write_all(megabyte.as_bytes()).is_ok()).count();
    assert!(sent < 64, "the node and the kernel took {sent} MB");
}

#[test]
fn the_connection_with_the_most_unread_replies_is_closed() {
    let mut node = node_with("max-reply-memory=100mb");
    node.check("SETRANGE long 999999 x", "1000000");
    let (mut most, mut fewer) = (log_in(&node), log_in(&node));
    let id = most.int("CLIENT ID");
    most.send_raw("GET long\r\n".repeat(100) + "SET done 1\r\n");
    wait_until("its commands have run", || node.int("EXISTS done") == 1);
    assert_eq!(usage(&mut node, "closed-connections"), 0);
    fewer.send_raw("GET long\r\n".repeat(50));
    wait_until("it is closed", || node.text(&format!("CLIENT LIST ID {id}")) == r#""""#);
    (0..50).for_each(|_| drop(fewer.connection().receive().unwrap()));
    wait_until("no reply is left", || usage(&mut node, "reply-memory") == 0);
    assert_eq!(usage(&mut node, "closed-connections"), 1);
}
