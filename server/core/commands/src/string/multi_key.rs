//! Commands on many keys: MGET, MSET, MSETNX, MSETEX. The batch has already hashed the keys and prefetched their
//! memory.

use super::set::{ExpiryOption, KeyPresence, set_without_expiry_event};
use super::*;
use crate::expiry::EXPIRY_OR_KEEPTTL;
use larder_base::number::parse_i64;

/// Tells clients how to split the command over shards.
const TIPS_READ: &[&str] = &["request_policy:multi_shard"];
const TIPS_WRITE: &[&str] = &["request_policy:multi_shard", "response_policy:all_succeeded"];

pub const MGET: Command = Command {
    name: "MGET",
    run: mget,
    summary: "Returns the values of several keys, with null for missing ones.",
    complexity: "O(N) for N keys",
    args: &[key("key", KeyAccess::Read).many()],
    flags: Flags::READONLY.union(Flags::FAST).union(Flags::READS_THROUGH),
    tips: TIPS_READ,
    ..STRING
};

fn mget(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    if cx.engine.rules.has_mget_leases() || cx.engine.features.loader.is_some() {
        let keys = (0..args.len()).map(|_| args.key()).collect::<Result<Vec<_>, _>>()?;
        return cache::get_many(cx, &keys, &cache::WholeString, reply_one_of_many);
    }
    cx.reply.array(args.len());
    while !args.is_empty() {
        reply_one_of_many(cx, args.key()?);
    }
    REPLIED
}

#[inline(always)]
fn reply_one_of_many(cx: &mut Ctx<'_>, key: Key<'_>) {
    match read(&mut cx.store, key) {
        Ok(Some(entry)) => {
            let keep = entry.cache_meta();
            cx.reply.string(entry);
            cache::count_read(cx, key, keep);
        }
        Ok(None) => {
            cache::note_reader(cx, key, MissReader::Mget);
            if cx.engine.rules.has_any() {
                // Clients use it to look at keys that they may not load, so it takes no lease by default.
                cache::reply_without_lease(cx, key, &cache::WholeString);
            } else {
                cx.event_miss(key);
                cx.reply.null();
            }
        }
        // Redis also replies null for keys of another type.
        Err(_) => cx.reply.null(),
    }
}

pub const MSET: Command = Command {
    name: "MSET",
    run: mset,
    summary: "Sets several keys.",
    complexity: "O(N) for N keys",
    since: "1.0.1",
    args: &[block("data", &[key("key", KeyAccess::Write), text("value")]).many()],
    flags: SETS,
    tips: TIPS_WRITE,
    ..STRING
};

fn mset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    check_pairs(cx, args)?;
    set_all(cx, args, SetMode::Plain)?;
    cx.reply.ok();
    REPLIED
}

pub const MSETNX: Command = Command {
    name: "MSETNX",
    run: msetnx,
    summary: "Sets several keys, unless one of them exists.",
    complexity: "O(N) for N keys",
    since: "1.0.1",
    args: &[block("data", &[key("key", KeyAccess::Write), text("value")]).many()],
    flags: SETS,
    spec_flags: KeySpecFlags::Flags(&["OW", "insert"]),
    operation: KeyOperation::Lock,
    ..STRING
};

fn msetnx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    check_pairs(cx, args)?;
    let is_free = none_exists(cx, args.clone())?;
    if is_free {
        set_all(cx, args, SetMode::Conditional)?;
    }
    cx.reply.int(i64::from(is_free));
    REPLIED
}

pub const MSETEX: Command = Command {
    name: "MSETEX",
    run: msetex,
    summary: "Sets several keys, all or none, optionally with a common expiry.",
    complexity: "O(N) for N keys",
    since: "8.4.0",
    args: &[
        int("numkeys"),
        block("data", &[key("key", KeyAccess::Write), text("value")]).many(),
        one_of("condition", &[token("nx", "NX"), token("xx", "XX")]).optional(),
        EXPIRY_OR_KEEPTTL,
    ],
    flags: SETS.union(Flags::MOVABLEKEYS),
    tips: TIPS_WRITE,
    specs: &[KeySpec::counted_pairs_at(1, &["OW", "update"])],
    ..STRING
};

fn msetex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let pairs = parse_pair_count(args)?;
    let first = args.clone();
    args.skip(2 * pairs);
    let (mut presence, mut expiry) = (None, ExpiryOption::Unspecified);
    while !args.is_empty() {
        match KeyPresence::parse_next(presence, args)? {
            Some(option) => presence = Some(option),
            None => expiry = expiry.parse_next(args, "KEEPTTL", ExpiryOption::Keep)?.ok_or(ErrorReply::Syntax)?,
        }
    }
    let until = expiry.deadline(cx.now_ms(), cx.command)?;
    if presence == Some(KeyPresence::Absent) && cx.engine.features.has_subscribers() {
        let mut pair = first.clone();
        for _ in 0..pairs {
            writes::admit(cx, Intent::Create(pair.key()?))?;
            pair.word()?;
        }
    }
    let is_allowed = presence.map_or(Ok(true), |presence| all_satisfy(cx, presence, first.clone(), pairs))?;
    if is_allowed {
        let mode = if presence.is_some() { SetMode::Conditional } else { SetMode::Plain };
        set_with_expiry(cx, first, pairs, (until, expiry), mode)?;
    }
    cx.reply.int(i64::from(is_allowed));
    REPLIED
}

/// Parses the number of key-value pairs, and checks that enough arguments follow.
fn parse_pair_count(args: &mut Args<'_>) -> Result<usize, ErrorReply> {
    let count = parse_i64(args.word()?).filter(|count| (1..=i64::from(i32::MAX)).contains(count));
    let count = count.ok_or(ErrorReply::text("ERR invalid numkeys value"))? as usize;
    if args.len() / 2 < count { Err(ErrorReply::text("ERR wrong number of key-value pairs")) } else { Ok(count) }
}

/// Whether every key exists, or none does, as `presence` requires.
fn all_satisfy(cx: &mut Ctx<'_>, presence: KeyPresence, mut args: Args<'_>, pairs: usize) -> Result<bool, ErrorReply> {
    for _ in 0..pairs {
        let key = args.key()?;
        args.word()?;
        if !presence.holds(cx.store.peek(key).is_some()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sets keys with a common expiry. As in Redis, the event `expire` precedes `set`.
fn set_with_expiry(
    cx: &mut Ctx<'_>,
    mut args: Args<'_>,
    pairs: usize,
    (until, expiry): (Option<u64>, ExpiryOption<'_>),
    mode: SetMode,
) -> Result<(), ErrorReply> {
    for _ in 0..pairs {
        let (key, value) = (args.key()?, args.word()?);
        let before = cx.store.peek(key).and_then(|old| old.expiry());
        cx.event_if(until.is_some(), EventClass::Generic, "expire", key.bytes);
        let applied = set_without_expiry_event(cx, key, value, (until, before), expiry, mode);
        // The key's rule has added an expiry.
        cx.event_if(until.is_none() && applied.is_some(), EventClass::Generic, "expire", key.bytes);
    }
    Ok(())
}

/// Returns an arity error if the last key has no value.
fn check_pairs(cx: &Ctx<'_>, args: &Args<'_>) -> Result<(), ErrorReply> {
    if args.len().is_multiple_of(2) { Ok(()) } else { Err(ErrorReply::Arity(cx.name().into())) }
}

fn none_exists(cx: &mut Ctx<'_>, mut args: Args<'_>) -> Result<bool, ErrorReply> {
    while !args.is_empty() {
        let key = args.key()?;
        args.word()?;
        if cx.store.peek(key).is_some() {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Sets keys and applies the rule of each.
fn set_all(cx: &mut Ctx<'_>, args: &mut Args<'_>, mode: SetMode) -> Result<(), ErrorReply> {
    let has_rules = cx.engine.rules.has_any();
    while !args.is_empty() {
        let (key, value) = (args.key()?, args.word()?);
        if !has_rules {
            write(cx, key, NewValue::Set(value), None, "set");
        } else {
            set_with_rule(cx, key, value, (None, None), ExpiryOption::Unspecified, mode);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    #[test]
    fn mget_replies_in_the_order_of_the_keys() {
        let mut client = TestClient::new();
        client.check("MSET a 1 b two c \"\"", "+OK");
        client.check("MGET c absent b a a", "*5 $0  $-1 $3 two $1 1 $1 1");
        client.check("HSET h f v", ":1");
        client.check("MGET a h b", "*3 $1 1 $-1 $3 two");
    }

    #[test]
    fn mset_uses_the_last_value_of_a_repeated_key_and_drops_expiries() {
        let mut client = TestClient::new();
        client.check("SET a old EX 100", "+OK");
        client.check("MSET a 1 b 2 a 3", "+OK");
        client.check("MGET a b", "*2 $1 3 $1 2");
        assert_eq!(client.node.store.totals().expiring[0], 0);
    }

    #[test]
    fn msetex_sets_all_or_none() {
        let mut client = TestClient::new().stopped();
        client.check("MSETEX 2 a 1 b two", ":1");
        client.check("MGET a b", "*2 $1 1 $3 two");
        client.check("MSETEX 2 a 3 c 3 NX", ":0");
        client.check("MSETEX 2 a 3 c 3 XX", ":0");
        client.check("EXISTS c", ":0");
        client.check("MSETEX 2 c 3 d 4 nx ex 100", ":1");
        client.check("MSETEX 2 c 5 d 6 PX 200000 XX", ":1");
        client.check("TTL c", ":200");
        client.check("MSETEX 3 c 7 a 8 c 9 KEEPTTL", ":1");
        client.check("MGET a c", "*2 $1 8 $1 9");
        client.check("TTL c", ":200");
        client.check("TTL a", ":-1");
        client.check("HSET h f v", ":1");
        client.check("MSETEX 2 h v d v", ":1");
        client.check("TYPE h", "+string");
        client.check("TTL d", ":-1");
        client.check("MSETEX 2 a 1 b 2 EXAT 1", ":1");
        client.check("EXISTS a b", ":0");
        client.check("MSETEX 1 a 1 PXAT 9223372036854775807", ":1");
        client.check("MSETEX 1 EX 1 EX 100", ":1");
        client.check("TTL EX", ":100");
    }

    #[test]
    fn msetex_rejects_invalid_counts_and_options() {
        let mut client = TestClient::new();
        for line in ["msetex", "msetex 1", "msetex 1 k"] {
            client.check(line, "-ERR wrong number of arguments for 'msetex' command");
        }
        for count in ["k", "0", "-1", "2147483648", "1.0", "\"\""] {
            client.check(&format!("MSETEX {count} k v EX 10"), "-ERR invalid numkeys value");
        }
        for words in ["2 k v", "2 k v l", "2147483647 k v EX 10"] {
            client.check(&format!("MSETEX {words}"), "-ERR wrong number of key-value pairs");
        }
        let tails = "FOO|NX XX|XX EX 10 NX|EX 10 PX 5000|EXAT 1 PXAT 1|KEEPTTL EX 10|PX 1 KEEPTTL|EX|GET|l w";
        for tail in tails.split('|') {
            client.check(&format!("MSETEX 1 k v {tail}"), "-ERR syntax error");
        }
        for time in ["EX 0", "PX -1", "EXAT 0", "EX 9223372036854775"] {
            client.check(&format!("MSETEX 1 k v {time}"), "-ERR invalid expire time in 'msetex' command");
        }
        client.check("MSETEX 1 k v EX x", "-ERR value is not an integer or out of range");
        client.check("EXISTS k", ":0");
    }

    #[test]
    fn a_key_without_a_value_is_rejected() {
        let mut client = TestClient::new();
        client.check("MSET a 1 b", "-ERR wrong number of arguments for 'mset' command");
        client.check("MSETNX a 1 b", "-ERR wrong number of arguments for 'msetnx' command");
        client.check("MGET a b", "*2 $-1 $-1");
    }

    #[test]
    fn msetnx_sets_all_or_nothing() {
        let mut client = TestClient::new();
        client.check("MSETNX a 1 b 2 a 3", ":1");
        client.check("MSETNX c 1 b 9", ":0");
        client.check("MGET a b c", "*3 $1 3 $1 2 $-1");
    }

    #[test]
    fn commands_work_on_keys_of_many_stripes() {
        let mut client = TestClient::new();
        let pairs: Vec<String> = (0..2_000).map(|n| format!("key:{n} {n}")).collect();
        client.check(&format!("MSET {}", pairs.join(" ")), "+OK");
        let keys: Vec<String> = (0..2_000).map(|n| format!("key:{n}")).collect();
        let values: Vec<String> = (0..2_000).map(|n: i32| format!("${} {n}", n.to_string().len())).collect();
        client.check(&format!("MGET {}", keys.join(" ")), &format!("*2000 {}", values.join(" ")));
    }
}
