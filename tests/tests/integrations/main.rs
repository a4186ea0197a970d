//! Nodes together with the systems around them: databases, HTTP servers and OpenTelemetry collectors.
//!
//! Run them with `cargo test -p larder-tests --test integrations`. `tests/long` adds the slow variations.

mod capture;
mod origin;
mod traces;
