//! Prefixes whose keys were invalidated. A prefix is pending in a stripe until a sweep has examined all its keys.
//!
//! There is no list of the keys that begin with a prefix. So each stripe remembers the keys that are written in the
//! meantime. All others with the prefix are invalidated.
//!
//! Invalidations are numbered, and stored once for all stripes in a sorted index. A stripe holds the [`PrefixTicket`]
//! of its oldest pending one, which keeps that and all later ones in the index. One pass of the sweep completes all
//! invalidations that preceded it, however many they are.
//!
//! A [shape](key_shape) may take the place of a prefix. It is filed under its fixed start.

use super::key_tags::{ExpiryPlan, KeyId, KeyIdMap};
use super::walk::WalkCursor;
use larder_base::key_shape;
use parking_lot::RwLock;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Weak};

/// About the bytes that an invalidation takes in the index, besides its prefix.
const ENTRY_BYTES: usize = 256;

/// The invalidations by prefix that are pending in any stripe of a store.
#[derive(Default)]
pub struct PendingPrefixes {
    /// No stripe is locked while this lock is held.
    index: Arc<RwLock<PrefixIndex>>,
    /// The stripe that invalidations sweep next while many are pending.
    pub next_stripe: AtomicUsize,
}

/// Keeps an invalidation and all later ones in the index.
pub struct PrefixTicket {
    number: u64,
    index: Arc<RwLock<PrefixIndex>>,
}

#[derive(Default)]
struct PrefixIndex {
    /// By physical database and prefix.
    databases: BTreeMap<usize, BTreeMap<Arc<[u8]>, PrefixHistory>>,
    /// From the oldest invalidation to the newest.
    queue: VecDeque<QueuedPrefix>,
    /// The number of the newest invalidation. The first has 1.
    last: u64,
    bytes: usize,
}

struct QueuedPrefix {
    db: usize,
    prefix: Arc<[u8]>,
    ticket: Weak<PrefixTicket>,
}

/// The invalidations of one prefix.
struct PrefixHistory {
    /// Their numbers and plans, from the oldest to the newest.
    plans: VecDeque<(u64, ExpiryPlan)>,
    /// The number of the newest one that removes keys, or 0.
    last_removal: u64,
    /// The invalidations of the shapes that start with it, without those that a later removal repeats.
    shapes: Vec<(Arc<[u8]>, u64, ExpiryPlan)>,
}

impl PendingPrefixes {
    /// The number of invalidations in the index.
    pub fn count(&self) -> usize {
        self.index.read().queue.len()
    }

    /// Heap bytes.
    pub fn bytes(&self) -> usize {
        self.index.read().bytes
    }

    /// Adds an invalidation. Returns the ticket for the stripes, and the bytes by which the index has grown.
    pub fn add(&self, db: usize, prefix: &[u8], plan: ExpiryPlan) -> (Arc<PrefixTicket>, usize) {
        let prefix: Arc<[u8]> = prefix.into();
        let bytes = ENTRY_BYTES + prefix.len();
        let mut index = self.index.write();
        index.last += 1;
        index.bytes += bytes;
        let number = index.last;
        let ticket = Arc::new(PrefixTicket { number, index: self.index.clone() });
        index.queue.push_back(QueuedPrefix { db, prefix: prefix.clone(), ticket: Arc::downgrade(&ticket) });
        let empty = || PrefixHistory { plans: VecDeque::with_capacity(1), last_removal: 0, shapes: Vec::new() };
        let is_shape = key_shape::has_holes(&prefix);
        let start: Arc<[u8]> = if is_shape { key_shape::fixed_start(&prefix).into() } else { prefix.clone() };
        let history = index.databases.entry(db).or_default().entry(start).or_insert_with(empty);
        if is_shape {
            history.shapes.retain(|(shape, ..)| *shape != prefix || plan != ExpiryPlan::Gone);
            history.shapes.push((prefix, number, plan));
        } else {
            history.plans.push_back((number, plan));
            if plan == ExpiryPlan::Gone {
                history.last_removal = number;
            }
        }
        (ticket, bytes)
    }

    /// Whether all stripes have completed the oldest invalidation.
    pub fn has_completed(&self) -> bool {
        self.index.read().has_completed()
    }

    /// Removes up to `count_max` invalidations that all stripes have completed. Returns the bytes that this frees.
    pub fn remove_completed(&self, count_max: usize) -> usize {
        let mut index = self.index.write();
        let before = index.bytes;
        for _ in 0..count_max {
            if !index.has_completed() {
                break;
            }
            index.remove_oldest();
        }
        before - index.bytes
    }
}

impl PrefixIndex {
    fn has_completed(&self) -> bool {
        self.queue.front().is_some_and(|oldest| oldest.ticket.strong_count() == 0)
    }

    fn remove_oldest(&mut self) {
        let Some(QueuedPrefix { db, prefix, .. }) = self.queue.pop_front() else { return };
        self.bytes -= ENTRY_BYTES + prefix.len();
        let oldest = self.last - self.queue.len() as u64;
        let start = key_shape::fixed_start(&prefix);
        if let Some(prefixes) = self.databases.get_mut(&db)
            && let Some(history) = prefixes.get_mut(start)
        {
            if key_shape::has_holes(&prefix) {
                history.shapes.retain(|(_, number, _)| *number > oldest);
            } else {
                history.plans.pop_front();
            }
            if history.plans.is_empty() && history.shapes.is_empty() {
                prefixes.remove(start);
            }
        }
        if self.queue.is_empty() {
            *self = PrefixIndex { last: self.last, ..PrefixIndex::default() };
        }
    }

    /// What the invalidations after the number `since` do to a key: it is removed if one of them says so, and else
    /// stale since the first.
    fn plan_of(&self, db: usize, key: &[u8], since: u64) -> Option<ExpiryPlan> {
        let prefixes = self.databases.get(&db)?;
        let mut first: Option<(u64, ExpiryPlan)> = None;
        // The prefixes of the key that are not found yet are prefixes of `rest`. Each of them sorts before or at the
        // nearest entry, so it is also a prefix of that entry.
        let mut rest = key;
        while let Some((nearest, history)) =
            prefixes.range::<[u8], _>((Bound::Unbounded, Bound::Included(rest))).next_back()
        {
            let common = nearest.iter().zip(rest).take_while(|(one, other)| one == other).count();
            if common < nearest.len() {
                rest = &rest[..common];
                continue;
            }
            if history.last_removal > since {
                return Some(ExpiryPlan::Gone);
            }
            for (_, number, plan) in history.shapes.iter().filter(|it| it.1 > since && key_shape::covers(&it.0, key)) {
                if *plan == ExpiryPlan::Gone {
                    return Some(*plan);
                }
                first = first.filter(|(earlier, _)| earlier < number).or(Some((*number, *plan)));
            }
            let next = history.plans.get(history.plans.partition_point(|(number, _)| *number <= since));
            first = first.into_iter().chain(next.copied()).min_by_key(|(number, _)| *number);
            let Some(shorter) = common.checked_sub(1) else { break };
            rest = &rest[..shorter];
        }
        first.map(|(_, plan)| plan)
    }
}

/// The invalidations by prefix that are pending in one stripe.
#[derive(Default)]
pub struct PrefixInvalidations {
    oldest: Option<Arc<PrefixTicket>>,
    /// The first one since the present pass of the sweep began. It needs another pass.
    first_of_next_pass: Option<Arc<PrefixTicket>>,
    /// The number of the newest one.
    last: u64,
    /// Invalidated keys that were written again, with the number of the last invalidation before the write. The second
    /// map has the writes after `first_of_next_pass`, so the end of a pass drops the first one as a whole.
    rewritten: [KeyIdMap<u64>; 2],
    sweep: Option<WalkCursor>,
}

impl PrefixInvalidations {
    #[inline]
    pub fn is_pending(&self) -> bool {
        self.oldest.is_some()
    }

    /// Whether a pass of the sweep has begun and not ended.
    pub fn is_sweeping(&self) -> bool {
        self.sweep.is_some()
    }

    /// Heap bytes, without the shared index.
    pub fn bytes(&self) -> usize {
        self.rewritten.iter().map(|keys| keys.capacity() * 8 / 7 * (size_of::<(KeyId, u64)>() + 1)).sum()
    }

    /// Adds an invalidation. While any is pending, the stripe must get all later ones.
    pub fn add(&mut self, ticket: &Arc<PrefixTicket>) {
        self.last = ticket.number;
        let first = if self.sweep.is_some() { &mut self.first_of_next_pass } else { &mut self.oldest };
        if first.is_none() {
            *first = Some(ticket.clone());
        }
    }

    /// What happens to a key, if it is invalidated.
    pub fn plan_of(&self, id: KeyId, key: &[u8]) -> Option<ExpiryPlan> {
        let oldest = self.oldest.as_ref()?;
        let rewritten = self.rewritten.iter().rev().find_map(|keys| keys.get(&id));
        let since = rewritten.copied().unwrap_or(0).max(oldest.number - 1);
        oldest.index.read().plan_of(usize::from(id.db), key, since)
    }

    /// Records that a key was written and is valid again.
    pub fn clear_invalidation(&mut self, id: KeyId, key: &[u8]) {
        if self.plan_of(id, key).is_some() {
            self.rewritten[usize::from(self.first_of_next_pass.is_some())].insert(id, self.last);
        }
    }

    /// The position of the sweep.
    pub fn sweep(&mut self) -> WalkCursor {
        *self.sweep.get_or_insert_default()
    }

    /// Advances the sweep to a position, which may end the pass.
    pub fn advance_sweep(&mut self, to: WalkCursor) {
        self.sweep = (!to.is_over()).then_some(to);
        if self.sweep.is_none() {
            self.oldest = self.first_of_next_pass.take();
            self.rewritten[0] = std::mem::take(&mut self.rewritten[1]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn the_index_matches_a_linear_search(
            added in prop::collection::vec((0usize..2, "[ab:]{0,5}|[ab:]{0,2}[*][tna]b?", 0u8..4), 0..60),
            keys in prop::collection::vec(("[ab:]{0,7}", 0usize..60), 1..40),
            completed in 0usize..30,
        ) {
            let pending = PendingPrefixes::default();
            let (mut all, mut tickets) = (Vec::new(), Vec::new());
            for ((db, prefix, kind), at_ms) in added.iter().zip(0u64..) {
                let plan = if *kind == 0 {
                    ExpiryPlan::Gone
                } else {
                    ExpiryPlan::Stale { at_ms, keep_ms: 1 }
                };
                tickets.push(pending.add(*db, prefix.as_bytes(), plan).0);
                all.push((*db, prefix.as_str(), plan));
            }
            let _oldest = tickets.into_iter().nth(completed);
            pending.remove_completed(usize::MAX);
            prop_assert_eq!(pending.count(), added.len().saturating_sub(completed));
            for (key, since) in keys {
                let since = since.max(completed);
                let covers = |prefix: &str| key_shape::covers(prefix.as_bytes(), key.as_bytes());
                let matching = all.iter().skip(since).filter(|(db, prefix, _)| *db == 0 && covers(prefix));
                let expected = matching.map(|(_, _, plan)| *plan).reduce(ExpiryPlan::and);
                let found = pending.index.read().plan_of(0, key.as_bytes(), since as u64);
                prop_assert_eq!(found, expected);
            }
        }
    }
}
