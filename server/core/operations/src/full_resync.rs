//! Receiving a full resync from the primary.
//!
//! A node without data loads the keys as they arrive. A node with data keeps serving it, unless
//! `replica-serve-stale-data` is off. It writes the snapshot to a file and verifies it, and only then replaces the old
//! data.

use crate::databases;
use crate::loading::{self, SnapshotLoadError, SnapshotLoader};
use crate::rules::SnapshotRules;
use larder_base::files::{self, FileIoError};
use larder_engine::Engine;
use larder_engine::feature::NodeEvent;
use larder_engine::replication::{LinkState, Superseded};
use larder_replication::handshake::{EOF_MARK_LEN, SnapshotFraming};
use larder_replication::history::Ancestry;
use std::fs::File;
use std::io::Write;
use std::path::PathBuf;

/// A full resync in progress.
pub struct SnapshotReceiver {
    loader: SnapshotLoader,
    snapshot: SnapshotFraming,
    /// The temporary file, if the node keeps its old data meanwhile.
    spool: Option<Spool>,
    received: u64,
    generation: u64,
    /// The position of the snapshot in the primary's history, and the related histories.
    place: (String, u64, Ancestry),
    /// Bytes after the end of the snapshot.
    rest: Vec<u8>,
    is_whole: bool,
}

/// Why the snapshot of a primary was not received. The texts continue a sentence that starts with the primary.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotReceiveError {
    /// The node follows another primary by now, or none.
    #[error("is no longer the configured primary")]
    Superseded,
    /// The temporary file could not be written.
    #[error("sent a snapshot that could not be stored: {0}")]
    File(#[from] FileIoError),
    /// It is damaged, or has something that this version does not know.
    #[error("sent a snapshot that cannot be loaded: {0}{advice}", advice = advice_suffix(.0))]
    Rejected(#[from] SnapshotLoadError),
    /// The snapshot does not have the announced length.
    #[error("sent a snapshot of {length} bytes after it had announced {announced}")]
    WrongLength { length: u64, announced: u64 },
    /// The announced end mark does not follow the snapshot.
    #[error("sent a snapshot of {length} bytes without an end mark")]
    NoEndMark { length: u64 },
}

/// The advice for `error`, if any, to append to a message.
fn advice_suffix(error: &SnapshotLoadError) -> String {
    // The full stop belongs to the whole sentence.
    let advice = error.advice().trim_end_matches('.');
    if advice.is_empty() { String::new() } else { format!(". {advice}") }
}

impl From<Superseded> for SnapshotReceiveError {
    fn from(_: Superseded) -> SnapshotReceiveError {
        SnapshotReceiveError::Superseded
    }
}

struct Spool {
    file: File,
    path: PathBuf,
}

impl Drop for Spool {
    fn drop(&mut self) {
        // Only this process can use the file.
        let _ = std::fs::remove_file(&self.path);
    }
}

impl SnapshotReceiver {
    /// Whether the old data stays until the new data is complete. Otherwise it is dropped at the start.
    pub fn keeps_old_data(engine: &Engine) -> bool {
        let holds_data = engine.store.totals().keys.iter().any(|keys| *keys > 0);
        holds_data && engine.settings.replica_serve_stale_data()
    }

    /// Starts to receive a snapshot of this position in the primary's history.
    ///
    /// # Errors
    ///
    /// Why it cannot start.
    pub fn start(
        engine: &Engine,
        generation: u64,
        place: (String, u64, Ancestry),
        snapshot: SnapshotFraming,
    ) -> Result<SnapshotReceiver, SnapshotReceiveError> {
        engine.replication.set_link(generation, LinkState::Sync)?;
        engine.announce(NodeEvent::FullResyncBegun);
        let spool = match Self::keeps_old_data(engine) {
            true => Some(Spool::create()?),
            false => {
                engine.loading.begin(engine.clock.now_ms());
                engine.barrier.run_exclusive(|| databases::discard(engine));
                engine.functions.discard();
                None
            }
        };
        let mut loader = SnapshotLoader::new(engine, true);
        loader.rules = SnapshotRules::of_primary();
        Ok(SnapshotReceiver {
            loader,
            snapshot,
            spool,
            received: 0,
            generation,
            place,
            rest: Vec::new(),
            is_whole: false,
        })
    }

    /// Takes received bytes. Returns whether the data is complete.
    ///
    /// # Errors
    ///
    /// Why the data is invalid.
    pub fn feed(&mut self, engine: &Engine, bytes: &[u8]) -> Result<bool, SnapshotReceiveError> {
        engine.replication.add_synced_bytes(self.generation, bytes.len())?;
        self.received += bytes.len() as u64;
        if self.is_whole {
            self.rest.extend_from_slice(bytes);
            return self.is_complete();
        }
        if let Some(spool) = &mut self.spool {
            spool.file.write_all(bytes).map_err(FileIoError::new("cannot write", &spool.path))?;
        }
        self.loader.reader.feed(bytes);
        let whole = match self.spool {
            Some(_) => self.loader.verify_available(),
            None => self.loader.load_available(engine),
        };
        if !whole? {
            return Ok(false);
        }
        self.loader.check_stream_database()?;
        self.is_whole = true;
        self.rest = self.loader.reader.unread().to_vec();
        self.is_complete()
    }

    /// Whether the end of the transfer has been received and is valid.
    fn is_complete(&mut self) -> Result<bool, SnapshotReceiveError> {
        let length = self.received - self.rest.len() as u64;
        match &self.snapshot {
            SnapshotFraming::Length(bytes) if *bytes == length => Ok(true),
            SnapshotFraming::Length(announced) => {
                Err(SnapshotReceiveError::WrongLength { length, announced: *announced })
            }
            SnapshotFraming::EofMark(_) if self.rest.len() < EOF_MARK_LEN => Ok(false),
            SnapshotFraming::EofMark(mark) if self.rest.starts_with(mark) => {
                self.rest.drain(..EOF_MARK_LEN);
                // The mark is not part of the file, so leave it out of the length.
                self.received -= EOF_MARK_LEN as u64;
                Ok(true)
            }
            SnapshotFraming::EofMark(_) => Err(SnapshotReceiveError::NoEndMark { length }),
        }
    }

    /// Replaces the old data with the new, and starts the stream after it.
    ///
    /// Returns the bytes of the stream that have already arrived. Calls `alive` now and then during the load.
    ///
    /// # Errors
    ///
    /// Why it failed. The caller then calls [`SnapshotReceiver::abort`].
    pub fn finish(&mut self, engine: &Engine, alive: &mut dyn FnMut()) -> Result<Vec<u8>, SnapshotReceiveError> {
        let mut db = self.loader.db();
        if let Some(spool) = self.spool.take() {
            if !engine.replication.is_current(self.generation) {
                return Err(Superseded.into());
            }
            // Cut off the bytes that follow the snapshot.
            let length = self.received - self.rest.len() as u64;
            spool.file.set_len(length).map_err(FileIoError::new("cannot shorten", &spool.path))?;
            engine.loading.begin(engine.clock.now_ms());
            engine.barrier.run_exclusive(|| databases::discard(engine));
            engine.functions.discard();
            self.loader.rules.apply(engine);
            let (result, loaded) = loading::load(engine, &spool.path, true, &mut |_, _| alive());
            result?;
            db = loaded.place.and_then(|place| place.db).or(db);
        }
        engine.replication.start_stream_at(self.generation, self.place.clone(), db.unwrap_or(0))?;
        engine.loading.end();
        Ok(std::mem::take(&mut self.rest))
    }

    /// Aborts, and drops what has been received.
    pub fn abort(self, engine: &Engine) {
        if engine.loading.is_on() {
            engine.barrier.run_exclusive(|| databases::discard(engine));
            engine.functions.discard();
            engine.replication.forget_position();
            engine.loading.end();
        }
    }
}

impl Spool {
    fn create() -> Result<Spool, FileIoError> {
        let path = PathBuf::from(format!("temp-{}.primary.rdb", std::process::id()));
        let file = files::create_temporary(&path).map_err(FileIoError::new("cannot create", &path))?;
        Ok(Spool { file, path })
    }
}
