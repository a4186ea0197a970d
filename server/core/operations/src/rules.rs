//! Changes of the cache rules: their effects on the store, and the file that keeps them.

use larder_engine::Engine;
use larder_engine::cache::RULES_FILE;
use larder_engine::feature::NodeEvent;
use larder_request::error_reply::ErrorReply;
use larder_rules::RulePolicy;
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

/// Changes one of the node's own rules for `CACHE.RULE`, and keeps the change for the next start.
///
/// # Errors
///
/// Those of `change`, or why the result cannot be kept. The rule is unchanged then.
pub fn update(
    engine: &Engine,
    prefix: &[u8],
    change: impl FnOnce(Option<&RulePolicy>) -> Result<Option<RulePolicy>, ErrorReply>,
) -> Result<(), ErrorReply> {
    engine.rules.save_and_update(&engine.settings, prefix, change)?;
    apply(engine);
    Ok(())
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
            %error, "{} cannot be read: its rules are not in force, and CACHE.RULE can change none", path.display()
        ),
    }
}

/// Notes that the configuration file contains the present rules.
pub fn note_config_written(engine: &Engine) {
    if let Err(error) = engine.rules.configuration_written(engine.settings.rules_after_rewrite()) {
        tracing::warn!(%error, "{RULES_FILE} cannot be updated");
    }
}
