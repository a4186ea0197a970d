//! Loads keys before clients ask for them: those that a warm query returns, those in the list of a warm start, and
//! the hottest ones after a gap.

use super::TaskContext;
use crate::error::{FailureKind, LoadError};
use crate::host::{Preload, TICK};
use crate::load::{BULK_MAX, FailedLoad, spawn_loads};
use crate::origin::with_jitter;
use crate::places::Places;
use crate::source::Source;
use crate::sql::driver::Statement;
use crate::sql::pool::Pool;
use crate::sql::rows::Row;
use parking_lot::Mutex;
use std::collections::HashSet;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// How long a warm query may take, and how many bytes its keys may need.
const WARM_TIMEOUT: Duration = Duration::from_secs(300);
const WARM_BYTES_MAX: usize = 256 << 20;
const ROW_BYTES_MAX: usize = 16 << 20;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);
const QUEUE_CHECK_INTERVAL: Duration = Duration::from_millis(20);
/// The longest pause before keys that the origin has not got are tried again.
const POSTPONEMENT: Duration = Duration::from_millis(500);
/// The pauses before further loads of keys that it has not answered. They are few, since such a key may always be too slow.
const REPEAT_PAUSES: [Duration; 3] = [Duration::from_secs(1), Duration::from_secs(3), Duration::from_secs(9)];
/// After this many refusals, preloading no longer waits for the listener.
const LISTENER_REFUSALS_MAX: u32 = 3;

/// Runs each warm query of the origin once, also those that are added later.
pub(super) async fn run_warm_queries(context: Rc<TaskContext>) {
    let mut done = HashSet::new();
    loop {
        let sources = context.sources.borrow().clone();
        for source in &sources {
            let Some(query) = &source.warm_query else { continue };
            let pattern = source.pattern.template.render(|text, _| text.push('*'));
            let identity = (source.db, pattern, query.clone());
            if !done.contains(&identity) && run_warm_query(&context, source, query).await {
                done.insert(identity);
            }
        }
        context.has_new_sources.notified().await;
    }
}

/// Loads the keys that a warm start or a gap has left to the origin, since their values may have missed changes.
pub(super) async fn load_listed_keys(context: Rc<TaskContext>) {
    loop {
        sleep(TICK).await;
        let listed = context.host.take_listed_keys(&context.origin);
        let mut failed = 0;
        // The hottest keys come first, whatever their rules are.
        for step in listed.chunks(BULK_MAX) {
            let mut step = step.to_vec();
            let sources = context.sources.borrow().clone();
            for source in &sources {
                let own = step.extract_if(.., |(db, key)| *db == source.db && source.pattern.split(key, |_| ()));
                failed += load_keys(&context, source, &own.map(|(_, key)| key).collect::<Vec<_>>()).await;
            }
        }
        if !listed.is_empty() {
            tracing::info!(
                origin = context.origin.name,
                keys = listed.len(),
                failed,
                "preloading from the origin has ended"
            );
        }
    }
}

async fn wait_until_ready(context: &TaskContext, source: &Source) {
    // Keys that are loaded before the listener is proven become stale at that moment.
    let awaits_listener = || context.origin.is_in_doubt() && context.listener_refusals.get() < LISTENER_REFUSALS_MAX;
    // The keys of a new rule are removed when the reader of the log begins to follow it.
    let awaits_reader = || {
        let Some((capture, id)) = context.origin.capture().zip(source.capture_id()) else { return false };
        !context.origin.is_in_doubt()
            && !capture.report().dependents.contains_key(id)
            && capture.definition().targets.iter().any(|target| target.id == id)
    };
    while !context.host.is_ready() || awaits_listener() || awaits_reader() {
        sleep(TICK).await;
    }
}

/// Returns `false` if a reload has replaced the source meanwhile.
async fn run_warm_query(context: &TaskContext, source: &Arc<Source>, query: &str) -> bool {
    let (origin, prefix) = (&source.origin, source.prefix());
    let keys = loop {
        wait_until_ready(context, source).await;
        let keys = timeout(WARM_TIMEOUT, warm_keys(source, query)).await;
        match keys.unwrap_or(Err(FailureKind::Timeout.into())).inspect_err(|error| origin.report(error)) {
            Ok(keys) => break keys,
            Err(error) if error.kind.is_transient() => sleep(with_jitter(origin.limits.breaker.probe_interval)).await,
            Err(error) => {
                tracing::warn!(prefix, "warm-query failed, so nothing is preloaded: {error}");
                return true;
            }
        }
    };
    let failed = load_keys(context, source, &keys).await;
    // The node has skipped the keys of a source that a reload has replaced.
    let is_current = context.host.has_source(source);
    if is_current {
        tracing::info!(prefix, keys = keys.len(), failed, "preloading from the origin has ended");
    }
    is_current
}

/// Loads keys, and repeats those that an outage has failed. Returns the number of keys that have failed in the end.
async fn load_keys(context: &TaskContext, source: &Arc<Source>, keys: &[Vec<u8>]) -> usize {
    let origin = &source.origin;
    origin.counts.warm_keys.fetch_add(keys.len() as u64, Relaxed);
    let mut failures = Vec::new();
    let (mut done, mut reported) = (0, Instant::now());
    for chunk in keys.chunks(chunk_len(source)) {
        failures.extend(load_chunk(context, source, chunk.to_vec()).await);
        done += chunk.len();
        origin.counts.warm_done.fetch_add(chunk.len() as u64, Relaxed);
        if reported.elapsed() >= PROGRESS_INTERVAL {
            reported = Instant::now();
            tracing::info!(prefix = source.prefix(), "preloading from the origin: {done} of {} keys", keys.len());
        }
    }
    for pause in REPEAT_PAUSES {
        let keys =
            Vec::from_iter(failures.extract_if(.., |failure| failure.kind.is_outage()).map(|failure| failure.key));
        if keys.is_empty() {
            break;
        }
        sleep(pause).await;
        for chunk in keys.chunks(chunk_len(source)) {
            failures.extend(load_chunk(context, source, chunk.to_vec()).await);
        }
    }
    failures.len()
}

/// Preloading takes half of the connections and of the queue at most.
fn chunk_len(source: &Source) -> usize {
    let limits = &source.origin.limits;
    let len = if source.bulk.is_some() { BULK_MAX } else { limits.connections.div_ceil(2) };
    len.min(limits.pending_max.div_ceil(2) as usize)
}

/// Loads keys once no other load is queued, and waits while the origin is overloaded or down. Returns the other failures.
async fn load_chunk(context: &TaskContext, source: &Arc<Source>, mut keys: Vec<Vec<u8>>) -> Vec<FailedLoad> {
    let mut failed = Vec::new();
    loop {
        wait_until_ready(context, source).await;
        while source.origin.counts.of_loads.queued.load(Relaxed) > 0 {
            sleep(QUEUE_CHECK_INTERVAL).await;
        }
        let Preload { mut requests, failures } = context.host.begin_preload(source, &std::mem::take(&mut keys));
        let failures = Arc::new(Mutex::new(failures));
        for request in &mut requests {
            request.failures = Some(failures.clone());
        }
        futures_util::future::join_all(spawn_loads(&context.host, requests)).await;
        tokio::task::yield_now().await;
        for failure in failures.lock().drain(..) {
            if failure.kind.is_postponement() {
                keys.push(failure.key);
            } else {
                failed.push(failure);
            }
        }
        if keys.is_empty() {
            return failed;
        }
        sleep(with_jitter(POSTPONEMENT)).await;
    }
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
    let statement = Statement { row_bytes_max: ROW_BYTES_MAX, ..Statement::of(query) };
    let pool = Pool::new(source.origin.sql().address.clone(), Places::new(1), WARM_TIMEOUT);
    pool.lend().await?.query(&statement, Instant::now() + WARM_TIMEOUT, &mut add).await?;
    Ok(keys)
}
