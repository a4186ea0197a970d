//! The plan of a forwarded command: the parts that it has, and the node and the request of each.

use super::fan_out::ClusterCursor;
use super::steps::{StepRun, Steps};
use super::written_shards::AwaitedShards;
use crate::cluster::ClusterView;
use crate::peer_reply::encode_request;
use crate::row::ReplyMerge;
use larder_cluster::id::{Id, ShardId};
use larder_request::error_reply::ErrorReply;
use larder_request::words::OwnedWords;
use larder_wire::slot;
use std::collections::BTreeMap;
use std::sync::Arc;

/// How to forward a command. Each request moves it several times, so the large variants are boxed.
pub enum ForwardPlan {
    /// Send the request unchanged to the node that serves the slot, and also the other slots.
    Slot { slot: u16, other_slots: Vec<u16>, request: Arc<[u8]>, commands: usize },
    /// Send each node its own keys. From word `first` on, each group of `step` words starts with a key.
    /// Each gets the words before `first` and from `end` on.
    Keys { words: Box<OwnedWords>, first: usize, end: usize, step: usize, gather: ReplyMerge },
    /// Send the same request to all shards.
    All { request: Arc<[u8]>, gather: ReplyMerge },
    /// Send `WAIT` or `WAITAOF` to the shards that have not confirmed the connection's writes.
    Wait { shards: Box<AwaitedShards>, request: Arc<[u8]> },
    /// Send the same request to these nodes.
    Nodes { nodes: Vec<Id>, request: Arc<[u8]>, gather: ReplyMerge },
    /// Send a request to these nodes once, and hold the reply of a command that runs here until they have answered. A node
    /// that fails or is late is left out.
    Announce { nodes: Vec<Id>, request: Arc<[u8]> },
    /// Send the request to one shard. The cursor names it, and has the node's own cursor.
    Scan { words: Box<OwnedWords>, cursor: ClusterCursor },
    /// Send requests that depend on the replies to earlier ones.
    Steps(Box<StepRun>),
}

/// Dedicated connections, one for each node that gets a request. They are numbered from `number` on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DedicatedConnection {
    pub number: u64,
    /// Whether to close the connection after the reply.
    pub is_last: bool,
    /// The reply if the connection no longer exists, for a command that depends on an earlier one on it.
    pub reply_if_closed: Option<&'static [u8]>,
}

/// What a part of a forwarded command applies to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum PartTarget {
    Slot(u16),
    /// Keys of one shard, by their index among the command's keys.
    Keys(Vec<u32>),
    Shard(ShardId),
    Node(Id),
    /// A request of the current step, by its index.
    Step(usize),
}

impl ForwardPlan {
    pub fn in_steps(steps: impl Steps + 'static) -> ForwardPlan {
        ForwardPlan::Steps(Box::new(StepRun { steps: Box::new(steps), requests: Vec::new(), is_finished: false }))
    }

    pub(super) fn steps(&self) -> Option<&StepRun> {
        if let ForwardPlan::Steps(run) = self { Some(run) } else { None }
    }

    /// Bytes of the request.
    #[inline]
    pub(super) fn byte_len(&self) -> usize {
        match self {
            ForwardPlan::Slot { request, .. }
            | ForwardPlan::All { request, .. }
            | ForwardPlan::Wait { request, .. }
            | ForwardPlan::Nodes { request, .. }
            | ForwardPlan::Announce { request, .. } => request.len(),
            ForwardPlan::Keys { words, .. } | ForwardPlan::Scan { words, .. } => words.words().byte_len(),
            ForwardPlan::Steps(run) => run.steps.byte_len(),
        }
    }

    /// The parts that the command starts with. A flush also goes to shards that are about to get their first slots.
    ///
    /// # Errors
    ///
    /// If no shard serves one of its slots.
    pub(super) fn split(&mut self, view: &ClusterView, is_flush: bool) -> Result<Vec<PartTarget>, ErrorReply> {
        let of_shards = |shards: &[ShardId]| shards.iter().copied().map(PartTarget::Shard).collect();
        Ok(match self {
            ForwardPlan::Slot { slot, .. } => vec![PartTarget::Slot(*slot)],
            ForwardPlan::Keys { first, end, step, .. } => {
                let keys: Vec<u32> = (0..((*end - *first) / *step) as u32).collect();
                self.split_keys(&keys, view)?
            }
            ForwardPlan::All { gather, .. } if *gather == ReplyMerge::AllServingOk || is_flush => {
                of_shards(&view.serving_and_importing_shards())
            }
            ForwardPlan::All { .. } => of_shards(&view.serving_shards()),
            ForwardPlan::Wait { shards, .. } => {
                // If they have all ended, any shard may have the written keys.
                let has_shard = shards.asked.iter().any(|shard| view.topology.shard(*shard).is_some());
                if has_shard { of_shards(&shards.asked) } else { of_shards(&view.serving_shards()) }
            }
            ForwardPlan::Nodes { nodes, .. } | ForwardPlan::Announce { nodes, .. } => {
                nodes.iter().copied().map(PartTarget::Node).collect()
            }
            ForwardPlan::Scan { cursor, .. } => {
                *cursor = cursor.among(&view.serving_shards()).ok_or(ErrorReply::SlotUnserved)?;
                of_shards(&[cursor.shard])
            }
            ForwardPlan::Steps(run) => {
                run.requests = run.steps.begin(view)?;
                (0..run.requests.len()).map(PartTarget::Step).collect()
            }
        })
    }

    /// One part for each shard that has some of these keys of [`ForwardPlan::Keys`].
    pub(super) fn split_keys(&self, keys: &[u32], view: &ClusterView) -> Result<Vec<PartTarget>, ErrorReply> {
        let mut by_shard: BTreeMap<ShardId, Vec<u32>> = BTreeMap::new();
        for key in keys {
            let shard = self.slot_of_key(*key).and_then(|slot| view.owner_of(slot));
            by_shard.entry(shard.ok_or(ErrorReply::SlotUnserved)?).or_default().push(*key);
        }
        Ok(by_shard.into_values().map(PartTarget::Keys).collect())
    }

    fn slot_of_key(&self, key: u32) -> Option<u16> {
        let ForwardPlan::Keys { words, first, step, .. } = self else { return None };
        Some(slot::of(words.words().get(first + key as usize * step)).number())
    }

    /// The shard that runs a part, unless that is addressed to a node.
    #[inline]
    pub(super) fn shard_of(&self, target: &PartTarget, view: &ClusterView) -> Option<ShardId> {
        match target {
            PartTarget::Slot(slot) => view.owner_of(*slot),
            PartTarget::Keys(keys) => view.owner_of(self.slot_of_key(*keys.first()?)?),
            PartTarget::Shard(shard) => Some(*shard),
            PartTarget::Node(_) => None,
            PartTarget::Step(at) => view.owner_of(self.steps()?.requests.get(*at)?.slot?),
        }
    }

    /// The node that runs a part.
    ///
    /// # Errors
    ///
    /// If there is none at the moment, or the keys of a command for one node are no longer on one.
    #[inline]
    pub(super) fn node_of(&self, target: &PartTarget, view: &ClusterView) -> Result<Id, ErrorReply> {
        match (target, self) {
            (PartTarget::Slot(slot), ForwardPlan::Slot { other_slots, .. }) if !other_slots.is_empty() => {
                view.common_primary(other_slots.iter().copied().chain([*slot]))
            }
            (PartTarget::Node(node), _) => Ok(*node),
            (PartTarget::Step(at), ForwardPlan::Steps(run))
                if run.requests.get(*at).is_some_and(|step| step.slot.is_none()) =>
            {
                Ok(view.me)
            }
            _ => match self.shard_of(target, view).and_then(|shard| view.topology.shard(shard)) {
                Some(shard) => Ok(shard.primary),
                None => Err(ErrorReply::SlotUnserved),
            },
        }
    }

    /// The database of a part, if it is not that of the command.
    #[inline]
    pub(super) fn db_of(&self, target: &PartTarget) -> Option<usize> {
        let PartTarget::Step(at) = target else { return None };
        self.steps()?.requests.get(*at)?.db
    }

    /// The request of a part, and its number of commands.
    #[inline]
    pub(super) fn request(&self, target: &PartTarget) -> (Arc<[u8]>, usize) {
        match (self, target) {
            (ForwardPlan::Slot { request, commands, .. }, _) => (request.clone(), *commands),
            (
                ForwardPlan::All { request, .. }
                | ForwardPlan::Wait { request, .. }
                | ForwardPlan::Nodes { request, .. }
                | ForwardPlan::Announce { request, .. },
                _,
            ) => (request.clone(), 1),
            (ForwardPlan::Scan { words, cursor }, _) => (cursor.request(words), 1),
            (ForwardPlan::Keys { words, first, end, step, .. }, PartTarget::Keys(keys)) => {
                let words = words.words();
                let mut chosen: Vec<&[u8]> = (0..*first).map(|at| words.get(at)).collect();
                for key in keys {
                    let from = first + *key as usize * step;
                    chosen.extend((from..from + step).map(|at| words.get(at)));
                }
                chosen.extend(words.iter().skip(*end));
                (encode_request(chosen.iter().copied()), 1)
            }
            (ForwardPlan::Steps(run), PartTarget::Step(at)) => {
                (run.requests[*at].request.clone(), run.requests[*at].commands)
            }
            (ForwardPlan::Keys { .. } | ForwardPlan::Steps(_), _) => (Arc::default(), 0),
        }
    }
}
