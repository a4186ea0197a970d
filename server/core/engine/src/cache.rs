//! The active cache rules with their counters, and the state that leases and guards share.

mod active_rules;
mod admission;
mod guard_scan;
mod hits;
mod leases;
mod saved_rules;
mod slot_tags;

pub use active_rules::{RuleDelivery, RuleList, Rules};
pub use admission::{ConnectionPermit, admit_connection, admit_rate};
pub use guard_scan::{GuardLoad, GuardLoads, GuardScan};
pub use hits::{count_hit, reset_sampling};
pub use leases::{InvalidationTarget, RecentInvalidations, TOKEN_BEFORE_START};
pub use saved_rules::FILE as RULES_FILE;
pub use slot_tags::{SLOT_TAGS, TAG_MAX, prepare_slot_tags};
