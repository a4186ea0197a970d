//! Sets of unique members without an order. (`SET`, the string command, is in `string/set.rs`.)

mod algebra;
mod random_members;

use super::*;
use crate::scan::{ScanOptions, read_cursor, write_scan_header};
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_store::Key;
use larder_types::set::Set;

pub const COMMANDS: &[Command] = &[
    SADD,
    SCARD,
    algebra::SDIFF,
    algebra::SDIFFSTORE,
    algebra::SINTER,
    algebra::SINTERCARD,
    algebra::SINTERSTORE,
    SISMEMBER,
    SMEMBERS,
    SMISMEMBER,
    SMOVE,
    random_members::SPOP,
    random_members::SRANDMEMBER,
    SREM,
    SSCAN,
    algebra::SUNION,
    algebra::SUNIONSTORE,
];

const SET: Command = Command { group: CommandGroup::Set, ..COMMAND };

const READS_FAST: Flags = Flags::READONLY.union(Flags::FAST);

/// Key specification flags, as Redis reports them.
const INSERTS: &[&str] = &["RW", "insert"];
const POPS: &[&str] = &["RW", "access", "delete"];

const SADD: Command = Command {
    name: "SADD",
    run: sadd,
    summary: "Adds members to a set, creating it if needed, and returns the number of new members.",
    complexity: "O(N) for N members",
    args: &[key("key", KeyAccess::Update), text("member").many()],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(INSERTS),
    ..SET
};

fn sadd(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let limits = cx.engine.limits.of_set();
    let first = args.peek().unwrap_or_default();
    let members = args.rest();
    let mut set = cx.store.open_or_new::<Set>(key)?;
    if set.is_empty() {
        *set = Set::with_size_hint(first, members.len(), &limits);
    } else {
        set.apply_size_hint(members.len(), &limits);
    }
    let added = members.filter(|member| set.add(member, &limits)).count();
    if added == 0 {
        set.unchanged();
    }
    drop(set);
    cx.event_if(added > 0, EventClass::Set, "sadd", key.bytes);
    cx.reply.count(added);
    REPLIED
}

const SREM: Command = Command {
    name: "SREM",
    run: srem,
    summary: "Removes members from a set and returns their number.",
    complexity: "O(N) for N members",
    args: &[key("key", KeyAccess::Update), text("member").many()],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "delete"]),
    ..SET
};

fn srem(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    writes::admit(cx, Intent::RemoveMembers(key))?;
    let Some(mut set) = cx.store.open::<Set>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    let removed = args.rest().filter(|member| set.remove(member)).count();
    let is_now_empty = set.is_empty();
    if removed == 0 {
        set.unchanged();
    }
    drop(set);
    cx.event_if(removed > 0, EventClass::Set, "srem", key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    cx.reply.count(removed);
    REPLIED
}

const SMOVE: Command = Command {
    name: "SMOVE",
    run: smove,
    summary: "Moves a member from one set to another. Returns whether the first set had it.",
    args: &[key("source", KeyAccess::Delete), key("destination", KeyAccess::Update), text("member")],
    flags: Flags::WRITE.union(Flags::FAST),
    spec_flags: KeySpecFlags::Each(&[POPS, INSERTS]),
    ..SET
};

fn smove(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (source, destination, member) = (args.key()?, args.key()?, args.word()?);
    let limits = cx.engine.limits.of_set();
    // The type of the destination matters only if the source exists.
    let room = cx.store.peek_collection::<Set>(destination).map(drop);
    let Some(mut set) = cx.store.open::<Set>(source)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    room?;
    let is_member = set.contains(member);
    cx.reply.count(usize::from(is_member));
    if !is_member || source.bytes == destination.bytes {
        return REPLIED;
    }
    set.remove(member);
    let is_now_empty = set.is_empty();
    drop(set);
    cx.event(EventClass::Set, "srem", source.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", source.bytes);
    let mut set = cx.store.open_or_new::<Set>(destination)?;
    let is_new = set.add(member, &limits);
    if !is_new {
        set.unchanged();
    }
    drop(set);
    cx.event_if(is_new, EventClass::Set, "sadd", destination.bytes);
    if cx.is_split_by_move(source, destination) {
        cx.replicate(&[b"SREM", source.bytes, member]);
        cx.replicate(&[b"SADD", destination.bytes, member]);
    }
    REPLIED
}

const SCARD: Command = Command {
    name: "SCARD",
    run: scard,
    summary: "Returns the number of members in a set.",
    args: &[key("key", KeyAccess::Read)],
    flags: READS_FAST,
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..SET
};

fn scard(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let len = cx.store.read::<Set>(args.key()?)?.map_or(0, Set::len);
    cx.reply.count(len);
    REPLIED
}

const SISMEMBER: Command = Command {
    name: "SISMEMBER",
    run: sismember,
    summary: "Returns whether a set contains a member.",
    args: &[key("key", KeyAccess::Read), text("member")],
    flags: READS_FAST,
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..SET
};

fn sismember(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, member) = (args.key()?, args.word()?);
    let is_member = cx.store.read::<Set>(key)?.is_some_and(|set| set.contains(member));
    cx.reply.count(usize::from(is_member));
    REPLIED
}

const SMISMEMBER: Command = Command {
    name: "SMISMEMBER",
    run: smismember,
    summary: "Returns for each of several members whether a set contains it.",
    complexity: "O(N) for N members",
    since: "6.2.0",
    args: &[key("key", KeyAccess::Read), text("member").many()],
    flags: READS_FAST,
    ..SET
};

fn smismember(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let set = cx.store.read::<Set>(args.key()?)?;
    cx.reply.array(args.len());
    for member in args.rest() {
        let is_member = set.is_some_and(|set| set.contains(member));
        cx.reply.count(usize::from(is_member));
    }
    REPLIED
}

const SMEMBERS: Command = Command {
    name: "SMEMBERS",
    run: smembers,
    summary: "Returns all members of a set.",
    complexity: "O(N) for N members",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output_order"],
    ..SET
};

fn smembers(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let set = cx.store.read::<Set>(args.key()?)?;
    cx.reply.set(set.map_or(0, Set::len));
    set.into_iter().flat_map(Set::iter).for_each(|member| cx.reply.element(member));
    REPLIED
}

const SSCAN: Command = Command {
    name: "SSCAN",
    run: sscan,
    summary: "Iterates over the members of a set.",
    complexity: "O(1) for each call, O(N) for a complete iteration over N members",
    since: "2.8.0",
    args: &[
        key("key", KeyAccess::Read),
        int("cursor"),
        pattern("pattern").after("MATCH").optional(),
        int("count").after("COUNT").optional(),
    ],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output"],
    ..SET
};

fn sscan(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, cursor) = (args.key()?, read_cursor(args)?);
    let start = cx.reply.out.len();
    let (mut next, mut found) = (0, 0);
    // As in Redis, the options are not parsed if the key does not exist.
    if let Some(set) = cx.store.read::<Set>(key)? {
        let step = ScanOptions::parse(args)?;
        next = set.scan(cursor, step.count, |member| {
            if step.matches_element(member) {
                found += 1;
                cx.reply.element(member);
            }
        });
    }
    write_scan_header(cx.reply, start, next, found);
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use std::collections::BTreeSet;

    pub const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

    #[test]
    fn members_are_added_tested_and_removed() {
        let mut client = TestClient::new();
        client.check("SADD s 1 2 3 2", ":3");
        client.check("SADD s 1", ":0");
        client.check("OBJECT ENCODING s", "$6 intset");
        client.check("SADD s a", ":1");
        client.check("OBJECT ENCODING s", "$8 listpack");
        client.check("TYPE s", "+set");
        client.check("SCARD s", ":4");
        client.check("SCARD none", ":0");
        client.check("SISMEMBER s 1", ":1");
        client.check("SISMEMBER s x", ":0");
        client.check("SISMEMBER none x", ":0");
        client.check("SMISMEMBER s 1 x a", "*3 :1 :0 :1");
        client.check("SMISMEMBER none x y", "*2 :0 :0");
        client.check("SREM s x y", ":0");
        client.check("SREM s 1 x 2", ":2");
        client.check("SMEMBERS s", "*2 $1 3 $1 a");
        client.check("SREM s 3 a", ":2");
        client.check("EXISTS s", ":0");
        client.check("SREM s a", ":0");
        client.check("SMEMBERS s", "*0");
    }

    #[test]
    fn the_encoding_follows_the_members() {
        let mut client = TestClient::new();
        let ints = |n: usize| (0..n).map(|n| n.to_string()).collect::<Vec<_>>().join(" ");
        client.check(&format!("SADD ints {}", ints(512)), ":512");
        client.check("OBJECT ENCODING ints", "$6 intset");
        client.check("SADD ints 512", ":1");
        client.check("OBJECT ENCODING ints", "$9 hashtable");
        client.check(&format!("SADD many {}", ints(513)), ":513");
        client.check("OBJECT ENCODING many", "$9 hashtable");
        client.check(&format!("SADD texts a {}", ints(128)), ":129");
        client.check("OBJECT ENCODING texts", "$9 hashtable");
        client.check(&format!("SADD long {}", "x".repeat(65)), ":1");
        client.check("OBJECT ENCODING long", "$9 hashtable");
    }

    #[test]
    fn a_member_moves_from_set_to_set() {
        let mut client = TestClient::new();
        client.check("SET str v", "+OK");
        client.check("SADD a 1 2 3", ":3");
        client.check("SMOVE none a 1", ":0");
        client.check("SMOVE none str 1", ":0");
        for line in ["SMOVE str none 1", "SMOVE str a 1", "SMOVE a str 1", "SMOVE a str 9", "SMOVE str str 1"] {
            client.check(line, WRONG_TYPE);
        }
        client.check("SMOVE a a 1", ":1");
        client.check("SMOVE a a 9", ":0");
        client.check("SMOVE a b 9", ":0");
        client.check("EXISTS b", ":0");
        client.check("SMOVE a b 1", ":1");
        client.check("SMOVE a b 2", ":1");
        client.check("SADD b 3", ":1");
        client.check("SMOVE a b 3", ":1");
        client.check("EXISTS a", ":0");
        client.check("SCARD b", ":3");
        client.check("SMOVE a b", "-ERR wrong number of arguments for 'smove' command");
    }

    #[test]
    fn other_types_are_rejected_and_unchanged() {
        let mut client = TestClient::new();
        client.check("SET str v", "+OK");
        for line in [
            "SADD str a",
            "SREM str a",
            "SCARD str",
            "SISMEMBER str x",
            "SMISMEMBER str x",
            "SMEMBERS str",
            "SSCAN str 0",
        ] {
            client.check(line, WRONG_TYPE);
        }
        client.check("GET str", "$1 v");
        for (line, name) in [
            ("SADD s", "sadd"),
            ("SREM s", "srem"),
            ("SCARD", "scard"),
            ("SISMEMBER s", "sismember"),
            ("SMISMEMBER s", "smismember"),
            ("SMEMBERS s s", "smembers"),
            ("SSCAN s", "sscan"),
        ] {
            client.check(line, &format!("-ERR wrong number of arguments for '{name}' command"));
        }
        client.check("EXISTS s", ":0");
    }

    #[test]
    fn a_small_set_is_scanned_in_one_call() {
        let mut client = TestClient::new();
        client.check("SADD a 1 2 3", ":3");
        let all = "*2 $1 0 *3 $1 1 $1 2 $1 3";
        for words in ["0", "5", "0 MATCH * COUNT 1", "18446744073709551615"] {
            client.check(&format!("SSCAN a {words}"), all);
        }
        client.check("SSCAN a 0 MATCH 2", "*2 $1 0 *1 $1 2");
        for (line, error) in [
            ("SSCAN none x", "invalid cursor"),
            ("SSCAN a 18446744073709551616", "invalid cursor"),
            ("SSCAN a 0 COUNT 0", "syntax error"),
            ("SSCAN a 0 COUNT 0 FOO", "syntax error"),
            ("SSCAN a 0 COUNT x", "value is not an integer or out of range"),
            ("SSCAN a 0 MATCH", "syntax error"),
            ("SSCAN a 0 TYPE set", "syntax error"),
        ] {
            client.check(line, &format!("-ERR {error}"));
        }
        for line in ["SSCAN none 0", "SSCAN none 0 FOO", "SSCAN none 0 COUNT 0"] {
            client.check(line, "*2 $1 0 *0");
        }
        client.check("SET str v", "+OK");
        client.check("SSCAN str x", "-ERR invalid cursor");
        client.check("SSCAN str 0 FOO", WRONG_TYPE);
    }

    #[test]
    fn a_scan_returns_every_member_of_a_large_set() {
        let mut client = TestClient::new();
        for n in 0..3_000 {
            client.run(&format!("SADD s member:{n}"));
        }
        let (mut cursor, mut all, mut steps) = ("0".to_owned(), BTreeSet::new(), 0);
        loop {
            let reply = client.run(&format!("SSCAN s {cursor} COUNT 50"));
            let mut words = reply.split("\r\n").filter(|word| !word.is_empty() && !word.starts_with(['*', '$']));
            cursor = words.next().expect("the reply starts with a cursor").to_owned();
            all.extend(words.map(str::to_owned));
            steps += 1;
            if cursor == "0" {
                break;
            }
        }
        assert_eq!(all, (0..3_000).map(|n| format!("member:{n}")).collect());
        assert!((20..=60).contains(&steps), "{steps}");
    }

    #[test]
    fn sets_have_their_own_type_in_resp3() {
        let mut client = TestClient::new();
        client.set_protocol(3);
        client.check("SADD a 1 2", ":2");
        client.check("SMEMBERS a", "~2 $1 1 $1 2");
        client.check("SMEMBERS none", "~0");
        client.check("SSCAN a 0", "*2 $1 0 *2 $1 1 $1 2");
        client.check("SISMEMBER a 1", ":1");
        client.check("SMISMEMBER a 1 5", "*2 :1 :0");
    }

    #[test]
    fn commands_without_effect_do_not_count_as_changes() {
        let mut client = TestClient::new();
        client.check("SADD a 1 x", ":2");
        client.check("SADD b 1", ":1");
        let before = client.node.store.totals().counters.changes;
        for line in
            ["SADD a 1 x", "SREM a 9", "SMOVE a b 9", "SMOVE a a 1", "SPOP a 0", "SREM none 1", "SDIFFSTORE none b b"]
        {
            client.run(line);
        }
        assert_eq!(client.node.store.totals().counters.changes, before);
        client.check("SMOVE a b 1", ":1");
        assert_eq!(client.node.store.totals().counters.changes, before + 1, "the second set contained the member");
    }

    #[test]
    fn each_read_counts_as_a_hit_or_a_miss() {
        let mut client = TestClient::new();
        client.check("SADD a 1", ":1");
        let counts = |client: &TestClient| {
            let counters = client.node.store.totals().counters;
            (counters.hits, counters.misses)
        };
        let (hits, misses) = counts(&client);
        client.check("SINTER a none a", "*0");
        client.check("SUNIONSTORE b a none", ":1");
        client.check("SINTERCARD 2 a none LIMIT 1", ":0");
        client.check("SISMEMBER none 1", ":0");
        client.check("SPOP none", "$-1");
        assert_eq!(counts(&client), (hits + 4, misses + 4));
    }

    #[test]
    fn the_memory_of_a_set_is_counted_and_freed() {
        let mut client = TestClient::new();
        for n in 0..3_000 {
            client.run(&format!("SADD s member:{n}"));
        }
        let full = client.node.store.used_bytes();
        assert!(full > 30_000, "{full}");
        for n in 0..3_000 {
            client.run(&format!("SREM s member:{n}"));
        }
        client.check("EXISTS s", ":0");
        assert!(client.node.store.used_bytes() < full / 3, "{} of {full}", client.node.store.used_bytes());
    }
}
