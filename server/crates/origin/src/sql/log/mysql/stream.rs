//! The connection that reads the log as a replica does.

use super::events::{EventDecoder, RawEvent, TAGGED_GTID};
use super::rows::uuid;
use super::server::{DENIED, IDENTITY, LogStatus, Server, split_position};
use crate::error::{FailureKind, LoadError};
use crate::sql::failures::{Refusal, SqlError};
use crate::sql::log::{LogError, LogEvent, LogStream};
use futures_util::StreamExt;
use mysql_async::binlog::events::{Event, GtidEvent};
use mysql_async::prelude::Queryable;
use mysql_async::{BinlogStream, BinlogStreamRequest, Error};
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Asks for a heartbeat every half second, and for MariaDB's GTIDs. MySQL ends another replica's connection only if that has
/// the same UUID.
const SET_UP: &str = "SET @master_heartbeat_period = 500000000, @source_heartbeat_period = 500000000, \
    @mariadb_slave_capability = 4, @slave_uuid = UUID(), @replica_uuid = @slave_uuid, NAMES utf8mb4";

/// A stream without even a heartbeat for this long counts as cut.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Connects to the same server as `server`, and asks for its log from `start` on.
pub(super) async fn request(server: &Server, start: &LogStatus) -> Result<BinlogStream, LogError> {
    let (_, offset) = split_position(start.position);
    if u32::try_from(offset).is_err() {
        let why = "the file of the binary log has outgrown 4 GiB, and is about to be rotated";
        return Err(LogError::Failed(LoadError::new(FailureKind::Unavailable, why)));
    }
    send(server, new_request().with_filename(start.file.as_bytes()).with_pos(offset)).await
}

/// Finds out whether the user may read the log.
pub(super) async fn try_out(server: &mut Server) -> Result<(), LogError> {
    // The server checks the right before it answers, and ends a stream that does not block at the end of the log.
    let (file, offset) = match server.log_status().await {
        Ok(end) => (end.file, split_position(end.position).1),
        Err(LogError::Missing(_)) => ("none".to_owned(), 4),
        Err(error) => return Err(error),
    };
    let request = new_request().with_filename(file.as_bytes()).with_pos(offset).with_non_blocking();
    send(server, request).await.map(drop)
}

async fn send(server: &Server, request: BinlogStreamRequest<'_>) -> Result<BinlogStream, LogError> {
    let mut connection =
        server.endpoint.address.connect().await.map_err(|error| failure(error, FailureKind::Unreachable))?;
    let cut = |error: Error| failure(error.into(), FailureKind::Disconnected);
    connection.query_drop(SET_UP).await.map_err(cut)?;
    let identity: Option<Vec<u8>> = connection.query_first(format!("SELECT {IDENTITY}")).await.map_err(cut)?;
    server.endpoint.expect_identity(&String::from_utf8_lossy(&identity.unwrap_or_default()))?;
    connection.get_binlog_stream(request).await.map_err(|error| match error {
        Error::Server(refusal) if DENIED.contains(&refusal.code) => {
            LogError::Missing(server.missing_right("read the binary log", "REPLICATION SLAVE", "*.*"))
        }
        error => cut(error),
    })
}

/// MariaDB ends the connection of a replica with the same server id. So the id is random, and far above the usual ones.
fn new_request<'a>() -> BinlogStreamRequest<'a> {
    BinlogStreamRequest::new(RandomState::new().hash_one(()) as u32 | (1 << 31))
}

/// `otherwise` is the kind of an error that says nothing more.
fn failure(error: SqlError, otherwise: FailureKind) -> LogError {
    let named: LoadError = match &error {
        _ if error.has_code("28000") => FailureKind::Login.into(),
        SqlError::Refused(Refusal { number: Some(number), .. }) => {
            LoadError::new(otherwise, format_args!("error {number}"))
        }
        SqlError::Tls(_) => FailureKind::Tls.into(),
        _ => otherwise.into(),
    };
    LogError::Failed(named.caused_by(error))
}

pub(crate) struct MysqlStream {
    events: BinlogStream,
    decoder: EventDecoder,
    heard: Instant,
    /// Tells the control connection that the stream exists.
    _token: Arc<()>,
}

impl MysqlStream {
    pub(super) fn new(events: BinlogStream, decoder: EventDecoder, token: Arc<()>) -> MysqlStream {
        MysqlStream { events, decoder, heard: Instant::now(), _token: token }
    }

    async fn receive(&mut self) -> Result<Event, LogError> {
        let deadline = self.heard + SILENCE_MAX;
        // The driver panics on an event that is shorter than its header says, and on an unknown kind of compression.
        let next = std::future::poll_fn(|context| {
            match catch_unwind(AssertUnwindSafe(|| self.events.poll_next_unpin(context))) {
                Ok(poll) => poll.map(Some),
                Err(_) => Poll::Ready(None),
            }
        });
        let cut = |why: &str| LogError::Failed(LoadError::new(FailureKind::Disconnected, why));
        match timeout_at(deadline, next).await {
            Ok(Some(Some(event))) => event.map_err(|error| failure(error.into(), FailureKind::Disconnected)),
            Ok(Some(None)) => Err(cut("the server has ended the binary log")),
            Ok(None) => Err(LogError::Unreadable("a malformed event".to_owned())),
            Err(_) => Err(cut("the binary log has gone silent")),
        }
    }
}

impl LogStream for MysqlStream {
    async fn next(&mut self) -> Result<LogEvent, LogError> {
        loop {
            if let Some(event) = self.decoder.pop() {
                return Ok(event);
            }
            // Events that are buffered never wait for the socket, and would keep the thread from its other tasks.
            tokio::task::coop::consume_budget().await;
            let event = self.receive().await?;
            self.heard = Instant::now();
            let header = event.header();
            let kind = header.event_type_raw();
            let gtid = if kind == TAGGED_GTID { Some(tagged_gtid(&event)?) } else { None };
            let data = gtid.as_ref().map_or(event.data(), |gtid| gtid.as_bytes());
            self.decoder.read(&RawEvent { kind, flags: header.flags_raw(), end: header.log_pos(), data })?;
        }
    }
}

fn tagged_gtid(event: &Event) -> Result<String, LogError> {
    let Ok(Ok(gtid)) = catch_unwind(AssertUnwindSafe(|| event.read_event::<GtidEvent>())) else {
        return Err(LogError::Unreadable("a GTID with a tag".to_owned()));
    };
    let tag = gtid.tag().map(|tag| format!(":{tag}")).unwrap_or_default();
    Ok(format!("{}{tag}:{}", uuid(gtid.sid()), gtid.gno()))
}
