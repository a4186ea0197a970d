//! What `sites replicate` refuses, because the later of two concurrent writes replaces the other.

use super::*;
use larder_engine::session::SessionKind;
use larder_rules::SiteMode;
use larder_sites::KeyName;
use larder_store::Key;

/// The longest TTL of a lock.
const LOCK_MS_MAX: u64 = 600_000;

/// Whether a command makes a change of this site, and does not repeat one that another node has made.
pub(super) fn originates_here(cx: &Ctx<'_>) -> bool {
    cx.engine.sites.has_rules()
        && !matches!(cx.session.kind, SessionKind::Primary | SessionKind::SlotImport)
        && !cx.engine.store.is_replica()
}

/// Checks an effect on a key under `sites replicate`.
pub(super) fn check(effect: KeyOperation) -> Result<(), ErrorReply> {
    let why = match effect {
        KeyOperation::Counter => "a counter would lose the updates of other sites",
        KeyOperation::Queue => "a queue would lose elements, or hand them out in each site",
        KeyOperation::Lock => "a lock could be taken in each site at once",
        _ => return Ok(()),
    };
    Err(ErrorReply::owned(format!(
        "ERR this key is under a rule with 'sites replicate', where {why}. Use a key outside that rule"
    )))
}

/// For handlers whose effect depends on their options.
///
/// # Errors
///
/// If the key is under `sites replicate`, which refuses the effect.
pub fn refuse_across_sites(cx: &Ctx<'_>, key: Key<'_>, effect: KeyOperation) -> Result<(), ErrorReply> {
    let rule = || sites::rule_of(cx.engine, KeyName { db: cx.session.db as u16, name: key.bytes });
    if originates_here(cx) && rule().is_some_and(|rule| rule.mode == SiteMode::Replicate) {
        check(effect)
    } else {
        Ok(())
    }
}

/// Checks a write that only creates a missing key. Session stores create their random keys that way, with serialized values.
/// A lock has a plain token as its value, and a short TTL or none.
///
/// # Errors
///
/// If it takes a lock under `sites replicate`.
pub fn refuse_lock(cx: &Ctx<'_>, key: Key<'_>, value: &[u8], expiry_ms: Option<u64>) -> Result<(), ErrorReply> {
    let is_token = || value.iter().all(|byte| matches!(byte, b' '..=b'~') && !b"{[\";".contains(byte));
    let is_lock = || expiry_ms.is_none_or(|expiry_ms| expiry_ms <= cx.now_ms() + LOCK_MS_MAX) && is_token();
    refuse_across_sites(cx, key, KeyOperation::Lock).or_else(|error| if is_lock() { Err(error) } else { Ok(()) })
}
