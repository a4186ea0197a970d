//! Reading from the server, with commands that every server supports and that do not request a load.

use super::clock::now_ms;
use super::{CacheInner, Cacheable};
use crate::client::check_reply;
use crate::client_inner::EncodedRequest;
use crate::command::cmd;
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::resp::{Bytes, Reply, decode};
use crate::slot;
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
    /// Reads a key. Returns `None` if it has to be loaded.
    pub(super) async fn read(&self, key: &Bytes) -> Result<Option<CachedValue<V>>, Error> {
        let context = self.context(key);
        // Under a rule, GET may wait, and may grant the lease to load the value. MGET does neither.
        let wire = [cmd("MGET").key(key).wire(), cmd("PTTL").key(key).wire()].concat();
        let (slot, deadline) = (Some(slot::of(key)), Instant::now() + self.client.timeout);
        let request = EncodedRequest { wire: &wire, replies: 2, slot, is_repeatable: true, deadline };
        let client = &self.client.inner;
        let first = client.attempt(&client.primary(slot), request).await;
        let frames = Box::pin(client.retry_and_redirect(request, first)).await?.into_vec();
        let mut replies = frames.into_iter().map(|frame| Ok(decode(check_reply(frame)?)?));
        let mut next = || replies.next().unwrap_or(Err(Error::Unsendable("expected two replies to two commands")));
        self.interpret(key, &context, next()?, next()?)
    }

    /// Reads many keys at once. Keys that cannot be read count as missing.
    pub(super) async fn read_many(&self, keys: &[Bytes]) -> Vec<Option<CachedValue<V>>> {
        let contexts: Vec<ReadContext> = keys.iter().map(|key| self.context(key)).collect();
        let mut pipeline = self.client.pipeline();
        for key in keys {
            pipeline = pipeline.then(cmd("MGET").key(key)).then(cmd("PTTL").key(key));
        }
        let mut replies = pipeline.run_each().await.into_iter();
        let found = keys.iter().zip(contexts).map(|(key, context)| {
            let (value, ttl) = (replies.next()?.ok(), replies.next()?.ok());
            self.interpret(key, &context, value?, ttl?).ok()?
        });
        found.collect()
    }

    fn context(&self, key: &Bytes) -> ReadContext {
        let version = self.near.as_ref().map(|near| near.version(&key[self.prefix.len()..]));
        ReadContext { requested_at_ms: now_ms(), version }
    }

    fn interpret(
        &self,
        key: &Bytes,
        context: &ReadContext,
        value: Reply,
        ttl: Reply,
    ) -> Result<Option<CachedValue<V>>, Error> {
        let ([value], ttl_ms) = (<[Option<Bytes>; 1]>::from_reply(value)?, i64::from_reply(ttl)?);
        // The key may have expired between the two commands.
        let value = value.filter(|_| ttl_ms != -2);
        let Some((bytes, value)) = value.and_then(|bytes| Some((bytes.len(), self.decode(bytes)?))) else {
            self.counters.misses.fetch_add(1, Relaxed);
            return Ok(None);
        };
        self.counters.hits.fetch_add(1, Relaxed);
        let ttl_ms = u64::try_from(ttl_ms).ok();
        if let (Some(near), Some(version)) = (&self.near, context.version) {
            let until_ms = ttl_ms.map(|ttl| context.requested_at_ms + ttl);
            near.insert(&key[self.prefix.len()..], value.clone(), until_ms, version, bytes);
        }
        Ok(Some(CachedValue { value, ttl_ms }))
    }

    /// Decodes a value. Returns `Some(None)` for the marker of an absent value. Returns `None` for an invalid value,
    /// such as one from an earlier version of the program, which is then loaded again.
    pub(super) fn decode(&self, bytes: Bytes) -> Option<Option<V>> {
        if *bytes == *self.settings.absent_value {
            return Some(None);
        }
        // The value is a slice of the read buffer, and an entry would keep all of it alive.
        let bytes = if self.near.is_some() { Bytes::copy_from_slice(&bytes) } else { bytes };
        V::from_reply(Reply::Bulk(bytes)).ok().map(Some)
    }
}

/// State from before a request, which is needed to cache its reply.
struct ReadContext {
    /// In terms of [`now_ms`].
    requested_at_ms: u64,
    version: Option<super::key_versions::KeyVersion>,
}
