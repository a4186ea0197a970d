//! The state of warm starts. `operations::warm` writes the list of the hottest keys, and `pipeline::preload` loads it.

use parking_lot::{Condvar, Mutex};
use std::collections::{BTreeMap, HashMap};
use std::sync::OnceLock;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64};
use std::time::Duration;

/// The name of the list in the data folder.
pub const FILE: &str = "hot.rdb";

/// The name of the file that marks the keys which have changed since the list and the snapshot were written.
pub const MARKS_FILE: &str = "hot.marks";

/// Keys that `CACHE.WARM KEYS` can put first.
pub const PINNED_MAX: usize = 10_000;

/// What the thread is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum WarmPhase {
    /// The setting `warm` is off.
    Off,
    /// Waiting to load the list until the snapshot is loaded and the node's role is known.
    Waiting,
    Loading,
    /// Writing the list periodically.
    On,
}

impl WarmPhase {
    const ALL: [WarmPhase; 4] = [WarmPhase::Off, WarmPhase::Waiting, WarmPhase::Loading, WarmPhase::On];

    fn name(self) -> &'static str {
        match self {
            WarmPhase::Off => "off",
            WarmPhase::Waiting => "waiting",
            WarmPhase::Loading => "warming",
            WarmPhase::On => "on",
        }
    }
}

/// A key, with the logical number of its database.
type PinnedKey = (usize, Box<[u8]>);

/// The keys that go first in lists: the last [`PINNED_MAX`] that clients have named.
#[derive(Default)]
pub struct PinnedKeys {
    /// Each key has the number of the last time that it was named.
    numbers: HashMap<PinnedKey, u64>,
    by_number: BTreeMap<u64, PinnedKey>,
}

impl PinnedKeys {
    /// Makes a key the newest. The oldest makes room if there are too many.
    pub fn pin(&mut self, db: usize, key: &[u8]) {
        let number = self.by_number.last_key_value().map_or(0, |(last, _)| last + 1);
        if let Some(earlier) = self.numbers.insert((db, key.into()), number) {
            self.by_number.remove(&earlier);
        }
        self.by_number.insert(number, (db, key.into()));
        if self.by_number.len() > PINNED_MAX
            && let Some((_, oldest)) = self.by_number.pop_first()
        {
            self.numbers.remove(&oldest);
        }
    }

    /// A copy of the keys, the oldest first.
    pub fn to_vec(&self) -> Vec<PinnedKey> {
        self.by_number.values().cloned().collect()
    }
}

/// The state of warm starts.
pub struct WarmStart {
    phase: AtomicU8,
    /// Whether clients wait until the list is loaded.
    pub holds_clients: AtomicBool,
    /// Whether loading of the snapshot has finished, and when that was made, in seconds since 1970 or 0.
    pub is_restored: AtomicBool,
    pub snapshot_s: AtomicU64,
    /// Whether a snapshot was loaded that may have older values than the list.
    pub has_old_values: AtomicBool,
    /// The seeds of the store's hasher, which are saved with the marks.
    pub hash_seeds: OnceLock<[u64; 2]>,
    pub progress: PreloadProgress,
    /// How often databases were flushed or swapped. Lists from before such a change are not loaded.
    pub flushes: AtomicU64,
    pub last_list: Mutex<ListSummary>,
    pub pinned: Mutex<PinnedKeys>,
    pub requested: Mutex<ListRequests>,
    wake_up: Condvar,
    pub has_ended: AtomicBool,
}

/// Lists that clients have asked for, and how many of these are written or have failed.
#[derive(Default)]
pub struct ListRequests {
    wanted: u64,
    pub done: u64,
}

impl WarmStart {
    pub fn new(is_on: bool) -> WarmStart {
        WarmStart {
            phase: AtomicU8::new(if is_on { WarmPhase::On } else { WarmPhase::Off } as u8),
            holds_clients: AtomicBool::new(false),
            is_restored: AtomicBool::new(false),
            snapshot_s: AtomicU64::new(0),
            has_old_values: AtomicBool::new(false),
            hash_seeds: OnceLock::new(),
            progress: PreloadProgress::default(),
            flushes: AtomicU64::new(0),
            last_list: Mutex::default(),
            pinned: Mutex::default(),
            requested: Mutex::default(),
            wake_up: Condvar::new(),
            has_ended: AtomicBool::new(false),
        }
    }

    pub fn phase(&self) -> WarmPhase {
        WarmPhase::ALL[usize::from(self.phase.load(Relaxed))]
    }

    pub fn set_phase(&self, phase: WarmPhase) {
        self.phase.store(phase as u8, Relaxed);
    }

    /// Whether lists are written and loaded.
    pub fn is_on(&self) -> bool {
        self.phase() != WarmPhase::Off
    }

    /// Whether clients have to wait until the list is loaded.
    pub fn holds_clients(&self) -> bool {
        self.holds_clients.load(Relaxed)
    }

    /// Reports that the snapshot is loaded, if there was one, and when it was started, in seconds since 1970.
    pub fn set_restored(&self, made_s: Option<u64>) {
        self.snapshot_s.store(made_s.unwrap_or(0), Relaxed);
        self.is_restored.store(true, Relaxed);
    }

    /// Records that a database was flushed or swapped.
    pub fn record_flush(&self) {
        self.flushes.fetch_add(1, Relaxed);
    }

    /// Requests a list. Returns a number for [`WarmStart::is_written`].
    pub fn request_list(&self) -> u64 {
        let mut requested = self.requested.lock();
        requested.wanted += 1;
        self.wake_up.notify_all();
        requested.wanted
    }

    /// Whether the requested list has been written, or has failed.
    pub fn is_written(&self, number: u64) -> bool {
        self.requested.lock().done >= number
    }

    /// The result of the last list.
    pub fn last_list(&self) -> ListSummary {
        self.last_list.lock().clone()
    }

    /// Wakes the thread, as the node is stopping.
    pub fn wake(&self) {
        let _requested = self.requested.lock();
        self.wake_up.notify_all();
    }

    /// Waits until a list is requested, the node stops, or the time is over. Returns the highest requested number that
    /// is pending.
    pub fn wait(&self, time: Duration, is_stopping: impl FnOnce() -> bool) -> Option<u64> {
        let mut requested = self.requested.lock();
        // The node is marked as stopping before the thread is woken under this lock.
        if requested.wanted == requested.done && !is_stopping() {
            self.wake_up.wait_for(&mut requested, time);
        }
        (requested.wanted > requested.done).then_some(requested.wanted)
    }

    /// The fields that `INFO` and `CACHE.WARM STATUS` show.
    pub fn info_fields(&self) -> Vec<(&'static str, String)> {
        let mut fields = vec![("state", self.phase().name().to_owned())];
        if self.is_on() {
            fields.extend(self.progress.info_fields());
            fields.extend(self.last_list().info_fields());
            fields.push(("pinned", self.pinned.lock().numbers.len().to_string()));
        }
        fields
    }
}

/// The result of the last list.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ListSummary {
    /// When it was written, in seconds since 1970; 0 if none was.
    pub at_s: u64,
    pub keys: u64,
    /// The size of the file.
    pub bytes: u64,
    pub took: Duration,
    pub cpu: Duration,
    /// Lists written since the start.
    pub count: u64,
    /// Why the last list failed, if it did.
    pub failed: Option<String>,
}

impl ListSummary {
    fn info_fields(&self) -> Vec<(&'static str, String)> {
        vec![
            ("lists", self.count.to_string()),
            ("list-time", self.at_s.to_string()),
            ("list-keys", self.keys.to_string()),
            ("list-bytes", self.bytes.to_string()),
            ("list-ms", self.took.as_millis().to_string()),
            ("list-cpu-ms", self.cpu.as_millis().to_string()),
            ("list-status", self.failed.as_ref().map_or("ok", |_| "err").to_owned()),
        ]
    }
}

/// The progress of loading.
#[derive(Default)]
pub struct PreloadProgress {
    pub keys_total: AtomicU64,
    pub keys: AtomicU64,
    pub bytes: AtomicU64,
    pub loaded: AtomicU64,
    pub expired: AtomicU64,
    pub skipped: AtomicU64,
    pub took_ms: AtomicU64,
    /// The result, once loading has ended.
    pub end: Mutex<String>,
}

impl PreloadProgress {
    pub fn info_fields(&self) -> Vec<(&'static str, String)> {
        let number = |number: &AtomicU64| number.load(Relaxed).to_string();
        let end = self.end.lock().clone();
        vec![
            ("preload", if end.is_empty() { "none".to_owned() } else { end }),
            ("preload-keys-total", number(&self.keys_total)),
            ("preload-keys", number(&self.keys)),
            ("preload-bytes", number(&self.bytes)),
            ("preload-loaded", number(&self.loaded)),
            ("preload-expired", number(&self.expired)),
            ("preload-passed-over", number(&self.skipped)),
            ("preload-ms", number(&self.took_ms)),
        ]
    }
}
