//! Connects the budget of a JSON command to the node: to its script or transaction, to kills, and to the memory limit.

use super::*;
use larder_json::has_long_number;
use std::sync::atomic::Ordering::Relaxed;

type JsonHandler = fn(&mut Ctx<'_>, &mut Args<'_>, &Budget<'_>) -> Outcome;

/// Runs a handler with the budget of its request.
pub(super) fn budgeted(cx: &mut Ctx<'_>, args: &mut Args<'_>, handler: JsonHandler) -> Outcome {
    let engine = cx.engine;
    let client = cx.session.client.clone();
    let worker = cx.session.worker;
    let in_script = cx.session.in_script();
    // A transaction makes all of its writes, and a script may need its reads for them.
    let ends_with_client = cx.session.atomic.is_none_or(|run| run.is_abortable || !(in_script || cx.info.is_write()));
    let long_run = engine.barrier.watch_run(cx.now_ms());
    let is_killed = || {
        long_run.poll(engine.clock.now_ms());
        ends_with_client && client.is_killed() || in_script && engine.scripts.is_killed(worker)
    };
    let work_spent = cx.session.atomic.map_or(0, |run| run.work_spent);
    let is_of_valkey = cx.session.is_primary() && engine.replication.follows_valkey.load(Relaxed);
    let budget = Budget::new(work_spent, engine.store.value_bytes_max(), &is_killed).of_valkey(is_of_valkey);
    if !cx.may_refuse_values() {
        budget.lift();
    }
    let outcome = handler(cx, args, &budget);
    if is_of_valkey && outcome.is_ok() && (budget.is_inexact() || cx.words.iter().skip(3).any(has_long_number)) {
        let key = String::from_utf8_lossy(cx.words.get(1));
        engine.stats.failed_on_replica(&cx.info.name, format_args!("the document {key:?} may differ from Valkey's"));
    }
    if let Some(run) = &mut cx.session.atomic {
        run.work_spent = work_spent.max(budget.work_spent());
    }
    outcome
}

/// The growth that words of this length explain.
pub(super) fn ordinary_growth(word_bytes: usize) -> usize {
    2 * word_bytes + 1024
}

/// Runs an edit of a document of `held` bytes. If that needs more room than its request explains, it has changed and
/// allocated nothing, and runs again once the node has granted the room.
pub(super) fn with_room<T>(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    held: usize,
    budget: &Budget<'_>,
    mut edit: impl FnMut(&mut Ctx<'_>) -> Result<T, Error>,
) -> Result<T, ErrorReply> {
    let ordinary = ordinary_growth(cx.words.byte_len());
    budget.allow_growth(if cx.check_value_size(key, held + ordinary).is_ok() { ordinary } else { 0 });
    let growth = match edit(cx) {
        Err(Error::NeedsRoom(growth)) => growth,
        result => return result.map_err(ErrorReply::from),
    };
    cx.check_value_size(key, held + growth)?;
    if growth > ordinary {
        cx.reserve_growth(growth)?;
    }
    budget.allow_growth(growth);
    budget.open(key.bytes);
    edit(cx).map_err(ErrorReply::from)
}
