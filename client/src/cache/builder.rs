//! Cache settings: [`CacheBuilder`].

use super::entry::NOT_ONE_ARGUMENT;
use super::local::{LocalLimits, LocalStore};
use super::near::{NearCache, check_nodes};
use super::server::CacheServer;
use super::{Cache, CacheInner, Cacheable};
use crate::client::Client;
use crate::command::cmd;
use crate::error::Error;
use crate::io::{Handle, Task};
use crate::options::{Address, Reads};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// Stands for longer timeouts, which an `Instant` may not be able to hold.
const TIME_MAX: Duration = Duration::from_secs(1 << 30);

/// Builds a [`Cache`]. Created by [`Client::cache`] or [`Cache::in_memory`].
///
/// ```no_run
/// # async fn example(client: larder_client::Client) -> Result<(), larder_client::Error> {
/// use larder_client::Cache;
/// use std::time::Duration;
///
/// let pages: Cache<String> = client
///     .cache("page:")
///     .ttl(Duration::from_secs(60))
///     .stale(Duration::from_secs(600))
///     .near(64 * 1024 * 1024)
///     .build()
///     .await?;
///
/// // All other settings.
/// let users: Cache<String> = client
///     .cache("user:")
///     .absent_ttl(Duration::from_secs(30))
///     .absent_value("\0absent")
///     .jitter(0.1)
///     .early_refresh(1.0)
///     .server_timeout(Duration::from_secs(1))
///     .fallback(16 * 1024 * 1024, Duration::from_secs(1))
///     .near(1024 * 1024)
///     .near_age_max(Duration::from_secs(1))
///     .near_broadcast()
///     .build()
///     .await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
#[must_use = "a builder does nothing until `build` is called"]
pub struct CacheBuilder<V> {
    client: Option<Client>,
    prefix: Box<[u8]>,
    settings: Settings,
    near_bytes: u64,
    near_age_max: Duration,
    near_broadcast: bool,
    server_timeout: Duration,
    local: LocalLimits,
    values: PhantomData<fn() -> V>,
}

#[derive(Debug)]
pub(super) struct Settings {
    pub(super) ttl: Duration,
    pub(super) absent_ttl: Duration,
    pub(super) stale: Duration,
    /// A fraction: 0.1 is 10 %.
    pub(super) jitter: f64,
    pub(super) early_refresh: f64,
    pub(super) timeout: Duration,
    pub(super) absent_value: Box<[u8]>,
}

impl Client {
    /// Starts building a cache for keys with a common prefix. See [`Cache`].
    pub fn cache<V: Cacheable>(&self, prefix: impl AsRef<[u8]>) -> CacheBuilder<V> {
        let builder = CacheBuilder { client: Some(self.clone()), prefix: prefix.as_ref().into(), ..Cache::in_memory() };
        builder.fallback(16 * 1024 * 1024, Duration::from_secs(1))
    }
}

impl<V: Cacheable> Cache<V> {
    /// Starts building a cache without a server, for unit tests. It encodes, expires and invalidates values like any other.
    ///
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), larder_client::Error> {
    /// let names = larder_client::Cache::<String>::in_memory().build().await?;
    /// names.set(7, "Ada".to_owned()).await?;
    /// assert_eq!(names.get(7).await?.as_deref(), Some("Ada"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn in_memory() -> CacheBuilder<V> {
        CacheBuilder {
            client: None,
            prefix: Box::default(),
            local: LocalLimits { bytes_max: 256 * 1024 * 1024, age_max: Duration::MAX },
            settings: Settings {
                ttl: Duration::from_secs(60),
                absent_ttl: Duration::from_secs(10),
                stale: Duration::from_secs(60),
                jitter: 0.1,
                early_refresh: 1.0,
                timeout: Duration::from_secs(30),
                absent_value: (*b"\0absent").into(),
            },
            near_bytes: 0,
            near_age_max: Duration::from_secs(1),
            near_broadcast: false,
            server_timeout: Duration::from_millis(500),
            values: PhantomData,
        }
    }
}

impl<V: Cacheable> CacheBuilder<V> {
    /// How long a value is fresh. The default is one minute. [`Loaded::ttl`](crate::Loaded::ttl) overrides it for one
    /// value.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.settings.ttl = ttl;
        self
    }

    /// How long to cache that a key has no value. The default is ten seconds.
    pub fn absent_ttl(mut self, ttl: Duration) -> Self {
        self.settings.absent_ttl = ttl;
        self
    }

    /// How long to serve an expired value while it is being reloaded, or if that fails. The default is one minute. With
    /// 0, all callers wait for the load.
    pub fn stale(mut self, time: Duration) -> Self {
        self.settings.stale = time;
        self
    }

    /// The maximum fraction by which a TTL is randomly shortened, so that values loaded together do not expire
    /// together. It is below 1, and 0.1 by default.
    pub fn jitter(mut self, share: f64) -> Self {
        self.settings.jitter = share;
        self
    }

    /// How early to refresh values. A greater weight means earlier. The default is 1. With 0, values are reloaded only
    /// after they expire.
    pub fn early_refresh(mut self, weight: f64) -> Self {
        self.settings.early_refresh = weight;
        self
    }

    /// The maximum time for a load. A caller that has waited this long for another process loads the value itself. The
    /// default is thirty seconds.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.settings.timeout = timeout.min(TIME_MAX);
        self
    }

    /// How long a node may be silent before it counts as down. The default is half a second. A reply from a node that shows
    /// signs of life may take the client's timeout. Updates of the cache wait until the outage has lasted that long.
    pub fn server_timeout(mut self, timeout: Duration) -> Self {
        self.server_timeout = timeout.min(TIME_MAX);
        self
    }

    /// Limits the values that this process keeps while their node is down. Changes by other processes cannot reach them,
    /// so they may be `age_max` old. The defaults are 16 MiB and one second. With 0 nothing is kept, and callers only share
    /// a load that began after they asked.
    pub fn fallback(mut self, bytes_max: u64, age_max: Duration) -> Self {
        self.local = LocalLimits { bytes_max, age_max };
        self
    }

    /// The value that marks a key without a value on the server. Other clients that read these keys see it. If a rule
    /// sets `absent-value`, this must be the same.
    pub fn absent_value(mut self, value: impl AsRef<[u8]>) -> Self {
        self.settings.absent_value = value.as_ref().into();
        self
    }

    /// Enables a near cache in this process, with about this many bytes. The server sends invalidations over separate
    /// connections.
    pub fn near(mut self, bytes: u64) -> Self {
        self.near_bytes = bytes;
        self
    }

    /// Receives invalidations for all changes under the prefix, instead of having the server track which keys this
    /// process reads. Suits many keys that rarely change.
    pub fn near_broadcast(mut self) -> Self {
        self.near_broadcast = true;
        self
    }

    /// The maximum age of near-cache entries if the network fails silently. The default is one second. Normally,
    /// invalidations arrive within a network round trip. The client checks all connections four times within this
    /// period.
    pub fn near_age_max(mut self, age: Duration) -> Self {
        self.near_age_max = age;
        self
    }

    /// Builds the cache.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for an invalid setting, or for a collection as the type of values. With a near cache and a client
    /// that is not lazy, any [`Error`] if the server cannot be reached or does not support tracking.
    pub async fn build(self) -> Result<Cache<V>, Error> {
        let Settings { ttl, jitter, early_refresh, .. } = &self.settings;
        let problem = match () {
            () if V::IS_COLLECTION => NOT_ONE_ARGUMENT,
            () if ttl.as_millis() == 0 => "the TTL must be at least 1 ms",
            () if !(0.0..1.0).contains(jitter) => "the TTL jitter must be at least 0 and less than 1",
            () if !(early_refresh.is_finite() && *early_refresh >= 0.0) => {
                "the early refresh weight must be finite and at least 0"
            }
            () if self.near_age_max.as_millis() < 50 => "the maximum age of near-cache entries must be at least 50 ms",
            () => "",
        };
        if !problem.is_empty() {
            return Err(Error::Config(problem.to_owned()));
        }
        let mut inner = CacheInner {
            server: None,
            prefix: self.prefix,
            settings: self.settings,
            near: None,
            local: LocalStore::new(self.local),
            flights: Arc::default(),
            refreshes: Arc::default(),
            fetches: Arc::default(),
            counters: Default::default(),
            meter: self.client.as_ref().and_then(|client| client.inner.dialer.options.meter.clone()),
            runtime: self.client.as_ref().map_or_else(Handle::current, |client| client.inner.dialer.runtime.clone()),
            _health_check: None,
        };
        if let Some(client) = self.client {
            let mut reader = client.clone();
            if self.near_bytes > 0 {
                let near = Arc::new(NearCache::new(&inner.prefix, self.near_bytes));
                let mut options = client.inner.dialer.options.as_ref().clone().reads(Reads::Primary);
                // The client may have left the configured servers since it connected.
                let current = client.inner.primary(None).address().clone();
                if options.sentinel.is_none() && current != Address::UNDISCOVERED && !options.servers.contains(&current)
                {
                    options.servers.push(current);
                }
                let broadcast = self.near_broadcast.then_some(("BCAST", "PREFIX", &*inner.prefix));
                let tracking = cmd("CLIENT TRACKING").arg("ON").arg(broadcast);
                reader = Client::connect_with(options.on_connect(tracking).watch(Arc::clone(&near) as _)).await?;
                inner._health_check = Some(Task::start(check_nodes(Arc::clone(&reader.inner), self.near_age_max)));
                inner.near = Some(near);
            }
            inner.server = Some(Arc::new(CacheServer::new(client, reader, self.server_timeout)));
        }
        Ok(Cache { inner: Arc::new(inner), tags: Arc::default() })
    }
}
