//! Union, intersection and difference of sets: returned, counted or stored.
//!
//! A missing key counts as an empty set. All keys are checked first, since any of them may hold another type.

use super::*;
use crate::key_type::ReplacedValue;
use larder_store::LockedKeys;
use larder_types::object::CollectionType as _;
use larder_types::set::SetLimits;
use larder_types::set_algebra;
use std::collections::BTreeSet;

const TIPS: &[&str] = &["nondeterministic_output_order"];

const WRITES: Flags = Flags::WRITE.union(Flags::DENYOOM);

pub const SINTER: Command = Command {
    name: "SINTER",
    run: |cx, args| reply_result(cx, args, SetOperation::Intersection),
    summary: "Returns the intersection of several sets.",
    complexity: "O(N*M) for M sets of which the smallest has N members",
    args: &[key("key", KeyAccess::Read).many()],
    flags: Flags::READONLY,
    tips: TIPS,
    ..SET
};

pub const SUNION: Command = Command {
    name: "SUNION",
    run: |cx, args| reply_result(cx, args, SetOperation::Union),
    summary: "Returns the union of several sets.",
    complexity: "O(N) for N members in all sets",
    ..SINTER
};

pub const SDIFF: Command = Command {
    name: "SDIFF",
    run: |cx, args| reply_result(cx, args, SetOperation::Difference),
    summary: "Returns the difference between the first set and all others.",
    complexity: "O(N) for N members in all sets",
    ..SINTER
};

pub const SINTERSTORE: Command = Command {
    name: "SINTERSTORE",
    run: |cx, args| store_result(cx, args, SetOperation::Intersection),
    summary: "Stores the intersection of several sets, and returns its size.",
    args: &[key("destination", KeyAccess::Write), key("key", KeyAccess::Read).many()],
    flags: WRITES,
    tips: &[],
    ..SINTER
};

pub const SUNIONSTORE: Command = Command {
    name: "SUNIONSTORE",
    run: |cx, args| store_result(cx, args, SetOperation::Union),
    summary: "Stores the union of several sets, and returns its size.",
    complexity: "O(N) for N members in all sets",
    ..SINTERSTORE
};

pub const SDIFFSTORE: Command = Command {
    name: "SDIFFSTORE",
    run: |cx, args| store_result(cx, args, SetOperation::Difference),
    summary: "Stores the difference between the first set and all others, and returns its size.",
    ..SUNIONSTORE
};

/// An operation on several sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SetOperation {
    Intersection,
    Union,
    Difference,
}

impl SetOperation {
    /// Calls `visit` with each member of the result, once.
    fn visit(self, sets: &[Option<&Set>], visit: impl FnMut(larder_types::element::Element<'_>)) {
        let present: Vec<&Set> = sets.iter().copied().flatten().collect();
        match self {
            SetOperation::Union => set_algebra::union(&present, visit),
            SetOperation::Intersection if present.len() < sets.len() => {}
            SetOperation::Intersection => set_algebra::intersection(&present, usize::MAX, visit),
            SetOperation::Difference if sets.first().is_none_or(Option::is_none) => {}
            SetOperation::Difference => set_algebra::difference(present[0], &present[1..], visit),
        }
    }

    /// Collects the result into a set with the encoding that Redis would choose.
    fn collect(self, sets: &[Option<&Set>], limits: &SetLimits) -> Set {
        let smallest = sets.iter().flatten().min_by_key(|set| set.len());
        let starts_with_ints =
            self != SetOperation::Intersection || smallest.is_some_and(|set| set.encoding() == "intset");
        let mut result = if starts_with_ints { Set::new() } else { Set::with_size_hint(b"", 0, limits) };
        self.visit(sets, |member| _ = result.add_element(member, limits));
        // An intersection that outgrew the compact encoding stays a hash table, even if only integers are left.
        if self == SetOperation::Intersection && result.encoding() == "listpack" {
            result.convert_to_intset(limits);
        }
        result
    }

    fn event(self) -> &'static str {
        match self {
            SetOperation::Intersection => "sinterstore",
            SetOperation::Union => "sunionstore",
            SetOperation::Difference => "sdiffstore",
        }
    }
}

fn reply_result(cx: &mut Ctx<'_>, args: &mut Args<'_>, operation: SetOperation) -> Outcome {
    let count = args.len();
    count_reads(cx, args.clone(), count)?;
    let sets = source_sets(&cx.store, args, count)?;
    let start = cx.reply.out.len();
    let mut found = 0;
    operation.visit(&sets, |member| {
        found += 1;
        cx.reply.element(member);
    });
    cx.reply.insert_at(start, |reply| reply.set(found));
    REPLIED
}

fn store_result(cx: &mut Ctx<'_>, args: &mut Args<'_>, operation: SetOperation) -> Outcome {
    let destination = args.key()?;
    let count = args.len();
    count_reads(cx, args.clone(), count)?;
    let sets = source_sets(&cx.store, args, count)?;
    let result = operation.collect(&sets, &cx.engine.limits.of_set());
    let len = result.len();
    if len > 0 {
        let object = result.into_object();
        cx.check_value_size(destination, object.bytes())?;
        let replaced = ReplacedValue::of(cx, destination);
        cx.store.put_object(destination, object, None);
        replaced.notify(cx, cx.session.db, destination);
        cx.event(EventClass::Set, operation.event(), destination.bytes);
    } else {
        let was_there = cx.store.remove(destination);
        cx.event_if(was_there, EventClass::Generic, "del", destination.bytes);
    }
    cx.reply.count(len);
    REPLIED
}

pub const SINTERCARD: Command = Command {
    name: "SINTERCARD",
    run: sintercard,
    summary: "Returns the size of the intersection of several sets, up to an optional limit.",
    since: "7.0.0",
    args: &[int("numkeys"), key("key", KeyAccess::Read).many(), int("limit").after("LIMIT").optional()],
    flags: Flags::READONLY.union(Flags::MOVABLEKEYS),
    tips: &[],
    specs: &[KeySpec::counted_at(1, &["RO", "access"])],
    ..SINTER
};

fn sintercard(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let count = args.int_at_least(1, "ERR numkeys should be greater than 0")?;
    if count > args.len() {
        return Err(ErrorReply::text("ERR Number of keys can't be greater than number of args"));
    }
    let mut keys = args.clone();
    for _ in 0..count {
        args.word()?;
    }
    let mut limit = 0;
    while !args.is_empty() {
        if !args.take("LIMIT") {
            return Err(ErrorReply::Syntax);
        }
        limit = args.int_at_least(0, "ERR LIMIT can't be negative")?;
    }
    let limit = if limit == 0 { usize::MAX } else { limit };
    count_reads(cx, keys.clone(), count)?;
    let sets = source_sets(&cx.store, &mut keys, count)?;
    let mut found = 0;
    // The intersection with a missing set is empty.
    if let Some(sets) = sets.into_iter().collect::<Option<Vec<&Set>>>() {
        set_algebra::intersection(&sets, limit, |_| found += 1);
    }
    cx.reply.count(found);
    REPLIED
}

/// Counts a hit or a miss and an access for each of the next `count` keys. Returns an error if one is not a set.
fn count_reads(cx: &mut Ctx<'_>, mut keys: Args<'_>, count: usize) -> Result<(), ErrorReply> {
    for _ in 0..count {
        cx.store.read::<Set>(keys.key()?)?;
    }
    Ok(())
}

/// The sets of the next `count` keys. Of many keys, those that repeat are left out, as they cannot change the result.
fn source_sets<'s>(
    store: &'s LockedKeys<'_>,
    keys: &mut Args<'_>,
    count: usize,
) -> Result<Vec<Option<&'s Set>>, ErrorReply> {
    let mut sets = Vec::with_capacity(count);
    let mut seen = BTreeSet::new();
    for position in 0..count {
        let key = keys.key()?;
        // The first key has its own role in a difference, and a few more are not worth remembering.
        if position < 4 || seen.insert(key.bytes) {
            sets.push(store.peek_collection::<Set>(key)?);
        }
    }
    Ok(sets)
}

#[cfg(test)]
mod tests {
    use super::super::tests::WRONG_TYPE;
    use larder_pipeline::testing::TestClient;

    fn client() -> TestClient {
        let mut client = TestClient::new();
        client.check("SET str v", "+OK");
        client.check("SADD a 1 2 3", ":3");
        client.check("SADD b 3", ":1");
        client.check("SADD c 2 3", ":2");
        client
    }

    #[test]
    fn sets_are_intersected_united_and_subtracted() {
        let mut client = client();
        for (line, answer) in [
            ("SINTER a b", "*1 $1 3"),
            ("SINTER a a", "*3 $1 1 $1 2 $1 3"),
            ("SINTER a b none", "*0"),
            ("SINTER none", "*0"),
            ("SUNION b b", "*1 $1 3"),
            ("SUNION none", "*0"),
            ("SUNION none b", "*1 $1 3"),
            ("SDIFF a c", "*1 $1 1"),
            ("SDIFF a none c none b", "*1 $1 1"),
            ("SDIFF a a", "*0"),
            ("SDIFF none a", "*0"),
            ("SDIFF a", "*3 $1 1 $1 2 $1 3"),
        ] {
            client.check(line, answer);
        }
        client.set_protocol(3);
        client.check("SINTER a none", "~0");
        client.check("SUNION a none", "~3 $1 1 $1 2 $1 3");
        client.check("SDIFF a c", "~1 $1 1");
    }

    #[test]
    fn every_key_must_hold_a_set() {
        let mut client = client();
        for words in ["a none str", "str none", "none str", "str a", "a str"] {
            for name in ["SINTER", "SUNION", "SDIFF", "SINTERSTORE d", "SUNIONSTORE d", "SDIFFSTORE d"] {
                client.check(&format!("{name} {words}"), WRONG_TYPE);
            }
        }
        client.check("EXISTS d", ":0");
        client.check("SINTERCARD 2 none str", WRONG_TYPE);
        client.check("SINTERCARD 1 str", WRONG_TYPE);
        for name in ["sinter", "sunion", "sdiff", "sinterstore", "sunionstore", "sdiffstore"] {
            let destination = if name.ends_with("store") { "d" } else { "" };
            let error = format!("-ERR wrong number of arguments for '{name}' command");
            client.check(&format!("{name} {destination}"), &error);
        }
    }

    #[test]
    fn results_overwrite_the_destination() {
        let mut client = client();
        client.check("SINTERSTORE d a b c", ":1");
        client.check("SMEMBERS d", "*1 $1 3");
        client.check("EXPIRE d 100", ":1");
        client.check("SUNIONSTORE d a none", ":3");
        client.check("TTL d", ":-1");
        client.check("SMEMBERS d", "*3 $1 1 $1 2 $1 3");
        client.check("SDIFFSTORE d a c", ":1");
        client.check("SMEMBERS d", "*1 $1 1");
        client.check("SINTERSTORE d a none", ":0");
        client.check("EXISTS d", ":0");
        client.check("SUNIONSTORE d none", ":0");
        client.check("SDIFFSTORE d a a", ":0");
        client.check("SDIFFSTORE str a c", ":1");
        client.check("TYPE str", "+set");
        client.check("SET str v", "+OK");
        client.check("SINTERSTORE str a none", ":0");
        client.check("EXISTS str", ":0");
        client.check("SDIFFSTORE a a c", ":1");
        client.check("SMEMBERS a", "*1 $1 1");
        client.check("SUNIONSTORE a a b c", ":3");
        client.check("SCARD a", ":3");
    }

    #[test]
    fn results_have_the_smallest_encoding() {
        let mut client = client();
        client.check("SADD texts x 2 3", ":3");
        client.check("SINTERSTORE d texts a", ":2");
        client.check("OBJECT ENCODING d", "$6 intset");
        client.check("SUNIONSTORE d texts a", ":4");
        client.check("OBJECT ENCODING d", "$8 listpack");
        client.check("SDIFFSTORE d a texts", ":1");
        client.check("OBJECT ENCODING d", "$6 intset");
    }

    #[test]
    fn operations_agree_for_all_encodings_and_sizes() {
        let mut client = TestClient::new().stopped();
        let range = |from: usize, to: usize| (from..to).map(|n| n.to_string()).collect::<Vec<_>>().join(" ");
        client.check(&format!("SADD ints {}", range(0, 300)), ":300");
        client.check(&format!("SADD run a {}", range(250, 350)), ":101");
        client.check(&format!("SADD table b {}", range(100, 1100)), ":1001");
        for (words, inter, union, diff) in [
            ("ints run", 50, 351, 250),
            ("run ints", 50, 351, 51),
            ("ints table", 200, 1101, 100),
            ("table ints run", 50, 1102, 751),
            ("run table ints none", 0, 1102, 1),
        ] {
            client.check(&format!("SINTERSTORE d {words}"), &format!(":{inter}"));
            client.check(&format!("SUNIONSTORE d {words}"), &format!(":{union}"));
            client.check(&format!("SDIFFSTORE d {words}"), &format!(":{diff}"));
            let shown = client.run(&format!("SUNION {words}"));
            assert!(shown.starts_with(&format!("*{union}\r\n")), "{words}");
            let count = words.split(' ').count();
            client.check(&format!("SINTERCARD {count} {words}"), &format!(":{inter}"));
        }
    }

    #[test]
    fn the_intersection_is_counted_up_to_a_limit() {
        let mut client = client();
        for (words, answer) in [
            ("2 a c", ":2"),
            ("2 a c LIMIT 1", ":1"),
            ("2 a c LIMIT 0", ":2"),
            ("2 a c LIMIT 100", ":2"),
            ("2 a c limit 1 limit 2", ":2"),
            ("2 a none", ":0"),
            ("1 a", ":3"),
            ("0 a", "-ERR numkeys should be greater than 0"),
            ("x a", "-ERR numkeys should be greater than 0"),
            ("-1 a", "-ERR numkeys should be greater than 0"),
            ("9223372036854775808 a", "-ERR numkeys should be greater than 0"),
            ("3 a b", "-ERR Number of keys can't be greater than number of args"),
            ("2 a b c", "-ERR syntax error"),
            ("2 a c LIMIT", "-ERR syntax error"),
            ("2 a c LIMIT -1", "-ERR LIMIT can't be negative"),
            ("2 a c LIMIT x", "-ERR LIMIT can't be negative"),
            ("1", "-ERR wrong number of arguments for 'sintercard' command"),
        ] {
            client.check(&format!("SINTERCARD {words}"), answer);
        }
    }
}
