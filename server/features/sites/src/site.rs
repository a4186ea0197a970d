//! What a node knows about its site, and which slots it serves.
//!
//! Lock order: the sweep, a key, tombstones or groups, and then any one other lock of [`Site`].

use crate::clock::{Clock, SharedStamp};
use crate::codec::{Wire, wire_enum};
use crate::groups::GroupTombstones;
use crate::horizons::{Horizon, Horizons};
use crate::keyspace::Keyspace;
use crate::messages::{CHANGES_KNOWN, Change, Greeting, GroupTarget, KeyName, SiteHistory, ranges, runs};
use crate::metadata::{GroupTombstone, Metadata, Tombstone};
use crate::receive::SenderState;
use crate::shrinks::Shrinks;
use crate::sweep::Sweep;
use crate::tombstones::Tombstones;
use crate::watermarks::Watermarks;
use larder_base::change_log::ChangeLog;
use larder_base::digest;
use larder_base::stamp::Stamp;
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

/// The rules that a greeting lists.
const RULES_LISTED_MAX: usize = 32;

/// Why a key under `sites replicate` is queued. Links read its value when they send it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueReason {
    /// The receivers need the value.
    Written,
    /// The receivers may have it already.
    Changed,
    /// The receivers may have another value of the same version.
    Tied,
}
wire_enum!(QueueReason { 0 => Written {}, 1 => Changed {}, 2 => Tied {} });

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

impl Tenures {
    pub fn serves(&self, slot: u16) -> bool {
        self.by_slot.get(usize::from(slot)) > Some(&0)
    }

    pub fn served(&self) -> impl Iterator<Item = u16> {
        self.runs.iter().flat_map(|(slots, _)| slots.clone())
    }

    pub fn ranges(&self) -> Vec<Range<u16>> {
        self.runs
            .chunk_by(|one, next| one.0.end == next.0.start)
            .map(|all| all[0].0.start..all[all.len() - 1].0.end)
            .collect()
    }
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
    /// Keys that were removed because a lost deletion or invalidation may have concerned them.
    pub dropped: AtomicU64,
    /// Changes that were too large to send.
    pub oversized: AtomicU64,
    pub(crate) number: u8,
    pub(crate) node: u64,
    pub(crate) slots: u16,
    budget: AtomicUsize,
    pub(crate) clock: Clock,
    pub(crate) horizons: Horizons,
    /// Values with a higher stamp need no look at the groups.
    pub(crate) highest_group: SharedStamp,
    /// The Unix time of the last [`Metadata::Shrink`]. Revisions are later, so that a repeated one spares their members.
    pub(crate) shrunk_ms: AtomicU64,
    pub(crate) shrinks: Mutex<Shrinks>,
    pub(crate) sweep: Mutex<Sweep>,
    pub(crate) tombstones: Tombstones,
    pub(crate) groups: Mutex<GroupTombstones>,
    pub(crate) watermarks: Mutex<Watermarks>,
    /// Each entry has the receivers, a [`QueueReason`] and the key.
    pub(crate) queue: Mutex<ChangeLog<Vec<u8>>>,
    /// Each entry has the receivers and a [`Change`] with a tombstone, a shrink or an era.
    pub(crate) deletions: Mutex<ChangeLog<Vec<u8>>>,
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
            clock: Clock::new(slots, digest::of(&node.to_bytes())),
            horizons: Horizons::new(slots),
            highest_group: SharedStamp::default(),
            shrunk_ms: 0.into(),
            shrinks: Mutex::default(),
            sweep: Mutex::default(),
            deletions: Mutex::default(),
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
        self.clock.difference_max_ms.store(clock_difference_max_ms, Relaxed);
    }

    /// A quarter of it each is for tombstones and their filters, and an eighth each for groups and the three queues.
    /// Shrinks may take a sixteenth.
    pub fn budget(&self) -> usize {
        self.budget.load(Relaxed)
    }

    /// The bytes of tombstones and queues.
    pub fn used_bytes(&self) -> usize {
        let groups = self.groups.lock().bytes();
        let shrinks = self.shrinks.lock().log.bytes();
        let keys = self.queue.lock().bytes();
        let deletions = self.deletions.lock().bytes();
        let tombstones = self.tombstones.bytes.load(Relaxed) + self.tombstones.filter_bytes.load(Relaxed);
        tombstones + groups + shrinks + keys + deletions + self.watermarks.lock().queue.bytes()
    }

    /// The ends of the queues of keys and deletions.
    pub fn queue_ends(&self) -> [u64; 2] {
        [&self.queue, &self.deletions].map(|queue| queue.lock().end())
    }

    /// The number of tombstones, and of those that were forgotten.
    pub fn tombstone_counts(&self) -> (usize, u64) {
        (self.tombstones.count.load(Relaxed), self.tombstones.forgotten.load(Relaxed))
    }

    /// Grows at each start of serving, and about once a second while keys change.
    pub fn mark(&self) -> Stamp {
        self.horizons.mark.get()
    }

    pub(crate) fn serves_slots(&self) -> bool {
        !self.tenures().runs.is_empty()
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
            history: SiteHistory {
                mark: self.horizons.mark.get(),
                settled: self.horizons.runs(Horizon::Settled, tenures.served()),
                eras: Vec::from_iter(self.horizons.eras.lock().clone()),
                members: self.horizons.members.load(Relaxed),
                has_caught_up: self.has_caught_up(),
            },
            changes_known: CHANGES_KNOWN,
            ..Greeting::default()
        }
    }

    /// Notes the stamp of a value in a slot.
    #[inline]
    pub fn observe(&self, slot: u16, stamp: Stamp) {
        self.clock.observe(stamp);
        self.clock.by_slot[usize::from(slot)].raise(stamp);
    }

    #[inline]
    fn append<'a>(&self, queue: &Mutex<ChangeLog<Vec<u8>>>, receivers: u8, entry: impl Wire<'a>) {
        if receivers & ((1 << self.names.len()) - 2) != 0 {
            let mut queue = queue.lock();
            let excess = queue.append(self.budget() / 8, |out| (receivers, entry).put(out));
            while queue.pop_before(excess).is_some() {}
        }
    }

    pub(crate) fn enqueue(&self, receivers: u8, reason: QueueReason, key: KeyName<'_>) {
        self.append(&self.queue, receivers, (reason, key));
    }

    pub(crate) fn enqueue_history(&self, receivers: u8, metadata: Metadata<'_>) {
        self.append(&self.deletions, receivers, Change::History { metadata });
    }

    /// Adds a tombstone and queues it, if it is news. The mark is read last, so a link that passes it has the entry.
    pub(crate) fn bury<'a>(&self, tombstone: Tombstone<'a>, receivers: u8) -> Option<Metadata<'a>> {
        self.clock.observe(tombstone.bound.stamp);
        let is_news = self.tombstones.add(tombstone, self.budget() / 4, || {
            self.enqueue_history(receivers, Metadata::Tombstone { tombstone });
            self.horizons.mark.get()
        });
        is_news.then_some(Metadata::Tombstone { tombstone })
    }

    /// Like [`Site::bury`]. Returns whether it is news.
    pub(crate) fn bury_group(&self, tombstone: &GroupTombstone<'_>, receivers: u8) -> bool {
        self.clock.observe(tombstone.stamp);
        self.groups.lock().add(tombstone, self.budget() / 8, || {
            self.highest_group.raise(tombstone.stamp);
            let change = Change::Group { tombstone: tombstone.clone(), is_relayed: receivers != ALL_SITES };
            self.append(&self.deletions, receivers, change);
            self.horizons.mark.get()
        })
    }

    /// Whether a filter has taken the place of any tombstone.
    pub(crate) fn has_forgotten(&self) -> bool {
        self.tombstones.filters.load(Relaxed) > 0 || self.groups.lock().has_forgotten()
    }

    /// Follows a change of the slots that the node serves as a primary, or of its rules. No command runs meanwhile, unless
    /// only the rules have changed.
    pub fn serve(&self, keys: &impl Keyspace, is_served: impl Fn(u16) -> bool, rules: &[String]) {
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
        self.update_applied();
        if !gained.is_empty() {
            self.take_over(keys, &gained);
        }
        // The last primary may not have finished its sweep, or the rules were others.
        let mut groups = Vec::new();
        self.groups.lock().each_metadata(|metadata| metadata.put(&mut groups));
        let mut rest = &groups[..];
        while let Ok(metadata) = Metadata::take(&mut rest) {
            if let Metadata::Group { tombstone } = metadata
                && !matches!(tombstone.group.target, GroupTarget::Tag { .. })
            {
                self.sweep_group(keys, &tombstone, Stamp::NONE, &mut 0);
            }
        }
    }

    fn take_over(&self, keys: &impl Keyspace, slots: &[u16]) {
        let Site { horizons, clock, .. } = self;
        let settled_ms = self.tenures().served().map(|slot| horizons.get(Horizon::Settled, slot).unix_ms()).min();
        let delivered_ms = settled_ms.filter(|ms| *ms <= keys.now_ms()).unwrap_or(0);
        horizons.delivered_ms.store(delivered_ms.saturating_sub(clock.difference_max_ms.load(Relaxed)), Relaxed);
        horizons.settled_ms.store(0, Relaxed);
        for mark in &horizons.delivered {
            mark.set(Stamp::NONE);
        }
        self.note_shared(clock.highest.get());
        for &slot in slots {
            horizons.inherited[usize::from(slot)].set(clock.by_slot[usize::from(slot)].get());
        }
        // While the clock is behind the sequence, two starts from the same file would otherwise take the same stamps.
        clock
            .sequence
            .raise(clock.sequence.get().max(clock.highest.get()).scattered(digest::of(&self.node.to_bytes())));
        let stamp = clock.next_in_sequence(keys.now_ms(), self.number);
        self.publish_mark(keys, stamp);
        let has_crashed = !horizons.is_intact.swap(true, Relaxed);
        let has_files = self.watermarks.lock().noted.is_some();
        self.take_over_watermarks(keys, slots, stamp, has_crashed);
        if has_crashed {
            let with_keys = ranges(slots.iter().copied().filter(|slot| !keys.is_empty(*slot)));
            let slots = ranges(slots.iter().copied());
            self.publish(keys, &Metadata::Horizon { horizon: Horizon::Crashed, slots, stamp });
            self.publish(keys, &Metadata::Horizon { horizon: Horizon::Recovered, slots: with_keys, stamp });
        }
        if has_crashed && has_files {
            // Tombstones from a wrong clock may have been released since the file. They would delete all later writes.
            self.publish(keys, &Metadata::DiscardAhead { now_ms: keys.now_ms() });
        }
        if horizons.is_primary_catching_up.load(Relaxed) {
            // The last owner of the slots had not caught up.
            horizons.has_caught_up.store(false, Relaxed);
            horizons.is_alone.store(false, Relaxed);
        }
        self.publish_readiness(keys);
    }

    /// Forgets some ascending slots, whose keys the node discards.
    pub fn erase(&self, slots: &[u16]) {
        self.tombstones.erase(slots);
        for &slot in slots {
            self.horizons.erase(slot);
            self.clock.by_slot[usize::from(slot)].set(Stamp::NONE);
            for watermarks in &mut self.watermarks.lock().by_site {
                watermarks[usize::from(slot)] = Stamp::NONE;
            }
        }
        if slots.len() == usize::from(self.slots) {
            *self.groups.lock() = GroupTombstones::default();
            self.watermarks.lock().noted = None;
            self.horizons.is_primary_catching_up.store(false, Relaxed);
        }
    }

    /// The node follows a primary, and has all but its last changes.
    pub fn follows_primary(&self) {
        self.watermarks.lock().noted = None;
        self.horizons.is_intact.store(false, Relaxed);
        self.horizons.has_caught_up.store(true, Relaxed);
    }
}
