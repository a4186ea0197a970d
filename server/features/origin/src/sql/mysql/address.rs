//! Where MySQL or MariaDB is, and how to log in.

use crate::config::OriginFileProblem;
use crate::sql::database_url::{ServerUrl, option};
use crate::sql::tls::{DatabaseTls, TlsSettings};
use mysql_common::Value;
use std::path::PathBuf;

/// What each session adds to the server's `sql_mode`.
const SQL_MODES: &str = "IGNORE_SPACE,NO_ENGINE_SUBSTITUTION,PIPES_AS_CONCAT";

pub(in crate::sql) struct MySqlAddress {
    pub(super) host: String,
    pub(super) port: u16,
    /// A Unix socket, which takes the place of TCP.
    pub(super) socket: Option<PathBuf>,
    pub(super) tls: DatabaseTls,
    /// The name that the certificate must have.
    pub(super) server_name: String,
    pub(super) user: String,
    pub(super) password: String,
    pub(in crate::sql) database: Option<String>,
    pub(in crate::sql) charset: String,
    pub(super) time_zone: String,
    /// The first statement of each session.
    pub(super) settings: String,
    /// How many statements a connection keeps prepared.
    pub(super) prepared_max: usize,
}

impl MySqlAddress {
    /// `password` overrides that of the URL.
    pub(in crate::sql) fn parse(
        url: &str,
        password: Option<&str>,
        tls: &mut TlsSettings<'_>,
    ) -> Result<MySqlAddress, OriginFileProblem> {
        let parts = ServerUrl::parse(url).ok_or(OriginFileProblem::Url)?;
        let host = parts.host.as_deref().unwrap_or("localhost").trim_matches(['[', ']']);
        let socket = option(url, &["socket"]);
        let tls = tls.for_mysql(socket.is_none().then_some(host))?;
        let charset = option(url, &["charset"]).unwrap_or_else(|| "utf8mb4".to_owned());
        let time_zone = option(url, &["timezone", "time-zone"]).unwrap_or_else(|| "+00:00".to_owned());
        let literal = |text: &str| Value::from(text).as_sql(false);
        // Without the subquery, ProxySQL would misread the first assignment.
        let settings = format!(
            "SET sql_mode = (SELECT CONCAT(@@sql_mode, ',{SQL_MODES}')), time_zone = {}, NAMES {}{}",
            literal(&time_zone),
            literal(&charset),
            option(url, &["collation"]).map(|name| format!(" COLLATE {}", literal(&name))).unwrap_or_default()
        );
        let capacity = option(url, &["statement-cache-capacity"]).map_or(Ok(100), |it| it.parse::<usize>());
        Ok(MySqlAddress {
            host: host.to_owned(),
            port: parts.port.unwrap_or(3306),
            socket: socket.map(PathBuf::from),
            tls,
            server_name: option(url, &["tls-sni-servername"]).unwrap_or_else(|| host.to_owned()),
            user: parts.user.unwrap_or_else(|| "root".to_owned()),
            password: password.map(str::to_owned).or(parts.password).unwrap_or_default(),
            database: parts.database,
            charset,
            time_zone,
            settings,
            prepared_max: capacity.map_err(|_| OriginFileProblem::Url)?,
        })
    }
}
