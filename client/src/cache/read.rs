//! Finding a cached value, with commands that every server supports and that do not request a load.

use super::clock::now_ms;
use super::local::OutageStart;
use super::server::{CacheServer, Replies};
use super::{CacheInner, Cacheable};
use crate::command::cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::io;
use crate::resp::Bytes;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

/// A cached result.
pub(super) struct CachedValue<V> {
    /// `None` if the key is known to have no value.
    pub(super) value: Option<V>,
    /// The remaining time to live in milliseconds, if the key expires.
    pub(super) ttl_ms: Option<u64>,
}

impl<V: Cacheable> CacheInner<V> {
    /// `key` is without the prefix.
    pub(super) fn read_near(&self, key: &[u8]) -> Option<CachedValue<V>> {
        self.near.as_ref()?.get(key).inspect(|_| _ = self.counters.near_hits.fetch_add(1, Relaxed))
    }

    /// Reads a key from the server, or in its place from the local store. Returns `None` if it has to be loaded.
    pub(super) async fn read(&self, key: &Bytes) -> Result<Option<CachedValue<V>>, Error> {
        let sent_at = Instant::now();
        // Concurrent readers of a hot key need only one of them to fetch its copy.
        let fetch = self.near.as_ref().map(|_| self.fetches.join(key, None));
        if let (Some((running, None)), Some(server)) = (&fetch, &self.server) {
            Box::pin(io::with_deadline(sent_at + server.breakers.timeout, running.clone().result(sent_at))).await;
            if let Some(found) = self.read_near(&key[self.prefix.len()..]) {
                return Ok(Some(found));
            }
        }
        let found = match &self.server {
            Some(server) => self.read_server(server, key).await,
            None => Ok(self.read_local(key)),
        };
        let (found, counter) = match found {
            Ok(None) => (None, &self.counters.misses),
            Ok(found) => (found, &self.counters.hits),
            Err(error) => {
                self.report("MGET", sent_at, &error);
                (Some(self.read_local(key).ok_or(error)?), &self.counters.fallback_hits)
            }
        };
        counter.fetch_add(1, Relaxed);
        Ok(found)
    }

    async fn read_server(&self, server: &CacheServer, key: &Bytes) -> Result<Option<CachedValue<V>>, Error> {
        let near_key = &key[self.prefix.len()..];
        let near = self.near.as_ref().map(|near| (near, near.version(near_key), now_ms()));
        // Under a rule, GET may wait, and may grant the lease to load the value.
        let Replies { replies: [value, ttl], source } =
            server.try_run([cmd("MGET").key(key), cmd("PTTL").key(key)]).await?;
        let [bytes] = <[Option<Bytes>; 1]>::from_reply(value)?;
        let ttl_ms = i64::from_reply(ttl)?;
        // The key may have expired between the two commands.
        let Some(bytes) = bytes.filter(|_| ttl_ms != -2) else { return Ok(None) };
        let len = bytes.len();
        // The value is a slice of the read buffer, and a copy in the near cache would keep all of it alive.
        let bytes = if near.is_some() { Bytes::copy_from_slice(&bytes) } else { bytes };
        let Some(value) = self.settings.decode::<V>(bytes) else { return Ok(None) };
        let ttl_ms = u64::try_from(ttl_ms).ok();
        if let (Some((near, version, sent_at_ms)), Some(source)) = (near, source) {
            near.insert(near_key, value.clone(), ttl_ms.map(|ttl| sent_at_ms + ttl), version, source, len);
        }
        Ok(Some(CachedValue { value, ttl_ms }))
    }

    fn read_local(&self, key: &Bytes) -> Option<CachedValue<V>> {
        let (bytes, ttl) = self.local.get(key, self.local_scope(key)?).filter(|(_, ttl)| !ttl.is_zero())?;
        Some(CachedValue { value: self.settings.decode(bytes)?, ttl_ms: ttl.as_millis().try_into().ok() })
    }

    /// Which entries of the local store count for a key. `None` while its node is up, where others can change it.
    pub(super) fn local_scope(&self, key: &[u8]) -> Option<OutageStart> {
        match &self.server {
            _ if !self.local.is_enabled() => None,
            Some(server) => Some(Some(server.breakers.outage(key)?.since)),
            None => Some(None),
        }
    }
}
