//! A cheap clock for timing commands.
//!
//! It reads the CPU's time stamp counter if that runs at a constant rate, and the system's clock otherwise. Reading the
//! system's clock takes 25 ns, a tenth of a pipelined command. Reading the counter takes 8 ns.

#[cfg(target_arch = "x86_64")]
use super::ticks_x86_64 as cpu;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Other architectures use the system's clock.
#[cfg(not(target_arch = "x86_64"))]
mod cpu {
    pub fn is_steady() -> bool {
        false
    }

    pub fn count() -> u64 {
        0
    }
}

/// A point in time. Only the difference between two of them has a meaning.
#[derive(Clone, Copy, Debug)]
pub struct Ticks(u64);

/// The starting point on both clocks.
struct ClockOrigin {
    is_steady: bool,
    instant: Instant,
    count: u64,
}

static ORIGIN: OnceLock<ClockOrigin> = OnceLock::new();

/// Nanoseconds per tick in units of 2^-32, or 0 before the first calibration.
static SCALE: AtomicU64 = AtomicU64::new(0);

/// The shortest time over which the rate is measured. Reading the clocks must be a negligible part of it.
const CALIBRATION_MIN: Duration = Duration::from_micros(200);

fn origin() -> &'static ClockOrigin {
    ORIGIN.get_or_init(|| {
        let (instant, count) = read_together(Instant::now, cpu::count);
        ClockOrigin { is_steady: cpu::is_steady(), instant, count }
    })
}

/// Reads the system's clock and the counter at the same moment. An interrupt or a page fault may come between the two,
/// so the fastest of several attempts counts.
fn read_together<T>(time: impl Fn() -> T, count: impl Fn() -> u64) -> (T, u64) {
    let attempt = || {
        let (before, time) = (count(), time());
        let took = count().wrapping_sub(before);
        (took, time, before.wrapping_add(took / 2))
    };
    let (_, time, count) = (0..2).fold(attempt(), |best, _| std::cmp::min_by_key(best, attempt(), |(took, ..)| *took));
    (time, count)
}

/// Measures the rate of the counter against the system's clock. The result becomes more precise the longer the process
/// runs, so call this now and then.
pub fn calibrate() {
    let origin = origin();
    while origin.is_steady && origin.instant.elapsed() < CALIBRATION_MIN {
        std::hint::spin_loop();
    }
    let (elapsed, count) = read_together(|| origin.instant.elapsed(), cpu::count);
    let (nanos, ticks) = (elapsed.as_nanos(), count.wrapping_sub(origin.count));
    let scale = if origin.is_steady && ticks > 0 { (nanos << 32) / u128::from(ticks) } else { 1 << 32 };
    SCALE.store(u64::try_from(scale).unwrap_or(u64::MAX).max(1), Relaxed);
}

impl Ticks {
    #[inline]
    pub fn now() -> Ticks {
        let origin = origin();
        Ticks(if origin.is_steady { cpu::count() } else { origin.instant.elapsed().as_nanos() as u64 })
    }

    /// Nanoseconds since an earlier point in time, or 0 if it is not earlier.
    #[inline]
    pub fn nanos_since(self, earlier: Ticks) -> u64 {
        let mut scale = SCALE.load(Relaxed);
        if scale == 0 {
            calibrate();
            scale = SCALE.load(Relaxed);
        }
        let ticks = self.0.saturating_sub(earlier.0);
        ((u128::from(ticks) * u128::from(scale)) >> 32) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    #[test]
    fn an_interruption_between_the_readings_does_not_separate_the_clocks() {
        for interrupted in 0..9 {
            let (readings, now) = (Cell::new(0), Cell::new(0));
            let read = || {
                let took = if readings.replace(readings.get() + 1) == interrupted { 1_000_000 } else { 10 };
                now.replace(now.get() + took)
            };
            let (time, count) = read_together(read, read);
            assert_eq!(time, count, "after reading {interrupted}");
        }
    }

    #[test]
    fn ticks_agree_with_the_system_clock() {
        // The thread may be interrupted, so the system's clock is read before and after each reading of ticks.
        let outer = Instant::now();
        let ticks = Ticks::now();
        let inner = Instant::now();
        while inner.elapsed() < Duration::from_millis(20) {
            std::hint::spin_loop();
        }
        let least = inner.elapsed();
        let seen = Duration::from_nanos(Ticks::now().nanos_since(ticks));
        let most = outer.elapsed();
        assert!(least * 3 / 4 < seen && seen < most * 5 / 4, "{seen:?}, the system says {least:?} to {most:?}");
        calibrate();
        assert_eq!(ticks.nanos_since(Ticks::now()), 0);
    }
}
