//! Tells when the copy does not catch up with the source.

use std::fmt;
use std::time::{Duration, Instant};

/// With less lag, the target is close.
pub const LAG_MAX: Duration = Duration::from_secs(1);

/// The backlog rises and falls with each step, so its minimum over this time is compared.
const WINDOW: Duration = Duration::from_secs(5);

/// The state of the copy at one moment.
#[derive(Clone, Copy)]
pub struct BacklogSample {
    pub at: Instant,
    pub lag: Duration,
    /// Changed keys that are not copied yet.
    pub waiting: u64,
    /// The changes that the source has reported, and the keys that were copied, since the start.
    pub reported: u64,
    pub copied: u64,
}

/// The figures of a copy that does not get closer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shortfall {
    lag: Duration,
    waiting: u64,
    reported_per_second: u64,
    copied_per_second: u64,
    source_load_percent: u8,
}

impl fmt::Display for Shortfall {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shortfall { lag, waiting, reported_per_second, copied_per_second, source_load_percent } = self;
        let remedy = if *source_load_percent < 100 { "Raise --source-load" } else { "Choose a quieter time" };
        write!(
            out,
            "the import does not catch up at --source-load {source_load_percent}%: the source reports \
             {reported_per_second} changes a second, {copied_per_second} keys are copied, and {waiting} wait, with a lag \
             of {:.1} s. {remedy}, or let a cutover copy the rest within a longer --pause-max",
            lag.as_secs_f64()
        )
    }
}

pub struct BacklogTrend {
    source_load_percent: u8,
    /// The first sample of the current window, and its smallest backlog. There is none while the target is close.
    window: Option<(BacklogSample, u64)>,
    previous_least: Option<u64>,
}

impl BacklogTrend {
    pub fn new(source_load_percent: u8) -> BacklogTrend {
        BacklogTrend { source_load_percent, window: None, previous_least: None }
    }

    /// Returns the figures at the end of a window in which the backlog has not shrunk.
    pub fn observe(&mut self, sample: BacklogSample) -> Option<Shortfall> {
        if sample.lag < LAG_MAX {
            *self = BacklogTrend::new(self.source_load_percent);
            return None;
        }
        let (first, least) = self.window.get_or_insert((sample, sample.waiting));
        *least = sample.waiting.min(*least);
        let elapsed = sample.at - first.at;
        if elapsed < WINDOW {
            return None;
        }
        let per_second = |count: u64| (count as f64 / elapsed.as_secs_f64()) as u64;
        let shortfall = Shortfall {
            lag: sample.lag,
            waiting: sample.waiting,
            reported_per_second: per_second(sample.reported - first.reported),
            copied_per_second: per_second(sample.copied - first.copied),
            source_load_percent: self.source_load_percent,
        };
        let is_stalled = self.previous_least.replace(*least).is_some_and(|previous| *least >= previous);
        self.window = Some((sample, sample.waiting));
        is_stalled.then_some(shortfall)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The first verdict within a minute, given the lag in seconds and the backlog of each second.
    fn verdict(state: impl Fn(u64) -> (u64, u64)) -> Option<String> {
        let started = Instant::now();
        let mut trend = BacklogTrend::new(25);
        (0..60).find_map(|second| {
            let (lag, waiting) = state(second);
            let at = started + Duration::from_secs(second);
            let lag = Duration::from_secs(lag);
            let sample = BacklogSample { at, lag, waiting, reported: second * 900, copied: second * 400 };
            trend.observe(sample).map(|shortfall| shortfall.to_string())
        })
    }

    #[test]
    fn a_steady_backlog_is_reported_with_figures_and_a_remedy() {
        let text = verdict(|second| (3, 1000 + second % 2 * 1000)).unwrap();
        assert!(text.contains("900 changes a second, 400 keys are copied") && text.contains("Raise --source-load"));
    }

    #[test]
    fn a_shrinking_or_brief_backlog_is_none() {
        assert_eq!(verdict(|second| (second, 100_000 - second * 400)), None);
        assert_eq!(verdict(|second| (second % 8, 1000)), None);
    }
}
