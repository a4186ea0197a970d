//! The log of a database's changes, in one form for all kinds of databases.

#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod mysql;
mod postgres;
mod sqlite;

use super::driver::{Address, DatabaseLogin};
use crate::error::LoadError;
use larder_capture::{Catalog, Dependent, Plan, RowChange, TableName};
pub(crate) use mysql::MysqlLog;
pub(crate) use postgres::PostgresLog;
pub(crate) use sqlite::SqliteLog;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

/// How to reach the log of an origin.
pub(crate) struct LogSettings {
    /// The name of the origin.
    pub(crate) origin: String,
    /// That of `capture-url`, or else of `url`.
    pub(crate) login: DatabaseLogin,
    /// Whether the URL is `capture-url`, so that loads may run on a replica of this server.
    pub(crate) is_separate: bool,
    /// PostgreSQL's publication, and whether the node may create it and add tables to it.
    pub(crate) publication: String,
    pub(crate) may_publish: bool,
    /// The name of PostgreSQL's slot, if it is to outlast its reader.
    pub(crate) slot: Option<String>,
    /// The origin's `timeout`.
    pub(crate) timeout: Duration,
    /// Where the reader notes how much log PostgreSQL keeps for its slot.
    pub(crate) retained_bytes: Arc<AtomicU64>,
}

/// A place in the log. Later places are greater. Only those of one [`DatabaseLog::identity`] can be compared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LogPosition(pub(crate) u128);

/// A committed transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Commit {
    /// The end of its part of the log.
    pub(crate) position: LogPosition,
    /// What its database calls it, for [`LogFence`]. Empty if the position is enough.
    pub(crate) id: String,
}

/// What the log has next. Rows and tables belong to the next commit.
#[derive(Debug)]
pub(crate) enum LogEvent {
    Row(RowChange),
    /// Any row of the table may have changed, as with `TRUNCATE`. It may also be a view or a function.
    Table(TableName),
    /// Any row of any table may have changed.
    Everything,
    /// The catalog may be outdated.
    SchemaChanged,
    Commit(Commit),
    /// Between transactions: the stream has had everything up to this place.
    Progress(LogPosition),
}

/// Something that the database needs before its log can be followed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prerequisite {
    /// What was found, and why that matters.
    pub(crate) problem: String,
    /// The statements or settings that provide it.
    pub(crate) remedy: String,
    /// Whether it is only advice, without which more keys are invalidated than need be.
    pub(crate) is_advice: bool,
    /// The table that needs it. The others are followed meanwhile.
    pub(crate) table: Option<TableName>,
}

fn required(problem: impl Into<String>, remedy: impl Into<String>) -> Prerequisite {
    Prerequisite { problem: problem.into(), remedy: remedy.into(), is_advice: false, table: None }
}

impl Prerequisite {
    fn of(self, table: &TableName) -> Prerequisite {
        Prerequisite { table: Some(table.clone()), ..self }
    }
}

fn missing(problem: impl Into<String>, remedy: impl Into<String>) -> LogError {
    LogError::Missing(required(problem, remedy))
}

/// Why the log cannot be followed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LogError {
    /// A connection or a query has failed, or the stream was cut.
    #[error(transparent)]
    Failed(#[from] LoadError),
    /// The database refuses for lack of a right or a setting.
    #[error("{}; {}", .0.problem, .0.remedy)]
    Missing(Prerequisite),
    /// The stream has a message that this version cannot read. The text names it.
    #[error("the log has a message that cannot be read: {0}")]
    Unreadable(String),
}

/// The control connection to a database whose log is followed. After any error, the caller drops it, with its stream and its
/// fence. The caller also limits the time of each call.
pub(crate) trait DatabaseLog: Sized {
    type Stream: LogStream;
    type Fence: LogFence;

    /// Whether a stream leaves out the rows of all tables but those that it was opened for.
    const FILTERS_TABLES: bool = false;

    /// Connects. `loads` is the address of the origin's `url`.
    async fn connect(settings: &LogSettings, loads: &Address) -> Result<(Self, Self::Fence), LogError>;

    /// The same for all readers of one log. It differs once the server has restarted, since that may have cost it commits.
    fn identity(&self) -> u64;

    /// Fails if a new connection reaches another server. A failover may move an address, and leave open connections alone.
    async fn check_addresses(&mut self) -> Result<(), LogError> {
        Ok(())
    }

    /// Reads the catalog. It is asked for each second and for each sync, so it is cheap while nothing has changed. It may lack what
    /// the dependents do not need.
    async fn catalog(&mut self, dependents: &[Dependent]) -> Result<Catalog, LogError>;

    /// What is missing for the log to show all changes of these tables. It changes nothing, and is repeated now and then.
    async fn prerequisites(
        &mut self,
        catalog: &Catalog,
        tables: &BTreeSet<TableName>,
    ) -> Result<Vec<Prerequisite>, LogError>;

    /// Provides the prerequisites that the settings allow the node to provide, and only those that harm no application.
    async fn provide(&mut self, _catalog: &Catalog, _tables: &BTreeSet<TableName>) -> Result<(), LogError> {
        Ok(())
    }

    /// Prepares for a check, which changes nothing. From now on, what [`DatabaseLog::provide`] would provide is only advice,
    /// and so is what would narrow the plan.
    fn begin_check(&mut self, _plan: &Plan) {}

    /// Whether the server has kept the log behind a place.
    async fn can_resume(&mut self, _position: LogPosition) -> Result<bool, LogError> {
        Ok(false)
    }

    /// Begins to read behind `resumed`, or else at the present end of the log. Also returns that place.
    async fn open(
        &mut self,
        catalog: &Catalog,
        tables: &BTreeSet<TableName>,
        resumed: Option<LogPosition>,
    ) -> Result<(Self::Stream, LogPosition), LogError>;

    /// Notes that the changes up to a place have been published.
    fn note_published(&mut self, _position: LogPosition) {}

    /// A place that the stream will reach, behind every transaction whose commit has returned before this call. Unless
    /// `is_exact`, it may leave out asynchronous commits of the last moment, and writes nothing to the database.
    async fn end_position(&mut self, is_exact: bool) -> Result<LogPosition, LogError>;
}

/// The changes of a database in the order of their commits, in bounded memory.
pub(crate) trait LogStream {
    /// Waits for the next event. Dropping the future loses nothing.
    async fn next(&mut self) -> Result<LogEvent, LogError>;
}

/// The log shows a commit before queries can see it. A fence tells when loads see it, on the server that runs them.
pub(crate) trait LogFence {
    /// How many of these commits, from the first on, a query that begins now sees.
    async fn count_visible(&mut self, commits: &[Commit]) -> Result<usize, LogError>;

    /// Whether a query that begins now sees every transaction that was committed before the stream was opened. The first
    /// call comes after [`DatabaseLog::open`], with a place from [`DatabaseLog::end_position`] after that.
    async fn sees_history(&mut self, opened: LogPosition) -> Result<bool, LogError>;
}
