//! A small shop, and the tests that use it.

mod model;
mod queries;
mod rows;

use crate::{
    Affected, Catalog, Cell, Column, Dependent, Dialect, Effects, Equality, Function, PartKind, Plan, Query, Relation,
    RelationKind, RowChange, RowSecurity, Spelling, TableName, part_tags,
};
use std::sync::Arc;

fn name(table: &str) -> TableName {
    TableName { schema: "shop".to_owned(), name: table.to_owned() }
}

/// Columns are integers, unless `:` and a kind follow their name. The first one is the identity.
fn relation(kind: RelationKind, columns: &str) -> Relation {
    let column = |(at, text): (usize, &str)| {
        let (name, kind) = text.split_once(':').unwrap_or((text, ""));
        let equality = match kind {
            "uuid" => Equality::Uuid,
            "bytes" => Equality::Bytes,
            "folded" => Equality::Folded,
            "ascii" => Equality::FoldedAscii,
            "other" => Equality::Unknown,
            _ => Equality::Integer,
        };
        Column {
            name: name.to_owned(),
            definition: kind.to_owned(),
            equality,
            spelling: Spelling::of(equality, kind),
            filled_digits: 0,
            is_generated: kind == "generated",
            is_in_identity: at == 0,
            is_in_key: at == 0,
        }
    };
    Relation {
        kind,
        columns: columns.split(' ').enumerate().map(column).collect(),
        logs_old_rows: true,
        ..Relation::default()
    }
}

fn catalog() -> Catalog {
    let view = |sql: &str| RelationKind::View(sql.to_owned());
    let bypassed = RowSecurity { relations: Vec::new(), functions: vec!["stock".to_owned()], is_bypassed: true };
    let relations = [
        ("t", RelationKind::Table, "id x y"),
        ("u", RelationKind::Table, "id t_id z"),
        ("w", RelationKind::Table, "id uid:uuid code:bytes title:folded price:other"),
        ("g", RelationKind::Table, "id twice:generated x"),
        ("plain", view("SELECT t.id, t.x AS renamed, t.y FROM shop.t"), "id renamed y"),
        ("nested", view("SELECT id, renamed FROM plain"), "id renamed"),
        ("first_ten", view("SELECT id, x FROM t ORDER BY x LIMIT 10"), "id x"),
        ("endless", view("SELECT id FROM endless"), "id"),
        ("guarded", RelationKind::Guarded(RowSecurity { relations: vec![name("u")], ..RowSecurity::default() }), "id"),
        ("bypassed", RelationKind::Guarded(bypassed), "id"),
        ("of_owner", view("SELECT id FROM bypassed"), "id"),
        ("remote", RelationKind::Unlogged("a foreign table".to_owned()), "id"),
    ];
    Catalog {
        search_path: vec!["shop".to_owned()],
        ignores_case: false,
        relations: relations.into_iter().map(|(table, kind, columns)| (name(table), relation(kind, columns))).collect(),
        functions: [("net".to_owned(), Function::Pure), ("stock".to_owned(), Function::MayRead)].into(),
        ..Catalog::default()
    }
}

fn query(sql: &str, kinds: &[PartKind]) -> Query {
    let parts = kinds.iter().enumerate().map(|(at, kind)| (format!("p{}", at + 1), *kind)).collect();
    Query { sql: sql.to_owned(), parts, ..Query::default() }
}

fn plan_of(dialect: Dialect, catalog: &Catalog, query: Query) -> Plan {
    Plan::new(dialect, catalog, &[Dependent::Query(query)])
}

/// A row's cells are separated by commas: `-` is NULL, `?` unknown and `=` unchanged. An empty text is no row.
fn change(catalog: &Catalog, table: &str, old: &str, new: &str) -> RowChange {
    let cell = |text: &str| match text {
        "-" => Cell::Null,
        "?" => Cell::Unknown,
        "=" => Cell::Unchanged,
        _ => Cell::Value(text.as_bytes().to_vec()),
    };
    let cells = |row: &str| -> Option<Vec<Cell>> { (!row.is_empty()).then(|| row.split(',').map(cell).collect()) };
    let logged = catalog.relations[&name(table)].columns.iter().filter(|it| !it.is_generated);
    let columns = logged.map(|it| it.name.clone()).collect();
    RowChange { table: Arc::new(name(table)), columns, old: cells(old), new: cells(new) }
}

fn effects_of(plan: &Plan, change: &RowChange) -> Effects {
    let mut effects = Effects::default();
    effects.add_row(plan, change);
    effects
}

fn is_selected(affected: &[(usize, Affected)], key: &[(PartKind, &str)]) -> bool {
    affected.iter().any(|(_, selection)| match selection {
        Affected::Key { parts, .. } => parts.iter().map(String::as_str).eq(key.iter().map(|(_, text)| *text)),
        Affected::Tag(tag) => part_tags(key).contains(tag),
        Affected::All => true,
        Affected::Unless(inner, exemption) => {
            let parts: Vec<String> = key.iter().map(|(_, text)| (*text).to_owned()).collect();
            let tags = part_tags(key);
            is_selected(&[(0, (**inner).clone())], key)
                && !exemption.spares(&parts, &Vec::from_iter(tags.iter().map(String::as_str)))
        }
    })
}
