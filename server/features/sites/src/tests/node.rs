//! A primary with a naive key space, and the stream that its replica gets.

use crate::*;
use larder_base::digest;
use larder_base::stamp::{Stamp, Version};
use larder_rules::{SiteMode, SiteRule};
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
    /// The number of the last write. Some make the value large.
    pub value: u64,
    /// A bit for each member that a partial write has added.
    pub members: u64,
    pub has_tag: bool,
    pub state: KeyState,
}

/// The fields of the rules. A mask has a bit for each last digit of a key.
#[derive(Clone, Copy)]
pub struct Rules {
    pub deletion_wins: u64,
    pub lease: u64,
    pub has_local_locks: bool,
}

fn is_in_mask(mask: u64, name: &[u8]) -> bool {
    name.last().is_some_and(|last| last.is_ascii_digit() && mask & 1 << (last - b'0') != 0)
}

impl Rules {
    pub fn deletion_wins(self, name: &[u8]) -> bool {
        is_in_mask(self.deletion_wins, name)
    }

    /// How long a load of a key may take, if its rule has leases.
    pub fn load_ms_max(self, name: &[u8]) -> u64 {
        if name.starts_with(b"s:") && is_in_mask(self.lease, name) { 10_000 } else { 0 }
    }
}

/// What the protocol has done to a key.
pub struct LinkChange {
    pub name: Vec<u8>,
    pub old: Option<Entry>,
    pub new: Option<Entry>,
}

pub fn is_in(target: GroupTarget<'_>, name: &[u8], has_tag: bool) -> bool {
    match target {
        GroupTarget::Tag { tag } => has_tag && tag == TAG,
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
    rules: Rules,
    pub links: RefCell<Links>,
    pub slots: RefCell<BTreeSet<u16>>,
    pub now_ms: Cell<u64>,
    pub keys: RefCell<BTreeMap<Vec<u8>, Entry>>,
    pub stream: RefCell<Vec<Record>>,
    /// The length of the stream that the replica has.
    pub replicated: Cell<usize>,
    /// `None` until a key is evicted for room.
    pub is_full: Cell<Option<bool>>,
    /// The keys whose loads were outdated while their values stayed.
    pub outdated: RefCell<Vec<Vec<u8>>>,
    pub link_changes: RefCell<Vec<LinkChange>>,
}

fn key(name: &[u8]) -> KeyName<'_> {
    KeyName { db: 0, name }
}

impl Node {
    pub fn new(site: Site, rules: Rules, now_ms: u64) -> Node {
        let (links, slots, keys, stream, replicated, is_full, outdated, link_changes) = Default::default();
        let now_ms = now_ms.into();
        Node { site, rules, links, slots, now_ms, keys, stream, replicated, is_full, outdated, link_changes }
    }

    pub fn serve(&self) {
        self.site.serve(self, |slot| self.slots.borrow().contains(&slot), &[]);
        self.replicate();
    }

    pub fn replicate(&self) {
        self.replicated.set(self.stream.borrow().len());
    }

    pub fn apply(&self, record: Record) {
        match &record {
            Record::Key(name, Some(entry)) => {
                self.site.observe(slot_of(name), entry.state.version.stamp);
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
        let mut items = Vec::new();
        self.site.each_before_keys(slots, |metadata| items.push(metadata.to_bytes()));
        self.site.each_after_keys(slots, |metadata| items.extend(metadata.map(|metadata| metadata.to_bytes())));
        // Tombstones come in the order of a hash table.
        items.chunk_by_mut(|one, next| one[0] == next[0]).for_each(<[_]>::sort);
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
        let state = KeyState { version: Version::UNSTAMPED, expiry_ms: u64::MAX };
        self.put(name, Some(Entry { value, members: 0, has_tag, state }));
    }

    /// Creates a key with `NX`.
    pub fn lock_key(&self, name: &[u8], value: u64) {
        let version = if name.starts_with(b"p:") {
            self.record(&self.site.invalidated(key(name), slot_of(name), true, self.now_ms()));
            Version::fragment(Version::provisional(self.now_ms()).stamp)
        } else if self.rules.has_local_locks {
            Version::local(self.now_ms())
        } else {
            self.site.written(&self.write(name, Edit::Partial, false))
        };
        let state = KeyState { version, expiry_ms: self.now_ms() + 600_000 };
        self.put(name, Some(Entry { value, members: 0, has_tag: false, state }));
    }

    /// The number of the site's last invalidation in the slot of a key.
    pub fn last_invalidation(&self, name: &[u8]) -> Stamp {
        self.site.own_watermarks()[usize::from(slot_of(name))]
    }

    fn write<'a>(&self, name: &'a [u8], edit: Edit, has_tag: bool) -> KeyWrite<'a> {
        let old = self.get(name);
        KeyWrite {
            key: key(name),
            slot: slot_of(name),
            edit,
            old: old.map(|old| old.state),
            tags: if has_tag { &[TAG] } else { &[] },
            adds_tags: has_tag && old.is_none_or(|old| !old.has_tag),
            rule: self.rule(key(name)).unwrap(),
            now_ms: self.now_ms(),
        }
    }

    pub fn set(&self, name: &[u8], value: u64, has_tag: bool, ttl_ms: u64) {
        let version = self.site.written(&self.write(name, Edit::Whole, has_tag));
        let state = KeyState { version, expiry_ms: self.now_ms().saturating_add(ttl_ms) };
        self.put(name, Some(Entry { value, members: 0, has_tag, state }));
    }

    /// Writes a value with the version that it has in a backup.
    pub fn restore(&self, name: &[u8], entry: Entry) {
        self.set(name, entry.value, entry.has_tag, u64::MAX);
        let version = self.site.restored(&self.write(name, Edit::Whole, entry.has_tag), entry.state.version);
        self.put(name, version.map(|version| Entry { state: KeyState { version, ..entry.state }, ..entry }));
    }

    /// Adds a member to a collection.
    pub fn add(&self, name: &[u8], value: u64) {
        let state =
            KeyState { version: self.site.written(&self.write(name, Edit::Partial, false)), expiry_ms: u64::MAX };
        let members = self.get(name).map_or(0, |old| old.members) | 1 << (value % 64);
        self.put(name, Some(Entry { value, members, has_tag: false, state }));
    }

    /// Removes the members that a mask has.
    pub fn remove_members(&self, name: &[u8], mask: u64) {
        if let Some(metadata) =
            self.site.shrunk(&self.write(name, Edit::Partial, false), vec![&mask.to_bytes()], u64::MAX)
        {
            self.record(&metadata);
        }
        let Some(old) = self.get(name).filter(|old| old.members & mask != 0) else { return };
        if old.members & !mask == 0 {
            return self.delete_by(name, Edit::Partial);
        }
        let version = self.site.written(&self.write(name, Edit::Partial, false));
        self.put(name, Some(Entry { members: old.members & !mask, state: KeyState { version, ..old.state }, ..old }));
    }

    pub fn tag(&self, name: &[u8]) {
        let Some(old) = self.get(name) else { return };
        self.label(name, Edit::Label, Entry { has_tag: true, ..old });
    }

    fn label(&self, name: &[u8], edit: Edit, mut new: Entry) {
        let write = self.write(name, edit, new.has_tag);
        new.state.version = self.site.written(&write);
        self.put(name, Some(new));
        if let Some(metadata) = self.site.labeled(&write, new.state.version) {
            self.record(&metadata);
        }
    }

    pub fn expire(&self, name: &[u8], ttl_ms: u64) {
        let Some(old) = self.get(name) else { return };
        let expiry_ms = self.now_ms().saturating_add(ttl_ms);
        let edit = if expiry_ms < old.state.expiry_ms { Edit::Label } else { Edit::LongerTtl };
        self.label(name, edit, Entry { state: KeyState { expiry_ms, ..old.state }, ..old });
    }

    pub fn delete(&self, name: &[u8]) {
        self.delete_by(name, Edit::Whole);
    }

    /// A partial deletion removes all members that the node has.
    pub fn delete_by(&self, name: &[u8], edit: Edit) {
        let metadata = match self.rule(key(name)).unwrap().mode {
            _ if self.get(name).is_some_and(|old| old.state.version.is_local()) => None,
            SiteMode::Replicate => self.site.deleted(&self.write(name, edit, false)),
            SiteMode::Invalidate => {
                Some(self.site.invalidated(key(name), slot_of(name), name == b"p:lock", self.now_ms()))
            }
        };
        metadata.iter().for_each(|metadata| self.record(metadata));
        self.put(name, None);
    }

    pub fn evict(&self, name: &[u8]) {
        let Some(old) = self.keys.borrow().get(name).copied() else { return };
        if self.rule(key(name)).unwrap().mode == SiteMode::Replicate
            && !old.state.version.is_local()
            && let Some(metadata) = self.site.lost(key(name), slot_of(name), 2, old.state.version)
        {
            self.record(&metadata);
        }
        self.put(name, None);
    }

    pub fn invalidate(&self, target: GroupTarget<'_>) {
        let group = Group { db: Some(0), target };
        self.site.invalidate_group(self, group, None, true, |metadata| self.record(metadata));
        let keys = self.keys.borrow();
        let members = keys.iter().filter(|(name, entry)| is_in(target, name, entry.has_tag));
        let members = Vec::from_iter(members.map(|(name, _)| name.clone()));
        drop(keys);
        for name in members {
            self.evict(&name);
        }
    }
}

impl Keyspace for Node {
    type Locked<'a> = NodeKey<'a>;

    fn now_ms(&self) -> u64 {
        self.now_ms.get()
    }

    fn rule(&self, key: KeyName<'_>) -> Option<SiteRule> {
        let says_replicate = !key.name.starts_with(b"p:");
        let mode = if says_replicate { SiteMode::Replicate } else { SiteMode::Invalidate };
        Some(SiteRule { mode, prefix_len: 2, says_replicate, deletion_wins: self.rules.deletion_wins(key.name) })
    }

    fn lock<'a>(&'a self, key: KeyName<'a>, is_wanted: impl FnOnce(u16) -> bool) -> Option<NodeKey<'a>> {
        is_wanted(slot_of(key.name)).then(|| {
            assert!(self.slots.borrow().contains(&slot_of(key.name)), "a key of another shard");
            let is_local = self.get(key.name).is_some_and(|entry| entry.state.version.is_local());
            NodeKey { node: self, name: key.name, is_local }
        })
    }

    fn has_deletion_winner(&self) -> bool {
        self.rules.deletion_wins != 0
    }

    fn is_empty(&self, slot: u16) -> bool {
        self.keys.borrow().keys().all(|name| slot_of(name) != slot)
    }

    fn has_lacked_room(&self) -> bool {
        self.is_full.get().is_some()
    }

    fn may_have(&self, _: Group<'_>, _: SiteMode) -> bool {
        true
    }

    /// Higher values are hotter.
    fn select(
        &self,
        slot: u16,
        work: &mut usize,
        is_selected: impl Fn(KeyName<'_>, bool) -> bool,
    ) -> Vec<(u32, OwnedKey)> {
        // Some slots take as much as large ones, so that batches pause.
        *work += usize::from(slot % 2) * 4200;
        let keys = self.keys.borrow();
        let selected = keys.iter().filter(|(name, _)| slot_of(name) == slot && is_selected(key(name), true));
        selected.map(|(name, entry)| (entry.value as u32, OwnedKey::of(key(name)))).collect()
    }

    fn tagged(&self, _: u16, tag: &[u8], slots: Range<u16>) -> Vec<OwnedKey> {
        let keys = self.keys.borrow();
        let tagged = keys.iter().filter(|(name, entry)| entry.has_tag && tag == TAG && slots.contains(&slot_of(name)));
        tagged.map(|(name, _)| OwnedKey::of(key(name))).collect()
    }

    fn each_replicated_part(&self, group: Group<'_>, mut visit: impl FnMut(Group<'_>)) {
        visit(group);
    }

    fn end_leases_of(&self, _: Group<'_>) {}

    fn invalidate_at_once(&self, _: Group<'_>, _: Option<u64>) -> bool {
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
    is_local: bool,
}

impl NodeKey<'_> {
    fn entry(&self) -> Entry {
        self.node.get(self.name).unwrap()
    }

    /// Returns `false` for a local key, which stays as it is.
    fn change(&self, new: Option<Entry>) -> bool {
        if !self.is_local {
            let change = LinkChange { name: self.name.to_vec(), old: self.node.get(self.name), new };
            self.node.link_changes.borrow_mut().push(change);
            self.node.put(self.name, new);
        }
        !self.is_local
    }
}

impl LockedKey for NodeKey<'_> {
    fn slot(&self) -> u16 {
        slot_of(self.name)
    }

    fn state(&self) -> Option<KeyState> {
        if self.is_local { None } else { self.node.get(self.name).map(|entry| entry.state) }
    }

    fn size(&self) -> usize {
        if self.entry().value % 100 > 90 { 40_000 } else { 16 }
    }

    fn load_ms_max(&self) -> u64 {
        self.node.rules.load_ms_max(self.name)
    }

    fn digest(&self) -> u64 {
        digest::of(&(self.entry().value, self.entry().members).to_bytes())
    }

    fn with_labels<R>(&self, visit: impl FnOnce(&Value<'_>) -> R) -> R {
        visit(&Value { is_string: true, tags: Vec::from_iter(self.entry().has_tag.then_some(TAG)), ..Value::default() })
    }

    fn read(self, visit: impl FnOnce(Value<'_>)) {
        let mut bytes = vec![0; self.size()];
        bytes[..16].copy_from_slice(&(self.entry().value, self.entry().members).to_bytes());
        self.with_labels(|labels| visit(Value { bytes: &bytes, ..labels.clone() }));
    }

    fn is_nearly_full(&self) -> bool {
        self.node.is_full.get() == Some(true)
    }

    fn store(&mut self, state: KeyState, value: &Value<'_>) -> bool {
        let Ok((number, members)) = Wire::take(&mut { value.bytes }) else { return false };
        self.change(Some(Entry { value: number, members, has_tag: !value.tags.is_empty(), state }))
    }

    fn extend(&mut self, state: KeyState, value: &Value<'_>, _: bool) -> bool {
        let Ok((value, members)) = <(u64, u64)>::take(&mut { value.bytes }) else { return false };
        let old = self.entry();
        let united = Entry { value: value.max(old.value), members: members | old.members, state, ..old };
        members != 0 && self.change(Some(united))
    }

    fn remove_members(&mut self, state: KeyState, masks: &[&[u8]]) -> bool {
        let old = self.entry();
        let mask = masks.first().and_then(|mask| u64::take(&mut &mask[..]).ok()).unwrap_or(0);
        let members = old.members & !mask;
        members != old.members && self.change((members != 0).then_some(Entry { members, state, ..old }))
    }

    fn set_state(&mut self, state: KeyState) {
        self.change(Some(Entry { state, ..self.entry() }));
    }

    fn remove(&mut self) {
        self.change(None);
    }

    fn withdraw(&mut self) {
        self.remove();
    }

    fn outdate_loads(&mut self) {
        self.node.outdated.borrow_mut().push(self.name.to_vec());
    }

    fn make_stale(&mut self, _: u64) {
        self.remove();
    }

    fn record(&mut self, metadata: Option<Metadata<'_>>) {
        if let Some(metadata) = metadata {
            self.node.record(&metadata);
        }
    }
}
