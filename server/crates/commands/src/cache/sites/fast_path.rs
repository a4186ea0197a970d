//! The fast path of `SET` under a rule that does nothing to a write but replicate it.

use super::local_writes::is_touchable;
use super::*;
use larder_base::number::Digits;
use larder_operations::recording;
use larder_rules::SiteMode;
use larder_sites::KeyName;
use larder_store::{LockedKeys, NewValue, WriteTime};
use std::sync::atomic::Ordering::Relaxed;

fn only_replicates(policy: &RulePolicy) -> bool {
    policy.sites == Some(SiteMode::Replicate)
        && !policy.lease
        && policy.ttl_jitter == 0
        && policy.absent_value.is_none()
        && policy.guard.is_none()
}

/// Sets a key under a rule, or returns `false` without an effect. The caller has checked the memory, the length and the
/// observers, as for a key without a rule.
#[inline(never)]
pub fn set_replicated(call: &FastCall<'_>, value: &[u8], expiry_ms: Option<u64>) -> bool {
    let FastCall { engine, session, context, db, has_observers, key, .. } = *call;
    let Some(site) = engine.sites.site().filter(|_| session.is_of_client() || session.is_forwarder()) else {
        return false;
    };
    if engine.rules.with_rule(key.bytes, |rule| only_replicates(&rule.policy)) != Some(true)
        || engine.features.loads(db, key.bytes)
    {
        return false;
    }
    let write = |keys: &mut LockedKeys<'_>| {
        let entry = keys.peek(key);
        let old = entry.map(sites::state_of);
        let is_touch = expiry_ms.is_some()
            && old.is_some_and(is_touchable)
            && entry.is_some_and(|entry| sites::holds_string(entry, value))
            && keys.labels_of_existing(key).is_empty();
        if let Some(took_ms) = old.map_or_else(|| keys.load_ms(key), |_| None) {
            engine.rules.with_rule(key.bytes, |rule| {
                rule.counts.loaded.fetch_add(1, Relaxed);
                rule.counts.load_ms.fetch_add(took_ms.into(), Relaxed);
            });
        }
        let name = KeyName { db: db as u16, name: key.bytes };
        let version = match old.filter(|_| is_touch) {
            Some(old) => site.expiry_changed(name, old, expiry_ms < Some(old.expiry_ms), context.now_ms),
            None => site.written(name, key.place.slot, old, context.now_ms),
        };
        keys.set(key, NewValue::SetAt(value, WriteTime::of(version)), expiry_ms);
        version
    };
    if has_observers {
        recording::write_recorded(call, |keys| {
            sites::record_version(engine, key, write(keys));
            if let Some(at_ms) = expiry_ms {
                recording::record_instead(&[b"SET", key.bytes, value, b"PXAT", Digits::new().format(at_ms).as_bytes()]);
            }
        });
    } else {
        write(&mut engine.store.lock_one_or_give_up(key.place.stripe(), db, context));
    }
    engine.sites.wake_links();
    true
}
