//! The compressed bitmaps of Redis 8.12, which load as strings.
//!
//! ```text
//! bitmap = bytes positions        a length, and a string with the set bits in the portable 64-bit format of Roaring
//! ```
//!
//! Source: Redis's librdb.

use super::UnsupportedType;
use super::read::{RdbReader, RdbResult, RdbValueError};
use roaring::RoaringTreemap;

/// The longest string.
const BYTES_MAX: u64 = 512 << 20;

pub(super) fn load(reader: &mut RdbReader<'_>, bytes_max: usize) -> RdbResult<Vec<u8>> {
    let (bytes, encoded) = (reader.length()?, reader.string()?);
    if bytes > BYTES_MAX.min(bytes_max as u64) {
        return Err(RdbValueError::Unsupported(UnsupportedType::LongBitmap));
    }
    let mut rest = &encoded[..];
    let positions = RoaringTreemap::deserialize_from(&mut rest).map_err(|_| RdbValueError::Corrupt)?;
    if !rest.is_empty()
        || positions.bitmaps().any(|(high, low)| low.max().is_some_and(|last| high > 0 || u64::from(last) / 8 >= bytes))
    {
        return Err(RdbValueError::Corrupt);
    }
    let mut text = vec![0; bytes as usize];
    for (_, bitmap) in positions.bitmaps() {
        let mut bits = bitmap.iter();
        while let Some(run) = bits.next_range() {
            let (first, last) = (*run.start() as usize, *run.end() as usize);
            for (at, byte) in (first / 8..).zip(&mut text[first / 8..=last / 8]) {
                *byte |= 0xff >> first.saturating_sub(at * 8) & 0xff << (at * 8 + 7).saturating_sub(last);
            }
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::super::{push_length, push_string};
    use super::*;
    use larder_testing::{Random, seeds};

    fn loaded(bytes: u64, positions: &RoaringTreemap) -> RdbResult<Vec<u8>> {
        let (mut encoded, mut body) = (Vec::new(), Vec::new());
        positions.serialize_into(&mut encoded).unwrap();
        push_length(&mut body, bytes);
        push_string(&mut body, &encoded, true);
        load(&mut RdbReader::new(&body, 17), usize::MAX)
    }

    #[test]
    fn the_bits_are_those_that_setbit_would_set() {
        for seed in seeds(50) {
            let (mut random, mut positions, mut model) = (Random::new(seed), RoaringTreemap::new(), vec![0; 30_000]);
            for _ in 0..random.below(50) {
                let (first, longest) = (random.below(200_000), [1, 20, 9000][random.below(3)]);
                for bit in first..=first + random.below(longest) {
                    positions.insert(bit as u64);
                    model[bit / 8] |= 0x80 >> (bit % 8);
                }
            }
            assert!(loaded(30_000, &positions) == Ok(model));
        }
    }

    #[test]
    fn a_bit_beyond_the_length_is_refused() {
        assert_eq!(loaded(1, &[8].into()), Err(RdbValueError::Corrupt));
        assert_eq!(loaded(1, &[1 << 32].into()), Err(RdbValueError::Corrupt));
        assert_eq!(loaded(1 << 40, &[1].into()), Err(RdbValueError::Unsupported(UnsupportedType::LongBitmap)));
    }
}
