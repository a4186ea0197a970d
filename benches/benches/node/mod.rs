//! A node without sockets or threads, and workers that run parsed requests on it.

use crate::common::{VALUE, key};
use larder::internals::{Batch, BatchEnd, Client, Engine, EngineParts, Reply, Session, Span, SystemClock};
use larder_config::checked::SettingValues;
use larder_config::{Config, HostResources, LiveSettings, RawConfig};
use larder_store::{NewValue, Store, StoreOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// Requests in a batch.
pub const DEPTH: usize = 16;

pub fn start(workers: usize) -> Arc<Engine> {
    const MACHINE: HostResources = HostResources { memory: 8 << 30, cores: 1 };
    let live =
        Arc::new(LiveSettings::new(&Config::new(SettingValues::defaults(&MACHINE)), RawConfig::default(), MACHINE));
    let store = Store::new(StoreOptions::default());
    let node = Arc::new(Engine::new(EngineParts {
        tls: Default::default(),
        clock: Arc::new(SystemClock::default()),
        commands: larder::internals::table::CATALOG,
        features: Default::default(),
        store,
        live,
        port: 6379,
        workers,
        cluster_id: None,
        stop: Box::new(|| ()),
        room: Box::new(|clients| clients),
        pause_slot_moves: Box::new(|_| Ok(())),
    }));
    larder::internals::writes::listen(&node);
    larder::internals::settings::apply(&node);
    node
}

/// Stores the keys with numbers below `keys`.
pub fn fill(node: &Engine, keys: u64) {
    for number in 0..keys {
        let bytes = key(number);
        let key = node.store.key(&bytes);
        let mut locked = node.store.lock_one(key.place.stripe(), 0, node.store.context(node.clock.now_ms()));
        locked.set(key, NewValue::Set(VALUE), None);
    }
}

/// Parsed requests: a buffer with the positions of their words.
pub struct Pipeline {
    pub buffer: Vec<u8>,
    pub requests: Vec<(Vec<Span>, usize)>,
}

impl Pipeline {
    pub fn new(requests: impl Iterator<Item = Vec<Vec<u8>>>) -> Pipeline {
        let mut pipeline = Pipeline { buffer: Vec::new(), requests: Vec::new() };
        for words in requests {
            let start = pipeline.buffer.len();
            let mut spans = Vec::new();
            for word in words {
                spans.push(Span { start: (pipeline.buffer.len() - start) as u32, len: word.len() as u32 });
                pipeline.buffer.extend(word);
                pipeline.buffer.extend(b"\r\n");
            }
            pipeline.requests.push((spans, start));
        }
        pipeline
    }
}

/// A worker with one connection.
pub struct Worker<'a> {
    node: &'a Engine,
    number: usize,
    session: Session,
    batch: Batch,
    reply: Reply,
}

impl<'a> Worker<'a> {
    pub fn new(node: &'a Engine, number: usize) -> Worker<'a> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 50_000));
        let client = Arc::new(Client::new(node.clients.next_id(), address, address, -1, number, node.clock.clone()));
        node.clients.add(client.clone());
        Worker { node, number, session: Session::new(client, true), batch: Batch::default(), reply: Reply::default() }
    }

    pub fn run(&mut self, pipeline: &Pipeline) {
        self.batch.clear();
        for (spans, start) in &pipeline.requests {
            self.batch.add(&pipeline.buffer, self.node, spans, *start);
        }
        let mut pass = self.node.barrier.enter(self.number);
        let ended = self.batch.run(None, &pipeline.buffer, self.node, &mut self.session, &mut self.reply, &mut pass);
        assert!(ended == BatchEnd::Done && self.reply.out[0] != b'-', "{}", self.reply.out.escape_ascii());
        self.reply.out.clear();
    }
}
