//! Decides when writers wait for a replica that is slower than its primary.
//!
//! A replica's **lag** is the part of the stream that has not been sent to it. Beyond `client-output-buffer-limit` it is
//! disconnected, and needs a full resync, which the same load defeats again. So writers wait while the lag exceeds a
//! ceiling below that limit.
//!
//! Only a replica that has made progress while it was far behind has a ceiling. One that is dead or paused never does,
//! and delays nobody. After a snapshot or a pause, the ceiling starts higher and falls by half of what is sent. So
//! writers get half of the replica's speed while it catches up.

use std::time::{Duration, Instant};

/// How long a replica counts as alive after its last progress. Replicas acknowledge once a second.
const PROGRESS_VALID: Duration = Duration::from_secs(2);

/// The range of a replica's ceiling, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LagLimits {
    usual: u64,
    highest: u64,
}

impl LagLimits {
    /// Writers never wait.
    pub const NONE: LagLimits = LagLimits { usual: u64::MAX, highest: u64::MAX };

    /// For a replica that is disconnected at `hard` bytes, or after some time above `soft`. 0 means no limit.
    pub fn below(hard: u64, soft: u64) -> LagLimits {
        let quarters = |limit: u64, count: u64| if limit == 0 { u64::MAX } else { limit / 4 * count };
        LagLimits { usual: quarters(hard, 2).min(quarters(soft, 3)), highest: quarters(hard, 3) }
    }
}

/// How a replica has shown that it is alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplicaProgressKind {
    /// It has taken a part of its snapshot, so its lag cannot fall yet.
    Snapshot,
    /// It has made room in a full socket, or has acknowledged more of the stream.
    Stream,
}

/// The ceiling of one replica.
#[derive(Debug, Default)]
pub struct ReplicaPace(Option<Ceiling>);

#[derive(Clone, Copy, Debug)]
struct Ceiling {
    lag_max: u64,
    valid_until: Instant,
}

impl ReplicaPace {
    /// Notes that the replica is alive, with this lag.
    pub fn note_progress(&mut self, kind: ReplicaProgressKind, lag: u64, limits: LagLimits, now: Instant) {
        if lag <= limits.usual / 2 {
            self.0 = None;
            return;
        }
        let lag_max = match (kind, self.0) {
            (ReplicaProgressKind::Snapshot, _) => limits.highest,
            (_, Some(ceiling)) if now < ceiling.valid_until => ceiling.lag_max,
            _ => lag,
        };
        self.0 =
            Some(Ceiling { lag_max: lag_max.clamp(limits.usual, limits.highest), valid_until: now + PROGRESS_VALID });
    }

    /// Notes that this many bytes of the stream are sent, after which the replica has this lag.
    pub fn note_sent(&mut self, bytes: u64, lag: u64, limits: LagLimits) {
        if let Some(ceiling) = &mut self.0 {
            // Without a hard limit, the ceiling for a snapshot is infinite.
            let before = if ceiling.lag_max == u64::MAX { lag + bytes } else { ceiling.lag_max };
            ceiling.lag_max = before.saturating_sub(bytes / 2).max(limits.usual);
        }
    }

    /// Whether writers wait for the replica. The clock is only read above the ceiling.
    pub fn delays_writes(&self, lag: u64, now: impl FnOnce() -> Instant) -> bool {
        self.0.is_some_and(|ceiling| lag > ceiling.lag_max && now() < ceiling.valid_until)
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaProgressKind::{Snapshot, Stream};
    use super::*;

    const MIB: u64 = 1 << 20;
    const DEFAULT: LagLimits = LagLimits { usual: 48 * MIB, highest: 192 * MIB };

    #[test]
    fn the_ceilings_are_below_both_limits() {
        assert_eq!(LagLimits::below(256 * MIB, 64 * MIB), DEFAULT);
        assert_eq!(LagLimits::below(16 * MIB, 0), LagLimits { usual: 8 * MIB, highest: 12 * MIB });
        assert_eq!(LagLimits::below(0, 16 * MIB), LagLimits { usual: 12 * MIB, highest: u64::MAX });
        assert_eq!(LagLimits::below(0, 0), LagLimits::NONE);
    }

    #[test]
    fn a_replica_that_stops_before_it_is_far_behind_delays_nobody() {
        let (mut pace, now) = (ReplicaPace::default(), Instant::now());
        pace.note_progress(Stream, 20 * MIB, DEFAULT, now);
        assert!(!pace.delays_writes(200 * MIB, || now));
    }

    #[test]
    fn a_slow_replica_delays_writes_until_it_stops() {
        let (mut pace, now) = (ReplicaPace::default(), Instant::now());
        pace.note_progress(Stream, 30 * MIB, DEFAULT, now);
        assert!(!pace.delays_writes(48 * MIB, || now));
        assert!(pace.delays_writes(49 * MIB, || now));
        pace.note_progress(Stream, 49 * MIB, DEFAULT, now);
        assert!(pace.delays_writes(49 * MIB, || now), "the ceiling does not follow the lag");
        assert!(!pace.delays_writes(49 * MIB, || now + PROGRESS_VALID));
    }

    /// Writers of 100 MiB a second, and a replica of 20 that begins with this lag. Returns the MiB written in each second,
    /// and the last lag.
    fn race(first: ReplicaProgressKind, mut lag: u64, limits: LagLimits) -> (Vec<u64>, u64) {
        let (mut pace, mut now) = (ReplicaPace::default(), Instant::now());
        pace.note_progress(first, lag, limits, now);
        let mut written = vec![0; 30];
        for step in 0..3000 {
            now += Duration::from_millis(10);
            if !pace.delays_writes(lag, || now) {
                lag += MIB;
                written[step / 100] += 1;
            }
            assert!(lag < 256 * MIB);
            lag -= MIB / 5;
            pace.note_sent(MIB / 5, lag, limits);
            pace.note_progress(Stream, lag, limits, now);
        }
        (written, lag / MIB)
    }

    #[test]
    fn writers_get_at_least_half_of_the_speed_of_the_replica() {
        let soft_only = LagLimits::below(0, 64 * MIB);
        for (first, lag_mib, limits) in
            [(Stream, 1, DEFAULT), (Stream, 150, DEFAULT), (Snapshot, 190, DEFAULT), (Snapshot, 190, soft_only)]
        {
            let (written, lag_mib) = race(first, lag_mib * MIB, limits);
            assert!(written.iter().all(|mib| *mib >= 9), "{written:?}");
            assert!((19..=21).contains(&written[29]) && (47..=49).contains(&lag_mib), "{written:?} {lag_mib}");
        }
    }

    #[test]
    fn a_snapshot_delays_writes_only_near_the_hard_limit() {
        let (mut pace, now) = (ReplicaPace::default(), Instant::now());
        pace.note_progress(Snapshot, 100 * MIB, DEFAULT, now);
        assert!(!pace.delays_writes(192 * MIB, || now));
        assert!(pace.delays_writes(193 * MIB, || now));
    }
}
