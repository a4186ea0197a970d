//! Replication links that are cut, refused or stalled.

use larder_testing::{Random, seed, setting};
use larder_tests::chain::{ReplicationPair, Resyncs, follow, for_pairs};
use larder_tests::runs;
use larder_tests::wait_until;
use larder_tests::writes::WriteLoad;

/// The number of cuts in a long run.
const CUTS: u64 = 20;

/// A short write load.
fn some_writes(seed: u64, commands: usize) -> WriteLoad {
    WriteLoad { seed, keys: 2_000, writers: 2, commands }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn repeated_cuts_need_only_partial_resyncs() {
    let cuts = setting("LARDER_TEST_CUTS").unwrap_or_else(|| runs(CUTS));
    for_pairs(|kinds| {
        // The backlog holds all writes made during a cut.
        let mut pair = ReplicationPair::start(kinds, &[("--repl-backlog-size", "64mb")]);
        let seed = seed();
        let mut random = Random::new(seed);
        some_writes(seed, 0).fill(&pair.primary);
        pair.settle();
        let before = Resyncs::of(&mut pair.primary);
        for number in 0..cuts {
            let connections = pair.link.connections();
            // A cut may hit a command, a handshake or an idle link.
            pair.link.cut_after(random.below(40_000) as u64);
            let tally = some_writes(seed + number, 600).run(&pair.primary);
            assert!(!tally.is_broken, "the primary has closed a connection");
            if pair.link.is_waiting() {
                pair.link.heal();
                pair.link.cut();
            }
            if random.percent(70) {
                wait_until("the replica reconnects", || pair.link.connections() > connections);
            }
        }
        let held = pair.settle_and_compare();
        let after = Resyncs::of(&mut pair.primary);
        eprintln!("{held} keys match after {cuts} cuts; before: {before:?}, after: {after:?}");
        assert_eq!(after.full, before.full, "the backlog covered all missed writes");
        // A cut during the handshake causes no extra partial resync.
        assert!(after.partial - before.partial >= cuts as i64 / 4, "{after:?} after {cuts} cuts");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_backlog_overrun_causes_a_full_resync() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[("--repl-backlog-size", "16kb")]);
        let seed = seed();
        some_writes(seed, 0).fill(&pair.primary);
        pair.settle();
        let before = Resyncs::of(&mut pair.primary);
        pair.link.refuse();
        wait_until("the replica's link is down", || pair.replica.info("master_link_status").as_deref() == Some("down"));
        let offset = pair.primary.info_number("master_repl_offset");
        let mut round = 0;
        while pair.primary.info_number("master_repl_offset") - offset < 200_000 {
            round += 1;
            some_writes(seed + round, 2_000).run(&pair.primary);
            assert!(round < 100, "too little is written");
        }
        pair.link.heal();
        pair.settle_and_compare();
        let after = Resyncs::of(&mut pair.primary);
        assert_eq!(after, Resyncs { full: before.full + 1, partial: before.partial, refused: before.refused + 1 });
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn an_interrupted_full_resync_restarts() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        let seed = seed();
        let mut random = Random::new(seed);
        pair.replica.check("REPLICAOF NO ONE", "OK");
        let writes = WriteLoad { keys: 10_000, ..some_writes(seed, 3_000) };
        writes.fill(&pair.primary);
        // The primary lacks this key, so the resync must remove it.
        pair.replica.check("SET own value", "OK");
        for number in 0..runs(6) {
            let connections = pair.link.connections();
            pair.link.cut_after(random.below(300_000) as u64);
            follow(&mut pair.replica, pair.link.address());
            WriteLoad { seed: seed + number, ..writes }.run(&pair.primary);
            wait_until("the replica has tried again", || {
                pair.link.connections() > connections + 1 || !pair.link.is_waiting() || is_linked(&mut pair)
            });
            pair.link.heal();
            // A replica refuses this while it loads a snapshot.
            wait_until("the replica is promoted", || pair.replica.text("REPLICAOF NO ONE") == "OK");
            pair.replica.check("SET own value", "OK");
        }
        follow(&mut pair.replica, pair.link.address());
        let held = pair.settle_and_compare();
        assert!(held > 5_000, "{held} keys are left to compare");
        pair.replica.check("EXISTS own", "0");
    });
}

fn is_linked(pair: &mut ReplicationPair) -> bool {
    pair.replica.info("master_link_status").as_deref() == Some("up")
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_stalled_link_times_out_and_reconnects() {
    for_pairs(|kinds| {
        let flags = [("--repl-timeout", "2"), ("--repl-ping-replica-period", "1"), ("--repl-backlog-size", "64mb")];
        let mut pair = ReplicationPair::start(kinds, &flags);
        let seed = seed();
        some_writes(seed, 2_000).run(&pair.primary);
        pair.settle();
        let before = Resyncs::of(&mut pair.primary);
        pair.link.stall();
        some_writes(seed + 1, 2_000).run(&pair.primary);
        wait_until("the replica's link is down", || !is_linked(&mut pair));
        wait_until("the primary drops its replica", || pair.primary.info_number("connected_slaves") == 0);
        some_writes(seed + 2, 2_000).run(&pair.primary);
        pair.link.heal();
        pair.settle_and_compare();
        let after = Resyncs::of(&mut pair.primary);
        assert_eq!(after.full, before.full, "{after:?}");
        assert!(after.partial > before.partial, "{after:?}");
    });
}
