//! Every way to change a key leaves a mark, and nothing else does.

use super::*;
use crate::{ExpiryPlan, Key, LockedKeys, NewValue, RecordHint, Store, StoreOptions};

const NOW: u64 = 1_700_000_000_000;

/// A store with the strings `a:1`, `a:2` and `b:1` in databases 0 and 1, and a lane without marks.
fn marked_store() -> (Store, MarkLane) {
    let store = Store::with_hasher(StoreOptions::default(), KeyHasher::seeded(1));
    for db in 0..2 {
        for name in ["a:1", "a:2", "b:1"] {
            change(&store, db, name, |keys, key| keys.set(key, NewValue::Set(b"old"), None));
        }
    }
    let marks = Arc::new(ChangeMarks::new(MarksMemory::private(), store.hasher()));
    store.set_marks(marks.clone());
    store.start_marking();
    (store, marks.lane(2))
}

fn change(store: &Store, db: usize, name: &str, change: impl FnOnce(&mut LockedKeys<'_>, Key<'_>)) {
    let key = store.key(name.as_bytes());
    change(&mut store.lock_one(key.place.stripe(), db, store.context(NOW)), key);
}

/// The keys that count as changed, each behind its database. `a:2` has the tag `t`.
fn changed(lane: &MarkLane) -> Vec<String> {
    let mut found = Vec::new();
    for db in 0..2 {
        for name in ["a:1", "a:2", "b:1", "missing"] {
            let tags = Vec::from_iter((name == "a:2").then(|| Box::from(&b"t"[..])));
            let key = name.as_bytes();
            if lane.has_database(db) || lane.has_key(db, key) || lane.has_group_of(db, key, &tags, name != "b:1") {
                found.push(format!("{db} {name}"));
            }
        }
    }
    found
}

#[test]
fn each_change_of_a_key_marks_it() {
    let changes: [fn(&mut LockedKeys<'_>, Key<'_>); 8] = [
        |keys, key| keys.set(key, NewValue::Set(b"longer"), None),
        |keys, key| assert!(keys.set_in_place((key, RecordHint::NONE), b"new")),
        |keys, key| assert!(keys.remove(key)),
        |keys, key| assert!(keys.take(key).is_some()),
        |keys, key| assert!(keys.set_expiry(key, Some(NOW + 1))),
        |keys, key| assert!(keys.make_stale(key, 1000)),
        |keys, key| assert_eq!(keys.tag(key, [&b"t"[..]].into_iter()), Some(1)),
        |keys, key| keys.count_change(key),
    ];
    for (number, one) in changes.into_iter().enumerate() {
        let (store, lane) = marked_store();
        change(&store, 1, "a:1", one);
        assert_eq!(changed(&lane), ["1 a:1"], "change {number}");
        lane.clear();
        assert!(changed(&lane).is_empty());
    }
}

#[test]
fn the_deletion_of_a_missing_key_marks_it_and_reads_mark_nothing() {
    let (store, lane) = marked_store();
    change(&store, 0, "a:1", |keys, key| assert!(keys.get(key).is_some()));
    change(&store, 0, "a:2", |keys, key| keys.without_marks(key, |keys| keys.set(key, NewValue::Set(b"old"), None)));
    change(&store, 0, "missing", |keys, key| assert!(!keys.remove(key)));
    assert_eq!(changed(&lane), ["0 missing"]);
}

#[test]
fn groups_are_marked_by_name() {
    let check = |invalidate: &dyn Fn(&Store), expected: &[&str]| {
        let (store, lane) = marked_store();
        invalidate(&store);
        assert_eq!(changed(&lane), expected);
    };
    let clear = |store: &Store, prefix: &[u8]| store.invalidate_prefix(1, prefix, ExpiryPlan::Gone, store.context(NOW));
    check(&|store| store.invalidate_tag(0, b"t", ExpiryPlan::Gone), &["0 a:2"]);
    check(&|store| clear(store, b"a:"), &["1 a:1", "1 a:2"]);
    check(&|store| clear(store, b"b:*i"), &["1 b:1"]);
    check(&|store| store.flush_strings(0), &["0 a:1", "0 a:2", "0 missing"]);
    check(&|store| store.flush(1), &["1 a:1", "1 a:2", "1 b:1", "1 missing"]);
    check(&|store| store.swap_databases(1, 5), &["1 a:1", "1 a:2", "1 b:1", "1 missing"]);
}

#[test]
fn a_prefix_of_any_length_is_found() {
    let (store, lane) = marked_store();
    store.invalidate_prefix(0, &[b'p'; 200], ExpiryPlan::Gone, store.context(NOW));
    assert!(lane.has_group_of(0, &[b'p'; 201], &[], true));
    assert!(!lane.has_group_of(0, &[b'p'; 20], &[], true));
}

#[test]
fn marks_continue_after_a_flush_and_follow_swapped_databases() {
    let (store, lane) = marked_store();
    store.flush_all();
    assert_eq!(changed(&lane).len(), 8);
    store.swap_databases(0, 1);
    lane.clear();
    change(&store, 1, "a:1", |keys, key| keys.set(key, NewValue::Set(b"new"), None));
    assert_eq!(changed(&lane), ["1 a:1"]);
}

#[test]
fn evicted_keys_are_marked() {
    let options = StoreOptions { memory_max: 2 << 20, ..StoreOptions::default() };
    let store = Store::with_hasher(options, KeyHasher::seeded(1));
    let marks = Arc::new(ChangeMarks::new(MarksMemory::private(), store.hasher()));
    store.set_marks(marks.clone());
    store.start_marking();
    let fill = |prefix: &str, count: usize| {
        for number in 0..count {
            change(&store, 0, &format!("{prefix}{number}"), |keys, key| keys.set(key, NewValue::Set(&[0; 500]), None));
        }
    };
    fill("old", 500);
    marks.lane(0).clear();
    fill("new", 10_000);
    let mut evicted = 0;
    for name in (0..500).map(|number| format!("old{number}")) {
        change(&store, 0, &name, |keys, key| {
            evicted += usize::from(keys.entry(key).is_none());
            assert_eq!(marks.lane(0).has_key(0, key.bytes), keys.entry(key).is_none(), "{name}");
        });
    }
    assert!(evicted > 0);
}

#[test]
#[cfg(all(target_os = "linux", not(miri)))]
fn a_segment_outlives_its_user_and_stays_usable_when_it_is_removed() {
    let name = larder_base::hash::random_seeds()[0];
    let find = || {
        let mut found = MarksMemory::find_segments().into_iter().map(|segment| segment.memory);
        found.find(|memory| memory.owner().record_id.load(Relaxed) == name)
    };
    let memory = MarksMemory::shared().unwrap();
    memory.owner().record_id.store(name, Relaxed);
    memory.cells()[CELLS - 1][LANES - 1].store(7, Relaxed);
    drop(memory);
    let memory = find().expect("the segment is still there");
    memory.remove();
    assert!(find().is_none());
    let copy = MarksMemory::private();
    copy.fill(&memory.image(IMAGE_BYTES));
    assert_eq!(copy.cells()[CELLS - 1][LANES - 1].load(Relaxed), 7);
}

#[test]
fn few_unchanged_keys_count_as_changed() {
    let (store, lane) = marked_store();
    for number in 0..100_000 {
        store.mark_key(0, format!("changed:{number}").as_bytes());
    }
    let wrong = (0..100_000).filter(|number| lane.has_key(0, format!("kept:{number}").as_bytes())).count();
    assert!(wrong < 80, "{wrong} of 100,000");
}
