//! The messages on the cluster bus and their encoding.

use super::FRAME_BYTES_MAX;
use crate::announced_ports::{AnnouncedPorts, PortPair};
use crate::codec::{ByteReader, ByteWriter, DecodeError};
use crate::control_plane::HealthSummary;
use crate::id::{Id, ShardId};
use crate::join_request::{JoinRequest, NodeProfile};
use crate::meeting::Invitation;
use crate::node_state::{CopyPosition, NodeState, StopIntent};
use crate::orchestrator::{NodeReport, ReportReply, StopImpact};
use crate::shard_lease::{LeaseMessage, PrimaryContact, Promise, PromiseRequest, QuietShards};
use crate::topology::{NAME_BYTES_MAX, NODES_MAX, TopologyChange, decode_change, encode_change};
use std::time::Duration;

/// The maximum length of an error text.
const REASON_BYTES_MAX: usize = 4096;

/// Stands for no cluster.
const NO_ID: Id = Id::new([0; 20]);

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Message {
    /// A Raft message for [`Consensus::receive`](crate::consensus::Consensus::receive).
    Raft(Vec<u8>),
    /// A report to the leader. `sent_us` is the time on the sender's clock, in microseconds.
    Report { sent_us: u64, report: NodeReport },
    /// The leader's reply to a report. It repeats the report's `sent_us`.
    ReportReply { sent_us: u64, reply: ReportReply },
    /// A request to propose a change. The outcome repeats its number.
    Propose { number: u64, change: TopologyChange },
    /// The outcome of [`Message::Propose`] or [`Message::FailOver`].
    ChangeOutcome { number: u64, outcome: ChangeOutcome },
    /// The health of all nodes, from the leader.
    Health(HealthSummary),
    /// A request to promote this replica, either once it has all writes or `forced`.
    FailOver { number: u64, node: Id, forced: bool },
    /// An invitation. The receiver replies with [`Message::ChangeOutcome`]: `Applied` if it will join.
    Invite { number: u64, invitation: Invitation },
    /// A message for [`ShardLeases::receive`](crate::shard_lease::ShardLeases::receive).
    Lease(LeaseMessage),
    /// A voter's report to the leader, for `cluster-abandon-after`.
    QuietShards(QuietShards),
    /// The settings that a joining node inherits, as text. Only a node that has asked for them gets them.
    Policies(String),
    /// The sender's ports. The receiver of a request replies with its own.
    Ports { ports: AnnouncedPorts, is_request: bool },
    /// The sender asks to become a member. The receiver replies with [`Message::ChangeOutcome`].
    Join(Box<JoinRequest>),
    /// The sender has refused the node with this address for clients.
    JoinRefused { address: String, reason: String },
    /// The settings of a node with data. A witness admits nodes by them, since its own say nothing about the data.
    Profile { profile: NodeProfile, policies: String },
}

/// The outcome of a request for a change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ChangeOutcome {
    /// The change was applied at this index of the log.
    Applied(u64),
    /// The node is a member of the cluster, with this number.
    Joined { number: u64 },
    /// The change was rejected, for this reason.
    Refused(String),
    /// The receiver is not the leader. This node may be.
    NotLeader(Option<Id>),
    /// The leader was lost before the outcome was known. The change may have been applied or not.
    Unknown,
}

/// Encodes a message for [`FrameWriter::push`](super::FrameWriter::push).
pub fn encode(message: &Message) -> Vec<u8> {
    let mut to = ByteWriter::default();
    match message {
        Message::Raft(bytes) => {
            to.byte(0);
            to.0.extend_from_slice(bytes);
        }
        Message::Report { sent_us, report } => {
            let NodeReport { node, incarnation, epoch, contact, state } = report;
            to.byte(1).number(*sent_us).id(node).number(*incarnation).number(*epoch);
            to.number(contact.silence.as_micros() as u64).flag(contact.is_known);
            write_state(&mut to, state);
        }
        Message::Lease(LeaseMessage::Request(request)) => write_request(to.byte(11), request),
        Message::Lease(LeaseMessage::Reply(request, promise)) => {
            write_request(to.byte(12), request);
            to.flag(promise.is_some());
            if let Some(Promise { voters, is_rested, is_registered }) = promise {
                to.number(*voters).flag(*is_rested).flag(*is_registered);
            }
        }
        Message::Lease(LeaseMessage::Release { shard, epoch }) => {
            to.byte(13).number(shard.0.into()).number(*epoch);
        }
        Message::QuietShards(QuietShards { voters, shards }) => {
            to.byte(14).list(voters.iter(), |to, number| {
                to.number(*number);
            });
            to.list(shards.iter(), |to, (shard, epoch)| {
                to.number(shard.0.into()).number(*epoch);
            });
        }
        Message::ReportReply { sent_us, reply } => {
            to.byte(2).number(*sent_us).flag(reply.hand_over_to.is_some());
            if let Some(id) = &reply.hand_over_to {
                to.id(id);
            }
            to.flag(reply.impact.is_some());
            if let Some(StopImpact { is_last_copy, is_vote_needed, is_replacement_coming, is_vacating }) = reply.impact
            {
                to.flag(is_last_copy).flag(is_vote_needed).flag(is_replacement_coming).flag(is_vacating);
            }
        }
        Message::Propose { number, change } => {
            to.byte(3).number(*number);
            to.0.extend_from_slice(&encode_change(change));
        }
        Message::ChangeOutcome { number, outcome } => {
            to.byte(4).number(*number);
            match outcome {
                ChangeOutcome::Applied(index) => to.byte(0).number(*index),
                ChangeOutcome::Refused(reason) => {
                    let end = (0..=REASON_BYTES_MAX.min(reason.len())).rev().find(|end| reason.is_char_boundary(*end));
                    to.byte(1).text(&reason[..end.unwrap_or(0)])
                }
                ChangeOutcome::NotLeader(None) => to.byte(2),
                ChangeOutcome::NotLeader(Some(id)) => to.byte(3).id(id),
                ChangeOutcome::Unknown => to.byte(4),
                ChangeOutcome::Joined { number } => to.byte(5).number(*number),
            };
        }
        Message::FailOver { number, node, forced } => {
            to.byte(6).number(*number).id(node).flag(*forced);
        }
        Message::Policies(text) => {
            to.byte(16).text(text);
        }
        Message::Ports { ports, is_request } => write_ports(to.byte(18).flag(*is_request), ports),
        Message::Join(request) => request.write(to.byte(19)),
        Message::JoinRefused { address, reason } => {
            to.byte(20).text(address).text(reason);
        }
        Message::Profile { profile, policies } => profile.write(to.byte(21).text(policies)),
        Message::Invite { number, invitation: Invitation { cluster, former, sender_stays, host, bus_port } } => {
            to.byte(9).number(*number).id(cluster).id(&former.unwrap_or(NO_ID)).flag(*sender_stays);
            to.text(host).number((*bus_port).into());
        }
        Message::Health(HealthSummary { silent, offsets, other_version }) => {
            to.byte(5).list(silent.iter(), |to, id| {
                to.id(id);
            });
            to.list(offsets.iter(), |to, (id, offset)| {
                to.id(id).number(*offset);
            });
            to.list(other_version.iter(), |to, id| {
                to.id(id);
            });
        }
    }
    debug_assert!(to.0.len() <= FRAME_BYTES_MAX);
    to.0
}

/// Decodes a message.
///
/// # Errors
///
/// [`DecodeError`]
pub fn decode(bytes: &[u8]) -> Result<Message, DecodeError> {
    let (&kind, rest) = bytes.split_first().ok_or(DecodeError::Short)?;
    if kind == 0 {
        return Ok(Message::Raft(rest.to_vec()));
    }
    let from = &mut ByteReader::new(rest);
    let message = match kind {
        1 => {
            let (sent_us, node, incarnation) = (from.number()?, from.id()?, from.number()?);
            let epoch = from.number()?;
            let contact = PrimaryContact { silence: Duration::from_micros(from.number()?), is_known: from.flag()? };
            let report = NodeReport { node, incarnation, epoch, contact, state: read_state(from)? };
            Message::Report { sent_us, report }
        }
        11 => Message::Lease(LeaseMessage::Request(read_request(from)?)),
        12 => {
            let request = read_request(from)?;
            let promise = match from.flag()? {
                true => Some(Promise { voters: from.number()?, is_rested: from.flag()?, is_registered: from.flag()? }),
                false => None,
            };
            Message::Lease(LeaseMessage::Reply(request, promise))
        }
        13 => Message::Lease(LeaseMessage::Release { shard: ShardId(from.small()?), epoch: from.number()? }),
        14 => Message::QuietShards(QuietShards {
            voters: from.list(NODES_MAX, ByteReader::number)?.into_iter().collect(),
            shards: from.list(NODES_MAX, |from| Ok((ShardId(from.small()?), from.number()?)))?.into_iter().collect(),
        }),
        2 => {
            let sent_us = from.number()?;
            let hand_over_to = if from.flag()? { Some(from.id()?) } else { None };
            let impact = if from.flag()? { Some(read_impact(from)?) } else { None };
            Message::ReportReply { sent_us, reply: ReportReply { hand_over_to, impact } }
        }
        3 => return Ok(Message::Propose { number: from.number()?, change: decode_change(from.rest())? }),
        4 => {
            let number = from.number()?;
            let outcome = match from.byte()? {
                0 => ChangeOutcome::Applied(from.number()?),
                1 => ChangeOutcome::Refused(from.text(REASON_BYTES_MAX)?),
                2 => ChangeOutcome::NotLeader(None),
                3 => ChangeOutcome::NotLeader(Some(from.id()?)),
                4 => ChangeOutcome::Unknown,
                5 => ChangeOutcome::Joined { number: from.number()? },
                _ => return Err(DecodeError::Invalid("unknown type of outcome")),
            };
            Message::ChangeOutcome { number, outcome }
        }
        5 => Message::Health(HealthSummary {
            silent: from.list(NODES_MAX, ByteReader::id)?.into_iter().collect(),
            offsets: from.list(NODES_MAX, |from| Ok((from.id()?, from.number()?)))?.into_iter().collect(),
            other_version: from.list(NODES_MAX, ByteReader::id)?.into_iter().collect(),
        }),
        6 => Message::FailOver { number: from.number()?, node: from.id()?, forced: from.flag()? },
        9 => {
            let (number, cluster, former) = (from.number()?, from.id()?, from.id()?);
            let (sender_stays, host) = (from.flag()?, from.text(NAME_BYTES_MAX)?);
            let former = (former != NO_ID).then_some(former);
            Message::Invite {
                number,
                invitation: Invitation { cluster, former, sender_stays, host, bus_port: from.small()? },
            }
        }
        16 => Message::Policies(from.text(FRAME_BYTES_MAX)?),
        18 => Message::Ports { is_request: from.flag()?, ports: read_ports(from)? },
        19 => return Ok(Message::Join(Box::new(JoinRequest::read(from)?))),
        20 => Message::JoinRefused { address: from.text(REASON_BYTES_MAX)?, reason: from.text(REASON_BYTES_MAX)? },
        21 => Message::Profile { policies: from.text(FRAME_BYTES_MAX)?, profile: NodeProfile::read(from)? },
        _ => return Err(DecodeError::Invalid("unknown type of message")),
    };
    from.end()?;
    Ok(message)
}

fn write_state(to: &mut ByteWriter, state: &NodeState) {
    let NodeState { position, is_loading, refuses_writes, has_stray_keys, intent } = *state;
    to.number(position.epoch).flag(position.is_final).number(position.offset);
    to.flag(is_loading).flag(refuses_writes).flag(has_stray_keys).byte(intent as u8);
}

fn read_state(from: &mut ByteReader<'_>) -> Result<NodeState, DecodeError> {
    Ok(NodeState {
        position: CopyPosition { epoch: from.number()?, is_final: from.flag()?, offset: from.number()? },
        is_loading: from.flag()?,
        refuses_writes: from.flag()?,
        has_stray_keys: from.flag()?,
        intent: match from.byte()? {
            0 => StopIntent::Stays,
            1 => StopIntent::Stops,
            2 => StopIntent::Vacates,
            _ => return Err(DecodeError::Invalid("unknown intent")),
        },
    })
}

fn read_impact(from: &mut ByteReader<'_>) -> Result<StopImpact, DecodeError> {
    Ok(StopImpact {
        is_last_copy: from.flag()?,
        is_vote_needed: from.flag()?,
        is_replacement_coming: from.flag()?,
        is_vacating: from.flag()?,
    })
}

fn write_ports(to: &mut ByteWriter, ports: &AnnouncedPorts) {
    for pair in [ports.forward, ports.sentinel] {
        to.number(pair.plain.into()).number(pair.tls.into());
    }
    to.flag(ports.is_announced_as_replica).flag(ports.is_stopping);
}

fn read_ports(from: &mut ByteReader<'_>) -> Result<AnnouncedPorts, DecodeError> {
    Ok(AnnouncedPorts {
        forward: PortPair { plain: from.small()?, tls: from.small()? },
        sentinel: PortPair { plain: from.small()?, tls: from.small()? },
        is_announced_as_replica: from.flag()?,
        is_stopping: from.flag()?,
    })
}

fn write_request(to: &mut ByteWriter, request: &PromiseRequest) {
    let PromiseRequest { shard, epoch, sent, length, is_serving, is_to_member } = *request;
    to.number(shard.0.into()).number(epoch).number(sent.as_micros() as u64).number(length.as_micros() as u64);
    to.flag(is_serving).flag(is_to_member);
}

fn read_request(from: &mut ByteReader<'_>) -> Result<PromiseRequest, DecodeError> {
    Ok(PromiseRequest {
        shard: ShardId(from.small()?),
        epoch: from.number()?,
        sent: Duration::from_micros(from.number()?),
        length: Duration::from_micros(from.number()?),
        is_serving: from.flag()?,
        is_to_member: from.flag()?,
    })
}
