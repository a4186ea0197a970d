//! Both sides of an import, and the pace at which it may use the source.

use crate::flags::ImportCommand;
use crate::ownership::Ownership;
use crate::proof::Sample;
use crate::side::Side;
use crate::{Event, ImportError, Operator, Progress, clients};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// The longest rest, so that a source that has stalled is not left alone for much longer.
const REST_MAX: Duration = Duration::from_secs(1);

/// Clocks count as equal if they differ by less than this. Expiry times then stay exactly the same.
const SKEW_MIN_MS: i64 = 100;

/// Bounds for the memory of the values in one reply of the source. A larger value is read in pieces.
pub const READ_BYTES_MIN: u64 = 64 << 10;
pub const READ_BYTES_MAX: u64 = 4 << 20;

/// The last writes of a killed importer may still be running. So a target must be quiet in one of several periods.
const QUIET_PERIOD: Duration = Duration::from_millis(50);
const QUIET_PERIODS_MAX: u32 = 20;

const WARNINGS_MAX: usize = 1000;

pub struct Pair<'a> {
    pub job: &'a ImportCommand,
    pub operator: &'a mut dyn Operator,
    pub source: Side,
    pub target: Side,
    pub sample: Sample,
    pub ownership: Ownership,
    /// Whether the writers wait for the import, which therefore does not rest.
    pub is_urgent: bool,
    /// When it has to give up.
    pub deadline: Option<Instant>,
    /// The number of signals that do not interrupt it any more.
    pub stops_handled: u32,
    /// Whether it will ask the operator, and so has to give up if no answer can come.
    pub needs_input: bool,
    /// The sum of its rests.
    pub rested: Duration,
    /// The warnings that were given.
    warnings: BTreeSet<String>,
}

impl<'a> Pair<'a> {
    pub fn open(job: &'a ImportCommand, operator: &'a mut dyn Operator) -> Result<Pair<'a>, ImportError> {
        if job.ttl_max.is_some() {
            return Err(ImportError::TtlMaxUnused);
        }
        let mut source = Side::open(&job.source, "source")?;
        let mut target = Side::open(&job.target, "target")?;
        source.roles.has_sentinels = clients::has_sentinels(&mut source)?;
        target.roles.has_sentinels = clients::has_sentinels(&mut target)?;
        Ok(Pair {
            job,
            operator,
            sample: Sample::take(&mut source)?,
            ownership: if job.merges { Ownership::none() } else { Ownership::All },
            source,
            target,
            is_urgent: false,
            deadline: None,
            stops_handled: 0,
            needs_input: false,
            rested: Duration::ZERO,
            warnings: BTreeSet::new(),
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

    /// What the operator should know about the source before a copy.
    pub fn caveats(&self) -> Vec<String> {
        let source = &self.source;
        let has =
            |name, part| source.primaries.values().any(|info| info.get(name).is_some_and(|value| value.contains(part)));
        let mut caveats = Vec::new();
        if source.roles.has_sentinels {
            caveats
                .push("Sentinels watch the source. They keep naming it, so clients that ask them need a new setting");
        }
        if source.room() < READ_BYTES_MAX && source.sum("evicted_keys") > 0 {
            caveats.push("the source is full, so the buffers of the import's connections make it evict some keys");
        }
        if !self.sample.has_sizes {
            caveats.push("the source refuses MEMORY USAGE, so even large values travel whole");
        }
        if has("master_link_status", "down") {
            caveats.push("the source is a replica that has lost its primary, so its keys may be outdated");
        }
        if source.version < (7, 2)
            && source.sum("maxmemory") > 0
            && (has("maxmemory_policy", "lru") || has("maxmemory_policy", "lfu"))
        {
            caveats.push("before Redis 7.2, a copy counts as a use of each key, which changes what the source evicts");
        }
        caveats.into_iter().map(str::to_owned).collect()
    }

    /// Whether the import may overwrite a key of the target.
    pub fn may_overwrite(&self, database: u64, key: &[u8]) -> bool {
        self.job.replaces || self.ownership.has(database, key)
    }

    /// The most memory of the values in one reply. It counts against the source's limit, which must not evict for it.
    pub fn read_bytes_max(&self) -> u64 {
        (self.source.room() / 4).clamp(READ_BYTES_MIN, READ_BYTES_MAX)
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
            self.rested += rest(busy, self.job);
        }
        if self.deadline.is_some_and(|deadline| Instant::now() > deadline) {
            return Err(ImportError::PauseTooLong(self.job.pause_max));
        }
        check_interruptions(self.operator, self.stops_handled)?;
        if self.needs_input && self.operator.has_lost_input() { Err(ImportError::InputClosed) } else { Ok(()) }
    }
}

/// Fails after a hangup, or after more signals than were handled.
pub fn check_interruptions(operator: &dyn Operator, stops_handled: u32) -> Result<(), ImportError> {
    if operator.interruptions().has_hung_up() {
        return Err(ImportError::HungUp);
    }
    if operator.interruptions().stops() > stops_handled { Err(ImportError::Stopped) } else { Ok(()) }
}

/// Fails if the target has keys, and no flag allows that.
pub fn check_empty(target: &Side, job: &ImportCommand) -> Result<(), ImportError> {
    let keys = target.key_count();
    if keys == 0 || job.replaces || job.merges { Ok(()) } else { Err(ImportError::NotEmpty(keys)) }
}

/// Fails unless the import may write to the target. Without `--merge`, it also starts to look for other writers, and returns
/// whether the target allows that.
pub fn take_target(target: &mut Side, job: &ImportCommand) -> Result<bool, ImportError> {
    target.is_written = true;
    let mut periods = 0;
    loop {
        let is_audited = !job.merges && target.start_audit()?;
        check_empty(target, job)?;
        if is_audited && job.replaces {
            std::thread::sleep(QUIET_PERIOD);
        }
        periods += 1;
        match target.check_no_writers() {
            Err(ImportError::ForeignWrites(_)) if periods < QUIET_PERIODS_MAX => {}
            checked => return checked.map(|()| is_audited),
        }
    }
}

/// Sleeps after the source was `busy` with the import, so that this stays within its share of the time. A source that
/// serves many others takes longer, and so gets more rest. Returns the time.
pub fn rest(busy: Duration, job: &ImportCommand) -> Duration {
    let percent = u32::from(job.source_load_percent);
    let time = (busy * (100 - percent) / percent).min(REST_MAX);
    std::thread::sleep(time);
    time
}
