//! Real databases for tests, each in a folder of its own and on a free loopback port.
//!
//! `LARDER_TEST_POSTGRES_BIN` names the `bin` folder of another PostgreSQL. `LARDER_TEST_MYSQL_BIN` names that of Oracle's
//! MySQL, which then takes the place of MariaDB. Both paths are absolute. The filters `mariadb` and `mysql` together select
//! all tests of these two.

mod pgbouncer;
mod session;

use crate::ports::free_address;
use crate::process::{kill_with_test, log_file, log_tail, new_folder, signal};
use crate::programs::{self, Program};
use crate::wait::wait_long;
use std::env;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

pub use pgbouncer::{PgBouncer, PoolMode};
pub use session::{DatabaseError, DatabaseLogin, DatabaseSession, TextRow};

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

impl DatabaseKind {
    /// Whether MySQL takes the place of MariaDB.
    pub fn is_mysql(self) -> bool {
        self == DatabaseKind::MariaDb && self.other_installation().is_some()
    }

    fn other_installation(self) -> Option<PathBuf> {
        let variable = match self {
            DatabaseKind::Sqlite => return None,
            DatabaseKind::Postgres => "LARDER_TEST_POSTGRES_BIN",
            DatabaseKind::MariaDb => "LARDER_TEST_MYSQL_BIN",
        };
        env::var_os(variable).map(PathBuf::from)
    }

    /// The flags that make a server write a log of changed rows. A killed process loses no commit with them.
    fn log_flags(self) -> &'static str {
        match self {
            DatabaseKind::Sqlite => "",
            DatabaseKind::Postgres => "-c wal_level=logical",
            DatabaseKind::MariaDb => {
                "--log-bin=binlog --binlog-format=ROW --server-id=1 --sync-binlog=0 --innodb-flush-log-at-trx-commit=2"
            }
        }
    }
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
    /// More flags for the server, separated by spaces. They override the usual ones, from its next start on.
    pub flags: String,
    server: Option<Child>,
}

impl Database {
    /// Panics if the product is not installed.
    pub fn start(product: DatabaseKind) -> Database {
        Database::start_with(product, "")
    }

    /// Starts a database whose changes can be captured. The user `shop` has all rights.
    pub fn start_with_log(product: DatabaseKind) -> Database {
        Database::start_with_log_and(product, "")
    }

    /// Like [`Database::start_with_log`], with more [`Database::flags`].
    pub fn start_with_log_and(product: DatabaseKind, flags: &str) -> Database {
        Database::start_with(product, &format!("{} {flags}", product.log_flags()))
    }

    /// Starts a database with more [`Database::flags`].
    pub fn start_with(product: DatabaseKind, flags: &str) -> Database {
        let folder = TempFolder::create();
        let mut database = Database { product, address: free_address(), folder, flags: flags.to_owned(), server: None };
        database.folder.write("password", PASSWORD);
        let mut setup = match product {
            DatabaseKind::Sqlite => return database,
            DatabaseKind::Postgres => {
                database.command(&programs::INITDB, "-D data -U shop -A md5 --pwfile password -E UTF8 --no-locale -N")
            }
            DatabaseKind::MariaDb if product.is_mysql() => {
                database.command(&programs::MARIADB, &format!("{} --initialize-insecure", database.mariadb_flags()))
            }
            DatabaseKind::MariaDb => database
                .command(&programs::MARIADB_INSTALL, &format!("{} --force --skip-test-db", database.mariadb_flags())),
        };
        let status = setup.status().unwrap_or_else(|error| panic!("cannot run {setup:?}: {error}"));
        assert!(status.success(), "{}", log_tail(&database.log()));
        // The setup takes long enough for another program to take the port.
        database.address = free_address();
        database.run();
        if product.is_mysql() {
            let version = database.connect().value("SELECT version()");
            assert!(!version.contains("MariaDB"), "LARDER_TEST_MYSQL_BIN must name Oracle's MySQL, not {version}");
        }
        database
    }

    pub fn log(&self) -> PathBuf {
        log_file(&self.folder.0)
    }

    fn mariadb_flags(&self) -> String {
        let folder = self.folder.0.display();
        let own = if self.product.is_mysql() {
            "--loose-mysqlx=OFF --performance-schema=OFF"
        } else {
            "--innodb-log-file-size=4M"
        };
        format!("--no-defaults --datadir={folder}/data --tmpdir={folder} --skip-name-resolve {own}")
    }

    fn command(&self, program: &Program, args: &str) -> Command {
        let name = if self.product.is_mysql() { "mysqld" } else { program.name };
        let other =
            self.product.other_installation().map(|bin| bin.join(name)).filter(|_| name != programs::PGBOUNCER.name);
        let mut command = other.map_or_else(|| program.command(), Command::new);
        let log = || File::options().create(true).append(true).open(self.log()).expect("a file can be created");
        command
            .args(args.split_whitespace())
            .current_dir(&self.folder.0)
            .stdin(Stdio::null())
            .stdout(log())
            .stderr(log());
        if log().metadata().expect("it is open").uid() == 0 {
            std::os::unix::fs::chown(&self.folder.0, Some(NOBODY), Some(NOBODY)).expect("root may do that");
            command.uid(NOBODY).gid(NOBODY);
        }
        kill_with_test(&mut command);
        command
    }

    /// Starts the server on its port, also after [`Database::kill`], and waits until it answers.
    pub fn run(&mut self) {
        let port = self.address.port();
        let more = &self.flags;
        let mut command = if self.product == DatabaseKind::Postgres {
            let flags = "-c unix_socket_directories= -c log_statement=all -c dynamic_shared_memory_type=mmap";
            self.command(&programs::POSTGRES, &format!("-D data -F -h 127.0.0.1 -p {port} {flags} {more}"))
        } else {
            let init = format!(
                "CREATE DATABASE IF NOT EXISTS shop;\nCREATE USER IF NOT EXISTS shop IDENTIFIED BY '{PASSWORD}';\n\
                 GRANT ALL ON *.* TO shop WITH GRANT OPTION;\n"
            );
            let (init, flags) = (self.folder.write("init.sql", &init), self.mariadb_flags());
            let files = format!("--socket=socket --init-file={init} --general-log --general-log-file=queries");
            self.command(&programs::MARIADB, &format!("{flags} --bind-address=127.0.0.1 --port={port} {files} {more}"))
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

    /// Runs statements on a connection of their own.
    pub fn try_execute(&self, statements: &str) -> Result<(), DatabaseError> {
        self.login().try_connect()?.try_execute(statements)
    }

    /// Opens a connection that lasts, as a transaction needs.
    #[track_caller]
    pub fn connect(&self) -> DatabaseSession {
        self.login().try_connect().expect("the database accepts a connection")
    }

    /// Connects to another database of the server. Also returns its URL, without the password.
    pub fn connect_to(&self, database: &str) -> (String, DatabaseSession) {
        let with_database = |url: &str| format!("{}/{database}", url.rsplit_once('/').expect("a URL has a path").0);
        let login = DatabaseLogin { product: self.product, url: with_database(&self.login().url) };
        (with_database(&self.url()), login.try_connect().expect("the database exists"))
    }

    /// What another thread needs to connect.
    pub fn login(&self) -> DatabaseLogin {
        DatabaseLogin { product: self.product, url: self.url().replace("shop@", &format!("shop:{PASSWORD}@")) }
    }

    /// How many prepared queries the server has run, by its own log. SQLite has none.
    pub fn queries(&self) -> Option<usize> {
        let (file, mark) = match self.product {
            DatabaseKind::Sqlite => return None,
            DatabaseKind::Postgres => (self.log(), "; EXECUTE larder_load"),
            // MySQL also executes a `CREATE TABLE` of its own when it starts.
            DatabaseKind::MariaDb => (self.folder.0.join("data/queries"), " Execute\tSELECT "),
        };
        Some(String::from_utf8_lossy(&fs::read(file).expect("the server has a log")).matches(mark).count())
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.kill();
    }
}
