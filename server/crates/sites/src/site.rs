//! What a node knows about its site, and how its own commands change that.
//!
//! Lock order: a key, then any one lock of [`Site`].

use crate::codec::{Wire, wire_enum};
use crate::groups::GroupTombstones;
use crate::keyspace::{Keyspace, LockedKey, SiteRule};
use crate::messages::{Change, Greeting, Group, KeyName, KeyState, Metadata, ranges, runs};
use crate::receive::SenderState;
use crate::tombstones::{Tombstones, by_stripe};
use crate::watermarks::{QueuedSlot, Watermarks};
use larder_base::change_log::ChangeLog;
use larder_base::digest;
use larder_base::stamp::{Stamp, Version};
use larder_rules::SiteMode;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};

/// The index of the node's own site among the names.
pub const OWN: usize = 0;

/// The receivers of a queued key have a bit for the index of each site.
pub const ALL_SITES: u8 = u8::MAX;

/// 62 µs. A message between sites takes longer, so skipping does not let the stamps outrun the clocks.
const SKIPPED_TICKS_MAX: u64 = 1024;

/// The rules that a greeting lists.
const RULES_LISTED_MAX: usize = 32;

/// Why a key under `sites replicate` is queued. Links read its value when they send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueReason {
    /// The receivers need the value.
    Written,
    /// The receivers may have it already.
    Changed,
    Deleted {
        bound: Version,
    },
}
wire_enum!(QueueReason { 0 => Written {}, 1 => Changed {}, 2 => Deleted { bound } });

/// The slots that the node serves, and under which rules.
#[derive(Default)]
pub struct Tenures {
    pub epoch: u64,
    /// The epoch since which each slot has been served under the same rules; 0 if it is not served.
    pub by_slot: Vec<u64>,
    pub runs: Vec<(Range<u16>, u64)>,
    pub rules: Vec<String>,
    pub rules_digest: u64,
}

/// Counters for one other site, since the node started.
#[derive(Debug, Default)]
pub struct SiteCounters {
    /// Values, offers, deletions and invalidations.
    pub sent: AtomicU64,
    pub received: AtomicU64,
    pub sent_bytes: AtomicU64,
    /// Writes that lost against a concurrent one.
    pub conflicts: AtomicU64,
    /// Completed comparisons of all keys.
    pub syncs: AtomicU64,
}

/// The state of a node that belongs to a site.
pub struct Site {
    /// The name of its site, then those of the others.
    pub names: Vec<String>,
    /// By the index of the name.
    pub counters: Vec<SiteCounters>,
    /// Keys that were removed or rejected because the node could not vouch for them.
    pub dropped: AtomicU64,
    /// Values that were too large to send.
    pub oversized: AtomicU64,
    pub(crate) number: u8,
    pub(crate) node: u64,
    pub(crate) slots: u16,
    budget: AtomicUsize,
    pub(crate) clock_difference_max_ms: AtomicU64,
    /// The bits of the highest stamp that the node has seen, and of the highest one of a group.
    highest: AtomicU64,
    pub(crate) highest_group: AtomicU64,
    /// What this process adds to the stamps of others before it counts on. Its successor may see the same stamp, and would
    /// otherwise give another value the stamp of a write that it has lost.
    skipped_ticks: u64,
    /// All sites have the versions that arose here before this Unix time.
    pub(crate) delivered_ms: AtomicU64,
    pub(crate) tombstones: Tombstones,
    pub(crate) groups: Mutex<GroupTombstones>,
    pub(crate) watermarks: Mutex<Watermarks>,
    /// Each entry has the receivers, a [`QueueReason`] and the key.
    pub(crate) queue: Mutex<ChangeLog<Vec<u8>>>,
    tenures: Mutex<Arc<Tenures>>,
    pub(crate) senders: Mutex<HashMap<u64, SenderState>>,
}

/// The number of the first site in stamps. It follows from the name alone, unless two names collide.
fn number_of(names: &[String]) -> u8 {
    let mut earlier: Vec<&String> = names.iter().filter(|name| **name <= names[OWN]).collect();
    earlier.sort();
    let mut taken = Vec::new();
    for name in earlier {
        let first = (digest::of(name.as_bytes()) % u64::from(Stamp::NO_SITE)) as u8;
        taken.extend((first..Stamp::NO_SITE).chain(0..first).find(|number| !taken.contains(number)));
    }
    taken.pop().unwrap_or(0)
}

impl Site {
    /// `names` has the node's own site first. `node` must differ with each start of a process.
    pub fn new(names: Vec<String>, node: u64, slots: u16) -> Site {
        Site {
            counters: names.iter().map(|_| SiteCounters::default()).collect(),
            dropped: 0.into(),
            oversized: 0.into(),
            number: number_of(&names),
            node,
            slots,
            budget: 0.into(),
            clock_difference_max_ms: 0.into(),
            highest: 0.into(),
            highest_group: 0.into(),
            skipped_ticks: digest::of(&node.to_bytes()) % SKIPPED_TICKS_MAX,
            delivered_ms: 0.into(),
            tombstones: Tombstones::new(slots),
            groups: Mutex::default(),
            watermarks: Mutex::new(Watermarks::new(names.len(), slots)),
            queue: Mutex::default(),
            tenures: Mutex::new(Arc::new(Tenures { by_slot: vec![0; slots.into()], ..Tenures::default() })),
            senders: Mutex::default(),
            names,
        }
    }

    /// Sets the bytes for tombstones and queues, and how far clocks may differ. Called before any other method.
    pub fn set_limits(&self, budget: usize, clock_difference_max_ms: u64) {
        self.budget.store(budget, Relaxed);
        self.clock_difference_max_ms.store(clock_difference_max_ms, Relaxed);
    }

    /// Half of it is for tombstones, a quarter for queued keys, and an eighth each for groups and queued invalidations.
    pub fn budget(&self) -> usize {
        self.budget.load(Relaxed)
    }

    /// The bytes of tombstones and queues.
    pub fn used_bytes(&self) -> usize {
        let groups = self.groups.lock().bytes();
        let keys = self.queue.lock().bytes();
        self.tombstones.bytes.load(Relaxed) + groups + keys + self.watermarks.lock().queue.bytes()
    }

    /// Grows whenever a key is queued.
    pub fn queue_offset(&self) -> u64 {
        self.queue.lock().end()
    }

    /// The number of tombstones, and of those that were forgotten.
    pub fn tombstone_counts(&self) -> (usize, u64) {
        (self.tombstones.count.load(Relaxed), self.tombstones.forgotten.load(Relaxed))
    }

    pub(crate) fn tenures(&self) -> Arc<Tenures> {
        self.tenures.lock().clone()
    }

    /// Describes the node. The caller adds the addresses and the limit for values.
    pub fn greeting(&self, now_ms: u64) -> Greeting {
        let tenures = self.tenures();
        Greeting {
            names: self.names.clone(),
            number: self.number,
            node: self.node,
            now_ms,
            epoch: tenures.epoch,
            tenures: tenures.runs.clone(),
            rules: tenures.rules.clone(),
            rules_digest: tenures.rules_digest,
            ..Greeting::default()
        }
    }

    // --- the clock

    /// Notes a stamp that the node holds.
    #[inline]
    pub fn observe(&self, stamp: Stamp) {
        if stamp.bits() > self.highest.load(Relaxed) {
            self.raise_highest(stamp.scattered(self.skipped_ticks));
        }
    }

    #[inline]
    fn raise_highest(&self, stamp: Stamp) {
        self.highest.fetch_max(stamp.bits(), Relaxed);
    }

    fn highest(&self) -> Stamp {
        Stamp::from_bits(self.highest.load(Relaxed)).unwrap_or_default()
    }

    /// A stamp above all that the node has seen.
    fn stamp_above_all(&self, now_ms: u64, site: u8) -> Stamp {
        let stamp = self.highest().next(now_ms, site);
        self.raise_highest(stamp);
        stamp
    }

    /// A version above all that the node has seen for a key. A stamp from a clock that was far ahead delays only its own key.
    fn next_version(&self, key: KeyName<'_>, slot: u16, old: Option<KeyState>, now_ms: u64) -> Version {
        let mut last = self.highest();
        if last.unix_ms() > now_ms.saturating_add(self.clock_difference_max_ms.load(Relaxed)) {
            let of_groups = Stamp::from_bits(self.highest_group.load(Relaxed)).unwrap_or_default();
            last = self.tombstones.bounds(key, slot).highest().stamp.max(of_groups);
            last = old.map_or(last, |old| last.max(old.version.stamp)).scattered(self.skipped_ticks);
        }
        let stamp = old.map_or(last, |old| last.max(old.version.stamp)).next(now_ms, self.number);
        self.raise_highest(stamp);
        Version::of(stamp)
    }

    // --- commands. The caller holds the key, and passes the returned metadata to its replicas.

    pub(crate) fn enqueue(&self, receivers: u8, reason: QueueReason, key: KeyName<'_>) {
        if receivers & ((1 << self.names.len()) - 2) == 0 {
            return;
        }
        let mut queue = self.queue.lock();
        let excess = queue.append(self.budget() / 4, |out| (receivers, (reason, key)).put(out));
        while queue.pop_before(excess).is_some() {}
    }

    /// A command has written a key under `sites replicate`. Returns the version to store with it.
    pub fn written(&self, key: KeyName<'_>, slot: u16, old: Option<KeyState>, now_ms: u64) -> Version {
        self.enqueue(ALL_SITES, QueueReason::Written, key);
        self.next_version(key, slot, old, now_ms)
    }

    /// A command has changed only when such a key or its fields expire. Returns the version to store with it. A longer TTL
    /// of the key wins by itself, and anything else needs a revision.
    pub fn expiry_changed(&self, key: KeyName<'_>, old: KeyState, is_revision: bool, now_ms: u64) -> Version {
        self.enqueue(ALL_SITES, QueueReason::Changed, key);
        if is_revision { old.version.revised(now_ms, self.number) } else { old.version }
    }

    /// A command has deleted such a key, or would have if it had existed.
    pub fn deleted<'a>(
        &self,
        key: KeyName<'a>,
        slot: u16,
        rule: SiteRule,
        old: Option<KeyState>,
        now_ms: u64,
    ) -> Option<Metadata<'a>> {
        self.bury(key, slot, rule, self.next_version(key, slot, old, now_ms), ALL_SITES)
    }

    /// Such a key has expired, was evicted, or was removed with a group. Other sites keep this version, and it may return. But
    /// if they have not got it, their older one has to go.
    pub fn lost<'a>(&self, key: KeyName<'a>, slot: u16, rule: SiteRule, version: Version) -> Option<Metadata<'a>> {
        let is_own = version.stamp.site() == self.number || version.site() == self.number;
        let is_needed = is_own && version.unix_ms() >= self.delivered_ms.load(Relaxed);
        if is_needed { self.bury(key, slot, rule, version, ALL_SITES) } else { None }
    }

    /// Such a key has been restored with an earlier version. Returns whether that version may stay.
    pub fn restored(&self, key: KeyName<'_>, slot: u16, version: Version) -> bool {
        self.enqueue(ALL_SITES, QueueReason::Changed, key);
        version >= self.tombstones.bounds(key, slot).tombstone
    }

    /// Adds a tombstone and queues it, if it is news.
    pub(crate) fn bury<'a>(
        &self,
        key: KeyName<'a>,
        slot: u16,
        rule: SiteRule,
        bound: Version,
        receivers: u8,
    ) -> Option<Metadata<'a>> {
        let metadata = Metadata::Tombstone { key, slot, prefix_len: rule.prefix_len, bound };
        self.apply_metadata(&metadata).then(|| {
            self.enqueue(receivers, QueueReason::Deleted { bound }, key);
            metadata
        })
    }

    /// A command has written or deleted a key under `sites invalidate`.
    pub fn invalidated(&self, key: KeyName<'_>, slot: u16, now_ms: u64) -> Metadata<'_> {
        self.queue_invalidation(slot, now_ms, |stamp| Change::Invalidate { key, slot, stamp })
    }

    /// Removes the keys of a slot under `sites invalidate` in all sites, since an invalidation was lost.
    pub(crate) fn invalidate_slot(&self, keys: &impl Keyspace, slot: u16) {
        self.clear_slot(keys, slot, &mut 0);
        let resume = |base| Change::Resume { slots: slot..slot + 1, base, inherited: None };
        keys.record(&self.queue_invalidation(slot, keys.now_ms(), resume));
    }

    fn queue_invalidation<'a>(&self, slot: u16, now_ms: u64, change: impl FnOnce(Stamp) -> Change<'a>) -> Metadata<'_> {
        let mut watermarks = self.watermarks.lock();
        let stamp = self.stamp_above_all(now_ms, self.number);
        watermarks.raise(OWN, slot..slot + 1, stamp);
        watermarks.push(&change(stamp), self.budget() / 8);
        self.watermark(OWN, slot..slot + 1, stamp)
    }

    /// A command has invalidated a group, while no other command runs. `record` gets the metadata for replicas.
    pub fn group_invalidated(
        &self,
        keys: &impl Keyspace,
        group: Group<'_>,
        stale_ms: Option<u64>,
        record: impl Fn(&Metadata<'_>),
    ) {
        let stamp = self.stamp_above_all(keys.now_ms(), self.number);
        let slots = ranges(self.tenures().runs.iter().flat_map(|(slots, _)| slots.clone()));
        let apply_metadata = |metadata: Metadata<'_>| {
            self.apply_metadata(&metadata);
            record(&metadata);
        };
        slots.iter().for_each(|slots| apply_metadata(self.watermark(OWN, slots.clone(), stamp)));
        keys.each_replicated_part(group, |group| apply_metadata(Metadata::Group { group, stamp }));
        self.watermarks.lock().push(&Change::InvalidateGroup { group, stale_ms, slots, stamp }, self.budget() / 8);
    }

    pub(crate) fn watermark(&self, site: usize, slots: Range<u16>, stamp: Stamp) -> Metadata<'_> {
        Metadata::Watermark { site: self.names[site].as_bytes(), slots, stamp }
    }

    /// Removes the keys of a slot under `sites invalidate`.
    pub(crate) fn clear_slot(&self, keys: &impl Keyspace, slot: u16, work: &mut usize) {
        for (_, key) in keys.keys_in_slot(slot, SiteMode::Invalidate, work) {
            keys.lock(key.borrowed(), |_| true).into_iter().for_each(|mut locked| locked.remove());
            self.dropped.fetch_add(1, Relaxed);
        }
    }

    // --- slots

    /// Follows a change of the slots that the node serves as a primary, or of its rules. No command runs meanwhile, unless
    /// only the rules have changed. `is_empty` says whether the node has no keys.
    pub fn serve(&self, keys: &impl Keyspace, is_served: impl Fn(u16) -> bool, rules: &[String], is_empty: bool) {
        let rules_digest = digest::of(rules.join("\n").as_bytes());
        let mut tenures = self.tenures.lock();
        let old = tenures.clone();
        let epoch = old.epoch + 1;
        let tenure_of = |(slot, tenure): (u16, &u64)| match is_served(slot) {
            true if *tenure > 0 && rules_digest == old.rules_digest => *tenure,
            true => epoch,
            false => 0,
        };
        let by_slot: Vec<u64> = (0..).zip(&old.by_slot).map(tenure_of).collect();
        if by_slot == old.by_slot && rules_digest == old.rules_digest {
            return;
        }
        let served = || (0..).zip(by_slot.iter().copied()).filter(|(_, tenure)| *tenure > 0);
        let gained: Vec<u16> =
            served().map(|(slot, _)| slot).filter(|slot: &u16| old.by_slot[usize::from(*slot)] == 0).collect();
        let rules = rules.iter().take(RULES_LISTED_MAX).cloned().collect();
        *tenures = Arc::new(Tenures { epoch, runs: runs(served()), by_slot, rules, rules_digest });
        drop(tenures);
        if !gained.is_empty() {
            self.delivered_ms.store(if is_empty { keys.now_ms() } else { 0 }, Relaxed);
            self.take_over(keys, &gained);
        }
    }

    /// Starts the queue of invalidations for some slots. Where the node cannot know the last invalidation of its own site, it
    /// assumes one of the whole slot.
    fn take_over(&self, keys: &impl Keyspace, slots: &[u16]) {
        // While the clock is behind the stamps, two starts from the same file would otherwise assume the same stamp.
        self.raise_highest(self.highest().scattered(digest::of(&self.node.to_bytes())));
        // Without a site in its stamp, it spares the receivers that have never had a link from this site.
        let first = self.stamp_above_all(keys.now_ms(), Stamp::NO_SITE);
        let after_crash = self.stamp_above_all(keys.now_ms(), self.number);
        let mut assumed = Vec::new();
        let mut watermarks = self.watermarks.lock();
        let is_suspect = std::mem::take(&mut watermarks.is_suspect);
        let since = watermarks.queue.end();
        for &slot in slots {
            let watermark = &mut watermarks.by_site[OWN][usize::from(slot)];
            if *watermark == Stamp::NONE || is_suspect {
                *watermark = if *watermark == Stamp::NONE { first } else { after_crash };
                assumed.push((slot, *watermark));
            }
            let base = *watermark;
            watermarks.slots[usize::from(slot)] = QueuedSlot { base, since, inherited: base, unchecked: ALL_SITES };
        }
        drop(watermarks);
        for (slots, stamp) in runs(assumed) {
            slots.clone().filter(|_| stamp == after_crash).for_each(|slot| self.clear_slot(keys, slot, &mut 0));
            keys.record(&self.watermark(OWN, slots, stamp));
        }
    }

    /// Forgets some ascending slots, whose keys the node discards.
    pub fn erase(&self, slots: &[u16]) {
        self.tombstones.erase(slots);
        for watermarks in &mut self.watermarks.lock().by_site {
            slots.iter().for_each(|slot| watermarks[usize::from(*slot)] = Stamp::NONE);
        }
        if slots.len() == usize::from(self.slots) {
            *self.groups.lock() = GroupTombstones::default();
            self.trust_watermarks();
        }
    }

    // --- metadata

    /// Applies metadata. Returns whether it says anything new.
    pub fn apply_metadata(&self, metadata: &Metadata<'_>) -> bool {
        match *metadata {
            Metadata::Tombstone { slot, .. } | Metadata::Floor { slot, .. } if slot >= self.slots => false,
            Metadata::Tombstone { key, slot, prefix_len, bound } => {
                self.observe(bound.stamp);
                self.tombstones.add(key, slot, prefix_len, bound, self.budget() / 2)
            }
            Metadata::Floor { slot, prefix, bound } => {
                self.observe(bound.stamp);
                self.tombstones.raise_floor(slot, prefix, bound)
            }
            Metadata::Group { group, stamp } => {
                self.observe_group(stamp);
                self.groups.lock().add(group, stamp, self.budget() / 8)
            }
            Metadata::GroupFloors { of_tags, of_others } => {
                self.observe_group(of_tags.max(of_others));
                self.groups.lock().raise_floors(of_tags, of_others);
                true
            }
            Metadata::Watermark { site, ref slots, stamp } => {
                self.observe(stamp);
                let site = self.names.iter().position(|name| name.as_bytes() == site);
                site.is_some_and(|site| self.watermarks.lock().raise(site, slots.clone(), stamp))
            }
        }
    }

    fn observe_group(&self, stamp: Stamp) {
        self.observe(stamp);
        self.highest_group.fetch_max(stamp.bits(), Relaxed);
    }

    /// Visits the watermarks of some ascending slots. They must not be newer than the keys that they are saved with.
    pub fn each_watermark(&self, slots: &[u16], mut visit: impl FnMut(Metadata<'_>)) {
        for (site, watermarks) in self.watermarks.lock().by_site.iter().enumerate() {
            let watermarks = slots.iter().map(|slot| (*slot, watermarks[usize::from(*slot)]));
            for (slots, stamp) in runs(watermarks.filter(|(_, watermark)| *watermark != Stamp::NONE)) {
                visit(self.watermark(site, slots, stamp));
            }
        }
    }

    /// Visits the tombstones and floors of some ascending slots. They must not be older than the keys that they are saved with.
    pub fn each_tombstone(&self, slots: &[u16], mut visit: impl FnMut(Metadata<'_>)) {
        by_stripe(slots).for_each(|slots| self.tombstones.each_metadata(slots, |_, metadata| visit(metadata)));
    }

    /// Like [`Site::each_tombstone`], for groups.
    pub fn each_group(&self, visit: impl FnMut(Metadata<'_>)) {
        self.groups.lock().each_metadata(visit);
    }

    /// The last invalidation of the node's own site in each slot. `None` if it has none, or does not trust them.
    pub fn own_watermarks(&self) -> Option<Vec<Stamp>> {
        let watermarks = self.watermarks.lock();
        let is_known =
            !watermarks.is_suspect && watermarks.by_site[OWN].iter().any(|watermark| *watermark != Stamp::NONE);
        is_known.then(|| watermarks.by_site[OWN].clone())
    }

    /// The node has loaded its files. `at_stop` has the [`Site::own_watermarks`] of its last run, if that ended in an orderly way.
    pub fn loaded(&self, at_stop: Option<Vec<Stamp>>) {
        match (self.own_watermarks(), at_stop.filter(|watermarks| watermarks.len() == usize::from(self.slots))) {
            (Some(found), at_stop) => self.watermarks.lock().is_suspect = Some(found) != at_stop,
            (None, Some(at_stop)) => {
                at_stop.iter().for_each(|watermark| self.observe(*watermark));
                self.watermarks.lock().by_site[OWN] = at_stop;
            }
            (None, None) => {}
        }
    }

    /// The node follows a primary, whose watermarks are current.
    pub fn trust_watermarks(&self) {
        self.watermarks.lock().is_suspect = false;
    }
}
