//! Finding the end of each reply in a stream of bytes.

use crate::resp::{Limits, Malformed, Scan};

/// Finds the ends of replies, however the bytes are split.
///
/// Most replies are short, simple and complete. A fast path recognizes them, and [`Scan`] handles all others.
#[derive(Debug)]
pub(crate) struct Splitter {
    scan: Scan,
    limits: Limits,
    /// Whether the scan has already seen a part of the current reply.
    is_mid_frame: bool,
}

impl Splitter {
    pub(crate) fn new(limits: Limits) -> Self {
        Self { scan: Scan::new(limits), limits, is_mid_frame: false }
    }

    /// The length of the reply at the start of `bytes`, or `None` if it is incomplete. Until it is complete, later
    /// calls must pass the same bytes and more.
    pub(crate) fn next(&mut self, bytes: &[u8]) -> Result<Option<usize>, Malformed> {
        if !self.is_mid_frame
            && let Some(len) = simple_frame_len(bytes, &self.limits)
        {
            return Ok(Some(len));
        }
        let len = self.scan.advance(bytes)?;
        self.is_mid_frame = len.is_none();
        Ok(len)
    }
}

/// The length of a complete string, status, integer or null. Returns `None` for everything else.
fn simple_frame_len(bytes: &[u8], limits: &Limits) -> Option<usize> {
    /// The maximum length of a line here. The scan handles longer ones.
    const LINE_BYTES_MAX: usize = 24;
    let kind = *bytes.first()?;
    let line = &bytes[..bytes.len().min(LINE_BYTES_MAX)];
    match kind {
        b'+' | b':' | b'_' => {
            let end = line.iter().position(|&byte| byte == b'\r')?;
            let is_allowed = end <= limits.line_bytes_max && end + 2 <= limits.frame_bytes_max;
            (is_allowed && bytes.get(end + 1) == Some(&b'\n')).then_some(end + 2)
        }
        b'$' => {
            let (len, text) = length(&line[1..])?;
            let end = 1 + text + 2 + len;
            let is_allowed = len as u64 <= limits.bulk_bytes_max && end + 2 <= limits.frame_bytes_max;
            (is_allowed && bytes.get(end..end + 2) == Some(b"\r\n")).then_some(end + 2)
        }
        _ => None,
    }
}

/// Parses a length that is followed by a line end. Also returns its number of digits.
fn length(line: &[u8]) -> Option<(usize, usize)> {
    const DIGITS_MAX: usize = 9;
    let mut len = 0;
    for (at, &byte) in line.iter().enumerate().take(DIGITS_MAX + 1) {
        match byte {
            b'0'..=b'9' => len = len * 10 + usize::from(byte - b'0'),
            b'\r' if at > 0 && line.get(at + 1) == Some(&b'\n') && (at == 1 || line[0] != b'0') => {
                return Some((len, at));
            }
            _ => return None,
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use redis_protocol::resp3::decode::complete::decode_range;

    /// The ends of the frames in a stream according to `redis-protocol`.
    fn ends_by_redis_protocol(stream: &[u8]) -> Vec<usize> {
        let mut ends = vec![0];
        while let Some((_, len)) = decode_range(&stream[ends[ends.len() - 1]..]).expect("the frame is valid") {
            ends.push(ends[ends.len() - 1] + len);
        }
        ends.split_off(1)
    }

    /// A reply of any type, nested up to four levels.
    fn frame() -> impl Strategy<Value = Vec<u8>> {
        let text = proptest::collection::vec(any::<u8>(), 0..200);
        let leaf = prop_oneof![
            "[ -~]{0,40}".prop_map(|line| format!("+{line}\r\n").into_bytes()),
            "[ -~]{0,40}".prop_map(|line| format!("-{line}\r\n").into_bytes()),
            any::<i64>().prop_map(|number| format!(":{number}\r\n").into_bytes()),
            text.prop_map(|text| [format!("${}\r\n", text.len()).as_bytes(), &text, b"\r\n"].concat()),
            Just(b"_\r\n".to_vec()),
            Just(b"#t\r\n".to_vec()),
            any::<i32>().prop_map(|number| format!(",{number}.5\r\n").into_bytes()),
        ];
        leaf.prop_recursive(4, 30, 5, |inner| {
            // `redis-protocol` stores sets and maps in hash tables, and accepts only simple keys.
            let key = || "[ -~]{0,40}".prop_map(|line| format!("+{line}\r\n").into_bytes());
            let items = (prop_oneof![Just('*'), Just('>')], proptest::collection::vec(inner.clone(), 0..6));
            let set = proptest::collection::vec(key(), 0..4);
            let pairs = proptest::collection::vec((key(), inner), 0..4);
            prop_oneof![
                items.prop_map(|(kind, items)| aggregate(kind, items.len(), items.concat())),
                set.prop_map(|items| aggregate('~', items.len(), items.concat())),
                pairs.prop_map(|pairs| {
                    let bytes = pairs.iter().flat_map(|(key, value)| [key.as_slice(), value]).collect::<Vec<_>>();
                    aggregate('%', pairs.len(), bytes.concat())
                }),
            ]
        })
    }

    fn aggregate(kind: char, len: usize, items: Vec<u8>) -> Vec<u8> {
        [format!("{kind}{len}\r\n").into_bytes(), items].concat()
    }

    /// The ends found when the stream arrives in pieces that end at `cuts`.
    fn split(stream: &[u8], cuts: &[usize]) -> Vec<usize> {
        let mut splitter = Splitter::new(Limits::DEFAULT);
        let (mut start, mut ends) = (0, Vec::new());
        for &end in cuts.iter().chain([&stream.len()]) {
            while let Some(len) = splitter.next(&stream[start..end.max(start)]).expect("the stream is valid") {
                start += len;
                ends.push(start);
            }
        }
        ends
    }

    proptest! {
        #[test]
        fn ends_match_those_of_redis_protocol(
            frames in proptest::collection::vec(frame(), 1..12),
            cuts in proptest::collection::vec(any::<prop::sample::Index>(), 0..12),
        ) {
            let stream = frames.concat();
            let mut cuts: Vec<usize> = cuts.iter().map(|cut| cut.index(stream.len())).collect();
            cuts.sort_unstable();
            prop_assert_eq!(split(&stream, &cuts), ends_by_redis_protocol(&stream));
        }

        #[test]
        fn the_fast_path_agrees_with_the_scan(bytes in "[$+:_*-]{1,2}[0-9]{0,3}(\r\n)?[a-z\r\n]{0,12}(\r\n)?") {
            let scanned = Scan::new(Limits::DEFAULT).advance(bytes.as_bytes());
            if let Some(len) = simple_frame_len(bytes.as_bytes(), &Limits::DEFAULT) {
                prop_assert_eq!(scanned, Ok(Some(len)));
            }
        }

        #[test]
        fn garbage_never_exceeds_the_limits(bytes in proptest::collection::vec(any::<u8>(), 0..4000)) {
            let limits = Limits { frame_bytes_max: 1000, line_bytes_max: 100, ..Limits::DEFAULT };
            let mut splitter = Splitter::new(limits);
            let mut start = 0;
            for end in 1..=bytes.len() {
                match splitter.next(&bytes[start..end]) {
                    Ok(Some(len)) => start += len,
                    Ok(None) => prop_assert!(end - start <= 1000, "{} bytes are buffered", end - start),
                    Err(_) => return Ok(()),
                }
            }
        }
    }

    #[test]
    fn the_fast_path_respects_the_limits() {
        let limits = Limits { bulk_bytes_max: 3, frame_bytes_max: 9, line_bytes_max: 5, ..Limits::DEFAULT };
        let first = |bytes: &[u8]| Splitter::new(limits).next(bytes);
        assert_eq!(first(b"$3\r\nabc\r\n"), Ok(Some(9)));
        assert!(matches!(first(b"$4\r\nabcd\r\n"), Err(Malformed::TooLarge { max: 3, .. })));
        assert!(matches!(first(b"+abcdef\r\n"), Err(Malformed::TooLarge { max: 5, .. })));
    }
}
