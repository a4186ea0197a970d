//! Snapshots taken while a node continues to run, loaded into other nodes.

use super::*;
use crate::snapshot::{SnapshotContent, file_metadata, start_snapshot};
use crate::{loading, slot_keys, snapshot};
use larder_engine::life::{SavePolicy, StopRequest};
use larder_engine::saving::SnapshotSaver;
use larder_persist::rdb::RdbLimits;
use larder_persist::rdb::file::{FileReader, RdbEvent};
use larder_persist::rdb::file_write::{self, FileChecksum};
use larder_pipeline::testing::{TestClient, TestClock};
use larder_store::{Eviction, StoreOptions};
use larder_testing::Random;
use std::collections::BTreeMap;
use std::fs;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// All data of a node: `DUMP` and `PEXPIRETIME` of each key in each database.
type State = BTreeMap<(usize, String), (Vec<u8>, Vec<u8>)>;

fn state(client: &mut TestClient) -> State {
    let mut all = State::new();
    for db in 0..3 {
        client.run(&format!("SELECT {db}"));
        for key in words(&client.run("KEYS *")) {
            let dump = client.call(&[b"DUMP", key.as_bytes()]);
            let time = client.call(&[b"PEXPIRETIME", key.as_bytes()]);
            all.insert((db, key), (dump, time));
        }
    }
    client.run("SELECT 0");
    all
}

/// The strings of an array reply.
fn words(reply: &str) -> Vec<String> {
    reply.split("\r\n").skip(1).filter(|line| !line.starts_with('$') && !line.is_empty()).map(str::to_owned).collect()
}

/// Keys in several stripes, many of them in one.
fn key(random: &mut Random) -> String {
    match random.below(60) {
        number @ 0..30 => format!("{{tag}}{number}"),
        number => format!("k{number}"),
    }
}

/// Saves the search for quotes, which would take most of the time with long values.
fn run_unquoted(client: &mut TestClient, line: &str) {
    client.call(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
}

fn change(client: &mut TestClient, random: &mut Random) {
    let (key, other) = (key(random), key(random));
    let number = random.below(1000);
    let line = match random.below(50) {
        0..4 => format!("SET {key} value:{number}"),
        4 | 5 => format!("SET {key} {number} PXAT 9{number:012}"),
        6 => format!("SET {key} {}", "m".repeat(3_000 + number)),
        7 => format!("SET {key} {}", "l".repeat(90_000 + number)),
        8 => format!("SET {key} {}", "h".repeat(300_000 + number)),
        9 | 10 => format!("APPEND {key} {number}"),
        11 => format!("SETRANGE {key} {} x", number * 300),
        12..15 => format!("INCR {key}"),
        15..18 => format!("DEL {key}"),
        18 => format!("UNLINK {key} {other}"),
        19 | 20 => format!("PEXPIREAT {key} 9{number:012}"),
        21 => format!("PERSIST {key}"),
        22 => format!("RENAME {key} {other}"),
        23 => format!("COPY {key} {other} REPLACE"),
        24 => format!("MOVE {key} 1"),
        25..27 => format!("RPUSH {key} a{number} b c"),
        27 => format!("LPOP {key} 2"),
        28..31 => format!("HSET {key} f{number} v"),
        31 => format!("HSET {key} f {}", "w".repeat(70_000)),
        32 => format!("HPEXPIREAT {key} 9{number:012} FIELDS 1 f{number}"),
        33 => format!("HDEL {key} f{number}"),
        34..36 => format!("SADD {key} {number} m{number}"),
        36 => format!("SPOP {key}"),
        37..39 => format!("ZADD {key} {number} m{number}"),
        39 => format!("ZREMRANGEBYRANK {key} 0 0"),
        40..42 => format!("XADD {key} * f {number}"),
        42 => format!("XGROUP CREATE {key} g{number} 0"),
        43 => format!("GETEX {key} PERSIST"),
        48 | 49 => format!("BF.INSERT {key} CAPACITY 20 ITEMS i{number} j{number}"),
        44 => format!("SORT {key} BY nosort STORE {other}"),
        45 if number < 100 => "SELECT 1".to_owned(),
        46 if number < 300 => "SWAPDB 0 1".to_owned(),
        47 if number < 60 => "FLUSHALL".to_owned(),
        47 if number < 120 => "FLUSHDB".to_owned(),
        _ => "SELECT 0".to_owned(),
    };
    run_unquoted(client, &line);
}

fn filled(random: &mut Random) -> TestClient {
    let mut client = TestClient::new();
    for _ in 0..600 {
        change(&mut client, random);
    }
    client
}

/// Loads bytes into a new node, and returns its data.
fn loaded(bytes: &[u8]) -> State {
    state(&mut node_from(bytes))
}

fn node_from(bytes: &[u8]) -> TestClient {
    node_with(StoreOptions::default(), bytes)
}

fn node_with(options: StoreOptions, bytes: &[u8]) -> TestClient {
    static NUMBER: AtomicUsize = AtomicUsize::new(0);
    let number = NUMBER.fetch_add(1, Relaxed);
    let path = std::env::temp_dir().join(format!("larder-saving-{}-{number}.rdb", std::process::id()));
    fs::write(&path, bytes).unwrap();
    let client = TestClient::with(options);
    let (result, _) = loading::load(&client.node, &path, false, &mut |_, _| ());
    fs::remove_file(&path).unwrap();
    result.unwrap();
    client
}

/// Writes a snapshot, and calls `between` between its steps.
fn written(node: &Engine, between: impl FnMut()) -> Vec<u8> {
    let mut out = Vec::new();
    file_write::push_header(&mut out, RdbVersion::default(), &file_metadata(node, RdbVersion::default()));
    let started = start_snapshot(node, RdbVersion::default(), true, &mut out).expect("there is no other");
    finish_snapshot(node, started, out, between)
}

fn finish_snapshot(
    node: &Engine,
    started: StartedSnapshot<'_>,
    mut out: Vec<u8>,
    mut between: impl FnMut(),
) -> Vec<u8> {
    let StartedSnapshot { mut snapshot, form, .. } = started;
    // Some of the keys come first, as for a replica.
    snapshot.capture_first(node.store.hottest(30, u64::MAX, form.moment));
    while let Some(step) = snapshot.next_step() {
        file_write::push_captured(&mut out, &step.captured, &form);
        step.large.into_iter().for_each(|record| record.view(|item| file_write::push_item(&mut out, &item, &form)));
        between();
    }
    let mut sum = FileChecksum::default();
    sum.add(&out);
    out.extend_from_slice(&sum.end(true));
    out
}

/// Writes a snapshot during changes: `early` ones before the walk has reached any key, and more between its steps or in
/// parallel.
fn write_during_changes(
    client: &mut TestClient,
    early: usize,
    is_between: bool,
    mut change: impl FnMut(&mut TestClient),
) -> Vec<u8> {
    let node = client.node.clone();
    let mut out = Vec::new();
    file_write::push_header(&mut out, RdbVersion::default(), &file_metadata(&node, RdbVersion::default()));
    let started = start_snapshot(&node, RdbVersion::default(), true, &mut out).expect("there is no other");
    (0..early).for_each(|_| change(client));
    if is_between {
        return finish_snapshot(&node, started, out, || change(client));
    }
    std::thread::scope(|scope| {
        let writing = scope.spawn(|| finish_snapshot(&node, started, out, || ()));
        while !writing.is_finished() {
            change(client);
        }
        writing.join().unwrap()
    })
}

#[track_caller]
fn assert_same(seen: &State, expected: &State, context: &str) {
    let keys: Vec<_> = seen.keys().chain(expected.keys()).filter(|key| seen.get(key) != expected.get(key)).collect();
    let shown = |state: &State| {
        let found = keys.first().and_then(|key| state.get(key));
        found.map(|(dump, time)| format!("{} {}", dump[..dump.len().min(99)].escape_ascii(), time.escape_ascii()))
    };
    let (seen, expected) = (shown(seen), shown(expected));
    assert!(keys.is_empty(), "{context}: {keys:?} are not as when the snapshot began:\n{seen:?}\n{expected:?}");
}

#[test]
fn a_snapshot_shows_one_point_in_time() {
    for seed in 0..8 {
        let mut random = Random::new(seed);
        let mut client = filled(&mut random);
        let expected = state(&mut client);
        let node = client.node.clone();
        let bytes = written(&node, || (0..random.below(2)).for_each(|_| change(&mut client, &mut random)));
        assert_same(&loaded(&bytes), &expected, &format!("seed {seed}"));
    }
}

#[test]
fn an_abandoned_snapshot_does_not_affect_the_next() {
    for seed in 100..103 {
        let mut random = Random::new(seed);
        let mut client = filled(&mut random);
        let node = client.node.clone();
        let mut snapshot =
            start_snapshot(&node, RdbVersion::default(), true, &mut Vec::new()).expect("there is no other").snapshot;
        (0..5).for_each(|_| drop(snapshot.next_step()));
        assert!(start_snapshot(&node, RdbVersion::default(), true, &mut Vec::new()).is_none(), "one at a time");
        (0..50).for_each(|_| change(&mut client, &mut random));
        drop(snapshot);
        let expected = state(&mut client);
        assert_same(&loaded(&written(&node, || ())), &expected, &format!("seed {seed}"));
    }
}

#[test]
fn values_are_read_outside_of_the_lock_while_others_change_them() {
    for seed in 200..202 {
        let mut random = Random::new(seed);
        let mut client = filled(&mut random);
        for number in 0..10 {
            client.run(&format!("SET big{number} {}", "b".repeat(400_000)));
            client.run(&format!("HSET large{number} f {} g 1", "b".repeat(400_000)));
        }
        let expected = state(&mut client);
        let node = client.node.clone();
        let mut other = client.connect();
        let mut out = Vec::new();
        file_write::push_header(&mut out, RdbVersion::default(), &file_metadata(&node, RdbVersion::default()));
        let started = start_snapshot(&node, RdbVersion::default(), true, &mut out).expect("there is no other");
        let bytes = std::thread::scope(|scope| {
            let writing = scope.spawn(|| finish_snapshot(&node, started, out, || ()));
            while !writing.is_finished() {
                let number = random.below(10);
                let line = match random.below(8) {
                    0 => format!("APPEND big{number} x"),
                    1 => format!("DEL big{number}"),
                    2 => format!("HSET large{number} g 2"),
                    3 => format!("SET large{number} 1"),
                    4 => format!("RENAME big{number} gone"),
                    _ => format!("GET big{number}"),
                };
                other.run(&line);
                change(&mut client, &mut random);
            }
            writing.join().unwrap()
        });
        assert_same(&loaded(&bytes), &expected, &format!("seed {seed}"));
    }
}

/// Changes a long string in place, or deletes it.
fn change_long(client: &mut TestClient, random: &mut Random) {
    let key = format!("long{}", random.below(12));
    let at = random.below(500_000);
    let line = match random.below(16) {
        0..3 => format!("SETRANGE {key} {at} {}", "patch".repeat(random.below(20_000))),
        3..6 => format!("SETBIT {key} {} {}", at * 8, at % 2),
        6 => format!("BITFIELD {key} SET u8 {} 7 INCRBY i64 {} 3 GET u8 0", at * 8, random.below(500_000)),
        7..9 => format!("APPEND {key} {}", "tail".repeat(random.below(30_000))),
        9 => format!("PEXPIREAT {key} 9{at:012}"),
        10 => format!("PERSIST {key}"),
        11 => format!("PEXPIRE {key} 1"),
        12 => format!("RENAME {key} long{}", random.below(14)),
        13 => format!("SET {key} {}", "new".repeat(random.below(60_000))),
        14 if at < 100_000 => format!("DEL {key}"),
        _ => format!("GET {key}"),
    };
    run_unquoted(client, &line);
}

#[test]
fn snapshots_are_consistent_for_long_strings() {
    for seed in 500..512 {
        let (mut random, mut client) = (Random::new(seed), TestClient::new());
        for number in 0..12 {
            let text: String =
                (0..random.below(40_000)).map(|_| format!("{:09} ", random.below(999_999_999))).collect();
            client.run(&format!("SET long{number} '{text}'{}", ["", " PX 99999999"][random.below(2)]));
        }
        let expected = state(&mut client);
        let early = random.below(120);
        // Most steps of the walk find an empty stripe.
        let bytes = write_during_changes(&mut client, early, seed % 3 == 0, |client| {
            if random.once_in(4) {
                change_long(client, &mut random);
            }
        });
        assert_same(&loaded(&bytes), &expected, &format!("seed {seed}"));
    }
}

#[test]
fn a_long_string_is_read_in_blocks_before_it_is_renamed() {
    let (mut random, mut client) = (Random::new(7), TestClient::new());
    let text: String = (0..400_000).map(|_| format!("{:09} ", random.below(999_999_999))).collect();
    client.run(&format!("SET {{long}}a '{text}'"));
    client.run(&format!("SET {{long}}m '{text}'"));
    let expected = state(&mut client);
    let (mut waits, mut turns) = (0, 0);
    let bytes = write_during_changes(&mut client, 200, true, |client| {
        turns += 1;
        match turns {
            // Other connections change it while it is read, and a transaction does so at once.
            2 => _ = client.connect().run("SETRANGE {long}a 3900000 patch"),
            3 => _ = client.connect().run("APPEND {long}a tail"),
            1..=150 if client.run("RENAME {long}a {long}b").is_empty() => waits += 1,
            151 => ["MULTI", "RENAME {long}m {long}n", "EXEC"].iter().for_each(|line| _ = client.run(line)),
            _ => {}
        }
    });
    assert!(waits > 1, "it took {waits} turns");
    assert_same(&loaded(&bytes), &expected, "renamed");
    client.check("EXISTS {long}a {long}b {long}m {long}n", ":2");
    client.check("STRLEN {long}b", ":4000004");
}

/// Creates collections that are too large to be captured under the lock: `large:hash` and so on, one of each type.
fn fill_large(client: &mut TestClient, elements: usize) {
    for from in (0..elements).step_by(100) {
        let words = |word: &dyn Fn(usize) -> String| (from..from + 100).map(word).collect::<String>();
        client.run(&format!("HSET large:hash{}", words(&|number| format!(" f{number} v{number}"))));
        client.run(&format!("SADD large:set{}", words(&|number| format!(" member{number}"))));
        client.run(&format!("RPUSH large:list{}", words(&|number| format!(" element{number}"))));
        client.run(&format!("ZADD large:zset{}", words(&|number| format!(" {} member{number}", number * 7919 % 1000))));
        (from..from + 100)
            .for_each(|number| _ = client.run(&format!("XADD large:stream {}-1 f v{number}", number + 1)));
    }
    client.run("HPEXPIREAT large:hash 99999999999999 FIELDS 2 f1 f2");
    client.run("XGROUP CREATE large:stream readers 0");
    client.run("XREADGROUP GROUP readers one COUNT 300 STREAMS large:stream >");
}

/// The data from [`fill_large`]. Elements of hashes and sets are sorted, as their order may differ.
fn large_state(client: &mut TestClient) -> Vec<Vec<String>> {
    let lines = [
        "HGETALL large:hash",
        "HPEXPIRETIME large:hash FIELDS 4 f0 f1 f2 f3",
        "SMEMBERS large:set",
        "LRANGE large:list 0 -1",
        "ZRANGE large:zset 0 -1 WITHSCORES",
        "XRANGE large:stream - +",
        "XPENDING large:stream readers",
    ];
    let told = |line: &&str| {
        let mut told: Vec<String> = client.run(line).split("\r\n").map(str::to_owned).collect();
        if line.starts_with("HGETALL") || line.starts_with("SMEMBERS") {
            told.sort();
        }
        told
    };
    lines.iter().map(told).collect()
}

fn change_large(client: &mut TestClient, random: &mut Random) {
    let number = random.below(3000);
    let line = match random.below(17) {
        0 => format!("HSET large:hash f{number} changed"),
        1 => format!("HDEL large:hash f{number}"),
        2 => format!("HPEXPIREAT large:hash 9{number:013} FIELDS 1 f{number}"),
        3 => format!("SREM large:set member{number}"),
        4 => format!("SADD large:set new{number}"),
        5 => format!("LSET large:list {} changed", number / 4),
        6 => format!("LINSERT large:list BEFORE element{number} new"),
        7 => "LPOP large:list 3".to_owned(),
        8 => format!("ZADD large:zset {number} member{}", random.below(3000)),
        9 => format!("ZREM large:zset member{number}"),
        10 => format!("ZREMRANGEBYRANK large:zset {} {}", number / 2, number / 2 + 5),
        11 => format!("XADD large:stream * f {number}"),
        12 => format!("XDEL large:stream {number}-1"),
        13 => format!("XACK large:stream readers {number}-1"),
        14 => "XREADGROUP GROUP readers two COUNT 5 STREAMS large:stream >".to_owned(),
        15 => "XTRIM large:stream MAXLEN ~ 2500".to_owned(),
        _ if number < 20 => format!("DEL large:{}", ["hash", "set", "list", "zset"][number % 4]),
        _ => format!("COPY large:zset large:copy{number}"),
    };
    client.run(&line);
}

#[test]
fn snapshots_are_consistent_for_large_collections() {
    for seed in 300..304 {
        let (mut random, mut client) = (Random::new(seed), TestClient::new());
        fill_large(&mut client, 3000);
        let expected = large_state(&mut client);
        let bytes = write_during_changes(&mut client, 100, seed % 2 == 0, |client| change_large(client, &mut random));
        let seen = large_state(&mut node_from(&bytes));
        assert!(expected.iter().all(|told| told.len() > 1), "{expected:?}");
        seen.iter().zip(&expected).for_each(|(seen, expected)| assert!(seen == expected, "seed {seed}: {}", seen[0]));
    }
}

#[test]
#[ignore = "timed; tests/long runs it"]
fn a_first_change_during_a_snapshot_takes_microseconds() {
    let mut client = TestClient::new();
    fill_large(&mut client, 1_000_000);
    client.run("SETRANGE large:string 100000000 end");
    let node = client.node.clone();
    let lines = [
        "SETBIT large:string 40000000# 1",
        "SETRANGE large:string 70000000 patch#",
        "PEXPIRE large:string 9999999#",
        "HSET large:hash f500000 changed#",
        "SREM large:set member50000#",
        "LSET large:list 500000 changed#",
        "ZADD large:zset 5 member50000#",
        "XADD large:stream * f v",
    ];
    for line in lines {
        let times = [1, 2, 3].map(|round| {
            let _snapshot = start_snapshot(&node, RdbVersion::default(), true, &mut Vec::new());
            let start = Instant::now();
            client.run(&line.replace('#', &round.to_string()));
            start.elapsed()
        });
        assert!(times.iter().any(|time| time.as_micros() < 1000), "{line}: {times:?}");
    }
}

/// Prints how long others wait at most while a long string is renamed during a snapshot, and how long the rename takes.
#[test]
#[ignore = "it measures"]
fn measure_waits_while_a_long_string_is_renamed() {
    let mut client = TestClient::new();
    client.run("SETRANGE {long}a 100000000 end");
    let node = client.node.clone();
    for round in 0..4 {
        let started = (round > 0).then(|| start_snapshot(&node, RdbVersion::default(), true, &mut Vec::new()));
        let is_over = AtomicBool::new(false);
        let (longest, took) = std::thread::scope(|scope| {
            let other = scope.spawn(|| {
                let mut longest = Duration::ZERO;
                while !is_over.load(Relaxed) {
                    let start = Instant::now();
                    // Locks the stripe like a command of another worker.
                    drop(node.store.lock_one(
                        node.store.place(b"{long}a").stripe(),
                        0,
                        node.store.context(node.clock.now_ms()),
                    ));
                    longest = longest.max(start.elapsed());
                }
                longest
            });
            std::thread::sleep(Duration::from_millis(20));
            let line = if round % 2 == 0 { "RENAME {long}a {long}b" } else { "RENAME {long}b {long}a" };
            let (start, mut longest_turn) = (Instant::now(), Duration::ZERO);
            loop {
                let turn = Instant::now();
                let is_done = !client.run(line).is_empty();
                longest_turn = longest_turn.max(turn.elapsed());
                if is_done {
                    break;
                }
            }
            let took = (start.elapsed(), longest_turn);
            is_over.store(true, Relaxed);
            (other.join().expect("it does not fail"), took)
        });
        println!("snapshot: {:5} RENAME, and its longest turn {took:.1?}, others at most {longest:.1?}", round > 0);
        drop(started);
    }
}

#[test]
fn the_status_follows_the_events() {
    let clock = TestClock::stopped_at(1_000);
    let saves = SnapshotSaver::new(clock.clone());
    let told = saves.status(7);
    assert_eq!((told.running, told.failed, told.count, told.last_s, told.changes), (None, None, 0, 1, 7));
    saves.begin().unwrap();
    assert_eq!(saves.begin(), Err(SaveInProgress));
    assert!(saves.status(7).running.is_some());
    assert!(!saves.end(&Err(SaveError::Panicked)));
    assert_eq!(saves.status(7).failed, Some(SaveError::Panicked.to_string()));
    saves.begin().unwrap();
    saves.schedule();
    clock.stop_at(5_000);
    assert!(saves.end(&Ok(7)), "another was asked for");
    let told = saves.status(9);
    assert_eq!((told.failed, told.count, told.last_s, told.changes), (None, 1, 5, 2));
}

#[test]
fn writes_are_refused_while_snapshots_fail() {
    let mut client = TestClient::new();
    client.check("CONFIG SET save \"5 5\"", "+OK");
    let refused = |client: &mut TestClient| {
        client.run("SET a 1").starts_with("-MISCONF Redis is configured to save RDB snapshots")
    };
    client.node.saves.begin().unwrap();
    client.node.saves.end_in_background(&Err(SaveError::Panicked));
    assert!(refused(&mut client));
    assert!(client.run("PING").starts_with("-MISCONF "));
    client.check("GET a", "$-1");
    assert!(client.run("INFO persistence").contains("\r\nrdb_last_bgsave_status:err\r\n"));
    client.check("CONFIG SET stop-writes-on-bgsave-error no", "+OK");
    assert!(!refused(&mut client));
    client.check("CONFIG SET stop-writes-on-bgsave-error yes save \"\"", "+OK");
    assert!(!refused(&mut client));
    client.check("CONFIG SET save \"5 5\"", "+OK");
    assert!(refused(&mut client));
    client.node.saves.begin().unwrap();
    client.node.saves.end(&Ok(0));
    assert!(!refused(&mut client));
}

#[test]
fn access_frequencies_survive_a_restart() {
    let options = || StoreOptions { memory_max: 8 << 20, ..StoreOptions::default() };
    let mut client = TestClient::with(options());
    let value = "v".repeat(1000);
    let set = |client: &mut TestClient, key: String| assert_eq!(client.run(&format!("SET {key} {value}")), "+OK\r\n");
    (0..3000).for_each(|number| set(&mut client, format!("k{number}")));
    for _ in 0..5 {
        (0..3000).step_by(10).for_each(|number| assert!(client.run(&format!("GET k{number}")).starts_with("$1000")));
    }
    let mut client = node_with(options(), &written(&client.node, || ()));
    (0..8000).for_each(|number| set(&mut client, format!("new{number}")));
    let mut left = |from: usize| {
        let is_there = |number: &usize| client.run(&format!("EXISTS k{number}")) == ":1\r\n";
        (from..3000).step_by(10).filter(is_there).count()
    };
    let (often, once) = (left(0), left(1));
    assert!(often > 270 && once < 30, "of 300 each: {often} that were used often, {once} that were not");
}

#[test]
fn a_replica_receives_the_hottest_keys_first() {
    let mut client = TestClient::new();
    (0..300).for_each(|number| client.check(&format!("SET k{number} v"), "+OK"));
    client.check("SELECT 3", "+OK");
    client.check("RPUSH list a b", ":2");
    (0..3).for_each(|_| client.check("LLEN list", ":2"));
    client.check("SELECT 0", "+OK");
    for (name, uses) in [("k7", 2), ("k210", 1)] {
        (0..uses).for_each(|_| client.check(&format!("GET {name}"), "$1 v"));
    }
    let mut reader = FileReader::new(RdbLimits::default());
    let sink = &mut |bytes: &[u8]| {
        reader.feed(bytes);
        Ok(())
    };
    snapshot::send(&client.node, RdbVersion::default(), SnapshotContent::All, &mut || (), sink).unwrap();
    let mut keys = Vec::new();
    loop {
        match reader.next().unwrap() {
            RdbEvent::Entry(entry) => keys.push((entry.database, String::from_utf8(entry.key).unwrap())),
            RdbEvent::End(_) => break,
            _ => {}
        }
    }
    assert_eq!(keys[..3], [(3, "list".to_owned()), (0, "k7".to_owned()), (0, "k210".to_owned())]);
    assert_eq!(keys.len(), 301, "each occurs once");
}

#[test]
fn a_snapshot_has_the_access_statistics_that_the_policy_uses() {
    for (eviction, asked, answer) in [
        (Eviction::AllkeysLfu, "OBJECT FREQ k", ":77"),
        (Eviction::VolatileLru, "OBJECT IDLETIME k", ":500"),
        (Eviction::NoEviction, "OBJECT IDLETIME k", ":0"),
    ] {
        let options = || StoreOptions { eviction, ..StoreOptions::default() };
        let mut client = TestClient::with(options());
        client.check("SET k v", "+OK");
        let store = &client.node.store;
        let key = store.key(b"k");
        let mut keys = store.lock_one(key.place.stripe(), 0, store.context(client.node.clock.now_ms()));
        loading::restore_usage(&mut keys, key, Some(500), Some(77));
        drop(keys);
        let copied = slot_keys::copy_keys(&client.node, &[(0, &b"k"[..])]).remove(0);
        node_with(options(), &written(&client.node, || ())).check(asked, answer);
        // The migration of a slot copies it as well.
        let payload = copied.value.expect("the key exists").0.payload();
        let past = copied.usage.map_or(String::new(), |(option, value)| format!(" {option} {value}"));
        let mut other = TestClient::with(options());
        let words: Vec<&[u8]> = [&b"RESTORE"[..], b"k", b"0", &payload]
            .into_iter()
            .chain(past.split_whitespace().map(str::as_bytes))
            .collect();
        assert_eq!(other.call(&words), b"+OK\r\n");
        other.check(asked, answer);
    }
}

#[test]
fn clients_wait_while_keys_are_loaded() {
    let mut client = TestClient::new();
    client.node.loading.begin(0);
    for line in ["GET a", "SET a 1", "PING", "SAVE"] {
        client.check(line, "-LOADING Redis is loading the dataset in memory");
    }
    let info = client.run("INFO persistence");
    assert!(info.contains("\r\nloading:1\r\n") && info.contains("\r\nloading_loaded_perc:0.00\r\n"), "{info}");
    assert!(client.run("HELLO 2").starts_with("*14\r\n"));
    client.node.loading.end();
    client.check("GET a", "$-1");
}

#[test]
fn a_file_that_ends_too_early_or_has_a_key_twice_is_refused() {
    let mut client = TestClient::new();
    client.run("SET a 1");
    let bytes = written(&client.node, || ());
    let path = std::env::temp_dir().join(format!("larder-saving-{}-cut.rdb", std::process::id()));
    let refused = |bytes: &[u8]| {
        fs::write(&path, bytes).unwrap();
        let (result, loaded) = loading::load(&TestClient::new().node, &path, false, &mut |_, _| ());
        (result.unwrap_err().to_string(), loaded.keys)
    };
    let (why, keys) = refused(&bytes[..bytes.len() - 4]);
    assert!(why.contains(&format!("{}", bytes.len() - 4)) && keys == 1, "{why}");
    let entry = [0, 1, b'a', 1, b'b'];
    let twice = [&b"REDIS0011"[..], &entry, &entry, &FileChecksum::default().end(false)].concat();
    let (why, keys) = refused(&twice);
    assert_eq!((why.as_str(), keys), ("before byte 19: the key \"a\" occurs a second time", 1));
    let beyond = [&b"REDIS0011"[..], &[OPCODE_DATABASE, 16], &entry, &FileChecksum::default().end(false)].concat();
    assert_eq!(
        refused(&beyond).0,
        "it uses database 16, but there are only 16 databases. Start this node with --databases 17 or more"
    );
    fs::remove_file(&path).unwrap();
    let missing = loading::load(&TestClient::new().node, &path, false, &mut |_, _| ()).0.unwrap_err();
    assert!(matches!(missing, loading::SnapshotLoadError::Unreadable(_)), "{missing}");
}

const OPCODE_DATABASE: u8 = 0xfe;

/// A node with its own snapshot file in the system's temporary folder.
struct OnDisk {
    client: TestClient,
    path: PathBuf,
}

impl OnDisk {
    fn new(name: &str) -> OnDisk {
        let path = std::env::temp_dir().join(format!("larder-{name}-{}", std::process::id())).join("own.rdb");
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        let settings = [("dbfilename", path.to_str().unwrap())];
        OnDisk { client: TestClient::with_settings(Default::default(), &settings), path }
    }

    fn wait(&self) {
        let began = Instant::now();
        while self.client.node.saves.is_running() {
            assert!(began.elapsed() < Duration::from_secs(20), "the snapshot does not end");
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Drop for OnDisk {
    fn drop(&mut self) {
        // If the test has failed, its own message matters more.
        let _ = fs::remove_dir_all(self.path.parent().unwrap());
    }
}

#[test]
fn save_and_bgsave_write_the_data() {
    let mut node = OnDisk::new("save");
    node.client.run("MSET a 1 b 2");
    node.client.check("SAVE", "+OK");
    node.client.run("SET c 3");
    let expected = state(&mut node.client);
    node.client.check("BGSAVE", "+Background saving started");
    node.wait();
    let info = node.client.run("INFO persistence");
    for line in
        ["rdb_saves:2", "rdb_changes_since_last_save:0", "rdb_last_bgsave_status:ok", "rdb_bgsave_in_progress:0"]
    {
        assert!(info.contains(&format!("\r\n{line}\r\n")), "{line} in {info}");
    }
    assert_same(&loaded(&fs::read(&node.path).unwrap()), &expected, "after BGSAVE");
    node.client.run("MULTI");
    node.client.run("SET d 4");
    node.client.run("BGSAVE");
    node.client.check("EXEC", "*2 +OK +Background saving scheduled");
    node.wait();
    assert_eq!(loaded(&fs::read(&node.path).unwrap()).len(), 4);
    let files: Vec<_> = fs::read_dir(node.path.parent().unwrap()).unwrap().collect();
    assert_eq!(files.len(), 1, "nothing is left beside it: {files:?}");
}

#[test]
fn a_file_that_cannot_be_written_leaves_the_old_one_and_the_node() {
    let mut node = OnDisk::new("full");
    node.client.run("SET a 1");
    node.client.check("SAVE", "+OK");
    let old = fs::read(&node.path).unwrap();
    // A folder takes the place of the temporary file.
    let beside = node.path.with_file_name(format!("temp-{}.rdb", std::process::id()));
    fs::create_dir(&beside).unwrap();
    node.client.run("SET a 2");
    assert!(node.client.run("SAVE").starts_with("-ERR cannot create "));
    node.client.check("SHUTDOWN SAVE", "");
    node.client.carry_out_stop();
    node.client.check("SHUTDOWN SAVE", "-ERR Errors trying to SHUTDOWN. Check logs.");
    assert!(!node.client.node.is_stopping());
    assert!(node.client.run("INFO persistence").contains("\r\nrdb_last_bgsave_status:err\r\n"));
    assert_eq!(fs::read(&node.path).unwrap(), old);
    fs::remove_dir(&beside).unwrap();
    node.client.check("SHUTDOWN SAVE", "");
    node.client.carry_out_stop();
    assert!(node.client.node.is_stopping());
    assert_ne!(fs::read(&node.path).unwrap(), old);
}

#[test]
fn a_stop_saves_once_and_runs_no_write_after_that() {
    let mut node = OnDisk::new("once");
    let mut writer = node.client.connect();
    writer.check("SET a 1", "+OK");
    node.client.check("SHUTDOWN SAVE", "");
    node.client.carry_out_stop();
    writer.check("SET a 2", "");
    save_last(&node.client.node, true).unwrap();
    assert_eq!(node.client.node.saves.status(0).count, 1);
    assert_eq!(loaded(&fs::read(&node.path).unwrap()).len(), 1);
}

#[test]
fn a_snapshot_is_written_when_it_is_due() {
    let mut node = OnDisk::new("due");
    node.client.check("CONFIG SET save \"10 3\"", "+OK");
    node.client.run("MSET a 1 b 2");
    let later = node.client.node.clock.now_ms() + 11_000;
    save_if_due(&node.client.node, later);
    assert!(!node.client.node.saves.is_running() && !node.path.exists(), "too few changes");
    node.client.run("SET c 3");
    save_if_due(&node.client.node, node.client.node.clock.now_ms());
    assert!(!node.client.node.saves.is_running() && !node.path.exists(), "too early");
    save_if_due(&node.client.node, later);
    node.wait();
    assert_eq!(loaded(&fs::read(&node.path).unwrap()).len(), 3);
}

#[test]
fn a_snapshot_that_falls_behind_fails_and_the_next_succeeds() {
    let mut client = TestClient::new();
    // 30 MB in each round, while at most 64 MB may be pending.
    let fill = |client: &mut TestClient| {
        for number in 0..100 {
            client.run(&format!("SET big{number} {}", "b".repeat(300_000)));
        }
    };
    fill(&mut client);
    let node = client.node.clone();
    let mut snapshot =
        start_snapshot(&node, RdbVersion::default(), true, &mut Vec::new()).expect("there is no other").snapshot;
    fill(&mut client);
    assert!(!snapshot.has_overflowed());
    while snapshot.next_step().is_some() {}
    assert!(!snapshot.has_overflowed());
    drop(snapshot);
    for number in 100..300 {
        client.run(&format!("SET big{number} {}", "b".repeat(300_000)));
    }
    let mut snapshot =
        start_snapshot(&node, RdbVersion::default(), true, &mut Vec::new()).expect("it has ended").snapshot;
    for number in 0..300 {
        client.run(&format!("DEL big{number}"));
    }
    assert!(snapshot.has_overflowed());
    while snapshot.next_step().is_some() {}
    assert!(snapshot.has_overflowed(), "collecting does not mend it");
    drop(snapshot);
    client.run("SET a 1");
    assert_eq!(loaded(&written(&node, || ())).len(), 1);
}

#[test]
fn a_snapshot_that_panics_has_ended() {
    let node = OnDisk::new("broken");
    let saves = &node.client.node.saves;
    saves.begin().unwrap();
    let result = end_in_foreground(&node.client.node, run_save(&node.client.node, |_| panic!("this is the test's")));
    assert!(matches!(result, Err(SaveError::Panicked)));
    assert!(!saves.is_running() && !node.path.exists());
}

#[test]
fn a_snapshot_that_began_before_a_flush_does_not_bring_its_keys_back() {
    let mut node = OnDisk::new("flushed");
    node.client.run("SET a 1");
    let engine = node.client.node.clone();
    engine.saves.begin().unwrap();
    let result = run_save(&engine, |begin| {
        let started = begin();
        node.client.check("FLUSHALL", "+OK");
        started
    });
    end_in_foreground(&engine, result).unwrap();
    assert!(loaded(&fs::read(&node.path).unwrap()).is_empty());
}

#[test]
fn a_signal_does_not_override_shutdown_nosave() {
    let mut node = OnDisk::new("nosave");
    node.client.run("SET a 1");
    node.client.check("SHUTDOWN NOSAVE", "");
    let engine = node.client.node.clone();
    engine.life.ensure_stop(StopRequest { save: SavePolicy::Always, ..StopRequest::default() });
    node.client.carry_out_stop();
    save_last(&engine, crate::life::writes_snapshot(&engine)).unwrap();
    assert!(!node.path.exists());
}
