//! Listening Unix sockets, and their files.

use larder_config::value::FileMode;
use socket2::{Domain, SockAddr, Socket, Type};
use std::ffi::CString;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// Why a Unix socket could not be opened. The text says what to do.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on the Unix socket {path}: {cause}")]
pub struct CannotOpenUnixSocket {
    path: PathBuf,
    cause: OpenError,
}

#[derive(Debug, thiserror::Error)]
enum OpenError {
    #[error("another process is listening on it. Choose another path with --unixsocket, or stop that process")]
    Taken,
    #[error("there is a file that is not a socket. Choose another path with --unixsocket")]
    NoSocket,
    #[error("{0}")]
    System(#[from] io::Error),
}

/// A listening Unix socket. Its file is removed when this is dropped.
#[derive(Debug)]
pub struct UnixSocket {
    // Dropped first: once the socket is closed, another process may take over the path.
    pub file: SocketFile,
    pub listener: UnixListener,
}

impl UnixSocket {
    /// Opens a socket. A file that a dead process has left is replaced. The file gets the `group`, unless that is empty or
    /// the system refuses it, which is logged.
    ///
    /// # Errors
    ///
    /// [`CannotOpenUnixSocket`], for example if another process listens on the path.
    pub fn listen(path: &Path, mode: FileMode, group: &str, backlog: u32) -> Result<UnixSocket, CannotOpenUnixSocket> {
        open(path, mode, group, backlog).map_err(|cause| CannotOpenUnixSocket { path: path.to_owned(), cause })
    }
}

fn open(path: &Path, FileMode(mode): FileMode, group: &str, backlog: u32) -> Result<UnixSocket, OpenError> {
    remove_stale(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    let file = SocketFile::new(path)?;
    if !group.is_empty()
        && let Err(error) = group_id(group).and_then(|id| std::os::unix::fs::lchown(path, None, Some(id)))
    {
        tracing::warn!(
            "unixsocketgroup is ignored, as {} cannot get the group '{group}': {error}. Name a group that the node's user \
             is a member of",
            path.display()
        );
    }
    if mode != 0 {
        // No client can connect before `listen`.
        fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.listen(backlog.min(i32::MAX as u32) as i32)?;
    socket.set_nonblocking(true)?;
    Ok(UnixSocket { file, listener: socket.into() })
}

/// The id of a group, which is given by its name or its number.
fn group_id(group: &str) -> io::Result<u32> {
    // The entry of a group lists all its members.
    const ENTRY_BYTES_MAX: usize = 1 << 20;
    let name = CString::new(group)?;
    let mut texts: Vec<libc::c_char> = vec![0; ENTRY_BYTES_MAX];
    let mut found = std::ptr::null_mut();
    // SAFETY: zeros are a valid entry. All pointers are valid during the call, and `texts` has the length that is passed.
    let (code, id) = unsafe {
        let mut entry: libc::group = std::mem::zeroed();
        (libc::getgrnam_r(name.as_ptr(), &mut entry, texts.as_mut_ptr(), texts.len(), &mut found), entry.gr_gid)
    };
    match group.parse() {
        _ if !found.is_null() => Ok(id),
        Ok(number) => Ok(number),
        Err(_) if code != 0 => Err(io::Error::from_raw_os_error(code)),
        Err(_) => Err(io::Error::other("there is no such group")),
    }
}

/// Removes the file of a socket on which no process listens.
fn remove_stale(path: &Path) -> Result<(), OpenError> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error.into()),
        Ok(found) if !found.file_type().is_socket() => return Err(OpenError::NoSocket),
        Ok(_) => {}
    }
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    probe.set_nonblocking(true)?;
    match probe.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(fs::remove_file(path)?),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        // The queue of the process that listens is full.
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => Err(OpenError::Taken),
        Err(error) => Err(error.into()),
        Ok(_) => Err(OpenError::Taken),
    }
}

/// The file of a Unix socket. It is removed when this is dropped, unless another process has replaced it.
#[derive(Debug)]
pub struct SocketFile {
    path: PathBuf,
    /// The device and the inode.
    id: (u64, u64),
}

impl SocketFile {
    fn new(path: &Path) -> io::Result<SocketFile> {
        // The node may change its working directory.
        let path = std::path::absolute(path)?;
        Ok(SocketFile { id: file_id(&path)?, path })
    }
}

fn file_id(path: &Path) -> io::Result<(u64, u64)> {
    fs::symlink_metadata(path).map(|found| (found.dev(), found.ino()))
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if file_id(&self.path).is_ok_and(|id| id == self.id) {
            // The next start would replace the file.
            let _ = fs::remove_file(&self.path);
        }
    }
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;
    use std::os::unix::net::UnixStream;

    /// A path in the folder for temporary files, without a file.
    fn free_path(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("larder-{}-{name}.sock", std::process::id()));
        let _ = fs::remove_file(&path);
        path
    }

    fn refused(path: &Path) -> String {
        UnixSocket::listen(path, FileMode(0), "", 16).expect_err("the path cannot be used").to_string()
    }

    #[test]
    fn a_stale_file_is_replaced_and_a_living_socket_is_not() {
        let path = free_path("stale");
        // The standard library leaves the file.
        drop(UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let socket = UnixSocket::listen(&path, FileMode(0o600), "", 16).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert!(refused(&path).contains("another process is listening on it"));
        assert!(UnixStream::connect(&path).is_ok(), "the first one still listens");
        drop(socket);
        assert!(!path.exists());
    }

    #[test]
    fn other_files_are_left_alone() {
        let path = free_path("file");
        fs::write(&path, "data").unwrap();
        assert!(refused(&path).contains("there is a file that is not a socket"));
        assert_eq!(fs::read(&path).unwrap(), b"data");
        fs::remove_file(&path).unwrap();
        let successor = free_path("successor");
        let socket = UnixSocket::listen(&successor, FileMode(0), "", 16).unwrap();
        fs::remove_file(&successor).unwrap();
        let replacing = UnixListener::bind(&successor).unwrap();
        drop(socket);
        assert!(successor.exists(), "the file belongs to another socket");
        drop(replacing);
        fs::remove_file(&successor).unwrap();
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn the_file_gets_its_group() {
        assert_eq!(group_id("root").unwrap(), 0);
        assert!(group_id("larder-no-such-group").is_err());
        let (path, other) = (free_path("group"), free_path("other-group"));
        fs::write(&other, "").unwrap();
        let own = fs::metadata(&other).unwrap().gid();
        // Only root may choose any group.
        let mut groups = (0..200).filter(|id| *id != own);
        let group = groups.find(|id| std::os::unix::fs::chown(&other, None, Some(*id)).is_ok()).unwrap_or(own);
        fs::remove_file(&other).unwrap();
        let _socket = UnixSocket::listen(&path, FileMode(0o770), &group.to_string(), 16).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().gid(), group);
    }
}
