//! Numeric fields: `HINCRBY` and `HINCRBYFLOAT`.

use super::*;
use larder_base::long_double::LongDouble;
use larder_base::number::{Digits, parse_i64};
use larder_types::element::Element;

pub(super) const HINCRBY: Command = Command {
    name: "HINCRBY",
    run: hincrby,
    summary: "Increments the integer value of a field. A missing field starts at 0.",
    args: &[key("key", KeyAccess::Update), text("field"), int("increment")],
    flags: WRITES,
    operation: KeyOperation::Counter,
    ..HASH
};

fn hincrby(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, field) = (args.key()?, args.word()?);
    let increment = args.int()?;
    let (now, limits) = (cx.due_ms(), cx.engine.limits.of_hash());
    let mut hash = cx.store.open_or_new::<Hash>(key)?;
    let old = match hash.get(field, now).map(|entry| entry.value) {
        None => 0,
        Some(Element::Int(old)) => old,
        Some(Element::Text(text)) => parse_i64(text).ok_or(ErrorReply::text("ERR hash value is not an integer"))?,
    };
    let sum = old.checked_add(increment).ok_or(ErrorReply::Overflow)?;
    let cleared = remove_expired_field(&mut hash, field, now);
    hash.set(field, Digits::new().format(sum).as_bytes(), ExpiryUpdate::Keep, &limits);
    drop(hash);
    cache::note_counter(cx, key);
    cx.event(EventClass::Hash, "hincrby", key.bytes);
    if cleared {
        replicate_deleted_fields(cx, key, &[field], false);
        cx.replicate_as_is();
    }
    cx.reply.int(sum);
    REPLIED
}

pub(super) const HINCRBYFLOAT: Command = Command {
    name: "HINCRBYFLOAT",
    run: hincrbyfloat,
    summary: "Increments the floating-point value of a field. A missing field starts at 0.",
    since: "2.6.0",
    args: &[key("key", KeyAccess::Update), text("field"), double("increment")],
    ..HINCRBY
};

fn hincrbyfloat(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let (key, field) = (args.key()?, args.word()?);
    let increment = LongDouble::parse(args.word()?).ok_or(ErrorReply::NotFloat)?;
    if increment.is_infinite() {
        return Err(ErrorReply::text("ERR value is NaN or Infinity"));
    }
    let (now, limits) = (cx.due_ms(), cx.engine.limits.of_hash());
    let mut hash = cx.store.open_or_new::<Hash>(key)?;
    let mut digits = Digits::new();
    let entry = hash.get(field, now);
    let expiry = entry.as_ref().and_then(|entry| entry.expiry);
    let old = entry.map_or(&b"0"[..], |entry| entry.value.text(&mut digits));
    let old = LongDouble::parse(old).ok_or(ErrorReply::text("ERR hash value is not a float"))?;
    let sum = old.checked_add(increment).ok_or(ErrorReply::NotANumberOrInfinity)?;
    let mut text = Vec::new();
    sum.push(&mut text);
    remove_expired_field(&mut hash, field, now);
    hash.set(field, &text, ExpiryUpdate::Keep, &limits);
    drop(hash);
    cache::note_counter(cx, key);
    cx.event(EventClass::Hash, "hincrbyfloat", key.bytes);
    // A replica's floating-point library may round the last digit differently, so the result is replicated.
    cx.replicate(&[b"HSET", key.bytes, field, &text]);
    if let Some(expiry) = expiry.filter(|_| cx.is_recorded()) {
        let mut digits = Digits::new();
        replicate_for_fields(cx, &[b"HPEXPIREAT", key.bytes, digits.format(expiry).as_bytes()], &[field]);
    }
    cx.reply.bulk(&text);
    REPLIED
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;

    const WRONG_TYPE: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value";

    #[test]
    fn fields_count_from_zero() {
        let mut client = TestClient::new();
        client.check("HINCRBY h a 5", ":5");
        client.check("HINCRBY h a -7", ":-2");
        client.check("HGET h a", "$2 -2");
        client.check("HSTRLEN h a", ":2");
        client.check("HINCRBYFLOAT h a 1.5", "$4 -0.5");
        client.check("HINCRBY h a 1", "-ERR hash value is not an integer");
        client.check("HINCRBYFLOAT h f 0.1", "$3 0.1");
        client.check("HINCRBYFLOAT h f 0.2", "$3 0.3");
        client.check("HINCRBYFLOAT h f -5.0e3", "$23 -4999.70000000000000018");
        client.check("HINCRBYFLOAT h x 0x10", "$2 16");
        client.check("HINCRBY h x 1", ":17");
    }

    #[test]
    fn values_that_are_not_numbers_are_rejected_without_creating_a_key() {
        let mut client = TestClient::new();
        client.check("SET s 1", "+OK");
        for (line, error) in [
            ("HINCRBY h a 9999999999999999999", "-ERR value is not an integer or out of range"),
            ("HINCRBY h a 1.5", "-ERR value is not an integer or out of range"),
            ("HINCRBY s a x", "-ERR value is not an integer or out of range"),
            ("HINCRBY s a 1", WRONG_TYPE),
            ("HINCRBYFLOAT h a abc", "-ERR value is not a valid float"),
            ("HINCRBYFLOAT h a nan", "-ERR value is not a valid float"),
            ("HINCRBYFLOAT h a inf", "-ERR value is NaN or Infinity"),
            ("HINCRBYFLOAT s a -inf", "-ERR value is NaN or Infinity"),
            ("HINCRBYFLOAT s a 1", WRONG_TYPE),
        ] {
            client.check(line, error);
        }
        client.check("EXISTS h", ":0");
        client.check("GET s", "$1 1");
    }

    #[test]
    fn values_that_are_not_numbers_are_unchanged() {
        let mut client = TestClient::new();
        for value in ["text", "\" 1\"", "\"1 \"", "1x", "\"\"", "nan"] {
            client.run(&format!("HSET h a {value}"));
            client.check("HINCRBY h a 1", "-ERR hash value is not an integer");
            client.check("HINCRBYFLOAT h a 1", "-ERR hash value is not a float");
        }
        client.check("HSET h a inf", ":0");
        client.check("HINCRBYFLOAT h a 1", "-ERR increment would produce NaN or Infinity");
        client.check("HGET h a", "$3 inf");
        client.check("HSET h m 9223372036854775807", ":1");
        client.check("HINCRBY h m 1", "-ERR increment or decrement would overflow");
        client.check("HSET h m -9223372036854775808", ":0");
        client.check("HINCRBY h m -1", "-ERR increment or decrement would overflow");
        client.check("HGET h m", "$20 -9223372036854775808");
        let reply = client.run("HINCRBYFLOAT h big 1.1e4932");
        assert!(reply.starts_with("$4933\r\n10999999"), "{}", &reply[..20]);
        client.check("HINCRBYFLOAT h big 1.1e4932", "-ERR increment would produce NaN or Infinity");
    }
}
