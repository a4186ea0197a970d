//! Which replies are held at `quorum`, and for how long.

use crate::testing::{TestClient, id};
use larder_cluster::id::Id;
use larder_engine::replication::{QuorumRule, ReplicaInfo, ReplicaPhase};
use larder_engine::session::SessionKind;
use larder_operations::roles;
use larder_replication::history::Ancestry;
use larder_store::hash::STRIPES;
use std::collections::BTreeSet;

/// A node with a connection that writes at `async`, one that reads at `quorum`, and a replica.
struct Shard {
    writer: TestClient,
    reader: TestClient,
    replica: u64,
}

impl Shard {
    fn new() -> Shard {
        let mut shard = Shard::alone();
        shard.replica = shard.enter(None);
        shard
    }

    fn alone() -> Shard {
        let writer = TestClient::new();
        let mut reader = writer.connect();
        reader.check("CLIENT DURABILITY quorum", "+OK");
        Shard { writer, reader, replica: 0 }
    }

    /// Adds a replica, which may be a node of the cluster.
    fn enter(&self, node: Option<Id>) -> u64 {
        let client = self.writer.connect().session.client.clone();
        let node = node.map(|node| (node, 1));
        let replica_info = ReplicaInfo { client, host: "h".into(), port: 1, never_acks: false, node };
        let shared = &self.writer.node;
        let number = shared
            .barrier
            .run_exclusive(|| shared.replication.attach_for_full_resync(&shared.store, replica_info))
            .number;
        shared.replication.set_phase(number, ReplicaPhase::Online);
        number
    }

    fn end(&self) -> u64 {
        self.writer.node.replication.offset()
    }

    fn acknowledge(&self) {
        self.writer.node.replication.record_ack(self.replica, self.end());
    }

    /// Sets the other candidates for promotion, and that there are too few replicas for writes at `quorum`.
    fn set_heirs(&self, candidates: &[Id]) {
        let candidates = BTreeSet::from_iter(candidates.iter().copied());
        self.writer.node.replication.set_quorum(
            QuorumRule::Unreachable,
            QuorumRule::All(candidates),
            QuorumRule::Unreachable,
        );
    }

    /// Runs a line at `quorum`. Returns whether its reply is held.
    fn is_held(&mut self, line: &str) -> bool {
        self.reader.session.durable.held.clear();
        self.reader.run(line);
        !self.reader.session.durable.held.is_empty()
    }

    /// Whether the held reply can be sent.
    fn is_due(&self) -> bool {
        let hold = self.reader.session.durable.held.front().expect("a reply is held");
        self.writer.node.replication.may_send(hold)
    }
}

#[test]
fn a_read_is_held_until_its_data_is_acknowledged() {
    let mut shard = Shard::new();
    assert!(!shard.is_held("GET k"), "there are no writes");
    shard.writer.check("SET k v", "+OK");
    assert!(shard.writer.session.durable.held.is_empty(), "reads at async are not held");
    shard.writer.check("GET k", "$1 v");
    assert!(shard.writer.session.durable.held.is_empty());
    assert!(!shard.is_held("GET other"), "that is another stripe");
    assert!(!shard.is_held("PING"));
    assert!(!shard.is_held("CLIENT ID"));
    for line in ["GET k", "SETNX k w", "EXISTS k", "LLEN k", "STRLEN k", "KEYS *", "DBSIZE", "SCAN 0", "RANDOMKEY"] {
        assert!(shard.is_held(line), "{line}");
        assert!(!shard.is_due());
        let hold = shard.reader.session.durable.held.front().expect("it is held");
        assert!(
            hold.is_read && hold.mark.offset == shard.end() && hold.until_ms >= shard.reader.node.clock.steady_ms(),
            "{line}"
        );
    }
    shard.acknowledge();
    assert!(shard.is_due());
    assert!(!shard.is_held("GET k") && !shard.is_held("DBSIZE"));
    assert!(shard.is_held("SET k w"));
    assert!(!shard.reader.session.durable.held[0].is_read);
}

#[test]
fn a_read_at_replica_is_not_held() {
    let mut shard = Shard::new();
    shard.reader.check("CLIENT DURABILITY replica", "+OK");
    shard.writer.check("SET k v", "+OK");
    assert!(!shard.is_held("GET k"));
    assert!(shard.is_held("SET k w"));
}

#[test]
fn the_last_write_of_all_stripes_counts() {
    let mut shard = Shard::new();
    shard.writer.check("SET a 1", "+OK");
    let first = shard.end();
    shard.writer.check("SET b 2", "+OK");
    assert!(shard.is_held("MGET a b c"));
    let replication = &shard.writer.node.replication;
    replication.record_ack(shard.replica, first);
    assert!(!shard.is_due());
    assert!(!shard.is_held("MGET a c"), "the first is acknowledged");
    assert!(shard.is_held("MGET c b"));
    shard.acknowledge();
    assert!(shard.is_due());
}

#[test]
fn changes_outside_commands_count_as_writes() {
    let mut shard = Shard::new();
    shard.writer.check("SET k v PX 1", "+OK");
    shard.acknowledge();
    while shard.writer.run("EXISTS k") != ":0\r\n" {}
    shard.acknowledge();
    let node = shard.writer.node.clone();
    (0..STRIPES).for_each(|stripe| while node.store.expire(stripe, node.store.context(node.clock.now_ms()), 10) {});
    shard.writer.check("SET a 1", "+OK");
    shard.writer.check("FLUSHALL", "+OK");
    shard.acknowledge();
    assert!(!shard.is_held("GET a"));
    shard.writer.check("SET a 1 PX 1", "+OK");
    shard.acknowledge();
    let before = shard.end();
    while shard.end() == before {
        node.store.expire(shard.reader.node.store.place(b"a").stripe(), node.store.context(node.clock.now_ms()), 10);
    }
    assert!(shard.is_held("GET a"), "it has expired");
    shard.acknowledge();
    shard.writer.check("FLUSHALL", "+OK");
    assert!(shard.is_held("GET any"), "it may have been there");
    shard.acknowledge();
    assert!(shard.is_due());
}

#[test]
fn a_transaction_is_held_for_all_of_its_data() {
    let mut shard = Shard::new();
    shard.writer.check("SET k v", "+OK");
    assert!(!shard.is_held("MULTI"));
    assert!(!shard.is_held("GET k"), "it is queued");
    assert!(shard.is_held("EXEC"));
    assert!(!shard.is_due());
    shard.acknowledge();
    assert!(shard.is_due());
    shard.writer.check("SET k w", "+OK");
    for (line, is_held) in [("GET other", false), ("DBSIZE", true), ("MGET other k", true)] {
        shard.reader.check("MULTI", "+OK");
        shard.reader.check(line, "+QUEUED");
        assert_eq!(shard.is_held("EXEC"), is_held, "{line}");
    }
    // A transaction counts as a write to all of its stripes.
    shard.acknowledge();
    for line in ["MULTI", "SET a 1", "DEL k", "EXEC"] {
        shard.writer.run(line);
    }
    assert!(shard.is_held("GET a") && shard.is_held("GET k") && !shard.is_held("GET other"));
    // The offset of one transaction does not apply to the next command.
    shard.reader.check("MULTI", "+OK");
    shard.reader.check("CLIENT DURABILITY async", "+QUEUED");
    shard.reader.run("EXEC");
    shard.acknowledge();
    shard.reader.check("CLIENT DURABILITY quorum", "+OK");
    assert!(!shard.is_held("GET k"));
}

#[test]
fn the_reply_of_a_blocked_command_is_held() {
    let mut shard = Shard::new();
    shard.reader.check("XREAD BLOCK 0 STREAMS s 0", "");
    shard.reader.session.durable.held.clear();
    shard.writer.run("XADD s 1-1 f v");
    shard.reader.check("XREAD BLOCK 0 STREAMS s 0", "*1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v");
    assert!(shard.reader.session.durable.held[0].is_read && !shard.is_due());
    shard.acknowledge();
    assert!(shard.is_due());
    // The read ran before the node was demoted, which the connection notices only now.
    shard.reader.session.durable.held.clear();
    shard.reader.check("XREAD BLOCK 0 STREAMS s 1-1", "");
    shard.writer.run("XADD s 1-2 f v");
    let node = &shard.writer.node;
    node.barrier.run_exclusive(|| roles::set_upstream(node, Some(("h".into(), 1))));
    shard.reader.run("XREAD BLOCK 0 STREAMS s 1-1");
    let hold = shard.reader.session.durable.held.front().expect("a reply is held");
    assert!(node.replication.is_superseded(hold));
}

#[test]
fn the_only_candidate_needs_no_acknowledgement() {
    let mut shard = Shard::alone();
    shard.set_heirs(&[]);
    shard.writer.check("SET k v", "+OK");
    assert!(!shard.is_held("GET k"));
    assert!(shard.is_held("SET k w"), "there are too few for writes");
    // A candidate that is not in sync may lack later writes.
    shard.replica = shard.enter(Some(id(2)));
    shard.set_heirs(&[id(2)]);
    assert!(!shard.is_held("GET k"), "what was shown already lasts");
    shard.writer.check("SET k x", "+OK");
    assert!(shard.is_held("GET k"));
    shard.acknowledge();
    assert!(shard.is_due());
    // A replica that is no longer a candidate is not waited for.
    shard.writer.check("SET k y", "+OK");
    shard.set_heirs(&[id(2), id(3)]);
    shard.acknowledge();
    assert!(shard.is_held("GET k"));
    shard.set_heirs(&[id(2)]);
    assert!(shard.is_due());
    shard.writer.node.replication.set_quorum(QuorumRule::Unreachable, QuorumRule::Unreachable, QuorumRule::Unreachable);
    shard.writer.check("SET k z", "+OK");
    shard.acknowledge();
    assert!(shard.is_held("GET k"), "a node without its lease knows no candidates");
}

/// A replica that the topology has promoted.
fn promoted(is_shared: bool) -> Shard {
    let mut shard = Shard::alone();
    let node = shard.writer.node.clone();
    node.barrier.run_exclusive(|| roles::set_upstream(&node, Some(("h".into(), 1))));
    let replication = &node.replication;
    let generation = replication.goal().generation;
    if is_shared {
        replication.start_stream_at(generation, ("a".repeat(40), 700, Ancestry::default()), 0).expect("it is followed");
    }
    let mut primary = shard.writer.connect();
    primary.session.kind = SessionKind::Primary;
    primary.check("SET k v", "+OK");
    replication.relay(generation, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n", 0).expect("it is followed");
    assert!(!shard.is_held("GET k"), "a replica answers as it is");
    let is_known = replication.is_synced_with_upstream();
    assert_eq!(is_known, is_shared);
    node.barrier.run_exclusive(|| {
        roles::set_upstream(&node, None);
        if is_known {
            replication.set_former_primary(id(1));
        }
    });
    shard
}

#[test]
fn a_promoted_replica_holds_reads_until_the_others_have_its_data() {
    let mut shard = promoted(true);
    shard.set_heirs(&[id(1)]);
    assert!(!shard.is_held("GET k"), "the previous primary has it, too");
    shard.set_heirs(&[id(1), id(3)]);
    shard.writer.check("SET a 1", "+OK");
    shard.set_heirs(&[id(1)]);
    assert!(shard.is_held("GET a") && !shard.is_held("GET k"));

    for (is_shared, candidates) in [(true, &[id(1), id(3)][..]), (false, &[id(1)])] {
        let mut shard = promoted(is_shared);
        shard.set_heirs(candidates);
        assert!(shard.is_held("GET k") && shard.is_held("GET any"), "{is_shared}");
        assert!(!shard.is_due());
        shard.replica = shard.enter(Some(*candidates.last().expect("there are some")));
        shard.acknowledge();
        assert!(shard.is_due());
    }
}

#[test]
fn held_replies_are_outdated_after_a_demotion() {
    let mut shard = Shard::new();
    shard.writer.check("SET k v", "+OK");
    assert!(shard.is_held("GET k"));
    let node = shard.writer.node.clone();
    node.barrier.run_exclusive(|| roles::set_upstream(&node, Some(("h".into(), 1))));
    node.barrier.run_exclusive(|| roles::set_upstream(&node, None));
    shard.replica = shard.enter(None);
    shard.writer.check("SET k w", "+OK");
    shard.acknowledge();
    let hold = shard.reader.session.durable.held.front().expect("it is held");
    assert!(node.replication.is_superseded(hold) && !node.replication.may_send(hold));
}

#[test]
fn a_reconnecting_node_replaces_its_earlier_link() {
    let shard = Shard::alone();
    let replication = &shard.writer.node.replication;
    let (other, first) = (shard.enter(Some(id(3))), shard.enter(Some(id(2))));
    shard.enter(Some(id(2)));
    assert!(replication.next_chunk(first, false).is_err(), "it is lost");
    assert!(replication.next_chunk(other, false).is_ok());
}

#[test]
fn bytes_in_flight_are_kept_for_a_reconnecting_node() {
    for has_left in [false, true] {
        let mut shard = Shard::alone();
        let node = shard.writer.node.clone();
        let link = shard.enter(Some(id(2)));
        let value = "v".repeat(1 << 20);
        shard.writer.check(&format!("SET k {value}"), "+OK");
        let acknowledged = shard.end();
        node.replication.record_ack(link, acknowledged);
        let more = |shard: &mut Shard| (0..2).for_each(|_| shard.writer.check(&format!("SET k {value}"), "+OK"));
        more(&mut shard);
        // Send everything, which is more than the backlog holds. The first third has arrived.
        while node.replication.next_chunk(link, false).expect("it is not lost").is_some() {}
        if has_left {
            node.replication.detach(link);
        }
        // The next write trims the bytes that are no longer needed.
        more(&mut shard);
        let client = shard.writer.connect().session.client.clone();
        let replica_info =
            |node| ReplicaInfo { client: client.clone(), host: "h".into(), port: 1, never_acks: false, node };
        let history = node.replication.id();
        assert!(node.replication.attach_partial(replica_info(Some((id(2), 1))), &history, acknowledged).is_some());
        assert!(
            node.replication.attach_partial(replica_info(None), &history, 0).is_none(),
            "it was trimmed all the same"
        );
    }
}
