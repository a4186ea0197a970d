//! Ordinary SQL connections, whose results are text.
//!
//! Each query is one message of the simple protocol and leaves nothing behind, as a pooler in transaction mode requires.

use crate::error::FailureKind;
use crate::sql::failures::{connect_error, is_locked, query_error};
use crate::sql::log::LogError;
use crate::sql::postgres::{PgRow, PostgresAddress, PostgresConnection};
use crate::sql::session_settings::{self, LOCK_PAUSE, OF_POSTGRES_CAPTURE, READING};
use std::time::Duration;

/// The least time that the server allows a query. An origin's `timeout` may be too short for a large catalog.
const TIMEOUT_MIN: Duration = Duration::from_secs(30);

pub(super) struct Session {
    address: PostgresAddress,
    connection: PostgresConnection,
    timeout: Duration,
    is_in_transaction: bool,
}

/// The columns of a row. NULL is empty.
pub(super) struct TextRow(pub(super) Vec<String>);

impl Session {
    pub(super) async fn open(address: &PostgresAddress, timeout: Duration) -> Result<Session, LogError> {
        let connection = PostgresConnection::open(address).await.map_err(connect_error)?;
        Ok(Session {
            address: address.clone(),
            connection,
            timeout: timeout.max(TIMEOUT_MIN),
            is_in_transaction: false,
        })
    }

    fn settings(&self, mode: &str) -> String {
        format!("{} {OF_POSTGRES_CAPTURE}", session_settings::of_postgres(mode, self.timeout, &self.address.settings))
    }

    /// Begins a transaction of several messages. `mode` is what follows `ISOLATION LEVEL`.
    pub(super) async fn begin(&mut self, mode: &str) -> Result<(), LogError> {
        self.is_in_transaction = true;
        let text = format!("BEGIN; {}", self.settings(mode));
        self.rows(&text).await.map(drop)
    }

    /// Ends that transaction, if there is one, with `COMMIT` or `ROLLBACK`.
    pub(super) async fn end(&mut self, statement: &str) -> Result<(), LogError> {
        if self.is_in_transaction {
            self.rows(statement).await?;
            self.is_in_transaction = false;
        }
        Ok(())
    }

    /// The rows of all statements in `text`.
    pub(super) async fn rows(&mut self, text: &str) -> Result<Vec<TextRow>, LogError> {
        self.run(READING, text).await
    }

    /// Outside a transaction, the statements are one in this mode, which is repeated while it meets a lock.
    /// It is also repeated once on a new connection, since the server may end an idle one and keep the stream.
    pub(super) async fn run(&mut self, mode: &str, text: &str) -> Result<Vec<TextRow>, LogError> {
        let text = if self.is_in_transaction { text.to_owned() } else { format!("{}\n{text}", self.settings(mode)) };
        let mut may_reconnect = !self.is_in_transaction;
        let found = loop {
            let result = self.connection.rows(&text).await;
            if !self.is_in_transaction && result.as_ref().is_err_and(is_locked) {
                tokio::time::sleep(LOCK_PAUSE).await;
                continue;
            }
            match result.map_err(query_error) {
                Err(error) if error.kind == FailureKind::Disconnected && std::mem::take(&mut may_reconnect) => {
                    self.connection = PostgresConnection::open(&self.address).await.map_err(connect_error)?;
                }
                result => break result?,
            }
        };
        Ok(found.iter().map(TextRow::of).collect())
    }

    /// The one row of a query.
    pub(super) async fn row(&mut self, text: &str) -> Result<TextRow, LogError> {
        self.rows(text).await?.pop().ok_or_else(|| unexpected("no row"))
    }

    /// The one row of a query, or `None` if the server refuses it, as it does for lack of a right.
    pub(super) async fn row_if_allowed(&mut self, text: &str) -> Result<Option<TextRow>, LogError> {
        match self.row(text).await {
            Err(LogError::Failed(error)) if error.kind == FailureKind::Query => Ok(None),
            result => result.map(Some),
        }
    }
}

impl TextRow {
    pub(super) fn of(row: &PgRow) -> TextRow {
        let text = |at: usize| String::from_utf8_lossy(row.value(at).unwrap_or_default()).into_owned();
        TextRow((0..row.columns.len()).map(text).collect())
    }

    pub(super) fn text(&self, at: usize) -> &str {
        self.0.get(at).map_or("", String::as_str)
    }

    pub(super) fn is_true(&self, at: usize) -> bool {
        self.text(at) == "t"
    }

    pub(super) fn number(&self, at: usize) -> Result<u64, LogError> {
        self.text(at).parse().map_err(|_| unexpected("no number"))
    }

    /// A place in the log, which is written like `16/B374D848`.
    pub(super) fn position(&self, at: usize) -> Result<u64, LogError> {
        let half = |digits: &str| u32::from_str_radix(digits, 16).ok().map(u64::from);
        let position = self.text(at).split_once('/').and_then(|(high, low)| Some((half(high)? << 32) | half(low)?));
        position.ok_or_else(|| unexpected("no position"))
    }
}

/// The error for an answer that PostgreSQL would not give.
pub(super) fn unexpected(what: &str) -> LogError {
    LogError::Unreadable(format!("an answer of the server has {what}"))
}
