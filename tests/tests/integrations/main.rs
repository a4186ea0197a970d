//! Nodes together with the systems around them: databases, HTTP servers and OpenTelemetry collectors.
//!
//! Run them with `cargo test --workspace --test integrations`. `tests/long` adds the slow variations.

mod capture;
mod origin;
mod traces;
