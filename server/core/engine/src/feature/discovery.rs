//! What the core asks the feature that answers Sentinel's clients.

use crate::Engine;
use crate::clients::Client;
use crate::pubsub::PubSub;
use crate::replication::ShownRole;
use std::time::Duration;

/// The time between two calls of [`Discovery::note_running`].
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(100);

/// Tells clients without cluster support which node to use.
pub trait Discovery: Send + Sync {
    /// The subscriptions on `sentinel-port`. They are kept apart, so that no message of an application reaches them.
    fn subscriptions(&self) -> &PubSub;

    /// The role that a client of `forward-port` sees. Clients check it at the address that they were given.
    fn shown_role(&self, client: &Client) -> ShownRole;

    /// Called regularly by a thread that never waits for the disk or the barrier. A gap means that the process has hung.
    fn note_running(&self, engine: &Engine);

    /// Whether the requests of a client must not run, as they may be left over from a hang.
    fn holds_requests(&self, engine: &Engine, client: &Client) -> bool;
}
