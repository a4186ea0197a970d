//! Receives the notifications of PostgreSQL on a connection of its own, and proves that they arrive.
//!
//! `LISTEN` also succeeds where nothing will be delivered, as behind a pooler in transaction mode. So a listener counts
//! only once it has received a *checkpoint*: a notification that it has sent itself, through another connection. Whenever a
//! second passes without a checkpoint from any node, it sends another one, which finds a link that has gone silent.
//!
//! PostgreSQL delivers the notifications of all channels in the order of their commits. So checkpoints are also positions that
//! all nodes share. They have a channel of their own, which other programs do not listen on.

use super::TaskContext;
use crate::config::OriginFileProblem;
use crate::error::{FailureKind, LoadError};
use crate::host::{Change, ListenerEvent};
use crate::origin::{Origin, with_jitter};
use crate::source::Source;
use crate::sql::driver::{Address, DatabaseLogin};
use crate::sql::failures::{SqlError, connect_error, query_error};
use crate::sql::postgres::{PostgresAddress, PostgresConnection};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::hash::{BuildHasher, RandomState};
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout, timeout_at};

const CHECKPOINT_CHANNEL: &str = "larder:marks";
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// A checkpoint is the id of a connection and a number. Longer payloads are not checkpoints.
const CHECKPOINT_LEN_MAX: usize = 40;
/// The end of the first checkpoint of a connection.
const FIRST_CHECKPOINT: &str = "-0";
/// After this many intervals without an answer, the connection counts as silent.
const SILENT_INTERVALS: u32 = 3;
/// The shortest pause after a checkpoint that has not arrived. Each attempt may cost a pooler one of its connections.
const UNHEARD_PAUSE: Duration = Duration::from_secs(5);
/// The SQLSTATE with which a hot standby refuses `LISTEN` and `NOTIFY`.
const READ_ONLY: &str = "25006";

/// The address of `listen-url`.
pub(crate) struct ListenAddress(Box<PostgresAddress>);

impl ListenAddress {
    /// Weaknesses of the link are logged, with the origin's `name`.
    pub(crate) fn parse(name: &str, login: &DatabaseLogin) -> Result<ListenAddress, OriginFileProblem> {
        match Address::parse(login, |warning| tracing::warn!(origin = name, "listen-url: {warning}"))? {
            Address::Postgres(address) => Ok(ListenAddress(address)),
            _ => Err(OriginFileProblem::Url),
        }
    }
}

/// Why no notifications arrive.
#[derive(Debug, thiserror::Error)]
enum ListenerProblem {
    #[error("the listener failed with {0}; check that the database is up and allows the node two more connections")]
    Failed(#[from] LoadError),
    #[error("the database is a hot standby and cannot notify; set listen-url to its primary")]
    Standby,
    /// The first checkpoint did not come back.
    #[error(
        "a test notification did not arrive; a pooler in transaction mode passes none on; set listen-url to a \
         direct connection to the same database"
    )]
    Unheard,
    /// A proven connection does not answer.
    #[error("the listener's connection has gone silent; check the database and the network to it")]
    Silent,
}

impl ListenerProblem {
    fn of_query(error: SqlError) -> ListenerProblem {
        if error.has_code(READ_ONLY) { ListenerProblem::Standby } else { ListenerProblem::Failed(query_error(error)) }
    }
}

/// Listens on a channel, and connects again after each failure.
pub(super) async fn run(context: Rc<TaskContext>, channel: String) {
    let origin = &*context.origin;
    context.host.follow(origin, ListenerEvent::Lost("the listener is connecting".to_owned()));
    let mut logged = None;
    loop {
        let Err(problem) = listen(&context, &channel, &mut logged).await;
        origin.counts.is_listening.store(false, Relaxed);
        let text = problem.to_string();
        context.host.follow(origin, ListenerEvent::Lost(text.clone()));
        if logged.as_ref() != Some(&text) {
            tracing::warn!(origin = origin.name, "cached keys are stale, and loaded values last a second: {text}");
            logged = Some(text);
        }
        let mut pause = origin.limits.breaker.probe_interval;
        let refusals = &context.listener_refusals;
        match &problem {
            ListenerProblem::Failed(error) => origin.report(error),
            ListenerProblem::Silent => origin.report(&FailureKind::Timeout.into()),
            ListenerProblem::Standby => refusals.set(refusals.get().saturating_add(1)),
            ListenerProblem::Unheard => {
                refusals.set(refusals.get().saturating_add(1));
                pause = pause.max(UNHEARD_PAUSE);
            }
        }
        sleep(with_jitter(pause)).await;
    }
}

/// Tries once whether notifications arrive. Running nodes take the test for an ordinary checkpoint.
pub(crate) async fn check_listener(origin: &Origin, channel: &str) -> Result<(), LoadError> {
    let checkpoint = format!("{:016x}-1", RandomState::new().hash_one(()));
    connect_and_prove(origin, channel, &checkpoint).await.map(drop).map_err(|problem| match problem {
        ListenerProblem::Failed(error) => error,
        other => LoadError::from(FailureKind::Query).caused_by(other),
    })
}

/// Listens on one connection. `logged` is the problem that the log has named last.
async fn listen(
    context: &TaskContext,
    channel: &str,
    logged: &mut Option<String>,
) -> Result<Infallible, ListenerProblem> {
    let origin = &*context.origin;
    let id = format!("{:016x}", RandomState::new().hash_one(()));
    let checkpoint = format!("{id}{FIRST_CHECKPOINT}");
    let mut listener = connect_and_prove(origin, channel, &checkpoint).await?;
    let databases = context.sources.borrow().iter().map(|source| source.db).collect();
    context.host.follow(origin, ListenerEvent::Proven { checkpoint, databases });
    origin.counts.is_listening.store(true, Relaxed);
    context.listener_refusals.set(0);
    if logged.take().is_some() {
        tracing::info!(origin = origin.name, "notifications arrive again");
    }
    let mut has_warned = false;
    let mut checkpoints_sent = 0_u64;
    let mut checkpoint_due = Instant::now() + CHECKPOINT_INTERVAL;
    loop {
        let Ok(received) = timeout_at(checkpoint_due, listener.notification()).await else {
            // The connection is proven to be a session of its own, so it can send checkpoints itself.
            checkpoints_sent += 1;
            let sent = patiently(listener.rows(&notify(&format!("{id}-{checkpoints_sent}")))).await;
            sent.ok_or(ListenerProblem::Silent)?.map_err(ListenerProblem::of_query)?;
            checkpoint_due = Instant::now() + CHECKPOINT_INTERVAL;
            continue;
        };
        let notification = received.map_err(ListenerProblem::of_query)?;
        let payload = notification.payload.as_str();
        if notification.channel != CHECKPOINT_CHANNEL {
            match parse_change(payload) {
                Some(change) => pass_on(context, &change),
                None if std::mem::replace(&mut has_warned, true) => {}
                None => tracing::warn!(
                    origin = origin.name,
                    "a notification is ignored; send invalidate KEY, refresh KEY, invalidate-tag TAG or refresh-tag TAG"
                ),
            }
            origin.counts.notifications.fetch_add(1, Relaxed);
        } else if is_checkpoint(payload) {
            // The pauses differ, so that one node's checkpoint spares the others theirs.
            checkpoint_due = Instant::now() + with_jitter(CHECKPOINT_INTERVAL);
            let is_first = payload.ends_with(FIRST_CHECKPOINT);
            context.host.follow(origin, ListenerEvent::Checkpoint { checkpoint: payload.to_owned(), is_first });
        }
        tokio::task::coop::consume_budget().await;
    }
}

/// Returns a connection whose last notification was `checkpoint`.
async fn connect_and_prove(
    origin: &Origin,
    channel: &str,
    checkpoint: &str,
) -> Result<PostgresConnection, ListenerProblem> {
    let Address::Postgres(of_loads) = &*origin.sql().address else { unreachable!("only PostgreSQL has channels") };
    let direct = origin.listen_address.as_ref().map(|address| &address.0);
    let opened = timeout(origin.timeout(), PostgresConnection::open(direct.unwrap_or(of_loads))).await;
    let opened = opened.unwrap_or_else(|_| Err(SqlError::Connection("the connection has timed out".to_owned())));
    let mut listener = opened.map_err(connect_error)?;
    let listening = patiently(listener.listen(&[channel, CHECKPOINT_CHANNEL])).await;
    listening.ok_or(ListenerProblem::Silent)?.map_err(ListenerProblem::of_query)?;
    // The checkpoint takes the way of the loads, so it also proves that both addresses lead to one database.
    match (send_checkpoint(origin, of_loads, checkpoint).await, direct) {
        (Err(ListenerProblem::Standby), Some(direct)) => {
            tracing::warn!(
                origin = origin.name,
                "url is a hot standby; while it lags behind listen-url, a load may cache a row from before a \
                 notification; set url to the primary, or use a short ttl"
            );
            send_checkpoint(origin, direct, checkpoint).await?;
        }
        (sent, _) => sent?,
    }
    let arrival = async {
        // What comes before the checkpoint needs no attention, since all keys become stale when it arrives.
        while listener.notification().await.map_err(ListenerProblem::of_query)?.payload != checkpoint {}
        Ok::<(), ListenerProblem>(())
    };
    patiently(arrival).await.ok_or(ListenerProblem::Unheard)??;
    Ok(listener)
}

/// Sends a checkpoint on a new connection.
async fn send_checkpoint(origin: &Origin, address: &PostgresAddress, checkpoint: &str) -> Result<(), ListenerProblem> {
    let sending = async {
        let mut connection = PostgresConnection::open(address).await.map_err(connect_error)?;
        connection.rows(&notify(checkpoint)).await.map_err(ListenerProblem::of_query)?;
        // The checkpoint is on its way, whatever becomes of the connection.
        connection.close().await;
        Ok::<(), ListenerProblem>(())
    };
    timeout(origin.timeout(), sending).await.map_err(|_| ListenerProblem::Failed(FailureKind::Timeout.into()))?
}

/// The statement that sends a checkpoint of this node.
fn notify(checkpoint: &str) -> String {
    format!("NOTIFY \"{CHECKPOINT_CHANNEL}\", '{checkpoint}'")
}

fn is_checkpoint(payload: &str) -> bool {
    (1..=CHECKPOINT_LEN_MAX).contains(&payload.len()) && payload.bytes().all(|it| it.is_ascii_hexdigit() || it == b'-')
}

/// Waits for [`SILENT_INTERVALS`]. A time in which this thread stands still counts as one of them, however long it is.
async fn patiently<T>(future: impl Future<Output = T>) -> Option<T> {
    let mut future = pin!(future);
    for _ in 0..SILENT_INTERVALS {
        if let Ok(result) = timeout(CHECKPOINT_INTERVAL, &mut future).await {
            return Some(result);
        }
    }
    None
}

/// Reports a change for the databases that the origin fills. Keys that it does not load are left alone.
fn pass_on(context: &TaskContext, change: &Change) {
    let concerns = |source: &&Arc<Source>| change.key().is_none_or(|key| source.pattern.split(key.as_bytes(), |_| ()));
    let databases: BTreeSet<usize> = context.sources.borrow().iter().filter(concerns).map(|source| source.db).collect();
    for db in databases {
        context.host.follow(&context.origin, ListenerEvent::Change(db, change.clone()));
    }
}

fn parse_change(payload: &str) -> Option<Change> {
    let (verb, name) = payload.split_once(' ')?;
    let change = match verb {
        "invalidate" => Change::Invalidate,
        "refresh" => Change::Refresh,
        "invalidate-tag" => Change::InvalidateTag,
        "refresh-tag" => Change::RefreshTag,
        _ => return None,
    };
    Some(change(name.to_owned()))
}
