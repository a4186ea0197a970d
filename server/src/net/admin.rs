//! HTTP on `admin-port`: the dashboard, metrics for Prometheus, and health checks.
//!
//! One thread serves all connections. What reads the store runs on another one, so that health checks are answered even
//! while a script holds locks.

mod access;
mod open_connections;
mod rule_changes;

use super::acceptor::{Acceptor, ListeningSocket};
use super::transport::Transport;
use crate::monitoring::{self, HealthProblem, History, KeyNames, PAGE, SAMPLE_INTERVAL, SCRIPT, STYLE};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use larder_engine::Engine;
use larder_engine::endpoint::Endpoint;
use open_connections::{Activity, OpenConnections};
use rule_changes::{FormAction, LocalConnect};
use std::convert::Infallible;
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::{Notify, Semaphore};
use tokio::time::MissedTickBehavior;

type HttpResponse = Response<Full<Bytes>>;

/// The maximum size and number of a request's headers.
const HEADER_BYTES_MAX: usize = 16 << 10;
const HEADERS_MAX: usize = 64;

/// How long a request may wait for data, which a script can lock.
const READ_MAX: Duration = Duration::from_secs(10);

/// How long the thread waits at its end for a reader.
const LAST_READER_MAX: Duration = Duration::from_secs(1);

const JSON: &str = "application/json";

/// The page runs only its own script, and asks no other server for anything. Keys of clients are in it.
const CONTENT_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; \
                              img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'";

/// What a request asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resource {
    Page,
    Style,
    Script,
    /// The samples after the one with this number.
    History(u64),
    Details,
    RuleFields,
    RuleForm(FormAction),
    Metrics,
    Live,
    Ready,
}

impl Resource {
    fn find(path: &str, query: Option<&str>) -> Option<Resource> {
        Some(match path {
            "/" => Resource::Page,
            "/dashboard.css" => Resource::Style,
            "/dashboard.js" => Resource::Script,
            "/data/history" => {
                let after = query.and_then(|query| query.strip_prefix("after="));
                Resource::History(after.and_then(|number| number.parse().ok()).unwrap_or(0))
            }
            "/data/details" => Resource::Details,
            "/data/rule-fields" => Resource::RuleFields,
            "/data/rule-preview" => Resource::RuleForm(FormAction::Preview),
            "/data/rule" => Resource::RuleForm(FormAction::Save),
            "/metrics" => Resource::Metrics,
            "/health/live" => Resource::Live,
            "/health/ready" => Resource::Ready,
            _ => return None,
        })
    }

    /// Whether `metrics-without-password` opens it.
    fn is_for_programs(self) -> bool {
        matches!(self, Resource::Metrics | Resource::Live | Resource::Ready)
    }
}

struct AdminServer {
    engine: Arc<Engine>,
    connect: LocalConnect,
    history: Mutex<History>,
    connections: OpenConnections,
    /// Lets one thread at a time read the store.
    reader: Arc<Semaphore>,
}

/// Serves requests until the node stops.
pub fn run(runtime: Runtime, engine: &Arc<Engine>, listeners: Vec<TcpListener>, connect: LocalConnect, stop: &Notify) {
    runtime.block_on(async {
        let server = Arc::new(AdminServer {
            engine: engine.clone(),
            connect,
            history: Mutex::default(),
            connections: OpenConnections::default(),
            reader: Arc::new(Semaphore::new(1)),
        });
        tokio::spawn(server.clone().take_samples());
        for listener in listeners {
            tokio::spawn(server.clone().accept(listener));
        }
        stop.notified().await;
    });
    runtime.shutdown_timeout(LAST_READER_MAX);
}

impl AdminServer {
    async fn take_samples(self: Arc<Self>) {
        let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            ticks.tick().await;
            self.read(|server| server.history().sample(&server.engine)).await;
        }
    }

    /// Runs a closure that may wait for locks of the store. Returns `None` if that takes too long.
    async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&AdminServer) -> T + Send + 'static,
    ) -> Option<T> {
        let server = self.clone();
        let reading = async {
            let turn = self.reader.clone().acquire_owned().await.ok()?;
            let read = move || {
                // The next one has to wait for this thread, even if its result is no longer needed.
                let _turn = turn;
                read(&server)
            };
            tokio::task::spawn_blocking(read).await.ok()
        };
        tokio::time::timeout(READ_MAX, reading).await.ok().flatten()
    }

    /// Only readers lock it, one at a time.
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn accept(self: Arc<Self>, listener: TcpListener) {
        let (address, mut acceptor) = match (listener.local_addr(), Acceptor::new(ListeningSocket::Tcp(listener), None))
        {
            (Ok(address), Ok(acceptor)) => (address, acceptor),
            (Err(error), _) | (_, Err(error)) => {
                return tracing::error!(%error, "cannot accept connections on admin-port");
            }
        };
        tracing::info!("the dashboard is on http://{address}/, and metrics are on http://{address}/metrics");
        loop {
            if let Some((stream, peer)) = acceptor.accept().await {
                let server = self.clone();
                let ends = (peer, Endpoint::Tcp(address));
                self.connections.add(|activity| tokio::spawn(server.serve(stream, ends, activity)).abort_handle());
            }
        }
    }

    /// Serves one connection until it ends or has been idle for too long.
    async fn serve(self: Arc<Self>, stream: Transport, (peer, local): (Endpoint, Endpoint), activity: Arc<Activity>) {
        let service = service_fn(|request| {
            activity.note();
            self.respond(request, &peer, &local)
        });
        let mut http = http1::Builder::new();
        http.max_buf_size(HEADER_BYTES_MAX).max_headers(HEADERS_MAX);
        tokio::select! {
            // An error means that the client is gone, or has got the status 400 or 431.
            _ = http.serve_connection(TokioIo::new(stream), service) => {}
            () = activity.ended() => {}
        }
    }

    async fn respond(
        self: &Arc<Self>,
        request: Request<Incoming>,
        peer: &Endpoint,
        local: &Endpoint,
    ) -> Result<HttpResponse, Infallible> {
        let resource = Resource::find(request.uri().path(), request.uri().query());
        let is_for_programs = resource.is_some_and(Resource::is_for_programs);
        let methods = if matches!(resource, Some(Resource::RuleForm(_))) { "POST" } else { "GET, HEAD" };
        Ok(match access::check(&self.engine, (peer, local), request.headers(), is_for_programs) {
            Err(refusal) => refusal.reply(),
            Ok(_) if !methods.split(", ").any(|method| method == request.method()) => {
                let mut reply = text_reply(StatusCode::METHOD_NOT_ALLOWED, format!("this path takes {methods}\n"));
                reply.headers_mut().insert(header::ALLOW, HeaderValue::from_static(methods));
                reply
            }
            Ok(_)
                if self.engine.cluster.joining.is_waiting()
                    && !matches!(resource, Some(Resource::Live | Resource::Ready)) =>
            {
                text_reply(StatusCode::SERVICE_UNAVAILABLE, "the node has not joined a cluster yet\n")
            }
            Ok(names) => match resource {
                Some(resource) => self.reply(resource, request, names).await,
                None => text_reply(
                    StatusCode::NOT_FOUND,
                    "not found; this port has / (the dashboard), /metrics, /health/live and /health/ready\n",
                ),
            },
        })
    }

    async fn reply(self: &Arc<Self>, resource: Resource, request: Request<Incoming>, names: KeyNames) -> HttpResponse {
        let read = match resource {
            Resource::Page => return reply(StatusCode::OK, "text/html; charset=utf-8", PAGE.into()),
            Resource::Style => return reply(StatusCode::OK, "text/css; charset=utf-8", STYLE.into()),
            Resource::Script => return reply(StatusCode::OK, "text/javascript; charset=utf-8", SCRIPT.into()),
            Resource::RuleFields => return reply(StatusCode::OK, JSON, monitoring::rule_fields().to_string().into()),
            Resource::RuleForm(action) => return self.reply_to_form(action, request, names).await,
            Resource::Live => return health_reply(&monitoring::live_problems(&self.engine), &[]),
            Resource::Ready => {
                let warnings = monitoring::cluster_warnings(&self.engine);
                return health_reply(&monitoring::ready_problems(&self.engine), &warnings);
            }
            Resource::History(after) => {
                self.read(move |server| (JSON, monitoring::history_since(&server.history(), after).to_string())).await
            }
            Resource::Details => {
                self.read(move |server| {
                    (JSON, monitoring::details(&server.engine, &server.history(), names).to_string())
                })
                .await
            }
            Resource::Metrics => {
                self.read(move |server| (monitoring::CONTENT_TYPE, monitoring::metrics(&server.engine, names))).await
            }
        };
        read.map_or_else(locked_reply, |(content_type, body)| reply(StatusCode::OK, content_type, body.into()))
    }
}

fn locked_reply() -> HttpResponse {
    let text = "the data is locked, probably by a long script; /health/live still responds\n";
    text_reply(StatusCode::SERVICE_UNAVAILABLE, text)
}

fn reply(status: StatusCode, content_type: &'static str, body: Bytes) -> HttpResponse {
    let mut reply = Response::new(Full::new(body));
    *reply.status_mut() = status;
    let headers = reply.headers_mut();
    for (name, value) in [
        (header::CONTENT_TYPE, content_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::CONTENT_SECURITY_POLICY, CONTENT_POLICY),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "no-referrer"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    reply
}

fn text_reply(status: StatusCode, text: impl Into<Bytes>) -> HttpResponse {
    reply(status, "text/plain; charset=utf-8", text.into())
}

fn health_reply(problems: &[HealthProblem], warnings: &[HealthProblem]) -> HttpResponse {
    let status = if problems.is_empty() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    reply(status, JSON, format!("{}\n", monitoring::health_json(problems, warnings)).into())
}
