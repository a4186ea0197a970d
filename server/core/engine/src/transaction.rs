//! The transaction state of a connection: queued commands and watched keys.

use crate::cluster::KeySlots;
use crate::command_info::CommandInfo;
use crate::row::Flags;
use larder_base::number::parse_i64;
use larder_replication::command_encoding::push_command;
use larder_request::words::{RequestWords, Span};

/// The commands queued for `EXEC`.
#[derive(Default)]
pub struct TransactionQueue {
    pub buffer: Vec<u8>,
    pub spans: Vec<Span>,
    pub requests: Vec<QueuedCommand>,
    /// Whether a command was refused, so that `EXEC` must fail.
    pub is_aborted: bool,
    /// The union of the commands' flags.
    pub flags: Flags,
    /// The flags that a command lacks.
    lacking: Flags,
    /// The slots of the commands' keys. As in Redis, those after a refused command do not count.
    pub slots: Option<KeySlots>,
    /// The database that the commands select last, if any does.
    selected_db: Option<usize>,
}

pub struct QueuedCommand {
    pub info: &'static CommandInfo,
    /// The range of its words in `spans`.
    pub words: (usize, usize),
    /// The database that earlier commands of the transaction select for it, if any does.
    pub selected_db: Option<usize>,
}

/// A watched key.
pub struct WatchedKey {
    /// The database number that the client uses.
    pub db: usize,
    pub stripe: usize,
    pub key: Box<[u8]>,
    /// Whether the key existed. If it no longer does and no client changed it, it has expired.
    pub existed: bool,
}

impl TransactionQueue {
    /// Queues a command that has passed the gates, on a node with this number of `databases`.
    pub fn add(
        &mut self,
        info: &'static CommandInfo,
        words: RequestWords<'_>,
        slots: Option<KeySlots>,
        databases: usize,
    ) {
        let from = self.spans.len();
        for word in words.iter() {
            self.spans.push(Span { start: self.buffer.len() as u32, len: word.len() as u32 });
            self.buffer.extend_from_slice(word);
        }
        self.flags |= info.row.flags;
        self.lacking |= !info.row.flags;
        self.slots = KeySlots::merged(self.slots, slots.filter(|_| !self.is_aborted));
        self.requests.push(QueuedCommand { info, words: (from, self.spans.len()), selected_db: self.selected_db });
        self.selected_db = selected_by(info, words).filter(|db| *db < databases).or(self.selected_db);
    }

    /// The database that the commands select last, if any does.
    pub fn selected_db(&self) -> Option<usize> {
        self.selected_db
    }

    /// The union of the commands' flags.
    pub fn flags(&self) -> Flags {
        self.flags
    }

    /// The flags by which the gates decide about `EXEC`, which has the flags `own`: the union of all flags, but the
    /// transaction may run without data or with outdated data only if every command may.
    pub fn flags_with(&self, own: Flags) -> Flags {
        let permissions = Flags::LOADING | Flags::STALE;
        (self.flags | own) - (permissions & self.lacking)
    }

    /// The slots of the commands' keys.
    pub fn slots(&self) -> Option<KeySlots> {
        self.slots
    }

    /// The whole transaction encoded for the wire, and its number of commands including `MULTI` and `EXEC`.
    ///
    /// A `SELECT` beyond this node's number of `databases` has to fail on a node with more, too. So it is sent as one that
    /// fails everywhere.
    pub fn to_request(&self, databases: usize) -> (Vec<u8>, usize) {
        let mut encoded = Vec::with_capacity(self.buffer.len() + 32 * self.requests.len());
        push_command(&mut encoded, [&b"MULTI"[..]].into_iter());
        for request in &self.requests {
            let words = self.words(request);
            match selected_by(request.info, words) {
                Some(db) if db >= databases => push_command(&mut encoded, [words.get(0), &b"-1"[..]].into_iter()),
                _ => push_command(&mut encoded, words.iter()),
            }
        }
        push_command(&mut encoded, [&b"EXEC"[..]].into_iter());
        (encoded, self.requests.len() + 2)
    }

    /// The databases that the commands select in turn. Some may be repeated.
    pub fn selected_databases(&self) -> impl Iterator<Item = usize> {
        self.requests.iter().filter_map(|request| request.selected_db).chain(self.selected_db)
    }

    /// Whether a command was refused.
    pub fn is_aborted(&self) -> bool {
        self.is_aborted
    }

    /// Makes `EXEC` fail, since a command was refused.
    pub fn abort(&mut self) {
        self.is_aborted = true;
    }

    /// Bytes of all words.
    pub fn bytes(&self) -> usize {
        self.buffer.len()
    }

    pub fn words<'a>(&'a self, request: &QueuedCommand) -> RequestWords<'a> {
        RequestWords { buffer: &self.buffer, spans: &self.spans[request.words.0..request.words.1] }
    }
}

/// The number that a `SELECT` names. `None` for other commands, and for a number that is valid nowhere.
fn selected_by(info: &CommandInfo, words: RequestWords<'_>) -> Option<usize> {
    if !info.row.flags.contains(Flags::SELECTS_DATABASE) {
        return None;
    }
    usize::try_from(i32::try_from(parse_i64(words.get(1))?).ok()?).ok()
}
