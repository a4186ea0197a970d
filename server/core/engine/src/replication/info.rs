//! `INFO replication` and `ROLE`.

use super::failover::Failover;
use super::{LinkState, ReplicaPhase, Replication, ReplicationState};
use larder_config::LiveSettings;
use larder_replication::history::NO_ID;
use larder_request::reply::Reply;
use std::time::Duration;

/// The bytes of the stream that the node keeps, for the backlog and for replicas that are behind.
pub fn buffered_bytes(replication: &Replication) -> u64 {
    let state = replication.state.lock();
    state.buffer.end() - state.buffer.start()
}

/// What a client learns about the node's part in replication.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShownRole {
    Actual,
    /// A primary on `forward-port`. Its replicas are only counted, as their addresses would lead the client away from there.
    Primary {
        replicas: usize,
    },
}

/// Writes all fields of `INFO replication`.
pub fn fill_info(
    replication: &Replication,
    settings: &LiveSettings,
    shown: ShownRole,
    put: &mut dyn FnMut(&str, String),
) {
    let state = replication.state.lock();
    match (&state.upstream, shown) {
        (None, _) | (_, ShownRole::Primary { .. }) => put("role", "master".into()),
        (Some(upstream), ShownRole::Actual) => {
            let is_up = upstream.link == LinkState::Connected;
            put("role", "slave".into());
            put("master_host", upstream.host.clone());
            put("master_port", upstream.port.to_string());
            put("master_link_status", if is_up { "up" } else { "down" }.into());
            let seconds_ago = if is_up { upstream.last_received.elapsed().as_secs() as i64 } else { -1 };
            put("master_last_io_seconds_ago", seconds_ago.to_string());
            put("master_sync_in_progress", u8::from(upstream.link == LinkState::Sync).to_string());
            put("slave_read_repl_offset", state.buffer.end().to_string());
            put("slave_repl_offset", state.buffer.end().to_string());
            if upstream.link == LinkState::Sync {
                put("master_sync_total_bytes", "-1".into());
                put("master_sync_read_bytes", upstream.sync_bytes.to_string());
                put("master_sync_left_bytes", "-1".into());
                put("master_sync_perc", "-1.00".into());
                put("master_sync_last_io_seconds_ago", upstream.last_received.elapsed().as_secs().to_string());
            }
            if !is_up {
                put("master_link_down_since_seconds", upstream.down_since.elapsed().as_secs().to_string());
                if let Some(needed) = upstream.needed_databases {
                    put("larder_needed_databases", needed.to_string());
                }
            }
            put("slave_priority", settings.replica_priority().to_string());
            put("slave_read_only", u8::from(settings.replica_read_only()).to_string());
            put("replica_announced", u8::from(settings.replica_announced()).to_string());
        }
    }
    match shown {
        ShownRole::Actual => fill_replicas(&state, settings, put),
        ShownRole::Primary { replicas } => put("connected_slaves", replicas.to_string()),
    }
    put("master_failover_state", Failover::state_name(state.failover.as_ref()).into());
    put("master_replid", state.history.id.clone());
    let (before, until) = match &state.history.previous {
        Some((id, until)) => (id.as_str(), *until as i64 + 1),
        None => (NO_ID, -1),
    };
    put("master_replid2", before.into());
    put("master_repl_offset", state.buffer.end().to_string());
    put("second_repl_offset", until.to_string());
    put("repl_backlog_active", u8::from(state.is_active).to_string());
    put("repl_backlog_size", settings.repl_backlog_size().0.to_string());
    let (first, length) =
        if state.is_active { (state.buffer.start() + 1, state.buffer.end() - state.buffer.start()) } else { (0, 0) };
    put("repl_backlog_first_byte_offset", first.to_string());
    put("repl_backlog_histlen", length.to_string());
    replication.losses.lock().fill_info(put);
}

fn fill_replicas(state: &ReplicationState, settings: &LiveSettings, put: &mut dyn FnMut(&str, String)) {
    put("connected_slaves", state.replicas.values().filter(|replica| !replica.is_lost).count().to_string());
    if settings.min_replicas_to_write() > 0 {
        let lag_max = settings.min_replicas_max_lag().unwrap_or(Duration::MAX);
        let is_good =
            |replica: &&super::ConnectedReplica| replica.phase == ReplicaPhase::Online && replica.lag() <= lag_max;
        put("min_slaves_good_slaves", state.replicas.values().filter(is_good).count().to_string());
    }
    for (number, replica) in state.replicas.values().filter(|replica| !replica.is_lost).enumerate() {
        let (info, phase) = (&replica.info, replica.phase);
        let lag = if phase == ReplicaPhase::Online { replica.lag().as_secs() } else { 0 };
        put(
            &format!("slave{number}"),
            format!("ip={},port={},state={},offset={},lag={lag}", info.host, info.port, phase.name(), replica.acked),
        );
    }
}

/// Replies to `ROLE`.
pub fn role(replication: &Replication, shown: ShownRole, reply: &mut Reply) {
    let state = replication.state.lock();
    if let (Some(upstream), ShownRole::Actual) = (&state.upstream, shown) {
        reply.array(5);
        reply.text("slave");
        reply.bulk(upstream.host.as_bytes());
        reply.int(upstream.port.into());
        reply.text(upstream.link.name());
        let offset = if upstream.link == LinkState::Connected { state.buffer.end() as i64 } else { -1 };
        reply.int(offset);
        return;
    }
    let mut online = Vec::new();
    if shown == ShownRole::Actual {
        online.extend(
            state.replicas.values().filter(|replica| replica.phase == ReplicaPhase::Online && !replica.is_lost),
        );
    }
    reply.array(3);
    reply.text("master");
    reply.int(state.buffer.end() as i64);
    reply.array(online.len());
    for replica in online {
        reply.array(3);
        reply.bulk(replica.info.host.as_bytes());
        reply.bulk_int(replica.info.port.into());
        reply.bulk_int(replica.acked as i64);
    }
}
