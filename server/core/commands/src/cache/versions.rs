//! Values with a version, which a subscriber of writes gives them.

use super::*;
use larder_base::stamp::Version;
use larder_engine::feature::NodeEvent;
use larder_engine::session::WriteCause;
use larder_engine::write::Write;
use larder_operations::recording::{self, Replicate};
use larder_store::{Key, NewValue, WriteTime};

fn only_adds_version(policy: &RulePolicy) -> bool {
    policy.has_versions()
        && !policy.lease
        && policy.ttl_jitter == 0
        && policy.absent_value.is_none()
        && policy.guard.is_none()
}

/// The fast path of `SET` under a rule. Returns `false` without an effect if the rule needs the handler. The caller has
/// checked the memory, the length and the observers, as for a key without a rule.
#[inline(never)]
pub fn set_versioned(call: &FastCall<'_>, value: &[u8], expiry_ms: Option<u64>) -> bool {
    let FastCall { engine, session, db, key, .. } = *call;
    let [subscriber] = &engine.features.write_subscribers[..] else { return false };
    if !(session.is_of_client() || session.is_forwarder())
        || !subscriber.is_active()
        || engine.features.loads(db, key.bytes)
    {
        return false;
    }
    let winner =
        engine.rules.with_rule(key.bytes, |rule| only_adds_version(&rule.policy).then_some(rule.policy.site_winner));
    let Some(Some(winner)) = winner else { return false };
    let write = Write { db, key, operation: KeyOperation::Write, cause: WriteCause::Client, before: None };
    writes::run_fast(call, Some(&write), |keys| {
        let (version, is_new) = subscriber.admit_set(keys, &write, value, expiry_ms, winner);
        if is_new && let Some(took_ms) = keys.load_ms(key) {
            engine.rules.with_rule(key.bytes, |rule| {
                rule.counts.loaded.add(1);
                rule.counts.load_ms.add(took_ms.into());
            });
        }
        keys.set(key, NewValue::SetAt(value, WriteTime::of(version)), expiry_ms);
        if call.has_observers {
            recording::record_version(engine, key, version);
            expiry_ms.iter().for_each(|at_ms| recording::record_expiring(key, value, *at_ms));
        }
    });
    true
}

/// Gives an existing key the version that it had in a backup or on another node. It is removed if that version is deleted.
pub fn restore_version(cx: &mut Ctx<'_>, key: Key<'_>, version: Version) {
    let engine = cx.engine;
    let is_from_client = cx.session.is_of_client() || cx.session.is_forwarder();
    let ahead_ms = version.stamp.unix_ms().saturating_sub(cx.now_ms());
    if is_from_client && u128::from(ahead_ms) > engine.settings.site_clock_difference_max().as_millis() {
        // As with a write time in the future, the key counts as written now.
        return;
    }
    let admitted = engine
        .features
        .subscribers()
        .try_fold(version, |version, subscriber| subscriber.admit_version(cx, key, version));
    let Some(version) = admitted else {
        cx.store.remove(key);
        return cx.replicate(&[b"DEL", key.bytes]);
    };
    cx.store.set_write_time(key, WriteTime::of(version));
    engine.announce(NodeEvent::VersionSeen(key.place.slot, version));
    if cx.is_recorded() {
        recording::record_version(engine, key, version);
    }
}
