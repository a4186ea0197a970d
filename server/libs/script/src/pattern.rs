//! Matches Lua 5.1 patterns without recursion.
//!
//! Lua's matcher recurses for each repetition that it may have to undo, so a long pattern overflows the stack. This
//! matcher keeps its backtrack points in a bounded vector. It also counts its steps: matching may take exponential
//! time, and no Lua instruction runs meanwhile.
//!
//! As in Lua 5.1, a pattern ends at its first NUL, and `%z` matches a NUL.

use std::cell::Cell;
use std::mem::{ManuallyDrop, take};
use std::ops::Range;

/// The maximum number of captures.
const CAPTURES_MAX: usize = 32;

/// The maximum number of backtrack points. Redis has a C stack of 8 MiB, which overflows at a tenth of this.
const POINTS_MAX: usize = 1 << 20;

/// The capacity that a thread keeps for backtrack points.
const POINTS_KEPT: usize = 1024;

/// The number of steps between two calls of `may_continue`: some hundred microseconds.
const STEPS_PER_CHECK: u32 = 100_000;

/// The value of a capture.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capture {
    Text {
        start: usize,
        end: usize,
    },
    /// `()`: a position in the text.
    Position(usize),
    /// The closing parenthesis has not been reached.
    Open {
        start: usize,
    },
}

/// Why matching failed. `Display` returns Lua's message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    #[error("malformed pattern (ends with '%')")]
    EndsWithEscape,
    #[error("malformed pattern (missing ']')")]
    NoClassEnd,
    #[error("missing '[' after '%f' in pattern")]
    NoFrontierClass,
    #[error("unbalanced pattern")]
    Unbalanced,
    #[error("invalid capture index")]
    CaptureIndex,
    #[error("invalid pattern capture")]
    NothingToClose,
    #[error("too many captures")]
    TooManyCaptures,
    #[error("pattern too complex")]
    TooComplex,
    /// `may_continue` returned `false`.
    #[error("stopped")]
    Stopped,
}

/// What to do if the rest of the pattern does not match.
#[derive(Clone, Copy)]
enum BacktrackPoint {
    /// An item has matched up to `at`. Try shorter matches, down to `least`, and continue with `next` in the pattern.
    Shorten { least: usize, at: usize, next: usize },
    /// Let the item at `item` in the pattern match one more byte, at `at`.
    Extend { item: usize, at: usize, next: usize },
    /// Continue without the optional item.
    Skip { at: usize, next: usize },
    /// Undo the start of a capture.
    DropCapture,
    /// Undo the end of a capture.
    ReopenCapture { capture: usize, start: usize },
}

thread_local! {
    /// The vector for backtrack points, while no match is in progress.
    static POINTS: Cell<Vec<BacktrackPoint>> = const { Cell::new(Vec::new()) };
}

/// Matches one pattern at positions of one text. It must not need to be dropped, because Lua's errors skip destructors.
pub struct PatternMatcher<'a> {
    text: &'a [u8],
    pattern: &'a [u8],
    captures: [Capture; CAPTURES_MAX],
    count: usize,
    /// Borrowed from the thread during a match, and otherwise empty.
    points: ManuallyDrop<Vec<BacktrackPoint>>,
    steps: u32,
    may_continue: &'a dyn Fn() -> bool,
}

impl<'a> PatternMatcher<'a> {
    /// `may_continue` is called regularly. The pattern must not include its anchor.
    pub fn new(text: &'a [u8], pattern: &'a [u8], may_continue: &'a dyn Fn() -> bool) -> PatternMatcher<'a> {
        PatternMatcher {
            text,
            pattern: until_nul(pattern),
            captures: [Capture::Position(0); CAPTURES_MAX],
            count: 0,
            points: ManuallyDrop::default(),
            steps: 0,
            may_continue,
        }
    }

    /// The captures of the last match.
    pub fn captures(&self) -> &[Capture] {
        &self.captures[..self.count]
    }

    /// Finds the first match at or after `from`. An anchored match must start at `from`.
    ///
    /// # Errors
    ///
    /// If the pattern is invalid, or matching takes too long.
    pub fn find(&mut self, from: usize, is_anchored: bool) -> Result<Option<Range<usize>>, PatternError> {
        *self.points = POINTS.take();
        let found = self.find_from(from, is_anchored);
        let mut points = take(&mut *self.points);
        points.clear();
        points.shrink_to(POINTS_KEPT);
        POINTS.set(points);
        found
    }

    fn find_from(&mut self, from: usize, is_anchored: bool) -> Result<Option<Range<usize>>, PatternError> {
        for start in from..=self.text.len() {
            if let Some(end) = self.match_at(start)? {
                return Ok(Some(start..end));
            }
            if is_anchored {
                break;
            }
        }
        Ok(None)
    }

    /// The end of a match that starts at `start`.
    fn match_at(&mut self, start: usize) -> Result<Option<usize>, PatternError> {
        self.count = 0;
        self.points.clear();
        let (mut at, mut item) = (start, 0);
        loop {
            self.spend(1)?;
            let next = match self.advance(at, item)? {
                MatchProgress::Matched => return Ok(Some(at)),
                MatchProgress::Next(at, item) => Some((at, item)),
                MatchProgress::Failed => self.backtrack()?,
            };
            match next {
                Some(next) => (at, item) = next,
                None => return Ok(None),
            }
        }
    }

    fn spend(&mut self, steps: usize) -> Result<(), PatternError> {
        self.steps = self.steps.saturating_add(steps as u32);
        if self.steps >= STEPS_PER_CHECK {
            self.steps = 0;
            if !(self.may_continue)() {
                return Err(PatternError::Stopped);
            }
        }
        Ok(())
    }

    /// Counts a pass over the class from `item` to `end` in the pattern. Only long sets take noticeable time.
    #[inline]
    fn spend_on_class(&mut self, item: usize, end: usize) -> Result<(), PatternError> {
        match (end - item) / 16 {
            0 => Ok(()),
            steps => self.spend(steps),
        }
    }

    fn push_point(&mut self, point: BacktrackPoint) -> Result<(), PatternError> {
        if self.points.len() >= POINTS_MAX {
            return Err(PatternError::TooComplex);
        }
        self.points.push(point);
        Ok(())
    }

    /// Records an action to undo while backtracking. Without an earlier backtrack point, this is not necessary.
    fn push_undo(&mut self, point: BacktrackPoint) -> Result<(), PatternError> {
        if self.points.is_empty() { Ok(()) } else { self.push_point(point) }
    }

    /// Returns to the last backtrack point with another alternative. `None` if there is none.
    fn backtrack(&mut self) -> Result<Option<(usize, usize)>, PatternError> {
        while let Some(point) = self.points.pop() {
            match point {
                BacktrackPoint::Shorten { least, at, next } => {
                    if at - 1 > least {
                        self.points.push(BacktrackPoint::Shorten { least, at: at - 1, next });
                    }
                    return Ok(Some((at - 1, next)));
                }
                BacktrackPoint::Extend { item, at, next } => {
                    self.spend_on_class(item, next)?;
                    if self.matches_one(at, item, next - 1) {
                        self.points.push(BacktrackPoint::Extend { item, at: at + 1, next });
                        return Ok(Some((at + 1, next)));
                    }
                }
                BacktrackPoint::Skip { at, next } => return Ok(Some((at, next))),
                BacktrackPoint::DropCapture => self.count -= 1,
                BacktrackPoint::ReopenCapture { capture, start } => self.captures[capture] = Capture::Open { start },
            }
        }
        Ok(None)
    }

    /// Matches the next item of the pattern at a position of the text.
    fn advance(&mut self, at: usize, item: usize) -> Result<MatchProgress, PatternError> {
        let Some(&first) = self.pattern.get(item) else { return Ok(MatchProgress::Matched) };
        match (first, self.byte(item + 1)) {
            (b'(', b')') => self.open(Capture::Position(at), at, item + 2),
            (b'(', _) => self.open(Capture::Open { start: at }, at, item + 1),
            (b')', _) => self.close(at, item + 1),
            (b'$', 0) => Ok(if at == self.text.len() { MatchProgress::Matched } else { MatchProgress::Failed }),
            (b'%', b'b') => self.match_balanced(at, item + 2),
            (b'%', b'f') => self.match_frontier(at, item + 2),
            (b'%', digit @ b'0'..=b'9') => self.match_back_reference(at, digit, item + 2),
            _ => self.match_item(at, item),
        }
    }

    /// Matches a character class with its repetition.
    #[inline]
    fn match_item(&mut self, at: usize, item: usize) -> Result<MatchProgress, PatternError> {
        let end = self.class_end(item)?;
        self.spend_on_class(item, end)?;
        let matches = |this: &Self| this.matches_one(at, item, end);
        Ok(match self.byte(end) {
            b'?' => {
                if !matches(self) {
                    return Ok(MatchProgress::Next(at, end + 1));
                }
                self.push_point(BacktrackPoint::Skip { at, next: end + 1 })?;
                MatchProgress::Next(at + 1, end + 1)
            }
            repeats @ (b'*' | b'+') => {
                let least = at + usize::from(repeats == b'+');
                let mut most = at;
                while self.matches_one(most, item, end) {
                    most += 1;
                    self.spend_on_class(item, end)?;
                }
                if most < least {
                    return Ok(MatchProgress::Failed);
                }
                self.spend((most - at) / 8)?;
                if most > least {
                    self.push_point(BacktrackPoint::Shorten { least, at: most, next: end + 1 })?;
                }
                MatchProgress::Next(most, end + 1)
            }
            b'-' => {
                self.push_point(BacktrackPoint::Extend { item, at, next: end + 1 })?;
                MatchProgress::Next(at, end + 1)
            }
            _ if matches(self) => MatchProgress::Next(at + 1, end),
            _ => MatchProgress::Failed,
        })
    }

    fn open(&mut self, capture: Capture, at: usize, next: usize) -> Result<MatchProgress, PatternError> {
        if self.count >= CAPTURES_MAX {
            return Err(PatternError::TooManyCaptures);
        }
        self.push_undo(BacktrackPoint::DropCapture)?;
        self.captures[self.count] = capture;
        self.count += 1;
        Ok(MatchProgress::Next(at, next))
    }

    /// Closes the innermost open capture.
    fn close(&mut self, at: usize, next: usize) -> Result<MatchProgress, PatternError> {
        let open = self.captures().iter().enumerate().rev().find_map(|(number, capture)| match capture {
            Capture::Open { start } => Some((number, *start)),
            _ => None,
        });
        let (capture, start) = open.ok_or(PatternError::NothingToClose)?;
        self.push_undo(BacktrackPoint::ReopenCapture { capture, start })?;
        self.captures[capture] = Capture::Text { start, end: at };
        Ok(MatchProgress::Next(at, next))
    }

    /// `%1`: matches the text of a capture again.
    fn match_back_reference(&mut self, at: usize, digit: u8, next: usize) -> Result<MatchProgress, PatternError> {
        let capture = usize::from(digit).checked_sub(usize::from(b'1')).and_then(|number| self.captures().get(number));
        let (start, end) = match capture {
            None | Some(Capture::Open { .. }) => return Err(PatternError::CaptureIndex),
            Some(Capture::Position(_)) => return Ok(MatchProgress::Failed),
            Some(&Capture::Text { start, end }) => (start, end),
        };
        self.spend((end - start) / 32)?;
        let matches = self.text[at..].starts_with(&self.text[start..end]);
        Ok(if matches { MatchProgress::Next(at + (end - start), next) } else { MatchProgress::Failed })
    }

    /// `%bxy`: matches from `x` to the corresponding `y`.
    fn match_balanced(&mut self, at: usize, item: usize) -> Result<MatchProgress, PatternError> {
        let (opens, closes) = (self.byte(item), self.byte(item + 1));
        if opens == 0 || closes == 0 {
            return Err(PatternError::Unbalanced);
        }
        if self.text.get(at) != Some(&opens) {
            return Ok(MatchProgress::Failed);
        }
        let mut depth = 1;
        for (passed, &byte) in self.text[at + 1..].iter().enumerate() {
            if byte == closes {
                depth -= 1;
                if depth == 0 {
                    self.spend(passed / 8)?;
                    return Ok(MatchProgress::Next(at + passed + 2, item + 2));
                }
            } else if byte == opens {
                depth += 1;
            }
        }
        self.spend((self.text.len() - at) / 8)?;
        Ok(MatchProgress::Failed)
    }

    /// `%f[set]`: matches between a byte outside of the set and one inside. Both ends of the text count as a NUL.
    fn match_frontier(&mut self, at: usize, item: usize) -> Result<MatchProgress, PatternError> {
        if self.byte(item) != b'[' {
            return Err(PatternError::NoFrontierClass);
        }
        let end = self.class_end(item)?;
        self.spend_on_class(item, end)?;
        let before = if at == 0 { 0 } else { self.text[at - 1] };
        let behind = self.text.get(at).copied().unwrap_or(0);
        let is_frontier = !self.is_in_set(before, item, end - 1) && self.is_in_set(behind, item, end - 1);
        Ok(if is_frontier { MatchProgress::Next(at, end) } else { MatchProgress::Failed })
    }

    /// A byte of the pattern, or a NUL after its end.
    #[inline]
    fn byte(&self, at: usize) -> u8 {
        self.pattern.get(at).copied().unwrap_or(0)
    }

    /// The end of the class that starts at `item`.
    #[inline]
    fn class_end(&self, item: usize) -> Result<usize, PatternError> {
        match self.byte(item) {
            b'%' if item + 1 >= self.pattern.len() => Err(PatternError::EndsWithEscape),
            b'%' => Ok(item + 2),
            b'[' => self.set_end(item),
            _ => Ok(item + 1),
        }
    }

    /// A `]` right after the start belongs to the set.
    fn set_end(&self, item: usize) -> Result<usize, PatternError> {
        let mut at = item + 1 + usize::from(self.byte(item + 1) == b'^');
        loop {
            match self.byte(at) {
                0 => return Err(PatternError::NoClassEnd),
                b'%' if self.byte(at + 1) != 0 => at += 2,
                _ => at += 1,
            }
            if self.byte(at) == b']' {
                return Ok(at + 1);
            }
        }
    }

    /// Whether the byte at a position of the text matches the class from `item` to `end` in the pattern.
    #[inline]
    fn matches_one(&self, at: usize, item: usize, end: usize) -> bool {
        let Some(&byte) = self.text.get(at) else { return false };
        match self.pattern[item] {
            b'.' => true,
            b'%' => is_in_class(byte, self.pattern[item + 1]),
            b'[' => self.is_in_set(byte, item, end - 1),
            one => one == byte,
        }
    }

    /// Whether a byte is in the set between the brackets at `from` and `to`.
    fn is_in_set(&self, byte: u8, from: usize, to: usize) -> bool {
        let is_negated = self.byte(from + 1) == b'^';
        let mut at = from + 1 + usize::from(is_negated);
        while at < to {
            let (is_member, len) = match self.byte(at) {
                b'%' => (is_in_class(byte, self.byte(at + 1)), 2),
                low if self.byte(at + 1) == b'-' && at + 2 < to => ((low..=self.byte(at + 2)).contains(&byte), 3),
                one => (one == byte, 1),
            };
            if is_member {
                return !is_negated;
            }
            at += len;
        }
        is_negated
    }
}

enum MatchProgress {
    /// The whole pattern has matched.
    Matched,
    /// One item has matched. Continue at these positions in the text and the pattern.
    Next(usize, usize),
    Failed,
}

/// Whether a byte is in a class such as `%a`. An upper-case letter negates the class. Other characters match
/// themselves.
#[inline]
fn is_in_class(byte: u8, class: u8) -> bool {
    let is_member = match class.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return byte == class,
    };
    is_member != class.is_ascii_uppercase()
}

/// The part of a pattern that Lua 5.1 uses.
pub fn until_nul(pattern: &[u8]) -> &[u8] {
    memchr::memchr(0, pattern).map_or(pattern, |end| &pattern[..end])
}

#[cfg(test)]
mod tests;
