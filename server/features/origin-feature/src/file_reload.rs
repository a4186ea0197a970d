//! Puts a reloaded origins file into effect: its rules, and the removal of keys that it would load differently.
//!
//! Each node reloads its own copy of the file, at its own time. A node that may not write, such as a replica, removes the
//! keys once it may: its primary might never have seen the change.

use crate::HasOrigins;
use larder_config::live::ConfigSetError;
use larder_engine::Engine;
use larder_engine::cache::InvalidationTarget;
use larder_operations::rules;
use larder_origin::KeyPrefix;
use larder_request::error_reply::ErrorReply;
use larder_store::ExpiryPlan;
use std::path::Path;

/// For this long, outdated keys are removed again after each change of the topology. Their slots may come from a node
/// that does not have the new file yet.
const REPEAT_MS: u64 = 120_000;

/// Keys with a prefix that were loaded by a definition which the origins file no longer has.
pub struct OutdatedKeys {
    /// The version of the cluster's view in which they were removed last. `None` if they are still there.
    removed_in: Option<u64>,
    /// When the file was reloaded, in `Clock::steady_ms`.
    since_ms: u64,
}

/// Reads the file again for `CONFIG SET`, which names it by its path or by a relative one that it ends with.
pub fn read_again(engine: &Engine, path: &[u8]) -> Result<(), ErrorReply> {
    let failed = |why| ErrorReply::owned(ConfigSetError::Failed { name: "origins".to_owned(), why }.to_string());
    let present = larder_commands::server::settings::text(engine, "origins");
    let given = String::from_utf8_lossy(path);
    let given = given.trim_start_matches("./");
    if given.is_empty() || given != present && !Path::new(&present).ends_with(given) {
        return Err(failed(format!("can't set immutable config; to reload the file, set it to {present}")));
    }
    let read = engine.origins().read_again(larder_engine::databases::kept(&engine.settings));
    read.map_err(|error| failed(error.to_string().replace(char::is_control, " ")))
}

pub fn apply_rules(engine: &Engine) {
    engine.rules.set_loader_rules(engine.origins().rules());
    rules::apply(engine);
}

/// Calls [`apply_changes`] if there are any. The caller is outside the barrier.
pub fn maintain(engine: &Engine) {
    let has_update = engine.origins().has_update();
    let is_due = {
        let now_ms = engine.clock.steady_ms();
        let mut outdated = engine.read_through().outdated.lock();
        outdated.retain(|_, keys| keys.removed_in.is_none() || now_ms < keys.since_ms + REPEAT_MS);
        outdated.values().any(|keys| keys.removed_in != Some(engine.cluster.version()))
    };
    if has_update || is_due && may_write(engine) {
        engine.barrier.run_exclusive(|| apply_changes(engine));
    }
}

/// Installs the file that was read last, and removes outdated keys. The caller holds the barrier.
pub fn apply_changes(engine: &Engine) {
    if let Some(prefixes) = engine.origins().install_update() {
        apply_rules(engine);
        for prefix in prefixes {
            // Loads that are under way are not stored.
            engine.recent_invalidations.record(InvalidationTarget::Prefix(prefix.prefix.as_bytes().into()));
            let keys = OutdatedKeys { removed_in: None, since_ms: engine.clock.steady_ms() };
            engine.read_through().outdated.lock().insert(prefix, keys);
        }
    }
    if may_write(engine) {
        let version = Some(engine.cluster.version());
        for (prefix, keys) in engine.read_through().outdated.lock().iter_mut() {
            if std::mem::replace(&mut keys.removed_in, version) != version {
                remove(engine, prefix);
            }
        }
    }
}

fn may_write(engine: &Engine) -> bool {
    let cluster = &engine.cluster;
    !engine.store.is_replica()
        && !engine.loading.is_on()
        && engine.clients.paused().is_none()
        && (!cluster.is_on() || cluster.holds_lease(&cluster.view()) && !cluster.has_frozen_slots())
}

/// Does what `CACHE.CLEAR` does on one shard.
fn remove(engine: &Engine, KeyPrefix { db, prefix }: &KeyPrefix) {
    tracing::info!(db, prefix, "the origins file has changed how these keys are loaded, so they are removed");
    engine.hot_reads.forget_all();
    let context = engine.store.context(engine.clock.now_ms());
    engine.store.invalidate_prefix(*db, prefix.as_bytes(), ExpiryPlan::Gone, context);
    engine.replication.record_clear(*db, prefix.as_bytes());
}
