//! A lexer for Lua 5.1, as far as the analysis needs it.
//!
//! Invalid scripts may yield any tokens, since they never run. For valid scripts, the boundaries of tokens are those of
//! Lua.

/// The lexer is not certain how to split the text.
#[derive(Debug)]
pub(super) struct UnclearSource;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LuaToken<'a> {
    Name(&'a [u8]),
    /// A string. `None` if its value differs from its text, because of escapes or line breaks.
    Text(Option<&'a [u8]>),
    Number,
    /// A keyword or a symbol.
    Mark(&'a [u8]),
    End,
}

const KEYWORDS: &[&[u8]] = &[
    b"and",
    b"break",
    b"do",
    b"else",
    b"elseif",
    b"end",
    b"false",
    b"for",
    b"function",
    b"if",
    b"in",
    b"local",
    b"nil",
    b"not",
    b"or",
    b"repeat",
    b"return",
    b"then",
    b"true",
    b"until",
    b"while",
];

/// Longer symbols come first.
const SYMBOLS: &[&[u8]] = &[
    b"...", b"..", b"==", b"~=", b"<=", b">=", b"+", b"-", b"*", b"/", b"%", b"^", b"#", b"<", b">", b"=", b"(", b")",
    b"{", b"}", b"[", b"]", b";", b":", b",", b".",
];

/// The rest of the script.
#[derive(Clone)]
pub(super) struct LuaLexer<'a>(pub(super) &'a [u8]);

impl<'a> LuaLexer<'a> {
    pub(super) fn next(&mut self) -> Result<LuaToken<'a>, UnclearSource> {
        self.skip_blanks()?;
        let Some(&first) = self.0.first() else { return Ok(LuaToken::End) };
        let second = self.0.get(1).copied().unwrap_or_default();
        match first {
            b'0'..=b'9' => Ok(self.number()),
            b'.' if second.is_ascii_digit() => Ok(self.number()),
            b'"' | b'\'' => self.quoted(first),
            b'[' if matches!(second, b'[' | b'=') => self.bracketed(),
            _ if is_name(first) => {
                let name = self.take(self.count(is_name));
                Ok(if KEYWORDS.contains(&name) { LuaToken::Mark(name) } else { LuaToken::Name(name) })
            }
            _ => {
                let symbol = SYMBOLS.iter().find(|symbol| self.0.starts_with(symbol)).ok_or(UnclearSource)?;
                Ok(LuaToken::Mark(self.take(symbol.len())))
            }
        }
    }

    /// Skips white space and comments.
    fn skip_blanks(&mut self) -> Result<(), UnclearSource> {
        loop {
            self.take(self.count(|byte| matches!(byte, b' ' | b'\t'..=b'\r')));
            if !self.0.starts_with(b"--") {
                return Ok(());
            }
            self.take(2);
            if self.bracket_len().is_some() {
                self.bracketed()?;
            } else {
                self.take(self.count(|byte| !matches!(byte, b'\n' | b'\r')));
            }
        }
    }

    /// Lua's lexer takes more characters than a number has, and then rejects it: `3..2` is one token.
    fn number(&mut self) -> LuaToken<'a> {
        self.take(self.count(|byte| byte.is_ascii_digit() || byte == b'.'));
        if let [b'e' | b'E', rest @ ..] = self.0 {
            self.take(1 + usize::from(matches!(rest, [b'+' | b'-', ..])));
        }
        self.take(self.count(is_name));
        LuaToken::Number
    }

    fn quoted(&mut self, quote: u8) -> Result<LuaToken<'a>, UnclearSource> {
        self.take(1);
        let mut len = 0;
        let mut is_plain = true;
        loop {
            match self.0.get(len).ok_or(UnclearSource)? {
                b'\\' => {
                    is_plain = false;
                    len += 2;
                }
                b'\n' | b'\r' => return Err(UnclearSource),
                &byte if byte == quote => break,
                _ => len += 1,
            }
        }
        let text = self.take(len);
        self.take(1);
        Ok(LuaToken::Text(is_plain.then_some(text)))
    }

    /// A string or comment in long brackets.
    fn bracketed(&mut self) -> Result<LuaToken<'a>, UnclearSource> {
        let bracket = self.bracket_len().ok_or(UnclearSource)?;
        let mut end = self.take(bracket).to_vec();
        end.iter_mut().filter(|byte| **byte == b'[').for_each(|byte| *byte = b']');
        let len = self.0.windows(bracket).position(|part| part == end).ok_or(UnclearSource)?;
        let text = self.take(len);
        self.take(bracket);
        let is_plain = !text.iter().any(|byte| matches!(byte, b'\n' | b'\r'));
        Ok(LuaToken::Text(is_plain.then_some(text)))
    }

    /// The length of the opening bracket `[[`, `[=[`, `[==[`, if there is one here.
    fn bracket_len(&self) -> Option<usize> {
        let rest = self.0.strip_prefix(b"[")?;
        let level = rest.iter().take_while(|&&byte| byte == b'=').count();
        (rest.get(level) == Some(&b'[')).then_some(level + 2)
    }

    /// The number of bytes at the start that satisfy a condition.
    fn count(&self, condition: impl Fn(u8) -> bool) -> usize {
        self.0.iter().take_while(|&&byte| condition(byte)).count()
    }

    fn take(&mut self, len: usize) -> &'a [u8] {
        let (taken, rest) = self.0.split_at(len.min(self.0.len()));
        self.0 = rest;
        taken
    }
}

fn is_name(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}
