//! Gives up shards that have had no live member for `cluster-abandon-after`. One that has stopped in order is awaited.
//!
//! The leader's own silence is no proof, as a shard may serve without reaching the leader. So both steps, the suspension
//! and the abandonment, need a majority of the voters to call the shard [quiet](QuietShards) in its current epoch.

#[cfg(test)]
mod tests;

use super::{MemberNumbers, Orchestrator, OrchestratorView};
use crate::id::{Id, ShardId};
use crate::shard_lease::QuietShards;
use crate::topology::{Shard, TopologyChange};
use std::time::Duration;

/// Voters repeat their reports several times within this time, while a shard is quiet.
const REPORT_AGE_MAX: Duration = Duration::from_secs(1);

impl Orchestrator {
    /// Takes the report of a voter.
    pub fn note_quiet_shards(&mut self, now: Duration, voter: Id, quiet: QuietShards) {
        self.quiet.retain(|_, (at, _)| now.saturating_sub(*at) <= REPORT_AGE_MAX);
        self.quiet.insert(voter, (now, quiet));
    }
}

/// Returns the next step for each shard that is dead.
pub(super) fn decide(view: &OrchestratorView<'_>, members: &MemberNumbers) -> Vec<TopologyChange> {
    let next_step = |(&id, shard): (&ShardId, &Shard)| {
        let epoch = shard.epoch;
        let is_due = is_dead(view, shard) && has_heir(view) && is_quiet(view, members, (id, epoch));
        is_due.then(|| match shard.has_valid_primary() {
            true => TopologyChange::SuspendShard { shard: id, epoch },
            false => TopologyChange::AbandonShard { shard: id, epoch },
        })
    };
    view.topology.shards().iter().filter_map(next_step).collect()
}

fn is_dead(view: &OrchestratorView<'_>, shard: &Shard) -> bool {
    if shard.stopped_in.is_some() {
        return false;
    }
    let Some(delay) = view.topology.abandon_delay(shard) else { return false };
    let runs_other_version =
        |id: Id| view.orchestrator.other_version_at.get(&id).is_some_and(|at| view.now.saturating_sub(*at) <= delay);
    shard.data_holders().all(|id| view.has_failed(id) && view.silence(id) > delay && !runs_other_version(id))
}

/// Whether any node could serve the slots. Otherwise their data would be lost for nothing.
fn has_heir(view: &OrchestratorView<'_>) -> bool {
    view.topology.nodes().iter().any(|(id, node)| !node.facts.is_witness && view.is_alive(*id))
}

fn is_quiet(view: &OrchestratorView<'_>, members: &MemberNumbers, shard: (ShardId, u64)) -> bool {
    let agreeing = view.orchestrator.quiet.iter().filter(|(voter, (at, quiet))| {
        view.topology.node(**voter).is_some_and(|node| members.voters.contains(&node.number))
            && view.now.saturating_sub(*at) <= REPORT_AGE_MAX
            && quiet.voters == members.voters
            && quiet.shards.contains(&shard)
    });
    !members.is_changing && 2 * agreeing.count() > members.voters.len()
}
