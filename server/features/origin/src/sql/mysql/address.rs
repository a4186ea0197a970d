//! Where MySQL or MariaDB is, and how to log in.

use crate::config::OriginFileProblem;
use crate::sql::database_url::{DatabaseUrl, FollowedOptions, invalid};
use crate::sql::hosts::{HostList, ports};
use crate::sql::socket::SocketAddress;
use crate::sql::tls::{DatabaseTls, TlsSettings};
use mysql_common::Value;

/// What each session adds to the server's `sql_mode`. It allows `COUNT (*)`, which is otherwise an error.
const SQL_MODE: &str = "IGNORE_SPACE";

const FOLLOWED: FollowedOptions = &[
    &["host"],
    &["port"],
    &["socket", "socketPath", "localSocket"],
    &["unix_socket"],
    &["user", "username"],
    &["password"],
    &["dbname", "database", "db"],
    &["charset"],
    &["encoding"],
    &["collation", "connectionCollation"],
    &["timezone", "time-zone"],
    &["sql_mode"],
    &["init_command", "initSql"],
    &["sessionVariables"],
    &["variables[]"],
    &["ssl-mode", "sslMode", "ssl_mode"],
    &["connect_timeout"],
    &["connect_timeout_ms", "connectTimeout"],
    &["statement-cache-capacity"],
];

pub(in crate::sql) struct MySqlAddress {
    pub(super) hosts: HostList<MySqlHost>,
    pub(super) user: String,
    pub(super) password: String,
    pub(in crate::sql) database: Option<String>,
    pub(in crate::sql) charset: String,
    pub(super) time_zone: String,
    /// The first statements of each session: those of the URL, and then the node's own.
    pub(super) settings: Vec<String>,
    /// How many statements a connection keeps prepared.
    pub(super) prepared_max: usize,
}

pub(super) struct MySqlHost {
    pub(super) socket: SocketAddress,
    pub(super) tls: DatabaseTls,
    /// The name that the certificate must have.
    pub(super) server_name: String,
}

fn literal(text: &str) -> String {
    Value::from(text).as_sql(false)
}

impl MySqlAddress {
    pub(in crate::sql) fn options(url: &str) -> Result<DatabaseUrl, OriginFileProblem> {
        let mut found = DatabaseUrl::parse(url, FOLLOWED)?;
        for (name, _) in &mut found.options {
            if name == "socket" && url.starts_with("mysql2:") {
                "unix_socket".clone_into(name);
            }
        }
        Ok(found)
    }

    /// `password` overrides that of the URL.
    pub(in crate::sql) fn parse(
        url: &DatabaseUrl,
        password: Option<&str>,
        tls: &mut TlsSettings<'_>,
    ) -> Result<MySqlAddress, OriginFileProblem> {
        let names = url.text("host").unwrap_or_else(|| "localhost".to_owned());
        let mut hosts = Vec::new();
        for (name, port) in names.split(',').zip(ports(url.text("port"), names.split(',').count(), 3306)?) {
            // Prisma may put the path in parentheses. The drivers of Rails and Django use it only for `localhost`.
            let path = url.text("socket").map(|path| path.trim_matches(['(', ')']).to_owned());
            let path = path.or(if name == "localhost" { url.text("unix_socket") } else { None });
            let path = path.or_else(|| name.starts_with('/').then(|| name.to_owned()));
            let socket =
                path.map_or_else(|| SocketAddress::Tcp(name.to_owned(), port), |it| SocketAddress::Unix(it.into()));
            let name = if name.starts_with('/') { "localhost" } else { name };
            let server_name = url.text("tls-sni-servername").unwrap_or_else(|| name.to_owned());
            hosts.push(MySqlHost { tls: tls.for_mysql(socket.host())?, socket, server_name });
        }
        let mut settings = statements_of(url)?;
        let (charset, collation) =
            settings.iter().rev().find_map(|statement| names_set_by(statement)).unwrap_or_else(|| names_of(url));
        if !charset.to_ascii_lowercase().starts_with("utf8") {
            tls.warnings.push(format!(
                "with charset={charset} in the URL, keys and values pass as the bytes that the columns have; remove \
                 it, unless the application stores UTF-8 in {charset} columns"
            ));
        }
        let time_zone = match url.text("timezone").as_deref() {
            // A server knows the name `UTC` only if its tables of zones are filled. The other two are those of Node.js.
            None | Some("UTC" | "utc" | "Z" | "local") => "+00:00".to_owned(),
            Some(zone) => zone.to_owned(),
        };
        let collation = collation.map(|name| format!(" COLLATE {}", literal(&name))).unwrap_or_default();
        let zone_and_names = format!("time_zone = {}, NAMES {}{collation}", literal(&time_zone), literal(&charset));
        // Without the subquery, ProxySQL would misread the first assignment.
        settings.push(format!("SET sql_mode = (SELECT CONCAT(@@sql_mode, ',{SQL_MODE}')), {zone_and_names}"));
        let capacity = url.text("statement-cache-capacity").map_or(Ok(100), |it| it.parse::<usize>());
        Ok(MySqlAddress {
            hosts: HostList::new(hosts, url)?,
            user: url.text("user").unwrap_or_else(|| "root".to_owned()),
            password: password.map(str::to_owned).or_else(|| url.text("password")).unwrap_or_default(),
            database: url.text("dbname"),
            charset,
            time_zone,
            settings,
            prepared_max: capacity.map_err(|_| invalid("statement-cache-capacity", "must be a number"))?,
        })
    }

    pub(in crate::sql) fn may_reach_several_servers(&self) -> bool {
        self.hosts.has_several()
    }

    /// Whether the URL leaves the meaning of `||` to the server.
    pub(in crate::sql) fn takes_pipes_for_or(&self) -> bool {
        !self.settings.iter().any(|statement| statement.to_ascii_uppercase().contains("PIPES_AS_CONCAT"))
    }
}

/// The character set and the collation that the options choose.
fn names_of(url: &DatabaseUrl) -> (String, Option<String>) {
    // Rails converts texts from and to its `encoding`. Here the server does that.
    let encoding = url.text("encoding").filter(|name| name.starts_with("utf8"));
    // A collation of another character set belongs to an `encoding` that is not followed.
    let collation = url.text("collation").filter(|name| name.starts_with("utf8") || url.text("encoding").is_none());
    let of_collation = collation.as_deref().and_then(|name| name.split_once('_')).map(|(start, _)| start.to_owned());
    let charset = url.text("charset").or(encoding).or(of_collation);
    (charset.unwrap_or_else(|| "utf8mb4".to_owned()), collation)
}

/// The character set and the collation of `NAMES charset [COLLATE collation]` in a statement.
fn names_set_by(statement: &str) -> Option<(String, Option<String>)> {
    for assignment in statement.to_ascii_lowercase().rsplit([',', ';']) {
        let words = assignment.split(|it: char| it.is_whitespace() || "'\"`".contains(it));
        let words: Vec<&str> = words.filter(|word| !word.is_empty() && *word != "set").collect();
        match words[..] {
            ["names", charset, "collate", collation] if collation != "default" => {
                return Some((charset.to_owned(), Some(collation.to_owned())));
            }
            ["names", charset, ..] if charset != "default" => return Some((charset.to_owned(), None)),
            _ => {}
        }
    }
    None
}

/// The statements with which the URL's own client begins a session.
fn statements_of(url: &DatabaseUrl) -> Result<Vec<String>, OriginFileProblem> {
    let mode = url.option(&["sql_mode"]);
    let mut statements = Vec::new();
    for (name, value) in url.group("variables").chain(mode.as_deref().map(|mode| ("sql_mode", mode.trim_matches('\''))))
    {
        let is_number = value.replacen('.', "", 1).parse::<i128>().is_ok();
        let value = if is_number { value.to_owned() } else { literal(value) };
        statements.push(format!("SET `{}` = {value}", name.replace('`', "``")));
    }
    statements.extend(url.text("sessionVariables").map(|assignments| format!("SET {}", with_commas(&assignments))));
    statements.extend(url.text("init_command"));
    // The node has to know these, to write times and to find tables.
    for statement in &statements {
        let words = larder_capture::words(statement);
        if words.contains("time_zone") {
            return Err(invalid("time_zone", "cannot be followed in that form; write timezone=+02:00"));
        }
        if words.contains("use") {
            return Err(invalid("init_command", "must not choose the database; name it in the path"));
        }
    }
    Ok(statements)
}

/// JDBC also takes `;` between assignments.
fn with_commas(assignments: &str) -> String {
    let pieces = assignments.split('\'').enumerate();
    let pieces = pieces.map(|(at, piece)| if at % 2 == 0 { piece.replace(';', ",") } else { piece.to_owned() });
    pieces.collect::<Vec<_>>().join("'")
}
