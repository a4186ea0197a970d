//! The standard output of subcommands.

use std::io::{self, Write};

/// Prints text. The reader may close the pipe early, as `head` does.
pub fn print(text: &str) {
    let _ = io::stdout().write_all(text.as_bytes());
}
