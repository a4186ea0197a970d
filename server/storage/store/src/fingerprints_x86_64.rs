//! Finds a fingerprint among the ten of a table line with SSE2, which every x86-64 CPU has.

use std::arch::x86_64::*;

/// A bit for each of the ten fingerprints that equals `fingerprint` in the bits of `mask`.
#[inline]
pub fn masked_matches(fingerprints: &[u16; 10], mask: u16, fingerprint: u16) -> u32 {
    // SAFETY: SSE2 is part of x86-64, and both loads read 16 of the 20 bytes.
    let found = unsafe {
        let fingerprint = _mm_set1_epi16(fingerprint as i16);
        let load = |at: usize| _mm_loadu_si128(fingerprints.as_ptr().add(at).cast());
        let equal = |at: usize| _mm_cmpeq_epi16(_mm_and_si128(load(at), _mm_set1_epi16(mask as i16)), fingerprint);
        _mm_movemask_epi8(_mm_packs_epi16(equal(0), equal(2))) as u32
    };
    // The first comparison covers fingerprints 0 to 7, the second one 2 to 9. Take 8 and 9 from the second.
    found & 0xFF | found >> 6 & 0x300
}
