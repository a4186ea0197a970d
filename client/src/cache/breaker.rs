//! A circuit breaker for each node. The first request that fails opens it, and later ones fail at once. Only a probe in
//! the background closes it, so no caller waits to find out whether the node is back.

use crate::client::check_reply;
use crate::client_inner::ClientInner;
use crate::command::cmd;
use crate::error::Error;
use crate::io;
use crate::node::NodeConnections;
use crate::node_health::{NodeHealth, Outage};
use crate::resp::Bytes;
use crate::slot;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

/// How often a probe is repeated, and a successor of the node is looked for.
const PROBE_INTERVAL: Duration = Duration::from_millis(50);

pub(super) struct Breakers {
    pub(super) client: Arc<ClientInner>,
    /// How long a healthy node may take to answer.
    pub(super) timeout: Duration,
    /// Stands for the slots that no node serves. The node that says so is healthy.
    unassigned: Arc<NodeHealth>,
}

/// Where the requests for a key go.
pub(super) struct Route {
    pub(super) node: Arc<NodeConnections>,
    pub(super) health: Arc<NodeHealth>,
}

impl Breakers {
    pub(super) fn new(client: Arc<ClientInner>, timeout: Duration) -> Self {
        Self { client, timeout, unassigned: Arc::default() }
    }

    /// The route of a key. Without a key, it leads to a primary that is up, if there is one.
    pub(super) fn route(&self, key: Option<&[u8]>) -> Route {
        route(&self.client, &self.unassigned, key)
    }

    /// The outage of a key's node, if its breaker is open.
    pub(super) fn outage(&self, key: &[u8]) -> Option<Outage> {
        let Route { node, health } = self.route(Some(key));
        if !node.is_up() && health.outage().is_none() {
            let address = node.address().to_string().into();
            self.open(key, Instant::now(), Error::Unreachable { address, reason: "the last attempt failed".into() });
        }
        // A node that is too slow for one cache of the client may be fast enough for another.
        let is_bearable = |outage: &Outage| {
            matches!(outage.cause, Error::TimedOut { .. })
                && self.timeout > outage.timeout.max(outage.silent_since.elapsed())
        };
        health.outage().clone().filter(|outage| !is_bearable(outage))
    }

    pub(super) async fn wait_for_outage(&self, key: &[u8]) -> Outage {
        loop {
            io::sleep_until(Instant::now() + PROBE_INTERVAL / 5).await;
            if let Some(outage) = self.outage(key) {
                return outage;
            }
        }
    }

    /// Waits until another node serves a key.
    pub(super) async fn wait_for_successor(&self, key: Option<&[u8]>) {
        let address = self.route(key).node.address().clone();
        io::sleep_until(Instant::now() + self.timeout).await;
        while *self.route(key).node.address() == address {
            self.client.request_refresh();
            io::sleep_until(Instant::now() + PROBE_INTERVAL).await;
        }
    }

    /// Opens the breaker of a key's node, because a request that was sent at `since` has failed.
    pub(super) fn open(&self, key: &[u8], since: Instant, cause: Error) {
        let health = self.route(Some(key)).health;
        let mut outage = health.outage();
        if outage.is_none() {
            *outage = Some(Outage { since, silent_since: since, timeout: self.timeout, cause });
            drop(outage);
            let probe = Probe {
                client: Arc::downgrade(&self.client),
                unassigned: Arc::clone(&self.unassigned),
                health,
                key: Bytes::copy_from_slice(key),
            };
            self.client.dialer.spawn(probe.run());
        }
    }
}

fn route(client: &ClientInner, unassigned: &Arc<NodeHealth>, key: Option<&[u8]>) -> Route {
    let slot = key.map(slot::of);
    let any_up = || client.map().primaries().map(|(_, node)| node).find(|node| node.is_up()).cloned();
    let is_assigned = slot.is_none_or(|slot| client.map().serves(slot));
    let node = if slot.is_some() && is_assigned { None } else { any_up() };
    let node = node.unwrap_or_else(|| client.primary(slot));
    Route { health: Arc::clone(if is_assigned { &node.health } else { unassigned }), node }
}

/// Whether an error means that the node serves nothing at present, whatever the request.
pub(super) fn is_outage(error: &Error) -> bool {
    matches!(error, Error::TimedOut { .. } | Error::Closed { .. } | Error::Unreachable { .. })
        || matches!(error.code(), Some("CLUSTERDOWN" | "MASTERDOWN" | "LOADING" | "BUSY"))
}

/// Asks for the key whose request has failed. A `PING` would succeed on a node that has lost its cluster.
struct Probe {
    client: Weak<ClientInner>,
    unassigned: Arc<NodeHealth>,
    health: Arc<NodeHealth>,
    key: Bytes,
}

impl Probe {
    async fn run(self) {
        while let Some(client) = self.client.upgrade() {
            let route = route(&client, &self.unassigned, Some(&self.key));
            if !Arc::ptr_eq(&route.health, &self.health) {
                break;
            }
            let sent_at = Instant::now();
            match (self.ask(client, route.node).await, &mut *self.health.outage()) {
                (Err(error), Some(outage)) => outage.cause = error,
                (Ok(()), Some(outage)) if sent_at.elapsed() > outage.timeout => {
                    outage.silent_since = Instant::now();
                    outage.cause = Error::TimedOut { may_have_run: false };
                }
                _ => break,
            }
            io::sleep_until(sent_at + PROBE_INTERVAL).await;
        }
        *self.health.outage() = None;
    }

    async fn ask(&self, client: Arc<ClientInner>, node: Arc<NodeConnections>) -> Result<(), Error> {
        let request = cmd("PTTL").key(&self.key);
        let mut call = node.queue().call(request.wire(), 1, Instant::now() + client.dialer.options.timeout);
        // Probes must not keep a dropped client alive for each other.
        drop(client);
        loop {
            self.client.upgrade().inspect(|client| client.request_refresh());
            if let Some(frames) = io::with_deadline(Instant::now() + PROBE_INTERVAL, &mut call).await {
                return check_reply(frames?.into_vec().remove(0)).err().filter(is_outage).map_or(Ok(()), Err);
            }
        }
    }
}
