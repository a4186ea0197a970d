//! `PUBSUB`: lists channels and counts subscribers.

use crate::help::HELP;
use crate::*;
use larder_base::glob;
use larder_engine::pubsub::Channels;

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
    run: |cx, args| names(cx, args, |engine| &engine.pubsub.channels),
    summary: "Returns the channels that have subscribers, optionally only those that match a pattern.",
    complexity: "O(N) for N channels",
    args: &[pattern("pattern").optional()],
    ..INTROSPECTION
};

const SHARDCHANNELS: Command = Command {
    name: "SHARDCHANNELS",
    run: |cx, args| names(cx, args, |engine| &engine.pubsub.shard_channels),
    summary: "Returns the shard channels that have subscribers, optionally only those that match a pattern.",
    complexity: "O(N) for N shard channels",
    since: "7.0.0",
    ..CHANNELS
};

fn names(cx: &mut Ctx<'_>, args: &mut Args<'_>, of: fn(&Engine) -> &Channels) -> Outcome {
    if args.len() > 1 {
        return Err(ErrorReply::subcommand_syntax("PUBSUB", args.words().get(1)));
    }
    let pattern = args.peek();
    let names = of(cx.engine).names(|name| pattern.is_none_or(|pattern| glob::matches(pattern, name, false)));
    cx.reply.array(names.len());
    names.iter().for_each(|name| cx.reply.bulk(name));
    REPLIED
}

const NUMSUB: Command = Command {
    name: "NUMSUB",
    reach: Some(Reach::AllNodes(ReplyMerge::Counts)),
    run: |cx, args| subscribers(cx, args, |engine| &engine.pubsub.channels),
    summary: "Returns the number of subscribers of each channel, not counting patterns.",
    complexity: "O(N) for N channels",
    args: &[text("channel").many().optional()],
    ..INTROSPECTION
};

const SHARDNUMSUB: Command = Command {
    name: "SHARDNUMSUB",
    reach: Some(Reach::AllNodes(ReplyMerge::Counts)),
    run: |cx, args| subscribers(cx, args, |engine| &engine.pubsub.shard_channels),
    summary: "Returns the number of subscribers of each shard channel.",
    complexity: "O(N) for N shard channels",
    since: "7.0.0",
    args: &[text("shardchannel").many().optional()],
    ..INTROSPECTION
};

fn subscribers(cx: &mut Ctx<'_>, args: &mut Args<'_>, of: fn(&Engine) -> &Channels) -> Outcome {
    cx.reply.array(args.len() * 2);
    for name in args.rest() {
        cx.reply.bulk(name);
        cx.reply.count(of(cx.engine).subscribers(name));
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
    if cx.session.is_on_forward_port(cx.engine) {
        for pattern in cx.engine.relays.remote.patterns() {
            let mut is_here = false;
            cx.engine.pubsub.patterns.with_subscribers(&pattern, |_| is_here = true);
            count += usize::from(!is_here);
        }
    }
    cx.reply.count(count);
    REPLIED
}
