//! A connection for questions to a server.

use super::gtid_set::GtidSet;
use crate::error::{FailureKind, LoadError};
use crate::sql::failures::{connect_error, query_error};
use crate::sql::log::{LogError, LogPosition, Prerequisite, required};
use crate::sql::mysql::{MySqlAddress, MySqlConnection, bytes_of, set_up_mysql};
use crate::sql::session_settings::OF_MYSQL_CAPTURE;
use larder_capture::TableName;
use mysql_common::Row;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// An expression that tells servers apart, also those that were copied from one image.
pub(super) const IDENTITY: &str = "CONCAT_WS(' ', @@server_id, @@hostname, @@port, @@datadir)";

/// The server's time limit. The caller's own ends first: MariaDB would leave a locked table out of the catalog, and only warn.
const SERVER_TIMEOUT: Duration = Duration::from_secs(3600);

/// No server has all of them.
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN ('log_bin', 'binlog_format', 'binlog_row_image', \
    'log_bin_compress', 'binlog_transaction_compression', 'gtid_mode', 'log_slave_updates', 'log_replica_updates', \
    'wsrep_on', 'binlog_optimize_thread_scheduling', 'binlog_storage_engine', 'innodb_native_foreign_keys', \
    'lower_case_table_names')";

/// The numbers of the errors for a missing right: to a database, to log in, to a table, to a column, and a global one.
pub(super) const DENIED: [u16; 5] = [1044, 1045, 1142, 1143, 1227];
const SYNTAX_ERROR: u16 = 1064;

/// An address, and the server that it has led to.
#[derive(Clone)]
pub(super) struct Endpoint {
    pub(super) address: Arc<MySqlAddress>,
    pub(super) identity: String,
}

impl Endpoint {
    /// Opens another connection to the same server.
    pub(super) async fn reconnect(&self) -> Result<Server, LogError> {
        let server = Server::connect(&self.address).await?;
        self.expect_identity(&server.endpoint.identity)?;
        Ok(server)
    }

    /// Fails if a new connection reaches another server. A server without a free connection is no reason to stop.
    pub(super) async fn check(&self, limit: Duration) -> Result<(), LogError> {
        let Ok(Ok(server)) = timeout(limit, Server::connect(&self.address)).await else { return Ok(()) };
        self.expect_identity(&server.endpoint.identity)
    }

    pub(super) fn expect_identity(&self, found: &str) -> Result<(), LogError> {
        if found == self.identity {
            return Ok(());
        }
        let why = "the address now leads to another server; it must not balance between several";
        Err(LogError::Failed(LoadError::new(FailureKind::Disconnected, why)))
    }
}

/// The end of the log, and the databases that it is limited to or leaves out.
pub(super) struct LogStatus {
    pub(super) file: String,
    pub(super) position: LogPosition,
    pub(super) included: String,
    pub(super) excluded: String,
}

/// Global variables by their names.
pub(super) struct Variables(BTreeMap<String, String>);

impl Variables {
    /// Empty if the server does not have it.
    pub(super) fn get(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }
}

/// What has become of a statement that the server may refuse.
pub(super) enum Answer<T> {
    Rows(Vec<T>),
    Denied,
    /// With the number of the error.
    Refused(u16, LoadError),
}

pub(super) struct Server {
    connection: MySqlConnection,
    pub(super) endpoint: Endpoint,
    pub(super) is_mariadb: bool,
    /// The user, as `GRANT` names it.
    pub(super) account: String,
    /// Whether it lacks the statements that MySQL has renamed.
    has_old_names: bool,
}

impl Server {
    pub(super) async fn connect(address: &Arc<MySqlAddress>) -> Result<Server, LogError> {
        let mut connection = MySqlConnection::open(address).await.map_err(connect_error)?;
        let is_mariadb = set_up_mysql(&mut connection, SERVER_TIMEOUT).await.map_err(query_error)?;
        connection.rows(OF_MYSQL_CAPTURE).await.map_err(query_error)?;
        let rows = connection.rows(&format!("SELECT {IDENTITY}, CURRENT_USER()")).await.map_err(query_error)?;
        let [identity, user] = rows.first().map(texts::<2>).unwrap_or_default();
        let (name, host) = user.rsplit_once('@').unwrap_or((user.as_str(), "%"));
        let account = format!("'{}'@'{}'", name.replace('\'', "''"), host.replace('\'', "''"));
        let endpoint = Endpoint { address: address.clone(), identity };
        Ok(Server { connection, endpoint, is_mariadb, account, has_old_names: is_mariadb })
    }

    /// The first `N` columns of each row. NULL is empty.
    pub(super) async fn rows<const N: usize>(&mut self, query: &str) -> Result<Vec<[String; N]>, LogError> {
        let rows = self.connection.rows(query).await.map_err(query_error)?;
        Ok(rows.iter().map(texts::<N>).collect())
    }

    /// Like [`Server::rows`], but only a broken connection or a timeout is an error.
    pub(super) async fn ask<const N: usize>(&mut self, query: &str) -> Result<Answer<[String; N]>, LogError> {
        let error = match self.connection.rows(query).await {
            Ok(rows) => return Ok(Answer::Rows(rows.iter().map(texts::<N>).collect())),
            Err(error) => error,
        };
        let code = error.refusal().and_then(|it| it.number);
        match (code, query_error(error)) {
            (Some(code), _) if DENIED.contains(&code) => Ok(Answer::Denied),
            (Some(code), error) if error.kind == FailureKind::Query => Ok(Answer::Refused(code, error)),
            (_, error) => Err(LogError::Failed(error)),
        }
    }

    /// One column of each row, which need not be text.
    pub(super) async fn byte_column(&mut self, query: &'static str, at: usize) -> Result<Vec<Vec<u8>>, LogError> {
        let rows = self.connection.rows(query).await.map_err(query_error)?;
        Ok(rows.iter().map(|row| bytes_of(row, at).to_vec()).collect())
    }

    pub(super) async fn value(&mut self, query: &str) -> Result<String, LogError> {
        Ok(self.rows::<1>(query).await?.pop().map(|[value]| value).unwrap_or_default())
    }

    /// The value of an expression. Fails if a proxy has moved the connection to another server.
    pub(super) async fn checked_value(&mut self, expression: &str) -> Result<String, LogError> {
        let [identity, value] =
            self.rows::<2>(&format!("SELECT {IDENTITY}, {expression}")).await?.pop().unwrap_or_default();
        self.endpoint.expect_identity(&identity)?;
        Ok(value)
    }

    pub(super) async fn variables(&mut self) -> Result<Variables, LogError> {
        Ok(Variables(self.rows::<2>(VARIABLES).await?.into_iter().map(|[name, value]| (name, value)).collect()))
    }

    /// The value of a counter of `SHOW STATUS`.
    pub(super) async fn counter(&mut self, name: &str) -> Result<u64, LogError> {
        let [_, value] = self.rows::<2>(&format!("SHOW GLOBAL STATUS LIKE '{name}'")).await?.pop().unwrap_or_default();
        number(&value)
    }

    /// The GTIDs of MySQL's transactions that have begun to commit, and not finished.
    pub(super) async fn owned_gtids(&mut self) -> Result<GtidSet, LogError> {
        gtids(&self.value("SELECT @@global.gtid_owned").await?)
    }

    pub(super) async fn log_status(&mut self) -> Result<LogStatus, LogError> {
        let mut rows = self.show::<4>("SHOW BINARY LOG STATUS", "SHOW MASTER STATUS").await?;
        let Some([file, offset, included, excluded]) = rows.pop() else {
            return Err(LogError::Missing(Server::missing_log()));
        };
        Ok(LogStatus { position: parse_position(&file, &offset)?, file, included, excluded })
    }

    /// The name of the file with a place, if the server still has that and a stream can begin there.
    pub(super) async fn file_with(&mut self, place: LogPosition) -> Result<Option<String>, LogError> {
        let (wanted, offset) = split_position(place);
        let answer = self.ask::<2>("SHOW BINARY LOGS").await?;
        let has_place = |[name, size]: &[String; 2]| {
            file_number(name) == Some(wanted) && size.parse().is_ok_and(|size: u64| offset <= size.min(u32::MAX.into()))
        };
        Ok(self.monitored(answer)?.into_iter().find(has_place).map(|[name, _]| name))
    }

    /// When the server was started, in Unix time.
    pub(super) async fn start_time(&mut self) -> Result<u64, LogError> {
        loop {
            let before = self.value("SELECT UNIX_TIMESTAMP()").await?;
            let uptime = self.counter("Uptime").await?;
            if self.value("SELECT UNIX_TIMESTAMP()").await? == before {
                return Ok(number(&before)?.saturating_sub(uptime));
            }
        }
    }

    /// Whether it applies the log of another server at the moment.
    pub(super) async fn is_replica(&mut self) -> Result<bool, LogError> {
        if self.is_mariadb {
            // Unlike `SHOW REPLICA STATUS`, this needs no further right.
            return Ok(self.counter("Slaves_running").await? > 0);
        }
        let answer = match self.ask::<12>("SHOW REPLICA STATUS").await? {
            Answer::Refused(SYNTAX_ERROR, _) => self.ask::<12>("SHOW SLAVE STATUS").await?,
            answer => answer,
        };
        Ok(self.monitored(answer)?.iter().any(|[.., is_applying]| is_applying == "Yes"))
    }

    /// Runs a statement by the name that the server knows.
    async fn show<const N: usize>(&mut self, new: &str, old: &str) -> Result<Vec<[String; N]>, LogError> {
        if !self.has_old_names {
            match self.ask::<N>(new).await? {
                Answer::Refused(SYNTAX_ERROR, _) => self.has_old_names = true,
                answer => return self.monitored(answer),
            }
        }
        let answer = self.ask::<N>(old).await?;
        self.monitored(answer)
    }

    /// The rows of a statement that needs the right to monitor replication.
    fn monitored<T>(&self, answer: Answer<T>) -> Result<Vec<T>, LogError> {
        let right = if self.is_mariadb { "BINLOG MONITOR" } else { "REPLICATION CLIENT" };
        match answer {
            Answer::Rows(rows) => Ok(rows),
            Answer::Denied => Err(LogError::Missing(self.missing_right("ask where the binary log ends", right, "*.*"))),
            Answer::Refused(_, error) => Err(LogError::Failed(error)),
        }
    }

    pub(super) fn missing_log() -> Prerequisite {
        let problem = "the server writes no binary log, since log_bin is OFF";
        required(problem, "put log_bin into the [mysqld] section of its option file, and restart it")
    }

    pub(super) fn missing_right(&self, action: &str, right: &str, object: &str) -> Prerequisite {
        let problem = format!("the user {} may not {action}", self.account);
        required(problem, format!("GRANT {right} ON {object} TO {};", self.account))
    }
}

/// A statement without parameters returns all values as text.
fn texts<const N: usize>(row: &Row) -> [String; N] {
    std::array::from_fn(|at| String::from_utf8_lossy(bytes_of(row, at)).into_owned())
}

pub(super) fn number(text: &str) -> Result<u64, LogError> {
    text.parse().map_err(|_| LogError::Unreadable(format!("'{text}' in place of a number")))
}

pub(super) fn gtids(text: &str) -> Result<GtidSet, LogError> {
    GtidSet::parse(text).ok_or_else(|| LogError::Unreadable("a set of GTIDs in an unknown notation".to_owned()))
}

pub(super) fn quoted(table: &TableName) -> String {
    format!("`{}`.`{}`", table.schema.replace('`', "``"), table.name.replace('`', "``"))
}

/// The number at the end of a name such as `binlog.000042`.
pub(super) fn file_number(name: &str) -> Option<u64> {
    name.rsplit_once('.')?.1.parse().ok()
}

pub(super) fn position(file: u64, offset: u64) -> LogPosition {
    LogPosition((u128::from(file) << 64) | u128::from(offset))
}

pub(super) fn parse_position(file: &str, offset: &str) -> Result<LogPosition, LogError> {
    let unknown = || LogError::Unreadable(format!("the name of the file '{file}' has no number"));
    Ok(position(file_number(file).ok_or_else(unknown)?, number(offset)?))
}

/// The number of the file, and the offset in it.
pub(super) fn split_position(position: LogPosition) -> (u64, u64) {
    ((position.0 >> 64) as u64, position.0 as u64)
}
