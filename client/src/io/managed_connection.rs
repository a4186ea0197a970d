//! A connection that reconnects whenever it is lost.

use super::deadline_timer::with_request_timeouts;
use super::driver::drive;
use super::raw_connection::{Dialer, RawConnection};
use crate::error::Error;
use crate::node_health::NodeHealth;
use crate::options::Address;
use crate::request_queue::{QueueLimits, RequestQueue};
use crate::resp::Reply;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

/// Observes a connection. Called on the connection's task, so it has to be fast.
pub(crate) trait ConnectionListener: Send + Sync + 'static {
    /// A connection is open. Each has a new number.
    fn opened(&self, number: u64);
    /// The server sent a push message.
    fn pushed(&self, number: u64, push: Vec<Reply>);
    /// A connection was lost or closed.
    fn closed(&self, number: u64);
    /// No connection could be established.
    fn unreachable(&self);
}

/// A request queue for one server, with a task that keeps it connected.
///
/// Dropping it closes the connection after all pending requests finish.
#[derive(Debug)]
pub(crate) struct ManagedConnection {
    pub(crate) queue: Arc<RequestQueue>,
    state: Arc<ConnectionStatus>,
}

/// The state of the latest connection.
#[derive(Debug)]
struct ConnectionStatus {
    /// Whether the last connection attempt succeeded.
    is_up: AtomicBool,
    /// Whether the connection is open.
    is_connected: AtomicBool,
    round_trip_micros: AtomicU64,
}

impl ManagedConnection {
    /// Starts with an open connection, or by connecting.
    pub(crate) fn start(
        dialer: Dialer,
        address: Address,
        connection: Option<RawConnection>,
        listener: Arc<dyn ConnectionListener>,
        health: Arc<NodeHealth>,
    ) -> Self {
        const UNSENT_BYTES_MAX: usize = 16 * 1024 * 1024;
        let limits = QueueLimits { requests_max: dialer.options.in_flight_max, unsent_bytes_max: UNSENT_BYTES_MAX };
        let queue = Arc::new(RequestQueue::new(limits));
        let state = Arc::new(ConnectionStatus {
            is_up: AtomicBool::new(true),
            is_connected: AtomicBool::new(connection.is_some()),
            round_trip_micros: AtomicU64::new(u64::MAX),
        });
        let runtime = dialer.runtime.clone();
        let task =
            ConnectionTask { queue: Arc::clone(&queue), state: Arc::clone(&state), dialer, address, listener, health };
        runtime.spawn(task.run(connection));
        Self { queue, state }
    }

    /// Whether the last connection attempt succeeded.
    pub(crate) fn is_up(&self) -> bool {
        self.state.is_up.load(Relaxed)
    }

    /// Whether the connection is open.
    #[inline]
    pub(crate) fn is_connected(&self) -> bool {
        self.state.is_connected.load(Relaxed)
    }

    /// The duration of the latest handshake in microseconds.
    pub(crate) fn round_trip(&self) -> u64 {
        self.state.round_trip_micros.load(Relaxed)
    }
}

impl Drop for ManagedConnection {
    fn drop(&mut self) {
        self.queue.close();
    }
}

struct ConnectionTask {
    queue: Arc<RequestQueue>,
    state: Arc<ConnectionStatus>,
    dialer: Dialer,
    address: Address,
    listener: Arc<dyn ConnectionListener>,
    health: Arc<NodeHealth>,
}

impl ConnectionTask {
    /// Connects, serves requests, and reconnects. The pause between failed attempts grows.
    async fn run(self, mut connection: Option<RawConnection>) {
        const BACKOFF_MIN: Duration = Duration::from_millis(10);
        const BACKOFF_MAX: Duration = Duration::from_millis(250);
        let mut backoff = Duration::ZERO;
        while !self.queue.is_finished() {
            let connected = match connection.take() {
                Some(connection) => Ok(connection),
                None => with_request_timeouts(&self.queue, self.dialer.dial(&self.address))
                    .await
                    .map(|(connection, _)| connection),
            };
            self.state.is_up.store(connected.is_ok(), Relaxed);
            let since = Instant::now();
            match connected {
                Ok(mut connection) => self.serve(&mut connection).await,
                Err(error) => {
                    self.queue.fail_all(|_| error.clone());
                    self.listener.unreachable();
                }
            }
            // A server that accepts connections and closes them at once is treated like an unreachable one.
            let was_stable = self.is_up() && since.elapsed() > BACKOFF_MAX;
            backoff = if was_stable { Duration::ZERO } else { (backoff * 2).clamp(BACKOFF_MIN, BACKOFF_MAX) };
            if !backoff.is_zero() && !self.queue.is_finished() {
                with_request_timeouts(&self.queue, super::sleep_until(Instant::now() + super::jittered(backoff))).await;
            }
        }
    }

    fn is_up(&self) -> bool {
        self.state.is_up.load(Relaxed)
    }

    async fn serve(&self, connection: &mut RawConnection) {
        static CONNECTIONS: AtomicU64 = AtomicU64::new(0);
        let number = CONNECTIONS.fetch_add(1, Relaxed);
        self.state.round_trip_micros.store(connection.round_trip.as_micros() as u64, Relaxed);
        self.listener.opened(number);
        self.state.is_connected.store(true, Relaxed);
        let mut push = |push| self.listener.pushed(number, push);
        let end = drive(&self.queue, connection, self.dialer.options.timeout, &mut push).await;
        self.health.closed_connections.fetch_add(1, Release);
        self.state.is_connected.store(false, Relaxed);
        self.listener.closed(number);
        if let Err(error) = end {
            self.queue.fail_all(|was_sent| match &error {
                Error::Closed { reason, .. } => Error::Closed { may_have_run: was_sent, reason: Arc::clone(reason) },
                other if was_sent => other.clone(),
                other => Error::Closed { may_have_run: false, reason: other.to_string().into() },
            });
        }
    }
}

impl Drop for ConnectionTask {
    /// The task has ended, possibly because its runtime shut down. Pending requests fail.
    fn drop(&mut self) {
        self.queue.close();
        self.queue.fail_all(|may_have_run| Error::Closed { may_have_run, reason: "its runtime shut down".into() });
    }
}
