//! The lock of the replication state, and how writers avoid it while they compete for it.

use super::{Replication, ReplicationState, WAKE_FEED};
use larder_base::cache_line::OwnLine;
use larder_replication::command_encoding;
use larder_replication::staging::StagingArea;
use parking_lot::{Mutex, MutexGuard};
use std::sync::atomic::Ordering::Relaxed;

/// How often a write tries the lock before it sleeps: for some microseconds.
const APPEND_SPINS: usize = 400;

/// A write that finds the lock taken adds this to the contention, and every write under the lock takes one away. So it
/// only rises while more than a quarter of the writes collide. Below that, the lock is cheaper than staging.
const COLLISION_WEIGHT: u8 = 4;

/// The contention from which commands are staged.
const STAGING_FROM: u8 = 128;

/// The replication state. Its holder finds all writes in the buffer.
pub(super) struct StateLock {
    state: OwnLine<Mutex<ReplicationState>>,
    staging: StagingArea,
}

impl StateLock {
    pub(super) fn new(state: ReplicationState) -> StateLock {
        StateLock { state: OwnLine(Mutex::new(state)), staging: StagingArea::default() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, ReplicationState> {
        self.with_staged(self.state.lock())
    }

    #[inline]
    fn try_lock(&self) -> Option<MutexGuard<'_, ReplicationState>> {
        self.state.try_lock().map(|state| self.with_staged(state))
    }

    #[inline]
    fn with_staged<'a>(&self, mut state: MutexGuard<'a, ReplicationState>) -> MutexGuard<'a, ReplicationState> {
        if let Some(mut staged) = self.staging.close() {
            state.has_new_block |= state.buffer.push_from(&mut staged.bytes);
            if !staged.has_paid {
                state.contention = 0;
            }
        }
        state
    }

    #[inline]
    fn stage(&self, (first, last): (usize, usize), bytes: &mut Vec<u8>) -> Option<u64> {
        if !self.staging.accepts(first) || first != last {
            return None;
        }
        let end = self.staging.push(first, bytes)?;
        bytes.clear();
        Some(end)
    }
}

impl Replication {
    /// Appends complete commands to the stream. `databases` are those that they start and end in.
    ///
    /// Empties `bytes`, and returns the offset after them. The caller holds the stripes of their keys.
    pub(super) fn append(&self, databases: (usize, usize), bytes: &mut Vec<u8>) -> u64 {
        if let Some(end) = self.state.stage(databases, bytes) {
            return end;
        }
        match self.state.try_lock() {
            Some(state) => self.append_locked(state, databases, bytes),
            None => self.append_contended(databases, bytes),
        }
    }

    /// The holder is done in a moment. `lock` would soon yield the core, while this thread holds a stripe.
    #[cold]
    fn append_contended(&self, databases: (usize, usize), bytes: &mut Vec<u8>) -> u64 {
        for _ in 0..APPEND_SPINS {
            if !self.state.state.is_locked() {
                break;
            }
            std::hint::spin_loop();
        }
        if let Some(end) = self.state.stage(databases, bytes) {
            return end;
        }
        let mut state = self.state.lock();
        state.contention = state.contention.saturating_add(COLLISION_WEIGHT);
        self.append_locked(state, databases, bytes)
    }

    #[inline(always)]
    fn append_locked(
        &self,
        mut state: MutexGuard<'_, ReplicationState>,
        (first, last): (usize, usize),
        bytes: &mut Vec<u8>,
    ) -> u64 {
        if state.selected_db != Some(first) {
            // Writers in different databases would close the staging area with each command.
            state.contention = 0;
            let mut select = Vec::with_capacity(24);
            command_encoding::push_select(&mut select, first);
            state.has_new_block |= state.buffer.push(&select);
        }
        state.selected_db = Some(last);
        if state.buffer.push_from(bytes) || state.has_new_block {
            state.has_new_block = false;
            state.trim_backlog();
            self.slow_down_for_aof(&state);
            self.update_slow_replicas(&mut state);
        }
        // Senders check for more bytes under this lock before they sleep. So the write after that is never staged.
        if self.is_feed_asleep.load(Relaxed) {
            self.batch_duties.fetch_or(WAKE_FEED, Relaxed);
        }
        let end = state.buffer.end();
        state.contention = state.contention.saturating_sub(1);
        if state.contention >= STAGING_FROM {
            self.state.staging.open(end, last);
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The stream of these writes, which must all end at their offsets, in their databases.
    fn check_stream(replication: &Replication, writes: &[(u64, usize, Vec<u8>)]) {
        let chunks = replication.state.lock().buffer.chunks();
        let stream: Vec<u8> = chunks.iter().flat_map(|chunk| chunk.bytes()).copied().collect();
        let mut at = 0;
        let mut selected = None;
        for (end, db, command) in writes {
            let mut expected = Vec::new();
            if selected.replace(*db) != Some(*db) {
                command_encoding::push_select(&mut expected, *db);
            }
            expected.extend_from_slice(command);
            assert!(stream[at..*end as usize] == expected, "the write that ends at {end}");
            at = *end as usize;
        }
        assert_eq!(at, stream.len());
    }

    #[test]
    fn staged_and_locked_writes_form_one_stream() {
        let replication = Replication::default();
        replication.state.lock().backlog_bytes = u64::MAX;
        let write = |thread: usize, number: usize| {
            let db = usize::from(number % 1000 == thread);
            let len = if number.is_multiple_of(500) { 20_000 } else { number % 200 };
            let command = format!("<{thread} {number} {}>", "x".repeat(len)).into_bytes();
            if number.is_multiple_of(50) {
                // Even a single core then stages most writes.
                replication.state.lock().contention = u8::MAX;
            }
            let end = replication.append((db, db), &mut command.clone());
            assert!(!number.is_multiple_of(70) || replication.offset() >= end, "a reader sees the write");
            (end, db, command)
        };
        let mut writes: Vec<_> = std::thread::scope(|threads| {
            let spawn = |thread| threads.spawn(move || Vec::from_iter((0..10_000).map(|number| write(thread, number))));
            let writers: Vec<_> = (0..4).map(spawn).collect();
            writers.into_iter().flat_map(|writer| writer.join().unwrap()).collect()
        });
        writes.sort();
        check_stream(&replication, &writes);
    }

    #[test]
    fn the_first_write_after_a_sender_has_gone_to_sleep_wakes_it() {
        let replication = Replication::default();
        replication.append((0, 0), &mut b"selects".to_vec());
        replication.state.lock().contention = u8::MAX;
        replication.append((0, 0), &mut b"opens".to_vec());
        assert!(replication.state.staging.accepts(0));
        let state = replication.state.lock();
        replication.is_feed_asleep.store(true, Relaxed);
        drop(state);
        replication.append((0, 0), &mut b"wakes".to_vec());
        assert_eq!(replication.batch_duties(), WAKE_FEED);
    }
}
