//! Turns the batches that a node receives into the events of a listener, and finds the gaps between them.
//!
//! ```text
//!               a problem,          `capture-lag-max`         `capture-outage-max` more,
//!               or silence          has passed                or changes are lost
//!   following  ----------->  delayed  ----------->  overdue  ----------------------->  lost
//!       ^                       |                      |                                 |
//!       '---- the feed goes on at the node's place ----'                                 |
//!       '---- it goes on anywhere: a gap, after which all keys are stale ----------------'
//! ```
//!
//! Only a gap costs keys. A rule or mapping that the reader does not follow, since its table is gone or a reloaded file
//! has not reached the reader yet, concerns only its own. Values that the node loads then last a second. Applications
//! choose the TTLs of mapped keys, so those keys are removed once a second.

#[cfg(test)]
mod tests;

use super::lag::probe_interval;
use crate::capture::{CaptureDefinition, CaptureStatus, FeedMark};
use crate::feed::{CaptureReport, FeedBatch, LogPlace};
use crate::host::{Change, FeedPosition, ListenerEvent};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const CLEAR_INTERVAL: Duration = Duration::from_secs(1);
/// How long the reader may lack a rule of this node. Nodes notice a changed file within seconds.
const RELOAD_WAIT_MAX: Duration = Duration::from_secs(5);

pub(crate) const NO_READER_YET: &str = "no node has begun to read the log of the database yet";
const MISSED: &str = "the reader could not resume the log, or this node has missed some of its changes";
const SILENT: &str = "nothing has come from the reader for capture-lag-max; check that the cluster is healthy";
const OTHER_FILE: &str = "the node that reads the log lacks some of these rules; give all nodes the same origins file";

/// The last batch of an unbroken series.
struct Bookmark {
    position: FeedPosition,
    place: Option<LogPlace>,
    report: Arc<CaptureReport>,
}

/// How a batch relates to a [`Bookmark`].
#[derive(PartialEq, Eq)]
enum Sequence {
    Follows,
    Repeats,
    Skips,
}

impl Bookmark {
    fn sequence_of(&self, batch: &FeedBatch) -> Sequence {
        if batch.session == self.position.session && batch.number == self.position.number + 1 {
            return Sequence::Follows;
        }
        match batch.span.zip(self.place).filter(|(span, place)| span.until.log == place.log) {
            Some((span, place)) if !span.is_needed_at(place) => Sequence::Repeats,
            Some((span, place)) if span.since.is_some_and(|since| since <= place.position) => Sequence::Follows,
            _ => Sequence::Skips,
        }
    }
}

pub(super) struct FeedReceiver {
    lag_max: Duration,
    outage_max: Duration,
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
    /// `None` if changes are lost.
    bookmark: Option<Bookmark>,
    /// The node has had all changes up to this time.
    confirmed: Instant,
    problem: Option<String>,
    is_overdue: bool,
    gaps: u64,
    clear_due: Instant,
}

impl FeedReceiver {
    pub(super) fn new(lag_max: Duration, outage_max: Duration, now: Instant) -> FeedReceiver {
        FeedReceiver {
            lag_max,
            outage_max,
            last: None,
            synced: 0,
            lag_ms: 0,
            arrived: now,
            report: Arc::default(),
            is_report_current: false,
            lacks_since: None,
            bookmark: None,
            confirmed: now,
            problem: Some(NO_READER_YET.to_owned()),
            is_overdue: true,
            gaps: 0,
            clear_due: now + CLEAR_INTERVAL,
        }
    }

    pub(super) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.is_overdue
    }

    pub(super) fn has_lost_changes(&self) -> bool {
        self.bookmark.is_none()
    }

    pub(super) fn update_status(&self, status: &mut CaptureStatus, now: Instant) {
        let silence = now.saturating_duration_since(self.arrived + probe_interval(self.lag_max));
        status.problem.clone_from(&self.problem);
        status.lag_ms = self.lag_ms.saturating_add(silence.as_millis() as u64);
        status.report = self.report.clone();
        status.gaps = self.gaps;
        status.place = self.bookmark.as_ref().and_then(|bookmark| bookmark.place);
        status.applied_report = self.bookmark.as_ref().map(|bookmark| bookmark.report.clone());
    }

    /// The events for keys that were saved at a mark of this age.
    pub(super) fn resume(
        &mut self,
        FeedMark { place, report }: FeedMark,
        age: Duration,
        definition: &CaptureDefinition,
        now: Instant,
    ) -> Vec<ListenerEvent> {
        if self.last.is_some() {
            return Vec::new();
        }
        definition.learn(&report);
        self.report = report.clone();
        self.confirmed = now.checked_sub(age).unwrap_or(now);
        // No reader has session 0.
        self.bookmark = Some(Bookmark { position: FeedPosition { session: 0, number: 0 }, place: Some(place), report });
        vec![ListenerEvent::Resumed { databases: definition.targets.iter().map(|target| target.db).collect() }]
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
        let answers_sync = batch.synced > if previous.is_some() { self.synced } else { 0 };
        self.last = Some((batch.session, batch.number));
        self.synced = batch.synced;
        self.lag_ms = batch.lag_ms;
        self.arrived = now;
        let is_next = previous.is_some_and(|number| batch.number == number + 1);
        self.is_report_current = batch.report.is_some() || is_next && self.is_report_current;
        // A reader that is still connecting knows no rules yet.
        if let Some(report) = batch.report.as_ref().filter(|it| batch.problem.is_none() || !it.dependents.is_empty()) {
            self.report = Arc::new(report.clone());
        }
        let has_other_file = self.has_other_file(batch, definition, now);
        let problem = batch.problem.as_deref().or(has_other_file.then_some(OTHER_FILE));
        let problem = problem.or((!self.is_report_current).then_some(MISSED));
        let has_changes = (batch.span.is_some() || batch.problem.is_none()) && self.is_report_current;
        let sequence = self.bookmark.as_ref().filter(|_| has_changes).map(|bookmark| bookmark.sequence_of(batch));
        if batch.has_lost_changes || has_other_file || sequence == Some(Sequence::Skips) {
            self.lose(problem.unwrap_or(MISSED), &mut events);
        }
        let position = FeedPosition { session: batch.session, number: batch.number };
        let bookmark = Bookmark { position, place: batch.span.map(|span| span.until), report: self.report.clone() };
        match &self.bookmark {
            Some(_) if sequence == Some(Sequence::Repeats) => {}
            Some(before) if has_changes => {
                let mut changes = definition.narrow(&batch.changes);
                self.add_redefined(&before.report, definition, &mut changes);
                if answers_sync {
                    let unfollowed = definition.targets.iter().filter(|target| !self.report.follows(&target.id));
                    unfollowed.for_each(|target| target.add_all(&mut changes));
                    events.push(ListenerEvent::Synced);
                }
                events.push(ListenerEvent::Batch { changes, position });
                self.bookmark = Some(bookmark);
            }
            Some(_) => {}
            None => {
                definition.learn(&self.report);
                if problem.is_none() {
                    // All keys become stale, so the changes of this batch need no attention.
                    let databases = definition.targets.iter().map(|target| target.db).collect();
                    events.push(ListenerEvent::Proven { checkpoint: position.checkpoint(), databases });
                    events.extend(answers_sync.then_some(ListenerEvent::Synced));
                    self.bookmark = Some(bookmark);
                }
            }
        }
        self.problem = problem.map(str::to_owned);
        if problem.is_none() {
            self.confirmed = now.checked_sub(Duration::from_millis(batch.lag_ms)).unwrap_or(now);
            self.is_overdue = false;
        }
        self.add_due_events(definition, now, &mut events);
        events
    }

    /// The events for a moment at which no batch waits.
    pub(super) fn tick(&mut self, definition: &CaptureDefinition, now: Instant) -> Vec<ListenerEvent> {
        let mut events = Vec::new();
        if now.saturating_duration_since(self.arrived) > self.lag_max {
            self.problem = Some(SILENT.to_owned());
        }
        self.add_due_events(definition, now, &mut events);
        events
    }

    fn has_other_file(&mut self, batch: &FeedBatch, definition: &CaptureDefinition, now: Instant) -> bool {
        let lacks_target = batch.problem.is_none()
            && batch.definition != definition.digest
            && definition.targets.iter().any(|target| !self.report.dependents.contains_key(&target.id));
        self.lacks_since = lacks_target.then(|| self.lacks_since.unwrap_or(now));
        self.lacks_since.is_some_and(|since| now - since > RELOAD_WAIT_MAX.min(self.lag_max))
    }

    /// Adds all keys of the targets whose version has changed since an earlier report.
    fn add_redefined(
        &self,
        before: &Arc<CaptureReport>,
        definition: &CaptureDefinition,
        changes: &mut Vec<(usize, Change)>,
    ) {
        if Arc::ptr_eq(before, &self.report) {
            return;
        }
        for target in &definition.targets {
            let Some(found) = self.report.dependents.get(&target.id) else { continue };
            let is_redefined = before.dependents.get(&target.id).is_none_or(|it| it.version != found.version);
            // The keys of a mapping may have had other types before.
            if is_redefined {
                target.add_all(changes);
            }
            if target.learn(found) && is_redefined {
                target.add_all(changes);
            }
        }
    }

    fn lose(&mut self, problem: &str, events: &mut Vec<ListenerEvent>) {
        if self.bookmark.take().is_some() {
            self.gaps += 1;
            self.is_overdue = true;
            events.push(ListenerEvent::Lost(problem.to_owned()));
        }
    }

    fn add_due_events(&mut self, definition: &CaptureDefinition, now: Instant, events: &mut Vec<ListenerEvent>) {
        let delay = now.saturating_duration_since(self.confirmed);
        if let Some(problem) = self.problem.clone().filter(|_| delay > self.lag_max) {
            if delay > self.lag_max + self.outage_max {
                self.lose(&problem, events);
            } else if !std::mem::replace(&mut self.is_overdue, true) {
                events.push(ListenerEvent::Overdue);
            }
        }
        if now < self.clear_due {
            return;
        }
        self.clear_due = now + CLEAR_INTERVAL;
        let mut changes = Vec::new();
        let in_doubt = definition.targets.iter().filter(|it| self.has_lost_changes() || !self.report.follows(&it.id));
        in_doubt.for_each(|target| target.add_gap_changes(&mut changes));
        events.extend(changes.into_iter().map(|(db, change)| ListenerEvent::Change(db, change)));
    }
}
