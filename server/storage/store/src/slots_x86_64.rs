//! Computes the slot of a key by carry-less multiplication, which nearly all x86-64 CPUs have. It takes a third of the
//! instructions of the table-driven version, and no cache for a table.
//!
//! A key is a polynomial over GF(2) whose first bit is the highest. Its CRC is the remainder of key·x¹⁶ modulo
//! P = x¹⁶ + x¹² + x⁵ + 1. The key is folded eight bytes at a time, and a Barrett reduction yields the final remainder (Gopal
//! et al., "Fast CRC Computation for Generic Polynomials Using PCLMULQDQ Instruction", Intel, 2009).

use larder_wire::slot::{self, SLOTS};
use std::arch::x86_64::*;

/// P without its highest term.
const POLYNOMIAL: u64 = 0x1021;

/// x⁶⁴ mod P.
const FOLD: i64 = divide(64).1 as i64;

/// The quotient x⁸⁰ / P, without its highest term.
const INVERSE: i64 = divide(80).0 as i64;

/// The quotient and the remainder of a power of x divided by P. The quotient lacks its highest term if that is x⁶⁴.
const fn divide(power: u32) -> (u64, u64) {
    let (mut quotient, mut rest) = (0, 1);
    let mut step = 0;
    while step < power {
        let carry = rest >> 15 & 1;
        quotient = quotient << 1 | carry;
        rest = ((rest << 1) ^ (carry * POLYNOMIAL)) & 0xFFFF;
        step += 1;
    }
    (quotient, rest)
}

/// The slot of `key`, equal to [`slot::of`].
#[inline(always)]
pub fn of(key: &[u8]) -> u16 {
    if key.len() >= 8 && is_x86_feature_detected!("pclmulqdq") {
        // SAFETY: the CPU has it.
        unsafe { of_words(key) }
    } else {
        slot::of(key).number()
    }
}

/// For keys of at least eight bytes.
#[target_feature(enable = "pclmulqdq")]
fn of_words(key: &[u8]) -> u16 {
    // Never fails, because the key has at least eight bytes.
    let Some(first) = key.first_chunk() else { return slot::of(key).number() };
    // Leading zeros do not change the result, so the incomplete word comes first.
    let len = (key.len() - 1) % 8 + 1;
    let constants = _mm_set_epi64x(INVERSE, FOLD);
    let brace = _mm_set1_epi8(b'{' as i8);
    let mut braces = _mm_cmpeq_epi8(word(u64::from_ne_bytes(*first)), brace);
    let mut rest = word(u64::from_be_bytes(*first) >> (64 - 8 * len));
    for next in key[len..].as_chunks().0 {
        braces = _mm_or_si128(braces, _mm_cmpeq_epi8(word(u64::from_ne_bytes(*next)), brace));
        // The product has up to 79 terms. The highest 15 are folded once more.
        let folded = _mm_clmulepi64_si128::<0x00>(rest, constants);
        let high = _mm_clmulepi64_si128::<0x01>(folded, constants);
        rest = _mm_xor_si128(_mm_xor_si128(folded, high), word(u64::from_be_bytes(*next)));
    }
    if _mm_movemask_epi8(braces) != 0 {
        return slot::of(key).number();
    }
    let quotient = _mm_xor_si128(_mm_srli_si128::<8>(_mm_clmulepi64_si128::<0x10>(rest, constants)), rest);
    let product = _mm_clmulepi64_si128::<0x00>(quotient, word(POLYNOMIAL));
    _mm_cvtsi128_si64(product) as u16 % SLOTS
}

#[inline]
fn word(value: u64) -> __m128i {
    // SAFETY: SSE2 is part of x86-64.
    unsafe { _mm_cvtsi64_si128(value as i64) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn slots_match_the_portable_version(key in proptest::collection::vec(any::<u8>(), 0..100)) {
            prop_assert_eq!(of(&key), slot::of(&key).number());
        }

        #[test]
        fn tags_are_found_wherever_they_are(key in "[a{}z|\u{7f}]{0,40}") {
            prop_assert_eq!(of(key.as_bytes()), slot::of(key.as_bytes()).number());
        }
    }
}
