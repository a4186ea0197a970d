//! The loop that keeps the target equal to the source, and proves it.
//!
//! Each step takes the keys that have changed, and only then reads them. So a later change is reported again. The step
//! then scans for a while, if any slot is in doubt. Comparing works alike: its keys are those that change on the target.
//!
//! A key may differ only because its change is on the way. It is a difference if the source reports no such change.

mod batches;
mod losses;

use crate::backlog::{BacklogSample, BacklogTrend, LAG_MAX, Shortfall};
use crate::feed::Feed;
use crate::flags::ImportMode;
use crate::functions::Functions;
use crate::ownership::Ownership;
use crate::pair::{self, Pair, READ_BYTES_MAX};
use crate::side::all_slots;
use crate::watch::Watch;
use crate::{Event, ImportError, KeyProblem, Progress, Report, proof};
use batches::{Batch, KeyOrigin};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::time::{Duration, Instant};

/// The changed keys that are looked up in one round trip.
const BATCH_KEYS: usize = 2000;

/// The shortest time of a step.
const STEP_MIN: Duration = Duration::from_millis(50);

/// How often to look for changes that tracking does not report.
const UNTRACKED_INTERVAL: Duration = Duration::from_secs(5);

/// If a step takes less without its rests, a pause would be short.
const SHORT_WORK: Duration = Duration::from_millis(300);

/// An import that has to end gives up when too many changes have forced this many scans in a row.
const OVERFLOWS_MAX: u32 = 3;

/// How long a side may be unavailable, unless the import follows.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How often `--verify` looks again at keys that differ, since another import may be about to copy them.
const RECHECKS: usize = 20;

/// The commands for streams that change nothing without a message. All others may change groups or counters.
const TRACKED_STREAM_COMMANDS: [&str; 8] =
    ["xadd", "xdel", "xinfo", "xlen", "xpending", "xrange", "xread", "xrevrange"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    Copy,
    Compare,
    /// Compares the target's keys with those of a source that may have lost some.
    Audit,
}

pub struct Mirror<'a> {
    pub pair: Pair<'a>,
    pub report: &'a mut Report,
    /// The changes of the source, if it reports them, and those of the target while keys are compared.
    pub source_watch: Option<Watch>,
    target_watch: Option<Watch>,
    to_copy: Feed,
    to_compare: Feed,
    is_comparing: bool,
    /// The keys that were streams when they were copied, and the calls of [`Mirror::untracked_stream_calls`] then.
    streams: HashSet<Vec<u8>>,
    stream_calls: Option<u64>,
    untracked_due: Instant,
    /// When large keys may be copied again, and those that wait for it.
    large_rests: HashMap<(u64, Vec<u8>), Instant>,
    postponed: HashSet<Vec<u8>>,
    /// The bytes of values in one request that the servers are known to take, and the keys that need pieces although they
    /// are not large.
    batch_bytes_max: u64,
    unwieldy: HashSet<(u64, Vec<u8>)>,
    /// When the next refused batch leads to a proof.
    proof_due: Instant,
    functions: Functions,
    /// The messages for flushes that are taken and not yet followed, by node.
    flushes: BTreeMap<String, u64>,
    /// Keys that have differed in this step.
    suspects: Vec<(u64, Vec<u8>, KeyProblem)>,
    /// How far the target was behind at the end of the last step's copies.
    lag: Duration,
    /// The time of the last step without its rests, which is about that of a pause; and how long that may be.
    work: Duration,
    work_max: Duration,
    /// Whether the source evicts keys without the import.
    is_source_full: bool,
    trend: BacklogTrend,
    /// The latest verdict of `trend`.
    shortfall: Option<Shortfall>,
    /// The scans in a row that too many changes have forced.
    overflows: u32,
    /// Whether it waits for a side without limit.
    pub is_patient: bool,
}

impl<'a> Mirror<'a> {
    pub fn new(pair: Pair<'a>, report: &'a mut Report) -> Mirror<'a> {
        Mirror {
            is_source_full: pair.source.sum("evicted_keys") > 0,
            trend: BacklogTrend::new(pair.job.source_load_percent),
            pair,
            report,
            source_watch: None,
            target_watch: None,
            to_copy: Feed::default(),
            to_compare: Feed::default(),
            is_comparing: false,
            streams: HashSet::new(),
            stream_calls: None,
            untracked_due: Instant::now(),
            large_rests: HashMap::new(),
            postponed: HashSet::new(),
            batch_bytes_max: READ_BYTES_MAX,
            unwieldy: HashSet::new(),
            proof_due: Instant::now(),
            functions: Functions::default(),
            flushes: BTreeMap::new(),
            suspects: Vec::new(),
            lag: Duration::ZERO,
            work: Duration::ZERO,
            work_max: SHORT_WORK,
            shortfall: None,
            overflows: 0,
            is_patient: false,
        }
    }

    /// Copies all keys, and the changes up to the end of that.
    pub fn copy(&mut self) -> Result<(), ImportError> {
        self.start_copying(false)?;
        self.step_until(|mirror| !mirror.is_scanning())?;
        self.catch_up()?;
        if self.source_watch.as_ref().is_some_and(|watch| watch.backlog().0 > 0) {
            self.pair.warn("the source is still changing. To keep up with it, use --follow or --cutover");
        }
        Ok(())
    }

    /// Copies all keys and their changes, until a signal. With `verifies`, it also compares all keys and later copies.
    pub fn follow(&mut self, verifies: bool) -> Result<(), ImportError> {
        self.start_copying(verifies)?;
        if verifies && self.source_watch.is_none() {
            return Err(ImportError::CannotVerify);
        }
        self.is_patient = true;
        self.step_until(|mirror| !mirror.is_scanning())?;
        self.pair.operator.notify(Event::Following);
        if verifies {
            self.compare_all()?;
        }
        match self.keep_up(|_| false) {
            Err(ImportError::Stopped) => {}
            ended => return ended,
        }
        if self.source_watch.is_none() || self.pair.ownership.has_shared() {
            // The running scan may have passed keys that have changed since. So may shared keys have, on the target.
            self.to_copy.rescan(&all_slots());
            self.pair.warn("a last scan copies what has changed");
        }
        self.is_patient = false;
        self.pair.stops_handled = 1;
        self.catch_up()
    }

    /// Compares all keys, without writing any.
    pub fn verify(&mut self) -> Result<(), ImportError> {
        self.report.evicted = self.pair.target.sum("evicted_keys");
        self.is_comparing = true;
        self.to_compare.rescan(&all_slots());
        self.step_until(|mirror| !mirror.is_scanning())?;
        (0..RECHECKS).try_for_each(|_| self.recheck())
    }

    /// Proves that a copy would work, and plans it. `compares` says that the target will also be read.
    pub fn start_copying(&mut self, compares: bool) -> Result<(), ImportError> {
        self.pair.check_distinct()?;
        pair::check_empty(&self.pair.target, self.pair.job)?;
        self.pair.check_databases()?;
        proof::prove(&mut self.pair, compares)?;
        let job = self.pair.job;
        if !pair::take_target(&mut self.pair.target, job)? && !job.merges {
            self.pair.warn("the target refuses INFO commandstats or COMMAND INFO, so other writers there go unnoticed");
            if !job.replaces {
                self.pair.ownership = Ownership::none();
            }
        }
        for caveat in self.pair.caveats() {
            self.pair.warn(&caveat);
        }
        self.source_watch = Watch::start(&mut self.pair.source)?;
        if self.source_watch.is_none() {
            self.pair.warn("the source refuses CLIENT TRACKING, so only a new scan of all keys finds its changes");
        }
        self.stream_calls = self.untracked_stream_calls();
        self.report.has_written = true;
        self.to_copy.rescan(&all_slots());
        Ok(())
    }

    /// Compares all keys once, and from then on those that change on the target.
    pub fn compare_all(&mut self) -> Result<(), ImportError> {
        self.target_watch = Watch::start(&mut self.pair.target)?;
        // A new watch has no doubt about what was copied, since everything is compared.
        self.pair.target.doubtful.clear();
        self.is_comparing = true;
        self.to_compare.rescan(&all_slots());
        self.step_until(|mirror| !mirror.is_scanning())?;
        self.recheck()?;
        self.pair.operator.notify(Event::Verified(self.report.differences.count()));
        Ok(())
    }

    /// Compares the keys that differ once more.
    pub fn recheck(&mut self) -> Result<(), ImportError> {
        if self.report.differences.named.is_empty() {
            return Ok(());
        }
        self.to_compare.add(self.report.differences.named.keys().map(|(key, _)| key.clone()).collect(), None);
        self.step_until(|_| true)
    }

    /// Follows the source until `is_done`. Without tracking, one scan follows another.
    pub fn keep_up(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) -> Result<(), ImportError> {
        self.step_until(|mirror| {
            let is_done = is_done(mirror);
            if !is_done && mirror.source_watch.is_none() && !mirror.is_scanning() {
                mirror.to_copy.rescan(&all_slots());
            }
            is_done
        })
    }

    /// Copies all changes up to now, including those of streams and of large keys.
    pub fn catch_up(&mut self) -> Result<(), ImportError> {
        self.retry(|mirror| {
            mirror.source_watch.as_ref().map(Watch::catch_up).transpose()?;
            mirror.large_rests.clear();
            mirror.untracked_due = Instant::now();
            mirror.step()
        })?;
        if self.is_scanning() {
            self.step_until(|mirror| !mirror.is_scanning())?;
        }
        // The last writes may have met those of another client, or a failover.
        self.retry(|mirror| mirror.refresh_sides().and_then(|()| mirror.audit_restarts()))?;
        if self.is_scanning() { self.step_until(|mirror| !mirror.is_scanning()) } else { Ok(()) }
    }

    /// Whether the source has not changed since the last step, as far as it reports that.
    pub fn is_quiet(&mut self) -> Result<bool, ImportError> {
        let source = &mut self.pair.source;
        source.refresh()?;
        if let Some(watch) = &mut self.source_watch {
            watch.cover(source)?;
            watch.catch_up()?;
        }
        Ok(source.doubtful.is_empty() && self.source_watch.as_ref().is_none_or(Watch::is_empty))
    }

    /// Lets clients write to the target, and spares it the messages for that.
    pub fn hand_over_target(&mut self) {
        self.target_watch = None;
        self.pair.target.audit = None;
        self.pair.target.history.rewound.clear();
    }

    /// Plans to copy all keys again.
    pub fn rescan(&mut self) {
        self.to_copy.rescan(&all_slots());
    }

    pub fn is_scanning(&self) -> bool {
        self.to_copy.is_scanning() || self.to_compare.is_scanning() || !self.suspects.is_empty()
    }

    /// Follows the source until so little is left to do that a pause would be short. If the copy gets no closer, a longer
    /// pause is accepted, as far as `--pause-max` allows.
    pub fn get_close(&mut self) -> Result<(), ImportError> {
        let is_close = |mirror: &Self| mirror.lag < LAG_MAX || mirror.work < mirror.work_max;
        self.trend = BacklogTrend::new(self.pair.job.source_load_percent);
        self.shortfall = None;
        self.step_until(|mirror| !mirror.is_scanning() && (is_close(mirror) || mirror.shortfall.is_some()))?;
        if let Some(shortfall) = self.shortfall
            && !is_close(self)
        {
            // A pause has to copy the changes of about two steps.
            self.work_max = self.pair.job.pause_max / 2;
            if !is_close(self) {
                return Err(ImportError::TooSlow(shortfall));
            }
            let seconds = 2.0 * self.work.as_secs_f64();
            self.pair.warn(&format!("the pause may therefore take up to {seconds:.1} s"));
        }
        Ok(())
    }

    pub fn step_until(&mut self, mut is_done: impl FnMut(&mut Self) -> bool) -> Result<(), ImportError> {
        loop {
            let started = Instant::now();
            self.retry(Self::step)?;
            if !self.pair.is_urgent {
                std::thread::sleep(STEP_MIN.saturating_sub(started.elapsed()));
            }
            if is_done(self) {
                return Ok(());
            }
        }
    }

    /// Repeats work while a side is unavailable.
    pub fn retry(&mut self, mut work: impl FnMut(&mut Self) -> Result<(), ImportError>) -> Result<(), ImportError> {
        let mut failed_at = None;
        loop {
            // After a failure, the work may only succeed with a new map, or a new watch.
            let refreshed = if failed_at.is_some() { self.refresh_sides() } else { Ok(()) };
            let error = match refreshed.and_then(|()| work(self)) {
                Err(error) if error.is_temporary() => error,
                Err(error @ ImportError::ForeignWrites(_)) if self.is_comparing => {
                    // This names the keys, if it can.
                    self.pair.target.audit = None;
                    _ = self.compare_changes().and_then(|()| self.judge_suspects());
                    return Err(error);
                }
                result => return result,
            };
            let outage = failed_at.get_or_insert_with(Instant::now).elapsed();
            if outage > OUTAGE_MAX && !self.is_patient {
                return Err(error);
            }
            if outage > Duration::from_secs(1) {
                self.pair.warn(&format!("{error}; trying again"));
            }
            self.pair.pace(self.progress())?;
            std::thread::sleep(RETRY_PAUSE);
        }
    }

    fn step(&mut self) -> Result<(), ImportError> {
        let step_started = Instant::now();
        let rested = self.pair.rested;
        // What has changed since they differed is about to be forgotten.
        self.to_compare.add(self.suspects.drain(..).map(|(_, key, _)| key).collect(), None);
        if let Some(changes) = self.source_watch.as_ref().map(Watch::take) {
            self.to_copy.add(changes.keys, changes.since);
            for (address, count) in changes.flushes {
                *self.flushes.entry(address).or_default() += count;
            }
        }
        self.to_copy.add(std::mem::take(&mut self.postponed), None);
        // It follows the changes, so that it finds their databases.
        self.refresh_sides()?;
        self.audit_restarts()?;
        self.follow_flushes()?;
        if Instant::now() >= self.untracked_due {
            self.find_untracked_changes()?;
        }
        let started = Instant::now();
        let since = self.to_copy.since;
        self.run_keys(Task::Copy)?;
        self.lag = since.map_or(Duration::ZERO, |since| since.elapsed());
        // Scans get half of the time, so that they end under any load.
        let scan_time = started.elapsed().max(STEP_MIN);
        self.run_scan(Task::Copy, scan_time)?;
        if !self.to_copy.is_scanning() {
            self.overflows = 0;
        }
        if self.is_comparing {
            self.compare_changes()?;
            if !self.to_copy.is_scanning() {
                self.run_scan(Task::Compare, scan_time)?;
            }
            self.judge_suspects()?;
        }
        self.work = step_started.elapsed().saturating_sub(self.pair.rested - rested);
        self.pace()
    }

    /// Compares the keys that have changed on the target.
    fn compare_changes(&mut self) -> Result<(), ImportError> {
        if let Some(watch) = &self.target_watch {
            watch.catch_up()?;
            let changes = watch.take();
            self.to_compare.add(changes.keys, changes.since);
            if !changes.flushes.is_empty() {
                self.to_compare.rescan(&all_slots());
            }
        }
        self.refresh()?;
        self.run_keys(Task::Compare)
    }

    /// Like [`Mirror::refresh_sides`], in the middle of a step. That cannot go on if a side needs an audit.
    fn refresh(&mut self) -> Result<(), ImportError> {
        self.refresh_sides()?;
        if !self.needs_audit() {
            return Ok(());
        }
        let side = if self.pair.source.history.rewound.is_empty() { &self.pair.target } else { &self.pair.source };
        let address = side.nodes.endpoint.address.clone();
        Err(ImportError::Unavailable { address, reason: "it has restarted or failed over".to_owned() })
    }

    /// Reads the state of both sides, and plans scans for the slots that are in doubt. Fails if copying could do harm.
    fn refresh_sides(&mut self) -> Result<(), ImportError> {
        let Pair { source, target, .. } = &mut self.pair;
        source.refresh()?;
        if target.audit.is_some() {
            target.check_no_writers()?
        } else {
            target.refresh()?
        }
        let has_overflowed = self.source_watch.as_mut().map(|watch| watch.cover(source)).transpose()? == Some(true);
        self.overflows += u32::from(has_overflowed && !self.to_copy.has_planned_all());
        let mut doubtful = std::mem::take(&mut source.doubtful);
        doubtful.append(&mut target.doubtful);
        if self.report.has_written {
            self.to_copy.rescan(&doubtful);
            self.report.evicted = target.history.evicted;
        }
        if self.is_comparing {
            self.to_compare.rescan(&doubtful);
            // Others may have written to the target unseen. That is a difference to report, and not to repair.
            self.target_watch.as_mut().map(|watch| watch.cover(target)).transpose()?;
            self.to_compare.rescan(&std::mem::take(&mut target.doubtful));
        }
        if let Some(replica) = source.roles.unaccounted.first() {
            let warning =
                format!("the replica {replica} has left the source, and cannot be asked whether it has taken over");
            self.pair.warn(&warning);
        }
        if has_overflowed {
            self.pair.warn(
                "the source changes faster than it is copied, so all keys are scanned again. Raise --source-load",
            );
        }
        if self.overflows >= OVERFLOWS_MAX && !matches!(self.pair.job.mode, ImportMode::Follow { .. }) {
            return Err(ImportError::Overflowing);
        }
        if self.report.has_written { self.check_evictions().and_then(|()| self.check_ownership()) } else { Ok(()) }
    }

    /// Copies the functions, and plans to copy all streams if any group or counter may have changed.
    fn find_untracked_changes(&mut self) -> Result<(), ImportError> {
        let Mirror { functions, pair, report, .. } = self;
        let is_equal = if report.has_written { functions.copy(pair)? } else { functions.are_equal(pair)? };
        report.libraries = functions.count;
        report.has_different_functions = !is_equal;
        let calls = self.untracked_stream_calls();
        if calls.is_none() || calls != self.stream_calls {
            self.to_copy.add(self.streams.clone(), None);
            self.stream_calls = calls;
        }
        self.untracked_due = Instant::now() + UNTRACKED_INTERVAL + Duration::from_millis(self.streams.len() as u64) / 2;
        Ok(())
    }

    /// How often the source has run commands that may change streams without a message. `None` if it does not tell.
    fn untracked_stream_calls(&self) -> Option<u64> {
        let calls = self.pair.calls();
        let is_untracked = |name: &str| {
            name.starts_with('x') && !TRACKED_STREAM_COMMANDS.contains(&name.split('|').next().unwrap_or(name))
        };
        (!calls.is_empty()).then(|| calls.iter().filter(|(name, _)| is_untracked(name)).map(|(_, count)| count).sum())
    }

    fn feed(&mut self, task: Task) -> (&mut Feed, &mut Pair<'a>) {
        (if task == Task::Copy { &mut self.to_copy } else { &mut self.to_compare }, &mut self.pair)
    }

    /// Works on the changed keys. Messages name no database, so each key is looked for in all that are in use.
    fn run_keys(&mut self, task: Task) -> Result<(), ImportError> {
        let databases: Vec<u64> = self.pair.source.databases.union(&self.pair.target.databases).copied().collect();
        while !self.feed(task).0.keys.is_empty() {
            let start = self.feed(task).0.keys.len().saturating_sub(BATCH_KEYS);
            let keys = self.feed(task).0.keys[start..].to_vec();
            for &database in &databases {
                let mut keys = keys.clone();
                // The writes of other clients to their own keys are no differences.
                if task == Task::Compare && self.report.has_written {
                    keys.retain(|key| self.pair.ownership.concerns(database, key));
                }
                self.run_batch(Batch { task, database, origin: KeyOrigin::Change }, &keys)?;
            }
            self.feed(task).0.keys.truncate(start);
        }
        self.feed(task).0.since = None;
        Ok(())
    }

    fn run_scan(&mut self, task: Task, time: Duration) -> Result<(), ImportError> {
        let started = Instant::now();
        while started.elapsed() < time {
            let (feed, pair) = self.feed(task);
            let Some(batch) = feed.next_batch(pair)? else { break };
            let origin = if batch.is_target { KeyOrigin::TargetScan } else { KeyOrigin::SourceScan };
            self.run_batch(Batch { task, database: batch.database, origin }, &batch.keys)?;
            self.feed(task).0.finish_batch(batch);
        }
        Ok(())
    }

    /// Whether a key is known to differ for now.
    fn is_outdated(&self, database: u64, key: &[u8]) -> bool {
        self.source_watch.as_ref().is_some_and(|watch| watch.contains(key))
            || self.postponed.contains(key)
            || self.to_copy.will_scan(key)
            || self.to_copy.keys.iter().any(|changed| changed == key)
            || self.report.not_copied.get(database, key).is_some()
    }

    /// Records the suspects that no change of the source explains. The others are compared again after their next copy.
    fn judge_suspects(&mut self) -> Result<(), ImportError> {
        if self.suspects.is_empty() {
            return Ok(());
        }
        self.source_watch.as_ref().map(Watch::catch_up).transpose()?;
        self.refresh()?;
        let calls = self.untracked_stream_calls();
        let streams_may_differ = !self.pair.is_urgent && (calls.is_none() || calls != self.stream_calls);
        let has_flushes = self.source_watch.as_ref().is_some_and(Watch::has_flushes);
        for (database, key, problem) in std::mem::take(&mut self.suspects) {
            if self.is_outdated(database, &key) || streams_may_differ && self.streams.contains(&key) {
                self.report.differences.remove(database, &key);
            } else if has_flushes || self.to_copy.will_sweep(database) {
                // The next step knows whether the flush explains it.
                self.suspects.push((database, key, problem));
            } else {
                self.report.differences.add(database, &key, problem);
            }
        }
        Ok(())
    }

    /// Shows the progress, rests, and says once if the copy does not catch up.
    fn pace(&mut self) -> Result<(), ImportError> {
        let progress = self.progress();
        let sample = BacklogSample {
            at: Instant::now(),
            lag: progress.lag.max(self.lag),
            waiting: progress.waiting,
            reported: self.source_watch.as_ref().map_or(0, Watch::reported),
            copied: self.report.copied + self.report.deleted,
        };
        if let Some(shortfall) = self.trend.observe(sample)
            && self.shortfall.replace(shortfall).is_none()
        {
            self.pair.warn(&shortfall.to_string());
        }
        self.pair.pace(progress)
    }

    fn progress(&self) -> Progress {
        let (changed, since) = self.source_watch.as_ref().map_or((0, None), Watch::backlog);
        let passed = self.to_copy.passed().or(self.to_compare.passed());
        Progress {
            scan: passed.map(|passed| (passed, self.pair.source.key_count().max(passed))),
            is_comparing: self.to_copy.passed().is_none() && passed.is_some(),
            copied: self.report.copied,
            waiting: (changed + self.to_copy.keys.len() + self.postponed.len()) as u64,
            lag: self.to_copy.since.or(since).map_or(Duration::ZERO, |since| since.elapsed()),
        }
    }
}
