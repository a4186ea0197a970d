//! Tests of held replies, and of requests that run in rounds.

use super::{Connection, NextAction, WorkerScratch};
use larder_engine::replication::{QuorumRule, ReplicaInfo, ReplicaPhase};
use larder_operations::roles;
use larder_pipeline::testing::TestClient;
use larder_replication::command_encoding::push_command;
use larder_testing::Random;
use std::collections::BTreeSet;
use std::time::Duration;

/// A connection with durability `quorum` to a node with one replica.
struct HeldReplies {
    client: TestClient,
    connection: Connection,
    replica: u64,
}

impl HeldReplies {
    fn new() -> HeldReplies {
        let client = TestClient::new();
        let other = client.connect();
        let replica_info = ReplicaInfo {
            client: other.session.client.clone(),
            host: "h".into(),
            port: 1,
            never_acks: false,
            node: None,
        };
        let replica = client
            .node
            .barrier
            .run_exclusive(|| client.node.replication.attach_for_full_resync(&client.node.store, replica_info))
            .number;
        client.node.replication.set_phase(replica, ReplicaPhase::Online);
        let mut held = HeldReplies { client, connection: Connection::new(other.session), replica };
        held.type_in("CLIENT DURABILITY quorum");
        held.check("+OK");
        held
    }

    fn type_in(&mut self, line: &str) {
        let engine = self.client.node.clone();
        let mut pass = engine.barrier.enter(0);
        let line = format!("{line}\r\n");
        self.connection.receive(line.as_bytes(), &engine, &mut WorkerScratch::default(), &mut pass);
    }

    /// Releases held replies, and checks what is sent.
    #[track_caller]
    fn check(&mut self, expected: &str) {
        self.connection.release(&self.client.node);
        let sent = self.connection.output().to_vec();
        assert_eq!(String::from_utf8_lossy(&sent).trim_end().replace("\r\n", " "), expected);
        self.connection.sent(sent.len(), &mut WorkerScratch::default());
    }

    fn acknowledge(&self) {
        self.client.node.replication.record_ack(self.replica, self.client.node.replication.offset());
    }
}

#[test]
fn replies_are_sent_in_order_once_their_writes_are_acknowledged() {
    let mut held = HeldReplies::new();
    held.client.check("SET old 1", "+OK");
    let old = held.client.node.replication.offset();
    for line in ["SET k v", "GET old", "GET k", "PING"] {
        held.type_in(line);
    }
    held.check("");
    held.client.node.replication.record_ack(held.replica, old);
    held.check("");
    held.acknowledge();
    held.check("+OK $1 1 $1 v +PONG");
}

#[test]
fn a_read_without_acknowledgement_in_time_gets_an_error() {
    let mut held = HeldReplies::new();
    held.client.clock.stop_at(1_000_000);
    held.client.check("SET k v", "+OK");
    held.type_in("GET k");
    held.type_in("PING");
    held.check("");
    held.client.clock.stop_at(1_000_999);
    held.type_in("SET k w");
    held.check("");
    held.client.clock.stop_at(1_001_000);
    held.check(
        "-NOTDURABLE The data that was read may still be lost: durability quorum was not reached within 1000 ms +PONG",
    );
    held.client.clock.stop_at(1_001_999);
    held.check("-NOTDURABLE Only the primary has the write: durability quorum was not reached within 1000 ms");
}

#[test]
fn a_former_primary_rejects_held_replies_at_once() {
    let mut held = HeldReplies::new();
    held.client.check("SET k v", "+OK");
    held.type_in("GET k");
    held.check("");
    let engine = held.client.node.clone();
    engine.barrier.run_exclusive(|| roles::set_upstream(&engine, Some(("h".into(), 1))));
    held.check(
        "-NOTDURABLE The data that was read may still be lost: this node stopped being the primary before durability quorum was reached",
    );
}

#[test]
fn reads_after_the_end_of_the_lease_get_an_error() {
    let mut client = TestClient::in_cluster();
    client.check("SETRANGE {k}long 67108864 x", ":67108865");
    let other = client.connect();
    let mut held = HeldReplies { client, connection: Connection::new(other.session), replica: 0 };
    let engine = held.client.node.clone();
    let empty = || QuorumRule::All(BTreeSet::new());
    engine.replication.set_quorum(empty(), empty(), empty());
    held.type_in("CLIENT DURABILITY quorum");
    held.check("+OK");
    let mut batch = Vec::new();
    push_command(&mut batch, [&b"GET"[..], b"k"].into_iter());
    // The whole batch is admitted while the node has its lease, and runs longer than the lease lasts.
    (0..60).for_each(|_| push_command(&mut batch, [&b"BITCOUNT"[..], b"{k}long"].into_iter()));
    push_command(&mut batch, [&b"GET"[..], b"k"].into_iter());
    let epoch = engine.cluster.view().own_shard().expect("it has a shard").epoch;
    let until = engine.cluster.now() + Duration::from_millis(20);
    engine.cluster.set_lease(epoch, until);
    let mut pass = engine.barrier.enter(0);
    held.connection.receive(&batch, &engine, &mut WorkerScratch::default(), &mut pass);
    drop(pass);
    assert!(engine.cluster.now() > until, "counting takes longer");
    held.connection.release(&engine);
    let sent = String::from_utf8_lossy(held.connection.output()).into_owned();
    assert!(sent.starts_with("$-1\r\n"), "{}", &sent[..sent.len().min(100)]);
    let last = sent.lines().last().expect("there are replies");
    assert!(
        last.starts_with("-NOTDURABLE The data that was read") && last.contains("stopped being the primary"),
        "{last}"
    );
}

/// Two connections of one worker. Each uses its own keys.
struct TwoConnections {
    client: TestClient,
    connections: [Connection; 2],
    scratch: WorkerScratch,
    /// Reads that ran in a round.
    held: usize,
}

impl TwoConnections {
    fn new() -> TwoConnections {
        let client = TestClient::stopped_at(1_700_000_000_000);
        let connections = [0, 1].map(|_| Connection::new(client.connect().session));
        TwoConnections { client, connections, scratch: WorkerScratch::default(), held: 0 }
    }

    /// Reads from both connections and runs the requests, optionally in a round. Returns the output.
    fn read(&mut self, pieces: [&[u8]; 2], in_round: bool) -> [String; 2] {
        let engine = self.client.node.clone();
        let (mut pass, mut buffer, mut held) = (engine.barrier.enter(0), Vec::new(), Vec::new());
        for (connection, piece) in self.connections.iter_mut().zip(pieces) {
            let start = buffer.len();
            buffer.extend_from_slice(piece);
            let one = if in_round { connection.prepare(&buffer, start, &engine, &mut self.scratch) } else { None };
            match one {
                Some(one) => held.push((connection, one)),
                None => {
                    buffer.truncate(start);
                    connection.receive(piece, &engine, &mut self.scratch, &mut pass);
                }
            }
        }
        self.held += held.len();
        for (connection, one) in held {
            connection.run_prepared(one, &buffer, &engine, &mut self.scratch, &mut pass);
        }
        Connection::clear_prepared(&mut self.scratch);
        self.connections.each_mut().map(|connection| {
            let mut sent = Vec::new();
            loop {
                while !connection.output().is_empty() {
                    sent.extend_from_slice(connection.output());
                    connection.sent(connection.output().len(), &mut self.scratch);
                }
                if connection.next_action() != NextAction::Run {
                    return sent.escape_ascii().to_string();
                }
                connection.run(&engine, &mut self.scratch, &mut pass);
            }
        })
    }
}

#[test]
fn rounds_give_the_same_replies_as_single_reads_however_requests_are_split() {
    for seed in larder_testing::seeds(60) {
        let mut random = Random::new(seed);
        let (mut rounds, mut single) = (TwoConnections::new(), TwoConnections::new());
        let mut line = |own: usize| {
            let key = format!("{own}:{}", random.below(4));
            let line = match random.below(16) {
                0..4 => format!("GET {key}"),
                4..7 => format!("SET {key} {}", "x".repeat(random.below(40))),
                7 => "ECHO x".to_owned(),
                8 => format!("RPUSH {key} a b"),
                9 => format!("LRANGE {key} 0 -1"),
                10 => "MULTI".to_owned(),
                11 => "EXEC".to_owned(),
                12 => format!("SELECT {}", random.below(2)),
                13 => format!("DEL {key}"),
                14 => format!("GET {key} {key}"),
                _ => format!("SETRANGE {key} 70000 x"),
            };
            let mut request = Vec::new();
            push_command(&mut request, line.split(' ').map(str::as_bytes).collect::<Vec<_>>().into_iter());
            request
        };
        let streams = [0, 1].map(|own| (0..120).flat_map(|_| line(own)).collect::<Vec<u8>>());
        let mut at = [0; 2];
        while (0..2).any(|own| at[own] < streams[own].len()) {
            let pieces = [0, 1].map(|own| {
                let from = at[own];
                // Most cuts are at the end of a request. Some are just before its last byte.
                let cut = (from + 1 + random.below(300)).min(streams[own].len());
                let ends =
                    streams[own][cut..].iter().position(|&byte| byte == b'*').map_or(streams[own].len(), |to| cut + to);
                at[own] = if random.below(4) == 0 { cut } else { ends - (random.below(8) == 0) as usize };
                at[own] = at[own].max(from);
                &streams[own][from..at[own]]
            });
            let (seen, expected) = (rounds.read(pieces, true), single.read(pieces, false));
            assert_eq!(
                seen,
                expected,
                "seed {seed}: {}",
                pieces.map(|piece| piece.escape_ascii().to_string()).join(" | ")
            );
        }
        assert!(rounds.held > 5, "seed {seed}: only {} reads were held", rounds.held);
    }
}
