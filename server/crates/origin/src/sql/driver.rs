//! Connections to the three kinds of databases.

use super::failures::connect_error;
use super::mysql::{MySqlAddress, MySqlSession};
use super::postgres::{PostgresAddress, PostgresConnection, PostgresSession};
use super::rows::RowSink;
use super::sqlite::{SqliteAddress, SqliteSession};
pub(super) use super::statement::Statement;
use super::statement::{QueryOutcome, ResultColumn};
use super::tls::TlsSettings;
use crate::config::OriginFileProblem;
use crate::error::LoadError;
use std::path::Path;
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

impl Address {
    pub(super) fn parse(
        url: &str,
        password: Option<&str>,
        tls: &mut TlsSettings<'_>,
        folder: &Path,
    ) -> Result<Address, OriginFileProblem> {
        if url.starts_with("sqlite") {
            return Ok(Address::Sqlite(Arc::new(SqliteAddress::parse(url, folder).ok_or(OriginFileProblem::Url)?)));
        }
        tls.check_files()?;
        if url.starts_with("postgres") {
            Ok(Address::Postgres(Box::new(PostgresAddress::parse(url, password, tls)?)))
        } else {
            Ok(Address::MySql(Arc::new(MySqlAddress::parse(url, password, tls)?)))
        }
    }

    /// Opens a connection that only reads, and on which the database ends queries after `timeout`.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<SqlConnection, LoadError> {
        Ok(match self {
            Address::Postgres(address) => {
                let connection = PostgresConnection::open(address).await.map_err(connect_error)?;
                SqlConnection::Postgres(PostgresSession::new(connection, timeout))
            }
            Address::MySql(address) => {
                SqlConnection::MySql(MySqlSession::open(address, timeout).await.map_err(connect_error)?)
            }
            Address::Sqlite(address) => SqlConnection::Sqlite(SqliteSession::open(address, timeout).await?),
        })
    }
}

impl SqlConnection {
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
