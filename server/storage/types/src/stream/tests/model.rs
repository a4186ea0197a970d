//! Compares random operations with plain maps.

use super::*;
use larder_testing::lookalikes;
use std::collections::BTreeMap;

type Texts = Vec<(Vec<u8>, Vec<u8>)>;

#[derive(Default)]
struct Model {
    entries: BTreeMap<StreamId, Texts>,
    last_id: StreamId,
    max_deleted_id: StreamId,
    added: u64,
    groups: BTreeMap<Vec<u8>, ModelGroup>,
}

#[derive(Default)]
struct ModelGroup {
    last_id: StreamId,
    pending: BTreeMap<StreamId, (Vec<u8>, Delivery)>,
    /// The seen time and the active time.
    consumers: BTreeMap<Vec<u8>, (i64, Option<i64>)>,
}

/// A stream, its model, and the parameters of a test run.
struct Pair {
    stream: Stream,
    model: Model,
    random: Random,
    limits: NodeLimits,
    /// The typical distance between two IDs.
    gap: u64,
    now: i64,
}

#[test]
fn random_operations_agree_with_plain_maps() {
    for seed in seeds(60) {
        let mut random = Random::new(seed);
        let entries_max = [100, 100, 3, 1, 0][random.below(5)];
        let bytes_max = [4096, 300, 0][random.below(3)];
        let gap = [1, 3, 200, 1 << 40][random.below(4)];
        let mut pair = Pair {
            stream: Stream::new(),
            model: Model::default(),
            random,
            limits: NodeLimits { bytes_max, entries_max },
            gap,
            now: 0,
        };
        for step in 0..1500 {
            pair.step();
            if step % 50 == 0 {
                pair.check();
            }
        }
        pair.check();
    }
}

impl Pair {
    fn step(&mut self) {
        self.now += self.random.below_u64(3) as i64;
        match self.random.below_u64(24) {
            0..=7 => self.append(),
            8 | 9 => self.delete(),
            10 => self.trim(),
            11 | 12 => self.range(),
            13 => self.change_group(),
            14 => self.change_consumer(),
            15..=18 => self.read_new(),
            19 => self.read_again(),
            20 => self.acknowledge(),
            21 | 22 => self.claim(),
            _ => self.auto_claim(),
        }
    }

    /// An ID close to existing ones. In a third of the cases it exists.
    fn some_id(&mut self) -> StreamId {
        let last = self.model.last_id;
        let id = StreamId::new(self.random.below_u64(last.ms.saturating_add(2)), self.random.below_u64(3));
        match self.random.once_in(3) {
            true => self.model.entries.range(id..).next().map_or(last, |(&id, _)| id),
            false => id,
        }
    }

    fn some_texts(&mut self) -> Texts {
        let count = self.random.below_u64(4);
        let own_fields = self.random.once_in(4);
        (0..count)
            .map(|at| {
                let field = if own_fields { self.random.below_u64(50) } else { at };
                let value = match self.random.below_u64(3) {
                    0 => (self.random.next() as i64 >> self.random.below_u64(64)).to_string().into_bytes(),
                    _ => lookalikes::word(self.random.below(lookalikes::COUNT)),
                };
                (lookalikes::word(field as usize), value)
            })
            .collect()
    }

    fn append(&mut self) {
        let last = self.model.last_id;
        let id = match self.random.below_u64(4) {
            0 => NewId::AutoSeq(last.ms),
            1 => NewId::Given(self.some_id()),
            _ => NewId::Given(StreamId::new(last.ms + self.random.below_u64(2 * self.gap), self.random.below_u64(3))),
        };
        let expected = match id {
            NewId::Given(id) => id,
            _ => StreamId::new(last.ms, last.seq + 1),
        };
        let texts = self.some_texts();
        let pairs = texts.iter().map(|(field, value)| (&field[..], &value[..]));
        let added = self.stream.log_mut().append(id, pairs, 0, self.limits);
        if expected <= last {
            return assert_eq!(added, Err(AppendError::TooSmall));
        }
        assert_eq!(added, Ok(expected));
        self.model.entries.insert(expected, texts);
        self.model.last_id = expected;
        self.model.added += 1;
    }

    fn delete(&mut self) {
        let id = self.some_id();
        let was_there = self.model.entries.remove(&id).is_some();
        assert_eq!(self.stream.log_mut().delete(id), was_there);
        if was_there {
            self.model.max_deleted_id = self.model.max_deleted_id.max(id);
        }
    }

    fn trim(&mut self) {
        let is_approximate = self.random.once_in(2);
        let limit = (is_approximate && self.random.once_in(2)).then(|| self.random.below_u64(200));
        let length = self.model.entries.len() as u64;
        let to = match self.random.once_in(2) {
            true => TrimStrategy::Length(length.saturating_sub(self.random.below_u64(60))),
            false => TrimStrategy::MinId(self.some_id()),
        };
        let allowed = match to {
            TrimStrategy::Length(max) => length.saturating_sub(max),
            TrimStrategy::MinId(min) => self.model.entries.range(..min).count() as u64,
        };
        let trimmed = self.stream.log_mut().trim(StreamTrim { to, is_approximate, limit });
        match is_approximate {
            true => assert!(trimmed <= allowed && limit.is_none_or(|limit| trimmed <= limit)),
            false => assert_eq!(trimmed, allowed),
        }
        (0..trimmed).for_each(|_| {
            self.model.entries.pop_first();
        });
    }

    fn range(&mut self) {
        let (start, end) = (self.some_id(), self.some_id());
        let log = self.stream.log();
        let expected: Vec<_> = match start <= end {
            true => self.model.entries.range(start..=end).map(|(&id, texts)| (id, texts.clone())).collect(),
            false => Vec::new(),
        };
        let found: Vec<_> = log.range(start, end).map(|entry| (entry.id, texts(&entry))).collect();
        assert_eq!(found, expected);
        let mut back: Vec<_> = log.range_rev(start, end).map(|entry| (entry.id, texts(&entry))).collect();
        back.reverse();
        assert_eq!(back, expected);
        assert_eq!(log.has_after(start), self.model.entries.keys().next_back().is_some_and(|&last| last > start));
    }

    fn group_name(&mut self) -> Vec<u8> {
        [&b"a1b2c3d4"[..], b"user:a1b2c3d4"][self.random.below(2)].to_vec()
    }

    fn consumer_name(&mut self) -> Vec<u8> {
        [&b"a1b2c3d4"[..], b"user:a1b2c3d4", b"a1b2c3d4:user", b"a1b2c3d"][self.random.below(4)].to_vec()
    }

    fn change_group(&mut self) {
        let (name, id) = (self.group_name(), self.some_id());
        let is_there = self.model.groups.contains_key(&name);
        match self.random.below_u64(6) {
            0 => {
                let destroyed = self.stream.destroy_group(&name);
                assert_eq!(destroyed.is_some(), self.model.groups.remove(&name).is_some());
            }
            1 if is_there => {
                self.stream.group_mut(&name).expect("the model has it").set_last_id(id, None);
                self.model.groups.get_mut(&name).expect("it is there").last_id = id;
            }
            _ => {
                assert_eq!(self.stream.create_group(&name, id, None), !is_there);
                self.model.groups.entry(name).or_insert_with(|| ModelGroup { last_id: id, ..ModelGroup::default() });
            }
        }
    }

    /// Runs an operation for a consumer of an existing group. Creates the consumer if necessary.
    fn with_consumer(
        &mut self,
        act: impl FnOnce(&mut GroupMut<'_>, ConsumerId, &mut ModelGroup, &[u8], &BTreeMap<StreamId, Texts>, i64),
    ) {
        let (group, name) = (self.group_name(), self.consumer_name());
        let Some(model) = self.model.groups.get_mut(&group) else { return };
        let mut group = self.stream.group_mut(&group).expect("the model has it");
        let (consumer, is_new) = group.find_or_add_consumer(&name, self.now);
        group.mark_seen(consumer, self.now);
        let before = model.consumers.get(&name).copied();
        assert_eq!(is_new, before.is_none());
        model.consumers.insert(name.clone(), (self.now, before.and_then(|(_, active)| active)));
        act(&mut group, consumer, model, &name, &self.model.entries, self.now);
    }

    fn change_consumer(&mut self) {
        let is_deleted = self.random.once_in(3);
        self.with_consumer(|group, _, model, name, _, _| {
            if is_deleted {
                let before = model.pending.len();
                model.pending.retain(|_, (owner, _)| owner != name);
                model.consumers.remove(name);
                assert_eq!(group.delete_consumer(name), Some(before - model.pending.len()));
            }
        });
    }

    fn read_new(&mut self) {
        let (count, no_ack) = (self.random.below(8), self.random.once_in(6));
        self.with_consumer(|group, consumer, model, name, entries, now| {
            let mut found = Vec::new();
            let delivered = group.read_new(consumer, count, no_ack, now, |entry| found.push((entry.id, texts(&entry))));
            assert_eq!(delivered, found.len());
            let new = entries.iter().filter(|&(&id, _)| id > model.last_id).take(count);
            assert_eq!(found, new.map(|(&id, texts)| (id, texts.clone())).collect::<Vec<_>>());
            for (id, _) in found {
                model.last_id = id;
                if !no_ack {
                    model.pending.insert(id, (name.to_vec(), Delivery { time_ms: now, count: 1 }));
                    model.consumers.insert(name.to_vec(), (now, Some(now)));
                }
            }
        });
    }

    fn read_again(&mut self) {
        let (start, count) = (self.some_id(), self.random.below(8));
        self.with_consumer(|group, consumer, model, name, entries, now| {
            let mut found = Vec::new();
            group.read_pending(consumer, start, count, now, |id, entry| found.push((id, entry.is_some())));
            let own = model.pending.range_mut(start..).filter(|(_, (owner, _))| owner == name).take(count);
            let expected = own.map(|(&id, (_, delivery))| {
                let is_there = entries.contains_key(&id);
                if is_there {
                    *delivery = Delivery { time_ms: now, count: delivery.count + 1 };
                }
                (id, is_there)
            });
            assert_eq!(found, expected.collect::<Vec<_>>());
        });
    }

    fn acknowledge(&mut self) {
        let (name, id) = (self.group_name(), self.some_id());
        let Some(model) = self.model.groups.get_mut(&name) else { return };
        let id = model.pending.range(id..).next().map_or(id, |(&id, _)| id);
        let mut group = self.stream.group_mut(&name).expect("the model has it");
        assert_eq!(group.acknowledge(id), model.pending.remove(&id).is_some());
    }

    fn claim(&mut self) {
        let id = self.some_id();
        let claim = ClaimOptions {
            idle_min_ms: self.random.below_u64(3) as i64 * 20,
            time_ms: self.random.once_in(3).then(|| self.random.below_u64(100) as i64 - 10),
            count: self.random.once_in(3).then(|| self.random.below_u64(9)),
            is_delivery: self.random.once_in(2),
            is_forced: self.random.once_in(2),
        };
        self.with_consumer(|group, consumer, model, name, entries, now| {
            let claimed = group.claim(consumer, id, claim, now);
            let pending = model.pending.get(&id).map(|(_, delivery)| *delivery);
            if !entries.contains_key(&id) {
                let was_pending = model.pending.remove(&id).is_some();
                return assert_eq!(matches!(claimed, ClaimOutcome::Deleted), was_pending);
            }
            let is_idle = pending.map_or(claim.is_forced, |it| now - it.time_ms >= claim.idle_min_ms);
            if !is_idle {
                return assert!(matches!(claimed, ClaimOutcome::Skipped));
            }
            let delivery = Delivery {
                time_ms: claim.time_ms.filter(|&time| time >= 0 && time <= now).unwrap_or(now),
                count: claim.count.unwrap_or(pending.map_or(1, |it| it.count) + u64::from(claim.is_delivery)),
            };
            assert!(matches!(claimed, ClaimOutcome::Claimed(entry, actual) if entry.id == id && actual == delivery));
            model.pending.insert(id, (name.to_vec(), delivery));
            model.consumers.insert(name.to_vec(), (now, Some(now)));
        });
    }

    fn auto_claim(&mut self) {
        let claim = AutoClaimOptions {
            start: self.some_id(),
            idle_min_ms: self.random.below_u64(3) as i64 * 20,
            count: 1 + self.random.below_u64(4),
            is_delivery: self.random.once_in(2),
        };
        self.with_consumer(|group, consumer, model, name, entries, now| {
            let mut taken = Vec::new();
            let done = group.auto_claim(consumer, claim, now, |entry, delivery| taken.push((entry.id, delivery)));
            let (mut expected, mut gone, mut left) = (Vec::new(), Vec::new(), claim.count);
            let looked_at: Vec<StreamId> = model.pending.range(claim.start..).map(|(&id, _)| id).collect();
            let mut next = StreamId::MIN;
            for (look, id) in looked_at.into_iter().enumerate() {
                if left == 0 || look as u64 == claim.count * 10 {
                    next = id;
                    break;
                }
                let (owner, delivery) = model.pending.get_mut(&id).expect("it was just listed");
                if !entries.contains_key(&id) {
                    model.pending.remove(&id);
                    gone.push(id);
                    left -= 1;
                } else if claim.idle_min_ms == 0 || now - delivery.time_ms >= claim.idle_min_ms {
                    *owner = name.to_vec();
                    *delivery = Delivery { time_ms: now, count: delivery.count + u64::from(claim.is_delivery) };
                    model.consumers.insert(name.to_vec(), (now, Some(now)));
                    expected.push((id, *delivery));
                    left -= 1;
                }
            }
            assert_eq!((taken, done), (expected, AutoClaimOutcome { next, deleted: gone }));
        });
    }

    fn check(&self) {
        let Self { stream, model, .. } = self;
        check_invariants(stream);
        let expected = StreamCounters {
            last_id: model.last_id,
            first_id: model.entries.keys().next().copied().unwrap_or_default(),
            max_deleted_id: model.max_deleted_id,
            entries_added: model.added,
        };
        assert_eq!(stream.log().counters(), expected);
        let found = stream.log().range(StreamId::MIN, StreamId::MAX).map(|entry| (entry.id, texts(&entry)));
        assert!(found.eq(model.entries.iter().map(|(&id, texts)| (id, texts.clone()))));
        assert!(stream.groups().map(ConsumerGroup::name).eq(model.groups.keys()));
        for (group, model) in stream.groups().zip(model.groups.values()) {
            assert_eq!(group.last_id(), model.last_id);
            let pending =
                group.pending_from(StreamId::MIN).map(|it| (it.id, (it.consumer_name().to_vec(), it.delivery)));
            assert!(pending.eq(model.pending.iter().map(|(&id, pending)| (id, pending.clone()))));
            let consumers = group.consumers().map(|it| (it.name().to_vec(), (it.seen_ms(), it.active_ms())));
            assert!(consumers.eq(model.consumers.iter().map(|(name, &times)| (name.clone(), times))));
            for consumer in group.consumers() {
                let own = model.pending.iter().filter(|(_, (owner, _))| owner == consumer.name());
                assert!(consumer.pending_ids().eq(own.map(|(&id, _)| id)));
            }
        }
    }
}
