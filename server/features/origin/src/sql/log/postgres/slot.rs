//! The replication slot: a temporary one, or a lasting one that the next reader can resume.
//!
//! A lasting slot makes the server keep its log while no node reads it. So it needs `max_slot_wal_keep_size`.

use super::replication::{self, failed};
use super::retention::LIMIT_REMEDY;
use super::session::Session;
use crate::sql::log::{LogError, Prerequisite, required};
use crate::sql::postgres::PostgresConnection;
use crate::sql::session_settings::WRITING;

const IS_UNLIMITED: &str = "current_setting('max_slot_wal_keep_size') = '-1'";
const IS_FIT: &str = "plugin = 'pgoutput' AND database = current_database()";

pub(super) struct Slot {
    pub(super) name: String,
    /// Its stream has the transactions that commit behind this place.
    pub(super) start: u64,
    /// The server's process that sends it.
    pub(super) sender: u64,
}

/// What the server says about a lasting slot.
pub(super) struct LastingSlot {
    pub(super) exists: bool,
    /// The earliest place at which it can be resumed.
    pub(super) start: Option<u64>,
    pub(super) lacking: Option<Prerequisite>,
}

pub(super) async fn examine(control: &mut Session, name: &str) -> Result<LastingSlot, LogError> {
    let query = format!(
        "SELECT {IS_UNLIMITED}, slot_name IS NOT NULL, {IS_FIT}, CASE WHEN wal_status <> 'lost' THEN confirmed_flush_lsn END
         FROM (SELECT) one LEFT JOIN pg_replication_slots ON slot_name = '{name}'"
    );
    let row = control.row(&query).await?;
    let exists = row.is_true(1);
    let lacking = if exists && !row.is_true(2) {
        Some(required(format!("the slot {name} serves another purpose"), "give capture-slot another name"))
    } else {
        row.is_true(0).then(|| {
            required(
                format!("max_slot_wal_keep_size is -1, so the slot {name} could fill the disk while no node reads it"),
                LIMIT_REMEDY,
            )
        })
    };
    Ok(LastingSlot { exists, start: row.position(3).ok(), lacking })
}

fn drop_statement(name: &str) -> String {
    format!(
        "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '{name}' AND {IS_FIT}"
    )
}

/// Drops a lasting slot that would retain the log without a limit.
pub(super) async fn drop_if_unlimited(control: &mut Session, name: &str) -> Result<(), LogError> {
    control.run(WRITING, &format!("{} AND NOT active AND {IS_UNLIMITED}", drop_statement(name))).await.map(drop)
}

/// Creates a slot, which waits for the transactions that have written and are still open. A lasting one is replaced.
///
/// The server must not go on waiting for a node that has given up, or each attempt would use up a slot. It checks the
/// connection during an SQL function, though not during `CREATE_REPLICATION_SLOT`. Where it cannot, the wait is limited.
pub(super) async fn create(
    connection: &mut PostgresConnection,
    origin: &str,
    lasting: Option<&str>,
) -> Result<Slot, LogError> {
    if connection.rows("SET client_connection_check_interval = 500").await.is_err() {
        connection.rows("SET lock_timeout = '10s'").await.map_err(failed)?;
    }
    let arguments = if let Some(name) = lasting {
        connection.rows(&drop_statement(name)).await.map_err(failed)?;
        format!("'{name}', 'pgoutput', false")
    } else {
        let label: String = origin.chars().filter(char::is_ascii_alphanumeric).take(32).collect();
        format!("'larder_{}_' || pg_backend_pid(), 'pgoutput', true", label.to_ascii_lowercase())
    };
    let query = format!("SELECT slot_name, lsn, pg_backend_pid() FROM pg_create_logical_replication_slot({arguments})");
    let row = replication::row(connection, &query).await?;
    Ok(Slot { name: row.text(0).to_owned(), start: row.position(1)?, sender: row.number(2)? })
}

/// A lasting slot that has kept the log behind `start`.
pub(super) async fn reuse(connection: &mut PostgresConnection, name: &str, start: u64) -> Result<Slot, LogError> {
    let sender = replication::row(connection, "SELECT pg_backend_pid()").await?.number(0)?;
    Ok(Slot { name: name.to_owned(), start, sender })
}
