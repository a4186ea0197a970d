//! Tells when the server of the loads shows a transaction that the log has shown.
//!
//! | Loads run on | The transaction is visible when |
//! |---|---|
//! | MySQL or its replica, with GTIDs | `gtid_executed` has its GTID |
//! | MySQL without GTIDs | fewer transactions are committing than the log has from this one on |
//! | MariaDB | `binlog_snapshot_position` has reached its end |
//! | a replica of MariaDB | `gtid_slave_pos` has reached its GTID |
//!
//! The second row holds since MySQL commits in the order of its log, and counts a transaction without a GTID from before it is
//! logged until it is committed. A replica without GTIDs cannot be fenced.
//!
//! Two kinds of changes show even later. MariaDB logs `XA COMMIT` before its engine commits, so `XA RECOVER` must no longer
//! list the transaction. And a row that is inserted into MyISAM or Aria shows when its table is unlocked.
//!
//! [`Commit::id`] is a list of these conditions.

use super::gtid_set::GtidSet;
use super::prerequisites::replica_without_gtids;
use super::server::{Server, gtids, number, parse_position};
use super::state::SharedState;
use crate::sql::log::{Commit, LogError, LogFence, LogPosition, missing};
use crate::sql::pool::IDLE_MAX;
use std::collections::BTreeSet;
use std::fmt::Display;
use tokio::time::Instant;

/// A set of GTIDs.
pub(super) const GTIDS: &str = "gtids";
/// The number of a transaction among those without a GTID.
pub(super) const ANONYMOUS: &str = "anonymous";
/// The id of an XA transaction, with its unprintable bytes escaped.
pub(super) const XA: &str = "xa";
/// A table that must have been unlocked.
pub(super) const TABLE: &str = "table";

/// One condition of a [`Commit::id`]. No name of a table contains the byte at its end.
pub(super) fn condition(kind: &str, value: impl Display) -> String {
    format!("{kind} {value}\0")
}

fn conditions(commit: &Commit) -> impl Iterator<Item = (&str, &str)> {
    commit.id.split('\0').filter_map(|condition| condition.split_once(' '))
}

pub(crate) struct MysqlFence {
    server: Server,
    /// Whether it is the server whose log is read.
    is_source: bool,
    state: SharedState,
    used: Instant,
}

impl MysqlFence {
    pub(super) fn new(server: Server, is_source: bool, state: SharedState) -> MysqlFence {
        MysqlFence { server, is_source, state, used: Instant::now() }
    }
}

impl LogFence for MysqlFence {
    async fn count_visible(&mut self, commits: &[Commit]) -> Result<usize, LogError> {
        if self.used.elapsed() > IDLE_MAX {
            self.server = self.server.endpoint.reconnect().await?;
        }
        self.used = Instant::now();
        count_visible(&mut self.server, self.is_source, &self.state, commits).await
    }

    async fn sees_history(&mut self, _opened: LogPosition) -> Result<bool, LogError> {
        let Some(history) = self.state.lock().history.clone() else { return Ok(false) };
        if self.count_visible(std::slice::from_ref(&history)).await? == 1 {
            return Ok(true);
        }
        let Some((_, logged)) = conditions(&history).find(|(kind, _)| *kind == GTIDS) else { return Ok(false) };
        if self.is_source || applied_gtids(&mut self.server).await?.intersects(&gtids(logged)?) {
            return Ok(false);
        }
        let problem = "the server at url has applied nothing from the log of the server at capture-url";
        Err(missing(problem, "let url name that server or one of its replicas"))
    }
}

/// How many of the commits, from the first on, are visible on a server. `is_source` says that they are from its own log.
pub(super) async fn count_visible(
    server: &mut Server,
    is_source: bool,
    state: &SharedState,
    commits: &[Commit],
) -> Result<usize, LogError> {
    let needs = |wanted: &str| commits.iter().flat_map(conditions).any(|(kind, _)| kind == wanted);
    let is_by_position = is_source && server.is_mariadb;
    let committed = if is_by_position { Some(snapshot_position(server).await?) } else { None };
    let applied = if !is_by_position && needs(GTIDS) { Some(applied_gtids(server).await?) } else { None };
    let anonymous_max = match needs(ANONYMOUS) {
        true if is_source => last_visible_anonymous(server, state).await?,
        true => return Err(LogError::Missing(replica_without_gtids())),
        false => None,
    };
    let prepared = if needs(XA) { prepared_transactions(server).await? } else { BTreeSet::new() };
    let locked = if needs(TABLE) { tables_in_use(server).await? } else { BTreeSet::new() };
    for (count, commit) in commits.iter().enumerate() {
        let mut is_visible = committed.is_none_or(|committed| commit.position <= committed);
        for (kind, value) in conditions(commit) {
            is_visible &= match (kind, &applied) {
                (GTIDS, Some(applied)) => applied.contains(&gtids(value)?),
                (ANONYMOUS, _) => Some(number(value)?) <= anonymous_max,
                (XA, _) => !prepared.contains(value),
                (TABLE, _) => !locked.contains(value),
                _ => true,
            };
        }
        if !is_visible {
            return Ok(count);
        }
    }
    Ok(commits.len())
}

async fn snapshot_position(server: &mut Server) -> Result<LogPosition, LogError> {
    let rows = server.rows::<2>("SHOW GLOBAL STATUS LIKE 'binlog_snapshot_%'").await?;
    let value = |end: &str| rows.iter().find(|[name, _]| name.ends_with(end)).map_or("", |[_, value]| value.as_str());
    parse_position(value("_file"), value("_position"))
}

async fn applied_gtids(server: &mut Server) -> Result<GtidSet, LogError> {
    let variable = if server.is_mariadb { "@@global.gtid_slave_pos" } else { "@@global.gtid_executed" };
    gtids(&server.checked_value(variable).await?)
}

/// The highest number of a transaction without a GTID that is surely visible. Those before the stream have the number 0.
async fn last_visible_anonymous(server: &mut Server, state: &SharedState) -> Result<Option<u64>, LogError> {
    let logged = state.lock().anonymous_count;
    let committing = server.counter("Ongoing_anonymous_transaction_count").await?;
    if committing > 0 && server.value("SELECT @@global.binlog_order_commits").await? != "1" {
        return Ok(None);
    }
    Ok(logged.checked_sub(committing))
}

async fn prepared_transactions(server: &mut Server) -> Result<BTreeSet<String>, LogError> {
    Ok(server.byte_column("XA RECOVER", 3).await?.iter().map(|id| id.escape_ascii().to_string()).collect())
}

async fn tables_in_use(server: &mut Server) -> Result<BTreeSet<String>, LogError> {
    let rows = server.rows::<2>("SHOW OPEN TABLES WHERE In_use > 0").await?;
    Ok(rows.iter().map(|[schema, name]| format!("{schema}.{name}").to_lowercase()).collect())
}
