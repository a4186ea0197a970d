//! Loading missing keys: once in the whole cluster, or at least once in this process.

use super::lease::{LeaseReply, StorePermission, is_unknown_command};
use super::single_flight::Flight;
use super::{CacheInner, Cacheable, LoadError, Loaded};
use crate::command::{Cmd, cmd};
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::io::{self, random_fraction};
use crate::resp::Bytes;
use crate::trace;
use std::collections::HashMap;
use std::hash::Hash;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Why keys are loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LoadReason {
    /// They are missing.
    Miss,
    /// They are about to expire.
    Refresh,
}

type LoadFuture<V> = Pin<Box<dyn Future<Output = Result<Vec<Loaded<V>>, LoadError>> + Send>>;

/// The caller's loader. It receives the indexes of the keys to load, and returns as many values.
pub(super) struct Loader<V>(Box<dyn FnMut(Vec<usize>) -> LoadFuture<V> + Send>);

impl<V: Cacheable> Loader<V> {
    pub(super) fn of_one<L, F, E>(load: impl FnOnce() -> F + Send + 'static) -> Self
    where
        L: Into<Loaded<V>>,
        F: Future<Output = Result<L, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut load = Some(load);
        Self(Box::new(move |_| {
            let load = load.take();
            Box::pin(async move {
                // A flight loads its key only once.
                let loaded = load.ok_or(LoadError::Lost)?().await;
                Ok(vec![loaded.map_err(failed)?.into()])
            })
        }))
    }

    pub(super) fn of_many<K, I, L, F, E>(keys: Vec<K>, load: Arc<impl Fn(Vec<K>) -> F + Send + Sync + 'static>) -> Self
    where
        K: Clone + Eq + Hash + Send + Sync + 'static,
        I: IntoIterator<Item = (K, L)>,
        L: Into<Loaded<V>>,
        F: Future<Output = Result<I, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        Self(Box::new(move |indexes| {
            let wanted: Vec<K> = indexes.into_iter().map(|index| keys[index].clone()).collect();
            let load = Arc::clone(&load);
            Box::pin(async move {
                let loaded = load(wanted.clone()).await.map_err(failed)?;
                let mut loaded: HashMap<K, Loaded<V>> =
                    loaded.into_iter().map(|(key, value)| (key, value.into())).collect();
                Ok(wanted.iter().map(|key| loaded.remove(key).unwrap_or_else(Loaded::absent)).collect())
            })
        }))
    }
}

fn failed(error: impl Into<Box<dyn std::error::Error + Send + Sync>>) -> LoadError {
    LoadError::Failed(Arc::from(error.into()))
}

/// A key that this process loads, with its index in the loader's list.
struct GrantedLoad<V> {
    index: usize,
    flight: Flight<V>,
    permission: StorePermission,
}

impl<V: Cacheable> CacheInner<V> {
    /// Loads keys in a separate task, so that the load continues if the caller gives up.
    pub(super) fn spawn_load(self: &Arc<Self>, flights: Vec<Flight<V>>, reason: LoadReason, loader: Loader<V>) {
        let work = Arc::clone(self).run_load(flights, reason, loader);
        self.client.inner.dialer.spawn(work);
    }

    async fn run_load(self: Arc<Self>, flights: Vec<Flight<V>>, reason: LoadReason, mut loader: Loader<V>) {
        /// How often to check keys that another process is loading.
        const BACKOFF_MIN: Duration = Duration::from_millis(2);
        const BACKOFF_MAX: Duration = Duration::from_millis(50);
        let deadline = Instant::now() + self.settings.timeout;
        let (mut waiting, mut backoff) = (flights.into_iter().enumerate().collect::<Vec<_>>(), BACKOFF_MIN);
        loop {
            let keys: Vec<&Bytes> = waiting.iter().map(|(_, flight)| flight.key()).collect();
            let leases = self.request_leases(&keys, reason, deadline.saturating_duration_since(Instant::now())).await;
            let (mut grants, mut still_waiting) = (Vec::new(), Vec::new());
            for ((index, flight), lease) in waiting.into_iter().zip(leases) {
                match lease {
                    LeaseReply::Found(value) => flight.finish(Ok(value)),
                    LeaseReply::Stale(value) => {
                        self.counters.stale.fetch_add(1, Relaxed);
                        flight.finish(Ok(Some(value)));
                    }
                    LeaseReply::Wait => still_waiting.push((index, flight)),
                    LeaseReply::Load { permission, stale_value } => {
                        if let Some(stale_value) = stale_value {
                            self.counters.stale.fetch_add(u64::from(reason == LoadReason::Miss), Relaxed);
                            flight.publish_stale(stale_value);
                        }
                        grants.push(GrantedLoad { index, flight, permission });
                    }
                }
            }
            if !grants.is_empty() {
                self.load(grants, &mut loader, deadline).await;
            }
            let next = Instant::now() + io::jittered(backoff);
            if still_waiting.is_empty() || next >= deadline {
                return still_waiting.into_iter().for_each(|(_, flight)| flight.finish(Err(LoadError::TimedOut)));
            }
            io::sleep_until(next).await;
            (waiting, backoff) = (still_waiting, (backoff * 3 / 2).min(BACKOFF_MAX));
        }
    }

    async fn load(&self, grants: Vec<GrantedLoad<V>>, loader: &mut Loader<V>, deadline: Instant) {
        let started = Instant::now();
        // A separate task isolates panics of the loader.
        let loading = trace::load(grants.len(), (loader.0)(grants.iter().map(|grant| grant.index).collect()));
        let loading = self.client.inner.dialer.spawn(loading);
        let loaded = io::join_with_deadline(deadline, loading).await;
        let loaded = loaded.map_or(Err(LoadError::TimedOut), |done| done.unwrap_or(Err(LoadError::Lost)));
        self.counters.loads.fetch_add(grants.len() as u64, Relaxed);
        self.counters.record_load(started.elapsed());
        match loaded {
            Ok(loaded) => self.store_loaded(grants, loaded, started).await,
            Err(error) => self.fail(grants, error).await,
        }
    }

    /// Stores loaded values in the cache, and returns them to all waiting callers.
    async fn store_loaded(&self, grants: Vec<GrantedLoad<V>>, loaded: Vec<Loaded<V>>, started: Instant) {
        let mut pipeline = self.client.pipeline();
        let mut pending = Vec::with_capacity(grants.len());
        for (grant, loaded) in grants.into_iter().zip(loaded) {
            let token = match grant.permission {
                StorePermission::Lease(token) => Some(token),
                StorePermission::Always => None,
                StorePermission::Never => {
                    grant.flight.finish(Ok(loaded.value));
                    continue;
                }
            };
            match self.write_command(grant.flight.key(), &loaded, token) {
                Ok(command) => {
                    pipeline = pipeline.then(command);
                    pending.push((grant.flight, loaded.value));
                }
                // Without this error, it would go unnoticed that nothing is ever cached.
                Err(error) => grant.flight.finish(Err(failed(error))),
            }
        }
        for ((flight, value), reply) in pending.into_iter().zip(pipeline.run_each().await) {
            self.invalidate(flight.key());
            if matches!(&reply, Err(Error::Refused(error_reply)) if error_reply.code() == "NOLEASE") {
                self.counters.refused.fetch_add(1, Relaxed);
                flight.finish_outdated(Ok(value), started);
            } else {
                flight.finish(Ok(value));
            }
        }
    }

    /// Releases the leases and reports the error to all waiting callers. If the key's rule permits it, they get the
    /// stale value instead.
    async fn fail(&self, grants: Vec<GrantedLoad<V>>, error: LoadError) {
        self.counters.failures.fetch_add(grants.len() as u64, Relaxed);
        let mut pipeline = self.client.pipeline();
        for GrantedLoad { flight, permission, .. } in &grants {
            if let StorePermission::Lease(token) = permission {
                pipeline = pipeline.then(cmd("CACHE.FAIL").key(flight.key()).arg((*token, "GET")));
            }
        }
        let mut replies = pipeline.run_each().await.into_iter();
        for GrantedLoad { flight, permission, .. } in grants {
            let reply = if matches!(permission, StorePermission::Lease(_)) { replies.next() } else { None };
            let stale_value = reply
                .and_then(|reply| Option::from_reply(reply.ok()?).ok()?)
                .and_then(|stale_value| self.decode(stale_value));
            self.counters.stale.fetch_add(u64::from(stale_value.is_some()), Relaxed);
            flight.finish(stale_value.map_or_else(|| Err(error.clone()), Ok));
        }
    }

    /// Stores a value without a lease.
    pub(super) async fn put(&self, key: &Bytes, value: &Loaded<V>) -> Result<(), Error> {
        let client = self.update_client();
        let mut done = client.run(self.write_command(key, value, None)?).await;
        if self.has_leases.load(Relaxed) && matches!(&done, Err(error) if is_unknown_command(error)) {
            self.has_leases.store(false, Relaxed);
            done = client.run(self.write_command(key, value, None)?).await;
        }
        self.invalidate(key);
        done
    }

    /// The command that stores a value, with a lease if there is one.
    fn write_command(&self, key: &Bytes, loaded: &Loaded<V>, token: Option<u64>) -> Result<Cmd, Error> {
        let (settings, is_larder) = (&self.settings, self.has_leases.load(Relaxed));
        let command = match token {
            Some(token) => cmd("CACHE.FILL").key(key).arg(token),
            None if is_larder => cmd("CACHE.SET").key(key),
            None => cmd("SET").key(key),
        };
        let len = command.len();
        let (command, default_ttl) = match &loaded.value {
            Some(value) => (command.arg(value), settings.ttl),
            None => (command.arg(&*settings.absent_value), settings.absent_ttl),
        };
        if command.len() != len + 1 {
            return Err(Error::Unsendable("a cached value must be a single argument: wrap it in Json"));
        }
        let ttl = loaded.ttl.unwrap_or(default_ttl).mul_f64(1.0 - settings.jitter * random_fraction());
        let command = command.arg(("PX", ttl.as_millis().max(1) as u64));
        if !is_larder {
            return Ok(command);
        }
        let stale_ms = settings.stale.as_millis() as u64;
        let command = match &loaded.value {
            None => command.arg("NEGATIVE"),
            Some(_) => command.arg((stale_ms > 0).then_some(("STALE", stale_ms))),
        };
        Ok(command.arg((!loaded.tags.is_empty()).then_some(("TAGS", loaded.tags.len(), &loaded.tags))))
    }
}
