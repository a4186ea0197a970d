//! The limit on the requests that run at a server at once. It holds across reloads of the origins file.

use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Each request takes an equal share of these. So the requests of two versions of an origin, with different limits, together
/// never exceed the larger one.
const PERMITS: u32 = u32::MAX;

#[derive(Clone)]
pub(crate) struct Places {
    permits: Arc<Semaphore>,
    share: u32,
}

impl Places {
    /// The requests that hold a place of `earlier` count here, too.
    pub(crate) fn new(count: usize, earlier: Option<&Places>) -> Places {
        let permits = earlier.map_or_else(|| Arc::new(Semaphore::new(PERMITS as usize)), |it| it.permits.clone());
        Places { permits, share: PERMITS / count as u32 }
    }

    /// Waits for a place, which is free again when the result is dropped.
    pub(crate) async fn take(&self) -> OwnedSemaphorePermit {
        self.permits.clone().acquire_many_owned(self.share).await.expect("the semaphore is never closed")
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
            let old = Places::new(before, None);
            let running = take_all(&old);
            assert_eq!(running.len(), before);
            let new = Places::new(after, Some(&old));
            assert_eq!(take_all(&new).len(), 0);
            drop(running);
            assert_eq!(take_all(&new).len(), after);
        }
    }
}
