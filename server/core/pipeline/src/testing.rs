//! A node without a network for handler tests: command lines in, replies out.

use crate::dispatch::{Batch, BatchEnd};
use larder_base::quote;
use larder_cluster::id::{Id, ShardId};
use larder_cluster::slot_ranges::SlotRanges;
use larder_cluster::topology::{NodeEndpoint, NodeFacts, TopologyChange};
use larder_config::checked::SettingValues;
use larder_config::{Config, HostResources, LiveSettings, RawConfig, table};
use larder_engine::barrier::BarrierPass;
use larder_engine::clients::Client;
use larder_engine::clock::Clock;
pub use larder_engine::clock::testing::TestClock;
use larder_engine::cluster::Cluster;
use larder_engine::context::Wait;
use larder_engine::feature::Features;
use larder_engine::replication::ReplicaInfo;
use larder_engine::session::{Session, SessionKind};
use larder_engine::tls::NodeTls;
use larder_engine::{Engine, EngineParts};
use larder_operations::{life, roles, settings, topology, writes};
use larder_request::reply::Reply;
use larder_request::words::Span;
use larder_store::hash::KeyHasher;
use larder_store::{Store, StoreOptions};
use larder_wire::slot::Slot;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A connection to a test node.
pub struct TestClient {
    pub clock: Arc<TestClock>,
    pub node: Arc<Engine>,
    pub session: Session,
    reply: Reply,
    pub ended: BatchEnd,
}

impl Default for TestClient {
    fn default() -> TestClient {
        TestClient::new()
    }
}

impl TestClient {
    pub fn new() -> TestClient {
        TestClient::with(StoreOptions::default())
    }

    /// A node whose clock is stopped at a time in milliseconds since 1970.
    pub fn stopped_at(ms: u64) -> TestClient {
        let client = TestClient::new();
        client.clock.stop_at(ms);
        client
    }

    /// Stops the clock at the present time, so that TTLs and idle times are exact.
    pub fn stopped(self) -> TestClient {
        self.clock.stop_at(self.node.clock.now_ms());
        self
    }

    pub fn with(options: StoreOptions) -> TestClient {
        TestClient::with_settings(options, &[])
    }

    /// A node with settings that can only be set at startup.
    pub fn with_settings(options: StoreOptions, settings: &[(&str, &str)]) -> TestClient {
        let (node, clock) = node(options, settings, None, Features::default());
        writes::listen(&node);
        TestClient::on(node, clock)
    }

    pub fn with_features(features: Features) -> TestClient {
        let (node, clock) = node(StoreOptions::default(), &[], None, features);
        writes::listen(&node);
        TestClient::on(node, clock)
    }

    /// A node whose test handles the store's key changes itself.
    pub fn without_listener() -> TestClient {
        let (node, clock) = node(StoreOptions::default(), &[], None, Features::default());
        TestClient::on(node, clock)
    }

    /// Opens another connection to the same node.
    pub fn connect(&self) -> TestClient {
        TestClient::on(self.node.clone(), self.clock.clone())
    }

    /// The first node of a cluster with two shards, with the lease of its shard. Shard 1 consists of nodes 1 and 2 and
    /// serves the slots up to 8191. Shard 2 consists of nodes 3 and 4 and serves the others. Node 5 is a witness. The
    /// addresses are 10.0.0.1:7001 and so on, except that node 4 has a host name.
    pub fn in_cluster() -> TestClient {
        let client = TestClient::in_empty_cluster();
        client.change(&[TopologyChange::FoundCluster { cluster: Id::new([9; 20]), first: 0, replicas_wanted: 1 }]);
        for number in 1..=5 {
            let incarnation = if number == 1 { client.node.cluster.incarnation() } else { 1 };
            let facts = NodeFacts { incarnation, ..facts(number) };
            client.change(&[TopologyChange::Join { node: id(number), number: None, facts }]);
        }
        let half = |first, last| SlotRanges::checked(&[(first, last)]).expect("the range is valid");
        client.change(&[
            TopologyChange::NewShard { primary: id(1), replicas: vec![id(2)] },
            TopologyChange::NewShard { primary: id(3), replicas: vec![id(4)] },
            TopologyChange::Assign { shard: ShardId(1), slots: half(0, 8191) },
            TopologyChange::Assign { shard: ShardId(2), slots: half(8192, 16383) },
        ]);
        client.grant_lease();
        client
    }

    /// A node in cluster mode that does not know its cluster yet.
    pub fn in_empty_cluster() -> TestClient {
        let (node, clock) = node(StoreOptions::default(), &[], Some(id(1)), Features::default());
        writes::listen(&node);
        TestClient::on(node, clock)
    }

    /// Changes the topology and installs it.
    #[track_caller]
    pub fn change(&self, changes: &[TopologyChange]) {
        let mut topology = self.node.cluster.view().topology.clone();
        for change in changes {
            let index = topology.epoch() + 1;
            topology.apply(index, change).unwrap_or_else(|refused| panic!("{change:?}: {refused}"));
        }
        let view = self.node.cluster.prepare_view(topology);
        self.node.barrier.run_exclusive(|| topology::install(&self.node, view));
    }

    /// Registers a node in the topology as restarted.
    pub fn register(&self, number: u8, incarnation: u64) {
        let facts = NodeFacts { incarnation, ..facts(number) };
        self.change(&[TopologyChange::Join { node: id(number), number: None, facts }]);
    }

    /// Lists a replica as in sync.
    pub fn set_in_sync(&self, number: u8) {
        let view = self.node.cluster.view();
        let node = view.topology.node(id(number)).expect("the node is a member");
        let shard = node.shard.expect("the node has a shard");
        let epoch = view.topology.shard(shard).expect("the shard exists").epoch;
        let data_epoch = node.data_epoch;
        self.change(&[TopologyChange::SetInSync { shard, epoch, node: id(number), data_epoch, is_in: true }]);
    }

    /// Starts moving a slot from one shard to the other.
    pub fn begin_move(&self, slot: u16, to: u32) {
        let slots = SlotRanges::checked(&[(slot, slot)]).expect("the range is valid");
        self.change(&[TopologyChange::BeginMove { slots, to: ShardId(to) }]);
    }

    /// Completes the move of a slot.
    pub fn end_move(&self, slot: u16) {
        let topology = &self.node.cluster.view().topology;
        let pending = &topology.moves()[&Slot::new(slot).expect("the slot is valid")];
        let epoch = |shard| topology.shard(shard).expect("the shard exists").epoch;
        let slots = SlotRanges::checked(&[(slot, slot)]).expect("the range is valid");
        let (began, from_epoch, to_epoch) = (pending.began, epoch(pending.from), epoch(pending.to));
        self.change(&[TopologyChange::EndMove { slots, began, from_epoch, to_epoch }]);
    }

    /// Moves a slot from one shard to the other.
    pub fn move_slot(&self, slot: u16, to: u32) {
        self.begin_move(slot, to);
        self.end_move(slot);
    }

    /// Gives the node the lease of its shard in the current epoch.
    pub fn grant_lease(&self) {
        let epoch = self.node.cluster.view().own_shard().expect("the node has a shard").epoch;
        self.node.cluster.set_lease(epoch, self.node.cluster.now() + Duration::from_secs(3600));
    }

    fn on(node: Arc<Engine>, clock: Arc<TestClock>) -> TestClient {
        let id = node.clients.next_id();
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 50_000 + id as u16));
        let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 6379));
        let client = Arc::new(Client::new(id, address, local, -1, 0, clock.clone()));
        node.clients.add(client.clone());
        let session = Session::new(client, !node.users.need_login());
        TestClient { clock, node, session, reply: Reply::default(), ended: BatchEnd::Done }
    }

    /// Changes a setting without running a command.
    pub fn configure(&self, name: &str, value: &str) {
        let words = [name.as_bytes(), value.as_bytes()];
        self.node.settings.set(&words, true, &mut |_| Ok(())).expect("tests know what settings take");
        settings::apply(&self.node);
    }

    /// Carries out the stop that a standalone node was asked for, until it closes or serves again.
    pub fn carry_out_stop(&self) {
        while life::step(&self.node) {
            life::finish_save(&self.node, life::save(&self.node));
        }
    }

    /// Switches to RESP3 (3) or RESP2 (2).
    pub fn set_protocol(&mut self, protocol: u8) {
        self.reply.set_protocol(protocol);
    }

    /// Runs a command given as words, and returns the encoded reply.
    pub fn call(&mut self, words: &[&[u8]]) -> Vec<u8> {
        self.run_batch(&[words.iter().map(|word| word.to_vec()).collect()])
    }

    /// Runs several lines as one batch, and returns the encoded replies.
    pub fn call_all(&mut self, lines: &[&str]) -> Vec<u8> {
        self.run_batch(&lines.iter().map(|line| split(line)).collect::<Vec<_>>())
    }

    fn run_batch(&mut self, requests: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let node = self.node.clone();
        self.run_within(requests, &mut node.barrier.enter(0))
    }

    /// Runs a line as a worker that has entered the barrier, and returns the encoded reply.
    pub fn call_within(&mut self, line: &str, pass: &mut BarrierPass<'_>) -> Vec<u8> {
        self.run_within(&[split(line)], pass)
    }

    fn run_within(&mut self, requests: &[Vec<Vec<u8>>], pass: &mut BarrierPass<'_>) -> Vec<u8> {
        let (node, mut batch) = (self.node.clone(), Batch::default());
        let mut buffer = Vec::new();
        let mut starts = Vec::new();
        for words in requests {
            let start = buffer.len();
            let mut spans = Vec::new();
            for word in words {
                spans.push(Span { start: (buffer.len() - start) as u32, len: word.len() as u32 });
                buffer.extend_from_slice(word);
                buffer.extend_from_slice(b"\r\n");
            }
            starts.push((spans, start));
        }
        self.session.leases.granted_in_read = 0;
        loop {
            starts.iter().for_each(|(spans, start)| batch.add(&buffer, &node, spans, *start));
            self.ended = batch.run(None, &buffer, &node, &mut self.session, &mut self.reply, pass);
            match self.ended {
                BatchEnd::Wait { from, wait: Wait::Backpressure(_) } if node.store.awaits_compression() => {
                    starts.retain(|(_, start)| *start >= from);
                    batch.begin_range(&self.session);
                }
                _ => break,
            }
        }
        std::mem::take(&mut self.reply.out)
    }

    /// A primary, and the number of a replica whose stream [`TestClient::stream`] returns.
    pub fn primary_with_replica(options: StoreOptions) -> (TestClient, u64) {
        TestClient::with(options).with_replica()
    }

    /// Attaches a replica, and adds its number.
    pub fn with_replica(self) -> (TestClient, u64) {
        self.attach_replica(true)
    }

    /// Attaches a replica that is alive and far behind, and adds its number.
    pub fn with_slow_replica(self) -> (TestClient, u64) {
        /// The lag is checked when a block of the stream is full.
        const BLOCK_FILLING_BYTES: usize = 20_000;
        self.configure("client-output-buffer-limit", "replica 4000 0 0");
        let (mut client, number) = self.attach_replica(false);
        client.call(&[b"SET", b"unsent", &[b'x'; 2500]]);
        // Progress in the future keeps it alive for the whole test.
        for seconds in [3600, 3601] {
            client.node.replication.note_replica_progress(number, Instant::now() + Duration::from_secs(seconds));
        }
        client.call(&[b"SET", b"unsent", &[b'x'; BLOCK_FILLING_BYTES]]);
        (client, number)
    }

    fn attach_replica(self, never_acks: bool) -> (TestClient, u64) {
        let client = self.connect().session.client.clone();
        let replica = ReplicaInfo { client, host: "h".into(), port: 1, never_acks, node: None };
        let entered =
            self.node.barrier.run_exclusive(|| self.node.replication.attach_for_full_resync(&self.node.store, replica));
        (self, entered.number)
    }

    /// A replica, and the connection from its primary.
    pub fn replica() -> TestClient {
        let mut client = TestClient::new();
        client.node.barrier.run_exclusive(|| roles::set_upstream(&client.node, Some(("h".into(), 1))));
        client.session.kind = SessionKind::Primary;
        client
    }

    /// The commands that were added to the replication stream since the last call.
    pub fn stream(&self, number: u64) -> Vec<Vec<Vec<u8>>> {
        let mut bytes = Vec::new();
        while let Some(part) = self.node.replication.next_chunk(number, false).expect("the replica is connected") {
            bytes.extend_from_slice(part.bytes());
        }
        let mut rest = &bytes[..];
        let mut number_behind = |mark: u8, skip: usize| {
            rest = &rest[skip..];
            let end = rest.iter().position(|&byte| byte == b'\n')? + 1;
            assert_eq!(rest[0], mark, "{}", rest[..rest.len().min(60)].escape_ascii());
            let number = std::str::from_utf8(&rest[1..end - 2]).unwrap().parse::<usize>().unwrap();
            rest = &rest[end..];
            Some((number, rest))
        };
        let (mut commands, mut skip) = (Vec::new(), 0);
        while let Some((words, _)) = number_behind(b'*', skip) {
            skip = 0;
            let mut command = Vec::with_capacity(words);
            for _ in 0..words {
                let (len, text) = number_behind(b'$', skip).expect("the stream holds whole commands");
                command.push(text[..len].to_vec());
                skip = len + 2;
            }
            commands.push(command);
        }
        commands
    }

    /// Runs a command line as typed, and returns the encoded reply.
    pub fn run(&mut self, line: &str) -> String {
        String::from_utf8_lossy(&self.run_bytes(line)).into_owned()
    }

    /// Like [`TestClient::run`], for replies that are not text.
    pub fn run_bytes(&mut self, line: &str) -> Vec<u8> {
        self.run_batch(&[split(line)])
    }

    /// Checks the encoded reply to a line. Line ends may be written as spaces.
    #[track_caller]
    pub fn check(&mut self, line: &str, expected: &str) {
        let seen = self.run(line);
        let shown = seen.trim_end().replace("\r\n", " ");
        assert_eq!(shown, expected, "{line}");
    }
}

/// Splits a command line into words.
fn split(line: &str) -> Vec<Vec<u8>> {
    let mut words = quote::SplitArgs::default();
    words.split(line.as_bytes()).expect("quotes in tests are balanced");
    words.iter().map(<[u8]>::to_vec).collect()
}

/// The id of the cluster node with this number.
pub fn id(number: u8) -> Id {
    Id::new([number; 20])
}

/// The facts of the node with this number.
pub fn facts(number: u8) -> NodeFacts {
    let host = if number == 4 { "four.example".into() } else { format!("10.0.0.{number}") };
    let address = NodeEndpoint { host, port: 7000 + u16::from(number), bus_port: 17_000 + u16::from(number) };
    NodeFacts { address, incarnation: 1, is_witness: number == 5, weight: 100, zone: "a".into(), client_ports: None }
}

/// A cluster node that has just started, for a simulation.
pub fn cluster_node(clock: Arc<dyn Clock>, id: Id, incarnation: u64, settings: &[(&str, &str)]) -> Arc<Engine> {
    let mut engine = engine(clock.clone(), StoreOptions::default(), settings, Some(id), Features::default());
    engine.cluster = Cluster::with_incarnation(Some(id), incarnation, clock);
    let engine = Arc::new(engine);
    writes::listen(&engine);
    settings::apply(&engine);
    engine
}

fn node(
    options: StoreOptions,
    settings: &[(&str, &str)],
    cluster_id: Option<Id>,
    features: Features,
) -> (Arc<Engine>, Arc<TestClock>) {
    let clock = Arc::new(TestClock::default());
    (Arc::new(engine(clock.clone(), options, settings, cluster_id, features)), clock)
}

fn engine(
    clock: Arc<dyn Clock>,
    options: StoreOptions,
    settings: &[(&str, &str)],
    cluster_id: Option<Id>,
    features: Features,
) -> Engine {
    let workers = settings.iter().find(|(name, _)| *name == "workers").map_or(1, |(_, n)| n.parse().expect("a number"));
    let store = Store::with_hasher(options, KeyHasher::seeded(1));
    let live = Arc::new(live(options, settings));
    let parts = EngineParts {
        tls: NodeTls::default(),
        clock,
        features,
        commands: larder_commands::table::CATALOG,
        store,
        live,
        port: 6379,
        workers,
        cluster_id,
        stop: Box::new(|| ()),
        room: Box::new(|clients| clients),
        pause_slot_moves: Box::new(|_| Ok(())),
    };
    Engine::new(parts)
}

/// Live settings that match the options of the store.
fn live(options: StoreOptions, settings: &[(&str, &str)]) -> LiveSettings {
    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 1 };
    let limit = options.memory_max.to_string();
    // Snapshots are off unless a test turns them on and says where they go.
    let of_store = [("maxmemory", limit.as_str()), ("maxmemory-policy", options.eviction.name()), ("save", "")];
    let mut values = SettingValues::defaults(&MACHINE);
    for (name, text) in of_store.iter().chain(settings) {
        let id = table::find(name).expect("tests know the names of settings");
        let value = id.row().kind.check(&[text], values.get(id), &MACHINE).expect("tests know what settings take");
        values.set(id, value);
    }
    LiveSettings::new(&Config::new(values), RawConfig::default(), MACHINE)
}

#[test]
fn a_test_client_gets_replies() {
    let mut client = TestClient::new();
    client.check("GET k", "$-1");
    client.check("SET k v", "+OK");
    client.check("GET k", "$1 v");
    client.check("GET", "-ERR wrong number of arguments for 'get' command");
    client.check("NOPE a", "-ERR unknown command 'NOPE', with args beginning with: 'a'");
}
