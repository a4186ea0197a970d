//! Promotion of a replica: the other nodes resync partially with it.

use larder_testing::seed;
use larder_tests::chain::{Resyncs, ServerKind, follow, for_neighbours, for_pairs, settle};
use larder_tests::digest::check_same_data;
use larder_tests::writes::WriteLoad;
use larder_tests::{Node, wait_until};

/// Rare pings keep the replication offsets stable during a test.
const FLAGS: [(&str, &str); 2] = [("--repl-ping-replica-period", "3600"), ("--repl-backlog-size", "16mb")];

fn some_writes(seed: u64, commands: usize) -> WriteLoad {
    WriteLoad { seed, keys: 2_000, writers: 2, commands }
}

/// A primary and two replicas of it, with some data.
fn start(kinds: [ServerKind; 3], seed: u64) -> [Node; 3] {
    let mut nodes = kinds.map(|kind| kind.start(&FLAGS));
    let address = nodes[0].address();
    some_writes(seed, 0).fill(&nodes[0]);
    nodes[1..].iter_mut().for_each(|replica| follow(replica, address));
    settle(&mut nodes.each_mut());
    nodes
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn the_other_replica_resyncs_partially_with_the_promoted_one() {
    for_neighbours(|kinds| {
        let seed = seed();
        let mut nodes = start(kinds, seed);
        some_writes(seed, 5_000).run(&nodes[0]);
        settle(&mut nodes.each_mut());
        let [mut old, mut promoted, mut other] = nodes;
        let (id, offset) = (old.info("master_replid").expect("it has one"), old.info_number("master_repl_offset"));
        promoted.check("REPLICAOF NO ONE", "OK");
        follow(&mut other, promoted.address());
        settle(&mut [&mut promoted, &mut other]);
        assert_eq!(Resyncs::of(&mut promoted), Resyncs { full: 0, partial: 1, refused: 0 });
        assert_eq!(promoted.info("master_replid2").as_ref(), Some(&id), "it keeps the previous replication id");
        assert_eq!(promoted.info_number("second_repl_offset"), offset + 1);
        assert_ne!(promoted.info("master_replid").as_ref(), Some(&id));
        check_same_data(&[&old, &promoted, &other]);
        some_writes(seed + 1, 5_000).run(&promoted);
        settle(&mut [&mut promoted, &mut other]);
        check_same_data(&[&promoted, &other]);
        // The one that was the primary comes back as a replica, and has written nothing since.
        follow(&mut old, promoted.address());
        some_writes(seed + 2, 5_000).run(&promoted);
        settle(&mut [&mut promoted, &mut other, &mut old]);
        check_same_data(&[&promoted, &other, &old]);
        assert_eq!(Resyncs::of(&mut promoted), Resyncs { full: 0, partial: 2, refused: 0 });
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn after_a_primary_has_died_the_replica_that_is_ahead_can_be_followed() {
    for_neighbours(|kinds| {
        let seed = seed();
        let mut nodes = start(kinds, seed);
        let (primary, replicas) = nodes.split_first_mut().expect("there are three");
        let ((), tally) = some_writes(seed, 1_000_000).run_during(primary, || {
            let much = replicas[0].info_number("slave_repl_offset") + 300_000;
            wait_until("much is written", || replicas[0].info_number("slave_repl_offset") > much);
            primary.signal("KILL");
            wait_until("both links are down", || {
                replicas.iter_mut().all(|replica| replica.info("master_link_status").as_deref() == Some("down"))
            });
        });
        assert!(tally.is_broken, "the primary was killed: {tally:?}");
        replicas.sort_by_key(|replica| std::cmp::Reverse(replica_offset(replica)));
        let [ahead, behind] = replicas else { unreachable!("there are two") };
        ahead.check("REPLICAOF NO ONE", "OK");
        follow(behind, ahead.address());
        some_writes(seed + 1, 3_000).run(ahead);
        settle(&mut [ahead, behind]);
        check_same_data(&[ahead, behind]);
        assert_eq!(Resyncs::of(ahead), Resyncs { full: 0, partial: 1, refused: 0 });
    });
}

fn replica_offset(replica: &Node) -> i64 {
    let mut client = replica.connect();
    let info = client.text("INFO replication");
    let at = info.find("slave_repl_offset:").expect("a replica reports its offset") + "slave_repl_offset:".len();
    let digits: String = info[at..].chars().take_while(char::is_ascii_digit).collect();
    digits.parse().expect("an offset is a number")
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_diverged_primary_discards_its_own_writes() {
    for_pairs(|[first, second]| {
        let seed = seed();
        let mut one = first.start(&FLAGS);
        let mut other = second.start(&FLAGS);
        follow(&mut other, one.address());
        some_writes(seed, 3_000).run(&one);
        settle(&mut [&mut one, &mut other]);
        other.check("REPLICAOF NO ONE", "OK");
        // Both diverge from the same offset.
        some_writes(seed + 1, 3_000).run(&one);
        some_writes(seed + 2, 2_000).run(&other);
        one.check("SET only:here 1", "OK");
        follow(&mut one, other.address());
        settle(&mut [&mut other, &mut one]);
        check_same_data(&[&other, &one]);
        one.check("EXISTS only:here", "0");
        assert_eq!(other.info_number("sync_full"), 1);
    });
}
