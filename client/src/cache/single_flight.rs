//! Loads in progress in this process. Callers that want the same key share one load, its *flight*.
//!
//! A caller must not get a value that was removed before it asked. A change in this process detaches the flight, so later
//! callers start another. For changes elsewhere, each result says when it was last known to be current. Callers that asked
//! after that time ask again.

use crate::io::{race, watch};
use crate::resp::Bytes;
use std::any::Any;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// A loader's error. Callers of one key may have loaders of different types.
pub(super) type AnyError = Arc<dyn Any + Send + Sync>;

pub(super) type FlightResult<V> = Result<Option<V>, AnyError>;

pub(super) struct SingleFlight<V>(Mutex<HashMap<Bytes, FlightWaiter<V>>>);

/// The callers that may have a result.
#[derive(Clone, Copy)]
pub(super) enum Audience {
    All,
    AskedBy(Instant),
}

/// Set when a flight loses its lease, to the start of that lease. Callers that asked later need not wait for its result.
pub(super) type LostLease = watch::Sender<Option<Instant>>;

/// The load of a key. If it is dropped without a result, one of its waiters starts another.
pub(super) struct Flight<V> {
    pub(super) key: Bytes,
    pub(super) lost_lease: LostLease,
    result: watch::Sender<Option<(FlightResult<V>, Audience)>>,
    flights: Arc<SingleFlight<V>>,
}

#[derive(Clone)]
pub(super) struct FlightWaiter<V> {
    result: watch::Receiver<Option<(FlightResult<V>, Audience)>>,
    lost_lease: LostLease,
    /// When to give up on a flight that has no timeout of its own.
    pub(super) overdue_at: Option<Instant>,
}

impl<V> Default for SingleFlight<V> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<V> SingleFlight<V> {
    /// Joins the flight of a key. If it is a new one, the caller gets it and has to lead it.
    pub(super) fn join(
        self: &Arc<Self>,
        key: &Bytes,
        overdue_at: Option<Instant>,
    ) -> (FlightWaiter<V>, Option<Flight<V>>)
    where
        V: Clone,
    {
        let mut flights = self.lock();
        if let Some(waiter) = flights.get(key).filter(|waiter| waiter.may_be_joined()) {
            return (waiter.clone(), None);
        }
        let (result, receiver) = watch::channel(None);
        let lost_lease = LostLease::new(None);
        let waiter = FlightWaiter { result: receiver, lost_lease: lost_lease.clone(), overdue_at };
        flights.insert(key.clone(), waiter.clone());
        (waiter, Some(Flight { key: key.clone(), lost_lease, result, flights: Arc::clone(self) }))
    }

    pub(super) fn detach(&self, key: &Bytes) {
        self.lock().remove(key);
    }

    pub(super) fn detach_all(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Bytes, FlightWaiter<V>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<V> Flight<V> {
    /// Gives a stale value to all callers, also to those that join later.
    pub(super) fn share_stale(&self, value: V) {
        self.result.send_replace(Some((Ok(Some(value)), Audience::All)));
    }

    /// Gives a result to the waiting callers. A leader that still goes on to load the key may replace it.
    pub(super) fn publish(&self, result: FlightResult<V>, audience: Audience) {
        // A caller that sees the result may ask again at once, and must not get the same one.
        self.detach();
        self.result.send_replace(Some((result, audience)));
    }

    pub(super) fn has_result(&self) -> bool {
        self.result.borrow().is_some()
    }

    /// Runs `store` unless this process has changed the key. No change comes in between.
    pub(super) fn if_attached<R>(&self, store: impl FnOnce() -> R) -> Option<R> {
        self.lock_if_attached().map(|_flights| store())
    }

    fn detach(&self) {
        self.lock_if_attached().map(|mut flights| flights.remove(&self.key));
    }

    fn lock_if_attached(&self) -> Option<MutexGuard<'_, HashMap<Bytes, FlightWaiter<V>>>> {
        let flights = self.flights.lock();
        flights.get(&self.key)?.result.same_channel(&self.result.subscribe()).then_some(flights)
    }
}

impl<V> Drop for Flight<V> {
    fn drop(&mut self) {
        self.detach();
    }
}

impl<V: Clone> FlightWaiter<V> {
    fn may_be_joined(&self) -> bool {
        self.lost_lease.borrow().is_none() && self.overdue_at.is_none_or(|at| Instant::now() < at)
    }

    /// Waits for the result. Returns `None` if there is none for a caller that asked at this time.
    pub(super) async fn result(mut self, asked_at: Instant) -> Option<FlightResult<V>> {
        let result = async {
            match self.result.wait_for(Option::is_some).await.ok()?.as_ref()? {
                (_, Audience::AskedBy(time)) if asked_at > *time => None,
                (result, _) => Some(result.clone()),
            }
        };
        let in_vain = async {
            let _ = self.lost_lease.subscribe().wait_for(|since| since.is_some_and(|since| asked_at > since)).await;
            None
        };
        race(result, in_vain).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;
    use std::task::{Context, Poll, Wake, Waker};
    use std::time::Duration;

    const KEY: Bytes = Bytes::from_static(b"key");

    fn value(waiter: &FlightWaiter<i32>, asked_at: Instant) -> Poll<Option<i32>> {
        let result = pin!(waiter.clone().result(asked_at)).poll(&mut Context::from_waker(Waker::noop()));
        result.map(|result| result?.ok()?)
    }

    fn begin(flights: &Arc<SingleFlight<i32>>) -> (FlightWaiter<i32>, Flight<i32>) {
        let (waiter, flight) = flights.join(&KEY, None);
        (waiter, flight.expect("no load of the key is running"))
    }

    /// Asks again as soon as it is woken.
    #[derive(Default)]
    struct RetryingCaller {
        flights: Arc<SingleFlight<i32>>,
        became_leader: AtomicBool,
    }

    impl Wake for RetryingCaller {
        fn wake(self: Arc<Self>) {
            self.became_leader.store(self.flights.join(&KEY, None).1.is_some(), Relaxed);
        }
    }

    #[test]
    fn a_caller_that_saw_the_result_can_start_another_load() {
        let caller = Arc::new(RetryingCaller::default());
        let (waiter, flight) = begin(&caller.flights);
        let mut result = pin!(waiter.result(Instant::now()));
        assert!(result.as_mut().poll(&mut Context::from_waker(&Arc::clone(&caller).into())).is_pending());
        flight.publish(Ok(None), Audience::All);
        assert!(caller.became_leader.load(Relaxed));
    }

    #[test]
    fn a_result_is_only_for_callers_that_asked_while_it_was_current() {
        let (waiter, flight) = begin(&Arc::default());
        let now = Instant::now();
        assert_eq!(value(&waiter, now), Poll::Pending);
        flight.publish(Ok(Some(7)), Audience::AskedBy(now));
        assert_eq!(value(&waiter, now), Poll::Ready(Some(7)));
        assert_eq!(value(&waiter, now + Duration::from_nanos(1)), Poll::Ready(None));
    }

    #[test]
    fn a_detached_flight_stores_nothing_and_leaves_its_successor_alone() {
        let flights = Arc::default();
        let (waiter, old) = begin(&flights);
        flights.detach(&KEY);
        let (_, new) = begin(&flights);
        assert_eq!(old.if_attached(|| ()), None);
        drop(old);
        assert_eq!(value(&waiter, Instant::now()), Poll::Ready(None));
        assert_eq!(new.if_attached(|| ()), Some(()));
    }
}
