//! Removes flushed keys from the files that a start reads, so that they do not return after a crash.
//!
//! * The list of hot keys needs nothing here. The flush has left change marks, and the list's thread deletes the file.
//! * The append-only file records the flush like any write. Only the reply waits for its sync.
//! * Once no database has keys, the snapshot is replaced by one with functions and rules alone. That takes constant time, and
//!   happens only if the file has keys. While other databases have keys, it would take a complete snapshot, which is left
//!   to the save points, as in Redis.

use crate::snapshot::{file_metadata, push_libraries, push_record};
use crate::{aof, rules};
use larder_base::files::{self, FileIoError};
use larder_engine::Engine;
use larder_engine::clients::Client;
use larder_engine::feature::RecordPlace;
use larder_engine::saving::file;
use larder_persist::rdb::file::{FileReader, RdbEvent};
use larder_persist::rdb::{RdbLimits, RdbVersion, file_write};
use larder_request::error_reply::ErrorReply;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

/// How much of a snapshot is read to find out whether it has keys.
const HEAD_BYTES: u64 = 64 * 1024;

/// The size from which a replaced snapshot is freed by another thread.
const LARGE_FILE_BYTES: u64 = 1 << 20;

/// Updates the files after a client's command has flushed one database or all. The caller holds the barrier.
/// `strings_of` is the database if only its strings were flushed.
///
/// # Errors
///
/// `MISCONF` if a file still has the keys. The flush has happened, and must be replicated all the same.
pub fn update_files(engine: &Engine, client: &Client, strings_of: Option<usize>) -> Result<(), ErrorReply> {
    // A flush in a file that is being loaded is older than the other files.
    if engine.loading.is_on() {
        return Ok(());
    }
    engine.replication.hold_flush_reply(client);
    let mut result = Ok(());
    // Flushed strings count as keys until the sweep has deleted them.
    let emptied = strings_of.filter(|_| !engine.store.has_collections());
    if !engine.store.has_keys_beside(emptied) {
        result = empty_snapshot(engine).and(aof::flush_inactive_files(engine));
    }
    match result {
        Ok(()) => Ok(()),
        Err(failure) if is_kept_read_only(engine, &failure.error) => {
            tracing::warn!("the flushed keys return at the next start, as the files are read-only: {failure}");
            Ok(())
        }
        Err(failure) => {
            tracing::error!("the flushed keys may return at the next start: {failure}");
            Err(ErrorReply::owned(format!(
                "MISCONF The keys are deleted, but may return at the next start: {failure}. Repair that, and repeat the \
                 command"
            )))
        }
    }
}

/// Whether a write has failed because the operator lets the node only read its files.
fn is_kept_read_only(engine: &Engine, error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem)
        && (engine.settings.save().is_empty() || engine.saves.file_locks.is_read_only())
}

/// Replaces the snapshot by one without keys if it has any, and outdates the one that is being written. The caller holds
/// the barrier.
pub(crate) fn empty_snapshot(engine: &Engine) -> Result<(), FileIoError> {
    engine.saves.flushes.fetch_add(1, Relaxed);
    let replacing = engine.saves.replacing.lock();
    let path = PathBuf::from(&engine.settings.dbfilename());
    let Some(len) = fs::metadata(&path).ok().filter(fs::Metadata::is_file).map(|data| data.len()) else {
        return Ok(());
    };
    // A node that starts from a named file and saves nothing has no use for this one.
    if engine.settings.save().is_empty() && engine.settings.config().load.is_some() {
        return Ok(());
    }
    let old = File::open(&path).map_err(FileIoError::new("cannot read", &path))?;
    if !may_have_keys(&old) {
        return Ok(());
    }
    let lock = if replacing.is_some() { Ok(None) } else { engine.saves.file_locks.lock_once(&path) };
    let Ok(_lock) = lock else {
        tracing::warn!("{} keeps the flushed keys, as another node saves to it", path.display());
        return Ok(());
    };
    let result = write_without_keys(engine, &path).map(drop).or_else(|failure| {
        // Removing works on a full disk, too. It loses nothing unless there are functions.
        let is_removed = engine.functions.libraries().iter().next().is_none() && remove(engine, &path).is_ok();
        if is_removed { Ok(()) } else { Err(failure) }
    });
    if len >= LARGE_FILE_BYTES {
        // The system frees the blocks when the file is closed. If no thread can be started, that happens here.
        let _ = std::thread::Builder::new().name("larder-save".into()).spawn(move || drop(old));
    }
    result
}

/// Like [`empty_snapshot`], but first gives the snapshot a second name if it is the node's own and has keys. Returns that name.
pub(crate) fn set_snapshot_aside(engine: &Engine) -> Result<Option<PathBuf>, FileIoError> {
    let path = PathBuf::from(&engine.settings.dbfilename());
    let mut aside = None;
    if engine.saves.file_locks.is_known(&path) && File::open(&path).is_ok_and(|file| may_have_keys(&file)) {
        let name = files::backup_path(&path, "kept", engine.clock.now_ms() / 1000);
        files::keep_backup(&path, &name).map_err(FileIoError::new("cannot set aside", &path))?;
        aside = Some(std::path::absolute(&name).unwrap_or(name));
    }
    empty_snapshot(engine).map(|()| aside)
}

fn remove(engine: &Engine, path: &Path) -> io::Result<()> {
    engine.saves.file_locks.back_up_unknown(path, engine.clock.now_ms())?;
    fs::remove_file(path)?;
    files::sync_folder(files::folder_of(path))
}

/// Returns `false` only for a complete snapshot without keys.
fn may_have_keys(file: &File) -> bool {
    let mut head = Vec::new();
    if file.take(HEAD_BYTES).read_to_end(&mut head).is_err() {
        return true;
    }
    let mut reader = FileReader::new(RdbLimits::default());
    reader.feed(&head);
    loop {
        match reader.next() {
            Ok(RdbEvent::Aux { .. } | RdbEvent::Library(_)) => {}
            Ok(RdbEvent::End(_)) => return false,
            _ => return true,
        }
    }
}

/// Writes a snapshot with functions and rules but no keys, and returns its size. The caller holds `saves.replacing`.
///
/// It has no position in the replication stream, which does not have the flush yet. A replica that starts from it gets a
/// full resync.
pub(super) fn write_without_keys(engine: &Engine, path: &Path) -> Result<u64, FileIoError> {
    let mut out = Vec::new();
    let version = RdbVersion::default();
    file_write::push_header(&mut out, version, &file_metadata(engine, version));
    rules::push_to_snapshot(engine, &mut out);
    push_libraries(engine, &mut out);
    engine.export_records(RecordPlace::EmptySnapshot, |record| push_record(&mut out, record));
    let temporary = path.with_file_name(format!("temp-{}-flushed.rdb", std::process::id()));
    let file_locks = &engine.saves.file_locks;
    let ready = || file_locks.back_up_unknown(path, engine.clock.now_ms());
    let ((), bytes) = file::replace(path, &temporary, engine.settings.rdbchecksum(), |sink| sink(&out), ready)?;
    file_locks.set_known(path);
    Ok(bytes)
}
