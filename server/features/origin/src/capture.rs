//! An origin with `capture`, as the rest of the node sees it.
//!
//! One node reads the log of the database and puts [`FeedBatch`]es into a ring. The node carries them from there to
//! [`Capture::receive`] on every node, itself included. The tasks behind both ends run on the thread of the origins, and
//! are in `sql/capture.rs`.
#![cfg_attr(not(feature = "sql"), expect(dead_code, reason = "only SQL origins capture"))]

mod ring;
mod target;

use crate::feed::{CaptureReport, FeedBatch, LogPlace};
use crate::host::Change;
use larder_base::change_log::ChangeLog;
use parking_lot::Mutex;
use ring::BatchRing;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;
pub(crate) use target::{CaptureDefinition, Target, TargetKeys};
use tokio::sync::Notify;

/// What a node knows about the feed of an origin.
#[derive(Clone, Debug, Default)]
pub struct CaptureStatus {
    /// Why the node may be missing changes, and what to do. It is safe to show to clients.
    pub problem: Option<String>,
    /// Whether this node is to read the log.
    pub is_reader: bool,
    /// How far the node is behind the database, in milliseconds.
    pub lag_ms: u64,
    /// The latest report of the reader.
    pub report: Arc<CaptureReport>,
    /// How often this node has lost the feed.
    pub gaps: u64,
    /// Up to where the node has received all changes.
    pub place: Option<LogPlace>,
    /// The report whose versions the keys reflect.
    pub(crate) applied_report: Option<Arc<CaptureReport>>,
}

/// A place in the log, with the versions that the keys had there.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedMark {
    pub place: LogPlace,
    pub report: Arc<CaptureReport>,
}

/// The state of the node as a reader.
#[derive(Default)]
struct ReaderRole {
    /// `None` unless the node is to read.
    ring: Option<BatchRing>,
    /// Grows whenever the node gains or loses the role, so that a reader of an earlier term publishes nothing.
    term: u64,
    last_ticket: u64,
    /// The places of the nodes when the term began.
    places: Vec<LogPlace>,
}

/// Both ends of the feed of an origin. Its methods may be called from any thread.
pub struct Capture {
    lag_max: Duration,
    pub(crate) outage_max: Duration,
    /// Whether a new reader has to begin before the old one stops, since it cannot go back in the log.
    pub needs_overlap: bool,
    audit_rate: u64,
    #[cfg(feature = "sql")]
    pub(crate) log_settings: crate::sql::LogSettings,
    definition: Mutex<Arc<CaptureDefinition>>,
    role: Mutex<ReaderRole>,
    has_new_role: Notify,
    /// Wakes the reader for a sync or a new definition.
    pub(crate) has_request: Notify,
    /// Wakes one task after each new batch in the ring.
    pub has_published: Notify,
    inbox: Mutex<ChangeLog<Arc<FeedBatch>>>,
    pub(crate) has_batches: Notify,
    /// What [`Capture::resume`] has left for the receiver.
    pub(crate) resumed: Mutex<Option<(FeedMark, Duration)>>,
    /// Without `is_reader`, which [`Capture::status`] adds.
    pub(crate) received: Mutex<CaptureStatus>,
}

impl Capture {
    #[cfg(feature = "sql")]
    pub(crate) fn new(
        lag_max: Duration,
        outage_max: Duration,
        audit_rate: u64,
        log_settings: crate::sql::LogSettings,
    ) -> Capture {
        let problem = Some(crate::sql::NO_READER_YET.to_owned());
        Capture {
            lag_max,
            outage_max,
            needs_overlap: crate::url::dialect_of(&log_settings.login.url) == Some(larder_capture::Dialect::Postgres)
                && log_settings.slot.is_none(),
            audit_rate,
            log_settings,
            definition: Mutex::default(),
            role: Mutex::default(),
            has_new_role: Notify::new(),
            has_request: Notify::new(),
            has_published: Notify::new(),
            inbox: Mutex::default(),
            has_batches: Notify::new(),
            resumed: Mutex::default(),
            received: Mutex::new(CaptureStatus { problem, ..CaptureStatus::default() }),
        }
    }

    /// `capture-lag-max`.
    pub fn lag_max(&self) -> Duration {
        self.lag_max
    }

    /// `audit-rate`: how many keys a node compares each second. 0 is off.
    pub fn audit_rate(&self) -> u64 {
        self.audit_rate
    }

    /// Makes this node the reader, unless it is. If it can, it resumes the log at the earliest of the nodes' `places`.
    pub fn begin_reading(&self, places: Vec<LogPlace>) {
        let mut role = self.role.lock();
        if role.ring.is_none() {
            // Those who have no session yet ask with 0.
            role.ring = Some(BatchRing::new(RandomState::new().hash_one(()).max(1)));
            role.places = places;
            role.term += 1;
            self.has_new_role.notify_one();
        }
    }

    pub fn stop_reading(&self) {
        self.role.lock().ring = None;
        self.has_new_role.notify_one();
    }

    /// Whether this node is to be the reader.
    pub fn is_reading(&self) -> bool {
        self.role.lock().ring.is_some()
    }

    /// The batches after the one that the caller has. `None` if the node is not reading.
    ///
    /// A caller without one of this session, or with one that the ring has left behind, goes on at its place in the log.
    /// Without that, it gets only the newest batch.
    pub fn batches_after(
        &self,
        session: u64,
        number: Option<u64>,
        place: Option<LogPlace>,
    ) -> Option<Vec<Arc<FeedBatch>>> {
        self.role.lock().ring.as_ref().map(|ring| ring.after(session, number, place))
    }

    /// Returns a session and a ticket. The first batch of that session with `synced >= ticket` follows every commit that
    /// had returned before this call. If the session ends first, ask again. `None` if the node is not reading.
    pub fn request_sync(&self) -> Option<(u64, u64)> {
        let mut role = self.role.lock();
        let session = role.ring.as_ref()?.session();
        role.last_ticket += 1;
        self.has_request.notify_one();
        Some((session, role.last_ticket))
    }

    /// Takes batches of the reader, in order. Repeated ones are ignored.
    pub fn receive(&self, batches: Vec<Arc<FeedBatch>>) {
        let mut inbox = self.inbox.lock();
        batches.into_iter().for_each(|batch| ring::enqueue(&mut inbox, batch));
        self.has_batches.notify_one();
    }

    /// What the node knows about the feed now.
    pub fn status(&self) -> CaptureStatus {
        let mut status = self.received.lock().clone();
        status.is_reader = self.is_reading();
        status
    }

    /// What a gap means for mappings and guards, beyond the tag `origin:NAME`. Each change comes with its database.
    pub fn gap_changes(&self) -> Vec<(usize, Change)> {
        let mut changes = Vec::new();
        self.definition().targets.iter().for_each(|target| target.add_gap_changes(&mut changes));
        changes
    }

    /// The [shapes](larder_base::key_shape) of the keys that the origin loads, each with its database.
    pub fn loaded_shapes(&self) -> Vec<(usize, String)> {
        let shape_of = |target: &Arc<Target>| match &target.keys {
            TargetKeys::Loaded { pattern, .. } => Some((target.db, pattern.shape())),
            TargetKeys::Mapped(_) | TargetKeys::Tagged(_) => None,
        };
        self.definition().targets.iter().filter_map(shape_of).collect()
    }

    /// Up to where the node has received all changes.
    pub fn place(&self) -> Option<LogPlace> {
        self.received.lock().place
    }

    /// The same with its versions, if the feed is in time.
    pub fn mark(&self) -> Option<FeedMark> {
        let status = self.received.lock();
        let place = status.place.filter(|_| status.problem.is_none())?;
        Some(FeedMark { place, report: status.applied_report.clone()? })
    }

    /// Has a node that has received nothing yet go on at a mark of this age. Returns `false` if that is too old.
    pub fn resume(&self, mark: FeedMark, age: Duration) -> bool {
        if age >= self.outage_max {
            return false;
        }
        *self.resumed.lock() = Some((mark, age));
        self.has_batches.notify_one();
        true
    }

    /// The latest report of the reader.
    pub(crate) fn report(&self) -> Arc<CaptureReport> {
        self.received.lock().report.clone()
    }

    pub(crate) fn definition(&self) -> Arc<CaptureDefinition> {
        self.definition.lock().clone()
    }

    pub(crate) fn set_definition(&self, definition: CaptureDefinition) {
        definition.inherit(&self.definition());
        *self.definition.lock() = Arc::new(definition);
        self.has_request.notify_one();
    }

    /// Waits until the node has another term as a reader than `known`, where `None` stands for not reading.
    pub(crate) async fn term_after(&self, known: Option<u64>) -> Option<u64> {
        loop {
            let term = {
                let role = self.role.lock();
                role.ring.is_some().then_some(role.term)
            };
            if term != known {
                return term;
            }
            self.has_new_role.notified().await;
        }
    }

    /// The ticket of the last request for a sync.
    pub(crate) fn last_ticket(&self) -> u64 {
        self.role.lock().last_ticket
    }

    /// What [`Capture::begin_reading`] was given.
    pub(crate) fn places(&self) -> Vec<LogPlace> {
        self.role.lock().places.clone()
    }

    /// Gives a batch its session and number, and offers it to the nodes.
    pub(crate) fn publish(&self, term: u64, batch: FeedBatch) {
        let mut role = self.role.lock();
        let is_current = role.term == term;
        let Some(ring) = role.ring.as_mut().filter(|_| is_current) else { return };
        ring.push(batch);
        self.has_published.notify_one();
    }

    /// The oldest batch that was received and not taken yet.
    pub(crate) fn take_batch(&self) -> Option<Arc<FeedBatch>> {
        self.inbox.lock().pop()
    }
}

impl CaptureReport {
    /// Whether the reader reports the changes of the rule or mapping with this id.
    pub(crate) fn follows(&self, id: &str) -> bool {
        self.dependents.get(id).is_some_and(|dependent| dependent.problem.is_none())
    }
}
