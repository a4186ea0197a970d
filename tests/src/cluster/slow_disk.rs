//! Delays the disk syncs of nodes while they run. `slow_disk.c` has the other side.

use super::preload;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// A disk whose `fsync` and `fdatasync` can be slow. Clones share their delay.
#[derive(Clone, Debug)]
pub(super) struct SlowDisk {
    library: PathBuf,
    /// A file whose size is the delay in milliseconds.
    delay: PathBuf,
}

impl SlowDisk {
    /// Creates a disk without a delay, which keeps its own files in this folder.
    pub(super) fn new(folder: &Path) -> io::Result<Self> {
        let library = preload::build(folder, "slow_disk", include_str!("slow_disk.c"))?;
        Ok(Self { library, delay: folder.join("sync-delay") })
    }

    pub(super) fn set_delay(&self, delay: Duration) -> io::Result<()> {
        File::create(&self.delay)?.set_len(delay.as_millis() as u64)
    }

    /// Makes a program use this disk.
    pub(super) fn apply_to(&self, command: &mut Command) {
        preload::add(command, &self.library);
        command.env("SYNC_DELAY_FILE", &self.delay);
    }
}
