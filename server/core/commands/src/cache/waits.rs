//! Whether a read may wait for a lease, and for how long.

use super::write::with_lease;
use super::{BlockedOn, BlockingWait, Ctx, Outcome, Reply};
use larder_engine::key_watchers::WaitCycle;
use larder_operations::blocked_commands::BlockOnKeys;
use larder_rules::{Rule, frameworks, lease_wait};
use larder_store::Key;
use std::sync::atomic::Ordering::Relaxed;

/// Notes that the client is about to wait for the holder of a key's lease, and follows the chain.
pub(super) fn find_cycle(cx: &Ctx<'_>, key: Key<'_>) -> WaitCycle {
    let holder = with_lease(cx, key, |lease, _| lease.holder()).flatten();
    WaitCycle::find(&cx.engine.clients, &cx.session.client, holder)
}

/// Shortens a wait of `wait_ms` if it may keep a loader from its pool's connections. With 0 the read gets nil.
pub(super) fn limit_for_pool(cx: &Ctx<'_>, cycle: WaitCycle, wait_ms: u64) -> u64 {
    let session = &cx.session;
    if session.is_forwarder() || session.leases.is_shared {
        return wait_ms;
    }
    let now_ms = cx.engine.clock.steady_ms();
    cx.engine.key_watchers.pool_waits.limit(&session.client, cycle, session.is_of_client(), wait_ms, now_ms)
}

/// Whether no other client waits for a key. In a cluster that is unknown, since the clients of other nodes wait there.
pub(super) fn is_only_reader(cx: &Ctx<'_>, key: Key<'_>) -> bool {
    let watchers = &cx.engine.key_watchers;
    !cx.engine.cluster.is_on()
        && !watchers.has_other_readers(key.place.stripe(), cx.store.db(), key.bytes, cx.session.client.id)
}

/// How long a read waits for a value that is probably on its way, although nobody has a lease. The readers that one write of a load
/// has woken would otherwise miss the key of its next.
pub(super) fn further_write_ms(cx: &Ctx<'_>, key: Key<'_>, rule: &Rule) -> Option<u64> {
    const GAP_MS_MAX: u64 = 100;
    let woken_ms = Some(rule.counts.woken_ms.load(Relaxed)).filter(|woken_ms| *woken_ms > 0)?;
    let left_ms = (woken_ms + GAP_MS_MAX).saturating_sub(cx.engine.clock.steady_ms());
    let is_first_attempt = cx.session.is_of_client() || cx.session.is_forwarder();
    (left_ms > 0 && is_first_attempt && frameworks::is_written_unread(key.bytes)).then_some(left_ms)
}

/// When a waiting read asks its leases again, and when it stops waiting.
#[derive(Clone, Copy)]
pub(super) struct LeaseWait {
    pub retry_ms: u64,
    pub timeout_ms: u64,
}

pub(super) fn block_on_values(cx: &mut Ctx<'_>, keys: &[Key<'_>], wait: LeaseWait) -> Outcome {
    cx.block_on_keys(BlockingWait {
        retry_ms: Some(wait.retry_ms),
        keys,
        blocked_on: BlockedOn::Value,
        timeout_ms: Some(wait.timeout_ms),
        timeout_reply: Reply::null,
        words: None,
    })
}

/// What the connection's earlier waits have left of the rule's `lease-wait`.
pub(super) fn wait_budget_ms(cx: &Ctx<'_>, rule: &Rule) -> u64 {
    let spent_ms =
        cx.session.leases.waiting_since_ms.map_or(0, |since| cx.engine.clock.steady_ms().saturating_sub(since));
    (lease_wait(&rule.policy).as_millis() as u64).saturating_sub(spent_ms)
}

/// Whether a read may wait for a lease. A forwarding node decides that itself for its clients.
pub(super) fn may_wait(cx: &Ctx<'_>, key: Key<'_>, rule: &Rule) -> bool {
    let session = &cx.session;
    let delays_nothing = || session.may_wait_for(key.place.hash) && is_last_or_repeated(cx, key);
    if session.in_transaction() {
        return false;
    }
    session.is_forwarder()
        || session.leases.may_await && wait_budget_ms(cx, rule) > 0 && (rule.policy.lease_blocking || delays_nothing())
}

/// Whether nothing has arrived behind the request, or something that probably names the same key. A wait then is worth
/// its cost. The connection looks closely at what has arrived, and ends the wait if it would delay anything else.
fn is_last_or_repeated(cx: &Ctx<'_>, key: Key<'_>) -> bool {
    /// The bytes before the first key in a request with a short name.
    const HEADERS_MAX: usize = 40;
    let behind = cx.words.behind();
    behind.is_empty() || (0..HEADERS_MAX.min(behind.len())).any(|at| behind[at..].starts_with(key.bytes))
}
