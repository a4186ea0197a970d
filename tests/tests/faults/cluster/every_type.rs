//! Every data type, at its limits, arrives intact by every way that data travels.
//!
//! A single node that got the same commands is the control. All the time, a writer gives each key a TTL of a millisecond,
//! edits it, and renews the TTL. It does so in a transaction, whose clock stands still, and its edits cancel each other out.
//! So the data is the same at every moment, unless a receiver expires a key by its own clock.

use crate::cluster::exact_moves::SlotMove;
use crate::cluster::load::{StopOnDrop, pause};
use crate::cluster::under_load;
use larder_client::resp::Reply;
use larder_testing::{Random, seed};
use larder_tests::{Launch, Node, TestClient, program, render, wait_until};
use std::process::Command;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// Commands for one value, separated by `;`. `@` is its key.
struct Sample {
    create: String,
    edit: &'static str,
    read: &'static str,
}

const RENEW: &str = "PEXPIREAT @ 4000000000000";

/// Text that compresses.
fn text(random: &mut Random, len: usize) -> String {
    format!("x{:x}", random.next()).chars().cycle().take(len).collect()
}

/// Values on both sides of each size at which a type changes its encoding, or the way in which it is copied.
fn samples(random: &mut Random) -> Vec<Sample> {
    let mut all = Vec::new();
    let mut add = |create: String, edit, read| all.push(Sample { create, edit, read });
    for len in [0, 1, 44, 45, 95, 96, 1012, 2047, 2048, 65_536, 262_144, 262_145, 1 << 20] {
        add(format!("SET @ \"{}\"", text(random, len)), "STRLEN @", "GET @");
    }
    add(format!("SET @ {}", i64::MIN), "INCR @; DECR @", "GET @");
    add("SETBIT @ 4000000 1".to_owned(), "SETBIT @ 7 1; SETBIT @ 7 0", "BITCOUNT @; BITPOS @ 1");
    for (count, len) in [(1, 0), (128, 60), (129, 65), (513, 0), (2, 100_000), (3000, 30)] {
        let names: Vec<String> = (1..=count).map(|number| format!("{number}{}", text(random, len))).collect();
        let each = |words: &str| names.iter().map(|name| words.replace('#', name)).collect::<String>();
        add(format!("RPUSH @{}", each(" #")), "RPUSH @ 0; RPOP @", "LRANGE @ 0 -1");
        add(format!("SADD @{}", each(" #")), "SADD @ 0; SREM @ 0", "SMEMBERS @");
        add(
            format!("ZADD @ -inf low 5e-324 tiny{}", each(" 0.1 #")),
            "ZADD @ 1 0; ZREM @ 0",
            "ZRANGE @ 0 -1 WITHSCORES",
        );
        add(
            format!("HSET @ f 1{}; HPEXPIREAT @ 3900000000000 FIELDS 1 f", each(" # #")),
            "HPEXPIRE @ 1 FIELDS 1 f; HINCRBY @ f 0; HPEXPIREAT @ 3900000000000 FIELDS 1 f",
            "HGETALL @; HPEXPIRETIME @ FIELDS 1 f",
        );
        let last_id = format!("{0}-{0}", u64::MAX);
        let group = "XGROUP CREATE @ g 0; XREADGROUP GROUP g c COUNT 2 STREAMS @ >";
        add(
            format!("{}XADD @ {last_id} f 1; {group}", each("XADD @ 1-* f #; ")),
            "XGROUP CREATE @ other 0; XGROUP DESTROY @ other",
            "XRANGE @ - +; XPENDING @ g",
        );
        add(format!("PFADD @ 0{}", each(" #")), "PFADD @ 0", "GETRANGE @ 16 -1");
        add(format!("GEOADD @{}", each(" 180 85.05 #")), "GEOADD @ 0 0 0; ZREM @ 0", "ZRANGE @ 0 -1 WITHSCORES");
        add(format!("BF.MADD @ 0{}", each(" #")), "BF.ADD @ 0", "BF.CARD @; BF.MEXISTS @ 0 1 2 3");
        let array = format!("JSON.SET @ $ '[{}1e308,{}]'", each("\"#\","), i64::MIN);
        add(array, "JSON.ARRAPPEND @ $ 0; JSON.ARRPOP @", "JSON.GET @");
    }
    let deepest = format!("JSON.SET @ $ {}{}", "[".repeat(127), "]".repeat(127));
    add(deepest, "JSON.ARRAPPEND @ $ 0; JSON.ARRPOP @", "JSON.RESP @");
    all
}

/// Runs commands for the key of a sample in one pipeline. Returns their replies, with unordered elements sorted.
#[track_caller]
fn run(client: &mut TestClient, number: usize, commands: &str) -> Vec<Vec<String>> {
    let commands = commands.replace('@', &format!("{{b}}{number}"));
    let requests: Vec<_> = commands.split("; ").map(larder_tests::split).collect();
    let canonical = |reply: &Reply| {
        let has_error = reply.is_error() || reply.as_slice().is_some_and(|parts| parts.iter().any(Reply::is_error));
        assert!(!has_error, "{commands:.200}: {}", render(reply));
        let mut parts = match reply {
            Reply::Set(members) => members.iter().map(render).collect(),
            Reply::Map(pairs) => pairs.iter().map(|(field, value)| render(field) + &render(value)).collect(),
            reply => vec![render(reply)],
        };
        parts.sort_unstable();
        parts
    };
    client.connection().pipeline(&requests).expect("the node replies").iter().map(canonical).collect()
}

fn read_all(mut client: TestClient, samples: &[Sample]) -> Vec<Vec<Vec<String>>> {
    client.call("HELLO 3");
    let read =
        |(number, sample): (usize, &Sample)| run(&mut client, number, &format!("{}; PEXPIRETIME @", sample.read));
    samples.iter().enumerate().map(read).collect()
}

fn travel(is_compressed: bool) {
    let _permit = under_load();
    let samples = samples(&mut Random::new(seed()));
    let moving = SlotMove::prepare(1);
    let cluster = &moving.cluster;
    // A replica owns no key before or after the move.
    let entry = cluster.replicas_of(moving.source)[0];
    cluster.client(entry).check("CONFIG SET routing forward forward-timeout 60000", "OK");
    let control = Node::start();
    for mut client in [control.connect(), cluster.client(entry)] {
        for (number, sample) in samples.iter().enumerate() {
            run(&mut client, number, &format!("{}; {RENEW}", sample.create));
        }
    }
    let expected = read_all(control.connect(), &samples);
    let check = |way: &str, client: TestClient| {
        for ((sample, found), expected) in samples.iter().zip(read_all(client, &samples)).zip(&expected) {
            assert!(found == *expected, "{way}: {:.100} reads as {:.300}", sample.create, format!("{found:?}"));
        }
    };
    let compress = |node: usize| assert!(!is_compressed || cluster.client(node).int("DEBUG COMPRESS-VALUES") > 8);
    let is_over = AtomicBool::new(false);
    let writes = AtomicUsize::new(0);
    let mut writer = cluster.client(entry);
    std::thread::scope(|scope| {
        let _stop = StopOnDrop(&is_over);
        scope.spawn(|| {
            for (number, sample) in samples.iter().enumerate().cycle().take_while(|_| !is_over.load(Relaxed)) {
                run(&mut writer, number, &format!("MULTI; PEXPIRE @ 1; {}; {RENEW}; EXEC", sample.edit));
                writes.fetch_add(1, Relaxed);
                pause();
            }
        });
        compress(moving.source);
        check("forwarding", cluster.client(entry));

        moving.run_stalled(|| {
            let before = writes.load(Relaxed);
            wait_until("each key is renewed", || writes.load(Relaxed) > before + samples.len());
        });
        compress(moving.target);
        check("a slot move", cluster.client(moving.target));

        let mut replica = cluster.client(cluster.replicas_of(moving.target)[0]);
        replica.check("READONLY", "OK");
        wait_until("the replica knows the new owner", || !replica.call("EXISTS {b}").is_error());
        check("a replica", replica);

        let mut target = cluster.client(moving.target);
        target.check("BGSAVE", "Background saving started");
        wait_until("the snapshot is written", || target.text("INFO persistence").contains("rdb_bgsave_in_progress:0"));
        let place =
            Launch::new().file("dump.rdb", std::fs::read(cluster.data(moving.target).join("dump.rdb")).unwrap());
        let mut loaded = Node::start_with(&[("--dir", place.folder().to_str().expect("a plain name"))]);
        wait_until("the snapshot is loaded", || loaded.info_number("loading") == 0);
        check("a snapshot", loaded.connect());

        let restored = Node::start();
        for (command, at) in [("backup", cluster.address(entry)), ("restore", restored.address())] {
            let file = place.folder().join("backup.rdb");
            let output = Command::new(program()).args([command, "--at", &at.to_string()]).arg(file).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        check("a restore", restored.connect());
    });
}

#[test]
fn every_type_travels_intact_plain_and_compressed() {
    [false, true].into_iter().for_each(travel);
}
