//! The promises that a node has made. For each shard, at most one primary has one at a time.

use super::PromiseRequest;
use crate::id::{Id, ShardId};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long to wait so that this much time has passed on every other clock, too. Their rates may differ by a tenth.
pub(super) fn outlasting(length: Duration) -> Duration {
    length + length / 10
}

#[derive(Debug, Default)]
pub(super) struct GivenPromises(BTreeMap<ShardId, GivenPromise>);

#[derive(Clone, Copy, Debug)]
struct GivenPromise {
    to: Id,
    epoch: u64,
    until: Duration,
}

impl GivenPromises {
    /// Makes a promise, unless another node still has one. Returns whether it did.
    pub fn give(&mut self, now: Duration, to: Id, request: PromiseRequest) -> bool {
        let before = self.0.get(&request.shard).filter(|before| now < before.until);
        if before.is_some_and(|before| before.to != to) {
            return false;
        }
        let until = (now + outlasting(request.length)).max(before.map_or(now, |before| before.until));
        self.0.insert(request.shard, GivenPromise { to, epoch: request.epoch, until });
        true
    }

    /// Ends a promise whose holder has given it back.
    pub fn release(&mut self, shard: ShardId, from: Id, epoch: u64) {
        if self.0.get(&shard).is_some_and(|promise| (promise.to, promise.epoch) == (from, epoch)) {
            self.0.remove(&shard);
        }
    }

    pub fn forget_expired(&mut self, now: Duration) {
        self.0.retain(|_, promise| now < promise.until);
    }
}
