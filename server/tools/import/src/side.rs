//! The source or the target: a server or a cluster, and requests that follow their keys.

use crate::audit::{WriteAudit, WriteCalls};
use crate::history::{self, History};
use crate::link::{self, optional};
use crate::roles::Roles;
use crate::{ImportError, endpoint};
use larder_base::info::Info;
use larder_remote::{NodeConnection, NodeError, Nodes, SlotOwners, host_of, join_address};
use larder_wire::connection::Connection;
use larder_wire::resp::{Reply, encode_request};
use larder_wire::slot::{self, SLOTS};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// How often requests are repeated without any progress, and the pause in between.
const ATTEMPTS_MAX: u32 = 20;
const ATTEMPT_PAUSE: Duration = Duration::from_millis(10);

/// A set of hash slots.
pub type Slots = BTreeSet<u16>;

pub fn all_slots() -> Slots {
    (0..SLOTS).collect()
}

/// The slots of a node.
pub fn slots_of(map: &SlotOwners, address: &str) -> Slots {
    (0..SLOTS).filter(|&slot| map.owner(slot.into()).is_ok_and(|owner| owner == address)).collect()
}

/// Commands for the keys of one slot, which run in order.
pub struct Request {
    slot: usize,
    commands: Vec<Vec<u8>>,
}

impl Request {
    pub fn new(key: &[u8], words: &[&[u8]]) -> Request {
        Request::empty(key).and(words)
    }

    pub fn empty(key: &[u8]) -> Request {
        Request { slot: slot::of(key).index(), commands: Vec::new() }
    }

    pub fn and(mut self, words: &[&[u8]]) -> Request {
        let mut encoded = Vec::with_capacity(words.iter().map(|word| word.len() + 16).sum());
        encode_request(words, &mut encoded);
        self.commands.push(encoded);
        self
    }

    pub fn is_empty(&self) -> bool {
        self.commands.is_empty()
    }

    /// The name of each command, which is the third line of its encoding.
    fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.commands.iter().filter_map(|command| Some(command.split(|byte| *byte == b'\n').nth(2)?.trim_ascii_end()))
    }
}

/// The reply to a `SCAN`.
pub struct ScanStep {
    pub cursor: Vec<u8>,
    pub keys: Vec<Vec<u8>>,
}

/// A side as it was at the last [`Side::refresh`].
pub struct Side {
    pub nodes: Nodes,
    /// The major and minor version of Redis that it claims.
    pub version: (u32, u32),
    pub map: SlotOwners,
    /// The node that is asked for the map.
    guide: String,
    /// All primaries, also those that are only about to get slots.
    pub primaries: BTreeMap<String, Info>,
    /// The databases that were ever seen with keys.
    pub databases: BTreeSet<u64>,
    /// What has happened to its data since it was opened.
    pub history: History,
    pub roles: Roles,
    /// Counts the writes of other clients, if that is wanted and possible.
    pub audit: Option<WriteAudit>,
    /// Slots whose keys may have changed unseen: by a new owner, or by writes that were cut off.
    pub doubtful: Slots,
    /// Whether the import writes to this side.
    pub is_written: bool,
    /// The time spent waiting for the nodes, without that of the network.
    pub busy: Duration,
}

impl Side {
    pub fn open(url: &str, name: &'static str) -> Result<Side, ImportError> {
        // No connection is replaced silently, so each process that is read has first been seen by a refresh.
        let nodes = Nodes::open(endpoint::parse(url, name)?, Duration::MAX)?;
        let guide = nodes.endpoint.address.clone();
        if nodes.info.is("redis_mode", "sentinel") || nodes.info.is("server_mode", "sentinel") {
            return Err(ImportError::IsSentinel(guide, name));
        }
        let mut version =
            nodes.info.get("redis_version").unwrap_or_default().split('.').map(|part| part.parse().unwrap_or(0));
        let mut side = Side {
            version: (version.next().unwrap_or(0), version.next().unwrap_or(0)),
            map: SlotOwners::single(&guide),
            nodes,
            guide,
            primaries: BTreeMap::new(),
            databases: BTreeSet::new(),
            history: History::default(),
            roles: Roles::new(name),
            audit: None,
            doubtful: Slots::new(),
            is_written: false,
            busy: Duration::ZERO,
        };
        side.refresh()?;
        side.doubtful.clear();
        Ok(side)
    }

    /// Reads the map of the slots, and the state of all primaries.
    pub fn refresh(&mut self) -> Result<(), ImportError> {
        let refreshed = self.refresh_map().and_then(|()| self.refresh_primaries());
        if refreshed.is_err() {
            // The guide may be down, or cut off from the others.
            let mut nodes: Vec<&String> = self.map.nodes().chain([&self.nodes.endpoint.address]).collect();
            nodes.sort_by_key(|address| (**address <= self.guide, *address));
            self.guide = nodes[0].clone();
        }
        if !self.nodes.is_cluster() {
            let info = if refreshed.is_ok() { self.primaries.values().next() } else { None };
            self.roles.check(&self.nodes.endpoint, info)?;
        }
        refreshed
    }

    fn refresh_map(&mut self) -> Result<(), ImportError> {
        if !self.nodes.is_cluster() {
            return Ok(());
        }
        let address = self.guide.clone();
        let map = self.with_link(&address, |link| Ok(link.slot_owners()?))?;
        map.check_complete().map_err(|error| ImportError::Unavailable { address, reason: error.to_string() })?;
        for slot in 0..SLOTS {
            if let (Ok(old), Ok(new)) = (self.map.owner(slot.into()), map.owner(slot.into()))
                && old != new
            {
                self.doubtful.insert(slot);
                self.history.note_move(slot, old);
            }
        }
        self.nodes.close(|address| map.nodes().all(|node| node != address));
        self.map = map;
        Ok(())
    }

    fn refresh_primaries(&mut self) -> Result<(), ImportError> {
        let addresses: Vec<String> = self.map.primaries.iter().chain(&self.map.empty_primaries).cloned().collect();
        self.primaries.retain(|address, _| addresses.contains(address));
        for address in addresses {
            let info = self.with_link(&address, read_info)?;
            let is_owner = self.map.primaries.contains(&address);
            if self.nodes.is_cluster() && is_owner && info.get("role") == Some("slave") {
                return Err(ImportError::Unavailable { address, reason: "it has become a replica".to_owned() });
            }
            self.databases.extend(info.databases().map(|(number, _)| number));
            if let Some(before) = self.primaries.get(&address) {
                // Tracking does not report SWAPDB.
                let swaps = |info: &Info| info.calls().find(|(name, _)| *name == "swapdb").map(|(_, calls)| calls);
                if swaps(&info) != swaps(before) || history::has_new_counters(before, &info) {
                    self.doubt(&address);
                }
            }
            self.primaries.insert(address, info);
        }
        self.history.update(&self.primaries, &self.map);
        Ok(())
    }

    /// Counts the write commands of other clients from now on. Returns false if the side does not tell them.
    pub fn start_audit(&mut self) -> Result<bool, ImportError> {
        self.refresh()?;
        let has_counts = self.primaries.values().all(|info| info.calls().next().is_some());
        let is_possible = has_counts && self.command_flags("set")?.is_some();
        self.audit = is_possible.then(|| WriteAudit::new(&self.primaries));
        Ok(is_possible)
    }

    /// The write commands of other clients, from the start of the audit to the last [`Side::refresh`].
    pub fn foreign_writes(&mut self) -> Result<WriteCalls, ImportError> {
        let unknown = self.audit.as_ref().map(|audit| audit.unclassified(&self.primaries)).unwrap_or_default();
        for name in unknown {
            // The nodes of a cluster may pass the importer's libraries on. Those of others are protected by their code.
            let is_ignored = self.is_written && name.starts_with("function");
            let flags = if is_ignored { Some(Vec::new()) } else { self.command_flags(&name)? };
            if let Some(audit) = &mut self.audit {
                audit.classify(name, flags.as_deref());
            }
        }
        Ok(self.audit.as_mut().map(|audit| audit.update(&self.primaries)).unwrap_or_default())
    }

    /// Fails if another client has written since the start of the audit.
    pub fn check_no_writers(&mut self) -> Result<(), ImportError> {
        if self.audit.is_none() {
            return Ok(());
        }
        self.refresh()?;
        let writes = self.foreign_writes()?;
        if writes.is_empty() { Ok(()) } else { Err(ImportError::ForeignWrites(writes)) }
    }

    /// `None` if the side refuses to tell. An unknown command has none.
    fn command_flags(&mut self, name: &str) -> Result<Option<Vec<Reply>>, ImportError> {
        let flags = |reply: &Reply| Some(reply.as_slice()?.first()?.as_slice()?.get(2)?.as_slice()?.to_vec());
        Ok(self.ask(&["COMMAND", "INFO", name])?.map(|reply| flags(&reply).unwrap_or_default()))
    }

    /// Whether hash fields can expire there, as far as it tells.
    pub fn has_field_ttls(&mut self) -> Result<bool, ImportError> {
        Ok(self.command_flags("hpexpireat")?.is_none_or(|flags| !flags.is_empty()))
    }

    /// The memory that the replies to the import may take on any primary without doing harm.
    pub fn room(&self) -> u64 {
        let mut room = u64::MAX;
        for info in self.primaries.values() {
            let limit = info.number("maxmemory");
            if limit > 0 {
                let used = info.number("used_memory").saturating_sub(info.number("mem_not_counted_for_evict"));
                // A cache that evicts in normal operation is always full. It can lend the place of its coldest keys.
                let lent = if info.number("evicted_keys") > 0 { limit / 25 } else { 0 };
                room = room.min(limit.saturating_sub(used).max(lent));
            }
        }
        room
    }

    /// Marks the slots of a node as [`Side::doubtful`].
    pub fn doubt(&mut self, address: &str) {
        self.doubtful.append(&mut slots_of(&self.map, address));
    }

    /// The address of a single server that is a replica.
    pub fn replica(&self) -> Option<String> {
        let mut replicas =
            self.primaries.iter().filter(|(_, info)| !self.nodes.is_cluster() && info.get("role") == Some("slave"));
        replicas.next().map(|(address, _)| address.clone())
    }

    pub fn key_count(&self) -> u64 {
        history::key_count(&self.primaries)
    }

    /// The sum of a field of `INFO` over the primaries with slots.
    pub fn sum(&self, field: &str) -> u64 {
        self.map.primaries.iter().filter_map(|address| self.primaries.get(address)).map(|info| info.number(field)).sum()
    }

    /// [`NodeConnection::clock_offset_ms`] of the node with a key, and its possible error.
    pub fn clock_of(&self, key: &[u8]) -> (i64, i64) {
        let link = self.map.owner(slot::of(key).index()).ok().and_then(|address| self.nodes.get(address));
        link.map_or((0, 0), |link| (link.clock_offset_ms, link.round_trip.as_millis() as i64 / 2 + 1))
    }

    /// Works with the connection to a node, and closes it if it fails.
    pub fn with_link<T>(
        &mut self,
        address: &str,
        work: impl FnOnce(&mut NodeConnection) -> Result<T, ImportError>,
    ) -> Result<T, ImportError> {
        let result = work(self.nodes.at(address)?);
        if matches!(result, Err(ImportError::Connection { .. })) {
            self.nodes.close(|open| open == address);
            // The node may still run writes of this connection.
            if self.is_written {
                self.doubt(address);
            }
        }
        result
    }

    /// One step of a walk over the keys of a node, which starts and ends with the cursor `0`.
    pub fn scan(&mut self, address: &str, database: u64, cursor: &[u8], count: usize) -> Result<ScanStep, ImportError> {
        let started = Instant::now();
        let (reply, network) = self.with_link(address, |link| {
            link::select(link, database)?;
            Ok((link.call(&[b"SCAN", cursor, b"COUNT", count.to_string().as_bytes()])?, link.round_trip))
        })?;
        self.busy += started.elapsed().saturating_sub(network);
        let Some([Reply::Bulk(cursor), Reply::Array(found)]) = reply.as_slice() else {
            return Err(ImportError::UnexpectedReply { address: address.to_owned(), request: "SCAN" });
        };
        let keys = found.iter().filter_map(Reply::as_bytes).map(<[u8]>::to_vec).collect();
        Ok(ScanStep { cursor: cursor.to_vec(), keys })
    }

    /// Sends a command without keys to a node. An error reply is an error.
    pub fn call(&mut self, address: &str, words: &[impl AsRef<[u8]>]) -> Result<Reply, ImportError> {
        self.with_link(address, |link| Ok(link.call(words)?))
    }

    /// Like [`Side::call`], to any primary. `None` if it refuses the command.
    pub fn ask(&mut self, words: &[impl AsRef<[u8]>]) -> Result<Option<Reply>, ImportError> {
        optional(self.call(&self.map.primaries[0].clone(), words))
    }

    /// Sends a command to the node with a key. An error reply is an error.
    pub fn call_for(&mut self, database: u64, key: &[u8], words: &[&[u8]]) -> Result<Reply, ImportError> {
        match self.run(database, &[Request::new(key, words)])?.remove(0).remove(0) {
            Reply::Error(reply) => Err(NodeError::refused(&self.nodes.endpoint.address, words, &reply).into()),
            reply => Ok(reply),
        }
    }

    /// Runs requests on all nodes at once, and follows redirections. Returns a reply for each command.
    pub fn run(&mut self, database: u64, requests: &[Request]) -> Result<Vec<Vec<Reply>>, ImportError> {
        let mut replies = vec![Vec::new(); requests.len()];
        let mut routes: BTreeMap<&str, Vec<Route>> = BTreeMap::new();
        for (index, request) in requests.iter().enumerate().filter(|(_, request)| !request.is_empty()) {
            let owner = self.map.owner(request.slot).unwrap_or(&self.guide);
            routes.entry(owner).or_default().push(Route { index, is_asking: false });
        }
        let mut routes: Routes = routes.into_iter().map(|(address, routes)| (address.to_owned(), routes)).collect();
        let mut attempts = 0;
        while !routes.is_empty() {
            let open = |routes: &Routes| routes.values().map(Vec::len).sum::<usize>();
            let mut exchange = Exchange { requests, replies: &mut replies, next: Routes::new(), obstacle: None };
            self.exchange(database, &routes, &mut exchange)?;
            attempts = if open(&exchange.next) < open(&routes) { 0 } else { attempts + 1 };
            routes = exchange.next;
            match exchange.obstacle {
                Some(error) if attempts == ATTEMPTS_MAX => return Err(error),
                _ => std::thread::sleep(ATTEMPT_PAUSE * attempts.min(1)),
            }
        }
        Ok(replies)
    }

    /// Sends to all nodes before it reads from any. The failure of one leaves the other connections in order.
    fn exchange(&mut self, database: u64, routes: &Routes, exchange: &mut Exchange<'_>) -> Result<(), ImportError> {
        let (started, mut network, mut failure) = (Instant::now(), Duration::ZERO, None);
        let mut sent = Vec::new();
        for (address, routes) in routes {
            if let Some(audit) = &mut self.audit {
                for Route { index, .. } in routes {
                    for name in exchange.requests[*index].names().skip(exchange.replies[*index].len()) {
                        audit.expect(name);
                    }
                }
            }
            match self
                .with_link(address, |link| link::select(link, database).and_then(|()| exchange.send(link, routes)))
            {
                Ok(()) => sent.push((address, routes)),
                Err(error) => failure = Some(error),
            }
        }
        for (address, routes) in sent {
            match self.with_link(address, |link| exchange.receive(link, routes).map(|()| link.round_trip)) {
                Ok(round_trip) => network = network.max(round_trip),
                Err(error) => failure = Some(error),
            }
        }
        self.busy += started.elapsed().saturating_sub(network);
        failure.map_or(Ok(()), Err)
    }
}

/// With `commandstats`, if the node has them.
fn read_info(link: &mut NodeConnection) -> Result<Info, ImportError> {
    let replies = link.io(|connection| connection.pipeline(&[&["INFO"][..], &["INFO", "commandstats"]]))?;
    if let Reply::Error(reply) = &replies[0] {
        return Err(NodeError::refused(&link.address, &["INFO"], reply).into());
    }
    let texts = replies.iter().filter(|reply| !reply.is_error()).filter_map(Reply::as_bytes);
    let info = Info::new(texts.map(String::from_utf8_lossy).collect::<String>());
    // Its databases are not all listed yet.
    if info.get("loading") == Some("1") {
        return Err(NodeError::refused(&link.address, &["INFO"], b"LOADING it is loading its data").into());
    }
    Ok(info)
}

/// The requests for each node.
type Routes = BTreeMap<String, Vec<Route>>;

struct Route {
    index: usize,
    /// Whether the request follows an `ASK`.
    is_asking: bool,
}

/// One round trip. A request goes on with its first command that has no reply.
struct Exchange<'a> {
    requests: &'a [Request],
    replies: &'a mut [Vec<Reply>],
    next: Routes,
    /// Why a request is not finished.
    obstacle: Option<ImportError>,
}

impl Exchange<'_> {
    fn send(&self, link: &mut NodeConnection, routes: &[Route]) -> Result<(), ImportError> {
        let mut bytes = Vec::new();
        for Route { index, is_asking } in routes {
            for command in &self.requests[*index].commands[self.replies[*index].len()..] {
                if *is_asking {
                    encode_request(&["ASKING"], &mut bytes);
                }
                bytes.extend_from_slice(command);
            }
        }
        Ok(link.io(|connection| connection.send_raw(&bytes))?)
    }

    fn receive(&mut self, link: &mut NodeConnection, routes: &[Route]) -> Result<(), ImportError> {
        for &Route { index, is_asking } in routes {
            let mut is_repeated = false;
            for _ in self.replies[index].len()..self.requests[index].commands.len() {
                if is_asking {
                    link.io(Connection::receive)?;
                }
                let reply = link.io(Connection::receive)?;
                if is_repeated {
                    continue;
                }
                if let Reply::Error(error) = &reply
                    && let Some((address, is_asking)) = next_node(error, &link.address)
                {
                    self.next.entry(address).or_default().push(Route { index, is_asking });
                    let (address, reason) = (link.address.clone(), link::text(error));
                    self.obstacle = Some(ImportError::Unavailable { address, reason });
                    is_repeated = true;
                } else {
                    self.replies[index].push(reply);
                }
            }
        }
        Ok(())
    }
}

/// Where to repeat a command after an error reply, and whether it needs `ASKING` there.
fn next_node(error: &[u8], from: &str) -> Option<(String, bool)> {
    if link::is_temporary(error) {
        return Some((from.to_owned(), false));
    }
    let [code @ ("MOVED" | "ASK"), _, address] = str::from_utf8(error).ok()?.split(' ').collect::<Vec<_>>()[..] else {
        return None;
    };
    let port = address.rsplit_once(':')?.1;
    let host = Some(host_of(address)).filter(|host| !host.is_empty()).unwrap_or(host_of(from));
    Some((join_address(host, port), code == "ASK"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn redirections_name_the_next_node() {
        let next = |error: &str| next_node(error.as_bytes(), "old:1");
        assert_eq!(next("MOVED 7 10.0.0.2:2"), Some(("10.0.0.2:2".to_owned(), false)));
        assert_eq!(next("ASK 7 ::1:2"), Some(("[::1]:2".to_owned(), true)));
        assert_eq!(next("MOVED 7 :2"), Some(("old:2".to_owned(), false)));
        assert_eq!(next("TRYAGAIN later"), Some(("old:1".to_owned(), false)));
        assert_eq!(next("BUSYKEY it exists"), None);
    }
}
