//! Keyed hashing for every table that clients can fill: the keyspace and the members of large collections.

use foldhash::SharedSeed;
use foldhash::fast::FoldHasher;
use std::hash::{BuildHasher, Hasher};
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

/// Hashes byte strings with secret seeds, so that clients cannot construct collisions.
///
/// Both of foldhash's seeds are random. Its default shared seed is public, and all 16-byte strings that end in one of
/// its constants would collide, whatever the other seed.
#[derive(Clone)]
pub struct KeyedHasher {
    seed: u64,
    shared: SharedSeed,
}

impl KeyedHasher {
    /// A hasher with random seeds.
    pub fn random() -> KeyedHasher {
        KeyedHasher::from_seeds(random_seeds())
    }

    /// A hasher that hashes like an earlier one with these [`random_seeds`].
    pub fn from_seeds([seed, shared]: [u64; 2]) -> KeyedHasher {
        KeyedHasher { seed, shared: SharedSeed::from_u64(shared) }
    }

    /// A hasher with a fixed seed, for reproducible tests and benchmarks.
    pub fn with(seed: u64) -> KeyedHasher {
        KeyedHasher { seed, shared: SharedSeed::from_u64(!seed) }
    }

    /// Hashes a byte string.
    #[inline]
    pub fn hash(&self, bytes: &[u8]) -> u64 {
        let mut hasher = self.build_hasher();
        hasher.write(bytes);
        hasher.finish()
    }

    fn build_hasher(&self) -> FoldHasher<'_> {
        FoldHasher::with_seed(self.seed, &self.shared)
    }
}

/// Secret seeds for [`KeyedHasher::from_seeds`].
pub fn random_seeds() -> [u64; 2] {
    [random_seed(), random_seed()]
}

fn random_seed() -> u64 {
    // `RandomState` is the only source of randomness in the standard library.
    let mut seed = std::hash::RandomState::new().build_hasher();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    seed.write_u128(now.as_nanos());
    seed.finish()
}

static OF_PROCESS: LazyLock<KeyedHasher> = LazyLock::new(KeyedHasher::random);

/// Hashes a byte string with the random seeds of this process.
///
/// The hash does not change while the process runs. Collections can therefore be moved, copied and scanned in hash
/// order.
#[inline]
pub fn of(bytes: &[u8]) -> u64 {
    OF_PROCESS.hash(bytes)
}

/// The same hash for maps of the standard library: `HashMap<K, V, ProcessHasher>`.
#[derive(Clone, Copy, Debug, Default)]
pub struct ProcessHasher;

impl BuildHasher for ProcessHasher {
    type Hasher = FoldHasher<'static>;

    #[inline]
    fn build_hasher(&self) -> FoldHasher<'static> {
        OF_PROCESS.build_hasher()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_differ_between_seeds_and_agree_within_one() {
        let (a, b) = (KeyedHasher::with(1), KeyedHasher::with(2));
        assert_ne!(a.hash(b"key"), b.hash(b"key"));
        assert_eq!(a.hash(b"key"), KeyedHasher::with(1).hash(b"key"));
        assert_ne!(KeyedHasher::random().hash(b"key"), KeyedHasher::random().hash(b"key"));
        assert_eq!(of(b"key"), of(b"key"));
    }

    #[test]
    fn strings_with_the_public_seed_do_not_collide() {
        // The second word of foldhash's public shared seed. Input equal to it is multiplied by zero.
        const FIXED: u64 = 0x3f84_d5b5_b547_0917;
        let text = |start: u64| [start.to_le_bytes(), FIXED.to_le_bytes()].concat();
        let fixed = foldhash::fast::FixedState::with_seed(7);
        let fixed = |start| {
            let mut hasher = fixed.build_hasher();
            hasher.write(&text(start));
            hasher.finish()
        };
        assert_eq!(fixed(1), fixed(2));
        let keyed = KeyedHasher::with(1);
        assert_ne!(keyed.hash(&text(1)), keyed.hash(&text(2)));
    }
}
