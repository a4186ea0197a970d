//! Drives the node's [life](larder_cluster::life): gathers the facts for each step, and carries out its actions.

use crate::{notifications, roles, saving};
use larder_cluster::life::{LeaderAnswer, Life, LifeAction, LifeFacts, LifeRole, StopOptions};
use larder_cluster::orchestrator::StopImpact;
use larder_config::HandOver;
use larder_engine::Engine;
use larder_engine::clients::WriteHold;
use larder_engine::cluster::ClusterView;
use larder_engine::life::{LifeState, SavePolicy, StopRequest};
use larder_engine::replication::LinkState;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The time between two steps of a node that starts or stops.
const STEP_INTERVAL: Duration = Duration::from_millis(10);

/// Advances the state machine until the node stops. A caller of [`Engine::stop`] has to unpark this thread.
pub fn run(engine: &Engine) {
    engine.life.set_thread();
    while !engine.is_stopping() {
        if step(engine) {
            finish_save(engine, save(engine));
        } else if engine.life.lock().life == Life::Serving {
            std::thread::park();
        } else {
            std::thread::park_timeout(STEP_INTERVAL);
        }
    }
}

/// Takes one step. Returns whether the caller has to [`save`] now, and pass the result to [`finish_save`].
pub fn step(engine: &Engine) -> bool {
    let observed = observe(engine);
    let now = engine.cluster.now();
    let mut state = engine.life.lock();
    let facts = LifeFacts {
        request: state.request.map(|request| options_of(engine, request)),
        answer: if observed.answer == LeaderAnswer::Unavailable { observed.answer } else { state.answer },
        has_successor: state.has_successor,
        is_saved: state.is_saved,
        ..observed
    };
    let actions = state.life.step(now, &facts);
    if actions.contains(&LifeAction::Resume) {
        *state = LifeState { life: state.life, cancellations: state.cancellations + 1, ..LifeState::default() };
    }
    drop(state);
    for action in &actions {
        carry_out(engine, *action, &facts);
    }
    actions.contains(&LifeAction::SealAndSave)
}

/// Whether the stop in progress writes a snapshot.
pub fn writes_snapshot(engine: &Engine) -> bool {
    let request = engine.life.lock().request;
    request.is_some_and(|request| wants_snapshot(engine, request))
}

fn wants_snapshot(engine: &Engine, request: StopRequest) -> bool {
    match request.save {
        SavePolicy::Configured => !engine.settings.save().is_empty(),
        SavePolicy::Always => true,
        SavePolicy::Never => false,
    }
}

fn options_of(engine: &Engine, request: StopRequest) -> StopOptions {
    let settings = &engine.settings;
    StopOptions {
        timeout: settings.shutdown_timeout(),
        is_urgent: request.is_urgent,
        is_forced: request.is_forced,
        persists: wants_snapshot(engine, request) || settings.appendonly() && request.save != SavePolicy::Never,
        may_vacate: match settings.cluster_hand_over() {
            HandOver::Auto => settings.cluster_abandon_after().is_some(),
            HandOver::Yes => true,
            HandOver::No => false,
        },
    }
}

/// The facts that are not in [`LifeState`].
fn observe(engine: &Engine) -> LifeFacts {
    let is_loading = engine.loading.is_on();
    if !engine.cluster.is_on() {
        return LifeFacts { is_loading, ..LifeFacts::default() };
    }
    let view = engine.cluster.view();
    let role = match view.shard {
        Some(_) if !view.is_primary => LifeRole::Replica,
        Some(shard) if view.topology.has_slots(shard) => LifeRole::Primary,
        _ => LifeRole::Idle,
    };
    let is_member = view.topology.node(view.me).is_some();
    let is_final = roles::position(engine).is_final;
    let is_linked = engine.replication.upstream().is_some_and(|upstream| upstream.link == LinkState::Connected);
    let deadline = engine.life.lock().life.deadline();
    let stop_age = deadline.map(|at| (engine.cluster.now() + engine.settings.shutdown_timeout()).saturating_sub(at));
    LifeFacts {
        is_loading,
        role,
        answer: if is_member { LeaderAnswer::Pending } else { LeaderAnswer::Unavailable },
        are_heirs_full: stop_age.is_some_and(|age| engine.cluster.move_refusal(age).is_some()),
        has_lingering_connections: deadline.is_some() && has_lingering_connections(engine, &view),
        is_delayed_by_feature: engine.features.all.iter().any(|feature| feature.delays_stop()),
        follows_open_stream: is_linked && !is_final,
        is_in_sync: view.own_shard().is_some_and(|shard| shard.in_sync.contains(&view.me)),
        is_stop_unrecorded: is_final && view.is_primary && view.own_shard().is_some_and(|it| it.stopped_in.is_none()),
        ..LifeFacts::default()
    }
}

/// Whether clients that were asked to leave are still connected, or a successor does not serve yet. Other nodes count until
/// they know that this one has no slots: they could not tell whether a write has run that the stop cuts off.
fn has_lingering_connections(engine: &Engine, view: &ClusterView) -> bool {
    let has_heirs = notifications::has_other_data_nodes(engine, view);
    // The new view is visible a moment before the hand-over is noted.
    let awaits_successor =
        engine.cluster.is_between_leases() || engine.cluster.awaits_successor(engine.clock.steady_ms());
    !view.is_primary && awaits_successor
        || engine.clients.all().iter().any(|client| {
            let forwards = client.is_forwarder.load(Relaxed) && !client.is_relay.load(Relaxed);
            let has_handed_over = view.shard.is_none() || engine.cluster.has_handed_over();
            forwards && has_handed_over || has_heirs && notifications::is_asked_to_leave(engine, client)
        })
}

fn carry_out(engine: &Engine, action: LifeAction, facts: &LifeFacts) {
    match action {
        LifeAction::Announce => {
            // A hand-over waits for running scripts.
            engine.scripts.set_stopping(true);
            notifications::announce_departure(engine);
            engine.saves.has_new_records.fetch_or(facts.is_delayed_by_feature, Relaxed);
            engine.cluster.set_leaving(true);
        }
        LifeAction::ExplainWait(impact) => explain_wait(engine, impact),
        LifeAction::ExplainVacating => tracing::info!(
            slots = slot_count(engine),
            "handing the slots over to other shards before the stop (cluster-hand-over)"
        ),
        LifeAction::ExplainKeptSlots => match engine.cluster.move_refusal(Duration::MAX) {
            Some(refusal) if facts.are_heirs_full => {
                tracing::warn!("this node keeps the rest of its slots, since {refusal}")
            }
            _ => tracing::warn!(
                "{} slots have not moved within shutdown-timeout, and stay with this node",
                slot_count(engine)
            ),
        },
        LifeAction::ExplainImpact(impact) => explain_impact(engine, impact),
        LifeAction::SealAndSave => seal(engine),
        LifeAction::Resume => {
            tracing::error!("the data could not be saved, so the node keeps running; SHUTDOWN NOSAVE stops it");
            engine.scripts.set_stopping(engine.is_stopping());
            engine.cluster.set_leaving(false);
            engine.barrier.run_exclusive(|| engine.life.set_sealed(false));
            engine.clients.hold_writes(WriteHold::Stop, false);
            engine.life.notify(false);
        }
        LifeAction::Close => {
            if facts.is_stop_unrecorded {
                tracing::warn!(
                    "no majority of the voters has recorded this stop. If they hang or are cut off, or a replica does, start \
                     this node before they return: otherwise they take the stop for a crash"
                );
            }
            if facts.is_loading {
                // The data is incomplete, also once a resync is aborted.
                engine.life.skip_save();
            }
            engine.stop();
        }
    }
}

/// Ends all changes to the data: the writes of clients, the primary's stream, and slot moves.
fn seal(engine: &Engine) {
    engine.scripts.set_stopping(true);
    engine.barrier.run_exclusive(|| {
        engine.life.set_sealed(true);
        engine.clients.hold_writes(WriteHold::Stop, true);
        engine.cluster.restart_imports();
        end_stream(engine);
    });
    engine.replication.wake_follow();
}

/// Tells the replicas of the node's shard that no write follows. No write is running.
pub fn end_stream(engine: &Engine) {
    let has_replicas = engine.cluster.view().own_shard().is_some_and(|shard| !shard.replicas.is_empty());
    if has_replicas && engine.replication.end_stream() {
        engine.clients.hold_writes(WriteHold::StreamEnd, true);
        // With an earlier offset in its last snapshot, the node would need a full resync from a replica.
        engine.saves.has_new_records.store(true, Relaxed);
    }
}

/// Writes the files of a sealed node. Returns whether it may stop.
pub fn save(engine: &Engine) -> bool {
    let Some(request) = engine.life.lock().request else { return false };
    if wants_snapshot(engine, request) && saving::save_for_stop(engine).is_err() {
        if !engine.saves.file_locks.is_read_only() {
            return false;
        }
        tracing::warn!("the data is not saved, because the data directory has been read-only since the start");
        engine.life.skip_save();
    }
    let lacks_writes = engine.replication.has_aof_failed() && request.save != SavePolicy::Never;
    if lacks_writes {
        tracing::error!("the append-only file lacks the last writes");
    }
    !lacks_writes
}

/// Takes the result of [`save`].
pub fn finish_save(engine: &Engine, is_saved: bool) {
    let has_files = writes_snapshot(engine) || engine.settings.appendonly() && !engine.replication.has_aof_failed();
    if is_saved && has_files && engine.replication.has_lead() {
        engine.replication.set_final_epoch(roles::position(engine).epoch);
    }
    engine.life.lock().is_saved = Some(is_saved);
}

fn key_count(engine: &Engine) -> usize {
    engine.store.totals().keys.iter().sum()
}

fn slot_count(engine: &Engine) -> usize {
    let view = engine.cluster.view();
    view.shard.map_or(0, |shard| view.topology.slots_of(shard).len())
}

fn explain_wait(engine: &Engine, impact: StopImpact) {
    let seconds = engine.settings.shutdown_timeout().as_secs();
    if impact.is_vote_needed {
        tracing::warn!(
            "without this node the cluster would lose its majority of voters, and could not fail over: before the node \
             stops, it waits for up to {seconds} s (shutdown-timeout) until its vote is no longer needed"
        );
    } else {
        tracing::warn!(
            "this node holds the only complete copy of {} keys: before it stops, it serves on for up to {seconds} s \
             (shutdown-timeout), until a replica is in sync",
            key_count(engine)
        );
    }
}

fn explain_impact(engine: &Engine, impact: StopImpact) {
    let (keys, slots) = (key_count(engine), slot_count(engine));
    if impact.is_last_copy && keys > 0 && slots > 0 {
        let outcome = if writes_snapshot(engine) || engine.settings.appendonly() {
            "they are not served until it is started again with the same folder"
        } else {
            "it saves nothing, so they are lost"
        };
        tracing::warn!(
            "this node is stopping with the only complete copy of {keys} keys in {slots} slots: {outcome}. To replace a \
             node, wait until `larder cluster status` shows another copy in sync before you stop it"
        );
    }
    if impact.is_vote_needed && engine.cluster.view().topology.nodes().len() > 1 {
        tracing::warn!(
            "this node is stopping although the cluster loses its majority of voters: nothing fails over until the \
             voters restart with their data"
        );
    }
}
