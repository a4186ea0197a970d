//! Large values arrive unchanged, in pieces of bounded size.

use super::{Piece, copy_keys};
use larder_pipeline::testing::TestClient;

const NOW_MS: u64 = 1_700_000_000_000;

/// Runs a line for each number, which replaces `#`.
fn repeat(client: &mut TestClient, line: &str, numbers: impl Iterator<Item = usize>) {
    for number in numbers {
        let reply = client.run(&line.replace('#', &number.to_string()));
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
}

/// Sends the key `k` to a new node, which loses it after `evicted_after` pieces. `None` if a check notices that.
fn transfer(source: &TestClient, evicted_after: usize) -> Option<TestClient> {
    let (value, _) = copy_keys(&source.node, &[(0, &b"k"[..])]).remove(0).value.expect("the key exists");
    assert!(value.is_large(), "{} bytes", value.payload().len());
    let mut target = TestClient::stopped_at(NOW_MS);
    target.check("SET k old", "+OK");
    let mut pieces = 0;
    let sent = value.send_pieces::<()>(b"k", &mut |piece| match piece {
        Piece::Write(words) => {
            assert!(words.len() <= 1100 && words.iter().map(|word| word.len()).sum::<usize>() <= 256 * 1024);
            let reply = target.call(words);
            assert!(!reply.starts_with(b"-"), "{}: {}", words[0].escape_ascii(), reply.escape_ascii());
            pieces += 1;
            if pieces == evicted_after {
                target.check("DEL k", ":1");
            }
            Ok(())
        }
        Piece::CheckLength { command, expected } => {
            if target.run(&format!("{command} k")).trim_end() == format!(":{expected}") { Ok(()) } else { Err(()) }
        }
    });
    sent.ok().map(|()| target)
}

#[track_caller]
fn check_transfer(source: &mut TestClient, reads: &[&str]) {
    let mut target = transfer(source, usize::MAX).expect("the length is right");
    for read in reads {
        let expected = source.run_bytes(read);
        assert!(!expected.starts_with(b"-") && target.run_bytes(read) == expected, "{read}");
    }
}

#[test]
fn large_values_are_rebuilt_and_an_eviction_halfway_is_noticed() {
    let cases: [(&[&str], &[&str]); 5] = [
        (&["ZADD k #.1 member:#:PAD inf top -inf bottom 1e-300 #"], &["ZRANGE k 0 -1 WITHSCORES"]),
        (&["RPUSH k # PAD"], &["LRANGE k 0 -1"]),
        (&["SADD k # #:PAD"], &["SORT k ALPHA"]),
        (&["APPEND k #PAD"], &["GET k"]),
        (
            &["HSET k # PAD kept:# #", "HPEXPIRE k 100# FIELDS 1 #"],
            &["HLEN k", "HMGET k 7 kept:7 3000", "HPEXPIRETIME k FIELDS 3 7 kept:7 3000"],
        ),
    ];
    for (writes, reads) in cases {
        let mut source = TestClient::stopped_at(NOW_MS);
        writes.iter().for_each(|write| repeat(&mut source, &write.replace("PAD", &"x".repeat(400)), 1..=3000));
        check_transfer(&mut source, reads);
        assert!(transfer(&source, 3).is_none(), "{}", writes[0]);
    }
}

#[test]
fn a_large_document_is_rebuilt() {
    let mut source = TestClient::stopped_at(NOW_MS);
    source.check("JSON.SET k $ []", "+OK");
    repeat(&mut source, &format!(r#"JSON.ARRAPPEND k $ '[#,"{}"]'"#, "x".repeat(4000)), 0..100);
    check_transfer(&mut source, &["TYPE k", "JSON.GET k"]);
}

#[test]
fn a_sparse_bloom_filter_is_large_and_keeps_its_items() {
    let mut source = TestClient::stopped_at(NOW_MS);
    source.check("BF.RESERVE k 0.01 2000000", "+OK");
    repeat(&mut source, "BF.ADD k #", 0..2);
    check_transfer(&mut source, &["DUMP k"]);
}

#[test]
fn a_stream_keeps_its_groups_and_the_pending_entries_that_were_deleted() {
    for deletes in [false, true] {
        let mut source = TestClient::stopped_at(NOW_MS);
        repeat(&mut source, &format!("XADD k #-1 number # text {}", "x".repeat(200)), 1..=8000);
        source.check("XGROUP CREATE k a 0", "+OK");
        source.check("XGROUP CREATE k b 0", "+OK");
        source.check("XGROUP CREATECONSUMER k b idle", ":1");
        repeat(&mut source, "XREADGROUP GROUP a reader:# COUNT 2500 STREAMS k >", 0..3);
        repeat(&mut source, "XREADGROUP GROUP b reader:# COUNT 8000 STREAMS k >", 0..1);
        source.check("XCLAIM k b other 0 7000-1 RETRYCOUNT 9 TIME 5 JUSTID", "*1 $6 7000-1");
        source.check("XTRIM k MAXLEN 5000", ":3000");
        if deletes {
            source.check("XDEL k 6000-1 8000-1", ":2");
        }
        let pending = ["XPENDING k a - + 9000", "XPENDING k b - + 9000"];
        check_transfer(&mut source, &["XRANGE k - +", "XINFO GROUPS k", "XINFO CONSUMERS k b", pending[0], pending[1]]);
        let counters = |client: &mut TestClient| {
            client.run("XINFO STREAM k").split_once("last-generated-id").map(|(_, rest)| rest.to_owned())
        };
        let mut target = transfer(&source, usize::MAX).expect("the length is right");
        assert_eq!(counters(&mut target).expect("it is a stream"), counters(&mut source).expect("it is a stream"));
        assert!(transfer(&source, 3).is_none());
    }
}
