//! The loads of the audit. They use what clients leave of an origin's limits, one at a time, and never wait in its queue.
//!
//! They are not repeated, are counted apart, and have no effect on the circuit breakers.

use super::{Origin, Turn};
use crate::audit::{AuditCheck, AuditFinding, AuditLoadResult, ValueDigest};
use crate::health::Attempt;
use crate::load::LoadRequest;
use crate::source::Source;
use larder_rules::Rule;
use std::cell::RefCell;
use std::hash::BuildHasher;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_local};
use tokio::time::{Instant, sleep, timeout_at};

/// After a slower load, the audit rests for [`REST_FACTOR`] times as long, so that it keeps no expensive query running.
const SLOW_LOAD: Duration = Duration::from_millis(250);
const REST_FACTOR: u32 = 9;
const REST_MAX: Duration = Duration::from_secs(20);

/// A cached key, with what it is loaded by.
#[derive(Clone)]
pub struct AuditedKey {
    pub source: Arc<Source>,
    pub rule: Arc<Rule>,
    pub name: Vec<u8>,
}

impl PartialEq for AuditedKey {
    fn eq(&self, other: &AuditedKey) -> bool {
        self.name == other.name && Arc::ptr_eq(&self.source, &other.source)
    }
}

impl AuditedKey {
    /// Counts a finding for the key's rule and origin.
    pub fn count(&self, finding: AuditFinding) {
        for counts in self.source.counts() {
            counts.audit.record(finding);
        }
    }
}

type FinishedCheck = (AuditCheck<AuditedKey>, AuditLoadResult);

/// The running loads of one origin's audit. It belongs to the thread of the origins.
#[derive(Default)]
pub struct AuditLoads {
    task: Option<JoinHandle<()>>,
    results: Rc<RefCell<Vec<FinishedCheck>>>,
}

impl AuditLoads {
    pub fn is_running(&self) -> bool {
        self.task.as_ref().is_some_and(|task| !task.is_finished())
    }

    /// Loads keys one after another. It may only be called from [`Host::tick`](crate::Host::tick).
    pub fn start(&mut self, checks: Vec<AuditCheck<AuditedKey>>) {
        let results = self.results.clone();
        self.task = Some(spawn_local(async move {
            let mut rest = Duration::ZERO;
            for check in checks {
                let started = Instant::now();
                let result = if rest.is_zero() { load(&check.key).await } else { AuditLoadResult::Skipped };
                results.borrow_mut().push((check, result));
                if started.elapsed() > SLOW_LOAD {
                    rest = (started.elapsed() * REST_FACTOR).min(REST_MAX);
                }
            }
            sleep(rest).await;
        }));
    }

    /// The loads that have ended since the last call.
    pub fn take_results(&self) -> Vec<FinishedCheck> {
        self.results.take()
    }
}

async fn load(key: &AuditedKey) -> AuditLoadResult {
    let (source, origin) = (&key.source, &*key.source.origin);
    let Some(parts) = source.parts(&key.name) else { return AuditLoadResult::Failed };
    if source.is_in_doubt() || !origin.has_room_for_audit() {
        return AuditLoadResult::Skipped;
    }
    let Ok(request) = LoadRequest::new(source, &key.name, 0, &key.rule) else { return AuditLoadResult::Skipped };
    let Some(_turn) = origin.take_free_turn(&request) else { return AuditLoadResult::Skipped };
    source.count(|counts| &counts.audit.requests);
    // The value is not stored, so it needs no read set.
    request.read_tags.get_or_init(Vec::new);
    if let Ok(Ok(loaded)) = timeout_at(request.deadline, request.send(&parts)).await {
        return AuditLoadResult::Loaded(ValueDigest::of(loaded.value.as_ref()));
    }
    source.count(|counts| &counts.audit.errors);
    AuditLoadResult::Failed
}

impl Origin {
    /// The pace of the audit, in thousandths of a load per second: `audit-rate`, and at most a tenth of the rate limit.
    pub fn audit_milli_rate(&self) -> u64 {
        let wanted = self.capture().map_or(0, |capture| capture.audit_rate().saturating_mul(1000));
        self.limits.requests_per_second.map_or(wanted, |rate| wanted.min(rate.saturating_mul(100)))
    }

    /// Whether no load waits, and less than half of the connections and of the queue are in use.
    fn has_room_for_audit(&self) -> bool {
        let counts = &self.counts.of_loads;
        let room = self.limits.pending_max.min(self.limits.connections as u64);
        counts.queued.load(Relaxed) == 0 && counts.pending.load(Relaxed) * 2 < room
    }

    /// A connection, if the source is healthy and no limit would make the request wait.
    fn take_free_turn(&self, request: &LoadRequest) -> Option<Turn<'_>> {
        let (source, now) = (request.source.id, Instant::now());
        let key = self.key_hasher.hash_one(&request.key);
        let attempt = Attempt { source, key, batch: request.batch, terms: request.breaker_terms };
        let is_healthy = {
            let health = &self.admission.lock().health;
            !health.is_open(attempt.terms) && !health.is_suspended(source, now) && health.check(&attempt, now).is_ok()
        };
        if !is_healthy {
            return None;
        }
        let (waker, mut granted) = oneshot::channel();
        let turn = self.enter_lane(request, &attempt, waker);
        granted.try_recv().is_ok().then_some(turn)
    }
}
