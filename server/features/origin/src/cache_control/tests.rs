//! The lifetimes, validators and waits that the headers of responses give.

use super::*;

const NOON: &str = "Wed, 01 Jan 2025 12:00:00 GMT";

/// Lines are separated by `|`. `@` stands for the day of `NOON`.
fn headers(lines: &str) -> HeaderMap {
    let mut headers = HeaderMap::new();
    for (name, value) in lines.split('|').filter_map(|line| line.split_once(": ")) {
        let value = HeaderValue::from_str(&value.replace('@', "Wed, 01 Jan 2025")).unwrap();
        headers.append(HeaderName::from_bytes(name.as_bytes()).unwrap(), value);
    }
    headers
}

fn noon() -> SystemTime {
    httpdate::parse_http_date(NOON).unwrap()
}

fn at_noon() -> Arrival {
    Arrival { time: noon(), delay: Duration::ZERO }
}

fn lifetime(lines: &str) -> Lifetime {
    Freshness::of(&headers(lines)).lifetime(&headers(lines), at_noon())
}

/// The TTL, `stale-while-revalidate` and `stale-if-error` in seconds, with `-` where the rule applies.
fn times(lifetime: Lifetime) -> String {
    let times = [lifetime.ttl, lifetime.stale_while_revalidate, lifetime.stale_if_error];
    times.map(|time| time.map_or("-".to_owned(), |time| time.as_secs().to_string())).join(" ")
}

#[test]
fn directives_are_read_as_by_a_shared_cache() {
    for (directives, expected) in [
        ("", "- - -"),
        ("public, Max-Age=\"60\",stale-while-revalidate=5, stale-if-error=9", "60 5 9"),
        ("max-age=60, s-maxage=7, stale-if-error=9", "7 0 0"),
        ("max-age=-1", "0 - -"),
        ("max-age=+60", "0 - -"),
        ("max-age", "0 - -"),
        ("max-age=5, max-age=60", "5 - -"),
        ("max-age=9999999999999999999999999999999999999999999", "31622400 - -"),
        ("max-age=60, no-cache", "0 0 0"),
        ("max-age=60, no-cache=\"set-cookie, x\"", "60 - -"),
        ("max-age=60, no-cache=\"set-cookie\"|cache-control: no-cache", "0 0 0"),
        (r#"x="a\", max-age=900, b", max-age=5"#, "5 - -"),
        ("max-age=60, stale-if-error=9, must-revalidate", "60 0 0"),
    ] {
        assert_eq!(times(lifetime(&format!("cache-control: {directives}"))), expected, "{directives}");
    }
}

#[test]
fn expires_and_the_age_decide_what_is_left() {
    for (lines, expected, stale_for) in [
        ("expires: @ 12:01:00 GMT", "60 - -", 0),
        ("expires: Wednesday, 01-Jan-25 12:01:00 GMT", "60 - -", 0),
        ("expires: Wed Jan  1 12:01:00 2025", "60 - -", 0),
        ("expires: @ 13:01:00 GMT|date: @ 13:00:00 GMT", "60 - -", 0),
        ("expires: @ 12:01:00 GMT|date: @ 11:00:00 GMT", "60 - -", 0),
        ("expires: @ 12:01:00 GMT|date: soon|age: 20", "40 - -", 0),
        ("expires: @ 11:59:00 GMT|cache-control: stale-if-error=90", "0 - 30", 60),
        ("expires: 0", "0 - -", 0),
        ("expires: 0|cache-control: max-age=60", "60 - -", 0),
        ("cache-control: max-age=60|date: @ 11:59:10 GMT|age: 5", "10 - -", 0),
        ("cache-control: max-age=60|date: @ 13:00:00 GMT", "60 - -", 0),
        ("cache-control: max-age=60|age: 59, 3", "1 - -", 0),
        ("cache-control: max-age=60|age: 59|age: 3", "1 - -", 0),
        ("cache-control: max-age=60|age: -5", "60 - -", 0),
        ("cache-control: max-age=0|age: 99999999999999999999999", "0 - -", u32::MAX),
        ("cache-control: max-age=10, stale-while-revalidate=20, stale-if-error=90|age: 40", "0 0 60", 30),
        ("age: 900|date: @ 11:00:00 GMT", "- - -", 0),
    ] {
        let found = lifetime(lines);
        assert_eq!((times(found).as_str(), found.stale_for), (expected, duration(stale_for)), "{lines}");
    }
    let slow = headers("cache-control: max-age=60|age: 10");
    assert_eq!(times(Freshness::of(&slow).lifetime(&slow, Arrival { time: noon(), delay: duration(3) })), "47 - -");
}

#[test]
fn some_responses_are_not_stored() {
    for (lines, no_store) in [
        ("cache-control: private, max-age=5", true),
        ("cache-control: private=\"set-cookie\", max-age=5", false),
        ("cache-control: x=\"a, no-store, b\"", false),
        ("cache-control: x=\"a, no-store", true),
        ("cache-control: max-age=5|vary: accept|vary: origin, *", true),
        ("vary: Accept-Encoding, Cookie", false),
        ("set-cookie: a=b", false),
        ("set-cookie: a=b|vary: Cookie", true),
        ("set-cookie: a=b|vary: Cookie|cache-control: public", false),
        ("set-cookie: a=b|vary: Cookie|cache-control: max-age=5", false),
    ] {
        assert_eq!(lifetime(lines).no_store, no_store, "{lines}");
    }
}

#[test]
fn a_304_replaces_only_the_headers_that_it_has() {
    for (stored, update, expected) in [
        ("cache-control: max-age=60, stale-if-error=9|age: 50", "", "60 - 9"),
        ("cache-control: max-age=60, stale-if-error=9", "cache-control: max-age=5", "5 - -"),
        ("cache-control: max-age=60", "expires: 0|age: 20", "40 - -"),
        ("expires: @ 12:01:00 GMT", "cache-control: must-revalidate", "60 0 0"),
        ("expires: @ 11:00:00 GMT", "expires: @ 12:01:00 GMT", "60 - -"),
    ] {
        let freshness = Freshness::of(&headers(stored)).updated_by(&headers(update));
        assert_eq!(times(freshness.lifetime(&headers(update), at_noon())), expected, "{stored}, then {update}");
    }
}

#[test]
fn a_redirect_only_shortens_the_ttl() {
    for (redirect, own, expected) in [
        ("", "max-age=900", "900 - -"),
        ("max-age=5", "max-age=900", "5 - -"),
        ("max-age=900", "", "60 - -"),
        ("no-cache", "max-age=900, stale-if-error=9", "0 0 0"),
    ] {
        let [redirect, own] = [redirect, own].map(|directives| lifetime(&format!("cache-control: {directives}")));
        assert_eq!(times(own.limited_by(&redirect, duration(60))), expected);
    }
}

#[test]
fn retry_after_is_a_number_or_a_date() {
    for (lines, expected) in [
        ("", None),
        ("retry-after: 30", Some(30)),
        ("retry-after: -30", None),
        ("retry-after: 99999999999999999999", Some(TIME_MAX.as_secs())),
        ("retry-after: @ 12:00:30 GMT", Some(30)),
        ("retry-after: @ 11:00:30 GMT|date: @ 11:00:00 GMT", Some(30)),
        ("retry-after: @ 11:00:30 GMT", Some(0)),
    ] {
        assert_eq!(retry_after(&headers(lines), noon()), expected.map(Duration::from_secs), "{lines}");
    }
}

#[test]
fn a_date_validates_only_after_its_second_has_passed() {
    for (lines, expected) in [
        ("etag: \"e\"|last-modified: @ 11:00:00 GMT", "if-none-match: \"e\""),
        ("last-modified: @ 11:00:00 GMT", "if-modified-since: @ 11:00:00 GMT"),
        ("last-modified: @ 11:00:00 GMT|date: @ 11:00:00 GMT", ""),
        ("last-modified: yesterday", ""),
    ] {
        let condition = Validator::of(&headers(lines), noon()).and_then(|validator| validator.condition());
        assert_eq!(condition.into_iter().collect::<HeaderMap>(), headers(expected), "{lines}");
    }
}

#[test]
fn old_notes_are_dropped() {
    let notes = ResponseNotes::default();
    let note = ResponseNote { lifetime: lifetime("cache-control: no-cache"), revalidation: None };
    (0..2 * NOTES_MAX).for_each(|key| notes.set(&key.to_le_bytes(), note.clone()));
    assert!(notes.get(&0usize.to_le_bytes()).is_none() && notes.get(&NOTES_MAX.to_le_bytes()).is_some());
}
