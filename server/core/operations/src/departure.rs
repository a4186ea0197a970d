//! Stopping a node of a cluster. Other nodes take over first, as far as possible, and the log says what would be lost.

mod catch_up;
mod slot_hand_over;

use crate::notifications;
use catch_up::CatchUp;
use larder_cluster::orchestrator::StopImpact;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::cluster::ANSWER_MAX;
use larder_engine::cluster::maintenance::MOVING_SECONDS;
use larder_engine::replication::LinkState;
use slot_hand_over::SlotHandOver;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How long a replica may take to become primary in place of this node.
const HAND_OVER_MAX: Duration = Duration::from_secs(2);

const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// How long a former primary keeps redirecting: at least, and at most while other nodes may still forward to it.
const LINGER_MIN: Duration = Duration::from_millis(100);
const LINGER_MAX: Duration = Duration::from_secs(2);

/// How long a replica waits for the cluster to take it out of the in-sync set. That may need an election.
const WITHDRAWAL_MAX: Duration = Duration::from_secs(3);

/// How long a stopping node waits for these clients to disconnect.
const MOVING_MAX: Duration = Duration::from_secs(MOVING_SECONDS);

/// Lets other nodes take over before this one stops. That takes several seconds, so a thread that runs commands
/// must not call this.
pub fn leave_cluster(engine: &Engine) {
    if !engine.cluster.is_on() {
        return;
    }
    // The handover waits for running scripts.
    engine.scripts.set_stopping(true);
    let count = notifications::announce_departure(engine);
    let until = Instant::now() + engine.stop_time_left();
    let is_delayed = || engine.features.all.iter().any(|feature| feature.delays_stop());
    engine.saves.has_new_records.fetch_or(is_delayed(), Relaxed);
    let was_primary = engine.cluster.view().is_primary;
    wait_for_replacement(engine);
    if was_primary && !engine.cluster.view().is_primary {
        wait_for_successor(engine, until);
        wait_for_forwarders(engine, until);
    } else if engine.cluster.departure().is_some_and(|departure| departure.is_last_copy) {
        wait_for_stream_end(engine, until);
    }
    while Instant::now() < until && is_delayed() {
        std::thread::sleep(POLL_INTERVAL);
    }
    if count > 0 {
        wait_for_clients_to_leave(engine);
    }
    leave_in_sync_set(engine, until);
}

/// Lets the primary stop waiting for this replica before it disconnects. Otherwise the writes that need all replicas in sync
/// would stall until the primary has noticed, and could time out.
///
/// This comes last, because the primary adds a replica again that stays connected.
fn leave_in_sync_set(engine: &Engine, until: Instant) {
    let until = until.min(Instant::now() + WITHDRAWAL_MAX);
    engine.cluster.set_withdrawing();
    while Instant::now() < until && engine.cluster.withdrawal(&engine.cluster.view()).is_some() {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the successor serves. Before that, it redirects clients to this node.
fn wait_for_successor(engine: &Engine, until: Instant) {
    // The new view is visible a moment before the hand-over is noted.
    let is_awaited = || engine.cluster.is_between_leases() || engine.cluster.awaits_successor(engine.clock.steady_ms());
    while Instant::now() < until && is_awaited() {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits until the other nodes know that this one is no longer a primary, which makes them close their connections. They
/// could not tell whether a write has run that is cut off by the stop.
fn wait_for_forwarders(engine: &Engine, until: Instant) {
    let start = Instant::now();
    let forwards_commands = |client: &Arc<Client>| client.is_forwarder.load(Relaxed) && !client.is_relay.load(Relaxed);
    let has_forwarders = || engine.clients.all().iter().any(forwards_commands);
    while Instant::now() < until.min(start + LINGER_MAX) && (start.elapsed() < LINGER_MIN || has_forwarders()) {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Lets a replica receive the last writes of a primary that stops with it, so that either can serve after the next start.
/// The primary ends its stream after its last request, which may wait for other nodes that have already stopped.
fn wait_for_stream_end(engine: &Engine, until: Instant) {
    let is_linked = || engine.replication.upstream().is_some_and(|upstream| upstream.link == LinkState::Connected);
    while Instant::now() < until && is_linked() {
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// Waits for a limited time until the clients that were asked to leave have disconnected.
fn wait_for_clients_to_leave(engine: &Engine) {
    let until = Instant::now() + MOVING_MAX;
    while Instant::now() < until
        && engine.clients.all().iter().any(|client| notifications::is_asked_to_leave(engine, client))
    {
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Waits until other nodes can replace this one, within limits. A replica gets [`HAND_OVER_MAX`] to take over. If
/// other nodes are about to copy data that only this one has, the limit is `shutdown-timeout`.
fn wait_for_replacement(engine: &Engine) {
    let (cluster, start) = (&engine.cluster, Instant::now());
    cluster.set_leaving();
    if cluster.view().topology.node(cluster.view().me).is_none() {
        return;
    }
    let timeout = engine.settings.shutdown_timeout();
    let (mut hand_over_until, mut is_logged) = (start + HAND_OVER_MAX, false);
    let mut slot_hand_over = SlotHandOver::new(engine, start);
    let mut catch_up = CatchUp::new(engine, start);
    loop {
        let departure = cluster.departure();
        let awaits_replica = catch_up.step(engine, Instant::now()) || catch_up.is_behind(engine);
        let is_catching_up = awaits_replica && start.elapsed() < timeout;
        let is_moving_slots = slot_hand_over.step(engine, departure);
        if departure.is_none() || is_moving_slots || is_catching_up {
            hand_over_until = Instant::now() + HAND_OVER_MAX;
        }
        let must_wait = match departure {
            _ if is_moving_slots || is_catching_up => true,
            // After an election, the new leader has to find out first which nodes are alive.
            None if cluster.is_departure_expected() => start.elapsed() < timeout.max(ANSWER_MAX),
            None => start.elapsed() < ANSWER_MAX,
            Some(departure) if departure.should_wait() && start.elapsed() < timeout => {
                if !std::mem::replace(&mut is_logged, true) {
                    tracing::warn!("{}", reason_to_wait(engine, departure, timeout));
                }
                hand_over_until = Instant::now() + HAND_OVER_MAX;
                true
            }
            Some(departure) => !departure.is_last_copy && cluster.has_candidates() && Instant::now() < hand_over_until,
        };
        if !must_wait {
            // The node may have handed over since the last step.
            catch_up.step(engine, Instant::now());
            return warn_of_loss(engine, departure.unwrap_or_default());
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

fn reason_to_wait(engine: &Engine, departure: StopImpact, timeout: Duration) -> String {
    let (keys, seconds) = (engine.store.totals().keys.iter().sum::<usize>(), timeout.as_secs());
    match departure.is_vote_needed {
        true => format!(
            "without this node the cluster would lose its majority of voters, and could not fail over: before the node \
             stops, it waits for up to {seconds} s (shutdown-timeout) until another one votes in its place"
        ),
        false => format!(
            "this node holds the only complete copy of {keys} keys: before it stops, it waits for up to {seconds} s \
             (shutdown-timeout) until a replica is in sync"
        ),
    }
}

/// Logs what is lost or not served once the node has stopped.
fn warn_of_loss(engine: &Engine, departure: StopImpact) {
    let (keys, view) = (engine.store.totals().keys.iter().sum::<usize>(), engine.cluster.view());
    let slots = view.shard.map_or(0, |shard| view.topology.slots_of(shard).len());
    if departure.is_last_copy && keys > 0 && slots > 0 {
        tracing::warn!(
            "this node is stopping with the only complete copy of {keys} keys in {slots} slots: they are lost unless \
             they are saved and its data folder is kept. Start it again with the same folder. To replace a node \
             without losing data, wait until `larder cluster status` shows another copy in sync before you stop it"
        );
        if let Some(delay) = view.own_shard().and_then(|shard| view.topology.abandon_delay(shard)) {
            tracing::warn!(
                "if the other nodes keep running, they give these keys up after {} s (cluster-abandon-after)",
                delay.as_secs()
            );
        }
    }
    if departure.is_vote_needed && view.topology.nodes().len() > 1 {
        tracing::warn!(
            "this node is stopping although the cluster loses its majority of voters: nothing fails over until the \
             voters restart with their data"
        );
    }
}
