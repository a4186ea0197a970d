//! The limit on the requests that run at a server at once. It holds across reloads of the origins file.

use std::sync::Arc;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each request takes an equal share of these, so a new limit only changes the share.
const PERMITS: u32 = u32::MAX;

pub(crate) struct Places {
    permits: Arc<Semaphore>,
    count: AtomicU32,
}

impl Places {
    pub(crate) fn new(count: usize) -> Arc<Places> {
        Arc::new(Places { permits: Arc::new(Semaphore::new(PERMITS as usize)), count: AtomicU32::new(count as u32) })
    }

    /// Requests that have a place keep it.
    pub(crate) fn set_count(&self, count: usize) {
        self.count.store(count as u32, Relaxed);
    }

    /// Waits for a place, which is free again when the result is dropped.
    pub(crate) async fn take(&self) -> OwnedSemaphorePermit {
        let share = PERMITS / self.count.load(Relaxed);
        self.permits.clone().acquire_many_owned(share).await.expect("the semaphore is never closed")
    }

    /// Waits until no request runs.
    pub(crate) async fn wait_until_free(&self) {
        drop(self.permits.acquire_many(PERMITS).await);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn take_all(places: &Places) -> Vec<OwnedSemaphorePermit> {
        let mut taken = Vec::new();
        while let Poll::Ready(place) = pin!(places.take()).poll(&mut Context::from_waker(Waker::noop())) {
            taken.push(place);
        }
        taken
    }

    #[test]
    fn a_new_limit_counts_the_requests_of_the_old_one() {
        for (before, after) in [(4, 4), (4, 2), (2, 7), (1, 1000), (1000, 999)] {
            let places = Places::new(before);
            let running = take_all(&places);
            assert_eq!(running.len(), before);
            places.set_count(after);
            assert_eq!(take_all(&places).len(), 0);
            drop(running);
            assert_eq!(take_all(&places).len(), after);
        }
    }
}
