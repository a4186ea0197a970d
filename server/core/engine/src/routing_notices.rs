//! Commands that work today, and that another setting would serve better. The log and the advisor name it.

use crate::clients::Client;
use larder_config::{CrossSlot, LiveSettings};
use larder_request::error_reply::ErrorReply;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// How many kinds of cluster clients are remembered.
const CLUSTER_CLIENTS_MAX: usize = 256;

/// Among several shards, a client without cluster support needs another node before it has sent this many commands.
const LOCAL_COMMANDS_MIN: u64 = 30;

/// What to do about [`RoutingNotices::pooled_connections`].
pub const POOL_ADVICE: &str = "Such a pool never learns of new primaries, and loses subscriptions. Set routing redirect, \
                               and connect other clients to forward-port";

/// What to do about [`RoutingNotices::cross_slot_commands`].
pub const CROSS_SLOT_ADVICE: &str = "They fail with CROSSSLOT once another shard has one of the slots. Give their keys a \
                                     hash tag, and set cross-slot refuse before the cluster grows";

/// The host and the library of a client. The connections of a pool share both.
type ClientOrigin = (String, Vec<u8>);

#[derive(Default)]
pub struct RoutingNotices {
    /// The latest clients that have shown that they support clusters.
    cluster_clients: Mutex<VecDeque<ClientOrigin>>,
    /// Connections whose commands `routing auto` forwards, and that look like the pool of a cluster client.
    pub pooled_connections: AtomicU64,
    /// Commands that cannot span shards, and that were allowed to use several slots.
    pub cross_slot_commands: AtomicU64,
}

impl RoutingNotices {
    /// Remembers a client that supports clusters. It may show that on only one of its connections.
    pub fn note_cluster_client(&self, client: &Client) {
        let Some(origin) = origin_of(client) else { return };
        let mut known = self.cluster_clients.lock();
        if !known.contains(&origin) {
            known.truncate(CLUSTER_CLIENTS_MAX - 1);
            known.push_front(origin);
        }
    }

    /// Takes the first command of a connection that `routing auto` forwards, in a cluster with this many shards.
    pub fn note_first_forward(&self, client: &Client, shards: usize) {
        let has_chosen_node = shards > 1 && client.commands.get() >= LOCAL_COMMANDS_MIN;
        let is_pooled =
            has_chosen_node || origin_of(client).is_some_and(|origin| self.cluster_clients.lock().contains(&origin));
        if is_pooled && is_logged(self.pooled_connections.fetch_add(1, Relaxed) + 1) {
            tracing::warn!(
                address = %client.address,
                "routing auto forwards for a connection that seems to belong to a cluster client. {POOL_ADVICE}"
            );
        }
    }

    /// Applies `cross-slot` to a command that cannot span shards, and uses several slots.
    ///
    /// # Errors
    ///
    /// If the setting refuses it.
    pub fn admit_cross_slot(&self, settings: &LiveSettings, command: &str) -> Result<(), ErrorReply> {
        if settings.cross_slot() == CrossSlot::Refuse {
            return Err(ErrorReply::CrossSlot);
        }
        let count = self.cross_slot_commands.fetch_add(1, Relaxed) + 1;
        if is_logged(count) {
            tracing::warn!(count, command, "commands that cannot span shards use several slots. {CROSS_SLOT_ADVICE}");
        }
        Ok(())
    }

    /// Repeats the warning about such commands, because the only shard is about to give slots to another.
    pub fn warn_before_growth(&self) {
        let count = self.cross_slot_commands.load(Relaxed);
        if count > 0 {
            tracing::warn!(
                "the cluster gets a second shard, and {count} commands that cannot span shards have used several slots \
                 here. {CROSS_SLOT_ADVICE}"
            );
        }
    }
}

/// `None` for a client that does not name its library, such as `redis-cli`.
fn origin_of(client: &Client) -> Option<ClientOrigin> {
    let library = client.names().library;
    if library.is_empty() { None } else { Some((client.address.host(), library)) }
}

/// The first occurrence is logged, then the thousandth, the millionth, and so on.
fn is_logged(count: u64) -> bool {
    count == 1000_u64.pow(count.ilog(1000))
}
