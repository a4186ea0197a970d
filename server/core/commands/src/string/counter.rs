//! Counters: strings that hold a number.

use super::*;
use larder_base::long_double::LongDouble;
use larder_base::number::parse_i64;

const COUNTER: Command = Command { flags: WRITES.union(Flags::FAST), operation: KeyOperation::Counter, ..STRING };

pub const INCR: Command = Command {
    name: "INCR",
    run: incr,
    summary: "Increments the integer value of a key by one. A missing key starts at 0.",
    args: &[key("key", KeyAccess::Update)],
    ..COUNTER
};

fn incr(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    add(cx, args.key()?, 1)
}

pub const DECR: Command = Command {
    name: "DECR",
    run: decr,
    summary: "Decrements the integer value of a key by one. A missing key starts at 0.",
    args: &[key("key", KeyAccess::Update)],
    ..COUNTER
};

fn decr(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    add(cx, args.key()?, -1)
}

pub const INCRBY: Command = Command {
    name: "INCRBY",
    run: incrby,
    summary: "Increments the integer value of a key. A missing key starts at 0.",
    args: &[key("key", KeyAccess::Update), int("increment")],
    ..COUNTER
};

fn incrby(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let increment = args.int()?;
    add(cx, key, increment)
}

pub const DECRBY: Command = Command {
    name: "DECRBY",
    run: decrby,
    summary: "Decrements the integer value of a key. A missing key starts at 0.",
    args: &[key("key", KeyAccess::Update), int("decrement")],
    ..COUNTER
};

fn decrby(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let increment = args.int()?.checked_neg().ok_or(ErrorReply::text("ERR decrement would overflow"))?;
    add(cx, key, increment)
}

fn add(cx: &mut Ctx<'_>, key: Key<'_>, increment: i64) -> Outcome {
    let sum = match cx.store.change_int(key, |n| n.checked_add(increment)) {
        Some(sum) => sum,
        None => add_and_rewrite(cx, key, increment)?,
    };
    cache::exempt_counter(cx, key);
    cx.event(EventClass::String, "incrby", key.bytes);
    cx.reply.int(sum);
    REPLIED
}

/// Adds an increment where the integer cannot be changed in place: the key is missing, the new integer needs another
/// size, or the value is text.
fn add_and_rewrite(cx: &mut Ctx<'_>, key: Key<'_>, increment: i64) -> Result<i64, ErrorReply> {
    if cache::restore_counter(cx, key) {
        cx.replicate_as_is();
    }
    let (old, expiry) = match peek(&mut cx.store, key)? {
        Some(entry) => (integer(entry.value())?, entry.expiry()),
        None => (0, None),
    };
    let sum = old.checked_add(increment).ok_or(ErrorReply::Overflow)?;
    cx.event_if_new(key);
    cx.store.rewrite(key, NewValue::Int(sum), expiry);
    Ok(sum)
}

pub(super) fn integer(value: ValueRef<'_>) -> Result<i64, ErrorReply> {
    match value {
        ValueRef::Int(n) => Ok(n),
        ValueRef::Bytes(text) => parse_i64(text).ok_or(ErrorReply::NotInteger),
        ValueRef::Compressed(value) => parse_i64(&value.to_vec()).ok_or(ErrorReply::NotInteger),
        // Longer than any integer in decimal.
        ValueRef::Pieces(_) | ValueRef::Object(_) => Err(ErrorReply::NotInteger),
    }
}

pub const INCRBYFLOAT: Command = Command {
    name: "INCRBYFLOAT",
    run: incrbyfloat,
    summary: "Increments the floating-point value of a key. A missing key starts at 0.",
    since: "2.6.0",
    args: &[key("key", KeyAccess::Update), double("increment")],
    ..COUNTER
};

fn incrbyfloat(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let increment = args.word()?;
    cache::restore_counter(cx, key);
    let (old, expiry) = match peek(&mut cx.store, key)? {
        Some(entry) => (number(value_bytes(entry.value(), &mut ValueBuffer::default()))?, entry.expiry()),
        None => (number(b"0")?, None),
    };
    let sum = old.checked_add(number(increment)?).ok_or(ErrorReply::NotANumberOrInfinity)?;
    let mut text = Vec::new();
    sum.push(&mut text);
    cx.event_if_new(key);
    cx.store.rewrite(key, NewValue::Verbatim(&text), expiry);
    cx.event(EventClass::String, "incrbyfloat", key.bytes);
    // A replica's floating-point library may round the last digit differently, so the result is replicated.
    replicate_rewrite(cx, key, &text, &[b"KEEPTTL"]);
    cache::exempt_counter(cx, key);
    cx.reply.bulk(&text);
    REPLIED
}

pub(super) fn number(text: &[u8]) -> Result<LongDouble, ErrorReply> {
    LongDouble::parse(text).ok_or(ErrorReply::NotFloat)
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use larder_store::ValueRef;

    #[test]
    fn counters_start_from_zero_and_go_both_ways() {
        let mut client = TestClient::new();
        client.check("INCR k", ":1");
        client.check("INCRBY k 41", ":42");
        client.check("DECR k", ":41");
        client.check("DECRBY k 100", ":-59");
        client.check("DECRBY k -9", ":-50");
        client.check("GET k", "$3 -50");
        client.check("DECR l", ":-1");
        client.check("DECRBY m 5", ":-5");
    }

    #[test]
    fn counters_grow_through_every_width() {
        let mut client = TestClient::new();
        for edge in
            [0i64, 127, 128, -128, -129, 32_767, 32_768, -32_769, 1 << 31, (1 << 31) - 1, -(1 << 31) - 1, 1 << 40]
        {
            for step in [1, -1] {
                client.check(&format!("SET k {edge}"), "+OK");
                client.check(&format!("INCRBY k {step}"), &format!(":{}", edge + step));
                let text = (edge + step).to_string();
                client.check("GET k", &format!("${} {text}", text.len()));
            }
        }
    }

    #[test]
    fn values_that_are_not_integers_are_rejected() {
        let mut client = TestClient::new();
        for value in ["x", "1.0", "\" 1\"", "1a", "\"\"", "007", "9223372036854775808"] {
            client.check(&format!("SET k {value}"), "+OK");
            client.check("INCR k", "-ERR value is not an integer or out of range");
        }
        for increment in ["x", "1.5", "9223372036854775808", "\"\""] {
            client.check(&format!("INCRBY l {increment}"), "-ERR value is not an integer or out of range");
            client.check(&format!("DECRBY l {increment}"), "-ERR value is not an integer or out of range");
        }
        client.check("GET l", "$-1");
    }

    #[test]
    fn overflow_is_rejected_and_changes_nothing() {
        let mut client = TestClient::new();
        client.check("SET k 9223372036854775807", "+OK");
        client.check("INCR k", "-ERR increment or decrement would overflow");
        client.check("DECRBY k -1", "-ERR increment or decrement would overflow");
        client.check("DECRBY k -9223372036854775808", "-ERR decrement would overflow");
        client.check("GET k", "$19 9223372036854775807");
        client.check("SET k -9223372036854775808", "+OK");
        client.check("DECR k", "-ERR increment or decrement would overflow");
        client.check("INCRBY k 9223372036854775807", ":-1");
    }

    #[test]
    fn an_appended_string_can_be_an_integer_again() {
        let mut client = TestClient::new();
        client.check("SET k 1", "+OK");
        client.check("APPEND k 2", ":2");
        client.check("INCR k", ":13");
    }

    #[test]
    fn counters_keep_their_expiry() {
        let mut client = TestClient::new();
        for line in ["INCR k", "INCRBY k 1000", "INCRBYFLOAT k 0.5"] {
            client.run("SET k 1 PXAT 99999999999999");
            client.run(line);
            let store = &client.node.store;
            let key = store.key(b"k");
            let mut keys = store.lock_one(key.place.stripe(), 0, store.context(0));
            assert_eq!(keys.peek(key).unwrap().expiry(), Some(99_999_999_999_999), "{line}");
        }
    }

    #[test]
    fn decimal_numbers_are_added_without_binary_rounding() {
        let mut client = TestClient::new();
        client.check("INCRBYFLOAT k 0.1", "$3 0.1");
        client.check("INCRBYFLOAT k 0.2", "$3 0.3");
        client.check("INCRBYFLOAT k -5.0e3", "$23 -4999.70000000000000018");
        client.check("SET k 3", "+OK");
        client.check("INCRBYFLOAT k 1.000", "$1 4");
        client.check("INCR k", ":5");
        client.check("INCRBYFLOAT k 1e17", "$18 100000000000000005");
        client.check("INCRBYFLOAT l 0", "$1 0");
    }

    #[test]
    fn a_decimal_sum_is_stored_as_text() {
        let mut client = TestClient::new();
        client.check("INCRBYFLOAT k 3", "$1 3");
        let store = &client.node.store;
        let key = store.key(b"k");
        let mut keys = store.lock_one(key.place.stripe(), 0, store.context(0));
        assert_eq!(keys.peek(key).unwrap().value(), ValueRef::Bytes(b"3"));
    }

    #[test]
    fn values_that_are_not_finite_numbers_are_rejected() {
        let mut client = TestClient::new();
        for increment in ["x", "nan", "\"\"", "\" 1\"", "1x", "1e5000"] {
            client.check(&format!("INCRBYFLOAT k {increment}"), "-ERR value is not a valid float");
        }
        for increment in ["inf", "-Infinity"] {
            client.check(&format!("INCRBYFLOAT k {increment}"), "-ERR increment would produce NaN or Infinity");
        }
        client.check("SET k abc", "+OK");
        client.check("INCRBYFLOAT k 1", "-ERR value is not a valid float");
        client.check("GET k", "$3 abc");
    }
}
