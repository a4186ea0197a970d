//! What becomes of a request whose readers have all left.
//!
//! Clients that time out often try again at once. So the request lasts for a moment: a queued one is set aside, and gets its place
//! back if a reader returns. After that it is dropped, or cancelled if it runs.

use super::Turn;
use crate::health::Attempt;
use crate::load::LoadRequest;
use crate::readers::{close_all, until_all_gone, until_any_back};
use crate::scheduler::Departure;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How long a request lasts without readers. Cancelling costs a login, so short queries had better finish.
const GRACE: Duration = Duration::from_secs(1);

impl Turn<'_> {
    /// Keeps a queued request from being sent while it has no readers. Returns when its loads are closed.
    pub(super) async fn until_dropped(&self, loads: &[LoadRequest]) {
        let origin = self.origin;
        loop {
            self.until_departure(loads).await;
            let waker = origin.admission.lock().scheduler.set_aside(&self.lane, self.ticket);
            // Such loads must not fill the queue.
            let has_room = origin.fits_half_of_queue(origin.counts.of_loads.pending.load(Relaxed));
            let grace = if has_room { GRACE } else { Duration::ZERO };
            if timeout(grace, until_any_back(loads)).await.is_err() && close_all(loads) {
                return;
            }
            if let Some(waker) = waker {
                let mut admission = origin.admission.lock();
                admission.scheduler.resume(&self.lane, loads[0].concurrency, self.ticket, waker);
                admission.dispatch();
            }
        }
    }

    /// Returns when a running request is to be cancelled. Its loads are closed then.
    pub(super) async fn until_cancelled(&self, loads: &[LoadRequest], attempt: &Attempt) {
        loop {
            self.until_departure(loads).await;
            if timeout(GRACE, until_any_back(loads)).await.is_ok() {
                continue;
            }
            if !self.origin.admission.lock().health.may_cancel(attempt) {
                return std::future::pending().await;
            }
            if close_all(loads) {
                return self.origin.admission.lock().health.record_cancel(attempt);
            }
        }
    }

    /// Waits until all readers have left, and tells the scheduler.
    async fn until_departure(&self, loads: &[LoadRequest]) {
        let left = until_all_gone(loads).await;
        let load = &loads[0];
        let time_left = load.deadline.saturating_duration_since(left);
        let departure =
            Departure { batch: load.batch, patience: load.time_limit().saturating_sub(time_left), time_left };
        self.origin.admission.lock().scheduler.note_departure(&self.lane, departure, Instant::now());
    }
}
