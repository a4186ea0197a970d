//! The thread that appends the replication stream to the append-only file, and syncs it.
//!
//! Replies wait for these writes. So a worker writes by itself where it can, and syncs have a thread of their own unless
//! replies wait for them too.
//!
//! With `appendfsync always`, a node's only worker has nothing to answer during a sync. So it syncs by itself while the disk is quick.

use super::RETRY;
use larder_config::AppendSync;
use larder_engine::Engine;
use larder_engine::aof::{AofError, AofParts, OpenFile, StartedFile, next_mark};
use larder_engine::replication::PendingWrites;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a write is deferred at most, in case no client waits for it or the workers are busy with slow commands.
const DEFERRAL_MAX: Duration = Duration::from_millis(1);

/// The same while the worker syncs. The writer's wake-ups would otherwise cost what that saves.
const DEFERRAL_BESIDE_WORKER_MAX: Duration = Duration::from_millis(10);

/// The worker syncs only if the last sync took no longer. A slower one is worth overlapping with the next requests.
const QUICK_SYNC_MAX: Duration = Duration::from_millis(1);

/// How often the file is synced with `appendfsync everysec`.
const SYNC_EVERY: Duration = Duration::from_secs(1);

/// Bytes after which `appendfsync always` syncs, even if more are waiting.
const SYNC_BYTES: u64 = 4 << 20;

/// How long the thread sleeps at most, to look at the settings.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Follows the stream until the append-only file ends.
fn write_stream(engine: &Arc<Engine>) -> Result<(), AofError> {
    let mut sleeps = false;
    loop {
        let is_ending = engine.aof.state.lock().is_ending;
        let stepped = step(engine, sleeps, is_ending);
        if !matches!(stepped, Ok(WriterStep::Defer)) {
            engine.replication.end_aof_deferral();
        }
        match stepped {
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
    let deferral_max = if may_sync_on_worker(engine) { DEFERRAL_BESIDE_WORKER_MAX } else { DEFERRAL_MAX };
    while engine.replication.is_aof_write_deferred()
        && let Some(left) = deferral_max.checked_sub(start.elapsed())
    {
        std::thread::park_timeout(left);
    }
    engine.replication.end_aof_deferral();
}

/// Appends what the file lacks on the caller's thread, which saves two switches to the writer and back.
///
/// Whatever could take long is left to the writer: errors, other files, and writes while the disk is busy with a sync.
pub fn write_at_once(engine: &Engine) {
    if let Some(mut open) = engine.aof.open_file.try_lock()
        && let Some(file) = open.as_mut()
    {
        try_write(engine, file);
    }
}

/// Returns whether the file has all that the stream had.
fn try_write(engine: &Engine, file: &mut OpenFile) -> bool {
    let node = parts_of(engine);
    let Some(pending) = engine.replication.pending_for_aof(false) else { return false };
    if !file.is_continued_by(&pending) || file.is_syncing() || next_mark(node, &pending).is_some() {
        return false;
    }
    let Some(state) = engine.aof.state.try_lock().filter(|state| state.next.is_none()) else { return false };
    file.write(node, &pending, state).is_ok() && file.written == pending.end
}

/// Starts a deferred write, if there is anything to write. A worker calls it once it has served the connections whose replies
/// were held or released.
pub fn request_write(engine: &Engine) {
    let replication = &engine.replication;
    if !replication.has_deferred_aof_write() {
        return;
    }
    let is_synced = may_sync_on_worker(engine) && try_sync(engine);
    // A sync that releases replies defers the next one again.
    if !(is_synced && replication.is_aof_write_deferred()) {
        replication.wake_aof_writer();
    }
}

fn may_sync_on_worker(engine: &Engine) -> bool {
    engine.workers == 1 && engine.settings.appendfsync() == AppendSync::Always && !engine.replication.has_aof_failed()
}

/// Writes and syncs on the caller's thread, if that is likely to be quick. Returns whether all is on disk.
fn try_sync(engine: &Engine) -> bool {
    let Some(mut open) = engine.aof.open_file.try_lock() else { return false };
    let Some(file) = open.as_mut() else { return false };
    if file.sync_time.is_none_or(|time| time > QUICK_SYNC_MAX) || !try_write(engine, file) {
        return false;
    }
    file.sync(parts_of(engine)).inspect_err(|error| super::report_failure(engine, error)).is_ok()
}

fn parts_of(engine: &Engine) -> AofParts<'_> {
    AofParts { replication: &engine.replication, state: &engine.aof.state, is_in_cluster: engine.cluster.is_on() }
}

/// What the thread does next.
enum WriterStep {
    Continue,
    /// Let the workers run the requests that can share the next write.
    Defer,
    /// Nothing is left to do until the stream grows, for this time.
    Sleep(Duration),
}

fn step(engine: &Engine, sleeps: bool, is_ending: bool) -> Result<WriterStep, AofError> {
    let node = parts_of(engine);
    let mut open = engine.aof.open_file.lock();
    let Some(pending) = engine.replication.pending_for_aof(sleeps) else { return Ok(WriterStep::Sleep(SLEEP_MAX)) };
    let next = engine.aof.state.lock().next.clone();
    if let Some(next) = next.filter(|next| is_reached(next, &pending)) {
        if let Some(before) = open.as_mut().filter(|before| before.started.position.epoch == next.position.epoch) {
            before.sync(node)?;
        }
        *open = Some(OpenFile::open(node, next)?);
        super::apply_policy(engine);
        engine.aof.file_started.notify_all();
        return Ok(WriterStep::Continue);
    }
    let Some(file) = open.as_mut().filter(|file| file.is_continued_by(&pending)) else {
        // A rewrite starts another file.
        if pending.is_replaced {
            super::rewrite_if_due(engine);
        }
        return Ok(WriterStep::Sleep(SLEEP_MAX));
    };
    if let Some(position) = next_mark(node, &pending).filter(|position| position.offset <= pending.offset) {
        file.mark_new_id(node, position)?;
        return Ok(WriterStep::Continue);
    }
    let policy = engine.settings.appendfsync();
    file.write(node, &pending, engine.aof.state.lock())?;
    let is_caught_up = file.written == pending.end;
    file.poll_sync(node)?;
    let is_due = match policy {
        AppendSync::Always => is_caught_up || file.written - file.synced >= SYNC_BYTES,
        AppendSync::EverySecond => {
            file.synced_at.elapsed() >= SYNC_EVERY || file.synced < pending.awaited_end.min(file.written)
        }
        AppendSync::No => false,
    };
    let has_unsynced_flush = file.synced < pending.flush_end && pending.flush_end <= file.written;
    if is_ending && is_caught_up {
        file.sync(node)?;
    } else if file.is_unsynced && (is_due || has_unsynced_flush) {
        if policy == AppendSync::Always { file.sync(node)? } else { file.start_sync(node)? }
    }
    file.announce(node);
    super::report_recovery(engine);
    let has_written = std::mem::replace(&mut file.seen, file.written) != file.written || !pending.chunks.is_empty();
    Ok(match (has_written, file.is_unsynced && !file.is_syncing()) {
        (true, _) if is_ending || !is_caught_up => WriterStep::Continue,
        (true, _) if policy == AppendSync::Always => WriterStep::Defer,
        (true, _) => {
            engine.replication.defer_aof_write();
            WriterStep::Defer
        }
        // A wake-up may have been left out.
        (false, _) if engine.replication.is_aof_write_deferred() => WriterStep::Defer,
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

pub(super) fn start(engine: &Engine) -> Result<(), AofError> {
    let Some(owned) = engine.itself() else { return Err(AofError::Interrupted) };
    let mut state = engine.aof.state.lock();
    let spawned = std::thread::Builder::new().name("larder-aof".into()).spawn(move || write_stream(&owned));
    let writer = spawned.map_err(AofError::Thread)?;
    engine.replication.set_aof_thread(Some(writer.thread().clone()));
    state.writer = Some(writer);
    Ok(())
}
