//! Compares the queues with a model of a stripe.

use super::super::{EvictionDecision, USES_MAX};
use super::*;
use larder_testing::Random;
use std::collections::{HashMap, VecDeque};

struct Record {
    name: RecordHash,
    position: QueuePosition,
    bytes: u32,
    f: u8,
    p: u8,
    /// The age at which it was pushed.
    age: f64,
    pushed: u64,
}

impl Record {
    fn worth(&self, first: f32) -> f64 {
        self.age + worth(self.bytes, self.f, first)
    }
}

/// The records of a stripe, with an index by queue entry like that of a table, and a model of the queues.
#[derive(Default)]
struct ModelStripe {
    queues: Queues,
    records: HashMap<u64, Record>,
    by_entry: HashMap<QueueEntry, Vec<u64>>,
    model: HashMap<u8, VecDeque<(u64, u64)>>,
    pushes: u64,
    first: f32,
}

impl ModelStripe {
    fn push(&mut self, id: u64, name: RecordHash, bytes: u32, f: u8) {
        let age = self.queues.age();
        let position = self.queues.push(name, bytes, f);
        self.pushes += 1;
        let record = Record { name, position, bytes, f, p: 0, age, pushed: self.pushes };
        self.records.insert(id, record);
        self.by_entry.entry(name.into()).or_default().push(id);
        self.model.entry(position.queue).or_default().push_back((id, self.pushes));
        self.sweep();
    }

    fn take(&mut self, id: u64) -> Record {
        let record = self.records.remove(&id).unwrap();
        self.by_entry.get_mut(&record.name.into()).unwrap().retain(|&other| other != id);
        record
    }

    fn remove(&mut self, id: u64) {
        let position = self.take(id).position;
        self.queues.removed(position);
        self.sweep();
    }

    fn sweep(&mut self) {
        let ModelStripe { queues, records, by_entry, .. } = self;
        queues.sweep(|entry, old, new| {
            let id = by_entry.get(&entry).and_then(|ids| ids.iter().find(|id| records[id].position == old));
            id.inspect(|id| records.get_mut(id).unwrap().position = new).is_some()
        });
    }

    fn lowest(&mut self) -> Option<(u64, EvictionCandidate)> {
        let ModelStripe { queues, records, by_entry, first, .. } = self;
        let candidate = queues.pop_lowest(*first, |entry, position| {
            let &id = by_entry.get(&entry)?.iter().find(|id| records[id].position == position)?;
            let record = &records[&id];
            Some(QueuedRecord { size: record.bytes, uses: record.f, hits: record.p, handle: id })
        })?;
        Some((candidate.record.handle, candidate))
    }

    /// The oldest live record of each queue.
    fn tails(&mut self) -> HashMap<u8, u64> {
        let records = &self.records;
        let alive = |&(id, pushed): &(u64, u64)| records.get(&id).is_some_and(|record| record.pushed == pushed);
        for model in self.model.values_mut() {
            while model.front().is_some_and(|entry| !alive(entry)) {
                model.pop_front();
            }
        }
        self.model.iter().filter_map(|(&queue, model)| Some((queue, model.front()?.0))).collect()
    }

    /// Takes the least valuable record and checks it against the model: it is the oldest of its queue, and no other
    /// is worth less, apart from rounded ages.
    fn check_lowest(&mut self, seed: u64) -> Option<(u64, EvictionCandidate)> {
        let tails = self.tails();
        let least = tails.values().map(|id| self.records[id].worth(self.first)).fold(f64::INFINITY, f64::min);
        let found = self.lowest();
        assert_eq!(found.is_some(), !tails.is_empty(), "seed {seed}");
        let (id, candidate) = found?;
        assert_eq!(tails[&candidate.position.queue], id, "seed {seed}");
        let exact = self.records[&id].worth(self.first);
        // The stored age may be too low by a 16th of the value at the time of the push, when `first` may have been
        // 1.
        let slack = worth(candidate.record.size, candidate.record.uses, 1.0) / 15.0;
        assert!(candidate.value <= exact + 1e-12 && candidate.value >= exact - slack, "seed {seed}");
        assert!(candidate.value <= least + 1e-12, "seed {seed}: {} {least}", candidate.value);
        Some((id, candidate))
    }

    fn check_counts(&self, seed: u64) {
        let queues = &self.queues;
        assert_eq!(queues.len(), self.records.len(), "seed {seed}");
        let mut fifos: Vec<&AgedFifo> = queues.queues.iter().map(|queue| &queue.fifo).collect();
        fifos.extend(queues.sweep.iter().map(|sweep| &sweep.kept));
        assert_eq!(fifos.iter().map(|fifo| fifo.bytes()).sum::<usize>(), queues.fifo_bytes, "seed {seed}");
        assert_eq!(fifos.iter().map(|fifo| fifo.len() as usize).sum::<usize>(), queues.entries(), "seed {seed}");
        assert_eq!(queues.queues.iter().map(|queue| queue.live).sum::<u32>(), queues.live, "seed {seed}");
    }
}

/// The identity of a record, unique for ids below 2^15.
fn name(id: u64, wide: bool) -> RecordHash {
    RecordHash { slot: (id % 64) as u8, hash: ((id / 64) as u32) << 23, wide }
}

fn mix(random: &mut Random) -> (u32, u8) {
    let most = 1 << (4 + random.below_u64(9));
    let uses = if random.below_u64(3) == 0 { 15 } else { 2 };
    (40 + random.below_u64(most) as u32, 1 + random.below_u64(uses) as u8)
}

/// Random pushes, hits, removals and evictions, compared with the model. Each id is used once: a record that is
/// removed and pushed again at once could be found through its old entry, if both are in the same chunk.
fn run(seed: u64, steps: u64, recent: u64, removals: u64, evictions: u64) {
    let mut random = Random::new(seed);
    let mut ids = 0;
    let mut stripe = ModelStripe { first: 0.5, ..ModelStripe::default() };
    for step in 0..steps {
        let id = ids - random.below_u64(recent.min(ids + 1));
        match random.below_u64(100) {
            0 if random.below_u64(50) == 0 => stripe.first = [1.0, 0.5, 0.1][random.below(3)],
            n if n < removals => {
                if stripe.records.contains_key(&id) {
                    stripe.remove(id);
                }
            }
            n if n < removals + evictions => {
                if let Some((id, candidate)) = stripe.check_lowest(seed) {
                    let record = stripe.take(id);
                    match candidate.record.decide() {
                        EvictionDecision::Requeue { f } => stripe.push(id, record.name, record.bytes, f),
                        EvictionDecision::Evict => stripe.queues.evicted(candidate.value),
                    }
                }
            }
            _ => match stripe.records.get_mut(&id) {
                Some(record) => record.p = (record.p + 1).min(USES_MAX),
                None => {
                    ids += 1;
                    let (bytes, f) = mix(&mut random);
                    stripe.push(ids, name(ids, random.below_u64(4) == 0), bytes, f);
                }
            },
        }
        if step % 64 == 0 {
            stripe.check_counts(seed);
        }
    }
    while stripe.check_lowest(seed).map(|(id, _)| stripe.take(id)).is_some() {}
    stripe.check_counts(seed);
    assert!(stripe.records.is_empty() && stripe.queues.is_empty(), "seed {seed}");
}

#[test]
fn the_least_valuable_record_matches_the_model() {
    for seed in larder_testing::seeds(8) {
        run(seed, 20_000, 3_000, 10, 20);
        run(seed, 20_000, 300, 30, 5);
        run(seed, 20_000, 8_000, 25, 1);
        run(seed, 5_000, 20, 20, 20);
    }
}

#[test]
fn values_order_records_across_queues() {
    let mut stripe = ModelStripe { first: 0.5, ..ModelStripe::default() };
    for (id, bytes, f) in [(1, 100, 1), (2, 1000, 1), (3, 1000, 15), (4, 100, 2), (5, 60, 1)] {
        stripe.push(id, name(id, false), bytes, f);
    }
    let order: Vec<u64> = std::iter::from_fn(|| stripe.lowest()).map(|(id, _)| id).collect();
    assert_eq!(order, [2, 1, 5, 3, 4]);
}

#[test]
fn evictions_raise_the_age_of_later_records() {
    let mut stripe = ModelStripe { first: 1.0, ..ModelStripe::default() };
    stripe.push(1, name(1, false), 100, 5);
    stripe.push(2, name(2, false), 100, 1);
    stripe.queues.evicted(0.045);
    stripe.push(3, name(3, false), 100, 1);
    let values: Vec<(u64, f64)> = std::iter::from_fn(|| stripe.lowest()).map(|(id, c)| (id, c.value)).collect();
    assert_eq!(values.iter().map(|value| value.0).collect::<Vec<_>>(), [2, 1, 3]);
    assert!((values[2].1 - 0.055).abs() < 1e-6, "{values:?}");
    stripe.queues.evicted(0.01);
    assert_eq!(stripe.queues.age(), 0.045, "the age never falls");
    stripe.queues.catch_up(7.0);
    assert_eq!(stripe.queues.age(), 7.0);
    stripe.push(4, name(4, false), 100, 1);
    stripe.queues.catch_up(8.0);
    assert_eq!(stripe.queues.age(), 7.0, "records would be compared with another age than their own");
}

#[test]
fn a_requeued_record_is_not_found_by_its_old_entry() {
    let mut stripe = ModelStripe { first: 1.0, ..ModelStripe::default() };
    stripe.push(1, name(1, false), 100, 1);
    stripe.push(2, name(2, false), 100, 1);
    stripe.remove(1);
    stripe.push(1, name(1, false), 100, 9);
    assert_eq!(stripe.lowest().map(|(id, c)| (id, c.record.uses)), Some((2, 1)));
    stripe.take(2);
    assert_eq!(stripe.lowest().map(|(id, c)| (id, c.record.uses)), Some((1, 9)));
    stripe.take(1);
    assert_eq!(stripe.lowest(), None);
    assert_eq!(stripe.queues.entries(), 0);
}

#[test]
fn a_resized_record_is_valued_by_its_present_size() {
    let mut stripe = ModelStripe { first: 1.0, ..ModelStripe::default() };
    for id in 1..4 {
        stripe.push(id, name(id, false), 100 + id as u32, 1);
    }
    stripe.push(9, name(9, false), 126, 2);
    // Record 1 becomes cheap after its queue was examined.
    stripe.records.get_mut(&1).unwrap().bytes = 65;
    let ids: Vec<u64> = std::iter::from_fn(|| stripe.lowest()).map(|(id, _)| id).collect();
    assert_eq!(ids, [1, 2, 3, 9]);
}

#[test]
fn records_with_equal_entries_are_each_found_once() {
    let mut stripe = ModelStripe { first: 0.5, ..ModelStripe::default() };
    let mut random = Random::new(5);
    for id in 0..20_000 {
        // With only eight identities, nearly every entry matches several records.
        stripe.push(id, name(id % 8, false), 100, 1);
        if random.below_u64(3) == 0 {
            let gone = random.below_u64(id + 1);
            if stripe.records.contains_key(&gone) {
                stripe.remove(gone);
            }
        }
    }
    stripe.check_counts(5);
    let mut left = stripe.records.len();
    while let Some((id, _)) = stripe.lowest() {
        stripe.take(id);
        left -= 1;
        assert_eq!(stripe.queues.len(), left);
    }
    assert_eq!(left, 0);
}

#[test]
fn stale_entries_stay_few_when_nothing_is_ever_evicted() {
    for order in 0..3 {
        let mut stripe = ModelStripe { first: 0.5, ..ModelStripe::default() };
        let mut random = Random::new(order);
        let mut alive = VecDeque::new();
        let mut most = 0.0f64;
        // One record that is never removed blocks the tail.
        stripe.push(30_000, name(30_000, false), 100, 1);
        for id in 0..200_000u64 {
            let id = id % 30_000;
            if stripe.records.contains_key(&id) {
                continue;
            }
            let (bytes, f) = mix(&mut random);
            stripe.push(id, name(id, false), bytes, f);
            alive.push_back(id);
            if alive.len() > 2_000 {
                let gone = match order {
                    0 => alive.pop_front(),
                    1 => alive.swap_remove_back(random.below(2_000)),
                    _ => alive.swap_remove_back(random.below(20) + 1),
                };
                stripe.remove(gone.unwrap());
            }
            most = most.max(stripe.queues.entries() as f64 / (stripe.queues.len() as f64 + 200.0));
        }
        stripe.check_counts(order);
        assert!(most < 2.0, "order {order}: {most}");
        assert!(stripe.queues.bytes_used() < 25_000, "order {order}: {}", stripe.queues.bytes_used());
        alive.drain(..).for_each(|id| stripe.remove(id));
        assert!(stripe.queues.entries() < 200 && stripe.queues.bytes_used() < 6_000, "{}", stripe.queues.bytes_used());
        stripe.remove(30_000);
        assert_eq!(stripe.queues.entries(), 0);
    }
}

#[test]
fn a_sweep_examines_few_entries_and_keeps_the_order() {
    let mut stripe = ModelStripe { first: 0.5, ..ModelStripe::default() };
    for id in 0..10_000 {
        stripe.push(id, name(id, false), 100, 1);
    }
    for id in (0..10_000).filter(|id| id % 4 != 0) {
        let position = stripe.take(id).position;
        stripe.queues.removed(position);
    }
    for _ in 0..800 {
        let mut looks = 0;
        let ModelStripe { queues, records, by_entry, .. } = &mut stripe;
        queues.sweep(|entry, old, new| {
            looks += 1;
            let id = by_entry.get(&entry).and_then(|ids| ids.iter().find(|id| records[id].position == old));
            id.inspect(|id| records.get_mut(id).unwrap().position = new).is_some()
        });
        assert!(looks <= SWEEP_STEPS);
    }
    assert!(stripe.queues.sweep.is_some(), "the sweep is half way");
    let order: Vec<u64> = std::iter::from_fn(|| stripe.lowest()).map(|(id, _)| id).collect();
    assert_eq!(order, (0..10_000).step_by(4).collect::<Vec<u64>>());
    assert_eq!((stripe.queues.entries(), stripe.queues.fifo_bytes), (0, 0));
}

#[test]
fn an_entry_costs_little_more_than_two_bytes() {
    let mut queues = Queues::new();
    assert_eq!(queues.bytes_used(), 0);
    for id in 0..100_000 {
        queues.push(name(id, false), 100, 1);
    }
    assert!(queues.bytes_used() < 229_000, "{}", queues.bytes_used());
    queues.clear();
    assert_eq!((queues.bytes_used(), queues.len(), queues.entries()), (0, 0, 0));
    assert!(size_of::<Queues>() <= 128);
}

#[test]
fn a_dozen_nearly_empty_queues_stay_small() {
    let mut queues = Queues::new();
    for id in 0..12 {
        queues.push(name(id, false), 100 << (id / 3), [1, 2, 4][id as usize % 3]);
    }
    assert_eq!(queues.ids.len(), 12);
    assert!(queues.bytes_used() < 12 * 120, "{}", queues.bytes_used());
}
