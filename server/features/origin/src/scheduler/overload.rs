//! Tells a lasting overload from a burst, and keeps the queue short while it lasts.
//!
//! A long queue lets a burst pass without errors. In lasting overload it gains nothing: each request waits as long as it may, its
//! client may have left, and one key of a command is loaded while the next runs out of time. As in CoDel, the queue is therefore
//! cut short once it has kept overflowing.

use std::time::Duration;
use tokio::time::Instant;

/// An overload is lasting once requests have been refused for this long.
const ONSET: Duration = Duration::from_millis(500);
/// It is over when none has been refused for this long, besides the time of two requests.
const CALM: Duration = Duration::from_secs(1);
/// The short queue holds this many requests for each connection, or as many as take this time.
const ROUNDS: u32 = 2;
const DELAY: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Overload {
    /// The first and the last refusal.
    refusals: Option<(Instant, Instant)>,
    /// The last batch, and whether it was admitted.
    batch: Option<(Instant, bool)>,
}

impl Overload {
    /// `slow` is the time that a request takes at most.
    pub(super) fn note_refusal(&mut self, slow: Duration, now: Instant) {
        self.end_if_calm(slow, now);
        self.refusals = Some((self.refusals.map_or(now, |(first, _)| first), now));
    }

    /// Whether a request may wait. `has_more_than` tells whether the queue is longer than a number of requests for each connection.
    /// All requests of a batch share the fate of its first, since a command fails with any of its keys.
    pub(super) fn admits(
        &mut self,
        batch: Instant,
        slow: Duration,
        now: Instant,
        has_more_than: impl Fn(usize) -> bool,
    ) -> bool {
        if let Some((last, is_admitted)) = self.batch
            && last == batch
        {
            return is_admitted;
        }
        self.end_if_calm(slow, now);
        let is_lasting = self.refusals.is_some_and(|(first, last)| last - first >= ONSET);
        let rounds = u128::from(ROUNDS).max(DELAY.as_micros() / slow.as_micros().max(1));
        let is_admitted = !is_lasting || !has_more_than(rounds as usize);
        self.batch = Some((batch, is_admitted));
        is_admitted
    }

    fn end_if_calm(&mut self, slow: Duration, now: Instant) {
        self.refusals.take_if(|(_, last)| now - *last > CALM + slow * 2);
    }
}
