//! The loads that the requests of a connection wait for, on a node with a loader.

use super::Awaited;
use larder_base::hash::ProcessHasher;
use std::collections::HashMap;
use std::sync::Arc;

/// The most loads that a connection keeps for the reads of another node.
const POLLED_MAX: usize = 100_000;
/// After this time without a request, the other node has given a read up.
const POLLED_IDLE_MS: u64 = 2000;

/// The loads that the received requests of a connection have joined.
#[derive(Default)]
pub struct JoinedLoads {
    pub by_key: HashMap<Box<[u8]>, Arc<dyn Awaited>, ProcessHasher>,
    /// The one that the next request waits for.
    pub awaited: Option<Arc<dyn Awaited>>,
    /// Whether a request has waited. The connection then decides how long the loads apply.
    pub has_waited: bool,
    /// When the first one was joined, in `Clock::steady_ms`.
    pub since_ms: u64,
}

/// The reads for which another node was told to ask again, each with a ticket.
///
/// The connection is shared by many clients. A read that brings its ticket gets the results of its own loads, as if it had waited
/// here. Any other may have been sent after an invalidation, and must not get them.
#[derive(Default)]
pub struct PolledReads {
    /// The loads of the command that runs.
    pub current: Option<JoinedLoads>,
    /// Those of the command after it.
    next: Option<JoinedLoads>,
    /// With the time of the last request, in `Clock::steady_ms`.
    by_ticket: HashMap<u64, (JoinedLoads, u64), ProcessHasher>,
    load_count: usize,
    purged_ms: u64,
}

impl PolledReads {
    /// Keeps the loads of the current command, if there is room.
    pub fn suspend(&mut self, ticket: u64, now_ms: u64) {
        if let Some(joined) = self.current.take()
            && self.load_count < POLLED_MAX
        {
            self.load_count += joined.by_key.len();
            self.by_ticket.insert(ticket, (joined, now_ms));
        }
    }

    /// Gives the loads of a ticket to the next command. An unknown ticket leaves that a new read.
    pub fn rejoin(&mut self, ticket: u64) {
        self.next = self.by_ticket.remove(&ticket).map(|(joined, _)| joined);
        self.load_count -= self.next.as_ref().map_or(0, |joined| joined.by_key.len());
    }

    /// It must follow each command of the connection. Returns whether any loads are left.
    pub fn end_command(&mut self, now_ms: u64) -> bool {
        self.current = self.next.take();
        if now_ms >= self.purged_ms + POLLED_IDLE_MS {
            self.purged_ms = now_ms;
            for (_, (joined, _)) in self.by_ticket.extract_if(|_, (_, last_ms)| now_ms >= *last_ms + POLLED_IDLE_MS) {
                self.load_count -= joined.by_key.len();
            }
        }
        self.current.is_some() || !self.by_ticket.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_applies_once_to_the_next_command_and_expires() {
        let mut polled = PolledReads::default();
        for ticket in [1, 2] {
            polled.current = Some(JoinedLoads { since_ms: ticket, ..JoinedLoads::default() });
            polled.suspend(ticket, 0);
            assert!(polled.end_command(0) && polled.current.is_none());
        }
        for (ticket, expected) in [(3, None), (2, Some(2)), (2, None)] {
            polled.rejoin(ticket);
            assert!(polled.end_command(0));
            assert_eq!(polled.current.as_ref().map(|joined| joined.since_ms), expected);
            assert!(polled.end_command(0) && polled.current.is_none());
        }
        assert!(!polled.end_command(POLLED_IDLE_MS));
    }
}
