//! Commands for clients that take part in caching. They return the state of a value, and accept the lease under which
//! it was loaded.

use super::invalidation::{EntryOptions, RETENTION, TAGS, take_tags};
use super::read::{LeaseLookup, LookupOutcome};
use super::*;
use crate::string::{self, ExpiryOption, SetMode};
use larder_base::digest;
use larder_engine::key_watchers;
use larder_operations::loads;
use larder_rules::LeaseDecision;
use larder_store::{CacheEntry, Key};

pub const GET: Command = Command {
    name: "CACHE.GET",
    run: get,
    summary: "Returns the value of a key and its state: hit, stale, negative, lease, wait or miss.",
    args: &[
        key("key", KeyAccess::Read),
        one_of("wish", &[int("milliseconds").after("LEASE"), int("milliseconds").after("REFRESH")]).optional(),
    ],
    flags: Flags::READONLY.union(Flags::FAST).union(Flags::STRING),
    ..CACHE
};

pub const FILL: Command = Command {
    name: "CACHE.FILL",
    run: fill,
    summary: "Sets a key under the lease with this token, unless the key was set, deleted or leased again since.",
    args: &[key("key", KeyAccess::Update), int("token"), text("value"), EXPIRATION, RETENTION, TAGS],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::STRING).union(Flags::FILLS),
    operation: KeyOperation::Fill,
    ..CACHE
};

pub const FAIL: Command = Command {
    name: "CACHE.FAIL",
    run: fail,
    summary: "Releases the lease with this token after a failed load. Returns whether it was the key's lease, or with `GET` the \
              value that may be served instead.",
    args: &[key("key", KeyAccess::Read), int("token"), token("get", "GET").optional()],
    flags: Flags::FAST.union(Flags::STRING),
    operation: KeyOperation::Bookkeeping,
    permitted_with: Some(GET.name),
    ..CACHE
};

pub const RENEW: Command = Command {
    name: "CACHE.RENEW",
    run: renew,
    summary: "Lets the lease with this token last for this long from now, or with 0 releases it. An invalidation of one \
              of the tags ends it. Returns whether it was the key's lease.",
    args: &[key("key", KeyAccess::Read), int("token"), int("milliseconds"), TAGS],
    ..FAIL
};

pub const ABSENT: Command = Command {
    name: "CACHE.ABSENT",
    run: absent,
    summary: "Records that a key does not exist at the origin: sets it to its rule's absent-value.",
    args: &[key("key", KeyAccess::Update), EXPIRATION],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::STRING).union(Flags::FILLS),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    operation: KeyOperation::Fill,
    ..CACHE
};

pub const EXPIRATION: Arg = one_of(
    "expiration",
    &[
        int("seconds").after("EX"),
        int("milliseconds").after("PX"),
        unix_time("unix-time-seconds").after("EXAT"),
        unix_time("unix-time-milliseconds").after("PXAT"),
    ],
)
.optional();

/// The state of a key, as `CACHE.GET` returns it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Hit,
    Stale,
    Negative,
    /// The client should load the key and set it with this token.
    Lease {
        token: u64,
        has_stale: bool,
    },
    /// Another client is loading the key. Wait for up to this many milliseconds.
    Wait(u64),
    Miss,
}

impl Status {
    fn name(self) -> &'static str {
        match self {
            Status::Hit => "hit",
            Status::Stale => "stale",
            Status::Negative => "negative",
            Status::Lease { .. } => "lease",
            Status::Wait(_) => "wait",
            Status::Miss => "miss",
        }
    }
}

/// The lease that the client asks for, with the time for the load in milliseconds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeaseOption {
    /// As the key's rule says, if it has one.
    ByRule,
    /// Load the key if it is missing.
    Lease(u64),
    /// Load the key even if it exists.
    Refresh(u64),
}

impl LeaseOption {
    fn take(args: &mut Args<'_>) -> Result<LeaseOption, ErrorReply> {
        let time_ms = |args: &mut Args<'_>| {
            let time_ms = u64::try_from(args.int()?).ok().filter(|time| (1..=LEASE_MS_MAX).contains(time));
            time_ms.ok_or(ErrorReply::text("ERR a lease must last from 1 to 86400000 milliseconds"))
        };
        let option = match () {
            () if args.take("LEASE") => LeaseOption::Lease(time_ms(args)?),
            () if args.take("REFRESH") => LeaseOption::Refresh(time_ms(args)?),
            () => LeaseOption::ByRule,
        };
        args.expect_end()?;
        Ok(option)
    }

    fn time_ms(self) -> Option<u64> {
        match self {
            LeaseOption::ByRule => None,
            LeaseOption::Lease(time_ms) | LeaseOption::Refresh(time_ms) => Some(time_ms),
        }
    }
}

/// One day.
const LEASE_MS_MAX: u64 = 86_400_000;

fn get(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, option, now) = (args.key()?, LeaseOption::take(args)?, cx.now_ms());
    let is_fresh = |entry| fresh_until(&cx.engine.rules, entry, now) > now;
    let is_fresh = string::read(&mut cx.store, key)?.is_some_and(is_fresh);
    if is_fresh {
        count_hit(cx, key, false);
    }
    let rule = cx.engine.rules.find(key.bytes);
    let status = match &rule {
        _ if is_fresh && !matches!(option, LeaseOption::Refresh(_)) => Status::Hit,
        Some(rule) if !is_fresh && (cx.store.is_absent(key) || guard::denies(cx, key, rule)) => Status::Negative,
        rule => request_status(cx, key, rule.as_ref(), option, is_fresh),
    };
    let is_served = is_fresh || matches!(status, Status::Stale | Status::Lease { has_stale: true, .. });
    let entry = cx.store.entry(key).or_else(|| cx.store.stale_entry(key)).filter(|_| is_served);
    let is_negative = |entry: &CacheEntry<'_>| {
        entry.cache_meta().is_negative() || rule.as_ref().is_some_and(|rule| is_marker(rule, entry.value()))
    };
    let status =
        if status == Status::Hit && entry.as_ref().is_some_and(is_negative) { Status::Negative } else { status };
    let until = entry.map_or(0, |entry| fresh_until(&cx.engine.rules, entry, now));
    let policy = rule.as_ref().map(|rule| &rule.policy);
    let times = entry.map(|entry| ValueTimes {
        age_ms: entry.age_ms(now),
        fresh_until: until,
        served_until: freshness::served_until(entry, until, policy),
    });
    reply_status(cx.reply, status, entry.filter(|entry| !is_negative(entry)), times, now);
    REPLIED
}

/// Requests the lease of a key under its rule, or under the default one if the rule has no leases. `exists` tells whether
/// there is a fresh value.
fn request_status(
    cx: &mut Ctx<'_>,
    key: Key<'_>,
    rule: Option<&Arc<Rule>>,
    option: LeaseOption,
    exists: bool,
) -> Status {
    let rule = rule.filter(|rule| rule.policy.lease).cloned();
    let rule = rule.or_else(|| (option != LeaseOption::ByRule).then(|| cx.engine.rules.default_lease_rule()));
    let load_ms_max = option.time_ms();
    // A full node has probably refused the last fill, and will refuse the next.
    let may_wait =
        !(cx.engine.store.is_over() && write::with_lease(cx, key, |lease, _| lease.failed_loads()) > Some(0));
    let lookup = LeaseLookup { is_refresh: exists, may_wait, may_load: true, by_token: true, load_ms_max };
    match rule.filter(|_| read::may_take_lease(cx)).map(|rule| read::request_lease(cx, key, &rule, lookup)) {
        Some(LookupOutcome { verdict: LeaseDecision::Granted, token, has_stale }) => Status::Lease { token, has_stale },
        _ if exists => Status::Hit,
        Some(LookupOutcome { verdict: LeaseDecision::Stale, .. }) => Status::Stale,
        Some(LookupOutcome {
            verdict: LeaseDecision::Wait(for_ms) | LeaseDecision::WaitForOtherLoad(for_ms), ..
        }) => Status::Wait(for_ms),
        // No client may load it here, but its TTL is not over.
        None if cx.store.entry(key).is_some() => Status::Stale,
        _ => Status::Miss,
    }
}

/// The times of a value, which may be a negative entry.
struct ValueTimes {
    age_ms: Option<u64>,
    /// [`freshness::NEVER`] stands for no end.
    fresh_until: u64,
    served_until: u64,
}

/// Replies with the state of a key and its value.
fn reply_status(reply: &mut Reply, status: Status, entry: Option<CacheEntry<'_>>, times: Option<ValueTimes>, now: u64) {
    reply.map(8);
    reply.text("status");
    reply.text(status.name());
    reply.text("value");
    match entry {
        Some(entry) => reply.string(entry),
        None => reply.null(),
    }
    reply.text("version");
    match entry {
        Some(entry) => reply.bulk(&digest::text(string::digest_of(entry.value()))),
        None => reply.null(),
    }
    reply.text("token");
    reply.int(if let Status::Lease { token, .. } = status { token as i64 } else { 0 });
    reply.text("wait");
    reply.int(if let Status::Wait(for_ms) = status { for_ms as i64 } else { 0 });
    reply.text("age");
    reply.int(times.as_ref().and_then(|times| times.age_ms).map_or(-1, |age| age as i64));
    // As in PTTL, -1 means that there is no TTL. An expired one counts as 0.
    let left = |until: u64| if until == freshness::NEVER { -1 } else { until.saturating_sub(now) as i64 };
    reply.text("ttl");
    reply.int(times.as_ref().map_or(-1, |times| left(times.fresh_until)));
    reply.text("stale-ttl");
    reply.int(times.map_or(-1, |times| left(times.served_until)));
}

fn fill(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, token, value) = (args.key()?, args.int()?, args.word()?);
    let options = EntryOptions::take(args)?;
    let until = options.lifetime.deadline(cx.now_ms(), cx.command)?;
    let (stripe, db) = (key.place.stripe(), cx.store.db());
    // The lease may have ended, or have been granted by another node, if the command comes from the replication stream
    // or a queue.
    let lease =
        u64::try_from(token).ok().filter(|token| cx.engine.key_watchers.is_lease(stripe, db, key.bytes, *token));
    let Some(lease) = lease else {
        return Err(ErrorReply::owned(format!(
            "NOLEASE {token} is not the key's lease: the key was set or deleted since, another client has the lease, or the token \
             is invalid; call CACHE.GET again"
        )));
    };
    if read::is_invalidated_since(cx, key, lease, &options.tags) {
        // Release the lease, so that other clients no longer wait for this one.
        renew_lease(cx, key, lease, 0);
        return Err(ErrorReply::owned(format!(
            "NOLEASE the value loaded under {token} may be out of date: the prefix or a tag of the key was invalidated since; call \
             CACHE.GET again"
        )));
    }
    options.write(cx, key, value, until, SetMode::Verified);
    cx.reply.ok();
    REPLIED
}

fn fail(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, token, wants_value) = (args.key()?, args.int()?, args.take("GET"));
    args.expect_end()?;
    let rule = cx.engine.rules.find(key.bytes).filter(|rule| rule.policy.lease);
    let rule = rule.unwrap_or_else(|| cx.engine.rules.default_lease_rule());
    let was_lease = u64::try_from(token).is_ok_and(|token| read::fail_lease(cx, key, &rule, token));
    if !wants_value {
        cx.reply.int(i64::from(was_lease));
        return REPLIED;
    }
    let is_served =
        freshness::stale_for_ms(cx, key, &rule.policy).is_none() || read::has_stale_if_error(cx, key, &rule);
    let entry = cx.store.entry(key).or_else(|| cx.store.stale_entry(key)).filter(|_| is_served);
    match entry.filter(|entry| entry.object().is_none()) {
        Some(entry) => cx.reply.string(entry),
        None => cx.reply.null(),
    }
    REPLIED
}

fn renew(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, token) = (args.key()?, args.int()?);
    let time_ms = u64::try_from(args.int()?).ok().filter(|time| *time <= LEASE_MS_MAX);
    let time_ms = time_ms.ok_or(ErrorReply::text("ERR a lease can be renewed for 0 to 86400000 milliseconds"))?;
    let tags = if args.take("TAGS") { take_tags(args)? } else { Vec::new() };
    args.expect_end()?;
    // An earlier command of a transaction may have changed the key.
    cx.store.notify_listener();
    let was_lease = u64::try_from(token).is_ok_and(|token| {
        if !tags.is_empty() {
            let hashes = tags.iter().map(|tag| cx.engine.recent_invalidations.hash_of_tag(tag)).collect();
            write::with_lease(cx, key, |lease, _| lease.set_tag_hashes(token, hashes));
        }
        // Nobody should go on waiting for a value that will be refused.
        let is_valid = may_fill(cx, key, token);
        renew_lease(cx, key, token, if is_valid { time_ms } else { 0 }) && is_valid
    });
    cx.reply.int(i64::from(was_lease));
    REPLIED
}

/// Lets a lease last for `time_ms` from now, or with 0 releases it. Returns whether the key has a lease with this token.
pub(super) fn renew_lease(cx: &Ctx<'_>, key: Key<'_>, token: u64, time_ms: u64) -> bool {
    let is_held = write::with_lease(cx, key, |lease, now_ms| lease.renew(token, now_ms, time_ms)) == Some(true);
    if is_held && time_ms == 0 {
        loads::end(cx.engine, key.bytes, token);
        key_watchers::mark_ready(key.place.stripe(), cx.store.db(), key.bytes);
    } else if is_held {
        let until_ms = cx.engine.clock.steady_ms() + time_ms;
        cx.engine.rules.with_rule(key.bytes, |rule| rule.counts.loads.renew(token, until_ms));
    }
    is_held
}

fn absent(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let lifetime = ExpiryOption::parse_rest(args)?;
    let until = lifetime.deadline(cx.now_ms(), cx.command)?;
    let value = cx.engine.rules.with_rule(key.bytes, |rule| rule.policy.absent_value.clone()).flatten();
    let value = value.ok_or(ErrorReply::text(
        "ERR no rule defines an absent-value for this key: CACHE.RULE SET prefix absent-value (none) negative-ttl 10s",
    ))?;
    string::set_with_rule(cx, key, value.bytes(), (until, None), lifetime, SetMode::Cached);
    cx.reply.ok();
    REPLIED
}
