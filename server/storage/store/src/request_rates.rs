//! The keys that are requested most, by sampled requests of the last seconds.

use super::frequent_keys::FrequentKeys;

/// The length of a window in milliseconds. Rates cover the current window and the one before.
const WINDOW_MS: u64 = 10_000;

/// How often a key was requested.
#[derive(Clone, Debug, PartialEq)]
pub struct RequestedKey {
    /// The number of the database that the clients used.
    pub db: u16,
    pub key: Box<[u8]>,
    pub per_second: f64,
}

/// Requests by key in two windows.
#[derive(Debug, Default)]
pub struct RequestRates {
    current: RequestWindow,
    previous: Option<RequestWindow>,
    /// Memory for composing names.
    name: Vec<u8>,
}

#[derive(Debug, Default)]
struct RequestWindow {
    started_ms: u64,
    /// The names consist of the database and the key.
    requests: FrequentKeys,
}

impl RequestRates {
    /// Counts requests for a key.
    pub fn add(&mut self, db: usize, key: &[u8], requests: u64, now_ms: u64) {
        self.turn(now_ms);
        self.compose(db, key);
        self.current.requests.add(&self.name, requests);
    }

    /// The number of requests for a key in both windows.
    pub fn requests(&mut self, db: usize, key: &[u8], now_ms: u64) -> u64 {
        self.turn(now_ms);
        self.compose(db, key);
        let before = self.previous.as_ref().map_or(0, |window| window.requests.get(&self.name));
        self.current.requests.get(&self.name) + before
    }

    /// The keys that were requested most, up to `keys_max`.
    pub fn hottest(&mut self, keys_max: usize, now_ms: u64) -> Vec<RequestedKey> {
        self.turn(now_ms);
        let mut both = self.current.requests.clone();
        self.previous.iter().for_each(|previous| both.merge(&previous.requests));
        let seconds = self.seconds(now_ms);
        let of = |(name, requests): (&[u8], u64)| RequestedKey {
            db: u16::from_be_bytes([name[0], name[1]]),
            key: name[2..].into(),
            per_second: requests as f64 / seconds,
        };
        both.largest(keys_max).into_iter().map(of).collect()
    }

    /// The requests for a key in a second.
    pub fn per_second(&mut self, db: usize, key: &[u8], now_ms: u64) -> f64 {
        self.requests(db, key, now_ms) as f64 / self.seconds(now_ms)
    }

    /// The seconds that both windows cover.
    fn seconds(&self, now_ms: u64) -> f64 {
        let started_ms = self.previous.as_ref().map_or(self.current.started_ms, |window| window.started_ms);
        // A short burst of a few requests is not a high rate.
        now_ms.saturating_sub(started_ms).max(1000) as f64 / 1000.0
    }

    /// Starts a new window if the current one is over.
    fn turn(&mut self, now_ms: u64) {
        let age_ms = now_ms.saturating_sub(self.current.started_ms);
        if age_ms >= WINDOW_MS {
            let next = RequestWindow { started_ms: now_ms, requests: FrequentKeys::default() };
            let over = std::mem::replace(&mut self.current, next);
            self.previous = (age_ms < 2 * WINDOW_MS).then_some(over);
        }
    }

    fn compose(&mut self, db: usize, key: &[u8]) {
        self.name.clear();
        self.name.extend_from_slice(&(db as u16).to_be_bytes());
        self.name.extend_from_slice(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_700_000_000_000;

    fn shown(rates: &mut RequestRates, now_ms: u64) -> Vec<(u16, String, u64)> {
        let name = |key: &RequestedKey| String::from_utf8_lossy(&key.key).into_owned();
        rates.hottest(3, now_ms).iter().map(|key| (key.db, name(key), key.per_second.round() as u64)).collect()
    }

    #[test]
    fn rates_cover_the_last_seconds() {
        let mut rates = RequestRates::default();
        for second in 0..15 {
            rates.add(0, b"hot", 500, NOW + second * 1000);
            rates.add(3, b"hot", 200, NOW + second * 1000);
        }
        rates.add(0, b"warm", 150, NOW + 14_999);
        let expected = [(0, "hot".to_owned(), 500), (3, "hot".to_owned(), 200), (0, "warm".to_owned(), 10)];
        assert_eq!(shown(&mut rates, NOW + 15_000), expected);
        assert_eq!(rates.requests(0, b"hot", NOW + 15_000), 7500);
        assert_eq!(rates.requests(1, b"hot", NOW + 15_000), 0);
        // The first window is over by now, and then the second one.
        assert_eq!(rates.requests(0, b"hot", NOW + 21_000), 2500);
        assert_eq!(shown(&mut rates, NOW + 45_000), []);
    }
}
