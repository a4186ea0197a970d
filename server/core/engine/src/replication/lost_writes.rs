//! Lost writes: a former primary that becomes a replica drops the writes that its new primary never received. It
//! reports them first, in the log, in `INFO` and in a file.
//!
//! The new primary's answer to PSYNC says up to where the histories agree (`repl/handshake`). The rest of the stream is
//! still in the backlog, unless it is longer than that. After a crash there is no backlog, so nothing can be reported.

mod file;

use super::Replication;
use crate::command_info::CommandInfo;
use crate::row::Flags;
use larder_cluster::slot_ranges::SlotRanges;
use larder_replication::buffer::StreamChunk;
use larder_replication::command_encoding;
use larder_request::words::RequestWords;
use larder_wire::slot::{self, Slot};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

/// Slot ranges that `INFO` and the log list.
const SLOT_RANGES_MAX: usize = 64;

/// The end of the node's stream, which the new primary lacks.
#[derive(Debug)]
pub struct LostTail {
    /// The history and the range of offsets that are lost.
    place: HistoryRange,
    /// What is left of the stream, and the offset of its first byte.
    pub parts: Vec<StreamChunk>,
    pub start: u64,
    /// The database that the stream has selected at its end.
    selected: usize,
}

/// A range of offsets in a history.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HistoryRange {
    id: String,
    from: u64,
    to: u64,
}

impl LostTail {
    /// The first lost offset.
    pub fn from(&self) -> u64 {
        self.place.from
    }
}

/// Collects the lost writes from the commands of the stream.
#[derive(Debug, Default)]
pub struct LostWrites {
    commands: u64,
    slots: BTreeSet<Slot>,
    /// The commands to save.
    saved: Vec<u8>,
    /// The database that the stream has selected, if known, and the one that the saved commands have selected.
    db: Option<usize>,
    saved_db: usize,
    /// The saved part of a transaction that has not ended yet.
    transaction: Option<Vec<u8>>,
}

/// The writes that were lost.
#[derive(Debug, PartialEq, Eq)]
pub struct LossSummary {
    /// The number of writes. Those of a transaction count one by one.
    pub commands: u64,
    pub slots: SlotRanges,
    /// The writes as commands that a client can send.
    pub saved: Vec<u8>,
}

impl LostWrites {
    /// Takes the next command of the stream, as words and as bytes. One that is not lost matters only if it selects a
    /// database.
    pub fn add_command(&mut self, words: RequestWords<'_>, info: Option<&CommandInfo>, bytes: &[u8], is_lost: bool) {
        let has = |flag| info.is_some_and(|info| info.row.flags.contains(flag));
        if has(Flags::SELECTS_DATABASE) {
            self.db = words.iter().nth(1).and_then(|db| std::str::from_utf8(db).ok()?.parse().ok());
        } else if !is_lost {
            // Only the database matters.
        } else if has(Flags::STARTS_TRANSACTION) {
            self.transaction = Some(Vec::new());
        } else if has(Flags::ENDS_TRANSACTION) {
            self.end_transaction();
        } else {
            self.take_write(words, info, bytes);
        }
    }

    fn take_write(&mut self, words: RequestWords<'_>, info: Option<&CommandInfo>, bytes: &[u8]) {
        match info {
            Some(found) if found.is_write() => {
                self.slots.extend(found.key_positions(words).into_iter().map(|at| slot::of(words.get(at))));
            }
            // PING, REPLCONF and PUBLISH write nothing.
            Some(_) => return,
            // Commands that only a Redis primary knows, such as those of functions, are passed on and count as writes.
            None => {}
        }
        self.commands += 1;
        let out = self.transaction.as_mut().unwrap_or(&mut self.saved);
        if let Some(db) = self.db.filter(|db| *db != self.saved_db) {
            command_encoding::push_select(out, db);
            self.saved_db = db;
        }
        out.extend_from_slice(bytes);
    }

    fn end_transaction(&mut self) {
        let Some(inner) = self.transaction.take().filter(|inner| !inner.is_empty()) else { return };
        command_encoding::push_command(&mut self.saved, [&b"MULTI"[..]].into_iter());
        self.saved.extend_from_slice(&inner);
        command_encoding::push_command(&mut self.saved, [&b"EXEC"[..]].into_iter());
    }

    /// Finishes. `selected` is the database that the stream has selected at its end.
    pub fn end(mut self, selected: usize) -> LossSummary {
        if let Some(inner) = self.transaction.take() {
            self.saved.extend_from_slice(&inner);
        }
        let mut saved = Vec::new();
        // If no SELECT was found, the database has been the same throughout. If one came later, the database before it
        // is unknown.
        if self.db.is_none() && selected != 0 {
            command_encoding::push_select(&mut saved, selected);
        }
        saved.append(&mut self.saved);
        LossSummary { commands: self.commands, slots: self.slots.into_iter().collect(), saved }
    }
}

/// Lost writes since the node started, for `INFO`.
#[derive(Debug, Default)]
pub(super) struct LossStats {
    total: u64,
    last: Option<LastLoss>,
}

#[derive(Debug)]
struct LastLoss {
    place: HistoryRange,
    commands: u64,
    /// Whether the count is complete, because the backlog held everything that the new primary lacks.
    is_all: bool,
    slots: String,
    file: Option<PathBuf>,
}

impl LossStats {
    pub fn fill_info(&self, put: &mut dyn FnMut(&str, String)) {
        put("larder_lost_writes_total", self.total.to_string());
        let Some(LastLoss { place, commands, is_all, slots, file }) = &self.last else { return };
        put("larder_lost_writes_last_count", commands.to_string());
        put("larder_lost_writes_last_is_all", u8::from(*is_all).to_string());
        put("larder_lost_writes_last_from", place.from.to_string());
        put("larder_lost_writes_last_to", place.to.to_string());
        put("larder_lost_writes_last_slots", slots.clone());
        put("larder_lost_writes_last_file", file.as_ref().map_or(String::new(), |file| file.display().to_string()));
    }
}

impl Replication {
    /// The end of the stream beyond the offset `shared`, which the upstream of this generation also has. `None` if
    /// there is nothing, or it has been reported.
    pub fn lost_tail(&self, generation: u64, shared: u64) -> Option<LostTail> {
        let state = self.state.lock();
        let is_current = state.generation == generation && state.upstream.is_some();
        let (start, to) = (state.buffer.start(), state.buffer.end());
        if !is_current || !state.is_active || shared >= to {
            return None;
        }
        let place = HistoryRange { id: state.history.id.clone(), from: shared, to };
        // The link may fail before the data is replaced, so the same end can be found again.
        let is_reported = self.losses.lock().last.as_ref().is_some_and(|last| last.place == place);
        (!is_reported).then(|| LostTail {
            place,
            parts: state.buffer.chunks(),
            start,
            selected: state.selected_db.unwrap_or(0),
        })
    }

    /// Reports the lost writes, and saves the commands to a file in `folder`. `is_whole` says whether the whole tail
    /// could be parsed.
    pub fn report_lost_writes(&self, folder: &Path, now_ms: u64, tail: LostTail, lost: LostWrites, is_whole: bool) {
        let LostTail { place, start, selected, .. } = tail;
        let is_all = is_whole && start <= place.from;
        let LossSummary { commands, slots, saved } = lost.end(selected);
        if commands == 0 && is_all {
            return;
        }
        let file = if saved.is_empty() { Ok(None) } else { file::write(folder, now_ms, &saved).map(Some) };
        let (slots, least) = (slots_text(&slots), if is_all { "" } else { "at least " });
        let HistoryRange { id, from, to } = &place;
        // If none of them is in the backlog, only their size is known.
        let amount = if commands == 0 { format!("up to {} bytes of", to - from) } else { format!("{least}{commands}") };
        let of_slots = if slots.is_empty() { String::new() } else { format!(", slots {slots}") };
        let message = format!(
            "{amount} writes that this node accepted are lost, as its new primary never received them: \
             offsets {from} to {to} of the history {id}{of_slots}"
        );
        match &file {
            Ok(Some(file)) => {
                tracing::warn!("{message}. They are saved in {}; redis-cli --pipe can replay them", file.display())
            }
            Ok(None) => tracing::warn!("{message}. They are no longer in the backlog (repl-backlog-size)"),
            Err(error) => tracing::warn!("{message}. They could not be saved to a file: {error}"),
        }
        let mut losses = self.losses.lock();
        losses.total += commands;
        losses.last = Some(LastLoss { place, commands, is_all, slots, file: file.ok().flatten() });
    }
}

/// The slots as text, limited to the first ranges.
fn slots_text(slots: &SlotRanges) -> String {
    let ranges = slots.runs();
    if ranges.len() <= SLOT_RANGES_MAX {
        return slots.to_string();
    }
    let first: SlotRanges = slots.iter().take_while(|slot| *slot <= ranges[SLOT_RANGES_MAX - 1].1).collect();
    format!("{first} and {} more", slots.len() - first.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lists_of_slots_are_shortened() {
        let every_other = |count: u16| (0..count).filter_map(|at| Slot::new(at * 2)).collect::<SlotRanges>();
        assert!(slots_text(&every_other(64)).ends_with(" 124 126"));
        assert!(slots_text(&every_other(66)).ends_with(" 124 126 and 2 more"));
    }
}
