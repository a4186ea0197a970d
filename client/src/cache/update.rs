//! Changes of cached values. They reach the server, this process's copies, and its loads in progress.

use super::removals::{Removal, Turn};
use super::server::{CacheServer, is_unknown_command};
use super::{CacheInner, Cacheable, Loaded};
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::node_health::Feature;
use crate::resp::{Bytes, Reply};
use std::sync::Arc;
use std::time::Instant;

/// An update on its way. It ends in `drop`, so a cancelled one counts as timed out.
struct Update<'a, V: Cacheable> {
    cache: &'a CacheInner<V>,
    server: &'a Arc<CacheServer>,
    removal: Removal,
    sent_at: Instant,
    result: Result<(), Error>,
    /// Released only after `drop` has recorded the result.
    turn: Option<Turn>,
}

impl<V: Cacheable> Drop for Update<'_, V> {
    fn drop(&mut self) {
        match &self.result {
            Ok(()) => self.server.pending_removals.confirm(&self.removal, self.sent_at),
            Err(error) => self.server.repeat_later(self.removal.clone(), error),
        }
        // The old value may have been read again in the meantime.
        self.cache.forget(&self.removal);
    }
}

impl<V: Cacheable> CacheInner<V> {
    /// Removes values. Returns the server's reply, or without a server their number.
    pub(super) async fn remove<T: FromReply>(&self, removal: Removal) -> Result<T, Error> {
        T::from_reply(match &self.server {
            Some(server) => self.update(server, server.update(removal.command()), removal).await?,
            None => Reply::Int(self.forget(&removal) as i64),
        })
    }

    pub(super) async fn set(&self, key: Bytes, value: Loaded<V>) -> Result<(), Error> {
        let entry = self.settings.encode(&value)?;
        let removal = Removal::Key(key.clone());
        let Some(server) = &self.server else {
            self.forget(&removal);
            self.local.insert(key, entry, None);
            return Ok(());
        };
        let write = async {
            if server.health(&key).has(Feature::Leases) {
                match server.update(entry.cache_set(&key)).await {
                    Err(error) if is_unknown_command(&error) => server.health(&key).note_refused(Feature::Leases),
                    done => return done,
                }
            }
            server.update(entry.plain_set(&key)).await
        };
        self.update(server, write, removal).await.map(drop)
    }

    async fn update(
        &self,
        server: &Arc<CacheServer>,
        request: impl Future<Output = Result<Reply, Error>>,
        removal: Removal,
    ) -> Result<Reply, Error> {
        self.forget(&removal);
        let cause = Error::TimedOut { may_have_run: true };
        let mut update =
            Update { cache: self, server, removal, sent_at: Instant::now(), result: Err(cause), turn: None };
        let reply = async {
            update.turn = server.take_turn(&update.removal).await?;
            request.await
        }
        .await;
        update.result = reply.as_ref().map(drop).map_err(Error::clone);
        reply
    }

    /// Drops what this process knows of some keys. Returns how many had a value in the local store.
    pub(super) fn forget(&self, removal: &Removal) -> usize {
        if let Removal::Key(key) = removal {
            self.flights.detach(key);
            self.forget_near(key);
        } else {
            self.flights.detach_all();
            self.near.iter().for_each(|near| near.invalidate_all());
        }
        self.local.remove(removal)
    }

    pub(super) fn forget_near(&self, key: &[u8]) {
        self.near.iter().for_each(|near| near.invalidate(&key[self.prefix.len()..]));
    }
}
