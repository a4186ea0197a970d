//! An old primary that becomes a replica discards and reports the writes it accepted after the failover.

use larder_tests::chain::{ServerKind, follow, settle};
use larder_tests::{Node, wait_until};
use std::fs;

/// Rare pings keep the replication offsets stable during a test.
const FLAGS: [(&str, &str); 2] = [("--repl-ping-replica-period", "3600"), ("--repl-backlog-size", "1mb")];

/// A primary and its promoted replica, with the same data.
fn diverged_primaries() -> Option<[Node; 2]> {
    Node::larder()?;
    let [mut old, mut new] = [ServerKind::Larder.start(&FLAGS), ServerKind::Larder.start(&FLAGS)];
    follow(&mut new, old.address());
    settle(&mut [&mut old, &mut new]);
    old.check("SET both here", "OK");
    settle(&mut [&mut old, &mut new]);
    new.check("REPLICAOF NO ONE", "OK");
    wait_until("the old one is alone", || old.info("connected_slaves").as_deref() == Some("0"));
    Some([old, new])
}

fn lost_writes(node: &mut Node, name: &str) -> Option<String> {
    node.info(&format!("larder_lost_writes_{name}"))
}

/// Commands as a client sends them.
fn encoded(lines: &[&str]) -> String {
    let command = |line: &&str| {
        let words: Vec<&str> = line.split(' ').collect();
        let encoded_words: String = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len())).collect();
        format!("*{}\r\n{encoded_words}", words.len())
    };
    lines.iter().map(command).collect()
}

#[test]
fn diverged_writes_are_reported_and_saved_to_a_file() {
    // The node either keeps its data until the resync ends, or drops it first.
    for serves_stale in ["yes", "no"] {
        let Some([mut old, mut new]) = diverged_primaries() else { return };
        old.check(&format!("CONFIG SET replica-serve-stale-data {serves_stale}"), "OK");
        let from = new.info_number("second_repl_offset") - 1;
        assert!(from > 0);
        assert_eq!(old.info_number("master_repl_offset"), from, "nothing is lost yet");
        for line in ["SET a one", "SET a two", "PUBLISH channel message", "DEL both nosuch", "GET a", "DEL nosuch"] {
            old.call(line);
        }
        for line in ["MULTI", "LPUSH b x", "SELECT 3", "SET c 3", "EXEC", "SELECT 0"] {
            old.call(line);
        }
        let to = old.info_number("master_repl_offset");
        new.check("SET own 1", "OK");
        assert_eq!(lost_writes(&mut old, "total").as_deref(), Some("0"));
        follow(&mut old, new.address());
        settle(&mut [&mut new, &mut old]);
        old.check("EXISTS a b", "0");
        old.check("GET both", "here");

        assert_eq!(lost_writes(&mut old, "total").as_deref(), Some("5"));
        assert_eq!(lost_writes(&mut old, "last_count").as_deref(), Some("5"));
        assert_eq!(lost_writes(&mut old, "last_is_all").as_deref(), Some("1"));
        assert_eq!(lost_writes(&mut old, "last_from"), Some(from.to_string()));
        assert_eq!(lost_writes(&mut old, "last_to"), Some(to.to_string()));
        assert_eq!(lost_writes(&mut old, "last_slots").as_deref(), Some("3300 7365 10963 14872 15495"));
        let file = lost_writes(&mut old, "last_file").expect("INFO names the file");
        let folder = fs::canonicalize(old.folder()).expect("the node's folder is there");
        assert!(fs::canonicalize(&file).expect("the file is there").starts_with(folder), "{file}");
        let lost = fs::read_to_string(&file).expect("the file can be read");
        let written =
            ["SET a one", "SET a two", "DEL both nosuch", "MULTI", "LPUSH b x", "SELECT 3", "SET c 3", "EXEC"];
        assert_eq!(lost, encoded(&written));
        wait_until("the loss is logged", || old.log().contains("are lost"));
        let log = old.log();
        let lines: Vec<&str> = log.lines().filter(|line| line.contains("are lost")).collect();
        assert!(lines.len() == 1 && lines[0].contains("WARN"), "{log}");
        assert!(lines[0].contains(" 5 writes ") && lines[0].contains(&file), "{}", lines[0]);
        assert_eq!(lost_writes(&mut new, "total").as_deref(), Some("0"));

        // Replaying the file on the new primary restores the writes.
        new.connect().send_raw(&lost);
        wait_until("they are written again", || new.int("EXISTS a b") == 2);
        new.check("GET both", "nil");
        settle(&mut [&mut new, &mut old]);
        old.check("GET a", "two");
        assert_eq!(lost_writes(&mut old, "total").as_deref(), Some("5"), "the loss is counted once");
    }
}

#[test]
fn nothing_is_reported_without_diverged_writes() {
    let Some([mut old, mut new]) = diverged_primaries() else { return };
    follow(&mut old, new.address());
    settle(&mut [&mut new, &mut old]);
    new.check("SET own 1", "OK");
    settle(&mut [&mut new, &mut old]);
    assert_eq!(lost_writes(&mut old, "total").as_deref(), Some("0"));
    assert_eq!(lost_writes(&mut old, "last_count"), None);
}

#[test]
fn a_loss_beyond_the_backlog_is_reported_as_a_lower_bound() {
    const WRITES: usize = 40;
    let Some([mut old, mut new]) = diverged_primaries() else { return };
    let value = "x".repeat(100_000);
    (0..WRITES).for_each(|number| old.check(&format!("SET {{a}}{number} {value}"), "OK"));
    follow(&mut old, new.address());
    settle(&mut [&mut new, &mut old]);
    let count: usize = lost_writes(&mut old, "last_count").and_then(|count| count.parse().ok()).expect("a number");
    // The writes of the last megabyte, rounded up to a backlog block.
    assert!((10..=12).contains(&count), "{count}");
    assert_eq!(lost_writes(&mut old, "last_is_all").as_deref(), Some("0"));
    assert_eq!(lost_writes(&mut old, "last_slots").as_deref(), Some("15495"));
    let lost =
        fs::read_to_string(lost_writes(&mut old, "last_file").expect("INFO names the file")).expect("it is there");
    let last: Vec<String> = (WRITES - count..WRITES).map(|number| format!("SET {{a}}{number} {value}")).collect();
    let last: Vec<&str> = last.iter().map(String::as_str).collect();
    assert!(lost == encoded(&last), "the file holds the last ones");
    wait_until("the loss is logged", || old.log().contains(&format!("at least {count} writes ")));
}
