//! Moving an element between lists: `LMOVE`, `RPOPLPUSH`, and their blocking variants `BLMOVE`, `BRPOPLPUSH`.

use super::pop::{pop_command, pop_one};
use super::*;
use larder_engine::blocking::{BlockedOn, BlockingWait, parse_timeout_seconds};
use larder_operations::blocked_commands::BlockOnKeys;
use larder_operations::recording::Replicate;
use larder_store::Key;

const WRITES: Flags = Flags::WRITE.union(Flags::DENYOOM);

pub const LMOVE: Command = Command {
    name: "LMOVE",
    run: lmove,
    summary: "Moves an element from an end of one list to an end of another, and returns it.",
    since: "6.2.0",
    args: &[
        key("source", KeyAccess::Delete),
        key("destination", KeyAccess::Update),
        one_of("wherefrom", ENDS),
        one_of("whereto", ENDS),
    ],
    flags: WRITES,
    spec_flags: KeySpecFlags::Each(&[POPS, INSERTS]),
    ..LIST
};

fn lmove(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let list_move =
        ListMove { source: args.key()?, destination: args.key()?, from: parse_end(args)?, to: parse_end(args)? };
    list_move.run(cx)
}

pub const RPOPLPUSH: Command = Command {
    name: "RPOPLPUSH",
    run: rpoplpush,
    summary: "Moves the last element of a list to the head of another, and returns it.",
    since: "1.2.0",
    args: &[key("source", KeyAccess::Delete), key("destination", KeyAccess::Update)],
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`LMOVE` with the `RIGHT` and `LEFT` arguments" }),
    ..LMOVE
};

fn rpoplpush(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    ListMove { source: args.key()?, destination: args.key()?, from: ListEnd::Tail, to: ListEnd::Head }.run(cx)
}

pub const BLMOVE: Command = Command {
    name: "BLMOVE",
    run: blmove,
    summary: "Moves an element from an end of one list to an end of another, and returns it. Blocks until there is \
              one.",
    args: &[
        key("source", KeyAccess::Delete),
        key("destination", KeyAccess::Update),
        one_of("wherefrom", ENDS),
        one_of("whereto", ENDS),
        double("timeout"),
    ],
    flags: WRITES.union(Flags::BLOCKING),
    ..LMOVE
};

fn blmove(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let list_move =
        ListMove { source: args.key()?, destination: args.key()?, from: parse_end(args)?, to: parse_end(args)? };
    let side = |end| if end == ListEnd::Head { &b"LEFT"[..] } else { b"RIGHT" };
    let ListMove { source, destination, from, to } = list_move;
    list_move.run_or_block(cx, args.word()?, &[b"LMOVE", source.bytes, destination.bytes, side(from), side(to)])
}

pub const BRPOPLPUSH: Command = Command {
    name: "BRPOPLPUSH",
    run: brpoplpush,
    summary: "Moves the last element of a list to the head of another, and returns it. Blocks until there is one.",
    since: "2.2.0",
    args: &[key("source", KeyAccess::Delete), key("destination", KeyAccess::Update), double("timeout")],
    flags: WRITES.union(Flags::BLOCKING),
    deprecated: Some(Deprecated { since: "6.2.0", instead: "`BLMOVE` with the `RIGHT` and `LEFT` arguments" }),
    ..LMOVE
};

fn brpoplpush(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let list_move = ListMove { source: args.key()?, destination: args.key()?, from: ListEnd::Tail, to: ListEnd::Head };
    list_move.run_or_block(cx, args.word()?, &[b"RPOPLPUSH", list_move.source.bytes, list_move.destination.bytes])
}

/// The move of one element. Source and destination may be the same list.
struct ListMove<'a> {
    source: Key<'a>,
    destination: Key<'a>,
    from: ListEnd,
    to: ListEnd,
}

impl ListMove<'_> {
    fn run(&self, cx: &mut Ctx<'_>) -> Outcome {
        if !self.move_element(cx, None)? {
            cx.reply.null();
        }
        REPLIED
    }

    /// `replicated` is the non-blocking variant of the command.
    fn run_or_block(&self, cx: &mut Ctx<'_>, timeout: &[u8], replicated: &[&[u8]]) -> Outcome {
        let for_ms = parse_timeout_seconds(timeout, cx.now_ms())?;
        let is_behind = cx.has_earlier_waiters::<List>(std::iter::once(self.source), BlockedOn::List);
        if !is_behind && self.move_element(cx, Some(replicated))? {
            return REPLIED;
        }
        // On a timeout, Redis replies with a null array, although the regular reply is a string.
        let (keys, nothing) = (&[self.source], Reply::null_array as fn(&mut Reply));
        cx.block_on_keys(BlockingWait {
            retry_ms: None,
            keys,
            blocked_on: BlockedOn::List,
            timeout_ms: for_ms,
            timeout_reply: nothing,
            words: None,
        })
    }

    /// Moves an element and replies with it. Returns `false` if the source is empty.
    fn move_element(&self, cx: &mut Ctx<'_>, replicated: Option<&[&[u8]]>) -> Result<bool, ErrorReply> {
        let limits = cx.engine.limits.of_list();
        let is_round = self.source.bytes == self.destination.bytes;
        // The type of the destination matters only if the source has an element.
        let room = cx.store.peek_collection::<List>(self.destination).map(drop);
        let Some(mut list) = cx.store.open::<List>(self.source)? else { return Ok(false) };
        room?;
        let start = cx.reply.write_whole(|reply| pop_one(reply, &mut list, self.from, &limits));
        // Reads the element back from the reply buffer, which saves a copy.
        let element = std::iter::once(bulk_text(&cx.reply.out[start..]));
        if is_round {
            list.push(self.to, element.clone(), &limits);
        }
        let is_now_empty = list.is_empty();
        drop(list);
        if !is_round {
            cx.store.open_or_new::<List>(self.destination)?.push(self.to, element, &limits);
        }
        if cx.is_split_by_move(self.source, self.destination) {
            let push: &[u8] = if self.to == ListEnd::Head { b"LPUSH" } else { b"RPUSH" };
            cx.replicate(&[push, self.destination.bytes, bulk_text(&cx.reply.out[start..])]);
            cx.replicate(&[pop_command(self.from), self.source.bytes]);
        } else if let Some(words) = replicated {
            cx.replicate(words);
        }
        notify_pushed(cx, self.destination.bytes, self.to);
        notify_popped(cx, self.source.bytes, self.from, is_now_empty);
        Ok(true)
    }
}

/// The content of an encoded bulk string.
fn bulk_text(wire: &[u8]) -> &[u8] {
    let head = wire.iter().position(|&byte| byte == b'\n').map_or(wire.len(), |end| end + 1);
    wire[head..].strip_suffix(b"\r\n").unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::super::tests::WRONG_TYPE;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn an_element_moves_between_lists() {
        let mut client = TestClient::new();
        client.check("RPUSH a 1 2 3", ":3");
        client.check("LMOVE a b left right", "$1 1");
        client.check("LMOVE a b RIGHT left", "$1 3");
        client.check("LRANGE b 0 -1", "*2 $1 3 $1 1");
        client.check("LMOVE a c LEFT RIGHT", "$1 2");
        client.check("EXISTS a", ":0");
        client.check("RPOPLPUSH b d", "$1 1");
        client.check("RPOPLPUSH b d", "$1 3");
        client.check("LRANGE d 0 -1", "*2 $1 3 $1 1");
        client.check("LMOVE none d LEFT LEFT", "$-1");
        client.check("RPOPLPUSH none d", "$-1");
        client.check("BLMOVE d e LEFT LEFT 0", "$1 3");
        client.check("BRPOPLPUSH d e 0", "$1 1");
        client.check("LRANGE e 0 -1", "*2 $1 1 $1 3");
        client.set_protocol(3);
        client.check("LMOVE none a LEFT LEFT", "_");
    }

    #[test]
    fn elements_of_any_bytes_and_length_can_be_moved() {
        let mut client = TestClient::new();
        let long = vec![b'\n'; 20_000];
        for text in [&b""[..], b"\r\n", b"\n\n\r", b"-17", &long] {
            client.call(&[b"RPUSH", b"a", text]);
            let moved = client.call(&[b"LMOVE", b"a", b"b", b"LEFT", b"RIGHT"]);
            assert_eq!(moved, [format!("${}\r\n", text.len()).as_bytes(), text, b"\r\n"].concat());
            assert_eq!(client.call(&[b"LINDEX", b"b", b"-1"]), moved);
        }
        client.check("LLEN b", ":5");
        client.check("EXISTS a", ":0");
    }

    #[test]
    fn a_list_can_be_rotated_and_keeps_its_expiry() {
        let mut client = TestClient::new().stopped();
        client.check("RPUSH a 1 2 3", ":3");
        client.check("LMOVE a a LEFT RIGHT", "$1 1");
        client.check("RPOPLPUSH a a", "$1 1");
        client.check("LMOVE a a LEFT LEFT", "$1 1");
        client.check("BLMOVE a a RIGHT LEFT 0", "$1 3");
        client.check("LRANGE a 0 -1", "*3 $1 3 $1 1 $1 2");
        client.check("RPUSH one x", ":1");
        client.check("EXPIRE one 100", ":1");
        client.check("LMOVE one one LEFT LEFT", "$1 x");
        client.check("TTL one", ":100");
    }

    #[test]
    fn other_types_are_rejected_without_losing_an_element() {
        let mut client = TestClient::new();
        client.check("SET s v", "+OK");
        client.check("RPUSH a 1", ":1");
        for line in [
            "LMOVE s b LEFT LEFT",
            "LMOVE a s LEFT LEFT",
            "LMOVE s s LEFT LEFT",
            "RPOPLPUSH s d",
            "RPOPLPUSH a s",
            "BLMOVE s d LEFT LEFT 0.01",
            "BRPOPLPUSH a s 0",
        ] {
            client.check(line, WRONG_TYPE);
        }
        client.check("LMOVE none s LEFT LEFT", "$-1");
        client.check("RPOPLPUSH none s", "$-1");
        client.check("LRANGE a 0 -1", "*1 $1 1");
        client.check("EXISTS b d", ":0");
    }

    #[test]
    fn invalid_arguments_are_rejected_first() {
        let mut client = TestClient::new();
        client.check("SET s v", "+OK");
        for line in ["LMOVE s b FOO RIGHT", "LMOVE s b LEFT FOO", "BLMOVE s d FOO LEFT x", "BLMOVE s d LEFT FOO x"] {
            client.check(line, "-ERR syntax error");
        }
        client.check("BLMOVE s d LEFT LEFT x", "-ERR timeout is not a float or out of range");
        client.check("BRPOPLPUSH s e x", "-ERR timeout is not a float or out of range");
        client.check("BRPOPLPUSH s e -1", "-ERR timeout is negative");
        for (line, name) in [
            ("LMOVE a b LEFT", "lmove"),
            ("BLMOVE a b LEFT LEFT", "blmove"),
            ("RPOPLPUSH a", "rpoplpush"),
            ("BRPOPLPUSH a b", "brpoplpush"),
        ] {
            client.check(line, &format!("-ERR wrong number of arguments for '{name}' command"));
        }
    }
}
