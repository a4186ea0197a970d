//! Active sites in a node. The crate `sites` has their protocol, and this one connects it to keys, sockets and files.
//!
//! `local_writes` queues what happens here, and the `sender` takes it to the other sites. There, `commands` apply it to the
//! `keyspace`. `records` carry tombstones wherever the keys go.

pub mod cli;
mod commands;
mod filler;
mod fills;
mod held;
mod info;
mod keyspace;
mod lifecycle;
mod local_writes;
mod locks;
mod monitoring;
mod notes;
mod records;
mod report;
mod rewrites;
mod sender;
mod state;

use larder_config::Config;
use larder_engine::Engine;
use larder_engine::feature::{Feature, Features, NodeEvent, RecordPlace};
use larder_engine::row::Command;
use larder_observe::exposition::Exposition;
use larder_observe::trouble::Trouble;
use report::SiteLinkReport;
pub use sender::run;
use state::Sites;
use std::fmt::Display;
use std::sync::Arc;

pub const COMMANDS: &[Command] = &[commands::SITE];

/// Turns the feature on. The node then needs a thread for [`run`].
pub fn install(features: &mut Features, config: &Config) {
    let sites = Arc::new(Sites::new(config));
    features.write_subscribers.push(sites.clone());
    features.all.push(sites);
}

impl Feature for Sites {
    fn name(&self) -> &'static str {
        "Sites"
    }

    fn handle(&self, engine: &Engine, event: NodeEvent<'_>) {
        lifecycle::handle(self, engine, event);
    }

    fn export(&self, _: &Engine, place: RecordPlace<'_>, emit: &mut dyn FnMut(&[u8])) {
        records::export(&self.site, place, emit);
    }

    fn import(&self, engine: &Engine, record: &[u8], is_of_slot_move: bool) {
        if records::import(&self.site, record) && is_of_slot_move {
            engine.replication.append_capability(record);
        }
    }

    fn unready(&self) -> Option<(&'static str, &'static str)> {
        self.site.is_unready().then_some(("site_catching_up", "the node is catching up with the other sites"))
    }

    fn info(&self, put: &mut dyn FnMut(&str, &dyn Display)) {
        info::write(self, put);
    }

    fn metrics(&self, engine: &Engine, out: &mut Exposition) {
        monitoring::report(engine).iter().for_each(|report| monitoring::write_metrics(report, out));
    }

    fn dashboard(&self, engine: &Engine, details: &mut serde_json::Value) -> Vec<Trouble> {
        let Some(report) = monitoring::report(engine) else { return Vec::new() };
        details["site"] = monitoring::dashboard_json(&report);
        report.links.iter().filter_map(SiteLinkReport::trouble).collect()
    }
}
