//! Tests of the layout of records.

use super::*;
use larder_testing::lookalikes;
use std::sync::Arc;

/// Zeroed memory for a record.
fn block(units: usize) -> Vec<u64> {
    vec![0; units]
}

fn written(key: &[u8], value: NewValue<'_>, expiry: Option<u64>) -> Vec<u64> {
    let value = value.place();
    let units = units_for(key.len(), value.len, expiry.is_some());
    let mut memory = block(units);
    let at = NonNull::new(memory.as_mut_ptr().cast()).unwrap();
    let header = Header::record(value.shape, 3, key.len(), value.len, expiry.is_some());
    write(at, header, 3, expiry, key, value);
    assert_eq!(super::units(at), units);
    memory
}

fn at(memory: &mut [u64]) -> NonNull<u8> {
    NonNull::new(memory.as_mut_ptr().cast()).unwrap()
}

#[test]
fn written_records_can_be_read() {
    let arena = Arena::new(Arc::default());
    let mut memory = written(b"key", NewValue::Set(b"value"), Some(1_700_000_000_123));
    let at = at(&mut memory);
    assert_eq!(key(at), b"key");
    assert_eq!(value(at, &arena), ValueRef::Bytes(b"value"));
    assert_eq!(expiry(at), Some(1_700_000_000_123));
    assert_eq!(db(at), 3);
    set_expiry(at, Some(5));
    assert_eq!((expiry(at), key(at)), (Some(5), &b"key"[..]));
    set_expiry(at, None);
    assert!(expiry(at).is_none() && !has_expired(at, EXPIRY_MAX), "the word stays");
}

#[test]
fn a_record_has_room_for_its_database_and_write_time() {
    let (arena, time) = (Arena::new(Arc::default()), WriteTime::at(1_700_000_000_000));
    for (number, len) in [0, 14, 15, 16, 256, 1023].into_iter().flat_map(|n| (0..9).map(move |len| (n, len))) {
        let text = vec![b'x'; len];
        let placed = NewValue::SetAt(&text, time).place();
        let mut memory = block(placed.units(number, 3, false));
        let size = memory.len();
        let at = at(&mut memory);
        write(at, Header::record(placed.shape, number, 3, len, true), number, None, b"key", placed);
        assert_eq!((db(at), date(at), units(at)), (number, Some(time), size));
        assert_eq!(value(at, &arena), ValueRef::Bytes(&text));
    }
}

#[test]
fn a_record_matches_only_its_own_key() {
    let arena = Arena::new(Arc::default());
    let words: Vec<Vec<u8>> = (0..lookalikes::COUNT).map(lookalikes::word).collect();
    for (number, own) in words.iter().enumerate() {
        let given = &words[(number + 1) % words.len()];
        let mut memory = written(own, NewValue::Set(given), (number % 2 == 0).then_some(7));
        let (at, mut text) = (at(&mut memory), Vec::new());
        value(at, &arena).append_to(&mut text);
        assert_eq!((key(at), &text), (&own[..], given));
        for other in &words {
            assert_eq!(has_key(at, other), own == other, "{} {}", own.escape_ascii(), other.escape_ascii());
        }
    }
}

#[test]
fn integers_take_the_bytes_they_need() {
    let arena = Arena::new(Arc::default());
    for (n, width) in
        [(0, 0), (-1, 1), (127, 1), (128, 2), (-32768, 2), (70_000, 4), (-1 << 40, 8), (i64::MIN, 8), (i64::MAX, 8)]
    {
        let text = n.to_string();
        assert_eq!(NewValue::Set(text.as_bytes()).place().len, width, "{n}");
        let mut memory = written(b"k", NewValue::Set(text.as_bytes()), None);
        assert_eq!(value(at(&mut memory), &arena), ValueRef::Int(n));
    }
    let mut memory = written(b"k", NewValue::Set(b"007"), None);
    assert_eq!(value(at(&mut memory), &arena), ValueRef::Bytes(b"007"));
}

#[test]
fn long_keys_and_values_are_whole() {
    let arena = Arena::new(Arc::default());
    let long = vec![b'x'; 300_000];
    let mut memory = written(&long, NewValue::Set(&long), None);
    let at = at(&mut memory);
    assert!(key(at) == long);
    assert!(value(at, &arena) == ValueRef::Bytes(&long));
    with_heap(at, |buffer| buffer.push(b'y'));
    assert!(heap_bytes(at) > 300_000);
    assert_eq!(take_heap(at).len(), 300_001);
}
