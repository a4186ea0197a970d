//! Linux namespaces: networks and mounts that only some threads and processes see.
//!
//! A namespace exists as long as a thread or process uses it, or a handle is open. So nothing is left behind,
//! however a test ends.

use std::fs::File;
use std::process::Command;
use std::{io, thread};

/// The kinds of namespaces that a thread and its children can unshare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NamespaceKind {
    Network,
    Mounts,
}

/// What to do when a test cannot create a namespace.
pub const ADVICE: &str = "it needs Linux and the right to make namespaces: run it as root, or below `unshare -Ur`";

/// Runs a closure on a new thread in a new namespace of this kind. Panics are propagated.
///
/// # Errors
///
/// If the system does not allow it. The closure has not run then.
pub fn within<T: Send>(own: NamespaceKind, run: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let run = || leave(own).and_then(|()| run());
    thread::scope(|scope| scope.spawn(run).join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)))
}

/// Runs a system program until it exits.
///
/// # Errors
///
/// If the program is missing or fails. The error includes its output.
pub fn command(line: &str) -> io::Result<()> {
    let mut words = line.split(' ');
    let ended = Command::new(words.next().unwrap_or_default()).args(words).output()?;
    let error = || io::Error::other(format!("`{line}`: {}", String::from_utf8_lossy(&ended.stderr).trim()));
    ended.status.success().then_some(()).ok_or_else(error)
}

#[cfg(target_os = "linux")]
mod linux {
    use super::*;
    use std::fs::OpenOptions;
    use std::os::fd::AsRawFd;
    use std::os::unix::fs::OpenOptionsExt;
    use std::os::unix::process::CommandExt;
    use std::sync::Arc;

    fn checked(returned: libc::c_int) -> io::Result<()> {
        if returned < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }

    pub(super) fn leave(own: NamespaceKind) -> io::Result<()> {
        let flag = match own {
            NamespaceKind::Network => libc::CLONE_NEWNET,
            NamespaceKind::Mounts => libc::CLONE_NEWNS,
        };
        // SAFETY: the system call takes only a number, and affects only the calling thread.
        checked(unsafe { libc::unshare(flag) })?;
        match own {
            NamespaceKind::Network => Ok(()),
            // Otherwise the mounts would be visible outside the namespace.
            NamespaceKind::Mounts => command("mount --make-rprivate /"),
        }
    }

    fn enter(network: &File) -> io::Result<()> {
        // SAFETY: the system call takes only numbers, and affects only the calling thread. The handle is open.
        checked(unsafe { libc::setns(network.as_raw_fd(), libc::CLONE_NEWNET) })
    }

    /// Starts a program in a network namespace.
    pub fn start_within(command: &mut Command, network: &Arc<File>) {
        let network = Arc::clone(network);
        // SAFETY: the closure makes one system call with numbers, and reads `errno` if that fails. It takes no
        // lock and allocates nothing, as required between fork and exec. It keeps the handle open.
        unsafe { command.pre_exec(move || enter(&network)) };
    }

    /// Creates a tunnel device in the calling thread's network namespace. Its raw packets are read from and
    /// written to the returned file, which is non-blocking.
    pub(crate) fn tunnel(name: &str) -> io::Result<File> {
        let file = OpenOptions::new().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;
        // SAFETY: the struct consists of numbers and arrays of numbers, for which zero is valid.
        let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
        assert!(name.len() < request.ifr_name.len(), "a device's name is short");
        request.ifr_name.iter_mut().zip(name.bytes()).for_each(|(to, byte)| *to = byte as libc::c_char);
        request.ifr_ifru.ifru_flags = (libc::IFF_TUN | libc::IFF_NO_PI) as libc::c_short;
        // SAFETY: the handle is open, and the request has the type that this call expects.
        checked(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, &mut request) })?;
        Ok(file)
    }

    /// Waits until one of the files is readable, or the time is over. Returns for each file whether it is
    /// readable.
    pub(crate) fn wait_to_read(files: &[File], millis: u16) -> Vec<bool> {
        let one = |file: &File| libc::pollfd { fd: file.as_raw_fd(), events: libc::POLLIN, revents: 0 };
        let mut polled: Vec<_> = files.iter().map(one).collect();
        // SAFETY: the pointer and the length describe a live list of the right type. If the call fails, all
        // results remain 0.
        unsafe { libc::poll(polled.as_mut_ptr(), polled.len() as libc::nfds_t, millis.into()) };
        polled.iter().map(|polled| polled.revents != 0).collect()
    }
}

#[cfg(not(target_os = "linux"))]
mod linux {
    use super::*;
    use std::sync::Arc;

    fn unknown<T>() -> io::Result<T> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn leave(_: NamespaceKind) -> io::Result<()> {
        unknown()
    }

    pub fn start_within(_: &mut Command, _: &Arc<File>) {}

    pub(crate) fn tunnel(_: &str) -> io::Result<File> {
        unknown()
    }

    pub(crate) fn wait_to_read(files: &[File], _: u16) -> Vec<bool> {
        vec![false; files.len()]
    }
}

use linux::leave;
pub use linux::start_within;
pub(crate) use linux::{tunnel, wait_to_read};
