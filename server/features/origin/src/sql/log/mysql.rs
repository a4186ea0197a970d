//! The binary log of MySQL (8.0 and later) and MariaDB (10.6 and later).
//!
//! There are three connections: one for the catalog and the end of the log, one that reads the log as a replica does, and the
//! fence, on the server of the loads. Nothing is written, and the server keeps no log for the sake of the cache.
//!
//! The log numbers the columns of a row, and their names come from the catalog. A catalog describes the rows behind the place
//! where the log ended when it was read, up to the next DDL. Any other row counts as a change of its whole table.
//!
//! A stream that is resumed takes the present catalog for the rows before that, too. If DDL has changed their columns
//! since, it follows in the stream, and counts as a change of their whole table.
//!
//! The log lacks what a session writes with `sql_log_bin = 0`. Only the audit finds such changes.

mod catalog;
mod events;
mod fence;
#[cfg(feature = "fuzzing")]
pub(super) mod fuzzing;
mod gtid_set;
mod prerequisites;
mod routes;
mod rows;
mod server;
mod state;
mod statement;
mod stream;

use super::{Commit, DatabaseLog, LogError, LogPosition, LogSettings, Prerequisite, missing};
use crate::sql::driver::Address;
use events::EventDecoder;
use fence::MysqlFence;
use larder_capture::{Catalog, Dependent, TableName};
use server::{Endpoint, Server, number};
use state::SharedState;
use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;
use stream::MysqlStream;
use tokio::time::{Instant, sleep};

/// How often the catalog is read without a reason in the log, unless that takes more than a hundredth of the time.
const CATALOG_INTERVAL: Duration = Duration::from_secs(60);
/// The longest wait for DDL to become visible, before the catalog is left for the next call.
const DDL_WAIT_MAX: Duration = Duration::from_millis(500);
const POLL_PAUSE: Duration = Duration::from_millis(2);

pub(crate) struct MysqlLog {
    server: Server,
    /// The server of the loads, if the log has an address of its own.
    loads: Option<Endpoint>,
    timeout: Duration,
    state: SharedState,
    /// It is alive as long as the stream is.
    stream: Weak<()>,
    catalog: Catalog,
    /// The `binlog_row_image` that the catalog reflects.
    row_image: String,
    catalog_due: Instant,
    identity: u64,
    /// The latest end of the log.
    end: LogPosition,
}

impl DatabaseLog for MysqlLog {
    type Stream = MysqlStream;
    type Fence = MysqlFence;

    const FILTERS_TABLES: bool = true;

    async fn connect(settings: &LogSettings, loads: &Address) -> Result<(MysqlLog, MysqlFence), LogError> {
        let address = Address::parse(&settings.login, drop);
        let (Ok(Address::MySql(address)), Address::MySql(loads)) = (address, loads) else {
            let problem = "the address of the log is no MySQL URL, or its CA file cannot be read";
            return Err(missing(problem, "correct capture-url or ca-file"));
        };
        let mut server = Server::connect(&address).await?;
        let of_loads = Server::connect(loads).await?;
        let is_source = server.endpoint.identity == of_loads.endpoint.identity;
        if !is_source && !settings.is_separate {
            let problem =
                "two connections to url have reached different servers, so a load may see older data than the log";
            return Err(missing(problem, "let url name one server, and capture-url the primary"));
        }
        let started = server.start_time().await?.to_string();
        let names = [&server.endpoint.identity, &started, &of_loads.endpoint.identity];
        let identity = larder_base::digest::of_parts(names.map(String::as_bytes));
        let log = MysqlLog {
            server,
            loads: settings.is_separate.then(|| of_loads.endpoint.clone()),
            timeout: settings.timeout,
            state: SharedState::default(),
            stream: Weak::new(),
            catalog: Catalog::default(),
            row_image: String::new(),
            catalog_due: Instant::now(),
            identity,
            end: LogPosition::default(),
        };
        let fence = MysqlFence::new(of_loads, is_source, log.state.clone());
        Ok((log, fence))
    }

    fn identity(&self) -> u64 {
        self.identity
    }

    async fn check_addresses(&mut self) -> Result<(), LogError> {
        let limit = (self.timeout / 4).min(Duration::from_secs(1));
        self.server.endpoint.check(limit).await?;
        match &self.loads {
            Some(loads) => loads.check(limit).await,
            None => Ok(()),
        }
    }

    async fn catalog(&mut self, _: &[Dependent]) -> Result<Catalog, LogError> {
        let row_image = self.server.checked_value("@@global.binlog_row_image").await?;
        let has_changed = self.state.lock().schema_change.is_some() || row_image != self.row_image;
        if has_changed || !self.is_streaming() || Instant::now() >= self.catalog_due {
            self.read_catalog().await?;
        }
        Ok(self.catalog.clone())
    }

    async fn prerequisites(
        &mut self,
        catalog: &Catalog,
        tables: &BTreeSet<TableName>,
    ) -> Result<Vec<Prerequisite>, LogError> {
        let has_other_loads = self.loads.as_ref().is_some_and(|it| it.identity != self.server.endpoint.identity);
        let mut missing = prerequisites::find(&mut self.server, catalog, tables, has_other_loads).await?;
        if !self.is_streaming() {
            match stream::register(&self.server).await.map(drop) {
                Err(LogError::Missing(right)) => missing.push(right),
                result => result?,
            }
        }
        Ok(missing)
    }

    async fn can_resume(&mut self, position: LogPosition) -> Result<bool, LogError> {
        Ok(self.server.file_with(position).await?.is_some())
    }

    async fn open(
        &mut self,
        catalog: &Catalog,
        tables: &BTreeSet<TableName>,
        resumed: Option<LogPosition>,
    ) -> Result<(MysqlStream, LogPosition), LogError> {
        let end = self.server.log_status().await?;
        let start = resumed.unwrap_or(end.position);
        let file = match resumed {
            Some(position) => self.server.file_with(position).await?.unwrap_or_default(),
            None => end.file,
        };
        let events = stream::request(&self.server, &file, start).await?;
        let history = self.history(end.position).await?;
        {
            let mut state = self.state.lock();
            // The stream does not have the DDL between the caller's catalog and its start.
            state.schema_change = Some(history.clone());
            state.history = Some(history);
            state.layouts = None;
        }
        let token = Arc::new(());
        self.stream = Arc::downgrade(&token);
        self.read_catalog().await?;
        if let Some((since, _)) = &mut self.state.lock().layouts {
            *since = start;
        }
        let mut decoder = EventDecoder::new(self.state.clone(), tables, catalog.ignores_case, start);
        if self.catalog != *catalog {
            decoder.report_schema_change();
        }
        Ok((MysqlStream::new(events, decoder, token), start))
    }

    async fn end_position(&mut self, _is_exact: bool) -> Result<LogPosition, LogError> {
        let end = self.server.log_status().await?.position;
        if end < self.end {
            return Err(LogError::Unreadable("an end before the last one, so it was reset".to_owned()));
        }
        self.end = end;
        Ok(end)
    }
}

impl MysqlLog {
    fn is_streaming(&self) -> bool {
        self.stream.strong_count() > 0
    }

    /// A commit that is visible once all transactions before `start` are.
    async fn history(&mut self, start: LogPosition) -> Result<Commit, LogError> {
        if self.server.is_mariadb {
            let gtids = self.server.value("SELECT @@global.gtid_binlog_pos").await?;
            return Ok(Commit { position: start, id: fence::condition(fence::GTIDS, gtids) });
        }
        // A GTID is owned from before it is logged until it is committed.
        let committing = self.server.owned_gtids().await?;
        while !committing.is_empty() && self.server.owned_gtids().await?.intersects(&committing) {
            sleep(POLL_PAUSE).await;
        }
        let mut id = fence::condition(fence::GTIDS, self.server.value("SELECT @@global.gtid_executed").await?);
        if self.server.value("SELECT @@global.gtid_mode").await? != "ON" {
            id += &fence::condition(fence::ANONYMOUS, self.state.lock().anonymous_count);
        }
        Ok(Commit { position: start, id })
    }

    /// Reads the catalog, unless the latest DDL in the log is not visible yet.
    async fn read_catalog(&mut self) -> Result<(), LogError> {
        let change = self.state.lock().schema_change.clone();
        if let Some(change) = &change {
            let deadline = Instant::now() + (self.timeout / 4).min(DDL_WAIT_MAX);
            while fence::count_visible(&mut self.server, true, &self.state, std::slice::from_ref(change)).await? == 0 {
                if Instant::now() >= deadline {
                    self.state.lock().is_catalog_overdue = true;
                    return Ok(());
                }
                sleep(POLL_PAUSE).await;
            }
        }
        let started = Instant::now();
        let variables = self.server.variables().await?;
        let logs_cascades =
            variables.get("innodb_native_foreign_keys") == "OFF" && matches!(self.server.is_replica().await, Ok(false));
        let loads = self.loads.as_ref().unwrap_or(&self.server.endpoint).clone();
        let options = catalog::Options {
            loads: &loads.address,
            ignores_case: number(variables.get("lower_case_table_names"))? != 0,
            logs_old_rows: variables.get("binlog_row_image").starts_with("FULL"),
            logs_cascades,
        };
        let schema = catalog::read(&mut self.server, &options).await?;
        let end = if self.is_streaming() { Some(self.server.log_status().await?.position) } else { None };
        self.catalog = schema.catalog;
        self.row_image = variables.get("binlog_row_image").to_owned();
        self.catalog_due = Instant::now() + CATALOG_INTERVAL.max(started.elapsed() * 100);
        let mut state = self.state.lock();
        state.table_locked = schema.table_locked;
        state.definitions = schema.definitions;
        state.routes = schema.routes;
        if state.schema_change == change {
            state.schema_change = None;
            state.is_catalog_overdue = false;
            state.layouts = end.map(|end| (end, schema.layouts));
        }
        Ok(())
    }
}
