//! The expiry of keys: the `EXPIRE` family, the `TTL` family and `PERSIST`.

use crate::cache::{self, ExpirySpec};
use crate::expiry::{TimeUnit, deadline_or_past, has_passed};
use crate::*;
use larder_base::number::parse_i64;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;

/// The condition that all commands of the `EXPIRE` family accept.
const CONDITION: Arg =
    one_of("condition", &[token("nx", "NX"), token("xx", "XX"), token("gt", "GT"), token("lt", "LT")])
        .optional()
        .since("7.0.0");

pub const EXPIRE: Command = Command {
    name: "EXPIRE",
    run: |cx, args| expire(cx, args, TimeUnit::Seconds, TimeBase::Now),
    summary: "Sets the expiry of a key in seconds.",
    args: &[key("key", KeyAccess::Update), int("seconds"), CONDITION],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    operation: KeyOperation::Expiry,
    ..super::GENERIC
};

pub const PEXPIRE: Command = Command {
    name: "PEXPIRE",
    run: |cx, args| expire(cx, args, TimeUnit::Millis, TimeBase::Now),
    summary: "Sets the expiry of a key in milliseconds.",
    since: "2.6.0",
    args: &[key("key", KeyAccess::Update), int("milliseconds"), CONDITION],
    ..EXPIRE
};

pub const EXPIREAT: Command = Command {
    name: "EXPIREAT",
    run: |cx, args| expire(cx, args, TimeUnit::Seconds, TimeBase::Epoch),
    summary: "Sets the expiry of a key to a Unix timestamp in seconds.",
    since: "1.2.0",
    args: &[key("key", KeyAccess::Update), unix_time("unix-time-seconds"), CONDITION],
    ..EXPIRE
};

pub const PEXPIREAT: Command = Command {
    name: "PEXPIREAT",
    run: |cx, args| expire(cx, args, TimeUnit::Millis, TimeBase::Epoch),
    summary: "Sets the expiry of a key to a Unix timestamp in milliseconds.",
    since: "2.6.0",
    args: &[key("key", KeyAccess::Update), unix_time("unix-time-milliseconds"), CONDITION],
    ..EXPIRE
};

/// The reference point of a time.
enum TimeBase {
    Now,
    Epoch,
}

fn expire(cx: &mut Ctx<'_>, args: &mut Args<'_>, unit: TimeUnit, from: TimeBase) -> Outcome {
    let key = args.key()?;
    let time = args.word()?;
    let condition = ExpiryCondition::parse(args)?;
    let time = parse_i64(time).ok_or(ErrorReply::NotInteger)?;
    let base = matches!(from, TimeBase::Now).then_some(cx.now_ms());
    let deadline = deadline_or_past(time, unit, base, cx.command)?;
    let changed = match cx.store.access(key) {
        Some(entry) => condition.allows(entry.expiry(), deadline),
        None => false,
    };
    if changed && has_passed(deadline, cx.due_ms()) {
        cx.store.remove(key);
        cx.event(EventClass::Generic, "del", key.bytes);
        cx.replicate(&[b"DEL", key.bytes]);
    } else if has_passed(deadline, cx.due_ms()) && condition.is_none() {
        cache::delete_missing(cx, key)?;
    } else if has_passed(deadline, cx.due_ms()) {
        cache::remove_stale(cx, key);
    } else if changed {
        let source = match from {
            _ if !condition.is_none() => ExpirySpec::Conditional,
            TimeBase::Now => ExpirySpec::Relative,
            TimeBase::Epoch => ExpirySpec::Absolute,
        };
        let deadline = cache::set_expiry(cx, key, deadline, source);
        cx.event(EventClass::Generic, "expire", key.bytes);
        cx.replicate_expiry(key, deadline);
    } else {
        if !condition.nx && !condition.gt && !condition.xx && cx.store.entry(key).is_none() {
            writes::admit(cx, Intent::ExpireMissing(key, deadline))?;
        }
        cache::expire_discarded(cx, key, deadline);
    }
    cx.reply.int(i64::from(changed));
    REPLIED
}

/// A condition on the current expiry.
#[derive(Default)]
struct ExpiryCondition {
    nx: bool,
    xx: bool,
    gt: bool,
    lt: bool,
}

impl ExpiryCondition {
    fn parse(args: &mut Args<'_>) -> Result<ExpiryCondition, ErrorReply> {
        let mut condition = ExpiryCondition::default();
        while let Some(word) = args.peek() {
            if args.take("NX") {
                condition.nx = true;
            } else if args.take("XX") {
                condition.xx = true;
            } else if args.take("GT") {
                condition.gt = true;
            } else if args.take("LT") {
                condition.lt = true;
            } else {
                return Err(ErrorReply::Bytes([b"ERR Unsupported option ", word].concat()));
            }
        }
        if condition.nx && (condition.xx || condition.gt || condition.lt) {
            return Err(ErrorReply::text("ERR NX and XX, GT or LT options at the same time are not compatible"));
        }
        if condition.gt && condition.lt {
            return Err(ErrorReply::text("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(condition)
    }

    fn is_none(&self) -> bool {
        !(self.nx || self.xx || self.gt || self.lt)
    }

    /// A key without an expiry counts as one with an infinite TTL.
    fn allows(&self, old: Option<u64>, new: u64) -> bool {
        let Some(old) = old else { return !self.xx && !self.gt };
        let refused = self.nx || self.gt && new <= old || self.lt && new >= old;
        !refused
    }
}

pub const TTL: Command = Command {
    name: "TTL",
    run: |cx, args| reply_ttl(cx, args, |expiry, now| to_seconds(expiry.saturating_sub(now))),
    summary: "Returns the remaining time to live of a key in seconds.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::FAST),
    tips: &["nondeterministic_output"],
    ..super::GENERIC
};

pub const PTTL: Command = Command {
    name: "PTTL",
    run: |cx, args| reply_ttl(cx, args, u64::saturating_sub),
    summary: "Returns the remaining time to live of a key in milliseconds.",
    since: "2.6.0",
    ..TTL
};

pub const EXPIRETIME: Command = Command {
    name: "EXPIRETIME",
    run: |cx, args| reply_ttl(cx, args, |expiry, _| to_seconds(expiry)),
    summary: "Returns the expiry of a key as a Unix timestamp in seconds.",
    since: "7.0.0",
    tips: &[],
    ..TTL
};

pub const PEXPIRETIME: Command = Command {
    name: "PEXPIRETIME",
    run: |cx, args| reply_ttl(cx, args, |expiry, _| expiry),
    summary: "Returns the expiry of a key as a Unix timestamp in milliseconds.",
    ..EXPIRETIME
};

/// Replies with the result of `convert` for the expiry, with -1 for a key without an expiry, or with -2 for a missing
/// key.
fn reply_ttl(cx: &mut Ctx<'_>, args: &mut Args<'_>, convert: fn(u64, u64) -> u64) -> Outcome {
    let now = cx.now_ms();
    let key = args.key()?;
    let answer = match cx.store.peek_counted(key).map(|entry| entry.expiry()) {
        Some(Some(expiry)) => convert(expiry, now) as i64,
        Some(None) => -1,
        None => {
            cx.event_miss(key);
            -2
        }
    };
    cx.reply.int(answer);
    REPLIED
}

/// Rounds to the nearest second.
fn to_seconds(ms: u64) -> u64 {
    (ms + 500) / 1000
}

pub const PERSIST: Command = Command {
    name: "PERSIST",
    run: persist,
    summary: "Removes the expiry of a key.",
    since: "2.2.0",
    args: &[key("key", KeyAccess::Update)],
    ..EXPIRE
};

fn persist(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let expires = cx.store.access(key).is_some_and(|entry| entry.expiry().is_some());
    if expires && cache::remove_expiry(cx, key) {
        cx.event(EventClass::Generic, "persist", key.bytes);
    }
    cx.reply.int(i64::from(expires));
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use larder_store::record::EXPIRY_MAX;

    fn number(reply: &str) -> i64 {
        reply.trim_start_matches(':').trim_end().parse().unwrap()
    }

    #[test]
    fn the_four_commands_differ_in_unit_and_origin() {
        let mut client = TestClient::new().stopped();
        client.check("SET k v", "+OK");
        client.check("TTL k", ":-1");
        client.check("PTTL nosuch", ":-2");
        client.check("EXPIRE k 100", ":1");
        client.check("TTL k", ":100");
        client.check("PEXPIRE k 1499", ":1");
        assert!((1400..=1499).contains(&number(&client.run("PTTL k"))));
        client.check("EXPIREAT k 33177117420", ":1");
        client.check("EXPIRETIME k", ":33177117420");
        client.check("PEXPIREAT k 33177117420500", ":1");
        client.check("PEXPIRETIME k", ":33177117420500");
        client.check("EXPIRETIME k", ":33177117421");
        client.check("PERSIST k", ":1");
        client.check("PERSIST k", ":0");
        client.check("EXPIRETIME k", ":-1");
        client.check("PEXPIRETIME nosuch", ":-2");
        client.check("EXPIRE nosuch 10", ":0");
    }

    #[test]
    fn a_time_in_the_past_deletes_the_key() {
        let mut client = TestClient::new();
        for line in ["EXPIRE k 0", "EXPIRE k -5", "PEXPIRE k -9223372036854775808", "EXPIREAT k 1", "PEXPIREAT k -1"] {
            client.check("SET k v", "+OK");
            client.check(line, ":1");
            client.check("EXISTS k", ":0");
        }
        client.check("SET k v", "+OK");
        client.check("EXPIRE k -1 GT", ":0");
        client.check("EXISTS k", ":1");
    }

    #[test]
    fn conditions_compare_with_the_old_expiry() {
        let mut client = TestClient::new().stopped();
        client.check("SET k v", "+OK");
        for line in ["EXPIRE k 100 XX", "EXPIRE k 100 GT", "EXPIRE k 100 XX LT", "EXPIRE k 100 XX GT"] {
            client.check(line, ":0");
        }
        client.check("EXPIRE k 100 LT", ":1");
        for line in ["EXPIRE k 200 NX", "EXPIRE k 200 LT", "EXPIRE k 50 gt", "EXPIRE k 50 XX GT"] {
            client.check(line, ":0");
        }
        client.check("TTL k", ":100");
        for (line, ttl) in [("EXPIRE k 200 GT", 200), ("EXPIRE k 50 xx lt", 50), ("EXPIRE k 70 XX xx", 70)] {
            client.check(line, ":1");
            client.check("TTL k", &format!(":{ttl}"));
        }
    }

    #[test]
    fn invalid_options_are_reported_before_invalid_times_and_keys() {
        let mut client = TestClient::new();
        for (line, error) in [
            ("EXPIRE nosuch abc foo", "Unsupported option foo"),
            ("EXPIRE k abc NX XX", "NX and XX, GT or LT options at the same time are not compatible"),
            ("EXPIRE k 1 LT GT", "GT and LT options at the same time are not compatible"),
            ("EXPIRE nosuch abc", "value is not an integer or out of range"),
            ("EXPIRE nosuch 9223372036854775807", "invalid expire time in 'expire' command"),
            ("PEXPIRE nosuch 9223372036854775807", "invalid expire time in 'pexpire' command"),
            ("EXPIRE nosuch -9223372036854775808", "invalid expire time in 'expire' command"),
            ("EXPIREAT nosuch 9223372036854775807", "invalid expire time in 'expireat' command"),
        ] {
            client.check(line, &format!("-ERR {error}"));
        }
    }

    #[test]
    fn a_time_in_the_far_future_becomes_the_latest_possible_one() {
        let mut client = TestClient::new();
        client.check("SET k v", "+OK");
        client.check("PEXPIREAT k 9223372036854775807", ":1");
        client.check("PEXPIRETIME k", &format!(":{EXPIRY_MAX}"));
    }
}
