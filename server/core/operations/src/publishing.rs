//! Encoding a message once, and delivering it to all subscribers.

use larder_base::glob;
use larder_base::number::push_integer;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::pubsub::{PubSub, Subscribers, SubscriptionKind};
use std::sync::atomic::Ordering::Relaxed;

/// The kind of channel a message is published on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChannelKind {
    /// Reaches subscribers of the channel and of matching patterns.
    Regular,
    /// Reaches subscribers of the shard channel.
    Shard,
}

/// Where a message comes from, which decides how subscribers with relays get it exactly once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageSource {
    /// Every node publishes it.
    Broadcast,
    /// It arises here, and is [relayed](larder_engine::relays) to the nodes that want it.
    Here,
    /// It repeats one that another node relays: this one is a replica, or imports the slot.
    Repeated,
}

impl ChannelKind {
    fn subscription_kinds(self) -> &'static [SubscriptionKind] {
        match self {
            ChannelKind::Regular => &[SubscriptionKind::Channel, SubscriptionKind::Pattern],
            ChannelKind::Shard => &[SubscriptionKind::ShardChannel],
        }
    }
}

/// Publishes a message on a channel. Returns the number of deliveries on this node. A client with several matching
/// subscriptions counts several times.
///
/// Each subscriber receives the messages of one thread in the order of publication. A client is disconnected if its
/// unread messages exceed the output limit.
pub fn publish(engine: &Engine, kind: ChannelKind, source: MessageSource, channel: &[u8], message: &[u8]) -> usize {
    let is_receiver =
        |client: &Client| source != MessageSource::Repeated || !client.subscribed.is_relayed.load(Relaxed);
    let sent = publish_in(engine, &engine.pubsub, kind, channel, message, is_receiver);
    if source == MessageSource::Here {
        for &kind in kind.subscription_kinds() {
            engine.relays.remote.each_match(kind, channel, |name, relay, _| {
                deliver(engine, relay, &encode_delivery(kind, name, channel, message));
            });
        }
    }
    sent
}

/// Delivers a message to some subscribers of one registry, and to no other node. Returns the number of deliveries.
pub fn publish_in(
    engine: &Engine,
    registry: &PubSub,
    kind: ChannelKind,
    channel: &[u8],
    message: &[u8],
    is_receiver: impl Fn(&Client) -> bool,
) -> usize {
    let mut sent = 0;
    each_match(registry, kind, channel, |kind, name, receivers| {
        let message = encode_delivery(kind, name, channel, message);
        for client in receivers.iter() {
            if is_receiver(client) {
                sent += 1;
                deliver(engine, client, &message);
            }
        }
    });
    sent
}

/// Encodes a message for the subscribers of `name`, which is the channel or a pattern.
fn encode_delivery(kind: SubscriptionKind, name: &[u8], channel: &[u8], message: &[u8]) -> Vec<u8> {
    match kind {
        SubscriptionKind::Pattern => encode_message(&[kind.delivered().as_bytes(), name, channel, message]),
        _ => encode_message(&[kind.delivered().as_bytes(), channel, message]),
    }
}

/// The number of this node's subscriptions that match a channel.
pub fn count_receivers(engine: &Engine, kind: ChannelKind, channel: &[u8]) -> usize {
    let mut count = 0;
    each_match(&engine.pubsub, kind, channel, |_, _, receivers| count += receivers.iter().len());
    count
}

/// The same for the subscriptions on the `forward-port` of other nodes.
pub fn count_remote_receivers(engine: &Engine, kind: ChannelKind, channel: &[u8]) -> usize {
    let mut count = 0;
    for &kind in kind.subscription_kinds() {
        engine.relays.remote.each_match(kind, channel, |_, _, subscribers| count += subscribers as usize);
    }
    count
}

/// Calls `visit` with each channel or pattern of a registry that matches a channel, and with its subscribers.
fn each_match(
    pubsub: &PubSub,
    kind: ChannelKind,
    channel: &[u8],
    mut visit: impl FnMut(SubscriptionKind, &[u8], &Subscribers),
) {
    if kind == ChannelKind::Shard {
        let visit = |receivers: &Subscribers| visit(SubscriptionKind::ShardChannel, channel, receivers);
        return pubsub.shard_channels.with_subscribers(channel, visit);
    }
    pubsub.channels.with_subscribers(channel, |receivers| visit(SubscriptionKind::Channel, channel, receivers));
    pubsub.patterns.each(|pattern, receivers| {
        if glob::matches(pattern, channel, false) {
            visit(SubscriptionKind::Pattern, pattern, receivers);
        }
    });
}

/// Puts a message without its first byte into a subscriber's inbox.
pub(super) fn deliver(engine: &Engine, client: &Client, message: &[u8]) {
    // A closing connection may never empty its inbox.
    if !client.is_killed() {
        engine.enforce_output_limit(engine.tuning.pubsub_output().hard, client, client.push(message));
    }
}

/// Encodes a push of bulk strings without its first byte, which depends on the protocol version.
pub(super) fn encode_message(words: &[&[u8]]) -> Vec<u8> {
    const HEAD_MAX: usize = 16;
    let mut out = Vec::with_capacity(words.iter().map(|word| word.len() + HEAD_MAX).sum::<usize>() + HEAD_MAX);
    push_integer(&mut out, words.len());
    out.extend_from_slice(b"\r\n");
    for word in words {
        out.push(b'$');
        push_integer(&mut out, word.len());
        out.extend_from_slice(b"\r\n");
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::encode_message;

    #[test]
    fn a_message_is_encoded_without_its_first_byte() {
        assert_eq!(encode_message(&[b"message", b"a", b""]), b"3\r\n$7\r\nmessage\r\n$1\r\na\r\n$0\r\n\r\n");
    }
}
