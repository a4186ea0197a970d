//! Applies an edit to the matches of a path, so that a failure changes nothing.
//!
//! An edit is a function that changes one [`Node`] and checks everything before it does. A single match is edited in
//! place, and the lengths of the containers around it are corrected. Several matches are edited while the document is
//! copied once: each is at the end of the copy when its turn comes, after the matches inside of it, so nothing has to
//! move. The copy replaces the document only if all edits succeed.
//!
//! Each edit states beforehand how much the document will grow, so that nothing is allocated without room for it.

use crate::budget::{Budget, COMPARISON, Meter, VISIT};
use crate::document::Document;
use crate::encoding::{self, Token};
use crate::error::Error;
use crate::node::{EXACT_BYTES_MAX, Node, reserve, spare_bytes};
use crate::pages::{Directory, PAGED_MIN};
use crate::path::{Evaluator, Path, Step, Trail};
use crate::value::{Value, View};
use std::ops::Range;

/// Smaller documents gain nothing from a new key table. For larger ones it would take too long to choose.
const REPACKED_BYTES: Range<usize> = 256..1 << 20;

/// The memory for a match: its [`Target`], room to sort it, and its result.
const MATCH_BYTES: usize = 96;

/// A match of a path.
#[derive(Clone, Copy)]
pub(crate) struct Target {
    pub(crate) at: usize,
    /// How many containers are around it.
    pub(crate) depth: usize,
    /// Where its parent is, and its position there. Both are 0 for the root.
    pub(crate) parent_at: usize,
    pub(crate) index: usize,
    /// Its position among all matches.
    pub(crate) rank: usize,
}

/// The matches of a path that an edit applies to.
pub(crate) struct Targets<'p> {
    pub(crate) budget: &'p Budget<'p>,
    /// In the order of the document.
    pub(crate) list: Vec<Target>,
    /// The number of all matches, also of those that the edit does not apply to.
    pub(crate) match_count: usize,
    /// If the path had one target only, the containers around it, from its parent to the root.
    pub(crate) ancestors: Option<Vec<usize>>,
}

impl<'p> Targets<'p> {
    pub(crate) fn find(
        root: Value<'_>,
        path: &Path<'p>,
        applies: impl Fn(View<'_>) -> bool,
    ) -> Result<Targets<'p>, Error> {
        Targets::of_steps(root, path.steps()?, path, applies)
    }

    /// The matches of the first steps of a path.
    pub(crate) fn of_steps(
        root: Value<'_>,
        steps: &[Step<'_>],
        path: &Path<'p>,
        applies: impl Fn(View<'_>) -> bool,
    ) -> Result<Targets<'p>, Error> {
        let budget = path.budget();
        let mut targets = Targets { budget, list: Vec::new(), match_count: 0, ancestors: None };
        let meter = path.meter(root);
        Evaluator::new(meter).for_each(root, steps, |value, trail| {
            meter.allocate(MATCH_BYTES)?;
            budget.check_list(targets.match_count * MATCH_BYTES)?;

            if applies(value.view()) {
                targets.add(value.at, trail);
            }
            targets.match_count += 1;
            Ok(())
        })?;
        targets.list.sort_by_key(|target| target.at);
        if budget.is_of_valkey() {
            targets.list.dedup_by_key(|target| target.at);
        }
        Ok(targets)
    }

    fn add(&mut self, at: usize, trail: Option<&Trail<'_>>) {
        let ancestors = std::iter::successors(trail, |trail| trail.up).map(|trail| trail.parent_at);
        self.ancestors = self.list.is_empty().then(|| ancestors.collect());
        let (depth, parent_at, index) = trail.map_or((0, 0, 0), |trail| (trail.depth, trail.parent_at, trail.index));
        self.list.push(Target { at, depth, parent_at, index, rank: self.match_count });
    }

    /// The bytes that it takes to add `bytes` to each target.
    pub(crate) fn times(&self, bytes: usize) -> usize {
        self.list.len().saturating_mul(bytes)
    }

    /// Removes and returns the targets that are inside of others.
    pub(crate) fn remove_nested(&mut self, document: &Document) -> Vec<Target> {
        let mut outer = 0..0;
        let is_nested = |target: &mut Target| {
            if !outer.contains(&target.at) {
                outer = target.at..encoding::skip(&document.bytes, target.at);
            }
            target.at != outer.start
        };
        self.list.extract_if(.., is_nested).collect()
    }

    /// Leaves each value once, and none that is inside of another.
    pub(crate) fn keep_outermost(&mut self, document: &Document) {
        self.remove_nested(document);
        self.list.dedup_by_key(|target| target.at);
    }
}

impl Document {
    /// Calls `edit` for each target: for inner ones before outer ones, and for repeated ones in the order of the matches.
    /// `growth` is what they add in all, without the longer heads of containers.
    pub(crate) fn edit(
        &mut self,
        targets: &Targets<'_>,
        growth: usize,
        mut edit: impl FnMut(&mut Node<'_>, &Target) -> Result<(), Error>,
    ) -> Result<(), Error> {
        targets.budget.check_growth(self.bytes.len(), growth)?;
        match (targets.list.as_slice(), &targets.ancestors) {
            ([], _) => return Ok(()),
            ([target], Some(ancestors)) => self.edit_in_place(target, &mut ancestors.clone(), edit)?,
            (list, _) => {
                let root = self.root();
                let meter = Meter::new(targets.budget, root, true);
                meter.spend(self.bytes.len())?;
                let mut out = Vec::new();
                // Most heads keep their length. Without room for the others, the buffer would double.
                let length = self.bytes.len().saturating_add(growth);
                reserve(&mut out, length.saturating_add(spare_bytes(length, 0).min(targets.times(8))))?;
                out.extend_from_slice(&self.bytes[..root.at]);
                let mut copier = Copier { source: &self.bytes, out, targets: list, meter, edit: &mut edit };
                copier.copy(root)?;
                self.bytes = copier.out;
            }
        }
        self.tidy();
        Ok(())
    }

    /// Leaves the key table as it is.
    pub(crate) fn edit_in_place(
        &mut self,
        target: &Target,
        ancestors: &mut [usize],
        edit: impl FnOnce(&mut Node<'_>, &Target) -> Result<(), Error>,
    ) -> Result<(), Error> {
        edit(&mut Node::new(&mut self.bytes, &mut { target.at }, ancestors, target.depth), target)
    }

    /// Chooses the key table again if the size has changed severalfold, and gives back spare capacity.
    pub(crate) fn tidy(&mut self) {
        let length = self.bytes.len();
        let packed = 1_usize << self.bytes[0];
        let has_grown = length / 3 >= packed && length >= REPACKED_BYTES.start && packed < REPACKED_BYTES.end;
        // The table does not count, since it may be all that is left. It is under half of a freshly packed document.
        let has_shrunk = self.root().encoded_bytes() < packed / 4 && length < REPACKED_BYTES.end;
        let spare_max = if length <= EXACT_BYTES_MAX { 0 } else { length / 4 };
        if (has_grown || has_shrunk)
            && let Ok(repacked) = Document::copy_of(self.root())
        {
            *self = repacked;
        } else if self.bytes.capacity() - length > spare_max {
            self.bytes.shrink_to_fit();
        }
    }
}

type Edit<'e> = dyn FnMut(&mut Node<'_>, &Target) -> Result<(), Error> + 'e;

/// Copies a document and edits the targets in the copy.
struct Copier<'a, 'e> {
    source: &'a [u8],
    out: Vec<u8>,
    /// Those that the copy has not reached.
    targets: &'a [Target],
    meter: Meter<'a>,
    edit: &'a mut Edit<'e>,
}

impl Copier<'_, '_> {
    fn has_target_before(&self, end: usize) -> bool {
        self.targets.first().is_some_and(|target| target.at < end)
    }

    fn copy(&mut self, value: Value<'_>) -> Result<(), Error> {
        let targets = self.targets;
        let (own, later) = targets.split_at(targets.iter().take_while(|target| target.at == value.at).count());
        self.targets = later;
        let at = self.out.len();
        let end = value.end();
        let mut copied = value.at;
        let mut children = value.children().iter();
        let is_paged = value.children().count >= PAGED_MIN;
        let mut changes = Vec::new();
        while self.has_target_before(end)
            && let Some((_, child)) = children.next()
        {
            if self.has_target_before(child.end()) {
                self.out.extend_from_slice(&self.source[copied..child.at]);
                let child_at = self.out.len();
                self.copy(child)?;
                let growth = (self.out.len() - child_at).cast_signed() - child.encoded_bytes().cast_signed();
                if is_paged && growth != 0 {
                    changes.push((child.at - value.body().start, growth));
                }
                copied = child.end();
            }
        }
        self.out.extend_from_slice(&self.source[copied..end]);
        if self.out.len() - at != end - value.at {
            let body_at = at + (value.body().start - value.at);
            let start = Token::container(value.kind(), value.children().count, self.out.len() - body_at);
            encoding::replace_range(&mut self.out, at..body_at, start.bytes());
        }
        if !changes.is_empty() {
            Directory::of(&self.out, Value::new(&self.out, at).body()).follow(&mut self.out, &changes);
        }
        for (repetition, target) in own.iter().enumerate() {
            let bytes = self.out.len() - at;
            // An edit moves the bytes of its value, and may scan them. The first scans add up to one pass.
            self.meter.spend(2 * VISIT + if repetition > 0 { bytes.saturating_mul(COMPARISON) } else { bytes / 8 })?;
            (self.edit)(&mut Node::new(&mut self.out, &mut { at }, &mut [], target.depth), target)?;
        }
        Ok(())
    }
}
