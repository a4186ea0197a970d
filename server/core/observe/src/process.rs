//! Facts about this process and the machine from the operating system.
//!
//! Resident memory and names come from `/proc` on Linux. On other systems they are zero, or what the standard library knows.

use larder_base::machine_memory;
use std::fs::File;
use std::path::Path;
use std::sync::LazyLock;
use std::time::Duration;

/// The part of the resident memory that does not belong to files, in bytes, or 0 if unknown.
///
/// The rest is mostly program code. It grows as the code is used for the first time, and the system may reclaim it.
pub fn anonymous_bytes() -> u64 {
    anonymous_and_file_bytes().0
}

/// [`anonymous_bytes`] and the rest of the resident memory, from one measurement.
pub fn anonymous_and_file_bytes() -> (u64, u64) {
    let (all, of_files) = resident_pages();
    (all.saturating_sub(of_files) * page_bytes(), of_files * page_bytes())
}

/// The number of all resident pages, and of those that belong to files.
fn resident_pages() -> (u64, u64) {
    // Seven numbers of up to 20 digits.
    let mut text = [0; 160];
    let len = read_statm(&mut text).unwrap_or(0);
    let statm = std::str::from_utf8(&text[..len]).unwrap_or_default();
    let mut pages = statm.split(' ').skip(1).map(|word| word.parse().unwrap_or(0));
    (pages.next().unwrap_or(0), pages.next().unwrap_or(0))
}

/// Reads the present contents of `/proc/self/statm` and returns their length. The file stays open, since opening it costs
/// more than reading it.
#[cfg(unix)]
fn read_statm(text: &mut [u8]) -> Option<usize> {
    use std::os::unix::fs::FileExt;
    static OPENED: std::sync::OnceLock<(u32, File)> = std::sync::OnceLock::new();
    let process = std::process::id();
    match OPENED.get() {
        // After a fork, the open file describes the parent.
        Some((opener, file)) if *opener == process => file.read_at(text, 0).ok(),
        _ => {
            let file = File::open("/proc/self/statm").ok()?;
            let len = file.read_at(text, 0).ok();
            let _ = OPENED.set((process, file));
            len
        }
    }
}

#[cfg(not(unix))]
fn read_statm(_: &mut [u8]) -> Option<usize> {
    None
}

/// The memory of the machine in bytes, or 0 if unknown. As in Redis, it is measured once.
pub fn total_memory_bytes() -> u64 {
    static TOTAL: LazyLock<u64> = LazyLock::new(|| machine_memory::total_bytes(Path::new("/")).unwrap_or(0));
    *TOTAL
}

/// Lowers the priority of the calling thread, so that other threads run first when cores are scarce. Has no effect on
/// systems without thread priorities, and in services whose filter of system calls may kill the process for it.
pub fn lower_thread_priority() {
    /// The thread gets about a tenth of the time of a worker on the same core.
    #[cfg(target_os = "linux")]
    const NICE: libc::c_int = 10;
    #[cfg(target_os = "linux")]
    if !is_filtered_service() {
        // SAFETY: the call takes no pointers. On Linux it applies to the calling thread, which may always lower its own
        // priority.
        unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, NICE) };
    }
}

/// Whether systemd has started the process with a `SystemCallFilter`, see systemd.exec(5). Containers have filters, too, but
/// theirs allow a change of the priority.
#[cfg(target_os = "linux")]
fn is_filtered_service() -> bool {
    let status = || std::fs::read_to_string("/proc/thread-self/status").unwrap_or_default();
    std::env::var_os("INVOCATION_ID").is_some() && !status().lines().any(|line| line == "Seccomp:\t0")
}

/// A text that changes whenever the machine starts, if the system has one.
pub fn boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// The name, release and architecture of the system, such as `Linux 6.1.0 x86_64`.
pub fn os_description() -> &'static str {
    static DESCRIPTION: LazyLock<String> = LazyLock::new(read_os_description);
    &DESCRIPTION
}

/// The path of the running program, or an empty string if unknown.
pub fn executable() -> &'static str {
    static PATH: LazyLock<String> = LazyLock::new(|| std::env::current_exe().unwrap_or_default().display().to_string());
    &PATH
}

fn read_os_description() -> String {
    let proc_text = |file: &str| std::fs::read_to_string(file).map(|text| text.trim().to_owned());
    let name = proc_text("/proc/sys/kernel/ostype").unwrap_or_else(|_| std::env::consts::OS.to_owned());
    let words = [name, proc_text("/proc/sys/kernel/osrelease").unwrap_or_default(), std::env::consts::ARCH.to_owned()];
    words.into_iter().filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

/// CPU time used in the kernel and in user space.
#[derive(Clone, Copy, Debug, Default)]
pub struct CpuTime {
    pub system: Duration,
    pub user: Duration,
}

/// The threads or processes whose CPU time is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CpuScope {
    /// All threads of this process.
    Process,
    /// The calling thread, or all threads if the system cannot tell them apart.
    Thread,
}

/// The scheduler statistics of a thread. Any thread may read them.
pub struct SchedulerStats(File);

impl SchedulerStats {
    /// The statistics of the calling thread, or `None` if the system has none.
    pub fn current_thread() -> Option<SchedulerStats> {
        let turns = SchedulerStats(File::open("/proc/thread-self/schedstat").ok()?);
        turns.read().map(|_| turns)
    }

    /// How long the thread has run, and how long it has waited for a core while it was ready to run.
    #[cfg(unix)]
    pub fn read(&self) -> Option<(Duration, Duration)> {
        let mut text = [0; 64];
        let len = std::os::unix::fs::FileExt::read_at(&self.0, &mut text, 0).ok()?;
        let mut words = std::str::from_utf8(&text[..len]).ok()?.split(' ');
        let mut next = || Some(Duration::from_nanos(words.next()?.trim().parse().ok()?));
        Some((next()?, next()?))
    }

    #[cfg(not(unix))]
    pub fn read(&self) -> Option<(Duration, Duration)> {
        None
    }
}

#[cfg(unix)]
fn page_bytes() -> u64 {
    // SAFETY: `sysconf` only reads a constant.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

#[cfg(not(unix))]
fn page_bytes() -> u64 {
    4096
}

/// The CPU time used since the start.
#[cfg(unix)]
pub fn cpu(whose: CpuScope) -> CpuTime {
    let who = match whose {
        CpuScope::Process => libc::RUSAGE_SELF,
        #[cfg(target_os = "linux")]
        CpuScope::Thread => libc::RUSAGE_THREAD,
        #[cfg(not(target_os = "linux"))]
        CpuScope::Thread => libc::RUSAGE_SELF,
    };
    // SAFETY: the struct contains only integers, so all zeros are valid.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    // SAFETY: the call only writes to the struct.
    if unsafe { libc::getrusage(who, &raw mut usage) } != 0 {
        return CpuTime::default();
    }
    let time = |time: libc::timeval| {
        Duration::from_secs(time.tv_sec.max(0) as u64) + Duration::from_micros(time.tv_usec.max(0) as u64)
    };
    CpuTime { system: time(usage.ru_stime), user: time(usage.ru_utime) }
}

#[cfg(not(unix))]
pub fn cpu(_: CpuScope) -> CpuTime {
    CpuTime::default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn linux_knows_this_process() {
        let (anonymous, of_files) = anonymous_and_file_bytes();
        assert!(anonymous > 100_000, "{anonymous}");
        assert!(total_memory_bytes() > anonymous + of_files);
        // The code of these tests alone takes more than a megabyte.
        assert!(of_files > 1_000_000, "{of_files}");
        let filled = std::hint::black_box(vec![1u8; 64 << 20]);
        assert!(anonymous_bytes() > anonymous + filled.len() as u64 / 2, "each measurement is new");
        assert!(os_description().starts_with("Linux "));
        let before = cpu(CpuScope::Thread).user + cpu(CpuScope::Thread).system;
        let mut sum = 0u64;
        while cpu(CpuScope::Thread).user + cpu(CpuScope::Thread).system <= before {
            sum = std::hint::black_box(sum.wrapping_mul(31).wrapping_add(7));
        }
        // The system only estimates how the time divides into user and system.
        let total = |scope| {
            let time = cpu(scope);
            time.user + time.system
        };
        let of_thread = total(CpuScope::Thread);
        assert!(total(CpuScope::Process) >= of_thread);
    }
}
