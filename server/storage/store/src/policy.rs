//! Eviction policies, and the policy bits of record headers for LRU and LFU.

use super::header::PolicyBits;
use super::stripe::AccessContext;

/// Which keys are evicted when memory is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Eviction {
    /// None. Writes that need memory fail.
    NoEviction = 0,
    /// The keys with the lowest value per byte; see [`super::evict`].
    AllkeysLarder = 1,
    AllkeysLru = 2,
    AllkeysLfu = 3,
    AllkeysRandom = 4,
    VolatileLru = 5,
    VolatileLfu = 6,
    VolatileRandom = 7,
    VolatileTtl = 8,
    /// Like LRU, but only writes count as accesses.
    AllkeysLrm = 9,
    VolatileLrm = 10,
    /// Like `AllkeysLarder`, among the [cached](super::Retention) keys.
    Larder = 11,
}

/// The meaning of the policy bits in a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyFamily {
    /// Uses, hits and the position in an eviction queue.
    Larder,
    /// The time of the last access.
    Lru,
    /// A counter and the minute of its last decay.
    Lfu,
}

impl Eviction {
    pub const ALL: [Eviction; 12] = [
        Eviction::NoEviction,
        Eviction::AllkeysLarder,
        Eviction::AllkeysLru,
        Eviction::AllkeysLfu,
        Eviction::AllkeysRandom,
        Eviction::VolatileLru,
        Eviction::VolatileLfu,
        Eviction::VolatileRandom,
        Eviction::VolatileTtl,
        Eviction::AllkeysLrm,
        Eviction::VolatileLrm,
        Eviction::Larder,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Eviction::NoEviction => "noeviction",
            Eviction::AllkeysLarder => "allkeys-larder",
            Eviction::AllkeysLru => "allkeys-lru",
            Eviction::AllkeysLfu => "allkeys-lfu",
            Eviction::AllkeysRandom => "allkeys-random",
            Eviction::VolatileLru => "volatile-lru",
            Eviction::VolatileLfu => "volatile-lfu",
            Eviction::VolatileRandom => "volatile-random",
            Eviction::VolatileTtl => "volatile-ttl",
            Eviction::AllkeysLrm => "allkeys-lrm",
            Eviction::VolatileLrm => "volatile-lrm",
            Eviction::Larder => "larder",
        }
    }

    /// The policy with this name.
    pub fn named(name: &str) -> Option<Eviction> {
        Eviction::ALL.into_iter().find(|policy| policy.name() == name)
    }

    pub fn family(self) -> PolicyFamily {
        match self {
            Eviction::Larder | Eviction::AllkeysLarder => PolicyFamily::Larder,
            Eviction::AllkeysLfu | Eviction::VolatileLfu => PolicyFamily::Lfu,
            _ => PolicyFamily::Lru,
        }
    }

    /// Whether only keys with an expiry may be evicted.
    pub fn volatile_only(self) -> bool {
        matches!(
            self,
            Eviction::VolatileLru
                | Eviction::VolatileLfu
                | Eviction::VolatileRandom
                | Eviction::VolatileTtl
                | Eviction::VolatileLrm
        )
    }

    /// Whether only writes count as accesses.
    #[inline]
    pub fn ignores_reads(self) -> bool {
        matches!(self, Eviction::AllkeysLrm | Eviction::VolatileLrm)
    }
}

/// Access statistics of a key, as stored in RDB files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccessHistory {
    /// Seconds since the last access.
    Idle(u64),
    /// The access frequency, as LFU policies count it.
    Frequency(u8),
}

impl AccessHistory {
    /// The matching option of `RESTORE` and its value.
    pub fn option(self) -> (&'static str, u64) {
        match self {
            AccessHistory::Idle(seconds) => ("IDLETIME", seconds),
            AccessHistory::Frequency(times) => ("FREQ", times.into()),
        }
    }
}

impl AccessContext {
    /// The access statistics in the policy bits, if the policy in force has any to store.
    ///
    /// The Larder policies convert uses to an LFU frequency, which other servers understand. A key that was never read
    /// again has none.
    pub fn access_history(self, policy: PolicyBits) -> Option<AccessHistory> {
        match self.eviction {
            Eviction::Larder | Eviction::AllkeysLarder => {
                let uses = (policy.uses() + policy.hits()).saturating_sub(1);
                (uses > 0).then_some(AccessHistory::Frequency(lfu::INITIAL + uses))
            }
            Eviction::AllkeysLfu | Eviction::VolatileLfu => {
                Some(AccessHistory::Frequency(lfu::decayed(policy, self).0))
            }
            Eviction::AllkeysLru | Eviction::VolatileLru | Eviction::AllkeysLrm | Eviction::VolatileLrm => {
                Some(AccessHistory::Idle(lru::idle_ms(policy, self.now_ms) / 1000))
            }
            _ => None,
        }
    }
}

/// The steps from `then` to `now` on a clock that wraps around at `mask`.
///
/// A worker reads the time once for a batch, so another worker may have stored a later one. Up to a minute ahead counts
/// as 0 steps. Otherwise the key that was used last would look like the oldest.
pub(crate) fn steps_since(then: u64, now: u64, mask: u64, step_ms: u64) -> u64 {
    const AHEAD_MS_MAX: u64 = 60_000;
    let is_ahead = then.wrapping_sub(now) & mask <= AHEAD_MS_MAX.div_ceil(step_ms);
    if is_ahead { 0 } else { now.wrapping_sub(then) & mask }
}

/// The time of the last access, in steps of 100 ms, modulo nine days.
pub mod lru {
    use super::{PolicyBits, steps_since};

    const STEP_MS: u64 = 100;
    const MASK: u32 = (1 << 23) - 1;

    pub fn now(ms: u64) -> PolicyBits {
        PolicyBits((ms / STEP_MS) as u32 & MASK)
    }

    /// The bits of a key that was idle for so long, capped at half the range of the clock.
    pub fn idle_for(idle_ms: u64, ms: u64) -> PolicyBits {
        now(ms.saturating_sub(idle_ms.min(STEP_MS << 22)))
    }

    /// Milliseconds since the last access.
    pub fn idle_ms(policy: PolicyBits, ms: u64) -> u64 {
        steps_since(policy.0.into(), now(ms).0.into(), MASK.into(), STEP_MS) * STEP_MS
    }
}

/// Redis's LFU counter: 8 bits of Morris's approximate counter, and 15 bits for the minute of its last decay.
pub mod lfu {
    use super::{AccessContext, PolicyBits, steps_since};
    use std::cell::Cell;

    /// The initial count, so that new keys are not evicted first.
    pub const INITIAL: u8 = 5;
    const MINUTES_MASK: u64 = 0x7FFF;

    fn pack(counter: u8, ms: u64) -> PolicyBits {
        PolicyBits(u32::from(counter) | (((ms / 60_000) & MINUTES_MASK) as u32) << 8)
    }

    pub fn fresh(context: AccessContext) -> PolicyBits {
        pack(INITIAL, context.now_ms)
    }

    /// The bits for a given count, from `RESTORE` for example.
    pub fn of(counter: u8, context: AccessContext) -> PolicyBits {
        pack(counter, context.now_ms)
    }

    /// The count after its decay, and the bits to store for it.
    pub fn decayed(policy: PolicyBits, context: AccessContext) -> (u8, PolicyBits) {
        let counter = policy.0 as u8;
        let then = u64::from(policy.0 >> 8);
        let elapsed = steps_since(then, context.now_ms / 60_000, MINUTES_MASK, 60_000);
        let periods = match context.lfu_decay_minutes {
            0 => 0,
            minutes => elapsed / u64::from(minutes),
        };
        let counter = counter.saturating_sub(periods.min(255) as u8);
        (counter, pack(counter, context.now_ms))
    }

    /// The bits after one more access. The higher the count, the less likely it grows.
    pub fn hit(policy: PolicyBits, context: AccessContext) -> PolicyBits {
        let (counter, _) = decayed(policy, context);
        let base = f64::from(counter.saturating_sub(INITIAL));
        let chance = 1.0 / (base * f64::from(context.lfu_log_factor) + 1.0);
        let draw = (random() >> 11) as f64 / (1u64 << 53) as f64;
        pack(if draw < chance { counter.saturating_add(1) } else { counter }, context.now_ms)
    }

    /// The count to expect after this many accesses in a short time.
    pub fn after(accesses: u64, log_factor: u32) -> u8 {
        // An access adds one with a probability of 1 / (count * factor + 1); this is the integral of that.
        let (accesses, factor) = (accesses as f64, f64::from(log_factor));
        let grown = if log_factor == 0 { accesses } else { ((1.0 + 2.0 * factor * accesses).sqrt() - 1.0) / factor };
        INITIAL.saturating_add(grown as u8)
    }

    thread_local!(static STATE: Cell<u64> = const { Cell::new(0x9E37_79B9_7F4A_7C15) });

    /// Seeds the random numbers of this thread.
    pub fn seed(seed: u64) {
        STATE.set(seed.max(1));
    }

    /// xorshift64* with a state for each thread. Sampling needs no secure randomness.
    pub fn random() -> u64 {
        STATE.with(|state| {
            let mut x = state.get();
            x ^= x >> 12;
            x ^= x << 25;
            x ^= x >> 27;
            state.set(x);
            x.wrapping_mul(0x2545_F491_4F6C_DD1D)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ExpiryMode;

    #[test]
    fn the_expected_count_matches_simulated_accesses() {
        lfu::seed(1);
        for (accesses, factor) in [(10, 0), (100, 1), (1_000, 10), (20_000, 10), (50_000, 100), (10_000_000, 10)] {
            let context = AccessContext { lfu_log_factor: factor, ..context(0) };
            let expected = i32::from(lfu::after(accesses, factor));
            let mut policy = lfu::fresh(context);
            (0..accesses.min(1_000_000)).for_each(|_| policy = lfu::hit(policy, context));
            let seen = i32::from(lfu::decayed(policy, context).0);
            assert!((seen - expected).abs() <= 3 + expected / 10, "{seen} after {accesses}, not {expected}");
        }
    }

    fn context(ms: u64) -> AccessContext {
        AccessContext {
            now_ms: ms,
            client_id: 0,
            eviction: Eviction::AllkeysLfu,
            lfu_log_factor: 10,
            lfu_decay_minutes: 1,
            no_touch: false,
            sample_weight: 0,
            expiry_mode: ExpiryMode::Authoritative,
            lists_negatives: false,
            pin_owner: Default::default(),
        }
    }

    #[test]
    fn policies_can_be_found_by_name() {
        for policy in Eviction::ALL {
            assert_eq!(Eviction::named(policy.name()), Some(policy));
        }
        assert_eq!(Eviction::named("lru"), None);
    }

    #[test]
    fn idle_time_survives_clock_wraparound() {
        let then = (1u64 << 23) * 100 - 500;
        assert_eq!(lru::idle_ms(lru::now(then), then + 3_000), 3_000);
    }

    #[test]
    fn the_counter_rises_slowly_and_decays_by_the_minute() {
        let start = 1_700_000_000_000;
        let mut policy = lfu::fresh(context(start));
        for _ in 0..10_000 {
            policy = lfu::hit(policy, context(start));
        }
        let (high, _) = lfu::decayed(policy, context(start));
        assert!((20..120).contains(&high), "{high}");
        assert_eq!(lfu::decayed(policy, context(start + 3 * 60_000)).0, high - 3);
    }
}
