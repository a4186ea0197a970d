//! Finds the matches of a path, depth first, within limits on work and recursion.

use super::syntax::{Filter, Operator, Step, Term, Test};
use crate::budget::{COMPARISON, Meter, SKIP, VISIT};
use crate::encoding::ARRAY;
use crate::error::Error;
use crate::value::{Array, BYTES_PER_VISIT, Equality, Value, View, clamp_index};
use crate::{MATCHES_MAX, STORED_DEPTH_MAX};
use std::cell::{Cell, RefCell};
use std::cmp::Ordering;
use std::collections::BTreeMap;

/// Enough to descend through the deepest document, with some steps to spare.
const RECURSION_MAX: usize = STORED_DEPTH_MAX + 64;

/// The containers that lead to a value, from its parent upwards. They live on the stack.
pub(crate) struct Trail<'t> {
    /// Where the parent is in the document.
    pub(crate) parent_at: usize,
    /// The value's position among the parent's children.
    pub(crate) index: usize,
    /// How many containers are around the value.
    pub(crate) depth: usize,
    pub(crate) up: Option<&'t Trail<'t>>,
}

/// Receives a match. Like the functions that call it, it returns whether the search is over.
type Sink<'s, 'a> = dyn FnMut(Value<'a>, Option<&Trail<'_>>) -> Result<bool, Error> + 's;

/// Receives a value of a term, and returns whether it satisfies a test.
type Predicate<'p> = dyn FnMut(View<'_>) -> Result<bool, Error> + 'p;

/// Evaluates one path in one document.
pub(crate) struct Evaluator<'m> {
    meter: Meter<'m>,
    recursion: Cell<usize>,
    /// By the address of the steps of a `$` term: the position of `$`, and where the term's static start leads from it.
    lookups: RefCell<BTreeMap<usize, (usize, Option<usize>)>>,
}

impl<'m> Evaluator<'m> {
    pub(crate) fn new(meter: Meter<'m>) -> Evaluator<'m> {
        Evaluator { meter, recursion: Cell::new(0), lookups: RefCell::default() }
    }

    /// Calls `found` for each match.
    pub(crate) fn for_each<'a>(
        &self,
        root: Value<'a>,
        steps: &[Step<'_>],
        mut found: impl FnMut(Value<'a>, Option<&Trail<'_>>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut count = 0;
        self.search(root, steps, &mut |value, trail| {
            count += 1;
            if count > MATCHES_MAX && self.meter.budget.is_limited() {
                Err(Error::TooManyMatches)
            } else {
                found(value, trail).map(|()| false)
            }
        })?;
        Ok(())
    }

    pub(crate) fn first<'a>(&self, root: Value<'a>, steps: &[Step<'_>]) -> Result<Option<Value<'a>>, Error> {
        let mut first = None;
        self.search(root, steps, &mut |value, _| {
            first = Some(value);
            Ok(true)
        })?;
        Ok(first)
    }

    fn search<'a>(&self, root: Value<'a>, steps: &[Step<'_>], sink: &mut Sink<'_, 'a>) -> Result<bool, Error> {
        Search { evaluator: self, root, sink }.walk(steps, root, None)
    }

    /// Like `search`, for a `$` term. Its static start is looked up once, not for each value that the filter tests.
    fn search_again<'a>(&self, root: Value<'a>, steps: &[Step<'_>], sink: &mut Sink<'_, 'a>) -> Result<bool, Error> {
        let (start, rest) = steps.split_at(steps.iter().take_while(|step| step.is_static()).count());
        self.spend(COMPARISON + start.len())?;
        let term = steps.as_ptr().addr();
        let known = self.lookups.borrow().get(&term).copied();
        let found = match known {
            Some((root_at, found)) if root_at == root.at => found,
            _ => {
                let found = self.first(root, start)?.map(|value| value.at);
                self.lookups.borrow_mut().insert(term, (root.at, found));
                found
            }
        };
        let Some(at) = found else { return Ok(false) };
        Search { evaluator: self, root, sink }.walk(rest, root.value_at(at), None)
    }

    #[inline]
    fn spend(&self, work: usize) -> Result<(), Error> {
        self.meter.spend(work)
    }

    /// As in Redis, a negative index before the start of an array means its first element. In Valkey it means none.
    fn existing_index(&self, index: i64, array: Array<'_>) -> Option<usize> {
        let is_outside = self.meter.budget.is_of_valkey() && index.unsigned_abs() > array.len() as u64;
        Some(clamp_index(index, array.len())).filter(|&index| index < array.len() && !is_outside)
    }

    /// Runs one level of recursion, which counts as a visit.
    #[inline]
    fn recurse(&self, level: impl FnOnce() -> Result<bool, Error>) -> Result<bool, Error> {
        let recursion = self.recursion.get();
        if recursion == RECURSION_MAX {
            return Err(Error::TooMuchWork);
        }
        self.spend(VISIT)?;
        self.recursion.set(recursion + 1);
        let result = level();
        self.recursion.set(recursion);
        result
    }

    fn holds(&self, filter: &Filter<'_>, root: Value<'_>, current: Value<'_>) -> Result<bool, Error> {
        self.recurse(|| {
            any(&filter.alternatives, |tests| {
                let any_fails = any(tests, |test| self.passes(test, root, current).map(|passes| !passes))?;
                Ok(!any_fails)
            })
        })
    }

    /// A comparison holds if it does for any pair of values of its terms. `!=` is the opposite of `==`.
    fn passes(&self, test: &Test<'_>, root: Value<'_>, current: Value<'_>) -> Result<bool, Error> {
        self.spend(VISIT)?;
        match test {
            Test::Group(filter) => self.holds(filter, root, current),
            Test::Exists(term) => self.any_value(term, root, current, &mut |_| Ok(true)),
            Test::Compare(left, operator, right) if self.meter.budget.is_of_valkey() => {
                // Only scalars of one type are compared, and null only by `==`.
                self.any_value(left, root, current, &mut |left| {
                    self.any_value(right, root, current, &mut |right| match (left, right) {
                        (View::Null, View::Null) => Ok(*operator == Operator::Equal),
                        (View::Bool(_), View::Bool(_))
                        | (View::Number(_), View::Number(_))
                        | (View::String(_), View::String(_)) => {
                            Ok(self.compare(left, *operator, right)? != (*operator == Operator::NotEqual))
                        }
                        _ => Ok(false),
                    })
                })
            }
            Test::Compare(left, operator, right) => {
                let found = self.any_value(left, root, current, &mut |left| {
                    self.any_value(right, root, current, &mut |right| self.compare(left, *operator, right))
                })?;
                Ok(found != (*operator == Operator::NotEqual))
            }
        }
    }

    fn any_value(
        &self,
        term: &Term<'_>,
        root: Value<'_>,
        current: Value<'_>,
        predicate: &mut Predicate<'_>,
    ) -> Result<bool, Error> {
        match term {
            // As in Redis, `$` in a filter inside of these steps means `current`.
            Term::Current(steps) => self.search(current, steps, &mut |value, _| predicate(value.view())),
            Term::Root(steps) => self.search_again(root, steps, &mut |value, _| predicate(value.view())),
            Term::Null => predicate(View::Null),
            Term::Bool(value) => predicate(View::Bool(*value)),
            Term::Number(number) => predicate(View::Number(*number)),
            Term::String(text) => predicate(View::String(text)),
        }
    }

    /// For `!=` it returns whether the values are equal.
    fn compare(&self, left: View<'_>, operator: Operator, right: View<'_>) -> Result<bool, Error> {
        let is_wanted = match operator {
            Operator::Equal | Operator::NotEqual => {
                let mut equality = Equality { is_strict: false, visits: 0 };
                let is_equal = equality.holds(left, right);
                return self.spend(equality.visits * COMPARISON).map(|()| is_equal);
            }
            Operator::Matches => {
                let (View::String(text), View::String(pattern)) = (left, right) else { return Ok(false) };
                return self.meter.budget.patterns.borrow_mut().is_match(pattern, text, &self.meter);
            }
            Operator::Less => Ordering::is_lt,
            Operator::LessOrEqual => Ordering::is_le,
            Operator::Greater => Ordering::is_gt,
            Operator::GreaterOrEqual => Ordering::is_ge,
        };
        let order = match (left, right) {
            (View::Null, View::Null) => Some(Ordering::Equal),
            (View::Bool(left), View::Bool(right)) => Some(left.cmp(&right)),
            (View::Number(left), View::Number(right)) => left.compare(right),
            (View::String(left), View::String(right)) => {
                self.spend(left.len().min(right.len()) / BYTES_PER_VISIT * COMPARISON)?;
                Some(left.cmp(right))
            }
            _ => None,
        };
        Ok(order.is_some_and(is_wanted))
    }
}

/// The evaluation of one list of steps.
struct Search<'e, 's, 'a> {
    evaluator: &'e Evaluator<'e>,
    root: Value<'a>,
    sink: &'e mut Sink<'s, 'a>,
}

impl<'a> Search<'_, '_, 'a> {
    fn walk(&mut self, steps: &[Step<'_>], value: Value<'a>, trail: Option<&Trail<'_>>) -> Result<bool, Error> {
        let evaluator = self.evaluator;
        evaluator.recurse(|| match steps {
            [] => (self.sink)(value, trail),
            // In Valkey, a filter tests the elements of an array, and any other value itself.
            [Step::Filter(filter), rest @ ..] if evaluator.meter.budget.is_of_valkey() && value.kind() != ARRAY => {
                Ok(evaluator.holds(filter, self.root, value)? && self.walk(rest, value, trail)?)
            }
            _ if !value.is_container() => Ok(false),
            _ => self.step(steps, value, trail),
        })
    }

    /// Takes the first of `steps` from a container.
    fn step(&mut self, steps: &[Step<'_>], value: Value<'a>, trail: Option<&Trail<'_>>) -> Result<bool, Error> {
        let step = &steps[0];
        let mut rest = &steps[1..];
        if matches!(step, Step::Descent) {
            if self.walk(rest, value, trail)? {
                return Ok(true);
            }
            rest = steps;
        }
        let evaluator = self.evaluator;
        let root = self.root;
        let depth = trail.map_or(0, |trail| trail.depth) + 1;
        let mut enter = |index: usize, child: Value<'a>| {
            self.walk(rest, child, Some(&Trail { parent_at: value.at, index, depth, up: trail }))
        };
        let all = value.children();
        let view = all.view();
        let mut enter_member = |key: &[u8]| {
            let View::Object(object) = view else { return evaluator.spend(COMPARISON).map(|()| false) };
            let found = object.find(key);
            let compared = all.distance(found.map_or(object.len(), |(index, _)| index));
            let bytes = (1 + compared).saturating_mul(key.len()).min(value.encoded_bytes());
            evaluator.spend((1 + compared + bytes / BYTES_PER_VISIT) * COMPARISON)?;
            found.map_or(Ok(false), |(index, member)| enter(index, member))
        };
        let children = || all.iter().map(|(_, child)| child).enumerate();
        match (step, view) {
            (Step::Key(key), _) => enter_member(key),
            (Step::Keys(keys), _) => any(keys, |key| enter_member(key)),
            (Step::Wildcard | Step::Descent, _) => any(children(), |(index, child)| enter(index, child)),
            (Step::Filter(filter), _) => {
                any(children(), |(index, child)| Ok(evaluator.holds(filter, root, child)? && enter(index, child)?))
            }
            (Step::Index(index), View::Array(array)) => {
                let Some(index) = evaluator.existing_index(*index, array) else { return Ok(false) };
                evaluator.spend(all.distance(index) * SKIP)?;
                enter(index, all.get(index).1)
            }
            (Step::Indexes(indexes), View::Array(array)) => {
                evaluator.spend((1 + indexes.len()) * VISIT)?;
                any(indexes.iter().filter_map(|&index| evaluator.existing_index(index, array)), |index| {
                    evaluator.spend(all.distance(index) * SKIP)?;
                    enter(index, all.get(index).1)
                })
            }
            (Step::Slice { start, end, stride }, View::Array(array)) => {
                let indexes = clamp_index(*start, array.len())..clamp_index(*end, array.len());
                evaluator.spend((all.distance(indexes.start) + indexes.len()) * SKIP)?;
                let selected = indexes.clone().zip(all.iter_from(indexes.start)).step_by(*stride);
                any(selected, |(index, (_, child))| enter(index, child))
            }
            _ => Ok(false),
        }
    }
}

/// `Iterator::any` for a test that may fail.
#[inline]
fn any<T>(items: impl IntoIterator<Item = T>, mut test: impl FnMut(T) -> Result<bool, Error>) -> Result<bool, Error> {
    for item in items {
        if test(item)? {
            return Ok(true);
        }
    }
    Ok(false)
}
