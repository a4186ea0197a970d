//! Clusters of different sizes, also while slots move.

use crate::backup::s3::{Mock, larder_s3};
use crate::backup::{extras, fails, filled_node, larder, set_large_values, succeeds};
use larder_tests::cluster::{Cluster, WAIT_MAX};
use larder_tests::concurrency::{TestLoad, TestPermit};
use larder_tests::digest::difference;
use larder_tests::{Node, wait_long};

#[test]
fn data_passes_through_clusters_of_any_size() {
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let (mut source, mut target) = (filled_node(), Node::start());
    let file = source.folder().join("backup.rdb");
    let keys = succeeds(larder("backup", source.address(), &file))["keys"].clone();
    for (nodes, routing) in [(3, "redirect"), (2, "forward")] {
        let cluster = Cluster::start(nodes, &[("--cluster-replicas", "0"), ("--routing", routing)]);
        succeeds(larder("restore", cluster.address(1), &file));
        (0..nodes).for_each(|node| cluster.client(node).check("FCALL answer 0", "42"));
        let saved = succeeds(larder("backup", cluster.address(1), &file));
        assert!(saved["keys"] == keys && saved["shards"] == nodes && saved["libraries"] == 1, "{saved}");
    }
    succeeds(larder("restore", target.address(), &file));
    assert_eq!(difference(&mut source, &mut target), None);
    assert_eq!(extras(source.connect()), extras(target.connect()));
}

/// Returns a function that moves the slot of a key to the other one of two nodes.
fn slot_move(cluster: &Cluster, key: &str, from: usize) -> impl FnOnce() + Send + use<> {
    let [(mut source, source_id), (mut target, target_id)] =
        [from, 1 - from].map(|node| (cluster.client(node), cluster.id(node)));
    let (slot, read) = (source.int(&format!("CLUSTER KEYSLOT {key}")), format!("EXISTS {key}"));
    move || {
        target.connection().set_read_timeout(Some(WAIT_MAX)).unwrap();
        target.check(&format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}"), "OK");
        source.check(&format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}"), "OK");
        target.check(&format!("CLUSTER SETSLOT {slot} NODE {target_id}"), "OK");
        wait_long(WAIT_MAX, "the slot has moved", || {
            let replies = [source.text(&read), target.text(&read)];
            (replies[0].contains("MOVED") && !replies[1].contains("MOVED"), replies.join(", "))
        });
    }
}

#[test]
fn each_key_is_copied_once_while_slots_move() {
    /// A hash tag of slot 0, whose shard is saved first.
    const FIRST_SLOT: &str = "{06S}";
    let _permit = TestPermit::acquire(TestLoad::UnderLoad);
    let cluster = Cluster::start(2, &[("--cluster-replicas", "0")]);
    let (at, (mock, endpoint)) = (cluster.address(0), Mock::start(&[]));
    cluster.client(0).check(&format!("CLUSTER KEYSLOT {FIRST_SLOT}"), "0");
    let first = cluster.primary_of(FIRST_SLOT);
    set_large_values(&mut cluster.client(first), FIRST_SLOT, 9);
    let [saved, unsaved] = [first, 1 - first].map(|node| {
        let key = (0..100).map(|number| format!("key:{number}")).find(|key| cluster.primary_of(key) == node).unwrap();
        cluster.client(node).check(&format!("SET {key} kept"), "OK");
        key
    });

    // With one snapshot of each shard, the backup would have one key twice and lack the other.
    let moves = [slot_move(&cluster, &saved, first), slot_move(&cluster, &unsaved, 1 - first)];
    mock.lock().unwrap().during = Some(("PUT", Box::new(|| moves.into_iter().for_each(|run| run()))));
    assert_eq!(succeeds(larder_s3("backup", at, &endpoint))["keys"], 11);

    (0..2).for_each(|node| cluster.client(node).check("FLUSHALL", "OK"));
    mock.lock().unwrap().during = Some(("GET", Box::new(slot_move(&cluster, &saved, 1 - first))));
    succeeds(larder_s3("restore", at, &endpoint));
    cluster.client(first).check_all(&[&format!("GET {saved}"), &format!("GET {unsaved}")], "kept");
}

#[test]
fn there_is_no_backup_without_all_shards() {
    let _permit = TestPermit::acquire(TestLoad::Waiting);
    let mut cluster = Cluster::start(3, &[("--cluster-replicas", "0")]);
    cluster.kill(2);
    let file = cluster.data(0).join("backup.rdb");
    // It either answers at no address or serves no slot, depending on whether its loss is known yet.
    fails(larder("backup", cluster.address(0), &file), "no node ");
    assert!(!file.exists());
}
