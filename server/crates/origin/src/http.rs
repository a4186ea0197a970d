//! HTTP origins: one GET for each key, over connections that are kept alive.

use crate::cache_control::{Lifetime, ResponseNote};
use crate::config::OriginFileProblem;
use crate::error::{FailureKind, LoadError, causes, is_tls};
use crate::loader::{LoadRequest, Loaded, Value};
use crate::pattern::push_percent_encoded;
use http_body_util::{BodyExt, Empty};
use hyper::body::{Body, Bytes, Incoming};
use hyper::header::{AGE, AUTHORIZATION, CACHE_CONTROL, ETAG, HeaderValue, IF_NONE_MATCH};
use hyper::{HeaderMap, Request, Uri, header};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Longer `ETag`s are ignored.
const ETAG_MAX: usize = 128;

pub(crate) struct HttpOrigin {
    client: Client<HttpsConnector<HttpConnector>, Empty<Bytes>>,
    /// The URL that paths are appended to, without a slash at its end.
    base: String,
    authorization: Option<HeaderValue>,
}

impl HttpOrigin {
    pub(crate) fn new(
        url: &str,
        authorization: Option<&str>,
        ca_file: Option<&Path>,
        connections: usize,
    ) -> Result<HttpOrigin, OriginFileProblem> {
        if url.contains(['{', '}', '?', '#']) {
            return Err(OriginFileProblem::Invalid(
                "the address is fixed; parts of keys and a query string belong in the path",
            ));
        }
        let uri: Uri = url.parse().map_err(|_| OriginFileProblem::Url)?;
        let authority = uri.authority().filter(|it| !it.host().is_empty()).ok_or(OriginFileProblem::Url)?;
        if authority.as_str().contains('@') {
            return Err(OriginFileProblem::Invalid(
                "an HTTP origin logs in with authorization-env or authorization-file",
            ));
        }
        if authority.as_str() != authority.host() && authority.port().is_none() {
            return Err(OriginFileProblem::Url);
        }
        let authorization = authorization.map(HeaderValue::from_str).transpose();
        let authorization =
            authorization.map_err(|_| OriginFileProblem::Invalid("the authorization must be one line of text"))?;
        let roots = if url.starts_with("https:") { trusted(ca_file)? } else { rustls::RootCertStore::empty() };
        #[expect(deprecated, reason = "ring has no post-quantum algorithms, but needs only a C compiler")]
        let tls = rustls::ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
            .with_safe_default_protocol_versions()
            .expect("ring supports the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(connections)
            .build(HttpsConnector::from((tcp, tls)));
        Ok(HttpOrigin { client, base: url.trim_end_matches('/').to_owned(), authorization })
    }

    pub(crate) async fn load(&self, load: &LoadRequest, parts: &[String]) -> Result<Loaded, LoadError> {
        let (source, notes) = (&load.source, &load.source.notes);
        let path = source.request.render(|path, part| push_percent_encoded(path, &parts[part]));
        let mut request = Request::get(format!("{}{path}", self.base))
            .header(header::USER_AGENT, concat!("larder/", env!("CARGO_PKG_VERSION")))
            .header(header::ACCEPT_ENCODING, "identity");
        if let Some(authorization) = &self.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(traceparent) = larder_traces::traceparent() {
            request = request.header("traceparent", traceparent);
        }
        let known = load.old_value.as_ref().zip(notes.get(&load.key)).and_then(|(value, note)| {
            let (etag, _) = note.etag.filter(|(_, hash)| *hash == notes.hash(value))?;
            Some((value, etag, note.lifetime))
        });
        if let Some((_, etag, _)) = &known {
            request = request.header(IF_NONE_MATCH, &**etag);
        }
        let request = request.body(Empty::new()).map_err(|error| failure(FailureKind::Unreachable, &error))?;
        let response = self.client.request(request).await.map_err(|error| match error.is_connect() {
            _ if is_tls(&error) => failure(FailureKind::Tls, &error),
            true => failure(FailureKind::Unreachable, &error),
            false => failure(FailureKind::Disconnected, &error),
        })?;
        let (head, body) = response.into_parts();
        let etag = head.headers.get(ETAG).filter(|etag| etag.len() <= ETAG_MAX).map(|etag| etag.as_bytes().into());
        let stated = stated_lifetime(&head.headers);
        let (value, etag, lifetime) = match (head.status.as_u16(), known) {
            (200, _) if head.headers.get(header::CONTENT_ENCODING).is_some_and(|name| name != "identity") => {
                return Err(LoadError::new(FailureKind::Type, "the body is compressed"));
            }
            (200, _) => (Some(read_body(body, source.size_max).await?), etag, stated),
            (304, Some((value, etag, before))) => (Some(value.clone()), Some(etag), stated.or(Some(before))),
            (404, _) => {
                // The body is only read so that the connection can be used again.
                let _ = read_body(body, source.size_max).await;
                (None, None, stated)
            }
            (status, _) => return Err(status_error(status)),
        };
        let mut lifetime = Lifetime { has_etag: etag.is_some(), ..lifetime.unwrap_or_default() };
        let etag = etag.zip(value.as_ref()).map(|(etag, value)| (etag, notes.hash(value)));
        notes.set(&load.key, ResponseNote { lifetime, etag });
        let age = head.headers.get(AGE).and_then(|age| age.to_str().ok()?.parse().ok()).unwrap_or(0);
        lifetime.ttl = lifetime.ttl.map(|ttl| ttl.saturating_sub(Duration::from_secs(age)));
        Ok(Loaded { value: value.map(Value::String), lifetime })
    }
}

/// Whether a text can follow the address in a URL without changing it.
pub(crate) fn is_path(text: &str) -> bool {
    text.starts_with('/') && !text.contains('#') && text.parse::<Uri>().is_ok()
}

/// The certificates in a file, or else those of the system.
fn trusted(ca_file: Option<&Path>) -> Result<rustls::RootCertStore, OriginFileProblem> {
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(match ca_file {
        Some(path) => {
            let text = std::fs::read(path).map_err(|error| OriginFileProblem::Unreadable(path.to_owned(), error))?;
            CertificateDer::pem_slice_iter(&text).flatten().collect()
        }
        None => rustls_native_certs::load_native_certs().certs,
    });
    if roots.is_empty() {
        return Err(OriginFileProblem::Invalid(
            "there are no trusted CA certificates; set ca-file to a PEM file that has some",
        ));
    }
    Ok(roots)
}

fn stated_lifetime(headers: &HeaderMap) -> Option<Lifetime> {
    let lines: Vec<_> =
        headers.get_all(CACHE_CONTROL).iter().map(|it| String::from_utf8_lossy(it.as_bytes())).collect();
    (!lines.is_empty()).then(|| Lifetime::parse(&lines.join(",")))
}

async fn read_body(mut body: Incoming, size_max: usize) -> Result<Vec<u8>, LoadError> {
    let mut bytes = Vec::new();
    while body.size_hint().lower().saturating_add(bytes.len() as u64) <= size_max as u64 {
        let Some(frame) = body.frame().await else { return Ok(bytes) };
        if let Some(data) = frame.map_err(|error| failure(FailureKind::Disconnected, &error))?.data_ref() {
            bytes.extend_from_slice(data);
        }
    }
    Err(LoadError::new(FailureKind::TooLarge, format_args!("{size_max} bytes")))
}

fn status_error(status: u16) -> LoadError {
    let kind = match status {
        300..=303 | 307 | 308 => FailureKind::Redirect,
        401 => FailureKind::Login,
        429 | 500..=599 => FailureKind::Unavailable,
        _ => FailureKind::Status,
    };
    LoadError::new(kind, format_args!("HTTP {status}"))
}

fn failure(kind: FailureKind, error: &(dyn std::error::Error + 'static)) -> LoadError {
    LoadError::from(kind).caused_by(causes(error).last().unwrap_or(error))
}
