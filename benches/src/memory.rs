//! Measures the memory growth of a server during an operation, including the memory that its child processes
//! have copied.

use crate::error::BenchError;
use crate::proc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{io, thread};

/// How often to read the memory.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(20);

/// The memory of a process, compared with an earlier value.
pub struct MemoryBaseline {
    pid: u32,
    before: u64,
}

impl MemoryBaseline {
    /// Records the current memory.
    ///
    /// # Errors
    ///
    /// If the process has ended.
    pub fn new(pid: u32) -> io::Result<MemoryBaseline> {
        Ok(MemoryBaseline { pid, before: proc::resident_bytes(pid)? })
    }

    /// The memory at the start.
    pub fn before(&self) -> u64 {
        self.before
    }

    /// Runs an operation. Returns its result, and the maximum memory growth meanwhile.
    ///
    /// # Errors
    ///
    /// Those of the operation.
    pub fn watch<T>(&self, run: impl FnOnce() -> Result<T, BenchError>) -> Result<(T, u64), BenchError> {
        let (peak, is_done) = (AtomicU64::new(0), AtomicBool::new(false));
        let result = thread::scope(|scope| {
            scope.spawn(|| {
                while !is_done.load(Ordering::Relaxed) {
                    // A child may end while its memory is read. The next sample is then correct.
                    let own = proc::approximate_resident_bytes(self.pid).unwrap_or(0);
                    let copied: u64 = proc::children(self.pid).into_iter().filter_map(proc::private_bytes).sum();
                    peak.fetch_max(own + copied, Ordering::Relaxed);
                    thread::sleep(SAMPLE_INTERVAL);
                }
            });
            let result = run();
            is_done.store(true, Ordering::Relaxed);
            result
        })?;
        Ok((result, peak.load(Ordering::Relaxed).saturating_sub(self.before)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_peak_growth_is_reported() {
        let memory = MemoryBaseline::new(std::process::id()).unwrap();
        let hold = || {
            let held = vec![1u8; 64 << 20];
            thread::sleep(10 * SAMPLE_INTERVAL);
            Ok(held.len() as u64)
        };
        let (held, extra) = memory.watch(hold).unwrap();
        assert!(extra > held / 2 && extra < 100 * held, "{extra}");
    }
}
