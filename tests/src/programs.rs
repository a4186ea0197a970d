//! The programs and files of other projects that tests need, and where to look for them.
//!
//! `build.rs` includes this file, too. It sets `cfg(missing = "NAME")` for each row that it does not find.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

/// A program or file of another project.
#[derive(Debug)]
pub struct Program {
    /// The value of `cfg(missing = "...")`.
    pub name: &'static str,
    /// The file's name on the `PATH`. `None` if only the variable can name it.
    file: Option<&'static str>,
    /// An environment variable with its path, which takes precedence.
    pub variable: Option<&'static str>,
}

/// The reference server of the distribution, of version 7 or later.
pub const REDIS: Program = on_path("redis-server");
/// A Redis with the newest commands and file format.
pub const REDIS_8: Program = named_by("redis-8", "LARDER_TEST_REDIS8");
pub const VALKEY: Program = Program { variable: Some("LARDER_TEST_VALKEY"), ..on_path("valkey-server") };
pub const MEMCACHED: Program = Program { variable: Some("LARDER_TEST_MEMCACHED"), ..on_path("memcached") };
pub const REDIS_CLI: Program = on_path("redis-cli");
pub const POSTGRES: Program = on_path("postgres");
pub const INITDB: Program = on_path("initdb");
pub const PGBOUNCER: Program = on_path("pgbouncer");
pub const MARIADB: Program = on_path("mariadbd");
pub const MARIADB_INSTALL: Program = on_path("mariadb-install-db");
pub const SQLITE: Program = on_path("sqlite3");
pub const OPENSSL: Program = on_path("openssl");
pub const PRLIMIT: Program = on_path("prlimit");
pub const SCRIPT: Program = on_path("script");
pub const IP: Program = on_path("ip");
pub const FIND: Program = on_path("find");
pub const MKFS_EXT4: Program = on_path("mkfs.ext4");
pub const FSFREEZE: Program = on_path("fsfreeze");
pub const MINIO: Program = named_by("minio", "LARDER_TEST_MINIO");
/// The JSON file of Grafana dashboard 763.
pub const GRAFANA_DASHBOARD: Program = named_by("grafana-dashboard", "LARDER_TEST_GRAFANA");

pub const ALL: &[Program] = &[
    REDIS,
    REDIS_8,
    VALKEY,
    MEMCACHED,
    REDIS_CLI,
    POSTGRES,
    INITDB,
    PGBOUNCER,
    MARIADB,
    MARIADB_INSTALL,
    SQLITE,
    OPENSSL,
    PRLIMIT,
    SCRIPT,
    IP,
    FIND,
    MKFS_EXT4,
    FSFREEZE,
    MINIO,
    GRAFANA_DASHBOARD,
];

const fn on_path(name: &'static str) -> Program {
    Program { name, file: Some(name), variable: None }
}

const fn named_by(name: &'static str, variable: &'static str) -> Program {
    Program { name, file: None, variable: Some(variable) }
}

impl Program {
    /// The path of the program, if it is installed.
    pub fn find(&self) -> Option<PathBuf> {
        let named = self.variable.and_then(env::var_os).filter(|path| !path.is_empty());
        named.map(PathBuf::from).or_else(|| {
            let file = self.file?;
            self.folders().into_iter().map(|folder| folder.join(file)).find(|path| path.is_file())
        })
    }

    /// The folders that are searched: the `PATH`, and those where Debian puts database servers.
    pub fn folders(&self) -> Vec<PathBuf> {
        if self.file.is_none() {
            return Vec::new();
        }
        let path = env::var_os("PATH").unwrap_or_default();
        let postgres = fs::read_dir("/usr/lib/postgresql").into_iter().flatten().flatten();
        let postgres = postgres.map(|version| version.path().join("bin"));
        env::split_paths(&path).chain(postgres).chain([Path::new("/usr/sbin").to_owned()]).collect()
    }

    /// The path of the program.
    ///
    /// # Panics
    ///
    /// If it is not installed. A test that needs it has the attribute that `build.rs` describes.
    #[track_caller]
    pub fn path(&self) -> PathBuf {
        let Some(path) = self.find() else {
            let variable = self.variable.map(|variable| format!(", and {variable} can name it")).unwrap_or_default();
            panic!("{} is missing: `.ci/run packages` installs it{variable}", self.name);
        };
        path
    }

    /// A command that runs the program.
    ///
    /// # Panics
    ///
    /// As [`Program::path`].
    #[track_caller]
    pub fn command(&self) -> Command {
        Command::new(self.path())
    }
}
