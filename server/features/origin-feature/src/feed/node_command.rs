//! `CLUSTER CAPTURE`: what nodes ask each other about the feed of an origin. `feed.rs` is the other side.
//!
//! Sessions and the numbers of batches have 64 bits, and travel as signed integers with the same bits.

use crate::HasOrigins;
use crate::feed::encoding::{encode_batches, numbers_of_place, place_of_numbers};
use crate::feed::role::{doubt_about, find_origin, may_read};
use crate::feed::waiters::{FeedWait, ReaderState};
use larder_commands::cache::CACHE;
use larder_commands::cluster::view;
use larder_commands::prelude::*;
use larder_engine::replication::{AckWaiter, AcksNeeded, AwaitedAcks};
use larder_engine::session::Pending;
use larder_origin::{Capture, LogPlace, Origin};
use std::sync::Arc;

/// How long a request waits for a batch, or for the node to apply one. The other node then asks again.
const WAIT_MS_MAX: u64 = 250;

/// How long it then waits for the replicas.
const ACKS_MS_MAX: u64 = 1000;

/// How often it checks conditions whose change wakes nothing.
const POLL_MS: u64 = 1;

pub const CAPTURE: Command = Command {
    name: "CAPTURE",
    run,
    summary: "Returns the changes of an origin, or how far a node has followed them.",
    is_internal: true,
    complexity: "O(N) for N changes",
    group: CommandGroup::Cluster,
    args: &[
        text("origin"),
        one_of(
            "request",
            &[
                token("state", "STATE"),
                token("ticket", "TICKET"),
                token("place", "PLACE"),
                token("takeover", "TAKEOVER"),
                block(
                    "changes",
                    &[int("session").after("CHANGES"), int("number"), int("log"), int("high"), int("low")],
                ),
                block("applied", &[int("session").after("APPLIED"), int("number"), int("epoch")]),
            ],
        ),
    ],
    flags: Flags::ADMIN
        .union(Flags::STALE)
        .union(Flags::LOADING)
        .union(Flags::BLOCKING)
        .union(Flags::NO_MULTI)
        .union(Flags::NOSCRIPT)
        .union(Flags::SKIP_SLOWLOG)
        .union(Flags::IGNORES_PAUSE),
    ..CACHE
};

/// It needs the login of `CLUSTER PEER`. That of `CLUSTER FORWARD` would also admit the transactions of clients.
fn run(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    view(cx)?;
    if cx.session.kind != SessionKind::ClusterReplica {
        return Err(ErrorReply::text("ERR only the nodes of the cluster can call CLUSTER CAPTURE"));
    }
    let origin = find_origin(cx.engine, args.word()?);
    let captured = origin.as_deref().and_then(|origin| Some((origin, origin.capture()?)));
    if args.take("STATE") {
        args.expect_end()?;
        let state = match captured {
            Some((_, capture)) if capture.is_reading() => ReaderState::Reading,
            Some(_) if may_read(cx.engine) => ReaderState::Able,
            _ => ReaderState::Unable,
        };
        cx.reply.int(state as i64);
        return REPLIED;
    }
    let (origin, capture) = captured
        .ok_or(ErrorReply::text("ERR it does not capture this origin: give all nodes the same origins file"))?;
    if args.take("TICKET") {
        args.expect_end()?;
        let (session, ticket) = capture.request_sync().ok_or(NOT_READING)?;
        cx.reply.array(2);
        cx.reply.int(session as i64);
        cx.reply.int(ticket as i64);
        REPLIED
    } else if args.take("PLACE") {
        args.expect_end()?;
        let numbers = numbers_of_place(capture.place());
        cx.reply.array(numbers.len());
        numbers.into_iter().for_each(|number| cx.reply.int(number));
        REPLIED
    } else if args.take("TAKEOVER") {
        args.expect_end()?;
        take_over(cx, capture)
    } else if args.take("CHANGES") {
        let last = (args.int()? as u64, u64::try_from(args.int()?).ok());
        let place = place_of_numbers(&[args.int()?, args.int()?, args.int()?]);
        args.expect_end()?;
        feed(cx, origin, capture, last, place)
    } else if args.take("APPLIED") {
        let batch = (args.int()? as u64, args.int()? as u64);
        let epoch = args.int()? as u64;
        args.expect_end()?;
        applied(cx, origin, capture, batch, epoch)
    } else {
        Err(ErrorReply::Syntax)
    }
}

const NOT_READING: ErrorReply = ErrorReply::text("ERR it does not read the database's log");

/// Begins to read beside a reader that is about to stop. Replies whether the stream is open.
fn take_over(cx: &mut Ctx<'_>, capture: &Capture) -> Outcome {
    if !may_read(cx.engine) {
        return Err(NOT_READING);
    }
    capture.begin_reading(Vec::new());
    let newest = capture.batches_after(0, None, None).unwrap_or_default();
    cx.reply.int(newest.iter().any(|batch| batch.problem.is_none()).into());
    REPLIED
}

/// Registers a wait, with the deadline of an earlier run of the command. To miss no batch, look for it afterwards.
fn register_wait(cx: &Ctx<'_>, origin: &Origin) -> Arc<FeedWait> {
    let until_ms = FeedWait::of(cx.session).map_or(cx.engine.clock.steady_ms() + WAIT_MS_MAX, |wait| wait.until_ms);
    let wait = FeedWait::new(&cx.session.client, until_ms);
    cx.engine.feed_waiters().add_poll(&origin.name, &wait);
    wait
}

/// Replies with the batches after one that the other node has, as soon as there are any. A negative number says that it
/// has none.
fn feed(
    cx: &mut Ctx<'_>,
    origin: &Origin,
    capture: &Capture,
    (session, number): (u64, Option<u64>),
    place: Option<LogPlace>,
) -> Outcome {
    let wait = register_wait(cx, origin);
    let until_ms = wait.until_ms;
    let batches = capture.batches_after(session, number, place).ok_or(NOT_READING)?;
    if batches.is_empty() && cx.engine.clock.steady_ms() < until_ms {
        cx.session.pending = Pending::Feature(wait);
        return Ok(Done::Wait(Wait::Until(until_ms)));
    }
    cx.reply.bulk(&encode_batches(&batches));
    REPLIED
}

/// Replies with `OK` once this primary has applied a batch, and its in-sync replicas have the resulting writes. The node
/// must serve in the epoch of the one that asks, so that no slot is between two shards.
fn applied(cx: &mut Ctx<'_>, origin: &Origin, capture: &Capture, batch: (u64, u64), epoch: u64) -> Outcome {
    let engine = cx.engine;
    let now_ms = engine.clock.steady_ms();
    let wait = register_wait(cx, origin);
    let has_applied = engine.accounts().has_applied(&origin.name, batch.0, batch.1);
    let obstacle = doubt_about(origin, capture).or_else(|| obstacle_in(engine, epoch).map(str::to_owned));
    if let Some(awaited) = cx.session.pending.acks().copied() {
        return match obstacle {
            Some(cause) => Err(ErrorReply::owned(format!("ERR {cause}"))),
            None if engine.replication.is_acked(awaited.offset, awaited.needed) => confirm(cx),
            None if now_ms < awaited.until_ms => Ok(Done::Wait(Wait::Until(awaited.until_ms))),
            None => Err(ErrorReply::text("ERR its in-sync replicas have not acknowledged the invalidations")),
        };
    }
    if has_applied && obstacle.is_none() {
        let Some(end) = engine.replication.stream_end_mark() else { return confirm(cx) };
        let awaited = AwaitedAcks { offset: end.offset, needed: AcksNeeded::Synced, until_ms: now_ms + ACKS_MS_MAX };
        let waiter = AckWaiter { client: cx.session.client.clone(), offset: awaited.offset, needed: awaited.needed };
        if engine.replication.wait_for_acks(waiter) {
            return confirm(cx);
        }
        cx.session.pending = Pending::Acks(awaited);
        return Ok(Done::Wait(Wait::Until(awaited.until_ms)));
    }
    let until_ms = wait.until_ms;
    // An epoch that is over never returns.
    if now_ms >= until_ms || engine.cluster.view().topology.epoch() > epoch {
        let cause = obstacle.as_deref().unwrap_or("it has not applied the changes yet");
        return Err(ErrorReply::owned(format!("ERR {cause}")));
    }
    cx.session.pending = Pending::Feature(wait);
    Ok(Done::Wait(if obstacle.is_some() { Wait::RetryAt(now_ms + POLL_MS) } else { Wait::Until(until_ms) }))
}

fn confirm(cx: &mut Ctx<'_>) -> Outcome {
    cx.reply.ok();
    REPLIED
}

/// Why the node cannot answer for its shard in an epoch, if it cannot.
fn obstacle_in(engine: &Engine, epoch: u64) -> Option<&'static str> {
    let view = engine.cluster.view();
    if view.topology.epoch() != epoch || engine.cluster.has_frozen_slots() {
        Some("the topology is changing")
    } else if !engine.cluster.holds_lease(&view) {
        Some("it does not hold the lease of its shard")
    } else if engine.clients.paused().is_some() {
        // The request for acknowledgements would make the stream grow.
        Some("its writes are paused")
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use larder_engine::session::{ForwardedClients, SessionKind};
    use larder_pipeline::testing::TestClient;

    #[test]
    fn only_nodes_may_ask() {
        larder_commands::table::extend(&[crate::COMMANDS]);
        let mut client = TestClient::in_cluster();
        let refusal = "-ERR only the nodes of the cluster can call CLUSTER CAPTURE";
        client.check("CLUSTER CAPTURE shop STATE", refusal);
        client.session.log_in_node(SessionKind::Forwarder(ForwardedClients::default()));
        client.check("CLUSTER CAPTURE shop CHANGES 0 -1 0 0 0", refusal);
        client.session.log_in_node(SessionKind::ClusterReplica);
        client.check("CLUSTER CAPTURE shop STATE", ":0");
        client.check(
            "CLUSTER CAPTURE shop TICKET",
            "-ERR it does not capture this origin: give all nodes the same origins file",
        );
    }
}
