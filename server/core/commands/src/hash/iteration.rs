//! Reading a whole hash: `HGETALL`, `HKEYS`, `HVALS`, `HSCAN` and `HRANDFIELD`.

use super::*;
use crate::scan::{self, ScanOptions};
use larder_store::policy::lfu::random;
use larder_types::hash::FieldEntry;

/// Which part of each field to return.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HashReplyPart {
    Fields,
    Values,
    Both,
}

impl HashReplyPart {
    #[inline(always)]
    fn reply(self, reply: &mut Reply, entry: &FieldEntry<'_>) {
        if self != HashReplyPart::Values {
            reply.element(entry.field);
        }
        if self != HashReplyPart::Fields {
            reply.element(entry.value);
        }
    }
}

pub(super) const HGETALL: Command = Command {
    name: "HGETALL",
    run: |cx, args| reply_all(cx, args, HashReplyPart::Both),
    summary: "Returns all fields and values of a hash.",
    complexity: "O(N) for N fields",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::READS_THROUGH),
    tips: &["nondeterministic_output_order"],
    ..HASH
};

pub(super) const HKEYS: Command = Command {
    name: "HKEYS",
    run: |cx, args| reply_all(cx, args, HashReplyPart::Fields),
    summary: "Returns all fields of a hash.",
    ..HGETALL
};

pub(super) const HVALS: Command = Command {
    name: "HVALS",
    run: |cx, args| reply_all(cx, args, HashReplyPart::Values),
    summary: "Returns all values of a hash.",
    ..HGETALL
};

fn reply_all(cx: &mut Ctx<'_>, args: &mut Args<'_>, part: HashReplyPart) -> Outcome {
    let now = cx.due_ms();
    read_hash(cx, args.key()?, |reply, hash| {
        let len = hash.map_or(0, |hash| hash.len_at(now));
        match part {
            HashReplyPart::Both => reply.map(len),
            _ => reply.array(len),
        }
        if let Some(hash) = hash {
            hash.iter(now).for_each(|entry| part.reply(reply, &entry));
        }
    })
}

pub(super) const HSCAN: Command = Command {
    name: "HSCAN",
    run: hscan,
    summary: "Iterates over the fields and values of a hash.",
    complexity: "O(1) for each call, O(N) for a complete iteration over N fields",
    since: "2.8.0",
    args: &[
        key("key", KeyAccess::Read),
        int("cursor"),
        pattern("pattern").after("MATCH").optional(),
        int("count").after("COUNT").optional(),
        token("novalues", "NOVALUES").optional().since("7.4.0"),
    ],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output"],
    ..HASH
};

fn hscan(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let now = cx.due_ms();
    let key = args.key()?;
    let cursor = scan::read_cursor(args)?;
    let start = cx.reply.out.len();
    let Some(hash) = cx.store.read::<Hash>(key)? else {
        scan::write_scan_header(cx.reply, start, 0, 0);
        return REPLIED;
    };
    let (mut step, mut part) = (ScanOptions::new(), HashReplyPart::Both);
    while !args.is_empty() {
        if step.parse_next(args)? {
            continue;
        }
        if !args.take("NOVALUES") {
            return Err(ErrorReply::Syntax);
        }
        part = HashReplyPart::Fields;
    }
    let mut found = 0;
    let next = hash.scan(cursor, step.count, now, |entry| {
        if step.matches_element(entry.field) {
            found += 1;
            part.reply(cx.reply, &entry);
        }
    });
    let words = if part == HashReplyPart::Both { 2 * found } else { found };
    scan::write_scan_header(cx.reply, start, next, words);
    REPLIED
}

/// The maximum count for random fields with repetition. Redis has no limit, and a mistyped count can exhaust its
/// memory. This many fields make a reply of several hundred megabytes.
const RANDOM_FIELDS_MAX: u64 = 1 << 24;

pub(super) const HRANDFIELD: Command = Command {
    name: "HRANDFIELD",
    run: hrandfield,
    summary: "Returns random fields of a hash.",
    complexity: "O(N) for N fields drawn",
    since: "6.2.0",
    args: &[
        key("key", KeyAccess::Read),
        block("options", &[int("count"), token("withvalues", "WITHVALUES").optional()]).optional(),
    ],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output"],
    ..HASH
};

fn hrandfield(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let now = cx.due_ms();
    let key = args.key()?;
    if args.is_empty() {
        return reply_random_field(cx, key);
    }
    let count = args.int()?;
    let has_values = args.take("WITHVALUES");
    if count == i64::MIN {
        return Err(ErrorReply::text(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        ));
    }
    args.expect_end()?;
    if has_values && count.unsigned_abs() > i64::MAX as u64 / 2 {
        return Err(ErrorReply::OutOfRange("value"));
    }
    let Some(hash) = cx.store.read::<Hash>(key)? else {
        cx.reply.array(0);
        return REPLIED;
    };
    if count < 0 && count.unsigned_abs() > RANDOM_FIELDS_MAX {
        return Err(ErrorReply::OutOfRange("value"));
    }
    let drawn = if count < 0 { count.unsigned_abs() as usize } else { hash.len_at(now).min(count as usize) };
    let in_pairs = has_values && cx.reply.protocol() == 3;
    cx.reply.array(if has_values && !in_pairs { 2 * drawn } else { drawn });
    let show = |reply: &mut Reply, entry: FieldEntry<'_>| {
        if in_pairs {
            reply.array(2);
        }
        let part = if has_values { HashReplyPart::Both } else { HashReplyPart::Fields };
        part.reply(reply, &entry);
    };
    if count >= 0 {
        hash.sample(drawn, now, &mut random, |entry| show(cx.reply, entry));
        return REPLIED;
    }
    let mut draws = draws::Draws::new(cx.reply, drawn, hash.len_at(now));
    while let Some(batch) = draws.next_batch()? {
        hash.sample_with_replacement(batch, now, &mut random, |entry| draws.write(|reply| show(reply, entry)));
    }
    REPLIED
}

fn reply_random_field(cx: &mut Ctx<'_>, key: Key<'_>) -> Outcome {
    let now = cx.due_ms();
    match cx.store.read::<Hash>(key)? {
        Some(hash) => hash.sample_with_replacement(1, now, &mut random, |entry| cx.reply.element(entry.field)),
        None => cx.reply.null(),
    }
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use std::collections::BTreeSet;

    const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

    #[test]
    fn a_whole_hash_is_a_map() {
        let mut client = TestClient::new();
        client.check("HSET h b two a 1", ":2");
        client.check("HGETALL h", "*4 $1 b $3 two $1 a $1 1");
        client.check("HKEYS h", "*2 $1 b $1 a");
        client.check("HVALS h", "*2 $3 two $1 1");
        for line in ["HGETALL none", "HKEYS none", "HVALS none"] {
            client.check(line, "*0");
        }
        client.set_protocol(3);
        client.check("HGETALL h", "%2 $1 b $3 two $1 a $1 1");
        client.check("HGETALL none", "%0");
        client.check("HKEYS h", "*2 $1 b $1 a");
        client.check("HVALS none", "*0");
    }

    #[test]
    fn a_small_hash_is_scanned_in_one_call_for_any_cursor() {
        let mut client = TestClient::new();
        client.check("HSET h a 1 b 2 12 3", ":3");
        client.check("HSCAN h 0", "*2 $1 0 *6 $1 a $1 1 $1 b $1 2 $2 12 $1 3");
        client.check("HSCAN h 55 COUNT 1", "*2 $1 0 *6 $1 a $1 1 $1 b $1 2 $2 12 $1 3");
        client.check("HSCAN h 0 MATCH 1? count 5", "*2 $1 0 *2 $2 12 $1 3");
        client.check("HSCAN h 0 NOVALUES MATCH a*", "*2 $1 0 *1 $1 a");
        client.check("HSCAN h 0 MATCH *", "*2 $1 0 *6 $1 a $1 1 $1 b $1 2 $2 12 $1 3");
        client.check("HSCAN none 0", "*2 $1 0 *0");
        client.check("HSCAN none 0 COUNT 0", "*2 $1 0 *0");
        client.check("HSCAN none 0 FOO", "*2 $1 0 *0");
        client.set_protocol(3);
        client.check("HSCAN h 0 MATCH b", "*2 $1 0 *2 $1 b $1 2");
    }

    #[test]
    fn a_large_hash_is_scanned_in_several_calls() {
        let mut client = TestClient::new();
        (0..1000).for_each(|n| client.check(&format!("HSET h f{n} v"), ":1"));
        let (mut seen, mut cursor, mut steps) = (BTreeSet::new(), "0".to_owned(), 0);
        loop {
            let reply = client.run(&format!("HSCAN h {cursor} NOVALUES COUNT 20"));
            let mut words = reply.split("\r\n").filter(|word| !word.is_empty() && !word.starts_with(['*', '$']));
            cursor = words.next().expect("the reply starts with a cursor").to_owned();
            seen.extend(words.map(str::to_owned));
            steps += 1;
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(seen.len(), 1000);
        assert!(steps > 10, "{steps}");
    }

    #[test]
    fn invalid_scans_are_rejected() {
        let mut client = TestClient::new();
        client.check("HSET h a 1", ":1");
        client.check("SET s 1", "+OK");
        for (line, error) in [
            ("HSCAN h x", "-ERR invalid cursor"),
            ("HSCAN none x", "-ERR invalid cursor"),
            ("HSCAN s x", "-ERR invalid cursor"),
            ("HSCAN s 0", WRONG_TYPE),
            ("HSCAN s 0 FOO", WRONG_TYPE),
            ("HSCAN h 0 TYPE hash", "-ERR syntax error"),
            ("HSCAN h 0 COUNT 0", "-ERR syntax error"),
            ("HSCAN h 0 COUNT", "-ERR syntax error"),
            ("HSCAN h 0 COUNT x", "-ERR value is not an integer or out of range"),
            ("HSCAN h", "-ERR wrong number of arguments for 'hscan' command"),
        ] {
            client.check(line, error);
        }
    }

    #[test]
    fn random_fields_come_with_and_without_repetition() {
        let mut client = TestClient::new();
        client.check("HSET h a 1", ":1");
        client.check("HRANDFIELD h", "$1 a");
        client.check("HRANDFIELD h 5 WITHVALUES", "*2 $1 a $1 1");
        client.check("HRANDFIELD h -3", "*3 $1 a $1 a $1 a");
        client.check("HRANDFIELD h -2 withvalues", "*4 $1 a $1 1 $1 a $1 1");
        client.check("HRANDFIELD h 0", "*0");
        client.check("HRANDFIELD none", "$-1");
        client.check("HRANDFIELD none 3", "*0");
        client.set_protocol(3);
        client.check("HRANDFIELD none", "_");
        client.check("HRANDFIELD h -2 WITHVALUES", "*2 *2 $1 a $1 1 *2 $1 a $1 1");
        client.check("HRANDFIELD h 2 WITHVALUES", "*1 *2 $1 a $1 1");
        client.check("HRANDFIELD h 1", "*1 $1 a");
    }

    #[test]
    fn counts_out_of_range_are_rejected() {
        let mut client = TestClient::new();
        client.check("HSET h a 1", ":1");
        client.check("SET s 1", "+OK");
        let range = "-ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
        for (line, error) in [
            ("HRANDFIELD h -9223372036854775808", range),
            ("HRANDFIELD h 9223372036854775807 WITHVALUES", "-ERR value is out of range"),
            ("HRANDFIELD h -4611686018427387904 WITHVALUES", "-ERR value is out of range"),
            ("HRANDFIELD h -4611686018427387903", "-ERR value is out of range"),
            ("HRANDFIELD h x", "-ERR value is not an integer or out of range"),
            ("HRANDFIELD h -0", "-ERR value is not an integer or out of range"),
            ("HRANDFIELD h 1 FOO", "-ERR syntax error"),
            ("HRANDFIELD h 1 WITHVALUES FOO", "-ERR syntax error"),
            ("HRANDFIELD s 1", WRONG_TYPE),
            ("HRANDFIELD s", WRONG_TYPE),
        ] {
            client.check(line, error);
        }
        client.check("HRANDFIELD h 9223372036854775807", "*1 $1 a");
        client.check("HRANDFIELD h 4611686018427387903 WITHVALUES", "*2 $1 a $1 1");
    }
}
