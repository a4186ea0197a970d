//! When loads see a commit.
//!
//! A primary flushes a commit, sends it, waits for its synchronous standbys, and only then shows it to queries. So no
//! position says what they see, but a snapshot does. On a standby it is the other way round: `pg_current_snapshot` lists
//! no running transactions there, and a commit is visible once it has been replayed.

use super::server::{INSTANCE, LoadServer};
use super::session::{Session, unexpected};
use crate::sql::log::{Commit, LogError, LogFence, LogPosition};
use crate::sql::pool::IDLE_MAX;
use parking_lot::Mutex;
use std::sync::Arc;
use tokio::time::Instant;

/// Bounds the transactions that were committed before the stream began.
#[derive(Clone, Copy)]
pub(super) struct History {
    /// Where the stream begins.
    pub(super) end: u64,
    /// Their ids are less than this one. Some of them may still be waiting for a synchronous standby.
    pub(super) next_transaction: u64,
}

pub(crate) struct PostgresFence {
    server: Arc<LoadServer>,
    session: Session,
    last_used: Instant,
    history: Arc<Mutex<Option<History>>>,
}

/// What a query sees.
enum Visibility {
    Primary(Snapshot),
    Standby { replayed: u64 },
}

/// A `pg_snapshot`. Its transaction ids have 64 bits.
struct Snapshot {
    /// All lesser ones have ended.
    min: u64,
    /// This and all greater ones have not.
    max: u64,
    /// In ascending order.
    running: Vec<u64>,
}

impl Snapshot {
    /// Reads a text like `10:20:10,14`.
    fn parse(text: &str) -> Option<Snapshot> {
        let mut ids = text.split([':', ',']).filter(|id| !id.is_empty()).map(|id| id.parse::<u64>().ok());
        Some(Snapshot { min: ids.next()??, max: ids.next()??, running: ids.collect::<Option<_>>()? })
    }

    /// The stream has only the low 32 bits of an id. The server keeps all ids in use within 2^31 of each other.
    fn sees(&self, id: u32) -> bool {
        let distance = id.wrapping_sub(self.max as u32).cast_signed();
        distance < 0 && self.running.binary_search(&self.max.wrapping_add_signed(distance.into())).is_err()
    }
}

impl PostgresFence {
    pub(super) fn new(
        server: Arc<LoadServer>,
        session: Session,
        history: Arc<Mutex<Option<History>>>,
    ) -> PostgresFence {
        PostgresFence { server, session, last_used: Instant::now(), history }
    }

    async fn visibility(&mut self) -> Result<Visibility, LogError> {
        if self.last_used.elapsed() >= IDLE_MAX {
            self.session = self.server.connect().await?;
        }
        self.last_used = Instant::now();
        let is_standby = self.server.is_standby();
        let function = if is_standby { "pg_last_wal_replay_lsn" } else { "pg_current_snapshot" };
        // A pooler may give each query to another server.
        let row = self.session.row(&format!("{INSTANCE}, {function}()::text")).await?;
        self.server.check_instance(row.text(0))?;
        if is_standby {
            Ok(Visibility::Standby { replayed: row.position(1)? })
        } else {
            Snapshot::parse(row.text(1)).map(Visibility::Primary).ok_or_else(|| unexpected("no snapshot"))
        }
    }
}

impl LogFence for PostgresFence {
    async fn count_visible(&mut self, commits: &[Commit]) -> Result<usize, LogError> {
        let visibility = self.visibility().await?;
        let is_visible = |commit: &&Commit| match &visibility {
            Visibility::Primary(snapshot) => {
                commit.id.is_empty() || commit.id.parse().is_ok_and(|id: u32| snapshot.sees(id))
            }
            Visibility::Standby { replayed } => commit.position <= LogPosition(u128::from(*replayed)),
        };
        Ok(commits.iter().take_while(is_visible).count())
    }

    /// The start of the slot takes the place of `_opened`, which may lie within a record that a standby cannot replay yet.
    async fn sees_history(&mut self, _opened: LogPosition) -> Result<bool, LogError> {
        let history = *self.history.lock();
        let Some(history) = history else { return Ok(false) };
        Ok(match self.visibility().await? {
            Visibility::Primary(snapshot) => snapshot.min >= history.next_transaction,
            Visibility::Standby { replayed } => replayed >= history.end,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seen(snapshot: &str, ids: &[u32]) -> Vec<u32> {
        let snapshot = Snapshot::parse(snapshot).unwrap();
        ids.iter().copied().filter(|id| snapshot.sees(*id)).collect()
    }

    #[test]
    fn a_snapshot_sees_what_has_ended() {
        assert_eq!(seen("10:14:10,12", &[9, 10, 11, 12, 13, 14, 15]), [9, 11, 13]);
        assert_eq!(seen("10:10:", &[9, 10]), [9]);
        assert!(["", "10", "10:x:", "10:14:x"].into_iter().all(|text| Snapshot::parse(text).is_none()));
    }

    #[test]
    fn ids_are_compared_across_a_wraparound() {
        let epoch = 5_u64 << 32;
        let last = u32::MAX;
        let behind = format!("{}:{}:{},{}", epoch - 2, epoch + 6, epoch - 2, epoch + 4);
        assert_eq!(seen(&behind, &[last - 2, last - 1, last, 3, 4, 5, 6]), [last - 2, last, 3, 5]);
        let before = format!("{0}:{0}:", epoch - 1);
        assert_eq!(seen(&before, &[last - 1, last, 3]), [last - 1]);
    }
}
