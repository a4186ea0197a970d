//! The circuit breakers of an origin: which loads are refused after failures. It has no access to a clock.
//!
//! A failure is blamed on the smallest part that explains it. With N for `circuit-breaker`:
//!
//! | Failures in a row | Suspended |
//! |---|---|
//! | N of one key | that key |
//! | 2N of different keys that were requested together | the rest of that batch |
//! | 2N of different keys of a source, of which one batch counts for N/2 at most | the source |
//! | of 2N different sources | those sources |
//! | N of the connection | the origin |
//!
//! What is suspended gets one probe per interval, and any answer ends the suspension. A key that has failed lately says
//! nothing about the others: its failures are no further evidence, and its probes do not use up their turn.

use crate::error::FailureKind;
use crate::source::SourceId;
use larder_base::hash::ProcessHasher;
use std::collections::{HashMap, HashSet, VecDeque};
use std::time::Duration;
use tokio::time::Instant;

/// How many failed or cancelled keys of a source are remembered, and for how long after the next probe of a failed one is due.
const FAILED_KEYS_MAX: usize = 1024;
const FAILED_KEY_TIME: Duration = Duration::from_secs(60);
/// The longest `Retry-After` that suspends loads.
const HOLD_MAX: Duration = Duration::from_secs(300);

/// The settings of a breaker.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BreakerTerms {
    pub(crate) failures_max: u32,
    pub(crate) probe_interval: Duration,
}

impl BreakerTerms {
    /// The number of different keys or sources whose failures show that all of them fail.
    fn evidence_needed(self) -> u32 {
        self.failures_max.saturating_mul(2)
    }

    fn is_due(self, last: Option<Instant>, now: Instant) -> bool {
        last.is_none_or(|last| now.saturating_duration_since(last) >= self.probe_interval)
    }
}

/// A request to the origin, with its retries.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) source: SourceId,
    /// A hash of the key, or of all keys of a bulk query.
    pub(crate) key: u64,
    /// Equal for the keys of one command or pipeline.
    pub(crate) batch: Instant,
    pub(crate) terms: BreakerTerms,
}

/// What a `Retry-After` suspends, and until when.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hold {
    Key(Instant),
    Source(Instant),
}

impl Hold {
    /// A wait that outlasts the load concerns the source, since its other loads could not sit it out either.
    pub(crate) fn new(wait: Duration, deadline: Instant, now: Instant) -> Hold {
        let until = now + wait.min(HOLD_MAX);
        if wait >= deadline.saturating_duration_since(now) { Hold::Source(until) } else { Hold::Key(until) }
    }
}

/// Why a load is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Suspension {
    Key,
    Source,
    Origin,
    RetryAfter,
}

impl Suspension {
    pub(crate) fn text(self) -> &'static str {
        match self {
            Suspension::Key => "of this key",
            Suspension::Source => "of this rule",
            Suspension::Origin => "of this origin",
            Suspension::RetryAfter => "the origin has sent Retry-After",
        }
    }
}

/// When a request last began or failed: any one, and one for a key that had not failed before.
#[derive(Default)]
struct Probes {
    last: Option<Instant>,
    last_of_new_key: Option<Instant>,
}

impl Probes {
    fn is_due(&self, is_repeat: bool, terms: BreakerTerms, now: Instant) -> bool {
        terms.is_due(if is_repeat { self.last } else { self.last_of_new_key }, now)
    }

    fn note(&mut self, is_repeat: bool, now: Instant) {
        self.last = Some(now);
        if !is_repeat {
            self.last_of_new_key = Some(now);
        }
    }
}

struct FailedKey {
    failures: u32,
    /// When its last request began or failed.
    last: Instant,
    /// [`SourceHealth::answers`] at its first failure.
    answers: u64,
    held_until: Option<Instant>,
}

/// The failures of a source since its last answer.
#[derive(Default)]
struct Streak {
    /// Without those of keys that had failed before that answer.
    failures: u32,
    /// Whether `failures` has reached `circuit-breaker`. Retries end, and the breaker is reported as open.
    is_tripped: bool,
    /// The failures that count towards the suspension of all keys.
    evidence: u32,
    /// The batch of the last new key that failed, and how many of its keys have.
    batch: Option<(Instant, u32)>,
    /// The requests that were cancelled for lack of readers. They are no failures.
    cancels: u32,
    probes: Probes,
}

impl Streak {
    fn failures_of(&self, batch: Instant) -> u32 {
        self.batch.filter(|(last, _)| *last == batch).map_or(0, |(_, failures)| failures)
    }
}

#[derive(Default)]
struct SourceHealth {
    answers: u64,
    streak: Streak,
    failed_keys: HashMap<u64, FailedKey, ProcessHasher>,
    /// The keys whose last request was cancelled, the oldest first.
    cancelled_keys: VecDeque<u64>,
    held_until: Option<Instant>,
}

impl SourceHealth {
    fn failed_key(&self, attempt: &Attempt, now: Instant) -> Option<&FailedKey> {
        let time = attempt.terms.probe_interval.saturating_add(FAILED_KEY_TIME);
        let is_recent = |key: &&FailedKey| now.saturating_duration_since(key.last) < time || key.held_until > Some(now);
        self.failed_keys.get(&attempt.key).filter(is_recent)
    }

    fn is_open(&self, terms: BreakerTerms) -> bool {
        self.streak.evidence >= terms.evidence_needed()
    }

    fn check(&self, attempt: &Attempt, now: Instant) -> Result<(), Suspension> {
        let terms = attempt.terms;
        let key = self.failed_key(attempt, now);
        if self.held_until.max(key.and_then(|key| key.held_until)) > Some(now) {
            return Err(Suspension::RetryAfter);
        }
        if key.is_some_and(|key| key.failures >= terms.failures_max && !terms.is_due(Some(key.last), now)) {
            return Err(Suspension::Key);
        }
        let is_failing = self.is_open(terms) || self.streak.failures_of(attempt.batch) >= terms.evidence_needed();
        if is_failing && !self.streak.probes.is_due(key.is_some(), terms, now) {
            return Err(Suspension::Source);
        }
        Ok(())
    }

    fn record_failure(&mut self, attempt: &Attempt, now: Instant) {
        let is_repeat = self.failed_key(attempt, now).is_some();
        if !is_repeat {
            self.failed_keys.remove(&attempt.key);
            self.make_room();
            let of_batch = self.streak.failures_of(attempt.batch).saturating_add(1);
            self.streak.batch = Some((attempt.batch, of_batch));
            if of_batch <= attempt.terms.failures_max.div_ceil(2) {
                self.streak.evidence = self.streak.evidence.saturating_add(1);
            }
        }
        let first = FailedKey { failures: 0, last: now, answers: self.answers, held_until: None };
        let key = self.failed_keys.entry(attempt.key).or_insert(first);
        key.failures = key.failures.saturating_add(1);
        key.last = now;
        if key.answers == self.answers {
            self.streak.failures = self.streak.failures.saturating_add(1);
            self.streak.is_tripped = self.streak.failures >= attempt.terms.failures_max;
        }
        self.streak.probes.note(is_repeat, now);
    }

    fn make_room(&mut self) {
        if self.failed_keys.len() >= FAILED_KEYS_MAX
            && let Some(oldest) = self.failed_keys.iter().min_by_key(|(_, key)| key.last).map(|(hash, _)| *hash)
        {
            self.failed_keys.remove(&oldest);
        }
    }
}

/// What is known about the failures of an origin, its sources and their keys.
#[derive(Default)]
pub(crate) struct Health {
    sources: HashMap<SourceId, SourceHealth, ProcessHasher>,
    /// The failures to connect since a connection last worked.
    connection_failures: u32,
    /// The sources of which a new key has failed since the origin's last answer.
    failing_sources: HashSet<SourceId>,
    probes: Probes,
}

impl Health {
    /// Forgets all other sources.
    pub(crate) fn retain(&mut self, sources: &HashSet<SourceId>) {
        self.sources.retain(|id, _| sources.contains(id));
        self.failing_sources.retain(|id| sources.contains(id));
    }

    /// Whether the key has failed lately.
    pub(crate) fn is_repeat(&self, attempt: &Attempt, now: Instant) -> bool {
        self.sources.get(&attempt.source).is_some_and(|source| source.failed_key(attempt, now).is_some())
    }

    /// Whether the last request of a source has failed.
    pub(crate) fn is_failing(&self, source: SourceId) -> bool {
        self.sources.get(&source).is_some_and(|source| source.streak.failures > 0)
    }

    /// Whether the breaker of a source is reported as open. Keys that have not failed may still be tried.
    pub(crate) fn is_suspended(&self, source: SourceId, now: Instant) -> bool {
        self.sources.get(&source).is_some_and(|source| source.streak.is_tripped || source.held_until > Some(now))
    }

    /// Whether the breaker of the origin as a whole is open.
    pub(crate) fn is_open(&self, terms: BreakerTerms) -> bool {
        self.connection_failures >= terms.failures_max || self.failing_sources.len() >= terms.evidence_needed() as usize
    }

    /// A source that has not failed is only affected by failures of the connection.
    fn is_open_for(&self, attempt: &Attempt) -> bool {
        self.connection_failures >= attempt.terms.failures_max
            || self.is_open(attempt.terms) && self.failing_sources.contains(&attempt.source)
    }

    /// Whether a probe would probably fail even if the origin as a whole has recovered.
    fn is_poor_probe(&self, attempt: &Attempt, now: Instant) -> bool {
        self.is_repeat(attempt, now) || self.sources.get(&attempt.source).is_some_and(|it| it.is_open(attempt.terms))
    }

    /// Whether a request may be sent now.
    pub(crate) fn check(&self, attempt: &Attempt, now: Instant) -> Result<(), Suspension> {
        if self.is_open_for(attempt) && !self.probes.is_due(self.is_poor_probe(attempt, now), attempt.terms, now) {
            return Err(Suspension::Origin);
        }
        self.sources.get(&attempt.source).map_or(Ok(()), |source| source.check(attempt, now))
    }

    /// Like [`Health::check`], for a request that is sent if it may be. A probe uses up its turn.
    pub(crate) fn begin(&mut self, attempt: &Attempt, now: Instant) -> Result<(), Suspension> {
        self.check(attempt, now)?;
        let is_poor_probe = self.is_poor_probe(attempt, now);
        self.probes.note(is_poor_probe, now);
        let is_repeat = self.is_repeat(attempt, now);
        if let Some(source) = self.sources.get_mut(&attempt.source) {
            source.streak.probes.note(is_repeat, now);
            if is_repeat && let Some(key) = source.failed_keys.get_mut(&attempt.key) {
                key.last = now;
            }
        }
        Ok(())
    }

    /// Whether a request that has just failed may be repeated. Probes are not.
    pub(crate) fn may_retry(&self, attempt: &Attempt, now: Instant) -> bool {
        let key = self.sources.get(&attempt.source).and_then(|source| source.failed_key(attempt, now));
        !self.is_open_for(attempt)
            && !self.is_suspended(attempt.source, now)
            && key.is_none_or(|key| key.failures < attempt.terms.failures_max)
    }

    /// Whether a running request without readers may be cancelled.
    ///
    /// A key's second request runs to its end, or impatient clients would never get a slow key. So do those of a source that
    /// has stopped answering, since its breaker learns only from their results.
    pub(crate) fn may_cancel(&self, attempt: &Attempt) -> bool {
        self.sources.get(&attempt.source).is_none_or(|source| {
            source.streak.failures == 0
                && source.streak.cancels < attempt.terms.evidence_needed()
                && !source.cancelled_keys.contains(&attempt.key)
        })
    }

    pub(crate) fn record_cancel(&mut self, attempt: &Attempt) {
        let source = self.sources.entry(attempt.source).or_default();
        source.streak.cancels += 1;
        if source.cancelled_keys.len() == FAILED_KEYS_MAX {
            source.cancelled_keys.pop_front();
        }
        source.cancelled_keys.push_back(attempt.key);
    }

    /// Records how a request has ended, after its retries.
    pub(crate) fn record(&mut self, attempt: &Attempt, failure: Option<FailureKind>, now: Instant) {
        let is_poor_probe = self.is_poor_probe(attempt, now);
        let is_repeat = self.is_repeat(attempt, now);
        let source = self.sources.entry(attempt.source).or_default();
        let Some(kind) = failure.filter(|kind| kind.is_outage()) else {
            source.answers += 1;
            source.streak = Streak::default();
            source.failed_keys.remove(&attempt.key);
            source.cancelled_keys.retain(|key| *key != attempt.key);
            self.connection_failures = 0;
            self.failing_sources.clear();
            return;
        };
        self.probes.note(is_poor_probe, now);
        if kind.is_of_connection() {
            self.connection_failures = self.connection_failures.saturating_add(1);
            return;
        }
        // Unlike silence, a refusal shows that the connection works.
        if kind == FailureKind::Unavailable {
            self.connection_failures = 0;
        }
        if !is_repeat {
            self.failing_sources.insert(attempt.source);
        }
        source.record_failure(attempt, now);
    }

    /// Obeys the `Retry-After` of a failure that has been recorded.
    pub(crate) fn hold(&mut self, attempt: &Attempt, hold: Hold) {
        let source = self.sources.entry(attempt.source).or_default();
        match hold {
            Hold::Source(until) => source.held_until = source.held_until.max(Some(until)),
            Hold::Key(until) => {
                if let Some(key) = source.failed_keys.get_mut(&attempt.key) {
                    key.held_until = Some(until);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use FailureKind::{Query, Timeout, Unavailable, Unreachable};
    use std::ops::Range;

    const SECOND: Duration = Duration::from_secs(1);

    struct Test {
        health: Health,
        now: Instant,
        terms: BreakerTerms,
    }

    impl Test {
        fn new() -> Test {
            let terms = BreakerTerms { failures_max: 5, probe_interval: SECOND };
            Test { health: Health::default(), now: Instant::now(), terms }
        }

        fn attempt(&self, source: u64, key: u64) -> Attempt {
            Attempt { source: SourceId(source), key, batch: self.now, terms: self.terms }
        }

        /// Requests keys with one command. Returns how many reach the origin.
        fn batch(&mut self, source: u64, keys: Range<u64>, failure: Option<FailureKind>) -> usize {
            self.now += Duration::from_micros(1);
            let mut sent = 0;
            for key in keys {
                let attempt = self.attempt(source, key);
                if self.health.begin(&attempt, self.now).is_ok() {
                    self.health.record(&attempt, failure, self.now);
                    sent += 1;
                }
            }
            sent
        }

        /// Requests keys with one command each.
        fn each(&mut self, source: u64, keys: Range<u64>, failure: Option<FailureKind>) -> usize {
            keys.map(|key| self.batch(source, key..key + 1, failure)).sum()
        }

        fn check(&self, source: u64, key: u64) -> Result<(), Suspension> {
            self.health.check(&self.attempt(source, key), self.now)
        }
    }

    #[test]
    fn one_batch_of_bad_keys_suspends_no_other_key() {
        for (bad, sent) in [(5, 5), (1000, 10)] {
            let mut test = Test::new();
            assert_eq!(test.batch(0, 0..bad, Some(Unavailable)), sent);
            assert_eq!(test.batch(0, 5000..5010, None), 10);
            assert!(!test.health.is_suspended(SourceId(0), test.now));
        }
    }

    #[test]
    fn cancellations_spare_a_repeated_key_and_a_silent_source() {
        let mut test = Test::new();
        let cancel = |test: &mut Test, keys: Range<u64>| {
            let mut cancelled = 0;
            for key in keys {
                let attempt = test.attempt(0, key);
                if test.health.may_cancel(&attempt) {
                    test.health.record_cancel(&attempt);
                    cancelled += 1;
                }
            }
            cancelled
        };
        assert_eq!(cancel(&mut test, 0..100), 10);
        assert_eq!(test.each(0, 0..1, None), 1);
        assert_eq!(cancel(&mut test, 1..10), 0);
        assert_eq!(cancel(&mut test, 0..1), 1);
        assert_eq!(test.each(0, 200..201, Some(Timeout)), 1);
        assert_eq!(cancel(&mut test, 300..310), 0);
    }

    #[test]
    fn keys_that_keep_failing_are_suspended_alone() {
        let mut test = Test::new();
        assert_eq!((0..100).map(|_| test.each(0, 0..9, Some(Timeout))).sum::<usize>(), 9 * 5);
        assert_eq!(test.check(0, 0), Err(Suspension::Key));
        assert_eq!(test.each(0, 100..110, None), 10);
        for _ in 0..100 {
            test.now += SECOND;
            assert_eq!([(); 2].map(|()| test.each(0, 0..9, Some(Timeout))), [9, 0]);
            assert!(!test.health.is_suspended(SourceId(0), test.now));
        }
        test.now += SECOND;
        assert_eq!([(); 2].map(|()| test.each(0, 0..9, None)), [9, 9]);
    }

    #[test]
    fn a_source_whose_keys_all_fail_is_suspended_alone() {
        let mut test = Test::new();
        assert_eq!(test.each(0, 0..100, Some(Unavailable)), 10);
        assert_eq!(test.each(1, 0..100, None), 100);
        assert_eq!(test.check(0, 500), Err(Suspension::Source));
        test.now += SECOND;
        assert_eq!(test.each(0, 100..200, Some(Unavailable)), 1);
        test.now += SECOND;
        assert_eq!(test.each(0, 200..300, None), 100);
    }

    #[test]
    fn an_outage_is_noticed_from_large_batches() {
        let mut test = Test::new();
        let sent: usize = (0..50).map(|at| test.batch(0, at * 100..at * 100 + 100, Some(Unavailable))).sum();
        assert_eq!(sent, 31);
    }

    #[test]
    fn bad_keys_do_not_use_up_the_probes() {
        let mut test = Test::new();
        test.each(0, 0..10, Some(Unavailable));
        test.now += SECOND;
        assert_eq!(test.each(0, 0..10, Some(Unavailable)), 1);
        assert_eq!(test.each(0, 100..110, None), 10);
    }

    #[test]
    fn a_probe_that_is_under_way_keeps_others_out() {
        let mut test = Test::new();
        test.each(0, 0..10, Some(Timeout));
        test.now += SECOND;
        let probe = test.attempt(0, 20);
        assert_eq!(test.health.begin(&probe, test.now), Ok(()));
        assert_eq!([0, 21].map(|key| test.check(0, key)), [Err(Suspension::Source); 2]);
        assert!(!test.health.may_retry(&probe, test.now));
    }

    #[test]
    fn failures_of_the_connection_suspend_the_origin() {
        let mut test = Test::new();
        assert_eq!(test.batch(0, 0..100, Some(Unreachable)), 5);
        assert_eq!(test.check(1, 0), Err(Suspension::Origin));
        test.now += SECOND;
        assert_eq!(test.each(1, 0..100, Some(Unreachable)), 1);
        test.now += SECOND;
        assert_eq!(test.each(1, 0..1, Some(Unavailable)), 1);
        assert_eq!(test.each(0, 0..100, None), 100);
    }

    #[test]
    fn many_failing_sources_share_their_probes() {
        let mut test = Test::new();
        let round = |test: &mut Test, key| (0..20).map(|id| test.each(id, key..key + 1, Some(Timeout))).sum::<usize>();
        assert_eq!([0, 1].map(|key| round(&mut test, key)), [20, 0]);
        test.now += SECOND;
        assert_eq!(round(&mut test, 2), 1);
        assert!(test.health.is_open(test.terms));
        assert_eq!(test.each(20, 0..1, None), 1);
        assert!(!test.health.is_open(test.terms));
    }

    #[test]
    fn the_terms_of_the_request_apply() {
        let mut test = Test::new();
        test.terms = BreakerTerms { failures_max: 2, probe_interval: SECOND * 60 };
        assert_eq!(test.each(0, 0..100, Some(Unreachable)), 2);
        test.now += SECOND;
        assert_eq!(test.check(0, 0), Err(Suspension::Origin));
        test.terms.failures_max = 50;
        assert_eq!(test.each(0, 0..100, Some(Unreachable)), 48);
    }

    #[test]
    fn a_refused_query_is_an_answer() {
        assert_eq!(Test::new().each(0, 0..100, Some(Query)), 100);
    }

    #[test]
    fn retry_after_interruptions_the_key_or_the_source_for_a_limited_time() {
        let mut test = Test::new();
        test.each(0, 0..1, Some(Unavailable));
        let attempt = test.attempt(0, 0);
        let deadline = test.now + SECOND * 3;
        test.health.hold(&attempt, Hold::new(SECOND, deadline, test.now));
        assert_eq!([0, 1].map(|key| test.check(0, key)), [Err(Suspension::RetryAfter), Ok(())]);
        test.health.hold(&attempt, Hold::new(Duration::MAX, deadline, test.now));
        test.now += HOLD_MAX - SECOND;
        assert_eq!([0, 1].map(|source| test.check(source, 1)), [Err(Suspension::RetryAfter), Ok(())]);
        test.now += SECOND;
        assert_eq!(test.check(0, 0), Ok(()));
    }

    #[test]
    fn the_number_of_remembered_keys_is_limited() {
        let mut test = Test::new();
        test.terms.failures_max = u32::MAX;
        test.each(0, 0..FAILED_KEYS_MAX as u64 + 10, Some(Timeout));
        assert_eq!(test.health.sources[&SourceId(0)].failed_keys.len(), FAILED_KEYS_MAX);
    }
}
