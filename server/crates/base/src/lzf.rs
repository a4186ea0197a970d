//! LZF, the string compression of RDB files. It is fast and has no header: the caller stores the lengths.
//!
//! A control byte below 32 starts a run of 1 to 32 literal bytes. Any other control byte starts a back reference. Its
//! upper three bits are the length minus 2, where 7 means that another byte is added to it. Its lower five bits and the
//! following byte are the distance minus 1.

const RUN_MAX: usize = 32;
const DISTANCE_MAX: usize = 1 << 13;
const REPEAT_MIN: usize = 3;
const REPEAT_MAX: usize = 2 + 7 + 255;

/// The input is not valid LZF data, or does not decompress to the expected length.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("corrupt LZF data, or its announced length is wrong")]
pub struct CorruptLzf;

/// Decompresses `input`, which must yield exactly `length` bytes.
///
/// Allocates at most `length` bytes and at most 88 times the input, which is the best ratio that three bytes can reach.
/// So a wrong length alone cannot cause a large allocation.
///
/// # Errors
///
/// [`CorruptLzf`]
pub fn decompress(input: &[u8], length: usize) -> Result<Vec<u8>, CorruptLzf> {
    if length > input.len().saturating_mul(REPEAT_MAX / 3) {
        return Err(CorruptLzf);
    }
    let mut out = Vec::with_capacity(length);
    let mut rest = input;
    while let Some((&control, behind)) = rest.split_first() {
        let room = length - out.len();
        rest = if usize::from(control) < RUN_MAX {
            copy_run(&mut out, behind, usize::from(control) + 1, room)?
        } else {
            copy_repeat(&mut out, behind, usize::from(control), room)?
        };
    }
    (out.len() == length).then_some(out).ok_or(CorruptLzf)
}

fn copy_run<'a>(out: &mut Vec<u8>, input: &'a [u8], length: usize, room: usize) -> Result<&'a [u8], CorruptLzf> {
    let (run, behind) = input.split_at_checked(length).filter(|_| length <= room).ok_or(CorruptLzf)?;
    out.extend_from_slice(run);
    Ok(behind)
}

fn copy_repeat<'a>(out: &mut Vec<u8>, input: &'a [u8], control: usize, room: usize) -> Result<&'a [u8], CorruptLzf> {
    let (length, low, behind) = match (control >> 5, input) {
        (7, &[more, low, ref behind @ ..]) => (9 + usize::from(more), low, behind),
        (7, _) => return Err(CorruptLzf),
        (short, &[low, ref behind @ ..]) => (short + 2, low, behind),
        (_, []) => return Err(CorruptLzf),
    };
    let distance = ((control & 31) << 8 | usize::from(low)) + 1;
    let start = out.len().checked_sub(distance).filter(|_| length <= room).ok_or(CorruptLzf)?;
    // The source may overlap the output. Each round copies all that exists of the repeated pattern.
    let end = out.len() + length;
    while out.len() < end {
        let part = (end - out.len()).min(out.len() - start);
        out.extend_from_within(start..start + part);
    }
    Ok(behind)
}

/// Compresses `input` into at most `length_max` bytes, or returns `None`.
pub fn compress(input: &[u8], length_max: usize) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(length_max.min(input.len()));
    let mut table = MatchTable::new();
    let (mut at, mut pending) = (0, 0);
    while at + REPEAT_MIN <= input.len() {
        let found = table.swap(input, at).filter(|&earlier| is_match(input, earlier, at));
        let Some(earlier) = found else {
            at += 1;
            if out.len() + (at - pending) > length_max {
                return None;
            }
            continue;
        };
        push_runs(&mut out, &input[pending..at]);
        let length = common_length(input, earlier, at);
        push_repeat(&mut out, at - earlier, length);
        // Record only the end of the match. In most data the rest is still found through its first occurrence.
        let end = at + length;
        for place in (end - 2..end).filter(|place| place + REPEAT_MIN <= input.len()) {
            table.swap(input, place);
        }
        (at, pending) = (end, end);
        if out.len() > length_max {
            return None;
        }
    }
    push_runs(&mut out, &input[pending..]);
    (out.len() <= length_max).then_some(out)
}

fn push_runs(out: &mut Vec<u8>, plain: &[u8]) {
    for run in plain.chunks(RUN_MAX) {
        out.push(run.len() as u8 - 1);
        out.extend_from_slice(run);
    }
}

fn push_repeat(out: &mut Vec<u8>, distance: usize, length: usize) {
    let (high, low) = ((distance - 1) >> 8, (distance - 1) as u8);
    match length - 2 {
        short @ ..7 => out.push((short << 5 | high) as u8),
        long => out.extend_from_slice(&[(7 << 5 | high) as u8, (long - 7) as u8]),
    }
    out.push(low);
}

fn is_match(input: &[u8], earlier: usize, at: usize) -> bool {
    at - earlier <= DISTANCE_MAX && input[earlier..earlier + REPEAT_MIN] == input[at..at + REPEAT_MIN]
}

fn common_length(input: &[u8], earlier: usize, at: usize) -> usize {
    let length_max = REPEAT_MAX.min(input.len() - at);
    input[earlier..].iter().zip(&input[at..at + length_max]).take_while(|(a, b)| a == b).count()
}

/// The last position of each group of three bytes, by a hash of the group. 16 KiB are cheap to clear.
///
/// Positions are stored modulo 2^16, since only those up to [`DISTANCE_MAX`] back are useful. A wrong position costs
/// one comparison: [`is_match`] checks the bytes.
struct MatchTable([u16; 1 << Self::BITS]);

impl MatchTable {
    const BITS: u32 = 13;

    fn new() -> Self {
        Self([0; 1 << Self::BITS])
    }

    /// Records the three bytes at `at`, and returns their possible previous position within the last 64 KiB.
    fn swap(&mut self, input: &[u8], at: usize) -> Option<usize> {
        let group = u32::from_le_bytes([input[at], input[at + 1], input[at + 2], 0]);
        let slot = &mut self.0[(group.wrapping_mul(0x9e37_79b1) >> (u32::BITS - Self::BITS)) as usize];
        let distance = (at as u16).wrapping_sub(*slot);
        *slot = at as u16;
        if distance == 0 { None } else { at.checked_sub(usize::from(distance)) }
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
