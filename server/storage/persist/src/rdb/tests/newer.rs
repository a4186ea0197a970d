//! What is new in Redis 8.6 and 8.8 (versions 13 and 14), and values that contradict themselves and are loaded like in
//! Redis.

use super::*;

/// Loads a payload of redis-server, and returns the value and the notes.
fn loaded(digits: &str) -> (String, Vec<LoadNote>) {
    let payload = from_hex(digits);
    let (body, version) = check_footer(&payload, false).expect("it is Redis's own");
    let mut reader = RdbReader::new(&body[1..], version);
    let value = reader.value(body[0], &RdbLimits::default()).expect("it is Redis's own");
    assert!(reader.rest().is_empty());
    (describe(&value), reader.into_notes())
}

/// Loads an uncompressed payload of redis-server, and checks that it is written as the same bytes.
fn restored_and_dumped_alike(digits: &str) -> RdbValue {
    let payload = from_hex(digits);
    let value = restore(&payload, &RdbLimits::default()).expect("it is Redis's own");
    let RdbValue::Object(object) = &value else { panic!("it is a stream") };
    assert_eq!(body(&dump(object, false)), body(&payload));
    value
}

/// Loads a stream, and returns its notes.
fn notes_of(kind: u8, parts: &[&[u8]]) -> Vec<LoadNote> {
    let body = parts.concat();
    let mut reader = RdbReader::new(&body, VERSION);
    let value = reader.value(kind, &RdbLimits::default());
    assert!(value.is_ok(), "{}", body.escape_ascii());
    reader.into_notes()
}

#[test]
fn released_entries_get_a_consumer_only_for_older_servers() {
    let stream = "1b011000000000000000010000000000000001333300000014000301000101018166020001020100010001817602040102010101\
                  000181760204010201020100018176020401ff0303010101000003010167030103030000000000000001000000000000000\
                  10e638aa8a201000001000000000000000200000000000000010000000000000000010000000000000003000000000000000\
                  10000000000000000000205616c6963650e638aa8a20100000e638aa8a2010000010000000000000001000000000000000\
                  103626f620f638aa8a20100000f638aa8a20100000002000000000000000200000000000000010000000000000003000000\
                  0000000001406440640000000e006b0dbbe9e197a679";
    assert_eq!(loaded(stream).1, []);
    let value = restored_and_dumped_alike(stream);
    let portable = dump_for_replicas(&value);
    assert_eq!(portable[0], value_type::STREAM_LISTPACKS_2);
    let text = describe(&restore(&portable, &RdbLimits::default()).unwrap());
    let (_, group) = text.split_once("\n group ").expect("it has a group");
    assert_eq!(
        group,
        "g 3-1 read Some(3)\n  1-1 alice 1798123971342 x1\n  2-1  0 x1\n  3-1  0 x0\
         \n  consumer  0 Some(0) 2-1 3-1\n  consumer alice 1798123971342 Some(1798123971342) 1-1\
         \n  consumer bob 1798123971343 Some(1798123971343) "
    );
}

#[test]
fn streams_keep_their_idempotent_producers() {
    let stream = "1b0110000001a2a88a6310000000000000000028280000000f00020100010101816602000102010001000181760204010201000\
                  101018177020401ff0281000001a2a88a63100181000001a2a88a6310000000020040644064020570726f64310104696964318\
                  1000001a2a88a6310000570726f643201109ff979421369c95c29d233cd34464be881000001a2a88a63100102010e0022910dc\
                  ee5950bc3";
    let (text, notes) = loaded(stream);
    assert!(text.ends_with("\n  1798123971344-0 f=v\n  1798123971344-1 f=w"), "{text}");
    assert_eq!(notes, []);
    restored_and_dumped_alike(stream);
    // From Redis 8.6, whose groups have no released entries.
    let older = seal(
        &from_hex(
            "1a0110000000000000000100000000000000011d1d0000000a0001010001010181660200010201000100018176020401ff0101010101\
             000001010167010101010000000000000001000000000000000132a27ea8a20100000101016332a27ea8a201000032a27ea8a2010000\
             010000000000000001000000000000000140644064000000",
        ),
        13,
    );
    let restored = restore(&older, &RdbLimits::default()).map(|value| describe(&value));
    assert!(restored.is_ok_and(|text| text.contains("\n  1-1 c 1798123201074 x1")));
    // It has no producers, so it is written for Redis 7.
    let Ok(RdbValue::Object(object)) = restore(&older, &RdbLimits::default()) else { panic!("it is a stream") };
    assert_eq!(type_byte(&object, RdbVersion::V11), value_type::STREAM_LISTPACKS_3);
}

#[test]
fn other_types_and_metadata_of_modules_are_recognized() {
    for (digits, value) in [
        ("1c030005030568656c6c6f06010c000000000000000702000000000000f83f0e001c5cd6efff6d55a5", "type array"),
        (
            "0781bde72da2bb1eb4000203020102500102000504656c656d05032a557f0206020102800100000002000220020002813f4d41b2406f7\
             751000e005c86f075b33a35d8",
            "module type vectorset",
        ),
    ] {
        let payload = from_hex(digits);
        assert!(matches!(restore(&payload, &RdbLimits::default()), Err(RestoreError::Type(_))));
        let Err(RdbValueError::Unsupported(found)) =
            RdbReader::new(&payload[1..], 14).value(payload[0], &RdbLimits::default())
        else {
            panic!("{digits}")
        };
        assert_eq!(found.to_string(), value);
    }
    let metadata = b"\xf3\x01abcd\x05\x02xy\x00\x00\x05hello";
    assert_eq!(load(metadata, 13).as_deref(), Ok("string hello"));
    assert_eq!(load(metadata, 12), Err(RestoreError::Format));
    assert_eq!(load(&metadata[..9], 13), Err(RestoreError::Format));
}

/// A stream with the entry 5-1: its node, whose header counts `live` entries.
fn node(live: u8) -> Vec<u8> {
    let mut node = b"\x10\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01".to_vec();
    let elements = [live, 0, 1, 0x81, b'f', 0, 2, 0, 0, 0x81, b'v', 4];
    let mut listpack = b"\0\0\0\0\x0a\0".to_vec();
    let mut rest = &elements[..];
    while let Some(&first) = rest.first() {
        let (element, later) = rest.split_at(if first == 0x81 { 2 } else { 1 });
        listpack.extend(element);
        listpack.push(element.len() as u8);
        rest = later;
    }
    listpack.push(0xff);
    listpack[0] = listpack.len() as u8;
    push_string(&mut node, &listpack, false);
    [vec![1], node].concat()
}

#[test]
fn streams_that_contradict_themselves_are_loaded_with_a_note() {
    const COUNTERS: &[u8] = b"\x05\x01\x00\x00\x01";
    const PENDING: &[u8] = b"\x01\0\0\0\0\0\0\0\x05\0\0\0\0\0\0\0\x01\x07\0\0\0\0\0\0\0\x01";
    let kind = value_type::STREAM_LISTPACKS_2;
    assert_eq!(notes_of(kind, &[&node(1), b"\x01\x05\x01", COUNTERS, b"\x00"]), []);
    // The header of the node has another count than the node.
    assert_eq!(notes_of(kind, &[&node(9), b"\x01\x05\x01", COUNTERS, b"\x00"]), []);
    assert_eq!(
        notes_of(kind, &[&node(1), b"\x07\x05\x01", COUNTERS, b"\x00"]),
        [LoadNote::StreamLength { stored: 7, entries: 1 }]
    );
    assert_eq!(notes_of(kind, &[&node(1), b"\x01\x04\x00", COUNTERS, b"\x00"]), [LoadNote::StreamLastId]);
    let group = [&b"\x01\x01g\x05\x01\x01"[..], PENDING, b"\x00"].concat();
    assert_eq!(notes_of(kind, &[&node(1), b"\x01\x05\x01", COUNTERS, &group]), [LoadNote::NoConsumer { entries: 1 }]);
}

#[test]
fn the_first_of_duplicate_elements_is_kept_with_a_note() {
    let listpack = |texts: &[&str]| listpack::collect(texts.iter().map(|text| Element::of(text.as_bytes())));
    for (kind, texts, expected) in [
        (value_type::SET_LISTPACK, &["a", "b", "a"][..], r#"set listpack: "a" "b""#),
        (value_type::HASH_LISTPACK, &["a", "1", "b", "2", "a", "3"], r#"hash listpack: "a"="1" "b"="2""#),
        (value_type::ZSET_LISTPACK, &["a", "1", "b", "2", "a", "3"], "zset listpack: a=1 b=2"),
    ] {
        let mut body = Vec::new();
        push_string(&mut body, &listpack(texts), false);
        let mut reader = RdbReader::new(&body, VERSION);
        let value = reader.value(kind, &RdbLimits::default()).map(|value| describe(&value));
        assert_eq!((value.as_deref(), reader.into_notes()), (Ok(expected), vec![LoadNote::Duplicates]));
    }
}
