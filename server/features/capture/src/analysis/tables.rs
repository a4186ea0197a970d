//! The items of `FROM`: tables, views, `WITH` queries, subqueries, functions and joins.

use super::scope::{Field, Fields, Merging, Scope, Source, all_fields};
use super::{Analyzer, TableRead, find_relation, is_same_in_any_case, parse, unparsable};
use crate::catalog::{Function, RelationKind, RowSecurity, TableName};
use sqlparser::ast::{JoinConstraint, JoinOperator, TableFactor, TableWithJoins};
use std::collections::BTreeSet;

/// The sides of a join that lose the rows without a match.
#[derive(Clone, Copy)]
struct Filtered {
    left: bool,
    right: bool,
}

impl Analyzer<'_> {
    /// Appends the sources of one item of `FROM`.
    pub(super) fn joins(&mut self, item: &TableWithJoins, sources: &mut Vec<Source>, outer: &Scope<'_>) {
        let first = sources.len();
        self.factor(&item.relation, sources, outer);
        for join in &item.joins {
            let middle = sources.len() - first;
            self.factor(&join.relation, sources, outer);
            let joined = &mut sources[first..];
            let (constraint, filtered) = match &join.join_operator {
                JoinOperator::Join(on)
                | JoinOperator::Inner(on)
                | JoinOperator::CrossJoin(on)
                | JoinOperator::StraightJoin(on) => (on, Filtered { left: true, right: true }),
                JoinOperator::Left(on) | JoinOperator::LeftOuter(on) => (on, Filtered { left: false, right: true }),
                JoinOperator::Right(on) | JoinOperator::RightOuter(on) => (on, Filtered { left: true, right: false }),
                JoinOperator::FullOuter(on) => (on, Filtered { left: false, right: false }),
                _ => {
                    self.doubt("it has a kind of join that is not understood".to_owned());
                    continue;
                }
            };
            match constraint {
                JoinConstraint::On(condition) => {
                    let start = if filtered.left { 0 } else { middle };
                    let end = if filtered.right { joined.len() } else { middle };
                    self.condition(condition, &Scope::inside(outer, joined), &(start..end));
                }
                JoinConstraint::Using(names) | JoinConstraint::UsingAlias(names, _) => {
                    for name in names {
                        let name = self.path(name).pop().unwrap_or_default();
                        self.merge(&name, joined, middle, filtered);
                    }
                }
                JoinConstraint::Natural => self.join_naturally(joined, middle, filtered),
                JoinConstraint::None => {}
            }
            for (at, source) in joined.iter_mut().enumerate() {
                source.is_nullable |= if at < middle { !filtered.right } else { !filtered.left };
            }
            if let JoinConstraint::UsingAlias(_, alias) = constraint {
                sources.push(Source { name: Some(self.name(alias)), columns: Fields::unknown(), ..Source::default() });
            }
        }
    }

    fn join_naturally(&mut self, joined: &mut [Source], middle: usize, filtered: Filtered) {
        let left = all_fields(&joined[..middle]);
        let right = all_fields(&joined[middle..]);
        // Which names the sides share is not certain with unknown columns, or with invisible ones in MySQL.
        let is_vague = |side: &Fields| side.is_open || side.fields.iter().any(|it| it.name.is_none());
        if self.is_mysql() || is_vague(&left) || is_vague(&right) {
            for field in joined.iter_mut().flat_map(|it| &mut it.columns.fields) {
                self.read(field);
                if field.merging == Merging::Kept && !self.is_mysql() {
                    field.merging = Merging::Mixed;
                }
            }
            return;
        }
        for name in left.fields.iter().filter_map(|it| it.name.as_deref()) {
            if right.fields.iter().any(|it| self.is_named(it, name)) {
                self.merge(name, joined, middle, filtered);
            }
        }
    }

    /// Joins on the columns with this name, which become one.
    fn merge(&mut self, name: &str, joined: &mut [Source], middle: usize, filtered: Filtered) {
        let mut matches: Vec<(bool, &mut Field)> = Vec::new();
        for (at, source) in joined.iter_mut().enumerate() {
            for field in &mut source.columns.fields {
                if field.merging != Merging::Hidden && self.is_named(field, name) {
                    self.read(field);
                    matches.push((at < middle, field));
                }
            }
        }
        if let [(true, left), (false, right)] = &mut matches[..]
            && left.merging == Merging::Kept
            && right.merging == Merging::Kept
            && let Some((left_node, right_node)) = left.node.zip(right.node)
        {
            if filtered.left {
                self.add_equality(left_node, right_node);
            }
            if filtered.right {
                self.add_equality(right_node, left_node);
            }
            if self.compare_alike(left_node, right_node) && (filtered.left || filtered.right) {
                let hidden = if filtered.right { right } else { left };
                hidden.merging = Merging::Hidden;
                return;
            }
        }
        for (_, field) in matches {
            field.merging = Merging::Mixed;
        }
    }

    fn factor(&mut self, factor: &TableFactor, sources: &mut Vec<Source>, outer: &Scope<'_>) {
        let first_read = self.found.reads.len();
        let unknown = |name: Option<String>| Source { name, columns: Fields::unknown(), ..Source::default() };
        let (mut source, alias) = match factor {
            TableFactor::Table { name, alias, args: None, sample, version, .. } => {
                let mut source = self.named(&self.path(name), outer);
                // Which rows a sample has depends on where they are stored.
                if sample.is_some() || version.is_some() {
                    self.walk(sample, outer);
                    self.read_everything_since(first_read);
                    source.columns = Fields::unknown();
                }
                (source, alias)
            }
            TableFactor::Table { name, alias, args: Some(arguments), .. } => {
                let lateral = Scope::inside(outer, sources);
                self.call(name, &arguments.args, &lateral);
                self.walk(&arguments.args, &lateral);
                (unknown(self.path(name).pop()), alias)
            }
            TableFactor::Function { name, args, alias, .. } => {
                let lateral = Scope::inside(outer, sources);
                self.call(name, args, &lateral);
                self.walk(args, &lateral);
                (unknown(self.path(name).pop()), alias)
            }
            TableFactor::UNNEST { alias, .. }
            | TableFactor::JsonTable { alias, .. }
            | TableFactor::XmlTable { alias, .. } => {
                self.walk(factor, &Scope::inside(outer, sources));
                (unknown(None), alias)
            }
            TableFactor::Derived { lateral, subquery, alias, sample: None } => {
                let visible: &[Source] = if *lateral { sources.as_slice() } else { &[] };
                let columns = self.query(subquery, &Scope::inside(outer, visible));
                (Source { columns, ..Source::default() }, alias)
            }
            TableFactor::NestedJoin { table_with_joins, alias } => {
                let first = sources.len();
                self.joins(table_with_joins, sources, outer);
                if alias.is_none() {
                    return;
                }
                let inner = sources.split_off(first);
                let is_nullable = inner.iter().any(|source| source.is_nullable);
                (Source { columns: all_fields(&inner), is_nullable, ..Source::default() }, alias)
            }
            _ => {
                self.doubt("its FROM has an item that is not understood".to_owned());
                (unknown(None), &None)
            }
        };
        if let Some(alias) = alias {
            source.schema = None;
            source.name = Some(self.name(&alias.name));
            source.columns = self.rename_by(source.columns, alias);
        }
        source.reads = first_read..self.found.reads.len();
        sources.push(source);
    }

    /// The `WITH` query, table or view with a name.
    pub(super) fn named(&mut self, path: &[String], scope: &Scope<'_>) -> Source {
        let Some((name, qualifier)) = path.split_last() else { return Source::default() };
        self.found.names.insert(name.clone());
        let table = find_relation(self.catalog, qualifier.last().map(String::as_str), name);
        let mut source = Source { name: Some(name.clone()), columns: Fields::unknown(), ..Source::default() };
        if qualifier.is_empty()
            && let Some(columns) = self.cte(name, scope, table.is_some())
        {
            source.columns = columns;
        } else if let Some(table) = table {
            source.schema = Some(table.schema.clone());
            source.columns = self.relation(table);
        } else if self.outline.is_none() {
            self.doubt(format!("the catalog has no table {}", path.join(".")));
            // The parser takes these keywords for names.
            if !["dual", "only"].iter().any(|keyword| name.eq_ignore_ascii_case(keyword)) {
                self.found.unknown.insert(path.join("."));
            }
        }
        source
    }

    fn cte(&mut self, name: &str, scope: &Scope<'_>, is_also_table: bool) -> Option<Fields> {
        let (level, at) = scope.levels().find_map(|level| {
            let at = level.ctes.iter().position(|cte| {
                let own = self.name(&cte.alias.name);
                own == name || (self.is_mysql() && is_same_in_any_case(&own, name))
            })?;
            Some((level, at))
        })?;
        let cte = &level.ctes[at];
        // MySQL and MariaDB differ in which of the two they take.
        if self.is_mysql() && is_also_table && (level.is_recursive || cte.alias.name.value != name) {
            self.doubt(format!("{name} is both a table and a WITH query"));
        }
        let address = std::ptr::from_ref(cte).addr();
        if self.open_ctes.contains(&address) {
            return Some(Fields::unknown());
        }
        let visible = if level.is_recursive { level.ctes } else { &level.ctes[..at] };
        self.open_ctes.push(address);
        let mut columns = self.query(&cte.query, &Scope { ctes: visible, ..level });
        self.open_ctes.pop();
        // Rows that a condition on the result removes may have led to others.
        if level.is_recursive {
            for field in &mut columns.fields {
                self.read(field);
                field.node = None;
            }
        }
        Some(self.rename_by(columns, &cte.alias))
    }

    /// The columns of a table or view of the catalog.
    pub(super) fn relation(&mut self, name: &TableName) -> Fields {
        let catalog = self.catalog;
        let Some(relation) = catalog.relations.get(name) else { return Fields::unknown() };
        let is_guarded = match &relation.kind {
            RelationKind::Table => false,
            RelationKind::Guarded(security) if security.is_bypassed && self.open_views == 0 => false,
            RelationKind::Guarded(security) => {
                self.read_policies(name, security);
                true
            }
            RelationKind::HiddenView(reason) => {
                self.found.views.insert(name.clone());
                self.doubt(format!("{name} is {reason}"));
                return Fields::unknown();
            }
            RelationKind::Materialized | RelationKind::Unlogged(_) => {
                self.found.views.insert(name.clone());
                return Fields::unknown();
            }
            RelationKind::View(sql) => {
                self.found.views.insert(name.clone());
                self.open_views += 1;
                self.has_backslash |= sql.contains('\\');
                let columns = match parse(self.dialect, sql) {
                    Ok(query) => self.query(&query, &Scope::default()),
                    Err(error) => {
                        self.doubt(unparsable(&format!("the view {name}"), &error));
                        Fields::unknown()
                    }
                };
                self.open_views -= 1;
                // The catalog may leave out columns that the user cannot read.
                if columns.fields.len() != relation.columns.len() {
                    self.read_all(&columns.fields);
                    return Fields::unknown();
                }
                return self.rename(columns, relation.columns.iter().map(|it| it.name.clone()).collect());
            }
        };
        let read = self.found.reads.len();
        let columns = (!is_guarded).then(BTreeSet::new);
        let is_private = is_guarded && self.open_views > 0;
        self.found.reads.push(TableRead { is_private, ..TableRead::of(name, columns) });
        let mut fields = Vec::new();
        for column in &relation.columns {
            let place = Some((read, column.name.clone()));
            // The log may not have the values of a generated column.
            let bindable = place.clone().filter(|_| !column.is_generated);
            let node = Some(self.add_node(column.equality, bindable));
            fields.push(Field { name: Some(column.name.clone()), node, column: place, merging: Merging::Kept });
        }
        Fields { fields, ..Fields::default() }
    }

    /// A policy only leaves out rows, depending on their own columns and on whatever else it reads.
    fn read_policies(&mut self, table: &TableName, security: &RowSecurity) {
        if self.open_policies.contains(table) {
            return;
        }
        self.open_policies.push(table.clone());
        let first_read = self.found.reads.len();
        for name in &security.relations {
            self.found.names.insert(name.name.clone());
            if !self.catalog.relations.contains_key(name) {
                self.found.unknown.insert(name.to_string());
            }
            self.relation(name);
        }
        self.read_everything_since(first_read);
        for name in &security.functions {
            self.found.names.insert(name.clone());
            if self.catalog.functions.get(&name.to_lowercase()) != Some(&Function::Pure) {
                self.doubt_call(&format!("function {name} in a policy of {table}"));
            }
        }
        self.open_policies.pop();
    }
}
