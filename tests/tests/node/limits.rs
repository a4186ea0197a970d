//! Resource limits, and that other clients are still served when one is hit.

use larder_client::resp::{Reply, encode_request};
use larder_tests::{Node, WAIT_MAX, free_address, wait_until};
use std::io::{ErrorKind, Read};
use std::net::TcpStream;
use std::time::{Duration, Instant};

/// The error for a connection beyond the limit.
const TOO_MANY_CLIENTS: &str = "ERR max number of clients reached";

const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";

#[test]
fn an_oversized_bulk_length_is_rejected() {
    let mut node = Node::start();
    node.check("CONFIG SET proto-max-bulk-len 1mb", "OK");
    let mut client = node.connect();
    client.send_raw("*1\r\n$1048577\r\n");
    client.expect("ERR Protocol error: invalid bulk length");
    client.expect_closed();
    let value = vec![b'x'; 1 << 20];
    assert_eq!(node.call_words(&[&b"SET"[..], b"k", &value]), Reply::Simple("OK".into()));
    node.check("STRLEN k", "1048576");
}

#[test]
fn a_request_beyond_the_query_buffer_closes_the_connection() {
    let mut node = Node::start();
    node.check("CONFIG SET client-query-buffer-limit 1mb", "OK");
    let mut client = node.connect();
    let mut request = Vec::new();
    encode_request(&[&b"SET"[..], b"k", &vec![b'x'; 4 << 20]], &mut request);
    // The server may close before it has read everything.
    let _ = client.connection().send_raw(&request);
    wait_until("the connection is closed", || client.is_closed());
    node.check("EXISTS k", "0");
}

#[test]
fn a_client_that_never_reads_is_disconnected_without_affecting_others() {
    let mut node = Node::start();
    node.check("CONFIG SET client-output-buffer-limit 'normal 4mb 0 0'", "OK");
    let value = vec![b'x'; 1 << 20];
    node.call_words(&[&b"SET"[..], b"k", &value]);
    let mut greedy = node.connect();
    let id = greedy.int("CLIENT ID");
    let mut requests = Vec::new();
    (0..200).for_each(|_| encode_request(&["GET", "k"], &mut requests));
    greedy.send_raw(&requests);
    wait_until("the slow client is disconnected", || node.text(&format!("CLIENT LIST ID {id}")) == r#""""#);
    node.check("STRLEN k", "1048576");
}

#[test]
fn commands_with_very_many_arguments_work() {
    let mut node = Node::start();
    let mut words = vec!["MSET".to_owned()];
    for number in 0..100_000 {
        words.extend([format!("key:{number}"), number.to_string()]);
    }
    assert_eq!(node.call_words(&words), Reply::Simple("OK".into()));
    node.check("DBSIZE", "100000");
    node.check("GET key:99999", r#""99999""#);
    let keys: Vec<_> =
        std::iter::once("DEL".to_owned()).chain((0..100_000).map(|number| format!("key:{number}"))).collect();
    assert_eq!(node.call_words(&keys), Reply::Int(100_000));
}

#[test]
fn a_huge_multibulk_length_is_not_preallocated() {
    let mut node = Node::start();
    let used = |node: &mut Node| node.info("used_memory").and_then(|text| text.parse::<i64>().ok()).expect("a number");
    let before = used(&mut node);
    let mut clients: Vec<_> = (0..20).map(|_| node.connect()).collect();
    for client in &mut clients {
        client.send_raw("*2147483647\r\n$3\r\nDEL\r\n");
    }
    let listed =
        |node: &mut Node| node.call("CLIENT LIST").as_bytes().map(|text| text.split(|byte| *byte == b'\n').count());
    wait_until("all clients are there", || listed(&mut node) == Some(22));
    let grown = used(&mut node) - before;
    assert!(grown < 20 << 20, "20 requests that are announced take {grown} bytes");
}

#[test]
fn a_huge_bulk_length_is_not_preallocated() {
    let mut node = Node::start();
    let used =
        |node: &mut Node| node.info("used_memory_rss").and_then(|text| text.parse::<i64>().ok()).expect("a number");
    let before = used(&mut node);
    let mut clients: Vec<_> = (0..20).map(|_| node.connect()).collect();
    for client in &mut clients {
        client.send_raw("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$536870912\r\n");
    }
    node.check("PING", "PONG");
    let grown = used(&mut node) - before;
    assert!(grown < 200 << 20, "20 words that are announced take {grown} bytes");
}

#[test]
fn writes_are_refused_when_memory_is_full() {
    let mut node = Node::start();
    node.check("MSET k v n 1", "OK");
    node.check("CONFIG SET maxmemory-policy noeviction maxmemory 1", "OK");
    node.check_all(
        &[
            "SET a 1",
            "SETNX a 1",
            "SETEX a 1 1",
            "PSETEX a 1 1",
            "MSET a 1",
            "MSETNX a 1",
            "GETSET k 1",
            "APPEND k 1",
            "SETRANGE k 0 x",
            "INCR n",
            "DECR n",
            "INCRBY n 1",
            "DECRBY n 1",
            "INCRBYFLOAT n 1",
            "COPY k a",
            "RESTORE a 0 x",
        ],
        OUT_OF_MEMORY,
    );
    node.check("GET k", "v");
    node.check("GETDEL k", "v");
    node.check("EXPIRE n 100", "1");
    node.check("RENAME n m", "OK");
    node.check("DEL m", "1");
    node.check("CONFIG SET maxmemory 0", "OK");
    node.check("SET a 1", "OK");
}

/// Writes about four times what fits, and returns the peak of `used_memory` above the limit.
fn overfill(node: &mut Node, policy: &str, ttl: &str) -> i64 {
    let used = |node: &mut Node| node.info("used_memory").and_then(|text| text.parse::<i64>().ok()).expect("a number");
    // The values have to be evicted. Other servers refuse the setting.
    node.call("CONFIG SET compress-values no");
    let limit = used(node) + (4 << 20);
    node.check(&format!("CONFIG SET maxmemory-policy {policy} maxmemory {limit}"), "OK");
    let value = "x".repeat(1000);
    let mut most = 0;
    for batch in 0..160 {
        node.send_raw((0..100).map(|number| format!("SET key:{batch}:{number} {value} {ttl}\r\n")).collect::<String>());
        (0..100).for_each(|_| node.expect("OK"));
        most = most.max(used(node) - limit);
    }
    most
}

#[test]
fn memory_stays_within_its_limit() {
    for (policy, ttl) in [
        ("allkeys-lru", ""),
        ("allkeys-lfu", ""),
        ("allkeys-random", ""),
        ("volatile-lru", "EX 1000"),
        ("volatile-lfu", "EX 1000"),
        ("volatile-random", "EX 1000"),
        ("volatile-ttl", "EX 1000"),
    ] {
        let mut node = Node::start();
        let above = overfill(&mut node, policy, ttl);
        assert!(above <= 256 << 10, "{policy}: {above} bytes above the limit");
        let left = node.int("DBSIZE");
        assert!((1000..6000).contains(&left), "{policy}: {left} keys are left");
        let evicted: i64 = node.info("evicted_keys").and_then(|text| text.parse().ok()).expect("a number");
        // Keys may be evicted between the two commands.
        assert!(
            (16_000 - left..=16_000).contains(&evicted),
            "{policy}: {left} keys are left and {evicted} are evicted"
        );
    }
}

#[test]
fn volatile_policies_leave_keys_without_a_time_to_live_alone() {
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
        let mut node = Node::start();
        (0..100).for_each(|number| node.check(&format!("SET stays:{number} v"), "OK"));
        overfill(&mut node, policy, "EX 1000");
        (0..100).for_each(|number| node.check(&format!("GET stays:{number}"), "v"));
    }
}

#[test]
fn volatile_policies_return_oom_when_nothing_is_evictable() {
    let mut node = Node::start();
    node.check("SET stays v", "OK");
    node.check("CONFIG SET maxmemory-policy volatile-lru maxmemory 1", "OK");
    node.check("SET k v", OUT_OF_MEMORY);
    node.check("GET stays", "v");
}

#[test]
fn volatile_ttl_evicts_the_shortest_ttl_first() {
    let mut node = Node::start();
    (0..50).for_each(|number| node.check(&format!("SET late:{number} v EX 100000"), "OK"));
    overfill(&mut node, "volatile-ttl", "EX 1000");
    (0..50).for_each(|number| node.check(&format!("GET late:{number}"), "v"));
}

#[test]
fn hundreds_of_idle_connections_are_held() {
    let mut node = Node::start();
    // Each test process may open as many files as the system allows, often 1024, and has a few open already.
    let clients: Vec<_> = (0..900).map(|_| node.connect()).collect();
    wait_until("all are counted", || node.info("connected_clients").as_deref() == Some("901"));
    node.check("PING", "PONG");
    drop(clients);
    wait_until("all are gone", || node.info("connected_clients").as_deref() == Some("1"));
}

/// Processor time that the threads of a name have taken, in hundredths of a second.
#[cfg(target_os = "linux")]
fn ticks_of(node: &Node, thread: &str) -> u64 {
    let threads = std::fs::read_dir(format!("/proc/{}/task", node.process_id())).expect("the server runs");
    let stats = threads.flatten().filter_map(|entry| std::fs::read_to_string(entry.path().join("stat")).ok());
    let of_thread = stats.filter(|stat| stat.contains(&format!("({thread})")));
    // The 14th and 15th field are the program's time and the system's.
    of_thread
        .flat_map(|stat| {
            stat.split(' ').skip(13).take(2).map(|n| n.parse::<u64>().expect("a number")).collect::<Vec<_>>()
        })
        .sum()
}

#[cfg(target_os = "linux")]
#[test]
fn connections_are_refused_when_file_descriptors_run_out() {
    let mut node = Node::start();
    node.check("PING", "PONG");
    let allowed = node.use_up_descriptors();
    for _ in 0..5 {
        let mut surplus = node.connect();
        surplus.expect(TOO_MANY_CLIENTS);
        surplus.expect_closed();
    }
    node.check("PING", "PONG");
    node.allow_open_files(allowed);
    let is_served =
        || node.connect().connection().call(&["PING"]).is_ok_and(|reply| reply == Reply::Simple("PONG".into()));
    wait_until("connections are accepted again", is_served);
}

#[cfg(target_os = "linux")]
#[test]
fn a_cluster_waits_for_descriptors_without_taking_processor_time() {
    let bus_port = free_address().port().to_string();
    let mut node = Node::start_with(&[("--cluster-enabled", "yes"), ("--bus-port", &bus_port)]);
    node.check("PING", "PONG");
    let allowed = node.use_up_descriptors();
    let (before, began) = (ticks_of(&node, "larder-bus"), Instant::now());
    // A descriptor that the server had open for a moment may be left for one of them.
    let connect = |_| TcpStream::connect(format!("127.0.0.1:{bus_port}")).expect("the listen backlog has room");
    let mut peers: Vec<_> = (0..5).map(connect).collect();
    std::thread::sleep(Duration::from_millis(500));
    let (spent, passed) = (ticks_of(&node, "larder-bus") - before, began.elapsed());
    assert!(Duration::from_millis(spent * 10) < passed / 10, "{spent} hundredths of a second in {passed:?}");
    node.allow_open_files(allowed);
    // Once accepted, the idle peer soon times out.
    let last = peers.last_mut().expect("there are five");
    last.set_read_timeout(Some(WAIT_MAX)).expect("the timeout can be set");
    let ended = last.read(&mut [0; 64]);
    assert!(!matches!(&ended, Err(error) if error.kind() == ErrorKind::WouldBlock), "{ended:?}");
}

const PASSWORD: (&str, &str) = ("--requirepass", "secret");

/// A server with a password, which the first connection has given.
fn guarded_node() -> Node {
    let mut node = Node::start_with(&[PASSWORD]);
    node.check("AUTH secret", "OK");
    node
}

#[test]
fn an_unauthenticated_client_that_never_reads_is_disconnected() {
    let mut node = guarded_node();
    // The limit applies even if normal clients have none.
    node.check("CONFIG SET client-output-buffer-limit 'normal 0 0 0'", "OK");
    let mut unauthenticated = node.connect();
    // Its replies are far more than the system's buffers take. The server may close before it has read everything.
    let _ = unauthenticated.connection().send_raw("PING\r\n".repeat(1_000_000).as_bytes());
    wait_until("the client is disconnected", || node.info_number("connected_clients") == 1);
    assert_eq!(node.info_number("larder_clients_cut_for_output"), 1);
}

#[test]
fn clients_that_have_not_logged_in_take_little_memory_together() {
    let mut node = guarded_node();
    let word = format!("$16384\r\n{}\r\n", "x".repeat(16384));
    let requests =
        [format!("*10\r\n{}", word.repeat(9)), "x".repeat(60_000), format!("*2\r\n$4\r\nAUTH\r\n{}", &word[..16000])];
    // A hundred of each are 22 MB.
    let mut clients: Vec<_> = (0..300).map(|_| node.connect()).collect();
    for (number, client) in clients.iter_mut().enumerate() {
        let _ = client.connection().send_raw(requests[number % 3].as_bytes());
    }
    wait_until("some clients are disconnected", || node.info_number("larder_clients_cut_for_input") > 0);
    let taken = node.info_number("mem_clients_normal");
    assert!(taken < 20 << 20, "{taken} bytes");
    let mut authenticated = node.connect();
    authenticated.check("AUTH secret", "OK");
    authenticated.check("PING", "PONG");
    drop(clients);
    wait_until("they have disconnected", || node.info_number("connected_clients") == 2);
}
