//! What a node says about itself when it asks to join, and which differences keep it out.
//!
//! A client must get the same from a key whichever node has its slot. So the member that gets the request compares the
//! [profile](NodeProfile) of the new node with its own, before the node can get a slot or a copy of one.

use crate::codec::{ByteReader, ByteWriter, DecodeError};
use crate::topology::{TopologyChange, UserRules, decode_change, encode_change, read_users, write_users};
use std::collections::BTreeMap;

/// The maximum number of key patterns in a profile.
const PATTERNS_MAX: usize = 1 << 19;

/// A node's request to become a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JoinRequest {
    /// The outcome repeats this number.
    pub number: u64,
    /// [`TopologyChange::Join`] or [`TopologyChange::Meet`].
    pub change: TopologyChange,
    /// Whether the node is one of those in `cluster-nodes`.
    pub is_founder: bool,
    /// Whether the node asks for the cluster's policies.
    pub inherits: bool,
    /// The users in the node's configuration.
    pub users: UserRules,
    pub profile: NodeProfile,
}

/// The settings of a node that decide what clients get from its slots. `None` stands for one that it is going to inherit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeProfile {
    /// A digest of each key pattern that has an origin, and one of how its keys are loaded.
    pub origins: BTreeMap<u64, u64>,
    pub databases: Option<u32>,
    pub appendonly: Option<bool>,
    /// Whether it has save points.
    pub saves: Option<bool>,
    /// `appendfsync` as a rank: a higher one syncs sooner.
    pub sync_rank: Option<u8>,
}

/// Why a node may not join. The texts name no key, since clients see them before a login.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinMismatch {
    #[error(
        "its origins differ from the cluster's, so its keys would be missing or have other values: give it the same \
         file in the setting origins"
    )]
    Origins,
    #[error("it has {own} databases, but the cluster has {cluster}: start it with --databases {cluster}")]
    Databases { own: u32, cluster: u32 },
    #[error("its appendonly differs from the cluster's: start it with --appendonly {0}")]
    AppendOnly(&'static str),
    #[error("its appendfsync differs from the cluster's: give it the value that the other nodes have")]
    AppendSync,
    #[error("it would lose its keys at a restart, unlike the other nodes: start it without --save \"\"")]
    NoSnapshots,
    #[error(
        "it has a password, but the cluster needs none: set that of the cluster first, with CONFIG SET requirepass, or \
         start this node without one"
    )]
    OpenCluster,
}

impl JoinRequest {
    /// Compares the node's profile with that of a member.
    ///
    /// A node that replaces another may have more origins and databases, or other queries: without lasting data folders, that
    /// is how they change node by node. Only new founders need equal persistence, since the first of them may be the one that
    /// lacks it.
    ///
    /// # Errors
    ///
    /// The first difference that matters.
    pub fn compare(&self, cluster: &NodeProfile, is_replacement: bool) -> Result<(), JoinMismatch> {
        let own = &self.profile;
        let lacks_origins = cluster.origins.keys().any(|pattern| !own.origins.contains_key(pattern));
        if lacks_origins || !is_replacement && own.origins != cluster.origins {
            return Err(JoinMismatch::Origins);
        }
        if let (Some(own), Some(cluster)) = (own.databases, cluster.databases)
            && differs(own, cluster, is_replacement)
        {
            return Err(JoinMismatch::Databases { own, cluster });
        }
        let may_be_safer = is_replacement || !self.is_founder;
        if let (Some(own), Some(cluster)) = (own.appendonly, cluster.appendonly)
            && differs(own, cluster, may_be_safer)
        {
            return Err(JoinMismatch::AppendOnly(if cluster { "yes" } else { "no" }));
        }
        if let (Some(own), Some(rank), Some(true)) = (own.sync_rank, cluster.sync_rank, cluster.appendonly)
            && differs(own, rank, may_be_safer)
        {
            return Err(JoinMismatch::AppendSync);
        }
        let has_aof = own.appendonly.or(cluster.appendonly) == Some(true);
        if own.saves == Some(false) && cluster.saves == Some(true) && !has_aof {
            return Err(JoinMismatch::NoSnapshots);
        }
        Ok(())
    }

    pub(crate) fn write(&self, to: &mut ByteWriter) {
        write_users(to.number(self.number).flag(self.is_founder).flag(self.inherits), &self.users);
        self.profile.write(to);
        to.0.extend_from_slice(&encode_change(&self.change));
    }

    /// Reads the rest of the input.
    pub(crate) fn read(from: &mut ByteReader<'_>) -> Result<JoinRequest, DecodeError> {
        Ok(JoinRequest {
            number: from.number()?,
            is_founder: from.flag()?,
            inherits: from.flag()?,
            users: read_users(from)?,
            profile: NodeProfile::read(from)?,
            change: decode_change(from.rest())?,
        })
    }
}

fn differs<T: Ord + Copy>(own: T, cluster: T, may_exceed: bool) -> bool {
    if may_exceed { own < cluster } else { own != cluster }
}

impl NodeProfile {
    pub(crate) fn write(&self, to: &mut ByteWriter) {
        to.list(self.origins.iter(), |to, (pattern, definition)| {
            to.number(*pattern).number(*definition);
        });
        for setting in [
            self.databases.map(u64::from),
            self.appendonly.map(u64::from),
            self.saves.map(u64::from),
            self.sync_rank.map(u64::from),
        ] {
            to.flag(setting.is_some());
            if let Some(value) = setting {
                to.number(value);
            }
        }
    }

    pub(crate) fn read(from: &mut ByteReader<'_>) -> Result<NodeProfile, DecodeError> {
        Ok(NodeProfile {
            origins: from.list(PATTERNS_MAX, |from| Ok((from.number()?, from.number()?)))?.into_iter().collect(),
            databases: if from.flag()? { Some(from.small()?) } else { None },
            appendonly: if from.flag()? { Some(from.flag()?) } else { None },
            saves: if from.flag()? { Some(from.flag()?) } else { None },
            sync_rank: if from.flag()? { Some(from.byte()?) } else { None },
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bus::{Message, decode, encode};

    fn profile(origins: &[(u64, u64)], databases: u32, appendonly: bool, sync_rank: u8) -> NodeProfile {
        NodeProfile {
            origins: origins.iter().copied().collect(),
            databases: Some(databases),
            appendonly: Some(appendonly),
            saves: Some(true),
            sync_rank: Some(sync_rank),
        }
    }

    fn request(profile: NodeProfile, is_founder: bool) -> JoinRequest {
        let users = UserRules::from([("app".to_owned(), "on nopass".to_owned())]);
        JoinRequest { number: 1, change: TopologyChange::PlaceManually, is_founder, inherits: true, users, profile }
    }

    #[test]
    fn a_replacement_may_add_to_the_cluster_but_no_node_may_lack_anything() {
        let cluster = profile(&[(1, 1)], 32, true, 1);
        // Whether it may join as a founder, as another new node, and as a replacement.
        for (own, expected) in [
            (cluster.clone(), [true, true, true]),
            (NodeProfile { origins: cluster.origins.clone(), ..NodeProfile::default() }, [true, true, true]),
            (profile(&[], 32, true, 1), [false, false, false]),
            (profile(&[(1, 2)], 32, true, 1), [false, false, true]),
            (profile(&[(1, 1), (2, 2)], 32, true, 1), [false, false, true]),
            (profile(&[(1, 1)], 16, true, 1), [false, false, false]),
            (profile(&[(1, 1)], 64, true, 1), [false, false, true]),
            (profile(&[(1, 1)], 32, false, 1), [false, false, false]),
            (profile(&[(1, 1)], 32, true, 0), [false, false, false]),
            (profile(&[(1, 1)], 32, true, 2), [false, true, true]),
        ] {
            let results = [(true, false), (false, false), (true, true)].map(|(is_founder, is_replacement)| {
                request(own.clone(), is_founder).compare(&cluster, is_replacement).is_ok()
            });
            assert_eq!(results, expected, "{own:?}");
        }
    }

    #[test]
    fn the_messages_of_a_join_are_decoded_as_they_were() {
        for message in [
            Message::Join(Box::new(request(profile(&[(1, u64::MAX)], 1024, true, 2), true))),
            Message::Join(Box::new(request(NodeProfile::default(), false))),
            Message::Profile { profile: profile(&[], 16, false, 0), policies: "warm yes\n".to_owned() },
            Message::JoinRefused { address: "h:1".to_owned(), reason: "it differs".to_owned() },
        ] {
            assert_eq!(decode(&encode(&message)), Ok(message));
        }
    }
}
