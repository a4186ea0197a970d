//! Borrowed values of a document: reading them and comparing them.

use crate::budget::{COMPARISON, Meter, SKIP};
use crate::encoding::{self, ARRAY, DECIMAL, FALSE, NEGATIVE, NULL, OBJECT, POSITIVE, STRING, TABLE_AT, TRUE};
use crate::error::Error;
use crate::number::Number;
use crate::pages::{Directory, PAGE_CHILDREN, PAGED_MIN};
use larder_base::hash;
use std::cmp::Ordering;
use std::ops::Range;

/// Comparing this many bytes of strings counts as visiting one value.
pub(crate) const BYTES_PER_VISIT: usize = 64;

/// A value in a document. `Display` gives its compact text.
#[derive(Clone, Copy)]
pub struct Value<'a> {
    /// The whole document.
    bytes: &'a [u8],
    pub(crate) at: usize,
}

/// What a [`Value`] is.
#[derive(Clone, Copy, Debug)]
pub enum View<'a> {
    Null,
    Bool(bool),
    Number(Number),
    /// Valid UTF-8, without escapes.
    String(&'a [u8]),
    Array(Array<'a>),
    Object(Object<'a>),
}

/// An array in a document.
#[derive(Clone, Copy, Debug)]
pub struct Array<'a>(Children<'a>);

/// An object in a document.
#[derive(Clone, Copy, Debug)]
pub struct Object<'a>(Children<'a>);

/// The children of a value, with their keys. Those of an array have empty keys, and a scalar has none.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Children<'a> {
    bytes: &'a [u8],
    at: usize,
    end: usize,
    pub(crate) count: usize,
    has_keys: bool,
}

impl<'a> Children<'a> {
    /// Their container.
    #[inline]
    pub(crate) fn view(self) -> View<'a> {
        if self.has_keys { View::Object(Object(self)) } else { View::Array(Array(self)) }
    }

    #[inline]
    pub(crate) fn iter(self) -> impl Iterator<Item = (&'a [u8], Value<'a>)> {
        self.iter_from(0)
    }

    #[inline]
    pub(crate) fn iter_from(self, index: usize) -> impl Iterator<Item = (&'a [u8], Value<'a>)> {
        self.walk(index).map(|(_, key, value)| (key, value))
    }

    /// The bytes of each child from an index on, with those of its key.
    pub(crate) fn encoded_from(self, index: usize) -> impl Iterator<Item = &'a [u8]> {
        self.walk(index).map(move |(span, _, _)| &self.bytes[span])
    }

    /// The child at `index`, which must exist.
    #[inline]
    pub(crate) fn get(self, index: usize) -> (&'a [u8], Value<'a>) {
        self.read(self.seek(index).0)
    }

    /// About how many children are passed over to reach one.
    pub(crate) fn distance(self, index: usize) -> usize {
        if self.count < PAGED_MIN { index } else { PAGE_CHILDREN }
    }

    #[inline]
    fn walk(self, start: usize) -> impl Iterator<Item = (Range<usize>, &'a [u8], Value<'a>)> {
        let is_paged = self.count >= PAGED_MIN;
        let (mut at, mut run_end) = if is_paged { (self.at, start) } else { self.seek(start.min(self.count)) };
        (start..self.count).map(move |index| {
            if index == run_end {
                (at, run_end) = self.seek_in_pages(index);
            }
            let (key, value) = self.read(at);
            let span = at..value.end();
            at = span.end;
            (span, key, value)
        })
    }

    /// Where a child starts, and the index up to which the next ones follow it without slack.
    #[inline]
    pub(crate) fn seek(self, index: usize) -> (usize, usize) {
        if self.count < PAGED_MIN { (self.advance(self.at, index), self.count) } else { self.seek_in_pages(index) }
    }

    #[inline(never)]
    fn seek_in_pages(&self, index: usize) -> (usize, usize) {
        let directory = self.directory();
        let page = directory.page_of(self.bytes, index);
        let own = directory.children(self.bytes, page);
        (self.advance(directory.span(self.bytes, page).start, index - own.start), own.end)
    }

    /// The position after some children in a row.
    #[inline]
    pub(crate) fn advance(self, at: usize, children: usize) -> usize {
        (0..children).fold(at, |at, _| self.read(at).1.end())
    }

    #[inline(always)]
    fn read(self, at: usize) -> (&'a [u8], Value<'a>) {
        let bytes = self.bytes;
        let (key, at) =
            if self.has_keys { encoding::read_key(&bytes[TABLE_AT..], bytes, at) } else { (&bytes[..0], at) };
        (key, Value { bytes, at })
    }

    fn directory(self) -> Directory {
        Directory::of(self.bytes, self.at..self.end)
    }
}

impl<'a> Value<'a> {
    #[inline]
    pub(crate) fn new(bytes: &'a [u8], at: usize) -> Value<'a> {
        Value { bytes, at }
    }

    /// Another value of the same document.
    pub(crate) fn value_at(self, at: usize) -> Value<'a> {
        Value { at, ..self }
    }

    /// The number of values in it, including itself.
    pub(crate) fn value_count(self) -> usize {
        1 + self.children().iter().map(|(_, child)| child.value_count()).sum::<usize>()
    }

    /// How many containers it nests.
    pub(crate) fn levels(self) -> usize {
        usize::from(self.is_container()) + self.children().iter().map(|(_, child)| child.levels()).max().unwrap_or(0)
    }

    /// Its type and content.
    #[inline]
    pub fn view(self) -> View<'a> {
        let bytes = self.bytes;
        let (kind, argument, next) = encoding::read_head(bytes, self.at);
        match kind {
            POSITIVE => View::Number(Number::from_u64(argument)),
            NEGATIVE => View::Number(Number::Integer(!argument as i64)),
            DECIMAL => View::Number(Number::Float(encoding::read_decimal(bytes, next, argument))),
            STRING => View::String(&bytes[next..next + argument as usize]),
            ARRAY => View::Array(Array(self.children())),
            OBJECT => View::Object(Object(self.children())),
            _ => match argument as u8 {
                NULL => View::Null,
                FALSE => View::Bool(false),
                TRUE => View::Bool(true),
                _ => View::Number(Number::Float(f64::from_bits(encoding::little_endian(&bytes[next..next + 8])))),
            },
        }
    }

    /// The name of its type in JSON.TYPE.
    pub fn type_name(self) -> &'static str {
        match self.view() {
            View::Null => "null",
            View::Bool(_) => "boolean",
            View::Number(Number::Float(_)) => "number",
            View::Number(_) => "integer",
            View::String(_) => "string",
            View::Array(_) => "array",
            View::Object(_) => "object",
        }
    }

    /// Whether it is an array or object without children.
    pub fn is_empty(self) -> bool {
        self.is_container() && self.children().count == 0
    }

    /// The bytes that it takes in its document, without keys that it shares with other values.
    #[inline]
    pub fn encoded_bytes(self) -> usize {
        self.end() - self.at
    }

    #[inline]
    pub(crate) fn kind(self) -> u8 {
        self.bytes[self.at] >> 5
    }

    #[inline]
    pub(crate) fn is_container(self) -> bool {
        matches!(self.kind(), ARRAY | OBJECT)
    }

    #[inline]
    pub(crate) fn end(self) -> usize {
        encoding::skip(self.bytes, self.at)
    }

    #[inline]
    pub(crate) fn encoded(self) -> &'a [u8] {
        &self.bytes[self.at..self.end()]
    }

    #[inline]
    pub(crate) fn children(self) -> Children<'a> {
        let bytes = self.bytes;
        if !self.is_container() {
            return Children { bytes, at: self.at, end: self.at, count: 0, has_keys: false };
        }
        let (kind, count, next) = encoding::read_head(bytes, self.at);
        let body = encoding::read_body(bytes, next);
        Children { bytes, at: body.start, end: body.end, count: count as usize, has_keys: kind == OBJECT }
    }

    /// Where the children of a container are.
    pub(crate) fn body(self) -> Range<usize> {
        let children = self.children();
        children.at..children.end
    }
}

impl<'a> Array<'a> {
    /// The number of elements.
    #[inline]
    pub fn len(self) -> usize {
        self.0.count
    }

    /// Whether it has no elements.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0.count == 0
    }

    /// The elements.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = Value<'a>> {
        self.0.iter().map(|(_, element)| element)
    }

    /// The index of the first element that equals `wanted`, from `start` to before `stop`, as JSON.ARRINDEX finds it.
    ///
    /// Negative indexes count from the end, and a `stop` of 0 is the end. A `start` beyond the end is the last element.
    /// `1` does not equal `1.0`.
    pub fn position(self, wanted: Value<'_>, start: i64, stop: i64, meter: &Meter<'_>) -> Result<Option<usize>, Error> {
        let length = self.len();
        let start = clamp_index(start, length).min(length.saturating_sub(1));
        let stop = if stop == 0 { length } else { clamp_index(stop, length) };
        let wanted = wanted.view();
        meter.spend(self.0.distance(start) * SKIP)?;
        for (index, (_, element)) in (start..stop).zip(self.0.iter_from(start)) {
            let mut equality = Equality { is_strict: true, visits: 0 };
            let is_equal = equality.holds(element.view(), wanted);
            meter.spend(equality.visits * COMPARISON)?;
            if is_equal {
                return Ok(Some(index));
            }
        }
        Ok(None)
    }
}

impl<'a> Object<'a> {
    /// The number of members.
    #[inline]
    pub fn len(self) -> usize {
        self.0.count
    }

    /// Whether it has no members.
    #[inline]
    pub fn is_empty(self) -> bool {
        self.0.count == 0
    }

    /// The keys and values, in the order of insertion. As in Redis, the last member takes the place of a deleted one.
    #[inline]
    pub fn iter(self) -> impl Iterator<Item = (&'a [u8], Value<'a>)> {
        self.0.iter()
    }

    /// The value of a key.
    pub fn get(self, key: &[u8]) -> Option<Value<'a>> {
        self.find(key).map(|(_, value)| value)
    }

    /// The position and the value of a key.
    #[inline]
    pub(crate) fn find(self, key: &[u8]) -> Option<(usize, Value<'a>)> {
        if self.0.count >= PAGED_MIN {
            return self.find_in_pages(key);
        }
        // Keys of one length mostly differ at their ends, which saves the call that compares them.
        let is_wanted = |other: &[u8]| other.len() == key.len() && other.last() == key.last() && other == key;
        self.iter().enumerate().find_map(|(index, (other, value))| is_wanted(other).then_some((index, value)))
    }

    #[inline(never)]
    fn find_in_pages(self, key: &[u8]) -> Option<(usize, Value<'a>)> {
        self.0.directory().candidates(self.0.bytes, hash::of(key)).find_map(|index| {
            let (other, value) = self.0.get(index);
            (other == key).then_some((index, value))
        })
    }
}

/// An index in `0..=length`. Negative ones count from the end.
pub(crate) fn clamp_index(index: i64, length: usize) -> usize {
    let magnitude = usize::try_from(index.unsigned_abs()).unwrap_or(usize::MAX);
    if index < 0 { length.saturating_sub(magnitude) } else { magnitude.min(length) }
}

/// Compares values in depth. The order of an object's members does not matter.
pub(crate) struct Equality {
    /// Whether `1` differs from `1.0`.
    pub(crate) is_strict: bool,
    /// The work done so far.
    pub(crate) visits: usize,
}

impl Equality {
    pub(crate) fn holds(&mut self, left: View<'_>, right: View<'_>) -> bool {
        self.visits += 1;
        match (left, right) {
            (View::Null, View::Null) => true,
            (View::Bool(left), View::Bool(right)) => left == right,
            (View::Number(left), View::Number(right)) => {
                let same_type = matches!(left, Number::Integer(_)) == matches!(right, Number::Integer(_));
                (same_type || !self.is_strict) && left.compare(right) == Some(Ordering::Equal)
            }
            (View::String(left), View::String(right)) => self.same_bytes(left, right),
            (View::Array(left), View::Array(right)) if left.len() == right.len() => {
                left.iter().zip(right.iter()).all(|(left, right)| self.holds(left.view(), right.view()))
            }
            (View::Object(left), View::Object(right)) if left.len() == right.len() => {
                let left = self.sorted(left);
                let right = self.sorted(right);
                left.iter()
                    .zip(&right)
                    .all(|(left, right)| self.same_bytes(left.0, right.0) && self.holds(left.1.view(), right.1.view()))
            }
            _ => false,
        }
    }

    fn same_bytes(&mut self, left: &[u8], right: &[u8]) -> bool {
        self.visits += left.len().min(right.len()) / BYTES_PER_VISIT;
        left == right
    }

    fn sorted<'a>(&mut self, object: Object<'a>) -> Vec<(&'a [u8], Value<'a>)> {
        let mut members: Vec<_> = object.iter().collect();
        self.visits += 2 + members.len();
        members.sort_unstable_by(|left, right| {
            self.visits += 1 + left.0.len().min(right.0.len()) / BYTES_PER_VISIT;
            left.0.cmp(right.0)
        });
        members
    }
}
