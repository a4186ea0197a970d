//! Tells replicas which deletions only clear a slot that has left their shard.
//!
//! These keys live on in another shard, so subscribers must get no `del` event for them. Spring Session, for one, would end
//! their sessions.

use super::Replication;
use larder_base::number::parse_i64;

/// The start of the argument of `REPLCONF CAPA` before such deletions. The slot follows, or nothing once they have ended.
const DROPPING_PREFIX: &str = "larder-dropping:";

impl Replication {
    /// Runs `delete`, which deletes keys of a slot that the shard does not serve.
    pub fn drop_from_slot(&self, slot: u16, delete: impl FnOnce()) {
        self.append_capability(format!("{DROPPING_PREFIX}{slot}").as_bytes());
        delete();
        self.append_capability(DROPPING_PREFIX.as_bytes());
    }

    /// Takes an argument of `REPLCONF CAPA` in the stream, if it is one of [`Replication::drop_from_slot`].
    pub fn follow_dropped_slot(&self, word: &[u8]) {
        if let Some(slot) = word.strip_prefix(DROPPING_PREFIX.as_bytes()) {
            *self.dropped_slot.lock() = parse_i64(slot).and_then(|slot| u16::try_from(slot).ok());
        }
    }

    /// Forgets the last statement, since the primary that made it may have died before its end.
    pub fn forget_dropped_slot(&self) {
        *self.dropped_slot.lock() = None;
    }

    /// Whether the primary's deletions in a slot only clear it, at this point of the stream.
    pub fn is_dropping(&self, slot: u16) -> bool {
        *self.dropped_slot.lock() == Some(slot)
    }
}
