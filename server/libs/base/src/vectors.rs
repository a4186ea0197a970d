//! Runs loops over long data with the widest vector instructions that the CPU has.
//!
//! A build for x86-64 may assume only SSE2. So the loop is also compiled for AVX2 and AVX-512, and chosen at run time. The
//! source is the same, and a test calls it both ways. On ARM, NEON needs no such choice.

/// Runs a closure. Only code that is inlined into it gets the wider instructions, so the closure and the functions
/// that it calls need `#[inline(always)]`.
#[inline]
pub fn widest<R>(run: impl FnOnce() -> R) -> R {
    // CPUs that have AVX-512 without its bit count lower their clock for it.
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx512vpopcntdq")
        && is_x86_feature_detected!("avx512bw")
        && is_x86_feature_detected!("popcnt")
    {
        // SAFETY: the CPU has all three.
        return unsafe { with_avx512(run) };
    }
    #[cfg(target_arch = "x86_64")]
    if is_x86_feature_detected!("avx2") && is_x86_feature_detected!("popcnt") {
        // SAFETY: the CPU has both.
        return unsafe { with_avx2(run) };
    }
    run()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512vpopcntdq,avx512bw,popcnt")]
fn with_avx512<R>(run: impl FnOnce() -> R) -> R {
    run()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2,popcnt")]
fn with_avx2<R>(run: impl FnOnce() -> R) -> R {
    run()
}
