//! Which replies wait for the append-only file, and when its next write waits for the workers.

use crate::testing::TestClient;
use larder_engine::replication::{DiskWait, Replication};

#[test]
fn only_a_sync_that_releases_replies_defers_the_next() {
    let mut client = TestClient::new();
    let node = client.node.clone();
    let replication = &node.replication;
    let epoch = node.barrier.run_exclusive(|| replication.attach_aof(&node.store)).epoch;
    replication.hold_replies_for_aof(true);

    client.run("SET k 1");
    let first = replication.offset();
    client.run("SET k 2");
    let second = replication.offset();
    assert!(!replication.wait_for_disk(&client.session.client, DiskWait::Synced(second)));
    replication.aof_written(epoch, second);
    replication.aof_synced(epoch, first);
    assert!(!replication.is_aof_write_deferred(), "no worker would request it");

    replication.aof_synced(epoch, second);
    larder_operations::aof::request_write(&client.node);
    assert!(replication.is_aof_write_deferred(), "there is nothing to sync");
    client.run("SET k 3");
    larder_operations::aof::request_write(&client.node);
    assert!(!replication.is_aof_write_deferred());
}

#[test]
fn a_writer_waits_for_an_open_file_and_a_reader_never() {
    let ends_of_wait: [fn(&Replication, u64); 4] = [
        |replication, epoch| replication.aof_written(epoch, replication.offset()),
        |replication, epoch| replication.invalidate_aof(epoch),
        |replication, _| replication.set_aof_failed(true),
        |replication, _| replication.detach_aof(),
    ];
    for end_wait in ends_of_wait {
        let mut writer = TestClient::new();
        let (node, mut reader) = (writer.node.clone(), writer.connect());
        let replication = &node.replication;
        let start = node.barrier.run_exclusive(|| replication.attach_aof(&node.store));
        replication.aof_written(start.epoch, start.offset);
        writer.run("SET k 1");
        reader.run("GET k");
        assert!(reader.session.durable.held.is_empty());
        let mut repeater = writer.connect();
        repeater.check("SETNX k 1", ":0");
        let held = [&writer, &repeater].map(|client| &client.session.durable.held[0]);
        assert!(held.iter().all(|held| !replication.may_send(held)));
        end_wait(replication, start.epoch);
        assert!(held.iter().all(|held| replication.may_send(held)));
    }
}
