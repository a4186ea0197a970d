//! The nodes that run a command in a cluster, and how their replies are merged. Most of this follows from Redis's
//! [command tips](https://redis.io/docs/latest/develop/reference/command-tips/) in the row.

use super::{Command, CommandGroup};

/// The nodes that run a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FanOut {
    /// The node that has the keys, or without keys the one that the client is connected to.
    Single,
    /// The nodes that have some of the keys. Each gets its own.
    Keys(ReplyMerge),
    /// The node with the first key that has data. The command blocks until there is one.
    FirstReady,
    /// The nodes that have the keys send their values, and the command runs on those. It only reads them.
    Gather,
    /// The nodes that have some of the streams. The command may block until one has entries.
    StreamRead,
    /// The node of the first key, then that of the second.
    Transfer(TransferKind),
    /// The primaries of all shards.
    AllShards(ReplyMerge),
    /// One shard after another, selected by the cursor of `SCAN`.
    Scan,
}

/// How a command gives the value of one key to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TransferKind {
    Rename,
    /// Unless the new name exists.
    RenameIfNew,
    Copy,
}

/// What a command without keys covers on `forward-port`, where clients take the cluster for one server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// The node or the connection.
    ThisNode,
    /// All shards: by its [`FanOut`], or because its handler involves them.
    AllShards,
    /// It is sent to all nodes that have not failed, replicas included.
    AllNodes(ReplyMerge),
    /// Like [`Reach::AllNodes`] for pairs of settings and values, unless these are a node's own, such as its folder.
    AllNodesIfShared,
    /// It would pass one shard off as all. The text says what to do instead.
    Refused(&'static str),
}

impl Reach {
    /// What a row says, or else its container. `None` only for commands with keys.
    pub fn of(row: &Command, container: Option<Reach>) -> Option<Reach> {
        let fans_out = matches!(FanOut::of(row), FanOut::AllShards(_) | FanOut::Scan);
        let is_local = matches!(row.group, CommandGroup::Connection | CommandGroup::Transactions) || row.name == "HELP";
        row.reach.or(fans_out.then_some(Reach::AllShards)).or(is_local.then_some(Reach::ThisNode)).or(container)
    }
}

/// How to merge the replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplyMerge {
    /// Array elements, in the order of the command's keys.
    Elements,
    /// The sum of integers.
    Sum,
    /// The smallest integer, or in pairs the smallest of each.
    Min,
    /// Any reply, since all are `OK`.
    AllOk,
    /// Like [`ReplyMerge::AllOk`], without the shards that are down. They catch up when they return. Shards that
    /// are about to get their first slots take part.
    AllServingOk,
    /// A reply that is no error, or else the first error that is not `NOTBUSY`.
    AnyOk,
    /// The distinct elements of arrays.
    Union,
    /// Arrays of the same names, each followed by the sum of its counts.
    Counts,
    /// A random reply that is not null.
    AnyNonNull,
    /// Reports, which the command's own function merges.
    By(MergeReplies),
}

/// Merges encoded replies, or returns `None` for an unexpected one.
#[derive(Clone, Copy, Debug)]
pub struct MergeReplies(pub fn(&[&[u8]]) -> Option<Vec<u8>>);

/// The addresses of functions cannot be compared reliably, and nothing needs to tell these apart.
impl PartialEq for MergeReplies {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for MergeReplies {}

impl FanOut {
    /// Whether the keys of a command may be on several shards.
    pub fn spans_shards(self) -> bool {
        !matches!(self, FanOut::Single | FanOut::AllShards(_) | FanOut::Scan)
    }

    /// Derives the value from a row.
    pub fn of(row: &Command) -> FanOut {
        let tip = |about: &str| row.tips.iter().find_map(|tip| tip.strip_prefix(about));
        let gather = match tip("response_policy:") {
            Some("agg_sum") => Some(ReplyMerge::Sum),
            Some("agg_min") => Some(ReplyMerge::Min),
            Some("all_succeeded") => Some(ReplyMerge::AllOk),
            _ => None,
        };
        if let Some(fan_out) = row.fan_out {
            return fan_out;
        }
        match (tip("request_policy:"), row.group) {
            (Some("multi_shard"), _) if row.specs.is_empty() => FanOut::Keys(gather.unwrap_or(ReplyMerge::Elements)),
            (Some("all_shards"), CommandGroup::Generic | CommandGroup::Server | CommandGroup::Cache) => {
                gather.map_or(FanOut::Single, FanOut::AllShards)
            }
            (Some("all_shards"), CommandGroup::Scripting) => gather.map_or(FanOut::Single, FanOut::AllShards),
            _ => FanOut::Single,
        }
    }
}
