//! Tells the [habits](larder_rules::lease::LoadHabits) of clients about their nils and writes, and finds those that read twice.
//!
//! A connection that callers share serves one process. The others of a host may be one process's pool. The clients of another node
//! count as that node's host.

use super::Ctx;
use larder_engine::key_watchers::PoolWaits;
use larder_rules::Rule;
use larder_rules::lease::{LoadHabit, LoaderWrite};
use larder_store::{Key, NilKind, NilSource};

/// The host to whose pool the connection may belong.
pub(super) fn pool_host(cx: &Ctx<'_>) -> Option<u16> {
    (cx.session.is_forwarder() || !cx.session.leases.is_shared).then(|| PoolWaits::host_id(&cx.session.client))
}

/// The connection or its host, if that reads twice before it loads.
fn find_rereader(cx: &Ctx<'_>, rule: &Rule) -> Option<(NilSource, LoadHabit)> {
    let client = &cx.session.client;
    let Some(host) = pool_host(cx) else {
        let habit = client.load_habits.lock().get(rule.counts.id(), cx.now_ms())?;
        return (habit.rereads() && habit.loaders() == 1).then_some((NilSource::Connection(client.id), habit));
    };
    let habit = cx.engine.key_watchers.pool_waits.habits_of(host).get(rule.counts.id(), cx.now_ms())?;
    habit.rereads().then_some((NilSource::Host(host), habit))
}

/// Whether the second read of a caller looks like the first of another.
fn mixes_callers(cx: &Ctx<'_>, source: NilSource, habit: &LoadHabit) -> bool {
    matches!(source, NilSource::Connection(_)) || habit.has_waited_since(cx.session.client.connected_ms)
}

/// Whether a read comes from a client that reads twice, and has got nil for the key already. Its load may wait for this read.
/// `is_second` says that it is the second on a connection with one caller at a time.
pub(super) fn is_rereading(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule, is_second: bool) -> bool {
    let now_ms = cx.now_ms();
    let Some((source, habit)) = find_rereader(cx, rule) else { return false };
    is_second
        || mixes_callers(cx, source, &habit)
            && cx.store.open_miss(key).is_some_and(|miss| miss.nils_of(source, now_ms).count > 0)
}

pub(super) fn count_nil(cx: &Ctx<'_>, key: Key<'_>, rule: &Rule, kind: NilKind) {
    if kind == NilKind::Look {
        return;
    }
    let is_turn = kind != NilKind::Reread;
    cx.session.client.load_habits.lock().count_nil(rule.counts.id(), key.place.hash, is_turn, cx.now_ms());
    if let Some(host) = pool_host(cx) {
        cx.engine.key_watchers.pool_waits.habits_of(host).count_nil(
            rule.counts.id(),
            key.place.hash,
            is_turn,
            cx.now_ms(),
        );
    }
}

/// Counts a write, stored or not. If most nils of its client are no loads, the record drops those, and gives the oldest load to this
/// connection. Returns whether it has.
pub(super) fn count_write(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule) -> bool {
    let now_ms = cx.now_ms();
    let id = cx.session.client.id;
    // The connection may turn out to be shared later.
    let write = describe_write(cx, key, NilSource::Connection(id));
    cx.session.client.load_habits.lock().count_write(rule.counts.id(), write, now_ms);
    if let Some(host) = pool_host(cx) {
        let write = describe_write(cx, key, NilSource::Host(host));
        cx.engine.key_watchers.pool_waits.habits_of(host).count_write(rule.counts.id(), write, now_ms);
    }
    let Some((source, habit)) = find_rereader(cx, rule) else { return false };
    let is_pooled = rule.counts.pooled_fills.is_recent(cx.engine.clock.steady_ms());
    (is_pooled || mixes_callers(cx, source, &habit))
        && cx.store.open_miss(key).is_some_and(|miss| miss.limit_loads(source, habit.loaders(), id, now_ms))
}

fn describe_write(cx: &mut Ctx<'_>, key: Key<'_>, source: NilSource) -> LoaderWrite {
    let now_ms = cx.now_ms();
    let miss = cx.store.open_miss(key).map(|miss| &*miss);
    let nils = miss.map(|miss| miss.nils_of(source, now_ms)).unwrap_or_default();
    let (misses, writes) = miss.map_or((0, 0), |miss| miss.recent_counts(now_ms));
    LoaderWrite {
        key_hash: key.place.hash,
        nils: nils.count,
        turns: nils.turns,
        took_ms: nils.age_ms,
        is_surplus: if writes == 0 { nils.count == 1 } else { misses / 2 <= writes },
        is_in_doubt: miss.is_some_and(|miss| miss.is_in_doubt(now_ms)),
    }
}
