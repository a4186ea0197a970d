//! The connection that reads the log as a replica does.

use super::events::{COMPRESSED_TRANSACTION, EventDecoder, RawEvent, TAGGED_GTID};
use super::rows::uuid;
use super::server::{DENIED, IDENTITY, Server, split_position};
use crate::error::{FailureKind, LoadError};
use crate::sql::failures::{Refusal, SqlError};
use crate::sql::log::{LogError, LogEvent, LogPosition, LogStream};
use crate::sql::mysql::{MySqlConnection, bytes_of, serialized, without_panic};
use mysql_common::binlog::EventStreamReader;
use mysql_common::binlog::consts::BinlogVersion;
use mysql_common::binlog::events::{Event, GtidEvent, TransactionPayloadEvent};
use mysql_common::packets::{ComBinlogDump, ComRegisterSlave};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, Cursor, Read};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Asks for a heartbeat every half second, and for MariaDB's GTIDs. MySQL ends another replica's connection only if that has
/// the same UUID.
const SET_UP: &str = "SET @master_heartbeat_period = 500000000, @source_heartbeat_period = 500000000, \
    @mariadb_slave_capability = 4, @slave_uuid = UUID(), @replica_uuid = @slave_uuid, \
    @master_binlog_checksum = 'ALL', NAMES utf8mb4";

/// A stream without even a heartbeat for this long counts as cut.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The number of the error for a file that is gone or damaged.
const UNREADABLE_LOG: u16 = 1236;

/// Connects to the same server as `server`, and asks for its log from `start` on, which is in `file`.
pub(super) async fn request(server: &Server, file: &str, start: LogPosition) -> Result<MySqlConnection, LogError> {
    let Ok(offset) = u32::try_from(split_position(start).1) else {
        let why = "the file of the binary log has outgrown 4 GiB, and is about to be rotated";
        return Err(LogError::Failed(LoadError::new(FailureKind::Unavailable, why)));
    };
    let (mut connection, id) = register(server).await?;
    let request = ComBinlogDump::new(id).with_filename(file.as_bytes()).with_pos(offset);
    connection.start(&serialized(&request)).await.map_err(disconnected)?;
    Ok(connection)
}

/// Connects as a replica, which needs the right to read the log. Also returns the replica's server id.
pub(super) async fn register(server: &Server) -> Result<(MySqlConnection, u32), LogError> {
    let opened = MySqlConnection::open(&server.endpoint.address).await;
    let mut connection = opened.map_err(|error| failure(error, FailureKind::Unreachable))?;
    connection.rows(SET_UP).await.map_err(disconnected)?;
    let rows = connection.rows(&format!("SELECT {IDENTITY}")).await.map_err(disconnected)?;
    server.endpoint.expect_identity(&String::from_utf8_lossy(rows.first().map_or(&[], |row| bytes_of(row, 0))))?;
    // MariaDB ends the connection of a replica with the same id. So the id is random, and far above the usual ones.
    let id = RandomState::new().hash_one(()) as u32 | (1 << 31);
    connection.start(&serialized(&ComRegisterSlave::new(id))).await.map_err(disconnected)?;
    match connection.next_row().await {
        Ok(_) => Ok((connection, id)),
        Err(SqlError::Refused(Refusal { number: Some(number), .. })) if DENIED.contains(&number) => {
            Err(LogError::Missing(server.missing_right("read the binary log", "REPLICATION SLAVE", "*.*")))
        }
        Err(error) => Err(disconnected(error)),
    }
}

fn disconnected(error: SqlError) -> LogError {
    failure(error, FailureKind::Disconnected)
}

/// `otherwise` is the kind of an error that says nothing more.
fn failure(error: SqlError, otherwise: FailureKind) -> LogError {
    let named: LoadError = match &error {
        // Another attempt at the same place would fail, too.
        SqlError::Refused(Refusal { number: Some(UNREADABLE_LOG), message, .. }) => {
            return LogError::Unreadable(message.clone());
        }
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
    connection: MySqlConnection,
    reader: EventStreamReader,
    /// The events of a compressed transaction.
    unpacked: Cursor<Vec<u8>>,
    decoder: EventDecoder,
    heard: Instant,
    /// Tells the control connection that the stream exists.
    _token: Arc<()>,
}

impl MysqlStream {
    pub(super) fn new(connection: MySqlConnection, decoder: EventDecoder, token: Arc<()>) -> MysqlStream {
        let reader = EventStreamReader::new(BinlogVersion::Version4);
        MysqlStream { connection, reader, unpacked: Cursor::default(), decoder, heard: Instant::now(), _token: token }
    }

    async fn receive(&mut self) -> Result<Event, LogError> {
        let malformed = |_| LogError::Unreadable("a malformed event".to_owned());
        if let Some(event) = without_panic(|| self.reader.read_decompressed(&mut self.unpacked)).map_err(malformed)? {
            return Ok(event);
        }
        self.unpacked = Cursor::default();
        let cut = |why: &str| LogError::Failed(LoadError::new(FailureKind::Disconnected, why));
        let received = timeout_at(self.heard + SILENCE_MAX, self.connection.receive()).await;
        match &received.map_err(|_| cut("the binary log has gone silent"))?.map_err(disconnected)?[..] {
            [0, event @ ..] => without_panic(|| self.parse(event)).map_err(malformed),
            _ => Err(cut("the server has ended the binary log")),
        }
    }

    fn parse(&mut self, bytes: &[u8]) -> io::Result<Event> {
        let event = self.reader.read(bytes)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        if event.header().event_type_raw() == COMPRESSED_TRANSACTION {
            event.read_event::<TransactionPayloadEvent<'_>>()?.decompressed()?.read_to_end(self.unpacked.get_mut())?;
        }
        Ok(event)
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
    let Ok(gtid) = without_panic(|| event.read_event::<GtidEvent>()) else {
        return Err(LogError::Unreadable("a GTID with a tag".to_owned()));
    };
    let tag = gtid.tag().map(|tag| format!(":{tag}")).unwrap_or_default();
    Ok(format!("{}{tag}:{}", uuid(gtid.sid()), gtid.gno()))
}
