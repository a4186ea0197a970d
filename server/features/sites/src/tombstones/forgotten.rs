//! What a filter keeps of the tombstone of a key.
//!
//! A filter has one bound for all its tombstones. That is too high for a value that was only lost: another site may still
//! hold that value, or a later one. So the filter also gets the lost version, and the periods in which it and its
//! stamp arose.

use crate::filter::Filter;
use larder_base::digest;
use larder_base::stamp::Version;

const PERIOD_MS: u64 = 4000;

/// How many periods before and after a version are searched: about two hours.
const PERIODS_MAX: u64 = 2000;

#[derive(Clone, Copy)]
enum Fact {
    Deleted,
    Lost,
    LostStamp,
    LostVersion,
    LostInPeriod,
    LostStampInPeriod,
}

pub struct ForgottenKey<'a> {
    name: &'a [u8],
    hash: u64,
}

fn number_of(version: Version) -> u64 {
    version.stamp.bits() ^ u64::from(version.revision) << 32
}

impl<'a> ForgottenKey<'a> {
    pub fn new(name: &'a [u8], encoded: &[u8]) -> ForgottenKey<'a> {
        ForgottenKey { name, hash: digest::of(encoded) }
    }

    fn hash(&self, fact: Fact, number: u64) -> u64 {
        digest::of([self.hash, fact as u64, number].map(u64::to_le_bytes).as_flattened())
    }

    /// What to add to a filter for a tombstone.
    pub fn hashes(&self, bound: Version, is_deletion: bool) -> Vec<u64> {
        if is_deletion {
            return vec![self.hash(Fact::Deleted, 0)];
        }
        vec![
            self.hash(Fact::Lost, 0),
            self.hash(Fact::LostStamp, bound.stamp.bits()),
            self.hash(Fact::LostVersion, number_of(bound)),
            self.hash(Fact::LostInPeriod, bound.unix_ms() / PERIOD_MS),
            self.hash(Fact::LostStampInPeriod, bound.stamp.unix_ms() / PERIOD_MS),
        ]
    }

    pub fn is_deleted(&self, filter: &Filter) -> bool {
        filter.bound(self.name, self.hash(Fact::Deleted, 0)) != Version::default()
    }

    /// The highest bound of the tombstones that may cover a version.
    pub fn bound(&self, filter: &Filter, version: Version) -> Version {
        let bound = |fact, number| filter.bound(self.name, self.hash(fact, number));
        let has = |fact, number| bound(fact, number) != Version::default();
        let is_after_all = |fact, ms: u64| {
            let (period, has_period) = (ms / PERIOD_MS, |period| has(fact, period));
            !(period..period + PERIODS_MAX).any(has_period)
                && (period.saturating_sub(PERIODS_MAX)..period).any(has_period)
        };
        let is_later = || match has(Fact::LostStamp, version.stamp.bits()) {
            true => is_after_all(Fact::LostInPeriod, version.unix_ms()),
            // A later stamp wins against any revision, even one that a wrong clock has dated ahead.
            false => [Fact::LostInPeriod, Fact::LostStampInPeriod]
                .into_iter()
                .any(|it| is_after_all(it, version.stamp.unix_ms())),
        };
        let is_replaced = || !has(Fact::LostVersion, number_of(version)) && !is_later();
        let of_lost = Some(bound(Fact::Lost, 0)).filter(|bound| version < *bound && is_replaced());
        bound(Fact::Deleted, 0).max(of_lost.unwrap_or_default())
    }
}
