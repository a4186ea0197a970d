//! Samples frequent events, so that counting them costs next to nothing.
//!
//! A few events are counted exactly. Of the others, one in 128 is sampled and counts 128 times. If there are very many,
//! fewer are sampled, so that the cost has a limit. A thread that skips an event only decrements a number.

use super::policy::lfu::random;
use std::cell::Cell;

/// How many events a sampled one stands for, at least and at most.
const INTERVAL_MIN: u16 = 128;
const INTERVAL_MAX: u16 = 4096;

/// The number of samples between two calls of [`refill`] after which the interval doubles. It limits the cost to a few
/// thousandths of a core.
const SAMPLES_MAX: u32 = 256;

/// Events that are counted exactly after a quiet time.
const EXACT_MAX: u32 = 256;

/// How many of them become available again with each call of [`refill`], on a busy thread and on a quiet one. A quiet
/// thread has time to count, and would get too few samples for an estimate.
const EXACT_REFILL: u32 = 1;
const EXACT_REFILL_QUIET: u32 = 16;

/// Selects events of one kind on one thread.
pub struct EventSampler {
    /// Events to skip before the next one is sampled.
    skip: Cell<u32>,
    /// Events that can still be counted exactly.
    exact: Cell<u32>,
    /// How many events the next sample stands for.
    interval: Cell<u16>,
    /// The number of samples since the interval changed, or since the last refill.
    samples: Cell<u32>,
}

thread_local! {
    static REQUESTS: EventSampler = const { EventSampler::new() };
    static EVENTS: [EventSampler; 4] = const { [const { EventSampler::new() }; 4] };
}

/// The events that are sampled beside requests, each by itself.
#[derive(Clone, Copy)]
pub(crate) enum SampledEvent {
    /// An expiry or an eviction.
    Removal,
    Miss,
    Load,
    /// An increment, a refused `NX` or a renewed TTL.
    Use,
}

impl EventSampler {
    const fn new() -> EventSampler {
        EventSampler {
            skip: Cell::new(0),
            exact: Cell::new(EXACT_MAX),
            interval: Cell::new(INTERVAL_MIN),
            samples: Cell::new(0),
        }
    }

    /// Samples an event. Returns how many events it stands for.
    fn sample(&self) -> u16 {
        let exact = self.exact.get();
        if exact > 1 {
            self.exact.set(exact - 1);
            return 1;
        }
        self.exact.set(0);
        let weight = if exact == 1 { 1 } else { self.interval.get() };
        self.samples.set(self.samples.get() + 1);
        if self.samples.get() == SAMPLES_MAX {
            self.samples.set(0);
            self.interval.set((self.interval.get() * 2).min(INTERVAL_MAX));
        }
        self.skip.set(gap(random(), self.interval.get()));
        weight
    }

    fn refill(&self) {
        let samples = self.samples.replace(0);
        if samples < SAMPLES_MAX / 4 {
            self.interval.set((self.interval.get() / 2).max(INTERVAL_MIN));
        }
        // The last exact event is among the samples.
        let added = if samples <= 1 { EXACT_REFILL_QUIET } else { EXACT_REFILL };
        self.exact.set((self.exact.get() + added).min(EXACT_MAX));
        self.skip.set(0);
    }
}

/// The number of events between two samples. It has a geometric distribution, so that each event has the same chance
/// and a gap can be abandoned at any time.
fn gap(random: u64, interval: u16) -> u32 {
    let uniform = ((random >> 11) + 1) as f64 / (1u64 << 53) as f64;
    (uniform.ln() / (1.0 - 1.0 / f64::from(interval)).ln()) as u32
}

/// The number of requests that this thread runs before the next one that is sampled.
#[inline(always)]
pub fn requests_to_skip() -> usize {
    REQUESTS.with(|sampler| sampler.skip.get() as usize)
}

/// Reports that the thread has run some of these requests.
#[inline(always)]
pub fn skip_requests(count: usize) {
    REQUESTS.with(|sampler| sampler.skip.set(sampler.skip.get().saturating_sub(count as u32)));
}

/// Samples the next request. Returns how many requests it stands for.
pub fn sample_request() -> u16 {
    REQUESTS.with(EventSampler::sample)
}

/// Decides whether an event is sampled. Returns how many it stands for, 0 if it is not.
#[inline]
pub(crate) fn weight(event: SampledEvent) -> u16 {
    EVENTS.with(|samplers| {
        let sampler = &samplers[event as usize];
        match sampler.skip.get() {
            0 => sampler.sample(),
            skip => {
                sampler.skip.set(skip - 1);
                0
            }
        }
    })
}

/// Lets this thread count more events exactly. Called about 20 times a second.
pub fn refill() {
    REQUESTS.with(EventSampler::refill);
    EVENTS.with(|samplers| samplers.iter().for_each(EventSampler::refill));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Counts this many events, with a refill after every `refill_every`.
    fn count(sampler: &EventSampler, events: u32, refill_every: u32) -> u32 {
        let mut counted = 0;
        for event in 1..=events {
            match sampler.skip.get() {
                0 => counted += u32::from(sampler.sample()),
                skip => sampler.skip.set(skip - 1),
            }
            if event.is_multiple_of(refill_every) {
                sampler.refill();
            }
        }
        counted
    }

    #[test]
    fn few_events_are_counted_exactly() {
        let sampler = EventSampler::new();
        assert_eq!(count(&sampler, EXACT_MAX, u32::MAX), EXACT_MAX);
        (0..EXACT_MAX).for_each(|_| sampler.refill());
        assert_eq!(count(&sampler, 10_000, EXACT_REFILL_QUIET), 10_000);
    }

    #[test]
    fn counts_are_exact_again_after_a_burst() {
        let sampler = EventSampler::new();
        count(&sampler, 100_000, 10_000);
        sampler.refill();
        // That is 300 events a second.
        assert_eq!(count(&sampler, 10_000, 15), 10_000);
    }

    #[test]
    fn the_number_of_samples_is_limited() {
        let sampler = EventSampler::new();
        let mut samples = 0;
        for event in 0..10_000_000 {
            match sampler.skip.get() {
                0 => samples += u32::from(sampler.sample() > 1),
                skip => sampler.skip.set(skip - 1),
            }
            if event % 100_000 == 0 {
                sampler.refill();
            }
        }
        assert!(samples < 100 * 2 * SAMPLES_MAX, "{samples}");
    }

    #[test]
    fn many_events_are_estimated_without_bias() {
        crate::policy::lfu::seed(7);
        // Refills cut gaps short, which must not change the result.
        for refill_every in [20, 100, 1_000, 20_000, 100_000] {
            let counted = count(&EventSampler::new(), 8_000_000, refill_every);
            assert!((7_760_000..8_240_000).contains(&counted), "{counted} with a refill after {refill_every}");
        }
    }
}
