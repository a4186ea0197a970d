//! Data of clients in the log, which `hide-user-data-from-log` keeps out. The switch is global, like the log.

use std::fmt;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

static IS_HIDDEN: AtomicBool = AtomicBool::new(false);

/// Sets whether [`UserData`] is hidden.
pub fn set_hidden(is_hidden: bool) {
    IS_HIDDEN.store(is_hidden, Relaxed);
}

/// A part of a log line that is a key or a value, or may quote one.
pub struct UserData<T>(pub T);

impl<T: fmt::Display> fmt::Display for UserData<T> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if IS_HIDDEN.load(Relaxed) { out.write_str("*redacted*") } else { self.0.fmt(out) }
    }
}
