//! The node's periodic work.

use crate::{aof, compression, room, saving, soft_expiry, tracking};
use larder_base::ticks;
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_observe::process;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// How long a client may take for the handshake.
const HANDSHAKE_MAX_MS: u64 = 10_000;

/// Periodic work of the node. One worker calls this at each of its ticks. Once a second, it passes the number of that
/// second.
pub fn run(engine: &Engine, now_ms: u64, second: Option<u64>) {
    ticks::calibrate();
    let used_bytes = engine.with_startup_bytes(engine.store.used_bytes());
    engine.stats.memory_peak.fetch_max(used_bytes, Relaxed);
    engine.store.watch_resident(process::anonymous_bytes, engine.loading.is_on());
    compression::wake_if_needed(engine, second.is_some());
    room::log_evicted_queue(engine);
    crate::client_eviction::evict_clients(engine);
    tracking::trim(engine);
    engine.key_holds.remove_lapsed(engine.clock.steady_ms());
    soft_expiry::invalidate_stale(engine, now_ms);
    if let Some(second) = second {
        engine.stats.tick(now_ms, engine.clock.steady_ms());
        engine.hot_reads.remove_unused();
        if !engine.barrier.is_busy() {
            engine.key_watchers.remove_ended_leases(&engine.store, engine.clock.steady_ms());
        }
        engine.store.estimate_saved_time(engine.store.context(now_ms));
        close_idle_connections(engine, now_ms);
        if engine.store.is_replica() {
            note_idle_readers(engine);
        }
        if engine.settings.tls_port() > 0 {
            close_unfinished_handshakes(engine, now_ms);
        }
        saving::save_if_due(engine, now_ms);
        aof::rewrite_if_due(engine);
        let disconnected = engine.replication.tick(&engine.settings, &engine.barrier, &engine.store, second);
        engine.stats.killed_for_output.fetch_add(disconnected, Relaxed);
    }
}

/// Keeps the primary sending promptly while a connection is open that may read from this replica at any time.
fn note_idle_readers(engine: &Engine) {
    let is_reader = |client: &Arc<Client>| client.reads_replica.load(Relaxed) || client.has_read_replica.load(Relaxed);
    if engine.clients.all().iter().any(is_reader) {
        engine.replication.inflow.note_reader(engine.clock.steady_ms());
    }
}

/// Closes connections that have been idle for longer than the setting `timeout`.
fn close_idle_connections(engine: &Engine, now_ms: u64) {
    let timeout_ms = engine.tuning.timeout_ms();
    if timeout_ms == 0 {
        return;
    }
    for client in engine.clients.all() {
        if client.is_idle(now_ms, timeout_ms) {
            client.kill();
        }
    }
}

/// Closes connections whose handshake takes too long.
fn close_unfinished_handshakes(engine: &Engine, now_ms: u64) {
    for client in engine.clients.all() {
        let age_ms = now_ms.saturating_sub(client.connected_ms);
        if client.tls.is_in_handshake.load(Relaxed) && age_ms > HANDSHAKE_MAX_MS && client.kill() {
            tracing::warn!(address = %client.address, "closed: the client has not completed the TLS handshake");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_pipeline::testing::TestClient;

    #[test]
    fn idle_time_starts_when_a_silent_mode_ends() {
        let mut admin = TestClient::new();
        admin.check("CONFIG SET timeout 1", "+OK");
        let silences = [
            ("BLPOP q 0", "RPUSH q a", ""),
            ("BLPOP q 5", "", "BLPOP q 5"),
            ("SUBSCRIBE c", "", "UNSUBSCRIBE c"),
            ("MONITOR", "", "RESET"),
        ];
        for (number, (begins, ended_by_another, ended_by_itself)) in silences.into_iter().enumerate() {
            let began_ms = 1_000_000 * (number as u64 + 1);
            admin.clock.stop_at(began_ms);
            let mut other = admin.connect();
            let client = other.session.client.clone();
            admin.node.clients.add(client.clone());
            client.active_ms.store(began_ms, Relaxed);
            other.run(begins);
            let look = |after_ms| {
                admin.clock.stop_at(began_ms + after_ms);
                close_idle_connections(&admin.node, began_ms + after_ms);
                client.is_killed()
            };
            assert!(!look(10_000), "{begins}");
            for (connection, line) in [(&mut admin.connect(), ended_by_another), (&mut other, ended_by_itself)] {
                if !line.is_empty() {
                    connection.run(line);
                }
            }
            // The worker may not have recorded the activity yet, or may still have to send the reply.
            assert!(!look(10_000), "{begins} has ended");
            assert!(look(11_001), "{begins} has ended long ago");
        }
    }

    #[test]
    fn only_unfinished_handshakes_are_closed() {
        let (stuck, ready) = (TestClient::new(), TestClient::new());
        stuck.session.client.tls.is_in_handshake.store(true, Relaxed);
        for test in [&stuck, &ready] {
            let connected_ms = test.session.client.connected_ms;
            close_unfinished_handshakes(&test.node, connected_ms + HANDSHAKE_MAX_MS);
            assert!(!test.session.client.is_killed());
            close_unfinished_handshakes(&test.node, connected_ms + HANDSHAKE_MAX_MS + 1);
        }
        assert!(stuck.session.client.is_killed() && !ready.session.client.is_killed());
    }
}
