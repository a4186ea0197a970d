//! Reads the part of the catalog that the dependents use, and reads it again when its digest changes.
//!
//! A plan says which names it looks for. What is found under them may name more, as a view or a function does.
//!
//! Only the text of a view takes locks: on the view, and on all that it reads. So it is read once a query needs it, in a
//! transaction of its own.

use super::pgoutput::TableNames;
use super::publication::schemas_query;
use super::session::{Session, TextRow};
use crate::sql::log::LogError;
use crate::sql::postgres::literal;
use larder_capture::{
    Catalog, Column, Dependent, Dialect, Equality, Function, Plan, Relation, RelationKind, RowSecurity, Spelling,
    TableName, words,
};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

/// What decides the rights of the session's role and of the owners of views, besides the grants on objects.
const ROLES: &str = "SELECT concat_ws(' ', count(*), sum(xmin::text::int8),
    (SELECT string_agg(concat(oid, rolsuper, rolbypassrls), ' ' ORDER BY oid) FROM pg_roles WHERE rolsuper OR rolbypassrls))
    FROM pg_auth_members";

#[derive(Default)]
pub(super) struct CatalogReader {
    publication: String,
    /// As in `server_version_num`.
    server_version: u64,
    /// What the catalog was read for: the dependents, their names, and the relations that were found with their ancestors.
    dependents: Vec<Dependent>,
    names: BTreeSet<String>,
    oids: BTreeSet<u64>,
    /// `None` until the catalog is complete.
    digest: Option<String>,
    catalog: Catalog,
    views: HashMap<TableName, View>,
    pub(super) table_names: TableNames,
    /// By the OID of a relation.
    schemas: HashMap<String, SchemaVersion>,
}

/// Shows that two schemas may have been swapped, and swapped back since the last look. Loads have read the other tables meanwhile.
#[derive(Default)]
struct SchemaVersion {
    /// The `xmin` of the schema's row, which a `GRANT` changes as well.
    present: String,
    /// The last one that came while another schema had a relation of the same name.
    suspect: String,
    has_namesake: bool,
}

impl SchemaVersion {
    fn update(&mut self, present: &str, has_namesake: bool) {
        if !self.present.is_empty() && self.present != present && (has_namesake || self.has_namesake) {
            self.suspect = format!("/{present}");
        }
        present.clone_into(&mut self.present);
        self.has_namesake = has_namesake;
    }
}

struct View {
    oid: u64,
    fingerprint: String,
    /// `None` until it is needed.
    text: Option<String>,
}

impl CatalogReader {
    pub(super) fn new(publication: &str, server_version: u64) -> CatalogReader {
        CatalogReader { publication: literal(publication), server_version, ..CatalogReader::default() }
    }

    pub(super) async fn read(&mut self, session: &mut Session, dependents: &[Dependent]) -> Result<Catalog, LogError> {
        if self.dependents != dependents {
            self.dependents = dependents.to_vec();
            self.names = Plan::new(Dialect::Postgres, &self.catalog, dependents).names();
            self.digest = None;
        }
        loop {
            let digest = session.row(&self.query(include_str!("digest.sql"))).await?.text(0).to_owned();
            self.digest.take_if(|known| *known != digest);
            if self.digest.is_some() {
                return Ok(self.catalog.clone());
            }
            let digested = self.oids.clone();
            session.begin("REPEATABLE READ READ ONLY").await?;
            self.read_relations(session).await?;
            self.read_definitions(session).await?;
            session.end("ROLLBACK").await?;
            let names = self.read_views(session).await?.names();
            if names.is_subset(&self.names) && self.oids == digested {
                self.digest = Some(digest);
                return Ok(self.catalog.clone());
            }
            self.names.extend(names);
        }
    }

    fn query(&self, template: &str) -> String {
        let names: Vec<String> = self.names.iter().map(|name| literal(name)).collect();
        let oids: Vec<String> = self.oids.iter().map(u64::to_string).collect();
        // A literal has no `$`. Comments would only make the text longer.
        let lines: Vec<&str> = template.lines().filter(|line| !line.trim_start().starts_with("--")).collect();
        (lines.join("\n").replace("$roles", ROLES).replace("$schemas", schemas_query(self.server_version)))
            .replace("$publication", &self.publication)
            .replace("$oids", &format!("'{{{}}}'::oid[]", oids.join(",")))
            .replace("$names", &format!("ARRAY[{}]::name[]", names.join(",")))
    }

    /// Reads the missing texts of the views that the dependents involve, and returns the plan with them.
    async fn read_views(&mut self, session: &mut Session) -> Result<Plan, LogError> {
        loop {
            let plan = Plan::new(Dialect::Postgres, &self.catalog, &self.dependents);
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
            if !has_read {
                return Ok(plan);
            }
        }
    }

    async fn read_definitions(&mut self, session: &mut Session) -> Result<(), LogError> {
        let rows = session.rows(&self.query(include_str!("definitions.sql"))).await?;
        let Catalog { relations, functions, definitions, .. } = &mut self.catalog;
        functions.clear();
        definitions.clear();
        for row in rows {
            let definition = definitions.entry(row.text(0).to_owned()).or_default();
            definition.version.push_str(row.text(1));
            let mentions = words(row.text(2));
            if !row.text(3).is_empty() {
                // The server does not check that an immutable function reads no table.
                let has = |names: &[&str]| names.iter().any(|name| mentions.contains(*name));
                let names_table = has(&["from", "table"]) && relations.keys().any(|table| has(&[&table.name]));
                let is_pure = row.is_true(3) && !names_table && !has(&["execute", "query_to_xml"]);
                let function = functions.entry(row.text(0).to_owned()).or_insert(Function::Pure);
                *function = if is_pure { *function } else { Function::MayRead };
            }
            definition.mentions.extend(mentions);
        }
        let may_read =
            |functions: &BTreeMap<String, Function>, name: &String| functions.get(name) == Some(&Function::MayRead);
        while let Some((caller, _)) = definitions.iter().find(|(name, it)| {
            functions.get(*name) == Some(&Function::Pure)
                && it.mentions.iter().any(|callee| may_read(functions, callee))
        }) {
            functions.insert(caller.clone(), Function::MayRead);
        }
        Ok(())
    }

    async fn read_relations(&mut self, session: &mut Session) -> Result<(), LogError> {
        let schemas = session.rows("SELECT unnest(current_schemas(false))").await?;
        let search_path: Vec<String> = schemas.iter().map(|row| row.text(0).to_owned()).collect();
        let mut known_views = std::mem::take(&mut self.views);
        if search_path != self.catalog.search_path {
            // Their texts leave out the schemas that are on the path.
            known_views.clear();
        }
        self.catalog.search_path = search_path;
        let rows = session.rows(&self.query(include_str!("relations.sql"))).await?;
        self.oids = rows.iter().flat_map(|row| row.text(9).split(' ')).filter_map(|oid| oid.parse().ok()).collect();
        let names: HashMap<&str, TableName> = rows.iter().map(|row| (row.text(0), name_of(row))).collect();
        *self.table_names.lock() =
            names.iter().filter_map(|(oid, name)| Some((oid.parse().ok()?, Arc::new(name.clone())))).collect();
        self.schemas.retain(|oid, _| names.contains_key(oid.as_str()));
        let mut schema_counts: HashMap<&str, usize> = HashMap::new();
        for name in names.values() {
            *schema_counts.entry(&name.name).or_default() += 1;
        }
        let mut relations: HashMap<&str, Relation> = HashMap::new();
        for row in &rows {
            let name = name_of(row);
            let schema = self.schemas.entry(row.text(0).to_owned()).or_default();
            schema.update(row.text(12), schema_counts[name.name.as_str()] > 1);
            let fingerprint = format!("{}{}", row.text(8), schema.suspect);
            let text = known_views.remove(&name).filter(|view| view.fingerprint == fingerprint).and_then(|it| it.text);
            if row.text(3) == "v" {
                self.views
                    .insert(name, View { oid: row.number(0)?, fingerprint: fingerprint.clone(), text: text.clone() });
            }
            let relation = Relation {
                kind: text.map_or_else(|| kind_of(row), RelationKind::View),
                children: row.text(7).split(' ').filter_map(|child| names.get(child).cloned()).collect(),
                logs_old_rows: row.is_true(6),
                fingerprint,
                ..Relation::default()
            };
            relations.insert(row.text(0), relation);
        }
        for row in session.rows(&self.query(include_str!("columns.sql"))).await? {
            if let Some(relation) = relations.get_mut(row.text(0)) {
                relation.columns.push(column_of(&row));
            }
        }
        for row in session.rows(&self.query(include_str!("policies.sql"))).await? {
            if let Some(Relation { kind: RelationKind::Guarded(security), .. }) = relations.get_mut(row.text(0)) {
                match row.text(1) {
                    "" => security
                        .relations
                        .push(TableName { schema: row.text(2).to_owned(), name: row.text(3).to_owned() }),
                    function => security.functions.push(function.to_owned()),
                }
            }
        }
        self.catalog.relations = relations.into_iter().map(|(oid, relation)| (names[oid].clone(), relation)).collect();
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
        "m" if relation.is_true(11) => {
            unlogged("a materialized view with a unique index, which can be refreshed in place")
        }
        "m" => RelationKind::Materialized,
        "f" => unlogged("a foreign table"),
        "S" => unlogged("a sequence"),
        "r" if !relation.is_true(4) => unlogged("an unlogged table"),
        _ if relation.is_true(5) => {
            RelationKind::Guarded(RowSecurity { is_bypassed: relation.is_true(10), ..RowSecurity::default() })
        }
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
        definition: row.text(6).to_owned(),
        equality,
        spelling: Spelling::of(equality, row.text(5)),
        filled_digits: 0,
        is_generated,
        is_in_identity: row.is_true(4) && !is_generated,
        is_in_key: row.is_true(7),
    }
}
