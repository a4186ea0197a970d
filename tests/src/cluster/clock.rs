//! Controls a node's clock while the node runs. `clock.c` has the other side.

use super::preload;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const SOURCE: &str = include_str!("clock.c");

/// A simulated clock for a node.
#[derive(Debug)]
pub(super) struct SimulatedClock {
    library: PathBuf,
    /// A file with the offsets of the realtime clock and the monotonic clock, in nanoseconds.
    offsets: PathBuf,
}

/// Compiles the library that nodes preload.
///
/// # Errors
///
/// As [`preload::build`].
pub(super) fn build(folder: &Path) -> io::Result<PathBuf> {
    preload::build(folder, "clock", SOURCE)
}

impl SimulatedClock {
    /// Creates a clock without an offset, for the node with this data directory.
    pub(super) fn new(library: &Path, folder: &Path) -> io::Result<Self> {
        let clock = Self { library: library.to_owned(), offsets: folder.join("clock") };
        File::create(&clock.offsets)?.set_len(16)?;
        Ok(clock)
    }

    /// Sets the offset of the realtime clock, which may be negative.
    pub(super) fn set(&self, millis: i64) -> io::Result<()> {
        self.write(0, millis * 1_000_000)
    }

    /// Sets back the monotonic clock, as if the machine had been suspended for this time.
    pub(super) fn suspend(&self, time: Duration) -> io::Result<()> {
        self.write(1, -(time.as_nanos() as i64))
    }

    fn write(&self, which: u64, nanos: i64) -> io::Result<()> {
        // A single write in place, because the node reads the file all the time.
        File::options().write(true).open(&self.offsets)?.write_all_at(&nanos.to_ne_bytes(), 8 * which)
    }

    /// Makes a program use this clock.
    pub(super) fn apply_to(&self, command: &mut Command) {
        preload::add(command, &self.library);
        command.env("SIMULATED_CLOCK_FILE", &self.offsets);
    }
}
