//! The frames of PostgreSQL's protocol: a tag, a length and a body.

use crate::sql::failures::{Refusal, SqlError};
use crate::sql::socket::Socket;
use bytes::BytesMut;
use std::collections::VecDeque;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// The tag and the length of a message.
pub(super) const HEADER_BYTES: usize = 5;
const READ_BYTES: usize = 64 * 1024;
/// The server cannot build a longer message.
const MESSAGE_BYTES_MAX: usize = (1 << 30) + 1024;

pub(in crate::sql) struct Wire {
    socket: Box<dyn Socket>,
    input: Vec<u8>,
    /// How much of the input has been taken.
    taken: usize,
    output: VecDeque<u8>,
    message_bytes_max: usize,
    pub(super) row_bytes_max: usize,
}

impl Wire {
    pub(super) fn new(socket: Box<dyn Socket>) -> Wire {
        Wire {
            socket,
            input: Vec::new(),
            taken: 0,
            output: VecDeque::new(),
            message_bytes_max: READ_BYTES,
            row_bytes_max: usize::MAX,
        }
    }

    /// Lifts the limit that applies until the end of the login.
    pub(super) fn allow_long_messages(&mut self) {
        self.message_bytes_max = MESSAGE_BYTES_MAX;
    }

    /// Adds a message to the output. Only the first message of a client has an empty tag.
    pub(super) fn queue(&mut self, tag: &[u8], body: &[u8]) {
        self.output.extend([tag, &(body.len() as u32 + 4).to_be_bytes(), body].concat());
    }

    /// If the future is dropped, the next call writes the rest.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.socket.write_all_buf(&mut self.output).await?;
        self.socket.flush().await
    }

    pub(in crate::sql) async fn send(&mut self, tag: &[u8], body: &[u8]) -> Result<(), SqlError> {
        self.queue(tag, body);
        Ok(self.flush().await?)
    }

    /// The size of the next message, once its header has arrived.
    fn next_size(&self) -> Result<Option<usize>, SqlError> {
        let Some(&[tag, a, b, c, d]) = self.input.get(self.taken..self.taken + HEADER_BYTES) else { return Ok(None) };
        let size = (u32::from_be_bytes([a, b, c, d]) as usize).saturating_add(1);
        if tag == b'D' && size > self.row_bytes_max {
            Err(SqlError::LongRow(self.row_bytes_max))
        } else if (HEADER_BYTES..=self.message_bytes_max).contains(&size) {
            Ok(Some(size))
        } else {
            Err(SqlError::Unreadable(format!("a message of {size} bytes")))
        }
    }

    /// The tag and the body of the next message, if all of it has arrived.
    pub(in crate::sql) fn take(&mut self) -> Result<Option<(u8, &[u8])>, SqlError> {
        let Some(size) = self.next_size()? else { return Ok(None) };
        let Some([tag, _, _, _, _, body @ ..]) = self.input.get(self.taken..self.taken + size) else { return Ok(None) };
        self.taken += size;
        Ok(Some((*tag, body)))
    }

    /// Waits for more input. The buffer holds a long message once, and shrinks behind it. Dropping the future loses nothing.
    pub(in crate::sql) async fn fill(&mut self) -> Result<(), SqlError> {
        self.input.drain(..self.taken);
        self.taken = 0;
        let capacity = self.next_size()?.unwrap_or(0).max(READ_BYTES).max(self.input.len() + 1);
        self.input.shrink_to(capacity);
        self.input.reserve_exact(capacity - self.input.len());
        match self.socket.read_buf(&mut self.input).await? {
            0 => Err(SqlError::Connection("the server has closed the connection".to_owned())),
            _ => Ok(()),
        }
    }

    /// Waits for the next message, and returns its tag and its whole frame. An `ErrorResponse` is returned as an error.
    pub(super) async fn receive(&mut self) -> Result<(u8, BytesMut), SqlError> {
        loop {
            let start = self.taken;
            match self.take()? {
                Some((b'E', body)) => return Err(SqlError::Refused(parse_refusal(body))),
                Some((b'N', body)) => tracing::debug!("a notice of the database: {}", parse_refusal(body).message),
                Some((tag, _)) => return Ok((tag, BytesMut::from(&self.input[start..self.taken]))),
                None => self.fill().await?,
            }
        }
    }
}

/// Reads the body of an `ErrorResponse`.
pub(in crate::sql) fn parse_refusal(body: &[u8]) -> Refusal {
    let field = |tag: u8| {
        let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(&[tag]));
        String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
    };
    Refusal { code: field(b'C'), message: field(b'M'), number: None, position: field(b'P').parse().ok() }
}
