//! The errors of all databases, and the kinds of failures that they count as.

use crate::error::{FailureKind, LoadError, describe, is_tls};
use std::io;

/// An error that a database has returned.
#[derive(Debug, Default)]
pub(super) struct Refusal {
    /// An SQLSTATE, or the result code of SQLite.
    pub(super) code: String,
    pub(super) message: String,
    /// MySQL's number for the error.
    pub(super) number: Option<u16>,
    /// Where PostgreSQL has found the error in the query, counted from 1.
    pub(super) position: Option<usize>,
}

impl Refusal {
    /// Whether MySQL has no connection left: at all, or for the user.
    pub(super) fn is_too_many_connections(&self) -> bool {
        matches!(self.number, Some(1040 | 1203 | 1226))
    }

    /// Whether a new session has failed for its database or one of its settings, so that another attempt would fail, too.
    fn is_of_settings(&self) -> bool {
        // MySQL has no class for an unknown variable, collation or time zone.
        let has_class = self.code.len() == 5 && ["22", "3D", "42"].iter().any(|class| self.code.starts_with(class));
        has_class && !self.is_too_many_connections() || matches!(self.number, Some(1193 | 1273 | 1298))
    }
}

/// Why a connection or a query has failed. The texts are for the log.
#[derive(Debug, thiserror::Error)]
pub(super) enum SqlError {
    #[error("error returned from database: {}", .0.message)]
    Refused(Refusal),
    #[error("{0}")]
    Tls(String),
    /// The node has broken off the login.
    #[error("{0}")]
    Login(String),
    #[error("{0}")]
    Connection(String),
    #[error("the database has sent {0}")]
    Unreadable(String),
    /// With the limit in bytes. The row was not received.
    #[error("a row has more than {0} bytes")]
    LongRow(usize),
}

impl SqlError {
    /// Classifies an error that does not come from the database.
    pub(super) fn of_link(error: &(dyn std::error::Error + 'static)) -> SqlError {
        if is_tls(error) { SqlError::Tls(describe(error)) } else { SqlError::Connection(describe(error)) }
    }

    pub(super) fn refusal(&self) -> Option<&Refusal> {
        if let SqlError::Refused(refusal) = self { Some(refusal) } else { None }
    }

    pub(super) fn is_refused_login(&self) -> bool {
        match self {
            SqlError::Refused(it) if it.code.starts_with("28") => true,
            // PgBouncer has this one code for all its errors.
            SqlError::Refused(it) => it.code == "08P01" && it.message.ends_with("authentication failed"),
            other => matches!(other, SqlError::Login(_)),
        }
    }

    pub(super) fn has_code(&self, code: &str) -> bool {
        self.refusal().is_some_and(|refusal| refusal.code == code)
    }
}

impl From<io::Error> for SqlError {
    fn from(error: io::Error) -> SqlError {
        SqlError::of_link(&error)
    }
}

/// Whether PostgreSQL has given up waiting for a lock.
pub(super) fn is_locked(error: &SqlError) -> bool {
    error.has_code("55P03")
}

pub(super) fn connect_error(error: impl Into<SqlError>) -> LoadError {
    let error: SqlError = error.into();
    let kind = match &error {
        _ if error.is_refused_login() => FailureKind::Login,
        SqlError::Refused(refusal) if refusal.is_of_settings() => FailureKind::Login,
        SqlError::Tls(_) => FailureKind::Tls,
        _ => FailureKind::Unreachable,
    };
    LoadError::from(kind).caused_by(error)
}

pub(super) fn query_error(error: impl Into<SqlError>) -> LoadError {
    let error: SqlError = error.into();
    if matches!(error, SqlError::LongRow(_)) {
        return LoadError::new(FailureKind::TooLarge, error);
    }
    let Some(Refusal { code, message, number, .. }) = error.refusal() else {
        return LoadError::from(FailureKind::Disconnected).caused_by(&error);
    };
    let kind = match (code.as_str(), *number) {
        // The statement was cancelled, or has run out of time.
        ("57014" | "9", _) | (_, Some(1205 | 1969 | 3024)) => FailureKind::Timeout,
        // The server shuts down or has ended the session, or a pooler has lost the server.
        ("57P01" | "57P02" | "57P05" | "08S01" | "08P01", _) | (_, Some(1927 | 4031)) => FailureKind::Disconnected,
        // A conflict with another transaction, with a prepared statement that was left over, or with `ALTER TABLE`.
        ("40001" | "40P01" | "42P05" | "55P03" | "5", _) | (_, Some(1412 | 1615)) => FailureKind::Unavailable,
        _ => FailureKind::Query,
    };
    let error = LoadError::new(kind, format_args!("code {code}")).caused_by(message);
    // These are the classes of violated cardinalities and of data exceptions.
    if code.len() == 5 && (code.starts_with("21") || code.starts_with("22")) { error.of_data() } else { error }
}
