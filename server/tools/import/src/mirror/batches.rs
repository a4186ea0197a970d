//! The work on a batch of keys: sorting them by size, and finding the key that breaks a connection.
//!
//! A lost connection is an outage if the side does not answer afterwards. Otherwise the request may have caused it. It is
//! then repeated, then halved, and a single key is read in pieces. A key that still fails is named, and never tried again.

use super::{Mirror, Task};
use crate::pair::READ_BYTES_MIN;
use crate::transfer::{CopyOutcome, Transfer};
use crate::{Event, ImportError, KeyProblem, proof};
use larder_wire::connection;
use std::time::{Duration, Instant};

/// A large key waits this many times as long as its copy took, before it is copied again.
const LARGE_REST_FACTOR: u32 = 20;

/// How often refused batches make the import check whether any key can still be copied.
const PROOF_INTERVAL: Duration = Duration::from_secs(1);

/// Where the keys of a batch come from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum KeyOrigin {
    Change,
    SourceScan,
    TargetScan,
}

/// What is done with a batch.
#[derive(Clone, Copy)]
pub struct Batch {
    pub task: Task,
    pub database: u64,
    pub origin: KeyOrigin,
}

#[derive(Clone, Copy)]
struct SizedKey<'a> {
    name: &'a [u8],
    /// Its memory on the source.
    bytes: u64,
}

impl<'a> Mirror<'a> {
    pub(super) fn run_batch(&mut self, batch: Batch, keys: &[Vec<u8>]) -> Result<(), ImportError> {
        let Batch { task, database, origin } = batch;
        let sizes = self.transfer(database).sizes(keys)?;
        let large_bytes = self.pair.read_bytes_max();
        let mut missing = Vec::new();
        let mut small = Vec::new();
        let mut small_bytes = 0;
        for (name, size) in keys.iter().zip(sizes) {
            let key = SizedKey { name, bytes: size.unwrap_or(0) };
            if size.is_none() {
                missing.push(key);
            } else if origin == KeyOrigin::TargetScan && task != Task::Audit {
                // The scan of the source brings it.
            } else if key.bytes >= large_bytes || self.is_unwieldy(database, name) {
                self.run_large(batch, key)?;
            } else {
                if small_bytes + key.bytes > large_bytes.min(self.batch_bytes_max) {
                    self.run_small(batch, &std::mem::take(&mut small))?;
                    small_bytes = 0;
                }
                small.push(key);
                small_bytes += key.bytes;
            }
        }
        if task == Task::Copy {
            self.delete(batch, &missing)?;
        } else {
            small.extend(missing.into_iter().filter(|key| self.pair.ownership.has(database, key.name)));
        }
        self.run_small(batch, &small)
    }

    fn is_unwieldy(&self, database: u64, key: &[u8]) -> bool {
        !self.unwieldy.is_empty() && self.unwieldy.contains(&(database, key.to_vec()))
    }

    fn delete(&mut self, batch: Batch, keys: &[SizedKey<'_>]) -> Result<(), ImportError> {
        // No message vouches for these deletions, so the source must still be the one that was copied.
        if batch.origin == KeyOrigin::TargetScan && !keys.is_empty() {
            self.refresh()?;
        }
        let names: Vec<&[u8]> = keys.iter().map(|key| key.name).collect();
        let outcomes = self.transfer(batch.database).delete(&names)?;
        self.note_copies(batch.database, &names, outcomes)
    }

    fn run_small(&mut self, batch: Batch, keys: &[SizedKey<'_>]) -> Result<(), ImportError> {
        let names: Vec<&[u8]> = keys.iter().map(|key| key.name).collect();
        let work = |mirror: &mut Self| {
            if batch.task == Task::Copy {
                let are_new = batch.origin == KeyOrigin::SourceScan && !mirror.pair.job.replaces;
                let outcomes = mirror.transfer(batch.database).copy(&names, are_new)?;
                return mirror.note_copies(batch.database, &names, outcomes);
            }
            for (name, problem) in names.iter().zip(mirror.transfer(batch.database).compare(&names)?) {
                mirror.note_comparison(batch.database, name, problem);
            }
            Ok(())
        };
        if self.attempt(work)?.is_none() {
            return self.pace();
        }
        if let [key] = keys {
            self.unwieldy.insert((batch.database, key.name.to_vec()));
            return self.run_large(batch, *key);
        }
        let unwieldy = self.unwieldy.len();
        for half in keys.chunks(keys.len().div_ceil(2).max(1)) {
            self.run_small(batch, half)?;
        }
        // No single key was to blame.
        if self.unwieldy.len() == unwieldy {
            let bytes: u64 = keys.iter().map(|key| key.bytes).sum();
            self.batch_bytes_max = self.batch_bytes_max.min(bytes / 2).max(READ_BYTES_MIN);
        }
        Ok(())
    }

    fn run_large(&mut self, batch: Batch, key: SizedKey<'_>) -> Result<(), ImportError> {
        let Batch { task, database, .. } = batch;
        let started = Instant::now();
        self.large_rests.retain(|_, until| *until > started);
        let is_hopeless =
            matches!(self.report.not_copied.get(database, key.name), Some(KeyProblem::BreaksConnection(_)));
        if is_hopeless || task == Task::Compare && self.is_outdated(database, key.name) {
            return Ok(());
        }
        if task == Task::Copy && self.large_rests.contains_key(&(database, key.name.to_vec())) && !self.pair.is_urgent {
            self.postponed.insert(key.name.to_vec());
            return Ok(());
        }
        let work = |mirror: &mut Self| {
            if task == Task::Copy {
                let outcome = mirror.transfer(database).copy_large(key.name, key.bytes)?;
                return mirror.note_copies(database, &[key.name], vec![outcome]);
            }
            let problem = mirror.transfer(database).compare_large(key.name, key.bytes)?;
            mirror.note_comparison(database, key.name, problem);
            Ok(())
        };
        if let Some(address) = self.attempt(work)? {
            self.unwieldy.insert((database, key.name.to_vec()));
            self.note_copy(database, key.name, CopyOutcome::Failed(KeyProblem::BreaksConnection(address)));
        }
        if task == Task::Copy {
            let until = Instant::now() + started.elapsed() * LARGE_REST_FACTOR;
            self.large_rests.insert((database, key.name.to_vec()), until);
        }
        self.pace()
    }

    /// Does some work. Returns the address of a node if the work, and not an outage, breaks the connection to it.
    fn attempt(&mut self, work: impl Fn(&mut Self) -> Result<(), ImportError>) -> Result<Option<String>, ImportError> {
        let mut is_repeated = false;
        loop {
            let (address, error) = match work(self) {
                Err(ImportError::Connection { address, error }) => (address, error),
                done => return done.map(|()| None),
            };
            // A command that has blocked the node for so long must not block it again.
            let has_blocked = matches!(error, connection::Error::TimedOut);
            self.refresh()?;
            if is_repeated || has_blocked {
                return Ok(Some(address));
            }
            is_repeated = true;
        }
    }

    fn transfer(&mut self, database: u64) -> Transfer<'_, 'a> {
        Transfer { progress: self.progress(), pair: &mut self.pair, database, watch: self.source_watch.as_ref() }
    }

    /// Fails if the keys were all refused, for a reason that would hit any key.
    fn note_copies(&mut self, database: u64, keys: &[&[u8]], outcomes: Vec<CopyOutcome>) -> Result<(), ImportError> {
        let is_refused = |outcome: &CopyOutcome| matches!(outcome, CopyOutcome::Failed(KeyProblem::Refused(_)));
        if !keys.is_empty() && outcomes.iter().all(is_refused) && Instant::now() >= self.proof_due {
            proof::prove(&mut self.pair, false)?;
            self.proof_due = Instant::now() + PROOF_INTERVAL;
        }
        for (key, outcome) in keys.iter().zip(outcomes) {
            self.note_copy(database, key, outcome);
        }
        Ok(())
    }

    fn note_copy(&mut self, database: u64, key: &[u8], outcome: CopyOutcome) {
        match outcome {
            CopyOutcome::Failed(problem) => {
                if problem == KeyProblem::Busy {
                    self.postponed.insert(key.to_vec());
                }
                if self.report.not_copied.add(database, key, problem.clone()) {
                    self.pair.operator.notify(Event::NotCopied { database, key, problem: &problem });
                }
                return;
            }
            CopyOutcome::Written { bytes, is_stream } => {
                self.report.copied += 1;
                self.report.bytes += bytes;
                if is_stream && !self.streams.contains(key) {
                    self.streams.insert(key.to_vec());
                }
            }
            CopyOutcome::Deleted => {
                self.report.deleted += 1;
                // The name may also be that of a stream in another database.
                if self.pair.source.databases.len() == 1 {
                    self.streams.remove(key);
                }
            }
            CopyOutcome::Shared | CopyOutcome::Absent => {}
        }
        self.report.not_copied.remove(database, key);
        if self.is_comparing && self.target_watch.is_none() {
            self.to_compare.keys.push(key.to_vec());
        }
    }

    fn note_comparison(&mut self, database: u64, key: &[u8], problem: Option<KeyProblem>) {
        self.report.compared += 1;
        match problem {
            Some(problem) => self.suspects.push((database, key.to_vec(), problem)),
            None => _ = self.report.differences.remove(database, key),
        }
    }
}
