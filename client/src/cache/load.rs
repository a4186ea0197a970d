//! What the leader of some flights does: it asks who may load each key, calls the loader, and stores the values.

use super::entry::EncodedEntry;
use super::lease::{Lease, LeaseReply, LeaseTerms};
use super::local::OutageStart;
use super::removals::Removal;
use super::server::{CacheServer, is_unknown_command, join_in_batches};
use super::single_flight::{AnyError, Audience, Flight};
use super::{CacheInner, Cacheable, LoadError, Loaded};
use crate::error::Error;
use crate::node_health::Feature;
use crate::resp::Bytes;
use crate::{io, trace};
use std::future::{Ready, ready};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// How often to ask for keys that another process is loading. In between, it is a tenth of the time waited.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(2);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(50);

type Loading<V> = Pin<Box<dyn Future<Output = Result<Vec<Loaded<V>>, LoadError>> + Send>>;

/// Why keys are loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoadReason {
    /// They are missing.
    Miss,
    /// They are about to expire.
    Refresh,
}

/// Where a loaded value goes.
enum Destination {
    /// To the server, unless the key changes in the meantime.
    Leased(Arc<CacheServer>, Lease),
    /// To a server without leases.
    Unleased(Arc<CacheServer>),
    Local(OutageStart),
    Nowhere,
}

enum NextStep {
    Done,
    /// Another process is loading the key.
    Wait,
    Load(Destination),
}

/// Flights with one leader.
pub(super) struct Load<V> {
    pub(super) cache: Arc<CacheInner<V>>,
    pub(super) flights: Vec<Flight<V>>,
    pub(super) reason: LoadReason,
    pub(super) asked_at: Instant,
    /// The tags of all its values, beside those that the loader names.
    pub(super) tags: Arc<[String]>,
    /// Keeps other hits from starting the same refresh.
    pub(super) _refresh: Option<Flight<()>>,
}

impl<V: Cacheable> Load<V> {
    pub(super) fn with_tags(self, tags: &Arc<[String]>) -> Self {
        Self { tags: Arc::clone(tags), ..self }
    }

    /// Like [`Load::run`], but in the background and with a timeout. The load continues if the caller gives up.
    pub(super) fn spawn(self, mut loader: impl FnMut(Vec<usize>) -> Loading<V> + Send + 'static) -> Ready<()> {
        let runtime = self.cache.runtime.clone();
        let timeout = self.cache.settings.timeout;
        runtime.clone().spawn(trace::in_current_span(self.run(move |indexes| {
            let loading = loader(indexes);
            let runtime = runtime.clone();
            async move {
                // A separate task isolates panics of the loader.
                let task = runtime.spawn(trace::in_current_span(loading));
                let joined = io::join_with_deadline(Instant::now() + timeout, task).await;
                joined.ok_or(LoadError::TimedOut)?.ok_or(LoadError::Lost)?
            }
        })));
        ready(())
    }

    /// Gives each flight a result. The loader receives indexes of flights, each at most once, and returns as many values.
    pub(super) async fn run<F, E>(self, mut loader: impl FnMut(Vec<usize>) -> F)
    where
        F: Future<Output = Result<Vec<Loaded<V>>, E>>,
        E: Send + Sync + 'static,
    {
        let mut waiting: Vec<usize> = (0..self.flights.len()).collect();
        loop {
            let steps = waiting.iter().map(|index| self.next_step(&self.flights[*index])).collect();
            let steps = join_in_batches(steps).await;
            let is_overdue = self.asked_at.elapsed() >= self.cache.settings.timeout;
            let mut loads = Vec::new();
            for (index, step) in std::mem::take(&mut waiting).into_iter().zip(steps) {
                match step {
                    NextStep::Done => {}
                    NextStep::Wait | NextStep::Load(Destination::Nowhere) if self.reason == LoadReason::Refresh => {}
                    NextStep::Wait if is_overdue => loads.push((index, Destination::Nowhere)),
                    NextStep::Wait => waiting.push(index),
                    NextStep::Load(destination) => loads.push((index, destination)),
                }
            }
            if !loads.is_empty() {
                let loading = loader(loads.iter().map(|(index, _)| *index).collect());
                self.load(loads, loading).await;
            } else if waiting.is_empty() {
                return;
            } else {
                let pause = (self.asked_at.elapsed() / 10).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
                io::sleep_until(Instant::now() + io::jittered(pause)).await;
            }
        }
    }

    async fn next_step(&self, flight: &Flight<V>) -> NextStep {
        let cache = &self.cache;
        let Some(server) = cache.server.as_ref().filter(|server| server.check(&flight.key).is_ok()) else {
            return self.next_step_without_server(flight);
        };
        // A cached value that cannot be decoded is replaced, as if it were about to expire.
        for reason in [self.reason, LoadReason::Refresh] {
            if !server.health(&flight.key).has(Feature::Leases) {
                return NextStep::Load(Destination::Unleased(Arc::clone(server)));
            }
            let sent_at = Instant::now();
            let serve = |bytes, is_stale| {
                let value = cache.settings.decode(bytes)?;
                cache.counters.stale.fetch_add(u64::from(is_stale && reason == LoadReason::Miss), Relaxed);
                flight.publish(Ok(value), Audience::AskedBy(sent_at));
                Some(NextStep::Done)
            };
            let terms = LeaseTerms {
                reason,
                keys: self.flights.len(),
                time_max: cache.settings.timeout,
                on_loss: flight.lost_lease.clone(),
                tags: Arc::clone(&self.tags),
            };
            let step = match server.request_lease(&flight.key, terms).await {
                Ok(LeaseReply::Hit(bytes)) => serve(bytes, false),
                Ok(LeaseReply::Negative) => serve(Bytes::copy_from_slice(&cache.settings.absent_value), false),
                Ok(LeaseReply::Stale(bytes)) => serve(bytes, true),
                Ok(LeaseReply::Granted(lease, stale)) => {
                    // Later callers ask the server, which knows whether the stale value has been removed.
                    stale.and_then(|bytes| serve(bytes, true));
                    Some(NextStep::Load(Destination::Leased(Arc::clone(server), lease)))
                }
                Ok(LeaseReply::Wait) => Some(NextStep::Wait),
                Ok(LeaseReply::Miss) => {
                    // This is also how a primary answers that has become a replica.
                    server.client().request_refresh();
                    break;
                }
                Err(error) if is_unknown_command(&error) => {
                    server.health(&flight.key).note_refused(Feature::Leases);
                    None
                }
                Err(error) => {
                    cache.report("CACHE.GET", sent_at, &error);
                    Some(self.next_step_without_server(flight))
                }
            };
            if let Some(step) = step {
                return step;
            }
        }
        NextStep::Load(Destination::Nowhere)
    }

    fn next_step_without_server(&self, flight: &Flight<V>) -> NextStep {
        let cache = &self.cache;
        let Some(outage) = cache.local_scope(&flight.key) else { return NextStep::Load(Destination::Nowhere) };
        let found = cache.local.get(&flight.key, outage).filter(|_| self.reason == LoadReason::Miss);
        match found.and_then(|(bytes, ttl)| Some((cache.settings.decode(bytes)?, ttl))) {
            Some((Some(value), Duration::ZERO)) => {
                cache.counters.stale.fetch_add(1, Relaxed);
                flight.share_stale(value);
            }
            Some((value, _)) => {
                flight.publish(Ok(value), Audience::All);
                return NextStep::Done;
            }
            None if self.reason == LoadReason::Refresh && outage.is_some() => return NextStep::Done,
            None => {}
        }
        NextStep::Load(Destination::Local(outage))
    }

    async fn load<E: Send + Sync + 'static>(
        &self,
        loads: Vec<(usize, Destination)>,
        loading: impl Future<Output = Result<Vec<Loaded<V>>, E>>,
    ) {
        let counters = &self.cache.counters;
        counters.refreshes.fetch_add(u64::from(self.reason == LoadReason::Refresh), Relaxed);
        let started = Instant::now();
        let values = trace::load(loads.len(), loading).await;
        counters.loads.fetch_add(loads.len() as u64, Relaxed);
        counters.record_load(started.elapsed());
        match values {
            Ok(values) => {
                let finish = |((index, to), loaded)| self.finish(index, to, loaded, started);
                let stores = loads.into_iter().zip(values).map(finish).collect();
                join_in_batches(stores).await;
            }
            Err(error) => {
                counters.failures.fetch_add(loads.len() as u64, Relaxed);
                let error: AnyError = Arc::new(error);
                let failures = loads.into_iter().map(|(index, to)| self.fail(index, to, &error)).collect();
                join_in_batches(failures).await;
            }
        }
    }

    /// Stores a value and publishes it. Unless it is stored, it is only known to be as new as the start of its load.
    async fn finish(&self, index: usize, destination: Destination, loaded: Loaded<V>, started: Instant) {
        let flight = &self.flights[index];
        let sent_at = Instant::now();
        let loaded = loaded.tags(self.tags.iter());
        let stored = self.store(flight, destination, self.cache.settings.encode(&loaded)).await;
        match &stored {
            Err(error) if error.code() == Some("NOLEASE") => _ = self.cache.counters.refused.fetch_add(1, Relaxed),
            Err(error) => self.cache.report("CACHE.FILL", sent_at, error),
            Ok(_) => self.cache.forget_near(&flight.key),
        }
        flight.publish(Ok(loaded.value), stored.ok().flatten().unwrap_or(Audience::AskedBy(started)));
    }

    /// Returns who may have the value, if it is known to be still current.
    async fn store(
        &self,
        flight: &Flight<V>,
        destination: Destination,
        entry: Result<EncodedEntry, Error>,
    ) -> Result<Option<Audience>, Error> {
        let Flight { key, .. } = flight;
        match destination {
            Destination::Leased(server, lease) => {
                let sent_at = Instant::now();
                let has_tags = entry.as_ref().map_or(true, |entry| !entry.tags.is_empty());
                let filled = async { server.try_run([entry?.fill(key, lease.token)]).await }.await;
                let Some(error) = filled.as_ref().err().filter(|error| error.code() != Some("NOLEASE")) else {
                    lease.mark_ended();
                    return filled.map(|_| Some(Audience::AskedBy(sent_at)));
                };
                self.cache.report("CACHE.FILL", sent_at, error);
                // A lease that is still held shows that nobody has removed the key. Only a fill checks tags.
                let is_held = server.is_held(key, &lease).await;
                if is_held && self.reason == LoadReason::Miss && flight.has_result() {
                    // The stale value would go on being served, although a newer one is known.
                    let _ = server.try_run([Removal::Key(key.clone()).command()]).await;
                }
                // Other processes would be refused too. After failures they no longer wait for each other.
                server.fail_lease(key, lease).await;
                Ok((is_held && !has_tags).then_some(Audience::AskedBy(sent_at)))
            }
            Destination::Unleased(server) => {
                let command = entry?.plain_set(key);
                if let Some(fill) = flight.if_attached(|| server.fill_unleased(key, command)) {
                    fill.await?;
                }
                Ok(Some(Audience::All))
            }
            Destination::Local(outage) if self.cache.local_scope(key) == Some(outage) => {
                let entry = entry?;
                flight.if_attached(|| self.cache.local.insert(key.clone(), entry, outage));
                Ok(Some(Audience::All))
            }
            Destination::Local(_) | Destination::Nowhere => Ok(None),
        }
    }

    /// Publishes a loader's error, or the stale value if the key's rule permits that.
    async fn fail(&self, index: usize, destination: Destination, error: &AnyError) {
        let flight = &self.flights[index];
        let sent_at = Instant::now();
        let stale = match destination {
            Destination::Leased(server, lease) => server.fail_lease(&flight.key, lease).await,
            _ => None,
        };
        match stale.and_then(|bytes| self.cache.settings.decode(bytes)) {
            _ if flight.has_result() => {}
            Some(value) => {
                self.cache.counters.stale.fetch_add(1, Relaxed);
                flight.publish(Ok(value), Audience::AskedBy(sent_at));
            }
            None => flight.publish(Err(Arc::clone(error)), Audience::All),
        }
    }
}
