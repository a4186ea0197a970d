//! The commands by which another node sends messages, or asks for them. See [`larder_engine::relays`].

use super::peer::{INTERNAL, require_forwarder};
use crate::*;
use larder_engine::pubsub::SubscriptionKind;
use larder_operations::publishing::ChannelKind;
use larder_operations::relaying;
use std::sync::atomic::Ordering::Relaxed;

/// They need no permission: the node has logged in with its proof, and has checked those of its clients.
const RELAYS: Command = Command {
    flags: Flags::ADMIN
        .union(Flags::NO_AUTH)
        .union(Flags::STALE)
        .union(Flags::LOADING)
        .union(Flags::SKIP_MONITOR)
        .union(Flags::CHANGES_CONNECTION),
    ..INTERNAL
};

pub const DELIVER: Command = Command {
    name: "DELIVER",
    run: deliver,
    summary: "Delivers a message that was published on another node.",
    args: &[text("channel"), text("message"), token("shard", "SHARD").optional()],
    flags: RELAYS.flags.union(Flags::ALLOW_BUSY).union(Flags::PASSES_LONG_RUN),
    ..RELAYS
};

fn deliver(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    let (channel, message) = (args.word()?, args.word()?);
    let kind = if args.take("SHARD") { ChannelKind::Shard } else { ChannelKind::Regular };
    pubsub::deliver_here(cx.engine, kind, channel, message);
    cx.reply.ok();
    REPLIED
}

pub const RELAY: Command = Command {
    name: "RELAY",
    run: relay,
    summary: "Sets how many clients of another node have a subscription.",
    args: &[block("subscription", &[text("kind"), text("name"), int("count")]).optional()],
    flags: RELAYS.flags.union(Flags::ALLOW_BUSY).union(Flags::PASSES_LONG_RUN),
    ..RELAYS
};

fn relay(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    if !args.is_empty() {
        let word = args.word()?;
        let kind = SubscriptionKind::ALL.into_iter().find(|kind| kind.subscribed().as_bytes() == word);
        let name = args.word()?;
        let count = u32::try_from(args.int()?).map_err(|_| ErrorReply::NotInteger)?;
        cx.session.client.is_relay.store(true, Relaxed);
        cx.engine.relays.remote.set(kind.ok_or(ErrorReply::Syntax)?, name, &cx.session.client, count);
    }
    cx.reply.ok();
    REPLIED
}

pub const RELAYEVENTS: Command = Command {
    name: "RELAYEVENTS",
    run: relay_events,
    summary: "Compares the selected keyspace events with those of another node.",
    args: &[text("events")],
    ..RELAYS
};

fn relay_events(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    cx.session.client.is_relay.store(true, Relaxed);
    relaying::exchange_events(cx.engine, &cx.session.client, args.word()?);
    cx.reply.ok();
    REPLIED
}

pub const RELAYTRACKING: Command = Command {
    name: "RELAYTRACKING",
    run: relay_tracking,
    summary: "Turns tracking on for the client of another node.",
    args: &[text("username"), text("option").many().optional()],
    ..RELAYS
};

fn relay_tracking(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    require_forwarder(cx)?;
    // Broadcasts name only the keys that this user may read.
    let user = args.word()?;
    cx.session.client.change_names(|names| names.user = user.into());
    client::tracking::turn_on(cx, args)?;
    cx.reply.ok();
    REPLIED
}
