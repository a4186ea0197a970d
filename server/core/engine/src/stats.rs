//! Counters of commands, connections and traffic.
//!
//! Each worker has its own block of counters, which only it writes. Readers add up the blocks.

use larder_base::user_data::UserData;
use larder_observe::histogram::{Distribution, Histogram};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Error codes that are counted separately. The rest are counted together.
const ERROR_CODES_MAX: usize = 128;

/// A counter with one writer and any number of readers.
#[derive(Default)]
pub struct Counter(AtomicU64);

impl Counter {
    /// Adds without an atomic read-modify-write instruction, so only the owner of the block may call it.
    #[inline]
    pub fn add(&self, n: u64) {
        self.0.store(self.0.load(Relaxed).wrapping_add(n), Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Relaxed)
    }

    fn reset(&self) {
        self.0.store(0, Relaxed);
    }
}

/// One worker's counters for one command.
#[derive(Default)]
pub struct CommandCounters {
    pub calls: Counter,
    pub nanos: Counter,
    /// Calls that a gate refused.
    pub rejected: Counter,
    /// Calls for which the handler returned an error.
    pub failed: Counter,
    /// Allocated at the first call, as most commands are never called.
    latency: OnceLock<Histogram>,
}

impl CommandCounters {
    /// Counts `calls` that took this long each. Only the owner of the block may call it.
    #[inline]
    pub fn add_latency(&self, nanos: u64, calls: u64) {
        self.latency.get_or_init(Histogram::default).add(nanos, calls);
    }
}

/// The outcomes of commands that memcached's `stats` counts.
#[derive(Clone, Copy, Debug)]
pub enum MemcachedEvent {
    DeleteHit,
    DeleteMiss,
    IncrHit,
    IncrMiss,
    DecrHit,
    DecrMiss,
    TouchHit,
    TouchMiss,
    CasHit,
    CasMiss,
    CasMismatch,
    /// A condition of a storage command did not hold. It stays last, as it gives the number of events.
    NotStored,
}

/// One worker's block.
#[repr(align(128))]
pub struct WorkerStats {
    pub commands: Counter,
    pub input_bytes: Counter,
    pub output_bytes: Counter,
    pub reads: Counter,
    pub writes: Counter,
    /// Rounds in which requests have run, and their time. `INFO` shows them as cycles of the event loop.
    pub rounds: Counter,
    pub round_nanos: Counter,
    /// Commands forwarded to other nodes.
    pub forwarded: Counter,
    by_command: Box<[CommandCounters]>,
    /// Indexed by [`MemcachedEvent`].
    pub memcached: [Counter; MemcachedEvent::NotStored as usize + 1],
}

impl WorkerStats {
    /// The counters of the command with this number.
    #[inline]
    pub fn of(&self, number: usize) -> &CommandCounters {
        &self.by_command[number]
    }
}

pub struct Stats {
    workers: Box<[WorkerStats]>,
    /// These are rare enough to be shared by all threads.
    pub connections: AtomicU64,
    pub connections_rejected: AtomicU64,
    pub killed_for_output: AtomicU64,
    /// Connections that were closed because of `maxmemory-clients`.
    pub evicted_clients: AtomicU64,
    /// Pipelines whose writes have waited for a slow replica.
    pub replica_write_delays: AtomicU64,
    /// Writes that were refused because the node was full and found nothing to evict.
    pub refused_writes: AtomicU64,
    pub killed_for_input: AtomicU64,
    /// Commands of the primary or of an append-only file that have not had their whole effect.
    pub unexpected_errors: AtomicU64,
    /// Bytes from the primary, and to replicas.
    pub replication_input: AtomicU64,
    pub replication_output: AtomicU64,
    pub memory_peak: AtomicU64,
    errors: Mutex<BTreeMap<String, u64>>,
    rates: Mutex<Rates>,
    /// When the rates were updated, on the clock that is not adjusted.
    last_tick_ms: AtomicU64,
}

/// The totals at the last tick, and the rates since the one before.
#[derive(Clone, Copy, Default)]
struct Rates {
    at_ms: u64,
    commands: u64,
    input_bytes: u64,
    output_bytes: u64,
    per_second: (u64, u64, u64),
    replication_bytes: [u64; 2],
    replication_per_second: [u64; 2],
    rounds: u64,
    round_nanos: u64,
    /// Rounds per second, and the microseconds of each.
    recent_rounds: (u64, u64),
}

/// Totals of all workers.
#[derive(Clone, Copy, Default, Debug)]
pub struct Traffic {
    pub commands: u64,
    pub input_bytes: u64,
    pub output_bytes: u64,
    pub reads: u64,
    pub writes: u64,
    pub rounds: u64,
    pub round_nanos: u64,
}

impl Stats {
    pub fn new(workers: usize, command_count: usize) -> Stats {
        let block = |_| WorkerStats {
            commands: Counter::default(),
            input_bytes: Counter::default(),
            output_bytes: Counter::default(),
            reads: Counter::default(),
            writes: Counter::default(),
            rounds: Counter::default(),
            round_nanos: Counter::default(),
            forwarded: Counter::default(),
            by_command: (0..command_count).map(|_| CommandCounters::default()).collect(),
            memcached: Default::default(),
        };
        Stats {
            workers: (0..workers.max(1)).map(block).collect(),
            connections: AtomicU64::new(0),
            connections_rejected: AtomicU64::new(0),
            killed_for_output: AtomicU64::new(0),
            evicted_clients: AtomicU64::new(0),
            replica_write_delays: AtomicU64::new(0),
            refused_writes: AtomicU64::new(0),
            killed_for_input: AtomicU64::new(0),
            unexpected_errors: AtomicU64::new(0),
            replication_input: AtomicU64::new(0),
            replication_output: AtomicU64::new(0),
            memory_peak: AtomicU64::new(0),
            errors: Mutex::default(),
            rates: Mutex::default(),
            last_tick_ms: AtomicU64::new(u64::MAX),
        }
    }

    pub fn worker(&self, number: usize) -> &WorkerStats {
        &self.workers[number]
    }

    /// Calls, microseconds, rejections and failures of a command.
    pub fn command(&self, number: usize) -> (u64, u64, u64, u64) {
        self.workers.iter().map(|worker| worker.of(number)).fold((0, 0, 0, 0), |sum, counters| {
            (
                sum.0 + counters.calls.get(),
                sum.1 + counters.nanos.get() / 1000,
                sum.2 + counters.rejected.get(),
                sum.3 + counters.failed.get(),
            )
        })
    }

    /// How often an event has happened.
    pub fn memcached(&self, event: MemcachedEvent) -> u64 {
        self.workers.iter().map(|worker| worker.memcached[event as usize].get()).sum()
    }

    /// The latency distribution of a command.
    pub fn latency(&self, number: usize) -> Distribution {
        let mut distribution = Distribution::default();
        let histograms = self.workers.iter().filter_map(|worker| worker.of(number).latency.get());
        histograms.for_each(|histogram| distribution.add(histogram));
        distribution
    }

    /// The latency distribution of all commands together.
    pub fn total_latency(&self) -> Distribution {
        let mut distribution = Distribution::default();
        let counters = self.workers.iter().flat_map(|worker| &worker.by_command);
        counters.filter_map(|counters| counters.latency.get()).for_each(|histogram| distribution.add(histogram));
        distribution
    }

    pub fn traffic(&self) -> Traffic {
        self.workers.iter().fold(Traffic::default(), |sum, worker| Traffic {
            commands: sum.commands + worker.commands.get(),
            input_bytes: sum.input_bytes + worker.input_bytes.get(),
            output_bytes: sum.output_bytes + worker.output_bytes.get(),
            reads: sum.reads + worker.reads.get(),
            writes: sum.writes + worker.writes.get(),
            rounds: sum.rounds + worker.rounds.get(),
            round_nanos: sum.round_nanos + worker.round_nanos.get(),
        })
    }

    /// Counts an error by its code, the first word.
    pub fn error(&self, code: String) {
        let mut errors = self.errors.lock();
        let full = errors.len() >= ERROR_CODES_MAX && !errors.contains_key(&code);
        *errors.entry(if full { "OTHER".into() } else { code }).or_default() += 1;
    }

    /// The number of errors by code.
    pub fn errors(&self) -> Vec<(String, u64)> {
        self.errors.lock().iter().map(|(code, count)| (code.clone(), *count)).collect()
    }

    /// Counts and logs a command of the primary or of an append-only file that has not had its whole effect.
    #[cold]
    pub fn failed_on_replica(&self, command: &str, error: impl std::fmt::Display) {
        self.unexpected_errors.fetch_add(1, Relaxed);
        tracing::warn!(command, "a replicated or recorded command failed: {}", UserData(error));
    }

    /// Bytes from the primary, and bytes to replicas.
    pub fn replication_bytes(&self) -> [u64; 2] {
        [&self.replication_input, &self.replication_output].map(|bytes| bytes.load(Relaxed))
    }

    /// The same per second, at the last tick.
    pub fn replication_per_second(&self) -> [u64; 2] {
        self.rates.lock().replication_per_second
    }

    /// Updates the rates. Called about once a second, with the time on both clocks.
    pub fn tick(&self, now_ms: u64, steady_ms: u64) {
        self.last_tick_ms.store(steady_ms, Relaxed);
        let traffic = self.traffic();
        let mut rates = self.rates.lock();
        let elapsed = now_ms.saturating_sub(rates.at_ms).max(1);
        let rate = |now: u64, then: u64| now.saturating_sub(then) * 1000 / elapsed;
        let per_second = (
            rate(traffic.commands, rates.commands),
            rate(traffic.input_bytes, rates.input_bytes),
            rate(traffic.output_bytes, rates.output_bytes),
        );
        let replication_bytes = self.replication_bytes();
        let round_micros = traffic.round_nanos.saturating_sub(rates.round_nanos) / 1000;
        let round_micros = round_micros / traffic.rounds.saturating_sub(rates.rounds).max(1);
        *rates = Rates {
            replication_bytes,
            replication_per_second: [0, 1].map(|way| rate(replication_bytes[way], rates.replication_bytes[way])),
            at_ms: now_ms,
            commands: traffic.commands,
            input_bytes: traffic.input_bytes,
            output_bytes: traffic.output_bytes,
            per_second,
            rounds: traffic.rounds,
            round_nanos: traffic.round_nanos,
            recent_rounds: (rate(traffic.rounds, rates.rounds), round_micros),
        };
    }

    /// When the rates were last updated, on the clock that is not adjusted. In the future before the first time.
    pub fn last_tick_ms(&self) -> u64 {
        self.last_tick_ms.load(Relaxed)
    }

    /// Commands, bytes received and bytes sent per second at the last tick.
    pub fn per_second(&self) -> (u64, u64, u64) {
        self.rates.lock().per_second
    }

    /// Rounds per second at the last tick, and the microseconds of each.
    pub fn recent_rounds(&self) -> (u64, u64) {
        self.rates.lock().recent_rounds
    }

    /// The commands that were forwarded to other nodes.
    pub fn forwarded(&self) -> u64 {
        self.workers.iter().map(|worker| worker.forwarded.get()).sum()
    }

    /// The microseconds of all commands.
    pub fn command_micros(&self) -> u64 {
        self.workers.iter().flat_map(|worker| &worker.by_command).map(|counters| counters.nanos.get()).sum::<u64>()
            / 1000
    }

    /// Resets everything that `CONFIG RESETSTAT` resets.
    pub fn reset(&self) {
        for worker in &self.workers {
            for counter in [&worker.commands, &worker.input_bytes, &worker.output_bytes, &worker.reads, &worker.writes]
            {
                counter.reset();
            }
            worker.rounds.reset();
            worker.round_nanos.reset();
            worker.forwarded.reset();
            worker.memcached.iter().for_each(Counter::reset);
            for counters in &worker.by_command {
                for counter in [&counters.calls, &counters.nanos, &counters.rejected, &counters.failed] {
                    counter.reset();
                }
                counters.latency.get().into_iter().for_each(Histogram::clear);
            }
        }
        for counter in [
            &self.connections,
            &self.connections_rejected,
            &self.killed_for_output,
            &self.evicted_clients,
            &self.replica_write_delays,
            &self.refused_writes,
            &self.killed_for_input,
            &self.unexpected_errors,
            &self.replication_input,
            &self.replication_output,
            &self.memory_peak,
        ] {
            counter.store(0, Relaxed);
        }
        self.errors.lock().clear();
        *self.rates.lock() = Rates::default();
    }
}
