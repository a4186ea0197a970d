//! Idempotent producers and released entries. The expected replies are those of Redis 8.8.

use super::{INVALID_ID, NO_KEY, NOT_INTEGER, SYNTAX};
use larder_pipeline::testing::TestClient;
use larder_store::StoreOptions;

/// The fields of `XINFO STREAM` about producers: duration, size, producers, IDs, added IDs, duplicates.
fn tracked(client: &mut TestClient, key: &str) -> String {
    let reply = client.run(&format!("XINFO STREAM {key}"));
    let lines = reply.lines().skip_while(|line| *line != "idmp-duration");
    lines.filter_map(|line| line.strip_prefix(':')).take(6).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_message_is_added_once_until_its_id_is_forgotten() {
    let mut client = TestClient::stopped_at(5000);
    client.check("XADD s IDMP p a * f v", "$6 5000-0");
    client.check("XADD s IDMP p a MAXLEN 0 * f w", "$6 5000-0");
    client.check("XADD s IDMP q a * f v", "$6 5000-1");
    client.check("XADD s IDMPAUTO p * a 1 b 2", "$6 5000-2");
    client.check("XADD s IDMPAUTO p * b 2 a 1", "$6 5000-2");
    client.check("XTRIM s MAXLEN 0", ":3");
    client.clock.stop_at(104_999);
    client.check("XADD s IDMP p a * f v", "$6 5000-0");
    assert_eq!(tracked(&mut client, "s"), "100 100 2 3 3 3");
    client.clock.stop_at(105_000);
    assert_eq!(tracked(&mut client, "s"), "100 100 0 0 3 3");
    client.check("XADD s IDMP p a * f v", "$8 105000-0");
    client.check("XCFGSET s IDMP-DURATION 100", "+OK");
    assert_eq!(tracked(&mut client, "s"), "100 100 1 1 4 3");
    client.check("XCFGSET s IDMP-MAXSIZE 1", "+OK");
    client.check("XADD s IDMP p a * f v", "$8 105000-1");
    client.check("XADD s IDMP p b * f v", "$8 105000-2");
    client.check("XADD s IDMP p a * f v", "$8 105000-3");
}

#[test]
fn streams_keep_the_settings_that_they_were_created_with() {
    let mut client = TestClient::new();
    client.check("XADD old 1-1 f v", "$3 1-1");
    client.check("CONFIG SET stream-idmp-duration 7 stream-idmp-maxsize 8", "+OK");
    client.check("XGROUP CREATE new g 0 MKSTREAM", "+OK");
    assert_eq!([tracked(&mut client, "old"), tracked(&mut client, "new")], ["100 100 0 0 0 0", "7 8 0 0 0 0"]);
}

#[test]
fn wrong_arguments_get_the_errors_of_redis() {
    let mut client = TestClient::stopped_at(500_000);
    client.call_all(&["XADD s 1-1 f v", "XADD s 2-1 f v", "XGROUP CREATE s g 0", "XIDMPRECORD s p i 1-1"]);
    for (line, reply) in [
        ("XADD s IDMP p i * f v", "$3 1-1"),
        ("XADD s IDMP p i 9-* f", "-ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"),
        ("XADD s IDMP p i IDMPAUTO \"\" * f v", "-ERR syntax error, IDMP/IDMPAUTO specified multiple times"),
        ("XADD s IDMP \"\" \"\" * f v", "-ERR syntax error, IDMP requires a non-empty producer ID"),
        ("XADD s IDMP p \"\" * f v", "-ERR syntax error, IDMP requires a non-empty idempotent ID"),
        ("XADD s IDMPAUTO \"\" * f v", "-ERR syntax error, IDMPAUTO requires a non-empty producer ID"),
        ("XADD s NOMKSTREAM NOMKSTREAM IDMP p", INVALID_ID),
        ("XADD none NOMKSTREAM IDMP p i * f v", "$-1"),
        ("XCFGSET none x", NO_KEY),
        ("XCFGSET s", "-ERR At least one parameter must be specified"),
        ("XCFGSET s IDMP-MAXSIZE 1 IDMP-MAXSIZE", SYNTAX),
        ("XCFGSET s IDMP-MAXSIZE 1 IDMP-MAXSIZE x", "-ERR IDMP-MAXSIZE specified multiple times"),
        ("XCFGSET s IDMP-DURATION x", NOT_INTEGER),
        ("XCFGSET s IDMP-DURATION 0", "-ERR IDMP-DURATION must be between 1 and 86400 seconds"),
        ("XCFGSET s IDMP-MAXSIZE 10001", "-ERR IDMP-MAXSIZE must be between 1 and 10000 entries"),
        ("XIDMPRECORD none \"\" \"\" x", INVALID_ID),
        ("XIDMPRECORD none \"\" \"\" 1-1", "-ERR producer ID must be non-empty"),
        ("XIDMPRECORD s p \"\" 9-9", "-ERR idempotent ID must be non-empty"),
        ("XIDMPRECORD s p i 9-9", "-ERR No such message in stream"),
        ("XIDMPRECORD s p i 2-1", "-ERR IID already exists for this producer with a different stream ID"),
        ("XIDMPRECORD s p i 1-1", "+OK"),
        ("XNACK s x x IDS 1 1-1", "-NOGROUP No such key 's' or consumer group 'x'"),
        ("XNACK s g x IDS 1 1-1", "-ERR mode must be SILENT, FAIL, or FATAL"),
        ("XNACK s g FAIL IDS 0 1-1", "-ERR numids must be a positive integer"),
        ("XNACK s g FAIL IDS 2147483648 1-1", "-ERR numids must be a positive integer"),
        ("XNACK s g FAIL IDS 2 1-1", "-ERR number of IDs doesn't match numids"),
        ("XNACK s g FAIL IDS 1 x RETRYCOUNT", "-ERR Unrecognized XNACK option 'RETRYCOUNT'"),
        ("XNACK s g FAIL IDS 1 1-1 RETRYCOUNT -1", "-ERR Invalid RETRYCOUNT value, must be >= 0"),
        ("XNACK s g FAIL FORCE FORCE FORCE", "-ERR syntax error, expected IDS keyword"),
        ("XNACK s g FAIL IDS 2 1-1 x FORCE", INVALID_ID),
        ("XPENDING s g - + 9", "*0"),
    ] {
        client.check(line, reply);
    }
}

#[test]
fn released_entries_are_claimed_first_and_in_the_order_of_their_release() {
    let mut client = TestClient::stopped_at(5000);
    client.call_all(&["XADD s 1-1 f v", "XADD s 2-1 f v", "XADD s 3-1 f v", "XADD s 4-1 f v", "XGROUP CREATE s g 0"]);
    client.run("XREADGROUP GROUP g a COUNT 3 STREAMS s >");
    client.check("XNACK s g FATAL IDS 2 3-1 4-1", ":1");
    client.check("XNACK s g SILENT IDS 2 1-1 1-1", ":2");
    client.check("XNACK s g FAIL IDS 2 4-1 5-1 RETRYCOUNT 7 FORCE", ":1");
    client.check("XPENDING s g", "*4 :4 $3 1-1 $3 4-1 *1 *2 $1 a $1 1");
    client.check("XPENDING s g IDLE 99999 - + 2", "*2 *4 $3 1-1 $0  :-1 :0 *4 $3 3-1 $0  :-1 :9223372036854775807");
    client.check(
        "XREADGROUP GROUP g b CLAIM 1000 COUNT 1 STREAMS s >",
        "*1 *2 $1 s *1 *4 $3 3-1 *2 $1 f $1 v :5000 :9223372036854775807",
    );
    client.check("XPENDING s g - + 9 b", "*1 *4 $3 3-1 $1 b :0 :9223372036854775807");
    client.check("XACK s g 1-1", ":1");
    client.check("XAUTOCLAIM s g b 99999 0 JUSTID", "*3 $3 0-0 *1 $3 4-1 *0");
    assert!(client.run("XINFO STREAM s FULL").contains("nacked-count\r\n:0\r\n"));
}

#[test]
fn copies_and_replicas_have_the_producers_and_the_released_entries() {
    let (mut primary, number) = TestClient::primary_with_replica(StoreOptions::default());
    let mut replica = TestClient::replica();
    primary.configure("stream-idmp-maxsize", "2");
    // Entries with later times than the clock get predictable IDs, and their messages do not expire.
    primary.call_all(&["XADD s 9000000000000-0 f v", "XGROUP CREATE s g 0", "XADD s IDMP p a * f v"]);
    primary.call_all(&["XADD s IDMPAUTO p MAXLEN 2 * f v", "XADD s IDMP p a * f v"]);
    primary.check("XNACK s g FATAL IDS 2 9000000000000-2 9000000000000-1 FORCE", ":2");
    primary.check("COPY s copy", ":1");
    let dumped = primary.call(&[b"DUMP", b"s"]);
    let start = dumped.iter().position(|&byte| byte == b'\n').unwrap() + 1;
    assert_eq!(primary.call(&[b"RESTORE", b"restored", b"0", &dumped[start..dumped.len() - 2]]), b"+OK\r\n");
    for words in primary.stream(number) {
        // Servers without these commands would discard the transaction around them.
        assert!(!matches!(&words[0][..], b"XNACK" | b"XCFGSET" | b"XIDMPRECORD"));
        let reply = replica.call(&words.iter().map(Vec::as_slice).collect::<Vec<_>>());
        assert!(!reply.starts_with(b"-"), "{}", reply.escape_ascii());
    }
    assert_eq!(tracked(&mut primary, "s"), "100 2 1 2 2 1");
    let expected = primary.run("XINFO STREAM s FULL");
    for key in ["s", "copy", "restored"] {
        for client in [&mut primary, &mut replica] {
            assert_eq!(client.run(&format!("XINFO STREAM {key} FULL")), expected, "{key}");
        }
    }
}
