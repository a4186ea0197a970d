//! PgBouncer with its default settings, in front of a test's PostgreSQL.

use super::{Database, DatabaseError, DatabaseKind, DatabaseLogin, DatabaseSession, PASSWORD};
use crate::ports::free_address;
use crate::process::log_tail;
use crate::programs;
use crate::wait::wait_long;
use std::process::Child;
use std::time::Duration;

/// For how long a client keeps a connection to PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PoolMode {
    Session,
    Transaction,
}

/// A running PgBouncer on a loopback port. It writes to the database's log. Dropping it kills it.
pub struct PgBouncer {
    pub port: u16,
    server: Option<Child>,
}

impl PgBouncer {
    /// Starts it, and waits until a query gets through. Panics if it is not installed.
    pub fn start(postgres: &Database, mode: PoolMode) -> PgBouncer {
        PgBouncer::start_with(postgres, mode, "")
    }

    /// The same, with more lines for the section `[pgbouncer]`.
    pub fn start_with(postgres: &Database, mode: PoolMode, settings: &str) -> PgBouncer {
        let port = free_address().port();
        let mode = match mode {
            PoolMode::Session => "session",
            PoolMode::Transaction => "transaction",
        };
        let users = postgres.folder.write("pgbouncer-users", &format!("\"shop\" \"{PASSWORD}\"\n"));
        let file = format!("pgbouncer-{port}.ini");
        let text = format!(
            "[databases]\npostgres = host=127.0.0.1 port={}\n[pgbouncer]\nlisten_addr = 127.0.0.1\n\
             listen_port = {port}\nunix_socket_dir =\nauth_file = {users}\npool_mode = {mode}\n{settings}\n",
            postgres.address.port()
        );
        postgres.folder.write(&file, &text);
        let mut command = postgres.command(&programs::PGBOUNCER, &file);
        let mut pooler = PgBouncer { port, server: None };
        wait_long(Duration::from_secs(120), "PgBouncer answers", || {
            // It exits if an outgoing connection has its port at the moment.
            if pooler.server.as_mut().is_none_or(|server| !matches!(server.try_wait(), Ok(None))) {
                pooler.server = Some(command.spawn().expect("it can be started"));
            }
            (pooler.try_connect().and_then(|mut it| it.try_execute("SELECT 1")).is_ok(), log_tail(&postgres.log()))
        });
        pooler
    }

    /// The URL, without the password.
    pub fn url(&self) -> String {
        format!("postgres://shop@127.0.0.1:{}/postgres", self.port)
    }

    /// Runs a query as another application would, and returns the first column of its first row.
    #[track_caller]
    pub fn text(&self, query: &str) -> String {
        self.try_connect().expect("PgBouncer accepts a connection").value(query)
    }

    fn try_connect(&self) -> Result<DatabaseSession, DatabaseError> {
        let url = self.url().replace("shop@", &format!("shop:{PASSWORD}@"));
        DatabaseLogin { product: DatabaseKind::Postgres, url }.try_connect()
    }
}

impl Drop for PgBouncer {
    fn drop(&mut self) {
        if let Some(mut server) = self.server.take() {
            let _ = server.kill();
            let _ = server.wait();
        }
    }
}
