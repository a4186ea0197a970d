//! Where PostgreSQL is, and how to log in: from the URL, then the `PG*` variables, then the password file of `psql`.

use crate::config::OriginFileProblem;
use crate::sql::database_url::{self, ServerUrl, variable};
use crate::sql::tls::{DatabaseTls, TlsSettings};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

/// Where the server's socket is looked for if no host is named.
const SOCKET_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/private/tmp", "/tmp"];

#[derive(Clone)]
pub(in crate::sql) struct PostgresAddress {
    /// The name that the certificate must have.
    pub(super) host: String,
    /// What TCP connects to: `hostaddr`, or else the host.
    pub(super) tcp_host: String,
    pub(super) port: u16,
    /// A Unix socket, which takes the place of TCP.
    pub(super) socket: Option<PathBuf>,
    pub(super) user: String,
    pub(super) password: String,
    pub(super) database: Option<String>,
    pub(super) application_name: String,
    /// Flags for the server's process.
    pub(super) options: Option<String>,
    pub(super) tls: DatabaseTls,
    pub(super) plaintext_warning: Arc<Once>,
}

impl PostgresAddress {
    /// `password` overrides any other.
    pub(in crate::sql) fn parse(
        url: &str,
        password: Option<&str>,
        tls: &mut TlsSettings<'_>,
    ) -> Result<PostgresAddress, OriginFileProblem> {
        let parts = ServerUrl::parse(url).ok_or(OriginFileProblem::Url)?;
        let option = |name: &str| database_url::option(url, &[name]);
        let port = option("port").map(|it| it.parse::<u16>()).transpose().map_err(|_| OriginFileProblem::Url)?;
        let port = port.or(parts.port).or_else(|| variable("PGPORT")?.parse().ok()).unwrap_or(5432);
        let ip = option("hostaddr").map(|it| it.parse::<IpAddr>()).transpose().map_err(|_| OriginFileProblem::Url)?;
        let ip = ip.or_else(|| variable("PGHOSTADDR")?.parse().ok());

        let socket_in = |folder: &str| Path::new(folder).join(format!(".s.PGSQL.{port}"));
        let local_host = || SOCKET_FOLDERS.into_iter().find(|it| socket_in(it).exists()).unwrap_or("localhost");
        let (mut folders, mut names): (Vec<String>, Vec<String>) =
            parts.host.into_iter().chain(option("host")).partition(|it| it.starts_with('/'));
        let host = names.pop().or_else(|| variable("PGHOST")).unwrap_or_else(|| local_host().to_owned());
        let socket = folders.pop().or_else(|| host.starts_with('/').then(|| host.clone())).map(|it| socket_in(&it));

        let user = option("user").or(parts.user).or_else(|| variable("PGUSER"));
        let user = user.or_else(|| whoami::username().ok()).unwrap_or_else(|| "unknown".to_owned());
        let database = option("dbname").or(parts.database).or_else(|| variable("PGDATABASE"));
        let stored = || stored_password([&host, &port.to_string(), database.as_deref().unwrap_or_default(), &user]);
        let password = password.map(str::to_owned).or(option("password")).or(parts.password);
        let password = password.or_else(|| variable("PGPASSWORD")).or_else(stored).unwrap_or_default();

        let application_name = option("application_name").or_else(|| variable("PGAPPNAME"));
        let host = host.trim_matches(['[', ']']).to_owned();
        let tcp_host = ip.map_or_else(|| host.clone(), |ip| ip.to_string());
        Ok(PostgresAddress {
            tls: tls.for_postgres(socket.is_none().then_some(tcp_host.as_str()))?,
            host,
            tcp_host,
            port,
            socket,
            user,
            password,
            database,
            application_name: application_name.unwrap_or_else(|| "larder".to_owned()),
            options: server_flags(url),
            plaintext_warning: Arc::new(Once::new()),
        })
    }
}

/// Joins `PGOPTIONS`, and each `options=FLAGS` and `options[NAME]=VALUE` of the URL.
fn server_flags(url: &str) -> Option<String> {
    let mut flags: Vec<String> = variable("PGOPTIONS").into_iter().collect();
    for (name, value) in database_url::options(url) {
        if name == "options" {
            flags.push(value);
        } else if let Some(setting) = name.strip_prefix("options[").and_then(|it| it.strip_suffix(']')) {
            let assignment = format!("{setting}={value}").replace('\\', "\\\\").replace(' ', "\\ ");
            flags.push(format!("-c {assignment}"));
        }
    }
    (!flags.is_empty()).then(|| flags.join(" "))
}

/// The password that `PGPASSFILE` or the user's own file has for a host, a port, a database and a user.
fn stored_password(login: [&str; 4]) -> Option<String> {
    let own_file = if cfg!(windows) {
        variable("APPDATA").map(|folder| Path::new(&folder).join("postgresql/pgpass.conf"))
    } else {
        std::env::home_dir().map(|home| home.join(".pgpass"))
    };
    variable("PGPASSFILE").map(PathBuf::from).into_iter().chain(own_file).find_map(|path| {
        // A file that is open to other users is ignored.
        #[cfg(target_os = "linux")]
        if std::os::unix::fs::MetadataExt::mode(&path.metadata().ok()?) & 0o077 != 0 {
            return None;
        }
        let bytes = std::fs::read(path).ok()?;
        String::from_utf8_lossy(&bytes).lines().find_map(|line| password_in(line, login))
    })
}

/// Reads `host:port:database:user:password`, where `*` matches anything and a backslash escapes. A comment matches no host.
fn password_in(line: &str, login: [&str; 4]) -> Option<String> {
    let mut wanted = login.into_iter().peekable();
    let mut field = String::new();
    let mut rest = line.chars();
    while let Some(next) = rest.next() {
        match next {
            '\\' => field.extend(rest.next()),
            ':' if wanted.peek().is_some() => {
                wanted.next_if(|value| field == "*" || field == *value)?;
                field.clear();
            }
            _ => field.push(next),
        }
    }
    wanted.peek().is_none().then_some(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> PostgresAddress {
        PostgresAddress::parse(url, None, &mut TlsSettings::new(url, None)).unwrap()
    }

    #[test]
    fn options_complete_and_override_the_url() {
        let it = parse("postgres://a%2Fb:p%40ss@db.invalid:1/shop?hostaddr=::1&port=2&options=-a+b&options[c]=d%20e");
        assert_eq!([it.user, it.password, it.host, it.tcp_host], ["a/b", "p@ss", "db.invalid", "::1"]);
        assert_eq!(it.port, 2);
        assert!(it.options.unwrap().ends_with(r"-a b -c c=d\ e"));
        for url in ["postgres://a:b@%2Fsockets:7/shop", "postgres://a:b@localhost:7/shop?host=/sockets"] {
            assert_eq!(parse(url).socket.unwrap(), Path::new("/sockets/.s.PGSQL.7"));
        }
    }

    #[test]
    fn a_line_of_the_password_file_has_wildcards_and_escapes() {
        let login = ["::1", "5432", "shop", "ann"];
        assert_eq!(password_in(r"\:\:1:*:shop:ann:a\\b:c", login).as_deref(), Some(r"a\b:c"));
        for line in ["*:*:*:bob:a", "#*:*:*:*:a", "*:*:*:ann", ""] {
            assert_eq!(password_in(line, login), None, "{line}");
        }
    }
}
