//! The append-only file's part of replication: it is written from the stream, like the data of a replica.
//!
//! With `appendfsync always`, all replies of a batch wait until the stream up to its end is on disk. So no client sees
//! data that a crash could take back, and one sync serves all batches that ended before it.

use super::upstream::AOF_BEHIND;
use super::{AOF_FAILED, HOLD_REPLIES, HeldReply, Replication, ReplicationState, WAKE_FEED};
use crate::clients::Client;
use larder_config::Durability;
use larder_replication::buffer::{ReplicationBuffer, StreamChunk};
use larder_request::reply::Reply;
use larder_store::Store;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::Thread;

/// Writes wait while the file lacks more than this, so that a slow disk does not fill the memory.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;

/// The position of the append-only file in the stream.
#[derive(Debug)]
pub(super) struct AofReader {
    /// The first offset that has not been written.
    position: u64,
    /// Changes when the file has to start again with all data.
    epoch: u64,
    /// Whether the node's data was replaced, so that the stream does not continue the file.
    is_replaced: bool,
    /// Whether all data from before `epoch` is on disk.
    has_base: bool,
}

/// A point in the stream at which an append-only file starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AofPosition {
    pub epoch: u64,
    pub offset: u64,
    /// The selected database.
    pub db: usize,
}

/// What the append-only file lacks.
#[derive(Debug)]
pub struct PendingWrites {
    pub epoch: u64,
    /// The offset of the first byte.
    pub offset: u64,
    /// `None` if nothing is missing.
    pub chunk: Option<StreamChunk>,
    /// The offset after the last byte of the stream.
    pub end: u64,
    /// Whether the file has to start again, because the node's data was replaced.
    pub is_replaced: bool,
}

impl ReplicationState {
    /// The first offset to keep for the append-only file.
    pub(super) fn needed_by_aof(&self) -> Option<u64> {
        self.aof.as_ref().filter(|aof| !aof.is_replaced).map(|aof| aof.position)
    }

    /// Whether the append-only file has all data up to an offset on disk. `synced` is the offset of its last sync.
    pub(super) fn has_on_disk(&self, offset: u64, synced: u64) -> bool {
        self.aof.as_ref().is_some_and(|aof| aof.has_base) && synced >= offset
    }
}

impl Replication {
    /// Starts a stream that does not continue the present one. Replies do not wait for the append-only file until it has
    /// all of the new data.
    pub(super) fn restart_buffer(&self, state: &mut ReplicationState, offset: u64) {
        state.buffer = ReplicationBuffer::at(offset);
        if let Some(aof) = &mut state.aof {
            (aof.position, aof.is_replaced) = (offset, true);
            self.hold_replies_for_aof(false);
        }
    }

    /// Returns what the append-only file lacks; `None` if there is no such file. With `sleeps`, the thread of the file
    /// is then woken once there is more.
    pub fn pending_for_aof(&self, sleeps: bool) -> Option<PendingWrites> {
        let mut state = self.state.lock();
        let ReplicationState { aof, buffer, .. } = &mut *state;
        let AofReader { position, epoch, is_replaced, .. } = *aof.as_ref()?;
        let chunk = if is_replaced { None } else { buffer.read(position) };
        if chunk.is_none() && sleeps {
            self.is_feed_asleep.store(true, Relaxed);
        }
        Some(PendingWrites { epoch, offset: position, chunk, end: buffer.end(), is_replaced })
    }

    /// Whether the append-only file has to start again, because the node's data was replaced.
    pub fn is_aof_replaced(&self) -> bool {
        self.state.lock().aof.as_ref().is_some_and(|aof| aof.is_replaced)
    }

    /// Records that the append-only file has the stream up to an offset.
    pub fn aof_written(&self, epoch: u64, offset: u64) {
        let mut state = self.state.lock();
        if let Some(aof) = state.aof.as_mut().filter(|aof| aof.epoch == epoch && !aof.is_replaced) {
            aof.position = offset;
            self.slow_down_for_aof(&state);
        }
    }

    /// Records that the append-only file is synced up to an offset, and wakes the connections that wait for it.
    pub fn aof_synced(&self, epoch: u64, offset: u64) {
        let mut state = self.state.lock();
        if let Some(aof) = state.aof.as_mut().filter(|aof| aof.epoch == epoch && !aof.is_replaced) {
            aof.has_base = true;
            self.aof_synced.store(offset, Relaxed);
            if !state.ack_waiters.is_empty() {
                self.update_acked(&mut state);
            }
            drop(state);
            self.wake_disk_waiters(|needed| needed <= offset);
        }
    }

    /// Lets the connections that wait for acknowledgements check again, since the append-only file has ended.
    pub fn wake_ack_waiters(&self) {
        self.state.lock().ack_waiters.iter().for_each(|waiting| waiting.client.wake());
    }

    /// The offset up to which the append-only file is synced. `None` if there is no such file.
    pub fn aof_synced_offset(&self) -> Option<u64> {
        let state = self.state.lock();
        state.aof.as_ref().map(|_| self.aof_synced.load(Relaxed))
    }

    /// Sets the thread to wake when the stream has grown.
    pub fn set_aof_thread(&self, thread: Option<Thread>) {
        *self.aof_thread.lock() = thread;
    }

    /// Makes writes wait while the append-only file is too far behind.
    pub(super) fn slow_down_for_aof(&self, state: &ReplicationState) {
        let behind = state.needed_by_aof().map_or(0, |needed| state.buffer.end().saturating_sub(needed));
        self.set_refusal(AOF_BEHIND, behind > UNWRITTEN_BYTES_MAX);
    }

    /// Sets whether replies wait for the append-only file.
    pub fn hold_replies_for_aof(&self, is_on: bool) {
        match is_on {
            true => _ = self.batch_duties.fetch_or(HOLD_REPLIES, Relaxed),
            false => _ = self.batch_duties.fetch_and(!HOLD_REPLIES, Relaxed),
        }
        self.wake_disk_waiters(|_| true);
    }

    /// Records whether the append-only file can be written. If not, connections whose replies wait for it are closed, as
    /// it is unknown when their writes will be on disk.
    pub fn set_aof_failed(&self, has_failed: bool) {
        match has_failed {
            true => _ = self.batch_duties.fetch_or(AOF_FAILED, Relaxed),
            false => _ = self.batch_duties.fetch_and(!AOF_FAILED, Relaxed),
        }
        self.wake_disk_waiters(|_| true);
    }

    pub fn has_aof_failed(&self) -> bool {
        self.batch_duties.load(Relaxed) & AOF_FAILED != 0
    }

    /// Makes the append-only file start again with all data, because what it has may be incomplete.
    pub fn invalidate_aof(&self, epoch: u64) {
        if let Some(aof) = self.state.lock().aof.as_mut().filter(|aof| aof.epoch == epoch) {
            aof.is_replaced = true;
        }
    }

    /// Wakes the connections that wait for an offset for which `is_over` returns true.
    fn wake_disk_waiters(&self, is_over: impl Fn(u64) -> bool) {
        let mut waiters = self.disk_waiters.lock();
        let woken: Vec<_> = waiters.extract_if(|_, (needed, _)| is_over(*needed)).collect();
        drop(waiters);
        woken.iter().for_each(|(_, (_, client))| client.wake());
    }

    /// Registers a connection to be woken once the append-only file is synced up to an offset, or cannot be written.
    /// Returns whether it need not wait.
    pub fn wait_for_disk(&self, client: &Arc<Client>, offset: u64) -> bool {
        let mut waiters = self.disk_waiters.lock();
        // A change of the answer is followed by `wake_disk_waiters`, which takes this lock.
        if self.is_on_disk(offset) {
            return true;
        }
        waiters.insert(client.id, (offset, client.clone()));
        false
    }

    /// Whether replies that show the stream up to an offset need not wait for the append-only file.
    #[inline]
    pub fn is_on_disk(&self, offset: u64) -> bool {
        offset == 0 || self.batch_duties.load(Relaxed) & HOLD_REPLIES == 0 || self.aof_synced.load(Relaxed) >= offset
    }

    /// What is left to do after a batch, for [`Replication::run_batch_duties`]. 0 if nothing is.
    #[inline]
    pub fn batch_duties(&self) -> u8 {
        self.batch_duties.load(Relaxed)
    }

    /// `held_replies` is `None` for the link from the primary, whose replies never wait.
    #[cold]
    pub fn run_batch_duties(
        &self,
        duties: u8,
        client: &Client,
        held_replies: Option<&mut VecDeque<HeldReply>>,
        reply: &Reply,
    ) {
        if duties & HOLD_REPLIES != 0
            && let Some(held_replies) = held_replies
        {
            self.hold_until_synced(client, held_replies, reply);
        }
        if duties & WAKE_FEED != 0 {
            self.wake_feed();
        }
    }

    fn hold_until_synced(&self, client: &Client, held_replies: &mut VecDeque<HeldReply>, reply: &Reply) {
        let end = match self.has_aof_failed() {
            // Reads continue. No new write can be acknowledged.
            true => client.last_write_offset.load(Relaxed).min(self.offset()),
            false => self.offset(),
        };
        if self.is_on_disk(end) {
            return;
        }
        // Replies that wait for replicas already hold back those after them.
        held_replies.iter_mut().filter(|held| held.sync_offset == 0).for_each(|held| held.sync_offset = end);
        let (from, to) = (held_replies.back().map_or(0, |last| last.to), reply.out.len());
        if from < to {
            held_replies.push_back(HeldReply {
                from,
                to,
                mark: self.mark(end),
                durability: Durability::Async,
                is_read: false,
                is_cluster_wide: false,
                sync_offset: end,
                until_ms: u64::MAX,
            });
        }
    }

    /// Starts an append-only file at the present end of the stream, which is recorded from now on. The caller holds the
    /// barrier.
    pub fn attach_aof(&self, store: &Store) -> AofPosition {
        self.start_recording(store);
        let mut state = self.state.lock();
        state.last_aof_epoch += 1;
        let epoch = state.last_aof_epoch;
        let offset = state.buffer.end();
        state.aof = Some(AofReader { position: offset, epoch, is_replaced: false, has_base: false });
        self.aof_synced.store(0, Relaxed);
        AofPosition { epoch, offset, db: state.selected_db.unwrap_or(0) }
    }

    /// The present end of the stream, for the next append-only file. `None` if that would not continue the one before.
    /// The caller holds the barrier.
    pub fn aof_position(&self) -> Option<AofPosition> {
        let state = self.state.lock();
        let aof = state.aof.as_ref().filter(|aof| !aof.is_replaced)?;
        Some(AofPosition { epoch: aof.epoch, offset: state.buffer.end(), db: state.selected_db.unwrap_or(0) })
    }

    /// Ends the append-only file.
    pub fn detach_aof(&self) {
        let mut state = self.state.lock();
        state.aof = None;
        self.slow_down_for_aof(&state);
        state.trim_backlog();
    }
}
