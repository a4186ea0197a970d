//! `WAIT` and `WAITAOF`: wait for acknowledgements of the connection's writes.
//!
//! `WAIT` counts replicas, `WAITAOF` the append-only files of this node and of its replicas.

use crate::*;
use larder_base::number::parse_i64;
use larder_engine::clients::UnblockReason;
use larder_engine::replication::{AckWaiter, AcksNeeded, AwaitedAcks};
use larder_engine::session::Pending;
use std::sync::atomic::Ordering::Relaxed;

pub const WAIT: Command = Command {
    name: "WAIT",
    run: wait,
    summary: "Waits until replicas have acknowledged the connection's writes, and returns their number.",
    since: "3.0.0",
    args: &[int("numreplicas"), int("timeout")],
    flags: Flags::BLOCKING.union(Flags::CONNECTION).union(Flags::UNGROUPED),
    tips: &["request_policy:all_shards", "response_policy:agg_min"],
    ..super::GENERIC
};

fn wait(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if cx.session.pending.acks().is_none() {
        refuse_replica(cx)?;
    }
    let replicas = usize::try_from(args.int()?).unwrap_or(0);
    let timeout_ms = timeout(args, cx.now_ms())?;
    let Some(offset) = await_acks(cx, AcksNeeded::Replicas(replicas), timeout_ms)? else { return still_waiting(cx) };
    let start = cx.reply.out.len();
    cx.reply.int(cx.engine.replication.acked_by(offset) as i64);
    note_confirmation(cx, start);
    REPLIED
}

/// Keeps the reply at `start`, so that a later `WAIT` for a forwarded write need not ask this shard again.
fn note_confirmation(cx: &mut Ctx<'_>, start: usize) {
    let may_forward = cx.engine.cluster.is_on() && !cx.session.is_redirected(cx.engine);
    if may_forward && let Some(shard) = cx.engine.cluster.view().shard {
        let offset = cx.session.client.last_write_offset.load(Relaxed);
        let written = &mut cx.session.forwarding().written;
        written.note_local(Some(shard), offset);
        written.confirm(shard, cx.reply.out.get(start..).unwrap_or_default());
    }
}

fn still_waiting(cx: &Ctx<'_>) -> Outcome {
    Ok(Done::Wait(Wait::Until(cx.session.pending.acks().map_or(0, |awaited| awaited.until_ms))))
}

fn stop_waiting(cx: &mut Ctx<'_>) {
    if cx.session.pending.take_acks().is_some() {
        cx.session.client.take_unblocked();
        cx.engine.replication.cancel_ack_wait(cx.session.client.id);
    }
}

fn refuse_replica(cx: &Ctx<'_>) -> Result<(), ErrorReply> {
    if !cx.engine.store.is_replica() {
        return Ok(());
    }
    if cx.session.is_forwarder() {
        // One of the two nodes has not seen a change of the primary yet. The other one retries after this error.
        return Err(ErrorReply::ClusterDown);
    }
    let name = &cx.command.name;
    let history = match *name {
        "WAIT" => "since Redis 4.0 if a replica is configured to be writable (which is not the default) ",
        _ => "",
    };
    Err(ErrorReply::owned(format!(
        "ERR {name} cannot be used with replica instances. Please also note that {history}writes to replicas are just local \
         and are not propagated."
    )))
}

/// Returns the offset of the connection's writes once they are acknowledged or the time is over. `None` means to wait.
fn await_acks(cx: &mut Ctx<'_>, needed: AcksNeeded, timeout_ms: u64) -> Result<Option<u64>, ErrorReply> {
    let is_new = cx.session.pending.acks().is_none();
    let until_ms = if timeout_ms == 0 { u64::MAX } else { cx.engine.clock.steady_ms() + timeout_ms };
    // After the node switched to another stream, no replica can acknowledge writes of the old one.
    let end = cx.engine.replication.offset();
    // A node that forwards this command for its client sent the client's writes over another connection.
    let offset =
        if cx.session.is_forwarder() { end } else { cx.session.client.last_write_offset.load(Relaxed).min(end) };
    let awaited = cx.session.pending.acks().copied().unwrap_or(AwaitedAcks { offset, needed, until_ms });
    cx.session.pending = Pending::Acks(awaited);
    let is_over = cx.engine.replication.is_acked(awaited.offset, needed)
        || cx.engine.clock.steady_ms() >= awaited.until_ms
        || cx.session.in_transaction();
    let unblocked = if cx.session.client.is_unblocked() { cx.session.client.take_unblocked() } else { None };
    if is_over || unblocked.is_some() {
        stop_waiting(cx);
        if let Some(error) = unblocked.and_then(UnblockReason::error) {
            return Err(error);
        }
        return Ok(Some(awaited.offset));
    }
    if is_new {
        cx.session.client.block(timeout_ms > 0);
        if let AcksNeeded::AppendOnlyFiles { is_own, replicas } = needed {
            if replicas > 0 {
                cx.engine.replication.request_synced_acks();
            }
            if is_own {
                cx.engine.replication.hasten_sync();
            }
        }
    }
    let client = cx.session.client.clone();
    if cx.engine.replication.wait_for_acks(AckWaiter { client, offset: awaited.offset, needed }) {
        // The acknowledgements arrived in the meantime.
        return await_acks(cx, needed, timeout_ms);
    }
    Ok(None)
}

pub const WAITAOF: Command = Command {
    name: "WAITAOF",
    run: wait_aof,
    summary: "Waits until the connection's writes are in append-only files, and returns the number of files.",
    since: "7.2.0",
    args: &[int("numlocal"), int("numreplicas"), int("timeout")],
    ..WAIT
};

fn wait_aof(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let local = args.int()?;
    if !(0..=1).contains(&local) {
        return Err(ErrorReply::text("ERR value is out of range, value must between 0 and 1"));
    }
    let replicas = parse_i64(args.word()?)
        .and_then(|replicas| usize::try_from(replicas).ok())
        .ok_or(ErrorReply::text("ERR value is out of range, must be positive"))?;
    let timeout_ms = timeout(args, cx.now_ms())?;
    if cx.session.pending.acks().is_none() {
        refuse_replica(cx)?;
    }
    if local == 1 && !cx.engine.aof.is_on() {
        stop_waiting(cx);
        return Err(ErrorReply::text("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled."));
    }
    let needed = AcksNeeded::AppendOnlyFiles { is_own: local == 1, replicas };
    let Some(offset) = await_acks(cx, needed, timeout_ms)? else { return still_waiting(cx) };
    let (own, replicas) = cx.engine.replication.synced_by(offset);
    let start = cx.reply.out.len();
    cx.reply.array(2);
    cx.reply.int(own.into());
    cx.reply.int(replicas as i64);
    note_confirmation(cx, start);
    REPLIED
}

/// Parses a timeout in milliseconds. It must not overflow when added to the current time.
fn timeout(args: &mut Args<'_>, now_ms: u64) -> Result<u64, ErrorReply> {
    let timeout = parse_i64(args.word()?).ok_or(ErrorReply::text("ERR timeout is not an integer or out of range"))?;
    let timeout = u64::try_from(timeout).map_err(|_| ErrorReply::text("ERR timeout is negative"))?;
    let is_in_range = timeout <= i64::MAX as u64 - now_ms;
    if is_in_range { Ok(timeout) } else { Err(ErrorReply::text("ERR timeout is out of range")) }
}

#[cfg(test)]
mod tests {
    use larder_pipeline::dispatch::BatchEnd;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn a_node_without_replicas_counts_zero() {
        let mut client = TestClient::new();
        client.check("WAIT 0 0", ":0");
        client.run("WAIT 3 1");
        assert!(matches!(client.ended, BatchEnd::Wait { .. }));
        let again = || client.run("WAIT 3 1");
        assert_eq!(std::iter::repeat_with(again).find(|reply| !reply.is_empty()).as_deref(), Some(":0\r\n"));
        client.check("WAIT -1 0", ":0");
        client.check("WAITAOF 0 0 100", "*2 :0 :0");
    }

    #[test]
    fn waits_end_when_the_node_becomes_a_replica() {
        for line in ["WAIT 1 0", "WAITAOF 0 1 0"] {
            let mut admin = TestClient::new();
            let mut client = admin.connect();
            client.check("SET k v", "+OK");
            client.check(line, "");
            admin.check("REPLICAOF 127.0.0.1 1", "+OK");
            assert!(client.run(line).starts_with("-UNBLOCKED "), "{line}");
        }
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        let mut client = TestClient::new();
        for (line, error) in [
            ("WAIT a b", "value is not an integer or out of range"),
            ("WAIT 0 b", "timeout is not an integer or out of range"),
            ("WAIT 0 99999999999999999999", "timeout is not an integer or out of range"),
            ("WAIT 0 9223372036854775807", "timeout is out of range"),
            ("WAIT 0 -1", "timeout is negative"),
            ("WAITAOF abc 0 0", "value is not an integer or out of range"),
            ("WAITAOF 2 0 0", "value is out of range, value must between 0 and 1"),
            ("WAITAOF 1 abc 0", "value is out of range, must be positive"),
            ("WAITAOF 1 -1 0", "value is out of range, must be positive"),
            ("WAITAOF 1 0 -5", "timeout is negative"),
            ("WAITAOF 1 0 0", "WAITAOF cannot be used when numlocal is set but appendonly is disabled."),
        ] {
            client.check(line, &format!("-ERR {error}"));
        }
    }
}
