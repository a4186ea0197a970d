//! Prepares a node's part in a cluster: its identity, its announced address, the sockets of the bus, and the
//! recovered log.

use crate::net::bus::{self, random};
use crate::net::listen::{self, CannotListen};
use larder_base::files::FileIoError;
use larder_base::text_file;
use larder_cluster::consensus::MemberId;
use larder_cluster::consensus::journal::{self, Journal, LockedFolder, RecoveredLog};
use larder_cluster::id::Id;
use larder_cluster::identity::{IdentityError, NodeIdentity};
use larder_cluster::topology::{ClientPorts, NodeEndpoint, NodeFacts};
use larder_config::node_address::{BUS_PORT_OFFSET, NodeAddress};
use larder_config::policies::{self, Policies};
use larder_config::{Config, HostResources, RawConfig};
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};

/// The cluster's folder within the data directory, and the folder of the log within that.
const CLUSTER_FOLDER: &str = "cluster";
const LOG_FOLDER: &str = "log";

/// The secret in `cluster-configs` and the README.
const PUBLISHED_SECRET: &str = "change this for more than one machine";

/// Why a node cannot take part in its cluster. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    #[error(
        "a cluster node that other machines can reach needs a secret: set cluster-secret to the same long \
         random string on all nodes"
    )]
    NoSecret,
    #[error(
        "cluster-secret is the published one of the examples, which lets anyone join and read all keys, and other \
         machines can reach this node: set cluster-secret to the same long random string on all nodes, or bind to \
         127.0.0.1"
    )]
    PublishedSecret,
    /// The setting `replicaof` is in use.
    #[error("replicaof cannot be used in a cluster, which assigns replicas itself")]
    ReplicaOf,
    #[error("{0}")]
    Folder(FileIoError),
    #[error("cannot use the folder {folder}: {error}")]
    Identity { folder: PathBuf, error: IdentityError },
    #[error("cannot use the folder {folder}: {error}")]
    Journal { folder: PathBuf, error: journal::Error },
    /// The default port of the bus is above 65535.
    #[error("port + 10000 is not a valid port: set bus-port")]
    NoBusPort,
    /// An address for the bus is in use or not permitted.
    #[error("{0} (this is the bus-port)")]
    Listen(CannotListen),
    /// The same for the loopback address, which is used if no other one exists.
    #[error("{0}")]
    ListenLocally(CannotListen),
    /// `cluster-nodes` does not contain this node.
    #[error(
        "cluster-nodes does not name this node, which listens on port {port}: add it to the list on all nodes, \
         or, if the cluster already exists, use join in place of the list"
    )]
    NotListed { port: u16 },
    #[error("cluster-nodes names this node twice: set cluster-announce-ip to the host of its entry")]
    ListedTwice,
    /// The address for other nodes cannot be determined.
    #[error(
        "the address for other nodes is unknown, because this node listens on all addresses: set \
         cluster-announce-ip"
    )]
    UnknownAddress,
}

/// The prepared state of a node that takes part in a cluster.
pub struct Membership {
    pub identity: NodeIdentity,
    identity_folder: LockedFolder,
    log: PathBuf,
    recovered_log: Option<(Journal<LockedFolder>, RecoveredLog)>,
    listeners: Vec<TcpListener>,
    bus_port: u16,
}

impl Membership {
    /// Loads or creates the node's identity, recovers the log, and listens for other nodes.
    ///
    /// # Errors
    ///
    /// [`MembershipError`]
    pub fn prepare(config: &Config, port: u16) -> Result<Membership, MembershipError> {
        let is_local = config.bind.iter().all(|address| address.ip.is_loopback());
        if config.cluster_secret.is_empty() && !is_local {
            return Err(MembershipError::NoSecret);
        }
        if config.cluster_secret == PUBLISHED_SECRET && !is_local {
            return Err(MembershipError::PublishedSecret);
        }
        if config.primary().is_some() {
            return Err(MembershipError::ReplicaOf);
        }
        let folder_path = PathBuf::from(CLUSTER_FOLDER);
        let mut identity_folder = open_folder(&folder_path)?;
        let known = NodeIdentity::load(&identity_folder)
            .map_err(|error| MembershipError::Identity { folder: folder_path.clone(), error })?;
        let identity = known.unwrap_or_else(|| NodeIdentity { node: Id::new(random()), membership: None });
        if known.is_none() {
            identity.save(&mut identity_folder).map_err(folder_error(&folder_path))?;
        }
        let log = folder_path.join(LOG_FOLDER);
        let open = |(cluster, number)| {
            let folder = open_folder(&log)?;
            let owner = journal::JournalOwner { cluster, node: identity.node, member: MemberId(number) };
            Journal::open(folder, owner).map_err(|error| MembershipError::Journal { folder: log.clone(), error })
        };
        let recovered_log = identity.membership.map(open).transpose()?;
        let bus_port = match config.bus_port {
            0 => port_for_nodes(config, port).checked_add(BUS_PORT_OFFSET).ok_or(MembershipError::NoBusPort)?,
            bus_port => bus_port,
        };
        let listeners = open_bus_listeners(config, bus_port)?;
        Ok(Membership { identity, identity_folder, log, recovered_log, listeners, bus_port })
    }

    /// Adds the policies that a member inherited when it joined to its configuration.
    ///
    /// # Errors
    ///
    /// [`MembershipError`], if their file exists but cannot be read.
    pub fn restore_policies(
        &self,
        config: &mut Config,
        raw: &RawConfig,
        machine: &HostResources,
    ) -> Result<(), MembershipError> {
        let path = self.log.with_file_name(policies::FILE);
        if self.recovered_log.is_none() || !path.exists() {
            return Ok(());
        }
        let text =
            text_file::read(&path).map_err(FileIoError::new("cannot read", &path)).map_err(MembershipError::Folder)?;
        let mut values = config.values();
        let (missing, skipped) = Policies::missing(&text, &values, raw, machine);
        skipped.iter().for_each(|error| tracing::warn!("{error}; the line is ignored"));
        if !missing.is_empty() {
            tracing::info!("inherited from {}: {}", path.display(), missing.names());
            missing.add_to(&mut values);
            *config = Config::new(values);
        }
        Ok(())
    }

    /// The configured peers that the node waits for until it is in a cluster. `None` if it is a member already,
    /// or founds a cluster alone.
    pub fn awaited(&self, config: &Config) -> Option<String> {
        let (seeds, founders) = (config.seeds(), config.initial_nodes());
        let (setting, peers) = match (seeds.is_empty(), founders.len()) {
            _ if self.recovered_log.is_some() => return None,
            (false, _) => ("join", seeds),
            (true, 2..) => ("cluster-nodes", founders),
            (true, _) => return None,
        };
        let peers: Vec<String> = peers.iter().map(|peer| format!("{}:{}", peer.host, peer.port)).collect();
        Some(format!("{} ({setting})", peers.join(", ")))
    }

    /// Whether the snapshot in the data directory may be loaded. The node must have been a member before, or
    /// found a cluster alone.
    pub fn may_load_data(&self, config: &Config) -> bool {
        self.recovered_log.is_some() || config.seeds().is_empty() && config.initial_nodes().len() <= 1
    }

    /// The options for the cluster bus. `position` is that of this node in `cluster-nodes`, if it is known already.
    ///
    /// # Errors
    ///
    /// [`MembershipError`], if the address for other nodes cannot be determined.
    pub fn into_options(
        self,
        config: &Config,
        port: u16,
        incarnation: u64,
        position: Option<usize>,
    ) -> Result<bus::BusOptions, MembershipError> {
        let founders = config.initial_nodes();
        let own = if position.is_some() { position } else { own_position(config, port)? };
        let founder_position = match (own, config.seeds().is_empty(), founders.is_empty()) {
            (Some(at), true, _) => Some((at as u64 + 1, founders.len())),
            (None, true, true) => Some((1, 1)),
            _ => None,
        };
        let announced = own.map(|at| founders[at].host.clone());
        let others = founders.iter().enumerate().filter(|(at, _)| Some(*at) != own).map(|(_, peer)| peer.clone());
        let seeds: Vec<NodeAddress> = config.seeds().into_iter().chain(others).collect();
        let host = announced_host(config, announced, &seeds)?;
        let (announced_port, client_ports) = announced_ports(config, port);
        let address = NodeEndpoint {
            host,
            port: announced_port,
            bus_port: value_or(config.cluster_announce_bus_port, self.bus_port),
        };
        let may_load_data = self.may_load_data(config);
        Ok(bus::BusOptions {
            listeners: self.listeners,
            secret: config.cluster_secret.clone().into_bytes(),
            facts: NodeFacts {
                address,
                incarnation,
                is_witness: config.cluster_witness,
                weight: config.cluster_weight,
                zone: config.cluster_zone.clone(),
                client_ports,
            },
            seeds: seeds.into_iter().map(|peer| (peer.host, peer.bus_port)).collect(),
            founder_position,
            replicas: config.cluster_replicas as u8,
            identity: self.identity,
            identity_folder: self.identity_folder,
            log_path: self.log,
            recovered_log: self.recovered_log,
            keeps_data: may_load_data,
        })
    }
}

/// This node's position in the list of founders.
fn own_position(config: &Config, port: u16) -> Result<Option<usize>, MembershipError> {
    match own_entries(config, port, is_local_host)[..] {
        [(at, _)] => Ok(Some(at)),
        [] if config.initial_nodes().is_empty() => Ok(None),
        [] => Err(MembershipError::NotListed { port: port_for_nodes(config, port) }),
        _ => Err(MembershipError::ListedTwice),
    }
}

/// The positions and hosts of the founders that may be this node. `cluster-announce-ip` decides if it names one.
pub(super) fn own_entries(config: &Config, port: u16, is_local: impl Fn(&str) -> bool) -> Vec<(usize, String)> {
    let ports = [port_for_nodes(config, port), announced_ports(config, port).0];
    let at_port = config.initial_nodes().into_iter().enumerate().filter(|(_, peer)| ports.contains(&peer.port));
    let mut entries: Vec<(usize, String)> = at_port.map(|(at, peer)| (at, peer.host)).collect();
    let is_announced = entries.iter().any(|(_, host)| *host == config.cluster_announce_ip);
    entries.retain(|(_, host)| if is_announced { *host == config.cluster_announce_ip } else { is_local(host) });
    entries
}

fn value_or(set: u16, default: u16) -> u16 {
    if set == 0 { default } else { set }
}

/// The port on which other nodes connect as clients. `port` is the first that the node has opened.
fn port_for_nodes(config: &Config, port: u16) -> u16 {
    if config.tls_cluster { config.tls_port } else { port }
}

/// The port that is announced to other nodes, and those for clients if the node has TLS.
fn announced_ports(config: &Config, port: u16) -> (u16, Option<ClientPorts>) {
    let (plain, tls) = match (config.cluster_announce_port, config.cluster_announce_tls_port) {
        // As in Redis, a single announced port is that of the protocol between the nodes.
        (announced, 0) if config.tls_cluster => (port, value_or(announced, config.tls_port)),
        (plain, tls) => (value_or(plain, port), value_or(tls, config.tls_port)),
    };
    let ports = (config.tls_port > 0).then_some(ClientPorts { plain: (config.port > 0).then_some(plain), tls });
    (if config.tls_cluster { tls } else { plain }, ports)
}

fn open_folder(path: &Path) -> Result<LockedFolder, MembershipError> {
    LockedFolder::open(path).map_err(folder_error(path))
}

fn folder_error(path: &Path) -> impl FnOnce(io::Error) -> MembershipError {
    let error = FileIoError::new("cannot use the folder", path);
    |cause| MembershipError::Folder(error(cause))
}

/// Opens the bus port on all addresses on which the node accepts clients.
fn open_bus_listeners(config: &Config, bus_port: u16) -> Result<Vec<TcpListener>, MembershipError> {
    let mut listeners = Vec::new();
    for address in &config.bind {
        match listen::listen(SocketAddr::new(address.ip, bus_port), config.tcp_backlog) {
            Ok(listener) => listeners.push(listener),
            Err(error) if address.optional && error.is_absent() => {}
            Err(error) => return Err(MembershipError::Listen(error)),
        }
    }
    if listeners.is_empty() {
        let local = SocketAddr::from(([127, 0, 0, 1], bus_port));
        listeners.push(listen::listen(local, config.tcp_backlog).map_err(MembershipError::ListenLocally)?);
    }
    Ok(listeners)
}

/// Whether a host name refers to this machine. That is so if one of its addresses can be bound here.
pub(super) fn is_local_host(host: &str) -> bool {
    use std::net::ToSocketAddrs;
    let addresses = (host, 0).to_socket_addrs();
    addresses.is_ok_and(|mut addresses| addresses.any(|address| UdpSocket::bind(address).is_ok()))
}

/// The host that other nodes use to reach this node.
pub(super) fn announced_host(
    config: &Config,
    own: Option<String>,
    seeds: &[NodeAddress],
) -> Result<String, MembershipError> {
    if !config.cluster_announce_ip.is_empty() {
        return Ok(config.cluster_announce_ip.clone());
    }
    let bound = || config.bind.iter().map(|address| address.ip).filter(|ip| !ip.is_unspecified());
    // On other machines, a loopback address would refer to those machines.
    let bound = bound().find(|ip| !ip.is_loopback()).or(bound().next());
    if let Some(host) = own.or(bound.map(|ip| ip.to_string())) {
        return Ok(host);
    }
    // The local address for a connection to a seed. Connecting a UDP socket sends nothing.
    let towards = seeds.iter().find_map(|seed| {
        let socket = UdpSocket::bind("0.0.0.0:0").or_else(|_| UdpSocket::bind("[::]:0")).ok()?;
        socket.connect((seed.host.as_str(), seed.port)).ok()?;
        Some(socket.local_addr().ok()?.ip().to_string())
    });
    towards.ok_or(MembershipError::UnknownAddress)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announced_ports_replace_those_of_their_kind() {
        for (tls_cluster, announced, (for_nodes, plain, tls)) in [
            (false, (0, 0), (1, 1, 2)),
            (false, (3, 0), (3, 3, 2)),
            (false, (3, 4), (3, 3, 4)),
            (true, (0, 0), (2, 1, 2)),
            (true, (3, 0), (3, 1, 3)),
            (true, (3, 4), (4, 3, 4)),
        ] {
            let mut config = Config::default();
            (config.port, config.tls_port, config.tls_cluster) = (1, 2, tls_cluster);
            (config.cluster_announce_port, config.cluster_announce_tls_port) = announced;
            assert_eq!(announced_ports(&config, 1), (for_nodes, Some(ClientPorts { plain: Some(plain), tls })));
        }
    }
}
