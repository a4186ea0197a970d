//! The nodes of a backup or restore: how they are reached, and their totals.

use larder_base::info::Info;
use larder_config::{Config, ConnectOptions};
use larder_remote::{Endpoint, NodeError, Nodes, SlotOwners};
use std::time::Duration;

/// How long a node may be silent.
const REPLY_MAX: Duration = Duration::from_secs(60);

/// How long nodes may refuse requests, or disagree about a slot, and how often they are asked meanwhile.
pub const RETRY_MAX: Duration = Duration::from_secs(30);
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// An idle connection is not used after this time, since the node's `timeout` may be as short as a second.
const IDLE_MAX: Duration = Duration::from_millis(500);

pub fn open(options: &ConnectOptions, config: &Config) -> Result<Nodes, NodeError> {
    let endpoint = Endpoint { setup: |node| node.set_timeout(REPLY_MAX), ..Endpoint::of_flags(options, config)? };
    Nodes::open(endpoint, IDLE_MAX)
}

pub fn has_site(nodes: &Nodes) -> bool {
    nodes.info.get("site_name").is_some()
}

/// The keys in all databases of all primaries.
pub fn key_count(nodes: &mut Nodes, map: &SlotOwners) -> Result<u64, NodeError> {
    sum(nodes, map, "keyspace", |info| info.databases().map(|(_, keys)| keys).fold(0, u64::saturating_add))
}

pub fn evicted_keys(nodes: &mut Nodes, map: &SlotOwners) -> Result<u64, NodeError> {
    sum(nodes, map, "stats", |info| info.number("evicted_keys"))
}

fn sum(nodes: &mut Nodes, map: &SlotOwners, section: &str, number: fn(&Info) -> u64) -> Result<u64, NodeError> {
    let mut sum = 0_u64;
    for address in &map.primaries {
        sum = sum.saturating_add(number(&nodes.at(address)?.info(&["INFO", section])?));
    }
    Ok(sum)
}
