//! A blocking connection to a database under test.

use super::DatabaseKind;
use mysql_async::prelude::Queryable;
use mysql_async::{Conn, from_value};
use rusqlite::fallible_iterator::FallibleIterator;
use rusqlite::types::ValueRef;
use tokio::runtime::Runtime;
use tokio_postgres::{Client, NoTls, SimpleQueryMessage};

/// The columns of a row as text. `None` is NULL.
pub type TextRow = Vec<Option<String>>;

#[derive(Debug, thiserror::Error)]
pub enum DatabaseError {
    #[error(transparent)]
    Sqlite(#[from] rusqlite::Error),
    #[error("{0:?}")]
    Postgres(#[from] tokio_postgres::Error),
    #[error(transparent)]
    MySql(#[from] mysql_async::Error),
}

impl DatabaseError {
    /// The SQLSTATE, if a server has sent one.
    pub fn code(&self) -> Option<&str> {
        match self {
            DatabaseError::Postgres(error) => error.code().map(|state| state.code()),
            DatabaseError::MySql(mysql_async::Error::Server(error)) => Some(&error.state),
            _ => None,
        }
    }
}

/// How to connect to a database.
#[derive(Clone, Debug)]
pub struct DatabaseLogin {
    pub product: DatabaseKind,
    /// It includes the password.
    pub url: String,
}

impl DatabaseLogin {
    /// The session reads and prints values as those of a node do.
    pub fn try_connect(&self) -> Result<DatabaseSession, DatabaseError> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime starts");
        let url = self.url.as_str();
        let driver = match self.product {
            DatabaseKind::Sqlite => Driver::Sqlite(rusqlite::Connection::open(url.trim_start_matches("sqlite:"))?),
            DatabaseKind::Postgres => {
                let (client, connection) = runtime.block_on(tokio_postgres::connect(url, NoTls))?;
                runtime.spawn(connection);
                runtime.block_on(client.batch_execute("SET TimeZone = 'UTC'; SET DateStyle = 'ISO, MDY'"))?;
                Driver::Postgres(Box::new(client))
            }
            DatabaseKind::MariaDb => {
                let connect = |tls| runtime.block_on(Conn::from_url(format!("{url}?prefer_socket=false{tls}")));
                let mut connection = match connect("") {
                    // The server may demand TLS.
                    Err(refusal @ mysql_async::Error::Server(_)) => {
                        connect("&require_ssl=true&verify_ca=false&verify_identity=false").or(Err(refusal))?
                    }
                    other => other?,
                };
                runtime.block_on(
                    connection
                        .query_drop("SET NAMES utf8mb4, time_zone = '+00:00', autocommit = 1, wait_timeout = 3600"),
                )?;
                Driver::MySql(connection)
            }
        };
        Ok(DatabaseSession { driver, runtime })
    }
}

enum Driver {
    Sqlite(rusqlite::Connection),
    Postgres(Box<Client>),
    MySql(Conn),
}

/// One connection. Dropping it rolls back its open transaction.
pub struct DatabaseSession {
    driver: Driver,
    runtime: Runtime,
}

impl DatabaseSession {
    /// Runs statements.
    #[track_caller]
    pub fn execute(&mut self, statements: &str) {
        self.try_execute(statements).expect(statements);
    }

    pub fn try_execute(&mut self, statements: &str) -> Result<(), DatabaseError> {
        self.try_rows(statements).map(drop)
    }

    /// The first column of a query's first row, which must exist and not be NULL.
    #[track_caller]
    pub fn value(&mut self, query: &str) -> String {
        self.rows(query).into_iter().flatten().next().flatten().expect(query)
    }

    /// The result of a query.
    #[track_caller]
    pub fn rows(&mut self, query: &str) -> Vec<TextRow> {
        self.try_rows(query).expect(query)
    }

    /// The rows of all statements. They are not prepared, so a server sends each value as text.
    pub fn try_rows(&mut self, query: &str) -> Result<Vec<TextRow>, DatabaseError> {
        let mut texts: Vec<TextRow> = Vec::new();
        match &mut self.driver {
            Driver::Sqlite(connection) => {
                let mut statements = rusqlite::Batch::new(connection, query);
                while let Some(mut statement) = statements.next()? {
                    let mut rows = statement.raw_query();
                    while let Some(row) = rows.next()? {
                        texts.push((0_usize..).map_while(|at| row.get_ref(at).ok()).map(sqlite_text).collect());
                    }
                }
            }
            Driver::Postgres(client) => {
                for message in self.runtime.block_on(client.simple_query(query))? {
                    if let SimpleQueryMessage::Row(row) = message {
                        texts.push((0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect());
                    }
                }
            }
            Driver::MySql(connection) => self.runtime.block_on(async {
                let mut result = connection.query_iter(query).await?;
                while result.columns().is_some() {
                    if let Some(row) = result.next().await? {
                        texts.push(row.unwrap().into_iter().map(from_value::<Option<String>>).collect());
                    }
                }
                // This returns the error of a later statement.
                result.drop_result().await
            })?,
        }
        Ok(texts)
    }
}

fn sqlite_text(value: ValueRef<'_>) -> Option<String> {
    match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string()),
        ValueRef::Real(number) => Some(format!("{number:?}")),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => Some(String::from_utf8_lossy(bytes).into_owned()),
    }
}
