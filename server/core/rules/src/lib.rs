//! Cache rules: leases, stale values and limits for keys with a prefix. This crate only makes decisions. It has no
//! access to clients, keys or clocks.
//!
//! A rule binds a prefix to a [`RulePolicy`]. The rule with the longest matching prefix applies ([`RuleSet`]). Keys
//! without a rule behave as in Redis.
//!
//! The store keeps two facts with each value (`base/cache_meta`): how long it may be served stale, and how long it took
//! to load. They determine its [`EntryState`]. A [`LoadLease`] decides who loads a missing value while the others wait.

mod absent_marker;
pub mod circuit_breaker;
pub mod duration_text;
pub mod early_refresh;
pub mod entry_state;
mod error;
pub mod frameworks;
pub mod key_uses;
pub mod lease;
pub mod load_limiter;
pub mod load_times;
pub mod policy;
pub mod rate_limiter;
pub mod rule_set;

pub use absent_marker::AbsentMarker;
pub use entry_state::{EntryState, StaleUse, StatedTimes};
pub use error::{RuleError, RuleValueError};
pub use lease::{LeaseDecision, LeaseRequest, LoadLease, lease_wait};
pub use policy::{GUARD_MAX, RULE_FIELDS, RulePolicy, SiteLocks, SiteMode, SiteRule, SiteWinner, check_guard};
pub use rule_set::{Rule, RuleSet};
