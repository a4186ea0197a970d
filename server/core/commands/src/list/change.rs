//! Changes in the middle of a list: `LINSERT`, `LREM`, `LSET`, `LTRIM`.

use super::*;

pub const LINSERT: Command = Command {
    name: "LINSERT",
    run: linsert,
    summary: "Inserts an element before or after another one, and returns the new length.",
    complexity: "O(N) for an element found after N others",
    since: "2.2.0",
    args: &[
        key("key", KeyAccess::Update),
        one_of("where", &[token("before", "BEFORE"), token("after", "AFTER")]),
        text("pivot"),
        text("element"),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    spec_flags: KeySpecFlags::Flags(INSERTS),
    ..LIST
};

fn linsert(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let behind = match () {
        () if args.take("AFTER") => 1,
        () if args.take("BEFORE") => 0,
        () => return Err(ErrorReply::Syntax),
    };
    let (pivot, element) = (args.word()?, args.word()?);
    let limits = cx.engine.limits.of_list();
    let Some(mut list) = cx.store.open::<List>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    let Some(place) = list.find(pivot) else {
        cx.reply.int(-1);
        return REPLIED;
    };
    list.insert(place + behind, element, &limits);
    cx.reply.count(list.len());
    drop(list);
    cx.event(EventClass::List, "linsert", key.bytes);
    REPLIED
}

pub const LREM: Command = Command {
    name: "LREM",
    run: lrem,
    summary: "Removes elements equal to the given one: from the head, from the tail for a negative count, or all for \
              0.",
    complexity: "O(N+M) for N elements of which M are removed",
    args: &[key("key", KeyAccess::Update), int("count"), text("element")],
    flags: Flags::WRITE,
    spec_flags: KeySpecFlags::Flags(DELETES),
    ..LIST
};

fn lrem(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, count, element) = (args.key()?, args.negatable()?, args.word()?);
    let limits = cx.engine.limits.of_list();
    let Some(mut list) = cx.store.open::<List>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    let end = if count < 0 { ListEnd::Tail } else { ListEnd::Head };
    let max = if count == 0 { usize::MAX } else { count.unsigned_abs() as usize };
    let removed = list.remove_equal(element, end, max, &limits);
    let is_now_empty = list.is_empty();
    if removed == 0 {
        list.unchanged();
    }
    drop(list);
    cx.event_if(removed > 0, EventClass::List, "lrem", key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    cx.reply.count(removed);
    REPLIED
}

pub const LSET: Command = Command {
    name: "LSET",
    run: lset,
    summary: "Sets the element at an index of a list.",
    complexity: "O(N) for a position N elements from the nearer end, with a very small factor",
    args: &[key("key", KeyAccess::Update), int("index"), text("element")],
    flags: Flags::WRITE.union(Flags::DENYOOM),
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..LIST
};

fn lset(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let limits = cx.engine.limits.of_list();
    // As in Redis, the index is parsed only if the list exists.
    let mut list = cx.store.open::<List>(key)?.ok_or(ErrorReply::NoSuchKey)?;
    let place = resolve_index(args.int()?, list.len()).ok_or(ErrorReply::text("ERR index out of range"))?;
    list.set(place, args.word()?, &limits);
    drop(list);
    cx.event(EventClass::List, "lset", key.bytes);
    cx.reply.ok();
    REPLIED
}

pub const LTRIM: Command = Command {
    name: "LTRIM",
    run: ltrim,
    summary: "Removes all elements of a list outside a range.",
    complexity: "O(N) for N removed elements",
    args: &[key("key", KeyAccess::Update), int("start"), int("stop")],
    flags: Flags::WRITE,
    spec_flags: KeySpecFlags::Flags(DELETES),
    ..LIST
};

fn ltrim(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, start, stop) = (args.key()?, args.int()?, args.int()?);
    let limits = cx.engine.limits.of_list();
    cx.reply.ok();
    let Some(mut list) = cx.store.open::<List>(key)? else { return REPLIED };
    let span = resolve_range(start, stop, list.len());
    // Redis publishes the event even if no element is removed.
    list.trim(span.start, span.len(), &limits);
    let is_now_empty = list.is_empty();
    drop(list);
    cx.event(EventClass::List, "ltrim", key.bytes);
    cx.event_if(is_now_empty, EventClass::Generic, "del", key.bytes);
    REPLIED
}

#[cfg(test)]
mod tests {
    use super::super::tests::WRONG_TYPE;
    use larder_pipeline::testing::TestClient;

    const NOT_INTEGER: &str = "-ERR value is not an integer or out of range";

    #[test]
    fn an_element_is_inserted_next_to_another() {
        let mut client = TestClient::new();
        client.check("RPUSH l a b c", ":3");
        client.check("LINSERT l before b B", ":4");
        client.check("LINSERT l AFTER b A", ":5");
        client.check("LINSERT l after c end", ":6");
        client.check("LRANGE l 0 -1", "*6 $1 a $1 B $1 b $1 A $1 c $3 end");
        client.check("LINSERT l before nope x", ":-1");
        client.check("LINSERT none BEFORE b x", ":0");
        client.check("EXISTS none", ":0");
        for line in ["LINSERT l FOO b x", "LINSERT none FOO b x"] {
            client.check(line, "-ERR syntax error");
        }
        client.check("SET s v", "+OK");
        client.check("LINSERT s before b x", WRONG_TYPE);
        client.check("LINSERT l before b", "-ERR wrong number of arguments for 'linsert' command");
    }

    #[test]
    fn equal_elements_are_removed_from_either_end() {
        let mut client = TestClient::new();
        client.check("RPUSH q a b a c a", ":5");
        client.check("LREM q 1 a", ":1");
        client.check("LREM q -1 a", ":1");
        client.check("LRANGE q 0 -1", "*3 $1 b $1 a $1 c");
        client.check("LREM q 0 x", ":0");
        client.check("LREM q 0 a", ":1");
        client.check("LREM q 5 b", ":1");
        client.check("LREM q -5 c", ":1");
        client.check("EXISTS q", ":0");
        client.check("LREM q 0 a", ":0");
        client.check("LREM q abc a", NOT_INTEGER);
        let range = "-ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807";
        client.check("LREM q -9223372036854775808 a", range);
        client.check("LREM q -9223372036854775807 a", ":0");
        client.check("SET s v", "+OK");
        client.check("LREM s 0 a", WRONG_TYPE);
        client.check("LREM s 0", "-ERR wrong number of arguments for 'lrem' command");
    }

    #[test]
    fn an_element_is_replaced_at_its_position() {
        let mut client = TestClient::new();
        client.check("RPUSH l a b c", ":3");
        client.check("LSET l -1 C", "+OK");
        client.check("LSET l 0 12", "+OK");
        client.check("LRANGE l 0 -1", "*3 $2 12 $1 b $1 C");
        client.check("LSET l 3 v", "-ERR index out of range");
        client.check("LSET l -4 v", "-ERR index out of range");
        client.check("LSET l abc v", NOT_INTEGER);
        client.check("LSET none abc v", "-ERR no such key");
        client.check("SET s v", "+OK");
        client.check("LSET s abc v", WRONG_TYPE);
        client.check("LSET l 0", "-ERR wrong number of arguments for 'lset' command");
        let long = "x".repeat(10_000);
        client.check(&format!("LSET l 1 {long}"), "+OK");
        client.check("OBJECT ENCODING l", "$9 quicklist");
        client.check("LTRIM l 1 1", "+OK");
        client.check("LSET l 0 short", "+OK");
        client.check("OBJECT ENCODING l", "$8 listpack");
    }

    #[test]
    fn a_list_is_trimmed_to_a_range() {
        let mut client = TestClient::new();
        client.check("RPUSH q a b c d", ":4");
        client.check("LTRIM q 0 -1", "+OK");
        client.check("LTRIM q 1 -2", "+OK");
        client.check("LRANGE q 0 -1", "*2 $1 b $1 c");
        client.check("LTRIM q 5 1", "+OK");
        client.check("EXISTS q", ":0");
        client.check("LTRIM none 0 1", "+OK");
        client.check("LTRIM none a b", NOT_INTEGER);
        client.check("SET s v", "+OK");
        client.check("LTRIM s 0 1", WRONG_TYPE);
        client.check("LTRIM s 0", "-ERR wrong number of arguments for 'ltrim' command");
    }
}
