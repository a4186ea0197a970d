//! How current the data of a replica are.
//!
//! The replica asks its primary for the end of the replication stream. Once it has applied the stream up to there, it has
//! all writes that were acknowledged before it had asked.

use super::HotReads;
use crate::peer_reply::{NodeRequest, PeerResult};
use larder_replication::command_encoding::push_command;
use parking_lot::Mutex;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// Counts the reads that replicas might answer, in [`super::ReadCounts`]. It stands for all keys of the shard.
const SHARD_HASH: u64 = 0;

/// A position in the stream of a primary, and a time before the primary has sent it.
struct ConfirmedPosition {
    asked_us: u64,
    id: String,
    offset: u64,
}

#[derive(Default)]
pub(super) struct ReplicaLag {
    /// The node has all writes that were acknowledged before this time.
    current_at_us: AtomicU64,
    /// When the last probe was sent; 0 once the node has reached the position that it returned.
    probed_us: AtomicU64,
    /// A position that the node may not have reached yet.
    ahead: Mutex<Option<ConfirmedPosition>>,
}

/// Whether the node has applied the stream of a primary, given by its id, up to an offset.
pub type StreamReached<'a> = &'a dyn Fn(&str, u64) -> bool;

impl HotReads {
    /// Whether this replica may answer a read of its own shard, with data that are at most `age_max` old.
    ///
    /// Also returns a probe that the caller has to send to the primary.
    pub fn may_read_replica(
        self: &Arc<HotReads>,
        slot: u16,
        age_max: Duration,
        has_reached: StreamReached<'_>,
    ) -> (bool, Option<Arc<LagProbe>>) {
        let (now_us, lag) = (self.now_us(), &self.replica_lag);
        let is_frequent = self.counts.add(SHARD_HASH, age_max, now_us);
        lag.advance(has_reached);
        let current_at_us = lag.current_at_us.load(Acquire);
        let is_current = self.is_usable(slot, current_at_us, age_max, now_us);
        let half_us = age_max.as_micros() as u64 / 2;
        let needs_probe = is_frequent && (!is_current || now_us.saturating_sub(current_at_us) >= half_us);
        (is_current, if needs_probe { self.probe_lag(now_us, age_max) } else { None })
    }

    /// Creates a probe, unless one is under way and not late.
    fn probe_lag(self: &Arc<HotReads>, now_us: u64, age_max: Duration) -> Option<Arc<LagProbe>> {
        let probed_us = self.replica_lag.probed_us.load(Relaxed);
        if probed_us > 0 && now_us < probed_us.saturating_add(age_max.as_micros() as u64) {
            return None;
        }
        self.replica_lag.probed_us.compare_exchange(probed_us, now_us, Relaxed, Relaxed).ok()?;
        Some(Arc::new(LagProbe { hot_reads: Arc::downgrade(self), asked_us: now_us }))
    }
}

impl ReplicaLag {
    /// Notes when the node has reached the position that its primary has confirmed.
    fn advance(&self, has_reached: StreamReached<'_>) {
        let Some(mut ahead) = self.ahead.try_lock() else { return };
        if let Some(position) = ahead.take_if(|position| has_reached(&position.id, position.offset)) {
            self.current_at_us.fetch_max(position.asked_us, Release);
            self.end_probe(position.asked_us);
        }
    }

    /// Allows the next probe. If that was sent already, this changes nothing.
    fn end_probe(&self, asked_us: u64) {
        let _ = self.probed_us.compare_exchange(asked_us, 0, Relaxed, Relaxed);
    }
}

/// A request for the end of the primary's stream.
pub struct LagProbe {
    hot_reads: Weak<HotReads>,
    asked_us: u64,
}

impl LagProbe {
    /// The command to send to the primary.
    pub fn request(&self) -> Arc<[u8]> {
        let mut request = Vec::new();
        push_command(&mut request, [&b"CLUSTER"[..], b"POSITION"].into_iter());
        request.into()
    }
}

impl NodeRequest for LagProbe {
    fn complete(&self, result: PeerResult) {
        let Some(hot_reads) = self.hot_reads.upgrade() else { return };
        let lag = &hot_reads.replica_lag;
        let position = if let PeerResult::Reply(reply) = &result { parse(reply) } else { None };
        match position {
            Some((id, offset)) => {
                *lag.ahead.lock() = Some(ConfirmedPosition { asked_us: self.asked_us, id, offset });
            }
            None => lag.end_probe(self.asked_us),
        }
    }
}

/// Parses the reply to `CLUSTER POSITION`: `id:offset`.
fn parse(reply: &[u8]) -> Option<(String, u64)> {
    let text = std::str::from_utf8(reply).ok()?.strip_prefix('+')?.trim_end();
    let (id, offset) = text.split_once(':')?;
    Some((id.to_owned(), offset.parse().ok()?))
}
