//! The durable state of a Raft member: its term and vote, its log, and the last snapshot of the state machine.
//!
//! **Files.** A folder contains logs (`log-<number>`) and snapshots (`snapshot-<index>`). Each file has a header with
//! its type and owner, followed by frames (see `frame`). A log is either *base* or *incremental*. The first frame of
//! a base log has the complete state: the snapshot it builds on, term and vote, and all entries after the snapshot.
//! Every later frame is one save. An incremental log continues the previous one. So the state consists of the newest
//! snapshot, and of the logs from the last base log on.
//!
//! **Creating files.** A file is written under a name that ends in `.new`, synced, and renamed. So a file with its
//! final name has a complete header and a complete first frame, or it is damaged. Each new snapshot is followed by a
//! new base log. Only then are old files removed.
//!
//! **Opening.** Opening a journal always writes a new base log. That leaves an incomplete last frame behind with the
//! old file. It also makes bytes durable that were only in the page cache because a sync failed before the restart.
//! If the disk has no room for it, the journal opens all the same, and the next save writes it first.
//!
//! **Errors.** After a failed sync, nothing more is written to that file: the kernel may have dropped the pages and
//! would report the next sync as successful. The next save first opens the journal again. After a failed write, the
//! file is truncated to its previous length. In both cases the caller may repeat the save.

mod disk;
mod error;
mod frame;
mod reader;
#[cfg(test)]
pub(crate) mod simulated;

use super::limits::{NUMBER_MAX, SEGMENT_BYTES, SNAPSHOT_BYTES_MAX, VOTERS_MAX};
use super::members::MemberId;
use super::{Index, JournalWrite, wire};
use crate::id::{ID_BYTES, Id};
pub use disk::{Disk, LockedFolder};
pub use error::Error;
use larder_base::crc32c::crc32c;
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use reader::{JournalReader, ReplayedLog, item_base, item_entry, item_hard_state};
use std::collections::BTreeSet;

/// The version of the file format.
pub const FORMAT: u32 = 1;

const MAGIC: [u8; 8] = *b"LARDERJ\n";
const HEADER_BYTES: usize = 8 + 4 + 2 * ID_BYTES + 8 + 1 + 8 + 4;

/// This file exists while a journal is being created.
const MAKING: &str = "making";
const NEW: &str = ".new";

/// The owner of a journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalOwner {
    pub cluster: Id,
    pub node: Id,
    pub member: MemberId,
}

/// The initial state of a new journal.
#[derive(Clone, Debug)]
pub enum JournalStart {
    /// A founding voter. All founding voters start with the same voters and the same state.
    Found { voters: BTreeSet<MemberId>, state: Vec<u8> },
    /// An empty log. An existing member adds this node, and the leader sends it the state.
    Join,
}

/// The content of a journal, for [`Consensus::new`](super::Consensus::new).
pub struct RecoveredLog {
    pub(super) snapshot: Option<Snapshot>,
    pub(super) entries: Vec<Entry>,
    pub(super) hard_state: HardState,
    /// An incomplete last frame from a crash, which was discarded. It had not been acknowledged.
    pub torn: Option<TornFrame>,
}

/// The position of an incomplete frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornFrame {
    pub file: String,
    pub offset: u64,
    pub bytes: u64,
}

impl RecoveredLog {
    /// The index of the last entry.
    pub fn last(&self) -> Index {
        let snapshot = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.get_metadata().index);
        Index(self.entries.last().map_or(snapshot, |entry| entry.index))
    }
}

pub struct Journal<D> {
    disk: D,
    owner: JournalOwner,
    /// The number and the length of the current log file.
    number: u64,
    len: u64,
    hard_state: HardState,
    /// Whether the content of the disk is unknown, so that the journal must be opened again.
    is_poisoned: bool,
}

impl<D: Disk> Journal<D> {
    /// Creates a journal in a folder where [`Journal::open`] found none.
    ///
    /// # Errors
    ///
    /// [`Error::Start`], [`Error::Full`], [`Error::Io`] and [`Error::Poisoned`]. The folder contains no journal then,
    /// and the caller may try again.
    pub fn create(mut disk: D, owner: JournalOwner, start: JournalStart) -> Result<(Journal<D>, RecoveredLog), Error> {
        if let JournalStart::Found { voters, state } = &start {
            check_initial_state(voters, state)?;
        }
        disk.create(MAKING).map_err(|error| Error::io(MAKING, "making", error))?;
        disk.sync_folder().map_err(|error| Error::io("the folder", "syncing", error))?;
        let mut recovered =
            RecoveredLog { snapshot: None, entries: Vec::new(), hard_state: HardState::default(), torn: None };
        if let JournalStart::Found { voters, state } = start {
            let mut snapshot = Snapshot::default();
            let meta = snapshot.mut_metadata();
            (meta.index, meta.term) = (1, 1);
            let voters = voters.iter().map(|voter| voter.0).collect();
            meta.set_conf_state(ConfState { voters, ..ConfState::default() });
            snapshot.data = state.into();
            recovered.snapshot = Some(snapshot);
            (recovered.hard_state.term, recovered.hard_state.commit) = (1, 1);
        }
        let hard_state = recovered.hard_state.clone();
        let mut journal = Journal { disk, owner, number: 0, len: 0, hard_state, is_poisoned: false };
        if let Some(snapshot) = &recovered.snapshot {
            journal.write_snapshot(snapshot)?;
        }
        journal.write_base(recovered.snapshot.as_ref(), &recovered.entries)?;
        journal.disk.remove(MAKING).map_err(|error| Error::io(MAKING, "removing", error))?;
        journal.sync_folder()?;
        Ok((journal, recovered))
    }

    /// Opens an existing journal.
    ///
    /// # Errors
    ///
    /// [`Error::Absent`] if there is none. [`Error::Damaged`], [`Error::WrongOwner`] and [`Error::Newer`] leave all
    /// files unchanged, as does [`Error::Io`]. A disk that can be read but not written is no error. The content is
    /// then not known to be durable until a save has succeeded, which may be empty.
    pub fn open(disk: D, owner: JournalOwner) -> Result<(Journal<D>, RecoveredLog), Error> {
        let mut journal =
            Journal { disk, owner, number: 0, len: 0, hard_state: HardState::default(), is_poisoned: false };
        let recovered = journal.read()?;
        // The next save repeats the write, and reports its error.
        journal.is_poisoned = journal.write_base(recovered.snapshot.as_ref(), &recovered.entries).is_err();
        Ok((journal, recovered))
    }

    /// Reads the files, and writes their content as a new base log.
    fn reopen(&mut self) -> Result<(), Error> {
        // While the folder cannot be synced, old logs cannot be removed, and each attempt would add one.
        self.sync_folder()?;
        let recovered = self.read()?;
        self.write_base(recovered.snapshot.as_ref(), &recovered.entries)?;
        self.is_poisoned = false;
        Ok(())
    }

    fn read(&mut self) -> Result<RecoveredLog, Error> {
        let names = self.disk.list().map_err(|error| Error::io("the folder", "listing", error))?;
        let numbered = |kind: JournalFileKind| {
            let number = |name: &String| u64::from_str_radix(name.strip_prefix(kind.prefix())?, 16).ok();
            names
                .iter()
                .filter_map(number)
                .filter(|number| names.contains(&kind.name(*number)))
                .collect::<BTreeSet<_>>()
        };
        let (snapshots, logs) = (numbered(JournalFileKind::Snapshot), numbered(JournalFileKind::Incremental));
        if names.iter().any(|name| name == MAKING) || (snapshots.is_empty() && logs.is_empty()) {
            return Err(Error::Absent);
        }
        let mut reader = JournalReader { disk: &self.disk, owner: self.owner, torn: None };
        let snapshot = snapshots.last().map(|index| reader.snapshot(*index)).transpose()?;
        let mut state = reader.logs(&logs)?;
        let torn = reader.torn;
        state.align_with_snapshot(snapshot.as_ref())?;
        let ReplayedLog { entries, hard_state, .. } = state;
        self.number = logs.last().copied().unwrap_or_default();
        self.hard_state = hard_state.clone();
        Ok(RecoveredLog { snapshot, entries, hard_state, torn })
    }

    /// Writes the state, and returns once it is durable.
    ///
    /// # Errors
    ///
    /// [`Error::Full`] and [`Error::Io`]: the previous state is intact, and the caller may try again.
    /// [`Error::Poisoned`]: a sync has failed. The state may be durable or not, and the caller may try again.
    pub fn save(&mut self, durable: &JournalWrite) -> Result<(), Error> {
        if self.is_poisoned {
            self.reopen()?;
        }
        let before = self.hard_state.clone();
        if let Some(state) = &durable.hard_state {
            self.hard_state = state.clone();
        }
        let saved = match &durable.snapshot {
            Some(snapshot) => {
                self.write_snapshot(snapshot).and_then(|()| self.write_base(Some(snapshot), &durable.entries))
            }
            None => self.append(durable),
        };
        if saved.is_err() {
            self.hard_state = before;
        }
        saved
    }

    fn append(&mut self, durable: &JournalWrite) -> Result<(), Error> {
        let mut body = Vec::new();
        durable.hard_state.iter().for_each(|state| item_hard_state(&mut body, state));
        durable.entries.iter().for_each(|entry| item_entry(&mut body, entry));
        if body.is_empty() {
            return Ok(());
        }
        if self.len + body.len() as u64 > SEGMENT_BYTES && self.len > HEADER_BYTES as u64 {
            return self.start_log(JournalFileKind::Incremental, &body);
        }
        let name = JournalFileKind::Incremental.name(self.number);
        let mut framed = Vec::with_capacity(body.len() + frame::HEAD_BYTES + 1);
        frame::write(&mut framed, self.number, self.len, &body).ok_or_else(|| too_long(&name))?;
        if let Err(error) = self.disk.append(&name, &framed) {
            // Remove the partial write, so that the next frame has the right position.
            self.is_poisoned = self.disk.truncate(&name, self.len).is_err();
            return Err(Error::io(&name, "writing", error));
        }
        self.sync(&name)?;
        self.len += framed.len() as u64;
        Ok(())
    }

    /// Writes a new base log, and removes the files that it replaces.
    fn write_base(&mut self, snapshot: Option<&Snapshot>, entries: &[Entry]) -> Result<(), Error> {
        let base = snapshot.map_or((0, 0), |snapshot| (snapshot.get_metadata().index, snapshot.get_metadata().term));
        let mut body = Vec::new();
        item_base(&mut body, base);
        item_hard_state(&mut body, &self.hard_state);
        entries.iter().for_each(|entry| item_entry(&mut body, entry));
        self.start_log(JournalFileKind::Base, &body)?;
        let kept = [JournalFileKind::Base.name(self.number), JournalFileKind::Snapshot.name(base.0)];
        let is_old = |name: &String| {
            let is_ours = name.starts_with(JournalFileKind::Base.prefix())
                || name.starts_with(JournalFileKind::Snapshot.prefix());
            is_ours && !kept.contains(name)
        };
        // Opening a journal ignores remaining old files, and the next base log removes them.
        for name in self.disk.list().unwrap_or_default().into_iter().filter(is_old) {
            let _ = self.disk.remove(&name);
        }
        Ok(())
    }

    /// Starts the next log file with a first frame.
    fn start_log(&mut self, kind: JournalFileKind, body: &[u8]) -> Result<(), Error> {
        let len = self.write_file(kind, self.number + 1, body)?;
        self.number += 1;
        self.len = len;
        Ok(())
    }

    fn write_snapshot(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        let mut body = Vec::new();
        wire::snapshot(&mut body, snapshot);
        self.write_file(JournalFileKind::Snapshot, snapshot.get_metadata().index, &body).map(drop)
    }

    /// Writes a file with one frame atomically.
    fn write_file(&mut self, kind: JournalFileKind, number: u64, body: &[u8]) -> Result<u64, Error> {
        let name = kind.name(number);
        let new = format!("{name}{NEW}");
        let mut file = header(&self.owner, kind, number);
        let offset = file.len() as u64;
        frame::write(&mut file, number, offset, body).ok_or_else(|| too_long(&name))?;
        let written = self.disk.create(&new).and_then(|()| self.disk.append(&new, &file));
        let synced = written.map_err(|error| Error::io(&name, "writing", error)).and_then(|()| self.sync(&new));
        if let Err(error) = synced {
            let _ = self.disk.remove(&new);
            return Err(error);
        }
        // A failed rename may still have happened. Then the current log would no longer be the last one.
        let named = self.disk.rename(&new, &name);
        named.map_err(|error| self.poison(format!("renaming {name} failed ({error})")))?;
        self.sync_folder()?;
        Ok(file.len() as u64)
    }

    fn sync(&mut self, name: &str) -> Result<(), Error> {
        let synced = self.disk.sync(name);
        synced.map_err(|error| self.poison(format!("syncing {name} failed ({error})")))
    }

    fn sync_folder(&mut self) -> Result<(), Error> {
        let synced = self.disk.sync_folder();
        synced.map_err(|error| self.poison(format!("syncing the folder failed ({error})")))
    }

    fn poison(&mut self, since: String) -> Error {
        self.is_poisoned = true;
        Error::Poisoned { since }
    }

    #[cfg(test)]
    pub(crate) fn into_disk(self) -> D {
        self.disk
    }

    #[cfg(test)]
    pub(crate) fn disk(&mut self) -> &mut D {
        &mut self.disk
    }
}

fn check_initial_state(voters: &BTreeSet<MemberId>, state: &[u8]) -> Result<(), Error> {
    if !(1..=VOTERS_MAX).contains(&voters.len()) {
        return Err(Error::Start(format!("a new cluster has 1 to {VOTERS_MAX} voters, not {}", voters.len())));
    }
    if voters.iter().any(|voter| voter.0 == 0 || voter.0 > NUMBER_MAX) {
        return Err(Error::Start("member numbers start at 1".to_owned()));
    }
    if state.len() > SNAPSHOT_BYTES_MAX {
        let bytes = state.len();
        return Err(Error::Start(format!("the initial state has {bytes} bytes; the maximum is {SNAPSHOT_BYTES_MAX}")));
    }
    Ok(())
}

fn too_long(name: &str) -> Error {
    Error::io(name, "writing", std::io::ErrorKind::FileTooLarge.into())
}

// --- files

#[derive(Clone, Copy, PartialEq, Eq)]
enum JournalFileKind {
    /// A log whose first frame has the complete state.
    Base,
    /// A log that continues the previous one.
    Incremental,
    Snapshot,
}

impl JournalFileKind {
    fn prefix(self) -> &'static str {
        match self {
            JournalFileKind::Base | JournalFileKind::Incremental => "log-",
            JournalFileKind::Snapshot => "snapshot-",
        }
    }

    fn name(self, number: u64) -> String {
        format!("{}{number:016x}", self.prefix())
    }

    fn byte(self) -> u8 {
        match self {
            JournalFileKind::Base => 1,
            JournalFileKind::Incremental => 2,
            JournalFileKind::Snapshot => 3,
        }
    }
}

fn header(owner: &JournalOwner, kind: JournalFileKind, number: u64) -> Vec<u8> {
    let mut out = Vec::with_capacity(HEADER_BYTES);
    out.extend(MAGIC);
    out.extend(FORMAT.to_le_bytes());
    out.extend(owner.cluster.bytes());
    out.extend(owner.node.bytes());
    out.extend(owner.member.0.to_le_bytes());
    out.push(kind.byte());
    out.extend(number.to_le_bytes());
    out.extend(crc32c(0, &out).to_le_bytes());
    out
}
