//! Commands that work only while one shard has all their slots. The log and the advisor warn of them.

use larder_config::{CrossSlot, LiveSettings};
use larder_request::error_reply::ErrorReply;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// What to do about [`RoutingNotices::cross_slot_commands`].
pub const CROSS_SLOT_ADVICE: &str = "They fail with CROSSSLOT once another shard has one of the slots. Give their keys a \
                                     hash tag, and set cross-slot refuse before the cluster grows";

#[derive(Default)]
pub struct RoutingNotices {
    /// Commands that cannot span shards, and that were allowed to use several slots.
    pub cross_slot_commands: AtomicU64,
}

impl RoutingNotices {
    /// Applies `cross-slot` to a command that cannot span shards, and uses several slots.
    ///
    /// # Errors
    ///
    /// If the setting refuses it.
    pub fn admit_cross_slot(&self, settings: &LiveSettings, command: &str) -> Result<(), ErrorReply> {
        if settings.cross_slot() == CrossSlot::Refuse {
            return Err(ErrorReply::CrossSlot);
        }
        let count = self.cross_slot_commands.fetch_add(1, Relaxed) + 1;
        if is_logged(count) {
            tracing::warn!(count, command, "commands that cannot span shards use several slots. {CROSS_SLOT_ADVICE}");
        }
        Ok(())
    }

    /// Repeats the warning about such commands, because the only shard is about to give slots to another.
    pub fn warn_before_growth(&self) {
        let count = self.cross_slot_commands.load(Relaxed);
        if count > 0 {
            tracing::warn!(
                "the cluster gets a second shard, and {count} commands that cannot span shards have used several slots \
                 here. {CROSS_SLOT_ADVICE}"
            );
        }
    }
}

/// The first occurrence is logged, then the thousandth, the millionth, and so on.
fn is_logged(count: u64) -> bool {
    count == 1000_u64.pow(count.ilog(1000))
}
