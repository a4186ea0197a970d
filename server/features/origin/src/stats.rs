//! The statistics of origins and of their rules.

use crate::Origins;
use crate::audit::AuditFinding;
use crate::capture::{Capture, CaptureStatus, Target, TargetKeys};
use crate::error::FailureKind;
use crate::origin::Origin;
use crate::source::Source;
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// The number of requests whose times make up the percentiles.
const RECENT_MAX: usize = 512;
/// For how long a difference that the audit has found is shown as trouble.
const DIFFERENCE_SHOWN: Duration = Duration::from_secs(600);
/// The most tables of an origin that are shown one by one.
const TABLES_MAX: usize = 100;

/// The name, the description and the value of a number.
type OriginStat = (&'static str, &'static str, u64);

/// What is counted both for a source and for its origin.
#[derive(Default)]
pub(crate) struct LoadCounts {
    pub(crate) reads: AtomicU64,
    pub(crate) failed_reads: AtomicU64,
    pub(crate) loads: AtomicU64,
    pub(crate) absent: AtomicU64,
    pub(crate) invalid_keys: AtomicU64,
    pub(crate) requests: AtomicU64,
    pub(crate) retries: AtomicU64,
    pub(crate) abandoned: AtomicU64,
    pub(crate) read_set_queries: AtomicU64,
    pub(crate) wide_loads: AtomicU64,
    pub(crate) pending: AtomicU64,
    pub(crate) queued: AtomicU64,
    pub(crate) failures: [AtomicU64; FailureKind::ROWS.len()],
    pub(crate) audit: AuditCounts,
    times: Mutex<RequestTimes>,
}

/// What the audit has done. None of it is part of the other counts.
#[derive(Default)]
pub(crate) struct AuditCounts {
    pub(crate) requests: AtomicU64,
    pub(crate) errors: AtomicU64,
    checks: AtomicU64,
    differences: AtomicU64,
    unstable: AtomicU64,
    last_difference: Mutex<Option<Instant>>,
}

impl AuditCounts {
    pub(crate) fn record(&self, finding: AuditFinding) {
        let counter = match finding {
            AuditFinding::Checked => &self.checks,
            AuditFinding::Unstable => &self.unstable,
            AuditFinding::Different => {
                *self.last_difference.lock() = Some(Instant::now());
                &self.differences
            }
        };
        counter.fetch_add(1, Relaxed);
    }
}

impl CaptureStatus {
    /// The tables that have caused the most invalidations, each with its changed rows and that number.
    pub fn busiest_tables(&self) -> Vec<(&str, u64, u64)> {
        let mut tables: Vec<_> = self.report.tables.iter().map(|(name, it)| (name.as_str(), it.0, it.1)).collect();
        tables.sort_by_key(|&(_, rows, invalidations)| Reverse((invalidations, rows)));
        tables.truncate(TABLES_MAX);
        tables
    }

    /// The rules and mappings whose changes cannot be followed, each with the reason.
    pub fn unfollowed(&self) -> impl Iterator<Item = (&str, &str)> {
        self.report.dependents.iter().filter_map(|(id, it)| Some((id.as_str(), it.problem.as_deref()?)))
    }
}

/// A rule or mapping whose keys lose more hits than changed rows call for.
pub struct WideKeys {
    /// Their pattern.
    pub keys: String,
    /// How often all were invalidated at once, and the last cause.
    pub invalidations: Option<(u64, String)>,
    /// The loads on this node that depend on a whole table, since their read set failed.
    pub loads: u64,
    pub advice: Vec<String>,
}

impl WideKeys {
    /// Those of an origin, the most affected first.
    pub fn of(origins: &Origins, capture: &Capture) -> Vec<WideKeys> {
        let report = capture.status().report;
        let of_target = |target: &Arc<Target>| {
            let sources = match &target.keys {
                TargetKeys::Loaded { pattern, .. } => origins.sources_of_rule(pattern.prefix().as_bytes()),
                _ => Vec::new(),
            };
            let source = sources.iter().find(|source| source.capture_id() == Some(&target.id));
            WideKeys {
                keys: target.label(),
                invalidations: report.wide.get(&target.id).cloned(),
                loads: source.map_or(0, |source| source.own_counts.wide_loads.load(Relaxed)),
                advice: report.dependents.get(&target.id).map(|it| it.advice.clone()).unwrap_or_default(),
            }
        };
        let mut all: Vec<WideKeys> = capture.definition().targets.iter().map(of_target).collect();
        all.retain(|it| it.invalidations.is_some() || it.loads > 0 || !it.advice.is_empty());
        all.sort_by_key(|it| Reverse((it.invalidations.as_ref().map(|(count, _)| *count), it.loads)));
        all
    }
}

#[derive(Default)]
struct RequestTimes {
    count: u64,
    sum: Duration,
    recent: VecDeque<Duration>,
}

impl LoadCounts {
    /// Records the time of a request that has ended, with or without an answer.
    pub(crate) fn record_time(&self, time: Duration) {
        let mut times = self.times.lock();
        times.count += 1;
        times.sum += time;
        if times.recent.len() == RECENT_MAX {
            times.recent.pop_front();
        }
        times.recent.push_back(time);
    }
}

/// The numbers of an origin or of a rule at one moment.
pub struct OriginStats {
    /// All origins have the same counters and gauges in the same order, and so do all rules.
    pub counters: Vec<OriginStat>,
    pub gauges: Vec<OriginStat>,
    /// The number of failures of each kind.
    pub failures: [(&'static str, u64); FailureKind::ROWS.len()],
    /// The number of requests that have ended.
    pub timed_requests: u64,
    /// The time that those have taken, without their waits in the queue.
    pub load_time: Duration,
    /// The times of the last requests, the shortest first.
    recent: Vec<Duration>,
}

impl OriginStats {
    pub fn of_origin(origin: &Origin) -> OriginStats {
        let counts = [&origin.counts.of_loads];
        let mut stats = OriginStats::new(&counts, &[origin], origin.is_breaker_open(), origin.suspended_count());
        stats.add_capture(origin);
        stats
    }

    /// Adds the numbers of capture, which only origins have. They are 0 without it.
    fn add_capture(&mut self, origin: &Origin) {
        let capture = origin.capture();
        let status = capture.map(|capture| capture.status()).unwrap_or_default();
        let rows: u64 = status.report.tables.values().map(|(rows, _)| rows).sum();
        let invalidations: u64 = status.report.tables.values().map(|(_, invalidations)| invalidations).sum();
        let errors: u64 = status.report.errors.values().sum();
        let wide: u64 = status.report.wide.values().map(|(count, _)| count).sum();
        let is_capturing = capture.is_some() && !origin.is_in_doubt();
        let lag_max_ms = capture.map_or(0, |capture| capture.lag_max().as_millis() as u64);
        #[cfg(feature = "sql")]
        let retained_bytes = capture.map_or(0, |capture| capture.log_settings.retained_bytes.load(Relaxed));
        #[cfg(not(feature = "sql"))]
        let retained_bytes = 0;
        let audit = &origin.counts.of_loads.audit;
        let is_recent = audit.last_difference.lock().is_some_and(|found| found.elapsed() < DIFFERENCE_SHOWN);
        self.counters.extend([
            ("capture_rows", "Changed rows that the reader has found in the database's log.", rows),
            ("capture_invalidations", "Invalidations that changed rows have caused.", invalidations),
            ("capture_gaps", "Times that this node may have missed changes, so that keys became stale.", status.gaps),
            ("capture_wide_invalidations", "Times that all keys of a rule or mapping were invalidated.", wide),
            ("capture_errors", "Failures of the reader of the database's log.", errors),
            ("audit_queries", "Queries that the audit has sent.", audit.requests.load(Relaxed)),
            ("audit_errors", "Queries of the audit that have failed.", audit.errors.load(Relaxed)),
        ]);
        self.gauges.extend([
            ("captures", "Whether the origin has capture.", u64::from(capture.is_some())),
            ("capturing", "Whether the node is following the database's log.", u64::from(is_capturing)),
            ("capture_reader", "Whether this node is the one that reads the log.", u64::from(status.is_reader)),
            ("capture_lag_ms", "How far the node is behind the database.", status.lag_ms),
            ("capture_lag_max_ms", "The lag beyond which reads load values again.", lag_max_ms),
            ("capture_unfollowed", "Rules and mappings that cannot be followed.", status.unfollowed().count() as u64),
            ("audit_alarm", "Whether the audit has found a difference in the last ten minutes.", u64::from(is_recent)),
            ("capture_retained_bytes", "The log that PostgreSQL keeps for this node's slot.", retained_bytes),
        ]);
    }

    /// The numbers of some sources, added up. Those of listening and preloading are their origins'. `None` without a source.
    pub fn of_sources(sources: &[Arc<Source>]) -> Option<OriginStats> {
        if sources.is_empty() {
            return None;
        }
        let by_name: BTreeMap<&str, &Origin> =
            sources.iter().map(|it| (it.origin.name.as_str(), &*it.origin)).collect();
        let origins: Vec<&Origin> = by_name.into_values().collect();
        let counts: Vec<&LoadCounts> = sources.iter().map(|source| &source.own_counts).collect();
        let suspended = sources.iter().filter(|source| source.origin.is_suspended(source)).count();
        let is_open = suspended > 0 || origins.iter().any(|origin| origin.is_breaker_open());
        Some(OriginStats::new(&counts, &origins, is_open, suspended))
    }

    fn new(counts: &[&LoadCounts], origins: &[&Origin], is_open: bool, suspended: usize) -> OriginStats {
        let sum = |of: fn(&LoadCounts) -> &AtomicU64| counts.iter().map(|it| of(it).load(Relaxed)).sum::<u64>();
        let of_origins = |of: fn(&Origin) -> u64| origins.iter().copied().map(of).sum::<u64>();
        let listens = origins.iter().any(|it| it.channel.is_some());
        let is_listening =
            listens && origins.iter().all(|it| it.channel.is_none() || it.counts.is_listening.load(Relaxed));
        let mut stats = OriginStats {
            counters: vec![
                ("loads", "Key lookups answered by the origin.", sum(|it| &it.loads)),
                ("absent", "Key lookups that found nothing at the origin.", sum(|it| &it.absent)),
                ("invalid_keys", "Reads of keys whose parts have the wrong type.", sum(|it| &it.invalid_keys)),
                ("requests", "Queries or HTTP requests sent to the origin.", sum(|it| &it.requests)),
                ("retries", "Retries of failed origin requests.", sum(|it| &it.retries)),
                (
                    "notifications",
                    "Change notifications received from the origin.",
                    of_origins(|it| it.counts.notifications.load(Relaxed)),
                ),
                ("reads", "Reads of the origin's keys, whatever answered them.", sum(|it| &it.reads)),
                ("audit_checks", "Cached keys that the audit has compared.", sum(|it| &it.audit.checks)),
                ("audit_differences", "Wrong values that the audit has removed.", sum(|it| &it.audit.differences)),
                ("audit_unstable", "Audited keys whose query gives varying results.", sum(|it| &it.audit.unstable)),
                ("failed_reads", "Reads that got an error in place of a value.", sum(|it| &it.failed_reads)),
                (
                    "read_set_queries",
                    "Further queries, for the rows that keys depend on.",
                    sum(|it| &it.read_set_queries),
                ),
                ("wide_loads", "Loads that could not record their rows of a table.", sum(|it| &it.wide_loads)),
                ("abandoned", "Loads that were dropped or cancelled for lack of readers.", sum(|it| &it.abandoned)),
            ],
            gauges: vec![
                ("pending", "Keys being loaded from the origin, or queued.", sum(|it| &it.pending)),
                ("breaker_open", "Whether the circuit breaker is open.", is_open.into()),
                ("listening", "Whether the node is listening for origin notifications.", is_listening.into()),
                (
                    "warm_keys",
                    "Preload keys returned by warm queries.",
                    of_origins(|it| it.counts.warm_keys.load(Relaxed)),
                ),
                ("warm_done", "Preload keys processed.", of_origins(|it| it.counts.warm_done.load(Relaxed))),
                ("queued", "Keys waiting for a connection to the origin.", sum(|it| &it.queued)),
                ("listens", "Whether the origin has a channel for notifications.", listens.into()),
                ("rules_suspended", "Read-through rules whose own circuit breaker is open.", suspended as u64),
            ],
            failures: FailureKind::ROWS.map(|(kind, name, _)| {
                (name, counts.iter().map(|it| it.failures[kind as usize].load(Relaxed)).sum::<u64>())
            }),
            timed_requests: 0,
            load_time: Duration::ZERO,
            recent: Vec::new(),
        };
        for times in counts.iter().map(|it| it.times.lock()) {
            stats.timed_requests += times.count;
            stats.load_time += times.sum;
            stats.recent.extend(&times.recent);
        }
        stats.recent.sort_unstable();
        stats
    }

    /// A percentile of the times of the last requests. `None` before the first has ended.
    pub fn percentile(&self, percent: usize) -> Option<Duration> {
        self.recent.get((self.recent.len() * percent).div_ceil(100).checked_sub(1)?).copied()
    }

    /// All numbers with their names, as `INFO` shows them. Times are rounded up.
    pub fn fields(&self) -> Vec<(String, u64)> {
        let millis = |time: Duration| time.as_micros().div_ceil(1000) as u64;
        let derived = [
            ("load_ms", millis(self.load_time)),
            ("load_ms_p50", self.percentile(50).map_or(0, millis)),
            ("load_ms_p99", self.percentile(99).map_or(0, millis)),
            ("errors", self.failures.iter().map(|(_, count)| count).sum::<u64>()),
        ];
        let numbers = self.counters.iter().chain(&self.gauges).map(|&(name, _, count)| (name, count)).chain(derived);
        let failures = self.failures.iter().map(|(name, count)| (format!("errors_{name}"), *count));
        numbers.map(|(name, count)| (name.to_owned(), count)).chain(failures).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_cover_the_last_requests_and_the_sum_covers_all() {
        let counts = LoadCounts::default();
        let field = |name: &str| {
            let fields = OriginStats::new(&[&counts], &[], false, 0).fields();
            fields.into_iter().find(|(field, _)| field == name).map(|(_, count)| count)
        };
        assert_eq!(field("load_ms_p99"), Some(0));
        (1..=100).for_each(|millis| counts.record_time(Duration::from_millis(millis)));
        assert_eq!(["load_ms", "load_ms_p50", "load_ms_p99"].map(field), [5050, 50, 99].map(Some));
        (0..RECENT_MAX).for_each(|_| counts.record_time(Duration::from_micros(500)));
        assert_eq!(["load_ms", "load_ms_p50", "load_ms_p99"].map(field), [5306, 1, 1].map(Some));
    }
}
