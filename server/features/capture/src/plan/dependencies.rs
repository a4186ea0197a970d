//! What one dependent depends on: what its queries read, what its settings name, and the partitions and cascades of
//! those.

use super::value_sets::{self, ValueSet};
use crate::analysis::{
    Analysis, Binding, CaseCalls, QueryRole, TableRead, analyze, analyze_relation, find_relation, is_same_in_any_case,
};
use crate::catalog::{Catalog, Column, Dialect, ForeignKey, Relation, RelationKind, Spelling, TableName, words};
use crate::comparison::always_narrows;
use crate::dependent::{Dependent, Mapping, PartKind, Query};
use crate::page::Page;
use crate::problem::Problem;
use std::collections::{BTreeMap, BTreeSet};

/// About how many rows a key has room for among its tags.
pub(super) const RECORDED_ROWS: u64 = 50;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dependencies {
    pub(super) is_mapping: bool,
    pub(super) part_names: Vec<String>,
    pub(super) part_kinds: Vec<PartKind>,
    /// For the placeholders of a mapping, as far as the catalog has their columns.
    pub(super) spellings: Vec<Spelling>,
    pub(super) reads: Vec<TableRead>,
    /// What loads record, in the order of the numbers in tags.
    pub(super) value_sets: Vec<ValueSet>,
    /// The tables that the setting `tables` stands for.
    pub(super) declared: BTreeSet<TableName>,
    /// The foreign keys by which a change may silently reach a table that is read, each with its own table.
    pub(super) cascades: Vec<(TableName, ForeignKey)>,
    /// All tables and views that are involved, as the catalog has them.
    pub(super) relations: BTreeMap<TableName, Relation>,
    /// See [`Plan::names`](super::Plan::names).
    pub(super) names: BTreeSet<String>,
    /// The version of each function, type and operator that is involved.
    pub(super) definitions: BTreeMap<String, String>,
    pub(super) unstable_call: Option<String>,
    /// What the analysis cannot see through.
    pub(super) doubts: BTreeSet<String>,
    /// Those of the doubts that are about a function or an operator.
    pub(super) calls: BTreeSet<String>,
    /// Whether the removal of a row may bring a key into being.
    pub(super) is_complex: bool,
    /// Whether a value may come from many rows of a table, as a list or a count does.
    pub(super) has_many_rows: bool,
    pub(super) problem: Option<Problem>,
}

impl Dependencies {
    pub(super) fn new(dialect: Dialect, catalog: &Catalog, dependent: &Dependent) -> Dependencies {
        let mut found = Dependencies::default();
        if dialect == Dialect::Sqlite {
            if let Dependent::Mapping(mapping) = dependent {
                // Every commit counts, so an unknown table is no problem.
                let _ = found.add_mapping(catalog, mapping);
            }
            return Dependencies { spellings: found.spellings, ..Dependencies::default() };
        }
        let outcome = match dependent {
            Dependent::Query(query) => found.add_query(dialect, catalog, query),
            Dependent::Mapping(mapping) => found.add_mapping(catalog, mapping),
        };
        found.add_cascades(catalog);
        found.add_definitions(catalog);
        found.value_sets = value_sets::all(&found);
        let unseen = found.relations.iter().find_map(|(name, relation)| match &relation.kind {
            RelationKind::Unlogged(reason) => {
                Some(Problem::NotLogged { table: name.to_string(), reason: reason.clone() })
            }
            _ => relation.gap.clone().map(Problem::Gap),
        });
        found.problem = unseen.or(outcome.err());
        found
    }

    pub(super) fn names_new_keys(&self, dialect: Dialect) -> bool {
        // With several parts, a row that does not tell one of them selects a tag.
        let is_told = |read: &TableRead, binding: &Binding| {
            self.family(&read.table).iter().filter(|(_, it)| it.children.is_empty()).all(|(_, relation)| {
                relation.columns.iter().any(|column| {
                    column.name == binding.column
                        && (relation.logs_old_rows || column.is_in_identity)
                        && always_narrows(dialect, self.part_kinds[binding.part], binding.equality(column.equality))
                })
            })
        };
        if self.is_complex && !self.value_sets.is_empty() {
            return false;
        }
        self.is_mapping
            || self.part_kinds.len() == 1
            || self.reads.iter().filter(|read| !read.bindings.is_empty()).all(|read| {
                let has = |part: usize| read.bindings.iter().any(|it| it.part == part && is_told(read, it));
                (0..self.part_kinds.len()).all(has)
            })
    }

    /// The tables of an occurrence whose log lacks the old value of a column that narrows it.
    pub(super) fn tables_lacking_old_values(&self, read: &TableRead) -> impl Iterator<Item = &TableName> {
        let is_lacking = |it: &Column| {
            !it.is_in_identity && !it.is_generated && read.narrowing_columns().any(|name| *name == it.name)
        };
        let family = self.family(&read.table).into_iter();
        family.filter(move |(_, it)| it.children.is_empty() && it.columns.iter().any(is_lacking)).map(|(name, _)| name)
    }

    /// Whether only the old values of an occurrence's rows would narrow its changes well.
    pub(super) fn needs_old_rows(&self, dialect: Dialect, read: &TableRead) -> bool {
        let is_short =
            |page: &Page| page.order[0].has_rank(dialect) && page.rows.is_some_and(|rows| rows <= RECORDED_ROWS);
        let has_few_rows = read.page.as_deref().map_or(!self.has_many_rows, is_short);
        self.tables_lacking_old_values(read).next().is_some()
            && !(has_few_rows && ValueSet::of_rows(self, read).is_some())
    }

    /// The columns of tables that are read, and all those of views.
    pub(super) fn read_columns(&self) -> impl Iterator<Item = &Column> {
        let of_tables = self.reads.iter().flat_map(|read| {
            let columns = self.family(&read.table).into_iter().flat_map(|(_, relation)| &relation.columns);
            columns.filter(|column| read.columns.as_ref().is_none_or(|names| names.contains(&column.name)))
        });
        let views =
            self.relations.values().filter(|it| !matches!(it.kind, RelationKind::Table | RelationKind::Guarded(_)));
        of_tables.chain(views.flat_map(|view| &view.columns))
    }

    /// Follows the names in the texts that are involved through the catalog's definitions.
    fn add_definitions(&mut self, catalog: &Catalog) {
        let mut open: Vec<String> = std::mem::take(&mut self.names).into_iter().collect();
        open.extend(self.read_columns().flat_map(|column| words(&column.definition)));
        for relation in self.relations.values() {
            if let RelationKind::View(sql) = &relation.kind {
                open.extend(words(sql));
            }
        }
        while let Some(name) = open.pop() {
            if let Some(definition) = catalog.definitions.get(&name.to_lowercase())
                && self.definitions.insert(name.to_lowercase(), definition.version.clone()).is_none()
            {
                open.extend(definition.mentions.iter().cloned());
            }
            self.names.insert(name);
        }
    }

    /// A table with its partitions and heirs, as far as they are involved.
    pub(super) fn family(&self, table: &TableName) -> Vec<(&TableName, &Relation)> {
        family(&self.relations, table)
    }

    fn add_query(&mut self, dialect: Dialect, catalog: &Catalog, query: &Query) -> Result<(), Problem> {
        self.part_names = query.parts.iter().map(|(name, _)| name.clone()).collect();
        self.part_kinds = query.parts.iter().map(|(_, kind)| *kind).collect();
        self.names.extend(query.tables.iter().flat_map(|text| spellings_of(text)));
        let mut unknown = BTreeSet::new();
        self.has_many_rows = query.is_list;
        let role = if query.bulk.is_some() { QueryRole::Single } else { QueryRole::Alone };
        for (sql, role) in [(Some(&query.sql), role), (query.bulk.as_ref(), QueryRole::Bulk)] {
            if let Some(sql) = sql {
                self.names.extend(words(sql));
                let mut analysis = analyze(dialect, catalog, sql, &self.part_kinds, role);
                self.has_many_rows |= analysis.has_aggregate || analysis.is_complex;
                unknown.append(&mut analysis.unknown);
                self.is_complex |= analysis.is_complex || analysis.reads.len() > 1;
                self.add_analysis(catalog, analysis);
            }
        }
        // A view that hides tables itself cannot stand for those that the query hides.
        let mut is_settled = false;
        for text in &query.tables {
            let (name, relation) = find_named(catalog, text)?;
            let mut analysis = analyze_relation(dialect, catalog, name);
            unknown.append(&mut analysis.unknown);
            is_settled |= analysis.doubts.is_empty() || matches!(relation.kind, RelationKind::Guarded(_));
            self.declared.extend(analysis.reads.iter().map(|it| it.table.clone()));
            self.add_analysis(catalog, analysis);
        }
        if let Some(table) = unknown.pop_first() {
            return Err(Problem::UnknownTable(table));
        }
        if is_settled {
            return Ok(());
        }
        match (self.doubts.difference(&self.calls).next(), self.calls.first()) {
            (Some(doubt), _) => Err(Problem::HiddenTables(doubt.clone())),
            (None, Some(call)) if !query.has_pure_calls => Err(Problem::UnknownCall(call.clone())),
            _ => Ok(()),
        }
    }

    fn add_analysis(&mut self, catalog: &Catalog, analysis: Analysis) {
        self.doubts.extend(analysis.doubts);
        self.calls.extend(analysis.calls);
        self.names.extend(analysis.names);
        self.unstable_call = self.unstable_call.take().or(analysis.unstable_call);
        for view in &analysis.views {
            self.add_relations(catalog, view);
        }
        for read in analysis.reads {
            self.add_relations(catalog, &read.table);
            let has_same_rows =
                |it: &&mut TableRead| TableRead { columns: read.columns.clone(), ..(**it).clone() } == read;
            match self.reads.iter_mut().find(has_same_rows) {
                Some(same) => {
                    same.columns = same.columns.take().zip(read.columns).map(|(left, right)| &left | &right);
                }
                None => self.reads.push(read),
            }
        }
    }

    fn add_relations(&mut self, catalog: &Catalog, table: &TableName) {
        for (name, relation) in family(&catalog.relations, table) {
            self.relations.entry(name.clone()).or_insert_with(|| relation.clone());
        }
    }

    fn add_mapping(&mut self, catalog: &Catalog, mapping: &Mapping) -> Result<(), Problem> {
        self.is_mapping = true;
        self.part_names.clone_from(&mapping.placeholders);
        self.part_kinds = vec![PartKind::Text; mapping.placeholders.len()];
        self.names.extend(spellings_of(&mapping.table));
        let (table, relation) = find_named(catalog, &mapping.table)?;
        self.add_relations(catalog, table);
        if !matches!(relation.kind, RelationKind::Table | RelationKind::Guarded(_)) {
            return Err(Problem::NotLogged { table: table.to_string(), reason: "a view".to_owned() });
        }
        let mut read = TableRead::of(table, None);
        let mut columns = BTreeSet::new();
        let mut has_generated = false;
        for (at, name) in mapping.placeholders.iter().chain(&mapping.columns).enumerate() {
            let exact = relation.columns.iter().find(|it| it.name == *name);
            let column = exact.or_else(|| relation.columns.iter().find(|it| is_same_in_any_case(&it.name, name)));
            let column =
                column.ok_or_else(|| Problem::UnknownColumn { table: table.to_string(), column: name.clone() })?;
            if at < mapping.placeholders.len() {
                read.bindings.insert(Binding { part: at, column: column.name.clone(), calls: CaseCalls::default() });
                self.spellings.push(column.spelling);
            }
            has_generated |= column.is_generated;
            columns.insert(column.name.clone());
        }
        if !mapping.columns.is_empty() && !has_generated {
            read.columns = Some(columns);
        }
        self.reads.push(read);
        Ok(())
    }

    /// A row that a cascade changes or deletes starts further cascades.
    fn add_cascades(&mut self, catalog: &Catalog) {
        let mut open: Vec<TableName> = self.reads.iter().map(|it| it.table.clone()).collect();
        let mut seen = BTreeSet::new();
        while let Some(table) = open.pop() {
            for (child, relation) in family(&catalog.relations, &table) {
                if !seen.insert(child) {
                    continue;
                }
                for key in &relation.silent_cascades {
                    self.add_relations(catalog, &key.parent);
                    self.cascades.push((child.clone(), key.clone()));
                    open.push(key.parent.clone());
                }
            }
        }
    }
}

fn family<'a>(relations: &'a BTreeMap<TableName, Relation>, table: &TableName) -> Vec<(&'a TableName, &'a Relation)> {
    let mut members = Vec::new();
    let mut seen = BTreeSet::new();
    let mut open: Vec<(&TableName, &Relation)> = relations.get_key_value(table).into_iter().collect();
    while let Some((name, relation)) = open.pop() {
        if seen.insert(name) {
            members.push((name, relation));
            open.extend(relation.children.iter().filter_map(|child| relations.get_key_value(child)));
        }
    }
    members
}

/// The names that [`find_named`] looks for.
fn spellings_of(text: &str) -> Vec<String> {
    let forms = [text.to_owned(), text.replace(['"', '`'], ""), text.to_ascii_lowercase()];
    forms.iter().filter_map(|it| Some(it.split_once('.')?.1.to_owned())).chain(forms.clone()).collect()
}

/// The relation that a setting names: as the catalog spells it, or else as SQL does.
fn find_named<'a>(catalog: &'a Catalog, text: &str) -> Result<(&'a TableName, &'a Relation), Problem> {
    let find = |text: &str| {
        let qualified = text.split_once('.').and_then(|(schema, name)| find_relation(catalog, Some(schema), name));
        qualified.or_else(|| find_relation(catalog, None, text))
    };
    let name = find(text).or_else(|| find(&text.replace(['"', '`'], ""))).or_else(|| find(&text.to_ascii_lowercase()));
    name.and_then(|name| catalog.relations.get_key_value(name)).ok_or_else(|| Problem::UnknownTable(text.to_owned()))
}
