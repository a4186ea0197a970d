//! The progress of loading data, during which clients get the error `LOADING`.

use parking_lot::{Condvar, Mutex};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU8, AtomicU64};
use std::time::Duration;

/// Clients get `LOADING`.
const LOADING: u8 = 1;

/// Clients are served while the list of hot keys is still to be loaded.
const PRELOADING: u8 = 2;

/// The progress of loading, for `INFO`.
#[derive(Default)]
pub struct LoadingProgress {
    /// `LOADING` and `PRELOADING`, in one byte since each batch reads both.
    phases: AtomicU8,
    started_s: AtomicU64,
    bytes_total: AtomicU64,
    bytes: AtomicU64,
    keys: AtomicU64,
    expired: AtomicU64,
    /// Whether the node has loaded its own data after the start, or has stopped before.
    has_started: Mutex<bool>,
    started: Condvar,
}

impl LoadingProgress {
    /// Whether clients have to wait.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.phases.load(Relaxed) & LOADING != 0
    }

    /// Whether the list of hot keys is being loaded, or will be.
    pub fn is_preloading(&self) -> bool {
        self.phases.load(Relaxed) & PRELOADING != 0
    }

    /// Whether either is the case.
    #[inline]
    pub fn lacks_keys(&self) -> bool {
        self.phases.load(Relaxed) != 0
    }

    pub fn set_preloading(&self, is_on: bool) {
        if is_on {
            self.phases.fetch_or(PRELOADING, Relaxed);
        } else {
            self.phases.fetch_and(!PRELOADING, Relaxed);
        }
    }

    /// Starts loading; clients have to wait from now on.
    pub fn begin(&self, now_ms: u64) {
        self.started_s.store(now_ms / 1000, Relaxed);
        self.phases.fetch_or(LOADING, Relaxed);
    }

    /// Ends loading; clients are served from now on.
    pub fn end(&self) {
        self.phases.fetch_and(!LOADING, Relaxed);
        self.end_startup();
    }

    /// Wakes those that wait for the data at startup. Called when it is loaded, or when the node stops.
    pub fn end_startup(&self) {
        *self.has_started.lock() = true;
        self.started.notify_all();
    }

    /// Waits until the node has loaded its own data after the start, or stops. A later full resync does not matter. Returns
    /// whether this has happened within the given time.
    pub fn wait_for_startup(&self, time: Duration) -> bool {
        let mut has_started = self.has_started.lock();
        self.started.wait_while_for(&mut has_started, |has_started| !*has_started, time);
        *has_started
    }

    /// Starts to count the bytes of files with this total length.
    pub fn expect_bytes(&self, total: u64) {
        self.bytes_total.store(total, Relaxed);
        self.bytes.store(0, Relaxed);
    }

    /// Records the progress. Returns the part that is loaded, from 0 to 1.
    pub fn add_bytes(&self, bytes: u64, keys: u64) -> f64 {
        self.keys.store(keys, Relaxed);
        let loaded = self.bytes.fetch_add(bytes, Relaxed) + bytes;
        loaded as f64 / self.bytes_total.load(Relaxed).max(1) as f64
    }

    /// Records how many keys are loaded, and how many had expired.
    pub fn set_counts(&self, keys: u64, expired: u64) {
        self.keys.store(keys, Relaxed);
        self.expired.store(expired, Relaxed);
    }

    /// The fields that `INFO` shows.
    pub fn info_fields(&self, used_bytes: u64, now_ms: u64) -> Vec<(&'static str, String)> {
        let (total, done) = (self.bytes_total.load(Relaxed), self.bytes.load(Relaxed));
        let started_s = self.started_s.load(Relaxed);
        let mut fields = vec![("loading", u8::from(self.is_on()).to_string())];
        if self.is_on() {
            let share = if total == 0 { 0.0 } else { done as f64 / total as f64 };
            let elapsed = (now_ms / 1000).saturating_sub(started_s) as f64;
            let left = if share > 0.0 { elapsed / share - elapsed } else { 1.0 };
            fields.extend([
                ("loading_start_time", started_s.to_string()),
                ("loading_total_bytes", total.to_string()),
                ("loading_rdb_used_mem", used_bytes.to_string()),
                ("loading_loaded_bytes", done.to_string()),
                ("loading_loaded_perc", format!("{:.2}", share * 100.0)),
                ("loading_eta_seconds", format!("{left:.0}")),
            ]);
        }
        fields
    }

    /// The expired and the loaded keys of the last file.
    pub fn last(&self) -> (u64, u64) {
        (self.expired.load(Relaxed), self.keys.load(Relaxed))
    }
}
