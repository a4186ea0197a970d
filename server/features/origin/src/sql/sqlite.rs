//! Queries to SQLite, and its values.
//!
//! SQLite blocks, so each call takes its connection to a thread of tokio's blocking pool and brings it back. Rows return
//! through a short queue. SQLite interrupts a statement at its deadline, or once the caller has dropped the future.

use super::database_url::{decode, split_options};
use super::failures::{Refusal, SqlError, connect_error, query_error};
use super::rows::{RowSink, SqlValue, unreadable};
use super::statement::{QueryOutcome, ResultColumn, Statement};
use crate::error::LoadError;
use percent_encoding::{NON_ALPHANUMERIC, percent_encode};
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::types::{Value, ValueRef};
use rusqlite::{Batch, Connection, Error, OpenFlags};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

/// SQLite looks at the deadline after this many of its instructions.
const STEPS: i32 = 10_000;
const QUEUED_ROWS_MAX: usize = 50;

/// Makes a connection notice `ALTER TABLE`. Until it runs, a statement has the columns of the schema that the connection
/// remembers.
const READ_SCHEMA: &str = "SELECT 1 FROM sqlite_master WHERE 0";

/// Tells a file from another one that has taken its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FileId(u64, u64);

impl FileId {
    #[cfg(unix)]
    pub(super) fn of(path: &Path) -> Option<FileId> {
        use std::os::unix::fs::MetadataExt;
        path.metadata().ok().map(|metadata| FileId(metadata.dev(), metadata.ino()))
    }

    /// An open database cannot be replaced on Windows.
    #[cfg(not(unix))]
    pub(super) fn of(path: &Path) -> Option<FileId> {
        path.exists().then_some(FileId(0, 0))
    }
}

pub(super) struct SqliteAddress {
    pub(super) path: PathBuf,
    /// What SQLite opens: the path, or a URI with parameters.
    name: PathBuf,
    flags: OpenFlags,
}

impl SqliteAddress {
    /// The file is relative to `folder`. It is only read, whatever the URL's `mode` is.
    pub(super) fn parse(url: &str, folder: &Path) -> Option<SqliteAddress> {
        let file = url.trim_start_matches("sqlite://").trim_start_matches("sqlite:").split('?').next()?;
        let path = folder.join(decode(file)?);
        let mut flags = OpenFlags::SQLITE_OPEN_READ_ONLY | OpenFlags::SQLITE_OPEN_URI | OpenFlags::SQLITE_OPEN_NO_MUTEX;
        flags.set(OpenFlags::SQLITE_OPEN_MEMORY, file == ":memory:");
        let encoded = |bytes: &[u8]| percent_encode(bytes, NON_ALPHANUMERIC).to_string();
        let mut parameters = Vec::new();
        for (name, value) in split_options(url.split(['?', '#']).nth(1).unwrap_or_default()) {
            let value = decode(value)?;
            match (name, value.as_str()) {
                ("mode", "ro" | "rw" | "rwc") => {}
                ("mode", "memory") => flags |= OpenFlags::SQLITE_OPEN_MEMORY,
                ("cache", "private" | "shared") | ("immutable", "true" | "1" | "false" | "0") | ("vfs", _) => {
                    parameters.push(format!("{name}={}", encoded(value.as_bytes())));
                }
                _ => return None,
            }
        }
        let uri = format!("file:{}?{}", encoded(path.as_os_str().as_encoded_bytes()), parameters.join("&"));
        Some(SqliteAddress { name: if parameters.is_empty() { path.clone() } else { uri.into() }, path, flags })
    }

    fn connect(&self, busy_timeout: Duration) -> rusqlite::Result<Box<Connection>> {
        let connection = Connection::open_with_flags(&self.name, self.flags)?;
        connection.busy_timeout(busy_timeout)?;
        Ok(Box::new(connection))
    }
}

/// A connection that follows the name of its file. SQLite itself would go on reading a file that was replaced.
pub(super) struct SqliteSession {
    address: Arc<SqliteAddress>,
    busy_timeout: Duration,
    /// `None` during a call, and after one that has failed.
    connection: Option<Box<Connection>>,
    file: Option<FileId>,
}

/// The columns and values of a row. A value is `None` if it cannot be read.
type QueuedRow = (Arc<[ResultColumn]>, Vec<Option<SqlValue>>);

impl SqliteSession {
    /// A statement waits up to `busy_timeout` for a writer.
    pub(super) async fn open(address: &Arc<SqliteAddress>, busy_timeout: Duration) -> Result<SqliteSession, LoadError> {
        let mut session = SqliteSession { address: address.clone(), busy_timeout, connection: None, file: None };
        session.run(None, |_| Ok(())).await?;
        Ok(session)
    }

    /// The file that the connection reads.
    pub(super) fn file(&self) -> Option<FileId> {
        self.file
    }

    /// Calls `work` on another thread, with a connection to the file that has the name now.
    pub(super) async fn run<T: Send + 'static>(
        &mut self,
        deadline: Option<Instant>,
        work: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, LoadError> {
        let file = FileId::of(&self.address.path);
        let current = self.connection.take().filter(|_| file == self.file);
        let address = self.address.clone();
        let busy_timeout = self.busy_timeout;
        let waiting = Arc::new(());
        let caller = Arc::downgrade(&waiting);
        let must_stop = move || caller.strong_count() == 0 || deadline.is_some_and(|it| Instant::now() >= it);
        let task = spawn_blocking(move || {
            let mut connection = current.map_or_else(|| address.connect(busy_timeout), Ok).map_err(connect_error)?;
            connection.progress_handler(STEPS, Some(must_stop)).map_err(query_error)?;
            work(&connection).map(|output| (connection, output)).map_err(query_error)
        });
        let (connection, output) = task.await.map_err(|error| query_error(SqlError::of_link(&error)))??;
        self.connection = Some(connection);
        self.file = file;
        Ok(output)
    }

    pub(super) async fn query(
        &mut self,
        statement: &Statement<'_>,
        deadline: Instant,
        sink: RowSink<'_>,
    ) -> Result<QueryOutcome, LoadError> {
        // The schema cannot change within the transaction.
        let text = format!("BEGIN; {READ_SCHEMA}; {}\n; ROLLBACK", statement.text);
        let values: Vec<Value> = statement.values();
        let (sender, mut queue) = mpsc::channel::<QueuedRow>(QUEUED_ROWS_MAX);
        let sending = self.run(Some(deadline), move |connection| send_rows(connection, &text, &values, &sender));
        let receiving = async {
            let mut first_columns = Vec::new();
            while let Some((columns, row)) = queue.recv().await {
                if first_columns.is_empty() {
                    first_columns = columns.to_vec();
                }
                let mut cells = Vec::new();
                for (column, value) in columns.iter().zip(row) {
                    cells.push((column.name.as_str(), value.ok_or_else(|| unreadable(&column.name))?));
                }
                sink(cells)?;
            }
            Ok::<_, LoadError>(first_columns)
        };
        let (columns, ()) = tokio::try_join!(receiving, sending)?;
        Ok(QueryOutcome::Ran(columns))
    }

    pub(super) async fn describe(
        &mut self,
        statement: &Statement<'_>,
        deadline: Instant,
    ) -> Result<Vec<ResultColumn>, LoadError> {
        let text = statement.text.clone();
        let describe = move |connection: &Connection| -> rusqlite::Result<Vec<ResultColumn>> {
            connection.execute_batch(READ_SCHEMA)?;
            let query = Batch::new(connection, &text).find(|it| Ok(it.column_count() > 0))?;
            Ok(query.as_ref().map(result_columns).unwrap_or_default())
        };
        self.run(Some(deadline), describe).await
    }
}

/// Runs statements, each with its share of the values, for as long as their rows are received.
fn send_rows(
    connection: &Connection,
    text: &str,
    values: &[Value],
    queue: &mpsc::Sender<QueuedRow>,
) -> rusqlite::Result<()> {
    let mut values = values.iter();
    let mut statements = Batch::new(connection, text);
    while let Some(mut statement) = statements.next()? {
        for (number, value) in (1..=statement.parameter_count()).zip(&mut values) {
            statement.raw_bind_parameter(number, value)?;
        }
        let columns: Arc<[ResultColumn]> = result_columns(&statement).into();
        let mut rows = statement.raw_query();
        while let Some(row) = rows.next()? {
            let cells = (0..columns.len()).map(|at| row.get_ref(at).ok().and_then(value_of)).collect();
            if queue.blocking_send((columns.clone(), cells)).is_err() {
                return Ok(());
            }
        }
    }
    Ok(())
}

fn result_columns(statement: &rusqlite::Statement<'_>) -> Vec<ResultColumn> {
    let describe = |column: rusqlite::Column<'_>| {
        let declared = column.decl_type().unwrap_or_default().to_ascii_lowercase();
        ResultColumn { name: column.name().to_owned(), format: format_of(&declared).to_owned() }
    };
    statement.columns().map(describe).collect()
}

/// Groups declared types, mostly by SQLite's rules for the affinity of a column.
fn format_of(declared: &str) -> &str {
    let has = |words: &[&str]| words.iter().any(|word| declared.contains(*word));
    match declared {
        "bool" | "boolean" => "boolean",
        "date" | "time" => declared,
        "datetime" | "timestamp" => "datetime",
        _ if has(&["int"]) => "integer",
        _ if has(&["char", "clob", "text"]) => "text",
        _ if has(&["blob"]) => "blob",
        _ if has(&["real", "floa", "doub"]) => "real",
        _ => "no declared type",
    }
}

fn value_of(value: ValueRef<'_>) -> Option<SqlValue> {
    Some(match value {
        ValueRef::Null => SqlValue::Null,
        ValueRef::Integer(number) => SqlValue::literal(number),
        ValueRef::Real(number) => SqlValue::float(number),
        ValueRef::Text(bytes) => SqlValue::Text(str::from_utf8(bytes).ok()?.to_owned()),
        ValueRef::Blob(bytes) => SqlValue::Binary(bytes.to_vec()),
    })
}

impl From<Error> for SqlError {
    fn from(error: Error) -> SqlError {
        let (failure, message) = match error {
            Error::SqliteFailure(failure, message) => (failure, message.unwrap_or_else(|| failure.to_string())),
            Error::SqlInputError { error, msg, .. } => (error, msg),
            other => return SqlError::of_link(&other),
        };
        SqlError::Refused(Refusal { code: i32::from(failure.extended_code).to_string(), message, ..Refusal::default() })
    }
}
