//! Turns the batches that a node receives into the events of a listener, and finds the gaps between them.
//!
//! A gap concerns all keys of the origin. A rule or mapping that the reader does not follow, since its table is gone or a
//! reloaded file has not reached the reader yet, concerns only its own. Values that the node loads then last a second.
//! Applications choose the TTLs of mapped keys, so those keys are removed once a second.

#[cfg(test)]
mod tests;

use super::lag::probe_interval;
use crate::capture::{CaptureDefinition, CaptureStatus};
use crate::feed::{CaptureReport, FeedBatch};
use crate::host::{FeedPosition, ListenerEvent};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CLEAR_INTERVAL: Duration = Duration::from_secs(1);
/// How long the reader may lack a rule of this node. Nodes notice a changed file within seconds.
const RELOAD_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) const NO_READER_YET: &str = "no node has begun to read the log of the database yet";
const MISSED: &str = "the reader has changed or begun again, or this node has missed some of its changes";
const SILENT: &str = "nothing has come from the reader for capture-lag-max; check that the cluster is healthy";
const OTHER_FILE: &str = "the node that reads the log lacks some of these rules; give all nodes the same origins file";

pub(super) struct FeedReceiver {
    lag_max: Duration,
    /// The session and the number of the last batch, and its other facts.
    last: Option<(u64, u64)>,
    synced: u64,
    lag_ms: u64,
    arrived: Instant,
    report: Arc<CaptureReport>,
    /// Whether no batch is missing since the one with the report.
    is_report_current: bool,
    /// Since when the reader lacks a target of this node.
    lacks_since: Option<Instant>,
    problem: Option<String>,
    gaps: u64,
    clear_due: Instant,
}

impl FeedReceiver {
    pub(super) fn new(lag_max: Duration, now: Instant) -> FeedReceiver {
        FeedReceiver {
            lag_max,
            last: None,
            synced: 0,
            lag_ms: 0,
            arrived: now,
            report: Arc::default(),
            is_report_current: false,
            lacks_since: None,
            problem: Some(NO_READER_YET.to_owned()),
            gaps: 0,
            clear_due: now + CLEAR_INTERVAL,
        }
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    pub(super) fn update_status(&self, status: &mut CaptureStatus, now: Instant) {
        let silence = now.saturating_duration_since(self.arrived + probe_interval(self.lag_max));
        status.problem.clone_from(&self.problem);
        status.lag_ms = self.lag_ms.saturating_add(silence.as_millis() as u64);
        status.report = self.report.clone();
        status.gaps = self.gaps;
    }

    /// The events for a batch.
    pub(super) fn take(
        &mut self,
        batch: &FeedBatch,
        definition: &CaptureDefinition,
        now: Instant,
    ) -> Vec<ListenerEvent> {
        let mut events = Vec::new();
        let previous = self.last.filter(|(session, _)| *session == batch.session).map(|(_, number)| number);
        if previous.is_some_and(|number| batch.number <= number) {
            return events;
        }
        let is_next = previous.is_some_and(|number| batch.number == number + 1);
        let answers_sync = batch.synced > self.synced;
        self.last = Some((batch.session, batch.number));
        self.synced = batch.synced;
        self.lag_ms = batch.lag_ms;
        self.arrived = now;
        self.is_report_current = batch.report.is_some() || is_next && self.is_report_current;
        if let Some(report) = &batch.report {
            self.report = Arc::new(report.clone());
            for target in &definition.targets {
                if let Some(found) = report.dependents.get(&target.id) {
                    target.learn(found);
                }
            }
        }
        let lacks_target = batch.problem.is_none()
            && batch.definition != definition.digest
            && definition.targets.iter().any(|target| !self.report.dependents.contains_key(&target.id));
        self.lacks_since = lacks_target.then(|| self.lacks_since.unwrap_or(now));
        let has_other_file = self.lacks_since.is_some_and(|since| now - since > RELOAD_WAIT_MAX.min(self.lag_max));
        let problem = batch.problem.as_deref().or(has_other_file.then_some(OTHER_FILE));
        if let Some(problem) = problem.or((!self.is_report_current).then_some(MISSED)) {
            self.lose(problem, &mut events);
            self.add_due_clearing(definition, now, &mut events);
            return events;
        }
        if !is_next && self.problem.is_none() {
            self.lose(MISSED, &mut events);
        }
        let position = FeedPosition { session: batch.session, number: batch.number };
        if self.problem.take().is_some() {
            // All keys become stale, so the changes of this batch need no attention.
            let databases = definition.targets.iter().map(|target| target.db).collect();
            events.push(ListenerEvent::Proven { checkpoint: position.checkpoint(), databases });
            return events;
        }
        let mut changes = definition.narrow(&batch.changes);
        if answers_sync {
            let unfollowed = definition.targets.iter().filter(|target| !self.report.follows(&target.id));
            unfollowed.for_each(|target| target.add_all(&mut changes));
        }
        events.push(ListenerEvent::Batch { changes, position });
        self.add_due_clearing(definition, now, &mut events);
        events
    }

    /// The events for a moment at which no batch waits.
    pub(super) fn tick(&mut self, definition: &CaptureDefinition, now: Instant) -> Vec<ListenerEvent> {
        let mut events = Vec::new();
        if now.saturating_duration_since(self.arrived) > self.lag_max {
            self.lose(SILENT, &mut events);
        }
        self.add_due_clearing(definition, now, &mut events);
        events
    }

    fn lose(&mut self, problem: &str, events: &mut Vec<ListenerEvent>) {
        if self.problem.as_deref() != Some(problem) {
            self.gaps += u64::from(self.problem.is_none());
            self.problem = Some(problem.to_owned());
            events.push(ListenerEvent::Lost(problem.to_owned()));
        }
    }

    fn add_due_clearing(&mut self, definition: &CaptureDefinition, now: Instant, events: &mut Vec<ListenerEvent>) {
        if now < self.clear_due {
            return;
        }
        self.clear_due = now + CLEAR_INTERVAL;
        let mut changes = Vec::new();
        let in_doubt = definition.targets.iter().filter(|it| self.problem.is_some() || !self.report.follows(&it.id));
        in_doubt.for_each(|target| target.add_gap_changes(&mut changes));
        events.extend(changes.into_iter().map(|(db, change)| ListenerEvent::Change(db, change)));
    }
}
