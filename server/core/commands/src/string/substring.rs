//! Substrings: APPEND, SETRANGE, GETRANGE and its old name SUBSTR.

use super::*;
use larder_store::record::LEN_MAX;
use std::ops::Range;

pub const APPEND: Command = Command {
    name: "APPEND",
    run: append,
    summary: "Appends to the value of a key, creating it if needed.",
    complexity: "O(1) amortized",
    since: "2.0.0",
    args: &[key("key", KeyAccess::Update), text("value")],
    flags: WRITES.union(Flags::FAST),
    spec_flags: KeySpecFlags::Flags(&["RW", "insert"]),
    ..STRING
};

fn append(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, tail) = (args.key()?, args.word()?);
    writes::admit(cx, Intent::Patch)?;
    let len = if cache::continues_discarded(cx, key) { tail.len() } else { append_to(cx, key, tail)? };
    cx.reply.count(len);
    REPLIED
}

/// Appends to the value of a key, or sets it if the key does not exist. Returns the new length.
pub fn append_to(cx: &mut Ctx<'_>, key: Key<'_>, tail: &[u8]) -> Result<usize, ErrorReply> {
    if let Some(len) = len_of(cx, key)? {
        let total = checked_len(cx, len, tail.len())?;
        cx.check_string_size(key, Some(len), total)?;
        if cx.store.edit(key, total, &|touch| touch(len..total), |value| value[len..].copy_from_slice(tail)) {
            cx.event(EventClass::String, "append", key.bytes);
            return Ok(total);
        }
    }
    write(cx, key, NewValue::Set(tail), None, "append");
    Ok(tail.len())
}

pub const SETRANGE: Command = Command {
    name: "SETRANGE",
    run: setrange,
    summary: "Overwrites a part of a string, starting at an offset. Fills a gap before it with zeros.",
    complexity: "O(N) for N bytes written, zeros included",
    since: "2.2.0",
    args: &[key("key", KeyAccess::Update), int("offset"), text("value")],
    flags: WRITES,
    spec_flags: KeySpecFlags::Flags(&["RW", "update"]),
    ..STRING
};

fn setrange(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let offset = usize::try_from(args.int()?).map_err(|_| ErrorReply::OutOfRange("offset"))?;
    let patch = args.word()?;
    writes::admit(cx, Intent::Patch)?;
    let old = len_of(cx, key)?;
    if patch.is_empty() {
        cx.reply.count(old.unwrap_or(0));
        return REPLIED;
    }
    let end = checked_len(cx, offset, patch.len())?;
    cx.check_string_size(key, old, end)?;
    let patch_in = |value: &mut [u8]| value[offset..end].copy_from_slice(patch);
    if let Some(len) = old
        && cx.store.edit(key, end, &|touch| touch(offset..end), patch_in)
    {
        cx.event(EventClass::String, "setrange", key.bytes);
        cx.reply.count(len.max(end));
        return REPLIED;
    }
    let mut value = vec![0; end];
    patch_in(&mut value);
    write(cx, key, NewValue::built(&mut value), None, "setrange");
    cx.reply.count(end);
    REPLIED
}

fn len_of(cx: &mut Ctx<'_>, key: Key<'_>) -> Result<Option<usize>, ErrorReply> {
    Ok(peek(&mut cx.store, key)?.map(|entry| entry.value().len()))
}

/// The sum of two lengths, or an error if it exceeds the maximum length of a value.
fn checked_len(cx: &Ctx<'_>, len: usize, more: usize) -> Result<usize, ErrorReply> {
    let max = string_len_max(cx).min(LEN_MAX);
    len.checked_add(more).filter(|&total| total <= max).ok_or(ErrorReply::TooLong)
}

pub const GETRANGE: Command = Command {
    name: "GETRANGE",
    run: getrange,
    summary: "Returns a substring of the value of a key. Negative positions count from its end.",
    complexity: "O(N) for N bytes returned",
    since: "2.4.0",
    args: &[key("key", KeyAccess::Read), int("start"), int("end")],
    flags: Flags::READONLY,
    ..STRING
};

pub const SUBSTR: Command = Command {
    name: "SUBSTR",
    summary: "Returns a substring of the value of a key. The old name of GETRANGE.",
    since: "1.0.0",
    deprecated: Some(Deprecated { since: "2.0.0", instead: "`GETRANGE`" }),
    ..GETRANGE
};

fn getrange(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let (start, end) = (args.int()?, args.int()?);
    match read(&mut cx.store, key)? {
        Some(entry) => match entry.value() {
            ValueRef::Pieces(pieces) => cx.reply.pieces(pieces, range(start, end, pieces.len())),
            value => {
                let mut text = ValueBuffer::default();
                let value = value_bytes(value, &mut text);
                cx.reply.bulk(&value[range(start, end, value.len())]);
            }
        },
        None => {
            cx.event_miss(key);
            cx.reply.bulk(b"");
        }
    }
    REPLIED
}

/// The range of bytes from `start` to `end`, both inclusive, in a value of `len` bytes.
///
/// A position before the first byte means the first byte. A range whose two ends count from the end and are reversed is
/// empty.
fn range(start: i64, end: i64, len: usize) -> Range<usize> {
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_end = |at: i64| {
        if at < 0 { at.saturating_add_unsigned(len as u64).max(0) } else { at }
    };
    let start = from_end(start) as usize;
    let end = (from_end(end) as usize).saturating_add(1).min(len);
    if start < end { start..end } else { 0..0 }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::testing::TestClient;
    use larder_store::StoreOptions;

    #[test]
    fn ranges_of_long_values_match_the_whole() {
        let mut client = TestClient::new();
        let value: Vec<u8> = (0..60_000).map(|at| b'a' + (at / 10 % 26) as u8).collect();
        client.call(&[b"SET", b"k", &value]);
        client.check("STRLEN k", ":60000");
        for (start, end) in [(0, 59_999), (0, 0), (1_000, 1_030), (3_000, 9_000), (59_990, 59_999), (70, 20)] {
            let reply = client.call(&[b"GETRANGE", b"k", start.to_string().as_bytes(), end.to_string().as_bytes()]);
            let part = if start <= end { &value[start..=end] } else { &[] };
            let head = format!("${}\r\n", part.len());
            assert!(reply == [head.as_bytes(), part, b"\r\n"].concat(), "{start} to {end}");
        }
        client.check("GETRANGE k -3 -1", "$3 ttt");
        client.check("SETRANGE k 59997 ab", ":60000");
        client.check("APPEND k cd", ":60002");
        client.check("GETRANGE k -6 -1", "$6 tabtcd");
        client.check("INCR k", "-ERR value is not an integer or out of range");
        client.check("INCRBYFLOAT k 1", "-ERR value is not a valid float");
    }

    #[test]
    fn append_creates_and_lengthens() {
        let mut client = TestClient::new();
        client.check("APPEND k ab", ":2");
        client.check("APPEND k cd", ":4");
        client.check("APPEND k \"\"", ":4");
        client.check("GET k", "$4 abcd");
        client.check("SET n -12", "+OK");
        client.check("APPEND n 3", ":4");
        client.check("GET n", "$4 -123");
        client.check("APPEND e \"\"", ":0");
        client.check("GET e", "$0");
    }

    #[test]
    fn setrange_overwrites_lengthens_and_fills_with_zeros() {
        let mut client = TestClient::new();
        client.check("SET k \"Hello World\"", "+OK");
        client.check("SETRANGE k 6 Redis", ":11");
        client.check("GET k", "$11 Hello Redis");
        client.check("SETRANGE k 10 s!", ":12");
        client.check("SETRANGE k 0 \"\"", ":12");
        client.check("SETRANGE absent 5 \"\"", ":0");
        client.check("GET absent", "$-1");
        client.check("SETRANGE z 2 x", ":3");
        assert_eq!(client.call(&[b"GET", b"z"]), b"$3\r\n\0\0x\r\n");
        client.check("SET n 123", "+OK");
        client.check("SETRANGE n 1 9", ":3");
        client.check("INCR n", ":194");
    }

    #[test]
    fn values_can_outgrow_the_record() {
        let mut client = TestClient::new();
        let mut twin = Vec::new();
        for step in 0..3_000usize {
            let piece = step.to_string();
            twin.extend_from_slice(piece.as_bytes());
            client.check(&format!("APPEND k {piece}"), &format!(":{}", twin.len()));
        }
        let value = [format!("${}\r\n", twin.len()).as_bytes(), &twin, b"\r\n"].concat();
        assert_eq!(client.call(&[b"GET", b"k"]), value);
        client.check("SETRANGE l 5000 x", ":5001");
        client.check("GETRANGE l 4999 6000", "$2 \0x");
    }

    #[test]
    fn small_appends_to_a_large_value_waste_at_most_an_eighth() {
        let mut client = TestClient::new();
        client.run("SETRANGE k 8388607 x");
        let key = |client: &TestClient| {
            let store = &client.node.store;
            let key = store.key(b"k");
            let mut keys = store.lock_one(key.place.stripe(), 0, store.context(0));
            keys.peek(key).unwrap().memory()
        };
        let mut sizes = vec![key(&client)];
        for _ in 0..20_000 {
            client.call(&[b"APPEND", b"k", &[b'y'; 100]]);
            let size = key(&client);
            if sizes.last() != Some(&size) {
                sizes.push(size);
            }
        }
        // Appending 2 MB in 20 000 steps to 8 MiB reallocates the buffer twice, not 20 000 times.
        assert!(sizes.len() <= 3, "{sizes:?}");
        assert!(*sizes.last().unwrap() < (8_388_608 + 2_000_000) * 9 / 8 + 200, "{sizes:?}");
    }

    #[test]
    fn a_string_grows_only_while_it_fits() {
        let mut client = TestClient::with(StoreOptions { memory_max: 4 << 20, ..StoreOptions::default() });
        let piece = vec![b'x'; 64 << 10];
        let mut len = 0;
        for _ in 0..200 {
            let reply = String::from_utf8(client.call(&[b"APPEND", b"k", &piece])).unwrap();
            if reply.starts_with("-OOM ") && len > 3 << 20 {
                continue;
            }
            let Some(now) = reply.trim_end().strip_prefix(':') else { panic!("{len}: {reply}") };
            let now: usize = now.parse().unwrap();
            assert_eq!(now, len + piece.len());
            len = now;
            assert!(client.node.store.used_bytes() <= (4 << 20) + (1 << 20), "{}", client.node.store.used_bytes());
        }
        let value = client.call(&[b"GET", b"k"]);
        assert_eq!(value.iter().filter(|&&byte| byte == b'x').count(), len);
    }

    #[test]
    fn values_beyond_the_maximum_length_are_rejected() {
        let mut client = TestClient::new();
        let too_long = "-ERR string exceeds maximum allowed size (proto-max-bulk-len)";
        client.check("SETRANGE k 536870912 x", too_long);
        client.check("SETRANGE k 9223372036854775807 x", too_long);
        client.check("SETRANGE k -1 x", "-ERR offset is out of range");
        client.check("SETRANGE k -1 \"\"", "-ERR offset is out of range");
        client.check("SETRANGE k 536870912 \"\"", ":0");
        client.check("SETRANGE k x x", "-ERR value is not an integer or out of range");
        client.check("SETRANGE k 9223372036854775808 x", "-ERR value is not an integer or out of range");
        client.configure("proto-max-bulk-len", "1mb");
        client.check("SETRANGE k 1048575 x", ":1048576");
        client.check("SETRANGE k 1048576 x", too_long);
        client.check("APPEND k x", too_long);
        client.check("APPEND k \"\"", ":1048576");
        client.check("STRLEN k", ":1048576");
    }

    #[test]
    fn getrange_counts_from_both_ends() {
        let mut client = TestClient::new();
        client.check("SET k \"This is a string\"", "+OK");
        client.check("GETRANGE k 0 3", "$4 This");
        client.check("GETRANGE k -3 -1", "$3 ing");
        client.check("SUBSTR k 0 -1", "$16 This is a string");
        client.check("GETRANGE k 10 100", "$6 string");
        client.check("GETRANGE k 5 3", "$0");
        client.check("GETRANGE absent 0 -1", "$0");
        client.check("SET n -1234", "+OK");
        client.check("GETRANGE n 0 2", "$3 -12");
        client.check("GETRANGE k a 1", "-ERR value is not an integer or out of range");
        client.check("SUBSTR k 0 a", "-ERR value is not an integer or out of range");
    }

    #[test]
    fn ranges_are_clipped_to_the_value() {
        let cases = [
            (0, 0, 0..1),
            (0, -1, 0..4),
            (-1, -1, 3..4),
            (-100, -1, 0..4),
            (-100, -100, 0..1),
            (-100, 1, 0..2),
            (-1, -2, 0..0),
            (-99, -100, 0..0),
            (3, -100, 0..0),
            (4, 4, 0..0),
            (1, i64::MAX, 1..4),
            (i64::MIN, i64::MAX, 0..4),
            (i64::MIN, i64::MIN, 0..1),
            (i64::MAX, i64::MAX, 0..0),
        ];
        for (start, end, expected) in cases {
            assert_eq!(range(start, end, 4), expected, "{start} {end}");
            assert_eq!(range(start, end, 0), 0..0, "{start} {end}");
        }
    }
}
