//! Lists: sequences of elements with fast access to both ends.

mod change;
mod pop;
mod push;
mod search;
mod transfer;

use super::*;
use larder_operations::key_events::EmitEvents;
use larder_types::list::{List, ListEnd};
use std::ops::Range;

pub const COMMANDS: &[Command] = &[
    transfer::BLMOVE,
    pop::BLMPOP,
    pop::BLPOP,
    pop::BRPOP,
    transfer::BRPOPLPUSH,
    LINDEX,
    change::LINSERT,
    LLEN,
    transfer::LMOVE,
    pop::LMPOP,
    pop::LPOP,
    search::LPOS,
    push::LPUSH,
    push::LPUSHX,
    LRANGE,
    change::LREM,
    change::LSET,
    change::LTRIM,
    pop::RPOP,
    transfer::RPOPLPUSH,
    push::RPUSH,
    push::RPUSHX,
];

const LIST: Command = Command { group: CommandGroup::List, operation: KeyOperation::Queue, ..COMMAND };

/// Key specification flags, as Redis reports them.
const DELETES: &[&str] = &["RW", "delete"];
const INSERTS: &[&str] = &["RW", "insert"];
const POPS: &[&str] = &["RW", "access", "delete"];

/// The arguments that name an end of a list.
const ENDS: &[Arg] = &[token("left", "LEFT"), token("right", "RIGHT")];

const LLEN: Command = Command {
    name: "LLEN",
    run: llen,
    summary: "Returns the length of a list.",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RO"]),
    ..LIST
};

fn llen(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let len = cx.store.read::<List>(args.key()?)?.map_or(0, List::len);
    cx.reply.count(len);
    REPLIED
}

const LINDEX: Command = Command {
    name: "LINDEX",
    run: lindex,
    summary: "Returns the element at an index of a list. Negative indexes count from the tail.",
    complexity: "O(N) for a position N elements from the nearer end, with a very small factor",
    args: &[key("key", KeyAccess::Read), int("index")],
    flags: Flags::READONLY,
    ..LIST
};

fn lindex(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    // As in Redis, the index is not parsed if the key does not exist.
    let Some(list) = cx.store.read::<List>(args.key()?)? else {
        cx.reply.null();
        return REPLIED;
    };
    match resolve_index(args.int()?, list.len()).and_then(|place| list.get(place)) {
        Some(element) => cx.reply.element(element),
        None => cx.reply.null(),
    }
    REPLIED
}

const LRANGE: Command = Command {
    name: "LRANGE",
    run: lrange,
    summary: "Returns a range of elements of a list. Negative indexes count from the tail.",
    complexity: "O(S+N) for N elements that begin S from the nearer end; S has a very small factor",
    args: &[key("key", KeyAccess::Read), int("start"), int("stop")],
    flags: Flags::READONLY,
    ..LIST
};

fn lrange(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, start, stop) = (args.key()?, args.int()?, args.int()?);
    let Some(list) = cx.store.read::<List>(key)? else {
        cx.reply.array(0);
        return REPLIED;
    };
    let span = resolve_range(start, stop, list.len());
    cx.reply.array(span.len());
    list.iter_from(span.start).take(span.len()).for_each(|element| cx.reply.element(element));
    REPLIED
}

/// Resolves an index, which counts from the tail if it is negative, for a list of `len` elements.
fn resolve_index(position: i64, len: usize) -> Option<usize> {
    let from_head = if position < 0 { position + len as i64 } else { position };
    usize::try_from(from_head).ok().filter(|&place| place < len)
}

/// Resolves an inclusive range of indexes for a list of `len` elements.
fn resolve_range(first: i64, last: i64, len: usize) -> Range<usize> {
    let from_head = |position: i64| if position < 0 { position + len as i64 } else { position };
    let end = from_head(last).saturating_add(1).clamp(0, len as i64);
    let start = from_head(first).clamp(0, end);
    start as usize..end as usize
}

/// Parses `LEFT` or `RIGHT`.
fn parse_end(args: &mut Args<'_>) -> Result<ListEnd, ErrorReply> {
    if args.take("LEFT") {
        Ok(ListEnd::Head)
    } else if args.take("RIGHT") {
        Ok(ListEnd::Tail)
    } else {
        Err(ErrorReply::Syntax)
    }
}

/// Publishes the event for elements that were pushed.
fn notify_pushed(cx: &mut Ctx<'_>, key: &[u8], end: ListEnd) {
    let name = if end == ListEnd::Head { "lpush" } else { "rpush" };
    cx.event(EventClass::List, name, key);
}

/// Publishes the event for elements that were popped, and the deletion of the key if the list is now empty.
fn notify_popped(cx: &mut Ctx<'_>, key: &[u8], end: ListEnd, is_now_empty: bool) {
    let name = if end == ListEnd::Head { "lpop" } else { "rpop" };
    cx.event(EventClass::List, name, key);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key);
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::testing::TestClient;

    pub const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

    #[test]
    fn positions_count_from_either_end() {
        assert_eq!(
            [0, 2, 3, -1, -3, -4, i64::MIN].map(|at| resolve_index(at, 3)),
            [Some(0), Some(2), None, Some(2), Some(0), None, None]
        );
        assert_eq!(resolve_range(0, -1, 4), 0..4);
        assert_eq!(resolve_range(1, -2, 4), 1..3);
        assert_eq!(resolve_range(-100, 1, 4), 0..2);
        assert!(
            resolve_range(3, 1, 4).is_empty()
                && resolve_range(9, 20, 4).is_empty()
                && resolve_range(0, -9, 4).is_empty()
        );
        assert_eq!(resolve_range(i64::MIN, i64::MAX, 4), 0..4);
        assert!(resolve_range(i64::MAX, i64::MIN, 4).is_empty());
    }

    #[test]
    fn a_list_is_read_by_position() {
        let mut client = TestClient::new();
        client.check("RPUSH l w x y z a b c d", ":8");
        client.check("LLEN l", ":8");
        client.check("LLEN none", ":0");
        client.check("LRANGE l 0 -1", "*8 $1 w $1 x $1 y $1 z $1 a $1 b $1 c $1 d");
        client.check("LRANGE l -3 100", "*3 $1 b $1 c $1 d");
        client.check("LRANGE l -100 1", "*2 $1 w $1 x");
        client.check("LRANGE l 5 2", "*0");
        client.check("LRANGE l 100 200", "*0");
        client.check("LRANGE none 0 1", "*0");
        for (index, answer) in [("0", "$1 w"), ("-1", "$1 d"), ("100", "$-1"), ("-100", "$-1")] {
            client.check(&format!("LINDEX l {index}"), answer);
        }
        client.check("LINDEX l -9223372036854775808", "$-1");
        client.check("TYPE l", "+list");
        client.check("OBJECT ENCODING l", "$8 listpack");
    }

    #[test]
    fn invalid_indexes_are_rejected_in_the_order_of_redis() {
        let mut client = TestClient::new();
        client.check("RPUSH l a", ":1");
        client.check("SET s v", "+OK");
        let not_integer = "-ERR value is not an integer or out of range";
        for line in
            ["LRANGE none x 1", "LRANGE none 0 y", "LRANGE s a b", "LINDEX l abc", "LINDEX l 9223372036854775808"]
        {
            client.check(line, not_integer);
        }
        client.check("LINDEX none abc", "$-1");
        for line in ["LINDEX s abc", "LRANGE s 0 1", "LLEN s"] {
            client.check(line, WRONG_TYPE);
        }
        client.check("LINDEX l", "-ERR wrong number of arguments for 'lindex' command");
        client.check("LRANGE l 0", "-ERR wrong number of arguments for 'lrange' command");
        client.check("LLEN l l", "-ERR wrong number of arguments for 'llen' command");
    }

    #[test]
    fn a_long_list_is_returned_whole_and_in_parts() {
        let mut client = TestClient::new();
        for n in 0..5_000 {
            client.run(&format!("RPUSH l {n}"));
        }
        client.check("OBJECT ENCODING l", "$9 quicklist");
        let reply = client.run("LRANGE l 0 -1");
        let elements: Vec<&str> = reply.split("\r\n").skip(2).step_by(2).collect();
        assert_eq!(elements.len(), 5_000);
        assert!(elements.iter().enumerate().all(|(n, element)| *element == n.to_string()));
        client.check("LRANGE l 2500 2501", "*2 $4 2500 $4 2501");
        client.check("LRANGE l -2 -1", "*2 $4 4998 $4 4999");
        client.check("LINDEX l 3333", "$4 3333");
    }

    #[test]
    fn commands_without_effect_do_not_count_as_changes() {
        let mut client = TestClient::new();
        client.check("RPUSH a 1 2", ":2");
        let before = client.node.store.totals().counters.changes;
        for line in [
            "LREM a 0 x",
            "LINSERT a BEFORE x y",
            "LPOP a 0",
            "LSET a 9 x",
            "LSET a x x",
            "LPUSHX none x",
            "LTRIM none 0 1",
            "LMOVE none a LEFT LEFT",
            "LMPOP 1 none LEFT",
        ] {
            client.run(line);
        }
        assert_eq!(client.node.store.totals().counters.changes, before);
        client.check("LTRIM a 0 -1", "+OK");
        assert_eq!(
            client.node.store.totals().counters.changes,
            before + 1,
            "Redis publishes the event of a trim in any case"
        );
        client.check("LMOVE a b LEFT LEFT", "$1 1");
        assert_eq!(client.node.store.totals().counters.changes, before + 3);
    }

    #[test]
    fn missing_elements_are_null_in_resp3() {
        let mut client = TestClient::new();
        client.set_protocol(3);
        client.check("LINDEX none 0", "_");
        client.check("LRANGE none 0 1", "*0");
    }
}
