//! Keeps the resident memory of the process near the memory limit, although the store counts only what it allocates.
//!
//! The **overhead** is the resident memory beyond the store's count and beyond what the empty process took. It has
//! three main causes: the allocator rounds sizes up, a few surviving blocks keep a whole allocator page resident, and
//! clients have buffers. It is measured at each tick and after each small growth of the store. The remedies are:
//!
//! 1. The **reserve** lowers the effective limit. Only growth of the store raises it, so the buffer of a request that
//!    stores nothing evicts nothing. Nor does a load raise it: the loader's buffers are gone by the time that keys may be evicted.
//! 2. Eviction does not free a page that has survivors. So when the overhead has risen, a **round** of
//!    [defragmentation](super::defragmenter) begins. The overhead that remains after it is *settled*, and starts no
//!    further round. While it needs a reserve, another round follows once the store has been rewritten.
//! 3. If writes outrun the round, they are **delayed** until it ends, for [`DELAY_MAX`] at most.

use parking_lot::Mutex;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

/// Resident bytes beyond the limit are tolerated up to the limit divided by this, within [`SLACK_BYTES`].
const SLACK_PART: u64 = 8;

/// The bounds of this tolerance. Even on the smallest node, connections, code and stacks take as much when they are
/// first used.
const SLACK_BYTES: RangeInclusive<u64> = 2 << 20..=3 << 20;

/// The reserve exceeds a quarter of the limit only while this many bytes remain. On smaller nodes, most overhead is the
/// process itself, which no eviction reduces.
const UNRESERVED_BYTES_MIN: u64 = 16 << 20;

/// The reserve and the settled overhead fall by this part of the limit in a tick, as 1/n. So buffers that come and go
/// do not start a round each time.
const DECAY_PART: u64 = 512;

/// The measurements while the store grows by its limit.
const MEASUREMENTS_IN_LIMIT: u64 = 128;

/// The longest delay of writes in one round.
const DELAY_MAX: Duration = Duration::from_secs(1);

/// One measurement, in bytes.
#[derive(Clone, Copy)]
pub(super) struct MemorySample {
    pub resident: u64,
    /// What the store counts.
    pub used: u64,
    /// 0 for none.
    pub limit: u64,
}

impl MemorySample {
    /// The overhead that needs no reserve.
    fn tolerance(self) -> u64 {
        self.limit / 64 + (self.limit / SLACK_PART).clamp(*SLACK_BYTES.start(), *SLACK_BYTES.end())
    }

    /// The reserve that makes up for an overhead. It is half of the limit at most, which covers the allocator's worst
    /// rounding. An overhead that does not shrink by then has another cause.
    fn reserve_for(self, overhead: u64) -> u64 {
        overhead.saturating_sub(self.tolerance()).min(self.reserve_max())
    }

    fn reserve_max(self) -> u64 {
        self.limit.saturating_sub(UNRESERVED_BYTES_MIN).clamp(self.limit / 4, self.limit / 2)
    }

    /// The rise of the overhead that starts a round, and the excess beyond the tolerance that delays writes.
    fn margin(self) -> u64 {
        (self.limit / 32).max(*SLACK_BYTES.start())
    }
}

/// The growth of the store in bytes after which the resident memory is measured again.
pub(super) fn measurement_step(limit: u64) -> u64 {
    (limit / MEASUREMENTS_IN_LIMIT).max(64 << 10)
}

/// Why a sample was taken.
#[derive(Clone, Copy)]
pub(super) enum SampleCause {
    Tick,
    /// The store has grown by a [`measurement_step`].
    Growth,
}

/// The reserve, the rounds and the delay of writes. See the module documentation.
#[derive(Default)]
pub(super) struct ResidentWatch {
    reserve: AtomicU64,
    is_delaying: AtomicBool,
    is_loading: AtomicBool,
    /// The number of rounds that have begun.
    round: AtomicU64,
    state: Mutex<OverheadState>,
}

#[derive(Default)]
struct OverheadState {
    /// The fewest resident bytes beyond the counted ones so far: those of the empty process.
    base: Option<u64>,
    /// The overhead that defragmentation cannot remove.
    settled: u64,
    round: Option<ActiveRound>,
}

#[derive(Default)]
struct ActiveRound {
    finished_workers: usize,
    /// When the delay of writes began.
    delayed_since: Option<Instant>,
}

impl OverheadState {
    fn overhead(&mut self, sample: MemorySample) -> u64 {
        let beside = sample.resident.saturating_sub(sample.used);
        let base = self.base.map_or(beside, |base| base.min(beside));
        self.base = Some(base);
        beside - base
    }
}

impl ResidentWatch {
    /// The bytes by which the limit is lowered at present.
    #[inline]
    pub fn reserve(&self) -> u64 {
        self.reserve.load(Relaxed)
    }

    /// Whether writes were delayed when that was last decided.
    #[inline]
    pub fn is_delaying(&self) -> bool {
        self.is_delaying.load(Relaxed)
    }

    /// Whether a write must wait. Ends a delay that has lasted too long.
    pub fn delays_writes(&self, now: Instant) -> bool {
        let state = self.state.lock();
        let since = state.round.as_ref().and_then(|round| round.delayed_since);
        let is_delaying = self.is_delaying() && since.is_some_and(|since| now < since + DELAY_MAX);
        self.is_delaying.store(is_delaying, Relaxed);
        is_delaying
    }

    /// The number of the latest round, 0 before the first.
    pub fn round(&self) -> u64 {
        self.round.load(Relaxed)
    }

    /// Whether a round has begun that some worker has yet to finish.
    pub fn is_in_round(&self) -> bool {
        self.state.lock().round.is_some()
    }

    pub fn set_loading(&self, is_loading: bool) {
        self.is_loading.store(is_loading, Relaxed);
    }

    /// Adjusts the reserve to a sample.
    pub fn update_reserve(&self, sample: MemorySample, cause: SampleCause) {
        let mut state = self.state.lock();
        let overhead = state.overhead(sample);
        let needed = sample.reserve_for(overhead);
        let old = self.reserve().min(sample.reserve_max());
        let next = match cause {
            SampleCause::Growth if self.is_loading.load(Relaxed) => old,
            SampleCause::Growth => {
                if needed > 0 {
                    state.settled = state.settled.saturating_sub(sample.margin() / MEASUREMENTS_IN_LIMIT);
                }
                needed.clamp(old, old + measurement_step(sample.limit))
            }
            SampleCause::Tick => {
                let decayed =
                    |bytes: u64, goal: u64| goal.clamp(bytes.saturating_sub(sample.limit / DECAY_PART), bytes);
                state.settled = decayed(state.settled, overhead);
                decayed(old, needed)
            }
        };
        self.reserve.store(next, Relaxed);
    }

    /// Begins a round, and begins or ends the delay of writes, if a sample calls for it.
    pub fn update_round(&self, sample: MemorySample, now: Instant) {
        let mut state = self.state.lock();
        let overhead = state.overhead(sample);
        let total = sample.used + overhead;
        let is_near_limit = sample.limit > 0 && total > sample.limit / 4 * 3;
        if state.round.is_none() && is_near_limit && overhead > state.settled + sample.margin() {
            state.round = Some(ActiveRound::default());
            self.round.fetch_add(1, Relaxed);
        }
        let Some(round) = &mut state.round else { return };
        let is_outrun = is_near_limit && total.saturating_sub(sample.limit) > sample.tolerance() + sample.margin();
        let is_delaying = is_outrun && now < *round.delayed_since.get_or_insert(now) + DELAY_MAX;
        self.is_delaying.store(is_delaying, Relaxed);
    }

    /// Notes that one of `workers` workers has finished the round. The last one ends it.
    pub fn finish_round(&self, workers: usize, sample: MemorySample) {
        let mut state = self.state.lock();
        let Some(round) = &mut state.round else { return };
        round.finished_workers += 1;
        if round.finished_workers >= workers {
            let overhead = state.overhead(sample);
            state.round = None;
            state.settled = overhead;
            self.reserve.fetch_min(sample.reserve_for(overhead), Relaxed);
            self.is_delaying.store(false, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A full store with a limit of 64 MiB, in a process that took 10 MiB when it was empty.
    fn full(overhead_mib: u64) -> MemorySample {
        MemorySample { resident: (10 + 64 + overhead_mib) * MIB, used: 64 * MIB, limit: 64 * MIB }
    }

    fn started() -> ResidentWatch {
        let watch = ResidentWatch::default();
        watch.update_reserve(full(0), SampleCause::Tick);
        watch
    }

    #[test]
    fn the_tolerance_is_a_64th_and_two_to_three_mebibytes() {
        let tolerance = |limit_mib: u64| MemorySample { limit: limit_mib * MIB, ..full(0) }.tolerance() >> 10;
        assert_eq!([tolerance(4), tolerance(16), tolerance(64)], [2048 + 64, 2048 + 256, 3072 + 1024]);
    }

    #[test]
    fn only_growth_raises_the_reserve() {
        let watch = started();
        watch.update_reserve(full(60), SampleCause::Tick);
        assert_eq!(watch.reserve(), 0, "the buffer of a request");
        watch.update_reserve(full(60), SampleCause::Growth);
        assert_eq!(watch.reserve(), MIB / 2);
        (0..10).for_each(|_| watch.update_reserve(full(6), SampleCause::Growth));
        assert_eq!(watch.reserve(), 2 * MIB);
        watch.update_reserve(full(0), SampleCause::Tick);
        assert_eq!(watch.reserve(), 2 * MIB - 64 * MIB / DECAY_PART);
        (0..100).for_each(|_| watch.update_reserve(full(60), SampleCause::Growth));
        assert_eq!(watch.reserve(), 32 * MIB, "no more than half");
        watch.update_reserve(MemorySample { limit: 0, ..full(60) }, SampleCause::Tick);
        assert_eq!(watch.reserve(), 0);
    }

    #[test]
    fn writes_that_outrun_a_round_wait_for_its_last_worker() {
        let watch = started();
        let now = Instant::now();
        watch.update_round(full(3), now);
        assert_eq!((watch.round(), watch.delays_writes(now)), (1, false));
        watch.update_round(full(7), now);
        watch.finish_round(2, full(7));
        assert_eq!((watch.round(), watch.delays_writes(now)), (1, true));
        watch.finish_round(2, full(7));
        watch.update_round(full(8), now);
        assert_eq!((watch.round(), watch.delays_writes(now)), (1, false), "the overhead is settled");
    }

    #[test]
    fn a_settled_overhead_that_needs_a_reserve_gets_another_round() {
        for (overhead_mib, rounds) in [(3, 1), (6, 2)] {
            let watch = started();
            watch.update_round(full(overhead_mib), Instant::now());
            watch.finish_round(1, full(overhead_mib));
            for _ in 0..=MEASUREMENTS_IN_LIMIT {
                assert_eq!(watch.round(), 1);
                watch.update_reserve(full(overhead_mib), SampleCause::Growth);
                watch.update_round(full(overhead_mib), Instant::now());
            }
            assert_eq!(watch.round(), rounds);
        }
    }

    #[test]
    fn a_delay_ends_even_if_its_round_does_not() {
        let watch = started();
        let now = Instant::now();
        watch.update_round(full(20), now);
        assert!(watch.delays_writes(now));
        assert!(!watch.delays_writes(now + DELAY_MAX));
        watch.update_round(full(30), now + DELAY_MAX);
        assert!(!watch.is_delaying());
        assert!(watch.is_in_round());
        watch.finish_round(1, full(30));
        assert!(!watch.is_in_round());
    }
}
