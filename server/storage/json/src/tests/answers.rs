//! What Redis 8.4 answers to texts, paths and edits.

use super::{document, get, path};
use crate::{Condition, Document, Error};

/// A text, and how it is read back or refused.
const TEXTS: &[(&str, &str)] = &[
    ("", "EOF while parsing a value at line 1 column 0"),
    ("[", "EOF while parsing a list at line 1 column 1"),
    ("[1", "EOF while parsing a list at line 1 column 2"),
    ("[1,", "EOF while parsing a value at line 1 column 3"),
    ("[1,]", "trailing comma at line 1 column 4"),
    ("[1 2]", "expected `,` or `]` at line 1 column 4"),
    ("{", "EOF while parsing an object at line 1 column 1"),
    ("{1:2}", "key must be a string at line 1 column 2"),
    (r#"{"a""#, "EOF while parsing an object at line 1 column 4"),
    (r#"{"a" 1}"#, "expected `:` at line 1 column 6"),
    (r#"{"a":1,}"#, "trailing comma at line 1 column 8"),
    (r#"{"a":1]"#, "expected `,` or `}` at line 1 column 7"),
    ("nul", "EOF while parsing a value at line 1 column 3"),
    ("trux", "expected ident at line 1 column 4"),
    ("01", "invalid number at line 1 column 2"),
    ("-", "EOF while parsing a value at line 1 column 1"),
    ("1.x", "invalid number at line 1 column 3"),
    ("1e", "EOF while parsing a value at line 1 column 2"),
    ("1e999", "number out of range at line 1 column 5"),
    ("1 2", "trailing characters at line 1 column 3"),
    ("[\n1,\n x]", "expected value at line 3 column 2"),
    (r#""a"#, "EOF while parsing a string at line 1 column 2"),
    ("\"a\nb\"", r"control character (\u0000-\u001F) found while parsing a string at line 2 column 0"),
    (r#""\x""#, "invalid escape at line 1 column 3"),
    (r#""\u12""#, "EOF while parsing a string at line 1 column 6"),
    (r#""\u12xy""#, "invalid escape at line 1 column 7"),
    (r#""\ud800""#, "unexpected end of hex escape at line 1 column 8"),
    (r#""\udc00""#, "lone leading surrogate in hex escape at line 1 column 7"),
    (r#""\ud800\u0041""#, "lone leading surrogate in hex escape at line 1 column 13"),
    (r#""\ud83d\ude00\/\u001f\b""#, r#""😀/\u001f\b""#),
    ("[null,-0,1.50,1E2,1e16,1e-7,0.00001]", "[null,-0.0,1.5,100.0,1e16,1e-7,0.00001]"),
    ("[null,-9223372036854775808,18446744073709551615]", "[null,-9223372036854775808,18446744073709551615]"),
    ("18446744073709551616", "1.8446744073709552e19"),
    (r#"{"id":1,"b":2,"id":[3]}"#, r#"{"id":[3],"b":2}"#),
];

const STORED: &str = r#"{"a":[1,2.0,"x",{"a":5,"b":[5]}],"b":{"a":true,"c":null},"n":2}"#;

/// A path, and the reply of JSON.GET for `STORED`.
const PATHS: &[(&str, &str)] = &[
    ("b.a", "true"),
    (".a[3].b", "[5]"),
    (r#"["n"]"#, "2"),
    ("z", "ERR Path does not exist"),
    ("$..a", r#"[[1,2.0,"x",{"a":5,"b":[5]}],5,true]"#),
    ("$.b..*", "[true,null]"),
    ("$.a[-9]", "[1]"),
    ("$.a[9]", "[]"),
    ("$.a[2,0,2]", r#"["x",1,"x"]"#),
    ("$.a[ -3 : -1 ]", r#"[2.0,"x"]"#),
    ("$.a[::2]", r#"[1,"x"]"#),
    (r#"$["n","z","n"]"#, "[2,2]"),
    ("$.a[?(@>1)]", "[2.0]"),
    ("$.a[?@==$.n]", "[2.0]"),
    ("$.a[?(@.a!=5)]", r#"[1,2.0,"x"]"#),
    ("$.a[?(@.b[*]==5)]", r#"[{"a":5,"b":[5]}]"#),
    ("$.a[?(@==1||@>1&&@<0)]", "[1]"),
    ("$.a[?((@==1||@>1)&&@<2)]", "[1]"),
    (r#"$.a[?(@=~"(?i)X")]"#, r#"["x"]"#),
    (r#"$.a[?(@=~"(")]"#, "[]"),
    ("$.b[?(@>=null)]", "[null]"),
    ("$[?(@.c)].a", "[true]"),
    (r#"$.a[?(@<"y")]"#, r#"["x"]"#),
];

/// A path, and the position and the choices in its error.
const MALFORMED_PATHS: &[(&str, &str)] = &[
    ("", "2: <string>, '*'"),
    ("$.", "2: <string>, '*'"),
    ("$..", "3: <string>, '*'"),
    ("$[", "2: '<string>[,<string>,...]', '<number>', ['start:end:steps'], '*'"),
    ("$[1", "2: ['start:end:steps']"),
    ("$[1,]", "4: '<number>'"),
    ("$['a'", "2: '<number>', ['start:end:steps']"),
    ("$[1:2", "1: EOI, root"),
    ("$[1:", "4: '<number>'"),
    ("$[::0]", "4: pos_number"),
    ("$.a b", "4: EOI, '..'"),
    ("a b", "4: EOI, '..'"),
    (".a.", "4: <string>, '*'"),
    ("$[?(", "4: single_filter"),
    ("$[?(@", "5: ge, gt, le, lt, eq, ne, re, and, or, root"),
    ("$[?(@.a", "7: ge, gt, le, lt, eq, ne, re, and, or, '..'"),
    ("$[?(@.a==)]", "9: decimal, from_current, from_root, boolean_true, boolean_false, null"),
    ("$[?(@.a==1", "10: and, or"),
    ("$[?(@.a==1&&)]", "12: single_filter"),
];

/// A document, a command with its path and value, and the document afterwards or the error.
const EDITS: &[(&str, &str, &str, &str, &str)] = &[
    (r#"{"a":1,"b":2,"c":3,"d":4}"#, "DEL", "a", "", r#"{"d":4,"b":2,"c":3}"#),
    (r#"{"d":1,"1":2,"2":3,"a":4,"x":5,"y":6,"z":7}"#, "DEL", r#"$["d","1","2","a"]"#, "", r#"{"y":6,"z":7,"x":5}"#),
    (r#"{"a":1}"#, "SET", "$.b.c", "1", r#"{"a":1}"#),
    (r#"{"a":1}"#, "SET", "$..b", "1", "Err wrong static path"),
    ("[1]", "SET", "$[1]", "1", "ERR array index out of range"),
    (r#"{"a":{}}"#, "SET", "a.b", "[2]", r#"{"a":{"b":[2]}}"#),
    (r#"{"a":1}"#, "MERGE", "$.a", "null", r#"{"a":null}"#),
    (r#"{"a":1}"#, "MERGE", "$.b", r#"{"c":null}"#, r#"{"a":1,"b":{"c":null}}"#),
    (r#"{"a":{"a":1}}"#, "MERGE", "$..a", r#"{"a":2}"#, r#"{"a":{"a":{"a":2}}}"#),
    (r#"{"a":1,"b":2,"c":3}"#, "MERGE", "$", r#"{"a":null,"d":{"e":null}}"#, r#"{"c":3,"b":2,"d":{}}"#),
    (r#"{"a":[1],"b":1.5,"c":"x"}"#, "CLEAR", "$.*", "", r#"{"a":[],"b":0,"c":"x"}"#),
    ("[true,false,1]", "TOGGLE", "$[0,1,1,2]", "", "[false,false,1]"),
];

#[test]
fn texts() {
    for &(text, expected) in TEXTS {
        let answer =
            Document::parse(text.as_bytes()).map_or_else(|error| error.to_string(), |parsed| parsed.to_string());
        assert_eq!(answer, expected, "{text}");
    }
}

#[test]
fn paths() {
    for &(text, expected) in PATHS {
        assert_eq!(get(&document(STORED), text), expected, "{text}");
    }
}

#[test]
fn malformed_paths() {
    for &(text, answer) in MALFORMED_PATHS {
        let Err(Error::Path { position, expected }) = path(text).check() else { panic!("{text} is accepted") };
        assert_eq!(format!("{position}: {expected}"), answer, "{text}");
    }
}

#[test]
fn edits() {
    for &(before, command, text, value, expected) in EDITS {
        let mut stored = document(before);
        let error = match command {
            "SET" => stored.set(&path(text), &document(value), Condition::Always).err(),
            "MERGE" => stored.merge(&path(text), &document(value)).err(),
            "DEL" => stored.delete(&path(text)).err(),
            "CLEAR" => stored.clear(&path(text)).err(),
            _ => stored.toggle(&path(text)).err(),
        };
        assert_eq!(error.map_or(stored.to_string(), |error| error.to_string()), expected, "{command} {text}");
    }
}

#[test]
fn a_legacy_pop_answers_with_the_greatest_key() {
    let popped = document(r#"{"b":[1],"c":[2],"a":[3]}"#).pop_from_arrays(&path(".*"), -1).unwrap();
    assert_eq!(popped.last(), Some(&Some(Some(document("2")))));
}
