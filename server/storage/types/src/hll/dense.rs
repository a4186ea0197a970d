//! Dense registers: six bits each, four in three bytes, from the low bits on.

use super::REGISTERS;
use super::estimate::RegisterHistogram;
use larder_base::vectors;

/// Bytes of all registers.
pub(super) const BYTES: usize = REGISTERS * 6 / 8;

const MASK: u32 = 63;

const BLOCK_REGISTERS: usize = 64;
const BLOCK_BYTES: usize = BLOCK_REGISTERS * 6 / 8;

/// Raises a register to at least `count` and returns whether it was lower.
pub(super) fn raise(bytes: &mut [u8], register: usize, count: u8) -> bool {
    let start = register / 4 * 3;
    let shift = register % 4 * 6;
    let four = &mut bytes[start..start + 3];
    let word = u32::from_le_bytes([four[0], four[1], four[2], 0]);
    if (word >> shift & MASK) as u8 >= count {
        return false;
    }
    let word = word & !(MASK << shift) | u32::from(count) << shift;
    four.copy_from_slice(&word.to_le_bytes()[..3]);
    true
}

/// The value of a register.
pub(super) fn get(bytes: &[u8], register: usize) -> u8 {
    let start = register / 4 * 3;
    let four = &bytes[start..start + 3];
    let word = u32::from_le_bytes([four[0], four[1], four[2], 0]);
    (word >> (register % 4 * 6) & MASK) as u8
}

/// The registers above 0, with their values. Counters with few elements have long runs of zeros, which are skipped.
pub(super) fn raised(bytes: &[u8]) -> impl Iterator<Item = (usize, u8)> {
    let registers =
        filled_blocks(bytes).flat_map(|(first, block)| (first..).zip(block.as_chunks().0.iter().flat_map(unpack)));
    registers.filter(|&(_, count)| count > 0)
}

/// The blocks with a register above 0, each with the number of its first register.
fn filled_blocks(bytes: &[u8]) -> impl Iterator<Item = (usize, &[u8; BLOCK_BYTES])> {
    let blocks = (0..).step_by(BLOCK_REGISTERS).zip(bytes.as_chunks::<BLOCK_BYTES>().0);
    blocks.filter(|(_, block)| block.iter().fold(0, |bits, byte| bits | byte) != 0)
}

pub(super) fn histogram(bytes: &[u8]) -> RegisterHistogram {
    // Counting pairs of registers takes half as many increments.
    let mut pairs = [0_u16; 1 << 12];
    let mut zeros = REGISTERS;
    for (_, block) in filled_blocks(bytes) {
        zeros -= BLOCK_REGISTERS;
        for &[low, middle, high] in block.as_chunks().0 {
            let word = u32::from_le_bytes([low, middle, high, 0]) as usize;
            pairs[word & 0xfff] += 1;
            pairs[word >> 12] += 1;
        }
    }
    let mut histogram = RegisterHistogram::default();
    histogram.add(0, zeros);
    let mut firsts = [0_u16; 64];
    for (second, row) in (0..).zip(pairs.as_chunks::<64>().0) {
        histogram.add(second, row.iter().sum::<u16>().into());
        firsts.iter_mut().zip(row).for_each(|(sum, pairs)| *sum += pairs);
    }
    (0..).zip(firsts).for_each(|(first, pairs)| histogram.add(first, pairs.into()));
    histogram
}

/// Raises each register of `union` to its value in another counter.
pub(super) fn max_into(bytes: &[u8], union: &mut [u8]) {
    vectors::widest(
        #[inline(always)]
        || portable_max_into(bytes, union),
    );
}

/// Works on the packed bytes, so that a vector holds many registers and needs no shuffle.
///
/// The low bits of a byte end a register, so their maximum is that of the result. Its other bits begin the next register.
/// They come from the counter whose following byte has the higher end of that register, or are the maximum if neither has.
#[inline(always)]
fn portable_max_into(bytes: &[u8], union: &mut [u8]) {
    const BLOCK: usize = 96;
    const LOW: [[u8; 3]; BLOCK / 3] = [[0x3f, 0x0f, 0x03]; BLOCK / 3];
    const NEXT_LOW: [[u8; 3]; BLOCK / 3] = [[0x0f, 0x03, 0]; BLOCK / 3];
    let mut at = 0;
    while let (Some(own), Some(other)) =
        (union[at..].first_chunk_mut::<{ BLOCK + 1 }>(), bytes[at..].first_chunk::<{ BLOCK + 1 }>())
    {
        // The compiler vectorizes this only without branches, and if it writes to other bytes than it reads.
        let mut max = [0; BLOCK];
        for place in 0..BLOCK {
            let low = LOW.as_flattened()[place];
            let next_low = NEXT_LOW.as_flattened()[place];
            let order = (own[place + 1] & next_low, other[place + 1] & next_low);
            let own_high = own[place] & !low & u8::from(order.0 >= order.1).wrapping_neg();
            let other_high = other[place] & !low & u8::from(order.1 >= order.0).wrapping_neg();
            max[place] = (own[place] & low).max(other[place] & low) | own_high.max(other_high);
        }
        own[..BLOCK].copy_from_slice(&max);
        at += BLOCK;
    }
    // No byte follows the last block.
    for (own, other) in union[at..].as_chunks_mut().0.iter_mut().zip(bytes[at..].as_chunks().0) {
        let max: [u8; 4] = std::array::from_fn(|index| unpack(own)[index].max(unpack(other)[index]));
        *own = [max[0] | max[1] << 6, max[1] >> 2 | max[2] << 4, max[2] >> 4 | max[3] << 2];
    }
}

#[inline(always)]
fn unpack(&[low, middle, high]: &[u8; 3]) -> [u8; 4] {
    [low & 63, (low >> 6 | middle << 2) & 63, (middle >> 4 | high << 4) & 63, high >> 2]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vectors_agree_with_the_portable_code_and_with_single_registers() {
        let mut random = larder_testing::Random::new(1);
        let [one, other] = [0, 1].map(|_| (0..BYTES).map(|_| random.next() as u8).collect::<Vec<u8>>());
        let [mut widest, mut portable] = [one.clone(), one.clone()];
        max_into(&other, &mut widest);
        portable_max_into(&other, &mut portable);
        assert_eq!(widest, portable);
        let maxima = (0..REGISTERS).map(|register| (register, get(&one, register).max(get(&other, register))));
        assert!(raised(&widest).eq(maxima.filter(|&(_, count)| count > 0)));
    }
}
