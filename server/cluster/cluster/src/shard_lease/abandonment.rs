//! Leases with `cluster-abandon-after`: the slots of a shard that is cut off as a whole get another writer.
//!
//! A primary with the setting also asks the voters from time to time. Its lease ends [`reach`] after it last asked a
//! majority with success. A voter calls a shard *quiet* once it has promised it nothing for longer than that. It counts from
//! the last change of the voters, as it knows nothing about the promises of earlier ones.
//!
//! A voter calls no shard quiet that it has not seen serve since its own start. If most voters were away, that shard may have
//! stopped in order with nobody to record it.
//!
//! A shard that a majority calls quiet therefore has no lease. It cannot get one either if these voters know it as
//! suspended: they refuse the earlier epochs, and nobody serves in the current one.

use super::{Promise, ShardLeases, promises};
use crate::id::{Id, ShardId};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The shortest `cluster-abandon-after`. Its `reach` exceeds the longest promise.
pub const ABANDON_DELAY_MIN: Duration = Duration::from_secs(3);

/// How long a primary with this `cluster-abandon-after` may serve without the voters.
fn reach(delay: Duration) -> Duration {
    delay - delay / 5
}

/// A voter's report of the shards that it has promised nothing for so long that no lease can rest on its promise.
///
/// A primary with `cluster-abandon-after` has a lease only while the last promises of a majority are more recent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuietShards {
    /// The numbers of the voters, as the sender knows them.
    pub voters: BTreeSet<u64>,
    /// The shards, each with the epoch that the sender knows.
    pub shards: BTreeSet<(ShardId, u64)>,
}

/// When this node last made a promise to each shard.
#[derive(Debug)]
pub(super) struct PromiseTimes {
    /// The node's start, or the last change of the voters.
    pub since: Duration,
    pub by_shard: BTreeMap<ShardId, Duration>,
}

/// A primary's record of when the voters last confirmed it.
#[derive(Debug, Default)]
pub(super) struct VoterConfirmations {
    /// The fingerprint of the voters in `asked_at`.
    fingerprint: u64,
    /// For each voter, when the latest request that it granted was sent.
    asked_at: BTreeMap<Id, Duration>,
    /// The same for a majority.
    majority_at: Option<Duration>,
}

impl VoterConfirmations {
    /// Takes a promise. `fingerprint` and `voters` are the primary's fingerprint and number of voters.
    pub fn add(&mut self, from: Id, promise: Promise, sent: Duration, (fingerprint, voters): (u64, usize)) {
        // A restarted voter may not have replayed a suspension that it has reported before.
        if promise.voters != fingerprint || !promise.is_registered {
            return;
        }
        if std::mem::replace(&mut self.fingerprint, fingerprint) != fingerprint {
            self.asked_at.clear();
        }
        let latest = self.asked_at.entry(from).or_default();
        *latest = sent.max(*latest);
        let mut times: Vec<Duration> = self.asked_at.values().copied().collect();
        times.sort_unstable();
        self.majority_at = self.majority_at.max(times.into_iter().nth_back(voters / 2));
    }

    /// The time at which the lease ends at the latest.
    pub fn limit(&self, delay: Option<Duration>) -> Duration {
        let Some(delay) = delay else { return Duration::MAX };
        self.majority_at.map_or(Duration::ZERO, |at| at + reach(delay))
    }

    /// Whether the voters should be asked again.
    pub fn are_due(&self, now: Duration, delay: Option<Duration>) -> bool {
        delay.is_some_and(|delay| self.majority_at.is_none_or(|at| now >= at + delay / 10))
    }
}

impl ShardLeases {
    /// Applies the setting `cluster-abandon-after`. It must be the value that this start of the node records in the topology.
    #[must_use]
    pub fn with_abandon_delay(self, abandon_delay: Option<Duration>) -> ShardLeases {
        ShardLeases { abandon_delay, ..self }
    }

    /// What this node has to report to the leader. `None` if it is no voter, or no shard is quiet.
    pub fn quiet_shards(&self, now: Duration) -> Option<QuietShards> {
        if !self.view.voter_ids.contains(&self.me) {
            return None;
        }
        let topology = &self.view.topology;
        let mut shards = BTreeSet::new();
        for (id, shard) in topology.shards() {
            let Some(&promised_at) = self.promise_times.by_shard.get(id) else { continue };
            let quiet_for = now.saturating_sub(promised_at.max(self.promise_times.since));
            if topology.abandon_delay(shard).is_some_and(|delay| quiet_for > promises::outlasting(reach(delay))) {
                shards.insert((*id, shard.epoch));
            }
        }
        (!shards.is_empty()).then(|| QuietShards { voters: self.view.voters.clone(), shards })
    }
}
