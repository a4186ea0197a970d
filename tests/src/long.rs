//! What `tests/long` adds to tests of running nodes: more rounds, and limits on durations.

use std::time::Duration;

/// Whether `LARDER_TEST_LONG` is set, as in `tests/long`.
pub fn is_long() -> bool {
    std::env::var_os("LARDER_TEST_LONG").is_some()
}

/// How often to repeat a fault or a random case: `count` times if [`is_long`], and otherwise a tenth of that, but at least once.
pub fn runs(count: u64) -> u64 {
    if is_long() { count } else { (count / 10).max(1) }
}

/// Checks a measured time, if [`is_long`]. A busy machine exceeds any limit, so the other runs do not judge speed.
#[track_caller]
pub fn check_duration(what: &str, took: Duration, limit: Duration) {
    assert!(!is_long() || took <= limit, "too slow: {what} took {took:?}, and the limit is {limit:?}");
}
