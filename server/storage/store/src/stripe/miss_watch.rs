//! Turns a stripe's misses and writes into the statistics of [`crate::load_stats`]. Hits pass none of this.
//!
//! | Source | Tells |
//! |---|---|
//! | the [open misses](crate::open_misses) | how many clients have loaded the same value |
//! | a sample of the missing strings, with their names | which misses no write follows |
//! | fingerprints of removed keys | why a key is missing |
//!
//! A second write alone proves no stampede: a worker may update a result that others have polled. So one of the clients that
//! missed the key has to write.

use super::{AccessContext, Key, Stripe};
use crate::event_sampler::{self, SampledEvent};
use crate::hash::KeyPlace;
use crate::load_stats::{EXAMPLE_BYTES, GroupLoads, Groups, key_group};
use crate::open_misses::{LOAD_MS_MAX, MissReader, MissRound, OpenLoad, fingerprint};
use crate::policy::lfu::random;
use larder_base::allocator;

const SAMPLES_MAX: usize = 16;

/// Buckets of four removals. The table follows one key in so many that it has room for each twice.
const BUCKETS: usize = 128;

/// A refused `NX` is a duplicate only after a load this long. Otherwise clients compete for a lock.
const CONDITIONAL_LOAD_MS_MIN: u64 = 20;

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

#[derive(Default)]
pub(super) struct MissWatch {
    /// The [`filter_bit`] of each sample, so that other writes pass quickly.
    filter: u64,
    samples: Vec<MissSample>,
    /// Each entry has 14 bits of a key's hash and a cause. The newest of a bucket is its lowest.
    removals: Vec<u64>,
    /// One key in two to the power of this is in `removals`.
    removal_shift: u32,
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
        self.filter = self.samples.iter().fold(0, |filter, sample| filter | filter_bit(sample.key));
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

/// Adds the writes of a round that are not in the statistics yet, other than the first.
fn count_duplicates(group: &mut GroupLoads, round: &mut MissRound, cause: Option<MissCause>, now_ms: u64) {
    let counted = std::mem::replace(&mut round.counted, round.writes).max(1);
    round.counted_ms = now_ms;
    let duplicates = round.writes - counted;
    group.note_activity(now_ms, now_ms);
    group.counts.duplicates += duplicates;
    group.counts.wasted_ms += duplicates * round.took_ms;
    group.counts.expired_duplicates += if cause == Some(MissCause::Expired) { duplicates } else { 0 };
    group.counts.duplicated_loads += u64::from(counted == 1);
    if counted < 3 && round.writes >= 3 {
        group.count_stampede(now_ms);
        group.counts.warm_stampedes += u64::from(cause != Some(MissCause::Unknown));
        group.counts.mget_stampedes += u64::from(round.reader == MissReader::Mget);
        group.counts.unheld_stampedes += u64::from(round.reader == MissReader::Other);
        group.counts.slowest_ms = group.counts.slowest_ms.max(round.took_ms);
    }
}

impl Stripe {
    /// Remembers why a key goes.
    pub(super) fn watch_removal(&mut self, db: usize, place: KeyPlace, cause: MissCause) {
        let Some((bucket, print)) = self.miss_watch.removal_place(db, place) else { return };
        let shift = usize::BITS - (self.all_keys() / (2 * BUCKETS)).leading_zeros();
        let watch = &mut self.miss_watch;
        watch.removal_shift = watch.removal_shift.max(shift);
        if watch.removals.is_empty() {
            let _pages = allocator::pinned();
            watch.removals = vec![0; BUCKETS];
        }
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
        let key = Key { bytes, place };
        let is_repeated = self.open_misses.record_lookup(db, place, OpenLoad::new(client_id, now_ms));
        if is_repeated {
            self.activity.count_miss(MissCause::Repeated, 1);
            self.watch_reader(db, place, reader.unwrap_or_default());
        } else if let Some(cause) = self.miss_watch.cause(db, key.place) {
            self.activity.count_miss(cause, 1 << self.miss_watch.removal_shift);
        }
        if reader.is_some()
            && let weight @ 1.. = event_sampler::weight(SampledEvent::Miss)
        {
            self.sample_miss(db, key, usize::from(is_repeated), weight.into(), now_ms);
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
            let _pages = allocator::pinned();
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
        let now_ms = context.now_ms;
        if self.miss_watch.may_have(db, key.place) {
            let print = fingerprint(db, key.place);
            self.miss_watch.samples.retain(|sample| sample.key != print);
            self.miss_watch.update_filter();
        }
        let mut took_ms = took_ms.map(u64::from);
        let mut is_stale = false;
        let mut is_rare = false;
        if let Some(round) = self.answer_miss(db, key, false, context).filter(|round| round.writes == 1) {
            took_ms = Some(round.took_ms).filter(|took_ms| *took_ms > 0);
            is_stale = round.deleted_by.is_some_and(|client| client != context.client_id);
            is_rare = is_stale || round.misses > 1;
        }
        let Some(took_ms) = took_ms else { return };
        self.activity.first_loads.add(1);
        let weight = if is_rare { 1 } else { event_sampler::weight(SampledEvent::Load) };
        if weight > 0 {
            self.activity.with_group(db, key.bytes, now_ms, |group| {
                let ttl_ms = expiry.map_or(0, |expiry| expiry.saturating_sub(now_ms));
                group.count_load(weight.into(), took_ms, ttl_ms, now_ms);
                group.counts.stale_writes += u64::from(is_stale);
            });
        }
    }

    /// Takes a write that is about to replace a value, or that `NX` has refused. Returns whether it ends a load.
    #[cold]
    pub(crate) fn watch_further_write(
        &mut self,
        db: usize,
        key: Key<'_>,
        is_refused: bool,
        context: AccessContext,
    ) -> bool {
        // A write that creates the key is counted when it has succeeded.
        self.entry_of(db, key, context).is_some() && self.answer_miss(db, key, is_refused, context).is_some()
    }

    /// Counts a write in the record of open misses, and as a duplicate if it is one. Returns the round of the load that it ends.
    fn answer_miss(&mut self, db: usize, key: Key<'_>, is_refused: bool, context: AccessContext) -> Option<&MissRound> {
        let now_ms = context.now_ms;
        if !self.open_misses.may_have(db, key.place) {
            return None;
        }
        self.open_misses.prune_if_due(now_ms);
        let miss = self.open_misses.get(db, key.place)?;
        if context.client_id == 0 && miss.has_rule() {
            // The value comes from another site, so the loads here go on.
            return None;
        }
        let is_in_time = miss.round.expects_writes(now_ms);
        let answer = miss.answer(context.client_id, now_ms);
        let round = &mut miss.round;
        if !answer.ends_load || !is_in_time {
            return None;
        }
        let took_ms_min = if is_refused { CONDITIONAL_LOAD_MS_MIN } else { 1 };
        let is_proven = round.counted > 0 || answer.own_ms.is_some();
        if answer.rank > 1 && is_proven && round.took_ms >= took_ms_min {
            self.activity.duplicate_loads.add(round.writes - round.counted.max(1));
            let cause = self.miss_watch.cause(db, key.place);
            self.activity.with_group(db, key.bytes, now_ms, |group| {
                group.client_id = context.client_id;
                count_duplicates(group, round, cause, now_ms);
            });
        }
        Some(round)
    }

    #[inline(always)]
    pub(crate) fn may_watch(&self, db: usize, place: KeyPlace) -> bool {
        self.open_misses.may_have(db, place)
    }

    /// Takes the deletion of a missing key, which a client may be loading.
    pub(super) fn watch_early_deletion(&mut self, db: usize, place: KeyPlace, context: AccessContext) {
        if let Some(miss) = self.open_misses.get_loading(db, place, context.now_ms) {
            miss.round.deleted_by = Some(context.client_id);
        }
    }

    pub(crate) fn watch_reader(&mut self, db: usize, place: KeyPlace, reader: MissReader) {
        if let Some(miss) = self.open_misses.get(db, place) {
            miss.round.reader = miss.round.reader.max(reader);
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
            let usual_ms =
                MissRound::DUPLICATE_WAIT_MS + 3 * group.counts.load_ms().unwrap_or(0) + group.counts.slowest_ms;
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
