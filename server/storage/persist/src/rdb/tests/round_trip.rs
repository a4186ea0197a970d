//! Random values of all types and sizes keep their content and encoding when they are dumped and loaded.

use super::super::file::{Checksum, FileReader, RdbEvent};
use super::*;
use larder_testing::{Random, lookalikes, random_text};
use larder_types::bloom::{Bloom, ItemHashes};
use larder_types::hash::ExpiryUpdate;
use larder_types::list::{List, ListEnd};
use larder_types::object::CollectionType;
use larder_types::set::Set;
use larder_types::stream::{NewId, NodeLimits};
use larder_types::zset::{InsertOutcome, ZSet};
use std::collections::BTreeSet;

/// Limits that values of a few dozen elements exceed, so that all encodings occur.
pub(super) fn limits() -> RdbLimits {
    RdbLimits {
        hash: hash::HashLimits { entries_max: 16, value_max: 64 },
        list: list::ListLimits::new(8),
        set: set::SetLimits { ints_max: 12, entries_max: 20, value_max: 64 },
        zset: zset::ZSetLimits { entries_max: 16, value_max: 64 },
        ..RdbLimits::default()
    }
}

/// A text that is rarely too long for a compact encoding.
fn word(random: &mut Random) -> Vec<u8> {
    let mut word = random_text(random);
    if random.below(10) > 0 {
        word.truncate(60);
    }
    word
}

/// An object of a random type with up to about forty elements.
pub(super) fn draw(random: &mut Random) -> Object {
    let limits = limits();
    let most = [8, 40][random.below(2)];
    let count = 1 + random.below(most);
    match random.below(6) {
        0 => draw_hash(random, count, &limits).into_object(),
        1 => {
            let mut list = List::new();
            (0..count).for_each(|_| list.push(ListEnd::Tail, [&*word(random)].into_iter(), &limits.list));
            list.into_object()
        }
        2 => {
            let mut set = Set::new();
            let has_words = random.below(2) == 0;
            for _ in 0..count {
                let number = ((random.next() as i64) >> random.below(64)).to_string().into_bytes();
                set.add(&if has_words { word(random) } else { number }, &limits.set);
            }
            set.into_object()
        }
        3 => {
            let mut zset = ZSet::new();
            for _ in 0..count {
                let score = match random.below(4) {
                    0 => (random.next() as i64 >> random.below(64)) as f64,
                    1 => f64::from_bits(random.next()),
                    2 => random.below(1000) as f64 / 8.0,
                    _ => [f64::INFINITY, f64::NEG_INFINITY, 0.0, 1.0][random.below(4)],
                };
                if !score.is_nan() {
                    zset.insert(&word(random), score, &limits.zset);
                }
            }
            zset.insert(b"one", 1.0, &limits.zset);
            zset.into_object()
        }
        4 => draw_stream(random, count).into_object(),
        _ => draw_filter(random, count).into_object(),
    }
}

fn draw_filter(random: &mut Random, count: usize) -> Bloom {
    let expansion = [None, Some(1), Some(3)][random.below(3)];
    let capacity = if expansion.is_some() { 1 + random.below(20) } else { count };
    let mut bloom = Bloom::reserve(capacity as u64, 0.1, expansion).expect("it is small");
    for _ in 0..count {
        let item = ItemHashes::of(&word(random));
        if !bloom.contains(item) {
            bloom.add(item).expect("there is room, or it grows");
        }
    }
    bloom
}

fn draw_hash(random: &mut Random, count: usize, limits: &RdbLimits) -> Hash {
    let mut hash = Hash::new();
    let expires = random.below(2) == 0;
    for _ in 0..count {
        let field = word(random);
        hash.set(&field, &word(random), ExpiryUpdate::Clear, &limits.hash);
        if expires && random.below(2) == 0 {
            hash.set_expiry(&field, Some(1 + random.next() % (1 << (1 + random.below(47)))));
        }
    }
    hash
}

fn draw_stream(random: &mut Random, count: usize) -> Stream {
    let mut stream = Stream::new();
    let limits = NodeLimits { bytes_max: 4096, entries_max: 1 + random.below(10) };
    let mut ids = Vec::new();
    for _ in 0..count {
        let words: Vec<_> =
            (0..2 * random.below(4)).map(|at| if at == 0 { b"f".to_vec() } else { word(random) }).collect();
        let pairs = words.as_chunks::<2>().0.iter().map(|pair| (&pair[0][..], &pair[1][..]));
        let ms = 1000 + random.below(50) as u64;
        if let Ok(id) = stream.log_mut().append(NewId::AutoSeq(ms), pairs, ms, limits) {
            ids.push(id);
        }
    }
    for name in [&b"g1"[..], b"", b"another"].into_iter().take(random.below(4)) {
        let read = (random.below(2) == 0).then(|| random.below(100) as u64);
        stream.create_group(name, ids[random.below(ids.len())], read);
        let mut group = stream.group_mut(name).expect("it was just made");
        group.set_last_id(StreamId::MIN, read);
        for _ in 0..random.below(4) {
            let (consumer, _) = group.find_or_add_consumer(&word(random), random.below(100) as i64);
            let now_ms = (random.next() >> (1 + random.below(63))) as i64;
            group.read_new(consumer, random.below(8), false, now_ms, |_| {});
        }
    }
    for id in ids {
        if random.below(5) == 0 {
            stream.log_mut().delete(id);
        }
    }
    stream
}

#[test]
fn values_of_all_types_round_trip() {
    for seed in 0..1500 {
        let object = draw(&mut Random::new(seed));
        for compress in [false, true] {
            let payload = dump(&object, compress);
            assert_eq!(payload[0], type_byte(&object, RdbVersion::V11), "seed {seed}");
            let restored = restore(&payload, &limits()).map(|value| describe(&value));
            // A hash table stays one after removals, and a list may consist of more chunks than necessary.
            let expected = describe_object(&object);
            assert_eq!(restored.as_deref(), Ok(&*expected), "seed {seed}");
        }
    }
}

/// Each collection exceeds the limits of its compact encoding, word by word.
#[test]
fn similar_words_stay_distinct_in_all_encodings() {
    let (limits, most) = (limits(), 24);
    for first in (0..lookalikes::COUNT).step_by(most) {
        let (mut hash, mut list, mut set, mut zset) = (Hash::new(), List::new(), Set::new(), ZSet::new());
        let mut model = BTreeSet::new();
        for word in (first..first + most).map(lookalikes::word) {
            let is_new = model.insert(word.clone());
            assert_eq!(hash.set(&word, &word, ExpiryUpdate::Clear, &limits.hash), is_new, "{}", word.escape_ascii());
            assert_eq!(set.add(&word, &limits.set), is_new, "{}", word.escape_ascii());
            assert_eq!(
                zset.insert(&word, 1.0, &limits.zset) == InsertOutcome::Added,
                is_new,
                "{}",
                word.escape_ascii()
            );
            if is_new {
                list.push(ListEnd::Tail, [&*word].into_iter(), &limits.list);
            }
            assert!(zset.iter().map(|(member, _)| member.to_vec()).eq(model.iter().cloned()));
            assert!(model.iter().all(|word| hash.get(word, 0).is_some_and(|entry| entry.value == Element::of(word))));
            assert!(model.iter().all(|word| set.contains(word) && list.find(word).is_some()));
            assert_eq!([hash.len(), list.len(), set.len()], [model.len(); 3]);
            let objects = [
                hash.clone().into_object(),
                list.clone().into_object(),
                set.clone().into_object(),
                zset.clone().into_object(),
            ];
            for object in objects {
                let restored = restore(&dump(&object, true), &limits).map(|value| describe(&value));
                assert_eq!(restored, Ok(describe_object(&object)));
            }
        }
    }
}

#[test]
fn values_of_all_types_round_trip_through_a_file_in_pieces() {
    for seed in 0..200 {
        let mut random = Random::new(seed);
        let objects: Vec<Object> = (0..5).map(|_| draw(&mut random)).collect();
        let mut file = b"REDIS0012".to_vec();
        for (number, object) in objects.iter().enumerate() {
            file.push(type_byte(object, RdbVersion::V11));
            push_string(&mut file, &[number as u8], true);
            push_body(&mut file, object, RdbVersion::V11, random.below(2) == 0);
        }
        file.push(255);
        let sum = crc64(0, &file);
        file.extend_from_slice(&sum.to_le_bytes());

        let mut reader = FileReader::new(limits());
        let (mut rest, mut seen) = (&file[..], Vec::new());
        let end = loop {
            match reader.next().expect("the file is valid") {
                RdbEvent::Entry(entry) => seen.push(describe(&entry.value)),
                RdbEvent::End(checksum) => break checksum,
                _ => {
                    assert!(!rest.is_empty(), "the file is complete, but the parser needs more bytes: seed {seed}");
                    let (piece, later) = rest.split_at(rest.len().min(1 + random.below(1000)));
                    reader.feed(piece);
                    rest = later;
                }
            }
        };
        let expected: Vec<String> = objects.iter().map(describe_object).collect();
        assert_eq!((seen, end), (expected, Checksum::Valid), "seed {seed}");
    }
}

#[test]
fn loaded_values_are_dumped_as_the_same_bytes() {
    for seed in 0..500 {
        let object = draw(&mut Random::new(seed));
        if matches!(object.encoding(), "hashtable" | "listpackex") {
            continue; // Tables have no order of their own, and among fields of one expiry neither has a listpack.
        }
        let payload = dump(&object, true);
        let Ok(RdbValue::Object(restored)) = restore(&payload, &limits()) else { panic!("seed {seed}") };
        assert_eq!(dump(&restored, true), payload, "seed {seed}");
    }
}

#[test]
fn a_long_list_element_has_its_own_chunk() {
    let limits = RdbLimits { list: list::ListLimits::new(-1), ..limits() };
    let mut list = List::new();
    let long = vec![b'x'; 5000];
    list.push(ListEnd::Tail, [&b"a"[..], &long, b"b"].into_iter(), &limits.list);
    let object = list.into_object();
    let payload = dump(&object, true);
    assert_eq!(payload[..4], [value_type::LIST_QUICKLIST_2, 3, 2, 10]);
    let restored = restore(&payload, &limits).map(|value| describe(&value));
    assert_eq!(restored, Ok(describe_object(&object)));
}

#[test]
fn fields_that_expire_come_first_in_a_listpack() {
    let mut hash = Hash::new();
    for (field, expiry) in [(b"a", None), (b"b", Some(9)), (b"c", Some(5))] {
        hash.set(field, b"v", ExpiryUpdate::Clear, &limits().hash);
        hash.set_expiry(field, expiry);
    }
    let expected =
        b"\x19\x05\0\0\0\0\0\0\0\x1f\x1f\0\0\0\x09\0\x81c\x02\x81v\x02\x05\x01\x81b\x02\x81v\x02\x09\x01\x81a\x02\
                     \x81v\x02\0\x01\xff";
    assert_eq!(body(&dump(&hash.into_object(), true)), expected);
}

#[test]
fn a_hash_without_remaining_expiries_is_written_as_a_plain_one() {
    let mut hash = Hash::new();
    hash.set(b"a", b"v", ExpiryUpdate::Clear, &limits().hash);
    hash.set_expiry(b"a", Some(5));
    hash.set_expiry(b"a", None);
    assert_eq!(
        (hash.encoding(), type_byte(&hash.into_object(), RdbVersion::V11)),
        ("listpackex", value_type::HASH_LISTPACK)
    );
}
