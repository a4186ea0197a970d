//! The log of PostgreSQL 13 and later, by logical replication with `pgoutput`.
//!
//! ```text
//! capture-url (a primary)   control       positions, prerequisites, the publication
//!                           replication   a slot and its stream
//! url (it, or its standby)  catalog       as loads see it, with their search path
//!                           fence         whether loads see a commit
//! ```
//!
//! The server drops a temporary slot with its connection, so a node that is gone retains no log. Only the stream of a
//! lasting slot can be resumed.
//! Only the replication connection needs a direct way to the server. The others also work through a pooler.

mod catalog;
mod fence;
#[cfg(feature = "fuzzing")]
pub(super) mod fuzzing;
mod pgoutput;
mod prerequisites;
mod publication;
mod replication;
mod retention;
mod server;
mod session;
mod slot;
mod stream;

use super::{DatabaseLog, LogError, LogPosition, LogSettings, Prerequisite, missing};
use crate::sql::driver::Address;
use crate::sql::postgres::{PostgresAddress, PostgresConnection};
use crate::sql::session_settings::{OF_POSTGRES_STREAM, WRITING};
use catalog::CatalogReader;
use fence::{History, PostgresFence};
use larder_capture::{Catalog, Dependent, Plan, TableName};
use parking_lot::Mutex;
use publication::Publication;
use retention::{OLDEST_WRITERS, Retention};
use server::{LoadServer, Server};
use session::{Session, unexpected};
use slot::Slot;
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stream::{Follower, IdleSender, PostgresStream};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

/// How often the catalog gets a new connection, which shows whether loads have another search path by now.
const RENEWAL_INTERVAL: Duration = Duration::from_secs(15);
/// A lasting slot keeps the log for at least this long after it was published, since a node may not have received it.
const RETENTION_MIN: Duration = Duration::from_secs(5);
/// When the node's log says what the creation of the slot waits for.
const SLOT_PATIENCE: Duration = Duration::from_secs(2);
/// Writes a transaction that changes nothing. Its commit flushes the log before it, and waits for no standby.
const MARKER: &str = "SELECT pg_logical_emit_message(true, 'larder', ''::text)";
/// The next transaction id. `age` tells it without using one up.
const NEXT_TRANSACTION: &str = "SELECT x::text::int8 + age(x::xid) FROM pg_snapshot_xmax(pg_current_snapshot()) x";

pub(crate) struct PostgresLog {
    origin: String,
    address: PostgresAddress,
    server: Server,
    control: Session,
    publication: Publication,
    may_publish: bool,
    /// The name of the lasting slot.
    slot: Option<String>,
    is_separate: bool,
    load_server: Arc<LoadServer>,
    /// The connection for the catalog, and when it was opened.
    loads: (Session, Instant),
    catalog: CatalogReader,
    /// The replication connection with which the prerequisites were tested, until the stream takes it.
    replication: Option<PostgresConnection>,
    opened: Option<OpenedStream>,
    retention: Retention,
    /// Shared with the fence.
    history: Arc<Mutex<Option<History>>>,
}

/// What the control connection knows of the stream.
struct OpenedStream {
    /// The server's process that sends it.
    sender: u64,
    /// The latest exact result of [`DatabaseLog::end_position`].
    exact_end: u64,
    idle: watch::Sender<IdleSender>,
    /// For a lasting slot, up to where it may discard the log.
    discardable: Option<Arc<AtomicU64>>,
    /// What becomes discardable next, and when it was published.
    published: (u64, Instant),
}

/// The end of the server's log.
struct LogEnd {
    flushed: u64,
    inserted: u64,
}

impl DatabaseLog for PostgresLog {
    type Stream = PostgresStream;
    type Fence = PostgresFence;

    async fn connect(settings: &LogSettings, loads: &Address) -> Result<(PostgresLog, PostgresFence), LogError> {
        let address = Address::parse(&settings.login, drop)
            .map_err(|problem| missing(format!("the URL of the log cannot be used: {problem}"), "correct it"))?;
        let (Address::Postgres(address), Address::Postgres(loads)) = (address, loads) else {
            return Err(missing("only one of url and capture-url names PostgreSQL", "let both name the same database"));
        };
        let mut control = Session::open(&address, settings.timeout).await?;
        let server = Server::of_log(&mut control).await?;
        let (load_server, session) = LoadServer::find(loads, &server, settings).await?;
        let load_server = Arc::new(load_server);
        let history = Arc::new(Mutex::new(None));
        let fence = PostgresFence::new(load_server.clone(), load_server.connect().await?, history.clone());
        let log = PostgresLog {
            origin: settings.origin.clone(),
            address: *address,
            publication: Publication::new(&settings.publication, server.version),
            catalog: CatalogReader::new(&settings.publication, server.version),
            server,
            control,
            may_publish: settings.may_publish,
            slot: settings.slot.clone(),
            is_separate: settings.is_separate,
            load_server,
            loads: (session, Instant::now()),
            replication: None,
            opened: None,
            retention: Retention::new(&settings.origin, settings.retained_bytes.clone()),
            history,
        };
        Ok((log, fence))
    }

    fn identity(&self) -> u64 {
        let names = [self.server.instance.as_str(), self.load_server.instance(), &self.publication.name];
        larder_base::digest::of_parts(names.map(|name| name.as_bytes()))
    }

    async fn check_addresses(&mut self) -> Result<(), LogError> {
        self.server.check_address(&self.address).await?;
        if self.is_separate { self.load_server.check_address().await } else { Ok(()) }
    }

    /// It is read where loads run, so that it shows a change only once they see it.
    async fn catalog(&mut self, dependents: &[Dependent]) -> Result<Catalog, LogError> {
        if self.loads.1.elapsed() >= RENEWAL_INTERVAL {
            self.loads = (self.load_server.connect().await?, Instant::now());
        }
        self.load_server.check(&mut self.loads.0).await?;
        self.catalog.read(&mut self.loads.0, dependents).await
    }

    async fn prerequisites(
        &mut self,
        catalog: &Catalog,
        tables: &BTreeSet<TableName>,
    ) -> Result<Vec<Prerequisite>, LogError> {
        let is_connected = self.opened.is_some() || self.replication.is_some();
        let lasting = match &self.slot {
            Some(name) => Some(slot::examine(&mut self.control, name).await?),
            None => None,
        };
        let has_slot = self.opened.is_some() || lasting.as_ref().is_some_and(|slot| slot.exists);
        let mut found = prerequisites::of_server(&mut self.control, has_slot, is_connected).await?;
        found.extend(lasting.and_then(|slot| slot.lacking));
        if self.slot.is_none() && self.opened.is_none() {
            found.extend(retention::advice(&mut self.control).await?);
        }
        found.extend(self.publication.prerequisites(&mut self.control, catalog, tables, self.opened.is_some()).await?);
        if !is_connected && found.iter().all(|it| it.is_advice || it.table.is_some()) {
            match replication::open(&self.address).await {
                Ok(connection) => self.replication = Some(connection),
                Err(LogError::Missing(prerequisite)) => found.push(prerequisite),
                Err(error) => return Err(error),
            }
        }
        Ok(found)
    }

    async fn provide(&mut self, catalog: &Catalog, tables: &BTreeSet<TableName>) -> Result<(), LogError> {
        if let Some(name) = &self.slot {
            slot::drop_if_unlimited(&mut self.control, name).await?;
        }
        if self.may_publish { self.publication.provide(&mut self.control, catalog, tables).await } else { Ok(()) }
    }

    fn begin_check(&mut self, plan: &Plan) {
        self.publication.lacking_old_rows = plan.tables_lacking_old_rows();
        self.publication.is_provided_later = self.may_publish;
    }

    async fn can_resume(&mut self, position: LogPosition) -> Result<bool, LogError> {
        let Some(name) = &self.slot else { return Ok(false) };
        Ok(slot::examine(&mut self.control, name).await?.start.is_some_and(|start| u128::from(start) <= position.0))
    }

    async fn open(
        &mut self,
        _: &Catalog,
        _: &BTreeSet<TableName>,
        resumed: Option<LogPosition>,
    ) -> Result<(PostgresStream, LogPosition), LogError> {
        self.opened = None;
        *self.history.lock() = None;
        let mut connection = match self.replication.take() {
            Some(connection) => connection,
            None => replication::open(&self.address).await?,
        };
        connection.rows(OF_POSTGRES_STREAM).await.map_err(replication::failed)?;
        self.server.check_instance(replication::row(&mut connection, server::INSTANCE).await?.text(0))?;
        let (slot, next_transaction) = match self.slot.as_ref().zip(resumed) {
            // Loads have seen all that was published.
            Some((name, position)) => (slot::reuse(&mut connection, name, position.0 as u64).await?, 0),
            None => (self.create_slot(&mut connection).await?, self.control.row(NEXT_TRANSACTION).await?.number(0)?),
        };
        let (idle, idle_reports) = watch::channel(IdleSender::default());
        let discardable = self.slot.as_ref().map(|_| Arc::default());
        let follower =
            Follower::new(self.load_server.is_standby(), discardable.clone(), self.catalog.table_names.clone());
        let stream = PostgresStream::start(connection, &slot, &self.publication.name, follower, idle_reports).await?;
        *self.history.lock() = Some(History { end: if resumed.is_some() { 0 } else { slot.start }, next_transaction });
        let published = (0, Instant::now());
        let sender = slot.sender;
        self.opened = Some(OpenedStream { sender, exact_end: 0, idle, discardable, published });
        Ok((stream, LogPosition(slot.start.into())))
    }

    fn note_published(&mut self, position: LogPosition) {
        if let Some(OpenedStream { discardable: Some(discardable), published, .. }) = &mut self.opened
            && published.1.elapsed() >= RETENTION_MIN
        {
            discardable.store(published.0, Relaxed);
            *published = (position.0 as u64, Instant::now());
        }
    }

    async fn end_position(&mut self, is_exact: bool) -> Result<LogPosition, LogError> {
        if let Some(opened) = &self.opened {
            self.retention.check(&mut self.control, opened.sender).await?;
        }
        let LogEnd { flushed, inserted } = self.inspect().await?;
        // The server sends only what it has flushed, and an asynchronous commit returns before that.
        let end = if is_exact && inserted > flushed {
            self.control.run(WRITING, MARKER).await?.pop().ok_or_else(|| unexpected("no row"))?.position(0)?
        } else {
            flushed
        };
        if is_exact && let Some(opened) = &mut self.opened {
            opened.exact_end = end;
        }
        Ok(LogPosition(end.into()))
    }
}

impl PostgresLog {
    async fn create_slot(&mut self, connection: &mut PostgresConnection) -> Result<Slot, LogError> {
        let sender = replication::row(connection, "SELECT pg_backend_pid()").await?.number(0)?;
        let mut creating = pin!(slot::create(connection, &self.origin, self.slot.as_deref()));
        let mut warning_due = Some(Instant::now() + SLOT_PATIENCE);
        loop {
            if let Ok(slot) = timeout(SLOT_PATIENCE / 4, &mut creating).await {
                return slot;
            }
            self.retention.check(&mut self.control, sender).await?;
            if warning_due.take_if(|due| *due <= Instant::now()).is_some() {
                let writers = self.control.row(OLDEST_WRITERS).await?;
                let text = "capture begins once the transactions that are open in the database have ended";
                tracing::warn!(origin = self.origin.as_str(), processes = writers.text(0), "{text}");
            }
        }
    }

    /// Reads the end of the log, and checks that the stream may go on.
    async fn inspect(&mut self) -> Result<LogEnd, LogError> {
        let sender = self.opened.as_ref().map_or(0, |opened| opened.sender);
        let query = format!(
            "SELECT ({}), flushed, pg_current_wal_insert_lsn(), current_setting('synchronous_standby_names'),
               CASE WHEN (flushed - '0/0') % current_setting('wal_block_size')::int = 0 THEN
                 (SELECT lower(wait_event) = 'walsenderwaitforwal' FROM pg_stat_get_activity({sender})) END
             FROM pg_current_wal_flush_lsn() flushed",
            server::INSTANCE,
        );
        let row = self.control.row(&query).await?;
        self.server.check_instance(row.text(0))?;
        let end = LogEnd { flushed: row.position(1)?, inserted: row.position(2)? };
        let Some(opened) = &self.opened else { return Ok(end) };
        if let Some(prerequisite) = prerequisites::of_standby_names(row.text(3)) {
            return Err(LogError::Missing(prerequisite));
        }
        if row.is_true(4) {
            opened.idle.send_replace(IdleSender { flushed: end.flushed, exact_end: opened.exact_end });
        }
        Ok(end)
    }
}
