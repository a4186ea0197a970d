//! When the next scheduled snapshot (`snapshot-every`) is due, and the thread that writes it.

use parking_lot::Mutex;
use std::thread::JoinHandle;
use std::time::Duration;

/// The end of the name of the temporary file.
pub const TEMPORARY_END: &str = "-scheduled.rdb";

#[derive(Default)]
pub struct SnapshotSchedule {
    /// The time of the last check, in seconds since 1970.
    checked_s: Mutex<Option<u64>>,
    pub writer: Mutex<Option<JoinHandle<()>>>,
}

impl SnapshotSchedule {
    /// Whether a multiple of the interval has passed since the last call. So the nodes of a cluster save at the same
    /// time, and restarts neither delay a snapshot nor add one.
    pub fn is_due(&self, every: Option<Duration>, now_s: u64) -> bool {
        let checked_s = self.checked_s.lock().replace(now_s);
        let every_s = every.map(|every| every.as_secs().max(1));
        checked_s.zip(every_s).is_some_and(|(checked_s, every_s)| now_s / every_s > checked_s / every_s)
    }

    pub fn is_writing(&self) -> bool {
        self.writer.lock().as_ref().is_some_and(|writer| !writer.is_finished())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_once_after_each_multiple_of_the_interval() {
        let schedule = SnapshotSchedule::default();
        let times = [60, 119, 120, 121, 500, 501, 10, 61].into_iter();
        let due: Vec<u64> = times.filter(|now_s| schedule.is_due(Some(Duration::from_secs(60)), *now_s)).collect();
        assert_eq!(due, [120, 500, 61]);
        assert!(!schedule.is_due(None, 1000));
    }
}
