//! The subscriptions that clients on `forward-port` have on other nodes, as these nodes have told this one.

use crate::clients::Client;
use crate::pubsub::SubscriptionKind;
use larder_base::glob;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The connections of the relays that want a name, each with its number of subscribers.
type RelaysByName = BTreeMap<Box<[u8]>, Vec<(Arc<Client>, u32)>>;

#[derive(Default)]
pub struct RemoteSubscriptions {
    /// In the order of [`SubscriptionKind::ALL`].
    kinds: RwLock<[RelaysByName; 3]>,
    has_any: AtomicBool,
}

impl RemoteSubscriptions {
    pub fn is_empty(&self) -> bool {
        !self.has_any.load(Relaxed)
    }

    /// Sets how many subscribers of a name are behind the connection of a relay.
    pub fn set(&self, kind: SubscriptionKind, name: &[u8], relay: &Arc<Client>, count: u32) {
        let mut kinds = self.kinds.write();
        let names = &mut kinds[kind as usize];
        let mut relays = names.remove(name).unwrap_or_default();
        relays.retain(|(other, _)| other.id != relay.id);
        if count > 0 {
            relays.push((relay.clone(), count));
        }
        if !relays.is_empty() {
            names.insert(name.into(), relays);
        }
        self.has_any.store(kinds.iter().any(|names| !names.is_empty()), Relaxed);
    }

    /// Removes all subscriptions of a connection that has closed.
    pub fn remove(&self, relay: &Client) {
        let mut kinds = self.kinds.write();
        for names in kinds.iter_mut() {
            names.retain(|_, relays| {
                relays.retain(|(other, _)| other.id != relay.id);
                !relays.is_empty()
            });
        }
        self.has_any.store(kinds.iter().any(|names| !names.is_empty()), Relaxed);
    }

    /// Calls `visit` with each name of this kind that matches a channel, its relay, and its number of subscribers there.
    pub fn each_match(&self, kind: SubscriptionKind, channel: &[u8], mut visit: impl FnMut(&[u8], &Client, u32)) {
        if self.is_empty() {
            return;
        }
        let names = &self.kinds.read()[kind as usize];
        let mut visit_all = |name: &[u8], relays: &[(Arc<Client>, u32)]| {
            for (relay, count) in relays {
                visit(name, relay, *count);
            }
        };
        if kind == SubscriptionKind::Pattern {
            for (pattern, relays) in names.iter().filter(|(pattern, _)| glob::matches(pattern, channel, false)) {
                visit_all(pattern, relays);
            }
        } else if let Some(relays) = names.get(channel) {
            visit_all(channel, relays);
        }
    }

    /// The channels or patterns of this kind that have subscribers.
    pub fn names(&self, kind: SubscriptionKind) -> Vec<Box<[u8]>> {
        self.kinds.read()[kind as usize].keys().cloned().collect()
    }
}
