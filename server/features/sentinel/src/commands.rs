//! The commands of `sentinel-port`. It has no others, so nothing there reaches a key or a channel of applications.

use crate::answer::{Answer, NoAnswer};
use crate::feature::Sentinel;
use crate::{info, queries};
use larder_commands::help::HELP;
use larder_commands::prelude::*;
use larder_commands::{client, connection, pubsub};
use larder_engine::pubsub::SubscriptionKind;
use larder_engine::row::Handler;
use std::sync::Arc;

/// Subscriptions of one connection, and the length of their names. Sentinel has about 40 channels, with short names.
const SUBSCRIPTIONS_MAX: usize = 128;
const CHANNEL_BYTES_MAX: usize = 128;

/// A node without an answer also fails the commands that open a connection. Lettuce asks only the first Sentinel that
/// completes them.
pub const COMMANDS: &[Command] = &[
    Command { run: |cx, args| run_if_answering(cx, args, connection::AUTH.run), ..connection::AUTH },
    Command { run: |cx, args| run_if_answering(cx, args, connection::HELLO.run), ..connection::HELLO },
    Command { run: |cx, args| run_if_answering(cx, args, connection::PING.run), ..connection::PING },
    connection::QUIT,
    Command { run: |cx, args| subscribe(cx, args, pubsub::SUBSCRIBE.run), ..pubsub::SUBSCRIBE },
    Command { run: |cx, args| subscribe(cx, args, pubsub::PSUBSCRIBE.run), ..pubsub::PSUBSCRIBE },
    pubsub::UNSUBSCRIBE,
    pubsub::PUNSUBSCRIBE,
    CLIENT,
    info::INFO,
    info::ROLE,
    queries::SENTINEL,
];

/// Only what concerns the client's own connection.
const CLIENT: Command = Command {
    subcommands: &[
        client::GETNAME,
        HELP,
        client::ID,
        client::list::INFO,
        client::NO_EVICT,
        client::REPLY,
        client::SETINFO,
        client::SETNAME,
        Command { run: tracking, ..client::tracking::TRACKING },
    ],
    ..client::CLIENT
};

/// rueidis turns tracking on for every connection. This one reads no key, so there is nothing to invalidate.
fn tracking(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if !args.take("ON") && !args.take("OFF") {
        return Err(ErrorReply::Syntax);
    }
    cx.reply.ok();
    REPLIED
}

/// The feature, which every node with the port has.
pub fn sentinel(engine: &Engine) -> Result<&Sentinel, ErrorReply> {
    engine.features.get().ok_or(ErrorReply::Internal)
}

/// The current answer. Its errors have the code `LOADING`, because redis-py asks the next Sentinel after no other.
pub fn answer(engine: &Engine) -> Result<Arc<Answer>, ErrorReply> {
    sentinel(engine)?.answer().map_err(|reason| {
        ErrorReply::text(match reason {
            NoAnswer::Starting => "LOADING this node does not know the primary yet; ask another one",
            NoAnswer::CutOff => "LOADING this node is cut off from its cluster; ask another one",
            NoAnswer::NoForwardPort => "LOADING no running node of this cluster has a forward-port",
        })
    })
}

fn run_if_answering(cx: &mut Ctx<'_>, args: &mut Args<'_>, run: Handler) -> Outcome {
    answer(cx.engine)?;
    run(cx, args)
}

/// Subscriptions are limited, since they may need no login.
fn subscribe(cx: &mut Ctx<'_>, args: &mut Args<'_>, run: Handler) -> Outcome {
    let count = cx.session.subscription_count(SubscriptionKind::Channel) + args.len();
    if count > SUBSCRIPTIONS_MAX || args.words().iter().any(|name| name.len() > CHANNEL_BYTES_MAX) {
        return Err(ErrorReply::owned(format!(
            "ERR a connection to sentinel-port can have {SUBSCRIPTIONS_MAX} subscriptions, with names of up to \
             {CHANNEL_BYTES_MAX} bytes"
        )));
    }
    run_if_answering(cx, args, run)
}
