//! An exact account of which changes at an origin a node's keys reflect.
//!
//! All nodes receive the changes of an origin in one order. Between the changes come *checkpoints*: positions in that order,
//! which mean the same on every node. Each node logs what it receives, and has a cursor in its log:
//!
//! ```text
//!   log:     c1  c2  [P1]  c3  [P2]  c4  c5  [P3]
//!                                        ^ cursor: the keys reflect c1 to c4, so the node can publish P2 and P1
//! ```
//!
//! A primary applies the changes behind its cursor, and publishes the last checkpoints in front of it to whoever gets its keys.
//! The receiver moves its own cursor to the newest of these checkpoints that it knows. If it knows none, or has lost changes
//! behind its cursor, the ledger has a *gap*, which only making all keys stale closes.
//!
//! The ledger has no clock and no I/O, and only compares positions for equality.

#[cfg(test)]
mod tests;

use larder_base::change_log::ChangeLog;
use larder_origin::Change;
use std::collections::VecDeque;

/// The limits of the log. They also bound the pause in which a node replays it. It holds five seconds of 40,000 changes a
/// second, and sixteen seconds of a thousand checkpoints a second.
const CHANGES_MAX: usize = 200_000;
const NAME_BYTES_MAX: usize = 12 << 20;
const CHECKPOINTS_MAX: usize = 16_384;

/// What a primary has to do next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LedgerWork {
    /// Make all keys of the origin stale.
    CloseGap,
    /// Apply changes, each to its database, in any order.
    Apply(Vec<(usize, Change)>),
}

/// Identifies a piece of work for [`ChangeLedger::complete`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkTicket {
    revision: u64,
    /// The number of the first change that the keys may not reflect before the work.
    pub number: u64,
    /// The same after the work, unless that is to close the gap.
    end: Option<u64>,
}

/// The account of one origin, with positions of the type `P`.
pub struct ChangeLedger<P> {
    /// Changes with their databases. Only their names and exemptions count as bytes.
    log: ChangeLog<(usize, Change)>,
    changes_max: usize,
    /// The checkpoints since the last interruption, each with the number of the change that follows it.
    checkpoints: VecDeque<(P, u64)>,
    /// The number of the first change that the keys may not reflect.
    cursor: u64,
    has_gap: bool,
    /// Grows when the cursor moves back or a gap opens. Work that began before then is repeated.
    revision: u64,
    /// Checkpoints that the node's primary has published, and that have not arrived here yet.
    awaited: Vec<P>,
    /// The number after the newest checkpoint of the last record.
    published: Option<u64>,
    is_record_due: bool,
}

impl<P> Default for ChangeLedger<P> {
    /// Nothing is known about the keys.
    fn default() -> ChangeLedger<P> {
        ChangeLedger {
            log: ChangeLog::default(),
            changes_max: CHANGES_MAX,
            checkpoints: VecDeque::new(),
            cursor: 0,
            has_gap: true,
            revision: 0,
            awaited: Vec::new(),
            published: None,
            is_record_due: true,
        }
    }
}

impl<P: Clone + PartialEq> ChangeLedger<P> {
    /// Logs a change.
    pub fn add_change(&mut self, db: usize, change: Change) {
        let bytes = change.bytes();
        self.log.push((db, change), bytes);
        self.log.trim(self.changes_max, NAME_BYTES_MAX);
        while self.checkpoints.front().is_some_and(|(_, number)| *number < self.log.numbers().start) {
            self.checkpoints.pop_front();
        }
        if self.cursor < self.log.numbers().start {
            self.cursor = self.log.numbers().start;
            self.open_gap();
        }
    }

    /// Logs a checkpoint.
    pub fn add_checkpoint(&mut self, position: P) {
        if self.awaited.contains(&position) {
            self.cursor = self.log.numbers().end;
            self.has_gap = false;
        }
        if self.checkpoints.len() >= CHECKPOINTS_MAX {
            self.checkpoints.pop_front();
        }
        self.checkpoints.push_back((position, self.log.numbers().end));
    }

    /// Notes that changes may be missing at the end of the log.
    pub fn interrupt(&mut self) {
        self.checkpoints.clear();
        self.open_gap();
    }

    /// Notes that keys of unknown age were added.
    pub fn open_gap(&mut self) {
        self.has_gap = true;
        self.revision += 1;
        self.is_record_due = true;
    }

    /// Notes that the keys are replaced, or that another node decides about them from now on.
    pub fn forget(&mut self) {
        self.cursor = self.log.numbers().start;
        self.awaited.clear();
        self.open_gap();
    }

    /// Notes that the keys lack only the changes that are logged from now on.
    pub fn resume(&mut self) {
        self.cursor = self.log.numbers().end;
        self.has_gap = false;
        self.revision += 1;
    }

    /// A number that stays the same for as long as the keys go on reflecting the changes that they do now.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Takes a record of the node's primary, which replaces all earlier ones.
    pub fn follow_primary(&mut self, published: &[P]) {
        self.awaited = published.iter().take_while(|position| self.number_of(position).is_none()).cloned().collect();
        match published.iter().find_map(|position| self.number_of(position)) {
            Some(number) => {
                self.cursor = number;
                self.has_gap = false;
                self.revision += 1;
            }
            None => self.open_gap(),
        }
    }

    /// Takes a record about keys that another primary has added to those of this one.
    pub fn import(&mut self, published: &[P]) {
        match published.iter().find_map(|position| self.number_of(position)) {
            Some(number) => {
                self.cursor = self.cursor.min(number);
                self.revision += 1;
            }
            None => self.open_gap(),
        }
    }

    /// Whether the keys may have missed changes that the log lacks.
    pub fn has_gap(&self) -> bool {
        self.has_gap
    }

    /// All changes in the log, whether or not they are applied.
    pub fn logged(&self) -> impl Iterator<Item = &(usize, Change)> {
        self.log.since(0)
    }

    /// The next piece of work of a primary, with up to `changes_max` changes.
    pub fn next_work(&self, changes_max: usize) -> Option<(LedgerWork, WorkTicket)> {
        let ticket = WorkTicket { revision: self.revision, number: self.cursor, end: None };
        if self.has_gap {
            return Some((LedgerWork::CloseGap, ticket));
        }
        let changes = self.unapplied(changes_max)?;
        let end = Some(self.cursor + changes.len() as u64);
        Some((LedgerWork::Apply(changes), WorkTicket { end, ..ticket }))
    }

    fn unapplied(&self, changes_max: usize) -> Option<Vec<(usize, Change)>> {
        (self.cursor < self.log.numbers().end).then(|| self.log.since(self.cursor).take(changes_max).cloned().collect())
    }

    /// Notes that a piece of work is done.
    pub fn complete(&mut self, ticket: WorkTicket) {
        match ticket.end {
            _ if ticket.revision != self.revision => {}
            Some(end) => self.cursor = self.cursor.max(end),
            None => self.has_gap = false,
        }
    }

    /// Takes all work at once, for a node that takes over keys and does the work before anything else.
    pub fn take_backlog(&mut self) -> Vec<LedgerWork> {
        let gap = std::mem::take(&mut self.has_gap).then_some(LedgerWork::CloseGap);
        let backlog = gap.into_iter().chain(self.unapplied(usize::MAX).map(LedgerWork::Apply)).collect();
        self.cursor = self.log.numbers().end;
        self.awaited.clear();
        self.is_record_due = true;
        backlog
    }

    /// Checkpoints up to which the keys reflect all changes, the newest first. The older ones serve a receiver that is behind.
    /// Their distances double, so it finds one that costs it at most as much again.
    ///
    /// `unfinished` is the number of the first change whose effect is still to come.
    pub fn progress(&self, unfinished: Option<u64>) -> Vec<P> {
        let checkpoints =
            self.applied_checkpoints(unfinished).enumerate().filter(|(age, _)| *age == 0 || age.is_power_of_two());
        checkpoints.map(|(_, (position, _))| position.clone()).collect()
    }

    /// The first checkpoint of [`ChangeLedger::progress`].
    pub fn newest_applied(&self, unfinished: Option<u64>) -> Option<&P> {
        self.applied_checkpoints(unfinished).next().map(|(position, _)| position)
    }

    /// The record for the replicas, if it tells them something new. So an idle primary publishes nothing.
    pub fn take_due_record(&mut self, unfinished: Option<u64>) -> Option<Vec<P>> {
        let newest = self.applied_checkpoints(unfinished).next().map(|(_, number)| *number);
        let has_moved = std::mem::replace(&mut self.published, newest) != newest;
        (std::mem::take(&mut self.is_record_due) || has_moved).then(|| self.progress(unfinished))
    }

    /// Makes a record due, since there may be a replica that has missed the last one or cannot use it.
    pub fn request_record(&mut self) {
        self.is_record_due = true;
    }

    fn applied_checkpoints(&self, unfinished: Option<u64>) -> impl Iterator<Item = &(P, u64)> {
        let end = unfinished.map_or(self.cursor, |number| number.min(self.cursor));
        self.checkpoints.iter().rev().filter(move |(_, number)| !self.has_gap && *number <= end)
    }

    fn number_of(&self, position: &P) -> Option<u64> {
        self.checkpoints.iter().rev().find(|(known, _)| known == position).map(|(_, number)| *number)
    }
}
