//! Collects the keys that changes affect, in bounded memory.
//!
//! The selections of a large transaction are kept as digests, which each node compares with its keys. Only when even those are
//! too many, all keys of a dependent are affected.

use crate::catalog::{Dialect, TableName};
use crate::dependent::Affected;
use crate::exemption::{Exemption, PageExemption, digest_of_key, digest_of_tag};
use crate::plan::Plan;
use crate::row_change::RowChange;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::fmt;

/// Beyond either limit, the dependent with the most bytes keeps only digests.
const SELECTIONS_MAX: usize = 32_768;
const BYTES_MAX: usize = 4 << 20;
/// Beyond this, the dependent with the most digests has all its keys selected instead.
const DIGESTS_MAX: usize = 1 << 20;
/// The most keys with a colon that are kept beside all keys of their mapping. The first makes the log name the remedy.
const COLON_KEYS_MAX: usize = 1024;
const COLON_KEY_BYTES_MAX: usize = 2048;
/// With more tags, the rows of one page are too many to be worth an exemption.
const ROW_TAGS_MAX: usize = 64;
/// About what a selection, and each of its texts, takes besides their bytes.
const OVERHEAD: usize = 48;

/// What has happened to one table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TableCounts {
    pub rows: u64,
    /// The selections that its changes have added.
    pub invalidations: u64,
}

/// Why all keys of a dependent are affected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WideCause {
    Row(TableName),
    Table(TableName),
    Anything,
    TooManyKeys,
}

impl fmt::Display for WideCause {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            WideCause::Row(table) => write!(out, "a changed row of {table} does not tell which keys it concerns"),
            WideCause::Table(table) => write!(out, "a statement has changed {table} as a whole"),
            WideCause::Anything => write!(out, "the log does not tell which tables a commit has changed"),
            WideCause::TooManyKeys => write!(out, "more keys have changed at once than the reader keeps track of"),
        }
    }
}

/// The keys that some changes affect. It takes about 16 MiB at most, however many they are.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The dependents of which all keys are affected. They are not in `partial`.
    whole: BTreeMap<usize, WideCause>,
    partial: BTreeMap<usize, Selections>,
    /// What stands for further selections.
    digests: BTreeMap<usize, HashSet<u32>>,
    digest_count: usize,
    /// The dependents whose keys have no tags to compare digests with.
    mappings: BTreeSet<usize>,
    /// Keys of mappings that "all keys" may leave out, since a placeholder without a type stands for text without colons.
    with_colons: BTreeSet<(usize, Affected)>,
    /// The sums over `partial`.
    count: usize,
    bytes: usize,
    counts: BTreeMap<TableName, TableCounts>,
}

#[derive(Clone, Debug, Default)]
struct Selections {
    /// Each with whether it may be new.
    keys: BTreeMap<Vec<String>, bool>,
    tags: BTreeSet<String>,
    /// The keys and tags of pages that the rows may be behind.
    pages: BTreeMap<Affected, PageExemption>,
    bytes: usize,
}

impl Selections {
    fn len(&self) -> usize {
        self.keys.len() + self.tags.len() + self.pages.len()
    }

    fn add(&mut self, selection: Affected) {
        let before = self.len();
        let bytes = bytes_of(&selection);
        match selection {
            Affected::Key { parts, may_be_new } => *self.keys.entry(parts).or_default() |= may_be_new,
            Affected::Tag(tag) => _ = self.tags.insert(tag),
            Affected::Unless(inner, Exemption::Page(mut exemption)) => {
                if let Some(earlier) = self.pages.remove(&inner) {
                    exemption.intersect(earlier);
                }
                if exemption.row_tags.len() > ROW_TAGS_MAX {
                    // It spares no list from now on.
                    exemption = PageExemption {
                        edge_min: i128::MAX,
                        edge_max: i128::MIN,
                        row_tags: BTreeSet::new(),
                        ..exemption
                    };
                }
                self.pages.insert(*inner, exemption);
                // It may have added tags to an earlier one.
                self.bytes += bytes;
                return;
            }
            Affected::All | Affected::Unless(_, Exemption::Unlisted(_)) => unreachable!("these are not partial"),
        }
        self.bytes += if self.len() > before { bytes } else { 0 };
    }

    fn into_affected(self) -> impl Iterator<Item = Affected> {
        let keys = self.keys.into_iter().map(|(parts, may_be_new)| Affected::Key { parts, may_be_new });
        let pages = self.pages.into_iter().map(|(inner, it)| Affected::Unless(Box::new(inner), Exemption::Page(it)));
        keys.chain(self.tags.into_iter().map(Affected::Tag)).chain(pages)
    }
}

fn bytes_of(selection: &Affected) -> usize {
    match selection {
        Affected::Key { parts, .. } => OVERHEAD + parts.iter().map(|part| OVERHEAD + part.len()).sum::<usize>(),
        Affected::Tag(tag) => OVERHEAD + tag.len(),
        Affected::Unless(inner, exemption) => bytes_of(inner) + exemption.bytes(),
        Affected::All => OVERHEAD,
    }
}

fn has_colon(selection: &Affected) -> bool {
    bytes_of(selection) <= COLON_KEY_BYTES_MAX
        && matches!(selection, Affected::Key { parts, .. } if parts.iter().any(|part| part.contains(':')))
}

/// `None` for all keys.
fn digest_of(selection: &Affected) -> Option<u32> {
    match selection {
        Affected::Key { parts, .. } => Some(digest_of_key(parts)),
        Affected::Tag(tag) => Some(digest_of_tag(tag)),
        Affected::Unless(inner, _) => digest_of(inner),
        Affected::All => None,
    }
}

impl Effects {
    /// Adds the keys of a row's old and new values. A row that does not have the catalog's columns affects all keys of
    /// its table's dependents.
    pub fn add_row(&mut self, plan: &Plan, change: &RowChange) {
        let Some(table) = plan.watched(&change.table) else {
            // A publication may have other tables, too.
            return;
        };
        let row = table.row(change);
        let mut affected = Vec::new();
        let mut invalidations = 0;
        for watch in &table.watches {
            let may_add_colons = plan.is_mapping(watch.dependent) && self.with_colons.len() < COLON_KEYS_MAX;
            if self.whole.contains_key(&watch.dependent) && !may_add_colons {
                continue;
            }
            if plan.is_mapping(watch.dependent) {
                self.mappings.insert(watch.dependent);
            }
            match &row {
                Some(row) => watch.affected(plan.dialect, row, &mut affected),
                None => affected.push(Affected::All),
            }
            for selection in affected.drain(..) {
                if may_add_colons && has_colon(&selection) {
                    self.with_colons.insert((watch.dependent, selection.clone()));
                }
                invalidations += u64::from(match selection {
                    Affected::All => self.add_all(watch.dependent, WideCause::Row(TableName::clone(&change.table))),
                    selection => self.add(watch.dependent, selection),
                });
            }
        }
        self.count_for(&change.table, TableCounts { rows: 1, invalidations });
    }

    /// Notes that any row of a table may have changed, or any result of a view or function.
    pub fn add_table(&mut self, plan: &Plan, name: &TableName) {
        if plan.dialect == Dialect::Sqlite {
            self.add_everything(plan);
            return;
        }
        let invalidations =
            plan.users_of(name).map(|it| u64::from(self.add_all(it, WideCause::Table(name.clone())))).sum();
        if plan.watched(name).is_some() {
            self.count_for(name, TableCounts { rows: 0, invalidations });
        }
    }

    /// Notes that any row of any table may have changed.
    pub fn add_everything(&mut self, plan: &Plan) {
        for dependent in 0..plan.dependent_count() {
            self.add_all(dependent, WideCause::Anything);
        }
    }

    /// Adds the selections and the counts of other changes.
    pub fn merge(&mut self, mut other: Effects) {
        for (table, counts) in std::mem::take(&mut other.counts) {
            self.count_for(&table, counts);
        }
        for (dependent, cause) in std::mem::take(&mut other.whole) {
            self.add_all(dependent, cause);
        }
        self.mappings.append(&mut other.mappings);
        let room = COLON_KEYS_MAX.saturating_sub(self.with_colons.len());
        self.with_colons.extend(std::mem::take(&mut other.with_colons).into_iter().take(room));
        for (dependent, digests) in std::mem::take(&mut other.digests) {
            self.add_digests(dependent, digests);
        }
        for (dependent, selection) in other.into_affected() {
            self.add(dependent, selection);
        }
    }

    /// Whether no key is affected. There may be counts all the same.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of selections.
    pub fn len(&self) -> usize {
        self.whole.len() + self.count + self.digest_count
    }

    /// About the memory that the selections take.
    pub fn bytes(&self) -> usize {
        self.bytes + self.whole.len() * OVERHEAD + self.digest_count * size_of::<u32>()
    }

    /// By the table that the log names. Tables without dependents are left out.
    pub fn counts(&self) -> &BTreeMap<TableName, TableCounts> {
        &self.counts
    }

    /// The dependents of which all keys are affected, each with the first cause.
    pub fn wide_causes(&self) -> &BTreeMap<usize, WideCause> {
        &self.whole
    }

    /// Each selection once, with the place of its dependent.
    pub fn into_affected(self) -> Vec<(usize, Affected)> {
        let mut all: Vec<_> = self.whole.keys().map(|dependent| (*dependent, Affected::All)).collect();
        all.extend(self.with_colons.into_iter().filter(|(dependent, _)| self.whole.contains_key(dependent)));
        for (dependent, selections) in self.partial {
            all.extend(selections.into_affected().map(|selection| (dependent, selection)));
        }
        for (dependent, digests) in self.digests {
            let mut digests = Vec::from_iter(digests);
            digests.sort_unstable();
            all.push((dependent, Affected::Unless(Box::new(Affected::All), Exemption::Unlisted(digests))));
        }
        all
    }

    fn count_for(&mut self, table: &TableName, more: TableCounts) {
        if let Some(counts) = self.counts.get_mut(table) {
            counts.rows += more.rows;
            counts.invalidations += more.invalidations;
        } else {
            self.counts.insert(table.clone(), more);
        }
    }

    /// Returns whether the selection is new.
    fn add(&mut self, dependent: usize, selection: Affected) -> bool {
        if self.whole.contains_key(&dependent) {
            return false;
        }
        if selection == Affected::All {
            return self.add_all(dependent, WideCause::Anything);
        }
        if self.digests.contains_key(&dependent) {
            return self.add_as_digests(dependent, [selection]);
        }
        let own = self.partial.entry(dependent).or_default();
        let count = own.len();
        let bytes = own.bytes;
        own.add(selection);
        let is_new = own.len() > count;
        self.count += own.len() - count;
        self.bytes += own.bytes - bytes;
        while (self.count > SELECTIONS_MAX || self.bytes > BYTES_MAX)
            && let Some(largest) = self.partial.iter().max_by_key(|(_, it)| it.bytes).map(|(dependent, _)| *dependent)
        {
            let selections = self.take_partial(largest);
            self.add_as_digests(largest, selections.into_affected());
        }
        is_new
    }

    /// Returns whether any is new.
    fn add_as_digests(&mut self, dependent: usize, selections: impl IntoIterator<Item = Affected>) -> bool {
        match selections.into_iter().map(|selection| digest_of(&selection)).collect::<Option<Vec<u32>>>() {
            Some(digests) => self.add_digests(dependent, digests),
            None => self.add_all(dependent, WideCause::TooManyKeys),
        }
    }

    /// Returns whether any is new.
    fn add_digests(&mut self, dependent: usize, digests: impl IntoIterator<Item = u32>) -> bool {
        if self.mappings.contains(&dependent) || self.whole.contains_key(&dependent) {
            return self.add_all(dependent, WideCause::TooManyKeys);
        }
        let own = self.digests.entry(dependent).or_default();
        let before = own.len();
        own.extend(digests);
        let added = own.len() - before;
        self.digest_count += added;
        while self.digest_count > DIGESTS_MAX
            && let Some(largest) = self.digests.iter().max_by_key(|(_, it)| it.len()).map(|(dependent, _)| *dependent)
        {
            self.add_all(largest, WideCause::TooManyKeys);
        }
        added > 0
    }

    fn take_partial(&mut self, dependent: usize) -> Selections {
        let taken = self.partial.remove(&dependent).unwrap_or_default();
        self.count -= taken.len();
        self.bytes -= taken.bytes;
        taken
    }

    fn add_all(&mut self, dependent: usize, cause: WideCause) -> bool {
        self.take_partial(dependent);
        self.digest_count -= self.digests.remove(&dependent).map_or(0, |digests| digests.len());
        let is_new = !self.whole.contains_key(&dependent);
        self.whole.entry(dependent).or_insert(cause);
        is_new
    }
}
