//! Creates a new node for each input, so that the input alone reproduces a crash.

use larder::internals::{Client, Engine, EngineParts, Session, SystemClock};
use larder_advisor::Advisor;
use larder_config::checked::SettingValues;
use larder_config::{Config, HostResources, LiveSettings, RawConfig, table};
use larder_engine::feature::{Features, NodeEvent};
use larder_store::hash::KeyHasher;
use larder_store::{Store, StoreOptions};
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

const MACHINE: HostResources = HostResources { memory: 1 << 30, cores: 1 };

/// Settings that permit all commands, but limit the memory use.
const SETTINGS: &[(&str, &str)] = &[("enable-debug-command", "yes"), ("proto-max-bulk-len", "1mb")];

pub fn start() -> Engine {
    larder::internals::add_commands();
    let mut values = SettingValues::defaults(&MACHINE);
    for (name, text) in SETTINGS {
        let id = table::find(name).expect("the settings are known");
        let value = id.row().kind.check(&[text], values.get(id), &MACHINE).expect("the values are allowed");
        values.set(id, value);
    }
    let live = Arc::new(LiveSettings::new(&Config::new(values), RawConfig::default(), MACHINE));
    let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
    let node = Engine::new(EngineParts {
        tls: Default::default(),
        clock: Arc::new(SystemClock::default()),
        commands: larder::internals::table::CATALOG,
        features: Features { all: vec![Arc::new(Advisor::default())], ..Features::default() },
        store,
        live,
        port: 6379,
        workers: 1,
        cluster_id: None,
        stop: Box::new(|| ()),
        room: Box::new(|clients| clients),
        pause_slot_moves: Box::new(|_| Ok(())),
    });
    larder::internals::settings::apply(&node);
    node.announce(NodeEvent::Created);
    node
}

/// A session from the loopback interface.
pub fn session(node: &Engine) -> Session {
    let id = node.clients.next_id();
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 50_000 + id as u16));
    let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 6379));
    let client = Arc::new(Client::new(id, address, local, -1, 0, node.clock.clone()));
    node.clients.add(client.clone());
    Session::new(client, true)
}
