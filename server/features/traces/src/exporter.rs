//! Turns the spans of `tracing` into those of OpenTelemetry, and sends them in batches.

use crate::collector::Collector;
use crate::{ExportError, SpanLayer};
use opentelemetry::trace::{TraceContextExt, TracerProvider};
use opentelemetry::{Key, KeyValue, Value};
use opentelemetry_otlp::{Protocol, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use percent_encoding::percent_decode_str;
use std::time::Duration;
use tracing::{Level, Span};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::Targets;

/// How long the end of the process waits for the last spans to be sent.
const LAST_SPANS_MAX: Duration = Duration::from_secs(2);

/// The field of a span that is created after its operation.
const ELAPSED: Key = Key::from_static_str("elapsed_ns");

/// A thread that sends spans. Other threads never wait for it: if its bounded queue is full, spans are dropped, with a
/// warning in the log. Dropping the exporter sends the last spans.
pub struct Exporter(SdkTracerProvider);

impl Exporter {
    /// Starts the thread. The host name and `port` identify the node. The standard `OTEL_*` variables set headers,
    /// sampling, batching and further attributes.
    ///
    /// # Errors
    ///
    /// If the endpoint or a variable is invalid. An unreachable collector is no error.
    pub fn start(endpoint: &str, port: u16) -> Result<Exporter, ExportError> {
        let collector = Collector::new(endpoint)?;
        let otlp = opentelemetry_otlp::SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(&collector.url)
            .with_http_client(collector)
            .build()
            .map_err(|error| ExportError::Environment(error.into()))?;
        let provider = SdkTracerProvider::builder().with_resource(resource(port));
        Ok(Exporter(provider.with_batch_exporter(Backdating(otlp)).build()))
    }

    /// Exports the spans of Larder's crates, with the log lines within them as events.
    pub fn layer(&self) -> SpanLayer {
        tracing_opentelemetry::layer()
            .with_tracer(self.0.tracer("larder"))
            .with_location(false)
            .with_target(false)
            .with_threads(false)
            .with_tracked_inactivity(false)
            .with_filter(Targets::new().with_target("larder", Level::INFO))
            .boxed()
    }
}

impl Drop for Exporter {
    fn drop(&mut self) {
        if self.0.shutdown_with_timeout(LAST_SPANS_MAX).is_err() {
            tracing::warn!("the last spans are lost: the collector did not accept them in time");
        }
    }
}

/// The value of the header `traceparent` (W3C Trace Context) for a request within the current span, if that is exported.
///
/// There is none for a span that is not sampled, so that the other server decides about its own trace.
pub fn traceparent() -> Option<String> {
    let context = Span::current().context();
    let span = context.span();
    let span = span.span_context();
    span.is_sampled().then(|| format!("00-{}-{}-01", span.trace_id(), span.span_id()))
}

/// The attributes of all spans. Later ones replace earlier ones.
fn resource(port: u16) -> Resource {
    let service_name = std::env::var("OTEL_SERVICE_NAME").ok().filter(|name| !name.is_empty());
    let attributes = std::env::var("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let host = gethostname::gethostname().to_string_lossy().into_owned();
    // The default detectors would add these attributes without decoding them.
    Resource::builder_empty()
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_service_name("larder")
        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
        .with_attribute(KeyValue::new("service.instance.id", format!("{host}:{port}")))
        .with_attribute(KeyValue::new("host.name", host))
        .with_attributes(attributes.split(',').filter_map(attribute))
        .with_attributes(service_name.map(|name| KeyValue::new("service.name", name)))
        .build()
}

/// Parses `key=value`. Both are percent-encoded.
fn attribute(text: &str) -> Option<KeyValue> {
    let decoded = |text: &str| percent_decode_str(text.trim()).decode_utf8_lossy().into_owned();
    text.split_once('=').map(|(key, value)| KeyValue::new(decoded(key), decoded(value)))
}

/// Moves the start of spans with the field [`ELAPSED`] back, since `tracing` has no way to set it.
#[derive(Debug)]
struct Backdating(opentelemetry_otlp::SpanExporter);

impl SpanExporter for Backdating {
    async fn export(&self, mut batch: Vec<SpanData>) -> OTelSdkResult {
        for span in &mut batch {
            if let Some(at) = span.attributes.iter().position(|attribute| attribute.key == ELAPSED)
                && let Value::I64(nanos) = span.attributes.remove(at).value
            {
                span.end_time = span.start_time;
                span.start_time -= Duration::from_nanos(nanos.unsigned_abs());
            }
        }
        // `Collector` logs the first failure with its cause. The SDK would log each one.
        let _ = self.0.export(batch).await;
        Ok(())
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.0.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}
