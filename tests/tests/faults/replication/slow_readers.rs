//! Replicas and backups that read slowly or pause still get an intact snapshot.

use larder_base::crc64::crc64;
use larder_testing::Random;
use larder_tests::chain::{ServerKind, follow, settle};
use larder_tests::digest::check_same_data;
use larder_tests::{FaultProxy, Node, WAIT_MAX, poll, programs, wait_until};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Stdio;
use std::time::Duration;
use std::{fs, thread};

/// How often a reader pauses, and for how long. A pause exceeds the primary's keepalive interval of one second.
const STOPS: usize = 3;
const STOP: Duration = Duration::from_millis(1400);

/// Bytes that a reader takes before each stop.
const READ_BETWEEN: usize = 1 << 20;

/// More than the socket buffers hold while the reader is paused.
const VALUES: usize = 384;
const VALUE_BYTES: usize = 64 << 10;

/// A primary with data that does not get smaller when it is compressed.
fn primary() -> Node {
    let mut primary = ServerKind::Larder.start(&[]);
    let mut random = Random::new(1);
    for number in 0..VALUES {
        let value: Vec<u8> = (0..VALUE_BYTES / 8).flat_map(|_| random.next().to_le_bytes()).collect();
        primary.call_words(&[b"SET", number.to_string().as_bytes(), &value]);
    }
    primary
}

/// Expects an intact RDB file: its checksum matches the bytes before it.
#[track_caller]
fn check_snapshot(snapshot: &[u8]) {
    assert!(snapshot.starts_with(b"REDIS"), "it begins with {:?}", snapshot[..snapshot.len().min(9)].escape_ascii());
    let (body, sum) = snapshot.split_last_chunk::<8>().expect("it is longer than its checksum");
    assert!(snapshot.len() > VALUES * VALUE_BYTES, "{} bytes", snapshot.len());
    assert_eq!(crc64(0, body), u64::from_le_bytes(*sum), "the snapshot's checksum");
}

/// The next line that is not empty, without its end.
fn read_line(reader: &mut impl BufRead) -> String {
    let mut line = String::new();
    while line.trim_end().is_empty() {
        line.clear();
        assert_ne!(reader.read_line(&mut line).expect("the primary answers"), 0, "the primary has closed the link");
    }
    line.trim_end().to_owned()
}

/// Reads until `is_whole`, and stops now and then.
fn read_slowly(reader: &mut impl Read, is_whole: impl Fn(&[u8]) -> bool) -> Vec<u8> {
    let (mut read, mut piece, mut stops) = (Vec::new(), vec![0; 64 << 10], 0);
    while !is_whole(&read) {
        if stops < STOPS && read.len() >= stops * READ_BETWEEN {
            stops += 1;
            thread::sleep(STOP);
        }
        let len = reader.read(&mut piece).expect("the primary sends its data");
        assert_ne!(len, 0, "the primary has closed the link");
        read.extend_from_slice(&piece[..len]);
    }
    read
}

/// Synchronises a replica with these capabilities that reads slowly, and expects the snapshot and then the stream.
fn check_slow_replica(capabilities: &str) {
    let mut primary = primary();
    let socket = TcpStream::connect(primary.address()).expect("the primary listens");
    socket.set_read_timeout(Some(WAIT_MAX)).expect("the timeout can be set");
    let mut replica = BufReader::new(socket);
    write!(replica.get_mut(), "REPLCONF {capabilities}\r\nPSYNC ? -1\r\n").expect("the primary reads");
    assert_eq!(read_line(&mut replica), "+OK");
    assert!(read_line(&mut replica).starts_with("+FULLRESYNC "));
    let head = read_line(&mut replica);
    let snapshot = match head.strip_prefix("$EOF:") {
        Some(mark) => {
            let mut read = read_slowly(&mut replica, |read| read.ends_with(mark.as_bytes()));
            read.truncate(read.len() - mark.len());
            read
        }
        None => {
            let length = head.strip_prefix('$').and_then(|length| length.parse().ok());
            let length = length.unwrap_or_else(|| panic!("no length: {head}"));
            read_slowly(&mut replica.by_ref().take(length), |read| read.len() as u64 == length)
        }
    };
    check_snapshot(&snapshot);
    replica.get_mut().write_all(b"REPLCONF ACK 0\r\n").expect("the primary reads");
    primary.check("SET after 1", "OK");
    let mut next = [0];
    replica.read_exact(&mut next).expect("the stream begins");
    assert_eq!(next, *b"*", "the stream begins with a command");
}

#[test]
fn a_slow_replica_gets_an_intact_eof_delimited_snapshot() {
    check_slow_replica("capa eof capa psync2");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_slow_replica_gets_an_intact_length_prefixed_snapshot() {
    check_slow_replica("capa psync2");
}

/// Repeatedly pauses and resumes a process that reads through `link`. The link must be set to stall.
fn stop_now_and_then(link: &FaultProxy, process_id: u32) {
    let signal = |name: &str| assert!(larder_tests::send_signal(process_id, name), "the reader has left");
    for _ in 0..STOPS {
        wait_until("the data arrives", || !link.is_waiting());
        signal("STOP");
        link.heal();
        thread::sleep(STOP);
        link.stall_after(READ_BETWEEN as u64);
        signal("CONT");
    }
    wait_until("the data arrives", || !link.is_waiting());
    link.heal();
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_replica_paused_during_a_full_resync_gets_all_data() {
    let mut primary = primary();
    let mut replica = ServerKind::Redis.start(&[]);
    let link = FaultProxy::to(primary.address());
    link.stall_after(READ_BETWEEN as u64);
    follow(&mut replica, link.address());
    stop_now_and_then(&link, replica.process_id());
    settle(&mut [&mut primary, &mut replica]);
    assert_eq!(check_same_data(&[&primary, &replica]), VALUES);
    assert_eq!(primary.info_number("sync_full"), 1, "the data was sent once");
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_backup_by_a_paused_redis_cli_is_intact() {
    let primary = primary();
    let link = FaultProxy::to(primary.address());
    link.stall_after(READ_BETWEEN as u64);
    let file = primary.folder().join("backup.rdb");
    let mut backup = programs::REDIS_CLI.command();
    backup.args(["-h", "127.0.0.1", "-p", &link.address().port().to_string(), "--rdb"]).arg(&file);
    let mut backup = backup.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("redis-cli can be started");
    stop_now_and_then(&link, backup.id());
    let status = poll(|| backup.try_wait().expect("a child can be waited for"));
    // This fails if it has already exited.
    let _ = backup.kill();
    assert!(status.is_some_and(|status| status.success()), "redis-cli has ended: {status:?}");
    check_snapshot(&fs::read(&file).expect("the backup is there"));
}
