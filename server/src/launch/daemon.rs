//! `daemonize`: the node runs in the background, and the command returns when clients can connect.

use std::fs::File;
use std::io::{self, PipeWriter, Read, Write};
use std::mem::ManuallyDrop;
use std::os::fd::AsRawFd;
use std::process::ExitCode;

/// Which process continues after [`detach`].
pub enum Detached {
    /// The command that a person or script has called. It ends with this code.
    Caller(ExitCode),
    /// The process in the background.
    Background(Background),
}

/// The background process, whose caller still waits. If it ends before [`Background::release_caller`], the caller fails. The
/// pipe stays open until then, so that the process can still say why it ends.
pub struct Background(ManuallyDrop<PipeWriter>);

/// Moves the process to the background, in a session of its own. Errors still go to the caller's standard error until
/// the node is ready.
///
/// Must be called while the process has a single thread.
///
/// # Errors
///
/// The system's error.
pub fn detach() -> io::Result<Detached> {
    let (mut reader, writer) = io::pipe()?;
    // SAFETY: no other thread exists that could hold a lock in the child.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => {
            drop(reader);
            // SAFETY: this takes no pointers. It cannot fail, as a forked process leads no group.
            unsafe { libc::setsid() };
            let null = null()?;
            redirect(&null, libc::STDIN_FILENO)?;
            redirect(&null, libc::STDOUT_FILENO)?;
            Ok(Detached::Background(Background(ManuallyDrop::new(writer))))
        }
        _ => {
            drop(writer);
            // Nothing comes if the node could not start. It has printed the reason.
            let is_ready = reader.read(&mut [0])? == 1;
            Ok(Detached::Caller(if is_ready { ExitCode::SUCCESS } else { ExitCode::FAILURE }))
        }
    }
}

impl Background {
    /// Ends the caller successfully, and closes the connection to its terminal.
    ///
    /// # Errors
    ///
    /// The system's error.
    pub fn release_caller(self) -> io::Result<()> {
        redirect(&null()?, libc::STDERR_FILENO)?;
        // The caller may have been interrupted, which does not concern the node.
        let _ = ManuallyDrop::into_inner(self.0).write_all(b"\n");
        Ok(())
    }
}

fn null() -> io::Result<File> {
    File::options().read(true).write(true).open("/dev/null")
}

fn redirect(to: &File, descriptor: i32) -> io::Result<()> {
    // SAFETY: this takes no pointers, and nothing else owns the standard descriptors.
    if unsafe { libc::dup2(to.as_raw_fd(), descriptor) } < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
