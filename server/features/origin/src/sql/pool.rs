//! The connections to a database. No more queries run there at once than the pool has places.
//!
//! A server goes on with a query whose client has disconnected. So the pool takes over each query that its caller gives up:
//! it cancels the query, and frees its place only when the server has ended it.

use super::driver::{Address, SqlConnection};
use super::failures::SqlError;
use super::rows::RowSink;
use super::statement::{QueryOutcome, ResultColumn, Statement};
use crate::error::{FailureKind, LoadError};
use crate::places::Places;
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, timeout, timeout_at};

/// A connection that has been idle for longer is not used again. Firewalls drop such connections silently.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(120);
/// Nor is an older one, since the address may lead to another server by now.
const AGE_MAX: Duration = Duration::from_secs(300);
/// How long a query may go on before it is cancelled. The rest of a short answer is usually on its way.
const PATIENCE: Duration = Duration::from_millis(10);
/// The first pause before a query is cancelled again. It doubles. A server ignores the request between two statements.
const CANCEL_PAUSE: Duration = Duration::from_millis(200);
/// A server that is silent for this long after its own time limit is gone, unless it lists the query as running.
const SILENCE_MAX: Duration = Duration::from_secs(1);

pub(super) struct Pool {
    address: Arc<Address>,
    /// The time after which the server ends a query by itself.
    timeout: Duration,
    places: Arc<Places>,
    idle: Arc<Mutex<IdleConnections>>,
}

#[derive(Default)]
struct IdleConnections {
    /// Each with the time of its last use, the newest last.
    connections: Vec<(Pooled, Instant)>,
    /// Counts how often all connections were given up.
    generation: u64,
}

struct Pooled {
    connection: SqlConnection,
    opened: Instant,
    generation: u64,
}

impl IdleConnections {
    fn add(&mut self, pooled: Pooled) {
        if pooled.generation == self.generation {
            self.connections.push((pooled, Instant::now()));
        }
    }

    fn take(&mut self) -> Option<Pooled> {
        self.connections.retain(|(it, used)| used.elapsed() < IDLE_MAX && it.opened.elapsed() < AGE_MAX);
        self.connections.pop().map(|(pooled, _)| pooled)
    }
}

/// A connection and its place, for one statement.
pub(super) struct Loan<'a> {
    pool: &'a Pool,
    /// `None` once it is returned.
    lent: Option<(Pooled, OwnedSemaphorePermit)>,
    state: LoanState,
    since: Instant,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum LoanState {
    /// No statement is running.
    Idle,
    Running,
    /// The statement has failed, and may still be running. The connection may be kept if the data was the cause.
    Failed {
        is_of_data: bool,
    },
}

impl Pool {
    pub(super) fn new(address: Arc<Address>, places: Arc<Places>, timeout: Duration) -> Pool {
        Pool { address, timeout, places, idle: Arc::default() }
    }

    /// Waits for a place, and connects if no connection is idle. The caller limits the time.
    pub(super) async fn lend(&self) -> Result<Loan<'_>, LoadError> {
        let place = self.places.take().await;
        let (idle, generation) = {
            let mut idle = self.idle.lock();
            (idle.take(), idle.generation)
        };
        let pooled = match idle {
            Some(pooled) => pooled,
            None => {
                Pooled { connection: self.address.connect(self.timeout).await?, opened: Instant::now(), generation }
            }
        };
        Ok(Loan { pool: self, lent: Some((pooled, place)), state: LoanState::Idle, since: Instant::now() })
    }

    /// Closes the idle connections, and the others when their queries end.
    pub(super) fn give_up_connections(&self) {
        let mut idle = self.idle.lock();
        idle.generation += 1;
        idle.connections.clear();
    }
}

impl Loan<'_> {
    pub(super) async fn query(
        mut self,
        statement: &Statement<'_>,
        deadline: Instant,
        sink: RowSink<'_>,
    ) -> Result<QueryOutcome, LoadError> {
        let result = self.begin().query(statement, deadline, sink).await;
        self.end(result)
    }

    pub(super) async fn describe(
        mut self,
        statement: &Statement<'_>,
        deadline: Instant,
    ) -> Result<Option<Vec<ResultColumn>>, LoadError> {
        let result = self.begin().describe(statement, deadline).await;
        self.end(result)
    }

    fn begin(&mut self) -> &mut SqlConnection {
        self.state = LoanState::Running;
        &mut self.lent.as_mut().expect("only the drop returns the connection").0.connection
    }

    fn end<T>(mut self, result: Result<T, LoadError>) -> Result<T, LoadError> {
        self.state = match &result {
            Ok(_) => LoanState::Idle,
            Err(error) => {
                // After a restart of the database, the others are broken, too.
                if error.kind == FailureKind::Disconnected {
                    self.pool.idle.lock().connections.clear();
                }
                LoanState::Failed { is_of_data: error.is_of_data }
            }
        };
        result
    }
}

impl Drop for Loan<'_> {
    fn drop(&mut self) {
        let Some((mut pooled, place)) = self.lent.take() else { return };
        let idle = self.pool.idle.clone();
        match self.state {
            LoanState::Idle => return idle.lock().add(pooled),
            // After a failover that closes nothing, the others are silent, too.
            LoanState::Running => idle.lock().connections.clear(),
            LoanState::Failed { .. } => {}
        }
        let may_keep = self.state == LoanState::Failed { is_of_data: true };
        let limit = self.since + self.pool.timeout;
        let address = self.pool.address.clone();
        // Without a runtime, the node is stopping.
        let Ok(runtime) = Handle::try_current() else { return };
        runtime.spawn(async move {
            if timeout(PATIENCE, pooled.connection.drain()).await.is_err() {
                // The connection is closed afterwards, since a late request could cancel its next query.
                stop(&mut pooled.connection, &address, limit).await;
            } else if may_keep && pooled.connection.is_idle() {
                idle.lock().add(pooled);
            }
            drop(place);
        });
    }
}

/// Cancels a query, and waits for its end. The server would end it by itself at `limit`.
async fn stop(connection: &mut SqlConnection, address: &Address, limit: Instant) {
    let mut silent_until = limit.max(Instant::now()) + SILENCE_MAX;
    let mut pause = CANCEL_PAUSE;
    while Instant::now() < silent_until {
        // A server without a free connection is still there, and MySQL has no time limit for a `CALL`.
        if let Ok(Err(SqlError::Refused(refusal))) = timeout(SILENCE_MAX, connection.cancel()).await
            && refusal.is_too_many_connections()
        {
            silent_until = silent_until.max(Instant::now() + pause + SILENCE_MAX);
        }
        if timeout_at(silent_until.min(Instant::now() + pause), connection.drain()).await.is_ok() {
            return;
        }
        pause = SILENCE_MAX.min(pause * 2);
        // A query may catch the request, or be stuck on a disk.
        if Instant::now() >= silent_until
            && matches!(timeout(SILENCE_MAX, connection.is_running(address)).await, Ok(Ok(true)))
        {
            silent_until = Instant::now() + SILENCE_MAX;
        }
    }
}
