//! Surveys of what fills the node: entries and bytes by prefix, and the largest keys.
//!
//! A survey starts when a client asks for it. All workers take part: each walks over its share of the stripes, in steps
//! between the requests of its connections. While clients ask all the time, surveys take at most a hundredth of the
//! workers' time.

use larder_store::{AccessContext, KeyspaceUsage, Store, UsageWalk};
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Release};
use std::time::{Duration, Instant};

/// The part of the workers' time that surveys may take: one in this.
const TIME_SHARE: u32 = 100;

/// Time that surveys may take in advance, so that single ones are not delayed.
const DEBT_MAX: Duration = Duration::from_secs(1);

/// The result of a survey.
pub struct FinishedSurvey {
    /// Surveys are numbered from 1.
    number: u64,
    pub finished: Instant,
    pub usage: KeyspaceUsage,
}

pub struct UsageSurvey {
    /// The number of the survey in progress, 0 for none.
    current: AtomicU64,
    state: Mutex<SurveyState>,
}

struct SurveyState {
    /// The number of surveys so far.
    count: u64,
    /// Workers whose part is missing.
    missing: usize,
    collected: KeyspaceUsage,
    last: Option<Arc<FinishedSurvey>>,
    /// The time that surveys have taken in advance, and when that was calculated.
    debt: Duration,
    calculated: Instant,
}

impl Default for UsageSurvey {
    fn default() -> UsageSurvey {
        UsageSurvey {
            current: AtomicU64::new(0),
            state: Mutex::new(SurveyState {
                count: 0,
                missing: 0,
                collected: KeyspaceUsage::default(),
                last: None,
                debt: Duration::ZERO,
                calculated: Instant::now(),
            }),
        }
    }
}

impl UsageSurvey {
    /// Starts a survey, unless one is in progress or the last ones have taken too much time. Returns the number of the
    /// survey to wait for, which may be the last one.
    pub fn request(&self, workers: usize) -> u64 {
        let state = &mut *self.state.lock();
        if self.current.load(Acquire) != 0 {
            return state.count;
        }
        let allowed = state.calculated.elapsed() * workers as u32 / TIME_SHARE;
        state.debt = state.debt.saturating_sub(allowed);
        state.calculated = Instant::now();
        if state.last.is_none() || state.debt < DEBT_MAX {
            state.count += 1;
            state.missing = workers;
            self.current.store(state.count, Release);
        }
        state.count
    }

    /// The last survey that is finished.
    pub fn last(&self) -> Option<Arc<FinishedSurvey>> {
        self.state.lock().last.clone()
    }

    /// The last survey, if it has this number or a later one.
    pub fn finished(&self, number: u64) -> Option<Arc<FinishedSurvey>> {
        self.last().filter(|survey| survey.number >= number)
    }

    /// Adds the part of a worker, and the time that it took.
    fn add(&self, number: u64, usage: KeyspaceUsage, spent: Duration) {
        let state = &mut *self.state.lock();
        state.collected.merge(usage);
        state.debt += spent;
        state.missing -= 1;
        if state.missing == 0 {
            let usage = std::mem::take(&mut state.collected);
            state.last = Some(Arc::new(FinishedSurvey { number, finished: Instant::now(), usage }));
            self.current.store(0, Release);
        }
    }
}

/// A worker's part of the current survey.
#[derive(Default)]
pub struct SurveyPart {
    /// The survey that the worker has started or finished its part of.
    number: u64,
    walk: Option<UsageWalk>,
    spent: Duration,
}

impl SurveyPart {
    /// Whether a survey needs this worker.
    #[inline]
    pub fn is_due(&self, survey: &UsageSurvey) -> bool {
        let current = survey.current.load(Acquire);
        current != 0 && (current != self.number || self.walk.is_some())
    }

    /// Visits some keys of this worker's share of the stripes. Returns how long that took.
    pub fn step(
        &mut self,
        survey: &UsageSurvey,
        store: &Store,
        (worker, workers): (usize, usize),
        context: AccessContext,
    ) -> Duration {
        let current = survey.current.load(Acquire);
        if current != self.number {
            let walk = UsageWalk::of_part(worker, workers);
            *self = SurveyPart { number: current, walk: Some(walk), spent: Duration::ZERO };
        }
        let Some(walk) = &mut self.walk else { return Duration::ZERO };
        let began = Instant::now();
        let has_more = walk.step(store, context);
        let spent = began.elapsed();
        self.spent += spent;
        if !has_more && let Some(walk) = self.walk.take() {
            survey.add(current, walk.usage, self.spent);
        }
        spent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn surveys_pause_after_they_have_taken_much_time() {
        let surveys = UsageSurvey::default();
        let add = |number, millis| surveys.add(number, KeyspaceUsage::default(), Duration::from_millis(millis));
        for number in 1..=2 {
            assert_eq!(surveys.request(2), number);
            assert_eq!(surveys.request(2), number, "a survey in progress is joined");
            add(number, 10);
            assert!(surveys.finished(number).is_none(), "one part is missing");
            add(number, 10);
            assert!(surveys.finished(number).is_some());
        }
        assert_eq!(surveys.request(2), 3);
        add(3, 600_000);
        add(3, 600_000);
        assert_eq!(surveys.request(2), 3, "the last one has to do");
        assert!(surveys.finished(3).is_some());
    }
}
