//! Ranges of scores and members: the arguments of ZRANGE BYSCORE and BYLEX.

use larder_base::number;

/// A range of scores.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ScoreRange {
    pub min: ScoreBound,
    pub max: ScoreBound,
}

/// A bound of a [`ScoreRange`]. The score is never NaN.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ScoreBound {
    pub score: f64,
    /// Whether the range excludes the score itself.
    pub is_exclusive: bool,
}

impl ScoreRange {
    /// Parses two bounds such as `1.5`, `(1.5` or `-inf`. `None` if one is not a number.
    ///
    /// The lower bound comes first. For the REV forms, the caller swaps them.
    pub fn parse(min: &[u8], max: &[u8]) -> Option<ScoreRange> {
        Some(ScoreRange { min: ScoreBound::parse(min)?, max: ScoreBound::parse(max)? })
    }

    /// Whether a score is before the range.
    pub fn is_after(&self, score: f64) -> bool {
        if self.min.is_exclusive { score <= self.min.score } else { score < self.min.score }
    }

    /// Whether a score is in the range or before it.
    pub fn is_not_before(&self, score: f64) -> bool {
        if self.max.is_exclusive { score < self.max.score } else { score <= self.max.score }
    }

    /// Whether a score is in the range.
    pub fn contains(&self, score: f64) -> bool {
        !self.is_after(score) && self.is_not_before(score)
    }
}

impl ScoreBound {
    /// Parses a bound: a number in the syntax of C's `strtod`, after a `(` if it is exclusive.
    ///
    /// Like Redis, this accepts more than other scores do. Leading spaces are skipped, the text ends at its first NUL,
    /// an empty text is 0, and numbers outside of the range of a double become infinite or 0.
    pub fn parse(text: &[u8]) -> Option<ScoreBound> {
        let (is_exclusive, text) = match text.strip_prefix(b"(") {
            Some(rest) => (true, rest),
            None => (false, text),
        };
        Some(ScoreBound { score: parse_lax(text)?, is_exclusive })
    }
}

fn parse_lax(text: &[u8]) -> Option<f64> {
    let text = text.split(|&byte| byte == 0).next().unwrap_or_default();
    if text.is_empty() {
        return Some(0.0);
    }
    // 0x0b, a vertical tab, is a space in C but not in Rust.
    let start = text.iter().position(|byte| !byte.is_ascii_whitespace() && *byte != 0x0b)?;
    let text = &text[start..];
    number::parse_f64(text).or_else(|| parse_beyond(text))
}

/// Parses a number outside of the range of a double: it becomes infinite, 0, or the smallest one.
fn parse_beyond(text: &[u8]) -> Option<f64> {
    let value: f64 = std::str::from_utf8(text).ok()?.parse().ok()?;
    (!value.is_nan()).then_some(value)
}

/// A range of members, compared by their bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LexRange<'a> {
    pub min: LexBound<'a>,
    pub max: LexBound<'a>,
}

/// A bound of a [`LexRange`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LexBound<'a> {
    /// `-`: before all members.
    Lowest,
    /// `+`: after all members.
    Highest,
    /// `[member`: includes the member.
    Inclusive(&'a [u8]),
    /// `(member`: excludes the member.
    Exclusive(&'a [u8]),
}

impl<'a> LexRange<'a> {
    /// Parses two bounds. `None` if one does not have a form of [`LexBound`].
    ///
    /// The lower bound comes first. For the REV forms, the caller swaps them.
    pub fn parse(min: &'a [u8], max: &'a [u8]) -> Option<LexRange<'a>> {
        Some(LexRange { min: LexBound::parse(min)?, max: LexBound::parse(max)? })
    }

    /// Whether a member is before the range.
    pub fn is_after(&self, member: &[u8]) -> bool {
        match self.min {
            LexBound::Lowest => false,
            LexBound::Highest => true,
            LexBound::Inclusive(bound) => member < bound,
            LexBound::Exclusive(bound) => member <= bound,
        }
    }

    /// Whether a member is in the range or before it.
    pub fn is_not_before(&self, member: &[u8]) -> bool {
        match self.max {
            LexBound::Lowest => false,
            LexBound::Highest => true,
            LexBound::Inclusive(bound) => member <= bound,
            LexBound::Exclusive(bound) => member < bound,
        }
    }

    /// Whether a member is in the range.
    pub fn contains(&self, member: &[u8]) -> bool {
        !self.is_after(member) && self.is_not_before(member)
    }
}

impl<'a> LexBound<'a> {
    /// Parses `-`, `+`, `[member` or `(member`. A NUL right after `-` or `+` ends the text, as in Redis.
    pub fn parse(text: &'a [u8]) -> Option<LexBound<'a>> {
        match text {
            [b'-'] | [b'-', 0, ..] => Some(LexBound::Lowest),
            [b'+'] | [b'+', 0, ..] => Some(LexBound::Highest),
            [b'[', member @ ..] => Some(LexBound::Inclusive(member)),
            [b'(', member @ ..] => Some(LexBound::Exclusive(member)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn score_bounds_are_parsed_like_strtod() {
        let cases: [(&[u8], f64, bool); 13] = [
            (b"1.5", 1.5, false),
            (b"(1.5", 1.5, true),
            (b"-inf", f64::NEG_INFINITY, false),
            (b"(+INF", f64::INFINITY, true),
            (b"", 0.0, false),
            (b"(", 0.0, true),
            (b" \t\x0b7", 7.0, false),
            (b"( 7", 7.0, true),
            (b"5\0x", 5.0, false),
            (b"1e400", f64::INFINITY, false),
            (b"-1e400", f64::NEG_INFINITY, false),
            (b"1e-400", 0.0, false),
            (b"0x10", 16.0, false),
        ];
        for (text, score, is_exclusive) in cases {
            let bound = ScoreBound { score, is_exclusive };
            assert_eq!(ScoreBound::parse(text), Some(bound), "{}", text.escape_ascii());
        }
        for text in [&b"nan"[..], b" ", b"1 ", b"((1", b"x", b"[1", b"1e", b"(nan"] {
            assert_eq!(ScoreBound::parse(text), None, "{}", text.escape_ascii());
        }
    }

    #[test]
    fn lex_bounds_have_four_forms() {
        assert_eq!(LexBound::parse(b"-"), Some(LexBound::Lowest));
        assert_eq!(LexBound::parse(b"+\0x"), Some(LexBound::Highest));
        assert_eq!(LexBound::parse(b"["), Some(LexBound::Inclusive(b"")));
        assert_eq!(LexBound::parse(b"(a\0"), Some(LexBound::Exclusive(b"a\0")));
        for text in [&b""[..], b"a", b"-x", b"+x", b" [a"] {
            assert_eq!(LexBound::parse(text), None, "{}", text.escape_ascii());
        }
    }

    #[test]
    fn a_range_contains_what_is_between_its_bounds() {
        let range = ScoreRange::parse(b"(1", b"2").expect("both are numbers");
        assert_eq!([1.0, 1.5, 2.0, 2.5].map(|score| range.contains(score)), [false, true, true, false]);
        let range = LexRange::parse(b"[b", b"(d").expect("both are bounds");
        assert_eq!([b"a", b"b", b"c", b"d"].map(|member| range.contains(member)), [false, true, true, false]);
        assert!(!LexRange::parse(b"+", b"-").expect("both are bounds").contains(b"m"));
    }
}
