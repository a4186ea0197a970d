//! The kinds of the databases' errors.

use crate::error::{FailureKind, LoadError, describe, is_tls};
use sqlx::mysql::MySqlDatabaseError;

pub(super) fn is_tls_failure(error: &sqlx::Error) -> bool {
    matches!(error, sqlx::Error::Tls(_)) || is_tls(error)
}

/// Whether PostgreSQL has given up waiting for a lock.
pub(super) fn is_locked(error: &sqlx::Error) -> bool {
    error.as_database_error().and_then(|it| it.code()).is_some_and(|code| code == "55P03")
}

pub(super) fn connect_error(error: sqlx::Error) -> LoadError {
    if let sqlx::Error::Configuration(cause) = &error
        && let Some(of_login) = cause.downcast_ref::<LoadError>()
    {
        return of_login.clone();
    }
    let kind = match error.as_database_error().and_then(|it| Some((it.code()?, it.message()))) {
        Some((code, _)) if code.starts_with("28") => FailureKind::Login,
        // PgBouncer has this one code for all its errors.
        Some((code, message)) if code == "08P01" && message.ends_with("authentication failed") => FailureKind::Login,
        _ if is_tls_failure(&error) => FailureKind::Tls,
        _ => FailureKind::Unreachable,
    };
    LoadError::from(kind).caused_by(describe(&error))
}

pub(super) fn query_error(error: sqlx::Error) -> LoadError {
    let Some(refusal) = error.as_database_error() else {
        return LoadError::from(FailureKind::Disconnected).caused_by(describe(&error));
    };
    // An SQLSTATE, or the result code of SQLite.
    let code = refusal.code().unwrap_or_default();
    let kind = match (&*code, refusal.try_downcast_ref::<MySqlDatabaseError>().map(MySqlDatabaseError::number)) {
        // The statement was cancelled, or has run out of time.
        ("57014" | "9", _) | (_, Some(1205 | 1969 | 3024)) => FailureKind::Timeout,
        // The server shuts down or has ended the session, or a pooler has lost the server.
        ("57P01" | "57P02" | "57P05" | "08S01" | "08P01", _) | (_, Some(1927 | 4031)) => FailureKind::Disconnected,
        // A conflict with another transaction, with a prepared statement that was left over, or with `ALTER TABLE`.
        ("40001" | "40P01" | "42P05" | "55P03" | "5", _) | (_, Some(1412 | 1615)) => FailureKind::Unavailable,
        _ => FailureKind::Query,
    };
    LoadError::new(kind, format_args!("code {code}")).caused_by(refusal.message())
}
