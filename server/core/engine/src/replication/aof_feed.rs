//! The append-only file's part of replication: it is written from the stream, like the data of a replica.
//!
//! The replies of a batch with writes wait until the file has these. So a killed process loses no
//! acknowledged write.
//!
//! With `appendfsync always`, all replies of a batch wait until the stream up to its end is on disk. So no client sees
//! data that a crash could take back, and one sync serves all batches that ended before it. A batch that has flushed a
//! database or imported the keys of a slot waits in the same way, whatever the setting.
//!
//! A sync costs as much processor time as many requests. So after one that has released replies, the next is
//! deferred until a worker has sent those and has run the requests that are ready. An idle worker requests it at once.

use super::upstream::AOF_BEHIND;
use super::{AOF_FAILED, HOLD_REPLIES, HeldReply, Provenance, Replication, ReplicationState, WAKE_FEED};
use crate::clients::Client;
use larder_config::Durability;
use larder_replication::buffer::{ReplicationBuffer, StreamChunk, WRITE_BYTES};
use larder_request::reply::Reply;
use larder_store::Store;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::Thread;

/// Writes wait while the file lacks more than this, so that a slow disk does not fill the memory.
const UNWRITTEN_BYTES_MAX: u64 = 64 << 20;

/// A replica cannot make writes wait. If its file lacks more than this, the file starts again with all data.
const REPLICA_UNWRITTEN_BYTES_MAX: u64 = 4 * UNWRITTEN_BYTES_MAX;

/// A bit of `batch_duties`: a flush is not on disk yet.
const FLUSH_UNSYNCED: u8 = 8;

/// A bit of `batch_duties`: the writer has an open file that the stream continues.
const FILE_OPEN: u8 = 16;

/// What a reply waits for: how much of the stream the append-only file must have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskWait {
    None,
    /// The system has it up to this offset, so that it survives the process.
    Written(u64),
    /// The disk has it up to this offset.
    Synced(u64),
}

/// The flushes of databases that the append-only file has not synced yet.
#[derive(Debug, Default)]
struct UnsyncedFlushes {
    /// The clients whose current batch has one. In a transaction or script, its offset is only known afterwards.
    client_ids: Vec<u64>,
    /// The offset after the last batch that had one.
    end: u64,
}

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
    flushes: UnsyncedFlushes,
    /// See [`PendingWrites::awaited_end`].
    awaited_end: u64,
    /// The first position at which the replication id has changed since the file last named it.
    new_id_at: Option<AofPosition>,
}

/// A point in the stream at which an append-only file starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AofPosition {
    pub epoch: u64,
    pub offset: u64,
    /// The selected database.
    pub db: usize,
    pub provenance: Provenance,
}

/// What the append-only file lacks.
#[derive(Debug)]
pub struct PendingWrites {
    pub epoch: u64,
    /// The offset of the first byte.
    pub offset: u64,
    /// The next part of the stream. It is empty if nothing is missing.
    pub chunks: Vec<StreamChunk>,
    /// The offset after the last byte of the stream.
    pub end: u64,
    /// Whether the file has to start again, because the node's data was replaced.
    pub is_replaced: bool,
    /// The offset up to which the file must be synced without delay, because the reply to a flush waits.
    pub flush_end: u64,
    /// The offset up to which a `WAITAOF` waits for the file, here or on the primary.
    pub awaited_end: u64,
    /// The first position at which the replication id has changed since [`Replication::aof_marked`].
    pub new_id_at: Option<AofPosition>,
}

impl ReplicationState {
    /// The present end of the stream, in an epoch of the append-only file.
    fn aof_end(&self, epoch: u64) -> AofPosition {
        AofPosition { epoch, offset: self.buffer.end(), db: self.selected_db.unwrap_or(0), provenance: self.provenance }
    }

    /// Records for the append-only file that the stream continues under another replication id.
    pub(super) fn note_new_id(&mut self) {
        let position = self.aof.as_ref().map(|aof| self.aof_end(aof.epoch));
        if let Some(aof) = &mut self.aof {
            aof.new_id_at = aof.new_id_at.or(position);
        }
    }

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
        self.restart_aof(state);
    }

    /// Makes the append-only file start again with all data. Replies do not wait for it meanwhile.
    pub(super) fn restart_aof(&self, state: &mut ReplicationState) {
        if let Some(aof) = &mut state.aof {
            (aof.position, aof.is_replaced) = (state.buffer.end(), true);
            aof.has_base = false;
            aof.flushes = UnsyncedFlushes::default();
            self.aof_synced.store(0, Relaxed);
            self.batch_duties.fetch_and(!(FLUSH_UNSYNCED | FILE_OPEN), Relaxed);
            self.hold_replies_for_aof(false);
            self.set_refusal(AOF_BEHIND, false);
        }
    }

    /// Keeps a slow or full disk from filling the memory of a replica.
    pub(super) fn abandon_lagging_aof(&self, state: &mut ReplicationState) {
        if state.needed_by_aof().is_some_and(|needed| state.buffer.end() - needed > REPLICA_UNWRITTEN_BYTES_MAX) {
            tracing::warn!("the append-only file cannot keep up with the primary, and starts again with all data");
            self.restart_aof(state);
        }
    }

    /// The replication id for a mark in the file of this epoch. It is valid for all of the stream so far. `None` if the
    /// stream no longer continues that file.
    pub fn aof_history_id(&self, epoch: u64) -> Option<String> {
        let state = self.state.lock();
        state.aof.as_ref().filter(|aof| aof.epoch == epoch && !aof.is_replaced).map(|_| state.history.id.clone())
    }

    /// Records that the file has a mark with this id at [`PendingWrites::new_id_at`].
    pub fn aof_marked(&self, epoch: u64, id: &str) {
        let mut state = self.state.lock();
        let is_current = state.history.id == id;
        if let Some(aof) = state.aof.as_mut().filter(|aof| aof.epoch == epoch && is_current) {
            aof.new_id_at = None;
        }
    }

    /// Returns what the append-only file lacks; `None` if there is no such file. With `sleeps`, the thread of the file
    /// is then woken once there is more.
    pub fn pending_for_aof(&self, sleeps: bool) -> Option<PendingWrites> {
        let mut state = self.state.lock();
        let ReplicationState { aof, buffer, .. } = &mut *state;
        let aof = aof.as_ref()?;
        let AofReader { position, epoch, is_replaced, .. } = *aof;
        let chunks = if is_replaced { Vec::new() } else { buffer.read_many(position, WRITE_BYTES) };
        if chunks.is_empty() && sleeps {
            self.is_feed_asleep.store(true, Relaxed);
        }
        Some(PendingWrites {
            epoch,
            offset: position,
            chunks,
            end: buffer.end(),
            is_replaced,
            flush_end: aof.flushes.end,
            awaited_end: aof.awaited_end,
            new_id_at: aof.new_id_at,
        })
    }

    /// Whether the append-only file has to start again, because the node's data was replaced.
    pub fn is_aof_replaced(&self) -> bool {
        self.state.lock().aof.as_ref().is_some_and(|aof| aof.is_replaced)
    }

    /// Records that the append-only file has the stream up to an offset, and wakes the connections that wait for it.
    pub fn aof_written(&self, epoch: u64, offset: u64) {
        let mut state = self.state.lock();
        let Some(aof) = state.aof.as_mut().filter(|aof| aof.epoch == epoch && !aof.is_replaced) else { return };
        aof.position = offset;
        self.aof_written.store(offset, Relaxed);
        self.batch_duties.fetch_or(FILE_OPEN, Relaxed);
        self.slow_down_for_aof(&state);
        drop(state);
        self.wake_disk_waiters(|needed| self.is_on_disk(needed));
    }

    /// Releases the replies that wait to be written, because the stream does not continue the writer's file.
    fn abandon_aof_file(&self) {
        self.batch_duties.fetch_and(!FILE_OPEN, Relaxed);
        self.wake_disk_waiters(|_| true);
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
            self.release_synced_flushes(&state);
            drop(state);
            let waiters = self.disk_waiters.lock();
            // Each of these leads to a worker's request, after it has taken this lock.
            self.is_aof_write_deferred.store(waiters.values().any(|(needed, _)| self.is_on_disk(*needed)), Relaxed);
            drop(waiters);
            self.wake_disk_waiters(|needed| self.is_on_disk(needed));
        }
    }

    /// Lets writes collect until a connection waits for the writer, unless one does already.
    pub fn defer_aof_write(&self) {
        let waiters = self.disk_waiters.lock();
        self.is_aof_write_deferred.store(waiters.is_empty(), Relaxed);
    }

    /// Lets the growth of the stream wake the writer again.
    pub fn end_aof_deferral(&self) {
        self.is_aof_write_deferred.store(false, Relaxed);
    }

    /// Whether the next write to the file should wait for a worker's request.
    pub fn is_aof_write_deferred(&self) -> bool {
        self.is_aof_write_deferred.load(Relaxed)
    }

    /// Whether there is something to write that waits for a worker's request.
    pub fn has_deferred_aof_write(&self) -> bool {
        self.is_aof_write_deferred() && self.offset() > self.aof_written.load(Relaxed)
    }

    /// Lets the thread of the file look at the stream now.
    pub fn wake_aof_writer(&self) {
        self.end_aof_deferral();
        if let Some(thread) = &*self.aof_thread.lock() {
            thread.unpark();
        }
    }

    /// Has the stream so far synced without waiting for the end of the second. Returns whether there is such a file.
    pub fn hasten_sync(&self) -> bool {
        let mut state = self.state.lock();
        let end = state.buffer.end();
        let Some(aof) = &mut state.aof else { return false };
        aof.awaited_end = end;
        drop(state);
        self.wake_aof_writer();
        true
    }

    /// Asks all replicas to sync their append-only files, and to acknowledge that. Other servers ignore the last word.
    pub fn request_synced_acks(&self) {
        if !self.state.lock().replicas.is_empty() {
            self.append_without_db(&[b"REPLCONF", b"GETACK", b"FSYNC"]);
        }
    }

    /// Lets the connections that wait for acknowledgements check again, since the append-only file has ended.
    pub fn wake_ack_waiters(&self) {
        self.state.lock().ack_waiters.iter().for_each(|waiting| waiting.client.wake());
    }

    /// The offset up to which the append-only file is synced: 0 only while it lacks its base. `None` if there is no such
    /// file.
    pub fn aof_synced_offset(&self) -> Option<u64> {
        let state = self.state.lock();
        state.aof.as_ref().map(|aof| self.aof_synced.load(Relaxed).max(u64::from(aof.has_base)))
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

    /// Sets whether all replies wait for a sync of the append-only file.
    pub fn hold_replies_for_aof(&self, is_on: bool) {
        match is_on {
            true => _ = self.batch_duties.fetch_or(HOLD_REPLIES, Relaxed),
            false => _ = self.batch_duties.fetch_and(!HOLD_REPLIES, Relaxed),
        }
        self.wake_disk_waiters(|_| true);
    }

    /// Records whether the append-only file can be written. If not, connections whose replies wait for a sync are closed,
    /// as it is unknown when their writes will be on disk.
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
            self.abandon_aof_file();
        }
    }

    /// Wakes the connections for whose wait `is_over` returns true.
    fn wake_disk_waiters(&self, is_over: impl Fn(DiskWait) -> bool) {
        let mut waiters = self.disk_waiters.lock();
        let woken: Vec<_> = waiters.extract_if(|_, (needed, _)| is_over(*needed)).collect();
        drop(waiters);
        woken.iter().for_each(|(_, (_, client))| client.wake());
    }

    /// Registers a connection to be woken once the append-only file has what it needs, or cannot be written.
    /// Returns whether it need not wait.
    pub fn wait_for_disk(&self, client: &Arc<Client>, needed: DiskWait) -> bool {
        let mut waiters = self.disk_waiters.lock();
        // A change of the answer is followed by `wake_disk_waiters`, which takes this lock.
        if self.is_on_disk(needed) {
            return true;
        }
        waiters.insert(client.id, (needed, client.clone()));
        false
    }

    /// Whether a reply need not wait for the append-only file any more.
    #[inline]
    pub fn is_on_disk(&self, needed: DiskWait) -> bool {
        let duties = || self.batch_duties.load(Relaxed);
        match needed {
            DiskWait::None => true,
            // What a full disk refuses stays in the stream, and further writes are refused until the file has it.
            DiskWait::Written(offset) => {
                duties() & (FILE_OPEN | AOF_FAILED) != FILE_OPEN || self.aof_written.load(Relaxed) >= offset
            }
            DiskWait::Synced(offset) => {
                duties() & (HOLD_REPLIES | FLUSH_UNSYNCED) == 0 || self.aof_synced.load(Relaxed) >= offset
            }
        }
    }

    /// Makes the replies of a client's current batch wait until the append-only file has synced the flush in it. Nothing
    /// happens if there is no such file.
    pub fn hold_flush_reply(&self, client: &Client) {
        let mut state = self.state.lock();
        let Some(aof) = &mut state.aof else { return };
        if !aof.flushes.client_ids.contains(&client.id) {
            aof.flushes.client_ids.push(client.id);
        }
        self.batch_duties.fetch_or(FLUSH_UNSYNCED, Relaxed);
    }

    /// Requests a sync if the batch that a client has just ended had a flush. Returns whether it had one.
    fn request_flush_sync(&self, client: &Client) -> bool {
        let mut state = self.state.lock();
        let end = state.buffer.end();
        let Some(aof) = &mut state.aof else { return false };
        let Some(at) = aof.flushes.client_ids.iter().position(|id| *id == client.id) else { return false };
        aof.flushes.client_ids.swap_remove(at);
        aof.flushes.end = end;
        self.release_synced_flushes(&state);
        true
    }

    /// Lets the replies to flushes go if all of these are on disk, or there is no append-only file any more.
    fn release_synced_flushes(&self, state: &ReplicationState) {
        let synced = self.aof_synced.load(Relaxed);
        let is_synced = |aof: &AofReader| aof.flushes.client_ids.is_empty() && aof.flushes.end <= synced;
        if self.batch_duties.load(Relaxed) & FLUSH_UNSYNCED != 0 && state.aof.as_ref().is_none_or(is_synced) {
            self.batch_duties.fetch_and(!FLUSH_UNSYNCED, Relaxed);
            self.wake_disk_waiters(|_| true);
        }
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
        confirms_earlier_writes: bool,
        held_replies: Option<&mut VecDeque<HeldReply>>,
        reply: &Reply,
    ) {
        let has_flushed = duties & FLUSH_UNSYNCED != 0 && self.request_flush_sync(client);
        if let Some(held_replies) = held_replies {
            let needed = self.disk_wait_of(client, has_flushed || duties & HOLD_REPLIES != 0, confirms_earlier_writes);
            let last_write = client.last_write_offset.load(Relaxed);
            // That write may belong to an earlier stream with higher offsets.
            let sent = if self.is_sent_to_readers(last_write) { 0 } else { last_write.min(self.offset()) };
            self.hold_batch(needed, sent, held_replies, reply);
        }
        if has_flushed || duties & WAKE_FEED != 0 {
            self.wake_feed();
        }
    }

    /// What the replies of the batch that a client has just ended wait for.
    fn disk_wait_of(&self, client: &Client, needs_sync: bool, confirms_earlier_writes: bool) -> DiskWait {
        let last_write = client.last_write_offset.load(Relaxed);
        // That write may belong to an earlier stream with higher offsets.
        let own_end = || last_write.min(self.offset());
        if needs_sync {
            // If the file has failed, reads continue. No new write can be acknowledged.
            return DiskWait::Synced(if self.has_aof_failed() { own_end() } else { self.offset() });
        }
        if confirms_earlier_writes {
            return DiskWait::Written(self.offset());
        }
        if self.is_on_disk(DiskWait::Written(last_write)) { DiskWait::None } else { DiskWait::Written(own_end()) }
    }

    /// Holds the replies of a batch for the append-only file, and until the stream is `sent` to replicas with readers.
    fn hold_batch(&self, needed: DiskWait, sent: u64, held_replies: &mut VecDeque<HeldReply>, reply: &Reply) {
        let needed = if self.is_on_disk(needed) { DiskWait::None } else { needed };
        if needed == DiskWait::None && self.is_sent_to_readers(sent) {
            return;
        }
        // Replies that wait for replicas already hold back those after them.
        for held in held_replies.iter_mut().rev().take_while(|held| held.disk == DiskWait::None) {
            held.disk = needed;
        }
        let (from, to) = (held_replies.back().map_or(0, |last| last.to), reply.out.len());
        if from < to {
            held_replies.push_back(HeldReply {
                from,
                to,
                mark: self.mark(0),
                durability: Durability::Async,
                is_read: false,
                is_cluster_wide: false,
                disk: needed,
                sent,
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
        let flushes = state.aof.take().map(|aof| aof.flushes).unwrap_or_default();
        state.aof = Some(AofReader {
            position: offset,
            epoch,
            is_replaced: false,
            has_base: false,
            flushes,
            awaited_end: 0,
            new_id_at: None,
        });
        self.aof_synced.store(0, Relaxed);
        self.abandon_aof_file();
        state.aof_end(epoch)
    }

    /// The present end of the stream, for the next append-only file. `None` if that would not continue the one before.
    /// The caller holds the barrier.
    pub fn aof_position(&self) -> Option<AofPosition> {
        let state = self.state.lock();
        let aof = state.aof.as_ref().filter(|aof| !aof.is_replaced)?;
        Some(state.aof_end(aof.epoch))
    }

    /// Ends the append-only file.
    pub fn detach_aof(&self) {
        let mut state = self.state.lock();
        state.aof = None;
        self.abandon_aof_file();
        self.release_synced_flushes(&state);
        self.slow_down_for_aof(&state);
        state.trim_backlog();
    }
}
