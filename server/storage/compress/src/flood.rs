//! Detects floods: more writes than one compressor can follow, whose values are evicted unread. Compressing them would
//! multiply the node's CPU time for nothing.

use std::time::{Duration, Instant};

/// One thread cannot compress more values per second.
const WRITES_PER_SECOND_MIN: f64 = 150_000.0;

/// The rate of writes is measured over this long, and a flood counts as going on for that long after it was last seen.
const WINDOW: Duration = Duration::from_millis(20);
const HOLD: Duration = Duration::from_millis(500);

/// What a node has served so far.
#[derive(Clone, Copy)]
pub struct Traffic {
    pub writes: u64,
    pub hits: u64,
    /// Keys from a backup or another node. They have fitted before, so they are no flood at any rate.
    pub restores: u64,
}

/// See the module documentation.
#[derive(Default)]
pub struct FloodDetector {
    /// The start of the present window, and the traffic until then.
    window: Option<(Instant, Traffic)>,
    /// Whether a window has ended, so that the rate is known.
    has_rate: bool,
    last_flood: Option<Instant>,
}

impl FloodDetector {
    /// Leaves out time in which writers have compressed. The rate is the one that they would reach without that.
    pub fn discount(&mut self, time: Duration) {
        if let Some((start, _)) = &mut self.window {
            *start += time;
        }
    }

    /// Whether there is a flood. `None` until the rate is known.
    pub fn update(&mut self, now: Instant, traffic: impl FnOnce() -> Traffic) -> Option<bool> {
        if self.window.is_none_or(|(start, _)| now - start >= WINDOW) {
            let traffic = traffic();
            if let Some((start, before)) = self.window.replace((now, traffic)) {
                let writes = traffic.writes.saturating_sub(before.writes);
                let is_fast = writes as f64 > WRITES_PER_SECOND_MIN * (now - start).as_secs_f64();
                if traffic.restores != before.restores {
                    self.last_flood = None;
                } else if is_fast && traffic.hits.saturating_sub(before.hits) < writes {
                    self.last_flood = Some(now);
                }
                self.has_rate = true;
            }
        }
        self.has_rate.then(|| self.last_flood.is_some_and(|last| now - last < HOLD))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_has_many_writes_few_hits_and_no_restore() {
        let (mut floods, start) = (FloodDetector::default(), Instant::now());
        for (ms, compressed_ms, writes, hits, restores, expected) in [
            (0, 0, 0, 0, 0, None),
            (100, 0, 5_000, 0, 0, Some(false)),
            (200, 0, 55_000, 90_000, 0, Some(false)),
            (300, 0, 105_000, 90_000, 0, Some(true)),
            // A short gap does not end it.
            (400, 0, 105_000, 90_000, 0, Some(true)),
            (900, 0, 105_000, 0, 0, Some(false)),
            (1000, 75, 110_000, 0, 0, Some(true)),
            (1100, 0, 160_000, 0, 50_000, Some(false)),
        ] {
            floods.discount(Duration::from_millis(compressed_ms));
            let now = start + Duration::from_millis(ms);
            assert_eq!(floods.update(now, || Traffic { writes, hits, restores }), expected, "at {ms} ms");
        }
    }
}
