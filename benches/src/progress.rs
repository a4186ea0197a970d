//! A progress line on standard error, if that is a terminal.

use std::io::{IsTerminal, Write};

/// A line that is rewritten in place, and removed on drop. Does nothing if standard error is not a terminal.
pub struct Progress {
    visible: bool,
}

impl Progress {
    pub fn new() -> Self {
        Self { visible: std::io::stderr().is_terminal() }
    }

    /// Whether the line is visible. If not, callers can skip preparing its text.
    pub fn is_visible(&self) -> bool {
        self.visible
    }

    /// Replaces the line.
    pub fn set(&mut self, text: &str) {
        if self.visible {
            let mut stderr = std::io::stderr();
            // The line is not essential, so errors are ignored.
            let _ = write!(stderr, "\r\x1b[K{text}").and_then(|()| stderr.flush());
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.set("");
    }
}
