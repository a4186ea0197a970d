//! Computes the estimate from a histogram of the registers: Ertl's improved raw estimator, algorithm 6 of his paper.

use super::{COUNT_BITS, REGISTERS};

/// The number of values that a register of six bits can have.
const COUNTS: usize = 64;

/// The number of registers for each value.
pub(super) struct RegisterHistogram([u32; COUNTS]);

impl Default for RegisterHistogram {
    fn default() -> RegisterHistogram {
        RegisterHistogram([0; COUNTS])
    }
}

impl RegisterHistogram {
    /// Adds registers with a value below 64.
    pub(super) fn add(&mut self, count: u8, registers: usize) {
        self.0[usize::from(count)] += registers as u32;
    }
}

/// The estimated number of distinct elements.
pub(super) fn of(histogram: &RegisterHistogram) -> u64 {
    /// 0.5 / ln 2, the limit of the factor for many registers.
    const ALPHA: f64 = 0.721_347_520_444_481_7;
    let registers = REGISTERS as f64;
    let with = |count: u32| f64::from(histogram.0[count as usize]);
    let mut sum = registers * tau((registers - with(COUNT_BITS + 1)) / registers);
    for count in (1..=COUNT_BITS).rev() {
        sum = (sum + with(count)) * 0.5;
    }
    sum += registers * sigma(with(0) / registers);
    (ALPHA * registers * registers / sum).round() as u64
}

/// The contribution of saturated registers.
fn tau(share: f64) -> f64 {
    if share == 0.0 || share == 1.0 {
        return 0.0;
    }
    let (mut root, mut factor, mut sum) = (share, 1.0, 1.0 - share);
    loop {
        root = root.sqrt();
        factor *= 0.5;
        let before = sum;
        sum -= (1.0 - root) * (1.0 - root) * factor;
        if sum == before {
            return sum / 3.0;
        }
    }
}

/// The contribution of empty registers. Infinite if all are empty.
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let (mut square, mut factor, mut sum) = (share, 1.0, share);
    loop {
        square *= square;
        let before = sum;
        sum += square * factor;
        factor += factor;
        if sum == before {
            return sum;
        }
    }
}
