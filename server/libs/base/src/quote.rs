//! Quoting: splits inline commands and `redis.conf` lines into arguments, and quotes bytes like MONITOR, SLOWLOG and
//! DEBUG in Redis.

/// A quote is not closed, or a closing quote is not followed by a space.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("unbalanced quotes in request")]
pub struct UnbalancedQuotes;

/// The arguments of one line. Splitting another line reuses the memory.
///
/// All arguments share one buffer, since they are needed for one command only.
#[derive(Debug, Default)]
pub struct SplitArgs {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl SplitArgs {
    pub fn new() -> Self {
        Self::default()
    }

    /// Splits `line` into arguments, which replace the previous ones.
    ///
    /// Arguments are separated by white space. In double quotes, `\n` `\r` `\t` `\b` `\a` and `\xHH` mean the same as
    /// in C, and `\` before any other byte stands for that byte. In single quotes, only `\'` is an escape. A quote may
    /// open inside an argument, but the argument ends where the quote closes. A NUL byte ends the line.
    ///
    /// # Errors
    ///
    /// [`UnbalancedQuotes`]. There are no arguments then.
    pub fn split(&mut self, line: &[u8]) -> Result<(), UnbalancedQuotes> {
        self.clear();
        let mut rest = line.split(|&byte| byte == 0).next().unwrap_or_default();
        loop {
            rest = skip_space(rest);
            if rest.is_empty() {
                return Ok(());
            }
            match push_word(&mut self.bytes, rest) {
                Some(behind) => rest = behind,
                None => {
                    self.clear();
                    return Err(UnbalancedQuotes);
                }
            }
            self.ends.push(self.bytes.len());
        }
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub fn get(&self, index: usize) -> Option<&[u8]> {
        let end = *self.ends.get(index)?;
        let start = if index == 0 { 0 } else { self.ends[index - 1] };
        Some(&self.bytes[start..end])
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = &[u8]> {
        (0..self.ends.len()).map(|index| self.get(index).unwrap_or_default())
    }

    /// Frees memory above `bytes_max` that a long line has allocated.
    pub fn shrink_to(&mut self, bytes_max: usize) {
        self.clear();
        self.bytes.shrink_to(bytes_max);
        self.ends.shrink_to(bytes_max / size_of::<usize>());
    }

    fn clear(&mut self) {
        self.bytes.clear();
        self.ends.clear();
    }
}

/// Appends the argument at the start of `line`, which is not a space. Returns the rest of the line, or `None` if quotes
/// are unbalanced.
fn push_word<'a>(out: &mut Vec<u8>, mut line: &'a [u8]) -> Option<&'a [u8]> {
    loop {
        match line {
            // A vertical tab or form feed separates arguments, but does not end one. Redis does the same.
            [] | [b' ' | b'\n' | b'\r' | b'\t', ..] => return Some(line),
            [b'"', quoted @ ..] => return behind_quote(push_double_quoted(out, quoted)?),
            [b'\'', quoted @ ..] => return behind_quote(push_single_quoted(out, quoted)?),
            [byte, rest @ ..] => {
                out.push(*byte);
                line = rest;
            }
        }
    }
}

fn behind_quote(line: &[u8]) -> Option<&[u8]> {
    line.first().is_none_or(is_space).then_some(line)
}

fn push_double_quoted<'a>(out: &mut Vec<u8>, mut line: &'a [u8]) -> Option<&'a [u8]> {
    loop {
        line = match line {
            [] => return None,
            [b'"', behind @ ..] => return Some(behind),
            [b'\\', b'x', high, low, rest @ ..] if high.is_ascii_hexdigit() && low.is_ascii_hexdigit() => {
                out.push(nibble(*high) << 4 | nibble(*low));
                rest
            }
            [b'\\', escaped, rest @ ..] => {
                out.push(unescape(*escaped));
                rest
            }
            [byte, rest @ ..] => {
                out.push(*byte);
                rest
            }
        };
    }
}

fn push_single_quoted<'a>(out: &mut Vec<u8>, mut line: &'a [u8]) -> Option<&'a [u8]> {
    loop {
        line = match line {
            [] => return None,
            [b'\'', behind @ ..] => return Some(behind),
            [b'\\', b'\'', rest @ ..] => {
                out.push(b'\'');
                rest
            }
            [byte, rest @ ..] => {
                out.push(*byte);
                rest
            }
        };
    }
}

fn unescape(byte: u8) -> u8 {
    match byte {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'b' => 0x08,
        b'a' => 0x07,
        other => other,
    }
}

fn nibble(hex: u8) -> u8 {
    (hex as char).to_digit(16).unwrap_or(0) as u8
}

fn skip_space(line: &[u8]) -> &[u8] {
    &line[line.iter().take_while(|&byte| is_space(byte)).count()..]
}

/// C's `isspace`. Unlike `is_ascii_whitespace`, it includes the vertical tab.
fn is_space(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t'..=b'\r')
}

/// Whether a character would change the text around it on a screen: a control character, a separator of lines, or one
/// that sets the direction of writing (Unicode's `Bidi_Control`).
pub fn is_unprintable(letter: char) -> bool {
    letter.is_control()
        || matches!(letter, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Appends `text` in double quotes and escapes everything but printable ASCII. [`SplitArgs::split`] reverses this.
pub fn push_quoted(out: &mut Vec<u8>, text: &[u8]) {
    const HEX: &[u8; 16] = b"0123456789abcdef";
    out.reserve(text.len() + 2);
    out.push(b'"');
    for &byte in text {
        match byte {
            b'"' | b'\\' => out.extend_from_slice(&[b'\\', byte]),
            b'\n' => out.extend_from_slice(b"\\n"),
            b'\r' => out.extend_from_slice(b"\\r"),
            b'\t' => out.extend_from_slice(b"\\t"),
            0x07 => out.extend_from_slice(b"\\a"),
            0x08 => out.extend_from_slice(b"\\b"),
            b' '..=b'~' => out.push(byte),
            _ => out.extend_from_slice(&[b'\\', b'x', HEX[usize::from(byte >> 4)], HEX[usize::from(byte & 15)]]),
        }
    }
    out.push(b'"');
}

/// A text as a string literal of Rust. It is part of digests that nodes exchange and store, so its escapes must not change.
pub fn string_literal(text: impl AsRef<str>) -> String {
    let mut literal = String::from('"');
    for letter in text.as_ref().chars() {
        if letter == '\'' {
            literal.push(letter);
        } else {
            literal.extend(letter.escape_debug());
        }
    }
    literal + "\""
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &[u8]) -> Result<Vec<Vec<u8>>, UnbalancedQuotes> {
        let mut words = SplitArgs::new();
        words.split(line)?;
        Ok(words.iter().map(<[u8]>::to_vec).collect())
    }

    #[track_caller]
    fn check(line: &[u8], words: &[&[u8]]) {
        assert_eq!(split(line).unwrap(), words, "{}", line.escape_ascii());
    }

    #[test]
    fn arguments_are_separated_by_white_space() {
        check(b"", &[]);
        check(b" \t\r\n\x0b\x0c", &[]);
        check(b"set key  value ", &[b"set", b"key", b"value"]);
        check(b"\x0bping\x0b", &[b"ping\x0b"]);
        check(b"ping\0junk \"", &[b"ping"]);
        check(b"\xff\xfe", &[b"\xff\xfe"]);
    }

    #[test]
    fn double_quotes_support_escapes() {
        check(br#"set k "a b""#, &[b"set", b"k", b"a b"]);
        check(br#""\n\r\t\b\a\\\"\q""#, &[b"\n\r\t\x08\x07\\\"q"]);
        check(br#""\x41\xfF\x00\x4z""#, &[b"A\xff\0x4z"]);
        check(br#""" a"#, &[b"", b"a"]);
        check(br#"foo"bar" x"#, &[b"foobar", b"x"]);
        check(b"\"a\"\x0bb", &[b"a", b"b"]);
    }

    #[test]
    fn single_quotes_support_one_escape() {
        check(br"'a b' '\n' 'it\'s'", &[b"a b", br"\n", b"it's"]);
        check(br#"'"' "'""#, &[b"\"", b"'"]);
    }

    #[test]
    fn unbalanced_quotes_are_rejected() {
        for line in [
            &br#""a"#[..],
            br#""a"b"#,
            br"'a",
            br"'a'b",
            br#""a\"#,
            br#""a\""#,
            br#""\x4"#,
            br#"a"b"c"#,
            b"\"a\0\"",
            br#""a"'b'"#,
        ] {
            assert_eq!(split(line), Err(UnbalancedQuotes), "{}", line.escape_ascii());
        }
    }

    #[test]
    fn splitting_replaces_the_previous_line() {
        let mut words = SplitArgs::new();
        words.split(b"set key value").unwrap();
        assert_eq!((words.len(), words.get(1), words.get(3)), (3, Some(&b"key"[..]), None));
        words.split(b"get 'key'").unwrap();
        assert_eq!((words.len(), words.get(1)), (2, Some(&b"key"[..])));
        words.split(b"get 'key").unwrap_err();
        assert!(words.is_empty());
    }

    #[test]
    fn bytes_are_quoted_like_in_redis() {
        let mut out = b"> ".to_vec();
        push_quoted(&mut out, b"a \"b\" \\ \n\r\t\x07\x08\0\x1f~\x7f\xff'");
        assert_eq!(out, br#"> "a \"b\" \\ \n\r\t\a\b\x00\x1f~\x7f\xff'""#);
    }

    proptest::proptest! {
        #[test]
        fn quoted_arguments_split_back(words: Vec<Vec<u8>>) {
            let mut line = Vec::new();
            for word in &words {
                push_quoted(&mut line, word);
                line.push(b' ');
            }
            proptest::prop_assert_eq!(split(&line), Ok(words));
        }

        #[test]
        fn no_line_causes_another_error(line: Vec<u8>) {
            let _ = split(&line);
        }
    }
}
