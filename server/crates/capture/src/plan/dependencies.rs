//! What one dependent depends on: what its queries read, what its settings name, and the partitions and cascades of
//! those.

use crate::analysis::{Analysis, TableRead, analyze, analyze_relation, find_relation, is_same_in_any_case};
use crate::catalog::{Catalog, Dialect, ForeignKey, Relation, RelationKind, Spelling, TableName};
use crate::comparison::always_narrows;
use crate::dependent::{Dependent, Mapping, PartKind, Query};
use crate::part_tags::stable_hash;
use crate::problem::Problem;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Dependencies {
    pub(super) is_mapping: bool,
    pub(super) part_names: Vec<String>,
    pub(super) part_kinds: Vec<PartKind>,
    /// For the placeholders of a mapping, as far as the catalog has their columns.
    pub(super) spellings: Vec<Spelling>,
    pub(super) reads: Vec<TableRead>,
    /// The tables that the setting `tables` stands for.
    pub(super) declared: BTreeSet<TableName>,
    /// The foreign keys by which a change may silently reach a table that is read, each with its own table.
    pub(super) cascades: Vec<(TableName, ForeignKey)>,
    /// All tables and views that are involved, as the catalog has them.
    pub(super) relations: BTreeMap<TableName, Relation>,
    /// What the analysis cannot see through.
    pub(super) doubts: BTreeSet<String>,
    /// Those of the doubts that are about a function or an operator.
    pub(super) calls: BTreeSet<String>,
    /// Whether the removal of a row may bring a key into being.
    pub(super) is_complex: bool,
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
        found.problem = outcome.err();
        found.add_cascades(catalog);
        found
    }

    pub(super) fn names_new_keys(&self, dialect: Dialect) -> bool {
        // With several parts, a row that does not tell one of them selects a tag.
        let is_told = |read: &TableRead, part: usize, name: &str| {
            self.family(&read.table).iter().filter(|(_, it)| it.children.is_empty()).all(|(_, relation)| {
                relation.columns.iter().any(|column| {
                    column.name == name
                        && (relation.logs_old_rows || column.is_in_identity)
                        && always_narrows(dialect, self.part_kinds[part], column.equality)
                })
            })
        };
        self.is_mapping
            || self.part_kinds.len() == 1
            || self.reads.iter().filter(|read| !read.bindings.is_empty()).all(|read| {
                let has = |part: usize| read.bindings.iter().any(|(at, name)| *at == part && is_told(read, part, name));
                (0..self.part_kinds.len()).all(has)
            })
    }

    pub(super) fn version(&self) -> u64 {
        stable_hash(&format!("{self:?}"))
    }

    /// A table with its partitions and heirs, as far as they are involved.
    pub(super) fn family(&self, table: &TableName) -> Vec<(&TableName, &Relation)> {
        family(&self.relations, table)
    }

    fn add_query(&mut self, dialect: Dialect, catalog: &Catalog, query: &Query) -> Result<(), Problem> {
        self.part_names = query.parts.iter().map(|(name, _)| name.clone()).collect();
        self.part_kinds = query.parts.iter().map(|(_, kind)| *kind).collect();
        for (sql, is_bulk) in [(Some(&query.sql), false), (query.bulk.as_ref(), true)] {
            if let Some(sql) = sql {
                let analysis = analyze(dialect, catalog, sql, &self.part_kinds, is_bulk);
                self.is_complex |= analysis.is_complex || analysis.reads.len() > 1;
                self.add_analysis(catalog, analysis);
            }
        }
        // A view that hides tables itself cannot stand for those that the query hides.
        let mut is_settled = false;
        for text in &query.tables {
            let (name, relation) = find_named(catalog, text)?;
            if let RelationKind::Unlogged(reason) = &relation.kind {
                return Err(Problem::NotLogged { table: name.to_string(), reason: reason.clone() });
            }
            let analysis = analyze_relation(dialect, catalog, name);
            is_settled |= analysis.doubts.is_empty() || !matches!(relation.kind, RelationKind::View(_));
            self.declared.extend(analysis.reads.iter().map(|it| it.table.clone()));
            self.add_analysis(catalog, analysis);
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
        for view in &analysis.views {
            self.add_relations(catalog, view);
        }
        for read in analysis.reads {
            self.add_relations(catalog, &read.table);
            for (name, relation) in family(&catalog.relations, &read.table) {
                if let RelationKind::Unlogged(reason) = &relation.kind {
                    self.doubts.insert(format!("the log does not show the changes of {name} ({reason})"));
                }
            }
            match self.reads.iter_mut().find(|it| it.table == read.table && it.bindings == read.bindings) {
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
        let (table, relation) = find_named(catalog, &mapping.table)?;
        self.add_relations(catalog, table);
        for (name, relation) in family(&catalog.relations, table) {
            let reason = match &relation.kind {
                RelationKind::Table | RelationKind::Guarded(_) => continue,
                RelationKind::View(_) => "a view",
                RelationKind::Unlogged(reason) => reason.as_str(),
            };
            return Err(Problem::NotLogged { table: name.to_string(), reason: reason.to_owned() });
        }
        let mut read = TableRead { table: table.clone(), columns: None, bindings: BTreeSet::new() };
        let mut columns = BTreeSet::new();
        let mut has_generated = false;
        for (at, name) in mapping.placeholders.iter().chain(&mapping.columns).enumerate() {
            let exact = relation.columns.iter().find(|it| it.name == *name);
            let column = exact.or_else(|| relation.columns.iter().find(|it| is_same_in_any_case(&it.name, name)));
            let column =
                column.ok_or_else(|| Problem::UnknownColumn { table: table.to_string(), column: name.clone() })?;
            if at < mapping.placeholders.len() {
                read.bindings.insert((at, column.name.clone()));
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

/// The relation that a setting names: as the catalog spells it, or else as SQL does.
fn find_named<'a>(catalog: &'a Catalog, text: &str) -> Result<(&'a TableName, &'a Relation), Problem> {
    let find = |text: &str| {
        let qualified = text.split_once('.').and_then(|(schema, name)| find_relation(catalog, Some(schema), name));
        qualified.or_else(|| find_relation(catalog, None, text))
    };
    let name = find(text).or_else(|| find(&text.replace(['"', '`'], ""))).or_else(|| find(&text.to_ascii_lowercase()));
    name.and_then(|name| catalog.relations.get_key_value(name)).ok_or_else(|| Problem::UnknownTable(text.to_owned()))
}
