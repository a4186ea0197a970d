//! Makes the batches of the reader: changes, answers to syncs, the lag, problems and the report.

use super::lag::LagMeter;
use super::pending::{Coverage, Release};
use super::session::Interruption;
use crate::capture::{Capture, Target};
use crate::feed::{CaptureReport, FeedBatch, LogPlace, LogSpan};
use crate::host::Change;
use crate::origin::Origin;
use crate::sql::log::{LogError, LogPosition};
use larder_capture::{Effects, TableName};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::fmt::Display;
use std::time::Duration;
use tokio::time::Instant;

/// The kinds of errors in the report, besides those of loads.
pub(super) const PREREQUISITE_ERRORS: &str = "prerequisite";
const UNREADABLE_ERRORS: &str = "unreadable";
const LAG_ERRORS: &str = "lag";
const DEPENDENT_ERRORS: &str = "dependent";

const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The least time beyond `capture-lag-max` in which the reader tries to catch up.
const CATCH_UP_MIN: Duration = Duration::from_secs(10);
/// The log says once in this time that all keys of a rule were invalidated. It names each new cause among the first ones.
const WIDE_LOG_INTERVAL: Duration = Duration::from_secs(60);
const WIDE_LOGGED_MIN: u64 = 100;
/// A node applies a batch without a pause, so a larger one is split.
const BATCH_CHANGES_MAX: usize = 2048;

/// After this many streams that have failed at one place, the reader goes on at the end of the log.
const FAILURES_AT_PLACE_MAX: u32 = 3;

const CONNECTING: &str =
    "the reader is opening the log of the database, which waits for the transactions that are writing";
const REDEFINED: &str = "a table, view, function or publication that they depend on has changed";
const CATCHING_UP: &str = "the reader has resumed the log of the database, and is catching up";
const LAGGING: &str = "the reader is more than capture-lag-max behind the database; look for a huge transaction, \
    a commit that waits for a standby, a lagging replica in url, or a slow network";

/// How the reader stands to the log.
enum Reading {
    /// With the reason, and the places at which it may go on. There are none if changes are lost.
    Stopped(String, Vec<LogPlace>),
    /// With the place of the last batch, and that of the next one.
    Following { since: u128, until: LogPlace, is_catching_up: bool },
}

pub(super) struct Publisher<'a> {
    origin: &'a Origin,
    capture: &'a Capture,
    term: u64,
    reading: Reading,
    /// Where streams have failed, why, and how often since the reader was last at the end of the log.
    stuck: Option<(Vec<LogPlace>, String, u32)>,
    lag: LagMeter,
    coverage: Coverage,
    /// The last ticket that a batch without a problem answers.
    answered: u64,
    /// The ticket and the problem in the last batch.
    synced: u64,
    problem: Option<String>,
    /// The problem that the log has named last.
    logged: Option<String>,
    /// `None` if the next batch has to have the report.
    report_due: Option<Instant>,
    tables: BTreeMap<TableName, (u64, u64)>,
    errors: BTreeMap<String, u64>,
    wide: BTreeMap<String, (u64, String)>,
    /// By the id of a target, when the log may name its next wide invalidation.
    wide_log_due: HashMap<String, Instant>,
}

impl<'a> Publisher<'a> {
    pub(super) fn new(origin: &'a Origin, capture: &'a Capture) -> Publisher<'a> {
        Publisher {
            origin,
            capture,
            term: 0,
            reading: Reading::Stopped(CONNECTING.to_owned(), Vec::new()),
            stuck: None,
            lag: LagMeter::new(capture.lag_max(), Instant::now()),
            coverage: Coverage::default(),
            answered: 0,
            synced: 0,
            problem: None,
            logged: None,
            report_due: None,
            tables: BTreeMap::new(),
            errors: BTreeMap::new(),
            wide: BTreeMap::new(),
            wide_log_due: HashMap::new(),
        }
    }

    pub(super) fn begin_term(&mut self, term: u64) {
        self.term = term;
        self.logged = None;
        self.answered = 0;
        self.synced = 0;
        self.coverage = Coverage::default();
        self.reset_lag();
        self.stop(CONNECTING.to_owned(), self.capture.places());
    }

    /// Counts and logs why a session has ended, and tells the nodes.
    pub(super) fn interrupt(&mut self, interruption: &Interruption) {
        let (kind, problem, cause) = match interruption {
            Interruption::NewTables => {
                tracing::info!(origin = self.origin.name, "the log is opened again, since more tables matter now");
                return self.stop(CONNECTING.to_owned(), self.places());
            }
            Interruption::Behind => (LAG_ERRORS, LAGGING.to_owned(), ""),
            Interruption::Log(LogError::Failed(error)) => {
                let advice = "check that the database is up, and run `larder origins check`";
                (error.kind.name(), format!("reading the log failed with {error}; {advice}"), error.cause.as_str())
            }
            Interruption::Log(error @ LogError::Missing(_)) => (PREREQUISITE_ERRORS, error.to_string(), ""),
            Interruption::Log(error @ LogError::Unreadable(_)) => (UNREADABLE_ERRORS, error.to_string(), ""),
        };
        let problem = problem.replace(char::is_control, " ");
        self.count_error(kind);
        self.log_once(&problem, cause);
        let may_resume = matches!(interruption, Interruption::Log(LogError::Failed(_)))
            && !self.is_hopelessly_behind()
            && !self.is_stuck(cause);
        self.stop(problem, if may_resume { self.places() } else { Vec::new() });
    }

    /// Notes a failure. Returns whether it keeps coming at one place, as for a row that the server cannot send.
    fn is_stuck(&mut self, cause: &str) -> bool {
        if matches!(self.reading, Reading::Stopped(..)) {
            return false;
        }
        let places = self.places();
        let earlier = self.stuck.take().filter(|(at, why, _)| *at == places && why == cause);
        let count = earlier.map_or(1, |(.., count)| count + 1);
        self.stuck = Some((places, cause.to_owned(), count));
        count >= FAILURES_AT_PLACE_MAX
    }

    fn stop(&mut self, problem: String, places: Vec<LogPlace>) {
        self.reading = Reading::Stopped(problem, places);
        self.report_due = None;
        self.publish(Vec::new());
    }

    fn places(&self) -> Vec<LogPlace> {
        match &self.reading {
            Reading::Stopped(_, places) => places.clone(),
            Reading::Following { until, .. } => vec![*until],
        }
    }

    /// Up to where the nodes have been given the changes of a log.
    pub(super) fn position_in(&self, log: u64) -> Option<LogPosition> {
        self.places().iter().filter(|place| place.log == log).map(|place| LogPosition(place.position)).min()
    }

    /// Tells the nodes that the stream will begin at the end of the log.
    pub(super) fn give_up_places(&mut self) {
        if let Reading::Stopped(_, places) = &mut self.reading {
            places.clear();
        }
    }

    fn count_error(&mut self, kind: &str) {
        *self.errors.entry(kind.to_owned()).or_default() += 1;
    }

    fn log_once(&mut self, problem: &str, cause: &str) {
        if self.logged.as_deref() != Some(problem) {
            self.logged = Some(problem.to_owned());
            let cause = Some(self.origin.without_secrets(cause)).filter(|cause| !cause.is_empty());
            tracing::warn!(origin = self.origin.name, cause = cause.as_deref(), "changes do not arrive: {problem}");
        }
    }

    /// Measures the lag from now on, as a stream has begun at the end of the log.
    pub(super) fn reset_lag(&mut self) {
        self.lag = LagMeter::new(self.capture.lag_max(), Instant::now());
    }

    /// Whether the nodes have stopped waiting for the changes, so that the database need not keep them any longer.
    pub(super) fn is_hopelessly_behind(&self) -> bool {
        self.lag.lag(Instant::now()) > self.capture.lag_max() + self.capture.outage_max.max(CATCH_UP_MIN)
    }

    /// Notes that loads see all commits up to the start of the stream. The next batch says so.
    pub(super) fn follow_from(&mut self, start: LogPlace, is_resumed: bool) {
        self.reading = Reading::Following { since: start.position, until: start, is_catching_up: is_resumed };
    }

    /// Counts and logs that all keys of a target are invalidated.
    fn note_wide(&mut self, target: &Target, cause: impl Display) {
        let (count, last_cause) = self.wide.entry(target.id.clone()).or_default();
        *count += 1;
        let cause = cause.to_string();
        let now = Instant::now();
        if cause != *last_cause && *count <= WIDE_LOGGED_MIN
            || self.wide_log_due.get(&target.id).is_none_or(|due| *due <= now)
        {
            self.wide_log_due.insert(target.id.clone(), now + WIDE_LOG_INTERVAL);
            tracing::info!(
                origin = self.origin.name,
                keys = target.label(),
                count,
                "all keys are invalidated: {cause}"
            );
        }
        *last_cause = cause;
    }

    /// Replaces the rules and mappings in the report, and logs their new problems.
    pub(super) fn set_coverage(&mut self, coverage: Coverage) {
        for target in &self.capture.definition().targets {
            let [before, now] = [&self.coverage, &coverage].map(|it| it.dependents.get(&target.id));
            let is_redefined = before.zip(now).is_some_and(|(before, now)| before.version != now.version);
            let [before, now] = [before, now].map(|report| report.and_then(|it| it.problem.clone()));
            // No node acts on the versions of a reader that is still connecting.
            if is_redefined && matches!(self.reading, Reading::Following { .. }) {
                self.note_wide(target, REDEFINED);
            }
            if let Some(problem) = now.filter(|problem| before.as_ref() != Some(problem)) {
                self.count_error(DEPENDENT_ERRORS);
                tracing::warn!(
                    origin = self.origin.name,
                    keys = target.label(),
                    "the changes of these keys cannot be followed, so their values last a second: {problem}"
                );
            }
        }
        self.wide.retain(|id, _| coverage.dependents.contains_key(id));
        self.wide_log_due.retain(|id, _| coverage.dependents.contains_key(id));
        self.coverage = coverage;
        self.report_due = None;
    }

    /// Adds the rows of a transaction to the report.
    pub(super) fn count_rows(&mut self, effects: &Effects) {
        for (table, counts) in effects.counts() {
            let (rows, invalidations) = self.tables.entry(table.clone()).or_default();
            *rows += counts.rows;
            *invalidations += counts.invalidations;
        }
    }

    /// Publishes a release whose effects are resolved, if it tells the nodes anything.
    pub(super) fn release(&mut self, release: Release) {
        let Release { mut changes, coverage, redefined, wide, position, synced, probed, .. } = release;
        if let Reading::Following { until, is_catching_up, .. } = &mut self.reading {
            until.position = until.position.max(position.0);
            *is_catching_up &= probed.is_none();
        }
        wide.iter().for_each(|(target, cause)| self.note_wide(target, cause));
        // The nodes compare versions, which shows nothing if the last one is the old one again.
        for id in &redefined {
            if let Some(target) = self.capture.definition().targets.iter().find(|target| target.id == *id) {
                target.add_all(&mut changes);
                self.note_wide(target, REDEFINED);
            }
        }
        self.answered = self.answered.max(synced);
        if let Some(began) = probed {
            self.lag.confirm(began);
            self.stuck = None;
        }
        if let Some(coverage) = coverage {
            self.set_coverage(coverage);
        }
        let has_news = match self.problem {
            Some(_) => self.present_problem(Instant::now()).is_none(),
            None => self.report_due.is_none() || self.answered > self.synced,
        };
        if has_news || !changes.is_empty() {
            self.publish(in_order(changes));
        }
    }

    /// Publishes at least one batch.
    pub(super) fn publish(&mut self, changes: Vec<(usize, Change)>) {
        let now = Instant::now();
        self.update_problem(now);
        let mut changes = changes.into_iter();
        let mut is_first = true;
        loop {
            let part = changes.by_ref().take(BATCH_CHANGES_MAX).collect();
            let is_last = changes.as_slice().is_empty();
            if is_last && self.problem.is_none() {
                self.synced = self.answered;
            }
            let batch = FeedBatch {
                span: self.take_span(std::mem::take(&mut is_first), is_last),
                has_lost_changes: self.places().is_empty(),
                definition: self.coverage.definition,
                changes: part,
                synced: self.synced,
                lag_ms: self.lag.lag(now).as_millis() as u64,
                problem: self.problem.clone(),
                report: self.take_due_report(now),
                ..FeedBatch::default()
            };
            self.capture.publish(self.term, batch);
            if is_last {
                return;
            }
        }
    }

    /// The span of one of the batches into which a release is split.
    fn take_span(&mut self, is_first: bool, is_last: bool) -> Option<LogSpan> {
        let Reading::Following { since, until, .. } = &mut self.reading else { return None };
        let start = is_first.then_some(*since);
        if is_last {
            *since = until.position;
        }
        Some(LogSpan { since: start, until: LogPlace { log: until.log, position: *since } })
    }

    fn present_problem(&mut self, now: Instant) -> Option<String> {
        match &self.reading {
            Reading::Stopped(problem, _) => Some(problem.clone()),
            Reading::Following { is_catching_up: true, .. } => Some(CATCHING_UP.to_owned()),
            Reading::Following { .. } => self.lag.check(now).then(|| LAGGING.to_owned()),
        }
    }

    fn update_problem(&mut self, now: Instant) {
        let problem = self.present_problem(now);
        if problem == self.problem {
            return;
        }
        if problem.is_none() {
            self.logged = None;
            tracing::info!(origin = self.origin.name, "the reader has reached the end of the log");
        } else if problem.as_deref() == Some(LAGGING) && matches!(self.reading, Reading::Following { .. }) {
            self.count_error(LAG_ERRORS);
            self.log_once(LAGGING, "");
        }
        self.problem = problem;
        self.report_due = None;
    }

    fn take_due_report(&mut self, now: Instant) -> Option<CaptureReport> {
        if self.report_due.is_some_and(|due| now < due) {
            return None;
        }
        self.report_due = Some(now + REPORT_INTERVAL);
        Some(CaptureReport {
            dependents: self.coverage.dependents.clone(),
            tables: self.tables.iter().map(|(table, counts)| (table.to_string(), *counts)).collect(),
            errors: self.errors.clone(),
            wide: self.wide.clone(),
        })
    }
}

/// Leaves out repeated changes. Guards come first, or one could answer for a key whose entry is gone already.
fn in_order(mut changes: Vec<(usize, Change)>) -> Vec<(usize, Change)> {
    let mut seen = HashSet::new();
    changes.retain(|change| seen.insert(change.clone()));
    changes.sort_by_key(|(_, change)| !matches!(change, Change::Admit(_) | Change::AdmitPrefix(_)));
    changes
}
