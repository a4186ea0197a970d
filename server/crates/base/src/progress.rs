//! A progress bar on standard error, if that is a terminal.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

const WIDTH: usize = 30;

/// Minimum time between two updates. Shorter tasks show no bar.
const PAUSE: Duration = Duration::from_millis(100);

/// A line that is rewritten in place, and removed on drop. Does nothing if standard error is not a terminal.
pub struct ProgressBar {
    is_shown: bool,
    is_drawn: bool,
    started: Instant,
    drawn_at: Instant,
}

impl ProgressBar {
    pub fn on_terminal() -> ProgressBar {
        let now = Instant::now();
        ProgressBar { is_shown: io::stderr().is_terminal(), is_drawn: false, started: now, drawn_at: now }
    }

    /// Shows the progress in bytes.
    pub fn show(&mut self, done: u64, all: u64) {
        if self.is_shown && self.drawn_at.elapsed() >= PAUSE {
            self.drawn_at = Instant::now();
            self.is_drawn = true;
            self.write(&line(done, all, self.started.elapsed()));
        }
    }

    /// Shows the progress as a count of `things`.
    pub fn count(&mut self, done: u64, all: u64, things: &str) {
        if self.is_shown && self.drawn_at.elapsed() >= PAUSE {
            self.drawn_at = Instant::now();
            self.is_drawn = true;
            let share = if all == 0 { 1.0 } else { done as f64 / all as f64 };
            self.write(&format!("{}  {done} of {all} {things}", picture(share)));
        }
    }

    fn write(&self, text: &str) {
        let mut stderr = io::stderr();
        // The bar is not essential, so errors are ignored.
        let _ = write!(stderr, "\r\x1b[K{text}").and_then(|()| stderr.flush());
    }
}

impl Drop for ProgressBar {
    fn drop(&mut self) {
        if self.is_drawn {
            self.write("");
        }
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
