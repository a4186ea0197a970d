//! How far the times that the two servers report may be apart.
//!
//! Each runs a request at some moment within a step. A time is set in one step and read in another, so the results differ
//! by at most the length of two steps. Steps are measured, which keeps the bound tight, and true on a machine that stalls.

use std::cell::Cell;
use std::time::{Duration, Instant};

thread_local! {
    static STEP_STARTED_AT: Cell<Instant> = Cell::new(Instant::now());
    static LONGEST_STEP: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub fn start_script() {
    LONGEST_STEP.set(Duration::ZERO);
    STEP_STARTED_AT.set(Instant::now());
}

pub fn start_step() {
    LONGEST_STEP.set(longest_step());
    STEP_STARTED_AT.set(Instant::now());
}

/// The bound, in milliseconds. It includes a second for replies that are rounded.
pub fn apart_ms() -> i64 {
    1_000 + 2 * longest_step().as_millis() as i64
}

fn longest_step() -> Duration {
    LONGEST_STEP.get().max(STEP_STARTED_AT.get().elapsed())
}
