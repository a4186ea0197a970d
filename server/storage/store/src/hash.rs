//! Locates keys: the slot of a key, and the 64-bit hash that finds it in the slot's table.

#[cfg(target_arch = "x86_64")]
use super::slots_x86_64::of as slot_of;
use larder_base::hash::KeyedHasher;
use larder_wire::slot;

/// Slots in a stripe. These neighbouring slots share one lock and one arena.
pub const SLOTS_PER_STRIPE: usize = 64;

/// Stripes of a node.
pub const STRIPES: usize = slot::SLOTS as usize / SLOTS_PER_STRIPE;

/// Where a key belongs: its slot, and its hash in the slot's table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyPlace {
    /// 0 to 16 383.
    pub slot: u16,
    /// Differs between processes, because the seed is random.
    pub hash: u64,
}

impl KeyPlace {
    /// The stripe that holds the slot, 0 to 255.
    pub fn stripe(self) -> usize {
        self.slot as usize / SLOTS_PER_STRIPE
    }

    /// The number of the slot inside its stripe, 0 to 63.
    pub fn local(self) -> usize {
        self.slot as usize % SLOTS_PER_STRIPE
    }
}

/// Hashes keys with a random seed, so that clients cannot construct collisions.
#[derive(Clone)]
pub struct KeyHasher(KeyedHasher);

impl KeyHasher {
    /// A hasher with a random seed.
    pub fn random() -> KeyHasher {
        KeyHasher(KeyedHasher::random())
    }

    /// See [`KeyedHasher::from_seeds`].
    pub fn from_seeds(seeds: [u64; 2]) -> KeyHasher {
        KeyHasher(KeyedHasher::from_seeds(seeds))
    }

    /// A hasher with a fixed seed, for tests and benchmarks.
    pub fn seeded(seed: u64) -> KeyHasher {
        KeyHasher(KeyedHasher::with(seed))
    }

    /// The hash of a key.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        self.0.hash(key)
    }

    /// The slot and the hash of a key.
    #[inline(always)]
    pub fn place(&self, key: &[u8]) -> KeyPlace {
        KeyPlace { slot: slot_of(key), hash: self.hash(key) }
    }
}

#[cfg(not(target_arch = "x86_64"))]
fn slot_of(key: &[u8]) -> u16 {
    slot::of(key).number()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stripe_is_a_run_of_64_slots() {
        let place = KeyPlace { slot: 12182, hash: 0 };
        assert_eq!((place.stripe(), place.local()), (190, 22));
        assert_eq!(STRIPES, 256);
    }

    #[test]
    fn hashes_differ_between_seeds_and_agree_within_one() {
        let (a, b) = (KeyHasher::seeded(1), KeyHasher::seeded(2));
        assert_ne!(a.hash(b"key"), b.hash(b"key"));
        assert_eq!(a.place(b"key"), a.clone().place(b"key"));
    }
}
