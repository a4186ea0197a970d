//! One run of a node, from its start to its exit. Each step does the work of all its threads.

use super::disk::Folder;
use super::mover::Mover;
use super::network::{Mail, Network, Socket};
use super::replication::{Feed, Follower};
use super::world::{Shape, number_of};
use super::{ms, secs};
use crate::net::bus::{RequestQueue, queue_requests, request_result};
use crate::net::connection::{Connection, NextAction, WorkerScratch};
use larder_cluster::bus::Message;
use larder_cluster::consensus::MemberId;
use larder_cluster::consensus::journal::{Journal, JournalOwner, JournalStart, RecoveredLog};
use larder_cluster::control_plane::{ControlError, ControlPlane, ControlRequest, LocalNode, TICK};
use larder_cluster::id::Id;
use larder_cluster::joining::{JoinAttempt, JoinStep};
use larder_cluster::orchestrator::OrchestratorSettings;
use larder_cluster::shard_lease::{LENGTH_MAX, LeaseMessage, ShardLeases};
use larder_cluster::topology::{NodeFacts, Topology, TopologyChange};
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::cluster::ClusterRequest;
use larder_engine::replication::{Completeness, Provenance};
use larder_engine::saving::SaveError;
use larder_engine::session::Session;
use larder_operations::last_stop::LastStop;
use larder_operations::loading::SnapshotLoader;
use larder_operations::member::{Member, abandon_delay};
use larder_operations::snapshot::{self, SnapshotTarget};
use larder_operations::{life, roles, shard_role};
use larder_persist::rdb::RdbVersion;
use larder_persist::rdb::file_write::FileChecksum;
use larder_pipeline::maintenance;
use larder_pipeline::testing::{cluster_node, facts, id};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

const CLUSTER: Id = Id::new([99; 20]);

const REDIAL_DELAY: Duration = ms(100);
const SAVE_RETRY: Duration = secs(5);
const FINAL_SEND_MIN: Duration = secs(2);

enum Membership {
    Joining(Box<JoinAttempt>),
    Joined(Box<ControlPlane<Folder>>, Box<ShardLeases>),
}

/// What the disk is busy with.
enum DiskWork {
    Load,
    Save { file: Vec<u8>, changes: u64, flushes: u64, occasion: Occasion },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Background,
    Seal,
    Exit,
}

/// How far a node has got that has stopped serving.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Closing {
    Replies,
    Stream { until: Duration },
    Files,
    Exited,
}

pub struct Process {
    pub engine: Arc<Engine>,
    /// Until then the process does not run.
    pub paused_until: Duration,
    /// Whether a save point has been reached.
    pub is_save_due: bool,
    node: u8,
    network: Arc<Network>,
    folder: Folder,
    founders: u8,
    replicas: u8,
    membership: Membership,
    member: Member,
    requests: RequestQueue,
    tick_at: Duration,
    scratch: WorkerScratch,
    served: Vec<(Socket, Connection)>,
    feeds: Vec<Feed>,
    follower: Option<Follower>,
    dial_at: Duration,
    mover: Option<Mover>,
    /// With the time at which it ends.
    disk_work: Option<(Duration, DiskWork)>,
    wants_seal_save: bool,
    saved_at: Duration,
    /// How often the engine had emptied its snapshot at the last step.
    flushes: u64,
    closing: Closing,
    span: tracing::Span,
}

impl Process {
    pub fn start(network: &Arc<Network>, shape: Shape, node: u8, folder: &Folder) -> Process {
        let span = tracing::info_span!("node", node);
        let _entered = span.clone().entered();
        let now = network.time();
        let engine = cluster_node(network.clone(), id(node), now.as_millis() as u64 + 1, &shape.settings());
        engine.settings.set(&[b"save", b"3600 1"], true, &mut |_| Ok(())).unwrap();
        engine.cluster.set_secret(b"secret");
        network.listen(node);
        let raft_number = folder.0.lock().raft_number;
        let position = (node == 1).then_some((1, 1));
        let mut process = Process {
            paused_until: now,
            is_save_due: false,
            node,
            network: network.clone(),
            folder: folder.clone(),
            founders: shape.nodes,
            replicas: shape.replicas,
            membership: Membership::Joining(Box::new(JoinAttempt::new(id(node), facts_of(node, &engine), position))),
            member: Member::new(raft_number.is_some()),
            requests: queue_requests(&engine),
            tick_at: now,
            scratch: WorkerScratch::default(),
            served: Vec::new(),
            feeds: Vec::new(),
            follower: None,
            dial_at: now,
            mover: Some(Mover::new(&engine, network, node)),
            disk_work: None,
            wants_seal_save: false,
            saved_at: now,
            flushes: 0,
            closing: Closing::Replies,
            span,
            engine,
        };
        process.begin_load();
        if let Some(number) = raft_number {
            process.become_member(number, Journal::open(folder.clone(), owner(node, number)).unwrap(), true);
            process.step_control();
        }
        process
    }

    pub fn has_exited(&self) -> bool {
        self.closing == Closing::Exited
    }

    pub fn step(&mut self) {
        if self.network.time() < self.paused_until {
            return;
        }
        let _entered = self.span.clone().entered();
        if self.engine.is_stopping() {
            self.close();
        } else {
            self.step_bus();
            self.serve();
            self.follow();
            self.mover.iter_mut().for_each(Mover::step);
            if !self.wants_seal_save
                && !matches!(self.disk_work, Some((_, DiskWork::Save { occasion: Occasion::Seal, .. })))
            {
                self.wants_seal_save = life::step(&self.engine);
            }
        }
        self.feed();
        self.step_disk();
    }

    // --- the bus

    fn step_bus(&mut self) {
        let (engine, now) = (self.engine.clone(), self.engine.cluster.now());
        let is_tick = self.network.time() >= self.tick_at;
        if is_tick {
            self.tick_at = self.network.time() + TICK;
            engine.replication.tick(&engine.settings, &engine.barrier, &engine.store, 1);
        }
        let mail = self.network.take_mail(self.node);
        let Membership::Joined(control, leases) = &mut self.membership else { return self.join(mail) };
        for (from, mail) in mail {
            match mail {
                Mail::Message(_, Message::Lease(message)) => {
                    if let LeaseMessage::Release { shard, epoch } = message {
                        engine.cluster.note_release(shard, epoch);
                    }
                    leases.receive(now, id(from), message);
                }
                Mail::Message(number, message) => control.receive(now, (id(from), number), message).unwrap(),
                Mail::Refusal => {
                    control.peer_unreachable(id(from));
                    control.peer_gone(id(from));
                }
            }
        }
        while let Ok((ticket, request)) = self.requests.try_recv() {
            let ClusterRequest::Change(change) = request else { panic!("nothing sends {request:?}") };
            control.submit(now, ticket, ControlRequest::Change(change));
        }
        if is_tick
            && let Some(epoch) =
                self.member.tick(&engine, control, leases.primary_contact(now), || leases.quiet_shards(now))
        {
            leases.relinquish(epoch);
        }
        self.step_control();
    }

    fn step_control(&mut self) {
        let Membership::Joined(control, leases) = &mut self.membership else { return };
        let (engine, now, me) = (&self.engine, self.engine.cluster.now(), (self.node, control.me().number));
        let out = match control.step() {
            Err(ControlError::Journal(_)) if self.folder.0.lock().reserve.is_some() => Default::default(),
            out => out.unwrap(),
        };
        if let Some(view) = out.lease_view {
            leases.set_view(now, view);
        }
        leases.tick(now);
        let (epoch, until) = leases.lease().unwrap_or_default();
        engine.cluster.set_lease(epoch, until);
        let wait_max = engine.settings.cluster_node_timeout() + LENGTH_MAX;
        engine.cluster.set_renewing(leases.lapse().is_some_and(|lapse| lapse < wait_max));
        if out.topology_changed {
            self.member.install(engine, control.topology().clone());
        }
        for notice in out.notices {
            tracing::info!("{}", notice.text);
        }
        for (ticket, outcome) in out.outcomes {
            engine.cluster.complete_request(ticket, request_result(outcome));
        }
        let of_leases = leases.take_messages().into_iter().map(|(to, message)| (to, Message::Lease(message)));
        for (to, message) in out.messages.into_iter().chain(of_leases) {
            self.network.post(me, number_of(to), message);
        }
    }

    fn join(&mut self, mail: Vec<(u8, Mail)>) {
        let Membership::Joining(attempt) = &mut self.membership else { return };
        let now = self.engine.cluster.now();
        // The founders start together, and only the first is a member then.
        let members = 1..=if self.node <= self.founders { 1 } else { self.founders };
        for other in self.network.listening().into_iter().filter(|other| *other != self.node && members.contains(other))
        {
            attempt.peer_seen(id(other), Some(CLUSTER));
        }
        for (from, mail) in mail {
            match mail {
                Mail::Message(_, Message::ChangeOutcome { outcome, .. }) => {
                    attempt.handle_outcome(now, id(from), outcome)
                }
                Mail::Message(..) => {}
                Mail::Refusal => attempt.peer_gone(id(from)),
            }
        }
        let (number, start) = match attempt.next(now) {
            JoinStep::Wait => return,
            JoinStep::Ask { node, change } => {
                return self.network.post((self.node, 0), number_of(node), Message::Propose { number: 1, change });
            }
            JoinStep::Joined { number, .. } => (number, JournalStart::Join),
            JoinStep::Found { .. } => {
                let mut topology = Topology::default();
                let found = TopologyChange::FoundCluster { cluster: CLUSTER, first: 1, replicas_wanted: self.replicas };
                topology.apply(1, &found).unwrap();
                (1, JournalStart::Found { voters: BTreeSet::from([MemberId(1)]), state: topology.encode() })
            }
        };
        // On a full disk, the next step tries again.
        if let Ok(log) = Journal::create(self.folder.clone(), owner(self.node, number), start) {
            self.folder.0.lock().raft_number = Some(number);
            self.become_member(number, log, false);
        }
    }

    fn become_member(&mut self, number: u64, log: (Journal<Folder>, RecoveredLog), is_restart: bool) {
        let me = LocalNode { node: id(self.node), number, facts: facts_of(self.node, &self.engine) };
        let leases = ShardLeases::new(self.engine.cluster.now(), (me.node, me.facts.incarnation), is_restart)
            .with_abandon_delay(abandon_delay(&self.engine));
        // Few rounds of moves keep a history short.
        let settings = OrchestratorSettings {
            founding_nodes: self.founders.into(),
            moves_min: 2048,
            moves_max: 4096,
            ..OrchestratorSettings::default()
        };
        let control = ControlPlane::new(me, settings, log).unwrap();
        self.membership =
            Membership::Joined(Box::new(if is_restart { control.after_restart() } else { control }), Box::new(leases));
    }

    // --- connections

    fn serve(&mut self) {
        let engine = &*self.engine;
        for socket in self.network.accept(self.node) {
            let address = SocketAddr::from(([127, 0, 0, 1], 1));
            let client = Arc::new(Client::new(engine.clients.next_id(), address, address, -1, 0, engine.clock.clone()));
            engine.clients.add(client.clone());
            self.served.push((socket, Connection::new(Session::new(client, true))));
        }
        for (socket, mut connection) in std::mem::take(&mut self.served) {
            let Some(bytes) = socket.receive().filter(|_| !connection.session.client.is_killed()) else {
                maintenance::disconnect(engine, connection.session);
                continue;
            };
            let mut pass = engine.barrier.enter(0);
            if matches!(connection.next_action(), NextAction::Wait { .. }) && !engine.is_stopping() {
                connection.run(engine, &mut self.scratch, &mut pass);
            }
            if !bytes.is_empty() {
                connection.receive(&bytes, engine, &mut self.scratch, &mut pass);
            }
            loop {
                connection.release(engine);
                let sent = connection.output().len();
                socket.send(connection.output());
                connection.sent(sent, &mut self.scratch);
                if connection.next_action() == NextAction::Run {
                    connection.run(engine, &mut self.scratch, &mut pass);
                } else if sent == 0 {
                    break;
                }
            }
            drop(pass);
            match connection.next_action() {
                NextAction::HandOver => self.feeds.push(Feed::start(engine, socket, connection)),
                NextAction::Close => maintenance::disconnect(engine, connection.session),
                _ => self.served.push((socket, connection)),
            }
        }
    }

    fn feed(&mut self) {
        for feed in self.feeds.extract_if(.., |feed| feed.step(&self.engine, &mut self.scratch).is_none()) {
            feed.detach(&self.engine);
            maintenance::disconnect(&self.engine, feed.connection.session);
        }
    }

    fn follow(&mut self) {
        let (engine, now) = (&self.engine, self.network.time());
        if let Some(follower) = self.follower.take_if(|follower| follower.step(engine).is_none()) {
            follower.close(engine);
        }
        if self.follower.is_none() && now >= self.dial_at && !engine.loading.is_on() && !engine.life.is_sealed() {
            self.dial_at = now + REDIAL_DELAY;
            self.follower = Follower::connect(engine, &self.network, self.node);
        }
    }

    /// Takes the next step of a node that no longer serves.
    fn close(&mut self) {
        let now = self.network.time();
        match self.closing {
            Closing::Replies => {
                self.network.stop_listening(self.node);
                self.mover = None;
                self.follower.take().into_iter().for_each(|follower| follower.close(&self.engine));
                self.serve();
                if !self.served.iter().any(|(_, connection)| connection.has_held_replies()) {
                    self.served.clear();
                    life::end_stream(&self.engine);
                    self.closing = Closing::Stream { until: now + self.engine.stop_time_left().max(FINAL_SEND_MIN) };
                }
            }
            Closing::Stream { until } => {
                if now >= until || !self.feeds.iter().any(|feed| feed.lacks_writes(&self.engine)) {
                    self.feeds.clear();
                    self.closing = Closing::Files;
                }
            }
            Closing::Files if self.disk_work.is_none() => self.save_last(),
            Closing::Files | Closing::Exited => {}
        }
    }

    // --- files

    fn begin_load(&mut self) {
        let mut files = self.folder.0.lock();
        if files.snapshot.is_none() {
            files.last_stop = None;
            self.engine.loading.end_startup();
            return self.engine.barrier.run_exclusive(|| roles::settle_data(&self.engine));
        }
        self.engine.loading.begin(self.engine.clock.now_ms());
        self.disk_work = Some((self.network.time() + files.snapshot_time, DiskWork::Load));
        if let Some(LastStop::Primary(epoch) | LastStop::Replica(epoch)) = files.last_stop {
            self.engine.replication.set_final_epoch(epoch);
        }
        self.engine.barrier.run_exclusive(|| self.engine.replication.begin_replay(&self.engine.store));
    }

    fn finish_load(&mut self) {
        let (engine, mut files) = (&*self.engine, self.folder.0.lock());
        if let Some(file) = &files.snapshot {
            let mut loader = SnapshotLoader::new(engine, true);
            loader.reader.feed(file);
            assert!(loader.load_available(engine).unwrap());
            engine.saves.loaded(engine.change_count());
            engine.replication.follow_provenance(&loader.provenance);
            if let Some(place) = loader.place() {
                engine.barrier.run_exclusive(|| engine.replication.resume_stream(&place, true));
            }
        }
        let is_complete = matches!(files.last_stop.take(), Some(LastStop::Primary(_)));
        engine.replication.restore_completeness(if is_complete {
            Completeness::Complete
        } else {
            Completeness::Unknown
        });
        shard_role::discard_foreign_data(engine);
        engine.barrier.run_exclusive(|| {
            engine.replication.end_replay(&engine.store, true);
            roles::settle_data(engine);
        });
        engine.loading.end();
    }

    fn step_disk(&mut self) {
        let (engine, now) = (self.engine.clone(), self.network.time());
        if std::mem::replace(&mut self.flushes, engine.saves.flushes.load(Relaxed)) != self.flushes {
            self.folder.0.lock().snapshot = None;
        }
        match self.disk_work.take_if(|(end, _)| now >= *end) {
            Some((_, DiskWork::Load)) => self.finish_load(),
            Some((_, DiskWork::Save { file, changes, flushes, occasion })) => {
                self.finish_save((flushes == self.flushes).then_some(file), changes, occasion);
            }
            None if self.disk_work.is_some() || engine.is_stopping() => {}
            None if std::mem::take(&mut self.wants_seal_save) => self.begin_save(Occasion::Seal),
            None if engine.loading.is_on() || now < self.saved_at + SAVE_RETRY => {}
            None if self.is_save_due || engine.saves.lacks_imports() => self.begin_save(Occasion::Background),
            None => {}
        }
    }

    fn begin_save(&mut self, occasion: Occasion) {
        let engine = &*self.engine;
        engine.saves.begin().unwrap();
        engine.saves.has_new_records.store(false, Relaxed);
        let mut file = Vec::new();
        let changes = snapshot::write_snapshot(
            engine,
            RdbVersion::default(),
            SnapshotTarget::File,
            |begin| engine.barrier.run_exclusive(begin),
            &mut |bytes| file.write_all(bytes),
        );
        file.extend(FileChecksum::default().end(false));
        let work = DiskWork::Save { file, changes: changes.unwrap(), flushes: self.flushes, occasion };
        self.disk_work = Some((self.network.time() + self.folder.0.lock().snapshot_time, work));
    }

    fn finish_save(&mut self, file: Option<Vec<u8>>, changes: u64, occasion: Occasion) {
        let is_saved = self.folder.0.lock().reserve.is_none();
        tracing::info!(is_saved, "a save has ended");
        if is_saved {
            self.folder.0.lock().snapshot = file;
        }
        let result = &is_saved.then_some(changes).ok_or(SaveError::Thread(io::ErrorKind::StorageFull.into()));
        match occasion {
            Occasion::Background => self.engine.saves.end_in_background(result),
            Occasion::Seal | Occasion::Exit => self.engine.saves.end(result),
        };
        (self.is_save_due, self.saved_at) = (!is_saved, self.network.time());
        match occasion {
            Occasion::Background => {}
            Occasion::Seal => life::finish_save(&self.engine, is_saved),
            Occasion::Exit => self.exit(is_saved),
        }
    }

    fn save_last(&mut self) {
        let engine = &self.engine;
        if !life::writes_snapshot(engine) || engine.loading.is_on() {
            self.exit(false);
        } else if engine.replication.provenance() == Provenance::Discarded {
            self.folder.0.lock().snapshot = None;
            self.exit(false);
        } else if engine.saves.has_everything(engine.change_count()) {
            self.exit(true);
        } else {
            assert!(!engine.life.is_sealed(), "the data has changed after the save of a stop");
            self.begin_save(Occasion::Exit);
        }
    }

    fn exit(&mut self, is_saved: bool) {
        self.folder.0.lock().last_stop =
            LastStop::of(&self.engine, roles::position(&self.engine).epoch).filter(|_| is_saved);
        self.closing = Closing::Exited;
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.network.stop_listening(self.node);
    }
}

fn facts_of(node: u8, engine: &Engine) -> NodeFacts {
    NodeFacts { incarnation: engine.cluster.incarnation(), is_witness: false, ..facts(node) }
}

fn owner(node: u8, number: u64) -> JournalOwner {
    JournalOwner { cluster: CLUSTER, node: id(node), member: MemberId(number) }
}
