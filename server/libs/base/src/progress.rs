//! Progress lines and bars on standard error, if that is a terminal. They are removed on drop.

use indicatif::{ProgressFinish, ProgressStyle};

const BAR: &str = "[{bar:30}] {percent:>3} %";

fn hidden_until_set() -> indicatif::ProgressBar {
    indicatif::ProgressBar::no_length().with_finish(ProgressFinish::AndClear)
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates of this file are valid").progress_chars("#.")
}

/// A line that is rewritten in place.
pub struct ProgressLine(indicatif::ProgressBar);

impl ProgressLine {
    pub fn on_terminal() -> ProgressLine {
        ProgressLine(hidden_until_set().with_style(style("{wide_msg}")))
    }

    /// Whether the line is visible. If not, callers can skip preparing its text.
    pub fn is_visible(&self) -> bool {
        !self.0.is_hidden()
    }

    /// Replaces the line. An empty text removes it, so that other output can follow.
    pub fn set(&mut self, text: &str) {
        if text.is_empty() {
            *self = ProgressLine::on_terminal();
        } else {
            self.0.set_message(text.to_owned());
        }
    }
}

/// A bar with figures.
pub struct ProgressBar(indicatif::ProgressBar);

impl ProgressBar {
    pub fn of_bytes() -> ProgressBar {
        let template = format!("{BAR}  {{binary_bytes}} of {{binary_total_bytes}}, {{binary_bytes_per_sec}}");
        ProgressBar(hidden_until_set().with_style(style(&template)))
    }

    pub fn of_things() -> ProgressBar {
        ProgressBar(hidden_until_set().with_style(style(&format!("{BAR}  {{pos}} of {{len}} {{msg}}"))))
    }

    pub fn show(&mut self, done: u64, all: u64) {
        self.0.update(|state| {
            state.set_len(all);
            state.set_pos(done);
        });
    }

    /// Like [`ProgressBar::show`], and names what is counted.
    pub fn count(&mut self, done: u64, all: u64, things: &'static str) {
        // The first frame needs both the figures and their name.
        self.0 = self.0.clone().with_message(things);
        self.show(done, all);
    }
}
