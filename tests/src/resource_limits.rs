//! Limits the CPU time or the descriptors of a process.

use crate::process::signal;
use crate::programs;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fs, io};

/// A process that is stopped most of the time. Dropping this lets it run normally.
#[derive(Debug)]
pub struct SlowProcess {
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl SlowProcess {
    /// Lets the process run for a tenth of the time.
    pub fn new(process_id: u32) -> Self {
        const STOPPED: Duration = Duration::from_millis(90);
        const RUNNING: Duration = Duration::from_millis(10);
        let is_over = Arc::new(AtomicBool::new(false));
        let thread = thread::spawn({
            let is_over = Arc::clone(&is_over);
            move || {
                while !is_over.load(Relaxed) {
                    signal(process_id, "STOP");
                    thread::sleep(STOPPED);
                    signal(process_id, "CONT");
                    thread::sleep(RUNNING);
                }
            }
        });
        Self { is_over, thread: Some(thread) }
    }
}

impl Drop for SlowProcess {
    fn drop(&mut self) {
        self.is_over.store(true, Relaxed);
        if let Some(thread) = self.thread.take() {
            // The thread panics if the process has exited. Other code notices that.
            let _ = thread.join();
        }
    }
}

/// A process with few free descriptors. Dropping this restores its limit.
#[derive(Debug)]
pub struct FewDescriptors {
    process_id: u32,
    allowed: String,
}

impl FewDescriptors {
    /// Lowers the limit so that the process has only `left` free descriptors.
    ///
    /// # Errors
    ///
    /// If the system has no `/proc`, or `prlimit` fails.
    ///
    /// # Panics
    ///
    /// If `prlimit` is not installed.
    pub fn leave(process_id: u32, left: usize) -> io::Result<Self> {
        let limits = fs::read_to_string(format!("/proc/{process_id}/limits"))?;
        let line = limits.lines().find_map(|line| line.strip_prefix("Max open files"));
        let allowed = line.and_then(|line| line.split_whitespace().next()).ok_or(io::ErrorKind::Unsupported)?;
        let used = fs::read_dir(format!("/proc/{process_id}/fd"))?.count();
        allow(process_id, &(used + left).to_string())?;
        Ok(Self { process_id, allowed: allowed.to_owned() })
    }
}

impl Drop for FewDescriptors {
    fn drop(&mut self) {
        // This fails if the process has exited.
        let _ = allow(self.process_id, &self.allowed);
    }
}

/// Sets the soft limit. The hard limit stays, so that the soft limit can be raised again.
fn allow(process_id: u32, descriptors: &str) -> io::Result<()> {
    let limit = format!("--nofile={descriptors}:");
    let ended = programs::PRLIMIT.command().args(["--pid", &process_id.to_string(), &limit]).output()?;
    let error = || io::Error::other(String::from_utf8_lossy(&ended.stderr).trim().to_owned());
    ended.status.success().then_some(()).ok_or_else(error)
}
