//! Commands for several shards, of which one ends before it has run its part.

use super::{answer, check_forwarded, client_with, done, outgoing, refuse, shown};
use crate::testing::{TestClient, id};
use larder_cluster::id::ShardId;
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::TopologyChange;
use larder_config::Routing;
use larder_engine::forwarding::RETRY_MS;
use larder_engine::peer_reply::OutgoingRequest;

const REFUSAL: &str = "-CLUSTERDOWN Hash slot not served";

/// Gives the slots of the second shard to the first, and removes it.
fn end_second_shard(client: &TestClient) {
    let slots = SlotRanges::checked(&[(8192, 16383)]).unwrap();
    client.change(&[
        TopologyChange::ReleaseSlots { slots: slots.clone() },
        TopologyChange::Assign { shard: ShardId(1), slots },
        TopologyChange::EndShard { shard: ShardId(2) },
    ]);
}

/// Checks that the command is still open, and is sent to the first shard alone.
#[track_caller]
fn check_sent_to_first(client: &mut TestClient, now_ms: u64, line: &str) -> OutgoingRequest {
    assert_eq!(done(client, now_ms), None, "{line}");
    let mut sent = outgoing(client);
    assert_eq!(shown(&sent), [(1, line.to_owned())]);
    sent.remove(0)
}

#[test]
fn a_flush_succeeds_if_a_shard_ends_before_its_repeat() {
    let mut client = client_with(Routing::Forward);
    client.begin_move(12182, 1);
    let sent = check_forwarded(&mut client, "FLUSHDB", &[(1, "FLUSHDB"), (3, "FLUSHDB")]);
    // A retry makes the repeat wait for the next one.
    answer(&sent[0], "+OK");
    refuse(&sent[1], REFUSAL);
    assert_eq!(done(&mut client, 0), None);
    answer(&outgoing(&mut client)[0], "+OK");
    assert_eq!(done(&mut client, 1), None);
    assert!(outgoing(&mut client).is_empty());
    client.end_move(12182);
    end_second_shard(&client);
    answer(&check_sent_to_first(&mut client, RETRY_MS, "FLUSHDB"), "+OK");
    assert_eq!(done(&mut client, RETRY_MS).as_deref(), Some("+OK"));
}

#[test]
fn the_shards_that_got_the_keys_are_asked_again() {
    for (line, before, after) in
        [("DBSIZE", ":1", ":2"), ("KEYS b*", "*1 $1 b", "*2 $1 b $2 be"), ("FLUSHALL", "+OK", "+OK")]
    {
        let mut client = client_with(Routing::Forward);
        client.check(line, "");
        let sent = outgoing(&mut client);
        end_second_shard(&client);
        refuse(&sent[1], REFUSAL);
        assert_eq!(done(&mut client, 0), None);
        answer(&sent[0], before);
        assert_eq!(done(&mut client, RETRY_MS), None, "{line}");
        let again = outgoing(&mut client);
        assert_eq!(again.len(), 1, "{line}");
        answer(&again[0], after);
        assert_eq!(done(&mut client, RETRY_MS).as_deref(), Some(after));
    }
}

#[test]
fn an_invalidation_follows_the_keys_and_counts_both_rounds() {
    const LINE: &str = "CACHE.INVALIDATE t";
    let mut client = client_with(Routing::Forward);
    let epoch = |client: &TestClient| client.node.cluster.view().topology.epoch();
    let sent = check_forwarded(&mut client, LINE, &[(1, LINE), (3, LINE)]);
    answer(&sent[0], &format!("*2 :{} :1", epoch(&client)));
    refuse(&sent[1], REFUSAL);
    end_second_shard(&client);
    let again = check_sent_to_first(&mut client, 0, LINE);
    answer(&again, &format!("*2 :{} :2", epoch(&client)));
    assert_eq!(done(&mut client, 0).as_deref(), Some(":3"));
}

#[test]
fn a_command_that_must_not_run_twice_gets_the_reply_of_the_others() {
    const LINE: &str = "FUNCTION DELETE lib";
    let mut client = client_with(Routing::Forward);
    let sent = check_forwarded(&mut client, LINE, &[(1, LINE), (3, LINE)]);
    answer(&sent[0], "+OK");
    refuse(&sent[1], REFUSAL);
    end_second_shard(&client);
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    assert!(outgoing(&mut client).is_empty());
}

#[test]
fn an_error_of_another_shard_is_the_reply() {
    let mut client = client_with(Routing::Forward);
    let sent = check_forwarded(&mut client, "FLUSHDB", &[(1, "FLUSHDB"), (3, "FLUSHDB")]);
    answer(&sent[0], "-MISCONF");
    refuse(&sent[1], REFUSAL);
    end_second_shard(&client);
    assert_eq!(done(&mut client, 0).as_deref(), Some("-MISCONF"));
}

#[test]
fn a_wait_for_writes_to_that_shard_asks_those_that_have_them_now() {
    let mut client = client_with(Routing::Forward);
    // A primary would ask its own shard, too.
    client.set_in_sync(2);
    let epoch = client.node.cluster.view().own_shard().unwrap().epoch;
    client.change(&[TopologyChange::Promote { shard: ShardId(1), epoch, node: id(2), forced: false }]);
    answer(&check_forwarded(&mut client, "SET foo 1", &[(3, "SET foo 1")])[0], "+OK");
    assert_eq!(done(&mut client, 0).as_deref(), Some("+OK"));
    refuse(&check_forwarded(&mut client, "WAIT 1 0", &[(3, "WAIT 1 0")])[0], REFUSAL);
    end_second_shard(&client);
    assert_eq!(done(&mut client, 0), None);
    let again = outgoing(&mut client);
    assert_eq!(shown(&again), [(2, "WAIT 1 0".to_owned())]);
    answer(&again[0], ":1");
    assert_eq!(done(&mut client, 0).as_deref(), Some(":1"));
}

#[test]
fn a_scan_stays_with_its_shard_when_an_earlier_one_ends() {
    let mut client = client_with(Routing::Forward);
    answer(&check_forwarded(&mut client, "SCAN 1", &[(3, "SCAN 0")])[0], "*2 $1 7 *0");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $3 113 *0"));
    let slots = SlotRanges::checked(&[(0, 8191)]).unwrap();
    client.change(&[
        TopologyChange::ReleaseSlots { slots: slots.clone() },
        TopologyChange::Assign { shard: ShardId(2), slots },
        TopologyChange::EndShard { shard: ShardId(1) },
    ]);
    answer(&check_forwarded(&mut client, "SCAN 113", &[(3, "SCAN 7")])[0], "*2 $1 0 *0");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $1 0 *0"));
    check_forwarded(&mut client, "SCAN 0", &[(3, "SCAN 0")]);
}

#[test]
fn a_scan_starts_over_when_its_own_shard_ends() {
    let mut client = client_with(Routing::Forward);
    refuse(&check_forwarded(&mut client, "SCAN 113 COUNT 5", &[(3, "SCAN 7 COUNT 5")])[0], REFUSAL);
    end_second_shard(&client);
    answer(&check_sent_to_first(&mut client, 0, "SCAN 0 COUNT 5"), "*2 $1 7 *0");
    assert_eq!(done(&mut client, 0).as_deref(), Some("*2 $3 112 *0"));
    check_forwarded(&mut client, "SCAN 113", &[(1, "SCAN 0")]);
}

#[test]
fn a_wait_does_not_ask_the_others_twice() {
    let mut client = client_with(Routing::Forward);
    let sent = check_forwarded(&mut client, "WAIT 1 0", &[(1, "WAIT 1 0"), (3, "WAIT 1 0")]);
    answer(&sent[0], ":1");
    refuse(&sent[1], REFUSAL);
    end_second_shard(&client);
    assert_eq!(done(&mut client, 0).as_deref(), Some(":1"));
}
