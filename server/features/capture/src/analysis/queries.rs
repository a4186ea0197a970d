//! Queries, set operations and `SELECT`, and the columns of their results.

use super::Analyzer;
use super::scope::{Field, Fields, Merging, Scope, Source, all_fields};
use sqlparser::ast::{
    Distinct, Expr, GroupByExpr, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, SetExpr, SetQuantifier,
};

/// The limits of the analysis. Views and `WITH` queries that use each other can multiply.
const DEPTH_MAX: usize = 32;
const QUERIES_MAX: usize = 1000;

/// A column of a result.
struct Output {
    field: Field,
    /// Whether it comes from the query's own `FROM`.
    is_own: bool,
}

impl Analyzer<'_> {
    /// Returns the columns of the result. The caller reads those that it uses.
    pub(super) fn query(&mut self, query: &Query, outer: &Scope<'_>) -> Fields {
        self.queries += 1;
        if self.depth >= DEPTH_MAX || self.queries > QUERIES_MAX {
            self.doubt("it has too many subqueries and views".to_owned());
            return Fields::unknown();
        }
        if !query.pipe_operators.is_empty() {
            self.doubt("it has the operator |>".to_owned());
        }
        self.depth += 1;
        let mut scope = Scope::inside(outer, &[]);
        if let Some(with) = &query.with {
            self.note_unsupported_syntax();
            scope.ctes = &with.cte_tables;
            scope.is_recursive = with.recursive;
        }
        let first_read = self.found.reads.len();
        let outputs = match &*query.body {
            SetExpr::Select(select) => self.select(select, Some(query), &scope),
            body => {
                let outputs = self.body(body, &scope);
                if query.order_by.is_some() {
                    self.read_all(&outputs.fields);
                    // In `(SELECT a FROM t) ORDER BY b`, the order may use any column of the tables.
                    if matches!(body, SetExpr::Query(_)) {
                        self.read_everything_since(first_read);
                    }
                    self.walk(
                        &query.order_by,
                        &Scope::inside(&scope, &[Source { columns: Fields::unknown(), ..Source::default() }]),
                    );
                }
                outputs
            }
        };
        self.walk(&query.limit_clause, &scope);
        self.walk(&query.fetch, &scope);
        self.depth -= 1;
        if query.limit_clause.is_some() || query.fetch.is_some() { self.shield(outputs) } else { outputs }
    }

    /// The same columns with new nodes, whose conditions do not reach the old ones.
    fn shield(&mut self, mut columns: Fields) -> Fields {
        for field in &mut columns.fields {
            field.node = field.node.map(|inner| self.derive(inner, false));
        }
        columns
    }

    /// A node with the values of `inner`. If it `is_transparent`, a condition on it binds `inner`, too.
    fn derive(&mut self, inner: usize, is_transparent: bool) -> usize {
        let node = self.add_node(self.nodes[inner].equality, None);
        self.add_edge(node, inner);
        if is_transparent {
            self.add_edge(inner, node);
        }
        node
    }

    fn body(&mut self, body: &SetExpr, scope: &Scope<'_>) -> Fields {
        match body {
            SetExpr::Select(select) => self.select(select, None, scope),
            SetExpr::Query(query) => self.query(query, scope),
            SetExpr::SetOperation { left, right, set_quantifier, .. } => {
                self.found.is_complex = true;
                let left = self.body(left, scope);
                let right = self.body(right, scope);
                let is_by_place =
                    matches!(set_quantifier, SetQuantifier::All | SetQuantifier::Distinct | SetQuantifier::None);
                self.combine(left, &right, is_by_place)
            }
            SetExpr::Values(values) => {
                self.walk(values, scope);
                Fields::unknown()
            }
            SetExpr::Table(table) => {
                self.note_unsupported_syntax();
                let path: Vec<String> =
                    table.schema_name.iter().chain(&table.table_name).map(|it| self.name(it)).collect();
                self.named(&path, scope).columns
            }
            _ => {
                self.doubt("it is not a SELECT".to_owned());
                Fields::unknown()
            }
        }
    }

    /// The result of a set operation. A condition on it holds for both sides, but one side says nothing about it.
    fn combine(&mut self, mut left: Fields, right: &Fields, is_by_place: bool) -> Fields {
        self.read_all(&left.fields);
        self.read_all(&right.fields);
        let is_aligned =
            is_by_place && left.has_places() && right.has_places() && left.fields.len() == right.fields.len();
        for (at, field) in left.fields.iter_mut().enumerate() {
            let other = right.fields.get(at).and_then(|it| it.node).filter(|_| is_aligned);
            let sides = field.node.take().zip(other).filter(|(left, right)| self.compare_alike(*left, *right));
            if let Some((left, right)) = sides {
                let node = self.add_node(self.nodes[left].equality, None);
                self.add_edge(left, node);
                self.add_edge(right, node);
                field.node = Some(node);
            }
        }
        left
    }

    /// `query` has the `ORDER BY`, if this is its whole body.
    fn select(&mut self, select: &Select, query: Option<&Query>, outer: &Scope<'_>) -> Fields {
        if has_foreign_clause(select) {
            self.doubt("it has a clause that is not understood".to_owned());
        }
        let mut sources = Vec::new();
        for item in &select.from {
            self.joins(item, &mut sources, outer);
        }
        let scope = Scope::inside(outer, &sources);
        let aggregates_before = self.aggregates;
        let equalities = select.selection.as_ref().map(|it| self.condition(it, &scope, &(0..sources.len())));
        self.note_select(select, &equalities.unwrap_or_default());
        let mut result = Fields::default();
        let mut outputs = Vec::new();
        let mut has_window = false;
        for item in &select.projection {
            has_window |= self.project(item, &scope, &mut result, &mut outputs);
        }
        let order_by = query.and_then(|it| it.order_by.as_ref());
        if let Some(order_by) = order_by {
            has_window |= self.walk(order_by, &scope).has_window;
        }
        self.walk(&select.distinct, &scope);
        self.walk(&select.named_window, &scope);
        self.walk(&select.group_by, &scope);
        // In MySQL, a name in a subquery of `HAVING` may be that of a result column.
        self.walk(
            &select.having,
            &Scope::inside(&scope, &[Source { columns: Fields::unknown(), ..Source::default() }]),
        );
        self.found.is_complex |= select.having.is_some();

        if self.depth == 1
            && !self.has_bulk
            && !has_window
            && let Some(query) = query
        {
            self.add_page(select, query, &scope, self.aggregates > aggregates_before);
        }

        // The nodes whose conditions can be applied before the rows are grouped. `None` if they are not grouped.
        // PostgreSQL allows no plain column beside an aggregate without `GROUP BY`.
        let is_one_group = select.having.is_some() || (self.is_mysql() && self.aggregates > aggregates_before);
        let grouped: Option<Vec<usize>> = match &select.group_by {
            GroupByExpr::Expressions(keys, modifiers) if modifiers.is_empty() => (is_one_group || !keys.is_empty())
                .then(|| {
                    keys.iter().filter_map(|key| self.resolve(&self.path_of(key)?, &scope).certain()?.node).collect()
                }),
            _ => Some(Vec::new()),
        };
        // These clauses may use result columns by their names or places.
        let uses_outputs = grouped.is_some() || order_by.is_some() || select.distinct.is_some();
        let is_independent = !has_window && !matches!(select.distinct, Some(Distinct::On(_)));
        for Output { mut field, is_own } in outputs {
            if uses_outputs {
                self.read(&field);
            }
            if let Some(inner) = field.node {
                let is_group_key = grouped.as_ref().is_none_or(|keys| keys.contains(&inner));
                field.node = Some(self.derive(inner, is_own && is_independent && is_group_key));
            }
            field.merging = Merging::Kept;
            result.fields.push(field);
        }
        result
    }

    /// Adds the columns of one item of a `SELECT`. Returns whether it has a window function.
    fn project(
        &mut self,
        item: &SelectItem,
        scope: &Scope<'_>,
        result: &mut Fields,
        outputs: &mut Vec<Output>,
    ) -> bool {
        let columns = match item {
            SelectItem::UnnamedExpr(expr) => return self.project_expression(expr, None, scope, result, outputs),
            SelectItem::ExprWithAlias { expr, alias } => {
                return self.project_expression(expr, Some(self.name(alias)), scope, result, outputs);
            }
            SelectItem::Wildcard(_) => all_fields(scope.sources),
            SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) => {
                let path = self.path(name);
                let sources: Vec<&Source> = scope.sources.iter().filter(|it| self.qualifies(&path, it)).collect();
                if let [only] = sources[..] {
                    only.columns.clone()
                } else {
                    self.read_rows(&[], scope);
                    Fields::unknown()
                }
            }
            _ => {
                result.is_open = true;
                return self.walk(item, scope).has_window;
            }
        };
        result.is_open |= columns.is_open;
        // The `*` of MySQL leaves out invisible columns, which the catalog does not mark.
        result.is_shuffled |= columns.is_shuffled || self.is_mysql();
        outputs.extend(columns.fields.into_iter().map(|field| Output { field, is_own: true }));
        false
    }

    fn project_expression(
        &mut self,
        expr: &Expr,
        alias: Option<String>,
        scope: &Scope<'_>,
        result: &mut Fields,
        outputs: &mut Vec<Output>,
    ) -> bool {
        let path = self.path_of(expr).unwrap_or_default();
        let found = self.resolve(&path, scope);
        let name = alias.or_else(|| path.last().cloned());
        if let Some(field) = found.certain() {
            outputs.push(Output { field: Field { name, ..field.clone() }, is_own: found.source.is_some() });
            return false;
        }
        // `(row.*)` is several columns.
        let mut bare = expr;
        while let Expr::Nested(inner) = bare {
            bare = inner;
        }
        result.is_open |= matches!(bare, Expr::QualifiedWildcard(..));
        outputs.push(Output { field: Field { name, ..Field::default() }, is_own: false });
        self.walk(expr, scope).has_window
    }
}

/// Whether it has a clause that neither PostgreSQL nor MySQL has in a query.
fn has_foreign_clause(select: &Select) -> bool {
    select.top.is_some()
        || select.into.is_some()
        || select.exclude.is_some()
        || select.prewhere.is_some()
        || select.qualify.is_some()
        || !select.lateral_views.is_empty()
        || !select.connect_by.is_empty()
        || !select.cluster_by.is_empty()
        || !select.distribute_by.is_empty()
        || !select.sort_by.is_empty()
}
