//! Tests of files: every type of item, every way to split the bytes, and damage.

use super::super::tests::describe;
use super::super::{ModuleType, push_length, push_millis, push_object, push_string};
use super::*;
use larder_types::element::Element;
use larder_types::hash::{ExpiryUpdate, Hash};
use larder_types::list::{List, ListEnd as Side};
use larder_types::object::CollectionType;
use larder_types::set::Set;
use larder_types::zset::ZSet;

/// The start of a file.
fn start(magic: &str) -> Vec<u8> {
    magic.as_bytes().to_vec()
}

/// Appends the end with a correct checksum.
fn seal(mut file: Vec<u8>) -> Vec<u8> {
    file.push(opcode::END);
    let sum = crc64(0, &file);
    file.extend_from_slice(&sum.to_le_bytes());
    file
}

/// A file of version 11 with these items.
fn sealed(items: &[u8]) -> Vec<u8> {
    seal([start("REDIS0011"), items.to_vec()].concat())
}

fn text(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    push_string(&mut out, text, true);
    out
}

fn aux(name: &str, value: &str) -> Vec<u8> {
    [vec![opcode::AUX], text(name.as_bytes()), text(value.as_bytes())].concat()
}

fn string_entry(key: &str, value: &str) -> Vec<u8> {
    [vec![0], text(key.as_bytes()), text(value.as_bytes())].concat()
}

fn object_entry(key: &str, object: impl CollectionType) -> Vec<u8> {
    let mut value = Vec::new();
    push_object(&mut value, &object.into_object(), true);
    [&value[..1], &text(key.as_bytes()), &value[1..]].concat()
}

fn numbers(opcode: u8, numbers: &[u64]) -> Vec<u8> {
    let mut out = vec![opcode];
    numbers.iter().for_each(|&number| push_length(&mut out, number));
    out
}

fn at_millis(millis: i64) -> Vec<u8> {
    let mut out = vec![opcode::EXPIRY_MS];
    push_millis(&mut out, millis);
    out
}

fn describe_event(event: &RdbEvent) -> String {
    match event {
        RdbEvent::NeedMore => "more".into(),
        RdbEvent::Aux { name, value } => format!("aux {}={}", name.escape_ascii(), value.escape_ascii()),
        RdbEvent::Database(number) => format!("db {number}"),
        RdbEvent::Resize { keys, expiring } => format!("resize {keys} {expiring}"),
        RdbEvent::Entry(entry) => {
            let RdbEntry { database, key, value, expiry_ms, idle_s, frequency, kind, bytes, notes } = entry;
            let attributes = [("@", *expiry_ms), ("idle ", *idle_s), ("used ", frequency.map(u64::from))];
            let attributes = attributes.iter().filter_map(|(name, value)| value.map(|value| format!(" {name}{value}")));
            let (key, attributes, value) = (key.escape_ascii(), attributes.collect::<String>(), describe(value));
            let notes: String = notes.iter().map(|note| format!(" ({note})")).collect();
            format!("{database}/{key}{attributes} [{kind}, {bytes}] {value}{notes}")
        }
        RdbEvent::Library(code) => format!("library {}", code.escape_ascii()),
        RdbEvent::Skipped(skipped) => format!("{skipped:?}"),
        RdbEvent::End(checksum) => format!("end {checksum:?}"),
    }
}

/// Reads a file in pieces of this size, and returns its items and the result.
fn read_in(file: &[u8], piece: usize) -> (Vec<String>, Result<Checksum, FileError>) {
    let mut reader = FileReader::new(RdbLimits::default());
    let mut seen = Vec::new();
    for bytes in file.chunks(piece) {
        reader.feed(bytes);
        loop {
            match reader.next() {
                Ok(RdbEvent::NeedMore) => break,
                Ok(RdbEvent::End(checksum)) => return (seen, Ok(checksum)),
                Ok(event) => seen.push(describe_event(&event)),
                Err(error) => {
                    assert_eq!(reader.next().err(), Some(error.clone()), "an error stays");
                    assert_eq!(reader.end_of_input(), Err(error.clone()));
                    return (seen, Err(error));
                }
            }
        }
    }
    (seen, reader.end_of_input())
}

fn read(file: &[u8]) -> (Vec<String>, Result<Checksum, FileError>) {
    let whole = read_in(file, usize::MAX);
    for piece in [1, 2, 3, 7, 64] {
        assert_eq!(read_in(file, piece), whole, "in pieces of {piece}");
    }
    whole
}

/// Checks the items of a valid file.
#[track_caller]
fn check(items: &[u8], expected: &[&str]) {
    assert_eq!(read(&sealed(items)), (expected.iter().map(|&line| line.to_owned()).collect(), Ok(Checksum::Valid)));
}

/// The error message for an invalid file.
#[track_caller]
fn refused(file: &[u8]) -> String {
    read(file).1.expect_err("it is damaged").to_string()
}

/// A file with every type of item and value.
fn everything() -> Vec<u8> {
    let limits = RdbLimits::default();
    let mut hash = Hash::new();
    hash.set(b"name", b"larder", ExpiryUpdate::Clear, &limits.hash);
    let mut expiring = Hash::new();
    expiring.set(b"soon", b"gone", ExpiryUpdate::Clear, &limits.hash);
    expiring.set_expiry(b"soon", Some(2_000_000_000_000));
    let mut list = List::new();
    list.push(Side::Tail, [&b"a"[..], b"12", b""].into_iter(), &limits.list);
    let mut set = Set::new();
    set.add_element(Element::of(b"x"), &limits.set);
    set.add_element(Element::of(b"y"), &limits.set);
    let mut zset = ZSet::new();
    zset.insert(b"one", 1.5, &limits.zset);
    seal(
        [
            start("REDIS0012"),
            aux("redis-ver", "7.4.0"),
            aux("redis-bits", "64"),
            [vec![opcode::MODULE_AUX], b"\x81\0\0\0\0\0\0\0\x07\x02\x02\x02\x05\x05\x03foo\x00".to_vec()].concat(),
            [vec![opcode::LIBRARY], text(b"#!lua name=lib\n")].concat(),
            numbers(opcode::DATABASE, &[0]),
            numbers(opcode::RESIZE, &[6, 1]),
            numbers(opcode::SLOT_INFO, &[1, 2, 3]),
            string_entry("greeting", "hello"),
            at_millis(1_900_000_000_000),
            numbers(opcode::IDLE, &[300]),
            string_entry("number", "12345"),
            [vec![opcode::FREQUENCY, 200], string_entry("long", &"again and again ".repeat(20))].concat(),
            object_entry("hash", hash),
            object_entry("expiring", expiring),
            object_entry("list", list),
            numbers(opcode::DATABASE, &[300]),
            object_entry("set", set),
            object_entry("zset", zset),
            numbers(2, &[]),
            text(b"empty"),
            vec![0],
        ]
        .concat(),
    )
}

#[test]
fn every_type_of_item_is_read() {
    let (seen, end) = read(&everything());
    assert_eq!(end, Ok(Checksum::Valid));
    assert_eq!(
        seen,
        [
            "aux redis-ver=7.4.0",
            "aux redis-bits=64",
            "ModuleAux(7)",
            r"library #!lua name=lib\n",
            "db 0",
            "resize 6 1",
            "SlotInfo",
            "0/greeting [0, 16] string hello",
            "0/number @1900000000000 idle 300 [0, 23] string 12345",
            &format!("0/long used 200 [0, 33] string {}", "again and again ".repeat(20)),
            r#"0/hash [16, 28] hash listpack: "name"="larder""#,
            r#"0/expiring [25, 48] hash listpackex: "soon"="gone"@2000000000000"#,
            r#"0/list [18, 23] list listpack: "a" "12" """#,
            "db 300",
            r#"300/set [20, 19] set listpack: "x" "y""#,
            "300/zset [17, 24] zset listpack: one=1.5",
            r"Empty { database: 300, key: [101, 109, 112, 116, 121], kind: 2 }",
        ]
    );
}

#[test]
fn attributes_apply_to_the_next_key_only() {
    let seconds = [&[opcode::EXPIRY_S][..], &1_700_000_000u32.to_le_bytes()].concat();
    let before = [&[opcode::EXPIRY_S][..], &(-5i32).to_le_bytes()].concat();
    let items = [
        seconds,
        string_entry("a", "1"),
        string_entry("b", "2"),
        before,
        string_entry("c", "3"),
        at_millis(-1),
        string_entry("d", "4"),
        at_millis(-2),
        string_entry("e", "5"),
        at_millis(5),
        b"\x02\x05empty\x00".to_vec(),
        string_entry("f", "6"),
    ];
    check(
        &items.concat(),
        &[
            "0/a @1700000000000 [0, 10] string 1",
            "0/b [0, 5] string 2",
            "0/c @1 [0, 10] string 3",
            "0/d [0, 14] string 4",
            "0/e @1 [0, 14] string 5",
            "Empty { database: 0, key: [101, 109, 112, 116, 121], kind: 2 }",
            "0/f [0, 5] string 6",
        ],
    );
}

#[test]
fn a_file_of_an_old_version_has_no_checksum() {
    let (seen, end) = read(b"REDIS0003\xfe\x00\x00\x01a\x01b\xff");
    assert_eq!((seen, end), (vec!["db 0".into(), "0/a [0, 5] string b".into()], Ok(Checksum::Absent)));
}

#[test]
fn supported_versions_match_those_of_payloads() {
    for version in 1..=18 {
        let file = seal(format!("REDIS{version:04}").into_bytes());
        let expected = if version < 5 { Checksum::Absent } else { Checksum::Valid };
        assert_eq!(read(&file), (vec![], Ok(expected)), "{version}");
    }
    for magic in ["VALKEY080", "VALKEY081", "VALKEY082"] {
        assert_eq!(read(&seal(start(magic))), (vec![], Ok(Checksum::Valid)));
    }
    let newer = "format version 80 of Redis is unknown; Larder knows 1 to 17 of Redis, and 80 to 81 of Valkey";
    for (magic, expected) in [
        ("REDIS0080", newer),
        ("REDIS0000", "format version 0 of Redis is unknown"),
        ("VALKEY011", "format version 11 of Valkey is unknown"),
        ("VCS\x01\x01\0\x01", "the file is compressed as a whole"),
        ("REDIS+011", "this is not an RDB file"),
        ("VALKEYxxx", "this is not an RDB file"),
        ("PK\u{3}\u{4}", "this is not an RDB file"),
        ("REDIX", "this is not an RDB file"),
    ] {
        let message = refused(&seal(start(magic)));
        assert!(message.starts_with(expected), "{magic}: {message}");
    }
    assert_eq!(refused(b""), "the file is empty");
}

#[test]
fn items_of_valkey_require_its_version() {
    let import = [&[opcode::SLOT_IMPORT][..], &text(b"job"), b"\x02\x00\x05\x40\x40\x40\x41"].concat();
    let hash = b"\x16\x01h\x01\x01f\x01v\x00\x20\x4a\xa9\xd1\x01\x00\x00".to_vec();
    let (seen, end) = read(&seal([start("VALKEY080"), import.clone(), hash].concat()));
    assert_eq!(end, Ok(Checksum::Valid));
    assert_eq!(seen, ["SlotImport([106, 111, 98])", r#"0/h [22, 16] hash listpackex: "f"="v"@2000000000000"#]);
    assert_eq!(refused(&sealed(&import)), "at byte 9: an item with the unknown opcode 243");
}

#[test]
fn unknown_items_are_named_in_errors() {
    let items = string_entry("a", "1");
    let with = |more: &[u8]| refused(&sealed(&[&items, more].concat()));
    assert_eq!(with(b"\xf6"), "at byte 14: an item with the unknown opcode 246");
    assert_eq!(with(b"\xf1"), "at byte 14: an item with the unknown opcode 241");
    assert_eq!(with(b"\x63\x01k"), "at byte 14: a value of the unknown type 99 (key \"k\")");
    let command = refused(&seal([&b"VALKEY081"[..], b"\xf2*1\r\n$8\r\nFLUSHALL\r\n"].concat()));
    assert!(command.starts_with("at byte 9: a command, as Valkey writes them"), "{command}");
}

#[test]
fn newer_versions_are_read_as_far_as_they_are_known() {
    let read = |magic: &str, items: &[u8]| {
        let mut reader = FileReader::new(RdbLimits::default());
        reader.feed(&seal([magic.as_bytes(), items].concat()));
        std::iter::from_fn(|| match reader.next() {
            Ok(RdbEvent::End(_)) => None,
            Ok(event) => Some(describe_event(&event)),
            Err(error) => Some(error.to_string()),
        })
        .take(2)
        .collect::<Vec<_>>()
    };
    assert_eq!(read("REDIS0017", &string_entry("a", "1")), ["0/a [0, 5] string 1"]);
    assert_eq!(read("VALKEY082", &string_entry("a", "1")), ["0/a [0, 5] string 1"]);
    let items = [string_entry("a", "1"), b"\x63\x01k".to_vec()].concat();
    assert_eq!(read("REDIS0017", &items)[1], "at byte 14: a value of the unknown type 99 (key \"k\")");
    // The numbers of newer types depend on the server.
    let hash = b"\x18\x01k\0\0\0\0\0\0\0\0\x01\x00\x01f\x01v";
    assert_eq!(read("REDIS0017", hash), ["0/k [24, 17] hash listpack: \"f\"=\"v\""]);
    assert_eq!(read("VALKEY082", hash)[0], "at byte 9: a value of the unknown type 24 (key \"k\")");
}

#[test]
fn keys_of_other_types_are_skipped() {
    let series =
        [&b"\x07\x03doc\x81"[..], &ModuleType::new(b"TSDB-TYPE", 3).0.to_be_bytes(), b"\x05\x02{}\x00"].concat();
    let array = b"\x1c\x02ar\x05\x01\x09\x05\x03\x05hello\x40\x46\x00\xc0\x07\x40\x47\x01\x0c\0\0\0\0\0\0\0\
                  \x40\x48\x02\0\0\0\0\0\0\xf8\x3f\x40\x49\x03\x00";
    let items = [series, at_millis(9), array.to_vec(), string_entry("a", "1")].concat();
    let (seen, end) = read(&seal([start("REDIS0014"), items].concat()));
    assert_eq!(end, Ok(Checksum::Valid));
    assert_eq!(
        seen,
        [
            &format!(
                "Unsupported {{ database: 0, key: [100, 111, 99], value: Module({:?}) }}",
                ModuleType::new(b"TSDB-TYPE", 3)
            ),
            "Unsupported { database: 0, key: [97, 114], value: Array }",
            "0/a [0, 5] string 1",
        ]
    );
    let paths = b"\x17\x01p\x02\x01/\x01\x01f\x01v\x02/a\x00";
    let (seen, _) = read(&seal([start("VALKEY081"), paths.to_vec()].concat()));
    assert_eq!(seen, ["Unsupported { database: 0, key: [112], value: PathHash }"]);
}

#[test]
fn metadata_of_modules_precedes_a_key() {
    let metadata = b"\xf3\x02abcd\x02\x05\x00efgh\x05\x02xy\x00";
    let items = [at_millis(7), metadata.to_vec(), string_entry("a", "1")].concat();
    let (seen, end) = read(&seal([start("REDIS0013"), items].concat()));
    assert_eq!((seen, end), (vec!["KeyMetadata".into(), "0/a @7 [0, 32] string 1".into()], Ok(Checksum::Valid)));
}

#[test]
fn errors_name_the_position_and_the_key() {
    let damaged = [at_millis(7), b"\x0d\x03foo\x05world".to_vec()].concat();
    let message = refused(&sealed(&[string_entry("a", "1"), damaged].concat()));
    assert_eq!(message, "at byte 14: a truncated or inconsistent value (key \"foo\")");
    let long = [b"\x01".to_vec(), text(&[0xff; 100]), vec![0x82]].concat();
    let message = refused(&sealed(&long));
    assert!(message.contains(r#"(key "\xff\xff"#) && message.ends_with("...)") && message.len() < 400, "{message}");
}

#[test]
fn a_wrong_checksum_is_reported_and_zero_means_none() {
    let mut file = everything();
    let at = file.len() - 8;
    file[at] ^= 1;
    assert!(refused(&file).contains("the checksum is"), "{}", refused(&file));
    file[at..].fill(0);
    assert_eq!(read(&file).1, Ok(Checksum::Absent));
}

#[test]
fn bytes_after_the_end_are_ignored() {
    let mut reader = FileReader::new(RdbLimits::default());
    reader.feed(&sealed(b""));
    reader.feed(b"*1\r\n");
    for _ in 0..2 {
        assert!(matches!(reader.next(), Ok(RdbEvent::End(Checksum::Valid))));
    }
    assert_eq!((reader.unread(), reader.offset()), (&b"*1\r\n"[..], 18));
    assert_eq!(reader.end_of_input(), Ok(Checksum::Valid));
}

#[test]
fn a_file_truncated_anywhere_is_rejected() {
    let file = everything();
    for end in 1..file.len() {
        let (_, read) = read_in(&file[..end], usize::MAX);
        let error = read.expect_err("it is cut short");
        assert_eq!(error.problem, FileProblem::Truncated { end: end as u64 }, "{error}");
    }
    assert_eq!(refused(&file[..20]), "the file ends at byte 20, inside the item that begins at byte 9");
    let entry = file.windows(8).position(|bytes| bytes == b"greeting").expect("it is there");
    let begin = entry - 2;
    assert_eq!(
        refused(&file[..entry + 8]),
        format!("the file ends at byte {}, inside the item that begins at byte {begin} (key \"greeting\")", entry + 8)
    );
    assert_eq!(
        refused(&file[..begin]),
        format!("the file ends at byte {begin}, where another item or the end marker is missing")
    );
}

#[test]
fn every_flipped_bit_is_detected() {
    let file = everything();
    // The version is skipped, since some others have no checksum.
    for bit in (0..5 * 8).chain(9 * 8..file.len() * 8) {
        let mut damaged = file.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        // No single bit changes this checksum to zero.
        assert!(read_in(&damaged, usize::MAX).1.is_err(), "bit {bit}");
    }
    // Without a checksum, damage may stay undetected but must do no harm.
    let sum = file.len() - 8;
    for bit in 0..sum * 8 {
        let mut damaged = file.clone();
        damaged[sum..].fill(0);
        damaged[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(read_in(&damaged, usize::MAX), read_in(&damaged, 5), "bit {bit}");
    }
}

#[test]
fn announced_sizes_take_no_memory() {
    let huge = b"\x81\x10\0\0\0\0\0\0\0";
    for kind in [0u8, 1, 2, 3, 4, 5, 11, 14, 18, 21, 22, opcode::AUX, opcode::LIBRARY] {
        let key: &[u8] = if kind < opcode::FIRST { b"\x01k" } else { b"" };
        let mut reader = FileReader::new(RdbLimits::default());
        reader.feed(&[b"REDIS0012", &[kind][..], key, huge, huge].concat());
        assert!(matches!(reader.next(), Ok(RdbEvent::NeedMore)), "{kind}");
        for _ in 0..1000 {
            reader.feed(b"\x00");
            assert!(!matches!(reader.next(), Ok(RdbEvent::Entry(_) | RdbEvent::End(_))), "{kind}");
        }
        assert!(reader.window.capacity() < 10_000, "{kind}");
        assert!(reader.end_of_input().is_err());
    }
}

#[test]
fn the_window_keeps_only_unread_bytes() {
    let entry = string_entry("key", &"value, and a longer one ".repeat(3));
    let mut reader = FileReader::new(RdbLimits::default());
    reader.feed(b"REDIS0011");
    for _ in 0..1000 {
        reader.feed(&entry);
        assert!(matches!(reader.next(), Ok(RdbEvent::Entry(_))));
        assert!(matches!(reader.next(), Ok(RdbEvent::NeedMore)));
    }
    assert!(reader.window.capacity() < 8 * entry.len());
}

fn packed(texts: &[&str]) -> Vec<u8> {
    text(&super::super::listpack::collect(texts.iter().map(|text| Element::of(text.as_bytes()))))
}

/// A file of Redis 8.10 in which the template 7 has the fields `a` and `bb`.
fn with_template(items: &[u8]) -> Vec<u8> {
    seal([&b"REDIS0015\xf2\x07\x02\x01a\x02bb"[..], items].concat())
}

#[test]
fn hashes_with_templates_are_loaded_as_ordinary_hashes() {
    let names = packed(&["a", "bb"]);
    let values = packed(&["7", "1", "x"]);
    for entry in [
        [&b"\x1d\x01k\x00"[..], &names, &values].concat(),
        [&b"\x1d\x01k\x01\x02\x01a\x02bb"[..], &values].concat(),
        [&b"\x1e\x01k"[..], &values].concat(),
        [&b"\x1f\x01k\x00"[..], &names, b"\xc0\x01\x01x"].concat(),
        b"\x1f\x01k\x01\x02\x01a\x02bb\xc0\x01\x01x".to_vec(),
        b"\x20\x01k\x07\xc0\x01\x01x".to_vec(),
    ] {
        let expected = format!(r#"0/k [{}, {}] hash listpack: "a"="1" "bb"="x""#, entry[0], entry.len());
        assert_eq!(read(&with_template(&entry)), (vec![expected], Ok(Checksum::Valid)));
        // A payload has no templates. Redis replicates it without a checksum.
        let payload = [&entry[..1], &entry[3..], b"\x0f\0\0\0\0\0\0\0\0\0"].concat();
        let restored = super::super::restore(&payload, &RdbLimits::default());
        assert_eq!(restored.is_ok(), matches!(entry[0], 0x1d | 0x1f), "{}", entry.escape_ascii());
    }
}

#[test]
fn templates_that_do_not_fit_their_hashes_are_refused() {
    for item in [
        b"\xf2\x07\x01\x01c".to_vec(),
        b"\xf2\x08\x00".to_vec(),
        b"\xf2\x08\x02\x01c\x01c\x20\x01k\x08\x01x\x01y".to_vec(),
        b"\x20\x01k\x08\x01x\x01y".to_vec(),
        b"\x1f\x01k\x02".to_vec(),
        b"\x1f\x01k\x01\x00".to_vec(),
        [&b"\x1e\x01k"[..], &packed(&["7", "1"])].concat(),
        [&b"\x1e\x01k"[..], &packed(&["7", "1", "2", "3"])].concat(),
        [&b"\x1e\x01k"[..], &packed(&["-1", "1", "2"])].concat(),
    ] {
        let message = refused(&with_template(&item));
        assert!(message.contains("inconsistent value"), "{}: {message}", item.escape_ascii());
    }
    let endless = b"REDIS0015\xf2\x07\x81\xff\xff\xff\xff\xff\xff\xff\xff\x01a";
    assert!(refused(endless).starts_with("the file ends"));
}
