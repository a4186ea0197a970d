//! The settings that requests read, in the units that they need.

use larder_config::{LiveSettings, OutputLimit};
use larder_observe::slowlog::SlowLogLimits;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The highest limit for received requests, whatever is configured. Offsets into them have 32 bits.
pub const INPUT_MAX: u64 = u32::MAX as u64 - (1 << 20);

/// Short commands are timed together. If `COMMANDLOG` takes sizes below this, each is timed and looked at alone.
const ALONE_BELOW_BYTES: u64 = 4096;

/// A view of the live settings.
pub struct Tuning {
    settings: Arc<LiveSettings>,
    /// The lower of the thresholds of the slow log and the latency monitor.
    slow_nanos: AtomicU64,
    /// The lower of the thresholds for large requests and large replies.
    large_bytes: AtomicU64,
}

/// The limit for unsent replies of a connection, in bytes; `u64::MAX` for none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputBytesMax {
    /// A connection above this limit is closed at once.
    pub hard: u64,
    /// A connection that stays above this limit for `soft_time` is closed.
    pub soft: u64,
    pub soft_time: Duration,
}

impl From<OutputLimit> for OutputBytesMax {
    fn from(limit: OutputLimit) -> OutputBytesMax {
        let unlimited = |bytes: u64| if bytes == 0 { u64::MAX } else { bytes };
        OutputBytesMax {
            hard: unlimited(limit.hard),
            soft: unlimited(limit.soft),
            soft_time: Duration::from_secs(limit.soft_seconds.into()),
        }
    }
}

impl Tuning {
    pub fn new(settings: Arc<LiveSettings>) -> Tuning {
        let tuning = Tuning { settings, slow_nanos: AtomicU64::new(0), large_bytes: AtomicU64::new(0) };
        tuning.update_thresholds();
        tuning
    }

    /// Recalculates [`Tuning::slow_nanos`] and [`Tuning::large_bytes`]. Called after every change of settings.
    pub fn update_thresholds(&self) {
        let thresholds = [self.settings.slowlog_log_slower_than(), self.settings.latency_monitor_threshold()];
        let lowest = thresholds.into_iter().flatten().min();
        let nanos = lowest.and_then(|lowest| u64::try_from(lowest.as_nanos()).ok());
        let sizes = [self.settings.commandlog_request_larger_than(), self.settings.commandlog_reply_larger_than()];
        let bytes = sizes.into_iter().filter_map(|size| u64::try_from(size).ok()).min().unwrap_or(u64::MAX);
        self.large_bytes.store(bytes, Relaxed);
        self.slow_nanos.store(if bytes < ALONE_BELOW_BYTES { 0 } else { nanos.unwrap_or(u64::MAX) }, Relaxed);
    }

    /// Requests and replies of this many bytes are of interest to `COMMANDLOG`.
    #[inline]
    pub fn large_bytes(&self) -> u64 {
        self.large_bytes.load(Relaxed)
    }

    /// Commands that take this many nanoseconds are of interest to the slow log or the latency monitor.
    #[inline]
    pub fn slow_nanos(&self) -> u64 {
        self.slow_nanos.load(Relaxed)
    }

    /// Whether the slow log records a command that took this long.
    pub fn is_slow(&self, micros: u64) -> bool {
        self.settings.slowlog_log_slower_than().is_some_and(|threshold| Duration::from_micros(micros) >= threshold)
    }

    /// The limits of a log of commands with this many entries.
    pub fn command_log_limits(&self, entries: u64) -> SlowLogLimits {
        SlowLogLimits {
            entries: entries as usize,
            args: self.settings.slowlog_entry_max_argc() as usize,
            arg_bytes: self.settings.slowlog_entry_max_string_len() as usize,
        }
    }

    /// Events that take this many milliseconds are recorded by the latency monitor; 0 turns it off.
    pub fn latency_threshold_ms(&self) -> u64 {
        millis(self.settings.latency_monitor_threshold())
    }

    /// Whether latency is recorded for every command.
    #[inline]
    pub fn tracks_latency(&self) -> bool {
        self.settings.latency_tracking()
    }

    /// The output limit for connections in `MONITOR` and subscribers.
    pub fn pubsub_output(&self) -> OutputBytesMax {
        self.settings.client_output_buffer_limit().pubsub.into()
    }

    /// The output limit for all other connections.
    #[inline]
    pub fn normal_output(&self) -> OutputBytesMax {
        self.settings.client_output_buffer_limit().normal.into()
    }

    /// Bytes of an unfinished request.
    #[inline]
    pub fn input_max(&self) -> usize {
        self.settings.client_query_buffer_limit().0.min(INPUT_MAX) as usize
    }

    /// The length of the longest string, `proto-max-bulk-len`.
    #[inline]
    pub fn bulk_len_max(&self) -> usize {
        self.settings.proto_max_bulk_len().0 as usize
    }

    /// How long a connection may be idle; 0 for ever.
    pub fn timeout_ms(&self) -> u64 {
        millis(self.settings.timeout())
    }

    /// How long a script that has written nothing may run; 0 for ever.
    pub fn script_ms_max(&self) -> u64 {
        millis(self.settings.busy_reply_threshold())
    }
}

/// Milliseconds, where 0 means "never".
fn millis(time: Option<Duration>) -> u64 {
    time.map_or(0, |time| time.as_millis() as u64)
}
