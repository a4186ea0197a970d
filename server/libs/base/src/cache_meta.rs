//! Cache metadata of an entry, packed into 16 bits: how long it may be served stale after it expires, and how long it
//! took to load.
//!
//! Both times are rounded down: to 32 steps per power of two for the stale period, and to 4 for the load time.

/// Steps per power of two, as binary logarithms.
const GRACE_STEPS: u32 = 5;
const COST_STEPS: u32 = 2;

const COST_BITS: u32 = 6;
const COST_MASK: u64 = (1 << COST_BITS) - 1;

/// Special values in place of a load time: a negative entry, an expired entry that is kept to be served stale, and a
/// filter of a guard.
const NEGATIVE: u64 = COST_MASK;
const HIDDEN: u64 = COST_MASK - 1;
const GUARD: u64 = COST_MASK - 2;
const COST_MAX: u64 = COST_MASK - 3;
const GRACE_MAX: u64 = (1 << (16 - COST_BITS)) - 1;

/// Packed cache metadata. It is 0 for entries without a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CacheMeta(pub u16);

impl CacheMeta {
    /// Metadata of an entry that may be served stale for `grace_ms` and took `cost_ms` to load. A load time of 0 means
    /// unknown.
    pub fn new(grace_ms: u64, cost_ms: u64) -> CacheMeta {
        let grace = code(grace_ms, GRACE_STEPS).min(GRACE_MAX);
        let cost = code(cost_ms, COST_STEPS).min(COST_MAX);
        CacheMeta((grace << COST_BITS | cost) as u16)
    }

    /// How long the entry may be served stale after it expires, in milliseconds.
    pub fn grace_ms(self) -> u64 {
        value(u64::from(self.0) >> COST_BITS, GRACE_STEPS)
    }

    /// How long the entry took to load, in milliseconds.
    pub fn cost_ms(self) -> u64 {
        if self.is_outside_keyspace() { 0 } else { value(u64::from(self.0) & COST_MASK, COST_STEPS) }
    }

    /// Whether the load time is known.
    #[inline]
    pub fn has_cost(self) -> bool {
        u64::from(self.0) & COST_MASK != 0 && !self.is_outside_keyspace()
    }

    /// Metadata of a negative entry, which records that the origin has no such key. It is never served stale.
    pub fn negative() -> CacheMeta {
        CacheMeta(NEGATIVE as u16)
    }

    #[inline]
    pub fn is_negative(self) -> bool {
        u64::from(self.0) & COST_MASK == NEGATIVE
    }

    /// Metadata of a negative entry without a value. It has expired from the start, so that no command sees a key, and
    /// applies during its grace period.
    pub fn absent(grace_ms: u64) -> CacheMeta {
        CacheMeta(CacheMeta::new(grace_ms, 0).0 | NEGATIVE as u16)
    }

    pub fn is_absent(self) -> bool {
        self.is_negative() && self.grace_ms() > 0
    }

    /// Whether it is a negative entry with a value.
    pub fn is_marker(self) -> bool {
        self == CacheMeta::negative()
    }

    /// Metadata of a filter that belongs to a guard. People see the guard, not its filters.
    pub fn guard_filter() -> CacheMeta {
        CacheMeta(GUARD as u16)
    }

    #[inline]
    pub fn is_guard_filter(self) -> bool {
        u64::from(self.0) & COST_MASK == GUARD
    }

    /// Whether RANDOMKEY and the limits of rules ignore the entry although it has not expired.
    #[inline]
    pub fn is_uncounted(self) -> bool {
        self.is_negative() || self.is_guard_filter()
    }

    /// The metadata once the entry has expired. The load time is no longer needed and is dropped.
    pub fn expired(self) -> CacheMeta {
        CacheMeta(self.0 & !(COST_MASK as u16) | HIDDEN as u16)
    }

    /// Whether the entry has expired and is kept to be served stale.
    pub fn is_expired(self) -> bool {
        u64::from(self.0) & COST_MASK == HIDDEN
    }

    /// Whether DBSIZE ignores the entry: it is negative, a guard's filter, or has expired.
    #[inline]
    pub fn is_outside_keyspace(self) -> bool {
        u64::from(self.0) & COST_MASK >= GUARD
    }
}

/// Encodes a number like a float with a mantissa of `steps` bits, rounded down. Small numbers are exact.
fn code(number: u64, steps: u32) -> u64 {
    let whole = 1 << steps;
    if number < whole {
        return number;
    }
    let octave = u64::from(number.ilog2() - steps);
    // The leading bit of the shifted number is implicit.
    whole + octave * whole + ((number >> octave) - whole)
}

/// Decodes a number.
fn value(code: u64, steps: u32) -> u64 {
    let whole = 1 << steps;
    if code < whole {
        return code;
    }
    let (octave, rest) = ((code - whole) / whole, (code - whole) % whole);
    (whole + rest) << octave
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rounded_down() {
        for millis in (0..2000).chain([30_000, 59_999, 600_000, 86_400_000, 2_592_000_000]) {
            let keep = CacheMeta::new(millis, millis);
            let grace = keep.grace_ms();
            assert!(grace <= millis && millis - grace <= millis / 32, "{millis} is kept as {grace}");
            let cost = keep.cost_ms();
            assert_eq!(keep.has_cost(), cost > 0);
            assert!(cost <= millis && (millis - cost <= millis / 4 || millis > 40_000), "{millis} costs {cost}");
        }
        assert_eq!(CacheMeta::new(0, 0), CacheMeta::default());
        // A year, and no limit.
        let year = 366 * 86_400_000;
        assert!(CacheMeta::new(year, 0).grace_ms() > year / 33 * 32);
        let most = CacheMeta::new(u64::MAX, u64::MAX);
        assert!(most.grace_ms() > year && most.cost_ms() > 40_000 && !most.is_outside_keyspace());
        assert!(
            most.expired().is_outside_keyspace()
                && !most.expired().is_negative()
                && most.expired().grace_ms() == most.grace_ms()
        );
        assert!(
            CacheMeta::negative().is_outside_keyspace()
                && CacheMeta::negative().is_negative()
                && CacheMeta::negative().grace_ms() == 0
        );
        let filter = CacheMeta::guard_filter();
        assert!(filter.is_outside_keyspace() && filter.is_uncounted() && !filter.is_negative() && !filter.is_expired());
        assert!(!most.expired().is_uncounted());
    }
}
