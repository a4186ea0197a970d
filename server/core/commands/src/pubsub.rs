//! Publish and subscribe: messages to the current subscribers.
//!
//! A message is encoded once and copied into the inbox of each subscriber, whose worker sends it
//! ([`Client::push`](larder_engine::clients::Client::push)). Only its first byte depends on the protocol version. The
//! registry in `engine::pubsub` maps channels to subscribers. The subscriptions of a connection are in its session.
//!
//! Locks are taken in the order stripe, registry, inbox. Handlers publish keyspace events while they hold stripes, so
//! this module must never lock a stripe.

mod introspection;
#[cfg(test)]
mod tests;

use super::*;
use larder_engine::pubsub::SubscriptionKind;
use larder_operations::publishing::{ChannelKind, MessageSource, count_receivers, count_remote_receivers, publish};
use larder_operations::recording::Replicate;
use larder_wire::slot;

pub const COMMANDS: &[Command] = &[
    PSUBSCRIBE,
    PUBLISH,
    introspection::PUBSUB,
    PUNSUBSCRIBE,
    SPUBLISH,
    SSUBSCRIBE,
    SUBSCRIBE,
    SUNSUBSCRIBE,
    UNSUBSCRIBE,
];

const PUBSUB: Command = Command {
    since: "2.0.0",
    group: CommandGroup::PubSub,
    flags: Flags::PUBSUB.union(Flags::LOADING).union(Flags::STALE),
    ..COMMAND
};

/// Commands that change subscriptions. They reply with one message for each name.
const SUBSCRIBES: Command = Command {
    flags: PUBSUB
        .flags
        .union(Flags::NOSCRIPT)
        .union(Flags::WHILE_SUBSCRIBED)
        .union(Flags::ANSWERS_BY_MESSAGES)
        .union(Flags::CHANGES_CONNECTION),
    ..PUBSUB
};

const SHARD_CHANNEL: Arg = key("shardchannel", KeyAccess::Channel);

pub const SUBSCRIBE: Command = Command {
    name: "SUBSCRIBE",
    reach: Some(Reach::ThisNode),
    run: |cx, args| subscribe(cx, args, SubscriptionKind::Channel),
    summary: "Subscribes to channels.",
    complexity: "O(N) for N channels",
    args: &[text("channel").many()],
    channels: ChannelArgs::All,
    flags: SUBSCRIBES.flags.union(Flags::DENYOOM),
    ..SUBSCRIBES
};

pub const PSUBSCRIBE: Command = Command {
    name: "PSUBSCRIBE",
    reach: Some(Reach::ThisNode),
    run: |cx, args| subscribe(cx, args, SubscriptionKind::Pattern),
    summary: "Subscribes to channels that match patterns.",
    complexity: "O(N) for N patterns",
    args: &[block("pattern", &[pattern("pattern")]).many()],
    channels: ChannelArgs::AllPatterns,
    flags: SUBSCRIBES.flags.union(Flags::DENYOOM),
    ..SUBSCRIBES
};

const SSUBSCRIBE: Command = Command {
    name: "SSUBSCRIBE",
    run: |cx, args| subscribe(cx, args, SubscriptionKind::ShardChannel),
    summary: "Subscribes to shard channels.",
    complexity: "O(N) for N shard channels",
    since: "7.0.0",
    args: &[SHARD_CHANNEL.many()],
    channels: ChannelArgs::All,
    flags: SUBSCRIBES.flags.union(Flags::DENYOOM),
    ..SUBSCRIBES
};

fn subscribe(cx: &mut Ctx<'_>, args: &mut Args<'_>, kind: SubscriptionKind) -> Outcome {
    let begun: Vec<(&[u8], usize)> =
        args.rest().map(|name| (name, cx.session.subscribe(cx.engine, kind, name))).collect();
    cx.session.await_relayed_subscriptions(cx.engine, cx.reply);
    for (name, count) in begun {
        confirm(cx, kind.subscribed(), Some(name), count);
    }
    REPLIED
}

pub const UNSUBSCRIBE: Command = Command {
    name: "UNSUBSCRIBE",
    reach: Some(Reach::ThisNode),
    run: |cx, args| unsubscribe(cx, args, SubscriptionKind::Channel),
    summary: "Unsubscribes from channels, or from all of them.",
    complexity: "O(N log M) for N channels with M subscribers each",
    args: &[text("channel").many().optional()],
    ..SUBSCRIBES
};

pub const PUNSUBSCRIBE: Command = Command {
    name: "PUNSUBSCRIBE",
    reach: Some(Reach::ThisNode),
    run: |cx, args| unsubscribe(cx, args, SubscriptionKind::Pattern),
    summary: "Unsubscribes from patterns, or from all of them.",
    complexity: "O(N log M) for N patterns and M patterns of all connections",
    args: &[pattern("pattern").many().optional()],
    ..SUBSCRIBES
};

const SUNSUBSCRIBE: Command = Command {
    name: "SUNSUBSCRIBE",
    run: |cx, args| unsubscribe(cx, args, SubscriptionKind::ShardChannel),
    summary: "Unsubscribes from shard channels, or from all of them.",
    complexity: "O(N log M) for N shard channels with M subscribers each",
    since: "7.0.0",
    args: &[SHARD_CHANNEL.many().optional()],
    flags: SUBSCRIBES.flags.union(Flags::IGNORES_SLOTS),
    ..SUBSCRIBES
};

fn unsubscribe(cx: &mut Ctx<'_>, args: &mut Args<'_>, kind: SubscriptionKind) -> Outcome {
    let ended: Vec<(Vec<u8>, usize)> = if args.is_empty() {
        let all = cx.session.subscribed_to(kind);
        all.iter().map(|name| (name.to_vec(), cx.session.unsubscribe(cx.engine, kind, name))).collect()
    } else {
        args.rest().map(|name| (name.to_vec(), cx.session.unsubscribe(cx.engine, kind, name))).collect()
    };
    if !ended.is_empty() {
        cx.session.await_relayed_subscriptions(cx.engine, cx.reply);
    }
    take_messages(cx);
    for (name, count) in &ended {
        confirm(cx, kind.unsubscribed(), Some(name), *count);
    }
    if ended.is_empty() {
        let count = cx.session.subscription_count(kind);
        confirm(cx, kind.unsubscribed(), None, count);
    }
    REPLIED
}

/// Puts pending messages before the reply, so that none follows the confirmation of an unsubscription.
pub fn take_messages(cx: &mut Ctx<'_>) {
    if let Some(messages) = cx.session.client.take_inbox() {
        cx.reply.insert_before_reply(&messages);
    }
}

/// Confirms a change, with the current number of subscriptions.
fn confirm(cx: &mut Ctx<'_>, kind: &str, name: Option<&[u8]>, count: usize) {
    let reply = &mut *cx.reply;
    reply.push(3);
    reply.text(kind);
    match name {
        Some(name) => reply.bulk(name),
        None => reply.null(),
    }
    reply.count(count);
}

const PUBLISH: Command = Command {
    name: "PUBLISH",
    reach: Some(Reach::AllShards),
    run: |cx, args| send(cx, args, ChannelKind::Regular),
    summary: "Publishes a message to a channel, and returns the number of receivers.",
    complexity: "O(N+M) for N subscribers of the channel and M patterns of all connections",
    args: &[text("channel"), text("message")],
    channels: ChannelArgs::First,
    flags: PUBSUB.flags.union(Flags::FAST).union(Flags::MAY_REPLICATE),
    ..PUBSUB
};

const SPUBLISH: Command = Command {
    name: "SPUBLISH",
    run: |cx, args| send(cx, args, ChannelKind::Shard),
    summary: "Publishes a message to a shard channel, and returns the number of receivers.",
    complexity: "O(N) for N subscribers of the shard channel",
    since: "7.0.0",
    args: &[SHARD_CHANNEL, text("message")],
    ..PUBLISH
};

fn send(cx: &mut Ctx<'_>, args: &mut Args<'_>, kind: ChannelKind) -> Outcome {
    let (channel, message) = (args.word()?, args.word()?);
    let engine = cx.engine;
    let is_first_hop = engine.cluster.is_on() && cx.session.is_first_hop();
    let mut receivers = match kind {
        _ if !is_first_hop => publish_in_stream(cx, kind, channel, message),
        ChannelKind::Regular => send_to_all_nodes(cx, channel, message),
        ChannelKind::Shard => send_to_shard(cx, channel, message),
    };
    if cx.session.is_forwarder() || cx.session.applies_to_cluster(engine) {
        receivers += count_remote_receivers(engine, kind, channel);
    }
    cx.reply.count(receivers);
    REPLIED
}

/// Delivers a message here, and passes it on to this node's replicas.
fn publish_in_stream(cx: &Ctx<'_>, kind: ChannelKind, channel: &[u8], message: &[u8]) -> usize {
    cx.replicate_as_is();
    publish(cx.engine, kind, source_of(kind, cx.session.kind.is_replay()), channel, message)
}

/// Each node gets the message by itself, so that a replica's subscribers do not depend on its primary.
fn send_to_all_nodes(cx: &mut Ctx<'_>, channel: &[u8], message: &[u8]) -> usize {
    let (engine, view) = (cx.engine, cx.engine.cluster.view());
    cx.session.send_message(engine, view.other_nodes(), &[b"CLUSTER", b"DELIVER", channel, message]);
    deliver_here(engine, ChannelKind::Regular, channel, message)
}

/// Sends a message to the members of its channel's shard. That may be another shard in a script or a transaction.
fn send_to_shard(cx: &mut Ctx<'_>, channel: &[u8], message: &[u8]) -> usize {
    let (engine, view) = (cx.engine, cx.engine.cluster.view());
    let slot = slot::of(channel);
    let Some(shard) = view.topology.owner(slot).and_then(|shard| view.topology.shard(shard)) else { return 0 };
    if shard.primary == view.me {
        return publish_in_stream(cx, ChannelKind::Shard, channel, message);
    }
    cx.session.send_message(engine, shard.members(), &[b"CLUSTER", b"DELIVER", channel, message, b"SHARD"]);
    publish(engine, ChannelKind::Shard, MessageSource::Repeated, channel, message);
    count_receivers(engine, ChannelKind::Shard, channel)
}

/// Delivers a message that each node gets by itself.
pub fn deliver_here(engine: &Engine, kind: ChannelKind, channel: &[u8], message: &[u8]) -> usize {
    publish(engine, kind, source_of(kind, engine.store.is_replica()), channel, message)
}

/// `is_copy` means that the primary of the channel's slot is another node.
fn source_of(kind: ChannelKind, is_copy: bool) -> MessageSource {
    match kind {
        ChannelKind::Regular => MessageSource::Broadcast,
        ChannelKind::Shard if is_copy => MessageSource::Repeated,
        ChannelKind::Shard => MessageSource::Here,
    }
}
