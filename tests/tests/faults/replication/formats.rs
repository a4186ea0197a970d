//! Snapshots of primaries whose format is newer than that of Redis 7, and of one that is unknown.

use super::valkey::{check_hashes, put_hashes};
use larder_testing::seed;
use larder_tests::chain::{ReplicationPair, ServerKind, follow, settle};
use larder_tests::digest::check_same_data;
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

/// A primary that sends this snapshot to its replicas, and then nothing.
fn primary() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a loopback port is free");
    let address = listener.local_addr().expect("a listening socket has an address");
    // It ends with the test's process.
    thread::spawn(move || listener.incoming().flatten().for_each(|replica| drop(thread::spawn(|| serve(replica)))));
    address
}

/// Answers each command of a handshake, until the replica leaves.
fn serve(mut replica: TcpStream) {
    let mut request = [0; 4096];
    while let Ok(read @ 1..) = replica.read(&mut request) {
        let request = &request[..read];
        let is_psync = request.windows(5).any(|word| word == b"PSYNC");
        let answer = match is_psync {
            true => {
                [format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len()).as_bytes(), SNAPSHOT].concat()
            }
            false if request.windows(3).any(|word| word == b"ACK") => continue,
            false => b"+OK\r\n".to_vec(),
        };
        if replica.write_all(&answer).is_err() {
            return;
        }
    }
}

#[test]
fn a_snapshot_in_an_unknown_format_is_named_and_loaded_on_request() {
    let Some(mut replica) = Node::larder() else { return };
    follow(&mut replica, primary());
    wait_until("the format is named", || replica.log().contains("format version 79 of Redis is unknown"));
    let log = replica.log();
    assert!(log.contains("then less and less often") && !log.contains("damaged"), "{log}");
    replica.check("CONFIG SET rdb-version-check relaxed", "OK");
    wait_until("the replica is linked", || replica.info("master_link_status").as_deref() == Some("up"));
    replica.check("GET k", "v");
    wait_until("the log warns", || replica.log().contains("format version 79 of the data is newer"));
}
