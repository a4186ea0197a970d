//! Collects the keys that changes affect, in bounded memory.

use crate::catalog::{Dialect, TableName};
use crate::dependent::Affected;
use crate::plan::Plan;
use crate::row_change::RowChange;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Beyond either limit, the dependent with the most bytes has all its keys selected instead.
const SELECTIONS_MAX: usize = 32_768;
const BYTES_MAX: usize = 4 << 20;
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

/// The keys that some changes affect. It takes about 4 MiB at most, however many they are.
#[derive(Clone, Debug, Default)]
pub struct Effects {
    /// The dependents of which all keys are affected. They are not in `partial`.
    whole: BTreeMap<usize, WideCause>,
    partial: BTreeMap<usize, Selections>,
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
    bytes: usize,
}

impl Selections {
    fn into_affected(self) -> impl Iterator<Item = Affected> {
        let keys = self.keys.into_iter().map(|(parts, may_be_new)| Affected::Key { parts, may_be_new });
        keys.chain(self.tags.into_iter().map(Affected::Tag))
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
            if self.whole.contains_key(&watch.dependent) {
                continue;
            }
            match &row {
                Some(row) => watch.affected(plan.dialect, row, &mut affected),
                None => affected.push(Affected::All),
            }
            for selection in affected.drain(..) {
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
        self.whole.len() + self.count
    }

    /// About the memory that the selections take.
    pub fn bytes(&self) -> usize {
        self.bytes + self.whole.len() * OVERHEAD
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
        let mut all: Vec<_> = self.whole.into_keys().map(|dependent| (dependent, Affected::All)).collect();
        for (dependent, selections) in self.partial {
            all.extend(selections.into_affected().map(|selection| (dependent, selection)));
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
        let own = self.partial.entry(dependent).or_default();
        let (is_new, bytes) = match selection {
            Affected::All => return self.add_all(dependent, WideCause::Anything),
            Affected::Key { parts, may_be_new } => {
                let bytes = OVERHEAD + parts.iter().map(|part| OVERHEAD + part.len()).sum::<usize>();
                let before = own.keys.len();
                *own.keys.entry(parts).or_default() |= may_be_new;
                (own.keys.len() > before, bytes)
            }
            Affected::Tag(tag) => {
                let bytes = OVERHEAD + tag.len();
                (own.tags.insert(tag), bytes)
            }
        };
        if is_new {
            own.bytes += bytes;
            self.bytes += bytes;
            self.count += 1;
        }
        while (self.count > SELECTIONS_MAX || self.bytes > BYTES_MAX)
            && let Some(largest) = self.partial.iter().max_by_key(|(_, it)| it.bytes).map(|(dependent, _)| *dependent)
        {
            self.add_all(largest, WideCause::TooManyKeys);
        }
        is_new
    }

    fn add_all(&mut self, dependent: usize, cause: WideCause) -> bool {
        if let Some(replaced) = self.partial.remove(&dependent) {
            self.count -= replaced.keys.len() + replaced.tags.len();
            self.bytes -= replaced.bytes;
        }
        let is_new = !self.whole.contains_key(&dependent);
        self.whole.entry(dependent).or_insert(cause);
        is_new
    }
}
