//! Both sides of an import, and the pace at which it may use the source.

use crate::flags::ImportCommand;
use crate::link::optional;
use crate::side::Side;
use crate::{Event, ImportError, Operator, Progress};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The longest rest, so that a source that has stalled is not left alone for much longer.
const REST_MAX: Duration = Duration::from_secs(1);

/// Clocks count as equal if they differ by less than this. Expiry times then stay exactly the same.
const SKEW_MIN_MS: i64 = 100;

const WARNINGS_MAX: usize = 1000;

pub struct Pair<'a> {
    pub job: &'a ImportCommand,
    pub operator: &'a mut dyn Operator,
    pub source: Side,
    pub target: Side,
    /// Whether the source answers `MEMORY USAGE`.
    pub has_sizes: bool,
    /// Whether the writers wait for the import, which therefore does not rest.
    pub is_urgent: bool,
    /// When it has to give up.
    pub deadline: Option<Instant>,
    /// Whether a signal no longer interrupts it.
    pub is_ending: bool,
    /// The warnings that were given.
    warnings: BTreeSet<String>,
}

impl<'a> Pair<'a> {
    pub fn open(job: &'a ImportCommand, operator: &'a mut dyn Operator) -> Result<Pair<'a>, ImportError> {
        if job.ttl_max.is_some() {
            return Err(ImportError::TtlMaxUnused);
        }
        let mut source = Side::open(&job.source, "source")?;
        let target = Side::open(&job.target, "target")?;
        let has_sizes = optional(source.call_for(0, b"", &[b"MEMORY", b"USAGE", b""]))?.is_some();
        let warnings = BTreeSet::new();
        Ok(Pair {
            job,
            operator,
            source,
            target,
            has_sizes,
            is_urgent: false,
            deadline: None,
            is_ending: false,
            warnings,
        })
    }

    /// Fails if a write to the target could reach the source, or would be refused.
    pub fn check_distinct(&self) -> Result<(), ImportError> {
        let ids = |side: &Side| -> BTreeSet<String> {
            let ids =
                side.primaries.values().flat_map(|info| [info.get("run_id"), info.get("master_replid")]).flatten();
            ids.filter(|id| id.bytes().any(|digit| digit != b'0')).map(str::to_owned).collect()
        };
        let shares_node = self.source.primaries.keys().any(|address| self.target.primaries.contains_key(address));
        if shares_node || !ids(&self.source).is_disjoint(&ids(&self.target)) {
            return Err(ImportError::SameServer);
        }
        self.target.replica().map_or(Ok(()), |address| Err(ImportError::Replica(address, "target")))
    }

    /// Fails unless the target has all databases that the source uses.
    pub fn check_databases(&mut self) -> Result<(), ImportError> {
        let highest = self.source.databases.last().copied().unwrap_or(0);
        let addresses = self.target.map.primaries.clone();
        addresses
            .iter()
            .try_for_each(|address| self.target.with_link(address, |link| crate::link::select(link, highest)))
    }

    /// Whether keys have tags and flags on both sides.
    pub fn has_labels(&self) -> bool {
        self.source.nodes.is_larder() && self.target.nodes.is_larder()
    }

    /// What to add to a time of the source to get that of the target. An error makes it smaller.
    pub fn skew_ms(&self, key: &[u8]) -> i64 {
        let ((source, source_error), (target, target_error)) = (self.source.clock_of(key), self.target.clock_of(key));
        let (skew, error) = (target.saturating_sub(source), source_error + target_error);
        if skew.saturating_abs() < SKEW_MIN_MS + error { 0 } else { skew.saturating_sub(error) }
    }

    /// The calls of each command on the source. Empty if it does not tell.
    pub fn calls(&self) -> BTreeMap<&str, u64> {
        let mut calls = BTreeMap::new();
        for (name, count) in self.source.primaries.values().flat_map(|info| info.calls()) {
            *calls.entry(name).or_default() += count;
        }
        calls
    }

    /// Gives a warning, unless it was given before.
    pub fn warn(&mut self, warning: &str) {
        if self.warnings.len() < WARNINGS_MAX && self.warnings.insert(warning.to_owned()) {
            self.operator.notify(Event::Warning(warning));
        }
    }

    /// Shows the progress, and rests. Fails if the import has to end.
    pub fn pace(&mut self, progress: Progress) -> Result<(), ImportError> {
        self.operator.notify(Event::Progress(progress));
        let busy = std::mem::take(&mut self.source.busy);
        if !self.is_urgent {
            rest(busy, self.job);
        }
        if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return Err(ImportError::PauseTooLong(self.job.pause_max));
        }
        if self.operator.wants_stop() && !self.is_ending { Err(ImportError::Stopped) } else { Ok(()) }
    }
}

/// Sleeps after the source was `busy` with the import, so that this stays within its share of the time. A source that
/// serves many others takes longer, and so gets more rest.
pub fn rest(busy: Duration, job: &ImportCommand) {
    let percent = u32::from(job.source_load_percent);
    std::thread::sleep((busy * (100 - percent) / percent).min(REST_MAX));
}
