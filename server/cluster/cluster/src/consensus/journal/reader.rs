//! Reads the files of a journal.

use super::frame::{self, FrameScan};
use super::{Disk, Error, FORMAT, HEADER_BYTES, JournalFileKind, JournalOwner, MAGIC, TornFrame};
use crate::consensus::members::MemberId;
use crate::consensus::wire::{self, WireError, WireReader};
use crate::id::Id;
use larder_base::crc32c::crc32c;
use raft::eraftpb::{Entry, HardState, Snapshot};
use std::collections::BTreeSet;
use std::fmt;

/// Reads the files of a journal without changing them.
pub(super) struct JournalReader<'a, D> {
    pub(super) disk: &'a D,
    pub(super) owner: JournalOwner,
    pub(super) torn: Option<TornFrame>,
}

impl<D: Disk> JournalReader<'_, D> {
    /// Reads a file and checks its header. Returns the content and the type.
    fn file(&self, name: &str, number: u64, kinds: &[JournalFileKind]) -> Result<(Vec<u8>, JournalFileKind), Error> {
        let file = self.disk.read(name).map_err(|error| Error::io(name, "reading", error))?;
        let mut from = WireReader::new(&file);
        let short = |_| damaged(name, file.len(), "a file that ends inside its header");
        if from.array::<8>().map_err(short)? != MAGIC {
            return Err(damaged(name, 0, "not a journal file"));
        }
        let format = u32::from_le_bytes(from.array().map_err(short)?);
        // The rest of a newer header is unknown. A format is only accepted as newer if its high bits are zero, as
        // damage could change any bit.
        if format > FORMAT && format < 1 << 16 {
            return Err(Error::Newer { file: name.to_owned(), format });
        }
        let cluster = Id::new(from.array().map_err(short)?);
        let node = Id::new(from.array().map_err(short)?);
        let member = MemberId(u64::from_le_bytes(from.array().map_err(short)?));
        let kind = from.byte().map_err(short)?;
        let named = u64::from_le_bytes(from.array().map_err(short)?);
        let sum = u32::from_le_bytes(from.array().map_err(short)?);
        if crc32c(0, &file[..HEADER_BYTES - 4]) != sum || format != FORMAT {
            return Err(damaged(name, 0, "a header with a wrong checksum"));
        }
        let own = self.owner;
        self.check_owner(name, "cluster", cluster, own.cluster)?;
        self.check_owner(name, "node", node, own.node)?;
        self.check_owner(name, "member", member, own.member)?;
        let kind = kinds.iter().find(|known| known.byte() == kind);
        match kind {
            Some(kind) if named == number => Ok((file, *kind)),
            _ => Err(damaged(name, 0, "the header of another file")),
        }
    }

    fn check_owner<T: PartialEq + fmt::Display>(
        &self,
        name: &str,
        what: &'static str,
        found: T,
        own: T,
    ) -> Result<(), Error> {
        if found == own {
            return Ok(());
        }
        let (found, own) = (format!("{what} {found}"), format!("{what} {own}"));
        Err(Error::WrongOwner { file: name.to_owned(), what, found, own })
    }

    pub(super) fn snapshot(&self, index: u64) -> Result<Snapshot, Error> {
        let name = JournalFileKind::Snapshot.name(index);
        let (file, _) = self.file(&name, index, &[JournalFileKind::Snapshot])?;
        let FrameScan::Frame { body, next } = frame::scan(&file, index, HEADER_BYTES) else {
            return Err(damaged(&name, HEADER_BYTES, "a snapshot with a wrong checksum"));
        };
        let mut from = WireReader::new(body);
        let snapshot = from.snapshot().and_then(|snapshot| from.end().map(|()| snapshot));
        let snapshot = snapshot.map_err(|error| damaged(&name, HEADER_BYTES, &error.to_string()))?;
        if next != file.len() || snapshot.get_metadata().index != index {
            return Err(damaged(&name, next, "a snapshot that does not match its name"));
        }
        Ok(snapshot)
    }

    /// Replays the logs, from the last base log on.
    pub(super) fn logs(&mut self, numbers: &BTreeSet<u64>) -> Result<ReplayedLog, Error> {
        let mut files = Vec::new();
        let mut next = None;
        for number in numbers.iter().rev() {
            let name = JournalFileKind::Incremental.name(*number);
            if next.is_some_and(|next| next != number + 1) {
                let missing = JournalFileKind::Incremental.name(number + 1);
                return Err(damaged(&missing, 0, "the file is missing"));
            }
            next = Some(*number);
            let (file, kind) = self.file(&name, *number, &[JournalFileKind::Base, JournalFileKind::Incremental])?;
            files.push((name, *number, file));
            if kind == JournalFileKind::Base {
                break;
            }
            if numbers.first() == Some(number) {
                return Err(damaged(
                    &JournalFileKind::Incremental.name(number.saturating_sub(1)),
                    0,
                    "the file is missing",
                ));
            }
        }
        if files.is_empty() {
            return Err(damaged(&JournalFileKind::Base.name(1), 0, "the file is missing"));
        }
        let mut state = ReplayedLog::default();
        while let Some((name, number, file)) = files.pop() {
            let mut offset = HEADER_BYTES;
            loop {
                match frame::scan(&file, number, offset) {
                    FrameScan::End if offset == HEADER_BYTES => {
                        return Err(damaged(&name, offset, "the end of the file"));
                    }
                    FrameScan::End => break,
                    FrameScan::Frame { body, next } => {
                        state.replay(body).map_err(|error| damaged(&name, offset, &error.to_string()))?;
                        offset = next;
                    }
                    // Only the last frame of the last file can be torn. The first frame was
                    // complete before the file got its name.
                    FrameScan::Torn if files.is_empty() && offset > HEADER_BYTES => {
                        let bytes = (file.len() - offset) as u64;
                        self.torn = Some(TornFrame { file: name, offset: offset as u64, bytes });
                        break;
                    }
                    FrameScan::Torn => return Err(damaged(&name, offset, "an incomplete frame")),
                    FrameScan::Damaged(found) => return Err(damaged(&name, offset, found)),
                }
            }
        }
        Ok(state)
    }
}

pub(super) fn damaged(file: &str, offset: usize, found: &str) -> Error {
    Error::Damaged { file: file.to_owned(), offset: offset as u64, found: found.to_owned() }
}

// --- the content of frames

const ITEM_BASE: u8 = 1;
const ITEM_HARD_STATE: u8 = 2;
const ITEM_ENTRY: u8 = 3;

pub(super) fn item_base(out: &mut Vec<u8>, (index, term): (u64, u64)) {
    out.push(ITEM_BASE);
    out.extend(index.to_le_bytes());
    out.extend(term.to_le_bytes());
}

pub(super) fn item_hard_state(out: &mut Vec<u8>, state: &HardState) {
    out.push(ITEM_HARD_STATE);
    wire::hard_state(out, state);
}

pub(super) fn item_entry(out: &mut Vec<u8>, entry: &Entry) {
    out.push(ITEM_ENTRY);
    wire::entry(out, entry);
}

/// Why the content of a frame cannot be replayed, although its checksum is correct.
#[derive(Debug, thiserror::Error)]
enum ReplayError {
    #[error("{0}")]
    Wire(#[from] WireError),
    #[error("an item of the unknown kind {0}")]
    UnknownItem(u8),
    /// The log lacks the entries before the one with this index.
    #[error("an entry with index {0} after a gap")]
    Gap(u64),
}

/// The state after replaying some frames.
#[derive(Default)]
pub(super) struct ReplayedLog {
    /// The index and term of the snapshot that precedes the entries.
    base: (u64, u64),
    pub(super) entries: Vec<Entry>,
    pub(super) hard_state: HardState,
}

impl ReplayedLog {
    fn replay(&mut self, body: &[u8]) -> Result<(), ReplayError> {
        let mut from = WireReader::new(body);
        while !from.is_empty() {
            match from.byte()? {
                ITEM_BASE => {
                    self.base = (from.number()?, from.number()?);
                    self.entries.clear();
                }
                ITEM_HARD_STATE => self.hard_state = from.hard_state()?,
                ITEM_ENTRY => self.insert_entry(from.entry()?)?,
                other => return Err(ReplayError::UnknownItem(other)),
            }
        }
        Ok(())
    }

    /// Adds an entry. It replaces existing entries from its index on.
    fn insert_entry(&mut self, entry: Entry) -> Result<(), ReplayError> {
        let kept = entry.index.checked_sub(self.base.0 + 1);
        let kept = kept.filter(|kept| *kept <= self.entries.len() as u64);
        let kept = kept.ok_or(ReplayError::Gap(entry.index))?;
        self.entries.truncate(kept as usize);
        self.entries.push(entry);
        Ok(())
    }

    /// Aligns the log with the newest snapshot. If a crash came between writing the two files, the snapshot is newer
    /// than the one that the log builds on.
    pub(super) fn align_with_snapshot(&mut self, snapshot: Option<&Snapshot>) -> Result<(), Error> {
        let at = snapshot.map_or((0, 0), |snapshot| (snapshot.get_metadata().index, snapshot.get_metadata().term));
        if at.0 < self.base.0 {
            return Err(damaged(&JournalFileKind::Snapshot.name(self.base.0), 0, "the file is missing"));
        }
        if at != self.base {
            let covered = (at.0 - self.base.0) as usize;
            let agrees = covered > 0 && self.entries.get(covered - 1).is_some_and(|entry| entry.term == at.1);
            self.entries.drain(..if agrees { covered } else { self.entries.len() });
        }
        // A leader's snapshot may have a term in which this node has not voted. Any vote would be in the log.
        if self.hard_state.term < at.1 {
            (self.hard_state.term, self.hard_state.vote) = (at.1, 0);
        }
        self.hard_state.commit = self.hard_state.commit.max(at.0);
        let last = at.0 + self.entries.len() as u64;
        if self.hard_state.commit > last {
            let found = format!("entries up to {last}, of which {} are committed", self.hard_state.commit);
            return Err(damaged("log", 0, &found));
        }
        Ok(())
    }
}
