//! Random transactions.

use super::schema::{Domain, IDS, Relation, Schema, TABLES};
use super::surroundings::connect;
use larder_testing::Random;
use larder_tests::database::{DatabaseLogin, DatabaseSession};

/// A connection that writes, and reconnects when the database has been killed.
pub struct Writer {
    login: DatabaseLogin,
    session: Option<DatabaseSession>,
    schema: Schema,
    random: Random,
    /// Whether the database may be killed.
    pub expects_outage: bool,
    /// The statements that it has sent since the last comparison.
    pub recent: Vec<String>,
}

impl Writer {
    pub fn new(login: DatabaseLogin, schema: &Schema, seed: u64) -> Writer {
        let random = Random::new(seed);
        Writer { login, session: None, schema: schema.clone(), random, expects_outage: false, recent: Vec::new() }
    }

    /// Ends the session of an outage.
    pub fn disconnect(&mut self) {
        self.session = None;
        self.expects_outage = false;
    }

    /// Gives three quarters of the ids of each table a row.
    pub fn fill(&mut self) {
        for number in 0..TABLES {
            let table = self.schema.relations[number].clone();
            let ids: Vec<usize> = (0..IDS).filter(|_| self.random.percent(75)).chain([IDS - 1]).collect();
            let statements: Vec<String> = ids.into_iter().map(|id| self.upsert(&table, id)).collect();
            // Each half is in one partition, and the other may be detached.
            for half in statements.chunks(statements.len().div_ceil(2)) {
                self.run(&[format!("BEGIN; {}; COMMIT", half.join("; "))]);
            }
        }
    }

    /// Runs a transaction. Only a constraint, a deadlock with another writer, or an outage may end it.
    pub fn transact(&mut self) {
        let statements = match self.random.below(10) {
            0..6 => vec![self.statement()],
            6 | 7 => {
                vec!["BEGIN".to_owned(), self.statement(), self.statement(), self.statement(), "COMMIT".to_owned()]
            }
            8 => vec!["BEGIN".to_owned(), self.statement(), "ROLLBACK".to_owned()],
            _ => vec![
                "BEGIN".to_owned(),
                self.statement(),
                "SAVEPOINT here".to_owned(),
                self.statement(),
                "ROLLBACK TO SAVEPOINT here".to_owned(),
                "COMMIT".to_owned(),
            ],
        };
        self.run(&statements);
    }

    fn run(&mut self, statements: &[String]) {
        if self.session.is_none() {
            self.session = connect(&self.login);
        }
        let Some(session) = &mut self.session else { return };
        for statement in statements {
            self.recent.push(statement.clone());
            let Err(error) = session.try_execute(statement) else { continue };
            self.recent.push(format!("-- {error}"));
            let is_own = error.code().is_some_and(|code| code.starts_with("23") || code.starts_with("40"));
            assert!(is_own || self.expects_outage, "{statement}: {error:?}");
            if session.try_execute("ROLLBACK").is_err() {
                self.session = None;
            }
            return;
        }
    }

    fn statement(&mut self) -> String {
        let table = self.schema.relations[self.random.below(TABLES)].clone();
        let name = &table.name;
        let id = self.random.below(IDS);
        match self.random.below(20) {
            0..5 => self.upsert(&table, id),
            5..13 => format!("UPDATE {name} SET {} WHERE id = {id}", self.assignment(&table)),
            13 | 14 => {
                let new = self.random.below(IDS);
                format!("DELETE FROM {name} WHERE id = {new}; UPDATE {name} SET id = {new} WHERE id = {id}")
            }
            15 | 16 => format!("DELETE FROM {name} WHERE id = {id}"),
            17 | 18 => {
                let group = table.group.random_literal(&mut self.random);
                format!("UPDATE {name} SET {} WHERE grp = {group}", self.assignment(&table))
            }
            _ => format!("UPDATE {name} SET amount = 2 - amount"),
        }
    }

    fn assignment(&mut self, table: &Relation) -> String {
        let column = self.random.pick(&["parent", "grp", "label", "amount", "note"]);
        format!("{column} = {}", self.value(table, column))
    }

    fn upsert(&mut self, table: &Relation, id: usize) -> String {
        let values = ["parent", "grp", "label", "amount", "note"].map(|column| self.value(table, column)).join(", ");
        let conflict = if self.schema.is_postgres() { "CONFLICT (id) DO UPDATE SET" } else { "DUPLICATE KEY UPDATE" };
        let assignment = self.assignment(table);
        let name = &table.name;
        format!(
            "INSERT INTO {name} (id, parent, grp, label, amount, note) VALUES ({id}, {values}) ON {conflict} {assignment}"
        )
    }

    fn value(&mut self, table: &Relation, column: &str) -> String {
        let random = &mut self.random;
        match (column, &table.parent) {
            ("label", _) => Domain::Text.random_literal(random),
            _ if random.percent(10) => "NULL".to_owned(),
            ("parent", Some(parent)) => {
                format!("(SELECT max(p.id) FROM {parent} p WHERE p.id <= {})", random.below(IDS))
            }
            ("parent", None) => Domain::Id.random_literal(random),
            ("grp", _) => table.group.random_literal(random),
            ("amount", _) => Domain::Small.random_literal(random),
            _ => format!("repeat('n{}', {})", random.below(1000), random.pick(&["1", "1500"])),
        }
    }
}
