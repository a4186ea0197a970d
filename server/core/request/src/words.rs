//! The words of a request. They are positions in the read buffer, so nothing is copied.

use super::error_reply::ErrorReply;
use crate::key_range::KeyRange;
use larder_base::number::{parse_f64, parse_i64};
use larder_store::hash::KeyPlace;
use larder_store::pieces::PIECES_MAX;
pub use larder_store::with_request;
use larder_store::{Key, Store};

/// From this size on, the buffer of a request may become the stored value, instead of being copied; see
/// [`with_request`].
pub const LONG_REQUEST_MIN: usize = PIECES_MAX + 1;

/// The position of a word in the buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub start: u32,
    pub len: u32,
}

/// The words of a request, including the command's name.
#[derive(Clone, Copy, Debug)]
pub struct RequestWords<'a> {
    pub buffer: &'a [u8],
    pub spans: &'a [Span],
}

impl<'a> RequestWords<'a> {
    /// The number of words. A request has at least one.
    pub fn len(self) -> usize {
        self.spans.len()
    }

    pub fn is_empty(self) -> bool {
        self.spans.is_empty()
    }

    /// The word at a position. Position 0 is the command's name.
    #[inline]
    pub fn get(self, index: usize) -> &'a [u8] {
        let Span { start, len } = self.spans[index];
        &self.buffer[start as usize..start as usize + len as usize]
    }

    pub fn iter(self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone {
        (0..self.len()).map(move |index| self.get(index))
    }

    /// The bytes that have arrived behind the request.
    pub fn behind(self) -> &'a [u8] {
        const LINE_END: usize = 2;
        let end = self.spans.last().map_or(0, |last| (last.start + last.len) as usize + LINE_END);
        self.buffer.get(end..).unwrap_or_default()
    }

    /// Bytes from the start of the first word to the end of the last.
    #[inline]
    pub fn byte_len(self) -> usize {
        let [first, ..] = self.spans else { return 0 };
        let last = self.spans[self.spans.len() - 1];
        (last.start + last.len - first.start) as usize
    }
}

/// A copy of a request's words that outlives the read buffer.
#[derive(Debug)]
pub struct OwnedWords {
    buffer: Vec<u8>,
    spans: Vec<Span>,
}

impl OwnedWords {
    pub fn of<'a>(words: impl Iterator<Item = &'a [u8]>) -> OwnedWords {
        let mut kept = OwnedWords { buffer: Vec::new(), spans: Vec::new() };
        for word in words {
            kept.spans.push(Span { start: kept.buffer.len() as u32, len: word.len() as u32 });
            kept.buffer.extend_from_slice(word);
        }
        kept
    }

    pub fn words(&self) -> RequestWords<'_> {
        RequestWords { buffer: &self.buffer, spans: &self.spans }
    }
}

/// The hashes of a request's keys, computed before the command runs.
#[derive(Clone, Copy, Debug)]
pub struct HashedKeys<'a> {
    pub range: KeyRange,
    pub places: &'a [KeyPlace],
}

impl HashedKeys<'_> {
    /// The key at this position, if its hash is known.
    fn key_at<'k>(&self, index: usize, bytes: &'k [u8]) -> Option<Key<'k>> {
        let step = self.range.step.max(1);
        let offset = index.checked_sub(self.range.first).filter(|_| self.range.first != 0)?;
        let place = self.places.get(offset / step).filter(|_| offset.is_multiple_of(step))?;
        Some(Key { bytes, place: *place })
    }
}

/// A cursor over the arguments of a command. A clone reads them again.
#[derive(Clone)]
pub struct Args<'a> {
    words: RequestWords<'a>,
    at: usize,
    placed: HashedKeys<'a>,
    store: &'a Store,
}

impl<'a> Args<'a> {
    /// The arguments after the first `depth` words.
    pub fn new(words: RequestWords<'a>, depth: usize, placed: HashedKeys<'a>, store: &'a Store) -> Args<'a> {
        Args { words, at: depth, placed, store }
    }

    /// All words of the request, including the command's name.
    pub fn words(&self) -> RequestWords<'a> {
        self.words
    }

    /// The number of arguments left.
    pub fn len(&self) -> usize {
        self.words.len() - self.at
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The next word, without consuming it.
    pub fn peek(&self) -> Option<&'a [u8]> {
        (!self.is_empty()).then(|| self.words.get(self.at))
    }

    /// The next word. A missing one is a syntax error, since the arity check has already ensured the required ones.
    #[inline]
    pub fn word(&mut self) -> Result<&'a [u8], ErrorReply> {
        if self.is_empty() {
            return Err(ErrorReply::Syntax);
        }
        self.at += 1;
        Ok(self.words.get(self.at - 1))
    }

    /// The next word as a key.
    #[inline]
    pub fn key(&mut self) -> Result<Key<'a>, ErrorReply> {
        let bytes = self.word()?;
        let index = self.at - 1;
        let HashedKeys { range, places } = self.placed;
        if index == range.first
            && let Some(&place) = places.first()
        {
            return Ok(Key { bytes, place });
        }
        Ok(self.placed.key_at(index, bytes).unwrap_or_else(|| self.store.key(bytes)))
    }

    /// The next word as a 64-bit integer.
    pub fn int(&mut self) -> Result<i64, ErrorReply> {
        parse_i64(self.word()?).ok_or(ErrorReply::NotInteger)
    }

    /// The next word as a double.
    pub fn float(&mut self) -> Result<f64, ErrorReply> {
        parse_f64(self.word()?).ok_or(ErrorReply::NotFloat)
    }

    /// The next word as an integer of at least `least`. Every other input gets the error `refusal`.
    pub fn int_at_least(&mut self, least: usize, refusal: &'static str) -> Result<usize, ErrorReply> {
        let number = parse_i64(self.word()?).and_then(|number| usize::try_from(number).ok());
        number.filter(|&number| number >= least).ok_or(ErrorReply::text(refusal))
    }

    /// The next word as an integer that can be negated without overflow.
    pub fn negatable(&mut self) -> Result<i64, ErrorReply> {
        const REFUSAL: ErrorReply = ErrorReply::text(
            "ERR value is out of range, value must between -9223372036854775807 and 9223372036854775807",
        );
        self.int().and_then(|number| if number == i64::MIN { Err(REFUSAL) } else { Ok(number) })
    }

    /// Consumes the next word if it is this token, ignoring case.
    pub fn take(&mut self, token: &str) -> bool {
        let is_it = self.peek().is_some_and(|word| word.eq_ignore_ascii_case(token.as_bytes()));
        self.at += usize::from(is_it);
        is_it
    }

    /// Skips this many words, or all that are left.
    pub fn skip(&mut self, words: usize) {
        self.at += words.min(self.len());
    }

    /// Returns an error if arguments are left.
    pub fn expect_end(&self) -> Result<(), ErrorReply> {
        if self.is_empty() { Ok(()) } else { Err(ErrorReply::Syntax) }
    }

    /// Consumes and returns the remaining words.
    pub fn rest(&mut self) -> impl ExactSizeIterator<Item = &'a [u8]> + Clone + use<'a> {
        let (from, words) = (self.at, self.words);
        self.at = words.len();
        (from..words.len()).map(move |index| words.get(index))
    }
}

/// A word in lower case, for comparison with names.
pub fn lower(word: &[u8]) -> String {
    String::from_utf8_lossy(word).to_ascii_lowercase()
}
