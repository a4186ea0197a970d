//! MurmurHash64A (Austin Appleby, public domain): a seeded 64-bit hash that never changes between versions and
//! machines. RedisBloom's filters use it.

/// Hashes bytes with a seed.
pub fn murmur64(bytes: &[u8], seed: u64) -> u64 {
    const M: u64 = 0xc6a4_a793_5bd1_e995;
    const R: u32 = 47;
    let mix = |word: u64| {
        let word = word.wrapping_mul(M);
        (word ^ word >> R).wrapping_mul(M)
    };
    let mut hash = seed ^ (bytes.len() as u64).wrapping_mul(M);
    let (words, rest) = bytes.as_chunks::<8>();
    for word in words {
        hash = (hash ^ mix(u64::from_le_bytes(*word))).wrapping_mul(M);
    }
    if !rest.is_empty() {
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        hash = (hash ^ u64::from_le_bytes(last)).wrapping_mul(M);
    }
    hash = (hash ^ hash >> R).wrapping_mul(M);
    hash ^ hash >> R
}

/// Mixes the bits of a number: each input bit changes half of the output bits. It is the finalizer of MurmurHash3 (same
/// author, public domain).
#[inline]
pub fn mix64(number: u64) -> u64 {
    let number = (number ^ number >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
    let number = (number ^ number >> 33).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    number ^ number >> 33
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_match_smhasher() {
        // The verification of SMHasher: hash 0, 01, 012, ... with descending seeds, and then hash all results.
        let bytes: Vec<u8> = (0..=255).collect();
        let hashes: Vec<u8> =
            (0..256).flat_map(|len| murmur64(&bytes[..len], 256 - len as u64).to_le_bytes()).collect();
        assert_eq!(murmur64(&hashes, 0) as u32, 0x1f0d_3804);
    }
}
