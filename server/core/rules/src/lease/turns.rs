//! When one more of the readers that wait for a missing key gets nil, and loads it too.
//!
//! A slow load and one that has found nothing look the same. So readers are released one at a time, at doubling intervals.
//! The first is twice the time of the key's last load, and at least 60 ms:
//!
//! ```text
//! ms       0    60       180             420                             900
//! loader   1    2        3               4                               everyone
//! ```
//!
//! The times count from the first nil, so a reader that comes after a turn does not wait for it. If a whole round passes
//! with fewer loaders, the next nil begins another. Once four have set nothing, nobody waits until the key is written.

use super::LeaseRequest;

const TURNS: usize = 4;
const INTERVAL_MS_MIN: u64 = 60;

/// When the turn after this many loaders comes, counted from the start of the round.
fn turn_ms(loaders: usize, request: &LeaseRequest, usual_ms: Option<u64>) -> u64 {
    let first_ms = INTERVAL_MS_MIN.max(2 * usual_ms.unwrap_or(0));
    request.wait_ms.min(first_ms * ((1 << loaders.min(TURNS)) - 1))
}

/// How many have had their turn after this time, if the time of the key's last load is unknown.
pub(super) fn loaders_within(elapsed_ms: u64) -> u64 {
    (0..TURNS).filter(|turn| INTERVAL_MS_MIN * ((1 << turn) - 1) <= elapsed_ms).count() as u64
}

/// Times are milliseconds of a monotonic clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Turns {
    /// The connections of the first loaders of this round.
    loaders: Vec<u64>,
    since_ms: Option<u64>,
    /// The number of loaders in earlier rounds.
    earlier: usize,
}

impl Turns {
    /// How long a reader waits for the next turn. `usual_ms` is the time of the key's last load.
    pub(super) fn wait_ms(&self, now_ms: u64, request: &LeaseRequest, usual_ms: Option<u64>) -> u64 {
        let elapsed_ms = now_ms.saturating_sub(self.since_ms.unwrap_or(now_ms));
        if request.is_gradual {
            turn_ms(self.loaders.len(), request, usual_ms).saturating_sub(elapsed_ms)
        } else if self.is_exhausted() && elapsed_ms >= request.wait_ms {
            0
        } else {
            request.wait_ms
        }
    }

    pub(super) fn add_loader(&mut self, connection: u64, now_ms: u64, request: &LeaseRequest, usual_ms: Option<u64>) {
        let round_ms = if request.is_gradual { turn_ms(TURNS, request, usual_ms) } else { request.lease_ms };
        if !self.is_exhausted() && self.since_ms.is_none_or(|since_ms| now_ms >= since_ms + round_ms) {
            self.earlier += self.loaders.len();
            self.loaders.clear();
            self.since_ms = Some(now_ms);
        }
        // The last place is for the latest loader.
        self.loaders.truncate(TURNS);
        self.loaders.push(connection);
    }

    /// Ends the round if it is in its last interval.
    pub(super) fn end_last_wait(&mut self, now_ms: u64, request: &LeaseRequest, usual_ms: Option<u64>) {
        // A short `lease-wait-max` cuts the last intervals off.
        let last_ms = turn_ms(TURNS - 1, request, usual_ms).min(request.wait_ms / 2);
        let is_last = |since_ms: u64| now_ms >= since_ms + last_ms;
        if request.is_gradual && self.loaders.len() >= TURNS && self.since_ms.is_some_and(is_last) {
            self.since_ms = Some(now_ms.saturating_sub(turn_ms(TURNS, request, usual_ms)));
        }
    }

    /// A loader has given up, so its turn goes to the next reader.
    pub(super) fn remove_loader(&mut self, connection: u64) {
        if let Some(at) = self.loaders.iter().position(|loader| *loader == connection) {
            self.loaders.remove(at);
        }
    }

    /// How many of the loaders use this connection.
    pub(super) fn loads_of(&self, connection: u64) -> usize {
        self.loaders.iter().filter(|loader| **loader == connection).count()
    }

    fn is_exhausted(&self) -> bool {
        self.earlier + self.loaders.len() >= TURNS
    }
}
