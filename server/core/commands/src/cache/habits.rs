//! Tells the [habits](larder_rules::lease::LoadHabits) of clients about their nils and writes, and finds those that read twice.
//!
//! A connection that callers share serves one process. The others of a host may be one process's pool. The clients of another node
//! count as that node's host.

use super::Ctx;
use larder_engine::key_watchers::PoolWaits;
use larder_rules::Rule;
use larder_rules::lease::LoaderWrite;
use larder_store::{Key, NilKind, NilSource};

/// The host to whose pool the connection may belong.
pub(super) fn pool_host(cx: &Ctx<'_>) -> Option<u16> {
    (cx.session.is_forwarder() || !cx.session.leases.is_shared).then(|| PoolWaits::host_id(&cx.session.client))
}

/// The connection or its host, if that reads twice before it loads, and whether it runs one load of a key at a time.
fn find_rereader(cx: &Ctx<'_>, rule: &Rule) -> Option<(NilSource, bool)> {
    let client = &cx.session.client;
    let Some(host) = pool_host(cx) else {
        let is_serial =
            client.load_habits.lock().get(rule.counts.id(), cx.now_ms()).is_some_and(|habit| habit.is_serial());
        return is_serial.then_some((NilSource::Connection(client.id), true));
    };
    let habit = cx.engine.key_watchers.pool_waits.habits_of(host).get(rule.counts.id(), cx.now_ms())?;
    habit.rereads_in_pool(client.connected_ms).then_some((NilSource::Host(host), habit.is_serial()))
}

/// Whether a read comes from a client that reads twice, and has got nil for the key already. Its load may wait for this read.
pub(super) fn is_rereading(cx: &mut Ctx<'_>, key: Key<'_>, rule: &Rule) -> bool {
    let now_ms = cx.now_ms();
    let Some((source, _)) = find_rereader(cx, rule) else { return false };
    cx.store.open_miss(key).is_some_and(|miss| miss.nils_of(source, now_ms).count > 0)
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

/// Counts a write, stored or not. Returns whether it answers all nils of a client that runs one load at a time. These are then one load
/// of its connection.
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
    let Some((source, true)) = find_rereader(cx, rule) else { return false };
    cx.store.open_miss(key).is_some_and(|miss| miss.merge(source, id, now_ms))
}

fn describe_write(cx: &mut Ctx<'_>, key: Key<'_>, source: NilSource) -> LoaderWrite {
    let now_ms = cx.now_ms();
    let miss = cx.store.open_miss(key).map(|miss| &*miss);
    let nils = miss.map(|miss| miss.nils_of(source, now_ms)).unwrap_or_default();
    LoaderWrite {
        key_hash: key.place.hash,
        nils: nils.count,
        took_ms: nils.age_ms,
        turns: nils.turns,
        is_in_doubt: miss.is_some_and(|miss| miss.is_in_doubt(now_ms)),
    }
}
