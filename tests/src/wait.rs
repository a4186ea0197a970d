//! Waits for conditions, so that tests do not sleep for fixed times.

use std::thread;
use std::time::{Duration, Instant};

/// The time limit for a condition or a reply. Only a hang reaches it, even on a busy machine.
pub const WAIT_MAX: Duration = Duration::from_secs(60);

/// The shortest and the longest pause between two checks.
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// Waits until `condition` holds.
///
/// # Panics
///
/// If it does not hold within [`WAIT_MAX`].
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let outcome = poll(|| condition().then_some(()));
    assert!(outcome.is_some(), "waited {WAIT_MAX:?} until {what}, but it did not happen");
}

/// Waits with a longer time limit, for conditions that involve much data. `state` returns whether the condition
/// holds, and a text for the failure message.
///
/// # Panics
///
/// If the condition does not hold in time.
#[track_caller]
pub fn wait_long(time_limit: Duration, what: &str, mut state: impl FnMut() -> (bool, String)) {
    let mut last = String::new();
    let outcome = poll_for(time_limit, || {
        let (has_caught_up, last_text) = state();
        last = last_text;
        has_caught_up.then_some(())
    });
    assert!(outcome.is_some(), "waited {time_limit:?} until {what}, but it did not happen: {last}");
}

/// Calls `look` until it returns a value. `None` if there is none within [`WAIT_MAX`].
pub fn poll<T>(look: impl FnMut() -> Option<T>) -> Option<T> {
    poll_for(WAIT_MAX, look)
}

pub(crate) fn poll_for<T>(time_limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let begin = Instant::now();
    loop {
        let answer = look();
        let waited = begin.elapsed();
        if answer.is_some() || waited >= time_limit {
            return answer;
        }
        // Back off: a long wait overshoots by at most 5 %, and leaves the CPU to the servers.
        thread::sleep((waited / 20).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}
