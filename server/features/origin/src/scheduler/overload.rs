//! Tells a lasting overload from a burst, and keeps the queue short while it lasts.
//!
//! A long queue lets a burst pass without errors. In lasting overload it gains nothing: each request waits as long as it may, its
//! client may have left, and one key of a command is loaded while the next runs out of time. As in CoDel, the queue is therefore
//! cut short once it has kept overflowing, or many readers have kept giving up. Its length alone proves nothing: a pool of patient
//! workers keeps it long, and loses no read.

use std::time::Duration;
use tokio::time::Instant;

/// An overload is lasting once requests have been refused for this long.
const ONSET: Duration = Duration::from_millis(500);
/// It is over when none has been refused for this long, besides the time of two requests.
const CALM: Duration = Duration::from_secs(1);
/// The short queue holds this many requests for each connection, or as many as take this time.
const ROUNDS: usize = 2;
pub(super) const DELAY: Duration = Duration::from_millis(100);
/// Readers that give up count as refusals once they are more than one in this many requests, and more than a few.
const DEPARTURE_WEIGHT: u32 = 5;
const DEPARTURE_SCORE_MAX: u32 = 4 * DEPARTURE_WEIGHT;

/// The readers of a request have given up.
#[derive(Clone, Copy)]
pub(crate) struct Departure {
    /// Equal for the requests of one command, which count once.
    pub(crate) batch: Instant,
    /// How long the readers have waited.
    pub(crate) patience: Duration,
    /// How long before the request's deadline they have left.
    pub(crate) time_left: Duration,
}

#[derive(Default)]
pub(super) struct Overload {
    /// The first and the last refusal.
    refusals: Option<(Instant, Instant)>,
    /// The last batch, and whether it was admitted.
    batch: Option<(Instant, bool)>,
    /// Rises by [`DEPARTURE_WEIGHT`] with each batch whose readers give up, and falls by one with each new batch.
    departure_score: u32,
    departed_batch: Option<Instant>,
    /// The last departure, while there are many.
    typical_departure: Option<Departure>,
    /// When a request has last found no free connection.
    last_wait: Option<Instant>,
}

impl Overload {
    /// `slow` is the time that a request takes at most.
    pub(super) fn note_refusal(&mut self, slow: Duration, now: Instant) {
        self.end_if_calm(slow, now);
        self.refusals = Some((self.refusals.map_or(now, |(first, _)| first), now));
    }

    pub(super) fn note_departure(&mut self, departure: Departure, slow: Duration, now: Instant) {
        if self.departed_batch.replace(departure.batch) == Some(departure.batch) {
            return;
        }
        self.departure_score = DEPARTURE_SCORE_MAX.min(self.departure_score + DEPARTURE_WEIGHT);
        if self.departure_score == DEPARTURE_SCORE_MAX {
            self.note_refusal(slow, now);
            self.typical_departure = Some(departure);
        }
    }

    /// How long before a request's deadline its readers will probably give up.
    pub(super) fn unawaited(&self) -> Duration {
        self.typical_departure.map_or(Duration::ZERO, |departure| departure.time_left)
    }

    /// Notes a new request. A mere burst also makes readers give up, and the next one must not find the short queue. So an overload
    /// with such readers ends once nobody has had to wait for a while.
    pub(super) fn note_arrival(&mut self, must_wait: bool, slow: Duration, now: Instant) {
        if must_wait {
            self.last_wait = Some(now);
        } else if self.typical_departure.is_some() && self.last_wait.is_some_and(|last| now - last > ONSET + slow) {
            *self = Overload::default();
        }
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
        let rounds_in = |time: Duration| (time.as_micros() / slow.as_micros().max(1)) as usize;
        let mut rounds = ROUNDS.max(rounds_in(DELAY));
        if let Some(Departure { patience, .. }) = self.typical_departure {
            // `slow` is zero if no request has ended in all the time that readers have waited.
            let awaited_rounds = if slow.is_zero() { 0 } else { rounds_in(patience.saturating_sub(slow)) };
            rounds = rounds.min(awaited_rounds.max(1));
        }
        let is_admitted = !is_lasting || !has_more_than(rounds);
        self.departure_score = self.departure_score.saturating_sub(1);
        self.batch = Some((batch, is_admitted));
        is_admitted
    }

    fn end_if_calm(&mut self, slow: Duration, now: Instant) {
        if self.refusals.is_some_and(|(_, last)| now - last > CALM + slow * 2) {
            self.refusals = None;
            self.typical_departure = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_finds_the_long_queue_if_nobody_has_waited_since_readers_gave_up() {
        let slow = Duration::from_millis(250);
        for keeps_waiting in [false, true] {
            let start = Instant::now();
            let at = |tenths: u64| start + Duration::from_millis(100 * tenths);
            let mut overload = Overload::default();
            for now in (0..10).map(at) {
                overload.note_arrival(true, slow, now);
                let departure = Departure { batch: now, patience: Duration::from_millis(600), time_left: slow };
                overload.note_departure(departure, slow, now);
            }
            for now in (10..20).map(at) {
                overload.note_arrival(keeps_waiting, slow, now);
            }
            assert_eq!(overload.admits(at(20), slow, at(20), |_| true), !keeps_waiting);
        }
    }
}
