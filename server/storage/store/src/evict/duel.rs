//! Determines the weight of a single use by a competition of two shadow caches.
//!
//! How long a key should stay that was used only once depends on the workload. If keys tend to return, a single use
//! should count fully. During a scan it should count little.
//!
//! Two `ShadowCache`s see the same sample of keys, with the weights 1.0 and 0.1. The stripes use the weight of the
//! cache whose hit ratio is ahead by more than 0.2 points, or 0.5 if neither is. Comparing real stripes with different
//! weights would not work, since the distribution of hot keys would decide.
//!
//! A node has one duel behind a lock, which is only taken for sampled keys. The caller keeps a copy of [`Duel::mask`]
//! that can be read without the lock, and tests it with [`sampled`].

use super::shadow_cache::ShadowCache;

/// The competing weights.
const WEIGHTS: [f32; 2] = [1.0, 0.1];
/// The weight if neither is ahead.
const NEUTRAL_WEIGHT: f32 = 0.5;
/// The necessary difference of the hit ratios.
const LEAD_MIN: f64 = 0.002;
/// The number of requests over which the hit ratios are averaged.
const MEMORY: f64 = 5_000.0;
/// The largest sample: one key in 2^4.
const SHIFT_MIN: u32 = 4;
/// The smallest sample: one key in 2^16, enough for 2^31 keys.
const SHIFT_MAX: u32 = 16;
/// The number of records in a shadow cache at which the sample is halved.
const RECORDS_MAX: usize = 60_000;

/// See the module documentation.
pub struct Duel {
    capacity: u64,
    shift: u32,
    shadows: [ShadowCache; 2],
    ratios: [f64; 2],
}

/// Whether a key is in the sample given by `mask`.
///
/// This uses low bits of the hash, while shadow caches use the top 24.
#[inline]
pub fn sampled(mask: u64, hash: u64) -> bool {
    hash & mask == 0
}

impl Duel {
    /// A duel for a node with a limit of `capacity` bytes.
    pub fn new(capacity: u64) -> Duel {
        Duel { capacity, shift: SHIFT_MIN, shadows: shadows(capacity >> SHIFT_MIN), ratios: [0.0; 2] }
    }

    /// Sets the node's limit.
    pub fn set_capacity(&mut self, capacity: u64) {
        // A smaller node may need a larger sample. Start again with the largest one.
        let larger_sample = capacity < self.capacity / 2 && self.shift > SHIFT_MIN;
        self.capacity = capacity;
        if larger_sample {
            self.sample(SHIFT_MIN);
        }
        let part = capacity >> self.shift;
        self.shadows.iter_mut().for_each(|shadow| shadow.set_capacity(part));
    }

    /// The mask of the sample for [`sampled`]. It may change in [`Duel::read`] and [`Duel::write`], so copy it after
    /// each call.
    pub fn mask(&self) -> u64 {
        (1 << self.shift) - 1
    }

    /// Whether a key is in the sample. Other keys must not be passed to the duel.
    pub fn sampled(&self, hash: u64) -> bool {
        sampled(self.mask(), hash)
    }

    /// Records a read of a key. `found` is the size of its record, if the node had it.
    ///
    /// If only the node had it, the shadow caches add it too, because no write will follow.
    pub fn read(&mut self, hash: u64, found: Option<u32>) {
        for (shadow, ratio) in self.shadows.iter_mut().zip(&mut self.ratios) {
            let hit = shadow.read(hash);
            *ratio += (f64::from(u8::from(hit)) - *ratio) / MEMORY;
            if let Some(bytes) = found.filter(|_| !hit) {
                shadow.write(hash, bytes);
            }
        }
        self.bound();
    }

    /// Records a write of a record of this size.
    pub fn write(&mut self, hash: u64, bytes: u32) {
        self.shadows.iter_mut().for_each(|shadow| shadow.write(hash, bytes));
        self.bound();
    }

    /// Records that a key was deleted or expired.
    pub fn removed(&mut self, hash: u64) {
        self.shadows.iter_mut().for_each(|shadow| shadow.remove(hash));
    }

    /// The present weight of a single use: 1.0, 0.5 or 0.1.
    pub fn single_use_weight(&self) -> f32 {
        let lead = self.ratios[0] - self.ratios[1];
        if lead > LEAD_MIN {
            WEIGHTS[0]
        } else if lead < -LEAD_MIN {
            WEIGHTS[1]
        } else {
            NEUTRAL_WEIGHT
        }
    }

    /// Forgets the keys, after `FLUSHALL` for example, but keeps the weight.
    pub fn clear(&mut self) {
        self.sample(SHIFT_MIN);
    }

    /// Heap bytes.
    pub fn bytes_used(&self) -> usize {
        self.shadows.iter().map(ShadowCache::bytes_used).sum()
    }

    fn bound(&mut self) {
        if self.shift < SHIFT_MAX && self.shadows.iter().any(|shadow| shadow.len() > RECORDS_MAX) {
            self.sample(self.shift + 1);
        }
    }

    /// Starts again with an empty sample of another size. The hit ratios stay, as both caches lose their keys alike.
    fn sample(&mut self, shift: u32) {
        self.shift = shift;
        self.shadows = shadows(self.capacity >> shift);
    }
}

fn shadows(capacity: u64) -> [ShadowCache; 2] {
    WEIGHTS.map(|first| ShadowCache::new(first, capacity))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(i: u64) -> u64 {
        let x = (i + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let x = (x ^ (x >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        // All keys are in the sample, even in the smallest one.
        x << SHIFT_MAX
    }

    fn ask(duel: &mut Duel, key: u64) {
        duel.read(hash(key), None);
        duel.write(hash(key), 100);
    }

    #[test]
    fn neither_weight_wins_at_first_or_when_all_keys_fit() {
        let mut duel = Duel::new(16 << 20);
        assert_eq!(duel.single_use_weight(), 0.5);
        (0..50_000).for_each(|i| ask(&mut duel, i % 1_000));
        assert_eq!(duel.single_use_weight(), 0.5);
    }

    #[test]
    fn a_scan_beside_a_working_set_makes_single_uses_count_little() {
        // The keys of the working set are used too rarely to survive the scan between two uses, unless a single use
        // counts little.
        let mut duel = Duel::new(16 * 100_000);
        let mut scan = 1_000_000;
        for i in 0..400_000u64 {
            ask(&mut duel, (hash(i) >> 30) % 1_500);
            scan += 1;
            ask(&mut duel, scan);
        }
        assert_eq!(duel.single_use_weight(), 0.1, "{:?}", duel.ratios);
    }

    #[test]
    fn keys_that_come_back_once_make_single_uses_count_fully() {
        // Each key is used twice, about 200 keys apart, and never again.
        let mut duel = Duel::new(16 * 100_000);
        for i in 0..200_000u64 {
            ask(&mut duel, i);
            if i >= 200 {
                ask(&mut duel, i - 200);
            }
        }
        assert_eq!(duel.single_use_weight(), 1.0, "{:?}", duel.ratios);
    }

    #[test]
    fn the_sample_shrinks_as_the_node_grows_and_is_a_mask() {
        let mut duel = Duel::new(1 << 34);
        assert_eq!(duel.mask(), 15);
        assert!(duel.sampled(0x10) && !duel.sampled(0x18));
        (0..200_000).for_each(|i| ask(&mut duel, i));
        assert!(duel.mask() > 15 && duel.shadows.iter().all(|shadow| shadow.len() <= RECORDS_MAX + 1));
        assert!(duel.bytes_used() < 3 << 20, "{}", duel.bytes_used());
        duel.set_capacity(1 << 33);
        duel.clear();
        assert_eq!((duel.mask(), duel.bytes_used()), (15, 0));
    }

    #[test]
    fn a_shadow_cache_adds_keys_that_the_node_has() {
        let mut duel = Duel::new(1 << 20);
        duel.read(hash(1), Some(100));
        assert!(duel.shadows.iter().all(|shadow| shadow.len() == 1));
        duel.removed(hash(1));
        assert!(duel.shadows.iter().all(|shadow| shadow.len() == 0));
    }

    #[test]
    fn shadow_caches_follow_a_new_limit() {
        let mut duel = Duel::new(16 * 100_000);
        (0..2_000).for_each(|i| ask(&mut duel, i));
        duel.set_capacity(16 * 10_000);
        ask(&mut duel, 5_000);
        assert!(duel.shadows.iter().all(|shadow| shadow.len() <= 100), "{}", duel.shadows[0].len());
    }
}
