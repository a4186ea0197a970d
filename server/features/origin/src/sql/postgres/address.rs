//! Where PostgreSQL is, and how to log in: from the URL, then its service, the `PG*` variables and the password file of `psql`.

use super::service;
use crate::config::OriginFileProblem;
use crate::sql::database_url::{DatabaseUrl, FollowedOptions, invalid, variable};
use crate::sql::hosts::{HostList, ports};
use crate::sql::socket::SocketAddress;
use crate::sql::tls::{DatabaseTls, TlsSettings};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Once};

/// Where the server's socket is looked for if no host is named.
const SOCKET_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/private/tmp", "/tmp"];

const FOLLOWED: FollowedOptions = &[
    &["host"],
    &["hostaddr"],
    &["port"],
    &["user", "username"],
    &["password"],
    &["passfile"],
    &["dbname", "database"],
    &["service"],
    &["role", "assume_role"],
    &["schema"],
    &["search_path", "currentSchema", "schema_search_path"],
    &["options"],
    &["options[]"],
    &["variables[]"],
    &["application_name", "ApplicationName"],
    &["fallback_application_name"],
    &["target_session_attrs", "targetServerType"],
    &["load_balance_hosts", "loadBalanceHosts"],
    &["connect_timeout", "connectTimeout"],
    &["timezone", "TimeZone"],
];

#[derive(Clone)]
pub(in crate::sql) struct PostgresAddress {
    pub(super) hosts: Arc<HostList<PostgresHost>>,
    /// What a server must be. If none is the first, the second will do.
    pub(super) wanted: &'static [ServerKind],
    pub(super) user: String,
    pub(super) database: Option<String>,
    pub(super) application_name: String,
    pub(super) date_style: Option<String>,
    /// Flags for the server's process.
    pub(super) options: Option<String>,
    /// The names and values of settings for each transaction, which also work through a pooler.
    pub(in crate::sql) settings: Vec<(String, String)>,
}

pub(super) struct PostgresHost {
    /// The name that the certificate must have.
    pub(super) name: String,
    pub(super) socket: SocketAddress,
    pub(super) password: String,
    pub(super) tls: DatabaseTls,
    pub(super) plaintext_warning: Once,
}

/// A value of `target_session_attrs`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerKind {
    Any,
    Primary,
    Standby,
    ReadWrite,
    ReadOnly,
}

impl PostgresAddress {
    /// The options of a URL, behind those of its service.
    pub(in crate::sql) fn options(url: &str) -> Result<DatabaseUrl, OriginFileProblem> {
        let own = DatabaseUrl::parse(url, FOLLOWED)?;
        let Some(name) = own.text("service").or_else(|| variable("PGSERVICE")) else { return Ok(own) };
        let mut all = DatabaseUrl { options: Vec::new(), ignored: own.ignored };
        for (name, value) in service::options(&name)? {
            all.add(&name, value, FOLLOWED)?;
        }
        all.options.extend(own.options);
        Ok(all)
    }

    /// `password` overrides any other.
    pub(in crate::sql) fn parse(
        url: &DatabaseUrl,
        password: Option<&str>,
        tls: &mut TlsSettings<'_>,
    ) -> Result<PostgresAddress, OriginFileProblem> {
        let given = |name: &str, variable_name: &str| {
            // As for `psql`, an empty option asks for the default.
            url.option(&[name]).or_else(|| variable(variable_name)).filter(|value| !value.is_empty())
        };
        if variable("PGTZ").is_some_and(|zone| !is_utc(&zone)) {
            tls.warnings.push("PGTZ has no effect, since loads use UTC; write AT TIME ZONE in the query".to_owned());
        }
        let user = given("user", "PGUSER").or_else(|| whoami::username().ok()).unwrap_or_else(|| "unknown".to_owned());
        let database = given("dbname", "PGDATABASE");
        let password = password.map(str::to_owned).or_else(|| given("password", "PGPASSWORD"));
        let list = |text: Option<String>| -> Vec<String> {
            text.iter().flat_map(|it| it.split(',')).map(str::to_owned).collect()
        };
        let names = list(given("host", "PGHOST"));
        let ips = list(given("hostaddr", "PGHOSTADDR"));
        let is_valid = ips.iter().all(|ip| ip.is_empty() || ip.parse::<IpAddr>().is_ok());
        if !is_valid || !names.is_empty() && !ips.is_empty() && names.len() != ips.len() {
            return Err(invalid("hostaddr", "must have one IP address for each host"));
        }
        let count = names.len().max(ips.len()).max(1);
        let mut hosts = Vec::new();
        for (at, port) in ports(given("port", "PGPORT"), count, 5432)?.into_iter().enumerate() {
            let [name, ip] = [&names, &ips].map(|all| all.get(at).map(String::as_str).filter(|it| !it.is_empty()));
            let (name, socket) = locate(name, ip, port);
            let stored = |host: &str| {
                let login = [host, &port.to_string(), database.as_deref().unwrap_or(&user), &user];
                stored_password(given("passfile", "PGPASSFILE"), login)
            };
            // `psql` calls its default socket `localhost`, and which one that is depends on its build.
            let as_localhost = || if socket.host().is_none() { stored("localhost") } else { None };
            let password = password.clone().or_else(|| stored(&name)).or_else(as_localhost).unwrap_or_default();
            let tls = tls.for_postgres(socket.host())?;
            hosts.push(PostgresHost { name, socket, password, tls, plaintext_warning: Once::new() });
        }
        let application_name = given("application_name", "PGAPPNAME").or_else(|| url.text("fallback_application_name"));
        Ok(PostgresAddress {
            hosts: Arc::new(HostList::new(hosts, url)?),
            wanted: wanted_kinds(given("target_session_attrs", "PGTARGETSESSIONATTRS").as_deref())?,
            user,
            database,
            application_name: application_name.unwrap_or_else(|| "larder".to_owned()),
            date_style: variable("PGDATESTYLE"),
            options: server_flags(url),
            settings: settings(url)?,
        })
    }

    pub(in crate::sql) fn may_reach_several_servers(&self) -> bool {
        self.hosts.has_several() && !matches!(self.wanted, [ServerKind::Primary | ServerKind::ReadWrite])
    }
}

/// The name and the socket of a host, from its entries in `host` and `hostaddr`.
fn locate(name: Option<&str>, ip: Option<&str>, port: u16) -> (String, SocketAddress) {
    let socket_in = |folder: &str| Path::new(folder).join(format!(".s.PGSQL.{port}"));
    let local = || SOCKET_FOLDERS.into_iter().find(|it| socket_in(it).exists()).unwrap_or("localhost");
    let name = name.or(ip).unwrap_or_else(|| local()).trim_matches(['[', ']']);
    let socket = match ip {
        None if name.starts_with('/') => SocketAddress::Unix(socket_in(name)),
        _ => SocketAddress::Tcp(ip.unwrap_or(name).to_owned(), port),
    };
    (name.to_owned(), socket)
}

/// It also takes the values of JDBC's `targetServerType`.
fn wanted_kinds(text: Option<&str>) -> Result<&'static [ServerKind], OriginFileProblem> {
    Ok(match text {
        None | Some("any") => &[ServerKind::Any],
        Some("primary" | "master") => &[ServerKind::Primary],
        Some("standby" | "secondary" | "slave") => &[ServerKind::Standby],
        Some("read-write") => &[ServerKind::ReadWrite],
        Some("read-only") => &[ServerKind::ReadOnly],
        Some("prefer-standby" | "preferSecondary" | "preferSlave") => &[ServerKind::Standby, ServerKind::Any],
        Some("preferPrimary") => &[ServerKind::Primary, ServerKind::Any],
        Some(_) => {
            let advice = "must be any, primary, standby, prefer-standby, read-write or read-only";
            return Err(invalid("target_session_attrs", advice));
        }
    })
}

fn is_utc(zone: &str) -> bool {
    ["UTC", "Etc/UTC", "GMT"].iter().any(|it| zone.eq_ignore_ascii_case(it))
}

fn settings(url: &DatabaseUrl) -> Result<Vec<(String, String)>, OriginFileProblem> {
    let is_zone = |name: &str| name.eq_ignore_ascii_case("timezone");
    let mut settings: Vec<(String, String)> =
        url.group("variables").map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    // Prisma's `schema` is one name, in its exact case.
    let schema = url.text("schema").map(|name| format!("\"{}\"", name.replace('"', "\"\"")));
    settings.extend(url.text("search_path").or(schema).map(|path| ("search_path".to_owned(), path)));
    for name in ["role", "timezone"] {
        settings.extend(url.text(name).map(|value| (name.to_owned(), value)));
    }
    let mut all: Vec<(&str, &str)> = settings.iter().map(|(name, value)| (&**name, &**value)).collect();
    all.extend(url.group("options"));
    for (_, flags) in url.options.iter().filter(|(name, _)| name == "options") {
        let assignments = flags.split(' ').map(|flag| flag.trim_start_matches("-c").trim_start_matches("--"));
        all.extend(assignments.filter_map(|it| it.split_once('=')));
    }
    if all.iter().any(|(name, zone)| is_zone(name) && !is_utc(zone)) {
        return Err(invalid(
            "timezone",
            "must be UTC, which loads use; remove it, and write AT TIME ZONE in the query",
        ));
    }
    Ok(settings)
}

/// Joins the last `options=FLAGS` of the URL, or else `PGOPTIONS`, and each `options[NAME]=VALUE`.
fn server_flags(url: &DatabaseUrl) -> Option<String> {
    let mut flags: Vec<String> = url.option(&["options"]).or_else(|| variable("PGOPTIONS")).into_iter().collect();
    flags.retain(|text| !text.is_empty());
    for (setting, value) in url.group("options") {
        let assignment = format!("{setting}={value}").replace('\\', "\\\\").replace(' ', "\\ ");
        flags.push(format!("-c {assignment}"));
    }
    (!flags.is_empty()).then(|| flags.join(" "))
}

/// The password that the `named` file or the user's own file has for a host, a port, a database and a user.
fn stored_password(named: Option<String>, login: [&str; 4]) -> Option<String> {
    let own_file = if cfg!(windows) {
        variable("APPDATA").map(|folder| Path::new(&folder).join("postgresql/pgpass.conf"))
    } else {
        std::env::home_dir().map(|home| home.join(".pgpass"))
    };
    named.map(PathBuf::from).into_iter().chain(own_file).find_map(|path| {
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

    fn parse(url: &str) -> Result<PostgresAddress, OriginFileProblem> {
        let options = PostgresAddress::options(url)?;
        PostgresAddress::parse(&options, None, &mut TlsSettings::new(&options, None))
    }

    /// The password, name and socket of each host.
    fn hosts(url: &str) -> String {
        let show = |host: &PostgresHost| match &host.socket {
            SocketAddress::Tcp(target, port) => format!("{} {} {target}:{port}", host.password, host.name),
            SocketAddress::Unix(path) => format!("{} {}", host.password, path.display()),
        };
        parse(url).unwrap().hosts.all().map(show).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn options_complete_and_override_the_url() {
        let url = "postgres://a%2Fb:p%40ss@db.invalid:1/shop?hostaddr=::1&port=2&options=-a+b&options[c]=d%20e";
        let it = parse(url).unwrap();
        assert_eq!([it.user, hosts(url)], ["a/b", "p@ss db.invalid ::1:2"]);
        assert!(it.options.unwrap().ends_with(r"-a b -c c=d\ e"));
        for (url, expected) in [
            ("postgres://a:b@%2Fsockets:7/shop", "b /sockets/.s.PGSQL.7"),
            ("postgres://a:b@localhost:7/shop?host=/sockets", "b /sockets/.s.PGSQL.7"),
            ("postgres://a:b#?@/shop?host=/cloudsql/p:r:i&port=7", "b#? /cloudsql/p:r:i/.s.PGSQL.7"),
            ("postgres://one:1,[::1]/shop?password=a+b", "a+b one one:1, a+b ::1 ::1:5432"),
            ("jdbc:postgresql://one:1/shop?password=a+b&prepareThreshold=0", "a b one one:1"),
        ] {
            assert_eq!(hosts(url), expected, "{url}");
        }
    }

    #[test]
    fn an_option_that_is_not_followed_is_refused_by_its_name() {
        for option in ["shema=eu", "replication=1", "target_session_attrs=both", "port=1,2", "timezone=CET"] {
            let error = parse(&format!("postgres://ann@db/shop?{option}")).err().unwrap().to_string();
            let (name, value) = option.split_once('=').unwrap();
            assert!(error.contains(name) && !error.contains(&format!("={value}")), "{error}");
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
