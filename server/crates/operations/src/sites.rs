//! Keeps the node's site in step with its role, slots, rules and files.

pub mod facts;
mod keyspace;
mod locked_key;

pub use keyspace::{SiteKeys, may_have_mode, rule_of};
pub use locked_key::{digest_of, holds_string, record_version, state_of};

use larder_base::files;
use larder_engine::cluster::{ClusterView, SlotState};
use larder_engine::{Engine, databases};
use larder_rules::SiteMode;
use larder_sites::{Greeting, KeyName, Site, Wire};
use larder_store::{DATABASES_USUAL, KeyChange};
use larder_wire::slot::{self, SLOTS};
use std::path::{Path, PathBuf};

/// The largest value that crosses. Each write sends all of it, and the receiver's worker decodes it in one step.
const VALUE_BYTES_MAX: u64 = 8 << 20;

/// Follows a change of the node's role, slots or rules. The caller holds no stripe, and holds the barrier unless only
/// rules have changed.
pub fn follow(engine: &Engine) {
    serve(engine, true);
}

/// Makes all links start over, since the keys have changed without commands. The caller holds the barrier.
pub fn restart_links(engine: &Engine) {
    serve(engine, false);
    serve(engine, true);
}

/// Forgets what the node knows about the keys that it has just discarded. The caller holds the barrier.
pub fn discard(engine: &Engine) {
    if let Some(site) = engine.sites.site() {
        site.erase(&Vec::from_iter(0..SLOTS));
        restart_links(engine);
    }
}

/// Forgets the slots that have moved to another shard. The caller holds the barrier.
pub fn release_slots(engine: &Engine, before: &ClusterView, view: &ClusterView) {
    if let Some(site) = engine.sites.site() {
        let is_elsewhere = |view: &ClusterView, slot| view.slot_state(slot) == SlotState::Elsewhere;
        site.erase(&Vec::from_iter(
            (0..SLOTS).filter(|slot| is_elsewhere(view, *slot) && !is_elsewhere(before, *slot)),
        ));
    }
}

fn serve(engine: &Engine, may_serve: bool) {
    let Some(site) = engine.sites.site() else { return };
    let is_loaded = engine.sites.is_loaded.lock();
    let rules = summarize_rules(engine);
    let view = engine.cluster.view();
    let leads_shard = view.is_primary && view.own_shard().is_some_and(|shard| shard.has_valid_primary());
    let is_primary = may_serve && *is_loaded && !engine.store.is_replica();
    let is_served = |slot| is_primary && (!engine.cluster.is_on() || leads_shard && view.is_in_own_shard(slot));
    site.serve(&SiteKeys::new(engine), is_served, &rules, engine.store.totals().filled_databases().is_empty());
    engine.sites.wake_links();
}

/// Notes which modes are in use. Returns what must be equal in all sites: the rules at which the mode changes.
fn summarize_rules(engine: &Engine) -> Vec<String> {
    let rules = engine.rules.all();
    let has = |mode| rules.iter().any(|rule| rule.policy.sites == Some(mode));
    let replicates = has(SiteMode::Replicate);
    engine.sites.set_modes(replicates, has(SiteMode::Invalidate) || replicates && engine.features.loader.is_some());
    let mut lines = Vec::new();
    for rule in rules.iter() {
        let outer = rule.prefix.split_last().and_then(|(_, shorter)| rules.find(shorter));
        if rule.policy.sites != outer.and_then(|outer| outer.policy.sites) {
            lines.push(format!(
                "'{}' sites {}",
                rule.prefix.escape_ascii(),
                rule.policy.sites.map_or("local", SiteMode::name)
            ));
        }
    }
    lines.sort_unstable();
    let count = databases::kept(&engine.settings);
    lines.extend((count != DATABASES_USUAL).then(|| format!("{count} databases")));
    lines
}

/// Describes the node to another site, with the addresses for connections with or without TLS.
pub fn greeting(engine: &Engine, site: &Site, uses_tls: bool) -> Greeting {
    let view = engine.cluster.view();
    let others = view.topology.nodes().iter().filter(|(id, _)| **id != view.me);
    let addresses = match engine.cluster.is_on() {
        true => others.map(|(_, node)| (node.facts.address.host.clone(), node.facts.client_port(uses_tls))).collect(),
        false => engine.replication.neighbours(),
    };
    let value_bytes_max = VALUE_BYTES_MAX.min(engine.settings.proto_max_bulk_len().0 / 2);
    Greeting { addresses, value_bytes_max, ..site.greeting(engine.clock.now_ms()) }
}

/// Handles a stamped key that the store has removed on its own. The caller holds its stripe.
pub fn note_removal(engine: &Engine, stripe: usize, change: &KeyChange) {
    let (Some(version), Some(site)) = (change.version, engine.sites.site()) else { return };
    if engine.store.is_replica() {
        return;
    }
    let key = KeyName { db: change.db as u16, name: &change.key };
    let rule = rule_of(engine, key).filter(|rule| rule.mode == SiteMode::Replicate);
    if let Some(fact) = rule.and_then(|rule| site.lost(key, slot::of(key.name).number(), rule, version)) {
        facts::with_command(engine, &fact, |words| {
            engine.replication.record_unsolicited(&engine.store, stripe, change.db, words)
        });
        engine.sites.wake_links();
    }
}

/// The file that tells the next start that the node has stopped in an orderly way, and after which invalidations.
fn stop_file(site: &Site) -> PathBuf {
    format!("site-{}.stopped", site.names[0]).into()
}

/// Starts to serve once the node has loaded its files, or has found none. The caller does not hold the barrier.
pub fn loaded(engine: &Engine) {
    let Some(site) = engine.sites.site() else { return };
    let path = stop_file(site);
    let at_stop = std::fs::read(&path).ok().and_then(|bytes| Wire::take(&mut &bytes[..]).ok());
    // A file that stays would vouch for the next run, too.
    site.loaded(
        at_stop.filter(|_| std::fs::remove_file(&path).and_then(|()| files::sync_folder(Path::new("."))).is_ok()),
    );
    *engine.sites.is_loaded.lock() = true;
    engine.barrier.run_exclusive(|| follow(engine));
}

/// Notes an orderly stop, after the last command.
pub fn stopped(engine: &Engine) {
    let Some(site) = engine.sites.site().filter(|_| !engine.store.is_replica() || engine.cluster.is_on()) else {
        return;
    };
    if let Some(marks) = site.own_marks()
        && let Err(error) = files::replace(&stop_file(site), &marks.to_bytes())
    {
        let file = stop_file(site);
        tracing::warn!(%error, "cannot write {}: the next start clears the keys under `sites invalidate`", file.display());
    }
}
