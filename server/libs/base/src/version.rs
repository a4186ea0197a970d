//! The versions that a node reports.

/// The Redis version whose replies are reproduced, as reported to clients.
pub const REDIS_VERSION: &str = "8.4.0";

/// The version of Larder itself.
pub const LARDER_VERSION: &str = env!("CARGO_PKG_VERSION");
