//! What SQL origins do without a client's request: listen for changes, and preload keys.

use super::driver::{Address, Statement, connect_error, query_error};
use super::rows::Row;
use crate::error::{FailureKind, LoadError};
use crate::loader::{BULK_MAX, Change, Host, Origins, TICK, spawn_loads};
use crate::origin::{Origin, with_jitter};
use crate::source::Source;
use sqlx::Executor;
use sqlx::postgres::{PgListener, PgPoolOptions};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep, timeout};

/// After this much silence, a listener checks its connection.
const PING_INTERVAL: Duration = Duration::from_secs(10);
/// How long a warm query may take, and how many bytes its keys may need.
const WARM_TIMEOUT: Duration = Duration::from_secs(300);
const WARM_BYTES_MAX: usize = 256 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn start_background_tasks(origins: &Origins, host: &Rc<dyn Host>) {
    for origin in origins.all() {
        let sources: Vec<_> = origins.sources().iter().filter(|it| Arc::ptr_eq(&it.origin, origin)).cloned().collect();
        if let Some(channel) = origin.channel.clone() {
            spawn_local(
                Listener { host: host.clone(), origin: origin.clone(), sources: sources.clone(), channel }.run(),
            );
        }
        let host = host.clone();
        spawn_local(async move {
            for source in &sources {
                preload(&host, source).await;
            }
        });
    }
}

/// Receives the notifications of PostgreSQL on a connection of its own.
struct Listener {
    host: Rc<dyn Host>,
    origin: Arc<Origin>,
    sources: Vec<Arc<Source>>,
    channel: String,
}

impl Listener {
    async fn run(self) {
        loop {
            let Err(error) = self.listen().await;
            self.origin.counts.is_listening.store(false, Relaxed);
            self.origin.report(&error);
            sleep(with_jitter(self.origin.limits.probe_interval)).await;
        }
    }

    async fn listen(&self) -> Result<Infallible, LoadError> {
        let origin = &self.origin;
        let Address::Postgres(options) = &origin.sql().address else { unreachable!("only PostgreSQL has channels") };
        let pool = PgPoolOptions::new().max_connections(1).acquire_timeout(origin.timeout());
        let pool = pool.max_lifetime(None).idle_timeout(None).connect_lazy_with(options.clone());
        let mut listener = PgListener::connect_with(&pool).await.map_err(connect_error)?;
        listener.eager_reconnect(false);
        let in_time = |_| FailureKind::Timeout;
        timeout(origin.timeout(), listener.listen(&self.channel)).await.map_err(in_time)?.map_err(query_error)?;
        origin.tag().into_iter().for_each(|tag| self.apply(&Change::Missed(tag)));
        origin.counts.is_listening.store(true, Relaxed);
        let mut has_warned = false;
        loop {
            let Ok(received) = timeout(PING_INTERVAL, listener.try_recv()).await else {
                timeout(origin.timeout(), listener.execute("SELECT 1")).await.map_err(in_time)?.map_err(query_error)?;
                continue;
            };
            let notification = received.map_err(query_error)?.ok_or(FailureKind::Disconnected)?;
            match parse_change(notification.payload()) {
                Some(change) => self.apply(&change),
                None if std::mem::replace(&mut has_warned, true) => {}
                None => tracing::warn!(
                    origin = origin.name,
                    "a notification is ignored; send invalidate KEY, refresh KEY, invalidate-tag TAG or refresh-tag TAG"
                ),
            }
            origin.counts.notifications.fetch_add(1, Relaxed);
            tokio::task::coop::consume_budget().await;
        }
    }

    /// Applies a change to the databases that the origin fills. Keys that it does not load are left alone.
    fn apply(&self, change: &Change) {
        let concerns = |source: &&Arc<Source>| match change {
            Change::Invalidate(key) | Change::Refresh(key) => source.pattern.split(key.as_bytes(), |_| ()),
            _ => true,
        };
        let databases: BTreeSet<usize> = self.sources.iter().filter(concerns).map(|source| source.db).collect();
        databases.into_iter().for_each(|db| self.host.apply(db, change.clone()));
    }
}

fn parse_change(payload: &str) -> Option<Change> {
    let (verb, name) = payload.split_once(' ')?;
    let change = match verb {
        "invalidate" => Change::Invalidate,
        "refresh" => Change::Refresh,
        "invalidate-tag" => Change::InvalidateTag,
        "refresh-tag" => Change::RefreshTag,
        _ => return None,
    };
    Some(change(name.to_owned()))
}

/// Loads the keys that the warm query of a source returns, with half of the connections at most.
async fn preload(host: &Rc<dyn Host>, source: &Arc<Source>) {
    let Some(query) = &source.warm_query else { return };
    let (origin, prefix) = (&source.origin, source.prefix());
    let wait_until_ready = async || {
        // Keys that are loaded before the listener connects become stale at that moment.
        while !host.is_ready() || origin.channel.is_some() && !origin.counts.is_listening.load(Relaxed) {
            sleep(TICK).await;
        }
    };
    let keys = loop {
        wait_until_ready().await;
        let keys = timeout(WARM_TIMEOUT, warm_keys(source, query)).await;
        match keys.unwrap_or(Err(FailureKind::Timeout.into())).inspect_err(|error| origin.report(error)) {
            Ok(keys) => break keys,
            Err(error) if error.kind.is_transient() => sleep(with_jitter(origin.limits.probe_interval)).await,
            Err(error) => return tracing::warn!(prefix, "warm-query failed, so nothing is preloaded: {error}"),
        }
    };
    origin.counts.warm_keys.fetch_add(keys.len() as u64, Relaxed);
    let step = if source.bulk.is_some() { BULK_MAX } else { origin.limits.connections.div_ceil(2) };
    let (mut done, mut reported) = (0, Instant::now());
    for chunk in keys.chunks(step.min(origin.limits.pending_max.div_ceil(2) as usize)) {
        wait_until_ready().await;
        futures_util::future::join_all(spawn_loads(host, host.begin_preload(source, chunk))).await;
        tokio::task::yield_now().await;
        done += chunk.len();
        origin.counts.warm_done.fetch_add(chunk.len() as u64, Relaxed);
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            tracing::info!(prefix, "preloading from the origin: {done} of {} keys", keys.len());
        }
    }
    tracing::info!(prefix, keys = done, "preloading from the origin has ended");
}

/// Runs a warm query on a connection of its own. Its columns are the parts of keys.
async fn warm_keys(source: &Source, query: &str) -> Result<Vec<Vec<u8>>, LoadError> {
    let (mut keys, mut bytes) = (Vec::new(), 0);
    let mut add = |row: Row<'_>| {
        if row.len() != source.part_count() {
            return Err(LoadError::new(FailureKind::Type, "warm-query needs one column for each part of the key"));
        }
        let parts: Vec<&[u8]> = row.iter().filter_map(|(_, cell)| cell.bytes()).collect();
        keys.extend(source.key_of(&parts).inspect(|key| bytes += key.capacity() + size_of::<Vec<u8>>()));
        if bytes > WARM_BYTES_MAX {
            return Err(LoadError::new(FailureKind::Type, "the keys need more than 256 MB; give warm-query a LIMIT"));
        }
        Ok(())
    };
    let statement = Statement { text: query.to_owned(), parameters: Vec::new() };
    let mut connection = source.origin.sql().address.connect(WARM_TIMEOUT).await?;
    connection.query(&statement, Instant::now() + WARM_TIMEOUT, &mut add).await?;
    Ok(keys)
}
