//! The file operations of a journal. [`LockedFolder`] implements them for the file system.

use larder_base::files::{folder_of, open_private, sync_folder};
use std::fs::{File, OpenOptions, TryLockError};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// A folder of append-only files. Names have no path.
pub trait Disk {
    fn list(&self) -> io::Result<Vec<String>>;
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// Creates an empty file, or truncates an existing one.
    fn create(&mut self, name: &str) -> io::Result<()>;
    /// Appends to an existing file. After an error, some of the bytes may have been written.
    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()>;
    /// Returns once the content of the file survives a power failure.
    fn sync(&mut self, name: &str) -> io::Result<()>;
    fn truncate(&mut self, name: &str, len: u64) -> io::Result<()>;
    /// Renames a file atomically. An existing file is replaced.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&mut self, name: &str) -> io::Result<()>;
    /// Returns once created, renamed and removed files survive a power failure.
    fn sync_folder(&mut self) -> io::Result<()>;
}

/// A folder that is locked against other processes. Its files are private, as the journal has the hashes of passwords.
pub struct LockedFolder {
    path: PathBuf,
    /// The file that was last written.
    open: Option<(String, File)>,
    _lock: File,
}

const LOCK: &str = "lock";

impl LockedFolder {
    /// Locks a folder, and creates it if needed.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::WouldBlock`] if another process has locked it.
    pub fn open(path: &Path) -> io::Result<LockedFolder> {
        if !path.is_dir() {
            std::fs::create_dir_all(path)?;
            // The entry in the parent folder must be durable, too.
            sync_folder(folder_of(path))?;
        }
        let lock = open_private(&path.join(LOCK))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => {
                let text = format!("another process uses {}; stop it first", path.display());
                io::Error::new(io::ErrorKind::WouldBlock, text)
            }
            TryLockError::Error(error) => error,
        })?;
        #[cfg(unix)]
        make_files_private(path);
        Ok(LockedFolder { path: path.to_owned(), open: None, _lock: lock })
    }

    fn file(&mut self, name: &str) -> io::Result<&mut File> {
        if self.open.as_ref().is_none_or(|(open, _)| open != name) {
            let file = OpenOptions::new().append(true).open(self.path.join(name))?;
            self.open = Some((name.to_owned(), file));
        }
        let (_, file) = self.open.as_mut().ok_or(io::ErrorKind::NotFound)?;
        Ok(file)
    }
}

/// Reserves room behind the end of a file. A node whose disk is full then follows the log for long enough to hand its shard
/// or its slots over.
#[cfg(all(target_os = "linux", not(miri)))]
fn reserve_room(file: &File) {
    const RESERVE_BYTES: u64 = 64 << 10;
    if let Ok(data) = file.metadata() {
        // Without the reserve, the log works until the disk is full.
        let _ = rustix::fs::fallocate(file, rustix::fs::FallocateFlags::KEEP_SIZE, data.len(), RESERVE_BYTES);
    }
}

/// Takes the access of other users away from files that were restored, or written by an older version.
#[cfg(unix)]
fn make_files_private(folder: &Path) {
    use std::os::unix::fs::PermissionsExt;
    for entry in std::fs::read_dir(folder).into_iter().flatten().flatten() {
        if entry.metadata().is_ok_and(|data| data.is_file() && data.permissions().mode() & 0o077 != 0) {
            // The node also works on a file system without modes, and with the files of another owner.
            let _ = std::fs::set_permissions(entry.path(), std::fs::Permissions::from_mode(0o600));
        }
    }
}

impl Disk for LockedFolder {
    fn list(&self) -> io::Result<Vec<String>> {
        let names = std::fs::read_dir(&self.path)?.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()));
        names.collect()
    }

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        std::fs::read(self.path.join(name))
    }

    fn create(&mut self, name: &str) -> io::Result<()> {
        self.open = None;
        open_private(&self.path.join(name))?.set_len(0)
    }

    fn append(&mut self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let file = self.file(name)?;
        file.write_all(bytes)?;
        #[cfg(all(target_os = "linux", not(miri)))]
        reserve_room(file);
        Ok(())
    }

    fn sync(&mut self, name: &str) -> io::Result<()> {
        self.file(name)?.sync_data()
    }

    fn truncate(&mut self, name: &str, len: u64) -> io::Result<()> {
        self.file(name)?.set_len(len)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.open = None;
        std::fs::rename(self.path.join(from), self.path.join(to))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.open = None;
        std::fs::remove_file(self.path.join(name))
    }

    fn sync_folder(&mut self) -> io::Result<()> {
        sync_folder(&self.path)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_is_locked_by_one_process_at_a_time() {
        let path = std::env::temp_dir().join(format!("larder-folder-{}", std::process::id()));
        let folder = LockedFolder::open(&path).unwrap();
        let error = LockedFolder::open(&path).err().unwrap();
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
        drop(folder);
        let mut folder = LockedFolder::open(&path).unwrap();
        folder.create("one").unwrap();
        folder.append("one", b"abcd").unwrap();
        folder.truncate("one", 3).unwrap();
        folder.append("one", b"e").unwrap();
        folder.sync("one").unwrap();
        folder.rename("one", "two").unwrap();
        folder.sync_folder().unwrap();
        assert_eq!(folder.read("two").unwrap(), b"abce");
        folder.remove("two").unwrap();
        assert_eq!(folder.list().unwrap(), [LOCK]);
        std::fs::remove_dir_all(path).unwrap();
    }
}
