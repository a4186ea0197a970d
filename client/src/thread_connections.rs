//! Assigns the connections of a node to threads.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU16, AtomicUsize};

/// Each new thread takes the next connection. If there are more threads than connections, they share.
#[derive(Debug)]
pub(crate) struct ThreadConnections {
    /// For each thread number, the assigned connection plus 1, or 0 if there is none yet.
    assigned: [AtomicU16; THREADS],
    /// The number of threads that have an assignment.
    threads_seen: AtomicUsize,
    count: usize,
}

/// Threads whose numbers differ by a multiple of this share a connection.
const THREADS: usize = 1024;

impl ThreadConnections {
    /// `count` must be at least 1.
    pub(crate) fn new(count: usize) -> Self {
        Self {
            assigned: [const { AtomicU16::new(0) }; THREADS],
            threads_seen: AtomicUsize::new(0),
            count: count.min(THREADS),
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The index of this thread's connection, below [`ThreadConnections::count`].
    #[inline]
    pub(crate) fn current(&self) -> usize {
        let assigned = &self.assigned[thread_number() % THREADS];
        match assigned.load(Relaxed) {
            0 => self.assign(assigned),
            connection => usize::from(connection) - 1,
        }
    }

    #[cold]
    fn assign(&self, assigned: &AtomicU16) -> usize {
        let connection = self.threads_seen.fetch_add(1, Relaxed) % self.count;
        assigned.store(connection as u16 + 1, Relaxed);
        connection
    }
}

/// Numbers threads from 0, in the order in which they first use any client in the process.
#[inline]
fn thread_number() -> usize {
    static THREADS: AtomicUsize = AtomicUsize::new(0);
    thread_local!(static NUMBER: usize = THREADS.fetch_add(1, Relaxed));
    NUMBER.with(|number| *number)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn threads_share_connections_when_all_are_assigned() {
        let connections = ThreadConnections::new(3);
        let on_new_thread = || {
            std::thread::scope(|scope| scope.spawn(|| [connections.current(), connections.current()]).join().unwrap())
        };
        assert_eq!(
            [on_new_thread(), on_new_thread(), on_new_thread(), on_new_thread()],
            [[0, 0], [1, 1], [2, 2], [0, 0]]
        );
    }
}
