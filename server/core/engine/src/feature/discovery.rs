//! What the core asks the feature that answers Sentinel's clients.

use crate::clients::Client;
use crate::pubsub::PubSub;
use crate::replication::ShownRole;

/// Tells clients without cluster support which node to use.
pub trait Discovery: Send + Sync {
    /// The subscriptions on `sentinel-port`. They are kept apart, so that no message of an application reaches them.
    fn subscriptions(&self) -> &PubSub;

    /// The role that a client of `forward-port` sees. Clients check it at the address that they were given.
    fn shown_role(&self, client: &Client) -> ShownRole;
}
