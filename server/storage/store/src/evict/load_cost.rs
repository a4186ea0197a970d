//! How expensive a record was to load. For the eviction queues, it scales the size of the record.
//!
//! A record that took four times as long to load as others counts as a quarter as large. So the value `uses / size`
//! becomes `uses * load time / size`, as in GDSF, and the queues need not know. With equal load times, nothing changes.
//!
//! Clients measure load times without knowing it, so single ones may be wrong or exceptional. Therefore a cost has few
//! steps, and a range from 1/2 to 16. Within a factor of two of the mean, load times count as equal. That keeps the hit
//! ratio where they differ little.

/// A load time relative to the mean, as a power of two. It takes three bits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LoadCost(u8);

/// The exponents of the cheapest and the most expensive records.
const EXPONENT_MIN: i32 = -1;
const EXPONENT_MAX: i32 = 4;

impl LoadCost {
    /// No client loaded the record after a miss. It counts as average.
    pub const UNKNOWN: LoadCost = LoadCost(0);

    /// The number of codes.
    pub const CODES: usize = 8;

    /// The cost of a load time, given binary logarithms of that time and of the mean.
    pub fn new(log2: f32, mean_log2: f32) -> LoadCost {
        let exponent = ((log2 - mean_log2) as i32).clamp(EXPONENT_MIN, EXPONENT_MAX);
        LoadCost((exponent - EXPONENT_MIN + 1) as u8)
    }

    /// The cost with this code.
    pub fn from_code(code: u8) -> LoadCost {
        LoadCost(code & 7)
    }

    /// The three bits that a record's header stores.
    pub fn code(self) -> u8 {
        self.0
    }

    /// The size of a record for the eviction queues: its bytes divided by its relative load time, in sixteenths.
    pub fn scale(self, bytes: u32) -> u32 {
        let exponent = if self == LoadCost::UNKNOWN { 0 } else { i32::from(self.0) - 1 + EXPONENT_MIN };
        let scaled = u64::from(bytes) << (EXPONENT_MAX - exponent).max(0);
        scaled.min(u64::from(u32::MAX)) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_counts_as_smaller_the_longer_it_took_to_load() {
        let scaled = |ms: f32| LoadCost::new(ms.log2(), 100f32.log2()).scale(1_000) / 16;
        let expected = [(1.0, 2_000), (49.0, 2_000), (51.0, 1_000), (199.0, 1_000), (201.0, 500), (900.0, 125)];
        assert_eq!(expected.map(|(ms, _)| (ms, scaled(ms))), expected);
        assert_eq!([1_700.0, 60_000.0].map(scaled), [62, 62]);
        assert_eq!(LoadCost::UNKNOWN.scale(1_000), 16_000);
        assert_eq!(LoadCost::UNKNOWN.scale(u32::MAX), u32::MAX);
    }

    #[test]
    fn codes_fit_three_bits() {
        for log2 in -20..40 {
            let cost = LoadCost::new(log2 as f32, 5.0);
            assert_ne!(cost, LoadCost::UNKNOWN);
            assert!(usize::from(cost.code()) < LoadCost::CODES);
            assert_eq!(LoadCost::from_code(cost.code()), cost);
        }
    }
}
