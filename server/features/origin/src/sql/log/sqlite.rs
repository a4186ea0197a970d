//! SQLite has no log to read, so any commit counts as a change of everything.
//!
//! `PRAGMA data_version` tells whether another connection has committed. Without a write-ahead log, it takes a lock for a
//! moment, which a writer would have to wait for. So it is then only run if the file has changed, or for a position.
//!
//! A position counts the requests for one, and the check after a request reaches it. A commit is visible once a check has
//! found it, so the fence has nothing to wait for.

use super::{Commit, DatabaseLog, LogError, LogEvent, LogFence, LogPosition, LogSettings, LogStream, Prerequisite};
use crate::error::{FailureKind, LoadError};
use crate::sql::driver::Address;
use crate::sql::sqlite::{FileId, SqliteAddress, SqliteSession};
use futures_util::StreamExt;
use futures_util::stream::{LocalBoxStream, unfold};
use larder_capture::{Catalog, Column, Dependent, Equality, Spelling, TableName};
use rusqlite::Connection;
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// Virtual tables have no root page, and may need a module that the node lacks.
const COLUMNS: &str = "SELECT t.name, c.name, lower(c.type) FROM sqlite_master t, pragma_table_xinfo(t.name) c
    WHERE t.type = 'table' AND t.rootpage > 0";

pub(crate) struct SqliteLog {
    address: Arc<SqliteAddress>,
    busy_timeout: Duration,
    catalog: Catalog,
    /// That of the file when the catalog was read.
    stamp: Option<String>,
    /// Counts the requests for a check at once.
    requests: watch::Sender<u64>,
    /// Positions count from the connection on.
    identity: u64,
}

impl DatabaseLog for SqliteLog {
    type Stream = SqliteStream;
    type Fence = SqliteFence;

    async fn connect(settings: &LogSettings, loads: &Address) -> Result<(SqliteLog, SqliteFence), LogError> {
        let (Address::Sqlite(address), false) = (loads, settings.is_separate) else {
            return Err(super::missing(
                "SQLite has no other address for its changes than its file",
                "remove capture-url",
            ));
        };
        let log = SqliteLog {
            address: address.clone(),
            busy_timeout: settings.timeout,
            catalog: Catalog::default(),
            stamp: None,
            requests: watch::Sender::new(0),
            identity: RandomState::new().hash_one(()),
        };
        Ok((log, SqliteFence))
    }

    fn identity(&self) -> u64 {
        self.identity
    }

    async fn catalog(&mut self, dependents: &[Dependent]) -> Result<Catalog, LogError> {
        let stamp = stamp_of(&self.address.path);
        let has_mappings = dependents.iter().any(|it| matches!(it, Dependent::Mapping(_)));
        if has_mappings && (stamp.is_none() || stamp != self.stamp) {
            self.catalog = read_catalog(&self.address, self.busy_timeout).await?;
            self.stamp = stamp;
        }
        Ok(self.catalog.clone())
    }

    async fn prerequisites(&mut self, _: &Catalog, _: &BTreeSet<TableName>) -> Result<Vec<Prerequisite>, LogError> {
        Ok(Vec::new())
    }

    async fn open(
        &mut self,
        _: &Catalog,
        _: &BTreeSet<TableName>,
        _: Option<LogPosition>,
    ) -> Result<(SqliteStream, LogPosition), LogError> {
        let mut watcher = Watcher {
            session: SqliteSession::open(&self.address, self.busy_timeout).await?,
            path: self.address.path.clone(),
            requests: self.requests.subscribe(),
            answered: 0,
            stamp: None,
            version: (None, 0),
            commit: None,
        };
        watcher.has_changed().await?;
        // The stream keeps the state of a check whose caller has stopped waiting.
        let events = unfold(watcher, |mut watcher| async move { Some((watcher.next_event().await, watcher)) });
        Ok((SqliteStream(events.boxed_local()), LogPosition::default()))
    }

    async fn end_position(&mut self, _is_exact: bool) -> Result<LogPosition, LogError> {
        self.requests.send_modify(|count| *count += 1);
        Ok(LogPosition(u128::from(*self.requests.borrow())))
    }
}

struct Watcher {
    session: SqliteSession,
    path: PathBuf,
    requests: watch::Receiver<u64>,
    /// The number of requests before the latest check.
    answered: u64,
    /// What the file system said about the file before the latest check.
    stamp: Option<String>,
    version: (Option<FileId>, i64),
    /// The commit that follows the event that was returned last.
    commit: Option<Commit>,
}

impl Watcher {
    async fn next_event(&mut self) -> Result<LogEvent, LogError> {
        if let Some(commit) = self.commit.take() {
            return Ok(LogEvent::Commit(commit));
        }
        loop {
            let _ = timeout(CHECK_INTERVAL, self.requests.changed()).await;
            let requested = *self.requests.borrow_and_update();
            let is_requested = requested > self.answered;
            let stamp = stamp_of(&self.path);
            if !is_requested && stamp.is_some() && stamp == self.stamp {
                continue;
            }
            self.stamp = stamp;
            self.answered = requested;
            let position = LogPosition(requested.into());
            if self.has_changed().await? {
                self.commit = Some(Commit { position, id: String::new() });
                return Ok(LogEvent::Everything);
            }
            if is_requested {
                return Ok(LogEvent::Progress(position));
            }
        }
    }

    async fn has_changed(&mut self) -> Result<bool, LogError> {
        let read = |connection: &Connection| connection.query_row("PRAGMA data_version", [], |row| row.get(0));
        let version: i64 = self.session.run(None, read).await?;
        let version = (self.session.file(), version);
        Ok(std::mem::replace(&mut self.version, version) != version)
    }
}

/// `None` if the file does not tell of commits, as with a write-ahead log. The file is not opened, since closing it would
/// release the locks of all connections in this process.
fn stamp_of(path: &Path) -> Option<String> {
    let path = path.canonicalize().ok()?;
    let metadata = path.metadata().ok()?;
    let stamp = format!("{:?} {} {:?}", FileId::of(&path), metadata.len(), metadata.modified().ok()?);
    let mut log = path.into_os_string();
    log.push("-wal");
    (!PathBuf::from(log).exists()).then_some(stamp)
}

/// Only the spelling of its columns matters. SQLite takes any type with `int` in its name for an integer.
async fn read_catalog(address: &Arc<SqliteAddress>, busy_timeout: Duration) -> Result<Catalog, LoadError> {
    let read = |connection: &Connection| -> rusqlite::Result<Vec<[String; 3]>> {
        connection.prepare(COLUMNS)?.query_map([], |row| Ok([row.get(0)?, row.get(1)?, row.get(2)?]))?.collect()
    };
    let rows = SqliteSession::open(address, busy_timeout).await?.run(None, read).await?;
    let mut catalog = Catalog { search_path: vec!["main".to_owned()], ignores_case: true, ..Catalog::default() };
    for [table, name, type_name] in rows {
        let table = TableName { schema: "main".to_owned(), name: table };
        let relation = catalog.relations.entry(table).or_default();
        let equality = if type_name.contains("int") { Equality::Integer } else { Equality::Unknown };
        let spelling = Spelling::of(equality, &type_name);
        relation.columns.push(Column {
            name,
            definition: type_name,
            equality,
            spelling,
            is_generated: false,
            filled_digits: 0,
            is_in_identity: false,
            is_in_key: false,
        });
    }
    Ok(catalog)
}

pub(crate) struct SqliteStream(LocalBoxStream<'static, Result<LogEvent, LogError>>);

impl LogStream for SqliteStream {
    async fn next(&mut self) -> Result<LogEvent, LogError> {
        self.0.next().await.unwrap_or_else(|| Err(LogError::Failed(FailureKind::Disconnected.into())))
    }
}

pub(crate) struct SqliteFence;

impl LogFence for SqliteFence {
    async fn count_visible(&mut self, commits: &[Commit]) -> Result<usize, LogError> {
        Ok(commits.len())
    }

    async fn sees_history(&mut self, _opened: LogPosition) -> Result<bool, LogError> {
        Ok(true)
    }
}
