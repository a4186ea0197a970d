//! When a value was written: the last 4, 8 or 12 bytes of a record.
//!
//! ```text
//! a time:     0 (1 bit) | Unix time in steps of 16 ms, without its upper bits (31)
//! a version:  1 (1 bit) | whether a revision follows (1) | stamp (62) | revision (32), if any
//! ```
//! The stamp of a version includes the time.

use larder_base::stamp::{Stamp, Version};

const STEP_BITS: u32 = 4;
const IS_VERSION: u32 = 1;
const HAS_REVISION: u32 = 2;

/// When a value was written. It represents ages of up to a year. Unused words are 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteTime([u32; 3]);

impl WriteTime {
    #[inline]
    pub fn at(ms: u64) -> WriteTime {
        WriteTime([((ms >> STEP_BITS) as u32) << 1, 0, 0])
    }

    #[inline]
    pub fn of(Version { stamp, revision }: Version) -> WriteTime {
        let flags = IS_VERSION | if revision > 0 { HAS_REVISION } else { 0 };
        let bits = stamp.bits() << (u64::BITS - Stamp::BITS);
        WriteTime([bits as u32 | flags, (bits >> 32) as u32, revision])
    }

    #[inline]
    pub fn version(self) -> Option<Version> {
        let [low, high, revision] = self.0;
        let stamp = Stamp::from_bits((u64::from(high) << 32 | u64::from(low)) >> (u64::BITS - Stamp::BITS))?;
        (low & IS_VERSION != 0).then_some(Version { stamp, revision })
    }

    /// As Unix time in milliseconds, rounded down. It is at most `now_ms`.
    pub fn unix_ms(self, now_ms: u64) -> u64 {
        (now_ms >> STEP_BITS << STEP_BITS).saturating_sub(self.age_ms(now_ms))
    }

    /// The age in milliseconds; 0 if the clock was set back.
    pub fn age_ms(self, now_ms: u64) -> u64 {
        if let Some(version) = self.version() {
            return (now_ms >> STEP_BITS).saturating_sub(version.stamp.unix_ms() >> STEP_BITS) << STEP_BITS;
        }
        let doubled = WriteTime::at(now_ms).0[0].wrapping_sub(self.0[0]);
        if doubled > u32::MAX / 16 * 15 { 0 } else { u64::from(doubled / 2) << STEP_BITS }
    }

    /// The words that a record stores.
    #[inline]
    pub(super) fn words(&self) -> &[u32] {
        &self.0[..WriteTime::word_count(self.0[0])]
    }

    #[inline]
    pub(super) fn word_count(first: u32) -> usize {
        1 + (first & IS_VERSION) as usize
            + usize::from(first & (IS_VERSION | HAS_REVISION) == IS_VERSION | HAS_REVISION)
    }

    /// Reads the stored words by their index.
    #[inline]
    pub(super) fn from_words(word: impl Fn(usize) -> u32) -> WriteTime {
        let count = WriteTime::word_count(word(0));
        WriteTime([word(0), if count > 1 { word(1) } else { 0 }, if count > 2 { word(2) } else { 0 }])
    }
}
