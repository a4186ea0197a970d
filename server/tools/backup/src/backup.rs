//! Joins the snapshots of all primaries to one file.
//!
//! Slots may move meanwhile, and a node then has keys of slots that it does not own. So each slot is taken from one
//! snapshot, whose node owned it both before and after the snapshot began. Nodes are asked until no slot is missing.

use crate::format::{Item, ItemReader, ItemWriter, rule_fields};
use crate::nodes::{RETRY_MAX, RETRY_PAUSE, key_count};
use crate::timestamp::now_ms;
use crate::{BackupError, Location, Progress, Summary};
use larder_persist::rdb::GuardSet;
use larder_remote::{NodeConnection, NodeError, Nodes};
use larder_wire::connection;
use larder_wire::resp::Reply;
use larder_wire::slot::{self, SLOTS};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const READ_BYTES: usize = 256 << 10;

/// The longest line in front of a snapshot.
const LINE_MAX: usize = 1024;

/// How long a node may be busy with other snapshots.
const START_MAX: Duration = Duration::from_secs(3600);

/// Writes all keys, functions and rules of the nodes to a location, with one value in memory at a time.
///
/// # Errors
///
/// [`BackupError`]. An earlier backup at the location is then unchanged.
pub fn backup(nodes: &mut Nodes, to: Location, progress: &mut dyn FnMut(Progress)) -> Result<Summary, BackupError> {
    let map = nodes.slot_map()?;
    map.check_complete()?;
    let rules = rules(nodes)?;
    let mut backup = Backup {
        keys_expected: key_count(nodes, &map)?,
        writer: ItemWriter::new(to.create()?, now_ms()),
        libraries: BTreeMap::new(),
        guards: GuardSet::default(),
        summary: Summary { shards: map.primaries.len(), rules: rules.len(), ..Summary::default() },
        progress,
    };
    rules.iter().try_for_each(|rule| backup.writer.write(rule, now_ms()))?;
    let (mut missing, mut advanced) = (vec![true; SLOTS.into()], Instant::now());
    while let Some(slot) = missing.iter().position(|is_missing| *is_missing) {
        let address = nodes.slot_map()?.owner(slot)?.to_owned();
        let before = nodes.slot_map_of(&address)?;
        let snapshot = request_snapshot(nodes.endpoint.connect_to(&address)?)?;
        let after = nodes.slot_map_of(&address)?;
        let take = |(slot, is_missing)| before.is_own(slot) && after.is_own(slot) && std::mem::take(is_missing);
        let slots: Vec<bool> = missing.iter_mut().enumerate().map(take).collect();
        if slots.contains(&true) {
            backup.copy(snapshot, &slots)?;
            advanced = Instant::now();
        } else if advanced.elapsed() < RETRY_MAX {
            std::thread::sleep(RETRY_PAUSE);
        } else {
            return Err(NodeError::SlotNotServed(slot).into());
        }
    }
    let guards = backup.guards.count();
    Ok(Summary { bytes: backup.writer.finish()?, guards, libraries: backup.libraries.len(), ..backup.summary })
}

fn rules(nodes: &mut Nodes) -> Result<Vec<Item>, NodeError> {
    if !nodes.is_larder() {
        return Ok(Vec::new());
    }
    let node = nodes.first()?;
    let rule = |pair: &[Reply]| {
        let [prefix, fields] = pair else { return None };
        let words = std::iter::once(prefix.as_bytes()?).chain(rule_fields(fields.as_slice()?)?);
        Some(Item::Rule(words.map(<[u8]>::to_vec).collect()))
    };
    let list = node.call(&["CACHE.RULE", "LIST"])?;
    let rules = list.as_slice().and_then(|list| list.chunks(2).map(rule).collect());
    rules.ok_or_else(|| node.unexpected("CACHE.RULE LIST"))
}

/// Returns when the snapshot has begun. The connection then carries the file, and is closed after it.
fn request_snapshot(mut node: NodeConnection) -> Result<NodeConnection, NodeError> {
    node.call(&["REPLCONF", "capa", "eof", "capa", "larder", "rdb-only", "1"])?;
    node.io(|connection| connection.send(&["SYNC"]))?;
    let (mut line, started) = (Vec::new(), Instant::now());
    loop {
        line.extend(receive(&mut node, 1)?);
        match &line[..] {
            // The node sends empty lines while it waits for another snapshot.
            [b'\n'] if started.elapsed() < START_MAX => line.clear(),
            [b'\n'] => return node.io(|_| Err(connection::Error::TimedOut)),
            [b'$', .., b'\n'] => return Ok(node),
            [b'-', reply @ .., b'\n'] => return Err(node.refused(&["SYNC"], reply)),
            [b'$' | b'-', ..] if line.len() < LINE_MAX => {}
            _ => return Err(node.unexpected("SYNC")),
        }
    }
}

/// Waits for `len` bytes, or for the last ones.
fn receive(node: &mut NodeConnection, len: usize) -> Result<Vec<u8>, NodeError> {
    node.io(|connection| match connection.receive_raw(len)? {
        bytes if bytes.is_empty() => Err(connection::Error::Closed),
        bytes => Ok(bytes),
    })
}

struct Backup<'a> {
    writer: ItemWriter,
    /// The code of the libraries that are written, by name.
    libraries: BTreeMap<String, Vec<u8>>,
    guards: GuardSet,
    summary: Summary,
    keys_expected: u64,
    progress: &'a mut dyn FnMut(Progress),
}

impl Backup<'_> {
    /// Copies the libraries of a snapshot, and its keys in some slots.
    fn copy(&mut self, mut snapshot: NodeConnection, slots: &[bool]) -> Result<(), BackupError> {
        let (mut reader, now_ms) = (ItemReader::new(), now_ms());
        while !reader.has_ended() {
            reader.file.feed(&receive(&mut snapshot, READ_BYTES)?);
            while let Some(item) = reader.next_item()? {
                match &item {
                    Item::Key(entry, _) if slots[slot::of(&entry.key).index()] => {
                        // Snapshots also have expired values that may be served stale.
                        let is_expired = entry.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms);
                        self.summary.keys += u64::from(!self.guards.add(entry) && !is_expired);
                    }
                    Item::Library(code) if self.add_library(code) => {}
                    _ => continue,
                }
                self.writer.write(&item, now_ms)?;
            }
            let done = self.summary.keys;
            (self.progress)(Progress::Saving { done, all: self.keys_expected.max(done) });
        }
        self.summary.warnings.extend(reader.findings.lines());
        Ok(())
    }

    /// Returns whether the library is new. Each shard has its own, usually the same ones.
    fn add_library(&mut self, code: &[u8]) -> bool {
        let text = String::from_utf8_lossy(code);
        let header = text.lines().next().unwrap_or_default();
        let name = header.rsplit('=').next().unwrap_or_default().trim();
        let Some(known) = self.libraries.get(name) else {
            self.libraries.insert(name.to_owned(), code.to_vec());
            return true;
        };
        let warning = format!("the shards have different versions of the library {name}; the backup has the first");
        if known != code && !self.summary.warnings.contains(&warning) {
            self.summary.warnings.push(warning);
        }
        false
    }
}
