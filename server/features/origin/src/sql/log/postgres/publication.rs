//! The publication: whether it shows all changes of some tables, and the statements that make it do so.
//!
//! The server refuses to update or delete rows of a published table that has no replica identity. So such a table is never
//! added, and no advice adds it without giving it an identity first. A partitioned table brings its future partitions along.
//! It is added as a whole only if they inherit a primary key from it.

use super::session::{Session, TextRow};
use crate::error::{FailureKind, LoadError};
use crate::sql::log::{LogError, Prerequisite, required};
use crate::sql::postgres::literal;
use crate::sql::session_settings::WRITING;
use larder_capture::{Catalog, TableName};
use std::collections::{BTreeSet, HashMap, HashSet};

/// Comments that follow a statement, and name the later migrations with which it would stop the application's writes.
const FULL_WARNING: &str = "-- Warning: UPDATE and DELETE then fail if a publication lists the table's columns or, from \
    PostgreSQL 18 on, if it gets a generated column that is virtual or unpublished. Before that, use a primary key and \
    REPLICA IDENTITY DEFAULT.";
const KEY_WARNING: &str = "-- Warning: UPDATE and DELETE fail while a published table has no replica identity. To replace \
    its primary key, drop and add it in one transaction.";

/// The first version of each major one whose stream is sure to notice a table that is added while others write to it.
const NOTICES_ADDITIONS: [u64; 5] = [130_021, 140_018, 150_013, 160_009, 170_005];

/// The query for the schemas in publications, which came with version 15.
pub(super) fn schemas_query(server_version: u64) -> &'static str {
    if server_version >= 150_000 {
        "SELECT oid, xmin, pnpubid, pnnspid FROM pg_publication_namespace"
    } else {
        "SELECT 0::oid AS oid, '0'::xid AS xmin, 0::oid AS pnpubid, 0::oid AS pnnspid WHERE false"
    }
}

#[derive(Default)]
pub(super) struct Publication {
    pub(super) name: String,
    /// As in `server_version_num`.
    server_version: u64,
    /// Why the server refused the latest attempt to create or extend it.
    refusal: Option<String>,
    /// Whether this is a check for a node that will create and extend it, if its role may.
    pub(super) is_provided_later: bool,
    /// In a check, the tables for which a full identity would narrow changes.
    pub(super) lacking_old_rows: BTreeSet<TableName>,
    /// By the [`Table::membership`] of each published table, the transactions that were writing to it when that was new.
    early_writers: HashMap<String, Vec<String>>,
}

/// A publication and some tables, as they are now.
struct Coverage {
    /// Quoted where SQL needs that, like the names of the tables.
    name: String,
    exists: bool,
    has_all_operations: bool,
    is_via_root: bool,
    has_all_tables: bool,
    tables: Vec<Table>,
}

struct Table {
    oid: u64,
    /// The top of its tree of partitions, or the table itself.
    root: u64,
    name: String,
    unquoted: TableName,
    /// False for a partitioned table.
    has_rows: bool,
    is_wanted: bool,
    is_published: bool,
    /// Whether a row filter or a column list hides something.
    is_filtered: bool,
    identity: Identity,
    /// Whether updates would work with `REPLICA IDENTITY FULL`.
    may_be_full: bool,
    has_default_identity: bool,
    /// Differs each time that it is added to the publication.
    membership: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Identity {
    /// None with which updates work once the table is published.
    Unusable,
    Key,
    Full,
}

impl Table {
    fn parse(row: &TextRow) -> Result<Table, LogError> {
        Ok(Table {
            oid: row.number(0)?,
            root: row.number(1)?,
            name: row.text(2).to_owned(),
            unquoted: TableName { schema: row.text(10).to_owned(), name: row.text(11).to_owned() },
            has_rows: row.is_true(3),
            is_wanted: row.is_true(4),
            is_published: row.is_true(5),
            is_filtered: row.is_true(6),
            identity: match row.text(7) {
                "full" => Identity::Full,
                "key" => Identity::Key,
                _ => Identity::Unusable,
            },
            may_be_full: row.is_true(8),
            has_default_identity: row.is_true(9),
            membership: row.text(12).to_owned(),
        })
    }

    /// The statement that gives it an identity.
    fn identity_statement(&self) -> String {
        let name = &self.name;
        if self.may_be_full {
            format!("ALTER TABLE {name} REPLICA IDENTITY FULL;")
        } else {
            format!("ALTER TABLE {name} ADD PRIMARY KEY (<columns that are not generated>), REPLICA IDENTITY DEFAULT;")
        }
    }
}

impl Coverage {
    fn wanted(&self) -> impl Iterator<Item = &Table> {
        self.tables.iter().filter(|table| table.is_wanted && table.has_rows)
    }

    fn add_statement(&self, table: &Table) -> String {
        // Without ONLY, the tables that inherit from it would come along, whatever their identity.
        format!("ALTER PUBLICATION {} ADD TABLE ONLY {};", self.name, table.name)
    }

    /// The tables to add, as far as that harms no application.
    fn safe_additions(&self) -> Vec<&Table> {
        let is_safe = |table: &Table| table.is_wanted && table.identity != Identity::Unusable;
        let mixed: HashSet<u64> =
            self.tables.iter().filter(|it| it.has_rows && !is_safe(it)).map(|it| it.root).collect();
        let lacking: HashSet<u64> = self.wanted().filter(|it| !it.is_published).map(|it| it.root).collect();
        let is_whole = |table: &&Table| {
            let passes_on_key = table.identity == Identity::Key && table.has_default_identity;
            !table.has_rows && passes_on_key && lacking.contains(&table.oid) && !mixed.contains(&table.oid)
        };
        let mut additions: Vec<&Table> = self.tables.iter().filter(is_whole).collect();
        let roots: HashSet<u64> = additions.iter().map(|it| it.oid).collect();
        additions.extend(self.wanted().filter(|it| !it.is_published && is_safe(it) && !roots.contains(&it.root)));
        additions
    }
}

impl Publication {
    pub(super) fn new(name: &str, server_version: u64) -> Publication {
        Publication { name: name.to_owned(), server_version, ..Publication::default() }
    }

    /// The stream lacks what a transaction wrote to a table before that was added. A new slot waits for such transactions.
    /// With an open stream, the table waits for them.
    async fn await_early_writers(
        &mut self,
        control: &mut Session,
        coverage: &Coverage,
        is_streaming: bool,
    ) -> Result<Vec<Prerequisite>, LogError> {
        let mut found = Vec::new();
        let mut known = std::mem::take(&mut self.early_writers);
        for table in coverage.wanted().filter(|table| table.is_published) {
            let before = known.remove(&table.membership);
            let is_unsure =
                |fixed: &u64| fixed / 10_000 == self.server_version / 10_000 && self.server_version < *fixed;
            if is_streaming && before.is_none() && NOTICES_ADDITIONS.iter().any(is_unsure) {
                let detail = "the publication has a new table, for which this minor version needs a new stream";
                return Err(LogError::Failed(LoadError::new(FailureKind::Unavailable, detail)));
            }
            let mut writers = Vec::new();
            if is_streaming && before.as_ref().is_none_or(|writers| !writers.is_empty()) {
                // Unlike its virtual id, the id of a transaction stays the same when it is prepared.
                let query = format!(
                    "WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE granted)
                     SELECT own.transactionid FROM locks l JOIN locks own USING (virtualtransaction)
                     WHERE l.relation = {} AND l.mode = 'RowExclusiveLock' AND own.locktype = 'transactionid'
                       AND l.database = (SELECT oid FROM pg_database WHERE datname = current_database())",
                    table.oid
                );
                writers.extend(control.rows(&query).await?.iter().map(|row| row.text(0).to_owned()));
                writers.retain(|id| before.as_ref().is_none_or(|before| before.contains(id)));
            }
            if !writers.is_empty() {
                let problem = format!("transactions may have written to {} before it was published", table.name);
                found.push(required(problem, "wait until they have ended").of(&table.unquoted));
            }
            self.early_writers.insert(table.membership.clone(), writers);
        }
        Ok(found)
    }

    async fn coverage(&self, control: &mut Session, tables: &BTreeSet<&TableName>) -> Result<Coverage, LogError> {
        let name = literal(&self.name);
        let query = format!(
            "SELECT quote_ident({name}), oid IS NOT NULL, pubinsert AND pubupdate AND pubdelete AND pubtruncate, pubviaroot,
               puballtables
             FROM (SELECT) one LEFT JOIN pg_publication ON pubname = {name}"
        );
        let row = control.row(&query).await?;
        let schemas: Vec<String> = tables.iter().map(|table| literal(&table.schema)).collect();
        let names: Vec<String> = tables.iter().map(|table| literal(&table.name)).collect();
        let query = format!(
            "WITH RECURSIVE target(name) AS (SELECT {name}::name), schemas AS ({}),
             wanted(schema, name) AS (SELECT * FROM unnest(ARRAY[{}]::name[], ARRAY[{}]::name[]))\n{}",
            schemas_query(self.server_version),
            schemas.join(","),
            names.join(","),
            include_str!("tables.sql")
        );
        Ok(Coverage {
            name: row.text(0).to_owned(),
            exists: row.is_true(1),
            has_all_operations: row.is_true(2),
            is_via_root: row.is_true(3),
            has_all_tables: row.is_true(4),
            tables: control.rows(&query).await?.iter().map(Table::parse).collect::<Result<_, _>>()?,
        })
    }

    fn create_statement(&self, coverage: &Coverage) -> String {
        let options = if self.server_version >= 180_000 { " WITH (publish_generated_columns = stored)" } else { "" };
        format!("CREATE PUBLICATION {}{options};", coverage.name)
    }

    /// Whether the role may run all the statements of [`Publication::extend`].
    async fn has_rights(&self, control: &mut Session, coverage: &Coverage) -> Result<bool, LogError> {
        let tables: Vec<String> = coverage.safe_additions().iter().map(|table| table.oid.to_string()).collect();
        let query = format!(
            "SELECT NOT pg_is_in_recovery()
               AND coalesce((SELECT pg_has_role(pubowner, 'USAGE') FROM pg_publication WHERE pubname = {}),
                 has_database_privilege(current_database(), 'CREATE'))
               AND NOT EXISTS (SELECT FROM pg_class WHERE oid = ANY ('{{{}}}') AND NOT pg_has_role(relowner, 'USAGE'))",
            literal(&self.name),
            tables.join(",")
        );
        Ok(control.row(&query).await?.is_true(0))
    }

    /// What is missing, in the order in which the statements can be run.
    pub(super) async fn prerequisites(
        &mut self,
        control: &mut Session,
        catalog: &Catalog,
        tables: &BTreeSet<TableName>,
        is_streaming: bool,
    ) -> Result<Vec<Prerequisite>, LogError> {
        let coverage = self.coverage(control, &with_descendants(catalog, tables)).await?;
        let name = &coverage.name;
        let is_advice = self.is_provided_later && self.has_rights(control, &coverage).await?;
        let note = match &self.refusal {
            Some(why) => format!(" (the node has tried: {why})"),
            None if is_advice => " (the node will run this itself)".to_owned(),
            None if self.is_provided_later => " (the role may not run this itself)".to_owned(),
            None => String::new(),
        };
        let mut found = self.await_early_writers(control, &coverage, is_streaming).await?;
        if !coverage.exists {
            let problem = format!("the publication {name} does not exist{note}");
            found.push(Prerequisite { is_advice, ..required(problem, self.create_statement(&coverage)) });
        }
        for table in coverage.wanted().filter(|table| table.identity == Identity::Unusable) {
            let problem =
                format!("{} has no usable replica identity, so its updates fail while it is published", table.name);
            let mut statements = vec![table.identity_statement()];
            statements.extend((!table.is_published).then(|| coverage.add_statement(table)));
            let warning = if table.may_be_full { FULL_WARNING } else { KEY_WARNING };
            found.push(required(problem, format!("{}\n{warning}", statements.join(" "))).of(&table.unquoted));
        }
        for table in coverage.safe_additions() {
            let problem = format!("the publication {name} lacks {}{note}", table.name);
            let warning = if table.identity == Identity::Full { FULL_WARNING } else { KEY_WARNING };
            let remedy = format!("{}\n{warning}", coverage.add_statement(table));
            found.push(Prerequisite { is_advice, ..required(problem, remedy).of(&table.unquoted) });
        }
        for table in coverage.wanted().filter(|table| table.is_filtered) {
            let problem = format!("the publication {name} leaves out rows or columns of {}", table.name);
            let remove = format!("ALTER PUBLICATION {name} DROP TABLE ONLY {};", table.name);
            found.push(
                required(problem, format!("BEGIN; {remove} {} COMMIT;", coverage.add_statement(table)))
                    .of(&table.unquoted),
            );
        }
        if coverage.exists && !coverage.has_all_operations {
            // Published updates need an identity that fits the table's row filter and column list.
            let is_at_risk = |it: &Table| !it.is_wanted && (it.identity == Identity::Unusable || it.is_filtered);
            let remedy = if coverage.has_all_tables
                || coverage.tables.iter().any(|it| it.is_published && is_at_risk(it))
            {
                "set publication to a new name: with more operations, this one could make updates of its other tables fail".to_owned()
            } else {
                format!("ALTER PUBLICATION {name} SET (publish = 'insert, update, delete, truncate');\n{KEY_WARNING}")
            };
            found.push(required(format!("the publication {name} leaves out some operations"), remedy));
        }
        if coverage.is_via_root && coverage.wanted().any(|table| table.root != table.oid) {
            let problem = format!("the publication {name} names no partitions, and leaves out the TRUNCATE of one");
            found
                .push(required(problem, format!("ALTER PUBLICATION {name} SET (publish_via_partition_root = false);")));
        }
        let lacks_old_rows = |it: &&Table| it.identity == Identity::Key && self.lacking_old_rows.contains(&it.unquoted);
        for table in coverage.wanted().filter(lacks_old_rows) {
            let problem = format!(
                "the log has only the key of the old rows of {}, so a change may invalidate more keys than it affects",
                table.name
            );
            let remedy = if table.may_be_full {
                format!("{}\n{FULL_WARNING}", table.identity_statement())
            } else {
                "-- Keep it so: with a full identity, a generated column or a column list would make updates fail."
                    .to_owned()
            };
            found.push(Prerequisite { is_advice: true, ..required(problem, remedy) });
        }
        Ok(found)
    }

    /// Creates the publication and adds tables. What the server refuses remains a prerequisite.
    pub(super) async fn provide(
        &mut self,
        control: &mut Session,
        catalog: &Catalog,
        tables: &BTreeSet<TableName>,
    ) -> Result<(), LogError> {
        self.refusal = None;
        match self.extend(control, &with_descendants(catalog, tables)).await {
            Err(LogError::Failed(error)) if matches!(error.kind, FailureKind::Query | FailureKind::Unavailable) => {
                self.refusal = Some(error.cause);
                control.end("ROLLBACK").await
            }
            result => result,
        }
    }

    async fn extend(&self, control: &mut Session, tables: &BTreeSet<&TableName>) -> Result<(), LogError> {
        let before = self.coverage(control, tables).await?;
        let mut statements = Vec::new();
        statements.extend((!before.exists).then(|| self.create_statement(&before)));
        statements.extend(before.safe_additions().into_iter().map(|table| before.add_statement(table)));
        if statements.is_empty() {
            return Ok(());
        }
        let statements = statements.join(" ");
        control.begin(WRITING).await?;
        control.rows(&statements).await?;
        // A table may have lost its identity in between. Now the locks prevent that.
        let endangered = |coverage: &Coverage| -> HashSet<u64> {
            let published = coverage.tables.iter().filter(|it| it.has_rows && it.is_published);
            published.filter(|it| it.identity == Identity::Unusable).map(|it| it.oid).collect()
        };
        if endangered(&self.coverage(control, tables).await?).is_subset(&endangered(&before)) {
            control.end("COMMIT").await?;
            tracing::info!("capture has changed its publication: {statements}");
        } else {
            control.end("ROLLBACK").await?;
        }
        Ok(())
    }
}

/// The tables, their partitions, and the tables that inherit from them.
fn with_descendants<'a>(catalog: &'a Catalog, tables: &'a BTreeSet<TableName>) -> BTreeSet<&'a TableName> {
    let mut all = BTreeSet::new();
    let mut pending: Vec<&TableName> = tables.iter().collect();
    while let Some(table) = pending.pop() {
        if all.insert(table)
            && let Some(relation) = catalog.relations.get(table)
        {
            pending.extend(&relation.children);
        }
    }
    all
}
