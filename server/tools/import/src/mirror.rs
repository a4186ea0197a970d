//! The loop that keeps the target equal to the source, and proves it.
//!
//! Each step takes the keys that have changed, and only then reads them. So a later change is reported again. The step
//! then scans for a while, if any slot is in doubt. Comparing works alike: its keys are those that change on the target.
//!
//! A key may differ only because its change is on the way. It is a difference if the source reports no such change.

use crate::feed::Feed;
use crate::pair::Pair;
use crate::side::all_slots;
use crate::transfer::{CopyOutcome, LARGE_BYTES, Transfer};
use crate::watch::Watch;
use crate::{Event, ImportError, KeyProblem, Progress, Report, functions};
use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

/// The keys of one round trip. Their values are limited to [`LARGE_BYTES`].
const BATCH_KEYS: usize = 2000;

/// The shortest time of a step.
const STEP_MIN: Duration = Duration::from_millis(50);

/// How often to look for changes that tracking does not report.
const UNTRACKED_INTERVAL: Duration = Duration::from_secs(5);

/// A large key waits this many times as long as its copy took, before it is copied again.
const LARGE_REST_FACTOR: u32 = 20;

/// How long a side may be unavailable, unless the import follows.
const OUTAGE_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How often `--verify` looks again at keys that differ, since another import may be about to copy them.
const RECHECKS: usize = 20;

/// The commands for streams that change nothing without a message. All others may change groups or counters.
const TRACKED_STREAM_COMMANDS: [&str; 9] =
    ["xadd", "xdel", "xdelex", "xinfo", "xlen", "xpending", "xrange", "xread", "xrevrange"];

#[derive(Clone, Copy, PartialEq, Eq)]
enum Task {
    Copy,
    Compare,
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
    /// Keys that have differed in this step.
    suspects: Vec<(u64, Vec<u8>, KeyProblem)>,
    /// How far the target was behind at the end of the last step's copies.
    lag: Duration,
    /// Whether it waits for a side without limit.
    pub is_patient: bool,
}

impl<'a> Mirror<'a> {
    pub fn new(pair: Pair<'a>, report: &'a mut Report) -> Mirror<'a> {
        Mirror {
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
            suspects: Vec::new(),
            lag: Duration::ZERO,
            is_patient: false,
        }
    }

    /// Copies all keys, and the changes up to the end of that.
    pub fn copy(&mut self) -> Result<(), ImportError> {
        self.start_copying()?;
        self.step_until(|mirror| !mirror.is_scanning())?;
        self.catch_up()?;
        if self.source_watch.as_ref().is_some_and(|watch| watch.backlog().0 > 0) {
            self.pair.warn("the source is still changing. To keep up with it, use --follow or --cutover");
        }
        Ok(())
    }

    /// Copies all keys and their changes, until a signal. With `verifies`, it also compares all keys and later copies.
    pub fn follow(&mut self, verifies: bool) -> Result<(), ImportError> {
        self.start_copying()?;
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
        if self.source_watch.is_none() {
            // The running scan may have passed keys that have changed since.
            self.to_copy.rescan(&all_slots());
            self.pair.warn("a last scan copies what has changed");
        }
        self.is_patient = false;
        self.pair.is_ending = true;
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

    pub fn start_copying(&mut self) -> Result<(), ImportError> {
        self.pair.check_distinct()?;
        if let (keys @ 1.., false) = (self.pair.target.key_count(), self.pair.job.replaces) {
            return Err(ImportError::NotEmpty(keys));
        }
        self.pair.check_databases()?;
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
        self.to_compare.add((self.report.differences.named.keys().map(|(key, _)| key.clone()).collect(), None));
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

    /// Spares the target the messages for its clients' writes.
    pub fn stop_comparing(&mut self) {
        self.target_watch = None;
    }

    /// Plans to copy all keys again.
    pub fn rescan(&mut self) {
        self.to_copy.rescan(&all_slots());
    }

    pub fn is_scanning(&self) -> bool {
        self.to_copy.is_scanning() || self.to_compare.is_scanning()
    }

    /// Whether so little is left to do that a pause would be short.
    pub fn is_close(&self) -> bool {
        !self.is_scanning() && self.lag < Duration::from_secs(1)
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
    fn retry(&mut self, mut work: impl FnMut(&mut Self) -> Result<(), ImportError>) -> Result<(), ImportError> {
        let mut failed_at = None;
        loop {
            let error = match work(self) {
                Err(error) if error.is_temporary() => error,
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
            // The work may only succeed with a new map, or a new watch.
            _ = self.refresh();
        }
    }

    fn step(&mut self) -> Result<(), ImportError> {
        // What has changed since they differed is about to be forgotten.
        self.to_compare.add((self.suspects.drain(..).map(|(_, key, _)| key).collect(), None));
        if let Some(watch) = &self.source_watch {
            self.to_copy.add(watch.take());
        }
        self.to_copy.add((std::mem::take(&mut self.postponed), None));
        // It follows the changes, so that it finds their databases.
        self.refresh()?;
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
        if self.is_comparing {
            if let Some(watch) = &self.target_watch {
                watch.catch_up()?;
                self.to_compare.add(watch.take());
            }
            self.refresh()?;
            self.run_keys(Task::Compare)?;
            if !self.to_copy.is_scanning() {
                self.run_scan(Task::Compare, scan_time)?;
            }
            self.judge_suspects()?;
        }
        self.pair.pace(self.progress())
    }

    /// Reads the state of both sides, and plans scans for the slots that are in doubt.
    fn refresh(&mut self) -> Result<(), ImportError> {
        let Pair { source, target, .. } = &mut self.pair;
        source.refresh()?;
        target.refresh()?;
        let has_overflowed = self.source_watch.as_mut().map(|watch| watch.cover(source)).transpose()?;
        let mut doubtful = std::mem::take(&mut source.doubtful);
        doubtful.append(&mut target.doubtful);
        if self.report.has_written {
            self.to_copy.rescan(&doubtful);
            self.report.evicted = target.evicted;
        }
        if self.is_comparing {
            self.to_compare.rescan(&doubtful);
            // Others may have written to the target unseen. That is a difference to report, and not to repair.
            self.target_watch.as_mut().map(|watch| watch.cover(target)).transpose()?;
            self.to_compare.rescan(&std::mem::take(&mut target.doubtful));
        }
        if has_overflowed == Some(true) {
            self.pair.warn(
                "the source changes faster than it is copied, so all keys are scanned again. Raise --source-load",
            );
        }
        Ok(())
    }

    /// Copies the functions, and plans to copy all streams if any group or counter may have changed.
    fn find_untracked_changes(&mut self) -> Result<(), ImportError> {
        let (libraries, is_equal) = functions::synchronize(&mut self.pair, self.report.has_written)?;
        self.report.libraries = libraries;
        self.report.has_different_functions = !is_equal;
        let calls = self.untracked_stream_calls();
        if calls.is_none() || calls != self.stream_calls {
            self.to_copy.add((self.streams.clone(), None));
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
            databases.iter().try_for_each(|&database| self.run_batch(task, database, &keys, false))?;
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
            self.run_batch(task, batch.database, &batch.keys, batch.is_target)?;
            self.feed(task).0.finish_batch(batch);
        }
        Ok(())
    }

    /// With `only_missing`, it skips the keys that the source has.
    fn run_batch(
        &mut self,
        task: Task,
        database: u64,
        keys: &[Vec<u8>],
        only_missing: bool,
    ) -> Result<(), ImportError> {
        let sizes = self.transfer(database).sizes(keys)?;
        let (mut missing, mut small, mut bytes) = (Vec::new(), Vec::new(), 0);
        for (key, size) in keys.iter().zip(sizes) {
            match size {
                None => missing.push(&key[..]),
                Some(_) if only_missing => {}
                Some(LARGE_BYTES..) => self.run_large(task, database, key)?,
                Some(size) => {
                    small.push(&key[..]);
                    bytes += size;
                }
            }
            if bytes >= LARGE_BYTES {
                self.run_small(task, database, &std::mem::take(&mut small))?;
                bytes = 0;
            }
        }
        if task == Task::Copy {
            let outcomes = self.transfer(database).delete(&missing)?;
            missing.iter().zip(outcomes).for_each(|(key, outcome)| self.note_copy(database, key, outcome));
        } else {
            small.append(&mut missing);
        }
        self.run_small(task, database, &small)
    }

    fn run_small(&mut self, task: Task, database: u64, keys: &[&[u8]]) -> Result<(), ImportError> {
        if task == Task::Copy {
            let outcomes = self.transfer(database).copy(keys)?;
            keys.iter().zip(outcomes).for_each(|(key, outcome)| self.note_copy(database, key, outcome));
        } else {
            let problems = self.transfer(database).compare(keys)?;
            keys.iter().zip(problems).for_each(|(key, problem)| self.note_comparison(database, key, problem));
        }
        self.pair.pace(self.progress())
    }

    fn run_large(&mut self, task: Task, database: u64, key: &[u8]) -> Result<(), ImportError> {
        let started = Instant::now();
        if task == Task::Compare {
            if !self.is_outdated(database, key) {
                let problem = self.transfer(database).compare_large(key)?;
                self.note_comparison(database, key, problem);
            }
            return Ok(());
        }
        self.large_rests.retain(|_, until| *until > started);
        if self.large_rests.contains_key(&(database, key.to_vec())) && !self.pair.is_urgent {
            self.postponed.insert(key.to_vec());
            return Ok(());
        }
        let outcome = self.transfer(database).copy_large(key)?;
        self.note_copy(database, key, outcome);
        self.large_rests.insert((database, key.to_vec()), Instant::now() + started.elapsed() * LARGE_REST_FACTOR);
        self.pair.pace(self.progress())
    }

    fn transfer(&mut self, database: u64) -> Transfer<'_, 'a> {
        Transfer { progress: self.progress(), pair: &mut self.pair, database, watch: self.source_watch.as_ref() }
    }

    fn note_copy(&mut self, database: u64, key: &[u8], outcome: CopyOutcome) {
        match outcome {
            CopyOutcome::Failed(problem) => {
                if problem == KeyProblem::Busy {
                    self.postponed.insert(key.to_vec());
                }
                if self.report.not_copied.add(database, key, problem.clone()) {
                    self.pair.operator.notify(Event::NotCopied { database, key, problem: &problem });
                }
                return;
            }
            CopyOutcome::Written { bytes, is_stream } => {
                self.report.copied += 1;
                self.report.bytes += bytes;
                self.pair.target.databases.insert(database);
                if is_stream && !self.streams.contains(key) {
                    self.streams.insert(key.to_vec());
                }
            }
            CopyOutcome::Deleted => {
                self.report.deleted += 1;
                // The name may also be that of a stream in another database.
                if self.pair.source.databases.len() == 1 {
                    self.streams.remove(key);
                }
            }
            CopyOutcome::Absent => {}
        }
        self.report.not_copied.remove(database, key);
        if self.is_comparing && self.target_watch.is_none() {
            self.to_compare.keys.push(key.to_vec());
        }
    }

    fn note_comparison(&mut self, database: u64, key: &[u8], problem: Option<KeyProblem>) {
        self.report.compared += 1;
        match problem {
            Some(problem) => self.suspects.push((database, key.to_vec(), problem)),
            None => _ = self.report.differences.remove(database, key),
        }
    }

    /// Whether a key is known to differ for now.
    fn is_outdated(&self, database: u64, key: &[u8]) -> bool {
        self.source_watch.as_ref().is_some_and(|watch| watch.contains(key))
            || self.postponed.contains(key)
            || self.to_copy.will_scan(key)
            || self.report.not_copied.contains(database, key)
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
        for (database, key, problem) in std::mem::take(&mut self.suspects) {
            if self.is_outdated(database, &key) || streams_may_differ && self.streams.contains(&key) {
                self.report.differences.remove(database, &key);
            } else {
                self.report.differences.add(database, &key, problem);
            }
        }
        Ok(())
    }

    pub fn progress(&self) -> Progress {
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
