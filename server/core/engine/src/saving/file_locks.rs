//! Protects the files that a node writes. Two nodes must not write the same file, and a node must not overwrite data
//! that it has not loaded.

use super::super::warm;
use larder_base::digest;
use larder_base::files::{self, FileLock, LockError};
use larder_config::Config;
use parking_lot::Mutex;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

/// The locks that a node holds, and the snapshot that it knows.
#[derive(Default)]
pub struct FileLocks {
    /// The files that it writes on its own, by absolute path.
    held: Mutex<Vec<(PathBuf, FileLock)>>,
    /// The snapshot that it loaded or wrote last.
    known: Mutex<Option<u64>>,
    is_read_only: AtomicBool,
}

/// The file is in use by another node.
#[derive(Debug, thiserror::Error)]
#[error(
    "another node is using {0}. Give each node a folder of its own with --dir, or another --dbfilename; to \
     save nothing, use --save \"\" --appendonly no"
)]
pub struct FileInUse(PathBuf);

/// New locks that have not replaced the current ones yet.
pub struct PreparedLocks {
    wanted: Vec<PathBuf>,
    new: Vec<(PathBuf, FileLock)>,
    is_read_only: bool,
}

impl FileLocks {
    /// Locks the files that a node with these settings writes on its own: the snapshot if there are save points, the
    /// list of hot keys, and the folder of append-only files.
    ///
    /// If a lock cannot be created, this is logged and the node continues without it.
    ///
    /// # Errors
    ///
    /// [`FileInUse`]; the locks are unchanged then.
    pub fn prepare(&self, folder: &Path, config: &Config) -> Result<PreparedLocks, FileInUse> {
        let folder = fs::canonicalize(folder).unwrap_or_else(|_| folder.to_owned());
        let snapshot = (!config.save.is_empty()).then(|| folder.join(&config.dbfilename));
        let list = config.warm.then(|| folder.join(warm::FILE));
        let log = config.appendonly.then(|| folder.join(&config.appenddirname));
        let mut prepared = PreparedLocks { wanted: Vec::new(), new: Vec::new(), is_read_only: false };
        for path in snapshot.into_iter().chain(list).chain(log) {
            if !self.holds(&path) {
                match lock(&path) {
                    Ok(lock) => prepared.new.push((path.clone(), lock)),
                    Err(LockError::AlreadyLocked) => return Err(FileInUse(path)),
                    Err(LockError::Unavailable(error)) => {
                        prepared.is_read_only |= is_read_only(&error);
                        warn(&path, &error);
                    }
                }
            }
            prepared.wanted.push(path);
        }
        Ok(prepared)
    }

    /// Replaces the current locks.
    pub fn commit(&self, prepared: PreparedLocks) {
        let mut held = self.held.lock();
        held.retain(|(path, _)| prepared.wanted.contains(path));
        held.extend(prepared.new);
        self.is_read_only.store(prepared.is_read_only, Relaxed);
    }

    /// Releases all locks, as the node writes nothing more.
    pub fn release(&self) {
        self.held.lock().clear();
    }

    /// Whether the folder was not writable when the node started to use it. Then no snapshot is expected there.
    pub fn is_read_only(&self) -> bool {
        self.is_read_only.load(Relaxed)
    }

    /// Locks a snapshot while it is written, unless the node holds its lock permanently.
    ///
    /// # Errors
    ///
    /// [`FileInUse`]
    pub fn lock_once(&self, path: &Path) -> Result<Option<FileLock>, FileInUse> {
        let folder = files::folder_of(path);
        let folder = fs::canonicalize(folder).unwrap_or_else(|_| folder.to_owned());
        let path = folder.join(path.file_name().unwrap_or_default());
        if self.holds(&path) {
            return Ok(None);
        }
        match lock(&path) {
            Ok(lock) => Ok(Some(lock)),
            Err(LockError::AlreadyLocked) => Err(FileInUse(path)),
            // If the folder is not writable, writing the snapshot reports it.
            Err(LockError::Unavailable(_)) => Ok(None),
        }
    }

    fn holds(&self, path: &Path) -> bool {
        self.held.lock().iter().any(|(held, _)| held == path)
    }

    /// Records that the node has loaded or written this snapshot, so that it may be replaced.
    pub fn set_known(&self, path: &Path) {
        *self.known.lock() = fingerprint(path).ok();
    }

    /// Whether the node has loaded or written this snapshot last.
    pub fn is_known(&self, path: &Path) -> bool {
        fingerprint(path).is_ok_and(|there| *self.known.lock() == Some(there))
    }

    /// Keeps a copy of the snapshot at `path` under another name, unless the node has loaded or written it.
    ///
    /// # Errors
    ///
    /// If there can be no copy. Then the snapshot must not be replaced.
    pub fn back_up_unknown(&self, path: &Path, now_ms: u64) -> io::Result<()> {
        let there = match fingerprint(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            there => there?,
        };
        if *self.known.lock() == Some(there) {
            return Ok(());
        }
        let backup = files::backup_path(path, "kept", now_ms / 1000);
        files::keep_backup(path, &backup)?;
        let (file, backup) = (path.display(), backup.display());
        tracing::warn!("{file} contained data that this node has neither loaded nor written; it is kept as {backup}");
        Ok(())
    }
}

fn lock(path: &Path) -> Result<FileLock, LockError> {
    FileLock::acquire(&lock_path(path))
}

/// The file whose lock stands for another one.
pub fn lock_path(path: &Path) -> PathBuf {
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    path.with_file_name(format!(".{name}.lock"))
}

fn is_read_only(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::ReadOnlyFilesystem | ErrorKind::NotFound)
}

fn warn(path: &Path, error: &io::Error) {
    let file = path.display();
    if is_read_only(error) {
        tracing::warn!(
            "{file} cannot be written: {error}. Nothing will be saved; name another folder with --dir, or turn snapshots off with \
             --save \"\""
        );
    } else {
        tracing::warn!("{file} cannot be locked: {error}. Make sure that no other node writes it");
    }
}

/// Identifies a snapshot without reading all of it: by its length, its checksum, and its header with the time and the
/// replication offset.
///
/// # Errors
///
/// If it cannot be read.
pub fn fingerprint(path: &Path) -> io::Result<u64> {
    const HEAD_BYTES: u64 = 512;
    const END_BYTES: u64 = 8;
    let data = fs::metadata(path)?;
    let mut bytes = Vec::new();
    // A pipe, for example, can be read only once.
    if data.is_file() {
        let mut file = File::open(path)?;
        bytes.extend(data.len().to_le_bytes());
        file.by_ref().take(HEAD_BYTES).read_to_end(&mut bytes)?;
        file.seek(SeekFrom::Start(data.len().saturating_sub(END_BYTES)))?;
        file.take(END_BYTES).read_to_end(&mut bytes)?;
    }
    Ok(digest::of(&bytes))
}
