//! Servers that are paused, or killed and restarted.

use larder_testing::seed;
use larder_tests::chain::{ReplicationPair, ServerKind, follow, following, for_pairs, settle};
use larder_tests::digest::check_same_data;
use larder_tests::runs;
use larder_tests::writes::WriteLoad;
use larder_tests::{FaultProxy, wait_until};

fn some_writes(seed: u64, commands: usize) -> WriteLoad {
    WriteLoad { seed, keys: 5_000, writers: 2, commands }
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_paused_replica_catches_up() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        let seed = seed();
        some_writes(seed, 0).fill(&pair.primary);
        for round in 0..runs(3) {
            pair.replica.signal("STOP");
            let tally = some_writes(seed + round, 5_000).run(&pair.primary);
            pair.replica.signal("CONT");
            assert!(!tally.is_broken, "a paused replica does not affect clients");
            pair.settle_and_compare();
        }
        assert_eq!(pair.primary.info_number("sync_full"), 1, "the link stayed up");
    });
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_replica_killed_during_a_full_resync_starts_over() {
    for_pairs(|[first, second]| {
        let mut primary = first.start(&[]);
        let seed = seed();
        let writes = some_writes(seed, 10_000);
        writes.fill(&primary);
        let link = FaultProxy::to(primary.address());
        for (round, bytes) in [2_000, 60_000, 150_000].into_iter().enumerate() {
            let mut victim = start_unsynced(second, &link);
            link.stall_after(bytes);
            WriteLoad { seed: seed + round as u64, commands: 2_000, ..writes }.run(&primary);
            wait_until("the transfer is under way", || !link.is_waiting());
            wait_until("the replica receives it", || victim.info_number("master_sync_in_progress") == 1);
            assert_eq!(victim.info("master_link_status").as_deref(), Some("down"));
            victim.signal("KILL");
            assert!(!victim.wait_for_exit().success());
            link.cut();
        }
        let mut replica = start_unsynced(second, &link);
        link.heal();
        WriteLoad { seed: seed + 9, ..writes }.run(&primary);
        settle(&mut [&mut primary, &mut replica]);
        check_same_data(&[&primary, &replica]);
    });
}

/// Starts a replica that follows from the start, and leaves its link stalled. A replica replies `LOADING` from the
/// first bytes of a snapshot to the last, so with only a part of one it would not count as started.
fn start_unsynced(kind: ServerKind, link: &FaultProxy) -> larder_tests::Node {
    link.stall();
    let connections = link.connections();
    let replica = kind.start(&[("--replicaof", &following(link.address()))]);
    wait_until("the replica has connected", || link.connections() > connections);
    replica
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_primary_that_is_killed_and_started_from_its_snapshot_is_followed_again() {
    for_pairs(|kinds| {
        // The replica also loses any writes made after the snapshot.
        for commands_lost in [0, 3_000] {
            let mut pair = ReplicationPair::start(kinds, &[]);
            let seed = seed();
            let writes = some_writes(seed, 5_000);
            writes.fill(&pair.primary);
            writes.run(&pair.primary);
            pair.primary.check("SAVE", "OK");
            WriteLoad { seed: seed + 1, commands: commands_lost, ..writes }.run(&pair.primary);
            pair.settle();
            pair.primary.signal("KILL");
            assert!(!pair.primary.wait_for_exit().success());
            wait_until("the replica's link is down", || {
                pair.replica.info("master_link_status").as_deref() == Some("down")
            });
            let folder = pair.primary.folder().to_str().expect("temporary folders have plain names");
            let mut again = kinds[0].start(&[("--dir", folder)]);
            pair.link.set_target(again.address());
            let tally = WriteLoad { seed: seed + 2, ..writes }.run(&again);
            assert!(!tally.is_broken, "the new primary has closed a connection");
            settle(&mut [&mut again, &mut pair.replica]);
            let held = check_same_data(&[&again, &pair.replica]);
            assert!(held > 2_000, "{held} keys are left to compare");
        }
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_primary_killed_under_load_leaves_a_consistent_replica() {
    for_pairs(|kinds| {
        let mut pair = ReplicationPair::start(kinds, &[]);
        let seed = seed();
        let writes = some_writes(seed, 1_000_000);
        let ((), tally) = writes.run_during(&pair.primary, || {
            let replica = &mut pair.replica;
            wait_until("much is written", || replica.info_number("slave_repl_offset") > 300_000);
            pair.primary.signal("KILL");
            wait_until("the replica's link is down", || replica.info("master_link_status").as_deref() == Some("down"));
        });
        assert!(tally.is_broken, "the primary was killed: {tally:?}");
        // No partial command or transaction is left pending.
        pair.replica.check("REPLICAOF NO ONE", "OK");
        writes.fill(&pair.replica);
        let mut next = kinds[1].start(&[]);
        follow(&mut next, pair.replica.address());
        settle(&mut [&mut pair.replica, &mut next]);
        check_same_data(&[&pair.replica, &next]);
    });
}
