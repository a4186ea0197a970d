//! Installing a topology, with its effects on clients that use slots which have moved to another shard:
//!
//! * clients that wait for a key are redirected
//! * watched keys count as changed
//! * clients with client-side caching get invalidations
//! * subscriptions to shard channels end

use super::slot_access::{AccessNeeded, SlotAccess};
use super::view::ClusterView;
use crate::engine::Engine;
use crate::engine::session::Session;
use larder_base::number::push_integer;
use larder_wire::slot;
use std::sync::atomic::Ordering::Relaxed;

impl Engine {
    /// Installs a view from [`Cluster::prepare_view`]. Preparing it looks at all slots, which takes too long to do while
    /// the workers stand still.
    ///
    /// The caller holds the barrier and no stripe. Keys of slots that have moved away stay until the thread that moved
    /// them deletes them.
    ///
    /// [`Cluster::prepare_view`]: crate::engine::cluster::view::Cluster::prepare_view
    pub fn install_topology(&self, view: ClusterView) {
        let before = self.cluster.view();
        self.cluster.install(view);
        self.hot_reads.forget_all();
        let view = self.cluster.view();
        self.redirect_waiting_clients(&view);
        self.notify_topology_change(&before, &view);
        if before.topology.rules() != view.topology.rules() {
            self.rules.set_cluster_rules(view.topology.rules());
            self.rules_changed();
        }
        self.apply_cluster_users(before.topology.users(), view.topology.users());
        let left = |slot: u16| before.is_in_own_shard(slot) && !view.is_in_own_shard(slot);
        if !(0..slot::SLOTS).any(left) {
            return;
        }
        let has_left = |key: &[u8]| left(slot::of(key).number());
        self.key_watchers.break_watches(&has_left);
        // The slot may return before a lease ends, with keys that were changed elsewhere.
        self.key_watchers.revoke_leases(|_, key| has_left(key));
        self.key_watchers.untrack_keys(&has_left).iter().for_each(|forgotten| self.invalidate_untracked(forgotten));
        if !self.tracking_prefixes.is_empty() {
            // Broadcast mode keeps no record of what clients have read, so invalidate every key of the slots.
            let context = self.store.context(self.clock.now_ms());
            for slot in (0..slot::SLOTS).filter(|slot| left(*slot)) {
                for db in self.store.databases_in_slot(slot) {
                    let keys = self.store.some_keys_in_slot(db, slot, usize::MAX, context);
                    keys.iter().for_each(|key| self.broadcast_invalidation(key, 0));
                }
            }
        }
        self.end_shard_channels(&has_left);
    }

    /// Redirects clients that wait for keys which this node no longer serves.
    fn redirect_waiting_clients(&self, view: &ClusterView) {
        // The lease may still arrive, so do not end a wait for lack of it.
        let access = SlotAccess { view, leads: view.is_primary };
        for parked in self.key_watchers.all_blocked() {
            let slots = parked.keys().map(|key| slot::of(key).number());
            let takes_replica = parked.client().reads_replica.load(Relaxed);
            let needed = AccessNeeded::new(parked.flags(), takes_replica, false, parked.client().uses_tls());
            if let Err(error) = access.admit_each(slots, needed) {
                parked.refuse(self, &error);
            }
        }
    }

    /// Ends subscriptions to some shard channels and notifies the subscribers. Their sessions catch up in
    /// [`Session::follow_topology`].
    fn end_shard_channels(&self, has_left: &impl Fn(&[u8]) -> bool) {
        let output_max = self.tuning.pubsub_output().hard;
        for (name, receivers) in self.pubsub.shard_channels.remove_matching(has_left) {
            for client in receivers.iter() {
                let count = client.subscribed.shard_channels.load(Relaxed).saturating_sub(1);
                client.subscribed.shard_channels.store(count, Relaxed);
                self.enforce_output_limit(output_max, client, client.push(&unsubscribed_message(&name, count)));
            }
        }
    }
}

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

impl Session {
    /// Forgets shard channels whose subscriptions an installed topology has ended. Called for each new view, by a
    /// worker that has entered the barrier.
    #[inline]
    pub fn follow_topology(&mut self, view: &ClusterView, node: &Engine) {
        if self.topology_seen != view.version {
            self.topology_seen = view.version;
            self.forget_ended_channels(node);
        }
    }
}
