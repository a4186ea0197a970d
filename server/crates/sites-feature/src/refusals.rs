//! What `sites replicate` refuses, because the later of two concurrent writes replaces the other.

use larder_commands::prelude::{ErrorReply, KeyOperation};

/// The longest TTL of a lock.
const LOCK_MS_MAX: u64 = 600_000;

/// Checks an operation on a key under `sites replicate`.
pub fn check(operation: KeyOperation) -> Result<(), ErrorReply> {
    let why = match operation {
        KeyOperation::Counter => "a counter would lose the updates of other sites",
        KeyOperation::Queue => "a queue would lose elements, or hand them out in each site",
        KeyOperation::Lock => "a lock could be taken in each site at once",
        _ => return Ok(()),
    };
    Err(ErrorReply::owned(format!(
        "ERR this key is under a rule with 'sites replicate', where {why}. Use a key outside that rule"
    )))
}

/// Whether a write that only creates a missing key takes a lock. Session stores create their random keys that way, with
/// serialized values. A lock has a plain token as its value, and a short TTL or none.
pub fn is_lock(value: &[u8], expiry_ms: Option<u64>, now_ms: u64) -> bool {
    expiry_ms.is_none_or(|expiry_ms| expiry_ms <= now_ms + LOCK_MS_MAX)
        && value.iter().all(|byte| matches!(byte, b' '..=b'~') && !b"{[\";".contains(byte))
}
