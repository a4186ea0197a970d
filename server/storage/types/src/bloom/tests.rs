//! Checks that filters keep their error rates, limits and formats.

use super::*;
use larder_testing::lookalikes;
use proptest::prelude::*;
use std::collections::HashSet;

fn hashes(number: u64) -> ItemHashes {
    ItemHashes::of(format!("item:{number}").as_bytes())
}

/// Adds an item as the commands do. Returns whether it was new.
fn add(bloom: &mut Bloom, item: ItemHashes) -> bool {
    let is_new = !bloom.contains(item);
    if is_new {
        bloom.add(item).expect("it grows");
    }
    is_new
}

/// The share of false positives among items that were not added.
fn false_positive_rate(bloom: &Bloom, others: u64) -> f64 {
    let wrong =
        (0..others).filter(|number| bloom.contains(ItemHashes::of(format!("other:{number}").as_bytes()))).count();
    wrong as f64 / others as f64
}

/// The tolerance for a rate that is measured with `others` items: five standard deviations.
fn chance(rate: f64, others: u64) -> f64 {
    5.0 * (rate / others as f64).sqrt()
}

#[test]
fn parameters_match_redisbloom() {
    // The values that BF.DEBUG and BF.INFO of RedisBloom 2.6 show.
    let params = LayerParams::of(100, 0.01 / 2.0).unwrap();
    assert_eq!((params.bytes(), params.bits, params.hashes), (144, 1152, 8));
    let bloom = Bloom::new();
    assert_eq!((bloom.capacity(), bloom.error_rate(), bloom.expansion()), (100, 0.01, Some(2)));
    let fixed = Bloom::reserve(1000, 0.001, None).unwrap();
    assert_eq!((fixed.layers()[0].params.hashes, fixed.expansion()), (10, None));
}

#[test]
fn invalid_parameters_are_rejected() {
    for (capacity, rate) in [(0, 0.1), (1, 0.0), (1, 1.0), (1, -0.5), (1, f64::NAN), (1, 1.5)] {
        assert_eq!(Bloom::reserve(capacity, rate, Some(2)).err(), Some(BloomError::Invalid), "{capacity} {rate}");
    }
    for (capacity, rate) in [(u64::MAX, 0.01), (1 << 40, 0.5), (300_000_000, 0.001), (1 << 31, f64::MIN_POSITIVE)] {
        assert_eq!(Bloom::reserve(capacity, rate, Some(2)).err(), Some(BloomError::TooLarge), "{capacity} {rate}");
    }
}

#[test]
fn a_large_filter_allocates_memory_as_it_fills() {
    let mut bloom = Bloom::reserve(100_000_000, 0.01, Some(2)).unwrap();
    assert!(bloom.bit_bytes() > 130_000_000);
    assert!(bloom.bytes() < 200_000);
    assert!(add(&mut bloom, hashes(1)));
    assert!(bloom.bytes() < 400_000);
}

#[test]
fn the_error_rate_holds_at_capacity() {
    for (capacity, rate) in [(50, 0.1), (1000, 0.01), (1000, 0.3), (20_000, 0.001)] {
        for expansion in [None, Some(2)] {
            let mut bloom = Bloom::reserve(capacity, rate, expansion).unwrap();
            (0..capacity).for_each(|number| _ = add(&mut bloom, hashes(number)));
            assert!((0..capacity).all(|number| bloom.contains(hashes(number))));
            assert_eq!(bloom.layers().len(), 1);
            let wrong = false_positive_rate(&bloom, 50_000);
            assert!(wrong <= rate + chance(rate, 50_000), "{capacity} {rate} {expansion:?}: {wrong}");
        }
    }
}

#[test]
fn similar_words_are_different_items() {
    let words: HashSet<Vec<u8>> = (0..lookalikes::COUNT).map(lookalikes::word).collect();
    let mut bloom = Bloom::reserve(words.len() as u64, 0.001, None).unwrap();
    let new = words.iter().filter(|word| add(&mut bloom, ItemHashes::of(word))).count();
    assert!(words.iter().all(|word| bloom.contains(ItemHashes::of(word))));
    assert!(new + 10 >= words.len(), "{new} of {}", words.len());
}

#[test]
fn independent_hashes_keep_low_error_rates_in_small_filters() {
    const OTHERS: u64 = 500_000;
    let wrong = |rate: f64, scheme: HashScheme| {
        let mut bloom = Bloom::reserve(20, rate, Some(2)).unwrap().with_hash_scheme(scheme);
        (0..20).for_each(|number| _ = add(&mut bloom, hashes(number)));
        assert!((0..20).all(|number| bloom.contains(hashes(number))));
        false_positive_rate(&bloom, OTHERS)
    };
    assert!(wrong(1e-3, HashScheme::Independent) <= 1e-3 + chance(1e-3, OTHERS));
    assert_eq!(wrong(1e-9, HashScheme::Independent), 0.0);
    // The reason for the second hash scheme.
    assert!(wrong(1e-9, HashScheme::DoubleHashing) > 1e-4);
}

#[test]
fn the_error_rate_holds_while_a_filter_grows() {
    for expansion in [1, 2, 4] {
        let rate = 0.02;
        let mut bloom = Bloom::reserve(300, rate, Some(expansion)).unwrap();
        (0..6000).for_each(|number| _ = add(&mut bloom, hashes(number)));
        assert!((0..6000).all(|number| bloom.contains(hashes(number))));
        assert!(bloom.layers().len() > 2);
        assert!(bloom.layers().windows(2).all(|two| two[1].params.error_rate == two[0].params.error_rate / 2.0));
        let wrong = false_positive_rate(&bloom, 50_000);
        assert!(wrong <= rate + chance(rate, 50_000), "{expansion}: {wrong}");
    }
}

#[test]
fn filters_are_full_without_expansion_or_at_the_maximum() {
    let mut fixed = Bloom::reserve(2, 0.01, None).unwrap();
    (0..2).for_each(|number| assert_eq!(fixed.add(hashes(number)), Ok(())));
    assert!(!fixed.has_room());
    assert_eq!(fixed.add(hashes(2)), Err(BloomError::Full));
    assert_eq!(fixed.len(), 2);
    let mut slow = Bloom::reserve(1, 0.5, Some(1)).unwrap();
    let last = (0..1000).find_map(|number| slow.add(hashes(number)).err());
    assert_eq!((last, slow.layers().len()), (Some(BloomError::MaxExpansions), LAYERS_MAX));
    assert!(!slow.has_room());
}

#[test]
fn layers_from_outside_are_validated() {
    let valid = LayerParams::of(100, 0.01).unwrap();
    let push = |params: LayerParams| Bloom::without_layers(Some(2)).push_layer(params, 3);
    assert_eq!(push(valid), Ok(()));
    for wrong in [
        LayerParams { capacity: 0, ..valid },
        LayerParams { error_rate: f64::NAN, ..valid },
        LayerParams { error_rate: 1.0, ..valid },
        LayerParams { bits: 0, ..valid },
        LayerParams { bits: 65, ..valid },
        LayerParams { hashes: 8, ..valid },
        LayerParams { hashes: u32::MAX, bits_per_item: f64::INFINITY, ..valid },
        LayerParams { hashes: 0, bits_per_item: 0.0, ..valid },
    ] {
        assert_eq!(push(wrong), Err(BloomError::Invalid), "{wrong:?}");
    }
    assert_eq!(push(LayerParams { bits: LAYER_BYTES_MAX * 8 + 64, ..valid }), Err(BloomError::TooLarge));
    let mut many = Bloom::without_layers(Some(2));
    let large = LayerParams { bits: LAYER_BYTES_MAX * 8, ..valid };
    let refused = (0..100).position(|_| many.push_layer(large, 0).is_err());
    assert_eq!(refused, Some((BYTES_MAX / LAYER_BYTES_MAX) as usize));
    assert!(many.bytes() < 8 << 20, "unused capacity takes little memory: {}", many.bytes());
}

#[test]
fn bits_can_be_copied_in_parts() {
    let mut bloom = Bloom::reserve(20_000, 0.01, Some(2)).unwrap();
    (0..30_000).for_each(|number| _ = add(&mut bloom, hashes(number)));
    let mut copy = Bloom::without_layers(bloom.expansion());
    bloom.layers().iter().for_each(|layer| copy.push_layer(layer.params, layer.items).unwrap());
    let mut at = 0;
    while let Some((layer, inner)) = bloom.layer_at(at) {
        let part = layer.bytes_from(inner).next().unwrap();
        let part = &part[..part.len().min(5000)];
        copy.write(at, part).unwrap();
        at += part.len() as u64;
    }
    assert_eq!(at, bloom.bit_bytes());
    assert!((0..30_000).all(|number| copy.contains(hashes(number))));
    for (one, other) in bloom.layers().iter().zip(copy.layers()) {
        assert!(one.bytes_from(0).flatten().eq(other.bytes_from(0).flatten()));
    }
    assert_eq!(copy.write(at, b"x"), Err(BloomError::Invalid));
    assert_eq!(copy.write(at - 1, b"xy"), Err(BloomError::Invalid));
    assert_eq!(copy.write(u64::MAX, b"x"), Err(BloomError::Invalid));
}

proptest! {
    #[test]
    fn there_are_no_false_negatives_and_clones_do_not_change(
        capacity in 1u64..400,
        rate in 0.0001f64..0.9,
        expansion in 1u32..5,
        items in prop::collection::vec(0u64..2000, 1..600),
        cut in 0usize..600,
        scheme in prop::sample::select(vec![HashScheme::DoubleHashing, HashScheme::Independent]),
    ) {
        let mut bloom = Bloom::reserve(capacity, rate, Some(expansion)).unwrap().with_hash_scheme(scheme);
        let (mut members, mut clone) = (HashSet::new(), None);
        for (number, item) in items.iter().enumerate() {
            if number == cut {
                clone = Some((bloom.clone(), bloom.len()));
            }
            if !bloom.contains(hashes(*item)) {
                // A filter for one item that barely grows may be full.
                if bloom.add(hashes(*item)).is_err() {
                    prop_assert_eq!(bloom.layers().len(), LAYERS_MAX);
                    continue;
                }
            }
            members.insert(*item);
        }
        prop_assert!(members.iter().all(|item| bloom.contains(hashes(*item))));
        prop_assert!(bloom.len() <= members.len() as u64);
        if let Some((clone, len)) = clone {
            prop_assert_eq!(clone.len(), len);
            prop_assert!(items[..cut].iter().filter(|item| members.contains(item)).all(|item| clone.contains(hashes(*item)) || clone.layers().len() == LAYERS_MAX));
        }
    }
}
