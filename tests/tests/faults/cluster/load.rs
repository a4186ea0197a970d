//! Background writers for cluster tests.

use larder_tests::cluster::{ClusterClient, WriteHistory};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::Duration;

/// Stops the writers when dropped, even if the test fails.
pub struct StopOnDrop<'a>(pub &'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// Yields to the nodes and other tests between two commands of a background client. With `LARDER_TEST_LONG=1`, clients
/// do not pause.
pub fn pause() {
    if !larder_tests::is_long() {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Appends to each key in turn until the test ends.
pub fn append_to_the_end(
    mut router: ClusterClient,
    keys: Vec<String>,
    stop: &AtomicBool,
    acknowledged: &AtomicUsize,
) -> Vec<WriteHistory> {
    let mut histories = WriteHistory::for_keys(keys);
    while !stop.load(Relaxed) {
        for history in &mut histories {
            acknowledged.fetch_add(usize::from(history.append(&mut router)), Relaxed);
            pause();
        }
    }
    histories
}
