//! The in-memory copy of the durable log, from which the raft crate reads. It remains short because it is compacted
//! into snapshots.

use super::journal::RecoveredLog;
use super::members::{MemberId, MemberSet};
use raft::eraftpb::{ConfState, Entry, HardState, Snapshot};
use raft::{GetEntriesContext, RaftState, Result, Storage, StorageError};
use std::cell::Cell;

/// The approximate size of an entry without its data.
const ENTRY_BYTES: usize = 64;

/// A snapshot and all entries after it, without gaps.
pub(super) struct LogStorage {
    snapshot: Snapshot,
    entries: Vec<Entry>,
    entries_bytes: usize,
    hard_state: HardState,
    /// Set when a new member needed a snapshot but this one is older than its membership, so that it would ignore it.
    is_snapshot_outdated: Cell<bool>,
}

impl LogStorage {
    pub(super) fn new(recovered: RecoveredLog) -> LogStorage {
        let RecoveredLog { snapshot, entries, hard_state, .. } = recovered;
        let mut log = LogStorage {
            snapshot: snapshot.unwrap_or_default(),
            entries: Vec::new(),
            entries_bytes: 0,
            hard_state,
            is_snapshot_outdated: Cell::new(false),
        };
        log.append(&entries);
        log
    }

    pub(super) fn hard_state(&self) -> &HardState {
        &self.hard_state
    }

    pub(super) fn set_hard_state(&mut self, state: HardState) {
        self.hard_state = state;
    }

    pub(super) fn set_commit(&mut self, commit: u64) {
        self.hard_state.commit = commit;
    }

    /// The size of all entries in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.entries_bytes
    }

    pub(super) fn snapshot(&self) -> &Snapshot {
        &self.snapshot
    }

    pub(super) fn is_snapshot_outdated(&self) -> bool {
        self.is_snapshot_outdated.get()
    }

    /// The index of the last entry that the snapshot covers.
    pub(super) fn snapshot_index(&self) -> u64 {
        self.snapshot.get_metadata().index
    }

    fn last(&self) -> u64 {
        self.snapshot_index() + self.entries.len() as u64
    }

    /// The entries after an index.
    pub(super) fn entries_after(&self, index: u64) -> &[Entry] {
        let skipped = index.saturating_sub(self.snapshot_index()) as usize;
        self.entries.get(skipped..).unwrap_or_default()
    }

    /// Appends entries. They replace existing entries from the same index on.
    pub(super) fn append(&mut self, entries: &[Entry]) {
        let Some(first) = entries.first() else { return };
        let kept = (first.index - 1).saturating_sub(self.snapshot_index()) as usize;
        let removed = self.entries.drain(kept.min(self.entries.len())..);
        self.entries_bytes -= removed.map(|entry| bytes_of(&entry)).sum::<usize>();
        self.entries_bytes += entries.iter().map(bytes_of).sum::<usize>();
        self.entries.extend_from_slice(entries);
    }

    /// Replaces the entries that a snapshot of this log covers.
    pub(super) fn compact(&mut self, snapshot: Snapshot) {
        let covered = snapshot.get_metadata().index.saturating_sub(self.snapshot_index()) as usize;
        let removed = self.entries.drain(..covered.min(self.entries.len()));
        self.entries_bytes -= removed.map(|entry| bytes_of(&entry)).sum::<usize>();
        self.snapshot = snapshot;
        self.is_snapshot_outdated.set(false);
    }

    /// Replaces the whole log by a leader's snapshot.
    pub(super) fn restore(&mut self, snapshot: Snapshot) {
        self.entries.clear();
        self.entries_bytes = 0;
        self.snapshot = snapshot;
        self.is_snapshot_outdated.set(false);
    }
}

fn bytes_of(entry: &Entry) -> usize {
    ENTRY_BYTES + entry.data.len()
}

impl Storage for LogStorage {
    fn initial_state(&self) -> Result<RaftState> {
        let conf_state: ConfState = self.snapshot.get_metadata().get_conf_state().clone();
        Ok(RaftState::new(self.hard_state.clone(), conf_state))
    }

    fn entries(
        &self,
        low: u64,
        high: u64,
        max_size: impl Into<Option<u64>>,
        _: GetEntriesContext,
    ) -> Result<Vec<Entry>> {
        if low <= self.snapshot_index() {
            return Err(StorageError::Compacted.into());
        }
        let asked = self.entries_after(low - 1).get(..high.saturating_sub(low) as usize);
        let asked = asked.ok_or(StorageError::Unavailable)?;
        let mut room = max_size.into().unwrap_or(u64::MAX);
        // Return at least one entry, whatever its size.
        let fits = asked.iter().enumerate().take_while(|(at, entry)| {
            let bytes = bytes_of(entry) as u64;
            let fits = *at == 0 || bytes <= room;
            room = room.saturating_sub(bytes);
            fits
        });
        let count = fits.count();
        Ok(asked[..count].to_vec())
    }

    fn term(&self, index: u64) -> Result<u64> {
        let meta = self.snapshot.get_metadata();
        if index == meta.index {
            return Ok(meta.term);
        }
        if index < meta.index {
            return Err(StorageError::Compacted.into());
        }
        let entry = self.entries.get((index - meta.index - 1) as usize);
        entry.map(|entry| entry.term).ok_or_else(|| StorageError::Unavailable.into())
    }

    fn first_index(&self) -> Result<u64> {
        Ok(self.snapshot_index() + 1)
    }

    fn last_index(&self) -> Result<u64> {
        Ok(self.last())
    }

    fn snapshot(&self, index: u64, to: u64) -> Result<Snapshot> {
        let members = MemberSet::of(self.snapshot.get_metadata().get_conf_state());
        if self.snapshot_index() < index || !members.contains(MemberId(to)) {
            self.is_snapshot_outdated.set(true);
            return Err(StorageError::SnapshotTemporarilyUnavailable.into());
        }
        Ok(self.snapshot.clone())
    }
}
