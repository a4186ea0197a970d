//! Whether the node is alive, and whether it should get traffic.

use larder_engine::Engine;
use larder_engine::cluster::{Availability, Leadership, ServingState};
use larder_engine::replication::{LinkState, Upstream};
use larder_wire::slot::SLOTS;
use serde_json::{Value, json};
use std::time::Duration;

/// How long the workers may be busy until they count as stuck. A restart loses what is only in memory, so this is long.
const STUCK_AFTER: Duration = Duration::from_secs(120);

/// Why a node is not healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthProblem {
    /// The periodic work has not run for this long, and nothing explains that.
    Stuck(Duration),
    /// The node is shutting down.
    Stopping,
    /// Data is being loaded from disk.
    Loading,
    /// The node has not received all data of its primary yet.
    Syncing,
    /// The node has not heard from its primary for this long.
    OutOfDate(Duration),
    /// The node is not in its cluster yet.
    NotInCluster,
    /// The node's shard is not served, as the node is cut off from the majority of its cluster.
    NoMajority,
    /// This many slots have no owner.
    UnassignedSlots(u16),
    /// A feature is not ready.
    Feature { reason: &'static str, text: &'static str },
    /// There is no leader, and this many voters are reachable. Only a warning.
    NoLeader { reachable: usize, voters: usize },
    /// This many shards are not served. Only a warning, as the node's own shard decides whether it is ready.
    ShardsDown(usize),
}

impl HealthProblem {
    /// A name for programs.
    pub fn reason(self) -> &'static str {
        match self {
            HealthProblem::Stuck(_) => "stuck",
            HealthProblem::Stopping => "stopping",
            HealthProblem::Loading => "loading",
            HealthProblem::Syncing => "replica_syncing",
            HealthProblem::OutOfDate(_) => "replica_out_of_date",
            HealthProblem::NotInCluster => "not_in_cluster",
            HealthProblem::NoMajority => "no_majority",
            HealthProblem::UnassignedSlots(_) => "slots_without_owner",
            HealthProblem::Feature { reason, .. } => reason,
            HealthProblem::NoLeader { .. } => "no_leader",
            HealthProblem::ShardsDown(_) => "shards_down",
        }
    }

    /// A sentence for people.
    pub fn text(self) -> String {
        match self {
            HealthProblem::Stuck(time) => format!("the workers have not responded for {} s", time.as_secs()),
            HealthProblem::Stopping => "the node is shutting down".into(),
            HealthProblem::Loading => "the node is loading its data from disk".into(),
            HealthProblem::Syncing => "the replica has not received all of its primary's data yet".into(),
            HealthProblem::OutOfDate(time) => {
                format!("the replica has not heard from its primary for {} s", time.as_secs())
            }
            HealthProblem::NotInCluster => "the node is not in its cluster yet".into(),
            HealthProblem::NoMajority => "the node is cut off from the majority of its cluster".into(),
            HealthProblem::UnassignedSlots(slots) => format!("{slots} hash slots have no owner"),
            HealthProblem::Feature { text, .. } => text.into(),
            HealthProblem::NoLeader { reachable, voters } if 2 * reachable > voters => {
                "this node has no contact with a leader, although most voters are reachable".into()
            }
            HealthProblem::NoLeader { reachable, voters } => format!(
                "the cluster has no leader, so its topology cannot change: {reachable} of {voters} voters are \
                 reachable. Start the others; if they are lost for good, run `larder cluster recover`"
            ),
            HealthProblem::ShardsDown(1) => "1 shard is not served; see `larder cluster status`".into(),
            HealthProblem::ShardsDown(shards) => format!("{shards} shards are not served; see `larder cluster status`"),
        }
    }
}

/// Why the process should be restarted.
pub fn live_problems(engine: &Engine) -> Vec<HealthProblem> {
    let silent_ms = engine.clock.steady_ms().saturating_sub(engine.stats.last_tick_ms());
    let silent = Duration::from_millis(silent_ms);
    let is_explained =
        || engine.loading.is_on() || engine.barrier.is_busy() || engine.saves.is_running() || engine.is_stopping();
    if silent > STUCK_AFTER && !is_explained() { vec![HealthProblem::Stuck(silent)] } else { Vec::new() }
}

/// Why the node should get no traffic at the moment.
pub fn ready_problems(engine: &Engine) -> Vec<HealthProblem> {
    let mut problems = live_problems(engine);
    if engine.is_stopping() || engine.life.lock().request.is_some() {
        problems.push(HealthProblem::Stopping);
    }
    if engine.loading.is_on() {
        problems.push(HealthProblem::Loading);
    }
    if engine.cluster.is_on() {
        add_cluster_problems(engine, &mut problems);
    }
    let upstream = engine.replication.upstream();
    problems.extend(upstream.and_then(|upstream| replica_problem(&upstream, engine.settings.repl_timeout())));
    let unready = engine.features.all.iter().filter_map(|feature| feature.unready());
    problems.extend(unready.map(|(reason, text)| HealthProblem::Feature { reason, text }));
    problems
}

/// A replica may lose its link for a moment. It is out of date when the link would have timed out.
fn replica_problem(upstream: &Upstream, timeout: Duration) -> Option<HealthProblem> {
    let silent = upstream.last_received.elapsed();
    match upstream.link {
        _ if !upstream.is_synced => Some(HealthProblem::Syncing),
        LinkState::Sync => Some(HealthProblem::Syncing),
        _ => (silent > timeout).then_some(HealthProblem::OutOfDate(silent)),
    }
}

fn add_cluster_problems(engine: &Engine, problems: &mut Vec<HealthProblem>) {
    let view = engine.cluster.view();
    match Availability::of(&engine.cluster, &view).own_state() {
        ServingState::Serving => {}
        ServingState::NotInCluster => return problems.push(HealthProblem::NotInCluster),
        ServingState::NoMajority => problems.push(HealthProblem::NoMajority),
    }
    let assigned: u16 = view.slot_ranges().iter().map(|range| range.last - range.first + 1).sum();
    if assigned < SLOTS {
        problems.push(HealthProblem::UnassignedSlots(SLOTS - assigned));
    }
}

/// What is wrong with the rest of the cluster. The node may be ready all the same.
pub fn cluster_warnings(engine: &Engine) -> Vec<HealthProblem> {
    let view = engine.cluster.view();
    let availability = Availability::of(&engine.cluster, &view);
    let mut warnings = Vec::new();
    if availability.control.leadership == Leadership::Lost {
        let voters = availability.control.voters.len();
        warnings.push(HealthProblem::NoLeader { reachable: availability.reachable_voters(), voters });
    }
    let shards = availability.unserved_shards().len();
    if shards > 0 {
        warnings.push(HealthProblem::ShardsDown(shards));
    }
    warnings
}

/// The problems as JSON, with the warnings if there are any.
pub fn health_json(problems: &[HealthProblem], warnings: &[HealthProblem]) -> Value {
    let list = |problems: &[HealthProblem]| -> Value {
        problems.iter().map(|problem| json!({ "reason": problem.reason(), "text": problem.text() })).collect()
    };
    let status = if problems.is_empty() { "ok" } else { "unavailable" };
    let mut health = json!({ "problems": list(problems), "status": status });
    if !warnings.is_empty() {
        health["warnings"] = list(warnings);
    }
    health
}
