//! The HTTP client for the collector. It blocks, and runs on the exporter's own thread.

use crate::ExportError;
use larder_tls::authorities::Authorities;
use larder_tls::https;
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use ureq::Agent;
use ureq::http::Uri;

/// The path that the OTLP specification gives to traces.
const TRACES_PATH: &str = "/v1/traces";

/// The time limit of a request; the default of the specification.
const REQUEST_MAX: Duration = Duration::from_secs(10);

/// A collector's reply has a few counters at most.
const REPLY_BYTES_MAX: u64 = 64 * 1024;

#[derive(Debug)]
pub struct Collector {
    /// Where spans are posted.
    pub url: String,
    agent: Agent,
    /// Whether the last request has failed. Only changes are logged.
    is_failing: AtomicBool,
}

impl Collector {
    pub fn new(endpoint: &str) -> Result<Collector, ExportError> {
        let url = traces_url(endpoint)?;
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .proxy(None)
            .max_redirects(0)
            .timeout_global(Some(REQUEST_MAX));
        let agent = if url.starts_with("https:") {
            https::agent(config.build(), system_authorities()?)
        } else {
            config.build().new_agent()
        };
        Ok(Collector { url, agent, is_failing: AtomicBool::new(false) })
    }

    fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (head, spans) = request.into_parts();
        let (head, mut body) = self.agent.run(Request::from_parts(head, &spans[..]))?.into_parts();
        Ok(Response::from_parts(head, body.with_config().limit(REPLY_BYTES_MAX).read_to_vec()?.into()))
    }

    fn log_change(&self, result: &Result<Response<Bytes>, ureq::Error>) {
        let failure = match result {
            Ok(reply) if reply.status().is_success() => None,
            Ok(reply) => Some(format!("HTTP {}", reply.status())),
            Err(error) => Some(error.to_string()),
        };
        match (self.is_failing.swap(failure.is_some(), Relaxed), failure) {
            (false, Some(error)) => tracing::warn!(
                url = self.url,
                error,
                "spans are lost until the collector accepts them; otlp-endpoint must be its OTLP/HTTP port, usually 4318"
            ),
            (true, None) => tracing::info!(url = self.url, "the collector is accepting spans again"),
            _ => {}
        }
    }
}

#[async_trait::async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let result = self.exchange(request);
        self.log_change(&result);
        Ok(result?)
    }
}

/// Appends the path for traces, unless the endpoint ends with it. Vendors document both forms.
fn traces_url(endpoint: &str) -> Result<String, ExportError> {
    let uri: Uri = endpoint.parse().map_err(|_| ExportError::InvalidUrl)?;
    let (Some(scheme @ ("http" | "https")), Some(authority), None) = (uri.scheme_str(), uri.authority(), uri.query())
    else {
        return Err(ExportError::InvalidUrl);
    };
    if authority.as_str().contains('@') {
        return Err(ExportError::CredentialsInUrl);
    }
    if authority.host().is_empty() || authority.as_str() != authority.host() && authority.port().is_none() {
        return Err(ExportError::InvalidUrl);
    }
    let base = uri.path().trim_end_matches('/').trim_end_matches(TRACES_PATH);
    Ok(format!("{scheme}://{authority}{base}{TRACES_PATH}"))
}

fn system_authorities() -> Result<Authorities, ExportError> {
    let authorities = Authorities::for_servers(rustls_native_certs::load_native_certs().certs);
    if authorities.is_empty() {
        return Err(ExportError::NoAuthorities);
    }
    Ok(authorities)
}
