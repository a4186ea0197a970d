//! Pushing to the ends of a list: `LPUSH`, `RPUSH`, and `LPUSHX`, `RPUSHX` for existing lists.

use super::*;

const WRITES: Flags = Flags::WRITE.union(Flags::DENYOOM).union(Flags::FAST);

pub const LPUSH: Command = Command {
    name: "LPUSH",
    run: |cx, args| push(cx, args, ListEnd::Head),
    summary: "Prepends elements to a list, creating it if needed.",
    complexity: "O(N) for N elements",
    args: &[key("key", KeyAccess::Update), text("element").many()],
    flags: WRITES,
    spec_flags: KeySpecFlags::Flags(INSERTS),
    ..LIST
};

pub const RPUSH: Command = Command {
    name: "RPUSH",
    run: |cx, args| push(cx, args, ListEnd::Tail),
    summary: "Appends elements to a list, creating it if needed.",
    ..LPUSH
};

fn push(cx: &mut Ctx<'_>, args: &mut Args<'_>, end: ListEnd) -> Outcome {
    let key = args.key()?;
    let limits = cx.engine.limits.of_list();
    let mut list = cx.store.open_or_new::<List>(key)?;
    list.push(end, args.rest(), &limits);
    cx.reply.count(list.len());
    drop(list);
    notify_pushed(cx, key.bytes, end);
    REPLIED
}

pub const LPUSHX: Command = Command {
    name: "LPUSHX",
    run: |cx, args| push_if_there(cx, args, ListEnd::Head),
    summary: "Prepends elements to a list if it exists.",
    since: "2.2.0",
    ..LPUSH
};

pub const RPUSHX: Command = Command {
    name: "RPUSHX",
    run: |cx, args| push_if_there(cx, args, ListEnd::Tail),
    summary: "Appends elements to a list if it exists.",
    ..LPUSHX
};

fn push_if_there(cx: &mut Ctx<'_>, args: &mut Args<'_>, end: ListEnd) -> Outcome {
    let key = args.key()?;
    let limits = cx.engine.limits.of_list();
    let Some(mut list) = cx.store.open::<List>(key)? else {
        cx.reply.count(0);
        return REPLIED;
    };
    list.push(end, args.rest(), &limits);
    cx.reply.count(list.len());
    drop(list);
    notify_pushed(cx, key.bytes, end);
    REPLIED
}

#[cfg(test)]
mod tests {
    use super::super::tests::WRONG_TYPE;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn elements_are_pushed_in_order() {
        let mut client = TestClient::new();
        client.check("RPUSH l a b c", ":3");
        client.check("LPUSH l z y", ":5");
        client.check("RPUSHX l d", ":6");
        client.check("LPUSHX l x w", ":8");
        client.check("LRANGE l 0 -1", "*8 $1 w $1 x $1 y $1 z $1 a $1 b $1 c $1 d");
        client.check("LPUSHX none a", ":0");
        client.check("RPUSHX none a", ":0");
        client.check("EXISTS none", ":0");
    }

    #[test]
    fn other_types_are_rejected_and_unchanged() {
        let mut client = TestClient::new();
        client.check("SET s v", "+OK");
        for name in ["LPUSH", "RPUSH", "LPUSHX", "RPUSHX"] {
            client.check(&format!("{name} s a"), WRONG_TYPE);
            let error = format!("-ERR wrong number of arguments for '{}' command", name.to_lowercase());
            client.check(&format!("{name} l"), &error);
        }
        client.check("GET s", "$1 v");
        client.check("EXISTS l", ":0");
    }

    #[test]
    fn integers_and_binary_data_are_returned_unchanged() {
        let mut client = TestClient::new();
        let long = vec![b'x'; 20_000];
        client.call(&[b"RPUSH", b"l", b"", b"007", b"-5", b"\r\n\0", &long]);
        assert_eq!(
            client.call(&[b"LRANGE", b"l", b"0", b"3"]),
            b"*4\r\n$0\r\n\r\n$3\r\n007\r\n$2\r\n-5\r\n$3\r\n\r\n\0\r\n"
        );
        let head = b"$20000\r\n".to_vec();
        assert_eq!(client.call(&[b"LINDEX", b"l", b"-1"]), [head, long, b"\r\n".to_vec()].concat());
    }

    #[test]
    fn the_memory_of_a_list_is_counted_and_freed() {
        let mut client = TestClient::new();
        for n in 0..5_000 {
            client.run(&format!("RPUSH l element:{n}"));
        }
        let full = client.node.store.used_bytes();
        assert!(full > 50_000, "{full}");
        while client.run("LPOP l 100") != "*-1\r\n" {}
        client.check("EXISTS l", ":0");
        assert!(client.node.store.used_bytes() < full / 3, "{} of {full}", client.node.store.used_bytes());
    }
}
