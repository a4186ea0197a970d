//! Paths in both dialects of Redis.
//!
//! JSONPath starts with `$` and stands for all its matches. Anything else is a legacy path, which has the same syntax
//! without the leading `$` or `$.`, and stands for its first match. Both parse into the same steps.

mod evaluate;
mod patterns;
mod syntax;

pub(crate) use evaluate::{Evaluator, Trail};
pub(crate) use patterns::Patterns;
pub(crate) use syntax::Step;

use crate::DEPTH_MAX;
use crate::budget::{Budget, Meter};
use crate::error::Error;
use crate::value::Value;
use syntax::{Filter, Term, Test};

/// With more tests than this, the work of a path counts as the product of two sizes.
const LINEAR_TESTS_MAX: usize = 256;

/// A parsed path, with the budget of its command.
pub struct Path<'a> {
    text: &'a [u8],
    steps: Result<Vec<Step<'a>>, Error>,
    is_static: bool,
    linear_tests: usize,
    budget: &'a Budget<'a>,
}

impl<'a> Path<'a> {
    /// Parses a path. As in Redis, an error shows only when the path is applied, so that a missing key answers first.
    pub fn new(text: &'a [u8], budget: &'a Budget<'a>) -> Path<'a> {
        let steps = syntax::parse(text, budget);
        let is_static = steps.as_ref().is_ok_and(|steps| steps.iter().all(Step::is_static));
        Path { text, is_static, linear_tests: steps.as_deref().map_or(0, linear_tests), steps, budget }
    }

    /// The default of commands: the legacy path `.`.
    pub fn root(budget: &'a Budget<'a>) -> Path<'a> {
        Path::new(b".", budget)
    }

    /// The budget of its command.
    pub fn budget(&self) -> &'a Budget<'a> {
        self.budget
    }

    /// The meter for work on its matches in a document.
    pub fn meter<'m>(&'m self, root: Value<'m>) -> Meter<'m> {
        Meter::new(self.budget, root, self.linear_tests)
    }

    /// Whether it has only single keys and indexes.
    pub fn is_static(&self) -> bool {
        self.is_static
    }

    /// Whether it is static, and a value at its end stays within [`DEPTH_MAX`].
    pub fn is_static_place_for(&self, value: Value<'_>) -> bool {
        self.is_static() && self.steps().is_ok_and(|steps| steps.len() + value.levels() < DEPTH_MAX)
    }

    /// The path as it was written.
    pub fn text(&self) -> &'a [u8] {
        self.text
    }

    /// Whether it is in the legacy dialect.
    pub fn is_legacy(&self) -> bool {
        syntax::is_legacy(self.text)
    }

    /// Whether it is `$` or `.`.
    pub fn is_root(&self) -> bool {
        matches!(self.text, b"$" | b".")
    }

    /// The error of a malformed path.
    pub fn check(&self) -> Result<(), Error> {
        self.steps().map(|_| ())
    }

    pub(crate) fn steps(&self) -> Result<&[Step<'a>], Error> {
        self.steps.as_deref().map_err(Error::clone)
    }
}

impl<'a> Value<'a> {
    /// All matches of a path that starts at this value, in the order of Redis. A value may match several times.
    pub fn select(self, path: &Path<'_>) -> Result<Vec<Value<'a>>, Error> {
        let mut matches: Vec<Value<'a>> = Vec::new();
        let meter = path.meter(self);
        Evaluator::new(meter).for_each(self, path.steps()?, |value, _| {
            meter.allocate(2 * size_of_val(&value))?;
            path.budget.check_list(size_of_val(matches.as_slice()))?;
            matches.push(value);
            Ok(())
        })?;
        Ok(matches)
    }

    /// The first match of a path that starts at this value.
    pub fn first(self, path: &Path<'_>) -> Result<Option<Value<'a>>, Error> {
        Evaluator::new(path.meter(self)).first(self, path.steps()?)
    }
}

/// For how many tests of its filters a path gets credit. One that may reach the same values again and again gets
/// little, so that it fails soon.
fn linear_tests(steps: &[Step<'_>]) -> usize {
    let mut shape = PathShape { tests: 0, passes: 1 };
    shape.add_steps(steps);
    if shape.tests.saturating_mul(shape.passes) <= LINEAR_TESTS_MAX { shape.tests } else { shape.tests.min(2) }
}

struct PathShape {
    tests: usize,
    /// An estimate of how often a test meets the same value.
    passes: usize,
}

impl PathShape {
    fn add_steps(&mut self, steps: &[Step<'_>]) {
        // What follows the last filter does not repeat its tests.
        let end = steps.iter().rposition(|step| matches!(step, Step::Filter(_))).unwrap_or(0);
        for (position, step) in steps.iter().enumerate() {
            match step {
                Step::Filter(filter) => self.add_filter(filter),
                Step::Descent => self.repeat(4),
                Step::Keys(keys) if position < end => self.repeat(keys.len()),
                Step::Indexes(indexes) if position < end => self.repeat(indexes.len()),
                _ => {}
            }
        }
    }

    fn add_filter(&mut self, filter: &Filter<'_>) {
        for test in filter.alternatives.iter().flatten() {
            self.tests += 1;
            match test {
                Test::Group(inner) => self.add_filter(inner),
                Test::Exists(term) => self.add_term(term),
                Test::Compare(left, _, right) => {
                    self.add_term(left);
                    self.add_term(right);
                }
            }
        }
    }

    fn add_term(&mut self, term: &Term<'_>) {
        match term {
            Term::Current(steps) => self.add_steps(steps),
            Term::Root(steps) if !steps.iter().all(Step::is_static) => self.repeat(LINEAR_TESTS_MAX),
            _ => {}
        }
    }

    fn repeat(&mut self, times: usize) {
        self.passes = self.passes.saturating_mul(times);
    }
}
