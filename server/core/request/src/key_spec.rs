//! The positions of keys where the words of a call decide, by a number of keys or a token.
//!
//! As in Redis's `COMMAND INFO`, a specification says where to begin the search and how to find the keys from there.

use super::words::RequestWords;
use crate::key_range::KeyRange;
use larder_base::number::{parse_i64, parse_leading_i32};

/// Where to find keys that a command uses in the same way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeySpec {
    pub begin: BeginSearch,
    pub find: FindKeys,
    /// Redis's key-spec flags. Case does not matter, except for the first flag.
    pub flags: &'static [&'static str],
}

/// Where the search begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeginSearch {
    /// At a fixed position. Position 0 is the command's name.
    Index(usize),
    /// Like `Index`, but an empty word there stands for no key.
    IndexUnlessEmpty(usize),
    /// After a token, searched from a position on. A negative position counts from the end, and the search goes
    /// backwards.
    Keyword { token: &'static str, from: isize },
    /// Like `Keyword`, but arguments of earlier options may look like the token. `options` lists how many arguments
    /// each option takes. A call whose options are malformed is searched like `Keyword`, to route it as Redis does.
    Options { token: &'static str, from: usize, options: &'static [(&'static str, usize)] },
    /// Redis's notation cannot express it. If there is a key, it follows the last option `last_after`.
    Unknown { last_after: Option<&'static str>, options: &'static [(&'static str, usize)] },
}

/// How to find the keys from there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FindKeys {
    /// Every `step`-th word up to `last`, which is relative to the first key, or to the end if negative. A `limit` of 2
    /// means that the keys are the first half of the remaining words.
    Range { last: isize, step: usize, limit: usize },
    /// A number of keys, followed by the keys. They are `step` words apart.
    Count { step: usize },
    /// Like [`BeginSearch::Unknown`].
    Unknown,
}

impl KeySpec {
    /// Adjacent keys: the first and `more` after it.
    pub const fn range_of(first: usize, more: isize, flags: &'static [&'static str]) -> KeySpec {
        KeySpec { begin: BeginSearch::Index(first), find: FindKeys::Range { last: more, step: 1, limit: 0 }, flags }
    }

    /// A number of keys at a position, followed by the keys.
    pub const fn counted_at(position: usize, flags: &'static [&'static str]) -> KeySpec {
        KeySpec { begin: BeginSearch::Index(position), find: FindKeys::Count { step: 1 }, flags }
    }

    /// A number of keys at a position, followed by pairs of a key and a value.
    pub const fn counted_pairs_at(position: usize, flags: &'static [&'static str]) -> KeySpec {
        KeySpec { begin: BeginSearch::Index(position), find: FindKeys::Count { step: 2 }, flags }
    }

    /// One key after a token, which is at position `from` or later.
    pub const fn after(token: &'static str, from: isize, flags: &'static [&'static str]) -> KeySpec {
        KeySpec {
            begin: BeginSearch::Keyword { token, from },
            find: FindKeys::Range { last: 0, step: 1, limit: 0 },
            flags,
        }
    }

    /// The keys at fixed positions, for older clients.
    pub fn range(&self) -> KeyRange {
        match (self.begin, self.find) {
            (BeginSearch::Index(first) | BeginSearch::IndexUnlessEmpty(first), FindKeys::Range { last, step, .. }) => {
                let last = if last < 0 { last } else { first as isize + last };
                KeyRange { first, last, step }
            }
            _ => KeyRange::default(),
        }
    }

    /// The number of key arguments in the row that it covers.
    pub fn arguments(&self) -> usize {
        match self.find {
            FindKeys::Range { last: last @ 0.., .. } => last as usize + 1,
            _ => 1,
        }
    }

    /// All positions that the command might use for these keys. These must be locked.
    ///
    /// There may be more of them than [`KeySpec::positions`] returns. If an option is repeated, the last one counts,
    /// and a key may have the name of an option.
    pub fn possible_positions(&self, words: &[&[u8]]) -> Vec<usize> {
        match (self.begin, self.find) {
            (BeginSearch::Keyword { token, from: from @ 0.. }, FindKeys::Range { last: 0, .. }) => {
                let tokens = from as usize..words.len().saturating_sub(1);
                tokens.filter(|&at| words[at].eq_ignore_ascii_case(token.as_bytes())).map(|at| at + 1).collect()
            }
            _ => self.positions(words),
        }
    }

    /// Like [`KeySpec::possible_positions`], without a list of all words. This only works for a number of keys at a
    /// fixed position, as in scripts; otherwise it returns `None`.
    pub fn counted_positions(&self, words: RequestWords<'_>) -> Option<impl Iterator<Item = usize> + use<>> {
        let (BeginSearch::Index(begin), FindKeys::Count { step }) = (self.begin, self.find) else { return None };
        let count = if begin < words.len() { key_count(words.get(begin), step) } else { 0 };
        Some((begin + 1..words.len()).step_by(step).take(count))
    }

    /// Whether the number of keys is valid and that many keys follow.
    pub fn has_valid_count<'w>(&self, mut words: impl Iterator<Item = &'w [u8]>) -> bool {
        let (BeginSearch::Index(begin), FindKeys::Count { step }) = (self.begin, self.find) else { return true };
        let Some(count) = words.nth(begin) else { return true };
        (1..=words.count().div_ceil(step)).contains(&key_count(count, step))
    }

    /// The positions of the keys in a call, as far as they exist.
    pub fn positions(&self, words: &[&[u8]]) -> Vec<usize> {
        let Some(begin) = self.begin.position(words).filter(|&begin| begin < words.len()) else {
            return Vec::new();
        };
        match self.find {
            FindKeys::Unknown => vec![begin],
            FindKeys::Count { step } => {
                (begin + 1..words.len()).step_by(step).take(key_count(words[begin], step)).collect()
            }
            FindKeys::Range { last, step, limit } => {
                let left = words.len() - begin;
                let end = match last {
                    -1 if limit > 1 => begin + left / limit,
                    ..0 => (words.len() as isize + last + 1).max(0) as usize,
                    0.. => (begin + last as usize + 1).min(words.len()),
                };
                (begin..end).step_by(step.max(1)).collect()
            }
        }
    }
}

impl BeginSearch {
    fn position(self, words: &[&[u8]]) -> Option<usize> {
        let is = |token: &str, at: usize| words[at].eq_ignore_ascii_case(token.as_bytes());
        match self {
            BeginSearch::Index(position) => Some(position),
            BeginSearch::IndexUnlessEmpty(position) => {
                words.get(position).is_some_and(|word| !word.is_empty()).then_some(position)
            }
            BeginSearch::Keyword { token, from } if from >= 0 => {
                (from as usize..words.len()).find(|&at| is(token, at)).map(|at| at + 1)
            }
            BeginSearch::Keyword { token, from } => {
                let last = words.len().checked_sub(from.unsigned_abs())?;
                (1..=last).rev().find(|&at| is(token, at)).map(|at| at + 1)
            }
            BeginSearch::Options { token, from, options } => behind_options(words, 1, token, options)
                .filter(|&first| first > from)
                .or_else(|| BeginSearch::Keyword { token, from: from as isize }.position(words)),
            BeginSearch::Unknown { last_after, options } => {
                let next = |key: &usize| behind_options(words, key + 1, last_after?, options);
                std::iter::successors(next(&1), next).take_while(|key| *key < words.len()).last()
            }
        }
    }
}

/// The number of keys that a word announces. Redis routes and checks permissions by the number that the word begins
/// with, before the command refuses `02` or `2.5`. Only for the pairs of `MSETEX` is it strict from the start.
fn key_count(word: &[u8], step: usize) -> usize {
    let count = if step == 1 { parse_leading_i32(word).map(i64::from) } else { parse_i64(word) };
    count.and_then(|count| usize::try_from(count).ok()).unwrap_or(0)
}

/// The position after a token at `at` or later, skipping the arguments of other options.
fn behind_options(words: &[&[u8]], mut at: usize, token: &str, options: &[(&str, usize)]) -> Option<usize> {
    let is = |token: &str, word: &[u8]| word.eq_ignore_ascii_case(token.as_bytes());
    loop {
        let word = words.get(at)?;
        if is(token, word) {
            return Some(at + 1);
        }
        at += 1 + options.iter().find(|(option, _)| is(option, word)).map_or(0, |(_, takes)| *takes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::words::OwnedWords;

    const ALL: &[&str] = &["RO", "access"];

    fn at(spec: KeySpec, line: &str) -> Vec<usize> {
        let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
        spec.positions(&words)
    }

    #[test]
    fn a_number_gives_the_count_of_keys() {
        let spec = KeySpec::counted_at(1, ALL);
        assert_eq!(at(spec, "sintercard 2 a b limit 1"), [2, 3]);
        assert_eq!(at(spec, "sintercard 9 a b"), [2, 3], "the command reports missing keys");
        assert_eq!(at(spec, "sintercard x a b"), [0usize; 0]);
        assert_eq!(at(spec, "sintercard -1 a b"), [0usize; 0]);
        let is_right = |line: &str| spec.has_valid_count(line.split(' ').map(str::as_bytes));
        assert_eq!(
            ["2 a b", "2 a b c", "3 a b", "0 a", "-1 a", "x a"].map(|line| is_right(&format!("sintercard {line}"))),
            [true, true, false, false, false, false]
        );
        let pairs = KeySpec::counted_pairs_at(1, &["OW", "update"]);
        assert_eq!(at(pairs, "msetex 2 a 1 b 2 keepttl"), [2, 4]);
    }

    #[test]
    fn a_malformed_count_names_the_keys_that_redis_routes_by() {
        let spec = KeySpec::counted_at(1, ALL);
        for count in ["02", "+2", "2x", "2.5", "\t2", "4294967298", "-4294967294"] {
            assert_eq!(at(spec, &format!("zunion {count} a b c")), [2, 3], "{count}");
        }
        for count in ["0x2", "-0", "+-2", "", "9223372036854775807", "18446744073709551618"] {
            assert_eq!(at(spec, &format!("zunion {count} a b c")), [0usize; 0], "{count}");
        }
        assert_eq!(at(KeySpec::counted_pairs_at(1, ALL), "msetex 02 a 1 b 2"), [0usize; 0]);
    }

    #[test]
    fn counted_keys_need_no_list_of_words() {
        for line in ["eval x 2 a b c", "eval x 9 a b", "eval x y a", "eval x -1 a", "eval x 0", "eval x"] {
            let kept = OwnedWords::of(line.split(' ').map(str::as_bytes));
            let words: Vec<&[u8]> = kept.words().iter().collect();
            for spec in [KeySpec::counted_at(2, ALL), KeySpec::counted_pairs_at(2, ALL)] {
                let counted: Vec<usize> =
                    spec.counted_positions(kept.words()).expect("the specification has a count").collect();
                assert_eq!(counted, spec.possible_positions(&words), "{line}");
            }
        }
        let kept = OwnedWords::of([&b"sort"[..], b"k"].into_iter());
        assert!(KeySpec::range_of(1, 0, ALL).counted_positions(kept.words()).is_none());
    }

    #[test]
    fn a_token_precedes_the_keys() {
        let streams = BeginSearch::Keyword { token: "STREAMS", from: 1 };
        let spec = KeySpec { begin: streams, find: FindKeys::Range { last: -1, step: 1, limit: 2 }, flags: ALL };
        assert_eq!(at(spec, "xread count 2 streams a b 0 0"), [4, 5]);
        assert_eq!(at(spec, "xread count 2"), [0usize; 0]);
        let store = KeySpec::after("STORE", 6, &["OW", "update"]);
        assert_eq!(at(store, "georadius k 1 2 3 km store to"), [7]);
        assert_eq!(at(store, "georadius k 1 2 3 km store"), [0usize; 0]);
        let words: Vec<&[u8]> = "georadius k 1 2 3 km store store store to".split(' ').map(str::as_bytes).collect();
        assert_eq!((store.positions(&words), store.possible_positions(&words)), (vec![7], vec![7, 8, 9]));
    }

    #[test]
    fn an_empty_word_may_stand_for_no_key() {
        let find = FindKeys::Range { last: 0, step: 1, limit: 0 };
        let spec = KeySpec { begin: BeginSearch::IndexUnlessEmpty(3), find, flags: ALL };
        assert_eq!(at(spec, "migrate host 1 k 0 9"), [3]);
        assert_eq!(at(spec, "migrate host 1  0 9 keys a"), [0usize; 0]);
        assert_eq!(spec.range(), KeyRange { first: 3, last: 3, step: 1 });
    }

    #[test]
    fn option_arguments_may_look_like_the_token() {
        let begin = BeginSearch::Options { token: "STREAMS", from: 4, options: &[("GROUP", 2), ("COUNT", 1)] };
        let spec = KeySpec { begin, find: FindKeys::Range { last: -1, step: 1, limit: 2 }, flags: ALL };
        assert_eq!(at(spec, "xreadgroup group g c count 1 streams a b 0 0"), [7, 8]);
        assert_eq!(at(spec, "xreadgroup noack group streams streams streams k >"), [6]);
        assert_eq!(at(spec, "xreadgroup group group streams streams k >"), [5]);
        // These are malformed.
        assert_eq!(at(spec, "xreadgroup group g c count streams k >"), [6]);
        assert_eq!(at(spec, "xreadgroup g group c streams k >"), [5]);
        assert_eq!(at(spec, "xreadgroup g c streams k >"), [0usize; 0]);
        assert_eq!(at(spec, "xreadgroup group g"), [0usize; 0]);
    }

    #[test]
    fn the_last_repetition_of_an_option_counts() {
        let begin = BeginSearch::Unknown { last_after: Some("STORE"), options: &[("GET", 1)] };
        let spec = KeySpec { begin, find: FindKeys::Unknown, flags: ALL };
        assert_eq!(at(spec, "sort k store a store b"), [5]);
        assert_eq!(at(spec, "sort k store a get store alpha"), [3]);
        assert_eq!(at(spec, "sort k store store alpha"), [3]);
        assert_eq!(at(spec, "sort k store get store b"), [5]);
        assert_eq!(at(spec, "sort k store"), [0usize; 0]);
    }
}
