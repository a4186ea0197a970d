//! How much of its log the server keeps for the node's slot.
//!
//! A slot holds the log from the start of the oldest open transaction on, also a temporary one, and also while it is being
//! created. Without `max_slot_wal_keep_size`, one forgotten transaction would fill the disk. So the node gives such a slot up.

use super::session::Session;
use crate::sql::log::{LogError, Prerequisite, missing, required};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_millis(500);
/// Without a limit of the server, a transaction may hold this many times `max_wal_size`.
const WAL_SIZE_FACTOR: u64 = 2;
pub(super) const LIMIT_REMEDY: &str = "ALTER SYSTEM SET max_slot_wal_keep_size = '10GB';\nSELECT pg_reload_conf();";
/// The processes with the oldest transactions that have written.
pub(super) const OLDEST_WRITERS: &str =
    "SELECT coalesce(string_agg(pid::text, ', '), 'none; see pg_prepared_xacts') FROM
    (SELECT pid FROM pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY age(backend_xid) DESC LIMIT 5) oldest";

pub(super) struct Retention {
    origin: String,
    /// What the slot holds, for the statistics.
    bytes: Arc<AtomicU64>,
    due: Instant,
    oldest: Option<OpenTransaction>,
}

struct OpenTransaction {
    id: String,
    /// The end of the log when it was first seen.
    since: u64,
    is_logged: bool,
}

impl Retention {
    pub(super) fn new(origin: &str, bytes: Arc<AtomicU64>) -> Retention {
        Retention { origin: origin.to_owned(), bytes, due: Instant::now(), oldest: None }
    }

    /// Fails if the slot of the server's process `sender` holds too much.
    pub(super) async fn check(&mut self, control: &mut Session, sender: u64) -> Result<(), LogError> {
        if Instant::now() < self.due {
            return Ok(());
        }
        self.due = Instant::now() + INTERVAL;
        let query = format!(
            "SELECT pg_current_wal_lsn(), (SELECT min(restart_lsn) FROM pg_replication_slots WHERE active_pid = {sender}),
               (SELECT backend_xid FROM pg_stat_activity WHERE backend_xid IS NOT NULL
                UNION ALL SELECT transaction FROM pg_prepared_xacts LIMIT 1) IS NOT NULL,
               pg_snapshot_xmin(pg_current_snapshot()),
               pg_size_bytes(current_setting('max_wal_size')), pg_size_bytes(current_setting('max_slot_wal_keep_size'))"
        );
        let row = control.row(&query).await?;
        let end = row.position(0)?;
        self.bytes.store(row.position(1).map_or(0, |start| end.saturating_sub(start)), Relaxed);
        self.oldest.take_if(|oldest| !row.is_true(2) || oldest.id != row.text(3));
        let first_seen = || OpenTransaction { id: row.text(3).to_owned(), since: end, is_logged: false };
        let oldest = self.oldest.get_or_insert_with(first_seen);
        let held = end.saturating_sub(oldest.since);
        // The setting is -1 without a limit.
        let of_server = row.number(5).ok();
        let limit = of_server.unwrap_or(WAL_SIZE_FACTOR * row.number(4)?);
        if held > limit / 2 && !std::mem::replace(&mut oldest.is_logged, true) {
            let writers = control.row(OLDEST_WRITERS).await?;
            tracing::warn!(
                origin = self.origin,
                processes = writers.text(0),
                "an open transaction makes the slot hold {} MiB of the database's log; at {} MiB, the slot is given up",
                held >> 20,
                limit >> 20
            );
        }
        if held > limit && of_server.is_none() {
            let problem = "an open transaction has made the slot hold twice max_wal_size, so the node has given it up";
            return Err(missing(problem, "end the transaction, or allow more with max_slot_wal_keep_size"));
        }
        Ok(())
    }
}

impl Drop for Retention {
    fn drop(&mut self) {
        self.bytes.store(0, Relaxed);
    }
}

/// The advice for a server without a limit, whose slot is temporary.
pub(super) async fn advice(control: &mut Session) -> Result<Option<Prerequisite>, LogError> {
    let problem =
        "max_slot_wal_keep_size is -1, so the node gives its slot up if an open transaction holds twice max_wal_size";
    let is_unlimited = control.row("SELECT current_setting('max_slot_wal_keep_size') = '-1'").await?.is_true(0);
    Ok(is_unlimited.then(|| Prerequisite { is_advice: true, ..required(problem, LIMIT_REMEDY) }))
}
