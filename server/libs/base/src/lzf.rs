//! LZF, the string compression of RDB files. It is fast and has no header: the caller stores the lengths.
//!
//! A control byte below 32 starts a run of 1 to 32 literal bytes. Any other control byte starts a back reference. Its
//! upper three bits are the length minus 2, where 7 means that another byte is added to it. Its lower five bits and the
//! following byte are the distance minus 1.

const RUN_MAX: usize = 32;
const DISTANCE_MAX: usize = 1 << 13;
const REPEAT_MIN: usize = 3;
const REPEAT_MAX: usize = 2 + 7 + 255;

/// After each such number of bytes without a match, the search skips one more byte at each step.
const MISSES_PER_SKIP: usize = 256;

/// The input is not valid LZF data, or does not decompress to the expected length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("corrupt LZF data, or its announced length is wrong")]
pub struct CorruptLzf;

/// Decompresses `input`, which must yield exactly `length` bytes.
///
/// Allocates about `length` bytes, and at most 88 times the input, which is the best ratio that three bytes can reach.
/// So a wrong length alone cannot cause a large allocation.
///
/// # Errors
///
/// [`CorruptLzf`]
pub fn decompress(input: &[u8], length: usize) -> Result<Vec<u8>, CorruptLzf> {
    if length > input.len().saturating_mul(REPEAT_MAX / 3) {
        return Err(CorruptLzf);
    }
    // Short parts are copied as whole blocks, which needs no call. The next part overwrites the surplus.
    let mut out = vec![0; length + RUN_MAX];
    let mut end = 0;
    let mut rest = input;
    while let Some((&control, behind)) = rest.split_first() {
        let added;
        (added, rest) = if usize::from(control) < RUN_MAX {
            copy_run(&mut out[end..], behind, usize::from(control) + 1)?
        } else {
            copy_repeat(&mut out, end, behind, usize::from(control))?
        };
        end += added;
        if end > length {
            return Err(CorruptLzf);
        }
    }
    out.truncate(length);
    (end == length).then_some(out).ok_or(CorruptLzf)
}

/// Returns the number of new bytes, and the rest of the input.
#[inline]
fn copy_run<'a>(out: &mut [u8], input: &'a [u8], length: usize) -> Result<(usize, &'a [u8]), CorruptLzf> {
    let (run, behind) = input.split_at_checked(length).ok_or(CorruptLzf)?;
    match input.first_chunk::<RUN_MAX>() {
        Some(block) => out[..RUN_MAX].copy_from_slice(block),
        None => out[..length].copy_from_slice(run),
    }
    Ok((length, behind))
}

#[inline]
fn copy_repeat<'a>(
    out: &mut [u8],
    end: usize,
    input: &'a [u8],
    control: usize,
) -> Result<(usize, &'a [u8]), CorruptLzf> {
    const BLOCK: usize = 8;
    let (length, low, behind) = match (control >> 5, input) {
        (7, &[more, low, ref behind @ ..]) => (9 + usize::from(more), low, behind),
        (7, _) => return Err(CorruptLzf),
        (short, &[low, ref behind @ ..]) => (short + 2, low, behind),
        (_, []) => return Err(CorruptLzf),
    };
    let distance = ((control & 31) << 8 | usize::from(low)) + 1;
    let start = end.checked_sub(distance).filter(|_| end + length <= out.len()).ok_or(CorruptLzf)?;
    if length <= BLOCK.min(distance) {
        out.copy_within(start..start + BLOCK, end);
        return Ok((length, behind));
    }
    // The source may overlap the output. Each round copies all that exists of the repeated pattern.
    let mut copied = 0;
    while copied < length {
        let part = (length - copied).min(distance + copied);
        out.copy_within(start..start + part, end + copied);
        copied += part;
    }
    Ok((length, behind))
}

/// Compresses `input` into at most `length_max` bytes, or returns `None`.
pub fn compress(input: &[u8], length_max: usize) -> Option<Vec<u8>> {
    // Clearing a large table would take longer than compressing a short input.
    if input.len() <= 256 { compress_with::<1024>(input, length_max) } else { compress_with::<8192>(input, length_max) }
}

fn compress_with<const SLOTS: usize>(input: &[u8], length_max: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(length_max.min(input.len()) + RUN_MAX);
    let mut table = MatchTable([0; SLOTS]);
    let (mut at, mut pending) = (0, 0);
    while at + REPEAT_MIN <= input.len() {
        let Some(earlier) = table.swap(input, at) else {
            // The longer nothing matches, the fewer places are tried.
            at += 1 + (at - pending) / MISSES_PER_SKIP;
            continue;
        };
        push_runs(&mut out, &input[pending..], at - pending);
        let length = common_length(input, earlier, at);
        push_repeat(&mut out, at - earlier, length);
        // Record only the end of the match. In most data the rest is still found through its first occurrence.
        let end = at + length;
        if end + REPEAT_MIN <= input.len() {
            table.record(input, end - 2);
            table.record(input, end - 1);
        }
        (at, pending) = (end, end);
        if out.len() > length_max {
            return None;
        }
    }
    let left = input.len() - pending;
    (out.len() + left + left.div_ceil(RUN_MAX) <= length_max).then(|| {
        push_runs(&mut out, &input[pending..], left);
        out
    })
}

/// Appends the first `length` bytes of `plain` as literals.
#[inline]
fn push_runs(out: &mut Vec<u8>, mut plain: &[u8], mut length: usize) {
    while length > 0 {
        let run = length.min(RUN_MAX);
        out.push(run as u8 - 1);
        let end = out.len() + run;
        match plain.first_chunk::<RUN_MAX>() {
            Some(block) => out.extend_from_slice(block),
            None => out.extend_from_slice(plain),
        }
        out.truncate(end);
        plain = &plain[run..];
        length -= run;
    }
}

#[inline]
fn push_repeat(out: &mut Vec<u8>, distance: usize, length: usize) {
    let (high, low) = ((distance - 1) >> 8, (distance - 1) as u8);
    match length - 2 {
        short @ ..7 => out.push((short << 5 | high) as u8),
        long => out.extend_from_slice(&[(7 << 5 | high) as u8, (long - 7) as u8]),
    }
    out.push(low);
}

#[inline]
fn common_length(input: &[u8], earlier: usize, at: usize) -> usize {
    let later = &input[at..input.len().min(at + REPEAT_MAX)];
    let mut length = 0;
    for (one, other) in input[earlier..].as_chunks().0.iter().zip(later.as_chunks().0) {
        let difference = u64::from_le_bytes(*one) ^ u64::from_le_bytes(*other);
        if difference != 0 {
            return length + difference.trailing_zeros() as usize / 8;
        }
        length += 8;
    }
    length + input[earlier + length..].iter().zip(&later[length..]).take_while(|(one, other)| one == other).count()
}

/// The last position of each group of three bytes, by a hash of the group.
///
/// Positions are stored modulo 2^16, since only those up to [`DISTANCE_MAX`] back are useful. A wrong position costs
/// one comparison of the bytes.
struct MatchTable<const SLOTS: usize>([u16; SLOTS]);

impl<const SLOTS: usize> MatchTable<SLOTS> {
    /// Records the group at `at`. Returns the distance to the one that had its slot.
    #[inline]
    fn record(&mut self, input: &[u8], at: usize) -> usize {
        let slot = &mut self.0[(group_at(input, at).wrapping_mul(0x9e37_79b1) >> (u32::BITS - SLOTS.ilog2())) as usize];
        (at as u16).wrapping_sub(std::mem::replace(slot, at as u16)).into()
    }

    /// Records the group at `at`, and returns where it occurred before within reach.
    #[inline]
    fn swap(&mut self, input: &[u8], at: usize) -> Option<usize> {
        let distance = self.record(input, at);
        // One branch for all three conditions, as none of them is predictable.
        let difference = group_at(input, at - distance) ^ group_at(input, at);
        (difference as usize | (distance.wrapping_sub(1) / DISTANCE_MAX) == 0).then_some(at - distance)
    }
}

#[inline]
fn group_at(input: &[u8], at: usize) -> u32 {
    match input[at..].first_chunk() {
        Some(word) => u32::from_le_bytes(*word) & 0xff_ffff,
        None => u32::from_le_bytes([input[at], input[at + 1], input[at + 2], 0]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literals_and_back_references_are_decompressed() {
        assert_eq!(decompress(b"", 0), Ok(vec![]));
        assert_eq!(decompress(b"\x02abc", 3), Ok(b"abc".to_vec()));
        assert_eq!(decompress(b"\x00a\x20\x00", 4), Ok(b"aaaa".to_vec()), "a back reference may overlap its output");
        assert_eq!(decompress(b"\x01ab\xe0\x00\x01", 11), Ok(b"abababababa".to_vec()));
        assert_eq!(decompress(b"\x00a\xe0\xff\x00", 265), Ok(vec![b'a'; 265]));
    }

    #[test]
    fn corrupt_input_is_an_error() {
        let cases: [(&[u8], usize); 9] = [
            (b"\x02ab", 3),
            (b"\x02abc", 2),
            (b"\x02abc", 4),
            (b"\x00a\x20", 4),
            (b"\x00a\xe0\xff", 265),
            (b"\x00a\x20\x01", 4),
            (b"\x00a\x20\x00", 3),
            (b"\x20\x00", 3),
            (b"\x00a", usize::MAX),
        ];
        for (input, length) in cases {
            assert_eq!(decompress(input, length), Err(CorruptLzf), "{}", input.escape_ascii());
        }
    }

    #[test]
    fn repetitive_text_shrinks_and_random_bytes_do_not() {
        let text = b"the quick brown fox and the quick brown dog and the quick brown cat".repeat(20);
        let packed = compress(&text, text.len() - 4).unwrap();
        assert!(packed.len() < text.len() / 8, "{}", packed.len());
        assert_eq!(decompress(&packed, text.len()), Ok(text));
        let mut state = 1u64;
        let noise: Vec<u8> = std::iter::repeat_with(|| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (state >> 56) as u8
        })
        .take(1000)
        .collect();
        assert_eq!(compress(&noise, noise.len() - 4), None);
    }

    #[test]
    fn matches_at_the_largest_distance_and_beyond_the_table_period_are_correct() {
        for gap in [DISTANCE_MAX - 20, DISTANCE_MAX, 1 << 16, (1 << 16) + 1] {
            let mut text = b"0123456789abcdef".to_vec();
            text.resize(gap, b'.');
            text.extend_from_slice(b"0123456789abcdef");
            let packed = compress(&text, text.len()).unwrap();
            assert_eq!(decompress(&packed, text.len()), Ok(text));
        }
    }

    proptest::proptest! {
        #[test]
        fn compressed_data_decompresses(text in proptest::collection::vec(0u8..4, 0..2000), slack in 0usize..100) {
            let length_max = text.len() + text.len().div_ceil(RUN_MAX);
            let packed = compress(&text, length_max).unwrap();
            proptest::prop_assert!(packed.len() <= length_max);
            proptest::prop_assert_eq!(decompress(&packed, text.len()), Ok(text.clone()));
            let tight = compress(&text, slack);
            proptest::prop_assert_eq!(tight.is_some(), packed.len() <= slack);
        }

        #[test]
        fn no_input_causes_a_panic_or_overrun(input: Vec<u8>, length in 0usize..10_000) {
            if let Ok(out) = decompress(&input, length) {
                proptest::prop_assert_eq!(out.len(), length);
            }
        }
    }
}
