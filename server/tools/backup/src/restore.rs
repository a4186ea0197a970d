//! Sends the items of a file to the nodes that own them, as ordinary commands.

use crate::format::{self, Item, ItemReader};
use crate::kept_keys::KeptKeys;
use crate::location::BackupSource;
use crate::nodes::{RETRY_MAX, RETRY_PAUSE, evicted_keys, has_site, key_count};
use crate::timestamp::now_ms;
use crate::{BackupError, Location, Progress, Summary};
use larder_persist::rdb::file::RdbEntry;
use larder_persist::rdb::file_write::EntryMetadata;
use larder_persist::rdb::{self, GuardSet, INCOMPLETE_FILTER, RdbValue};
use larder_remote::{NodeConnection, NodeError, Nodes, SlotOwners};
use larder_wire::connection::Connection;
use larder_wire::resp::{Reply, encode_request};
use larder_wire::slot;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, BufRead, Read};
use std::time::Instant;

/// Bytes of requests to collect before they are sent.
const BATCH_BYTES: usize = 256 << 10;

/// The default limit of nodes for a request. It also limits the memory that a damaged length can take here.
const ITEM_BYTES_MAX: usize = 1 << 30;

/// The codes of error replies after which a request may succeed later, or on another node.
const TEMPORARY_ERRORS: [&str; 6] = ["MOVED ", "CLUSTERDOWN ", "TRYAGAIN ", "LOADING ", "BUSY ", "RATELIMIT "];

/// The flags of `larder restore`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestoreOptions {
    /// Whether keys of the nodes are overwritten.
    pub force: bool,
    /// Whether keys lose their versions, so that sites take them for new writes.
    pub as_new: bool,
    /// Whether only the kept keys that the nodes lack are restored, and no functions or rules.
    pub kept: bool,
}

/// Reads a backup or any other RDB file twice: to check it, and to write its keys, functions and rules to the nodes.
/// Without `force` or `kept`, they must have no keys.
///
/// # Errors
///
/// [`BackupError::Incomplete`] if the nodes may have a part of the data. After all others they are unchanged.
pub fn restore(
    nodes: &mut Nodes,
    from: Location,
    RestoreOptions { force, as_new, kept }: RestoreOptions,
    progress: &mut dyn FnMut(Progress),
) -> Result<Summary, BackupError> {
    let map = nodes.slot_map()?;
    map.check_complete()?;
    if let (keys @ 1.., false) = (key_count(nodes, &map)?, force || kept) {
        return Err(BackupError::NotEmpty(keys));
    }
    let mut source = from.open()?;
    let (bytes, mut keys) = (source.size(), 0_u64);
    let mut highest_database = 0_u64;
    let mut only = kept.then(|| KeptKeys::new(nodes));
    let mut warnings = each_item(&mut *source, &mut |item, offset| {
        if let (Item::Rule(words), Some(only)) = (&item, &mut only) {
            only.add_rule(words);
        }
        if let Item::Key(entry, _) = &item {
            keys += u64::from(entry.guard().is_none());
            if entry.database > highest_database && entry.expiry_ms.is_none_or(|expiry_ms| expiry_ms > now_ms()) {
                highest_database = entry.database;
            }
        }
        progress(Progress::Checking { done: offset.min(bytes), all: bytes });
        Ok(())
    })?;
    check_database(nodes, &map, highest_database)?;
    let versions = if as_new {
        VersionUse::Dropped
    } else if !has_site(nodes) {
        VersionUse::Sent
    } else if may_check_keys(nodes)? {
        VersionUse::Checked
    } else {
        warnings.push("the user lacks +exists, so keys that the site rejects are counted as restored".to_owned());
        VersionUse::Sent
    };
    let summary = Summary { bytes, warnings, shards: map.primaries.len(), ..Summary::default() };
    let restore =
        Restore { nodes, map, versions, only, batch: Vec::new(), batch_bytes: 0, guards: GuardSet::default(), summary };
    let restored = restore.run(&mut *source, &mut |done| progress(Progress::Restoring { done, all: keys.max(done) }));
    restored.map_err(|error| BackupError::Incomplete(error.into()))
}

/// What a restore does with the versions of replicated keys.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VersionUse {
    Dropped,
    Sent,
    /// A key with a version is sent only if it is missing. It is looked up again, since a site removes a deleted version.
    Checked,
}

/// Whether the user may run `EXISTS`.
fn may_check_keys(nodes: &mut Nodes) -> Result<bool, NodeError> {
    match nodes.first()?.call(&["EXISTS", ""]) {
        Err(NodeError::Refused { reply, .. }) => Ok(!reply.starts_with("NOPERM")),
        answer => answer.map(|_| true),
    }
}

/// Fails unless all primaries have a database.
fn check_database(nodes: &mut Nodes, map: &SlotOwners, number: u64) -> Result<(), BackupError> {
    for address in &map.primaries {
        match nodes.at(address)?.call(&["SELECT", &number.to_string()]) {
            Err(NodeError::Refused { address, reply, .. }) if reply.contains("out of range") => {
                return Err(BackupError::NoDatabase { address, number });
            }
            selected => _ = selected?,
        }
    }
    Ok(())
}

/// Visits each item with the offset of its end. Returns how the items differ from the file.
fn each_item(
    source: &mut dyn BackupSource,
    visit: &mut dyn FnMut(Item, u64) -> Result<(), BackupError>,
) -> Result<Vec<String>, BackupError> {
    let failure = Cell::new(None);
    let failed = |error| failure.take().unwrap_or(BackupError::Compressed(error));
    let bytes = SourceBytes { source, offset: 0, piece: io::Cursor::default(), failure: &failure };
    let (mut file, _) = rdb::decompressed(bytes).map_err(failed)?;
    let (mut reader, mut buffer) = (ItemReader::new(), vec![0; BATCH_BYTES]);
    while !reader.has_ended() {
        if reader.file.unread().len() > ITEM_BYTES_MAX {
            return Err(BackupError::ItemTooLong(reader.file.offset()));
        }
        match file.read(&mut buffer).map_err(failed)? {
            0 => _ = reader.file.end_of_input()?,
            len => reader.file.feed(&buffer[..len]),
        }
        while let Some(item) = reader.next_item()? {
            visit(item, reader.file.offset())?;
        }
    }
    Ok(reader.findings.lines())
}

/// A file from its start.
struct SourceBytes<'a> {
    source: &'a mut dyn BackupSource,
    offset: u64,
    piece: io::Cursor<Vec<u8>>,
    /// Why a read has failed.
    failure: &'a Cell<Option<BackupError>>,
}

impl Read for SourceBytes<'_> {
    fn read(&mut self, room: &mut [u8]) -> io::Result<usize> {
        if self.piece.fill_buf()?.is_empty() {
            let piece = self.source.read_at(self.offset).map_err(|error| self.failure.set(Some(error)));
            self.piece = io::Cursor::new(piece.map_err(|()| io::ErrorKind::Other)?);
            self.offset += self.piece.get_ref().len() as u64;
        }
        self.piece.read(room)
    }
}

/// Makes a restored key a negative entry. For a user without this command, it stays an ordinary key until its TTL ends.
const SET_NEGATIVE: &str = "CACHE.SET";

/// What the requests for a key are for, which tells what their last reply means.
enum KeyPurpose {
    Guard,
    Write,
    /// A transaction that ends with `CACHE.WRITTEN` and `EXISTS`.
    CheckedWrite,
    /// An `EXISTS`, and the requests that follow if the key is missing.
    Lookup(Box<KeyRequests>),
}

/// The requests that restore one key. They can be repeated.
struct KeyRequests {
    key: Vec<u8>,
    database: u64,
    encoded: Vec<u8>,
    commands: Vec<&'static str>,
    purpose: KeyPurpose,
}

impl KeyRequests {
    fn empty(key: Vec<u8>, database: u64, purpose: KeyPurpose) -> Self {
        Self { key, database, encoded: Vec::new(), commands: Vec::new(), purpose }
    }

    fn new(entry: RdbEntry, metadata: &EntryMetadata, versions: VersionUse, replaces: bool, now_ms: u64) -> Self {
        let purpose = if entry.guard().is_some() { KeyPurpose::Guard } else { KeyPurpose::Write };
        let mut requests = Self::empty(entry.key, entry.database, purpose);
        let (expiry, payload) = (entry.expiry_ms.unwrap_or(0).to_string(), format::payload(&entry.value));
        let frequency = entry.frequency.map(|frequency| ("FREQ", frequency.to_string()));
        let usage = frequency.or_else(|| Some(("IDLETIME", entry.idle_s?.to_string())));
        let usage = usage.iter().flat_map(|(option, value)| [option.as_bytes(), value.as_bytes()]);
        let version = metadata.date.and_then(|date| date.version());
        if version.is_some() {
            // Before it has its version, the value would count as a new write, and replace newer ones in other sites.
            requests.add_keyless("MULTI");
        }
        let replace = replaces.then_some(&b"REPLACE"[..]);
        requests.add("RESTORE", [expiry.as_bytes(), &payload, b"ABSTTL"].into_iter().chain(replace).chain(usage));
        if let RdbValue::String(marker) = &entry.value
            && metadata.is_negative
            && version.is_none()
        {
            requests.add(SET_NEGATIVE, [marker, &b"PXAT"[..], expiry.as_bytes(), b"NEGATIVE"]);
        }
        if !metadata.labels.tags.is_empty() {
            requests.add("CACHE.TAG", metadata.labels.tags.iter().map(|tag| &tag[..]));
        }
        // The database has got rows since the backup, so the filter of a guard is incomplete.
        let flags =
            if matches!(requests.purpose, KeyPurpose::Guard) { INCOMPLETE_FILTER } else { metadata.labels.flags };
        if flags != 0 {
            requests.add("MEMCACHED.FLAGS", [flags.to_string().as_bytes()]);
        }
        if let Some(written) = metadata.date {
            let mut args = vec![written.unix_ms(now_ms).to_string()];
            let version = version.filter(|_| versions != VersionUse::Dropped);
            args.extend(version.into_iter().flat_map(|version| ["VERSION".to_owned(), version.text()]));
            requests.add("CACHE.WRITTEN", args.iter().map(String::as_bytes));
        }
        if version.is_some() {
            if versions == VersionUse::Checked && matches!(requests.purpose, KeyPurpose::Write) {
                requests.add("EXISTS", []);
                requests.purpose = KeyPurpose::CheckedWrite;
            }
            requests.add_keyless("EXEC");
        }
        requests
    }

    /// Makes the requests depend on the key being missing.
    fn if_missing(self) -> Self {
        let mut lookup = Self::empty(self.key.clone(), self.database, KeyPurpose::Lookup(Box::new(self)));
        lookup.add("EXISTS", []);
        lookup
    }

    /// Counts the key by the last reply, or returns the requests that follow.
    fn finish(self, reply: &Reply, summary: &mut Summary) -> Option<Self> {
        match (self.purpose, reply.as_slice()) {
            (KeyPurpose::Guard, _) => {}
            (KeyPurpose::Lookup(write), _) if reply.as_int() == Some(0) => return Some(*write),
            (KeyPurpose::Lookup(_), _) => summary.kept += 1,
            // The key was gone before it got its version: its TTL has ended on the way.
            (KeyPurpose::CheckedWrite, Some([.., Reply::Int(0), _])) => summary.expired += 1,
            (KeyPurpose::CheckedWrite, Some([.., Reply::Int(0)])) => summary.deleted += 1,
            (KeyPurpose::CheckedWrite | KeyPurpose::Write, _) => summary.keys += 1,
        }
        None
    }

    fn add<'a>(&mut self, command: &'static str, args: impl IntoIterator<Item = &'a [u8]>) {
        let mut words: Vec<&[u8]> = args.into_iter().collect::<Vec<&'a [u8]>>();
        words.splice(..0, [command.as_bytes(), &self.key]);
        encode_request(&words, &mut self.encoded);
        self.commands.push(command);
    }

    fn add_keyless(&mut self, command: &'static str) {
        encode_request(&[command], &mut self.encoded);
        self.commands.push(command);
    }

    /// Reads the replies. Returns the last one, or `None` if the requests have to be repeated.
    fn read_replies(&self, node: &mut NodeConnection, may_retry: bool) -> Result<Option<Reply>, NodeError> {
        let mut has_failed = false;
        let mut last = None;
        for command in &self.commands {
            let reply: &Reply = last.insert(node.io(Connection::receive)?);
            let replies = reply.as_slice().unwrap_or(std::slice::from_ref(reply));
            let Some(Reply::Error(reply)) = replies.iter().find(|reply| reply.is_error()) else { continue };
            if *command == SET_NEGATIVE && reply.starts_with(b"NOPERM") {
                continue;
            }
            let is_temporary = may_retry && TEMPORARY_ERRORS.iter().any(|code| reply.starts_with(code.as_bytes()));
            if !is_temporary && !has_failed {
                return Err(node.refused(&[command.as_bytes(), &self.key], reply));
            }
            has_failed = true;
        }
        Ok(last.filter(|_| !has_failed))
    }
}

struct Restore<'a> {
    nodes: &'a mut Nodes,
    map: SlotOwners,
    versions: VersionUse,
    /// `None` if everything is restored.
    only: Option<KeptKeys>,
    batch: Vec<KeyRequests>,
    batch_bytes: usize,
    guards: GuardSet,
    summary: Summary,
}

impl Restore<'_> {
    fn run(mut self, source: &mut dyn BackupSource, progress: &mut dyn FnMut(u64)) -> Result<Summary, BackupError> {
        let first_map = self.nodes.slot_map()?;
        let evicted_before = evicted_keys(self.nodes, &first_map)?;
        let mut rules = Vec::new();
        each_item(source, &mut |item, _| {
            match item {
                Item::Key(entry, _) if self.only.as_ref().is_some_and(|only| !only.contains(&entry)) => {}
                Item::Key(entry, metadata) => self.add_key(*entry, &metadata)?,
                Item::Library(_) | Item::Rule(_) if self.only.is_some() => {}
                Item::Library(code) => self.load_library(&code)?,
                Item::Rule(words) => rules.push(words),
            }
            progress(self.summary.keys + self.summary.expired + self.summary.deleted + self.summary.kept);
            Ok(())
        })?;
        self.send_batch()?;
        if let deleted @ 1.. = self.summary.deleted {
            let advice = "To restore them, use --as-new --force";
            self.summary.warnings.push(format!("keys deleted after the backup stay deleted: {deleted}. {advice}"));
        }
        self.summary.guards = self.guards.count();
        if self.summary.guards > 0 {
            let warning = "the guards lack the rows that were created after the backup, and let all keys pass until CACHE.GUARD LOAD";
            self.summary.warnings.push(warning.to_owned());
        }
        let evicted = evicted_keys(self.nodes, &first_map)?.saturating_sub(evicted_before);
        // Rules come last, since their limits would slow the restore down.
        rules.iter().try_for_each(|rule| self.set_rule(rule))?;
        if evicted > 0 { Err(BackupError::Evicted(evicted)) } else { Ok(self.summary) }
    }

    fn add_key(&mut self, entry: RdbEntry, metadata: &EntryMetadata) -> Result<(), BackupError> {
        let now_ms = now_ms();
        if entry.expiry_ms.is_some_and(|expiry_ms| expiry_ms <= now_ms) {
            self.summary.expired += 1;
            return Ok(());
        }
        self.guards.add(&entry);
        // With `--kept`, a key that a client creates after the lookup fails the restore, and is not overwritten.
        let requests = KeyRequests::new(entry, metadata, self.versions, self.only.is_none(), now_ms);
        self.batch_bytes += requests.encoded.len();
        let is_checked = self.only.is_some() || matches!(requests.purpose, KeyPurpose::CheckedWrite);
        self.batch.push(if is_checked { requests.if_missing() } else { requests });
        if self.batch_bytes >= BATCH_BYTES { self.send_batch() } else { Ok(()) }
    }

    /// Returns when each key of the batch is on its node.
    fn send_batch(&mut self) -> Result<(), BackupError> {
        self.batch_bytes = 0;
        let mut advanced = Instant::now();
        loop {
            let mut has_failed = false;
            let mut groups: BTreeMap<(&str, u64), Vec<KeyRequests>> = BTreeMap::new();
            for key in self.batch.drain(..) {
                groups.entry((self.map.owner(slot::of(&key.key).index())?, key.database)).or_default().push(key);
            }
            for ((address, database), keys) in groups {
                let node = self.nodes.at(address)?;
                // Not pipelined: if it fails, the keys would land in another database.
                node.call(&["SELECT", &database.to_string()])?;
                let requests = keys.iter().map(|key| &key.encoded[..]).collect::<Vec<_>>().concat();
                node.io(|connection| connection.send_raw(&requests))?;
                for key in keys {
                    if let Some(reply) = key.read_replies(node, advanced.elapsed() < RETRY_MAX)? {
                        advanced = Instant::now();
                        self.batch.extend(key.finish(&reply, &mut self.summary));
                    } else {
                        has_failed = true;
                        self.batch.push(key);
                    }
                }
            }
            if self.batch.is_empty() {
                return Ok(());
            }
            if has_failed {
                std::thread::sleep(RETRY_PAUSE);
                self.map = self.nodes.slot_map()?;
            }
        }
    }

    fn load_library(&mut self, code: &[u8]) -> Result<(), BackupError> {
        for address in &self.nodes.slot_map()?.primaries {
            self.nodes.at(address)?.call(&[&b"FUNCTION"[..], b"LOAD", b"REPLACE", code])?;
        }
        self.summary.libraries += 1;
        Ok(())
    }

    /// A rule that the nodes already have for the prefix stays: it may come from their configuration.
    fn set_rule(&mut self, rule: &[Vec<u8>]) -> Result<(), BackupError> {
        let Some((prefix, fields)) = rule.split_first() else { return Ok(()) };
        let mut fields: Vec<&[u8]> = fields.iter().map(Vec::as_slice).collect();
        if let Some(at) = fields.as_chunks::<2>().0.iter().position(|field| field[0] == b"sites")
            && !has_site(self.nodes)
        {
            fields[2 * at + 1] = b"local";
            fields = fields
                .as_chunks::<2>()
                .0
                .iter()
                .filter(|field| !field[0].starts_with(b"site-"))
                .flatten()
                .copied()
                .collect();
            let prefix = prefix.escape_ascii();
            self.summary
                .warnings
                .push(format!("the target belongs to no site, so the keys under '{prefix}' stay local"));
        }
        let node = self.nodes.first()?;
        match node.call(&[&b"CACHE.RULE"[..], b"GET", prefix])?.as_slice() {
            None => _ = node.call(&[&[&b"CACHE.RULE"[..], b"SET", prefix], &fields[..]].concat())?,
            Some(found) if format::rule_fields(found) == Some(fields) => {}
            Some(_) => {
                let prefix = prefix.escape_ascii();
                self.summary.warnings.push(format!("the target has a different rule for '{prefix}', and keeps it"));
                return Ok(());
            }
        }
        self.summary.rules += 1;
        Ok(())
    }
}
