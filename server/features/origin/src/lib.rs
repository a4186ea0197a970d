//! Read-through: loads the values of keys from HTTP servers and SQL databases, the *origins*.
//!
//! [`Origins::read`] reads their file, and [`Origins::source_of`] says whether a key has an origin. The node passes keys to
//! [`Origins::load`], and gives one thread to [`Origins::run`]. Results come back through its [`Host`]. This crate knows
//! nothing of the store: which keys need a load, and whether a result may be stored, is up to the node.
//!
//! [`check()`] and [`trigger_script`] work on the file without a node.

mod audit;
mod cache_control;
mod capture;
mod check;
mod config;
mod error;
mod explain;
mod feed;
mod health;
mod host;
mod http;
mod load;
mod load_rate;
mod origin;
mod origins;
mod pattern;
mod pattern_index;
mod places;
mod readers;
mod scheduler;
mod source;
mod source_index;
#[cfg(feature = "sql")]
mod sql;
mod stats;
mod trigger;
mod url;

pub use audit::{AuditCheck, AuditFinding, AuditLoadResult, Auditor, EntryStamp, FeedProgress, ValueDigest};
pub use cache_control::Lifetime;
pub use capture::{Capture, CaptureStatus, FeedMark};
pub use check::{CheckResult, check};
pub use config::{KeyPrefix, OriginFileError};
pub use error::{FailureKind, LoadError};
pub use feed::{CaptureReport, DependentReport, FeedBatch, LogPlace, LogSpan};
pub use host::{Change, FeedPosition, Host, ListenerEvent, Preload, tag_of_origin};
pub use larder_capture::{Equality, Exemption, ReadSetQuery};
pub use load::{FailedLoad, LoadRequest, Loaded, Value};
pub use origin::Origin;
pub use origin::audit_loads::{AuditLoads, AuditedKey};
pub use origins::Origins;
pub use readers::Readers;
pub use source::{Source, TAGS_MAX};
#[cfg(feature = "fuzzing")]
pub use sql::fuzzing;
pub use stats::{OriginStats, WideKeys};
pub use trigger::{TriggerError, trigger_script};
