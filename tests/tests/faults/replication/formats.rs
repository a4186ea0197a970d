//! Snapshots of primaries whose format is newer than that of Redis 7, and of one that is unknown.

use super::valkey::{check_hashes, put_hashes};
use larder_testing::seed;
use larder_tests::chain::{ReplicationPair, ServerKind, follow, settle};
use larder_tests::digest::check_same_data;
use larder_tests::load::requests;
use larder_tests::writes::WriteLoad;
use larder_tests::{Node, wait_until};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::thread;

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn redis_8_and_larder_replicate_to_each_other() {
    for [first, second] in [[ServerKind::Redis8, ServerKind::Larder], [ServerKind::Larder, ServerKind::Redis8]] {
        let mut primary = first.start(&[]);
        let writes = WriteLoad { seed: seed(), keys: 2000, writers: 1, commands: 5000 };
        writes.fill(&primary);
        put_hashes(&mut primary);
        let mut replica = second.start(&[]);
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        check_same_data(&[&primary, &replica]);
        check_hashes(&mut primary, &mut replica, &["some", "all", "none", "large"]);
        writes.run(&primary);
        settle(&mut [&mut primary, &mut replica]);
        assert!(check_same_data(&[&primary, &replica]) > 1000);
    }
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn messages_that_producers_repeat_are_added_once() {
    let mut pair = ReplicationPair::start([ServerKind::Redis8, ServerKind::Larder], &[]);
    for (line, len) in [
        ("XADD stream IDMP producer one * f v", 1),
        ("XADD stream IDMP producer one * f v", 1),
        ("XADD stream IDMPAUTO producer * f w", 2),
        ("XADD stream IDMPAUTO producer MAXLEN ~ 1000 * f w", 2),
        ("XADD stream MAXLEN 2 * f x", 2),
    ] {
        pair.primary.call(line);
        pair.primary.check("XLEN stream", &len.to_string());
    }
    assert_eq!(pair.settle_and_compare(), 1);
}

#[test]
#[cfg_attr(missing = "redis-8", ignore = "needs redis-8")]
fn producers_and_released_entries_replicate_to_and_from_redis_8() {
    // The first entry is later than the clock. So the others get predictable IDs, and their messages do not expire.
    let write = |primary: &mut Node, key: &str| {
        primary.check(&format!("XADD {key} 9000000000000-0 f v"), "9000000000000-0");
        primary.check(&format!("XCFGSET {key} IDMP-MAXSIZE 5"), "OK");
        primary.check(&format!("XADD {key} IDMP producer one * f v"), "9000000000000-1");
        primary.check(&format!("XADD {key} IDMPAUTO producer * f w"), "9000000000000-2");
        primary.check(&format!("XGROUP CREATE {key} group 0"), "OK");
        primary.check(&format!("XNACK {key} group FAIL IDS 1 9000000000000-1 RETRYCOUNT 3 FORCE"), "1");
    };
    for [first, second] in [[ServerKind::Redis8, ServerKind::Larder], [ServerKind::Larder, ServerKind::Redis8]] {
        let mut primary = first.start(&[]);
        write(&mut primary, "synced");
        let mut replica = second.start(&[]);
        follow(&mut replica, primary.address());
        settle(&mut [&mut primary, &mut replica]);
        write(&mut primary, "streamed");
        settle(&mut [&mut primary, &mut replica]);
        replica.check("REPLICAOF NO ONE", "OK");
        for key in ["synced", "streamed"] {
            replica.check(&format!("XADD {key} IDMP producer one * f v"), "9000000000000-1");
            replica.check(&format!("XADD {key} IDMPAUTO producer * f w"), "9000000000000-2");
            replica.check(&format!("XPENDING {key} group - + 9"), r#"[["9000000000000-1", "", -1, 3]]"#);
        }
    }
}

/// A snapshot with `k` set to `v`, in a format version that does not exist.
const SNAPSHOT: &[u8] = b"REDIS0079\x00\x01k\x01v\xff\0\0\0\0\0\0\0\0";

/// A primary that answers as Valkey does. It sends this snapshot to its replicas, and then some commands.
fn primary(commands: &'static [&'static str]) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let address = listener.local_addr().expect("a listening socket has an address");
    // It ends with the test's process.
    thread::spawn(move || {
        listener.incoming().flatten().for_each(|replica| drop(thread::spawn(|| serve(replica, commands))))
    });
    address
}

/// Answers each command of a handshake, until the replica leaves.
fn serve(mut replica: TcpStream, commands: &[&str]) {
    let mut request = [0; 4096];
    while let Ok(read @ 1..) = replica.read(&mut request) {
        let request = &request[..read];
        let is_psync = request.windows(5).any(|word| word == b"PSYNC");
        let answer = match is_psync {
            true => {
                let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len());
                [head.as_bytes(), SNAPSHOT, &requests(commands.len(), |at| commands[at].split(' ').collect())].concat()
            }
            false if request.windows(3).any(|word| word == b"ACK") => continue,
            false if request.windows(7).any(|word| word == b"node-id") => {
                b"-ERR Unrecognized REPLCONF option\r\n".to_vec()
            }
            false => b"+OK\r\n".to_vec(),
        };
        if replica.write_all(&answer).is_err() {
            return;
        }
    }
}

#[test]
fn a_snapshot_in_an_unknown_format_is_named_and_loaded_unless_the_check_is_strict() {
    let Some(mut replica) = Node::larder() else { return };
    replica.check("CONFIG SET rdb-version-check strict", "OK");
    follow(&mut replica, primary(&[]));
    wait_until("the format is named", || replica.log().contains("format version 79 of Redis is unknown"));
    let log = replica.log();
    assert!(log.contains("then less and less often") && !log.contains("damaged"), "{log}");
    replica.check("CONFIG SET rdb-version-check relaxed", "OK");
    wait_until("the replica is linked", || replica.info("master_link_status").as_deref() == Some("up"));
    replica.check("GET k", "v");
    wait_until("the log warns", || replica.log().contains("format version 79 of the data is newer"));
}

#[test]
fn the_json_dialect_of_valkey_reaches_further_replicas_and_files_and_ends_with_a_promotion() {
    let Some(mut second) = Node::larder() else { return };
    let mut replica = Node::start_with(&[("--appendonly", "yes"), ("--appendfsync", "always")]);
    let writes = &["JSON.SET d $ [0]", "EXPIRE d 1000", "JSON.SET d $ [1,2]", "JSON.ARRTRIM d $ 0 -1", "JSON.TOGGLE d"];
    follow(&mut replica, primary(writes));
    wait_until("the last write has failed", || replica.info_number("unexpected_error_replies") == 1);
    replica.check("JSON.GET d", r#""[]""#);
    replica.check("TTL d", "-1");
    assert!(replica.info_number("total_net_repl_input_bytes") > 100);
    let mut client = replica.connect();
    client.check("REPLCONF capa larder", "OK");
    client.check("REPLCONF version 9.2.0", "VALKEY");
    follow(&mut second, replica.address());
    wait_until("the second replica is linked", || second.info("master_link_status").as_deref() == Some("up"));
    wait_until("the files are complete", || {
        replica.info_number("aof_rewrites") > 0 && replica.info_number("aof_rewrite_in_progress") == 0
    });
    let rewrites = replica.info_number("aof_rewrites");
    replica.check_all(&["REPLICAOF NO ONE", "JSON.SET d $ [1,2]"], "OK");
    replica.check("JSON.ARRTRIM d . 0 -1", "2");
    settle(&mut [&mut replica, &mut second]);
    second.check("JSON.ARRLEN d", "2");
    wait_until("the files start anew", || replica.info_number("aof_rewrites") > rewrites);
    assert!(
        replica.info_number("total_net_repl_output_bytes") > 100 && replica.info_number("mem_replication_backlog") > 0
    );
}
