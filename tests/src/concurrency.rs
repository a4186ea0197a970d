//! Limits how many tests with many servers run at once: several on an idle machine, and few on a busy one, where they
//! would time out.

use std::fs;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// This many tests run at once even on a busy machine.
const TESTS_MIN: usize = 2;

/// The highest number of tests at once whose clients write or read all the time. More would only wait for a processor.
const UNDER_LOAD_MAX: usize = 2;

/// The machine is busy if processes had to wait for a processor in this part of the last ten seconds, in percent.
const PRESSURE_MAX: f64 = 70.0;

/// How often a waiting test checks whether the machine is still busy.
const CHECK_EVERY: Duration = Duration::from_secs(1);

static RUNNING: Mutex<RunningTests> = Mutex::new(RunningTests { tests: 0, under_load: 0, has_measurement: false });
static ENDED: Condvar = Condvar::new();

struct RunningTests {
    tests: usize,
    under_load: usize,
    has_measurement: bool,
}

/// The load that a test puts on the machine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TestLoad {
    /// It mostly waits.
    Waiting,
    /// Its clients write or read all the time.
    UnderLoad,
    /// It measures times, so no other test may run.
    Measurement,
}

impl RunningTests {
    fn can_admit(&self, load: TestLoad) -> bool {
        match load {
            _ if self.tests == 0 => true,
            _ if self.has_measurement => false,
            TestLoad::Measurement => false,
            TestLoad::UnderLoad if self.under_load >= UNDER_LOAD_MAX => false,
            TestLoad::UnderLoad | TestLoad::Waiting => self.tests < TESTS_MIN || !is_busy(),
        }
    }
}

/// Allows a test to run. Dropping it releases the permit.
#[derive(Debug)]
pub struct TestPermit(TestLoad);

impl TestPermit {
    /// Waits until a test with this load may run.
    pub fn acquire(load: TestLoad) -> TestPermit {
        let mut running = running();
        while !running.can_admit(load) {
            running = ENDED.wait_timeout(running, CHECK_EVERY).unwrap_or_else(PoisonError::into_inner).0;
        }
        running.tests += 1;
        running.under_load += usize::from(load == TestLoad::UnderLoad);
        running.has_measurement = load == TestLoad::Measurement;
        TestPermit(load)
    }
}

impl Drop for TestPermit {
    fn drop(&mut self) {
        let mut running = running();
        running.tests -= 1;
        running.under_load -= usize::from(self.0 == TestLoad::UnderLoad);
        running.has_measurement = false;
        ENDED.notify_all();
    }
}

fn running() -> MutexGuard<'static, RunningTests> {
    RUNNING.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Whether processes often wait for a processor, according to Linux. Elsewhere, the machine counts as idle.
fn is_busy() -> bool {
    let pressure = fs::read_to_string("/proc/pressure/cpu").unwrap_or_default();
    some_pressure(&pressure).is_some_and(|percent| percent > PRESSURE_MAX)
}

/// The part of the last ten seconds in which some process waited, in percent.
fn some_pressure(text: &str) -> Option<f64> {
    text.split_once("some avg10=")?.1.split(' ').next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pressure_is_read() {
        let text = "some avg10=12.50 avg60=3.00 avg300=1.00 total=5\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=0\n";
        assert_eq!(some_pressure(text), Some(12.5));
        assert_eq!(some_pressure(""), None);
    }

    #[test]
    fn admission_depends_on_the_load_of_running_tests() {
        let running = |tests, under_load, has_measurement| RunningTests { tests, under_load, has_measurement };
        assert!(running(0, 0, false).can_admit(TestLoad::Measurement));
        assert!(running(1, 1, false).can_admit(TestLoad::UnderLoad));
        assert!(running(1, 1, false).can_admit(TestLoad::Waiting));
        assert!(!running(1, 0, false).can_admit(TestLoad::Measurement));
        assert!(!running(1, 0, true).can_admit(TestLoad::Waiting));
        assert!(!running(2, UNDER_LOAD_MAX, false).can_admit(TestLoad::UnderLoad));
    }
}
