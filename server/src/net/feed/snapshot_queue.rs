//! Passes a snapshot from the thread that encodes it to the task that sends it to a replica.
//!
//! The encoder normally goes at the pace of the link. Meanwhile the store keeps the old values of keys that change, and no
//! other snapshot can begin. If either becomes a problem, the rest of the snapshot goes through a temporary file.

use larder_engine::Engine;
use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::FileExt;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::mpsc::{Permit, Sender};

/// Chunk size when a snapshot is sent from a file.
const CHUNK_BYTES: u64 = 256 * 1024;

/// How often the encoder looks for room in the channel.
const ROOM_CHECK_EVERY: Duration = Duration::from_millis(1);

/// The encoder's end of the channel, with a file for what the channel cannot take.
pub(super) struct SnapshotQueue<'a> {
    engine: &'a Engine,
    sender: &'a Sender<Vec<u8>>,
    spool: Option<Spool>,
    /// Whether the replica takes a snapshot of unknown length. Otherwise all of it goes to the file first.
    is_streamed: bool,
}

impl<'a> SnapshotQueue<'a> {
    pub fn new(engine: &'a Engine, sender: &'a Sender<Vec<u8>>, is_streamed: bool) -> io::Result<SnapshotQueue<'a>> {
        let spool = if is_streamed { None } else { Some(Spool::create(engine)?) };
        Ok(SnapshotQueue { engine, sender, spool, is_streamed })
    }

    /// Adds the next bytes. Waits for the link, unless they go to the file.
    pub fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        loop {
            if let Some(spool) = &mut self.spool {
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
            if self.engine.store.is_snapshot_pressed() || self.engine.saves.is_stop_waiting.load(Relaxed) {
                // In a read-only folder, the link may still be fast enough.
                self.spool = Spool::create(self.engine).ok();
            }
            std::thread::sleep(ROOM_CHECK_EVERY);
        }
    }

    /// Sends what is left in the file.
    pub fn finish(self) -> io::Result<()> {
        let Some(mut spool) = self.spool else { return Ok(()) };
        let send = |chunk: Vec<u8>| self.sender.blocking_send(chunk).map_err(|_| disconnected());
        if !self.is_streamed {
            send(format!("${}\r\n", spool.len).into_bytes())?;
        }
        while spool.has_unsent() {
            send(spool.next_chunk()?)?;
        }
        Ok(())
    }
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

/// An unlinked temporary file, which is read in the order in which it is written.
struct Spool {
    file: File,
    len: u64,
    sent: u64,
}

impl Spool {
    fn create(engine: &Engine) -> io::Result<Spool> {
        let path = format!("temp-{}-{}.replica.rdb", std::process::id(), engine.clients.next_id());
        let file = File::options().create_new(true).read(true).write(true).open(&path)?;
        std::fs::remove_file(&path)?;
        Ok(Spool { file, len: 0, sent: 0 })
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_all(bytes)?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    fn has_unsent(&self) -> bool {
        self.sent < self.len
    }

    fn next_chunk(&mut self) -> io::Result<Vec<u8>> {
        let mut chunk = vec![0; (self.len - self.sent).min(CHUNK_BYTES) as usize];
        self.file.read_exact_at(&mut chunk, self.sent)?;
        self.sent += chunk.len() as u64;
        Ok(chunk)
    }
}
