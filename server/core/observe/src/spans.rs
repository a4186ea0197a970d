//! Spans for traces. They cost nothing unless `otlp-endpoint` is set. The crate `larder-traces` explains the special fields.

use std::fmt::Display;
use tracing::Span;

/// Marks a span as failed if the result is an error. The span must have declared the field `otel.status_description`.
pub fn record_result<T>(span: &Span, result: &Result<T, impl Display>) {
    if let Err(error) = result {
        span.record("otel.status_description", tracing::field::display(error));
    }
}
