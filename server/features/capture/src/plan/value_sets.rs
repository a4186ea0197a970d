//! The sets of values that the loads of a dependent record. `read_set.rs` has the model.

use super::dependencies::Dependencies;
use crate::analysis::TableRead;
use crate::catalog::{Column, Equality};

/// The values of a column in the rows of an occurrence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ValueSet {
    pub(super) rows: TableRead,
    pub(super) column: String,
    pub(super) equality: Equality,
    /// Whether it has only the rank of the column in the last row of a page.
    pub(super) is_edge: bool,
}

impl ValueSet {
    /// The values that the joined column of an occurrence must have.
    pub(super) fn of_join(read: &TableRead) -> Option<ValueSet> {
        let join = read.join.as_ref()?;
        Some(ValueSet {
            rows: join.source.clone(),
            column: join.source_column.clone(),
            equality: join.equality,
            is_edge: false,
        })
    }

    /// The ids of the rows of an occurrence, if the log may not say whether a row was among them.
    pub(super) fn of_rows(of: &Dependencies, read: &TableRead) -> Option<ValueSet> {
        if of.is_mapping || read.is_private {
            return None;
        }
        let is_usable = |column: &&Column| column.is_in_identity && column.equality != Equality::Unknown;
        let id = match of.tables_lacking_old_values(read).next() {
            Some(table) => of.relations.get(table)?.columns.iter().rfind(is_usable)?,
            None if read.page.is_some() => of.relations.get(&read.table)?.key().rfind(is_usable)?,
            None => return None,
        };
        let rows = TableRead { columns: None, ..read.clone() };
        Some(ValueSet { rows, column: id.name.clone(), equality: id.equality, is_edge: false })
    }

    pub(super) fn of_edge(read: &TableRead) -> Option<ValueSet> {
        let column = read.page.as_ref()?.order[0].name.clone();
        let rows = TableRead { columns: None, ..read.clone() };
        Some(ValueSet { rows, column, equality: Equality::Integer, is_edge: true })
    }
}

/// Each set of a dependent once.
pub(super) fn all(of: &Dependencies) -> Vec<ValueSet> {
    let mut sets = Vec::new();
    for read in &of.reads {
        for set in [ValueSet::of_join(read), ValueSet::of_rows(of, read), ValueSet::of_edge(read)].into_iter().flatten()
        {
            if !sets.contains(&set) {
                sets.push(set);
            }
        }
    }
    sets
}
