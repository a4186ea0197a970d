//! Keeps the node's site in step with its role, slots, rules and files.
//!
//! A node serves a slot to other sites once it has loaded its files, and while it is the primary of that slot. Each
//! change of role or rules computes this set again. Metadata is erased along with the keys of its slots.

use crate::keyspace::SiteKeys;
use crate::notes;
use crate::state::Sites;
use larder_engine::cluster::{ClusterView, SlotState};
use larder_engine::feature::NodeEvent;
use larder_engine::{Engine, databases};
use larder_rules::{SiteMode, SiteWinner};
use larder_sites::{Greeting, Site, VALUE_BYTES_MAX};
use larder_store::DATABASES_USUAL;
use larder_wire::slot::SLOTS;
use std::sync::atomic::Ordering::Relaxed;

pub fn handle(sites: &Sites, engine: &Engine, event: NodeEvent<'_>) {
    let site = &sites.site;
    match event {
        NodeEvent::Created | NodeEvent::SettingsChanged => sites.apply_settings(&engine.settings),
        NodeEvent::RulesChanged(_) | NodeEvent::RoleSettled => serve(sites, engine, true),
        NodeEvent::Started { .. } => loaded(sites, engine),
        NodeEvent::Stopped if *sites.is_loaded.lock() && (!engine.store.is_replica() || engine.cluster.is_on()) => {
            notes::write_stop(site)
        }
        NodeEvent::VersionSeen(slot, version) => site.observe(slot, version.stamp),
        NodeEvent::AtomicRunEnding => {
            sites.send_deferred_deletions(engine);
            sites.bury_removed_keys(engine);
        }
        NodeEvent::MissedOnReplica { db, key } => sites.note_replica_miss(engine, db, key),
        NodeEvent::KeysReloaded => restart_links(sites, engine),
        NodeEvent::KeysDiscarded => {
            site.erase(&Vec::from_iter(0..SLOTS));
            restart_links(sites, engine);
        }
        NodeEvent::TopologyInstalled { before, view } => {
            let is_elsewhere = |view: &ClusterView, slot| view.slot_state(slot) == SlotState::Elsewhere;
            let has_left = |slot: &u16| is_elsewhere(view, *slot) && !is_elsewhere(before, *slot);
            site.erase(&Vec::from_iter((0..SLOTS).filter(has_left)));
        }
        _ => {}
    }
}

/// Makes all links start over, since the keys have changed without commands.
fn restart_links(sites: &Sites, engine: &Engine) {
    serve(sites, engine, false);
    serve(sites, engine, true);
}

/// Follows a change of the node's role, slots or rules.
fn serve(sites: &Sites, engine: &Engine, may_serve: bool) {
    let is_loaded = sites.is_loaded.lock();
    let rules = summarize_rules(sites, engine);
    let view = engine.cluster.view();
    let leads_shard = view.is_primary && view.own_shard().is_some_and(|shard| shard.has_valid_primary());
    let is_primary = may_serve && *is_loaded && !engine.store.is_replica();
    let is_served = |slot| is_primary && (!engine.cluster.is_on() || leads_shard && view.is_in_own_shard(slot));
    sites.site.serve(&SiteKeys::new(engine), is_served, &rules);
    sites.sweep_due.notify_one();
    sites.wake_links();
}

/// Notes which modes are in use. Returns what must be equal in all sites: the rules at which the mode changes.
fn summarize_rules(sites: &Sites, engine: &Engine) -> Vec<String> {
    let rules = engine.rules.all();
    let has = |mode| rules.iter().any(|rule| rule.policy.sites == Some(mode));
    let replicates = has(SiteMode::Replicate);
    sites.set_modes(replicates, has(SiteMode::Invalidate) || replicates && engine.features.loader.is_some());
    let deletion_wins = rules.iter().any(|rule| rule.policy.site_winner == Some(SiteWinner::Deletion));
    sites.has_deletion_winner.store(deletion_wins, Relaxed);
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
    let value_bytes_max = (VALUE_BYTES_MAX as u64).min(engine.settings.proto_max_bulk_len().0 / 2);
    Greeting { addresses, value_bytes_max, ..site.greeting(engine.clock.now_ms()) }
}

/// Starts to serve once the node has loaded its files, or has found none. The caller does not hold the barrier.
fn loaded(sites: &Sites, engine: &Engine) {
    notes::load(&sites.site, engine);
    *sites.is_loaded.lock() = true;
    engine.barrier.run_exclusive(|| serve(sites, engine, true));
}
