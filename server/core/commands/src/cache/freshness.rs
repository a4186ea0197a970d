//! When a value becomes stale: at the end of its rule's soft TTL, or of its own TTL.
//!
//! A soft TTL is no property of the key. It counts from the write time, which records under a rule have, and only GET
//! looks at it. So other commands see the key until its own TTL ends, and a changed rule applies to existing values.

use super::*;
use larder_base::stamp::Version;
use larder_engine::cache::Rules;
use larder_operations::recording::Replicate;
use larder_store::{CacheEntry, Key, LockedKeys, WriteTime};

/// The end of freshness of a value that never becomes stale.
pub const NEVER: u64 = u64::MAX;

/// When a value becomes stale under its present rule, as Unix time in milliseconds.
pub fn fresh_until(rules: &Rules, entry: CacheEntry<'_>, now: u64) -> u64 {
    let soft_ttl = || rules.with_rule(entry.key(), |rule| rule.policy.soft_ttl_ms()).unwrap_or(NEVER);
    fresh_until_with(entry, if rules.soft_ttl_min_ms() == NEVER { NEVER } else { soft_ttl() }, now)
}

/// Like [`fresh_until`], with the soft TTL in milliseconds. With the shortest one of all rules, the value is fresh until
/// then whatever its rule is.
#[inline]
pub fn fresh_until_with(entry: CacheEntry<'_>, soft_ttl_ms: u64, now: u64) -> u64 {
    let expiry = entry.expiry().unwrap_or(NEVER);
    if soft_ttl_ms == NEVER || entry.cache_meta().is_negative() {
        return expiry;
    }
    let from = |written: WriteTime| written.unix_ms(now).saturating_add(soft_ttl_ms);
    entry.write_time().map_or(expiry, |written| expiry.min(from(written)))
}

/// When the value of a key becomes stale, if its rule keeps the key for longer. The time may have passed.
pub fn stale_at(rules: &Rules, keys: &LockedKeys<'_>, key: Key<'_>, now: u64) -> Option<u64> {
    match keys.entry(key) {
        Some(entry) => Some(fresh_until(rules, entry, now)).filter(|until| *until < entry.expiry().unwrap_or(NEVER)),
        None => keys.stale_entry(key).and_then(|entry| entry.expiry()),
    }
}

/// For how long the value of a key has been stale under a policy, in milliseconds. `None` if it is fresh or there is
/// none.
pub fn stale_for_ms(cx: &Ctx<'_>, key: Key<'_>, policy: &RulePolicy) -> Option<u64> {
    let now = cx.now_ms();
    let entry = cx.store.entry(key).or_else(|| cx.store.stale_entry(key))?;
    now.checked_sub(fresh_until_with(entry, policy.soft_ttl_ms(), now))
}

/// Until when a value may be served at all, if that depends on nothing but time.
pub fn served_until(entry: CacheEntry<'_>, fresh_until: u64, policy: Option<&RulePolicy>) -> u64 {
    let kept_until = entry.expiry().map_or(NEVER, |expiry| expiry + entry.cache_meta().grace_ms());
    match policy.filter(|policy| policy.soft_ttl.is_some()).map(RulePolicy::stale_time_max) {
        Some(stale_time) if !stale_time.is_zero() => {
            kept_until.min(fresh_until.saturating_add(stale_time.as_millis() as u64))
        }
        _ => kept_until,
    }
}

pub const WRITTEN: Command = Command {
    name: "CACHE.WRITTEN",
    run: written,
    summary: "Sets when the value of a key was written. Its age and the soft TTL of its rule count from there. VERSION restores its order among the writes of all sites. Returns whether the key exists.",
    args: &[
        key("key", KeyAccess::Update),
        unix_time("unix-time-milliseconds"),
        text("version").after("VERSION").optional(),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    operation: KeyOperation::Bookkeeping,
    ..CACHE
};

/// Slot moves send it after each value, as `RESTORE` has no such option.
fn written(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, at) = (args.key()?, args.int()?);
    let at = u64::try_from(at)
        .map_err(|_| ErrorReply::text("ERR the write time must be a positive Unix time in milliseconds"))?;
    let invalid =
        ErrorReply::text("ERR the version must be two numbers with a hyphen between them, as a backup has it");
    let version = if args.take("VERSION") { Some(Version::parse(args.word()?).ok_or(invalid)?) } else { None };
    args.expect_end()?;
    let old = cx.store.peek(key).map(|entry| entry.write_time().and_then(WriteTime::version));
    match (old, version) {
        (Some(_), Some(version)) => versions::restore_version(cx, key, version),
        // The stamp is the write time, and other copies have it too.
        (Some(Some(_)), None) if cx.engine.features.has_subscribers() => {}
        (Some(_), None) => {
            cx.store.set_write_time(key, WriteTime::at(at.min(cx.now_ms())));
            cx.replicate_as_is();
        }
        (None, _) => {}
    }
    cx.reply.int(i64::from(old.is_some()));
    REPLIED
}
