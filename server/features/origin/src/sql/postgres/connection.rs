//! The one client for PostgreSQL, which serves loads, `LISTEN`, the catalog and the replication stream.
//!
//! It speaks the simple protocol. A request is a text of statements. For each, the server sends the columns (`T`), rows
//! of text (`D`) and a completion (`C`), until one fails (`E`). `ReadyForQuery` (`Z`) ends every answer. A caller may stop
//! reading at any time, also by dropping a future, and the next request skips the rest. Notifications (`A`) arrive between
//! any two messages. `START_REPLICATION` is answered by `W`, after which the caller takes over the [`Wire`].
//!
//! `tokio-postgres` cannot take its place: it hides the column types of text results, has no replication mode, and cannot
//! refuse a login method, as `require_auth` demands.

use super::address::{PostgresAddress, PostgresHost, ServerKind};
use super::login::log_in;
use super::wire::{HEADER_BYTES, Wire};
use crate::sql::failures::SqlError;
use crate::sql::socket::{self, NO_TLS, ServerSocket, Socket, SocketAddress, tls_error};
use crate::sql::tls::TlsMode;
use postgres_iterator::FallibleIterator;
use postgres_protocol::message::backend::{DataRowBody, Message};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Version 3.0 of the protocol.
const PROTOCOL: [u8; 4] = [0, 3, 0, 0];
/// The message that asks for TLS.
const TLS_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];
/// The start of the message that cancels a query.
const CANCEL_REQUEST: [u8; 4] = [4, 210, 22, 46];

pub(in crate::sql) struct PostgresConnection {
    wire: Wire,
    /// The way to the same server, for [`PostgresConnection::cancel`].
    route: (Arc<PostgresHost>, SocketAddress, TlsMode),
    /// What names this session in a cancel request.
    cancel_key: Vec<u8>,
    /// Whether the last answer has left a transaction open.
    is_in_transaction: bool,
    /// Whether the last answer has been read to its end.
    is_ready: bool,
    /// Those of the current statement.
    columns: Arc<[PgColumn]>,
    /// `None` unless this client listens. A pooler may pass on the notifications of another one.
    notifications: Option<VecDeque<Notification>>,
}

pub(in crate::sql) struct PgColumn {
    pub(in crate::sql) name: String,
    /// The OID of its type.
    pub(in crate::sql) oid: u32,
}

pub(in crate::sql) struct PgRow {
    pub(in crate::sql) columns: Arc<[PgColumn]>,
    body: DataRowBody,
    /// Where each value is in the body.
    values: Vec<Option<Range<usize>>>,
}

impl PgRow {
    pub(super) fn bytes(&self) -> usize {
        self.body.buffer().len()
    }

    /// `None` for NULL.
    pub(in crate::sql) fn value(&self, at: usize) -> Option<&[u8]> {
        self.body.buffer().get(self.values.get(at)?.clone()?)
    }
}

pub(in crate::sql) struct Notification {
    pub(in crate::sql) channel: String,
    pub(in crate::sql) payload: String,
}

pub(super) enum AnswerPart {
    Row(PgRow),
    /// A statement has succeeded.
    Completion,
}

impl PostgresConnection {
    /// Connects with only such startup parameters as a pooler accepts.
    pub(in crate::sql) async fn open(address: &PostgresAddress) -> Result<PostgresConnection, SqlError> {
        let name = address.application_name.as_str();
        let mut parameters = vec![("application_name", name), ("TimeZone", "UTC")];
        parameters.extend(address.date_style.as_deref().map(|style| ("DateStyle", style)));
        PostgresConnection::open_with(address, &parameters).await
    }

    /// Connects to the first host that is of the wanted kind.
    pub(in crate::sql) async fn open_with(
        address: &PostgresAddress,
        parameters: &[(&str, &str)],
    ) -> Result<PostgresConnection, SqlError> {
        let startup = startup_message(address, parameters);
        let open_as = async |kind: ServerKind| {
            let attempt = async |host: &Arc<PostgresHost>| {
                PostgresConnection::open_host(&address.user, host, &startup).await?.require(kind).await
            };
            // The state of a handshake is too large for the future of every load.
            Box::pin(address.hosts.connect(attempt)).await
        };
        match (open_as(address.wanted[0]).await, address.wanted.get(1)) {
            (Err(error), Some(second)) if !error.is_refused_login() => open_as(*second).await,
            (result, _) => result,
        }
    }

    /// Connects in the host's TLS mode, or else in its fallback if TLS or its absence may be the reason for the failure.
    async fn open_host(user: &str, host: &Arc<PostgresHost>, startup: &[u8]) -> Result<PostgresConnection, SqlError> {
        let attempt = |mode: TlsMode| PostgresConnection::attempt(user, host, mode, startup);
        let fallback = match (attempt(host.tls.mode).await, host.tls.fallback) {
            (Err(SqlError::Tls(error)), Some(TlsMode::Disable)) => {
                let text = "TLS to the database has failed, so the link is plaintext; sslmode=require prevents that";
                host.plaintext_warning.call_once(|| tracing::warn!(host = host.name, error, "{text}"));
                TlsMode::Disable
            }
            // That is the code for a refusal by `pg_hba.conf`. A wrong password has another one.
            (Err(error), Some(fallback)) if error.has_code("28000") => fallback,
            (result, _) => return result,
        };
        attempt(fallback).await
    }

    async fn attempt(
        user: &str,
        host: &Arc<PostgresHost>,
        mode: TlsMode,
        startup: &[u8],
    ) -> Result<PostgresConnection, SqlError> {
        let (socket, peer) = host.socket.open().await?;
        let server = negotiate_tls(socket, host, mode).await?;
        let mut wire = Wire::new(server.stream);
        wire.send(b"", startup).await?;
        log_in(&mut wire, user, host, server.certificate_hash).await?;
        wire.allow_long_messages();
        let mut connection = PostgresConnection {
            wire,
            route: (host.clone(), peer, mode),
            cancel_key: Vec::new(),
            is_in_transaction: false,
            is_ready: false,
            columns: Arc::default(),
            notifications: None,
        };
        connection.skip_answer().await?;
        Ok(connection)
    }

    /// Fails unless the server is of this kind.
    async fn require(mut self, kind: ServerKind) -> Result<PostgresConnection, SqlError> {
        let (condition, otherwise) = match kind {
            ServerKind::Any => return Ok(self),
            ServerKind::Primary => ("NOT pg_catalog.pg_is_in_recovery()", "a standby"),
            ServerKind::Standby => ("pg_catalog.pg_is_in_recovery()", "a primary"),
            ServerKind::ReadWrite => ("pg_catalog.current_setting('transaction_read_only') = 'off'", "read-only"),
            ServerKind::ReadOnly => ("pg_catalog.current_setting('transaction_read_only') = 'on'", "not read-only"),
        };
        if self.rows(&format!("SELECT WHERE {condition}")).await?.is_empty() {
            self.close().await;
            return Err(SqlError::Connection(format!(
                "the server is {otherwise}, which target_session_attrs rules out"
            )));
        }
        Ok(self)
    }

    /// Asks the server to end the running statement, on a connection of its own.
    pub(in crate::sql) async fn cancel(&mut self) -> Result<(), SqlError> {
        let (host, peer, mode) = &self.route;
        let mut wire = Wire::new(negotiate_tls(peer.open().await?.0, host, *mode).await?.stream);
        wire.send(b"", &[&CANCEL_REQUEST[..], &self.cancel_key].concat()).await?;
        // The server answers by closing the connection. A pooler drops the request if the client closes it first.
        let _ = wire.fill().await;
        Ok(())
    }

    /// Whether the server still works on the request. Behind a pooler, the process has another id, and is not found.
    pub(in crate::sql) async fn is_running(&mut self, address: &PostgresAddress) -> Result<bool, SqlError> {
        let Some(pid) = self.cancel_key.first_chunk().copied().map(i32::from_be_bytes) else { return Ok(false) };
        let startup = startup_message(address, &[("application_name", address.application_name.as_str())]);
        let mut other = Box::pin(PostgresConnection::open_host(&address.user, &self.route.0, &startup)).await?;
        let query = format!(
            "SELECT 1 FROM pg_stat_activity WHERE pid = {pid} AND state = 'active' AND pid <> pg_backend_pid() \
             AND wait_event_type IS DISTINCT FROM 'Client'"
        );
        let rows = other.rows(&query).await?;
        other.close().await;
        Ok(!rows.is_empty())
    }

    /// Reads until the server has ended the request, or the connection fails.
    pub(in crate::sql) async fn drain(&mut self) {
        while let Err(SqlError::Refused(_)) = self.skip_answer().await {}
    }

    /// Whether no request is running, and none has left a transaction open.
    pub(in crate::sql) fn is_idle(&self) -> bool {
        self.is_ready && !self.is_in_transaction
    }

    /// Makes longer rows an error, before they are received.
    pub(super) fn limit_rows(&mut self, bytes_max: usize) {
        self.wire.row_bytes_max = bytes_max;
    }

    /// Says goodbye, so that the server logs no lost connection.
    pub(in crate::sql) async fn close(mut self) {
        let _ = self.wire.send(b"X", b"").await;
    }

    pub(in crate::sql) fn into_wire(self) -> Wire {
        self.wire
    }

    /// Runs statements until they have ended or begun to stream, and returns the rows of all.
    pub(in crate::sql) async fn rows(&mut self, text: &str) -> Result<Vec<PgRow>, SqlError> {
        self.start(text).await?;
        let mut rows = Vec::new();
        while let Some(part) = self.next_part().await? {
            if let AnswerPart::Row(row) = part {
                rows.push(row);
            }
        }
        Ok(rows)
    }

    /// Sends statements, whose answer [`PostgresConnection::next_part`] reads.
    pub(super) async fn start(&mut self, text: &str) -> Result<(), SqlError> {
        self.begin_request().await?;
        self.wire.send(b"Q", format!("{text}\0").as_bytes()).await
    }

    /// `None` at the end of the answer.
    pub(super) async fn next_part(&mut self) -> Result<Option<AnswerPart>, SqlError> {
        while !self.is_ready {
            if let Some(part) = self.receive().await? {
                return Ok(Some(part));
            }
        }
        Ok(None)
    }

    /// Lets the server parse a text as the unnamed statement of the extended protocol.
    pub(super) async fn parse(&mut self, text: &str) -> Result<(), SqlError> {
        self.begin_request().await?;
        self.wire.queue(b"P", format!("\0{text}\0\0\0").as_bytes());
        self.wire.send(b"S", b"").await?;
        self.skip_answer().await
    }

    pub(in crate::sql) async fn listen(&mut self, channels: &[&str]) -> Result<(), SqlError> {
        self.notifications.get_or_insert_default();
        let statements: Vec<String> =
            channels.iter().map(|it| format!("LISTEN \"{}\"", it.replace('"', "\"\""))).collect();
        self.rows(&statements.join("; ")).await.map(drop)
    }

    /// Waits for the next notification. Dropping the future loses nothing.
    pub(in crate::sql) async fn notification(&mut self) -> Result<Notification, SqlError> {
        loop {
            if let Some(notification) = self.notifications.as_mut().and_then(VecDeque::pop_front) {
                return Ok(notification);
            }
            self.receive().await?;
        }
    }

    /// Finishes the previous request, if its caller has not.
    async fn begin_request(&mut self) -> Result<(), SqlError> {
        self.wire.flush().await?;
        self.skip_answer().await?;
        self.is_ready = false;
        Ok(())
    }

    async fn skip_answer(&mut self) -> Result<(), SqlError> {
        while self.next_part().await?.is_some() {}
        Ok(())
    }

    /// Handles one message.
    async fn receive(&mut self) -> Result<Option<AnswerPart>, SqlError> {
        let (tag, mut frame) = self.wire.receive().await?;
        // The parser does not know `W`.
        if matches!(tag, b'Z' | b'W') {
            self.is_ready = true;
            self.is_in_transaction = frame.get(HEADER_BYTES) != Some(&b'I');
            return Ok(None);
        }
        if tag == b'K' {
            self.cancel_key = frame[HEADER_BYTES..].to_vec();
            return Ok(None);
        }
        match (Message::parse(&mut frame)?, &mut self.notifications) {
            (Some(Message::RowDescription(body)), _) => {
                let columns = body.fields().map(|it| Ok(PgColumn { name: it.name().to_owned(), oid: it.type_oid() }));
                self.columns = columns.collect::<Vec<PgColumn>>()?.into();
            }
            (Some(Message::DataRow(body)), _) => {
                let values: Vec<Option<Range<usize>>> = body.ranges().collect()?;
                if values.len() != self.columns.len() {
                    return Err(SqlError::Unreadable("a row that does not match its columns".to_owned()));
                }
                return Ok(Some(AnswerPart::Row(PgRow { columns: self.columns.clone(), body, values })));
            }
            (Some(Message::CommandComplete(_)), _) => return Ok(Some(AnswerPart::Completion)),
            (Some(Message::NotificationResponse(body)), Some(queue)) => {
                queue.push_back(Notification { channel: body.channel()?.into(), payload: body.message()?.into() });
            }
            _ => {}
        }
        Ok(None)
    }
}

async fn negotiate_tls(
    mut stream: Box<dyn Socket>,
    host: &PostgresHost,
    mode: TlsMode,
) -> Result<ServerSocket, SqlError> {
    if mode != TlsMode::Disable {
        stream.write_all(&TLS_REQUEST).await?;
        match stream.read_u8().await? {
            b'S' => return socket::encrypt(stream, &host.name, mode, &host.tls).await,
            b'N' if mode == TlsMode::Prefer => {}
            b'N' => return Err(tls_error(NO_TLS)),
            _ => return Err(SqlError::Unreadable("an unknown answer to the request for TLS".to_owned())),
        }
    }
    Ok(ServerSocket { stream, certificate_hash: None })
}

fn startup_message(address: &PostgresAddress, parameters: &[(&str, &str)]) -> Vec<u8> {
    let mut all = vec![("user", address.user.as_str()), ("client_encoding", "UTF8")];
    all.extend(address.database.as_deref().map(|name| ("database", name)));
    all.extend_from_slice(parameters);
    all.extend(address.options.as_deref().map(|flags| ("options", flags)));
    let mut message = PROTOCOL.to_vec();
    for (name, value) in all {
        message.extend_from_slice(format!("{name}\0{value}\0").as_bytes());
    }
    message.push(0);
    message
}
