//! Matches, failures and limits of patterns.

use super::*;
use std::cell::Cell;

/// The match and its captures, as text.
fn found(text: &str, pattern: &str) -> String {
    let may_continue = || true;
    let (is_anchored, rest) = pattern.strip_prefix('^').map_or((false, pattern), |rest| (true, rest));
    let mut matcher = PatternMatcher::new(text.as_bytes(), rest.as_bytes(), &may_continue);
    let range = match matcher.find(0, is_anchored) {
        Ok(Some(range)) => range,
        Ok(None) => return "nil".to_owned(),
        Err(error) => return error.to_string(),
    };
    let captures = matcher.captures().iter().map(|capture| match *capture {
        Capture::Text { start, end } => format!(" {}", &text[start..end]),
        Capture::Position(at) => format!(" @{at}"),
        Capture::Open { start } => format!(" ({start}"),
    });
    format!("{}..{}{}", range.start, range.end, captures.collect::<String>())
}

#[test]
fn items_match_as_often_as_possible() {
    for (text, pattern, expected) in [
        ("aaab", "a*b", "0..4"),
        ("aaab", "a-b", "0..4"),
        ("aaab", "a-", "0..0"),
        ("b", "a+", "nil"),
        ("aab", "^a?ab", "0..3"),
        ("ab", "^a?ab", "0..2"),
        ("xaay", "(a*)(a)", "1..3 a a"),
        ("a.b", "%.", "1..2"),
        ("key:12", "^(%w+):(%d+)$", "0..6 key 12"),
        ("key:12x", "^(%w+):(%d+)$", "nil"),
        ("a$b", "$b", "1..3"),
    ] {
        assert_eq!(found(text, pattern), expected, "{pattern} in {text}");
    }
}

#[test]
fn sets_captures_and_other_items() {
    for (text, pattern, expected) in [
        ("x]", "[]]", "1..2"),
        ("x-y", "[a%-]", "1..2"),
        ("m5", "[^a-z]", "1..2"),
        ("\u{b}x", "^%s%S", "0..2"),
        ("f(a(b)c)d", "%b()", "1..8"),
        ("THE (quick) fox", "%f[%a]%a+%f[%A]", "0..3"),
        ("say \"hi\"", "([\"'])(.-)%1", "4..8 \" hi"),
        ("abc", "()b()", "1..2 @1 @2"),
        ("abab", "(ab)(%1)", "0..4 ab ab"),
        ("abc", "((a)(b))", "0..2 ab a b"),
        // Captures of a failed alternative are undone.
        ("aXb", "^(a?)X?(a-)b", "0..3 a "),
        ("abc", "(a", "0..1 (0"),
    ] {
        assert_eq!(found(text, pattern), expected, "{pattern} in {text}");
    }
}

#[test]
fn errors_match_lua() {
    for (pattern, expected) in [
        ("%", "malformed pattern (ends with '%')"),
        ("[a", "malformed pattern (missing ']')"),
        ("[]", "malformed pattern (missing ']')"),
        ("[a%", "malformed pattern (missing ']')"),
        ("%f", "missing '[' after '%f' in pattern"),
        ("%b(", "unbalanced pattern"),
        ("%1", "invalid capture index"),
        ("(a)%0", "invalid capture index"),
        ("a)", "invalid pattern capture"),
        (&"()".repeat(33), "too many captures"),
    ] {
        assert_eq!(found("a", pattern), expected, "{pattern}");
    }
}

#[test]
fn long_patterns_do_not_overflow_the_stack() {
    let text = "a".repeat(50_000);
    assert_eq!(found(&text, &"a?".repeat(50_000)), "0..50000");
    assert_eq!(found(&text, &"a-".repeat(50_000)), "0..0");
    let far = "a".repeat(POINTS_MAX + 1);
    assert_eq!(found(&far, &"a?".repeat(POINTS_MAX + 1)), "pattern too complex");
}

#[test]
fn endless_matching_can_be_stopped() {
    let asked = Cell::new(0);
    let may_continue = || {
        asked.set(asked.get() + 1);
        asked.get() < 10
    };
    let (text, pattern) = ("a".repeat(60), "a*".repeat(30) + "b");
    let mut matcher = PatternMatcher::new(text.as_bytes(), pattern.as_bytes(), &may_continue);
    assert_eq!(matcher.find(0, false), Err(PatternError::Stopped));
    assert_eq!(asked.get(), 10);
}
