//! Limits for connections that have not authenticated yet, so that clients without the password cannot exhaust memory or
//! connections.

use super::super::tuning::OutputBytesMax;
use super::{Client, Clients};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// Bytes of an unfinished request, as in Redis.
pub const INPUT_MAX: usize = 1 << 20;

/// Unsent replies.
pub const OUTPUT_MAX: OutputBytesMax = OutputBytesMax { hard: 16 << 10, soft: u64::MAX, soft_time: Duration::ZERO };

/// Bytes that the buffers of all these connections may take together.
const TOTAL_MAX: u64 = 16 << 20;

/// Bytes that each connection may take in any case, enough to authenticate.
const EACH_MIN: u64 = 4 << 10;

/// How long a connection keeps its place when another client needs it.
const PATIENCE_MS: u64 = 10_000;

impl Clients {
    /// Updates the buffer size of an unauthenticated connection; 0 once it has authenticated.
    ///
    /// Returns whether to close it, because all of them together exceed their limit.
    pub fn set_unauthenticated_bytes(&self, client: &Client, bytes: u64) -> bool {
        let change = bytes.wrapping_sub(client.unauthenticated_bytes.swap(bytes, Relaxed));
        let total = self.unauthenticated_bytes.fetch_add(change, Relaxed).wrapping_add(change);
        total > TOTAL_MAX && bytes > EACH_MIN
    }

    /// Closes the oldest connection that has had enough time to authenticate. Returns whether there was one.
    pub fn disconnect_unauthenticated(&self, now_ms: u64) -> bool {
        let has_had_time = |client: &&std::sync::Arc<Client>| {
            client.awaits_login.load(Relaxed)
                && now_ms.saturating_sub(client.connected_ms) > PATIENCE_MS
                && !client.is_killed()
        };
        let oldest = self.all.lock().by_id.values().find(has_had_time).cloned();
        oldest.is_some_and(|client| client.kill())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock::testing::TestClock;
    use std::net::{Ipv4Addr, SocketAddr};
    use std::sync::Arc;

    fn clients(count: u64) -> (Clients, Vec<Arc<Client>>) {
        let clients = Clients::new(TestClock::stopped_at(1000));
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, 1));
        let new = |id| Arc::new(Client::new(id, address, address, -1, 0, TestClock::stopped_at(id * 1000)));
        let all: Vec<_> = (1..=count).map(new).collect();
        all.iter().for_each(|client| clients.add(client.clone()));
        (clients, all)
    }

    #[test]
    fn the_total_is_limited_and_each_can_still_authenticate() {
        let (clients, all) = clients(20);
        let too_much: Vec<_> = all.iter().map(|client| clients.set_unauthenticated_bytes(client, 1 << 20)).collect();
        assert_eq!(too_much.iter().filter(|is_too_much| **is_too_much).count(), 4);
        assert!(!clients.set_unauthenticated_bytes(&all[19], 1000), "a login fits");
        all[..10].iter().for_each(|client| clients.remove(client.id));
        assert!(!clients.set_unauthenticated_bytes(&all[19], 1 << 20), "those that have left take nothing");
        all[10..].iter().for_each(|client| _ = clients.set_unauthenticated_bytes(client, 0));
        assert_eq!(clients.unauthenticated_bytes.load(Relaxed), 0);
    }

    #[test]
    fn the_oldest_unauthenticated_connection_is_closed() {
        let (clients, all) = clients(4);
        [1, 2].into_iter().for_each(|number| all[number].awaits_login.store(true, Relaxed));
        assert!(!clients.disconnect_unauthenticated(12_000), "it may still log in");
        assert!(clients.disconnect_unauthenticated(12_001));
        assert_eq!(all.iter().map(|client| client.is_killed()).collect::<Vec<_>>(), [false, true, false, false]);
        assert!(!clients.disconnect_unauthenticated(12_001));
        assert!(clients.disconnect_unauthenticated(60_000) && !clients.disconnect_unauthenticated(60_000));
    }
}
