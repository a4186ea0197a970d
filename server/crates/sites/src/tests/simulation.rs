//! Random commands and faults on two to four sites. `LARDER_TEST_SEEDS` sets the number of runs.
//!
//! A run has several rounds. In each, one site may lose data, and all may suffer any other fault. Then the links heal, and
//! the promise is checked.

use super::node::{GROUPS, Record, SLOTS, is_in};
use super::world::{Shard, Start, World};
use larder_base::stamp::Version;
use larder_testing::{Random, seeds_after};
use std::collections::{BTreeMap, BTreeSet};

const KEYS: usize = 14;
const LARGE_BUDGET: usize = 1 << 20;

fn name(prefix: &str, number: usize) -> Vec<u8> {
    format!("{prefix}:{number}").into_bytes()
}

fn has_tag(product: usize) -> bool {
    product.is_multiple_of(3)
}

/// A value that a site has deleted in this round.
struct Deletion {
    site: usize,
    value: u64,
    is_of_group: bool,
}

struct Simulation {
    seed: u64,
    random: Random,
    world: World,
    budget: usize,
    /// Whether keys are evicted, expire, or are lost with a node. If not, the last write must be everywhere.
    is_lossy: bool,
    last_value: u64,
    /// The database behind the keys under `sites invalidate`.
    rows: [u64; KEYS],
    /// The rows whose invalidation only the primaries of a site may have.
    unreplicated: BTreeSet<(usize, usize)>,
    /// The rows whose invalidation a failover may have lost.
    excused: BTreeSet<usize>,
    deletions: Vec<Deletion>,
    deleted: BTreeSet<u64>,
    /// The highest write of each key in this round; `None` if the key was also deleted.
    winners: BTreeMap<usize, Option<(Version, u64)>>,
    files: BTreeMap<Shard, Vec<Record>>,
}

impl Simulation {
    fn new(seed: u64) -> Simulation {
        let mut random = Random::new(seed);
        let shards: Vec<usize> = (0..[2, 3, 3, 4][random.below(4)]).map(|_| 1 + random.below(2)).collect();
        let budget = [1000, 2500, LARGE_BUDGET][random.below(3)];
        let is_lossy = budget < LARGE_BUDGET || random.once_in(2);
        let world = World::new(&shards, budget);
        let (last_value, rows, unreplicated, excused, deletions, deleted, winners, files) = Default::default();
        Simulation {
            seed,
            random,
            world,
            budget,
            is_lossy,
            last_value,
            rows,
            unreplicated,
            excused,
            deletions,
            deleted,
            winners,
            files,
        }
    }

    fn change_row(&mut self, site: usize, number: usize) {
        self.last_value += 1;
        self.rows[number] = self.last_value;
        self.unreplicated.insert((site, number));
        self.excused.remove(&number);
    }

    fn command(&mut self) {
        let site = self.random.below(self.world.sites());
        let number = self.random.below(KEYS);
        let [session, product] = ["s", "p"].map(|prefix| name(prefix, number));
        let node = self.world.owner(site, &session);
        let ttl_ms = [u64::MAX, 1 << 30, 60_000, 3000][self.random.below(if self.is_lossy { 4 } else { 2 })];
        match self.random.below(60) {
            0..18 => {
                self.last_value += 1;
                node.set(&session, self.last_value, self.random.once_in(3), ttl_ms);
                let written = (node.get(&session).unwrap().state.version, self.last_value);
                self.winners
                    .entry(number)
                    .or_insert(Some(written))
                    .iter_mut()
                    .for_each(|best| *best = written.max(*best));
            }
            18..26 => node.expire(&session, ttl_ms),
            26..33 => {
                self.deletions.extend(node.get(&session).map(|old| Deletion {
                    site,
                    value: old.value,
                    is_of_group: false,
                }));
                self.winners.insert(number, None);
                node.delete(&session);
            }
            33..37 if self.is_lossy => node.evict(&session),
            37..43 => {
                self.change_row(site, number);
                self.world.owner(site, &product).delete(&product);
            }
            43 => {
                let target = GROUPS[self.random.below(GROUPS.len())];
                let values = self.world.nodes_of(site).flat_map(|node| node.invalidate(target));
                self.deletions.extend(values.map(|value| Deletion { site, value, is_of_group: true }));
                self.winners
                    .extend((0..KEYS).filter(|key| is_in(target, &name("s", *key), true)).map(|key| (key, None)));
                let rows = (0..KEYS).filter(|row| is_in(target, &name("p", *row), has_tag(*row)));
                rows.for_each(|row| self.change_row(site, row));
            }
            _ => self.world.owner(site, &product).fill(&product, self.rows[number], has_tag(number)),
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
        match self.random.below(15) {
            0 => self.world.cut(site, other.0),
            1 => self.world.isolate(site),
            2 | 3 => self.world.cuts.clear(),
            4 => self.world.skews_ms[site] = [0, 2000, 60_000][self.random.below(if self.is_lossy { 3 } else { 2 })],
            5 => self.world.advance(self.random.below_u64(30_000)),
            6 => self.world.move_slot(self.random.below(SLOTS.into()) as u16, shard),
            7 => self.world.restart(shard, Start::Saved),
            8 => _ = self.files.insert(shard, self.world.snapshot(shard)),
            9 => {
                self.world.nodes_of(site).for_each(|node| node.replicate());
                self.unreplicated.retain(|(of, _)| *of != site);
                self.world.restart(shard, Start::Replica);
            }
            kind if self.is_lossy && site == victim => {
                // What no other site has got is lost with the node.
                self.deletions.retain(|deletion| deletion.site != site);
                let start = match kind {
                    10 => Start::Empty,
                    11 | 12 => Start::File(self.files.get(&shard).cloned().unwrap_or_default()),
                    _ => {
                        self.excused.extend(self.unreplicated.iter().filter(|(of, _)| *of == site).map(|(_, row)| row));
                        Start::Replica
                    }
                };
                self.world.restart(shard, start);
            }
            _ => self.world.disconnect(|from, to| (from, to) == (shard, other)),
        }
    }

    /// A site never shows a value again that it has deleted itself, even before the links are idle.
    fn check_own_deletions(&self) {
        for ((site, _), node) in &self.world.nodes {
            for (_, entry) in node.keys.borrow().range(b"s".to_vec()..) {
                let has_returned = self.deletions.iter().any(|it| (it.site, it.value) == (*site, entry.value));
                assert!(!has_returned, "seed {}: {entry:?} has returned to site {site}", self.seed);
            }
        }
    }

    fn check_promise(&mut self) {
        let seed = self.seed;
        for number in 0..KEYS {
            let key = name("s", number);
            let held: Vec<_> =
                (0..self.world.sites()).filter_map(|site| self.world.owner(site, &key).get(&key)).collect();
            assert!(held.windows(2).all(|pair| pair[0] == pair[1]), "seed {seed}: s:{number} differs: {held:?}");
            for value in held.iter().map(|entry| entry.value) {
                let is_deleted = self.deleted.contains(&value) || self.deletions.iter().any(|it| it.value == value);
                assert!(!is_deleted, "seed {seed}: s:{number} was deleted: {:?}", self.world.values(&key));
            }
            if let Some((_, winner)) = self.winners.remove(&number).flatten().filter(|_| !self.is_lossy) {
                assert_eq!(self.world.values(&key), vec![Some(winner); self.world.sites()], "seed {seed}: s:{number}");
            }
            let cached = self.world.values(&name("p", number));
            let is_current = cached.iter().flatten().all(|value| *value == self.rows[number]);
            assert!(is_current || self.excused.contains(&number), "seed {seed}: p:{number} is outdated: {cached:?}");
        }
        // An emptied site learns only the recent groups again, so a file from before a forgotten one may bring its keys back.
        let is_remembered = |it: &Deletion| !it.is_of_group || self.budget == LARGE_BUDGET;
        self.deleted.extend(self.deletions.drain(..).filter(is_remembered).map(|it| it.value));
        self.unreplicated.clear();
    }

    fn run(&mut self) {
        for _ in 0..4 {
            let victim = self.random.below(self.world.sites());
            for _ in 0..20 + self.random.below(300) {
                match self.random.below(20) {
                    0..8 => self.command(),
                    8..17 => self.network(),
                    17 | 18 => self.world.advance(self.random.below_u64(200)),
                    _ => self.fault(victim),
                }
                self.check_own_deletions();
            }
            self.world.heal();
            self.check_promise();
            // The next round's writes are later than this round's, by every clock that agrees.
            self.world.advance(if self.is_lossy { 0 } else { 3000 });
        }
    }
}

/// Seeds that once failed: a new primary repeated the stamp of a lost write.
const REGRESSIONS: &[u64] = &[1397, 1680, 5014, 5424, 5674, 8122, 9524];

#[test]
fn sites_agree_and_deleted_keys_stay_deleted() {
    for seed in seeds_after(REGRESSIONS, 1000) {
        Simulation::new(seed).run();
    }
}
