//! Changes of the cache rules: their effects on the store, and the file that keeps them.

use larder_engine::Engine;
use larder_engine::cache::RULES_FILE;
use larder_engine::feature::NodeEvent;
use std::path::Path;

/// Passes changed rules to the store, which counts and limits the memory of their keys.
pub fn apply(engine: &Engine) {
    let prefixes = engine.rules.update_tenants(&engine.store);
    engine.hot_reads.forget_all();
    engine.compression.request_rescan();
    engine.announce(NodeEvent::RulesChanged(&prefixes));
    if engine.rules.has_shared() && engine.settings.site().is_empty() {
        tracing::warn!(
            "a rule has the field `sites`, but its keys stay local: start this node with --site and --site-peer"
        );
    }
}

/// Applies a change that `CACHE.RULE` has made to the node's own rules, and keeps it for the next start.
pub fn apply_and_save(engine: &Engine) {
    apply(engine);
    if let Err(error) = engine.rules.save(&engine.settings) {
        tracing::warn!(%error, "the changed rules apply, but cannot be saved in {RULES_FILE}: a restart will undo them");
    }
}

/// Restores the changes of rules that an earlier run has saved. Called before any client connects.
pub fn restore(engine: &Engine, path: &Path) {
    match engine.rules.keep_in(path) {
        Ok(false) => {}
        Ok(true) => {
            apply(engine);
            engine.settings.record_rules(engine.rules.lines());
        }
        Err(error) => tracing::warn!(
            %error, "{} cannot be used: rule changes will be lost on restart", path.display()
        ),
    }
}

/// Notes that the configuration file contains the present rules.
pub fn note_config_written(engine: &Engine) {
    engine.rules.configuration_written(engine.settings.rules_after_rewrite());
    if let Err(error) = engine.rules.save(&engine.settings) {
        tracing::warn!(%error, "{RULES_FILE} cannot be updated");
    }
}
