//! Finds a fingerprint among the ten of a table line. This is the portable version.

/// A bit for each of the ten fingerprints that equals `fingerprint`.
#[inline]
pub fn matches(fingerprints: &[u16; 10], fingerprint: u16) -> u32 {
    masked_matches(fingerprints, u16::MAX, fingerprint)
}

/// Like [`matches`], for the bits of `mask`.
#[cfg(not(target_arch = "x86_64"))]
#[inline]
pub fn masked_matches(fingerprints: &[u16; 10], mask: u16, fingerprint: u16) -> u32 {
    let mut bits = 0;
    for (index, &candidate) in fingerprints.iter().enumerate() {
        bits |= u32::from(candidate & mask == fingerprint) << index;
    }
    bits
}

#[cfg(target_arch = "x86_64")]
pub use super::fingerprints_x86_64::masked_matches;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_place_is_found_alone_and_together() {
        for place in 0..10 {
            let mut fingerprints = [7u16; 10];
            fingerprints[place] = 0x8001;
            assert_eq!(matches(&fingerprints, 0x8001), 1 << place);
            assert_eq!(matches(&fingerprints, 7), 0x3FF & !(1 << place));
            assert_eq!(matches(&fingerprints, 0), 0);
        }
    }
}
