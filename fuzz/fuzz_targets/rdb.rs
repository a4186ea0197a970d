//! Fuzzes the RDB reader with items of any length, damaged valid files (from the corpus) and arbitrary bytes,
//! in pieces of any size.
//!
//! Nothing may panic, the result must not depend on the pieces, and no byte may be lost or counted twice.

#![no_main]

use larder_base::crc64::crc64;
use larder_persist::rdb::file::{Checksum, FileError, FileReader, RdbEntry, RdbEvent};
use larder_persist::rdb::{RdbLimits, RdbValue, RdbVersion, dump_object, dump_string, push_length, push_string};
use libfuzzer_sys::arbitrary::{Result, Unstructured};
use libfuzzer_sys::fuzz_target;

const ITEMS_MAX: usize = 32;

/// The first bytes of items other than entries.
const OPCODES: [u8; 14] = [242, 243, 244, 245, 246, 247, 248, 249, 250, 251, 252, 253, 254, 255];

const MAGICS: [&[u8]; 9] = [
    b"REDIS0003",
    b"REDIS0006",
    b"REDIS0009",
    b"REDIS0011",
    b"REDIS0012",
    b"REDIS0015",
    b"REDIS0017",
    b"VALKEY080",
    b"VALKEY081",
];

fuzz_target!(|input: &[u8]| {
    // The input may end early, which is not an error.
    let _ = run(Unstructured::new(input));
});

fn run(mut input: Unstructured<'_>) -> Result<()> {
    let is_raw = input.ratio(1, 3)?;
    let mut pieces = Vec::new();
    for _ in 0..input.int_in_range(1..=8)? {
        pieces.push(1 + usize::from(input.arbitrary::<u8>()?));
    }
    let mut file = Vec::new();
    if !is_raw {
        file.extend_from_slice(input.choose(&MAGICS)?);
        for _ in 0..input.int_in_range(0..=ITEMS_MAX)? {
            push_item(&mut file, &mut input)?;
        }
        if input.ratio(1, 2)? {
            file.push(255);
            file.extend(crc64(0, &file).to_le_bytes());
        }
    }
    file.extend_from_slice(input.take_rest());
    let whole = read(&file, &[usize::MAX]);
    assert_eq!(read(&file, &pieces), whole, "pieces of {pieces:?}");
    Ok(())
}

/// Writes a possible item, with arbitrary lengths.
fn push_item(file: &mut Vec<u8>, input: &mut Unstructured<'_>) -> Result<()> {
    match input.int_in_range(0..=5)? {
        0 => file.extend_from_slice(input.arbitrary()?),
        1 => file.push(*input.choose(&OPCODES)?),
        2 => push_length(file, input.arbitrary()?),
        3 => push_string(file, input.arbitrary()?, input.arbitrary()?),
        4 => {
            // A valid string and its key.
            file.push(0);
            push_string(file, input.arbitrary()?, false);
            push_string(file, input.arbitrary()?, true);
        }
        _ => {
            // A type, a key, and a possible value.
            file.push(input.int_in_range(0..=29)?);
            push_string(file, input.arbitrary()?, false);
            push_length(file, input.int_in_range(0..=9)?);
            for _ in 0..input.int_in_range(0..=9)? {
                push_string(file, input.arbitrary()?, input.arbitrary()?);
            }
        }
    }
    Ok(())
}

/// Reads a file in pieces of these sizes, repeated as needed. Returns a description of all items.
fn read(file: &[u8], pieces: &[usize]) -> (Vec<String>, std::result::Result<Checksum, FileError>) {
    let mut reader = FileReader::new(RdbLimits::default());
    let (mut seen, mut rest) = (Vec::new(), file);
    for &piece in pieces.iter().cycle() {
        let (now, later) = rest.split_at(piece.min(rest.len()));
        reader.feed(now);
        rest = later;
        loop {
            assert!(reader.offset() as usize + reader.unread().len() + rest.len() == file.len(), "no byte is lost");
            match reader.next() {
                Ok(RdbEvent::NeedMore) => break,
                Ok(RdbEvent::End(checksum)) => return (seen, Ok(checksum)),
                Ok(event) => seen.push(describe(event)),
                Err(error) => return (seen, Err(error)),
            }
        }
        if rest.is_empty() {
            break;
        }
    }
    (seen, reader.end_of_input())
}

fn describe(event: RdbEvent) -> String {
    match event {
        RdbEvent::NeedMore | RdbEvent::End(_) => unreachable!("the caller handles these"),
        RdbEvent::Aux { name, value } => format!("aux {name:?} {value:?}"),
        RdbEvent::Database(number) => format!("database {number}"),
        RdbEvent::Resize { keys, expiring } => format!("resize {keys} {expiring}"),
        RdbEvent::Library(code) => format!("library {code:?}"),
        RdbEvent::Skipped(skipped) => format!("{skipped:?}"),
        RdbEvent::Entry(entry) => describe_entry(&entry),
    }
}

/// Describes an entry. Encoding its value again must not fail.
fn describe_entry(entry: &RdbEntry) -> String {
    let mut payload = Vec::new();
    match &entry.value {
        RdbValue::String(text) => dump_string(&mut payload, text, true),
        RdbValue::Object(object) => dump_object(&mut payload, object, RdbVersion::V11, true),
    }
    let RdbEntry { database, key, expiry_ms, idle_s, frequency, kind, bytes, notes, .. } = entry;
    format!("{database} {key:?} {expiry_ms:?} {idle_s:?} {frequency:?} {kind} {bytes} {notes:?}: {}", payload.len())
}
