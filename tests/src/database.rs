//! Real databases for tests, each in a folder of its own and on a free loopback port.

use crate::process::{free_address, kill_with_test, log_file, log_tail, new_folder, signal};
use crate::programs::{self, Program};
use crate::wait::wait_long;
use sqlx::{AssertSqlSafe, Connection, Executor, MySqlConnection, PgConnection, SqliteConnection};
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// The password of the user `shop`.
pub const PASSWORD: &str = "open-sesame";
/// The servers refuse to run as root, so they run as this user then.
const NOBODY: u32 = 65534;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseKind {
    Sqlite,
    Postgres,
    MariaDb,
}

/// A temporary folder. Dropping it removes it.
pub struct TempFolder(pub PathBuf);

impl TempFolder {
    pub fn create() -> TempFolder {
        TempFolder(new_folder())
    }

    /// Writes a file, and returns its path.
    pub fn write(&self, name: &str, text: &str) -> String {
        fs::write(self.0.join(name), text).expect("a file can be written");
        self.0.join(name).display().to_string()
    }
}

impl Drop for TempFolder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// An empty database. Dropping it kills its server.
pub struct Database {
    pub product: DatabaseKind,
    pub address: SocketAddr,
    /// It has the file `password`.
    pub folder: TempFolder,
    server: Option<Child>,
}

impl Database {
    /// Panics if the product is not installed.
    pub fn start(product: DatabaseKind) -> Database {
        let mut database = Database { product, address: free_address(), folder: TempFolder::create(), server: None };
        database.folder.write("password", PASSWORD);
        let mut setup = match product {
            DatabaseKind::Sqlite => return database,
            DatabaseKind::Postgres => {
                database.command(&programs::INITDB, "-D data -U shop -A md5 --pwfile password -E UTF8 --no-locale -N")
            }
            DatabaseKind::MariaDb => database
                .command(&programs::MARIADB_INSTALL, &format!("{} --force --skip-test-db", database.mariadb_flags())),
        };
        assert!(setup.status().expect("it can be started").success(), "{}", log_tail(&database.log()));
        // The setup takes long enough for another program to take the port.
        database.address = free_address();
        database.run();
        database
    }

    fn log(&self) -> PathBuf {
        log_file(&self.folder.0)
    }

    fn mariadb_flags(&self) -> String {
        let folder = self.folder.0.display();
        format!("--no-defaults --datadir={folder}/data --tmpdir={folder} --skip-name-resolve --innodb-log-file-size=4M")
    }

    fn command(&self, program: &Program, args: &str) -> Command {
        let mut command = program.command();
        let log = || File::options().create(true).append(true).open(self.log()).expect("a file can be created");
        command.args(args.split(' ')).current_dir(&self.folder.0).stdin(Stdio::null()).stdout(log()).stderr(log());
        if log().metadata().expect("it is open").uid() == 0 {
            std::os::unix::fs::chown(&self.folder.0, Some(NOBODY), Some(NOBODY)).expect("root may do that");
            command.uid(NOBODY).gid(NOBODY);
        }
        kill_with_test(&mut command);
        command
    }

    /// Starts the server, and waits until it answers.
    pub fn run(&mut self) {
        let port = self.address.port();
        let mut command = if self.product == DatabaseKind::Postgres {
            let flags = "-c unix_socket_directories= -c log_statement=all -c dynamic_shared_memory_type=mmap";
            self.command(&programs::POSTGRES, &format!("-D data -F -h 127.0.0.1 -p {port} {flags}"))
        } else {
            let init =
                format!("CREATE DATABASE IF NOT EXISTS shop;\nGRANT ALL ON *.* TO shop IDENTIFIED BY '{PASSWORD}';\n");
            let (init, flags) = (self.folder.write("init.sql", &init), self.mariadb_flags());
            let files = format!("--socket=socket --init-file={init} --general-log --general-log-file=queries");
            self.command(&programs::MARIADB, &format!("{flags} --bind-address=127.0.0.1 --port={port} {files}"))
        };
        wait_long(Duration::from_secs(120), "the database answers", || {
            // It exits if an outgoing connection has its port at the moment.
            if self.server.as_mut().is_none_or(|server| !matches!(server.try_wait(), Ok(None))) {
                self.server = Some(command.spawn().expect("it can be started"));
            }
            (self.try_execute("SELECT 1").is_ok(), log_tail(&self.log()))
        });
    }

    /// Ends the server without a clean shutdown.
    pub fn kill(&mut self) {
        if let Some(mut server) = self.server.take() {
            // After SIGKILL, the other processes of PostgreSQL would go on for a while.
            signal(server.id(), if self.product == DatabaseKind::Postgres { "QUIT" } else { "KILL" });
            let _ = server.wait();
        }
    }

    /// The URL, without the password.
    pub fn url(&self) -> String {
        match self.product {
            DatabaseKind::Sqlite => format!("sqlite:{}/shop.db", self.folder.0.display()),
            DatabaseKind::Postgres => format!("postgres://shop@{}/postgres", self.address),
            DatabaseKind::MariaDb => format!("mysql://shop@{}/shop", self.address),
        }
    }

    /// Runs statements.
    #[track_caller]
    pub fn execute(&self, statements: &str) {
        self.try_execute(statements).expect(statements);
    }

    fn try_execute(&self, statements: &str) -> sqlx::Result<()> {
        let (url, sql) = (self.url().replace("shop@", &format!("shop:{PASSWORD}@")), AssertSqlSafe(statements));
        tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
            match self.product {
                DatabaseKind::Sqlite => {
                    SqliteConnection::connect(&(url + "?mode=rwc")).await?.execute(sql).await.map(drop)
                }
                DatabaseKind::Postgres => PgConnection::connect(&url).await?.execute(sql).await.map(drop),
                DatabaseKind::MariaDb => MySqlConnection::connect(&url).await?.execute(sql).await.map(drop),
            }
        })
    }

    /// How many prepared statements the server has run, by its own log. SQLite has none.
    pub fn queries(&self) -> Option<usize> {
        let (file, mark) = match self.product {
            DatabaseKind::Sqlite => return None,
            DatabaseKind::Postgres => (self.log(), "LOG:  execute "),
            DatabaseKind::MariaDb => (self.folder.0.join("data/queries"), " Execute\t"),
        };
        Some(String::from_utf8_lossy(&fs::read(file).expect("the server has a log")).matches(mark).count())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
    }
}
