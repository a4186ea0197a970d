//! Shared by the benchmarks: keys like those of the comparison with other servers, and short measurements.

use criterion::Criterion;
use larder_testing::Random;
use std::time::Duration;

/// Bytes of a key and of a value.
pub const KEY_BYTES: usize = 16;
pub const VALUE: &[u8] = &[b'v'; 64];

/// The key with this number.
pub fn key(number: u64) -> [u8; KEY_BYTES] {
    let text = format!("key:{number:012}");
    text.as_bytes().try_into().expect("twelve digits hold every number that is used")
}

/// The numbers below `end` in pseudorandom order.
pub fn numbers(end: u64) -> impl Iterator<Item = u64> {
    let mut random = Random::new(0);
    std::iter::repeat_with(move || random.below_u64(end))
}

/// Short measurements. Each benchmark repeats a uniform operation, so a second is enough.
pub fn criterion() -> Criterion {
    Criterion::default()
        .sample_size(20)
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_secs(1))
        .configure_from_args()
}
