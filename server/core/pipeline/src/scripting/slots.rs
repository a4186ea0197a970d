//! Which slots a script may use in a cluster.
//!
//! As in Redis Cluster, a script without a shebang line may use all slots of its node, and others need a flag for that.
//! Clients without cluster support may also declare keys in several slots of one node, if it is certain beforehand that
//! the node has all keys of the script. Otherwise it could fail after some of its writes.

use crate::dispatch::Call;
use larder_commands::scripting::runner::with_runner;
use larder_engine::Engine;
use larder_engine::cluster::{CachedView, KeySlots};
use larder_engine::command_info::CommandInfo;
use larder_engine::row::LockScope;
use larder_engine::session::Session;
use larder_request::error_reply::ErrorReply;
use larder_request::words::RequestWords;
use larder_script::Script;
use larder_script::static_analysis::ScriptAccess;

/// Whether a script's commands may use several slots. The node serves all keys that the script declares.
///
/// # Errors
///
/// If the declared keys are in several slots, and the script computes the names of others, which another node may have.
pub fn may_cross(call: &Call<'_>, script: &Script, session: &Session) -> Result<bool, ErrorReply> {
    if !call.engine.cluster.is_on() || session.is_primary() || has_all_keys(session, call.engine) {
        return Ok(true);
    }
    let crosses = KeySlots::of(call.places.iter().map(|place| place.slot)).is_some_and(|slots| slots.crosses);
    if crosses && script.access != ScriptAccess::DeclaredKeys {
        return Err(ErrorReply::CrossNode);
    }
    Ok(crosses || is_unbound(script))
}

/// Whether a script is not bound to the slot of its first key.
fn is_unbound(script: &Script) -> bool {
    !script.header.is_there || script.header.allow_cross_slot_keys
}

/// Whether this node has every key that a client may use.
fn has_all_keys(session: &Session, engine: &Engine) -> bool {
    let mut seen = CachedView::default();
    session.may_cross_slots(engine)
        && seen.current(&engine.cluster).is_some_and(|slot_access| slot_access.view.has_all_slots())
}

/// Whether a command is a script that may use slots other than those of its declared keys.
pub fn may_use_other_slots(info: &CommandInfo, words: RequestWords<'_>, session: &Session, engine: &Engine) -> bool {
    info.row.scope == LockScope::Script
        && with_runner(engine, |runner| runner.find(engine, info, words)).is_ok_and(|script| {
            script.access != ScriptAccess::DeclaredKeys && (is_unbound(&script) || has_all_keys(session, engine))
        })
}

/// Whether a command is a script that may use keys which it does not declare. A script that this node does not know may.
pub fn may_use_undeclared_keys(info: &CommandInfo, words: RequestWords<'_>, engine: &Engine) -> bool {
    info.row.scope == LockScope::Script
        && !with_runner(engine, |runner| runner.find(engine, info, words))
            .is_ok_and(|script| script.access == ScriptAccess::DeclaredKeys)
}
