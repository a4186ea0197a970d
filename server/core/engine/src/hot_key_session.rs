//! `HOTKEYS START`: measures the time and the traffic of single keys until it is stopped.
//!
//! While a session is active, a gate leads all commands past [`HotKeys::measure`]. Otherwise it costs nothing.

use larder_observe::process::{self, CpuScope};
use larder_request::words::RequestWords;
use larder_store::{FrequentKeys, random};
use larder_wire::slot;
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// What a session measures.
#[derive(Clone, Debug, Default)]
pub struct HotKeyOptions {
    /// Whether to report the keys with the most CPU time, and those with the most traffic.
    pub by_cpu: bool,
    pub by_net: bool,
    /// The number of keys to report.
    pub count: usize,
    /// When the session ends by itself.
    pub duration: Option<Duration>,
    /// One in this many commands is measured.
    pub sample_ratio: u64,
    /// The slots whose keys are measured; empty for all.
    pub slots: BTreeSet<u16>,
}

/// The time in microseconds and the bytes of some commands.
#[derive(Clone, Copy, Debug, Default)]
pub struct Cost {
    pub micros: u64,
    pub bytes: u64,
}

impl Cost {
    fn add(&mut self, micros: u64, bytes: u64) {
        self.micros += micros;
        self.bytes += bytes;
    }
}

/// A session with its results.
#[derive(Clone, Debug)]
pub struct HotKeySession {
    pub options: HotKeyOptions,
    pub started_ms: u64,
    started: Instant,
    stopped: Option<Instant>,
    /// The CPU time of the process in user and system mode: at the start, and then during the session.
    cpu_before: (Duration, Duration),
    cpu: (Duration, Duration),
    /// The costs of all commands with keys, of those on the selected slots, and of those of them that were sampled.
    pub all: Cost,
    pub selected: Cost,
    pub sampled: Cost,
    pub by_cpu: FrequentKeys,
    pub by_net: FrequentKeys,
}

/// The session, if there is one.
#[derive(Default)]
pub struct HotKeys {
    is_active: AtomicBool,
    session: Mutex<Option<HotKeySession>>,
}

fn cpu_times() -> (Duration, Duration) {
    let times = process::cpu(CpuScope::Process);
    (times.user, times.system)
}

impl HotKeySession {
    fn new(options: HotKeyOptions, now_ms: u64) -> HotKeySession {
        HotKeySession {
            options,
            started_ms: now_ms,
            started: Instant::now(),
            stopped: None,
            cpu_before: cpu_times(),
            cpu: (Duration::ZERO, Duration::ZERO),
            all: Cost::default(),
            selected: Cost::default(),
            sampled: Cost::default(),
            by_cpu: FrequentKeys::default(),
            by_net: FrequentKeys::default(),
        }
    }

    pub fn is_active(&self) -> bool {
        self.stopped.is_none()
    }

    /// How long the session has measured.
    pub fn elapsed(&self) -> Duration {
        self.stopped.unwrap_or_else(Instant::now).duration_since(self.started)
    }

    /// The CPU time of the process during the session, in user and system mode.
    pub fn cpu(&self) -> (Duration, Duration) {
        self.cpu
    }

    /// Updates the CPU time while the session is active.
    fn update_cpu(&mut self) {
        if self.is_active() {
            let now = cpu_times();
            self.cpu = (now.0.saturating_sub(self.cpu_before.0), now.1.saturating_sub(self.cpu_before.1));
        }
    }

    fn stop(&mut self, at: Instant) {
        self.update_cpu();
        self.stopped = Some(at);
    }

    fn add(&mut self, keys: &[&[u8]], micros: u64, bytes: u64) {
        self.all.add(micros, bytes);
        let slots = &self.options.slots;
        if !slots.is_empty() && !keys.iter().any(|key| slots.contains(&slot::of(key).number())) {
            return;
        }
        self.selected.add(micros, bytes);
        if !random().is_multiple_of(self.options.sample_ratio) {
            return;
        }
        self.sampled.add(micros, bytes);
        // As in Redis, the keys of a command share its costs equally.
        let share = keys.len() as u64;
        for key in keys {
            self.by_cpu.add(key, micros / share);
            self.by_net.add(key, bytes / share);
        }
    }
}

impl HotKeys {
    /// Whether commands must be measured.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active.load(Relaxed)
    }

    /// Starts a session, which replaces one that has stopped. Returns `false` if one is active.
    pub fn start(&self, options: HotKeyOptions, now_ms: u64) -> bool {
        let mut session = self.lock();
        if session.as_ref().is_some_and(HotKeySession::is_active) {
            return false;
        }
        *session = Some(HotKeySession::new(options, now_ms));
        self.is_active.store(true, Relaxed);
        true
    }

    /// Stops the session. Returns `false` if none is active.
    pub fn stop(&self) -> bool {
        let mut session = self.lock();
        let Some(active) = session.as_mut().filter(|session| session.is_active()) else { return false };
        active.stop(Instant::now());
        self.is_active.store(false, Relaxed);
        true
    }

    /// Discards the results. Returns `false` if the session is still active.
    pub fn reset(&self) -> bool {
        let mut session = self.lock();
        let is_active = session.as_ref().is_some_and(HotKeySession::is_active);
        if !is_active {
            *session = None;
        }
        !is_active
    }

    /// The session with its results so far.
    pub fn session(&self) -> Option<HotKeySession> {
        let mut session = self.lock();
        session.iter_mut().for_each(HotKeySession::update_cpu);
        session.clone()
    }

    /// Adds a command that took `nanos` and whose reply has `reply_len` bytes.
    #[cold]
    pub fn measure(&self, keys: &[&[u8]], words: RequestWords<'_>, nanos: u64, reply_len: usize) {
        if !keys.is_empty()
            && let Some(session) = self.lock().as_mut().filter(|session| session.is_active())
        {
            session.add(keys, nanos / 1000, (encoded_len(words) + reply_len) as u64);
        }
    }

    /// Locks the session, and stops it if its time is over.
    fn lock(&self) -> parking_lot::MutexGuard<'_, Option<HotKeySession>> {
        let mut session = self.session.lock();
        if let Some(current) = session.as_mut().filter(|session| session.is_active())
            && let Some(duration) = current.options.duration
            && current.elapsed() >= duration
        {
            current.stop(current.started + duration);
            self.is_active.store(false, Relaxed);
        }
        session
    }
}

/// The bytes of a request on the wire.
fn encoded_len(words: RequestWords<'_>) -> usize {
    let digits = |number: usize| number.checked_ilog10().unwrap_or(0) as usize + 1;
    let of_word = |word: &[u8]| "$\r\n\r\n".len() + digits(word.len()) + word.len();
    "*\r\n".len() + digits(words.len()) + words.iter().map(of_word).sum::<usize>()
}
