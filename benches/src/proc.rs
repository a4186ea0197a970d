//! CPU time and memory of processes, as reported by Linux.

use crate::os;
use std::os::unix::fs::FileExt;
use std::time::Duration;
use std::{fs, io};

/// The CPU time of all threads of a process, both user and system time. It includes threads that have ended, but
/// no child processes.
///
/// The value is exact for threads that sleep. For a busy thread, it may be one tick (1 to 10 ms) old.
///
/// # Errors
///
/// If the process has ended.
pub fn cpu_time(pid: u32) -> io::Result<Duration> {
    os::read_cpu_clock(pid)
}

/// The CPU time of the calling thread.
pub fn own_cpu_time() -> io::Result<Duration> {
    on_cpu(&fs::read_to_string("/proc/thread-self/schedstat")?).map(Duration::from_nanos)
}

/// The first field of a schedstat: nanoseconds on a CPU. The others are the time spent waiting for a CPU, and
/// the number of time slices.
fn on_cpu(schedstat: &str) -> io::Result<u64> {
    field(schedstat, 0)
}

/// A number from a line of numbers.
fn field(line: &str, index: usize) -> io::Result<u64> {
    let number = line.split_whitespace().nth(index).and_then(|word| word.parse().ok());
    number.ok_or_else(|| invalid(format!("{line:?} has no number in field {index}")))
}

/// How long the threads of a process waited for a core.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct CoreWaits {
    /// The time in which they were ready to run, but no core was free.
    pub for_core: Duration,
    /// The number of preemptions.
    pub preempted: u64,
}

/// The waits of a process's threads since they started.
///
/// # Errors
///
/// See [`cpu_time`].
pub fn waits(pid: u32) -> io::Result<CoreWaits> {
    let mut waits = CoreWaits::default();
    for task in fs::read_dir(format!("/proc/{pid}/task"))? {
        let folder = task?.path();
        let read = |file: &str| fs::read_to_string(folder.join(file));
        let (Ok(schedstat), Ok(status)) = (read("schedstat"), read("status")) else { continue };
        waits.for_core += Duration::from_nanos(field(&schedstat, 1)?);
        waits.preempted += preempted(&status)?;
    }
    Ok(waits)
}

fn preempted(status: &str) -> io::Result<u64> {
    let line = status.lines().find_map(|line| line.strip_prefix("nonvoluntary_ctxt_switches:"));
    let count = line.and_then(|rest| rest.trim().parse().ok());
    count.ok_or_else(|| invalid("the status file has no line `nonvoluntary_ctxt_switches: N`".to_owned()))
}

/// The CPU time that the hypervisor took from a core (steal time), with a resolution of 10 ms. Zero without a
/// hypervisor.
pub fn steal_time(core: usize) -> io::Result<Duration> {
    let text = fs::read_to_string("/proc/stat")?;
    let name = format!("cpu{core} ");
    let line = text.lines().find_map(|line| line.strip_prefix(&name));
    let ticks = line.and_then(|rest| rest.split_whitespace().nth(7)).and_then(|word| word.parse::<u64>().ok());
    Ok(Duration::from_millis(ticks.unwrap_or(0) * 10))
}

/// Reads the waiting times of a process's threads frequently. It keeps the files open.
pub struct CoreWaitReader(Vec<fs::File>);

impl CoreWaitReader {
    /// Watches the current threads of a process.
    ///
    /// # Errors
    ///
    /// See [`cpu_time`].
    pub fn new(pid: u32) -> io::Result<Self> {
        let open = |task: io::Result<fs::DirEntry>| fs::File::open(task?.path().join("schedstat"));
        // A thread may end at any time.
        Ok(Self(fs::read_dir(format!("/proc/{pid}/task"))?.flat_map(open).collect()))
    }

    /// The time in which the threads were ready to run, but no core was free.
    pub fn for_core(&self) -> io::Result<Duration> {
        let mut nanos = 0;
        for file in &self.0 {
            let mut text = [0; 96];
            let Ok(read) = file.read_at(&mut text, 0) else { continue };
            nanos += field(&String::from_utf8_lossy(&text[..read]), 1)?;
        }
        Ok(Duration::from_nanos(nanos))
    }
}

/// The resident memory of a process from statm. This is fast, but may be off by some pages.
pub fn approximate_resident_bytes(pid: u32) -> io::Result<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/statm"))?;
    field(&text, 1).map(|pages| pages * os::page_bytes())
}

/// The resident memory of a process. It uses the exact value in smaps_rollup if possible, and statm otherwise.
///
/// # Errors
///
/// If the process has ended, or neither file can be read.
pub fn resident_bytes(pid: u32) -> io::Result<u64> {
    if let Ok(text) = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")) {
        return rollup_bytes(&text);
    }
    approximate_resident_bytes(pid)
}

/// The running child processes of a process.
pub fn children(pid: u32) -> Vec<u32> {
    let text = fs::read_to_string(format!("/proc/{pid}/task/{pid}/children")).unwrap_or_default();
    text.split_whitespace().filter_map(|child| child.parse().ok()).collect()
}

/// The private memory that a process has written. For a forked child, these are the pages that were copied
/// because of it. `None` if the process has ended.
pub fn private_bytes(pid: u32) -> Option<u64> {
    let text = fs::read_to_string(format!("/proc/{pid}/smaps_rollup")).ok()?;
    let line = text.lines().find_map(|line| line.strip_prefix("Private_Dirty:"))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

fn rollup_bytes(text: &str) -> io::Result<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix("Rss:"));
    let kib: Option<u64> = line.and_then(|rest| rest.trim().strip_suffix("kB")).and_then(|n| n.trim().parse().ok());
    kib.map(|kib| kib * 1024).ok_or_else(|| invalid("smaps_rollup has no line `Rss: N kB`".to_owned()))
}

fn invalid(text: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Instant;

    #[test]
    fn the_first_field_of_a_schedstat_is_read() {
        assert_eq!(on_cpu("337056977 2993271 237\n").unwrap(), 337_056_977);
        assert!(on_cpu("").is_err());
        assert!(on_cpu("x 1 2").is_err());
    }

    #[test]
    fn busy_work_shows_in_the_thread_and_in_the_process() {
        let own = own_cpu_time().unwrap();
        let started = Instant::now();
        // Another process may use the core, so this allows much time for a little CPU time.
        let mut spent = Duration::ZERO;
        while spent < Duration::from_millis(40) && started.elapsed() < Duration::from_secs(20) {
            spent = own_cpu_time().unwrap() - own;
        }
        assert!(spent >= Duration::from_millis(40), "{spent:?}");
        assert!(cpu_time(std::process::id()).unwrap() >= spent);
    }

    #[test]
    fn the_time_of_an_ended_thread_stays_in_the_process() {
        let before = cpu_time(std::process::id()).unwrap();
        let work = Duration::from_millis(40);
        std::thread::spawn(move || while own_cpu_time().unwrap() < work {}).join().unwrap();
        assert!(cpu_time(std::process::id()).unwrap() >= before + work);
    }

    #[test]
    fn resident_memory_is_read_in_bytes() {
        assert_eq!(
            rollup_bytes("55d0-7ffe ---p 0 00:00 0 [rollup]\nRss:    1872 kB\nPss: 1 kB\n").unwrap(),
            1872 * 1024
        );
        let held = vec![1u8; 64 << 20];
        assert!(resident_bytes(std::process::id()).unwrap() > 64 << 20);
        drop(held);
    }

    #[test]
    fn waits_cover_all_threads() {
        assert_eq!(preempted("Name:\tx\nvoluntary_ctxt_switches:\t3\nnonvoluntary_ctxt_switches:\t17\n").unwrap(), 17);
        assert!(preempted("Name:\tx\n").is_err());
        let pid = std::process::id();
        assert!(
            CoreWaitReader::new(pid).unwrap().for_core().unwrap()
                <= waits(pid).unwrap().for_core + Duration::from_secs(1)
        );
        assert!(approximate_resident_bytes(pid).unwrap() > 0);
    }

    #[test]
    fn a_missing_process_is_an_error() {
        assert!(cpu_time(u32::MAX).is_err());
        assert!(resident_bytes(u32::MAX).is_err());
    }
}
