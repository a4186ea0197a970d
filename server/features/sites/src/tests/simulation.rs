//! Random commands and faults on two to four sites. `LARDER_TEST_SEEDS` sets the number of runs.
//!
//! A run has several rounds. In each, one site may lose data, and all may suffer any other fault. Then the links heal.
//! Each round changes only some of the keys, so the others must survive it. [`Promise`] checks every step.

use super::node::{GROUPS, Node, Record, SLOTS, deletion_wins, is_in, slot_of};
use super::promise::{Place, Promise};
use super::world::{Shard, Start, World};
use crate::{GroupTarget, KeyName, Keyspace};
use larder_base::stamp::{Stamp, Version};
use larder_testing::{Random, seeds_after};
use std::collections::{BTreeMap, BTreeSet};

const KEYS: usize = 14;
const LARGE_BUDGET: usize = 1 << 20;

/// Seeds that once failed.
const REGRESSIONS: &[u64] = &[
    612_383_836_107,
    890_137_093_725,
    942_750_544_504,
    19_198_266_180,
    628_240_417_144,
    771_855_970_870,
    916_748_508_046,
    482_360_229_232,
    992_195_200_713,
    128_321_874_661,
    259_767_212_909,
    55_264_706_412,
    991_973_869_464,
    755_862_181_280,
    628_266_969_111,
    20_134_634_650,
    733_555_584_826,
    167_336_246_424,
];

fn name(prefix: &str, number: usize) -> Vec<u8> {
    format!("{prefix}:{number}").into_bytes()
}

fn has_tag(product: usize) -> bool {
    product.is_multiple_of(3)
}

struct Simulation {
    random: Random,
    world: World,
    /// Whether keys are evicted, expire, or are lost with a node. If not, the last write must be everywhere.
    is_lossy: bool,
    last_value: u64,
    /// The last value of the round before.
    round_start: u64,
    /// The collections that a site has made from nothing in this round.
    fragments: BTreeSet<usize>,
    /// The database behind the keys under `sites invalidate`.
    rows: [u64; KEYS],
    /// The rows that each site has changed in this round.
    changed_rows: BTreeSet<(usize, usize)>,
    /// The rows whose invalidation may be lost without a trace: in a failover, or as the first of a site that crashed.
    excused: BTreeSet<usize>,
    promise: Promise,
    /// A bit for each key that this round may delete or replace.
    changing: u64,
    /// The highest write of each key in this round; `None` if the key was also deleted.
    winners: BTreeMap<usize, Option<(Version, u64)>>,
    /// Each with the keys whose tombstones it may have, and the stamp of the tag's.
    files: BTreeMap<Shard, (Vec<Record>, BTreeSet<Place>, Stamp)>,
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let mut random = Random::new(seed);
        let shards: Vec<usize> = (0..[2, 3, 3, 4][random.below(4)]).map(|_| 1 + random.below(2)).collect();
        let budget = [2000, 6000, LARGE_BUDGET][random.below(3)];
        let is_lossy = budget < LARGE_BUDGET || random.once_in(2);
        let world = World::new(&shards, budget);
        let (last_value, rows, changed_rows, excused, changing, winners, files) = Default::default();
        let mut promise = Promise::default();
        promise.may_forget = budget < LARGE_BUDGET;
        Simulation {
            random,
            world,
            is_lossy,
            round_start: 0,
            fragments: BTreeSet::new(),
            last_value,
            rows,
            changed_rows,
            excused,
            promise,
            changing,
            winners,
            files,
        }
    }

    /// Deletes or expires keys and tags that nobody else uses.
    fn churn(&mut self, site: usize, count: usize) {
        let kind = self.random.below(if count > 100 { 1 } else { 3 });
        for _ in 0..count {
            self.last_value += 100;
            let other = name("s:other", self.last_value as usize);
            let node = self.world.owner(site, &other);
            match kind {
                0 => node.delete(&other),
                1 => _ = node.invalidate(GroupTarget::Tag { tag: &other }),
                _ => {
                    node.set(&other, self.last_value, false, 1);
                    node.evict(&other);
                }
            }
        }
    }

    fn age(&mut self, deletions: usize) {
        for turn in 0..deletions / 200 {
            self.churn(turn % self.world.sites(), 200);
            self.world.advance(100);
            self.world.exchange();
            for (shard, node) in &self.world.nodes {
                node.stream.replace(self.world.snapshot(*shard));
            }
        }
        self.world.rest();
    }

    fn change_row(&mut self, site: usize, number: usize) {
        self.last_value += 1;
        self.rows[number] = self.last_value;
        self.changed_rows.insert((site, number));
        self.excused.remove(&number);
    }

    fn command(&mut self) {
        let site = self.random.below(self.world.sites());
        let number = self.random.below(KEYS);
        let [session, hash, product] = ["s", "h", "p"].map(|prefix| name(prefix, number));
        let node = self.world.owner(site, &session);
        let old = node.get(&session);
        let ttl_ms = [u64::MAX, 1 << 30, 60_000, 3000][self.random.below(if self.is_lossy { 4 } else { 2 })];
        let may_change = self.changing & 1 << number != 0;
        self.last_value += 1;
        match self.random.below(72) {
            0..18 if may_change => {
                node.set(&session, self.last_value, self.random.once_in(3), ttl_ms);
                let written = (node.get(&session).unwrap().state.version, self.last_value);
                self.winners
                    .entry(number)
                    .or_insert(Some(written))
                    .iter_mut()
                    .for_each(|best| *best = written.max(*best));
                // There, a concurrent change of the TTL counts as a write of the old value.
                if let Some(old) = old.filter(|_| !deletion_wins(&session)) {
                    self.promise.ended.insert((site, old.value));
                    self.promise.overwritten.insert(((site, session.clone()), old.value));
                }
                self.promise.changed.insert((site, session));
            }
            18..26 if may_change => {
                node.expire(&session, ttl_ms);
                self.winners.extend(deletion_wins(&session).then_some((number, None)));
                self.promise.changed.insert((site, session));
            }
            26..33 if may_change => {
                node.delete(&session);
                self.promise.ended.extend(old.map(|old| (site, old.value)));
                self.winners.insert(number, None);
                self.promise.changed.insert((site, session));
            }
            0..33 => old
                .iter()
                .for_each(|old| node.expire(&session, old.state.expiry_ms.saturating_add(30_000) - node.now_ms.get())),
            33..37 if self.is_lossy => {
                node.evict(&session);
                node.is_full.set(number.is_multiple_of(2));
                let node = self.world.owner(site, &hash);
                // A merge is a write, too.
                let is_merged =
                    node.get(&hash).is_some_and(|it| it.value > self.round_start && it.state.version.revision > 31);
                node.evict(&hash);
                self.promise.changed.extend(is_merged.then_some((site, hash)));
            }
            37..43 => {
                self.change_row(site, number);
                self.world.owner(site, &product).delete(&product);
            }
            43 if self.changing.is_multiple_of(3) => self.invalidate(site),
            44..46 => self.churn(site, 8),
            46..56 => {
                let node = self.world.owner(site, &hash);
                // A write to a value that the site has seen replaces it, even if the result is evicted.
                let is_seen = node.get(&hash).is_some();
                if may_change || !is_seen {
                    node.add(&hash, self.last_value);
                    // Two fragments at once are concurrent writes, of which a third site may get the later.
                    let is_second = !is_seen && !self.fragments.insert(number) && self.world.sites() > 2;
                    let is_outstamped = !is_seen && self.is_outstamped(site, &hash);
                    self.promise.changed.extend((is_seen || is_second || is_outstamped).then_some((site, hash)));
                }
            }
            56 if may_change => {
                self.world.owner(site, &hash).delete(&hash);
                self.promise.changed.insert((site, hash));
            }
            _ => self.world.owner(site, &product).fill(&product, self.rows[number], has_tag(number)),
        }
        self.promise.note(&self.world);
    }

    /// Whether a wrong clock has given a key a stamp above that of a site's new value, and another site still has it.
    fn is_outstamped(&self, site: usize, name: &[u8]) -> bool {
        let node = self.world.owner(site, name);
        let own = node.get(name).unwrap().state.version.stamp;
        (0..self.world.sites()).map(|other| self.world.owner(other, name)).any(|other| {
            let lost = other.site.tombstones.highest(KeyName { db: 0, name }, slot_of(name));
            let highest = other.keys.borrow().get(name).map_or(lost, |it| it.state.version.stamp.max(lost));
            highest > own && node.site.clock.is_ahead(highest, node.now_ms())
        })
    }

    fn invalidate(&mut self, site: usize) {
        // The last group is a flush, which stays in a site that has never had a link.
        let is_new = self.world.nodes_of(site).any(|node| !node.site.watermarks.lock().has_linked);
        let target = GROUPS[self.random.below(GROUPS.len() - usize::from(is_new))];
        let values = self.world.nodes_of(site).flat_map(|node| node.invalidate(target));
        self.promise.ended.extend(values.map(|value| (site, value)));
        if target == GROUPS[0] {
            let stamps = self.world.nodes_of(site).map(|node| node.site.highest_group.get());
            self.promise.invalidated.insert(site, stamps.max().unwrap());
        }
        for number in 0..KEYS {
            let members =
                ["s", "h"].map(|prefix| name(prefix, number)).into_iter().filter(|name| is_in(target, name, true));
            self.promise.changed.extend(members.map(|name| (site, name)));
            self.winners.extend(is_in(target, &name("s", number), true).then_some((number, None)));
            if is_in(target, &name("p", number), has_tag(number)) {
                self.change_row(site, number);
            }
        }
    }

    fn network(&mut self) {
        let pairs = self.world.pairs();
        for _ in 0..pairs.len() {
            let pair = pairs[self.random.below(pairs.len())];
            match self.random.below(10) {
                0 => self.world.greet(pair),
                1..4 => _ = self.world.send(pair, self.random.below(200) as i64),
                4..8 => _ = self.world.deliver(pair, self.random.once_in(100)),
                _ => _ = self.world.answer(pair),
            }
        }
    }

    fn fault(&mut self, victim: usize) {
        let pairs = self.world.pairs();
        let (shard, other) = pairs[self.random.below(pairs.len())];
        let site = shard.0;
        match self.random.below(17) {
            0 => self.world.cut(site, other.0),
            1 => self.world.isolate(site),
            2 | 3 => self.world.cuts.clear(),
            4 => {
                self.world.skews_ms[site] =
                    [0, 2000, 60_000, 86_400_000][self.random.below(if self.is_lossy { 4 } else { 2 })]
            }
            5 => self.world.advance(self.random.below_u64(30_000)),
            6 => self.world.move_slot(self.random.below(SLOTS.into()) as u16, shard),
            7 => self.world.restart(shard, Start::Saved),
            8 => {
                let invalidated = self.promise.invalidated.values().copied().max().unwrap_or_default();
                self.files.insert(shard, (self.world.snapshot(shard), self.promise.changed.clone(), invalidated));
            }
            15 | 16 => {
                for _ in 0..self.random.below(8) {
                    self.world.advance(2000);
                    self.world.exchange();
                    self.promise.check_step(&self.world);
                }
            }
            9 if site == victim => {
                self.promise.failed.extend(self.is_lossy.then_some(site));
                self.world.nodes_of(site).for_each(|node| node.replicate());
                self.world.restart(shard, Start::Replica);
            }
            kind if self.is_lossy && site == victim => {
                self.promise.failed.insert(site);
                let start = match kind {
                    10 => Start::Empty,
                    11 | 12 => {
                        let (records, changed, invalidated) = self.files.get(&shard).cloned().unwrap_or_default();
                        self.promise.maybe_invalidated = self.promise.maybe_invalidated.max(invalidated);
                        self.promise.changed.extend(
                            changed.into_iter().filter(|_| self.promise.may_forget || self.world.skews_ms[site] > 3000),
                        );
                        Start::File(records)
                    }
                    _ => Start::Replica,
                };
                let is_known_as_active = |((other, _), node): (&Shard, &Node)| {
                    node.site.watermarks.lock().active & 1 << ((site + self.world.sites() - other) % self.world.sites())
                        != 0
                };
                if matches!(start, Start::Replica) || !self.world.nodes.iter().all(is_known_as_active) {
                    self.excused.extend(self.changed_rows.iter().filter(|(of, _)| *of == site).map(|(_, row)| row));
                }
                self.world.restart(shard, start);
            }
            _ => self.world.disconnect(|from, to| (from, to) == (shard, other)),
        }
    }

    fn check_round(&mut self) {
        self.promise.check_round(&self.world);
        for number in 0..KEYS {
            if let Some((version, _)) = self.winners.remove(&number).flatten().filter(|_| !self.is_lossy) {
                let key = name("s", number);
                let has_it =
                    |site| self.world.owner(site, &key).get(&key).is_some_and(|it| it.state.version >= version);
                assert!((0..self.world.sites()).all(has_it), "the last write of s:{number} is not everywhere");
            }
            let product = name("p", number);
            for cached in (0..self.world.sites()).filter_map(|site| self.world.owner(site, &product).get(&product)) {
                let is_fading = self.is_lossy && cached.state.expiry_ms != u64::MAX;
                assert!(
                    cached.value == self.rows[number] || is_fading || self.excused.contains(&number),
                    "p:{number} is outdated"
                );
            }
        }
        self.changed_rows.clear();
    }

    fn run(&mut self) {
        for round in 0..4 {
            let victim = self.random.below(self.world.sites());
            self.fragments.clear();
            self.round_start = self.last_value;
            self.changing = if round == 0 { u64::MAX } else { self.random.next() };
            for _ in 0..20 + self.random.below(300) {
                match self.random.below(20) {
                    0..8 => self.command(),
                    8..17 => self.network(),
                    17 | 18 => self.world.advance(self.random.below_u64(200)),
                    _ => self.fault(victim),
                }
                self.promise.check_step(&self.world);
            }
            self.world.heal();
            if self.random.once_in(2) || self.promise.may_forget {
                self.world.rest();
            }
            self.check_round();
            // The next round's writes are later than this round's, by every clock that agrees.
            self.world.advance(if self.is_lossy { 0 } else { 3000 });
        }
    }
}

#[test]
fn nothing_wrong_is_served_and_nothing_right_is_lost() {
    let fails = |seed: &u64| {
        let run = || {
            let mut simulation = Simulation::new(*seed);
            // One run in 5,000 has sites that are as old as real ones.
            simulation.age(if seed % 5000 == 4999 { 2_000_000 } else { 400 });
            simulation.run();
        };
        std::panic::catch_unwind(run).inspect_err(|_| println!("that was seed {seed}")).is_err()
    };
    assert_eq!(Vec::from_iter(seeds_after(REGRESSIONS, 150).filter(fails)), [], "these seeds fail");
}
