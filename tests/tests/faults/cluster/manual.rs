//! Clusters that an operator assembles with `redis-cli --cluster`.

use crate::cluster::load::{StopOnDrop, append_to_the_end};
use crate::cluster::{alone, side_by_side};
use larder_tests::cluster::{Cluster, ClusterStatus, WAIT_MAX, WriteHistory, check_histories};
use larder_tests::programs;
use larder_tests::wait_long;
use std::io::Write;
use std::process::{Output, Stdio};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;

/// Runs `redis-cli --cluster` with these arguments.
fn run_redis_cli(arguments: &[&str]) -> Output {
    let mut command = programs::REDIS_CLI.command();
    command.arg("--cluster").args(arguments).arg("--cluster-yes");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("redis-cli can be started");
    // `fix` prompts anyway. Other subcommands exit without reading the input.
    let _ = child.stdin.take().map(|mut answers| answers.write_all(b"yes\n"));
    // It waits without a limit for nodes that never agree.
    let id = child.id();
    let (sender, output) = std::sync::mpsc::channel();
    thread::spawn(move || sender.send(child.wait_with_output().expect("its output can be read")));
    output.recv_timeout(5 * WAIT_MAX).unwrap_or_else(|_| {
        larder_tests::send_signal(id, "TERM");
        panic!("redis-cli --cluster {arguments:?} does not end")
    })
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr)
}

/// Runs `redis-cli --cluster`, which must succeed.
#[track_caller]
fn manage(arguments: &[&str]) -> String {
    let output = run_redis_cli(arguments);
    let printed = text(&output);
    assert!(output.status.success() && !printed.contains("[ERR]"), "redis-cli --cluster {arguments:?}: {printed}");
    printed
}

/// Starts nodes that know no others, and lets `redis-cli` make a cluster of the first ones.
#[track_caller]
fn create(nodes: usize, members: usize, replicas: &str) -> Cluster {
    let mut cluster = Cluster::prepare_manual(nodes, &[]);
    cluster.run_all();
    let addresses: Vec<String> = (0..members).map(|node| cluster.address(node).to_string()).collect();
    let mut arguments = vec!["create"];
    arguments.extend(addresses.iter().map(String::as_str));
    arguments.extend(["--cluster-replicas", replicas]);
    let output = run_redis_cli(&arguments);
    let printed = text(&output);
    // On a busy machine, its final check may find a node that does not respond just then.
    assert!(printed.contains("Nodes configuration updated"), "{printed}");
    wait_until_ok(&cluster, members);
    cluster
}

/// Waits until the first nodes agree that all slots are served and settled.
#[track_caller]
fn wait_until_ok(cluster: &Cluster, members: usize) {
    wait_long(WAIT_MAX, "the members serve all slots", || {
        let seen: Vec<_> = (0..members).filter_map(|node| cluster.status_of(node)).collect();
        let is_ok = |it: &ClusterStatus| it.is_ok && it.is_settled && it.is_up_to_date && it.roles() == seen[0].roles();
        (seen.len() == members && seen.iter().all(is_ok), format!("{seen:?}"))
    });
}

fn slots_of(cluster: &Cluster, node: usize) -> usize {
    cluster.status().at(cluster.address(node).port()).map_or(0, |line| line.slot_count())
}

/// Moves slots to a node, which had none. On a busy machine a primary may be replaced meanwhile. Then `redis-cli` stops, and
/// an operator starts it again.
#[track_caller]
fn reshard(cluster: &Cluster, target: usize, slots: usize) {
    let (address, id) = (cluster.address(target).to_string(), cluster.id(target));
    wait_long(WAIT_MAX, "the slots have moved", || {
        let missing = (slots - slots_of(cluster, target)).to_string();
        let arguments = ["--cluster-from", "all", "--cluster-to", &id, "--cluster-slots", &missing];
        let output = run_redis_cli(&[&["reshard", &address][..], &arguments].concat());
        let printed = text(&output);
        if printed.contains("Please fix your cluster problems") {
            run_redis_cli(&["fix", &address]);
        }
        (slots_of(cluster, target) == slots, printed)
    });
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_cluster_is_created_changed_and_taken_apart_under_load() {
    let _alone = alone();
    let mut cluster = create(8, 6, "1");
    let status = cluster.status();
    assert_eq!(status.primaries().len(), 3, "{status:?}");
    assert!(status.primaries().iter().all(|primary| status.replicas_of(&primary.id).len() == 1), "{status:?}");
    let [first, seventh, eighth] = [0, 6, 7].map(|node| cluster.address(node).to_string());
    let (stop, acknowledged) = (AtomicBool::new(false), AtomicUsize::new(0));
    let histories: Vec<WriteHistory> = thread::scope(|scope| {
        let _ending = StopOnDrop(&stop);
        let writers: Vec<_> = (0..2)
            .map(|writer| {
                let (router, stop, acknowledged) = (cluster.cluster_client_of_first(6), &stop, &acknowledged);
                let lists = (0..50).map(|key| format!("list {writer} {key}")).collect();
                scope.spawn(move || append_to_the_end(router, lists, stop, acknowledged))
            })
            .collect();
        manage(&["check", &first]);
        manage(&["add-node", &seventh, &first]);
        wait_until_ok(&cluster, 7);
        assert_eq!(slots_of(&cluster, 6), 0, "a new primary has no slots before the operator moves some");
        let target = cluster.id(6);
        reshard(&cluster, 6, 60);
        manage(&["add-node", &eighth, &first, "--cluster-slave", "--cluster-master-id", &target]);
        wait_until_ok(&cluster, 8);
        // On a busy machine, one may take over from the other.
        let shard = [6, 7];
        wait_long(WAIT_MAX, "one is a replica of the other", || {
            let replicas = shard.map(|node| cluster.replicas_of(node));
            (replicas == [vec![7], vec![]] || replicas == [vec![], vec![6]], format!("{replicas:?}"))
        });
        wait_long(WAIT_MAX, "the slots have moved back", || {
            let primary = shard.into_iter().find(|node| slots_of(&cluster, *node) > 0);
            let Some(primary) = primary else { return (true, String::new()) };
            let weight = format!("{}=0", cluster.id(primary));
            let output = run_redis_cli(&["rebalance", &first, "--cluster-weight", &weight]);
            (false, text(&output))
        });
        manage(&["del-node", &first, &cluster.id(7)]);
        manage(&["del-node", &first, &target]);
        wait_until_ok(&cluster, 6);
        assert_eq!(cluster.status().nodes.len(), 6);
        manage(&["check", &first]);
        stop.store(true, Relaxed);
        writers.into_iter().flat_map(|writer| writer.join().expect("a writer does not fail")).collect()
    });
    let [acknowledged, unknown, refused] = check_histories(&mut cluster.cluster_client_of_first(6), &histories);
    eprintln!("{acknowledged} acknowledged, {unknown} unknown, {refused} refused");
    assert!(acknowledged > 1000, "{acknowledged} acknowledged, {unknown} unknown, {refused} refused");
    // A removed node is alone again, and can be added again.
    wait_long(WAIT_MAX, "the removed node is alone", || {
        let nodes = cluster.client(6).text("CLUSTER NODES");
        (nodes.matches(" connected").count() == 1 && !nodes.contains('['), nodes)
    });
    manage(&["add-node", &seventh, &first]);
    cluster.kill(7);
    wait_until_ok(&cluster, 7);
    assert!(manage(&["call", &first, "dbsize"]).contains(&first));
}

/// Lets a node meet another one.
#[track_caller]
fn meet(cluster: &Cluster, node: usize, other: usize) {
    let address = cluster.address(other);
    let command = format!("CLUSTER MEET {} {} {}", address.ip(), address.port(), cluster.bus_port(other));
    cluster.client(node).check(&command, "OK");
}

#[test]
fn a_node_alone_serves_all_slots_until_an_operator_needs_it() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare_manual(2, &[]);
    cluster.run_all();
    for node in [0, 1] {
        cluster.wait_until("it serves its slots", |cluster| cluster.client(node).text("SET key value") == "OK");
        cluster.client(node).check("DEL key", "1");
        assert!(cluster.client(node).text("CLUSTER NODES").contains(" 0-16383"));
    }
    meet(&cluster, 0, 1);
    cluster.wait_until("they are in one cluster, without slots", |cluster| {
        let nodes = [0, 1].map(|node| cluster.client(node).text("CLUSTER NODES"));
        nodes.iter().all(|nodes| nodes.matches(" connected").count() == 2 && !nodes.contains(" 0-16383"))
    });
    cluster.client(0).check("CLUSTER ADDSLOTSRANGE 0 99", "OK");
    cluster.client(1).check("CLUSTER ADDSLOTSRANGE 100 16383", "OK");
    wait_until_ok(&cluster, 2);
    assert_eq!(slots_of(&cluster, 0), 100);
}

#[test]
fn a_single_node_keeps_its_data_after_cluster_meet() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare_manual(2, &[]);
    cluster.run_all();
    cluster.wait_until("it serves its slots", |cluster| cluster.client(0).text("SET key value") == "OK");
    cluster.client(0).check("CLUSTER ADDSLOTS 5", "ERR Slot 5 is already busy");
    meet(&cluster, 0, 1);
    wait_until_ok(&cluster, 2);
    assert_eq!([0, 1].map(|node| slots_of(&cluster, node)), [16384, 0]);
    cluster.client(0).check("GET key", "value");
}

#[test]
#[cfg_attr(missing = "redis-cli", ignore = "needs redis-cli")]
fn nodes_with_data_cannot_form_a_new_cluster() {
    let _permit = side_by_side();
    let mut cluster = Cluster::prepare_manual(3, &[]);
    cluster.run_all();
    let mut client = cluster.client(1);
    cluster.wait_until("it serves its slots", |cluster| cluster.client(1).text("SET key value") == "OK");
    let addresses = [0, 1, 2].map(|node| cluster.address(node).to_string());
    let output = run_redis_cli(&["create", &addresses[0], &addresses[1], &addresses[2]]);
    let expected = format!("[ERR] Node {} is not empty.", addresses[1]);
    assert!(text(&output).contains(&expected), "{}", text(&output));
    client.check("GET key", "value");
    client.check("CLUSTER RESET", "ERR CLUSTER RESET can't be called with master nodes containing keys");
}

#[test]
#[cfg_attr(missing = "redis-cli", ignore = "needs redis-cli")]
fn an_interrupted_migration_is_repaired() {
    let _permit = side_by_side();
    let mut cluster = create(3, 3, "0");
    let (source, slot) = (cluster.primary_of("key"), larder_client::slot::of(b"key"));
    let target = (source + 1) % 3;
    let (source_id, target_id) = (cluster.id(source), cluster.id(target));
    let mut client = cluster.client(source);
    client.check("SET key value", "OK");
    // redis-cli was stopped after its first two commands.
    cluster.client(target).check(&format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}"), "OK");
    client.check(&format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}"), "OK");
    assert!(client.text("CLUSTER NODES").contains(&format!("[{slot}->-{target_id}]")));
    client.check("GET key", "value");
    let address = cluster.address(source).to_string();
    let output = run_redis_cli(&["check", &address]);
    assert!(text(&output).contains("[WARNING] The following slots are open"), "{}", text(&output));
    manage(&["fix", &address]);
    manage(&["check", &address]);
    assert_eq!(cluster.primary_of("key"), target);
    cluster.client(target).check("GET key", "value");
    // A slot without an owner gets one.
    cluster.client(target).check(&format!("CLUSTER DELSLOTS {slot}"), "OK");
    // It reports what it repairs as an error.
    run_redis_cli(&["fix", &address]);
    wait_until_ok(&cluster, 3);
    let owner = cluster.primary_of("key");
    cluster.client(owner).check("GET key", "value");
    // All of this survives a restart.
    cluster.kill_all();
    cluster.run_all();
    wait_until_ok(&cluster, 3);
}

#[test]
#[ignore = "a variation; tests/long runs it"]
fn a_forgotten_node_rejoins_after_cluster_meet() {
    let _permit = side_by_side();
    let mut cluster = create(4, 3, "0");
    meet(&cluster, 0, 3);
    wait_until_ok(&cluster, 4);
    let id = cluster.id(3);
    for node in 0..3 {
        cluster.client(node).check(&format!("CLUSTER FORGET {id}"), "OK");
    }
    cluster.kill(3);
    cluster.run(3);
    wait_until_ok(&cluster, 3);
    assert_eq!(cluster.status().nodes.len(), 3, "it does not come back by itself");
    meet(&cluster, 3, 0);
    wait_until_ok(&cluster, 4);
    assert_eq!(cluster.id(3), id);
}
