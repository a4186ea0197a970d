//! Popping from the ends of a list: `LPOP`, `RPOP`, `LMPOP`, and their blocking variants `BLPOP`, `BRPOP`, `BLMPOP`.

use super::*;
use larder_base::number::Digits;
use larder_engine::blocking::{BlockedOn, BlockingWait, parse_timeout_seconds};
use larder_engine::row::FanOut;
use larder_operations::blocked_commands::BlockOnKeys;
use larder_operations::recording::Replicate;
use larder_store::Key;
use larder_types::list::ListLimits;

pub const LPOP: Command = Command {
    name: "LPOP",
    run: |cx, args| pop(cx, args, ListEnd::Head),
    summary: "Removes and returns elements from the head of a list: one, or the given count.",
    complexity: "O(N) for N elements returned",
    args: &[key("key", KeyAccess::Update), int("count").optional().since("6.2.0")],
    flags: Flags::WRITE.union(Flags::FAST).union(Flags::POPS),
    spec_flags: KeySpecFlags::Flags(POPS),
    ..LIST
};

pub const RPOP: Command = Command {
    name: "RPOP",
    run: |cx, args| pop(cx, args, ListEnd::Tail),
    summary: "Removes and returns elements from the tail of a list: one, or the given count.",
    ..LPOP
};

fn pop(cx: &mut Ctx<'_>, args: &mut Args<'_>, end: ListEnd) -> Outcome {
    let key = args.key()?;
    if args.len() > 1 {
        return Err(ErrorReply::Arity(cx.name().into()));
    }
    let count = match args.len() {
        0 => None,
        _ => Some(args.int_at_least(0, "ERR value is out of range, must be positive")?),
    };
    let limits = cx.engine.limits.of_list();
    let Some(mut list) = cx.store.open::<List>(key)? else {
        if count.is_some() {
            cx.reply.null_array()
        } else {
            cx.reply.null()
        }
        return REPLIED;
    };
    match count {
        None => pop_one(cx.reply, &mut list, end, &limits),
        Some(0) => {
            cx.reply.array(0);
            return REPLIED;
        }
        Some(count) => pop_many(cx.reply, &mut list, end, count, &limits),
    }
    let is_now_empty = list.is_empty();
    drop(list);
    notify_popped(cx, key.bytes, end, is_now_empty);
    REPLIED
}

/// Pops one element of a list that is not empty, and replies with it.
pub fn pop_one(reply: &mut Reply, list: &mut List, end: ListEnd, limits: &ListLimits) {
    let place = if end == ListEnd::Head { 0 } else { list.len().saturating_sub(1) };
    if let Some(element) = list.get(place) {
        reply.element(element);
    }
    list.remove(place, 1, limits);
}

/// Pops up to `count` elements, and replies with them in the order in which they are popped.
fn pop_many(reply: &mut Reply, list: &mut List, end: ListEnd, count: usize, limits: &ListLimits) {
    let count = count.min(list.len());
    let behind = list.len() - count;
    reply.array(count);
    match end {
        ListEnd::Head => {
            list.iter().take(count).for_each(|element| reply.element(element));
            list.remove(0, count, limits);
        }
        ListEnd::Tail => {
            list.rev_from(list.len().wrapping_sub(1)).take(count).for_each(|element| reply.element(element));
            list.remove(behind, count, limits);
        }
    }
}

pub const LMPOP: Command = Command {
    name: "LMPOP",
    run: lmpop,
    summary: "Removes and returns elements from the first list that is not empty, together with its key.",
    complexity: "O(N+M) for N keys and M elements returned",
    since: "7.0.0",
    args: &[
        int("numkeys"),
        key("key", KeyAccess::Update).many(),
        one_of("where", ENDS),
        int("count").after("COUNT").optional(),
    ],
    flags: Flags::WRITE.union(Flags::MOVABLEKEYS).union(Flags::POPS),
    specs: &[KeySpec::counted_at(1, POPS)],
    ..LIST
};

fn lmpop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let mpop = LmpopArgs::parse(args)?;
    if !mpop.pop(cx)? {
        cx.reply.null_array();
    }
    REPLIED
}

pub const BLMPOP: Command = Command {
    name: "BLMPOP",
    run: blmpop,
    summary: "Removes and returns elements from the first list that is not empty. Blocks until there is one.",
    args: &[
        double("timeout"),
        int("numkeys"),
        key("key", KeyAccess::Update).many(),
        one_of("where", ENDS),
        int("count").after("COUNT").optional(),
    ],
    flags: Flags::WRITE.union(Flags::BLOCKING).union(Flags::MOVABLEKEYS).union(Flags::POPS),
    specs: &[KeySpec::counted_at(2, POPS)],
    ..LMPOP
};

fn blmpop(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let timeout = args.word()?;
    let mpop = LmpopArgs::parse(args)?;
    // Redis reports an invalid timeout after all other errors.
    let for_ms = parse_timeout_seconds(timeout, cx.now_ms())?;
    let is_behind = cx.has_earlier_waiters::<List>(keys_of(&mpop.keys, mpop.key_count), BlockedOn::List);
    if !is_behind && mpop.pop(cx)? {
        return REPLIED;
    }
    block_on_keys(cx, mpop.keys, mpop.key_count, for_ms)
}

/// The arguments of `LMPOP` and `BLMPOP`.
struct LmpopArgs<'a> {
    /// The arguments from the first key on.
    keys: Args<'a>,
    key_count: usize,
    end: ListEnd,
    count: usize,
}

impl<'a> LmpopArgs<'a> {
    fn parse(args: &mut Args<'a>) -> Result<LmpopArgs<'a>, ErrorReply> {
        let key_count = args.int_at_least(1, "ERR numkeys should be greater than 0")?;
        if key_count >= args.len() {
            return Err(ErrorReply::Syntax);
        }
        let keys = args.clone();
        for _ in 0..key_count {
            args.word()?;
        }
        let end = parse_end(args)?;
        let mut count = 1;
        if args.take("COUNT") {
            count = args.int_at_least(1, "ERR count should be greater than 0")?;
        }
        args.expect_end()?;
        Ok(LmpopArgs { keys, key_count, end, count })
    }

    /// Pops from the first existing list and replies. Returns `false` if none of the lists exists.
    fn pop(&self, cx: &mut Ctx<'_>) -> Result<bool, ErrorReply> {
        let limits = cx.engine.limits.of_list();
        let mut keys = self.keys.clone();
        for _ in 0..self.key_count {
            let key = keys.key()?;
            let Some(mut list) = cx.store.open::<List>(key)? else { continue };
            cx.reply.array(2);
            cx.reply.bulk(key.bytes);
            let count = self.count.min(list.len());
            pop_many(cx.reply, &mut list, self.end, count, &limits);
            let is_now_empty = list.is_empty();
            drop(list);
            notify_popped(cx, key.bytes, self.end, is_now_empty);
            if cx.is_recorded() {
                cx.replicate(&[pop_command(self.end), key.bytes, Digits::new().format(count as u64).as_bytes()]);
            }
            return Ok(true);
        }
        Ok(false)
    }
}

pub const BLPOP: Command = Command {
    name: "BLPOP",
    run: |cx, args| blocking_pop(cx, args, ListEnd::Head),
    summary: "Removes and returns the first element of the first list that is not empty. Blocks until there is one.",
    complexity: "O(N) for N keys",
    since: "2.0.0",
    args: &[key("key", KeyAccess::Update).many(), double("timeout")],
    flags: Flags::WRITE.union(Flags::BLOCKING).union(Flags::POPS),
    specs: &[KeySpec {
        begin: BeginSearch::Index(1),
        find: FindKeys::Range { last: -2, step: 1, limit: 0 },
        flags: POPS,
    }],
    fan_out: Some(FanOut::FirstReady),
    ..LIST
};

pub const BRPOP: Command = Command {
    name: "BRPOP",
    run: |cx, args| blocking_pop(cx, args, ListEnd::Tail),
    summary: "Removes and returns the last element of the first list that is not empty. Blocks until there is one.",
    ..BLPOP
};

fn blocking_pop(cx: &mut Ctx<'_>, args: &mut Args<'_>, end: ListEnd) -> Outcome {
    let words = args.words();
    let for_ms = parse_timeout_seconds(words.get(words.len() - 1), cx.now_ms())?;
    let limits = cx.engine.limits.of_list();
    let (keys, key_count) = (args.clone(), args.len() - 1);
    if cx.has_earlier_waiters::<List>(keys_of(&keys, key_count), BlockedOn::List) {
        return block_on_keys(cx, keys, key_count, for_ms);
    }
    for _ in 0..key_count {
        let key = args.key()?;
        let Some(mut list) = cx.store.open::<List>(key)? else { continue };
        cx.reply.array(2);
        cx.reply.bulk(key.bytes);
        pop_one(cx.reply, &mut list, end, &limits);
        let is_now_empty = list.is_empty();
        drop(list);
        notify_popped(cx, key.bytes, end, is_now_empty);
        cx.replicate(&[pop_command(end), key.bytes]);
        return REPLIED;
    }
    block_on_keys(cx, keys, key_count, for_ms)
}

/// The non-blocking command that pops from this end. Replicas receive it.
pub(super) fn pop_command(end: ListEnd) -> &'static [u8] {
    if end == ListEnd::Head { b"LPOP" } else { b"RPOP" }
}

/// The first `count` arguments as keys.
fn keys_of<'a>(args: &Args<'a>, count: usize) -> impl Iterator<Item = Key<'a>> + use<'a> {
    let mut args = args.clone();
    (0..count).filter_map(move |_| args.key().ok())
}

/// Blocks the client until one of the first `key_count` keys holds a list.
fn block_on_keys(cx: &mut Ctx<'_>, keys: Args<'_>, key_count: usize, for_ms: Option<u64>) -> Outcome {
    let keys: Vec<Key<'_>> = keys_of(&keys, key_count).collect();
    cx.block_on_keys(BlockingWait {
        retry_ms: None,
        keys: &keys,
        blocked_on: BlockedOn::List,
        timeout_ms: for_ms,
        timeout_reply: Reply::null_array,
        words: None,
    })
}

#[cfg(test)]
mod tests {
    use super::super::tests::WRONG_TYPE;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn elements_are_popped_from_both_ends() {
        let mut client = TestClient::new();
        client.check("RPUSH q 1 2 3 4 5", ":5");
        client.check("LPOP q 0", "*0");
        client.check("LPOP q", "$1 1");
        client.check("RPOP q", "$1 5");
        client.check("LPOP q 2", "*2 $1 2 $1 3");
        client.check("RPOP q 9", "*1 $1 4");
        client.check("EXISTS q", ":0");
        client.check("RPUSH q 1 2 3 4 5", ":5");
        client.check("RPOP q 3", "*3 $1 5 $1 4 $1 3");
        client.check("RPOP q 9223372036854775807", "*2 $1 2 $1 1");
        client.check("LPOP none", "$-1");
        client.check("LPOP none 0", "*-1");
        client.check("RPOP none 2", "*-1");
        client.set_protocol(3);
        client.check("LPOP none", "_");
        client.check("LPOP none 1", "_");
    }

    #[test]
    fn invalid_counts_are_rejected_before_the_key_is_read() {
        let mut client = TestClient::new();
        client.check("SET s v", "+OK");
        for line in ["LPOP s -1", "LPOP none abc", "RPOP s 9223372036854775808"] {
            client.check(line, "-ERR value is out of range, must be positive");
        }
        for line in ["LPOP s", "LPOP s 0", "RPOP s 1"] {
            client.check(line, WRONG_TYPE);
        }
        client.check("LPOP none 1 2", "-ERR wrong number of arguments for 'lpop' command");
        client.check("RPOP none 1 2", "-ERR wrong number of arguments for 'rpop' command");
        client.check("LPOP", "-ERR wrong number of arguments for 'lpop' command");
    }

    #[test]
    fn elements_come_from_the_first_list_that_is_not_empty() {
        let mut client = TestClient::new();
        client.check("RPUSH d 1 2 3", ":3");
        client.check("SET s v", "+OK");
        client.check("LMPOP 2 none d LEFT", "*2 $1 d *1 $1 1");
        client.check("LMPOP 2 d s right count 1", "*2 $1 d *1 $1 3");
        client.check("LMPOP 2 none d RIGHT COUNT 10", "*2 $1 d *1 $1 2");
        client.check("EXISTS d", ":0");
        client.check("LMPOP 2 none d RIGHT", "*-1");
        client.check("LMPOP 2 s d RIGHT", WRONG_TYPE);
        client.check("LMPOP 2 none s RIGHT", WRONG_TYPE);
        client.check("RPUSH d 1 2 3 4", ":4");
        client.check("BLMPOP 0 1 d LEFT", "*2 $1 d *1 $1 1");
        client.check("BLMPOP 0.5 2 none d RIGHT COUNT 2", "*2 $1 d *2 $1 4 $1 3");
        client.set_protocol(3);
        client.check("LMPOP 1 none LEFT", "_");
        client.check("LMPOP 1 d LEFT COUNT 2", "*2 $1 d *1 $1 2");
    }

    #[test]
    fn lmpop_rejects_invalid_arguments() {
        let mut client = TestClient::new();
        let keys = "numkeys should be greater than 0";
        let count = "count should be greater than 0";
        for (words, error) in [
            ("0 a LEFT", keys),
            ("x a LEFT", keys),
            ("-1 a LEFT", keys),
            ("2 a LEFT", "syntax error"),
            ("9223372036854775807 d LEFT", "syntax error"),
            ("1 a FOO", "syntax error"),
            ("1 d LEFT COUNT", "syntax error"),
            ("1 d LEFT COUNT 1 COUNT 1", "syntax error"),
            ("1 d LEFT FOO 1", "syntax error"),
            ("1 d LEFT COUNT 0", count),
            ("1 d LEFT COUNT -1", count),
            ("1 d LEFT COUNT x", count),
            ("1 d LEFT COUNT 9223372036854775808", count),
        ] {
            client.check(&format!("LMPOP {words}"), &format!("-ERR {error}"));
            client.check(&format!("BLMPOP x {words}"), &format!("-ERR {error}"));
        }
        client.check("LMPOP 1 a", "-ERR wrong number of arguments for 'lmpop' command");
        client.check("BLMPOP 1 1 a", "-ERR wrong number of arguments for 'blmpop' command");
        client.check("BLMPOP x 1 e LEFT COUNT 1", "-ERR timeout is not a float or out of range");
        client.check("BLMPOP -1 1 e LEFT", "-ERR timeout is negative");
    }

    #[test]
    fn blocking_commands_pop_existing_elements_at_once() {
        let mut client = TestClient::new();
        client.check("RPUSH d 1 2 3", ":3");
        client.check("SET s v", "+OK");
        client.check("BLPOP none d 0", "*2 $1 d $1 1");
        client.check("BRPOP d s 1.5", "*2 $1 d $1 3");
        client.check("BLPOP s d 0", WRONG_TYPE);
        client.check("BLPOP none s 0", WRONG_TYPE);
        client.check("BRPOP d 0", "*2 $1 d $1 2");
        client.check("EXISTS d", ":0");
    }

    #[test]
    fn invalid_timeouts_are_rejected_before_the_keys_are_read() {
        let mut client = TestClient::new();
        client.check("SET s v", "+OK");
        client.check("BLPOP s -1", "-ERR timeout is negative");
        client.check("BLPOP s x", "-ERR timeout is not a float or out of range");
        client.check("BRPOP s nan", "-ERR timeout is not a float or out of range");
        client.check("BLPOP s", "-ERR wrong number of arguments for 'blpop' command");
    }

    #[test]
    fn clients_that_no_longer_wait_get_no_element() {
        let mut client = TestClient::new();
        let [mut killed, mut unblocked, mut waiting] = [client.connect(), client.connect(), client.connect()];
        for client in [&mut killed, &mut unblocked, &mut waiting] {
            client.check("BLPOP q 0", "");
        }
        killed.session.client.kill();
        let id = unblocked.session.client.id;
        client.check(&format!("CLIENT UNBLOCK {id}"), ":1");
        client.check("RPUSH q a", ":1");
        client.check("EXISTS q", ":0");
        unblocked.check("BLPOP q 0", "*-1");
        waiting.check("BLPOP q 0", "*2 $1 q $1 a");
    }

    #[test]
    fn a_served_client_no_longer_waits() {
        let mut client = TestClient::new();
        let mut waiting = client.connect();
        let id = waiting.session.client.id;
        waiting.check("BLPOP q 0", "");
        client.check("RPUSH q a", ":1");
        client.check(&format!("CLIENT UNBLOCK {id}"), ":0");
        assert!(!client.run("CLIENT LIST").contains("flags=b"));
        waiting.check("BLPOP q 0", "*2 $1 q $1 a");
    }

    #[test]
    fn a_key_of_another_type_is_reported_once_a_list_is_ready() {
        let mut client = TestClient::new();
        let mut waiting = client.connect();
        waiting.check("BLPOP a b 0", "");
        client.check("SET a text", "+OK");
        assert!(client.run("CLIENT LIST").contains("flags=b"));
        client.check("RPUSH b x", ":1");
        waiting.check("BLPOP a b 0", WRONG_TYPE);
        client.check("LLEN b", ":1");
    }

    #[test]
    fn a_key_that_was_deleted_again_unblocks_no_client() {
        let mut client = TestClient::new();
        let [mut first, mut second] = [client.connect(), client.connect()];
        first.check("BRPOPLPUSH a b 0", "");
        second.check("BRPOP b a 0", "");
        for line in ["MULTI", "RPUSH b x", "LPOP b", "RPUSH a y", "EXEC"] {
            client.run(line);
        }
        first.check("BRPOPLPUSH a b 0", "$1 y");
        second.check("BRPOP b a 0", "*2 $1 b $1 y");
    }
}
