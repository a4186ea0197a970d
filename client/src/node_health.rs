//! What the caches of a client know about a node: whether it answers, and whether its invalidations have arrived.
#![cfg_attr(not(feature = "cache"), allow(dead_code, reason = "only caches record outages"))]

use crate::error::Error;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(crate) struct NodeHealth {
    outage: Mutex<Option<Outage>>,
    /// How many connections have closed. Each may have lost invalidations.
    pub(crate) closed_connections: AtomicU32,
    /// Until when a near cache may use the node's values, on that cache's clock.
    pub(crate) trusted_until_ms: AtomicU64,
    /// For each [`Feature`], `closed_connections` plus 1 when it was refused. The next connection may reach another server.
    refused_at: [AtomicU32; 2],
}

/// Commands that a server may lack, or deny to a user.
#[derive(Clone, Copy)]
pub(crate) enum Feature {
    Leases,
    Renewals,
}

/// A time in which a node does not answer, or too slowly.
#[derive(Clone, Debug)]
pub(crate) struct Outage {
    /// Tells this outage from others.
    pub(crate) since: Instant,
    /// When the node last answered, however slowly.
    pub(crate) silent_since: Instant,
    /// The time for a reply that the node misses.
    pub(crate) timeout: Duration,
    pub(crate) cause: Error,
}

impl NodeHealth {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        self.refused_at[feature as usize].load(Relaxed) != self.closed_connections.load(Relaxed).wrapping_add(1)
    }

    pub(crate) fn note_refused(&self, feature: Feature) {
        self.refused_at[feature as usize].store(self.closed_connections.load(Relaxed).wrapping_add(1), Relaxed);
    }

    pub(crate) fn outage(&self) -> MutexGuard<'_, Option<Outage>> {
        self.outage.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
