//! The elements to sort, copied from their collection.

use super::pattern::SortPattern;
use larder_base::number::{Digits, parse_f64};
use larder_engine::context::Ctx;
use larder_request::error_reply::ErrorReply;
use larder_types::element::Element;
use larder_types::object::Object;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Range;

/// A longer weight is copied only once, however often a list repeats its element.
const REPEATED_WEIGHT_BYTES_MAX: usize = 64;

/// What the elements are sorted by.
#[derive(Clone, Copy)]
pub(super) enum SortBy<'a> {
    /// The elements themselves.
    Element,
    /// The values that a pattern refers to.
    Pattern(SortPattern<'a>),
}

/// Elements in order. Their texts share one buffer, so that a million elements need two allocations.
#[derive(Default)]
pub(super) struct SortElements {
    texts: Vec<u8>,
    rows: Vec<SortElement>,
}

struct SortElement {
    /// The position of the element in `texts`.
    text: Range<usize>,
    weight: SortWeight,
}

#[derive(Clone)]
enum SortWeight {
    /// The text of the element itself.
    Own,
    Number(f64),
    /// The position of a text in `texts`. `None`, for a missing value, sorts first.
    Text(Option<Range<usize>>),
}

/// The range that `LIMIT` selects from `len` elements.
pub(super) fn range(len: usize, offset: i64, count: i64) -> Range<usize> {
    let start = usize::try_from(offset.max(0)).unwrap_or(usize::MAX).min(len);
    let count = usize::try_from(count).unwrap_or(usize::MAX);
    start..start.saturating_add(count).min(len)
}

pub(super) fn is_set(object: &Object) -> bool {
    matches!(object, Object::Set(_))
}

impl SortElements {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    /// The elements as bytes.
    pub(super) fn iter(&self) -> impl Iterator<Item = &[u8]> + Clone {
        self.rows.iter().map(|row| &self.texts[row.text.clone()])
    }

    fn with_room(rows: usize) -> SortElements {
        SortElements { texts: Vec::new(), rows: Vec::with_capacity(rows) }
    }

    fn push(&mut self, text: &[u8]) {
        let text = self.append(text);
        self.rows.push(SortElement { text, weight: SortWeight::Own });
    }

    /// Appends to the shared buffer.
    fn append(&mut self, text: &[u8]) -> Range<usize> {
        let start = self.texts.len();
        self.texts.extend_from_slice(text);
        start..self.texts.len()
    }

    fn push_element(&mut self, element: Element<'_>) {
        self.push(element.text(&mut Digits::new()));
        if let Element::Int(number) = element
            && let Some(row) = self.rows.last_mut()
        {
            // Saves a numeric sort from parsing an integer again.
            row.weight = SortWeight::Number(number as f64);
        }
    }

    /// Copies all elements of a collection.
    ///
    /// # Errors
    ///
    /// If the type cannot be sorted.
    pub(super) fn all(object: &Object) -> Result<SortElements, ErrorReply> {
        SortElements::unsorted(object, 0..object.len(), false)
    }

    /// Copies a range of elements in the order of the collection. `descending` reverses lists and sorted sets, and has
    /// no effect on sets.
    ///
    /// # Errors
    ///
    /// If the type cannot be sorted.
    pub(super) fn unsorted(object: &Object, range: Range<usize>, descending: bool) -> Result<SortElements, ErrorReply> {
        let mut rows = SortElements::with_room(range.len());
        let len = object.len();
        match object {
            Object::List(_) | Object::ZSet(_) | Object::Set(_) if range.is_empty() => {}
            Object::List(list) if descending => {
                list.rev_from(len - 1 - range.start).take(range.len()).for_each(|element| rows.push_element(element));
            }
            Object::List(list) => {
                list.iter_from(range.start).take(range.len()).for_each(|element| rows.push_element(element));
            }
            Object::ZSet(zset) if descending => {
                let ranks = len - range.end..len - range.start;
                zset.range(ranks).rev().for_each(|(member, _)| rows.push(&member));
            }
            Object::ZSet(zset) => zset.range(range).for_each(|(member, _)| rows.push(&member)),
            Object::Set(set) => {
                set.iter().skip(range.start).take(range.len()).for_each(|element| rows.push_element(element));
            }
            Object::Hash(_) | Object::Stream(_) | Object::Bloom(_) | Object::Json(_) => {
                return Err(ErrorReply::WrongType);
            }
        }
        Ok(rows)
    }

    /// Determines the weight of each element.
    ///
    /// # Errors
    ///
    /// If a weight is not a number and `alpha` is not set.
    pub(super) fn weigh(&mut self, cx: &mut Ctx<'_>, by: SortBy<'_>, alpha: bool) -> Result<(), ErrorReply> {
        let (mut name, mut text) = (Vec::new(), Vec::new());
        let mut long_weights: BTreeMap<Vec<u8>, SortWeight> = BTreeMap::new();
        for index in 0..self.rows.len() {
            let row = &self.rows[index];
            let weight = match by {
                SortBy::Element if alpha => SortWeight::Own,
                SortBy::Element => match row.weight {
                    SortWeight::Number(_) => continue,
                    _ => SortWeight::Number(number(&self.texts[row.text.clone()])?),
                },
                SortBy::Pattern(pattern) => {
                    text.clear();
                    let element = &self.texts[row.text.clone()];
                    let found = pattern.resolve(&mut cx.store, cx.engine, element, &mut name);
                    if let Some(known) = long_weights.get(element) {
                        self.rows[index].weight = known.clone();
                        continue;
                    }
                    let is_found = found.is_some();
                    found.into_iter().for_each(|found| found.append_to(&mut text));
                    let remembered = (text.len() > REPEATED_WEIGHT_BYTES_MAX).then(|| element.to_vec());
                    let weight = match (alpha, is_found) {
                        (true, _) => SortWeight::Text(is_found.then(|| self.append(&text))),
                        (false, true) => SortWeight::Number(number(&text)?),
                        (false, false) => SortWeight::Number(0.0),
                    };
                    long_weights.extend(remembered.map(|element| (element, weight.clone())));
                    weight
                }
            };
            self.rows[index].weight = weight;
        }
        Ok(())
    }

    /// Sorts the elements, and keeps those in `range`.
    pub(super) fn sort(&mut self, range: Range<usize>, alpha: bool, descending: bool) {
        let SortElements { texts, rows } = self;
        let order = |one: &SortElement, other: &SortElement| {
            let order = compare(texts, one, other, alpha);
            if descending { order.reverse() } else { order }
        };
        if rows.iter().any(|row| matches!(row.weight, SortWeight::Text(_))) {
            // Elements of equal weight keep their order. That requires a stable sort, which cannot be partial.
            rows.sort_by(order);
        } else {
            if range.end > 0 && range.end < rows.len() {
                rows.select_nth_unstable_by(range.end - 1, order);
                rows.truncate(range.end);
            }
            rows.sort_unstable_by(order);
        }
        rows.truncate(range.end);
        rows.drain(..range.start.min(rows.len()));
    }
}

fn compare(texts: &[u8], one: &SortElement, other: &SortElement, alpha: bool) -> Ordering {
    let text = |row: &SortElement| row.text.clone();
    match (&one.weight, &other.weight) {
        (SortWeight::Number(a), SortWeight::Number(b)) if !alpha => {
            a.partial_cmp(b).unwrap_or(Ordering::Equal).then_with(|| texts[text(one)].cmp(&texts[text(other)]))
        }
        (SortWeight::Text(a), SortWeight::Text(b)) if a == b => Ordering::Equal,
        (SortWeight::Text(a), SortWeight::Text(b)) => {
            a.clone().map(|at| &texts[at]).cmp(&b.clone().map(|at| &texts[at]))
        }
        _ => texts[text(one)].cmp(&texts[text(other)]),
    }
}

/// Parses a number like C's `strtod`: skips leading white space, reads an empty text as 0, and stops at a NUL byte.
///
/// # Errors
///
/// If other characters follow the number, or if it is out of range for a double.
fn number(text: &[u8]) -> Result<f64, ErrorReply> {
    const FAULT: ErrorReply = ErrorReply::text("ERR One or more scores can't be converted into double");
    let end = text.iter().position(|&byte| byte == 0).unwrap_or(text.len());
    if end == 0 {
        return Ok(0.0);
    }
    let is_space = |byte: &u8| matches!(byte, b' ' | b'\t'..=b'\r');
    let spaces = text[..end].iter().take_while(|byte| is_space(byte)).count();
    let is_hex = text[..end].iter().any(|byte| byte.eq_ignore_ascii_case(&b'x'));
    // A subnormal decimal number has lost precision, which `strtod` reports as out of range.
    parse_f64(&text[spaces..end]).filter(|number| is_hex || !number.is_subnormal()).ok_or(FAULT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_clipped_to_the_elements() {
        assert_eq!(range(3, 0, -1), 0..3);
        assert_eq!(range(3, 1, 1), 1..2);
        assert_eq!(range(3, -5, 2), 0..2);
        assert_eq!(range(3, 1, i64::MAX), 1..3);
        assert_eq!(range(3, i64::MAX, i64::MAX), 3..3);
        assert_eq!(range(3, i64::MIN, i64::MIN), 0..3);
        assert_eq!(range(0, 0, -1), 0..0);
    }

    #[test]
    fn numbers_are_parsed_like_strtod() {
        for (text, value) in [
            (&b""[..], 0.0),
            (b" 2", 2.0),
            (b"\t5", 5.0),
            (b"+3", 3.0),
            (b".5", 0.5),
            (b"5.", 5.0),
            (b"0x10", 16.0),
            (b"3e2", 300.0),
            (b"-inf", f64::NEG_INFINITY),
            (b"0x1p-1074", f64::from_bits(1)),
            (b"7\0x", 7.0),
        ] {
            assert_eq!(number(text), Ok(value), "{}", text.escape_ascii());
        }
        for text in [&b"x"[..], b"1x", b"5 ", b"nan", b"1e400", b"1e-400", b"1e-310", b"1e", b"-", b" "] {
            assert!(number(text).is_err(), "{}", text.escape_ascii());
        }
    }
}
