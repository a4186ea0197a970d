//! The sets of values that the loads of a dependent record, and the query for them. `read_set.rs` has the model.

use super::dependencies::Dependencies;
use crate::analysis::{Binding, CaseCalls, TableRead};
use crate::catalog::{Dialect, Equality};
use crate::read_set::ReadSetQuery;

/// The values of a column in the rows of an occurrence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ValueSet {
    pub(super) rows: TableRead,
    pub(super) column: String,
    pub(super) equality: Equality,
}

impl ValueSet {
    /// The values that the joined column of an occurrence must have.
    pub(super) fn of_join(read: &TableRead) -> Option<ValueSet> {
        let join = read.join.as_ref()?;
        Some(ValueSet { rows: join.source.clone(), column: join.source_column.clone(), equality: join.equality })
    }

    /// The ids of the rows of an occurrence, if the log may lack what says whether a row was among them.
    pub(super) fn of_rows(of: &Dependencies, read: &TableRead) -> Option<ValueSet> {
        let table = of.tables_lacking_old_values(read).next().filter(|_| !of.is_mapping && !read.is_private)?;
        let mut columns = of.relations.get(table)?.columns.iter();
        let id = columns.rfind(|column| column.is_in_identity && column.equality != Equality::Unknown)?;
        let rows = TableRead { columns: None, ..read.clone() };
        Some(ValueSet { rows, column: id.name.clone(), equality: id.equality })
    }
}

/// Each set of a dependent once.
pub(super) fn all(of: &Dependencies) -> Vec<ValueSet> {
    let mut sets = Vec::new();
    for set in of.reads.iter().flat_map(|read| [ValueSet::of_join(read), ValueSet::of_rows(of, read)]).flatten() {
        if !sets.contains(&set) {
            sets.push(set);
        }
    }
    sets
}

/// `None` if the dependent has no sets.
pub(super) fn query(dialect: Dialect, of: &Dependencies) -> Option<ReadSetQuery> {
    let mut groupings = Vec::new();
    let mut selects = Vec::new();
    for (number, set) in of.value_sets.iter().enumerate() {
        let (from, root, depth) = from_clause(dialect, &set.rows);
        let first = root.bindings.first()?;
        let column = of.relations.get(&root.table)?.columns.iter().find(|column| column.name == first.column)?;
        let is_plain = root.bindings.iter().all(|binding| binding.calls == CaseCalls::default());
        groupings.push(Some(column.equality).filter(|_| is_plain && of.part_kinds.len() == 1));
        let [part, value] = [(0, &first.column), (depth, &set.column)].map(|(at, name)| {
            let column = format!("r{at}.{}", quoted(dialect, name));
            if dialect == Dialect::Mysql { format!("CAST({column} AS CHAR)") } else { format!("{column}::text") }
        });
        let conditions: Vec<String> = root.bindings.iter().map(|binding| condition(dialect, binding)).collect();
        let conditions = conditions.join(" AND ");
        selects.push(format!(
            "(SELECT {number} AS n, {part} AS p, {value} AS v FROM {from} WHERE {conditions} LIMIT \x000\0)"
        ));
    }
    let grouping = groupings.first()?.filter(|first| groupings.iter().all(|it| *it == Some(*first)));
    let equalities = of.value_sets.iter().map(|set| set.equality).collect();
    Some(ReadSetQuery { sql: selects.join(" UNION ALL "), equalities, grouping })
}

/// The joins that lead to an occurrence, the occurrence with bindings from which they start, and their number.
fn from_clause(dialect: Dialect, read: &TableRead) -> (String, &TableRead, usize) {
    let table = format!("{}.{}", quoted(dialect, &read.table.schema), quoted(dialect, &read.table.name));
    let Some(join) = &read.join else { return (format!("{table} r0"), read, 0) };
    let (from, root, before) = from_clause(dialect, &join.source);
    let [own, other] = [&join.column, &join.source_column].map(|name| quoted(dialect, name));
    let depth = before + 1;
    (format!("{from} JOIN {table} r{depth} ON r{depth}.{own} = r{before}.{other}"), root, depth)
}

/// The calls stay as they are, so that the same index serves both queries.
fn condition(dialect: Dialect, Binding { part, column, calls }: &Binding) -> String {
    let call = |name: Option<&str>, text: String| match (name, dialect) {
        (None, _) => text,
        (Some(name), Dialect::Mysql) => format!("{name}({text})"),
        (Some(name), _) => format!("{name}({text}::text)"),
    };
    let column = call(calls.of_column, format!("r0.{}", quoted(dialect, column)));
    format!("{column} IN ({})", call(calls.of_part, format!("\0{}\0", part + 1)))
}

fn quoted(dialect: Dialect, name: &str) -> String {
    let quote = if dialect == Dialect::Mysql { "`" } else { "\"" };
    format!("{quote}{}{quote}", name.replace(quote, &quote.repeat(2)))
}
