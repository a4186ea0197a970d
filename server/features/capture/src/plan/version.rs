//! The version of a dependent: a hash of the facts that decide its tags.
//!
//! Nodes compare versions, and invalidate the keys of a dependent whose version differs. So the hashed text is a protocol: every
//! name in it is fixed, whatever the types and fields are called.

use super::dependencies::Dependencies;
use super::value_sets::ValueSet;
use crate::analysis::{Binding, TableRead};
use crate::catalog::{Column, Equality, ForeignKey, Relation, RelationKind, RowSecurity, TableName};
use crate::part_tags::stable_hash;
use larder_base::quote::string_literal;

impl Dependencies {
    pub(super) fn version(&self) -> u64 {
        let cascade = |(name, key): &(TableName, ForeignKey)| tuple([table(name), foreign_key(key)]);
        let definition =
            |(name, version): (&String, &String)| format!("{}: {}", string_literal(name), string_literal(version));
        stable_hash(&tuple([
            list(self.relations.iter().map(|(name, it)| relation(name, it))),
            list(self.read_columns().map(column)),
            list(self.reads.iter().map(table_read)),
            list(self.value_sets.iter().map(value_set)),
            list(self.cascades.iter().map(cascade)),
            set(self.definitions.iter().map(definition)),
            self.problem.is_some().to_string(),
        ]))
    }
}

fn table(name: &TableName) -> String {
    record("TableName", &[("schema", string_literal(&name.schema)), ("name", string_literal(&name.name))])
}

fn relation(name: &TableName, relation: &Relation) -> String {
    let kind = match &relation.kind {
        RelationKind::Table => "Table".to_owned(),
        RelationKind::View(sql) => format!("View({})", string_literal(sql)),
        RelationKind::HiddenView(text) => format!("HiddenView({})", string_literal(text)),
        RelationKind::Guarded(security) => format!("Guarded({})", row_security(security)),
        RelationKind::Materialized => "Materialized".to_owned(),
        RelationKind::Unlogged(reason) => format!("Unlogged({})", string_literal(reason)),
    };
    tuple([table(name), kind, list(relation.children.iter().map(table)), string_literal(&relation.fingerprint)])
}

fn row_security(RowSecurity { relations, functions, is_bypassed }: &RowSecurity) -> String {
    let fields = [
        ("relations", list(relations.iter().map(table))),
        ("functions", list(functions.iter().map(string_literal))),
        ("is_bypassed", is_bypassed.to_string()),
    ];
    record("RowSecurity", &fields)
}

fn column(column: &Column) -> String {
    tuple([
        string_literal(&column.name),
        string_literal(&column.definition),
        equality(column.equality),
        column.is_generated.to_string(),
    ])
}

fn equality(equality: Equality) -> String {
    String::from(match equality {
        Equality::Integer => "Integer",
        Equality::Uuid => "Uuid",
        Equality::Bytes => "Bytes",
        Equality::Folded => "Folded",
        Equality::FoldedAscii => "FoldedAscii",
        Equality::Unknown => "Unknown",
    })
}

fn table_read(TableRead { table: name, columns, bindings, join, is_private, .. }: &TableRead) -> String {
    let join = join.as_ref().map(|join| {
        let fields = [
            ("column", string_literal(&join.column)),
            ("equality", equality(join.equality)),
            ("source", table_read(&join.source)),
            ("source_column", string_literal(&join.source_column)),
        ];
        record("Join", &fields)
    });
    let fields = [
        ("table", table(name)),
        ("columns", optional(columns.as_ref().map(|names| set(names.iter().map(string_literal))))),
        ("bindings", set(bindings.iter().map(binding))),
        ("join", optional(join)),
        ("is_private", is_private.to_string()),
    ];
    record("TableRead", &fields)
}

fn binding(Binding { part, column, calls }: &Binding) -> String {
    let calls = [
        ("of_column", optional(calls.of_column.map(string_literal))),
        ("of_part", optional(calls.of_part.map(string_literal))),
    ];
    record(
        "Binding",
        &[("part", part.to_string()), ("column", string_literal(column)), ("calls", record("CaseCalls", &calls))],
    )
}

fn value_set(values: &ValueSet) -> String {
    let fields = [
        ("rows", table_read(&values.rows)),
        ("column", string_literal(&values.column)),
        ("equality", equality(values.equality)),
    ];
    let mut text = record("ValueSet", &fields);
    // Filters and pages change the tags only through the rows of a set.
    for read in std::iter::successors(Some(&values.rows), |read| Some(&read.join.as_ref()?.source)) {
        text.extend(read.filters.iter().map(|filter| filter.sql(&|name| string_literal(name))));
        text.extend(read.page.iter().map(|page| string_literal(&page.last_row)));
    }
    text
}

fn foreign_key(ForeignKey { parent, parent_columns, on_delete, on_update }: &ForeignKey) -> String {
    let fields = [
        ("parent", table(parent)),
        ("parent_columns", list(parent_columns.iter().map(string_literal))),
        ("on_delete", on_delete.to_string()),
        ("on_update", on_update.to_string()),
    ];
    record("ForeignKey", &fields)
}

fn record(name: &str, fields: &[(&str, String)]) -> String {
    format!("{name} {{ {} }}", joined(fields.iter().map(|(field, value)| format!("{field}: {value}"))))
}

fn optional(value: Option<String>) -> String {
    value.map_or_else(|| "None".to_owned(), |value| format!("Some({value})"))
}

fn tuple<const N: usize>(items: [String; N]) -> String {
    format!("({})", items.join(", "))
}

fn list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", joined(items))
}

fn set(items: impl Iterator<Item = String>) -> String {
    format!("{{{}}}", joined(items))
}

fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}
