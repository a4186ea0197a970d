//! Read-through and capture in a node. The crate `origin` talks to the origins, and this one to the node's keys.
//!
//! `reads` answer from the store or join a load. The `host` stores results and applies `changes`, on the thread of the
//! origins. The `accounts` say which changes the keys reflect, and the `feed` brings them from the node that reads a log.

mod accounts;
mod background;
mod changes;
pub mod cli;
mod client_writes;
mod explanation;
mod feed;
mod file_reload;
mod guards;
mod handover;
mod host;
mod in_flight;
mod ledger;
mod loader;
mod monitoring;
mod reads;
mod reload_queue;
mod restarts;
#[cfg(test)]
mod tests;

use accounts::OriginAccounts;
pub use feed::run as run_feeds;
use feed::waiters::FeedWaiters;
use in_flight::OriginLoads;
use larder_commands::prelude::{COMMAND, Command, ErrorReply};
use larder_engine::feature::{Feature, Features, NodeEvent, RecordPlace};
use larder_engine::{Engine, databases};
use larder_observe::exposition::Exposition;
use larder_observe::trouble::Trouble;
use larder_origin::KeyPrefix;
pub use larder_origin::{OriginFileError, Origins};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

pub const COMMANDS: &[Command] = &[
    reads::QUERY,
    reads::REFRESH,
    feed::sync_command::SYNC,
    Command { name: "CLUSTER", subcommands: &[feed::node_command::CAPTURE], ..COMMAND },
];

/// What the threads of a node share about its origins.
struct ReadThrough {
    origins: Origins,
    loads: OriginLoads,
    accounts: OriginAccounts,
    feed_waiters: FeedWaiters,
    outdated: Mutex<BTreeMap<KeyPrefix, file_reload::OutdatedKeys>>,
    /// The records of `restarts` from the node's files. `None` once it has loaded those.
    saved_marks: Mutex<Option<Vec<Vec<u8>>>>,
    has_started: AtomicBool,
}

/// Turns the feature on. The node then needs a thread for [`run_loads`], and one for [`run_feeds`].
pub fn install(features: &mut Features, origins: Origins) {
    let feature = Arc::new(ReadThrough {
        origins,
        loads: OriginLoads::default(),
        accounts: OriginAccounts::default(),
        feed_waiters: FeedWaiters::default(),
        outdated: Mutex::default(),
        saved_marks: Mutex::new(Some(Vec::new())),
        has_started: AtomicBool::new(false),
    });
    features.loader = Some(feature.clone());
    features.all.push(feature);
}

/// Loads keys and applies changes until the node stops.
pub fn run_loads(runtime: tokio::runtime::Runtime, engine: &Arc<Engine>) {
    engine.origins().run(runtime, &host::origin_host(engine), &|| file_reload::maintain(engine));
}

/// The state of the feature, for code that runs only where it is on.
trait HasOrigins {
    fn read_through(&self) -> &ReadThrough;

    fn origins(&self) -> &Origins {
        &self.read_through().origins
    }

    fn loads(&self) -> &OriginLoads {
        &self.read_through().loads
    }

    fn accounts(&self) -> &OriginAccounts {
        &self.read_through().accounts
    }

    fn feed_waiters(&self) -> &FeedWaiters {
        &self.read_through().feed_waiters
    }
}

impl HasOrigins for Engine {
    fn read_through(&self) -> &ReadThrough {
        self.features.get().expect("commands find their origin first")
    }
}

impl Feature for ReadThrough {
    fn name(&self) -> &'static str {
        "Origins"
    }

    fn handle(&self, engine: &Engine, event: NodeEvent<'_>) {
        match event {
            NodeEvent::Created => file_reload::apply_rules(engine),
            NodeEvent::SettingsChanged => file_reload::apply_changes(engine),
            NodeEvent::FilesDue => self.origins.watch_files(databases::kept(&engine.settings)),
            NodeEvent::GuardCreated => self.accounts.request_admissions(),
            NodeEvent::Started { has_files } => restarts::start(engine, has_files),
            NodeEvent::TopologyInstalled { before, view } => handover::take_over_slots(engine, before, view),
            NodeEvent::RoleChanged => changes::replay_backlog(engine),
            NodeEvent::StreamJoined => handover::republish_progress(engine),
            NodeEvent::DatabasesSwapped(swapped) if !engine.store.is_replica() => self.accounts.note_swap(swapped),
            NodeEvent::FullResyncBegun => self.accounts.forget(),
            NodeEvent::UpstreamChanged => {
                // The new primary does not know them. It would never delete them, and its commands would find empty strings.
                engine.store.each_stripe(|stripe| stripe.remove_absent_entries());
                self.accounts.forget();
            }
            _ => {}
        }
    }

    fn configure(&self, engine: &Engine, name: &[u8], value: &[u8]) -> Result<bool, ErrorReply> {
        if name.eq_ignore_ascii_case(b"origins") {
            file_reload::read_again(engine, value).map(|()| true)
        } else {
            Ok(false)
        }
    }

    fn export(&self, engine: &Engine, place: RecordPlace<'_>, emit: &mut dyn FnMut(&[u8])) {
        if matches!(place, RecordPlace::SnapshotStart) {
            restarts::export(engine, emit);
        } else if matches!(place, RecordPlace::FrozenSlots) {
            self.accounts.records(&engine.cluster.view().me.to_string()).iter().for_each(|text| emit(text.as_bytes()));
        }
    }

    fn import(&self, engine: &Engine, record: &[u8], is_of_slot_move: bool) {
        if is_of_slot_move {
            self.accounts.import(record, &engine.replication)
        } else {
            restarts::import(engine, record);
            self.accounts.follow_primary(record)
        }
    }

    fn info(&self, put: &mut dyn FnMut(&str, &dyn Display)) {
        monitoring::info(self, put);
    }

    fn metrics(&self, engine: &Engine, out: &mut Exposition) {
        monitoring::metrics(engine, out);
    }

    fn prefix_metrics(&self, engine: &Engine, out: &mut Exposition) {
        monitoring::rule_metrics(engine, out);
    }

    fn delays_stop(&self) -> bool {
        self.origins.all().iter().filter_map(|origin| origin.capture()).any(|it| it.needs_overlap && it.is_reading())
    }

    fn dashboard(&self, engine: &Engine, details: &mut serde_json::Value) -> Vec<Trouble> {
        monitoring::dashboard(engine, details)
    }
}
