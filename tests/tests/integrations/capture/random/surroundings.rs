//! What else a database has: odd defaults, a user with few rights, migrations, and keys that none of them concerns.

use super::schema::FREE;
use larder_testing::Random;
use larder_tests::database::{Database, DatabaseKind, DatabaseLogin, DatabaseSession, PASSWORD};

/// Their values end with the time of their load, and their rows never change.
pub const CALM_KEYS: [&str; 8] = ["calm:0", "calm:1", "calm:2", "calm:3", "calm:4", "calm:5", "calm:6", "calm:7"];
pub const CALM_QUERY: &str = "SELECT concat(b.parent, ' ', current_timestamp(6)) FROM calm a JOIN calm b ON b.id = a.parent WHERE a.id = {id:int}";

const POSTGRES_DEFAULTS: [&str; 8] = [
    "default_transaction_isolation = serializable",
    "default_transaction_read_only = on",
    "idle_session_timeout = '1s'",
    "idle_in_transaction_session_timeout = '1s'",
    "standard_conforming_strings = off",
    "client_encoding = 'LATIN1'",
    "synchronous_commit = off",
    "DateStyle = 'German'",
];
const MYSQL_DEFAULTS: [&str; 6] = [
    "--autocommit=0",
    "--transaction-isolation=READ-UNCOMMITTED",
    "--binlog-row-image=MINIMAL",
    "--sql-mode=ANSI_QUOTES,NO_BACKSLASH_ESCAPES,STRICT_ALL_TABLES",
    "--wait-timeout=2",
    "--binlog-checksum=NONE",
];

pub struct Surroundings {
    product: DatabaseKind,
    defaults: Vec<&'static str>,
    /// Whether a new stream can begin where an old one has ended.
    pub can_resume: bool,
}

impl Surroundings {
    pub fn random(product: DatabaseKind, random: &mut Random) -> Surroundings {
        let is_postgres = product == DatabaseKind::Postgres;
        let all = if is_postgres { &POSTGRES_DEFAULTS[..] } else { &MYSQL_DEFAULTS };
        let defaults = all.iter().copied().filter(|_| random.percent(50)).collect();
        let can_resume = !is_postgres || random.percent(50);
        println!("defaults: {defaults:?}, can resume: {can_resume}");
        Surroundings { product, defaults, can_resume }
    }

    pub fn start_database(&self) -> Database {
        let flags = if self.product == DatabaseKind::Postgres {
            "-c log_statement=none -c deadlock_timeout=50ms -c jit=off -c max_slot_wal_keep_size=1GB".to_owned()
        } else {
            format!("--general-log=0 {}", self.defaults.join(" "))
        };
        Database::start_with_log_and(self.product, flags.trim_end())
    }

    /// Creates the user of the cache, who may only read, and the tables beside the schema. Returns the origin's fields.
    pub fn prepare(&self, shop: &Database) -> String {
        shop.execute(
            "CREATE TABLE calm (id INT PRIMARY KEY, parent INT); CREATE TABLE side (id INT PRIMARY KEY); \
             CREATE TABLE other_side (id INT PRIMARY KEY); CREATE USER clerk; \
             INSERT INTO calm VALUES (0, 1), (1, 2), (2, 3), (3, 4), (4, 5), (5, 6), (6, 7), (7, 0), (100, 0)",
        );
        let mut fields = format!("url = '{}'", shop.url().replace("shop@", "cache@"));
        if self.product == DatabaseKind::Postgres {
            shop.execute(&format!(
                "CREATE ROLE cache LOGIN REPLICATION PASSWORD '{PASSWORD}';
                 GRANT SELECT ON ALL TABLES IN SCHEMA public TO cache; ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO cache;
                 CREATE PUBLICATION larder FOR TABLES IN SCHEMA public"
            ));
            self.defaults.iter().for_each(|default| shop.execute(&format!("ALTER ROLE cache SET {default}")));
            fields.push_str("\ncreate-publication = false");
            fields.extend(self.can_resume.then_some("\ncapture-slot = 'cache'"));
        } else {
            shop.execute(&format!(
                "CREATE USER cache IDENTIFIED BY '{PASSWORD}'; GRANT SELECT, SHOW VIEW ON shop.* TO cache; \
                 GRANT REPLICATION SLAVE, REPLICATION CLIENT ON *.* TO cache"
            ));
        }
        fields
    }
}

/// A session of the application. A statement fails if it waits for a lock much longer than any query here takes.
pub fn connect(login: &DatabaseLogin) -> Option<DatabaseSession> {
    let mut session = login.try_connect().ok()?;
    let limit = match login.product {
        DatabaseKind::Postgres => "SET lock_timeout = '10s'",
        _ => "SET lock_wait_timeout = 10, innodb_lock_wait_timeout = 10",
    };
    session.try_execute(limit).is_ok().then_some(session)
}

/// Runs a migration, which changes no result and must not fail.
pub fn migrate(session: &mut DatabaseSession, product: DatabaseKind, random: &mut Random) {
    let column = format!("ALTER TABLE t{FREE} ADD extra INT; ALTER TABLE t{FREE} DROP extra");
    let mut migrations = vec![
        column.as_str(),
        "CREATE OR REPLACE VIEW sides AS SELECT id FROM side JOIN other_side USING (id)",
        "BEGIN; ALTER TABLE other_side ADD a INT; ALTER TABLE side ADD a INT; ALTER TABLE other_side DROP a; \
         ALTER TABLE side DROP a; COMMIT",
        "CREATE TABLE passing (id INT PRIMARY KEY); INSERT INTO passing VALUES (1); DROP TABLE passing",
        "GRANT SELECT ON calm TO clerk; REVOKE SELECT ON calm FROM clerk",
        "UPDATE calm SET parent = 1 - parent WHERE id = 100",
    ];
    migrations.extend(if product == DatabaseKind::Postgres {
        ["CREATE OR REPLACE FUNCTION unused() RETURNS int LANGUAGE sql AS 'SELECT 1'", "REINDEX TABLE calm"]
    } else {
        ["DROP PROCEDURE IF EXISTS unused", "CREATE INDEX passing ON calm (parent); DROP INDEX passing ON calm"]
    });
    session.execute(migrations[random.below(migrations.len())]);
}
