//! Connections to the three kinds of databases.

use super::failures::is_tls_failure;
pub(super) use super::failures::{connect_error, query_error};
use super::mysql::{MySqlAddress, MySqlSession};
use super::postgres::PostgresSession;
use super::rows::RowSink;
use super::sqlite::{self, SqliteSession};
pub(super) use super::statement::Statement;
use super::statement::{QueryOutcome, ResultColumn};
use super::tls::{PostgresAttempts, TlsSettings};
use crate::config::OriginFileProblem;
use crate::error::LoadError;
use sqlx::ConnectOptions;
use sqlx::mysql::MySqlConnectOptions;
use sqlx::postgres::PgConnectOptions;
use sqlx::sqlite::SqliteConnectOptions;
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

pub(super) enum Address {
    Postgres(Box<PostgresAttempts>),
    MySql(Box<MySqlAddress>),
    Sqlite(Box<SqliteConnectOptions>),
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
        // The drivers log options of a URL that they do not know, with their values.
        let _silence = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::new());
        let invalid = |_: sqlx::Error| OriginFileProblem::Url;
        if url.starts_with("sqlite") {
            let options = url.parse::<SqliteConnectOptions>().map_err(invalid)?;
            let file = folder.join(options.get_filename());
            // A cached statement would keep its columns after `ALTER TABLE`.
            let options = options.filename(file).read_only(true).statement_cache_capacity(0);
            Ok(Address::Sqlite(Box::new(options.disable_statement_logging())))
        } else if url.starts_with("postgres") {
            tls.check_files()?;
            let options = url.parse::<PgConnectOptions>().map_err(invalid)?.disable_statement_logging();
            // A pooler refuses that start-up parameter, and cached statements would stay on its server connections.
            let mut options = options.extra_float_digits(None).statement_cache_capacity(0);
            if let Some(password) = password {
                options = options.password(password);
            }
            if options.get_application_name().is_none() {
                options = options.application_name("larder");
            }
            Ok(Address::Postgres(Box::new(tls.for_postgres(options)?)))
        } else {
            tls.check_files()?;
            let mut options = url.parse::<MySqlConnectOptions>().map_err(invalid)?.disable_statement_logging();
            if let Some(password) = password {
                options = options.password(password);
            }
            let time_zone = tls.option(&["timezone", "time-zone"]);
            Ok(Address::MySql(Box::new(MySqlAddress { options: tls.for_mysql(options)?, time_zone })))
        }
    }

    /// Opens a connection that only reads, and on which the database ends queries after `timeout`.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<SqlConnection, LoadError> {
        let connecting = async {
            Ok(match self {
                Address::Postgres(attempts) => {
                    let open = |options: PgConnectOptions| async move { options.connect().await };
                    SqlConnection::Postgres(PostgresSession::new(attempts.connect(open).await?, timeout))
                }
                Address::MySql(address) => SqlConnection::MySql(MySqlSession::open(address, timeout).await?),
                Address::Sqlite(options) => {
                    SqlConnection::Sqlite(SqliteSession::open(options.as_ref().clone().busy_timeout(timeout)).await?)
                }
            })
        };
        connecting.await.map_err(connect_error)
    }
}

impl PostgresAttempts {
    /// Connects in the first way, or else in the second one if TLS or its absence may be the reason for the failure.
    pub(super) async fn connect<T, F>(&self, open: impl Fn(PgConnectOptions) -> F) -> sqlx::Result<T>
    where
        F: Future<Output = sqlx::Result<T>>,
    {
        // That is the code for a refusal by `pg_hba.conf`. A wrong password has another one.
        let is_refused =
            |error: &sqlx::Error| error.as_database_error().and_then(|it| it.code()).is_some_and(|it| it == "28000");
        match (self.attempt(&self.first, &open).await, &self.fallback) {
            (Err(error), Some(fallback)) if is_tls_failure(&error) || is_refused(&error) => {
                self.attempt(fallback, &open).await
            }
            (result, _) => result,
        }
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
            SqlConnection::Sqlite(session) => {
                sqlite::query(session.connection().await?, statement, deadline, sink).await
            }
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
            SqlConnection::Sqlite(session) => {
                sqlite::describe(session.connection().await?, statement, deadline).await?
            }
        }))
    }
}
