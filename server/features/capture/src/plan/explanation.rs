//! Says in sentences what a dependent depends on.

use super::dependencies::{Dependencies, RECORDED_ROWS};
use super::value_sets::ValueSet;
use crate::analysis::{Binding, TableRead};
use crate::catalog::{Dialect, Equality, RelationKind};

pub(super) fn explain(dialect: Dialect, of: &Dependencies) -> Vec<String> {
    if dialect == Dialect::Sqlite {
        return vec!["Depends on the whole database, since SQLite does not tell which rows have changed.".to_owned()];
    }
    let mut lines = Vec::new();
    for read in &of.reads {
        lines.push(rows(of, read));
        if let Some(page) = &read.page {
            let order: Vec<&str> = page.order.iter().map(|column| column.name.as_str()).collect();
            let order = order.join(", ");
            lines.push(format!(
                "Of those, only the first rows by {order} count, up to the end of the list. Each load records them."
            ));
        } else if ValueSet::of_rows(of, read).is_some() {
            lines.push(format!("Each load records its rows of {}, since the log lacks their old values.", read.table));
        }
    }
    for (name, relation) in &of.relations {
        match relation.kind {
            RelationKind::View(_) => lines.push(format!("Reads the view {name}.")),
            RelationKind::Materialized => lines.push(format!("Depends on each refresh of {name}.")),
            _ => {}
        }
    }
    if of.problem.is_none() {
        lines.extend(of.doubts.iter().map(|doubt| format!("Relies on `tables`, since {doubt}.")));
        if of.relations.is_empty() {
            lines.push("Depends on no table.".to_owned());
        }
    }
    lines
}

pub(super) fn advise(dialect: Dialect, of: &Dependencies) -> Vec<String> {
    let mut lines: Vec<String> = of.reads.iter().flat_map(|read| advise_on_read(dialect, of, read)).collect();
    for (child, key) in &of.cascades {
        let change = match (key.on_delete, key.on_update) {
            (true, true) => "A deletion or a changed key",
            (true, false) => "A deletion",
            (false, _) => "A changed key",
        };
        let parent = &key.parent;
        lines.push(format!(
            "{change} in {parent} affects all keys, since the log may leave out its cascade to {child}. To avoid \
             that, let the application make the change, or use MySQL 9.6 or later."
        ));
    }
    if let Some(name) = &of.unstable_call {
        lines.push(format!("The result of {name} changes without a change in the log. Give these keys a short TTL."));
    }
    lines.dedup();
    lines
}

fn rows(of: &Dependencies, read: &TableRead) -> String {
    let table = &read.table;
    let condition = |Binding { part, column, calls }: &Binding| {
        let call =
            |name: Option<&str>, text: String| name.map_or_else(|| text.clone(), |name| format!("{name}({text})"));
        let part = format!("{{{}}}", of.part_names[*part]);
        format!("{} = {}", call(calls.of_column, column.clone()), call(calls.of_part, part))
    };
    let joined = read.join.iter().map(|join| format!("{} = {}.{}", join.column, join.source.table, join.source_column));
    let mut conditions: Vec<String> = joined.chain(read.bindings.iter().map(condition)).collect();
    let is_narrowed = !conditions.is_empty() || read.page.is_some();
    conditions.extend(read.filters.iter().map(|filter| with_part_names(of, &filter.sql(&str::to_owned))));
    let rows = if is_narrowed && !conditions.is_empty() {
        let recorded = if read.join.is_some() { ", which each load records" } else { "" };
        format!("the rows of {table} where {}{recorded}", conditions.join(" and "))
    } else if of.declared.contains(table) {
        format!("the whole table {table}, because of `tables`")
    } else {
        format!("the whole table {table}")
    };
    match &read.columns {
        None => format!("Depends on {rows}. Every update counts."),
        Some(columns) if columns.is_empty() => format!("Depends on {rows}. Only insertions and deletions count."),
        Some(columns) => {
            let names: Vec<&str> = columns.iter().map(String::as_str).collect();
            format!("Depends on {rows}. Updates count if they change {}.", names.join(", "))
        }
    }
}

/// Replaces the number of each part, which is between two zero bytes.
fn with_part_names(of: &Dependencies, sql: &str) -> String {
    let names = of.part_names.iter().enumerate();
    names.fold(sql.to_owned(), |sql, (at, name)| sql.replace(&format!("\0{}\0", at + 1), &format!("{{{name}}}")))
}

/// What makes a change affect more keys than it has to.
fn advise_on_read(dialect: Dialect, of: &Dependencies, read: &TableRead) -> Vec<String> {
    let table = &read.table;
    let Some(relation) = of.relations.get(table) else { return Vec::new() };
    let mut lines = Vec::new();
    if read.narrowing_columns().next().is_none() && read.page.is_none() && !of.part_names.is_empty() {
        let remedy = if of.declared.contains(table) {
            "write the SQL that reads it into the query, and remove it from `tables`"
        } else {
            "require an integer, UUID or text column of it to equal a placeholder, or a column of a narrowed table"
        };
        lines.push(format!("Each change of {table} affects all keys. To narrow that, {remedy}."));
    }
    for column in relation.columns.iter().filter(|column| read.narrowing_columns().any(|name| *name == column.name)) {
        let name = &column.name;
        if of.is_mapping && (!column.spelling.is_logged() || column.is_generated) {
            lines.push(format!(
                "The log may not have the text of {name}, and a change then affects all keys. Use an integer, \
                 decimal, date, UUID or text column."
            ));
        } else if !of.is_mapping && column.equality == Equality::FoldedAscii {
            lines.push(format!(
                "A value of {name} that is not ASCII affects all keys, since its collation may take it for others. Use \
                 utf8mb4 for the column and the connection."
            ));
        }
    }
    if of.needs_old_rows(dialect, read) {
        let remedy = match dialect {
            Dialect::Mysql => "SET GLOBAL binlog_row_image = FULL",
            // Whether a statement is safe depends on the table's publications.
            _ => "give it a full replica identity, as `larder origins check` shows for its origin",
        };
        let mut effect = "its updates and deletions affect more keys".to_owned();
        if ValueSet::of_rows(of, read).is_some() {
            effect.push_str(&format!(", among them all that have more than about {RECORDED_ROWS} of its rows"));
        }
        lines.push(format!("The log lacks old values of {table}, so {effect}. To change that: {remedy}."));
    }
    lines
}
