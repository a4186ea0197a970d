//! Connections to the three kinds of databases.

use super::failures::{SqlError, connect_error};
use super::mysql::{MySqlAddress, MySqlSession};
use super::postgres::{PostgresAddress, PostgresSession};
use super::rows::RowSink;
use super::sqlite::{SqliteAddress, SqliteSession};
pub(super) use super::statement::Statement;
use super::statement::{QueryOutcome, ResultColumn};
use super::tls::TlsSettings;
use crate::config::OriginFileProblem;
use crate::error::LoadError;
use crate::url::dialect_of;
use larder_capture::Dialect;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

pub(super) enum Address {
    Postgres(Box<PostgresAddress>),
    MySql(Arc<MySqlAddress>),
    Sqlite(Arc<SqliteAddress>),
}

pub(super) enum SqlConnection {
    Postgres(PostgresSession),
    MySql(MySqlSession),
    Sqlite(SqliteSession),
}

/// What the origins file says about the way to a database. It never reaches a log line or an error.
#[derive(Clone)]
pub(crate) struct DatabaseLogin {
    pub(crate) url: String,
    pub(crate) password: Option<String>,
    pub(crate) ca_file: Option<PathBuf>,
    /// The folder of the origins file, to which the file of SQLite is relative.
    pub(crate) folder: PathBuf,
}

impl Address {
    /// `warn` gets the weaknesses of the link.
    pub(super) fn parse(login: &DatabaseLogin, mut warn: impl FnMut(String)) -> Result<Address, OriginFileProblem> {
        let DatabaseLogin { url, password, ca_file, folder } = login;
        if url.starts_with("sqlite") {
            return Ok(Address::Sqlite(Arc::new(SqliteAddress::parse(url, folder).ok_or(OriginFileProblem::Url)?)));
        }
        let is_postgres = dialect_of(url) == Some(Dialect::Postgres);
        let url = if is_postgres { PostgresAddress::options(url) } else { MySqlAddress::options(url) }?;
        let mut tls = TlsSettings::new(&url, ca_file.as_deref());
        tls.check_files()?;
        let address = if is_postgres {
            Address::Postgres(Box::new(PostgresAddress::parse(&url, password.as_deref(), &mut tls)?))
        } else {
            Address::MySql(Arc::new(MySqlAddress::parse(&url, password.as_deref(), &mut tls)?))
        };
        if !url.ignored.is_empty() {
            warn(format!(
                "these options of the URL tune other clients, and have no effect: {}",
                url.ignored.join(", ")
            ));
        }
        tls.warnings.extend(url.replaced_settings());
        // Each host has added its own.
        tls.warnings.sort();
        tls.warnings.dedup();
        tls.warnings.into_iter().for_each(warn);
        Ok(address)
    }

    /// Opens a connection that only reads, and on which the database ends queries after `timeout`.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<SqlConnection, LoadError> {
        Ok(match self {
            Address::Postgres(address) => {
                SqlConnection::Postgres(PostgresSession::open(address, timeout).await.map_err(connect_error)?)
            }
            Address::MySql(address) => {
                SqlConnection::MySql(MySqlSession::open(address, timeout).await.map_err(connect_error)?)
            }
            Address::Sqlite(address) => SqlConnection::Sqlite(SqliteSession::open(address, timeout).await?),
        })
    }
}

impl SqlConnection {
    /// Asks the server to end the running statement. SQLite does that when the future of a query is dropped.
    pub(super) async fn cancel(&mut self) -> Result<(), SqlError> {
        match self {
            SqlConnection::Postgres(session) => session.connection().cancel().await,
            SqlConnection::MySql(session) => session.cancel().await,
            SqlConnection::Sqlite(_) => Ok(()),
        }
    }

    /// Asks the server, in another connection to `address`, whether it still works on the statement.
    pub(super) async fn is_running(&mut self, address: &Address) -> Result<bool, SqlError> {
        match (self, address) {
            (SqlConnection::Postgres(session), Address::Postgres(it)) => session.connection().is_running(it).await,
            (SqlConnection::MySql(session), _) => session.is_running().await,
            _ => Ok(false),
        }
    }

    /// Discards the rest of an answer, until the server has ended the statement or the connection fails.
    pub(super) async fn drain(&mut self) {
        match self {
            SqlConnection::Postgres(session) => session.connection().drain().await,
            SqlConnection::MySql(session) => session.drain().await,
            SqlConnection::Sqlite(_) => {}
        }
    }

    /// Whether a failed query has left nothing behind.
    pub(super) fn is_idle(&mut self) -> bool {
        match self {
            SqlConnection::Postgres(session) => session.connection().is_idle(),
            SqlConnection::MySql(session) => session.is_idle(),
            SqlConnection::Sqlite(_) => true,
        }
    }

    pub(super) async fn query(
        &mut self,
        statement: &Statement<'_>,
        deadline: Instant,
        sink: RowSink<'_>,
    ) -> Result<QueryOutcome, LoadError> {
        match self {
            SqlConnection::Postgres(session) => session.query(statement, sink).await,
            SqlConnection::MySql(session) => session.query(statement, sink).await,
            SqlConnection::Sqlite(session) => session.query(statement, deadline, sink).await,
        }
    }

    /// The columns that a statement has now, without running it. `None` if only running it would tell.
    pub(super) async fn describe(
        &mut self,
        statement: &Statement<'_>,
        deadline: Instant,
    ) -> Result<Option<Vec<ResultColumn>>, LoadError> {
        if statement.is_utility() {
            return Ok(None);
        }
        Ok(Some(match self {
            SqlConnection::Postgres(session) => session.describe(statement).await?,
            SqlConnection::MySql(session) => session.describe(statement).await?,
            SqlConnection::Sqlite(session) => session.describe(statement, deadline).await?,
        }))
    }
}
