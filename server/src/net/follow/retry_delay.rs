//! How long a replica waits before it connects to its primary again.

use super::FollowError;
use larder_link::Backoff;
use larder_operations::full_resync::SnapshotReceiveError;
use std::time::Duration;

/// The usual delay. It is shorter in a cluster, where writes may wait for the replica.
const DELAY: Duration = Duration::from_secs(1);
const DELAY_IN_CLUSTER: Duration = Duration::from_millis(200);

/// The delay if the primary is known to answer.
pub const DELAY_IF_REACHABLE: Duration = Duration::from_millis(10);

/// The delays after a healthy link has closed, while they are shorter than the usual one.
const AFTER_HEALTHY: Backoff = Backoff { first: Duration::from_millis(1), factor: 4.0, max: DELAY };

/// The delays after snapshots that could not be loaded.
const AFTER_REJECTED: Backoff = Backoff { first: DELAY, factor: 2.0, max: Duration::from_secs(600) };

/// The delay between attempts. It doubles while the primary's snapshots cannot be loaded: the next one is probably like
/// the last, and costs the primary as much as any other.
#[derive(Default)]
pub struct RetryDelay {
    /// The upstream, as in [`larder_engine::replication::ReplicationGoal`].
    generation: u64,
    /// Snapshots in a row from it that could not be loaded.
    rejected: u32,
    /// The number of delays since a healthy link, while they are shorter than usual.
    short: Option<u32>,
}

impl RetryDelay {
    /// Notes that the link which has just ended was receiving the stream.
    pub fn note_healthy(&mut self) {
        self.short = Some(0);
    }

    /// The delay after a link to this upstream that ended like this.
    pub fn after(&mut self, error: &FollowError, generation: u64, is_in_cluster: bool) -> Duration {
        if std::mem::replace(&mut self.generation, generation) != generation {
            self.rejected = 0;
        }
        if matches!(error, FollowError::NoDatabase(_)) {
            // A partial resync ends at the same command. Only a restart, or a later snapshot, gets past it.
            self.rejected = 0;
            return AFTER_REJECTED.max;
        }
        if !is_rejected(error) {
            self.rejected = 0;
            let usual = match error {
                FollowError::Broken => DELAY_IF_REACHABLE,
                _ if is_in_cluster => DELAY_IN_CLUSTER,
                _ => DELAY,
            };
            // Any other end of a link would repeat itself at once.
            let is_transport = matches!(error, FollowError::Closed | FollowError::Read(_) | FollowError::Write(_));
            let short = self.short.filter(|&count| AFTER_HEALTHY.pause(count) < usual && (is_transport || count > 0));
            self.short = short.map(|count| count + 1);
            return short.map_or(usual, |count| AFTER_HEALTHY.pause(count));
        }
        self.rejected += 1;
        AFTER_REJECTED.pause(self.rejected - 1)
    }

    /// Whether the delay grows with the next failure of this kind.
    pub fn grows(&self) -> bool {
        self.rejected > 0 || self.short.is_some()
    }
}

/// Whether a snapshot was received in vain.
fn is_rejected(error: &FollowError) -> bool {
    matches!(error, FollowError::Snapshot(why) if !matches!(why, SnapshotReceiveError::Superseded))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_healthy_link_is_opened_again_at_once() {
        let mut delay = RetryDelay::default();
        delay.note_healthy();
        let delays = [(); 7].map(|()| delay.after(&FollowError::Closed, 1, false).as_millis());
        assert_eq!(delays, [1, 4, 16, 64, 256, 1000, 1000]);
    }

    #[test]
    fn only_rejected_snapshots_lengthen_the_delay() {
        let rejected = FollowError::Snapshot(SnapshotReceiveError::NoEndMark { length: 9 });
        let mut delay = RetryDelay::default();
        let delays: Vec<u64> = (0..12).map(|_| delay.after(&rejected, 1, true).as_secs()).collect();
        assert_eq!(delays, [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 600, 600]);
        assert!(delay.grows());
        assert_eq!(delay.after(&FollowError::Closed, 1, false), DELAY);
        assert_eq!(delay.after(&FollowError::Snapshot(SnapshotReceiveError::Superseded), 1, true), DELAY_IN_CLUSTER);
        assert!(!delay.grows());
        // Another primary may do better.
        let delays = [1, 1, 2, 2].map(|generation| delay.after(&rejected, generation, false).as_secs());
        assert_eq!(delays, [1, 2, 1, 2]);
    }
}
