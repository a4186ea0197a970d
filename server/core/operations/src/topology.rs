//! Installing a topology, with its effects on clients that use slots which have moved to another shard:
//!
//! * clients that wait for a key are redirected
//! * watched keys count as changed
//! * clients with client-side caching get invalidations
//! * subscriptions to shard channels end

use crate::{blocked_commands, notifications, rules, tracking, tracking_broadcast, users};
use larder_base::number::push_integer;
use larder_cluster::topology::Topology;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::cluster::{AccessNeeded, ClusterView, SlotAccess, SlotState};
use larder_engine::feature::NodeEvent;
use larder_wire::slot;
use std::sync::atomic::Ordering::Relaxed;

/// The push message for the end of a subscription to a shard channel, without its first byte.
fn unsubscribed_message(name: &[u8], count: u32) -> Vec<u8> {
    let mut message = b"3\r\n$12\r\nsunsubscribe\r\n$".to_vec();
    push_integer(&mut message, name.len());
    message.extend_from_slice(b"\r\n");
    message.extend_from_slice(name);
    message.extend_from_slice(b"\r\n:");
    push_integer(&mut message, u64::from(count));
    message.extend_from_slice(b"\r\n");
    message
}

/// Installs a view from [`Cluster::prepare_view`]. Preparing it looks at all slots, which takes too long to do while
/// the workers are paused.
///
/// The caller holds the barrier and no stripe. Keys of slots that have moved away stay until the thread that moved
/// them deletes them.
///
/// [`Cluster::prepare_view`]: larder_engine::cluster::Cluster::prepare_view
pub fn install(engine: &Engine, view: ClusterView) {
    let before = engine.cluster.view();
    engine.cluster.install(view);
    engine.hot_reads.forget_all();
    engine.relays.wake_workers();
    let view = engine.cluster.view();
    for slot in before.topology.moves().keys().chain(view.topology.moves().keys()).map(|slot| slot.number()) {
        if before.slot_state(slot) != view.slot_state(slot) {
            engine.store.set_importing(slot, view.slot_state(slot) == SlotState::Importing);
        }
    }
    let has_arrived = |slot: u16| !before.is_in_own_shard(slot) && view.is_in_own_shard(slot);
    if before.shard.is_some() && before.topology.moves().keys().any(|slot| has_arrived(slot.number())) {
        engine.saves.note_import(engine.change_count());
    }
    redirect_waiting_clients(engine, &view);
    notifications::announce_topology(engine, &before, &view);
    if before.topology.shards().len() == 1 && view.topology.shards().len() > 1 {
        engine.routing_notices.warn_before_growth();
    }
    if before.topology.rules() != view.topology.rules() {
        engine.rules.set_cluster_rules(view.topology.rules());
        rules::apply(engine);
    }
    let was_open = users::is_default_open(engine);
    let with_new_credentials = users::shared::apply(engine);
    if before.is_outdated || before.topology.node(before.me).is_none() {
        // The changes are older than this process's part in the cluster, so its clients have logged in by outdated passwords.
        users::disconnect(engine, &with_new_credentials);
    }
    let is_configured = users::shared::is_default_configured;
    let is_by_configuration = !is_configured(&before.topology) && is_configured(&view.topology);
    if is_by_configuration && was_open && !users::is_default_open(engine) {
        // A node has started with a password. Unlike after a command, the clients that are connected should have needed it.
        users::disconnect(engine, &[users::shared::DEFAULT.to_owned()]);
    }
    engine.announce(NodeEvent::TopologyInstalled { before: &before, view: &view });
    let left = |slot: u16| before.is_in_own_shard(slot) && !view.is_in_own_shard(slot);
    if !(0..slot::SLOTS).any(left) {
        return;
    }
    let has_left = |key: &[u8]| left(slot::of(key).number());
    engine.key_watchers.break_watches(&has_left);
    // The slot may return before a lease ends, with keys that were changed elsewhere.
    engine.key_watchers.revoke_leases(|_, key| has_left(key));
    engine
        .key_watchers
        .untrack_keys(&has_left)
        .iter()
        .for_each(|forgotten| tracking::invalidate_untracked(engine, forgotten));
    if !engine.tracking_prefixes.is_empty() {
        // Broadcast mode keeps no record of what clients have read, so invalidate every key of the slots.
        let context = engine.store.context(engine.clock.now_ms());
        for slot in (0..slot::SLOTS).filter(|slot| left(*slot)) {
            for db in engine.store.databases_in_slot(slot) {
                let keys = engine.store.some_keys_in_slot(db, slot, usize::MAX, context);
                keys.iter().for_each(|key| tracking_broadcast::invalidate(engine, db, key, 0));
            }
        }
    }
    end_shard_channels(engine, &has_left);
}

/// Redirects clients that wait for keys which this node no longer serves.
fn redirect_waiting_clients(engine: &Engine, view: &ClusterView) {
    // The lease may still arrive, so do not end a wait for lack of it.
    let access = SlotAccess { view, leads: view.is_primary };
    for blocked in engine.key_watchers.all_blocked() {
        let slots = blocked.keys().map(|key| slot::of(key).number());
        let takes_replica = blocked.client().reads_replica.load(Relaxed);
        let needed = AccessNeeded::new(blocked.flags(), takes_replica, false, blocked.client().uses_tls());
        if let Err(error) = access.admit_each(slots, needed) {
            blocked_commands::refuse(engine, &blocked, &error);
        }
    }
}

/// Ends subscriptions to some shard channels and notifies the subscribers. Their sessions catch up in
/// `Session::follow_topology`.
fn end_shard_channels(engine: &Engine, has_left: &impl Fn(&[u8]) -> bool) {
    let output_max = engine.tuning.pubsub_output().hard;
    // Relayed messages come from whichever node has the slot.
    let is_ended = |name: &[u8], client: &Client| has_left(name) && !client.subscribed.is_relayed.load(Relaxed);
    for (name, client) in engine.pubsub.shard_channels.remove_matching(is_ended) {
        let count = client.subscribed.shard_channels.load(Relaxed).saturating_sub(1);
        client.subscribed.shard_channels.store(count, Relaxed);
        engine.enforce_output_limit(output_max, &client, client.push(&unsubscribed_message(&name, count)));
    }
}

/// Whether the node gives its slots up when an operator assembles a cluster with it. It has founded a cluster by itself,
/// is still alone there, and has no keys.
pub fn gives_slots_up(engine: &Engine, topology: &Topology) -> bool {
    let is_as_founded = engine.cluster.me().is_some_and(|me| topology.is_as_founded_by(me));
    is_as_founded && !engine.loading.is_on() && engine.store.keys(0) == 0
}
