//! The one client for PostgreSQL, which serves loads, `LISTEN`, the catalog and the replication stream.
//!
//! It speaks the simple protocol. A request is a text of statements. For each, the server sends the columns (`T`), rows
//! of text (`D`) and a completion (`C`), until one fails (`E`). `ReadyForQuery` (`Z`) ends every answer. A caller may stop
//! reading at any time, also by dropping a future, and the next request skips the rest. Notifications (`A`) arrive between
//! any two messages. `START_REPLICATION` is answered by `W`, after which the caller takes over the [`Wire`].
//!
//! `tokio-postgres` cannot take its place: it hides the column types of text results, has no replication mode, and cannot
//! refuse a login method, as `require_auth` demands.

use super::address::PostgresAddress;
use super::login::log_in;
use super::socket;
use super::wire::Wire;
use crate::sql::failures::SqlError;
use crate::sql::tls::TlsMode;
use std::collections::VecDeque;
use std::ffi::CStr;
use std::ops::Range;
use std::sync::Arc;

/// Version 3.0 of the protocol.
const PROTOCOL: [u8; 4] = [0, 3, 0, 0];

pub(in crate::sql) struct PostgresConnection {
    wire: Wire,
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
    body: Vec<u8>,
    /// Where each value is in the body.
    values: Vec<Option<Range<usize>>>,
}

impl PgRow {
    /// `None` for NULL.
    pub(in crate::sql) fn value(&self, at: usize) -> Option<&[u8]> {
        self.body.get(self.values.get(at)?.clone()?)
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
        let parameters = [("application_name", name), ("DateStyle", "ISO, MDY"), ("TimeZone", "UTC")];
        PostgresConnection::open_with(address, &parameters).await
    }

    /// Connects in the address's TLS mode, or else in its fallback if TLS or its absence may be the reason for the failure.
    pub(in crate::sql) async fn open_with(
        address: &PostgresAddress,
        parameters: &[(&str, &str)],
    ) -> Result<PostgresConnection, SqlError> {
        let startup = startup_message(address, parameters);
        // The state of a handshake is too large for the future of every load.
        let attempt = |mode: TlsMode| Box::pin(PostgresConnection::attempt(address, mode, &startup));
        let fallback = match (attempt(address.tls.mode).await, address.tls.fallback) {
            (Err(SqlError::Tls(error)), Some(TlsMode::Disable)) => {
                let text = "TLS to the database has failed, so the link is plaintext; sslmode=require prevents that";
                address.plaintext_warning.call_once(|| tracing::warn!(host = address.host, error, "{text}"));
                TlsMode::Disable
            }
            // That is the code for a refusal by `pg_hba.conf`. A wrong password has another one.
            (Err(error), Some(fallback)) if error.has_code("28000") => fallback,
            (result, _) => return result,
        };
        attempt(fallback).await
    }

    async fn attempt(address: &PostgresAddress, mode: TlsMode, startup: &[u8]) -> Result<PostgresConnection, SqlError> {
        let server = socket::open(address, mode).await?;
        let mut wire = Wire::new(server.stream);
        wire.send(b"", startup).await?;
        log_in(&mut wire, address, server.certificate_hash).await?;
        wire.allow_long_messages();
        let mut connection = PostgresConnection { wire, is_ready: false, columns: Arc::default(), notifications: None };
        connection.skip_answer().await?;
        Ok(connection)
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
        let (tag, body) = self.wire.receive().await?;
        let malformed = || SqlError::Unreadable(format!("a malformed message '{}'", tag.escape_ascii()));
        match (tag, &mut self.notifications) {
            (b'T', _) => self.columns = parse_columns(&body).ok_or_else(malformed)?,
            (b'D', _) => {
                let values = find_values(&body).filter(|it| it.len() == self.columns.len()).ok_or_else(malformed)?;
                return Ok(Some(AnswerPart::Row(PgRow { columns: self.columns.clone(), body, values })));
            }
            (b'C', _) => return Ok(Some(AnswerPart::Completion)),
            (b'Z' | b'W', _) => self.is_ready = true,
            (b'A', Some(queue)) => queue.push_back(parse_notification(&body).ok_or_else(malformed)?),
            _ => {}
        }
        Ok(None)
    }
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

fn parse_columns(mut body: &[u8]) -> Option<Arc<[PgColumn]>> {
    let mut columns = Vec::new();
    for _ in 0..u16::from_be_bytes(take_array(&mut body)?) {
        let name = take_text(&mut body)?;
        let _table_and_column: [u8; 6] = take_array(&mut body)?;
        columns.push(PgColumn { name, oid: u32::from_be_bytes(take_array(&mut body)?) });
        let _size_and_format: [u8; 8] = take_array(&mut body)?;
    }
    Some(columns.into())
}

fn find_values(body: &[u8]) -> Option<Vec<Option<Range<usize>>>> {
    let mut rest = body;
    let mut values = Vec::new();
    for _ in 0..u16::from_be_bytes(take_array(&mut rest)?) {
        // NULL has the length -1.
        let length = usize::try_from(i32::from_be_bytes(take_array(&mut rest)?)).ok();
        let start = body.len() - rest.len();
        rest = rest.get(length.unwrap_or(0)..)?;
        values.push(length.map(|length| start..start + length));
    }
    Some(values)
}

fn parse_notification(mut body: &[u8]) -> Option<Notification> {
    let _sender: [u8; 4] = take_array(&mut body)?;
    Some(Notification { channel: take_text(&mut body)?, payload: take_text(&mut body)? })
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> Option<[u8; N]> {
    rest.split_off(..N)?.try_into().ok()
}

fn take_text(rest: &mut &[u8]) -> Option<String> {
    let text = CStr::from_bytes_until_nul(rest).ok()?.to_str().ok()?.to_owned();
    *rest = &rest[text.len() + 1..];
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_is_cut_short_is_refused() {
        let body = [0, 3, 255, 255, 255, 255, 0, 0, 0, 0, 0, 0, 0, 1, b'x'];
        assert_eq!(find_values(&body), Some(vec![None, Some(10..10), Some(14..15)]));
        assert!((0..body.len()).all(|end| find_values(&body[..end]).is_none()));
    }
}
