//! Which values share a dictionary, and when dictionaries come and go.

use super::*;
use larder_testing::Random;
use std::rc::Rc;

struct Fixture {
    compressor: Compressor<Rc<Decoder>>,
    random: Random,
    has_room: bool,
    trained: usize,
}

fn path(db: usize, audience: u64, prefix: &str) -> GroupPath {
    let mut path = GroupPath::new(db, audience);
    path.push(prefix.as_bytes());
    path
}

impl Fixture {
    fn new(groups_max: usize) -> Fixture {
        let mut compressor = Compressor::default();
        compressor.set_groups_max(groups_max);
        Fixture { compressor, random: Random::new(1), has_room: true, trained: 0 }
    }

    /// About 500 bytes. The names of the fields depend on the schema, and do not repeat within the value.
    fn value(&mut self, schema: u64) -> Vec<u8> {
        let mut names = Random::new(schema);
        let fields = (0..20).map(|_| format!("\"{:016x}\":{},", names.next(), self.random.below(100_000)));
        fields.collect::<String>().into_bytes()
    }

    /// Compresses and restores values. Returns the ratio of the last one.
    fn feed(&mut self, path: &GroupPath, schema: u64, count: usize) -> f64 {
        let mut ratio = 0.0;
        for _ in 0..count {
            let value = self.value(schema);
            let Compressed { frame, dictionary } = self.compressor.compress(path, &value, true).unwrap();
            let mut plain = vec![0; value.len()];
            assert!(dictionary.cloned().unwrap_or_default().decompress(frame, &mut plain) && plain == value);
            ratio = value.len() as f64 / frame.len() as f64;
            self.trained += usize::from(self.compressor.train(self.has_room, Rc::new));
        }
        ratio
    }
}

/// Values shrink more than this only with a dictionary that knows their schema.
const TRAINED_RATIO: f64 = 2.7;

#[test]
fn a_frequent_prefix_gets_a_dictionary_that_is_renewed_when_its_data_changes() {
    let (mut fixture, users) = (Fixture::new(4), path(0, 0, "user:"));
    assert!((1.2..TRAINED_RATIO).contains(&fixture.feed(&users, 1, 1)));
    assert!(fixture.feed(&users, 1, 1000) > TRAINED_RATIO);
    assert!(fixture.feed(&users, 2, 1) < TRAINED_RATIO);
    assert!(fixture.feed(&users, 2, 5000) > TRAINED_RATIO);
    assert_eq!(fixture.trained, 2);
}

#[test]
fn a_dictionary_is_not_shared_with_other_databases_or_audiences() {
    let mut fixture = Fixture::new(4);
    assert!(fixture.feed(&GroupPath::new(0, 0), 1, 1000) > TRAINED_RATIO);
    assert!(fixture.feed(&path(0, 0, "new:"), 1, 1) > TRAINED_RATIO);
    assert!(fixture.feed(&path(1, 0, "new:"), 1, 1) < TRAINED_RATIO);
    assert!(fixture.feed(&path(0, 1, "new:"), 1, 1) < TRAINED_RATIO);
}

#[test]
fn rare_prefixes_and_those_beyond_the_limit_share_a_dictionary() {
    for prefixes in [5, 5000] {
        let mut fixture = Fixture::new(2);
        let ratios: Vec<f64> =
            (0..2000).map(|number| fixture.feed(&path(0, 0, &format!("p{}:", number % prefixes)), 1, 1)).collect();
        assert!(fixture.trained <= 2 && fixture.compressor.groups.len() <= 2);
        assert!(ratios[1990..].iter().all(|&ratio| ratio > TRAINED_RATIO), "{prefixes}: {:?}", &ratios[1990..]);
    }
}

#[test]
fn dictionaries_go_with_their_values_or_their_database() {
    let mut fixture = Fixture::new(4);
    for db in 0..2 {
        fixture.feed(&path(db, 0, "user:"), 1, 1000);
    }
    fixture.compressor.drop_unused(|_| true);
    fixture.compressor.forget_database(1);
    assert!(fixture.feed(&path(0, 0, "user:"), 1, 1) > TRAINED_RATIO);
    assert!(fixture.feed(&path(1, 0, "user:"), 1, 1) < TRAINED_RATIO);
    assert!(fixture.compressor.memory() > 0);
    fixture.compressor.drop_unused(|_| false);
    assert_eq!(fixture.compressor.memory(), 0);
}

#[test]
fn without_room_no_dictionary_is_trained() {
    let mut fixture = Fixture { has_room: false, ..Fixture::new(4) };
    fixture.feed(&path(0, 0, "user:"), 1, 1000);
    assert_eq!(fixture.trained, 0);
    assert_eq!(fixture.compressor.groups.values().map(Group::sample_bytes).sum::<usize>(), 0);
}

#[test]
fn random_bytes_are_rejected_and_found_no_group() {
    let mut fixture = Fixture::new(4);
    for _ in 0..1000 {
        let value: Vec<u8> = (0..300).map(|_| fixture.random.below(256) as u8).collect();
        assert_eq!(
            fixture.compressor.compress(&path(0, 0, "blob:"), &value, false).err(),
            Some(Rejection::Incompressible)
        );
    }
    assert!(fixture.compressor.groups.is_empty());
}
