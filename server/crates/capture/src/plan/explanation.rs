//! Says in sentences what a dependent depends on.

use super::dependencies::Dependencies;
use crate::analysis::TableRead;
use crate::catalog::{Column, Dialect, Equality, RelationKind};

pub(super) fn explain(dialect: Dialect, of: &Dependencies) -> Vec<String> {
    if dialect == Dialect::Sqlite {
        return vec!["Depends on the whole database, since SQLite does not tell which rows have changed.".to_owned()];
    }
    let mut lines = Vec::new();
    for read in &of.reads {
        lines.push(rows(of, read));
        lines.extend(advice(dialect, of, read));
    }
    for (name, relation) in &of.relations {
        match relation.kind {
            RelationKind::View(_) => lines.push(format!("Reads the view {name}.")),
            RelationKind::Materialized => lines.push(format!("Depends on each refresh of {name}.")),
            _ => {}
        }
    }
    for (child, key) in &of.cascades {
        let change = match (key.on_delete, key.on_update) {
            (true, true) => "A deletion or a changed key",
            (true, false) => "A deletion",
            (false, _) => "A changed key",
        };
        let parent = &key.parent;
        lines.push(format!(
            "{change} in {parent} affects all keys, since the log may leave out its cascade to {child}."
        ));
    }
    if of.problem.is_none() {
        lines.extend(of.doubts.iter().map(|doubt| format!("Relies on `tables`, since {doubt}.")));
        if of.relations.is_empty() {
            lines.push("Depends on no table.".to_owned());
        }
    }
    lines
}

pub(super) fn advise(of: &Dependencies) -> Vec<String> {
    let mut lines = Vec::new();
    if let Some(name) = &of.unstable_call {
        lines.push(format!("The result of {name} changes without a change in the log. Give these keys a short TTL."));
    }
    lines
}

fn rows(of: &Dependencies, read: &TableRead) -> String {
    let table = &read.table;
    let conditions: Vec<String> =
        read.bindings.iter().map(|(part, column)| format!("{column} = {{{}}}", of.part_names[*part])).collect();
    let rows = if !conditions.is_empty() {
        format!("the rows of {table} where {}", conditions.join(" and "))
    } else if of.declared.contains(table) {
        format!("the whole table {table}, because of `tables`")
    } else if of.part_names.is_empty() {
        format!("the whole table {table}")
    } else {
        format!("the whole table {table}, since no condition `column = {{part}}` narrows it")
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

/// What makes a change affect more keys than it has to.
fn advice(dialect: Dialect, of: &Dependencies, read: &TableRead) -> Vec<String> {
    let table = &read.table;
    let Some(relation) = of.relations.get(table) else { return Vec::new() };
    let is_bound = |column: &&Column| read.bindings.iter().any(|(_, name)| *name == column.name);
    let mut lines = Vec::new();
    for column in relation.columns.iter().filter(is_bound) {
        let name = &column.name;
        if of.is_mapping && (!column.spelling.is_logged() || column.is_generated) {
            lines.push(format!(
                "The log may not have the text of {name}, and a change then affects all keys. Use an integer, \
                 decimal, date, UUID or text column."
            ));
        } else if !of.is_mapping && column.equality == Equality::Folded {
            lines.push(format!(
                "A value of {name} that is not ASCII does not narrow the keys, since its collation may take it \
                 for others."
            ));
        }
    }
    let family = of.family(table);
    let Some((_, relation)) = family.iter().find(|(_, it)| it.children.is_empty() && !it.logs_old_rows) else {
        return lines;
    };
    let remedy = match dialect {
        Dialect::Mysql => "SET GLOBAL binlog_row_image = FULL",
        // Whether a statement is safe depends on the table's publications.
        _ => "see the advice of `larder origins check`",
    };
    if let Some(column) = relation.columns.iter().filter(is_bound).find(|it| !it.is_in_identity) {
        let name = &column.name;
        lines.push(format!(
            "The log lacks the old value of {name}, so it does not narrow updates and deletions. To change \
             that: {remedy}."
        ));
    } else if dialect == Dialect::Mysql
        && read.columns.as_ref().is_some_and(|columns| columns.len() < relation.columns.len())
    {
        lines.push(format!(
            "The log lacks old rows, so updates of other columns may count, too. To change that: {remedy}."
        ));
    }
    lines
}
