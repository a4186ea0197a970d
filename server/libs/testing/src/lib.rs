//! Helpers for tests: seeds, random texts that cover all encodings of the data structures, and certificates.

pub mod certificates;
pub mod lookalikes;

mod random;
mod seeds;

pub use random::Random;
pub use seeds::{Seeds, seed, seeds, seeds_after, setting};

/// A random text: an integer, a word that resembles many others, or occasionally something long.
pub fn random_text(random: &mut Random) -> Vec<u8> {
    match random.below(20) {
        0..4 => (random.below(300) as i64 - 100).to_string().into_bytes(),
        4..6 => ((random.next() as i64) >> random.below(64)).to_string().into_bytes(),
        6..14 => lookalikes::word(random.below(lookalikes::SHORT_COUNT)),
        14..18 => lookalikes::word(random.below(lookalikes::COUNT)),
        18 => vec![b'a' + random.below(4) as u8; random.below(300)],
        _ => vec![b'a' + random.below(4) as u8; random.below(5000)],
    }
}
