//! The only module that uses tokio: sockets, timers, tasks.

mod deadline_timer;
mod driver;
mod managed_connection;
mod raw_connection;
mod socket;
#[cfg(feature = "tls")]
mod tls;

pub(crate) use managed_connection::{ConnectionListener, ManagedConnection};
pub(crate) use raw_connection::{Dialer, RawConnection};
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::{Duration, Instant};
pub(crate) use tokio::sync::{Notify, mpsc, watch};
use tokio::task::{AbortHandle, JoinHandle};
#[cfg(feature = "cache")]
pub(crate) use tokio::{
    runtime::Handle,
    sync::{OwnedRwLockReadGuard, RwLock, oneshot},
};

/// Waits until a point in time. Returns immediately if it has passed.
pub(crate) async fn sleep_until(time: Instant) {
    tokio::time::sleep_until(time.into()).await;
}

/// Waits for a future until a deadline. Returns `None` if the deadline passes first.
pub(crate) async fn with_deadline<T>(time: Instant, event: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout_at(time.into(), event).await.ok()
}

/// Waits for either future, and prefers the first.
pub(crate) async fn race<T>(first: impl Future<Output = T>, second: impl Future<Output = T>) -> T {
    let mut first = pin!(first);
    let mut second = pin!(second);
    poll_fn(|cx| match first.as_mut().poll(cx) {
        Poll::Pending => second.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Waits for a task until a deadline, and then aborts it. Returns `None` after the deadline, and `Some(None)` if the
/// task panicked.
pub(crate) async fn join_with_deadline<T>(time: Instant, mut task: JoinHandle<T>) -> Option<Option<T>> {
    let done = with_deadline(time, &mut task).await;
    task.abort();
    done.map(Result::ok)
}

/// A task that is aborted when this handle is dropped.
#[derive(Debug)]
pub(crate) struct Task(AbortHandle);

impl Task {
    /// Starts a task on the current runtime.
    pub(crate) fn start(work: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(tokio::spawn(work).abort_handle())
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Returns between half of `time` and all of it, at random, so that clients that were disconnected together do not
/// reconnect together.
pub(crate) fn jittered(time: Duration) -> Duration {
    time / 2 + (time / 2).mul_f64(random_fraction())
}

/// A random number greater than 0 and at most 1.
pub(crate) fn random_fraction() -> f64 {
    use std::hash::{BuildHasher, RandomState};
    let number = RandomState::new().hash_one(0) as u32;
    (f64::from(number) + 1.0) / (f64::from(u32::MAX) + 1.0)
}
