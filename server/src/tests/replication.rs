//! The two ends of a replication link, as `net::feed` and `net::follow` run them on sockets.

use super::network::{Network, Socket};
use super::world::number_at;
use super::{ms, secs};
use crate::net::connection::{Connection, WorkerScratch};
use crate::net::follow::{StreamApplier, handshake_options};
use larder_engine::Engine;
use larder_engine::replication::{AttachedReplica, LinkState, ReplicaInfo, ReplicaPhase, SyncRequest};
use larder_operations::full_resync::SnapshotReceiver;
use larder_operations::snapshot::{self, SnapshotContent};
use larder_replication::handshake::{HandshakeAction, SyncHandshake};
use larder_wire::resp::encode_request;
use std::net::SocketAddr;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const KEEPALIVE_EVERY: Duration = ms(250);
const ACK_EVERY: Duration = ms(200);
const SILENCE_MAX: Duration = secs(3);

/// The primary's end.
pub struct Feed {
    socket: Socket,
    pub connection: Connection,
    number: u64,
    /// Whether the replica has to acknowledge its snapshot before the stream follows.
    awaits_first_ack: bool,
    sent_at: Duration,
}

impl Feed {
    /// Answers the `PSYNC` that a connection has sent.
    pub fn start(engine: &Engine, socket: Socket, mut connection: Connection) -> Feed {
        let session = &mut connection.session;
        let Some(SyncRequest::Partial { id, next, .. }) = session.link.sync_request.take().map(|it| *it) else {
            panic!("replicas send PSYNC");
        };
        session.client.is_replica.store(true, Relaxed);
        let handshake = session.link.handshake.as_mut().expect("replicas introduce themselves");
        let replica = ReplicaInfo {
            host: String::new(),
            port: handshake.port,
            never_acks: false,
            node: handshake.node.map(|node| (node, handshake.memory)),
            client: session.client.clone(),
        };
        let mut attached = engine.replication.attach_partial(replica.clone(), &id, (next - 1) as u64);
        let mut file = Vec::new();
        if attached.is_none() {
            let mut attach =
                || attached = Some(engine.replication.attach_for_full_resync(&engine.store, replica.clone()));
            let mut sink = |bytes: &[u8]| std::io::Write::write_all(&mut file, bytes);
            snapshot::send(engine, handshake.rdb_version(), SnapshotContent::All, &mut attach, &mut sink).unwrap();
        }
        let AttachedReplica { number, id, offset } = attached.unwrap();
        let ancestry = engine.replication.ancestry(&id).encode();
        let names = if ancestry.is_empty() { String::new() } else { format!(" {ancestry}") };
        let answer = match file.len() {
            0 => format!("+CONTINUE {id}{names}\r\n"),
            len => format!("+FULLRESYNC {id} {offset}{names}\r\n${len}\r\n"),
        };
        socket.send(answer.as_bytes());
        socket.send(&file);
        handshake.number = Some(number);
        Feed { socket, connection, number, awaits_first_ack: !file.is_empty(), sent_at: engine.cluster.now() }
    }

    /// Returns `None` once the link has ended.
    pub fn step(&mut self, engine: &Engine, scratch: &mut WorkerScratch) -> Option<()> {
        let bytes = self.socket.receive().filter(|_| !self.connection.session.client.is_killed())?;
        if !bytes.is_empty() {
            let mut pass = engine.barrier.enter(0);
            self.connection.receive(&bytes, engine, scratch, &mut pass);
            self.connection.run_stream(engine, scratch, &mut pass, &mut |_| ControlFlow::Continue(())).ok()?;
        }
        if self.awaits_first_ack {
            if !self.connection.session.link.has_acked {
                return Some(());
            }
            self.awaits_first_ack = false;
            engine.replication.set_phase(self.number, ReplicaPhase::Online);
        }
        while let Some(chunk) = engine.replication.next_chunk(self.number, true).ok()? {
            self.socket.send(chunk.bytes());
        }
        engine.replication.note_sent(self.number);
        if engine.cluster.now() >= self.sent_at + KEEPALIVE_EVERY {
            self.sent_at = engine.cluster.now();
            self.socket.send(b"\n");
        }
        Some(())
    }

    pub fn lacks_writes(&self, engine: &Engine) -> bool {
        engine.replication.awaits_ack(self.number, engine.replication.offset())
    }

    pub fn detach(&self, engine: &Engine) {
        engine.replication.detach(self.number);
    }
}

enum Phase {
    Handshake(Box<SyncHandshake>),
    /// The cluster has to take the node out of the in-sync set before it drops its data.
    Renouncing(HandshakeAction),
    Receiving(Box<SnapshotReceiver>),
    Streaming(Box<StreamApplier>),
}

/// The replica's end.
pub struct Follower {
    socket: Socket,
    generation: u64,
    db: usize,
    phase: Phase,
    input: Vec<u8>,
    heard_at: Duration,
    acked_at: Duration,
    announced_epoch: Option<u64>,
}

impl Follower {
    /// Connects to the node's primary, if it has one.
    pub fn connect(engine: &Engine, network: &Arc<Network>, node: u8) -> Option<Follower> {
        let goal = engine.replication.goal();
        let socket = network.connect(node, number_at(goal.upstream.as_ref()?.1))?;
        engine.replication.set_link(goal.generation, LinkState::Connecting).ok()?;
        let options = handshake_options(engine, &goal);
        Some(Follower {
            socket,
            generation: goal.generation,
            db: goal.db,
            announced_epoch: options.node.as_ref().map(|(_, data_epoch)| *data_epoch),
            phase: Phase::Handshake(Box::new(SyncHandshake::new(options))),
            input: Vec::new(),
            heard_at: engine.cluster.now(),
            acked_at: Duration::ZERO,
        })
    }

    /// Returns `None` once the link has to be closed.
    pub fn step(&mut self, engine: &Arc<Engine>) -> Option<()> {
        let (now, bytes) = (engine.cluster.now(), self.socket.receive()?);
        if !bytes.is_empty() {
            self.heard_at = now;
        }
        if now > self.heard_at + SILENCE_MAX
            || !engine.replication.is_current(self.generation)
            || engine.life.is_sealed()
        {
            return None;
        }
        self.input.extend(bytes);
        match &mut self.phase {
            Phase::Handshake(handshake) => {
                handshake.feed(&std::mem::take(&mut self.input));
                match handshake.advance().ok()? {
                    HandshakeAction::Read => {}
                    HandshakeAction::Send(bytes) => self.socket.send(&bytes),
                    answer => {
                        engine.cluster.note_primary_serves();
                        self.input = handshake.take_rest();
                        if let HandshakeAction::Continue { id, ancestry } = answer {
                            engine.replication.continue_stream(self.generation, id, ancestry).ok()?;
                            return self.start_stream(engine);
                        }
                        engine.cluster.set_renouncing(true);
                        self.phase = Phase::Renouncing(answer);
                    }
                }
            }
            Phase::Renouncing(_) if engine.cluster.view().is_promotable() => self.heard_at = now,
            Phase::Renouncing(answer) => {
                let HandshakeAction::FullResync { id, offset, ancestry, snapshot } = answer.clone() else {
                    unreachable!()
                };
                engine.cluster.set_renouncing(false);
                let receiver = SnapshotReceiver::start(engine, self.generation, (id, offset, ancestry), snapshot);
                self.phase = Phase::Receiving(Box::new(receiver.ok()?));
            }
            Phase::Receiving(receiver) => {
                if receiver.feed(engine, &std::mem::take(&mut self.input)).ok()? {
                    self.input = receiver.finish(engine, &mut || ()).ok()?;
                    self.db = engine.replication.selected();
                    return self.start_stream(engine);
                }
            }
            Phase::Streaming(_) if self.input.is_empty() && now < self.acked_at + ACK_EVERY => {}
            Phase::Streaming(applier) => {
                let offset = applier.apply(&std::mem::take(&mut self.input)).ok()?;
                if applier.take_ack_request() || now >= self.acked_at + ACK_EVERY {
                    self.acked_at = now;
                    self.acknowledge(engine, offset);
                }
            }
        }
        Some(())
    }

    fn start_stream(&mut self, engine: &Arc<Engine>) -> Option<()> {
        engine.replication.set_link(self.generation, LinkState::Connected).ok()?;
        let address = SocketAddr::from(([127, 0, 0, 1], 1));
        self.phase =
            Phase::Streaming(Box::new(StreamApplier::new(engine, self.generation, self.db, (address, address))));
        Some(())
    }

    fn acknowledge(&mut self, engine: &Engine, offset: u64) {
        let mut out = Vec::new();
        let current = engine.cluster.replica_identity().map(|(_, data_epoch)| data_epoch);
        if let Some(data_epoch) = current.filter(|_| current != self.announced_epoch) {
            self.announced_epoch = current;
            encode_request(&["REPLCONF", "memory", &data_epoch.to_string()], &mut out);
        }
        encode_request(&["REPLCONF", "ACK", &offset.to_string()], &mut out);
        self.socket.send(&out);
    }

    pub fn close(self, engine: &Engine) {
        engine.cluster.set_renouncing(false);
        if let Phase::Receiving(receiver) = self.phase {
            receiver.abort(engine);
        }
        let _ = engine.replication.set_link(self.generation, LinkState::Connect);
    }
}
