//! The marks by which the append-only files of a cluster node say where they are in the replication stream.
//!
//! Each increment starts with a mark, and another follows whenever the node restarts or its replication id changes. A
//! mark is a command that other servers ignore, and a `SELECT`. All other bytes are those of the stream:
//!
//! ```text
//! REPLCONF CAPA larder-position:ID:OFFSET:DATABASE CAPA larder-shard:CLUSTER:SHARD:EPOCH
//! SELECT DATABASE
//! ```

use crate::replication::{AofPosition, Provenance, RestoredStream};
use larder_persist::aof::command_reader::AofCommand;
use larder_replication::buffer::ReplicationBuffer;
use larder_replication::command_encoding::{push_command, push_select};
use larder_replication::history::{ReplicationHistory, is_id};

/// The first bytes of a mark. No command of the stream starts with them.
const MARK_START: &[u8] = b"*5\r\n$8\r\nREPLCONF\r\n$4\r\nCAPA\r\n";

const POSITION_PREFIX: &str = "larder-position:";

/// Appends the mark for a position in the history with this id.
pub fn push_mark(out: &mut Vec<u8>, id: &str, position: AofPosition) {
    push_statements(out, &format!("{id}:{}:{}", position.offset, position.db), position.provenance);
    push_select(out, position.db);
}

/// Appends a mark which says that the commands after it are not from the stream.
pub fn push_end_mark(out: &mut Vec<u8>) {
    push_statements(out, "none", Provenance::Unknown);
}

fn push_statements(out: &mut Vec<u8>, position: &str, provenance: Provenance) {
    let (position, provenance) = (format!("{POSITION_PREFIX}{position}"), provenance.statement());
    push_command(out, [&b"REPLCONF"[..], b"CAPA", position.as_bytes(), b"CAPA", provenance.as_bytes()].into_iter());
}

/// The id, the offset and the database of a mark.
fn parse_position(word: &[u8]) -> Option<(String, u64, usize)> {
    let parts: Vec<&str> = str::from_utf8(word).ok()?.strip_prefix(POSITION_PREFIX)?.split(':').collect();
    let [id, offset, db] = parts[..] else { return None };
    // The stream must have room to grow.
    let offset = u64::try_from(offset.parse::<i64>().ok()?).ok()?;
    let db = db.parse::<usize>().ok().filter(|db| *db < larder_store::DATABASES_MAX)?;
    is_id(id).then(|| (id.to_owned(), offset, db))
}

/// Finds the end of the stream in the commands of append-only files.
#[derive(Debug, Default)]
pub struct StreamTracker {
    stream: Option<RestoredStream>,
    backlog_bytes: u64,
    /// Whether the last command was a mark, which a `SELECT` completes.
    is_in_mark: bool,
    /// The commands of the open transaction, and the database that they select.
    pending: Vec<u8>,
    pending_db: Option<usize>,
}

impl StreamTracker {
    /// Keeps at least this many bytes of the stream.
    pub fn new(backlog_bytes: u64) -> StreamTracker {
        StreamTracker { backlog_bytes, ..StreamTracker::default() }
    }

    /// Takes the next command. `in_transaction` says whether a transaction is open after it.
    pub fn add(&mut self, command: &AofCommand<'_>, selects_database: bool, in_transaction: bool) {
        if command.bytes.starts_with(MARK_START) {
            return self.take_mark(command);
        }
        let Some(stream) = &mut self.stream else { return };
        if std::mem::take(&mut self.is_in_mark) {
            return;
        }
        if selects_database {
            self.pending_db = command.words().get(1).and_then(|db| str::from_utf8(db).ok()?.parse().ok());
        }
        self.pending.extend_from_slice(command.bytes);
        if in_transaction {
            return;
        }
        stream.db = self.pending_db.take().unwrap_or(stream.db);
        if stream.backlog.push(&self.pending) {
            stream.backlog.trim(u64::MAX, self.backlog_bytes);
        }
        self.pending.clear();
    }

    fn take_mark(&mut self, command: &AofCommand<'_>) {
        let before = self.stream.take();
        let Some((id, offset, db)) = command.words().get(2).and_then(|word| parse_position(word)) else { return };
        self.is_in_mark = true;
        self.stream = Some(match before.filter(|stream| stream.backlog.end() == offset) {
            Some(mut stream) => {
                if stream.history.id != id {
                    stream.history.fork(id, offset);
                }
                RestoredStream { db, ..stream }
            }
            None => RestoredStream { history: ReplicationHistory::new(id), backlog: ReplicationBuffer::at(offset), db },
        });
    }

    /// The stream up to the last complete command or transaction. `None` if the files have no position.
    pub fn finish(self) -> Option<RestoredStream> {
        self.stream
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_persist::aof::command_reader::CommandReader;

    fn mark(id: &str, offset: u64, db: usize) -> Vec<u8> {
        let mut out = Vec::new();
        push_mark(&mut out, &id.repeat(40), AofPosition { epoch: 1, offset, db, provenance: Provenance::Unknown });
        out
    }

    fn encoded(lines: &[&str]) -> Vec<u8> {
        let mut out = Vec::new();
        for line in lines {
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            push_command(&mut out, words.into_iter());
        }
        out
    }

    fn restored(file: &[u8]) -> Option<RestoredStream> {
        let (mut reader, mut tracker) = (CommandReader::default(), StreamTracker::new(1 << 20));
        reader.feed(file);
        let mut in_transaction = false;
        while let Some(command) = reader.next_command().unwrap() {
            in_transaction = command.name == b"MULTI" || in_transaction && command.name != b"EXEC";
            tracker.add(&command, command.name == b"SELECT", in_transaction);
        }
        tracker.finish()
    }

    #[test]
    fn a_file_that_is_cut_anywhere_ends_at_its_last_complete_write() {
        let (first, second) = (encoded(&["SET a 1"]), encoded(&["MULTI", "SELECT 5", "SET b 2", "EXEC"]));
        let middle = 100 + first.len() as u64;
        let start = [mark("a", 100, 2), first.clone()].concat();
        let file = [start.clone(), mark("b", middle, 2), second.clone()].concat();
        for len in start.len()..file.len() {
            let stream = restored(&file[..len]).unwrap();
            assert_eq!((stream.backlog.end(), stream.db), (middle, 2), "{len}");
        }
        let stream = restored(&file).unwrap();
        assert_eq!((stream.history.id.clone(), stream.db), ("b".repeat(40), 5));
        assert!(stream.history.includes(&"a".repeat(40), middle));
        assert!(!stream.history.includes(&"a".repeat(40), middle + 1));
        assert_eq!(stream.backlog.read(100).unwrap().bytes(), [first, second].concat());
    }

    #[test]
    fn commands_that_are_not_from_the_stream_have_no_position() {
        assert!(restored(&encoded(&["SELECT 0", "SET a 1"])).is_none());
        let mut file = mark("a", 100, 0);
        push_end_mark(&mut file);
        assert!(restored(&[file, encoded(&["FLUSHALL"])].concat()).is_none());
    }
}
