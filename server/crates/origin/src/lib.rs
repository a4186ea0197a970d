//! Read-through: loads the values of keys from HTTP servers and SQL databases, the *origins*.
//!
//! [`Origins::read`] reads their file, and [`Origins::source_of`] says whether a key has an origin. The node passes keys to
//! [`Origins::load`], and gives one thread to [`Origins::run`]. Results come back through its [`Host`]. This crate knows
//! nothing of the store: which keys need a load, and whether a result may be stored, is up to the node.

mod cache_control;
mod config;
mod error;
mod http;
mod loader;
mod origin;
mod pattern;
mod source;
#[cfg(feature = "sql")]
mod sql;

pub use cache_control::Lifetime;
pub use config::OriginFileError;
pub use error::{FailureKind, LoadError};
pub use loader::{Change, Host, LoadRequest, Loaded, Origins, Value};
pub use origin::Origin;
pub use source::Source;
