//! Connections to the three kinds of databases, and the kinds of their errors.

use super::columns;
use super::rows::{Row, SqlValue};
use crate::error::{FailureKind, LoadError, is_tls};
use crate::pattern::PartType;
use futures_util::TryStreamExt;
use sqlx::mysql::{MySqlConnectOptions, MySqlConnection, MySqlDatabaseError, MySqlSslMode};
use sqlx::postgres::{PgConnectOptions, PgConnection, PgSslMode};
use sqlx::sqlite::{SqliteConnectOptions, SqliteConnection};
use sqlx::{AssertSqlSafe, Column, ConnectOptions, Database, Encode, Executor, Row as _, Type, TypeInfo, ValueRef};
use std::path::Path;
use std::time::Duration;
use tokio::time::Instant;

/// SQLite looks at the deadline after this many of its instructions.
const SQLITE_STEPS: i32 = 10_000;

/// A text from the configuration with placeholders, and the values for them.
pub(super) struct Statement<'a> {
    pub(super) text: String,
    pub(super) parameters: Vec<(PartType, &'a str)>,
}

/// Takes the rows of a query. An error ends it.
pub(super) type RowSink<'a> = &'a mut dyn FnMut(Row<'_>) -> Result<(), LoadError>;

pub(super) enum Address {
    Postgres(PgConnectOptions),
    MySql(MySqlConnectOptions),
    Sqlite(SqliteConnectOptions),
}

pub(super) enum SqlConnection {
    Postgres(PgConnection),
    MySql(MySqlConnection),
    Sqlite(SqliteConnection),
}

impl Address {
    pub(super) fn parse(
        url: &str,
        password: Option<&str>,
        ca_file: Option<&Path>,
        folder: &Path,
    ) -> sqlx::Result<Address> {
        // The drivers log options of a URL that they do not know, with their values.
        let _silence = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::new());
        if url.starts_with("sqlite") {
            let options: SqliteConnectOptions = url.parse()?;
            let file = folder.join(options.get_filename());
            Ok(Address::Sqlite(options.filename(file).read_only(true).disable_statement_logging()))
        } else if url.starts_with("postgres") {
            let mut options = url.parse::<PgConnectOptions>()?.disable_statement_logging();
            if let Some(password) = password {
                options = options.password(password);
            }
            if let Some(file) = ca_file {
                options = options.ssl_mode(PgSslMode::VerifyFull).ssl_root_cert(file);
            }
            if options.get_application_name().is_none() {
                options = options.application_name("larder");
            }
            Ok(Address::Postgres(options))
        } else {
            let mut options = url.parse::<MySqlConnectOptions>()?.disable_statement_logging();
            if let Some(password) = password {
                options = options.password(password);
            }
            if let Some(file) = ca_file {
                options = options.ssl_mode(MySqlSslMode::VerifyIdentity).ssl_ca(file);
            }
            Ok(Address::MySql(options))
        }
    }

    /// Opens a connection that only reads, and on which the database ends queries after `timeout`.
    pub(super) async fn connect(&self, timeout: Duration) -> Result<SqlConnection, LoadError> {
        let connecting = async {
            Ok(match self {
                Address::Postgres(options) => {
                    let settings = [("statement_timeout", timeout.as_millis()), ("default_transaction_read_only", 1)];
                    SqlConnection::Postgres(options.clone().options(settings).connect().await?)
                }
                Address::MySql(options) => {
                    let mut connection = options.connect().await?;
                    connection.execute("SET SESSION TRANSACTION READ ONLY").await?;
                    let of_mariadb = format!("SET max_statement_time = {}", timeout.as_secs_f64());
                    if connection.execute(AssertSqlSafe(of_mariadb)).await.is_err() {
                        let of_mysql = format!("SET max_execution_time = {}", timeout.as_millis());
                        connection.execute(AssertSqlSafe(of_mysql)).await?;
                    }
                    SqlConnection::MySql(connection)
                }
                Address::Sqlite(options) => {
                    SqlConnection::Sqlite(options.clone().busy_timeout(timeout).connect().await?)
                }
            })
        };
        connecting.await.map_err(connect_error)
    }
}

impl SqlConnection {
    pub(super) async fn query(
        &mut self,
        statement: &Statement<'_>,
        deadline: Instant,
        sink: RowSink<'_>,
    ) -> Result<(), LoadError> {
        match self {
            SqlConnection::Postgres(connection) => {
                fetch::<sqlx::Postgres>(connection, statement, columns::of_postgres, sink).await
            }
            SqlConnection::MySql(connection) => {
                fetch::<sqlx::MySql>(connection, statement, columns::of_mysql, sink).await
            }
            SqlConnection::Sqlite(connection) => {
                let may_go_on = move || Instant::now() < deadline;
                connection.lock_handle().await.map_err(query_error)?.set_progress_handler(SQLITE_STEPS, may_go_on);
                fetch::<sqlx::Sqlite>(connection, statement, columns::of_sqlite, sink).await
            }
        }
    }
}

async fn fetch<D: Database>(
    connection: &mut D::Connection,
    statement: &Statement<'_>,
    decode: fn(&D::Row, usize) -> Option<SqlValue>,
    sink: RowSink<'_>,
) -> Result<(), LoadError>
where
    for<'c> &'c mut D::Connection: Executor<'c, Database = D>,
    D::Arguments: sqlx::IntoArguments<D>,
    i64: for<'q> Encode<'q, D> + Type<D>,
    String: for<'q> Encode<'q, D> + Type<D>,
    usize: sqlx::ColumnIndex<D::Row>,
{
    // The driver finds prepared statements by their text alone, so one text must have one list of types.
    let types: String =
        statement.parameters.iter().map(|(kind, _)| if *kind == PartType::Int { 'i' } else { 't' }).collect();
    let mut query = sqlx::query::<D>(AssertSqlSafe(format!("/* {types} */ {}", statement.text)));
    for (kind, value) in &statement.parameters {
        query = match value.parse::<i64>() {
            Ok(number) if *kind == PartType::Int => query.bind(number),
            _ => query.bind((*value).to_owned()),
        };
    }
    let mut rows = query.fetch(connection);
    while let Some(row) = rows.try_next().await.map_err(query_error)? {
        let mut cells = Vec::new();
        for (at, column) in row.columns().iter().enumerate() {
            let is_null = row.try_get_raw(at).is_ok_and(|value| value.is_null());
            let Some(cell) = (if is_null { Some(SqlValue::Null) } else { decode(&row, at) }) else {
                let (name, kind) = (column.name(), column.type_info().name());
                return Err(LoadError::new(
                    FailureKind::Type,
                    format_args!("cast the column {name} from {kind} to text"),
                ));
            };
            cells.push((column.name(), cell));
        }
        sink(cells)?;
    }
    Ok(())
}

pub(super) fn connect_error(error: sqlx::Error) -> LoadError {
    let kind = match error.as_database_error().and_then(|error| error.code()) {
        Some(code) if code.starts_with("28") => FailureKind::Login,
        _ if matches!(error, sqlx::Error::Tls(_)) || is_tls(&error) => FailureKind::Tls,
        _ => FailureKind::Unreachable,
    };
    LoadError::from(kind).caused_by(error)
}

pub(super) fn query_error(error: sqlx::Error) -> LoadError {
    let Some(refusal) = error.as_database_error() else {
        return LoadError::from(FailureKind::Disconnected).caused_by(error);
    };
    // An SQLSTATE, or the result code of SQLite.
    let code = refusal.code().unwrap_or_default();
    let kind = match (&*code, refusal.try_downcast_ref::<MySqlDatabaseError>().map(MySqlDatabaseError::number)) {
        // The statement was cancelled, or has run out of time.
        ("57014" | "9", _) | (_, Some(1969 | 3024)) => FailureKind::Timeout,
        // The server shuts down, or has ended the session.
        ("57P01" | "57P02" | "57P05" | "08S01", _) | (_, Some(1927 | 4031)) => FailureKind::Disconnected,
        // A conflict with another transaction.
        ("40001" | "40P01" | "5", _) => FailureKind::Unavailable,
        _ => FailureKind::Query,
    };
    LoadError::new(kind, format_args!("code {code}")).caused_by(refusal.message())
}
