//! `larder health`: whether a node has its data and serves clients, for health checks of containers and service managers.

use larder_base::info::Info;
use larder_config::subcommand::{self, SettingsUse, Subcommand};
use larder_config::{Config, ConnectOptions, connect_flags};
use larder_remote::{ConnectError, Endpoint, NodeError};
use larder_wire::slot::SLOTS;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

pub const HEALTH: Subcommand = Subcommand {
    flags: || {
        let about = "Check whether a node has its data and serves clients; exits with 1 if not";
        connect_flags::add(subcommand::command("health", about), "The node")
    },
    settings: SettingsUse::Read,
    run: |matches, config| Ok(run(&ConnectOptions::of(matches), config)?),
};

/// How long to wait for each reply.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Why a node is not ready.
#[derive(Debug, thiserror::Error)]
pub enum HealthError {
    #[error("{0}")]
    Connection(#[from] NodeError),
    /// The node is configured for a cluster, but has not joined one yet.
    #[error("the node has not joined a cluster yet; its log says what it waits for")]
    NotInCluster,
    /// The node takes no clients until it has joined, for this reason.
    #[error("{0}")]
    NotAdmitted(String),
    /// The node's shard is not served, and it cannot reach the nodes that could change that.
    #[error(
        "the node is cut off from the majority of its cluster, and its shard is not served; see larder cluster status"
    )]
    NoMajority,
    /// This many slots have no owner.
    #[error("{0} hash slots have no owner; see larder cluster status")]
    UnassignedSlots(u16),
    /// The node takes the place of one that had the same address, and that still counts as a member.
    #[error("the cluster has not yet removed the node that had this node's address before")]
    NotReplaced,
    /// The replica has not received its primary's data yet.
    #[error("the replica does not have its primary's data yet")]
    NotInSync,
    #[error("the node has not caught up with the other sites yet; see larder sites status")]
    CatchingUp,
}

/// Runs `larder health`. Outside a cluster, a replica that has lost its primary is healthy, since it still serves reads.
///
/// # Errors
///
/// [`HealthError`], if the node cannot be reached, is loading, or waits for its cluster, its primary or other sites.
fn run(options: &ConnectOptions, config: &Config) -> Result<(), HealthError> {
    let result = check(options, config);
    let Err(HealthError::Connection(
        NodeError::Refused { reply, .. } | NodeError::Connect(ConnectError::Login { reply, .. }),
    )) = &result
    else {
        return result;
    };
    if let Some(reason) = reply.strip_prefix("LOADING ").filter(|text| text.starts_with("the node has not joined")) {
        return Err(HealthError::NotAdmitted(reason.to_owned()));
    }
    // While a cluster's password is rotated, the probes of the nodes that have not restarted yet still have the old one.
    let has_admin_port = config.admin_port > 0 && options.at.is_none();
    if reply.starts_with("WRONGPASS ") && has_admin_port && is_ready_on(config.admin_port).unwrap_or(false) {
        eprintln!("warning: the node has another password than this configuration");
        return Ok(());
    }
    result
}

/// Whether `/health/ready` on this machine reports success without a login.
fn is_ready_on(admin_port: u16) -> io::Result<bool> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, admin_port))?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all(b"GET /health/ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(&status == b"HTTP/1.1 200")
}

fn check(options: &ConnectOptions, config: &Config) -> Result<(), HealthError> {
    let mut node = Endpoint::of_flags(options, config)?.connect()?;
    node.set_timeout(TIMEOUT)?;
    node.call(&["PING"])?;
    if node.info(&["INFO", "cluster"])?.is_of_cluster_node() {
        let cluster = node.info(&["CLUSTER", "INFO"])?;
        check_cluster(&cluster)?;
        if lacks_voters(&cluster) {
            eprintln!(
                "warning: the cluster has no leader, so its topology cannot change. If most voters are lost for good: \
                 larder cluster recover"
            );
        }
        if has_predecessor(&node.text(&["CLUSTER", "NODES"])?) {
            return Err(HealthError::NotReplaced);
        }
    }
    if node.info(&["INFO", "sites"])?.is("site_catching_up", "1") {
        return Err(HealthError::CatchingUp);
    }
    if is_waiting_for_data(&node.info(&["INFO", "replication"])?) { Err(HealthError::NotInSync) } else { Ok(()) }
}

/// Checks a reply of `CLUSTER INFO` as `/health/ready` does.
fn check_cluster(info: &Info) -> Result<(), HealthError> {
    let assigned: u16 = info.get("cluster_slots_assigned").and_then(|slots| slots.parse().ok()).unwrap_or(0);
    match (assigned, info.get("cluster_my_state")) {
        (0, _) | (_, Some("not_in_cluster")) => Err(HealthError::NotInCluster),
        (_, Some("no_majority")) => Err(HealthError::NoMajority),
        _ if assigned < SLOTS => Err(HealthError::UnassignedSlots(SLOTS - assigned)),
        _ => Ok(()),
    }
}

/// Whether `CLUSTER INFO` shows no leader, and too few reachable voters to elect one.
fn lacks_voters(info: &Info) -> bool {
    let voters = info.number("cluster_voters");
    info.is("cluster_leader", "none") && voters > 0 && 2 * info.number("cluster_voters_reachable") <= voters
}

/// Whether `CLUSTER NODES` lists another node at the address of the one that replied. If a further node stopped now, the
/// cluster could lose its majority.
fn has_predecessor(nodes: &str) -> bool {
    let address = |line: &str| line.split(' ').nth(1).map(str::to_owned);
    let own = nodes.lines().find(|line| line.contains(" myself,")).and_then(address);
    own.is_some() && nodes.lines().filter(|line| address(line) == own).count() > 1
}

/// Whether `INFO replication` is that of a replica that has never been in sync, or that is in a full resync.
fn is_waiting_for_data(info: &Info) -> bool {
    info.is("master_link_status", "down")
        && (info.is("master_sync_in_progress", "1") || info.is("slave_repl_offset", "0"))
}

#[cfg(test)]
mod tests {
    use super::{Info, has_predecessor, is_waiting_for_data};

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
            Info::new(format!(
                "# Replication\r\nrole:slave\r\nmaster_link_status:{link}\r\nmaster_sync_in_progress:{sync}\r\n\
                 slave_repl_offset:{offset}\r\n"
            ))
        };
        assert!(!is_waiting_for_data(&Info::new("# Replication\r\nrole:master\r\nconnected_slaves:0\r\n")));
        assert!(is_waiting_for_data(&replica("down", 0, 0)), "it has just started");
        assert!(is_waiting_for_data(&replica("down", 1, 0)), "it gets the data");
        assert!(!is_waiting_for_data(&replica("up", 0, 14)));
        assert!(!is_waiting_for_data(&replica("down", 0, 14)), "it has lost its primary");
        assert!(is_waiting_for_data(&replica("down", 1, 14)), "it is in a full resync");
    }
}
