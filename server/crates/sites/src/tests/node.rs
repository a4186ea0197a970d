//! A primary with a naive key space, and the stream that its replica gets.

use crate::*;
use larder_base::digest;
use larder_base::stamp::Version;
use larder_rules::SiteMode;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

pub const SLOTS: u16 = 4;
const TAG: &[u8] = b"tag";

/// The groups that commands invalidate.
pub const GROUPS: [GroupTarget<'static>; 4] = [
    GroupTarget::Tag { tag: TAG },
    GroupTarget::Prefix { prefix: b"s:1" },
    GroupTarget::Prefix { prefix: b"p:1" },
    GroupTarget::Prefix { prefix: b"" },
];

pub fn slot_of(name: &[u8]) -> u16 {
    (digest::of(name) % u64::from(SLOTS)) as u16
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Entry {
    pub value: u64,
    pub has_tag: bool,
    pub state: KeyState,
}

pub fn is_in(target: GroupTarget<'_>, name: &[u8], has_tag: bool) -> bool {
    match target {
        GroupTarget::Tag { .. } => has_tag,
        GroupTarget::Prefix { prefix } => name.starts_with(prefix),
        GroupTarget::Strings => true,
    }
}

/// An item of a replication stream or of a snapshot.
#[derive(Clone)]
pub enum Record {
    Key(Vec<u8>, Option<Entry>),
    Metadata(Vec<u8>),
    Erase(u16),
}

pub struct Node {
    pub site: Site,
    pub links: RefCell<Links>,
    pub slots: RefCell<BTreeSet<u16>>,
    pub now_ms: Cell<u64>,
    pub keys: RefCell<BTreeMap<Vec<u8>, Entry>>,
    pub stream: RefCell<Vec<Record>>,
    /// The length of the stream that the replica has.
    pub replicated: Cell<usize>,
}

fn key(name: &[u8]) -> KeyName<'_> {
    KeyName { db: 0, name }
}

impl Node {
    pub fn new(site: Site, now_ms: u64) -> Node {
        let (links, slots, keys, stream, replicated) = Default::default();
        Node { site, links, slots, now_ms: now_ms.into(), keys, stream, replicated }
    }

    pub fn serve(&self) {
        let is_empty = self.keys.borrow().is_empty();
        self.site.serve(self, |slot| self.slots.borrow().contains(&slot), &[], is_empty);
        self.replicate();
    }

    pub fn replicate(&self) {
        self.replicated.set(self.stream.borrow().len());
    }

    pub fn apply(&self, record: Record) {
        match &record {
            Record::Key(name, Some(entry)) => {
                self.site.observe(entry.state.version.stamp);
                self.keys.borrow_mut().insert(name.clone(), *entry);
            }
            Record::Key(name, None) => _ = self.keys.borrow_mut().remove(name),
            Record::Metadata(metadata) => _ = self.site.apply_metadata(&Metadata::take(&mut &metadata[..]).unwrap()),
            Record::Erase(slot) => {
                self.site.erase(&[*slot]);
                self.keys.borrow_mut().retain(|name, _| slot_of(name) != *slot);
            }
        }
        self.stream.borrow_mut().push(record);
    }

    pub fn snapshot(&self, slots: &[u16]) -> Vec<Record> {
        let mut items = BTreeSet::new();
        let mut add = |metadata: Metadata<'_>| _ = items.insert(metadata.to_bytes());
        self.site.each_watermark(slots, &mut add);
        self.site.each_tombstone(slots, &mut add);
        self.site.each_group(&mut add);
        let keys = self.keys.borrow().clone().into_iter().filter(|(name, _)| slots.contains(&slot_of(name)));
        keys.map(|(name, entry)| Record::Key(name, Some(entry)))
            .chain(items.into_iter().map(Record::Metadata))
            .collect()
    }

    pub fn get(&self, name: &[u8]) -> Option<Entry> {
        let entry = self.keys.borrow().get(name).copied()?;
        if entry.state.expiry_ms <= self.now_ms() {
            self.evict(name);
            return None;
        }
        Some(entry)
    }

    fn put(&self, name: &[u8], entry: Option<Entry>) {
        self.apply(Record::Key(name.to_vec(), entry));
    }

    /// Stores a value that does not cross.
    pub fn fill(&self, name: &[u8], value: u64, has_tag: bool) {
        self.put(
            name,
            Some(Entry { value, has_tag, state: KeyState { version: Version::UNSTAMPED, expiry_ms: u64::MAX } }),
        );
    }

    pub fn set(&self, name: &[u8], value: u64, has_tag: bool, ttl_ms: u64) {
        let version = self.site.written(key(name), slot_of(name), self.get(name).map(|old| old.state), self.now_ms());
        let state = KeyState { version, expiry_ms: self.now_ms().saturating_add(ttl_ms) };
        self.put(name, Some(Entry { value, has_tag, state }));
    }

    pub fn expire(&self, name: &[u8], ttl_ms: u64) {
        let Some(old) = self.get(name) else { return };
        let expiry_ms = self.now_ms().saturating_add(ttl_ms);
        let version = self.site.expiry_changed(key(name), old.state, expiry_ms < old.state.expiry_ms, self.now_ms());
        self.put(name, Some(Entry { state: KeyState { version, expiry_ms }, ..old }));
    }

    pub fn delete(&self, name: &[u8]) {
        let rule = self.rule(key(name)).unwrap();
        let old = self.get(name).map(|old| old.state);
        let metadata = match rule.mode {
            SiteMode::Replicate => self.site.deleted(key(name), slot_of(name), rule, old, self.now_ms()),
            SiteMode::Invalidate => Some(self.site.invalidated(key(name), slot_of(name), self.now_ms())),
        };
        metadata.iter().for_each(|metadata| self.record(metadata));
        self.put(name, None);
    }

    pub fn evict(&self, name: &[u8]) {
        let Some(old) = self.keys.borrow().get(name).copied() else { return };
        let rule = self.rule(key(name)).filter(|rule| rule.mode == SiteMode::Replicate);
        let metadata = rule.and_then(|rule| self.site.lost(key(name), slot_of(name), rule, old.state.version));
        metadata.iter().for_each(|metadata| self.record(metadata));
        self.put(name, None);
    }

    /// Returns the values that it has removed.
    pub fn invalidate(&self, target: GroupTarget<'_>) -> Vec<u64> {
        let group = Group { db: Some(0), target };
        self.site.group_invalidated(self, group, None, |metadata| self.record(metadata));
        let keys = self.keys.borrow().clone().into_iter().filter(|(name, entry)| is_in(target, name, entry.has_tag));
        keys.inspect(|(name, _)| self.evict(name)).map(|(_, entry)| entry.value).collect()
    }

    /// Higher values are hotter.
    fn select(&self, is_selected: impl Fn(&[u8], &Entry) -> bool, work: &mut usize) -> Vec<(u32, OwnedKey)> {
        // As much as a large slot takes, so that batches pause.
        *work += 1500;
        let keys = self.keys.borrow();
        let selected = keys.iter().filter(|(name, entry)| is_selected(name, entry));
        selected.map(|(name, entry)| (entry.value as u32, OwnedKey::of(key(name)))).collect()
    }
}

impl Keyspace for Node {
    type Locked<'a> = NodeKey<'a>;

    fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }

    fn rule(&self, key: KeyName<'_>) -> Option<SiteRule> {
        let mode = if key.name.starts_with(b"s:") { SiteMode::Replicate } else { SiteMode::Invalidate };
        Some(SiteRule { mode, prefix_len: 2 })
    }

    fn lock<'a>(&'a self, key: KeyName<'a>, is_wanted: impl FnOnce(u16) -> bool) -> Option<NodeKey<'a>> {
        is_wanted(slot_of(key.name)).then(|| {
            assert!(self.slots.borrow().contains(&slot_of(key.name)), "a key of another shard");
            self.get(key.name);
            NodeKey { node: self, name: key.name }
        })
    }

    fn keys_in_slot(&self, slot: u16, mode: SiteMode, work: &mut usize) -> Vec<(u32, OwnedKey)> {
        self.select(|name, _| slot_of(name) == slot && self.rule(key(name)).unwrap().mode == mode, work)
    }

    fn keys_in_group(&self, group: Group<'_>, slots: Range<u16>, work: &mut usize) -> Vec<OwnedKey> {
        let found =
            self.select(|name, entry| slots.contains(&slot_of(name)) && is_in(group.target, name, entry.has_tag), work);
        found.into_iter().map(|(_, key)| key).collect()
    }

    fn each_replicated_part(&self, group: Group<'_>, mut visit: impl FnMut(Group<'_>)) {
        visit(group);
    }

    fn begin_invalidation(&self, _: Group<'_>, _: Option<u64>) -> bool {
        false
    }

    fn end_leases(&self) {}

    fn record(&self, metadata: &Metadata<'_>) {
        self.stream.borrow_mut().push(Record::Metadata(metadata.to_bytes()));
    }
}

pub struct NodeKey<'a> {
    node: &'a Node,
    name: &'a [u8],
}

impl NodeKey<'_> {
    fn entry(&self) -> Entry {
        self.node.get(self.name).unwrap()
    }
}

impl LockedKey for NodeKey<'_> {
    fn slot(&self) -> u16 {
        slot_of(self.name)
    }

    fn state(&self) -> Option<KeyState> {
        self.node.get(self.name).map(|entry| entry.state)
    }

    fn size(&self) -> usize {
        8
    }

    fn digest(&self) -> Option<u64> {
        Some(self.entry().value).filter(|value| value % 5 != 0)
    }

    fn read(self, visit: impl FnOnce(Value<'_>)) {
        let tags = Vec::from_iter(self.entry().has_tag.then_some(TAG));
        visit(Value { is_string: true, flags: 0, tags, bytes: &self.entry().value.to_bytes() });
    }

    fn store(&mut self, state: KeyState, value: &Value<'_>) -> bool {
        let Ok(number) = u64::take(&mut { value.bytes }) else { return false };
        self.node.put(self.name, Some(Entry { value: number, has_tag: !value.tags.is_empty(), state }));
        true
    }

    fn set_state(&mut self, state: KeyState) {
        self.node.put(self.name, Some(Entry { state, ..self.entry() }));
    }

    fn remove(&mut self) {
        self.node.put(self.name, None);
    }

    fn make_stale(&mut self, _: u64) {
        self.remove();
    }

    fn record(&mut self, metadata: &Metadata<'_>) {
        self.node.record(metadata);
    }
}
