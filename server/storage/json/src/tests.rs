//! Tests of limits, sizes, edits and CBOR, through the crate's interface.

mod answers;
mod model;

use crate::{Arithmetic, Budget, Condition, DEPTH_MAX, Document, Error, Format, Number, Path, View};
use larder_testing::Random;

fn document(text: &str) -> Document {
    Document::parse(text.as_bytes()).unwrap()
}

/// A path with a budget of its own.
fn path(text: &str) -> Path<'_> {
    Path::new(text.as_bytes(), Box::leak(Box::<Budget<'_>>::default()))
}

/// The reply of JSON.GET, or its error.
fn get(document: &Document, text: &str) -> String {
    let mut out = Vec::new();
    match Format::default().write_paths(document.root(), &[path(text)], &mut out, usize::MAX) {
        Ok(()) => String::from_utf8(out).unwrap(),
        Err(error) => error.to_string(),
    }
}

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

fn joined(count: usize, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

#[test]
fn doubles_survive_their_text() {
    let mut random = Random::new(1);
    for _ in 0..50_000 {
        let decimal = (random.next() >> random.below(64)) as f64 / 10_f64.powi(random.below(20) as i32);
        for float in [decimal, -decimal, f64::from_bits(random.next())].into_iter().filter(|float| float.is_finite()) {
            let parsed = document(&Number::Float(float).to_string());
            let View::Number(Number::Float(read)) = parsed.root().view() else { panic!("{float} became {parsed}") };
            assert_eq!(read.to_bits(), float.to_bits());
        }
    }
}

#[test]
fn white_space_and_several_paths() {
    let stored = document(r#"{"a":[1,{}],"b":2}"#);
    let format = Format { indent: b"-", newline: b"|", space: b"_" };
    let mut out = Vec::new();
    format.write_paths(stored.root(), &[path("a"), path("["), path(".b"), path("a")], &mut out, usize::MAX).unwrap();
    assert_eq!(String::from_utf8(out).unwrap(), r#"{|-"a":_[|--1,|--{}|-],|-".b":_2|}"#);
}

#[test]
fn quoted_keys_keep_their_escapes_and_spaces() {
    let mut stored = document("{}");
    for key in [r#"$["a\"b"]"#, r"$['c\\']", "$[' d']"] {
        assert_eq!(stored.set(&path(key), &document("1"), Condition::Always), Ok(true));
        assert_eq!(get(&stored, key), "[1]");
    }
    assert_eq!(stored.to_string(), r#"{"a\"b":1,"c\\":1," d":1}"#);
    assert_eq!(get(&document(r#"["a1","b"]"#), r#"$[?(@ =~ "\\d")]"#), r#"["a1"]"#);
}

#[test]
fn depth_is_limited_in_texts_and_edits() {
    assert!(Document::parse(nested(DEPTH_MAX).as_bytes()).is_err());
    assert!(Document::parse_stored(nested(100_000).as_bytes()).is_err());
    let deepest = document(&nested(DEPTH_MAX - 1));
    let mut stored = document(r#"{"a":[]}"#);
    assert_eq!(stored.set(&path("a"), &deepest, Condition::Always), Err(Error::TooDeep));
    assert_eq!(stored.set(&path("b"), &deepest, Condition::Always), Err(Error::TooDeep));
    assert_eq!(stored.merge(&path("a"), &deepest), Err(Error::TooDeep));
    assert_eq!(stored.append_to_arrays(&path("a"), &[document(&nested(DEPTH_MAX - 2))]), Err(Error::TooDeep));
    assert_eq!(stored.append_to_arrays(&path("a"), &[document(&nested(DEPTH_MAX - 3))]), Ok(vec![Some(1)]));
    assert_eq!(document(&stored.to_string()), stored);
    let from_file = Document::parse_stored(nested(500).as_bytes()).unwrap();
    assert_eq!(from_file.root().select(&path("$..*")).unwrap().len(), 499);
}

#[test]
fn hostile_paths_end_with_an_error() {
    let stored = document(&nested(120));
    let error = |text: &str| stored.root().select(&path(text)).err();
    assert_eq!(error(&format!("$[?{}@{}]", "(".repeat(50_000), ")".repeat(50_000))), Some(Error::PathTooLarge));
    assert_eq!(error(&format!("${}", "[?@".repeat(50_000))), Some(Error::PathTooLarge));
    assert_eq!(error(&format!("$[?{}{}]", "$..*[?".repeat(60) + "1==2", "]".repeat(60))), Some(Error::TooMuchWork));
    assert_eq!(error("$..*..*..*..*..*"), Some(Error::TooMuchMemory));
    assert_eq!(error("$[?('a' =~ '(a{1000}){1000}')]"), Some(Error::PatternTooLarge));
}

#[test]
fn a_pattern_pays_for_the_work_that_it_takes() {
    let stored = document(&format!(r#"["{}","tea@shop.example"]"#, "a".repeat(50_000)));
    let count = |pattern: &str| {
        let filter = format!("$[?(@ =~ '{}')]", pattern.replace('\\', r"\\"));
        stored.root().select(&path(&filter)).map(|found| found.len())
    };
    assert_eq!(count(r"(?i)^[a-z]+@\w+\.EXAMPLE$"), Ok(1));
    assert_eq!(count("[a-z]{1,64}@[a-z.]{1,255}$"), Ok(1));
    assert_eq!(count("[ab]{40000}"), Err(Error::TooMuchWork));
    assert_eq!(count(&format!("(?i){}", r"\p{Any}".repeat(200))), Err(Error::TooMuchWork));
}

#[test]
fn patterns_find_the_ends_of_texts_and_words() {
    let stored = document(r#"["","thé","thés","un thé vert","the"]"#);
    for (pattern, expected) in [
        ("^$", r#"[""]"#),
        ("é$", r#"["thé"]"#),
        (r"\\bthé\\b", r#"["thé","un thé vert"]"#),
        (r"\\b(\\w{4}|x+|the)$", r#"["thés","un thé vert","the"]"#),
    ] {
        assert_eq!(get(&stored, &format!("$[?(@ =~ '{pattern}')]")), expected, "{pattern}");
    }
}

#[test]
fn linear_work_needs_no_reserve() {
    let row = |id: usize| format!(r#"{{"id":{id},"price":1.5,"tags":["a","b"],"owner":{{"name":"user {id}"}}}}"#);
    let four_tests = format!("$[?({}@.id==7)]", "@.id==-1||".repeat(3));
    for stored in [joined(5000, row), joined(20_000, |_| "0".to_owned())].map(|all| document(&format!("[{all}]"))) {
        for text in ["$", "$[*]", "$..*", "$..owner..name", "$[?(@.id<$[-1].id)]", "$..[?(@>=0)]", &four_tests] {
            let budget = Budget::new(usize::MAX, usize::MAX, &|| false);
            let paths = [Path::new(text.as_bytes(), &budget)];
            let written = Format::default().write_paths(stored.root(), &paths, &mut Vec::new(), usize::MAX);
            assert_eq!(written, Ok(()), "{text}");
            budget.next_document();
            assert_eq!(stored.clone().calculate(&paths[0], Arithmetic::Add, b"1").err(), None, "{text}");
        }
    }
}

#[test]
fn a_killed_edit_changes_nothing_and_a_lifted_budget_refuses_nothing() {
    let mut stored = document(&nested(60));
    let budget = Budget::new(usize::MAX, 0, &|| true);
    let costly = Path::new(b"$..*..*..*", &budget);
    assert_eq!(stored.clear(&costly), Err(Error::Killed));
    assert_eq!(stored.to_string(), nested(60));
    budget.lift();
    assert_eq!(stored.set(&costly, &document("1"), Condition::Always), Ok(true));
    assert_eq!(stored.to_string(), "[[[1]]]");
}

#[test]
fn an_edit_that_fails_at_a_later_match_changes_nothing() {
    let mut stored = document("[1,1e308,9223372036854775807]");
    let before = stored.clone();
    assert_eq!(stored.calculate(&path("$[0,1]"), Arithmetic::Multiply, b"10"), Err(Error::NotANumber));
    assert_eq!(stored.calculate(&path("$[0,2]"), Arithmetic::Add, b"1"), Err(Error::Overflow));
    assert_eq!(stored, before);
}

#[test]
fn repeated_keys_are_stored_once_also_when_appended() {
    let row = |id: usize| format!(r#"{{"customer_id":{id},"total_price":19.99,"is_delivered":true}}"#);
    let text = format!("[{}]", joined(500, row));
    assert!(document(&text).heap_bytes() < text.len() / 4);
    let mut grown = document("[]");
    for id in 0..500 {
        grown.append_to_arrays(&path("."), &[document(&row(id))]).unwrap();
    }
    assert_eq!(grown.to_string(), text);
    assert!(grown.heap_bytes() < text.len() / 3);
    grown.clear(&path(".")).unwrap();
    assert_eq!(grown.heap_bytes(), document("[]").heap_bytes());
}

#[test]
fn a_growing_array_is_rarely_reallocated() {
    let mut stored = document(&format!("[{}]", joined(5000, |_| "1".to_owned())));
    let mut reallocations = 0;
    for _ in 0..20_000 {
        let before = stored.heap_bytes();
        stored.append_to_arrays(&path("."), &[document("1")]).unwrap();
        reallocations += usize::from(stored.heap_bytes() != before);
    }
    assert!(reallocations < 50, "{reallocations}");
}

#[test]
fn wide_containers_are_parsed_merged_and_thinned_out() {
    let mut object = document(&format!("{{{}}}", joined(100_000, |index| format!("\"k{}\":{index}", index % 50_000))));
    assert_eq!(get(&object, "k7"), "50007");
    let patch = document(&format!("{{{}}}", joined(49_999, |index| format!("\"k{index}\":null"))));
    assert_eq!(object.merge(&path("."), &patch), Ok(true));
    assert_eq!(object.to_string(), r#"{"k49999":99999}"#);
    let mut array = document(&format!("[{}]", joined(200_000, |index| (index % 2).to_string())));
    assert_eq!(array.delete(&path("$[?(@ == 0)]")), Ok(100_000));
    assert_eq!(array.to_string(), format!("[{}]", joined(100_000, |_| "1".to_owned())));
}

#[test]
fn cbor_is_decoded_and_checked() {
    let cases: [(&[u8], &str); 7] = [
        (b"\xa2\x61a\x83\xf6\xf5\x38\x63\x61b\xf9\x3e\x00", r#"{"a":[null,true,-100],"b":1.5}"#),
        (b"\x1b\xff\xff\xff\xff\xff\xff\xff\xff", "18446744073709551615"),
        (b"\xd8\x40\x42\xff\x01", "[255,1]"),
        (b"\xd8\x4d\x44\xfe\xff\x00\x01", "[-2,256]"),
        (b"\xd8\x54\x42\x42\x56", "[100.125]"),
        (b"\xd8\x54\x44\x66\x2e\x00\xc0", "[0.1,-2.0]"),
        (b"\xd8\x55\x44\xcd\xcc\xcc\x3d", "[0.1]"),
    ];
    for (bytes, text) in cases {
        assert_eq!(Document::from_cbor(bytes).unwrap().to_string(), text);
        for length in 0..bytes.len() {
            assert!(Document::from_cbor(&bytes[..length]).is_err(), "{text} cut to {length}");
        }
    }
    let malformed: [&[u8]; 6] = [
        b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff\x00",
        b"\x61\xff",
        b"\xa1\x01\x01",
        b"\xd8\x4d\x41\x00",
        b"\x00\x00",
        &[0x81; 10_000],
    ];
    for bytes in malformed {
        assert!(matches!(Document::from_cbor(bytes), Err(Error::Cbor { .. })));
    }
}

#[test]
fn vectors_and_words_find_the_first_byte_to_escape() {
    use crate::format::{plain_prefix, plain_prefix_by_words};
    for (length, filler) in [(7, b'a'), (63, 0x20), (64, b'#'), (65, 0xff), (130, 0xa2)] {
        for (at, byte) in (0..length).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
            let mut text = vec![filler; length];
            text[at] = byte;
            let expected = if matches!(byte, 0..0x20 | b'"' | b'\\') { at } else { length };
            assert_eq!([plain_prefix(&text), plain_prefix_by_words(&text)], [expected; 2], "{text:?}");
        }
    }
}

/// A byte that stays where it is was not moved, and an edit that moves few bytes takes a constant time.
#[test]
fn edits_of_a_large_container_rarely_move_what_follows_it() {
    const EDITS: usize = 4000;
    let members = joined(20_000, |number| format!(r#""k{number}":{number}"#));
    let mut stored =
        document(&format!(r#"{{"map":{{{members}}},"list":[{}],"end":0}}"#, joined(20_000, |_| "1000".into())));
    let long = [document(r#""a longer value""#)];
    type Edit<'a> = &'a dyn Fn(&mut Document, usize);
    let edits: [Edit<'_>; 6] = [
        &|stored, number| {
            _ = stored.set(&path(&format!("$.map.k{}", number * 7919 % 20_000)), &long[0], Condition::Always).unwrap()
        },
        &|stored, number| _ = stored.set(&path(&format!("$.map.new{number}")), &long[0], Condition::Always).unwrap(),
        &|stored, number| {
            _ = stored.merge(&path("$"), &document(&format!(r#"{{"map":{{"k{number}":null}}}}"#))).unwrap()
        },
        &|stored, _| _ = stored.append_to_arrays(&path("$.list"), &long).unwrap(),
        &|stored, _| _ = stored.insert_into_arrays(&path("$.list"), 0, &long).unwrap(),
        &|stored, _| _ = stored.pop_from_arrays(&path("$.list"), 0).unwrap(),
    ];
    let end = |stored: &Document| stored.root().select(&path("$.end")).unwrap()[0].at;
    for (kind, edit) in edits.into_iter().enumerate() {
        let moves = (0..EDITS).filter(|&number| {
            let before = end(&stored);
            edit(&mut stored, number);
            end(&stored) != before
        });
        let moves = moves.count();
        assert!(moves < EDITS / 40, "edit {kind} has moved the rest {moves} times");
    }
}
