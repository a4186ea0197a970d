//! A cache in front of a database: [`Cache`].

mod breaker;
mod builder;
mod clock;
mod early_refresh;
mod entry;
mod key;
mod key_versions;
mod lease;
mod load;
mod loaded;
mod local;
mod lookup;
mod near;
mod observe;
mod read;
mod removals;
mod server;
mod silence;
mod single_flight;
mod stats;
mod sync_connections;
mod update;

use crate::command::cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::io::{Handle, Task};
use crate::meter::{CacheOutcome, Meter};
use crate::resp::Bytes;
use crate::to_args::ToArgs;
pub use builder::CacheBuilder;
use builder::Settings;
pub use key::CacheKey;
use load::Load;
pub use loaded::{LoadError, Loaded};
use local::LocalStore;
use lookup::{LoaderTask, load_many, load_one, pick};
use near::NearCache;
use removals::Removal;
use server::CacheServer;
use single_flight::SingleFlight;
use stats::CacheCounters;
pub use stats::CacheStats;
use std::collections::HashMap;
use std::fmt;
use std::hash::Hash;
use std::sync::Arc;
use std::time::Duration;

/// Cached values under a common prefix, loaded from a slower source such as a database.
///
/// [`get_or_load`](Cache::get_or_load) looks in this process first, if there is a [near cache](CacheBuilder::near),
/// then on the server. On a miss it calls the loader: once, however many callers in however many processes want the
/// key. Missing rows are cached as well. Values are refreshed shortly before they expire. If a refresh fails, the stale
/// value is served for a while. While a node is down, its keys are loaded without waiting for it, and
/// [kept briefly](CacheBuilder::fallback) in this process.
///
/// ```no_run
/// use larder_client::{Cache, Client};
/// use std::time::Duration;
///
/// # async fn name_in_database(id: u64) -> Result<Option<String>, std::io::Error> { Ok(None) }
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let names: Cache<String> = client.cache("name:").ttl(Duration::from_secs(300)).build().await?;
/// let name: Option<String> = names.get_or_load(42, || name_in_database(42)).await?;
/// # Ok(())
/// # }
/// ```
///
/// A value is one argument of a command: a string, bytes, a number, or any serde type wrapped in [`Json`](crate::Json).
/// Wrap it in an `Arc` to make hits of the near cache as cheap as possible.
///
/// # Other servers
///
/// Redis and Valkey have no leases. The loader then runs once in each *process*, a slow load may undo another process's
/// change, and stale values are not served. [`invalidate`](Cache::invalidate) and [`clear`](Cache::clear) return an
/// error.
pub struct Cache<V> {
    inner: Arc<CacheInner<V>>,
    tags: Arc<[String]>,
}

struct CacheInner<V> {
    server: Option<Arc<CacheServer>>,
    prefix: Box<[u8]>,
    settings: Settings,
    near: Option<Arc<NearCache<V>>>,
    local: LocalStore,
    flights: Arc<SingleFlight<V>>,
    refreshes: Arc<SingleFlight<()>>,
    /// The reads from the server that will fill the near cache.
    fetches: Arc<SingleFlight<()>>,
    counters: CacheCounters,
    meter: Option<Arc<dyn Meter>>,
    runtime: Handle,
    /// Checks the connections of the near cache. The task ends with the cache.
    _health_check: Option<Task>,
}

/// A type that a [`Cache`] can store: it can be sent, read back, and cloned for several callers.
pub trait Cacheable: ToArgs + FromReply + Clone + Send + Sync + 'static {}

impl<V: ToArgs + FromReply + Clone + Send + Sync + 'static> Cacheable for V {}

impl<V: Cacheable> Cache<V> {
    /// Returns the value of a key from the cache, or calls `load` and caches the result.
    ///
    /// The loader returns a value, an `Option` of one, or a [`Loaded`], which has more settings. `None` means that
    /// there is no value, in the loader as in the result. This is cached for [`CacheBuilder::absent_ttl`].
    ///
    /// # Errors
    ///
    /// [`LoadError`] if the value had to be loaded and that failed. An unreachable server is not an error: the value is
    /// loaded instead.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future gives up the value. The load continues for other callers and for the cache.
    pub async fn get_or_load<L, F, E>(
        &self,
        key: impl CacheKey,
        load: impl FnOnce() -> F + Send + 'static,
    ) -> Result<Option<V>, LoadError>
    where
        L: Into<Loaded<V>>,
        F: Future<Output = Result<L, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let mut load = Some(load);
        let lead = |flights: Load<V>| {
            flights.with_tags(&self.tags).spawn(move |_| {
                let load = load.take();
                Box::pin(async move { load_one(load).await.map_err(LoadError::failed) })
            })
        };
        let call = self.inner.get_one(key, LoaderTask::Spawned, lead);
        self.inner.observe("Cache::get_or_load", call).await.map_err(Arc::unwrap_or_clone)
    }

    /// Like [`get_or_load`](Cache::get_or_load), for a loader that borrows, and with the loader's own error.
    ///
    /// The loader runs inside this future. So the one caller that refreshes a value waits for it, while the others get
    /// the cached one. After [`CacheBuilder::timeout`], another caller takes over.
    ///
    /// ```no_run
    /// # use std::{io, sync::Arc};
    /// # struct Pool;
    /// # async fn find_name(pool: &Pool, tenant: &str, id: u64) -> io::Result<Option<String>> { Ok(None) }
    /// # async fn example(names: larder_client::Cache<String>, pool: Pool, tenant: &str, id: u64) {
    /// let name: Result<Option<String>, Arc<io::Error>> =
    ///     names.try_get_with((tenant, id), || find_name(&pool, tenant, id)).await;
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The loader's error, which all callers share that waited for it.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future ends the load and releases its lease. One of the waiting callers loads instead.
    pub async fn try_get_with<L, F, E>(&self, key: impl CacheKey, load: impl FnOnce() -> F) -> Result<Option<V>, Arc<E>>
    where
        L: Into<Loaded<V>>,
        F: Future<Output = Result<L, E>>,
        E: Send + Sync + 'static,
    {
        let mut load = Some(load);
        let lead = |flights: Load<V>| Box::pin(flights.with_tags(&self.tags).run(move |_| load_one(load.take())));
        self.inner.observe("Cache::try_get_with", self.inner.get_one(key, LoaderTask::Caller, lead)).await
    }

    /// Returns the values of many keys, with as few round trips and loader calls as possible.
    ///
    /// The loader receives the missing keys, and returns the values that exist. It may be called again for keys that
    /// another process was loading without success. The result has no entries for keys without a value.
    ///
    /// ```no_run
    /// # use larder_client::{Cache, LoadError};
    /// # async fn names_in_database(ids: Vec<u64>) -> Result<Vec<(u64, String)>, std::io::Error> { Ok(vec![]) }
    /// # async fn example(names: Cache<String>) -> Result<(), LoadError> {
    /// let found = names.get_or_load_many([1, 2, 3], names_in_database).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The first [`LoadError`], as for [`get_or_load`](Cache::get_or_load).
    pub async fn get_or_load_many<K, I, L, F, E>(
        &self,
        keys: impl IntoIterator<Item = K>,
        load: impl Fn(Vec<K>) -> F + Send + Sync + 'static,
    ) -> Result<HashMap<K, V>, LoadError>
    where
        K: CacheKey + Clone + Eq + Hash + Send + Sync + 'static,
        I: IntoIterator<Item = (K, L)>,
        L: Into<Loaded<V>>,
        F: Future<Output = Result<I, E>> + Send + 'static,
        E: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let load = Arc::new(load);
        let lead = |flights: Load<V>, keys: Vec<K>| {
            let load = Arc::clone(&load);
            flights.with_tags(&self.tags).spawn(move |indexes| {
                let keys = pick(&keys, indexes);
                let load = Arc::clone(&load);
                Box::pin(async move { load_many(keys, &*load).await.map_err(LoadError::failed) })
            })
        };
        let call = Box::pin(self.inner.get_many(keys.into_iter().collect(), LoaderTask::Spawned, lead));
        self.inner.observe("Cache::get_or_load_many", call).await.map_err(Arc::unwrap_or_clone)
    }

    /// Like [`get_or_load_many`](Cache::get_or_load_many), with a loader as for [`try_get_with`](Cache::try_get_with).
    ///
    /// ```no_run
    /// # struct Pool;
    /// # async fn find_names(pool: &Pool, ids: Vec<u64>) -> std::io::Result<Vec<(u64, String)>> { Ok(vec![]) }
    /// # async fn example(names: larder_client::Cache<String>, pool: Pool) {
    /// let found = names.try_get_many_with([1, 2, 3], |ids| find_names(&pool, ids)).await;
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The loader's first error.
    pub async fn try_get_many_with<K, I, L, F, E>(
        &self,
        keys: impl IntoIterator<Item = K>,
        load: impl Fn(Vec<K>) -> F,
    ) -> Result<HashMap<K, V>, Arc<E>>
    where
        K: CacheKey + Clone + Eq + Hash,
        I: IntoIterator<Item = (K, L)>,
        L: Into<Loaded<V>>,
        F: Future<Output = Result<I, E>>,
        E: Send + Sync + 'static,
    {
        let load = &load;
        let lead = |flights: Load<V>, keys: Vec<K>| {
            flights.with_tags(&self.tags).run(move |indexes| load_many(pick(&keys, indexes), load))
        };
        let call = Box::pin(self.inner.get_many(keys.into_iter().collect(), LoaderTask::Caller, lead));
        self.inner.observe("Cache::try_get_many_with", call).await
    }

    /// The same cache, which adds these tags to all that it stores.
    ///
    /// Unlike [`Loaded::tags`], they are known before the load. So their invalidation lets another caller load at once,
    /// instead of waiting for a value that will be refused.
    ///
    /// ```no_run
    /// # async fn render() -> std::io::Result<String> { Ok(String::new()) }
    /// # async fn example(pages: larder_client::Cache<String>) -> Result<(), larder_client::LoadError> {
    /// let page = pages.with_tags(["catalog"]).get_or_load("front", render).await?;
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn with_tags<T: Into<String>>(&self, tags: impl IntoIterator<Item = T>) -> Self {
        let tags = self.tags.iter().cloned().chain(tags.into_iter().map(Into::into)).collect();
        Self { inner: Arc::clone(&self.inner), tags }
    }

    /// Returns the value of a key if it is cached. `None` also means that the cached result is "no value".
    ///
    /// # Errors
    ///
    /// Any [`Error`] if the server cannot be reached.
    pub async fn get(&self, key: impl CacheKey) -> Result<Option<V>, Error> {
        let call = async move {
            if let Some(found) = key.with_bytes(|key| self.inner.read_near(key)) {
                return Ok((found.value, CacheOutcome::NearHit));
            }
            let key = self.inner.full_key(&key);
            let found = Box::pin(self.inner.read(&key)).await?;
            Ok(found.map_or((None, CacheOutcome::Miss), |found| (found.value, CacheOutcome::Hit)))
        };
        self.inner.observe("Cache::get", call).await
    }

    /// Stores a value in the cache. A concurrent load of the same key does not overwrite it.
    ///
    /// # Errors
    ///
    /// Any [`Error`]. In an outage or on a full node, the old value is then removed as by [`remove`](Cache::remove).
    pub async fn set(&self, key: impl CacheKey, value: impl Into<Loaded<V>>) -> Result<(), Error> {
        let update = self.inner.set(self.inner.full_key(&key), value.into().tags(self.tags.iter()));
        self.inner.observe_update("Cache::set", update).await
    }

    /// Removes a key from the cache, for example after the database changed. A concurrent load cannot store the old
    /// value afterwards. Returns whether the key was cached.
    ///
    /// # Errors
    ///
    /// Any [`Error`]. Other processes may then still read the old value. After an outage the removal is repeated.
    ///
    /// ```no_run
    /// # async fn example(pages: larder_client::Cache<String>) -> Result<(), larder_client::Error> {
    /// // The product has changed in the database.
    /// pages.remove("product:7").await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn remove(&self, key: impl CacheKey) -> Result<bool, Error> {
        let removal = Removal::Key(self.inner.full_key(&key));
        self.inner.observe_update("Cache::remove", self.inner.remove(removal)).await
    }

    /// Removes all values that were [loaded](Loaded::tags) with one of these tags, from all caches on the server.
    /// Returns their number.
    ///
    /// Near caches of other processes follow within [`CacheBuilder::near_age_max`] plus one second.
    ///
    /// # Errors
    ///
    /// Any [`Error`]. Servers other than Larder do not support this.
    ///
    /// ```no_run
    /// # async fn example(pages: larder_client::Cache<String>) -> Result<(), larder_client::Error> {
    /// pages.invalidate(["product:7", "shop"]).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn invalidate(&self, tags: impl ToArgs) -> Result<u64, Error> {
        let command = cmd("CACHE.INVALIDATE").arg(tags);
        command.check()?;
        let removal = Removal::Tags(command.words().skip(1).map(<[u8]>::to_vec).collect());
        self.inner.observe_update("Cache::invalidate", self.inner.remove(removal)).await
    }

    /// Removes everything under the prefix of the cache, as fast as a single key.
    ///
    /// Near caches of other processes follow as described for [`invalidate`](Cache::invalidate).
    ///
    /// # Errors
    ///
    /// Any [`Error`]. Servers other than Larder do not support this.
    ///
    /// ```no_run
    /// # async fn example(pages: larder_client::Cache<String>) -> Result<(), larder_client::Error> {
    /// pages.clear().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn clear(&self) -> Result<(), Error> {
        self.inner.observe_update("Cache::clear", self.inner.remove(Removal::Prefix(self.inner.prefix.clone()))).await
    }

    /// Waits until the cache reflects all that an origin's database has committed so far. Call it after a commit to read
    /// your own writes. The origin must have `capture = true` in the server's origins file.
    ///
    /// It also empties the near cache, since invalidations may still be on their way. Those of other caches and processes
    /// follow as described for [`invalidate`](Cache::invalidate).
    ///
    /// # Errors
    ///
    /// Any [`Error`]. Old values may then still be cached. After `wait`, the server's error has the code `TIMEOUT` and
    /// names the cause. Servers other than Larder do not support this.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # async fn example(prices: larder_client::Cache<String>) -> Result<(), larder_client::Error> {
    /// // The transaction that changes the price has been committed.
    /// prices.sync("shop", Duration::from_secs(10)).await?;
    /// let new_or_missing = prices.get(42).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn sync(&self, origin: &str, wait: Duration) -> Result<(), Error> {
        let done = match &self.inner.server {
            Some(server) => self.inner.observe_update("Cache::sync", server.sync_connections.sync(origin, wait)).await,
            None => Ok(()),
        };
        self.inner.forget(&Removal::Prefix(self.inner.prefix.clone()));
        done
    }

    /// Statistics of the cache in this process.
    pub fn stats(&self) -> CacheStats {
        let (near_entries, near_bytes) = self.inner.near.as_ref().map_or((0, 0), |near| near.size());
        CacheStats { near_entries, near_bytes, ..self.inner.counters.read() }
    }
}

impl<V: Cacheable> CacheInner<V> {
    /// The key with the prefix.
    fn full_key(&self, key: &impl CacheKey) -> Bytes {
        key.with_bytes(|key| [&*self.prefix, key].concat().into())
    }
}

impl<V> Clone for Cache<V> {
    fn clone(&self) -> Self {
        Self { inner: Arc::clone(&self.inner), tags: Arc::clone(&self.tags) }
    }
}

impl<V> fmt::Debug for Cache<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let prefix = String::from_utf8_lossy(&self.inner.prefix);
        f.debug_struct("Cache").field("prefix", &prefix).finish_non_exhaustive()
    }
}
