//! Follows a stripe's misses to the writes that answer them, for [`crate::load_stats`]. Hits pass none of this.
//!
//! | Table | Holds | Tells |
//! |---|---|---|
//! | crowds | keys that were missed again before their write | how many clients have loaded the same value |
//! | samples | a sample of all misses of strings | which misses no write follows |
//! | removals | fingerprints of removed keys | why a key is missing |
//!
//! A second write alone proves no stampede: a worker may update a result that others have polled. So a crowd remembers
//! some of its clients, and one of them has to write.

use super::{AccessContext, Key, Stripe};
use crate::event_sampler::{self, SampledEvent};
use crate::hash::KeyPlace;
use crate::load_stats::{EXAMPLE_BYTES, GroupLoads, Groups, key_group};
use crate::load_times::{LOAD_MS_MAX, fingerprint};
use crate::policy::lfu::random;

const CROWDS_MAX: usize = 8;
const CLIENTS_MAX: usize = 8;
const SAMPLES_MAX: usize = 16;

/// Buckets of four removals. The table follows one key in so many that it has room for each twice.
const BUCKETS: usize = 128;

/// How long a crowd waits for the next duplicate at least.
const DUPLICATE_WAIT_MS: u64 = 1000;

/// A refused `NX` is a duplicate only after a load this long. Otherwise clients compete for a lock.
const CONDITIONAL_LOAD_MS_MIN: u64 = 20;

/// When a lease releases a second, third and fourth reader, if it does not know how long the load takes.
const RELEASES_MS: [u64; 3] = [0, 180, 420];

/// Why a key was missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MissCause {
    Evicted,
    Expired,
    /// Or invalidated.
    Deleted,
    /// It was never there, or was removed long ago.
    Unknown,
    /// It was missed shortly before, and is not written yet.
    Repeated,
}

impl MissCause {
    pub const ALL: [MissCause; 5] = [Self::Evicted, Self::Expired, Self::Deleted, Self::Unknown, Self::Repeated];

    pub fn name(self) -> &'static str {
        ["evicted", "expired", "deleted", "unknown", "repeated"][self as usize]
    }
}

/// How a client has read a missing string, which decides whether a lease would hold it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum MissReader {
    /// Any other command, and all in transactions and scripts.
    #[default]
    Other,
    Get,
    Mget,
}

#[derive(Default)]
pub(super) struct MissWatch {
    /// The [`filter_bit`] of each crowd and sample, so that other writes pass quickly.
    filter: u64,
    crowds: Vec<Crowd>,
    samples: Vec<MissSample>,
    /// Each entry has 14 bits of a key's hash and a cause. The newest of a bucket is its lowest.
    removals: Vec<u64>,
    /// One key in two to the power of this is in `removals`.
    removal_shift: u32,
}

#[derive(Default)]
struct Crowd {
    key: u32,
    first_miss_ms: u64,
    /// Until when the next write belongs to it.
    until_ms: u64,
    misses: u64,
    writes: u64,
    /// The writes that are in the statistics.
    counted: u64,
    took_ms: u64,
    /// The clients of the first repeated misses that have not written yet. 0 is none.
    clients: [u32; CLIENTS_MAX],
    is_proven: bool,
    /// The highest of its readers.
    reader: MissReader,
    deleted_by: Option<u64>,
}

struct MissSample {
    key: u32,
    db: usize,
    name: Box<[u8]>,
    /// The first and the last miss.
    span_ms: (u64, u64),
    /// How many misses it stands for, of new keys and repeated ones.
    weights: [u64; 2],
}

fn filter_bit(key: u32) -> u64 {
    1 << (key % 64)
}

impl Crowd {
    /// Returns whether the client had a miss left.
    fn take_miss_of(&mut self, client: u64) -> bool {
        self.clients.iter_mut().find(|known| **known == client as u32).map(std::mem::take).is_some_and(|id| id != 0)
    }
}

impl MissSample {
    fn weight(&self) -> u64 {
        self.weights[0] + self.weights[1]
    }

    fn count_as_unfilled(&self, group: &mut GroupLoads) {
        group.counts.unfilled_new += self.weights[0];
        group.counts.unfilled_repeated += self.weights[1];
        group.note_activity(self.span_ms.0, self.span_ms.1);
    }
}

impl MissWatch {
    #[inline(always)]
    pub(super) fn may_have(&self, db: usize, place: KeyPlace) -> bool {
        self.filter != 0 && self.filter & filter_bit(fingerprint(db, place)) != 0
    }

    fn update_filter(&mut self) {
        let keys = self.crowds.iter().map(|crowd| crowd.key).chain(self.samples.iter().map(|sample| sample.key));
        self.filter = keys.fold(0, |filter, key| filter | filter_bit(key));
    }

    fn crowd(&mut self, key: u32, now_ms: u64) -> Option<&mut Crowd> {
        self.crowds.iter_mut().find(|crowd| crowd.key == key && now_ms <= crowd.until_ms)
    }

    /// The crowd that waits for the first write of a key. A new one replaces the one with the least to tell.
    fn open_crowd(&mut self, key: u32, first_miss_ms: u64, now_ms: u64) -> &mut Crowd {
        let known = self.crowds.iter().position(|crowd| crowd.key == key);
        if let Some(at) = known.filter(|at| self.crowds[*at].writes == 0 && now_ms <= self.crowds[*at].until_ms) {
            return &mut self.crowds[at];
        }
        let worth = |crowd: &Crowd| if now_ms > crowd.until_ms { 0 } else { crowd.misses };
        let least = || (0..CROWDS_MAX).min_by_key(|at| worth(&self.crowds[*at]));
        let at = known.or_else(|| if self.crowds.len() == CROWDS_MAX { least() } else { None }).unwrap_or_else(|| {
            self.crowds.push(Crowd::default());
            self.crowds.len() - 1
        });
        let until_ms = first_miss_ms + u64::from(LOAD_MS_MAX);
        let mut crowd = Crowd { key, first_miss_ms, until_ms, misses: 1, ..Crowd::default() };
        // The key is gone again while some still load it.
        if let Some(old) = self.crowd(key, now_ms).filter(|old| old.misses > old.writes) {
            (crowd.misses, crowd.clients, crowd.is_proven) = (1 + old.misses - old.writes, old.clients, old.is_proven);
        }
        self.crowds[at] = crowd;
        // Bits of replaced crowds stay until the next sample or write.
        self.filter |= filter_bit(key);
        &mut self.crowds[at]
    }

    /// Makes room by merging the two lightest samples. One stands for both, with a chance that keeps the sums unbiased.
    fn merge_samples(&mut self) {
        self.samples.sort_unstable_by_key(|sample| std::cmp::Reverse(sample.weight()));
        let [one, other] = [1, 2].map(|back| self.samples[SAMPLES_MAX - back].weight());
        self.samples.swap_remove(SAMPLES_MAX - if random() % (one + other) < one { 2 } else { 1 });
        let kept = &mut self.samples[SAMPLES_MAX - 2];
        let repeated = kept.weights[1] * (one + other) / kept.weight();
        kept.weights = [one + other - repeated, repeated];
    }

    /// The bucket and the fingerprint of a key, if the table follows it.
    #[inline]
    fn removal_place(&self, db: usize, place: KeyPlace) -> Option<(usize, u64)> {
        let mixed = place.hash.wrapping_add(db as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed.leading_zeros() >= self.removal_shift)
            .then_some(((mixed >> 32) as usize % BUCKETS, (mixed >> 16 & 0x3fff).max(1)))
    }

    /// `None` if the table does not follow the key.
    fn cause(&self, db: usize, place: KeyPlace) -> Option<MissCause> {
        let (bucket, print) = self.removal_place(db, place)?;
        let bucket = self.removals.get(bucket).copied().unwrap_or(0);
        let entry = (0..4).map(|way| bucket >> (16 * way) & 0xffff).find(|entry| entry >> 2 == print);
        Some(entry.map_or(MissCause::Unknown, |entry| MissCause::ALL[(entry & 3) as usize]))
    }
}

impl Stripe {
    /// Remembers why a key goes.
    pub(super) fn watch_removal(&mut self, db: usize, place: KeyPlace, cause: MissCause) {
        let Some((bucket, print)) = self.miss_watch.removal_place(db, place) else { return };
        let shift = usize::BITS - (self.all_keys() / (2 * BUCKETS)).leading_zeros();
        let watch = &mut self.miss_watch;
        watch.removal_shift = watch.removal_shift.max(shift);
        watch.removals.resize(BUCKETS, 0);
        watch.removals[bucket] = watch.removals[bucket] << 16 | print << 2 | cause as u64;
    }

    /// Takes a miss, which has a reader if it is that of a string. With a key or a context as arguments, hits would pay for copying them.
    #[inline(never)]
    pub(super) fn watch_miss(
        &mut self,
        db: usize,
        bytes: &[u8],
        place: KeyPlace,
        reader: Option<MissReader>,
        (client_id, now_ms): (u64, u64),
    ) {
        let (key, print) = (Key { bytes, place }, fingerprint(db, place));
        let waited_ms = self.recent_misses.record(db, place, now_ms);
        if let Some(waited_ms) = waited_ms {
            self.activity.count_miss(MissCause::Repeated, 1);
            let crowd = self.miss_watch.open_crowd(print, now_ms.saturating_sub(waited_ms.into()), now_ms);
            if let Some(client) = crowd.clients.iter_mut().find(|client| **client == 0) {
                *client = client_id as u32;
            }
            crowd.misses += 1;
            crowd.reader = crowd.reader.max(reader.unwrap_or_default());
        } else if let Some(cause) = self.miss_watch.cause(db, key.place) {
            self.activity.count_miss(cause, 1 << self.miss_watch.removal_shift);
        }
        if reader.is_some()
            && let weight @ 1.. = event_sampler::weight(SampledEvent::Miss)
        {
            self.sample_miss(db, key, usize::from(waited_ms.is_some()), weight.into(), now_ms);
        }
    }

    #[cold]
    fn sample_miss(&mut self, db: usize, key: Key<'_>, class: usize, weight: u64, now_ms: u64) {
        self.close_samples(now_ms);
        let (watch, print) = (&mut self.miss_watch, fingerprint(db, key.place));
        let at = watch.samples.iter().position(|sample| sample.key == print).unwrap_or_else(|| {
            if watch.samples.len() == SAMPLES_MAX {
                watch.merge_samples();
            }
            let name = key.bytes[..key.bytes.len().min(EXAMPLE_BYTES)].into();
            watch.samples.push(MissSample { key: print, db, name, span_ms: (now_ms, now_ms), weights: [0; 2] });
            watch.samples.len() - 1
        });
        let sample = &mut watch.samples[at];
        sample.weights[class] += weight;
        sample.span_ms = (sample.span_ms.0.min(now_ms), sample.span_ms.1.max(now_ms));
        watch.update_filter();
    }

    /// Counts the samples that no load can answer any more.
    fn close_samples(&mut self, now_ms: u64) {
        let is_over = |sample: &mut MissSample| now_ms.saturating_sub(sample.span_ms.0) > u64::from(LOAD_MS_MAX);
        for sample in self.miss_watch.samples.extract_if(.., is_over) {
            self.activity.with_group(sample.db, &sample.name, now_ms, |group| sample.count_as_unfilled(group));
        }
    }

    /// Takes the write that creates a key. `took_ms` is the time since its first miss, if that is known.
    pub(super) fn watch_fill(
        &mut self,
        db: usize,
        key: Key<'_>,
        took_ms: Option<u32>,
        expiry: Option<u64>,
        context: AccessContext,
    ) {
        let (watch, now_ms, print) = (&mut self.miss_watch, context.now_ms, fingerprint(db, key.place));
        let mut load = took_ms.map(|took_ms| (event_sampler::weight(SampledEvent::Load), u64::from(took_ms), false));
        if watch.may_have(db, key.place) {
            watch.samples.retain(|sample| sample.key != print);
            watch.crowds.retain(|crowd| now_ms <= crowd.until_ms);
            if let Some(crowd) = watch.crowd(print, now_ms).filter(|crowd| crowd.writes == 0) {
                crowd.take_miss_of(context.client_id);
                (crowd.writes, crowd.counted, crowd.took_ms) = (1, 1, now_ms.saturating_sub(crowd.first_miss_ms));
                crowd.until_ms = now_ms + DUPLICATE_WAIT_MS.max(2 * crowd.took_ms);
                let is_stale = crowd.deleted_by.is_some_and(|client| client != context.client_id);
                load = (crowd.took_ms > 0).then_some((1, crowd.took_ms, is_stale));
            }
            watch.update_filter();
        }
        let Some((weight @ 1.., took_ms, is_stale)) = load else { return };
        self.activity.with_group(db, key.bytes, now_ms, |group| {
            group.count_load(weight.into(), took_ms, expiry.map_or(0, |expiry| expiry.saturating_sub(now_ms)), now_ms);
            group.counts.stale_writes += u64::from(is_stale);
        });
    }

    /// Takes a write that is about to replace a string, or that `NX` has refused. Returns whether the key has a crowd.
    #[cold]
    pub(crate) fn watch_further_write(
        &mut self,
        db: usize,
        key: Key<'_>,
        is_refused: bool,
        context: AccessContext,
    ) -> bool {
        let (now_ms, cause) = (context.now_ms, self.miss_watch.cause(db, key.place));
        let Some(crowd) = self.miss_watch.crowd(fingerprint(db, key.place), now_ms) else { return false };
        let took_ms_min = if is_refused { CONDITIONAL_LOAD_MS_MIN } else { 1 };
        if crowd.writes == 0 || crowd.writes == crowd.misses || crowd.took_ms < took_ms_min {
            return true;
        }
        crowd.writes += 1;
        crowd.is_proven |= crowd.take_miss_of(context.client_id);
        if crowd.is_proven {
            crowd.until_ms = now_ms + DUPLICATE_WAIT_MS.max(2 * crowd.took_ms);
            let counted = std::mem::replace(&mut crowd.counted, crowd.writes);
            self.activity.with_group(db, key.bytes, now_ms, |group| {
                group.note_activity(now_ms, now_ms);
                let duplicates = crowd.writes - counted;
                let loaders = 1 + RELEASES_MS.iter().filter(|ms| crowd.took_ms >= **ms).count() as u64;
                group.client_id = context.client_id;
                group.counts.duplicates += duplicates;
                group.counts.released_duplicates += crowd.writes.min(loaders).saturating_sub(counted);
                group.counts.expired_duplicates += if cause == Some(MissCause::Expired) { duplicates } else { 0 };
                group.counts.duplicated_loads += u64::from(counted == 1);
                if counted < 3 && crowd.writes >= 3 {
                    group.count_stampede();
                    group.counts.warm_stampedes += u64::from(cause != Some(MissCause::Unknown));
                    group.counts.mget_stampedes += u64::from(crowd.reader == MissReader::Mget);
                    group.counts.unheld_stampedes += u64::from(crowd.reader == MissReader::Other);
                    group.counts.slowest_ms = group.counts.slowest_ms.max(crowd.took_ms);
                }
            });
        }
        true
    }

    #[inline(always)]
    pub(crate) fn may_watch(&self, db: usize, place: KeyPlace) -> bool {
        self.miss_watch.may_have(db, place)
    }

    /// Takes the deletion of a missing key, which a client may be loading.
    pub(super) fn watch_early_deletion(&mut self, db: usize, place: KeyPlace, context: AccessContext) {
        if let Some(waited_ms) = self.recent_misses.load_ms(db, place, context.now_ms) {
            let first_miss_ms = context.now_ms.saturating_sub(waited_ms.into());
            self.miss_watch.open_crowd(fingerprint(db, place), first_miss_ms, context.now_ms).deleted_by =
                Some(context.client_id);
        }
    }

    pub(crate) fn watch_reader(&mut self, db: usize, place: KeyPlace, reader: MissReader, now_ms: u64) {
        if let Some(crowd) = self.miss_watch.crowd(fingerprint(db, place), now_ms) {
            crowd.reader = crowd.reader.max(reader);
        }
    }

    /// Counts a sampled use of a key, by adding its weight to the count that `select` returns.
    #[inline(always)]
    pub(crate) fn watch_use(&self, db: usize, key: &[u8], now_ms: u64, select: fn(&mut GroupLoads) -> &mut u64) {
        if let weight @ 1.. = event_sampler::weight(SampledEvent::Use) {
            self.activity.count_use(db, key, now_ms, select, weight.into());
        }
    }

    /// Adds the samples that have waited for longer than their group's loads take.
    pub(crate) fn add_open_misses(&self, groups: &mut Groups, now_ms: u64) {
        for sample in &self.miss_watch.samples {
            let group =
                groups.entry(key_group(&sample.name).into()).or_insert_with(|| GroupLoads::of(sample.db, &sample.name));
            let usual_ms = DUPLICATE_WAIT_MS + 3 * group.counts.load_ms().unwrap_or(0) + group.counts.slowest_ms;
            // Those of a node that has been idle for long are past.
            if (usual_ms..3_600_000).contains(&now_ms.saturating_sub(sample.span_ms.0)) {
                sample.count_as_unfilled(group);
            }
        }
    }

    pub(crate) fn forget_open_misses(&mut self, is_outdated: &dyn Fn(&[u8]) -> bool) {
        self.miss_watch.samples.retain(|sample| !is_outdated(&sample.name));
    }
}
