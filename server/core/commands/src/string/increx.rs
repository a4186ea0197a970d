//! `INCREX`: a counter with bounds and an expiry, as for rate limits.

use super::set::{ExpiryOption, set_new_expiry};
use super::*;
use crate::expiry::{EXPIRY_OR_PERSIST, has_passed};
use larder_base::long_double::LongDouble;
use larder_base::number::parse_i64;
use std::cmp::Ordering;

pub const INCREX: Command = Command {
    name: "INCREX",
    run: increx,
    summary: "Increments the numeric value of a key within bounds and changes its expiry. Returns the new value and \
              the difference, which is 0 if a bound forbids the increment.",
    since: "8.8.0",
    args: &[
        key("key", KeyAccess::Update),
        one_of("increment", &[double("float").after("BYFLOAT"), int("integer").after("BYINT")]).optional(),
        token("saturate", "SATURATE").optional(),
        text("lowerbound").after("LBOUND").optional(),
        text("upperbound").after("UBOUND").optional(),
        EXPIRY_OR_PERSIST,
        token("enx", "ENX").optional(),
    ],
    flags: WRITES.union(Flags::FAST),
    operation: KeyOperation::Counter,
    ..STRING
};

fn increx(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let options = IncrexOptions::parse(args)?;
    let increment = options.increment()?;
    if options.only_without_expiry && matches!(options.expiry, ExpiryOption::Unspecified) {
        return Err(ErrorReply::text("ERR ENX flag requires an expiration"));
    }
    let until = options.expiry.deadline(cx.now_ms(), cx.command)?;
    cache::restore_counter(cx, key);
    let entry = peek(&mut cx.store, key)?;
    let before = entry.and_then(|entry| entry.expiry());
    let result = increment.apply(entry, options.saturates)?;
    cx.reply.array(2);
    result.number.write(cx.reply);
    result.difference.write(cx.reply);
    if !result.is_allowed {
        return REPLIED;
    }
    let mut text = Vec::new();
    let until = until.filter(|_| before.is_none() || !options.only_without_expiry);
    if until.is_some_and(|until| has_passed(until, cx.due_ms())) {
        let existed = cx.store.remove(key);
        cx.event_if(existed, EventClass::Generic, "del", key.bytes);
        cx.replicate(&[b"DEL", key.bytes]);
        return REPLIED;
    }
    cx.event_if_new(key);
    result.number.push(&mut text);
    let (value, event) = match result.number {
        Number::Int(number) => (NewValue::Int(number), "incrby"),
        Number::Float(_) => (NewValue::Verbatim(&text), "incrbyfloat"),
    };
    cx.store.rewrite(key, value, before);
    cache::exempt_counter(cx, key);
    cx.event(EventClass::String, event, key.bytes);
    match (until, options.expiry) {
        (Some(until), _) => {
            let until = set_new_expiry(cx, key, until, options.expiry);
            replicate_rewrite(cx, key, &text, &[b"PXAT", Digits::new().format(until).as_bytes()]);
        }
        (None, ExpiryOption::Persist) if before.is_some() => {
            cx.store.set_expiry(key, None);
            cx.event(EventClass::Generic, "persist", key.bytes);
            replicate_rewrite(cx, key, &text, &[]);
        }
        _ => replicate_rewrite(cx, key, &text, &[b"KEEPTTL"]),
    }
    REPLIED
}

/// The options, each at most once. The bounds are parsed last, since they have the type of the increment.
struct IncrexOptions<'a> {
    by: Option<Number>,
    lower: Option<&'a [u8]>,
    upper: Option<&'a [u8]>,
    saturates: bool,
    expiry: ExpiryOption<'a>,
    /// ENX: set the expiry only if the key has none.
    only_without_expiry: bool,
}

impl<'a> IncrexOptions<'a> {
    fn parse(args: &mut Args<'a>) -> Result<IncrexOptions<'a>, ErrorReply> {
        let expiry = ExpiryOption::Unspecified;
        let mut options =
            IncrexOptions { by: None, lower: None, upper: None, saturates: false, expiry, only_without_expiry: false };
        while !args.is_empty() {
            if options.by.is_none() && args.take("BYINT") {
                let invalid = ErrorReply::text("ERR Increment is not an integer or out of range");
                options.by = Some(Number::Int(parse_i64(args.word()?).ok_or(invalid)?));
            } else if options.by.is_none() && args.take("BYFLOAT") {
                let by =
                    LongDouble::parse(args.word()?).ok_or(ErrorReply::text("ERR Increment is not a valid float"))?;
                if by.is_infinite() {
                    return Err(ErrorReply::text("ERR BYFLOAT increment cannot be Infinity"));
                }
                options.by = Some(Number::Float(by));
            } else if options.lower.is_none() && args.take("LBOUND") {
                options.lower = Some(args.word()?);
            } else if options.upper.is_none() && args.take("UBOUND") {
                options.upper = Some(args.word()?);
            } else if !options.saturates && args.take("SATURATE") {
                options.saturates = true;
            } else if !options.only_without_expiry && args.take("ENX") {
                options.only_without_expiry = true;
            } else if matches!(options.expiry, ExpiryOption::Unspecified) {
                let expiry = options.expiry.parse_next(args, "PERSIST", ExpiryOption::Persist)?;
                options.expiry = expiry.ok_or(ErrorReply::Syntax)?;
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        match options.expiry {
            ExpiryOption::Persist if options.only_without_expiry => Err(ErrorReply::Syntax),
            _ => Ok(options),
        }
    }

    /// Parses the bounds of the increment.
    fn increment(&self) -> Result<Increment, ErrorReply> {
        let increment = match self.by.unwrap_or(Number::Int(1)) {
            Number::Float(by) => {
                let parse = |text, error| LongDouble::parse(text).ok_or(ErrorReply::text(error));
                let lower = self.lower.map(|text| parse(text, "ERR LBOUND is not a valid float")).transpose()?;
                let upper = self.upper.map(|text| parse(text, "ERR UBOUND is not a valid float")).transpose()?;
                Increment::Float {
                    by,
                    lower: lower.unwrap_or(-LongDouble::MAX),
                    upper: upper.unwrap_or(LongDouble::MAX),
                }
            }
            Number::Int(by) => {
                let parse = |text, error| parse_i64(text).ok_or(ErrorReply::text(error));
                let lower =
                    self.lower.map(|text| parse(text, "ERR LBOUND is not an integer or out of range")).transpose()?;
                let upper =
                    self.upper.map(|text| parse(text, "ERR UBOUND is not an integer or out of range")).transpose()?;
                Increment::Int { by, lower: lower.unwrap_or(i64::MIN), upper: upper.unwrap_or(i64::MAX) }
            }
        };
        let is_empty = match &increment {
            Increment::Int { lower, upper, .. } => lower > upper,
            Increment::Float { lower, upper, .. } => lower.compare(*upper) == Ordering::Greater,
        };
        if is_empty { Err(ErrorReply::text("ERR LBOUND can't be greater than UBOUND")) } else { Ok(increment) }
    }
}

/// The increment, and the bounds of the result.
#[derive(Clone, Copy)]
enum Increment {
    Int { by: i64, lower: i64, upper: i64 },
    Float { by: LongDouble, lower: LongDouble, upper: LongDouble },
}

#[derive(Clone, Copy)]
enum Number {
    Int(i64),
    Float(LongDouble),
}

struct IncrementResult {
    number: Number,
    difference: Number,
    /// Whether the number may be stored. Otherwise it is the old one.
    is_allowed: bool,
}

impl Increment {
    fn apply(self, entry: Option<CacheEntry<'_>>, saturates: bool) -> Result<IncrementResult, ErrorReply> {
        let overflow = ErrorReply::text("ERR applied increment would overflow");
        match self {
            Increment::Int { by, lower, upper } => {
                let old = entry.map_or(Ok(0), |entry| counter::integer(entry.value()))?;
                let sum = i128::from(old) + i128::from(by);
                let bounded = sum.clamp(lower.into(), upper.into()) as i64;
                let is_allowed = saturates || i128::from(bounded) == sum;
                let number = if is_allowed { bounded } else { old };
                let difference = number.checked_sub(old).ok_or(overflow)?;
                Ok(IncrementResult { number: Number::Int(number), difference: Number::Int(difference), is_allowed })
            }
            Increment::Float { by, lower, upper } => {
                let mut buffer = ValueBuffer::default();
                let old = entry.map_or(&b"0"[..], |entry| value_bytes(entry.value(), &mut buffer));
                let old = counter::number(old)?;
                if old.is_infinite() {
                    return Err(ErrorReply::text("ERR value cannot be Infinity"));
                }
                // A sum that is out of range is beyond the bound in the direction of the increment.
                let beyond = if by.is_negative() { lower } else { upper };
                let sum = old.checked_add(by);
                let bounded = match sum {
                    Some(sum) if sum.compare(lower) == Ordering::Less => lower,
                    Some(sum) if sum.compare(upper) == Ordering::Greater => upper,
                    sum => sum.unwrap_or(beyond),
                };
                let is_allowed = saturates || sum.is_some_and(|sum| sum.compare(bounded) == Ordering::Equal);
                let number = if is_allowed { bounded } else { old };
                let difference = number.checked_add(-old).ok_or(overflow)?;
                Ok(IncrementResult { number: Number::Float(number), difference: Number::Float(difference), is_allowed })
            }
        }
    }
}

impl Number {
    fn push(self, out: &mut Vec<u8>) {
        match self {
            Number::Int(number) => larder_base::number::push_integer(out, number),
            Number::Float(number) => number.push(out),
        }
    }

    fn write(self, reply: &mut Reply) {
        match self {
            Number::Int(number) => reply.int(number),
            Number::Float(number) => reply.double_with(|out| number.push(out)),
        }
    }
}

#[cfg(test)]
mod tests {
    use larder_pipeline::testing::TestClient;
    use larder_store::StoreOptions;

    #[test]
    fn a_counter_stays_within_its_bounds() {
        let mut client = TestClient::new();
        for (line, reply) in [
            ("INCREX c UBOUND 5", "*2 :1 :1"),
            ("INCREX c BYINT 10 UBOUND 5", "*2 :1 :0"),
            ("INCREX c BYINT 10 UBOUND 5 SATURATE", "*2 :5 :4"),
            ("INCREX c BYINT -10 LBOUND 0 SATURATE", "*2 :0 :-5"),
            ("INCREX c BYFLOAT 1.5 LBOUND 1.5 UBOUND 2", "*2 $3 1.5 $3 1.5"),
            ("INCREX c BYFLOAT 1.5 UBOUND 2 SATURATE", "*2 $1 2 $3 0.5"),
            ("INCREX c BYFLOAT 1 UBOUND inf", "*2 $1 3 $1 1"),
            ("INCREX new UBOUND -1", "*2 :0 :0"),
            ("EXISTS new", ":0"),
            ("SET m 9223372036854775807", "+OK"),
            ("INCREX m", "*2 :9223372036854775807 :0"),
            ("INCREX m BYINT -9223372036854775808", "*2 :-1 :-9223372036854775808"),
            ("SET m -9223372036854775808", "+OK"),
            ("INCREX m LBOUND 1 SATURATE", "-ERR applied increment would overflow"),
            ("SET m -inf", "+OK"),
            ("INCREX m BYFLOAT 1 SATURATE", "-ERR value cannot be Infinity"),
            ("HELLO 3", ""),
            ("INCREX c BYFLOAT 0.5", "*2 ,3.5 ,0.5"),
        ] {
            match reply {
                "" => _ = client.run(line),
                reply => client.check(line, reply),
            }
        }
    }

    #[test]
    fn the_expiry_of_a_window_can_be_kept() {
        let mut client = TestClient::new().stopped();
        for (line, reply) in [
            ("INCREX c EX 100 ENX", "*2 :1 :1"),
            ("INCREX c EX 500 ENX", "*2 :2 :1"),
            ("TTL c", ":100"),
            ("INCREX c", "*2 :3 :1"),
            ("TTL c", ":100"),
            ("INCREX c EX 500", "*2 :4 :1"),
            ("TTL c", ":500"),
            ("INCREX c BYINT 1 EXAT 1 ENX", "*2 :5 :1"),
            ("INCREX c BYINT -1 PXAT 1 ENX", "*2 :4 :-1"),
            ("INCREX c UBOUND 4 PERSIST", "*2 :4 :0"),
            ("TTL c", ":500"),
            ("INCREX c PERSIST", "*2 :5 :1"),
            ("TTL c", ":-1"),
            ("INCREX c EXAT 1", "*2 :6 :1"),
            ("INCREX c", "*2 :1 :1"),
            ("INCREX c EXAT 1 ENX", "*2 :2 :1"),
            ("EXISTS c", ":0"),
        ] {
            client.check(line, reply);
        }
    }

    #[test]
    fn errors_are_those_of_redis() {
        let mut client = TestClient::new();
        client.run("SET text abc");
        client.run("RPUSH list a");
        for (line, error) in [
            ("INCREX c ENX", "ERR ENX flag requires an expiration"),
            ("INCREX c LBOUND x ENX", "ERR LBOUND is not an integer or out of range"),
            ("INCREX c BYINT x nonsense", "ERR Increment is not an integer or out of range"),
            ("INCREX c LBOUND x nonsense", "ERR syntax error"),
            ("INCREX c PERSIST ENX", "ERR syntax error"),
            ("INCREX c EX 5 PX 5", "ERR syntax error"),
            ("INCREX c EX 5 EX 5", "ERR syntax error"),
            ("INCREX c EX", "ERR syntax error"),
            ("INCREX c EX 5 KEEPTTL", "ERR syntax error"),
            ("INCREX c SATURATE SATURATE", "ERR syntax error"),
            ("INCREX c BYINT 1 BYFLOAT 1", "ERR syntax error"),
            ("INCREX c EX 0", "ERR invalid expire time in 'increx' command"),
            ("INCREX c EX y LBOUND x", "ERR LBOUND is not an integer or out of range"),
            ("INCREX c UBOUND x BYINT y", "ERR Increment is not an integer or out of range"),
            ("INCREX c BYFLOAT nan", "ERR Increment is not a valid float"),
            ("INCREX c BYFLOAT inf", "ERR BYFLOAT increment cannot be Infinity"),
            ("INCREX c BYFLOAT 1 UBOUND nan", "ERR UBOUND is not a valid float"),
            ("INCREX c LBOUND 10 UBOUND 5", "ERR LBOUND can't be greater than UBOUND"),
            ("INCREX text", "ERR value is not an integer or out of range"),
            ("INCREX text BYFLOAT 1", "ERR value is not a valid float"),
            ("INCREX list", "WRONGTYPE Operation against a key holding the wrong kind of value"),
        ] {
            client.check(line, &format!("-{error}"));
        }
        client.check("EXISTS c", ":0");
    }

    #[test]
    fn replicas_get_the_result() {
        let (mut client, number) = TestClient::primary_with_replica(StoreOptions::default());
        for line in
            ["INCREX c PXAT 9000000000000", "INCREX c BYFLOAT 0.5", "INCREX c PERSIST BYFLOAT 0.5", "INCREX c UBOUND 0"]
        {
            client.run(line);
        }
        let sent: Vec<String> = client
            .stream(number)
            .iter()
            .map(|words| String::from_utf8_lossy(&words.join(&b' ')).into_owned())
            .filter(|line| line.starts_with("SET"))
            .collect();
        assert_eq!(sent, ["SET c 1 PXAT 9000000000000", "SET c 1.5 KEEPTTL", "SET c 2"]);
    }
}
