//! Generates load, and measures how long other clients wait and what resources the node uses.

use crate::client::TestClient;
use larder_client::resp::encode_request;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Encodes many requests. `words` returns the words of each, by index.
pub fn requests<W: AsRef<[u8]>>(count: usize, mut words: impl FnMut(usize) -> Vec<W>) -> Vec<u8> {
    let mut wire = Vec::new();
    (0..count).for_each(|number| encode_request(&words(number), &mut wire));
    wire
}

/// How long a client waited for replies.
#[derive(Clone, Copy, Default, Debug)]
pub struct ReplyTimes {
    pub count: usize,
    pub longest: Duration,
}

/// Sends one PING after another until `over` is set. Returns the reply times.
#[track_caller]
pub fn ping_until(client: &mut TestClient, over: &AtomicBool) -> ReplyTimes {
    let mut waits = ReplyTimes::default();
    while !over.load(Relaxed) {
        let start = Instant::now();
        client.check("PING", "PONG");
        waits.count += 1;
        waits.longest = waits.longest.max(start.elapsed());
    }
    waits
}

/// Runs `load` while another client sends one PING after another. Returns the result of `load`, and the reply
/// times.
#[track_caller]
pub fn while_pinging<T>(pings: &mut TestClient, load: impl FnOnce() -> T + Send) -> (T, ReplyTimes)
where
    T: Send,
{
    let over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let loading = scope.spawn(|| {
            // Also sets the flag if the load panics. Otherwise the PINGs would never end.
            let _end = SetOnDrop(&over);
            load()
        });
        let waits = ping_until(pings, &over);
        (loading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)), waits)
    })
}

/// Sets a flag on drop, so that other threads also end if this one panics.
pub struct SetOnDrop<'a>(pub &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Raises this process's limit of open files to at least `wanted`, if possible. Returns the limit.
#[cfg(unix)]
pub fn raise_open_files(wanted: u64) -> u64 {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer refers to a local of the right type, which the call fills in.
    if unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) } != 0 {
        return 0;
    }
    if limit.rlim_cur < wanted {
        limit.rlim_cur = wanted.min(limit.rlim_max);
        // SAFETY: the pointer refers to a local of the right type, which the call reads.
        if unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) } != 0 {
            return 0;
        }
    }
    limit.rlim_cur
}

/// The CPU time of a process. `None` on systems without `/proc`.
pub fn cpu_time(process: u32) -> Option<Duration> {
    cpu_time_of_threads(process, |_| true)
}

/// The CPU time of those threads of a process that have this name.
pub fn thread_cpu_time(process: u32, name: &str) -> Option<Duration> {
    cpu_time_of_threads(process, |other| other == name)
}

fn cpu_time_of_threads(process: u32, counts: impl Fn(&str) -> bool) -> Option<Duration> {
    let mut nanos = 0;
    for thread in std::fs::read_dir(format!("/proc/{process}/task")).ok()? {
        let folder = thread.ok()?.path();
        let name = std::fs::read_to_string(folder.join("comm")).ok()?;
        if counts(name.trim_end()) {
            let times = std::fs::read_to_string(folder.join("schedstat")).ok()?;
            nanos += times.split_whitespace().next()?.parse::<u64>().ok()?;
        }
    }
    Some(Duration::from_nanos(nanos))
}

/// The resident memory of a process in bytes. `None` on systems without `/proc`.
pub fn resident_bytes(process: u32) -> Option<u64> {
    status_bytes(process, "VmRSS:")
}

/// The peak resident memory of a process in bytes.
pub fn peak_bytes(process: u32) -> Option<u64> {
    status_bytes(process, "VmHWM:")
}

/// The peak resident memory of a process at one moment, for comparing later peaks with it.
#[derive(Debug, Clone, Copy)]
pub struct Peak {
    process: u32,
    bytes: u64,
}

impl Peak {
    /// # Panics
    ///
    /// If the process has ended, or the system has no `/proc`.
    pub fn of(process: u32) -> Peak {
        Peak { process, bytes: peak_bytes(process).expect("/proc shows the process") }
    }

    /// The bytes by which the peak has risen since.
    ///
    /// A later reading can be lower, which is no growth: Linux reports the larger of the present size and a mark that it raises
    /// only now and then, from approximate counters, and not when it reclaims pages.
    pub fn growth(self) -> u64 {
        Peak::of(self.process).bytes.saturating_sub(self.bytes)
    }
}

fn status_bytes(process: u32, field: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}
