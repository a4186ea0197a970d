//! Clients that write and read all the time, and how long they wait.

use larder_tests::cluster::{ClusterClient, ListReads, WriteHistory, read};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::thread;
use std::time::{Duration, Instant};

/// The pause between two writes of one client, which leaves the nodes CPU time for cluster traffic.
const PAUSE: Duration = Duration::from_millis(2);

/// One client's write histories and its longest wait for a reply.
#[derive(Debug)]
pub struct WriterResult {
    pub histories: Vec<WriteHistory>,
    pub longest: ReplyWait,
}

/// A wait for a reply.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplyWait {
    pub time: Duration,
    pub key: String,
    /// When it began.
    pub begin: Option<Instant>,
}

/// How a client connects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Connections {
    Kept,
    /// A new connection for each write, which shows whether nodes still accept any.
    New,
}

/// Appends to each key in turn until `is_over`. Counts what is acknowledged.
pub fn write(
    mut router: ClusterClient,
    connections: Connections,
    keys: Vec<String>,
    is_over: &AtomicBool,
    acknowledged: &AtomicUsize,
) -> WriterResult {
    let mut histories = WriteHistory::for_keys(keys);
    let mut longest = ReplyWait::default();
    while !is_over.load(Relaxed) {
        for history in &mut histories {
            if connections == Connections::New {
                router.disconnect();
            }
            let begin = Instant::now();
            acknowledged.fetch_add(usize::from(history.append(&mut router)), Relaxed);
            let time = begin.elapsed();
            if time > longest.time {
                longest = ReplyWait { time, key: history.key.clone(), begin: Some(begin) };
            }
            thread::sleep(PAUSE);
        }
    }
    WriterResult { histories, longest }
}

/// Reads each key in turn until `is_over`.
pub fn read_all(mut router: ClusterClient, keys: &[String], is_over: &AtomicBool) -> ListReads {
    let mut reads = ListReads::new();
    for key in keys.iter().cycle().take_while(|_| !is_over.load(Relaxed)) {
        read(&mut router, key, &mut reads);
        thread::sleep(4 * PAUSE);
    }
    reads
}
