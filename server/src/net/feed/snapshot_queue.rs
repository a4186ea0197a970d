//! Passes a snapshot from the thread that encodes it to the task that sends it to a replica.
//!
//! The encoder normally goes at the pace of the link. Meanwhile the store keeps the old values of keys that change, and no
//! other snapshot can begin. If either becomes a problem, the rest of the snapshot goes through a temporary file.
//! The node's own files come first: if they may need the room, the transfer fails.

use super::spool::{self, Spool};
use larder_engine::Engine;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Permit, Sender};

/// How often the encoder looks for room in the channel.
const ROOM_CHECK_EVERY: Duration = Duration::from_millis(1);

/// The encoder's end of the channel, with a file for what the channel cannot take.
pub(super) struct SnapshotQueue<'a> {
    engine: &'a Engine,
    sender: &'a Sender<Vec<u8>>,
    spool: Option<Spool>,
    /// Whether the replica takes a snapshot of unknown length. Otherwise all of it goes to the file first.
    is_streamed: bool,
    /// Whether no attempt to create the file has failed.
    may_spool: bool,
}

impl<'a> SnapshotQueue<'a> {
    pub fn new(engine: &'a Engine, sender: &'a Sender<Vec<u8>>, is_streamed: bool) -> io::Result<SnapshotQueue<'a>> {
        let spool = if is_streamed { None } else { Some(Spool::create(engine.clients.next_id())?) };
        Ok(SnapshotQueue { engine, sender, spool, is_streamed, may_spool: true })
    }

    /// Adds the next bytes. Waits for the link, unless they go to the file.
    pub fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        loop {
            if let Some(spool) = &mut self.spool {
                if self.is_streamed && !leaves_room_to_save(self.engine, bytes.len()) {
                    return Err(no_room());
                }
                // As for any file, writers that outrun the disk wait for it.
                self.engine.store.pace_writes_by_snapshot();
                spool.append(bytes)?;
                while self.is_streamed
                    && spool.has_unsent()
                    && let Some(room) = try_reserve(self.sender)?
                {
                    room.send(spool.next_chunk()?);
                }
                return Ok(());
            }
            if let Some(room) = try_reserve(self.sender)? {
                room.send(bytes.to_vec());
                return Ok(());
            }
            let is_stop_waiting = self.engine.saves.is_stop_waiting.load(Relaxed);
            if is_stop_waiting || self.may_spool && self.engine.store.is_snapshot_pressed() {
                match self.create_spool() {
                    Ok(spool) => self.spool = Some(spool),
                    Err(error) if is_stop_waiting => return Err(error),
                    Err(error) => {
                        tracing::warn!(
                            "a resync may fail, since keys change fast and it has no temporary file: {error}"
                        );
                        self.may_spool = false;
                    }
                }
            }
            std::thread::sleep(ROOM_CHECK_EVERY);
        }
    }

    fn create_spool(&self) -> io::Result<Spool> {
        if !leaves_room_to_save(self.engine, 0) {
            return Err(no_room());
        }
        Spool::create(self.engine.clients.next_id())
    }

    /// Sends what is left in the file.
    pub fn finish(self) -> io::Result<()> {
        let Some(mut spool) = self.spool else { return Ok(()) };
        if !self.is_streamed {
            let length = format!("${}\r\n", spool.written_bytes());
            self.sender.blocking_send(length.into_bytes()).map_err(|_| disconnected())?;
        }
        while spool.has_unsent() {
            if self.is_streamed && self.engine.saves.problems.are_any() {
                return Err(no_room());
            }
            match try_reserve(self.sender)? {
                Some(room) => room.send(spool.next_chunk()?),
                None => std::thread::sleep(ROOM_CHECK_EVERY),
            }
        }
        Ok(())
    }
}

/// Whether the disk has room for these bytes, and then for a snapshot of a node that keeps files.
fn leaves_room_to_save(engine: &Engine, bytes: usize) -> bool {
    let keeps_files = engine.settings.appendonly() || !engine.settings.save().is_empty();
    let needed = bytes as u64 + if keeps_files { engine.store.used_bytes() } else { 0 };
    spool::free_bytes().is_none_or(|free| free >= needed.into())
}

fn no_room() -> io::Error {
    io::Error::other("the data folder has too little room for a temporary copy beside the node's own files")
}

/// Room for one chunk. `None` while the channel is full.
fn try_reserve(sender: &Sender<Vec<u8>>) -> io::Result<Option<Permit<'_, Vec<u8>>>> {
    match sender.try_reserve() {
        Ok(room) => Ok(Some(room)),
        Err(TrySendError::Full(())) => Ok(None),
        Err(TrySendError::Closed(())) => Err(disconnected()),
    }
}

fn disconnected() -> io::Error {
    io::Error::other("the replica has disconnected")
}
