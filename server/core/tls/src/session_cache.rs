//! Sessions that clients can resume, for a limited time.

use rustls::server::{ServerSessionMemoryCache, StoresServerSessions};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The highest number of sessions, since the memory for their index is reserved at once.
const SESSIONS_MAX: usize = 1 << 17;

#[derive(Debug)]
pub struct SessionCache {
    /// Each value starts with the second at which it was stored.
    sessions: Arc<ServerSessionMemoryCache>,
    started: Instant,
    timeout: Duration,
}

impl SessionCache {
    /// `size` 0 means the highest number.
    pub fn new(size: usize, timeout: Duration) -> SessionCache {
        let size = if size == 0 { SESSIONS_MAX } else { size.min(SESSIONS_MAX) };
        SessionCache { sessions: ServerSessionMemoryCache::new(size), started: Instant::now(), timeout }
    }

    fn fresh(&self, stored: Vec<u8>) -> Option<Vec<u8>> {
        let (second, session) = stored.split_first_chunk()?;
        let age = self.started.elapsed().as_secs().saturating_sub(u64::from_le_bytes(*second));
        (age < self.timeout.as_secs()).then(|| session.to_vec())
    }
}

impl StoresServerSessions for SessionCache {
    fn put(&self, key: Vec<u8>, session: Vec<u8>) -> bool {
        let second = self.started.elapsed().as_secs().to_le_bytes();
        self.sessions.put(key, [&second[..], &session].concat())
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.fresh(self.sessions.get(key)?)
    }

    fn take(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.fresh(self.sessions.take(key)?)
    }

    fn can_cache(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sessions_end_after_the_timeout() {
        for (timeout, found) in [(0, None), (300, Some(b"session".to_vec()))] {
            let cache = SessionCache::new(16, Duration::from_secs(timeout));
            assert!(cache.put(b"id".to_vec(), b"session".to_vec()));
            assert_eq!(cache.get(b"id"), found);
            assert_eq!(cache.take(b"id"), found);
            assert_eq!(cache.get(b"id"), None);
        }
    }
}
