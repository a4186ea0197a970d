//! Progress lines and bars on standard error, if that is a terminal.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

const WIDTH: usize = 30;

/// Minimum time between two updates. Shorter tasks show no bar.
const PAUSE: Duration = Duration::from_millis(100);

/// A line that is rewritten in place, and removed on drop. Does nothing if standard error is not a terminal.
pub struct ProgressLine {
    is_visible: bool,
    is_drawn: bool,
}

impl ProgressLine {
    pub fn on_terminal() -> ProgressLine {
        ProgressLine { is_visible: io::stderr().is_terminal(), is_drawn: false }
    }

    /// Whether the line is visible. If not, callers can skip preparing its text.
    pub fn is_visible(&self) -> bool {
        self.is_visible
    }

    /// Replaces the line.
    pub fn set(&mut self, text: &str) {
        if self.is_visible {
            self.is_drawn = true;
            let mut stderr = io::stderr();
            // The line is not essential, so errors are ignored.
            let _ = write!(stderr, "\r\x1b[K{text}").and_then(|()| stderr.flush());
        }
    }
}

impl Drop for ProgressLine {
    fn drop(&mut self) {
        if self.is_drawn {
            self.set("");
        }
    }
}

/// A [`ProgressLine`] with a bar, updated at most ten times a second.
pub struct ProgressBar {
    line: ProgressLine,
    started: Instant,
    drawn_at: Instant,
}

impl ProgressBar {
    pub fn on_terminal() -> ProgressBar {
        let now = Instant::now();
        ProgressBar { line: ProgressLine::on_terminal(), started: now, drawn_at: now }
    }

    /// Shows the progress in bytes.
    pub fn show(&mut self, done: u64, all: u64) {
        if self.is_due() {
            self.draw(&line(done, all, self.started.elapsed()));
        }
    }

    /// Shows the progress as a count of `things`.
    pub fn count(&mut self, done: u64, all: u64, things: &str) {
        if self.is_due() {
            let share = if all == 0 { 1.0 } else { done as f64 / all as f64 };
            self.draw(&format!("{}  {done} of {all} {things}", picture(share)));
        }
    }

    fn is_due(&self) -> bool {
        self.line.is_visible() && self.drawn_at.elapsed() >= PAUSE
    }

    fn draw(&mut self, text: &str) {
        self.drawn_at = Instant::now();
        self.line.set(text);
    }
}

fn line(done: u64, all: u64, elapsed: Duration) -> String {
    const MIB: f64 = 1_048_576.0;
    let share = if all == 0 { 1.0 } else { (done as f64 / all as f64).min(1.0) };
    let (done, all) = (done as f64 / MIB, all as f64 / MIB);
    let speed = done / elapsed.as_secs_f64().max(0.001);
    format!("{}  {done:.0} of {all:.0} MiB, {speed:.0} MiB/s", picture(share))
}

/// Draws a bar that is filled to `share`.
fn picture(share: f64) -> String {
    let full = (share * WIDTH as f64) as usize;
    let (bar, rest) = ("#".repeat(full), ".".repeat(WIDTH - full));
    format!("[{bar}{rest}] {:3.0} %", share * 100.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_line_says_how_much_is_done_and_how_fast() {
        let second = Duration::from_secs(1);
        let expected = "[###############...............]  50 %  10 of 20 MiB, 10 MiB/s";
        assert_eq!(line(10 << 20, 20 << 20, second), expected);
        assert!(line(0, 0, second).contains("100 %"), "an empty file is done");
        assert!(line(3, 2, second).contains("100 %"), "a file that grows is not more than done");
    }
}
