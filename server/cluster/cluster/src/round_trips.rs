//! An estimate of the time until another node answers.

use std::time::Duration;

const SAMPLES: usize = 8;

/// The latest round trips.
#[derive(Clone, Copy, Debug, Default)]
pub struct RoundTrips {
    samples: [Duration; SAMPLES],
    next: usize,
}

impl RoundTrips {
    pub fn add(&mut self, sample: Duration) {
        self.samples[self.next] = sample;
        self.next = (self.next + 1) % SAMPLES;
    }

    /// The third longest of the last eight, so that one pause of a process changes nothing.
    pub fn estimate(&self) -> Duration {
        let mut sorted = self.samples;
        sorted.sort_unstable();
        sorted[SAMPLES - 3]
    }
}
