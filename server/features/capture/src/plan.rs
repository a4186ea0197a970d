//! Relates dependents to the tables of one catalog.

mod dependencies;
mod explanation;
mod set_query;
mod value_sets;
mod version;
mod watch;

use crate::analysis::{QueryRole, analyze, parse, unparsable};
use crate::catalog::{Catalog, Dialect, Spelling, TableName};
use crate::dependent::{Dependent, Query};
use crate::problem::Problem;
use crate::read_set::ReadSetQuery;
use dependencies::Dependencies;
use std::collections::{BTreeSet, HashMap};
pub(crate) use watch::WatchedTable;

/// Refuses a query without `tables` that cannot be parsed, or that calls a function which is not built in. What only the
/// catalog shows is a [`Plan::problem`].
pub fn check_query(dialect: Dialect, query: &Query) -> Result<(), Problem> {
    if dialect == Dialect::Sqlite || !query.tables.is_empty() {
        return Ok(());
    }
    let kinds: Vec<_> = query.parts.iter().map(|(_, kind)| *kind).collect();
    for (subject, sql, role) in
        [("it", Some(&query.sql), QueryRole::Single), ("`bulk`", query.bulk.as_ref(), QueryRole::Bulk)]
    {
        let Some(sql) = sql else { continue };
        if let Err(error) = parse(dialect, sql) {
            return Err(Problem::HiddenTables(unparsable(subject, &error)));
        }
        if !query.has_pure_calls
            && let Some(call) = analyze(dialect, &Catalog::default(), sql, &kinds, role).calls.pop_first()
        {
            return Err(Problem::UnknownCall(call));
        }
    }
    Ok(())
}

/// What each dependent depends on, and for each table the dependents that its rows may affect.
#[derive(Clone, Debug)]
pub struct Plan {
    pub(crate) dialect: Dialect,
    dependents: Vec<Dependencies>,
    tables: BTreeSet<TableName>,
    watched: HashMap<TableName, WatchedTable>,
}

impl Plan {
    /// Analyses the dependents. All methods refer to one by its place in this list. With SQLite, each depends on
    /// everything.
    pub fn new(dialect: Dialect, catalog: &Catalog, dependents: &[Dependent]) -> Plan {
        let dependents: Vec<_> = dependents.iter().map(|it| Dependencies::new(dialect, catalog, it)).collect();
        let watched = watch::index(&dependents);
        Plan { dialect, dependents, tables: watched.keys().cloned().collect(), watched }
    }

    /// The tables whose changes matter, with all their partitions and the parents of silent cascades. It has no views.
    pub fn tables(&self) -> &BTreeSet<TableName> {
        &self.tables
    }

    /// All tables and views that a dependent involves.
    pub fn relations(&self) -> BTreeSet<&TableName> {
        self.dependents.iter().flat_map(|it| it.relations.keys()).collect()
    }

    /// The names, without schemas, of all relations and definitions that the plan would use if the catalog had them.
    pub fn names(&self) -> BTreeSet<String> {
        self.dependents.iter().flat_map(|it| &it.names).cloned().collect()
    }

    /// The tables whose log lacks the old value of a column that selects keys, where no read set may make up for that.
    pub fn tables_lacking_old_rows(&self) -> BTreeSet<TableName> {
        let mut tables = BTreeSet::new();
        for dependent in &self.dependents {
            for read in dependent.reads.iter().filter(|read| dependent.needs_old_rows(self.dialect, read)) {
                tables.extend(dependent.tables_lacking_old_values(read).cloned());
            }
        }
        tables
    }

    /// What the loads of a dependent have to record, if anything.
    pub fn read_set_query(&self, dependent: usize) -> Option<ReadSetQuery> {
        set_query::query(self.dialect, self.dependents.get(dependent)?)
    }

    /// How the placeholders of a mapping are written, as far as the catalog has their columns.
    pub fn spellings(&self, dependent: usize) -> &[Spelling] {
        self.dependents.get(dependent).map(|it| it.spellings.as_slice()).unwrap_or_default()
    }

    /// Sentences that say what the keys of a dependent depend on, why, and what would narrow that.
    pub fn explain(&self, dependent: usize) -> Vec<String> {
        self.dependents.get(dependent).map(|it| explanation::explain(self.dialect, it)).unwrap_or_default()
    }

    /// Sentences about what costs a dependent its hits or its freshness, each with the remedy.
    pub fn advice(&self, dependent: usize) -> Vec<String> {
        self.dependents.get(dependent).map(|it| explanation::advise(self.dialect, it)).unwrap_or_default()
    }

    /// Why some changes of a dependent would be missed.
    pub fn problem(&self, dependent: usize) -> Option<&Problem> {
        self.dependents.get(dependent)?.problem.as_ref()
    }

    /// Whether each row that may bring a new key gives that key with `may_be_new`, or all keys. Otherwise a tag may
    /// stand for new keys, too.
    pub fn names_new_keys(&self, dependent: usize) -> bool {
        self.dependents.get(dependent).is_some_and(|it| it.names_new_keys(self.dialect))
    }

    /// Differs between two catalogs if the results of a dependent may, although no row has changed.
    pub fn version(&self, dependent: usize) -> u64 {
        self.dependents.get(dependent).map_or(0, Dependencies::version)
    }

    /// The dependents that use a table, a view or a function.
    pub(crate) fn users_of(&self, name: &TableName) -> impl Iterator<Item = usize> {
        let function = name.name.to_lowercase();
        let uses = move |it: &Dependencies| it.relations.contains_key(name) || it.definitions.contains_key(&function);
        self.dependents.iter().enumerate().filter(move |(_, it)| uses(it)).map(|(dependent, _)| dependent)
    }

    pub(crate) fn is_mapping(&self, dependent: usize) -> bool {
        self.dependents[dependent].is_mapping
    }

    pub(crate) fn dependent_count(&self) -> usize {
        self.dependents.len()
    }

    pub(crate) fn watched(&self, table: &TableName) -> Option<&WatchedTable> {
        self.watched.get(table)
    }
}
