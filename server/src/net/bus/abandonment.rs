//! The bus's part in `cluster-abandon-after`: it reports to the leader, and discards the data of an abandoned shard.

use super::{Bus, MembershipState};
use larder_cluster::control_plane::ControlRequest;
use larder_cluster::shard_lease::ABANDON_DELAY_MIN;
use larder_engine::Engine;
use std::time::Duration;

/// Ticks between two reports.
const REPORT_TICKS: u64 = 5;

/// The setting `cluster-abandon-after`, which does not change while the node is a member.
pub(super) fn abandon_delay(engine: &Engine) -> Option<Duration> {
    engine.settings.cluster_abandon_after().map(|delay| delay.max(ABANDON_DELAY_MIN))
}

impl Bus {
    /// Must be called at every tick.
    pub(super) fn tick_abandonment(&mut self, now: Duration) {
        let MembershipState::Joined(control) = &mut self.membership else { return };
        if !self.ticks.is_multiple_of(REPORT_TICKS) {
            return;
        }
        if let Some(delay) = abandon_delay(&self.engine) {
            control.register_abandon_delay(now, delay);
        }
        if let Some(quiet) = self.keeper.quiet_shards() {
            control.report_quiet_shards(now, quiet);
        }
        if let Some(change) = self.shard_role.discard_abandoned_data(&self.engine, &self.engine.cluster.view()) {
            control.submit(now, 0, ControlRequest::Change(change));
        }
    }
}
