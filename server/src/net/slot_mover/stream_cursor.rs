//! Reads the node's own replication stream, from which a move replays writes.

use super::MoveError;
use crate::net::parser::{Parsed, Parser, RequestLimits};
use larder_base::number::parse_i64;
use larder_engine::Engine;
use larder_engine::command_info::CommandInfo;
use larder_engine::replication::ReplicaInfo;
use larder_engine::row::Flags;
use larder_engine::session::{Session, SessionKind, WriteCause};
use larder_pipeline::gate;
use larder_request::words::RequestWords;
use std::sync::Arc;

/// A position in the stream, which is read command by command.
pub(super) struct StreamCursor<'a> {
    engine: &'a Engine,
    number: u64,
    /// The stream offset of the first byte in `buffer`.
    start: u64,
    buffer: Vec<u8>,
    /// Bytes of `buffer` that have been processed.
    consumed: usize,
    parser: Parser,
    bytes_read: usize,
    /// The database that the stream has selected.
    db: usize,
}

/// A command of the stream, with its offset and database.
pub(super) struct StreamCommand<'a> {
    pub offset: u64,
    pub db: usize,
    pub info: Option<&'static CommandInfo>,
    pub bytes: &'a [u8],
    pub words: RequestWords<'a>,
}

/// Bytes of the stream after which the thread turns to other work.
const READ_BYTES_MAX: usize = 1 << 20;

impl<'a> StreamCursor<'a> {
    /// Starts at the current end of the stream.
    pub(super) fn new(engine: &'a Arc<Engine>) -> StreamCursor<'a> {
        let client =
            Session::internal(engine, SessionKind::Background(WriteCause::Import), engine.move_thread_index(), None)
                .client;
        let replica = ReplicaInfo { client, host: String::new(), port: 0, never_acks: true, node: None };
        let entered =
            engine.barrier.run_exclusive(|| engine.replication.attach_for_full_resync(&engine.store, replica));
        StreamCursor {
            engine,
            number: entered.number,
            start: entered.offset,
            buffer: Vec::new(),
            consumed: 0,
            parser: Parser::default(),
            bytes_read: 0,
            db: 0,
        }
    }

    /// The offset up to which commands have been read.
    pub(super) fn position(&self) -> u64 {
        self.start + self.consumed as u64
    }

    pub(super) fn behind(&self) -> u64 {
        self.engine.replication.offset().saturating_sub(self.position())
    }

    /// Whether [`READ_BYTES_MAX`] have been read. If so, the count restarts.
    pub(super) fn has_read_enough(&mut self) -> bool {
        let is_enough = self.bytes_read >= READ_BYTES_MAX;
        if is_enough {
            self.bytes_read = 0;
        }
        is_enough
    }

    /// Reads the next chunk of the stream. Returns whether there was one.
    pub(super) fn read(&mut self) -> Result<bool, MoveError> {
        self.buffer.drain(..self.consumed);
        self.start += std::mem::take(&mut self.consumed) as u64;
        let part = self.engine.replication.next_chunk(self.number, false);
        let Some(part) = part.map_err(|_| MoveError::StreamTooFast)? else { return Ok(false) };
        self.buffer.extend_from_slice(part.bytes());
        self.bytes_read += part.bytes().len();
        Ok(true)
    }

    /// The next complete command.
    pub(super) fn next(&mut self) -> Result<Option<StreamCommand<'_>>, MoveError> {
        let limits = RequestLimits { bulk_len_max: usize::MAX >> 1, logged_in: true };
        let from = self.consumed;
        self.parser.begin();
        let parsed = self.parser.parse(&self.buffer, from, limits);
        match parsed.map_err(|_| MoveError::InvalidStream)? {
            Parsed::Request { end } => {
                self.consumed = end;
                let words = RequestWords { buffer: &self.buffer[from..end], spans: self.parser.words() };
                let info = gate::find(words).ok();
                if info.is_some_and(|info| info.row.flags.contains(Flags::SELECTS_DATABASE)) {
                    let db = words.iter().nth(1).and_then(parse_i64).and_then(|db| usize::try_from(db).ok());
                    self.db = db.ok_or(MoveError::InvalidStream)?;
                }
                let (offset, bytes) = (self.start + from as u64, &self.buffer[from..end]);
                Ok(Some(StreamCommand { offset, db: self.db, info, bytes, words }))
            }
            Parsed::Incomplete { .. } => {
                self.parser = Parser::default();
                Ok(None)
            }
            Parsed::Inline { .. } | Parsed::Empty { .. } => Err(MoveError::InvalidStream),
        }
    }
}

impl Drop for StreamCursor<'_> {
    fn drop(&mut self) {
        self.engine.replication.detach(self.number);
    }
}
