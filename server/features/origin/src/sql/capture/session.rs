//! One session of the reader: from connecting to the first failure. The next one resumes the log if it can.
//!
//! Three loops share a task, so none waits for the connection of another. One judges the rows of the stream, one asks the
//! fence and publishes, and one polls the database for its catalog, its prerequisites and the end of its log.
//!
//! The log does not show every change of the schema, and a row may be judged by an outdated plan. Both are made good by
//! the next poll: it gives the dependents that the change concerns new versions, behind a barrier at the end of the log.
//!
//! A sync is answered behind a barrier, too, and after a look at the catalog. With `capture-url`, the catalog may come from
//! a replica that lags. A first barrier then waits until that has caught up.

use super::control::{Control, limited, timed_out};
use super::lag::probe_interval;
use super::pending::{Coverage, PendingCommits, Release};
use super::publisher::Publisher;
use crate::capture::{Capture, CaptureDefinition};
use crate::feed::{DependentReport, LogPlace};
use crate::origin::Origin;
use crate::sql::log::{DatabaseLog, LogError, LogEvent, LogFence, LogPosition, LogStream};
use larder_base::key_shape::Hole;
use larder_capture::{Plan, Spelling};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, Notify};
use tokio::task::yield_now;
use tokio::time::{Instant, sleep, timeout};

/// How often new connections check that the addresses lead to the same servers, and how old that may be for a sync.
const ADDRESS_INTERVAL: Duration = Duration::from_secs(5);
const ADDRESS_AGE_MAX: Duration = Duration::from_millis(200);
/// Opening the log waits for the transactions that are writing.
const OPEN_TIMEOUT: Duration = Duration::from_secs(300);
/// The pauses between queries for a commit that is not visible. They double.
const FENCE_PAUSE_MIN: Duration = Duration::from_millis(1);
const FENCE_PAUSE_MAX: Duration = Duration::from_millis(32);
/// How long commits without effects may wait for the fence.
const FENCE_IDLE: Duration = Duration::from_millis(100);
const COMMITS_PER_QUERY: usize = 1024;
/// After this many events, loads get their turn on the thread.
const EVENTS_PER_TURN: u32 = 64;

/// Why a session has ended.
pub(super) enum Interruption {
    Log(LogError),
    /// The plan has tables whose rows the stream may have left out.
    NewTables,
    /// The reader is too far behind to catch up.
    Behind,
}

impl From<LogError> for Interruption {
    fn from(error: LogError) -> Interruption {
        Interruption::Log(error)
    }
}

/// The plan, and all effects that refer to it.
struct Judgement {
    definition: Arc<CaptureDefinition>,
    plan: Plan,
    /// The transaction whose commit the stream has not had yet.
    transaction: Release,
    pending: PendingCommits,
}

struct ReaderSession<'a, 'p, L> {
    origin: &'a Origin,
    capture: &'a Capture,
    publisher: &'a RefCell<Publisher<'p>>,
    control: Mutex<Control<L>>,
    judgement: RefCell<Judgement>,
    is_urgent: Notify,
    /// The last request for a sync whose earlier commits loads see.
    caught_up: Cell<u64>,
}

/// Follows the log from where the nodes are, or else from its present end.
pub(super) async fn run<L: DatabaseLog>(
    origin: &Origin,
    capture: &Capture,
    publisher: &RefCell<Publisher<'_>>,
) -> Result<Infallible, Interruption> {
    let (log, fence) = limited(origin, L::connect(&capture.log_settings, &origin.sql().address)).await?;
    let definition = capture.definition();
    let mut control = Control::new(log);
    control.read_catalog(origin, &definition).await?;
    let plan = control.plan(origin, &definition);
    control.tables = plan.tables().clone();
    // The nodes learn the types of mappings even if a prerequisite is missing.
    publisher.borrow_mut().set_coverage(coverage_of(&definition, &plan));
    control.require_prerequisites(origin, capture, &definition).await?;
    let plan = control.plan(origin, &definition);
    control.coverage = coverage_of(&definition, &plan);
    control.opened_tables = control.tables.clone();
    publisher.borrow_mut().set_coverage(control.coverage.clone());
    let log = &mut control.log;
    let identity = log.identity();
    let mut resumed = publisher.borrow().position_in(identity);
    if let Some(position) = resumed
        && !limited(origin, log.can_resume(position)).await?
    {
        resumed = None;
    }
    if resumed.is_none() {
        publisher.borrow_mut().give_up_places();
    }
    let opening = timeout(OPEN_TIMEOUT, log.open(&control.catalog, &control.tables, resumed));
    let (stream, start) = opening.await.unwrap_or_else(|_| Err(timed_out()))?;
    let opened = limited(origin, log.end_position(true)).await?;
    if resumed.is_none() {
        publisher.borrow_mut().reset_lag();
    }
    let start = LogPlace { log: identity, position: start.0 };
    let judgement = Judgement { definition, plan, transaction: Release::default(), pending: PendingCommits::default() };
    let session = ReaderSession {
        origin,
        capture,
        publisher,
        control: Mutex::new(control),
        judgement: RefCell::new(judgement),
        is_urgent: Notify::new(),
        caught_up: Cell::new(0),
    };
    tokio::select! {
        end = session.read_stream(stream) => end,
        end = session.watch_fence(fence, opened, start, resumed.is_some()) => end,
        end = session.keep_polling() => end,
    }
}

/// What a plan says about the target at a place.
pub(super) fn describe(plan: &Plan, place: usize) -> DependentReport {
    let hole = |spelling: &Spelling| match spelling {
        Spelling::Integer => Hole::Integer,
        Spelling::Uuid => Hole::Uuid,
        Spelling::Decimal => Hole::Decimal,
        Spelling::Date => Hole::Date,
        Spelling::Timestamp | Spelling::Punctuated => Hole::Punctuated,
        Spelling::Text | Spelling::Latin1 | Spelling::Padded | Spelling::Unknown => Hole::Text,
    };
    DependentReport {
        version: plan.version(place),
        explanation: plan.explain(place),
        advice: plan.advice(place),
        read_set: plan.read_set_query(place),
        holes: plan.spellings(place).iter().map(hole).collect(),
        problem: plan.problem(place).map(ToString::to_string),
    }
}

fn coverage_of(definition: &CaptureDefinition, plan: &Plan) -> Coverage {
    let dependents = definition.targets.iter().enumerate().map(|(place, it)| (it.id.clone(), describe(plan, place)));
    Coverage { definition: definition.digest, dependents: dependents.collect() }
}

impl<L: DatabaseLog> ReaderSession<'_, '_, L> {
    async fn read_stream(&self, mut stream: L::Stream) -> Result<Infallible, Interruption> {
        loop {
            for _ in 0..EVENTS_PER_TURN {
                match stream.next().await? {
                    LogEvent::SchemaChanged => self.poll(true).await?,
                    event => self.judge(event),
                }
            }
            while self.judgement.borrow().pending.is_overfull() {
                sleep(FENCE_PAUSE_MAX).await;
            }
            yield_now().await;
        }
    }

    fn judge(&self, event: LogEvent) {
        let mut judgement = self.judgement.borrow_mut();
        let Judgement { plan, transaction, pending, .. } = &mut *judgement;
        match event {
            LogEvent::Row(row) => transaction.effects.add_row(plan, &row),
            LogEvent::Table(table) => transaction.effects.add_table(plan, &table),
            LogEvent::Everything => transaction.effects.add_everything(plan),
            LogEvent::SchemaChanged => {}
            LogEvent::Commit(commit) => {
                self.publisher.borrow_mut().count_rows(&transaction.effects);
                pending.add_commit(commit, std::mem::take(transaction));
                self.wake_fence(pending);
            }
            LogEvent::Progress(position) => {
                pending.advance(position);
                self.wake_fence(pending);
            }
        }
    }

    fn wake_fence(&self, pending: &PendingCommits) {
        if pending.is_urgent() {
            self.is_urgent.notify_one();
        }
    }

    async fn watch_fence(
        &self,
        mut fence: L::Fence,
        opened: LogPosition,
        start: LogPlace,
        is_resumed: bool,
    ) -> Result<Infallible, Interruption> {
        let mut pause = FENCE_PAUSE_MIN;
        while !limited(self.origin, fence.sees_history(opened)).await? {
            sleep(pause).await;
            pause = FENCE_IDLE.min(pause * 2);
        }
        self.publisher.borrow_mut().follow_from(start, is_resumed);
        pause = FENCE_PAUSE_MIN;
        loop {
            let commits = self.judgement.borrow().pending.invisible(COMMITS_PER_QUERY);
            let mut count = 0;
            if !commits.is_empty() {
                count = limited(self.origin, fence.count_visible(&commits)).await?.min(commits.len());
            }
            self.publish_visible(count);
            if count > 0 {
                pause = FENCE_PAUSE_MIN;
            }
            let is_urgent = self.judgement.borrow().pending.is_urgent();
            if count < commits.len() {
                sleep(pause).await;
                pause = FENCE_PAUSE_MAX.min(pause * 2);
            } else if !is_urgent && count < COMMITS_PER_QUERY {
                // The end of the wait is no failure.
                let _ = timeout(FENCE_IDLE, self.is_urgent.notified()).await;
            }
        }
    }

    /// Publishes what has waited for the first `count` invisible commits.
    fn publish_visible(&self, count: usize) {
        let mut judgement = self.judgement.borrow_mut();
        let mut all = Release::default();
        for mut release in judgement.pending.take_visible(count) {
            release.resolve(&judgement.definition, &judgement.plan);
            all.merge(release);
        }
        if self.capture.log_settings.is_separate && all.caught_up > self.caught_up.get() {
            self.caught_up.set(all.caught_up);
            self.capture.has_request.notify_one();
        }
        self.publisher.borrow_mut().release(all);
    }

    async fn keep_polling(&self) -> Result<Infallible, Interruption> {
        loop {
            self.poll(false).await?;
            if self.publisher.borrow().is_hopelessly_behind() {
                return Err(Interruption::Behind);
            }
            // The end of the wait is no failure.
            let _ = timeout(probe_interval(self.capture.lag_max()), self.capture.has_request.notified()).await;
        }
    }

    /// Puts a barrier at the end of the log, with all that is due: a probe for the lag, the answer to all requests for a
    /// sync so far, and the effects of a new catalog or definition.
    async fn poll(&self, is_schema_changed: bool) -> Result<(), Interruption> {
        let mut guard = self.control.lock().await;
        let control = &mut *guard;
        let began = Instant::now();
        let requested = self.capture.last_ticket();
        let ticket = if self.capture.log_settings.is_separate { self.caught_up.get() } else { requested };
        let definition = self.capture.definition();
        let is_sync = ticket > control.ticket;
        let is_reloaded = !Arc::ptr_eq(&definition, &self.judgement.borrow().definition);
        let mut release = Release { synced: ticket, caught_up: requested, probed: Some(began), ..Release::default() };
        if began - control.addresses_checked >= if is_sync { ADDRESS_AGE_MAX } else { ADDRESS_INTERVAL } {
            limited(self.origin, control.log.check_addresses()).await?;
            control.addresses_checked = began;
        }
        if let Some(position) = self.publisher.borrow().position_in(control.log.identity()) {
            control.log.note_published(position);
        }
        let mut is_changed = is_reloaded;
        if is_schema_changed || is_sync || is_reloaded || began >= control.catalog_due {
            is_changed |= control.read_catalog(self.origin, &definition).await?;
        }
        if is_changed {
            control.tables = control.plan(self.origin, &definition).tables().clone();
        }
        if L::FILTERS_TABLES && !control.tables.is_subset(&control.opened_tables) {
            return Err(Interruption::NewTables);
        }
        if is_changed || began >= control.prerequisites_due {
            is_changed |= control.require_prerequisites(self.origin, self.capture, &definition).await?;
        }
        if is_changed {
            self.replan(control, definition, &mut release);
        }
        let is_exact = requested > control.requested || release.concerns_keys();
        let position = limited(self.origin, control.log.end_position(is_exact)).await?;
        control.requested = requested;
        control.ticket = ticket;
        let mut judgement = self.judgement.borrow_mut();
        judgement.pending.add_barrier(position, release);
        self.wake_fence(&judgement.pending);
        Ok(())
    }

    /// Judges the next rows by a new catalog and definition, and lets `release` tell the nodes.
    fn replan(&self, control: &mut Control<L>, new_definition: Arc<CaptureDefinition>, release: &mut Release) {
        let mut judgement = self.judgement.borrow_mut();
        let Judgement { definition, plan, transaction, pending } = &mut *judgement;
        if !Arc::ptr_eq(definition, &new_definition) {
            self.publisher.borrow_mut().count_rows(&transaction.effects);
            for held in pending.releases_mut().chain([transaction, &mut *release]) {
                held.resolve(definition, plan);
            }
            let kept: BTreeSet<&str> = new_definition.targets.iter().map(|target| target.id.as_str()).collect();
            let removed = definition.targets.iter().filter(|target| !kept.contains(target.id.as_str()));
            release.changes.extend(removed.filter_map(|target| target.removal()));
            *definition = new_definition;
        }
        *plan = control.plan(self.origin, definition);
        let coverage = coverage_of(definition, plan);
        if coverage != control.coverage {
            control.coverage = coverage.clone();
            release.coverage = Some(coverage);
        }
    }
}
