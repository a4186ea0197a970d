//! The file to which the replication stream is appended.

use super::{AofError, AofState, StartedFile, marks};
use crate::replication::{AofPosition, PendingWrites, Replication};
use larder_base::files::FileIoError;
use larder_replication::buffer::StreamChunk;
use larder_replication::command_encoding;
use parking_lot::{Mutex, MutexGuard};
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

/// The parts of a node that its file depends on.
#[derive(Clone, Copy)]
pub struct AofParts<'a> {
    pub replication: &'a Replication,
    pub state: &'a Mutex<AofState>,
    pub is_in_cluster: bool,
}

/// The file that is being written.
pub struct OpenFile {
    pub started: StartedFile,
    file: Arc<File>,
    path: PathBuf,
    /// Its length up to the last complete write.
    len: u64,
    /// Whether the file's cursor is at that length.
    is_cursor_at_end: bool,
    /// The stream offset at that length, and the one up to which it is synced.
    pub written: u64,
    pub synced: u64,
    /// The offset that was written at the writer's last step.
    pub seen: u64,
    /// The offset that clients know to be synced.
    announced: Option<u64>,
    /// Whether it was written since the last sync began, and when that was.
    pub is_unsynced: bool,
    pub synced_at: Instant,
    /// How long the last call of [`OpenFile::sync`] has waited for the disk. `None` before the first.
    pub sync_time: Option<Duration>,
    running_sync: Option<BackgroundSync>,
}

/// A sync on another thread, which wakes the writer when it has the result.
struct BackgroundSync {
    /// The offset that was written when it began.
    offset: u64,
    result: Receiver<io::Result<()>>,
}

/// Where the file needs a mark, because the replication id has changed. Only cluster nodes write marks.
pub fn next_mark(node: AofParts<'_>, pending: &PendingWrites) -> Option<AofPosition> {
    if node.is_in_cluster { pending.new_id_at } else { None }
}

fn write_slices(mut file: &File, mut slices: &mut [IoSlice<'_>]) -> io::Result<()> {
    while slices.iter().any(|slice| !slice.is_empty()) {
        match file.write_vectored(slices) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => IoSlice::advance_slices(&mut slices, written),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

impl OpenFile {
    /// Opens or creates a file, and adds it to the manifest if it continues the others.
    ///
    /// # Errors
    ///
    /// If the disk refuses it.
    pub fn open(node: AofParts<'_>, started: StartedFile) -> Result<OpenFile, AofError> {
        let mut state = node.state.lock();
        let Some(folder) = state.folder.clone() else { return Err(AofError::Interrupted) };
        let path = folder.file(&started.file.name);
        let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
        let file = file.map_err(FileIoError::new("cannot open", &path))?;
        let len = file.metadata().map_err(FileIoError::new("cannot read", &path))?.len();
        let offset = started.position.offset;
        let mut open = OpenFile {
            started: started.clone(),
            file: Arc::new(file),
            path,
            len,
            is_cursor_at_end: false,
            written: offset,
            synced: offset,
            seen: offset,
            announced: None,
            is_unsynced: false,
            synced_at: Instant::now(),
            sync_time: None,
            running_sync: None,
        };
        let mut start = Vec::new();
        let id = if node.is_in_cluster { node.replication.aof_history_id(started.position.epoch) } else { None };
        match &id {
            Some(id) => marks::push_mark(&mut start, id, started.position),
            None => command_encoding::push_select(&mut start, started.position.db),
        }
        open.append(&mut [IoSlice::new(&start)])?;
        if id.is_some() {
            // No manifest may name a base whose position a crash could take.
            open.file.sync_data().map_err(FileIoError::new("cannot sync", &open.path))?;
        }
        if started.is_continuous && !state.manifest.increments.contains(&started.file) {
            let mut manifest = state.manifest.clone();
            manifest.increments.push(started.file.clone());
            folder.write_manifest(&manifest)?;
            state.manifest = manifest;
        }
        if !state.is_complete()
            && let Some(abandoned) = &state.current
        {
            // It belongs to a base that was never completed. If it stays, it is ignored.
            let _ = std::fs::remove_file(folder.file(&abandoned.file.name));
        }
        state.sizes.current += start.len() as u64;
        node.replication.aof_written(started.position.epoch, offset);
        (state.current, state.next) = (Some(started), None);
        drop(state);
        Ok(open)
    }

    /// Whether the stream continues this file.
    pub fn is_continued_by(&self, pending: &PendingWrites) -> bool {
        self.started.position.epoch == pending.epoch && !pending.is_replaced
    }

    pub fn is_syncing(&self) -> bool {
        self.running_sync.is_some()
    }

    /// Appends a mark with the present replication id.
    ///
    /// # Errors
    ///
    /// If the disk refuses it.
    pub fn mark_new_id(&mut self, node: AofParts<'_>, position: AofPosition) -> Result<(), AofError> {
        let Some(id) = node.replication.aof_history_id(position.epoch) else { return Ok(()) };
        let mut mark = Vec::new();
        marks::push_mark(&mut mark, &id, position);
        self.append(&mut [IoSlice::new(&mark)])?;
        node.state.lock().sizes.current += mark.len() as u64;
        node.replication.aof_marked(position.epoch, &id);
        Ok(())
    }

    /// Writes the pending part of the stream, up to the next mark or the point where the next file starts.
    ///
    /// `state` was locked after `pending` was read, so it has any file that starts within these chunks.
    ///
    /// # Errors
    ///
    /// If the disk refuses it.
    pub fn write(
        &mut self,
        node: AofParts<'_>,
        pending: &PendingWrites,
        mut state: MutexGuard<'_, AofState>,
    ) -> Result<(), AofError> {
        if pending.chunks.is_empty() {
            return Ok(());
        }
        let next = state.next.as_ref().filter(|next| next.position.epoch == pending.epoch);
        let stops = next.map(|next| next.position).into_iter().chain(next_mark(node, pending));
        let room = stops.map(|stop| stop.offset - pending.offset).min().unwrap_or(u64::MAX);
        let mut slices = Vec::with_capacity(pending.chunks.len());
        let mut len = 0u64;
        for bytes in pending.chunks.iter().map(StreamChunk::bytes) {
            let taken = (room - len).min(bytes.len() as u64);
            slices.push(IoSlice::new(&bytes[..taken as usize]));
            len += taken;
        }
        state.sizes.current += len;
        drop(state);
        if let Err(error) = self.append(&mut slices) {
            node.state.lock().sizes.current -= len;
            return Err(error);
        }
        self.written = pending.offset + len;
        node.replication.aof_written(pending.epoch, self.written);
        Ok(())
    }

    fn append(&mut self, slices: &mut [IoSlice<'_>]) -> Result<(), AofError> {
        let len: u64 = slices.iter().map(|slice| slice.len() as u64).sum();
        let cursor = if self.is_cursor_at_end { Ok(self.len) } else { self.file.seek(SeekFrom::Start(self.len)) };
        let written = cursor.and_then(|_| write_slices(&self.file, slices));
        self.is_cursor_at_end = written.is_ok();
        if let Err(error) = written {
            // Without the incomplete end, the file stays valid. If this fails, the next attempt overwrites it.
            let _ = self.file.set_len(self.len);
            return Err(FileIoError::new("cannot write", &self.path)(error).into());
        }
        self.len += len;
        self.is_unsynced = true;
        Ok(())
    }

    /// Syncs the file, and waits for that.
    ///
    /// # Errors
    ///
    /// If the disk refuses it.
    pub fn sync(&mut self, node: AofParts<'_>) -> Result<(), AofError> {
        if let Some(running) = self.running_sync.take() {
            self.end_sync(node, running.offset, running.result.recv().map_err(|_| AofError::Panicked)?)?;
        }
        self.synced_at = Instant::now();
        let mut result = Ok(());
        if std::mem::take(&mut self.is_unsynced) {
            result = self.file.sync_data();
            self.sync_time = Some(self.synced_at.elapsed());
        }
        self.end_sync(node, self.written, result)
    }

    /// Starts a sync on another thread, unless one is running.
    ///
    /// # Errors
    ///
    /// If the disk refuses it.
    pub fn start_sync(&mut self, node: AofParts<'_>) -> Result<(), AofError> {
        if self.running_sync.is_some() {
            return Ok(());
        }
        let (sender, result) = mpsc::channel();
        let (file, writer) = (self.file.clone(), std::thread::current());
        let started = std::thread::Builder::new().name("larder-aof-sync".into()).spawn(move || {
            // The writer may have abandoned the file.
            let _ = sender.send(file.sync_data());
            writer.unpark();
        });
        if started.is_err() {
            return self.sync(node);
        }
        (self.is_unsynced, self.synced_at) = (false, Instant::now());
        self.running_sync = Some(BackgroundSync { offset: self.written, result });
        Ok(())
    }

    /// Takes the result of the sync on another thread, if it has one.
    ///
    /// # Errors
    ///
    /// If the disk refuses it.
    pub fn poll_sync(&mut self, node: AofParts<'_>) -> Result<(), AofError> {
        let Some(running) = &self.running_sync else { return Ok(()) };
        let (offset, Ok(result)) = (running.offset, running.result.try_recv()) else { return Ok(()) };
        self.running_sync = None;
        self.end_sync(node, offset, result)
    }

    fn end_sync(&mut self, node: AofParts<'_>, offset: u64, result: io::Result<()>) -> Result<(), AofError> {
        if let Err(error) = result {
            // The system may have dropped what it could not write, and would not try again. So the file is no longer
            // trusted, and starts again with all data.
            node.replication.invalidate_aof(self.started.position.epoch);
            return Err(FileIoError::new("cannot sync", &self.path)(error).into());
        }
        self.synced = offset;
        self.announce(node);
        Ok(())
    }

    /// Wakes the clients that wait for what is synced, unless the base before this file is still missing.
    pub fn announce(&mut self, node: AofParts<'_>) {
        let epoch = self.started.position.epoch;
        if self.announced != Some(self.synced) && node.state.lock().committed_epoch == epoch {
            node.replication.aof_synced(epoch, self.synced);
            self.announced = Some(self.synced);
        }
    }
}
