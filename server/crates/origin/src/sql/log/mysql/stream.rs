//! The connection that reads the log as a replica does. It is the only user of its driver.

use super::events::{EventDecoder, RawEvent, TAGGED_GTID};
use super::prerequisites::unusable_address;
use super::rows::uuid;
use super::server::{DENIED, IDENTITY, LogStatus, Server, split_position};
use crate::error::{FailureKind, LoadError, describe, is_tls};
use crate::sql::log::{LogError, LogEvent, LogSettings, LogStream};
use crate::sql::tls::{TlsSettings, system_authorities, valid_authorities};
use futures_util::StreamExt;
use mysql_async::binlog::events::{Event, GtidEvent};
use mysql_async::prelude::Queryable;
use mysql_async::{BinlogStream, BinlogStreamRequest, ClientIdentity, Conn, DriverError, Error, IoError};
use mysql_async::{Opts, OptsBuilder, SslOpts};
use sqlx::mysql::{MySqlConnectOptions, MySqlSslMode};
use std::hash::{BuildHasher, RandomState};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;
use tokio::time::{Instant, timeout_at};

/// Asks for a heartbeat every half second, and for MariaDB's GTIDs. MySQL ends another replica's connection only if that has
/// the same UUID.
const SET_UP: &str = "SET @master_heartbeat_period = 500000000, @source_heartbeat_period = 500000000, \
    @mariadb_slave_capability = 4, @slave_uuid = UUID(), @replica_uuid = @slave_uuid";

/// A stream without even a heartbeat for this long counts as cut.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// The driver needs a CA even when it verifies nothing. It is never trusted, and nobody has its key.
const PLACEHOLDER_CA: &str = "-----BEGIN CERTIFICATE-----
MIIBQDCB86ADAgECAhQnTqdg3xlyglsRoqOZ9AQ3zhlRWTAFBgMrZXAwFjEUMBIG
A1UEAwwLcGxhY2Vob2xkZXIwHhcNMjYxMjI2MjAzMDAyWhcNMjYxMjI3MjAzMDAy
WjAWMRQwEgYDVQQDDAtwbGFjZWhvbGRlcjAqMAUGAytlcAMhAO4SzyQA5Tfvgx5s
s91Ah37hPz0DpgOHlJNigaFnKNhVo1MwUTAdBgNVHQ4EFgQUACWYTWvHeAOpRi91
HO93K5Lz670wHwYDVR0jBBgwFoAUACWYTWvHeAOpRi91HO93K5Lz670wDwYDVR0T
AQH/BAUwAwEB/zAFBgMrZXADQQApOrF12Tq8JdPvwlJau4ucj1UKQcIAjay60BeE
/ajlsafiRdZGOGXH0yeVnDcXx6YYDyimU+Wg8i4p1DocI6MM
-----END CERTIFICATE-----
";

/// For `VERIFY_CA`, the driver excuses an error whose text has this word. The text of rustls has only the expected name, and
/// it checks that name after the chain. So expecting this name verifies the chain alone.
const EXCUSED_NAME: &str = "NotValidForName.invalid";

/// The options of the loads' driver, for this one.
pub(super) struct StreamAddress {
    options: OptsBuilder,
    mode: MySqlSslMode,
    tls: SslOpts,
}

impl StreamAddress {
    /// `parsed` has the mode that follows from the URL and the CA file.
    pub(super) fn new(
        settings: &LogSettings,
        parsed: &MySqlConnectOptions,
        url_options: &TlsSettings<'_>,
    ) -> Result<StreamAddress, LogError> {
        let password = settings.password.clone().or_else(|| {
            let rest = settings.url.split_once("://")?.1.split(['?', '#']).next()?;
            Opts::from_url(&format!("mysql://{rest}")).ok()?.pass().map(str::to_owned)
        });
        let socket = parsed.get_socket().map(|path| path.to_string_lossy().into_owned());
        // The driver has no TLS on Unix sockets.
        let mode = if socket.is_some() { MySqlSslMode::Disabled } else { parsed.get_ssl_mode() };
        let options = OptsBuilder::default()
            .ip_or_hostname(parsed.get_host().trim_matches(['[', ']']))
            .tcp_port(parsed.get_port())
            .socket(socket)
            .prefer_socket(false)
            .user(Some(parsed.get_username()))
            .pass(password)
            .max_allowed_packet(Some(1 << 30));
        let file = |names: &[&str]| url_options.option(names).map(PathBuf::from);
        let is_verifying = matches!(mode, MySqlSslMode::VerifyCa | MySqlSslMode::VerifyIdentity);
        let authorities = match settings.ca_file.clone().or_else(|| file(&["sslca", "ssl-ca"])) {
            _ if !is_verifying => Some(PLACEHOLDER_CA.as_bytes().to_vec()),
            Some(path) => larder_base::text_file::read_raw(&path).ok().map(|text| valid_authorities(&text)),
            None => system_authorities().ok(),
        };
        let authorities = authorities.ok_or_else(|| LogError::Missing(unusable_address()))?;
        let identity = file(&["sslcert", "ssl-cert"]).zip(file(&["sslkey", "ssl-key"]));
        let tls = SslOpts::default()
            .with_disable_built_in_roots(true)
            .with_root_certs(vec![authorities.into()])
            .with_client_identity(identity.map(|(chain, key)| ClientIdentity::new(chain.into(), key.into())))
            .with_danger_accept_invalid_certs(!is_verifying)
            .with_danger_skip_domain_validation(matches!(mode, MySqlSslMode::VerifyCa))
            .with_danger_tls_hostname_override(url_options.option(&["tls-sni-servername"]));
        Ok(StreamAddress { options, mode, tls })
    }

    async fn connect(&self) -> Result<Conn, Error> {
        let open = |tls: Option<SslOpts>| Conn::new(self.options.clone().ssl_opts(tls));
        let tls = (!matches!(self.mode, MySqlSslMode::Disabled)).then(|| self.tls.clone());
        match (open(tls).await, self.mode) {
            (Err(Error::Driver(DriverError::NoClientSslFlagFromServer)), MySqlSslMode::Preferred) => open(None).await,
            (Err(error), MySqlSslMode::VerifyCa) if is_tls(&error) => {
                open(Some(self.tls.clone().with_danger_tls_hostname_override(Some(EXCUSED_NAME)))).await
            }
            (result, _) => result,
        }
    }

    /// Connects to the same server as `server`, and asks for its log from `start` on.
    pub(super) async fn request(&self, server: &Server, start: &LogStatus) -> Result<BinlogStream, LogError> {
        let (_, offset) = split_position(start.position);
        if u32::try_from(offset).is_err() {
            let why = "the file of the binary log has outgrown 4 GiB, and is about to be rotated";
            return Err(LogError::Failed(LoadError::new(FailureKind::Unavailable, why)));
        }
        self.send(server, new_request().with_filename(start.file.as_bytes()).with_pos(offset)).await
    }

    /// Finds out whether the user may read the log.
    pub(super) async fn try_out(&self, server: &mut Server) -> Result<(), LogError> {
        // The server checks the right before it answers, and ends a stream that does not block at the end of the log.
        let (file, offset) = match server.log_status().await {
            Ok(end) => (end.file, split_position(end.position).1),
            Err(LogError::Missing(_)) => ("none".to_owned(), 4),
            Err(error) => return Err(error),
        };
        let request = new_request().with_filename(file.as_bytes()).with_pos(offset).with_non_blocking();
        self.send(server, request).await.map(drop)
    }

    async fn send(&self, server: &Server, request: BinlogStreamRequest<'_>) -> Result<BinlogStream, LogError> {
        let mut connection = self.connect().await.map_err(|error| failure(&error, FailureKind::Unreachable))?;
        let cut = |error: Error| failure(&error, FailureKind::Disconnected);
        connection.query_drop(SET_UP).await.map_err(cut)?;
        let identity: Option<Vec<u8>> = connection.query_first(format!("SELECT {IDENTITY}")).await.map_err(cut)?;
        server.endpoint.expect_identity(&String::from_utf8_lossy(&identity.unwrap_or_default()))?;
        connection.get_binlog_stream(request).await.map_err(|error| match error {
            Error::Server(refusal) if DENIED.contains(&refusal.code) => {
                LogError::Missing(server.missing_right("read the binary log", "REPLICATION SLAVE", "*.*"))
            }
            error => cut(error),
        })
    }
}

/// MariaDB ends the connection of a replica with the same server id. So the id is random, and far above the usual ones.
fn new_request<'a>() -> BinlogStreamRequest<'a> {
    BinlogStreamRequest::new(RandomState::new().hash_one(()) as u32 | (1 << 31))
}

/// `otherwise` is the kind of an error that says nothing more.
fn failure(error: &Error, otherwise: FailureKind) -> LogError {
    let named: LoadError = match error {
        Error::Server(refusal) if refusal.state == "28000" => FailureKind::Login.into(),
        Error::Server(refusal) => LoadError::new(otherwise, format_args!("error {}", refusal.code)),
        Error::Driver(DriverError::NoClientSslFlagFromServer) | Error::Io(IoError::Tls(_)) => FailureKind::Tls.into(),
        _ if is_tls(error) => FailureKind::Tls.into(),
        _ => LoadError::from(otherwise),
    };
    LogError::Failed(named.caused_by(describe(error)))
}

pub(crate) struct MysqlStream {
    events: BinlogStream,
    decoder: EventDecoder,
    heard: Instant,
    /// Tells the control connection that the stream exists.
    _token: Arc<()>,
}

impl MysqlStream {
    pub(super) fn new(events: BinlogStream, decoder: EventDecoder, token: Arc<()>) -> MysqlStream {
        MysqlStream { events, decoder, heard: Instant::now(), _token: token }
    }

    async fn receive(&mut self) -> Result<Event, LogError> {
        let deadline = self.heard + SILENCE_MAX;
        // The driver panics on an event that is shorter than its header says, and on an unknown kind of compression.
        let next = std::future::poll_fn(|context| {
            match catch_unwind(AssertUnwindSafe(|| self.events.poll_next_unpin(context))) {
                Ok(poll) => poll.map(Some),
                Err(_) => Poll::Ready(None),
            }
        });
        let cut = |why: &str| LogError::Failed(LoadError::new(FailureKind::Disconnected, why));
        match timeout_at(deadline, next).await {
            Ok(Some(Some(event))) => event.map_err(|error| failure(&error, FailureKind::Disconnected)),
            Ok(Some(None)) => Err(cut("the server has ended the binary log")),
            Ok(None) => Err(LogError::Unreadable("a malformed event".to_owned())),
            Err(_) => Err(cut("the binary log has gone silent")),
        }
    }
}

impl LogStream for MysqlStream {
    async fn next(&mut self) -> Result<LogEvent, LogError> {
        loop {
            if let Some(event) = self.decoder.pop() {
                return Ok(event);
            }
            // Events that are buffered never wait for the socket, and would keep the thread from its other tasks.
            tokio::task::coop::consume_budget().await;
            let event = self.receive().await?;
            self.heard = Instant::now();
            let header = event.header();
            let kind = header.event_type_raw();
            let gtid = if kind == TAGGED_GTID { Some(tagged_gtid(&event)?) } else { None };
            let data = gtid.as_ref().map_or(event.data(), |gtid| gtid.as_bytes());
            self.decoder.read(&RawEvent { kind, flags: header.flags_raw(), end: header.log_pos(), data })?;
        }
    }
}

fn tagged_gtid(event: &Event) -> Result<String, LogError> {
    let Ok(Ok(gtid)) = catch_unwind(AssertUnwindSafe(|| event.read_event::<GtidEvent>())) else {
        return Err(LogError::Unreadable("a GTID with a tag".to_owned()));
    };
    let tag = gtid.tag().map(|tag| format!(":{tag}")).unwrap_or_default();
    Ok(format!("{}{tag}:{}", uuid(gtid.sid()), gtid.gno()))
}
