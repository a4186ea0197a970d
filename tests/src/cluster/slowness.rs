//! Faults that slow down all nodes of a cluster at once, although none of them has failed.

use super::Cluster;
use super::slow_disk::SlowDisk;
use std::thread;
use std::time::{Duration, Instant};

/// How long throttled nodes run and stop in turn, as containers do that exceed their CPU quota.
const THROTTLED_RUN: Duration = Duration::from_millis(50);
const THROTTLED_STOP: Duration = Duration::from_millis(400);

impl Cluster {
    /// Makes [`Cluster::delay_syncs`] apply to all nodes, from their next start on.
    pub fn give_slow_disks(&mut self) {
        let disk = SlowDisk::new(&self.folder).expect("a library can be built");
        self.members.iter_mut().for_each(|member| member.slow_disk = Some(disk.clone()));
    }

    /// Makes each disk sync of each node take this much longer. The nodes must have slow disks.
    pub fn delay_syncs(&self, delay: Duration) {
        let disk = self.members[0].slow_disk.as_ref().expect("the nodes were given slow disks");
        disk.set_delay(delay).expect("a file can be written");
    }

    /// Pauses all running nodes together, and returns when they run again.
    pub fn pause_all_for(&self, time: Duration) {
        self.signal_running("STOP");
        thread::sleep(time);
        self.signal_running("CONT");
    }

    /// Lets all running nodes run for only about a tenth of this time, and returns when it is over.
    pub fn throttle_all_for(&self, time: Duration) {
        let begin = Instant::now();
        while begin.elapsed() < time {
            self.pause_all_for(THROTTLED_STOP);
            thread::sleep(THROTTLED_RUN);
        }
    }

    /// Does not wait for any node, so that all get the signal at almost the same time.
    fn signal_running(&self, signal: &str) {
        for node in self.running_nodes() {
            assert!(crate::send_signal(self.process_id(node), signal), "node {node} has ended");
        }
    }
}
