//! The read-only subcommands of `CLUSTER`, such as `SLOTS`, `SHARDS`, `NODES` and `INFO`.

use super::slot_placement::await_moves;
use super::{Args, Ctx, DISABLED, Done, ErrorReply, Outcome, REPLIED, Reply, Wait, view};
use larder_cluster::id::{Id, ShardId};
use larder_cluster::topology::{ClusterNode, NodeEndpoint, Shard};
use larder_engine::Engine;
use larder_engine::cluster::{Availability, ClusterView, Health, PeerStatuses, SlotMark, SlotRange};
use larder_operations::topology;
use larder_wire::slot::SLOTS;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The topology together with the health of its nodes.
struct ClusterStatus<'a> {
    node: &'a Engine,
    view: Arc<ClusterView>,
    peers: Arc<PeerStatuses>,
    /// Whether the client that asks uses TLS.
    uses_tls: bool,
}

impl<'a> ClusterStatus<'a> {
    fn new(cx: &Ctx<'a>) -> Result<ClusterStatus<'a>, ErrorReply> {
        Ok(ClusterStatus { uses_tls: cx.session.client.uses_tls(), ..ClusterStatus::of(cx.engine, view(cx)?) })
    }

    fn of(node: &'a Engine, view: Arc<ClusterView>) -> ClusterStatus<'a> {
        ClusterStatus { node, view, peers: node.cluster.peers(), uses_tls: false }
    }

    fn health(&self, id: Id) -> Health {
        match self.peers.get(&id) {
            _ if id == self.view.me && self.node.loading.is_on() => Health::Loading,
            Some(peer) if id != self.view.me => peer.health,
            _ => Health::Online,
        }
    }

    /// Like [`ClusterStatus::health`]. A replica counts as loading until it has the data of its shard.
    fn health_for_reads(&self, id: Id) -> Health {
        let topology = &self.view.topology;
        let shard = topology.node(id).and_then(|node| topology.shard(node.shard?));
        let lacks_data = shard.is_some_and(|shard| shard.primary != id && !shard.has_complete_copy(id));
        match self.health(id) {
            Health::Online | Health::Suspected if lacks_data => Health::Loading,
            health => health,
        }
    }

    fn offset(&self, id: Id) -> u64 {
        if id == self.view.me {
            return self.node.replication.offset();
        }
        self.peers.get(&id).map_or(0, |peer| peer.offset)
    }

    /// The members of a shard that clients can use: the primary, and the replicas that are up to date.
    fn reachable(&self, shard: &Shard) -> impl Iterator<Item = Id> {
        let replicas =
            shard.replicas.iter().filter(|id| !matches!(self.health_for_reads(**id), Health::Failed | Health::Loading));
        std::iter::once(shard.primary).chain(replicas.copied())
    }
}

/// A node's host name, unless it is announced by IP address. Clients should prefer the name.
fn hostname(address: &NodeEndpoint) -> Option<&str> {
    let is_address = address.host.is_empty() || address.host.parse::<IpAddr>().is_ok();
    (!is_address).then_some(&address.host)
}

/// How often `CLUSTER NODES` checks whether slots have arrived.
const MOVES_POLL_MS: u64 = 5;

/// For how long `CLUSTER INFO` shows that a shard had no room for slots. The move is tried again within this time.
const MOVE_REFUSAL_SHOWN: Duration = Duration::from_secs(60);

/// Redis's placeholder for the IP address of a node that is known only by name.
const UNKNOWN: &str = "";

/// Libraries that have no setting for clusters. They ask each server for its topology, and take a reply for a cluster.
const PROBING_LIBRARIES: [&[u8]; 3] = [b"rueidis", b"valkey", b"SE.Redis"];

/// Notes that a client asks for the topology.
///
/// # Errors
///
/// That of a standalone server, if the reply would lead a library away from `forward-port`.
fn begin_discovery(cx: &mut Ctx<'_>) -> Result<(), ErrorReply> {
    if cx.session.is_on_forward_port(cx.engine) && PROBING_LIBRARIES.contains(&&cx.session.client.names().library[..]) {
        return Err(DISABLED);
    }
    cx.session.cluster.has_read_topology = true;
    Ok(())
}

/// `CLUSTER SLOTS`.
///
/// The reply is cached. Clients request it often, after a change all at once, and it may have thousands of ranges.
pub fn slots(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    begin_discovery(cx)?;
    let view = view(cx)?;
    let protocol = cx.reply.protocol();
    if cx.engine.loading.is_on() {
        // A loading node is left out of its shard. No event marks the end of loading, so the reply must not be cached.
        write_slots(&ClusterStatus::new(cx)?, cx.reply);
        return REPLIED;
    }
    let (node, uses_tls) = (cx.engine, cx.session.client.uses_tls());
    let written = node.cluster.cached_slots_reply(protocol, uses_tls, || {
        let mut reply = Reply::default();
        reply.set_protocol(protocol);
        write_slots(&ClusterStatus { node, view, peers: node.cluster.peers(), uses_tls }, &mut reply);
        reply.out
    });
    cx.reply.out.extend_from_slice(&written);
    REPLIED
}

fn write_slots(status: &ClusterStatus<'_>, reply: &mut Reply) {
    let topology = &status.view.topology;
    reply.array(status.view.slot_ranges().len());
    for SlotRange { first, last, shard } in status.view.slot_ranges() {
        let members: Vec<Id> = topology.shard(*shard).map_or_else(Vec::new, |shard| status.reachable(shard).collect());
        reply.array(2 + members.len());
        reply.int((*first).into());
        reply.int((*last).into());
        for id in members {
            let Some(node) = topology.node(id) else { continue };
            let address = &node.facts.address;
            reply.array(4);
            reply.text(&address.host);
            reply.int(node.facts.client_port(status.uses_tls).into());
            reply.text(&id.to_string());
            if hostname(address).is_some() {
                reply.map(1);
                reply.text("ip");
                reply.text(UNKNOWN);
            } else {
                reply.map(0);
            }
        }
    }
}

/// `CLUSTER SHARDS`. A node without a shard is listed as a shard without slots, as in Redis. Witnesses are left out, as
/// they do not serve clients.
pub fn shards(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    begin_discovery(cx)?;
    let status = ClusterStatus::new(cx)?;
    let topology = &status.view.topology;
    let spare = || topology.nodes().iter().filter(|(_, node)| node.shard.is_none() && !node.facts.is_witness);
    cx.reply.array(topology.shards().len() + spare().count());
    for (id, shard) in topology.shards() {
        reply_shard(&status, cx.reply, Some(*id), &shard.members().collect::<Vec<_>>());
    }
    spare().for_each(|(id, _)| reply_shard(&status, cx.reply, None, &[*id]));
    REPLIED
}

fn reply_shard(status: &ClusterStatus<'_>, reply: &mut Reply, shard: Option<ShardId>, members: &[Id]) {
    let runs: Vec<&SlotRange> = status.view.slot_ranges().iter().filter(|run| Some(run.shard) == shard).collect();
    reply.map(2);
    reply.text("slots");
    reply.array(2 * runs.len());
    runs.iter().flat_map(|run| [run.first, run.last]).for_each(|slot| reply.int(slot.into()));
    reply.text("nodes");
    reply.array(members.len());
    for (at, id) in members.iter().enumerate() {
        let Some(node) = status.view.topology.node(*id) else { continue };
        reply_member(status, reply, *id, node, at == 0);
    }
}

fn reply_member(status: &ClusterStatus<'_>, reply: &mut Reply, id: Id, node: &ClusterNode, is_primary: bool) {
    let address = &node.facts.address;
    let hostname = hostname(address);
    let texts = |reply: &mut Reply, name: &str, text: &str| {
        reply.text(name);
        reply.text(text);
    };
    let (plain, tls) =
        node.facts.client_ports.map_or((Some(address.port), None), |ports| (ports.plain, Some(ports.tls)));
    let ports = [("port", plain), ("tls-port", tls)].into_iter().filter_map(|(name, port)| Some((name, port?)));
    reply.map(6 + ports.clone().count() + usize::from(hostname.is_some()));
    texts(reply, "id", &id.to_string());
    for (name, port) in ports {
        reply.text(name);
        reply.int(port.into());
    }
    texts(reply, "ip", if hostname.is_some() { UNKNOWN } else { &address.host });
    texts(reply, "endpoint", &address.host);
    if let Some(hostname) = hostname {
        texts(reply, "hostname", hostname);
    }
    texts(reply, "role", if is_primary { "master" } else { "replica" });
    reply.text("replication-offset");
    reply.int(status.offset(id) as i64);
    let health = match status.health_for_reads(id) {
        Health::Online | Health::Suspected => "online",
        Health::Loading => "loading",
        Health::Failed => "fail",
    };
    texts(reply, "health", health);
}

/// `CLUSTER NODES`.
///
/// `redis-cli --cluster create` only works with nodes that have no slots. So a node that would give its slots up does not show
/// them to it. It is known by its first requests: `INFO`, then this one, without a name of the client or its library.
pub fn nodes(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let is_assembling = cx.session.cluster.has_read_info
        && !cx.session.cluster.has_read_topology
        && cx.session.client.names().is_empty();
    begin_discovery(cx)?;
    let view = view(cx)?;
    if !await_moves(cx, &view) {
        return Ok(Done::Wait(Wait::RetryAt(cx.engine.clock.steady_ms() + MOVES_POLL_MS)));
    }
    let status = ClusterStatus::new(cx)?;
    let shows_slots = !is_assembling || !topology::gives_slots_up(cx.engine, &view.topology);
    let mut text = String::new();
    let nodes = status.view.topology.nodes();
    if !nodes.contains_key(&status.view.me) {
        // It has not joined yet, and knows only itself.
        let (id, port) = (
            status.view.me,
            if status.uses_tls { status.node.settings.tls_port() } else { status.node.ports.announced() },
        );
        let _ = writeln!(text, "{id} :{port}@{} myself,master - 0 0 0 connected", u32::from(port) + 10_000);
    }
    for (id, node) in nodes {
        push_node_line(&status, *id, node, shows_slots, &mut text);
        text.push('\n');
    }
    cx.reply.verbatim(&text);
    REPLIED
}

/// Appends a node's line in `CLUSTER NODES`, without the line break.
///
/// Redis omits the address of a node that is known only by name, so clients that read it from this line cannot connect.
/// Here the name takes its place.
fn push_node_line(status: &ClusterStatus<'_>, id: Id, node: &ClusterNode, shows_slots: bool, text: &mut String) {
    let NodeEndpoint { host, bus_port, .. } = &node.facts.address;
    let port = node.facts.client_port(status.uses_tls);
    let shard = node.shard.and_then(|shard| status.view.topology.shard(shard));
    let (health, is_me) = (status.health(id), id == status.view.me);
    let _ = write!(text, "{id} {host}:{port}@{bus_port}");
    if let Some(hostname) = hostname(&node.facts.address) {
        let _ = write!(text, ",{hostname}");
    }
    text.push_str(if is_me { " myself," } else { " " });
    let primary = shard.map(|shard| shard.primary).filter(|primary| *primary != id);
    text.push_str(if primary.is_some() { "slave" } else { "master" });
    text.push_str(match health {
        Health::Suspected => ",fail?",
        Health::Failed => ",fail",
        Health::Online | Health::Loading => "",
    });
    match primary {
        Some(primary) => {
            let _ = write!(text, " {primary}");
        }
        None => text.push_str(" -"),
    }
    // For an unreachable node, the last ping is reported as sent when the node was last seen.
    let last_seen_ms = status.peers.get(&id).filter(|_| !is_me).map_or(0, |peer| peer.last_seen_ms);
    let ping_sent_ms = if health.is_up() { 0 } else { last_seen_ms };
    let epoch = shard.map_or(0, |shard| shard.epoch);
    let link = if health.is_up() { "connected" } else { "disconnected" };
    let _ = write!(text, " {ping_sent_ms} {last_seen_ms} {epoch} {link}");
    if primary.is_none() && shows_slots {
        push_slots(status, node, is_me, text);
    }
}

/// Appends the slots of a primary and, for this node, those that are migrating or being imported.
fn push_slots(status: &ClusterStatus<'_>, node: &ClusterNode, is_me: bool, text: &mut String) {
    let Some(shard) = node.shard else { return };
    for SlotRange { first, last, .. } in status.view.slot_ranges().iter().filter(|run| run.shard == shard) {
        let _ = if first == last { write!(text, " {first}") } else { write!(text, " {first}-{last}") };
    }
    let topology = &status.view.topology;
    let primary = |shard: ShardId| topology.shard(shard).map(|shard| shard.primary);
    if !is_me {
        return;
    }
    for (slot, mark) in status.node.cluster.slot_marks() {
        let _ = match mark {
            _ if topology.moves().contains_key(&slot) => Ok(()),
            SlotMark::Migrating(target) => write!(text, " [{slot}->-{target}]"),
            SlotMark::Importing(source) => write!(text, " [{slot}-<-{source}]"),
        };
    }
    for (slot, a) in topology.moves() {
        let _ = match (primary(a.from), primary(a.to)) {
            (_, Some(target)) if a.from == shard => write!(text, " [{slot}->-{target}]"),
            (Some(source), _) if a.to == shard => write!(text, " [{slot}-<-{source}]"),
            _ => Ok(()),
        };
    }
}

/// `CLUSTER REPLICAS`.
pub fn replicas(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let status = ClusterStatus::new(cx)?;
    let (id, node) = find_node(&status.view, args.word()?)?;
    let topology = &status.view.topology;
    if node.shard.is_some() && !topology.is_primary(id) {
        return Err(ErrorReply::text("ERR The specified node is not a master"));
    }
    let shard = node.shard.and_then(|shard| topology.shard(shard));
    let lines: Vec<String> = shard
        .into_iter()
        .flat_map(|shard| &shard.replicas)
        .filter_map(|id| {
            let mut text = String::new();
            push_node_line(&status, *id, topology.node(*id)?, true, &mut text);
            Some(text)
        })
        .collect();
    cx.reply.array(lines.len());
    lines.iter().for_each(|line| cx.reply.text(line));
    REPLIED
}

/// `CLUSTER COUNT-FAILURE-REPORTS`. It counts only this node's report, as those of others are not collected.
pub fn count_failure_reports(cx: &mut Ctx<'_>, args: &mut Args<'_>) -> Outcome {
    let status = ClusterStatus::new(cx)?;
    let (id, _) = find_node(&status.view, args.word()?)?;
    cx.reply.int(i64::from(!status.health(id).is_up()));
    REPLIED
}

/// The node with the id that a word contains.
pub fn find_node<'a>(view: &'a ClusterView, word: &[u8]) -> Result<(Id, &'a ClusterNode), ErrorReply> {
    let id = std::str::from_utf8(word).ok().and_then(|text| text.parse::<Id>().ok());
    let found = id.and_then(|id| Some((id, view.topology.node(id)?)));
    found.ok_or_else(|| ErrorReply::Bytes([b"ERR Unknown node ", word].concat()))
}

/// `CLUSTER INFO`.
pub fn info(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let text = cluster_info_text(cx.engine, view(cx)?);
    cx.reply.verbatim(&text);
    REPLIED
}

/// The text of `CLUSTER INFO`.
pub fn cluster_info_text(engine: &Engine, view: Arc<ClusterView>) -> String {
    let status = ClusterStatus::of(engine, view);
    let topology = &status.view.topology;
    let availability = Availability::of(&engine.cluster, &status.view);
    let unserved = availability.unserved_shards();
    let (mut assigned, mut suspected, mut failed) = (0u64, 0u64, 0u64);
    for SlotRange { first, last, shard } in status.view.slot_ranges() {
        let slots = u64::from(last - first) + 1;
        assigned += slots;
        if unserved.contains(shard) {
            failed += slots;
        } else if topology.shard(*shard).is_some_and(|shard| status.health(shard.primary) == Health::Suspected) {
            suspected += slots;
        }
    }
    // A primary without its lease reports a failure, so that clients try another node.
    let may_serve = !status.view.is_outdated && (!status.view.is_primary || engine.cluster.holds_lease(&status.view));
    // Right after the start, a missing report does not mean that a primary is healthy.
    let is_known = |id: Id| id == status.view.me || status.offset(id) > 0;
    let knows_all = engine.cluster.knows_health() || topology.shards().values().all(|shard| is_known(shard.primary));
    let is_ok = assigned == u64::from(SLOTS) && failed == 0 && may_serve && knows_all;
    let owners: BTreeSet<ShardId> = status.view.slot_ranges().iter().map(|range| range.shard).collect();
    let fields = [
        ("cluster_slots_assigned", assigned),
        ("cluster_slots_ok", assigned - suspected - failed),
        ("cluster_slots_pfail", suspected),
        ("cluster_slots_fail", failed),
        ("cluster_known_nodes", topology.nodes().len().max(1) as u64),
        ("cluster_size", owners.len() as u64),
        ("cluster_current_epoch", topology.epoch()),
        ("cluster_my_epoch", status.view.own_shard().map_or(0, |shard| shard.epoch)),
        ("cluster_stats_messages_sent", engine.cluster.bus.messages_sent.load(Relaxed)),
        ("cluster_stats_messages_received", engine.cluster.bus.messages_received.load(Relaxed)),
        ("total_cluster_links_buffer_limit_exceeded", 0),
        ("cluster_voters", availability.control.voters.len() as u64),
        ("cluster_voters_reachable", availability.reachable_voters() as u64),
    ];
    let mut text = format!("cluster_state:{}\r\n", if is_ok { "ok" } else { "fail" });
    fields.iter().for_each(|(name, value)| {
        let _ = write!(text, "{name}:{value}\r\n");
    });
    let leader = availability.control.leader().map_or_else(|| "none".to_owned(), |id| id.to_string());
    let _ = write!(text, "cluster_leader:{leader}\r\ncluster_my_state:{}\r\n", availability.own_state().name());
    if let Some(refusal) = engine.cluster.move_refusal(MOVE_REFUSAL_SHOWN) {
        let _ = write!(text, "cluster_move_refused:{refusal}\r\n");
    }
    text
}

/// `CLUSTER LINKS`. Nodes link only to those that they have messages for. Buffers are not measured.
pub fn links(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    view(cx)?;
    let links = cx.engine.cluster.bus.links.lock().clone();
    cx.reply.array(links.len());
    for link in links.values() {
        cx.reply.map(6);
        let direction = if link.is_incoming { "from" } else { "to" };
        for (name, text) in [("direction", direction), ("node", &link.node.to_string())] {
            cx.reply.text(name);
            cx.reply.text(text);
        }
        cx.reply.text("create-time");
        cx.reply.int(link.opened_ms as i64);
        cx.reply.text("events");
        cx.reply.text("r");
        for name in ["send-buffer-allocated", "send-buffer-used"] {
            cx.reply.text(name);
            cx.reply.int(0);
        }
    }
    REPLIED
}

/// `CLUSTER MYID`.
pub fn my_id(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let me = view(cx)?.me;
    cx.reply.text(&me.to_string());
    REPLIED
}

/// `CLUSTER MYSHARDID`.
pub fn my_shard_id(cx: &mut Ctx<'_>, _: &mut Args<'_>) -> Outcome {
    let view = view(cx)?;
    let name = match (view.topology.cluster(), view.shard) {
        (Some(cluster), Some(shard)) => shard_name(cluster, shard),
        // Outside a shard the node's own id serves as the shard's.
        _ => view.me.to_string(),
    };
    cx.reply.text(&name);
    REPLIED
}

/// The id of a shard for clients, equal on all nodes: 32 digits of the cluster's id and 8 of the shard's number.
pub fn shard_name(cluster: Id, shard: ShardId) -> String {
    let mut name = cluster.to_string();
    name.truncate(32);
    let _ = write!(name, "{:08x}", shard.0);
    name
}
