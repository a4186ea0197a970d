//! HTTP origins: one GET for each key, over connections that are kept alive.

mod body;
mod redirect;

use crate::cache_control::{self, Arrival, Freshness, Lifetime, ResponseNote, Revalidation, Validator};
use crate::config::OriginFileProblem;
use crate::error::{FailureKind, LoadError, causes, describe, is_tls};
use crate::load::{LoadRequest, Loaded, Value};
use http_body_util::Empty;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::{HeaderMap, Request, Response, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use larder_tls::authorities::Authorities;
use larder_tls::context::anonymous_config;
use larder_tls::error::TlsConfigProblem;
use larder_tls::pem::PemFile;
use larder_tls::verifier::ServerCheck;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::path::Path;
use std::sync::Arc;
use std::time::{Instant, SystemTime};
use tower_service::Service;

/// The most redirects that one load follows.
const REDIRECTS_MAX: usize = 5;
/// Keeps a part of a key within one segment of the path, or one value of the query.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b':');

type HttpClient = Client<HttpsConnector<HttpConnector>, Empty<Bytes>>;

pub(crate) struct HttpOrigin {
    client: Mutex<HttpClient>,
    connections: usize,
    connector: HttpsConnector<HttpConnector>,
    /// The configured URL. Its path comes before those of the keys.
    url: Uri,
    /// The scheme, host and port of that URL, to which all requests go.
    address: String,
    /// The headers of every request. Some are secret.
    headers: HeaderMap,
}

impl HttpOrigin {
    pub(crate) fn new(
        url: &str,
        mut headers: HeaderMap,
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
        let address = format!("{}://{authority}", uri.scheme_str().ok_or(OriginFileProblem::Url)?);
        let user_agent = HeaderValue::from_static(concat!("larder/", env!("CARGO_PKG_VERSION")));
        headers.entry(header::USER_AGENT).or_insert(user_agent);
        headers.entry(header::ACCEPT_ENCODING).or_insert(HeaderValue::from_static("gzip"));
        let authorities = if url.starts_with("https:") { trusted(ca_file)? } else { Authorities::default() };
        let tls = anonymous_config(ServerCheck::AuthorityAndHost(Arc::new(authorities)));
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        let connector = HttpsConnector::from((tcp, tls));
        let client = Mutex::new(new_client(&connector, connections));
        Ok(HttpOrigin { client, connections, connector, url: uri, address, headers })
    }

    /// Closes the idle connections. After a failover that closes nothing, each would cost a load its whole time.
    pub(crate) fn give_up_connections(&self) {
        *self.client.lock() = new_client(&self.connector, self.connections);
    }

    /// Connects and shakes hands, without a request. The caller limits the time.
    pub(crate) async fn check(&self) -> Result<(), LoadError> {
        let mut connector = self.connector.clone();
        let connected = match std::future::poll_fn(|cx| connector.poll_ready(cx)).await {
            Ok(()) => connector.call(self.url.clone()).await.map(drop),
            Err(error) => Err(error),
        };
        connected.map_err(|error| connect_failure(&*error))
    }

    pub(crate) async fn load(&self, load: &LoadRequest, parts: &[String]) -> Result<Loaded, LoadError> {
        let (source, notes) = (&load.source, &load.source.notes);
        let _place = source.origin.limits.places.take().await;
        let key_path = source.request.render(|path, part| path.extend(utf8_percent_encode(&parts[part], ESCAPED)));
        let mut path = format!("{}{key_path}", self.url.path().trim_end_matches('/'));
        let mut stored = load.old_value.as_deref().zip(notes.get(&load.key).and_then(|note| note.revalidation));
        let mut redirects: Vec<Lifetime> = Vec::new();
        let mut is_temporary = false;
        loop {
            let known = stored.as_ref().filter(|(value, it)| it.hash == notes.hash((path.as_str(), *value)));
            let sent = Instant::now();
            let arrival = || Arrival { time: SystemTime::now(), delay: sent.elapsed() };
            let (head, incoming) = self.get(&path, known.map(|(_, it)| &it.validator)).await?.into_parts();
            let headers = &head.headers;
            let mut freshness = Freshness::of(headers);
            let mut validator = Validator::of(headers, SystemTime::now());
            let value = match (head.status.as_u16(), known) {
                (200 | 203 | 204, _) => Some(body::read(incoming, headers, source.size_max).await?),
                (304, Some((value, before))) if before.validator.is_confirmed_by(headers) => {
                    freshness = before.freshness.updated_by(headers);
                    validator = Some(before.validator.clone());
                    Some(value.to_vec())
                }
                // The origin has another version, so the request is repeated without its condition.
                (304, Some(_)) => {
                    stored = None;
                    continue;
                }
                (404 | 410, _) => {
                    body::discard(incoming, source.size_max).await;
                    None
                }
                (status @ (301..=303 | 307 | 308), _) => {
                    let refusal = |why: &str| LoadError::new(FailureKind::Redirect, format!("HTTP {status}, {why}"));
                    if redirects.len() == REDIRECTS_MAX {
                        return Err(refusal("too many in a row"));
                    }
                    let location = headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
                    let location = location.ok_or_else(|| refusal("no valid Location"))?;
                    path = redirect::resolve(&self.url, &path, location)
                        .ok_or_else(|| refusal("not to a path on the same scheme, host and port"))?;
                    let lifetime = freshness.lifetime(headers, arrival());
                    is_temporary |= lifetime.ttl.is_none() && !matches!(status, 301 | 308);
                    redirects.push(lifetime);
                    body::discard(incoming, source.size_max).await;
                    continue;
                }
                (status, _) => return Err(status_error(status, headers)),
            };
            let revalidation = validator.zip(value.as_deref()).map(|(validator, value)| {
                Box::new(Revalidation { validator, hash: notes.hash((path.as_str(), value)), freshness })
            });
            let rule_ttl = if value.is_some() { source.ttl } else { source.negative_ttl };
            let own = Lifetime { has_etag: revalidation.is_some(), ..freshness.lifetime(headers, arrival()) };
            let own = if is_temporary { own.capped_at(rule_ttl) } else { own };
            let lifetime = redirects.iter().fold(own, |lifetime, redirect| lifetime.limited_by(redirect, rule_ttl));
            notes.set(&load.key, ResponseNote { lifetime, revalidation });
            return Ok(Loaded { value: value.map(Value::String), lifetime });
        }
    }

    /// Sends one request. `path` includes the query string.
    async fn get(&self, path: &str, validator: Option<&Validator>) -> Result<Response<Incoming>, LoadError> {
        let request = Request::get(format!("{}{path}", self.address)).body(Empty::new());
        let mut request = request.map_err(|error| failure(FailureKind::Unreachable, &error))?;
        *request.headers_mut() = self.headers.clone();
        if let Some(traceparent) = larder_traces::traceparent().and_then(|text| HeaderValue::from_str(&text).ok()) {
            request.headers_mut().insert("traceparent", traceparent);
        }
        if let Some((name, value)) = validator.and_then(Validator::condition) {
            request.headers_mut().insert(name, value);
        }
        let response = self.client.lock().request(request);
        response.await.map_err(|error| match error.is_connect() || is_tls(&error) {
            true => connect_failure(&error),
            false => failure(FailureKind::Disconnected, &error),
        })
    }
}

fn new_client(connector: &HttpsConnector<HttpConnector>, connections: usize) -> HttpClient {
    let mut builder = Client::builder(TokioExecutor::new());
    builder.pool_timer(TokioTimer::new()).pool_max_idle_per_host(connections).build(connector.clone())
}

/// Whether a text can follow the address in a URL without changing it.
pub(crate) fn is_path(text: &str) -> bool {
    text.starts_with('/') && !text.contains('#') && text.parse::<Uri>().is_ok()
}

/// The certificates in a file, or else those of the system.
fn trusted(ca_file: Option<&Path>) -> Result<Authorities, OriginFileProblem> {
    if let Some(path) = ca_file {
        return PemFile::read(path).and_then(|file| Authorities::of_file(&file)).map_err(|problem| match problem {
            TlsConfigProblem::Unreadable(path, error) => OriginFileProblem::Unreadable(path, error),
            problem => OriginFileProblem::Certificates(Box::new(problem.of("ca-file"))),
        });
    }
    let authorities = Authorities::for_servers(rustls_native_certs::load_native_certs().certs);
    if authorities.is_empty() {
        return Err(OriginFileProblem::Invalid(
            "there are no trusted CA certificates; set ca-file to a PEM file that has some",
        ));
    }
    Ok(authorities)
}

fn status_error(status: u16, headers: &HeaderMap) -> LoadError {
    let kind = match status {
        401 => FailureKind::Login,
        429 | 500..=599 => FailureKind::Unavailable,
        _ => FailureKind::Status,
    };
    let mut error = LoadError::new(kind, format_args!("HTTP {status}"));
    error.is_refusal = matches!(status, 400..=499) && !matches!(status, 408 | 429);
    if kind == FailureKind::Unavailable {
        error.retry_after = cache_control::retry_after(headers, SystemTime::now());
    }
    error
}

fn connect_failure(error: &(dyn std::error::Error + 'static)) -> LoadError {
    failure(if is_tls(error) { FailureKind::Tls } else { FailureKind::Unreachable }, error)
}

fn failure(kind: FailureKind, error: &(dyn std::error::Error + 'static)) -> LoadError {
    let cause = causes(error).find(|cause| cause.is::<rustls::Error>()).or_else(|| causes(error).last());
    LoadError::from(kind).caused_by(describe(cause.unwrap_or(error)))
}
