//! `larder cluster recover`, after a majority of the voters is lost.

use crate::cluster::side_by_side;
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::{Launch, ProgramOutput};

const KEYS: usize = 50;

fn recover(cluster: &Cluster, node: usize, flags: &str) -> ProgramOutput {
    Launch::new().args(&format!("cluster recover --at {} {flags}", cluster.address(node))).run()
}

fn preview(cluster: &Cluster, node: usize) -> String {
    let reply = cluster.client(node).call("CLUSTER RECOVER DRYRUN");
    String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned()
}

#[track_caller]
fn check_keys(cluster: &Cluster) {
    let mut router = cluster.cluster_client();
    for number in 0..KEYS {
        let (value, _) = router.call(WAIT_MAX, &["GET", &format!("key {number}")]);
        assert_eq!(value.as_bytes(), Some(number.to_string().as_bytes()), "key {number}");
    }
}

#[test]
fn one_survivor_of_three_keeps_the_data_and_the_former_majority_follows_it() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "2")]);
    let mut router = cluster.cluster_client().at_quorum();
    for number in 0..KEYS {
        router.call(WAIT_MAX, &["SET", &format!("key {number}"), &number.to_string()]);
    }
    let primary = cluster.primary_of("key 0");
    let (survivor, other) = ((primary + 1) % 3, (primary + 2) % 3);
    cluster.wait_until("all nodes vote", |cluster| preview(cluster, survivor).contains("\"electorates\":[[1,2,3]]"));
    let refused = recover(&cluster, survivor, "--yes");
    assert!(!refused.status.success() && refused.stderr.contains("has a leader"), "{}", refused.stderr);
    let refused = cluster.client(survivor).text("CLUSTER RECOVER FORCE");
    assert!(refused.contains("has a leader"), "{refused}");

    cluster.kill(primary);
    cluster.kill(other);
    cluster.wait_until("the leader is gone", |cluster| preview(cluster, survivor).contains("\"hears_leader\":false"));
    let plan = recover(&cluster, survivor, "--json");
    assert!(!plan.status.success() && plan.stderr.contains("add --yes"), "{}", plan.stderr);
    assert!(plan.stdout.contains("\"recovered\":false") && plan.stdout.contains("fails_over"), "{}", plan.stdout);
    let done = recover(&cluster, survivor, "--yes");
    assert!(done.status.success(), "{}", done.stderr);
    assert!(done.stdout.contains(&cluster.address(primary).to_string()), "{}", done.stdout);
    check_keys(&cluster);

    cluster.run_all();
    cluster.wait_until_healthy();
    assert_eq!(cluster.primary_of("key 0"), survivor);
    check_keys(&cluster);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_node_without_a_vote_recovers_when_the_only_voter_has_lost_its_folder() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(2, &[("--cluster-replicas", "1")]);
    let mut router = cluster.cluster_client().at_quorum();
    for number in 0..KEYS {
        router.call(WAIT_MAX, &["SET", &format!("key {number}"), &number.to_string()]);
    }
    cluster.kill(0);
    cluster.empty(0);
    cluster.run(0);
    cluster.wait_until("the leader is gone", |cluster| preview(cluster, 1).contains("\"hears_leader\":false"));
    let done = recover(&cluster, 1, "--yes --json");
    assert!(done.status.success() && done.stdout.contains("\"recovered\":true"), "{}{}", done.stdout, done.stderr);
    check_keys(&cluster);
}

#[test]
fn the_plan_says_that_shards_without_a_survivor_will_be_abandoned() {
    let _permit = side_by_side();
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0"), ("--cluster-abandon-after", "10s")]);
    cluster.wait_for_log(0, &format!("{} has cluster-abandon-after", cluster.address(1)));
    cluster.kill(1);
    cluster.kill(2);
    cluster.wait_until("the leader is gone", |cluster| preview(cluster, 0).contains("\"hears_leader\":false"));
    let plan = recover(&cluster, 0, "").stdout;
    assert!(plan.contains("LOSES ITS KEYS unless a member returns within cluster-abandon-after"), "{plan}");
}
