//! Connections to a single node or to the primaries of a cluster, and which of them has a slot.

use crate::BackupError;
use larder_wire::connection::{self, Connection};
use larder_wire::resp::Reply;
use larder_wire::slot::SLOTS;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Connects to `HOST:PORT` and logs in.
pub type Connect<'a> = &'a dyn Fn(&str) -> Result<Connection, Box<dyn std::error::Error>>;

/// How long a node may be silent.
const REPLY_MAX: Duration = Duration::from_secs(60);

/// How long nodes may refuse requests, or disagree about a slot, and how often they are asked meanwhile.
pub const RETRY_MAX: Duration = Duration::from_secs(30);
pub const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// An idle connection is not used after this time, since the node's `timeout` may be as short as a second.
const IDLE_MAX: Duration = Duration::from_millis(500);

/// A single node, or the cluster that it belongs to.
pub struct Nodes<'a> {
    connect: Connect<'a>,
    /// The address that the user gave.
    pub(crate) first: String,
    /// Otherwise it is a Redis or Valkey.
    pub(crate) is_larder: bool,
    pub(crate) has_site: bool,
    is_cluster: bool,
    /// Open connections, each with the time of its last use.
    connections: BTreeMap<String, (NodeConnection, Instant)>,
}

impl<'a> Nodes<'a> {
    /// Connects to the node at `HOST:PORT`.
    ///
    /// # Errors
    ///
    /// If it does not answer `INFO`.
    pub fn open(at: &str, connect: Connect<'a>) -> Result<Self, BackupError> {
        let (first, connections) = (at.to_owned(), BTreeMap::new());
        let mut nodes = Nodes { connect, first, is_larder: false, has_site: false, is_cluster: false, connections };
        let info = nodes.at(at)?.text(&["INFO"])?;
        nodes.is_larder = info.lines().any(|line| line.starts_with("larder_version:"));
        nodes.has_site = info.lines().any(|line| line.starts_with("site_name:"));
        nodes.is_cluster = info.lines().any(|line| line == "cluster_enabled:1");
        Ok(nodes)
    }

    pub(crate) fn new_connection(&self, address: &str) -> Result<NodeConnection, BackupError> {
        let connection = (self.connect)(address).map_err(BackupError::Connect)?;
        let mut node = NodeConnection { address: address.to_owned(), connection };
        node.io(|connection| connection.set_read_timeout(Some(REPLY_MAX)))?;
        Ok(node)
    }

    /// A connection to a node, with any database selected.
    pub(crate) fn at(&mut self, address: &str) -> Result<&mut NodeConnection, BackupError> {
        let node = match self.connections.remove(address) {
            Some((node, used)) if used.elapsed() < IDLE_MAX => node,
            _ => self.new_connection(address)?,
        };
        Ok(&mut self.connections.entry(address.to_owned()).or_insert((node, Instant::now())).0)
    }

    /// The slots as the first node sees them.
    pub(crate) fn slot_map(&mut self) -> Result<SlotOwners, BackupError> {
        self.slot_map_of(&self.first.clone())
    }

    pub(crate) fn slot_map_of(&mut self, address: &str) -> Result<SlotOwners, BackupError> {
        if !self.is_cluster {
            return Ok(SlotOwners::single(address));
        }
        let node = self.at(address)?;
        SlotOwners::parse(&node.text(&["CLUSTER", "NODES"])?, address).ok_or_else(|| node.unexpected("CLUSTER NODES"))
    }

    /// The keys in all databases of all primaries.
    pub(crate) fn key_count(&mut self, map: &SlotOwners) -> Result<u64, BackupError> {
        self.sum(map, "keyspace", |line| line.split_once(":keys=")?.1.split(',').next())
    }

    pub(crate) fn evicted_keys(&mut self, map: &SlotOwners) -> Result<u64, BackupError> {
        self.sum(map, "stats", |line| line.strip_prefix("evicted_keys:"))
    }

    fn sum(&mut self, map: &SlotOwners, section: &str, number: fn(&str) -> Option<&str>) -> Result<u64, BackupError> {
        let mut sum = 0;
        for address in &map.primaries {
            let info = self.at(address)?.text(&["INFO", section])?;
            sum = info.lines().filter_map(|line| number(line)?.parse().ok()).fold(sum, u64::saturating_add);
        }
        Ok(sum)
    }
}

/// A connection whose errors name the node.
pub struct NodeConnection {
    address: String,
    connection: Connection,
}

impl NodeConnection {
    pub fn io<T>(
        &mut self,
        io: impl FnOnce(&mut Connection) -> Result<T, connection::Error>,
    ) -> Result<T, BackupError> {
        io(&mut self.connection).map_err(|error| BackupError::Connection { address: self.address.clone(), error })
    }

    /// Sends a command. An error reply is an error.
    pub fn call(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Reply, BackupError> {
        match self.io(|connection| connection.call(words))? {
            Reply::Error(reply) => Err(self.refused(words, &reply)),
            reply => Ok(reply),
        }
    }

    fn text(&mut self, words: &[&str]) -> Result<String, BackupError> {
        Ok(String::from_utf8_lossy(self.call(words)?.as_bytes().unwrap_or_default()).into_owned())
    }

    /// The error names the command with its subcommand or key, but no value.
    pub fn refused(&self, words: &[impl AsRef<[u8]>], reply: &[u8]) -> BackupError {
        let shown = |word: &[u8]| word[..word.len().min(100)].escape_ascii().to_string();
        let request = words.iter().take(2).map(|word| shown(word.as_ref())).collect::<Vec<_>>().join(" ");
        let reply = String::from_utf8_lossy(reply).trim_end().to_owned();
        BackupError::Refused { address: self.address.clone(), request, reply }
    }

    pub fn unexpected(&self, request: &'static str) -> BackupError {
        BackupError::UnexpectedReply { address: self.address.clone(), request }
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

    /// Parses the reply to `CLUSTER NODES` of the node at `asked`.
    pub fn parse(text: &str, asked: &str) -> Option<SlotOwners> {
        let mut map = SlotOwners { owners: vec![None; SLOTS.into()], ..SlotOwners::default() };
        for line in text.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            let ([_, address, flags, .., link], ranges) = words.split_first_chunk::<8>()?;
            let has = |flag| flags.split(',').any(|found| found == flag);
            // Slots that are moving are listed once more, in brackets.
            let ranges: Vec<&str> = ranges.iter().copied().filter(|range| !range.starts_with('[')).collect();
            let is_unsure = *link == "disconnected" || ["fail?", "handshake", "noaddr"].into_iter().any(has);
            if has("fail") || ranges.is_empty() && is_unsure {
                continue;
            }
            let (host, port) = address.split('@').next()?.rsplit_once(':')?;
            let address = match host {
                // A Redis that has met no other node does not know its address.
                "" => asked.to_owned(),
                _ if host.contains(':') && !host.starts_with('[') => format!("[{host}]:{port}"),
                _ => format!("{host}:{port}"),
            };
            if ranges.is_empty() {
                if has("master") { &mut map.empty_primaries } else { &mut map.replicas }.push(address);
                continue;
            }
            let index = Some(map.primaries.len());
            for range in ranges {
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                map.owners.get_mut(first.parse::<usize>().ok()?..=last.parse().ok()?)?.fill(index);
            }
            map.primaries.push(address);
            if has("myself") {
                map.own = index;
            }
        }
        Some(map)
    }

    /// The addresses of all nodes that are up.
    pub fn nodes(&self) -> impl Iterator<Item = &String> + Clone {
        self.primaries.iter().chain(&self.empty_primaries).chain(&self.replicas)
    }

    pub fn owner(&self, slot: usize) -> Result<&str, BackupError> {
        self.owners[slot].map(|index| self.primaries[index].as_str()).ok_or(BackupError::SlotNotServed(slot))
    }

    pub fn check_complete(&self) -> Result<(), BackupError> {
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
        let map = SlotOwners::parse(text, "asked").unwrap();
        assert_eq!(map.primaries, ["[::1]:7001", "cache-2:7002"]);
        assert_eq!([9, 10, 11, 12].map(|slot| map.is_own(slot)), [true, false, true, false]);
        assert!(matches!(map.check_complete(), Err(BackupError::SlotNotServed(10))));
        for range in ["0-16384", "9-1", "x"] {
            assert!(
                SlotOwners::parse(&format!("a h:1@2 master - 0 0 2 connected {range}"), "asked").is_none(),
                "{range}"
            );
        }
    }
}
