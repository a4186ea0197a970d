//! Reads the catalog, and after that only what has changed in it.
//!
//! A digest says whether anything has. If so, the version of each relation says which ones to read again. Versions are made
//! of the ids of the transactions that last wrote a relation's rows in the catalogs. So they also show a change that was
//! undone before the next look, such as a partition that was detached for a moment.
//!
//! Only the text of a view takes locks: on the view, and on all that it reads. So it is read once a query needs it, in a
//! transaction of its own.

use super::session::{Session, TextRow, unexpected};
use crate::sql::log::LogError;
use larder_capture::{
    Catalog, Column, Dependent, Dialect, Equality, Function, Plan, Relation, RelationKind, Spelling, TableName,
};
use std::collections::HashMap;

#[derive(Default)]
pub(super) struct CatalogReader {
    digest: String,
    catalog: Catalog,
    /// The version of each function, label and composite type, by its kind and name.
    definitions: HashMap<(String, String), String>,
    /// Counts the changes of those definitions and of the search path. Any query may depend on them, so it is a part of
    /// every fingerprint. A definition with a new name does not count.
    generation: u64,
    views: HashMap<TableName, View>,
    /// The catalog has the texts of all views that these read.
    dependents: Vec<Dependent>,
}

struct View {
    oid: u64,
    version: String,
    /// `None` until it is needed.
    text: Option<String>,
}

impl CatalogReader {
    pub(super) async fn read(&mut self, session: &mut Session, dependents: &[Dependent]) -> Result<Catalog, LogError> {
        let digest = session.rows(include_str!("digest.sql")).await?.pop().ok_or_else(|| unexpected("no row"))?;
        if digest.text(0) != self.digest {
            session.begin("REPEATABLE READ READ ONLY").await?;
            self.read_definitions(session).await?;
            self.read_relations(session).await?;
            session.end("ROLLBACK").await?;
            digest.text(0).clone_into(&mut self.digest);
            self.dependents.clear();
        }
        if self.dependents != dependents {
            while self.read_views(session, dependents).await? {}
            self.dependents = dependents.to_vec();
        }
        Ok(self.catalog.clone())
    }

    /// Reads the missing texts of the views that the dependents involve. Returns whether there were any: they may name others.
    async fn read_views(&mut self, session: &mut Session, dependents: &[Dependent]) -> Result<bool, LogError> {
        let plan = Plan::new(Dialect::Postgres, &self.catalog, dependents);
        let mut has_read = false;
        for name in plan.relations() {
            if let Some(view) = self.views.get_mut(name).filter(|view| view.text.is_none())
                && let Some(relation) = self.catalog.relations.get_mut(name)
            {
                let row = session.row(&format!("SELECT pg_get_viewdef({}::oid)", view.oid)).await?;
                let text = row.text(0).trim().trim_end_matches(';');
                relation.kind = RelationKind::View(text.to_owned());
                view.text = Some(text.to_owned());
                has_read = true;
            }
        }
        Ok(has_read)
    }

    async fn read_definitions(&mut self, session: &mut Session) -> Result<(), LogError> {
        let schemas = session.rows("SELECT unnest(current_schemas(false))").await?;
        let search_path: Vec<String> = schemas.iter().map(|row| row.text(0).to_owned()).collect();
        let mut definitions = HashMap::new();
        self.catalog.functions.clear();
        for row in session.rows(include_str!("definitions.sql")).await? {
            if row.text(0) == "function" {
                let function = if row.is_true(3) { Function::Pure } else { Function::MayRead };
                self.catalog.functions.insert(row.text(1).to_owned(), function);
            }
            definitions.insert((row.text(0).to_owned(), row.text(1).to_owned()), row.text(2).to_owned());
        }
        let is_redefined = self.definitions.iter().any(|(name, version)| definitions.get(name) != Some(version));
        if is_redefined || !self.digest.is_empty() && search_path != self.catalog.search_path {
            self.generation += 1;
        }
        if search_path != self.catalog.search_path {
            // Their texts leave out the schemas that are on the path.
            self.views.clear();
        }
        self.definitions = definitions;
        self.catalog.search_path = search_path;
        Ok(())
    }

    async fn read_relations(&mut self, session: &mut Session) -> Result<(), LogError> {
        let rows = session.rows(include_str!("relations.sql")).await?;
        let names: HashMap<&str, TableName> = rows.iter().map(|row| (row.text(0), name_of(row))).collect();
        let mut known = std::mem::take(&mut self.catalog.relations);
        let mut changed: HashMap<&str, Relation> = HashMap::new();
        let mut known_views = std::mem::take(&mut self.views);
        for row in &rows {
            let name = name_of(row);
            let text = known_views.remove(&name).filter(|view| view.version == row.text(8)).and_then(|view| view.text);
            if row.text(3) == "v" {
                let view = View { oid: row.number(0)?, version: row.text(8).to_owned(), text: text.clone() };
                self.views.insert(name.clone(), view);
            }
            let children = row.text(7).split(' ').filter_map(|child| names.get(child).cloned()).collect();
            let fingerprint = format!("{}/{}", row.text(8), self.generation);
            if let Some(relation) = known.remove(&name).filter(|it| it.fingerprint == fingerprint) {
                self.catalog.relations.insert(name, Relation { children, ..relation });
            } else {
                let relation = Relation {
                    kind: text.map_or_else(|| kind_of(row), RelationKind::View),
                    columns: Vec::new(),
                    children,
                    silent_cascades: Vec::new(),
                    logs_old_rows: row.is_true(6),
                    fingerprint,
                };
                changed.insert(row.text(0), relation);
            }
        }
        let list = format!("'{{{}}}'::oid[]", changed.keys().copied().collect::<Vec<_>>().join(","));
        for row in session.rows(&include_str!("columns.sql").replace("$relations", &list)).await? {
            if let Some(relation) = changed.get_mut(row.text(0)) {
                relation.columns.push(column_of(&row));
            }
        }
        let named = changed.into_iter().filter_map(|(oid, relation)| Some((names.get(oid)?.clone(), relation)));
        self.catalog.relations.extend(named);
        Ok(())
    }
}

fn name_of(relation: &TextRow) -> TableName {
    TableName { schema: relation.text(1).to_owned(), name: relation.text(2).to_owned() }
}

/// The text of a view is read later.
fn kind_of(relation: &TextRow) -> RelationKind {
    let unlogged = |what: &str| RelationKind::Unlogged(what.to_owned());
    match relation.text(3) {
        "v" => RelationKind::View(String::new()),
        "m" => unlogged("a materialized view"),
        "f" => unlogged("a foreign table"),
        "S" => unlogged("a sequence"),
        "r" if !relation.is_true(4) => unlogged("an unlogged table"),
        _ if relation.is_true(5) => RelationKind::Guarded("row-level security".to_owned()),
        _ => RelationKind::Table,
    }
}

fn column_of(row: &TextRow) -> Column {
    let equality = match row.text(2) {
        "integer" => Equality::Integer,
        "uuid" => Equality::Uuid,
        "bytes" => Equality::Bytes,
        "folded" => Equality::Folded,
        _ => Equality::Unknown,
    };
    let is_generated = row.is_true(3);
    Column {
        name: row.text(1).to_owned(),
        equality,
        spelling: Spelling::of(equality, row.text(5)),
        is_generated,
        is_in_identity: row.is_true(4) && !is_generated,
    }
}
