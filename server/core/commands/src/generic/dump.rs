//! `DUMP` and `RESTORE`: serialized values.

use crate::expiry::has_passed;
use crate::key_type::ReplacedValue;
use crate::*;
use larder_base::number::{Digits, parse_i64};
use larder_engine::dump::dump_payload;
use larder_operations::key_events::EmitEvents;
use larder_operations::recording::Replicate;
use larder_persist::rdb::{self, RdbValue, RdbVersion, RestoreError};
use larder_request::words::RequestWords;
use larder_store::pieces::PIECES_MAX;
use larder_store::record::EXPIRY_MAX;
use larder_store::{Key, NewValue};
use larder_types::object::Object;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

pub const DUMP: Command = Command {
    name: "DUMP",
    run: dump,
    summary: "Returns the value of a key in a serialized form for RESTORE.",
    complexity: "O(N) for a value of N bytes",
    since: "2.6.0",
    args: &[key("key", KeyAccess::Read)],
    flags: Flags::READONLY,
    tips: &["nondeterministic_output"],
    ..super::GENERIC
};

fn dump(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let key = args.key()?;
    let Some(entry) = cx.store.get(key) else {
        cx.event_miss(key);
        cx.reply.null();
        return REPLIED;
    };
    cx.reply.bulk(&dump_payload(entry, RdbVersion::V10, cx.engine.settings.rdbcompression()));
    REPLIED
}

pub const RESTORE: Command = Command {
    name: "RESTORE",
    run: restore,
    summary: "Creates a key from a value serialized by DUMP.",
    complexity: "O(N) for a value of N bytes",
    since: "2.6.0",
    args: &[
        key("key", KeyAccess::Write),
        int("ttl"),
        text("serialized-value"),
        token("replace", "REPLACE").optional().since("3.0.0"),
        token("absttl", "ABSTTL").optional().since("5.0.0"),
        int("seconds").after("IDLETIME").optional().since("5.0.0"),
        int("frequency").after("FREQ").optional().since("5.0.0"),
    ],
    flags: Flags::WRITE.union(Flags::DENYOOM).union(Flags::DANGEROUS),
    ..super::GENERIC
};

/// What the nodes of a Redis Cluster send to the target of `MIGRATE`.
pub const RESTORE_ASKING: Command = Command {
    name: "RESTORE-ASKING",
    summary: "Like RESTORE. Redis Cluster nodes send it when they migrate keys.",
    since: "3.0.0",
    flags: RESTORE.flags.union(Flags::ASKING),
    ..RESTORE
};

fn restore(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    restore_key(cx, args, "restore")?;
    cx.reply.ok();
    REPLIED
}

/// Does what a `RESTORE` with these arguments does, and publishes `event` for it.
pub fn restore_key(cx: &mut Ctx<'_>, args: &mut Args<'_>, event: &'static str) -> Result<(), ErrorReply> {
    let key = args.key()?;
    let (ttl, payload) = (args.word()?, args.word()?);
    let options = RestoreOptions::parse(args)?;
    if !options.replace && cx.store.peek(key).is_some() {
        return Err(ErrorReply::BusyKey);
    }
    let expiry = expiry(ttl, options.absolute, cx.now_ms())?;
    let value = rdb::restore(payload, &cx.engine.limits.of_loaded()).map_err(restore_error)?;
    let bytes = match &value {
        RdbValue::String(text) => text.len(),
        RdbValue::Object(object) => object.bytes(),
    };
    cx.check_value_size(key, bytes)?;
    cx.engine.compression.restores.fetch_add(1, Relaxed);
    let replicated = cx.is_recorded().then(|| (rdb::dump_for_replicas(&value), fields_by_expiry(&value)));
    let old_value = ReplacedValue::of(cx, key);
    let complete = if cx.is_recorded() { complete_stream(&value) } else { None };
    // The new value does not inherit the access history of the old one, so the eviction policy has to see a new key.
    // To a lease, removing a missing key would be a deletion during the load.
    let has_expired = expiry.is_some_and(|expiry| has_passed(expiry, cx.due_ms()));
    let replaced = (has_expired || cx.store.entry(key).is_some()) && cx.store.remove(key);
    if has_expired {
        if replaced {
            cx.event(EventClass::Generic, "del", key.bytes);
            cx.replicate(&[b"DEL", key.bytes]);
        }
    } else {
        cx.event(EventClass::New, "new", key.bytes);
        match value {
            RdbValue::Object(object) => cx.store.put_object(key, object, expiry),
            RdbValue::String(text) if text.len() > PIECES_MAX => cx.store.set(key, NewValue::Heap(text.into()), expiry),
            RdbValue::String(text) => cx.store.set(key, NewValue::Set(&text), expiry),
        }
        options.apply(cx, key);
        cx.event(EventClass::Generic, event, key.bytes);
        old_value.notify(cx, cx.session.db, key);
        if let Some((payload, fields)) = replicated {
            replicate_restore(cx, args.words(), key, (&payload, complete.as_deref()), &options, expiry);
            fields.iter().for_each(|(&at, fields)| replicate_field_expiry(cx, key, at, fields));
        }
    }
    Ok(())
}

/// Replicates the restored value with an absolute expiry, in a format that replicas of other versions can read. Those
/// that can read the `complete` payload then replace the value by it.
fn replicate_restore(
    cx: &Ctx<'_>,
    words: RequestWords<'_>,
    key: Key<'_>,
    (payload, complete): (&[u8], Option<&[u8]>),
    options: &RestoreOptions,
    expiry: Option<u64>,
) {
    let mut digits = Digits::new();
    let mut words: Vec<&[u8]> = words.iter().collect();
    words[3] = payload;
    if let Some(expiry) = expiry {
        words[2] = digits.format(expiry).as_bytes();
        words.extend((!options.absolute).then_some(&b"ABSTTL"[..]));
    }
    cx.replicate(&words);
    if let Some(complete) = complete {
        words[3] = complete;
        words.push(b"REPLACE");
        cx.replicate_to_larder(key, &words);
    }
}

/// The payload of a stream that has more than [`rdb::dump_for_replicas`] keeps.
fn complete_stream(value: &RdbValue) -> Option<Vec<u8>> {
    let RdbValue::Object(object @ Object::Stream(stream)) = value else { return None };
    stream.has_newest_features().then(|| {
        let mut payload = Vec::new();
        rdb::dump_object(&mut payload, object, RdbVersion::V10, false);
        payload
    })
}

/// Fields of a hash with the same expiry.
type ExpiringFields = Vec<Vec<u8>>;

fn fields_by_expiry(value: &RdbValue) -> BTreeMap<u64, ExpiringFields> {
    let mut fields: BTreeMap<u64, ExpiringFields> = BTreeMap::new();
    let RdbValue::Object(Object::Hash(hash)) = value else { return fields };
    for entry in hash.iter(0) {
        if let Some(at) = entry.expiry {
            fields.entry(at).or_default().push(entry.field.text(&mut Digits::new()).to_vec());
        }
    }
    fields
}

/// Replicates the expiry of fields separately. Redis and Valkey serialize it in different formats.
fn replicate_field_expiry(cx: &Ctx<'_>, key: Key<'_>, at: u64, fields: &ExpiringFields) {
    let (at, count) = (at.to_string(), fields.len().to_string());
    let words = [b"HPEXPIREAT", key.bytes, at.as_bytes(), b"FIELDS", count.as_bytes()];
    cx.replicate(&words.into_iter().chain(fields.iter().map(Vec::as_slice)).collect::<Vec<_>>());
}

fn restore_error(error: RestoreError) -> ErrorReply {
    ErrorReply::owned(format!("ERR {error}"))
}

/// Converts the `ttl` argument in milliseconds to an absolute expiry. 0 means no expiry.
fn expiry(ttl: &[u8], absolute: bool, now: u64) -> Result<Option<u64>, ErrorReply> {
    let ttl = parse_i64(ttl).ok_or(ErrorReply::NotInteger)?;
    let ttl = u64::try_from(ttl).map_err(|_| ErrorReply::text("ERR Invalid TTL value, must be >= 0"))?;
    let base = if absolute { 0 } else { now };
    Ok((ttl > 0).then(|| ttl.saturating_add(base).min(EXPIRY_MAX)))
}

#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absolute: bool,
    idle_s: Option<u64>,
    frequency: Option<u8>,
}

impl RestoreOptions {
    fn parse(args: &mut Args<'_>) -> Result<RestoreOptions, ErrorReply> {
        let mut options = RestoreOptions::default();
        while !args.is_empty() {
            if args.take("REPLACE") {
                options.replace = true;
            } else if args.take("ABSTTL") {
                options.absolute = true;
            } else if options.frequency.is_none() && args.take("IDLETIME") {
                let seconds = u64::try_from(args.int()?);
                options.idle_s =
                    Some(seconds.map_err(|_| ErrorReply::text("ERR Invalid IDLETIME value, must be >= 0"))?);
            } else if options.idle_s.is_none() && args.take("FREQ") {
                let frequency = u8::try_from(args.int()?);
                options.frequency =
                    Some(frequency.map_err(|_| ErrorReply::text("ERR Invalid FREQ value, must be >= 0 and <= 255"))?);
            } else {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(options)
    }

    /// Restores the idle time or the access frequency, whichever the eviction policy uses.
    fn apply(&self, cx: &mut Ctx<'_>, key: Key<'_>) {
        if let Some(seconds) = self.idle_s {
            cx.store.set_idle(key, seconds.saturating_mul(1000));
        }
        if let Some(frequency) = self.frequency {
            cx.store.set_frequency(key, frequency);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::testing::TestClient;
    use larder_store::{Eviction, StoreOptions};

    /// The payloads of `v` and of 123456 from Redis 7.0.
    const TEXT: &[u8] = b"\x00\x01v\n\x00\x91\x08\xce\xb2\x198\x8a\xce";
    const NUMBER: &[u8] = b"\x00\xc2@\xe2\x01\x00\n\x00C&G\xf4C\x19r\x83";

    fn restore(client: &mut TestClient, words: &[&[u8]]) -> String {
        let reply = client.call(&[&[&b"RESTORE"[..]], words].concat());
        String::from_utf8_lossy(&reply).trim_end().to_owned()
    }

    /// The payload in a reply of `DUMP`.
    fn dump(client: &mut TestClient, key: &[u8]) -> Vec<u8> {
        let reply = client.call(&[b"DUMP", key]);
        let start = reply.iter().position(|&byte| byte == b'\n').unwrap() + 1;
        reply[start..reply.len() - 2].to_vec()
    }

    #[test]
    fn values_dumped_by_redis_can_be_restored() {
        let mut client = TestClient::new().stopped();
        assert_eq!(restore(&mut client, &[b"a", b"0", TEXT]), "+OK");
        assert_eq!(restore(&mut client, &[b"b", b"10000", NUMBER]), "+OK");
        client.check("GET a", "$1 v");
        client.check("TTL a", ":-1");
        client.check("OBJECT ENCODING a", "$6 embstr");
        client.check("GET b", "$6 123456");
        client.check("TTL b", ":10");
        client.check("OBJECT ENCODING b", "$3 int");
    }

    #[test]
    fn dumped_values_can_be_restored() {
        let mut client = TestClient::new();
        client.check("DUMP nosuch", "$-1");
        for value in [b"".to_vec(), b"-7".to_vec(), b"binary\r\n\0".to_vec(), vec![b'x'; 100_000]] {
            client.call(&[b"SET", b"k", &value]);
            let payload = dump(&mut client, b"k");
            assert_eq!(restore(&mut client, &[b"k", b"0", &payload, b"REPLACE"]), "+OK");
            let reply = client.call(&[b"GET", b"k"]);
            assert!(reply.ends_with(&[&value[..], b"\r\n"].concat()));
        }
    }

    #[test]
    fn dumped_collections_can_be_restored() {
        let mut client = TestClient::new();
        client.check("HSET h a 1 b two", ":2");
        let payload = dump(&mut client, b"h");
        assert_eq!(restore(&mut client, &[b"i", b"0", &payload]), "+OK");
        client.check("HGET i b", "$3 two");
        client.check("HLEN i", ":2");
        client.check("OBJECT ENCODING i", "$8 listpack");
    }

    #[test]
    fn a_hash_and_the_expiry_of_its_fields_are_replicated_separately() {
        let (mut client, number) = TestClient::primary_with_replica(StoreOptions::default());
        client.check("HSET h a 1 b 2 c 3", ":3");
        client.check("HPEXPIREAT h 9000000000000 FIELDS 2 a c", "*2 :1 :1");
        let payload = dump(&mut client, b"h");
        client.stream(number);
        assert_eq!(restore(&mut client, &[b"i", b"0", &payload]), "+OK");
        let sent = client.stream(number);
        let names: Vec<&[u8]> = sent.iter().map(|words| &words[0][..]).collect();
        assert_eq!(names, [&b"MULTI"[..], b"RESTORE", b"HPEXPIREAT", b"EXEC"]);
        let Ok(RdbValue::Object(Object::Hash(hash))) = rdb::restore(&sent[1][3], &rdb::RdbLimits::default()) else {
            panic!("a hash is restored: {sent:?}")
        };
        assert_eq!((hash.len(), hash.next_expiry()), (3, None));
        let replicated = sent[2][1..].join(&b' ');
        assert!(
            replicated == b"i 9000000000000 FIELDS 2 a c" || replicated == b"i 9000000000000 FIELDS 2 c a",
            "{replicated:?}"
        );
    }

    #[test]
    fn a_past_expiry_leaves_no_key() {
        let mut client = TestClient::new();
        client.check("SET k old", "+OK");
        assert_eq!(restore(&mut client, &[b"k", b"1", TEXT, b"ABSTTL"]), "-BUSYKEY Target key name already exists.");
        assert_eq!(restore(&mut client, &[b"k", b"1", TEXT, b"absttl", b"replace"]), "+OK");
        client.check("EXISTS k", ":0");
        assert_eq!(restore(&mut client, &[b"k", b"33177117420500", TEXT, b"ABSTTL"]), "+OK");
        client.check("PEXPIRETIME k", ":33177117420500");
        assert_eq!(restore(&mut client, &[b"k", b"9223372036854775807", TEXT, b"REPLACE"]), "+OK");
        client.check("EXISTS k", ":1");
    }

    #[test]
    fn errors_are_reported_in_the_order_of_redis() {
        let mut client = TestClient::new();
        client.check("SET busy v", "+OK");
        for (line, error) in [
            ("RESTORE busy abc abc IDLETIME", "ERR syntax error"),
            ("RESTORE busy abc abc IDLETIME -1", "ERR Invalid IDLETIME value, must be >= 0"),
            ("RESTORE busy abc abc IDLETIME abc", "ERR value is not an integer or out of range"),
            ("RESTORE busy abc abc FREQ 256", "ERR Invalid FREQ value, must be >= 0 and <= 255"),
            ("RESTORE busy abc abc FREQ -1", "ERR Invalid FREQ value, must be >= 0 and <= 255"),
            ("RESTORE busy abc abc FREQ 1 IDLETIME 1", "ERR syntax error"),
            ("RESTORE busy abc abc IDLETIME 1 FREQ 1", "ERR syntax error"),
            ("RESTORE busy abc abc FOO", "ERR syntax error"),
            ("RESTORE busy abc abc", "BUSYKEY Target key name already exists."),
            ("RESTORE k abc abc", "ERR value is not an integer or out of range"),
            ("RESTORE k -1 abc", "ERR Invalid TTL value, must be >= 0"),
            ("RESTORE k 0 abc", "ERR DUMP payload version or checksum are wrong"),
            ("RESTORE busy 0 abc REPLACE", "ERR DUMP payload version or checksum are wrong"),
        ] {
            client.check(line, &format!("-{error}"));
        }
        client.check("GET busy", "$1 v");
    }

    #[test]
    fn restore_sets_the_metadata_of_the_eviction_policy() {
        for (eviction, idle, shown) in [
            (Eviction::AllkeysLru, "1000", ":1000"),
            (Eviction::NoEviction, "1000", ":1000"),
            (Eviction::AllkeysLarder, "1000", ":1000"),
            (Eviction::AllkeysLru, "9223372036854775807", ":419430"),
            (Eviction::AllkeysLarder, "9223372036854775807", ":16384"),
        ] {
            let mut client = TestClient::with(StoreOptions { eviction, ..StoreOptions::default() }).stopped();
            assert_eq!(restore(&mut client, &[b"k", b"0", TEXT, b"IDLETIME", idle.as_bytes()]), "+OK");
            client.check("OBJECT IDLETIME k", shown);
            assert_eq!(restore(&mut client, &[b"k", b"0", TEXT, b"FREQ", b"9", b"REPLACE"]), "+OK");
            client.check("OBJECT IDLETIME k", ":0");
        }
        let mut client =
            TestClient::with(StoreOptions { eviction: Eviction::VolatileLfu, ..StoreOptions::default() }).stopped();
        assert_eq!(restore(&mut client, &[b"k", b"0", TEXT, b"FREQ", b"200"]), "+OK");
        client.check("OBJECT FREQ k", ":200");
        assert_eq!(restore(&mut client, &[b"k", b"0", TEXT, b"IDLETIME", b"9", b"REPLACE"]), "+OK");
        client.check("OBJECT FREQ k", ":5");
    }
}
