//! The changes that commands make to a document. One that fails changes nothing.
//!
//! An edit that returns a `Vec<Option<T>>` has one entry for each match, which is `None` if the match has another type.
//! The reply to a legacy path is the last `Some`.

use crate::builder::Builder;
use crate::document::{Document, STORED_BYTES_MAX};
use crate::encoding::{self, ARRAY, FALSE, TRUE, Token};
use crate::error::Error;
use crate::node::Node;
use crate::number::{Arithmetic, Number};
use crate::path::{Path, Step};
use crate::splice::{Target, Targets};
use crate::valkey;
use crate::value::{Value, View, clamp_index};
use std::borrow::Cow;
use std::cmp::Reverse;

/// When JSON.SET writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    Always,
    /// NX
    IfMissing,
    /// XX
    IfPresent,
}

/// Values in a row, encoded for the key table of the document that they go into.
struct Insertion<'a> {
    encoded: Cow<'a, [u8]>,
    /// How many containers they nest.
    levels: usize,
}

impl Document {
    /// JSON.SET: replaces all matches. Without one, it adds the last key of the path to the object before it. Returns
    /// whether it did either.
    pub fn set(&mut self, path: &Path<'_>, value: &Document, condition: Condition) -> Result<bool, Error> {
        let steps = path.steps()?;
        if path.budget().is_of_valkey() && condition != Condition::IfPresent && !steps.is_empty() {
            return self.set_as_valkey(path, value);
        }
        if condition == Condition::IfMissing {
            return self.add_member(path, value);
        }
        if steps.is_empty() {
            *self = value.clone();
            return Ok(true);
        }
        let mut targets = Targets::find(self.root(), path, |_| true)?;
        if targets.list.is_empty() {
            return if condition == Condition::Always { self.add_member(path, value) } else { Ok(false) };
        }
        targets.keep_outermost(self);
        let insertion = self.insertion(None, std::slice::from_ref(value))?;
        let replaced: usize = targets.list.iter().map(|target| self.value_of(target).encoded_bytes()).sum();
        self.edit(&targets, targets.times(insertion.encoded.len()).saturating_sub(replaced), |node, _| {
            node.check_depth(insertion.levels)?;
            node.replace(&insertion.encoded)
        })?;
        Ok(true)
    }

    /// The error that [`Document::set`] would give for this path, whatever the value.
    pub fn check_set(&self, path: &Path<'_>) -> Result<(), Error> {
        if self.root().first(path)?.is_none() {
            self.new_member(path)?;
        }
        Ok(())
    }

    /// The objects that lack the last key of a path, and that key.
    fn new_member<'p>(&self, path: &'p Path<'p>) -> Result<Option<(Targets<'p>, &'p [u8])>, Error> {
        let steps = path.steps()?;
        if path.budget().is_of_valkey() && (path.has_descent() || !matches!(steps.last(), Some(Step::Key(_)))) {
            return Ok(None);
        }
        if !path.is_static() && !path.budget().is_of_valkey() {
            return Err(Error::NotStatic);
        }
        if let Some((Step::Key(key), parent)) = steps.split_last() {
            let key: &[u8] = key;
            let targets = Targets::of_steps(
                self.root(),
                parent,
                path,
                |view| matches!(view, View::Object(object) if object.get(key).is_none()),
            )?;
            return Ok((!targets.list.is_empty()).then_some((targets, key)));
        }
        if Targets::find(self.root(), path, |_| true)?.list.is_empty() { Err(Error::IndexOutOfRange) } else { Ok(None) }
    }

    pub(crate) fn add_member(&mut self, path: &Path<'_>, value: &Document) -> Result<bool, Error> {
        let Some((targets, key)) = self.new_member(path)? else { return Ok(false) };
        let insertion = self.insertion(Some(key), std::slice::from_ref(value))?;
        self.edit(&targets, targets.times(insertion.encoded.len()), |node, _| {
            insertion.check_depth_in(node)?;
            let end = child_count(node);
            node.splice(end..end, &insertion.encoded, 1)
        })?;
        Ok(true)
    }

    pub(crate) fn value_of(&self, target: &Target) -> Value<'_> {
        Value::new(&self.bytes, target.at)
    }

    fn insertion<'v>(&self, key: Option<&[u8]>, values: &'v [Document]) -> Result<Insertion<'v>, Error> {
        if let (None, [value]) = (key, values)
            && !value.root().is_container()
        {
            return Ok(Insertion { encoded: Cow::Borrowed(value.root().encoded()), levels: 0 });
        }
        let mut builder = Builder::with_table(encoding::table(&self.bytes), STORED_BYTES_MAX);
        if let Some(key) = key {
            builder.key(key)?;
        }
        for value in values {
            builder.copy(value.root())?;
        }
        let levels = builder.deepest();
        Ok(Insertion { encoded: Cow::Owned(builder.into_bytes()), levels })
    }

    /// JSON.DEL: removes the matches, and returns their number, without those inside of others.
    ///
    /// The root is not removed. Redis deletes the key for the root path, and also if a removal leaves the root
    /// [empty](Value::is_empty).
    pub fn delete(&mut self, path: &Path<'_>) -> Result<usize, Error> {
        let mut targets = Targets::find(self.root(), path, |_| true)?;
        targets.keep_outermost(self);
        let Targets { budget, list: mut children, mut ancestors, .. } = targets;
        children.retain(|child| child.depth > 0);
        children.sort_by_key(|child| child.parent_at);
        let families: Vec<&[Target]> = children.chunk_by(|left, right| left.parent_at == right.parent_at).collect();
        let parents = families.iter().enumerate().map(|(rank, family)| Target {
            at: family[0].parent_at,
            depth: family[0].depth - 1,
            rank,
            ..family[0]
        });
        if let Some(ancestors) = ancestors.as_mut().filter(|ancestors| !ancestors.is_empty()) {
            ancestors.remove(0);
        }
        let parents = Targets { budget, list: parents.collect(), match_count: families.len(), ancestors };
        self.edit(&parents, 0, |node, parent| {
            let indexes: Vec<usize> = families[parent.rank].iter().map(|child| child.index).collect();
            let keeps_order = node.value().kind() == ARRAY || budget.is_of_valkey();
            if keeps_order { remove_in_order(node, &indexes) } else { remove_members(node, indexes) }
        })?;
        Ok(children.len())
    }

    /// JSON.CLEAR: empties containers and sets numbers to 0. Returns how many were not so already, without those inside
    /// of others.
    pub fn clear(&mut self, path: &Path<'_>) -> Result<usize, Error> {
        let is_of_valkey = path.budget().is_of_valkey();
        let mut targets = Targets::find(self.root(), path, |view| match view {
            View::String(text) => is_of_valkey && !text.is_empty(),
            View::Bool(is_true) => is_of_valkey && is_true,
            View::Array(array) => !array.is_empty(),
            View::Object(object) => !object.is_empty(),
            View::Number(number) => number.to_f64() != 0.0,
            _ => false,
        })?;
        targets.remove_nested(self);
        let empty_string = Document::parse(b"\"\"")?;
        self.edit(&targets, 0, |node, _| match node.value().view() {
            View::Array(_) | View::Object(_) => node.replace(Token::container(node.value().kind(), 0, 0).bytes()),
            View::String(_) => node.replace(empty_string.root().encoded()),
            View::Bool(_) => node.replace(&[FALSE]),
            View::Number(Number::Float(_) | Number::Unsigned(_)) if is_of_valkey => {
                node.replace(Token::number(Number::Float(0.0)).bytes())
            }
            _ => node.replace(Token::number(Number::Integer(0)).bytes()),
        })?;
        Ok(targets.list.len())
    }

    /// JSON.TOGGLE: negates booleans, and returns their new values.
    pub fn toggle(&mut self, path: &Path<'_>) -> Result<Vec<Option<bool>>, Error> {
        let targets = Targets::find(self.root(), path, |view| matches!(view, View::Bool(_)))?;
        self.edit_each(&targets, 0, |node| {
            let toggled = matches!(node.value().view(), View::Bool(false));
            node.replace(&[if toggled { TRUE } else { FALSE }]).map(|()| toggled)
        })
    }

    /// JSON.NUMINCRBY, NUMMULTBY and NUMPOWBY: returns the new numbers. `operand` is JSON text, which is parsed only if
    /// a number matches.
    pub fn calculate(
        &mut self,
        path: &Path<'_>,
        operation: Arithmetic,
        operand: &[u8],
    ) -> Result<Vec<Option<Number>>, Error> {
        let targets = Targets::find(self.root(), path, |view| matches!(view, View::Number(_)))?;
        if targets.list.is_empty() {
            return Ok(vec![None; targets.match_count]);
        }
        let operand = Document::parse_operand(operand)?;
        let result_for = |value: Value<'_>| match (value.view(), operand.root().view()) {
            (View::Number(left), View::Number(right)) if path.budget().is_of_valkey() => {
                valkey::calculate(operation, left, right)
            }
            (View::Number(left), View::Number(right)) => operation.apply(left, right),
            _ => Err(Error::BadNumber),
        };
        // One number may always grow, as a counter does.
        let mut growth = 0;
        for old in targets.list[1..].iter().map(|target| self.value_of(target)) {
            let bytes = result_for(old).map_or(0, |result| Token::number(result).bytes().len());
            growth += bytes.saturating_sub(old.encoded_bytes());
        }
        self.edit_each(&targets, growth, |node| {
            let result = result_for(node.value())?;
            node.replace(Token::number(result).bytes()).map(|()| result)
        })
    }

    /// JSON.STRAPPEND: returns the new lengths in bytes. `suffix` is JSON text, which is parsed only if a string matches.
    pub fn append_to_strings(&mut self, path: &Path<'_>, suffix: &[u8]) -> Result<Vec<Option<usize>>, Error> {
        let targets = Targets::find(self.root(), path, |view| matches!(view, View::String(_)))?;
        if targets.list.is_empty() {
            return Ok(vec![None; targets.match_count]);
        }
        let suffix = Document::parse_operand(suffix)?;
        let View::String(suffix) = suffix.root().view() else { return Err(Error::NotAString) };
        self.edit_each(&targets, targets.times(suffix.len()), |node| node.extend_string(suffix))
    }

    /// JSON.ARRAPPEND: returns the new lengths.
    pub fn append_to_arrays(&mut self, path: &Path<'_>, values: &[Document]) -> Result<Vec<Option<usize>>, Error> {
        let targets = self.arrays(path)?;
        let insertion = self.insertion(None, values)?;
        let growth = targets.times(insertion.encoded.len());
        self.edit_each(&targets, growth, |node| insertion.insert(node, child_count(node), values.len()))
    }

    /// JSON.ARRINSERT: inserts before `index`, which counts from the end if negative. Returns the new lengths.
    pub fn insert_into_arrays(
        &mut self,
        path: &Path<'_>,
        index: i64,
        values: &[Document],
    ) -> Result<Vec<Option<usize>>, Error> {
        let insertion = self.insertion(None, values)?;
        self.reshape_arrays(path, insertion.encoded.len(), |node| {
            let length = child_count(node);
            if index.unsigned_abs() > length as u64 {
                return Err(Error::IndexOutOfBounds);
            }
            insertion.insert(node, clamp_index(index, length), values.len())
        })
    }

    /// JSON.ARRPOP: removes and returns the element at `index`, or the nearest one. An empty array gives `Some(None)`.
    pub fn pop_from_arrays(&mut self, path: &Path<'_>, index: i64) -> Result<Vec<Option<Option<Document>>>, Error> {
        self.reshape_arrays(path, 0, |node| {
            let Some(last) = child_count(node).checked_sub(1) else { return Ok(None) };
            let index = clamp_index(index, last + 1).min(last);
            let element = Document::copy_of(node.value().children().get(index).1)?;
            node.splice(index..index + 1, &[], 0).map(|()| Some(element))
        })
    }

    /// JSON.ARRTRIM: keeps the elements from `start` to `stop`, both included. Returns the new lengths.
    pub fn trim_arrays(&mut self, path: &Path<'_>, start: i64, stop: i64) -> Result<Vec<Option<usize>>, Error> {
        self.reshape_arrays(path, 0, |node| {
            let length = child_count(node);
            // Valkey does not count from the end.
            let is_of_valkey = path.budget().is_of_valkey();
            let start = if is_of_valkey { start.max(0) } else { start };
            let end = if is_of_valkey && stop < 0 { 0 } else { (clamp_index(stop, length) + 1).min(length) };
            let start = clamp_index(start, length).min(end);
            node.splice(end..length, &[], 0)?;
            node.splice(0..start, &[], 0).map(|()| end - start)
        })
    }

    fn arrays<'p>(&self, path: &Path<'p>) -> Result<Targets<'p>, Error> {
        Targets::find(self.root(), path, |view| matches!(view, View::Array(_)))
    }

    fn edit_each<T>(
        &mut self,
        targets: &Targets<'_>,
        growth: usize,
        mut edit: impl FnMut(&mut Node<'_>) -> Result<T, Error>,
    ) -> Result<Vec<Option<T>>, Error> {
        let mut results: Vec<Option<T>> = (0..targets.match_count).map(|_| None).collect();
        self.edit(targets, growth, |node, target| {
            results[target.rank] = Some(edit(node)?);
            Ok(())
        })?;
        Ok(results)
    }

    /// An edit that moves elements. For a legacy path, Redis answers with the array that it changes last.
    fn reshape_arrays<T>(
        &mut self,
        path: &Path<'_>,
        growth_of_each: usize,
        edit: impl FnMut(&mut Node<'_>) -> Result<T, Error>,
    ) -> Result<Vec<Option<T>>, Error> {
        let targets = self.arrays(path)?;
        let answering = if path.is_legacy() { changed_last(self.root(), &targets.list) } else { None };
        let mut results = self.edit_each(&targets, targets.times(growth_of_each), edit)?;
        if let Some(rank) = answering {
            results.swap(rank, targets.match_count - 1);
        }
        Ok(results)
    }
}

impl Insertion<'_> {
    /// Checks that the values may become children of a node.
    fn check_depth_in(&self, node: &Node<'_>) -> Result<(), Error> {
        if self.levels == 0 { Ok(()) } else { node.check_depth(1 + self.levels) }
    }

    /// Inserts its `count` values into an array, and returns the new length.
    fn insert(&self, node: &mut Node<'_>, index: usize, count: usize) -> Result<usize, Error> {
        self.check_depth_in(node)?;
        let length = child_count(node) + count;
        node.splice(index..index, &self.encoded, count).map(|()| length)
    }
}

fn child_count(node: &Node<'_>) -> usize {
    node.value().children().count
}

/// The order in which Redis changes the members of an object: keys that are not numbers ascending, then the others
/// descending.
fn change_order(key: &[u8]) -> (Option<Reverse<u64>>, &[u8]) {
    (str::from_utf8(key).ok().and_then(|key| key.parse().ok()).map(Reverse), key)
}

/// The rank of the target that Redis changes last: it takes inner values first, and elements from the end. `None` if
/// there is no choice.
fn changed_last<'a>(mut value: Value<'a>, targets: &[Target]) -> Option<usize> {
    if targets.len() < 2 {
        return None;
    }
    let within = |value: Value<'_>| {
        let start = targets.partition_point(|target| target.at < value.at);
        &targets[start..targets.partition_point(|target| target.at < value.end())]
    };
    loop {
        if let Some(target) = within(value).iter().take_while(|target| target.at == value.at).last() {
            return Some(target.rank);
        }
        let mut candidates = value.children().iter().filter(|&(_, child)| !within(child).is_empty());
        let last: Option<(&'a [u8], Value<'a>)> = if value.kind() == ARRAY {
            candidates.next()
        } else {
            candidates.max_by_key(|&(key, _)| change_order(key))
        };
        value = last?.1;
    }
}

/// Removes the children at `indexes`, which ascend, in one pass.
fn remove_in_order(node: &mut Node<'_>, indexes: &[usize]) -> Result<(), Error> {
    let span = indexes[0]..indexes[indexes.len() - 1] + 1;
    let mut removed = indexes.iter().peekable();
    let mut kept = Vec::new();
    for (index, element) in span.clone().zip(node.value().children().encoded_from(span.start)) {
        if removed.next_if_eq(&&index).is_none() {
            kept.extend_from_slice(element);
        }
    }
    node.splice(span.clone(), &kept, span.len() - indexes.len())
}

/// Removes the members at `indexes`. As in Redis, the last member takes the place of each.
fn remove_members(node: &mut Node<'_>, mut indexes: Vec<usize>) -> Result<(), Error> {
    if let [index] = indexes[..] {
        return node.remove_member(index);
    }
    let children = node.value().children();
    let members: Vec<_> = children.iter().map(|(key, _)| key).zip(children.encoded_from(0)).collect();
    indexes.sort_by_cached_key(|&index| change_order(members[index].0));
    // The members in their new order, and the position of each in it.
    let mut order: Vec<usize> = (0..members.len()).collect();
    let mut positions = order.clone();
    for index in indexes {
        let position = positions[index];
        order.swap_remove(position);
        if let Some(&moved) = order.get(position) {
            positions[moved] = position;
        }
    }
    let mut kept = Vec::with_capacity(node.value().encoded_bytes());
    for &index in &order {
        kept.extend_from_slice(members[index].1);
    }
    node.splice(0..children.count, &kept, order.len())
}
