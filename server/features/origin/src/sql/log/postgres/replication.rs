//! The replication connection: its start, its queries, and what its errors mean for capture.

use super::session::{TextRow, unexpected};
use crate::error::{FailureKind, LoadError};
use crate::sql::failures::{Refusal, SqlError, connect_error};
use crate::sql::log::{LogError, missing};
use crate::sql::postgres::{PostgresAddress, PostgresConnection};
use std::fmt;

/// The name of the connection in `pg_stat_replication`. That of the URL could be the name of a synchronous standby.
pub(super) const APPLICATION_NAME: &str = "larder_capture";

pub(super) async fn open(address: &PostgresAddress) -> Result<PostgresConnection, LogError> {
    let parameters = [("replication", "database"), ("application_name", APPLICATION_NAME)];
    PostgresConnection::open_with(address, &parameters).await.map_err(|error| match error {
        SqlError::Refused(refusal) => refused(refusal, FailureKind::Unreachable),
        error => LogError::Failed(connect_error(error)),
    })
}

/// The one row of a query.
pub(super) async fn row(connection: &mut PostgresConnection, text: &str) -> Result<TextRow, LogError> {
    connection.rows(text).await.map_err(failed)?.last().map(TextRow::of).ok_or_else(|| unexpected("no row"))
}

pub(super) fn failed(error: SqlError) -> LogError {
    match error {
        SqlError::Refused(refusal) => refused(refusal, FailureKind::Query),
        SqlError::Unreadable(what) => LogError::Unreadable(what),
        error => disconnected(error),
    }
}

/// `kind` is that of an error whose code says nothing more.
pub(super) fn refused(refusal: Refusal, kind: FailureKind) -> LogError {
    let kind = match refusal.code.as_str() {
        "53300" | "53400" => {
            let remedy = "raise max_wal_senders and max_replication_slots, and restart the server";
            return missing(format!("the server has no room for the stream: {}", refusal.message), remedy);
        }
        "55P03" => {
            let problem = "the slot cannot be created while older transactions are open";
            return missing(
                problem,
                "end those with a backend_xid in pg_stat_activity, and those in pg_prepared_xacts",
            );
        }
        "08P01" if kind == FailureKind::Unreachable => {
            let problem = format!("the replication connection is refused, as by a pooler: {}", refusal.message);
            return missing(problem, "set capture-url to the database itself");
        }
        "57P01" | "57P02" | "57P05" => FailureKind::Disconnected,
        code if code.starts_with("28") => FailureKind::Login,
        _ => kind,
    };
    LogError::Failed(LoadError::new(kind, format_args!("code {}", refusal.code)).caused_by(refusal.message))
}

pub(super) fn disconnected(cause: impl fmt::Display) -> LogError {
    LogError::Failed(LoadError::from(FailureKind::Disconnected).caused_by(cause))
}
