//! The subscribers of channels, shard channels and patterns.
//!
//! Publishing takes read locks, and changes of subscriptions take write locks. Channels are spread over partitions with
//! a lock each, so that neither blocks the whole node.

use crate::clients::Client;
use larder_base::hash::{self, ProcessHasher};
use parking_lot::RwLock;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The number of channel partitions. With a few dozen workers, two of them rarely need the same one.
const PARTITIONS: usize = 64;

/// A kind of subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubscriptionKind {
    Channel,
    Pattern,
    ShardChannel,
}

impl SubscriptionKind {
    pub const ALL: [SubscriptionKind; 3] =
        [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel];

    /// The message type that confirms a subscription.
    pub fn subscribed(self) -> &'static str {
        match self {
            SubscriptionKind::Channel => "subscribe",
            SubscriptionKind::Pattern => "psubscribe",
            SubscriptionKind::ShardChannel => "ssubscribe",
        }
    }

    /// The message type that confirms the end of a subscription.
    pub fn unsubscribed(self) -> &'static str {
        match self {
            SubscriptionKind::Channel => "unsubscribe",
            SubscriptionKind::Pattern => "punsubscribe",
            SubscriptionKind::ShardChannel => "sunsubscribe",
        }
    }

    /// The message type that delivers a message.
    pub fn delivered(self) -> &'static str {
        match self {
            SubscriptionKind::Channel => "message",
            SubscriptionKind::Pattern => "pmessage",
            SubscriptionKind::ShardChannel => "smessage",
        }
    }
}

/// All subscriptions on a node.
#[derive(Default)]
pub struct PubSub {
    pub channels: Channels,
    pub patterns: Patterns,
    pub shard_channels: Channels,
    clients: AtomicUsize,
}

impl PubSub {
    /// The number of clients with at least one subscription.
    pub fn clients(&self) -> usize {
        self.clients.load(Relaxed)
    }

    pub fn add_client(&self) {
        self.clients.fetch_add(1, Relaxed);
    }

    pub fn remove_client(&self) {
        self.clients.fetch_sub(1, Relaxed);
    }
}

/// Channels with at least one subscriber.
pub struct Channels {
    partitions: Box<[ChannelPartition]>,
    count: AtomicUsize,
}

/// A part of the channels. The alignment prevents false sharing of cache lines.
#[repr(align(128))]
#[derive(Default)]
struct ChannelPartition(RwLock<HashMap<Arc<[u8]>, Subscribers, ProcessHasher>>);

impl Default for Channels {
    fn default() -> Channels {
        Channels {
            partitions: (0..PARTITIONS).map(|_| ChannelPartition::default()).collect(),
            count: AtomicUsize::new(0),
        }
    }
}

impl Channels {
    /// The number of channels.
    pub fn len(&self) -> usize {
        self.count.load(Relaxed)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a subscriber.
    pub fn add(&self, name: &Arc<[u8]>, client: &Arc<Client>) {
        let mut partition = self.partition(name).write();
        let receivers = partition.entry(name.clone()).or_insert_with(|| {
            self.count.fetch_add(1, Relaxed);
            Subscribers::default()
        });
        receivers.add(client);
    }

    /// Removes a subscriber. After this returns, it receives no further messages from the channel.
    pub fn remove(&self, name: &[u8], client: &Client) {
        let mut partition = self.partition(name).write();
        if partition.get_mut(name).is_some_and(|receivers| receivers.remove(client)) {
            partition.remove(name);
            self.count.fetch_sub(1, Relaxed);
            if partition.capacity() > 64 && partition.len() < partition.capacity() / 8 {
                partition.shrink_to_fit();
            }
        }
    }

    /// Ends the subscriptions for which `is_ended` returns true, and returns them. They receive no further messages.
    pub fn remove_matching(&self, is_ended: impl Fn(&[u8], &Client) -> bool) -> Vec<(Arc<[u8]>, Arc<Client>)> {
        let mut removed = Vec::new();
        if self.is_empty() {
            return removed;
        }
        for partition in &self.partitions {
            partition.0.write().retain(|name, subscribers| {
                let ended = subscribers.0.extract_if(.., |client| is_ended(name, client));
                removed.extend(ended.map(|client| (name.clone(), client)));
                self.count.fetch_sub(usize::from(subscribers.0.is_empty()), Relaxed);
                !subscribers.0.is_empty()
            });
        }
        removed
    }

    /// Calls `visit` with the subscribers of a channel, if it has any.
    #[inline]
    pub fn with_subscribers(&self, name: &[u8], visit: impl FnOnce(&Subscribers)) {
        // Keyspace events mostly have no subscribers, and most nodes have no shard channels.
        if self.is_empty() {
            return;
        }
        if let Some(receivers) = self.partition(name).read().get(name) {
            visit(receivers);
        }
    }

    /// The number of subscribers of a channel.
    pub fn subscribers(&self, name: &[u8]) -> usize {
        let mut count = 0;
        self.with_subscribers(name, |receivers| count = receivers.iter().len());
        count
    }

    /// Calls `visit` with each channel and its subscribers, in no particular order.
    pub fn each(&self, mut visit: impl FnMut(&[u8], &Subscribers)) {
        for partition in self.partitions.iter().filter(|_| !self.is_empty()) {
            partition.0.read().iter().for_each(|(name, subscribers)| visit(name, subscribers));
        }
    }

    /// The names of all channels that pass a filter, in no particular order.
    pub fn names(&self, passes: impl Fn(&[u8]) -> bool) -> Vec<Arc<[u8]>> {
        let mut names = Vec::new();
        for partition in self.partitions.iter().filter(|_| !self.is_empty()) {
            names.extend(partition.0.read().keys().filter(|name| passes(name)).cloned());
        }
        names
    }

    fn partition(&self, name: &[u8]) -> &RwLock<HashMap<Arc<[u8]>, Subscribers, ProcessHasher>> {
        // The hash map uses the low bits of the hash and the top seven, so the partition depends on others.
        &self.partitions[(hash::of(name) >> 48) as usize % PARTITIONS].0
    }
}

/// Patterns with at least one subscriber.
#[derive(Default)]
pub struct Patterns {
    all: RwLock<BTreeMap<Arc<[u8]>, Subscribers>>,
    /// Allows readers to skip the lock if there are no patterns.
    count: AtomicUsize,
}

impl Patterns {
    /// The number of distinct patterns.
    pub fn len(&self) -> usize {
        self.count.load(Relaxed)
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds a subscriber.
    pub fn add(&self, pattern: &Arc<[u8]>, client: &Arc<Client>) {
        let mut all = self.all.write();
        all.entry(pattern.clone()).or_default().add(client);
        self.count.store(all.len(), Relaxed);
    }

    /// Removes a subscriber. After this returns, it receives no further messages for the pattern.
    pub fn remove(&self, pattern: &[u8], client: &Client) {
        let mut all = self.all.write();
        if all.get_mut(pattern).is_some_and(|receivers| receivers.remove(client)) {
            all.remove(pattern);
        }
        self.count.store(all.len(), Relaxed);
    }

    /// Calls `visit` with the subscribers of a pattern, if it has any.
    pub fn with_subscribers(&self, pattern: &[u8], visit: impl FnOnce(&Subscribers)) {
        if let Some(receivers) = self.all.read().get(pattern) {
            visit(receivers);
        }
    }

    /// Calls `visit` with each pattern and its subscribers, in byte order.
    pub fn each(&self, mut visit: impl FnMut(&[u8], &Subscribers)) {
        if self.is_empty() {
            return;
        }
        self.all.read().iter().for_each(|(pattern, receivers)| visit(pattern, receivers));
    }
}

/// The subscribers of one channel or pattern, sorted by client ID.
#[derive(Default)]
pub struct Subscribers(Vec<Arc<Client>>);

impl Subscribers {
    pub fn iter(&self) -> std::slice::Iter<'_, Arc<Client>> {
        self.0.iter()
    }

    pub fn contains(&self, client: &Client) -> bool {
        self.0.binary_search_by_key(&client.id, |other| other.id).is_ok()
    }

    fn add(&mut self, client: &Arc<Client>) {
        if let Err(at) = self.0.binary_search_by_key(&client.id, |other| other.id) {
            self.0.insert(at, client.clone());
        }
    }

    /// Removes a client. Returns whether no subscriber is left.
    fn remove(&mut self, client: &Client) -> bool {
        if let Ok(at) = self.0.binary_search_by_key(&client.id, |other| other.id) {
            self.0.remove(at);
        }
        if self.0.len() < self.0.capacity() / 4 {
            self.0.shrink_to(self.0.len() * 2);
        }
        self.0.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::testing::TestClock;
    use std::collections::BTreeSet;
    use std::net::{Ipv4Addr, SocketAddr};

    fn client(id: u64) -> Arc<Client> {
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        Arc::new(Client::new(id, address, address, -1, 0, TestClock::stopped_at(1)))
    }

    fn ids(receivers: &Subscribers) -> Vec<u64> {
        receivers.iter().map(|client| client.id).collect()
    }

    #[test]
    fn channels_agree_with_a_naive_list() {
        let seed = 7;
        println!("seed {seed}");
        let mut state: u64 = seed;
        let mut draw = |below: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) % below
        };
        let clients: Vec<_> = (0..20).map(client).collect();
        let names: Vec<Arc<[u8]>> = (0..40).map(|n| format!("channel:{n}").into_bytes().into()).collect();
        let (channels, patterns) = (Channels::default(), Patterns::default());
        let mut model: BTreeSet<(usize, u64)> = BTreeSet::new();
        for _ in 0..20_000 {
            let (name, id) = (draw(40) as usize, draw(20));
            let client = &clients[id as usize];
            if draw(3) > 0 {
                channels.remove(&names[name], client);
                patterns.remove(&names[name], client);
                model.remove(&(name, id));
            } else {
                channels.add(&names[name], client);
                patterns.add(&names[name], client);
                model.insert((name, id));
            }
            let expected: Vec<u64> = model.iter().filter(|(other, _)| *other == name).map(|(_, id)| *id).collect();
            let mut seen = Vec::new();
            channels.with_subscribers(&names[name], |receivers| seen = ids(receivers));
            assert_eq!(seen, expected);
            seen.clear();
            patterns.each(|pattern, receivers| {
                if *pattern == *names[name] {
                    seen = ids(receivers);
                }
            });
            assert_eq!(seen, expected);
            let channels_expected = model.iter().map(|(name, _)| name).collect::<BTreeSet<_>>().len();
            assert_eq!((channels.len(), patterns.len()), (channels_expected, channels_expected));
        }
        assert_eq!(channels.names(|_| true).len(), channels.len());
    }
}
