//! `DUMP` and `RESTORE`: serialized values.

use crate::restoring::restore_key;
use crate::*;
use larder_engine::dump::dump_payload;
use larder_operations::key_events::EmitEvents;
use larder_persist::rdb::RdbVersion;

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

#[cfg(test)]
mod tests {
    use larder_persist::rdb::{self, RdbValue};
    use larder_pipeline::testing::TestClient;
    use larder_store::{Eviction, StoreOptions};
    use larder_types::object::Object;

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
