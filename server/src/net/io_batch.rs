//! Batched socket I/O: reads and sends of many connections in one system call.
//!
//! Entering the kernel is about a tenth of the cost of a short read or send, and more on virtual machines. On
//! Linux, io_uring handles a whole round at once. All operations are complete when the call returns, so nothing
//! continues in the background.
//!
//! Where io_uring is missing or forbidden, as in many containers, each connection reads and sends by itself.

use super::round::MEMBERS_MAX;
use std::io;
use system::{Socket, Uring};

/// A worker's batch of socket operations.
pub struct IoBatch {
    ring: Option<Uring>,
    /// Why io_uring was not available from the start.
    unavailable: Option<Unavailable>,
    /// The bytes transferred by each operation, in the order of the requests.
    transferred: Vec<usize>,
    /// Whether the batch was submitted. The next request then starts a new batch.
    is_submitted: bool,
}

impl IoBatch {
    /// Must be created on the thread that uses it.
    pub fn new(is_enabled: bool) -> IoBatch {
        let created = match is_enabled {
            true => Uring::new().map_err(|error| Unavailable::from_error(error, system::restrictions())),
            false => Err(Unavailable::TurnedOff),
        };
        let (ring, unavailable) = match created {
            Ok(ring) => (Some(ring), None),
            Err(unavailable) => (None, Some(unavailable)),
        };
        IoBatch { ring, unavailable, transferred: Vec::with_capacity(MEMBERS_MAX), is_submitted: false }
    }

    /// Why io_uring is not used. `None` if it is.
    pub fn unavailable(&self) -> Option<&Unavailable> {
        self.unavailable.as_ref()
    }

    /// Adds a send to the batch. Returns the operation's index for [`IoBatch::transferred`], which is valid
    /// until the next batch starts.
    ///
    /// Returns `None` if the connection has to send by itself: io_uring is not available, or the batch already
    /// has [`MEMBERS_MAX`] operations.
    ///
    /// # Safety
    ///
    /// The socket must stay open, and the bytes must neither move nor change, until [`IoBatch::submit`] has
    /// returned.
    #[inline]
    pub unsafe fn send(&mut self, socket: &impl Socket, bytes: &[u8]) -> Option<usize> {
        // SAFETY: the caller keeps the bytes until the batch is complete.
        self.enqueue(|ring, number| unsafe { ring.send(socket, bytes, number) })
    }

    /// Adds a read to the batch. See [`IoBatch::send`].
    ///
    /// # Safety
    ///
    /// The socket must stay open, and nothing else may access the buffer, until [`IoBatch::submit`] has
    /// returned.
    #[inline]
    pub unsafe fn read(&mut self, socket: &impl Socket, buffer: &mut [u8]) -> Option<usize> {
        // SAFETY: the caller does not access the buffer until the batch is complete.
        self.enqueue(|ring, number| unsafe { ring.read(socket, buffer, number) })
    }

    #[inline]
    fn enqueue(&mut self, add: impl FnOnce(&mut Uring, usize)) -> Option<usize> {
        if std::mem::take(&mut self.is_submitted) {
            self.transferred.clear();
        }
        let number = self.transferred.len();
        add(self.ring.as_mut().filter(|_| number < MEMBERS_MAX)?, number);
        self.transferred.push(0);
        Some(number)
    }

    /// Runs the whole batch. No operation waits: each transfers what is possible at once.
    pub fn submit(&mut self) {
        let is_submitted = std::mem::replace(&mut self.is_submitted, true);
        if let Some(ring) = &mut self.ring
            && !is_submitted
            && let Err(error) = ring.submit_and_wait(&mut self.transferred)
        {
            tracing::warn!(%error, "io_uring failed: connections read and send individually from now on");
            // This also drops unfinished operations.
            self.ring = None;
        }
    }

    /// The number of bytes that an operation has transferred. It is 0 if the operation failed. The connection
    /// gets the error when it tries by itself.
    pub fn transferred(&self, number: usize) -> usize {
        self.transferred[number]
    }
}

/// Why io_uring is not used.
#[derive(Debug, thiserror::Error)]
pub enum Unavailable {
    /// The setting `io-uring` is off.
    #[error("turned off by the io-uring setting")]
    TurnedOff,
    /// The kernel setting `kernel.io_uring_disabled` forbids it.
    #[error("turned off by the kernel setting kernel.io_uring_disabled")]
    ForbiddenByKernel,
    /// A seccomp filter forbids it, as in most container runtimes.
    #[error("blocked by a seccomp filter, which is common in containers")]
    ForbiddenBySeccomp,
    #[error("the kernel is older than Linux 6.1")]
    TooOldKernel,
    #[error("the system does not support it")]
    NoSuchCall,
    #[error("{0}")]
    Failed(io::Error),
}

/// What may forbid a process to use io_uring.
#[derive(Clone, Copy, Debug, Default)]
struct Restrictions {
    /// Whether `kernel.io_uring_disabled` is set.
    by_kernel: bool,
    by_seccomp: bool,
}

impl Unavailable {
    fn from_error(error: io::Error, restrictions: Restrictions) -> Unavailable {
        match error.kind() {
            io::ErrorKind::PermissionDenied if restrictions.by_kernel => Unavailable::ForbiddenByKernel,
            io::ErrorKind::PermissionDenied | io::ErrorKind::Unsupported if restrictions.by_seccomp => {
                Unavailable::ForbiddenBySeccomp
            }
            io::ErrorKind::Unsupported => Unavailable::NoSuchCall,
            io::ErrorKind::InvalidInput => Unavailable::TooOldKernel,
            _ => Unavailable::Failed(error),
        }
    }
}

#[cfg(target_os = "linux")]
mod system {
    use super::Restrictions;
    use crate::net::round::MEMBERS_MAX;
    use io_uring::squeue::Entry;
    use io_uring::types::Fd;
    use io_uring::{IoUring, opcode};
    use std::io;
    pub use std::os::fd::AsRawFd as Socket;

    /// Reads the kernel's restrictions. A missing file means that there is no restriction.
    pub fn restrictions() -> Restrictions {
        let text = |file: &str| std::fs::read_to_string(file).unwrap_or_default();
        let status = text("/proc/self/status");
        let seccomp = status.lines().find_map(|line| line.strip_prefix("Seccomp:")).unwrap_or("0");
        Restrictions {
            by_kernel: !["", "0"].contains(&text("/proc/sys/kernel/io_uring_disabled").trim()),
            by_seccomp: seccomp.trim() != "0",
        }
    }

    pub struct Uring(IoUring);

    impl Uring {
        /// Requires Linux 6.1. Older kernels reject the flags that make it fast.
        pub fn new() -> io::Result<Uring> {
            let mut builder = IoUring::builder();
            builder.setup_single_issuer().setup_defer_taskrun().setup_submit_all();
            builder.build(MEMBERS_MAX as u32).map(Uring)
        }

        /// # Safety
        ///
        /// The socket must stay open, and the bytes must neither move nor change, until
        /// [`Uring::submit_and_wait`] has returned.
        #[inline]
        pub unsafe fn send(&mut self, socket: &impl Socket, bytes: &[u8], number: usize) {
            let len = bytes.len().min(i32::MAX as usize) as u32;
            let send = opcode::Send::new(Fd(socket.as_raw_fd()), bytes.as_ptr(), len);
            // MSG_DONTWAIT keeps a peer that does not read from blocking the batch.
            // SAFETY: the caller keeps the bytes.
            unsafe { self.push(send.flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL).build(), number) };
        }

        /// # Safety
        ///
        /// The socket must stay open, and nothing else may access the buffer, until [`Uring::submit_and_wait`]
        /// has returned.
        #[inline]
        pub unsafe fn read(&mut self, socket: &impl Socket, buffer: &mut [u8], number: usize) {
            let len = buffer.len().min(i32::MAX as usize) as u32;
            let read = opcode::Recv::new(Fd(socket.as_raw_fd()), buffer.as_mut_ptr(), len);
            // SAFETY: the caller does not access the buffer.
            unsafe { self.push(read.flags(libc::MSG_DONTWAIT).build(), number) };
        }

        /// # Safety
        ///
        /// The memory that the entry points to must stay valid until [`Uring::submit_and_wait`] has returned.
        ///
        /// # Panics
        ///
        /// If the queue already has [`MEMBERS_MAX`] entries.
        #[inline]
        unsafe fn push(&mut self, entry: Entry, number: usize) {
            // SAFETY: the caller guarantees that the entry's memory stays valid.
            unsafe { self.0.submission().push(&entry.user_data(number as u64)) }
                .expect("the queue has room for a full round");
        }

        /// Completes all operations, and records how many bytes each has transferred.
        pub fn submit_and_wait(&mut self, transferred: &mut [usize]) -> io::Result<()> {
            let mut left = transferred.len();
            while left > 0 {
                let called = self.0.submit_and_wait(left);
                for done in self.0.completion() {
                    // Negative results are errors.
                    transferred[done.user_data() as usize] = done.result().max(0) as usize;
                    left -= 1;
                }
                match called {
                    Err(error) if left > 0 && error.kind() != io::ErrorKind::Interrupted => return Err(error),
                    _ => {}
                }
            }
            Ok(())
        }
    }
}

#[cfg(not(target_os = "linux"))]
mod system {
    use super::Restrictions;
    use std::io;

    pub trait Socket {}

    impl<T> Socket for T {}

    pub fn restrictions() -> Restrictions {
        Restrictions::default()
    }

    /// Other systems have no io_uring, so this type has no values.
    pub enum Uring {}

    impl Uring {
        pub fn new() -> io::Result<Uring> {
            Err(io::ErrorKind::Unsupported.into())
        }

        pub unsafe fn send(&mut self, _: &impl Socket, _: &[u8], _: usize) {
            match *self {}
        }

        pub unsafe fn read(&mut self, _: &impl Socket, _: &mut [u8], _: usize) {
            match *self {}
        }

        pub fn submit_and_wait(&mut self, _: &mut [usize]) -> io::Result<()> {
            match *self {}
        }
    }
}

#[cfg(all(test, target_os = "linux", not(miri)))]
mod tests {
    use super::*;
    use std::io::Read;
    use std::net::{TcpListener, TcpStream};

    /// Both ends of a connection. The first is non-blocking.
    fn pair() -> (TcpStream, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let near = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        near.set_nonblocking(true).unwrap();
        (near, listener.accept().unwrap().0)
    }

    /// Whether the system allows io_uring is only known when the test runs.
    fn skip() {
        assert!(std::env::var_os("CI").is_none(), "this system does not allow io_uring");
        eprintln!("skipped: this system does not allow io_uring");
    }

    /// Sends to several sockets in one batch. Returns how many bytes each has taken.
    fn send_all(calls: &mut IoBatch, parts: &[(&TcpStream, &[u8])]) -> Vec<usize> {
        // SAFETY: the bytes are borrowed until `submit` has returned.
        let send = |calls: &mut IoBatch, (socket, bytes): &(&TcpStream, &[u8])| unsafe { calls.send(*socket, bytes) };
        let numbers: Vec<_> = parts.iter().map(|part| send(calls, part).expect("io_uring is available")).collect();
        calls.submit();
        numbers.into_iter().map(|number| calls.transferred(number)).collect()
    }

    #[test]
    fn reasons_for_missing_io_uring_are_detected() {
        let why = |code, by_kernel, by_seccomp| {
            Unavailable::from_error(io::Error::from_raw_os_error(code), Restrictions { by_kernel, by_seccomp })
                .to_string()
        };
        assert_eq!(why(libc::EPERM, true, true), "turned off by the kernel setting kernel.io_uring_disabled");
        assert_eq!(why(libc::EPERM, false, true), "blocked by a seccomp filter, which is common in containers");
        assert_eq!(why(libc::ENOSYS, false, true), "blocked by a seccomp filter, which is common in containers");
        assert_eq!(why(libc::ENOSYS, false, false), "the system does not support it");
        assert_eq!(why(libc::EINVAL, false, false), "the kernel is older than Linux 6.1");
        assert_eq!(IoBatch::new(false).unavailable().unwrap().to_string(), "turned off by the io-uring setting");
    }

    #[test]
    fn a_peer_that_does_not_read_blocks_no_other() {
        let mut calls = IoBatch::new(true);
        if calls.ring.is_none() {
            return skip();
        }
        let ((one, mut one_end), (deaf, deaf_end), (gone, gone_end)) = (pair(), pair(), pair());
        drop(gone_end);
        let much = vec![b'x'; 64 << 20];
        let transferred = send_all(&mut calls, &[(&deaf, &much), (&one, b"first")]);
        assert!(transferred[0] < much.len() && transferred[1] == 5, "{transferred:?}");
        // This fills the socket's buffers, after which it takes nothing. A delayed acknowledgement makes room once more.
        for pause_ms in [250, 0] {
            while send_all(&mut calls, &[(&deaf, &much)]) != [0] {}
            std::thread::sleep(std::time::Duration::from_millis(pause_ms));
        }
        for _ in 0..3 {
            let transferred = send_all(&mut calls, &[(&deaf, &much), (&gone, b"x"), (&one, b", next")]);
            assert_eq!((transferred[0], transferred[2]), (0, 6));
        }
        let mut received = [0; 23];
        one_end.read_exact(&mut received).unwrap();
        assert_eq!(&received, b"first, next, next, next");
        drop(deaf_end);
    }

    #[test]
    fn a_silent_peer_blocks_no_other_read() {
        let mut calls = IoBatch::new(true);
        if calls.ring.is_none() {
            return skip();
        }
        let ((silent, _silent_end), (one, one_end), (gone, gone_end)) = (pair(), pair(), pair());
        drop(gone_end);
        assert_eq!(send_all(&mut IoBatch::new(true), &[(&one_end, b"hello")]), [5]);
        let mut rooms = [[0; 8]; 3];
        for (socket, buffer) in [&silent, &one, &gone].into_iter().zip(&mut rooms) {
            // SAFETY: the buffers are not accessed before `submit` has returned.
            unsafe { calls.read(socket, buffer) }.expect("io_uring is available");
        }
        calls.submit();
        assert_eq!([0, 1, 2].map(|number| calls.transferred(number)), [0, 5, 0]);
        assert_eq!(&rooms[1], b"hello\0\0\0");
    }

    #[test]
    fn a_batch_is_bounded_and_empty_without_io_uring() {
        let (near, _far) = pair();
        // SAFETY: the bytes are static.
        let send = |calls: &mut IoBatch| unsafe { calls.send(&near, b"x") };
        assert_eq!(send(&mut IoBatch::new(false)), None);
        let mut calls = IoBatch::new(true);
        if calls.ring.is_some() {
            let numbers: Vec<_> = (0..=MEMBERS_MAX).map(|_| send(&mut calls)).collect();
            assert_eq!((numbers[MEMBERS_MAX - 1], numbers[MEMBERS_MAX]), (Some(MEMBERS_MAX - 1), None));
            calls.submit();
            assert_eq!(calls.transferred(MEMBERS_MAX - 1), 1);
            calls.submit();
            assert_eq!(send(&mut calls), Some(0), "a new batch starts");
            calls.submit();
        }
    }
}
