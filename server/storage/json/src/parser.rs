//! Parses JSON text (RFC 8259). Errors have the words and positions that Redis gives them, since clients show them.
//!
//! Doubles are rounded correctly, so the text of a document always gives the same document again.

use crate::builder::Builder;
use crate::document::Document;
use crate::encoding::ARRAY;
use crate::error::{Error, SyntaxError};
use crate::format::plain_prefix;
use crate::number::Number;

const END_IN_VALUE: &str = "EOF while parsing a value";
const END_IN_STRING: &str = "EOF while parsing a string";
const END_IN_ARRAY: &str = "EOF while parsing a list";
const END_IN_OBJECT: &str = "EOF while parsing an object";
const INVALID_ESCAPE: &str = "invalid escape";
const INVALID_NUMBER: &str = "invalid number";
const LONE_SURROGATE: &str = "lone leading surrogate in hex escape";

/// The text must nest fewer than `depth_max` containers.
pub(crate) fn parse(text: &[u8], depth_max: usize, bytes_max: usize) -> Result<Document, Error> {
    let text = simdutf8::basic::from_utf8(text).map_err(|_| Error::NotUtf8)?;
    let builder = Builder::new(text.len() + 8, bytes_max);
    let mut parser = Parser { text, at: 0, depth_max, builder, unescaped: Vec::new() };
    parser.value()?;
    match parser.next_token() {
        None => Ok(parser.builder.finish()),
        Some(_) => Err(parser.error_ahead("trailing characters")),
    }
}

struct Parser<'a> {
    text: &'a str,
    at: usize,
    depth_max: usize,
    builder: Builder,
    /// The current string, if it has escapes.
    unescaped: Vec<u8>,
}

impl Parser<'_> {
    #[inline]
    fn peek(&self) -> Option<u8> {
        self.text.as_bytes().get(self.at).copied()
    }

    #[inline]
    fn eat(&mut self, byte: u8) -> bool {
        let is_next = self.peek() == Some(byte);
        self.at += usize::from(is_next);
        is_next
    }

    /// Skips white space and peeks.
    #[inline]
    fn next_token(&mut self) -> Option<u8> {
        while matches!(self.peek(), Some(b' ' | b'\n' | b'\r' | b'\t')) {
            self.at += 1;
        }
        self.peek()
    }

    /// An error at the last byte that was consumed.
    #[cold]
    fn error(&self, problem: &'static str) -> Error {
        let consumed = &self.text.as_bytes()[..self.at.min(self.text.len())];
        let line = 1 + consumed.iter().filter(|&&byte| byte == b'\n').count();
        let column = consumed.iter().rev().take_while(|&&byte| byte != b'\n').count();
        Error::Syntax(SyntaxError { problem, line, column })
    }

    /// An error at the next byte, or at the end.
    #[cold]
    fn error_ahead(&mut self, problem: &'static str) -> Error {
        self.at += 1;
        self.error(problem)
    }

    /// The error for a next byte that does not fit: `at_end` if there is none.
    #[cold]
    fn unexpected(&mut self, problem: &'static str, at_end: &'static str) -> Error {
        let problem = if self.peek().is_some() { problem } else { at_end };
        self.error_ahead(problem)
    }

    fn value(&mut self) -> Result<(), Error> {
        match self.next_token() {
            Some(b'"') => self.string(Builder::string),
            Some(b'-' | b'0'..=b'9') => self.number().and_then(|number| self.builder.number(number)),
            Some(b'[' | b'{') if self.builder.depth() + 1 >= self.depth_max => {
                Err(self.error_ahead("recursion limit exceeded"))
            }
            Some(b'[') => self.array(),
            Some(b'{') => self.object(),
            Some(b'n') => self.word(b"null").and_then(|()| self.builder.null()),
            Some(b't') => self.word(b"true").and_then(|()| self.builder.boolean(true)),
            Some(b'f') => self.word(b"false").and_then(|()| self.builder.boolean(false)),
            _ => Err(self.unexpected("expected value", END_IN_VALUE)),
        }
    }

    fn word(&mut self, word: &[u8]) -> Result<(), Error> {
        if word.iter().all(|&byte| self.eat(byte)) {
            Ok(())
        } else {
            Err(self.unexpected("expected ident", END_IN_VALUE))
        }
    }

    /// Moves to the next child of a container, or past the container's end.
    #[inline]
    fn has_child(&mut self, is_first: bool, closing: u8) -> Result<bool, Error> {
        let next = self.next_token();
        if self.eat(closing) {
            return Ok(false);
        }
        if is_first && next.is_some() {
            return Ok(true);
        }
        if !self.eat(b',') {
            return Err(match closing {
                b']' => self.unexpected("expected `,` or `]`", END_IN_ARRAY),
                _ => self.unexpected("expected `,` or `}`", END_IN_OBJECT),
            });
        }
        match self.next_token() {
            Some(byte) if byte != closing => Ok(true),
            _ => Err(self.unexpected("trailing comma", END_IN_VALUE)),
        }
    }

    fn array(&mut self) -> Result<(), Error> {
        self.at += 1;
        let open = self.builder.open()?;
        let mut count = 0;
        while self.has_child(count == 0, b']')? {
            self.value()?;
            count += 1;
        }
        self.builder.close(open, ARRAY, count);
        Ok(())
    }

    fn object(&mut self) -> Result<(), Error> {
        self.at += 1;
        let open = self.builder.open()?;
        let mut is_first = true;
        while self.has_child(is_first, b'}')? {
            is_first = false;
            if self.peek() != Some(b'"') {
                return Err(self.error_ahead("key must be a string"));
            }
            self.string(Builder::key)?;
            if self.next_token() != Some(b':') {
                return Err(self.unexpected("expected `:`", END_IN_OBJECT));
            }
            self.at += 1;
            self.value()?;
        }
        self.builder.close_untrusted_object(open);
        Ok(())
    }

    fn string(&mut self, write: impl FnOnce(&mut Builder, &[u8]) -> Result<(), Error>) -> Result<(), Error> {
        let text = self.text;
        self.at += 1;
        self.unescaped.clear();
        loop {
            let rest = &text.as_bytes()[self.at..];
            let plain = &rest[..plain_prefix(rest)];
            self.at += plain.len();
            if self.eat(b'"') {
                if self.unescaped.is_empty() {
                    return write(&mut self.builder, plain);
                }
                self.unescaped.extend_from_slice(plain);
                return write(&mut self.builder, &self.unescaped);
            }
            if !self.eat(b'\\') {
                let problem = "control character (\\u0000-\\u001F) found while parsing a string";
                return Err(self.unexpected(problem, END_IN_STRING));
            }
            let character = self.escape()?;
            self.unescaped.extend_from_slice(plain);
            self.unescaped.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }

    /// What follows a backslash.
    fn escape(&mut self) -> Result<char, Error> {
        if self.eat(b'u') {
            return self.code_point();
        }
        let character = match self.peek() {
            Some(byte @ (b'"' | b'\\' | b'/')) => char::from(byte),
            Some(b'b') => '\u{8}',
            Some(b'f') => '\u{c}',
            Some(b'n') => '\n',
            Some(b'r') => '\r',
            Some(b't') => '\t',
            _ => return Err(self.unexpected(INVALID_ESCAPE, END_IN_STRING)),
        };
        self.at += 1;
        Ok(character)
    }

    /// What follows `\u`: one UTF-16 unit, or a surrogate pair.
    fn code_point(&mut self) -> Result<char, Error> {
        let mut units = [self.utf16_unit()?, 0];
        if (0xd800..0xdc00).contains(&units[0]) {
            if !(self.eat(b'\\') && self.eat(b'u')) {
                return Err(self.unexpected("unexpected end of hex escape", END_IN_STRING));
            }
            units[1] = self.utf16_unit()?;
        }
        char::decode_utf16(units).next().and_then(Result::ok).ok_or_else(|| self.error(LONE_SURROGATE))
    }

    fn utf16_unit(&mut self) -> Result<u16, Error> {
        self.at += 4;
        let digits = self.text.as_bytes().get(self.at - 4..self.at).ok_or_else(|| self.error(END_IN_STRING))?;
        let unit =
            digits.iter().try_fold(0_u16, |unit, &digit| Some(unit * 16 + char::from(digit).to_digit(16)? as u16));
        unit.ok_or_else(|| self.error(INVALID_ESCAPE))
    }

    /// Consumes one or more digits. Returns their value if it fits.
    #[inline]
    fn digits(&mut self) -> Result<Option<u64>, Error> {
        let start = self.at;
        let mut number = Some(0_u64);
        while let Some(digit @ b'0'..=b'9') = self.peek() {
            number = number.and_then(|number| number.checked_mul(10)?.checked_add(u64::from(digit - b'0')));
            self.at += 1;
        }
        if self.at == start { Err(self.unexpected(INVALID_NUMBER, END_IN_VALUE)) } else { Ok(number) }
    }

    fn number(&mut self) -> Result<Number, Error> {
        let start = self.at;
        let is_negative = self.eat(b'-');
        let magnitude = if self.eat(b'0') { Some(0) } else { self.digits()? };
        if matches!(self.peek(), Some(b'0'..=b'9')) {
            return Err(self.error_ahead(INVALID_NUMBER));
        }
        let integer_end = self.at;
        if self.eat(b'.') {
            self.digits()?;
        }
        if self.eat(b'e') || self.eat(b'E') {
            self.at += usize::from(matches!(self.peek(), Some(b'+' | b'-')));
            self.digits()?;
        }
        match magnitude.filter(|_| self.at == integer_end) {
            Some(magnitude) if !is_negative => Ok(Number::from_u64(magnitude)),
            // Only a double can be `-0`.
            Some(magnitude @ 1..=0x8000_0000_0000_0000) => Ok(Number::Integer(magnitude.wrapping_neg() as i64)),
            _ => match self.text[start..self.at].parse::<f64>() {
                Ok(float) if float.is_finite() => Ok(Number::Float(float)),
                _ => Err(self.error("number out of range")),
            },
        }
    }
}
