//! Tests of payloads and footers, and helpers for the other tests of the encoding.

mod hostile;
mod newer;
mod older;
mod redis;
mod round_trip;
mod versions;

use super::*;
use larder_types::bloom::Bloom;
use larder_types::element::Element;
use larder_types::hash::Hash;
use larder_types::stream::{Stream, StreamId};
use std::fmt::Write;

/// The version of payloads, unless a test is about another one.
const VERSION: u16 = RdbVersion::V11.number();

/// A payload with a correct checksum and any content.
fn seal(body: &[u8], version: u16) -> Vec<u8> {
    let mut payload = body.to_vec();
    payload.extend_from_slice(&version.to_le_bytes());
    let sum = crc64(0, &payload);
    payload.extend_from_slice(&sum.to_le_bytes());
    payload
}

/// The payload without its footer.
fn body(payload: &[u8]) -> &[u8] {
    &payload[..payload.len() - 10]
}

fn dump(object: &Object, compress: bool) -> Vec<u8> {
    let mut out = Vec::new();
    dump_object(&mut out, object, RdbVersion::V11, compress);
    out
}

/// Decodes hexadecimal digits.
fn from_hex(digits: &str) -> Vec<u8> {
    let pairs = digits.as_bytes().as_chunks::<2>().0.iter();
    pairs.map(|pair| u8::from_str_radix(str::from_utf8(pair).unwrap(), 16).unwrap()).collect()
}

/// The encoding and the complete content of a value, in a fixed order.
pub(super) fn describe(value: &RdbValue) -> String {
    match value {
        RdbValue::String(text) => format!("string {}", text.escape_ascii()),
        RdbValue::Object(object) => describe_object(object),
    }
}

fn describe_object(object: &Object) -> String {
    let body = match object {
        Object::Hash(hash) => describe_hash(hash),
        Object::List(list) => list.iter().map(describe_element).collect::<Vec<_>>().join(" "),
        Object::Set(set) => {
            let mut members: Vec<_> = set.iter().map(describe_element).collect();
            members.sort();
            members.join(" ")
        }
        Object::ZSet(zset) => {
            let members = zset.iter().map(|(member, score)| format!("{}={score}", member.escape_ascii()));
            members.collect::<Vec<_>>().join(" ")
        }
        Object::Stream(stream) => describe_stream(stream),
        Object::Bloom(bloom) => describe_filter(bloom),
        Object::Json(json) => json.root().to_string(),
    };
    format!("{} {}: {body}", object.type_name(), object.encoding())
}

fn describe_filter(bloom: &Bloom) -> String {
    let mut out = format!("{:?}", bloom.expansion());
    for layer in bloom.layers() {
        let bits: Vec<u8> = layer.bytes_from(0).flatten().copied().collect();
        write!(out, " {:?} {} {:x}", layer.params, layer.items, larder_base::digest::of(&bits)).unwrap();
    }
    out
}

fn describe_element(element: Element<'_>) -> String {
    format!("\"{}\"", element.to_vec().escape_ascii())
}

fn describe_hash(hash: &Hash) -> String {
    let mut entries: Vec<String> = hash
        .iter(0)
        .map(|entry| {
            let expiry = entry.expiry.map(|expiry| format!("@{expiry}")).unwrap_or_default();
            format!("{}={}{expiry}", describe_element(entry.field), describe_element(entry.value))
        })
        .collect();
    entries.sort();
    entries.join(" ")
}

fn describe_stream(stream: &Stream) -> String {
    let mut out = format!("{:?}", stream.log().counters());
    for entry in stream.log().range(StreamId::MIN, StreamId::MAX) {
        write!(out, "\n  {}", entry.id).unwrap();
        for (field, value) in entry.pairs() {
            let (mut one, mut two) = (Vec::new(), Vec::new());
            field.push_to(&mut one);
            value.push_to(&mut two);
            write!(out, " {}={}", one.escape_ascii(), two.escape_ascii()).unwrap();
        }
    }
    for group in stream.groups() {
        let name = group.name().escape_ascii();
        write!(out, "\n group {name} {} read {:?}", group.last_id(), group.entries_read()).unwrap();
        for entry in group.pending_from(StreamId::MIN) {
            let (name, delivery) = (entry.consumer_name().escape_ascii(), entry.delivery);
            write!(out, "\n  {} {name} {} x{}", entry.id, delivery.time_ms, delivery.count).unwrap();
        }
        for consumer in group.consumers() {
            let (name, seen, active) = (consumer.name().escape_ascii(), consumer.seen_ms(), consumer.active_ms());
            let pending: Vec<String> = consumer.pending_ids().map(|id| id.to_string()).collect();
            write!(out, "\n  consumer {name} {seen} {active:?} {}", pending.join(" ")).unwrap();
        }
    }
    out
}

/// Loads a body of some version with the default limits.
fn load(body: &[u8], version: u16) -> Result<String, RestoreError> {
    restore(&seal(body, version), &RdbLimits::default()).map(|value| describe(&value))
}

#[track_caller]
fn check(body: &[u8], expected: &str) {
    assert_eq!(load(body, VERSION).as_deref(), Ok(expected), "{}", body.escape_ascii());
}

#[track_caller]
fn refuse(body: &[u8]) {
    assert_eq!(load(body, VERSION), Err(RestoreError::Format), "{}", body.escape_ascii());
}

/// Checks why a value is rejected, which RESTORE does not report.
#[track_caller]
fn refuse_for(body: &[u8], expected: RdbValueError) {
    let loaded = RdbReader::new(&body[1..], VERSION).value(body[0], &RdbLimits::default());
    assert_eq!(loaded.map(|value| describe(&value)), Err(expected), "{}", body.escape_ascii());
}

fn dump_text(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    dump_string(&mut out, text, true);
    out
}

#[test]
fn a_payload_is_body_version_and_sum() {
    // The reply of redis-server 7.0.15, whose version is 10, to DUMP of "hello".
    let redis = b"\x00\x05hello\n\x00cr\xdfve4 \n";
    assert_eq!(seal(b"\x00\x05hello", 10), redis);
    assert_eq!(load(b"\x00\x05hello", 10).as_deref(), Ok("string hello"));
    assert_eq!(dump_text(b"hello"), redis);
}

#[test]
fn integers_take_the_fewest_bytes() {
    for (text, expected) in [
        ("5", &b"\x00\xc0\x05"[..]),
        ("-128", b"\x00\xc0\x80"),
        ("128", b"\x00\xc1\x80\x00"),
        ("-32769", b"\x00\xc2\xff\x7f\xff\xff"),
        ("-2147483648", b"\x00\xc2\x00\x00\x00\x80"),
        ("2147483648", b"\x00\x0a2147483648"),
        ("007", b"\x00\x03007"),
    ] {
        assert_eq!(body(&dump_text(text.as_bytes())), expected);
    }
}

#[test]
fn strings_over_twenty_bytes_are_compressed_if_that_helps() {
    assert_eq!(body(&dump_text(&[b'a'; 20])), [&b"\x00\x14"[..], &[b'a'; 20]].concat());
    assert!(dump_text(&[b'a'; 21]).starts_with(b"\x00\xc3"));
    assert_eq!(body(&dump_text(b"abcdefghijklmnopqrstuvwxyz")), b"\x00\x1aabcdefghijklmnopqrstuvwxyz");
    let mut out = Vec::new();
    push_string(&mut out, &[b'a'; 21], false);
    assert_eq!(out, [&b"\x15"[..], &[b'a'; 21]].concat());
}

#[test]
fn a_wrong_footer_is_rejected() {
    let good = dump_text(b"hello");
    let mut changed = good.clone();
    changed[3] ^= 1;
    for payload in [&b""[..], b"abc", &good[..good.len() - 1], &changed] {
        let restored = restore(payload, &RdbLimits::default()).map(|value| describe(&value));
        assert_eq!(restored, Err(RestoreError::Footer), "{}", payload.escape_ascii());
    }
    assert_eq!(RestoreError::Footer.to_string(), "DUMP payload version or checksum are wrong");
}

#[test]
fn newer_versions_are_read_unless_the_check_is_strict() {
    let strict = RdbLimits { reads_newer: false, ..RdbLimits::default() };
    for version in [0, 5, 11, 17, 18, 79, 80, 81, 82, u16::MAX] {
        assert_eq!(load(b"\x00\x05hello", version).as_deref(), Ok("string hello"), "{version}");
        let is_newer = [18, 79, 82, u16::MAX].contains(&version);
        assert_eq!(restore(&seal(b"\x00\x05hello", version), &strict).err(), is_newer.then_some(RestoreError::Footer));
    }
}

#[test]
fn strings_are_accepted_and_rejected_as_in_redis() {
    let good: [(&[u8], &str); 9] = [
        (b"\x00\x00", ""),
        (b"\x00\x05helloXX", "hello"),
        (b"\x00\xc0\xff", "-1"),
        (b"\x00\xc1\xff\x7f", "32767"),
        (b"\x00\xc2\x00\x00\x00\x80", "-2147483648"),
        (b"\x00\x80\x00\x00\x00\x01a", "a"),
        (b"\x00\x81\x00\x00\x00\x00\x00\x00\x00\x01a", "a"),
        (b"\x00\xc3\x02\x01\x00a", "a"),
        (b"\x00\xc3\x00\x00", ""),
    ];
    for (body, text) in good {
        check(body, &format!("string {text}"));
    }
    let bad: [&[u8]; 12] = [
        b"",
        b"\x00",
        b"\x00\x06hello",
        b"\x00\x40",
        b"\x00\x82aaaa",
        b"\x00\xbf",
        b"\x00\xc0",
        b"\x00\xc2\x01\x02\x03",
        b"\x00\xc4\x01a",
        b"\x00\xc3\x01\x01\x00a",
        b"\x00\xc3\x02\x02\x00a",
        b"\x00\x81\xff\xff\xff\xff\xff\xff\xff\xffa",
    ];
    for body in bad {
        refuse(body);
    }
}

#[test]
fn unknown_types_are_named_in_errors() {
    // 6 is from a release candidate of Redis 4.0, 8 does not exist, and 36 is newer.
    for kind in [6, 8, 36, 99, 255] {
        refuse_for(&[kind, 1, b'a'], RdbValueError::UnknownType(kind));
    }
    assert_eq!(RdbValueError::UnknownType(7).to_string(), "a value of the unknown type 7");
}

#[test]
fn an_announced_length_takes_no_memory() {
    let huge = b"\x7f\xff\xff\xff\xff\xff\xff\xff";
    refuse(&[b"\x00\x81", &huge[..], b"a"].concat());
    refuse(&[b"\x00\xc3\x02\x81", &huge[..], b"\x00a"].concat());
    refuse(&[b"\x00\xc3\x81", &huge[..], b"\x01\x00a"].concat());
    for kind in [
        value_type::LIST,
        value_type::SET,
        value_type::ZSET,
        value_type::HASH,
        value_type::ZSET_2,
        value_type::LIST_QUICKLIST,
    ] {
        refuse(&[&[kind, 0x81], &huge[..], b"\x01a\x01b"].concat());
    }
    for kind in [
        value_type::LIST_QUICKLIST_2,
        value_type::STREAM_LISTPACKS,
        value_type::STREAM_LISTPACKS_3,
        value_type::HASH_METADATA_EARLY,
    ] {
        refuse(&[&[kind, 0x81], &huge[..], b"\x01\x01a\x01b"].concat());
    }
}

proptest::proptest! {
    #[test]
    fn every_string_round_trips(text in proptest::collection::vec(0u8..3, 0..300), raw: Vec<u8>, number: i64) {
        for text in [text, raw, number.to_string().into_bytes()] {
            let restored = restore(&dump_text(&text), &RdbLimits::default()).map(|value| describe(&value));
            proptest::prop_assert_eq!(restored, Ok(format!("string {}", text.escape_ascii())));
        }
    }

    #[test]
    fn a_changed_payload_has_a_wrong_footer(
        text in proptest::collection::vec(0u8..3, 0..100),
        place: proptest::sample::Index,
        change in 1u8..,
    ) {
        let mut payload = dump_text(&text);
        let place = place.index(payload.len());
        payload[place] ^= change;
        let restored = restore(&payload, &RdbLimits::default()).map(|value| describe(&value));
        proptest::prop_assert_eq!(restored, Err(RestoreError::Footer));
    }
}
