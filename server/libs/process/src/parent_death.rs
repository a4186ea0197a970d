//! Child processes that end with their parent, even if the parent is killed. Only supported on Linux.

use std::process::{Child, Command};

/// Makes the system send SIGTERM to the child when the thread that starts it ends.
#[cfg(target_os = "linux")]
pub fn end_with_parent(command: &mut Command) {
    use std::os::unix::process::CommandExt;
    let parent = std::process::id();
    let ask = move || {
        // SAFETY: both system calls take only numbers. They access no memory and take no lock, as required
        // between fork and exec.
        let (result, now) = unsafe { (libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGTERM), libc::getppid()) };
        // The first call does not notice a parent that ended before it.
        if result == 0 && now as u32 == parent { Ok(()) } else { Err(std::io::ErrorKind::BrokenPipe.into()) }
    };
    // SAFETY: the closure makes the calls above and allocates nothing.
    unsafe { command.pre_exec(ask) };
}

#[cfg(not(target_os = "linux"))]
pub fn end_with_parent(_: &mut Command) {}

/// Sends SIGTERM to a child that is still running.
#[cfg(target_os = "linux")]
pub fn terminate(child: &mut Child) {
    if matches!(child.try_wait(), Ok(None)) {
        // SAFETY: the call takes only numbers. The child has not been waited for, so no other process has its id.
        unsafe { libc::kill(child.id() as libc::pid_t, libc::SIGTERM) };
    }
}

#[cfg(not(target_os = "linux"))]
pub fn terminate(_: &mut Child) {}
