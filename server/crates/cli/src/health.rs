//! `larder health`: whether a node has its data and serves clients, for health checks of containers and service managers.

use super::cluster::{AdminConnection, AdminError};
use super::connect;
use larder_config::{Config, HealthCommand};
use std::fmt;
use std::time::Duration;

/// How long to wait for each reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why a node is not ready.
#[derive(Debug)]
pub enum HealthError {
    Connection(AdminError),
    /// The node is configured for a cluster, but has not joined one yet.
    NotInCluster,
    /// The node takes the place of one that had the same address, and that still counts as a member.
    NotReplaced,
    /// The replica has not received its primary's data yet.
    NotInSync,
}

impl From<AdminError> for HealthError {
    fn from(error: AdminError) -> HealthError {
        HealthError::Connection(error)
    }
}

impl fmt::Display for HealthError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HealthError::Connection(error) => error.fmt(f),
            HealthError::NotInCluster => {
                f.write_str("the node has not joined a cluster yet; its log says what it waits for")
            }
            HealthError::NotReplaced => {
                f.write_str("the cluster has not yet removed the node that had this node's address before")
            }
            HealthError::NotInSync => f.write_str("the replica does not have its primary's data yet"),
        }
    }
}

impl std::error::Error for HealthError {}

/// Runs `larder health`. A replica that has lost its primary is healthy, since it still serves reads.
///
/// # Errors
///
/// [`HealthError`], if the node cannot be reached, is loading, or waits for its cluster or its primary.
pub fn run(job: &HealthCommand, config: &Config) -> Result<(), HealthError> {
    let at = connect::address(job.at.as_deref(), &job.connect, config);
    let mut node = AdminConnection::open(&at, &job.connect, config)?;
    node.set_timeout(TIMEOUT)?;
    node.reply(&["PING"])?;
    let info = |node: &mut AdminConnection, section: &str| -> Result<String, AdminError> {
        let reply = node.reply(&["INFO", section])?;
        Ok(String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned())
    };
    if has(&info(&mut node, "cluster")?, "cluster_enabled:1") {
        let cluster = node.reply(&["CLUSTER", "INFO"])?;
        if has(&String::from_utf8_lossy(cluster.as_bytes().unwrap_or_default()), "cluster_slots_assigned:0") {
            return Err(HealthError::NotInCluster);
        }
        let nodes = node.reply(&["CLUSTER", "NODES"])?;
        if has_predecessor(&String::from_utf8_lossy(nodes.as_bytes().unwrap_or_default())) {
            return Err(HealthError::NotReplaced);
        }
    }
    if is_waiting_for_data(&info(&mut node, "replication")?) { Err(HealthError::NotInSync) } else { Ok(()) }
}

fn has(info: &str, line: &str) -> bool {
    info.lines().any(|found| found == line)
}

/// Whether `CLUSTER NODES` lists another node at the address of the one that replied. If a further node stopped now, the
/// cluster could lose its majority.
fn has_predecessor(nodes: &str) -> bool {
    let address = |line: &str| line.split(' ').nth(1).map(str::to_owned);
    let own = nodes.lines().find(|line| line.contains(" myself,")).and_then(address);
    own.is_some() && nodes.lines().filter(|line| address(line) == own).count() > 1
}

/// Whether `INFO replication` is that of a replica that has never been in sync, or that is in a full resync.
fn is_waiting_for_data(info: &str) -> bool {
    has(info, "master_link_status:down") && (has(info, "master_sync_in_progress:1") || has(info, "slave_repl_offset:0"))
}

#[cfg(test)]
mod tests {
    use super::{has_predecessor, is_waiting_for_data};

    #[test]
    fn a_node_is_ready_once_its_predecessor_is_removed() {
        let own = "b cache-0:6379@16379 myself,slave c 0 1 8 connected\n";
        let other = "c cache-1:6379@16379 master - 0 1 8 connected 0-16383\n";
        assert!(!has_predecessor(&[own, other].concat()));
        assert!(has_predecessor(&[own, other, "a cache-0:6379@16379 slave c 0 1 8 connected\n"].concat()));
    }

    #[test]
    fn a_replica_is_ready_from_its_first_sync_on() {
        let replica = |link: &str, sync: u8, offset: u64| {
            format!(
                "# Replication\r\nrole:slave\r\nmaster_link_status:{link}\r\nmaster_sync_in_progress:{sync}\r\n\
                 slave_repl_offset:{offset}\r\n"
            )
        };
        assert!(!is_waiting_for_data("# Replication\r\nrole:master\r\nconnected_slaves:0\r\n"));
        assert!(is_waiting_for_data(&replica("down", 0, 0)), "it has just started");
        assert!(is_waiting_for_data(&replica("down", 1, 0)), "it gets the data");
        assert!(!is_waiting_for_data(&replica("up", 0, 14)));
        assert!(!is_waiting_for_data(&replica("down", 0, 14)), "it has lost its primary");
        assert!(is_waiting_for_data(&replica("down", 1, 14)), "it is in a full resync");
    }
}
