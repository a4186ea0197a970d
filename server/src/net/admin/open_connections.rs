//! The connections of `admin-port`. Their number is limited: a new one takes the place of the one that has been idle for
//! longest, so that idle and slow clients do not lock others out.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::task::AbortHandle;
use tokio::time::Instant;

/// The maximum number of connections.
pub const CONNECTIONS_MAX: usize = 32;

/// How long a connection may be without a new request. This also limits the time to send a request and to read the reply.
const IDLE_MAX: Duration = Duration::from_secs(90);

/// When a connection last started a request.
pub struct Activity(Mutex<Instant>);

impl Activity {
    pub fn note(&self) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
    }

    fn last(&self) -> Instant {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the connection has been idle for too long.
    pub async fn ended(&self) {
        while self.last().elapsed() < IDLE_MAX {
            tokio::time::sleep_until(self.last() + IDLE_MAX).await;
        }
    }
}

#[derive(Default)]
pub struct OpenConnections(Mutex<Vec<(Arc<Activity>, AbortHandle)>>);

impl OpenConnections {
    /// Starts the task of a connection. Ends the one that has been idle for longest if there are too many.
    pub fn add(&self, start: impl FnOnce(Arc<Activity>) -> AbortHandle) {
        let mut open = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        open.retain(|(_, task)| !task.is_finished());
        if open.len() >= CONNECTIONS_MAX
            && let Some(idle) = (0..open.len()).min_by_key(|at| open[*at].0.last())
        {
            open.swap_remove(idle).1.abort();
        }
        let activity = Arc::new(Activity(Mutex::new(Instant::now())));
        let task = start(activity.clone());
        open.push((activity, task));
    }
}
