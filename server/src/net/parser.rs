//! The request parser: RESP arrays of bulk strings, and inline commands.
//!
//! The parser copies nothing. A request is a list of word positions in the read buffer. Parsing resumes where
//! it stopped, so a request of a hundred thousand words takes one pass, however it is split. Limits and error
//! texts match Redis.
//!
//! [`FastParser`] parses most pipelined requests with a fraction of the instructions, and leaves the others to
//! [`Parser`].

pub use fast::FastParser;
use larder_base::number::{parse_count, parse_length};
use larder_request::words::Span;
use memchr::memchr;

mod fast;

/// Maximum length of a line, both for headers and for inline commands.
pub const LINE_MAX: usize = 64 * 1024;

/// Maximum number of words in a request.
const WORDS_MAX: usize = i32::MAX as usize;

/// Maximum number of words and maximum word length before login.
const WORDS_MAX_BEFORE_LOGIN: usize = 10;
pub const BULK_MAX_BEFORE_LOGIN: usize = 16 * 1024;

/// How a client starts that expects TLS: with a record of the handshake in version 3.
const TLS_GREETING: &[u8] = &[0x16, 0x03];
const TLS_REFUSED: &str = "this port does not use TLS";

/// Limits for a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// Maximum length of a word, from the setting `proto-max-bulk-len`.
    pub bulk_len_max: usize,
    pub logged_in: bool,
}

/// The result of a parsing step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parsed {
    /// A complete request, whose words are in [`Parser::words`]. It ends at this offset of the buffer.
    Request { end: usize },
    /// An inline command between two offsets, without its line end. The next request starts at `end`.
    Inline { from: usize, to: usize, end: usize },
    /// An empty request, which is ignored.
    Empty { end: usize },
    /// The request is incomplete. At least this many bytes are missing.
    Incomplete { missing: usize },
}

/// A protocol error. The client gets the text, and the connection is closed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProtocolError(Vec<u8>);

impl ProtocolError {
    fn new(text: &str) -> ProtocolError {
        ProtocolError(format!("ERR Protocol error: {text}").into_bytes())
    }

    /// The error for a word that does not start with `$`. A line end cannot appear in a reply, so it is shown
    /// as a space.
    fn expected_bulk(first: Option<u8>) -> ProtocolError {
        let shown = first.filter(|byte| !b"\r\n".contains(byte)).unwrap_or(b' ');
        let mut error = ProtocolError::new("expected '$', got '");
        error.0.extend_from_slice(&[shown, b'\'']);
        error
    }

    /// A protocol error that was detected outside the parser.
    pub fn from_text(text: &str) -> ProtocolError {
        ProtocolError::new(text)
    }

    /// Whether the client expects TLS.
    pub fn is_tls_greeting(&self) -> bool {
        self.0.ends_with(TLS_REFUSED.as_bytes())
    }

    /// The error text for the client, without the leading `-`.
    pub fn wire(&self) -> &[u8] {
        &self.0
    }
}

/// The state within an unfinished request. Offsets are relative to the start of the request.
#[derive(Default, Debug)]
pub struct Parser {
    words: Vec<Span>,
    /// Words that are still missing. 0 before the header is parsed.
    left: usize,
    /// The length of the current word, once it is known.
    bulk: Option<usize>,
    /// Bytes that have been parsed.
    at: usize,
    /// Bytes of the current line that were searched without finding a line end.
    searched: usize,
}

impl Parser {
    /// The words of the last request, as offsets from its start.
    pub fn words(&self) -> &[Span] {
        &self.words
    }

    /// Resets the parser for the next request.
    pub fn begin(&mut self) {
        self.words.clear();
        (self.left, self.bulk, self.at, self.searched) = (0, None, 0, 0);
    }

    /// Reduces the capacity for words, unless a request is unfinished.
    pub fn shrink_to(&mut self, words: usize) {
        if !self.is_unfinished() && self.words.capacity() > words {
            self.words.shrink_to(words);
        }
    }

    /// Whether the parser has no state of a next request.
    pub fn is_idle(&self) -> bool {
        self.left == 0 && self.searched == 0 && self.words.is_empty()
    }

    /// Whether a request is unfinished.
    pub fn is_unfinished(&self) -> bool {
        self.left > 0
    }

    /// The bytes that the current word lacks, including its line end, if `come` bytes of the request have
    /// arrived. 0 if its length is unknown.
    pub fn missing(&self, received: usize) -> usize {
        self.bulk.map_or(0, |len| (self.at + len + 2).saturating_sub(received))
    }

    /// Continues with the request that starts at `start`.
    pub fn parse(&mut self, buffer: &[u8], start: usize, limits: RequestLimits) -> Result<Parsed, ProtocolError> {
        let request = &buffer[start..];
        if self.left == 0 {
            match request.first() {
                None => return Ok(Parsed::Incomplete { missing: 1 }),
                Some(b'*') => {}
                Some(_) => return self.line(request, start),
            }
            match self.header(request, limits)? {
                None => return Ok(Parsed::Incomplete { missing: 1 }),
                Some(0) => return Ok(Parsed::Empty { end: start + self.at }),
                Some(words) => self.left = words,
            }
        }
        while self.left > 0 {
            if let Some(missing) = self.bulk(request, limits)? {
                return Ok(Parsed::Incomplete { missing });
            }
        }
        Ok(Parsed::Request { end: start + self.at })
    }

    /// Parses the number of words, once the header is complete.
    fn header(&mut self, request: &[u8], limits: RequestLimits) -> Result<Option<usize>, ProtocolError> {
        if limits.logged_in
            && self.searched == 0
            && let Some((words, end)) = short_header(request, 0, b'*')
        {
            self.at = end;
            return Ok(Some(words));
        }
        let Some(text) = self.header_line(request, "too big mbulk count string")? else {
            return Ok(None);
        };
        let words = parse_count(&text[1..], WORDS_MAX).ok_or_else(|| ProtocolError::new("invalid multibulk length"))?;
        if words > WORDS_MAX_BEFORE_LOGIN && !limits.logged_in {
            return Err(ProtocolError::new("unauthenticated multibulk length"));
        }
        Ok(Some(words))
    }

    /// Parses one word. Returns how many bytes are missing, if any.
    fn bulk(&mut self, request: &[u8], limits: RequestLimits) -> Result<Option<usize>, ProtocolError> {
        if self.bulk.is_none()
            && self.searched == 0
            && let Some((len, from)) = short_header(request, self.at, b'$')
        {
            (self.bulk, self.at) = (Some(len), from);
        }
        let len = match self.bulk {
            Some(len) => len,
            None => {
                let Some(text) = self.header_line(request, "too big bulk count string")? else {
                    return Ok(Some(1));
                };
                if text.first() != Some(&b'$') {
                    return Err(ProtocolError::expected_bulk(text.first().copied()));
                }
                let len = parse_length(&text[1..], limits.bulk_len_max)
                    .ok_or_else(|| ProtocolError::new("invalid bulk length"))?;
                if len > BULK_MAX_BEFORE_LOGIN && !limits.logged_in {
                    return Err(ProtocolError::new("unauthenticated bulk length"));
                }
                self.bulk = Some(len);
                len
            }
        };
        let end = self.at + len + 2;
        if request.len() < end {
            return Ok(Some(end - request.len()));
        }
        self.words.push(Span { start: self.at as u32, len: len as u32 });
        self.bulk = None;
        self.left -= 1;
        self.at = end;
        Ok(None)
    }

    /// Returns the header at the current position without its line end, and moves behind it.
    #[inline]
    fn header_line<'b>(&mut self, request: &'b [u8], too_big: &str) -> Result<Option<&'b [u8]>, ProtocolError> {
        let line = &request[self.at..];
        // Headers are only a few bytes long, for which a simple search is faster than a vectorized one.
        let from = self.searched;
        let end = match line[from..].iter().take(24).position(|&byte| byte == b'\r') {
            Some(end) => Some(from + end),
            None => memchr(b'\r', &line[from..]).map(|end| from + end),
        };
        // Searched bytes count towards the length, so that the limit does not depend on how the line was split.
        if end.unwrap_or(line.len()) > LINE_MAX {
            return Err(ProtocolError::new(too_big));
        }
        let Some(end) = end else {
            self.searched = line.len();
            return Ok(None);
        };
        if line.len() < end + 2 {
            self.searched = end;
            return Ok(None);
        }
        self.searched = 0;
        self.at += end + 2;
        Ok(Some(&line[..end]))
    }

    fn line(&mut self, request: &[u8], start: usize) -> Result<Parsed, ProtocolError> {
        if request.starts_with(TLS_GREETING) {
            return Err(ProtocolError::new(TLS_REFUSED));
        }
        let end = memchr(b'\n', &request[self.searched..]).map(|end| self.searched + end);
        if end.unwrap_or(request.len()) > LINE_MAX {
            return Err(ProtocolError::new("too big inline request"));
        }
        let Some(end) = end else {
            self.searched = request.len();
            return Ok(Parsed::Incomplete { missing: 1 });
        };
        self.searched = 0;
        let to = if end > 0 && request[end - 1] == b'\r' { end - 1 } else { end };
        Ok(Parsed::Inline { from: start, to: start + to, end: start + end + 1 })
    }
}

/// Parses a header at `at` if its number has one to three digits. Returns the number, and where the header
/// ends.
///
/// Such a number can exceed no limit except the number of words before login.
fn short_header(request: &[u8], at: usize, mark: u8) -> Option<(usize, usize)> {
    const END: [u8; 2] = *b"\r\n";
    let line: &[u8; 6] = request.get(at..)?.first_chunk()?;
    let digit = |at: usize| usize::from(line[at].wrapping_sub(b'0'));
    if line[0] != mark || !(1..=9).contains(&digit(1)) {
        return None;
    }
    match (digit(2), digit(3)) {
        _ if [line[2], line[3]] == END => Some((digit(1), at + 4)),
        (ones, _) if ones < 10 && [line[3], line[4]] == END => Some((digit(1) * 10 + ones, at + 5)),
        (tens, ones) if tens < 10 && ones < 10 && [line[4], line[5]] == END => {
            Some((digit(1) * 100 + tens * 10 + ones, at + 6))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use larder_testing::lookalikes;
    use larder_wire::resp;
    use proptest::prelude::*;

    pub const LIMITS: RequestLimits = RequestLimits { bulk_len_max: 512 << 20, logged_in: true };

    /// Feeds bytes in pieces, as a connection does. Returns the requests.
    fn feed(bytes: &[u8], cuts: &[usize], limits: RequestLimits) -> Result<Vec<Vec<Vec<u8>>>, ProtocolError> {
        let mut parser = Parser::default();
        let mut requests = Vec::new();
        let (mut start, mut received) = (0, 0);
        let mut ends: Vec<usize> = cuts.iter().map(|cut| cut % (bytes.len() + 1)).collect();
        ends.push(bytes.len());
        ends.sort_unstable();
        for end in ends {
            received = received.max(end);
            loop {
                let buffer = &bytes[..received];
                match parser.parse(buffer, start, limits) {
                    Ok(Parsed::Request { end }) => {
                        let word = |s: &Span| buffer[start + s.start as usize..][..s.len as usize].to_vec();
                        requests.push(parser.words().iter().map(word).collect());
                        start = end;
                        parser.begin();
                    }
                    Ok(Parsed::Inline { from, to, end }) => {
                        requests.push(buffer[from..to].split(|b| *b == b' ').map(<[u8]>::to_vec).collect());
                        start = end;
                        parser.begin();
                    }
                    Ok(Parsed::Empty { end }) => {
                        start = end;
                        parser.begin();
                    }
                    Ok(Parsed::Incomplete { missing }) => {
                        assert!(missing > 0);
                        break;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(requests)
    }

    /// The error text for malformed bytes.
    fn error_of(bytes: &[u8]) -> String {
        error_within(bytes, LIMITS)
    }

    fn error_within(bytes: &[u8], limits: RequestLimits) -> String {
        let error = feed(bytes, &[], limits).expect_err("these bytes are malformed");
        String::from_utf8_lossy(error.wire()).into_owned()
    }

    #[test]
    fn malformed_frames_get_the_error_texts_of_redis() {
        assert_eq!(error_of(b"\x16\x03\x01\x02"), "ERR Protocol error: this port does not use TLS");
        assert_eq!(error_of(b"*x\r\n"), "ERR Protocol error: invalid multibulk length");
        assert_eq!(error_of(b"*2147483648\r\n"), "ERR Protocol error: invalid multibulk length");
        assert_eq!(error_of(b"*1\r\nPING\r\n"), "ERR Protocol error: expected '$', got 'P'");
        for bytes in [&b"*1\r\n\r\n"[..], b"*1\r\n\nx\r\n"] {
            assert_eq!(error_of(bytes), "ERR Protocol error: expected '$', got ' '");
        }
        assert_eq!(error_of(b"*1\r\n$-1\r\n"), "ERR Protocol error: invalid bulk length");
        assert_eq!(error_of(b"*1\r\n$536870913\r\n"), "ERR Protocol error: invalid bulk length");
        assert_eq!(error_of(b"*1\r\n$abc\r\n"), "ERR Protocol error: invalid bulk length");
        let long = vec![b'1'; LINE_MAX + 2];
        assert_eq!(error_of(&[b"*", &long[..]].concat()), "ERR Protocol error: too big mbulk count string");
        assert_eq!(error_of(&[b"*1\r\n$", &long[..]].concat()), "ERR Protocol error: too big bulk count string");
        assert_eq!(error_of(&long), "ERR Protocol error: too big inline request");
    }

    #[test]
    fn limits_for_lines_do_not_depend_on_how_they_are_split() {
        for (start, end, text) in [
            ("*", "\r\n", "ERR Protocol error: too big mbulk count string"),
            ("*1\r\n$", "\r\n", "ERR Protocol error: too big bulk count string"),
            ("", "\n", "ERR Protocol error: too big inline request"),
        ] {
            for len in [LINE_MAX - 1, LINE_MAX, LINE_MAX + 1, LINE_MAX + 2, LINE_MAX + 100] {
                let line = vec![b'1'; len - start.len().min(1)];
                let bytes = [start.as_bytes(), &line, end.as_bytes()].concat();
                let whole = feed(&bytes, &[], LIMITS);
                let is_refused = whole.as_ref().is_err_and(|error| error.wire() == text.as_bytes());
                assert_eq!(is_refused, len > LINE_MAX, "{len}");
                for cut in [1, LINE_MAX, LINE_MAX + 1, LINE_MAX + 2, bytes.len() - 1] {
                    assert_eq!(feed(&bytes, &[cut], LIMITS), whole, "{len} bytes cut at {cut}");
                }
            }
        }
    }

    #[test]
    fn limits_are_lower_before_login() {
        let limits = RequestLimits { logged_in: false, ..LIMITS };
        let error_of = |bytes: &[u8]| error_within(bytes, limits);
        assert_eq!(error_of(b"*11\r\n"), "ERR Protocol error: unauthenticated multibulk length");
        assert_eq!(error_of(b"*1\r\n$16385\r\n"), "ERR Protocol error: unauthenticated bulk length");
    }

    #[test]
    fn empty_requests_are_ignored() {
        let requests = feed(b"*0\r\n*-5\r\n*1\r\n$4\r\nPING\r\n", &[], LIMITS).unwrap();
        assert_eq!(requests, [[b"PING"]]);
    }

    #[test]
    fn lines_may_end_with_one_byte_or_two() {
        let requests = feed(b"PING\r\nECHO x\n", &[2, 5], LIMITS).unwrap();
        assert_eq!(requests, vec![vec![b"PING".to_vec()], vec![b"ECHO".to_vec(), b"x".to_vec()]]);
    }

    pub fn lookalike() -> impl Strategy<Value = Vec<u8>> {
        (0..lookalikes::COUNT).prop_map(lookalikes::word)
    }

    pub fn requests() -> impl Strategy<Value = Vec<Vec<Vec<u8>>>> {
        let word = prop_oneof![prop::collection::vec(any::<u8>(), 0..40), lookalike()];
        prop::collection::vec(prop::collection::vec(word, 1..6), 1..8)
    }

    pub fn encode(requests: &[Vec<Vec<u8>>]) -> Vec<u8> {
        let mut bytes = Vec::new();
        for words in requests {
            bytes.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
            for word in words {
                bytes.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
                bytes.extend_from_slice(word);
                bytes.extend_from_slice(b"\r\n");
            }
        }
        bytes
    }

    proptest! {
        #[test]
        fn requests_survive_any_split(requests in requests(), cuts in prop::collection::vec(any::<usize>(), 0..20)) {
            prop_assert_eq!(feed(&encode(&requests), &cuts, LIMITS).unwrap(), requests);
        }

        /// The oracle is the client's parser. Both must return the same words.
        #[test]
        fn the_oracle_reads_the_same(requests in requests(), cuts in prop::collection::vec(any::<usize>(), 0..20)) {
            let bytes = encode(&requests);
            let ours = feed(&bytes, &cuts, LIMITS).unwrap();
            let mut rest = &bytes[..];
            let mut theirs = Vec::new();
            while let Some((words, used)) = resp::decode_request(rest, resp::Limits::default()).expect("well-formed") {
                theirs.push(words.iter().map(|word| word.to_vec()).collect::<Vec<_>>());
                rest = &rest[used..];
            }
            prop_assert_eq!(ours, theirs);
        }

        #[test]
        fn no_bytes_break_the_parser(bytes in prop::collection::vec(any::<u8>(), 0..300), cuts in prop::collection::vec(any::<usize>(), 0..20)) {
            let whole = feed(&bytes, &[], LIMITS);
            prop_assert_eq!(feed(&bytes, &cuts, LIMITS), whole);
        }
    }
}
