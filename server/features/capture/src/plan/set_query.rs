//! The query for the read sets of a dependent: one `SELECT` for each set, along the joins that lead to its rows.
//!
//! The sets of a [page](crate::page) start from two `WITH` queries, for its edge and its head.

use super::dependencies::Dependencies;
use super::value_sets::ValueSet;
use crate::analysis::{Binding, CaseCalls, TableRead};
use crate::catalog::{Dialect, Equality, Spelling};
use crate::page::{Page, SortColumn};
use crate::read_set::ReadSetQuery;
use std::collections::BTreeSet;

/// The rows of an occurrence. The tables in `from` are `r0`, `r1` and so on.
struct Rows<'a> {
    from: String,
    conditions: Vec<String>,
    /// The number of the occurrence's own table.
    last: usize,
    /// The occurrence that is `r0`.
    root: &'a TableRead,
}

impl Rows<'_> {
    fn clauses(&self) -> String {
        let conditions = if self.conditions.is_empty() { "true".to_owned() } else { self.conditions.join(" AND ") };
        format!("FROM {} WHERE {conditions}", self.from)
    }
}

/// `None` if the dependent has no sets.
pub(super) fn query(dialect: Dialect, of: &Dependencies) -> Option<ReadSetQuery> {
    let text = |value: String| {
        if dialect == Dialect::Mysql { format!("CAST({value} AS CHAR)") } else { format!("{value}::text") }
    };
    let mut groupings = Vec::new();
    let mut selects = Vec::new();
    for (number, set) in of.value_sets.iter().enumerate() {
        let rows = rows(dialect, &set.rows);
        let first = if rows.root.page.is_some() { None } else { rows.root.bindings.first() };
        groupings.push(first.and_then(|first| grouping(of, rows.root, first)));
        let part = first.map_or_else(|| "''".to_owned(), |first| text(column(dialect, 0, &first.column)));
        let (value, clauses) = match &set.rows.page {
            Some(page) if set.is_edge => (page.order[0].rank_sql(dialect, "larder_0"), "FROM larder_edge".to_owned()),
            _ => (column(dialect, rows.last, &set.column), rows.clauses()),
        };
        selects.push(format!("(SELECT {number} AS n, {part} AS p, {} AS v {clauses} LIMIT \x000\0)", text(value)));
    }
    let grouping = groupings.first()?.filter(|first| groupings.iter().all(|it| *it == Some(*first)));
    let with = of.reads.iter().find_map(|read| Some(with_clause(dialect, of, read, read.page.as_ref()?)));
    Some(ReadSetQuery {
        sql: with.unwrap_or_default() + &selects.join(" UNION ALL "),
        equalities: of.value_sets.iter().map(|set| set.equality).collect(),
        grouping,
    })
}

/// How the rows of a query for several keys are assigned to them, if they can be.
fn grouping(of: &Dependencies, root: &TableRead, first: &Binding) -> Option<Equality> {
    let column = of.relations.get(&root.table)?.columns.iter().find(|column| column.name == first.column)?;
    let is_plain = root.bindings.iter().all(|binding| binding.calls == CaseCalls::default());
    (is_plain && of.part_kinds.len() == 1).then_some(column.equality)
}

fn rows(dialect: Dialect, read: &TableRead) -> Rows<'_> {
    if read.page.is_some() {
        return Rows { from: "larder_head r0".to_owned(), conditions: Vec::new(), last: 0, root: read };
    }
    rows_without_page(dialect, read)
}

fn rows_without_page(dialect: Dialect, read: &TableRead) -> Rows<'_> {
    let table = format!("{}.{}", quoted(dialect, &read.table.schema), quoted(dialect, &read.table.name));
    let mut found = match &read.join {
        None => Rows { from: format!("{table} r0"), conditions: Vec::new(), last: 0, root: read },
        Some(join) => {
            let source = rows(dialect, &join.source);
            let last = source.last + 1;
            let on = format!(
                "{} = {}",
                column(dialect, last, &join.column),
                column(dialect, source.last, &join.source_column)
            );
            Rows { from: format!("{} JOIN {table} r{last} ON {on}", source.from), last, ..source }
        }
    };
    let own = |name: &str| column(dialect, found.last, name);
    let bound = read.bindings.iter().map(|binding| condition(dialect, own(&binding.column), binding));
    let conditions: Vec<String> = bound.chain(read.filters.iter().map(|filter| filter.sql(&own))).collect();
    found.conditions.extend(conditions);
    found
}

/// The calls stay as they are, so that the same index serves both queries.
fn condition(dialect: Dialect, column: String, Binding { part, calls, .. }: &Binding) -> String {
    let call = |name: Option<&str>, text: String| match (name, dialect) {
        (None, _) => text,
        (Some(name), Dialect::Mysql) => format!("{name}({text})"),
        (Some(name), _) => format!("{name}({text}::text)"),
    };
    format!("{} IN ({})", call(calls.of_column, column), call(calls.of_part, format!("\0{}\0", part + 1)))
}

/// The head has a branch for a full list, which an index in its order can serve, and one for any other.
fn with_clause(dialect: Dialect, of: &Dependencies, read: &TableRead, page: &Page) -> String {
    let rows = rows_without_page(dialect, read);
    let names: BTreeSet<&str> = of.value_sets.iter().filter_map(column_of_head).collect();
    let outputs: Vec<String> = names.into_iter().map(|name| column(dialect, rows.last, name)).collect();
    let select = format!("SELECT {} {}", outputs.join(", "), rows.clauses());
    let edges: Vec<String> = (0..page.order.len()).map(|at| format!("larder_{at}")).collect();
    let has_no_edge = if page.order[0].has_nulls_first && page.order[0].has_rank(dialect) {
        "NOT EXISTS (SELECT 1 FROM larder_edge)".to_owned()
    } else {
        format!("{} IS NULL", edge(dialect, &page.order, 0))
    };
    format!(
        "WITH larder_edge AS (SELECT {} FROM ({}) last_row), \
         larder_head AS ({select} AND {} UNION ALL {select} AND {has_no_edge}) ",
        edges.join(", "),
        page.last_row,
        up_to_edge(dialect, &page.order, &|name| column(dialect, rows.last, name)),
    )
}

/// The column of the head that a set starts from, if it does.
fn column_of_head(set: &ValueSet) -> Option<&str> {
    let mut read = &set.rows;
    let mut column = &set.column;
    while read.page.is_none() {
        let join = read.join.as_ref()?;
        read = &join.source;
        column = &join.source_column;
    }
    Some(column)
}

/// The edge's value in a sort column, or NULL if that is not known.
fn edge(dialect: Dialect, order: &[SortColumn], at: usize) -> String {
    if dialect == Dialect::Mysql && matches!(order[at].spelling, Spelling::Date | Spelling::Timestamp) {
        // In a subquery's result, the zero date replaces any date that `sql_mode` forbids, such as 2020-01-00.
        format!("(SELECT larder_{at} FROM larder_edge WHERE larder_{at} + 0 <> 0)")
    } else {
        format!("(SELECT larder_{at} FROM larder_edge)")
    }
}

/// The condition for the rows that do not sort after the edge. In doubt, as with NULL in a later column, it holds.
fn up_to_edge(dialect: Dialect, order: &[SortColumn], column: &dyn Fn(&str) -> String) -> String {
    let compare =
        |at: usize, operator: &str| format!("{} {operator} {}", column(&order[at].name), edge(dialect, order, at));
    let tie = |at: usize| {
        let is_null = format!("{} IS NULL AND {} IS NULL", column(&order[at].name), edge(dialect, order, at));
        // MySQL may take the date 0000-00-00 for NULL, and PostgreSQL a composite value whose fields are.
        if order[at].has_rank(dialect) { format!("({} OR {is_null})", compare(at, "=")) } else { compare(at, "=") }
    };
    let mut condition = compare(0, if order[0].is_descending { ">=" } else { "<=" });
    if order[0].has_nulls_first {
        condition = format!("({condition} OR {} IS NULL)", column(&order[0].name));
    }
    for (at, term) in order.iter().enumerate().skip(1) {
        let ties: Vec<String> = (0..at).map(tie).collect();
        let after = compare(at, if term.is_descending { "<" } else { ">" });
        condition.push_str(&format!(" AND (({} AND {after}) IS NOT TRUE)", ties.join(" AND ")));
    }
    condition
}

fn column(dialect: Dialect, table: usize, name: &str) -> String {
    format!("r{table}.{}", quoted(dialect, name))
}

fn quoted(dialect: Dialect, name: &str) -> String {
    let quote = if dialect == Dialect::Mysql { "`" } else { "\"" };
    format!("{quote}{}{quote}", name.replace(quote, &quote.repeat(2)))
}
