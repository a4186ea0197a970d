//! `PUBSUB`: lists channels and counts subscribers.

use crate::help::HELP;
use crate::*;
use larder_base::glob;
use larder_engine::pubsub::{Channels, SubscriptionKind};

pub const PUBSUB: Command = Command {
    name: "PUBSUB",
    reach: Some(Reach::ThisNode),
    summary: "Returns information about channels and their subscribers.",
    complexity: "Depends on subcommand.",
    since: "2.8.0",
    flags: Flags::empty(),
    subcommands: &[
        CHANNELS,
        Command { group: CommandGroup::PubSub, since: "6.2.0", ..HELP },
        NUMPAT,
        NUMSUB,
        SHARDCHANNELS,
        SHARDNUMSUB,
    ],
    ..super::PUBSUB
};

const INTROSPECTION: Command = Command { since: "2.8.0", ..super::PUBSUB };

const CHANNELS: Command = Command {
    name: "CHANNELS",
    reach: Some(Reach::AllNodes(ReplyMerge::Union)),
    run: |cx, args| names(cx, args, SubscriptionKind::Channel),
    summary: "Returns the channels that have subscribers, optionally only those that match a pattern.",
    complexity: "O(N) for N channels",
    args: &[pattern("pattern").optional()],
    ..INTROSPECTION
};

const SHARDCHANNELS: Command = Command {
    name: "SHARDCHANNELS",
    run: |cx, args| names(cx, args, SubscriptionKind::ShardChannel),
    summary: "Returns the shard channels that have subscribers, optionally only those that match a pattern.",
    complexity: "O(N) for N shard channels",
    since: "7.0.0",
    ..CHANNELS
};

fn names(cx: &mut Ctx<'_>, args: &mut Args<'_>, kind: SubscriptionKind) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("PUBSUB", args.words().get(1)));
    }
    let pattern = args.peek();
    let is_wanted = |name: &[u8]| pattern.is_none_or(|pattern| glob::matches(pattern, name, false));
    let channels = local_channels(cx.engine, kind);
    let mut names = channels.names(is_wanted);
    if answers_for_cluster(cx) {
        for name in cx.engine.relays.remote.names(kind) {
            if is_wanted(&name) && channels.subscribers(&name) == 0 {
                names.push(name.into());
            }
        }
    }
    cx.reply.array(names.len());
    for name in &names {
        cx.reply.bulk(name);
    }
    REPLIED
}

const NUMSUB: Command = Command {
    name: "NUMSUB",
    reach: Some(Reach::AllNodes(ReplyMerge::Counts)),
    run: |cx, args| subscribers(cx, args, SubscriptionKind::Channel),
    summary: "Returns the number of subscribers of each channel, not counting patterns.",
    complexity: "O(N) for N channels",
    args: &[text("channel").many().optional()],
    ..INTROSPECTION
};

const SHARDNUMSUB: Command = Command {
    name: "SHARDNUMSUB",
    reach: Some(Reach::AllNodes(ReplyMerge::Counts)),
    run: |cx, args| subscribers(cx, args, SubscriptionKind::ShardChannel),
    summary: "Returns the number of subscribers of each shard channel.",
    complexity: "O(N) for N shard channels",
    since: "7.0.0",
    args: &[text("shardchannel").many().optional()],
    ..INTROSPECTION
};

fn subscribers(cx: &mut Ctx<'_>, args: &mut Args<'_>, kind: SubscriptionKind) -> Outcome {
    cx.reply.array(args.len() * 2);
    for name in args.rest() {
        let mut count = local_channels(cx.engine, kind).subscribers(name);
        if answers_for_cluster(cx) {
            cx.engine.relays.remote.each_match(kind, name, |_, _, subscribers| count += subscribers as usize);
        }
        cx.reply.bulk(name);
        cx.reply.count(count);
    }
    REPLIED
}

const NUMPAT: Command = Command {
    name: "NUMPAT",
    reach: Some(Reach::AllShards),
    run: numpat,
    summary: "Returns the number of distinct patterns with subscribers.",
    ..INTROSPECTION
};

fn numpat(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let mut count = cx.engine.pubsub.patterns.len();
    if covers_all_nodes(cx) {
        for pattern in cx.engine.relays.remote.names(SubscriptionKind::Pattern) {
            let mut is_here = false;
            cx.engine.pubsub.patterns.with_subscribers(&pattern, |_| is_here = true);
            count += usize::from(!is_here);
        }
    }
    cx.reply.count(count);
    REPLIED
}

fn local_channels(engine: &Engine, kind: SubscriptionKind) -> &Channels {
    if kind == SubscriptionKind::ShardChannel { &engine.pubsub.shard_channels } else { &engine.pubsub.channels }
}

/// Whether the client takes the subscribers of all nodes for those of one server.
fn covers_all_nodes(cx: &Ctx<'_>) -> bool {
    cx.session.sees_one_server(cx.engine) || cx.session.applies_to_cluster(cx.engine)
}

/// Whether to add the subscriptions of other nodes' plain clients. A script or a transaction cannot ask those nodes.
fn answers_for_cluster(cx: &Ctx<'_>) -> bool {
    cx.session.in_transaction() && covers_all_nodes(cx)
}
