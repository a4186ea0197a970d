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

/// With more passes over its document, the work of a path counts as the product of two sizes.
const LINEAR_PASSES_MAX: usize = 50;

/// A parsed path, with the budget of its command.
pub struct Path<'a> {
    text: &'a [u8],
    steps: Result<Vec<Step<'a>>, Error>,
    is_static: bool,
    is_linear: bool,
    budget: &'a Budget<'a>,
}

impl<'a> Path<'a> {
    /// Parses a path. As in Redis, an error shows only when the path is applied, so that a missing key answers first.
    pub fn new(text: &'a [u8], budget: &'a Budget<'a>) -> Path<'a> {
        let steps = syntax::parse(text, budget);
        let is_static = steps.as_ref().is_ok_and(|steps| steps.iter().all(Step::is_static));
        let is_linear = is_static || steps.as_deref().is_ok_and(|steps| passes(steps) <= LINEAR_PASSES_MAX);
        Path { text, is_static, is_linear, steps, budget }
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
        Meter::new(self.budget, root, self.is_linear)
    }

    /// Whether it has only single keys and indexes.
    pub fn is_static(&self) -> bool {
        self.is_static
    }

    pub(crate) fn has_descent(&self) -> bool {
        self.steps().is_ok_and(|steps| steps.iter().any(|step| matches!(step, Step::Descent)))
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

/// Estimates how often a path meets the same value.
fn passes(steps: &[Step<'_>]) -> usize {
    steps.iter().rev().fold(1, |later, step| match step {
        Step::Descent => later.saturating_mul(4),
        Step::Keys(keys) => later.saturating_mul(keys.len()),
        Step::Indexes(indexes) => later.saturating_mul(indexes.len()),
        Step::Filter(filter) => later.saturating_add(passes_of_filter(filter)),
        _ => later,
    })
}

fn passes_of_filter(filter: &Filter<'_>) -> usize {
    let of_term = |term: &Term<'_>| match term {
        Term::Current(steps) => passes(steps),
        Term::Root(steps) if !steps.iter().all(Step::is_static) => usize::MAX,
        _ => 1,
    };
    let of_test = |test: &Test<'_>| match test {
        Test::Group(inner) => passes_of_filter(inner),
        Test::Exists(term) => of_term(term),
        Test::Compare(left, _, right) => of_term(left).saturating_mul(of_term(right)),
    };
    filter.alternatives.iter().flatten().map(of_test).fold(0, usize::saturating_add)
}
