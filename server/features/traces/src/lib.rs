//! Exports the spans of a node to an OpenTelemetry collector, as OTLP over HTTP.
//!
//! The rest of the server creates spans with the macros of `tracing`. They cost nothing without an [`Exporter`]. These fields
//! have a special meaning:
//!
//! | Field | Meaning |
//! |---|---|
//! | `otel.name`, `otel.kind` | the span's name if it is not a constant, and `server` or `client` |
//! | `otel.status_description` | the operation has failed, for this reason. An error in the log has the same effect |
//! | `elapsed_ns` | the operation began this long before the span was created |

#[cfg(feature = "otel")]
mod collector;
#[cfg(not(feature = "otel"))]
mod disabled;
#[cfg(feature = "otel")]
mod exporter;

#[cfg(not(feature = "otel"))]
pub use disabled::{Exporter, traceparent};
#[cfg(feature = "otel")]
pub use exporter::{Exporter, traceparent};

use tracing_subscriber::{Layer, Registry};

/// The part of a subscriber that passes spans to an [`Exporter`].
pub type SpanLayer = Box<dyn Layer<Registry> + Send + Sync>;

/// The standard variable that turns the export off, if one does.
pub fn disabling_variable() -> Option<&'static str> {
    let has = |name: &str, value: &str| std::env::var(name).is_ok_and(|it| it.trim().eq_ignore_ascii_case(value));
    let switches = [("OTEL_SDK_DISABLED", "true"), ("OTEL_TRACES_EXPORTER", "none")];
    switches.into_iter().find(|(name, value)| has(name, value)).map(|(name, _)| name)
}

/// Why spans cannot be exported.
#[derive(Debug, thiserror::Error)]
pub enum ExportError {
    /// The program was built without the feature `otel`.
    #[error("this program was built without OpenTelemetry. Use a package, or build with --features otel")]
    NotBuiltIn,
    /// The endpoint is no URL with `http` or `https`, or has a query.
    #[error("expected the URL of a collector's OTLP/HTTP port, such as http://localhost:4318")]
    InvalidUrl,
    /// The URL has a user or password.
    #[error("the URL has a user or password. Put credentials in OTEL_EXPORTER_OTLP_HEADERS")]
    CredentialsInUrl,
    /// The endpoint needs TLS, and the system trusts no certificate authority.
    #[error("the system trusts no certificate authority. Set SSL_CERT_FILE to a PEM file that has one")]
    NoAuthorities,
    /// One of the `OTEL_*` variables has an unsupported value.
    #[error("{0}. Check the OTEL_EXPORTER_OTLP_* variables")]
    Environment(Box<dyn std::error::Error + Send + Sync>),
}
