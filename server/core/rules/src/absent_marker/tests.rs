//! Markers, against values that the frameworks have written.

use super::*;
use crate::{RuleError, RulePolicy};

fn policy(fields: &str) -> Result<RulePolicy, RuleError> {
    RulePolicy::parse(fields.split(' ').chain(["negative-ttl", "1s"]))
}

#[track_caller]
fn check(field: &str, absent: &[&[u8]], present: &[&[u8]]) {
    let marker = policy(field).unwrap().absent_value.unwrap();
    assert!(marker.matches(marker.bytes()) && !marker.matches(b""));
    for value in absent {
        assert!(marker.matches(value) && value.len() <= marker.len_max(), "{}", value.escape_ascii());
    }
    for value in present {
        assert!(!marker.matches(value), "{}", value.escape_ascii());
    }
}

#[test]
fn names_and_digits_stand_for_values() {
    check("absent-marker django", &[b"N.", b"\x80\x04N.", b"\x80\x05N."], &[b"\x80\x05\x89.", b"django"]);
    check("absent-marker php", &[b"N;"], &[b"b:0;", b"s:2:\"N;\";"]);
    check("absent-marker laravel", &[b"N;", b"b:0;"], &[b"b:1;", b"0"]);
    check("absent-marker json", &[b"null"], &[b"\"null\"", b"[null]"]);
    check("absent-marker hex:0020Ff", &[b"\0 \xff"], &[b"\0 ", b"\0 \xff\0"]);
}

#[test]
fn absent_value_is_always_literal() {
    check("absent-value json", &[b"json"], &[b"null"]);
    check("absent-value hex:41", &[b"hex:41"], &[b"A"]);
}

#[test]
fn rails_entries_of_nil_match_with_any_expiry_and_version() {
    let absent: &[&[u8]] = &[
        b"\x04\x08o: ActiveSupport::Cache::Entry\x09:\x0b@value0:\x0d@versionI\"\x07v1\x06:\x06ET\
          :\x10@created_atf\x171798512762.2467763:\x10@expires_inf\x086e1",
        b"\0\x04\x08[\0",
        b"\0\x04\x08[\x070f\x171798512823.9270413",
        b"\0\x04\x08[\x0800I\"\x067\x06:\x06EF",
        b"\0\x11\x01\xe2Wv.\xc8\xcc\xdaA\xff\xff\xff\xff\x04\x080",
        b"\0\x11\x01\x19Yv.\xc8\xcc\xdaA\x02\0\0\0v1\x04\x080",
    ];
    let present: &[&[u8]] = &[
        // `false` in each format.
        b"\x04\x08o: ActiveSupport::Cache::Entry\x09:\x0b@valueF:\x0d@version0:\x10@created_atf\x060:\x10@expires_in0",
        b"\0\x04\x08[\x06F",
        b"\0\x11\x01\0\0\0\0\0\0\xf0\xbf\xff\xff\xff\xff\x04\x08F",
        // A string that looks like nil.
        b"\0\x11\x02\0\0\0\0\0\0\xf0\xbf\xff\xff\xff\xff\x04\x080",
        // Entries that end within the header, and within the version.
        b"\0\x11\x01\x04\x080",
        b"\0\x11\x01\0\0\0\0\0\0\xf0\xbf\xff\xff\xff\x7f\x04\x080",
    ];
    check("absent-marker rails", absent, present);
}

#[test]
fn each_field_replaces_the_other_and_parses_back() {
    let mut rule = policy("absent-value none").unwrap();
    for field in ["absent-marker Rails", "absent-value rails", "absent-marker HEX:000A2022FF", "absent-marker json"] {
        rule = rule.with(field.split(' ')).unwrap();
        assert_eq!(rule.line(), format!("{} negative-ttl 1s", field.to_lowercase()));
        assert_eq!(RulePolicy::parse(rule.line().split(' ')).unwrap(), rule);
    }
    assert_eq!(rule.without(&["absent-value"]), Ok((rule.clone(), 0)));
    assert_eq!(rule.without(&["absent-marker", "negative-ttl"]), Ok((RulePolicy::default(), 2)));
}

#[test]
fn the_stored_bytes_of_the_marker_of_spring_get_its_name() {
    const BYTES: &str = "hex:aced00057372002b6f72672e737072696e676672616d65776f726b2e63616368652e737570706f72742e4e756c\
                         6c56616c756500000000000000010200007870";
    let named = AbsentMarker::parse_notation("spring").unwrap();
    assert_eq!(AbsentMarker::parse_notation(BYTES).unwrap(), named);
    assert_eq!(named.notation().unwrap(), "spring");
}

#[test]
fn invalid_markers_are_refused() {
    let too_long = format!("hex:{}", "00".repeat(ABSENT_MAX + 1));
    for (text, expected) in [
        ("flask", "'flask' is not a marker: use django, rails, php, laravel, json, spring, or bytes"),
        ("hex:0", "is not a marker"),
        ("hex:+1", "is not a marker"),
        ("hex:\u{e9}", "is not a marker"),
        ("hex:", "an empty value"),
        (too_long.as_str(), "longer than 1024 bytes"),
        ("json absent-value none", "a rule has one marker"),
    ] {
        let error = policy(&format!("absent-marker {text}")).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}
