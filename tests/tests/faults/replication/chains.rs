//! Chained replication: each server is a replica of the previous one.

use larder_testing::{Random, seed, setting};
use larder_tests::chain::{ServerKind, follow, makes, settle_within};
use larder_tests::digest::check_same_data;
use larder_tests::writes::WriteLoad;
use larder_tests::{Node, wait_long};
use std::time::{Duration, Instant};

const KEYS: u64 = 20_000;

/// How long the chain's full resyncs may take: one minute, plus six per million keys.
fn time_limit(keys: usize) -> Duration {
    Duration::from_secs(60) + Duration::from_micros(360) * keys as u32
}

#[test]
#[cfg_attr(missing = "redis-server", ignore = "needs redis-server")]
fn a_chain_linked_under_load_converges() {
    link_under_load(makes(), setting("LARDER_TEST_KEYS").unwrap_or(KEYS));
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_chain_with_valkey_at_both_ends_converges() {
    // `LARDER_TEST_KEYS` applies only to the configured chain.
    link_under_load(vec![ServerKind::Valkey, ServerKind::Larder, ServerKind::Larder, ServerKind::Valkey], KEYS);
}

fn link_under_load(kinds: Vec<ServerKind>, keys: u64) {
    let mut nodes: Vec<Node> = kinds.into_iter().map(|kind| kind.start(&[])).collect();
    let seed = seed();
    let keys = keys as usize;
    let writes = WriteLoad { seed, keys, writers: 3, commands: 200_000 + 5 * keys };
    writes.fill(&nodes[0]);
    let (primary, replicas) = nodes.split_first_mut().expect("a chain has a primary");
    let addresses: Vec<_> = [primary.address()].into_iter().chain(replicas.iter().map(|node| node.address())).collect();
    let start = Instant::now();
    let ((), tally) = writes.run_during(primary, || {
        // Link in random order. When a replica attaches to its primary, its own replicas must resync.
        let mut order: Vec<_> = (0..replicas.len()).collect();
        let mut random = Random::new(seed);
        while !order.is_empty() {
            let at = order.swap_remove(random.below(order.len()));
            follow(&mut replicas[at], addresses[at]);
        }
        wait_long(time_limit(keys), "the whole chain is linked", || {
            let links: Vec<_> = replicas.iter_mut().map(|node| node.info("master_link_status")).collect();
            (links.iter().all(|link| link.as_deref() == Some("up")), format!("{links:?}"))
        });
    });
    eprintln!("linked after {:?}, with this load: {tally:?}", start.elapsed());
    assert!(!tally.is_broken, "the primary has closed a connection");
    check(&mut nodes, keys);
    // From here on, writes arrive through the replication stream.
    let tally = WriteLoad { seed: seed + 1, commands: 10_000, ..writes }.run(&nodes[0]);
    eprintln!("on the linked chain: {tally:?}");
    assert!(!tally.is_broken, "the primary has closed a connection");
    check(&mut nodes, keys);
    for node in &mut nodes[1..] {
        node.check_matches("ROLE", r#"["slave", "127.0.0.1", #, "connected", #]"#);
    }
}

fn check(nodes: &mut [Node], keys: usize) {
    settle_within(time_limit(keys), &mut nodes.iter_mut().collect::<Vec<_>>());
    let start = Instant::now();
    let held = check_same_data(&nodes.iter().collect::<Vec<_>>());
    eprintln!("{held} keys are compared in {:?}", start.elapsed());
    assert!(held > keys / 2, "only {held} of {keys} keys are left to compare");
}
