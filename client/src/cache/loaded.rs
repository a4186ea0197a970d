//! The result of a loader: [`Loaded`] or [`LoadError`].

use std::error::Error;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// A loaded value, and how to cache it.
///
/// Loaders may also return plain values and `Option`s, which convert to this type.
///
/// ```
/// use larder_client::Loaded;
/// use std::time::Duration;
///
/// let page = Loaded::from("<html>..".to_owned()).ttl(Duration::from_secs(10)).tags(["product:7", "shop"]);
/// let nothing = Loaded::<String>::absent().ttl(Duration::from_secs(1));
/// ```
#[derive(Clone, Debug)]
pub struct Loaded<V> {
    pub(super) value: Option<V>,
    pub(super) ttl: Option<Duration>,
    pub(super) tags: Vec<String>,
}

impl<V> Loaded<V> {
    /// The key has no value.
    pub fn absent() -> Self {
        Self { value: None, ttl: None, tags: Vec::new() }
    }

    /// Sets the TTL of this value. It overrides that of the cache.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl);
        self
    }

    /// Adds tags, which [`Cache::invalidate`](crate::Cache::invalidate) accepts. A value has at most 64 tags of up to
    /// 512 bytes.
    ///
    /// Servers other than Larder do not support tags, and store the value without them.
    pub fn tags<T: Into<String>>(mut self, tags: impl IntoIterator<Item = T>) -> Self {
        self.tags.extend(tags.into_iter().map(Into::into));
        self
    }
}

impl<V> From<V> for Loaded<V> {
    fn from(value: V) -> Self {
        Self { value: Some(value), ttl: None, tags: Vec::new() }
    }
}

impl<V> From<Option<V>> for Loaded<V> {
    fn from(value: Option<V>) -> Self {
        Self { value, ttl: None, tags: Vec::new() }
    }
}

/// Why a value could not be loaded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum LoadError {
    /// The loader returned an error. All callers that waited for it receive it.
    Failed(Arc<dyn Error + Send + Sync>),
    /// The load took longer than [`CacheBuilder::timeout`](crate::CacheBuilder::timeout).
    TimedOut,
    /// The loader panicked, or the runtime is shutting down.
    Lost,
}

impl LoadError {
    pub(super) fn failed(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed(error.into().into())
    }

    /// The loader's error, if it has this type.
    ///
    /// ```
    /// # fn example(error: larder_client::LoadError) {
    /// let kind = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
    /// # }
    /// ```
    pub fn downcast_ref<E: Error + 'static>(&self) -> Option<&E> {
        self.source()?.downcast_ref()
    }
}

impl fmt::Display for LoadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Failed(error) => write!(f, "the value could not be loaded: {error}"),
            Self::TimedOut => f.write_str("the value could not be loaded in time"),
            Self::Lost => f.write_str("the loader panicked, or its runtime is shutting down"),
        }
    }
}

impl Error for LoadError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::Failed(error) => Some(&**error),
            Self::TimedOut | Self::Lost => None,
        }
    }
}
