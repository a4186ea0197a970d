//! System functions that the standard library lacks: epoll, CPU affinity and clocks, child processes that end
//! with their parent, and Ctrl-C.
//!
//! Only this module uses `libc`. It supports only Linux.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{io, mem};

/// Stops or resumes a child process. The caller has not yet waited for the process, so its id is still valid.
pub fn pause(child: u32, on: bool) -> io::Result<()> {
    let signal = if on { libc::SIGSTOP } else { libc::SIGCONT };
    // SAFETY: the call takes no pointers.
    check(unsafe { libc::kill(child as libc::pid_t, signal) }).map(drop)
}

/// Reads the CPU-time clock of a process. `/proc` has only whole ticks, or only the threads that still exist.
pub fn read_cpu_clock(pid: u32) -> io::Result<Duration> {
    let pid = libc::pid_t::try_from(pid).map_err(io::Error::other)?;
    let mut clock: libc::clockid_t = 0;
    // SAFETY: `clock` outlives the call, which fills it in.
    let error = unsafe { libc::clock_getcpuclockid(pid, &mut clock) };
    if error != 0 {
        return Err(io::Error::from_raw_os_error(error));
    }
    let mut time = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the kernel fills in the struct.
    check(unsafe { libc::clock_gettime(clock, &mut time) })?;
    Ok(Duration::new(time.tv_sec as u64, time.tv_nsec as u32))
}

/// Edge-triggered events of many sockets. Each socket is registered once.
pub struct Epoll {
    epoll: OwnedFd,
    events: Box<[libc::epoll_event]>,
}

/// The readiness of one socket.
#[derive(Clone, Copy)]
pub struct Ready {
    /// The token that was passed to [`Epoll::add`].
    pub token: usize,
    /// A read returns data, the end of the stream, or an error.
    pub readable: bool,
    /// The peer has closed the connection. No further event will follow, so the caller has to read until the
    /// end.
    pub ended: bool,
    /// The socket accepts more data.
    pub writable: bool,
}

const EVENTS: usize = 512;

impl Epoll {
    pub fn new() -> io::Result<Self> {
        // SAFETY: the call takes no pointers. `check` rejects negative results, so the descriptor is valid and
        // owned only here.
        let epoll = unsafe { OwnedFd::from_raw_fd(check(libc::epoll_create1(libc::EPOLL_CLOEXEC))?) };
        let events = vec![libc::epoll_event { events: 0, u64: 0 }; EVENTS].into_boxed_slice();
        Ok(Self { epoll, events })
    }

    /// Watches a socket until it is closed.
    pub fn add(&self, socket: RawFd, token: usize) -> io::Result<()> {
        let interest = libc::EPOLLIN | libc::EPOLLOUT | libc::EPOLLRDHUP | libc::EPOLLET;
        let mut event = libc::epoll_event { events: interest as u32, u64: token as u64 };
        // SAFETY: `event` outlives the call, which only reads it.
        check(unsafe { libc::epoll_ctl(self.epoll.as_raw_fd(), libc::EPOLL_CTL_ADD, socket, &mut event) })?;
        Ok(())
    }

    /// Waits for at most `millis`, or not at all for 0. Returns how many events [`Epoll::ready`] has. A signal
    /// counts as no event.
    pub fn wait(&mut self, millis: i32) -> io::Result<usize> {
        // SAFETY: the kernel writes at most `EVENTS` events, and the buffer has that many.
        let count = unsafe {
            libc::epoll_wait(self.epoll.as_raw_fd(), self.events.as_mut_ptr(), self.events.len() as i32, millis)
        };
        match check(count) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(0),
            other => Ok(other? as usize),
        }
    }

    /// The event at `index` from the last [`Epoll::wait`].
    pub fn ready(&self, index: usize) -> Ready {
        let libc::epoll_event { events, u64: token } = self.events[index];
        let any = |flags: i32| events & flags as u32 != 0;
        Ready {
            token: token as usize,
            readable: any(libc::EPOLLIN | libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR),
            ended: any(libc::EPOLLRDHUP | libc::EPOLLHUP | libc::EPOLLERR),
            writable: any(libc::EPOLLOUT),
        }
    }
}

/// Pins the calling thread, and all threads that it starts later, to one core.
pub fn pin_thread(core: usize) -> io::Result<()> {
    set_affinity(&cores_mask(&[core])?)
}

/// Prepares a child process. It gets SIGKILL when the thread that starts it ends. It has its own process group,
/// so that Ctrl-C does not reach it directly. If `cores` is set, it runs only on those.
pub fn bind_child_to_parent(command: &mut Command, cores: Option<&[usize]>) -> io::Result<()> {
    let mask = cores.map(cores_mask).transpose()?;
    command.process_group(0);
    let prepare = move || {
        // SAFETY: with this option, prctl takes only numbers.
        check(unsafe { libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGKILL) })?;
        mask.as_ref().map_or(Ok(()), set_affinity)
    };
    // SAFETY: between fork and exec, the closure makes two system calls. It allocates nothing and takes no
    // lock.
    unsafe { command.pre_exec(prepare) };
    Ok(())
}

fn cores_mask(cores: &[usize]) -> io::Result<libc::cpu_set_t> {
    // SAFETY: all zeros is the empty set.
    let mut mask: libc::cpu_set_t = unsafe { mem::zeroed() };
    for &core in cores {
        if core >= libc::CPU_SETSIZE as usize {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, format!("there is no core {core}")));
        }
        // SAFETY: the index is below the size of the set.
        unsafe { libc::CPU_SET(core, &mut mask) };
    }
    Ok(mask)
}

fn set_affinity(mask: &libc::cpu_set_t) -> io::Result<()> {
    // SAFETY: the mask outlives the call, and the size is correct. 0 is the calling thread.
    check(unsafe { libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), mask) })?;
    Ok(())
}

/// Raises this process's soft limit of open files to the hard limit. The default is often only 1024.
pub fn raise_open_files() -> io::Result<()> {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the kernel fills in the struct.
    check(unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) })?;
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the kernel only reads the struct.
    check(unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) })?;
    Ok(())
}

/// The size of a memory page.
pub fn page_bytes() -> u64 {
    // SAFETY: the call only takes and returns numbers.
    unsafe { libc::sysconf(libc::_SC_PAGESIZE) as u64 }
}

static INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Makes the first Ctrl-C or SIGTERM set [`interrupted`]. The second one ends the process as usual.
pub fn catch_interrupts() -> io::Result<()> {
    // SAFETY: all zeros is a valid sigaction: no flags, an empty mask.
    let mut action: libc::sigaction = unsafe { mem::zeroed() };
    action.sa_sigaction = note_interrupt as *const () as usize;
    action.sa_flags = libc::SA_RESETHAND;
    for signal in [libc::SIGINT, libc::SIGTERM] {
        // SAFETY: the handler only stores to an atomic, which is allowed in a signal handler. The old action is
        // not requested.
        check(unsafe { libc::sigaction(signal, &action, std::ptr::null_mut()) })?;
    }
    Ok(())
}

extern "C" fn note_interrupt(_signal: i32) {
    INTERRUPTED.store(true, Ordering::Relaxed);
}

/// Whether Ctrl-C or SIGTERM was received.
pub fn interrupted() -> bool {
    INTERRUPTED.load(Ordering::Relaxed)
}

fn check(result: i32) -> io::Result<i32> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_out_of_range_core_is_rejected() {
        assert_eq!(pin_thread(1 << 20).unwrap_err().kind(), io::ErrorKind::InvalidInput);
    }

    #[test]
    fn a_child_runs_on_the_given_cores() {
        let mut command = Command::new("sh");
        command.args(["-c", "grep Cpus_allowed_list /proc/self/status"]);
        bind_child_to_parent(&mut command, Some(&[0])).unwrap();
        let output = command.output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap().split_whitespace().last(), Some("0"));
    }
}
