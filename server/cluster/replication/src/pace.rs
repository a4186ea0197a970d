//! Decides when writers wait for a replica that is slower than its primary.
//!
//! A replica's **lag** is the part of the stream that has not been sent to it. Beyond `client-output-buffer-limit` it is
//! disconnected, and needs a full resync, which the same load defeats again. So writers wait while the lag exceeds a
//! ceiling below that limit.
//!
//! Only a replica that keeps making progress while it is far behind has a ceiling. One that is dead or paused does not,
//! and delays nobody. After a burst, a snapshot or a pause, the ceiling starts higher and falls by half of what is sent.
//! So writers get half of the replica's speed while it catches up, and it stays connected meanwhile.

use std::time::{Duration, Instant};

/// How long a replica counts as alive after its last progress, at most. Replicas acknowledge once a second.
const PROGRESS_VALID: Duration = Duration::from_secs(2);

/// How long a replica stays connected after its first progress, in wait for the second.
const CONFIRMATION_MAX: Duration = Duration::from_millis(250);

/// The lowest ceilings, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LagLimits {
    usual: u64,
    in_snapshot: u64,
}

impl LagLimits {
    /// Writers never wait.
    pub const NONE: LagLimits = LagLimits { usual: u64::MAX, in_snapshot: u64::MAX };

    /// For a replica that is disconnected at `hard` bytes, or after some time above `soft`. 0 means no limit.
    pub fn below(hard: u64, soft: u64) -> LagLimits {
        let quarters = |limit: u64, count: u64| if limit == 0 { u64::MAX } else { limit / 4 * count };
        let usual = quarters(hard, 2).min(quarters(soft, 3));
        LagLimits { usual, in_snapshot: if hard == 0 { usual } else { quarters(hard, 3) } }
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
pub struct ReplicaPace(Option<Progress>);

/// A series of signs of life without a long gap.
#[derive(Clone, Copy, Debug)]
struct Progress {
    first: Instant,
    last: Instant,
    /// `None` until the second sign. A single one may come from the kernel of a paused process.
    ceiling: Option<u64>,
}

impl Progress {
    /// A short series promises little.
    fn is_valid(self, now: Instant) -> bool {
        now < self.last + PROGRESS_VALID.min(2 * (self.last - self.first))
    }
}

impl ReplicaPace {
    /// Notes that the replica is alive, with this lag.
    pub fn note_progress(&mut self, kind: ReplicaProgressKind, lag: u64, limits: LagLimits, now: Instant) {
        let lowest = if kind == ReplicaProgressKind::Snapshot { limits.in_snapshot } else { limits.usual };
        self.0 = match self.0 {
            _ if lag <= limits.usual / 2 => None,
            Some(Progress { first, last, ceiling }) if now < last + PROGRESS_VALID => {
                Some(Progress { first, last: now, ceiling: Some(ceiling.unwrap_or(lag).max(lowest)) })
            }
            _ => Some(Progress { first: now, last: now, ceiling: None }),
        };
    }

    /// Notes that this many bytes of the stream are sent.
    pub fn note_sent(&mut self, bytes: u64, limits: LagLimits) {
        if let Some(Progress { ceiling: Some(ceiling), .. }) = &mut self.0 {
            *ceiling = ceiling.saturating_sub(bytes / 2).max(limits.usual);
        }
    }

    /// Whether writers wait for the replica. The clock is only read above the ceiling.
    pub fn delays_writes(&self, lag: u64, now: impl FnOnce() -> Instant) -> bool {
        self.0.is_some_and(|progress| progress.ceiling.is_some_and(|ceiling| lag > ceiling) && progress.is_valid(now()))
    }

    /// Whether the delays keep the lag from growing, so that the replica may stay connected above its limits.
    pub fn is_under_control(&self, lag: u64, now: Instant) -> bool {
        self.0.is_some_and(|progress| match progress.ceiling {
            Some(ceiling) => now < progress.last + PROGRESS_VALID && lag <= ceiling + ceiling / 3,
            None => now < progress.last + CONFIRMATION_MAX,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::ReplicaProgressKind::{Snapshot, Stream};
    use super::*;

    const MIB: u64 = 1 << 20;
    const DEFAULT: LagLimits = LagLimits { usual: 48 * MIB, in_snapshot: 192 * MIB };

    #[test]
    fn the_ceilings_are_below_both_limits() {
        assert_eq!(LagLimits::below(256 * MIB, 64 * MIB), DEFAULT);
        assert_eq!(LagLimits::below(16 * MIB, 0), LagLimits { usual: 8 * MIB, in_snapshot: 12 * MIB });
        assert_eq!(LagLimits::below(0, 16 * MIB), LagLimits { usual: 12 * MIB, in_snapshot: 12 * MIB });
        assert_eq!(LagLimits::below(0, 0), LagLimits::NONE);
    }

    /// A replica that has made progress with this lag for a second, and the time of the last.
    fn alive(kind: ReplicaProgressKind, lag_mib: u64) -> (ReplicaPace, Instant) {
        let (mut pace, began) = (ReplicaPace::default(), Instant::now());
        let now = began + Duration::from_secs(1);
        for at in [began, now] {
            pace.note_progress(kind, lag_mib * MIB, DEFAULT, at);
        }
        (pace, now)
    }

    #[test]
    fn a_replica_that_stops_before_it_is_far_behind_delays_nobody() {
        let (mut pace, now) = alive(Stream, 20);
        assert!(!pace.delays_writes(200 * MIB, || now) && !pace.is_under_control(200 * MIB, now));
        pace.note_progress(Stream, 100 * MIB, DEFAULT, now);
        assert!(!pace.delays_writes(200 * MIB, || now), "its kernel has taken a last packet");
        let now = now + Duration::from_millis(10);
        pace.note_progress(Stream, 100 * MIB, DEFAULT, now);
        assert!(!pace.delays_writes(200 * MIB, || now + Duration::from_millis(20)), "and another");
    }

    #[test]
    fn a_slow_replica_delays_writes_until_it_stops() {
        let (mut pace, now) = alive(Stream, 30);
        assert!(!pace.delays_writes(48 * MIB, || now));
        pace.note_progress(Stream, 49 * MIB, DEFAULT, now);
        assert!(pace.delays_writes(49 * MIB, || now), "the ceiling does not follow the lag");
        assert!(!pace.delays_writes(49 * MIB, || now + PROGRESS_VALID));
    }

    #[test]
    fn a_replica_stays_above_its_limits_only_while_it_lives_and_the_delays_work() {
        let (pace, now) = alive(Stream, 300);
        assert!(pace.is_under_control(310 * MIB, now));
        assert!(!pace.is_under_control(310 * MIB, now + PROGRESS_VALID));
        assert!(!pace.is_under_control(410 * MIB, now));
        let (pace, now) = alive(Stream, 30);
        assert!(!pace.is_under_control(65 * MIB, now));
    }

    #[test]
    fn writers_get_at_least_half_of_the_speed_of_the_replica() {
        for (first, lag_mib) in [(Stream, 30), (Stream, 150), (Snapshot, 190), (Stream, 300)] {
            let (mut pace, mut now) = alive(first, lag_mib);
            let mut lag = lag_mib * MIB;
            // The MiB of each second, from writers of 100 MiB a second to a replica of 20.
            let mut written = [0; 30];
            for step in 0..3000 {
                now += Duration::from_millis(10);
                if !pace.delays_writes(lag, || now) {
                    lag += MIB;
                    written[step / 100] += 1;
                }
                assert!(pace.is_under_control(lag, now));
                lag -= MIB / 5;
                pace.note_sent(MIB / 5, DEFAULT);
                pace.note_progress(Stream, lag, DEFAULT, now);
            }
            assert!(written.iter().all(|mib| *mib >= 9), "{written:?}");
            assert!((19..=21).contains(&written[29]) && (47..=49).contains(&(lag / MIB)), "{written:?} {lag}");
        }
    }

    #[test]
    fn a_snapshot_delays_writes_only_near_the_hard_limit() {
        let (pace, now) = alive(Snapshot, 100);
        assert!(!pace.delays_writes(192 * MIB, || now));
        assert!(pace.delays_writes(193 * MIB, || now) && pace.is_under_control(193 * MIB, now));
    }
}
