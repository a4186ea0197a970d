//! Loads in progress in this process. Callers that want the same key share one load.

use super::LoadError;
use crate::io::watch;
use crate::resp::Bytes;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

type Outcome<V> = Result<Option<V>, LoadError>;

pub(super) struct SingleFlight<V>(Mutex<HashMap<Bytes, watch::Receiver<FlightProgress<V>>>>);

/// The progress of a load.
#[derive(Clone, Debug)]
enum FlightProgress<V> {
    Loading,
    /// There is a stale value, so that no caller has to wait.
    Stale(V),
    Done {
        outcome: Outcome<V>,
        /// When the load started, if the key changed before it ended. The result is then valid only for callers that
        /// asked before the start.
        valid_before: Option<Instant>,
    },
}

/// The role of a caller that wants a key.
pub(super) enum FlightRole<V> {
    /// No load was in progress, so this caller has to start it.
    Leader(Flight<V>, FlightWaiter<V>),
    Follower(FlightWaiter<V>),
}

/// The load of a key. After it is dropped, the next caller starts another one.
pub(super) struct Flight<V> {
    key: Bytes,
    progress: watch::Sender<FlightProgress<V>>,
    flights: Arc<SingleFlight<V>>,
    is_unregistered: bool,
}

/// Waits for the result of a load.
pub(super) struct FlightWaiter<V>(watch::Receiver<FlightProgress<V>>);

impl<V> Default for SingleFlight<V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<V> SingleFlight<V> {
    pub(super) fn join(self: &Arc<Self>, key: &Bytes) -> FlightRole<V> {
        let mut flights = self.lock();
        if let Some(progress) = flights.get(key) {
            return FlightRole::Follower(FlightWaiter(progress.clone()));
        }
        let (progress, waiter) = watch::channel(FlightProgress::Loading);
        // The key may be a slice of a large buffer, and would keep all of it alive.
        flights.insert(key.clone(), waiter.clone());
        FlightRole::Leader(
            Flight { key: key.clone(), progress, flights: Arc::clone(self), is_unregistered: false },
            FlightWaiter(waiter),
        )
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Bytes, watch::Receiver<FlightProgress<V>>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<V> Flight<V> {
    pub(super) fn key(&self) -> &Bytes {
        &self.key
    }

    /// Gives a stale value to all current callers, and to those that join before the load ends.
    pub(super) fn publish_stale(&self, stale_value: V) {
        self.progress.send_replace(FlightProgress::Stale(stale_value));
    }

    pub(super) fn finish(mut self, outcome: Outcome<V>) {
        self.unregister();
        self.progress.send_replace(FlightProgress::Done { outcome, valid_before: None });
    }

    /// Like [`Flight::finish`], for a key that changed after the load had started.
    pub(super) fn finish_outdated(mut self, outcome: Outcome<V>, started: Instant) {
        self.unregister();
        self.progress.send_replace(FlightProgress::Done { outcome, valid_before: Some(started) });
    }

    /// Lets the next caller start a new load. This has to happen before the result is published: a caller that sees the
    /// result may ask again at once, and must not get the same one.
    fn unregister(&mut self) {
        if !std::mem::replace(&mut self.is_unregistered, true) {
            self.flights.lock().remove(&self.key);
        }
    }
}

impl<V> Drop for Flight<V> {
    fn drop(&mut self) {
        self.unregister();
    }
}

impl<V: Clone> FlightWaiter<V> {
    /// Waits for the result. Returns `None` if the result may be outdated for a caller with this `requested_at`, which
    /// then has to ask again.
    pub(super) async fn outcome(mut self, requested_at: Instant) -> Option<Outcome<V>> {
        let Ok(progress) = self.0.wait_for(|progress| !matches!(progress, FlightProgress::Loading)).await else {
            return Some(Err(LoadError::Lost));
        };
        match &*progress {
            FlightProgress::Stale(value) => Some(Ok(Some(value.clone()))),
            FlightProgress::Done { valid_before: Some(started), .. } if requested_at > *started => None,
            FlightProgress::Done { outcome, .. } => Some(outcome.clone()),
            FlightProgress::Loading => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;
    use std::task::{Context, Poll, Wake, Waker};

    /// The result, without waiting.
    fn now<T>(future: impl Future<Output = T>) -> Option<T> {
        match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(done) => Some(done),
            Poll::Pending => None,
        }
    }

    fn begin(flights: &Arc<SingleFlight<i32>>) -> (Flight<i32>, FlightWaiter<i32>) {
        match flights.join(&"key".into()) {
            FlightRole::Leader(flight, waiter) => (flight, waiter),
            FlightRole::Follower(_) => panic!("no load of the key is running"),
        }
    }

    fn join(flights: &Arc<SingleFlight<i32>>) -> FlightWaiter<i32> {
        match flights.join(&"key".into()) {
            FlightRole::Leader(..) => panic!("the key is already being loaded"),
            FlightRole::Follower(waiter) => waiter,
        }
    }

    /// Asks again as soon as it is woken.
    struct RetryingCaller {
        flights: Arc<SingleFlight<i32>>,
        became_leader: AtomicBool,
    }

    impl Wake for RetryingCaller {
        fn wake(self: Arc<Self>) {
            self.became_leader.store(matches!(self.flights.join(&"key".into()), FlightRole::Leader(..)), Relaxed);
        }
    }

    #[test]
    fn a_caller_that_saw_the_result_can_start_another_load() {
        let caller = Arc::new(RetryingCaller { flights: Arc::default(), became_leader: AtomicBool::new(false) });
        let (flight, waiter) = begin(&caller.flights);
        let mut outcome = pin!(waiter.outcome(Instant::now()));
        let waker = Waker::from(Arc::clone(&caller));
        assert!(outcome.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        flight.finish(Err(LoadError::TimedOut));
        assert!(caller.became_leader.load(Relaxed), "it joined the load that had failed");
        drop(begin(&caller.flights));
    }

    #[test]
    fn all_callers_share_one_load() {
        let flights = Arc::default();
        let (flight, first) = begin(&flights);
        let (second, third) = (join(&flights), join(&flights));
        let at = Instant::now();
        assert!(now(third.outcome(at)).is_none(), "it is being loaded");
        flight.finish(Ok(Some(7)));
        for waiter in [first, second] {
            assert!(matches!(now(waiter.outcome(at)), Some(Some(Ok(Some(7))))));
        }
        // The next caller starts a new load.
        drop(begin(&flights));
    }

    #[test]
    fn no_caller_waits_if_there_is_a_stale_value() {
        let flights = Arc::default();
        let (flight, first) = begin(&flights);
        flight.publish_stale(1);
        assert!(matches!(now(first.outcome(Instant::now())), Some(Some(Ok(Some(1))))));
        assert!(matches!(now(join(&flights).outcome(Instant::now())), Some(Some(Ok(Some(1))))));
    }

    #[test]
    fn an_outdated_result_is_only_for_earlier_callers() {
        let flights = Arc::default();
        let before = Instant::now();
        let (flight, first) = begin(&flights);
        let (late, started) = (join(&flights), before + std::time::Duration::from_secs(1));
        flight.finish_outdated(Ok(None), started);
        assert!(matches!(now(first.outcome(before)), Some(Some(Ok(None)))));
        assert!(matches!(now(late.outcome(started + std::time::Duration::from_secs(1))), Some(None)));
    }

    #[test]
    fn callers_of_an_aborted_load_get_an_error() {
        let flights = Arc::default();
        let (flight, waiter) = begin(&flights);
        drop(flight);
        assert!(matches!(now(waiter.outcome(Instant::now())), Some(Some(Err(LoadError::Lost)))));
    }
}
