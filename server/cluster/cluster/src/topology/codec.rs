//! The binary encoding of changes and topologies: the entries and snapshots of the Raft log.

use super::abandonment::AbandonmentState;
use super::user_edits::EditLog;
use super::{
    ClientPorts, ClusterNode, FIELDS_BYTES_MAX, NAME_BYTES_MAX, NODES_MAX, NodeEndpoint, NodeFacts, PREFIX_BYTES_MAX,
    RULES_MAX, Shard, SlotMove, Topology, TopologyChange, USER_NAME_BYTES_MAX, USER_RULES_BYTES_MAX, read_users,
    write_users,
};
use crate::codec::{ByteReader, ByteWriter, DecodeError};
use crate::id::{Id, ShardId};
use crate::slot_ranges::SlotRanges;
use larder_wire::slot::{SLOTS, Slot};
use std::collections::BTreeSet;
use std::time::Duration;

/// The version in which changes and topologies are written.
const VERSION: u8 = 11;

// The versions that stored logs may have. Each is named by what the next one adds.
const VERSION_WITHOUT_MANUAL: u8 = 2;
const VERSION_WITHOUT_USERS: u8 = 3;
const VERSION_WITHOUT_TLS: u8 = 4;
const VERSION_WITHOUT_ABANDONMENT: u8 = 5;
const VERSION_WITHOUT_CONFIGURATIONS: u8 = 6;
const VERSION_WITHOUT_STOPS: u8 = 10;

const WRONG_SLOT: DecodeError = DecodeError::Invalid("invalid slot number");

/// Encodes a change.
pub fn encode_change(change: &TopologyChange) -> Vec<u8> {
    let mut to = ByteWriter::default();
    to.byte(VERSION);
    match change {
        TopologyChange::FoundCluster { cluster, first, replicas_wanted } => {
            to.byte(0).id(cluster).number(*first).byte(*replicas_wanted);
        }
        TopologyChange::Join { node, number, facts } => {
            to.byte(1).id(node).number(number.unwrap_or(0));
            write_facts(&mut to, facts);
        }
        TopologyChange::NewShard { primary, replicas } => {
            to.byte(2).id(primary).list(replicas.iter(), |to, id| {
                to.id(id);
            });
        }
        TopologyChange::EndShard { shard } => {
            to.byte(3).number(shard.0.into());
        }
        TopologyChange::Attach { shard, node } => {
            to.byte(4).number(shard.0.into()).id(node);
        }
        TopologyChange::Detach { shard, node } => {
            to.byte(5).number(shard.0.into()).id(node);
        }
        TopologyChange::SetInSync { shard, epoch, node, data_epoch, is_in } => {
            to.byte(6).number(shard.0.into()).number(*epoch).id(node).number(*data_epoch).flag(*is_in);
        }
        TopologyChange::Promote { shard, epoch, node, forced } => {
            to.byte(7).number(shard.0.into()).number(*epoch).id(node).flag(*forced);
        }
        TopologyChange::Assign { shard, slots } => write_ranges(to.byte(8).number(shard.0.into()), slots),
        TopologyChange::BeginMove { slots, to: shard } => write_ranges(to.byte(9).number(shard.0.into()), slots),
        TopologyChange::EndMove { slots, began, from_epoch, to_epoch } => {
            write_ranges(to.byte(10).number(*began).number(*from_epoch).number(*to_epoch), slots);
        }
        TopologyChange::CancelMove { slots } => write_ranges(to.byte(11), slots),
        TopologyChange::SetLeaving { node, is_leaving } => {
            to.byte(12).id(node).flag(*is_leaving);
        }
        TopologyChange::Forget { node, forced } => {
            to.byte(13).id(node).flag(*forced);
        }
        TopologyChange::SetReplicaCount(count) => {
            to.byte(14).byte(*count);
        }
        TopologyChange::DiscardData { node, data_epoch } => {
            to.byte(15).id(node).number(*data_epoch);
        }
        TopologyChange::SetRule { prefix, fields } => {
            to.byte(16).text(prefix).flag(fields.is_some());
            if let Some(fields) = fields {
                to.text(fields);
            }
        }
        TopologyChange::Meet { node, facts, slots } => {
            write_facts(to.byte(17).id(node), facts);
            write_ranges(&mut to, slots);
        }
        TopologyChange::PlaceSlots { slots, primary, may_move } => {
            write_ranges(to.byte(18).id(primary).flag(*may_move), slots);
        }
        TopologyChange::ReleaseSlots { slots } => write_ranges(to.byte(19), slots),
        TopologyChange::Replicate { node, primary } => {
            to.byte(20).id(node).id(primary);
        }
        TopologyChange::PlaceAutomatically => {
            to.byte(21);
        }
        TopologyChange::PlaceManually => {
            to.byte(22);
        }
        TopologyChange::SetUser { name, rules } => {
            to.byte(23).text(name).text(rules);
        }
        TopologyChange::SetAbandonDelay { node, incarnation, after } => {
            to.byte(24).id(node).number(*incarnation).number(after.as_millis() as u64);
        }
        TopologyChange::SuspendShard { shard, epoch } => {
            to.byte(25).number(shard.0.into()).number(*epoch);
        }
        TopologyChange::StopShard { shard, epoch, last } => {
            to.byte(29).number(shard.0.into()).number(*epoch).number(*last);
        }
        TopologyChange::AbandonShard { shard, epoch } => {
            to.byte(26).number(shard.0.into()).number(*epoch);
        }
        TopologyChange::ConfigureUsers { node, configured, edits, users_digest } => {
            write_users(to.byte(28).id(node), configured);
            write_users(&mut to, edits);
            to.number(*users_digest);
        }
    }
    to.0
}

/// Decodes a change.
///
/// # Errors
///
/// [`DecodeError`]
pub fn decode_change(bytes: &[u8]) -> Result<TopologyChange, DecodeError> {
    let from = &mut ByteReader::new(bytes);
    let version = check_version(from)?;
    let change = match from.byte()? {
        0 => TopologyChange::FoundCluster { cluster: from.id()?, first: from.number()?, replicas_wanted: from.byte()? },
        1 => {
            let (node, number) = (from.id()?, from.number()?);
            TopologyChange::Join { node, number: (number > 0).then_some(number), facts: read_facts(from, version)? }
        }
        2 => TopologyChange::NewShard { primary: from.id()?, replicas: from.list(NODES_MAX, ByteReader::id)? },
        3 => TopologyChange::EndShard { shard: read_shard(from)? },
        4 => TopologyChange::Attach { shard: read_shard(from)?, node: from.id()? },
        5 => TopologyChange::Detach { shard: read_shard(from)?, node: from.id()? },
        6 => {
            let (shard, epoch) = (read_shard(from)?, from.number()?);
            let (node, data_epoch) = (from.id()?, from.number()?);
            TopologyChange::SetInSync { shard, epoch, node, data_epoch, is_in: from.flag()? }
        }
        7 => {
            let (shard, epoch) = (read_shard(from)?, from.number()?);
            TopologyChange::Promote { shard, epoch, node: from.id()?, forced: from.flag()? }
        }
        8 => TopologyChange::Assign { shard: read_shard(from)?, slots: read_ranges(from)? },
        9 => {
            let to = read_shard(from)?;
            TopologyChange::BeginMove { slots: read_ranges(from)?, to }
        }
        10 => {
            let (began, from_epoch, to_epoch) = (from.number()?, from.number()?, from.number()?);
            TopologyChange::EndMove { slots: read_ranges(from)?, began, from_epoch, to_epoch }
        }
        11 => TopologyChange::CancelMove { slots: read_ranges(from)? },
        12 => TopologyChange::SetLeaving { node: from.id()?, is_leaving: from.flag()? },
        13 => TopologyChange::Forget { node: from.id()?, forced: from.flag()? },
        14 => TopologyChange::SetReplicaCount(from.byte()?),
        15 => TopologyChange::DiscardData { node: from.id()?, data_epoch: from.number()? },
        16 => {
            let prefix = from.text(PREFIX_BYTES_MAX)?;
            let is_there = from.flag()?;
            let fields = is_there.then(|| from.text(FIELDS_BYTES_MAX)).transpose()?;
            TopologyChange::SetRule { prefix, fields }
        }
        17 => TopologyChange::Meet { node: from.id()?, facts: read_facts(from, version)?, slots: read_ranges(from)? },
        18 => {
            let (primary, may_move) = (from.id()?, from.flag()?);
            TopologyChange::PlaceSlots { slots: read_ranges(from)?, primary, may_move }
        }
        19 => TopologyChange::ReleaseSlots { slots: read_ranges(from)? },
        20 => TopologyChange::Replicate { node: from.id()?, primary: from.id()? },
        21 => TopologyChange::PlaceAutomatically,
        22 => TopologyChange::PlaceManually,
        23 => {
            TopologyChange::SetUser { name: from.text(USER_NAME_BYTES_MAX)?, rules: from.text(USER_RULES_BYTES_MAX)? }
        }
        24 => {
            let (node, incarnation) = (from.id()?, from.number()?);
            TopologyChange::SetAbandonDelay { node, incarnation, after: Duration::from_millis(from.number()?) }
        }
        25 => TopologyChange::SuspendShard { shard: read_shard(from)?, epoch: from.number()? },
        26 => TopologyChange::AbandonShard { shard: read_shard(from)?, epoch: from.number()? },
        28 => TopologyChange::ConfigureUsers {
            node: from.id()?,
            configured: read_users(from)?,
            edits: read_users(from)?,
            users_digest: from.number()?,
        },
        29 => TopologyChange::StopShard { shard: read_shard(from)?, epoch: from.number()?, last: from.number()? },
        _ => return Err(DecodeError::Invalid("unknown type of change")),
    };
    from.end()?;
    Ok(change)
}

impl Topology {
    /// Encodes the whole topology.
    pub fn encode(&self) -> Vec<u8> {
        let mut to = ByteWriter::default();
        to.byte(VERSION);
        to.flag(self.cluster.is_some()).id(&self.cluster.unwrap_or(Id::new([0; 20])));
        to.number(self.epoch)
            .number(self.first_nodes)
            .byte(self.replicas_wanted)
            .number(self.next_node)
            .number(self.next_shard.into());
        to.list(self.nodes.iter(), |to, (id, node)| {
            to.id(id).number(node.number).flag(node.is_leaving).number(node.shard.map_or(0, |shard| shard.0.into()));
            to.number(node.data_epoch);
            write_facts(to, &node.facts);
        });
        to.list(self.shards.iter(), |to, (id, shard)| {
            to.number(id.0.into()).number(shard.epoch).id(&shard.primary);
            for members in [&shard.replicas, &shard.in_sync, &shard.eligible, &shard.quorum_members] {
                to.list(members.iter(), |to, id| {
                    to.id(id);
                });
            }
        });
        for run in self.slots.owners().chunk_by(|a, b| a == b) {
            to.number(run.len() as u64).number(run[0].map_or(0, |shard| shard.0.into()));
        }
        to.list(self.moves.iter(), |to, (slot, slot_move)| {
            to.number(slot.number().into())
                .number(slot_move.from.0.into())
                .number(slot_move.to.0.into())
                .number(slot_move.began);
        });
        to.list(self.rules.iter(), |to, (prefix, fields)| {
            to.text(prefix).text(fields);
        });
        write_ranges(to.number(self.released_at), &self.manual_slots);
        let manual: Vec<&Id> = self.nodes.iter().filter(|(_, node)| node.is_manual).map(|(id, _)| id).collect();
        to.list(manual.into_iter(), |to, id| {
            to.id(id);
        });
        write_users(&mut to, &self.users);
        self.abandonment.write(&mut to);
        to.list(self.user_configurations.iter(), |to, (users, nodes)| {
            write_users(to, users);
            to.list(nodes.iter(), |to, (id, position)| {
                to.id(id).number(*position);
            });
        });
        self.edit_log.write(&mut to);
        to.number(self.given_up_at);
        for shard in self.shards.values() {
            to.flag(shard.stopped_in.is_some()).number(shard.stopped_in.unwrap_or(0));
        }
        to.0
    }

    /// Decodes the output of [`Topology::encode`].
    ///
    /// # Errors
    ///
    /// [`DecodeError`]
    pub fn decode(bytes: &[u8]) -> Result<Topology, DecodeError> {
        let from = &mut ByteReader::new(bytes);
        let version = check_version(from)?;
        let (is_founded, cluster) = (from.flag()?, from.id()?);
        let mut topology = Topology {
            cluster: is_founded.then_some(cluster),
            epoch: from.number()?,
            first_nodes: from.number()?,
            replicas_wanted: from.byte()?,
            next_node: from.number()?,
            next_shard: from.small()?,
            ..Topology::default()
        };
        topology.nodes = from.list(NODES_MAX, |from| read_node(from, version))?.into_iter().collect();
        topology.shards = from.list(NODES_MAX, read_shard_with_members)?.into_iter().collect();
        let mut slots = Slot::all();
        while slots.len() > 0 {
            let run: usize = from.small()?;
            let owner = read_owner(from)?;
            let is_known = owner.is_none_or(|owner| topology.shards.contains_key(&owner));
            if run == 0 || run > slots.len() || !is_known {
                return Err(DecodeError::Invalid("the owners of the slots are invalid"));
            }
            slots.by_ref().take(run).for_each(|slot| topology.slots.set(slot, owner));
        }
        let moves = from.list(SLOTS as usize, |from| {
            let slot = read_slot(from)?;
            Ok((slot, SlotMove { from: read_shard(from)?, to: read_shard(from)?, began: from.number()? }))
        });
        topology.moves = moves?.into_iter().collect();
        let rules = from.list(RULES_MAX, |from| Ok((from.text(PREFIX_BYTES_MAX)?, from.text(FIELDS_BYTES_MAX)?)));
        topology.rules = rules?.into_iter().collect();
        if version > VERSION_WITHOUT_MANUAL {
            topology.released_at = from.number()?;
            topology.manual_slots = read_ranges(from)?;
            for id in from.list(NODES_MAX, ByteReader::id)? {
                topology.nodes.get_mut(&id).ok_or(DecodeError::Invalid("unknown node"))?.is_manual = true;
            }
        }
        if version > VERSION_WITHOUT_USERS {
            topology.users = read_users(from)?;
        }
        if version > VERSION_WITHOUT_ABANDONMENT {
            topology.abandonment = AbandonmentState::read(from)?;
        }
        if version > VERSION_WITHOUT_CONFIGURATIONS {
            let configurations = from.list(NODES_MAX, |from| {
                let users = read_users(from)?;
                let nodes = from.list(NODES_MAX, |from| Ok((from.id()?, from.number()?)));
                Ok((users, nodes?.into_iter().collect()))
            });
            topology.user_configurations = configurations?.into_iter().collect();
            topology.edit_log = EditLog::read(from)?;
        }
        if version > VERSION_WITHOUT_STOPS {
            topology.given_up_at = from.number()?;
            for shard in topology.shards.values_mut() {
                shard.stopped_in = from.flag()?.then_some(from.number()?);
            }
        }
        from.end()?;
        Ok(topology)
    }
}

fn check_version(from: &mut ByteReader<'_>) -> Result<u8, DecodeError> {
    match from.byte()? {
        version @ (VERSION_WITHOUT_MANUAL..=VERSION_WITHOUT_CONFIGURATIONS | VERSION_WITHOUT_STOPS | VERSION) => {
            Ok(version)
        }
        found => Err(DecodeError::Version { found, known: VERSION }),
    }
}

fn write_facts(to: &mut ByteWriter, facts: &NodeFacts) {
    let NodeFacts { address, incarnation, is_witness, weight, zone, client_ports } = facts;
    to.text(&address.host).number(address.port.into()).number(address.bus_port.into());
    to.number(*incarnation).flag(*is_witness).number((*weight).into()).text(zone);
    let (plain, tls) = client_ports.map_or((0, 0), |ports| (ports.plain.unwrap_or(0), ports.tls));
    to.number(plain.into()).number(tls.into());
}

fn read_facts(from: &mut ByteReader<'_>, version: u8) -> Result<NodeFacts, DecodeError> {
    let address = NodeEndpoint { host: from.text(NAME_BYTES_MAX)?, port: from.small()?, bus_port: from.small()? };
    let (incarnation, is_witness, weight) = (from.number()?, from.flag()?, from.small()?);
    let zone = from.text(NAME_BYTES_MAX)?;
    let (plain, tls) = if version > VERSION_WITHOUT_TLS { (from.small()?, from.small()?) } else { (0, 0) };
    let client_ports = (tls > 0).then_some(ClientPorts { plain: (plain > 0).then_some(plain), tls });
    Ok(NodeFacts { address, incarnation, is_witness, weight, zone, client_ports })
}

fn read_node(from: &mut ByteReader<'_>, version: u8) -> Result<(Id, ClusterNode), DecodeError> {
    let (id, number, is_leaving, shard) = (from.id()?, from.number()?, from.flag()?, read_owner(from)?);
    let data_epoch = from.number()?;
    let facts = read_facts(from, version)?;
    Ok((id, ClusterNode { number, facts, is_leaving, is_manual: false, shard, data_epoch }))
}

fn read_shard_with_members(from: &mut ByteReader<'_>) -> Result<(ShardId, Shard), DecodeError> {
    let (id, epoch, primary) = (read_shard(from)?, from.number()?, from.id()?);
    let mut members = || Ok::<BTreeSet<Id>, DecodeError>(from.list(NODES_MAX, ByteReader::id)?.into_iter().collect());
    Ok((
        id,
        Shard {
            primary,
            epoch,
            replicas: members()?,
            in_sync: members()?,
            eligible: members()?,
            quorum_members: members()?,
            stopped_in: None,
        },
    ))
}

fn read_shard(from: &mut ByteReader<'_>) -> Result<ShardId, DecodeError> {
    read_owner(from)?.ok_or(DecodeError::Invalid("there is no shard 0"))
}

/// Reads a shard; 0 stands for none.
fn read_owner(from: &mut ByteReader<'_>) -> Result<Option<ShardId>, DecodeError> {
    let number = from.small()?;
    Ok((number > 0).then_some(ShardId(number)))
}

fn read_slot(from: &mut ByteReader<'_>) -> Result<Slot, DecodeError> {
    Slot::new(from.small()?).ok_or(WRONG_SLOT)
}

fn write_ranges(to: &mut ByteWriter, ranges: &SlotRanges) {
    to.list(ranges.runs().iter(), |to, (first, last)| {
        to.number(first.number().into()).number(last.number().into());
    });
}

fn read_ranges(from: &mut ByteReader<'_>) -> Result<SlotRanges, DecodeError> {
    let runs = from.list(SLOTS as usize, |from| Ok((from.small()?, from.small()?)))?;
    SlotRanges::checked(&runs).ok_or(WRONG_SLOT)
}
