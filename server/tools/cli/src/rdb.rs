//! `larder rdb`: checks or summarizes an RDB file.

use larder_base::progress::ProgressBar;
use larder_config::{RdbAction, RdbCommand};
use larder_persist::inspect;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::Path;

/// Prints the report. A progress bar shows while the file is read.
///
/// # Errors
///
/// If the file cannot be read or is damaged.
pub fn run(job: &RdbCommand) -> Result<(), impl Display> {
    let look = match job.action {
        RdbAction::Check => inspect::check,
        RdbAction::Stats => inspect::stats,
    };
    let mut bar = ProgressBar::on_terminal();
    let found = look(Path::new(&job.file), job.json, &mut |done, all| bar.show(done, all));
    drop(bar);
    // The reader may close the pipe early, as `head` does.
    let _ = io::stdout().write_all(found.text.as_bytes());
    found.error.map_or(Ok(()), Err)
}
