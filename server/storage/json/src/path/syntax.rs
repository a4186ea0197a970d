//! Parses paths into steps.
//!
//! ```text
//! path      $ steps
//! steps     .name  .*  [selector]  .[selector]  ..name  ..*  ..[selector]     in any number; the first may lack its dot
//! selector  *   0,-1   'a',"b"   start:end:stride   ?filter
//! filter    tests, joined by && and ||
//! test      (filter)   term   term operator term
//! term      @ steps   $ steps   1.5   'text'   true   false   null
//! ```
//!
//! Spaces may stand between tokens. An error names the furthest position at which a choice was open, and the choices
//! there, as the errors of Redis do. Closing brackets do not count as choices.

use crate::budget::Budget;
use crate::error::{Error, Expected};
use crate::number::Number;
use crate::{PATH_BYTES_MAX, PATH_DEPTH_MAX, valkey};
use std::borrow::Cow;

/// Leads from one value to any number of others.
#[derive(Debug)]
pub(crate) enum Step<'a> {
    Key(Cow<'a, [u8]>),
    Keys(Vec<Cow<'a, [u8]>>),
    Index(i64),
    Indexes(Vec<i64>),
    Slice {
        start: i64,
        end: i64,
        stride: usize,
    },
    Wildcard,
    /// The value itself and all below it. Another step always follows.
    Descent,
    Filter(Filter<'a>),
}

impl Step<'_> {
    /// Whether it leads to one value at most.
    pub(crate) fn is_static(&self) -> bool {
        matches!(self, Step::Key(_) | Step::Index(_))
    }
}

/// Holds if all tests of any alternative do.
#[derive(Debug)]
pub(crate) struct Filter<'a> {
    pub(super) alternatives: Vec<Vec<Test<'a>>>,
}

#[derive(Debug)]
pub(super) enum Test<'a> {
    Group(Filter<'a>),
    Exists(Term<'a>),
    Compare(Term<'a>, Operator, Term<'a>),
}

#[derive(Debug)]
pub(super) enum Term<'a> {
    Current(Vec<Step<'a>>),
    Root(Vec<Step<'a>>),
    Null,
    Bool(bool),
    Number(Number),
    String(Cow<'a, [u8]>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
    Matches,
}

const OPERATORS: [(&str, Operator); 7] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    ("<", Operator::Less),
    (">=", Operator::GreaterOrEqual),
    (">", Operator::Greater),
    ("=~", Operator::Matches),
];

pub(super) fn is_legacy(text: &[u8]) -> bool {
    !matches!(text, [b'$'] | [b'$', b'.' | b'[', ..])
}

/// The bytes that the steps of a path may take beyond a small multiple of its text.
fn excess_bytes(text: &[u8]) -> usize {
    let bytes_of = |byte: &u8| match byte {
        b'.' | b'[' | b',' => 2 * size_of::<Step<'_>>(),
        b'?' | b'(' | b'|' | b'&' => 4 * size_of::<Test<'_>>(),
        _ => 0,
    };
    text.iter().map(bytes_of).sum::<usize>().saturating_sub(128 + 4 * text.len())
}

pub(super) fn parse<'a>(text: &'a [u8], budget: &Budget<'_>) -> Result<Vec<Step<'a>>, Error> {
    if matches!(text, b"$" | b".") {
        return Ok(Vec::new());
    }
    if text.len() > PATH_BYTES_MAX && budget.is_limited() {
        return Err(Error::PathTooLarge);
    }
    budget.allocate(excess_bytes(text))?;
    let is_of_valkey = budget.is_of_valkey();
    let is_legacy = if is_of_valkey { !text.starts_with(b"$") } else { is_legacy(text) };
    let mut parser = Parser {
        is_of_valkey,
        text: str::from_utf8(text).map_err(|_| Error::NotUtf8)?,
        at: usize::from(!is_legacy),
        depth: 0,
        furthest: 0,
        expected: Expected::default(),
    };
    let lacks_dot = is_legacy && !text.starts_with(b".");
    let steps = if lacks_dot { parser.steps_after_dot() } else { Some(parser.steps()) };
    if parser.depth > PATH_DEPTH_MAX {
        return Err(Error::PathTooLarge);
    }
    if let Some(steps) = steps {
        if parser.peek().is_none() {
            return Ok(steps);
        }
        parser.note(Expected::END);
    }
    let position = parser.furthest + usize::from(is_legacy) + usize::from(lacks_dot);
    Err(Error::Path { position, expected: parser.expected })
}

struct Parser<'a> {
    text: &'a str,
    is_of_valkey: bool,
    at: usize,
    /// The open filters. It stays above the limit once it has exceeded it.
    depth: usize,
    /// The furthest position at which something was missing, and what was.
    furthest: usize,
    expected: Expected,
}

impl<'a> Parser<'a> {
    fn rest(&self) -> &'a [u8] {
        &self.text.as_bytes()[self.at..]
    }

    /// Skips spaces and returns the next byte.
    fn peek(&mut self) -> Option<u8> {
        self.at += self.rest().iter().take_while(|&&byte| byte == b' ').count();
        self.rest().first().copied()
    }

    fn eat(&mut self, token: &str) -> bool {
        let is_next = self.peek().is_some() && self.rest().starts_with(token.as_bytes());
        if is_next {
            self.at += token.len();
        }
        is_next
    }

    /// Records that something is missing at the current position.
    fn note(&mut self, expected: Expected) {
        if self.at > self.furthest {
            self.furthest = self.at;
            self.expected = expected;
        } else if self.at == self.furthest {
            self.expected = self.expected.or(expected);
        }
    }

    /// Runs a part of the parser, and goes back to the next token if it fails.
    fn attempt<T>(&mut self, part: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        self.peek();
        let start = self.at;
        let parsed = part(self);
        if parsed.is_none() {
            self.at = start;
        }
        parsed
    }

    /// Like `attempt`, and notes what was missing.
    fn choice<T>(&mut self, expected: Expected, part: impl FnOnce(&mut Self) -> Option<T>) -> Option<T> {
        let parsed = self.attempt(part);
        if parsed.is_none() {
            self.note(expected);
        }
        parsed
    }

    /// What follows `$` or `@`.
    fn steps(&mut self) -> Vec<Step<'a>> {
        let mut steps = Vec::new();
        if self.step(&mut steps) {
            return self.more_steps(steps);
        }
        if let Some(step) = self.name_or_wildcard() {
            return self.more_steps(vec![step]);
        }
        if self.furthest == self.at {
            self.expected = Expected::STEPS;
        }
        steps
    }

    /// A legacy path that leaves out `$.`.
    fn steps_after_dot(&mut self) -> Option<Vec<Step<'a>>> {
        let step = self.after_dot()?;
        Some(self.more_steps(vec![step]))
    }

    fn more_steps(&mut self, mut steps: Vec<Step<'a>>) -> Vec<Step<'a>> {
        while self.step(&mut steps) {}
        steps
    }

    /// Appends the next step, if there is one.
    fn step(&mut self, steps: &mut Vec<Step<'a>>) -> bool {
        let parsed = self.attempt(|parser| {
            if parser.eat("..") {
                steps.extend([Step::Descent, parser.after_dot()?]);
            } else {
                parser.note(Expected::DESCENT);
                let has_dot = parser.eat(".");
                let step = if has_dot { parser.after_dot()? } else { parser.brackets()? };
                // Valkey ignores a wildcard right before a filter.
                if parser.is_of_valkey && !has_dot && matches!(step, Step::Filter(_)) {
                    steps.pop_if(|last| matches!(last, Step::Wildcard));
                }
                steps.push(step);
            }
            Some(())
        });
        parsed.is_some()
    }

    fn after_dot(&mut self) -> Option<Step<'a>> {
        self.name_or_wildcard().or_else(|| self.brackets())
    }

    fn name_or_wildcard(&mut self) -> Option<Step<'a>> {
        self.choice(Expected::NAME, Parser::name).or_else(|| self.wildcard())
    }

    fn name(&mut self) -> Option<Step<'a>> {
        let rest = self.rest();
        let length = if self.is_of_valkey && !rest.starts_with(b"*") {
            rest.iter().take_while(|&&byte| valkey::is_in_name(byte)).count()
        } else {
            rest.iter().take_while(|&byte| byte.is_ascii_alphanumeric() || b"_-:$/#%+^`~".contains(byte)).count()
        };
        self.at += length;
        (length > 0).then_some(Step::Key(Cow::Borrowed(&rest[..length])))
    }

    fn wildcard(&mut self) -> Option<Step<'a>> {
        self.choice(Expected::WILDCARD, |parser| parser.eat("*").then_some(Step::Wildcard))
    }

    fn brackets(&mut self) -> Option<Step<'a>> {
        if !self.eat("[") {
            return None;
        }
        let step = self
            .choice(Expected::SLICE, Parser::slice)
            .or_else(|| self.union(Parser::index, Step::Index, Step::Indexes))
            .or_else(|| {
                self.choice(Expected::KEYS, |parser| parser.union(|parser| parser.string(true), Step::Key, Step::Keys))
            })
            .or_else(|| self.wildcard())
            .or_else(|| if self.eat("?") { self.filter().map(Step::Filter) } else { None })?;
        self.eat("]").then_some(step)
    }

    /// One or more items with commas between them.
    fn union<T>(
        &mut self,
        item: fn(&mut Self) -> Option<T>,
        single: fn(T) -> Step<'a>,
        several: fn(Vec<T>) -> Step<'a>,
    ) -> Option<Step<'a>> {
        let first = item(self)?;
        if self.peek() != Some(b',') {
            return Some(single(first));
        }
        let mut items = vec![first];
        while let Some(next) = self.attempt(|parser| if parser.eat(",") { item(parser) } else { None }) {
            items.push(next);
        }
        Some(several(items))
    }

    fn slice(&mut self) -> Option<Step<'a>> {
        let start = self.attempt(Parser::integer);
        if self.peek() != Some(b':') {
            return None;
        }
        if start.is_none() {
            self.note(Expected::INDEX);
        }
        self.at += 1;
        let end = self.index();
        let mut stride = None;
        if self.eat(":") {
            stride = self.choice(Expected::STRIDE, |parser| parser.integer().filter(|&stride| stride > 0));
        }
        let stride = usize::try_from(stride.unwrap_or(1)).unwrap_or(usize::MAX);
        Some(Step::Slice { start: start.unwrap_or(0), end: end.unwrap_or(i64::MAX), stride })
    }

    fn index(&mut self) -> Option<i64> {
        self.choice(Expected::INDEX, Parser::integer)
    }

    /// An integer without leading zeros. One that is too large saturates.
    fn integer(&mut self) -> Option<i64> {
        let start = self.at;
        let is_negative = self.rest().starts_with(b"-");
        self.at += usize::from(is_negative);
        if self.rest().starts_with(b"0") {
            self.at += 1;
        } else if !self.digits() {
            return None;
        }
        Some(self.text[start..self.at].parse().unwrap_or(if is_negative { i64::MIN } else { i64::MAX }))
    }

    fn digits(&mut self) -> bool {
        let count = self.rest().iter().take_while(|byte| byte.is_ascii_digit()).count();
        self.at += count;
        count > 0
    }

    /// A string in single or double quotes. A backslash escapes only that quote and itself.
    fn string(&mut self, is_name: bool) -> Option<Cow<'a, [u8]>> {
        let quote = self.peek().filter(|byte| matches!(byte, b'\'' | b'"'))?;
        let rest = &self.rest()[1..];
        if self.is_of_valkey {
            let length = self.rest().windows(2).position(|pair| pair[0] != b'\\' && pair[1] == quote)?;
            self.at += length + 2;
            return valkey::unescape(&rest[..length], quote, is_name).map(Cow::Owned);
        }
        let mut length = rest.iter().position(|&byte| byte == quote || byte == b'\\')?;
        let mut string = Cow::Borrowed(&rest[..length]);
        while *rest.get(length)? != quote {
            if rest[length] == b'\\' {
                length += 1;
                rest.get(length).filter(|&&escaped| escaped == quote || escaped == b'\\')?;
            }
            string.to_mut().push(rest[length]);
            length += 1;
        }
        self.at += length + 2;
        Some(string)
    }

    fn filter(&mut self) -> Option<Filter<'a>> {
        self.depth += 1;
        if self.depth > PATH_DEPTH_MAX {
            return None;
        }
        let filter = self.alternatives();
        if self.depth <= PATH_DEPTH_MAX {
            self.depth -= 1;
        }
        filter
    }

    fn alternatives(&mut self) -> Option<Filter<'a>> {
        let mut alternatives = Vec::new();
        let mut tests = Vec::new();
        loop {
            tests.push(self.test()?);
            if self.eat("&&") {
                continue;
            }
            alternatives.push(std::mem::take(&mut tests));
            if !self.eat("||") {
                self.note(Expected::CONNECTIVE);
                return Some(Filter { alternatives });
            }
        }
    }

    fn test(&mut self) -> Option<Test<'a>> {
        if self.eat("(") {
            let filter = self.filter()?;
            return self.eat(")").then_some(Test::Group(filter));
        }
        let left = self.choice(Expected::TEST, Parser::term)?;
        let Some(&(_, operator)) = OPERATORS.iter().find(|(token, _)| self.eat(token)) else {
            self.note(Expected::OPERATOR);
            return Some(Test::Exists(left));
        };
        Some(Test::Compare(left, operator, self.choice(Expected::TERM, Parser::term)?))
    }

    fn term(&mut self) -> Option<Term<'a>> {
        match self.peek()? {
            b'\'' | b'"' => self.string(false).map(Term::String),
            b'-' | b'0'..=b'9' => self.number().map(Term::Number),
            _ if self.eat("@") => Some(Term::Current(self.steps())),
            _ if self.eat("$") => Some(Term::Root(self.steps())),
            _ if self.eat("true") => Some(Term::Bool(true)),
            _ if self.eat("false") => Some(Term::Bool(false)),
            _ => self.eat("null").then_some(Term::Null),
        }
    }

    /// An integer or a decimal, without an exponent.
    fn number(&mut self) -> Option<Number> {
        let start = self.at;
        self.integer()?;
        if matches!(self.rest(), [b'.', b'0'..=b'9', ..]) {
            self.at += 1;
            self.digits();
        }
        let text = &self.text[start..self.at];
        text.parse().map(Number::Integer).ok().or_else(|| text.parse().map(Number::Float).ok())
    }
}
