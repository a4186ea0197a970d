//! The client's map of a cluster: which node serves which slot.

use crate::error::Error;
use crate::from_reply::FromReply;
use crate::options::Address;
use crate::resp::Reply;
use crate::slot::{SLOTS, Slot};

/// The known nodes, each with associated data of type `N`.
///
/// A single server is a map with one node and no slots.
#[derive(Clone, Debug)]
pub(crate) struct ClusterMap<N> {
    nodes: Vec<(Address, N)>,
    shards: Vec<ShardNodes>,
    /// For each slot, the index in `shards` or [`UNASSIGNED`]. Empty without a cluster.
    slots: Vec<u16>,
}

const UNASSIGNED: u16 = u16::MAX;

#[derive(Clone, Debug, PartialEq, Eq)]
struct ShardNodes {
    /// Indexes in `nodes`, like those of the replicas.
    primary: usize,
    replicas: Vec<usize>,
}

/// A range of slots and the nodes that serve it: a row of `CLUSTER SLOTS`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SlotAssignment {
    first: Slot,
    last: Slot,
    /// The primary first, then the replicas.
    nodes: Vec<Address>,
}

impl<N> ClusterMap<N> {
    /// Creates the map of a single server.
    pub(crate) fn single(address: Address, node: N) -> Self {
        Self {
            nodes: vec![(address, node)],
            shards: vec![ShardNodes { primary: 0, replicas: Vec::new() }],
            slots: Vec::new(),
        }
    }

    /// Creates the map of a cluster. `node` returns the data for an address, and is called once for each.
    pub(crate) fn cluster(assignments: &[SlotAssignment], mut node: impl FnMut(&Address) -> N) -> Self {
        let mut map = Self { nodes: Vec::new(), shards: Vec::new(), slots: vec![UNASSIGNED; usize::from(SLOTS)] };
        for assignment in assignments {
            let indexes: Vec<usize> =
                assignment.nodes.iter().map(|address| map.node_index(address, &mut node)).collect();
            let Some((&primary, replicas)) = indexes.split_first() else { continue };
            let shard = map.shard(ShardNodes { primary, replicas: replicas.to_vec() });
            map.slots[assignment.first.index()..=assignment.last.index()].fill(shard);
        }
        map
    }

    pub(crate) fn is_cluster(&self) -> bool {
        !self.slots.is_empty()
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&Address, &N)> {
        self.nodes.iter().map(|(address, node)| (address, node))
    }

    pub(crate) fn find(&self, address: &Address) -> Option<&N> {
        self.nodes.iter().find(|(known, _)| known == address).map(|(_, node)| node)
    }

    /// All primaries, each once.
    pub(crate) fn primaries(&self) -> impl Iterator<Item = (&Address, &N)> {
        let mut indexes: Vec<usize> = self.shards.iter().map(|shard| shard.primary).collect();
        indexes.sort_unstable();
        indexes.dedup();
        indexes.into_iter().map(|index| (&self.nodes[index].0, &self.nodes[index].1))
    }

    /// The primary of a slot. Without a slot, or for an unassigned one, returns any node, which can redirect the
    /// request.
    #[inline]
    pub(crate) fn primary(&self, slot: Option<Slot>) -> Option<&N> {
        let shard = self.shard_of(slot).or(self.shards.first());
        let index = shard.map_or(0, |shard| shard.primary);
        self.nodes.get(index).map(|(_, node)| node)
    }

    /// Whether the map knows a primary for the slot.
    #[cfg(feature = "cache")]
    pub(crate) fn serves(&self, slot: Slot) -> bool {
        !self.is_cluster() || self.shard_of(Some(slot)).is_some()
    }

    /// The replicas of a slot's shard.
    pub(crate) fn replicas(&self, slot: Option<Slot>) -> impl Iterator<Item = &N> {
        self.shard_of(slot).into_iter().flat_map(|shard| &shard.replicas).map(|index| &self.nodes[*index].1)
    }

    fn shard_of(&self, slot: Option<Slot>) -> Option<&ShardNodes> {
        self.shards.get(usize::from(*self.slots.get(slot?.index())?))
    }

    /// Records the new primary of a slot, until the next refresh of the map.
    pub(crate) fn record_moved(&mut self, slot: Slot, to: &Address, mut node: impl FnMut(&Address) -> N) {
        if !self.is_cluster() {
            return;
        }
        let primary = self.node_index(to, &mut node);
        let known = self.shards.iter().position(|shard| shard.primary == primary);
        let shard =
            known.map_or_else(|| self.shard(ShardNodes { primary, replicas: Vec::new() }), |index| index as u16);
        self.slots[slot.index()] = shard;
    }

    /// Adds a node that a redirection named, unless it is known.
    pub(crate) fn add(&mut self, address: &Address, mut node: impl FnMut(&Address) -> N) -> &N {
        let index = self.node_index(address, &mut node);
        &self.nodes[index].1
    }

    fn node_index(&mut self, address: &Address, node: &mut impl FnMut(&Address) -> N) -> usize {
        self.nodes.iter().position(|(known, _)| known == address).unwrap_or_else(|| {
            self.nodes.push((address.clone(), node(address)));
            self.nodes.len() - 1
        })
    }

    fn shard(&mut self, shard: ShardNodes) -> u16 {
        let index = self.shards.iter().position(|known| *known == shard).unwrap_or_else(|| {
            self.shards.push(shard);
            self.shards.len() - 1
        });
        // The number of shards cannot exceed the number of slots, since each shard has at least one.
        index as u16
    }
}

/// Parses the reply of `CLUSTER SLOTS`. `sender_host`, the host that sent it, stands in for a node that does not know
/// its own host.
pub(crate) fn parse_cluster_slots(reply: Reply, sender_host: &str) -> Result<Vec<SlotAssignment>, Error> {
    let rows = Vec::<Vec<Reply>>::from_reply(reply)?;
    rows.into_iter().map(|row| parse_assignment(row, sender_host)).collect()
}

fn parse_assignment(row: Vec<Reply>, sender_host: &str) -> Result<SlotAssignment, Error> {
    let invalid = || Error::WrongReply { expected: "a slot range and its nodes", found: "something else".to_owned() };
    let mut row = row.into_iter();
    let mut slot = || row.next().and_then(|number| Slot::new(u16::from_reply(number).ok()?)).ok_or_else(invalid);
    let (first, last) = (slot()?, slot()?);
    if first > last {
        return Err(invalid());
    }
    let node = |node: Reply| {
        let mut fields = Vec::<Reply>::from_reply(node)?.into_iter();
        let host = Option::<String>::from_reply(fields.next().ok_or_else(invalid)?)?;
        let port = u16::from_reply(fields.next().ok_or_else(invalid)?)?;
        Ok(Address::from_cluster(&host.unwrap_or_default(), port, sender_host))
    };
    let nodes = row.map(node).collect::<Result<_, Error>>()?;
    Ok(SlotAssignment { first, last, nodes })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(port: u16) -> Address {
        Address { host: "h".to_owned(), port }
    }

    fn range(first: u16, last: u16, ports: &[u16]) -> SlotAssignment {
        let slot = |number| Slot::new(number).unwrap();
        SlotAssignment {
            first: slot(first),
            last: slot(last),
            nodes: ports.iter().map(|port| address(*port)).collect(),
        }
    }

    fn two_shards() -> ClusterMap<u16> {
        ClusterMap::cluster(
            &[range(0, 99, &[1, 2, 3]), range(200, 16383, &[4]), range(100, 199, &[1, 2, 3])],
            |address| address.port,
        )
    }

    #[test]
    fn a_slot_has_a_primary_and_replicas() {
        let map = two_shards();
        let at =
            |slot| (map.primary(Slot::new(slot)).copied(), map.replicas(Slot::new(slot)).copied().collect::<Vec<_>>());
        assert_eq!(at(0), (Some(1), vec![2, 3]));
        assert_eq!(at(199), (Some(1), vec![2, 3]));
        assert_eq!(at(200), (Some(4), vec![]));
        assert_eq!(map.primaries().map(|(_, node)| *node).collect::<Vec<_>>(), [1, 4]);
    }

    #[test]
    fn a_moved_slot_is_found_at_once() {
        let mut map = two_shards();
        map.record_moved(Slot::new(5).unwrap(), &address(4), |_| panic!("it is known"));
        map.record_moved(Slot::new(6).unwrap(), &address(9), |address| address.port);
        let primary = |slot| map.primary(Slot::new(slot)).copied();
        assert_eq!([4, 5, 6, 7].map(primary), [Some(1), Some(4), Some(9), Some(1)]);
    }

    #[test]
    fn without_a_cluster_one_node_serves_all_slots() {
        let map = ClusterMap::single(address(1), 'a');
        assert_eq!((map.primary(Slot::new(7)), map.primary(None), map.is_cluster()), (Some(&'a'), Some(&'a'), false));
    }

    #[test]
    fn the_reply_of_cluster_slots_is_parsed() {
        let bulk = |text: &'static str| Reply::Bulk(text.into());
        let node = |host, port| Reply::Array(vec![host, Reply::Int(port), bulk("id"), Reply::Array(vec![])]);
        let row =
            |first, last, nodes: Vec<Reply>| Reply::Array([vec![Reply::Int(first), Reply::Int(last)], nodes].concat());
        let reply = Reply::Array(vec![row(0, 9, vec![node(bulk("a"), 1), node(bulk("?"), 2), node(Reply::Null, 3)])]);
        let assignments = parse_cluster_slots(reply, "asked").unwrap();
        let nodes: Vec<String> = assignments[0].nodes.iter().map(Address::to_string).collect();
        assert_eq!(
            (assignments[0].last.number(), nodes),
            (9, vec!["a:1".to_owned(), "asked:2".to_owned(), "asked:3".to_owned()])
        );
        for invalid in [row(0, 16384, vec![]), row(5, 4, vec![]), Reply::Int(1), row(0, 1, vec![Reply::Int(1)])] {
            assert!(parse_cluster_slots(Reply::Array(vec![invalid.clone()]), "asked").is_err(), "{invalid:?}");
        }
    }
}
