//! Applies changed settings to the parts that have copies of them.

use crate::warm::marks;
use crate::{aof, last_stop, rules, users};
use larder_base::user_data;
use larder_config::policies::Policies;
use larder_config::{NamedVariants, Routing};
use larder_engine::feature::NodeEvent;
use larder_engine::warm::WarmPhase;
use larder_engine::{ConnectionPolicy, Engine};
use larder_store::Eviction;
use std::convert::Infallible;
use std::path::Path;

/// Applies changed settings to the parts of the node that have copies of them, such as the store.
///
/// The caller holds the barrier, or no worker runs yet: a new eviction policy may rewrite the policy bits of every
/// record.
pub fn apply(engine: &Engine) {
    let live = &engine.settings;
    engine.tuning.update_thresholds();
    user_data::set_hidden(live.hide_user_data_from_log());
    engine.events.set(live.notify_keyspace_events());
    engine.refresh_change_notes();
    engine.replication.apply_settings(&engine.settings, &engine.store);
    engine.cluster.set_routing(live.routing(), live.forward_timeout());
    engine.cluster.set_forward_ports(live.forward_port(), live.forward_tls_port());
    if live.forward_port() != 0 || live.forward_tls_port() != 0 || live.routing() == Routing::Forward {
        engine.clients.randomize_ids();
    }
    users::apply_requirepass(engine);
    engine.set_admission(ConnectionPolicy {
        clients_max: live.maxclients() as usize,
        is_protected: live.protected_mode(),
        needs_login: false,
        keepalive_s: live.tcp_keepalive().map_or(0, |time| time.as_secs()),
    });
    engine.store.set_memory_max(live.maxmemory().0);
    engine.store.set_compression(live.compress_values());
    engine.store.set_evict_by_load_time(live.evict_by_load_time());
    engine.store.set_samples(live.maxmemory_samples());
    let decay_minutes = live.lfu_decay_time().map_or(0, |time| time.as_secs() / 60);
    engine.store.set_lfu(live.lfu_log_factor(), u32::try_from(decay_minutes).unwrap_or(u32::MAX));
    let policy = live.maxmemory_policy().name();
    engine.store.set_eviction(
        Eviction::named(policy).expect("settings and store have the same policies"),
        engine.clock.now_ms(),
    );
    last_stop::check_synced(engine);
    engine.announce(NodeEvent::SettingsChanged);
}

/// Applies the policies of the cluster that the node is joining. The caller holds the barrier.
pub fn inherit(engine: &Engine, policies: &Policies) {
    engine.settings.inherit(policies);
    apply(engine);
    for rule in engine.settings.config().rule {
        if engine.rules.update(rule.prefix.as_bytes(), |_| Ok::<_, Infallible>(Some(rule.policy))) == Ok(false) {
            tracing::warn!("the cluster's rule for {} is ignored: this node has too many rules", rule.prefix);
        }
    }
    rules::apply(engine);
    if engine.settings.warm() && !engine.warm.is_on() {
        marks::open(engine, Path::new("."));
        engine.store.start_marking();
        engine.warm.set_phase(WarmPhase::On);
    }
    if engine.settings.appendonly() && !engine.aof.is_on() && !engine.loading.is_on() {
        match engine.saves.file_locks.prepare(Path::new("."), &engine.settings.config()) {
            Ok(locks) => {
                engine.saves.file_locks.commit(locks);
                aof::apply_settings(engine);
            }
            Err(in_use) => tracing::error!("the cluster's appendonly does not apply to this node: {in_use}"),
        }
    }
}
