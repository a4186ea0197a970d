//! Requesting leases with Larder's `CACHE.GET`.

use super::load::LoadReason;
use super::{CacheInner, Cacheable};
use crate::command::{Cmd, cmd};
use crate::error::Error;
use crate::from_reply::FromReply;
use crate::resp::{Bytes, Reply};
use std::collections::HashMap;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// What to do about a key.
pub(super) enum LeaseReply<V> {
    /// Return this value, or `None` if the key has no value.
    Found(Option<V>),
    /// Return this stale value. Another process is loading the key, or recently failed to.
    Stale(V),
    /// Load the key. There may be a stale value.
    Load { permission: StorePermission, stale_value: Option<V> },
    /// Wait, since another process is loading the key.
    Wait,
}

/// Whether the loaded value may be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StorePermission {
    /// With this lease, unless the key changes in the meantime.
    Lease(u64),
    /// Without a lease, since the server does not support them.
    Always,
    /// Not at all: the server is unreachable, or the load is up to another process.
    Never,
}

impl<V: Cacheable> CacheInner<V> {
    /// Requests leases for keys. `time` is how long the load may take.
    pub(super) async fn request_leases(
        &self,
        keys: &[&Bytes],
        reason: LoadReason,
        time: Duration,
    ) -> Vec<LeaseReply<V>> {
        let all = |permission| keys.iter().map(|_| LeaseReply::Load { permission, stale_value: None }).collect();
        if !self.has_leases.load(Relaxed) {
            return all(StorePermission::Always);
        }
        let requests = keys.iter().map(|key| cache_get(key, reason, time));
        let results =
            requests.fold(self.client.pipeline(), |pipeline, request| pipeline.then(request)).run_each().await;
        if results.iter().any(|result| matches!(result, Err(error) if is_unknown_command(error))) {
            self.has_leases.store(false, Relaxed);
            return all(StorePermission::Always);
        }
        let mut leases = Vec::with_capacity(keys.len());
        for (key, result) in keys.iter().zip(results) {
            let lease = match self.parse_lease(result) {
                Some(lease) => lease,
                None => {
                    // The cached value cannot be decoded. It has to be replaced, as if it were about to expire.
                    let result = self.client.run(cache_get(key, LoadReason::Refresh, time)).await;
                    self.parse_lease(result)
                        .unwrap_or(LeaseReply::Load { permission: StorePermission::Never, stale_value: None })
                }
            };
            leases.push(lease);
        }
        leases
    }

    /// Evaluates the reply. Returns `None` if the cached value cannot be decoded.
    fn parse_lease(&self, result: Result<Reply, Error>) -> Option<LeaseReply<V>> {
        let load_without_lease = LeaseReply::Load { permission: StorePermission::Never, stale_value: None };
        let Ok(reply) = result.and_then(CacheGetReply::from_reply) else { return Some(load_without_lease) };
        let value = reply.value.map(|bytes| self.decode(bytes));
        Some(match &*reply.status {
            "hit" => LeaseReply::Found(value??),
            "negative" => LeaseReply::Found(None),
            "stale" => value.flatten().flatten().map_or(load_without_lease, LeaseReply::Stale),
            "lease" => LeaseReply::Load {
                permission: StorePermission::Lease(reply.token),
                stale_value: value.flatten().flatten(),
            },
            "wait" => LeaseReply::Wait,
            _ => load_without_lease,
        })
    }
}

fn cache_get(key: &Bytes, reason: LoadReason, time: Duration) -> Cmd {
    let mode = match reason {
        LoadReason::Miss => "LEASE",
        LoadReason::Refresh => "REFRESH",
    };
    cmd("CACHE.GET").key(key).arg((mode, time.as_millis().max(1) as u64))
}

pub(super) fn is_unknown_command(error: &Error) -> bool {
    matches!(error, Error::Refused(error_reply) if error_reply.as_bytes().starts_with(b"ERR unknown command"))
}

struct CacheGetReply {
    status: String,
    value: Option<Bytes>,
    token: u64,
}

impl FromReply for CacheGetReply {
    fn from_reply(reply: Reply) -> Result<Self, Error> {
        let mut fields = HashMap::<String, Reply>::from_reply(reply)?;
        let mut take = |name| fields.remove(name).unwrap_or(Reply::Null);
        Ok(Self {
            status: String::from_reply(take("status"))?,
            value: Option::from_reply(take("value"))?,
            token: u64::from_reply(take("token"))?,
        })
    }
}
