//! The thread that appends the replication stream to the append-only file, and syncs it.
//!
//! Replies wait for its writes. So unless they wait for syncs too, another thread makes those.

use super::RETRY;
use larder_base::files::FileIoError;
use larder_config::AppendSync;
use larder_engine::Engine;
use larder_engine::aof::{AofError, StartedFile, marks};
use larder_engine::replication::{AofPosition, PendingWrites};
use larder_replication::buffer::StreamChunk;
use larder_replication::command_encoding;
use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice, Seek, SeekFrom, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver};
use std::time::{Duration, Instant};

/// How long a write is deferred at most, in case no client waits for it or the workers are busy with slow commands.
const DEFERRAL_MAX: Duration = Duration::from_millis(1);

/// How often the file is synced with `appendfsync everysec`.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// Bytes after which `appendfsync always` syncs, even if more are waiting.
const SYNC_BYTES: u64 = 4 << 20;

/// How long the thread sleeps at most, to look at the settings.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// The file that is being written.
struct OpenFile {
    started: StartedFile,
    file: Arc<File>,
    path: PathBuf,
    /// Its length up to the last complete write.
    len: u64,
    /// Whether the file's cursor is at that length.
    is_cursor_at_end: bool,
    /// The stream offset at that length, and the one up to which it is synced.
    written: u64,
    synced: u64,
    /// The offset that clients know to be synced.
    announced: Option<u64>,
    /// Whether it was written since the last sync began, and when that was.
    is_unsynced: bool,
    synced_at: Instant,
    running_sync: Option<BackgroundSync>,
}

/// A sync on another thread, which wakes the writer when it has the result.
struct BackgroundSync {
    /// The offset that was written when it began.
    offset: u64,
    result: Receiver<io::Result<()>>,
}

/// Follows the stream until the append-only file ends.
fn write_stream(engine: &Arc<Engine>) -> Result<(), AofError> {
    let mut open = None;
    let mut sleeps = false;
    loop {
        let is_ending = engine.aof.state.lock().is_ending;
        match step(engine, &mut open, sleeps, is_ending) {
            Ok(WriterStep::Continue) => sleeps = false,
            Ok(WriterStep::Defer) => {
                sleeps = false;
                wait_for_write_request(engine);
            }
            Ok(WriterStep::Sleep(_)) if is_ending => return Ok(()),
            // The thread must have announced that it sleeps, so that it is woken.
            Ok(WriterStep::Sleep(_)) if !sleeps => sleeps = true,
            Ok(WriterStep::Sleep(time)) => {
                std::thread::park_timeout(time);
                sleeps = false;
            }
            Err(error) if is_ending => return Err(error),
            Err(error) => {
                super::report_failure(engine, &error);
                std::thread::park_timeout(RETRY);
            }
        }
    }
}

fn wait_for_write_request(engine: &Engine) {
    let start = Instant::now();
    while engine.replication.is_aof_write_deferred()
        && let Some(left) = DEFERRAL_MAX.checked_sub(start.elapsed())
    {
        std::thread::park_timeout(left);
    }
}

/// What the thread does next.
enum WriterStep {
    Continue,
    /// Let the workers run the requests that can share the next write.
    Defer,
    /// Nothing is left to do until the stream grows, for this time.
    Sleep(Duration),
}

fn step(engine: &Engine, open: &mut Option<OpenFile>, sleeps: bool, is_ending: bool) -> Result<WriterStep, AofError> {
    let Some(pending) = engine.replication.pending_for_aof(sleeps) else { return Ok(WriterStep::Sleep(SLEEP_MAX)) };
    let next = engine.aof.state.lock().next.clone();
    if let Some(next) = next.filter(|next| is_reached(next, &pending)) {
        if let Some(before) = open.as_mut().filter(|before| before.started.position.epoch == next.position.epoch) {
            before.sync(engine)?;
        }
        *open = Some(OpenFile::open(engine, next)?);
        return Ok(WriterStep::Continue);
    }
    let Some(file) = open.as_mut().filter(|open| open.started.position.epoch == pending.epoch && !pending.is_replaced)
    else {
        // A rewrite starts another file.
        if pending.is_replaced {
            super::rewrite_if_due(engine);
        }
        return Ok(WriterStep::Sleep(SLEEP_MAX));
    };
    if let Some(position) = next_mark(engine, &pending).filter(|position| position.offset <= pending.offset) {
        file.mark_new_id(engine, position)?;
        return Ok(WriterStep::Continue);
    }
    let policy = engine.settings.appendfsync();
    file.write(engine, &pending)?;
    let is_caught_up = file.written == pending.end;
    file.poll_sync(engine)?;
    let is_due = match policy {
        AppendSync::Always => is_caught_up || file.written - file.synced >= SYNC_BYTES,
        AppendSync::EverySecond => {
            file.synced_at.elapsed() >= SYNC_EVERY || file.synced < pending.awaited_end.min(file.written)
        }
        AppendSync::No => false,
    };
    let has_unsynced_flush = file.synced < pending.flush_end && pending.flush_end <= file.written;
    if is_ending && is_caught_up {
        file.sync(engine)?;
    } else if file.is_unsynced && (is_due || has_unsynced_flush) {
        if policy == AppendSync::Always { file.sync(engine)? } else { file.start_sync(engine)? }
    }
    file.announce(engine);
    super::report_recovery(engine);
    let has_written = !pending.chunks.is_empty();
    Ok(match (has_written, file.is_unsynced && file.running_sync.is_none()) {
        (true, _) if is_ending || !is_caught_up => WriterStep::Continue,
        (true, _) => WriterStep::Defer,
        (false, true) if policy == AppendSync::EverySecond => {
            WriterStep::Sleep(SYNC_EVERY.saturating_sub(file.synced_at.elapsed()))
        }
        (false, _) => WriterStep::Sleep(SLEEP_MAX),
    })
}

/// Whether the writer has to switch to another file now.
fn is_reached(next: &StartedFile, pending: &PendingWrites) -> bool {
    next.position.epoch == pending.epoch && next.position.offset <= pending.offset && !pending.is_replaced
}

/// Where the file needs a mark, because the replication id has changed. Only cluster nodes write marks.
fn next_mark(engine: &Engine, pending: &PendingWrites) -> Option<AofPosition> {
    pending.new_id_at.filter(|_| engine.cluster.is_on())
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
    fn open(engine: &Engine, started: StartedFile) -> Result<OpenFile, AofError> {
        let mut state = engine.aof.state.lock();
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
            announced: None,
            is_unsynced: false,
            synced_at: Instant::now(),
            running_sync: None,
        };
        let mut start = Vec::new();
        let id = engine.replication.aof_history_id(started.position.epoch).filter(|_| engine.cluster.is_on());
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
        if let Some(abandoned) = state.current.as_ref().filter(|_| !state.is_complete()) {
            // It belongs to a base that was never completed. If it stays, it is ignored.
            let _ = std::fs::remove_file(folder.file(&abandoned.file.name));
        }
        state.sizes.current += start.len() as u64;
        engine.replication.aof_written(started.position.epoch, offset);
        (state.current, state.next) = (Some(started), None);
        drop(state);
        super::apply_policy(engine);
        engine.aof.file_started.notify_all();
        Ok(open)
    }

    /// Appends a mark with the present replication id.
    fn mark_new_id(&mut self, engine: &Engine, position: AofPosition) -> Result<(), AofError> {
        let Some(id) = engine.replication.aof_history_id(position.epoch) else { return Ok(()) };
        let mut mark = Vec::new();
        marks::push_mark(&mut mark, &id, position);
        self.append(&mut [IoSlice::new(&mark)])?;
        engine.aof.state.lock().sizes.current += mark.len() as u64;
        engine.replication.aof_marked(position.epoch, &id);
        Ok(())
    }

    /// Writes the pending part of the stream, up to the next mark or the point where the next file starts.
    fn write(&mut self, engine: &Engine, pending: &PendingWrites) -> Result<(), AofError> {
        if pending.chunks.is_empty() {
            return Ok(());
        }
        // The chunks were read before, so a file that starts within them is known by now.
        let mut state = engine.aof.state.lock();
        let next = state.next.as_ref().filter(|next| next.position.epoch == pending.epoch);
        let stops = next.map(|next| next.position).into_iter().chain(next_mark(engine, pending));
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
            engine.aof.state.lock().sizes.current -= len;
            return Err(error);
        }
        self.written = pending.offset + len;
        engine.replication.aof_written(pending.epoch, self.written);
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
    fn sync(&mut self, engine: &Engine) -> Result<(), AofError> {
        if let Some(running) = self.running_sync.take() {
            self.end_sync(engine, running.offset, running.result.recv().map_err(|_| AofError::Panicked)?)?;
        }
        self.synced_at = Instant::now();
        let result = if std::mem::take(&mut self.is_unsynced) { self.file.sync_data() } else { Ok(()) };
        self.end_sync(engine, self.written, result)
    }

    /// Starts a sync on another thread, unless one is running.
    fn start_sync(&mut self, engine: &Engine) -> Result<(), AofError> {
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
            return self.sync(engine);
        }
        (self.is_unsynced, self.synced_at) = (false, Instant::now());
        self.running_sync = Some(BackgroundSync { offset: self.written, result });
        Ok(())
    }

    /// Takes the result of the sync on another thread, if it has one.
    fn poll_sync(&mut self, engine: &Engine) -> Result<(), AofError> {
        let Some(running) = &self.running_sync else { return Ok(()) };
        let (offset, Ok(result)) = (running.offset, running.result.try_recv()) else { return Ok(()) };
        self.running_sync = None;
        self.end_sync(engine, offset, result)
    }

    fn end_sync(&mut self, engine: &Engine, offset: u64, result: io::Result<()>) -> Result<(), AofError> {
        if let Err(error) = result {
            // The system may have dropped what it could not write, and would not try again. So the file is no longer
            // trusted, and starts again with all data.
            engine.replication.invalidate_aof(self.started.position.epoch);
            return Err(FileIoError::new("cannot sync", &self.path)(error).into());
        }
        self.synced = offset;
        self.announce(engine);
        Ok(())
    }

    /// Wakes the clients that wait for what is synced, unless the base before this file is still missing.
    fn announce(&mut self, engine: &Engine) {
        let epoch = self.started.position.epoch;
        if self.announced != Some(self.synced) && engine.aof.state.lock().committed_epoch == epoch {
            engine.replication.aof_synced(epoch, self.synced);
            self.announced = Some(self.synced);
        }
    }
}

pub(super) fn start(engine: &Engine) -> Result<(), AofError> {
    let Some(owned) = engine.itself() else { return Err(AofError::Interrupted) };
    let mut state = engine.aof.state.lock();
    let spawned = std::thread::Builder::new().name("larder-aof".into()).spawn(move || write_stream(&owned));
    let writer = spawned.map_err(AofError::Thread)?;
    engine.replication.set_aof_thread(Some(writer.thread().clone()));
    state.writer = Some(writer);
    Ok(())
}
