//! What the caller of a cache does: it looks for its keys, and joins or leads the flights of the missing ones.

use super::load::{Load, LoadReason};
use super::read::CachedValue;
use super::server::join_in_batches;
use super::single_flight::AnyError;
use super::{CacheInner, CacheKey, Cacheable, LoadError, Loaded, early_refresh};
use crate::io;
use crate::meter::CacheOutcome;
use crate::resp::Bytes;
use std::collections::{HashMap, HashSet};
use std::hash::Hash;
use std::sync::Arc;
use std::time::Instant;

/// Where a caller's loader runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LoaderTask {
    /// In the background, with a timeout.
    Spawned,
    /// In the caller's future, for as long as that is polled.
    Caller,
}

impl<V: Cacheable> CacheInner<V> {
    /// Returns the value of a key. `lead` runs or spawns a load, whose loader fails with `E`.
    pub(super) async fn get_one<E: Send + Sync + 'static, F: Future<Output = ()>>(
        self: &Arc<Self>,
        key: impl CacheKey,
        task: LoaderTask,
        lead: impl FnOnce(Load<V>) -> F,
    ) -> Result<(Option<V>, CacheOutcome), Arc<E>> {
        let due = match key.with_bytes(|key| self.read_near(key)) {
            Some(found) if !self.is_due(&found) => return Ok((found.value, CacheOutcome::NearHit)),
            due => due,
        };
        let key = self.full_key(&key);
        // The box keeps the future of a near hit small.
        Box::pin(async move {
            let asked_at = Instant::now();
            let found = match due {
                Some(found) => (found.value, CacheOutcome::NearHit),
                None => match self.read(&key).await {
                    Ok(Some(found)) if !self.is_due(&found) => return Ok((found.value, CacheOutcome::Hit)),
                    Ok(Some(found)) => (found.value, CacheOutcome::Hit),
                    _ => {
                        let mut lead = Some(lead);
                        let lead = move |load, _| lead.take().expect("a leader needs no second round")(load);
                        let mut values = self.load_missing(&[key], asked_at, task, lead).await?;
                        return Ok((values.remove(0), CacheOutcome::Miss));
                    }
                },
            };
            if let (_, _refresh @ Some(_)) = self.refreshes.join(&key, self.overdue_at(task))
                && let (_, Some(flight)) = self.flights.join(&key, self.overdue_at(task))
            {
                lead(Load {
                    cache: Arc::clone(self),
                    flights: vec![flight],
                    reason: LoadReason::Refresh,
                    asked_at,
                    tags: Arc::default(),
                    _refresh,
                })
                .await;
            }
            Ok(found)
        })
        .await
    }

    /// Like [`CacheInner::get_one`]. `lead` also receives the keys of its flights.
    pub(super) async fn get_many<K, E: Send + Sync + 'static, F: Future<Output = ()>>(
        self: &Arc<Self>,
        keys: Vec<K>,
        task: LoaderTask,
        lead: impl Fn(Load<V>, Vec<K>) -> F,
    ) -> Result<(HashMap<K, V>, CacheOutcome), Arc<E>>
    where
        K: CacheKey + Clone + Eq + Hash,
    {
        let asked_at = Instant::now();
        let mut values = HashMap::with_capacity(keys.len());
        let mut seen = HashSet::new();
        let mut remote = Vec::new();
        for key in keys {
            match key.with_bytes(|key| self.read_near(key)) {
                Some(found) => values.extend(found.value.map(|value| (key, value))),
                None if seen.insert(key.clone()) => remote.push((self.full_key(&key), key)),
                None => {}
            }
        }
        let outcome = if remote.is_empty() { CacheOutcome::NearHit } else { CacheOutcome::Hit };
        let reads = remote.iter().map(|(name, _)| self.read(name)).collect();
        let reads = join_in_batches(reads).await;
        let mut missing = Vec::new();
        for ((name, key), found) in remote.into_iter().zip(reads) {
            match found {
                Ok(Some(found)) => values.extend(found.value.map(|value| (key, value))),
                _ => missing.push((name, key)),
            }
        }
        let (names, keys): (Vec<Bytes>, Vec<K>) = missing.into_iter().unzip();
        let loaded =
            self.load_missing(&names, asked_at, task, |load, indexes| lead(load, pick(&keys, indexes))).await?;
        values.extend(keys.into_iter().zip(loaded).filter_map(|(key, value)| Some((key, value?))));
        Ok((values, if names.is_empty() { outcome } else { CacheOutcome::Miss }))
    }

    /// Leads the flights of the keys that no other caller is loading, and waits for all. A follower needs another round if
    /// its leader gives up, or has a result that may be outdated or an error of another type.
    async fn load_missing<E: Send + Sync + 'static, F: Future<Output = ()>>(
        self: &Arc<Self>,
        keys: &[Bytes],
        asked_at: Instant,
        task: LoaderTask,
        mut lead: impl FnMut(Load<V>, Vec<usize>) -> F,
    ) -> Result<Vec<Option<V>>, Arc<E>> {
        let mut values = vec![None; keys.len()];
        let mut missing: Vec<usize> = (0..keys.len()).collect();
        while !missing.is_empty() {
            // If every load takes longer than the timeout, a follower has to stay with one of them.
            let may_leave = asked_at.elapsed() < self.settings.timeout;
            let mut led = Vec::new();
            let mut waiters = Vec::new();
            for index in std::mem::take(&mut missing) {
                let (waiter, flight) = self.flights.join(&keys[index], self.overdue_at(task));
                waiters.push((index, waiter, flight.is_some()));
                led.extend(flight.map(|flight| (index, flight)));
            }
            if !led.is_empty() {
                let (indexes, flights) = led.into_iter().unzip();
                let load = Load {
                    cache: Arc::clone(self),
                    flights,
                    reason: LoadReason::Miss,
                    asked_at,
                    tags: Arc::default(),
                    _refresh: None,
                };
                lead(load, indexes).await;
            }
            for (index, waiter, is_leader) in waiters {
                let result = match waiter.overdue_at.filter(|_| may_leave && !is_leader) {
                    Some(deadline) => io::with_deadline(deadline, waiter.result(asked_at)).await.flatten(),
                    None => waiter.result(asked_at).await,
                };
                // Only a spawned load can end without a result for its leader: when its runtime shuts down.
                let result = result.or_else(|| is_leader.then(|| Err(Arc::new(LoadError::Lost) as AnyError)));
                match result.map(|result| result.map_err(AnyError::downcast::<E>)) {
                    Some(Ok(value)) => values[index] = value,
                    Some(Err(Ok(error))) => return Err(error),
                    Some(Err(Err(_))) | None => missing.push(index),
                }
            }
        }
        Ok(values)
    }

    fn overdue_at(&self, task: LoaderTask) -> Option<Instant> {
        (task == LoaderTask::Caller).then(|| Instant::now() + self.settings.timeout)
    }

    /// Whether to refresh a value that is still fresh.
    fn is_due(&self, found: &CachedValue<V>) -> bool {
        let cost_us = self.counters.load_us();
        found.ttl_ms.is_some_and(|left| early_refresh::is_due(left, cost_us, self.settings.early_refresh))
    }
}

pub(super) fn pick<K: Clone>(keys: &[K], indexes: Vec<usize>) -> Vec<K> {
    indexes.into_iter().map(|index| keys[index].clone()).collect()
}

/// Calls the loader of one key.
pub(super) async fn load_one<V, L: Into<Loaded<V>>, E, F: Future<Output = Result<L, E>>>(
    load: Option<impl FnOnce() -> F>,
) -> Result<Vec<Loaded<V>>, E> {
    Ok(vec![load.expect("a flight loads its key only once")().await?.into()])
}

/// Calls the loader of many keys, and returns a result for each.
pub(super) async fn load_many<K, V, L, I, E, F>(
    keys: Vec<K>,
    load: impl FnOnce(Vec<K>) -> F,
) -> Result<Vec<Loaded<V>>, E>
where
    K: Clone + Eq + Hash,
    L: Into<Loaded<V>>,
    I: IntoIterator<Item = (K, L)>,
    F: Future<Output = Result<I, E>>,
{
    let mut found: HashMap<K, L> = load(keys.clone()).await?.into_iter().collect();
    Ok(keys.iter().map(|key| found.remove(key).map_or_else(Loaded::absent, Into::into)).collect())
}
