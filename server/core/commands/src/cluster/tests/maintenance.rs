//! Maintenance notifications: see `maintenance`.

use super::*;
use larder_config::Routing;
use larder_operations::notifications;

/// A connection that has turned notifications on. The clock is stopped at the start of a window.
fn listening() -> TestClient {
    let mut client = TestClient::in_cluster();
    client.clock.stop_at(1_700_000_000_000);
    client.run("HELLO 3");
    client.check("CLIENT MAINT_NOTIFICATIONS ON", "+OK");
    client
}

fn begin_move(client: &TestClient, first: u16, last: u16) {
    client
        .change(&[TopologyChange::BeginMove { slots: SlotRanges::checked(&[(first, last)]).unwrap(), to: ShardId(2) }]);
}

fn epoch(client: &TestClient) -> u64 {
    client.node.cluster.view().topology.epoch()
}

/// The messages sent after this time.
fn messages(client: &TestClient, later_ms: u64) -> String {
    client.clock.stop_at(client.node.clock.now_ms() + later_ms);
    notifications::announce_slot_moves(&client.node, &client.node.cluster.view());
    inbox(client)
}

#[test]
fn clients_are_notified_at_the_start_and_end_of_a_migration() {
    let client = listening();
    let mut silent = client.connect();
    silent.run("HELLO 3");
    begin_move(&client, 1, 2);
    assert_eq!(inbox(&client), format!(">3 $10 SMIGRATING :{} $3 1-2", epoch(&client)));
    begin_move(&client, 7, 7);
    assert_eq!(messages(&client, 100), "", "once is enough");
    [1, 2, 7].iter().for_each(|slot| client.end_move(*slot));
    let moved = format!(">3 $9 SMIGRATED :{} *1 *3 $13 10.0.0.1:7001 $13 10.0.0.3:7003 $5 1-2,7", epoch(&client));
    assert_eq!(messages(&client, 1000), "", "more may move");
    assert_eq!(messages(&client, 1000), moved);
    assert_eq!(messages(&client, 2000), "");
    begin_move(&client, 3, 3);
    assert_eq!(inbox(&client), format!(">3 $10 SMIGRATING :{} $1 3", epoch(&client)), "a new migration is announced");
    client.change(&[TopologyChange::CancelMove { slots: SlotRanges::checked(&[(3, 3)]).unwrap() }]);
    assert_eq!(
        messages(&client, 2000),
        format!(">3 $9 SMIGRATED :{} *0", epoch(&client)),
        "it is over, and nothing has moved"
    );
    assert_eq!(inbox(&silent), "");
}

#[test]
fn a_subscriber_gets_only_its_messages() {
    let mut client = listening();
    client.run("SUBSCRIBE news");
    begin_move(&client, 1, 1);
    assert_eq!(inbox(&client), "");
    client.run("UNSUBSCRIBE");
    client.end_move(1);
    assert!(messages(&client, 2000).contains("SMIGRATED"));
}

#[test]
fn migrations_are_announced_once_in_two_seconds() {
    let client = listening();
    let (mut migrating, mut migrated, mut last) = (0, 0, 0);
    // Between two batches no slot is migrating.
    for slot in 0..60 {
        begin_move(&client, slot, slot);
        client.end_move(slot);
        let before = epoch(&client);
        let words = messages(&client, 100);
        migrating += words.matches("SMIGRATING").count();
        if words.contains("SMIGRATED") {
            migrated += 1;
            // The message has the slots of the window and the epoch of its last change, the same on all nodes.
            assert!(words.contains(&format!("SMIGRATED :{before} ")), "{words}");
            assert!(words.ends_with(&format!("{last}-{slot}")), "{words}");
            last = slot + 1;
        }
    }
    assert_eq!((migrating, migrated), (3, 3), "in six seconds");
}

#[test]
fn the_forward_port_sends_the_messages_of_a_single_server() {
    let client = listening();
    client.node.cluster.set_forward_ports(client.session.client.local.port(), 0);
    begin_move(&client, 1, 1);
    assert_eq!(inbox(&client), format!(">4 $9 MIGRATING :{} :30 $5 [\"1\"]", epoch(&client)));
    client.end_move(1);
    assert_eq!(messages(&client, 2000), format!(">3 $8 MIGRATED :{} $5 [\"1\"]", epoch(&client)));
    let mut other = client.connect();
    other.run("HELLO 3");
    other.check("CLIENT MAINT_NOTIFICATIONS ON MOVING-ENDPOINT-TYPE none", "+OK");
    let mut node_redis = client.connect();
    node_redis.run("HELLO 3");
    node_redis.check("CLIENT MAINT_NOTIFICATIONS ON MOVING-ENDPOINT-TYPE internal-ip", "+OK");
    for client in [&mut other, &mut node_redis] {
        client.check("CLIENT SETINFO lib-name node-redis", "+OK");
    }
    assert_eq!(notifications::announce_departure(&client.node), 2);
    assert_eq!(inbox(&client), format!(">4 $6 MOVING :{} :2 _", epoch(&client)), "no client is sent elsewhere");
    assert_eq!(inbox(&other), format!(">4 $6 MOVING :{} :2 _", epoch(&client)));
    assert_eq!(inbox(&node_redis), "", "it cannot handle a missing address");
}

#[test]
fn forwarded_clients_are_asked_to_move_and_cluster_clients_are_not() {
    let client = listening();
    assert_eq!(notifications::announce_departure(&client.node), 0);
    assert_eq!(inbox(&client), "");
    client.node.cluster.set_routing(Routing::Forward, Duration::from_secs(5));
    assert_eq!(notifications::announce_departure(&client.node), 1);
    assert_eq!(inbox(&client), format!(">4 $6 MOVING :{} :2 _", epoch(&client)));
}

#[test]
fn a_failover_is_announced() {
    let mut client = listening();
    let shard_epoch = client.node.cluster.view().own_shard().unwrap().epoch;
    notifications::announce_handover(&client.node, shard_epoch);
    notifications::announce_handover(&client.node, shard_epoch);
    assert_eq!(inbox(&client), format!(">4 $12 FAILING_OVER :{shard_epoch} :2 $5 [\"1\"]"));
    demoted(&client);
    assert_eq!(inbox(&client), format!(">3 $11 FAILED_OVER :{} $5 [\"1\"]", epoch(&client)));
    client.run("RESET");
    client.run("HELLO 3");
    let epoch = client.node.cluster.view().own_shard().unwrap().epoch;
    client.change(&[TopologyChange::Promote { shard: ShardId(1), epoch, node: id(1), forced: false }]);
    assert_eq!(inbox(&client), "", "RESET ends it");
}
