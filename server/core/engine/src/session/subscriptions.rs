//! The subscriptions of one connection.

use super::{Session, SessionKind};
use crate::Engine;
use crate::clients::{Client, Subscribed};
use crate::pubsub::{PubSub, SubscriptionKind};
use larder_base::hash::ProcessHasher;
use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

type ChannelNames = HashSet<Arc<[u8]>, ProcessHasher>;

impl SubscriptionKind {
    fn add(self, registry: &PubSub, name: &Arc<[u8]>, client: &Arc<Client>) {
        match self {
            SubscriptionKind::Channel => registry.channels.add(name, client),
            SubscriptionKind::Pattern => registry.patterns.add(name, client),
            SubscriptionKind::ShardChannel => registry.shard_channels.add(name, client),
        }
    }

    fn remove(self, registry: &PubSub, name: &[u8], client: &Client) {
        match self {
            SubscriptionKind::Channel => registry.channels.remove(name, client),
            SubscriptionKind::Pattern => registry.patterns.remove(name, client),
            SubscriptionKind::ShardChannel => registry.shard_channels.remove(name, client),
        }
    }

    /// The counter that other connections can read.
    fn counter(self, subscribed: &Subscribed) -> &AtomicU32 {
        match self {
            SubscriptionKind::Channel => &subscribed.channels,
            SubscriptionKind::Pattern => &subscribed.patterns,
            SubscriptionKind::ShardChannel => &subscribed.shard_channels,
        }
    }
}

/// The subscribed names of each kind. Connections without subscriptions do not allocate this.
#[derive(Default)]
pub struct Subscriptions {
    channels: ChannelNames,
    patterns: ChannelNames,
    shard_channels: ChannelNames,
}

impl Subscriptions {
    fn of(&self, kind: SubscriptionKind) -> &ChannelNames {
        match kind {
            SubscriptionKind::Channel => &self.channels,
            SubscriptionKind::Pattern => &self.patterns,
            SubscriptionKind::ShardChannel => &self.shard_channels,
        }
    }

    fn of_mut(&mut self, kind: SubscriptionKind) -> &mut ChannelNames {
        match kind {
            SubscriptionKind::Channel => &mut self.channels,
            SubscriptionKind::Pattern => &mut self.patterns,
            SubscriptionKind::ShardChannel => &mut self.shard_channels,
        }
    }

    fn is_empty(&self) -> bool {
        SubscriptionKind::ALL.iter().all(|&kind| self.of(kind).is_empty())
    }

    /// The count in confirmations: channels and patterns together, or shard channels alone.
    fn count(&self, kind: SubscriptionKind) -> usize {
        match kind {
            SubscriptionKind::Channel | SubscriptionKind::Pattern => self.channels.len() + self.patterns.len(),
            SubscriptionKind::ShardChannel => self.shard_channels.len(),
        }
    }
}

impl Session {
    /// Where the connection's subscriptions are registered.
    fn registry<'a>(&self, engine: &'a Engine) -> &'a PubSub {
        match &engine.features.discovery {
            Some(discovery) if self.kind == SessionKind::Sentinel => discovery.subscriptions(),
            _ => &engine.pubsub,
        }
    }

    /// Subscribes to a name, unless the connection already has. Returns the count for the confirmation.
    pub fn subscribe(&mut self, engine: &Engine, kind: SubscriptionKind, name: &[u8]) -> usize {
        let registry = self.registry(engine);
        if self.subscriptions.is_none() {
            self.client.subscribed.is_relayed.store(self.applies_to_cluster(engine), Relaxed);
        }
        let subscriptions = self.subscriptions.get_or_insert_with(|| {
            registry.add_client();
            Box::default()
        });
        let names = subscriptions.of_mut(kind);
        if !names.contains(name) {
            let name: Arc<[u8]> = name.into();
            names.insert(name.clone());
            // Other connections have to see a subscriber before its first message arrives.
            kind.counter(&self.client.subscribed).store(names.len() as u32, Relaxed);
            kind.add(registry, &name, &self.client);
            self.relay_subscription(engine, kind, &name, 1);
        }
        self.subscription_count(kind)
    }

    /// Ends a subscription, if it exists. Returns the count for the confirmation.
    pub fn unsubscribe(&mut self, engine: &Engine, kind: SubscriptionKind, name: &[u8]) -> usize {
        let registry = self.registry(engine);
        let Some(subscriptions) = &mut self.subscriptions else {
            return 0;
        };
        let names = subscriptions.of_mut(kind);
        let is_ended = names.remove(name);
        if is_ended {
            kind.remove(registry, name, &self.client);
            self.client.mark_active();
            kind.counter(&self.client.subscribed).store(names.len() as u32, Relaxed);
        }
        let count = subscriptions.count(kind);
        if subscriptions.is_empty() {
            self.subscriptions = None;
            registry.remove_client();
        }
        if is_ended {
            self.relay_subscription(engine, kind, name, -1);
        }
        count
    }

    /// Ends subscriptions to shard channels that this node no longer serves. The registry has already dropped them.
    pub fn forget_ended_channels(&mut self, engine: &Engine) {
        for name in self.subscribed_to(SubscriptionKind::ShardChannel) {
            let mut is_there = false;
            engine
                .pubsub
                .shard_channels
                .with_subscribers(&name, |receivers| is_there = receivers.contains(&self.client));
            if !is_there {
                self.unsubscribe(engine, SubscriptionKind::ShardChannel, &name);
            }
        }
    }

    /// The names that the connection is subscribed to, for one kind.
    pub fn subscribed_to(&self, kind: SubscriptionKind) -> Vec<Arc<[u8]>> {
        self.subscriptions.as_ref().map_or_else(Vec::new, |names| names.of(kind).iter().cloned().collect())
    }

    /// The count for a confirmation.
    pub fn subscription_count(&self, kind: SubscriptionKind) -> usize {
        self.subscriptions.as_ref().map_or(0, |names| names.count(kind))
    }

    /// Ends all subscriptions, for `RESET` and when the connection closes.
    pub fn leave_pubsub(&mut self, engine: &Engine) {
        for kind in SubscriptionKind::ALL {
            for name in self.subscribed_to(kind) {
                self.unsubscribe(engine, kind, &name);
            }
        }
    }
}
