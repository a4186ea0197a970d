//! Memory usage of the node, for `INFO memory`, `MEMORY STATS` and `MEMORY DOCTOR`.

use super::info::InfoSource;
use super::info_text::ratio;
use super::*;
use larder_observe::process;

/// Memory usage in bytes, by purpose.
#[derive(Clone, Copy, Debug)]
pub struct MemoryUsage {
    /// All of the following. Reported as `used_memory`. See [`Engine::with_startup_bytes`].
    pub used: u64,
    /// What the node used when it had started, without any data.
    pub startup: u64,
    /// The maximum of `used` so far.
    pub peak: u64,
    /// The resident set of the process without `files`, as the system reports it.
    pub resident: u64,
    /// Resident pages of files, which are mostly program code, and what the process had before the node started. They
    /// are no fragmentation.
    pub files: u64,
    /// Buffers of clients.
    pub clients: u64,
    /// Copies of hot keys of other nodes.
    pub hot_copies: u64,
    /// Hash tables, eviction queues, ghost entries and expiry wheels.
    pub index: u64,
    /// Records with their keys and values.
    pub live: u64,
    /// Free space in the arenas.
    pub holes: u64,
}

impl MemoryUsage {
    pub fn of(source: &InfoSource<'_>) -> MemoryUsage {
        let engine = source.engine;
        let totals = source.totals();
        let clients = source.clients().buffer_bytes;
        let [store, index, live] = [totals.used_bytes, totals.index_bytes, totals.live_bytes].map(|n| n as u64);
        let startup = engine.startup_bytes.load(Relaxed);
        let (_, hot_copies) = engine.hot_reads.copy_usage();
        let used = engine.with_startup_bytes(store + clients + hot_copies);
        let peak = engine.stats.memory_peak.fetch_max(used, Relaxed).max(used);
        let (anonymous, of_files) = process::anonymous_and_file_bytes();
        let foreign = engine.foreign_bytes.load(Relaxed).min(anonymous.saturating_sub(used));
        let resident = anonymous - foreign;
        let files = of_files + foreign;
        let holes = store.saturating_sub(index + live);
        MemoryUsage { used, startup, peak, resident, files, clients, hot_copies, index, live, holes }
    }

    /// Everything except keys and values.
    pub fn overhead(&self) -> u64 {
        self.used - self.dataset()
    }

    /// Keys and values, including the holes between them.
    pub fn dataset(&self) -> u64 {
        self.live + self.holes
    }

    pub fn dataset_percent(&self) -> f64 {
        ratio(self.dataset(), self.used) * 100.0
    }

    pub fn peak_percent(&self) -> f64 {
        ratio(self.used, self.peak) * 100.0
    }

    /// The used memory without holes.
    pub fn allocated(&self) -> u64 {
        self.used - self.holes
    }

    /// Used memory including holes, relative to the same without them.
    pub fn hole_ratio(&self) -> f64 {
        ratio(self.used, self.allocated())
    }

    /// The resident set of the process, with the pages of files.
    pub fn resident_with_files(&self) -> u64 {
        self.resident + self.files
    }

    /// The resident set with the pages of files, relative to that without them.
    pub fn file_ratio(&self) -> f64 {
        ratio(self.resident_with_files(), self.resident)
    }

    /// The resident set relative to the used memory.
    pub fn resident_ratio(&self) -> f64 {
        ratio(self.resident, self.used)
    }

    /// The resident set minus the used memory. Negative if part of that memory is not resident.
    pub fn resident_excess(&self) -> i64 {
        self.resident as i64 - self.used as i64
    }
}
