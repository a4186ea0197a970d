//! The reply to `CLUSTER NODES`, and which node has a slot.

use crate::{NodeError, host_of, join_address};
use larder_wire::slot::SLOTS;

/// A node, from a line of `CLUSTER NODES`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeStatus {
    pub id: String,
    /// `HOST:PORT`, as it is announced.
    pub address: String,
    /// Its `cluster-announce-hostname`.
    pub hostname: Option<String>,
    /// Whether it is the node that was asked.
    pub is_myself: bool,
    pub is_primary: bool,
    /// Whether nobody suspects that it has failed.
    pub is_up: bool,
    /// Whether the cluster agrees that it has failed.
    pub has_failed: bool,
    /// Whether the node that was asked has a working link to it.
    pub is_linked: bool,
    /// The id of its primary, if it is a replica.
    pub follows: Option<String>,
    /// Ranges of slots, both ends included.
    pub slots: Vec<(u16, u16)>,
    /// The number of slots that are moving away.
    pub leaving: usize,
}

impl NodeStatus {
    pub fn parse(line: &str) -> Option<NodeStatus> {
        let words: Vec<&str> = line.split_whitespace().collect();
        let ([id, address, flags, primary, .., link], ranges) = words.split_first_chunk::<8>()?;
        let has = |flag| flags.split(',').any(|found| found == flag);
        let mut node = NodeStatus {
            id: (*id).to_owned(),
            address: address.split('@').next().filter(|address| address.contains(':'))?.to_owned(),
            hostname: address.split(',').nth(1).filter(|name| !name.is_empty()).map(str::to_owned),
            is_myself: has("myself"),
            is_primary: has("master"),
            is_up: !has("fail") && !has("fail?"),
            has_failed: has("fail"),
            is_linked: *link != "disconnected" && !has("handshake") && !has("noaddr"),
            follows: (*primary != "-").then(|| (*primary).to_owned()),
            slots: Vec::new(),
            leaving: 0,
        };
        for range in ranges {
            // Slots that are moving are listed once more, in brackets.
            if range.starts_with('[') {
                node.leaving += usize::from(range.contains("->-"));
                continue;
            }
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            if first > last || last >= SLOTS {
                return None;
            }
            node.slots.push((first, last));
        }
        Some(node)
    }

    /// The address with the node's host name, if it has one.
    pub(crate) fn named_address(&self) -> Option<String> {
        Some(join_address(self.hostname.as_ref()?, self.address.rsplit_once(':')?.1))
    }

    pub fn slot_count(&self) -> u64 {
        self.slots.iter().map(|(first, last)| u64::from(last - first) + 1).sum()
    }

    pub fn role(&self) -> &'static str {
        match (self.is_primary, self.slots.is_empty()) {
            (false, _) => "replica",
            (true, false) => "primary",
            (true, true) => "no slots",
        }
    }
}

/// The owners of all slots, as one node sees them.
#[derive(Default)]
pub struct SlotOwners {
    /// The addresses of the nodes that are up and have slots.
    pub primaries: Vec<String>,
    /// Those of the primaries without slots, and of the replicas, that are up.
    pub empty_primaries: Vec<String>,
    replicas: Vec<String>,
    /// For each slot, an index into `primaries`.
    owners: Vec<Option<usize>>,
    /// The index of the node that was asked.
    own: Option<usize>,
}

impl SlotOwners {
    /// The map of a server without a cluster.
    pub fn single(address: &str) -> SlotOwners {
        let owners = vec![Some(0); SLOTS.into()];
        SlotOwners { primaries: vec![address.to_owned()], owners, own: Some(0), ..SlotOwners::default() }
    }

    /// The map of the node at `asked`, which has listed these nodes.
    pub(crate) fn of(nodes: &[NodeStatus], asked: &str) -> SlotOwners {
        let mut map = SlotOwners { owners: vec![None; SLOTS.into()], ..SlotOwners::default() };
        for node in nodes {
            if node.has_failed || node.slots.is_empty() && !(node.is_up && node.is_linked) {
                continue;
            }
            let address = match host_of(&node.address) {
                // A Redis that has met no other node does not know its address.
                "" => asked.to_owned(),
                host => join_address(host, node.address.rsplit(':').next().unwrap_or_default()),
            };
            if node.slots.is_empty() {
                if node.is_primary { &mut map.empty_primaries } else { &mut map.replicas }.push(address);
                continue;
            }
            let index = Some(map.primaries.len());
            for &(first, last) in &node.slots {
                map.owners[first.into()..=last.into()].fill(index);
            }
            map.primaries.push(address);
            if node.is_myself {
                map.own = index;
            }
        }
        map
    }

    /// The addresses of all nodes that are up.
    pub fn nodes(&self) -> impl Iterator<Item = &String> + Clone {
        self.primaries.iter().chain(&self.empty_primaries).chain(&self.replicas)
    }

    pub fn owner(&self, slot: usize) -> Result<&str, NodeError> {
        self.owners[slot].map(|index| self.primaries[index].as_str()).ok_or(NodeError::SlotNotServed(slot))
    }

    pub fn check_complete(&self) -> Result<(), NodeError> {
        (0..self.owners.len()).try_for_each(|slot| self.owner(slot).map(drop))
    }

    /// Whether the node that was asked has the slot.
    pub fn is_own(&self, slot: usize) -> bool {
        self.own.is_some() && self.owners[slot] == self.own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_belong_to_primaries_that_are_up() {
        let text = "a ::1:7001@17001 myself,master - 0 0 2 connected 0-9 11 [11->-b]\n\
                    b cache-2:7002@17002,cache-2 master - 0 5 3 connected 12-16383\n\
                    c cache-3:7003@17003 master,fail - 0 5 3 disconnected 10\n\
                    d cache-4:7004@17004 slave a 0 5 2 connected\n";
        let map =
            SlotOwners::of(&text.lines().map(|line| NodeStatus::parse(line).unwrap()).collect::<Vec<_>>(), "asked");
        assert_eq!(map.primaries, ["[::1]:7001", "cache-2:7002"]);
        assert_eq!([9, 10, 11, 12].map(|slot| map.is_own(slot)), [true, false, true, false]);
        assert!(matches!(map.check_complete(), Err(NodeError::SlotNotServed(10))));
    }

    #[test]
    fn invalid_lines_are_rejected() {
        for wrong in ["", "a", "a b c"] {
            assert_eq!(NodeStatus::parse(wrong), None, "{wrong}");
        }
        for range in ["0-16384", "9-1", "x", "x-y"] {
            assert_eq!(NodeStatus::parse(&format!("a h:1@2 master - 0 0 2 connected {range}")), None, "{range}");
        }
    }
}
