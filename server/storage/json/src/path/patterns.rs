//! The regular expressions of `=~`, which are charged for the work that they really take.
//!
//! The searches of the library cannot be interrupted, and their worst case is far from the usual one. So its automata
//! are driven from here, byte by byte: a lazy DFA, and the NFA where `\b` meets text that is not ASCII.

use crate::budget::{COMPARISON, Meter, SKIP, VISIT};
use crate::error::Error;
use regex_automata::Input;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::nfa::thompson::{NFA, State, WhichCaptures};
use regex_syntax::ParserBuilder;
use std::collections::BTreeMap;
use std::time::Instant;

/// The length of a pattern.
const PATTERN_BYTES_MAX: usize = 16 << 10;

/// The size of a compiled pattern.
const COMPILED_BYTES_MAX: usize = 4 << 20;

/// The size of the states that the DFA of a pattern keeps.
const CACHE_BYTES_MAX: usize = 1 << 20;

/// How many compiled patterns a command keeps.
const KEPT_PATTERNS_MAX: usize = 64;

const WORK_PER_COMPILED_BYTE: usize = 20;

/// The compiled patterns of a command. Invalid ones are `None`.
#[derive(Default)]
pub(crate) struct Patterns(BTreeMap<Vec<u8>, Option<Box<Pattern>>>);

impl Patterns {
    /// Whether the pattern occurs in the text. As in Redis, an invalid pattern matches nothing.
    pub(super) fn is_match(&mut self, pattern: &[u8], text: &[u8], meter: &Meter<'_>) -> Result<bool, Error> {
        meter.spend(VISIT + pattern.len() / 8)?;
        if !self.0.contains_key(pattern) {
            if self.0.len() == KEPT_PATTERNS_MAX {
                self.0.clear();
            }
            let compiled = Pattern::compile(&String::from_utf8_lossy(pattern), meter)?;
            self.0.insert(pattern.to_vec(), compiled.map(Box::new));
        }
        let Some(Some(compiled)) = self.0.get_mut(pattern) else { return Ok(false) };
        match compiled.search_dfa(text, meter)? {
            Some(is_match) => Ok(is_match),
            None => compiled.search_nfa(text, meter),
        }
    }
}

struct Pattern {
    dfa: DFA,
    cache: Cache,
    /// For each state of the NFA, the last round in which it was active. A round is one position of one text.
    active_in: Vec<u64>,
    round: u64,
}

impl Pattern {
    fn compile(pattern: &str, meter: &Meter<'_>) -> Result<Option<Pattern>, Error> {
        let is_limited = meter.budget.is_limited();
        if is_limited && pattern.len() > PATTERN_BYTES_MAX {
            return Err(Error::PatternTooLarge);
        }
        let work_max = parsing_work_max(pattern);
        meter.check_pattern_work(work_max)?;
        let parse = || ParserBuilder::new().utf8(false).nest_limit(64).build().parse(pattern).ok();
        let Some(tree) = timed(meter, work_max, parse)? else { return Ok(None) };
        // Once little work is left, only a small pattern is attempted.
        let has_work = meter.check_pattern_work(COMPILED_BYTES_MAX * WORK_PER_COMPILED_BYTE).is_ok();
        let bytes_max = if has_work { COMPILED_BYTES_MAX } else { COMPILED_BYTES_MAX / 64 };
        let config = NFA::config().nfa_size_limit(Some(bytes_max)).which_captures(WhichCaptures::None).utf8(false);
        let nfa = NFA::compiler().configure(config).build_from_hir(&tree).ok();
        meter.spend_on_pattern(nfa.as_ref().map_or(bytes_max, NFA::memory_usage) * WORK_PER_COMPILED_BYTE)?;
        let nfa = nfa.ok_or(if has_work { Error::PatternTooLarge } else { Error::TooMuchWork })?;
        let config = DFA::config()
            .unicode_word_boundary(true)
            .cache_capacity(CACHE_BYTES_MAX + nfa.memory_usage())
            .skip_cache_capacity_check(true);
        let dfa = DFA::builder().configure(config).build_from_nfa(nfa).map_err(|_| Error::PatternTooLarge)?;
        Ok(Some(Pattern { cache: dfa.create_cache(), dfa, active_in: Vec::new(), round: 0 }))
    }

    /// `None` if the DFA cannot decide.
    fn search_dfa(&mut self, text: &[u8], meter: &Meter<'_>) -> Result<Option<bool>, Error> {
        let Pattern { dfa, cache, .. } = self;
        let transition_work_max = (16 + dfa.get_nfa().states().len()) * VISIT;
        let Ok(mut state) = dfa.start_state_forward(cache, &Input::new(text)) else { return Ok(None) };
        'text: for chunk in text.chunks(64) {
            meter.spend(chunk.len() * SKIP)?;
            for &byte in chunk {
                // The tags that can occur here all end the search: match, dead and quit.
                if state.is_tagged() {
                    break 'text;
                }
                let mut next = dfa.next_state_untagged(cache, state, byte);
                if next.is_unknown() {
                    let built = timed(meter, transition_work_max, || dfa.next_state(cache, state, byte))?;
                    let Ok(built) = built else { return Ok(None) };
                    next = built;
                }
                state = next;
            }
        }
        if state.is_tagged() {
            return Ok((!state.is_quit()).then_some(state.is_match()));
        }
        Ok(dfa.next_eoi_state(cache, state).ok().map(|last| last.is_match()))
    }

    fn search_nfa(&mut self, text: &[u8], meter: &Meter<'_>) -> Result<bool, Error> {
        meter.credit_slow_search();
        let nfa = self.dfa.get_nfa();
        self.active_in.resize(nfa.states().len(), 0);
        let mut active = Vec::new();
        let mut advanced = Vec::new();
        for at in 0..=text.len() {
            self.round += 1;
            active.push(nfa.start_anchored());
            while let Some(id) = active.pop() {
                meter.spend(COMPARISON)?;
                if std::mem::replace(&mut self.active_in[id.as_usize()], self.round) == self.round {
                    continue;
                }
                match nfa.state(id) {
                    State::ByteRange { trans } => advanced.extend(trans.matches(text, at).then_some(trans.next)),
                    State::Sparse(transitions) => advanced.extend(transitions.matches(text, at)),
                    State::Dense(transitions) => advanced.extend(transitions.matches(text, at)),
                    State::Look { look, next } => {
                        active.extend(nfa.look_matcher().matches(*look, text, at).then_some(*next));
                    }
                    State::Union { alternates } => active.extend_from_slice(alternates),
                    State::BinaryUnion { alt1, alt2 } => active.extend([*alt1, *alt2]),
                    State::Capture { next, .. } => active.push(*next),
                    State::Fail => {}
                    State::Match { .. } => return Ok(true),
                }
            }
            std::mem::swap(&mut active, &mut advanced);
        }
        Ok(false)
    }
}

/// Runs a step of the library, whose work cannot be counted, and pays for its time. A thread that is preempted
/// meanwhile pays no more than `work_max`.
fn timed<T>(meter: &Meter<'_>, work_max: usize, step: impl FnOnce() -> T) -> Result<T, Error> {
    let start = Instant::now();
    let result = step();
    meter.spend_on_pattern(start.elapsed().as_nanos().min(work_max as u128) as usize)?;
    Ok(result)
}

/// An upper bound on the work to parse a pattern. A short class, such as `\w`, has hundreds of ranges, and the flag `i`
/// makes the parser look up each of its characters.
fn parsing_work_max(pattern: &str) -> usize {
    let count = |tokens: &[&str]| tokens.iter().map(|&token| pattern.matches(token).count()).sum::<usize>();
    let properties = count(&[r"\p", r"\P"]);
    let sets_flag = |group: &str| group.split([':', ')']).next().is_some_and(|flags| flags.contains('i'));
    // With the flag `x`, white space may follow the parenthesis.
    let ignores_case = pattern.split('?').skip(1).any(sets_flag);
    let folded = if ignores_case { properties + count(&["[", "&&", "--", "~~"]) } else { 0 };
    let negations = pattern.trim_start_matches("(?i)^").matches('^').count();
    let may_span_unicode = properties + negations + count(&[r"\x", r"\u", r"\U", r"\W", r"\S", r"\D"]) > 0
        || pattern.chars().any(|letter| letter.len_utf8() == 4);
    let micros = 2 * (5 + pattern.len())
        + 100 * count(&[r"\w", r"\W"])
        + 500 * properties
        + folded * if may_span_unicode { 10_000 } else { 1000 };
    micros.saturating_mul(1000)
}
