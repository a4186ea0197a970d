//! The nodes of a local cluster. Each is a process with its own folder, and all end together with this process.

use crate::compare::{ServerProcess, ServerSpec, free_port};
use crate::error::BenchError;
use crate::os;
use crate::query::query;
use larder_client::slot::SLOTS;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

pub struct Nodes {
    program: PathBuf,
    cores: Vec<usize>,
    running: Vec<ServerProcess>,
    /// The first node's address, which the others join.
    first: String,
}

/// The owner of each slot, as a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotOwners(Vec<u16>);

impl SlotOwners {
    pub const LEN: usize = SLOTS as usize;

    /// The port of the slot's owner.
    pub fn owner(&self, slot: usize) -> u16 {
        self.0[slot]
    }

    /// Parses `CLUSTER NODES`. Also returns whether slots are moving.
    fn parse(text: &str) -> Option<(SlotOwners, bool)> {
        let mut map = SlotOwners(vec![0; Self::LEN]);
        let mut moves = false;
        for line in text.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let port = words.get(1)?.split('@').next()?.rsplit_once(':')?.1.parse().ok()?;
            for range in words.get(8..).unwrap_or_default() {
                if range.starts_with('[') {
                    moves = true;
                    continue;
                }
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                map.0.get_mut(first.parse().ok()?..=last.parse().ok()?)?.fill(port);
            }
        }
        Some((map, moves))
    }

    /// Whether this many nodes share all slots evenly, to within one slot.
    fn is_balanced(&self, nodes: usize) -> bool {
        let mut slot_counts: BTreeMap<u16, usize> = BTreeMap::new();
        self.0.iter().for_each(|port| *slot_counts.entry(*port).or_default() += 1);
        let (least, most) = (slot_counts.values().min(), slot_counts.values().max());
        slot_counts.len() == nodes
            && !slot_counts.contains_key(&0)
            && least.zip(most).is_some_and(|(least, most)| most - least <= 1)
    }
}

impl Nodes {
    /// Creates an empty cluster. If `cores` is not empty, its nodes will run on those cores.
    pub fn new(program: PathBuf, cores: &[usize]) -> Self {
        Self { program, cores: cores.to_vec(), running: Vec::new(), first: String::new() }
    }

    /// Starts another node. The first one founds the cluster, and the others join it.
    ///
    /// # Errors
    ///
    /// See [`ServerProcess::start`].
    pub fn add(&mut self) -> Result<(), BenchError> {
        let bus = free_port().map_err(BenchError::io("cannot find a free port"))?.to_string();
        let mut spec = ServerSpec::larder(&format!("node {}", self.running.len() + 1), &self.program, 1);
        let mut words = vec!["--dir", "{dir}", "--cluster-replicas", "0", "--bus-port", &bus, "--routing", "forward"];
        match self.running.is_empty() {
            true => words.extend(["--cluster-enabled", "yes"]),
            false => words.extend(["--join", &self.first]),
        }
        spec.command.extend(words.into_iter().map(str::to_owned));
        let cores = Some(&self.cores[..]).filter(|cores| !cores.is_empty());
        let node = ServerProcess::start(&spec, cores)?;
        if self.running.is_empty() {
            self.first = format!("{}@{bus}", node.address());
        }
        self.running.push(node);
        Ok(())
    }

    pub fn processes(&self) -> &[ServerProcess] {
        &self.running
    }

    pub fn addresses(&self) -> Vec<SocketAddr> {
        self.running.iter().map(ServerProcess::address).collect()
    }

    /// Whether all nodes agree that no slot is moving and that the slots are shared evenly.
    ///
    /// # Errors
    ///
    /// [`BenchError::Server`] if a node has exited.
    pub fn is_balanced(&self) -> Result<bool, BenchError> {
        for node in &self.running {
            if !node.is_alive() {
                return Err(BenchError::Server(format!("a node has exited{}", node.output_tail())));
            }
            let seen = query(node.address(), "CLUSTER NODES").ok().and_then(|text| SlotOwners::parse(&text));
            if !seen.is_some_and(|(map, moves)| !moves && map.is_balanced(self.running.len())) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// # Errors
    ///
    /// [`BenchError::Server`] if it takes longer than `limit`, or a node has exited.
    pub fn wait_until_balanced(&self, limit: Duration) -> Result<(), BenchError> {
        let until = Instant::now() + limit;
        while !self.is_balanced()? {
            if Instant::now() > until {
                let seconds = limit.as_secs();
                return Err(BenchError::Server(format!(
                    "the slots are not balanced after {seconds} s{}",
                    self.output_tail()
                )));
            }
            if os::interrupted() {
                return Err(BenchError::Interrupted);
            }
            thread::sleep(Duration::from_millis(50));
        }
        Ok(())
    }

    /// The current owners of all slots.
    ///
    /// # Errors
    ///
    /// If the first node does not answer.
    pub fn slots(&self) -> Result<SlotOwners, BenchError> {
        let text = query(self.running[0].address(), "CLUSTER NODES").map_err(BenchError::io("cannot query a node"))?;
        let parsed = SlotOwners::parse(&text).map(|(map, _)| map);
        parsed.ok_or_else(|| BenchError::Server(format!("cannot parse CLUSTER NODES: {text}")))
    }

    pub fn output_tail(&self) -> String {
        self.running.iter().map(ServerProcess::output_tail).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_read_and_counted() {
        let text = "a 127.0.0.1:7001@17001 myself,master - 0 0 1 connected 0-8190 8192 [8191->-b]\n\
                    b 127.0.0.1:7002@17002 master - 0 0 2 connected 8191 8193-16383\n\
                    c 127.0.0.1:7003@17003 slave a 0 0 1 connected\n";
        let (map, moves) = SlotOwners::parse(text).unwrap();
        assert!(moves);
        assert_eq!([0, 8191, 8192, 16383].map(|slot| map.owner(slot)), [7001, 7002, 7001, 7002]);
        assert!(map.is_balanced(2));
        assert!(!map.is_balanced(3));
    }

    #[test]
    fn a_map_with_a_gap_is_not_balanced() {
        let (map, moves) =
            SlotOwners::parse("a h:1@2 master - 0 0 1 connected 0-8191\nb h:2@3 master - 0 0 1 connected 8192-16382")
                .unwrap();
        assert!(!moves && !map.is_balanced(2) && !map.is_balanced(3));
        assert!(SlotOwners::parse("nonsense").is_none());
        assert!(SlotOwners::parse("a h:1@2 master - 0 0 1 connected 9-99999").is_none());
    }
}
