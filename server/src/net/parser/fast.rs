//! The parser for pipelines, a special case of [`Parser`](super::Parser).
//!
//! Most pipelines repeat one command, with keys and values of similar lengths. So this parser has a table of the
//! headers that it has seen last, and compares the next request with them instead of parsing numbers.

use super::short_header;
use larder_request::words::Span;

/// A parser for complete requests whose headers have one to three digits.
#[derive(Default)]
pub struct FastParser {
    prefix: Option<RequestPrefix>,
    /// The headers of the last two arguments. Keys often have the same length as the key before, and so do
    /// values.
    headers: [BulkHeader; 2],
}

/// The start of a request: the number of words, and the first word.
struct RequestPrefix {
    bytes: u128,
    /// Selects the bytes that belong to the prefix.
    mask: u128,
    len: usize,
    /// Words after the first one.
    left: usize,
    /// The first word, relative to the start of the request.
    name: Span,
}

/// The header of a word, with its first bytes and its parsed length.
#[derive(Clone, Copy)]
struct BulkHeader {
    bytes: u64,
    /// Selects the bytes that belong to the header.
    mask: u64,
    /// The number of bytes in the header.
    size: usize,
    /// The length of the word.
    len: usize,
}

impl FastParser {
    /// Parses a complete request that starts at `start`, and adds its words.
    ///
    /// Returns where the request ends, and whether it is known to have the same first word and the same number
    /// of words as the last one. Returns `None`, and adds nothing, if [`Parser`](super::Parser) has to parse the
    /// request. Must not be used before login.
    #[inline]
    pub fn parse(&mut self, buffer: &[u8], start: usize, words: &mut Vec<Span>) -> Option<(usize, bool)> {
        let begin = buffer.get(start..).and_then(<[u8]>::first_chunk).map(|bytes| u128::from_le_bytes(*bytes));
        if let (Some(prefix), Some(begin)) = (&self.prefix, begin)
            && (prefix.bytes ^ begin) & prefix.mask == 0
        {
            words.push(Span { start: start as u32 + prefix.name.start, len: prefix.name.len });
            // The line end after the first word may not have arrived yet.
            let (at, left) = (start + prefix.len, prefix.left);
            let end = parse_words(buffer, at, left, &mut self.headers, words).filter(|&end| end <= buffer.len());
            if end.is_none() {
                words.pop();
            }
            return end.map(|end| (end, true));
        }
        let before = words.len();
        let (count, at) = short_header(buffer, start, b'*')?;
        let end = parse_words(buffer, at, count, &mut self.headers, words)?;
        self.prefix = begin.and_then(|begin| RequestPrefix::of(begin, start, &words[before..]));
        Some((end, false))
    }
}

impl RequestPrefix {
    /// Builds the prefix of a parsed request. Returns `None` if the first word is too long. The line end after
    /// that word is not part of the comparison.
    fn of(begin: u128, start: usize, words: &[Span]) -> Option<RequestPrefix> {
        let name = words.first()?;
        let name = Span { start: name.start - start as u32, len: name.len };
        let end = (name.start + name.len) as usize;
        let mask = if end < 16 { (1 << (8 * end)) - 1 } else { u128::MAX };
        (end <= 16).then_some(RequestPrefix { bytes: begin & mask, mask, len: end + 2, left: words.len() - 1, name })
    }
}

impl Default for BulkHeader {
    /// The header of a one-byte word.
    fn default() -> BulkHeader {
        BulkHeader { bytes: u32::from_le_bytes(*b"$1\r\n").into(), mask: u32::MAX.into(), size: 4, len: 1 }
    }
}

impl BulkHeader {
    /// Returns the length and the start of the word whose header is at `at`. Remembers the header.
    #[inline(always)]
    fn read(&mut self, buffer: &[u8], at: usize) -> Option<(usize, usize)> {
        let Some(begin) = buffer.get(at..).and_then(<[u8]>::first_chunk).map(|bytes| u64::from_le_bytes(*bytes)) else {
            return short_header(buffer, at, b'$');
        };
        if (self.bytes ^ begin) & self.mask != 0 {
            let (len, from) = short_header(buffer, at, b'$')?;
            let size = from - at;
            let mask = (1 << (8 * size)) - 1;
            *self = BulkHeader { bytes: begin & mask, mask, size, len };
        }
        Some((self.len, at + self.size))
    }
}

/// Adds `count` complete words, the first of which starts at `at`. Returns where they end. Returns `None`, and
/// adds nothing, if one is incomplete.
#[inline(always)]
fn parse_words(
    buffer: &[u8],
    mut at: usize,
    count: usize,
    headers: &mut [BulkHeader; 2],
    words: &mut Vec<Span>,
) -> Option<usize> {
    let before = words.len();
    for number in 0..count {
        let header = headers[number % 2].read(buffer, at);
        let Some((len, from)) = header.filter(|(len, from)| from + len + 2 <= buffer.len()) else {
            words.truncate(before);
            return None;
        };
        words.push(Span { start: from as u32, len: len as u32 });
        at = from + len + 2;
    }
    Some(at)
}

#[cfg(test)]
mod tests {
    use super::super::tests::{LIMITS, encode, lookalike, requests};
    use super::super::{Parsed, Parser};
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn an_incomplete_request_is_not_parsed_even_with_a_known_prefix() {
        let mut fast_parser = FastParser::default();
        for words in [&["LASTSAVE"][..], &["UNWATCH"], &["GET", "k"], &["SET", "k", "v"]] {
            let request = encode(&[words.iter().map(|word| word.as_bytes().to_vec()).collect()]);
            for cut in 0..request.len() {
                let (bytes, mut spans) = ([&request[..], &request, &request[..cut]].concat(), Vec::new());
                let first = fast_parser.parse(&bytes, 0, &mut spans).unwrap().0;
                let (second, _) = fast_parser.parse(&bytes, first, &mut spans).unwrap();
                assert_eq!(fast_parser.parse(&bytes, second, &mut spans), None, "{words:?} cut after {cut} bytes");
                assert_eq!(spans.len(), 2 * words.len());
            }
        }
    }

    proptest! {
        #[test]
        fn the_fast_parser_does_not_depend_on_earlier_requests(
            requests in prop::collection::vec(
                // The fast parser does not accept empty words.
                (0usize..5, prop::collection::vec(lookalike().prop_filter("usual", |word| !word.is_empty()), 0..3)),
                1..12,
            ),
            rest in prop::collection::vec(any::<u8>(), 0..20),
        ) {
            // The last name is too long for the prefix comparison.
            const NAMES: [&[u8]; 5] = [b"GET", b"SET", b"GEO", b"SMEMBERS", b"PEXPIRETIME"];
            let words = |(name, words): &(usize, Vec<Vec<u8>>)| [&[NAMES[*name].to_vec()], &words[..]].concat();
            let requests: Vec<Vec<Vec<u8>>> = requests.iter().map(words).collect();
            let bytes = [encode(&requests), rest].concat();
            let (mut fast_parser, mut start, mut last) = (FastParser::default(), 0, None);
            for request in &requests {
                let mut spans = vec![Span { start: 0, len: 0 }];
                let (end, is_alike) = fast_parser.parse(&bytes, start, &mut spans).expect("it is there to its end");
                let word = |span: &Span| bytes[span.start as usize..][..span.len as usize].to_vec();
                prop_assert_eq!(&spans[1..].iter().map(word).collect::<Vec<_>>(), request);
                let prefix = (request.len(), &request[0]);
                // The prefix is compared only if 16 bytes are available. After a shorter request, there is no
                // prefix to compare with.
                let can_be_known = request[0].len() <= 8 && bytes.len() >= start + 16;
                prop_assert_eq!(is_alike, can_be_known && last == Some(prefix));
                (start, last) = (end, can_be_known.then_some(prefix));
            }
            let mut spans = Vec::new();
            if fast_parser.parse(&bytes, start, &mut spans).is_none() {
                prop_assert!(spans.is_empty());
            }
        }

        /// The requests may be damaged, and the last one incomplete.
        #[test]
        fn both_parsers_find_the_same_words(
            requests in requests(),
            changes in prop::collection::vec((any::<usize>(), any::<u8>()), 0..3),
            len in any::<usize>(),
        ) {
            let mut bytes = encode(&requests);
            let whole = bytes.len();
            changes.iter().for_each(|(at, byte)| bytes[at % whole] = *byte);
            bytes.truncate(len % (2 * whole));
            let (mut fast_parser, mut start) = (FastParser::default(), 0);
            while start < bytes.len() {
                let (mut spans, mut parser) = (Vec::new(), Parser::default());
                let found = fast_parser.parse(&bytes, start, &mut spans);
                let parsed = parser.parse(&bytes, start, LIMITS);
                if let Some((end, _)) = found {
                    prop_assert_eq!(&parsed, &Ok(Parsed::Request { end }));
                    let at = |span: &Span| Span { start: start as u32 + span.start, len: span.len };
                    prop_assert_eq!(spans, parser.words().iter().map(at).collect::<Vec<_>>());
                } else {
                    prop_assert!(spans.is_empty());
                }
                match parsed {
                    Ok(Parsed::Request { end } | Parsed::Inline { end, .. } | Parsed::Empty { end }) => start = end,
                    _ => break,
                }
            }
        }
    }
}
