//! Random tables and views, and changes of them.
//!
//! Each has the columns `id`, `parent`, `grp`, `label`, `amount` and `note`, so that any query fits any of them. A table's
//! number gives its role, so that every schema has cascades, partitions and a generated column. Types, collations, replica
//! identities and the actions of foreign keys are random. Values are few, so that writes and keys meet often.

use larder_testing::Random;
use larder_tests::database::DatabaseKind;

pub const TABLES: usize = 6;
/// Table `n` below this has a foreign key to table `n - 1`.
const LINKED: usize = 3;
const PARTITIONED: usize = 3;
/// It also has the column `twice`.
pub const GENERATED: usize = 4;
/// No view or foreign key refers to it, so it can be rewritten and replaced.
pub const FREE: usize = 5;
/// Ids and parents are below this.
pub const IDS: usize = 16;
/// Texts that some collations take for equal.
const TEXTS: [&str; 7] = ["tea", "Tea", "téa", "tea ", "oats", "o-ats", "7"];

/// The values of a column, or of a part of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Domain {
    Id,
    Small,
    Text,
    Uuid,
}

impl Domain {
    pub fn values(self) -> Vec<String> {
        match self {
            Domain::Id => (0..IDS).map(|id| id.to_string()).collect(),
            Domain::Small => (-1..4).map(|number: i32| number.to_string()).collect(),
            Domain::Text => TEXTS.map(str::to_owned).to_vec(),
            Domain::Uuid => (0..4).map(|last| format!("123e4567-e89b-12d3-a456-42661417400{last}")).collect(),
        }
    }

    /// A value as SQL.
    pub fn literal(self, value: &str) -> String {
        match self {
            Domain::Id | Domain::Small => value.to_owned(),
            Domain::Text | Domain::Uuid => format!("'{value}'"),
        }
    }

    pub fn random_literal(self, random: &mut Random) -> String {
        let values = self.values();
        self.literal(&values[random.below(values.len())])
    }
}

/// A table or view.
#[derive(Clone, Debug)]
pub struct Relation {
    pub name: String,
    /// The values of `grp`.
    pub group: Domain,
    /// The table that `parent` refers to by a foreign key.
    pub parent: Option<String>,
}

/// A change that the log does not show as a few rows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BulkChange {
    Truncate,
    TruncatePartition,
    /// Takes a partition's rows out of its table, or brings them back.
    SwapPartition,
    /// Changes all values of a column, or in MariaDB the order of the columns.
    Rewrite,
    ReplaceColumn,
    ReplaceTable,
    ReplaceView,
    /// Changes a replica identity, or in MariaDB a collation.
    Identity,
    HugeTransaction,
    /// Changes rows while their schema, or in MariaDB their table, has another name.
    RenameAndBack,
    /// Replaces a table by one from another schema, which the log has already shown under its old name.
    SwapSchemas,
}

#[derive(Clone, Debug)]
pub struct Schema {
    pub product: DatabaseKind,
    /// The tables, and then the views.
    pub relations: Vec<Relation>,
    /// The statements that have created and changed it.
    pub history: Vec<String>,
    is_detached: bool,
}

impl Schema {
    pub fn random(product: DatabaseKind, random: &mut Random) -> Schema {
        let mut schema = Schema { product, relations: Vec::new(), history: Vec::new(), is_detached: false };
        if schema.is_postgres() {
            schema.history.push("CREATE EXTENSION citext".to_owned());
            let options = "provider = icu, locale = 'und-u-ks-level1', deterministic = false";
            schema.history.push(format!("CREATE COLLATION loose ({options})"));
        }
        (0..TABLES).for_each(|number| schema.add_table(number, random));
        schema.history.push(filtered_view(random));
        schema.history.push(
            "CREATE VIEW v1 AS SELECT a.id, b.parent, a.grp, a.label, b.amount, a.note FROM t2 a JOIN v0 b ON b.id = a.parent"
                .to_owned(),
        );
        for (name, table) in [("v0", 1), ("v1", 2)] {
            let group = schema.relations[table].group;
            schema.relations.push(Relation { name: name.to_owned(), group, parent: None });
        }
        schema
    }

    pub fn is_postgres(&self) -> bool {
        self.product == DatabaseKind::Postgres
    }

    fn text_type(&self, random: &mut Random) -> &'static str {
        if self.is_postgres() {
            random.pick(&["TEXT", "VARCHAR(9)", "CHAR(6)", "CITEXT", "TEXT COLLATE loose"])
        } else {
            random.pick(&[
                "VARCHAR(9) COLLATE utf8mb4_bin",
                "VARCHAR(9) COLLATE utf8mb4_general_ci",
                "CHAR(6) COLLATE utf8mb4_unicode_ci",
                "VARCHAR(9) COLLATE latin1_swedish_ci",
            ])
        }
    }

    fn add_table(&mut self, number: usize, random: &mut Random) {
        let name = format!("t{number}");
        let (group, group_type) = match random.below(4) {
            0 => (Domain::Small, random.pick(&["SMALLINT", "BIGINT", "DECIMAL(6, 1)"])),
            1 => (Domain::Uuid, if self.product.is_mysql() { "CHAR(36)" } else { "UUID" }),
            _ => (Domain::Text, self.text_type(random)),
        };
        // The two ends of a foreign key need the same type.
        let id_type = if number < LINKED { "INT" } else { random.pick(&["INT", "BIGINT"]) };
        let label_type = self.text_type(random);
        let parent = (1..LINKED).contains(&number).then(|| format!("t{}", number - 1));
        let more = match &parent {
            Some(parent) => {
                let action = random.pick(&["CASCADE", "SET NULL"]);
                format!(", FOREIGN KEY (parent) REFERENCES {parent} (id) ON DELETE {action} ON UPDATE CASCADE")
            }
            None if number == GENERATED => ", twice INT GENERATED ALWAYS AS (amount * 2) STORED".to_owned(),
            None => String::new(),
        };
        let table = format!(
            "CREATE TABLE {name} (id {id_type} PRIMARY KEY, parent INT, grp {group_type}, label {label_type} NOT NULL, \
             amount INT, note TEXT{more})"
        );
        self.history.push(match (number == PARTITIONED, self.is_postgres()) {
            (false, _) => table,
            (true, true) => format!(
                "{table} PARTITION BY RANGE (id); CREATE TABLE low PARTITION OF {name} FOR VALUES FROM (0) TO (8); \
                 CREATE TABLE high PARTITION OF {name} FOR VALUES FROM (8) TO (MAXVALUE)"
            ),
            (true, false) => format!(
                "{table} PARTITION BY RANGE (id) (PARTITION low VALUES LESS THAN (8), PARTITION high VALUES LESS THAN \
                 MAXVALUE); CREATE TABLE spare LIKE {name}; ALTER TABLE spare REMOVE PARTITIONING"
            ),
        });
        if self.is_postgres() {
            // The log leaves out a long value that is stored outside its row and has not changed.
            self.history.push(format!("ALTER TABLE {name} ALTER note SET STORAGE EXTERNAL"));
            self.history.push(format!("CREATE UNIQUE INDEX {name}_label ON {name} (id, label)"));
            self.history.push(replica_identity(number, random));
        }
        self.relations.push(Relation { name, group, parent });
    }

    /// Returns the statements of a change.
    pub fn change(&mut self, change: BulkChange, random: &mut Random) -> String {
        let free = format!("t{FREE}");
        let statements = match (change, self.is_postgres()) {
            (BulkChange::Truncate, true) => format!("TRUNCATE t{} CASCADE", random.below(TABLES)),
            (BulkChange::Truncate, false) => format!("SET foreign_key_checks = 0; TRUNCATE t{}", random.below(TABLES)),
            (BulkChange::TruncatePartition, true) => "TRUNCATE high".to_owned(),
            (BulkChange::TruncatePartition, false) => format!("ALTER TABLE t{PARTITIONED} TRUNCATE PARTITION high"),
            (BulkChange::SwapPartition, true) => {
                self.is_detached = !self.is_detached;
                if self.is_detached {
                    format!("ALTER TABLE t{PARTITIONED} DETACH PARTITION low")
                } else {
                    format!("ALTER TABLE t{PARTITIONED} ATTACH PARTITION low FOR VALUES FROM (0) TO (8)")
                }
            }
            (BulkChange::SwapPartition, false) => {
                format!("ALTER TABLE t{PARTITIONED} EXCHANGE PARTITION low WITH TABLE spare")
            }
            (BulkChange::Rewrite, true) => format!("ALTER TABLE {free} ALTER amount TYPE INT USING 2 - amount"),
            (BulkChange::Rewrite, false) => format!("ALTER TABLE {free} MODIFY amount INT FIRST"),
            (BulkChange::ReplaceColumn, _) => {
                format!("ALTER TABLE {free} DROP COLUMN amount, ADD COLUMN amount INT DEFAULT {}", random.below(4))
            }
            (BulkChange::ReplaceTable, true) => format!(
                "CREATE TABLE copy (LIKE {free} INCLUDING ALL); INSERT INTO copy SELECT * FROM {free} WHERE id % 3 > 0; \
                 DROP TABLE {free}; ALTER TABLE copy RENAME TO {free}"
            ),
            (BulkChange::ReplaceTable, false) => format!(
                "DROP TABLE IF EXISTS copy; CREATE TABLE copy LIKE {free}; INSERT INTO copy SELECT * FROM {free} \
                 WHERE id % 3 > 0; RENAME TABLE {free} TO former, copy TO {free}; DROP TABLE former"
            ),
            (BulkChange::ReplaceView, _) => filtered_view(random),
            (BulkChange::Identity, true) => replica_identity(random.below(FREE), random),
            (BulkChange::Identity, false) => {
                format!("ALTER TABLE {free} MODIFY label {} NOT NULL", self.text_type(random))
            }
            (BulkChange::RenameAndBack, true) => format!(
                "ALTER SCHEMA public RENAME TO away; UPDATE away.{free} SET amount = 2 - amount; ALTER SCHEMA away RENAME TO public"
            ),
            (BulkChange::RenameAndBack, false) => {
                format!("RENAME TABLE {free} TO away; UPDATE away SET amount = 2 - amount; RENAME TABLE away TO {free}")
            }
            (BulkChange::SwapSchemas, true) => format!(
                "CREATE SCHEMA staging; CREATE TABLE staging.{free} (LIKE {free} INCLUDING ALL); \
                 ALTER PUBLICATION larder ADD TABLE staging.{free}; INSERT INTO staging.{free} SELECT * FROM {free} WHERE id % 5 > 0; \
                 DROP TABLE {free}; ALTER TABLE staging.{free} SET SCHEMA public; DROP SCHEMA staging"
            ),
            (BulkChange::SwapSchemas, false) => format!(
                "CREATE DATABASE staging; CREATE TABLE staging.{free} LIKE {free}; \
                 INSERT INTO staging.{free} SELECT * FROM {free} WHERE id % 5 > 0; \
                 RENAME TABLE {free} TO staging.former, staging.{free} TO {free}; DROP DATABASE staging"
            ),
            (BulkChange::HugeTransaction, _) => {
                let digits: Vec<String> = (0..12).map(|digit| format!("SELECT {digit} AS n")).collect();
                let digits = format!("({})", digits.join(" UNION ALL "));
                format!(
                    "BEGIN; INSERT INTO {free} (id, label) SELECT {IDS} + a.n + 12 * b.n + 144 * c.n + 1728 * d.n, 'bulk' \
                     FROM {digits} a, {digits} b, {digits} c, {digits} d; DELETE FROM {free} WHERE id >= {IDS}; \
                     UPDATE {free} SET amount = 2 - amount; COMMIT"
                )
            }
        };
        self.history.push(statements.clone());
        statements
    }
}

fn filtered_view(random: &mut Random) -> String {
    let filter =
        random.pick(&["amount > 0", "amount <> 2", "id % 2 = 0", "id NOT IN (SELECT id FROM t4 WHERE amount = 1)"]);
    format!("CREATE OR REPLACE VIEW v0 AS SELECT id, parent, grp, label, amount, note FROM t1 WHERE {filter}")
}

fn replica_identity(table: usize, random: &mut Random) -> String {
    if table == PARTITIONED {
        let [low, high] = [(); 2].map(|()| random.pick(&["DEFAULT", "FULL"]));
        return format!("ALTER TABLE low REPLICA IDENTITY {low}; ALTER TABLE high REPLICA IDENTITY {high}");
    }
    match random.below(3) {
        0 => format!("ALTER TABLE t{table} REPLICA IDENTITY USING INDEX t{table}_label"),
        // From version 18 on, a published table whose identity has a generated column refuses updates.
        1 if table != GENERATED => format!("ALTER TABLE t{table} REPLICA IDENTITY FULL"),
        _ => format!("ALTER TABLE t{table} REPLICA IDENTITY DEFAULT"),
    }
}
