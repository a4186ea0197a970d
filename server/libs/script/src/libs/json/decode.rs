//! Decoding JSON.

use super::super::buffer::Buffer;
use super::super::call::LuaCall;
use super::number::{is_unusual, parse_number};
use super::{ARRAY_MARK, DEPTH_MAX, check_count, settings};
use std::ffi::c_int;
use std::ptr;

pub fn decode(call: LuaCall<'_>) -> c_int {
    check_count(call);
    let text = call.text_with_nul(1);
    if let [first, second, _, ..] = text
        && (*first == 0 || *second == 0)
    {
        call.fail(format_args!("JSON parser does not support UTF-16 or UTF-32"));
    }
    let settings = settings::get(call);
    let mut decoder = Decoder {
        call,
        text,
        at: 0,
        begin: 0,
        scratch: Buffer::new(call),
        takes_unusual: settings.decode_invalid,
        marks_arrays: settings.marks_arrays,
        depth: 0,
        depth_max: settings.decode_depth.min(DEPTH_MAX),
    };
    let token = decoder.next();
    decoder.value(token);
    match decoder.next() {
        Token::End => 1,
        other => decoder.expected("the end", other),
    }
}

enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    /// The string is on the stack.
    Text,
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    /// An invalid token, with the reason.
    Wrong(&'static str),
}

struct Decoder<'a> {
    call: LuaCall<'a>,
    /// The input, with a NUL at its end.
    text: &'a [u8],
    at: usize,
    /// The start of the last token, or the position of the error in it.
    begin: usize,
    /// For strings with escapes.
    scratch: Buffer<'a>,
    /// Whether to accept NaN, infinities and numbers that are not valid in JSON.
    takes_unusual: bool,
    marks_arrays: bool,
    depth: c_int,
    depth_max: c_int,
}

impl Decoder<'_> {
    /// Pushes the value that starts with a token.
    fn value(&mut self, token: Token) {
        match token {
            Token::Text => {}
            Token::Number(number) => self.call.push_number(number),
            Token::Boolean(value) => self.call.push_boolean(value),
            Token::Null => self.call.push_pointer(ptr::null_mut()),
            Token::ObjectBegin => self.object(),
            Token::ArrayBegin => self.array(),
            other => self.expected("value", other),
        }
    }

    fn object(&mut self) {
        self.descend();
        let mut token = self.next();
        if !matches!(token, Token::ObjectEnd) {
            loop {
                if !matches!(token, Token::Text) {
                    self.expected("object key string", token);
                }
                match self.next() {
                    Token::Colon => {}
                    other => self.expected("colon", other),
                }
                token = self.next();
                self.value(token);
                self.call.set_entry();
                match self.next() {
                    Token::ObjectEnd => break,
                    Token::Comma => token = self.next(),
                    other => self.expected("comma or object end", other),
                }
            }
        }
        self.depth -= 1;
    }

    fn array(&mut self) {
        self.descend();
        if self.marks_arrays {
            self.call.set_mark(ARRAY_MARK);
        }
        let mut token = self.next();
        if !matches!(token, Token::ArrayEnd) {
            for index in 1.. {
                self.value(token);
                self.call.set_element(index);
                match self.next() {
                    Token::ArrayEnd => break,
                    Token::Comma => token = self.next(),
                    other => self.expected("comma or array end", other),
                }
            }
        }
        self.depth -= 1;
    }

    /// Starts a table.
    fn descend(&mut self) {
        self.depth += 1;
        if self.depth > self.depth_max || !self.call.try_reserve_stack(6) {
            let (depth, at) = (self.depth, self.at);
            self.call.fail(format_args!("Found too many nested data structures ({depth}) at character {at}"));
        }
        self.call.push_table();
    }

    #[cold]
    fn expected(&self, what: &str, found: Token) -> ! {
        let found = match found {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::Text => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Wrong(why) => why,
        };
        self.call.fail(format_args!("Expected {what} but found {found} at character {}", self.begin + 1))
    }

    // --- tokens

    fn next(&mut self) -> Token {
        while let Some(b' ' | b'\t' | b'\n' | b'\r') = self.text.get(self.at) {
            self.at += 1;
        }
        self.begin = self.at;
        let rest = &self.text[self.at..];
        let (token, len) = match rest.first() {
            // A NUL ends the input.
            None | Some(0) => return Token::End,
            Some(b'"') => return self.string(),
            Some(b'{') => (Token::ObjectBegin, 1),
            Some(b'}') => (Token::ObjectEnd, 1),
            Some(b'[') => (Token::ArrayBegin, 1),
            Some(b']') => (Token::ArrayEnd, 1),
            Some(b':') => (Token::Colon, 1),
            Some(b',') => (Token::Comma, 1),
            Some(b'-' | b'0'..=b'9') if self.takes_unusual || !is_unusual(rest) => return self.number(),
            Some(b'-' | b'0'..=b'9') => (Token::Wrong("invalid number"), 0),
            _ if rest.starts_with(b"null") => (Token::Null, 4),
            _ if rest.starts_with(b"true") => (Token::Boolean(true), 4),
            _ if rest.starts_with(b"false") => (Token::Boolean(false), 5),
            _ if self.takes_unusual && is_unusual(rest) => return self.number(),
            _ => (Token::Wrong("invalid token"), 0),
        };
        self.at += len;
        token
    }

    fn number(&mut self) -> Token {
        match parse_number(self.text, self.at) {
            Some((number, len)) => {
                self.at += len;
                Token::Number(number)
            }
            None => Token::Wrong("invalid number"),
        }
    }

    /// Pushes a string. Only its escapes are validated.
    fn string(&mut self) -> Token {
        let start = self.at + 1;
        match self.plain_to(start) {
            (end, b'"') => {
                self.call.push_text(&self.text[start..end]);
                self.at = end + 1;
                Token::Text
            }
            _ => self.string_with_escapes(start),
        }
    }

    #[cold]
    fn string_with_escapes(&mut self, mut start: usize) -> Token {
        self.scratch.clear();
        loop {
            let (end, mark) = self.plain_to(start);
            self.scratch.extend(&self.text[start..end]);
            match mark {
                b'"' => {
                    self.scratch.push_text();
                    self.at = end + 1;
                    return Token::Text;
                }
                b'\\' => {}
                _ => return self.invalid_token(end, "unexpected end of string"),
            }
            let letter = match self.text.get(end + 1) {
                Some(&letter @ (b'"' | b'\\' | b'/')) => letter,
                Some(b'b') => 0x08,
                Some(b'f') => 0x0c,
                Some(b'n') => b'\n',
                Some(b'r') => b'\r',
                Some(b't') => b'\t',
                Some(b'u') => {
                    let Some((letter, len)) = unicode(&self.text[end..]) else {
                        return self.invalid_token(end, "invalid unicode escape code");
                    };
                    self.scratch.extend(letter.encode_utf8(&mut [0; 4]).as_bytes());
                    start = end + len;
                    continue;
                }
                _ => return self.invalid_token(end, "invalid escape code"),
            };
            self.scratch.push(letter);
            start = end + 2;
        }
    }

    fn invalid_token(&mut self, at: usize, why: &'static str) -> Token {
        self.begin = at;
        Token::Wrong(why)
    }

    /// Skips unescaped bytes. Returns the position and the byte after them.
    fn plain_to(&self, start: usize) -> (usize, u8) {
        let rest = &self.text[start..];
        let len = rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | 0)).unwrap_or(rest.len());
        (start + len, rest.get(len).copied().unwrap_or(0))
    }
}

/// Decodes an escape or a surrogate pair. Returns the character and the length of the escapes.
fn unicode(text: &[u8]) -> Option<(char, usize)> {
    let first = unit(text)?;
    if !(0xd800..0xe000).contains(&first) {
        return Some((char::from_u32(first)?, 6));
    }
    let second = unit(text.get(6..)?)?;
    if first >= 0xdc00 || !(0xdc00..0xe000).contains(&second) {
        return None;
    }
    let letter = char::from_u32(0x10000 + ((first & 0x3ff) << 10) + (second & 0x3ff))?;
    Some((letter, 12))
}

/// Decodes a single escape such as `\u00e9`.
fn unit(text: &[u8]) -> Option<u32> {
    let digits = text.strip_prefix(b"\\u")?.get(..4)?;
    digits.iter().try_fold(0, |value, &digit| Some(value << 4 | char::from(digit).to_digit(16)?))
}
