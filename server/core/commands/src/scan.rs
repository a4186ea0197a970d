//! Cursor and options that `SCAN`, `HSCAN`, `SSCAN` and `ZSCAN` share.

use larder_base::glob;
use larder_base::number::{Digits, parse_cursor};
use larder_request::error_reply::ErrorReply;
use larder_request::reply::Reply;
use larder_request::words::Args;
use larder_types::element::Element;

/// The default `COUNT`.
const COUNT_DEFAULT: usize = 10;

/// The options `COUNT` and `MATCH`.
pub struct ScanOptions<'a> {
    /// The approximate number of elements to visit.
    pub count: usize,
    /// `None` matches every element.
    pub pattern: Option<&'a [u8]>,
}

impl<'a> ScanOptions<'a> {
    pub fn new() -> ScanOptions<'a> {
        ScanOptions { count: COUNT_DEFAULT, pattern: None }
    }

    /// Parses all remaining arguments.
    ///
    /// # Errors
    ///
    /// [`ErrorReply::Syntax`] for an unknown option and for a count below 1.
    pub fn parse(args: &mut Args<'a>) -> Result<ScanOptions<'a>, ErrorReply> {
        let mut step = ScanOptions::new();
        while !args.is_empty() {
            if !step.parse_next(args)? {
                return Err(ErrorReply::Syntax);
            }
        }
        Ok(step)
    }

    /// Parses `COUNT` or `MATCH` with its value. Returns `false` if the next argument is neither.
    ///
    /// # Errors
    ///
    /// If the count is not a positive integer.
    pub fn parse_next(&mut self, args: &mut Args<'a>) -> Result<bool, ErrorReply> {
        if args.take("COUNT") {
            self.count = usize::try_from(args.int()?).ok().filter(|count| *count > 0).ok_or(ErrorReply::Syntax)?;
        } else if args.take("MATCH") {
            self.pattern = Some(args.word()?);
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// Whether a name matches the pattern.
    pub fn matches(&self, name: &[u8]) -> bool {
        self.pattern.is_none_or(|pattern| pattern == b"*" || glob::matches(pattern, name, false))
    }

    /// Whether an element matches the pattern.
    #[inline]
    pub fn matches_element(&self, element: Element<'_>) -> bool {
        self.matches_all() || self.matches(element.text(&mut Digits::new()))
    }

    /// Whether the pattern matches everything, so that names need not be compared.
    pub fn matches_all(&self) -> bool {
        self.pattern.is_none_or(|pattern| pattern == b"*")
    }
}

impl Default for ScanOptions<'_> {
    fn default() -> Self {
        ScanOptions::new()
    }
}

/// Parses a cursor.
///
/// # Errors
///
/// If it is not an unsigned 64-bit integer.
pub fn read_cursor(args: &mut Args<'_>) -> Result<u64, ErrorReply> {
    parse_cursor(args.word()?).ok_or(ErrorReply::text("ERR invalid cursor"))
}

/// Inserts the next cursor and the number of elements before the elements, which are in the reply from `start` on.
pub fn write_scan_header(reply: &mut Reply, start: usize, next: u64, words: usize) {
    reply.insert_at(start, |reply| {
        reply.array(2);
        reply.text(Digits::new().format(next));
        reply.array(words);
    });
}
