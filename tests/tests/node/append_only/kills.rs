//! Nodes that are killed while clients write.

use crate::append_only::{ALWAYS, aof_folder, names, recorded, restart, start_in};
use larder_client::connection::Connection;
use larder_client::resp::Reply;
use larder_testing::{Random, seed, setting};
use larder_tests::small_disk::{SmallDisk, with_small_disks};
use larder_tests::{Launch, Node, TestClient, WAIT_MAX, render, wait_until};
use std::fs;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

const WRITERS: usize = 4;

/// A writer's progress in appending ascending numbers to its list.
#[derive(Clone, Copy, Default)]
struct AppendProgress {
    /// The next number.
    next: usize,
    /// The first number without a reply.
    acknowledged: usize,
}

/// Appends numbers to a list until the node is gone or refuses writes. Every other write is a transaction.
fn append(address: SocketAddr, list: &str, mut state: AppendProgress, total: &AtomicUsize) -> AppendProgress {
    let Ok(mut connection) = Connection::open(address) else { return state };
    connection.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is positive");
    loop {
        let number = state.next.to_string();
        state.next += 1;
        let reply = match state.next % 2 {
            0 => connection.call(&["RPUSH", list, &number]),
            _ => connection
                .call(&["MULTI"])
                .and_then(|_| connection.call(&["SET", "other", &number]))
                .and_then(|_| connection.call(&["RPUSH", list, &number]))
                .and_then(|_| connection.call(&["EXEC"])),
        };
        match reply {
            Ok(Reply::Int(_) | Reply::Array(_)) => state.acknowledged = state.next,
            Ok(Reply::Error(_)) => return AppendProgress { next: state.next - 1, ..state },
            Ok(other) => panic!("{other:?}"),
            Err(_) => return state,
        }
        total.fetch_add(1, Relaxed);
    }
}

/// Checks that a list has all acknowledged numbers, in order, and at most the one after them. Returns its state now.
#[track_caller]
fn check_list(node: &mut Node, list: &str, known: AppendProgress) -> AppendProgress {
    let expected: Vec<String> = (0..node.int(&format!("LLEN {list}")) as usize).map(|n| format!("\"{n}\"")).collect();
    assert_eq!(render(&node.call(&format!("LRANGE {list} 0 -1"))), format!("[{}]", expected.join(", ")));
    let len = expected.len();
    assert!((known.acknowledged..=known.next).contains(&len), "{list} has {len}, of {}", known.acknowledged);
    AppendProgress { next: len, acknowledged: len }
}

fn list(number: usize) -> String {
    format!("list:{number}")
}

#[test]
fn a_killed_node_loses_no_acknowledged_write() {
    for policy in ["always", "everysec", "no"] {
        kill_while_clients_write(policy, "2");
    }
}

#[test]
fn a_killed_node_whose_only_worker_syncs_loses_no_acknowledged_write() {
    kill_while_clients_write("always", "1");
}

fn kill_while_clients_write(policy: &str, workers: &str) {
    let launch = Launch::new();
    let mut random = Random::new(seed());
    // Small files are rewritten often, so that some kills hit a rewrite.
    let flags = [
        ("--appendonly", "yes"),
        ("--appendfsync", policy),
        ("--auto-aof-rewrite-min-size", "8kb"),
        ("--workers", workers),
    ];
    let mut known = [AppendProgress::default(); WRITERS];
    let mut node = start_in(launch.folder(), &flags);
    for _ in 0..setting("LARDER_TEST_KILLS").unwrap_or(8) {
        restart(launch.folder(), &mut node, &flags);
        for (number, known) in known.iter_mut().enumerate() {
            *known = check_list(&mut node, &list(number), *known);
        }
        let (address, total, enough) = (node.address(), AtomicUsize::new(0), random.below(400));
        known = thread::scope(|scope| {
            let total = &total;
            let writers: Vec<_> = (0..WRITERS)
                .map(|number| scope.spawn(move || append(address, &list(number), known[number], total)))
                .collect();
            wait_until("clients have written enough", || total.load(Relaxed) >= enough);
            node.signal("KILL");
            let ended: Vec<_> =
                writers.into_iter().map(|writer| writer.join().expect("a writer does not fail")).collect();
            ended.try_into().unwrap_or_else(|_| unreachable!("there is one result per writer"))
        });
    }
}

#[test]
fn a_write_is_in_the_file_before_its_reply_even_if_the_client_has_stopped_sending() {
    let launch = Launch::new();
    let node = start_in(launch.folder(), &[("--appendonly", "yes"), ("--warm", "yes")]);
    let folder = aof_folder(launch.folder());
    let increment = names(&folder).into_iter().find(|name| name.ends_with(".incr.aof")).expect("the log is on");
    for number in 0..200 {
        let key = format!("session:{number}");
        let mut socket = TcpStream::connect(node.address()).expect("the node listens");
        socket.set_read_timeout(Some(WAIT_MAX)).expect("the timeout is positive");
        write!(socket, "SET {key} ann\r\nDEL {key}\r\n").expect("the node reads");
        socket.shutdown(Shutdown::Write).expect("the socket is open");
        let mut replies = [0; 9];
        socket.read_exact(&mut replies).expect("both commands have a reply");
        assert_eq!(&replies, b"+OK\r\n:1\r\n");
        let logged = fs::read(folder.join(&increment)).expect("the file exists");
        assert!(logged.ends_with(&recorded(&[&format!("DEL {key}")])), "a kill would undo the deletion of {key}");
    }
}

#[test]
fn a_synced_write_gets_its_reply_if_the_client_has_stopped_sending_behind_a_blocked_command() {
    let launch = Launch::new();
    let node = start_in(launch.folder(), &ALWAYS);
    for (number, blocked) in
        ["BLPOP list 0", "XREAD BLOCK 0 STREAMS stream $", "WAIT 1 0"].repeat(10).iter().enumerate()
    {
        let mut client = node.connect();
        client.send_raw(format!("INCR count\r\n{blocked}\r\nINCR count\r\n"));
        client.connection().finish_sending().expect("the connection is open");
        client.expect(&(number + 1).to_string());
        client.expect_closed();
    }
}

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs namespaces")]
fn a_full_disk_refuses_writes_and_loses_none() {
    fill_the_disk("2");
}

#[test]
#[cfg_attr(missing = "namespaces", ignore = "needs namespaces")]
fn a_full_disk_loses_no_write_that_the_only_worker_syncs() {
    fill_the_disk("1");
}

fn fill_the_disk(workers: &str) {
    with_small_disks(|| {
        let place = Launch::new();
        let folder = place.folder().join("disk");
        let disk = SmallDisk::mount(&folder, 1024);
        let path = folder.to_str().expect("temporary folders have plain names");
        let flags =
            [&ALWAYS[..], &[("--dir", path), ("--auto-aof-rewrite-percentage", "0"), ("--workers", workers)]].concat();
        let mut node = Node::start_with(&flags);
        let (address, total) = (node.address(), AtomicUsize::new(0));
        let write = |known| append(address, "list", known, &total);
        let known = thread::scope(|scope| {
            let writer = scope.spawn(|| write(AppendProgress::default()));
            wait_until("clients write", || total.load(Relaxed) >= 50);
            disk.fill();
            writer.join().expect("a writer does not fail")
        });
        wait_until("the node reports the write error", || node.info("aof_last_write_status").as_deref() == Some("err"));
        let refusal = "MISCONF Errors writing to the AOF file: No space left on device";
        let mut client: TestClient = node.connect();
        client.check("SET a 1", refusal);
        client.check("PING", refusal);
        client.check_range("LLEN list", known.acknowledged as i64..=known.next as i64);
        client.check("SHUTDOWN", "ERR Errors trying to SHUTDOWN. Check logs.");
        disk.make_room();
        wait_until("writes are accepted again", || render(&client.call("SET a 1")) == "OK");
        assert_eq!(node.info("aof_last_write_status").as_deref(), Some("ok"));
        node.signal("KILL");
        node.wait_for_exit();
        let mut node = Node::start_with(&flags);
        check_list(&mut node, "list", known);
        node.check("GET a", r#""1""#);
    });
}
