//! Which servers the two URLs lead to, and whether the log of one says what loads see on the other.
//!
//! Loads must run on the primary whose log is read, or on one physical standby of it. The time of its start tells a server
//! from its standbys and its copies.

use super::session::Session;
use crate::sql::log::{LogError, LogSettings, missing};
use crate::sql::postgres::PostgresAddress;
use std::time::Duration;
use tokio::time::timeout;

/// One text that differs between servers, between databases, and after a restart or a promotion.
pub(super) const INSTANCE: &str = "SELECT concat_ws(' ', (extract(epoch FROM pg_postmaster_start_time()) * 1e6)::int8,
    pg_is_in_recovery(), current_database())";
const PRIMARY_TIMELINE: &str = "SELECT ('x' || left(pg_walfile_name(pg_current_wal_flush_lsn()), 8))::bit(32)::int8";
/// The receiver's timeline needs `pg_read_all_stats`. The control file has a new one from the next restartpoint on.
const STANDBY_TIMELINE: &str = "SELECT greatest((SELECT received_tli FROM pg_stat_wal_receiver),
    (SELECT timeline_id FROM pg_control_checkpoint()), (SELECT min_recovery_end_timeline FROM pg_control_recovery()))";
/// The first version with `pg_current_snapshot`.
const VERSION_MIN: u64 = 130_000;
/// How many more connections must reach the same server as the first, unless `url` is the log's own.
const POOL_PROBES: usize = 3;

/// How long the check of an address waits for its connection.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(1);

/// A running server, and the database of a connection to it.
pub(super) struct Server {
    /// As in `server_version_num`.
    pub(super) version: u64,
    pub(super) instance: String,
    is_standby: bool,
    /// Its OID and name.
    database: String,
    /// These two are `None` if the role may not read them.
    system: Option<String>,
    timeline: Option<u64>,
}

impl Server {
    async fn identify(session: &mut Session) -> Result<Server, LogError> {
        let query = format!(
            "SELECT current_setting('server_version_num'), ({INSTANCE}), pg_is_in_recovery(), oid || ' ' || datname
             FROM pg_database WHERE datname = current_database()"
        );
        let row = session.row(&query).await?;
        let is_standby = row.is_true(2);
        let system = session.row_if_allowed("SELECT system_identifier FROM pg_control_system()").await?;
        Ok(Server {
            version: row.number(0)?,
            instance: row.text(1).to_owned(),
            is_standby,
            database: row.text(3).to_owned(),
            system: system.map(|row| row.text(0).to_owned()),
            timeline: timeline(session, if is_standby { STANDBY_TIMELINE } else { PRIMARY_TIMELINE }).await?,
        })
    }

    /// Identifies the server whose log is to be read.
    pub(super) async fn of_log(session: &mut Session) -> Result<Server, LogError> {
        let server = Server::identify(session).await?;
        if server.version < VERSION_MIN {
            let problem = format!("the server is PostgreSQL {}", server.version / 10_000);
            return Err(missing(problem, "upgrade it to version 13 or later"));
        }
        if server.is_standby {
            let problem = "the log would be read on a standby, which cannot tell how far it is behind";
            return Err(missing(problem, "set capture-url to the primary"));
        }
        Ok(server)
    }

    /// Fails if a new connection reaches another server. A server without a free connection is no reason to stop.
    pub(super) async fn check_address(&self, address: &PostgresAddress) -> Result<(), LogError> {
        let ask = async { Session::open(address, ADDRESS_TIMEOUT).await?.row(INSTANCE).await };
        let Ok(Ok(row)) = timeout(ADDRESS_TIMEOUT, ask).await else { return Ok(()) };
        self.check_instance(row.text(0))
    }

    /// Checks a later result of [`INSTANCE`].
    pub(super) fn check_instance(&self, instance: &str) -> Result<(), LogError> {
        if instance == self.instance {
            return Ok(());
        }
        let problem = "a URL of the origin leads to another server than before, or that was restarted or promoted";
        Err(missing(problem, "unless this was a failover, let the URL name one server instead of a pool of them"))
    }
}

async fn timeline(session: &mut Session, query: &str) -> Result<Option<u64>, LogError> {
    session.row_if_allowed(query).await?.map(|row| row.number(0)).transpose()
}

/// The server that runs the loads.
pub(super) struct LoadServer {
    address: PostgresAddress,
    timeout: Duration,
    server: Server,
    log_timeline: Option<u64>,
}

impl LoadServer {
    /// Connects to the address of loads, and checks that it has the data of the server `log`.
    pub(super) async fn find(
        address: &PostgresAddress,
        log: &Server,
        settings: &LogSettings,
    ) -> Result<(LoadServer, Session), LogError> {
        let mut session = Session::open(address, settings.timeout).await?;
        let server = Server::identify(&mut session).await?;
        let difference = if server.system.as_ref().zip(log.system.as_ref()).is_some_and(|(own, other)| own != other) {
            Some("cluster")
        } else if server.database != log.database {
            Some("database")
        } else {
            (!server.is_standby && server.instance != log.instance).then_some("primary")
        };
        if let Some(difference) = difference {
            let problem = format!("loads reach another {difference} than the one whose log is read");
            return Err(missing(problem, "let url name the database of capture-url, or one physical standby of it"));
        }
        let address = address.clone();
        let found = LoadServer { address, timeout: settings.timeout, server, log_timeline: log.timeline };
        found.check(&mut session).await?;
        if settings.is_separate {
            // They stay open, so that a balancer which prefers idle servers chooses another one.
            let mut probes = Vec::new();
            while probes.len() < POOL_PROBES {
                probes.push(found.connect().await?);
            }
        }
        Ok((found, session))
    }

    pub(super) fn is_standby(&self) -> bool {
        self.server.is_standby
    }

    pub(super) fn instance(&self) -> &str {
        &self.server.instance
    }

    /// Like [`Server::check_address`].
    pub(super) async fn check_address(&self) -> Result<(), LogError> {
        self.server.check_address(&self.address).await
    }

    /// Opens another connection, which must reach the same server.
    pub(super) async fn connect(&self) -> Result<Session, LogError> {
        let mut session = Session::open(&self.address, self.timeout).await?;
        self.check(&mut session).await?;
        Ok(session)
    }

    /// Checks a later result of [`INSTANCE`].
    pub(super) fn check_instance(&self, instance: &str) -> Result<(), LogError> {
        self.server.check_instance(instance)
    }

    /// Checks that a connection reaches this server, and that this still follows the log. Positions on different timelines
    /// cannot be compared.
    pub(super) async fn check(&self, session: &mut Session) -> Result<(), LogError> {
        self.check_instance(session.row(INSTANCE).await?.text(0))?;
        if self.is_standby()
            && self.server.timeline.is_some()
            && let Some(wanted) = self.log_timeline
            && let Some(found) = timeline(session, STANDBY_TIMELINE).await?
            && found != wanted
        {
            let problem = format!("the standby of loads is on timeline {found}, and the log on timeline {wanted}");
            let remedy =
                "let it follow the server of capture-url; if it does, run CHECKPOINT there and then on the standby";
            return Err(missing(problem, remedy));
        }
        Ok(())
    }
}
