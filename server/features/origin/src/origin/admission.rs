//! Decides whether and when a request is sent: by the circuit breakers, the free connections and the rate limit.

use super::OriginLimits;
use crate::health::{BreakerTerms, Health};
use crate::load_rate::LoadRate;
use crate::scheduler::Scheduler;
use crate::source::SourceId;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

pub(super) struct Admission {
    pub(super) sources: HashSet<SourceId>,
    pub(super) health: Health,
    pub(super) scheduler: Scheduler<oneshot::Sender<()>>,
    rate: Arc<LoadRate>,
    /// Whether a task will dispatch once the rate limit allows it.
    has_timer: bool,
    this: Weak<Mutex<Admission>>,
}

impl Admission {
    pub(super) fn new(limits: &OriginLimits) -> Arc<Mutex<Admission>> {
        Arc::new_cyclic(|this| {
            Mutex::new(Admission {
                sources: HashSet::new(),
                health: Health::default(),
                scheduler: Scheduler::new(limits.connections).with_rate(limits.requests_per_second),
                rate: limits.rate.clone(),
                has_timer: false,
                this: this.clone(),
            })
        })
    }

    /// Wakes the requests that get a connection. They wait for the rate limit in the queue, so that the scheduler chooses among them.
    pub(super) fn dispatch(&mut self) {
        let now = Instant::now();
        while self.scheduler.can_grant(self.sources.len(), now) {
            if let Err(wait) = self.rate.admit() {
                return self.dispatch_after(wait);
            }
            let is_failing = |source| self.health.is_failing(source);
            if let Some(waker) = self.scheduler.grant(self.sources.len(), is_failing, now) {
                // A request that has given up returns the connection with its `Turn`.
                let _ = waker.send(());
            }
        }
    }

    fn dispatch_after(&mut self, wait: Duration) {
        if self.has_timer {
            return;
        }
        // Without a runtime, the node is stopping.
        let Ok(runtime) = Handle::try_current() else { return };
        self.has_timer = true;
        let this = self.this.clone();
        runtime.spawn(async move {
            sleep(wait).await;
            if let Some(admission) = this.upgrade() {
                let mut admission = admission.lock();
                admission.has_timer = false;
                admission.dispatch();
            }
        });
    }

    pub(super) fn is_open(&self, terms: BreakerTerms, now: Instant) -> bool {
        self.health.is_open(terms)
            || !self.sources.is_empty() && self.sources.iter().all(|source| self.health.is_suspended(*source, now))
    }
}
