//! The replication connection: its start, its messages, and simple queries.

use super::pgoutput::Cursor;
use super::session::{TextRow, missing, unexpected};
use crate::error::{FailureKind, LoadError, describe};
use crate::sql::failures::connect_error;
use crate::sql::log::LogError;
use crate::sql::tls::{PostgresAttempts, Socket};
use sqlx::postgres::PgConnectOptions;
use std::fmt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The name of the connection in `pg_stat_replication`. That of the URL could be the name of a synchronous standby.
pub(super) const APPLICATION_NAME: &str = "larder_capture";
/// Version 3.0 of the protocol.
const PROTOCOL: [u8; 4] = [0, 3, 0, 0];
/// The tag and the length of a message.
const HEADER_BYTES: usize = 5;
const READ_BYTES: usize = 64 * 1024;
/// The server cannot build a longer message.
const MESSAGE_BYTES_MAX: usize = (1 << 30) + 1024;

pub(super) struct Wire {
    socket: Box<dyn Socket>,
    input: Vec<u8>,
    /// How much of the input has been taken.
    taken: usize,
}

/// An error that the server has sent.
pub(super) struct Refusal {
    /// Its SQLSTATE.
    code: String,
    message: String,
}

impl Refusal {
    pub(super) fn parse(body: &[u8]) -> Refusal {
        let field = |tag: u8| {
            let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag]));
            String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
        };
        Refusal { code: field(b'C'), message: field(b'M') }
    }

    /// `kind` is that of an error whose code says nothing more.
    pub(super) fn into_error(self, kind: FailureKind) -> LogError {
        let kind = match self.code.as_str() {
            "53300" | "53400" => {
                let remedy = "raise max_wal_senders and max_replication_slots, and restart the server";
                return missing(format!("the server has no room for the stream: {}", self.message), remedy);
            }
            "55P03" => {
                let problem = "the slot cannot be created while older transactions are open";
                return missing(
                    problem,
                    "end those with a backend_xid in pg_stat_activity, and those in pg_prepared_xacts",
                );
            }
            "08P01" if kind == FailureKind::Unreachable => {
                let problem = format!("the replication connection is refused, as by a pooler: {}", self.message);
                return missing(problem, "set capture-url to the database itself");
            }
            "57P01" | "57P02" | "57P05" => FailureKind::Disconnected,
            code if code.starts_with("28") => FailureKind::Login,
            _ => kind,
        };
        LogError::Failed(LoadError::new(kind, format_args!("code {}", self.code)).caused_by(self.message))
    }
}

pub(super) fn disconnected(cause: impl fmt::Display) -> LogError {
    LogError::Failed(LoadError::from(FailureKind::Disconnected).caused_by(cause))
}

impl Wire {
    /// Connects and logs in, in the same one or two ways as [`PostgresAttempts::connect`].
    pub(super) async fn open(address: &PostgresAttempts) -> Result<Wire, LogError> {
        let mut result = Wire::attempt(address, &address.first).await;
        let may_be_about_tls = match &result {
            Ok(Err(refusal)) => refusal.code == "28000",
            Err(LogError::Failed(error)) => error.kind == FailureKind::Tls,
            _ => false,
        };
        if may_be_about_tls && let Some(fallback) = &address.fallback {
            result = Wire::attempt(address, fallback).await;
        }
        result?.map_err(|refusal| refusal.into_error(FailureKind::Unreachable))
    }

    async fn attempt(
        address: &PostgresAttempts,
        options: &PgConnectOptions,
    ) -> Result<Result<Wire, Refusal>, LogError> {
        let user = options.get_username();
        let mut startup = PROTOCOL.to_vec();
        for (name, value) in [
            ("user", Some(user)),
            ("database", options.get_database()),
            ("options", options.get_options()),
            ("replication", Some("database")),
            ("application_name", Some(APPLICATION_NAME)),
            ("client_encoding", Some("UTF8")),
        ] {
            if let Some(value) = value {
                startup.extend_from_slice(format!("{name}\0{value}\0").as_bytes());
            }
        }
        startup.push(0);
        let (socket, input) =
            address.log_in(options, &startup).await.map_err(|error| LogError::Failed(connect_error(error)))?;
        let mut wire = Wire { socket, input, taken: 0 };
        loop {
            match wire.receive().await? {
                (b'E', body) => return Ok(Err(Refusal::parse(&body))),
                (b'Z', _) => return Ok(Ok(wire)),
                _ => {}
            }
        }
    }

    pub(super) async fn send(&mut self, tag: &[u8], body: &[u8]) -> Result<(), LogError> {
        let message = [tag, &(body.len() as u32 + 4).to_be_bytes(), body].concat();
        self.socket.write_all(&message).await.map_err(disconnected)?;
        self.socket.flush().await.map_err(disconnected)
    }

    /// The size of the next message, once its header has arrived.
    fn next_size(&self) -> Result<Option<usize>, LogError> {
        let Some(&[_, a, b, c, d]) = self.input.get(self.taken..self.taken + HEADER_BYTES) else { return Ok(None) };
        let size = (u32::from_be_bytes([a, b, c, d]) as usize).saturating_add(1);
        if (HEADER_BYTES..=MESSAGE_BYTES_MAX).contains(&size) {
            Ok(Some(size))
        } else {
            Err(LogError::Unreadable(format!("a message of {size} bytes")))
        }
    }

    /// The tag and the body of the next message, if all of it has arrived.
    pub(super) fn take(&mut self) -> Result<Option<(u8, &[u8])>, LogError> {
        let Some(size) = self.next_size()? else { return Ok(None) };
        let Some([tag, _, _, _, _, body @ ..]) = self.input.get(self.taken..self.taken + size) else { return Ok(None) };
        self.taken += size;
        Ok(Some((*tag, body)))
    }

    /// Waits for more input. The buffer holds a long message once, and shrinks behind it. Dropping the future loses nothing.
    pub(super) async fn fill(&mut self) -> Result<(), LogError> {
        self.input.drain(..self.taken);
        self.taken = 0;
        let capacity = self.next_size()?.unwrap_or(0).max(READ_BYTES).max(self.input.len() + 1);
        self.input.shrink_to(capacity);
        self.input.reserve_exact(capacity - self.input.len());
        match self.socket.read_buf(&mut self.input).await.map_err(|error| disconnected(describe(&error)))? {
            0 => Err(disconnected("the server has closed the replication connection")),
            _ => Ok(()),
        }
    }

    async fn receive(&mut self) -> Result<(u8, Vec<u8>), LogError> {
        loop {
            if let Some((tag, body)) = self.take()? {
                return Ok((tag, body.to_vec()));
            }
            self.fill().await?;
        }
    }

    /// Runs statements until they have ended or begun to stream, and returns their last row.
    pub(super) async fn run(&mut self, text: &str) -> Result<Result<Option<TextRow>, Refusal>, LogError> {
        self.send(b"Q", format!("{text}\0").as_bytes()).await?;
        let mut outcome = Ok(None);
        loop {
            match self.receive().await {
                Ok((b'D', body)) => outcome = Ok(Some(parse_row(&body)?)),
                Ok((b'E', body)) => outcome = Err(Refusal::parse(&body)),
                Ok((b'Z' | b'W', _)) => return Ok(outcome),
                Ok(_) => {}
                // The server has said why it closes the connection.
                Err(_) if outcome.is_err() => return Ok(outcome),
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`Wire::run`], for statements that must succeed.
    pub(super) async fn execute(&mut self, text: &str) -> Result<Option<TextRow>, LogError> {
        self.run(text).await?.map_err(|refusal| refusal.into_error(FailureKind::Query))
    }

    /// The one row of a query.
    pub(super) async fn row(&mut self, text: &str) -> Result<TextRow, LogError> {
        self.execute(text).await?.ok_or_else(|| unexpected("no row"))
    }
}

fn parse_row(body: &[u8]) -> Result<TextRow, LogError> {
    let mut body = Cursor(body);
    let mut columns = Vec::new();
    for _ in 0..body.u16()? {
        // NULL has the length -1.
        let length = usize::try_from(body.u32()?.cast_signed()).unwrap_or(0);
        columns.push(String::from_utf8_lossy(body.bytes(length)?).into_owned());
    }
    Ok(TextRow(columns))
}
