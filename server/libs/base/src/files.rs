//! Files that survive crashes, and locks between processes that share a directory.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

/// Makes files that were created, renamed or removed in a directory survive a power failure, as far as the file system
/// can.
///
/// # Errors
///
/// If the directory cannot be opened, or the disk fails.
pub fn sync_folder(folder: &Path) -> io::Result<()> {
    if cfg!(windows) {
        // Windows cannot sync directories. A rename is in the file system's journal.
        return Ok(());
    }
    match File::open(folder)?.sync_all() {
        Err(error) if is_unsupported(&error) => Ok(()),
        synced => synced,
    }
}

/// Whether the file system does not support syncing directories, like some network mounts and directories shared with a
/// virtual machine. These return `EINVAL` or `EBADF`.
fn is_unsupported(error: &io::Error) -> bool {
    const EBADF: i32 = 9;
    error.kind() == ErrorKind::InvalidInput || error.raw_os_error() == Some(EBADF)
}

/// The directory that contains a file.
pub fn folder_of(path: &Path) -> &Path {
    path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// An unused name next to `path` for a backup: `path.label-time`.
pub fn backup_path(path: &Path, label: &str, now_s: u64) -> PathBuf {
    let name = |number: u64| PathBuf::from(format!("{}.{label}-{number}", path.display()));
    // A dangling symbolic link occupies a name, too.
    (now_s..).map(name).find(|name| fs::symlink_metadata(name).is_err()).unwrap_or_else(|| name(now_s))
}

/// Adds a second name for the file at `path`, so that it survives being replaced. If the file system has no hard links,
/// the file is renamed.
///
/// # Errors
///
/// If the file can be neither linked nor renamed.
pub fn keep_backup(path: &Path, backup: &Path) -> io::Result<()> {
    fs::hard_link(path, backup).or_else(|_| fs::rename(path, backup))
}

/// An operation on a file or a directory failed.
#[derive(Debug, thiserror::Error)]
#[error("{operation} {path}: {error}")]
pub struct FileIoError {
    /// The operation, such as `cannot write`.
    pub operation: &'static str,
    pub path: PathBuf,
    pub error: io::Error,
}

impl FileIoError {
    /// Adds the operation and the path to an I/O error, for `map_err`.
    pub fn new(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> FileIoError {
        move |error| FileIoError { operation, path: path.to_owned(), error }
    }
}

/// Why a file cannot be locked.
#[derive(Debug)]
pub enum LockError {
    /// Another holder has the lock.
    AlreadyLocked,
    /// The lock file cannot be created, or the file system does not support locks.
    Unavailable(io::Error),
}

/// An exclusive lock between threads and processes. It is released when the process ends, even by a crash.
#[derive(Debug)]
pub struct FileLock {
    file: File,
    path: PathBuf,
}

impl FileLock {
    /// Locks the file at `path`, creating it if needed.
    ///
    /// # Errors
    ///
    /// [`LockError`]
    pub fn acquire(path: &Path) -> Result<FileLock, LockError> {
        const ATTEMPTS: usize = 100;
        for _ in 0..ATTEMPTS {
            let file = OpenOptions::new().create(true).truncate(false).write(true).open(path);
            // A file that belongs to another user may be readable only, which is enough for a lock.
            let file = file.or_else(|error| File::open(path).map_err(|_| error)).map_err(LockError::Unavailable)?;
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::WouldBlock) => return Err(LockError::AlreadyLocked),
                Err(TryLockError::Error(error)) => return Err(LockError::Unavailable(error)),
            }
            let on_disk = fs::metadata(path).ok().and_then(|data| identity(&data));
            if file.metadata().ok().and_then(|data| identity(&data)) == on_disk {
                return Ok(FileLock { file, path: path.to_owned() });
            }
            // The previous holder has removed the file, so the next process would lock another one. Try again.
        }
        Err(LockError::Unavailable(io::Error::other("the lock file was replaced every time")))
    }
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Remove the file before releasing the lock. If it stays behind, it does no harm.
        let _ = fs::remove_file(&self.path);
        let _ = self.file.unlock();
    }
}

/// A number that tells a file or folder from any copy of it, even one that takes its place. Unlike [`identity`], it stays
/// the same when a container gets another device number.
pub fn instance_id(data: &fs::Metadata) -> u64 {
    let inode = identity(data).map_or(0, |(_, inode)| inode);
    // Inode numbers are used again.
    let created = data.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    inode ^ created.map_or(0, |since| since.as_nanos() as u64)
}

/// Identifies a file by its device and inode number, even if another file takes its name. `None` if the system has no
/// such numbers.
pub fn identity(data: &fs::Metadata) -> Option<(u64, u64)> {
    #[cfg(unix)]
    {
        use std::os::unix::fs::MetadataExt;
        Some((data.dev(), data.ino()))
    }
    #[cfg(not(unix))]
    {
        let _ = data;
        None
    }
}

/// Creates an empty file that will be written and then renamed. It is locked if possible, so that [`remove_leftovers`]
/// in another process does not delete it.
///
/// # Errors
///
/// If the file cannot be created, or another process is writing it. Process ids are not unique among containers that
/// share a directory.
pub fn create_temporary(path: &Path) -> io::Result<File> {
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(path)?;
    if matches!(file.try_lock(), Err(TryLockError::WouldBlock)) {
        return Err(io::Error::new(ErrorKind::ResourceBusy, "another process writes this file"));
    }
    file.set_len(0)?;
    Ok(file)
}

/// Removes temporary files whose writers have died, and returns their paths.
///
/// `writer` extracts the process id from a file name. It returns `None` for other files. Without `/proc`, living
/// processes cannot be told from dead ones, and nothing is removed.
pub fn remove_leftovers(folder: &Path, writer: impl Fn(&str) -> Option<u32>) -> Vec<PathBuf> {
    let is_alive = |id: u32| !Path::new("/proc/self").exists() || Path::new("/proc").join(id.to_string()).exists();
    let Ok(entries) = fs::read_dir(folder) else { return Vec::new() };
    let mut removed = Vec::new();
    for entry in entries.flatten() {
        let Some(id) = entry.file_name().to_str().and_then(&writer) else { continue };
        let path = entry.path();
        // A restarted container gets the same process id as before.
        let is_left = (id == std::process::id() || !is_alive(id)) && entry.file_type().is_ok_and(|kind| kind.is_file());
        if is_left && is_unlocked(&path) && fs::remove_file(&path).is_ok() {
            removed.push(path);
        }
    }
    removed
}

fn is_unlocked(path: &Path) -> bool {
    File::open(path).is_ok_and(|file| !matches!(file.try_lock(), Err(TryLockError::WouldBlock)))
}

/// Replaces a file atomically: writes `temporary`, syncs it, and renames it to `path`.
///
/// # Errors
///
/// The step that failed. The old file is still in place.
pub fn write_atomically(
    path: &Path,
    temporary: &Path,
    bytes: &[u8],
    prepare: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let mut file = create_temporary(temporary)?;
    let written = prepare(&file)
        .and_then(|()| file.write_all(bytes))
        .and_then(|()| file.sync_all())
        .and_then(|()| fs::rename(temporary, path));
    if written.is_err() {
        // An incomplete file is useless, and may be what has filled the disk.
        let _ = fs::remove_file(temporary);
    }
    written
}

/// Opens a file for writing, without truncating it. If it is new, only its owner has access.
///
/// # Errors
///
/// If the file can be neither opened nor created.
pub fn open_private(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    options.create(true).truncate(false).write(true).open(path)
}

/// Replaces a file atomically, even if the process crashes. Follows symbolic links and keeps the permissions. A new file
/// is private, since it may contain passwords.
///
/// # Errors
///
/// The step that failed. The old file is still in place.
pub fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let target = fs::canonicalize(path).or_else(|_| std::path::absolute(path))?;
    let folder = folder_of(&target);
    let start = format!(".{}.", target.file_name().unwrap_or_default().to_string_lossy());
    remove_leftovers(folder, |name| name.strip_prefix(&start)?.strip_suffix(".tmp")?.parse().ok());
    let temporary = folder.join(format!("{start}{}.tmp", std::process::id()));
    open_private(&temporary)?;
    write_atomically(&target, &temporary, bytes, |file| match fs::metadata(&target) {
        Ok(old) => file.set_permissions(old.permissions()),
        Err(_) => Ok(()),
    })?;
    sync_folder(folder)
}

#[cfg(test)]
mod tests {
    use super::*;

    struct TempFolder(PathBuf);

    impl TempFolder {
        fn new(name: &str) -> TempFolder {
            let path = std::env::temp_dir().join(format!("larder-files-{}-{name}", std::process::id()));
            fs::create_dir_all(&path).unwrap();
            TempFolder(path)
        }
    }

    impl Drop for TempFolder {
        fn drop(&mut self) {
            let _ = fs::remove_dir_all(&self.0);
        }
    }

    #[test]
    fn directories_without_sync_are_not_an_error() {
        sync_folder(&std::env::temp_dir()).unwrap();
        if cfg!(target_os = "linux") {
            // The kernel's own directories cannot be synced.
            let proc = Path::new("/proc");
            assert_eq!(File::open(proc).unwrap().sync_all().unwrap_err().kind(), ErrorKind::InvalidInput);
            sync_folder(proc).unwrap();
        }
        assert_eq!(sync_folder(Path::new("/no/such/folder")).unwrap_err().kind(), ErrorKind::NotFound);
        let error = io::Error::from_raw_os_error;
        assert!(is_unsupported(&error(9)) && is_unsupported(&error(22)));
        assert!(!is_unsupported(&error(5)) && !is_unsupported(&error(28)), "a disk that fails or is full");
    }

    #[test]
    fn backups_do_not_overwrite_files() {
        let folder = TempFolder::new("backup");
        let path = folder.0.join("dump.rdb");
        for (content, expected) in [("one", "dump.rdb.kept-7"), ("two", "dump.rdb.kept-8")] {
            fs::write(&path, content).unwrap();
            let backup = backup_path(&path, "kept", 7);
            assert_eq!(backup, folder.0.join(expected));
            keep_backup(&path, &backup).unwrap();
            let _ = fs::remove_file(&path);
            assert_eq!(fs::read_to_string(backup).unwrap(), content);
        }
    }

    #[cfg(unix)]
    #[test]
    fn leftovers_of_dead_processes_are_removed() {
        let folder = TempFolder::new("leftovers");
        let id_of = |name: &str| name.strip_prefix("temp-")?.parse().ok();
        // No system has a process with this id; the parent of this process is alive.
        let (dead, own, parent) = (u32::MAX, std::process::id(), std::os::unix::process::parent_id());
        let path = |id: u32| folder.0.join(format!("temp-{id}"));
        [dead, own, parent].iter().for_each(|id| fs::write(path(*id), "").unwrap());
        fs::write(folder.0.join("temp-x"), "").unwrap();
        let written = create_temporary(&path(own)).unwrap();
        assert_eq!(create_temporary(&path(own)).unwrap_err().kind(), ErrorKind::ResourceBusy);
        let removed = remove_leftovers(&folder.0, id_of);
        assert_eq!(removed, if cfg!(target_os = "linux") { vec![path(dead)] } else { vec![] });
        drop(written);
        assert_eq!(remove_leftovers(&folder.0, id_of).len(), usize::from(cfg!(target_os = "linux")));
        assert!(path(parent).exists() && folder.0.join("temp-x").exists());
    }

    #[test]
    fn a_lock_has_one_holder_at_a_time() {
        let folder = TempFolder::new("lock");
        let path = folder.0.join("lock");
        let lock = FileLock::acquire(&path).unwrap();
        assert!(matches!(FileLock::acquire(&path), Err(LockError::AlreadyLocked)));
        drop(lock);
        assert!(!path.exists());
        FileLock::acquire(&path).unwrap();
        assert!(matches!(FileLock::acquire(&folder.0.join("no/lock")), Err(LockError::Unavailable(_))));
    }
}
